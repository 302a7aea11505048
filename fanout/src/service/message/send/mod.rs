//! The send path: routes a request's messages to their shards and collects the outcomes.
//!
//! The fast path makes one Raft proposal per shard and spawns no task. A request takes the slow path if any of its
//! messages goes to a 1:1 conversation that does not exist yet, references media, is a reply in a thread, needs a
//! verdict from the pre-send hook, counts against a rate limit on another node, or may be a bot's to a room. On the slow path, a task creates the
//! conversation, records the media references, checks the root, and waits for the verdict and the count before proposing.
//!
//! Invariants:
//!
//! - A connection's proposals are made in request order, so a message never overtakes an earlier one in the same
//!   conversation. While a slow request is in progress, later requests from its connection queue behind it.
//! - The pre-send hook checks requests while they are queued behind a slow request, so queueing does not delay their
//!   verdicts.

mod before_send;
mod bots;
mod replies;
mod shard_batch;
mod verdicts;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use logstore::RecordKind;
use logstore::id::{BodyHash, ConnectionId, ConversationId, ConversationName, UserId};
use parking_lot::Mutex;
use sequencer::{Outcome, ProposalResult};
use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::{Outgoing, SendOutcome};
use crate::extras::media_of;
use crate::service::conversation::direct::OpenDirectCache;
use crate::service::media::Media;
use crate::service::rate_limit::{OverLimit, RATE_RETRY_AFTER, Rate, RateLimiter};
use crate::service::{ServiceContext, no_such_conversation, timeout};
use crate::{Code, RequestError, ThreadedExtras};

use before_send::MessagesAwaitingHook;
use shard_batch::{SendCommands, ShardBatch, split_by_shard};

/// The callback that receives the result of a send request. It is called once, with one outcome per message, in order.
pub type Done = Box<dyn FnOnce(Vec<SendOutcome>) + Send>;

/// A send request in progress.
struct SendRequest {
    sender: UserId,
    origin: ConnectionId,
    messages: Vec<Outgoing>,
    /// The conversations that have exceeded their message rate limit in the current second.
    over: OverLimit,
    /// The pending pre-send hook check, if any.
    judged: Option<Box<MessagesAwaitingHook>>,
    /// The hashes of the message bodies as the client sent them. Empty if the server has not modified the messages.
    hashes: Vec<BodyHash>,
    done: Done,
}

impl SendRequest {
    /// Call this before changing a message.
    fn remember_hashes(&mut self) {
        if self.hashes.is_empty() {
            self.hashes = self.messages.iter().map(|m| sequencer::Send::hash_of(m.kind, &m.body)).collect();
        }
    }
}

/// Proposes users' messages to the shards that own their conversations.
pub(in crate::service) struct Sender {
    core: Arc<ServiceContext>,
    opens: Arc<OpenDirectCache>,
    media: Arc<Media>,
    rates: RateLimiter,
    /// For each connection, the requests queued behind a request on the slow path. A connection has an entry exactly as
    /// long as its slow-path task is running.
    slow: Mutex<HashMap<ConnectionId, VecDeque<SendRequest>>>,
    /// The number of connections in `slow`, whose sends take the slow path. It is kept separately so that the fast path
    /// can check it without a lock.
    slow_connections: AtomicUsize,
}

impl Sender {
    pub fn new(core: Arc<ServiceContext>, opens: Arc<OpenDirectCache>, media: Arc<Media>) -> Sender {
        let rates = RateLimiter::new(Rate::ConversationMessages, &core.limits, &core.sequencer, &core.clock);
        let (slow, slow_connections) = (Mutex::new(HashMap::new()), AtomicUsize::new(0));
        Sender { core, opens, media, rates, slow, slow_connections }
    }

    /// Sends one request's messages; see [`crate::service::Messages::send`].
    /// `is_checked` makes it take the slow path.
    #[inline(always)]
    pub fn send(
        self: &Arc<Self>,
        (sender, origin): (UserId, ConnectionId),
        messages: Vec<Outgoing>,
        is_checked: bool,
        done: Done,
    ) {
        let over = self.rates.count_here(messages.iter().map(|message| message.conversation));
        let mut request = SendRequest { sender, origin, messages, over, judged: None, hashes: Vec::new(), done };
        let mut refers = false;
        if request.messages.iter().any(|message| message.kind.has_extras()) {
            self.strip_quotes(&mut request);
            refers = request.messages.iter().any(refers_to_media_or_thread);
        }
        request.judged = self.start_before_send_check(sender, &request.messages, &request.over);
        let Some(request) = self.queue_behind_slow_request(request) else { return };
        if request.judged.is_none()
            && !is_checked
            && !refers
            && !request.messages.iter().any(|message| self.rates.is_counted_elsewhere(message.conversation))
            && self.opens.all_open(&self.core, direct_conversations_of(&request.messages))
        {
            if request.over.is_empty() {
                return self.propose(request);
            }
            let refused = rate_limit_errors(&request.over);
            self.propose_except_failed(request, refused);
        } else {
            self.start_slow_path(request);
        }
    }

