//! Chooses the segments that must be rewritten to drop removed data, because no merge is about to drop it.
//!
//! Invariants: no rewrite is proposed while a compaction is in progress. A segment is rewritten at most once per batch of
//! the [`RemovalSchedule`], however many messages are recalled meanwhile. The exceptions are an erasure and an operator's
//! request, which trigger a rewrite at once. Otherwise the segments are scanned once in the schedule's lag, which
//! also finds the messages that have expired in an idle shard.

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{LogIndex, SegmentOrdinal, TimeMs};

use super::drops::{self, SegmentAwaitingRewrite};
use super::schedule::RemovalSchedule;
use super::{expiry, merge, quotes, redactions};
use crate::shard::Shard;
use crate::shard::core::ShardCore;
use crate::shard::sealing::erasure;
use crate::state::Layout;
use crate::{Command, Result, runtime};

/// Maximum number of segment rewrites proposed in one batch. Each batch is followed by a single `Seal` command.
const REWRITES_PER_BATCH_MAX: usize = 64;

/// Decides when to rewrite one shard's segments to drop removed data.
pub(in crate::shard::sealing) struct RewriteScheduler {
    schedule: RemovalSchedule,
    seen: Option<(ManifestStateAtLastScan, TimeMs)>,
    waiting: Vec<SegmentAwaitingRewrite>,
}

/// The state of the manifest when the segments were last scanned for removed data. The scan's result is outdated once
/// this changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ManifestStateAtLastScan {
    sealed: SegmentOrdinal,
    carried: LogIndex,
}

impl RewriteScheduler {
    pub(in crate::shard::sealing) fn new(schedule: RemovalSchedule) -> RewriteScheduler {
        RewriteScheduler { schedule, seen: None, waiting: Vec::new() }
    }

    /// Returns the commands to propose now: the segment rewrites that are due, followed by a `Seal` command. The `Seal`
    /// writes the rewrite requests to a segment, which must happen before the rewrites can run.
    pub(in crate::shard::sealing) async fn due_commands(&mut self, shard: &Shard, now: TimeMs) -> Result<Vec<Command>> {
        let sealing = shard.core.sealing();
        let is_forced = sealing.is_compacting();
        let old = TimeMs(now.0.saturating_sub(self.schedule.batch().as_millis() as u64));
        // A removal that is dated in the future was made under a wrong clock, and must not wait for that date.
        let has_waited = |since: TimeMs| since <= old || since > shard.now();
        let is_due = |waiting: &&SegmentAwaitingRewrite| waiting.erasure || is_forced || has_waited(waiting.since);
        let is_erasing = shard.read(|state, _| !state.erasures().list().is_empty());
        let is_urgent = is_forced || is_erasing || self.waiting.iter().any(|waiting| is_due(&waiting));
        self.rescan_if_outdated(shard, now, is_urgent).await?;
        let due: Vec<&SegmentAwaitingRewrite> =
            self.waiting.iter().filter(is_due).take(REWRITES_PER_BATCH_MAX).collect();
        if is_forced && due.is_empty() && !has_unfinished_compaction(shard) {
            sealing.finish_manual_compaction();
        }
        Ok(build_rewrite_commands(shard, &due, is_forced))
    }

    async fn rescan_if_outdated(&mut self, shard: &Shard, now: TimeMs, is_urgent: bool) -> Result<()> {
        let seen = shard.read(|_, records| {
            let manifest = records.sealed().manifest();
            ManifestStateAtLastScan { sealed: manifest.last(), carried: manifest.carried() }
        });
        let is_recent = |at: TimeMs| u128::from(now.0.abs_diff(at.0)) < self.schedule.lag().as_millis();
        if self.seen.is_some_and(|(before, at)| (before == seen || !is_urgent) && is_recent(at)) {
            return Ok(());
        }
        (self.waiting, self.seen) = (find_pending_drops(shard).await?, Some((seen, now)));
        Ok(())
    }
}

/// Returns the segments whose files still contain data that has been logically removed. Reads files on a blocking
/// thread.
pub(in crate::shard::sealing) async fn find_pending_drops(shard: &Shard) -> Result<Vec<SegmentAwaitingRewrite>> {
    let batch_ms = shard.merge_when.removal.batch().as_millis() as u64;
    let (core, overdue) = (shard.core.clone(), TimeMs(shard.confirmed_now().0.saturating_sub(batch_ms)));
    runtime::run_blocking(shard.id(), move || find_droppable_data_blocking(&core, overdue)).await
}

