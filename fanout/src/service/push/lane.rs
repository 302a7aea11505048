//! A queue of push notifications, together with those that are being evaluated or sent.
//!
//! Invariant: a lane has its own limit on notifications in flight, so a backlog in one lane delays no other lane.

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use logstore::id::{SeqId, TimeMs};
use sequencer::Woken;

use super::queue::{PendingPush, Queue, QueueKey};

/// The outcome of a pending push.
pub(super) enum PushResult {
    /// The user was notified of the messages up to this seq_id, and no device needs a retry.
    Woken(SeqId),
    /// No notification is needed, for the given reason.
    Left(&'static str),
    Again(PendingPush, TimeMs),
    LookAgain(PendingPush, TimeMs),
}

/// One shard's notifications of one class.
pub(super) struct Lane<'a> {
    pub queue: Queue,
    in_flight: FuturesUnordered<BoxFuture<'a, (QueueKey, PushResult)>>,
    in_flight_max: usize,
}

impl<'a> Lane<'a> {
    pub fn new(in_flight_max: usize) -> Lane<'a> {
        Lane { queue: Queue::default(), in_flight: FuturesUnordered::new(), in_flight_max }
    }

    /// Starts as many due notifications as may be in flight.
    pub fn start_due<F>(&mut self, now: TimeMs, push: impl Fn(PendingPush) -> F)
    where
        F: Future<Output = PushResult> + Send + 'a,
    {
        while self.in_flight.len() < self.in_flight_max {
            let Some(call) = self.queue.take(now) else { return };
            let place = call.place;
            self.in_flight.push(push(call).map(move |result| (place, result)).boxed());
        }
    }

    /// When the next notification can start. `None` if none is waiting, or if one must finish first.
    pub fn next_start(&self) -> Option<TimeMs> {
        self.queue.next_due().filter(|_| self.in_flight.len() < self.in_flight_max)
    }

    /// Waits for the outcome of a notification. Returns `None` at once if none is in flight. Cancel-safe.
    pub async fn next_result(&mut self) -> Option<(QueueKey, PushResult)> {
        self.in_flight.next().await
    }

    /// Finishes or requeues a notification. Returns the member if they were notified.
    pub fn handle_result(&mut self, place: QueueKey, result: PushResult, now: TimeMs) -> Option<Woken> {
        match result {
            PushResult::Woken(seq) => {
                self.finish(place, "pushed", now);
                let (user, conversation) = place;
                return Some(Woken { conversation, user, seq });
            }
            PushResult::Left(why) => self.finish(place, why, now),
            PushResult::Again(call, at) if call.notified.is_empty() => self.queue.schedule_retry(call, at),
            PushResult::Again(call, at) => self.queue.schedule_partial_retry(call, at, now),
            PushResult::LookAgain(call, at) => self.queue.recheck(call, at),
        }
        None
    }

    fn finish(&mut self, place: QueueKey, outcome: &'static str, now: TimeMs) {
        metrics::counter!("skein_push_calls_total", "outcome" => outcome).increment(1);
        self.queue.done(place, now);
    }
}
