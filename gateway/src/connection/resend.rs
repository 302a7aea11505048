//! Sends again what a shard or a core that failed has left open, so that its client is answered once and hears nothing of it.
//!
//! ```text
//!   sent ──▶ under way ──▶ settled                    durable, or refused for good
//!                │
//!                └──▶ left open ──▶ all that is under way in that conversation is answered ──▶ sent again, in a new epoch
//! ```
//!
//! What always holds, conversation by conversation, within an epoch that the client chose:
//! - Messages are handed on in the order in which they came. While some are left open, later ones wait behind them.
//! - A message is settled once: with its place, with a refusal for good, or with what the client can do about it (the queue is full;
//!   it has failed for [`PATIENCE`]). Behind one of the last kind nothing is taken before the client begins anew.
//! - What is sent again has its client's id: whatever became of it before, it is stored once.
//!
//! Pure: outcomes and time come in, what to do comes out. As long as nothing fails a request costs an entry in a table, and nothing for
//! each of its messages.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fanout::service::{Outgoing, SendOutcome};
use fanout::{Code, Fault};
use hashbrown::HashMap;
use logstore::id::ConversationId;

use super::pipeline::{Pipeline, predecessor_failed};

/// How long a conversation's messages are sent again before their client is told: longer than a shard is without a leader.
const PATIENCE: Duration = Duration::from_secs(5);
/// Between two attempts, whatever the one that failed proposes. Within these it is no longer than they have been failing, so it doubles: a lead
/// that is handed over is back in milliseconds, one that was lost in a second.
const AGAIN_AFTER_MIN: Duration = Duration::from_millis(20);
const AGAIN_AFTER_MAX: Duration = Duration::from_millis(200);
/// Messages and bytes of one attempt: as of a client's frame.
const BATCH_MESSAGES_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 64 << 10;

/// A client's request, as whoever keeps it can say again.
pub(super) trait Request {
    /// What of it was to be handed on, in order.
    fn messages(&self) -> Vec<Outgoing>;
}

/// What a connection has sent that is not settled.
pub(super) struct Resends<T> {
    pipeline: Pipeline,
    numbers: u64,
    requests: HashMap<u64, Open<T>>,
    /// There while something is left open.
    recovery: Option<Box<Recovery>>,
}

/// A request that is not answered.
struct Open<T> {
    request: T,
    /// Chosen by the client.
    epoch: u32,
    count: usize,
    /// The rest is only known in a recovery.
    messages: Vec<Outgoing>,
    outcomes: Vec<Option<SendOutcome>>,
    missing: usize,
}

/// A message: its request, and its place there. Their order is that of sending.
type At = (u64, usize);

#[derive(Default)]
struct Recovery {
    lanes: HashMap<ConversationId, Lane>,
    /// Messages that are with their shards, by conversation.
    under_way: HashMap<ConversationId, usize>,
    /// Those of batches that are not one whole request.
    parts: HashMap<u64, Vec<At>>,
}

/// A conversation with messages that were left open.
struct Lane {
    number: u64,
    since: Instant,
    /// Each with what became of it last; none: it has waited behind the others.
    waiting: BTreeMap<At, Option<Fault>>,
    /// They are under way again, and later ones may follow.
    is_sent: bool,
}

/// Messages to hand on together, after those handed on before.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    /// Names it in [`Resends::answered`].
    pub(super) number: u64,
    /// In order.
    pub(super) messages: Vec<Outgoing>,
}

/// A conversation whose time comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Due {
    conversation: ConversationId,
    lane: u64,
}

/// What an event asks for.
pub(super) struct Todo<T> {
    /// Requests to answer.
    pub(super) settled: Vec<(T, Vec<SendOutcome>)>,
    /// To be given to [`Resends::again`] after so long.
    pub(super) due: Vec<(Due, Duration)>,
}

impl<T> Default for Resends<T> {
    fn default() -> Resends<T> {
        Resends { pipeline: Pipeline::default(), numbers: 0, requests: HashMap::new(), recovery: None }
    }
}

impl<T> Default for Todo<T> {
    fn default() -> Todo<T> {
        Todo { settled: Vec::new(), due: Vec::new() }
    }
}

impl<T: Request> Resends<T> {
    /// The client sends in this epoch. If it is new, what was left open in the one before is his to send again.
    pub(super) fn enter(&mut self, epoch: u32) -> Result<Todo<T>, Fault> {
        let mut todo = Todo::default();
        if self.pipeline.enter(epoch)? && self.recovery.is_some() {
            for conversation in self.lanes() {
                self.give_up(conversation, &mut todo);
            }
            self.end_recovery();
        }
        Ok(todo)
    }