    /// Sends a message that the server created on the sender's behalf. It is not ordered with any connection's
    /// messages, so it waits for none of them and none wait for it.
    pub async fn send_on_behalf(self: &Arc<Self>, sender: UserId, message: Outgoing) -> SendOutcome {
        self.core.sequencer.across_splits(|| self.send_unordered(sender, message.clone())).await
    }

    async fn send_unordered(self: &Arc<Self>, sender: UserId, message: Outgoing) -> SendOutcome {
        let (answer, answered) = oneshot::channel();
        let done = Box::new(move |mut outcomes: Vec<SendOutcome>| drop(answer.send(outcomes.pop())));
        let (origin, messages, over, hashes) = (ConnectionId(0), vec![message], SmallVec::new(), Vec::new());
        let mut request = SendRequest { sender, origin, messages, over, judged: None, hashes, done };
        self.strip_quotes(&mut request);
        request.judged = self.start_before_send_check(sender, &request.messages, &request.over);
        self.open_conversations_and_propose(request).await;
        answered.await.ok().flatten().unwrap_or_else(|| Err(timeout("sending")))
    }

    /// Counts a change to an existing message, such as an edit, against the conversation's message rate limit.
    pub async fn check_rate(&self, conversation: ConversationId) -> Result<(), RequestError> {
        if self.rates.allows(conversation).await { Ok(()) } else { Err(conversation_rate_limit_error()) }
    }

    /// Queues a request if its connection has an earlier request on the slow path. Otherwise returns the request to the
    /// caller.
    fn queue_behind_slow_request(&self, request: SendRequest) -> Option<SendRequest> {
        // This check needs no lock. All of a connection's sends come from a single task, so if one of its earlier
        // requests is on the slow path, this task already sees the increment of `slow_connections`.
        if self.slow_connections.load(Ordering::Acquire) == 0 {
            return Some(request);
        }
        let mut slow = self.slow.lock();
        let Some(queue) = slow.get_mut(&request.origin) else { return Some(request) };
        if (queue.len() as u64) < self.core.limits.requests_in_flight {
            queue.push_back(request);
            return None;
        }
        drop(slow);
        let busy = RequestError::from(sequencer::ProposalError::QueueFull);
        (request.done)(vec![Err(busy); request.messages.len()]);
        None
    }

    fn start_slow_path(self: &Arc<Self>, request: SendRequest) {
        match self.slow.lock().entry(request.origin) {
            // Only a request that belongs to no connection can get here, because a connection's request would already
            // have been added to that connection's queue. The relative order of such requests does not matter.
            Entry::Occupied(mut queue) => return queue.get_mut().push_back(request),
            Entry::Vacant(new) => new.insert(VecDeque::new()),
        };
        self.slow_connections.fetch_add(1, Ordering::Release);
        tokio::spawn(Arc::clone(self).run_slow_path(request));
    }

    /// Processes a connection's queued send requests, starting with `first`, until its queue is empty.
    async fn run_slow_path(self: Arc<Self>, first: SendRequest) {
        let origin = first.origin;
        let mut next = Some(first);
        while let Some(mut request) = next {
            let to = request.messages.iter().map(|message| message.conversation);
            let within_limit: Vec<ConversationId> = to.filter(|to| !request.over.contains(to)).collect();
            request.over.extend(self.rates.count_at_leaders(within_limit).await);
            self.open_conversations_and_propose(request).await;
            next = self.pop_queued_request(origin);
        }
    }

    fn pop_queued_request(&self, origin: ConnectionId) -> Option<SendRequest> {
        let mut slow = self.slow.lock();
        let next = slow.get_mut(&origin).and_then(VecDeque::pop_front);
        if next.is_none() {
            slow.remove(&origin);
            self.slow_connections.fetch_sub(1, Ordering::Release);
        }
        next
    }

