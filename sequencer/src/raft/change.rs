//! Membership changes of one Raft group: the single steps that a shard's leader can take.
//!
//! ```text
//!   add_learner ──▶ has_caught_up ──▶ set_voters: joint, then uniform ──▶ remove_learners
//! ```
//!
//! Invariants:
//!
//! - Each step takes the [`MembershipView`] on which the caller based its decision. Raft appends the change only if the
//!   membership and the leader's term are still those of the view, so a paused leader cannot carry out an old decision.
//! - Voters change only through a joint configuration, which needs a majority of the old and of the new voters. If a
//!   step is interrupted there, the group stays joint until some leader calls [`Group::finish_joint_change`].
//! - A demoted voter stays a learner, and a node holds at most one member of a group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use logstore::id::{LogIndex, NodeId, ReplicaId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{BasicNode, Precondition};

use crate::raft::group::{Group, leader_id_for_term};
use crate::raft::types::{RaftLogId, RaftMembership, RaftPayload, log_index_from_raft};
use crate::runtime;

/// Timeout for committing one step of a Raft membership change. A healthy group needs two round trips and two syncs.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The newest membership in a replica's log, which may not be committed yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MembershipView {
    /// The index of the membership's log entry. 0 if the replica knows no membership.
    pub(crate) index: LogIndex,
    /// The replica's Raft term at the time when this membership was read.
    pub(crate) term: u64,
    /// One set of voters, or the old and the new set of a joint configuration.
    pub(crate) voter_sets: Vec<BTreeSet<ReplicaId>>,
    /// The replicas that belong to the Raft group but do not vote.
    pub(crate) learners: BTreeSet<ReplicaId>,
    /// Whether the membership's log entry is known to be committed.
    pub(crate) is_committed: bool,
    /// The id of the membership's log entry.
    pub(crate) log_id: Option<RaftLogId>,
}

impl MembershipView {
    /// Whether this is a Raft joint configuration, that is, whether a change of voters is half done.
    pub(crate) fn is_joint(&self) -> bool {
        self.voter_sets.len() > 1
    }

    /// The voters. In a joint configuration (during a change of voters), the new voters.
    pub(crate) fn voters(&self) -> BTreeSet<ReplicaId> {
        self.voter_sets.last().cloned().unwrap_or_default()
    }

    /// The voters, unless they are changing.
    fn settled_voters(&self) -> Result<BTreeSet<ReplicaId>, MembershipChangeError> {
        if self.is_joint() { Err(MembershipChangeError::InProgress) } else { Ok(self.voters()) }
    }

    /// Whether the replica is in any voter set.
    pub(crate) fn is_voter(&self, id: ReplicaId) -> bool {
        self.voter_sets.iter().any(|voters| voters.contains(&id))
    }

    /// Whether the replica is a voter or a learner.
    pub(crate) fn contains(&self, id: ReplicaId) -> bool {
        self.is_voter(id) || self.learners.contains(&id)
    }

    /// All voters and learners.
    pub(crate) fn members(&self) -> BTreeSet<ReplicaId> {
        self.voter_sets.iter().flatten().chain(&self.learners).copied().collect()
    }

    /// The member (voter or learner) that runs on `node`, if any.
    pub(crate) fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.members().into_iter().find(|id| id.node() == node)
    }
}

/// The reason why a step of a membership change did not complete. The caller should read the membership again before
/// choosing the next step, because a failed step may still have taken effect, wholly or in part.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MembershipChangeError {
    #[error("this node does not lead the shard")]
    NotLeading,
    #[error("the shard's membership or leader has changed in the meantime")]
    Outdated,
    #[error("an earlier change of the shard's membership has not finished")]
    InProgress,
    #[error("a majority of the voters did not store the membership change within {CHANGE_TIMEOUT:?}")]
    TimedOut,
    #[error("{0}")]
    Invalid(String),
}

impl Group {
    /// The newest membership in this replica's log.
    pub(crate) fn membership(&self) -> MembershipView {
        let server = self.server_metrics().borrow_watched();
        let (log_id, members) = (*server.membership_config.log_id(), server.membership_config.membership());
        MembershipView {
            index: log_id.map_or(LogIndex(0), |id| log_index_from_raft(id.index)),
            term: server.vote.leader_id.term,
            voter_sets: voter_sets_of(members),
            learners: members.non_write_voter_ids().map(ReplicaId).collect(),
            is_committed: log_id.is_some() && *server.committed_membership_config.log_id() == log_id,
            log_id,
        }
    }

