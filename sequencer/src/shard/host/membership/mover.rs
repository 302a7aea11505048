//! The mover: a task on a shard's leader that changes the shard's Raft membership, one step at a time, until it matches
//! the replica placement plan.
//!
//! ```text
//!   read the membership --> read the plan (linearizable) --> one step, on the condition that membership and term
//!            ^                                               are unchanged; the last one is reported
//!            '-------------------------------------------------------------'
//! ```
//!
//! Invariants:
//!
//! - No step of an older plan takes effect after a shard has reported that it matches a plan. Before that report, the
//!   leader commits the membership once more. A step that was decided earlier then fails, because it requires an
//!   unchanged membership. A step that is decided later is based on the reported plan or a newer one.
//! - A learner becomes a voter only when it has caught up, and the voters change only if a majority of the new set
//!   responds. A change therefore does not stall a shard that was serving.

use std::collections::BTreeSet;

use futures::future::{join, join_all};
use logstore::id::ReplicaId;

use super::meta::current_map;
use super::{Membership, RETRY_DELAY};
use crate::cluster::moves::{MembershipStep, next_move};
use crate::cluster::placement;
use crate::cluster::plants::{InjectedBug, is_planted};
use crate::raft::change::{MembershipChangeError, MembershipView};
use crate::raft::group::Group;
use crate::shard::Shard;
use crate::{Command, MapStep, runtime};

impl Membership {
    /// Keeps the Raft members and the leader of `shard` consistent with the cluster map. Runs forever.
    pub(super) async fn sync_raft_group_with_cluster_map(&self, shard: &Shard, meta: &Shard) {
        let Some(group) = &shard.group else { return };
        join(self.sync_leader_policy_with_map(group), self.run_membership_change_loop(group, meta)).await;
    }

    /// Tells the replica which nodes should and should not lead. The Raft ticker then performs any leadership
    /// transfers.
    async fn sync_leader_policy_with_map(&self, group: &Group) {
        let mut version = 0;
        loop {
            let map = self.wait_for_cluster_map(|map| map.version() != version).await;
            version = map.version();
            group.set_excluded_leaders(placement::excluded_leaders(&map));
            group.set_preferred_leader(placement::preferred_leader(&map, group.shard()));
        }
    }

    async fn run_membership_change_loop(&self, group: &Group, meta: &Shard) {
        loop {
            self.wait_for_cluster_map(|map| map.plan.is_pending(group.shard())).await;
            match take_membership_change_step(group, meta).await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(shard = group.shard().0, %error, "a membership change failed; will retry")
                }
            }
            runtime::sleep(RETRY_DELAY).await;
        }
    }
}

/// If this node leads the shard, makes the next change that brings the shard's Raft membership closer to the cluster's
/// plan. Returns whether it changed the membership.
async fn take_membership_change_step(group: &Group, meta: &Shard) -> Result<bool, MembershipChangeError> {
    let view = group.membership();
    if group.current_term_if_leader() != Some(view.term) {
        return Ok(false);
    }
    if view.is_joint() && view.is_committed {
        // Finish the joint configuration (a half-done change of voters) without reading the cluster's plan. That way
        // the change completes even while the meta shard, which stores the plan, is unavailable.
        return group.finish_joint_change(&view).await.map(|()| true);
    }
    let Some(map) = current_map(meta).await else { return Ok(false) };
    let step = next_move(&map.plan, group.shard(), &view, group.replica());
    match &step {
        MembershipStep::RemoveLearners(learners) => group.remove_learners(&view, learners.clone()).await?,
        MembershipStep::AddLearner(learner) => group.add_learner(&view, *learner).await?,
        MembershipStep::FinishJointChange => group.finish_joint_change(&view).await?,
        MembershipStep::SetVoters(voters) if are_ready_to_vote(group, &view, voters).await => {
            group.set_voters(&view, voters.clone()).await?;
        }
        MembershipStep::SetVoters(_) | MembershipStep::Wait => return Ok(false),
        MembershipStep::Report => {
            group.recommit_current_membership(&view).await?;
            // Ignore a failure to report that this shard has reached its planned membership. The shard then stays
            // listed as pending, so its leader reports again.
            let report = MapStep::Reached { shard: group.shard(), plan: map.plan.number };
            let _ = meta.execute(Command::Map(Box::new(report))).await;
            return Ok(false);
        }
    }
    tracing::debug!(shard = group.shard().0, ?step, "changed the members of a shard's Raft group");
    Ok(true)
}

/// Whether every new voter has caught up, and a majority of all `voters` answers.
async fn are_ready_to_vote(group: &Group, view: &MembershipView, voters: &BTreeSet<ReplicaId>) -> bool {
    let is_ready = |voter: ReplicaId| async move {
        match view.is_voter(voter) {
            true => voter == group.replica() || group.query_applied_index(voter).await.is_some(),
            false => voter == group.replica() || group.has_caught_up(voter).await,
        }
    };
    let ready = join_all(voters.iter().copied().map(is_ready)).await;
    let are_new_voters_ready = voters.iter().zip(&ready).all(|(voter, is_ready)| *is_ready || view.is_voter(*voter));
    let is_majority_ready = ready.iter().filter(|is_ready| **is_ready).count() * 2 > voters.len();
    are_new_voters_ready && is_majority_ready || is_planted(InjectedBug::PromoteBeforeCatchUp)
}
