//! The host names by which a browser may address a port without TLS.
//!
//! The owner of a public name can point it at this machine (DNS rebinding). Their page then has the same origin as the
//! port, and only its name gives it away. With TLS, the certificate does.

use std::net::IpAddr;
use std::sync::Arc;

use reqwest::Url;

use crate::config::{Config, Origin};

/// The top-level domains that are reserved for private use, and `svc` of Kubernetes.
const PRIVATE_DOMAINS: [&str; 6] = [".localhost", ".local", ".internal", ".home.arpa", ".test", ".svc"];

/// The hosts that the configuration names, and all that public DNS cannot resolve.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownHosts {
    configured: Arc<[String]>,
}

impl KnownHosts {
    pub(super) fn from_config(config: &Config) -> KnownHosts {
        let urls = [&config.media.url, &config.ipconf.websocket].into_iter();
        let public = urls.filter_map(|url| Some(Url::parse(url).ok()?.host_str()?.to_owned()));
        let listed = config.http_origins.iter().map(Origin::host).map(str::to_owned);
        KnownHosts { configured: public.chain(listed).collect() }
    }

    /// `host` is in lower case, and has no port.
    pub(super) fn contains(&self, host: &str) -> bool {
        !host.contains('.')
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || PRIVATE_DOMAINS.iter().any(|domain| host.ends_with(domain))
            || self.configured.iter().any(|known| known == host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_name_is_known_only_if_it_is_configured() {
        let mut config = Config { http_origins: vec!["https://App.example.org".parse().unwrap()], ..Config::default() };
        config.media.url = "http://chat.example.org:7401/files".into();
        let hosts = KnownHosts::from_config(&config);
        for host in ["localhost", "node-1", "192.0.2.1", "[::1]", "skein.chat.svc.cluster.local"] {
            assert!(hosts.contains(host), "{host}");
        }
        assert!(hosts.contains("app.example.org") && hosts.contains("chat.example.org"));
        for host in ["example.org", "127.0.0.1.example.org", "localhost.example.org", "chat.example.org.example"] {
            assert!(!hosts.contains(host), "{host}");
        }
    }
}
