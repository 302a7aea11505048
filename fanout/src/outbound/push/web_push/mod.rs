//! The Web Push provider, for browsers and UnifiedPush apps (RFC 8030). A device's token is its `subscription`, the
//! payload is encrypted for that device (`encryption`), and the request is signed with the operator's key (`vapid`).
//!
//! Invariants:
//!
//! - Users choose the URLs, so a request goes only to a public address over HTTPS, or to a host that the operator lists.
//! - Each `host` has its own limit on requests, and nothing waits long for a host that has stopped responding.
//! - Only status 404 or 410, or a token that is no subscription, unregisters a device.

mod encryption;
mod host;
mod subscription;
mod vapid;

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures::future::BoxFuture;
use reqwest::header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, Request, Url};
use sequencer::Clock;
use serde_json::json;

use self::host::{Host, Hosts};
use self::subscription::Subscription;
use self::vapid::Signer;
use super::options::WebPushOptions;
use super::payload::{app_data, ring_data, ring_end_data, truncate_to};
use super::provider::{Retraction, RetractionCause, Ring};
use super::{Notification, Provider, Pushed};
use crate::outbound::http::client::{Bounds, Caller, Http};
use crate::outbound::http::outcome::AttemptResult;
use crate::outbound::http::public_address::check_public_url;
use crate::outbound::http::redaction::redact;
use crate::outbound::http::response::HttpResponse;
use crate::outbound::settings::{SettingsReader, SetupError};

pub use self::vapid::generate_web_push_key;

/// One host gets at most one in this many of `limits.push_requests`.
const HOST_REQUESTS_DIVISOR: usize = 8;
/// The retry delay of a notification that did not wait for a stalled host.
const STALLED_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The push services of all subscriptions that were made with one key.
pub(super) struct WebPush {
    name: String,
    signer: Signer,
    /// The origins that the operator lists, and their client.
    listed: Option<(Vec<String>, Caller)>,
    /// Opened on first use, so that a machine without trusted certificates can run a node that nobody subscribes to.
    public: OnceLock<Result<Caller, String>>,
    hosts: Hosts,
    bounds: Bounds,
    clock: Arc<dyn Clock>,
}

/// A push message, before encryption.
struct Message {
    /// Identifies what a later message replaces: a conversation's notification, or its ring.
    subject: u128,
    payload: Vec<u8>,
    keep_secs: u32,
    urgency: &'static str,
}

impl WebPush {
    pub fn open(
        name: &str,
        options: &WebPushOptions,
        bounds: Bounds,
        clock: Arc<dyn Clock>,
    ) -> Result<WebPush, SetupError> {
        let at = SettingsReader::of(name);
        let signer = Signer::open(&at, options)?;
        let origins: Result<Vec<String>, String> = options.hosts.iter().map(|host| parse_listed_host(host)).collect();
        let origins = origins.map_err(|why| at.invalid_key_error("hosts", why))?;
        if origins.is_empty() && !options.ca_file.as_os_str().is_empty() {
            return Err(at.invalid_key_error("ca_file", "applies only to `hosts`, which is empty"));
        }
        let caller =
            (!origins.is_empty()).then(|| Caller::open(name, &options.ca_file, Http::Any, bounds, clock.clone()));
        let caller = caller.transpose().map_err(|why| at.invalid_key_error("ca_file", why))?;
        let (listed, hosts) = (caller.map(|caller| (origins, caller)), Hosts::default());
        Ok(WebPush { name: name.into(), signer, listed, public: OnceLock::new(), hosts, bounds, clock })
    }

    async fn send(&self, token: &str, message: Message) -> AttemptResult {
        let Ok(subscription) = Subscription::parse(token) else { return Pushed::Unregistered.into() };
        let host = match self.host_for(&subscription.endpoint) {
            Ok(host) => host,
            Err(reason) => return Pushed::Refused { reason }.into(),
        };
        let Some(request) = self.build_request(&subscription, &host, message) else {
            return Pushed::Unregistered.into();
        };
        match host.ask(request).await {
            Some(Ok(answer)) => classify(&subscription, &answer),
            Some(Err(pushed)) => pushed.into(),
            None => AttemptResult { is_device_throttled: true, ..Pushed::Later { after: STALLED_RETRY_AFTER }.into() },
        }
    }

    /// Returns the client of the listed hosts if the endpoint is on one, and `None` if it may be public.
    fn check_endpoint(&self, endpoint: &Url) -> Result<Option<&Caller>, String> {
        match &self.listed {
            Some((origins, caller)) if origins.contains(&origin_of(endpoint)) => Ok(Some(caller)),
            _ => check_public_url(endpoint)
                .map(|()| None)
                .map_err(|why| format!("endpoint: {why}, unless the server lists it in the provider's `hosts`")),
        }
    }

    fn host_for(&self, endpoint: &Url) -> Result<Arc<Host>, String> {
        let open_public = || Caller::open_to_public(&self.name, Path::new(""), self.bounds, self.clock.clone());
        let caller = match self.check_endpoint(endpoint)? {
            Some(caller) => caller,
            None => self.public.get_or_init(open_public).as_ref().map_err(String::clone)?,
        };
        let requests_max = self.bounds.requests.div_ceil(HOST_REQUESTS_DIVISOR);
        Ok(self.hosts.get(origin_of(endpoint), || Host::new(caller.another(&self.name), requests_max)))
    }

