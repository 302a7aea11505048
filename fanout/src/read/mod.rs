//! Reads a conversation on behalf of one member. Used by both the request services and live delivery (`tail`).
//!
//! `visibility`, `expiry` and `lasting_changes` determine which records the member may see, and `pages` reads those
//! records. `changes` then applies later edits and reactions to them, `quotes` builds their quotes, and `threads`
//! lists and counts replies. `summary`, `newest` and `unread` build the member's row in the conversation list, and
//! `activity` decides who sees the member's receipts. `blocks` and `unwritten` hold the rules for blocked users and for
//! 1:1 conversations without a message. `directory` lists the conversations stored in segment files.
//!
//! Invariant: nothing here changes replicated state.

pub(crate) mod activity;
pub(crate) mod blocks;
pub(crate) mod calls;
pub(crate) mod changes;
pub(crate) mod directory;
pub(crate) mod expiry;
pub(crate) mod hidden;
pub(crate) mod lasting_changes;
pub(crate) mod mentions;
pub(crate) mod newest;
pub(crate) mod pages;
pub(crate) mod quotes;
pub(crate) mod streams;
pub(crate) mod summary;
pub(crate) mod threads;
pub(crate) mod unread;
pub(crate) mod unwritten;
pub(crate) mod visibility;
pub(crate) mod wire_summary;
