//! The `[abuse]` configuration section: rate limits, and the proxies that are trusted to report a client's IP address.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Size, Span};

const MIB: u64 = 1 << 20;
/// Upper bound on a rate limit's period and on timeouts, so that arithmetic on `Instant` cannot overflow.
pub(super) const PERIOD_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Default for `abuse.shared_addresses`: the networks where load balancers and an operator's own tools usually run.
/// `skein bench` connects from 127.1.0.0/16.
const DEFAULT_SHARED_NETWORKS: [&str; 10] = [
    "127.0.0.1",
    "127.1.0.0/16",
    "10.0.0.0/8",
    "100.64.0.0/10",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "::1",
    "fc00::/7",
    "fe80::/10",
];

/// The `[abuse]` configuration section. Every limit is counted per gateway process.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct AbuseConfig {
    /// Load balancers whose connections to the client port begin with a PROXY protocol header.
    pub proxy_protocol_from: Vec<Network>,
    /// Load balancers whose connections to the HTTP port begin with a PROXY protocol header.
    pub http_proxy_protocol_from: Vec<Network>,
    /// Proxies whose `X-Forwarded-For` header is trusted on the HTTP port.
    pub forwarded_for_from: Vec<Network>,
    /// IP addresses that any number of users may be behind, such as load balancers. Per-address limits do not apply to
    /// them.
    pub shared_addresses: Vec<Network>,
    /// How long a connection may stay open without sending the `hello` handshake, counted from when it connected or
    /// last signed in.
    pub hello_timeout: Span,
    /// Open connections from one address that have not completed `hello`. 0 means no limit.
    pub address_pending_connections: u32,
    /// Rate limit on new connections from one IP address.
    pub address_connects: Rate,
    /// Rate limit on account registrations from one IP address.
    pub address_registrations: Rate,
    /// Rate limit on wrong passwords and invite codes from one IP address.
    pub address_login_failures: Rate,
    /// Rate limit on sign-in attempts with a wrong password, for one account from one IP address.
    pub address_account_login_failures: Rate,
    /// Rate limit on wrong passwords for one account from all addresses. Once it is exceeded, each address gets fewer
    /// attempts.
    pub account_login_failures: Rate,
    /// Rate limit on wrong service keys from one IP address.
    pub address_service_key_failures: Rate,
    /// Rate limit on the requests of one connection.
    pub connection_requests: Rate,
    /// Rate limit on the requests of one user.
    pub user_requests: Rate,
    /// Rate limit on the messages that one user sends.
    pub user_messages: Rate,
    /// Rate limit on the request bytes of one user.
    pub user_bytes: Rate,
    /// Rate limit on the requests from one IP address.
    pub address_requests: Rate,
    /// Rate limit on the messages from one IP address.
    pub address_messages: Rate,
    /// Rate limit on the request bytes from one IP address.
    pub address_bytes: Rate,
    /// How long message sends may queue before the gateway sheds typing, presence and history requests. 0 disables load
    /// shedding.
    pub overload_delay: Span,
    /// Whether guests, who have no account, may watch the rooms that are open to anyone.
    pub guests: bool,
    /// Open connections of guests from one address. 0 means no limit.
    pub address_guests: u32,
    /// Rate limit on the records of one room that its viewers get. Beyond it, the oldest ordinary messages are skipped.
    pub watch_records: Rate,
}

impl Default for AbuseConfig {
    fn default() -> AbuseConfig {
        let rate = |amount, seconds| Rate::new(amount, Duration::from_secs(seconds));
        let network = |text: &str| text.parse::<Network>().expect("every default shared address is a valid network");
        AbuseConfig {
            proxy_protocol_from: Vec::new(),
            http_proxy_protocol_from: Vec::new(),
            forwarded_for_from: Vec::new(),
            shared_addresses: DEFAULT_SHARED_NETWORKS.map(network).to_vec(),
            hello_timeout: Span(Duration::from_secs(30)),
            address_pending_connections: 1000,
            address_connects: rate(10_000, 10),
            address_registrations: rate(100, 3600),
            address_login_failures: rate(100, 300),
            address_account_login_failures: rate(10, 300),
            account_login_failures: rate(100, 3600),
            address_service_key_failures: rate(100, 300),
            connection_requests: rate(50_000, 10),
            user_requests: rate(100_000, 10),
            user_messages: rate(10_000, 10),
            user_bytes: rate(40 * MIB, 10),
            address_requests: rate(500_000, 10),
            address_messages: rate(100_000, 10),
            address_bytes: rate(400 * MIB, 10),
            overload_delay: Span(Duration::from_millis(50)),
            guests: false,
            address_guests: 200,
            watch_records: rate(50, 1),
        }
    }
}

