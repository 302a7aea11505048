//! On which shards a user may have a conversation: a Bloom filter for each, laid so that one look asks all of them.
//!
//! ```text
//!                     lane 63                lane 0
//!   user ──hash──┬─▶  0 0 1 0 ··· 0 1 0 0 1 0       three words of a million
//!                ├─▶  0 0 1 0 ··· 1 0 0 0 1 0
//!                └─▶  1 0 1 0 ··· 0 0 0 0 1 0
//!                     ─────────────────────── and
//!                     0 0 1 0 ··· 0 0 0 0 1 0       where he may be
//! ```
//!
//! What always holds: a mark is never taken back. With more users than words nearly everybody may be anywhere: that is slow, and right.

use std::hash::BuildHasher;
use std::ops::{BitOr, Not};
use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::DefaultHashBuilder;
use logstore::id::{ShardId, UserId};

/// 8 MiB: of a lane with 100,000 users 1.5 % of all others seem to be there. Little in tests, which make thousands.
const WORDS_LOG2: u32 = if cfg!(test) { 10 } else { 20 };

/// Some shards. Beyond 64 several share a lane, and what is said of it is said of each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lanes(pub u64);

impl Lanes {
    /// That of one shard.
    pub fn of(shard: ShardId) -> Lanes {
        Lanes(1 << (u32::from(shard.0) % u64::BITS))
    }

    /// Whether a shard's is among them.
    pub fn has(self, shard: ShardId) -> bool {
        self.0 & Lanes::of(shard).0 != 0
    }
}

impl BitOr for Lanes {
    type Output = Lanes;

    fn bitor(self, other: Lanes) -> Lanes {
        Lanes(self.0 | other.0)
    }
}

impl Not for Lanes {
    type Output = Lanes;

    fn not(self) -> Lanes {
        Lanes(!self.0)
    }
}

/// The filters. They order nothing: who has to see a mark has heard of it in another way.
pub(super) struct Marks {
    hasher: DefaultHashBuilder,
    words: Box<[AtomicU64]>,
}

impl Marks {
    /// Of a lane with so many users 86 % of all others seem to be there.
    pub const USERS_MAX: usize = 1 << WORDS_LOG2;

    /// Nobody is anywhere.
    pub fn new() -> Marks {
        let words = std::iter::repeat_with(AtomicU64::default).take(1 << WORDS_LOG2).collect();
        Marks { hasher: DefaultHashBuilder::default(), words }
    }

    /// Notes that a user has a conversation on a shard.
    pub fn set(&self, user: UserId, shard: ShardId) {
        for word in self.words_of(user) {
            // Most are marked again and again, and a word that is only read stays with all cores.
            if !Lanes(word.load(Ordering::Relaxed)).has(shard) {
                word.fetch_or(Lanes::of(shard).0, Ordering::Relaxed);
            }
        }
    }

    /// Where he may have one.
    pub fn of(&self, user: UserId) -> Lanes {
        Lanes(self.words_of(user).iter().fold(u64::MAX, |lanes, word| lanes & word.load(Ordering::Relaxed)))
    }

    fn words_of(&self, user: UserId) -> [&AtomicU64; 3] {
        let hash = self.hasher.hash_one(user);
        [0, 1, 2].map(|n| &self.words[(hash >> (n * WORDS_LOG2)) as usize % (1 << WORDS_LOG2)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everybody_may_be_where_he_is_and_few_where_they_are_not() {
        let (marks, shard) = (Marks::new(), |user: u64| ShardId((user % 100) as u16));
        (0..1000).for_each(|user| marks.set(UserId(user), shard(user)));
        assert!((0..1000).all(|user| marks.of(UserId(user)).has(shard(user))));
        let lanes: u32 = (1000..2000).map(|user| marks.of(UserId(user)).0.count_ones()).sum();
        assert!(lanes < 640, "{lanes} of 64,000");
    }
}
