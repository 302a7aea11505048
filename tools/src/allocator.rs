//! Makes the allocator return freed memory to the system while the server is idle.
//!
//! mimalloc returns pages a second after they became free, but looks for them only while it allocates or frees pages, and
//! when a thread ends. A thread that starts and ends at once triggers that without unsafe code.

use std::thread;
use std::time::Duration;

/// Each thread of the blocking pool holds some megabytes of the allocator's pages until it ends. The threads take jobs in
/// turn, so with tokio's default of 10 s a few periodic jobs keep dozens of them alive after a burst.
pub const IDLE_THREADS_END_AFTER: Duration = Duration::from_secs(1);

const EVERY: Duration = Duration::from_secs(2);

/// Starts a thread that does this for as long as the process lives.
pub fn return_free_memory() {
    let started = thread::Builder::new().name("allocator".into()).spawn(|| {
        loop {
            thread::sleep(EVERY);
            // The allocation gives the thread a heap, whose end is what counts. Without a thread the next round tries again.
            let purge = thread::Builder::new().spawn(|| drop(std::hint::black_box(Box::new(0u8))));
            drop(purge.map(thread::JoinHandle::join));
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "freed memory may not return to the system while the server is idle");
    }
}
