//! Copy-forward: copies the entries that are still needed from the oldest journal file to a newer one, so that no shard
//! can keep an old file from being recycled.
//!
//! Invariants:
//!
//! - Whether an entry is still needed is checked when its copy is added to a block, after all earlier operations that
//!   could have removed it. A copy therefore never undoes a later overwrite or truncation.
//! - An entry's copy replaces the original only once the copy's block is synced. A file is therefore released for
//!   recycling only when nothing in it is needed.
//! - If an entry cannot be read, its file is not recycled, but other files still are. That file is renamed and kept
//!   unchanged, and the entry's shard is notified.
//!
//! Copied entries are added to the blocks that are being written anyway. To bound the latency that this adds, they are
//! limited to half the size of the block's new data (or to one small block). An idle journal copies one block at a
//! time. A background job on the executor reads and verifies the entries in advance.

use std::collections::VecDeque;
use std::sync::Arc;

use hashbrown::HashMap;

use crate::id::{LogIndex, ShardId};
use crate::io::DataFile;
use crate::{Error, Result};

use super::frame::frame_len;
use super::position::JournalPosition;
use super::reader::{self, LocatedEntry};
use super::reserve;
use super::state::{ShardState, SharedJournalState, State};
use super::{Entry, JournalOptions};

/// Limits how much old data is copied into each new journal block: at most the block's size divided by this number.
const COPY_FORWARD_BUDGET_DIVISOR: usize = 2;
/// The lower bound of the copy budget: the bytes of entries from old journal files that may be copied into each new
/// block. Writing and syncing this much costs little more than a small block.
const COPY_BUDGET_BYTES_MIN: usize = 32 << 10;
/// Copying live entries out of old files starts to pay off once the files are this many times the size of the live
/// data. Each copied byte must be accompanied by `COPY_FORWARD_BUDGET_DIVISOR` bytes of other frames. At this ratio, the copies
/// plus those frames take no more space than is freed, so the journal does not grow. With less garbage, copying would
/// only cycle through files faster.
const SPACE_AMPLIFICATION_MIN: u64 = 1 + COPY_FORWARD_BUDGET_DIVISOR as u64;
/// The maximum bytes of entries that are read ahead for copying. A single entry may exceed this limit.
const READ_BYTES_MAX: usize = 1 << 20;
/// The maximum number of entries scanned each time the lock is held, while searching for entries to copy out of old
/// journal files.
const SCAN_ENTRIES_MAX: usize = 1 << 15;

/// Entries that were read from an old journal file and are waiting to be copied to the current one.
#[derive(Default)]
pub(crate) struct CopyForwardQueue {
    read: VecDeque<Copy>,
    read_bytes: usize,
    /// Whether a job is currently reading entries from an old journal file.
    reading: bool,
    walk: EntryCursor,
    /// The remaining budget, in bytes, for copying old entries to the newest journal file.
    credit_bytes: usize,
    /// Total bytes of entries copied out of old files since the journal was opened.
    pub copied_bytes: u64,
}

/// A log entry to be copied to a newer journal file, and the position that it was read from.
pub(crate) struct Copy {
    pub shard: ShardId,
    pub entry: Entry,
    pub from: JournalPosition,
}

/// A cursor that walks the journal's entries shard by shard, to find the entries stored in one journal file.
#[derive(Default)]
struct EntryCursor {
    file: u32,
    shard: ShardId,
    index: LogIndex,
    ended: bool,
}

impl Copy {
    pub fn frame_bytes(&self) -> usize {
        frame_len(self.entry.payload.len())
    }

    fn is_live(&self, shards: &HashMap<ShardId, ShardState>) -> bool {
        let location = shards.get(&self.shard).and_then(|shard| shard.index.get(self.entry.id.index));
        location.is_some_and(|location| location.position() == Some(self.from))
    }
}

impl CopyForwardQueue {
    /// Selects the log entries to copy from old journal files into the next block, and moves them to `out`. `share` is
    /// the number of bytes that the block may spend on such copies, and `room` is the number of bytes still free in the
    /// block.
    pub fn take(&mut self, shards: &HashMap<ShardId, ShardState>, share: usize, mut room: usize, out: &mut Vec<Copy>) {
        let Some(first) = self.read.front() else { return };
        // Unused copy budget carries over to the next block only as far as needed to fit the next entry. Otherwise one
        // block could spend all the budget that earlier blocks left unused.
        self.credit_bytes = (self.credit_bytes + share).min(share.max(first.frame_bytes()));
        while let Some(next) = self.read.front() {
            let (bytes, live) = (next.frame_bytes(), next.is_live(shards));
            if live && bytes > self.credit_bytes.min(room) {
                return;
            }
            self.read_bytes -= bytes;
            let Some(copy) = self.read.pop_front() else { return };
            if live {
                self.credit_bytes -= bytes;
                room -= bytes;
                out.push(copy);
            }
        }
    }

