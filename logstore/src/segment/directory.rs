//! The row formats of two tables in a segment file. The directory describes each conversation in the segment. The heads
//! table gives the newest record of every conversation up to the end of the segment.
//!
//! A directory row starts with the conversation id (see `table.rs`). Its other fields are all varints, where `d` marks
//! a difference from another value:
//!
//! ```text
//! first seq | seqs - 1 | countable before, d from first seq | countable | last index - after | first time, d from log time |
//! last time, d from first time | block | offset in it | seals back to the previous segment (0: none)
//! ```
//!
//! A row of the heads table describes a conversation's newest record. Its fields are `last seq | last ordinal, as a
//! difference from last seq | last index | last time | segment`. The ordinal is the number of messages so far that
//! count toward unread counts.

use super::format::Span;
use super::varint::{self, Cursor};
use crate::id::{ConversationId, LogIndex, Ordinal, SegmentOrdinal, SeqId, TimeMs};

/// A row of a segment's directory: which records of one conversation the segment holds, and where they start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryRow {
    /// The conversation.
    pub conversation: ConversationId,
    /// The conversation's first seq_id in the segment, even if that record is trimmed.
    pub first: SeqId,
    /// The conversation's last seq_id in the segment.
    pub last: SeqId,
    /// The running total of the conversation's messages before its first record in the segment. Only messages that can
    /// count as unread are included.
    pub ordinal_before: Ordinal,
    /// The running total of the conversation's messages, up to and including its last record in the segment. Only
    /// messages that can count as unread are included.
    pub ordinal: Ordinal,
    /// The log index of the conversation's last record in the segment.
    pub last_index: LogIndex,
    /// The timestamp of the conversation's first record or trimmed range in the segment.
    pub first_time: TimeMs,
    /// The timestamp of the conversation's last record in the segment.
    pub last_time: TimeMs,
    /// The number of the segment block that contains the conversation's first record or trimmed range.
    pub block: u32,
    /// The offset at which the conversation starts in its first block, after decompression.
    pub offset: u32,
    /// A link to the next older segment that holds the conversation, or 0 if there is none. Each segment covers a range
    /// of numbered `Seal` commands, and the link is one of the numbers in that segment's range.
    pub previous_segment: SegmentOrdinal,
}

/// A summary of a conversation's newest record, as of the end of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadRow {
    /// The conversation.
    pub conversation: ConversationId,
    /// The seq_id of the conversation's newest record.
    pub seq: SeqId,
    /// The number of messages that count toward unread counts, up to and including the conversation's newest record.
    pub ordinal: Ordinal,
    /// The log index of the conversation's newest record.
    pub index: LogIndex,
    /// The timestamp of the conversation's newest record.
    pub time: TimeMs,
    /// Identifies the segment that holds the conversation's newest record. A merged segment covers a range of segment
    /// numbers, and this is a number in that range.
    pub segment: SegmentOrdinal,
}

impl DirectoryRow {
    pub(super) fn encode(&self, span: &Span, log_time: TimeMs, out: &mut Vec<u8>) {
        varint::put_varint(out, self.first.0);
        varint::put_varint(out, self.last.0 - self.first.0);
        varint::put_signed_difference(out, self.first.0, self.ordinal_before.0);
        varint::put_varint(out, self.ordinal.0 - self.ordinal_before.0);
        varint::put_varint(out, self.last_index.0 - span.after.0);
        varint::put_signed_difference(out, log_time.0, self.first_time.0);
        varint::put_signed_difference(out, self.first_time.0, self.last_time.0);
        varint::put_varint(out, u64::from(self.block));
        varint::put_varint(out, u64::from(self.offset));
        let back = if self.previous_segment.0 == 0 { 0 } else { span.first.0 - self.previous_segment.0 };
        varint::put_varint(out, back);
    }

    pub(super) fn decode(
        conversation: ConversationId,
        fields: &[u8],
        span: &Span,
        log_time: TimeMs,
    ) -> Option<DirectoryRow> {
        let mut cursor = Cursor::new(fields, 0);
        let first = cursor.varint()?;
        let last = first.checked_add(cursor.varint()?)?;
        let ordinal_before = cursor.read_delta_from(first)?;
        let ordinal = ordinal_before.checked_add(cursor.varint()?)?;
        let last_index = span.after.0.checked_add(cursor.varint()?)?;
        let first_time = cursor.read_delta_from(log_time.0)?;
        let last_time = cursor.read_delta_from(first_time)?;
        let block = u32::try_from(cursor.varint()?).ok()?;
        let offset = u32::try_from(cursor.varint()?).ok()?;
        let back = cursor.varint()?;
        let previous = if back == 0 { 0 } else { span.first.0.checked_sub(back)? };
        cursor.is_at_end().then_some(DirectoryRow {
            conversation,
            first: SeqId(first),
            last: SeqId(last),
            ordinal_before: Ordinal(ordinal_before),
            ordinal: Ordinal(ordinal),
            last_index: LogIndex(last_index),
            first_time: TimeMs(first_time),
            last_time: TimeMs(last_time),
            block,
            offset,
            previous_segment: SegmentOrdinal(previous),
        })
    }

    /// Returns a [`HeadRow`] that describes the conversation's last record in this segment.
    pub(crate) fn head(&self, segment: SegmentOrdinal) -> HeadRow {
        HeadRow {
            conversation: self.conversation,
            seq: self.last,
            ordinal: self.ordinal,
            index: self.last_index,
            time: self.last_time,
            segment,
        }
    }
}

impl HeadRow {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        varint::put_varint(out, self.seq.0);
        varint::put_signed_difference(out, self.seq.0, self.ordinal.0);
        varint::put_varint(out, self.index.0);
        varint::put_varint(out, self.time.0);
        varint::put_varint(out, self.segment.0);
    }

    pub(super) fn decode(conversation: ConversationId, fields: &[u8]) -> Option<HeadRow> {
        let mut cursor = Cursor::new(fields, 0);
        let seq = cursor.varint()?;
        let row = HeadRow {
            conversation,
            seq: SeqId(seq),
            ordinal: Ordinal(cursor.read_delta_from(seq)?),
            index: LogIndex(cursor.varint()?),
            time: TimeMs(cursor.varint()?),
            segment: SegmentOrdinal(cursor.varint()?),
        };
        cursor.is_at_end().then_some(row)
    }
}
