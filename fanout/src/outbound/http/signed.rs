//! Signed HTTP requests to an operator's or user's own server, for push notifications, webhooks and the pre-send hook.
//!
//! The signatures follow [Standard Webhooks](https://www.standardwebhooks.com), so receivers can use a library in most
//! languages:
//!
//! ```text
//! webhook-id: skein_2f9a...           the same for each attempt to deliver one body
//! webhook-timestamp: 1765432100       Unix seconds of this attempt
//! webhook-signature: v1,BASE64 ...    HMAC-SHA256 over "ID.TIMESTAMP.BODY", one for each secret
//! ```
//!
//! Invariants: every request is signed, and every secret has at least 24 bytes.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use logstore::id::TimeMs;
use reqwest::header::{CONTENT_TYPE, HeaderValue};
use reqwest::{Method, Request, StatusCode, Url};
use ring::hmac;

use super::client::Caller;
use super::outcome::{AttemptResult, Pushed};
use super::public_address;
use super::redaction::redact;
use super::response::HttpResponse;
use crate::outbound::settings::{parse_hook_url, parse_secure_url};

/// The optional prefix of a signing secret, as Standard Webhooks libraries print it.
const SECRET_PREFIX: &str = "whsec_";
/// The minimum secret length required by [Standard Webhooks](https://www.standardwebhooks.com).
const SECRET_BYTES_MIN: usize = 24;
/// A signature is valid for this long before and after its timestamp.
const TIMESTAMP_TOLERANCE_MS: u64 = 5 * 60 * 1000;

/// The headers of a signed request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signature {
    /// The value of the `webhook-id` header.
    pub id: String,
    /// The value of the `webhook-timestamp` header.
    pub timestamp: String,
    /// The value of the `webhook-signature` header.
    pub signatures: String,
}

/// The secrets, shared with the receiver, with which outgoing HTTP requests are signed.
#[derive(Clone)]
pub struct Secrets(Vec<hmac::Key>);

impl Secrets {
    /// Parses base64 secrets, one per line or separated by commas, each with or without `whsec_`.
    ///
    /// Each request is signed with all of the secrets. To rotate a secret, append the new one, update the receiver,
    /// then remove the old one.
    pub fn read(text: &str) -> Result<Secrets, String> {
        let secrets = text.split(|letter: char| letter.is_whitespace() || letter == ',').filter(|one| !one.is_empty());
        let keys: Vec<_> = secrets.map(read_secret).collect::<Result<_, _>>()?;
        if keys.is_empty() { Err("no secret was given".into()) } else { Ok(Secrets(keys)) }
    }

    /// Signs a request body, with `now` as the signature's timestamp.
    pub fn sign(&self, body: &[u8], now: TimeMs) -> Signature {
        let id = format!("skein_{}", &blake3::hash(body).to_hex()[..32]);
        let timestamp = (now.0 / 1000).to_string();
        let signed = content_to_sign(&id, &timestamp, body);
        let signatures = self.0.iter().map(|key| format!("v1,{}", BASE64_STANDARD.encode(hmac::sign(key, &signed))));
        Signature { signatures: signatures.collect::<Vec<_>>().join(" "), id, timestamp }
    }

    /// Whether a request was signed with one of the secrets, within five minutes of `now`. Signatures are compared in
    /// constant time.
    pub fn have_signed(&self, signature: &Signature, body: &[u8], now: TimeMs) -> bool {
        let at = signature.timestamp.parse::<u64>().ok().and_then(|seconds| seconds.checked_mul(1000));
        let is_of_now = at.is_some_and(|at| at.abs_diff(now.0) <= TIMESTAMP_TOLERANCE_MS);
        let signed = content_to_sign(&signature.id, &signature.timestamp, body);
        let given = signature.signatures.split_whitespace().filter_map(|one| one.strip_prefix("v1,"));
        let mut given = given.filter_map(|one| BASE64_STANDARD.decode(one).ok());
        is_of_now && given.any(|tag| self.0.iter().any(|key| hmac::verify(key, &signed, &tag).is_ok()))
    }
}

