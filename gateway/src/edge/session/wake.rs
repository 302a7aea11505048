//! Scheduling of wakeups for connections that have output to write.
//!
//! Invariant: a connection with queued output is always woken. Urgent output wakes it either while the log entry is
//! being delivered, or afterwards through the wake queue. Other output wakes it within a second, or is written sooner
//! if urgent output follows.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use fanout::give_way;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::gateway::Gateway;
use crate::edge::connection::{Connection, WakeUrgency};

/// Maximum number of connections woken immediately for one log entry. A large group's remaining connections go through
/// the wake queue, so that the recipient of a 1:1 message does not wait for ten thousand writes.
///
/// When a task yields, Tokio polls it again after at most 61 other tasks, regardless of its place in the worker's run
/// queue. If it woke more tasks than that each time, the run queue would keep growing, until every task waited behind
/// the large group.
const IMMEDIATE_WAKEUPS_MAX: usize = 32;
/// Number of connections woken between two yields to the runtime. This is a trade-off. With a higher value, messages in
/// other conversations wait longer, because each stage of their processing waits for this many socket writes. With 4 or
/// fewer, the last member of a large group waits too long (docs/tuning.md).
const WAKEUPS_PER_YIELD: usize = 6;
/// Maximum delay of output that is not urgent.
const NON_URGENT_DELAY_MAX: Duration = Duration::from_secs(1);

/// The connections whose I/O tasks must be woken, so that they send one log entry's records to their clients.
#[derive(Default)]
pub(super) struct Wakeups {
    woken: usize,
    in_turn: Vec<Arc<Connection>>,
    later: Vec<Arc<Connection>>,
}

impl Wakeups {
    /// Creates a `Wakeups` that wakes no connection immediately. Even connections with urgent output go through the
    /// wake queue.
    pub(super) fn without_immediate_wakeups() -> Wakeups {
        Wakeups { woken: IMMEDIATE_WAKEUPS_MAX, ..Wakeups::default() }
    }

    /// Decides how soon to wake the next connection that has new output. `can_wait` is `true` if that output is not
    /// urgent.
    pub(super) fn next_wakeup_urgency(&self, can_wait: bool) -> WakeUrgency {
        match () {
            () if can_wait => WakeUrgency::Later,
            () if self.woken < IMMEDIATE_WAKEUPS_MAX => WakeUrgency::Now,
            () => WakeUrgency::InTurn,
        }
    }

    /// Wakes the I/O task of a connection that has new output. Depending on the urgency `due`, it is either woken now
    /// or recorded to be woken later.
    pub(super) fn wake_or_defer(&mut self, connection: &Arc<Connection>, due: WakeUrgency) {
        match due {
            WakeUrgency::Never => {}
            WakeUrgency::Later => self.later.push(Arc::clone(connection)),
            WakeUrgency::InTurn => self.in_turn.push(Arc::clone(connection)),
            WakeUrgency::Now => {
                self.woken += 1;
                connection.wake();
            }
        }
    }

    /// Schedules the connection wakeups that were postponed during the delivery of a log entry.
    pub(super) fn finish(self, gateway: &Gateway) {
        let Wakeups { in_turn, later, .. } = self;
        gateway.waking.enqueue_wakeups(in_turn, &gateway.runtime);
        if !later.is_empty() {
            let line = Arc::clone(&gateway.waking);
            gateway.spawn(async move {
                tokio::time::sleep(NON_URGENT_DELAY_MAX).await;
                line.enqueue_wakeups(later, &Handle::current());
            });
        }
    }
}

/// A queue of connections that wait to be woken, a few at a time, to write their output. The deliveries of all log
/// entries share this one queue.
pub(super) struct WakeQueue {
    waiting: Mutex<WakeQueueState>,
}

struct WakeQueueState {
    connections: VecDeque<Arc<Connection>>,
    /// How many more tasks may be started to wake the queued connections.
    lanes: usize,
}

impl WakeQueue {
    /// Creates a wake queue that uses at most half of the runtime's worker threads.
    pub(super) fn new(workers: usize) -> WakeQueue {
        WakeQueue { waiting: Mutex::new(WakeQueueState { connections: VecDeque::new(), lanes: workers.div_ceil(2) }) }
    }

    fn enqueue_wakeups(self: &Arc<WakeQueue>, connections: Vec<Arc<Connection>>, runtime: &Handle) {
        if connections.is_empty() {
            return;
        }
        let mut waiting = self.waiting.lock();
        waiting.connections.extend(connections);
        if waiting.lanes > 0 {
            waiting.lanes -= 1;
            runtime.spawn(Arc::clone(self).wake_all());
        }
    }

    /// Wakes the queued connections, yielding in between so that other tasks can run.
    async fn wake_all(self: Arc<WakeQueue>) {
        let mut woken = 0;
        while let Some(connection) = self.pop_connection() {
            connection.wake();
            woken += 1;
            if woken % WAKEUPS_PER_YIELD == 0 {
                give_way().await;
            }
        }
    }

    /// Pops the next connection to wake. On `None` the calling task must exit: it no longer counts as running, so
    /// another task may be started in its place.
    fn pop_connection(&self) -> Option<Arc<Connection>> {
        let mut waiting = self.waiting.lock();
        let next = waiting.connections.pop_front();
        waiting.lanes += usize::from(next.is_none());
        next
    }
}
