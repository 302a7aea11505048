//! The journal: the short-lived write-ahead part of the log, shared by all shards of a node and written in append
//! order.
//!
//! Invariants:
//!
//! - An entry is readable when `append` returns, and durable when its completion callback is called.
//! - The operations of one shard are written in the order they were submitted.
//! - After a failed write or sync, nothing more is acknowledged.
//! - After a shard's tombstone, only a vote begins its log again.
//!
//! Modules:
//!
//! - On-disk format: `frame`, `block`, `file` and `checkpoint`.
//! - In-memory state: `batch`, `queue`, `index` and `tail_cache`, combined in `state` under one lock.
//! - Writing: `writer` writes blocks and `driver` runs it, as fast as `pacer` allows. `staging` writes the next block
//!   during a sync, and `output` makes the file calls. `reserve` prepares files in advance, `copy_forward` frees old
//!   files, and `usage` reports which shards keep old files in use.
//! - Reading: `reader`, and `inspect` for read-only offline inspection.
//! - Recovery: `recovery`, `scan`, `replay` and `hole`. `salvage` recovers the intact part of a damaged journal.
//! - Public argument and result types: `shard_log` and `options`.

mod batch;
mod block;
mod checkpoint;
mod chunked;
mod copy_forward;
mod driver;
mod executor;
mod file;
mod frame;
pub mod fuzz;
mod hole;
mod index;
mod inspect;
mod memory;
mod options;
mod output;
mod pacer;
mod position;
mod queue;
mod reader;
mod recovery;
mod replay;
mod reserve;
mod salvage;
mod scan;
mod shard_log;
mod staging;
mod state;
mod tail_cache;
mod usage;
mod wakeup;
mod wire;
mod writer;

use std::ops::Range;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use crate::id::{LogId, LogIndex, ShardId};
use crate::io::{Context, Disk};
use crate::{Error, Result};

pub use driver::SteppedWriter;
pub use executor::Executor;
pub use inspect::{
    JournalBlock, JournalFile, JournalFileRole, JournalFrame, JournalInspection, JournalReplay, TornBlock,
};
pub use memory::JournalMemory;
pub use options::JournalOptions;
pub use salvage::JournalDamage;
pub use shard_log::{Entry, EntryKind, ShardLog, Vote};
pub use usage::{JournalUsage, SyncTotals};
pub use writer::WriterNext;

use batch::{OperationKind, QueuedOperation};
use checkpoint::{Checkpoint, ShardCheckpoint};
use driver::WriterGuard;
use frame::EncodedFrame;
use position::JournalPosition;
use recovery::{RecoveredJournal, ResumePoint};
use reserve::JournalFiles;
use state::{SharedJournalState, State};
use wakeup::Wakeup;
use writer::Writer;

/// A callback that is called once, on the writer thread, when its operation is synced. It must not block. If the
/// operation is refused, the callback is called immediately on the caller's thread.
pub type Completion = Box<dyn FnOnce(std::result::Result<(), std::io::Error>) + Send>;

/// The reason the journal would refuse an append. Nothing has been written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refused {
    /// Fewer preallocated files are ready than `reserve_files` requires, so disk space is not guaranteed.
    NoSpace,
    /// The writer's queue has reached its byte limit.
    QueueFull,
    /// The journal has stopped after a failed write or sync.
    Stopped,
}

/// The maximum number of unreadable entries that are reported for a shard.
const UNREADABLE_ENTRIES_REPORTED_MAX: usize = 8;

/// A handle to a node's journal. It is cheap to clone.
#[derive(Clone)]
pub struct Journal {
    shared: Arc<SharedJournalState>,
    writer: Arc<WriterGuard>,
}

