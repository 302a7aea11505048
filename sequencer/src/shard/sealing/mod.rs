//! Sealing and compaction. Sealing writes a shard's recent log entries to a segment file, once for each `Seal` command
//! in the log. Compaction merges segment files.
//!
//! ```text
//!   trigger           apply                    task                                   task
//!   proposes Seal --> freezes a generation --> segment, directory, manifest synced --> published: readers look there,
//!                                                                                     memory and journal let go
//! ```
//!
//! Compaction is also driven by the log. The leader proposes a `Merge` command, and applying it updates the shard's
//! target segment layout. Every replica then merges its segments to match that layout (`compaction`) and updates its
//! state store (`state_store`).
//!
//! Invariants:
//!
//! - A segment is built only from entries that the journal has synced. A replica may apply entries that other nodes
//!   committed before they reach its own disk. Without this rule, it could restart with segments that extend past the
//!   end of its log.
//! - The entries between two `Seal` commands (a generation) become one segment. Each generation's segment is added to
//!   the manifest exactly once, in order.
//! - The entries between two `Seal` commands are freed from memory only after their segment is in the manifest.
//! - Entries that were written to a segment stay in the journal until the next segment is in the manifest too. A reader
//!   of recent entries can therefore resume from the second-to-last `Seal` command.

mod build;
mod child_copy;
pub(crate) mod compaction;
mod erasure;
mod failure;
mod install;
mod journal_retention;
mod permit;
mod rate_limit;
mod repaired;
mod replay;
mod restore;
mod salvage;
pub(crate) mod state_store;
mod task;
#[cfg(test)]
mod tests;
mod trigger;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use logstore::SegmentSet;
use logstore::id::LogIndex;
use parking_lot::{Mutex, RecursiveRwLock};
use tokio::sync::{Notify, oneshot};

use crate::Error;
use crate::raft::checkpoint::Checkpoint;

pub(crate) use child_copy::ChildCopy;
pub(crate) use compaction::task::run as run_merges;
pub(crate) use compaction::trigger::{CompactionPolicy, compact_plans, run as propose_merges};
pub use erasure::PendingReplica;
pub(crate) use erasure::erasures_pending_locally;
pub(crate) use install::{CompactionPause, install_segments};
pub(crate) use permit::BuildPermits;
pub(crate) use rate_limit::RateLimiter;
pub(crate) use repaired::{publish_repaired_segment, rewrite_manifest_if_corrupt};
pub(crate) use replay::ReplayedShard;
pub(crate) use restore::{RestoredShard, restore, restore_new_child};
pub(crate) use salvage::{SalvagedShard, salvage_shard};
pub(crate) use task::{SealingOptions, run};
pub(crate) use trigger::{SealPolicy, run as propose_seals};

use erasure::ErasureProgress;
use failure::FailureStreak;

/// Returns the segments that must be rewritten because they still contain removed data. For tests.
#[cfg(test)]
fn segments_needing_rewrite(
    core: &crate::shard::core::ShardCore,
) -> crate::Result<Vec<compaction::drops::SegmentAwaitingRewrite>> {
    compaction::rewrites::find_droppable_data_blocking(core, logstore::id::TimeMs(0))
}

/// A shard's progress in writing segment files. It tracks the runs of log entries that wait to be written (one run per
/// `Seal` command), and how many runs have been written and added to the manifest.
pub(crate) struct SealingTracker {
    progress: Mutex<SealProgress>,
    /// Held while the manifest is replaced, because different tasks add new segments and merged segments to it.
    publishing: Mutex<()>,
    /// A lock on the shard's segment files. It is held in shared (read) mode while a segment is built and published,
    /// whether from journal entries or by a merge. It is held in exclusive (write) mode while another replica's
    /// segments are installed. Shared requests do not queue behind a waiting exclusive request: a merge holds the lock
    /// while it waits for new segments, and building those needs the lock too.
    pub(crate) building: RecursiveRwLock<()>,
    /// The number of tasks waiting to write-lock `building`. While it is nonzero, merges cancel themselves.
    awaited: AtomicUsize,
    /// The index of the shard's last log entry that the journal has synced to disk.
    synced: AtomicU64,
    /// While the shard is about to retire, the number of the last seal that is copied for its children. Otherwise 0.
    pub(crate) copied_upto: AtomicU64,
    /// Notified when a `Seal` command queues entries to be written to a segment, or when a retry of that write is
    /// requested. Only one task may wait on it.
    frozen: Notify,
    /// Notified when segments are published, an attempt fails, or the shard stops.
    published: Notify,
    dropping: Mutex<RemovedDataCleanupProgress>,
    erasure: ErasureProgress,
    /// The callers that are waiting for the shard's set of segment files. Each is paired with the number of a `Seal`
    /// command, and is answered once that command's segment file has been published.
    wanted: Mutex<Vec<(u64, oneshot::Sender<Arc<SegmentSet>>)>>,
}