    /// Gives a message its place in the pipeline; one that has to wait gets none.
    pub(super) fn place(&mut self, message: &mut Outgoing) -> Result<(), Fault> {
        let lanes = self.recovery.as_ref().map(|recovery| &recovery.lanes);
        if lanes.and_then(|lanes| lanes.get(&message.conversation)).is_some_and(|lane| !lane.is_sent) {
            return Ok(());
        }
        (message.epoch, message.n) = self.pipeline.next(message.conversation)?;
        Ok(())
    }

    /// Takes a request with its messages, all placed; those that have to wait are taken out. Returns the number of what is left to
    /// be handed on.
    pub(super) fn begin(&mut self, request: T, messages: &mut Vec<Outgoing>) -> u64 {
        let number = self.number();
        let (epoch, count) = (self.pipeline.chosen(), messages.len());
        let mut open = Open { request, epoch, count, messages: Vec::new(), outcomes: Vec::new(), missing: count };
        if let Some(recovery) = &mut self.recovery {
            open.learn(messages.clone());
            recovery.begin(number, messages);
        }
        self.requests.insert(number, open);
        number
    }

    /// What became of a batch, one outcome a message.
    pub(super) fn answered(&mut self, batch: u64, outcomes: Vec<SendOutcome>, now: Instant) -> Todo<T> {
        let mut todo = Todo::default();
        if self.recovery.is_none() {
            if !outcomes.iter().any(is_of_the_moment) {
                todo.settled.extend(self.requests.remove(&batch).map(|open| (open.request, outcomes)));
                return todo;
            }
            self.begin_recovery();
        }
        for conversation in self.note(batch, outcomes, now, &mut todo) {
            self.decide(conversation, now, &mut todo);
        }
        self.end_recovery();
        todo
    }

    /// The time of a conversation has come: what is left open in it is to be handed on now.
    pub(super) fn again(&mut self, due: Due) -> Vec<Batch> {
        let Some(recovery) = &mut self.recovery else { return Vec::new() };
        let lane = recovery.lanes.get_mut(&due.conversation).filter(|lane| lane.number == due.lane && !lane.is_sent);
        let Some(lane) = lane else { return Vec::new() };
        lane.is_sent = true;
        let waiting = std::mem::take(&mut lane.waiting);
        self.pipeline.begin_again(due.conversation);
        let mut batches: Vec<(Vec<At>, Vec<Outgoing>, usize)> = Vec::new();
        for at in waiting.into_keys() {
            let Some(open) = self.requests.get(&at.0) else { continue };
            let mut message = open.messages[at.1].clone();
            let place = self.pipeline.next(message.conversation);
            (message.epoch, message.n) = place.expect("a conversation has no lane any more once it has ended");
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
        batches.into_iter().map(|(ats, messages, _)| self.hand_on(due.conversation, ats, messages)).collect()
    }

    fn hand_on(&mut self, conversation: ConversationId, ats: Vec<At>, messages: Vec<Outgoing>) -> Batch {
        let number = self.number();
        if let Some(recovery) = &mut self.recovery {
            *recovery.under_way.entry(conversation).or_default() += ats.len();
            recovery.parts.insert(number, ats);
        }
        Batch { number, messages }
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// From now on every message is known by itself.
    fn begin_recovery(&mut self) {
        let mut recovery = Box::<Recovery>::default();
        for open in self.requests.values_mut() {
            open.learn(open.request.messages());
            for message in &open.messages {
                *recovery.under_way.entry(message.conversation).or_default() += 1;
            }
        }
        self.recovery = Some(recovery);
    }

    /// Until nothing is left open and nothing under way that was.
    fn end_recovery(&mut self) {
        if self.recovery.as_ref().is_some_and(|recovery| recovery.lanes.is_empty() && recovery.parts.is_empty()) {
            self.recovery = None;
            self.requests.values_mut().for_each(|open| (open.messages, open.outcomes) = Default::default());
        }
    }

    /// Settles what is settled; returns the conversations of which nothing is under way any more.
    fn note(
        &mut self,
        batch: u64,
        outcomes: Vec<SendOutcome>,
        now: Instant,
        todo: &mut Todo<T>,
    ) -> Vec<ConversationId> {
        let Some(recovery) = &mut self.recovery else { return Vec::new() };
        let ats = recovery.parts.remove(&batch).unwrap_or_else(|| (0..outcomes.len()).map(|at| (batch, at)).collect());
        let mut idle = Vec::new();
        for (at, outcome) in ats.into_iter().zip(outcomes) {
            let Some(open) = self.requests.get(&at.0) else { continue };
            let conversation = open.messages[at.1].conversation;
            let is_current = open.epoch == self.pipeline.chosen();
            let Some(recovery) = &mut self.recovery else { continue };
            match outcome {
                Err(fault) if is_current && is_of_the_moment_fault(&fault) => {
                    let number = at.0 << 20 | at.1 as u64;
                    let lane = recovery.lanes.entry(conversation);
                    let lane = lane.or_insert_with(|| Lane::new(number, now));
                    lane.is_sent = false;
                    lane.waiting.insert(at, Some(fault));
                }
                outcome => settle(&mut self.requests, at, outcome, todo),
            }
            if recovery.has_answered(conversation) {
                idle.push(conversation);
            }
        }
        idle
    }

    /// Everything of a conversation that was under way is answered: what is left open goes again, or back to the client.
    fn decide(&mut self, conversation: ConversationId, now: Instant, todo: &mut Todo<T>) {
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
                let goes_again = is_left_open(fault) && failing < PATIENCE && !self.pipeline.has_ended(conversation);
                goes_again.then(|| fault.retry_after.min(failing).clamp(AGAIN_AFTER_MIN, AGAIN_AFTER_MAX))
            }
        };
        match after {
            Some(after) => {
                lane.is_sent = false;
                todo.due.push((Due { conversation, lane: lane.number }, after));
            }
            None => self.give_up(conversation, todo),
        }
    }

