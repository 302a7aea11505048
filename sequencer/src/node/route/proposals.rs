//! Forwards proposals to the leader of a shard of which this node has no replica.
//!
//! Without a replica, this node does not hear of elections. It sends proposals to the node that it presumes to lead.
//! After a refusal it sends nothing more until all proposals in flight are answered, and then sends the unanswered ones
//! to the next node, in their original order.
//!
//! Invariants:
//!
//! - Proposals reach a node in the order in which they were submitted.
//! - Sending a proposal again is harmless: its commands carry ids that make them idempotent, and the leader accepts a
//!   connection's sends only in order.
//! - The log index of a response is recorded before the caller is answered, so the caller's next read sees the result.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hashbrown::HashMap;
use logstore::id::{ConnectionId, LogIndex, NodeId, ShardId};
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::Notify;

use super::RouteContext;
use super::builtin::{BUILTIN_KIND, BuiltinQuery, encode};
use super::directory::{ReplicaDirectory, Role};
use crate::raft::transport::{Replica, Transport};
use crate::rpc::codec::query::{Answer, Query};
use crate::rpc::codec::{Forwarded, ForwardedAnswer};
use crate::runtime::{self, Instant};
use crate::shard::Shard;
use crate::shard::forward::{LEADER_WAIT_TIMEOUT, RESPONSE_TIMEOUT, RETRY_AFTER, decode_response};
use crate::shard::proposer::reply::ProposalCallback;
use crate::{Command, Freshness, Level, Outcome, Proposal, ProposalError, ProposalResult, Refusal};

/// How long a connection's sends are offered to one node after another. After that the gateway resends them itself.
const PIPELINED_WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// While a node does not respond, the interval at which the shard's other replicas are asked whether it still leads.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// Maximum connections whose remote shards are remembered. Above it, all are forgotten. This leaks nothing, because the
/// leaders drop their pipeline state when they reach their own limit.
const TRACKED_CONNECTIONS_MAX: usize = 1 << 18;

/// Forwards the proposals to one remote shard. Its task runs only while there are any.
pub(super) struct RemoteProposer {
    shard: ShardId,
    directory: Arc<ReplicaDirectory>,
    context: Arc<RouteContext>,
    queue: Mutex<Queue>,
    submitted: Notify,
    is_fetching_table: AtomicBool,
}

#[derive(Default)]
struct Queue {
    /// The proposals that the task has not taken yet.
    waiting: Vec<PendingProposal>,
    /// The commands and bytes of all unanswered proposals.
    commands: usize,
    bytes: usize,
    is_running: bool,
}

struct PendingProposal {
    /// The encoded [`Forwarded::Proposal`].
    request: Bytes,
    reply: ProposalCallback,
    is_pipelined: bool,
    /// The format level that the commands need.
    level: Level,
    since: Instant,
    is_resent: bool,
}

/// The proposals that the task has taken and not yet answered, by order of submission.
type Unanswered = BTreeMap<usize, PendingProposal>;

/// For each client connection, the remote shards whose leaders may hold pipeline state for it.
#[derive(Default)]
pub(super) struct RemoteConnections(Mutex<HashMap<ConnectionId, SmallVec<[ShardId; 8]>>>);

impl RemoteProposer {
    pub(super) fn new(
        shard: ShardId,
        directory: Arc<ReplicaDirectory>,
        context: Arc<RouteContext>,
    ) -> Arc<RemoteProposer> {
        Arc::new(RemoteProposer {
            shard,
            directory,
            context,
            queue: Mutex::default(),
            submitted: Notify::new(),
            is_fetching_table: AtomicBool::new(false),
        })
    }