/// Compaction's progress in dropping removed data from segments.
#[derive(Default)]
struct RemovedDataCleanupProgress {
    /// Whether an operator has requested an immediate compaction, to delete all removed data from the segment files.
    compacting: bool,
    /// The redactions up to this log index need no rewrite that is not in the layout, so scans skip them.
    redactions_planned_upto: LogIndex,
    /// Whether the same holds for the quoted texts of earlier format levels.
    are_quoted_texts_planned: bool,
}

struct SealProgress {
    /// The generations (entries between two `Seal` commands) that wait to be written to segments, oldest first.
    frozen: VecDeque<PendingSeal>,
    /// The number of the last seal (flush of the journal to a segment) whose segment is published, or 0 if there is
    /// none.
    published: u64,
    /// The Raft checkpoint as of the last log entry in the newest published segment.
    checkpoint: Option<Checkpoint>,
    /// Journal entries up to this log index are no longer needed. It is the index at which the second-to-last completed
    /// flush of the journal to a segment file ended.
    unneeded: LogIndex,
    /// The current run of consecutive failures to write a segment file, if any.
    seals: Option<FailureStreak>,
    /// The number of failed attempts since startup to seal (write journal entries to a segment file).
    failures: u64,
    /// The error that prevents this shard's segments from being merged, if any.
    merges: Option<String>,
}

/// A generation (the entries between two `Seal` commands) that has ended and waits to be written to a segment.
#[derive(Clone, Debug)]
pub(crate) struct PendingSeal {
    pub(crate) generation: u64,
    pub(crate) checkpoint: Checkpoint,
    /// The total size in bytes of the log entries between this `Seal` command and the previous one.
    pub(crate) bytes: u64,
}

impl SealingTracker {
    /// Creates the state that tracks the writing of a shard's segment files. `published` is the number of the last
    /// `Seal` command that has a segment, and `checkpoint` is where the segments end. The newest segment begins after
    /// the log index `unneeded`.
    pub(crate) fn new(published: u64, checkpoint: Option<Checkpoint>, unneeded: LogIndex) -> SealingTracker {
        let frozen = VecDeque::new();
        let progress = SealProgress { frozen, published, checkpoint, unneeded, seals: None, failures: 0, merges: None };
        let (frozen, published) = (Notify::new(), Notify::new());
        SealingTracker {
            progress: Mutex::new(progress),
            publishing: Mutex::new(()),
            building: RecursiveRwLock::new(()),
            awaited: AtomicUsize::new(0),
            synced: AtomicU64::new(0),
            copied_upto: AtomicU64::new(0),
            frozen,
            published,
            dropping: Mutex::default(),
            erasure: ErasureProgress::default(),
            wanted: Mutex::default(),
        }
    }

    /// Queues the entries between the `Seal` command just applied and the previous one, to be written to a segment
    /// file.
    pub(crate) fn enqueue_seal(&self, frozen: PendingSeal) {
        self.progress.lock().frozen.push_back(frozen);
        self.frozen.notify_one();
    }

    /// Records that the journal has synced the log up to index `upto`.
    pub(crate) fn set_synced_index(&self, upto: LogIndex) {
        self.synced.fetch_max(upto.0, Ordering::AcqRel);
    }

    /// Records that the entries after `last` were truncated and will be replaced.
    pub(crate) fn record_truncation(&self, last: LogIndex) {
        self.synced.fetch_min(last.0, Ordering::AcqRel);
    }

