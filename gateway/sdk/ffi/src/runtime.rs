//! The threads on which all calls run, and the cancellation of calls.
//!
//! Invariants:
//!
//! - An exported `async fn` waits only for tasks of this runtime, so it never blocks the application's thread.
//! - Work is boxed before it is made cancellable. Each such wrapper multiplies the size of a future, which passes
//!   through the stack of the application's thread.

use std::pin::Pin;
use std::sync::{Arc, LazyLock};

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::error::SkeinError;

/// All clients of the process share these threads. The store's work runs on others, which end when they are idle.
static RUNTIME: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(2).thread_name("skein").enable_all().build());

/// Cancels the calls to which it is passed. Swift needs this, because a cancelled task does not cancel its call. In
/// Kotlin, cancelling the coroutine is enough.
#[derive(Default, uniffi::Object)]
pub struct Cancellation {
    token: CancellationToken,
}

#[uniffi::export]
impl Cancellation {
    /// Creates a cancellation that has not happened yet.
    #[uniffi::constructor]
    pub fn new() -> Cancellation {
        Cancellation::default()
    }

    /// Makes the calls fail with `Cancelled`, and any that are given this object later.
    pub fn cancel(&self) {
        self.token.cancel();
    }
}

/// Starts a task that runs to its end, even if the handle is dropped.
pub(crate) fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> Result<JoinHandle<T>, SkeinError> {
    // The box keeps tokio's task code from being compiled again for each call.
    let work: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(work);
    match &*RUNTIME {
        Ok(runtime) => Ok(runtime.spawn(work)),
        Err(error) => Err(SkeinError::Internal { reason: format!("cannot start the library's threads: {error}") }),
    }
}

/// Runs `work` as a task, which is aborted if the caller stops waiting.
pub(crate) async fn run<T: Send + 'static>(
    work: impl Future<Output = Result<T, SkeinError>> + Send + 'static,
) -> Result<T, SkeinError> {
    let task = AbortOnDropHandle::new(spawn(work)?);
    task.await?
}

/// Runs `work` on a thread that may block. Must be called from a task.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SkeinError> + Send + 'static,
) -> Result<T, SkeinError> {
    tokio::task::spawn_blocking(work).await?
}

/// Waits for `work`, unless the application cancels it first. Must be called from a task.
pub(crate) async fn unless_cancelled<T>(
    cancellation: Option<Arc<Cancellation>>,
    work: impl Future<Output = Result<T, SkeinError>>,
) -> Result<T, SkeinError> {
    let cancellation = cancellation.unwrap_or_default();
    cancellation.token.run_until_cancelled(Box::pin(work)).await.ok_or_else(SkeinError::cancelled)?
}
