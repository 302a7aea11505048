//! Counts the output bytes queued for all of a gateway's connections, and derives each connection's queue limit from
//! that count.
//!
//! Invariants: a connection's queue is counted in multiples of `ACCOUNTING_UNIT_BYTES` and under the connection's lock, so a
//! client that keeps up never causes a write to the shared counter. A connection's bytes are subtracted when it is
//! dropped.

use std::sync::atomic::{AtomicUsize, Ordering};

use fanout::Limits;

use super::lagging::LaggingSet;

/// The granularity of memory accounting. The size of a connection's output queue is rounded down to a multiple of this
/// many bytes.
const ACCOUNTING_UNIT_BYTES: usize = 4 << 10;
/// The reduced limit on each connection's output queue. It applies while the total output queued for all connections
/// exceeds the gateway's budget. A client that keeps reading stays below this limit, even in the busiest group.
const REDUCED_QUEUE_LIMIT_BYTES: usize = 16 << 10;

/// The memory budget for queued output, shared by all connections of a gateway.
pub struct OutputBudget {
    bytes: AtomicUsize,
    /// The part of `bytes` that catch-ups hold outside the queues.
    held_bytes: AtomicUsize,
    bytes_max: usize,
    each_max: usize,
    /// The connections that have fallen behind. No more output is queued for them.
    pub lagging: LaggingSet,
}

/// Output that waits outside a connection's queue. It counts against the budget until this guard is dropped.
pub struct HeldOutput<'a> {
    budget: &'a OutputBudget,
    counted: usize,
}

impl OutputBudget {
    /// Creates a budget with nothing queued.
    pub fn new(limits: &Limits) -> OutputBudget {
        let (bytes_max, each_max) = (limits.outbound_total_bytes as usize, limits.outbound_bytes as usize);
        let (bytes, held_bytes) = (AtomicUsize::new(0), AtomicUsize::new(0));
        OutputBudget { bytes, held_bytes, bytes_max, each_max, lagging: LaggingSet::new() }
    }

    /// Bytes that may be queued for one connection now.
    pub(super) fn queue_limit_bytes(&self) -> usize {
        if self.is_exceeded() { self.each_max.min(REDUCED_QUEUE_LIMIT_BYTES) } else { self.each_max }
    }

    /// Whether all connections together have more output than the budget allows.
    #[inline(always)]
    pub fn is_exceeded(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.bytes_max
    }

    /// Counts `bytes` of a catch-up that are not queued yet.
    pub fn hold(&self, bytes: usize) -> HeldOutput<'_> {
        let mut counted = 0;
        self.count(&mut counted, bytes);
        self.held_bytes.fetch_add(counted, Ordering::Relaxed);
        HeldOutput { budget: self, counted }
    }

    /// Whether catch-ups alone hold more than the budget allows.
    pub fn is_exceeded_by_catch_ups(&self) -> bool {
        self.held_bytes.load(Ordering::Relaxed) > self.bytes_max
    }

    /// Updates the total of bytes queued across all connections, after one connection's queue has changed to `queued`
    /// bytes. `counted` is that connection's current share of the total, and is updated too.
    pub(super) fn count(&self, counted: &mut usize, queued: usize) {
        let whole = queued - queued % ACCOUNTING_UNIT_BYTES;
        if whole != *counted {
            // If the output queue shrank, the difference is negative. It wraps around, so adding it subtracts from the
            // total.
            self.bytes.fetch_add(whole.wrapping_sub(*counted), Ordering::Relaxed);
            *counted = whole;
        }
    }
}

