//! Carries out the first split of the cluster map's queue, from the parent's leader.
//!
//! ```text
//!   all prepared --> seal, wait for the copies --> hold --> Retire --> SetTable at every other shard --> ended
//!                              '---------------------'--> Cancel: the split starts again, or is dropped
//! ```
//!
//! Invariants:
//!
//! - Every step follows from the map and the parent's state, so any later leader continues. After `Retire`, so does any
//!   replica of the parent.
//! - The parent is deleted only after every shard has the new table, and each of the children's first replicas exists or
//!   has been replaced. Until then, a replica that has missed `Retire` can catch up from it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use logstore::id::{NodeId, ShardId};

use super::requests::update_map_infallible;
use super::{Membership, RETRY_DELAY};
use crate::cluster::plants::{InjectedBug, is_planted};
use crate::cluster::split::first_child_replica;
use crate::cluster::{ClusterMap, PlannedSplit, ReplicaRole, SplitStage};
use crate::node::route::ShardRouter;
use crate::runtime::{self, Instant};
use crate::shard::Shard;
use crate::{Command, Outcome, Refusal, SplitStep};

/// How long the parent may turn work away while its outboxes run empty.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// The interval between checks of the outboxes and of the copies.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The hold begins once less than this is unsealed, because the rest is sealed and copied while senders wait.
const UNSEALED_BYTES_MAX: u64 = 1 << 20;
/// If the load keeps more unsealed, the hold begins after this many seals.
const SEALS_MAX: usize = 8;
/// How long an attempt waits for a replica that does not answer. The parent serves meanwhile, but does not compact.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The same for a replica that answers, but has not copied the latest seal.
const COPY_WAIT_MAX: Duration = Duration::from_secs(60);
/// The delay after a failed attempt, which may have cost senders a hold.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(5);
/// How long the followers of a retired parent leave the remaining steps to its leader.
const FOLLOWER_DELAY: Duration = Duration::from_secs(1);

/// The first split of the queue, on a node that runs its parent.
struct Splitter<'a> {
    membership: &'a Membership,
    meta: &'a Shard,
    router: &'a ShardRouter,
    map: &'a ClusterMap,
    split: &'a PlannedSplit,
    parent: &'a Shard,
}

impl Membership {
    /// Advances the first split whenever this node has a replica of its parent. Runs forever.
    pub(super) async fn split_shards(&self, meta: &Shard) {
        let router = self.until(|| self.replicas.router()).await;
        // The shards that are known to have the table of a split, by its number.
        let mut rerouted = BTreeSet::new();
        loop {
            let with_parent =
                |map: Arc<ClusterMap>| Some((self.replicas.get(map.splits().waiting.first()?.parent)?, map));
            let (parent, map) = self.until(|| self.placed_map().and_then(with_parent)).await;
            let split = &map.splits().waiting[0];
            rerouted.retain(|(number, _)| *number == split.number);
            let splitter = Splitter { membership: self, meta, router, map: &map, split, parent: &parent };
            if parent.leads() && !parent.is_retired() {
                splitter.lead().await;
            }
            if parent.is_retired() {
                splitter.finish(&mut rerouted).await;
            }
            runtime::sleep(RETRY_DELAY).await;
        }
    }
}

