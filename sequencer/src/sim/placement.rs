//! Simulated clusters in which each shard lives on only some of the nodes, and an operator who moves their replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{NodeId, ShardId};
use logstore::segment::shard_dir;

use super::changes::{Faults, Operator, RunTotals, STAGE_TIMEOUT};
use super::cluster::{Cluster, options};
use super::faults::FaultTarget;
use super::members::call_on;
use crate::Sequencer;
use crate::cluster::{ChangeRefused, ClusterMap, FoundingPlacement, PlacementProgress, REBUILD_AFTER};
use crate::runtime::Simulation;
use crate::store::cache::StateCache;

/// The number of nodes that found a placed cluster. Nodes `n` and `n + 3` share a zone.
pub(crate) const FOUNDERS: u64 = 6;
/// The number of replicas of each shard, and of zones.
const REPLICAS: u8 = 3;
/// The number of data shards of a placed cluster.
const SHARDS: u16 = 4;
/// The delay before a refused request is repeated.
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);

/// The settings that all nodes of a simulated cluster share. By default, every node holds every shard.
#[derive(Clone)]
pub(crate) struct Layout {
    pub(super) shards: u16,
    pub(super) founding: Option<FoundingPlacement>,
    pub(super) rebuild_after: Duration,
}

impl Default for Layout {
    fn default() -> Layout {
        Layout { shards: options(NodeId(1)).shards, founding: None, rebuild_after: REBUILD_AFTER }
    }
}

impl Layout {
    /// Six nodes in three zones, with three replicas of each shard.
    pub(crate) fn placed() -> Layout {
        let zones = (1..=FOUNDERS).map(NodeId).map(|node| (node, zone_name(node))).collect();
        Layout { shards: SHARDS, founding: Some(FoundingPlacement::new(REPLICAS, zones).unwrap()), ..Layout::default() }
    }

    /// Sets how long a node may be down before its replicas are rebuilt elsewhere.
    pub(crate) fn rebuilding_after(self, rebuild_after: Duration) -> Layout {
        Layout { rebuild_after, ..self }
    }

    pub(super) fn zone_of(&self, node: NodeId) -> String {
        if self.founding.is_some() { zone_name(node) } else { String::new() }
    }
}

fn zone_name(node: NodeId) -> String {
    format!("zone-{}", node.0 % u64::from(REPLICAS))
}

/// The other founder in a founder's zone.
pub(crate) fn zone_mate(node: NodeId) -> NodeId {
    NodeId((node.0 + u64::from(REPLICAS) - 1) % FOUNDERS + 1)
}

impl Operator {
    /// Founds a cluster with a replica count under `faults`, and starts `clients` clients.
    pub(crate) async fn start_placed(layout: Layout, clients: u64, faults: Faults) -> Operator {
        let cluster = Cluster::found(FOUNDERS);
        *cluster.open.members.layout.lock() = layout;
        let mut operator = Operator::of(cluster, faults);
        operator.wait_until_all_have_the_map().await;
        operator.start_clients(clients).await;
        operator
    }

    /// The nodes that serve a shard, with its preferred leader first.
    pub(crate) async fn nodes_of(&mut self, shard: ShardId) -> Vec<NodeId> {
        self.wait_for_map(NodeId(0), "a node has the newest map", |_| true).await;
        self.cluster.newest_map().unwrap().nodes_of(shard)
    }

    /// Moves a shard's replica, and waits until the shard's Raft group no longer has the old one.
    pub(crate) async fn move_replica(&mut self, shard: ShardId, from: NodeId, to: NodeId) {
        match self.change_placement(move |node| async move { node.move_replica(shard, from, to, false).await }).await {
            // An earlier attempt, whose answer was lost, has started the move.
            Ok(()) | Err(ChangeRefused::NoReplicaOnNode { .. }) => {}
            Err(why) => panic!("{why}"),
        }
        let has_moved = |map: &ClusterMap| map.nodes_of(shard).contains(&to) && map.replica_on(shard, from).is_none();
        self.wait_for_map(
            if Simulation::draw().is_multiple_of(2) { from } else { to },
            "the replica has moved",
            has_moved,
        )
        .await;
    }