    /// Size in bytes of the next log entry that is waiting to be copied from an old journal file.
    pub fn next_bytes(&self) -> Option<usize> {
        self.read.front().map(Copy::frame_bytes)
    }

    /// Whether a background job should read more entries from this old journal file, so that they can be copied.
    fn should_read_more_entries_to_copy(&self, file: u32) -> bool {
        let walked = self.walk.ended && self.walk.file == file;
        !self.reading && if walked { self.read.is_empty() } else { self.read_bytes < READ_BYTES_MAX / 2 }
    }
}

/// The maximum bytes of entries from old journal files that may be copied into a new block whose size is `block_bytes`.
pub(crate) fn copy_budget(block_bytes: usize, options: &JournalOptions) -> usize {
    (block_bytes / COPY_FORWARD_BUDGET_DIVISOR).max(COPY_BUDGET_BYTES_MIN.min(options.block_bytes_max / 4))
}

/// The number of bytes of old entries that an idle journal copies to a newer file in one block. A write that arrives
/// meanwhile has to wait for that block.
pub(crate) fn idle_copy_budget(options: &JournalOptions) -> usize {
    options.block_bytes_max / 2
}

impl State {
    /// Returns the oldest journal file if the entries still needed from it should be copied to a newer file. That is
    /// the case if there are more than `held_files_max` files, the oldest still holds a needed entry, and copying would
    /// free enough space.
    pub fn file_to_copy(&self, options: &JournalOptions) -> Option<u32> {
        let files = self.files.used.len();
        if files <= options.held_files_max.max(1) {
            return None;
        }
        let oldest = *self.files.used.first_key_value()?.0;
        let pinned = self.shards.values().any(|shard| shard.index.is_in(oldest));
        let worth = files as u64 * options.file_bytes >= SPACE_AMPLIFICATION_MIN * self.live_bytes();
        (pinned && worth).then_some(oldest)
    }

    /// The total size in bytes of the journal frames of all log entries that have not been purged.
    pub fn live_bytes(&self) -> u64 {
        self.shards.values().map(|shard| shard.index.frame_bytes()).sum()
    }

    /// Finds the next entries of one shard that are stored in `file`. The plan may be empty, if the part of the log
    /// that was scanned has no such entries. Returns `None` once all shards have been scanned.
    fn next_read_plan(&mut self, file: u32) -> Option<CopyReadPlan> {
        let State { shards, files, copies: CopyForwardQueue { walk, .. }, .. } = self;
        if walk.file != file {
            *walk = EntryCursor { file, ..EntryCursor::default() };
        }
        let left = shards.iter().filter(|(id, shard)| **id >= walk.shard && shard.index.is_in(file));
        let Some((id, shard)) = left.filter(|_| !walk.ended).min_by_key(|(id, _)| **id) else {
            walk.ended = true;
            return None;
        };
        if *id > walk.shard {
            (walk.shard, walk.index) = (*id, LogIndex(0));
        }
        let mut plan = CopyReadPlan { shard: *id, file: files.used.get(&file)?.file.clone(), places: Vec::new() };
        let mut bytes = 0;
        for (index, location) in shard.index.from(walk.index).take(SCAN_ENTRIES_MAX) {
            walk.index = index.next();
            if let Some(position) = location.position().filter(|position| position.file == file) {
                plan.places.push((index, position, *location));
                bytes += location.frame_bytes();
            }
            if bytes >= READ_BYTES_MAX {
                break;
            }
        }
        if walk.index >= shard.index.range().end {
            (walk.shard, walk.index) = (ShardId(id.0.saturating_add(1)), LogIndex(0));
            walk.ended |= id.0 == u16::MAX;
        }
        Some(plan)
    }
}

