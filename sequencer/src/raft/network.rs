//! How a shard's replicas reach each other: openraft's network over a [`Transport`].
//!
//! What always holds: every call has the time limit that openraft gives it; a stream of appends reads a request before it fails,
//! because openraft's back-off sits in the request stream (80,000 attempts a second were measured without); what cannot be reached
//! grants nothing.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, Stream};
use futures::{FutureExt, StreamExt, future};
use logstore::id::{LogIndex, NodeId, ShardId, Term, TimeMs};
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::oneshot;

use crate::raft::catch_up::{self, Behind, Sent, Wants};
use crate::raft::memory::{Acknowledged, Memory, Remembered};
use crate::raft::state_machine::Contents;
use crate::raft::types::{TypeConfig, index_of};
use crate::runtime;
use crate::shard::{CleanShards, PendingReason};

/// Before a peer that could not be reached is tried again.
const BACKOFF: Duration = Duration::from_millis(500);
/// How long word of a commit waits for the next entry, while there is one to come.
const WORD_WAITS: Duration = Duration::from_millis(1);

/// Why a call to a peer has no answer.
pub(crate) type RpcError = RPCError<TypeConfig>;
/// Appends on their way to a replica, in order.
pub(crate) type Appends = BoxStream<'static, AppendEntriesRequest<TypeConfig>>;
/// What became of them, in the same order.
pub(crate) type Appended = BoxStream<'static, Result<StreamAppendResult<TypeConfig>, RpcError>>;
/// An answer on its way.
pub(crate) type Answer<T> = BoxFuture<'static, Result<T, RpcError>>;

/// A replica of a shard on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Replica {
    pub(crate) node: NodeId,
    pub(crate) shard: ShardId,
}

/// Carries calls to the replicas of other nodes. What arrives there goes to [`Group`](super::group::Group)'s receiving half.
pub(crate) trait Transport: Send + Sync + 'static {
    /// Appends are sent without waiting for the answers to those before. Ends with the first error.
    fn append(&self, to: Replica, requests: Appends) -> Answer<Appended>;
    /// A leader's beat: an append without entries, which may wait for those of other shards to the same node and go with them.
    fn beat(&self, to: Replica, beat: AppendEntriesRequest<TypeConfig>) -> Answer<StreamAppendResult<TypeConfig>>;
    /// Asks for a vote.
    fn vote(&self, to: Replica, request: VoteRequest<TypeConfig>) -> Answer<VoteResponse<TypeConfig>>;
    /// Asks whether a vote would be granted.
    fn pre_vote(&self, to: Replica, request: VoteRequest<TypeConfig>) -> Answer<VoteResponse<TypeConfig>>;
    /// Tells a replica that it is to lead.
    fn transfer_leader(
        &self,
        to: Replica,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Answer<TransferLeaderResponse<TypeConfig>>;
    /// Hands a proposal to the leader of a shard, whose bytes are the caller's business, and gives what it answers.
    ///
    /// Proposals to one node arrive in the order of these calls, whether or not the answers are polled; answers come in any order.
    /// An error says nothing of what became of the proposal. At once if too many wait for an answer.
    fn propose(&self, to: Replica, proposal: Bytes) -> Answer<Bytes>;
    /// Tells a replica of segments that it may lack, or gives it a piece of one; it answers what it wants next. In bulk and never before
    /// anything else.
    fn catch_up(&self, to: Replica, sent: Sent) -> Answer<Wants>;
    /// Asks another node to hold back its effects for a cut, or to go on. An older or silent node does not, which is no error.
    fn hold(&self, at: NodeId, hold: crate::shard::Hold) -> BoxFuture<'static, ()>;
    /// What another node's clock shows; `None` if it does not say.
    fn time(&self, of: NodeId) -> BoxFuture<'static, Option<TimeMs>>;
    /// What a replica remembers of what node `by` has acknowledged to it, and what it has itself.
    fn acknowledged(&self, to: Replica, by: NodeId) -> Answer<Remembered>;
    /// How far erasures have left the files of another node, or why that node does not say.
    fn clean_shards(&self, of: NodeId) -> BoxFuture<'static, Result<CleanShards, PendingReason>>;
}

/// That a replica could not be reached, in openraft's words.
pub(crate) fn unreachable(to: Replica, why: &str) -> RpcError {
    Unreachable::from_string(format!("shard {} on node {}: {why}", to.shard, to.node)).into()
}

