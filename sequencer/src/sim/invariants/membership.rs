//! Membership changes are safe:
//!
//! - A term of a shard has at most one leader.
//! - A replica id is created once.
//! - A learner becomes a voter only when it has the log up to the entry that added it.
//! - A node deletes its replicas only after every shard has committed a membership without it.
//! - A single replica is deleted only after its shard has committed a membership without it.
//! - A replica whose log was deleted or lost never runs again.

use std::collections::{BTreeMap, BTreeSet};

use logstore::id::{LogIndex, NodeId, ReplicaId, ShardId};

use crate::cluster::ClusterMap;
use crate::raft::change::MembershipView;
use crate::raft::group::Group;
use crate::raft::tests::committed_members;
use crate::raft::types::RaftLogId;

/// Checks samples of the replicas' memberships.
#[derive(Default)]
pub(crate) struct MembershipChecker {
    created: BTreeSet<ReplicaId>,
    shards: BTreeMap<ShardId, ShardHistory>,
}

#[derive(Default)]
struct ShardHistory {
    leaders: BTreeMap<u64, ReplicaId>,
    /// The newest membership that was seen committed, with no later one in that replica's log.
    committed: Option<MembershipView>,
    /// The newest committed members, even if the next change had begun by the time of the sample.
    members: BTreeSet<ReplicaId>,
    members_log_id: Option<RaftLogId>,
    /// For each replica, the index of the first committed membership in which it was seen as a learner.
    added_at: BTreeMap<ReplicaId, LogIndex>,
    /// The highest index that each replica's log has had.
    reached: BTreeMap<ReplicaId, LogIndex>,
    /// The replicas whose logs no longer exist.
    gone: BTreeSet<ReplicaId>,
    is_child: bool,
    /// Whether the shard has been split, and the split has ended. All its replicas may then be deleted.
    is_unneeded: bool,
}

impl MembershipChecker {
    /// Records that a node creates its replicas in an empty journal.
    pub(crate) fn observe_creation(&mut self, replica: ReplicaId) {
        assert!(self.created.insert(replica), "replica id {replica:?} is used for a second log");
    }

    /// Records the splits in a node's cluster map.
    pub(crate) fn observe_splits(&mut self, map: &ClusterMap) {
        for child in map.shard_table().founders()..map.planned_shard_table().issued() {
            self.shards.entry(ShardId(child)).or_default().is_child = true;
        }
        for parent in map.splits().retired.iter().filter(|parent| map.replicas_of(**parent).is_empty()) {
            self.shards.entry(*parent).or_default().is_unneeded = true;
        }
    }

    /// The children of past and planned splits.
    pub(crate) fn children(&self) -> Vec<ShardId> {
        self.shards.iter().filter(|(_, history)| history.is_child).map(|(shard, _)| *shard).collect()
    }

    /// Checks the running replicas of one shard.
    pub(crate) fn observe_shard(&mut self, shard: ShardId, groups: &[Group]) {
        let history = self.shards.entry(shard).or_default();
        for group in groups {
            let id = group.replica();
            assert!(!history.gone.contains(&id), "replica id {id:?} of shard {shard} is used for a second log");
            let reached = history.reached.entry(group.replica()).or_default();
            *reached = group.status().last_index.max(*reached);
            let (log_id, members) = committed_members(group);
            if log_id > history.members_log_id {
                (history.members_log_id, history.members) = (log_id, members);
            }
            if let Some(term) = group.current_term_if_leader() {
                let leader = *history.leaders.entry(term).or_insert(group.replica());
                assert_eq!(leader, group.replica(), "shard {shard} has two leaders in term {term}");
            }
        }
        groups.iter().for_each(|group| history.observe_membership(shard, group.membership()));
    }

    /// Records that a node deletes its replicas.
    pub(crate) fn observe_deletion(&self, node: NodeId) {
        for (shard, history) in &self.shards {
            let is_member = history.members.iter().any(|member| member.node() == node);
            assert!(
                !is_member || history.is_unneeded,
                "node {node} deletes its replica of shard {shard} before its removal is committed"
            );
        }
    }

    /// Records that a journal has a tombstone for `replica`.
    pub(crate) fn observe_tombstone(&mut self, shard: ShardId, replica: ReplicaId) {
        let history = self.shards.entry(shard).or_default();
        let is_member = history.members.contains(&replica);
        assert!(
            !is_member || history.is_unneeded,
            "{replica:?} of shard {shard} is deleted before its removal is committed"
        );
        history.gone.insert(replica);
    }

    /// Records that a node has lost its journal. A founder's replicas may be created again, so they are left out.
    pub(crate) fn observe_lost_journal(&mut self, node: NodeId) {
        for history in self.shards.values_mut() {
            let lost = history.reached.keys().filter(|replica| replica.node() == node && replica.generation() > 0);
            history.gone.extend(lost);
        }
    }

    /// A number that rises whenever a shard commits a new membership.
    pub(crate) fn committed_changes(&self) -> u64 {
        self.shards.values().filter_map(|history| history.committed.as_ref()).map(|view| view.index.0).sum()
    }
}

impl ShardHistory {
    fn observe_membership(&mut self, shard: ShardId, view: MembershipView) {
        // The founders, and the first replicas of a child, vote from the start.
        for voter in view.voter_sets.iter().flatten().filter(|voter| voter.generation() > u32::from(self.is_child)) {
            let needed = self.added_at.get(voter).copied().unwrap_or(LogIndex(1));
            let reached = self.reached.get(voter).copied().unwrap_or_default();
            assert!(
                reached >= needed,
                "{voter:?} votes in shard {shard} before it has caught up: {reached} < {needed}"
            );
        }
        if view.is_committed && self.committed.as_ref().is_none_or(|newest| newest.index < view.index) {
            for learner in &view.learners {
                let was_member = self.committed.as_ref().is_some_and(|before| before.contains(*learner));
                if !was_member {
                    self.added_at.insert(*learner, view.index);
                }
            }
            self.committed = Some(view);
        }
    }
}
