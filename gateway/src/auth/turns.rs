//! Turns of those for whom signatures are checked or made.
//!
//! What always holds: so many are served at once, and the next one after whatever else was ready meanwhile. Thousands come together when a
//! gateway dies; served as they come, each in a task of its own, they would all be ahead of the next message.

use std::pin::pin;
use std::time::Duration;

use fanout::give_way;
use tokio::sync::Semaphore;

/// Checked at once. More would be no faster where cores are few, and where they are many this is some 20,000 a second.
const TURNS: usize = 2;
/// How long a turn is kept for a check that somebody else makes: who is far away, or gone, is not busy with it. Timers round it up.
const KEPT_FOR: Duration = Duration::from_millis(1);

/// Whoever has much to do with signatures keeps one.
pub(crate) struct Turns(Semaphore);

impl Default for Turns {
    fn default() -> Turns {
        Turns::of(TURNS)
    }
}

impl Turns {
    /// So many at once.
    pub(crate) fn of(at_once: usize) -> Turns {
        Turns(Semaphore::new(at_once))
    }

    /// What comes of a check, when it is one's turn. It works and does not wait: a turn is as long as it takes.
    pub(crate) async fn take<T>(&self, check: impl FnOnce() -> T) -> T {
        let turn = self.0.acquire().await;
        let checked = check();
        give_way().await;
        drop(turn);
        checked
    }

    /// What comes of a check that is made elsewhere. It begins when it is one's turn, which ends with the answer, or after [`KEPT_FOR`].
    pub(crate) async fn ask<F: Future>(&self, check: impl FnOnce() -> F) -> F::Output {
        let turn = self.0.acquire().await;
        let mut check = pin!(check());
        let soon = tokio::time::timeout(KEPT_FOR, &mut check).await;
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
    async fn who_only_talks_waits_for_a_few_checks_and_not_for_all() {
        let (turns, checked) = (Arc::new(Turns::default()), Arc::new(AtomicUsize::new(0)));
        let checks: Vec<_> = (0..100)
            .map(|_| {
                let (turns, checked) = (turns.clone(), checked.clone());
                tokio::spawn(async move { turns.take(|| checked.fetch_add(1, Ordering::Relaxed)).await })
            })
            .collect();
        // Came last, and is ready.
        let before = tokio::spawn({
            let checked = checked.clone();
            async move { checked.load(Ordering::Relaxed) }
        });
        assert!(before.await.unwrap() <= TURNS);
        for check in checks {
            check.await.unwrap();
        }
        assert_eq!(checked.load(Ordering::Relaxed), 100);
    }

    #[tokio::test]
    async fn who_is_not_answered_holds_up_the_next_one_for_a_moment_only() {
        let (turns, began) = (Turns::of(1), tokio::time::Instant::now());
        let (tell, told) = tokio::sync::oneshot::channel();
        // The first is answered only when the second has had his turn.
        let (waited, _) = tokio::join!(turns.ask(|| told), turns.ask(|| async { tell.send(began.elapsed()) }));
        assert!(waited.unwrap() >= KEPT_FOR);
    }
}
