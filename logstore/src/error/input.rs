//! Errors for input that the segment builder rejects.

use crate::id::{ConversationId, LogIndex, Ordinal, SegmentOrdinal, SeqId};

/// The reason why input cannot be written to a segment file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InputError {
    /// A segment's range is invalid. Either its range of segment numbers or of log entries ends before it begins, or it
    /// is an unmerged (level 0) segment with more than one segment number. Each flush of the journal to a segment file
    /// (a seal) gets one number.
    #[error("invalid segment range: segment numbers {first} to {last}, log entries after {after} up to {upto}")]
    BadSpan {
        /// The number of the first segment in the invalid range.
        first: SegmentOrdinal,
        /// The number of the last segment in the range. Segments are numbered in the order in which they were written
        /// from the journal.
        last: SegmentOrdinal,
        /// The log index just before the first entry of the range.
        after: LogIndex,
        /// The log index of the last entry of the range.
        upto: LogIndex,
    },
    /// A conversation was added out of order: it sorts before the previous conversation.
    #[error("conversation {conversation} was added after {last}, but conversations must be in ascending order")]
    Unsorted {
        /// The conversation that is out of order.
        conversation: ConversationId,
        /// The previous conversation.
        last: ConversationId,
    },
    /// A record whose `seq_id` does not directly follow that of the previous record.
    #[error("conversation {conversation}: found seq {found}, expected {expected}")]
    Hole {
        /// The conversation.
        conversation: ConversationId,
        /// The expected seq.
        expected: SeqId,
        /// The actual seq.
        found: SeqId,
    },
    /// A record's ordinal (the conversation's running message count) is inconsistent with the previous record's.
    #[error("conversation {conversation}, seq {seq}: the message count before it is {found}, expected {expected}")]
    WrongOrdinal {
        /// The conversation.
        conversation: ConversationId,
        /// The `seq_id` of the rejected record.
        seq: SeqId,
        /// The conversation's message count before the rejected record, as given by the preceding record.
        expected: Ordinal,
        /// The number of messages that precede the rejected record, as implied by that record's own message count.
        found: Ordinal,
    },
    /// A record whose timestamp or log index is lower than that of the previous record.
    #[error("conversation {conversation}, seq {seq}: its {what} is below that of the previous record")]
    Falls {
        /// The conversation.
        conversation: ConversationId,
        /// The `seq_id` of the rejected record.
        seq: SeqId,
        /// The field that decreased: "time" or "log index".
        what: &'static str,
    },
    /// A record's log index is outside the range of log entries that the segment covers.
    #[error("conversation {conversation}, seq {seq}: log entry {index} is outside the segment's range")]
    OutsideRange {
        /// The conversation.
        conversation: ConversationId,
        /// The `seq_id` of the rejected record.
        seq: SeqId,
        /// The index of the log entry that holds the record.
        index: LogIndex,
    },
    /// A body, key or value that exceeds its size limit.
    #[error("{what} of {bytes} bytes is too large: the limit is {limit}")]
    TooLarge {
        /// The kind of item that is too large.
        what: &'static str,
        /// The item's size in bytes.
        bytes: u64,
        /// The maximum allowed size in bytes.
        limit: u64,
    },
    /// A key is out of order: it does not sort strictly after the previous key.
    #[error("state row {key}: does not sort after the previous row, but rows must be added in ascending key order")]
    UnsortedKey {
        /// The key, as hex.
        key: String,
    },
    /// An item was added too late: the builder had already moved on to a later section of the segment file. The item is
    /// a record, or a row with a conversation's latest `seq_id`.
    #[error("{0} was added after its section of the segment file was closed")]
    Late(&'static str),
    /// The caller named an earlier segment that holds a conversation, but that segment is not older than the one being
    /// built.
    #[error(
        "conversation {conversation}: its previous segment is given as ordinal {previous}, which is not older \
         than the segment being written"
    )]
    NotBefore {
        /// The conversation.
        conversation: ConversationId,
        /// The segment number that the caller gave for the previous segment that holds this conversation.
        previous: SegmentOrdinal,
    },
}
