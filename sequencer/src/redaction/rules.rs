//! The redactions (removals of copies of a text) that one compaction applies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId};
use logstore::merge::MergeEdit;
use logstore::segment::{DeltaRow, Item, SealedBody, SealedRecord, Segment};

use super::body::group_edit_with_hashed_texts;
use super::{body_without_copied_text, without_quoted_text};
use crate::Result;
use crate::redaction::any_record_with_body;
use crate::state::{EditBody, ReactedBody, RedactionTarget};

/// The parts of record bodies, and old versions of rows, that one compaction must drop to remove copies of a text.
#[derive(Clone, Debug, Default)]
pub(crate) struct RedactionRules {
    /// For each record, the parts of its body to remove because they copy an erased user's text. Each part is
    /// identified by its number.
    pub(crate) records: BTreeMap<(ConversationId, SeqId), BTreeSet<u64>>,
    /// Whether every quote loses its text.
    pub(crate) drops_quoted_texts: bool,
    /// The records that a moderator has hidden.
    pub(crate) hidden: BTreeSet<(ConversationId, SeqId)>,
    /// The messages whose edits and reactions are dropped, each with the last record that may be one.
    pub(crate) changed: BTreeMap<(ConversationId, SeqId), SeqId>,
    /// Encoded keys of the rows to drop. Each row has a newer version in a later segment. Compaction writes a tombstone
    /// in place of the dropped row, and readers still see the newer version. Without the tombstone, an even older
    /// version would reappear, but only on replicas that merge segments in a different order.
    pub(crate) rows: BTreeSet<Bytes>,
}

/// The records that a redaction may change: a conversation, and a first and last seq_id.
pub(crate) fn redacted_records(target: &RedactionTarget) -> Option<(ConversationId, SeqId, SeqId)> {
    match *target {
        RedactionTarget::Record(conversation, seq, _) | RedactionTarget::Hidden(conversation, seq) => {
            Some((conversation, seq, seq))
        }
        RedactionTarget::Changes(conversation, seq, last) => Some((conversation, seq.next(), last)),
        _ => None,
    }
}

impl RedactionRules {
    /// Adds a redaction of records, and ignores any other.
    pub(crate) fn add_for_records(&mut self, target: &RedactionTarget) {
        match *target {
            RedactionTarget::Record(conversation, seq, part) => {
                self.records.entry((conversation, seq)).or_default().insert(part);
            }
            RedactionTarget::Hidden(conversation, seq) => {
                self.hidden.insert((conversation, seq));
            }
            RedactionTarget::Changes(conversation, seq, last) => {
                let known = self.changed.entry((conversation, seq)).or_default();
                *known = last.max(*known);
            }
            _ => {}
        }
    }

    /// Whether a segment holds anything that these rules drop. Reads files.
    pub(crate) fn affects(&self, segment: &Arc<Segment>) -> Result<bool> {
        for key in &self.rows {
            if segment.delta_get(key)?.flatten().is_some() {
                return Ok(true);
            }
        }
        let is_changed = |record: &SealedRecord| self.redacted_body(record).is_some();
        let single = self.records.keys().chain(&self.hidden).map(|&(conversation, seq)| (conversation, seq, seq));
        for (conversation, first, last) in single.chain(self.ranges_with_changes()) {
            if any_record_with_body(segment, conversation, (first, last), &is_changed)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The ranges of records that may hold dropped edits or reactions. They do not overlap.
    fn ranges_with_changes(&self) -> Vec<(ConversationId, SeqId, SeqId)> {
        let mut ranges: Vec<(ConversationId, SeqId, SeqId)> = Vec::new();
        for (&(conversation, seq), &last) in &self.changed {
            match ranges.last_mut() {
                Some((previous, _, end)) if *previous == conversation && seq <= *end => *end = last.max(*end),
                _ => ranges.push((conversation, seq.next(), last)),
            }
        }
        ranges
    }

    /// A record's body after the redactions; `None` if it is unchanged.
    fn redacted_body(&self, record: &SealedRecord) -> Option<SealedBody> {
        let (place, body) = ((record.conversation, record.seq), record.body.kept()?);
        let is_hidden = self.hidden.contains(&place);
        if self.is_dropped_change(record, body) || (is_hidden && record.kind != RecordKind::GROUP_EDITED) {
            return Some(SealedBody::Removed);
        }
        let hashed = is_hidden.then(|| group_edit_with_hashed_texts(body)).flatten();
        let without_parts = self.records.get(&place).into_iter().flatten().fold(hashed, |left, part| {
            body_without_copied_text(record.kind, left.as_ref().unwrap_or(body), *part).or(left)
        });
        let left = without_parts.as_ref().unwrap_or(body);
        let unquoted = self.drops_quoted_texts.then(|| without_quoted_text(record.kind, left)).flatten();
        unquoted.or(without_parts).map(SealedBody::Kept)
    }

    fn is_dropped_change(&self, record: &SealedRecord, body: &[u8]) -> bool {
        let message = match record.kind {
            _ if self.changed.is_empty() => None,
            RecordKind::EDIT => EditBody::decode(body).map(|edit| edit.seq),
            RecordKind::REACTED => ReactedBody::decode(body).map(|reacted| reacted.seq),
            _ => None,
        };
        message.and_then(|seq| self.changed.get(&(record.conversation, seq))).is_some_and(|last| record.seq <= *last)
    }
}

impl MergeEdit for RedactionRules {
    fn item(&self, mut item: Item) -> Item {
        if let Item::Record(record) = &mut item
            && let Some(body) = self.redacted_body(record)
        {
            record.body = body;
        }
        item
    }

    fn row(&self, row: DeltaRow) -> DeltaRow {
        if self.rows.contains(&row.key) { DeltaRow { value: None, ..row } } else { row }
    }
}
