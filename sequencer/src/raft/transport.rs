//! The calls that one node makes to another, as a trait. `rpc` implements it over sockets, and `sim` in memory.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use logstore::id::{LogIndex, NodeId, ReplicaId, ShardId, TimeMs};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};

use crate::effect_gate::Hold;
use crate::raft::catch_up::{CatchUpRequest, CatchUpResponse};
use crate::raft::types::TypeConfig;
use crate::raft::witness::ReplicaReport;

/// Carries calls to replicas on other nodes. On the receiving node, [`Group`](super::group::Group) handles them.
pub(crate) trait Transport: Send + Sync + 'static {
    /// Sends Raft `AppendEntries` requests without waiting for the responses to earlier ones. The response stream ends
    /// at the first error. An accepted [commit notice](super::commit_notices) may get no response.
    fn append(&self, to: Replica, requests: AppendRequestStream) -> RpcFuture<AppendResponseStream>;
    /// Sends a heartbeat: an append without entries. It may be delayed to be batched with other shards' heartbeats to
    /// the same node.
    fn heartbeat(
        &self,
        to: Replica,
        beat: AppendEntriesRequest<TypeConfig>,
    ) -> RpcFuture<StreamAppendResult<TypeConfig>>;
    /// Asks for a vote.
    fn vote(&self, to: Replica, request: VoteRequest<TypeConfig>) -> RpcFuture<VoteResponse<TypeConfig>>;
    /// Sends a Raft pre-vote request, which asks a replica whether it would grant its vote in an election.
    fn pre_vote(&self, to: Replica, request: VoteRequest<TypeConfig>) -> RpcFuture<VoteResponse<TypeConfig>>;
    /// Asks a replica to take over leadership.
    fn transfer_leader(
        &self,
        to: Replica,
        request: TransferLeaderRequest<TypeConfig>,
        cause: TransferCause,
    ) -> RpcFuture<TransferLeaderResponse<TypeConfig>>;
    /// Forwards an opaque proposal to a shard's leader and returns the response.
    ///
    /// Proposals to one node arrive in call order, whether or not the futures are polled. Responses come in any order.
    /// After an error, the proposal's outcome is unknown. Fails at once if too many are awaiting a response.
    fn propose(&self, to: Replica, proposal: Bytes) -> RpcFuture<Bytes>;
    /// Sends encoded queries to the replicas on another node, and returns their encoded answers. On failure, returns a
    /// human-readable reason.
    fn query_shards(&self, to: NodeId, queries: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
    /// Offers segment files to a lagging replica, or sends it a chunk of a segment. The response says what the replica
    /// needs next. This is bulk traffic with the lowest priority.
    fn catch_up(&self, to: Replica, sent: CatchUpRequest) -> RpcFuture<CatchUpResponse>;
    /// Asks another node to pause or resume its delivery of effects (messages between shards), for a consistent
    /// snapshot. It is not an error if that node runs an older release or does not respond.
    fn pause_or_resume_effects(&self, at: NodeId, hold: Hold) -> BoxFuture<'static, ()>;
    /// Reads another node's clock. `None` if it does not respond.
    fn read_clock(&self, of: NodeId) -> BoxFuture<'static, Option<TimeMs>>;
    /// Asks a node about its replica of a shard, even if that replica has another generation (is an earlier or later
    /// replica on that node). The response holds the replica's state, and the log entries that the replica `by` has
    /// acknowledged to it.
    fn query_replica(&self, to: Replica, by: ReplicaId) -> RpcFuture<ReplicaReport>;
    /// The cluster's other nodes, as this node currently knows them, ascending.
    fn other_nodes(&self) -> Vec<NodeId>;
    /// Whether another node has asked not to be made leader, for example because its disk is slow.
    fn avoids_leadership(&self, node: NodeId) -> bool;
    /// Sends an encoded request for a repair or a health report. On failure, returns a human-readable reason.
    fn maintenance_request(&self, to: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
    /// Asks another node for the log index up to which it has removed erased data from each shard's files. On failure,
    /// returns the reason why the node could not report.
    fn clean_shards(&self, of: NodeId) -> BoxFuture<'static, Result<ErasedUptoByShard, PendingReason>>;
}

/// A replica of a shard on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Replica {
    pub(crate) node: NodeId,
    /// The replica's generation, which rises each time its node joins the cluster. A node refuses a Raft message that
    /// is addressed to a different generation than that of its own replica.
    pub(crate) generation: u32,
    pub(crate) shard: ShardId,
}

impl Replica {
    /// Creates a value that identifies the replica with the given `id` in `shard`.
    pub(crate) const fn new(id: ReplicaId, shard: ShardId) -> Replica {
        Replica { node: id.node(), generation: id.generation(), shard }
    }

    /// Returns the address of a node's replica of a shard, for a call that is not a Raft message, such as a proposal.
    /// The call goes to whichever replica the node has now, regardless of the replica's generation (a counter that
    /// increases when the node rejoins with an empty disk).
    pub(crate) const fn on_node(node: NodeId, shard: ShardId) -> Replica {
        Replica { node, generation: 0, shard }
    }

    /// The replica's id in Raft.
    pub(crate) fn id(self) -> ReplicaId {
        ReplicaId::new(self.node, self.generation)
    }
}

/// Why a leader transfers its leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferCause {
    /// The leader decided to, for example because it is stopping or has lost contact with a majority.
    Automatic,
    /// An operator chose the new leader.
    Requested,
}

/// The error of a failed call to a peer.
pub(crate) type RpcError = RPCError<TypeConfig>;

/// An ordered stream of append requests to a replica.
pub(crate) type AppendRequestStream = BoxStream<'static, AppendEntriesRequest<TypeConfig>>;

/// The stream of a replica's responses to append requests, in request order.
pub(crate) type AppendResponseStream = BoxStream<'static, Result<StreamAppendResult<TypeConfig>, RpcError>>;

/// A pending response.
pub(crate) type RpcFuture<T> = BoxFuture<'static, Result<T, RpcError>>;

/// Builds openraft's error for an unreachable replica.
pub(crate) fn unreachable(to: Replica, why: &str) -> RpcError {
    Unreachable::from_string(format!("shard {} on node {}: {why}", to.shard, to.node)).into()
}

/// For each replica on a node, the log index up to which erased data has been removed from its files.
pub(crate) type ErasedUptoByShard = BTreeMap<ShardId, LogIndex>;

/// Why a replica has not confirmed an erasure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PendingReason {
    /// The replica is still removing the erased data from its files.
    Cleaning,
    /// The node that holds the replica does not respond.
    Unreachable,
    /// The replica's node runs an older release, which cannot confirm that erased data has been removed.
    OldRelease,
}

impl fmt::Display for PendingReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PendingReason::Cleaning => "cleaning",
            PendingReason::Unreachable => "unreachable",
            PendingReason::OldRelease => "old_release",
        })
    }
}
