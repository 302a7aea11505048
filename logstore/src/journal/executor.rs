//! The executor for long-running jobs. Logstore itself spawns only the journal's writer and staging threads.

use std::fmt;
use std::sync::Arc;

/// A job for the executor.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// Runs long file I/O jobs on a thread, in a blocking pool or on the caller's own thread.
#[derive(Clone)]
pub struct Executor(Arc<dyn Fn(Job) + Send + Sync>);

impl Executor {
    /// Passes jobs to `spawn`, which may run them at any time on any thread, or drop them.
    pub fn new(spawn: impl Fn(Box<dyn FnOnce() + Send>) + Send + Sync + 'static) -> Executor {
        Executor(Arc::new(spawn))
    }

    /// Runs jobs synchronously on the calling thread. For tests and small files.
    pub fn inline() -> Executor {
        Executor::new(|job| job())
    }

    pub(crate) fn run(&self, job: Job) {
        (self.0)(job);
    }
}

impl fmt::Debug for Executor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Executor")
    }
}
