//! Rate limits, such as for messages per conversation and signals (system-log notifications) per sender. They keep a
//! flooded conversation or a noisy sender from using up a shard's capacity.
//!
//! Each node counts the events that it receives. Where shards are placed on some of the nodes, the leader of a key's
//! shard also counts the events of all other nodes, so that a limit does not grow with the cluster.
//!
//! Invariant: a rate limit never makes a request fail for lack of a leader. Only this node's count then applies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use hashbrown::HashMap;
use logstore::id::{ConversationId, ShardId, TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::{Clock, Freshness, Sequencer};
use skein_model::FIXED_LIMITS;
use smallvec::SmallVec;

use crate::live::Live;
use crate::{Code, Limits, RequestError};

/// The retry delay given to a rate-limited client.
pub(super) const RATE_RETRY_AFTER: Duration = Duration::from_secs(1);
/// A per-second limit of this value or more is treated as unlimited. It could never be reached, because a shard can
/// handle only half this rate.
const UNLIMITED_RATE: u64 = 1_000_000;
/// How long a request waits for the counts of other nodes.
const LEADER_COUNT_TIMEOUT: Duration = Duration::from_millis(500);
/// More calls than anyone dials by hand.
const RINGS_PER_MINUTE_MAX: usize = FIXED_LIMITS.user_rings;
/// Enough for the burst of ICE candidates with which a call connects.
const CALL_SIGNALS_PER_SECOND_MAX: usize = FIXED_LIMITS.user_call_signals;
/// Each enrolment makes the next sender in all of the user's encrypted conversations wait for a new key.
const ENROLMENTS_PER_HOUR_MAX: usize = FIXED_LIMITS.user_enrolments;
/// So does each join, in one group.
const ENCRYPTED_JOINS_PER_HOUR_MAX: usize = FIXED_LIMITS.encrypted_joins;
/// Enough for a sender in a group whose members change every second.
const KEY_ITEMS_PER_MINUTE_MAX: usize = FIXED_LIMITS.member_key_items;
/// Enough for eight of the largest entries.
const KEY_PIECES_PER_MINUTE_MAX: usize = FIXED_LIMITS.member_key_pieces;

/// Whether `limits.conversation_messages` is low enough to be enforced.
pub fn limits_conversation_rate(limits: &Limits) -> bool {
    limits.conversation_messages < UNLIMITED_RATE
}

/// The kinds of events that are limited. Each number is the kind of the query that counts them at a leader.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rate {
    ConversationMessages = 160,
    UserSignals = 161,
    UserGroupAdditions = 162,
    UserSearches = 164,
    UserRings = 165,
    UserCallSignals = 166,
    UserEnrolments = 167,
    EncryptedJoins = 168,
    MemberKeyItems = 169,
    MemberKeyPieces = 170,
}

impl Rate {
    /// The period in which events are counted.
    fn window_ms(self) -> u64 {
        match self {
            Rate::UserEnrolments | Rate::EncryptedJoins => 3_600_000,
            Rate::UserRings | Rate::MemberKeyItems | Rate::MemberKeyPieces => 60_000,
            _ => 1000,
        }
    }
}

/// The keys that are over their limit.
pub(super) type OverLimit = SmallVec<[ConversationId; 1]>;

/// A rate limit per conversation. A user's events are counted under the id of their system log.
pub(super) struct RateLimiter {
    rate: Rate,
    sequencer: Arc<Sequencer>,
    clock: Arc<dyn Clock>,
    counts: Arc<Counts>,
}

/// Counts events per key in the current window. It holds at most one entry per event in that window.
struct Counts {
    rate: Rate,
    limits: Live<Limits>,
    window: Mutex<Window>,
}

#[derive(Default)]
struct Window {
    number: u64,
    taken: HashMap<ConversationId, u64>,
}

impl RateLimiter {
    /// Creates a rate limiter for the events of `rate`, and starts to count for other nodes.
    pub fn new(rate: Rate, limits: &Live<Limits>, sequencer: &Arc<Sequencer>, clock: &Arc<dyn Clock>) -> RateLimiter {
        let counts = Arc::new(Counts::new(rate, limits.clone()));
        let (for_peers, peers_clock) = (Arc::clone(&counts), Arc::clone(clock));
        sequencer.set_query_handler(rate as u8, move |_, keys: Bytes| {
            let over = for_peers.count(peers_clock.now(), decode_keys(keys));
            std::future::ready(Ok(encode_keys(&over))).boxed()
        });
        RateLimiter { rate, sequencer: Arc::clone(sequencer), clock: Arc::clone(clock), counts }
    }

    /// Counts one event for `key`, here and at its leader. Returns whether the event is within the limit.
    pub async fn allows(&self, key: ConversationId) -> bool {
        self.count_here(std::iter::once(key)).is_empty() && self.count_at_leaders(vec![key]).await.is_empty()
    }