    /// Submits a proposal, or refuses it at once.
    pub(super) fn propose(self: &Arc<Self>, proposal: Proposal) {
        let Proposal { commands, pipeline, reply } = proposal;
        let reply = ProposalCallback::new(reply, commands.len());
        let Some(transport) = self.context.options.transport.as_ref().filter(|_| !self.context.replicas.is_closed())
        else {
            return reply.refuse(ProposalError::NotLeading);
        };
        if let Some(slot) = pipeline.first() {
            self.context.connections.insert(slot.connection, self.shard);
        }
        let (is_pipelined, since) = (!pipeline.is_empty(), Instant::runtime_now());
        let level = commands.iter().map(Command::level).max().unwrap_or(Level::FIRST);
        let request = Forwarded::Proposal { commands, pipeline }.encode();
        let (limits, mut queue) = (self.context.options.limits, self.queue.lock());
        if queue.commands + reply.commands() > limits.commands_max || queue.bytes + request.len() > limits.bytes_max {
            drop(queue);
            metrics::counter!("skein_proposals_refused_total").increment(1);
            return reply.refuse(ProposalError::QueueFull);
        }
        queue.commands += reply.commands();
        queue.bytes += request.len();
        queue.waiting.push(PendingProposal { request, reply, is_pipelined, level, since, is_resent: false });
        let is_running = std::mem::replace(&mut queue.is_running, true);
        drop(queue);
        if is_running {
            self.submitted.notify_one();
        } else {
            runtime::spawn_unboxed(self.clone().run(transport.clone()));
        }
    }

    /// Tells the presumed leader that a client connection has closed. This is best effort.
    pub(super) fn forget(&self, connection: ConnectionId) {
        if let Some((transport, leader)) = self.context.options.transport.as_ref().zip(self.presumed_leader()) {
            // The transport sends a proposal even if nobody waits for the response.
            drop(transport.propose(Replica::on_node(leader, self.shard), Forwarded::Closed(connection).encode()));
        }
    }

    /// Forwards proposals until none is left.
    async fn run(self: Arc<Self>, transport: Arc<dyn Transport>) {
        let (mut unanswered, mut failures) = (Unanswered::new(), 0);
        loop {
            match self.presumed_leader().filter(|_| !self.is_retired()) {
                Some(node) => self.forward_to(node, &*transport, &mut unanswered).await,
                None => _ = self.take_waiting(0, &mut unanswered),
            }
            self.settle_without_forwarding(&mut unanswered);
            if unanswered.is_empty() {
                if self.queue.lock().stop_if_empty() {
                    return;
                }
                failures = 0;
                continue;
            }
            // The first failure is usually a redirect to the leader. Further ones mean that an election is under way.
            failures += 1;
            if failures > 1 {
                runtime::sleep(RETRY_AFTER).await;
            }
        }
    }

    fn is_retired(&self) -> bool {
        self.context.table_if_retired(self.shard).is_some()
    }

    fn presumed_leader(&self) -> Option<NodeId> {
        self.directory.candidates(Role::Leader, &self.context.options).first().copied()
    }

    /// Sends the unanswered proposals to `node`, and later ones for as long as it serves them all. Returns once none is
    /// in flight, or the node can no longer be expected to respond.
    async fn forward_to(self: &Arc<Self>, node: NodeId, transport: &dyn Transport, unanswered: &mut Unanswered) {
        let send = |number: usize, proposal: &PendingProposal| {
            let response = transport.propose(Replica::on_node(node, self.shard), proposal.request.clone());
            runtime::within(RESPONSE_TIMEOUT, response).map(move |response| (number, response.and_then(Result::ok)))
        };
        let mut in_flight = FuturesUnordered::new();
        let (mut first_unsent, mut is_serving) = (0, true);
        let mut deposed = pin!(self.until_deposed(node));
        loop {
            if is_serving {
                let end = self.take_waiting(first_unsent, unanswered);
                unanswered.range(first_unsent..).for_each(|(number, proposal)| in_flight.push(send(*number, proposal)));
                first_unsent = end;
            }
            if in_flight.is_empty() {
                return;
            }
            tokio::select! {
                biased;
                Some((number, response)) = in_flight.next() => {
                    is_serving &= self.handle_response(node, number, response, unanswered);
                    deposed.set(self.until_deposed(node));
                }
                () = self.submitted.notified(), if is_serving => {}
                () = &mut deposed => return,
            }
        }
    }