    /// Whether the journal has synced all the log entries that will be written to a segment file for `frozen`, a `Seal`
    /// command whose segment is still pending.
    fn is_synced(&self, frozen: &PendingSeal) -> bool {
        self.synced.load(Ordering::Acquire) >= frozen.checkpoint.index().0
    }

    /// The total size of the log entries that are queued to be written to segments.
    pub(crate) fn waiting_bytes(&self) -> u64 {
        self.progress.lock().frozen.iter().map(|frozen| frozen.bytes).sum()
    }

    /// The number of the last seal (flush of the journal) whose segment file is complete and visible to readers, or 0
    /// if there is none.
    pub(crate) fn published(&self) -> u64 {
        self.progress.lock().published
    }

    /// The Raft checkpoint as of the last log entry in the published segment files.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        self.progress.lock().checkpoint.clone()
    }

    /// The oldest generation (entries between two `Seal` commands) that waits to be written to a segment.
    fn oldest_pending_seal(&self) -> Option<PendingSeal> {
        self.progress.lock().frozen.front().cloned()
    }

    /// Records that the segment for the oldest queued journal flush has been published. `generation` is the number of
    /// that flush. Does nothing if segments installed from another replica have made the flush obsolete.
    fn publish(&self, generation: u64) {
        let mut progress = self.progress.lock();
        let Some(PendingSeal { checkpoint, .. }) =
            progress.frozen.pop_front_if(|frozen| frozen.generation == generation)
        else {
            return;
        };
        progress.published = generation;
        progress.seals = None;
        let before = progress.checkpoint.replace(checkpoint);
        progress.unneeded = before.map_or(LogIndex(0), |checkpoint| checkpoint.index());
        drop(progress);
        self.published.notify_waiters();
    }

    /// Resets the progress of segment writing after another replica's segments were installed. Those segments cover the
    /// `Seal` commands up to number `published`, and end at `checkpoint`. `unneeded` is the log index just before the
    /// newest of those segments. Entries that were queued to be written to segments are discarded.
    pub(crate) fn replace_state(&self, published: u64, checkpoint: Checkpoint, unneeded: LogIndex) {
        {
            let mut progress = self.progress.lock();
            progress.frozen.clear();
            (progress.published, progress.checkpoint, progress.unneeded) = (published, Some(checkpoint), unneeded);
            progress.seals = None;
        }
        self.erasure.reset_after_install();
        self.wake();
    }

    /// The log index up to which this shard's entries may be purged from the journal.
    fn purgeable_upto(&self) -> LogIndex {
        self.progress.lock().unneeded
    }

    /// Records a failed attempt to write the next segment. Returns the updated failure streak and the delay before a
    /// retry.
    fn record_failure(&self, error: &Error) -> (FailureStreak, Duration) {
        let mut progress = self.progress.lock();
        let trouble = FailureStreak::after(progress.seals.take(), error);
        progress.failures += 1;
        progress.seals = Some(trouble.clone());
        drop(progress);
        self.published.notify_waiters();
        let rest = trouble.retry_delay();
        (trouble, rest)
    }

    /// Sets or clears the error that blocks merges.
    fn set_merge_error(&self, trouble: Option<String>) {
        self.progress.lock().merges = trouble;
    }

    /// The number of failed attempts since startup to seal (write journal entries to a segment file).
    pub(crate) fn failure_count(&self) -> u64 {
        self.progress.lock().failures
    }

    /// Returns the message of the persistent error, if any, that currently prevents writing segment files. `before` is
    /// a value that `failure_count` returned earlier. The result is `None` if no attempt has failed since then.
    pub(crate) fn persistent_error_since_failure_count(&self, before: u64) -> Option<String> {
        let progress = self.progress.lock();
        let trouble = progress.seals.as_ref().filter(|trouble| trouble.is_lasting && progress.failures > before)?;
        Some(trouble.what.clone())
    }

    /// Whether the last attempt to write journal entries to a segment file (a seal) failed.
    pub(crate) fn is_stuck(&self) -> bool {
        self.progress.lock().seals.is_some()
    }

    /// Whether the last sealing attempt failed because the disk was full.
    pub(crate) fn lacks_disk_space(&self) -> bool {
        self.progress.lock().seals.as_ref().is_some_and(|failure| failure.is_disk_full)
    }

    /// Immediately retries a failed segment write or merge, because the cause of the failure may have been repaired.
    pub(crate) fn retry_failed_work(&self) {
        self.frozen.notify_one();
        self.published.notify_waiters();
    }

    /// Human-readable descriptions of sealing and merge failures.
    pub(crate) fn failure_messages(&self) -> Vec<String> {
        let progress = self.progress.lock();
        let seals = progress
            .seals
            .as_ref()
            .map(|trouble| format!("the shard's log cannot be sealed into a segment file: {}", trouble.what));
        let merges = progress.merges.as_ref().map(|what| format!("the shard's segments cannot be compacted: {what}"));
        seals.into_iter().chain(merges).collect()
    }

    /// Notified when new segments are published, when building a segment fails, or when the shard stops. Callers must
    /// register for the notification before they check the state, or they may miss it.
    pub(crate) fn segments_published_notifier(&self) -> &Notify {
        &self.published
    }

    /// Records an operator's request to compact away all deleted data that is still in segment files.
    pub(crate) fn request_manual_compaction(&self) {
        self.dropping.lock().compacting = true;
        self.published.notify_waiters();
    }

    /// Marks the operator-requested compaction as complete.
    fn finish_manual_compaction(&self) {
        self.dropping.lock().compacting = false;
    }

    /// Whether a compaction requested by an operator is in progress.
    pub(crate) fn is_compacting(&self) -> bool {
        self.dropping.lock().compacting
    }

    fn redactions_planned_upto(&self) -> LogIndex {
        self.dropping.lock().redactions_planned_upto
    }

    fn record_redactions_planned_upto(&self, upto: LogIndex) {
        self.dropping.lock().redactions_planned_upto = upto;
    }

    fn may_hold_quoted_texts(&self) -> bool {
        !self.dropping.lock().are_quoted_texts_planned
    }

    fn record_quoted_texts_planned(&self) {
        self.dropping.lock().are_quoted_texts_planned = true;
    }

    /// The progress of the shard's erasures on each replica.
    pub(crate) fn erasure(&self) -> &ErasureProgress {
        &self.erasure
    }

    /// Returns a channel that yields the shard's segments once a particular segment is visible to readers: the one
    /// written for `Seal` command number `generation`. (A `Seal` moves log entries to a segment file.) The channel
    /// closes without a value if the shard stops first.
    pub(crate) fn wait_for_segments_of_seal(&self, generation: u64) -> oneshot::Receiver<Arc<SegmentSet>> {
        let (give, take) = oneshot::channel();
        let mut wanted = self.wanted.lock();
        // Remove the waiters whose receiver was dropped, so that the list has at most one waiter per snapshot in
        // progress.
        wanted.retain(|(_, give)| !give.is_closed());
        wanted.push((generation, give));
        take
    }

    /// Reports that the segment written for `Seal` command number `generation` is now readable. `sealed` is the shard's
    /// current set of segments. It is sent to every caller that waits for the new segment or for an earlier one.
    pub(crate) fn notify_segment_published(&self, generation: u64, sealed: &Arc<SegmentSet>) {
        let mut wanted = self.wanted.lock();
        for (_, give) in wanted.extract_if(.., |(at, _)| *at <= generation) {
            // Ignore a send error, which only means that the receiver has stopped waiting.
            drop(give.send(sealed.clone()));
        }
    }

    /// Increments (if `does` is true) or decrements the number of tasks that are waiting for segment writes and
    /// compactions to stop.
    fn adjust_pause_request_count(&self, does: bool) {
        if does {
            self.awaited.fetch_add(1, Ordering::AcqRel)
        } else {
            self.awaited.fetch_sub(1, Ordering::AcqRel)
        };
    }

    /// Whether any task is waiting for all segment writes and merges to stop.
    fn is_pause_requested(&self) -> bool {
        self.awaited.load(Ordering::Acquire) > 0
    }

    /// Wakes all waiters.
    pub(crate) fn wake(&self) {
        self.wanted.lock().clear();
        self.frozen.notify_one();
        self.published.notify_waiters();
    }
}
