//! Ctrl-C and SIGTERM, for commands that have work to do before they exit.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives the two signals, which no longer end the process by themselves.
pub struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl ShutdownSignals {
    /// Starts listening on the current runtime.
    pub fn listen() -> io::Result<ShutdownSignals> {
        Ok(ShutdownSignals { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for the next signal.
    pub async fn recv(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
