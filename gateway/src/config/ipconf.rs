//! The `[ipconf]` configuration section: how `GET /v1/ipconf` lists this process's gateway.

use axum::http::uri::Authority;
use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::Network;

/// The `[ipconf]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct IpConfConfig {
    /// The `host:port` at which clients reach the client port. If empty, it is derived from `listen`.
    pub tcp: String,
    /// The URL at which clients reach the WebSocket. If empty, it is derived from `http`.
    pub websocket: String,
    /// The networks whose clients should prefer this gateway.
    pub networks: Vec<Network>,
    /// This gateway's capacity, relative to that of the other gateways. With 0, it is left out of the gateway list that
    /// clients receive.
    pub weight: u32,
}

impl Default for IpConfConfig {
    fn default() -> IpConfConfig {
        IpConfConfig { tcp: String::new(), websocket: String::new(), networks: Vec::new(), weight: 100 }
    }
}

impl IpConfConfig {
    /// Maximum length of an advertised address. It is limited because every process stores the addresses of all
    /// gateways.
    pub(crate) const ADDRESS_BYTES_MAX: usize = 256;
    /// Maximum number of IP networks that one gateway may list. It is limited because every request for a gateway list
    /// searches the networks of all gateways.
    pub(crate) const NETWORKS_MAX: usize = 32;

    /// Validates the section. The error names the invalid key.
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        let bytes_max = IpConfConfig::ADDRESS_BYTES_MAX;
        for (key, address) in [("ipconf.tcp", &self.tcp), ("ipconf.websocket", &self.websocket)] {
            if address.len() > bytes_max {
                return Err((key, format!("must be at most {bytes_max} bytes")));
            }
        }
        if !self.tcp.is_empty() && !is_host_and_port(&self.tcp) {
            return Err(("ipconf.tcp", "expected HOST:PORT, such as \"gw1.example.org:7400\"".into()));
        }
        if !self.websocket.is_empty() && !is_websocket_url(&self.websocket) {
            return Err(("ipconf.websocket", "expected a URL such as \"wss://gw1.example.org:7401/v1/ws\"".into()));
        }
        if self.networks.len() > IpConfConfig::NETWORKS_MAX {
            return Err(("ipconf.networks", format!("must list at most {} networks", IpConfConfig::NETWORKS_MAX)));
        }
        Ok(())
    }
}

pub(super) fn is_host_and_port(text: &str) -> bool {
    let is_complete =
        |address: Authority| !address.host().is_empty() && address.port_u16().is_some_and(|port| port > 0);
    !text.contains('@') && text.parse::<Authority>().is_ok_and(is_complete)
}

fn is_websocket_url(text: &str) -> bool {
    let is_plain = |url: Url| url.username().is_empty() && url.password().is_none() && url.path().ends_with("/v1/ws");
    (text.starts_with("ws://") || text.starts_with("wss://")) && Url::parse(text).is_ok_and(is_plain)
}

#[cfg(test)]
mod tests {
    use crate::config::{Sources, load};

    fn error_of(key: &str, value: &str) -> Option<String> {
        let flags = vec![(format!("ipconf.{key}"), value.to_owned())];
        load(&Sources { flags, ..Sources::default() }).err().map(|error| error.to_string())
    }

    #[test]
    fn an_invalid_advertised_address_is_refused_with_an_example() {
        for tcp in ["gw.example.org:7400", "[2001:db8::1]:7400"] {
            assert_eq!(error_of("tcp", tcp), None);
        }
        for tcp in ["gw.example.org", ":7400", "gw:0", "tcp://gw:7400", "me@gw:7400", "g w:7400"] {
            assert!(error_of("tcp", tcp).unwrap().contains("HOST:PORT"), "{tcp}");
        }
        assert_eq!(error_of("websocket", "wss://example.org/chat/v1/ws"), None);
        for url in ["https://example.org/v1/ws", "wss://example.org", "wss://me:secret@example.org/v1/ws"] {
            assert!(error_of("websocket", url).unwrap().contains("such as \"wss://"), "{url}");
        }
        assert!(error_of("tcp", &format!("{}:1", "a".repeat(300))).unwrap().contains("at most 256 bytes"));
        assert!(error_of("networks", &["10.0.0.0/8"; 33].join(",")).unwrap().contains("at most 32"));
    }
}
