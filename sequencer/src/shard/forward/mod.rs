//! Forwards proposals to the shard's leader, which may be another node.
//!
//! ```text
//!   leads here, pipelined ------------------------------> proposer
//!   anything else --> queue --> task --+-- leads here --> proposer
//!                                      +-- elsewhere ---> transport ... [`LeaderEndpoint::accept_forwarded_request`] --> proposer there
//! ```
//!
//! Invariants:
//!
//! - A connection's proposals reach the leader in order. If one is lost, the leader refuses the later ones, because it
//!   tracks which message it expects next from each connection. The leader resets this tracking in each Raft term.
//! - A pipelined proposal (one of a connection's ordered sends) is forwarded at most once. If its outcome is unknown,
//!   the client resends it with a higher epoch number.
//! - Any other proposal (one that is not part of a connection's ordered sends) carries ids that make it idempotent. It
//!   is retried until it is answered or times out. Its response is delayed until this replica has applied the entries
//!   that produced it, so that the caller's next read sees the result.

mod backlog;
mod leader_hint;
mod unanswered;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hashbrown::HashSet;
use logstore::id::{ConnectionId, LogIndex, ShardId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::raft::group::Group;
use crate::raft::transport::{Replica, RpcFuture, Transport};
use crate::rpc::ProposalHandler;
use crate::rpc::codec::{Forwarded, ForwardedAnswer};
use crate::runtime::{self, Instant};
use crate::shard::core::ShardCore;
use crate::shard::forward::backlog::{Backlog, STALL_TIME, WaitingRequestGuard};
use crate::shard::forward::leader_hint::{LeaderHint, PresumedLeader};
use crate::shard::forward::unanswered::UnansweredProposals;
use crate::shard::leadership::CONTACT_TIMEOUT;
use crate::shard::proposer::Proposer;
use crate::shard::proposer::reply::ProposalCallback;
use crate::{
    Command, Level, Malformed, Outcome, PipelineSlot, Proposal, ProposalError, ProposalResult, Refusal, encoded_len,
};

/// How long a proposal waits for a leader, unless it is one of a connection's ordered (pipelined) sends. This is enough
/// for two failed elections and a successful one.
pub(crate) const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before a proposal is forwarded again.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(20);
/// Timeout for the leader's response to one forwarded proposal. A healthy leader commits any entry sooner.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval for checking that the node we are waiting for is still the leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a proposal of a connection's ordered sends may wait on a leader that cannot reach a majority. After that,
/// the proposal is refused. A newly elected leader hears from its followers sooner than this.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of linearizable reads that may wait for one Raft read index. It is set higher than the number of
/// client connections that a node has subscribed to one shard.
const PENDING_READS_MAX: usize = 1 << 17;
/// Grace period for in-flight proposals when the forwarder closes.
const CLOSE_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// Maximum size of the set of connections for which other nodes may hold message-ordering state. Above this limit the
/// whole set is cleared. This leaks nothing, because the other nodes drop that state when they reach their own limit.
const TRACKED_CONNECTIONS_MAX: usize = 1 << 16;

/// The leader's side of forwarding: passes proposals to the local proposer.
pub(crate) struct LeaderEndpoint {
    core: Arc<ShardCore>,
    group: Group,
    proposer: Arc<Proposer>,
    /// This node's guess at the shard's current leader, used when this node is not the leader itself.
    elsewhere: LeaderHint,
    backlog: Backlog,
}

/// The entry point for proposals to a shard that has replicas on other nodes. [`Forwarder::run`] must be running to serve
/// it.
pub(crate) struct Forwarder {
    leader: Arc<LeaderEndpoint>,
    transport: Arc<dyn Transport>,
    queue: Mutex<ForwardQueue>,
    limits: ForwardLimits,
    commands: AtomicUsize,
    bytes: AtomicUsize,
    wake: Notify,
    /// Client connections for which other nodes may hold send-ordering state (which message they expect next from that
    /// connection).
    known_elsewhere: Mutex<HashSet<ConnectionId>>,
    reads: Mutex<PendingReads>,
    unanswered: UnansweredProposals,
}

/// Linearizable reads that are waiting for this replica to catch up.
#[derive(Default)]
struct PendingReads {
    waiting: Vec<oneshot::Sender<bool>>,
    /// Whether a task is already requesting the Raft read index on behalf of earlier reads.
    is_asking: bool,
}

/// Limits on the commands and bytes in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ForwardLimits {
    pub(crate) commands_max: usize,
    pub(crate) bytes_max: usize,
}

