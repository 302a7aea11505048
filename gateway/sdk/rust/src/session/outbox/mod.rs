//! The client's send logic, without I/O. Messages are sent in submission order, in batches, with several batches in
//! flight. Messages that were not accepted are resent in the same order, with the same ids, in a new epoch.
//!
//! Invariants:
//!
//! - A message gets its final outcome exactly once: either its seq_id or a permanent refusal.
//! - Within a conversation, messages are stored in submission order.
//! - No new message is sent while an earlier message awaits a resend, and no message is resent until all batches in
//!   flight are answered.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use skein_model::Code;
use skein_protocol::frame::{CLIENT_FRAME_BYTES_MAX, HEADER_BYTES};

use crate::{Outgoing, SendOutcome};

/// Size of a `Send` frame, excluding its messages.
const SEND_FRAME_OVERHEAD_BYTES: usize = HEADER_BYTES + 16;

/// Limits on batching.
#[derive(Clone, Copy, Debug)]
pub struct BatchLimits {
    /// Maximum number of messages per batch.
    pub messages_max: usize,
    /// Maximum size of a batch's frame.
    pub frame_bytes_max: usize,
    /// Maximum number of message batches that have been sent and still await the server's response.
    pub in_flight_max: usize,
}

impl Default for BatchLimits {
    fn default() -> BatchLimits {
        BatchLimits { messages_max: 256, frame_bytes_max: CLIENT_FRAME_BYTES_MAX, in_flight_max: 8 }
    }
}

/// A batch of outgoing messages that is sent in one request.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The id by which the caller refers to this batch when it calls [`Outbox::answered`].
    pub id: u64,
    /// The send epoch: a number that the client raises to resume sending after a temporary refusal.
    pub epoch: u32,
    /// The messages of this batch, in the order in which they were submitted.
    pub messages: Vec<Outgoing>,
}

/// The messages that await their final outcome. Each has a caller-supplied value (`T`) that is returned with the
/// outcome.
pub struct Outbox<T> {
    waiting: VecDeque<QueuedMessage<T>>,
    in_flight: BTreeMap<u64, Vec<QueuedMessage<T>>>,
    /// Messages that the server did not accept. They are resent once no batch is in flight.
    to_resend: Vec<QueuedMessage<T>>,
    resume_at_ms: u64,
    /// Maximum number of messages per batch. A `rate_limited` error lowers it until the outbox is empty, because a
    /// batch that exceeds the rate limit would never be accepted.
    batch_messages_max: usize,
    epoch: u32,
    next_position: u64,
    next_batch: u64,
}

struct QueuedMessage<T> {
    position: u64,
    message: Outgoing,
    owner: T,
}

/// A message with its final outcome.
pub struct Settled<T> {
    /// The message as sent.
    pub message: Outgoing,
    /// The value that the caller attached to the message when submitting it, returned unchanged.
    pub owner: T,
    /// The message's final outcome.
    pub outcome: SendOutcome,
}

impl<T> Default for Outbox<T> {
    fn default() -> Outbox<T> {
        Outbox {
            waiting: VecDeque::new(),
            in_flight: BTreeMap::new(),
            to_resend: Vec::new(),
            resume_at_ms: 0,
            batch_messages_max: usize::MAX,
            epoch: 1,
            next_position: 0,
            next_batch: 0,
        }
    }
}

impl<T> Outbox<T> {
    /// Appends a message to the queue.
    pub fn push(&mut self, message: Outgoing, owner: T) {
        if self.is_empty() {
            self.batch_messages_max = usize::MAX;
        }
        self.waiting.push_back(QueuedMessage { position: self.next_position, message, owner });
        self.next_position += 1;
    }

    /// Number of messages that await their final outcome.
    pub fn len(&self) -> usize {
        self.waiting.len() + self.to_resend.len() + self.in_flight.values().map(Vec::len).sum::<usize>()
    }

