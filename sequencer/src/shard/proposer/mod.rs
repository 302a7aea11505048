//! A shard's proposer: batches queued commands into entries while this node is the leader. One task per shard does the
//! work ([`task`]); this file is its queue and handle.
//!
//! Invariants:
//!
//! - Proposals keep their order.
//! - If the queue is full, a proposal is refused immediately instead of waiting. It is never refused for lack of
//!   capacity once any of its commands is in an entry.
//! - At most `entries_in_flight` log entries are submitted to Raft and still unanswered at any time.
//! - Every proposal is answered exactly once.

mod entry;
mod hold;
mod id_lookup;
mod in_flight;
pub(super) mod lookup_limit;
mod member_lookup;
mod pacer;
mod pause;
mod pending;
mod pipeline;
mod plaintext;
mod reads;
mod receipts;
pub(crate) mod reply;
mod task;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use logstore::id::{ConnectionId, ConversationId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::shard::admission::AdmissionGate;
use crate::shard::proposer::id_lookup::IdLookupResult;
use crate::shard::proposer::member_lookup::MemberLookupResult;
use crate::shard::proposer::pending::QueueQuotaUsage;
use crate::shard::proposer::reply::ProposalCallback;
use crate::{Command, MessageName, PipelineSlot, Proposal, ProposalError, encoded_len};

pub(crate) use pacer::EntryPacer;
pub use pause::Pause;
pub(crate) use task::ProposerTask;

/// The number of closed connections that may be reported before an idle proposer task is woken to discard their state.
const PENDING_EVENTS_MAX: usize = 1024;

/// The size limits of one proposer's queue and entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProposerLimits {
    pub(crate) entry_bytes_max: usize,
    pub(crate) entries_in_flight: usize,
    pub(crate) queue_commands_max: usize,
    pub(crate) queue_bytes_max: usize,
    /// Client commands are refused while more than this many bytes of entries are not yet in segment files.
    pub(crate) unsealed_bytes_max: u64,
}

/// The handle through which proposals are queued.
pub(crate) struct Proposer {
    limits: ProposerLimits,
    queue: Mutex<ProposalQueue>,
    /// The number of queued commands. Shared with the Raft replication stream, which expects another entry soon while
    /// this is nonzero.
    queued_commands: Arc<AtomicUsize>,
    queued_bytes: AtomicUsize,
    in_flight: AtomicUsize,
    /// Throttles messages while memory is short.
    pub(crate) admission: AdmissionGate,
    /// Whether the task sleeps because there is nothing to propose.
    idle: AtomicBool,
    is_on_hold: AtomicBool,
    wake: Notify,
    news: Mutex<Vec<ProposerEvent>>,
    refused: metrics::Counter,
    /// The error that proposals receive after the proposer has been closed.
    closed: ProposalError,
}

#[derive(Default)]
struct ProposalQueue {
    waiting: VecDeque<QueuedProposal>,
    closed: bool,
}

/// A queued proposal, with the number of bytes that it adds to the queue's size for the purpose of the queue limit.
struct QueuedProposal {
    commands: Vec<Command>,
    slots: Vec<PipelineSlot>,
    reply: ProposalCallback,
    bytes: usize,
}

/// Events that the proposer's task must process before it accepts another message.
enum ProposerEvent {
    /// A message now has its final outcome: it can no longer be refused with a temporary error.
    Decided(PipelineSlot, ConversationId),
    /// The client's send epoch (a numbered sequence of sends that must stay in order) has ended. Any further message
    /// from that epoch must be refused.
    Ended(PipelineSlot, ConversationId),
    /// The client connection with this id has closed.
    Closed(ConnectionId),
    /// The search of the segment files for an earlier use of an old message id has finished.
    LookedUp(MessageName, Result<IdLookupResult, ProposalError>),
    /// The lookup of member data that a group change was waiting for has finished.
    FoundOfChange(MessageName, Result<MemberLookupResult, ProposalError>),
    /// A conversation's row has been read from disk, to learn whether it is encrypted.
    ReadEncryption(ConversationId, Result<bool, ProposalError>),
}

impl Proposer {
    /// Creates a proposer that accepts proposals. A [`ProposerTask`] must be run to process them.
    pub(crate) fn new(limits: ProposerLimits, queued_commands: Arc<AtomicUsize>) -> Arc<Proposer> {
        Proposer::with_closed_error(limits, queued_commands, ProposalError::NotLeading)
    }

    /// Creates a proposer that refuses every proposal because the node is read-only.
    pub(crate) fn read_only() -> Arc<Proposer> {
        let limits = ProposerLimits {
            entry_bytes_max: 0,
            entries_in_flight: 0,
            queue_commands_max: usize::MAX,
            queue_bytes_max: usize::MAX,
            unsealed_bytes_max: u64::MAX,
        };
        let proposer = Proposer::with_closed_error(limits, Arc::default(), ProposalError::ReadOnly);
        proposer.close();
        proposer
    }

