//! The Firebase Cloud Messaging (HTTP v1) provider: one request per notification, with an access token obtained with
//! the service account's key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, Request, StatusCode, Url};
use sequencer::Clock;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::apple_headers::apple_headers;
use super::options::FcmOptions;
use super::payload::{app_data, has_visible_text, ring_data, ring_end_data, truncate_to_fit};
use super::provider::redact_notification;
use super::token_cache::{GrantedToken, TokenCache};
use super::{Notification, Provider, Pushed, Ring};
use crate::outbound::http::client::{Bounds, Caller, Http};
use crate::outbound::http::outcome::AttemptResult;
use crate::outbound::http::response::HttpResponse;
use crate::outbound::settings::{Secret, SettingsReader, SetupError, parse_secure_url};

/// The only OAuth scope of the access token.
const SCOPE: &str = "https://www.googleapis.com/auth/firebase.messaging";
/// `urn:ietf:params:oauth:grant-type:jwt-bearer`, form-encoded.
const JWT_BEARER_GRANT_TYPE: &str = "urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer";
/// Google's maximum lifetime for the signed JWT (assertion) that is exchanged for an access token.
const ASSERTION_LIFETIME_SECONDS: u64 = 3600;

/// A client of Firebase Cloud Messaging (FCM), Google's push service, for one project.
pub(super) struct Fcm {
    url: Url,
    channel: String,
    account: ServiceAccount,
    pass: TokenCache,
    caller: Caller,
}

impl Fcm {
    pub fn open(name: &str, options: &FcmOptions, bounds: Bounds, clock: Arc<dyn Clock>) -> Result<Fcm, SetupError> {
        let at = SettingsReader::of(name);
        let caller = Caller::open(name, &options.ca_file, Http::Any, bounds, clock);
        let caller = caller.map_err(|why| at.invalid_key_error("ca_file", why))?;
        let account = ServiceAccount::open(&at, options)?;
        let mut url = at.url("endpoint", &options.endpoint)?;
        url.set_path(&format!("/v1/projects/{}/messages:send", account.project));
        Ok(Fcm { url, channel: options.channel.clone(), account, pass: TokenCache::default(), caller })
    }

    async fn send(&self, notice: &Notification, payload: impl Fn(&str, &str) -> Value) -> Pushed {
        let body = truncate_to_fit(notice, payload);
        redact_notification(notice, self.post(body.into()).await)
    }

    async fn post(&self, body: Bytes) -> Pushed {
        loop {
            let token = match self.pass.token(self.caller.now(), self.account.login(&self.caller)).await {
                Ok(token) => token,
                Err(pushed) => return pushed,
            };
            let answer = match self.caller.ask(self.build_request(body.clone(), &token)).await {
                Ok(answer) => answer,
                Err(pushed) => return pushed,
            };
            if !(is_access_token_rejected(&answer) && self.pass.drop_refused(&token, self.caller.now()).await) {
                return classify(&answer);
            }
        }
    }

    fn build_request(&self, body: Bytes, token: &Secret) -> Request {
        let mut request = Request::new(Method::POST, self.url.clone());
        if let Ok(mut bearer) = HeaderValue::from_str(&format!("Bearer {}", token.reveal())) {
            bearer.set_sensitive(true);
            request.headers_mut().insert(AUTHORIZATION, bearer);
        }
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        *request.body_mut() = Some(body.into());
        request
    }

    fn payload(&self, notice: &Notification, title: &str, body: &str) -> Value {
        let mut android = json!({
            "priority": if has_visible_text(notice) { "HIGH" } else { "NORMAL" },
            "ttl": format!("{}s", notice.keep_secs),
            // FCM honors `collapse_key` only for data messages. A displayed notification is replaced through its `tag`
            // field.
            "collapse_key": notice.collapse_id,
        });
        let mut message = json!({ "token": notice.target.token, "data": app_data(notice) });
        if has_visible_text(notice) {
            message["notification"] = json!({ "title": title, "body": body });
            android["notification"] = json!({ "tag": notice.collapse_id, "notification_count": notice.badge });
            if !self.channel.is_empty() {
                android["notification"]["channel_id"] = self.channel.as_str().into();
            }
        }
        message["android"] = android;
        message["apns"] = self.apns_options(notice);
        json!({ "message": message })
    }

