//! Drivers for the journal writer: a dedicated thread, or the caller, who then controls timing.
//!
//! Invariants: both drivers perform the same steps in the same order and differ only in how they wait. The thread exits
//! once the last handle is dropped, but not before everything accepted has been written.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::io::Context;
use crate::{Error, Result};

use super::pacer::Pacer;
use super::state::SharedJournalState;
use super::writer::{Writer, WriterNext};

/// Stops the writer when the last handle is dropped.
pub(super) struct WriterGuard {
    shared: Arc<SharedJournalState>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl WriterGuard {
    /// Starts the writer on a new thread, with its staging thread.
    pub fn spawn_thread(mut writer: Writer, shared: Arc<SharedJournalState>) -> Result<WriterGuard> {
        writer.spawn_staging_thread()?;
        let thread = std::thread::Builder::new().name("journal".to_owned());
        let for_thread = shared.clone();
        let thread = thread.spawn(move || run(writer, &for_thread)).context("start", "the journal's writer thread")?;
        Ok(WriterGuard { shared, thread: Mutex::new(Some(thread)) })
    }

    /// Creates a guard without a thread, for a writer that the caller drives with `step`, or for a journal without a
    /// writer.
    pub fn without_thread(shared: Arc<SharedJournalState>) -> WriterGuard {
        WriterGuard { shared, thread: Mutex::new(None) }
    }

    /// Tells the writer to finish, and joins its thread if it has one.
    pub fn close(&self) {
        self.shared.state.lock().closing = true;
        self.shared.work.wake();
        let Some(thread) = self.thread.lock().take() else { return };
        if thread.thread().id() == std::thread::current().id() {
            // This is the writer thread itself, where a completion callback dropped the last handle. Do not join the
            // thread: it exits by itself when the callback returns.
            return;
        }
        thread.thread().unpark();
        // A writer panic has already been reported through `on_fatal`.
        let _ = thread.join();
        let mut state = self.shared.state.lock();
        while state.files.preparing {
            self.shared.files_changed.wait(&mut state);
        }
    }
}

impl Drop for WriterGuard {
    fn drop(&mut self) {
        self.close();
    }
}

/// The body of the writer thread. Runs until the journal is closed or fails.
fn run(mut writer: Writer, shared: &SharedJournalState) {
    let ended = catch_unwind(AssertUnwindSafe(|| run_until_closed(&mut writer, shared)));
    let error = match ended {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error,
        Err(_) => Error::Stopped("the writer thread panicked".to_owned()),
    };
    writer.fail(&error);
}

fn run_until_closed(writer: &mut Writer, shared: &SharedJournalState) -> Result<()> {
    let (started, mut pacer) = (Instant::now(), Pacer::new(shared.options.commit_pause));
    loop {
        let unsynced = writer.unsynced_block_bytes();
        if writer.step_or_wait()? == WriterNext::Ended {
            return Ok(());
        }
        let Some(block_bytes) = unsynced else { continue };
        let pause = pacer.pause_after_sync(started.elapsed(), block_bytes, writer.has_concurrent_operations());
        if !pause.is_zero() && !shared.state.lock().closing {
            // Appends do not wake a parked thread, but closing the journal does.
            std::thread::park_timeout(pause);
        }
    }
}

/// The writer of a journal without a thread. It makes progress only when the caller calls `step`.
///
/// Dropping it before it has ended simulates a process crash: queued operations are not written, waiters are not
/// notified, and the data written by the last step is not synced.
pub struct SteppedWriter {
    writer: Writer,
    ended: bool,
}

impl SteppedWriter {
    pub(super) fn new(writer: Writer) -> SteppedWriter {
        SteppedWriter { writer, ended: false }
    }

    /// Performs one step and returns what should happen before the next. A step writes a block of queued operations, or
    /// syncs the block written by the previous step and notifies its waiters, or does idle work. Set `is_idle` when the
    /// time given by [`WriterNext::Wait`] has passed.
    ///
    /// If a write or sync fails, this method notifies all waiters, calls `on_fatal` and ends the writer before it
    /// returns.
    pub fn step(&mut self, is_idle: bool) -> WriterNext {
        if self.ended {
            return WriterNext::Ended;
        }
        let next = self.writer.step(is_idle).unwrap_or_else(|error| {
            self.writer.fail(&error);
            WriterNext::Ended
        });
        self.ended = next == WriterNext::Ended;
        next
    }

    /// Runs the journal's writer by calling `step` until it has nothing to do, as if each call took no time. Returns
    /// the delay until the writer's idle-time work is due, or `None` if there is no such work or the writer has
    /// stopped.
    pub fn settle(&mut self) -> Option<Duration> {
        loop {
            match self.step(false) {
                WriterNext::Step | WriterNext::Sync => {}
                WriterNext::Wait(idle) => return idle,
                WriterNext::Ended => return None,
            }
        }
    }
}
