//! Bulk account creation. The commands that reserve the names are all proposed before any result is awaited, and no
//! password is hashed here.
//!
//! Invariants: there is one result per input, in order. `Ok` means that the account exists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{ClientMsgId, ConversationId, ShardId, UserId};
use sequencer::state::{StateView, claimed, name_home};
use sequencer::{AccountSeed, BucketOwner, Command, Outcome, Proposal, ProposalError, ProposalResult, ShardHandle};
use skein_input::foreign_hash::usable_hash;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::RequestError;
use crate::scheduling::concurrent::{run_concurrently, try_concurrently};
use crate::service::account::lookup::{find_accounts_by_name_keys, find_by_name, name_lookup_keys};
use crate::service::account::password;
use crate::service::account::skeleton::{is_same_name, lookalike_keys_to_claim};
use crate::service::account::unexpected_outcome_error;
use crate::service::{CROSS_SHARD_EFFECTS_TIMEOUT, ServiceContext, name, timeout};

/// Number of name reservations per Raft proposal: about 50 KiB, which is below the size limit of a log entry.
const CLAIMS_PER_PROPOSAL: usize = 256;

/// How long an account import keeps retrying a command that is refused because a queue is full.
const QUEUE_WAIT: Duration = Duration::from_secs(10);

/// A pending reservation of one account name.
struct NameClaim {
    position: usize,
    name: String,
    looks: Vec<String>,
    phc: String,
}

impl NameClaim {
    /// The key that this claim (a reservation of a name) occupies in the table of account names.
    fn name_key(&self) -> &str {
        claimed(&self.name, &self.looks)
    }

    /// The conversation whose bucket stores the claim.
    fn home(&self) -> ConversationId {
        name_home(self.name_key())
    }
}

/// Creates accounts from (name, password hash in PHC format or empty string) pairs. For a name that already exists,
/// returns the existing account.
pub(in crate::service) async fn import_accounts(
    core: &Arc<ServiceContext>,
    accounts: Vec<(String, String)>,
) -> Vec<Result<UserId, RequestError>> {
    let mut answers: Vec<Result<UserId, RequestError>> = Vec::with_capacity(accounts.len());
    let mut claims: BTreeMap<ShardId, Vec<NameClaim>> = BTreeMap::new();
    let level = core.sequencer.level();
    for (position, (name, phc)) in accounts.into_iter().enumerate() {
        let phc = usable_hash(&phc).to_owned();
        match validate_account(core, &name, &phc) {
            Ok(name) => {
                let claim = NameClaim { position, looks: lookalike_keys_to_claim(&name, level), name, phc };
                claims.entry(core.shard_of(claim.home()).id()).or_default().push(claim);
                answers.push(Err(timeout("creating the account")));
            }
            Err(fault) => answers.push(Err(fault)),
        }
    }
    let tasks: Vec<_> = claims
        .into_iter()
        .map(|(shard, claims)| tokio::spawn(import_on_shard(Arc::clone(core), Arc::clone(core.shard(shard)), claims)))
        .collect();
    for task in tasks {
        match task.await {
            Ok(done) => done.into_iter().for_each(|(position, answer)| answers[position] = answer),
            Err(error) => tracing::error!(%error, "an import task failed"),
        }
    }
    answers
}

/// Validates the name and password hash (`phc`) of an account to be imported, and returns the normalized name.
pub(super) fn validate_account(core: &ServiceContext, name: &str, phc: &str) -> Result<String, RequestError> {
    let name = name::normalize_account_name(name, &core.limits)?;
    password::check_imported_hash(phc, core.sequencer.level()).map(|()| name)
}

