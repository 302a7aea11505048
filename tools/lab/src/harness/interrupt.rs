//! Ctrl-C and SIGTERM, for commands that run nodes.
//!
//! Invariant: such a command listens before it creates anything. An interrupt ends every wait for a node to start, so
//! that the command can stop its nodes and remove their files.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::common::signals::ShutdownSignals;

/// The shell's exit code for a program ended by Ctrl-C.
pub(crate) const EXIT_INTERRUPTED: i32 = 130;

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Whether [`next_interrupt`] has received a signal.
pub(crate) fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::Relaxed)
}

/// Waits for the next signal, and records it for [`is_interrupted`].
pub(crate) async fn next_interrupt(signals: &mut ShutdownSignals) {
    signals.recv().await;
    IS_INTERRUPTED.store(true, Ordering::Relaxed);
}

/// Starts listening, and calls `handle` on a separate thread for each signal.
pub(crate) fn on_each_interrupt(mut handle: impl FnMut() + Send + 'static) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let mut signals = {
        let _inside = runtime.enter();
        ShutdownSignals::listen()?
    };
    std::thread::spawn(move || {
        loop {
            runtime.block_on(next_interrupt(&mut signals));
            handle();
        }
    });
    Ok(())
}
