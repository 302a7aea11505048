//! Resends messages whose outcome is unknown ("left open") after a split, or a shard or core failure. The client gets
//! one response and does not notice the failure.
//!
//! ```text
//!   sent ──▶ in flight ──▶ settled                    durable, or permanently refused
//!                │
//!                └──▶ left open ──▶ all in flight in that conversation is answered ──▶ resent in a new epoch
//! ```
//!
//! These invariants hold per conversation, for as long as the client keeps the same `epoch` number in its send
//! requests:
//!
//! - Messages are forwarded in arrival order. While any message has an unknown outcome, later messages wait behind it.
//! - A message gets its final outcome exactly once: its seq_id, a permanent refusal, or an error that the client must
//!   handle (a full queue, or failures lasting [`RESEND_TIMEOUT`]). After such an error, no message is accepted until
//!   the client raises the `epoch` number in its send requests.
//! - A resent message keeps its `client_msg_id`, so it is stored once whatever happened to earlier attempts.
//!
//! This module does no I/O: the caller passes in outcomes and the time, and gets back actions to perform. As long as
//! nothing fails, each request needs one table entry, with no extra cost per message. Requests that were submitted
//! together ([`super::send_round`]) are one request here.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fanout::service::{Outgoing, SendOutcome};
use fanout::{Code, RequestError};
use hashbrown::HashMap;
use logstore::id::ConversationId;
use smallvec::SmallVec;

use super::pipeline::{SendPipeline, predecessor_failed};

/// How long the gateway keeps resending a conversation's messages before it returns the error to the client. This is
/// longer than a shard needs to elect a new leader.
const RESEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Lower and upper bounds on the retry delay. They override any delay that the error suggests. Within the bounds, the
/// delay is at most the time spent failing so far, so it doubles with each retry. For comparison, a leadership transfer
/// takes milliseconds, and replacing a lost leader takes about a second.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(20);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(200);
/// Maximum number of messages and of bytes in one resent batch. The limits are the same as for a frame from a client.
const BATCH_MESSAGES_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 64 << 10;

/// A send request whose messages can be decoded again when they have to be resent.
pub(super) trait ResendableRequest {
    /// Returns, in order, those of the request's messages that were meant to be forwarded to the shards.
    fn messages(&self) -> Vec<Outgoing>;
}

/// Tracks a connection's send requests until each message has a final outcome, and decides which messages to resend.
pub(super) struct ResendTracker<T> {
    pipeline: SendPipeline,
    numbers: u64,
    requests: HashMap<u64, UnansweredSendRequest<T>>,
    /// Per-message tracking for resends. Present only while some message has an unknown outcome.
    recovery: Option<Box<RecoveryState>>,
}

/// An unanswered request.
struct UnansweredSendRequest<T> {
    request: T,
    /// The request's send epoch: a number that the client raises to resume sending after a temporary refusal.
    epoch: u32,
    count: usize,
    /// The request's messages. This field and the following ones are used only while messages with an unknown outcome
    /// are being resent.
    messages: Vec<Outgoing>,
    outcomes: Vec<Option<SendOutcome>>,
    missing: usize,
}

/// Identifies a message by the number of its send request and its position within that request. These pairs sort in
/// send order.
type MessageIndex = (u64, usize);

#[derive(Default)]
struct RecoveryState {
    lanes: HashMap<ConversationId, RecoveringConversation>,
    /// Number of messages in flight to shards, per conversation.
    in_flight: HashMap<ConversationId, usize>,
    /// The messages in each batch, by batch number. A batch has no entry here if it holds all the messages of one
    /// request and nothing else.
    parts: HashMap<u64, Vec<MessageIndex>>,
}

/// A conversation that has messages with an unknown outcome.
struct RecoveringConversation {
    number: u64,
    /// When the first failure occurred, or when a message was last settled after a resend.
    since: Instant,
    /// Each message waiting to be resent, with its last error, or `None` if it is only queued behind failed messages.
    waiting: BTreeMap<MessageIndex, Option<RequestError>>,
    /// Whether the messages in `waiting` have been resent. Once they have, later messages may be forwarded too.
    is_sent: bool,
}

/// Messages to forward to the core node together, as one batch. It is forwarded after all earlier batches.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    /// The number that identifies this batch of messages in a later call to [`ResendTracker::answered`].
    pub(super) number: u64,
    /// The messages, in send order.
    pub(super) messages: Vec<Outgoing>,
}

/// Identifies a scheduled retry, in which the gateway resends the messages that are waiting to be sent in one
/// conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScheduledResend {
    conversation: ConversationId,
    lane: u64,
}

