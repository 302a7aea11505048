//! Handlers that manage service keys, and that verify a key for a gateway.
//!
//! Invariant: a service key is exchanged for a token that never leaves the gateway and is used for only one request.
//! Every request therefore checks the key again, and the holder of a key with only the `act-as` scope cannot obtain a
//! user's token.

use bytes::{Bytes, BytesMut};
use fanout::{Code, RequestError};
use logstore::id::ConnectionId;
use sequencer::state::ServiceKey;
use sequencer::{Level, Refusal};
use skein_protocol::service_scope::{ServiceScope, ServiceScopes};

use crate::auth::Role;
use crate::backend::Caller;
use crate::backend::handlers::Answer;
use crate::backend::local::LocalCore;
use crate::backend::local::auditor::service_key_id;
use crate::wire::body::{encode, parse};
use crate::wire::{convert, proto};

/// Lifetime of the token that a service key is exchanged for, to serve one request. It is long enough to stay valid
/// while rate limits delay the request.
const REQUEST_TOKEN_LIFETIME_MS: u64 = 5 * 60 * 1000;
/// A bit in the stored scopes of a key with the scope `tokens` that was created from format level 8 on. Whoever created
/// an older key did not agree that the tokens which it mints can delete accounts.
const MINTED_TOKENS_MAY_DELETE: u32 = 1 << 31;
/// The minter of an administrator's tokens. That of a service key is higher, and 0 means that it is unknown.
const ADMIN_MINTER: u32 = 1;

pub(crate) async fn create(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::CreateServiceKey { name, scopes } = parse(body)?;
    let scopes = ServiceScopes::parse(&scopes)?;
    if scopes.contains(ServiceScope::Operator) && core.sequencer().level() < Level::FIFTH {
        return Err(Refusal::NeedsUpgrade.into());
    }
    let needs_level_8 = scopes.contains(ServiceScope::Accounts) || scopes.contains(ServiceScope::Reports);
    if needs_level_8 && core.sequencer().level() < Level::EIGHTH {
        return Err(Refusal::NeedsUpgrade.into());
    }
    let may_delete = scopes.contains(ServiceScope::Tokens) && core.sequencer().level() >= Level::EIGHTH;
    let mark = if may_delete { MINTED_TOKENS_MAY_DELETE } else { 0 };
    let key = core.services().backend.create_key(&name, scopes.mask() | mark).await?;
    Ok(encode(&proto::NewServiceKey { key }))
}

pub(crate) async fn list(core: &LocalCore, _: Caller, _: Bytes) -> Answer {
    let describe = |key: ServiceKey| proto::ServiceKey {
        name: key.name,
        scopes: ServiceScopes::from_bits(key.scopes).names().map(str::to_owned).collect(),
        created_ms: key.created.0,
    };
    let keys = core.services().backend.list_keys().await?;
    Ok(encode(&proto::ServiceKeyList { keys: keys.into_iter().map(describe).collect() }))
}

pub(crate) async fn revoke(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let proto::RevokeServiceKey { name, keep_tokens, .. } = parse(body)?;
    core.services().backend.revoke_key(&name, keep_tokens, has_tokens).await?;
    // This node closes the key's connections now, and the others when they next read the settings.
    core.apply_settings();
    Ok(BytesMut::new())
}

/// Whether tokens or push registrations can name a key with these scopes.
fn has_tokens(scopes: u32) -> bool {
    let scopes = ServiceScopes::from_bits(scopes);
    scopes.contains(ServiceScope::Tokens) || scopes.contains(ServiceScope::ActAs)
}

/// Fails if the caller's token was ended with the service key that minted it.
pub(in crate::backend::handlers) async fn check_minter(core: &LocalCore, caller: Caller) -> Result<(), RequestError> {
    core.services().backend.check_minter(key_behind(caller)).await
}

/// The service key that acts as the caller or has minted their token, as a minter. 0 if there is none.
pub(in crate::backend::handlers) fn key_behind(caller: Caller) -> u32 {
    match caller.role {
        Role::ActAs(key) => ServiceKey::minter_of(key),
        _ if caller.minter == ADMIN_MINTER => 0,
        _ => caller.minter,
    }
}

/// The number by which a token that this caller mints names its minter.
pub(in crate::backend::handlers) fn minter_of(caller: Caller) -> u32 {
    if caller.role == Role::Admin { ADMIN_MINTER } else { ServiceKey::minter_of(caller.session) }
}

/// Checks that the tokens of this minter may delete an account. Those of a service key lose that power with the key.
pub(in crate::backend::handlers) async fn check_minter_may_delete(
    core: &LocalCore,
    minter: u32,
) -> Result<(), RequestError> {
    let allows = |key: &ServiceKey| key.minter() == minter && key.scopes & MINTED_TOKENS_MAY_DELETE != 0;
    if minter == ADMIN_MINTER || core.services().backend.list_keys().await?.iter().any(allows) {
        return Ok(());
    }
    let why = "this token cannot delete an account: the service key that minted it has been revoked, or the key or the \
               token was created below format level 8";
    Err(RequestError::new(Code::NotAllowed, why))
}

/// Exchanges a service key for an access token. The token has the key's scopes or, if the request names a user in
/// `act_as`, belongs to that user.
pub(crate) async fn exchange(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    // Only a gateway itself may make this request. A gateway's own requests have connection id 0, unlike those of
    // clients.
    if caller.connection != ConnectionId(0) {
        let why = "service_key.exchange is for gateways only: send the key as the bearer token of an HTTP request";
        return Err(RequestError::new(Code::Forbidden, why));
    }
    let proto::ExchangeServiceKey { key, act_as } = parse(body)?;
    let key = core.services().backend.verify_key(&key).await?;
    let scopes = ServiceScopes::from_bits(key.scopes);
    if act_as.is_empty() {
        let issued =
            core.tokens().for_service_key(service_key_id(&key), scopes, REQUEST_TOKEN_LIFETIME_MS, core.now())?;
        return Ok(encode(&convert::tokens(issued)));
    }
    if !scopes.contains(ServiceScope::ActAs) {
        return Err(RequestError::new(Code::ScopeMissing, "Skein-Act-As needs a service key with the scope act-as"));
    }
    let account = core.services().find_account_to_act_as(&act_as).await?;
    let issued = core.tokens().for_acting_key(service_key_id(&key), &account, REQUEST_TOKEN_LIFETIME_MS, core.now());
    Ok(encode(&convert::tokens(issued)))
}
