//! A list with one item for each gateway, in order of first use.
//!
//! Invariant: finding a gateway's item takes constant time, and with few gateways it allocates nothing.

use hashbrown::HashMap;
use smallvec::SmallVec;

use super::GatewayId;

/// Up to this many gateways, a linear search is faster than building a hash table.
const LINEAR_SEARCH_MAX: usize = 8;

/// One item for each gateway.
pub(super) struct ByGateway<T> {
    items: SmallVec<[(GatewayId, T); 1]>,
    /// The position of each item after the first [`LINEAR_SEARCH_MAX`].
    positions: Option<HashMap<GatewayId, usize>>,
}

impl<T> Default for ByGateway<T> {
    fn default() -> ByGateway<T> {
        ByGateway { items: SmallVec::new(), positions: None }
    }
}

impl<T> ByGateway<T> {
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns a gateway's item, which is made by `new` if the gateway has none.
    #[inline]
    pub fn get_or_insert_with(&mut self, gateway: GatewayId, new: impl FnOnce() -> T) -> &mut T {
        let is_first = self.items.first().is_some_and(|(first, _)| *first == gateway);
        if is_first { &mut self.items[0].1 } else { self.search_or_insert_with(gateway, new) }
    }

    #[inline(never)]
    fn search_or_insert_with(&mut self, gateway: GatewayId, new: impl FnOnce() -> T) -> &mut T {
        let among_first = self.items.iter().take(LINEAR_SEARCH_MAX).position(|(known, _)| *known == gateway);
        let at = among_first.unwrap_or_else(|| match self.items.len() {
            end if end < LINEAR_SEARCH_MAX => end,
            end => *self.positions.get_or_insert_default().entry(gateway).or_insert(end),
        });
        if at == self.items.len() {
            self.items.push((gateway, new()));
        }
        &mut self.items[at].1
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.items.iter_mut().map(|(_, item)| item)
    }

    pub fn into_list(self) -> SmallVec<[(GatewayId, T); 1]> {
        self.items
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_gateway_has_one_item_in_order_of_first_use() {
        let mut counts = ByGateway::default();
        for gateway in (0..30).rev().chain(0..30).chain(5..6) {
            *counts.get_or_insert_with(GatewayId(gateway), || 0) += 1;
        }
        let expected: Vec<_> = (0..30).rev().map(|id| (GatewayId(id), if id == 5 { 3 } else { 2 })).collect();
        assert_eq!(counts.into_list().into_vec(), expected);
    }
}