/// The actions that the caller must take after an event.
pub(super) struct ResendActions<T> {
    /// Send requests whose messages all have a final outcome, and which the caller must now answer.
    pub(super) settled: SmallVec<[(T, Vec<SendOutcome>); 1]>,
    /// Scheduled resends, each with a delay. The caller must pass each to [`ResendTracker::run_resend`] after its delay.
    pub(super) due: Vec<(ScheduledResend, Duration)>,
}

impl<T> Default for ResendTracker<T> {
    fn default() -> ResendTracker<T> {
        ResendTracker { pipeline: SendPipeline::default(), numbers: 0, requests: HashMap::new(), recovery: None }
    }
}

impl<T> Default for ResendActions<T> {
    fn default() -> ResendActions<T> {
        ResendActions { settled: SmallVec::new(), due: Vec::new() }
    }
}

impl<T: ResendableRequest> ResendTracker<T> {
    /// Checks the `epoch` of a send request (a number that the client increases to restart its ordered sends). If the
    /// epoch is new, the gateway stops retrying the previous epoch's messages whose outcome is unknown, and leaves the
    /// client to resend them.
    pub(super) fn enter_epoch(&mut self, epoch: u32) -> Result<ResendActions<T>, RequestError> {
        let mut todo = ResendActions::default();
        if self.pipeline.enter_epoch(epoch)? && self.recovery.is_some() {
            for conversation in self.recovering_conversations() {
                self.abandon_resends(conversation, &mut todo);
            }
            self.end_recovery();
        }
        Ok(todo)
    }

    /// Assigns a message the epoch and sequence number that keep the connection's sends in order. Assigns nothing yet
    /// if the message must wait until earlier failed messages are resent.
    #[inline(always)]
    pub(super) fn assign_position(&mut self, message: &mut Outgoing) -> Result<(), RequestError> {
        let lanes = self.recovery.as_ref().map(|recovery| &recovery.lanes);
        if lanes.and_then(|lanes| lanes.get(&message.conversation)).is_some_and(|lane| !lane.is_sent) {
            return Ok(());
        }
        (message.epoch, message.n) = self.pipeline.next(message.conversation)?;
        Ok(())
    }

    /// Starts tracking a send request. Call `assign_position` for each of its messages first. Messages that must wait
    /// are removed from `messages`. Returns the batch number under which to forward the rest.
    pub(super) fn begin(&mut self, request: T, messages: &mut Vec<Outgoing>) -> u64 {
        let number = self.next_batch_number();
        let (epoch, count) = (self.pipeline.client_epoch(), messages.len());
        let mut open =
            UnansweredSendRequest { request, epoch, count, messages: Vec::new(), outcomes: Vec::new(), missing: count };
        if let Some(recovery) = &mut self.recovery {
            open.store_messages(messages.clone());
            recovery.begin(number, messages);
        }
        self.requests.insert(number, open);
        number
    }

    /// Handles a batch's outcomes, one per message.
    pub(super) fn answered(&mut self, batch: u64, outcomes: Vec<SendOutcome>, now: Instant) -> ResendActions<T> {
        let mut todo = ResendActions::default();
        if self.recovery.is_none() {
            if !outcomes.iter().any(is_temporary) {
                if let Some(open) = self.requests.remove(&batch) {
                    todo.settled.push((open.request, outcomes));
                }
                return todo;
            }
            self.begin_recovery();
        }
        for conversation in self.record_outcomes(batch, outcomes, now, &mut todo) {
            self.resend_or_give_up(conversation, now, &mut todo);
        }
        self.end_recovery();
        todo
    }

    /// Runs a scheduled resend for one conversation. Returns its messages that have no final outcome yet, as batches to
    /// forward to the core node now.
    pub(super) fn run_resend(&mut self, due: ScheduledResend) -> Vec<Batch> {
        let Some(recovery) = &mut self.recovery else { return Vec::new() };
        let lane = recovery.lanes.get_mut(&due.conversation).filter(|lane| lane.number == due.lane && !lane.is_sent);
        let Some(lane) = lane else { return Vec::new() };
        lane.is_sent = true;
        let waiting = std::mem::take(&mut lane.waiting);
        self.pipeline.restart_message_numbering(due.conversation);
        let mut batches: Vec<(Vec<MessageIndex>, Vec<Outgoing>, usize)> = Vec::new();
        for at in waiting.into_keys() {
            let Some(open) = self.requests.get(&at.0) else { continue };
            let mut message = open.messages[at.1].clone();
            let place = self.pipeline.next(message.conversation);
            (message.epoch, message.n) =
                place.expect("a conversation with messages waiting to be resent can always be assigned a position");
            let bytes = message.body.len();
            match batches
                .last_mut()
                .filter(|(ats, _, sum)| ats.len() < BATCH_MESSAGES_MAX && sum + bytes < BATCH_BYTES_MAX)
            {
                Some((ats, messages, sum)) => {
                    ats.push(at);
                    messages.push(message);
                    *sum += bytes;
                }
                None => batches.push((vec![at], vec![message], bytes)),
            }
        }
        batches.into_iter().map(|(ats, messages, _)| self.register_batch(due.conversation, ats, messages)).collect()
    }

