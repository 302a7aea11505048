//! The rate limiter's state for one client IP address. IPv6 addresses are grouped by /64 prefix, which is what one
//! subscriber usually gets.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Instant;

use logstore::id::UserId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::bucket::TokenBucket;
use super::lane::AdmissionQueue;
use super::service_keys::ServiceKeyUsage;
use super::table::Expiring;
use super::traffic::TrafficBuckets;
use crate::config::Rate;

/// An IP address's limits grow by their base amount for each group of this many users who are signed in from it. An
/// address with so many users is a carrier's NAT or a public load balancer, so its limits must grow with the number of
/// people behind it.
const USERS_PER_IP_LIMIT_INCREMENT: usize = 250;
/// Maximum number of large frames that one IP address may be sending concurrently on connections that have not
/// completed the `hello` handshake.
const LARGE_FRAMES_MAX: usize = 8;

/// The key under which an IP address is rate-limited: the address itself for IPv4, and its /64 prefix for IPv6.
pub(crate) fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        v4 => v4,
    }
}

/// The rate limiter's state for one client IP address.
pub(super) struct AddressState {
    pub(super) ip: IpAddr,
    /// Whether the address is listed in `abuse.shared_addresses`, and so is exempt from per-address limits.
    pub(super) is_shared: bool,
    pub(super) usage: Mutex<AddressUsage>,
    pub(super) passwords: AdmissionQueue,
    pub(super) large_frames: Arc<Semaphore>,
}

/// How much of each of its limits an IP address has used.
#[derive(Default)]
pub(super) struct AddressUsage {
    /// The number of connections from this address that have not yet completed the `hello` handshake.
    pub(super) pending: u64,
    /// The number of guests' connections.
    pub(super) guests: u64,
    /// The number of connections of each signed-in user.
    users: HashMap<UserId, u32>,
    pub(super) traffic: TrafficBuckets,
    connects: TokenBucket,
    pub(super) failures: TokenBucket,
    pub(super) registrations: TokenBucket,
    pub(super) service_keys: ServiceKeyUsage,
    /// When a log line about this address was last written.
    pub(super) logged: Option<Instant>,
}

impl AddressState {
    pub(super) fn new(ip: IpAddr, is_shared: bool, passwords: AdmissionQueue) -> AddressState {
        let large_frames = Arc::new(Semaphore::new(LARGE_FRAMES_MAX));
        AddressState { ip, is_shared, usage: Mutex::default(), passwords, large_frames }
    }
}

impl Expiring for AddressState {
    fn has_expired(&self, now: Instant) -> bool {
        let usage = self.usage.lock();
        let buckets = [usage.connects, usage.failures, usage.registrations];
        usage.traffic.is_full(now)
            && buckets.iter().all(|bucket| bucket.is_full(now))
            && usage.service_keys.has_expired(now)
    }
}

impl AddressUsage {
    /// Counts a new connection. Returns `false` if the address is connecting too fast.
    pub(super) fn may_connect(&mut self, rate: Rate, now: Instant) -> bool {
        let may_connect = self.connects.wait(rate, now).is_none();
        self.connects.charge_unless_empty(rate, 1, now);
        may_connect
    }

    /// The factor by which the rate limits are multiplied for this IP address.
    pub(super) fn limit_multiplier(&self) -> u64 {
        1 + (self.users.len() / USERS_PER_IP_LIMIT_INCREMENT) as u64
    }

    pub(super) fn add_user(&mut self, user: UserId) {
        *self.users.entry(user).or_default() += 1;
    }

    pub(super) fn remove_user(&mut self, user: UserId) {
        match self.users.get_mut(&user) {
            Some(connections) if *connections > 1 => *connections -= 1,
            _ => _ = self.users.remove(&user),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn ipv6_addresses_are_grouped_by_their_first_64_bits_and_mapped_ones_are_ipv4() {
        let network = |text: &str| network_of(text.parse().unwrap()).to_string();
        assert_eq!(network("2001:db8:1:2:3:4:5:6"), "2001:db8:1:2::");
        assert_eq!(network("::ffff:192.0.2.7"), "192.0.2.7");
    }

    #[test]
    fn limits_grow_with_the_number_of_distinct_users() {
        let mut usage = AddressUsage::default();
        (0..1000).for_each(|_| usage.add_user(UserId(1)));
        assert_eq!(usage.limit_multiplier(), 1);
        (1..=500).for_each(|user| usage.add_user(UserId(user)));
        usage.remove_user(UserId(1));
        assert_eq!(usage.limit_multiplier(), 3);
        usage.remove_user(UserId(2));
        assert_eq!(usage.limit_multiplier(), 2);
    }

    #[test]
    fn connecting_is_limited_unless_the_rate_is_off() {
        let accepted = |rate| {
            let (mut usage, now) = (AddressUsage::default(), Instant::now());
            (0..10).filter(|_| usage.may_connect(rate, now)).count()
        };
        assert_eq!([Rate::new(3, Duration::from_secs(3600)), Rate::OFF].map(accepted), [3, 10]);
    }
}
