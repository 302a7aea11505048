//! Finds or creates the account of each user.
//!
//! Invariants: an id keeps its account for good, even a deleted one. A user gets an account that the import has not created
//! only by its external id or identity, or at the operator's request, because anyone may have registered their name.

use gateway::client::{Error, Refusal};
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use hashbrown::{HashMap, HashSet};
use logstore::id::{TimeMs, UserId};
use sequencer::state::ExternalIdRow;

use super::cluster::{Backoff, is_temporary};
use super::context::Context;
use super::dry_run::{is_stand_in, stand_in_account};
use super::keys::Marker;
use super::model::User;
use super::scratch::Account;
use super::{access, facts};
use crate::common::exit::{Failure, Outcome};

type Assigned<'a> = Vec<(&'a User, UserId)>;

/// A user with their account.
pub struct Found<'a> {
    pub user: &'a User,
    pub id: UserId,
    pub state: proto::InspectedAccount,
}

const NAME_EXISTS: &str =
    "an account of this name exists; if it is theirs, add --match-existing, or else change the name";
/// The user to whom the markers of accounts that do not exist yet lead.
const NOBODY: UserId = UserId(1);

pub async fn write(context: &mut Context, users: &[User]) -> Outcome {
    if users.is_empty() {
        return Ok(());
    }
    let (mut assigned, mut new) = (Assigned::new(), Vec::new());
    let markers: Vec<Marker> = users.iter().map(id_marker).collect();
    for (user, found) in users.iter().zip(context.cluster.find(&markers).await?) {
        match found {
            Some(account) => assigned.push((user, account)),
            None => new.push(user),
        }
    }
    for ((user, _), account) in assigned.iter().zip(inspect_assigned(context, &assigned).await?) {
        if user.has_name && account.name.to_lowercase() != user.name.to_lowercase() {
            let why = format!("the id was imported as {:?}; for the ids of another system, use --source", account.name);
            context.tally.leave_out(user.line, "a name", &why);
        }
    }
    let mut added = match_external_ids(context, &mut new).await?;
    added.extend(match_identities(context, &mut new).await?);
    added.extend(assign_by_name(context, &new).await?);
    context
        .cluster
        .require(&added.iter().map(|(user, account)| id_marker(user).step(*account)).collect::<Vec<_>>())
        .await?;
    assigned.extend(added);
    // These follow the ids' markers, so that an interrupted run does not find its own accounts taken.
    let taken: Vec<_> = assigned.iter().map(|(_, account)| taken_marker(*account).step(*account)).collect();
    context.cluster.require(&taken).await?;
    let states = inspect_assigned(context, &assigned).await?;
    let mut accounts =
        Vec::from_iter(assigned.into_iter().zip(states).map(|((user, id), state)| Found { user, id, state }));
    for Found { user, .. } in accounts.extract_if(.., |account| !account.state.exists) {
        context.tally.leave_out(user.line, "a user", facts::DELETED);
    }
    // A disabled account must not have a way to sign in at any moment.
    access::suspend(context, &accounts).await?;
    access::link(context, &accounts).await?;
    facts::write_details(context, &accounts).await
}

/// Removes and returns the users who have already signed in with their identity.
async fn match_identities<'a>(context: &mut Context, users: &mut Vec<&'a User>) -> Result<Assigned<'a>, Failure> {
    let linked = access::linked_accounts(context, users.iter().copied()).await?;
    let markers: Vec<Marker> = linked.values().copied().map(taken_marker).collect();
    let mut taken: HashSet<UserId> = context.cluster.find(&markers).await?.into_iter().flatten().collect();
    let is_matched = |user: &mut &User| linked.get(user.id.as_str()).is_some_and(|account| taken.insert(*account));
    let matched: Assigned<'a> = users.extract_if(.., is_matched).map(|user| (user, linked[user.id.as_str()])).collect();
    context.tally.summary.users_matched += matched.len() as u64;
    Ok(matched)
}

/// Removes and returns the users whose external id an account has.
async fn match_external_ids<'a>(context: &mut Context, users: &mut Vec<&'a User>) -> Result<Assigned<'a>, Failure> {
    let external_ids: Vec<String> =
        users.iter().map(|user| user.external_id.clone()).filter(|id| !id.is_empty()).collect();
    let markers: Vec<Marker> = external_ids.iter().map(|id| Marker(ExternalIdRow::name_key(id))).collect();
    let mut matched = Assigned::new();
    for (id, _) in external_ids.iter().zip(context.cluster.find(&markers).await?).filter(|(_, claim)| claim.is_some()) {
        // A claim may be outdated, so ask for the account that really has the id.
        let request = proto::FindUsers { external_ids: vec![id.clone()], ..Default::default() };
        let found: proto::FoundUsers = context.cluster.call(Operation::FindUsers, &request).await?;
        if let Some(account) = found.users.first() {
            matched
                .extend(users.extract_if(.., |user| user.external_id == *id).map(|user| (user, UserId(account.user))));
        }
    }
    context.tally.summary.users_matched += inspect_assigned(context, &matched).await?.len() as u64;
    Ok(matched)
}

