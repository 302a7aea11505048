//! Writes to the cluster map: operators' changes, joins, and the compare-and-swap that every writer uses.
//!
//! Invariant: each update is computed from a linearizable read of the map, and is stored only if no other write came in
//! between.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use logstore::id::NodeId;

use super::Membership;
use super::meta::{current_map, peer_list};
use crate::cluster::{
    Change, ChangeProgress, ChangeRefused, ClusterHealth, ClusterMap, admission, change, obstacle, redundancy,
};
use crate::node::Sequencer;
use crate::rpc::{Admission, JoinCall, JoinError, is_restoring};
use crate::shard::Shard;
use crate::{Command, Level, MapStep, NodeHealth, Outcome, PeerList, runtime};

/// Maximum number of attempts to update the cluster map when concurrent updates conflict with this one.
const WRITE_ATTEMPTS_MAX: usize = 16;
/// When a membership change is validated, a node that does not answer within this time counts as down.
pub(super) const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a membership change waits for the cluster map to be created, which happens shortly after an upgrade or a
/// start.
const FIRST_MAP_TIMEOUT: Duration = Duration::from_secs(5);

impl Sequencer {
    /// Starts a change of the cluster's nodes, or with `dry_run` only checks it. Returns once the change is recorded.
    /// The cluster then completes it automatically, even if nodes restart.
    pub async fn change_cluster(&self, change: Change, dry_run: bool) -> Result<ChangeProgress, ChangeRefused> {
        let membership = self.membership.as_ref().ok_or(ChangeRefused::NotACluster)?;
        let meta = membership.meta_shard_for_changes().await?;
        let before = current_map(meta).await.ok_or(ChangeRefused::Unavailable)?;
        let health = membership.check_health(&before).await;
        let decide = |map: &ClusterMap| change::decide(map, change, &health);
        let after = match dry_run {
            true => decide(&before)?,
            false => update_map(meta, decide).await.ok_or(ChangeRefused::Unavailable)??,
        };
        let after = Arc::new(after);
        let progress = Sequencer::progress_with_obstacle(&after, change.node(), &health).await;
        let mut progress = progress.ok_or(ChangeRefused::UnknownNode(change.node()))?;
        progress.warning = redundancy::warning(&after, change, &health);
        Ok(progress)
    }

    /// The progress of the latest change of `node`, with its obstacle. `None` if the node is not in the map.
    #[doc(hidden)]
    pub async fn progress_with_obstacle(
        map: &Arc<ClusterMap>,
        node: NodeId,
        health: &ClusterHealth,
    ) -> Option<ChangeProgress> {
        let mut progress = map.progress(node)?;
        if !progress.is_done() {
            let (map, health) = (map.clone(), health.clone());
            progress.obstacle = runtime::blocking(move || obstacle::of_node(&map, node, &health)).await.ok().flatten();
        }
        Some(progress)
    }

    /// The local copy of the cluster map, and which of its nodes answer now. Asks those that are not in `known`, where
    /// `None` stands for a node that does not answer.
    #[doc(hidden)]
    pub async fn cluster_health(
        &self,
        known: &BTreeMap<NodeId, Option<NodeHealth>>,
    ) -> Option<(Arc<ClusterMap>, ClusterHealth)> {
        let map = self.cluster_map()?;
        let health = self.membership.as_ref()?.complete_health(&map, known).await;
        Some((map, health))
    }

    /// Names the zones and nodes that are lost. Makes no network call while all nodes answer.
    #[doc(hidden)]
    pub async fn losses(&self) -> Vec<String> {
        let own = self.membership.as_ref().map(|membership| membership.node());
        let answers = |node| Some(node) == own || self.clock.has_responded_within(node, HEALTH_TIMEOUT);
        if self.nodes().iter().all(|peer| answers(peer.node)) {
            return Vec::new();
        }
        self.cluster_health(&BTreeMap::new())
            .await
            .map(|(map, health)| redundancy::losses(&map, &health))
            .unwrap_or_default()
    }

