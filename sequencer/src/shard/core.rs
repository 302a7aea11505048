//! The state machine of a shard on this node: its applied state, and everything that happens when a log entry is
//! applied.
//!
//! Invariants:
//!
//! - One task applies entries, in log order.
//! - The write lock is held for one entry at a time.
//! - The rows on disk get other segments or another store only under the write lock. Their filters decide which rows
//!   count as absent, and that must not change between the check of an entry's rows and its application.
//! - An entry is added to the tail (the in-memory buffer of recently applied entries) before its proposer gets a
//!   response.
//! - Every log entry adds exactly one batch to the in-memory buffer of recently applied entries (the tail).
//!   The tail of a shard that is split ends before `Retire`, because its children use the later indexes.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use logstore::id::{LogIndex, ShardId, Term};
use logstore::{Entry, EntryKind, Records, SegmentSet};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::Notify;

use crate::raft::checkpoint::Checkpoint;
use crate::runtime::{self, ReadThreads};
use crate::shard::prefetch::RowPrefetcher;
use crate::shard::read::tally::SenderCountCache;
use crate::shard::repair::ReplicaRepairState;
use crate::shard::sealing::{PendingSeal, SealingTracker};
use crate::shard::search_files::SearchFiles;
use crate::state::{SealedIds, ShardState, SharedWindow};
use crate::store::SealedRows;
#[cfg(test)]
use crate::store::StateSource;
use crate::store::cache::StateCache;
use crate::tail::{AppliedLogTail, TailBatch};
use crate::{Applied, Level, Result, ShardScale};

/// A shard's state, together with the components that process its applied log entries.
pub(crate) struct ShardCore {
    shard: ShardId,
    state: RwLock<(ShardState, Records)>,
    staging: RowPrefetcher,
    rows: Arc<SealedRows>,
    tail: AppliedLogTail,
    tallies: SenderCountCache,
    scale: ShardScale,
    /// The threads for reads of history, which the running replicas of a node share.
    pub(crate) read_threads: Arc<ReadThreads>,
    pub(crate) search_files: SearchFiles,
    applied: AtomicU64,
    /// The index of the `Retire` command, once the state includes it.
    retired_at: OnceLock<LogIndex>,
    /// When log time was last set on this replica, by the monotonic clock.
    applied_at: Mutex<runtime::Instant>,
    sealing: SealingTracker,
    repairs: Arc<ReplicaRepairState>,
    /// Bytes of entries applied since the last `Seal` command. These entries will form the next segment file.
    generation_bytes: AtomicU64,
    /// The total size, in bytes, of the log entries between the two most recent `Seal` commands (which move entries to
    /// a segment file).
    ended_bytes: AtomicU64,
    seal_bytes: u64,
    row_cache_bytes: usize,
    /// Notified when entries have been applied.
    applied_signal: Notify,
    /// Notified when the outbox may have effects (messages to other shards) to deliver.
    outbox_signal: Notify,
    /// The number of log entries with commands that were appended in one Raft term: the latest term in which any such
    /// entry was appended.
    given: Mutex<AppendCount>,
    /// Notified when entries are appended.
    appended_signal: Notify,
    /// Notified when enough bytes have been applied since the last `Seal` command to write a segment file.
    seal_signal: Notify,
    stopped: AtomicBool,
    /// The reason, if the replica has stopped at a log entry that it cannot decode.
    halted: OnceLock<String>,
    stored: metrics::Counter,
}

#[derive(Clone, Copy, Default)]
struct AppendCount {
    term: Term,
    entries: u64,
}

/// Memory and segment size limits for a shard's state machine.
pub(crate) struct CoreOptions {
    /// Maximum bytes of state rows from segment files that are cached in memory.
    pub(crate) row_cache_bytes: usize,
    /// Maximum bytes of recently applied entries kept in memory for live delivery.
    pub(crate) tail_bytes: usize,
    /// Bytes of new entries after which they are sealed (written to a segment file).
    pub(crate) seal_bytes: u64,
    /// Scales the limits that have no setting.
    pub(crate) scale: ShardScale,
}

