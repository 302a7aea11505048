//! The steps of moving one shard, as changes of its plan.
//!
//! | Step | Taken by | Effect |
//! |---|---|---|
//! | `start_move` | the controller | New nodes are assigned, and the voters that they replace become outgoing |
//! | `claim` | an assigned node | It gets a new replica id, and the replica is joining |
//! | `mark_reached` | the shard's leader | Joining replicas are voters, and outgoing ones are leaving |
//! | `mark_reached` | the shard's leader | Replicas that are no longer Raft members are retired |
//! | `forget_retired` | the retired replica's node | The replica is deleted |
//!
//! Invariants:
//!
//! - Every change of the wanted voters makes the plan pending, and only the shard's leader ends that.
//! - A replica is retired only by a leader that has committed a membership without it.
//! - A replica that is leaving, discarded or retired never becomes a voter again.

use std::collections::BTreeSet;

use logstore::id::{NodeId, ReplicaId};

use super::ReplicaRole::{self, Discarded, Joining, Leaving, Outgoing, Retired, Voter};
use crate::row::ShardPlan;

impl ShardPlan {
    /// The plan of a shard whose Raft group has exactly these voters and learners. The learners are to leave.
    pub(super) fn of_members(voters: &[ReplicaId], members: &[ReplicaId], generation: u32) -> ShardPlan {
        let with_role = |id: &ReplicaId| (*id, if voters.contains(id) { Voter } else { Outgoing });
        let mut replicas: Vec<_> = members.iter().map(with_role).collect();
        replicas.sort_unstable_by_key(|(id, _)| *id);
        ShardPlan { generation, is_pending: members.len() > voters.len(), replicas, ..ShardPlan::default() }
    }

    /// Whether no move is in progress, and the voters are on exactly the nodes of `target`.
    pub(super) fn has_reached(&self, target: &[NodeId]) -> bool {
        let has_target_voters = self.nodes_with(Voter).all(|node| target.contains(&node));
        !self.is_pending && has_target_voters && self.nodes_with(Voter).count() == target.len()
    }

    /// The nodes of `target` that have no voter.
    pub(super) fn nodes_to_add(&self, target: &[NodeId]) -> Vec<NodeId> {
        target.iter().copied().filter(|node| self.nodes_with(Voter).all(|voter| voter != *node)).collect()
    }

    /// The nodes of the voters that are not in `target`.
    pub(super) fn nodes_to_drop(&self, target: &[NodeId]) -> Vec<NodeId> {
        self.nodes_with(Voter).filter(|node| !target.contains(node)).collect()
    }

    /// Starts moving the shard to the nodes of `target`.
    pub(super) fn start_move(&mut self, target: &[NodeId]) {
        self.assigned = self.nodes_to_add(target);
        self.assigned.sort_unstable();
        self.change_roles(|id, role| if role == Voter && !target.contains(&id.node()) { Outgoing } else { role });
        self.is_pending = true;
    }

    /// Cancels the move in progress if it leads away from `target`. The outgoing replicas are voters again.
    pub(super) fn cancel_move_unless_towards(&mut self, target: &[NodeId]) {
        let is_towards_target = self.copying_nodes().all(|node| target.contains(&node))
            && self.nodes_with(Outgoing).all(|node| !target.contains(&node));
        if is_towards_target {
            return;
        }
        self.assigned.clear();
        self.change_roles(|_, role| match role {
            Joining => Discarded,
            Outgoing => Voter,
            _ => role,
        });
        self.is_pending = true;
    }

    /// Issues a new replica id to a node that should hold the shard and has no log of it. Any earlier replica of the node
    /// is discarded. `None` if the node should not hold the shard.
    pub fn claim(&mut self, node: NodeId) -> Option<ReplicaId> {
        self.generation = self.generation.checked_add(1).filter(|_| self.wants(node))?;
        self.discard_replicas_of(node);
        self.assigned.retain(|assigned| *assigned != node);
        let replica = ReplicaId::new(node, self.generation);
        self.replicas.push((replica, Joining));
        self.is_pending = true;
        Some(replica)
    }

    /// Records that a node has lost its replica of the shard.
    pub(super) fn discard_replicas_of(&mut self, node: NodeId) {
        if self.nodes_with(Joining).any(|joining| joining == node) {
            // The outgoing voters must stay until another replica takes the place of the lost one.
            self.assigned.push(node);
            self.assigned.sort_unstable();
        }
        self.is_pending |= self.involves(node);
        self.change_roles(|id, role| if id.node() == node && role != Retired { Discarded } else { role });
    }

    /// Records that the shard has committed a membership with these `members`, in which the wanted replicas vote.
    pub fn mark_reached(&mut self, members: &BTreeSet<ReplicaId>) {
        self.change_roles(|id, role| match role {
            Joining | Voter => Voter,
            _ if members.contains(&id) => Leaving,
            _ => Retired,
        });
        self.is_pending = self.replicas.iter().any(|(_, role)| *role == Leaving);
    }

    /// Stops listing the retired replicas that satisfy `is_deleted`.
    pub fn forget_retired(&mut self, is_deleted: impl Fn(ReplicaId) -> bool) {
        self.replicas.retain(|(id, role)| *role != Retired || !is_deleted(*id));
    }

    fn change_roles(&mut self, next: impl Fn(ReplicaId, ReplicaRole) -> ReplicaRole) {
        self.replicas.iter_mut().for_each(|(id, role)| *role = next(*id, *role));
    }
}
