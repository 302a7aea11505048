//! When connections that have got something are woken to write it.
//!
//! What always holds: whoever has something queued is woken by the end of the entry, in turn after it, or, if nobody is in a hurry for
//! it, within a second; whatever is queued meanwhile and cannot wait takes it along.

use std::sync::Arc;
use std::time::Duration;

use fanout::give_way;
use tokio::sync::Mutex;

use super::Gateway;
use crate::connection::{Connection, Due};

/// Connections that an entry wakes at once. Of a large group the others follow in turn: whoever has one message to read is not to wait for
/// ten thousand writes. A task that yields is polled again after at most 61 others, wherever it stands in a worker's queue: more than that at a time,
/// and the queue grows until everybody waits behind the crowd.
const WOKEN_AT_ONCE: usize = 32;
/// A message for others waits for so many writes at each step of its way. Fewer gain nothing (benches/README.md).
const WOKEN_IN_A_TURN: usize = 8;
/// How long something waits for company at most.
const PATIENCE: Duration = Duration::from_secs(1);

/// Whose turn it is to wake some. Several entries for large groups take turns: together they wake no more than one would.
pub(super) type Turn = Mutex<()>;

/// Whom an entry has given something.
#[derive(Default)]
pub(super) struct Wakes {
    woken: usize,
    in_turn: Vec<Arc<Connection>>,
    later: Vec<Arc<Connection>>,
}

impl Wakes {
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
        if !in_turn.is_empty() {
            gateway.spawn(wake_in_turn(Arc::clone(&gateway.waking), in_turn));
        }
        if !later.is_empty() {
            let turn = Arc::clone(&gateway.waking);
            gateway.spawn(async move {
                tokio::time::sleep(PATIENCE).await;
                wake_in_turn(turn, later).await;
            });
        }
    }
}

/// Wakes some at a time: what else is ready runs in between.
async fn wake_in_turn(turn: Arc<Turn>, connections: Vec<Arc<Connection>>) {
    for some in connections.chunks(WOKEN_IN_A_TURN) {
        let _mine = turn.lock().await;
        some.iter().for_each(|connection| connection.wake());
        give_way().await;
    }
}
