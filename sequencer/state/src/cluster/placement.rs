//! Placement: derives the voters, learners and preferred leaders of the shards from the states of the nodes.
//!
//! Invariants:
//!
//! - Every node holds a replica of the meta shard until the node is retired. Without a replica count, it also holds a
//!   replica of every data shard.
//! - A node votes once it has caught up, and until it leaves. A cluster with one voter never automatically grows to
//!   exactly two, because a second voter would double the number of machines whose failure stops the cluster.

use logstore::id::{NodeId, ReplicaId, ShardId};

use super::plants::{InjectedBug, is_planted};
use super::{ClusterMap, FoundingPlacement, NodeRecord, NodeState, ReplicaRole};
use crate::cluster::join::ClusterNode;
use crate::row::{Plan, ShardTable, Successor};

/// Maximum number of voters of the meta shard, which holds the cluster map. Five voters tolerate two failures.
pub(super) const META_VOTERS_MAX: usize = 5;

/// Creates the initial cluster map of a new cluster, from its founding nodes. Without `founding`, every node holds every
/// shard.
pub fn found_with(nodes: &[ClusterNode], shards: u16, founding: Option<&FoundingPlacement>) -> ClusterMap {
    found_with_table(nodes, &ShardTable::even(shards), founding)
}

/// Like [`found_with`], for restored shards, which may have been split.
pub fn found_with_table(nodes: &[ClusterNode], table: &ShardTable, founding: Option<&FoundingPlacement>) -> ClusterMap {
    let mut placement = founding.map(|founding| founding.placement(table)).unwrap_or_default();
    placement.splits.retired = table.splits().to_vec();
    let record = |founder: &ClusterNode| NodeRecord {
        node: founder.node,
        address: founder.address.clone(),
        has_moved: false,
        key: founder.key,
        generation: 0,
        state: NodeState::Active,
    };
    let mut nodes: Vec<NodeRecord> = nodes.iter().map(record).collect();
    nodes.sort_by_key(|record| record.node);
    let mut map = recompute_replica_placement(ClusterMap {
        version: 1,
        shards: table.founders(),
        nodes,
        removed: Vec::new(),
        removal: None,
        plan: Plan::default(),
        placement,
    });
    // The data shards are founded with their planned voters. The meta shard is founded with all nodes as voters, and may
    // have to demote some of them.
    map.plan.pending = vec![ShardId::META];
    map
}

/// Updates the cluster map's replica placement plan if the nodes' states now require different voters or learners than
/// the current plan has.
pub(crate) fn recompute_replica_placement(map: ClusterMap) -> ClusterMap {
    replan_with_sole_voter(map, None)
}

/// Like [`recompute_replica_placement`], but starts from the shards' actual voter instead of the planned voters.
/// `sole_voter` is that voter if the shards still have only one, although the plan may call for more.
pub(super) fn replan_with_sole_voter(mut map: ClusterMap, sole_voter: Option<ReplicaId>) -> ClusterMap {
    let replicas = replicas_where(&map, |record| record.state != NodeState::Retiring);
    let voters = choose_voters(&map, sole_voter.as_ref().map_or(&map.plan.voters[..], std::slice::from_ref));
    let meta_voters = meta_voters(&map, &voters);
    if (&replicas, &voters, &meta_voters) != (&map.plan.replicas, &map.plan.voters, &map.plan.meta_voters) {
        let share_the_plan = map.replica_count().is_none();
        let pending = map.shard_table().live().filter(|_| share_the_plan).chain([ShardId::META]).collect();
        map.plan = Plan { number: map.plan.number + 1, replicas, voters, meta_voters, pending };
    }
    map
}

