//! The way of a proposal to whoever leads its shard, which may be another node.
//!
//! ```text
//!   leads here, pipelined ------------------------------> proposer
//!   anything else --> queue --> task --+-- leads here --> proposer
//!                                      +-- elsewhere ---> transport ... [`Leader::take`] --> proposer there
//! ```
//!
//! What always holds: proposals of one connection reach a leader in their order, or those after a gap are refused there, because what
//! a proposer knows of pipelines is of its term; a pipelined proposal is handed over once and never again (what became of it may
//! be unknown: its sender begins a new epoch); any other is idempotent by its ids, and is handed over again until it is answered or
//! too old; nobody is answered one of those before this replica has applied what the answer rests on, so that who asks next sees it.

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

use crate::codec::{Forwarded, ForwardedAnswer};
use crate::raft::group::Group;
use crate::raft::network::{Answer, Replica, Transport};
use crate::runtime::{self, Instant};
use crate::shard::answer::Reply;
use crate::shard::core::ShardCore;
use crate::shard::elsewhere::{Asked, Elsewhere};
use crate::shard::leads::OUT_OF_TOUCH;
use crate::shard::proposer::Proposer;
use crate::shard::unanswered::Unanswered;
use crate::shard::{Capacity, PipelineSlot, Proposal, ProposalResult};
use crate::{Command, Level, Malformed, Outcome, Refusal, encoded_len};

/// How long a proposal without a pipeline looks for a leader: two elections that fail and one that does not.
const PATIENCE: Duration = Duration::from_secs(5);
/// Before it is handed over again.
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// What waits for an answer; longer than any entry of a leader that leads takes.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Whether who is to answer still leads is looked at so often.
const LOOK: Duration = Duration::from_millis(50);
/// How long a pipelined proposal waits at a leader that is out of touch with its majority: a new leader has had its first answers by then.
const UNANSWERED_LIMIT: Duration = Duration::from_millis(500);
/// Reads that wait for one answer: more than a node has connections on one shard.
const READS_MAX: usize = 1 << 17;
/// What is under way when the door closes may take so long.
const CLOSING: Duration = Duration::from_secs(1);
/// Connections whose pipelines other nodes know: beyond, all are forgotten here, and there when they are too many.
const CONNECTIONS_MAX: usize = 1 << 16;

/// What this node does with proposals as a leader.
pub(crate) struct Leader {
    core: Arc<ShardCore>,
    group: Group,
    proposer: Arc<Proposer>,
    /// Who does, if this node does not.
    elsewhere: Elsewhere,
}

/// The door for proposals of a shard that has replicas elsewhere. Run [`Forward::run`] behind it.
pub(crate) struct Forward {
    leader: Arc<Leader>,
    transport: Arc<dyn Transport>,
    queue: Mutex<Queue>,
    limits: Limits,
    commands: AtomicUsize,
    bytes: AtomicUsize,
    wake: Notify,
    /// Connections that other nodes may know.
    known_elsewhere: Mutex<HashSet<ConnectionId>>,
    reads: Mutex<Reads>,
    unanswered: Unanswered,
}

/// Those who wait until this replica may be read.
#[derive(Default)]
struct Reads {
    waiting: Vec<oneshot::Sender<bool>>,
    /// Whether somebody asks for those who waited before.
    is_asking: bool,
}

/// Commands, and their bytes, that may be on their way at once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) commands_max: usize,
    pub(crate) bytes_max: usize,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Waiting>,
    closed: bool,
}

/// A proposal on its way.
struct Waiting {
    commands: Vec<Command>,
    pipeline: Vec<PipelineSlot>,
    count: usize,
    bytes: usize,
    reply: Reply,
    since: Instant,
}

/// What was taken of another node.
enum Taken {
    Closed,
    /// So many commands, which are with the proposer.
    Proposal(usize, oneshot::Receiver<ProposalResult>),
    Read,
}

