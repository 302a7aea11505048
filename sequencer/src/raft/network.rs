//! openraft's network layer, implemented on a [`Transport`].
//!
//! Invariants:
//!
//! - Every call has the timeout that openraft gives it.
//! - An append stream ends with its leader's term, or when Raft stops. openraft would wait for the outstanding
//!   responses, so a peer with a hung disk would keep this replica's files open.
//! - An unreachable peer never counts as granting a vote.

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::stream::{self, Stream};
use futures::{FutureExt, StreamExt, TryStreamExt, future};
use logstore::id::{LogIndex, ReplicaId, ShardId, Term};
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;

use crate::raft::acknowledged::{AckTracker, ReplicaAck};
use crate::raft::catch_up::{self, CatchUpProgress};
use crate::raft::commit_notices::coalesce_commit_notices;
use crate::raft::leader_policy::LeaderPolicy;
use crate::raft::state_machine::SnapshotContents;
use crate::raft::transport::{
    AppendRequestStream, AppendResponseStream, Replica, RpcError, RpcFuture, Transport, unreachable,
};
use crate::raft::types::{ServerWatch, TypeConfig, log_index_from_raft};
use crate::runtime;

/// Delay before the first retry of an unreachable peer. It is short, because the peer may be the only other replica that
/// runs, or may just be starting.
const BACKOFF_INITIAL: Duration = Duration::from_millis(125);
/// The delay doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Creates connections to a shard's other replicas.
#[derive(Clone)]
pub(crate) struct Peers {
    shard: ShardId,
    /// The transport to the other nodes. `None` on a standalone node.
    transport: Option<Arc<dyn Transport>>,
    behind: Arc<CatchUpProgress>,
    memory: Arc<AckTracker>,
    queued: Arc<AtomicUsize>,
    policy: Arc<Mutex<LeaderPolicy>>,
    server: Arc<OnceLock<ServerWatch>>,
}

impl Peers {
    /// Creates the network layer for a standalone node, which has no peers.
    pub(crate) fn without_transport(shard: ShardId) -> Peers {
        Peers {
            shard,
            transport: None,
            behind: Arc::default(),
            memory: Arc::default(),
            queued: Arc::default(),
            policy: Arc::default(),
            server: Arc::default(),
        }
    }

    /// Creates the network layer for a shard whose peers are reached through `transport`.
    pub(crate) fn with_transport(shard: ShardId, transport: Arc<dyn Transport>) -> Peers {
        Peers { transport: Some(transport), ..Peers::without_transport(shard) }
    }

    /// The transport to the other nodes. `None` on a standalone node.
    pub(super) fn transport(&self) -> Option<&Arc<dyn Transport>> {
        self.transport.as_ref()
    }

    /// Returns the tracker of the log positions that the peers have acknowledged to this node.
    pub(crate) fn ack_tracker(&self) -> &Arc<AckTracker> {
        &self.memory
    }

    /// Tracks the peers that lag behind this node's journal.
    pub(crate) fn catch_up_progress(&self) -> &Arc<CatchUpProgress> {
        &self.behind
    }

    /// The number of commands waiting to be batched into a log entry, maintained by the proposer.
    pub(crate) fn queued_command_count(&self) -> &Arc<AtomicUsize> {
        &self.queued
    }

    /// Which nodes should lead the shard, and why its leadership is being transferred.
    pub(super) fn leader_policy(&self) -> &Arc<Mutex<LeaderPolicy>> {
        &self.policy
    }

    /// Connects this layer and its clones to the Raft group that has started with it.
    pub(super) fn attach(&self, server: ServerWatch) {
        self.server.get_or_init(|| server);
    }

