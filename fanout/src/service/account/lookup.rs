//! Resolves names to accounts.
//!
//! Invariant: a lookup ignores case and Unicode normalization form, but never matches a name that merely looks similar.
//! Two older accounts may have names that differ only in case or normalization. The lookup then returns the account
//! whose name is closest to the requested spelling.

use logstore::id::UserId;
use sequencer::state::{StateView, name_home};

use super::skeleton::{NameMatch, name_keys};
use crate::service::{ServiceContext, name};
use crate::{Limits, RequestError};

/// Returns the keys to try when looking up an account name in the table of names. They are the keys of the normalized
/// name, and the name exactly as given. The oldest accounts were stored under their exact names.
pub(in crate::service) fn name_lookup_keys(name: &str, limits: &Limits) -> Vec<String> {
    let mut claims = name_keys(&name::normalize_name(name, limits));
    if !claims.iter().any(|claim| claim == name) {
        claims.push(name.to_owned());
    }
    claims
}

/// For each list of name table keys, returns the accounts that own any of them.
pub(in crate::service) async fn find_accounts_by_name_keys(
    core: &ServiceContext,
    claims: &[Vec<String>],
) -> Result<Vec<Vec<UserId>>, RequestError> {
    let mut keys: Vec<(usize, String)> = Vec::new();
    for (at, claims) in claims.iter().enumerate() {
        keys.extend(claims.iter().map(|claim| (at, claim.clone())));
    }
    let owners =
        core.map_on_shards(&keys, |key| name_home(&key.1), |state, key| owner_of_name_key(state, &key.1)).await?;
    let mut holders = vec![Vec::new(); claims.len()];
    keys.iter().zip(owners).for_each(|((at, _), owner)| holders[*at].extend(owner));
    Ok(holders)
}

/// Returns the account that has reserved the key `claim` in the table of account names.
pub(in crate::service) fn owner_of_name_key(state: &StateView<'_>, claim: &str) -> Option<UserId> {
    state.name(claim).filter(|row| row.confirmed).map(|row| row.user)
}

/// Returns the account that has this name, searching only the candidate accounts in `holders`.
pub(in crate::service) async fn find_by_name(
    core: &ServiceContext,
    name: &str,
    holders: &[UserId],
) -> Result<Option<UserId>, RequestError> {
    let mut closest: Option<(NameMatch, UserId)> = None;
    for &user in holders {
        let its_name = |state: &StateView<'_>| state.user(user).map(|row| row.name.clone());
        match core
            .find_with_retry_after_catch_up(core.home_shard_of(user), its_name)
            .await?
            .and_then(|stored| NameMatch::of(&stored, name))
        {
            Some(NameMatch::Exact) => return Ok(Some(user)),
            Some(found) if closest.is_none_or(|(best, _)| found <= best) => closest = Some((found, user)),
            _ => {}
        }
    }
    Ok(closest.map(|(_, user)| user))
}
