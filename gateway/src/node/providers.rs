//! Setup of the configured push providers, token issuers and servers for calls.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use bytes::Bytes;
use fanout::issuers::{Issuers, keep_keys};
use fanout::push::{
    AttemptResult, InLog, Notification, Provider, ProviderOptions, Providers, Pushed, Retraction, Ring,
    generate_web_push_key,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sequencer::{Clock, SystemClock};

use super::credentials::Credentials;
use super::error::StartError;
use super::trial::Discard;
use crate::auth::create_private_file;
use crate::backend::local::call_access::CallAccessSigner;
use crate::config::{Config, token_key_path};

/// Opens all push providers. Reads their keys but makes no requests.
pub fn open_providers(config: &Config) -> Result<Providers, StartError> {
    open(&config.push.providers, config)
}

/// Opens the push providers that devices may register with. In dev mode, they include a provider that only writes to
/// the node's log.
pub(super) fn providers(config: &Config, credentials: &Credentials, is_trial: bool) -> Result<Providers, StartError> {
    let mut configured = Providers::default();
    for (name, options) in &config.push.providers {
        if is_trial {
            configured = configured.or(name, Arc::new(Discard));
            continue;
        }
        let (one, key, settings) = (BTreeMap::from([(name.clone(), options.clone())]), name.clone(), config.clone());
        let open_one = move || {
            let opened = open(&one, &settings)?.get(&key).cloned();
            opened.ok_or_else(|| StartError::new(format!("push provider {key} was not set up"), "report this as a bug"))
        };
        let current = credentials.open(format!("push provider {name}"), credential_files(options), open_one)?;
        configured = configured.or(name, Arc::new(ReloadableProvider(current)));
    }
    Ok(if config.dev { configured.or(InLog::NAME, Arc::new(InLog)) } else { configured })
}

/// Opens a single provider, so that it can be tested even if others are misconfigured. Returns `None` if there is no
/// such provider.
pub fn open_provider(config: &Config, name: &str) -> Result<Option<Providers>, StartError> {
    let one = config.push.providers.get_key_value(name);
    one.map(|(name, options)| open(&BTreeMap::from([(name.clone(), options.clone())]), config)).transpose()
}

fn open(configured: &BTreeMap<String, ProviderOptions>, config: &Config) -> Result<Providers, StartError> {
    let mut configured = configured.clone();
    for options in configured.values_mut() {
        match options {
            ProviderOptions::WebPush(options) if config.dev && options.key_file.as_os_str().is_empty() => {
                options.key_file = dev_web_push_key(config)?;
            }
            _ => {}
        }
    }
    let opened = Providers::open(&configured, &config.limits, Arc::new(SystemClock));
    opened.map_err(|error| StartError::new(error.to_string(), "correct the configuration"))
}

/// Returns the file with a dev node's Web Push key, which is created beside its other keys.
fn dev_web_push_key(config: &Config) -> Result<PathBuf, StartError> {
    let path = token_key_path(&config.data_dir).with_file_name("webpush.pem");
    if !path.exists() {
        create_private_file(&path, generate_web_push_key().as_bytes()).map_err(|error| {
            StartError::new(format!("cannot write {}: {error}", path.display()), "set the provider's key_file")
        })?;
    }
    Ok(path)
}

/// The files with a provider's credentials and trusted certificates.
fn credential_files(options: &ProviderOptions) -> Vec<PathBuf> {
    let (secret, ca) = match options {
        ProviderOptions::Apns(apns) => (&apns.key_file, &apns.ca_file),
        ProviderOptions::Fcm(fcm) => (&fcm.account_file, &fcm.ca_file),
        ProviderOptions::Http(http) => (&http.secret_file, &http.ca_file),
        ProviderOptions::Webhook(webhook) => (&webhook.secret_file, &webhook.ca_file),
        ProviderOptions::WebPush(web_push) => (&web_push.key_file, &web_push.ca_file),
    };
    vec![secret.clone(), ca.clone()]
}

/// A push provider that delegates to the instance created from the most recently loaded credentials.
struct ReloadableProvider(Arc<ArcSwap<Arc<dyn Provider>>>);

impl Provider for ReloadableProvider {
    fn push<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, Pushed> {
        let provider = self.0.load_full();
        Box::pin(async move { provider.push(notice).await })
    }

    fn attempt<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, AttemptResult> {
        let provider = self.0.load_full();
        Box::pin(async move { provider.attempt(notice).await })
    }

    fn changes_badge(&self) -> bool {
        self.0.load().changes_badge()
    }

    fn public_key(&self) -> Option<Bytes> {
        self.0.load().public_key()
    }

    fn normalize_token(&self, token: &str) -> Result<String, String> {
        self.0.load().normalize_token(token)
    }

    fn host_of(&self, token: &str) -> Option<String> {
        self.0.load().host_of(token)
    }

    fn can_retract(&self) -> bool {
        self.0.load().can_retract()
    }

    fn retract<'a>(&'a self, token: &'a str, retraction: &'a Retraction) -> BoxFuture<'a, AttemptResult> {
        let provider = self.0.load_full();
        Box::pin(async move { provider.retract(token, retraction).await })
    }

    fn has_voip(&self) -> bool {
        self.0.load().has_voip()
    }

    fn ring<'a>(&'a self, notice: &'a Notification, ring: Ring) -> BoxFuture<'a, AttemptResult> {
        let provider = self.0.load_full();
        Box::pin(async move { provider.ring(notice, ring).await })
    }

    fn can_end_ring(&self) -> bool {
        self.0.load().can_end_ring()
    }

    fn end_ring<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, AttemptResult> {
        let provider = self.0.load_full();
        Box::pin(async move { provider.end_ring(notice).await })
    }
}

/// Reads the secrets of TURN and LiveKit. They are read again if their files change.
pub(super) fn call_access(
    config: &Config,
    credentials: &Credentials,
) -> Result<Arc<ArcSwap<CallAccessSigner>>, StartError> {
    let calls = config.calls.clone();
    let files = vec![calls.turn_secret_file.clone(), calls.livekit_secret_file.clone()];
    let open = move || CallAccessSigner::open(&calls).map_err(|why| StartError::new(why, "correct the configuration"));
    credentials.open("calls".into(), files, open)
}

/// Opens the external token issuers and keeps their keys current. They are opened again if a CA file changes.
pub(super) fn issuers(
    config: &Config,
    clock: Arc<dyn Clock>,
    credentials: &Credentials,
) -> Result<Arc<ArcSwap<Arc<Issuers>>>, StartError> {
    let files = config.auth.issuers.values().map(|issuer| issuer.ca_file.clone()).collect();
    let (config, runtime) = (config.clone(), tokio::runtime::Handle::current());
    let current = Mutex::new(Weak::<Issuers>::new());
    credentials.open("the token issuers".into(), files, move || {
        let issuers = Arc::new(open_issuers(&config, clock.clone())?);
        std::mem::replace(&mut *current.lock(), Arc::downgrade(&issuers))
            .upgrade()
            .inspect(|old| issuers.inherit_keys(old));
        runtime.spawn(keep_keys(Arc::downgrade(&issuers)));
        Ok(issuers)
    })
}

/// Opens the external token issuers. Reads their files but makes no requests.
pub(super) fn open_issuers(config: &Config, clock: Arc<dyn Clock>) -> Result<Issuers, StartError> {
    let opened = Issuers::open(&config.auth.issuers, &config.limits, clock);
    opened.map_err(|error| StartError::new(error.to_string(), "correct the configuration"))
}
