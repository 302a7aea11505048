//! Records the events of all clients in one history.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use logstore::id::{ClientMsgId, ConversationId, SeqId, UserId};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::history::{EVENTS_MAX, Event, Fault, History, Op};

/// Collects the events and faults of a run. Shared by all clients and the fault injector.
pub struct Recorder {
    began: Instant,
    history: Mutex<History>,
    is_full: AtomicBool,
    disturbances: AtomicU64,
    /// The number of active faults that may disrupt requests at any moment, not only when they start and end.
    ongoing_disruptions: AtomicU64,
    connections: AtomicU64,
    failed_sends: AtomicU64,
    faults: watch::Sender<()>,
}

impl Recorder {
    /// Creates a recorder whose clock starts now.
    pub fn new(shards: u16, splits: u16) -> Recorder {
        Recorder {
            began: Instant::now(),
            history: Mutex::new(History { shards, splits, ..History::default() }),
            is_full: AtomicBool::new(false),
            disturbances: AtomicU64::new(0),
            ongoing_disruptions: AtomicU64::new(0),
            connections: AtomicU64::new(0),
            failed_sends: AtomicU64::new(0),
            faults: watch::Sender::new(()),
        }
    }

    /// Returns the time since the run began.
    pub fn now_ns(&self) -> u64 {
        self.ns_at(Instant::now())
    }

    /// Returns the value of [`Recorder::now_ns`] at `moment`.
    pub fn ns_at(&self, moment: Instant) -> u64 {
        moment.saturating_duration_since(self.began).as_nanos() as u64
    }

    /// Adds an event to the run's history, with the current time as its timestamp.
    pub fn note(&self, user: UserId, conversation: ConversationId, id: ClientMsgId, seq_id: SeqId, op: Op) {
        let mut history = self.history.lock();
        if history.events.len() >= EVENTS_MAX {
            // The event limit is reached. Mark the history as incomplete, because it cannot be checked with events
            // missing.
            return self.is_full.store(true, Ordering::Relaxed);
        }
        let t_ns = self.now_ns();
        history.events.push(Event { t_ns, user, conversation, client_msg_id: id, seq_id, op });
    }

    /// Counts a message that the client library failed to send, although its sender was a member.
    pub fn record_failed_send(&self, why: &dyn std::fmt::Display) {
        if self.failed_sends.fetch_add(1, Ordering::Relaxed) == 0 {
            eprintln!("torture: a send failed (only the first failure is printed): {why}");
        }
    }

    /// Returns the number of failed sends.
    pub fn failed_sends(&self) -> u64 {
        self.failed_sends.load(Ordering::Relaxed)
    }

    /// Allocates the id of a new connection, counting from 1.
    pub fn next_connection(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Notifies the probe clients that a fault is now in effect.
    pub fn notify_fault_active(&self) {
        self.faults.send_replace(());
    }

    /// Returns a receiver through which a probing client is notified of injected faults.
    pub fn faults(&self) -> watch::Receiver<()> {
        self.faults.subscribe()
    }

    /// The shard of a conversation.
    pub fn shard_of(&self, conversation: ConversationId) -> u16 {
        self.history.lock().shard_of(conversation)
    }

    /// Returns the number of shards that the cluster has after all planned splits.
    pub fn shards(&self) -> u16 {
        let history = self.history.lock();
        history.shards + history.splits
    }

    /// Records a fault. Faults are kept in the order in which they began.
    pub fn record_fault(&self, fault: Fault) {
        let faults = &mut self.history.lock().faults;
        faults.insert(faults.partition_point(|other| other.from_ns <= fault.from_ns), fault);
    }

    /// Records the time at which the test clients are started.
    pub fn begin_load(&self) {
        self.history.lock().begin_ns = self.now_ns();
    }

    /// Records the time at which the test clients stopped generating load.
    pub fn end_load(&self) {
        self.history.lock().end_ns = self.now_ns();
    }

    /// Records that a fault started or ended. Messages that are in flight at that moment may be sent twice.
    pub fn record_disruption(&self) {
        self.disturbances.fetch_add(1, Ordering::SeqCst);
    }

    /// Injects a fault by awaiting `fault`, and records that any message may be sent twice while the fault lasts.
    pub async fn disrupting<T>(&self, fault: impl Future<Output = T>) -> T {
        self.ongoing_disruptions.fetch_add(1, Ordering::SeqCst);
        let outcome = fault.await;
        self.record_disruption();
        self.ongoing_disruptions.fetch_sub(1, Ordering::SeqCst);
        outcome
    }

    /// Returns how many times an injected fault has started or ended. A message's refusal is final only if this count
    /// has not changed since the message was sent. Otherwise an earlier attempt may still be in flight.
    pub fn disruption_count(&self) -> u64 {
        if self.ongoing_disruptions.load(Ordering::SeqCst) > 0 {
            self.record_disruption();
        }
        self.disturbances.load(Ordering::SeqCst)
    }

    /// Returns the number of recorded events, or `None` if the history exceeded its event limit.
    pub fn event_count(&self) -> Option<usize> {
        (!self.is_full.load(Ordering::Relaxed)).then(|| self.history.lock().events.len())
    }

    /// Removes the recorded event history from the recorder and returns it.
    pub fn take(&self) -> History {
        std::mem::take(&mut *self.history.lock())
    }
}
