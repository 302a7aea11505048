//! The background job that fills the place index with the member rows that are older than it, and then puts it to use.
//!
//! ```text
//!   each shard's leader:       Off ──▶ Filling ──reports its members, waits for their home shards──▶ Filled
//!   the first shard's leader:  all shards are Filled ──▶ sets every shard to InUse, its own last
//!
//!   a child's leader:          Refilling ──reports its members, waits for their home shards──▶ InUse
//!   the first shard's leader:  all shards are InUse ──▶ sends ForgetParents to every shard, its own last
//! ```
//!
//! Invariants:
//!
//! - The scan of a shard's members begins after the shard has started to report new ones, so no member is missed.
//! - The only progress that is kept is each shard's stage. Every step can be repeated, so a new leader starts its
//!   shard's stage over.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use sequencer::state::{EffectWait, PlaceIndexStage};
use sequencer::{Command, Level, PlaceIndexStep, ProposalError, Sequencer, Shard, ShardHandle};

use crate::outcome::accepted;
use crate::scheduling::concurrent::try_concurrently;
use crate::{RequestError, yield_now};

/// How often a node checks whether it has work to do on the index.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The same while the index is being built.
const BUSY_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The number of shards that a node works on at once. They share the journal's syncs.
const CONCURRENT_SHARDS: usize = 32;
/// The number of users per command. The command takes 8 KiB.
const USERS_PER_COMMAND: usize = 1024;
/// The number of users that a shard reports before it waits for their home shards. This keeps the shard's outboxes far
/// below their limit, at which clients' requests would be refused.
const USERS_IN_FLIGHT_MAX: usize = 16 * USERS_PER_COMMAND;

/// Does this node's part in building the index, until the sequencer is dropped.
pub(crate) async fn build_place_index(sequencer: Weak<Sequencer>) {
    loop {
        let Some(sequencer) = sequencer.upgrade() else { return };
        // A shard that is not upgraded yet would refuse the reports, and they would hold up the effects behind them.
        let may_build = sequencer.uses_place_index() && sequencer.level() >= Level::SIXTH;
        let is_busy = may_build && work_on_led_shards(&sequencer).await;
        drop(sequencer);
        tokio::time::sleep(if is_busy { BUSY_CHECK_INTERVAL } else { IDLE_CHECK_INTERVAL }).await;
    }
}

/// Takes the next steps on the shards that this node leads. Returns whether any of them had work left.
async fn work_on_led_shards(sequencer: &Sequencer) -> bool {
    let mut unfinished = sequencer.local_replicas();
    unfinished.retain(|shard| {
        shard.leads() && (stage_of(shard) != PlaceIndexStage::InUse || has_parents_to_forget(sequencer, shard))
    });
    let is_busy = !unfinished.is_empty();
    let work = |shard: Arc<Shard>| async move {
        if let Err(error) = work_on_shard(sequencer, &shard).await {
            tracing::debug!(shard = %shard.id(), %error, "cannot build the place index now; will retry");
        }
    };
    stream::iter(unfinished).for_each_concurrent(CONCURRENT_SHARDS, work).await;
    is_busy
}

async fn work_on_shard(sequencer: &Sequencer, shard: &Shard) -> Result<(), RequestError> {
    if stage_of(shard) == PlaceIndexStage::Off {
        accepted(shard.execute(advance_to(PlaceIndexStage::Filling)).await)?;
    }
    if stage_of(shard) == PlaceIndexStage::Filling {
        report_members(shard).await?;
        accepted(shard.execute(advance_to(PlaceIndexStage::Filled)).await)?;
    }
    if stage_of(shard) == PlaceIndexStage::Refilling {
        report_members(shard).await?;
        accepted(shard.execute(advance_to(PlaceIndexStage::InUse)).await)?;
    }
    if sequencer.metadata_shard().id() == shard.id() { coordinate(sequencer, shard).await } else { Ok(()) }
}

