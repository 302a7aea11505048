//! The shards that a connection follows, each with its delivery state.
//!
//! A shard is identified by its slot, which is its id as an index. Invariant: shards are only ever added,
//! so the slot of a subscription or of a pending send stays valid.

use std::ops::{Index, IndexMut};

use logstore::id::{LogIndex, ShardId};
use sequencer::state::{LogPosition, TermId};

use super::held::BufferedLiveEntries;
use crate::wire::{proto, step};

pub(super) fn shard_in(slot: usize) -> ShardId {
    ShardId(slot as u16)
}

/// Where a shard stands in the switch from catch-up to live delivery.
pub(super) enum DeliveryStage {
    Wanted,
    Holding(Box<BufferedLiveEntries>),
    Live,
}

/// One shard's delivery state on one connection.
pub(super) struct ShardFeedState {
    slot: u16,
    pub(super) taken: LogIndex,
    /// The newest term that the client has seen.
    pub(super) term: TermId,
    /// The index of the newest log entry from which any record was written to the client. It never decreases, and is
    /// never taken from the sync cursor that the client supplies.
    pub(super) reached: LogIndex,
    pub(super) stage: DeliveryStage,
    pub(super) round: u16,
    pub(super) holes: u8,
    pub(super) content: ShardContent,
}

/// What the client is known to have on a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShardContent {
    /// The client's cursor had no position for the shard, and no conversation of the shard has been sent since.
    Nothing,
    /// Like `Nothing`, for a shard on which the user got a first conversation while the connection was open.
    NewPlace,
    /// The client has a position in the shard's log, or needs one.
    Conversations,
}

impl ShardFeedState {
    /// Creates the state of a shard that has to be caught up from the client's position.
    pub(super) fn new(shard: ShardId, LogPosition { index: taken, term }: LogPosition) -> ShardFeedState {
        ShardFeedState {
            slot: shard.0,
            taken,
            term,
            reached: LogIndex(0),
            stage: DeliveryStage::Wanted,
            round: 0,
            holes: 0,
            content: if taken == LogIndex(0) { ShardContent::Nothing } else { ShardContent::Conversations },
        }
    }

    /// Forgets all that the client has. Responses to earlier subscriptions stay outdated.
    pub(super) fn start_over(&mut self) {
        *self = ShardFeedState { round: self.round, ..ShardFeedState::new(ShardId(self.slot), LogPosition::default()) };
    }

    /// The cursor step that resumes after the entry `index`.
    #[inline]
    pub(super) fn step(&self, index: LogIndex) -> proto::CursorStep {
        step::encode(ShardId(self.slot), LogPosition { index, term: self.term })
    }

    pub(super) fn slot(&self) -> usize {
        usize::from(self.slot)
    }

    pub(super) fn is_live(&self) -> bool {
        matches!(self.stage, DeliveryStage::Live)
    }

    pub(super) fn advance_reached_index(&mut self, index: LogIndex) {
        self.reached = self.reached.max(index);
    }
}

/// The shards that a connection follows, in ascending order. Indexing by a slot that is not among them panics.
pub(super) struct FollowedShards(Vec<ShardFeedState>);

impl FollowedShards {
    /// `shards` must be in ascending order.
    pub(super) fn new(shards: impl IntoIterator<Item = ShardFeedState>) -> FollowedShards {
        FollowedShards(shards.into_iter().collect())
    }

    pub(super) fn get(&self, slot: usize) -> Option<&ShardFeedState> {
        Some(&self.0[self.position(slot).ok()?])
    }

    pub(super) fn get_mut(&mut self, slot: usize) -> Option<&mut ShardFeedState> {
        let position = self.position(slot).ok()?;
        Some(&mut self.0[position])
    }

    /// Adds a shard unless it is followed already. Returns whether it was added.
    pub(super) fn add(&mut self, shard: ShardFeedState) -> bool {
        let Err(position) = self.position(shard.slot()) else { return false };
        self.0.insert(position, shard);
        true
    }

    /// Frees the spare capacity that adding shards has left.
    pub(super) fn shrink_to_fit(&mut self) {
        self.0.shrink_to_fit();
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, ShardFeedState> {
        self.0.iter()
    }

    pub(super) fn iter_mut(&mut self) -> std::slice::IterMut<'_, ShardFeedState> {
        self.0.iter_mut()
    }

    /// The shard's position in the list, or the position at which it would be inserted.
    fn position(&self, slot: usize) -> Result<usize, usize> {
        // On a connection that follows all shards, the position equals the slot until a shard splits.
        if self.0.get(slot).is_some_and(|shard| shard.slot() == slot) {
            return Ok(slot);
        }
        self.0.binary_search_by_key(&slot, ShardFeedState::slot)
    }
}

impl Index<usize> for FollowedShards {
    type Output = ShardFeedState;

    fn index(&self, slot: usize) -> &ShardFeedState {
        self.get(slot).expect("the connection follows the shard, because shards are never removed")
    }
}

impl IndexMut<usize> for FollowedShards {
    fn index_mut(&mut self, slot: usize) -> &mut ShardFeedState {
        self.get_mut(slot).expect("the connection follows the shard, because shards are never removed")
    }
}