    /// Moves the waiting proposals behind the unanswered ones, with numbers from `first` on at least. Returns the number
    /// after the last one.
    fn take_waiting(&self, first: usize, unanswered: &mut Unanswered) -> usize {
        let first = unanswered.last_key_value().map_or(first, |(last, _)| first.max(last + 1));
        let waiting = std::mem::take(&mut self.queue.lock().waiting);
        let end = first + waiting.len();
        unanswered.extend((first..end).zip(waiting));
        end
    }

    /// Answers a proposal from its response. Returns false if the proposal must be sent again.
    fn handle_response(
        self: &Arc<Self>,
        node: NodeId,
        number: usize,
        response: Option<Bytes>,
        unanswered: &mut Unanswered,
    ) -> bool {
        let Some(proposal) = unanswered.remove(&number) else { return true };
        match response.and_then(|bytes| decode_response(&bytes, proposal.reply.commands())) {
            Some(ForwardedAnswer { leader, applied, results }) if self.is_final(&proposal, &results) => {
                if results.last() == Some(&Err(ProposalError::Retired)) {
                    self.fetch_table_from(node);
                } else {
                    self.directory.record_applied(applied);
                }
                self.directory.record_leader(leader.unwrap_or(node));
                self.reply(proposal, results);
                true
            }
            refusal => {
                match refusal.and_then(|refusal| refusal.leader).filter(|leader| self.is_redirect(node, *leader)) {
                    Some(leader) => self.directory.record_leader(leader),
                    None => self.directory.record_failure(Role::Leader, node, &self.context.options),
                }
                unanswered.insert(number, proposal);
                false
            }
        }
    }

    /// Asks a node that knows of the shard's split for its table, without waiting for the cluster map.
    fn fetch_table_from(self: &Arc<Self>, node: NodeId) {
        if self.is_retired() || self.is_fetching_table.swap(true, Ordering::AcqRel) {
            return;
        }
        let proposer = self.clone();
        runtime::spawn(async move {
            runtime::within(LEADER_CHECK_INTERVAL, proposer.leader_according_to(node)).await;
            proposer.is_fetching_table.store(false, Ordering::Release);
        });
    }

    /// Whether a response from `node` that names `leader` tells where to send proposals instead.
    fn is_redirect(&self, node: NodeId, leader: NodeId) -> bool {
        leader != node && leader != self.context.options.node
    }

    fn is_final(&self, proposal: &PendingProposal, results: &ProposalResult) -> bool {
        let not_leading = Err(ProposalError::NotLeading);
        if proposal.is_pipelined {
            return results.is_empty() || results.iter().any(|result| *result != not_leading);
        }
        // A new leader may not yet have applied an upgrade that this node has already seen.
        let is_stale =
            proposal.level <= self.directory.level() && results.contains(&Ok(Outcome::Refused(Refusal::NeedsUpgrade)));
        !is_stale && !results.contains(&not_leading)
    }

    /// Completes once another replica names a leader other than `node`. A deposed leader may be cut off by a partition,
    /// and waiting for its connection to break would take seconds.
    async fn until_deposed(&self, node: NodeId) {
        for attempt in 0_usize.. {
            runtime::sleep(LEADER_CHECK_INTERVAL).await;
            let mut others = self.directory.candidates(Role::Reader, &self.context.options);
            others.retain(|other| *other != node);
            let Some(other) = others.get(attempt % others.len().max(1)).copied() else { continue };
            let leader = runtime::within(LEADER_CHECK_INTERVAL, self.leader_according_to(other)).await.flatten();
            if let Some(leader) = leader.filter(|leader| self.is_redirect(node, *leader)) {
                return self.directory.record_leader(leader);
            }
            if self.is_retired() {
                return;
            }
        }
    }

    async fn leader_according_to(&self, node: NodeId) -> Option<NodeId> {
        let (freshness, request) = (Freshness::Monotonic, encode(&BuiltinQuery::Nothing));
        let query = Query { shard: self.shard, kind: BUILTIN_KIND, freshness, applied_min: LogIndex(0), request };
        match self.context.call(node, &[query]).await.ok()?.pop()? {
            Answer::Done { replica, .. } if replica.is_current => replica.leader,
            Answer::Retired { table } => {
                self.context.adopt(table);
                None
            }
            _ => None,
        }
    }