/// Gives each user the account of their name, which is created if there is none.
async fn assign_by_name<'a>(context: &mut Context, users: &[&'a User]) -> Result<Assigned<'a>, Failure> {
    let named = find_or_create(context, users).await?;
    let (pending, taken): (Vec<_>, Vec<_>) =
        named.iter().map(|(user, account)| (pending_marker(user), taken_marker(*account))).unzip();
    let (pending, states) = (context.cluster.find(&pending).await?, inspect_assigned(context, &named).await?);
    let mut taken: HashSet<UserId> = context.cluster.find(&taken).await?.into_iter().flatten().collect();
    let (mut assigned, tally) = (Assigned::new(), &mut context.tally);
    for (((user, account), pending), state) in named.into_iter().zip(pending).zip(states) {
        // The import sets passwords later, so an account that has one was registered just ahead of it.
        let is_created = (pending.is_some() && !state.has_password) || is_stand_in(account);
        if !taken.insert(account) {
            tally.refuse_user(user.line, &user.name, "the name belongs to a user who was imported with another id");
        } else if is_created || context.matches_existing {
            tally.summary.users += u64::from(is_created);
            tally.summary.users_matched += u64::from(!is_created);
            assigned.push((user, account));
        } else {
            tally.refuse_user(user.line, &user.name, NAME_EXISTS);
        }
    }
    Ok(assigned)
}

/// Returns the account of each name. Those that it creates have a marker, which a resumed run finds too.
async fn find_or_create<'a>(context: &mut Context, users: &[&'a User]) -> Result<Assigned<'a>, Failure> {
    let mut named = Assigned::new();
    if users.is_empty() {
        return Ok(named);
    }
    let account = |user: &&User| proto::ImportUser { name: user.name.clone(), ..Default::default() };
    let request = proto::ImportUsers { users: users.iter().map(account).collect(), match_existing: true };
    let checked: proto::CheckedUsers = context.cluster.call(Operation::CheckUsers, &request).await?;
    let mut refusals = checked.refusals.iter().filter_map(|one| one.error.clone().map(Refusal::from));
    if let Some(refusal) = refusals.find(is_temporary) {
        return Err(Error::Refused(refusal).into());
    }
    let free = checked.users.iter().filter(|one| one.user == 0).filter_map(|one| users.get(one.position as usize));
    context.cluster.require(&free.map(|user| pending_marker(user).step(NOBODY)).collect::<Vec<_>>()).await?;
    let results =
        if context.cluster.is_dry_run { predict(context, checked) } else { create(context, &request).await? };
    for (&user, result) in users.iter().zip(results) {
        match result {
            Ok(account) => named.push((user, account)),
            Err(refusal) => context.tally.refuse_user(user.line, &user.name, &refusal.message),
        }
    }
    Ok(named)
}

async fn create(context: &mut Context, request: &proto::ImportUsers) -> Result<Vec<Result<UserId, Refusal>>, Failure> {
    let mut backoff = Backoff::new();
    loop {
        let reply: proto::ImportedUsers = context.cluster.call(Operation::ImportUsers, request).await?;
        let results = in_order(reply.users.iter().map(|account| UserId(account.user)), reply.refusals);
        match results.iter().filter_map(|result| result.as_ref().err()).find(|refusal| is_temporary(refusal)) {
            Some(refusal) => backoff.wait(&refusal.message).await?,
            None => return Ok(results),
        }
    }
}

/// Returns what [`create`] would.
fn predict(context: &mut Context, checked: proto::CheckedUsers) -> Vec<Result<UserId, Refusal>> {
    let accounts = checked.users.iter().map(|account| {
        context.stand_ins += u64::from(account.user == 0);
        if account.user == 0 { stand_in_account(context.stand_ins) } else { UserId(account.user) }
    });
    in_order(accounts, checked.refusals)
}

/// Puts the refusals at their positions among the accounts.
fn in_order(
    mut accounts: impl Iterator<Item = UserId>,
    refusals: Vec<proto::SendRefusal>,
) -> Vec<Result<UserId, Refusal>> {
    let refusal = |one: proto::SendRefusal| (one.position, one.error.unwrap_or_default().into());
    let mut refusals: HashMap<u32, Refusal> = refusals.into_iter().map(refusal).collect();
    (0..).map_while(|position| refusals.remove(&position).map(Err).or_else(|| accounts.next().map(Ok))).collect()
}

/// Reads the state of these users' accounts again, because they can be erased or deleted during a long import.
pub async fn refresh(context: &mut Context, ids: HashSet<&str>) -> Outcome {
    let accounts =
        ids.into_iter().map(|id| Ok((id, context.scratch.account(id)?.user))).collect::<anyhow::Result<_>>()?;
    inspect(context, accounts).await.map(drop)
}

async fn inspect_assigned(
    context: &mut Context,
    users: &Assigned<'_>,
) -> Result<Vec<proto::InspectedAccount>, Failure> {
    inspect(context, users.iter().map(|(user, account)| (user.id.as_str(), *account)).collect()).await
}

/// Returns the state of the accounts, and stores it for the later stages.
async fn inspect(
    context: &mut Context,
    accounts: Vec<(&str, UserId)>,
) -> Result<Vec<proto::InspectedAccount>, Failure> {
    let request =
        proto::InspectImport { users: accounts.iter().map(|(_, user)| user.0).collect(), ..Default::default() };
    let mut found: proto::ImportInspection = context.cluster.call(Operation::InspectImport, &request).await?;
    for ((id, user), state) in accounts.into_iter().zip(&mut found.users) {
        state.exists |= is_stand_in(user);
        context.scratch.add_account(id, Account { user, is_there: state.exists, erased: TimeMs(state.erased_ms) })?;
    }
    Ok(found.users)
}

fn pending_marker(user: &User) -> Marker {
    Marker::pending_account(&user.id, &user.name)
}

fn id_marker(user: &User) -> Marker {
    Marker::new("user", &[&user.id])
}

fn taken_marker(account: UserId) -> Marker {
    Marker::new("account", &[&account.0.to_string()])
}
