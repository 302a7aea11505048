//! The Apple Push Notification service (APNs) provider: one HTTP/2 request per notification, with a token that this
//! server signs.
//!
//! Invariants:
//!
//! - A provider token is used for 40 minutes. Apple accepts one for an hour, and rejects senders that renew more often
//!   than every 20 minutes.
//! - A configuration mistake never causes a device to be unregistered. A device is unregistered only on status 410, or
//!   if its token is not hexadecimal.
//! - No push ends a ring, because iOS terminates an app that gets a VoIP push and reports no call.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use logstore::id::TimeMs;
use parking_lot::Mutex;
use reqwest::header::{AUTHORIZATION, HeaderName, HeaderValue};
use reqwest::{Method, Request, Url};
use sequencer::{Clock, Token};
use serde::Serialize;
use serde_json::{Value, json};

use super::apple_headers::apple_headers;
use super::options::ApnsOptions;
use super::payload::{app_data, has_visible_text, ring_data, truncate_to_fit};
use super::provider::redact_notification;
use super::{Notification, Provider, Pushed, Ring};
use crate::outbound::http::client::{Bounds, Caller, Http};
use crate::outbound::http::outcome::AttemptResult;
use crate::outbound::http::response::HttpResponse;
use crate::outbound::settings::{SettingsReader, SetupError};

const TOKEN_LIFETIME_MS: u64 = 40 * 60 * 1000;
/// Minimum interval between provider token renewals. Apple rejects more frequent ones.
const RENEWAL_INTERVAL_MIN_MS: u64 = 20 * 60 * 1000;
/// Retry delay after Apple closed an idle connection. The next request opens a new one.
const RETRY_DELAY_AFTER_IDLE_CLOSE: Duration = Duration::from_secs(1);

/// Apple's push service for one app.
pub(super) struct Apns {
    endpoint: Url,
    topic: HeaderValue,
    voip_topic: HeaderValue,
    sound: String,
    signer: ProviderTokenSigner,
    caller: Caller,
}

impl Apns {
    pub fn open(name: &str, options: &ApnsOptions, bounds: Bounds, clock: Arc<dyn Clock>) -> Result<Apns, SetupError> {
        let at = SettingsReader::of(name);
        let bundle = at.text("topic", &options.topic)?;
        let header = |topic: &str| HeaderValue::from_str(topic).map_err(|error| at.invalid_key_error("topic", error));
        let (topic, voip_topic) = (header(bundle)?, header(&format!("{bundle}.voip"))?);
        let caller = Caller::open(name, &options.ca_file, Http::Two, bounds, clock);
        let caller = caller.map_err(|why| at.invalid_key_error("ca_file", why))?;
        Ok(Apns {
            endpoint: at.url("endpoint", &options.endpoint)?,
            topic,
            voip_topic,
            sound: options.sound.clone(),
            signer: ProviderTokenSigner::open(&at, options, caller.now())?,
            caller,
        })
    }

    async fn send(&self, notice: &Notification, ring: Option<Ring>) -> AttemptResult {
        // The device token becomes part of the URL, so reject it unless it is hexadecimal, as all of Apple's tokens
        // are.
        let token = &notice.target.token;
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Pushed::Unregistered.into();
        }
        let mut bearer = self.signer.token(self.caller.now());
        loop {
            let answer = match self.caller.ask(self.build_request(notice, ring, &bearer)).await {
                Ok(answer) => answer,
                Err(pushed) => return pushed.into(),
            };
            match self.signer.replace_expired_token(&bearer, &answer, self.caller.now()) {
                Some(newer) => bearer = newer,
                None => return classify(notice, &answer),
            }
        }
    }

    fn build_request(&self, notice: &Notification, ring: Option<Ring>, bearer: &HeaderValue) -> Request {
        let mut url = self.endpoint.clone();
        url.set_path(&format!("/3/device/{}", notice.target.token));
        let mut request = Request::new(Method::POST, url);
        let headers = request.headers_mut();
        headers.insert(AUTHORIZATION, bearer.clone());
        headers.insert(HeaderName::from_static("apns-topic"), self.topic.clone());
        for (name, value) in apple_headers(notice, self.caller.now()) {
            headers.insert(name, HeaderValue::from_str(&value).expect("printable ASCII is a valid header value"));
        }
        let is_voip = notice.target.provider.ends_with(Token::VOIP_SUFFIX);
        if is_voip {
            headers.insert(HeaderName::from_static("apns-topic"), self.voip_topic.clone());
            headers.insert(HeaderName::from_static("apns-push-type"), HeaderValue::from_static("voip"));
        }
        let payload = truncate_to_fit(notice, |title, body| {
            let data = ring.map_or_else(|| app_data(notice), |ring| ring_data(notice, ring, title, body));
            json!({ "aps": if is_voip { json!({}) } else { self.aps(notice, title, body) }, "skein": data })
        });
        *request.body_mut() = Some(payload.into());
        request
    }

    fn aps(&self, notice: &Notification, title: &str, body: &str) -> Value {
        let mut aps = json!({ "badge": notice.badge });
        if has_visible_text(notice) {
            aps["alert"] = json!({ "title": title, "body": body });
            aps["thread-id"] = notice.conversation.to_string().into();
            // Lets the app modify the notification before it is shown, for example to decrypt it.
            aps["mutable-content"] = 1.into();
            if !self.sound.is_empty() {
                aps["sound"] = self.sound.as_str().into();
            }
        }
        aps
    }
}

