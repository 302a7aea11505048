//! The order of a conversation list.
//!
//! The list is sorted by each conversation's newest message, whose time takes a search to find. The time of its newest
//! record of any kind is stored in the conversation's row. Invariant: that record is at least as new as the newest
//! message. Conversations are therefore visited in the order of their newest records, and the search runs only for
//! those that could be on the requested page.

use std::collections::BinaryHeap;

use hashbrown::HashMap;
use logstore::id::TimeMs;
use parking_lot::Mutex;

use super::SortKey;
use crate::read::newest::SortTimeSearch;
use crate::service::ServiceContext;

/// Maximum number of cached conversation sort times. That many take about 4 MiB.
const CACHED_SORT_TIMES_MAX: usize = 50_000;

/// An upper bound on a conversation's sort key, and an optional search. The search is present if the real key may be
/// lower than the bound. Running it finds the exact timestamp by which to sort the conversation.
pub(super) type SortCandidate = (SortKey, Option<SortTimeSearch>);

/// Finds the times by which conversation lists are sorted. The times are cached, because computing a page revisits the
/// conversations of all earlier pages.
#[derive(Default)]
pub(super) struct ListOrder {
    times: Mutex<HashMap<SortTimeSearch, TimeMs>>,
}

impl ListOrder {
    /// Returns the `count` highest sort keys below `after`, in descending order.
    pub async fn page(
        &self,
        core: &ServiceContext,
        candidates: Vec<SortCandidate>,
        after: Option<SortKey>,
        count: usize,
    ) -> Vec<SortKey> {
        let (mut candidates, mut page) = (BinaryHeap::from(candidates), Vec::new());
        while page.len() < count {
            match candidates.pop() {
                Some((key, Some(search))) => {
                    candidates.push((SortKey { time: self.time(core, search).await.unwrap_or(key.time), ..key }, None));
                }
                Some((key, None)) => page.extend(after.is_none_or(|after| key < after).then_some(key)),
                None => break,
            }
        }
        page
    }

    /// Returns a conversation's sort time, from the cache or by running `search`.
    pub async fn time(&self, core: &ServiceContext, search: SortTimeSearch) -> Option<TimeMs> {
        let cached = self.times.lock().get(&search).copied();
        if cached.is_some() {
            return cached;
        }
        let time = search.run(&**core.shard_of(search.conversation)).await?;
        let mut times = self.times.lock();
        if times.len() >= CACHED_SORT_TIMES_MAX {
            times.clear();
        }
        times.insert(search, time);
        Some(time)
    }
}
