//! The entry index of one shard, which maps a log index to a location in the journal.
//!
//! Invariants: the index has a location for every log index in its range, without gaps. A shard's entries are written
//! in order, so their journal positions increase, except for entries that were copied from an old file to a newer one.
//! Entries are counted per file, so an unneeded file can be identified without scanning the entries.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::id::{LogIndex, Term};

use super::chunked::ChunkedDeque;
use super::frame::frame_len;
use super::position::JournalPosition;

/// The location of one entry's frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    /// The entry's term. Distinguishes it from an entry that replaced it after a truncation.
    pub term: Term,
    file: u32,
    offset: u32,
    /// Bytes of payload.
    pub len: u32,
    /// How many times the shard's log had been truncated when the entry was appended.
    pub round: u32,
}

/// The placeholder file number for unreadable entries. It is higher than any real file number.
const UNREADABLE_FILE_NUMBER: u32 = u32::MAX;

const _: () =
    assert!(size_of::<Location>() == 24, "a Location must stay 24 bytes, so that a million entries take 24 MB");

impl Location {
    /// Creates the location of a log entry that is queued but not yet synced. Such an entry has no position in a
    /// journal file yet, and stays in memory.
    pub fn pending(term: Term, len: u32, round: u32) -> Location {
        Location { term, file: 0, offset: 0, len, round }
    }

    /// The location of an entry that is stored in the journal at `position`.
    pub fn at(position: JournalPosition, term: Term, len: u32) -> Location {
        Location { term, file: position.file, offset: position.offset, len, round: 0 }
    }

    /// The entry's position in the journal, or `None` until it is synced.
    pub fn position(&self) -> Option<JournalPosition> {
        (self.file != 0).then_some(JournalPosition { file: self.file, offset: self.offset })
    }

    /// The size of the entry's frame in bytes.
    pub fn frame_bytes(&self) -> usize {
        frame_len(self.len as usize)
    }

    fn set_position(&mut self, position: JournalPosition) {
        (self.file, self.offset) = (position.file, position.offset);
    }
}

/// The locations of one shard's entries.
#[derive(Debug, Default)]
pub(crate) struct EntryIndex {
    first: u64,
    locations: ChunkedDeque<Location>,
    /// The total size in bytes of all the journal frames, including those not yet synced to disk.
    frame_bytes: u64,
    /// The number of entries in each file. Files without entries are omitted.
    files: BTreeMap<u32, u32>,
}

impl EntryIndex {
    /// The range of Raft log indexes whose entry locations are stored here.
    pub fn range(&self) -> Range<LogIndex> {
        LogIndex(self.first)..LogIndex(self.first + self.locations.len() as u64)
    }

    pub fn get(&self, index: LogIndex) -> Option<&Location> {
        self.locations.get(self.offset_in_locations(index)?)
    }

    /// The total size in bytes of the journal frames that hold the indexed entries.
    pub fn frame_bytes(&self) -> u64 {
        self.frame_bytes
    }

    /// Bytes of memory that the index has allocated.
    pub fn memory_bytes(&self) -> usize {
        self.locations.capacity() * size_of::<Location>()
    }

    /// Adds the entry `index`, which must follow the last one if there is one.
    pub fn push(&mut self, index: LogIndex, location: Location) {
        if self.locations.is_empty() {
            self.first = index.0;
        }
        debug_assert_eq!(index, self.range().end);
        self.frame_bytes += location.frame_bytes() as u64;
        if location.file != 0 {
            *self.files.entry(location.file).or_default() += 1;
        }
        self.locations.push_back(location);
    }

    /// Records where pending entries were synced to disk. The entries start at log index `first`, and are stored
    /// contiguously from position `at`. `frames` gives their frame sizes. Entries that were removed in the meantime are
    /// skipped.
    pub fn settle(
        &mut self,
        first: LogIndex,
        round: u32,
        mut at: JournalPosition,
        frames: impl Iterator<Item = usize>,
    ) {
        let mut settled = 0;
        for (index, bytes) in (first.0..).zip(frames) {
            let place = self.offset_in_locations(LogIndex(index)).and_then(|place| self.locations.get_mut(place));
            if let Some(location) = place.filter(|location| location.round == round && location.file == 0) {
                location.set_position(at);
                settled += 1;
            }
            at.offset += bytes as u32;
        }
        if settled > 0 {
            *self.files.entry(at.file).or_default() += settled;
        }
    }