impl Provider for Apns {
    fn push<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, Pushed> {
        Box::pin(async { self.send(notice, None).await.outcome })
    }

    fn attempt<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, AttemptResult> {
        Box::pin(self.send(notice, None))
    }

    fn changes_badge(&self) -> bool {
        true
    }

    fn has_voip(&self) -> bool {
        true
    }

    fn ring<'a>(&'a self, notice: &'a Notification, ring: Ring) -> BoxFuture<'a, AttemptResult> {
        Box::pin(self.send(notice, Some(ring)))
    }
}

fn error_reason(answer: &HttpResponse) -> String {
    answer.json().and_then(|said| Some(said.get("reason")?.as_str()?.to_owned())).unwrap_or_default()
}

fn classify(notice: &Notification, answer: &HttpResponse) -> AttemptResult {
    let (status, reason) = (answer.status.as_u16(), error_reason(answer));
    let by_status = || redact_notification(notice, answer.outcome_from_status());
    let outcome = match (status, reason.as_str()) {
        (410, _) => Pushed::Unregistered,
        (400, "IdleTimeout") => Pushed::Later { after: RETRY_DELAY_AFTER_IDLE_CLOSE },
        // Apple also returns these two errors for valid device tokens if the configuration is wrong, so they do not
        // unregister the device.
        (400, "BadDeviceToken") => {
            append_suggested_fix(by_status(), "check that endpoint matches the app's environment")
        }
        (400, "DeviceTokenNotForTopic") => append_suggested_fix(by_status(), "check that topic is the app's bundle id"),
        _ => by_status(),
    };
    AttemptResult {
        outcome,
        status: Some(status),
        is_device_throttled: status == 429 && reason != "TooManyProviderTokenUpdates",
        unregistered_at: answer.json().and_then(|body| body["timestamp"].as_u64()).map(TimeMs),
    }
}

/// Appends a suggested fix to the reason of a `Pushed::Refused` outcome.
fn append_suggested_fix(pushed: Pushed, hint: &str) -> Pushed {
    match pushed {
        Pushed::Refused { reason } => Pushed::Refused { reason: format!("{reason}; {hint}") },
        other => other,
    }
}

/// Signs APNs provider tokens (JWTs) and caches the newest token.
struct ProviderTokenSigner {
    key: EncodingKey,
    header: Header,
    team_id: String,
    made: Mutex<SignedToken>,
}

struct SignedToken {
    at: TimeMs,
    bearer: HeaderValue,
}

#[derive(Serialize)]
struct Claims<'a> {
    iss: &'a str,
    iat: u64,
}

impl ProviderTokenSigner {
    fn open(at: &SettingsReader, options: &ApnsOptions, now: TimeMs) -> Result<ProviderTokenSigner, SetupError> {
        let pem = skein_input::pem::blocks(at.secret("key_file", &options.key_file)?.reveal()).concat();
        let no_key = |_| {
            at.invalid_key_error("key_file", "does not contain an ES256 private key in PKCS#8 PEM, as issued by Apple")
        };
        let key = EncodingKey::from_ec_pem(pem.as_bytes()).map_err(no_key)?;
        let mut header = Header::new(Algorithm::ES256);
        header.kid = Some(at.text("key_id", &options.key_id)?.to_owned());
        let team_id = at.text("team_id", &options.team_id)?.to_owned();
        let bearer = sign(&header, &team_id, &key, now).map_err(no_key)?;
        Ok(ProviderTokenSigner { key, header, team_id, made: Mutex::new(SignedToken { at: now, bearer }) })
    }

    fn token(&self, now: TimeMs) -> HeaderValue {
        let mut made = self.made.lock();
        if now.0.abs_diff(made.at.0) >= TOKEN_LIFETIME_MS {
            self.renew(&mut made, now);
        }
        made.bearer.clone()
    }

    /// Returns a newer provider token to retry with, if Apple rejected the token `refused` as expired.
    fn replace_expired_token(&self, refused: &HeaderValue, answer: &HttpResponse, now: TimeMs) -> Option<HeaderValue> {
        if answer.status.as_u16() != 403 || error_reason(answer) != "ExpiredProviderToken" {
            return None;
        }
        let mut made = self.made.lock();
        if made.bearer == *refused {
            if now.0.abs_diff(made.at.0) < RENEWAL_INTERVAL_MIN_MS {
                return None;
            }
            self.renew(&mut made, now);
        }
        (made.bearer != *refused).then(|| made.bearer.clone())
    }

    fn renew(&self, made: &mut SignedToken, now: TimeMs) {
        match sign(&self.header, &self.team_id, &self.key, now) {
            Ok(bearer) => *made = SignedToken { at: now, bearer },
            // Signing with this key has succeeded before. Keep using the old provider token, and let Apple accept or
            // reject it.
            Err(error) => tracing::error!(%error, "cannot sign an APNs provider token"),
        }
    }
}

fn sign(header: &Header, team_id: &str, key: &EncodingKey, now: TimeMs) -> jsonwebtoken::errors::Result<HeaderValue> {
    let token = jsonwebtoken::encode(header, &Claims { iss: team_id, iat: now.0 / 1000 }, key)?;
    let mut bearer = HeaderValue::from_str(&format!("bearer {token}")).expect("a JWT is a valid header value");
    bearer.set_sensitive(true);
    Ok(bearer)
}

#[cfg(test)]
mod tests;
