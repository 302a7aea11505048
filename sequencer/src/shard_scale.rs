//! Scales limits that apply to each shard, so that a node with few shards has the same capacity as a node with 64.
//!
//! Invariants: summed over all shards, a scaled limit is at least 64 times its base value. With 64 or more shards, it
//! is the base value. Limits of the replicated state machine are never scaled, because every release must apply a log
//! in the same way.

/// The number of shards for which the base values of the limits were chosen.
const BASE_SHARDS: usize = 64;

/// The factor by which a cluster multiplies its limits per shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardScale(usize);

impl ShardScale {
    /// Returns the scale of a cluster with this many shards.
    pub fn for_shards(shards: usize) -> ShardScale {
        ShardScale(BASE_SHARDS.div_ceil(shards.max(1)))
    }

    /// Scales a limit from its base value.
    pub fn apply(self, base: usize) -> usize {
        base.saturating_mul(self.0)
    }

    /// Like [`ShardScale::apply`], for a `u64`.
    pub fn apply_u64(self, base: u64) -> u64 {
        base.saturating_mul(self.0 as u64)
    }
}

/// Leaves every limit at its base value.
impl Default for ShardScale {
    fn default() -> ShardScale {
        ShardScale(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_shards_keep_the_total_of_64_and_many_keep_the_base_value() {
        for shards in 1..64 {
            let total = ShardScale::for_shards(shards).apply(1) * shards;
            assert!((64..64 + shards).contains(&total), "{shards} shards have a total of {total}");
        }
        assert_eq!([64, 65, 4096].map(|shards| ShardScale::for_shards(shards).apply(10)), [10; 3]);
    }
}
