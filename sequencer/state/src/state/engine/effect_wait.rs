//! Decides when the effects that a shard has queued are in force.
//!
//! Invariants:
//!
//! - A wait names buckets, and the sender's own table resolves them. The caller's table may already name a child while
//!   the effects are still queued for its parent.
//! - A wait starts again when the sender's table changes, because its effects have moved to other outboxes.
//! - A retired sender has delivered everything, so its waits are over.

use logstore::id::{Bucket, ShardId};

use crate::state::{ShardState, StateView};

/// A wait for the effects that a shard had queued when the wait began.
#[doc(hidden)]
#[derive(Debug)]
pub struct EffectWait {
    /// `None` stands for all buckets.
    buckets: Option<Vec<Bucket>>,
    table_epoch: u64,
    /// The number of the last awaited effect in each outbox.
    last: Vec<(ShardId, u64)>,
}

impl EffectWait {
    /// Begins to wait for the effects that `sender` has queued for `buckets`, or else for all of its effects.
    pub fn begin(sender: &ShardState, buckets: Option<Vec<Bucket>>) -> EffectWait {
        let mut targets = match &buckets {
            Some(buckets) => buckets.iter().filter_map(|bucket| sender.own.shard_of(*bucket)).collect(),
            None => sender.outbox_targets(),
        };
        targets.sort_unstable();
        targets.dedup();
        let last = targets.into_iter().map(|to| (to, sender.last_effect_for(to))).collect();
        EffectWait { buckets, table_epoch: sender.own.table_epoch, last }
    }

    /// Whether the effects have been applied, according to a view of the sender's local replica.
    pub fn is_over(&mut self, sender: &StateView<'_>) -> bool {
        let sender = sender.state;
        if sender.own.table_epoch != self.table_epoch {
            *self = EffectWait::begin(sender, self.buckets.take());
        }
        self.last.iter().all(|&(to, last)| sender.has_carried(to, last))
    }
}
