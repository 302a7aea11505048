//! Admin handlers: importing users, minting tokens, listing shards, sealing them (writing journal entries to segment
//! files) and probing their commit latency. The submodules cover exports, storage, format upgrades and webhooks. Any
//! signed-in user may run the probe.

mod disk_space;
pub(crate) mod export;
pub(crate) mod leadership;
pub(crate) mod media;
pub(crate) mod membership;
pub(crate) mod placement;
pub(crate) mod replica_queries;
pub(crate) mod scrub;
pub(crate) mod settings;
pub(crate) mod split;
pub(crate) mod storage;
pub(crate) mod upgrade;
pub(crate) mod webhook;

use std::time::Duration;

use bytes::Bytes;
use fanout::service::{Named, unknown_external_id};
use fanout::{Code, RequestError};
use futures::future::join_all;
use logstore::id::UserId;
use sequencer::{ProposalError, ShardHandle};
use skein_protocol::limits::MINT_NAMES_MAX;

use super::conversation::no_such_user;
use super::import::check_external_id;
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
    let results = create_accounts(core, &request.users).await;
    let results = join_all(
        results
            .into_iter()
            .zip(&request.users)
            .map(|(made, user)| bind_external_identity(core, made, user, request.match_existing)),
    )
    .await;
    let refused = (0..).zip(&results).filter_map(|(position, result)| Some((position, result.as_ref().err()?)));
    let refusals = refusals(Operation::ImportUsers, refused);
    let users = request.users.into_iter().zip(&results).filter_map(|(asked, user)| {
        Some(convert::user_ref_for_backend((*user.as_ref().ok()?, asked.name), asked.external_id))
    });
    Ok(encode(&proto::ImportedUsers { users: users.collect(), refusals }))
}

/// Creates or finds each account, except those that could not get their external id.
async fn create_accounts(core: &LocalCore, asked: &[proto::ImportUser]) -> Vec<Result<UserId, RequestError>> {
    let checks = join_all(asked.iter().map(|user| check_external_id(core, user))).await;
    let passed = asked.iter().zip(&checks).filter(|(_, check)| check.is_ok());
    let passed = passed.map(|(user, _)| (user.name.clone(), user.password_phc.clone())).collect();
    let mut made = core.services().accounts.import(passed).await.into_iter();
    let mut next = || made.next().expect("an import has one result for each account");
    checks.into_iter().map(|check| check.and_then(|()| next())).collect()
}

/// Binds a newly imported account to an external identity (issuer and subject) and gives it an external id, if the
/// request has them. `made` is the result of creating the account.
async fn bind_external_identity(
    core: &LocalCore,
    made: Result<UserId, RequestError>,
    asked: &proto::ImportUser,
    match_existing: bool,
) -> Result<UserId, RequestError> {
    let user = made?;
    if !match_existing {
        super::import::check_is_imported(core, user, asked).await?;
    }
    if !asked.external_id.is_empty() {
        core.services().accounts.import_external_id(user, &asked.name, &asked.external_id).await?;
    }
    if !(asked.issuer.is_empty() && asked.subject.is_empty()) {
        core.services().accounts.bind(user, &asked.issuer, &asked.subject).await?;
    }
    Ok(user)
}

pub(super) async fn mint_tokens(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let request: proto::MintTokens = parse(body)?;
    if request.names.len() + request.external_ids.len() > MINT_NAMES_MAX {
        return Err(RequestError::new(Code::TooMany, format!("too many tokens: at most {MINT_NAMES_MAX} per request")));
    }
    let lifetime_ms = match request.lifetime_ms {
        0 => DEFAULT_MINTED_TOKEN_LIFETIME.as_millis() as u64,
        asked => asked,
    };
    // Wait for this replica to catch up first. Each token contains the number of times that its user has signed out of
    // all sessions, and a token with an outdated number is invalid.
    core.services().catch_up().await;
    let minter = super::service::key::minter_of(caller);
    let mut tokens = Vec::with_capacity(request.names.len() + request.external_ids.len());
    for account in accounts_to_mint_for(core, &request).await? {
        tokens.push(convert::tokens(core.tokens().mint_as(minter, &account, lifetime_ms, core.now())));
    }
    Ok(encode(&proto::MintedTokens { tokens }))
}

