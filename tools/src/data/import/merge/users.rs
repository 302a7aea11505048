//! Finds or creates the account of each user.
//!
//! Invariants: an id keeps its account for good, even a deleted one. Two ids share an account only if the input says so
//! with an external id.

use gateway::client::Refusal;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use hashbrown::{HashMap, HashSet};
use logstore::id::{TimeMs, UserId};

use super::cluster::{Backoff, is_temporary};
use super::context::Context;
use super::facts;
use super::keys::Marker;
use super::model::User;
use super::scratch::Account;
use crate::common::exit::{Failure, Outcome};

type Assigned<'a> = Vec<(&'a User, UserId)>;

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
    if !new.is_empty() {
        assigned.extend(assign_accounts(context, &new).await?);
    }
    // These follow the ids' markers, so that an interrupted run does not find its own accounts taken.
    let taken: Vec<_> = assigned.iter().map(|(_, account)| taken_marker(*account).step(*account)).collect();
    context.cluster.require(&taken).await?;
    inspect(context, assigned.iter().map(|(user, account)| (user.id.as_str(), *account)).collect()).await?;
    facts::write_details(context, &assigned).await
}

/// Gives each user the account of their name, which is created if there is none.
async fn assign_accounts<'a>(context: &mut Context, users: &[&'a User]) -> Result<Assigned<'a>, Failure> {
    let account = |user: &&User| proto::ImportUser {
        name: user.name.clone(),
        external_id: user.external_id.clone(),
        ..Default::default()
    };
    let request = proto::ImportUsers { users: users.iter().map(account).collect() };
    let checked: proto::CheckedUsers = context.cluster.call(Operation::CheckUsers, &request).await?;
    let existing: HashSet<UserId> = checked.users.iter().map(|user| UserId(user.user)).collect();
    let markers: Vec<Marker> = existing.iter().copied().map(taken_marker).collect();
    let mut taken: HashSet<UserId> = context.cluster.find(&markers).await?.into_iter().flatten().collect();
    let mut assigned = Assigned::new();
    for (&user, created) in users.iter().zip(create(context, &request).await?) {
        let tally = &mut context.tally;
        match created {
            Err(refusal) => tally.refuse_user(user.line, &user.name, &refusal.message),
            Ok(account) if !taken.insert(account) && user.external_id.is_empty() => {
                tally.refuse_user(user.line, &user.name, "the name belongs to a user who was imported with another id");
            }
            Ok(account) => {
                tally.summary.users_matched += u64::from(existing.contains(&account));
                tally.summary.users += u64::from(!existing.contains(&account));
                assigned.push((user, account));
            }
        }
    }
    let steps: Vec<_> = assigned.iter().map(|(user, account)| id_marker(user).step(*account)).collect();
    context.cluster.require(&steps).await?;
    Ok(assigned)
}

async fn create(context: &mut Context, request: &proto::ImportUsers) -> Result<Vec<Result<UserId, Refusal>>, Failure> {
    let mut backoff = Backoff::new();
    loop {
        let reply: proto::ImportedUsers = context.cluster.call(Operation::ImportUsers, request).await?;
        let refusal = |one: proto::SendRefusal| (one.position as usize, one.error.unwrap_or_default().into());
        let mut refusals: HashMap<usize, Refusal> = reply.refusals.into_iter().map(refusal).collect();
        if let Some(refusal) = refusals.values().find(|refusal| is_temporary(refusal)) {
            backoff.wait(&refusal.message).await?;
            continue;
        }
        let mut accounts = reply.users.iter().map(|account| Ok(UserId(account.user)));
        let result = |position| refusals.remove(&position).map(Err).or_else(|| accounts.next());
        return Ok((0..request.users.len()).map_while(result).collect());
    }
}

/// Reads the state of these users' accounts again, because they can be erased or deleted during a long import.
pub async fn refresh(context: &mut Context, ids: HashSet<&str>) -> Outcome {
    let accounts =
        ids.into_iter().map(|id| Ok((id, context.scratch.account(id)?.user))).collect::<anyhow::Result<_>>()?;
    inspect(context, accounts).await
}

/// Stores the state of the accounts for the later stages.
async fn inspect(context: &mut Context, accounts: Vec<(&str, UserId)>) -> Outcome {
    let request =
        proto::InspectImport { users: accounts.iter().map(|(_, user)| user.0).collect(), conversations: Vec::new() };
    let found: proto::ImportInspection = context.cluster.call(Operation::InspectImport, &request).await?;
    for ((id, user), state) in accounts.into_iter().zip(found.users) {
        context.scratch.add_account(id, Account { user, is_there: state.exists, erased: TimeMs(state.erased_ms) })?;
    }
    Ok(())
}

fn id_marker(user: &User) -> Marker {
    Marker::new("user", &[&user.id])
}

fn taken_marker(account: UserId) -> Marker {
    Marker::new("account", &[&account.0.to_string()])
}
