//! The scheduling priority of simulated clients.
//!
//! They stand in for other machines, so by default they use only the CPU time that the server leaves. If other programs
//! keep every core busy, such clients do not run for seconds. `--normal-priority` is for that case.

use std::sync::atomic::{AtomicBool, Ordering};

/// Set once, before the benchmark starts any thread.
static IS_NORMAL: AtomicBool = AtomicBool::new(false);

/// Chooses the priority of the clients in this process and its helpers.
pub fn set_normal(is_normal: bool) {
    IS_NORMAL.store(is_normal, Ordering::Relaxed);
}

fn is_normal() -> bool {
    IS_NORMAL.load(Ordering::Relaxed)
}

/// The flag that passes the choice on to a helper process.
pub fn helper_flag() -> Option<&'static str> {
    is_normal().then_some("--normal-priority")
}

/// Gives the calling thread the priority of simulated clients.
pub fn apply_to_thread() {
    if !is_normal() {
        fanout::run_when_idle();
    }
}

/// Offers the core to the server, between two steps of a client's work.
pub fn yield_to_server() {
    if !is_normal() {
        std::thread::yield_now();
    }
}
