//! Tracks how many members have received each record of a group, and when the last member received it.

use super::plan::{ConnectProgress, CrowdReport};
use crate::bench::send::plan::Window;
use crate::load::latency::{Latency, Percentiles};

/// Maximum number of records to track. A record further than this from the run's first record cannot belong to the run.
pub const RECORDS_MAX: u64 = 1 << 24;

/// Delivery progress of one record across the simulated clients.
#[derive(Clone, Copy, Debug, Default)]
struct RecordProgress {
    members: usize,
    due_ns: u64,
    last_ns: u64,
}

/// Tracks the delivery of every record of a benchmark run.
pub struct DeliveryTracker {
    members: usize,
    progress: Vec<RecordProgress>,
    through: usize,
}

impl DeliveryTracker {
    /// Creates a tracker of message deliveries to a group of `members` members.
    pub fn new(members: usize) -> DeliveryTracker {
        DeliveryTracker { members, progress: Vec::new(), through: 0 }
    }

    /// Counts one delivery of a record. `place` is the record's offset from the group's latest seq_id at the start of
    /// the run. `due_ns` is 0 if this member does not know it.
    pub fn record_delivery(&mut self, place: u64, due_ns: u64, now_ns: u64) {
        if !(1..RECORDS_MAX).contains(&place) {
            return;
        }
        let at = place as usize - 1;
        if at >= self.progress.len() {
            self.progress.resize(at + 1, RecordProgress::default());
        }
        let progress = &mut self.progress[at];
        let (due_ns, last_ns) = (due_ns.max(progress.due_ns), now_ns.max(progress.last_ns));
        *progress = RecordProgress { members: progress.members + 1, due_ns, last_ns };
        while self.progress.get(self.through).is_some_and(|progress| progress.members >= self.members) {
            self.through += 1;
        }
    }

    /// Returns how many consecutive records, from the start of the run, every member has received.
    pub fn fully_delivered(&self) -> u64 {
        self.through as u64
    }

    /// For each record that every member has received (as counted by `fully_delivered`), returns its scheduled send
    /// time and the time at which the last member received it.
    pub fn last(&self) -> Vec<(u64, u64)> {
        self.progress[..self.through].iter().map(|progress| (progress.due_ns, progress.last_ns)).collect()
    }
}

impl CrowdReport {
    /// Merges in another worker's report.
    pub fn add(&mut self, other: CrowdReport) {
        let (all, some) = (&mut self.findings, other.findings);
        all.received += some.received;
        all.duplicates += some.duplicates;
        all.order_violations += some.order_violations;
        all.altered += some.altered;
        all.lost += some.lost;
        self.repeated += other.repeated;
        self.viewers.skipped += other.viewers.skipped;
        self.viewers.essential += other.viewers.essential;
        self.in_window += other.in_window;
        self.receive.extend(other.receive);
        self.last.truncate(other.last.len());
        for (ours, (due_ns, last_ns)) in self.last.iter_mut().zip(other.last) {
            *ours = (due_ns.max(ours.0), last_ns.max(ours.1));
        }
    }

    /// Returns the latency to the last client, of the messages that were scheduled within `window`.
    pub fn last_latency(&self, window: Window) -> Percentiles {
        let mut latency = Latency::new();
        let due = self.last.iter().filter(|(due_ns, _)| window.holds(*due_ns));
        due.for_each(|(due_ns, last_ns)| latency.record(last_ns.saturating_sub(*due_ns)));
        latency.percentiles()
    }
}

impl ConnectProgress {
    /// Adds another worker process's statistics about connecting its clients to these statistics.
    pub fn add(&mut self, other: ConnectProgress) {
        self.members += other.members;
        self.last_ns = self.last_ns.max(other.last_ns);
        self.took.extend(other.took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_complete_when_all_members_have_it_and_its_predecessors() {
        let mut tally = DeliveryTracker::new(2);
        tally.record_delivery(1, 10, 11);
        tally.record_delivery(2, 20, 21);
        tally.record_delivery(2, 20, 29);
        assert_eq!((tally.fully_delivered(), tally.last()), (0, vec![]));
        tally.record_delivery(1, 10, 31);
        assert_eq!((tally.fully_delivered(), tally.last()), (2, vec![(10, 31), (20, 29)]));
        tally.record_delivery(0, 0, 0);
        tally.record_delivery(u64::MAX, 0, 0);
        assert_eq!(tally.fully_delivered(), 2);
    }

    #[test]
    fn the_last_delivery_is_the_latest_across_all_processes() {
        let report = |last: &[(u64, u64)]| CrowdReport { last: last.to_vec(), ..CrowdReport::default() };
        let mut all = report(&[(1, 5), (2, 6), (3, 7)]);
        all.add(report(&[(1, 9), (2, 4)]));
        assert_eq!(all.last, [(1, 9), (2, 6)]);
    }
}
