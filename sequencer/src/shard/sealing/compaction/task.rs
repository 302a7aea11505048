//! Runs the segment merges that commands in the shard's log have requested, one at a time. After each merge, it updates
//! the state store (the on-disk B-tree of state rows).
//!
//! Invariants: a shard updates its manifest (the list of its segments) one change at a time, so that a new segment and
//! a merge cannot overwrite each other's update. Unfinished merges are found by comparing the manifest with the layout,
//! which lists the segments that should exist according to the log's commands. A failed merge changes nothing and is
//! reported in the shard's status. A failed fsync is fatal for the node, as it is in the journal.

use std::sync::Arc;
use std::time::Duration;

use logstore::{Journal, Manifest, SegmentSet};

use super::merge;
use crate::runtime::{self, CpuTimeCounter};
use crate::shard::Shard;
use crate::shard::core::ShardCore;
use crate::shard::repair::corrupt_file;
use crate::shard::sealing::failure::{Severity, is_disk_full, severity};
use crate::shard::sealing::permit::YieldingPermit;
use crate::shard::sealing::rate_limit::RateLimiter;
use crate::shard::sealing::{SealingOptions, state_store};
use crate::state::MergedSpan;
use crate::{Error, Result};

/// Fallback interval between checks for due merges. Normally a newly written segment triggers the check. A merge that
/// failed temporarily is retried within this time.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The result of one iteration of the compaction loop.
enum CompactionStepResult {
    /// One merge has finished. More merges may be due.
    Merged,
    /// Do nothing: either no segment merge is due, or the one that is due cannot run now.
    Rest,
    /// This shard can run no more segment merges until the node restarts.
    Over,
}

/// Runs one shard's merges until the shard stops.
pub(crate) async fn run(shard: Arc<Shard>, options: SealingOptions) {
    // If the state store was lost or was out of date at startup, update it now instead of at the next merge.
    catch_up_state_store(&shard, &options).await;
    loop {
        let mut published = std::pin::pin!(shard.core.sealing().segments_published_notifier().notified());
        published.as_mut().enable();
        if shard.core.is_stopped() {
            return;
        }
        let due = next_due_merge(&shard);
        if due.is_none() {
            // No merge is due, so clear any merge error. A repair may have copied the output of the failing merge from
            // a peer.
            report_merge_status(&shard, None);
        }
        let round = match due {
            Some(span) => merge_segment_range(&shard, &options, span).await,
            None if shard.core.rows().has_lost_store() => {
                catch_up_state_store(&shard, &options).await;
                CompactionStepResult::Rest
            }
            None => CompactionStepResult::Rest,
        };
        match round {
            CompactionStepResult::Merged => {}
            CompactionStepResult::Rest => drop(runtime::within(POLL_INTERVAL, published).await),
            CompactionStepResult::Over => return,
        }
    }
}

/// Returns the next range of segments that is due to be merged, if any. A retired shard leaves its merges to its children.
fn next_due_merge(shard: &Shard) -> Option<MergedSpan> {
    shard
        .read(|state, records| merge::next_runnable_merge(state.layout(), records.sealed().manifest()))
        .filter(|_| !shard.is_retired())
}

async fn merge_segment_range(shard: &Arc<Shard>, options: &SealingOptions, span: MergedSpan) -> CompactionStepResult {
    let Some(turn) = options.turns.acquire_preemptible_permit().await else { return CompactionStepResult::Over };
    let mut work = MergeJob::new(shard.core.clone(), shard.journal.clone(), turn, options.bytes_per_second);
    let shown = format!("{span:?}");
    let merging = move || {
        let before = work.merge(&span)?;
        work.update_state_store(&before);
        Ok(())
    };
    match runtime::blocking(move || CpuTimeCounter::new("merge").measure(merging)).await {
        Ok(Ok(())) => {
            tracing::debug!(plan = shown, "merged");
            metrics::counter!("skein_merges_total").increment(1);
            report_merge_status(shard, None);
            CompactionStepResult::Merged
        }
        Ok(Err(error)) => handle_merge_error(shard, &shown, &error),
        Err(_) => CompactionStepResult::Over,
    }
}

async fn catch_up_state_store(shard: &Arc<Shard>, options: &SealingOptions) {
    let sealed = shard.read(|_, records| records.sealed().clone());
    let Some(turn) = options.turns.acquire_preemptible_permit().await else { return };
    let mut work = MergeJob::new(shard.core.clone(), shard.journal.clone(), turn, options.bytes_per_second);
    // Ignore the error, which occurs only if the runtime is stopping.
    let _ = runtime::blocking(move || work.update_state_store(sealed.manifest())).await;
}

