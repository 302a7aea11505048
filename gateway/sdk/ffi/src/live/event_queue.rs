//! The events that wait for the readers of event streams.
//!
//! A full queue does not hold up the client. It notes which messages it has skipped, as one range for each
//! conversation, and is refilled with them from the store. Other events have further room, and beyond that they are
//! only counted.
//!
//! Invariants:
//!
//! - Each message enters a queue once, after all earlier messages of its conversation.
//! - The last connection state that a reader gets is the current one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use skein_client::{ConversationId, Record, SeqId};
use tokio::sync::watch;

use crate::records::ClientEvent;

const ENTRIES_MAX: usize = 2048;
/// A queue of this length takes no more messages, so that a backlog leaves room for events that cannot be read again.
const MESSAGES_MAX: usize = 1024;
/// The number of messages that one refill reads.
pub(crate) const REFILL_MESSAGES_MAX: u32 = 100;

/// An event. A message gets its names only when it is read.
#[derive(Clone)]
pub(crate) enum Entry {
    Message(Arc<Record>),
    Other(Arc<ClientEvent>),
}

/// The queue of one reader.
#[derive(Default)]
pub(crate) struct EventQueue {
    entries: VecDeque<Entry>,
    gaps: BTreeMap<ConversationId, Gap>,
    /// The conversation that was refilled last, so that all take turns.
    last_refilled: ConversationId,
    dropped: i64,
    /// The current connection state, if the queue had no room for it.
    waiting_state: Option<Entry>,
    /// The final event, which waits until all others have been read.
    last_entry: Option<Entry>,
    is_closed: bool,
}

/// The skipped messages of a conversation: those after `after`, up to and including `last`.
#[derive(Clone, Copy)]
pub(crate) struct Gap {
    pub conversation: ConversationId,
    pub after: SeqId,
    last: SeqId,
}

/// The queues of all readers of a client.
#[derive(Default)]
pub(crate) struct EventQueues {
    state: Mutex<QueuesState>,
}

#[derive(Default)]
struct QueuesState {
    open: Vec<Weak<watch::Sender<EventQueue>>>,
    /// A queue that collects events for the first reader.
    early: Option<Arc<watch::Sender<EventQueue>>>,
    last_entry: Option<Entry>,
}

impl From<ClientEvent> for Entry {
    fn from(event: ClientEvent) -> Entry {
        Entry::Other(Arc::new(event))
    }
}

impl EventQueues {
    pub(crate) fn keep_early_events(&self) {
        let queue = self.open();
        self.state.lock().early = Some(queue);
    }

    /// Returns a reader's queue, which gets events until it is dropped.
    pub(crate) fn open(&self) -> Arc<watch::Sender<EventQueue>> {
        let mut state = self.state.lock();
        if let Some(early) = state.early.take() {
            return early;
        }
        let (last_entry, is_closed) = (state.last_entry.clone(), state.last_entry.is_some());
        let queue = Arc::new(watch::Sender::new(EventQueue { last_entry, is_closed, ..EventQueue::default() }));
        state.open.retain(|other| other.strong_count() > 0);
        state.open.push(Arc::downgrade(&queue));
        queue
    }

    pub(crate) fn publish(&self, entry: impl Into<Entry>) {
        let entry: Entry = entry.into();
        self.change_all(|queue| queue.push(entry.clone()));
    }

    /// Reports a restore, after which the server has only the listed conversations, up to the given positions.
    pub(crate) fn publish_restore(&self, keep: &[(ConversationId, SeqId)]) {
        let forks: BTreeMap<ConversationId, SeqId> = keep.iter().copied().collect();
        self.change_all(|queue| queue.push_restore(&forks));
    }

    /// Ends all queues, also those that are opened later, with this event.
    pub(crate) fn close(&self, last: ClientEvent) {
        let last = Entry::from(last);
        let mut state = self.state.lock();
        for queue in state.open.iter().filter_map(Weak::upgrade) {
            queue.send_modify(|queue| (queue.last_entry, queue.is_closed) = (Some(last.clone()), true));
        }
        state.last_entry = Some(last);
    }

