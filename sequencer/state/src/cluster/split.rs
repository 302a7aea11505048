//! The rules that change the queue of splits.
//!
//! | Step | Taken by | Effect |
//! |---|---|---|
//! | `queue_splits`, `cancel_splits` | an operator | Splits join or leave the queue |
//! | `with_prepared` | each voter of the parent | It has copied the parent's segments |
//! | `with_retiring` | the parent's leader | It may propose `Retire` |
//! | `with_attempt_cancelled` | the parent's leader | `Cancel` is committed: the split starts again, or is dropped |
//! | `with_retired` | a replica of the parent | `Retire` is committed: the children are placed on the parent's nodes |
//! | `with_split_ended` | a replica of the parent | The parent's replicas are deleted |
//!
//! Invariant: a split leaves the stages `Retiring` and `Cancelling` only as the parent's log has decided. A step whose
//! split has moved on leaves the map as it is.

use logstore::id::{NodeId, ReplicaId, ShardId};

use super::{ChangeRefused, ClusterMap, ReplicaRole};
use crate::row::{PlannedSplit, ShardPlan, ShardTable, SplitQueue, SplitStage};

/// The generation of a child's first replicas. A replica of generation 0 would try to found a new Raft group.
const CHILD_GENERATION: u32 = 1;

/// The replica of a child that `node` makes from its copy of the parent.
pub fn first_child_replica(node: NodeId) -> ReplicaId {
    ReplicaId::new(node, CHILD_GENERATION)
}

#[doc(hidden)]
impl ClusterMap {
    /// The shard table, as far as the map knows. A parent's log may be one split ahead.
    pub fn shard_table(&self) -> ShardTable {
        self.table_after(0)
    }

    /// The shard table once all waiting splits have ended.
    pub fn planned_shard_table(&self) -> ShardTable {
        self.table_after(self.splits().waiting.len())
    }

    /// The past and the planned splits.
    pub fn splits(&self) -> &SplitQueue {
        &self.placement.splits
    }

    /// Whether `shard` was created by a split that this map has yet to record.
    pub fn predates(&self, shard: ShardId) -> bool {
        shard != ShardId::META && usize::from(shard.0) >= usize::from(self.shards) + 2 * self.splits().retired.len()
    }

    /// Whether some node may still have the files or journal entries of an ancestor of `shard`.
    pub fn has_undeleted_ancestor(&self, shard: ShardId) -> bool {
        let has_replicas = |ancestor| self.placement.plan(ancestor).is_some_and(|plan| !plan.replicas.is_empty());
        self.predates(shard) || self.shard_table().ancestors(shard).any(has_replicas)
    }

    /// The split that `node` works on, with the table after it. A node copies one shard at a time.
    pub fn split_on(&self, node: NodeId) -> Option<(&PlannedSplit, ShardTable)> {
        let votes = |plan: &ShardPlan| plan.serving_nodes().any(|voter| voter == node);
        let waiting = &self.splits().waiting;
        let position = waiting.iter().position(|split| self.placement.plan(split.parent).is_some_and(votes))?;
        Some((&waiting[position], self.table_after(position + 1)))
    }

    /// Whether the parent is not moving, and all its voters have copied it.
    pub fn is_prepared(&self, split: &PlannedSplit) -> bool {
        let is_settled = |plan: &ShardPlan| plan.has_reached(self.placement.target(split.parent));
        self.placement.plan(split.parent).is_some_and(is_settled)
            && self.voters_of(split.parent).iter().all(|voter| split.prepared.contains(voter))
    }

    /// Adds splits to the end of the queue. A shard that is already in it keeps its place.
    pub fn queue_splits(&self, parents: &[ShardId]) -> Result<ClusterMap, ChangeRefused> {
        self.replica_count().ok_or(ChangeRefused::NoReplicaCount)?;
        let (mut next, mut table) = (self.clone(), self.planned_shard_table());
        for &parent in parents {
            match next.splits().waiting.iter().find(|split| split.parent == parent) {
                Some(split) if split.stage == SplitStage::Cancelling => return Err(ChangeRefused::MembersChanging),
                Some(_) => continue,
                None => table = table.after_split(parent).ok_or_else(|| why_not_split(&table, parent))?,
            }
            let split = next.new_attempt(parent);
            next.placement.splits.waiting.push(split);
        }
        Ok(next)
    }

