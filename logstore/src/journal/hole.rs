//! During recovery, tracks a shard's entries that were first written to journal files that no longer exist.
//!
//! Invariants: an entry from a file that no longer exists is lost, unless replay finds a copy of it in a later file or
//! finds that it was purged or truncated. Memory is allocated only for entries that replay finds, never for entries
//! that a checkpoint merely claims to exist.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use crate::id::LogIndex;

use super::index::{EntryIndex, Location};

/// Tracks, during recovery, a shard's entries that were first written to journal files that no longer exist: their
/// range of log indexes, and the copies found so far in later files.
#[derive(Debug, Default)]
pub(crate) struct EntriesBeforeOldestFile {
    range: Range<u64>,
    found: BTreeMap<u64, Location>,
}

impl EntriesBeforeOldestFile {
    /// Starts tracking the entries with the log indexes in `range`. None of them has been found in a journal file yet.
    pub fn new(range: Range<u64>) -> EntriesBeforeOldestFile {
        EntriesBeforeOldestFile { range, found: BTreeMap::new() }
    }

    /// Whether the log entry at `index` is still needed, and was originally written to a journal file that no longer
    /// exists.
    pub fn contains(&self, index: LogIndex) -> bool {
        self.range.contains(&index.0)
    }

    /// Records where a copy of the entry at `index` was found in the journal. It replaces any copy found earlier.
    pub fn fill(&mut self, index: LogIndex, location: Location) {
        self.found.insert(index.0, location);
    }

    /// Stops tracking the log entries from `index` on, because they were truncated.
    pub fn truncate_from(&mut self, index: LogIndex) {
        self.range.end = self.range.end.min(index.0);
        self.found.split_off(&index.0);
    }

    /// Stops tracking the log entries up to and including `index`, because they were purged.
    pub fn purge_upto(&mut self, index: LogIndex) {
        let first = index.0.saturating_add(1);
        self.range.start = self.range.start.max(first);
        self.found = self.found.split_off(&first);
    }

    /// The first run of consecutive entries for which no copy was found.
    pub fn first_missing_range(&self) -> Option<RangeInclusive<u64>> {
        let mut next = self.range.start;
        for found in self.found.keys() {
            if *found > next {
                return Some(next..=found - 1);
            }
            next = found + 1;
        }
        (next < self.range.end).then(|| next..=self.range.end - 1)
    }

    /// Builds an index of the older log entries for which a copy was found, followed by the newer entries in `after`.
    pub fn into_index(self, after: EntryIndex) -> EntryIndex {
        if self.found.is_empty() {
            return after;
        }
        let mut index = EntryIndex::default();
        let copies = self.found.into_iter().map(|(at, location)| (LogIndex(at), location));
        copies.chain(after.into_locations()).for_each(|(at, location)| index.push(at, location));
        index
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Term;

    fn record_copies(hole: &mut EntriesBeforeOldestFile, indexes: impl IntoIterator<Item = u64>) {
        for index in indexes {
            hole.fill(LogIndex(index), Location::pending(Term(1), 1, 0));
        }
    }

    #[test]
    fn copies_purges_and_truncations_account_for_missing_entries() {
        let mut hole = EntriesBeforeOldestFile::new(5..20);
        assert_eq!(hole.first_missing_range(), Some(5..=19));
        record_copies(&mut hole, [5, 6, 10, 11]);
        assert_eq!(hole.first_missing_range(), Some(7..=9));
        hole.purge_upto(LogIndex(9));
        assert_eq!(hole.first_missing_range(), Some(12..=19));
        hole.truncate_from(LogIndex(12));
        assert_eq!(hole.first_missing_range(), None);
        let mut after = EntryIndex::default();
        after.push(LogIndex(12), Location::pending(Term(2), 1, 0));
        assert_eq!(hole.into_index(after).range(), LogIndex(10)..LogIndex(13));
    }

    #[test]
    fn no_entries_are_missing_if_none_are_live() {
        let mut hole = EntriesBeforeOldestFile::new(5..20);
        record_copies(&mut hole, 5..20);
        hole.purge_upto(LogIndex(30));
        hole.truncate_from(LogIndex(0));
        assert_eq!(
            (hole.first_missing_range(), EntriesBeforeOldestFile::default().first_missing_range()),
            (None, None)
        );
        assert!(!hole.contains(LogIndex(30)));
        assert!(hole.into_index(EntryIndex::default()).range().is_empty());
    }
}
