//! Decides which accounts of a file can be imported, without changing anything.
//!
//! The server checks each account against its own rules and its existing accounts, and returns the uniqueness keys that
//! the account's name would reserve. Comparing those keys finds conflicts between accounts in the file.
//!
//! Invariant: when two accounts in the file conflict, the later one is refused, as it would be if they were created in
//! order.

use anyhow::Context;
use fanout::Code;
use fanout::service::{confusable_skeletons, is_same_name, name_keys};
use gateway::client::{Connection, Error, Refusal};
use gateway::wire::operation::Operation;
use gateway::wire::proto::{CheckedUser, CheckedUsers, ImportUsers};
use hashbrown::HashMap;
use logstore::id::UserId;

use super::entry::{AccountEntry, split_into_batches};

/// The result of validating a file of accounts to import.
#[derive(Default)]
pub(super) struct ImportPlan<'a> {
    /// The accounts to import, each with its user id if the account already exists.
    pub accepted: Vec<(&'a AccountEntry, Option<UserId>)>,
    /// The accounts that cannot be imported, each with the reason.
    pub problems: Vec<(&'a AccountEntry, String)>,
    /// How many accounts would be created.
    pub new_accounts: usize,
    by_claim: HashMap<String, &'a AccountEntry>,
    by_user: HashMap<UserId, &'a AccountEntry>,
    by_identity: HashMap<(&'a str, &'a str), &'a AccountEntry>,
    by_external_id: HashMap<&'a str, &'a AccountEntry>,
}

type AccountCheckResult = Result<CheckedUser, String>;

impl<'a> ImportPlan<'a> {
    /// Asks the server to check every account, and sorts the accounts into accepted and refused.
    pub async fn check(
        connection: &Connection,
        entries: &'a [AccountEntry],
        match_existing: bool,
    ) -> anyhow::Result<ImportPlan<'a>> {
        let (mut plan, mut server_checks) = (ImportPlan::default(), true);
        for batch in split_into_batches(entries) {
            let asked =
                if server_checks { check_batch_on_server(connection, &batch, match_existing).await } else { Ok(None) };
            let verdicts = asked.context("cannot check the accounts, so nothing was changed")?;
            if server_checks && verdicts.is_none() {
                eprintln!(
                    "skein: warning: the server is too old to check accounts; only duplicates are found in advance"
                );
                server_checks = false;
            }
            let verdicts =
                verdicts.unwrap_or_else(|| batch.iter().map(|entry| Ok(check_name_locally(entry))).collect());
            for (entry, verdict) in batch.into_iter().zip(verdicts) {
                if let Err(why) = verdict.and_then(|checked| plan.add_unless_conflicting(entry, checked)) {
                    plan.problems.push((entry, why));
                }
            }
        }
        Ok(plan)
    }

    /// Adds an account that passed the server's checks to the import plan, unless it conflicts with an earlier account.
    fn add_unless_conflicting(&mut self, entry: &'a AccountEntry, checked: CheckedUser) -> Result<(), String> {
        let existing = (checked.user != 0).then_some(UserId(checked.user));
        let earlier = match existing {
            Some(user) => self.by_user.get(&user).copied(),
            None => checked.blocked_by.iter().find_map(|key| self.by_claim.get(key).copied()),
        };
        if let Some(earlier) = earlier {
            check_duplicate_account_entry(entry, earlier, existing.is_some())?;
        }
        let identity = (entry.account.issuer.as_str(), entry.account.subject.as_str());
        if let Some(other) = self.by_identity.get(&identity) {
            return Err(format!("the account's issuer and subject are a duplicate of line {}", other.line));
        }
        // A line that repeats an account may repeat its external id.
        if earlier.is_none() && !entry.account.external_id.is_empty() {
            if let Some(other) = self.by_external_id.get(entry.account.external_id.as_str()) {
                return Err(format!("the account's external_id is a duplicate of line {}", other.line));
            }
            self.by_external_id.insert(&entry.account.external_id, entry);
        }
        if !entry.account.subject.is_empty() {
            self.by_identity.insert(identity, entry);
        }
        match (earlier, existing) {
            (Some(_), _) => {}
            (None, Some(user)) => self.by_user.extend([(user, entry)]),
            (None, None) => {
                self.by_claim.extend(checked.claims.into_iter().map(|key| (key, entry)));
                self.new_accounts += 1;
            }
        }
        self.accepted.push((entry, existing));
        Ok(())
    }
}

/// Checks an account whose name conflicts with an earlier line. An account may be repeated only to link it to another
/// external identity.
fn check_duplicate_account_entry(
    entry: &AccountEntry,
    earlier: &AccountEntry,
    is_same_account: bool,
) -> Result<(), String> {
    let (account, first) = (&entry.account, &earlier.account);
    if !is_same_account && !is_same_name(&account.name, &first.name) {
        return Err(format!(
            "the name looks like {:?} on line {}, so the two could be confused",
            first.name, earlier.line
        ));
    }
    let adds_password = !account.password_phc.is_empty() && account.password_phc != first.password_phc;
    let adds_external_id = !account.external_id.is_empty() && account.external_id != first.external_id;
    if account.subject.is_empty() || adds_password || adds_external_id {
        return Err(format!("the name is a duplicate of {:?} on line {}", first.name, earlier.line));
    }
    Ok(())
}

/// Returns the server's check result for each account, or `None` if the server is too old to support the check.
async fn check_batch_on_server(
    connection: &Connection,
    batch: &[&AccountEntry],
    match_existing: bool,
) -> Result<Option<Vec<AccountCheckResult>>, Error> {
    let request = ImportUsers { users: batch.iter().map(|entry| entry.account.clone()).collect(), match_existing };
    let answer: CheckedUsers = match connection.call(Operation::CheckUsers, &request).await {
        Err(Error::Refused(refusal)) if refusal.code() == Some(Code::UnknownOperation) => return Ok(None),
        answer => answer?,
    };
    let mut verdicts: HashMap<u32, AccountCheckResult> =
        answer.users.into_iter().map(|user| (user.position, Ok(user))).collect();
    for refused in answer.refusals {
        let refusal = Refusal::from(refused.error.unwrap_or_default());
        // Treat a temporary refusal separately, because it does not mean that the account is invalid.
        if refusal.is_of_the_moment() {
            return Err(Error::Refused(refusal));
        }
        verdicts.insert(refused.position, Err(refusal.to_string()));
    }
    let missing = || Error::Protocol("the server did not check every account".into());
    let in_order = (0..batch.len() as u32).map(|position| verdicts.remove(&position).ok_or_else(missing));
    in_order.collect::<Result<_, _>>().map(Some)
}

/// Computes which names and look-alike forms this account would reserve, without asking the server. Used when the
/// server is too old to check accounts.
fn check_name_locally(entry: &AccountEntry) -> CheckedUser {
    let mut claims = confusable_skeletons(&entry.account.name);
    claims.push(entry.account.name.clone());
    CheckedUser { blocked_by: name_keys(&entry.account.name), claims, ..CheckedUser::default() }
}
