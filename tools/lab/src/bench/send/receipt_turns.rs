//! Spreads the receivers' receipts over their interval, as independent devices would.
//!
//! Invariant: each connection gets one turn in each interval, and never two at once.

use std::time::Duration;

pub(super) struct ReceiptTurns {
    connections: usize,
    /// With 0, no connection ever gets a turn.
    interval_ns: u128,
    taken: usize,
}

impl ReceiptTurns {
    pub(super) fn new(connections: usize, interval_ms: u64) -> ReceiptTurns {
        ReceiptTurns { connections, interval_ns: u128::from(interval_ms) * 1_000_000, taken: 0 }
    }

    /// Returns the connections whose turns have come since the last call.
    pub(super) fn take(&mut self, elapsed: Duration) -> impl Iterator<Item = usize> + use<> {
        let connections = self.connections;
        let due = (elapsed.as_nanos() * connections as u128).checked_div(self.interval_ns).unwrap_or(0) as usize;
        (std::mem::replace(&mut self.taken, due)..due).take(connections).map(move |turn| turn % connections)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_take_turns_and_a_stall_gives_each_only_one() {
        let mut turns = ReceiptTurns::new(4, 100);
        let taken = [24, 25, 80, 130, 1000].map(|ms| turns.take(Duration::from_millis(ms)).collect::<Vec<_>>());
        assert_eq!(taken, [vec![], vec![0], vec![1, 2], vec![3, 0], vec![1, 2, 3, 0]]);
    }

    #[test]
    fn an_interval_of_zero_gives_no_turn() {
        assert_eq!(ReceiptTurns::new(4, 0).take(Duration::from_secs(1)).count(), 0);
    }
}
