//! Carries an erasure to the shards that its request did not reach, because a shard or the request's node failed.
//!
//! Invariants:
//!
//! - From format level 12, a request leaves a mark in the cluster metadata before it proposes anything, and removes it
//!   once every shard has accepted the erasure. The leader of the metadata's shard repeats the erasures whose marks stay.
//! - A request that succeeds leaves no mark, so an erasure is repeated only where its caller would have to repeat it.
//! - An erasure counts as pending while it has a mark, and while the deletion that asks for it is unfinished.

use std::sync::Weak;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join;
use logstore::id::{ConversationId, LogIndex, ShardId, TimeMs, UserId};
use sequencer::Level;
use sequencer::state::{AccountStatus, Erasure, StateView};

use super::erasure::{ErasureStatus, PendingErasure, erase_on_all_shards};
use crate::all_shards::on_all_shards;
use crate::service::{ServiceContext, moderation};
use crate::{Code, RequestError};

/// A mark is named `erasing/USER`, and holds the time at which it was written.
const MARK_PREFIX: &str = "erasing/";
/// A mark usually exists for milliseconds. Most of the items that the metadata can hold are left to others.
const MARKS_MAX: usize = 256;
/// How long the other shards wait for the mark, if the metadata's shard is unreachable.
const MARK_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the marks are read. One that two polls find belongs to no running request, or to a slow one.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Starts a user's erasure on every shard. If that fails, the server goes on trying.
pub(super) async fn erase_with_recovery(core: &ServiceContext, user: UserId) -> Result<(), RequestError> {
    if core.sequencer.level() < Level::TWELFTH {
        return erase_everywhere(core, user).await;
    }
    if marks(core).iter().filter(|(other, _)| *other != user).count() >= MARKS_MAX {
        return Err(RequestError::later(Code::Busy, "too many erasures are being started", POLL_INTERVAL));
    }
    let marking = write_mark(core, user).shared();
    let _ = tokio::time::timeout(MARK_TIMEOUT, marking.clone()).await;
    // A shard that is out of space refuses the mark, but not the erasure, which then needs none.
    let (erased, _) = join(erase_everywhere(core, user), marking).await;
    erased?;
    remove_mark(core, user).await
}

/// The erasures that have not reached every shard yet.
pub(super) fn marked_erasures(core: &ServiceContext) -> Vec<PendingErasure> {
    let shard = core.sequencer.metadata_shard().id();
    marks(core).into_iter().map(|(user, asked)| waiting_for("shards", shard, user, asked)).collect()
}

/// The erasure that the deletion of a user's account has yet to start.
pub(super) async fn erasure_after_deletion(
    core: &ServiceContext,
    user: UserId,
) -> Result<Option<PendingErasure>, RequestError> {
    let (home, log) = (core.home_shard_of(user), ConversationId::system(user));
    let asked = |state: &StateView<'_>| {
        state.unfinished().begun_at(log)?;
        let erases = state.user(user)?.person().standing == AccountStatus::Leaving { erase: true };
        Some(state.conversation(log).filter(|_| erases)?.last_time)
    };
    Ok(home.look(asked).await?.map(|asked| waiting_for("deletion", home.id(), user, asked)))
}

/// Repeats the marked erasures while this node leads the metadata's shard, until the services are dropped.
pub(in crate::service) async fn run_erasure_recovery(core: Weak<ServiceContext>) {
    let mut known = Vec::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(core) = core.upgrade() else { return };
        let leads = core.sequencer.metadata_shard().local().is_some_and(|shard| shard.leads());
        let found = if leads && !core.sequencer.is_read_only() { marks(&core) } else { Vec::new() };
        for (user, asked) in found.clone() {
            if known.contains(&(user, asked))
                && let Err(fault) = repeat(&core, user, asked).await
            {
                tracing::warn!(%user, %fault, "cannot start an erasure on every shard; will retry");
            }
        }
        known = found;
    }
}

async fn repeat(core: &ServiceContext, user: UserId, asked: TimeMs) -> Result<(), RequestError> {
    // While a shard is unreachable, each repetition would only make the others rewrite their files again.
    on_all_shards(&core.sequencer, |shard| shard.read_barrier()).await?;
    if !marks(core).contains(&(user, asked)) {
        return Ok(());
    }
    erase_everywhere(core, user).await?;
    remove_mark(core, user).await
}

async fn erase_everywhere(core: &ServiceContext, user: UserId) -> Result<(), RequestError> {
    // An unreachable shard must not keep the others from erasing.
    let held = moderation::erase_held_copies(core, user);
    let (held, erased) = join(held, erase_on_all_shards(core, user)).await;
    erased.and(held)
}

async fn write_mark(core: &ServiceContext, user: UserId) -> Result<(), RequestError> {
    let (name, now) = (mark_name(user), core.sequencer.clock().now().0.to_string());
    Ok(core.sequencer.tell(&name, Some(&now)).await?)
}

async fn remove_mark(core: &ServiceContext, user: UserId) -> Result<(), RequestError> {
    Ok(core.sequencer.tell(&mark_name(user), None).await?)
}

fn mark_name(user: UserId) -> String {
    format!("{MARK_PREFIX}{}", user.0)
}

fn marks(core: &ServiceContext) -> Vec<(UserId, TimeMs)> {
    let parse = |(name, time): (&str, &str)| {
        Some((UserId(name.strip_prefix(MARK_PREFIX)?.parse().ok()?), TimeMs(time.parse().ok()?)))
    };
    core.sequencer.facts().iter().filter_map(parse).collect()
}

fn waiting_for(step: &'static str, shard: ShardId, user: UserId, asked: TimeMs) -> PendingErasure {
    let erasure = Erasure { user, upto: LogIndex(0), asked };
    PendingErasure { status: ErasureStatus { shard, erasure, waits_for: step }, nodes: Vec::new() }
}