    fn change_all(&self, change: impl Fn(&mut EventQueue)) {
        self.state.lock().open.iter().filter_map(Weak::upgrade).for_each(|queue| queue.send_modify(&change));
    }
}

impl EventQueue {
    /// Whether a reader has anything to do.
    pub(crate) fn is_ready(&self) -> bool {
        !self.entries.is_empty() || !self.gaps.is_empty() || self.dropped > 0 || self.is_closed
    }

    /// Whether the final event has been removed.
    pub(crate) fn is_finished(&self) -> bool {
        self.is_closed && self.last_entry.is_none() && self.entries.is_empty()
    }

    /// Returns the first entries, which stay in the queue until [`EventQueue::remove_first`].
    pub(crate) fn first_entries(&mut self, limit: usize) -> Vec<Entry> {
        if self.dropped > 0 && self.entries.len() < ENTRIES_MAX {
            let count = std::mem::take(&mut self.dropped);
            self.entries.push_back(ClientEvent::EventsDropped { count }.into());
        }
        if self.entries.is_empty() && self.gaps.is_empty() {
            self.entries.extend(self.last_entry.take());
        }
        self.entries.iter().take(limit).cloned().collect()
    }

    pub(crate) fn remove_first(&mut self, count: usize) {
        self.entries.drain(..count);
        if self.entries.len() < ENTRIES_MAX {
            self.entries.extend(self.waiting_state.take());
        }
    }

    /// Returns the messages to read from the store, if the queue has room for them.
    pub(crate) fn next_gap(&self) -> Option<Gap> {
        let later = self.gaps.range((Bound::Excluded(self.last_refilled), Bound::Unbounded));
        let (_, gap) = later.chain(&self.gaps).next()?;
        (self.entries.len() + REFILL_MESSAGES_MAX as usize <= MESSAGES_MAX).then_some(*gap)
    }

    /// Adds skipped messages. `page` has the first [`REFILL_MESSAGES_MAX`] stored messages after `gap.after`.
    pub(crate) fn refill(&mut self, gap: Gap, page: Vec<Record>) {
        self.last_refilled = gap.conversation;
        let Some(current) = self.gaps.get_mut(&gap.conversation).filter(|current| current.after == gap.after) else {
            return;
        };
        let page_end = page.get(REFILL_MESSAGES_MAX as usize - 1).map_or(gap.last, |record| record.seq_id);
        let upto = page_end.min(gap.last).min(current.last);
        current.after = upto;
        if upto == current.last {
            self.gaps.remove(&gap.conversation);
        }
        let skipped = page.into_iter().filter(|record| record.seq_id <= upto);
        self.entries.extend(skipped.map(Arc::new).map(Entry::Message));
    }

    fn push(&mut self, entry: Entry) {
        let is_full = self.entries.len() >= ENTRIES_MAX;
        match entry {
            Entry::Message(record) if self.entries.len() >= MESSAGES_MAX || !self.gaps.is_empty() => {
                let (conversation, last) = (record.conversation, record.seq_id);
                let after = SeqId(last.0.saturating_sub(1));
                self.gaps.entry(conversation).or_insert(Gap { conversation, after, last }).last = last;
            }
            Entry::Other(event) if is_full && matches!(*event, ClientEvent::ConnectionChanged { .. }) => {
                self.dropped += i64::from(self.waiting_state.replace(Entry::Other(event)).is_some());
            }
            Entry::Other(_) if is_full => self.dropped += 1,
            entry => self.entries.push_back(entry),
        }
    }

