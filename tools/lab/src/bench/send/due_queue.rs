//! The connections that have a frame to send, ordered by its due time, so that finding one needs no scan of them all.
//!
//! Invariant: a connection is queued at most once.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

pub(super) struct DueQueue {
    by_due_ns: BinaryHeap<Reverse<(u64, usize)>>,
    is_queued: Vec<bool>,
}

impl DueQueue {
    pub(super) fn new(connections: usize) -> DueQueue {
        DueQueue { by_due_ns: BinaryHeap::with_capacity(connections), is_queued: vec![false; connections] }
    }

    /// Adds a connection. One that is queued already keeps its place.
    pub(super) fn push(&mut self, connection: usize, due_ns: u64) {
        if !std::mem::replace(&mut self.is_queued[connection], true) {
            self.by_due_ns.push(Reverse((due_ns, connection)));
        }
    }

    pub(super) fn next_due_ns(&self) -> Option<u64> {
        self.by_due_ns.peek().map(|Reverse((due_ns, _))| *due_ns)
    }

    /// Removes the connection that has been due for longest.
    pub(super) fn pop_due(&mut self, now_ns: u64) -> Option<usize> {
        self.next_due_ns().filter(|due_ns| *due_ns <= now_ns)?;
        let Reverse((_, connection)) = self.by_due_ns.pop()?;
        self.is_queued[connection] = false;
        Some(connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_once_and_in_order_when_they_are_due() {
        let mut queue = DueQueue::new(3);
        for (connection, due_ns) in [(0, 30), (1, 20), (2, 10), (2, 15)] {
            queue.push(connection, due_ns);
        }
        assert_eq!([9, 20, 20, 20].map(|now_ns| queue.pop_due(now_ns)), [None, Some(2), Some(1), None]);
        queue.push(2, 25);
        assert_eq!(queue.next_due_ns(), Some(25));
    }
}