/// Finds the data that compaction can drop. Messages that had expired by `overdue` count even if nothing has been sealed
/// since. Unlike [`find_pending_drops`], it blocks the calling thread.
pub(in crate::shard::sealing) fn find_droppable_data_blocking(
    core: &ShardCore,
    overdue: TimeMs,
) -> Result<Vec<SegmentAwaitingRewrite>> {
    let (set, layout) = segments_and_layout(core);
    let mut waiting = find_removed_data_still_in_segments(core, &set, &layout)?;
    let after = core.sealing().redactions_planned_upto();
    let done_upto = redactions::add_segments_with_redacted_data(&set, &layout, after, false, &mut waiting)?;
    core.sealing().record_redactions_planned_upto(done_upto);
    if core.sealing().may_hold_quoted_texts() && quotes::add_segments_with_quoted_texts(&set, &layout, &mut waiting)? {
        core.sealing().record_quoted_texts_planned();
    }
    expiry::add_segments_with_expired_bodies(&set, &layout, overdue, &mut waiting)?;
    Ok(waiting.into_values().collect())
}

/// Whether a segment of this replica still holds erased users' data. Data that a planned compaction will drop counts as
/// present until that compaction has run. This function reads files.
pub(crate) fn segments_hold_erased_data(core: &ShardCore) -> Result<bool> {
    let (set, layout) = segments_and_layout(core);
    let waiting =
        find_removed_data_still_in_segments(core, &set, &merge::layout_of_finished_merges(&layout, set.manifest()))?;
    Ok(waiting.values().any(|waiting| waiting.erasure))
}

fn segments_and_layout(core: &ShardCore) -> (Arc<SegmentSet>, Layout) {
    let (state, records) = &*core.read();
    (records.sealed().clone(), state.layout().clone())
}

fn find_removed_data_still_in_segments(
    core: &ShardCore,
    set: &SegmentSet,
    layout: &Layout,
) -> Result<BTreeMap<SegmentOrdinal, SegmentAwaitingRewrite>> {
    let of_user = |user| {
        core.read_state_blocking(|state| {
            state.conversations_of(user).into_iter().map(|(conversation, _)| conversation).collect()
        })
    };
    let (open, clean) = (erasure::erasures_pending_locally(core), core.sealing().erasure().clean_segments());
    let mut waiting = drops::find_pending_drops(set, layout, (&open, clean), &of_user)?;
    if !core.read().0.erasures().list().is_empty() {
        let after = core.sealing().erasure().clean_upto();
        redactions::add_segments_with_redacted_data(set, layout, after, true, &mut waiting)?;
    }
    Ok(waiting)
}

/// Whether any compaction plan has not run yet.
fn has_unfinished_compaction(shard: &Shard) -> bool {
    shard.read(|state, records| merge::unfinished_merges(state.layout(), records.sealed().manifest()).next().is_some())
}

/// Builds the commands that rewrite the segments listed in `due`. A rewrite drops all data whose removal has been
/// recorded in a segment so far. If earlier merges are unfinished, no rewrite is built. The result is then a `Seal`
/// command if all those merges are waiting for one, and otherwise empty.
fn build_rewrite_commands(shard: &Shard, due: &[&SegmentAwaitingRewrite], is_forced: bool) -> Vec<Command> {
    if due.is_empty() && !is_forced {
        return Vec::new();
    }
    let recently = TimeMs(shard.now().0.saturating_sub(shard.merge_when.removal.lag().as_millis() as u64));
    shard.read(|state, records| {
        let manifest = records.sealed().manifest();
        if merge::unfinished_merges(state.layout(), manifest).next().is_some() {
            return if merge::all_merges_wait_for_seal(state.layout(), manifest) {
                vec![Command::Seal]
            } else {
                Vec::new()
            };
        }
        if due.is_empty() {
            return Vec::new();
        }
        // A rewrite drops the messages that had expired by its seal, so it needs a new one if the shard has been idle.
        let is_outdated = manifest.segments().last().is_some_and(|newest| newest.log_time < recently);
        let first_seal = (is_outdated && !is_forced).then_some(Command::Seal);
        let drops = SegmentOrdinal(state.generation() - u64::from(first_seal.is_none()));
        let rewrite = |waiting: &&SegmentAwaitingRewrite| {
            let span = manifest.segments()[manifest.position(waiting.segment)?].span;
            Some(Command::Merge { first: span.first, last: span.last, level: span.level, drops })
        };
        first_seal.into_iter().chain(due.iter().filter_map(rewrite)).chain([Command::Seal]).collect()
    })
}