impl Drop for HeldOutput<'_> {
    fn drop(&mut self) {
        self.budget.held_bytes.fetch_sub(self.counted, Ordering::Relaxed);
        self.budget.count(&mut self.counted, 0);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::BytesMut;
    use logstore::id::{ConnectionId, LogIndex};

    use super::*;
    use crate::edge::connection::feed::{Bounds, Feed, FollowUp};
    use crate::edge::connection::handle::Connection;

    fn budget(outbound_total_bytes: u64) -> Arc<OutputBudget> {
        Arc::new(OutputBudget::new(&Limits { outbound_total_bytes, ..Limits::default() }))
    }

    /// Creates a connection that receives live messages from one shard, and has nothing queued.
    fn live_connection(id: u64, budget: &Arc<OutputBudget>) -> Connection {
        let connection = Connection::new(ConnectionId(id), logstore::id::HistoryId(1), Arc::clone(budget));
        connection.update(|shared| {
            let bounds = Bounds::new(&Limits::default());
            let mut feed = Feed::at_positions(ConnectionId(id), &[LogIndex(0)], bounds);
            assert_eq!(feed.begin_round(), [0]);
            let subscription = feed.subscribe(0).unwrap();
            feed.answered(subscription, &[], LogIndex(0), &mut shared.out);
            assert!(feed.begin_round().is_empty());
            shared.feed = Some(Box::new(feed));
        });
        connection.collect(&mut BytesMut::new());
        connection
    }

    /// Queues `bytes` more bytes for the connection, then delivers an entry.
    fn queue_bytes_and_deliver(connection: &Connection, index: u64, bytes: usize) {
        let then = connection.update(|shared| {
            shared.out.extend_from_slice(&vec![0; bytes]);
            let feed = shared.feed.as_mut().unwrap();
            feed.entry(0, sequencer::state::LogPosition::at(LogIndex(index)), std::iter::empty(), &[], &mut shared.out)
        });
        assert_eq!(then, Some(FollowUp::Nothing));
    }

    #[test]
    fn a_slow_reader_is_marked_lagging_sooner_when_the_gateway_budget_is_exceeded() {
        let budget = budget(64 << 10);
        let (slow, other) = (live_connection(1, &budget), live_connection(2, &budget));
        queue_bytes_and_deliver(&slow, 1, 60 << 10);
        queue_bytes_and_deliver(&other, 1, 8 << 10);
        [&slow, &other].iter().for_each(|connection| queue_bytes_and_deliver(connection, 2, 0));

        // Output that the I/O task has picked up stays in memory until it is written to the socket.
        let (mut writing, mut unread) = (BytesMut::new(), BytesMut::new());
        assert!(!slow.collect(&mut writing).catch_up);
        assert_eq!((writing.len(), budget.queue_limit_bytes()), (60 << 10, REDUCED_QUEUE_LIMIT_BYTES));
        writing.clear();
        assert!(slow.collect(&mut writing).catch_up, "the log has what was not queued");
        assert_eq!(budget.queue_limit_bytes(), Limits::default().outbound_bytes as usize);
        assert!(!other.collect(&mut unread).catch_up, "who has little queued is told as before");
    }

    #[test]
    fn a_connection_is_marked_as_lagging_until_it_reads_or_closes() {
        let budget = budget(4 << 10);
        let (reads, goes, other) =
            (live_connection(1, &budget), live_connection(2, &budget), live_connection(3, &budget));
        [&reads, &goes].iter().for_each(|connection| queue_bytes_and_deliver(connection, 1, 20 << 10));
        [&reads, &goes, &other].iter().for_each(|connection| queue_bytes_and_deliver(connection, 2, 0));
        let pull = || [&reads, &goes, &other].map(|connection| budget.lagging.has(connection.id()));
        assert_eq!(pull(), [true, true, false]);
        reads.collect(&mut BytesMut::new());
        assert_eq!(pull(), [true, true, false], "it is taken, not written");
        assert!(reads.collect(&mut BytesMut::new()).catch_up);
        assert_eq!(pull(), [false, true, false]);
        goes.close(None);
        assert!(
            budget.lagging.is_empty() && !budget.lagging.has(goes.id()),
            "the next connection in this slot is not lagging"
        );
    }

    #[test]
    fn a_catch_up_counts_against_the_budget_while_it_is_held() {
        let budget = budget(4 << 10);
        let held = budget.hold(9 << 10);
        assert!(budget.is_exceeded() && budget.is_exceeded_by_catch_ups());
        drop(held);
        assert!(!budget.is_exceeded() && !budget.is_exceeded_by_catch_ups());
    }

    #[test]
    fn a_closed_connection_releases_its_share_of_the_budget() {
        let budget = budget(4 << 10);
        let (one, other) = (live_connection(1, &budget), live_connection(2, &budget));
        [&one, &other].iter().for_each(|connection| queue_bytes_and_deliver(connection, 1, 9 << 10));
        one.mark_closed();
        assert_eq!(budget.queue_limit_bytes(), REDUCED_QUEUE_LIMIT_BYTES);
        drop(other);
        assert_eq!(budget.queue_limit_bytes(), Limits::default().outbound_bytes as usize);
    }
}