impl ShardCore {
    /// Creates the state machine of an empty shard, before its log is replayed. `source` provides the state rows that
    /// are not in memory.
    #[cfg(test)]
    pub(crate) fn new(shard: ShardId, source: Arc<dyn StateSource>, tail_bytes: usize, seal_bytes: u64) -> ShardCore {
        let cache = Arc::new(logstore::segment::BlockCache::new(4 << 20));
        let disk = logstore::io::faulty::FaultyDisk::new().handle();
        let sealed = Arc::new(SegmentSet::open(&disk, shard, &cache).unwrap());
        let rows = Arc::new(SealedRows::new(sealed.clone(), 1 << 20));
        let options = CoreOptions { row_cache_bytes: 1 << 20, tail_bytes, seal_bytes, scale: ShardScale::default() };
        let mut core = ShardCore::from_segments(ShardState::above(shard, source.clone()), sealed, rows, None, options);
        core.staging = RowPrefetcher::new(source);
        core
    }

    /// Creates a shard's state machine from its state as of `checkpoint`, the last log position that its segment files
    /// cover. The journal is not replayed yet.
    pub(crate) fn from_segments(
        mut state: ShardState,
        sealed: Arc<SegmentSet>,
        rows: Arc<SealedRows>,
        checkpoint: Option<Checkpoint>,
        options: CoreOptions,
    ) -> ShardCore {
        let (shard, applied, published) = (state.shard(), state.applied(), state.generation() - 1);
        let CoreOptions { row_cache_bytes, tail_bytes, seal_bytes, scale } = options;
        state.keep_frozen();
        state.keep_at_most(row_cache_bytes);
        let stored = metrics::counter!("skein_messages_stored_total");
        stored.increment(state.stored());
        let tail = AppliedLogTail::new(tail_bytes);
        tail.clear_and_restart_after_index(applied);
        let unneeded = sealed.manifest().segments().last().map_or(LogIndex(0), |newest| newest.span.after);
        let core = ShardCore {
            shard,
            state: RwLock::new((state, Records::above(sealed))),
            staging: RowPrefetcher::new(rows.clone()),
            rows,
            tail,
            tallies: SenderCountCache::new(scale, row_cache_bytes),
            scale,
            read_threads: Arc::default(),
            search_files: SearchFiles::default(),
            applied: AtomicU64::new(applied.0),
            retired_at: OnceLock::new(),
            applied_at: Mutex::new(runtime::Instant::runtime_now()),
            sealing: SealingTracker::new(published, checkpoint, unneeded),
            repairs: Arc::default(),
            generation_bytes: AtomicU64::new(0),
            ended_bytes: AtomicU64::new(0),
            seal_bytes,
            row_cache_bytes,
            applied_signal: Notify::new(),
            outbox_signal: Notify::new(),
            given: Mutex::default(),
            appended_signal: Notify::new(),
            seal_signal: Notify::new(),
            stopped: AtomicBool::new(false),
            halted: OnceLock::new(),
            stored,
        };
        core.notice_retirement(&core.read().0);
        core
    }

    /// The factor by which this shard multiplies the limits that have no setting.
    pub(crate) fn scale(&self) -> ShardScale {
        self.scale
    }

