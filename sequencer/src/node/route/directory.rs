//! What a node knows about one shard's replicas: where they are, which one leads, and how far they have got.
//!
//! Invariants: the applied index and format level never decrease. The choice of nodes is only a hint: a wrong
//! one costs a round trip, because each node checks for itself whether it can serve a request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use logstore::id::{LogIndex, NodeId, TimeMs};
use parking_lot::Mutex;

use super::RouterOptions;
use crate::Level;
use crate::rpc::codec::query::ReplicaState;

/// The role in which a node is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    /// Any replica will do. Reads stay with the replica that answered last, even if it is not the leader.
    Reader,
}

/// This node's knowledge of one shard's replicas.
pub(super) struct ReplicaDirectory {
    /// The highest log index that this node has seen applied, in a response or in a local replica that has closed.
    applied: AtomicU64,
    known: Mutex<Known>,
}

#[derive(Clone)]
struct Known {
    /// The nodes with a serving replica, preferred leader first.
    nodes: Arc<[NodeId]>,
    /// The leader, according to the latest response that named one.
    leader: Option<NodeId>,
    /// The node to ask next for each [`Role`]. `None` stands for the first of `nodes`.
    next_leader: Option<NodeId>,
    next_reader: Option<NodeId>,
    time: TimeMs,
    /// The entry that `time` belongs to. Log time can go back, so the highest time need not be the newest.
    time_as_of: LogIndex,
    level: Level,
}

impl ReplicaDirectory {
    pub(super) fn new() -> ReplicaDirectory {
        // Only from this level on can a node lack a replica of a shard.
        let level = Level::SIXTH;
        let known = Known {
            nodes: Arc::from([]),
            leader: None,
            next_leader: None,
            next_reader: None,
            time: TimeMs(0),
            time_as_of: LogIndex(0),
            level,
        };
        ReplicaDirectory { applied: AtomicU64::new(0), known: Mutex::new(known) }
    }

    /// The directory with which a child of this shard starts: on the same nodes, and with the same leader.
    pub(super) fn for_child(&self) -> ReplicaDirectory {
        let mut known = self.known.lock().clone();
        (known.level, known.time_as_of) = (known.level.max(Level::NINTH), LogIndex(0));
        ReplicaDirectory { applied: AtomicU64::new(0), known: Mutex::new(known) }
    }

    pub(super) fn applied(&self) -> LogIndex {
        LogIndex(self.applied.load(Ordering::Acquire))
    }

    pub(super) fn time(&self) -> TimeMs {
        self.known.lock().time
    }

    pub(super) fn level(&self) -> Level {
        self.known.lock().level
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.known.lock().leader
    }

    pub(super) fn nodes(&self) -> Arc<[NodeId]> {
        self.known.lock().nodes.clone()
    }

    pub(super) fn set_nodes(&self, nodes: Vec<NodeId>) {
        let mut known = self.known.lock();
        if *known.nodes != *nodes {
            known.leader = known.leader.filter(|leader| nodes.contains(leader));
            (known.next_leader, known.next_reader) = (known.leader, None);
            known.nodes = nodes.into();
        }
    }

    /// The other nodes that may have a replica, in the order in which to ask them. Until the shard's nodes are known,
    /// these are all peers.
    pub(super) fn candidates(&self, role: Role, options: &RouterOptions) -> Vec<NodeId> {
        let (nodes, next) = {
            let mut known = self.known.lock();
            (known.nodes.clone(), *known.next(role))
        };
        let peers = || options.transport.as_ref().map_or_else(Vec::new, |transport| transport.other_nodes());
        let mut nodes = if nodes.is_empty() { peers() } else { nodes.to_vec() };
        match next.map(|next| (next, nodes.iter().position(|node| *node == next))) {
            Some((_, Some(index))) => nodes.rotate_left(index),
            // A response named a leader that this node's cluster map does not list yet.
            Some((next, None)) => nodes.insert(0, next),
            None => {}
        }
        nodes.retain(|node| *node != options.node);
        if role == Role::Reader {
            // A caller with a short timeout gives up on a silent node before the call fails and is recorded.
            nodes.sort_by_key(|node| !options.clock.has_responded_recently(*node));
        }
        nodes
    }

    pub(super) fn record_applied(&self, applied: LogIndex) {
        self.applied.fetch_max(applied.0, Ordering::AcqRel);
    }

    /// Records the state of a replica that has answered a query, or of a local replica that closes.
    pub(super) fn record_state(&self, replica: &ReplicaState) {
        self.record_applied(replica.applied);
        let mut known = self.known.lock();
        known.level = known.level.max(Level(replica.level));
        if replica.applied >= known.time_as_of {
            (known.time, known.time_as_of) = (replica.time, replica.applied);
        }
        if replica.is_current && replica.leader.is_some() {
            (known.leader, known.next_leader) = (replica.leader, replica.leader);
        }
    }

    /// Records that a response named `leader` as the shard's leader.
    pub(super) fn record_leader(&self, leader: NodeId) {
        let mut known = self.known.lock();
        (known.leader, known.next_leader) = (Some(leader), Some(leader));
    }

    /// Records that `node` could not serve in `role`, so that the next request goes to another node first.
    pub(super) fn record_failure(&self, role: Role, node: NodeId, options: &RouterOptions) {
        let candidates = self.candidates(role, options);
        let mut known = self.known.lock();
        // Concurrent requests fail on the same node. Only the first of them moves on, or they would skip good nodes.
        if candidates.first() == Some(&node) {
            *known.next(role) = candidates.get(1).copied();
        }
        if role == Role::Leader && known.leader == Some(node) {
            known.leader = None;
        }
    }
}

impl Known {
    fn next(&mut self, role: Role) -> &mut Option<NodeId> {
        match role {
            Role::Leader => &mut self.next_leader,
            Role::Reader => &mut self.next_reader,
        }
    }
}
