//! Work that would block an async worker.
//!
//! Closures and their results are boxed, so that tokio's task code is compiled once for all of them.

use std::any::Any;
use std::io;

use logstore::id::ShardId;
use tokio::task::JoinError;

use super::{simulation, sleep};
use crate::{Error, Result};

const NODE_STOPPING: &str = "the node is stopping";

type BoxedWork = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// Runs blocking work off the async workers. In a simulation it runs in one step after a random delay. An error says
/// whether the work panicked or the node is stopping.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let output = blocking_unboxed(box_work(work)).await?;
    Ok(*output.downcast().expect("the work returns a `T`"))
}

/// Like [`blocking`] without its two allocations, for work that a message may need.
pub(crate) async fn blocking_unboxed<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    if simulation::in_simulation() {
        sleep(simulation::random_work_duration()).await;
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(why_unfinished)
}

pub(super) fn why_unfinished(error: JoinError) -> io::Error {
    if error.is_panic() { io::Error::other(error) } else { io::Error::other(NODE_STOPPING) }
}

/// Runs `work`, which reads or writes the files of `shard`, like [`blocking`].
pub(crate) async fn run_blocking<T: Send + 'static>(
    shard: ShardId,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    blocking(work).await.map_err(|cause| unfinished_work_error(shard, &cause))?
}

/// The error for blocking work on `shard` that returned no result.
pub(crate) fn unfinished_work_error(shard: ShardId, cause: &io::Error) -> Error {
    Error::Raft { shard, what: cause.to_string() }
}

/// The error for work on `shard` that was abandoned because the node stops.
pub(crate) fn node_stopping_error(shard: ShardId) -> Error {
    Error::Raft { shard, what: NODE_STOPPING.to_string() }
}

/// Drops an expensive value on a blocking thread, if there is a tokio runtime.
pub(crate) fn drop_in_background<T: Send + 'static>(rest: Option<T>) {
    if let Some(rest) = rest
        && let Ok(threads) = tokio::runtime::Handle::try_current()
    {
        drop(threads.spawn_blocking(box_work(move || drop(rest))));
    }
}

fn box_work<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> BoxedWork {
    Box::new(move || Box::new(work()))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn blocking_work_returns_its_result_and_a_panic_becomes_an_error() {
        assert_eq!(blocking(|| "done".to_string()).await.unwrap(), "done");
        let failed = run_blocking::<()>(ShardId(3), || panic!("on purpose")).await;
        assert!(matches!(failed, Err(Error::Raft { shard: ShardId(3), .. })), "{failed:?}");
        let message = failed.unwrap_err().to_string();
        assert!(message.contains("on purpose"), "{message}");
    }

    #[test]
    fn work_after_the_runtime_has_stopped_says_so() {
        let stopped = tokio::runtime::Builder::new_current_thread().build().unwrap().handle().clone();
        let _entered = stopped.enter();
        assert_eq!(blocking(|| ()).now_or_never().unwrap().unwrap_err().to_string(), NODE_STOPPING);
    }
}
