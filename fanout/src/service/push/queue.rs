//! One shard's queue of pending push notifications. It does no I/O, and the caller passes in the time.
//!
//! Invariants:
//!
//! - There is one entry per user and conversation, in which newer messages replace older ones.
//! - Each queue entry has at most one push notification in flight.
//! - [`Queue::finished_log_index`] never reaches the log index of a message whose notification is unfinished.

use std::collections::BTreeSet;

use hashbrown::HashMap;
use logstore::id::{ConversationId, LogIndex, SeqId, TimeMs, UserId};

use crate::outbound::push::PushTarget;

/// Minimum interval between notifications for one user and conversation, so that ten quick messages cause two
/// notifications.
pub(super) const NOTIFICATION_INTERVAL_MIN_MS: u64 = 3000;

/// The key of a queue entry: a user and a conversation.
pub(crate) type QueueKey = (UserId, ConversationId);

/// A push notification that is waiting to be sent. It covers one or more messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PendingPush {
    /// The user to notify, and the conversation that the notification is about.
    pub place: QueueKey,
    /// The seq_id of the newest message that this notification covers.
    pub seq: SeqId,
    /// The seq_id of the oldest message that this notification covers.
    pub oldest: SeqId,
    /// The time at which the newest message covered by this notification was stored.
    pub time: TimeMs,
    /// The index of the log entry that holds the oldest message covered by this notification.
    pub first: LogIndex,
    /// Devices already notified of the newest message.
    pub notified: Vec<PushTarget>,
    /// The number of failed attempts to send this push notification.
    pub tries: u32,
}

impl PendingPush {
    /// Merges two pending pushes. `newer` covers the later messages.
    fn merge_with_newer(self, newer: PendingPush) -> PendingPush {
        PendingPush { first: self.first.min(newer.first), oldest: self.oldest.min(newer.oldest), ..newer }
    }
}

#[derive(Debug, Default)]
struct QueueEntry {
    next: Option<PendingPush>,
    /// While a notification is being sent, the log index of the oldest message that it covers.
    in_flight: Option<LogIndex>,
    due: TimeMs,
    /// If set, a new message makes the notification due at this earlier time instead of at `due`.
    opens: Option<TimeMs>,
}

impl QueueEntry {
    fn oldest_log_index(&self) -> Option<LogIndex> {
        let next = self.next.as_ref().map(|call| call.first);
        self.in_flight.into_iter().chain(next).min()
    }
}

/// The pending notifications of one shard.
#[derive(Debug, Default)]
pub(super) struct Queue {
    places: HashMap<QueueKey, QueueEntry>,
    /// The due times of the queue entries that have no notification being sent.
    due: BTreeSet<(TimeMs, QueueKey)>,
    firsts: BTreeSet<(LogIndex, QueueKey)>,
}

impl Queue {
    /// Adds a pending notification. Its messages must be newer than those already queued for the same user and
    /// conversation.
    pub fn add(&mut self, call: PendingPush, now: TimeMs) {
        self.update_entry(call.place, |waiting, is_new| {
            waiting.due = match waiting.opens.take() {
                Some(opens) => opens.max(now),
                None if is_new => now,
                None => waiting.due,
            };
            waiting.next = Some(match waiting.next.take() {
                Some(older) => older.merge_with_newer(call),
                None => call,
            });
        });
    }

    /// Takes the next due push and marks it as in flight.
    pub fn take(&mut self, now: TimeMs) -> Option<PendingPush> {
        while let Some(&(due, place)) = self.due.first().filter(|(due, _)| *due <= now) {
            debug_assert!(self.places[&place].due == due, "the due-time index must match the queue");
            let mut taken = None;
            self.update_entry(place, |waiting, _| {
                taken = waiting.next.take();
                waiting.in_flight = taken.as_ref().map(|call| call.first);
                waiting.opens = None;
            });
            if taken.is_some() {
                return taken;
            }
        }
        None
    }

    /// Marks the in-flight notification for this user and conversation as finished.
    pub fn done(&mut self, place: QueueKey, now: TimeMs) {
        self.update_entry(place, |waiting, _| {
            waiting.in_flight = None;
            waiting.due = TimeMs(now.0 + NOTIFICATION_INTERVAL_MIN_MS);
        });
    }

    /// Puts a notification that was being sent back in the queue, to be retried at the time `at`.
    pub fn schedule_retry(&mut self, call: PendingPush, at: TimeMs) {
        self.requeue(call, at, None);
    }

