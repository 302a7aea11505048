//! Threads of low priority, for blocking work that must still make progress on saturated CPUs.

use std::io;

use tokio::runtime::{Builder, Runtime};

/// When the CPUs are saturated, this `nice` value gives a thread a ninth of the CPU time of a normal one. A value of 19
/// would give it a seventieth, and every sign-in would time out.
#[cfg(target_os = "linux")]
const BACKGROUND_NICE: i32 = 10;

/// Lowers the priority of the current thread, which only Linux allows.
pub(crate) fn lower_thread_priority() {
    #[cfg(target_os = "linux")]
    if !super::idle_pool::keeps_normal_priority()
        && let Err(error) = rustix::process::setpriority_process(Some(rustix::thread::gettid()), BACKGROUND_NICE)
    {
        tracing::warn!(%error, "cannot lower a background thread's priority; its work may delay messages");
    }
}

/// A pool of such threads: the blocking pool of a runtime that runs no tasks. Callers bound the number of waiting jobs.
pub(crate) struct BackgroundThreads(Option<Runtime>);

impl BackgroundThreads {
    pub fn start(name: &str, count: usize) -> io::Result<BackgroundThreads> {
        let mut builder = Builder::new_current_thread();
        builder.thread_name(name).max_blocking_threads(count).on_thread_start(lower_thread_priority);
        Ok(BackgroundThreads(Some(builder.build()?)))
    }

    /// Runs a job. It runs to its end even if this future is dropped.
    pub async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        Ok(self.0.as_ref().expect("only `drop` takes the runtime").spawn_blocking(job).await?)
    }
}

impl Drop for BackgroundThreads {
    fn drop(&mut self) {
        // Dropping a runtime would block, which an async task must not.
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
