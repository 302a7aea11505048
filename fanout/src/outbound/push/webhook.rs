//! The webhook provider: posts each notification as signed JSON to the operator's own server.

use std::sync::Arc;

use futures::future::BoxFuture;
use sequencer::Clock;
use serde_json::{Value, json};

use super::options::WebhookOptions;
use super::{Notification, Provider, Pushed, Ring};
use crate::outbound::http::client::{Bounds, Caller, Http};
use crate::outbound::http::outcome::AttemptResult;
use crate::outbound::http::signed::{Secrets, Webhook};
use crate::outbound::settings::{SettingsReader, SetupError};

pub(crate) fn open(
    name: &str,
    options: &WebhookOptions,
    bounds: Bounds,
    clock: Arc<dyn Clock>,
) -> Result<Webhook, SetupError> {
    let at = SettingsReader::of(name);
    let url = at.url("url", &options.url)?;
    let secrets = at.secret("secret_file", &options.secret_file)?;
    let secrets = Secrets::read(secrets.reveal()).map_err(|why| at.invalid_key_error("secret_file", why))?;
    let caller = Caller::open(name, &options.ca_file, Http::Any, bounds, clock);
    Ok(Webhook::from_parts(url, secrets, caller.map_err(|why| at.invalid_key_error("ca_file", why))?))
}

impl Provider for Webhook {
    fn push<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, Pushed> {
        Box::pin(self.post(to_json(notice).to_string().into()))
    }

    fn ring<'a>(&'a self, notice: &'a Notification, ring: Ring) -> BoxFuture<'a, AttemptResult> {
        let mut body = to_json(notice);
        body["ring"] =
            json!({ "caller": ring.caller.to_string(), "video": ring.is_video, "expires_ms": ring.expires.0 });
        Box::pin(async move { self.post(body.to_string().into()).await.into() })
    }
}

fn to_json(notice: &Notification) -> Value {
    let mut body = json!({
        "type": "push",
        "token": notice.target.token,
        "user": notice.user.to_string(),
        "conversation": notice.conversation.to_string(),
        "seq": notice.seq.0,
        "title": notice.title,
        "body": notice.body,
        "badge": notice.badge,
        "mention": notice.is_mention,
        "collapse_id": notice.collapse_id,
        "keep_seconds": notice.keep_secs,
    });
    if !notice.extra.is_empty() {
        body["extra"] = notice.extra.as_str().into();
    }
    body
}
