//! Divides a message rate fairly between users. It uses no clock and does no I/O.
//!
//! A token bucket fills at the rate. A user is admitted while it holds more tokens than they have recently used. Under
//! overload the bucket drains until it holds back the heaviest users, who then get equal shares, while everybody who
//! sends less still passes. A request is admitted whole and may leave the bucket in debt, so no request is too large.
//! Light users do not wait for such a debt: a second bucket, from which only they take, admits them.
//!
//! Invariants:
//!
//! - In any period, the admitted cost exceeds the rate by at most two full buckets and one request.
//! - The table of users has a fixed size. It forgets the lightest ones, and never charges a user for another.

use std::time::Duration;

use logstore::id::UserId;

/// The time constant with which a user's usage decays. A steady sender's usage is their rate times this.
const USAGE_SECONDS: f64 = 4.0;
/// The size of a bucket. It exceeds [`USAGE_SECONDS`], so that a lone user can have the whole rate.
const BUCKET_SECONDS: f64 = 5.0;
/// The highest usage of a light user: four messages a second, or 16 at once.
const LIGHT_USAGE_MAX: f64 = 16.0;
/// How long a refused user stays refused, just under the delay that clients are told. Their requests in flight would
/// otherwise take tokens, and then fail because their predecessor was refused.
const BACKOFF_SECONDS: f64 = 0.04;
/// The table has 2^13 sets of four users, and takes 1 MiB.
const SET_BITS: u32 = 13;
const USERS_PER_SET: usize = 4;

/// Admits requests at a rate. Times are measured from any fixed moment.
pub(crate) struct FairAdmission {
    per_second: f64,
    tokens: f64,
    light_tokens: f64,
    /// The latest time seen, in seconds.
    now: f64,
    senders: Vec<[Sender; USERS_PER_SET]>,
}

#[derive(Clone, Copy, Default)]
struct Sender {
    user: UserId,
    usage: f64,
    used_at: f64,
    refused_until: f64,
}

impl FairAdmission {
    /// Starts with full buckets.
    pub(crate) fn new(per_second: f64, now: Duration) -> FairAdmission {
        let (tokens, senders) = (per_second * BUCKET_SECONDS, vec![Default::default(); 1 << SET_BITS]);
        FairAdmission { per_second, tokens, light_tokens: tokens, now: now.as_secs_f64(), senders }
    }

    /// Changes the rate. At a rate of zero, nothing is admitted.
    pub(crate) fn set_rate(&mut self, per_second: f64, now: Duration) {
        self.refill(now);
        self.per_second = per_second;
    }

    /// Decides on a request that counts as `messages` messages, and charges the user if it is admitted.
    pub(crate) fn admit(&mut self, user: UserId, messages: usize, now: Duration) -> bool {
        self.refill(now);
        let (cost, now) = (messages as f64, self.now);
        let sender = find_or_replace_lightest(&mut self.senders, user, now);
        // Usage from before a fall of the rate must not keep a user away from a full bucket.
        let usage = sender.usage_at(now).min(self.per_second * USAGE_SECONDS);
        if usage + cost <= LIGHT_USAGE_MAX {
            if usage >= self.light_tokens {
                return false;
            }
            self.light_tokens -= cost;
        } else if now < sender.refused_until {
            return false;
        } else if usage >= self.tokens {
            sender.refused_until = now + BACKOFF_SECONDS;
            return false;
        }
        self.tokens -= cost;
        (sender.usage, sender.used_at) = (usage + cost, now);
        true
    }

    fn refill(&mut self, now: Duration) {
        let now = now.as_secs_f64().max(self.now);
        let earned = (now - std::mem::replace(&mut self.now, now)) * self.per_second;
        for tokens in [&mut self.tokens, &mut self.light_tokens] {
            *tokens = (*tokens + earned).min(self.per_second * BUCKET_SECONDS);
        }
    }
}

impl Sender {
    fn usage_at(&self, now: f64) -> f64 {
        self.usage * ((self.used_at - now) / USAGE_SECONDS).exp()
    }
}

fn find_or_replace_lightest(senders: &mut [[Sender; USERS_PER_SET]], user: UserId, now: f64) -> &mut Sender {
    // The server assigns user ids, so the hash needs no key.
    let set = &mut senders[(user.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SET_BITS)) as usize];
    if let Some(at) = set.iter().position(|sender| sender.user == user) {
        return &mut set[at];
    }
    let usages = set.iter_mut().map(|sender| (sender.usage_at(now), sender));
    let (_, lightest) = usages.min_by(|a, b| a.0.total_cmp(&b.0)).expect("a set is not empty");
    *lightest = Sender { user, ..Sender::default() };
    lightest
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offers five minutes of load to a rate of 1,000 a second. Each user sends (messages, every so many ms). Returns
    /// the admitted messages a second of each.
    fn admitted_rates(users: &[(usize, u64)]) -> Vec<f64> {
        let (mut admission, mut admitted) = (FairAdmission::new(1000.0, Duration::ZERO), vec![0; users.len()]);
        for ms in 0..300_000 {
            for (&(messages, every_ms), user) in users.iter().zip(0u64..) {
                let is_due = (ms + user).is_multiple_of(every_ms);
                if is_due && admission.admit(UserId(user), messages, Duration::from_millis(ms)) {
                    admitted[user as usize] += messages;
                }
            }
        }
        let rates: Vec<f64> = admitted.into_iter().map(|count| count as f64 / 300.0).collect();
        assert!((990.0..1070.0).contains(&rates.iter().sum::<f64>()), "{rates:?}");
        rates
    }

    #[test]
    fn heavy_users_get_equal_shares_of_what_the_others_leave() {
        let rates = admitted_rates(&[(1, 1000), (1, 10), (1, 1), (4, 3), (64, 20)]);
        assert_eq!(rates[..2], [1.0, 100.0]);
        assert!(rates[2..].iter().all(|rate| (270.0..330.0).contains(rate)), "{rates:?}");
    }

    #[test]
    fn a_light_user_passes_beside_a_crowd_and_beside_requests_larger_than_the_bucket() {
        assert_eq!(admitted_rates(&[vec![(1, 1000)], vec![(1, 80); 400]].concat())[0], 1.0);
        assert_eq!(admitted_rates(&[(1, 1000), (8000, 100)])[0], 1.0);
    }

    #[test]
    fn more_users_than_the_table_holds_do_not_hide_a_heavy_one() {
        let mut admission = FairAdmission::new(10_000.0, Duration::ZERO);
        for n in 1..200_000 {
            let now = Duration::from_micros(n * 200);
            (0..4).for_each(|_| _ = admission.admit(UserId(0), 1, now));
            assert!(admission.admit(UserId(n), 1, now), "user {n}");
        }
    }

    #[test]
    fn a_lone_user_keeps_sending_when_the_rate_falls_unless_it_falls_to_zero() {
        let mut admission = FairAdmission::new(1000.0, Duration::ZERO);
        for (rate, second) in [1000.0, 1000.0, 50.0, 50.0, 50.0, 0.0].into_iter().zip(0..) {
            admission.set_rate(rate, Duration::from_secs(second));
            let times = (0..1000).map(|ms| Duration::from_millis(second * 1000 + ms));
            let admitted = times.filter(|now| admission.admit(UserId(1), 5, *now)).count();
            assert_eq!(admitted > 0, rate > 0.0, "in second {second}");
        }
    }
}