    fn register_batch(
        &mut self,
        conversation: ConversationId,
        ats: Vec<MessageIndex>,
        messages: Vec<Outgoing>,
    ) -> Batch {
        let number = self.next_batch_number();
        if let Some(recovery) = &mut self.recovery {
            *recovery.in_flight.entry(conversation).or_default() += ats.len();
            recovery.parts.insert(number, ats);
        }
        Batch { number, messages }
    }

    fn next_batch_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Starts tracking each message of the send requests individually. Called when a message has an unknown outcome and
    /// must be resent.
    fn begin_recovery(&mut self) {
        let mut recovery = Box::<RecoveryState>::default();
        for open in self.requests.values_mut() {
            open.store_messages(open.request.messages());
            for message in &open.messages {
                *recovery.in_flight.entry(message.conversation).or_default() += 1;
            }
        }
        self.recovery = Some(recovery);
    }

    /// Leaves recovery mode, in which each message is tracked individually. Does nothing until every message's outcome
    /// is known and no resend is in flight.
    fn end_recovery(&mut self) {
        if self.recovery.as_ref().is_some_and(|recovery| recovery.lanes.is_empty() && recovery.parts.is_empty()) {
            self.recovery = None;
            self.requests.values_mut().for_each(|open| (open.messages, open.outcomes) = Default::default());
        }
    }

    /// Records the outcomes of a batch, and completes the messages whose outcome is final. Returns the conversations
    /// that have no messages in flight any more.
    fn record_outcomes(
        &mut self,
        batch: u64,
        outcomes: Vec<SendOutcome>,
        now: Instant,
        todo: &mut ResendActions<T>,
    ) -> Vec<ConversationId> {
        let Some(recovery) = &mut self.recovery else { return Vec::new() };
        let ats = recovery.parts.remove(&batch).unwrap_or_else(|| (0..outcomes.len()).map(|at| (batch, at)).collect());
        let mut idle = Vec::new();
        for (at, outcome) in ats.into_iter().zip(outcomes) {
            let Some(open) = self.requests.get(&at.0) else { continue };
            let conversation = open.messages[at.1].conversation;
            let is_current = open.epoch == self.pipeline.client_epoch();
            let Some(recovery) = &mut self.recovery else { continue };
            match outcome {
                Err(fault) if is_current && is_temporary_fault(&fault) => {
                    let number = at.0 << 20 | at.1 as u64;
                    let lane = recovery.lanes.entry(conversation);
                    let lane = lane.or_insert_with(|| RecoveringConversation::new(number, now));
                    lane.is_sent = false;
                    lane.waiting.insert(at, Some(fault));
                }
                outcome => {
                    // A busy conversation always has a message in flight, so its lane outlasts the failure.
                    if let Some(lane) = recovery.lanes.get_mut(&conversation).filter(|lane| lane.is_sent) {
                        lane.since = now;
                    }
                    record_final_outcome(&mut self.requests, at, outcome, todo);
                }
            }
            if recovery.decrement_in_flight(conversation) {
                idle.push(conversation);
            }
        }
        idle
    }

