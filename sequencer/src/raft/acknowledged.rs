//! Tracks the log position that each peer has acknowledged to this node, so that a peer that restarts with a shorter
//! log can learn which entries it has lost ([`super::lost_entries`]).
//!
//! Invariants: a replica never withdraws an acknowledgement within a term. So while that term lasts, it must have every
//! entry up to the last one that it acknowledged to the leader. Once it follows the leader of a later term, it may have
//! truncated its log. The acknowledged positions are kept only in memory.

use std::collections::BTreeMap;

use logstore::id::{LogIndex, ReplicaId, Term};
use parking_lot::Mutex;

/// The latest term in which a replica acknowledged anything, and the last entry that it acknowledged to that term's
/// leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicaAck {
    pub(crate) term: Term,
    pub(crate) last: LogIndex,
}

/// A replica's response to a peer that is starting up. The peer asks which entries it had acknowledged before it
/// stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AckReport {
    /// The log position that a restarting peer had acknowledged before its restart. The replica that recorded the
    /// position reports it back to that peer.
    pub(crate) of_you: ReplicaAck,
    /// The latest Raft term known to the replica that sends this report.
    pub(crate) term: Term,
    /// The last log entry of the replica that sends this report, with that entry's term.
    pub(crate) own: ReplicaAck,
}

/// The acknowledged position of each replica of one shard.
#[derive(Default)]
pub(crate) struct AckTracker(Mutex<BTreeMap<ReplicaId, ReplicaAck>>);

impl AckTracker {
    /// Records an acknowledgement from a replica.
    pub(crate) fn record_ack(&self, replica: ReplicaId, acknowledged: ReplicaAck) {
        let mut known = self.0.lock();
        let newest = known.entry(replica).or_default();
        *newest = acknowledged.max(*newest);
    }

    /// The latest Raft log position that `replica` has acknowledged.
    pub(crate) fn acknowledged_by(&self, replica: ReplicaId) -> ReplicaAck {
        self.0.lock().get(&replica).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tracker_keeps_the_last_acknowledged_entry_of_the_latest_term() {
        let acknowledged = |term, last| ReplicaAck { term: Term(term), last: LogIndex(last) };
        let (memory, node) = (AckTracker::default(), ReplicaId(2));
        assert_eq!(memory.acknowledged_by(node), acknowledged(0, 0));
        for (term, last) in [(3, 40), (3, 20), (2, 90)] {
            memory.record_ack(node, acknowledged(term, last));
        }
        assert_eq!(memory.acknowledged_by(node), acknowledged(3, 40));
    }
}
