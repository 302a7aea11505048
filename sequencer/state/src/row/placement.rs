//! The part of the cluster map that places each shard on some of the nodes. It exists from format level 6 on. The rules
//! that change it are in [`crate::cluster`].
//!
//! A shard has a *target*, the nodes that should hold it, and a *plan*, the replicas that it has now and the move that
//! is in progress.
//!
//! Invariants:
//!
//! - With a replica count, every data shard has a target and a plan. Without one, none has. A retired
//!   shard's target is empty.
//! - Zones, silent nodes, assigned nodes and replicas are listed in ascending order.
//! - A shard's `generation` never decreases, so a replica id is never issued twice.

use std::hash::{Hash, Hasher};

use logstore::id::{NodeId, ReplicaId, ShardId};

use super::{ClusterMap, PlannedSplit, SplitQueue};
use crate::codec::{ImpliedValue, ListItem, layout, layouts};

/// Which nodes hold which shards. The default value means that every node holds every shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct Placement {
    /// The number of nodes that hold each data shard. `None` means all nodes.
    pub(crate) replica_count: Option<u8>,
    /// The zone of each node that has one.
    pub(crate) zones: Vec<(NodeId, String)>,
    /// The nodes that have not answered for so long that their replicas are rebuilt elsewhere.
    pub(crate) silent: Vec<NodeId>,
    /// For each data shard, the nodes that should hold it. The first should lead it.
    pub targets: Vec<Vec<NodeId>>,
    /// The plan of each data shard.
    pub plans: Vec<ShardPlan>,
    pub splits: SplitQueue,
}

/// The replicas of one data shard, and their roles in the move that is in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct ShardPlan {
    /// The number of times that this plan has been written. Each write is a compare-and-swap on it.
    pub revision: u64,
    /// The highest generation that a replica id of this shard has had.
    pub generation: u32,
    /// Whether the shard's leader has yet to report that the Raft membership matches this plan.
    pub is_pending: bool,
    /// The nodes that should create a replica, and have not claimed its id yet.
    pub assigned: Vec<NodeId>,
    pub replicas: Vec<(ReplicaId, ReplicaRole)>,
}

/// The role of a replica in its shard's plan.
///
/// ```text
///   Joining --> Voter <--> Outgoing --> Leaving --> Retired --> deleted
///      '----------'-----------'-----> Discarded -------^
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ReplicaRole {
    /// The replica is copying the shard. It serves no reads.
    Joining,
    /// The replica votes and serves.
    Voter,
    /// The replica votes and serves until the replicas that replace it have caught up.
    Outgoing,
    /// The replica no longer votes, and takes no new readers. It stays a learner until its readers have left.
    Leaving,
    /// The replica's move was cancelled, or its log is lost. It serves no reads, but may still be a Raft member.
    Discarded,
    /// The replica has left its Raft group. Its node must delete it, and confirm that.
    Retired,
}

/// A new version of the cluster map. It lists only the targets and plans that differ from the previous version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapUpdate {
    /// The new map without its [`Placement`].
    map: ClusterMap,
    replica_count: Option<u8>,
    zones: Vec<(NodeId, String)>,
    silent: Vec<NodeId>,
    targets: Vec<(ShardId, Vec<NodeId>)>,
    plans: Vec<(ShardId, ShardPlan)>,
}

/// The next revision of one shard's plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanUpdate {
    #[doc(hidden)]
    pub shard: ShardId,
    #[doc(hidden)]
    pub plan: ShardPlan,
}

// The row and `MapStep::UpdateWithSplits` store the splits after these fields.
layout!(Placement { replica_count, zones, silent, targets, plans, splits: ImpliedValue(SplitQueue::default()) });
layout!(ShardPlan { revision, generation, is_pending, assigned, replicas });
layout!(MapUpdate { map, replica_count, zones, silent, targets, plans });
layout!(PlanUpdate { shard, plan });

layouts! {
    ReplicaRole, unknown "a known replica role";
    since SIXTH {
        1 => ReplicaRole::Joining;
        2 => ReplicaRole::Voter;
        3 => ReplicaRole::Outgoing;
        4 => ReplicaRole::Leaving;
        5 => ReplicaRole::Discarded;
        6 => ReplicaRole::Retired;
    }
}

impl ListItem for ReplicaRole {
    const LEN_MIN: usize = 1;
}

impl ListItem for ShardPlan {
    const LEN_MIN: usize = 8 + 4 + 1 + 4 + 4;
}

impl ListItem for Vec<NodeId> {
    const LEN_MIN: usize = 4;
}

