//! Runs the asynchronous part of a command.

use std::future::Future;
use std::io;
use std::pin::{Pin, pin};

use super::exit::Failure;

/// Runs a command's future to completion on a new runtime.
pub fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let (work, mut result) = (pin!(work), None);
    run(pin!(async { result = Some(work.await) }))?;
    result.expect("the future has completed")
}

/// Not generic, so that tokio's scheduler is compiled once for all commands.
fn run(work: Pin<&mut dyn Future<Output = ()>>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(work);
    // Do not wait for the runtime's threads: a thread blocked on standard input cannot be interrupted, and must not
    // delay the exit.
    runtime.shutdown_background();
    Ok(())
}
