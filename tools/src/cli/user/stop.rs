//! Ctrl-C and SIGTERM as a future, so that commands can save their progress before they exit.

use crate::common::signals::ShutdownSignals;

/// Completes on Ctrl-C or SIGTERM.
pub async fn shutdown_signal() {
    match ShutdownSignals::listen() {
        Ok(mut signals) => signals.recv().await,
        Err(_) => drop(tokio::signal::ctrl_c().await),
    }
}
