//! Handlers for managing bots and their API keys, used by bot owners and administrators.

use bytes::{Bytes, BytesMut};
use fanout::service::BotView;
use fanout::{Code, RequestError};
use logstore::id::UserId;
use sequencer::state::BotKey;

use super::Answer;
use super::admin::webhook;
use crate::auth::Role;
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::scope::Scopes;
use crate::wire::{convert, proto};

/// Returns the user whose bots a request applies to. This is normally the caller. An administrator has no account, so
/// for them it is the user named in the request.
fn resolve_bot_owner(caller: Caller, user: u64) -> UserId {
    if caller.role == Role::Admin { UserId(user) } else { caller.user }
}

pub(super) async fn create(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::CreateBot { name, request_id, user } = parse(body)?;
    let request = convert::request_id(&request_id)?;
    if caller.role != Role::Admin {
        core.registration().check_bot_creation_allowed()?;
    }
    let made = core.services().create_bot(resolve_bot_owner(caller, user), &name, request).await?;
    Ok(encode(&bot_to_proto(core, made)))
}

pub(super) async fn list(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::ListBots = parse(body)?;
    let bots = core.services().bots.list(resolve_bot_owner(caller, request.user)).await?;
    webhook::wait_for_current_webhooks(core).await?;
    Ok(encode(&proto::BotList { bots: bots.into_iter().map(|one| bot_to_proto(core, one)).collect() }))
}

pub(super) async fn remove(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::RemoveBot { bot, erase } = parse(body)?;
    core.services().remove_bot(caller.user, UserId(bot), core.deletion().erases_messages(erase)).await?;
    Ok(BytesMut::new())
}

pub(super) async fn add_key(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::AddBotKey { bot, name, scopes } = parse(body)?;
    let scopes = Scopes::named(scopes.iter().map(String::as_str))?;
    if scopes == Scopes::default() {
        return Err(RequestError::new(Code::BadField, "scopes: a key needs at least one scope"));
    }
    let bits = u32::from(scopes.bits());
    let (key, api_key) = core.services().bots.add_key(caller.user, UserId(bot), name, bits).await?;
    Ok(encode(&proto::NewBotKey { key, api_key }))
}

pub(super) async fn revoke_key(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::RevokeBotKey { bot, key } = parse(body)?;
    core.services().bots.drop_key(caller.user, UserId(bot), key).await?;
    Ok(BytesMut::new())
}

/// Exchanges an API key for a token. When a client presents the key itself, its gateway makes this request on its
/// behalf.
pub(super) async fn login(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::BotLogin = parse(body)?;
    let grant = core.services().bots.sign_in(&request.api_key).await?;
    Ok(encode(&convert::tokens(core.tokens().for_key(&grant, core.now()))))
}

/// Sets or removes the webhook that receives messages sent to a bot.
pub(super) async fn set_webhook(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::SetBotWebhook { bot, url, secret } = parse(body)?;
    let bot = core.services().bots.seen_by(caller.user, UserId(bot)).await?.user;
    webhook::wait_for_current_webhooks(core).await?;
    let is_removal = url.is_empty() && secret.is_empty();
    let secret = match core.hooks().of_bot(bot) {
        Some(hook) if is_removal => core.hooks().remove(&hook.name).await.map(|()| None)?,
        None if is_removal => None,
        stored => {
            let url = stored.filter(|_| url.is_empty()).map_or(url, |hook| hook.url);
            core.hooks().set_of_bot(bot, url, secret, core.limits().bot_webhooks).await?
        }
    };
    let hook = core.hooks().of_bot(bot);
    let positions = match &hook {
        Some(hook) => webhook::delivery_positions(core, hook).await?,
        None => Vec::new(),
    };
    Ok(encode(&proto::BotWebhook {
        positions,
        url: hook.map_or_else(String::new, |hook| hook.url),
        secret: secret.unwrap_or_default(),
    }))
}

pub(super) async fn replay(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::ReplayBotWebhook { bot, position, since_ms } = parse(body)?;
    let bot = core.services().bots.seen_by(caller.user, UserId(bot)).await?.user;
    webhook::wait_for_current_webhooks(core).await?;
    let hook = core.hooks().of_bot(bot).ok_or_else(|| RequestError::new(Code::BadField, "the bot has no webhook"))?;
    core.hooks().replay(&hook.name, webhook::parse_replay_start(&position, since_ms)?).await?;
    Ok(BytesMut::new())
}

/// Converts a bot to its protobuf message, leaving out the data used to verify its API keys.
fn bot_to_proto(core: &LocalCore, view: BotView) -> proto::Bot {
    let key = |key: BotKey| proto::BotKey {
        key: key.key,
        name: key.name,
        scopes: Scopes::from_bits(key.scopes).names().map(str::to_owned).collect(),
        since_ms: key.since.0,
    };
    proto::Bot {
        user: view.user.0,
        name: view.name,
        owner: view.bot.owner.0,
        keys: view.bot.keys.into_iter().map(key).collect(),
        webhook: core.hooks().of_bot(view.user).map_or_else(String::new, |hook| hook.url),
    }
}
