//! Concurrency limit for signing and signature verification.
//!
//! Invariant: a fixed number of signature operations run at once, and the next starts only after other ready tasks have
//! run. Thousands of clients reconnect together when a gateway dies. If each client's token were verified immediately,
//! all those verifications would run before the next chat message is handled.

use std::pin::pin;
use std::time::Duration;

use fanout::give_way;
use tokio::sync::Semaphore;

/// Default number of concurrent signature checks. On a machine with few CPU cores, a higher number would be no faster.
/// On one with many cores, this number allows about 20,000 checks per second.
const DEFAULT_PERMITS: usize = 2;
/// How long to hold a concurrency permit while another node verifies a token. A slower response means that the node is
/// distant or down, not busy verifying, so the permit is released. Timers round this duration up.
const REMOTE_CHECK_PERMIT_TIMEOUT: Duration = Duration::from_millis(1);

/// Limits how many signing or verification operations a component runs at once.
pub(crate) struct Throttle(Semaphore);

impl Default for Throttle {
    fn default() -> Throttle {
        Throttle::new(DEFAULT_PERMITS)
    }
}

impl Throttle {
    /// Creates a throttle that runs at most `at_once` signature operations concurrently.
    pub(crate) fn new(at_once: usize) -> Throttle {
        Throttle(Semaphore::new(at_once))
    }

    /// Runs a synchronous check once a permit is free, and holds the permit for the whole check.
    pub(crate) async fn run<T>(&self, check: impl FnOnce() -> T) -> T {
        let turn = self.0.acquire().await;
        let checked = check();
        give_way().await;
        drop(turn);
        checked
    }

    /// Waits for a permit, then asks another node to verify a token. Releases the permit when the response arrives or
    /// after [`REMOTE_CHECK_PERMIT_TIMEOUT`].
    pub(crate) async fn throttle_remote_token_check<F: Future>(&self, check: impl FnOnce() -> F) -> F::Output {
        let turn = self.0.acquire().await;
        let mut check = pin!(check());
        let soon = tokio::time::timeout(REMOTE_CHECK_PERMIT_TIMEOUT, &mut check).await;
        drop(turn);
        match soon {
            Ok(checked) => checked,
            Err(_) => check.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_burst_of_signature_checks_does_not_starve_other_tasks() {
        let (turns, checked) = (Arc::new(Throttle::default()), Arc::new(AtomicUsize::new(0)));
        let checks: Vec<_> = (0..100)
            .map(|_| {
                let (turns, checked) = (turns.clone(), checked.clone());
                tokio::spawn(async move { turns.run(|| checked.fetch_add(1, Ordering::Relaxed)).await })
            })
            .collect();
        // This task is spawned after all the checks and waits for nothing. It reports how many checks ran before it got
        // a turn.
        let before = tokio::spawn({
            let checked = checked.clone();
            async move { checked.load(Ordering::Relaxed) }
        });
        assert!(before.await.unwrap() <= DEFAULT_PERMITS);
        for check in checks {
            check.await.unwrap();
        }
        assert_eq!(checked.load(Ordering::Relaxed), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unanswered_check_delays_the_next_only_briefly() {
        let (turns, began) = (Throttle::new(1), tokio::time::Instant::now());
        let (tell, told) = tokio::sync::oneshot::channel();
        // The first check completes only after the second check has acquired a permit.
        let (waited, _) = tokio::join!(
            turns.throttle_remote_token_check(|| told),
            turns.throttle_remote_token_check(|| async { tell.send(began.elapsed()) })
        );
        assert!(waited.unwrap() >= REMOTE_CHECK_PERMIT_TIMEOUT);
    }
}
