//! When connections that have got something are woken to write it.
//!
//! What always holds: whoever has something queued is woken by the end of the entry, in turn after it, or, if nobody is in a hurry for
//! it, within a second; whatever is queued meanwhile and cannot wait takes it along.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use fanout::give_way;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::Gateway;
use crate::connection::{Connection, Due};

/// Connections that an entry wakes at once. Of a large group the others follow in turn: whoever has one message to read is not to wait for
/// ten thousand writes. A task that yields is polled again after at most 61 others, wherever it stands in a worker's queue: more than that at a time,
/// and the queue grows until everybody waits behind the crowd.
const WOKEN_AT_ONCE: usize = 32;
/// A message for others waits for so many writes at each step of its way. With 4 or fewer the last member waits too long (benches/README.md).
const WOKEN_IN_A_TURN: usize = 6;
/// How long something waits for company at most.
const PATIENCE: Duration = Duration::from_secs(1);

/// Whom an entry has given something.
#[derive(Default)]
pub(super) struct Wakes {
    woken: usize,
    in_turn: Vec<Arc<Connection>>,
    later: Vec<Arc<Connection>>,
}

impl Wakes {
    /// Of an entry that has woken as many at once as it may.
    pub(super) fn in_turn() -> Wakes {
        Wakes { woken: WOKEN_AT_ONCE, ..Wakes::default() }
    }

    /// When the next connection is to be woken for what it gets; `can_wait`: nobody is in a hurry for that.
    pub(super) fn due(&self, can_wait: bool) -> Due {
        match () {
            () if can_wait => Due::Later,
            () if self.woken < WOKEN_AT_ONCE => Due::Now,
            () => Due::InTurn,
        }
    }

    /// A connection has got something.
    pub(super) fn note(&mut self, connection: &Arc<Connection>, due: Due) {
        match due {
            Due::Never => {}
            Due::Later => self.later.push(Arc::clone(connection)),
            Due::InTurn => self.in_turn.push(Arc::clone(connection)),
            Due::Now => {
                self.woken += 1;
                connection.wake();
            }
        }
    }

    /// The entry is given: wakes those who were not woken yet.
    pub(super) fn finish(self, gateway: &Gateway) {
        let Wakes { in_turn, later, .. } = self;
        gateway.waking.join(in_turn, &gateway.runtime);
        if !later.is_empty() {
            let line = Arc::clone(&gateway.waking);
            gateway.spawn(async move {
                tokio::time::sleep(PATIENCE).await;
                line.join(later, &Handle::current());
            });
        }
    }
}

/// Those who are woken in turn, of all entries.
pub(super) struct Line {
    waiting: Mutex<Waiting>,
}

struct Waiting {
    connections: VecDeque<Arc<Connection>>,
    /// So many more tasks may wake them.
    lanes: usize,
}

impl Line {
    /// One that leaves half of the workers to everybody else.
    pub(super) fn new(workers: usize) -> Line {
        Line { waiting: Mutex::new(Waiting { connections: VecDeque::new(), lanes: workers.div_ceil(2) }) }
    }

    fn join(self: &Arc<Line>, connections: Vec<Arc<Connection>>, runtime: &Handle) {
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

    /// What else is ready runs in between.
    async fn wake_all(self: Arc<Line>) {
        let mut woken = 0;
        while let Some(connection) = self.next() {
            connection.wake();
            woken += 1;
            if woken % WOKEN_IN_A_TURN == 0 {
                give_way().await;
            }
        }
    }

    /// Who finds nobody has given his lane back.
    fn next(&self) -> Option<Arc<Connection>> {
        let mut waiting = self.waiting.lock();
        let next = waiting.connections.pop_front();
        waiting.lanes += usize::from(next.is_none());
        next
    }
}