impl Journal {
    /// Opens (or creates) the journal under `journal/` of `disk`, recovers it and starts the writer thread.
    ///
    /// If a write or sync fails, the writer thread first fails every waiting operation, and then calls `on_fatal` once.
    /// The process must then stop.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: JournalOptions,
        on_fatal: Box<dyn Fn(&Error) + Send + Sync>,
    ) -> Result<Journal> {
        let (shared, writer) = Journal::recover(disk, options, on_fatal, Wakeup::default())?;
        Ok(Journal { writer: Arc::new(WriterGuard::spawn_thread(writer, shared.clone())?), shared })
    }

    /// Like [`Journal::open`], but starts no thread. The caller drives the writer with `step`, which also prepares new
    /// files, regardless of the executor in the options. For simulations, where the order of events must not depend on
    /// the operating system.
    ///
    /// `on_wake` is called when a waiting writer may have work to do. It must not call into the journal.
    pub fn open_stepped(
        disk: Arc<dyn Disk>,
        options: JournalOptions,
        on_fatal: Box<dyn Fn(&Error) + Send + Sync>,
        on_wake: Box<dyn Fn() + Send + Sync>,
    ) -> Result<(Journal, SteppedWriter)> {
        let options = JournalOptions { executor: Executor::inline(), ..options };
        let (shared, writer) = Journal::recover(disk, options, on_fatal, Wakeup::with_callback(on_wake))?;
        let end = Arc::new(WriterGuard::without_thread(shared.clone()));
        Ok((Journal { writer: end, shared }, SteppedWriter::new(writer)))
    }

    /// Recovers the durable state and creates a writer that continues after it.
    fn recover(
        disk: Arc<dyn Disk>,
        mut options: JournalOptions,
        on_fatal: Box<dyn Fn(&Error) + Send + Sync>,
        work: Wakeup,
    ) -> Result<(Arc<SharedJournalState>, Writer)> {
        options.validate()?;
        disk.create_dir(file::DIRECTORY).context("create", file::DIRECTORY)?;
        let RecoveredJournal { shards, files, tail, journal } = recovery::recover(&*disk, options.file_bytes)?;
        let checkpoint = Checkpoint::new(shards.iter().map(|(id, shard)| (*id, ShardCheckpoint::of(shard))));
        let (zeroes, journal) = (options.zero_recycled, journal.unwrap_or(file::journal_id(options.salt_seed)));
        let shared = Arc::new(SharedJournalState {
            disk,
            journal,
            state: Mutex::new(State::new(shards, JournalFiles { zeroes, ..files }, options.block_bytes_max)),
            options,
            work,
            syncs: Mutex::default(),
            synced_bytes: 0.into(),
            files_changed: Condvar::new(),
            on_fatal,
        });
        let ResumePoint { file, last_block, offset } = match tail {
            Some(tail) => tail,
            None => begin(&shared, &checkpoint)?,
        };
        let mut writer = Writer::new(shared.clone(), file, offset, checkpoint);
        writer.make_recovered_data_durable(last_block)?;
        writer.retire_recovered();
        reserve::start_preparing_spare_files(&shared);
        Ok((shared, writer))
    }

    /// Opens the intact part of a damaged journal read-only: nothing is written and all new operations are refused.
    /// Also returns a description of the damage.
    pub fn open_around_damage(disk: Arc<dyn Disk>, options: JournalOptions) -> Result<(Journal, JournalDamage)> {
        salvage::open(disk, options)
    }

    /// The disk that holds the journal and the segment files.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.shared.disk
    }

    /// Reports that a write or sync of another file on this node has failed permanently. The journal accepts nothing
    /// from now on, and `on_fatal` is called.
    pub fn fail(&self, error: &Error) {
        let is_first = {
            let mut state = self.shared.state.lock();
            let is_first = state.stopped.is_none();
            state.stopped.get_or_insert_with(|| error.to_string());
            is_first
        };
        if is_first {
            (self.shared.on_fatal)(error);
        }
    }

    /// The shards that have anything but a tombstone in the journal, ascending.
    pub fn shards(&self) -> Vec<ShardId> {
        self.shards_where(|state| state.tombstone.is_none())
    }

    /// The shards that have only a tombstone in the journal, ascending.
    pub fn deleted_shards(&self) -> Vec<ShardId> {
        self.shards_where(|state| state.tombstone.is_some())
    }

    /// The generation that was passed to [`Journal::delete_shard`], unless the shard has saved a vote since then.
    pub fn tombstone(&self, shard: ShardId) -> Option<u32> {
        self.shared.state.lock().shards.get(&shard)?.tombstone
    }

    /// Returns a shard's vote and log bounds (all `None` if the shard is unknown).
    pub fn shard_log(&self, shard: ShardId) -> ShardLog {
        self.shared.state.lock().shards.get(&shard).map(state::ShardState::log).unwrap_or_default()
    }

    /// The index of the newest membership entry in the shard's log. `None` if there is none, or if all were purged.
    pub fn last_membership_index(&self, shard: ShardId) -> Option<LogIndex> {
        let state = self.shared.state.lock();
        let held = state.shards.get(&shard)?;
        held.memberships.last().copied().filter(|index| held.index.range().contains(index))
    }

    /// Checks whether an append of `bytes` would be accepted now. Call this before proposing the entry to Raft, never
    /// after.
    pub fn check_room(&self, bytes: usize) -> std::result::Result<(), Refused> {
        let (state, options) = (self.shared.state.lock(), &self.shared.options);
        if state.running().is_err() {
            Err(Refused::Stopped)
        } else if !state.files.has_room(options.reserve_files) {
            Err(Refused::NoSpace)
        } else if state.queue.bytes() + bytes > options.queue_bytes_max {
            Err(Refused::QueueFull)
        } else {
            Ok(())
        }
    }

    /// Whether the journal cannot prepare its next file for lack of file descriptors, rather than of disk space.
    #[doc(hidden)]
    pub fn lacks_descriptors(&self) -> bool {
        self.shared.state.lock().files.shortage.is_some()
    }

    /// Queues entries of one shard. They are readable on return and durable when `done` is called.
    ///
    /// `done` receives an error if the entries do not follow the shard's last entry, if an entry does not fit in a
    /// file, or if the journal has stopped.
    pub fn append(&self, shard: ShardId, entries: Vec<Entry>, done: Completion) {
        let options = &self.shared.options;
        let frames: Vec<_> = entries.iter().map(|entry| EncodedFrame::of_entry(shard, entry)).collect();
        let mut state = self.shared.state.lock();
        let round = match state.accept(shard, &entries, options.frame_bytes_max()) {
            Ok(round) => round,
            Err(error) => {
                drop(state);
                return done(Err(error));
            }
        };
        queue_append_in_parts(&mut state, shard, &entries, &frames, (round, options.part_bytes()), done);
        state.cache.push(shard, entries);
        let evicted = state.evict(options.tail_cache_bytes);
        drop(state);
        self.shared.work.wake();
        drop(evicted);
    }

    /// Saves a Raft vote, ahead of the other queued operations. `done` is called once the vote is durable.
    pub fn save_vote(&self, shard: ShardId, vote: Vote, done: Completion) {
        if vote.0.len() > Vote::BYTES_MAX {
            let what = format!("a Raft vote of {} bytes exceeds the limit of {}", vote.0.len(), Vote::BYTES_MAX);
            return done(Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, what)));
        }
        self.submit_urgent(shard, OperationKind::Vote(vote.clone()), done, |state| {
            let known = state.shards.entry(shard).or_default();
            (known.vote, known.tombstone) = (Some(vote), None);
        });
    }

    /// Records the id of the shard's last committed entry. The id is written with the next block, and nothing waits for
    /// that write.
    pub fn save_committed(&self, shard: ShardId, committed: Option<LogId>) {
        let mut state = self.shared.state.lock();
        let known = state.shards.entry(shard).or_default();
        if known.committed == committed || known.tombstone.is_some() {
            return;
        }
        known.committed = committed;
        if !std::mem::replace(&mut known.committed_unwritten, true) {
            state.uncommitted.push(shard);
        }
    }

    /// Removes the entries after `last` (all entries for `None`). The truncation is queued ahead of other shards'
    /// operations, but never ahead of earlier operations of the same shard.
    pub fn truncate_after(&self, shard: ShardId, last: Option<LogId>, done: Completion) {
        self.submit_urgent(shard, OperationKind::Truncate(last), done, |state| state.truncate_after(shard, last));
    }

    /// Removes the entries up to and including `upto`.
    pub fn purge(&self, shard: ShardId, upto: LogId, done: Completion) {
        self.submit_urgent(shard, OperationKind::Purge(upto), done, |state| state.purge_upto(shard, upto));
    }

    /// Removes a shard's entries and its vote, and writes a tombstone in their place. The tombstone records
    /// `generation`, which identifies the deleted replica. The shard then refuses every operation until
    /// [`Journal::save_vote`] begins a new, empty log.
    ///
    /// Releases before format level 6 cannot read a journal that has a tombstone.
    pub fn delete_shard(&self, shard: ShardId, generation: u32, done: Completion) {
        let what = OperationKind::Tombstone(generation);
        self.submit_urgent(shard, what, done, |state| state.delete_shard(shard, generation));
    }

    /// Returns the entries at the start of `range` that are cached in memory, up to about `bytes_max` bytes (at least
    /// one entry). Returns `None` if the first entry is not cached. Never blocks.
    pub fn read_cached(&self, shard: ShardId, range: Range<LogIndex>, bytes_max: usize) -> Option<Vec<Entry>> {
        self.shared.state.lock().cache.get(shard, range, bytes_max)
    }

    /// Returns the entries at `indexes`, stopping at the first entry that is not cached in memory. Never blocks.
    pub fn read_cached_at(&self, shard: ShardId, indexes: &[LogIndex]) -> Vec<Entry> {
        let cache = &self.shared.state.lock().cache;
        indexes.iter().map_while(|index| cache.at(shard, *index)).collect()
    }

    /// Reads entries from the start of `range`, using the cache or `pread`. It stops at the end of the log or after
    /// about `bytes_max` bytes, but that limit always allows one entry. This blocks, so do not call it on an async
    /// worker.
    pub fn read(&self, shard: ShardId, range: Range<LogIndex>, bytes_max: usize) -> Result<Vec<Entry>> {
        reader::read(&self.shared, shard, range, bytes_max)
    }

    /// The journal space that the shard keeps in use: the bytes of its frames that have not been purged.
    pub fn live_bytes(&self, shard: ShardId) -> u64 {
        self.shared.state.lock().shards.get(&shard).map_or(0, |shard| shard.index.frame_bytes())
    }

    /// Returns the read errors for any of the shard's unpurged log entries that could not be read when they had to be
    /// copied to a newer journal file. Normally empty.
    pub fn lost(&self, shard: ShardId) -> Vec<Error> {
        let state = self.shared.state.lock();
        let lost = state.shards.get(&shard).into_iter().flat_map(|shard| shard.lost.keys());
        lost.filter_map(|index| state.lost(shard, *index)).take(UNREADABLE_ENTRIES_REPORTED_MAX).collect()
    }

    /// Whether the shard has lost an entry that is not purged yet: the journal tried to copy the entry to a newer file
    /// and could not read it.
    pub fn has_lost(&self, shard: ShardId) -> bool {
        self.shared.state.lock().shards.get(&shard).is_some_and(|shard| !shard.lost.is_empty())
    }

    /// Writes and syncs what is queued and stops the writer thread.
    pub fn close(&self) {
        self.writer.close();
    }

    /// The newest index of the shard that has been appended (readable, maybe not yet durable).
    pub fn last_index(&self, shard: ShardId) -> LogIndex {
        let state = self.shared.state.lock();
        state.shards.get(&shard).and_then(|shard| shard.last).map_or(LogIndex(0), |last| last.index)
    }

    fn shards_where(&self, holds: impl Fn(&state::ShardState) -> bool) -> Vec<ShardId> {
        let state = self.shared.state.lock();
        let mut shards: Vec<_> = state.shards.iter().filter(|(_, shard)| holds(shard)).map(|(id, _)| *id).collect();
        shards.sort_unstable();
        shards
    }

    fn submit_urgent(&self, shard: ShardId, what: OperationKind, done: Completion, change: impl FnOnce(&mut State)) {
        let framed = what.encode_frame(shard);
        let mut state = self.shared.state.lock();
        let needs_log = matches!(what, OperationKind::Truncate(_) | OperationKind::Purge(_));
        let accepted = state.running().and_then(|()| if needs_log { state.check_not_deleted(shard) } else { Ok(()) });
        if let Err(error) = accepted {
            drop(state);
            return done(Err(error));
        }
        change(&mut state);
        let work = QueuedOperation { shard, what: what.clone(), frames: 0..0, done: Some(done) };
        state.queue.push_urgent(work, framed.as_slice());
        drop(state);
        self.shared.work.wake();
    }
}

