//! The location and retention of the audit log, which records administrative actions.
//!
//! The audit log is the system log of [`SYSTEM_USER`], an id that no account has. It is therefore replicated, written
//! to segment files, backed up and trimmed like any conversation. It has no members.

use logstore::id::ConversationId;

use crate::row::SYSTEM_USER;

/// Defines where the audit log is stored and how long its entries are kept.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct AuditLog;

impl AuditLog {
    /// How many days an audit log entry is kept. The retention job removes older entries.
    pub const DAYS_KEPT: u64 = 400;
    /// The maximum number of audit log entries that are kept, whatever their age. Beyond this number, the state machine
    /// removes the oldest entries.
    pub const ENTRIES_KEPT: u64 = 1_000_000;
    /// Maximum length in bytes of an encoded audit log entry.
    pub const ENTRY_BYTES_MAX: usize = 4096;

    /// The id of the conversation whose records are the audit log's entries.
    pub fn conversation() -> ConversationId {
        ConversationId::system(SYSTEM_USER)
    }
}