    /// The client hears what became of his messages, and begins anew.
    fn give_up(&mut self, conversation: ConversationId, todo: &mut Todo<T>) {
        self.pipeline.end(conversation);
        let lane = self.recovery.as_mut().and_then(|recovery| recovery.lanes.remove(&conversation));
        for (at, fault) in lane.map(|lane| lane.waiting).unwrap_or_default() {
            settle(&mut self.requests, at, Err(fault.unwrap_or_else(predecessor_failed)), todo);
        }
    }

    fn lanes(&self) -> Vec<ConversationId> {
        self.recovery.iter().flat_map(|recovery| recovery.lanes.keys().copied()).collect()
    }
}

impl<T> Open<T> {
    fn learn(&mut self, messages: Vec<Outgoing>) {
        debug_assert_eq!(messages.len(), self.count, "a request says again what it said");
        if self.outcomes.is_empty() {
            self.outcomes = vec![None; messages.len()];
            self.messages = messages;
        }
    }
}

impl Lane {
    fn new(number: u64, since: Instant) -> Lane {
        Lane { number, since, waiting: BTreeMap::new(), is_sent: false }
    }
}

impl Recovery {
    /// Notes where a request's messages are; those without a place wait in their lanes.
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
                    *self.under_way.entry(conversation).or_default() += 1;
                    handed_on.push(place);
                    true
                }
            }
        });
        if !handed_on.is_empty() && handed_on.len() < at {
            self.parts.insert(request, handed_on);
        }
    }

    /// One message less is under way; whether it was the last of its conversation.
    fn has_answered(&mut self, conversation: ConversationId) -> bool {
        let Some(left) = self.under_way.get_mut(&conversation) else { return false };
        *left -= 1;
        let is_last = *left == 0;
        if is_last {
            self.under_way.remove(&conversation);
        }
        is_last
    }
}

fn settle<T>(requests: &mut HashMap<u64, Open<T>>, at: At, outcome: SendOutcome, todo: &mut Todo<T>) {
    let Some(open) = requests.get_mut(&at.0) else { return };
    debug_assert!(open.outcomes[at.1].is_none(), "a message is settled once");
    open.outcomes[at.1] = Some(outcome);
    open.missing -= 1;
    if open.missing == 0
        && let Some(open) = requests.remove(&at.0)
    {
        todo.settled.push((open.request, open.outcomes.into_iter().flatten().collect()));
    }
}

fn is_of_the_moment(outcome: &SendOutcome) -> bool {
    outcome.as_ref().is_err_and(is_of_the_moment_fault)
}

/// Whether a message may be taken later, so that nothing may follow it now.
fn is_of_the_moment_fault(fault: &Fault) -> bool {
    is_left_open(fault)
        || fault.is_of_the_moment()
        || matches!(fault.code, Code::Busy | Code::NoSpace | Code::RateLimited | Code::ReadOnly | Code::ClockSkew)
}

/// Whether sending again is ours: nobody knows what became of it, or of the one before it. Where there is no room it is the client's,
/// who can wait for longer and send less.
fn is_left_open(fault: &Fault) -> bool {
    matches!(fault.code, Code::Draining | Code::Unavailable | Code::Timeout | Code::PredecessorFailed)
}

#[cfg(test)]
#[path = "resend_tests.rs"]
mod tests;
