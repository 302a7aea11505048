//! The `[http_limits]` configuration section, and the defaults that it takes from the memory budget.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use skein_protocol::limits::{HTTP_CONNECTIONS_MAX, HTTP_REQUESTS_MAX, HTTP_TRANSFERS_MAX};

use super::{Size, Span};

const MIB: u64 = 1 << 20;
/// The budget for each connection. One with TLS takes about a quarter of this.
const BUDGET_PER_CONNECTION: u64 = 128 << 10;
/// The budget for each running request, and for each transfer. Either holds about 1 MiB at worst.
const BUDGET_PER_REQUEST: u64 = 8 * MIB;
/// More running requests would only wait in the shards' queues.
const DEFAULT_REQUESTS_MAX: u64 = 512;
const DEFAULT_TRANSFERS_MAX: u64 = 1024;

/// The `[http_limits]` configuration section. A limit of 0 follows the memory budget.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct HttpLimits {
    /// Open connections of one listener, without WebSockets. As many API requests may wait for their turn.
    pub connections: u32,
    /// API requests that run at once.
    pub requests: u32,
    /// Uploads and downloads in progress.
    pub transfers: u32,
    /// Memory for large JSON bodies. Parsing may take as much again.
    pub body_bytes: Size,
    /// How long an API request waits for its turn.
    pub queue_timeout: Span,
    /// How long a connection stays open without a request.
    pub idle_timeout: Span,
}

impl Default for HttpLimits {
    fn default() -> HttpLimits {
        let (queue_timeout, idle_timeout) = (Span(Duration::from_secs(10)), Span(Duration::from_secs(10 * 60)));
        HttpLimits { connections: 0, requests: 0, transfers: 0, body_bytes: Size(0), queue_timeout, idle_timeout }
    }
}

impl HttpLimits {
    /// Replaces each 0 by its default. Of the `descriptors` that clients may take, half are left for client connections.
    pub(crate) fn fitted_to(self, Size(budget): Size, descriptors: u64) -> HttpLimits {
        let or = |set: u32, default: u64| if set == 0 { u32::try_from(default).unwrap_or(u32::MAX) } else { set };
        let connections = (budget / BUDGET_PER_CONNECTION).min(descriptors / 2).max(HTTP_CONNECTIONS_MAX as u64);
        let requests = budget / BUDGET_PER_REQUEST;
        HttpLimits {
            connections: or(self.connections, connections),
            requests: or(self.requests, requests.clamp(HTTP_REQUESTS_MAX as u64, DEFAULT_REQUESTS_MAX)),
            transfers: or(self.transfers, requests.clamp(HTTP_TRANSFERS_MAX as u64, DEFAULT_TRANSFERS_MAX)),
            body_bytes: if self.body_bytes.0 == 0 { Size(budget / 16) } else { self.body_bytes },
            ..self
        }
    }

    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        if (1..MIB).contains(&self.body_bytes.0) {
            return Err(("http_limits.body_bytes", "must be at least 1MiB, or 0 to follow the memory budget".into()));
        }
        if self.queue_timeout.0 > Duration::from_secs(600) {
            return Err(("http_limits.queue_timeout", "must be at most 10m".into()));
        }
        if !(Duration::from_secs(1)..=super::abuse::PERIOD_MAX).contains(&self.idle_timeout.0) {
            return Err(("http_limits.idle_timeout", "must be 1s to 30d".into()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Sources, load};

    #[test]
    fn limits_follow_memory_and_descriptors_unless_they_are_set() {
        let fit = |limits: HttpLimits, mib, descriptors| {
            let fitted = limits.fitted_to(Size(mib * MIB), descriptors);
            (fitted.connections, fitted.requests, fitted.transfers, fitted.body_bytes.0 / MIB)
        };
        let unset = HttpLimits::default();
        assert_eq!(fit(unset, 128, 1 << 20), (1024, 128, 128, 8));
        assert_eq!(fit(unset, 1536, 1 << 20), (12_288, 192, 192, 96));
        assert_eq!(fit(unset, 16_384, 896), (448, 512, 1024, 1024));
        let set = HttpLimits { connections: 9000, requests: 2, transfers: 3, body_bytes: Size(4 * MIB), ..unset };
        assert_eq!(fit(set, 128, 896), (9000, 2, 3, 4));
    }

    #[test]
    fn a_wrong_http_setting_is_refused_with_its_key() {
        for (key, right, wrong) in [
            ("http_limits.connections", "5000", &["-1", "many"][..]),
            ("http_limits.body_bytes", "0", &["1KiB"]),
            ("http_limits.idle_timeout", "1h", &["0s", "100years"]),
            ("http_limits.queue_timeout", "0s", &["1h"]),
            ("http_path_prefix", "/apps/chat/", &["chat", "/a b", "/a//b", "/..", "/v1", "/media/x", "/a?b"]),
            ("drain_delay", "5s", &["5", "2h"]),
            ("metrics_listen", "0.0.0.0:7405", &["everywhere"]),
            ("webhook.plain_http_hosts", "My_Backend,10.0.0.5,fd00::1", &["http://backend", "backend:80", "*"]),
        ] {
            let set = |value: &str| load(&Sources { flags: vec![(key.into(), value.into())], ..Sources::default() });
            set(right).unwrap();
            wrong.iter().for_each(|value| assert!(set(value).unwrap_err().to_string().contains(key), "{value}"));
        }
    }
}
