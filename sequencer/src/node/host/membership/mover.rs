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
//! - The meta shard does not wait for a new voter that is down, if it has enough others. It promotes that one later.
//!   Otherwise a node that is down would hold up every change of the other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{join, join_all};
use logstore::id::{ReplicaId, ShardId};

use super::claims::store_plan;
use super::meta::current_map;
use super::{Membership, RETRY_DELAY};
use crate::cluster::plants::{InjectedBug, is_planted};
use crate::cluster::{ClusterMap, ReplicaRole, placement};
use crate::raft::change::{MembershipChangeError, MembershipView};
use crate::raft::group::Group;
use crate::raft::moves::{MembershipStep, next_move, next_move_of_shard};
use crate::row::{Plan, ShardPlan};
use crate::runtime::Instant;
use crate::shard::Shard;
use crate::{Command, MapStep, runtime};

/// How long a leaving replica may stay a learner while its readers move to other replicas.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The fewest voters with which the meta shard goes on without one that is planned.
const META_VOTERS_MIN: usize = 3;

impl Membership {
    /// Keeps the Raft members and the leader of `shard` consistent with the cluster map. Runs forever.
    pub(super) async fn sync_raft_group_with_cluster_map(&self, shard: &Shard, meta: &Shard) {
        let Some(group) = &shard.group else { return };
        self.wait_for_cluster_map(|map| !map.predates(shard.id())).await;
        join(self.sync_leader_policy_with_map(group), self.run_membership_change_loop(group, meta)).await;
    }

    /// Tells the replica which nodes should and should not lead. The Raft ticker then performs any leadership
    /// transfers.
    async fn sync_leader_policy_with_map(&self, group: &Group) {
        let shard = group.shard();
        let version_of = |map: &ClusterMap| (map.version(), map.placement.plan(shard).map(|plan| plan.revision));
        let mut version = (0, None);
        loop {
            let map = self.wait_for_cluster_map(|map| version_of(map) != version).await;
            version = version_of(&map);
            group.set_excluded_leaders(placement::excluded_leaders(&map, shard));
            group.set_preferred_leader(map.preferred_leader(shard));
        }
    }

    async fn run_membership_change_loop(&self, group: &Group, meta: &Shard) {
        let mut leavers = Leavers::default();
        loop {
            self.wait_for_cluster_map(|map| map.is_pending(group.shard()) || lacks_meta_voter(group, map)).await;
            match take_membership_change_step(group, meta, &mut leavers).await {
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

/// The leaving replicas of one shard, each with the time at which this leader first saw it leaving.
#[derive(Default)]
struct Leavers(BTreeMap<ReplicaId, Instant>);

impl Leavers {
    /// The leaving replicas that need no more entries, because they have stopped or their time is up.
    async fn released(&mut self, group: &Group, plan: &ShardPlan) -> BTreeSet<ReplicaId> {
        let now = Instant::runtime_now();
        let leaving = plan.replicas_where(|role| role == ReplicaRole::Leaving);
        self.0 = leaving.map(|id| (id, self.0.get(&id).copied().unwrap_or(now))).collect();
        let mut released = BTreeSet::new();
        for (&id, &since) in &self.0 {
            if now - since >= LEAVE_TIMEOUT || group.query_applied_index(id).await.is_none() {
                released.insert(id);
            }
        }
        released
    }
}

/// If this node leads the shard, makes the next change that brings the shard's Raft membership closer to the cluster's
/// plan. Returns whether it changed the membership.
async fn take_membership_change_step(
    group: &Group,
    meta: &Shard,
    leavers: &mut Leavers,
) -> Result<bool, MembershipChangeError> {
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
    let step = match map.placement.plan(group.shard()) {
        Some(plan) => {
            let released = leavers.released(group, plan).await;
            next_move_of_shard(plan, &view, group.replica(), &released)
        }
        None => next_move(&attainable_plan(group, &map.plan, &view).await, group.shard(), &view, group.replica()),
    };
    match &step {
        MembershipStep::RemoveLearners(learners) => group.remove_learners(&view, learners.clone()).await?,
        MembershipStep::AddLearner(learner) => group.add_learner(&view, *learner).await?,
        MembershipStep::FinishJointChange => group.finish_joint_change(&view).await?,
        MembershipStep::SetVoters(voters) if are_ready_to_vote(group, &view, voters).await => {
            group.set_voters(&view, voters.clone()).await?;
        }
        MembershipStep::SetVoters(_) | MembershipStep::Wait => return Ok(false),
        MembershipStep::Report if !map.is_pending(group.shard()) => return Ok(false),
        MembershipStep::Report => {
            group.recommit_current_membership(&view).await?;
            report_plan_reached(meta, &map, group.shard(), &view).await;
            return Ok(false);
        }
    }
    tracing::debug!(shard = group.shard().0, ?step, "changed the members of a shard's Raft group");
    Ok(true)
}

fn lacks_meta_voter(group: &Group, map: &ClusterMap) -> bool {
    let is_short = |view: MembershipView| {
        view.is_joint() || !view.is_committed || view.voters().len() < map.plan.meta_voters.len()
    };
    group.shard() == ShardId::META && is_short(group.membership())
}

/// The plan without those new voters of the meta shard that do not answer, if enough voters remain.
async fn attainable_plan(group: &Group, plan: &Plan, view: &MembershipView) -> Plan {
    let mut attainable = plan.clone();
    for &voter in plan.meta_voters.iter().filter(|_| group.shard() == ShardId::META) {
        let is_new = !view.is_voter(voter) && voter != group.replica();
        if is_new && group.query_applied_index(voter).await.is_none() {
            attainable.meta_voters.retain(|other| *other != voter);
        }
    }
    if attainable.meta_voters.len() >= META_VOTERS_MIN { attainable } else { plan.clone() }
}

/// Reports that the membership `view` of a shard matches its plan in `map`. If the report fails, the shard stays pending,
/// so its leader reports again.
async fn report_plan_reached(meta: &Shard, map: &ClusterMap, shard: ShardId, view: &MembershipView) {
    match map.placement.plan(shard).cloned() {
        Some(mut plan) => {
            plan.mark_reached(&view.members());
            store_plan(meta, shard, plan).await;
        }
        None => {
            let _ = meta.execute(Command::Map(Box::new(MapStep::Reached { shard, plan: map.plan.number }))).await;
        }
    }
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