    /// Called once all of a conversation's in-flight messages have a result. Schedules a resend of the messages whose
    /// outcome is unknown, or gives up and returns their errors to the client.
    fn resend_or_give_up(&mut self, conversation: ConversationId, now: Instant, todo: &mut ResendActions<T>) {
        let Some(recovery) = &mut self.recovery else { return };
        let Some(lane) = recovery.lanes.get_mut(&conversation) else { return };
        let after = match lane.waiting.values().next() {
            None => {
                recovery.lanes.remove(&conversation);
                return;
            }
            Some(None) => Some(Duration::ZERO),
            Some(Some(fault)) => {
                let failing = now.saturating_duration_since(lane.since);
                let goes_again =
                    should_resend(fault) && failing < RESEND_TIMEOUT && !self.pipeline.is_blocked(conversation);
                goes_again.then(|| fault.retry_after.min(failing).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX))
            }
        };
        match after {
            Some(after) => {
                lane.is_sent = false;
                todo.due.push((ScheduledResend { conversation, lane: lane.number }, after));
            }
            None => self.abandon_resends(conversation, todo),
        }
    }

    /// Stops resending a conversation's waiting messages, and returns their errors to the client. To resume sending,
    /// the client must raise the epoch number in its send requests.
    fn abandon_resends(&mut self, conversation: ConversationId, todo: &mut ResendActions<T>) {
        self.pipeline.block_conversation(conversation);
        let lane = self.recovery.as_mut().and_then(|recovery| recovery.lanes.remove(&conversation));
        for (at, fault) in lane.map(|lane| lane.waiting).unwrap_or_default() {
            record_final_outcome(&mut self.requests, at, Err(fault.unwrap_or_else(predecessor_failed)), todo);
        }
    }

    fn recovering_conversations(&self) -> Vec<ConversationId> {
        self.recovery.iter().flat_map(|recovery| recovery.lanes.keys().copied()).collect()
    }
}

impl<T> UnansweredSendRequest<T> {
    fn store_messages(&mut self, messages: Vec<Outgoing>) {
        debug_assert_eq!(messages.len(), self.count, "a resent request must have as many messages as the original");
        if self.outcomes.is_empty() {
            self.outcomes = vec![None; messages.len()];
            self.messages = messages;
        }
    }
}

impl RecoveringConversation {
    fn new(number: u64, since: Instant) -> RecoveringConversation {
        RecoveringConversation { number, since, waiting: BTreeMap::new(), is_sent: false }
    }
}

impl RecoveryState {
    /// Starts tracking a request's messages. If a message has no position in the send order yet and its conversation is
    /// waiting for a resend, the message is moved from `messages` to that conversation's queue.
    fn begin(&mut self, request: u64, messages: &mut Vec<Outgoing>) {
        let mut handed_on = Vec::with_capacity(messages.len());
        let mut at = 0;
        messages.retain(|message| {
            let (place, conversation) = ((request, at), message.conversation);
            at += 1;
            match self.lanes.get_mut(&conversation).filter(|_| message.n == 0) {
                Some(lane) => {
                    lane.waiting.insert(place, None);
                    false
                }
                None => {
                    *self.in_flight.entry(conversation).or_default() += 1;
                    handed_on.push(place);
                    true
                }
            }
        });
        if !handed_on.is_empty() && handed_on.len() < at {
            self.parts.insert(request, handed_on);
        }
    }

    /// Counts one of the conversation's in-flight messages as answered. Returns whether the conversation now has no
    /// more messages in flight.
    fn decrement_in_flight(&mut self, conversation: ConversationId) -> bool {
        let Some(left) = self.in_flight.get_mut(&conversation) else { return false };
        *left -= 1;
        let is_last = *left == 0;
        if is_last {
            self.in_flight.remove(&conversation);
        }
        is_last
    }
}

fn record_final_outcome<T>(
    requests: &mut HashMap<u64, UnansweredSendRequest<T>>,
    at: MessageIndex,
    outcome: SendOutcome,
    todo: &mut ResendActions<T>,
) {
    let Some(open) = requests.get_mut(&at.0) else { return };
    debug_assert!(open.outcomes[at.1].is_none(), "a message must get its final outcome only once");
    open.outcomes[at.1] = Some(outcome);
    open.missing -= 1;
    if open.missing == 0
        && let Some(open) = requests.remove(&at.0)
    {
        todo.settled.push((open.request, open.outcomes.into_iter().flatten().collect()));
    }
}

fn is_temporary(outcome: &SendOutcome) -> bool {
    outcome.as_ref().is_err_and(is_temporary_fault)
}

/// Whether a message refused with this error may be accepted on a retry. If so, later messages must not overtake it.
fn is_temporary_fault(fault: &RequestError) -> bool {
    should_resend(fault)
        || fault.is_of_the_moment()
        || matches!(fault.code, Code::Busy | Code::NoSpace | Code::RateLimited | Code::ReadOnly | Code::ClockSkew)
}

/// Whether the gateway itself resends a message after this error. It does so if the outcome of this message, or of the
/// message before it, is unknown. After a backpressure error, retrying is left to the client, which can wait longer and
/// send less.
fn should_resend(fault: &RequestError) -> bool {
    matches!(fault.code, Code::Draining | Code::Unavailable | Code::Timeout | Code::PredecessorFailed)
}

#[cfg(test)]
mod tests;
