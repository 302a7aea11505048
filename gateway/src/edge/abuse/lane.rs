//! A concurrency limiter: a fixed number of operations run at once, and a bounded FIFO queue holds those that wait.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// A concurrency limit with a bounded wait queue, for one group of requests.
pub(crate) struct AdmissionQueue {
    running: Semaphore,
    admitted: Arc<Semaphore>,
    capacity: usize,
}

impl AdmissionQueue {
    /// Creates a queue that lets `running` operations run at once and `waiting` more wait.
    pub(crate) fn new(running: usize, waiting: usize) -> AdmissionQueue {
        let capacity = running + waiting;
        AdmissionQueue { running: Semaphore::new(running), admitted: Arc::new(Semaphore::new(capacity)), capacity }
    }

    /// Takes a place in the queue. Returns `None` if the queue is full.
    pub(crate) fn try_enter(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.admitted).try_acquire_owned().ok()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.admitted.available_permits() == self.capacity
    }

    /// Waits for one of the permits that limit how many operations run concurrently.
    pub(crate) async fn acquire_run_permit(&self) -> Option<SemaphorePermit<'_>> {
        self.running.acquire().await.ok()
    }
}
