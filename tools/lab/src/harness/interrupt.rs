//! Ctrl-C and SIGTERM, for commands that run nodes.
//!
//! Invariant: such a command listens before it creates anything. An interrupt ends every wait for a node to start, so
//! that the command can stop its nodes and remove their files.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The shell's exit code for a program ended by Ctrl-C.
pub(crate) const EXIT_INTERRUPTED: i32 = 130;

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Whether an [`Interrupts`] has received a signal.
pub(crate) fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::Relaxed)
}

/// Receives the two signals, which no longer end the process by themselves.
pub(crate) struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
}

impl Interrupts {
    /// Starts listening on the current runtime.
    pub(crate) fn listen() -> std::io::Result<Interrupts> {
        Ok(Interrupts { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// Starts listening, and calls `handle` on a separate thread for each signal.
    pub(crate) fn for_each(mut handle: impl FnMut() + Send + 'static) -> std::io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let mut interrupts = {
            let _inside = runtime.enter();
            Interrupts::listen()?
        };
        std::thread::spawn(move || {
            loop {
                runtime.block_on(interrupts.recv());
                handle();
            }
        });
        Ok(())
    }

    /// Waits for the next signal.
    pub(crate) async fn recv(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
        IS_INTERRUPTED.store(true, Ordering::Relaxed);
    }
}