/// Imports the accounts whose names are stored on one shard: reserves the names, and waits until the accounts exist.
async fn import_on_shard(
    core: Arc<ServiceContext>,
    shard: Arc<ShardHandle>,
    claims: Vec<NameClaim>,
) -> Vec<ClaimResponse> {
    let (mut answers, wanted) = split_off_taken_names(&core, claims).await;
    let deadline = Instant::now() + QUEUE_WAIT;
    let proposals: Vec<_> = wanted
        .chunks(CLAIMS_PER_PROPOSAL)
        .map(|chunk| propose_commands(&shard, chunk.iter().map(claim_command).collect()))
        .collect();
    let (mut users, mut wanted) = (Vec::with_capacity(wanted.len()), wanted.into_iter());
    for reply in proposals {
        let results = reply.await.unwrap_or_default();
        for (at, claim) in wanted.by_ref().take(CLAIMS_PER_PROPOSAL).enumerate() {
            let first = results.get(at).cloned().unwrap_or(Err(ProposalError::NotLeading));
            let user = resolve_claim(core.shard_of(claim.home()), &claim, first, deadline).await;
            users.push((claim, user));
        }
    }
    wait_until_accounts_created(&core, &users).await;
    let mut checks = Vec::with_capacity(users.len());
    for (claim, user) in &users {
        checks.push(check_account_created(&core, claim, user.clone()));
    }
    let checked = run_concurrently(checks).await;
    answers.extend(users.iter().map(|(claim, _)| claim.position).zip(checked));
    answers
}

type ClaimResponse = (usize, Result<UserId, RequestError>);
type ClaimWithResult = (NameClaim, Result<UserId, RequestError>);

/// Separates the name reservations that can be answered at once, because the name is taken or looks like a taken name,
/// from those that still have to be made.
async fn split_off_taken_names(core: &ServiceContext, claims: Vec<NameClaim>) -> (Vec<ClaimResponse>, Vec<NameClaim>) {
    let asked: Vec<Vec<String>> = claims.iter().map(|claim| name_lookup_keys(&claim.name, &core.limits)).collect();
    let holders = match find_accounts_by_name_keys(core, &asked).await {
        Ok(holders) => holders,
        Err(fault) => return (claims.iter().map(|claim| (claim.position, Err(fault.clone()))).collect(), Vec::new()),
    };
    let (mut answers, mut wanted) = (Vec::new(), Vec::new());
    for (claim, holders) in claims.into_iter().zip(holders) {
        if holders.is_empty() {
            wanted.push(claim);
        } else {
            answers.push((claim.position, find_existing_account(core, &claim.name, &holders).await));
        }
    }
    (answers, wanted)
}

/// Returns the existing account with this name. Fails with "name taken" if that account was deleted. It also fails if
/// the account is a bot, because the bot's owner could then read the imported user's messages.
pub(super) async fn find_existing_account(
    core: &ServiceContext,
    name: &str,
    holders: &[UserId],
) -> Result<UserId, RequestError> {
    let user = find_by_name(core, name, holders).await?.unwrap_or_default();
    let is_person = |state: &StateView<'_>, user| {
        state.user(user).is_some_and(|row| row.is_there() && row.person().bots.bot().is_none())
    };
    core.filter_users_by_account_state(&[user], is_person)
        .await?
        .pop()
        .ok_or_else(|| sequencer::Refusal::NameTaken.into())
}

fn propose_commands(shard: &ShardHandle, commands: Vec<Command>) -> oneshot::Receiver<ProposalResult> {
    let (done, reply) = oneshot::channel();
    // Ignore a failed send, because the caller may have stopped waiting for the result.
    let reply_to = move |results| drop(done.send(results));
    shard.propose(Proposal { commands, pipeline: Vec::new(), reply: Box::new(reply_to) });
    reply
}

/// Returns the final outcome of reserving an imported account's name, retrying while the shard's queue is full.
async fn resolve_claim(
    shard: BucketOwner<'_>,
    claim: &NameClaim,
    first: Result<Outcome, ProposalError>,
    deadline: Instant,
) -> Result<UserId, RequestError> {
    let mut result =
        if first == Err(ProposalError::Retired) { shard.execute(claim_command(claim)).await } else { first };
    while is_backpressure(&result) && Instant::now() < deadline {
        tokio::time::sleep(ProposalError::QueueFull.retry_after()).await;
        result = shard.execute(claim_command(claim)).await;
    }
    match result {
        Ok(Outcome::Claimed { user, .. }) => Ok(user),
        // The name was registered in the meantime, so treat it as an existing name.
        Ok(Outcome::Refused(sequencer::Refusal::NameTaken)) => {
            let row = shard.look(|state| state.name(claim.name_key()).map(|row| row.user)).await?;
            row.ok_or_else(|| sequencer::Refusal::NameTaken.into())
        }
        Ok(Outcome::Refused(refusal)) => Err(refusal.into()),
        Ok(other) => Err(unexpected_outcome_error(&other)),
        Err(capacity) => Err(capacity.into()),
    }
}

