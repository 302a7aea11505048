//! Ordered scans over all data in a shard's segment files, used by export, import and backup.
//!
//! Invariants:
//!
//! - Only the newest value of each state row is returned, and deleted rows are omitted.
//! - Records are returned in (bucket, conversation, seq) order, regardless of the segment they are in.
//! - One block per segment is in memory at a time, and the block cache is bypassed.
//! - The iteration ends after an error.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::iter::Peekable;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::Result;
use crate::id::{Bucket, ConversationId, LogIndex, SegmentOrdinal};
use crate::merge::{KWayMerge, SortedRowSource};
use crate::segment::{DeltaRow, Item, Items, Segment};
use crate::segment_set::SegmentSet;

/// A fallible iterator over state rows.
pub type Rows = Box<dyn Iterator<Item = Result<DeltaRow>>>;

impl SegmentSet {
    /// Iterates in key order over the state rows from key `from` on. Returns the newest value of each key in any
    /// segment.
    pub fn rows(&self, from: &[u8]) -> Result<Rows> {
        newest_rows(self.segments(), from)
    }

    /// Iterates over all state rows as they were after segment number `upto` was written.
    pub fn rows_as_of(&self, upto: SegmentOrdinal) -> Result<Rows> {
        let segments = self.segments();
        newest_rows(&segments[..segments.partition_point(|segment| segment.span().last <= upto)], &[])
    }

    /// Iterates over the state rows of the segments that end after seal number `seal`, with their newest values.
    #[doc(hidden)]
    pub fn rows_after(&self, seal: SegmentOrdinal) -> Result<Rows> {
        let segments = self.segments();
        newest_rows(&segments[segments.partition_point(|segment| segment.span().last <= seal)..], &[])
    }

    /// Like [`SegmentSet::items`], for the conversations in `buckets` and the log entries `entries`.
    #[doc(hidden)]
    pub fn items_in(
        &self,
        buckets: &RangeInclusive<Bucket>,
        entries: RangeInclusive<LogIndex>,
    ) -> Result<impl Iterator<Item = Result<Item>> + use<>> {
        let overlaps = |segment: &&Arc<Segment>| {
            segment.span().after.next().max(*entries.start()) <= segment.span().upto.min(*entries.end())
        };
        let sources = self.segments().iter().filter(overlaps).map(|segment| segment.items_in(buckets));
        let scan = ItemScan::new(sources.collect::<Result<Vec<_>>>()?.into_iter())?;
        Ok(scan.filter(move |item| item.as_ref().map_or(true, |item| entries.contains(&item.index()))))
    }

    /// Iterates over every record and every range of trimmed records, sorted by (hash bucket, conversation, seq_id).
    pub fn items(&self) -> Result<ItemScan> {
        ItemScan::new(self.segments().iter().map(|segment| segment.items()))
    }
}

fn newest_rows(segments: &[Arc<Segment>], from: &[u8]) -> Result<Rows> {
    let source = |segment: &Arc<Segment>| Box::new(segment.delta_rows_from(from)) as Rows;
    let newest = KWayMerge::new(segments.iter().map(source), |row: &DeltaRow| row.key.clone())?;
    let from = from.to_vec();
    let is_wanted = move |row: &DeltaRow| row.value.is_some() && row.key[..] >= from[..];
    Ok(Box::new(newest.filter(move |row| row.as_ref().map_or(true, &is_wanted))))
}

/// Returns the state rows of several shards in key order. A row that exists in every shard is returned only once.
pub fn rows_of(sets: &[Arc<SegmentSet>], from: &[u8]) -> Result<Rows> {
    let sources = sets.iter().map(|set| set.rows(from)).collect::<Result<Vec<_>>>()?;
    Ok(Box::new(KWayMerge::new(sources, |row: &DeltaRow| row.key.clone())?))
}

/// The records and trimmed ranges of several shards, in the order of (bucket, conversation, seq).
pub fn items_of(sets: &[Arc<SegmentSet>]) -> Result<impl Iterator<Item = Result<Item>>> {
    let source = |set: &Arc<SegmentSet>| set.items().map(|items| Box::new(items) as SortedRowSource<'static, Item>);
    let sources = sets.iter().map(source).collect::<Result<Vec<_>>>()?;
    KWayMerge::new(sources, |item: &Item| (item_sort_key(item), item.first()))
}

/// An ordered iterator over the records and trimmed ranges of all segments. See [`SegmentSet::items`].
pub struct ItemScan {
    sources: Vec<Peekable<Items>>,
    turns: BinaryHeap<HeapKey>,
    /// The index of the segment that is being read, and the current conversation in it.
    at: Option<(usize, (Bucket, ConversationId))>,
}

/// A key in the merge heap: the next conversation of a segment, and that segment's index. For the same conversation,
/// the oldest segment comes first.
type HeapKey = Reverse<((Bucket, ConversationId), usize)>;

impl ItemScan {
    /// Creates a scan that merges the items of several segments. `segments` must be ordered oldest first.
    fn new(segments: impl Iterator<Item = Items>) -> Result<ItemScan> {
        let sources: Vec<_> = segments.map(Iterator::peekable).collect();
        let mut scan = ItemScan { sources, turns: BinaryHeap::new(), at: None };
        for place in 0..scan.sources.len() {
            scan.enqueue_next_conversation(place)?;
        }
        Ok(scan)
    }

    fn enqueue_next_conversation(&mut self, place: usize) -> Result<()> {
        let source = &mut self.sources[place];
        if let Some(Err(error)) = source.next_if(Result::is_err) {
            return Err(error);
        }
        if let Some(Ok(item)) = source.peek() {
            self.turns.push(Reverse((item_sort_key(item), place)));
        }
        Ok(())
    }

    fn next_merged_item(&mut self) -> Result<Option<Item>> {
        loop {
            if let Some((place, key)) = self.at {
                let same = |item: &Result<Item>| item.as_ref().map_or(true, |item| item_sort_key(item) == key);
                if let Some(item) = self.sources[place].next_if(same) {
                    return item.map(Some);
                }
                self.at = None;
                self.enqueue_next_conversation(place)?;
            }
            let Some(Reverse((key, place))) = self.turns.pop() else { return Ok(None) };
            self.at = Some((place, key));
        }
    }
}

impl Iterator for ItemScan {
    type Item = Result<Item>;

    fn next(&mut self) -> Option<Result<Item>> {
        let item = self.next_merged_item();
        if item.is_err() {
            (self.at, self.turns) = (None, BinaryHeap::new());
        }
        item.transpose()
    }
}

fn item_sort_key(item: &Item) -> (Bucket, ConversationId) {
    (item.conversation().bucket(), item.conversation())
}
