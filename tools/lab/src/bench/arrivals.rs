//! Send schedule of a load generator.
//!
//! In an open loop, frame k of connection c (of n connections) is due k * n + c intervals after the start, however fast
//! the server responds. Latency is measured from that time, so it includes queueing. In a closed loop, a frame is due
//! whenever the window of unacknowledged frames has room.

/// The schedule on which one connection sends its frames.
#[derive(Clone, Debug)]
pub struct SendSchedule {
    next_ns: u64,
    step_ns: f64,
    count: u64,
    begin_ns: u64,
    end_ns: u64,
}

impl SendSchedule {
    /// Creates an open-loop schedule for connection number `connection`. All `connections` together send
    /// `frames_per_s`.
    pub fn open(frames_per_s: f64, connection: usize, connections: usize, begin_ns: u64, end_ns: u64) -> SendSchedule {
        let interval_ns = 1e9 / frames_per_s;
        let begin_ns = begin_ns + (interval_ns * connection as f64) as u64;
        SendSchedule { next_ns: begin_ns, step_ns: interval_ns * connections as f64, count: 0, begin_ns, end_ns }
    }

    /// Creates a closed-loop schedule, in which the next frame is always due until `end_ns`.
    pub fn closed(begin_ns: u64, end_ns: u64) -> SendSchedule {
        SendSchedule { next_ns: begin_ns, step_ns: 0.0, count: 0, begin_ns, end_ns }
    }

    /// If the next frame is due, advances the schedule and returns the time at which the frame was due. In a closed
    /// loop (a load paced by responses, not by a fixed rate), returns `now_ns`.
    pub fn take(&mut self, now_ns: u64) -> Option<u64> {
        let due_ns = self.next_due(now_ns)?;
        if due_ns > now_ns {
            return None;
        }
        self.count += 1;
        // Compute each due time from the start time, so that rounding errors do not accumulate.
        self.next_ns = self.begin_ns + (self.step_ns * self.count as f64) as u64;
        Some(due_ns)
    }

    /// Returns the time at which the benchmark must send its next frame, or `None` if there are no more to send.
    pub fn next_due(&self, now_ns: u64) -> Option<u64> {
        let due_ns = if self.step_ns == 0.0 { now_ns.max(self.next_ns) } else { self.next_ns };
        (due_ns < self.end_ns).then_some(due_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_loop_keeps_its_due_times_when_polled_late() {
        let mut second = SendSchedule::open(1000.0, 1, 2, 5_000_000, 10_000_000);
        assert_eq!(second.take(5_999_999), None);
        assert_eq!(
            [second.take(9_900_000), second.take(9_900_000), second.take(9_900_000)],
            [Some(6_000_000), Some(8_000_000), None]
        );
        assert_eq!(second.next_due(9_900_000), None, "10 ms is the end");
    }

    #[test]
    fn a_rate_that_does_not_divide_a_second_is_still_met() {
        let mut all = SendSchedule::open(3.0, 0, 1, 0, 1_000_000_000_000);
        assert_eq!(std::iter::from_fn(|| all.take(u64::MAX)).count(), 3000);
    }

    #[test]
    fn a_closed_loop_always_has_a_frame_due_until_the_end_time() {
        let mut all = SendSchedule::closed(10, 20);
        assert_eq!([all.take(5), all.take(12), all.take(12), all.take(20)], [None, Some(12), Some(12), None]);
    }
}
