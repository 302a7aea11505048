//! Chooses the next Raft membership change (a step) that brings a shard closer to the replica placement plan.
//!
//! Invariants: the step depends only on the plan and the shard's membership, so any leader can continue where another
//! stopped. A voter is demoted before it is removed. A node has one replica of a shard at a time, so its old replica
//! leaves before its new one is added.

use std::collections::BTreeSet;

use logstore::id::{ReplicaId, ShardId};

use crate::cluster::ReplicaRole;
use crate::raft::change::MembershipView;
use crate::row::{Plan, ShardPlan};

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

/// Like [`next_move`], for a shard that has a plan of its own. `released` are the leaving replicas that need not stay
/// learners any longer.
pub(crate) fn next_move_of_shard(
    plan: &ShardPlan,
    view: &MembershipView,
    leader: ReplicaId,
    released: &BTreeSet<ReplicaId>,
) -> MembershipStep {
    if !view.is_committed {
        return MembershipStep::Wait;
    }
    if view.is_joint() {
        return MembershipStep::FinishJointChange;
    }
    let stays = |id: &ReplicaId| match plan.role_of(*id) {
        Some(ReplicaRole::Joining | ReplicaRole::Voter | ReplicaRole::Outgoing) => true,
        Some(ReplicaRole::Leaving) => !released.contains(id),
        // Discarded, retired or not in the plan.
        _ => false,
    };
    let strays: BTreeSet<ReplicaId> = view.learners.iter().copied().filter(|id| !stays(id)).collect();
    if !strays.is_empty() {
        return if strays.contains(&leader) { MembershipStep::Wait } else { MembershipStep::RemoveLearners(strays) };
    }
    let voters: BTreeSet<ReplicaId> = plan.replicas_where(ReplicaRole::is_wanted).collect();
    if let Some(missing) = voters.iter().copied().find(|id| !view.contains(*id)) {
        return add_or_make_room_for(missing, view);
    }
    if !plan.assigned.is_empty() || voters.is_empty() {
        return MembershipStep::Wait;
    }
    if view.voters() != voters {
        return MembershipStep::SetVoters(voters);
    }
    // A leader that no longer votes must hand over first, because the report lets its node stop the replica.
    let mut reached = plan.clone();
    reached.mark_reached(&view.members());
    if voters.contains(&leader) && reached != *plan { MembershipStep::Report } else { MembershipStep::Wait }
}

/// Adds `missing` as a learner. If an older replica on its node still votes, demotes that one first.
fn add_or_make_room_for(missing: ReplicaId, view: &MembershipView) -> MembershipStep {
    let Some(older) = view.replica_on(missing.node()) else { return MembershipStep::AddLearner(missing) };
    let mut voters = view.voters();
    if voters.remove(&older) && !voters.is_empty() { MembershipStep::SetVoters(voters) } else { MembershipStep::Wait }
}

#[cfg(test)]
mod tests {
    use logstore::id::{LogIndex, NodeId};

    use super::*;

    #[test]
    fn a_lost_replica_is_demoted_and_removed_before_its_successor_is_added_and_promoted() {
        let replica = |node, generation| ReplicaId::new(NodeId(node), generation);
        let (one, old, new, three) = (replica(1, 0), replica(2, 0), replica(2, 1), replica(3, 0));
        let plan = Plan {
            replicas: vec![one, new, three],
            voters: vec![one, new, three],
            pending: vec![ShardId(0)],
            ..Plan::default()
        };
        let step = |voter_sets: &[&[ReplicaId]], learners: &[ReplicaId], is_committed| {
            let voter_sets = voter_sets.iter().map(|voters| voters.iter().copied().collect()).collect();
            let learners = learners.iter().copied().collect();
            let view = MembershipView { index: LogIndex(1), term: 1, voter_sets, learners, is_committed, log_id: None };
            next_move(&plan, ShardId(0), &view, one)
        };
        assert_eq!(step(&[&[one, old, three]], &[], true), MembershipStep::SetVoters([one, three].into()));
        assert_eq!(step(&[&[one, old, three], &[one, three]], &[], true), MembershipStep::FinishJointChange);
        assert_eq!(step(&[&[one, three]], &[old], true), MembershipStep::RemoveLearners([old].into()));
        assert_eq!(step(&[&[one, three]], &[], true), MembershipStep::AddLearner(new));
        assert_eq!(step(&[&[one, three]], &[new], true), MembershipStep::SetVoters([one, new, three].into()));
        assert_eq!(step(&[&[one, new, three]], &[], false), MembershipStep::Wait);
        assert_eq!(step(&[&[one, new, three]], &[], true), MembershipStep::Report);
    }
}
