//! The steps that remove copies of a text: for an erasure, such as quotes and forwards, and for a removed message or a
//! moderator's removal. See `sequencer::redaction`.

use logstore::id::{ConversationId, LogIndex, SeqId, UserId};

use crate::Redacted;
use crate::codec::layouts;
use crate::row::Key;
use crate::row::codec::RedactedRowKey;

/// One step in removing copies of a text. Each step is idempotent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Redaction {
    /// Clears a user's text from a row, and marks the row's older versions for removal from segments.
    Row {
        /// The erased user. With 0, only the older versions and the reactions that nobody has are removed.
        user: UserId,
        /// The key of a state row that may hold text written by a user; see [`Key::may_hold_words`].
        key: Key,
        /// Hashes of texts that the user wrote. They identify the user's text in fields that do not record an author.
        /// For a page of a thread, it is instead the log index up to which the user's replies are erased.
        /// For a piece of an upload to a key log, it is the upload's number.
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
    /// Removes the edits of and reactions to a message that is recalled, trimmed or expired.
    #[doc(hidden)]
    Changes {
        conversation: ConversationId,
        seq: SeqId,
        /// No later record is an edit of this message or a reaction to it. It may be past the newest record.
        last: SeqId,
    },
    /// Replaces a group's removed name where it is kept for a former member. With user 0, replaces the group's original
    /// name, and the last name of a group that is dissolved or empty.
    #[doc(hidden)]
    FormerName { group: ConversationId, user: UserId, name: String },
    /// Clears the sender's own copy of the greeting of a friend request.
    #[doc(hidden)]
    SentGreeting { from: UserId, to: UserId },
}

impl Redaction {
    /// The text of an erased user that devices may hold, and that readers stop getting with this step.
    pub(crate) fn shown_text(&self) -> Option<Redacted> {
        match *self {
            Redaction::Record { conversation, seq, .. }
            | Redaction::Row { key: Key::Reactors(conversation, seq, _), .. } => {
                Some(Redacted::Record(conversation, seq))
            }
            Redaction::Searched { user, .. } => Some(Redacted::User(user)),
            _ => None,
        }
    }
}

layouts! {
    Redaction, unknown "a known kind of redaction command";
    since SECOND {
        1 => Redaction::Record { conversation, seq, part };
        2 => Redaction::Row { user, texts, key: RedactedRowKey };
        3 => Redaction::Searched { user, upto };
    }
    since ELEVENTH {
        4 => Redaction::Changes { conversation, seq, last };
        5 => Redaction::FormerName { group, user, name };
        6 => Redaction::SentGreeting { from, to };
    }
}
