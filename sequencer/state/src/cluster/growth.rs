//! Which shards an operator's request splits, and when a cluster has outgrown its shards.
//!
//! Invariant: a request counts the splits that are planned or done, so repeating it splits nothing more.

use logstore::id::{NodeId, ShardId};

use super::{ChangeRefused, ClusterHealth, ClusterMap, NodeState};
use crate::row::ShardTable;

/// The replica count that a cluster without one gets when it grows.
pub const DEFAULT_REPLICA_COUNT: u8 = 3;
/// The most shards that a node needs to lead. It then has over ten replicas, so one is under a tenth of its load.
const LEADS_WANTED_MAX: u32 = 4;

/// An operator's request about splits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SplitRequest {
    /// Splits those of these shards that are not split yet.
    Shards(Vec<ShardId>),
    /// Splits the widest shards until there are this many, and then rebalances.
    GrowTo(u16),
    /// Cancels the split of one shard, or all splits.
    Cancel(Option<ShardId>),
}

/// Returns the cluster map after `request`, or the reason for refusing it.
pub fn decide(map: &ClusterMap, request: &SplitRequest) -> Result<ClusterMap, ChangeRefused> {
    match request {
        SplitRequest::Cancel(shard) => map.cancel_splits(*shard),
        SplitRequest::Shards(shards) => {
            let table = map.shard_table();
            map.queue_splits(&shards.iter().copied().filter(|shard| !table.is_retired(*shard)).collect::<Vec<_>>())
        }
        SplitRequest::GrowTo(count) => {
            let mut next = map.queue_splits(&splits_to_reach(map.planned_shard_table(), *count)?)?;
            next.placement.splits.rebalance_after = true;
            Ok(next)
        }
    }
}

/// The number of shards that nodes with these numbers of worker threads should have, if more than is planned.
pub fn shards_wanted(map: &ClusterMap, workers: &[u32]) -> Option<u16> {
    let can_spread = workers.len() > map.replica_count().unwrap_or(DEFAULT_REPLICA_COUNT).into();
    doubled_for(&map.planned_shard_table(), workers).filter(|_| can_spread)
}

/// Whether the rebalance that follows the splits can start.
pub fn is_rebalance_due(map: &ClusterMap, health: &ClusterHealth) -> bool {
    map.splits().rebalance_after && map.splits().waiting.is_empty() && absent_node(map, health).is_none()
}

/// A node that would get no share from a rebalance now, but probably soon.
pub(super) fn absent_node(map: &ClusterMap, health: &ClusterHealth) -> Option<NodeId> {
    let is_absent = |node: &NodeId| match map.state_of(*node) {
        Some(NodeState::Joining) => !map.is_silent(*node),
        _ => map.is_in_service(*node) && !health.answering.contains(node),
    };
    map.nodes.iter().map(|record| record.node).find(is_absent)
}

/// Like a new cluster, a node should lead a shard for every two worker threads. Doubling keeps the shards equally wide.
fn doubled_for(table: &ShardTable, workers: &[u32]) -> Option<u16> {
    let needed: u32 = workers.iter().map(|threads| (threads / 2).clamp(1, LEADS_WANTED_MAX)).sum();
    let is_enough = |count: &u16| u32::from(*count) >= needed;
    let mut counts = std::iter::successors(Some(table.founders()), |count| count.checked_mul(2));
    counts.find(is_enough).filter(|_| !is_enough(&table.live_count()))
}

/// The splits after which `table` has `count` shards. The shards with the fewest ancestors go first, in order of id.
fn splits_to_reach(mut table: ShardTable, count: u16) -> Result<Vec<ShardId>, ChangeRefused> {
    let mut parents = Vec::new();
    while let missing @ 1.. = count.saturating_sub(table.live_count()) {
        let depth = |shard| table.ancestors(shard).count();
        let lowest = table.live().map(depth).min();
        parents.extend(table.live().filter(|shard| Some(depth(*shard)) == lowest).take(missing.into()));
        let round = parents.iter().copied().filter(|parent| table.is_live(*parent));
        let splits: Vec<ShardId> = table.splits().iter().copied().chain(round).collect();
        table = ShardTable::from_splits(table.founders(), &splits).ok_or(ChangeRefused::NoShardIdsLeft)?;
    }
    Ok(parents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_doubled_until_each_node_has_enough_to_lead() {
        for (shards, nodes, threads, wanted) in
            [(3, 6, 2, Some(6)), (3, 7, 1, Some(12)), (6, 6, 2, None), (12, 6, 8, Some(24)), (63, 12, 64, None)]
        {
            assert_eq!(doubled_for(&ShardTable::even(shards), &vec![threads; nodes]), wanted, "{shards} on {nodes}");
        }
    }

    #[test]
    fn the_widest_shards_are_split_first() {
        let uneven = ShardTable::from_splits(2, &[ShardId(1), ShardId(2)]).unwrap();
        assert_eq!(splits_to_reach(uneven.clone(), 8), Ok([0, 3, 6, 7].map(ShardId).to_vec()));
        assert_eq!(splits_to_reach(uneven.clone(), 3), Ok(Vec::new()));
        assert_eq!(splits_to_reach(uneven, 4096), Err(ChangeRefused::NoShardIdsLeft));
    }
}
