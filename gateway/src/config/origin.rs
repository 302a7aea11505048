//! The origin of a web page, as listed in `http_origins`.
//!
//! Invariant: an origin is stored as browsers send it (in lower case, without a default port or a trailing slash), so
//! equal origins have equal text.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use reqwest::Url;
use serde::{Deserialize, Serialize};

/// The `http_origins` entry that allows every origin.
const WILDCARD: &str = "*";

/// A scheme, host and port, such as `https://chat.example.org`, or `*` for every origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub struct Origin {
    text: String,
    host: String,
}

impl Origin {
    /// Whether this is the wildcard `*`, which allows every origin.
    pub(crate) fn is_wildcard(&self) -> bool {
        self.text == WILDCARD
    }

    /// Whether the host is `localhost`, a subdomain of it, or a loopback address.
    pub(crate) fn is_loopback(&self) -> bool {
        is_loopback_host(&self.host)
    }

    /// The host, in lower case. That of the wildcard is empty.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }
}

impl FromStr for Origin {
    type Err = String;

    fn from_str(text: &str) -> Result<Origin, String> {
        if text == WILDCARD {
            return Ok(Origin { text: text.into(), host: String::new() });
        }
        let invalid = || format!("{text:?} is not an origin such as \"https://chat.example.org\", or \"*\" for all");
        let url = Url::parse(text).ok().filter(has_only_origin).ok_or_else(invalid)?;
        let host = url.host_str().filter(|host| !host.contains('*')).ok_or_else(invalid)?.to_ascii_lowercase();
        let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        Ok(Origin { text: format!("{}://{host}{port}", url.scheme()), host })
    }
}

fn has_only_origin(url: &Url) -> bool {
    let has_user = !url.username().is_empty() || url.password().is_some();
    matches!(url.path(), "" | "/") && url.query().is_none() && url.fragment().is_none() && !has_user
}

fn is_loopback_host(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || host.ends_with(".localhost") || address.is_ok_and(|address| address.is_loopback())
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl TryFrom<String> for Origin {
    type Error = String;

    fn try_from(text: String) -> Result<Origin, String> {
        text.parse()
    }
}

impl From<Origin> for String {
    fn from(origin: Origin) -> String {
        origin.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_stored_as_browsers_send_it() {
        for (text, stored) in [
            ("HTTPS://Chat.Example.org:443/", "https://chat.example.org"),
            ("http://[::1]:5173", "http://[::1]:5173"),
            ("https://bücher.example", "https://xn--bcher-kva.example"),
            ("capacitor://localhost", "capacitor://localhost"),
        ] {
            assert_eq!(text.parse::<Origin>().unwrap().to_string(), stored);
        }
    }

    #[test]
    fn anything_but_a_scheme_host_and_port_is_refused() {
        for text in ["", "null", "example.org", "localhost:3000", "https://a.example/app", "https://*.example.org"] {
            assert!(text.parse::<Origin>().unwrap_err().contains("is not an origin"), "{text}");
        }
    }

    #[test]
    fn a_name_that_only_resembles_loopback_is_not_loopback() {
        let is_loopback = |host: &str| format!("http://{host}").parse::<Origin>().unwrap().is_loopback();
        assert!(["localhost:3000", "app.localhost", "127.0.0.2", "[::1]:80"].into_iter().all(is_loopback));
        assert!(!["localhost.example.org", "127.0.0.1.example.org", "mylocalhost"].into_iter().any(is_loopback));
    }
}
