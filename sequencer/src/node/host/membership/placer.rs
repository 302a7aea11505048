//! Places the shards of a cluster that has a replica count: carries out operators' requests, notices silent nodes,
//! repairs invalid targets, and starts moves.
//!
//! The background part runs at the leader of the meta shard. Its only state is how long each node has been down, which a
//! new leader counts from the beginning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use logstore::id::{NodeId, ShardId};

use super::meta::current_map;
use super::requests::{update_map, update_map_infallible};
use super::{Membership, RETRY_DELAY};
use crate::Level;
use crate::cluster::growth::{self, DEFAULT_REPLICA_COUNT, SplitRequest};
use crate::cluster::targets::{self, PlacementChange};
use crate::cluster::{
    ChangeRefused, ClusterHealth, ClusterLoad, ClusterMap, PlacementProgress, SplitReport, obstacle, schedule,
};
use crate::node::Sequencer;
use crate::runtime::{self, Instant};
use crate::shard::Shard;

/// Interval at which the placer looks for work while no shard is moving.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of times that a placement is computed, if the cluster's nodes keep changing meanwhile.
const DECISION_ATTEMPTS_MAX: usize = 4;
/// How long a request waits for the meta shard to follow an upgrade of the data shards.
const META_UPGRADE_TIMEOUT: Duration = Duration::from_secs(5);

/// A further change of the cluster map, which is stored in the same write as new targets.
type Amendment<'a> = dyn Fn(ClusterMap, &ClusterHealth) -> Result<ClusterMap, ChangeRefused> + Sync + 'a;

/// What the placer remembers between its rounds.
#[derive(Default)]
struct Observations {
    down_since: BTreeMap<NodeId, Instant>,
    /// The version of the map, and the responding nodes, for which the targets were last found to need no repair.
    intact_for: Option<(u64, BTreeSet<NodeId>)>,
}

impl Sequencer {
    /// The number of nodes that hold each shard. `None` if every node holds every shard. Makes no network call.
    pub fn replica_count(&self) -> Option<u8> {
        let founded_with = || Some(self.membership.as_ref()?.identity.founding.as_ref()?.replicas);
        self.cluster_map().map_or_else(founded_with, |map| map.replica_count())
    }

    /// Places each shard on `count` nodes, or with `dry_run` only plans that. Returns once the plan is recorded. The
    /// cluster then adds and drops replicas by itself. There is no way back to a replica on every node.
    pub async fn set_replica_count(&self, count: u8, dry_run: bool) -> Result<PlacementProgress, ChangeRefused> {
        self.change_placement(PlacementChange::SetReplicaCount(count), dry_run).await
    }

    /// Evens out replicas and leaders by their measured load, or with `dry_run` only plans that. Returns once the plan is
    /// recorded. Does nothing if every node holds every shard.
    pub async fn rebalance(&self, dry_run: bool) -> Result<PlacementProgress, ChangeRefused> {
        self.change_placement(PlacementChange::Rebalance, dry_run).await
    }

    /// Moves one replica of a shard to another node, or with `dry_run` only checks that. Returns once the plan is
    /// recorded.
    pub async fn move_replica(
        &self,
        shard: ShardId,
        from: NodeId,
        to: NodeId,
        dry_run: bool,
    ) -> Result<PlacementProgress, ChangeRefused> {
        self.change_placement(PlacementChange::Move { shard, from, to }, dry_run).await
    }

    /// Takes back the moves that have not finished, or with `dry_run` only plans that.
    #[doc(hidden)]
    pub async fn cancel_moves(&self, dry_run: bool) -> Result<PlacementProgress, ChangeRefused> {
        self.change_placement(PlacementChange::CancelMoves, dry_run).await
    }