/// What came back.
struct Answered {
    results: ProposalResult,
    /// What they rest on; 0: nothing.
    applied: LogIndex,
}

impl Leader {
    /// Over a shard's proposer.
    pub(crate) fn new(core: Arc<ShardCore>, group: Group, proposer: Arc<Proposer>) -> Arc<Leader> {
        Arc::new(Leader { core, group, proposer, elsewhere: Elsewhere::default() })
    }

    /// The shard.
    pub(crate) fn shard(&self) -> ShardId {
        self.core.shard()
    }

    /// The replica's state and records.
    pub(super) fn core(&self) -> &ShardCore {
        &self.core
    }

    /// Takes what another node hands over: it is with the proposer when this returns.
    pub(crate) fn take(
        self: &Arc<Self>,
        bytes: &Bytes,
    ) -> Result<impl Future<Output = Bytes> + Send + use<>, Malformed> {
        let taken = match Forwarded::decode(bytes)? {
            Forwarded::Closed(connection) => {
                self.proposer.forget(connection);
                Taken::Closed
            }
            Forwarded::Proposal { commands, pipeline } => {
                Taken::Proposal(commands.len(), self.hand_over(commands, pipeline))
            }
            Forwarded::Read => Taken::Read,
        };
        let leader = self.clone();
        Ok(async move {
            let Answered { results, applied } = leader.answer(taken).await;
            ForwardedAnswer { leader: leader.group.leader(), applied, results }.encode()
        })
    }

    async fn answer(&self, taken: Taken) -> Answered {
        match taken {
            Taken::Closed => Answered { results: Vec::new(), applied: LogIndex(0) },
            Taken::Proposal(commands, answered) => {
                let results = results_of(answered, commands).await;
                Answered { results, applied: self.core.applied() }
            }
            Taken::Read => match self.group.read_index().await {
                Some(applied) => Answered { results: vec![Ok(Outcome::Done)], applied },
                None => Answered::nothing(1),
            },
        }
    }

    /// What another node has done with so many commands. Who does not lead says who does: that one is asked next.
    async fn heard(&self, from: Asked, answer: Answer<Bytes>, commands: usize) -> Answered {
        let answer = self.waited_for(from, answer).await.and_then(|bytes| answer_of(&bytes, commands));
        let leader = answer.as_ref().and_then(|answer| answer.leader);
        self.elsewhere.named(from, leader.filter(|leader| *leader != self.group.node()));
        match answer {
            Some(ForwardedAnswer { results, applied, .. }) => Answered { results, applied },
            None => Answered::nothing(commands),
        }
    }

    /// The answer of a node, waited for as long as that one may lead: one that others have replaced may be cut off, and its connection
    /// breaks seconds later.
    async fn waited_for(&self, from: Asked, mut answer: Answer<Bytes>) -> Option<Bytes> {
        let since = Instant::now_here();
        loop {
            match runtime::within(LOOK, &mut answer).await {
                Some(Ok(answer)) => return Some(answer),
                Some(Err(error)) => {
                    tracing::debug!(%error, "who leads does not answer");
                    return None;
                }
                None if !from.may_lead(self.group.leader()) || Instant::now_here() - since >= ANSWER_LIMIT => {
                    return None;
                }
                None => {}
            }
        }
    }

    fn hand_over(&self, commands: Vec<Command>, pipeline: Vec<PipelineSlot>) -> oneshot::Receiver<ProposalResult> {
        let (done, answered) = oneshot::channel();
        let reply = Box::new(move |results| drop(done.send(results)));
        self.proposer.propose(Proposal { commands, pipeline, reply });
        answered
    }
}

/// A reply that is never called is one: nothing is known.
async fn results_of(answered: oneshot::Receiver<ProposalResult>, commands: usize) -> ProposalResult {
    answered.await.unwrap_or_else(|_| vec![Err(Capacity::NotLeading); commands])
}

