//! The shard table: every shard that a cluster has ever had, and the buckets of each.
//!
//! ```text
//!   founders    |------- 0 -------|------- 1 -------|
//!   split 1                       |-- 2 ---|-- 3 ---|      1 is retired
//!   split 2                       | 4 | 5 |                2 is retired
//! ```
//!
//! Invariants: a shard's buckets never change. A split retires its parent, and gives each half of the buckets to a child
//! with the next unused id. So the number of founders and the list of parents determine the table.

use std::ops::RangeInclusive;

use logstore::id::{Bucket, ShardId};

use crate::codec::{Field, Fields, Malformed, Sink};

/// One version of the assignment of buckets to shards. Every id below [`ShardTable::issued`] is live or retired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardTable {
    founders: u16,
    /// Indexed by shard id.
    shards: Vec<TableEntry>,
    splits: Vec<ShardId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct TableEntry {
    buckets: RangeInclusive<Bucket>,
    children: Option<[ShardId; 2]>,
}

impl ShardTable {
    /// The most shard ids that splits may use up. Message ids and user ids have 12 bits for the shard that issued them.
    pub const IDS_MAX: u16 = 1 << 12;

    /// The table of a new cluster, whose shards divide the buckets evenly.
    pub fn even(founders: u16) -> ShardTable {
        let founders = usize::from(founders.max(1));
        let bound = |shard: usize| shard * Bucket::COUNT / founders;
        let entry = |shard| TableEntry::live(bound(shard) as u16, (bound(shard + 1) - 1) as u16);
        ShardTable { founders: founders as u16, shards: (0..founders).map(entry).collect(), splits: Vec::new() }
    }

    /// The table after the given shards were split, in this order. `None` if one of the splits is impossible.
    pub fn from_splits(founders: u16, splits: &[ShardId]) -> Option<ShardTable> {
        splits.iter().try_fold(ShardTable::even(founders), |table, parent| table.split(*parent))
    }

    /// The next table. `None` if `parent` is not live or has a single bucket, or if no ids are left.
    pub fn after_split(&self, parent: ShardId) -> Option<ShardTable> {
        self.clone().split(parent)
    }

    fn split(mut self, parent: ShardId) -> Option<ShardTable> {
        let (Bucket(first), Bucket(last)) = self.range(parent)?.into_inner();
        let next = self.issued();
        if !self.is_live(parent) || first == last || next > ShardTable::IDS_MAX - 2 {
            return None;
        }
        let middle = first.midpoint(last);
        self.shards[usize::from(parent.0)].children = Some([ShardId(next), ShardId(next + 1)]);
        self.shards.extend([TableEntry::live(first, middle), TableEntry::live(middle + 1, last)]);
        self.splits.push(parent);
        Some(self)
    }

    /// The number of shards with which the cluster began.
    pub fn founders(&self) -> u16 {
        self.founders
    }

    /// The retired shards, in the order in which they were split.
    pub fn splits(&self) -> &[ShardId] {
        &self.splits
    }

    /// The table's version, which starts at 1 and rises with each split.
    pub fn epoch(&self) -> u64 {
        1 + self.splits.len() as u64
    }

    /// The number of shard ids that have been used.
    pub fn issued(&self) -> u16 {
        self.shards.len() as u16
    }

    /// The shards that own buckets, in order of id.
    pub fn live(&self) -> impl Iterator<Item = ShardId> + Clone {
        (0..self.issued()).map(ShardId).filter(|shard| self.is_live(*shard))
    }

    /// The number of shards that own buckets.
    pub fn live_count(&self) -> u16 {
        self.issued() - self.splits.len() as u16
    }

    /// Whether a shard exists and has not been split.
    pub fn is_live(&self, shard: ShardId) -> bool {
        self.entry(shard).is_some_and(|entry| entry.children.is_none())
    }

    /// Whether a shard has been split.
    pub fn is_retired(&self, shard: ShardId) -> bool {
        self.children(shard).is_some()
    }

    /// The buckets that a shard owns, or owned until it was retired.
    pub fn range(&self, shard: ShardId) -> Option<RangeInclusive<Bucket>> {
        Some(self.entry(shard)?.buckets.clone())
    }

    /// The first and last bucket of each live shard, in order of bucket.
    pub fn ranges(&self) -> Vec<(Bucket, Bucket, ShardId)> {
        let with_range = |shard| self.range(shard).map(|buckets| (*buckets.start(), *buckets.end(), shard));
        let mut ranges: Vec<_> = self.live().filter_map(with_range).collect();
        ranges.sort_unstable();
        ranges
    }