impl Placement {
    /// Whether format level 5 can store the map, because it has neither zones nor a replica count.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Placement::default()
    }

    /// The plan of a data shard. `None` for the meta shard, and if every node holds every shard.
    pub fn plan(&self, shard: ShardId) -> Option<&ShardPlan> {
        self.plans.get(usize::from(shard.0))
    }

    /// The nodes that should hold a data shard, with the one that should lead it first.
    pub(crate) fn target(&self, shard: ShardId) -> &[NodeId] {
        self.targets.get(usize::from(shard.0)).map_or(&[], Vec::as_slice)
    }

    /// Each data shard that has a plan, with that plan.
    pub(crate) fn shard_plans(&self) -> impl Iterator<Item = (ShardId, &ShardPlan)> {
        (0..=u16::MAX).map(ShardId).zip(&self.plans)
    }

    /// Whether the target of some shard has `node`, and the node has no voter of that shard yet.
    pub(crate) fn awaits_replica_on(&self, node: NodeId) -> bool {
        let mut targeted = self.plans.iter().zip(&self.targets).filter(|(_, target)| target.contains(&node));
        targeted.any(|(plan, _)| plan.nodes_with(ReplicaRole::Voter).all(|voter| voter != node))
    }

    /// Whether any shard has, or should have, a replica on `node` that is not retired.
    pub(crate) fn depends_on(&self, node: NodeId) -> bool {
        let may_get_children = |split: &PlannedSplit| split.prepared.iter().any(|voter| voter.node() == node);
        self.splits.undecided().is_some_and(may_get_children)
            || self.targets.iter().any(|target| target.contains(&node))
            || self.plans.iter().any(|plan| plan.involves(node))
    }

    /// Stores a shard's plan if it is the next revision, or equals the stored one. Returns whether it did.
    pub(crate) fn swap_plan(&mut self, shard: ShardId, plan: ShardPlan) -> bool {
        let Some(stored) = self.plans.get_mut(usize::from(shard.0)) else { return false };
        let is_accepted = *stored == plan || stored.revision.checked_add(1) == Some(plan.revision);
        if is_accepted {
            *stored = plan;
        }
        is_accepted
    }
}

/// An empty placement adds nothing to the hash, so that a release which knows only format level 5 computes the same state
/// digest.
impl Hash for Placement {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if !self.is_empty() {
            (self.replica_count, &self.zones, &self.silent, &self.targets, &self.plans).hash(hasher);
        }
        if self.splits != SplitQueue::default() {
            self.splits.hash(hasher);
        }
    }
}

impl MapUpdate {
    /// The update that turns the placement `before` into the map `after`.
    pub(crate) fn between(before: &Placement, mut after: ClusterMap) -> MapUpdate {
        let Placement { replica_count, zones, silent, targets, plans, splits: _ } =
            std::mem::take(&mut after.placement);
        let shards = || (0..=u16::MAX).map(ShardId);
        let targets = shards().zip(targets).filter(|(shard, target)| before.target(*shard) != &target[..]).collect();
        let next_revision = |shard| before.plan(shard).map_or(1, |plan| plan.revision + 1);
        let plans = shards()
            .zip(plans)
            .filter(|(shard, plan)| before.plan(*shard) != Some(plan))
            .map(|(shard, plan)| (shard, ShardPlan { revision: next_revision(shard), ..plan }))
            .collect();
        MapUpdate { map: after, replica_count, zones, silent, targets, plans }
    }

    /// The map that results from this update of the placement `stored`. `None` if the update names an unknown shard, or
    /// if one of its plans is not the next revision.
    pub(crate) fn apply_to(self, stored: Placement) -> Option<ClusterMap> {
        let MapUpdate { map, replica_count, zones, silent, targets, plans } = self;
        let mut placement = Placement { replica_count, zones, silent, ..stored };
        let shards = replica_count.map_or(0, |_| usize::from(map.shards) + 2 * placement.splits.retired.len());
        placement.targets.resize_with(shards, Vec::new);
        placement.plans.resize_with(shards, ShardPlan::default);
        for (shard, target) in targets {
            *placement.targets.get_mut(usize::from(shard.0))? = target;
        }
        let is_current = plans.into_iter().all(|(shard, plan)| placement.swap_plan(shard, plan));
        (is_current && placement.splits.is_possible(map.shards)).then_some(ClusterMap { placement, ..map })
    }
}

impl ReplicaRole {
    /// Whether a replica in this role has caught up, and takes new readers.
    pub fn is_serving(self) -> bool {
        matches!(self, ReplicaRole::Voter | ReplicaRole::Outgoing)
    }

    /// Whether a replica in this role should be a voter once the move in progress has ended.
    #[doc(hidden)]
    pub fn is_wanted(self) -> bool {
        matches!(self, ReplicaRole::Joining | ReplicaRole::Voter)
    }
}

impl ShardPlan {
    /// The replicas whose role satisfies `holds`, in ascending order.
    pub fn replicas_where(&self, holds: impl Fn(ReplicaRole) -> bool) -> impl Iterator<Item = ReplicaId> {
        self.replicas.iter().filter(move |(_, role)| holds(*role)).map(|(id, _)| *id)
    }

    /// The nodes of the replicas that have the role `wanted`.
    pub fn nodes_with(&self, wanted: ReplicaRole) -> impl Iterator<Item = NodeId> {
        self.replicas_where(move |role| role == wanted).map(ReplicaId::node)
    }

    /// The nodes whose replicas serve.
    pub(crate) fn serving_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.replicas_where(ReplicaRole::is_serving).map(ReplicaId::node)
    }

    /// The nodes to which the shard is being copied.
    pub fn copying_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.assigned.iter().copied().chain(self.nodes_with(ReplicaRole::Joining))
    }

    pub fn role_of(&self, replica: ReplicaId) -> Option<ReplicaRole> {
        self.replicas.iter().find(|(id, _)| *id == replica).map(|(_, role)| *role)
    }

    /// Whether `node` should be a voter once the move in progress has ended.
    pub(crate) fn wants(&self, node: NodeId) -> bool {
        self.assigned.contains(&node) || self.replicas_where(ReplicaRole::is_wanted).any(|id| id.node() == node)
    }

    /// Whether `node` has, or is about to create, a replica that is not retired.
    pub(crate) fn involves(&self, node: NodeId) -> bool {
        let mut members = self.replicas_where(|role| role != ReplicaRole::Retired);
        self.assigned.contains(&node) || members.any(|id| id.node() == node)
    }
}
