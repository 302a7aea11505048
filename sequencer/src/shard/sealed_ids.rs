//! Reads the message ids that an entry needs from segments, when the dedup window holds only their filters.
//!
//! Invariants: an entry waits until its lookups have succeeded, as it does for its rows. That is rare, because
//! the proposer answers a retry whose id the leader has already sealed.

use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{LogIndex, TimeMs};
use logstore::segment::{Item, SealedRecord, Segment};

use crate::shard::core::ShardCore;
use crate::state::{IdLookup, SealedIds, SealedIdsBuilder, WindowPart};
use crate::{MessageName, Result};

impl ShardCore {
    /// Runs the lookups on a blocking thread, and hands their results to the state.
    pub(super) async fn load_ids(&self, lookups: Vec<IdLookup>) -> Result<()> {
        let found = self.read_segments(move |segments| find_all(segments, &lookups)).await?;
        self.hand_over_ids(&found);
        Ok(())
    }

    /// Like [`ShardCore::load_ids`], on the calling thread.
    pub(super) fn load_ids_blocking(&self, lookups: &[IdLookup]) -> Result<()> {
        let segments = self.read().1.sealed().clone();
        self.hand_over_ids(&find_all(&segments, lookups)?);
        Ok(())
    }

    fn hand_over_ids(&self, found: &[(IdLookup, Option<SealedRecord>)]) {
        self.with_state(|state| found.iter().for_each(|(lookup, record)| state.load_id(lookup, record.as_ref())));
    }
}

/// Reads all ids of one generation of the dedup window.
pub(super) fn read_generation(segments: &SegmentSet, part: WindowPart) -> Result<SealedIds> {
    let mut ids = SealedIdsBuilder::default();
    for item in overlapping(segments, part.after, part.upto).flat_map(Segment::items) {
        match item? {
            Item::Record(record) if part.after < record.index && record.index <= part.upto => ids.add(&record),
            Item::Record(_) | Item::Trimmed(_) => {}
        }
    }
    Ok(ids.finish())
}

fn find_all(segments: &SegmentSet, lookups: &[IdLookup]) -> logstore::Result<Vec<(IdLookup, Option<SealedRecord>)>> {
    metrics::counter!("skein_dedup_lookups_total").increment(lookups.len() as u64);
    lookups.iter().map(|lookup| Ok((*lookup, find(segments, lookup)?))).collect()
}

pub(super) fn find(segments: &SegmentSet, lookup: &IdLookup) -> logstore::Result<Option<SealedRecord>> {
    let IdLookup { message: MessageName { conversation, sender, id }, after, upto, .. } = *lookup;
    for segment in overlapping(segments, after, upto) {
        // Times bound nothing here, because imports and corrected clocks move them back.
        let record = segment.find_id(conversation, sender, id, TimeMs(0))?;
        if let Some(record) = record.filter(|record| after < record.index && record.index <= upto) {
            return Ok(Some(record));
        }
    }
    Ok(None)
}

/// The segments that hold records of the entries in `(after, upto]`.
fn overlapping(segments: &SegmentSet, after: LogIndex, upto: LogIndex) -> impl Iterator<Item = &Arc<Segment>> {
    segments.segments().iter().filter(move |segment| segment.span().upto > after && segment.span().after < upto)
}