/// Makes connections to a shard's other replicas.
#[derive(Clone)]
pub(crate) struct Peers {
    shard: ShardId,
    /// None: the node is alone.
    transport: Option<Arc<dyn Transport>>,
    behind: Arc<Behind>,
    memory: Arc<Memory>,
    queued: Arc<AtomicUsize>,
}

impl Peers {
    /// Of a node that knows no other.
    pub(crate) fn none(shard: ShardId) -> Peers {
        Peers { shard, transport: None, behind: Arc::default(), memory: Arc::default(), queued: Arc::default() }
    }

    /// Through a transport.
    pub(crate) fn through(shard: ShardId, transport: Arc<dyn Transport>) -> Peers {
        Peers { transport: Some(transport), ..Peers::none(shard) }
    }

    /// What they have acknowledged to this node.
    pub(crate) fn memory(&self) -> &Arc<Memory> {
        &self.memory
    }

    /// Who of them is behind what this node's journal has.
    pub(crate) fn behind(&self) -> &Arc<Behind> {
        &self.behind
    }

    /// Commands that wait here to be in an entry: whoever proposes counts them.
    pub(crate) fn queued(&self) -> &Arc<AtomicUsize> {
        &self.queued
    }

    fn peer(&self, target: u64, is_for_beats: bool) -> Peer {
        let to = Replica { node: NodeId(target), shard: self.shard };
        let (behind, memory, queued) = (self.behind.clone(), self.memory.clone(), self.queued.clone());
        Peer { to, transport: self.transport.clone(), is_for_beats, behind, memory, queued }
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Peer {
        self.peer(target, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _: &BasicNode) -> Peer {
        self.peer(target, true)
    }
}

/// The way to one peer.
pub(crate) struct Peer {
    to: Replica,
    transport: Option<Arc<dyn Transport>>,
    is_for_beats: bool,
    behind: Arc<Behind>,
    memory: Arc<Memory>,
    queued: Arc<AtomicUsize>,
}

impl Peer {
    /// One call, within openraft's limit.
    async fn call<T>(
        &self,
        option: RPCOption,
        call: impl FnOnce(&dyn Transport, Replica) -> Answer<T>,
    ) -> Result<T, RpcError> {
        let Some(transport) = &self.transport else { return Err(unreachable(self.to, "this node is alone")) };
        let limit = option.hard_ttl();
        let answered = runtime::within(limit, call(&**transport, self.to)).await;
        answered.unwrap_or_else(|| Err(unreachable(self.to, &format!("no answer within {limit:?}"))))
    }

    /// Remembers what is acknowledged. Ends with an error once the replica lacks what the journal is to let go of: openraft keeps entries as
    /// long as it sends them.
    fn within_reach(&self, answers: Appended, term: Term) -> Appended {
        let (to, behind, memory) = (self.to, self.behind.clone(), self.memory.clone());
        let checked = answers.flat_map(move |answer| {
            let last = if let Ok(Ok(Some(last))) = &answer { Some(index_of(last.index)) } else { None };
            last.into_iter().for_each(|last| memory.note(to.node, Acknowledged { term, last }));
            let is_too_far = last.is_some_and(|last| behind.is_too_far(last));
            let too_slow = is_too_far.then(|| Err(unreachable(to, "the journal does not wait for it")));
            stream::iter([answer].into_iter().chain(too_slow))
        });
        checked.boxed()
    }

    /// A stream of answers that begins when there is a first request.
    async fn append(&self, mut requests: Appends, option: RPCOption) -> Appended {
        let Some(first) = requests.next().await else { return stream::empty().boxed() };
        if self.is_for_beats && first.entries.is_empty() {
            let answer = self.call(option, |transport, to| transport.beat(to, first)).await;
            return stream::iter([answer]).boxed();
        }
        let term = Term(first.vote.leader_id.term);
        let (session, ended) = oneshot::channel::<()>();
        let rest = with_next_entries(requests, self.queued.clone());
        let requests = stream::iter([first]).chain(rest).take_until(ended).boxed();
        match self.call(option, |transport, to| transport.append(to, requests)).await {
            Ok(answers) => within_session(self.within_reach(answers, term), session),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }
}

/// Leaves out what only says that something is committed, if the next entry, which says so as well, comes in a moment. It is waited for only while
/// commands are queued: word of a message that is alone leaves at once.
fn with_next_entries(requests: Appends, queued: Arc<AtomicUsize>) -> Appends {
    let leaving = stream::unfold((requests.fuse(), queued), async |(mut requests, queued)| {
        let request = requests.next().await?;
        if !request.entries.is_empty() || queued.load(Ordering::Relaxed) == 0 {
            return Some((request, (requests, queued)));
        }
        let next = runtime::within(WORD_WAITS, requests.next()).await.flatten();
        Some((next.unwrap_or(request), (requests, queued)))
    });
    leaving.boxed()
}

/// The session lasts as long as somebody waits for answers: whoever carries the requests may hold them longer, and what it took of
/// them then would be missing in the next session, for openraft draws all of a replica's requests from one place.
fn within_session(answers: Appended, session: oneshot::Sender<()>) -> Appended {
    answers
        .inspect(move |_| {
            let _held = &session;
        })
        .boxed()
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Contents;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        let mut answers = self.append(stream::iter([request]).boxed(), option).await;
        match answers.next().await {
            Some(answer) => answer.map(AppendEntriesResponse::from),
            None => Err(unreachable(self.to, "the stream ended without an answer")),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        async move { Ok(self.append(requests.boxed(), option).await as BoxStream<'s, _>) }.boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let term = Term(request.vote.leader_id.term);
        let answer = self.call(option, |transport, to| transport.vote(to, request)).await?;
        if answer.vote_granted {
            self.memory.note(self.to.node, Acknowledged { term, last: LogIndex(0) });
        }
        Ok(answer)
    }

    /// Openraft's default would grant.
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
        self.call(option, |transport, to| transport.transfer_leader(to, request)).await
    }

    /// Sends the segments that the replica lacks. What comes after them stays in the journal meanwhile, as far as it has room.
    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, Contents>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let Some(transport) = &self.transport else { return Err(unreachable(self.to, "this node is alone").into()) };
        let (Contents::Sealed(set), Some(last)) = (&snapshot.snapshot, &snapshot.meta.last_log_id) else {
            return Err(unreachable(self.to, "no segment holds what it lacks").into());
        };
        let _on_its_way = self.behind.catches_up(self.to.node, index_of(last.index));
        tracing::info!(shard = self.to.shard.0, node = self.to.node.0, upto = %index_of(last.index), "a replica is caught up by segments");
        let sent = pin!(catch_up::send(&**transport, self.to, vote, set));
        match future::select(pin!(cancel), sent).await {
            future::Either::Left((closed, _)) => Err(closed.into()),
            future::Either::Right((sent, _)) => Ok(SnapshotResponse { vote: sent? }),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::raft::types::{Payload, RaftEntry, RaftLeader, RaftLogId, RaftPayload, RaftVote};
    use crate::runtime::Simulation;

    /// The entry at `index`, or word that everything before it is committed.
    fn append(index: u64, has_entry: bool) -> AppendEntriesRequest<TypeConfig> {
        let id = |index| RaftLogId { leader_id: RaftLeader::from(1), index };
        let entry = RaftEntry { log_id: id(index), payload: RaftPayload::Normal(Payload(Bytes::new())) };
        AppendEntriesRequest {
            vote: RaftVote::new_committed(1, 1),
            prev_log_id: Some(id(index - 1)),
            entries: has_entry.then_some(entry).into_iter().collect(),
            leader_commit: Some(id(index - 1)),
        }
    }

    /// How many entries are in each append that leaves when one follows word of a commit after so long.
    fn leaving(queued: usize, after: Duration) -> Vec<usize> {
        Simulation::new(1).run(async {
            let (sender, received) = mpsc::unbounded_channel();
            runtime::spawn(async move {
                sender.send(append(5, false)).unwrap();
                runtime::sleep(after).await;
                sender.send(append(5, true)).unwrap();
            });
            let requests = stream::unfold(received, async |mut received| Some((received.recv().await?, received)));
            let leaving = with_next_entries(requests.boxed(), Arc::new(AtomicUsize::new(queued)));
            leaving.map(|request| request.entries.len()).collect().await
        })
    }

    #[test]
    fn word_of_a_commit_goes_with_the_next_entry_if_that_is_about_to_come() {
        assert_eq!(leaving(1, WORD_WAITS / 2), [1]);
        assert_eq!(leaving(0, WORD_WAITS / 2), [0, 1], "nobody knows of another entry");
        assert_eq!(leaving(1, WORD_WAITS * 2), [0, 1], "it is late");
    }
}
