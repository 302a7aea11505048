//! Which nodes should lead a shard, and which should not.
//!
//! The cluster map names a preferred leader and excludes draining nodes. A node also excludes itself, for example while
//! its disk is slow. The ticker reads this policy and transfers leadership.
//!
//! Invariant: the policy never costs a shard its leader. An excluded node leads if no other voter can.

use std::collections::BTreeSet;

use logstore::id::{NodeId, Term};

use crate::raft::group::Group;
use crate::raft::preferred_leader::preferred_leader_of;
use crate::raft::transport::TransferCause;

/// One replica's view of who should lead its shard.
#[derive(Default)]
pub(super) struct LeaderPolicy {
    preferred: Option<NodeId>,
    excluded: BTreeSet<NodeId>,
    /// Whether this node itself has declined leadership, for example because its disk is slow.
    is_vetoed: bool,
    /// The term whose leader was last asked by an operator to transfer its leadership.
    requested_transfer: Option<Term>,
}

impl LeaderPolicy {
    /// Records why the leader of `term` transfers its leadership.
    pub(super) fn record_transfer(&mut self, term: Term, cause: TransferCause) {
        self.requested_transfer = (cause == TransferCause::Requested).then_some(term);
    }

    /// Why the leader of `term` transfers, or has transferred, its leadership.
    pub(super) fn transfer_cause(&self, term: Term) -> TransferCause {
        if self.requested_transfer == Some(term) { TransferCause::Requested } else { TransferCause::Automatic }
    }
}

impl Group {
    /// Sets the node that leads the shard whenever it can. With `None`, or a node that is not a voter, the shard's id
    /// selects one of the voters.
    pub(crate) fn set_preferred_leader(&self, node: Option<NodeId>) {
        self.leader_policy().lock().preferred = node;
    }

    /// Sets the nodes that must not lead. They transfer away any leadership that they hold, and are not chosen as the
    /// target of a transfer.
    pub(crate) fn set_excluded_leaders(&self, nodes: impl IntoIterator<Item = NodeId>) {
        self.leader_policy().lock().excluded = nodes.into_iter().collect();
    }

    /// Sets whether this node avoids leading the shard because of a local condition that the node itself has detected.
    pub(crate) fn set_leadership_veto(&self, is_vetoed: bool) {
        self.leader_policy().lock().is_vetoed = is_vetoed;
    }

    /// The voter that leads the shard whenever it can.
    pub(super) fn preferred_leader(&self) -> Option<NodeId> {
        let (voters, preferred) = (self.voters(), self.leader_policy().lock().preferred);
        preferred.filter(|node| voters.contains(node)).or_else(|| preferred_leader_of(&voters, self.shard()))
    }

    /// Whether this node leads the shard because an operator chose it.
    pub(super) fn leads_by_request(&self) -> bool {
        let previous_term = self.current_term_if_leader().map(|term| Term(term.saturating_sub(1)));
        previous_term.is_some_and(|term| self.leader_policy().lock().transfer_cause(term) == TransferCause::Requested)
    }

    /// Whether `node`, which may be this node, should lead only if no other voter can.
    pub(super) fn should_not_lead(&self, node: NodeId) -> bool {
        let is_here = node == self.node();
        let is_excluded = {
            let policy = self.leader_policy().lock();
            policy.excluded.contains(&node) || (is_here && policy.is_vetoed)
        };
        is_excluded || (!is_here && self.transport().is_some_and(|transport| transport.avoids_leadership(node)))
    }
}