    /// A ring is a data message, because Android wakes an app in the background only for those. An iPhone shows an alert.
    fn ring_payload(&self, notice: &Notification, ring: Ring, title: &str, body: &str) -> Value {
        let mut payload = data_message(notice, ring_data(notice, ring, title, body), "HIGH");
        let mut apns = self.apns_options(notice);
        apns["payload"]["aps"]["alert"] = json!({ "title": title, "body": body });
        payload["message"]["apns"] = apns;
        payload
    }

    fn apns_options(&self, notice: &Notification) -> Value {
        let headers =
            apple_headers(notice, self.caller.now()).map(|(name, value)| (name.to_owned(), Value::from(value)));
        let headers: Map<String, Value> = headers.into_iter().collect();
        json!({ "headers": headers, "payload": { "aps": apns_payload_fields(notice) } })
    }
}

impl Provider for Fcm {
    fn push<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, Pushed> {
        Box::pin(self.send(notice, |title, body| self.payload(notice, title, body)))
    }

    fn ring<'a>(&'a self, notice: &'a Notification, ring: Ring) -> BoxFuture<'a, AttemptResult> {
        Box::pin(
            async move { self.send(notice, |title, body| self.ring_payload(notice, ring, title, body)).await.into() },
        )
    }

    fn can_end_ring(&self) -> bool {
        true
    }

    /// It has normal priority, because FCM lowers that of an app whose urgent messages show nothing.
    fn end_ring<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, AttemptResult> {
        Box::pin(async { self.send(notice, |_, _| data_message(notice, ring_end_data(notice), "NORMAL")).await.into() })
    }
}

/// A message that FCM hands to the app. It has no collapse key, because FCM throttles collapsible messages.
fn data_message(notice: &Notification, data: Value, priority: &str) -> Value {
    let android = json!({ "priority": priority, "ttl": format!("{}s", notice.keep_secs) });
    json!({ "message": { "token": notice.target.token, "data": data, "android": android } })
}

/// The APNs fields, other than title and body, for iOS apps that are reached through FCM.
fn apns_payload_fields(notice: &Notification) -> Value {
    match has_visible_text(notice) {
        true => json!({ "badge": notice.badge, "sound": "default", "mutable-content": 1 }),
        false => json!({ "badge": notice.badge }),
    }
}

/// Whether the response means that FCM rejected the access token. Status 401 alone is not enough, because FCM also
/// returns it when Apple rejects the project's APNs credentials.
fn is_access_token_rejected(answer: &HttpResponse) -> bool {
    answer.status == StatusCode::UNAUTHORIZED
        && !matches!(error_code(&response_error_object(answer)), "THIRD_PARTY_AUTH_ERROR" | "APNS_AUTH_ERROR")
}

fn response_error_object(answer: &HttpResponse) -> Value {
    answer.json().and_then(|mut body| Some(body.get_mut("error")?.take())).unwrap_or_default()
}

fn classify(answer: &HttpResponse) -> Pushed {
    let error = response_error_object(answer);
    match error_code(&error) {
        "UNREGISTERED" => Pushed::Unregistered,
        // FCM uses this code for any invalid request. Unregister the device only if the error blames the device token.
        "INVALID_ARGUMENT" if is_invalid_device_token_error(&error) => Pushed::Unregistered,
        _ => answer.outcome_from_status(),
    }
}

fn error_details(error: &Value) -> impl Iterator<Item = &Value> {
    error["details"].as_array().into_iter().flatten()
}

/// Returns the FCM-specific error code, or else the less specific Google API status.
fn error_code(error: &Value) -> &str {
    let own = error_details(error).find_map(|detail| detail["errorCode"].as_str());
    own.or(error["status"].as_str()).unwrap_or_default()
}

fn is_invalid_device_token_error(error: &Value) -> bool {
    let violations = error_details(error).filter_map(|detail| detail["fieldViolations"].as_array()).flatten();
    let mut fields = violations.filter_map(|violation| violation["field"].as_str());
    let said = error["message"].as_str().unwrap_or_default();
    fields.any(|field| field == "message.token") || said.contains("not a valid FCM registration token")
}