    fn new_peer_client(&self, target: u64, is_for_beats: bool) -> Peer {
        let to = Replica::new(ReplicaId(target), self.shard);
        let (behind, memory, queued) = (self.behind.clone(), self.memory.clone(), self.queued.clone());
        Peer {
            to,
            transport: self.transport.clone(),
            is_for_beats,
            behind,
            memory,
            queued,
            policy: self.policy.clone(),
            server: self.server.get().expect("no election is triggered before the group is attached").clone(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Peer {
        self.new_peer_client(target, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _: &BasicNode) -> Peer {
        self.new_peer_client(target, true)
    }
}

/// The Raft network client for one other node.
pub(crate) struct Peer {
    to: Replica,
    transport: Option<Arc<dyn Transport>>,
    is_for_beats: bool,
    behind: Arc<CatchUpProgress>,
    memory: Arc<AckTracker>,
    queued: Arc<AtomicUsize>,
    policy: Arc<Mutex<LeaderPolicy>>,
    server: ServerWatch,
}

impl Peer {
    /// Makes one call to the peer, with the timeout that openraft specifies.
    async fn call<T>(
        &self,
        option: RPCOption,
        call: impl FnOnce(&dyn Transport, Replica) -> RpcFuture<T>,
    ) -> Result<T, RpcError> {
        let Some(transport) = &self.transport else {
            return Err(unreachable(self.to, "this node is not part of a cluster"));
        };
        let limit = option.hard_ttl();
        let answered = runtime::within(limit, call(&**transport, self.to)).await;
        answered.unwrap_or_else(|| Err(unreachable(self.to, &format!("the peer gave no answer within {limit:?}"))))
    }

    /// Records the acknowledgements in a stream of append responses. If the replica falls so far behind that it needs
    /// entries that must be purged, ends the stream with an error. Otherwise openraft would keep those entries for as
    /// long as it is sending them.
    fn track_acknowledgements(&self, answers: AppendResponseStream, term: Term) -> AppendResponseStream {
        let (to, behind, memory) = (self.to, self.behind.clone(), self.memory.clone());
        let checked = answers.flat_map(move |answer| {
            let last = if let Ok(Ok(Some(last))) = &answer { Some(log_index_from_raft(last.index)) } else { None };
            last.into_iter().for_each(|last| memory.record_ack(to.id(), ReplicaAck { term, last }));
            let is_too_far = last.is_some_and(|last| behind.lacks_purged_entries(last));
            let too_slow =
                is_too_far.then(|| Err(unreachable(to, "the replica is too far behind to catch up from the journal")));
            stream::iter([answer].into_iter().chain(too_slow))
        });
        checked.boxed()
    }

    /// Waits for the first request, then opens an `AppendEntries` stream to the peer and returns the stream of its
    /// responses.
    async fn append(&self, mut requests: AppendRequestStream, option: RPCOption) -> AppendResponseStream {
        let Some(first) = requests.next().await else { return stream::empty().boxed() };
        if self.is_for_beats && first.entries.is_empty() {
            let answer = self.call(option, |transport, to| transport.heartbeat(to, first)).await;
            return stream::iter([answer]).boxed();
        }
        let term = Term(first.vote.leader_id.term);
        let rest = coalesce_commit_notices(requests, self.queued.clone());
        let requests = stream::iter([first]).chain(rest).boxed();
        match self.call(option, |transport, to| transport.append(to, requests)).await {
            Ok(answers) => self.end_with_term(self.track_acknowledgements(answers, term), term),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    /// Ends a stream of responses once this replica has left `term` or has stopped.
    fn end_with_term(&self, answers: AppendResponseStream, term: Term) -> AppendResponseStream {
        let mut server = self.server.clone();
        answers
            .take_until(async move { server.wait_until(|now| now.vote.leader_id.term > term.0).await.is_ok() })
            .boxed()
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotContents;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let mut answers = self.append(stream::iter([request]).boxed(), option).await;
        match answers.next().await {
            Some(answer) => Ok(answer?.map_err(Into::into)),
            None => Err(unreachable(self.to, "the append stream ended without an answer from the peer")),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let answers = self.append(requests.boxed(), option);
        answers.map(|answers| Ok(answers.map_ok(|answer| answer.map_err(Into::into)).boxed())).boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let term = Term(request.vote.leader_id.term);
        let answer = self.call(option, |transport, to| transport.vote(to, request)).await?;
        if answer.vote_granted {
            self.memory.record_ack(self.to.id(), ReplicaAck { term, last: LogIndex(0) });
        }
        Ok(answer)
    }

    /// Sends a pre-vote request to the peer. Overridden because openraft's default implementation always grants the
    /// pre-vote.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.call(option, |transport, to| transport.pre_vote(to, request)).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let cause = self.policy.lock().transfer_cause(Term(request.from_leader().leader_id.term));
        self.call(option, |transport, to| transport.transfer_leader(to, request, cause)).await
    }

    /// Sends the segments that the replica lacks. During the transfer, the journal keeps the log entries that follow
    /// those segments, as long as it has room.
    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotContents>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let Some(transport) = &self.transport else {
            return Err(unreachable(self.to, "this node is not part of a cluster").into());
        };
        let (SnapshotContents::Sealed(set), Some(last)) = (&snapshot.snapshot, &snapshot.meta.last_log_id) else {
            return Err(unreachable(self.to, "no segment contains the entries that the replica lacks").into());
        };
        let _on_its_way = self.behind.begin_catch_up(self.to.node, log_index_from_raft(last.index));
        tracing::info!(
            shard = self.to.shard.0,
            node = self.to.node.0,
            upto = %log_index_from_raft(last.index),
            "catching up a replica from segments"
        );
        let sent = pin!(catch_up::send_segments(&**transport, self.to, vote, set));
        match future::select(pin!(cancel), sent).await {
            future::Either::Left((closed, _)) => Err(closed.into()),
            future::Either::Right((sent, _)) => Ok(SnapshotResponse { vote: sent? }),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::successors(Some(BACKOFF_INITIAL), |delay| Some(BACKOFF_MAX.min(*delay * 2)))))
    }
}
