//! Identifies messages that may be refused temporarily, because the timestamp in their id is too old or too far in the
//! future. Also limits the rate at which each sender can make the shard look up old ids.
//!
//! A message id contains the time of the sender's first attempt. To recognize retries, the state machine remembers
//! recent ids for at least two minutes of log time (the dedup window). If an id's time is well inside that window, the
//! message gets a final outcome when it is first applied. Any other message may be refused now and accepted later. To
//! keep the order, the connection's later messages to that conversation must wait for its outcome.

use hashbrown::HashMap;
use logstore::id::{ClientMsgId, TimeMs, UserId};

use crate::ShardScale;
use crate::state::{DEDUP_WINDOW_MS, SKEW_MS};

/// Allowance for the time that passes between proposing a command and applying it.
const APPLY_DELAY_SLACK_MS: u64 = 10_000;
const _: () = assert!(
    SKEW_MS + APPLY_DELAY_SLACK_MS < DEDUP_WINDOW_MS,
    "the dedup window must be longer than the clock skew plus the slack for the delay until an entry is applied"
);

/// Whether the state machine might refuse this message only temporarily. That can happen if the timestamp in the
/// message id is too old or too far in the future.
pub(crate) fn may_be_refused_temporarily(id: ClientMsgId, now: TimeMs) -> bool {
    let made = id.timestamp().0;
    made < now.0.saturating_sub(DEDUP_WINDOW_MS - SKEW_MS - APPLY_DELAY_SLACK_MS)
        || made + APPLY_DELAY_SLACK_MS > now.0 + SKEW_MS
}

/// How many old message ids one sender may have looked up on disk in a burst. Bursts are allowed because a phone that
/// was offline sends all its queued messages at once.
const LOOKUP_BURST_MAX: u64 = 512;
/// Sustained lookups per second per sender.
const LOOKUPS_PER_SECOND: u64 = 100;
/// Maximum number of senders whose token buckets are kept. Above this limit all buckets are dropped, which resets every
/// sender's rate limit.
const SENDERS_MAX: usize = 16_384;

/// Limits the rate at which each sender's old message ids are looked up, with one token bucket per sender.
#[derive(Default)]
pub(crate) struct SenderLookupRateLimiter {
    scale: ShardScale,
    senders: HashMap<UserId, TokenBucket>,
}

struct TokenBucket {
    /// The tokens available in the rate limiter's bucket. One lookup costs 1,000 tokens.
    tokens: u64,
    at: TimeMs,
}

impl SenderLookupRateLimiter {
    pub(crate) fn new(scale: ShardScale) -> SenderLookupRateLimiter {
        SenderLookupRateLimiter { scale, senders: HashMap::new() }
    }

    /// Whether the sender's rate limit allows another lookup of an old message id now.
    pub(crate) fn allows(&mut self, sender: UserId, now: TimeMs) -> bool {
        if self.senders.len() >= self.scale.apply(SENDERS_MAX) {
            self.senders.clear();
        }
        self.senders
            .entry(sender)
            .or_insert(TokenBucket { tokens: self.scale.apply_u64(LOOKUP_BURST_MAX) * 1000, at: now })
            .try_take_token(now, self.scale)
    }
}

impl TokenBucket {
    fn try_take_token(&mut self, now: TimeMs, scale: ShardScale) -> bool {
        let earned = now.0.saturating_sub(self.at.0).saturating_mul(scale.apply_u64(LOOKUPS_PER_SECOND));
        self.tokens = self.tokens.saturating_add(earned).min(scale.apply_u64(LOOKUP_BURST_MAX) * 1000);
        self.at = now;
        let enough = self.tokens >= 1000;
        if enough {
            self.tokens -= 1000;
        }
        enough
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id_with_timestamp(made_ms: u64) -> ClientMsgId {
        ClientMsgId(u128::from(made_ms) << 80 | 0x7000_8000_0000_0000_0000)
    }

    #[test]
    fn ids_well_inside_the_dedup_window_are_never_refused_temporarily() {
        let now = TimeMs(10_000_000);
        for made in [now.0, now.0 - 79_000, now.0 + 19_000] {
            assert!(!may_be_refused_temporarily(id_with_timestamp(made), now), "{made}");
        }
        for made in [0, now.0 - 81_000, now.0 + 21_000] {
            assert!(may_be_refused_temporarily(id_with_timestamp(made), now), "{made}");
        }
    }

    #[test]
    fn a_sender_earns_lookups_over_time() {
        let mut limit = SenderLookupRateLimiter::default();
        let sender = UserId(1);
        assert!((0..LOOKUP_BURST_MAX).all(|_| limit.allows(sender, TimeMs(5_000))));
        assert!(!limit.allows(sender, TimeMs(5_000)));
        assert!(limit.allows(UserId(2), TimeMs(5_000)));
        assert!((0..LOOKUPS_PER_SECOND).all(|_| limit.allows(sender, TimeMs(6_000))));
        assert!(!limit.allows(sender, TimeMs(6_000)));
    }

    #[test]
    fn a_sender_gets_as_many_lookups_from_few_shards_as_from_64() {
        let mut limit = SenderLookupRateLimiter::new(ShardScale::for_shards(4));
        let mut allowed_at = |now| (0..100_000).take_while(|_| limit.allows(UserId(1), TimeMs(now))).count() as u64;
        assert_eq!((allowed_at(5_000), allowed_at(6_000)), (16 * LOOKUP_BURST_MAX, 16 * LOOKUPS_PER_SECOND));
    }
}