    /// The id of this shard.
    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    /// Locks the applied state for reading. No entry can be applied while the guard is held.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, (ShardState, Records)> {
        self.state.read()
    }

    /// Like [`ShardCore::read`], but returns `None` if the task that applies entries holds the lock.
    pub(crate) fn try_read(&self) -> Option<RwLockReadGuard<'_, (ShardState, Records)>> {
        self.state.try_read()
    }

    /// The last entry applied.
    pub(crate) fn applied(&self) -> LogIndex {
        LogIndex(self.applied.load(Ordering::Acquire))
    }

    /// Whether the shard has been split. This is set before the state's lock is released.
    pub(crate) fn is_retired(&self) -> bool {
        self.retired_at.get().is_some()
    }

    /// The highest index that a reader may learn from this shard. Elections still add entries after `Retire`.
    pub(crate) fn last_served(&self) -> LogIndex {
        LogIndex(self.retired_at.get().map_or(u64::MAX, |index| index.0 - 1))
    }

    /// See [`ShardState::share_window`].
    pub(crate) fn share_window(&self) -> SharedWindow {
        self.read().0.share_window()
    }

    /// Checks the state right after a seal, which may have been the shard's last.
    fn notice_retirement(&self, state: &ShardState) {
        if state.own_row().is_retired() {
            self.retired_at.get_or_init(|| state.applied());
            self.tail.stop();
        }
    }

    /// The shard's format level, as of the last applied log entry.
    pub(crate) fn level(&self) -> Level {
        self.read().0.level()
    }

    /// The in-memory buffer of recently applied log entries.
    pub(crate) fn tail(&self) -> &AppliedLogTail {
        &self.tail
    }

    /// The cache that is used to compute unread counts. For each page of records, it holds the number of messages from
    /// each sender.
    pub(crate) fn sender_count_cache(&self) -> &SenderCountCache {
        &self.tallies
    }

    /// Releases the state rows pinned in memory for the log entries after `last`, which Raft has truncated.
    pub(crate) fn truncated(&self, last: LogIndex) {
        self.sealing.record_truncation(last);
        self.with_state(|state| self.staging.truncated(last, state));
    }

    /// The prefetcher, which loads the state rows that an entry needs after the entry is appended and before it is
    /// applied.
    pub(crate) fn prefetcher(&self) -> &RowPrefetcher {
        &self.staging
    }

    /// Runs `change` on the shard's state. `change` may alter which rows are held in memory, but not the logical state.
    pub(crate) fn with_state(&self, change: impl FnOnce(&mut ShardState)) {
        change(&mut self.state.write().0);
    }

    /// Records that entries were appended to the log. They are not necessarily durable yet.
    pub(crate) fn record_appended_entries(&self, entries: &[Entry]) {
        {
            let mut given = self.given.lock();
            for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Normal) {
                if given.term != entry.id.term {
                    *given = AppendCount { term: entry.id.term, entries: 0 };
                }
                given.entries += 1;
            }
        }
        self.appended_signal.notify_one();
    }

    /// The number of entries appended in `term`, counting only entries that hold commands. That term's leader created
    /// all of them.
    pub(crate) fn entries_appended_in_term(&self, term: Term) -> u64 {
        let given = *self.given.lock();
        if given.term == term { given.entries } else { 0 }
    }

    /// Notified when entries are appended. Supports one listener.
    pub(crate) fn appended_signal(&self) -> &Notify {
        &self.appended_signal
    }

    /// Applies an entry whose rows and message ids are in memory. The caller must have exclusive use of the shard, since
    /// another task could evict those rows.
    pub(crate) fn apply(&self, index: LogIndex, payload: &Bytes) -> Result<Arc<TailBatch>> {
        self.apply_to_locked_state(self.state.write(), index, payload)
    }

    /// Applies the entry if its rows and message ids are in memory. One lock is held across both the check and the apply.
    /// Otherwise a row could be evicted in between, and would appear not to exist.
    pub(crate) fn try_apply(&self, index: LogIndex, payload: &Bytes) -> Option<Result<Arc<TailBatch>>> {
        let held = self.state.write();
        held.0.has_rows_in_memory(payload).then(|| self.apply_to_locked_state(held, index, payload))
    }

    fn apply_to_locked_state(
        &self,
        mut held: RwLockWriteGuard<'_, (ShardState, Records)>,
        index: LogIndex,
        payload: &Bytes,
    ) -> Result<Arc<TailBatch>> {
        let (applied, let_go) = {
            let (state, records) = &mut *held;
            let mut applied = state.try_apply(index, payload).map_err(|bad| bad.at(self.shard, index))?;
            std::hint::black_box(records.touch(applied.records.iter().map(|record| record.head.conversation)));
            for record in &applied.records {
                records.push(&record.head, record.command_offset, record.made_body.clone());
            }
            // Imported records are not pushed to clients. The tail keeps their headers, for the search index.
            for record in &mut applied.imported {
                records.push(&record.head, record.command_offset, record.made_body.take());
            }
            if let Some(generation) = applied.sealed {
                records.freeze(generation);
                self.notice_retirement(state);
            }
            if let Some(newest) = state.erasures().list().iter().map(|erasure| erasure.upto).max() {
                self.tallies.invalidate_for_erasure(newest);
            }
            self.staging.applied(index, state);
            (applied, state.take_to_drop())
        };
        drop(held);
        *self.applied_at.lock() = runtime::Instant::runtime_now();
        if applied.outbox_changed {
            self.outbox_signal.notify_one();
        }
        runtime::drop_in_background(let_go);
        if self.add_bytes_since_last_seal(payload.len() as u64, applied.sealed.is_some()) >= self.seal_bytes {
            self.seal_signal.notify_one();
        }
        self.stored.increment(applied.records.iter().filter(|r| r.head.kind.is_countable()).count() as u64);
        Ok(self.push_to_tail(applied, payload.clone()))
    }

    /// Adds an entry's size to the bytes applied since the last `Seal` command. Only the task that applies entries
    /// writes this counter.
    fn add_bytes_since_last_seal(&self, entry_bytes: u64, ended: bool) -> u64 {
        let bytes = self.generation_bytes() + entry_bytes;
        if ended {
            self.ended_bytes.store(bytes, Ordering::Relaxed);
        }
        let bytes = if ended { 0 } else { bytes };
        self.generation_bytes.store(bytes, Ordering::Relaxed);
        bytes
    }

    /// Queues a generation (the log entries between two `Seal` commands) to be written to a segment file. The entry
    /// that was just applied, at Raft position `checkpoint`, ended that generation.
    pub(crate) fn queue_generation_for_segment_write(&self, generation: u64, checkpoint: Checkpoint) {
        let bytes = self.ended_bytes.load(Ordering::Relaxed);
        self.sealing.enqueue_seal(PendingSeal { generation, checkpoint, bytes });
    }

    /// Bytes of applied entries that have not been written to a segment file yet.
    pub(crate) fn unsealed_bytes(&self) -> u64 {
        self.generation_bytes() + self.sealing.waiting_bytes()
    }

    /// Bytes of entries applied since the last `Seal` command, which moves entries to a segment file.
    pub(crate) fn generation_bytes(&self) -> u64 {
        self.generation_bytes.load(Ordering::Relaxed)
    }

    /// The journal generations (the entries between two `Seal` commands) that are waiting to be written to segment
    /// files.
    pub(crate) fn sealing(&self) -> &SealingTracker {
        &self.sealing
    }

    /// The state of the repairs of this replica's corrupt segments.
    pub(crate) fn repairs(&self) -> &Arc<ReplicaRepairState> {
        &self.repairs
    }

    /// Switches to a segment set that holds all log entries up to the `Seal` command numbered `generation`, and frees
    /// the in-memory copy of that data. `ids` are those of the generation.
    pub(crate) fn switch_to_sealed_segments(&self, sealed: Arc<SegmentSet>, generation: u64, ids: SealedIds) {
        let gone = {
            let (state, records) = &mut *self.state.write();
            // Make the state rows readable from the new segments first. Only then is it safe to evict them from memory.
            self.rows.publish(sealed.clone());
            self.staging.sealed_changed();
            state.condense_ids(generation, ids);
            state.release_published(generation);
            records.publish(sealed.clone(), generation)
        };
        // Dropping this may free millions of rows, so do it after releasing the state lock, which is needed to apply
        // entries.
        drop(gone);
        self.sealing.notify_segment_published(generation, &sealed);
    }

    /// Replaces the shard's state with a newer one, read from segment files that were copied from another replica. No
    /// log entry may be applied during this call. Readers that follow the applied entries are told that some were
    /// skipped.
    pub(crate) fn replace_state(&self, mut state: ShardState, sealed: Arc<SegmentSet>, checkpoint: Checkpoint) {
        let (index, published) = (state.applied(), state.generation() - 1);
        let unneeded = sealed.manifest().segments().last().map_or(LogIndex(0), |newest| newest.span.after);
        state.keep_frozen();
        state.keep_at_most(self.row_cache_bytes);
        let stored = state.stored();
        let before = {
            let held = &mut *self.state.write();
            self.staging.truncated(LogIndex(0), &mut held.0);
            self.staging.sealed_changed();
            // Switch to the new segments while holding the state's lock, so that no reader sees a mix of old and new
            // rows.
            self.rows.publish(sealed.clone());
            state.set_on_disk_state_source(self.rows.clone());
            self.tallies.invalidate_for_erasure(index);
            self.notice_retirement(&state);
            self.tail.clear_and_restart_after_index(index);
            self.applied.store(index.0, Ordering::Release);
            *self.applied_at.lock() = runtime::Instant::runtime_now();
            std::mem::replace(held, (state, Records::above(sealed)))
        };
        self.stored.increment(stored.saturating_sub(before.0.stored()));
        // Dropping the old state may free millions of rows, so do it in the background instead of making Raft wait.
        runtime::drop_in_background(Some(before));
        self.generation_bytes.store(0, Ordering::Relaxed);
        self.sealing.replace_state(published, checkpoint, unneeded);
        self.outbox_signal.notify_one();
        self.wake();
    }

    /// The shard's state rows that are stored in segment files.
    pub(crate) fn rows(&self) -> &Arc<SealedRows> {
        &self.rows
    }

    /// Switches to a compacted set of segment files with the same contents.
    pub(crate) fn switch_to_compacted_segments(&self, sealed: Arc<SegmentSet>) {
        let before = {
            let (_, records) = &mut *self.state.write();
            self.rows.publish(sealed.clone());
            records.replace(sealed)
        };
        // Dropping the old segment set may delete files, so do it after releasing the state lock, which is needed to
        // apply entries.
        drop(before);
    }

    /// Starts reading rows from a state store.
    pub(crate) fn switch_to_store(&self, store: Arc<StateCache>) {
        // Closing the former store writes to its file, so that happens after the lock is released.
        let _before = self.rows.store();
        self.with_state(|_| self.rows.set_store(store));
    }

    /// The time since this replica last applied commands or loaded its state, rounded down to seconds as in an entry.
    pub(crate) fn idle_ms(&self) -> u64 {
        let applied_at = *self.applied_at.lock();
        (runtime::Instant::runtime_now() - applied_at).as_secs() * 1000
    }

    /// Applies a log entry that contains no commands.
    pub(crate) fn skip(&self, index: LogIndex) -> Option<Arc<TailBatch>> {
        let time = {
            let state = &mut self.state.write().0;
            state.skip(index);
            state.time()
        };
        let applied = Applied::new(self.shard, index, time);
        Some(self.push_to_tail(applied, Bytes::new()))
    }

    /// Advances the applied index to `index`. The skipped entries contain no commands.
    pub(crate) fn skip_to(&self, index: LogIndex) {
        self.state.write().0.skip(index);
        self.tail.clear_and_restart_after_index(index);
        self.applied.store(index.0, Ordering::Release);
    }

    fn push_to_tail(&self, applied: Applied, payload: Bytes) -> Arc<TailBatch> {
        let index = applied.index;
        let batch = Arc::new(TailBatch { applied, payload });
        if !self.is_retired() {
            self.tail.push(batch.clone());
        }
        self.applied.store(index.0, Ordering::Release);
        batch
    }

    /// Wakes all tasks that are waiting for log entries to be applied.
    pub(crate) fn wake(&self) {
        self.tail.wake();
        self.applied_signal.notify_waiters();
    }

    /// Marks the shard as stopped and wakes all waiters.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        self.tail.stop();
        self.applied_signal.notify_waiters();
        self.outbox_signal.notify_one();
        self.seal_signal.notify_one();
        self.sealing.wake();
        self.repairs.stop();
    }

    /// Halts the replica at an entry that it cannot decode. Returns the reason, for operators.
    pub(crate) fn halt(&self, error: &crate::Error) -> &str {
        let why = self.halted.get_or_init(|| {
            format!("the replica has stopped at an entry that this build cannot read; install a newer skein ({error})")
        });
        tracing::error!(shard = self.shard.0, "{why}");
        self.stop();
        why
    }

    /// The reason why the replica halted at an undecodable entry, if it did.
    pub(crate) fn halt_reason(&self) -> Option<String> {
        self.halted.get().cloned()
    }

    /// Whether the shard has stopped.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Notified when entries have been applied. To avoid missing a notification, register for it before checking the
    /// applied index.
    pub(crate) fn applied_signal(&self) -> &Notify {
        &self.applied_signal
    }

    /// Notified when the outbox may have effects (messages to other shards) to deliver. Supports one listener.
    pub(crate) fn outbox_signal(&self) -> &Notify {
        &self.outbox_signal
    }

    /// Notified when it is time to write a segment file, because enough bytes have been applied since the last `Seal`
    /// command. Supports one listener.
    pub(crate) fn seal_signal(&self) -> &Notify {
        &self.seal_signal
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::raft::types::{RaftLeader, RaftLogId};
    use crate::store::NothingSealed;

    #[test]
    fn the_rows_on_disk_do_not_change_while_the_state_is_locked() {
        let new_core = || ShardCore::new(ShardId(0), Arc::new(NothingSealed), 1 << 20, 1 << 20);
        let (core, segments) = (new_core(), new_core().rows.segments());
        let disk = logstore::io::faulty::FaultyDisk::new().handle();
        let store = Arc::new(StateCache::open(disk, "store", ShardId(0), 1 << 20).unwrap().cache);
        let sources = || (Arc::as_ptr(&core.rows.segments()), core.rows.store().is_some());
        let switches: [&(dyn Fn() + Sync); 2] =
            [&|| core.switch_to_compacted_segments(segments.clone()), &|| core.switch_to_store(store.clone())];
        for switch in switches {
            let before = sources();
            std::thread::scope(|scope| {
                let _locked = core.read();
                let switching = scope.spawn(switch);
                // A writer that waits keeps further readers out.
                while core.try_read().is_some() && !switching.is_finished() {
                    std::thread::yield_now();
                }
                assert_eq!(sources(), before);
            });
            assert_ne!(sources(), before);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_continues_through_a_compaction_and_restarts_with_a_snapshot() {
        let core = ShardCore::new(ShardId(0), Arc::new(NothingSealed), 1 << 20, 1 << 20);
        let segments = core.state.read().1.sealed().clone();
        tokio::time::advance(Duration::from_millis(600_500)).await;
        let idle_ms = core.idle_ms();
        assert!(idle_ms > 0);
        core.switch_to_compacted_segments(segments.clone());
        assert_eq!(core.idle_ms(), idle_ms);

        let sealed = RaftLogId { leader_id: RaftLeader::from(1), index: 0 };
        let checkpoint = Checkpoint { sealed, membership: Default::default() };
        core.replace_state(ShardState::above(ShardId(0), Arc::new(NothingSealed)), segments, checkpoint);
        assert_eq!(core.idle_ms(), 0);
    }
}