    /// Cancels the split of one shard and of its future children, or all splits whose parents have not retired.
    pub fn cancel_splits(&self, parent: Option<ShardId>) -> Result<ClusterMap, ChangeRefused> {
        let is_named = |split: &PlannedSplit| parent.is_none_or(|parent| parent == split.parent);
        match parent {
            Some(parent) if self.splits().retired.contains(&parent) => return Err(ChangeRefused::AlreadySplit(parent)),
            Some(parent) if !self.splits().waiting.iter().any(is_named) => {
                return Err(ChangeRefused::NotSplitting(parent));
            }
            _ => {}
        }
        let mut next = self.without_splits(|split| is_named(split) && split.stage == SplitStage::Copying);
        if self.splits().undecided().is_some_and(is_named) {
            next.placement.splits.waiting[0].stage = SplitStage::Cancelling;
        }
        next.placement.splits.rebalance_after &= parent.is_some();
        Ok(next)
    }

    /// Records that a voter of the parent has copied it for the split with this number.
    pub fn with_prepared(&self, number: u64, replica: ReplicaId) -> ClusterMap {
        let mut next = self.clone();
        let is_copying = |split: &&mut PlannedSplit| split.number == number && split.stage == SplitStage::Copying;
        if let Some(split) = next.placement.splits.waiting.iter_mut().find(is_copying) {
            let mut prepared = self.voters_of(split.parent);
            prepared.retain(|voter| *voter == replica || split.prepared.contains(voter));
            split.prepared = prepared;
        }
        next
    }

    /// Allows the parent of the first split to retire, if it is prepared.
    pub fn with_retiring(&self, number: u64) -> ClusterMap {
        let mut next = self.clone();
        if let Some(split) = self.first_split(number, SplitStage::Copying).filter(|split| self.is_prepared(split)) {
            let prepared = self.voters_of(split.parent);
            next.placement.splits.waiting[0] = PlannedSplit { stage: SplitStage::Retiring, prepared, ..*split };
        }
        next
    }

    /// Records that the parent has committed `Cancel` for this number.
    pub fn with_attempt_cancelled(&self, number: u64) -> ClusterMap {
        let mut next = self.without_splits(|split| split.number == number && split.stage == SplitStage::Cancelling);
        if let Some(split) = self.first_split(number, SplitStage::Retiring) {
            next.placement.splits.waiting[0] = next.new_attempt(split.parent);
        }
        next
    }

    /// Records that `parent` has committed `Retire`, with children on `nodes`.
    pub fn with_retired(&self, parent: ShardId, nodes: &[NodeId]) -> ClusterMap {
        let mut next = self.clone();
        if self.splits().undecided().is_some_and(|split| split.parent == parent) {
            let placement = &mut next.placement;
            placement.splits.waiting[0].stage = SplitStage::Finishing;
            placement.splits.retired.push(parent);
            let voters: Vec<ReplicaId> = nodes.iter().copied().map(first_child_replica).collect();
            let target = std::mem::take(&mut placement.targets[usize::from(parent.0)]);
            placement.plans.extend(std::iter::repeat_n(ShardPlan::of_members(&voters, &voters, CHILD_GENERATION), 2));
            placement.targets.extend(std::iter::repeat_n(target, 2));
        }
        next
    }

    /// Records that nothing needs the retired parent any more.
    pub fn with_split_ended(&self, number: u64) -> ClusterMap {
        let mut next = self.clone();
        if let Some(split) = self.first_split(number, SplitStage::Finishing) {
            next.placement.splits.waiting.remove(0);
            let plan = &mut next.placement.plans[usize::from(split.parent.0)];
            plan.replicas.iter_mut().for_each(|(_, role)| *role = ReplicaRole::Retired);
            (plan.assigned, plan.is_pending) = (Vec::new(), false);
        }
        next
    }

    fn first_split(&self, number: u64, stage: SplitStage) -> Option<&PlannedSplit> {
        self.splits().waiting.first().filter(|split| (split.number, split.stage) == (number, stage))
    }

    fn table_after(&self, splits: usize) -> ShardTable {
        self.splits().table_after(self.shards, splits).expect("splits are checked when they are applied or decoded")
    }