    /// Like `schedule_retry`, for a notification that reached only some of the user's devices. The devices that it did
    /// reach must not be held up by the retry. So a notification for a newer message is still due after the usual
    /// minimum interval between notifications.
    pub fn schedule_partial_retry(&mut self, call: PendingPush, at: TimeMs, now: TimeMs) {
        let opens = at.min(TimeMs(now.0 + NOTIFICATION_INTERVAL_MIN_MS));
        let has_newer = self.places.get(&call.place).is_some_and(|waiting| waiting.next.is_some());
        self.requeue(call, if has_newer { opens } else { at }, Some(opens));
    }

    /// Puts a notification that was being processed back in the queue. Whether to send it is decided again at the time
    /// `at`, or as soon as another message arrives.
    pub fn recheck(&mut self, call: PendingPush, at: TimeMs) {
        self.requeue(call, at, Some(TimeMs(0)));
    }

    fn requeue(&mut self, call: PendingPush, at: TimeMs, opens: Option<TimeMs>) {
        self.update_entry(call.place, |waiting, _| {
            let next = match waiting.next.take() {
                Some(newer) => call.merge_with_newer(newer),
                None => call,
            };
            *waiting = QueueEntry { next: Some(next), in_flight: None, due: at, opens };
        });
    }

    /// Makes every waiting entry due at `now`.
    pub fn make_all_due(&mut self, now: TimeMs) {
        for (_, place) in self.due.clone() {
            self.update_entry(place, |waiting, _| (waiting.due, waiting.opens) = (now, None));
        }
    }

    /// The time at which the next entry in the push notification queue is due.
    pub fn next_due(&self) -> Option<TimeMs> {
        self.due.first().map(|(due, _)| *due)
    }

    /// Number of queue entries, including those kept only to enforce `NOTIFICATION_INTERVAL_MIN_MS`.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Returns the log index up to which no notification is pending. `read` is the index up to which the log has been
    /// read.
    pub fn finished_log_index(&self, read: LogIndex) -> LogIndex {
        self.firsts.first().map_or(read, |(first, _)| LogIndex(first.0.saturating_sub(1)).min(read))
    }