    /// Starts or cancels splits, or with `dry_run` only plans that. Returns once the plan is recorded.
    #[doc(hidden)]
    pub async fn split_shards(&self, request: SplitRequest, dry_run: bool) -> Result<PlacementProgress, ChangeRefused> {
        let membership = self.membership.as_ref().ok_or(ChangeRefused::NotACluster)?;
        let meta = membership.meta_shard_at(Level::NINTH, ChangeRefused::SplitNeedsUpgrade).await?;
        let map = current_map(meta).await.ok_or(ChangeRefused::Unavailable)?;
        let change = match (&request, map.replica_count()) {
            (SplitRequest::GrowTo(_), None) => PlacementChange::SetReplicaCount(DEFAULT_REPLICA_COUNT),
            _ => PlacementChange::Repair,
        };
        membership.change_targets(meta, change, &|map, _| growth::decide(&map, &request), dry_run).await
    }

    /// What each node holds and leads, and what has yet to move, from a linearizable read of the cluster map.
    pub async fn placement_progress(&self) -> Result<PlacementProgress, ChangeRefused> {
        let membership = self.membership.as_ref().ok_or(ChangeRefused::NotACluster)?;
        let map = current_map(membership.meta_shard_for_changes().await?).await.ok_or(ChangeRefused::Unavailable)?;
        let (health, load) = join(membership.check_health(&map), membership.measure_load(&map)).await;
        Ok(progress_of(map, health, &load).await)
    }

    async fn change_placement(
        &self,
        change: PlacementChange,
        dry_run: bool,
    ) -> Result<PlacementProgress, ChangeRefused> {
        let membership = self.membership.as_ref().ok_or(ChangeRefused::NotACluster)?;
        let meta = match change {
            PlacementChange::SetReplicaCount(_) => {
                membership.meta_shard_at(Level::SIXTH, ChangeRefused::PlacementNeedsUpgrade).await?
            }
            _ => membership.meta_shard_for_changes().await?,
        };
        let settle_pending_rebalance = |mut map: ClusterMap, _: &ClusterHealth| {
            let splits = &mut map.placement.splits;
            let takes_its_place = change == PlacementChange::Rebalance && splits.waiting.is_empty();
            splits.rebalance_after &= !takes_its_place && change != PlacementChange::CancelMoves;
            Ok(map)
        };
        membership.change_targets(meta, change, &settle_pending_rebalance, dry_run).await
    }
}

impl Membership {
    /// Moves the shards towards their targets whenever this node leads the meta shard. Runs forever.
    pub(super) async fn place_shards(&self, meta: &Shard) {
        let mut seen = Observations::default();
        loop {
            let map = self.wait_for_cluster_map(|map| map.replica_count().is_some()).await;
            let leads = meta.leads();
            if leads {
                self.run_placement_round(meta, &map, &mut seen).await;
            } else {
                seen = Observations::default();
            }
            let is_busy = leads && (map.moves_in_progress() > 0 || map.change_in_progress().is_some());
            runtime::sleep(if is_busy { RETRY_DELAY } else { IDLE_INTERVAL }).await;
        }
    }

    async fn run_placement_round(&self, meta: &Shard, map: &ClusterMap, seen: &mut Observations) {
        let answers = |node: &NodeId| *node == self.node() || self.clock.has_responded_recently(*node);
        let answering = map.nodes().iter().map(|record| record.node).filter(answers).collect();
        let health = ClusterHealth { answering, ..ClusterHealth::default() };
        let overdue = seen.overdue_nodes(map, &health, self.identity.rebuild_after);
        let next =
            |map: &ClusterMap| schedule::start_moves(&schedule::mark_silent_nodes(map, &overdue, &health), &health);
        if next(map) != *map {
            update_map_infallible(meta, next).await;
        }
        if growth::is_rebalance_due(map, &health) {
            self.rebalance_after_splits(meta).await;
        }
        if seen.needs_repair(map, &health).await {
            match self.change_targets(meta, PlacementChange::Repair, &|map, _| Ok(map), false).await {
                Ok(progress) => tracing::info!(
                    replicas = progress.replicas_to_copy,
                    "placing replicas anew, because their nodes are silent, are being removed or share a zone"
                ),
                Err(why) => tracing::debug!(%why, "cannot repair the placement of the shards; will retry"),
            }
        }
    }