    fn new_attempt(&mut self, parent: ShardId) -> PlannedSplit {
        self.placement.splits.last_number += 1;
        PlannedSplit { number: self.splits().last_number, parent, stage: SplitStage::Copying, prepared: Vec::new() }
    }

    /// Takes splits out of the queue, with those of their children. The later ones get other children, so they start again.
    fn without_splits(&self, is_dropped: impl Fn(&PlannedSplit) -> bool) -> ClusterMap {
        let mut next = self.clone();
        let Some(first) = self.splits().waiting.iter().position(&is_dropped) else { return next };
        let (planned, mut table) = (self.planned_shard_table(), self.table_after(first));
        let later = next.placement.splits.waiting.split_off(first);
        for buckets in later.iter().filter(|split| !is_dropped(split)).filter_map(|split| planned.range(split.parent)) {
            let parent = table.owner(*buckets.start());
            if let Some(after) = table.after_split(parent).filter(|_| table.range(parent) == Some(buckets)) {
                let split = next.new_attempt(parent);
                next.placement.splits.waiting.push(split);
                table = after;
            }
        }
        next
    }
}

fn why_not_split(table: &ShardTable, shard: ShardId) -> ChangeRefused {
    match table.range(shard) {
        None => ChangeRefused::UnknownShard(shard),
        Some(_) if table.is_retired(shard) => ChangeRefused::AlreadySplit(shard),
        Some(buckets) if buckets.start() == buckets.end() => ChangeRefused::SingleBucket(shard),
        Some(_) => ChangeRefused::NoShardIdsLeft,
    }
}

#[cfg(test)]
mod tests {
    use super::super::join::ClusterNode;
    use super::super::{FoundingPlacement, placement};
    use super::*;

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// Two shards, both to be split, and then one child of each.
    fn queued() -> ClusterMap {
        let nodes = NODES.map(|node| ClusterNode { node, address: String::new(), key: 0 });
        let founding = FoundingPlacement::new(3, NODES.map(|node| (node, String::new())).into()).unwrap();
        placement::found_with(&nodes, 2, Some(&founding)).queue_splits(&[0, 1, 2, 5].map(ShardId)).unwrap()
    }

    fn prepared_on(nodes: &[NodeId]) -> ClusterMap {
        nodes.iter().fold(queued(), |map, node| map.with_prepared(1, ReplicaId::from(*node)))
    }

    fn queue(map: &ClusterMap) -> Vec<(u16, SplitStage)> {
        map.splits().waiting.iter().map(|split| (split.parent.0, split.stage)).collect()
    }

    #[test]
    fn a_parent_may_retire_only_when_all_its_voters_are_prepared() {
        assert_eq!(queue(&prepared_on(&NODES[..2]).with_retiring(1))[0].1, SplitStage::Copying);
        assert_eq!(queue(&prepared_on(&NODES).with_retiring(1))[0].1, SplitStage::Retiring);
    }

    #[test]
    fn cancelling_a_split_drops_those_of_its_children_and_renames_the_later_ones() {
        let map = queued().cancel_splits(Some(ShardId(0))).unwrap();
        assert_eq!(queue(&map), [(1, SplitStage::Copying), (3, SplitStage::Copying)]);
        assert_eq!(map.planned_shard_table().range(ShardId(3)), queued().planned_shard_table().range(ShardId(5)));
        assert_eq!(map.cancel_splits(Some(ShardId(0))), Err(ChangeRefused::NotSplitting(ShardId(0))));
    }

    #[test]
    fn a_split_that_may_have_retired_its_parent_is_cancelled_only_by_the_parents_log() {
        let map = prepared_on(&NODES).with_retiring(1).cancel_splits(None).unwrap();
        assert_eq!(queue(&map), [(0, SplitStage::Cancelling)]);
        assert_eq!(queue(&map.with_attempt_cancelled(1)), []);
        let retired = map.with_retired(ShardId(0), &NODES);
        assert_eq!(queue(&retired.cancel_splits(None).unwrap()), [(0, SplitStage::Finishing)]);
        assert_eq!(retired.shards_on(NodeId(1)), [1, 2, 3].map(ShardId));
        assert_eq!(
            retired.with_split_ended(1).queue_splits(&[ShardId(0)]),
            Err(ChangeRefused::AlreadySplit(ShardId(0)))
        );
    }
}