/// Starts a job that reads the entries to be copied out of the oldest journal file. Does nothing if there are no such
/// entries, or if enough have already been read ahead. The writer must call this between two blocks, when no copy is
/// in flight.
pub(crate) fn read_ahead(shared: &Arc<SharedJournalState>) {
    let late = {
        let mut state = shared.state.lock();
        let Some(file) =
            state.file_to_copy(&shared.options).filter(|file| state.copies.should_read_more_entries_to_copy(*file))
        else {
            return;
        };
        if state.copies.walk.ended {
            state.copies.walk = EntryCursor::default();
        }
        (state.copies.reading, state.copies.walk.file) = (true, file);
        state.files.used.len() > 2 * shared.options.held_files_max.max(1)
    };
    let job = CopyReadJob { shared: shared.clone() };
    if late {
        // Run the job on this thread, because the executor is overloaded or is dropping its jobs.
        job.run();
    } else {
        shared.options.executor.run(Box::new(move || job.run()));
    }
}

/// The locations of one shard's entries in a journal file, from which the entries will be read in order to be copied.
struct CopyReadPlan {
    shard: ShardId,
    file: Arc<dyn DataFile>,
    places: Vec<LocatedEntry>,
}

/// The result of reading the entries to copy: the readable entries and the unreadable ones.
struct CopyReadResult {
    copies: Vec<Copy>,
    /// Unreadable entries, each with its expected position and the error.
    lost: Vec<(LogIndex, JournalPosition, Error)>,
}

impl CopyReadPlan {
    /// Reads the planned entries together, or one by one if that fails. An entry that is unreadable on disk is taken
    /// from the in-memory cache of recent entries, if it is cached.
    fn read(&self, shared: &SharedJournalState) -> CopyReadResult {
        if let Ok(copies) = self.read_entries_to_copy(&self.places) {
            return CopyReadResult { copies, lost: Vec::new() };
        }
        let mut read = CopyReadResult { copies: Vec::new(), lost: Vec::new() };
        for place in &self.places {
            let (index, from, _) = *place;
            match self.read_entries_to_copy(std::slice::from_ref(place)) {
                Ok(copy) => read.copies.extend(copy),
                Err(error) => match self.find_cached_entry(shared, place) {
                    Some(entry) => read.copies.push(Copy { shard: self.shard, entry, from }),
                    None => read.lost.push((index, from, error)),
                },
            }
        }
        read
    }

    fn read_entries_to_copy(&self, places: &[LocatedEntry]) -> Result<Vec<Copy>> {
        let mut entries = Vec::with_capacity(places.len());
        reader::read_located_entries(&*self.file, self.shard, places, &mut entries)?;
        let from = places.iter().map(|(_, position, _)| *position);
        Ok(entries.into_iter().zip(from).map(|(entry, from)| Copy { shard: self.shard, entry, from }).collect())
    }

    fn find_cached_entry(&self, shared: &SharedJournalState, (index, _, location): &LocatedEntry) -> Option<Entry> {
        let cached = shared.state.lock().cache.get(self.shard, *index..index.next(), usize::MAX)?;
        cached.into_iter().find(|entry| (entry.id.index, entry.id.term) == (*index, location.term))
    }
}

/// A background job that reads the entries to be copied out of old journal files. It clears the `reading` flag whether
/// it succeeds or fails.
struct CopyReadJob {
    shared: Arc<SharedJournalState>,
}

impl CopyReadJob {
    fn run(self) {
        let mut has_lost = false;
        while let Some(plan) = self.next() {
            let CopyReadResult { copies, lost } = plan.read(&self.shared);
            let state = &mut *self.shared.state.lock();
            for copy in copies {
                state.copies.read_bytes += copy.frame_bytes();
                state.copies.read.push_back(copy);
            }
            for error in state.lose(plan.shard, lost) {
                has_lost = true;
                tracing::error!(
                    %error,
                    "cannot copy an unreadable entry to a newer journal file; its shard accepts no new \
                         entries, and the old file is kept"
                );
            }
        }
        if has_lost {
            self.retire();
        }
    }

    /// Releases old journal files whose readable entries have all been copied to newer files. An unreadable entry does
    /// not keep its file in use.
    fn retire(&self) {
        {
            let state = &mut *self.shared.state.lock();
            let newest = state.files.used.last_key_value().map(|(number, _)| *number);
            newest.into_iter().for_each(|newest| state.retire(newest));
        }
        reserve::start_preparing_spare_files(&self.shared);
    }

    fn next(&self) -> Option<CopyReadPlan> {
        let mut state = self.shared.state.lock();
        state.running().ok()?;
        let file = state.file_to_copy(&self.shared.options)?;
        if state.copies.read_bytes >= READ_BYTES_MAX {
            return None;
        }
        state.next_read_plan(file)
    }
}

impl Drop for CopyReadJob {
    fn drop(&mut self) {
        self.shared.state.lock().copies.reading = false;
        self.shared.work.wake();
    }
}
