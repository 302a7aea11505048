//! A double-ended queue that is stored in small chunks of one size.
//!
//! A `VecDeque` of a busy shard's locations moves to an allocation of another size whenever it doubles or shrinks. It
//! copies under the journal's lock, and the allocator keeps megabytes resident for each size that is still in use.
//!
//! Invariants: every chunk but the last is full. The removed items at the start of the first chunk do not fill it.

use std::collections::VecDeque;

const ITEMS_PER_CHUNK: usize = 256;

/// A queue whose memory follows its length to within two chunks.
#[derive(Debug)]
pub(super) struct ChunkedDeque<T> {
    chunks: VecDeque<Vec<T>>,
    /// The number of removed items at the start of the first chunk.
    removed: usize,
    len: usize,
}

impl<T> Default for ChunkedDeque<T> {
    fn default() -> ChunkedDeque<T> {
        ChunkedDeque { chunks: VecDeque::new(), removed: 0, len: 0 }
    }
}

impl<T: Copy> ChunkedDeque<T> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of items for which memory is allocated.
    pub fn capacity(&self) -> usize {
        self.chunks.back().map_or(0, |last| (self.chunks.len() - 1) * ITEMS_PER_CHUNK + last.capacity())
    }

    pub fn get(&self, at: usize) -> Option<&T> {
        let at = at.checked_add(self.removed)?;
        self.chunks.get(at / ITEMS_PER_CHUNK)?.get(at % ITEMS_PER_CHUNK)
    }

    pub fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        let at = at.checked_add(self.removed)?;
        self.chunks.get_mut(at / ITEMS_PER_CHUNK)?.get_mut(at % ITEMS_PER_CHUNK)
    }

    /// The items from position `at` on.
    pub fn iter_from(&self, at: usize) -> impl Iterator<Item = &T> {
        (at..self.len).map_while(|at| self.get(at))
    }

    pub fn into_items(self) -> impl Iterator<Item = T> {
        self.chunks.into_iter().flatten().skip(self.removed)
    }

    pub fn push_back(&mut self, item: T) {
        match self.chunks.back_mut() {
            Some(last) if last.len() < ITEMS_PER_CHUNK => last.push(item),
            last => {
                // The first chunk starts small, because most shards of a quiet node hold few entries.
                let mut chunk = Vec::with_capacity(if last.is_some() { ITEMS_PER_CHUNK } else { 0 });
                chunk.push(item);
                self.chunks.push_back(chunk);
            }
        }
        self.len += 1;
    }

    pub fn pop_back(&mut self) -> Option<T> {
        self.len = self.len.checked_sub(1)?;
        let item = self.chunks.back_mut()?.pop();
        self.chunks.pop_back_if(|last| last.is_empty());
        item
    }

    pub fn pop_front(&mut self) -> Option<T> {
        let item = *self.get(0)?;
        self.len -= 1;
        self.removed += 1;
        if self.removed == ITEMS_PER_CHUNK {
            self.chunks.pop_front();
            self.removed = 0;
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn run_length() -> impl Strategy<Value = usize> {
        prop_oneof![0..3usize, ITEMS_PER_CHUNK - 1..=ITEMS_PER_CHUNK + 1, 0..3 * ITEMS_PER_CHUNK]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn it_acts_as_a_vec_deque_and_frees_what_it_removes(runs in prop::collection::vec((0..4, run_length()), 0..20)) {
            let (mut chunked, mut model, mut items) = (ChunkedDeque::default(), VecDeque::new(), 0u64..);
            for (action, length) in runs {
                for item in items.by_ref().take(length) {
                    match action {
                        0 => prop_assert_eq!(chunked.pop_front(), model.pop_front()),
                        1 => prop_assert_eq!(chunked.pop_back(), model.pop_back()),
                        _ => {
                            chunked.push_back(item);
                            model.push_back(item);
                        }
                    }
                }
                prop_assert_eq!(chunked.len(), model.len());
                prop_assert_eq!(chunked.get_mut(length), model.get_mut(length));
                prop_assert!(chunked.iter_from(length).eq(model.iter().skip(length)));
                prop_assert!((model.len()..model.len() + 2 * ITEMS_PER_CHUNK).contains(&chunked.capacity()));
            }
            prop_assert!(chunked.into_items().eq(model));
        }
    }
}