    /// The live shard that owns a bucket.
    #[inline]
    pub fn owner(&self, bucket: Bucket) -> ShardId {
        let ends_below = |entry: &TableEntry| *entry.buckets.end() < bucket;
        // The inverse of the bounds in `even`.
        let mut owner =
            ShardId((((usize::from(bucket.0) + 1) * usize::from(self.founders) - 1) / Bucket::COUNT) as u16);
        while let Some([low, high]) = self.children(owner) {
            owner = if self.entry(low).is_some_and(ends_below) { high } else { low };
        }
        owner
    }

    /// The shard whose split created this one.
    pub fn parent(&self, shard: ShardId) -> Option<ShardId> {
        self.splits.get(usize::from(shard.0.checked_sub(self.founders())? / 2)).copied()
    }

    /// The shards that took over the lower and the upper half of a retired shard.
    #[inline]
    pub fn children(&self, shard: ShardId) -> Option<[ShardId; 2]> {
        self.entry(shard)?.children
    }

    /// A shard's parent, that shard's parent, and so on.
    pub fn ancestors(&self, shard: ShardId) -> impl Iterator<Item = ShardId> {
        std::iter::successors(self.parent(shard), |ancestor| self.parent(*ancestor))
    }

    /// The shards that now own the buckets of `shard`, in order of bucket. Empty if the id is unknown.
    pub fn live_descendants(&self, shard: ShardId) -> Vec<ShardId> {
        match self.children(shard) {
            Some(children) => children.into_iter().flat_map(|child| self.live_descendants(child)).collect(),
            None => self.entry(shard).map(|_| shard).into_iter().collect(),
        }
    }

    #[inline]
    fn entry(&self, shard: ShardId) -> Option<&TableEntry> {
        self.shards.get(usize::from(shard.0))
    }
}

impl TableEntry {
    fn live(first: u16, last: u16) -> TableEntry {
        TableEntry { buckets: Bucket(first)..=Bucket(last), children: None }
    }
}

impl Field for ShardTable {
    fn write_to(&self, out: &mut impl Sink) {
        out.u16(self.founders());
        out.field(&self.splits);
    }

    fn read_from(f: &mut Fields<'_>) -> Result<ShardTable, Malformed> {
        let (founders, splits): (u16, Vec<ShardId>) = f.field()?;
        let table = ShardTable::from_splits(founders, &splits).filter(|_| founders > 0);
        table.map_or_else(|| f.expected("a possible sequence of splits"), Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bucket_has_one_owner_before_and_after_splits() {
        for founders in [1, 3, 4, 64, 1000] {
            for splits in [&[][..], &[0], &[0, founders + 1, founders + 2]] {
                let table =
                    ShardTable::from_splits(founders, &Vec::from_iter(splits.iter().copied().map(ShardId))).unwrap();
                let ranges = table.ranges();
                assert_eq!(ranges.len(), usize::from(founders) + splits.len());
                assert_eq!((ranges[0].0, ranges[ranges.len() - 1].1), (Bucket(0), Bucket(u16::MAX)));
                assert!(ranges.windows(2).all(|pair| pair[0].1.0 + 1 == pair[1].0.0));
                assert!(
                    ranges.iter().all(|&(first, last, shard)| [table.owner(first), table.owner(last)] == [shard; 2])
                );
            }
        }
    }

    #[test]
    fn a_table_knows_the_ancestors_and_descendants_of_each_shard() {
        let table = ShardTable::from_splits(2, &[ShardId(1), ShardId(2)]).unwrap();
        assert_eq!(Vec::from_iter(table.live()), [0, 3, 4, 5].map(ShardId));
        assert_eq!(Vec::from_iter(table.ancestors(ShardId(5))), [2, 1].map(ShardId));
        assert_eq!(table.live_descendants(ShardId(1)), [4, 5, 3].map(ShardId));
        assert_eq!((table.parent(ShardId(6)), table.live_descendants(ShardId(6))), (None, Vec::new()));
    }

    #[test]
    fn impossible_splits_are_refused() {
        assert_eq!(ShardTable::from_splits(2, &[ShardId(1), ShardId(1)]), None, "retired");
        assert_eq!(ShardTable::from_splits(2, &[ShardId(2)]), None, "unknown");
        assert!(ShardTable::even(4094).after_split(ShardId(0)).is_some());
        assert_eq!(ShardTable::even(4095).after_split(ShardId(0)), None, "no ids are left");
        let halved =
            std::iter::successors(Some(ShardTable::even(1)), |table| table.after_split(table.owner(Bucket(0))));
        assert_eq!(halved.last().unwrap().splits().len(), 16, "a single bucket");
    }
}
