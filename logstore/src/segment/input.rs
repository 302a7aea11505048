//! Validation of a segment builder's input: order and limits.
//!
//! Invariants: each accepted record or trimmed range either continues the current conversation without a gap in
//! seq_ids, or starts a conversation that sorts later. Nothing that a reader would have to reject is written to a file.

use super::delta::{DeltaRow, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use super::format::{Span, key};
use super::record::{BODY_BYTES_MAX, Item};
pub use crate::error::InputError;
use crate::id::{ConversationId, Ordinal, SeqId};

/// Checks that the records and trimmed ranges added to a segment arrive in the required order.
pub(super) struct ItemOrderValidator {
    span: Span,
    last: Option<PreviousInputItem>,
    pub(super) may_time_fall: bool,
}

struct PreviousInputItem {
    conversation: ConversationId,
    next: SeqId,
    ordinal: Ordinal,
    time_min: u64,
    index: u64,
}

impl ItemOrderValidator {
    pub(super) fn new(span: Span) -> Result<ItemOrderValidator, InputError> {
        let is_one = span.first == span.last;
        if span.first.0 == 0 || span.last < span.first || span.upto < span.after || (span.level.0 == 0 && !is_one) {
            let Span { first, last, after, upto, .. } = span;
            return Err(InputError::BadSpan { first, last, after, upto });
        }
        Ok(ItemOrderValidator { span, last: None, may_time_fall: false })
    }

    /// Checks that the next record or trimmed range is valid input for the segment.
    pub(super) fn check(&mut self, item: &Item) -> Result<(), InputError> {
        let conversation = item.conversation();
        match &self.last {
            Some(last) if last.conversation == conversation => check_continues_previous_item(last, item)?,
            Some(last) if key(conversation) < key(last.conversation) => {
                return Err(InputError::Unsorted { conversation, last: last.conversation });
            }
            _ => {}
        }
        self.check_bounds(item)?;
        self.last = Some(PreviousInputItem {
            conversation,
            next: item.last().next(),
            ordinal: item.ordinal(),
            time_min: if self.may_time_fall { 0 } else { item.time().0 },
            index: item.index().0,
        });
        Ok(())
    }

    fn check_bounds(&self, item: &Item) -> Result<(), InputError> {
        let (conversation, seq, index) = (item.conversation(), item.first(), item.index());
        if seq.0 == 0 || item.last() < seq || item.last().0 == u64::MAX {
            return Err(InputError::Hole { conversation, expected: seq.max(SeqId(1)), found: item.last() });
        }
        if item.ordinal() < item.ordinal_before() {
            let (expected, found) = (item.ordinal(), item.ordinal_before());
            return Err(InputError::WrongOrdinal { conversation, seq, expected, found });
        }
        if index <= self.span.after || index > self.span.upto {
            return Err(InputError::OutsideRange { conversation, seq, index });
        }
        match item {
            Item::Record(record) => check_size("a body", record.body.len(), BODY_BYTES_MAX),
            Item::Trimmed(_) => Ok(()),
        }
    }
}

fn check_continues_previous_item(last: &PreviousInputItem, item: &Item) -> Result<(), InputError> {
    let (conversation, seq) = (item.conversation(), item.first());
    if seq != last.next {
        return Err(InputError::Hole { conversation, expected: last.next, found: seq });
    }
    if item.ordinal_before() != last.ordinal {
        let (expected, found) = (last.ordinal, item.ordinal_before());
        return Err(InputError::WrongOrdinal { conversation, seq, expected, found });
    }
    if item.time().0 < last.time_min {
        return Err(InputError::Falls { conversation, seq, what: "time" });
    }
    if item.index().0 < last.index {
        return Err(InputError::Falls { conversation, seq, what: "log index" });
    }
    Ok(())
}

/// Validates a state row that follows the key `last`.
pub(super) fn check_row(row: &DeltaRow, last: Option<&[u8]>) -> Result<(), InputError> {
    if last.is_some_and(|last| row.key[..] <= *last) {
        let key = row.key.iter().map(|byte| format!("{byte:02x}")).collect();
        return Err(InputError::UnsortedKey { key });
    }
    check_size("a state key", row.key.len(), KEY_BYTES_MAX)?;
    check_size("a state value", row.value.as_ref().map_or(0, |value| value.len()), VALUE_BYTES_MAX)
}

fn check_size(what: &'static str, bytes: usize, limit: usize) -> Result<(), InputError> {
    if bytes <= limit {
        return Ok(());
    }
    Err(InputError::TooLarge { what, bytes: bytes as u64, limit: limit as u64 })
}
