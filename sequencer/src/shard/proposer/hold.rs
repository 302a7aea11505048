//! The hold before a split: the leader turns new work away, so that the shard's outboxes can run empty.
//!
//! Invariant: a hold is only in memory, and safety does not depend on it. Held commands get the answer of a shard without
//! a leader, so their callers repeat them in order.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use logstore::id::ShardId;

use super::Proposer;
use crate::Command;
use crate::shard::Shard;

/// Keeps a proposer on hold until it is dropped.
#[must_use]
pub(crate) struct Hold(Arc<Proposer>);

impl Shard {
    /// Puts this replica's proposer on hold.
    pub(crate) fn hold(&self) -> Hold {
        self.proposer.is_on_hold.store(true, Ordering::Relaxed);
        Hold(self.proposer.clone())
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.is_on_hold.store(false, Ordering::Relaxed);
    }
}

/// Whether `shard` accepts a command while it is on hold.
pub(super) fn passes_hold(command: &Command, shard: ShardId) -> bool {
    match command {
        Command::Effects { from, .. } => *from == shard,
        _ => matches!(command, Command::AckEffects { .. } | Command::Probe | Command::Split(_)),
    }
}
