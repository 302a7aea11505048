//! Tracks which shards' membership Bloom filters are incomplete, and completes them. Each filter tells which users may
//! have a conversation on its shard. A filter has a gap when the shard has log entries that were never processed for
//! live delivery, such as after startup or after delivery fell too far behind. A scan of the shard's members closes the
//! gap by adding all of them to the filter.
//!
//! Invariants:
//!
//! - An incomplete filter is marked complete only by a member scan that started after the filter became incomplete and
//!   that has added every user.
//! - Only one member scan runs at a time.
//! - If a shard cannot be scanned, or has too many members for a Bloom filter to be useful, its filter stays marked as
//!   incomplete. Every connection then subscribes to that shard.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use logstore::id::ShardId;
use parking_lot::Mutex;
use sequencer::{Sequencer, Shard};
use tokio::sync::Notify;

use super::idle_subscribers::IdleSubscribers;
use super::membership_filter::{MembershipFilters, ShardMask};
use crate::yield_now;

/// Tracks which of this node's shards have an incomplete Bloom filter of their members.
#[derive(Default)]
pub(super) struct IncompleteMembershipFilters {
    open: Mutex<OpenFilterGaps>,
    /// A bitmask ([`ShardMask`]) of the shards whose Bloom filter of members has missed log entries and so is
    /// incomplete.
    lanes: AtomicU64,
    opened: Notify,
}

#[derive(Default)]
struct OpenFilterGaps {
    /// For each shard whose Bloom filter of members is incomplete, the id of the latest occasion on which the filter
    /// missed log entries.
    gaps: BTreeMap<ShardId, MembershipFilterGapId>,
    newest: MembershipFilterGapId,
}

/// Identifies one gap: an occasion on which a shard's membership filter missed log entries. Gaps are numbered from 1 in
/// the order they open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MembershipFilterGapId(u64);

impl IncompleteMembershipFilters {
    /// Marks a shard's membership filter (the Bloom filter of users with a conversation there) as incomplete, because
    /// live delivery skipped some of the shard's log entries.
    pub fn open(&self, shard: ShardId) -> MembershipFilterGapId {
        let open = &mut *self.open.lock();
        open.newest.0 += 1;
        open.gaps.insert(shard, open.newest);
        self.publish_incomplete_shards_mask(open);
        self.opened.notify_one();
        open.newest
    }

    /// Marks a shard's membership filter as complete again. `gap` identifies the event that made it incomplete. Does
    /// nothing if the filter has been marked incomplete again since then. The caller must first add every user who had
    /// a conversation on the shard at the time of that event.
    pub fn close(&self, shard: ShardId, gap: MembershipFilterGapId) {
        let open = &mut *self.open.lock();
        if open.gaps.get(&shard) == Some(&gap) {
            open.gaps.remove(&shard);
            self.publish_incomplete_shards_mask(open);
        }
    }

    /// Forgets the gap of a shard whose replica has left this node.
    pub fn forget(&self, shard: ShardId) {
        let open = &mut *self.open.lock();
        open.gaps.remove(&shard);
        self.publish_incomplete_shards_mask(open);
    }

    /// Returns a bitmask of the shards whose membership filters are incomplete.
    pub fn shard_mask(&self) -> ShardMask {
        ShardMask(self.lanes.load(Ordering::Acquire))
    }

    fn publish_incomplete_shards_mask(&self, open: &OpenFilterGaps) {
        let lanes = open.gaps.keys().fold(ShardMask::default(), |lanes, shard| lanes | ShardMask::of(*shard));
        self.lanes.store(lanes.0, Ordering::Release);
    }

    async fn wait_for_next_gap(&self, after: MembershipFilterGapId) -> (MembershipFilterGapId, ShardId) {
        loop {
            let next = self.open.lock().gaps.iter().map(|(shard, gap)| (*gap, *shard)).filter(|of| of.0 > after).min();
            match next {
                Some(next) => return next,
                None => self.opened.notified().await,
            }
        }
    }
}

/// Runs forever. Each time a shard's membership filter (a Bloom filter of the users with conversations there) becomes
/// incomplete, makes one attempt to complete it by scanning the shard's members.
pub(super) async fn run_filter_repair_loop(sequencer: Arc<Sequencer>, idle: Arc<IdleSubscribers>) {
    let mut tried = MembershipFilterGapId::default();
    loop {
        let (gap, id) = idle.gaps.wait_for_next_gap(tried).await;
        tried = gap;
        let Some(shard) = sequencer.handle(id).and_then(|handle| handle.local()) else { continue };
        match fill_filter_from_members(&shard, &idle.filters).await {
            Ok(true) => idle.gaps.close(id, gap),
            Ok(false) => {
                tracing::info!(
                    shard = %id,
                    "too many users on this shard for its membership filter; subscribing every connection"
                )
            }
            Err(error) => {
                tracing::warn!(shard = %id, %error, "cannot scan the shard's members to fill its membership filter")
            }
        }
    }
}

/// Adds a shard's users to its membership Bloom filter. Returns whether all of them were added.
async fn fill_filter_from_members(shard: &Shard, filters: &MembershipFilters) -> sequencer::Result<bool> {
    let (mut survey, mut found) = (shard.survey(), 0);
    while let Some(users) = survey.next().await? {
        found += users.len();
        if found > filters.users_max() {
            return Ok(false);
        }
        users.into_iter().for_each(|user| filters.set(user, shard.id()));
        yield_now().await;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_scan_leaves_newer_gaps_and_gaps_of_shards_with_the_same_mask_bit_open() {
        let (gaps, one, other) = (IncompleteMembershipFilters::default(), ShardId(1), ShardId(65));
        let (first, second, beside) = (gaps.open(one), gaps.open(one), gaps.open(other));
        gaps.close(one, first);
        gaps.close(other, beside);
        assert!(gaps.shard_mask().has(one));
        let beside = gaps.open(other);
        gaps.close(one, second);
        assert!(gaps.shard_mask().has(one));
        gaps.close(other, beside);
        assert_eq!(gaps.shard_mask(), ShardMask::default());
    }
}
