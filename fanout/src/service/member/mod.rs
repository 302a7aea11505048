//! One member's state in a conversation: their delivered and read cursors (`receipt`, `receipt_check`,
//! `receipt_waiters`) and their private settings (`settings`). `readers` derives a message's read status from the cursors
//! of all members.

pub(super) mod readers;
pub(super) mod receipt;
pub(super) mod receipt_check;
mod receipt_waiters;
mod settings;
