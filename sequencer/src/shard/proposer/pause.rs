//! Pauses a proposer, so that it creates no entries.
//!
//! Invariant: the proposer behaves as if its in-flight limit were reached, so proposals wait in order and no thread
//! blocks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Proposer;
use crate::shard::Shard;

/// Guard that keeps a proposer paused until it is dropped.
#[must_use]
pub struct Pause(Arc<Proposer>);

impl Shard {
    /// Makes proposals to this replica wait. Use it to observe how the rest of the system behaves next to a slow shard.
    pub fn pause(&self) -> Pause {
        self.proposer.in_flight.fetch_add(self.proposer.limits.entries_in_flight, Ordering::AcqRel);
        Pause(self.proposer.clone())
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(self.0.limits.entries_in_flight, Ordering::AcqRel);
        self.0.wake.notify_one();
    }
}
