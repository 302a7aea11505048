//! Makes the allocator return freed memory to the system while the server is idle.
//!
//! mimalloc returns a page to the system once it has been free for one second. However, it looks for such pages only
//! when it allocates or frees pages, or when a thread exits. This module therefore spawns a thread that exits at once,
//! which triggers the check without unsafe code.
//!
//! A block that one thread allocates and another frees counts as used until the allocating thread cleans up its heap.
//! mimalloc does that once per 10,000 slow-path allocations, a count that an idle thread never reaches. So idle threads
//! make dummy allocations: tokio's workers do so before they sleep, and blocking-pool threads in jobs spawned for this
//! purpose.

use std::cell::Cell;
use std::hint::black_box;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use tokio::runtime::Handle;

/// Keep-alive time of idle blocking-pool threads. Each holds some megabytes of allocator pages until it exits. The
/// threads take jobs in turn, so with tokio's default of 10 s a few periodic jobs keep dozens of them alive after a
/// burst.
pub const IDLE_THREADS_END_AFTER: Duration = Duration::from_secs(1);

const PURGE_INTERVAL: Duration = Duration::from_secs(2);
/// How often mimalloc reclaims the free memory in a thread's heap, as a number of purge intervals. Reclaiming takes
/// about a millisecond.
const PURGES_PER_HEAP_COLLECTION: u32 = 5;
/// Allocations needed to trigger a heap collection: mimalloc's `generic_collect` option, plus the granularity of its
/// counter.
const ALLOCATIONS_PER_HEAP_COLLECTION: usize = 11_000;
/// An allocation size that forces mimalloc's slow path, which all allocations above 1 KiB take.
const SLOW_PATH_ALLOCATION_BYTES: usize = 2048;
/// Number of jobs started in the blocking thread pool each time its threads' heaps are cleaned up. As a result, an idle
/// node keeps about half this many blocking threads alive.
const BLOCKING_JOBS_PER_HEAP_CLEANUP: usize = 8;
/// How long each job that reclaims a thread's free heap memory keeps its blocking-pool thread busy. The wait forces the
/// next job onto another thread.
const HEAP_COLLECTION_JOB_DURATION: Duration = Duration::from_millis(10);

static PURGE_COUNT: AtomicU32 = AtomicU32::new(0);

/// Makes mimalloc reclaim the free memory in the calling thread's heap, if that is due. Worker threads call this before
/// they sleep.
// benches/counts leaves this work out by the function's name.
#[inline(never)]
pub fn collect_if_due() {
    thread_local!(static COLLECTED: Cell<u32> = const { Cell::new(0) });
    let due = PURGE_COUNT.load(Ordering::Relaxed) / PURGES_PER_HEAP_COLLECTION;
    if COLLECTED.replace(due) != due {
        (0..ALLOCATIONS_PER_HEAP_COLLECTION)
            .for_each(|_| drop(black_box(Vec::<u8>::with_capacity(SLOW_PATH_ALLOCATION_BYTES))));
    }
}

/// Starts a background thread that periodically returns free memory to the system, until the process exits.
pub fn return_free_memory(runtime: Handle) {
    let started = thread::Builder::new().name("allocator".into()).spawn(move || {
        loop {
            thread::sleep(PURGE_INTERVAL);
            let round = PURGE_COUNT.fetch_add(1, Ordering::Relaxed) + 1;
            if round.is_multiple_of(PURGES_PER_HEAP_COLLECTION) {
                release_blocking_pool_memory(&runtime);
            }
            // Make mimalloc return free pages by running a short-lived thread. Its one allocation gives it a heap, and
            // mimalloc returns the pages when it destroys that heap at thread exit. If the spawn fails, it is retried
            // after the next interval.
            let purge = thread::Builder::new().spawn(|| drop(black_box(Box::new(0u8))));
            drop(purge.map(thread::JoinHandle::join));
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "freed memory may not return to the system while the server is idle");
    }
}

/// Makes the allocator release unused memory in the blocking-pool threads. After a burst, each thread holds about 10
/// MiB of pages whose allocations were freed by other threads.
fn release_blocking_pool_memory(runtime: &Handle) {
    for _ in 0..BLOCKING_JOBS_PER_HEAP_CLEANUP {
        runtime.spawn_blocking(|| {
            collect_if_due();
            thread::sleep(HEAP_COLLECTION_JOB_DURATION);
        });
    }
}