    /// Adds a learner, and returns without waiting for it to catch up.
    pub(crate) async fn add_learner(&self, view: &MembershipView, id: ReplicaId) -> Result<(), MembershipChangeError> {
        if let Some(other) = view.replica_on(id.node()).filter(|other| *other != id) {
            return Err(MembershipChangeError::Invalid(format!(
                "cannot add replica {id} while replica {other} is a member"
            )));
        }
        self.set_members(view, view.members().into_iter().chain([id]).collect()).await
    }

    /// Makes exactly these members the voters. The other members become or stay learners.
    pub(crate) async fn set_voters(
        &self,
        view: &MembershipView,
        voters: BTreeSet<ReplicaId>,
    ) -> Result<(), MembershipChangeError> {
        let voter_sets = vec![view.settled_voters()?, voters];
        let joint = self.commit_membership(view, &voter_sets, view.members()).await?;
        self.finish_joint_change(&MembershipView { voter_sets, log_id: Some(joint), ..view.clone() }).await
    }

    /// Ends a Raft joint configuration, so that only the new set of voters remains.
    pub(crate) async fn finish_joint_change(&self, view: &MembershipView) -> Result<(), MembershipChangeError> {
        self.commit_membership(view, &[view.voters()], view.members()).await.map(drop)
    }

    /// Removes learners from the Raft group. A leader that was demoted to a learner cannot remove itself, and must
    /// transfer its leadership first.
    pub(crate) async fn remove_learners(
        &self,
        view: &MembershipView,
        learners: BTreeSet<ReplicaId>,
    ) -> Result<(), MembershipChangeError> {
        if let Some(id) = learners.iter().find(|id| view.is_voter(**id) || **id == self.replica()) {
            return Err(MembershipChangeError::Invalid(format!("cannot remove replica {id} while it votes or leads")));
        }
        self.set_members(view, &view.members() - &learners).await
    }

    /// Commits the current Raft membership again, unchanged. Afterwards, any membership change that is based on an
    /// earlier view of the membership fails.
    pub(crate) async fn recommit_current_membership(&self, view: &MembershipView) -> Result<(), MembershipChangeError> {
        self.set_members(view, view.members()).await
    }

    /// Commits a membership with the same voters as `view`, and these members.
    async fn set_members(
        &self,
        view: &MembershipView,
        members: BTreeSet<ReplicaId>,
    ) -> Result<(), MembershipChangeError> {
        self.commit_membership(view, &[view.settled_voters()?], members).await.map(drop)
    }

    /// Commits one membership entry. openraft's `change_membership` is not used, because it skips the joint
    /// configuration if it can, and [witnesses](super::witness) rely on it.
    async fn commit_membership(
        &self,
        view: &MembershipView,
        voter_sets: &[BTreeSet<ReplicaId>],
        members: BTreeSet<ReplicaId>,
    ) -> Result<RaftLogId, MembershipChangeError> {
        if !view.is_committed {
            return Err(MembershipChangeError::InProgress);
        }
        let nodes: BTreeMap<_, _> = members.iter().map(|id| (id.0, BasicNode::default())).collect();
        let membership = RaftMembership::new(voter_sets.iter().map(raft_ids).collect(), nodes)
            .map_err(|error| MembershipChangeError::Invalid(error.to_string()))?;
        let preconditions = [
            Precondition::CommittedLeaderId { committed_leader_id: leader_id_for_term(view.term) },
            Precondition::LastMembershipLogId { last_membership_log_id: view.log_id },
        ];
        let appended = self.raft().append_membership(membership, RaftPayload::Blank, preconditions);
        match runtime::within(CHANGE_TIMEOUT, appended).await.ok_or(MembershipChangeError::TimedOut)? {
            Ok(committed) => Ok(committed.log_id),
            Err(RaftError::APIError(ClientWriteError::PreconditionFailed(_))) => Err(MembershipChangeError::Outdated),
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => Err(match error {
                ChangeMembershipError::UncommittedLeaderLog(_) => MembershipChangeError::NotLeading,
                error => MembershipChangeError::Invalid(error.to_string()),
            }),
            Err(_) => Err(MembershipChangeError::NotLeading),
        }
    }
}

/// The voter sets of a membership: one, or two in a joint configuration.
pub(super) fn voter_sets_of(membership: &RaftMembership) -> Vec<BTreeSet<ReplicaId>> {
    membership.get_joint_config().iter().map(|voters| voters.iter().copied().map(ReplicaId).collect()).collect()
}

fn raft_ids(replicas: &BTreeSet<ReplicaId>) -> BTreeSet<u64> {
    replicas.iter().map(|id| id.0).collect()
}