#[derive(Default)]
struct ForwardQueue {
    waiting: VecDeque<PendingForward>,
    closed: bool,
}

/// A proposal being forwarded.
struct PendingForward {
    commands: Vec<Command>,
    pipeline: Vec<PipelineSlot>,
    count: usize,
    bytes: usize,
    reply: ProposalCallback,
    since: Instant,
}

/// A request accepted from another node.
enum AcceptedRequest {
    Closed,
    /// A proposal that was already handed to the proposer. The first field is its number of commands.
    Proposal(usize, oneshot::Receiver<ProposalResult>, WaitingRequestGuard),
    Read(WaitingRequestGuard),
    /// A forwarded request that was refused because too many other requests are waiting for a stalled shard. The field
    /// is the number of results that the caller expects in the response.
    Refused(usize),
}

/// The leader's response.
struct LeaderResponse {
    results: ProposalResult,
    /// The log index up to which a replica must apply entries before its reads show these results. 0 if it need not
    /// wait.
    applied: LogIndex,
}

impl ProposalHandler for LeaderEndpoint {
    fn shard(&self) -> ShardId {
        LeaderEndpoint::shard(self)
    }

    fn clean_upto(&self) -> LogIndex {
        self.core.sealing().erasure().clean_upto()
    }

    fn accept(self: Arc<Self>, request: &Bytes) -> Result<futures::future::BoxFuture<'static, Bytes>, Malformed> {
        Ok(Box::pin(self.accept_forwarded_request(request)?))
    }
}

impl LeaderEndpoint {
    /// Creates the leader's side of forwarding, which passes requests to the shard's local proposer.
    pub(crate) fn new(core: Arc<ShardCore>, group: Group, proposer: Arc<Proposer>) -> Arc<LeaderEndpoint> {
        Arc::new(LeaderEndpoint {
            core,
            group,
            proposer,
            elsewhere: LeaderHint::default(),
            backlog: Backlog::default(),
        })
    }

    /// The id of the shard whose proposals this handles.
    pub(crate) fn shard(&self) -> ShardId {
        self.core.shard()
    }

    /// Accepts a request forwarded by another node. If the request is a proposal, it is already in the queue of this
    /// shard's proposer task when this function returns.
    pub(crate) fn accept_forwarded_request(
        self: &Arc<Self>,
        bytes: &Bytes,
    ) -> Result<impl Future<Output = Bytes> + Send + use<>, Malformed> {
        let admit = || self.backlog.admit(self.core.applied(), Instant::runtime_now());
        let taken = match Forwarded::decode(bytes)? {
            Forwarded::Closed(connection) => {
                self.proposer.forget(connection);
                AcceptedRequest::Closed
            }
            Forwarded::Proposal { commands, pipeline } => match admit() {
                Some(waiting) => AcceptedRequest::Proposal(commands.len(), self.submit(commands, pipeline), waiting),
                None => AcceptedRequest::Refused(commands.len()),
            },
            Forwarded::Read => admit().map_or(AcceptedRequest::Refused(1), AcceptedRequest::Read),
        };
        let leader = self.clone();
        Ok(async move {
            let LeaderResponse { results, applied } = leader.answer(taken).await;
            ForwardedAnswer { leader: leader.group.leader(), applied, results }.encode()
        })
    }

    async fn answer(&self, taken: AcceptedRequest) -> LeaderResponse {
        match taken {
            AcceptedRequest::Closed => LeaderResponse { results: Vec::new(), applied: LogIndex(0) },
            AcceptedRequest::Proposal(commands, answered, waiting) => {
                match self.wait_for_outcome_unless_stalled(waiting, wait_for_results(answered, commands)).await {
                    Some(results) => LeaderResponse { results, applied: self.core.applied() },
                    None => LeaderResponse::not_leader_response(commands),
                }
            }
            AcceptedRequest::Read(waiting) => {
                match self.wait_for_outcome_unless_stalled(waiting, self.group.read_index()).await.flatten() {
                    Some(applied) => LeaderResponse { results: vec![Ok(Outcome::Done)], applied },
                    None => LeaderResponse::not_leader_response(1),
                }
            }
            AcceptedRequest::Refused(results) => LeaderResponse::not_leader_response(results),
        }
    }

