//! The journal writer: group commit, performed in steps.
//!
//! Invariants:
//!
//! - At most one block with a header is unsynced. Under a backlog, `staging` writes the rest of the next one meanwhile.
//! - An operation is acknowledged only after the sync that covers its frames has returned.
//! - After a failed write or sync, nothing more is written or acknowledged.
//!
//! Operations that arrive during a sync form the next block, so an append to an idle journal waits for no timer. When
//! the queue is empty, the writer appends a proof block: an empty block that records that the previous block was synced.
//! The proof block is synced after a short idle period, and the next block overwrites it.
//!
//! The writer runs as a sequence of steps, such as one write or one sync. A step never waits for work and never reads
//! the clock. The `driver` module determines which thread runs the steps and how it waits between them.

use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::MutexGuard;

use crate::io::{Context, Part, Parts, read_full};
use crate::{Error, Result};

use super::Entry;
use super::batch::{Batch, OperationKind, QueuedOperation};
use super::block::{BLOCK_HEADER_BYTES, BlockKind, ProofBlock};
use super::checkpoint::Checkpoint;
use super::copy_forward::{self, Copy};
use super::file::{self, FIRST_BLOCK_OFFSET, FileHeader};
use super::frame::{EncodedFrame, FrameHeader};
use super::output::{sync_and_record_stats, sync_file, write_to_file};
use super::pacer::LARGE_BLOCK_BYTES;
use super::position::JournalPosition;
use super::reserve::{self, ReadyFile};
use super::staging::{self, FirstPage, Stager};
use super::state::{SharedJournalState, State};

/// Writes queued operations to the active file.
pub(crate) struct Writer {
    shared: Arc<SharedJournalState>,
    active: ReadyFile,
    /// The offset in the current journal file at which the next block will be written. Everything before it is synced.
    tail: u32,
    proof: ProofBlockState,
    proof_block: ProofBlock,
    /// Each shard's log state, as of the last frame written to the journal.
    checkpoint: Checkpoint,
    /// The batch of queued operations that is being written to the journal file.
    batch: Batch,
    /// Log entries that are still needed and are copied from old journal files into this batch's block, so that the old
    /// files can be freed. `copy_starts` holds the offsets of their frames in the block.
    copies: Vec<Copy>,
    copy_starts: Vec<u32>,
    /// The journal block that has been written but not yet synced, if any.
    unsynced: Option<UnsyncedBlock>,
    stager: Stager,
    /// The page that the staged block at `tail` still lacks, once everything before it is synced.
    staged: Option<FirstPage>,
    /// One bit for each of the last eight blocks, set if the block held more than one operation.
    had_company: u8,
}

/// The position and size of an unsynced block.
#[derive(Clone, Copy)]
struct UnsyncedBlock {
    at: JournalPosition,
    bytes: u32,
}

/// What the caller that drives the journal writer must do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterNext {
    /// Call `step` again immediately, because there is more work.
    Step,
    /// The caller must call `step` again, to sync the block that was just written. In a simulation, the caller first
    /// advances the clock by the duration of a sync.
    Sync,
    /// Wait for work. If a timeout is given and expires first, call `step` with `is_idle` set.
    Wait(Option<Duration>),
    /// The journal is closed and everything is synced, or it has failed.
    Ended,
}

/// The state of the proof block for the last acknowledged block. A proof block is an empty block that records that the
/// block before it was synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProofBlockState {
    Missing,
    Written,
    Synced,
}

/// The writer's next action.
#[derive(Clone, Copy)]
enum WriterAction {
    Commit,
    WriteProof,
    SyncProof,
    /// The journal writer has received no operation for a while.
    Idle,
    NextFile,
    /// Wait until there is work to do, or until the timeout elapses if one is given.
    Wait(Option<Duration>),
    Close,
}

