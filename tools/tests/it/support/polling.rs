//! Waits for a condition that no event announces.

use std::time::{Duration, Instant};

use crate::support::test_node::TIMEOUT;

/// Polls `condition` until it holds. `what` describes it in the panic message after a timeout.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
