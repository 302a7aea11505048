//! Proposes `Merge` when enough segments of one level are adjacent, or when a segment holds data that is due to be
//! dropped.
//!
//! Invariants: a shard has only one merge in progress at a time. A merge is in progress from when it is proposed until
//! this replica has run it. Recent segments, whose message ids are still kept for deduplication, are not merged, so
//! startup does not have to read a large segment to reload those ids.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use logstore::Manifest;
use logstore::id::SegmentOrdinal;
use logstore::merge::MergePolicy;
use logstore::segment::{Level, SegmentInfo};

use super::key_uploads::KeyUploadExpiry;
use super::rewrites::{self, RewriteScheduler};
use super::schedule::RemovalSchedule;
use super::{merge, orphans};
use crate::runtime::Instant;
use crate::shard::{CompactPlan, Shard};
use crate::state::{Layout, MergedSpan, ShardState};
use crate::{Clock, Command, Outcome, Result, runtime};

/// Maximum time between checks for segment merges that are due. A check normally runs when a new segment is published.
/// The periodic check also lets a new leader find merges that the previous leader left undone.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The policy for merging and rewriting a node's segments.
#[derive(Clone)]
pub(crate) struct CompactionPolicy {
    policy: MergePolicy,
    pub(crate) removal: RemovalSchedule,
    clock: Arc<dyn Clock>,
}

impl CompactionPolicy {
    /// Creates a policy that merges `merge_inputs` segments at a time.
    pub(crate) fn new(merge_inputs: usize, drop_within: Duration, clock: Arc<dyn Clock>) -> CompactionPolicy {
        let inputs_max = Layout::INPUTS_MAX as usize;
        let policy = MergePolicy {
            seals_min: merge_inputs.clamp(2, inputs_max),
            seals_max: inputs_max,
            ..MergePolicy::default()
        };
        CompactionPolicy { policy, removal: RemovalSchedule { drop_within }, clock }
    }
}

/// Proposes segment merges and rewrites for one shard, according to the policy `when`, until the shard stops.
pub(crate) async fn run(shard: Arc<Shard>, when: CompactionPolicy) {
    let mut rewrites = RewriteScheduler::new(when.removal);
    let mut key_uploads = KeyUploadExpiry::default();
    let mut next_search = Instant::runtime_now() + when.removal.lag();
    loop {
        let mut published = pin!(shard.core.sealing().segments_published_notifier().notified());
        published.as_mut().enable();
        if shard.core.is_stopped() {
            return;
        }
        // An operator's request is known only to the replica that received it, which forwards its proposals.
        if (shard.leads() || shard.core.sealing().is_compacting()) && !shard.is_retired() {
            let commands = next_compaction_commands(&shard, &mut rewrites, &when).await;
            // This comes second, so that it sees every erasure that the commands carry out.
            shard.hold_segments_for_search();
            for command in commands {
                propose_compaction(&shard, command).await;
            }
        }
        if Instant::runtime_now() >= next_search && shard.leads() && !shard.is_retired() {
            next_search = Instant::runtime_now() + remove_orphans(&shard, when.removal).await;
            if let Err(error) = key_uploads.run(&shard).await
                && !shard.is_stopping()
            {
                tracing::warn!(shard = shard.id().0, %error, "cannot remove expired uploads to key logs; will retry");
            }
        }
        let _ = runtime::within(POLL_INTERVAL.min(when.removal.lag()), published).await;
    }
}

/// Removes the edits and reactions of messages that are gone. Returns the time until that is due again.
async fn remove_orphans(shard: &Shard, schedule: RemovalSchedule) -> Duration {
    if shard.level() < crate::Level::ELEVENTH {
        return schedule.search();
    }
    match orphans::remove(shard).await {
        Ok(true) => schedule.search(),
        Ok(false) => Duration::ZERO,
        Err(_) if shard.is_stopping() || !shard.leads() => Duration::ZERO,
        Err(error) => {
            tracing::warn!(shard = shard.id().0, %error, "cannot remove the edits and reactions of removed messages");
            schedule.lag()
        }
    }
}

/// The commands to propose next: a merge if one is due, and otherwise the segment rewrites that are due.
async fn next_compaction_commands(
    shard: &Shard,
    rewrites: &mut RewriteScheduler,
    when: &CompactionPolicy,
) -> Vec<Command> {
    let merge = shard.read(|state, records| due_merge_command(state, records.sealed().manifest(), &when.policy));
    if let Some(merge) = merge {
        // A merge cannot start until the next `Seal` command has been applied. If an operator is waiting for this
        // compaction, propose that command now.
        let seal = shard.core.sealing().is_compacting().then_some(Command::Seal);
        return [merge].into_iter().chain(seal).collect();
    }
    match rewrites.due_commands(shard, when.clock.now()).await {
        Ok(commands) => commands,
        Err(error) => {
            tracing::warn!(shard = shard.id().0, %error, "cannot scan for removed records to compact");
            Vec::new()
        }
    }
}