impl Writer {
    /// Creates a writer that continues at offset `tail` of the file `active`. Everything before that offset is synced
    /// and recorded on disk as synced.
    pub fn new(shared: Arc<SharedJournalState>, active: ReadyFile, tail: u32, checkpoint: Checkpoint) -> Writer {
        Writer {
            shared,
            active,
            tail,
            proof: ProofBlockState::Missing,
            proof_block: ProofBlock::new(),
            checkpoint,
            batch: Batch::new(),
            copies: Vec::new(),
            copy_starts: Vec::new(),
            unsynced: None,
            stager: Stager::new(),
            staged: None,
            had_company: 0,
        }
    }

    /// Gives staging a thread of its own, so that it runs during a sync instead of before it.
    pub fn spawn_staging_thread(&mut self) -> Result<()> {
        self.stager.spawn_thread()
    }

    /// Makes the recovered data durable, then appends a proof block: a marker that the data before it was synced. The
    /// sync is needed because recovery may have read data that is only in the page cache. A previous process leaves
    /// such data if it dies before its sync, or if its sync fails.
    ///
    /// After a failed sync the kernel marks the unwritten pages as clean, so another sync would write nothing. The last
    /// block is therefore rewritten exactly as it was read. All earlier blocks were synced before it got its header.
    pub fn make_recovered_data_durable(&mut self, last_block: u32) -> Result<()> {
        self.rewrite_active_file_from(last_block)?;
        sync_and_record_stats(&self.shared, &self.active)?;
        self.write_durability_marker()?;
        self.sync_durability_marker()
    }

    /// Marks for recycling the journal files that recovery found to be unneeded. The journal had stopped before it
    /// could mark them.
    pub fn retire_recovered(&self) {
        self.shared.state.lock().retire(self.active.head.number);
    }

    /// Reads the active file from offset `from` to the tail and writes the same bytes back.
    fn rewrite_active_file_from(&self, from: u32) -> Result<()> {
        let mut bytes = vec![0; (self.tail - from) as usize];
        let path = file::path(self.active.head.number);
        let read = read_full(&*self.active.file, &mut bytes, u64::from(from)).context("read", &path)?;
        write_to_file(&self.active, &mut [IoSlice::new(&bytes[..read])], from, Parts::all(Part::JournalBlocks))
    }

    /// Performs the writer's next action, such as one write or one sync. `is_idle` means that the timeout returned by
    /// the previous call expired without new work.
    pub fn step(&mut self, is_idle: bool) -> Result<WriterNext> {
        if let Some(next) = self.continue_block() {
            return next;
        }
        let shared = self.shared.clone();
        let step = self.choose_next_step(&mut shared.state.lock(), is_idle);
        self.execute_step(step)
    }

    /// The size of the block that the next step will sync, if there is one.
    pub fn unsynced_block_bytes(&self) -> Option<u32> {
        self.unsynced.map(|block| block.bytes)
    }

    /// Whether operations have recently shared a block more than once.
    pub fn has_concurrent_operations(&self) -> bool {
        self.had_company.count_ones() > 1
    }

    /// Performs the writer's next action, and blocks the thread until there is work to do.
    pub fn step_or_wait(&mut self) -> Result<WriterNext> {
        if let Some(next) = self.continue_block() {
            return next;
        }
        let shared = self.shared.clone();
        let step = self.wait_for_step(&shared, shared.state.lock());
        self.execute_step(step)
    }

    /// Performs the next step of a block that is already in the file, if there is one. It comes before all other work.
    fn continue_block(&mut self) -> Option<Result<WriterNext>> {
        match self.unsynced {
            Some(unsynced) => Some(self.sync_block(unsynced)),
            None => self.staged.take().map(|first_page| self.complete_staged_block(&first_page)),
        }
    }