    /// Takes out the proposals that must not be forwarded again: the shard is retired, or it has opened on this node,
    /// which may lead it, or they are overdue.
    fn settle_without_forwarding(&self, unanswered: &mut Unanswered) {
        if unanswered.is_empty() {
            return;
        }
        if self.is_retired() {
            std::mem::take(unanswered).into_values().for_each(|proposal| self.refuse(proposal, ProposalError::Retired));
        } else if let Some(local) = self.context.replicas.get(self.shard) {
            std::mem::take(unanswered).into_values().for_each(|proposal| self.pass_to_local(proposal, &local));
        }
        self.refuse_overdue(unanswered);
    }

    /// Later sends of a connection have already gone to the local replica, so its gateway must resend these in order.
    fn pass_to_local(&self, proposal: PendingProposal, local: &Shard) {
        match Forwarded::decode(&proposal.request) {
            Ok(Forwarded::Proposal { commands, pipeline }) if !proposal.is_pipelined => {
                self.release_capacity(&proposal);
                local.propose(Proposal { commands, pipeline, reply: Box::new(|results| proposal.reply.send(results)) });
            }
            _ => self.refuse(proposal, ProposalError::NotLeading),
        }
    }

    /// Refuses the proposals that have waited too long for a leader, and marks the others as sent before.
    fn refuse_overdue(&self, unanswered: &mut Unanswered) {
        let (now, is_closed) = (Instant::runtime_now(), self.context.replicas.is_closed());
        for (number, proposal) in std::mem::take(unanswered) {
            let timeout = if proposal.is_pipelined { PIPELINED_WAIT_TIMEOUT } else { LEADER_WAIT_TIMEOUT };
            if is_closed || now - proposal.since >= timeout {
                self.refuse(proposal, ProposalError::NotLeading);
            } else {
                unanswered.insert(number, PendingProposal { is_resent: true, ..proposal });
            }
        }
    }

    fn refuse(&self, proposal: PendingProposal, why: ProposalError) {
        let results = vec![Err(why); proposal.reply.commands()];
        self.reply(proposal, results);
    }

    fn release_capacity(&self, proposal: &PendingProposal) {
        let mut queue = self.queue.lock();
        queue.commands -= proposal.reply.commands();
        queue.bytes -= proposal.request.len();
    }

    fn reply(&self, proposal: PendingProposal, mut results: ProposalResult) {
        self.release_capacity(&proposal);
        if proposal.is_resent && proposal.is_pipelined {
            // An earlier leader may have stored what this one refuses, so the outcome is unknown.
            results
                .iter_mut()
                .filter(|result| result.is_err())
                .for_each(|result| *result = Err(ProposalError::NotLeading));
        }
        proposal.reply.send(results);
    }
}

impl Queue {
    /// Records that the task ends, unless a proposal is waiting for it. Returns whether it ends.
    fn stop_if_empty(&mut self) -> bool {
        self.is_running = !self.waiting.is_empty();
        !self.is_running
    }
}

impl RemoteConnections {
    fn insert(&self, connection: ConnectionId, shard: ShardId) {
        let mut connections = self.0.lock();
        if connections.len() >= TRACKED_CONNECTIONS_MAX {
            connections.clear();
        }
        let shards = connections.entry(connection).or_default();
        if !shards.contains(&shard) {
            shards.push(shard);
        }
    }

    /// Forgets that a connection has sent to `shard`, and returns whether it had.
    pub(super) fn remove(&self, connection: ConnectionId, shard: ShardId) -> bool {
        let mut connections = self.0.lock();
        let Some(shards) = connections.get_mut(&connection) else { return false };
        let had_sent = shards.contains(&shard);
        shards.retain(|other| *other != shard);
        if shards.is_empty() {
            connections.remove(&connection);
        }
        had_sent
    }

    /// Forgets a connection, and returns the remote shards that it has sent to.
    pub(super) fn remove_all(&self, connection: ConnectionId) -> SmallVec<[ShardId; 8]> {
        self.0.lock().remove(&connection).unwrap_or_default()
    }
}
