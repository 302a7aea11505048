//! openraft's type configuration, and conversions between its log ids and Skein's.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use logstore::id::{LogId, LogIndex, NodeId, Term};
use openraft::raft::responder::Responder;
use openraft::vote::RaftLeaderId;
use openraft::{BasicNode, OptionalSend, RaftTypeConfig};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::runtime::Runtime;
use crate::tail::TailBatch;

// Re-exports openraft's message types for the code that carries them between nodes.
pub(crate) use openraft::raft::{
    AppendEntriesRequest, StreamAppendError, StreamAppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

/// openraft's type configuration for one shard's Raft group. A term has at most one leader, so a log id is (term,
/// index).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig {}

impl RaftTypeConfig for TypeConfig {
    type D = Payload;
    type R = Response;
    type NodeId = u64;
    type Node = BasicNode;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = RaftMembership;
    type MembershipEdit = openraft::ChangeMembers<u64, BasicNode>;
    type Payload = openraft::EntryPayload<Payload, RaftMembership>;
    type Entry = openraft::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = OnComplete<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// An entry as openraft sees it.
pub(crate) type RaftEntry = openraft::alias::EntryOf<TypeConfig>;
/// An entry's payload as openraft sees it.
pub(crate) type RaftPayload = openraft::alias::EntryPayloadOf<TypeConfig>;
/// A log id as openraft sees it.
pub(crate) type RaftLogId = openraft::alias::LogIdOf<TypeConfig>;
/// openraft's type for a Raft vote.
pub(crate) type RaftVote = openraft::alias::VoteOf<TypeConfig>;
/// openraft's type for the part of a Raft log id that identifies the leader.
pub(crate) type RaftLeader = openraft::alias::CommittedLeaderIdOf<TypeConfig>;
/// A group's membership.
pub(crate) type RaftMembership = openraft::Membership<u64, BasicNode>;
/// A watch of a replica's vote, role and membership, which is read without a call into Raft.
pub(crate) type ServerWatch =
    openraft::alias::WatchReceiverOf<TypeConfig, openraft::metrics::RaftServerMetrics<TypeConfig>>;
/// The result of proposing an entry to Raft.
pub(crate) type WriteResult = openraft::raft::ClientWriteResult<TypeConfig>;

/// The commands of one entry, encoded. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Payload(pub Bytes);

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} bytes)", self.0.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// openraft requires payloads to implement serde's traits. The journal and the network do not use this implementation;
/// they use the raw bytes.
impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Payload, D::Error> {
        Vec::<u8>::deserialize(deserializer).map(|bytes| Payload(Bytes::from(bytes)))
    }
}

/// The result of applying a log entry, shared with the in-memory buffer of recent entries. `None` for entries without
/// commands. It is never sent to another node: proposals from other nodes are answered through Skein's own RPC, not
/// openraft's forwarding.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Response {
    #[serde(skip)]
    pub(crate) batch: Option<Arc<TailBatch>>,
}

/// A callback for when a write is applied or refused. If Raft dies it is dropped without being called, so whatever it
/// captured must respond on drop.
pub struct OnComplete<T>(Box<dyn FnOnce(T) + Send>);

impl<T> OnComplete<T> {
    /// Wraps a completion callback. The callback must not block, because it runs on the task that applied the entry.
    pub(crate) fn new(call: impl FnOnce(T) + Send + 'static) -> OnComplete<T> {
        OnComplete(Box::new(call))
    }
}

impl<T: OptionalSend + 'static> Responder<TypeConfig, T> for OnComplete<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

/// Converts an openraft index to a log index.
pub(crate) fn log_index_from_raft(raft_index: u64) -> LogIndex {
    LogIndex(raft_index + 1)
}

/// Converts an openraft log id to Skein's `LogId`. A term has only one leader, so the leader need not be stored, and
/// openraft's id always has node 0 in its place.
pub(crate) fn log_id_from_raft(id: &RaftLogId) -> LogId {
    LogId { term: Term(*id.leader_id), leader: NodeId(0), index: log_index_from_raft(id.index) }
}

/// Converts a log id to openraft's form.
pub(crate) fn raft_log_id_of(id: LogId) -> RaftLogId {
    debug_assert!(id.index.0 > 0, "log index 0 has no Raft log id, because entries start at index 1");
    RaftLogId { leader_id: RaftLeader::from(id.term.0), index: id.index.0.saturating_sub(1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_ids_round_trip_through_the_journal() {
        for (term, index) in [(0, 0), (1, 0), (7, 41), (u64::MAX, u64::MAX - 1)] {
            let id = RaftLogId { leader_id: RaftLeader::from(term), index };
            assert_eq!(raft_log_id_of(log_id_from_raft(&id)), id);
        }
    }
}
