//! The generic HTTP provider, for any service that takes one request per notification. The configuration defines the
//! request and how to interpret responses.

use std::sync::Arc;
use std::time::Duration;

use base16ct::lower::encode_string as hex;
use futures::future::BoxFuture;
use md5::{Digest as _, Md5};
use sequencer::Clock;
use serde_json::Value;

use super::options::{Digest, HttpOptions, LoginOptions};
use super::provider::redact_notification;
use super::request_template::{RawRequestTemplate, RequestTemplate};
use super::response_rules::{ResponseRules, json_field_at_path};
use super::template::{Escaping, PlaceholderValues, Template};
use super::token_cache::{GrantedToken, TokenCache};
use super::{Notification, Provider, Pushed};
use crate::outbound::http::client::{Bounds, Caller, Http};
use crate::outbound::http::redaction::redact;
use crate::outbound::http::response::HttpResponse;
use crate::outbound::settings::{Secret, SettingsReader, SetupError};

/// A push provider whose HTTP requests are defined in the configuration instead of in code.
pub(super) struct GenericProvider {
    draft: RequestTemplate,
    secret: Secret,
    accepted: ResponseRules,
    unregistered: ResponseRules,
    later: ResponseRules,
    keep_secs_min: u32,
    login: Option<AccessTokenRequest>,
    caller: Caller,
}

impl GenericProvider {
    pub fn open(
        name: &str,
        options: &HttpOptions,
        bounds: Bounds,
        clock: Arc<dyn Clock>,
    ) -> Result<GenericProvider, SetupError> {
        let at = SettingsReader::of(name);
        let HttpOptions { method, url, headers, body, form, .. } = options;
        let secret = match options.secret_file.as_os_str().is_empty() {
            true => Secret::new(""),
            false => at.secret("secret_file", &options.secret_file)?,
        };
        let rules = |key, texts: &[String]| ResponseRules::read(texts).map_err(|why| at.invalid_key_error(key, why));
        let caller = Caller::open(name, &options.ca_file, Http::Any, bounds, clock);
        Ok(GenericProvider {
            draft: RequestTemplate::read(&at, &RawRequestTemplate { method, url, headers, body, form })?,
            secret,
            accepted: rules("accepted", &options.accepted)?,
            unregistered: rules("unregistered", &options.unregistered)?,
            later: rules("later", &options.later)?,
            keep_secs_min: options.keep_seconds_min,
            login: AccessTokenRequest::open(&at.table("login"), &options.login)?,
            caller: caller.map_err(|why| at.invalid_key_error("ca_file", why))?,
        })
    }

    async fn send(&self, notice: &Notification) -> Pushed {
        let notice = Notification { keep_secs: notice.keep_secs.max(self.keep_secs_min), ..notice.clone() };
        loop {
            let token = match self.access_token().await {
                Ok(token) => token,
                Err(pushed) => return pushed,
            };
            let answer = match self.send_notification_request(&notice, &token).await {
                Ok(answer) => answer,
                Err(pushed) => return pushed,
            };
            let json = answer.json();
            if !self.is_access_token_expired(&token, &answer, json.as_ref()).await {
                return redact(&[self.secret.reveal(), token.reveal()], self.classify(&answer, json));
            }
        }
    }

    async fn access_token(&self) -> Result<Secret, Pushed> {
        match &self.login {
            Some(login) => {
                login.pass.token(self.caller.now(), login.request_access_token(&self.secret, &self.caller)).await
            }
            None => Ok(Secret::new("")),
        }
    }

    async fn send_notification_request(&self, notice: &Notification, token: &Secret) -> Result<HttpResponse, Pushed> {
        let (secret, access_token) = (self.secret.reveal(), token.reveal());
        let values = PlaceholderValues {
            notice: Some(notice),
            now: self.caller.now(),
            secret,
            access_token,
            ..PlaceholderValues::default()
        };
        let request = self.draft.fill(&values).map_err(|reason| Pushed::Refused { reason })?;
        self.caller.ask(request).await
    }

