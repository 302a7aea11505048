//! The threads on which a node reads history from disk, or loads its replicas. State rows are loaded elsewhere, so that
//! sends do not wait here.
//!
//! In the shared blocking pool, every device that catches up and every replica that starts would get a thread of its own.
//! Each has a heap of a megabyte or more, which the memory budget does not count. A semaphore would not bound them: that
//! pool also starts a thread when another has finished its job but has not yet been scheduled again.

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use logstore::id::ShardId;
use tokio::runtime::{Builder, Handle, Runtime};

use super::blocking_work::{unfinished_work_error, why_unfinished};
use crate::Result;

/// One thread can decompress while another waits for the disk.
const THREADS_PER_WORKER: usize = 2;
const THREADS_MIN: usize = 4;
/// A thread returns its heap when it ends.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

/// A bounded pool of threads: a tokio runtime of which only the blocking pool is used.
#[derive(Default)]
pub(crate) struct ReadThreads(OnceLock<Runtime>);

impl ReadThreads {
    /// Like [`blocking`](super::blocking), but on one of these threads.
    pub(crate) async fn run<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        if super::is_simulated() {
            return super::blocking(read).await;
        }
        self.0.get_or_init(build_pool).spawn_blocking(read).await.map_err(why_unfinished)
    }

    /// Like [`run_blocking`](super::run_blocking), but on one of these threads.
    pub(crate) async fn run_for_shard<T: Send + 'static>(
        &self,
        shard: ShardId,
        read: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.run(read).await.map_err(|cause| unfinished_work_error(shard, &cause))?
    }
}

impl Drop for ReadThreads {
    fn drop(&mut self) {
        // Dropping the runtime would wait for its threads, which an async worker must not do.
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

fn build_pool() -> Runtime {
    let workers = Handle::current().metrics().num_workers();
    Builder::new_current_thread()
        .max_blocking_threads(THREADS_MIN.max(workers * THREADS_PER_WORKER))
        .thread_keep_alive(KEEP_ALIVE)
        .thread_name("skein-read")
        .build()
        .expect("a runtime without drivers needs no resources")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::try_join_all;

    use super::*;

    #[tokio::test]
    async fn many_reads_share_a_few_threads() {
        static RUNNING: AtomicUsize = AtomicUsize::new(0);
        let read = || {
            RUNNING.fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(Duration::from_millis(2));
            RUNNING.fetch_sub(1, Ordering::SeqCst)
        };
        let threads = ReadThreads::default();
        let running = try_join_all((0..40).map(|_| threads.run(read))).await.unwrap();
        assert!(running.iter().all(|count| *count <= THREADS_MIN), "{running:?}");
    }
}
