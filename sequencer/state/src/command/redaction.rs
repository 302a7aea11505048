//! The steps by which an erasure removes copies of a user's text, such as quotes and forwards. See
//! `sequencer::redaction`.

use logstore::id::{ConversationId, LogIndex, SeqId, UserId};

use crate::codec::layouts;
use crate::row::Key;
use crate::row::codec::RedactedRowKey;

/// One step in removing copies of an erased user's text. The leader derives the steps by searching the segment files.
/// Each step is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Redaction {
    /// Clears a user's text from a row, and marks the row's older versions for removal from segments.
    Row {
        /// The erased user.
        user: UserId,
        /// The key of a state row that may hold text written by a user; see [`Key::may_hold_words`].
        key: Key,
        /// Hashes of texts that the user wrote. They identify the user's text in fields that do not record an author.
        texts: Vec<u64>,
    },
    /// Marks a part of a record's body for removal from segments.
    Record {
        /// The record's conversation.
        conversation: ConversationId,
        /// The record.
        seq: SeqId,
        /// Identifies which part of the record's body to remove. For a list of forwarded messages, it is the original
        /// sender's id. For a reaction, it is the hash of the reaction's text. Otherwise it is 0.
        part: u64,
    },
    /// Records that the search for copies of an erased user's text, such as quotes, is complete. Every step that
    /// redacts such a copy for this erasure is earlier in the log.
    Searched {
        /// The erased user.
        user: UserId,
        /// The log index of the `Erase` command that requested the erasure.
        upto: LogIndex,
    },
}

layouts! {
    Redaction, unknown "a known kind of redaction command";
    since SECOND {
        1 => Redaction::Record { conversation, seq, part };
        2 => Redaction::Row { user, texts, key: RedactedRowKey };
        3 => Redaction::Searched { user, upto };
    }
}
