//! Chooses the next Raft membership change (a step) that brings a shard closer to the replica placement plan.
//!
//! Invariants: the step depends only on the plan and the shard's membership, so any leader can continue where another
//! stopped. A voter is demoted before it is removed. A node has one replica of a shard at a time, so its old replica
//! leaves before its new one is added.

use std::collections::BTreeSet;

use logstore::id::{ReplicaId, ShardId};

use crate::raft::change::MembershipView;
use crate::row::Plan;

/// The next step that a shard's leader takes in a membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MembershipStep {
    /// Make no move yet: wait until the previous Raft membership change has committed, or until the shard has a leader
    /// that is not leaving.
    Wait,
    /// Completes an interrupted change of voters, by moving the Raft group out of its joint configuration.
    FinishJointChange,
    /// Removes learners (non-voting replicas) that are not in the placement plan.
    RemoveLearners(BTreeSet<ReplicaId>),
    /// Adds a learner.
    AddLearner(ReplicaId),
    /// Changes the voters in one Raft joint consensus change, once the new voters have caught up.
    SetVoters(BTreeSet<ReplicaId>),
    /// Reports that the shard's Raft membership now matches the replica placement plan.
    Report,
}

/// Returns the next membership change that brings `shard` closer to the replica placement plan. `leader` is the shard's
/// leader.
pub(crate) fn next_move(plan: &Plan, shard: ShardId, view: &MembershipView, leader: ReplicaId) -> MembershipStep {
    if !view.is_committed {
        return MembershipStep::Wait;
    }
    if view.is_joint() {
        return MembershipStep::FinishJointChange;
    }
    let strays: BTreeSet<ReplicaId> = view.learners.iter().copied().filter(|id| !plan.replicas.contains(id)).collect();
    if !strays.is_empty() {
        return if strays.contains(&leader) { MembershipStep::Wait } else { MembershipStep::RemoveLearners(strays) };
    }
    if let Some(missing) = plan.replicas.iter().find(|id| view.replica_on(id.node()).is_none()) {
        return MembershipStep::AddLearner(*missing);
    }
    let voters: BTreeSet<ReplicaId> = plan.voters_of(shard).iter().copied().collect();
    if view.voters() == voters {
        return MembershipStep::Report;
    }
    // Leave out planned voters that are not members yet. A planned voter cannot be added while an older replica on the
    // same node still votes, so that older replica is demoted first.
    let members: BTreeSet<ReplicaId> = voters.into_iter().filter(|id| view.contains(*id)).collect();
    if members.is_empty() { MembershipStep::Wait } else { MembershipStep::SetVoters(members) }
}