    /// Whether every message has its final outcome.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.to_resend.is_empty() && self.in_flight.is_empty()
    }

    /// Returns the next batch, if one may be sent now.
    pub fn take_batch(&mut self, limits: BatchLimits, now_ms: u64) -> Option<Batch> {
        if !self.to_resend.is_empty() && self.in_flight.is_empty() {
            self.start_new_send_epoch_and_requeue();
        }
        let blocked = !self.to_resend.is_empty() || self.in_flight.len() >= limits.in_flight_max.max(1);
        if blocked || self.waiting.is_empty() || now_ms < self.resume_at_ms {
            return None;
        }
        let entries = self.dequeue_batch(limits);
        let id = self.next_batch;
        self.next_batch += 1;
        let messages = entries.iter().map(|entry| entry.message.clone()).collect();
        self.in_flight.insert(id, entries);
        Some(Batch { id, epoch: self.epoch, messages })
    }

    /// The values that the caller has attached to the messages of a batch in flight, in order.
    pub(super) fn owners(&self, batch: u64) -> impl Iterator<Item = &T> {
        self.in_flight.get(&batch).into_iter().flatten().map(|entry| &entry.owner)
    }

    /// Returns the time at which the retry delay ends and the next batch may be sent. `None` if no message is waiting
    /// or a batch is still in flight.
    pub fn next_due_ms(&self) -> Option<u64> {
        let waits = self.in_flight.is_empty() && !(self.waiting.is_empty() && self.to_resend.is_empty());
        waits.then_some(self.resume_at_ms)
    }

    /// Handles a batch's response, with one outcome per message. Returns the messages whose outcome is final, in order.
    pub fn answered(&mut self, batch: u64, outcomes: Vec<SendOutcome>, now_ms: u64) -> Vec<Settled<T>> {
        let Some(entries) = self.in_flight.remove(&batch) else { return Vec::new() };
        if outcomes.iter().any(|outcome| matches!(outcome, Err(refusal) if refusal.code() == Some(Code::RateLimited))) {
            self.batch_messages_max = self.batch_messages_max.min(entries.len() / 2);
        }
        let mut settled = Vec::with_capacity(entries.len());
        for (entry, outcome) in entries.into_iter().zip(outcomes) {
            match &outcome {
                Err(refusal) if refusal.is_of_the_moment() => self.schedule_resend(entry, refusal.retry_after, now_ms),
                _ => settled.push(Settled { message: entry.message, owner: entry.owner, outcome }),
            }
        }
        settled
    }

    /// Handles a temporary refusal of a whole batch.
    pub fn postponed(&mut self, batch: u64, retry_after: Duration, now_ms: u64) {
        for entry in self.in_flight.remove(&batch).unwrap_or_default() {
            self.schedule_resend(entry, retry_after, now_ms);
        }
    }

    /// Handles a closed connection. Messages in flight are resent on the next connection. The send epoch (a counter
    /// that is raised for each resend) applies to one connection only.
    pub fn disconnected(&mut self) {
        for entries in std::mem::take(&mut self.in_flight).into_values() {
            self.to_resend.extend(entries);
        }
        self.resume_at_ms = 0;
    }

    /// Abandons all queued messages, and returns the values that the caller attached to them.
    pub fn abandon(&mut self) -> Vec<T> {
        self.disconnected();
        self.to_resend.drain(..).chain(self.waiting.drain(..)).map(|entry| entry.owner).collect()
    }

    fn schedule_resend(&mut self, entry: QueuedMessage<T>, retry_after: Duration, now_ms: u64) {
        self.resume_at_ms = self.resume_at_ms.max(now_ms + retry_after.as_millis() as u64);
        self.to_resend.push(entry);
    }

    /// Increments the epoch number in send requests, which makes the server accept messages again after a refusal.
    /// Moves the refused messages to the front of the queue, in submission order.
    fn start_new_send_epoch_and_requeue(&mut self) {
        self.epoch += 1;
        self.to_resend.sort_unstable_by_key(|entry| entry.position);
        for entry in self.to_resend.drain(..).rev() {
            self.waiting.push_front(entry);
        }
    }

    /// Takes as many waiting messages from the queue as fit in one batch. It always takes at least one, even if that
    /// message is too large. This lets the server refuse the oversized message, so that it does not block the queue
    /// forever.
    fn dequeue_batch(&mut self, limits: BatchLimits) -> Vec<QueuedMessage<T>> {
        let mut bytes = SEND_FRAME_OVERHEAD_BYTES;
        let mut count = 0;
        for entry in self.waiting.iter().take(limits.messages_max.min(self.batch_messages_max).max(1)) {
            bytes += entry.message.wire_bytes_max();
            if count > 0 && bytes > limits.frame_bytes_max {
                break;
            }
            count += 1;
        }
        self.waiting.drain(..count).collect()
    }
}

#[cfg(test)]
mod tests;