    /// Returns the progress of the latest cluster membership change that concerns `node`, from a linearizable read of
    /// the cluster map.
    pub async fn change_progress(&self, node: NodeId) -> Result<ChangeProgress, ChangeRefused> {
        let membership = self.membership.as_ref().ok_or(ChangeRefused::NotACluster)?;
        let map = current_map(membership.meta_shard_for_changes().await?).await.ok_or(ChangeRefused::Unavailable)?;
        map.progress(node).ok_or(ChangeRefused::UnknownNode(node))
    }
}

impl Membership {
    /// Like [`Membership::admit`], but for a request handler that may still be running after the node's shards have
    /// stopped.
    pub(crate) async fn admit_node_unless_stopped(
        membership: Weak<Self>,
        call: JoinCall,
    ) -> Result<Admission, JoinError> {
        let membership = membership.upgrade().ok_or_else(|| JoinError::Unreachable("the node is stopping".into()))?;
        membership.admit(call).await
    }

    /// Answers a request to join the cluster.
    pub(crate) async fn admit(&self, call: JoinCall) -> Result<Admission, JoinError> {
        if let Some(admission) = self.admit_returning_initial_node(&call) {
            return self.check_knows_founding_placement().map(|()| admission);
        }
        let meta = self.meta_shard_for_changes().await.map_err(join_error)?;
        if is_restoring(&call.request) {
            return Err(JoinError::Refused("the cluster already runs: join it without --restore".into()));
        }
        if call.request.common != self.identity.common {
            let why = "the joining node's token keys differ from the cluster's: copy the keys/ directory from a member";
            return Err(JoinError::Refused(why.into()));
        }
        let unavailable = || join_error(ChangeRefused::Unavailable);
        let before = current_map(meta).await.ok_or_else(unavailable)?;
        let health = self.check_health(&before).await;
        let map = update_map(meta, |map| admission::admit(map, &call, &health)).await.ok_or_else(unavailable)??;
        let record = map.nodes().iter().find(|record| record.key == call.request.key).ok_or_else(unavailable)?;
        tracing::info!(node = record.node.0, generation = record.generation, "admitted a node to the cluster");
        self.admission(record.node, record.generation, peer_list(&map)).ok_or_else(unavailable)
    }

    /// Answers a repeated join request from one of the cluster's initial nodes. Such a node asks for the node list
    /// again if it was down when the last node joined the new cluster.
    fn admit_returning_initial_node(&self, call: &JoinCall) -> Option<Admission> {
        let peers = self.identity.peers.current();
        let node = peers.nodes.iter().find(|peer| peer.key == call.request.key)?.node;
        let is_founder = match self.last_applied_cluster_map() {
            Some(map) => map.node(node).is_some_and(|record| record.generation == 0 && record.key == call.request.key),
            None => peers.version == 0,
        };
        let is_certified = call.certified.is_none_or(|certified| certified == node);
        self.admission(node, 0, PeerList::clone(&peers)).filter(|_| is_founder && is_certified)
    }

    /// Fails on a node that joined a cluster with a replica count. It cannot tell a founder where the shards were founded.
    fn check_knows_founding_placement(&self) -> Result<(), JoinError> {
        let is_placed = self.last_applied_cluster_map().is_some_and(|map| map.replica_count().is_some());
        if is_placed && self.identity.founding.is_none() && self.replica().generation() > 0 {
            return Err(JoinError::Unreachable("a founder must join through another of the cluster's founders".into()));
        }
        Ok(())
    }

    /// Builds the response that admits a node to the cluster. Returns `None` while the data shards are still opening.
    fn admission(&self, node: NodeId, generation: u32, peers: PeerList) -> Option<Admission> {
        let (history, level, table) = self.cluster_facts()?;
        let (shards, splits) = (table.founders(), table.splits().to_vec());
        Some(Admission { cluster: self.identity.cluster, history, node, generation, shards, splits, level, peers })
    }

