//! Admin handlers for webhooks.

use bytes::{Bytes, BytesMut};
use fanout::hook::{Hook, Position, Wanted};
use fanout::{Code, RequestError};
use logstore::id::TimeMs;

use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::proto;

/// Creates or updates a webhook. An empty URL removes it.
pub(crate) async fn set(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::SetWebhook { name, url, secret, messages, groups, presence, reports } = parse(body)?;
    wait_for_current_webhooks(core).await?;
    if url.is_empty() {
        core.hooks().remove(&name).await?;
    } else {
        let wanted = Wanted { messages, groups, presence };
        core.hooks().set_with_reports(Hook { name, url, secret, wanted }, reports).await?;
    }
    list(core, caller, Bytes::new()).await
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