impl Forward {
    /// An open door.
    pub(crate) fn new(leader: Arc<Leader>, transport: Arc<dyn Transport>, limits: Limits) -> Arc<Forward> {
        Arc::new(Forward {
            leader,
            transport,
            queue: Mutex::default(),
            limits,
            commands: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            wake: Notify::new(),
            known_elsewhere: Mutex::default(),
            reads: Mutex::default(),
            unanswered: Unanswered::default(),
        })
    }

    /// Sends a proposal on its way, or refuses it at once.
    pub(crate) fn propose(&self, proposal: Proposal) {
        if !proposal.pipeline.is_empty() && self.leader.group.leading_term().is_some() {
            return self.leader.proposer.propose(self.unanswered.watch(proposal, Instant::now_here()));
        }
        let Proposal { commands, pipeline, reply } = proposal;
        let (count, bytes) = (commands.len(), commands.iter().map(encoded_len).sum());
        let reply = Reply::new(reply, count);
        if !self.reserve(count, bytes) {
            metrics::counter!("skein_proposals_refused_total").increment(1);
            return reply.refuse(Capacity::QueueFull);
        }
        let waiting = Waiting { commands, pipeline, count, bytes, reply, since: Instant::now_here() };
        let refused = self.queue.lock().push(waiting);
        match refused {
            Some(waiting) => self.finish(waiting, Capacity::NotLeading),
            None => self.wake.notify_one(),
        }
    }

    /// A connection is closed.
    pub(crate) fn forget(&self, connection: ConnectionId) {
        self.leader.proposer.forget(connection);
        if !self.known_elsewhere.lock().remove(&connection) {
            return;
        }
        if let Some(to) = self.elsewhere() {
            // Who does not hear of it forgets when it knows too many.
            let told = self.transport.propose(self.replica(to), Forwarded::Closed(connection).encode());
            runtime::spawn(async move { drop(runtime::within(ANSWER_LIMIT, told).await) });
        }
    }

    /// Waits until this replica has applied everything that anybody was told of when this was asked; whether it has. One question to who
    /// leads stands for all who ask while the one before is on its way.
    pub(crate) async fn is_fresh(self: &Arc<Self>) -> bool {
        let (sender, answered) = oneshot::channel();
        let asks = {
            let mut reads = self.reads.lock();
            if reads.waiting.len() >= READS_MAX {
                return false;
            }
            reads.waiting.push(sender);
            !std::mem::replace(&mut reads.is_asking, true)
        };
        if asks {
            runtime::spawn(self.clone().ask_for_reads());
        }
        // The question that is under way and the next one would take twice as long, longer than a client waits.
        runtime::within(PATIENCE, answered).await == Some(Ok(true))
    }

    async fn ask_for_reads(self: Arc<Self>) {
        loop {
            let round = {
                let mut reads = self.reads.lock();
                reads.is_asking = !reads.waiting.is_empty();
                std::mem::take(&mut reads.waiting)
            };
            if round.is_empty() {
                return;
            }
            let is_fresh = self.becomes_fresh().await;
            for waiting in round {
                let _ = waiting.send(is_fresh);
            }
        }
    }

    /// Asks until somebody who leads answers.
    async fn becomes_fresh(&self) -> bool {
        let since = Instant::now_here();
        loop {
            let index = match self.leader.group.leading_term() {
                Some(_) => runtime::within(ANSWER_LIMIT, self.leader.group.read_index()).await.flatten(),
                None => self.ask_elsewhere().await,
            };
            match index {
                Some(index) if self.applies(index, since).await => return true,
                _ if self.is_closed() || is_over(since) => return false,
                _ => runtime::sleep(RETRY_AFTER).await,
            }
        }
    }

    async fn ask_elsewhere(&self) -> Option<LogIndex> {
        let to = self.elsewhere()?;
        let asked = self.transport.propose(self.replica(to), Forwarded::Read.encode());
        let Answered { results, applied } = self.leader.heard(to, asked, 1).await;
        results.first()?.is_ok().then_some(applied)
    }

