//! Admin handlers for webhooks.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fanout::hook::{Hook, Position, Wanted};
use fanout::{Code, RequestError};
use futures::future::join_all;
use logstore::id::TimeMs;

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::handlers::cluster::request_from_node;
use crate::backend::handlers::concerned_nodes::all_peers;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::proto;

/// How long a change waits for another node to apply it.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates, updates or removes a webhook.
pub(crate) async fn set(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::SetWebhook = parse(body)?;
    wait_for_current_webhooks(core).await?;
    let only_name = proto::SetWebhook { name: request.name.clone(), ..proto::SetWebhook::default() };
    if request.url.as_deref() == Some("") || request == only_name {
        core.hooks().remove(&request.name).await?;
    } else {
        let (hook, reports) = updated_hook(core, request);
        core.hooks().set_with_reports(hook, reports).await?;
        announce_to_peers(core).await;
    }
    list(core, caller, Bytes::new()).await
}

/// Completes a request with what the webhook has so far. Also returns whether it then receives reports.
fn updated_hook(core: &LocalCore, request: proto::SetWebhook) -> (Hook, bool) {
    let proto::SetWebhook { name, url, secret, messages, groups, presence, reports } = request;
    let stored = core.hooks().list().into_iter().find(|hook| hook.name == name);
    let or_stored =
        |given: Option<bool>, has: &dyn Fn(&Hook) -> bool| given.unwrap_or(stored.as_ref().is_some_and(has));
    let wanted = Wanted {
        messages: or_stored(messages, &|hook| hook.wanted.messages),
        groups: or_stored(groups, &|hook| hook.wanted.groups),
        presence: or_stored(presence, &|hook| hook.wanted.presence),
    };
    let reports = or_stored(reports, &|hook| core.hooks().wants_reports(hook));
    let url = url.or(stored.map(|hook| hook.url)).unwrap_or_default();
    (Hook { name, url, secret, wanted }, reports)
}

/// Has the other nodes apply a new or changed webhook. Presence changes are not stored, so a node drops them until then.
/// A node that does not answer, or runs an older release, finds the change when it next polls.
async fn announce_to_peers(core: &LocalCore) {
    let announce = |node| request_from_node::<()>(core, node, Operation::SetWebhook, &());
    let announcements: Vec<_> = all_peers(core).into_iter().map(announce).collect();
    let _ = tokio::time::timeout(ANNOUNCE_TIMEOUT, join_all(announcements)).await;
}

/// Handles another node's announcement of a webhook.
pub(crate) async fn handle_announcement(core: &LocalCore) -> Answer {
    core.hooks().catch_up().await?;
    Ok(BytesMut::new())
}

/// Lists the webhooks, without their secrets.
pub(crate) async fn list(core: &LocalCore, _: Caller, _: Bytes) -> Answer {
    wait_for_current_webhooks(core).await?;
    let mut webhooks = Vec::new();
    for hook in core.hooks().list() {
        let (positions, disabled) = (delivery_positions(core, &hook).await?, core.hooks().is_disabled(&hook));
        let Wanted { messages, groups, presence } = hook.wanted;
        webhooks.push(proto::Webhook {
            reports: core.hooks().wants_reports(&hook),
            name: hook.name,
            url: hook.url,
            messages,
            groups,
            presence,
            positions,
            disabled,
        });
    }
    Ok(encode(&proto::WebhookList { webhooks }))
}

pub(crate) async fn replay(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::ReplayWebhook { name, position, since_ms } = parse(body)?;
    wait_for_current_webhooks(core).await?;
    core.hooks().replay(&name, parse_replay_start(&position, since_ms)?).await?;
    Ok(BytesMut::new())
}

/// A webhook's delivery progress, as one position per shard.
pub(crate) async fn delivery_positions(core: &LocalCore, hook: &Hook) -> Result<Vec<String>, RequestError> {
    let reached = core.hooks().positions(&hook.name).await?.into_iter();
    Ok(reached.map(|(shard, upto)| Position::At(shard, upto).to_string()).collect())
}

/// Parses where a webhook replay starts: at a log position copied from an event, or else at a time.
pub(crate) fn parse_replay_start(position: &str, since_ms: u64) -> Result<Position, RequestError> {
    match position {
        "" => Ok(Position::Since(TimeMs(since_ms))),
        said => said.parse().map_err(|why| RequestError::new(Code::BadField, why)),
    }
}

/// Waits until this node's list of webhooks, which is part of the cluster metadata, is up to date. Changing a webhook
/// requires this, because the change is validated against that list and then applied to it.
pub(crate) async fn wait_for_current_webhooks(core: &LocalCore) -> Result<(), RequestError> {
    core.sequencer().current_facts().await?;
    Ok(())
}
