//! A value for each shard id, including the ids that later splits will issue.
//!
//! Invariant: a value never moves, so the delivery path finds it without a lock.

use std::ops::Index;
use std::sync::OnceLock;

use logstore::id::ShardId;

/// Chunk k holds 2^k values, and is filled with defaults when one of them is first used.
#[derive(Default)]
pub(crate) struct PerShard<T>([OnceLock<Box<[T]>>; u16::BITS as usize + 1]);

impl<T: Default> Index<ShardId> for PerShard<T> {
    type Output = T;

    #[inline]
    fn index(&self, shard: ShardId) -> &T {
        let number = usize::from(shard.0) + 1;
        let chunk = number.ilog2() as usize;
        let values = self.0[chunk].get_or_init(|| std::iter::repeat_with(T::default).take(1 << chunk).collect());
        &values[number - (1 << chunk)]
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn every_id_has_a_value_of_its_own() {
        let values = PerShard::<Cell<u16>>::default();
        (0..=u16::MAX).for_each(|id| values[ShardId(id)].set(id));
        assert!((0..=u16::MAX).all(|id| values[ShardId(id)].get() == id));
    }
}