/// Finds the account of each name, and then of each external id. Fails if any is unknown.
async fn accounts_to_mint_for(core: &LocalCore, request: &proto::MintTokens) -> Result<Vec<Named>, RequestError> {
    let (accounts, mut found) = (&core.services().accounts, Vec::new());
    for name in &request.names {
        found.push(accounts.named_exactly(name).await?.ok_or_else(|| no_such_user(name))?);
    }
    for (account, id) in
        accounts.find_by_external_ids(&request.external_ids).await?.into_iter().zip(&request.external_ids)
    {
        found.push(account.ok_or_else(|| unknown_external_id(id))?);
    }
    Ok(found)
}

/// Lists every shard. One that this node lacks is described by another node's replica.
pub(super) async fn list_shards(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let (request, sequencer): (proto::ListShards, _) = (parse(body)?, core.sequencer());
    let mut shards = replica_queries::STATUS.ask_all(sequencer, request).await?;
    for info in &mut shards {
        // The field says whether the node that answers the request leads the shard.
        info.leading &= core.shard_by_number(info.shard).is_ok_and(|handle| handle.local().is_some());
    }
    Ok(encode(&proto::ShardList { shards }))
}

pub(super) async fn seal_shards(core: &LocalCore, _: Caller, body: Bytes) -> Answer {
    let request: proto::SealShards = parse(body)?;
    if request.shards.is_empty() {
        return Ok(encode(&proto::SealedShards { shards: replica_queries::SEAL.ask_all(core.sequencer(), ()).await? }));
    }
    for &number in &request.shards {
        core.shard_by_number(number)?;
    }
    let mut shards = core.sequencer().handles().to_vec();
    shards.retain(|shard| request.shards.contains(&convert::slot(shard.id())));
    Ok(encode(&proto::SealedShards { shards: replica_queries::SEAL.ask_each(core.sequencer(), &shards, ()).await? }))
}

/// Measures commit latency on all shards of the cluster concurrently, and then on one shard alone. The second figure is
/// the latency of an isolated send. A passive probe writes nothing to idle shards, and gives the recent sync time instead.
pub(super) async fn probe(core: &LocalCore, caller: Caller, body: Bytes) -> Answer {
    let proto::Probe { passive } = parse(body)?;
    core.sequencer().across_splits(|| probe_live_shards(core, caller, passive)).await
}

async fn probe_live_shards(core: &LocalCore, caller: Caller, passive: bool) -> Answer {
    let sequencer = core.sequencer();
    let shards = sequencer.handles();
    let took = join_all(shards.iter().map(|shard| probe_shard(shard, passive))).await;
    let took_us = took.into_iter().collect::<Result<Vec<u64>, RequestError>>()?;
    let infos = replica_queries::STATUS.ask_each(sequencer, shards, proto::ListShards::default()).await?;
    let troubles =
        shards.iter().zip(infos).filter_map(|(shard, info)| convert::shard_troubles(shard.id(), info.troubles));
    let troubles = troubles.collect();
    let lone = shards.first().ok_or_else(|| RequestError::new(Code::Internal, "this node has no shards"))?;
    let health = sequencer.health();
    let durable_us = match health.sync_time.filter(|_| passive) {
        Some(time) => time.as_nanos().div_ceil(1000) as u64,
        None => probe_shard(lone, false).await?,
    };
    let mut health = convert::node_health(&health);
    health.problems.extend(sequencer.losses().await);
    health.unrepaired_media_files = core.files.as_ref().map_or(0, |files| files.unrepaired_files());
    health.warnings = (core.warnings)();
    health.warnings.extend(crate::backend::local::gateway_status::warnings(sequencer, core.now()));
    // They name files and internal addresses.
    if caller.role != crate::auth::Role::Admin && !health.warnings.is_empty() {
        health.warnings = vec!["there are warnings that only an administrator can see".into()];
    }
    Ok(encode(&proto::ProbeReply { took_us, durable_us, troubles, health: Some(health) }))
}

/// Times a probe. If it fails, the error names the shard.
async fn probe_shard(shard: &ShardHandle, is_passive: bool) -> Result<u64, RequestError> {
    let took = if is_passive { shard.check_progress().await } else { shard.probe().await };
    let took = took.map_err(|error| {
        let (mut error, name) = (RequestError::from(error), format!("shard {}", shard.id()));
        // `across_splits` recognizes a retired shard only by the unchanged error.
        if !error.message.contains(&name) && error != RequestError::from(ProposalError::Retired) {
            error.message = format!("{name}: {}", error.message);
        }
        error
    })?;
    Ok(took.as_micros() as u64)
}