    /// Sends a request to any node, and repeats it while it fails because nodes are down or busy.
    pub(crate) async fn change_placement<F>(
        &mut self,
        request: impl Fn(Arc<Sequencer>) -> F,
    ) -> Result<(), ChangeRefused>
    where
        F: Future<Output = Result<PlacementProgress, ChangeRefused>> + Send + 'static,
    {
        use ChangeRefused::{MembersChanging, NodeDown, TargetSilent, Unavailable, WouldLoseQuorum};
        let deadline = Simulation::elapsed() + STAGE_TIMEOUT;
        loop {
            let answer = match self.cluster.open.any() {
                Some(node) => call_on(node_id(&node), request(node)).await,
                None => None,
            };
            match answer.unwrap_or(Err(Unavailable)) {
                Ok(progress) => {
                    let is_applied = |map: &ClusterMap| map.version() >= progress.map_version;
                    self.wait_for_map(NodeId(0), "the change is applied", is_applied).await;
                    return Ok(());
                }
                Err(Unavailable | MembersChanging | NodeDown(_) | TargetSilent(_) | WouldLoseQuorum { .. })
                    if Simulation::elapsed() < deadline => {}
                Err(why) => return Err(why),
            }
            Simulation::sleep(REQUEST_INTERVAL).await;
        }
    }

    /// Waits until no shard moves, every node runs exactly its replicas, and all others are deleted.
    pub(crate) async fn wait_until_settled(&mut self) {
        self.wait_for_map(NodeId(0), "no shard is moving", is_at_rest).await;
        self.wait_until(NodeId(0), "the nodes run their replicas", Cluster::is_settled).await;
    }

    /// Stops the faults and the clients. Checks that every shard has three voters in different zones, that the nodes store
    /// nothing else, and all other invariants.
    pub(crate) async fn finish_placed(mut self) -> RunTotals {
        self.faults = Faults::None;
        self.cluster.heal();
        self.wait_until_settled().await;
        let (totals, nodes) = self.stop_clients_and_check().await;
        let map = self.cluster.newest_map().unwrap();
        let table = map.shard_table();
        for shard in
            self.cluster.all_shards().into_iter().filter(|shard| *shard != ShardId::META && !table.is_live(*shard))
        {
            assert!(
                !nodes.iter().any(|node| self.cluster.stores_anything_of(node, shard)),
                "a node kept shard {shard}"
            );
        }
        for shard in table.live() {
            let (holders, groups) = (map.nodes_of(shard), self.cluster.net.groups(shard));
            let zones: Vec<&str> =
                holders.iter().map(|node| map.zone_of(*node)).filter(|zone| !zone.is_empty()).collect();
            assert_eq!(zones.iter().collect::<BTreeSet<_>>().len(), zones.len(), "{}", self.describe());
            assert_eq!([holders.len(), groups.len()], [usize::from(REPLICAS); 2], "{}", self.describe());
            let replicas: BTreeSet<_> = groups.iter().map(|group| group.replica()).collect();
            for view in groups.iter().map(|group| group.membership()) {
                assert_eq!((&view.voters(), &view.members()), (&replicas, &replicas), "{}", self.describe());
            }
            for node in nodes.iter().filter(|node| !holders.contains(&node_id(node))) {
                assert!(!self.cluster.stores_anything_of(node, shard), "node {} kept shard {shard}", node_id(node));
            }
        }
        totals
    }
}

impl Cluster {
    /// Whether the journal or any other file of a running node holds data of `shard`.
    pub(crate) fn stores_anything_of(&self, node: &Sequencer, shard: ShardId) -> bool {
        let disk = self.disk(node_id(node)).handle();
        let has_state_store = |name: &String| StateCache::path(shard) == format!("{}/{name}", StateCache::DIRECTORY);
        node.membership.as_ref().unwrap().hosted_replicas().stored().contains(&shard)
            || !disk.list(&shard_dir(shard)).unwrap().is_empty()
            || disk.list(StateCache::DIRECTORY).unwrap().iter().any(has_state_store)
    }

    fn is_settled(&self) -> bool {
        let Some(map) = self.newest_map().filter(|map| is_at_rest(map)) else { return false };
        let runs_its_replicas = |id: &NodeId| {
            let served = self.open.get(*id).map(|node| node.local_replicas().iter().map(|shard| shard.id()).collect());
            let is_running = |shard: &ShardId| self.net.groups(*shard).iter().any(|group| group.node() == *id);
            let running: Vec<ShardId> = (0..map.shard_table().issued()).map(ShardId).filter(is_running).collect();
            running == map.shards_on(*id) && served == Some(running)
        };
        self.nodes().iter().all(runs_its_replicas)
    }
}

fn is_at_rest(map: &ClusterMap) -> bool {
    let has_no_retired = (0..map.shard_table().issued()).all(|shard| map.retired_of(ShardId(shard)).is_empty());
    has_no_retired
        && map.splits().waiting.is_empty()
        && map.moves_in_progress() == 0
        && map.moving_shards().next().is_none()
}

fn node_id(node: &Sequencer) -> NodeId {
    node.membership.as_ref().unwrap().replica().node()
}
