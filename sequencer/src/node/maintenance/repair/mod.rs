//! Repair of corrupt or missing segment files from other replicas.
//!
//! ```text
//!   a read fails, or a scrub finds an error ──▶ quarantined ──▶ copy fetched and verified ──▶ listed anew
//!                                                   │
//!                                                   └──▶ meanwhile, peers supply the blocks that readers need
//! ```
//!
//! | Module | Purpose |
//! |---|---|
//! | `plan` | Chooses the peer's segment that can replace a corrupt one |
//! | `fetch` | Downloads and verifies it |
//! | `task` | Repairs a running replica |
//! | `start` | Repairs a replica that cannot be loaded |
//!
//! `shard::repair` has the state that a replica shares with its repair task, and repeats a read that met corruption.
//!
//! Invariants: a repair never brings back data that a rewrite has dropped, and leaves no copy of the corrupt file once
//! its last reader is gone. A repair that fails changes nothing, is reported, and is tried again.

mod fetch;
mod plan;
mod start;
mod task;

pub(super) use task::spawn_task;

/// Registers the repair counters with a value of 0, so that they appear in the metrics before the first repair.
pub(super) fn register_counters() {
    for file in ["segment", "manifest"] {
        metrics::counter!("skein_repairs_total", "file" => file).increment(0);
    }
}

/// Counts a finished repair in the metrics. `file` is the kind of file that was repaired: "segment" or "manifest".
pub(super) fn count_repair(file: &'static str) {
    metrics::counter!("skein_repairs_total", "file" => file).increment(1);
}
