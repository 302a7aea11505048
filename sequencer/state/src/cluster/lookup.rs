//! Where the cluster map says that a shard's replicas are.
//!
//! Every method answers for the meta shard too, and for a cluster in which every node holds every shard.

use logstore::id::{NodeId, ReplicaId, ShardId};

use super::{ClusterMap, NodeState, ReplicaRole, placement};

impl ClusterMap {
    /// The number of data shards. Until a shard is split, their ids are consecutive and start at 0.
    pub fn shard_count(&self) -> u16 {
        self.shards + self.placement.splits.retired.len() as u16
    }

    /// The number of nodes that hold each data shard. `None` if every node holds every shard.
    pub fn replica_count(&self) -> Option<u8> {
        self.placement.replica_count
    }

    /// A node's zone. Empty if it has none; it then shares a zone with no other node.
    pub fn zone_of(&self, node: NodeId) -> &str {
        self.placement.zones.iter().find(|(other, _)| *other == node).map_or("", |(_, zone)| zone.as_str())
    }

    /// Whether a node has not answered for so long that its replicas are rebuilt on other nodes.
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.placement.silent.contains(&node)
    }

    /// The replicas that are, or are about to be, members of a shard's Raft group.
    pub fn replicas_of(&self, shard: ShardId) -> Vec<ReplicaId> {
        match self.placement.plan(shard) {
            Some(plan) => plan.replicas_where(|role| role != ReplicaRole::Retired).collect(),
            None => self.plan.replicas.clone(),
        }
    }

    /// A shard's voters. While a shard is being moved, its Raft group may be one step ahead of this list.
    pub fn voters_of(&self, shard: ShardId) -> Vec<ReplicaId> {
        match self.placement.plan(shard) {
            Some(plan) => plan.replicas_where(ReplicaRole::is_serving).collect(),
            None => self.plan.voters_of(shard).to_vec(),
        }
    }

    /// The nodes with a serving replica of a shard. The preferred leader comes first, and nodes that are silent or out
    /// of service come last.
    pub fn nodes_of(&self, shard: ShardId) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = match self.placement.plan(shard) {
            Some(plan) => plan.serving_nodes().collect(),
            None => self.nodes.iter().map(|record| record.node).filter(|node| self.has_caught_up(*node)).collect(),
        };
        let leader = self.preferred_leader(shard);
        nodes.sort_by_key(|node| (Some(*node) != leader, !self.is_in_service(*node), *node));
        nodes
    }

    /// The data shards of which a node has a serving replica, in ascending order.
    pub fn shards_on(&self, node: NodeId) -> Vec<ShardId> {
        let serves = |shard: &ShardId| match self.placement.plan(*shard) {
            Some(plan) => plan.serving_nodes().any(|other| other == node),
            None => self.has_caught_up(node),
        };
        self.shard_table().live().filter(serves).collect()
    }

    /// The newest replica of a shard on a node, unless it is retired.
    pub fn replica_on(&self, shard: ShardId, node: NodeId) -> Option<ReplicaId> {
        self.replicas_of(shard).into_iter().rfind(|id| id.node() == node)
    }

    /// The role of a replica in a shard. `None` if the map does not list it, which may also mean that the map is old.
    pub fn role_of(&self, shard: ShardId, replica: ReplicaId) -> Option<ReplicaRole> {
        if let Some(plan) = self.placement.plan(shard) {
            return plan.role_of(replica);
        }
        let role = if self.has_caught_up(replica.node()) { ReplicaRole::Voter } else { ReplicaRole::Joining };
        self.plan.replicas.contains(&replica).then_some(role)
    }

    /// Whether a node should hold a replica of a shard. If it holds none, it must claim a replica id and create one.
    pub fn wants_replica_on(&self, shard: ShardId, node: NodeId) -> bool {
        match self.placement.plan(shard) {
            Some(plan) => plan.wants(node),
            None => self.plan.replicas.iter().any(|id| id.node() == node),
        }
    }

    /// The replicas of a shard that have left its Raft group, and whose deletion has not been confirmed.
    pub fn retired_of(&self, shard: ShardId) -> Vec<ReplicaId> {
        let plan = self.placement.plan(shard);
        plan.into_iter().flat_map(|plan| plan.replicas_where(|role| role == ReplicaRole::Retired)).collect()
    }

    /// The replicas that a node must delete.
    pub fn retired_on(&self, node: NodeId) -> Vec<(ShardId, ReplicaId)> {
        let mut retired = Vec::new();
        for (shard, plan) in self.placement.shard_plans() {
            let on_node = plan.replicas_where(|role| role == ReplicaRole::Retired).filter(|id| id.node() == node);
            retired.extend(on_node.map(|id| (shard, id)));
        }
        retired
    }

    /// The node that should lead a shard whenever it can.
    pub fn preferred_leader(&self, shard: ShardId) -> Option<NodeId> {
        placement::preferred_leader(self, shard)
    }

    /// Whether a node is active and not silent.
    pub(super) fn is_in_service(&self, node: NodeId) -> bool {
        self.state_of(node) == Some(NodeState::Active) && !self.is_silent(node)
    }

    /// Whether a shard's leader has yet to report that its Raft membership matches the map.
    #[doc(hidden)]
    pub fn is_pending(&self, shard: ShardId) -> bool {
        self.placement.plan(shard).map_or_else(|| self.plan.is_pending(shard), |plan| plan.is_pending)
    }

    /// The data shards that are not yet on exactly the nodes of their target.
    #[doc(hidden)]
    pub fn moving_shards(&self) -> impl Iterator<Item = ShardId> {
        let plans = self.placement.shard_plans().filter(|(shard, _)| !self.placement.target(*shard).is_empty());
        plans.filter(move |(shard, plan)| !plan.has_reached(self.placement.target(*shard))).map(|(shard, _)| shard)
    }

    /// Whether a node has finished joining, and is not retiring.
    fn has_caught_up(&self, node: NodeId) -> bool {
        self.state_of(node).is_some_and(|state| !matches!(state, NodeState::Joining | NodeState::Retiring))
    }
}
