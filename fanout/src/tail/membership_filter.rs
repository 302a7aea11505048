//! Membership Bloom filters, which tell on which shards a user may have a conversation. There is one filter per shard,
//! interleaved so that a single lookup queries all of them.
//!
//! ```text
//!                     lane 63                lane 0
//!   user ──hash──┬─▶  0 0 1 0 ··· 0 1 0 0 1 0       three words of a million
//!                ├─▶  0 0 1 0 ··· 1 0 0 0 1 0
//!                └─▶  1 0 1 0 ··· 0 0 0 0 1 0
//!                     ─────────────────────── and
//!                     0 0 1 0 ··· 0 0 0 0 1 0       where the user may be
//! ```
//!
//! With fewer than 64 shards, most lanes would stay empty. Each user's lanes are then rotated by a hash of the user, so
//! that the shards share the whole table.
//!
//! Invariant: a bit of the Bloom filter is never cleared. Once the shards have more users than
//! [`MembershipFilters::users_max`], nearly every lookup reports a possible match. That is slow but still correct.

use std::hash::BuildHasher;
use std::ops::{BitOr, Not};
use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::DefaultHashBuilder;
use logstore::id::{ShardId, UserId};
use sequencer::ShardScale;

/// The base-2 logarithm of the Bloom filter table's size in 64-bit words. The table takes 8 MiB. A shard's filter with
/// 100,000 users has a false positive rate of 1.5%. The table is smaller in tests, which create thousands of tables.
const FILTER_WORDS_LOG2: u32 = if cfg!(test) { 10 } else { 20 };

/// A set of shards as a 64-bit mask. With more than 64 shards, several shards share a bit, and the set contains either
/// all of them or none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ShardMask(pub u64);

impl ShardMask {
    /// Returns the mask in which only this shard's bit is set.
    pub fn of(shard: ShardId) -> ShardMask {
        ShardMask(1 << (u32::from(shard.0) % u64::BITS))
    }

    /// Whether the bit for `shard` is set in this mask.
    pub fn has(self, shard: ShardId) -> bool {
        self.0 & ShardMask::of(shard).0 != 0
    }
}

impl BitOr for ShardMask {
    type Output = ShardMask;

    fn bitor(self, other: ShardMask) -> ShardMask {
        ShardMask(self.0 | other.0)
    }
}

impl Not for ShardMask {
    type Output = ShardMask;

    fn not(self) -> ShardMask {
        ShardMask(!self.0)
    }
}

/// The membership Bloom filters of all shards. They provide no memory ordering, so a reader that must see a bit has to
/// be synchronized with the writer by other means.
pub(super) struct MembershipFilters {
    hasher: DefaultHashBuilder,
    words: Box<[AtomicU64]>,
    scale: ShardScale,
}

impl MembershipFilters {
    /// Creates empty filters.
    pub fn new(scale: ShardScale) -> MembershipFilters {
        let words = std::iter::repeat_with(AtomicU64::default).take(1 << FILTER_WORDS_LOG2).collect();
        MembershipFilters { hasher: DefaultHashBuilder::default(), words, scale }
    }

    /// Maximum number of users for which one shard's Bloom filter is still useful. At this size the false positive rate
    /// is about 86%.
    pub fn users_max(&self) -> usize {
        self.scale.apply(self.words.len())
    }

    /// Records that a user has a conversation on a shard.
    pub fn set(&self, user: UserId, shard: ShardId) {
        let hash = self.hasher.hash_one(user);
        let bit = ShardMask::of(shard).0.rotate_left(self.rotation_of(hash));
        for word in self.filter_words_of(hash) {
            // Read the bit first, and write only if it is not yet set. Most users are added repeatedly, and a memory
            // word that is only read can stay in every CPU core's cache.
            if word.load(Ordering::Relaxed) & bit == 0 {
                word.fetch_or(bit, Ordering::Relaxed);
            }
        }
    }

    /// Returns the shards on which the user may have a conversation.
    pub fn of(&self, user: UserId) -> ShardMask {
        let hash = self.hasher.hash_one(user);
        let lanes =
            self.filter_words_of(hash).iter().fold(u64::MAX, |lanes, word| lanes & word.load(Ordering::Relaxed));
        ShardMask(lanes.rotate_right(self.rotation_of(hash)))
    }

    fn rotation_of(&self, hash: u64) -> u32 {
        // Hash again, because choosing the words leaves only four bits of `hash` unused.
        if self.scale == ShardScale::default() { 0 } else { self.hasher.hash_one(hash) as u32 % u64::BITS }
    }

    fn filter_words_of(&self, hash: u64) -> [&AtomicU64; 3] {
        [0, 1, 2].map(|n| &self.words[(hash >> (n * FILTER_WORDS_LOG2)) as usize % (1 << FILTER_WORDS_LOG2)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filters_have_no_false_negatives_and_few_false_positives() {
        let (filters, shard) =
            (MembershipFilters::new(ShardScale::default()), |user: u64| ShardId((user % 100) as u16));
        (0..1000).for_each(|user| filters.set(UserId(user), shard(user)));
        assert!((0..1000).all(|user| filters.of(UserId(user)).has(shard(user))));
        let lanes: u32 = (1000..2000).map(|user| filters.of(UserId(user)).0.count_ones()).sum();
        assert!(lanes < 640, "{lanes} of 64,000");
    }

    #[test]
    fn few_shards_share_the_whole_table() {
        let (filters, shard) =
            (MembershipFilters::new(ShardScale::for_shards(3)), |user: u64| ShardId((user % 3) as u16));
        // In three lanes of 1,024 bits, these users would cause 99% false positives. In 64 lanes, they cause 1.4%.
        (0..6000).for_each(|user| filters.set(UserId(user), shard(user)));
        let is_found = |user: &u64| filters.of(UserId(*user)).has(shard(*user));
        assert_eq!((0..6000).filter(is_found).count(), 6000);
        let false_positives = (6000..12_000).filter(is_found).count();
        assert!(false_positives < 1200, "{false_positives} of 6,000");
        assert!(3 * filters.users_max() >= 64 << FILTER_WORDS_LOG2);
    }
}
