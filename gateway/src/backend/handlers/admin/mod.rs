//! Admin handlers: importing users, minting tokens, listing shards, sealing them (writing journal entries to segment
//! files) and probing their commit latency. The submodules cover exports, storage, format upgrades and webhooks. Any
//! signed-in user may run the probe.

pub(crate) mod export;
pub(crate) mod media_heir;
pub(crate) mod membership;
pub(crate) mod scrub;
pub(crate) mod storage;
pub(crate) mod upgrade;
pub(crate) mod webhook;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fanout::{Code, RequestError};
use futures::future::join_all;
use logstore::id::UserId;
use sequencer::Shard;
use skein_protocol::limits::MINT_NAMES_MAX;

use super::conversation::no_such_user;
use super::{Answer, refusals};
use crate::backend::Caller;
use crate::backend::local::LocalCore;
use crate::wire::body::{encode, parse};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

/// Default lifetime of a minted token.
const DEFAULT_MINTED_TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 3600);

pub(super) async fn import_users(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::ImportUsers = parse(body)?;
    let accounts = request.users.iter().map(|user| (user.name.clone(), user.password_phc.clone())).collect();
    let results = core.services().accounts.import(accounts).await;
    let results =
        join_all(results.into_iter().zip(&request.users).map(|(made, user)| bind_external_identity(core, made, user)))
            .await;
    let refused = (0..).zip(&results).filter_map(|(position, result)| Some((position, result.as_ref().err()?)));
    let refusals = refusals(Operation::ImportUsers, refused);
    let names = request.users.into_iter().map(|user| user.name);
    let users = names.zip(&results).filter_map(|(name, user)| Some((*user.as_ref().ok()?, name)));
    Ok(encode(&proto::ImportedUsers { users: users.map(convert::user_ref).collect(), refusals }))
}

/// Binds a newly imported account to an external identity (issuer and subject), if the request gives one. `made` is the
/// result of creating the account.
async fn bind_external_identity(
    core: &LocalCore,
    made: Result<UserId, RequestError>,
    asked: &proto::ImportUser,
) -> Result<UserId, RequestError> {
    let user = made?;
    if !(asked.issuer.is_empty() && asked.subject.is_empty()) {
        core.services().accounts.bind(user, &asked.issuer, &asked.subject).await?;
    }
    Ok(user)
}

pub(super) async fn mint_tokens(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::MintTokens = parse(body)?;
    if request.names.len() > MINT_NAMES_MAX {
        return Err(RequestError::new(Code::TooMany, format!("too many tokens: at most {MINT_NAMES_MAX} per request")));
    }
    let lifetime_ms = match request.lifetime_ms {
        0 => DEFAULT_MINTED_TOKEN_LIFETIME.as_millis() as u64,
        asked => asked,
    };
    // Wait for this replica to catch up first. Each token contains the number of times that its user has signed out of
    // all sessions, and a token with an outdated number is invalid.
    core.services().catch_up().await;
    let mut tokens = Vec::with_capacity(request.names.len());
    for name in &request.names {
        let account = core.services().accounts.named(name).await?.ok_or_else(|| no_such_user(name))?;
        tokens.push(convert::tokens(core.tokens().mint(&account, lifetime_ms, core.now())));
    }
    Ok(encode(&proto::MintedTokens { tokens }))
}

pub(super) async fn list_shards(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::ListShards = parse(body)?;
    let listed = core.sequencer().shards().to_vec();
    let figures = move |shard: &Arc<Shard>| {
        let figures = if request.digest { shard.status_with_digest()? } else { shard.status() };
        Ok(convert::shard_info(&figures))
    };
    // Computing a shard's state digest takes seconds on a large node, so keep it off the threads that serve
    // connections.
    let infos = move || listed.iter().map(figures).collect::<Result<_, sequencer::Error>>();
    let shards = tokio::task::spawn_blocking(infos).await;
    let shards = shards.map_err(|_| RequestError::new(Code::Internal, "the node is stopping"))??;
    Ok(encode(&proto::ShardList { shards }))
}

pub(super) async fn seal_shards(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::SealShards = parse(body)?;
    for &number in &request.shards {
        if !core.has_shard(number) {
            return Err(RequestError::new(Code::BadField, format!("no shard {number}")));
        }
    }
    let wanted = |shard: &&Arc<Shard>| request.shards.is_empty() || request.shards.contains(&convert::slot(shard.id()));
    let shards: Vec<_> = core.sequencer().shards().iter().filter(wanted).collect();
    let sealed = join_all(shards.into_iter().map(|shard| seal_shard(shard))).await;
    Ok(encode(&proto::SealedShards { shards: sealed.into_iter().collect::<Result<_, RequestError>>()? }))
}

/// Writes one shard's journal entries to a segment file (a seal), and returns a summary of its segments.
async fn seal_shard(shard: &Shard) -> Result<proto::SealedShard, RequestError> {
    let began = Instant::now();
    let seals = shard.seal().await.map_err(seal_error)?;
    let sealed = shard.read(|_, records| records.sealed().clone());
    Ok(convert::sealed_shard(sealed.manifest(), seals, began.elapsed()))
}

/// Converts an error from writing a segment file into a request error. Keeps details such as the file name, since the
/// caller is an administrator.
pub(super) fn seal_error(error: sequencer::Error) -> RequestError {
    match error {
        sequencer::Error::CannotSeal { .. } => RequestError::new(Code::Internal, error.to_string()),
        error => error.into(),
    }
}

/// Measures commit latency on all shards concurrently, and then on one shard alone. The second figure is the latency of
/// an isolated send.
pub(super) async fn probe(core: &LocalCore, _: Caller, _: Bytes) -> Answer {
    let shards = core.sequencer().shards();
    let took = join_all(shards.iter().map(|shard| measure_commit_latency(shard))).await;
    let took_us = took.into_iter().collect::<Result<Vec<u64>, RequestError>>()?;
    let troubles = shards.iter().filter_map(|shard| convert::shard_troubles(shard.id(), shard.troubles()));
    let troubles = troubles.collect();
    let lone = shards.first().ok_or_else(|| RequestError::new(Code::Internal, "this node has no shards"))?;
    let (durable_us, health) = (measure_commit_latency(lone).await?, convert::node_health(&core.sequencer().health()));
    Ok(encode(&proto::ProbeReply { took_us, durable_us, troubles, health: Some(health) }))
}

async fn measure_commit_latency(shard: &Shard) -> Result<u64, RequestError> {
    let took = shard.probe().await?;
    Ok(took.as_micros() as u64)
}
