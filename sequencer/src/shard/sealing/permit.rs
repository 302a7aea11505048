//! The node-wide permit for bulk writes. Only one segment is built at a time, to limit the impact on other work.
//!
//! Invariant: writing new entries to a segment (a seal) never waits for a merge of segments to finish. Merges are slow,
//! and nothing waits for them. A seal is urgent: its data stays in memory until it is written, and too much such data
//! stops a shard.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::runtime;

/// How often a merge that has given up the segment build permit tries to get it back. The interval is short compared
/// with writing a new segment, and long compared with one attempt.
const REACQUIRE_INTERVAL: Duration = Duration::from_millis(5);

/// The semaphores that limit a node to building one segment at a time.
#[derive(Clone)]
pub(crate) struct BuildPermits {
    /// A semaphore with one permit, so that only one segment is built at a time.
    turns: Arc<Semaphore>,
    /// A semaphore with one permit. It ensures that only one merge at a time holds or waits for `turns`, the permit to
    /// build a segment.
    merges: Arc<Semaphore>,
}

/// A permit to build a segment, held until the segment is complete.
pub(super) struct BuildPermit {
    _permit: OwnedSemaphorePermit,
}

/// A permit to build a segment. Its holder releases it periodically, so that waiting tasks get a turn.
pub(super) struct YieldingPermit {
    turns: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
    _merge: OwnedSemaphorePermit,
}

impl BuildPermits {
    pub(crate) fn new() -> BuildPermits {
        BuildPermits { turns: Arc::new(Semaphore::new(1)), merges: Arc::new(Semaphore::new(1)) }
    }

    /// Waits for the permit to build a segment. Never returns `None`, because the semaphore is never closed.
    pub(super) async fn take(&self) -> Option<BuildPermit> {
        Some(BuildPermit { _permit: self.turns.clone().acquire_owned().await.ok()? })
    }

    /// Waits until a merge of segments can take the permit to build a segment. The merge must later give the permit up
    /// temporarily when other tasks ask for it.
    pub(super) async fn acquire_preemptible_permit(&self) -> Option<YieldingPermit> {
        let merge = self.merges.clone().acquire_owned().await.ok()?;
        let permit = self.turns.clone().acquire_owned().await.ok()?;
        Some(YieldingPermit { turns: self.turns.clone(), permit: Some(permit), _merge: merge })
    }
}

impl YieldingPermit {
    /// Lets all tasks that are waiting for the permit to build a segment use it, and then takes it back. This blocks,
    /// so do not call it on an async worker.
    pub(super) fn yield_to_waiters(&mut self) {
        // Do not yield in a simulation. It runs blocking work without interruption, so the waiter that got the permit
        // could never run and give it back.
        if runtime::is_simulated() {
            return;
        }
        // Releasing the permit hands it to a waiter. It can be reacquired at once only if nobody is waiting.
        self.permit = None;
        while self.permit.is_none() {
            self.permit = self.turns.clone().try_acquire_owned().ok();
            if self.permit.is_none() {
                std::thread::sleep(REACQUIRE_INTERVAL);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_seal_gets_the_permit_during_a_merge() {
        let turns = BuildPermits::new();
        let mut merge = turns.acquire_preemptible_permit().await.unwrap();
        let (sealed, heard) = std::sync::mpsc::channel();
        let seal = tokio::spawn({
            let turns = turns.clone();
            async move {
                let _turn = turns.take().await;
                sealed.send(()).unwrap();
            }
        });
        let merging = tokio::task::spawn_blocking(move || {
            while heard.try_recv().is_err() {
                merge.yield_to_waiters();
            }
            merge.permit.is_some()
        });
        assert!(merging.await.unwrap(), "and the merge has its own again");
        seal.await.unwrap();
    }

    #[tokio::test]
    async fn a_merge_does_not_yield_its_build_permit_to_another_merge() {
        let turns = BuildPermits::new();
        let first = turns.acquire_preemptible_permit().await;
        let mut second = Box::pin(turns.acquire_preemptible_permit());
        assert!(futures::poll!(&mut second).is_pending());
        drop(first);
        assert!(second.await.is_some());
    }
}