    /// Waits for the outcome of a forwarded request. Returns `None` if the shard is stalled and too many requests are
    /// already waiting for it.
    async fn wait_for_outcome_unless_stalled<T>(
        &self,
        waiting: WaitingRequestGuard,
        outcome: impl Future<Output = T>,
    ) -> Option<T> {
        let mut outcome = std::pin::pin!(outcome);
        loop {
            let done = runtime::within(STALL_TIME, &mut outcome).await;
            if done.is_some() || waiting.should_give_up(self.core.applied(), Instant::runtime_now()) {
                return done;
            }
        }
    }

    /// Waits for another node's response to a proposal with `commands` commands. If that node is not the leader, its
    /// response names the leader, and the next proposal is sent there.
    async fn remote_response(&self, from: PresumedLeader, answer: RpcFuture<Bytes>, commands: usize) -> LeaderResponse {
        let answer =
            self.await_response_unless_deposed(from, answer).await.and_then(|bytes| decode_response(&bytes, commands));
        let leader = answer.as_ref().and_then(|answer| answer.leader);
        self.elsewhere.record_redirect(from, leader.filter(|leader| *leader != self.group.node()));
        match answer {
            Some(ForwardedAnswer { results, applied, .. }) => LeaderResponse { results, applied },
            None => LeaderResponse::not_leader_response(commands),
        }
    }

    /// Waits for a node's response, but gives up once that node can no longer be the leader. A deposed leader may be
    /// cut off by a partition, and waiting for its connection to break would take seconds.
    async fn await_response_unless_deposed(&self, from: PresumedLeader, mut answer: RpcFuture<Bytes>) -> Option<Bytes> {
        let since = Instant::runtime_now();
        loop {
            match runtime::within(LEADER_CHECK_INTERVAL, &mut answer).await {
                Some(Ok(answer)) => return Some(answer),
                Some(Err(error)) => {
                    tracing::debug!(%error, "the leader did not answer a forwarded request");
                    return None;
                }
                None if !from.may_still_be_leader(self.group.leader())
                    || Instant::runtime_now() - since >= RESPONSE_TIMEOUT =>
                {
                    return None;
                }
                None => {}
            }
        }
    }

    fn submit(&self, commands: Vec<Command>, pipeline: Vec<PipelineSlot>) -> oneshot::Receiver<ProposalResult> {
        let (done, answered) = oneshot::channel();
        let reply = Box::new(move |results| drop(done.send(results)));
        self.proposer.propose(Proposal { commands, pipeline, reply });
        answered
    }
}

/// Waits for the results of a proposal's commands. If the reply channel is dropped, the outcome is unknown, and is
/// reported as `NotLeading`.
async fn wait_for_results(answered: oneshot::Receiver<ProposalResult>, commands: usize) -> ProposalResult {
    answered.await.unwrap_or_else(|_| vec![Err(ProposalError::NotLeading); commands])
}

impl Forwarder {
    /// Creates a forwarder that accepts proposals.
    pub(crate) fn new(
        leader: Arc<LeaderEndpoint>,
        transport: Arc<dyn Transport>,
        limits: ForwardLimits,
    ) -> Arc<Forwarder> {
        Arc::new(Forwarder {
            leader,
            transport,
            queue: Mutex::default(),
            limits,
            commands: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            wake: Notify::new(),
            known_elsewhere: Mutex::default(),
            reads: Mutex::default(),
            unanswered: UnansweredProposals::default(),
        })
    }