    /// Whether an error response means only that the access token has expired.
    async fn is_access_token_expired(&self, token: &Secret, answer: &HttpResponse, json: Option<&Value>) -> bool {
        match &self.login {
            Some(login) if login.again.any_matches(answer, json.unwrap_or(&Value::Null)) => {
                login.pass.drop_refused(token, self.caller.now()).await
            }
            _ => false,
        }
    }

    fn classify(&self, answer: &HttpResponse, json: Option<Value>) -> Pushed {
        let is_garbled = json.is_none() && self.accepted.needs_json_body();
        let json = json.unwrap_or_default();
        match answer.outcome_from_status() {
            _ if self.unregistered.any_matches(answer, &json) => Pushed::Unregistered,
            _ if self.later.any_matches(answer, &json) => answer.later(),
            _ if self.accepted.any_matches(answer, &json) => Pushed::Accepted,
            Pushed::Accepted if self.accepted.is_empty() => Pushed::Accepted,
            // The body is not the expected JSON, so a proxy probably responded instead of the provider.
            Pushed::Accepted if is_garbled => answer.later(),
            Pushed::Accepted => answer.refused(),
            other => other,
        }
    }
}

impl Provider for GenericProvider {
    fn push<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, Pushed> {
        Box::pin(async { redact_notification(notice, self.send(notice).await) })
    }
}

/// The request that obtains an access token.
struct AccessTokenRequest {
    draft: RequestTemplate,
    sign: Template,
    sign_with: Digest,
    token: String,
    lasts: Duration,
    again: ResponseRules,
    pass: TokenCache,
}

impl AccessTokenRequest {
    fn open(at: &SettingsReader, options: &LoginOptions) -> Result<Option<AccessTokenRequest>, SetupError> {
        if options.url.trim().is_empty() {
            return Ok(None);
        }
        let LoginOptions { url, headers, body, form, .. } = options;
        if options.lasts_seconds == 0 {
            return Err(at.invalid_key_error("lasts_seconds", "must be above 0"));
        }
        Ok(Some(AccessTokenRequest {
            draft: RequestTemplate::read(at, &RawRequestTemplate { method: "POST", url, headers, body, form })?,
            sign: Template::read(&options.sign).map_err(|why| at.invalid_key_error("sign", why))?,
            sign_with: options.sign_with,
            token: at.text("token", &options.token)?.to_owned(),
            lasts: Duration::from_secs(options.lasts_seconds),
            again: ResponseRules::read(&options.again).map_err(|why| at.invalid_key_error("again", why))?,
            pass: TokenCache::default(),
        }))
    }

    async fn request_access_token(&self, secret: &Secret, caller: &Caller) -> Result<GrantedToken, Pushed> {
        let refused = |why: String| Pushed::Refused { reason: format!("cannot obtain an access token: {why}") };
        let values = PlaceholderValues { now: caller.now(), secret: secret.reveal(), ..PlaceholderValues::default() };
        let sign = digest(self.sign_with, &self.sign.fill(&values, Escaping::Digest));
        let request = self.draft.fill(&PlaceholderValues { sign: &sign, ..values }).map_err(refused)?;
        let answer = caller.ask(request).await?;
        match answer.outcome_from_status() {
            Pushed::Accepted => {}
            Pushed::Refused { reason } => return Err(refused(reason)),
            other => return Err(other),
        }
        let json = answer.json().ok_or_else(|| answer.later())?;
        match json_field_at_path(&json, &self.token).and_then(Value::as_str) {
            Some(token) => Ok(GrantedToken { token: Secret::new(token), lasts: self.lasts }),
            None => Err(refused(format!(
                "the response has no string at {:?}; it contains {}",
                self.token,
                describe_json_without_strings(&json)
            ))),
        }
    }
}

fn digest(with: Digest, text: &str) -> String {
    match with {
        Digest::Sha256 => hex(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()).as_ref()),
        Digest::Md5 => hex(&Md5::digest(text.as_bytes())),
    }
}

/// Describes a JSON response for an error message. Lists the field names but shows only numeric values, since a string
/// might be a token.
fn describe_json_without_strings(json: &Value) -> String {
    let fields = json.as_object().into_iter().flatten().map(|(name, value)| match value {
        Value::Number(number) => format!("{name} {number}"),
        _ => name.clone(),
    });
    fields.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