    /// Blocks until the writer has work, and returns its next action. Before a write, it yields the CPU so that other
    /// threads can add their appends to the same block: a sync costs as much for one frame as for many. It does not
    /// yield while most blocks have a single frame, because then no append is imminent and background work would occupy
    /// the CPU core for a whole time slice.
    fn wait_for_step(&mut self, shared: &SharedJournalState, mut state: MutexGuard<'_, State>) -> WriterAction {
        let mut is_idle = false;
        loop {
            let is_busy = self.had_company.count_ones() >= u8::BITS / 2;
            if is_busy && (!state.queue.is_empty() || self.proof == ProofBlockState::Missing) {
                MutexGuard::unlocked(&mut state, std::thread::yield_now);
            }
            match self.choose_next_step(&mut state, is_idle) {
                WriterAction::Wait(limit) => is_idle = shared.work.wait(&mut state, limit),
                step => return step,
            }
        }
    }

    fn execute_step(&mut self, step: WriterAction) -> Result<WriterNext> {
        match step {
            WriterAction::Commit => self.write_block(0)?,
            WriterAction::WriteProof => self.write_durability_marker()?,
            WriterAction::SyncProof => self.sync_durability_marker()?,
            WriterAction::Idle => self.run_idle_step()?,
            WriterAction::NextFile => self.rotate_file()?,
            WriterAction::Wait(limit) => return Ok(WriterNext::Wait(limit)),
            WriterAction::Close => return Ok(WriterNext::Ended),
        }
        Ok(if self.unsynced.is_some() { WriterNext::Sync } else { WriterNext::Step })
    }

    /// Chooses the writer's next action. For a group commit, also moves the queued work into `batch`.
    fn choose_next_step(&mut self, state: &mut State, is_idle: bool) -> WriterAction {
        let options = &self.shared.options;
        if state.next_file && !state.files.ready.is_empty() {
            state.next_file = false;
            return WriterAction::NextFile;
        }
        if !state.queue.is_empty() {
            self.take(state);
            return WriterAction::Commit;
        }
        if state.closing {
            return self.choose_shutdown_step(state);
        }
        if self.proof == ProofBlockState::Missing {
            return WriterAction::WriteProof;
        }
        let wants_files = state.files.wants_retry(options.reserve_files);
        let copies = state.copies.next_bytes().is_some() || state.file_to_copy(options).is_some();
        if self.proof == ProofBlockState::Synced && !wants_files && !copies && state.uncommitted.is_empty() {
            return WriterAction::Wait(None);
        }
        if !is_idle {
            return WriterAction::Wait(Some(options.proof_after));
        }
        if state.uncommitted.is_empty() {
            return WriterAction::Idle;
        }
        self.take(state);
        WriterAction::Commit
    }

    /// Chooses the next step when the journal is closing and the queue is empty.
    fn choose_shutdown_step(&mut self, state: &mut State) -> WriterAction {
        self.take(state);
        match self.proof {
            _ if !self.batch.committed.is_empty() => WriterAction::Commit,
            ProofBlockState::Missing => WriterAction::WriteProof,
            ProofBlockState::Written => WriterAction::SyncProof,
            ProofBlockState::Synced => WriterAction::Close,
        }
    }

    fn take(&mut self, state: &mut State) {
        state.take_batch(&mut self.batch);
        self.record_company();
    }

    fn record_company(&mut self) {
        self.had_company = self.had_company << 1 | u8::from(self.batch.works.len() > 1);
    }

    /// Writes the batched operations as one block (a group commit), which the writer's next step syncs. Entries that
    /// are still needed may also be copied into this block from old files. The byte budget for those copies is at least
    /// `share`.
    fn write_block(&mut self, share: usize) -> Result<()> {
        self.batch.add_committed_frames();
        self.rotate_file_if_full()?;
        self.add_copied_entries(share.max(copy_forward::copy_budget(self.batch.block.len(), &self.shared.options)));
        let at = JournalPosition { file: self.active.head.number, offset: self.tail };
        let block = &mut self.batch.block.finish(BlockKind::Commit, at, at, self.active.head.salt);
        let copied = self.copies.iter().map(|copy| copy.frame_bytes() as u64).sum();
        #[cfg(feature = "plants")]
        acknowledge_before_sync(&mut self.batch.works);
        write_to_file(&self.active, block, self.tail, Parts::but(Part::JournalBlocks, copied, Part::JournalCopies))?;
        self.prepare_sync();
        Ok(())
    }