fn read_secret(text: &str) -> Result<hmac::Key, String> {
    let bytes = BASE64_STANDARD.decode(text.strip_prefix(SECRET_PREFIX).unwrap_or(text));
    match bytes {
        Ok(bytes) if bytes.len() >= SECRET_BYTES_MIN => Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes)),
        Ok(bytes) => Err(format!("a secret is {} bytes long; the minimum is {SECRET_BYTES_MIN}", bytes.len())),
        Err(_) => Err("a secret is not base64; generate one with: openssl rand -base64 32".into()),
    }
}

fn content_to_sign(id: &str, timestamp: &str, body: &[u8]) -> Vec<u8> {
    [id.as_bytes(), b".", timestamp.as_bytes(), b".", body].concat()
}

/// A client for a server that receives signed requests.
pub struct Webhook {
    url: Url,
    secrets: Secrets,
    caller: Caller,
}

impl Webhook {
    /// Creates a webhook client for `url`. The HTTP client `caller` should not be used for any other server: see
    /// [`Caller::another`].
    pub fn new(url: &str, secrets: &str, caller: Caller) -> Result<Webhook, String> {
        Ok(Webhook { url: parse_secure_url(url)?, secrets: Secrets::read(secrets)?, caller })
    }

    /// Like `new`, for a URL that the operator has chosen. It may use plain HTTP with one of `plain_hosts`.
    #[doc(hidden)]
    pub fn of_operator(url: &str, plain_hosts: &[String], secrets: &str, caller: Caller) -> Result<Webhook, String> {
        Ok(Webhook { url: parse_hook_url(url, plain_hosts)?, secrets: Secrets::read(secrets)?, caller })
    }

    pub(in crate::outbound) fn from_parts(url: Url, secrets: Secrets, caller: Caller) -> Webhook {
        Webhook { url, secrets, caller }
    }

    /// Like `new`, for a user-supplied URL, which must point to a public address. The HTTP client `caller` must also
    /// allow only public addresses: see [`Caller::open_to_public`].
    pub fn of_user(url: &str, secrets: &str, caller: Caller) -> Result<Webhook, String> {
        let webhook = Webhook::new(url, secrets, caller)?;
        public_address::check_public_url(&webhook.url).map(|()| webhook)
    }

    /// Posts a JSON body once. The same body always has the same `webhook-id`, so receivers can detect duplicates.
    /// Status 410 (Gone), with which a receiver asks for no more requests, maps to `Unregistered`.
    pub async fn post(&self, body: Bytes) -> Pushed {
        self.attempt(body).await.outcome
    }

    /// Posts a JSON body once, and returns the outcome together with the HTTP status.
    pub(in crate::outbound) async fn attempt(&self, body: Bytes) -> AttemptResult {
        let answer = match self.send_signed_request(&body).await {
            Ok(answer) => answer,
            Err(pushed) => return pushed.into(),
        };
        let outcome = match answer.status {
            StatusCode::GONE => Pushed::Unregistered,
            _ => redact(&[&String::from_utf8_lossy(&body)], answer.outcome_from_status()),
        };
        AttemptResult { status: Some(answer.status.as_u16()), ..AttemptResult::from(outcome) }
    }

    /// Posts a JSON request once, and returns the response body if the status is a success.
    pub async fn ask(&self, body: Bytes) -> Result<Vec<u8>, Pushed> {
        let answer = self.send_signed_request(&body).await?;
        if answer.status.is_success() {
            return Ok(answer.body);
        }
        Err(redact(&[&String::from_utf8_lossy(&body)], answer.outcome_from_status()))
    }

    async fn send_signed_request(&self, body: &Bytes) -> Result<HttpResponse, Pushed> {
        let request = self.build_signed_request(body.clone());
        self.caller.ask(request.map_err(|error| Pushed::Refused { reason: error.to_string() })?).await
    }

    fn build_signed_request(&self, body: Bytes) -> Result<Request, reqwest::header::InvalidHeaderValue> {
        let Signature { id, timestamp, signatures } = self.secrets.sign(&body, self.caller.now());
        let mut request = Request::new(Method::POST, self.url.clone());
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert("webhook-id", id.try_into()?);
        headers.insert("webhook-timestamp", timestamp.try_into()?);
        headers.insert("webhook-signature", signatures.try_into()?);
        *request.body_mut() = Some(body.into());
        Ok(request)
    }
}

#[cfg(test)]
mod tests;