/// Whether the failure is only temporary: the proposal queue is full, or too many names are reserved for accounts that
/// have not been created yet.
fn is_backpressure(result: &Result<Outcome, ProposalError>) -> bool {
    matches!(result, Err(ProposalError::QueueFull) | Ok(Outcome::Refused(sequencer::Refusal::LimitReached)))
}

/// Waits until every user name reservation is confirmed and every imported account exists on its shard. A timeout is
/// not an error here, because [`check_account_created`] checks each account afterwards.
async fn wait_until_accounts_created(core: &ServiceContext, users: &[ClaimWithResult]) {
    let claimed: Vec<(&NameClaim, UserId)> =
        users.iter().filter_map(|(claim, user)| Some((claim, *user.as_ref().ok()?))).collect();
    let _ = core.sequencer.across_splits(|| wait_on_live_shards(core, &claimed)).await;
}

async fn wait_on_live_shards(core: &ServiceContext, claimed: &[(&NameClaim, UserId)]) -> sequencer::Result<()> {
    let by_shard = core.group_by_shard(claimed, |(claim, _)| claim.home());
    for (shard, claimed) in by_shard {
        for some in claimed.chunks(CLAIMS_PER_PROPOSAL) {
            // Count instead of stopping at the first unconfirmed name, so that one round trip to a remote shard loads all
            // the rows.
            let are_confirmed = |state: &StateView<'_>| {
                let confirmed =
                    some.iter().filter(|(claim, _)| state.name(claim.name_key()).is_some_and(|row| row.confirmed));
                (confirmed.count() == some.len()).then_some(())
            };
            if shard.wait_unless_retired(CROSS_SHARD_EFFECTS_TIMEOUT, are_confirmed).await?.is_none() {
                return Ok(());
            }
        }
    }
    let created: Vec<UserId> = claimed.iter().map(|(_, user)| *user).collect();
    let mut waits = Vec::new();
    for (home, users) in core.group_by_shard(created, |user| ConversationId::system(*user)) {
        waits.push(home.wait_unless_retired(CROSS_SHARD_EFFECTS_TIMEOUT, move |state| {
            (users.iter().filter_map(|user| state.user(*user)).count() == users.len()).then_some(())
        }));
    }
    try_concurrently(waits).await.map(drop)
}

/// Checks that the account for which a name was reserved exists and has that name. If a competing registration reserved
/// the name first, the stored name may differ.
async fn check_account_created(
    core: &ServiceContext,
    claim: &NameClaim,
    user: Result<UserId, RequestError>,
) -> Result<UserId, RequestError> {
    let user = user?;
    let confirmed =
        core.shard_of(claim.home()).look(|state| state.name(claim.name_key()).is_some_and(|row| row.confirmed)).await?;
    let is_it =
        |state: &StateView<'_>| state.user(user).map(|row| row.is_there() && is_same_name(&row.name, &claim.name));
    let is_it = core.home_shard_of(user).look(is_it).await?;
    match is_it.filter(|_| confirmed) {
        Some(true) => Ok(user),
        Some(false) => Err(sequencer::Refusal::NameTaken.into()),
        None => Err(timeout("creating the account")),
    }
}

fn claim_command(claim: &NameClaim) -> Command {
    Command::ClaimName {
        name: claim.name.clone(),
        looks: claim.looks.clone(),
        seed: AccountSeed { password_phc: claim.phc.clone() },
        request: import_request_id(&claim.name),
    }
}

/// A deterministic request id for importing a name, which makes retries idempotent and marks the account as imported.
pub(in crate::service) fn import_request_id(name: &str) -> ClientMsgId {
    derive_request_id("skein import 1", name.as_bytes())
}

/// Derives a request id by hashing `said` within `context`, so that different inputs give different ids.
pub(in crate::service) fn derive_request_id(context: &str, said: &[u8]) -> ClientMsgId {
    let mut hasher = blake3::Hasher::new_derive_key(context);
    hasher.update(said);
    let mut id = [0; 16];
    hasher.finalize_xof().fill(&mut id);
    ClientMsgId(u128::from_be_bytes(id))
}