    /// Modifies a queue entry and updates the indexes. An entry with nothing left to send is removed once the minimum
    /// interval between notifications has passed.
    fn update_entry(&mut self, place: QueueKey, change: impl FnOnce(&mut QueueEntry, bool)) {
        let is_new = !self.places.contains_key(&place);
        let waiting = self.places.entry(place).or_default();
        self.due.remove(&(waiting.due, place));
        if let Some(first) = waiting.oldest_log_index() {
            self.firsts.remove(&(first, place));
        }
        let was_due = waiting.due;
        change(waiting, is_new);
        match waiting.oldest_log_index() {
            Some(first) => drop(self.firsts.insert((first, place))),
            None if waiting.due == was_due => {
                self.places.remove(&place);
                return;
            }
            None => {}
        }
        if waiting.in_flight.is_none() {
            self.due.insert((waiting.due, place));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pending_push(user: u64, seq: u64, index: u64) -> PendingPush {
        PendingPush {
            place: (UserId(user), ConversationId::group(1)),
            seq: SeqId(seq),
            oldest: SeqId(seq),
            time: TimeMs(0),
            first: LogIndex(index),
            notified: Vec::new(),
            tries: 0,
        }
    }

    #[test]
    fn a_burst_of_ten_messages_causes_two_notifications() {
        let mut queue = Queue::default();
        queue.add(pending_push(1, 1, 11), TimeMs(0));
        let first = queue.take(TimeMs(0)).unwrap();
        (2..=10).for_each(|seq| queue.add(pending_push(1, seq, 10 + seq), TimeMs(1)));
        assert_eq!(queue.take(TimeMs(1)), None, "one is under way");
        queue.done(first.place, TimeMs(5));
        assert_eq!(queue.take(TimeMs(5)), None, "it has just rung");
        assert_eq!(queue.next_due(), Some(TimeMs(5 + NOTIFICATION_INTERVAL_MIN_MS)));
        let second = queue.take(TimeMs(5 + NOTIFICATION_INTERVAL_MIN_MS)).unwrap();
        assert_eq!((second.seq, second.first), (SeqId(10), LogIndex(12)));
        queue.done(second.place, TimeMs(6 + NOTIFICATION_INTERVAL_MIN_MS));
        assert_eq!(queue.take(TimeMs(6 + 2 * NOTIFICATION_INTERVAL_MIN_MS)), None);
        assert_eq!(queue.len(), 0, "who was quiet long enough is forgotten");
    }

    #[test]
    fn a_retry_is_superseded_by_a_newer_message() {
        let mut queue = Queue::default();
        queue.add(pending_push(1, 1, 11), TimeMs(0));
        let failed = queue.take(TimeMs(0)).unwrap();
        queue.add(pending_push(1, 2, 12), TimeMs(0));
        queue.schedule_retry(PendingPush { tries: 1, ..failed }, TimeMs(1000));
        assert_eq!(queue.finished_log_index(LogIndex(20)), LogIndex(10));
        assert_eq!(queue.take(TimeMs(999)), None);
        let next = queue.take(TimeMs(1000)).unwrap();
        assert_eq!((next.seq, next.oldest, next.first, next.tries), (SeqId(2), SeqId(1), LogIndex(11), 0));
    }

    #[test]
    fn a_retry_for_one_device_does_not_delay_newer_messages_for_the_others() {
        let (mut queue, retry) = (Queue::default(), TimeMs(900_000));
        queue.add(pending_push(1, 1, 11), TimeMs(0));
        let first = queue.take(TimeMs(0)).unwrap();
        queue.schedule_partial_retry(first, retry, TimeMs(0));
        assert_eq!(queue.next_due(), Some(retry));
        queue.add(pending_push(1, 2, 12), TimeMs(10));
        assert_eq!(queue.next_due(), Some(TimeMs(NOTIFICATION_INTERVAL_MIN_MS)));
        let second = queue.take(TimeMs(NOTIFICATION_INTERVAL_MIN_MS)).unwrap();
        queue.add(pending_push(1, 3, 13), TimeMs(NOTIFICATION_INTERVAL_MIN_MS));
        queue.schedule_partial_retry(second, retry, TimeMs(NOTIFICATION_INTERVAL_MIN_MS));
        assert_eq!(
            queue.next_due(),
            Some(TimeMs(2 * NOTIFICATION_INTERVAL_MIN_MS)),
            "the message came while the push was in flight"
        );
    }

    #[test]
    fn a_new_message_triggers_a_recheck_of_a_user_who_seemed_online() {
        let mut queue = Queue::default();
        queue.add(pending_push(1, 1, 11), TimeMs(0));
        let judged = queue.take(TimeMs(0)).unwrap();
        queue.recheck(judged, TimeMs(6000));
        assert_eq!(queue.take(TimeMs(10)), None);
        queue.add(pending_push(1, 2, 12), TimeMs(10));
        assert_eq!(queue.take(TimeMs(10)).unwrap().seq, SeqId(2));
    }

    proptest! {
        /// Each step is a (user, event) pair. The log index that the queue reports as finished must stay below that of
        /// every message whose notification is still pending.
        #[test]
        fn the_finished_log_index_stays_below_every_pending_notification(steps in prop::collection::vec((1u64..4, 0u8..4), 1..60)) {
            let (mut queue, mut open, mut in_flight) = (Queue::default(), std::collections::BTreeMap::new(), Vec::new());
            for (at, (user, what)) in steps.into_iter().enumerate() {
                let (index, now) = (at as u64 + 1, TimeMs(at as u64 * 1500));
                match what {
                    0 | 1 => {
                        queue.add(pending_push(user, index, index), now);
                        open.entry(user).or_insert_with(Vec::new).push(index);
                    }
                    2 => in_flight.extend(queue.take(now)),
                    _ => if let Some(call) = in_flight.pop() {
                        if user == 1 {
                            queue.schedule_retry(call, now);
                        } else {
                            open.get_mut(&call.place.0.0).unwrap().retain(|index| *index > call.seq.0);
                            queue.done(call.place, now);
                        }
                    }
                }
                let first = open.values().flatten().min().copied();
                prop_assert_eq!(queue.finished_log_index(LogIndex(index)).0, first.map_or(index, |first| first - 1));
            }
        }
    }

    #[test]
    fn a_push_does_not_wait_for_a_clock_that_was_set_back() {
        let (mut queue, place) = (Queue::default(), (UserId(1), ConversationId::group(1)));
        let (seq, time, now) = (SeqId(1), TimeMs(1 << 40), TimeMs(5));
        let push = PendingPush { place, seq, oldest: seq, time, first: LogIndex(1), notified: Vec::new(), tries: 0 };
        queue.add(push.clone(), time);
        assert_eq!(queue.take(now), None);
        queue.make_all_due(now);
        assert_eq!(queue.take(now), Some(push));
    }
}
