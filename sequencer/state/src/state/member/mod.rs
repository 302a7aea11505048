//! One member's own state in a conversation: read and delivered positions (cursors), personal settings and drafts.
//! Changing this state appends no record to the conversation.

mod cursor;
mod draft;
pub(super) mod settings;