    /// Submits a proposal, or refuses it at once.
    pub(crate) fn propose(&self, proposal: Proposal) {
        if !proposal.pipeline.is_empty() && self.leader.group.current_term_if_leader().is_some() {
            return self.leader.proposer.propose(self.unanswered.track_proposal(proposal, Instant::runtime_now()));
        }
        let Proposal { commands, pipeline, reply } = proposal;
        let (count, bytes) = (commands.len(), commands.iter().map(encoded_len).sum());
        let reply = ProposalCallback::new(reply, count);
        if !self.reserve_capacity(count, bytes) {
            metrics::counter!("skein_proposals_refused_total").increment(1);
            return reply.refuse(ProposalError::QueueFull);
        }
        let waiting = PendingForward { commands, pipeline, count, bytes, reply, since: Instant::runtime_now() };
        let refused = self.queue.lock().push(waiting);
        match refused {
            Some(waiting) => self.refuse_proposal(waiting, ProposalError::NotLeading),
            None => self.wake.notify_one(),
        }
    }

    /// Drops a closed connection's pipeline state (the next messages expected from it), on this node and on the leader.
    pub(crate) fn forget(&self, connection: ConnectionId) {
        self.leader.proposer.forget(connection);
        if !self.known_elsewhere.lock().remove(&connection) {
            return;
        }
        if let Some(to) = self.remote_leader() {
            // Tell the leader that the client connection has closed. This is best effort: the leader tracks the order
            // of each connection's sends in a table, and if it is not told, it drops this connection's entry when the
            // table fills up.
            let told = self.transport.propose(self.leader_replica(to), Forwarded::Closed(connection).encode());
            runtime::spawn(async move { drop(runtime::within(RESPONSE_TIMEOUT, told).await) });
        }
    }

    /// Waits until this replica has applied everything that was acknowledged before this call, and returns whether it
    /// has. Callers that arrive while a read index request is in flight all share the next request.
    pub(crate) async fn read_barrier(self: &Arc<Self>) -> bool {
        let (sender, answered) = oneshot::channel();
        let asks = {
            let mut reads = self.reads.lock();
            if reads.waiting.len() >= self.leader.core.scale().apply(PENDING_READS_MAX) {
                return false;
            }
            reads.waiting.push(sender);
            !std::mem::replace(&mut reads.is_asking, true)
        };
        if asks {
            runtime::spawn(self.clone().resolve_pending_read_barriers());
        }
        // This read may have to wait for the read index request already in flight, and then for the next request. One
        // timeout covers both, because two separate timeouts would add up to longer than a client waits.
        runtime::within(LEADER_WAIT_TIMEOUT, answered).await == Some(Ok(true))
    }

    async fn resolve_pending_read_barriers(self: Arc<Self>) {
        loop {
            let round = {
                let mut reads = self.reads.lock();
                reads.is_asking = !reads.waiting.is_empty();
                std::mem::take(&mut reads.waiting)
            };
            if round.is_empty() {
                return;
            }
            let is_fresh = self.wait_for_read_index().await;
            for waiting in round {
                let _ = waiting.send(is_fresh);
            }
        }
    }

    /// Requests the Raft read index until a leader answers, and waits until the local replica has applied the log up to
    /// that index.
    async fn wait_for_read_index(&self) -> bool {
        let since = Instant::runtime_now();
        loop {
            let index = match self.leader.group.current_term_if_leader() {
                Some(_) => runtime::within(RESPONSE_TIMEOUT, self.leader.group.read_index()).await.flatten(),
                None => self.request_read_index().await,
            };
            match index {
                Some(index) if self.wait_until_applied(index, since).await => return true,
                _ if self.is_closed() || has_timed_out(since) => return false,
                _ => runtime::sleep(RETRY_AFTER).await,
            }
        }
    }

    async fn request_read_index(&self) -> Option<LogIndex> {
        let to = self.remote_leader()?;
        let asked = self.transport.propose(self.leader_replica(to), Forwarded::Read.encode());
        let LeaderResponse { results, applied } = self.leader.remote_response(to, asked, 1).await;
        results.first()?.is_ok().then_some(applied)
    }

    /// Closes the forwarder, so that all later proposals are refused.
    pub(crate) fn close(&self) {
        self.queue.lock().closed = true;
        self.wake.notify_one();
    }