    /// Refuses everything from now on.
    pub(crate) fn close(&self) {
        self.queue.lock().closed = true;
        self.wake.notify_one();
    }

    /// Carries what has queued until closed.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::select! {
            biased;
            () = self.carry_all() => {}
            () = self.refuse_without_majority() => {}
        }
    }

    /// Refuses what waits at this node's proposer while no majority answers. Never returns.
    async fn refuse_without_majority(&self) {
        loop {
            runtime::sleep(UNANSWERED_LIMIT).await;
            let now = Instant::now_here();
            if now - self.leader.group.in_touch() >= OUT_OF_TOUCH {
                self.unanswered.refuse_overdue(|since| now - since >= UNANSWERED_LIMIT);
            }
        }
    }

    async fn carry_all(self: &Arc<Self>) {
        let mut under_way = FuturesUnordered::new();
        loop {
            let (waiting, closed) = self.queue.lock().take();
            for waiting in waiting {
                under_way.push(self.carry(waiting));
            }
            if closed {
                let _ = runtime::within(CLOSING, under_way.collect::<()>()).await;
                return;
            }
            // What is under way is first, for nothing else drives it; in this order, so that a simulation does the same again.
            tokio::select! {
                biased;
                Some(()) = under_way.next(), if !under_way.is_empty() => {}
                () = self.wake.notified() => {}
            }
        }
    }

    /// Hands a proposal over at once, so that those that follow come after it; what is returned waits for what becomes of it.
    fn carry(self: &Arc<Self>, mut waiting: Waiting) -> BoxFuture<'static, ()> {
        let forward = self.clone();
        if waiting.pipeline.is_empty() {
            return async move { forward.carry_until_answered(waiting).await }.boxed();
        }
        let answered = self.hand_over(std::mem::take(&mut waiting.commands), std::mem::take(&mut waiting.pipeline));
        async move { forward.answer(waiting, answered.await.results) }.boxed()
    }

    /// Without a pipeline: again and again, until somebody who leads has answered.
    async fn carry_until_answered(&self, waiting: Waiting) {
        if let Some(refused) = self.refusal_by_level(&waiting.commands).await {
            let results = vec![refused; waiting.count];
            return self.answer(waiting, results);
        }
        // The shard has the level, so a leader that refuses for it has not applied it yet.
        let is_stale = |result: &_| matches!(result, Ok(Outcome::Refused(Refusal::NeedsUpgrade)));
        loop {
            let Answered { results, applied } = self.hand_over(waiting.commands.clone(), Vec::new()).await;
            let is_answered = !results.contains(&Err(Capacity::NotLeading)) && !results.iter().any(is_stale);
            if is_answered && self.applies(applied, waiting.since).await {
                return self.answer(waiting, results);
            }
            if self.is_closed() || is_over(waiting.since) {
                return self.finish(waiting, Capacity::NotLeading);
            }
            runtime::sleep(RETRY_AFTER).await;
        }
    }

    /// Refuses a whole proposal that has a command above the shard's level, which a leader of an older release could not
    /// decode. The refusal is final, so it is decided on a fresh replica.
    async fn refusal_by_level(&self, commands: &[Command]) -> Option<Result<Outcome, Capacity>> {
        let needed = commands.iter().map(Command::level).max().filter(|needed| *needed > Level::FIRST)?;
        if needed > self.leader.core.level() && !self.becomes_fresh().await {
            return Some(Err(Capacity::NotLeading));
        }
        (needed > self.leader.core.level()).then_some(Ok(Outcome::Refused(Refusal::NeedsUpgrade)))
    }

    /// To the proposer here, or to the node that leads.
    fn hand_over(&self, commands: Vec<Command>, pipeline: Vec<PipelineSlot>) -> BoxFuture<'static, Answered> {
        let count = commands.len();
        if self.leader.group.leading_term().is_some() {
            let answered = results_of(self.leader.hand_over(commands, pipeline), count);
            return async move {
                // One who leads and is followed by nobody any more never hears what becomes of it.
                let results = runtime::within(ANSWER_LIMIT, answered).await;
                results.map_or_else(|| Answered::nothing(count), |results| Answered { results, applied: LogIndex(0) })
            }
            .boxed();
        }
        let Some(to) = self.elsewhere() else {
            return std::future::ready(Answered::nothing(count)).boxed();
        };
        self.know(&pipeline);
        let answered = self.transport.propose(self.replica(to), Forwarded::Proposal { commands, pipeline }.encode());
        let leader = self.leader.clone();
        async move { leader.heard(to, answered, count).await }.boxed()
    }

    /// Whom to ask, if another node leads.
    fn elsewhere(&self) -> Option<Asked> {
        let leader = self.leader.group.leader().filter(|leader| *leader != self.leader.group.node())?;
        Some(self.leader.elsewhere.ask(leader))
    }

    fn replica(&self, of: Asked) -> Replica {
        Replica { node: of.node, shard: self.leader.shard() }
    }

    fn know(&self, pipeline: &[PipelineSlot]) {
        let Some(slot) = pipeline.first() else { return };
        let mut known = self.known_elsewhere.lock();
        if known.len() >= CONNECTIONS_MAX {
            known.clear();
        }
        known.insert(slot.connection);
    }

    /// Waits until this replica has applied `upto`; whether it has.
    async fn applies(&self, upto: LogIndex, since: Instant) -> bool {
        let core = &self.leader.core;
        loop {
            let mut applied = std::pin::pin!(core.applied_signal().notified());
            applied.as_mut().enable();
            if core.applied() >= upto {
                return true;
            }
            let left = (since + PATIENCE) - Instant::now_here();
            if core.is_stopped() || left.is_zero() || runtime::within(left, applied).await.is_none() {
                return core.applied() >= upto;
            }
        }
    }

    fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    fn answer(&self, waiting: Waiting, results: ProposalResult) {
        self.release(waiting.count, waiting.bytes);
        waiting.reply.send(results);
    }

    fn finish(&self, waiting: Waiting, why: Capacity) {
        self.release(waiting.count, waiting.bytes);
        waiting.reply.refuse(why);
    }

    fn reserve(&self, commands: usize, bytes: usize) -> bool {
        let all_commands = self.commands.fetch_add(commands, Ordering::Relaxed) + commands;
        let all_bytes = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let fits = all_commands <= self.limits.commands_max && all_bytes <= self.limits.bytes_max;
        if !fits {
            self.release(commands, bytes);
        }
        fits
    }

    fn release(&self, commands: usize, bytes: usize) {
        self.commands.fetch_sub(commands, Ordering::Relaxed);
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Queue {
    /// Gives the proposal back if the queue is closed.
    fn push(&mut self, waiting: Waiting) -> Option<Waiting> {
        if self.closed {
            return Some(waiting);
        }
        self.waiting.push_back(waiting);
        None
    }

    fn take(&mut self) -> (VecDeque<Waiting>, bool) {
        (std::mem::take(&mut self.waiting), self.closed)
    }
}

impl Answered {
    fn nothing(commands: usize) -> Answered {
        Answered { results: vec![Err(Capacity::NotLeading); commands], applied: LogIndex(0) }
    }
}

/// An answer that does not fit the question is none.
fn answer_of(bytes: &[u8], commands: usize) -> Option<ForwardedAnswer> {
    match ForwardedAnswer::decode(bytes) {
        Ok(answer) if answer.results.len() == commands => Some(answer),
        other => {
            tracing::warn!(?other, "an answer of the node that leads cannot be read");
            None
        }
    }
}

fn is_over(since: Instant) -> bool {
    Instant::now_here() - since >= PATIENCE
}
