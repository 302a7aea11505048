//! The cluster map: the nodes of a cluster, and the replicas that every shard should have. It is the only state of the
//! meta shard. The rules that change it are in [`crate::cluster`].
//!
//! Invariants:
//!
//! - Nodes, removed nodes, replicas and pending shards are listed in ascending order.
//! - A node number is listed once, as a node or as a removed node, and a removed node stays listed.
//! - A node's generation never decreases, so a replica id is never issued twice.

use std::fmt;

use logstore::id::{NodeId, ReplicaId, ShardId};

use super::Placement;
use crate::codec::{Field, Fields, ImpliedValue, ListItem, Malformed, Sink, layout, layouts};

/// The cluster map: the cluster's nodes, and the plan that says which replicas its shards should have.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClusterMap {
    /// The map's version, which starts at 1 and rises with each write. It does not change when a shard reports that its
    /// membership matches the plan.
    #[doc(hidden)]
    pub version: u64,
    /// The number of data shards with which the cluster began.
    #[doc(hidden)]
    pub shards: u16,
    #[doc(hidden)]
    pub nodes: Vec<NodeRecord>,
    #[doc(hidden)]
    pub removed: Vec<RemovedNode>,
    /// The removal or replacement in progress.
    #[doc(hidden)]
    pub removal: Option<NodeRemoval>,
    #[doc(hidden)]
    pub plan: Plan,
    #[doc(hidden)]
    pub placement: Placement,
}

/// A node of the cluster.
#[derive(Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct NodeRecord {
    /// The node's number.
    pub node: NodeId,
    /// The address at which peers connect to the node, as `host:port`.
    pub address: String,
    /// Whether the node has announced a new address since the cluster was created. If not, each peer keeps using the
    /// address in its own `cluster.toml`.
    pub has_moved: bool,
    /// The random key that identifies the node's data directory.
    pub key: u128,
    /// The generation of the node's replicas, which distinguishes them from earlier replicas with the same node id. It
    /// is 0 for a founding node, and rises with every join.
    pub generation: u32,
    /// The node's state.
    pub state: NodeState,
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NodeState {
    /// The node is joining the cluster. It is copying the shards' data, and does not vote in their Raft groups.
    Joining,
    /// The node is in service.
    Active,
    /// The node is moving its shard leaderships and its clients to other nodes.
    Draining,
    /// The node leads no shards and serves no clients. It still votes, unless it is being removed.
    Drained,
    /// The node's replicas are leaving their shards. Its removal can no longer be cancelled.
    Retiring,
}

/// A node that has left the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct RemovedNode {
    /// The node's id. It is never reused for another node.
    pub node: NodeId,
    /// What happened to the media files in the node's data directory.
    pub media: MediaDisposition,
}

/// What becomes of the media files in the data directory of a node that is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MediaDisposition {
    /// The change ends only once the files have their copies on the nodes of their shards.
    Replicated,
    /// The node has no media files.
    NoFiles,
    /// A release before 0.5.0 has had the files copied to the given node.
    Heir(NodeId),
    /// The operator has accepted the loss of the files that only this node has.
    GivenUp,
}

/// A removal or replacement of a node that is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct NodeRemoval {
    pub(crate) node: NodeId,
    pub(crate) successor: Successor,
    pub(crate) media: MediaDisposition,
}

/// The replacement for a node that is being removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub enum Successor {
    /// The node is removed without a replacement.
    Nobody,
    /// The node will be replaced by whichever node joins the cluster next.
    Awaited,
    /// The node is being replaced by the given node. If the two ids are equal, the node has rejoined the cluster with a
    /// new disk.
    Node(NodeId),
}

/// The placement plan: the replicas that each shard should have. In a cluster with a replica count it applies only to
/// the meta shard, and `voters` are the nodes from which the meta shard's voters are chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct Plan {
    /// The sequence number of this replica placement plan, starting at 1.
    pub number: u64,
    /// The replicas that every shard should have. Those that are not listed as voters are Raft learners.
    pub replicas: Vec<ReplicaId>,
    /// The voting replicas of every shard other than the meta shard, which holds the cluster map.
    pub voters: Vec<ReplicaId>,
    /// The voting replicas of the meta shard, which stores the cluster map.
    pub meta_voters: Vec<ReplicaId>,
    /// The shards whose leaders have not yet reported that their Raft membership matches this plan.
    pub pending: Vec<ShardId>,
}

// The row and `MapUpdate` store the placement after these fields.
layout!(ClusterMap { version, shards, nodes, removed, removal, plan, placement: ImpliedValue(Placement::default()) });
layout!(NodeRecord { node, address, has_moved, key, generation, state });
layout!(RemovedNode { node, media });
layout!(NodeRemoval { node, successor, media });
layout!(Plan { number, replicas, voters, meta_voters, pending });

layouts! {
    NodeState, unknown "a known node state";
    since FIFTH {
        1 => NodeState::Joining;
        2 => NodeState::Active;
        3 => NodeState::Draining;
        4 => NodeState::Drained;
        5 => NodeState::Retiring;
    }
}

layouts! {
    MediaDisposition, unknown "a known choice of what happens to a node's media files";
    since FIFTH {
        0 => MediaDisposition::Replicated;
        1 => MediaDisposition::NoFiles;
        2 => MediaDisposition::Heir(heir);
        3 => MediaDisposition::GivenUp;
    }
}