    /// Writes the first page of the staged block, which the writer's next step syncs.
    fn complete_staged_block(&mut self, FirstPage(page): &FirstPage) -> Result<WriterNext> {
        std::mem::swap(&mut self.batch, &mut self.stager.batch);
        self.record_company();
        write_to_file(&self.active, &mut [IoSlice::new(page)], self.tail, Parts::all(Part::JournalBlocks))?;
        self.prepare_sync();
        Ok(WriterNext::Sync)
    }

    /// Marks the batch's block as unsynced. Under a backlog, also begins to stage the block after it.
    fn prepare_sync(&mut self) {
        let at = JournalPosition { file: self.active.head.number, offset: self.tail };
        let bytes = self.batch.block.stride() as u32;
        self.unsynced = Some(UnsyncedBlock { at, bytes });
        // A small block's acknowledgements should not wait for a large write.
        if bytes >= LARGE_BLOCK_BYTES {
            self.stage_next_block(self.tail + bytes);
        }
    }

    /// Begins to stage the next batch at `offset` of the active file, if it is a batch that should be staged.
    fn stage_next_block(&mut self, offset: u32) {
        let mut state = self.shared.state.lock();
        if staging::should_stage(&state, &self.shared.options, self.active.head.file_bytes - u64::from(offset)) {
            state.take_batch(&mut self.stager.batch);
            drop(state);
            self.stager.batch.add_committed_frames();
            self.stager.start(&self.active, offset);
        }
    }

    /// Syncs the block written by the previous step and notifies its waiters.
    fn sync_block(&mut self, UnsyncedBlock { at, bytes }: UnsyncedBlock) -> Result<WriterNext> {
        let synced = sync_and_record_stats(&self.shared, &self.active);
        // Wait in either case: no acknowledgement may follow a failed write, and no write may outlast a failure.
        self.staged = synced.and(self.stager.wait())?;
        self.unsynced = None;
        metrics::counter!("skein_journal_bytes_total").increment(u64::from(bytes));
        self.shared.synced_bytes.fetch_add(u64::from(bytes), Ordering::Relaxed);
        self.tail += bytes;
        self.proof = ProofBlockState::Missing;
        self.apply_batch_to_checkpoint();
        let (forgot, copies) = self.publish_synced_block(at);
        if forgot {
            reserve::start_preparing_spare_files(&self.shared);
        }
        if copies {
            copy_forward::read_ahead(&self.shared);
        }
        Ok(WriterNext::Step)
    }

    /// Switches to a new journal file, so that the current file can be recycled.
    fn rotate_file(&mut self) -> Result<()> {
        self.begin_next_file()?;
        self.shared.state.lock().retire(self.active.head.number);
        reserve::start_preparing_spare_files(&self.shared);
        Ok(())
    }

    fn run_idle_step(&mut self) -> Result<()> {
        copy_forward::read_ahead(&self.shared);
        if self.make_room_for_copy_forward()? {
            self.write_block(copy_forward::idle_copy_budget(&self.shared.options))
        } else if self.proof == ProofBlockState::Written {
            self.sync_durability_marker()
        } else {
            reserve::start_preparing_spare_files(&self.shared);
            Ok(())
        }
    }

