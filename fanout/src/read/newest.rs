//! Finds a conversation's newest message, which determines its preview and its position in the conversation list.
//!
//! Invariants:
//!
//! - A conversation moves up a member's list only when it gets a new message, or when that member joins or leaves. A
//!   user's system log (their feed of notifications) has no messages, so it is sorted by its newest record.
//! - Each record has an ordinal: the number of messages up to and including that record. Only a message raises the
//!   ordinal, and it never decreases. The newest message is therefore the first record that has the highest ordinal,
//!   and can be found in a logarithmic number of reads.

use logstore::id::{ConversationId, ConversationName, SeqId, TimeMs};
use logstore::{RecordKind, Records};
use sequencer::state::{ConversationRow, MemberRow};
use sequencer::{Record, Result};

use crate::read::pages::{ReadBudget, RecordSource, read_newest_records, record_at};
use crate::read::visibility::{VisibleRecords, VisibleSeqRange};

/// Maximum number of edit, reaction and recall records to skip when searching for a record to show as the preview.
const PREVIEW_SKIPPED_RECORDS_MAX: usize = 200;
const SKIPPED_BYTES_MAX: usize = 256 << 10;

/// A search for the time by which a conversation is sorted in a member's list: the time of its newest message, or of
/// the member's joining if no message has followed. The result is deterministic, and is never later than the time of
/// the newest record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SortTimeSearch {
    pub conversation: ConversationId,
    first: SeqId,
    last: SeqId,
    /// The time of the last record that was trimmed (removed from the start of the conversation). `None` unless
    /// trimming removed records from after the member joined.
    trimmed: Option<TimeMs>,
}

impl SortTimeSearch {
    /// Prepares a search for the timestamp by which the conversation is sorted in the member's list. Returns `None` if
    /// no search is needed, because that timestamp is known to be the time of the newest record that the member may
    /// see.
    pub fn of(id: ConversationId, row: &ConversationRow, member: &MemberRow, held: &Records) -> Option<SortTimeSearch> {
        let (joined, floor, last) = (member.intervals.last()?.join.max(SeqId(1)), row.floor(), row.last_seq);
        let first = joined.max(floor.before);
        if !is_sorted_by_newest_message(id, member.is_active())
            || first > last
            || joined == last
            || last.0 == row.last_ordinal.0
        {
            return None;
        }
        let ends_with_message = held.get(id, SeqId(last.0 - 1)).is_some_and(|slot| slot.ordinal < row.last_ordinal);
        let trimmed = (first > joined).then_some(floor.time);
        (!ends_with_message).then_some(SortTimeSearch { conversation: id, first, last, trimmed })
    }

    /// Finds the timestamp by which the conversation is sorted in the user's list. Returns `None` if the records cannot
    /// be read; the user gets that error when they read the history.
    pub async fn run(self, source: &impl RecordSource) -> Option<TimeMs> {
        let span = VisibleSeqRange { first: self.first, last: self.last };
        let head = find_newest_message_or_first_record(source, self.conversation, span).await.ok()??.head;
        Some(self.trimmed.filter(|_| !head.kind.is_countable()).unwrap_or(head.time))
    }
}

/// Reads the record to show as the preview in the conversation list: the newest visible message or, if there is none,
/// the newest event, such as the group's creation. A former member is shown the record that ended their membership.
pub(crate) async fn read_preview(
    source: &impl RecordSource,
    id: ConversationId,
    visible: &VisibleRecords,
    is_member: bool,
) -> Result<Option<Record>> {
    if is_sorted_by_newest_message(id, is_member) {
        for span in visible.spans().iter().rev() {
            let found = find_newest_message_or_first_record(source, id, *span).await?;
            if let Some(message) = found.filter(|record| record.head.kind.is_countable()) {
                return Ok(Some(message));
            }
        }
    }
    find_newest_non_change_record(source, id, visible).await
}

fn is_sorted_by_newest_message(id: ConversationId, is_member: bool) -> bool {
    is_member && !matches!(id.name(), Some(ConversationName::System(_)))
}

/// Finds the newest message in `span`, or the first record of `span` if it contains no message. Searches backwards with
/// a doubling stride, because the message is usually near the end.
async fn find_newest_message_or_first_record(
    source: &impl RecordSource,
    id: ConversationId,
    span: VisibleSeqRange,
) -> Result<Option<Record>> {
    let Some(mut found) = record_at(source, id, span.last).await? else { return Ok(None) };
    let (mut low, mut high, mut step) = (span.first.0, span.last.0, 1_u64);
    while low < high && !found.head.kind.is_countable() {
        let probe = high - step.min((high - low).div_ceil(2));
        match record_at(source, id, SeqId(probe)).await? {
            Some(record) if record.head.ordinal == found.head.ordinal => {
                (found, high, step) = (record, probe, step.saturating_mul(2));
            }
            _ => low = probe + 1,
        }
    }
    Ok(Some(found))
}

/// Finds the newest visible record that is not an edit, a reaction, a recall or a change of keys.
async fn find_newest_non_change_record(
    source: &impl RecordSource,
    id: ConversationId,
    visible: &VisibleRecords,
) -> Result<Option<Record>> {
    let is_change =
        |kind| matches!(kind, RecordKind::EDIT | RecordKind::REACTED | RecordKind::RECALL | RecordKind::KEYS);
    for records in [1, PREVIEW_SKIPPED_RECORDS_MAX] {
        let newest =
            read_newest_records(source, id, visible, &mut ReadBudget { records, bytes: SKIPPED_BYTES_MAX }).await?;
        if let Some(shown) = newest.into_iter().find(|record| !is_change(record.head.kind)) {
            return Ok(Some(shown));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use logstore::id::{Ordinal, UserId};
    use proptest::prelude::*;

    use super::*;
    use crate::read::pages::tests::{ListSource, block_on, record};

    proptest! {
        #[test]
        fn the_search_finds_the_newest_message_or_else_the_first_record(
            are_messages in prop::collection::vec(prop::bool::weighted(0.05), 1..200),
            start in any::<prop::sample::Index>(),
        ) {
            let (id, mut records, mut ordinal) = (ConversationId::group(1), Vec::new(), 0);
            for (seq, &is_message) in (1..).zip(&are_messages) {
                let mut next = record(id, seq, UserId(1), 0);
                ordinal += u64::from(is_message);
                next.head.ordinal = Ordinal(ordinal);
                next.head.kind = if is_message { RecordKind::TEXT } else { RecordKind::REACTED };
                records.push(next);
            }
            let (first, last) = (start.index(records.len()) as u64 + 1, records.len() as u64);
            let expected = (first..=last).rfind(|seq| are_messages[*seq as usize - 1]).unwrap_or(first);
            let span = VisibleSeqRange { first: SeqId(first), last: SeqId(last) };
            let found = block_on(find_newest_message_or_first_record(&ListSource { records, read_max: 1 }, id, span)).unwrap();
            prop_assert_eq!(found.map(|record| record.head.seq.0), Some(expected));
        }
    }
}