    /// Returns `None` if nothing can be encrypted for the subscription's key.
    fn build_request(&self, subscription: &Subscription, host: &Host, message: Message) -> Option<Request> {
        let mut request = Request::new(Method::POST, subscription.endpoint.clone());
        let audience = origin_of(&subscription.endpoint);
        let headers = request.headers_mut();
        headers.insert(AUTHORIZATION, self.signer.authorize(&audience, &host.token, self.clock.now()));
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("aes128gcm"));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        headers.insert("ttl", message.keep_secs.into());
        headers.insert("urgency", HeaderValue::from_static(message.urgency));
        headers.insert("topic", topic(subscription, message.subject));
        *request.body_mut() = Some(encryption::encrypt(subscription, &message.payload)?.into());
        Some(request)
    }
}

impl Provider for WebPush {
    fn push<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, Pushed> {
        Box::pin(async { self.attempt(notice).await.outcome })
    }

    fn attempt<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, AttemptResult> {
        let payload = truncate_to(encryption::PAYLOAD_BYTES_MAX, notice, |title, body| {
            let mut payload = app_data(notice);
            (payload["type"], payload["badge"]) = ("message".into(), notice.badge.into());
            (payload["title"], payload["body"]) = (title.into(), body.into());
            payload
        });
        let message = Message { subject: notice.conversation.0, payload, keep_secs: notice.keep_secs, urgency: "high" };
        Box::pin(self.send(&notice.target.token, message))
    }

    fn public_key(&self) -> Option<Bytes> {
        Some(self.signer.public_key())
    }

    fn normalize_token(&self, token: &str) -> Result<String, String> {
        let subscription = Subscription::parse(token)?;
        self.check_endpoint(&subscription.endpoint).map(|_| subscription.to_json())
    }

    fn host_of(&self, token: &str) -> Option<String> {
        Subscription::parse(token).ok().map(|subscription| origin_of(&subscription.endpoint))
    }

    fn can_retract(&self) -> bool {
        true
    }

    fn retract<'a>(&'a self, token: &'a str, retraction: &'a Retraction) -> BoxFuture<'a, AttemptResult> {
        let &Retraction { user, conversation, seq, cause, badge, keep_secs } = retraction;
        let payload = json!({
            "type": if cause == RetractionCause::Read { "read" } else { "recalled" },
            "conversation": conversation.to_string(),
            "seq": seq.to_string(),
            "user": user.to_string(),
            "badge": badge,
        });
        let payload = payload.to_string().into_bytes();
        Box::pin(self.send(token, Message { subject: conversation.0, payload, keep_secs, urgency: "normal" }))
    }

    fn ring<'a>(&'a self, notice: &'a Notification, ring: Ring) -> BoxFuture<'a, AttemptResult> {
        let payload =
            truncate_to(encryption::PAYLOAD_BYTES_MAX, notice, |title, body| ring_data(notice, ring, title, body));
        Box::pin(self.send(&notice.target.token, ring_message(notice, payload)))
    }

    fn can_end_ring(&self) -> bool {
        true
    }

    fn end_ring<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, AttemptResult> {
        Box::pin(self.send(&notice.target.token, ring_message(notice, ring_end_data(notice).to_string().into_bytes())))
    }
}

/// A ring has a subject of its own, so that its end replaces it at the push service, and no waiting notification.
fn ring_message(notice: &Notification, payload: Vec<u8>) -> Message {
    Message { subject: !notice.conversation.0, payload, keep_secs: notice.keep_secs, urgency: "high" }
}

fn origin_of(url: &Url) -> String {
    url.origin().ascii_serialization()
}

/// Returns the origin that an entry of `hosts` stands for.
fn parse_listed_host(text: &str) -> Result<String, String> {
    let url = if text.contains("://") { Url::parse(text) } else { Url::parse(&format!("https://{text}")) };
    let is_origin = |url: &Url| url.as_str().strip_suffix('/') == Some(&origin_of(url));
    match url {
        Ok(url) if matches!(url.scheme(), "https" | "http") && is_origin(&url) && !text.contains('*') => {
            Ok(origin_of(&url))
        }
        _ => Err(format!("{text:?} is not of the form HOST, HOST:PORT or http://HOST:PORT")),
    }
}

/// At the push service, a message replaces the waiting one with the same topic. The hash is salted with the
/// subscription's secret, so that the service cannot tell which devices share a conversation.
fn topic(subscription: &Subscription, subject: u128) -> HeaderValue {
    let hash = blake3::hash(&[subscription.auth, subject.to_be_bytes()].concat());
    // These 24 bytes give the 32 characters that a topic may have.
    HeaderValue::try_from(URL_SAFE_NO_PAD.encode(&hash.as_bytes()[..24])).expect("base64 is a valid header value")
}

fn classify(subscription: &Subscription, answer: &HttpResponse) -> AttemptResult {
    let (status, endpoint) = (answer.status.as_u16(), &subscription.endpoint);
    let outcome = match status {
        404 | 410 => Pushed::Unregistered,
        // Microsoft's service throttles with this status.
        406 => answer.later(),
        _ => answer.outcome_from_status(),
    };
    let id = endpoint.query().or_else(|| endpoint.path_segments()?.next_back()).unwrap_or_default();
    AttemptResult { status: Some(status), ..redact(&[endpoint.as_str(), id], outcome).into() }
}

#[cfg(test)]
mod tests;