    /// Records that an entry was copied from the position `from` to the position `to`, and that the copy is synced.
    /// Does nothing if the entry at `from` was removed in the meantime.
    pub fn relocate(&mut self, index: LogIndex, from: JournalPosition, to: JournalPosition) {
        let Some(location) = self.offset_in_locations(index).and_then(|place| self.locations.get_mut(place)) else {
            return;
        };
        if location.position() == Some(from) {
            location.set_position(to);
            decrement_file_count(&mut self.files, from.file);
            *self.files.entry(to.file).or_default() += 1;
        }
    }

    /// Records the location of a copy of a synced entry.
    pub fn replace(&mut self, index: LogIndex, copy: Location) {
        if let Some(from) = self.get(index).and_then(Location::position)
            && let Some(to) = copy.position()
        {
            self.relocate(index, from, to);
        }
    }

    /// The entries from `index` on, with their locations.
    pub fn from(&self, index: LogIndex) -> impl Iterator<Item = (LogIndex, &Location)> {
        let skip = usize::try_from(index.0.saturating_sub(self.first)).unwrap_or(usize::MAX).min(self.locations.len());
        (self.first + skip as u64..).map(LogIndex).zip(self.locations.iter_from(skip))
    }

    /// All entries with their locations.
    pub fn into_locations(self) -> impl Iterator<Item = (LogIndex, Location)> {
        (self.first..).map(LogIndex).zip(self.locations.into_items())
    }

    /// Removes entries from `index` on.
    pub fn truncate_from(&mut self, index: LogIndex) {
        let kept = usize::try_from(index.0.saturating_sub(self.first)).unwrap_or(usize::MAX);
        while self.locations.len() > kept {
            let gone = self.locations.pop_back();
            self.subtract_removed_entry(gone);
        }
    }

    /// Removes entries up to and including `index`.
    pub fn purge_upto(&mut self, index: LogIndex) {
        let gone = (index.0.saturating_add(1)).saturating_sub(self.first).min(self.locations.len() as u64);
        for _ in 0..gone {
            let gone = self.locations.pop_front();
            self.subtract_removed_entry(gone);
        }
        self.first += gone;
    }

    /// Marks an entry as unreadable, if it is still at position `from`. The entry then no longer keeps its file from
    /// being recycled.
    pub fn lose(&mut self, index: LogIndex, from: JournalPosition) -> bool {
        let is_there = self.get(index).is_some_and(|location| location.position() == Some(from));
        if is_there {
            self.relocate(index, from, JournalPosition { file: UNREADABLE_FILE_NUMBER, ..from });
        }
        is_there
    }

    /// The last entry that is stored in a file older than `file`.
    pub fn last_before_file(&self, file: u32) -> Option<LogIndex> {
        let mut left: u64 = self.files.range(..file).map(|(_, entries)| u64::from(*entries)).sum();
        if left == 0 {
            return None;
        }
        let older = self.from(LogIndex(0)).filter(|(_, location)| (1..file).contains(&location.file));
        older.map(|(index, _)| index).find(|_| {
            left -= 1;
            left == 0
        })
    }

    /// The number of the oldest journal file that still holds a log entry.
    pub fn oldest_file(&self) -> Option<u32> {
        self.files.first_key_value().map(|(file, _)| *file)
    }

    /// Whether any of the shard's entries is stored in `file`.
    pub fn is_in(&self, file: u32) -> bool {
        self.files.contains_key(&file)
    }

    fn subtract_removed_entry(&mut self, gone: Option<Location>) {
        let Some(gone) = gone else { return };
        self.frame_bytes -= gone.frame_bytes() as u64;
        if gone.file != 0 {
            decrement_file_count(&mut self.files, gone.file);
        }
    }

