//! The limit on wrong service keys from one IP address.
//!
//! Invariants:
//!
//! - Only wrong keys count against the limit. A key that is refused because of the limit is not sent to a core node.
//! - Repeating a wrong key is not a new guess, so a program that still uses a revoked key locks out no other key.
//! - A key that was valid when the address last sent it is always checked. The check is never skipped, so a revocation
//!   takes effect at once.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use fanout::{Code, RequestError};
use sequencer::state::ServiceKey;

use super::bucket::TokenBucket;
use super::limiter::Limiter;
use crate::backend::Answer;
use crate::config::Rate;

impl Limiter {
    /// Runs `check`, which verifies the service key `key` from `ip`, unless that address has sent too many wrong keys.
    pub(crate) async fn limit_service_key_check(
        &self,
        ip: IpAddr,
        key: &str,
        check: impl Future<Output = Answer>,
    ) -> Answer {
        let (rate, now) = (self.config.address_service_key_failures, Instant::now());
        let (address, key) = (self.address(ip, now), KeyHash(self.service_key_hasher.hash_one(key)));
        if address.is_shared {
            return check.await;
        }
        let wait = address.usage.lock().service_keys.wait(key, rate, now);
        if let Some(wait) = wait {
            self.report_refusal(&address, "address_service_key_failures", now);
            let seconds = wait.as_secs() + 1;
            let message = format!("too many wrong service keys from this address; retry in {seconds} s");
            return Err(RequestError::later(Code::RateLimited, message, Duration::from_secs(seconds)));
        }
        let answer = check.await;
        match &answer {
            Ok(_) => address.usage.lock().service_keys.record_valid(key),
            Err(error) if error.code == Code::Unauthenticated => {
                address.usage.lock().service_keys.record_wrong(key, rate, Instant::now());
            }
            Err(_) => {}
        }
        answer
    }
}

/// The service keys that one address has sent. Valid and wrong keys are listed apart, so that guesses cannot displace a
/// valid key.
#[derive(Default)]
pub(super) struct ServiceKeyUsage {
    valid: RecentKeys,
    wrong: RecentKeys,
    /// Counts different wrong keys, and limits the keys that are in neither list.
    guesses: TokenBucket,
    /// Counts requests with a wrong key, and limits the keys that are known to be wrong.
    failures: TokenBucket,
}

impl ServiceKeyUsage {
    /// Whether there is nothing worth keeping: no valid key, and no recent failure.
    pub(super) fn has_expired(&self, now: Instant) -> bool {
        self.valid.0.is_empty() && self.guesses.is_full(now) && self.failures.is_full(now)
    }

    /// The time until `key` may be checked, or `None` if it may be checked now.
    fn wait(&self, key: KeyHash, rate: Rate, now: Instant) -> Option<Duration> {
        if self.valid.contains(key) {
            return None;
        }
        let bucket = if self.wrong.contains(key) { self.failures } else { self.guesses };
        bucket.wait(rate, now)
    }

    fn record_valid(&mut self, key: KeyHash) {
        self.wrong.remove(key);
        self.valid.insert(key);
    }

    fn record_wrong(&mut self, key: KeyHash, rate: Rate, now: Instant) {
        if !self.wrong.contains(key) {
            self.guesses.charge_unless_empty(rate, 1, now);
        }
        self.failures.charge_unless_empty(rate, 1, now);
        self.valid.remove(key);
        self.wrong.insert(key);
    }
}

/// A randomly keyed hash of a service key, so that the limiter holds no secret.
#[derive(Clone, Copy, PartialEq, Eq)]
struct KeyHash(u64);

/// The most recently inserted keys, oldest first. There is room for as many keys as a cluster can have.
#[derive(Default)]
struct RecentKeys(VecDeque<KeyHash>);

impl RecentKeys {
    fn contains(&self, key: KeyHash) -> bool {
        self.0.contains(&key)
    }

    fn insert(&mut self, key: KeyHash) {
        self.remove(key);
        if self.0.len() == ServiceKey::MAX {
            self.0.pop_front();
        }
        self.0.push_back(key);
    }

    fn remove(&mut self, key: KeyHash) {
        self.0.retain(|known| *known != key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: Rate = Rate::new(100, Duration::from_secs(300));
    const VALID: KeyHash = KeyHash(0);

    /// Sends these wrong keys, and returns how many of them were checked.
    fn count_checked(usage: &mut ServiceKeyUsage, keys: impl Iterator<Item = u64>, now: Instant) -> usize {
        let mut checked = 0;
        for key in keys.map(KeyHash) {
            if usage.wait(key, RATE, now).is_none() {
                usage.record_wrong(key, RATE, now);
                checked += 1;
            }
        }
        checked
    }

    #[test]
    fn repeated_wrong_keys_are_limited_without_locking_out_a_new_key() {
        let (mut usage, now) = (ServiceKeyUsage::default(), Instant::now());
        assert_eq!(count_checked(&mut usage, (1..=5).cycle().take(1000), now), 100);
        assert_eq!(usage.wait(VALID, RATE, now), None);
    }

    #[test]
    fn guesses_are_limited_without_locking_out_a_key_that_was_valid() {
        let (mut usage, now) = (ServiceKeyUsage::default(), Instant::now());
        usage.record_valid(VALID);
        assert_eq!(count_checked(&mut usage, 1..1000, now), 100);
        assert_eq!((usage.wait(VALID, RATE, now), usage.wrong.0.len()), (None, ServiceKey::MAX));
        assert!(!usage.has_expired(now + RATE.period));
    }

    #[test]
    fn a_revoked_key_loses_its_exemption() {
        let (mut usage, now) = (ServiceKeyUsage::default(), Instant::now());
        usage.record_valid(VALID);
        assert_eq!(count_checked(&mut usage, std::iter::repeat_n(VALID.0, 1000), now), 100);
        assert!(usage.has_expired(now + RATE.period));
    }
}
