//! Readiness polling for many sockets on one thread, with a sub-millisecond timer.
//!
//! It is implemented only for Linux. Elsewhere, creating a [`Poller`] fails.

#[cfg(target_os = "linux")]
mod epoll;
#[cfg(not(target_os = "linux"))]
mod unsupported;

#[cfg(target_os = "linux")]
pub use epoll::Poller;
#[cfg(not(target_os = "linux"))]
pub use unsupported::Poller;

/// Returns the monotonic clock in nanoseconds. The values are comparable across all processes on the machine.
pub fn monotonic_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}
