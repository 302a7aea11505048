//! Per-second rate limits on this node, for messages per conversation and signals (system-log notifications) per
//! sender. They keep a flooded conversation or a noisy sender from using up a shard's capacity.

use std::hash::Hash;
use std::time::Duration;

use hashbrown::HashMap;
use logstore::id::TimeMs;
use parking_lot::Mutex;
use smallvec::SmallVec;

/// The retry delay given to a rate-limited client.
pub(super) const RATE_RETRY_AFTER: Duration = Duration::from_secs(1);
/// A per-second limit of this value or more is treated as unlimited. It could never be reached, because a shard can
/// handle only half this rate.
const UNLIMITED_RATE: u64 = 1_000_000;

/// A rate limiter that counts events per key in the current second. It holds at most one entry per message sent in that
/// second.
pub(super) struct RateLimiter<K> {
    most: u64,
    second: Mutex<OneSecondWindow<K>>,
}

struct OneSecondWindow<K> {
    number: u64,
    taken: HashMap<K, u64>,
}

impl<K: Copy + Eq + Hash> RateLimiter<K> {
    /// Creates a rate limiter that allows each key at most `most` actions per second.
    pub fn new(most: u64) -> RateLimiter<K> {
        RateLimiter { most, second: Mutex::new(OneSecondWindow { number: 0, taken: HashMap::new() }) }
    }

    /// Whether a rate limit applies. A limit of `UNLIMITED_RATE` or more counts as no limit.
    pub fn has_limit(&self) -> bool {
        self.most < UNLIMITED_RATE
    }

    /// Counts one event for each key in `to`. Returns the keys that are now over the limit; the caller must reject the
    /// request's items for those keys.
    pub fn count(&self, now: TimeMs, to: impl Iterator<Item = K>) -> SmallVec<[K; 1]> {
        let mut over = SmallVec::new();
        let mut second = self.second.lock();
        if second.number != now.0 / 1000 {
            *second = OneSecondWindow { number: now.0 / 1000, taken: HashMap::new() };
        }
        for whom in to {
            let taken = second.taken.entry(whom).or_default();
            *taken += 1;
            if *taken > self.most && !over.contains(&whom) {
                over.push(whom);
            }
        }
        over
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::ConversationId;

    use super::*;

    #[test]
    fn only_the_conversation_over_its_rate_limit_is_refused_and_only_for_a_second() {
        let rates = RateLimiter::new(2);
        let [loud, quiet] = [1, 2].map(ConversationId::group);
        assert!(rates.count(TimeMs(1500), [loud, quiet, loud].into_iter()).is_empty());
        assert_eq!(rates.count(TimeMs(1999), [quiet, loud].into_iter())[..], [loud]);
        assert!(rates.count(TimeMs(2000), [loud].into_iter()).is_empty());
        assert!(rates.has_limit() && !RateLimiter::<ConversationId>::new(UNLIMITED_RATE).has_limit());
    }
}