    /// Waits for the pre-send hook's verdicts, checks replies, records which media the messages refer to, opens any 1:1
    /// conversations that are not open yet, and then proposes the messages to their shards.
    ///
    /// If a 1:1 conversation can never be opened, its message is still proposed, and the state machine rejects it. That
    /// way the message uses up its position in the send order, and later messages do not wait for it. If opening failed
    /// only temporarily, the message is not proposed. The proposer then rejects later messages in that conversation,
    /// until the client resends them with a higher epoch (the number of its run of ordered sends).
    async fn open_conversations_and_propose(self: &Arc<Self>, request: SendRequest) {
        let request = before_send::await_and_apply_verdicts(request).await;
        let request = self.check_watching_bots(request).await;
        let mut request = self.check_replies(request).await;
        let (done, mut failed) =
            self.media.record_media_references(request.sender, &mut request.messages, request.done).await;
        request.done = done;
        failed.extend(rate_limit_errors(&request.over));
        let named: Vec<ConversationId> =
            direct_conversations_of(&request.messages).filter(|to| !failed.contains_key(to)).collect();
        let not_open = match self.opens.unopened_directs(&self.core, named.iter().copied()).await {
            Ok(not_open) => not_open,
            Err(fault) => {
                failed.extend(named.into_iter().map(|conversation| (conversation, fault.clone())));
                Vec::new()
            }
        };
        for conversation in not_open {
            let Some(ConversationName::Direct(low, high)) = conversation.name() else { continue };
            let peer = if low == request.sender { high } else { low };
            if let Err(fault) = self.opens.open(&self.core, request.sender, peer).await {
                failed.insert(conversation, fault);
            }
        }
        if failed.is_empty() { self.propose(request) } else { self.propose_except_failed(request, failed) }
    }

    /// Proposes a request's messages. If `failed` holds a temporary error for a conversation, the messages to that
    /// conversation are not proposed, and are answered with that error.
    fn propose_except_failed(&self, mut request: SendRequest, failed: HashMap<ConversationId, RequestError>) {
        let causes: Vec<_> = request.messages.iter().map(|m| failed.get(&m.conversation).cloned()).collect();
        let held = causes.iter().map(|cause| cause.clone().filter(|fault| !fault.retry_after.is_zero())).collect();
        let done = request.done;
        request.done = Box::new(move |outcomes: Vec<SendOutcome>| {
            let outcomes = outcomes.into_iter().zip(causes);
            done(outcomes.map(|(outcome, cause)| replace_not_found_with_cause(outcome, cause)).collect());
        });
        self.propose(hold_back(request, held));
    }

    /// Groups the request's messages by shard, and submits one proposal to each of those shards.
    fn propose(&self, request: SendRequest) {
        let SendRequest { sender, origin, messages, hashes, done, .. } = request;
        let Some((first, rest)) = messages.split_first() else { return done(Vec::new()) };
        let table = self.core.sequencer.shard_table();
        let shard = table.owner(first.conversation.bucket());
        if rest.iter().all(|message| table.owner(message.conversation.bucket()) == shard) {
            let reply = |results: ProposalResult| done(results.into_iter().map(to_send_outcome).collect());
            let sends = SendCommands::of_all((sender, origin), messages, &hashes);
            return self.core.shard(shard).propose(sends.into_proposal(reply));
        }
        let count = messages.len();
        let batches = split_by_shard((sender, origin), messages, &hashes, |to| table.owner(to.bucket()));
        let answer = Arc::new(Gathering::new(count, batches.len(), done));
        for ShardBatch { shard, sends, positions } in batches {
            let answer = Arc::clone(&answer);
            let reply = move |results: ProposalResult| answer.add(&positions, results.into_iter().map(to_send_outcome));
            self.core.shard(shard).propose(sends.into_proposal(reply));
        }
    }
}

#[inline(never)]
fn refers_to_media_or_thread(Outgoing { kind, body, .. }: &Outgoing) -> bool {
    !media_of(*kind, body).is_empty() || ThreadedExtras::root_of(*kind, body).is_some()
}

/// Maps each rate-limited conversation to the error its senders get.
fn rate_limit_errors(over: &[ConversationId]) -> HashMap<ConversationId, RequestError> {
    over.iter().map(|conversation| (*conversation, conversation_rate_limit_error())).collect()
}