    async fn rebalance_after_splits(&self, meta: &Shard) {
        let if_still_due = |mut map: ClusterMap, health: &ClusterHealth| {
            let is_due = growth::is_rebalance_due(&map, health);
            map.placement.splits.rebalance_after = false;
            is_due.then_some(map).ok_or(ChangeRefused::MembersChanging)
        };
        match self.change_targets(meta, PlacementChange::Rebalance, &if_still_due, false).await {
            Ok(progress) => tracing::info!(replicas = progress.replicas_to_copy, "rebalancing after the splits"),
            Err(why) => tracing::debug!(%why, "cannot rebalance after the splits yet"),
        }
    }

    /// The meta shard, once it has followed the cluster to `level`. Fails with `too_low` if the cluster is below that.
    async fn meta_shard_at(&self, level: Level, too_low: ChangeRefused) -> Result<&Arc<Shard>, ChangeRefused> {
        if self.identity.level.get() < level {
            return Err(too_low);
        }
        let meta = self.meta_shard_for_changes().await?;
        let upgraded = meta.wait_for(META_UPGRADE_TIMEOUT, |state| (state.level() >= level).then_some(()));
        upgraded.await.map(|()| meta).ok_or(too_low)
    }

    /// Decides on `change` with the nodes' current health and load, and unless `dry_run` stores the new targets.
    async fn change_targets(
        &self,
        meta: &Shard,
        change: PlacementChange,
        amend: &Amendment<'_>,
        dry_run: bool,
    ) -> Result<PlacementProgress, ChangeRefused> {
        for _ in 0..DECISION_ATTEMPTS_MAX {
            let before = current_map(meta).await.ok_or(ChangeRefused::Unavailable)?;
            let (health, load) = join(self.check_health(&before), self.measure_load(&before)).await;
            let (map, checked, measured) = (before.clone(), health.clone(), load.clone());
            let decided = runtime::blocking(move || targets::decide(&map, change, &checked, &measured)).await;
            let after = decided.map_err(|_| ChangeRefused::Unavailable)??;
            if dry_run {
                return Ok(progress_of(Arc::new(amend(after, &health)?), health, &load).await);
            }
            let rule = |current: &ClusterMap| {
                amend(targets::carry_over(&before, &after, current).ok_or(ChangeRefused::Unavailable)?, &health)
            };
            match update_map(meta, rule).await.ok_or(ChangeRefused::Unavailable)? {
                // The decision is out of date.
                Err(ChangeRefused::Unavailable) => {}
                stored => return Ok(progress_of(Arc::new(stored?), health, &load).await),
            }
        }
        Err(ChangeRefused::Unavailable)
    }
}

async fn progress_of(map: Arc<ClusterMap>, health: ClusterHealth, load: &ClusterLoad) -> PlacementProgress {
    let mut progress = PlacementProgress::of(&map, load);
    progress.splits = SplitReport::of(&map, &health);
    progress.obstacle = runtime::blocking(move || obstacle::of_moves(&map, &health)).await.ok().flatten();
    progress
}

impl Observations {
    /// Records which nodes are down, and returns those that have been down for at least `limit`.
    fn overdue_nodes(&mut self, map: &ClusterMap, health: &ClusterHealth, limit: Duration) -> BTreeSet<NodeId> {
        let now = Instant::runtime_now();
        let down = map.nodes().iter().map(|record| record.node).filter(|node| !health.answering.contains(node));
        self.down_since = down.map(|node| (node, self.down_since.get(&node).copied().unwrap_or(now))).collect();
        self.down_since.iter().filter(|(_, since)| now - **since >= limit).map(|(node, _)| *node).collect()
    }

    /// Whether some target is invalid, and the responding nodes allow a better one.
    async fn needs_repair(&mut self, map: &ClusterMap, health: &ClusterHealth) -> bool {
        let situation = Some((map.version(), health.answering.clone()));
        if self.intact_for == situation {
            return false;
        }
        let (before, health) = (map.clone(), health.clone());
        let repair = move || targets::decide(&before, PlacementChange::Repair, &health, &ClusterLoad::default());
        let Ok(repaired) = runtime::blocking(repair).await else { return false };
        let needs_repair = repaired.is_ok_and(|repaired| repaired.placement.targets != map.placement.targets);
        self.intact_for = situation.filter(|_| !needs_repair);
        needs_repair
    }
}
