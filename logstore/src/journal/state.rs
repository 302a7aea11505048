//! The state shared by the journal's handles and its writer, under one lock.
//!
//! Invariants:
//!
//! - A shard's state reflects everything *accepted*, including queued operations, so an entry is readable as soon as
//!   `append` returns. The *durable* entries are those that have a position in the index.
//! - The lock is held only for in-memory operations, never across a read, a write or a completion callback.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use hashbrown::HashMap;
use parking_lot::{Condvar, Mutex};

use crate::Error;
use crate::id::{LogId, LogIndex, ShardId};
use crate::io::Disk;

use super::batch::Batch;
use super::copy_forward::CopyForwardQueue;
use super::frame::frame_len;
use super::index::{EntryIndex, Location};
use super::position::JournalPosition;
use super::queue::Queue;
use super::reserve::JournalFiles;
use super::tail_cache::TailCache;
use super::wakeup::Wakeup;
use super::{Entry, EntryKind, JournalOptions, ShardLog, Vote};

/// The journal state that is shared by all handles, the writer and the jobs that prepare files.
pub(crate) struct SharedJournalState {
    pub disk: Arc<dyn Disk>,
    pub options: JournalOptions,
    /// The journal id, stored in the header of each file.
    pub journal: u64,
    pub state: Mutex<State>,
    pub syncs: Mutex<super::SyncTotals>,
    /// The bytes of all blocks that the writer has synced.
    pub synced_bytes: AtomicU64,
    /// Wakes the writer.
    pub work: Wakeup,
    /// Wakes threads that wait for a file to be ready or for a preparation job to end.
    pub files_changed: Condvar,
    pub on_fatal: Box<dyn Fn(&Error) + Send + Sync>,
}

/// The journal's mutable state, protected by its lock.
pub(crate) struct State {
    pub shards: HashMap<ShardId, ShardState>,
    pub queue: Queue,
    pub cache: TailCache,
    pub files: JournalFiles,
    pub copies: CopyForwardQueue,
    /// The shards whose latest committed log id has not been written to the journal yet.
    pub uncommitted: Vec<ShardId>,
    /// Whether a switch to a new journal file has been requested.
    pub next_file: bool,
    /// The reason the journal has stopped accepting operations.
    pub stopped: Option<String>,
    /// Whether the writer should drain the queue and exit.
    pub closing: bool,
}

/// The journal's in-memory state for one shard.
#[derive(Default)]
pub(crate) struct ShardState {
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    /// Whether the shard's committed log id still has to be written, that is, whether the shard is in
    /// [`State::uncommitted`].
    pub committed_unwritten: bool,
    pub purged: Option<LogId>,
    pub last: Option<LogId>,
    pub index: EntryIndex,
    /// The indexes of the membership entries in the log.
    pub memberships: BTreeSet<LogIndex>,
    /// The journal entries that could not be read: each one's log index and its position in the journal.
    pub lost: BTreeMap<LogIndex, JournalPosition>,
    /// The number of truncations of the shard's log since startup.
    pub round: u32,
    /// The generation of the deleted replica, until a vote begins the next one.
    pub tombstone: Option<u32>,
}

impl State {
    /// Creates the state from the recovered shards and files. A block holds at most `block_bytes_max` bytes of frames.
    pub fn new(shards: HashMap<ShardId, ShardState>, files: JournalFiles, block_bytes_max: usize) -> State {
        State {
            shards,
            queue: Queue::new(block_bytes_max),
            cache: TailCache::default(),
            files,
            copies: CopyForwardQueue::default(),
            uncommitted: Vec::new(),
            next_file: false,
            stopped: None,
            closing: false,
        }
    }

    /// Adds entries to the index and returns the number of times the shard's log has been truncated. On error nothing
    /// is changed.
    pub fn accept(&mut self, shard: ShardId, entries: &[Entry], frame_bytes_max: usize) -> io::Result<u32> {
        self.running()?;
        self.check_not_deleted(shard)?;
        let state = self.shards.entry(shard).or_default();
        state.check_append(shard, entries, frame_bytes_max)?;
        for entry in entries {
            let location = Location::pending(entry.id.term, entry.payload.len() as u32, state.round);
            state.index.push(entry.id.index, location);
            state.last = Some(entry.id);
            if entry.kind == EntryKind::Membership {
                state.memberships.insert(entry.id.index);
            }
        }
        Ok(state.round)
    }

    /// Replaces `batch` with the next queued operations and the committed ids that have not been written yet.
    pub fn take_batch(&mut self, batch: &mut Batch) {
        self.queue.take(batch);
        for shard in self.uncommitted.drain(..) {
            if let Some(state) = self.shards.get_mut(&shard) {
                state.committed_unwritten = false;
                batch.committed.push((shard, state.committed));
            }
        }
    }

    /// Evicts entries that are already synced to disk until the cache is within `bytes_max`, and returns them. The
    /// caller should free them only after releasing the lock.
    #[must_use]
    pub fn evict(&mut self, bytes_max: usize) -> Vec<Entry> {
        let State { cache, shards, .. } = self;
        let bytes_max = cache.limit.unwrap_or(bytes_max);
        let mut evicted = Vec::new();
        cache.evict(bytes_max, |shard, index| State::is_synced(shards, shard, index), &mut evicted);
        evicted
    }

