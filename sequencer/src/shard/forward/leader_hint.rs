//! Chooses the node to forward proposals to. This is normally the leader according to the local Raft replica. If that
//! leader has answered with a redirect to another node (a leader hint), the hinted node is chosen instead.
//!
//! Invariants: a leader hint is used only until the locally known leader changes. A hint is discarded if the hinted
//! node fails the request without naming another leader.

use logstore::id::NodeId;
use parking_lot::Mutex;

/// The shard's presumed leader, according to the latest redirect that another node returned.
#[derive(Debug, Default)]
pub(in crate::shard) struct LeaderHint(Mutex<Option<PresumedLeader>>);

/// The node to which proposals are forwarded because it is believed to be the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::shard) struct PresumedLeader {
    pub(in crate::shard) node: NodeId,
    /// The leader according to the local Raft replica, at the time when `node` was chosen as the node to forward to.
    known: NodeId,
}

impl LeaderHint {
    /// Returns the node to forward proposals to. `known` is the leader according to the local Raft replica.
    pub(in crate::shard) fn node_to_ask(&self, known: NodeId) -> PresumedLeader {
        let named = self.0.lock().filter(|named| named.known == known);
        named.unwrap_or(PresumedLeader { node: known, known })
    }

    /// Remembers which node a response named as the leader. `leader` is `None` if the response named none, or if there
    /// was no response.
    pub(in crate::shard) fn record_redirect(&self, asked: PresumedLeader, leader: Option<NodeId>) {
        *self.0.lock() = leader.map(|node| PresumedLeader { node, ..asked });
    }
}

impl PresumedLeader {
    /// Whether this presumed leader may still be the leader. `known` is the leader that the local Raft group reports
    /// now.
    pub(in crate::shard) fn may_still_be_leader(self, known: Option<NodeId>) -> bool {
        known.is_some_and(|known| known == self.node || known == self.known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_hint_is_used_until_the_locally_known_leader_changes() {
        let [old, new, newest] = [1, 2, 3].map(NodeId);
        let elsewhere = LeaderHint::default();
        let first = elsewhere.node_to_ask(old);
        assert_eq!(first.node, old);
        elsewhere.record_redirect(first, Some(new));
        let second = elsewhere.node_to_ask(old);
        assert_eq!(second.node, new);
        assert!(second.may_still_be_leader(Some(old)) && second.may_still_be_leader(Some(new)));
        assert!(!second.may_still_be_leader(Some(newest)) && !second.may_still_be_leader(None));
        assert_eq!(elsewhere.node_to_ask(newest).node, newest, "this node has heard of another leader since");
        elsewhere.record_redirect(second, None);
        assert_eq!(elsewhere.node_to_ask(old), first, "who was named does not answer");
    }
}
