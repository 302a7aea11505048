//! The `[calls]` configuration section: timeouts, and the servers that carry audio and video.

use std::path::PathBuf;
use std::time::Duration;

use fanout::service::CallTimeouts;
use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::Span;
use super::check::{InvalidKey, require_valid_key};

/// Browsers slow down or refuse with more.
const ICE_URLS_MAX: usize = 16;

/// The `[calls]` configuration section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct CallsConfig {
    /// How long a call rings.
    pub ring_timeout: Span,
    /// How long a call goes on while one of its devices sends nothing.
    pub silence_timeout: Span,
    /// The STUN servers that devices use.
    pub stun_urls: Vec<String>,
    /// The TURN servers that devices use.
    pub turn_urls: Vec<String>,
    /// File with the secret that the TURN servers share.
    pub turn_secret_file: PathBuf,
    /// Whether devices connect only through TURN.
    pub relay_only: bool,
    /// How long a TURN credential or a LiveKit token can be used to connect.
    pub credential_lifetime: Span,
    /// The URL at which devices reach LiveKit. Empty disables calls in groups.
    pub livekit_url: String,
    /// LiveKit's API key.
    pub livekit_key: String,
    /// File with the secret of that key.
    pub livekit_secret_file: PathBuf,
}

impl Default for CallsConfig {
    fn default() -> CallsConfig {
        let CallTimeouts { ring, silence } = CallTimeouts::default();
        CallsConfig {
            ring_timeout: Span(ring),
            silence_timeout: Span(silence),
            stun_urls: Vec::new(),
            turn_urls: Vec::new(),
            turn_secret_file: PathBuf::new(),
            relay_only: false,
            credential_lifetime: Span(Duration::from_secs(600)),
            livekit_url: String::new(),
            livekit_key: String::new(),
            livekit_secret_file: PathBuf::new(),
        }
    }
}

impl CallsConfig {
    pub(crate) fn timeouts(&self) -> CallTimeouts {
        CallTimeouts { ring: self.ring_timeout.0, silence: self.silence_timeout.0 }
    }

    /// Validates the section. The error names the invalid key.
    pub(super) fn check(&self) -> Result<(), InvalidKey> {
        check_seconds("calls.ring_timeout", self.ring_timeout, 1, 600)?;
        check_seconds("calls.silence_timeout", self.silence_timeout, 3, 3600)?;
        check_seconds("calls.credential_lifetime", self.credential_lifetime, 1, 86_400)?;
        check_ice_urls("calls.stun_urls", &self.stun_urls, "stun")?;
        check_ice_urls("calls.turn_urls", &self.turn_urls, "turn")?;
        let (has_turn, has_secret) = (!self.turn_urls.is_empty(), !self.turn_secret_file.as_os_str().is_empty());
        require_valid_key(has_turn == has_secret, "calls.turn_secret_file", || {
            "must be set together with calls.turn_urls".into()
        })?;
        require_valid_key(has_turn || !self.relay_only, "calls.relay_only", || {
            "needs calls.turn_urls, or no call could connect".into()
        })?;
        self.check_livekit()
    }

    fn check_livekit(&self) -> Result<(), InvalidKey> {
        let is_on = !self.livekit_url.is_empty();
        let is_websocket = |url: Url| matches!(url.scheme(), "ws" | "wss");
        require_valid_key(
            !is_on || Url::parse(&self.livekit_url).is_ok_and(is_websocket),
            "calls.livekit_url",
            || "expected a URL such as \"wss://livekit.example.org\"".into(),
        )?;
        let together = || "must be set together with calls.livekit_url".into();
        require_valid_key(is_on != self.livekit_key.is_empty(), "calls.livekit_key", together)?;
        require_valid_key(
            is_on != self.livekit_secret_file.as_os_str().is_empty(),
            "calls.livekit_secret_file",
            together,
        )
    }
}

fn check_seconds(key: &'static str, span: Span, least: u64, most: u64) -> Result<(), InvalidKey> {
    let (least, most) = (Span(Duration::from_secs(least)), Span(Duration::from_secs(most)));
    require_valid_key((least..=most).contains(&span), key, || format!("must be {least} to {most}"))
}

/// One URL that a browser cannot parse would fail every call.
fn check_ice_urls(key: &'static str, urls: &[String], scheme: &str) -> Result<(), InvalidKey> {
    require_valid_key(urls.len() <= ICE_URLS_MAX, key, || format!("must list at most {ICE_URLS_MAX} URLs"))?;
    let bad = urls.iter().find(|url| !is_ice_url(url, scheme));
    require_valid_key(bad.is_none(), key, || {
        let query = if scheme == "turn" { ", and optionally ?transport=udp or ?transport=tcp" } else { "" };
        format!("{:?} is not {scheme}:HOST[:PORT] or {scheme}s:HOST[:PORT]{query}", bad.map_or("", String::as_str))
    })
}

/// Follows RFC 7064 and 7065.
fn is_ice_url(url: &str, scheme: &str) -> bool {
    let Some((given, rest)) = url.split_once(':') else { return false };
    let transport = ["?transport=udp", "?transport=tcp"].into_iter().find_map(|query| rest.strip_suffix(query));
    let address = transport.filter(|_| scheme == "turn").unwrap_or(rest);
    let is_plain = address.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
    let is_address = Url::parse(&format!("http://{address}")).is_ok_and(|url| url.port() != Some(0));
    given.strip_suffix('s').unwrap_or(given) == scheme && is_plain && is_address && !address.ends_with(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_urls_that_browsers_accept_are_ice_urls() {
        for url in
            ["turn:a.example.org", "turns:a.example.org:443?transport=tcp", "turn:[::1]:3478", "turn:10.0.0.1:80"]
        {
            assert!(is_ice_url(url, "turn"), "{url}");
        }
        for url in
            ["turn://a.org", "a.org:3478", "turn:", "turn:a.org:", "turn:a.org:70000", "turn:u@a.org", "stun:a.org"]
        {
            assert!(!is_ice_url(url, "turn"), "{url}");
        }
        assert!(is_ice_url("stun:a.org:3478", "stun") && !is_ice_url("stun:a.org?transport=udp", "stun"));
    }

    #[test]
    fn an_incomplete_section_is_refused_with_the_key_to_change() {
        let key_of = |text: &str| toml::from_str::<CallsConfig>(text).unwrap().check().err().map(|(key, _)| key);
        assert_eq!(key_of(""), None);
        assert_eq!(key_of("relay_only = true"), Some("calls.relay_only"));
        assert_eq!(key_of("turn_urls = ['turn:a.org']"), Some("calls.turn_secret_file"));
        assert_eq!(key_of("livekit_url = 'wss://a.org'"), Some("calls.livekit_key"));
        assert_eq!(key_of("livekit_url = 'a.org'"), Some("calls.livekit_url"));
        assert_eq!(key_of("ring_timeout = '1h'"), Some("calls.ring_timeout"));
    }
}