/// A service account.
struct ServiceAccount {
    project: String,
    email: String,
    key: EncodingKey,
    header: Header,
    /// The `aud` claim of the JWT that is exchanged for an access token. It stays the same when requests go through a
    /// proxy.
    audience: String,
    token_url: Url,
}

/// The fields used from Google's service account file.
#[derive(Deserialize)]
struct ServiceAccountFile {
    project_id: String,
    client_email: String,
    private_key: String,
    #[serde(default)]
    private_key_id: Option<String>,
    token_uri: String,
}

#[derive(Serialize)]
struct Claims<'a> {
    iss: &'a str,
    scope: &'a str,
    aud: &'a str,
    iat: u64,
    exp: u64,
}

#[derive(Deserialize)]
struct AccessTokenResponse {
    access_token: String,
    expires_in: u64,
}

impl ServiceAccount {
    fn open(at: &SettingsReader, options: &FcmOptions) -> Result<ServiceAccount, SetupError> {
        let text = at.secret("account_file", &options.account_file)?;
        // Report only the parse error's line and column, because the file contains a private key.
        let no_account = |error: serde_json::Error| {
            at.invalid_key_error(
                "account_file",
                format_args!("is not a service account file: line {}, column {}", error.line(), error.column()),
            )
        };
        let file: ServiceAccountFile = serde_json::from_str(text.reveal()).map_err(no_account)?;
        let is_word = |letter: char| letter.is_ascii_alphanumeric() || "-_.:".contains(letter);
        if file.project_id.is_empty() || !file.project_id.chars().all(is_word) {
            return Err(at.invalid_key_error("account_file", "project_id is missing or invalid"));
        }
        let token_url = match options.token_endpoint.as_str() {
            "" => parse_secure_url(&file.token_uri)
                .map_err(|why| at.invalid_key_error("account_file", format_args!("invalid token_uri: {why}"))),
            said => at.url("token_endpoint", said),
        }?;
        let mut header = Header::new(Algorithm::RS256);
        header.kid = file.private_key_id;
        let no_key = |_| at.invalid_key_error("account_file", "private_key is not an RSA key in PEM");
        let key = EncodingKey::from_rsa_pem(file.private_key.as_bytes()).map_err(no_key)?;
        let (project, email, audience) = (file.project_id, file.client_email, file.token_uri);
        let account = ServiceAccount { project, email, key, header, audience, token_url };
        account.sign_jwt_assertion(0).map_err(no_key)?;
        Ok(account)
    }

    fn sign_jwt_assertion(&self, now: u64) -> jsonwebtoken::errors::Result<String> {
        let claims = Claims {
            iss: &self.email,
            scope: SCOPE,
            aud: &self.audience,
            iat: now,
            exp: now + ASSERTION_LIFETIME_SECONDS,
        };
        jsonwebtoken::encode(&self.header, &claims, &self.key)
    }

    async fn login(&self, caller: &Caller) -> Result<GrantedToken, Pushed> {
        let refused =
            |reason: String| Pushed::Refused { reason: format!("cannot obtain an access token from Google: {reason}") };
        let assertion = self.sign_jwt_assertion(caller.now().0 / 1000).map_err(|error| refused(error.to_string()))?;
        let mut request = Request::new(Method::POST, self.token_url.clone());
        let form = HeaderValue::from_static("application/x-www-form-urlencoded");
        request.headers_mut().insert(CONTENT_TYPE, form);
        *request.body_mut() = Some(format!("grant_type={JWT_BEARER_GRANT_TYPE}&assertion={assertion}").into());
        let answer = caller.ask(request).await?;
        match (answer.outcome_from_status(), serde_json::from_slice::<AccessTokenResponse>(&answer.body)) {
            (Pushed::Accepted, Ok(grant)) => {
                let lasts = Duration::from_secs(grant.expires_in);
                Ok(GrantedToken { token: Secret::new(&grant.access_token), lasts })
            }
            (Pushed::Accepted, Err(error)) => {
                // The body is not logged, because it may contain a token.
                tracing::warn!(line = error.line(), "cannot parse Google's access token response");
                Err(answer.later())
            }
            (Pushed::Refused { reason }, _) => Err(refused(reason)),
            (other, _) => Err(other),
        }
    }
}

#[cfg(test)]
mod tests;