layouts! {
    Successor, unknown "a known kind of successor for a replaced node";
    since FIFTH {
        0 => Successor::Nobody;
        1 => Successor::Awaited;
        2 => Successor::Node(node);
    }
}

impl ListItem for NodeRecord {
    const LEN_MIN: usize = 8 + 4 + 1 + 16 + 4 + 1;
}

impl ListItem for RemovedNode {
    const LEN_MIN: usize = 8 + 1;
}

impl Field for ReplicaId {
    fn write_to(&self, out: &mut impl Sink) {
        out.u64(self.0);
    }

    fn read_from(f: &mut Fields<'_>) -> Result<ReplicaId, Malformed> {
        f.u64().map(ReplicaId)
    }
}

impl ListItem for ReplicaId {
    const LEN_MIN: usize = 8;
}

impl ClusterMap {
    /// The cluster map's version, which rises with every change to the nodes or to the replica placement plan.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The cluster's nodes, in order of node id.
    pub fn nodes(&self) -> &[NodeRecord] {
        &self.nodes
    }

    /// The node with this number, unless it is unknown or removed.
    pub fn node(&self, node: NodeId) -> Option<&NodeRecord> {
        self.nodes.iter().find(|record| record.node == node)
    }

    /// The nodes that have left the cluster, sorted by node id.
    pub fn removed(&self) -> &[RemovedNode] {
        &self.removed
    }

    /// Whether this node has left the cluster.
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.removed.iter().any(|removed| removed.node == node)
    }

    /// Whether the replica placement plan makes this node a Raft voter in any data shard.
    pub fn is_voter(&self, node: NodeId) -> bool {
        match self.placement.replica_count {
            Some(_) => self.placement.plans.iter().any(|plan| plan.serving_nodes().any(|voter| voter == node)),
            None => self.plan.voters.iter().any(|voter| voter.node() == node),
        }
    }

    /// The number of shards, the meta shard included, whose membership is still changing.
    pub fn moves_in_progress(&self) -> usize {
        self.plan.pending.len() + self.moving_shards().count()
    }

    /// Whether the operator has accepted the loss of the media files that were uploaded to `node`.
    pub fn has_given_up_media(&self, node: NodeId) -> bool {
        let media_of = |node: NodeId| self.removed.iter().find(|removed| removed.node == node).map(|one| one.media);
        let of_heir = |media: &MediaDisposition| match *media {
            MediaDisposition::Heir(heir) => media_of(heir),
            _ => None,
        };
        let mut chain = std::iter::successors(media_of(node), of_heir).take(self.removed.len());
        chain.any(|media| media == MediaDisposition::GivenUp)
    }

    /// The node whose removal or replacement cannot end until the media files have their copies.
    pub fn node_awaiting_media(&self) -> Option<NodeId> {
        let NodeRemoval { node, media, .. } = self.removal?;
        let waits = matches!(media, MediaDisposition::Replicated | MediaDisposition::Heir(_));
        (waits && self.state_of(node) != Some(NodeState::Retiring)).then_some(node)
    }

    #[doc(hidden)]
    pub fn state_of(&self, node: NodeId) -> Option<NodeState> {
        self.node(node).map(|record| record.state)
    }

    pub(crate) fn node_mut(&mut self, node: NodeId) -> Option<&mut NodeRecord> {
        self.nodes.iter_mut().find(|record| record.node == node)
    }

    /// Sets a node's state. Does nothing if the node is not in the cluster.
    pub(crate) fn set_state(&mut self, node: NodeId, state: NodeState) {
        if let Some(record) = self.node_mut(node) {
            record.state = state;
        }
    }
}

impl NodeRecord {
    /// The id of this node's replica of the meta shard. Without a replica count, it is the same in every shard.
    pub fn replica(&self) -> ReplicaId {
        ReplicaId::new(self.node, self.generation)
    }
}

/// The debug output omits the node's key, because that secret proves the node's identity.
impl fmt::Debug for NodeRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut record = f.debug_struct("NodeRecord");
        record.field("node", &self.node).field("address", &self.address).field("has_moved", &self.has_moved);
        record.field("generation", &self.generation).field("state", &self.state).finish_non_exhaustive()
    }
}

impl NodeState {
    /// Whether a node in this state should lead no shards and serve no clients.
    pub fn is_out_of_service(self) -> bool {
        matches!(self, NodeState::Draining | NodeState::Drained | NodeState::Retiring)
    }

    /// The name of this state as it is shown to operators.
    pub fn name(self) -> &'static str {
        match self {
            NodeState::Joining => "joining",
            NodeState::Active => "active",
            NodeState::Draining => "draining",
            NodeState::Drained => "drained",
            NodeState::Retiring => "retiring",
        }
    }
}

impl Plan {
    /// The replicas that should be the Raft voters of `shard`.
    pub fn voters_of(&self, shard: ShardId) -> &[ReplicaId] {
        if shard == ShardId::META { &self.meta_voters } else { &self.voters }
    }

    /// Whether the Raft membership of `shard` still has to be changed to match this replica placement plan.
    pub(crate) fn is_pending(&self, shard: ShardId) -> bool {
        self.pending.binary_search(&shard).is_ok()
    }

    /// Whether the Raft membership of every shard matches this plan.
    pub(crate) fn is_applied_to_all_shards(&self) -> bool {
        self.pending.is_empty()
    }
}
