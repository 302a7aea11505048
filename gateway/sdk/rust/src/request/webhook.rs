//! Webhook administration.

use skein_ids::TimeMs;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::{Connection, Error};

/// A webhook, as administrators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    /// The webhook's name.
    pub name: String,
    /// The URL that receives the events.
    pub url: String,
    /// Three flags: whether the webhook subscribes to message events, to group events and to presence events.
    pub wants: [bool; 3],
    /// The webhook's delivery progress, as one log position per shard.
    pub positions: Vec<String>,
    /// Whether the webhook is disabled because its receiver answered 410 Gone. Updating the webhook or replaying its
    /// events enables it again.
    pub disabled: bool,
    /// Whether the webhook subscribes to users' reports.
    pub wants_reports: bool,
}

impl Connection {
    /// Creates or updates a webhook. An empty `secret` keeps the current one, and so does `None` for the events, which
    /// are messages, group changes, presence changes and reports. An empty `url` removes the webhook.
    pub async fn set_webhook(
        &self,
        name: &str,
        url: &str,
        secret: &str,
        events: Option<[bool; 4]>,
    ) -> Result<Vec<Webhook>, Error> {
        let [messages, groups, presence, reports] = events.map_or([None; 4], |events| events.map(Some));
        let (name, url, secret) = (name.into(), Some(url.into()), secret.into());
        let body = proto::SetWebhook { name, url, secret, messages, groups, presence, reports };
        Ok(webhooks_from_wire(self.call(Operation::SetWebhook, &body).await?))
    }

    /// Lists all webhooks.
    pub async fn webhooks(&self) -> Result<Vec<Webhook>, Error> {
        Ok(webhooks_from_wire(self.call(Operation::ListWebhooks, &proto::ListWebhooks {}).await?))
    }

    /// Redelivers a webhook's events: those after `position`, which is copied from an earlier event, or those since the
    /// time `since`.
    pub async fn replay_webhook(&self, name: &str, position: &str, since: TimeMs) -> Result<(), Error> {
        let body = proto::ReplayWebhook { name: name.into(), position: position.into(), since_ms: since.0 };
        self.call::<proto::ReplayedWebhook>(Operation::ReplayWebhook, &body).await.map(drop)
    }
}

fn webhooks_from_wire(list: proto::WebhookList) -> Vec<Webhook> {
    let webhook = |one: proto::Webhook| Webhook {
        name: one.name,
        url: one.url,
        wants: [one.messages, one.groups, one.presence],
        positions: one.positions,
        disabled: one.disabled,
        wants_reports: one.reports,
    };
    list.webhooks.into_iter().map(webhook).collect()
}
