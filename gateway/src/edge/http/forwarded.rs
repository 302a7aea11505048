//! The client's address behind HTTP proxies.
//!
//! Invariant: an entry of `X-Forwarded-For` counts only if a trusted proxy added it. Each proxy appends the address
//! that connected to it. The list is therefore read from the right, and reading stops before any entry that the client
//! wrote itself.

use std::net::{IpAddr, SocketAddr};

use axum::http::HeaderMap;

use crate::config::Network;

/// Returns the client's IP address: the nearest hop in `X-Forwarded-For` that is not a trusted proxy. If a trusted
/// proxy reported no valid address, returns that proxy's address.
pub(super) fn client_address(peer: IpAddr, headers: &HeaderMap, trusted: &[Network]) -> IpAddr {
    let lines = headers.get_all("x-forwarded-for").into_iter().rev();
    let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let mut client = peer;
    while Network::any_contains(trusted, client)
        && let Some(hop) = hops.next().and_then(parse_hop)
    {
        client = hop;
    }
    client
}

/// Parses the IP address of one hop in a proxy header. Some proxies append a port to the address.
fn parse_hop(hop: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(hop).ok()?.trim();
    let bare = text.trim_matches(['[', ']']).parse::<IpAddr>();
    bare.or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip())).ok()
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn resolve_client_address(peer: &str, lines: &[&str]) -> String {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append("x-forwarded-for", HeaderValue::from_bytes(line.as_bytes()).unwrap());
        }
        client_address(peer.parse().unwrap(), &headers, &["10.0.0.0/8".parse().unwrap()]).to_string()
    }

    #[test]
    fn only_entries_added_by_trusted_proxies_count() {
        assert_eq!(resolve_client_address("192.0.2.1", &["198.51.100.1"]), "192.0.2.1");
        assert_eq!(resolve_client_address("10.0.0.1", &["10.9.9.9, 198.51.100.1, 192.0.2.1, 10.0.0.2"]), "192.0.2.1");
        assert_eq!(resolve_client_address("10.0.0.1", &["198.51.100.1", "192.0.2.1:5000"]), "192.0.2.1");
        assert_eq!(resolve_client_address("::ffff:10.0.0.1", &["é, [2001:db8::1]:5000"]), "2001:db8::1");
        assert_eq!(resolve_client_address("10.0.0.1", &["198.51.100.1, unknown"]), "10.0.0.1");
        assert_eq!(resolve_client_address("10.0.0.1", &[]), "10.0.0.1");
    }
}