/// Whether `shard` is the first shard, and the index has not caught up with every split.
fn has_parents_to_forget(sequencer: &Sequencer, shard: &Shard) -> bool {
    let splits = sequencer.shard_table().splits().len();
    sequencer.metadata_shard().id() == shard.id()
        && shard.look_in_memory(|state, _| usize::from(state.indexed_splits()) < splits) == Some(true)
}

/// Reports every user who has a member row on the shard, and waits until their home shards have recorded that.
async fn report_members(shard: &Shard) -> Result<(), RequestError> {
    let (mut scan, mut in_flight) = (shard.survey(), 0);
    while let Some(mut users) = scan.next().await? {
        users.sort_unstable();
        users.dedup();
        for some in users.chunks(USERS_PER_COMMAND) {
            accepted(shard.execute(Command::PlaceIndex(PlaceIndexStep::Backfill(some.to_vec()))).await)?;
        }
        in_flight += users.len();
        if in_flight >= USERS_IN_FLIGHT_MAX {
            wait_for_queued_effects(shard).await?;
            in_flight = 0;
        }
        yield_now().await;
    }
    wait_for_queued_effects(shard).await
}

/// Waits until the effects (messages to other shards) that the shard has queued so far are applied. The wait lasts as
/// long as this node leads the shard, because starting the scan over would only queue more.
async fn wait_for_queued_effects(shard: &Shard) -> Result<(), RequestError> {
    shard.read_barrier().await?;
    let mut wait = shard.read(|state, _| EffectWait::begin(state, None));
    while shard.wait_for(IDLE_CHECK_INTERVAL, |state| wait.is_over(state).then_some(())).await.is_none() {
        if !shard.leads() || shard.is_stopped() || shard.is_retired() {
            return Err(ProposalError::NotLeading.into());
        }
    }
    Ok(())
}

/// Takes the step that needs all shards of one table, if they are ready. The first shard comes last, so that its leader
/// repeats this until every other shard is done. No command is passed on to a child, which has yet to report.
async fn coordinate(sequencer: &Sequencer, first: &Shard) -> Result<(), RequestError> {
    let (table, mut others) = (sequencer.shard_table(), Vec::new());
    for id in table.live() {
        let Some(shard) = sequencer.handle(id).filter(|_| id != first.id()) else { continue };
        others.push((&**shard, shard.look(|state| state.place_index()).await?));
    }
    match stage_of(first) {
        PlaceIndexStage::Filled if others.iter().all(|(_, stage)| *stage >= PlaceIndexStage::Filled) => {
            others.retain(|(_, stage)| *stage == PlaceIndexStage::Filled);
            execute_on_all(first, &others, advance_to(PlaceIndexStage::InUse)).await?;
            tracing::info!("the place index is complete: connections now subscribe only to their users' shards");
        }
        PlaceIndexStage::InUse
            if has_parents_to_forget(sequencer, first)
                && others.iter().all(|(_, stage)| *stage == PlaceIndexStage::InUse) =>
        {
            let splits = table.splits().len() as u16;
            execute_on_all(first, &others, Command::PlaceIndex(PlaceIndexStep::ForgetParents { splits })).await?;
            tracing::info!(splits, "the place index has caught up with the splits");
        }
        _ => {}
    }
    Ok(())
}

async fn execute_on_all(
    first: &Shard,
    others: &[(&ShardHandle, PlaceIndexStage)],
    command: Command,
) -> Result<(), RequestError> {
    let commands: Vec<_> = others.iter().map(|(shard, _)| shard.execute(command.clone()).map(accepted)).collect();
    try_concurrently(commands).await?;
    accepted(first.execute(command).await).map(drop)
}

fn stage_of(shard: &Shard) -> PlaceIndexStage {
    shard.read(|state, _| state.place_index())
}

fn advance_to(stage: PlaceIndexStage) -> Command {
    Command::PlaceIndex(PlaceIndexStep::Advance(stage))
}