    pub(super) async fn meta_shard_for_changes(&self) -> Result<&Arc<Shard>, ChangeRefused> {
        let level = || self.cluster_facts().map(|(_, level, _)| level).ok_or(ChangeRefused::Unavailable);
        // Use the higher of the node's and the shard's format level. The node's level can be ahead, because peers raise
        // it before they send the node a log entry of a higher level.
        if self.identity.level.get().max(level()?) < Level::FIFTH {
            return Err(ChangeRefused::NeedsUpgrade);
        }
        let meta = runtime::within(FIRST_MAP_TIMEOUT, self.until(|| self.meta_shard())).await;
        meta.ok_or(if level()? < Level::FIFTH { ChangeRefused::NeedsUpgrade } else { ChangeRefused::Unavailable })
    }

    /// Asks every node in the cluster map for its health: whether it responds, and whether its disk is full.
    pub(super) async fn check_health(&self, map: &ClusterMap) -> ClusterHealth {
        self.complete_health(map, &BTreeMap::new()).await
    }

    async fn complete_health(&self, map: &ClusterMap, known: &BTreeMap<NodeId, Option<NodeHealth>>) -> ClusterHealth {
        let ask = |node: NodeId| async move {
            match known.get(&node) {
                Some(report) => Some((node, (*report)?)),
                None => Some((node, self.health_of(node).await?)),
            }
        };
        let reports = join_all(map.nodes().iter().map(|record| ask(record.node))).await;
        let voters = self.meta_shard().and_then(|meta| meta.group.as_ref()).map(|group| group.membership().voters());
        let sole_voter = voters.filter(|voters| voters.len() == 1).and_then(|voters| voters.first().copied());
        let mut health = ClusterHealth { sole_voter, ..ClusterHealth::default() };
        for (node, report) in reports.into_iter().flatten() {
            health.answering.insert(node);
            health.full.extend(report.is_disk_full.then_some(node));
        }
        health
    }

    /// A node's report on its condition. `None` if it does not answer now.
    pub(super) async fn health_of(&self, node: NodeId) -> Option<NodeHealth> {
        runtime::within(HEALTH_TIMEOUT, self.maintenance.health_of(node)).await?.ok()
    }
}

/// Applies the function `rule` to the current cluster map, and stores the result if it differs. Returns the new map, or
/// the refusal that `rule` returned. Returns `None` if the meta shard (which holds the map) is unavailable. In that
/// case the write may or may not have happened.
pub(super) async fn update_map<E>(
    meta: &Shard,
    rule: impl Fn(&ClusterMap) -> Result<ClusterMap, E>,
) -> Option<Result<ClusterMap, E>> {
    for _ in 0..WRITE_ATTEMPTS_MAX {
        let before = current_map(meta).await?;
        let after = match rule(&before) {
            Ok(after) if after != *before => ClusterMap { version: before.version + 1, ..after },
            unchanged_or_refused => return Some(unchanged_or_refused),
        };
        let write = MapStep::storing(&before.placement, after.clone());
        if meta.execute(Command::Map(Box::new(write))).await.ok()? == Outcome::Done {
            return Some(Ok(after));
        }
    }
    None
}

/// Like [`update_map`], but the callback `rule`, which computes the new cluster map, cannot reject the update. If the
/// update fails anyway, no error is returned, and the caller finds the map unchanged.
pub(super) async fn update_map_infallible(meta: &Shard, rule: impl Fn(&ClusterMap) -> ClusterMap) {
    update_map(meta, |map| Ok::<_, std::convert::Infallible>(rule(map))).await;
}

fn join_error(refused: ChangeRefused) -> JoinError {
    match refused {
        ChangeRefused::Unavailable => JoinError::Unreachable(refused.to_string()),
        _ => JoinError::Refused(refused.to_string()),
    }
}