/// Returns the node that is being removed from the cluster. If another node is replacing it, returns `None` until the
/// replacement has caught up.
pub(super) fn node_ready_to_leave(map: &ClusterMap) -> Option<NodeId> {
    let removal = map.removal?;
    let may_leave = match removal.successor {
        Successor::Nobody => true,
        Successor::Awaited => false,
        Successor::Node(with) => with != removal.node && map.state_of(with) != Some(NodeState::Joining),
    };
    (may_leave || map.state_of(removal.node) == Some(NodeState::Retiring)).then_some(removal.node)
}

/// The node that should lead `shard`. While a voter is drained, the shards that it would lead are divided among the
/// other voters. The preferred leaders of all other shards stay the same.
pub(crate) fn preferred_leader(map: &ClusterMap, shard: ShardId) -> Option<NodeId> {
    if let Some(plan) = map.placement.plan(shard) {
        let can_lead =
            |node: &NodeId| map.is_in_service(*node) && plan.nodes_with(ReplicaRole::Voter).any(|voter| voter == *node);
        let voters = plan.nodes_with(ReplicaRole::Voter);
        return map.placement.target(shard).iter().copied().chain(voters).find(can_lead);
    }
    let mut voters: Vec<NodeId> = map.plan.voters_of(shard).iter().map(|voter| voter.node()).collect();
    voters.sort_unstable();
    let (shard, count) = (usize::from(shard.0), voters.len().max(1));
    let is_active = |node: &NodeId| map.state_of(*node) == Some(NodeState::Active);
    let usual = voters.get(shard % count).copied().filter(is_active);
    voters.retain(is_active);
    usual.or_else(|| voters.get(shard / count % voters.len().max(1)).copied())
}

/// The nodes that should not lead `shard`: those that are out of service, and those that are giving up their replica.
pub fn excluded_leaders(map: &ClusterMap, shard: ShardId) -> Vec<NodeId> {
    let out_of_service = map.nodes.iter().filter(|record| record.state.is_out_of_service()).map(|record| record.node);
    let mut nodes: Vec<NodeId> = out_of_service.collect();
    if let Some(plan) = map.placement.plan(shard) {
        nodes.extend(plan.replicas.iter().map(|(id, _)| id.node()).filter(|node| !plan.wants(*node)));
    }
    nodes
}

fn choose_voters(map: &ClusterMap, current: &[ReplicaId]) -> Vec<ReplicaId> {
    let leaver = node_ready_to_leave(map);
    let has_caught_up =
        |record: &NodeRecord| record.state != NodeState::Joining || is_planted(InjectedBug::PromoteBeforeCatchUp);
    let eligible = replicas_where(map, |record| has_caught_up(record) && Some(record.node) != leaver);
    match *current {
        [sole] if eligible.len() == 2 && eligible.contains(&sole) => vec![sole],
        _ => eligible,
    }
}

/// Chooses the meta shard's voters from `candidates`. Avoids silent nodes, spreads the voters over the zones, and
/// otherwise keeps the current ones.
fn meta_voters(map: &ClusterMap, candidates: &[ReplicaId]) -> Vec<ReplicaId> {
    let mut chosen: Vec<ReplicaId> = Vec::new();
    while chosen.len() < META_VOTERS_MAX {
        let rank = |id: &ReplicaId| {
            let zone = map.zone_of(id.node());
            let in_zone = chosen.iter().filter(|other| !zone.is_empty() && map.zone_of(other.node()) == zone).count();
            (map.is_silent(id.node()), in_zone, !map.plan.meta_voters.contains(id), id.node())
        };
        let Some(next) = candidates.iter().copied().filter(|id| !chosen.contains(id)).min_by_key(rank) else { break };
        chosen.push(next);
    }
    chosen.sort_unstable();
    chosen
}

fn replicas_where(map: &ClusterMap, holds: impl Fn(&NodeRecord) -> bool) -> Vec<ReplicaId> {
    let mut replicas: Vec<ReplicaId> =
        map.nodes.iter().filter(|record| holds(record)).map(NodeRecord::replica).collect();
    replicas.sort_unstable();
    replicas
}
