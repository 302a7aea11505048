//! The items in a segment: records, and ranges of records that were permanently trimmed.
//!
//! Invariants: within a conversation, `seq` is contiguous across items. The running message count `ordinal` increases
//! by one for exactly those records that count as unread. `index` never decreases, and `time` does only where a wrong
//! clock was corrected.

use bytes::Bytes;

use crate::id::{BodyHash, ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, TimeMs, UserId};
use crate::record::{BodyPlace, RecordHead, RecordKind};

/// The maximum size of a record body in a segment. It is far above the protocol's limit, and exists so that lengths can
/// be validated.
pub const BODY_BYTES_MAX: usize = 16 << 20;

/// A record in a segment: its header, and its body unless that was removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedRecord {
    /// The conversation that the record belongs to.
    pub conversation: ConversationId,
    /// The record's sequence number in its conversation.
    pub seq: SeqId,
    /// The number of messages in the conversation that count toward unread counts, up to and including this record.
    pub ordinal: Ordinal,
    /// The record's type, which determines whether it counts as unread and how clients interpret it.
    pub kind: RecordKind,
    /// The sender.
    pub sender: UserId,
    /// The id assigned by the server.
    pub server_msg_id: ServerMsgId,
    /// The id chosen by the sender.
    pub client_msg_id: ClientMsgId,
    /// A hash of the record's kind and body, which distinguishes a retry from a different message with the same id. It
    /// is kept when the body is removed.
    pub body_hash: BodyHash,
    /// The timestamp of the record's log entry.
    pub time: TimeMs,
    /// The index of the log entry that held the record.
    pub index: LogIndex,
    /// The record's body, unless it was removed.
    pub body: SealedBody,
}

/// A stored record's body, or the fact that it has been removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SealedBody {
    /// The body's bytes. When read from a file, they share the buffer of the whole block, so copy them before keeping
    /// them for long.
    Kept(Bytes),
    /// The body was recalled or erased. The record's header remains, so that a retry of the message still gets its
    /// seq_id.
    Removed,
}

/// A range of consecutive records that were trimmed (removed) from one conversation. Only a description of the range is
/// stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrimmedRange {
    /// The conversation.
    pub conversation: ConversationId,
    /// The seq_id of the first trimmed record.
    pub first: SeqId,
    /// The seq_id of the last record in this range of trimmed (deleted) records.
    pub last: SeqId,
    /// The running total of the conversation's messages before the first trimmed record. Only messages that can count
    /// as unread are included.
    pub ordinal_before: Ordinal,
    /// The number of the conversation's messages that can count as unread, up to and including the last trimmed
    /// (deleted) record.
    pub ordinal: Ordinal,
    /// The timestamp of the last trimmed record.
    pub time: TimeMs,
    /// The log index of the last trimmed record.
    pub index: LogIndex,
}

/// An item in a segment: a record or a range of trimmed records. Items are ordered by (bucket, conversation, seq).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A record.
    Record(SealedRecord),
    /// A range of trimmed records.
    Trimmed(TrimmedRange),
}

impl SealedRecord {
    /// Creates a segment record from the header that the state machine produced and the record's body. An imported
    /// record may have no body.
    pub fn new(head: &RecordHead, body: Bytes) -> SealedRecord {
        SealedRecord {
            conversation: head.conversation,
            seq: head.seq,
            ordinal: head.ordinal,
            kind: head.kind,
            sender: head.sender,
            server_msg_id: head.server_msg_id,
            client_msg_id: head.client_msg_id,
            body_hash: head.body_hash,
            time: head.time,
            index: head.index,
            body: if head.body == BodyPlace::Removed { SealedBody::Removed } else { SealedBody::Kept(body) },
        }
    }

    /// The number of messages that count toward unread counts, before this record.
    pub fn ordinal_before(&self) -> Ordinal {
        Ordinal(self.ordinal.0.wrapping_sub(u64::from(self.kind.is_countable())))
    }

    /// Returns the placeholder that replaces this record when old history is removed (trimmed): a range that covers
    /// only this record.
    pub fn trimmed(&self) -> TrimmedRange {
        TrimmedRange {
            conversation: self.conversation,
            first: self.seq,
            last: self.seq,
            ordinal_before: self.ordinal_before(),
            ordinal: self.ordinal,
            time: self.time,
            index: self.index,
        }
    }
}

impl SealedBody {
    /// The body's bytes, or `None` if the body was removed.
    pub fn kept(&self) -> Option<&Bytes> {
        match self {
            SealedBody::Kept(bytes) => Some(bytes),
            SealedBody::Removed => None,
        }
    }

    /// The length of the record's body in bytes, or 0 if the body was removed.
    pub fn len(&self) -> usize {
        self.kept().map_or(0, Bytes::len)
    }

    /// Whether the body is empty or removed.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Item {
    /// The conversation.
    pub fn conversation(&self) -> ConversationId {
        match self {
            Item::Record(record) => record.conversation,
            Item::Trimmed(range) => range.conversation,
        }
    }

    /// The first seq_id that this item (a record or a range of trimmed records) covers.
    pub fn first(&self) -> SeqId {
        match self {
            Item::Record(record) => record.seq,
            Item::Trimmed(range) => range.first,
        }
    }

    /// The last seq_id that the item covers. For a single record, this equals the first seq_id.
    pub fn last(&self) -> SeqId {
        match self {
            Item::Record(record) => record.seq,
            Item::Trimmed(range) => range.last,
        }
    }

    /// How many messages precede the item's first record in its conversation. Only messages that count towards unread
    /// totals are included.
    pub fn ordinal_before(&self) -> Ordinal {
        match self {
            Item::Record(record) => record.ordinal_before(),
            Item::Trimmed(range) => range.ordinal_before,
        }
    }

    /// The number of messages that count toward unread counts, up to and including the item's last record.
    pub fn ordinal(&self) -> Ordinal {
        match self {
            Item::Record(record) => record.ordinal,
            Item::Trimmed(range) => range.ordinal,
        }
    }

    /// The time of the last record.
    pub fn time(&self) -> TimeMs {
        match self {
            Item::Record(record) => record.time,
            Item::Trimmed(range) => range.time,
        }
    }

    /// The log index of this record or, for a range of trimmed records, of the last record in the range.
    pub fn index(&self) -> LogIndex {
        match self {
            Item::Record(record) => record.index,
            Item::Trimmed(range) => range.index,
        }
    }
}
