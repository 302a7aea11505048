//! Push notification providers, which carry a notification to a phone.
//!
//! `provider` defines the trait, and `apns`, `fcm`, `web_push`, `generic`, `webhook` and `log` implement it from their
//! `options`. They share `payload`, `apple_headers` and `token_cache`. The generic provider is configured with
//! `template`, `request_template` and `response_rules`.
//!
//! Invariant: a provider is identified by its configured name, is fully set up when the node starts, and responds
//! within a bounded time.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use sequencer::{Clock, Token};

use crate::Limits;

mod apns;
mod apple_headers;
mod fcm;
mod generic;
mod log;
pub mod options;
mod payload;
pub(super) mod provider;
mod request_template;
mod response_rules;
mod template;
mod token_cache;
mod web_push;
mod webhook;

pub use log::InLog;
pub use options::ProviderOptions;
pub use provider::{Notification, Provider, PushTarget, Retraction, RetractionCause, Ring};
pub use web_push::generate_web_push_key;

use super::http::client::Bounds;
use super::http::outcome::Pushed;
use super::settings::{NAME_BYTES_MAX, SetupError, is_valid_name};

/// The configured providers by name.
#[derive(Clone, Default)]
pub struct Providers {
    by_name: HashMap<String, Arc<dyn Provider>>,
}

impl Providers {
    /// Sets up all push providers. Reads their key files but makes no network requests.
    pub fn open(
        configured: &BTreeMap<String, ProviderOptions>,
        limits: &Limits,
        clock: Arc<dyn Clock>,
    ) -> Result<Providers, SetupError> {
        let bounds = Bounds::from(limits);
        configured
            .iter()
            .map(|(name, options)| Ok((name.clone(), open_provider(name, options, bounds, clock.clone())?)))
            .collect()
    }

    /// Adds a push provider, unless a provider called `name` already exists.
    pub fn or(mut self, name: &str, provider: Arc<dyn Provider>) -> Providers {
        self.by_name.entry(name.into()).or_insert(provider);
        self
    }

    /// The provider of that name, if one is configured. One that has VoIP tokens is also found under their name.
    pub fn get(&self, name: &str) -> Option<&Arc<dyn Provider>> {
        match name.strip_suffix(Token::VOIP_SUFFIX) {
            Some(name) => self.by_name.get(name).filter(|provider| provider.has_voip()),
            None => self.by_name.get(name),
        }
    }

    /// Whether the named provider supports silent badge updates.
    pub(crate) fn supports_badge(&self, name: &str) -> bool {
        self.by_name.get(name).is_some_and(|provider| provider.changes_badge())
    }

    /// Whether the named provider can close notifications.
    pub(crate) fn can_retract(&self, name: &str) -> bool {
        self.get(name).is_some_and(|provider| provider.can_retract())
    }

    /// The name and public key of the first Web Push provider by name.
    pub(crate) fn web_push(&self) -> Option<(&str, Bytes)> {
        self.by_name.iter().filter_map(|(name, provider)| Some((name.as_str(), provider.public_key()?))).min()
    }

    /// Names the server that gets a device's notifications: its provider, and its host if that depends on the device.
    pub(crate) fn service_of(&self, provider: &str, token: &str) -> String {
        let host = self.get(provider).and_then(|provider| provider.host_of(token));
        host.map_or_else(|| provider.to_owned(), |host| format!("{provider} at {host}"))
    }

    /// The names of all configured providers, in sorted order.
    pub fn names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.by_name.keys().map(String::as_str).collect();
        names.sort_unstable();
        names
    }
}

impl FromIterator<(String, Arc<dyn Provider>)> for Providers {
    fn from_iter<I: IntoIterator<Item = (String, Arc<dyn Provider>)>>(providers: I) -> Providers {
        Providers { by_name: providers.into_iter().collect() }
    }
}

fn open_provider(
    name: &str,
    options: &ProviderOptions,
    bounds: Bounds,
    clock: Arc<dyn Clock>,
) -> Result<Arc<dyn Provider>, SetupError> {
    if !is_valid_name(name) {
        let why = format!(
            "a provider name may contain only lowercase letters, digits, - and _, at most {NAME_BYTES_MAX} bytes"
        );
        return Err(SetupError { key: format!("push.providers.{name}"), why });
    }
    Ok(match options {
        ProviderOptions::Apns(options) => Arc::new(apns::Apns::open(name, options, bounds, clock)?),
        ProviderOptions::Fcm(options) => Arc::new(fcm::Fcm::open(name, options, bounds, clock)?),
        ProviderOptions::Http(options) => Arc::new(generic::GenericProvider::open(name, options, bounds, clock)?),
        ProviderOptions::Webhook(options) => Arc::new(webhook::open(name, options, bounds, clock)?),
        ProviderOptions::WebPush(options) => Arc::new(web_push::WebPush::open(name, options, bounds, clock)?),
    })
}