/// A rate limit: an amount per period, written `"100/1h"` or `"40MiB/10s"`, or `"off"`. The whole amount may be used in
/// one burst.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rate {
    /// The amount that the rate limit allows in each period. 0 means no limit.
    pub amount: u64,
    /// The time over which the rate limit's full allowance is replenished.
    pub period: Duration,
}

impl Rate {
    /// No limit.
    pub const OFF: Rate = Rate::new(0, Duration::ZERO);

    /// Creates a rate of `amount` per `period`.
    pub const fn new(amount: u64, period: Duration) -> Rate {
        Rate { amount, period }
    }

    /// The rate multiplied by `factor`.
    pub(crate) fn multiplied_by(self, factor: u64) -> Rate {
        Rate::new(self.amount.saturating_mul(factor), self.period)
    }
}

impl FromStr for Rate {
    type Err = String;

    fn from_str(text: &str) -> Result<Rate, String> {
        if text.trim() == "off" {
            return Ok(Rate::OFF);
        }
        let invalid = || format!("{text:?} is not a rate such as \"100/1h\" or \"40MiB/10s\", or \"off\"");
        let (amount, period) = text.split_once('/').ok_or_else(invalid)?;
        let Size(amount) = amount.parse::<Size>().map_err(|_| invalid())?;
        let Span(period) = period.parse::<Span>().map_err(|_| invalid())?;
        if amount == 0 || period.is_zero() || period > PERIOD_MAX {
            return Err(format!("{text:?} needs an amount and a period above 0, and a period of at most 30 days"));
        }
        Ok(Rate::new(amount, period))
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.amount {
            0 => f.write_str("off"),
            bytes if bytes.is_multiple_of(MIB) => write!(f, "{}/{}", Size(bytes), Span(self.period)),
            count => write!(f, "{count}/{}", Span(self.period)),
        }
    }
}

/// An IP address, or a range of them in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network(IpNet);

impl Network {
    /// Whether one of `networks` contains `address`. An IPv4-mapped IPv6 address counts as its IPv4 address.
    pub(crate) fn any_contains(networks: &[Network], address: IpAddr) -> bool {
        networks.iter().any(|network| network.0.contains(&address.to_canonical()))
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Network, String> {
        let single = text.trim().parse::<IpAddr>().map(|address| IpNet::from(address.to_canonical()));
        let parsed = single.or_else(|_| text.trim().parse::<IpNet>());
        parsed.map(Network).map_err(|_| format!("{text:?} is not an IP address or a range such as \"10.0.0.0/8\""))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.prefix_len() == self.0.max_prefix_len() { self.0.addr().fmt(f) } else { self.0.fmt(f) }
    }
}

impl Serialize for Rate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Rate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Rate, D::Error> {
        let expected = |_| D::Error::custom("expected a rate such as \"100/1h\" or \"40MiB/10s\", or \"off\"");
        String::deserialize(deserializer).map_err(expected)?.parse().map_err(D::Error::custom)
    }
}

impl Serialize for Network {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Network {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Network, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Sources, load};

    fn load_with_setting(key: &str, value: &str) -> Result<AbuseConfig, String> {
        let flags = vec![(format!("abuse.{key}"), value.to_owned())];
        load(&Sources { flags, ..Sources::default() }).map(|config| config.abuse).map_err(|error| error.to_string())
    }

    #[test]
    fn rates_round_trip_and_invalid_ones_show_the_expected_form() {
        for text in ["100/1h", "40MiB/10s", "off"] {
            assert_eq!(load_with_setting("user_bytes", text).unwrap().user_bytes.to_string(), text);
        }
        for text in ["100", "many/1s", "5/fortnight"] {
            assert!(load_with_setting("user_bytes", text).unwrap_err().contains("such as \"100/1h\""), "{text}");
        }
        for text in ["0/1s", "1/0s", "1/100years"] {
            assert!(load_with_setting("user_bytes", text).unwrap_err().contains("at most 30 days"), "{text}");
        }
        assert!(load_with_setting("hello_timeout", "100years").unwrap_err().contains("abuse.hello_timeout"));
    }

    #[test]
    fn networks_are_addresses_or_ranges_of_either_family() {
        let networks = load_with_setting("proxy_protocol_from", "10.1.0.0/16,192.0.2.7,2001:db8::/32").unwrap();
        let contains = |text: &str| Network::any_contains(&networks.proxy_protocol_from, text.parse().unwrap());
        assert_eq!(["10.1.9.9", "::ffff:192.0.2.7", "2001:db8::1"].map(contains), [true; 3]);
        assert_eq!(["10.2.0.1", "192.0.2.8", "2001:db9::1"].map(contains), [false; 3]);
        assert!(load_with_setting("proxy_protocol_from", "balancer").unwrap_err().contains("10.0.0.0/8"));
    }
}
