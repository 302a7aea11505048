//! A sort for code that runs rarely. The standard library's sort is compiled again for every key function, at several
//! kilobytes each. This one is compiled once, and pays for that with an allocation and an indirect call per comparison.

use std::cmp::Ordering;

/// Like [`slice::sort_by_key`]: items with equal keys keep their order.
pub(crate) fn cold_sort_by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    let swaps = sorting_swaps(items.len(), &|a, b| key(&items[a]).cmp(&key(&items[b])));
    for (position, other) in swaps.into_iter().enumerate() {
        items.swap(position, other);
    }
}

/// For each position in turn, the position to swap it with.
fn sorting_swaps(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|a, b| compare(*a, *b));
    for position in 0..len {
        // An item that began at an earlier position has been swapped away, so follow it.
        while sources[position] < position {
            sources[position] = sources[sources[position]];
        }
    }
    sources
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_order_is_that_of_the_standard_stable_sort(mut items: Vec<u8>) {
            let mut expected = items.clone();
            expected.sort_by_key(|item| item % 8);
            cold_sort_by_key(&mut items, |item| item % 8);
            prop_assert_eq!(items, expected);
        }
    }
}
