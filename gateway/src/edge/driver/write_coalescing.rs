//! Lets the output that several shards produce for a busy connection share one socket write.
//!
//! One sync of the journal completes the entries of many shards, and each shard then queues its own acknowledgements and
//! deliveries. A connection that wrote whenever it was woken would make one system call for each of them.
//!
//! Invariant: a write waits only for tasks that can run now, and only once. It never waits for a timer.

use std::pin::pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// A connection is busy if it has written within this time. Any other connection is unlikely to get more output soon.
const BUSY_FOR: Duration = Duration::from_millis(5);
/// Output of this size is written at once, because the cost of the system call is small beside that of the bytes.
const ENOUGH_BYTES: usize = 16 << 10;

/// Decides whether a connection's next write waits for other tasks.
#[derive(Default)]
pub(super) struct WriteCoalescer {
    /// The time of the last write. `None` once the next write has waited, or has no reason to.
    last_write: Option<Instant>,
}

impl WriteCoalescer {
    pub(super) fn record_write(&mut self, now: Instant) {
        self.last_write = Some(now);
    }

    /// Returns `Pending` if the connection's task should let other tasks run before it writes. It is then woken after
    /// them.
    pub(super) fn poll_turn(&mut self, cx: &mut Context<'_>, queued_bytes: impl FnOnce() -> usize) -> Poll<()> {
        if self.should_wait(queued_bytes, Instant::now) {
            pin!(tokio::task::yield_now()).poll(cx)
        } else {
            Poll::Ready(())
        }
    }

    fn should_wait(&mut self, queued_bytes: impl FnOnce() -> usize, now: impl FnOnce() -> Instant) -> bool {
        let Some(last_write) = self.last_write else { return false };
        let queued_bytes = queued_bytes();
        if queued_bytes == 0 {
            return false;
        }
        self.last_write = None;
        queued_bytes < ENOUGH_BYTES && now() - last_write < BUSY_FOR
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_output_of_a_busy_connection_waits_and_only_once() {
        let (start, mut coalescer) = (Instant::now(), WriteCoalescer::default());
        assert!(!coalescer.should_wait(|| 100, || start), "the first write");

        coalescer.record_write(start);
        assert!(!coalescer.should_wait(|| 0, || start), "nothing to write");
        assert!(coalescer.should_wait(|| 100, || start + BUSY_FOR / 2));
        assert!(!coalescer.should_wait(|| 200, || start + BUSY_FOR / 2), "it has waited");

        coalescer.record_write(start);
        assert!(!coalescer.should_wait(|| ENOUGH_BYTES, || start));
        coalescer.record_write(start);
        assert!(!coalescer.should_wait(|| 100, || start + BUSY_FOR));
    }
}
