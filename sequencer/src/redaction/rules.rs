//! The redactions (removals of copies of erased users' text) that one compaction applies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use logstore::id::{ConversationId, SeqId};
use logstore::merge::MergeEdit;
use logstore::segment::{DeltaRow, Item, SealedBody, SealedRecord, Segment};

use super::body_without_copied_text;
use crate::Result;
use crate::redaction::any_record_with_body;

/// What one compaction must drop to remove copies of erased users' text: parts of record bodies, and old versions of
/// rows.
#[derive(Clone, Debug, Default)]
pub(crate) struct RedactionRules {
    /// For each record, the parts of its body to remove because they copy an erased user's text. Each part is
    /// identified by its number.
    pub(crate) records: BTreeMap<(ConversationId, SeqId), BTreeSet<u64>>,
    /// Encoded keys of the rows to drop. Each row has a newer version in a later segment. Compaction writes a tombstone
    /// in place of the dropped row, and readers still see the newer version. Without the tombstone, an even older
    /// version would reappear, but only on replicas that merge segments in a different order.
    pub(crate) rows: BTreeSet<Bytes>,
}

impl RedactionRules {
    /// Whether a segment holds anything that these rules drop. Reads files.
    pub(crate) fn affects(&self, segment: &Arc<Segment>) -> Result<bool> {
        for key in &self.rows {
            if segment.delta_get(key)?.flatten().is_some() {
                return Ok(true);
            }
        }
        for &(conversation, seq) in self.records.keys() {
            let is_changed = |record: &SealedRecord| self.redacted_body(record).is_some();
            if any_record_with_body(segment, conversation, (seq, seq), &is_changed)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A record's body after the redactions; `None` if it is unchanged.
    fn redacted_body(&self, record: &SealedRecord) -> Option<Bytes> {
        let (parts, body) = (self.records.get(&(record.conversation, record.seq))?, record.body.kept()?);
        parts.iter().fold(None, |left, part| {
            body_without_copied_text(record.kind, left.as_ref().unwrap_or(body), *part).or(left)
        })
    }
}

impl MergeEdit for RedactionRules {
    fn item(&self, mut item: Item) -> Item {
        if let Item::Record(record) = &mut item
            && let Some(body) = self.redacted_body(record)
        {
            record.body = SealedBody::Kept(body);
        }
        item
    }

    fn row(&self, row: DeltaRow) -> DeltaRow {
        if self.rows.contains(&row.key) { DeltaRow { value: None, ..row } } else { row }
    }
}