    /// Forwards queued proposals until the forwarder is closed.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::select! {
            biased;
            () = self.run_proposal_forwarding_loop() => {}
            () = self.refuse_proposals_without_quorum_loop() => {}
        }
    }

    /// Runs forever. While no majority of the replicas responds, it refuses the proposals that have waited too long on
    /// this node.
    async fn refuse_proposals_without_quorum_loop(&self) {
        loop {
            runtime::sleep(NO_QUORUM_TIMEOUT).await;
            let now = Instant::runtime_now();
            if now - self.leader.group.last_contact() >= CONTACT_TIMEOUT {
                self.unanswered.refuse_overdue(|since| now - since >= NO_QUORUM_TIMEOUT);
            }
        }
    }

    async fn run_proposal_forwarding_loop(self: &Arc<Self>) {
        let mut under_way = FuturesUnordered::new();
        loop {
            let (waiting, closed) = self.queue.lock().take_all();
            for waiting in waiting {
                under_way.push(self.start_forwarding_proposal(waiting));
            }
            if closed {
                let _ = runtime::within(CLOSE_GRACE_PERIOD, under_way.collect::<()>()).await;
                return;
            }
            // Poll the in-flight work first, because nothing else polls it. The fixed polling order keeps simulations
            // deterministic.
            tokio::select! {
                biased;
                Some(()) = under_way.next(), if !under_way.is_empty() => {}
                () = self.wake.notified() => {}
            }
        }
    }

    /// Starts forwarding a proposal. A pipelined proposal (one of a connection's ordered sends) is sent before this
    /// returns, to preserve the order. The returned future waits for the outcome.
    fn start_forwarding_proposal(self: &Arc<Self>, mut waiting: PendingForward) -> BoxFuture<'static, ()> {
        let forward = self.clone();
        if waiting.pipeline.is_empty() {
            return async move { forward.forward_until_answered(waiting).await }.boxed();
        }
        let answered = self.submit(std::mem::take(&mut waiting.commands), std::mem::take(&mut waiting.pipeline));
        async move { forward.send_results(waiting, answered.await.results) }.boxed()
    }

    /// Retries a non-pipelined proposal until a leader has answered.
    async fn forward_until_answered(&self, waiting: PendingForward) {
        if let Some(refused) = self.refuse_if_format_level_too_low(&waiting.commands).await {
            let results = vec![refused; waiting.count];
            return self.send_results(waiting, results);
        }
        // The check above found that the shard already has the required storage format level. A `NeedsUpgrade` refusal
        // can therefore only mean that the leader has not applied the upgrade yet.
        let is_stale = |result: &_| matches!(result, Ok(Outcome::Refused(Refusal::NeedsUpgrade)));
        loop {
            let LeaderResponse { results, applied } = self.submit(waiting.commands.clone(), Vec::new()).await;
            let is_answered = !results.contains(&Err(ProposalError::NotLeading)) && !results.iter().any(is_stale);
            if is_answered && self.wait_until_applied(applied, waiting.since).await {
                return self.send_results(waiting, results);
            }
            if self.leader.core.is_retired() {
                return self.refuse_proposal(waiting, ProposalError::Retired);
            }
            if self.is_closed() || has_timed_out(waiting.since) {
                return self.refuse_proposal(waiting, ProposalError::NotLeading);
            }
            runtime::sleep(RETRY_AFTER).await;
        }
    }

    /// Refuses a whole proposal if any command needs a higher storage format level than the shard's, because a leader
    /// on an older release could not decode it. Such a refusal is not retried, so before refusing, this replica catches
    /// up with the leader to make sure that it knows the current level.
    async fn refuse_if_format_level_too_low(&self, commands: &[Command]) -> Option<Result<Outcome, ProposalError>> {
        let needed = commands.iter().map(Command::level).max().filter(|needed| *needed > Level::FIRST)?;
        if needed > self.leader.core.level() && !self.wait_for_read_index().await {
            return Some(Err(ProposalError::NotLeading));
        }
        (needed > self.leader.core.level()).then_some(Ok(Outcome::Refused(Refusal::NeedsUpgrade)))
    }

    /// Sends commands to the local proposer or to the remote leader.
    fn submit(&self, commands: Vec<Command>, pipeline: Vec<PipelineSlot>) -> BoxFuture<'static, LeaderResponse> {
        let count = commands.len();
        if self.leader.group.current_term_if_leader().is_some() {
            let answered = wait_for_results(self.leader.submit(commands, pipeline), count);
            return async move {
                // A leader that has lost contact with its followers never learns the proposal's outcome, so the wait
                // needs a timeout.
                let results = runtime::within(RESPONSE_TIMEOUT, answered).await;
                results.map_or_else(
                    || LeaderResponse::not_leader_response(count),
                    |results| LeaderResponse { results, applied: LogIndex(0) },
                )
            }
            .boxed();
        }
        let Some(to) = self.remote_leader() else {
            return std::future::ready(LeaderResponse::not_leader_response(count)).boxed();
        };
        self.track_connection(&pipeline);
        let answered =
            self.transport.propose(self.leader_replica(to), Forwarded::Proposal { commands, pipeline }.encode());
        let leader = self.leader.clone();
        async move { leader.remote_response(to, answered, count).await }.boxed()
    }

    /// The shard's presumed leader, to which requests are forwarded, if that is another node.
    fn remote_leader(&self) -> Option<PresumedLeader> {
        let leader = self.leader.group.leader().filter(|leader| *leader != self.leader.group.node())?;
        Some(self.leader.elsewhere.node_to_ask(leader))
    }

    fn leader_replica(&self, of: PresumedLeader) -> Replica {
        Replica::on_node(of.node, self.leader.shard())
    }

    fn track_connection(&self, pipeline: &[PipelineSlot]) {
        let Some(slot) = pipeline.first() else { return };
        let mut known = self.known_elsewhere.lock();
        if known.len() >= self.leader.core.scale().apply(TRACKED_CONNECTIONS_MAX) {
            known.clear();
        }
        known.insert(slot.connection);
    }

    /// Waits until this replica has applied `upto`. Returns whether it did so in time.
    async fn wait_until_applied(&self, upto: LogIndex, since: Instant) -> bool {
        let core = &self.leader.core;
        loop {
            let mut applied = std::pin::pin!(core.applied_signal().notified());
            applied.as_mut().enable();
            if core.applied() >= upto {
                return true;
            }
            let left = (since + LEADER_WAIT_TIMEOUT) - Instant::runtime_now();
            if core.is_stopped() || left.is_zero() || runtime::within(left, applied).await.is_none() {
                return core.applied() >= upto;
            }
        }
    }

    fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    fn send_results(&self, waiting: PendingForward, results: ProposalResult) {
        self.release_capacity(waiting.count, waiting.bytes);
        waiting.reply.send(results);
    }

    fn refuse_proposal(&self, waiting: PendingForward, why: ProposalError) {
        self.release_capacity(waiting.count, waiting.bytes);
        waiting.reply.refuse(why);
    }

    fn reserve_capacity(&self, commands: usize, bytes: usize) -> bool {
        let all_commands = self.commands.fetch_add(commands, Ordering::Relaxed) + commands;
        let all_bytes = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let fits = all_commands <= self.limits.commands_max && all_bytes <= self.limits.bytes_max;
        if !fits {
            self.release_capacity(commands, bytes);
        }
        fits
    }

    fn release_capacity(&self, commands: usize, bytes: usize) {
        self.commands.fetch_sub(commands, Ordering::Relaxed);
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl ForwardQueue {
    /// Queues a proposal for forwarding. If the queue is closed, hands the proposal back to the caller.
    fn push(&mut self, waiting: PendingForward) -> Option<PendingForward> {
        if self.closed {
            return Some(waiting);
        }
        self.waiting.push_back(waiting);
        None
    }

    fn take_all(&mut self) -> (VecDeque<PendingForward>, bool) {
        (std::mem::take(&mut self.waiting), self.closed)
    }
}

impl LeaderResponse {
    fn not_leader_response(commands: usize) -> LeaderResponse {
        LeaderResponse { results: vec![Err(ProposalError::NotLeading); commands], applied: LogIndex(0) }
    }
}

/// Decodes the leader's response to a forwarded proposal. Returns `None` if the response is malformed or does not have
/// exactly `commands` results.
pub(crate) fn decode_response(bytes: &[u8], commands: usize) -> Option<ForwardedAnswer> {
    match ForwardedAnswer::decode(bytes) {
        Ok(answer) if answer.results.len() == commands => Some(answer),
        other => {
            tracing::warn!(?other, "cannot decode the leader's response");
            None
        }
    }
}

fn has_timed_out(since: Instant) -> bool {
    Instant::runtime_now() - since >= LEADER_WAIT_TIMEOUT
}