    fn offset_in_locations(&self, index: LogIndex) -> Option<usize> {
        usize::try_from(index.0.checked_sub(self.first)?).ok()
    }
}

/// Decrements the number of entries counted for journal file `file`, and removes the file from `files` at zero.
fn decrement_file_count(files: &mut BTreeMap<u32, u32>, file: u32) {
    let Some(entries) = files.get_mut(&file) else { return };
    *entries -= 1;
    if *entries == 0 {
        files.remove(&file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(first: u64, count: u64) -> EntryIndex {
        let mut index = EntryIndex::default();
        for n in first..first + count {
            index.push(LogIndex(n), Location::pending(Term(1), 10, 0));
        }
        index
    }

    #[test]
    fn truncation_and_purge_keep_the_entries_in_between() {
        let mut index = index(5, 10);
        index.truncate_from(LogIndex(12));
        index.purge_upto(LogIndex(7));
        assert_eq!(index.range(), LogIndex(8)..LogIndex(12));
        index.purge_upto(LogIndex(3));
        index.truncate_from(LogIndex(40));
        assert_eq!(index.range(), LogIndex(8)..LogIndex(12));
        index.truncate_from(LogIndex(2));
        assert!(index.locations.is_empty());
    }

    #[test]
    fn a_replaced_entry_does_not_inherit_its_predecessors_position() {
        let mut index = index(1, 3);
        index.truncate_from(LogIndex(3));
        index.push(LogIndex(3), Location::pending(Term(1), 10, 1));
        index.settle(LogIndex(3), 0, JournalPosition { file: 1, offset: 4096 }, [240].into_iter());
        assert_eq!(index.get(LogIndex(3)).unwrap().position(), None);
        index.settle(LogIndex(3), 1, JournalPosition { file: 1, offset: 8192 }, [240].into_iter());
        assert_eq!(index.get(LogIndex(3)).unwrap().position(), Some(JournalPosition { file: 1, offset: 8192 }));
    }

    #[test]
    fn per_file_counts_are_kept_through_an_entrys_whole_life() {
        let at = |file| JournalPosition { file, offset: 4096 };
        let mut index = index(1, 6);
        for (n, file) in [(1, 1), (2, 1), (3, 2), (4, 2)] {
            index.settle(LogIndex(n), 0, at(file), [240].into_iter());
        }
        assert_eq!((index.oldest_file(), index.frame_bytes()), (Some(1), 6 * 56));
        index.relocate(LogIndex(1), at(1), at(3));
        index.relocate(LogIndex(2), at(9), at(3));
        assert_eq!(index.oldest_file(), Some(1), "the second entry was not where its copy was made from");
        index.relocate(LogIndex(2), at(1), at(3));
        assert_eq!((index.oldest_file(), index.is_in(3)), (Some(2), true));
        index.truncate_from(LogIndex(4));
        index.purge_upto(LogIndex(2));
        assert_eq!((index.oldest_file(), index.is_in(3), index.frame_bytes()), (Some(2), false, 56));
        index.truncate_from(LogIndex(0));
        assert_eq!((index.oldest_file(), index.frame_bytes()), (None, 0));
    }

    #[test]
    fn last_before_file_skips_entries_that_were_copied_forward() {
        let at = |file| JournalPosition { file, offset: 4096 };
        let mut index = index(1, 5);
        for (n, file) in [(1, 1), (2, 1), (3, 2), (4, 3)] {
            index.settle(LogIndex(n), 0, at(file), [240].into_iter());
        }
        assert_eq!(
            [1, 2, 3, 4].map(|file| index.last_before_file(file)),
            [None, Some(2), Some(3), Some(4)].map(|at| at.map(LogIndex))
        );
        index.relocate(LogIndex(1), at(1), at(3));
        assert_eq!(index.last_before_file(3), Some(LogIndex(3)));
        index.relocate(LogIndex(3), at(2), at(3));
        assert_eq!(index.last_before_file(3), Some(LogIndex(2)));
        index.lose(LogIndex(2), at(1));
        assert_eq!(index.last_before_file(3), None);
    }
}