    fn with_closed_error(
        limits: ProposerLimits,
        queued_commands: Arc<AtomicUsize>,
        closed: ProposalError,
    ) -> Arc<Proposer> {
        Arc::new(Proposer {
            limits,
            closed,
            queue: Mutex::default(),
            queued_commands,
            queued_bytes: AtomicUsize::new(0),
            in_flight: AtomicUsize::new(0),
            admission: AdmissionGate::default(),
            idle: AtomicBool::new(false),
            is_on_hold: AtomicBool::new(false),
            wake: Notify::new(),
            news: Mutex::default(),
            refused: metrics::counter!("skein_proposals_refused_total"),
        })
    }

    /// Maximum bytes of a shard's entries that are not yet in segment files.
    pub(crate) fn unsealed_bytes_max(&self) -> u64 {
        self.limits.unsealed_bytes_max
    }

    /// Total bytes of the queued commands.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued_bytes.load(Ordering::Relaxed)
    }

    /// Queues a proposal, or refuses it at once.
    pub(crate) fn propose(&self, proposal: Proposal) {
        let Proposal { commands, pipeline, reply } = proposal;
        let reply = ProposalCallback::new(reply, commands.len());
        if commands.is_empty() {
            return reply.send(Vec::new());
        }
        if !self.admission.admits(&commands) {
            self.refused.increment(1);
            return reply.refuse(ProposalError::QueueFull);
        }
        let bytes = commands.iter().map(encoded_len).sum();
        if !self.reserve_queue_capacity(commands.len(), bytes) {
            self.refused.increment(1);
            return reply.refuse(ProposalError::QueueFull);
        }
        let refused = self.queue.lock().push(QueuedProposal { commands, slots: pipeline, reply, bytes });
        match refused {
            Some(queued) => {
                self.release_queue_capacity(QueueQuotaUsage { commands: queued.commands.len(), bytes: queued.bytes });
                queued.reply.refuse(self.closed);
            }
            None => self.wake_if_idle(),
        }
    }

    /// Tells the proposer task that a connection has closed. When the task next runs, it forgets which messages it
    /// expected next from that connection.
    pub(crate) fn forget(&self, connection: ConnectionId) {
        let waiting = {
            let mut news = self.news.lock();
            news.push(ProposerEvent::Closed(connection));
            news.len()
        };
        if waiting >= PENDING_EVENTS_MAX {
            self.wake_if_idle();
        }
    }

    /// Refuses all later proposals. The proposer task ends when no entry is in flight.
    pub(crate) fn close(&self) {
        self.queue.lock().closed = true;
        self.wake.notify_one();
    }

    /// Whether the proposer is closed and refuses all proposals.
    pub(crate) fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }

    /// Waits until none of this proposer's log entries is in flight.
    async fn wait_for_in_flight_entries(&self) {
        while self.in_flight.load(Ordering::SeqCst) > 0 {
            self.wake.notified().await;
        }
    }

    fn reserve_queue_capacity(&self, commands: usize, bytes: usize) -> bool {
        let queued_commands = self.queued_commands.fetch_add(commands, Ordering::Relaxed) + commands;
        let queued_bytes = self.queued_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let fits = queued_commands <= self.limits.queue_commands_max && queued_bytes <= self.limits.queue_bytes_max;
        if !fits {
            self.release_queue_capacity(QueueQuotaUsage { commands, bytes });
        }
        fits
    }

    fn release_queue_capacity(&self, counted: QueueQuotaUsage) {
        self.queued_commands.fetch_sub(counted.commands, Ordering::Relaxed);
        self.queued_bytes.fetch_sub(counted.bytes, Ordering::Relaxed);
    }

    /// Wakes the proposer's task only if it is idle. When the task is busy or waiting for a log entry, it checks the
    /// proposal queue by itself.
    fn wake_if_idle(&self) {
        if self.idle.swap(false, Ordering::SeqCst) {
            self.wake.notify_one();
        }
    }

    /// Records that an entry is no longer in flight. An idle task is not waiting for that, and is not woken.
    fn finish_entry(&self) {
        // The task clears `idle` before it reads `in_flight`, so it either sees the new count or is woken.
        self.in_flight.fetch_sub(1, Ordering::SeqCst);
        if !self.idle.load(Ordering::SeqCst) {
            self.wake.notify_one();
        }
    }

    /// Passes events to the task, and wakes it even if it is idle, because they may release commands that it holds back.
    fn notify_task(&self, news: impl IntoIterator<Item = ProposerEvent>) {
        self.news.lock().extend(news);
        self.wake.notify_one();
    }
}

impl ProposalQueue {
    /// Queues the proposal. If the queue is closed, hands the proposal back to the caller.
    fn push(&mut self, queued: QueuedProposal) -> Option<QueuedProposal> {
        if self.closed {
            return Some(queued);
        }
        self.waiting.push_back(queued);
        None
    }
}

#[cfg(test)]
mod tests;