/// Lists compaction plans for operators: plans already in the Raft log, merges that the policy would propose now, and
/// rewrites that would drop removed data.
pub(crate) async fn compact_plans(shard: &Shard) -> Result<Vec<CompactPlan>> {
    let waiting = rewrites::find_pending_drops(shard).await?;
    Ok(shard.read(|state, records| {
        let (layout, manifest) = (state.layout(), records.sealed().manifest());
        let asked =
            merge::unfinished_merges(layout, manifest).map(|span| SealRange::from_merged_segment_range(span, true));
        let mut spans: Vec<SealRange> = asked.collect();
        let by_policy = due_merge_command(state, manifest, &shard.merge_when.policy)
            .and_then(|command| SealRange::from_merge_command(&command));
        let drops = SegmentOrdinal(state.generation() - 1);
        let rewrites = waiting.iter().filter_map(|waiting| {
            let span = manifest.segments()[manifest.position(waiting.segment)?].span;
            Some(SealRange { first: span.first, last: span.last, level: span.level, drops, asked: false })
        });
        for span in by_policy.into_iter().chain(rewrites) {
            if !spans.iter().any(|other| other.first <= span.first && span.last <= other.last) {
                spans.push(span);
            }
        }
        spans.iter().map(|span| span.to_compact_plan(manifest)).collect()
    }))
}

/// A range of consecutive segments to be merged into one, given by their seal numbers. A seal is a numbered flush of
/// journal entries to a segment file.
struct SealRange {
    first: SegmentOrdinal,
    last: SegmentOrdinal,
    level: Level,
    drops: SegmentOrdinal,
    asked: bool,
}

impl SealRange {
    fn from_merged_segment_range(span: &MergedSpan, asked: bool) -> SealRange {
        SealRange { first: span.first, last: span.last, level: span.level, drops: span.drops, asked }
    }

    fn from_merge_command(command: &Command) -> Option<SealRange> {
        let Command::Merge { first, last, level, drops } = *command else { return None };
        Some(SealRange { first, last, level, drops, asked: false })
    }

    fn to_compact_plan(&self, manifest: &Manifest) -> CompactPlan {
        let within = |info: &&SegmentInfo| info.span.first >= self.first && info.span.last <= self.last;
        let inputs: Vec<_> = manifest.segments().iter().filter(within).collect();
        let SealRange { first, last, level, drops, asked } = *self;
        let bytes = inputs.iter().map(|info| info.file_bytes).sum();
        CompactPlan { shard: manifest.shard(), first, last, inputs: inputs.len(), bytes, level, drops, asked }
    }
}

async fn propose_compaction(shard: &Shard, command: Command) {
    let shown = format!("{command:?}");
    match shard.execute(command).await {
        Ok(Outcome::Done) => tracing::debug!(shard = shard.id().0, command = shown, "compaction requested"),
        Ok(outcome) => tracing::warn!(shard = shard.id().0, command = shown, ?outcome, "compaction request refused"),
        // The leader considers this compaction again after the next segment file is written.
        Err(why) => tracing::debug!(shard = shard.id().0, command = shown, ?why, "cannot propose a compaction now"),
    }
}

fn due_merge_command(state: &ShardState, manifest: &Manifest, policy: &MergePolicy) -> Option<Command> {
    if merge::unfinished_merges(state.layout(), manifest).next().is_some() {
        return None;
    }
    let window = state.window_parts().first().map_or(state.generation(), |part| part.generation);
    let old = manifest.segments().partition_point(|info| info.span.last < SegmentOrdinal(window));
    let (places, level) =
        policy_for_layout(policy, state.layout().spans().len()).choose(&manifest.segments()[..old])?;
    let inputs = &manifest.segments()[places];
    let (first, last) = (inputs.first()?.span.first, inputs.last()?.span.last);
    Some(Command::Merge { first, last, level, drops: SegmentOrdinal(state.generation() - 1) })
}

/// The policy for a shard whose layout has `spans` ranges. A full layout would refuse every merge and rewrite, so once
/// it is half full, large segments are merged at every compaction level.
fn policy_for_layout(policy: &MergePolicy, spans: usize) -> MergePolicy {
    let level_max = if spans < Layout::SPANS_MAX / 2 { policy.level_max } else { Level(u8::MAX) };
    MergePolicy { level_max, ..policy.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_half_full_layout_lifts_the_highest_compaction_level() {
        let (policy, half) = (MergePolicy::default(), Layout::SPANS_MAX / 2);
        assert_eq!(policy_for_layout(&policy, half - 1), policy);
        assert_eq!(policy_for_layout(&policy, half), MergePolicy { level_max: Level(u8::MAX), ..policy });
    }
}