fn handle_merge_error(shard: &Shard, plan: &str, error: &Error) -> CompactionStepResult {
    if shard.core.is_stopped() {
        return CompactionStepResult::Over;
    }
    if matches!(error, Error::Log(logstore::Error::Cancelled)) {
        tracing::debug!(plan, "compaction cancelled to install another replica's segments or a repaired segment");
        return CompactionStepResult::Rest;
    }
    report_merge_status(shard, Some(error));
    match (severity(error), error) {
        (Severity::Final, Error::Log(error)) => {
            tracing::error!(plan, %error, "cannot sync the result of a compaction to disk");
            shard.journal.fail(error);
            CompactionStepResult::Over
        }
        (Severity::Passing, error) => {
            let what = if is_disk_full(error) { "not enough disk space for compaction" } else { "compaction failed" };
            tracing::warn!(plan, %error, "{what}; will retry");
            CompactionStepResult::Rest
        }
        (_, error) if corrupt_file(error).is_some() => {
            tracing::warn!(plan, %error, "compaction waits for a corrupt segment to be repaired");
            CompactionStepResult::Rest
        }
        (_, error) => {
            tracing::error!(plan, %error, "compaction of this shard is disabled until the next start");
            CompactionStepResult::Over
        }
    }
}

fn report_merge_status(shard: &Shard, trouble: Option<&Error>) {
    let stuck = if trouble.is_some() { 1.0 } else { 0.0 };
    metrics::gauge!("skein_merge_stuck", "shard" => shard.id().0.to_string()).set(stuck);
    shard.core.sealing().set_merge_error(trouble.map(Error::to_string));
}

/// The state that a merge needs on its blocking thread.
pub(in crate::shard::sealing) struct MergeJob {
    core: Arc<ShardCore>,
    journal: Journal,
    turn: YieldingPermit,
    pacer: RateLimiter,
}

impl MergeJob {
    pub(in crate::shard::sealing) fn new(
        core: Arc<ShardCore>,
        journal: Journal,
        turn: YieldingPermit,
        bytes_per_second: u64,
    ) -> MergeJob {
        MergeJob { core, journal, turn, pacer: RateLimiter::new(bytes_per_second) }
    }

    /// Builds and publishes the merged segment. Returns the previous manifest.
    pub(in crate::shard::sealing) fn merge(&mut self, span: &MergedSpan) -> Result<Manifest> {
        let MergeJob { core, journal, turn, pacer } = self;
        let _nobody_installs = core.sealing().building.read();
        let set = core.read().1.sealed().clone();
        let mut pace = |bytes| yield_and_throttle(turn, pacer, bytes);
        let plan = merge::build_merge_plan(&set, span)?;
        tracing::debug!(%plan, "begun");
        let info =
            merge::write_merged_segment(journal.disk(), &set, (&plan, span), &mut pace, &|| should_continue(core))?;
        metrics::counter!("skein_merged_bytes_total").increment(info.file_bytes);
        publish_manifest(core, journal, |set| set.manifest().merged_by(info, span.asked_at))
    }

    /// Updates the state store (an on-disk cache of the segments' state rows). A failure is only logged, because it
    /// merely slows the next start.
    pub(in crate::shard::sealing) fn update_state_store(&mut self, before: &Manifest) {
        if let Err(error) = self.try_update_store(before)
            && !self.core.is_stopped()
        {
            let shard = self.core.shard().0;
            tracing::warn!(
                shard,
                %error,
                "cannot update the state store; it is a cache, so nothing is lost, but startup will take longer"
            );
        }
    }

    fn try_update_store(&mut self, before: &Manifest) -> Result<()> {
        let MergeJob { core, journal, turn, pacer } = self;
        let _nobody_installs = core.sealing().building.read();
        let set = core.read().1.sealed().clone();
        let mut pace = |bytes| yield_and_throttle(turn, pacer, bytes);
        let mark = state_store::update_store_from_segments(
            journal.disk(),
            core.rows(),
            before,
            &set,
            &mut pace,
            &|| should_continue(core),
            &|store| core.switch_to_store(store),
        )?;
        if mark != set.manifest().store_mark() {
            publish_manifest(core, journal, |set| set.manifest().absorbed(mark))?;
        }
        Ok(())
    }
}

/// Whether a merge should continue. It should not if the shard is stopping, or another replica's segments are about to
/// be installed.
fn should_continue(core: &ShardCore) -> bool {
    !core.is_stopped() && !core.sealing().is_pause_requested()
}

fn yield_and_throttle(turn: &mut YieldingPermit, pacer: &mut RateLimiter, bytes: u64) {
    turn.yield_to_waiters();
    pacer.spend(bytes);
}

/// Publishes a new manifest (the list of segment files), and returns the previous one. The new manifest must describe
/// the same records and state.
fn publish_manifest(
    core: &ShardCore,
    journal: &Journal,
    change: impl FnOnce(&SegmentSet) -> logstore::Result<Manifest>,
) -> Result<Manifest> {
    let _one_at_a_time = core.sealing().publishing.lock();
    let before = core.read().1.sealed().clone();
    let after = before.publish(change(&before)?).inspect_err(|error| {
        if let logstore::Error::Io { operation: "sync", .. } = error {
            // After a failed fsync, it is unknown whether the old or the new manifest would survive a crash. So put the
            // journal into the failed state, which stops it.
            journal.fail(error);
        }
    })?;
    core.switch_to_compacted_segments(Arc::new(after));
    core.sealing().segments_published_notifier().notify_waiters();
    Ok(before.manifest().clone())
}
