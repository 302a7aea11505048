//! Runs the asynchronous part of a command.

use std::future::Future;

use super::exit::Failure;

/// Runs a command's future to completion on a new runtime.
pub fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(work);
    // Do not wait for the runtime's threads: a thread blocked on standard input cannot be interrupted, and must not
    // delay the exit.
    runtime.shutdown_background();
    result
}