impl Splitter<'_> {
    async fn lead(&self) {
        match self.split.stage {
            SplitStage::Copying if self.map.is_prepared(self.split) && self.are_effects_flowing().await => {
                update_map_infallible(self.meta, |map| map.with_retiring(self.split.number)).await;
            }
            SplitStage::Retiring => self.attempt().await,
            SplitStage::Cancelling => self.cancel().await,
            SplitStage::Copying | SplitStage::Finishing => {}
        }
    }

    /// Whether the effects that wait now are delivered within a hold's time. If not, a hold would be in vain.
    async fn are_effects_flowing(&self) -> bool {
        let last: Vec<_> = self
            .parent
            .read(|state, _| state.outbox_targets().into_iter().map(|to| (to, state.last_effect_for(to))).collect());
        let are_delivered = || self.parent.read(|state, _| last.iter().all(|(to, upto)| state.has_carried(*to, *upto)));
        poll_until(Instant::runtime_now() + HOLD_MAX, are_delivered).await
    }

    async fn attempt(&self) {
        let retired = async {
            self.seal_and_copy().await?;
            self.hold_and_retire().await
        };
        if let Err(why) = retired.await
            && self.parent.leads()
            && !self.parent.is_retired()
        {
            tracing::warn!(shard = self.parent.id().0, "the split of a shard is put off, because {why}");
            self.cancel().await;
            runtime::sleep(ATTEMPT_INTERVAL).await;
        }
    }

    /// Leaves so little to seal and to copy that the pause depends on neither the shard's size nor its load.
    async fn seal_and_copy(&self) -> Result<(), String> {
        for _ in 0..SEALS_MAX {
            let seal = self.parent.seal().await.map_err(|error| error.to_string())?;
            for node in self.nodes() {
                self.until_copied(node, seal).await?;
            }
            if self.parent.core.unsealed_bytes() < UNSEALED_BYTES_MAX {
                break;
            }
        }
        Ok(())
    }

    async fn until_copied(&self, node: NodeId, seal: u64) -> Result<(), String> {
        let handle = self.router.handle(self.parent.id()).ok_or("this node does not know the shard")?;
        let began = Instant::runtime_now();
        let mut answered_at = began;
        loop {
            if !self.membership.placed_map().is_some_and(|map| self.is_first_in(&map) && map.is_prepared(self.split)) {
                return Err("it was cancelled, or the shard must move first".to_owned());
            }
            match handle.copied_upto_on(node).await {
                Some(copied) if copied >= seal => return Ok(()),
                Some(_) if answered_at - began >= COPY_WAIT_MAX => {
                    return Err(format!("node {node} is slow to copy it"));
                }
                Some(_) => answered_at = Instant::runtime_now(),
                None if is_planted(InjectedBug::RetireWithoutAllVoters) => return Ok(()),
                None if Instant::runtime_now() - answered_at < SILENCE_MAX => {}
                None => return Err(format!("its replica on node {node} does not answer")),
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    async fn hold_and_retire(&self) -> Result<(), String> {
        let (number, epoch) = (self.split.number, self.map.shard_table().epoch() + 1);
        let retire = Command::Split(SplitStep::Retire { number, epoch, nodes: self.nodes() });
        let (_hold, deadline) = (self.parent.hold(), Instant::runtime_now() + HOLD_MAX);
        while self.parent.leads()
            && poll_until(deadline, || self.parent.read(|state, _| state.outbox_targets().is_empty())).await
        {
            match self.parent.execute(retire.clone()).await {
                Ok(Outcome::Done) => return Ok(()),
                // An entry that was in flight when the hold began has added effects.
                Ok(Outcome::Refused(Refusal::Retry)) => {}
                other => return Err(format!("the command that retires it returned {other:?}")),
            }
        }
        Err("other shards did not accept its effects in time".to_owned())
    }

    async fn cancel(&self) {
        let number = self.split.number;
        if self.parent.execute(Command::Split(SplitStep::Cancel { number })).await == Ok(Outcome::Done) {
            update_map_infallible(self.meta, |map| map.with_attempt_cancelled(number)).await;
        }
    }

    async fn finish(&self, rerouted: &mut BTreeSet<(u64, ShardId)>) {
        let has_moved_on = self.membership.wait_for_cluster_map(|map| !self.is_first_in(map));
        if !self.parent.leads() && runtime::within(FOLLOWER_DELAY, has_moved_on).await.is_some() {
            return;
        }
        let (parent, nodes) = (self.parent.id(), self.parent.read(|state, _| state.own_row().child_nodes().to_vec()));
        if self.split.stage != SplitStage::Finishing {
            join(self.reroute(rerouted), update_map_infallible(self.meta, |map| map.with_retired(parent, &nodes)))
                .await;
        } else if (self.reroute(rerouted).await && self.do_children_exist(&nodes).await)
            || is_planted(InjectedBug::DeleteParentEarly)
        {
            update_map_infallible(self.meta, |map| map.with_split_ended(self.split.number)).await;
            tracing::info!(shard = parent.0, "a shard has been split");
        }
    }

    /// Gives the new table to the other shards that lack it. Returns whether all have it.
    async fn reroute(&self, rerouted: &mut BTreeSet<(u64, ShardId)>) -> bool {
        let (parent, table) = (self.parent.id(), self.parent.read(|state, _| state.shard_table()));
        let (number, epoch) = (self.split.number, table.epoch());
        let tell = |shard: ShardId| async move {
            let delivered = self.parent.read(|state, _| state.inbox(shard)).unwrap_or_default();
            let command = Command::Split(SplitStep::SetTable { epoch, parent, delivered });
            (self.router.handle(shard)?.execute(command).await == Ok(Outcome::Done)).then_some((number, shard))
        };
        let lacks_table =
            |shard: &ShardId| table.parent(*shard) != Some(parent) && !rerouted.contains(&(number, *shard));
        let calls: Vec<_> = table.live().filter(lacks_table).map(tell).collect();
        let told = join_all(calls).await;
        rerouted.extend(told.iter().flatten());
        !told.contains(&None)
    }

    async fn do_children_exist(&self, nodes: &[NodeId]) -> bool {
        let children = self.map.shard_table().children(self.parent.id());
        for child in children.expect("the map has recorded the retirement") {
            let Some(handle) = self.router.handle(child) else { return false };
            for &node in nodes {
                let is_expected =
                    self.map.role_of(child, first_child_replica(node)).is_some_and(ReplicaRole::is_serving);
                if is_expected && !handle.serves_on(node).await {
                    return false;
                }
            }
        }
        true
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.split.prepared.iter().map(|voter| voter.node()).collect()
    }

    /// Whether `map` has this split first, at the same stage.
    fn is_first_in(&self, map: &ClusterMap) -> bool {
        map.splits().waiting.first() == Some(self.split)
    }
}

/// Returns whether `holds` became true before the deadline.
async fn poll_until(deadline: Instant, holds: impl Fn() -> bool) -> bool {
    while Instant::runtime_now() < deadline {
        if holds() {
            return true;
        }
        runtime::sleep(POLL_INTERVAL).await;
    }
    false
}
