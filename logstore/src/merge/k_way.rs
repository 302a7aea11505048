//! A k-way merge of sorted sources in which the newest source wins for each key.
//!
//! Invariants: each source is sorted and has no duplicate keys. One row per source is in memory. The iteration ends
//! after an error.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::Result;

/// An iterator of sorted rows that is one input of a k-way merge.
pub(crate) type SortedRowSource<'a, T> = Box<dyn Iterator<Item = Result<T>> + 'a>;

/// Merges several sorted sources into one sequence in key order. The sources are given oldest first.
pub(crate) struct KWayMerge<'a, T, K> {
    sources: Vec<(Option<T>, SortedRowSource<'a, T>)>,
    key: fn(&T) -> K,
    /// The key of each source's next row. The lowest key is on top; ties go to the newest source.
    turns: BinaryHeap<(Reverse<K>, usize)>,
}

impl<'a, T, K: Ord> KWayMerge<'a, T, K> {
    pub(crate) fn new(
        sources: impl IntoIterator<Item = SortedRowSource<'a, T>>,
        key: fn(&T) -> K,
    ) -> Result<KWayMerge<'a, T, K>> {
        let sources: Vec<_> = sources.into_iter().map(|source| (None, source)).collect();
        let count = sources.len();
        let mut newest = KWayMerge { sources, key, turns: BinaryHeap::new() };
        (0..count).try_for_each(|place| newest.advance_source(place).map(drop))?;
        Ok(newest)
    }

    fn next_merged_row(&mut self) -> Result<Option<T>> {
        let Some((key, place)) = self.turns.pop() else { return Ok(None) };
        let newest = self.advance_source(place)?;
        while let Some((_, older)) = self.turns.peek().filter(|(next, _)| *next == key) {
            let older = *older;
            self.turns.pop();
            self.advance_source(older)?;
        }
        Ok(newest)
    }

    /// Returns the buffered row of the source at index `place`, and buffers that source's next row.
    fn advance_source(&mut self, place: usize) -> Result<Option<T>> {
        let (row, source) = &mut self.sources[place];
        let taken = std::mem::replace(row, source.next().transpose()?);
        if let Some(row) = row {
            self.turns.push((Reverse((self.key)(row)), place));
        }
        Ok(taken)
    }
}

impl<T, K: Ord> Iterator for KWayMerge<'_, T, K> {
    type Item = Result<T>;

    fn next(&mut self) -> Option<Result<T>> {
        let row = self.next_merged_row();
        if row.is_err() {
            self.turns.clear();
        }
        row.transpose()
    }
}
