//! Runs one future in simulated time, while the servers of a test keep running in real time.

/// Runs `future` on a runtime of its own whose clock is paused, and blocks until it completes.
///
/// That clock jumps to the next timer whenever the future waits, so `tokio::time::Instant` measures the same durations
/// on every machine. It does not wait for sockets or other runtimes: a timeout around those always expires.
pub fn with_paused_clock<T: Send>(future: impl Future<Output = T> + Send) -> T {
    let run = || {
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap().block_on(future)
    };
    std::thread::scope(|threads| threads.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