/// Starts the first file of a journal that has no blocks yet.
fn begin(shared: &SharedJournalState, checkpoint: &Checkpoint) -> Result<ResumePoint> {
    let ready = shared.state.lock().files.ready.pop_front();
    let ready = match ready {
        Some(ready) => ready,
        None => {
            let number = reserve::allocate_file_number(&mut shared.state.lock().files);
            reserve::prepare_file_blocking(shared, number)?
        }
    };
    let offset = writer::write_initial_checkpoint_block(&ready, JournalPosition::default(), checkpoint)?;
    shared.state.lock().files.begin(ready.clone());
    Ok(ResumePoint { file: ready, last_block: file::FIRST_BLOCK_OFFSET as u32, offset })
}

/// Queues an append in parts of about `part_bytes`. Only the last part notifies the caller, because the parts of one
/// shard are written in order.
fn queue_append_in_parts(
    state: &mut State,
    shard: ShardId,
    mut entries: &[Entry],
    mut frames: &[EncodedFrame],
    (round, part_bytes): (u32, usize),
    done: Completion,
) {
    let mut done = Some(done);
    while done.is_some() {
        let (mut count, mut bytes) = (0, 0);
        for len in frames.iter().map(EncodedFrame::len) {
            if count > 0 && bytes + len > part_bytes {
                break;
            }
            (count, bytes) = (count + 1, bytes + len);
        }
        let (part, later) = entries.split_at(count);
        let done = if later.is_empty() { done.take() } else { None };
        let work = QueuedOperation { shard, what: OperationKind::append(part, round), frames: 0..0, done };
        state.queue.push(work, &frames[..count]);
        (entries, frames) = (later, &frames[count..]);
    }
}
