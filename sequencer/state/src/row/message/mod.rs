//! Rows and record bodies that describe messages: their edits and reactions, recalls, mentions, threads, and the notifications in
//! a user's system log.

pub(super) mod body;
pub(super) mod changes;
pub(super) mod key;
pub(super) mod mentions;
pub(super) mod requests;
pub(super) mod seq_page;
pub(super) mod signal;
pub(super) mod thread;
