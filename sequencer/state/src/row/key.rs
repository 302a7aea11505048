//! Constructors and properties of the keys of state rows. `tables.rs` declares the keys.

use logstore::id::LogIndex;
use logstore::id::{Bucket, ConversationId, MediaId, SeqId, UserId};

use crate::row::{ChangesRow, Key, KeyLogRow, ReportKey, ReportLog, SeqPage, ThreadRow, table_key};

impl Key {
    /// The key of the row that records, for compaction, that a conversation was trimmed.
    pub fn trimmed(conversation: ConversationId) -> Key {
        Key::Trimmed(conversation.bucket(), conversation)
    }

    /// The key of the row that records, for compaction, that a message was recalled.
    pub fn recalled(conversation: ConversationId, seq: SeqId) -> Key {
        Key::Recalled(conversation.bucket(), conversation, seq)
    }

    /// The key of the row with a message's edit and reaction state.
    pub fn changes(conversation: ConversationId, seq: SeqId) -> Key {
        Key::Changes(conversation, ChangesRow::page_of(seq))
    }

    /// The key of the page that would hold `seq`, among the records that `user` has hidden or, for
    /// [`SeqPage::RECALLS`], among the recalled messages.
    #[doc(hidden)]
    pub fn seq_page(conversation: ConversationId, user: UserId, seq: SeqId) -> Key {
        Key::SeqPage(conversation, user, SeqPage::number_of(seq))
    }

    /// The key of the newest page of a thread's replies.
    #[doc(hidden)]
    pub fn thread(conversation: ConversationId, root: SeqId) -> Key {
        Key::Thread(conversation, root, ThreadRow::NEWEST)
    }

    /// The bucket whose owner stores this row. `None` for a row that describes a whole shard.
    #[doc(hidden)]
    pub fn bucket(&self) -> Option<Bucket> {
        match self {
            table_key!() => self.table_bucket(),
            Key::Place(_, id) | Key::Lifetimes(id) => Some(id.bucket()),
            Key::Trimmed(bucket, _) | Key::Recalled(bucket, ..) => Some(*bucket),
            Key::Redacted(target) => match &**target {
                RedactionTarget::Record(id, ..) | RedactionTarget::Changes(id, ..) | RedactionTarget::Hidden(id, _) => {
                    Some(id.bucket())
                }
                RedactionTarget::Row(key) => key.bucket(),
                RedactionTarget::Searched(..) => None,
            },
            Key::Outbox(_) | Key::OutboxPage(..) | Key::Inbox(_) => None,
            Key::Shard | Key::Figures | Key::Facts | Key::Followers | Key::Erased(_) | Key::ClusterMap => None,
        }
    }

    /// Whether this is the key of a note: a row that exists only in segments for compaction to read, and is not part of
    /// the state.
    pub fn is_note(&self) -> bool {
        matches!(self, Key::Trimmed(..) | Key::Recalled(..) | Key::Erased(_) | Key::Lifetimes(_) | Key::Redacted(_))
    }
}

/// The data that compaction must drop, as named in the key of a `Key::RedactionTarget` row. That row's value is the index of
/// the log entry that created the row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum RedactionTarget {
    /// Drops a part of a record's body, such as a quote; see [`Redaction::Record`](crate::Redaction::Record).
    Record(ConversationId, SeqId, u64),
    /// Drops the versions of this row that were written to segments before the log entry that requested the redaction.
    Row(Key),
    /// Marks that the search for copies of an erased user's text is complete, and that a redaction is recorded for
    /// every copy found. The fields are the user and the index of the log entry that requested the erasure.
    Searched(UserId, LogIndex),
    /// Drops the bodies of a message's edits and reactions, of which none is after the second seq_id.
    #[doc(hidden)]
    Changes(ConversationId, SeqId, SeqId),
    /// Drops the texts of a record that a moderator has hidden.
    #[doc(hidden)]
    Hidden(ConversationId, SeqId),
}

impl Key {
    /// Whether the row with this key may hold user-written text, or refer to rows that do.
    pub fn may_hold_words(&self) -> bool {
        match self {
            Key::OutboxPage(..) => true,
            Key::KeyLog(..) => KeyLogRow::uploader(self).is_some(),
            Key::Reports(key) if !matches!(key, ReportKey::Report(_)) => false,
            _ => self.table_holds_text(),
        }
    }
}

/// The first field of a table's key, which determines the shard that stores the row.
pub(super) trait Home {
    fn home_bucket(&self) -> Bucket;
}

impl Home for ConversationId {
    fn home_bucket(&self) -> Bucket {
        self.bucket()
    }
}

impl Home for UserId {
    fn home_bucket(&self) -> Bucket {
        ConversationId::system(*self).bucket()
    }
}

/// An account name.
impl Home for String {
    fn home_bucket(&self) -> Bucket {
        name_home(self).bucket()
    }
}

impl Home for MediaId {
    fn home_bucket(&self) -> Bucket {
        self.home()
    }
}

impl Home for ReportKey {
    fn home_bucket(&self) -> Bucket {
        ReportLog::conversation().bucket()
    }
}

/// Returns a synthetic conversation id for an account name. The id's hash bucket determines which shard stores the
/// reservation of that name.
pub fn name_home(name: &str) -> ConversationId {
    ConversationId::group(xxhash_rust::xxh3::xxh3_64(name.as_bytes()) & (ConversationId::ID_LIMIT - 1))
}