    /// Removes the entries after `last`.
    pub fn truncate_after(&mut self, shard: ShardId, last: Option<LogId>) {
        let state = self.shards.entry(shard).or_default();
        let from = last.map_or(LogIndex(0), |last| last.index.next());
        state.round += 1;
        if state.last.is_some_and(|held| held.index >= from) {
            state.last = last.or(state.purged);
        }
        state.index.truncate_from(from);
        state.lost.split_off(&from);
        state.memberships.split_off(&from);
        self.cache.truncate_from(shard, from);
    }

    /// Removes the entries up to and including `upto`, which may be beyond the last entry.
    pub fn purge_upto(&mut self, shard: ShardId, upto: LogId) {
        let state = self.shards.entry(shard).or_default();
        if state.purged.is_none_or(|purged| purged.index < upto.index) {
            state.purged = Some(upto);
        }
        if state.last.is_none_or(|last| last.index < upto.index) {
            state.last = Some(upto);
        }
        state.index.purge_upto(upto.index);
        state.lost = state.lost.split_off(&upto.index.next());
        state.memberships.retain(|index| *index > upto.index);
        self.cache.purge_upto(shard, upto.index);
    }

    /// Removes a shard's entries and vote, and leaves a tombstone for its replica with this generation.
    pub fn delete_shard(&mut self, shard: ShardId, generation: u32) {
        let state = self.shards.entry(shard).or_default();
        let (round, committed_unwritten) = (state.round + 1, state.committed_unwritten);
        *state = ShardState { round, committed_unwritten, tombstone: Some(generation), ..ShardState::default() };
        self.cache.truncate_from(shard, LogIndex(0));
    }

    /// Returns an error if the shard's replica was deleted, and no new one has begun.
    pub fn check_not_deleted(&self, shard: ShardId) -> io::Result<()> {
        match self.shards.get(&shard).and_then(|state| state.tombstone) {
            Some(_) => Err(invalid_append_error(format!("shard {shard}: the replica was deleted from this journal"))),
            None => Ok(()),
        }
    }

    /// Releases old journal files for reuse, oldest first. Stops at the file being written (`active`), or at the first
    /// file that holds a readable entry that is still needed.
    pub fn retire(&mut self, active: u32) {
        // A truncation, purge or tombstone must be on disk before the entries that it removes are discarded.
        if !self.queue.has_removal() {
            let needed = self.shards.values().filter_map(|shard| shard.index.oldest_file()).min();
            let rotten = self.shards.values().flat_map(|shard| shard.lost.values()).map(|at| at.file).collect();
            self.files.retire_before(needed.unwrap_or(active).min(active), &rotten);
        }
    }

    /// Marks these entries as unreadable. Returns the read errors of the entries that are still in the log.
    pub fn lose(&mut self, shard: ShardId, entries: Vec<(LogIndex, JournalPosition, Error)>) -> Vec<Error> {
        let Some(state) = self.shards.get_mut(&shard) else { return Vec::new() };
        let mut lost = Vec::new();
        for (index, at, error) in entries {
            if state.index.lose(index, at) {
                state.lost.insert(index, at);
                lost.push(error);
            }
        }
        lost
    }

    /// Returns the error to report if the shard's entry at `index` is marked as unreadable, and otherwise `None`.
    pub fn lost(&self, shard: ShardId, index: LogIndex) -> Option<Error> {
        let at = *self.shards.get(&shard)?.lost.get(&index)?;
        let affected = format!("shard {shard} entry {index}");
        Some(self.files.corruption_at(at, "a durable entry can no longer be read", &affected))
    }

    /// Returns an error if the journal has stopped or is closing.
    pub fn running(&self) -> io::Result<()> {
        match &self.stopped {
            Some(reason) => Err(io::Error::other(format!("the journal has stopped: {reason}"))),
            None if self.closing => Err(io::Error::other("the journal is closed")),
            None => Ok(()),
        }
    }

    /// Whether the log entry of `shard` at `index` has been synced to disk.
    pub fn is_synced(shards: &HashMap<ShardId, ShardState>, shard: ShardId, index: LogIndex) -> bool {
        let location = shards.get(&shard).and_then(|state| state.index.get(index));
        location.is_none_or(|location| location.position().is_some())
    }
}

impl ShardState {
    /// Returns the log state to report to the Raft replica. The committed log id that it reports is never beyond the
    /// last entry.
    pub fn log(&self) -> ShardLog {
        let committed = self.committed.map(|committed| match self.last {
            Some(last) if last.index < committed.index => Some(last),
            Some(_) => Some(committed),
            None => None,
        });
        let held = self.index.range();
        ShardLog {
            vote: self.vote.clone(),
            committed: committed.flatten(),
            purged: self.purged,
            first: (!held.is_empty()).then_some(held.start),
            last: self.last,
        }
    }

    fn check_append(&self, shard: ShardId, entries: &[Entry], frame_bytes_max: usize) -> io::Result<()> {
        let mut expected = self.last.map(|last| last.index.next());
        for entry in entries {
            let index = entry.id.index;
            if expected.is_some_and(|expected| expected != index) {
                let expected = expected.unwrap_or_default();
                return Err(invalid_append_error(format!(
                    "shard {shard}: cannot append entry {index}, because the next index must be {expected}"
                )));
            }
            if frame_len(entry.payload.len()) > frame_bytes_max {
                let len = entry.payload.len();
                return Err(invalid_append_error(format!(
                    "shard {shard}: entry {index} of {len} bytes does not fit in a journal file"
                )));
            }
            expected = Some(index.next());
        }
        Ok(())
    }
}

fn invalid_append_error(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, what)
}