fn conversation_rate_limit_error() -> RequestError {
    RequestError::later(
        Code::RateLimited,
        "this conversation is over its message rate limit; retry later",
        RATE_RETRY_AFTER,
    )
}

/// Removes message `i` from the request if `held[i]` is an error, which becomes that message's outcome.
fn hold_back(mut request: SendRequest, held: Vec<Option<RequestError>>) -> SendRequest {
    request.messages = drop_failed_items(request.messages, &held);
    request.hashes = drop_failed_items(request.hashes, &held);
    let done = request.done;
    request.done = Box::new(move |outcomes: Vec<SendOutcome>| {
        let mut outcomes = outcomes.into_iter();
        let all = held.into_iter().map(|held| match held {
            Some(fault) => Err(fault),
            None => outcomes.next().unwrap_or_else(|| Err(no_such_conversation())),
        });
        done(all.collect());
    });
    request
}

/// Drops the items that failed: item `i` of `all` is dropped if `held[i]` is an error. An empty `all` gives an empty
/// result.
fn drop_failed_items<T>(all: Vec<T>, held: &[Option<RequestError>]) -> Vec<T> {
    all.into_iter().zip(held).filter(|(_, held)| held.is_none()).map(|(one, _)| one).collect()
}

/// Returns the 1:1 conversations that the messages go to, without consecutive duplicates. Messages rejected by the
/// pre-send hook are skipped, so that they do not create a conversation.
fn direct_conversations_of(messages: &[Outgoing]) -> impl Iterator<Item = ConversationId> {
    let mut previous = ConversationId(0);
    messages.iter().filter(|m| m.kind != RecordKind::NOTE).map(|m| m.conversation).filter(move |&conversation| {
        let repeated = std::mem::replace(&mut previous, conversation) == conversation;
        !repeated && matches!(conversation.name(), Some(ConversationName::Direct(..)))
    })
}

/// Collects the per-message outcomes of a send request that was split into several parts.
pub struct Gathering {
    gathered: Mutex<CollectedOutcomes>,
}

struct CollectedOutcomes {
    outcomes: Vec<SendOutcome>,
    missing_parts: usize,
    done: Option<Done>,
}

impl Gathering {
    /// Creates a collector for the outcomes of a send request that has `messages` messages and was split into `parts`
    /// parts.
    pub fn new(messages: usize, parts: usize, done: Done) -> Gathering {
        // Callers never see this placeholder error. Each message belongs to exactly one part of the request, and that
        // part's result overwrites the placeholder.
        let unanswered =
            || Err(RequestError { code: Code::Internal, message: String::new(), retry_after: Default::default() });
        let outcomes = std::iter::repeat_with(unanswered).take(messages).collect();
        let gathered = CollectedOutcomes { outcomes, missing_parts: parts, done: Some(done) };
        Gathering { gathered: Mutex::new(gathered) }
    }

    /// Stores the outcomes of one part of the request. `positions` holds the indexes of the part's messages in the
    /// request. Adding the last part invokes the callback.
    pub fn add(&self, positions: &[u32], outcomes: impl IntoIterator<Item = SendOutcome>) {
        let mut gathered = self.gathered.lock();
        for (&position, outcome) in positions.iter().zip(outcomes) {
            gathered.outcomes[position as usize] = outcome;
        }
        gathered.missing_parts -= 1;
        if gathered.missing_parts > 0 {
            return;
        }
        let (outcomes, done) = (std::mem::take(&mut gathered.outcomes), gathered.done.take());
        drop(gathered);
        if let Some(done) = done {
            done(outcomes);
        }
    }
}

#[inline(always)]
fn to_send_outcome(result: Result<Outcome, sequencer::ProposalError>) -> SendOutcome {
    match result {
        Ok(Outcome::Sent(stored)) => Ok(stored),
        Ok(Outcome::Refused(refusal)) => Err(refusal.into()),
        Ok(other) => Err(crate::service::account::unexpected_outcome_error(&other)),
        Err(capacity) => Err(capacity.into()),
    }
}

/// If a message's 1:1 conversation could not be created, replaces the message's "not found" outcome with the error
/// (`why`) that prevented the creation.
fn replace_not_found_with_cause(outcome: SendOutcome, why: Option<RequestError>) -> SendOutcome {
    let not_there = |fault: &RequestError| matches!(fault.code, Code::NoSuchConversation | Code::NotMember);
    match (outcome, why) {
        (Err(fault), Some(why)) if not_there(&fault) => Err(why),
        (outcome, _) => outcome,
    }
}
