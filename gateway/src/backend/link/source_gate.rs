//! Passes on the deliveries of each shard's current source, and drops those of all its other sources.
//!
//! A gateway changes a shard's source while the old one may still be sending. The old source can be ahead of the new
//! one, so a late delivery from it would move sync cursors past records that have not been delivered.
//!
//! Invariant: once [`SourceGate::switch`] has returned, nothing more from the previous source is passed on, and the
//! returned watermark covers only what was passed on.

use logstore::id::{LogIndex, ShardId};
use parking_lot::Mutex;
use sequencer::state::LogPosition;

use super::watermarks::Watermark;
use crate::backend::PerShard;

/// Identifies one of a gateway's sources. It consists of an epoch, which the gateway never reuses, and the shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceId(pub(super) u64);

impl SourceId {
    /// Marks an update that does not come from the source of a single shard.
    pub(super) const NONE: SourceId = SourceId(0);

    /// Epochs start at 1.
    pub(crate) fn new(epoch: u64, shard: ShardId) -> SourceId {
        SourceId(epoch << u16::BITS | u64::from(shard.0))
    }

    pub(crate) fn shard(self) -> ShardId {
        ShardId(self.0 as u16)
    }
}

/// Each shard's current source and delivery watermark.
#[derive(Default)]
pub(crate) struct SourceGate(PerShard<Mutex<ShardGate>>);

#[derive(Default)]
struct ShardGate {
    source: Option<SourceId>,
    watermark: Watermark,
}

impl SourceGate {
    /// Calls `deliver` with the shard's watermark, if `source` is the shard's current source.
    pub(crate) fn pass<T>(&self, source: SourceId, deliver: impl FnOnce(&mut Watermark) -> T) -> Option<T> {
        let mut gate = self.0[source.shard()].lock();
        (gate.source == Some(source)).then(|| deliver(&mut gate.watermark))
    }

    /// Makes `source` the current source of its shard. Returns the watermark at which the previous source was stopped.
    pub(crate) fn switch(&self, source: SourceId) -> Option<LogPosition> {
        let mut gate = self.0[source.shard()].lock();
        gate.source = Some(source);
        gate.watermark.position()
    }

    /// The log index up to which a shard's entries have been delivered, if that is known.
    pub(crate) fn delivered(&self, shard: ShardId) -> Option<LogIndex> {
        self.0[shard].lock().watermark.delivered()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(1);

    fn deliver(gate: &SourceGate, source: SourceId, index: u64) -> bool {
        gate.pass(source, |watermark| watermark.advance(LogIndex(index))).is_some()
    }

    #[test]
    fn a_late_delivery_of_the_previous_source_is_dropped_and_does_not_move_the_watermark() {
        let gate = SourceGate::default();
        let (old, new) = (SourceId::new(1, SHARD), SourceId::new(2, SHARD));
        assert!(!deliver(&gate, old, 4), "a source that was only opened delivers nothing");
        assert_eq!(gate.switch(old), None);
        assert!(deliver(&gate, old, 5));
        assert_eq!(gate.switch(new), Some(LogPosition::at(LogIndex(5))));
        assert!(!deliver(&gate, old, 9));
        assert_eq!(gate.delivered(SHARD), Some(LogIndex(5)));
        assert!(deliver(&gate, new, 6));
    }

    #[test]
    fn losing_a_source_during_a_resume_makes_connections_resubscribe() {
        let (gate, lost) = (SourceGate::default(), SourceId::new(1, SHARD));
        gate.switch(lost);
        gate.pass(lost, |watermark| watermark.begin_resume(std::sync::Arc::new(())));
        assert!(deliver(&gate, lost, 5));
        assert_eq!(gate.switch(SourceId::new(2, SHARD)), None);
    }

    #[test]
    fn changing_the_source_of_one_shard_leaves_the_others_alone() {
        let (gate, other) = (SourceGate::default(), SourceId::new(1, ShardId(0)));
        assert_eq!(gate.switch(other), None);
        gate.switch(SourceId::new(2, SHARD));
        assert!(deliver(&gate, other, 7));
        assert_eq!((gate.delivered(ShardId(0)), gate.delivered(SHARD)), (Some(LogIndex(7)), None));
        assert!(!deliver(&gate, SourceId::new(3, ShardId(2)), 1), "that shard has no source");
    }
}