    /// Returns whether an entry is waiting to be copied from an old file and the active file has room for it. If there
    /// is no room, this starts a new file, but only when all spare files are ready. That restriction keeps the spare
    /// files for operations that were already accepted.
    fn make_room_for_copy_forward(&mut self) -> Result<bool> {
        let room = (self.active.head.file_bytes - u64::from(self.tail)) as usize;
        let (next, ready) = {
            let state = self.shared.state.lock();
            (state.copies.next_bytes(), state.files.ready.len())
        };
        match next {
            Some(next) if BLOCK_HEADER_BYTES + next <= room => Ok(true),
            Some(_) if ready >= self.shared.options.reserve_files.max(1) => {
                self.begin_next_file()?;
                reserve::start_preparing_spare_files(&self.shared);
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Copies entries that are still needed from old journal files into the current block. The copies are limited to
    /// `share` bytes, and to the space left in the active file.
    fn add_copied_entries(&mut self, share: usize) {
        let room = (self.active.head.file_bytes - u64::from(self.tail)) as usize - self.batch.block.len();
        {
            let State { copies, shards, .. } = &mut *self.shared.state.lock();
            copies.take(shards, share, room, &mut self.copies);
        }
        for copy in &self.copies {
            let Entry { id, kind, payload } = &copy.entry;
            let start =
                self.batch.block.add(&FrameHeader::copy(copy.shard, *id, *kind, payload.len()), payload.clone());
            self.copy_starts.push(start);
        }
    }

    /// Switches to the next journal file if the pending block does not fit in the active file.
    fn rotate_file_if_full(&mut self) -> Result<()> {
        if self.block_fits_in_active_file() {
            return Ok(());
        }
        self.begin_next_file()?;
        reserve::start_preparing_spare_files(&self.shared);
        if self.block_fits_in_active_file() {
            return Ok(());
        }
        Err(Error::Stopped(format!(
            "journal files of {} bytes are too small for this many shards",
            self.active.head.file_bytes
        )))
    }

    fn begin_next_file(&mut self) -> Result<()> {
        let next = self.take_next_preallocated_file()?;
        let before = JournalPosition { file: self.active.head.number, offset: self.tail };
        let tail = write_initial_checkpoint_block(&next, before, &self.checkpoint)?;
        self.shared.state.lock().files.begin(next.clone());
        (self.active, self.tail) = (next, tail);
        Ok(())
    }

    fn block_fits_in_active_file(&self) -> bool {
        u64::from(self.tail) + self.batch.block.stride() <= self.active.head.file_bytes
    }

    /// Returns the next preallocated journal file. If no spare file is left, creates one synchronously.
    fn take_next_preallocated_file(&self) -> Result<ReadyFile> {
        let mut state = self.shared.state.lock();
        loop {
            if let Some(ready) = state.files.ready.pop_front() {
                return Ok(ready);
            }
            if !state.files.preparing {
                break;
            }
            self.shared.files_changed.wait(&mut state);
        }
        // All spare journal files were used up while the background executor was busy, and no job is preparing another.
        // So prepare a file on this thread.
        let number = reserve::allocate_file_number(&mut state.files);
        drop(state);
        reserve::prepare_file_blocking(&self.shared, number)
    }

    /// Applies the operations of the written block to the per-shard state that the next checkpoint will store.
    fn apply_batch_to_checkpoint(&mut self) {
        for work in &self.batch.works {
            self.checkpoint.note(work);
        }
        for (shard, committed) in self.batch.committed.drain(..) {
            self.checkpoint.record_committed(shard, committed);
        }
    }

    /// Records the file positions of the synced entries, then notifies the waiting callers. Returns whether any journal
    /// files may now be unused, and whether any entries are waiting to be copied out of old files.
    fn publish_synced_block(&mut self, block: JournalPosition) -> (bool, bool) {
        let mut forgot = !self.copies.is_empty();
        let (wants_copies, evicted) = {
            let mut state = self.shared.state.lock();
            for work in &self.batch.works {
                state.queue.synced(work);
                index_synced_entries(&mut state, work, self.batch.block.at(&work.frames), block);
                forgot |= work.what.removes_entries();
            }
            for (copy, start) in self.copies.drain(..).zip(self.copy_starts.drain(..)) {
                let to = JournalPosition { offset: block.offset + start, ..block };
                record_copied_entry_position(&mut state, &copy, to);
            }
            if forgot {
                state.retire(self.active.head.number);
            }
            let evicted = state.evict(self.shared.options.tail_cache_bytes);
            (state.file_to_copy(&self.shared.options).is_some(), evicted)
        };
        drop(evicted);
        self.batch.works.drain(..).filter_map(|work| work.done).for_each(|done| done(Ok(())));
        self.batch.clear();
        (forgot, wants_copies)
    }

    fn write_durability_marker(&mut self) -> Result<()> {
        let at = JournalPosition { file: self.active.head.number, offset: self.tail };
        if u64::from(self.tail) < self.active.head.file_bytes {
            let bytes = self.proof_block.at(at, self.active.head.salt);
            write_to_file(&self.active, &mut [IoSlice::new(bytes)], self.tail, Parts::all(Part::JournalProofs))?;
        }
        self.proof = ProofBlockState::Written;
        Ok(())
    }

    fn sync_durability_marker(&mut self) -> Result<()> {
        sync_and_record_stats(&self.shared, &self.active)?;
        self.proof = ProofBlockState::Synced;
        Ok(())
    }

    /// Stops the journal, and fails every waiting operation with `error`. The journal accepts no further operations.
    pub fn fail(&mut self, error: &Error) {
        let mut waiting = std::mem::take(&mut self.batch.works);
        waiting.append(&mut self.stager.batch.works);
        {
            let mut state = self.shared.state.lock();
            state.stopped = Some(error.to_string());
            waiting.extend(state.queue.drain());
        }
        self.shared.files_changed.notify_all();
        for done in waiting.into_iter().filter_map(|work| work.done) {
            done(Err(error.into()));
        }
        (self.shared.on_fatal)(error);
    }
}

/// Writes and syncs the checkpoint block at the start of a file, and returns the offset for the next block. `before` is
/// the end of the previous file.
pub(crate) fn write_initial_checkpoint_block(
    ready: &ReadyFile,
    before: JournalPosition,
    checkpoint: &Checkpoint,
) -> Result<u32> {
    let FileHeader { salt, number, .. } = ready.head;
    let mut block = checkpoint.block();
    let at = JournalPosition { file: number, offset: FIRST_BLOCK_OFFSET as u32 };
    let slices = &mut block.finish(BlockKind::Checkpoint, at, before, salt);
    write_to_file(ready, slices, at.offset, Parts::all(Part::JournalCheckpoints))?;
    sync_file(ready)?;
    Ok(at.offset + block.stride() as u32)
}

/// A deliberate bug for testing: acknowledges operations before anything is written, and then delays the write.
#[cfg(feature = "plants")]
fn acknowledge_before_sync(works: &mut [QueuedOperation]) {
    // The injected write delay. It must be longer than a cluster needs to commit an entry and reply to the client, even
    // in a debug build.
    const WRITE_DELAY: std::time::Duration = std::time::Duration::from_millis(50);
    if crate::plants::is_planted(crate::plants::Plant::AckBeforeQuorum) {
        works.iter_mut().filter_map(|work| work.done.take()).for_each(|done| done(Ok(())));
        std::thread::sleep(WRITE_DELAY);
    }
}

fn record_copied_entry_position(state: &mut State, copy: &Copy, to: JournalPosition) {
    let bytes = copy.frame_bytes() as u64;
    state.copies.copied_bytes += bytes;
    metrics::counter!("skein_journal_copied_bytes_total").increment(bytes);
    if let Some(shard) = state.shards.get_mut(&copy.shard) {
        shard.index.relocate(copy.entry.id.index, copy.from, to);
    }
}

/// After an append has been synced, stores the file position of each of its entries in the shard's index. `frames`
/// holds the encoded entries.
fn index_synced_entries(state: &mut State, work: &QueuedOperation, frames: &[EncodedFrame], block: JournalPosition) {
    let OperationKind::Append { first, round, .. } = work.what else { return };
    let Some(shard) = state.shards.get_mut(&work.shard) else { return };
    let at = JournalPosition { offset: block.offset + work.frames.start, ..block };
    shard.index.settle(first, round, at, frames.iter().map(EncodedFrame::len));
}