    /// Counts one event of a user in a conversation, and fails with the text `too_many` if it is over the limit.
    pub async fn check_member(&self, id: ConversationId, user: UserId, too_many: &str) -> Result<(), RequestError> {
        let hash = blake3::hash(&[&id.to_bytes()[..], &user.0.to_be_bytes()].concat());
        let key = ConversationId::from_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"));
        self.allows(key)
            .await
            .then_some(())
            .ok_or_else(|| RequestError::later(Code::RateLimited, too_many, self.retry_after()))
    }

    /// Counts one event on this node for each of `keys`. The caller must reject the events of the keys that are over the
    /// limit, and pass the others to [`RateLimiter::count_at_leaders`].
    pub fn count_here(&self, keys: impl Iterator<Item = ConversationId>) -> OverLimit {
        if self.counts.has_limit() { self.counts.count(self.clock.now(), keys) } else { OverLimit::new() }
    }

    /// How long a key that is over the limit must wait.
    pub fn retry_after(&self) -> Duration {
        let window_ms = self.counts.rate.window_ms();
        Duration::from_millis(window_ms - self.clock.now().0 % window_ms).max(RATE_RETRY_AFTER)
    }

    /// Whether another node counts the events of `key` too.
    pub fn is_counted_elsewhere(&self, key: ConversationId) -> bool {
        self.counts.has_limit() && self.sequencer.has_placement() && !self.sequencer.handle_of(key).leads()
    }

    /// Counts one event at the leader of each of `keys` that is counted elsewhere, with one call per node.
    pub async fn count_at_leaders(&self, keys: Vec<ConversationId>) -> OverLimit {
        let mut by_shard = BTreeMap::<ShardId, Vec<ConversationId>>::new();
        for key in keys.into_iter().filter(|key| self.is_counted_elsewhere(*key)) {
            by_shard.entry(self.sequencer.handle_of(key).id()).or_default().push(key);
        }
        if by_shard.is_empty() {
            return OverLimit::new();
        }
        let requests = by_shard.into_iter().map(|(shard, keys)| (shard, encode_keys(&keys))).collect();
        let replies = self.sequencer.query_shards_with(Freshness::Leader, self.rate as u8, requests);
        let replies = tokio::time::timeout(LEADER_COUNT_TIMEOUT, replies).await.unwrap_or_default();
        replies.into_iter().filter_map(|(_, reply)| reply.ok()).flat_map(decode_keys).collect()
    }
}

impl Counts {
    fn new(rate: Rate, limits: Live<Limits>) -> Counts {
        Counts { rate, limits, window: Mutex::default() }
    }

    /// The number of events that each key may have in a window.
    fn most(&self) -> u64 {
        match self.rate {
            Rate::ConversationMessages => self.limits.conversation_messages,
            Rate::UserSignals => self.limits.user_signals,
            Rate::UserGroupAdditions => self.limits.user_group_adds,
            Rate::UserSearches => self.limits.user_searches,
            Rate::UserRings => RINGS_PER_MINUTE_MAX as u64,
            Rate::UserCallSignals => CALL_SIGNALS_PER_SECOND_MAX as u64,
            Rate::UserEnrolments => ENROLMENTS_PER_HOUR_MAX as u64,
            Rate::EncryptedJoins => ENCRYPTED_JOINS_PER_HOUR_MAX as u64,
            Rate::MemberKeyItems => KEY_ITEMS_PER_MINUTE_MAX as u64,
            Rate::MemberKeyPieces => KEY_PIECES_PER_MINUTE_MAX as u64,
        }
    }

    fn has_limit(&self) -> bool {
        self.most() < UNLIMITED_RATE
    }

    /// Counts one event for each of `keys`, and returns the keys that are now over the limit.
    fn count(&self, now: TimeMs, keys: impl Iterator<Item = ConversationId>) -> OverLimit {
        let mut over = OverLimit::new();
        let (mut window, number) = (self.window.lock(), now.0 / self.rate.window_ms());
        if window.number != number {
            *window = Window { number, taken: HashMap::new() };
        }
        for key in keys {
            let taken = window.taken.entry(key).or_default();
            *taken += 1;
            if *taken > self.most() && !over.contains(&key) {
                over.push(key);
            }
        }
        over
    }
}

fn encode_keys(keys: &[ConversationId]) -> Bytes {
    let mut out = BytesMut::with_capacity(size_of_val(keys));
    keys.iter().for_each(|key| out.put_u128_le(key.0));
    out.freeze()
}

fn decode_keys(mut bytes: Bytes) -> impl Iterator<Item = ConversationId> {
    std::iter::from_fn(move || bytes.try_get_u128_le().ok().map(ConversationId))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_conversation_over_its_rate_limit_is_refused_and_only_for_a_second() {
        let rates = Counts::new(Rate::ConversationMessages, Live::default());
        assert!(!rates.has_limit());
        rates.limits.set(&Limits { conversation_messages: 2, ..Limits::default() }).unwrap();
        let [loud, quiet] = [1, 2].map(ConversationId::group);
        assert!(rates.count(TimeMs(1500), [loud, quiet, loud].into_iter()).is_empty());
        assert_eq!(rates.count(TimeMs(1999), [quiet, loud].into_iter())[..], [loud]);
        assert!(rates.count(TimeMs(2000), [loud].into_iter()).is_empty());
        assert!(rates.has_limit());
    }
}
