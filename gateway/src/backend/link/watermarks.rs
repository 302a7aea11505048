//! Delivery watermarks: for each shard, the log index up to which a gateway has delivered to its connections. After a
//! failover to another core node, delivery resumes from these indexes.
//!
//! Invariant: once a connection has caught up on a shard, it has received all its records up to that shard's watermark
//! (the log index delivered so far). After a failover, connections that are still being resumed at the new core node
//! lag behind the others, so the shard has no watermark until they are done.

use std::sync::Arc;

use logstore::id::{ConnectionId, LogIndex, ShardId, UserId};

/// For each shard, the log index up to which the gateway has delivered records (its watermark).
pub(crate) struct Watermarks {
    /// The shard ids, in ascending order.
    shards: Arc<[ShardId]>,
    reached: Box<[ShardWatermark]>,
    /// The connections whose live delivery is being resumed on a new core node. Some may close before that finishes.
    resuming: Vec<(ConnectionId, UserId)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ShardWatermark {
    Unknown,
    /// Live delivery is being resumed. Holds the number of resume requests that the core node has yet to confirm.
    Resuming(usize),
    Upto(LogIndex),
}

impl Watermarks {
    /// Starts with every shard's watermark (the log index delivered so far) unknown.
    pub(crate) fn new(shards: Arc<[ShardId]>) -> Watermarks {
        Watermarks { reached: vec![ShardWatermark::Unknown; shards.len()].into(), shards, resuming: Vec::new() }
    }

    /// Creates the watermark of a single shard, which is `delivered` if that is known.
    pub(crate) fn of_shard(shard: ShardId, delivered: Option<LogIndex>) -> Watermarks {
        let mut watermarks = Watermarks::new([shard].into());
        delivered.into_iter().for_each(|index| watermarks.advance(shard, index));
        watermarks
    }

    /// For each shard, the log index up to which its entries have been delivered, or `None` if that is unknown.
    pub(crate) fn delivered_indexes(&self) -> Vec<Option<LogIndex>> {
        let upto = |slot: &ShardWatermark| if let ShardWatermark::Upto(index) = slot { Some(*index) } else { None };
        self.reached.iter().map(upto).collect()
    }

    /// Each shard's watermark: the log index up to which the gateway has delivered its records. Shards whose watermark
    /// is unknown are omitted.
    pub(super) fn positions(&self) -> impl Iterator<Item = (ShardId, LogIndex)> {
        self.shards.iter().zip(self.delivered_indexes()).filter_map(|(shard, upto)| Some((*shard, upto?)))
    }

    /// Records that a new core node has been asked to resume delivery to these connections. `parts` is the number of
    /// requests that this took.
    pub(crate) fn begin_resuming_delivery(&mut self, parts: usize, resuming: Vec<(ConnectionId, UserId)>) {
        self.resuming = resuming;
        for reached in &mut self.reached {
            let resumes = matches!(reached, ShardWatermark::Upto(_)) && parts > 0;
            *reached = if resumes { ShardWatermark::Resuming(parts) } else { ShardWatermark::Unknown };
        }
    }

    /// Records that a shard's entries up to `index` have been delivered.
    pub(crate) fn advance(&mut self, shard: ShardId, index: LogIndex) {
        if let Some(reached) =
            self.watermark_mut(shard).filter(|reached| !matches!(reached, ShardWatermark::Resuming(_)))
        {
            *reached = ShardWatermark::Upto(index);
        }
    }

    /// Records that the core node has confirmed, for one shard, a request to resume live delivery to connections.
    /// Returns all the resumed connections once no shard awaits a confirmation.
    pub(crate) fn confirm_resume(&mut self, shard: ShardId, index: LogIndex) -> Vec<(ConnectionId, UserId)> {
        if let Some(reached) = self.watermark_mut(shard) {
            *reached = match reached {
                ShardWatermark::Resuming(parts) if *parts > 1 => ShardWatermark::Resuming(*parts - 1),
                _ => ShardWatermark::Upto(index),
            };
        }
        let is_over = !self.reached.iter().any(|reached| matches!(reached, ShardWatermark::Resuming(_)));
        if is_over { std::mem::take(&mut self.resuming) } else { Vec::new() }
    }

    fn watermark_mut(&mut self, shard: ShardId) -> Option<&mut ShardWatermark> {
        let slot = self.shards.binary_search(&shard).ok()?;
        Some(&mut self.reached[slot])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE_CONNECTION: [(ConnectionId, UserId); 1] = [(ConnectionId(1), UserId(2))];
    const SHARD_1: ShardId = ShardId(1);
    const SHARD_2: ShardId = ShardId(2);

    #[test]
    fn a_shard_has_no_watermark_while_connections_are_resuming() {
        let mut watermarks = Watermarks::new([SHARD_1, SHARD_2].into());
        watermarks.advance(SHARD_1, LogIndex(5));
        assert_eq!(watermarks.delivered_indexes(), [Some(LogIndex(5)), None]);
        watermarks.begin_resuming_delivery(2, ONE_CONNECTION.into());
        watermarks.advance(SHARD_1, LogIndex(9));
        watermarks.advance(SHARD_2, LogIndex(3));
        assert_eq!(watermarks.delivered_indexes(), [None, Some(LogIndex(3))], "nobody resumes where nothing was known");
        assert!(watermarks.confirm_resume(SHARD_1, LogIndex(7)).is_empty());
        assert_eq!(watermarks.confirm_resume(SHARD_1, LogIndex(8)), ONE_CONNECTION);
        assert_eq!(watermarks.delivered_indexes(), [Some(LogIndex(8)), Some(LogIndex(3))]);
    }

    #[test]
    fn losing_a_core_during_a_resume_makes_connections_resubscribe() {
        let mut watermarks = Watermarks::new([SHARD_1].into());
        watermarks.advance(SHARD_1, LogIndex(5));
        watermarks.begin_resuming_delivery(1, ONE_CONNECTION.into());
        assert_eq!(watermarks.delivered_indexes(), [None]);
        watermarks.begin_resuming_delivery(0, Vec::new());
        watermarks.advance(SHARD_1, LogIndex(9));
        assert_eq!(watermarks.delivered_indexes(), [Some(LogIndex(9))]);
    }
}