    /// A restore is reported even if the queue is full, because it explains why positions repeat.
    fn push_restore(&mut self, forks: &BTreeMap<ConversationId, SeqId>) {
        self.gaps.retain(|conversation, gap| {
            gap.last = gap.last.min(forks.get(conversation).copied().unwrap_or_default());
            gap.after < gap.last
        });
        let is_repeated =
            matches!(self.entries.back(), Some(Entry::Other(last)) if matches!(**last, ClientEvent::ServerRestored));
        if !is_repeated {
            self.entries.push_back(ClientEvent::ServerRestored.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::ConnectionState;
    use crate::samples::{BOB, text};

    /// Reads a queue to its end, from a store with 1,500 messages in each conversation.
    fn read_all(queue: &mut EventQueue) -> (BTreeMap<ConversationId, Vec<u64>>, Vec<ClientEvent>) {
        let (mut messages, mut others) = (BTreeMap::<ConversationId, Vec<u64>>::new(), Vec::new());
        while !queue.is_finished() {
            if let Some(gap) = queue.next_gap() {
                let stored = (gap.after.0 + 1..=1500).map(|seq| text(gap.conversation, seq, BOB));
                queue.refill(gap, stored.take(REFILL_MESSAGES_MAX as usize).collect());
            }
            assert!(queue.entries.len() <= ENTRIES_MAX + 1);
            let entries = queue.first_entries(64);
            queue.remove_first(entries.len());
            for entry in entries {
                match entry {
                    Entry::Message(record) => messages.entry(record.conversation).or_default().push(record.seq_id.0),
                    Entry::Other(event) => others.push(Arc::unwrap_or_clone(event)),
                }
            }
        }
        (messages, others)
    }

    #[test]
    fn a_late_reader_gets_each_message_once_and_in_order_except_those_lost_in_a_restore() {
        let (queues, groups) = (EventQueues::default(), [1, 2].map(ConversationId::group));
        queues.keep_early_events();
        for seq in 1..=1400 {
            groups.iter().for_each(|&group| queues.publish(Entry::Message(Arc::new(text(group, seq, BOB)))));
        }
        queues.publish(ClientEvent::ConnectionChanged { state: ConnectionState::Online });
        queues.publish_restore(&[(groups[0], SeqId(1400)), (groups[1], SeqId(777))]);
        queues.close(ClientEvent::ConnectionChanged { state: ConnectionState::Suspended });

        let (messages, others) = read_all(&mut queues.open().send_replace(EventQueue::default()));
        assert_eq!(messages[&groups[0]], Vec::from_iter(1..=1400_u64));
        assert_eq!(messages[&groups[1]], Vec::from_iter(1..=777_u64));
        assert!(
            matches!(
                others[..],
                [
                    ClientEvent::ConnectionChanged { state: ConnectionState::Online },
                    ClientEvent::ServerRestored,
                    ClientEvent::ConnectionChanged { state: ConnectionState::Suspended },
                ]
            ),
            "{others:?}"
        );

        let (messages, others) = read_all(&mut queues.open().send_replace(EventQueue::default()));
        assert_eq!((messages.len(), others.len()), (0, 1), "a later reader gets only the final event");
    }

    #[test]
    fn a_full_queue_counts_dropped_events_but_keeps_a_restore_and_the_current_state() {
        let queues = EventQueues::default();
        queues.keep_early_events();
        (0..ENTRIES_MAX + 2).for_each(|_| queues.publish(ClientEvent::MessageSent { queue_id: 1, seq: 1 }));
        queues.publish(ClientEvent::ConnectionChanged { state: ConnectionState::Syncing });
        queues.publish(ClientEvent::ConnectionChanged { state: ConnectionState::Online });
        queues.publish_restore(&[]);
        queues.close(ClientEvent::ConnectionChanged { state: ConnectionState::Suspended });

        let (_, others) = read_all(&mut queues.open().send_replace(EventQueue::default()));
        let last = &others[ENTRIES_MAX..];
        assert!(
            matches!(
                last,
                [
                    ClientEvent::ServerRestored,
                    ClientEvent::ConnectionChanged { state: ConnectionState::Online },
                    ClientEvent::EventsDropped { count: 3 },
                    ClientEvent::ConnectionChanged { state: ConnectionState::Suspended },
                ]
            ),
            "{last:?}"
        );
    }
}
