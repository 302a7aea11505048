//! The user directory: lists and searches accounts, and finds the account that a backend wants to act as.
//!
//! Invariant: one request examines a bounded number of accounts. A page of search results can therefore be short, or
//! even empty, although more pages follow.

use logstore::id::{TimeMs, UserId};
use sequencer::AccountIds;
use sequencer::state::{AccountStatus, StateView};
use skein_model::FIXED_LIMITS;

use super::Backend;
use crate::all_shards::on_all_shards;
use crate::service::{Named, Services, is_user_id, no_such_user};
use crate::text::fold_name;
use crate::{Code, RequestError};

/// Default number of users per page.
const PAGE_USERS_DEFAULT: usize = 100;
/// Maximum number of users per page.
const PAGE_USERS_MAX: usize = FIXED_LIMITS.page_users;
/// Maximum length of a search query.
const QUERY_BYTES_MAX: usize = FIXED_LIMITS.user_query_bytes;
/// Approximate number of accounts that one search request examines.
const ACCOUNTS_PER_SEARCH: usize = 8192;
/// Number of accounts whose rows are read together.
const ACCOUNTS_PER_READ: usize = 256;

/// A user's account, as it is shown to an application's backend server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserSummary {
    /// The user.
    pub user: UserId,
    /// The account's name.
    pub name: String,
    /// The display name in the user's profile.
    pub nickname: String,
    /// When the account was created.
    pub created: TimeMs,
    /// Whether an administrator has disabled the account.
    pub is_disabled: bool,
    /// The account's owner, if the account is a bot.
    pub bot_of: Option<UserId>,
    /// The id by which a backend knows the user. Empty if there is none.
    pub external_id: String,
}

/// A page of accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserPage {
    /// The accounts, in order of id.
    pub users: Vec<UserSummary>,
    /// The next page's cursor, or `None` if this is the last page.
    pub next_after: Option<UserId>,
}

impl Backend {
    /// Lists the accounts above `after` whose name or nickname contains `query`, ignoring case. An empty query matches
    /// every account, and a `limit` of 0 selects the default page size. Deleted accounts are left out.
    pub async fn list_users(&self, query: &str, after: UserId, limit: usize) -> Result<UserPage, RequestError> {
        if query.len() > QUERY_BYTES_MAX {
            return Err(RequestError::new(Code::TooLong, format!("the query is longer than {QUERY_BYTES_MAX} bytes")));
        }
        let limit = if limit == 0 { PAGE_USERS_DEFAULT } else { limit.min(PAGE_USERS_MAX) };
        let query = fold_name(query);
        let per_shard =
            if query.is_empty() { limit } else { ACCOUNTS_PER_SEARCH / self.core.sequencer.handles().len() };
        let candidates = self.account_ids_after(after, per_shard.max(1)).await?;
        let mut users = Vec::new();
        for batch in candidates.users.chunks(ACCOUNTS_PER_READ) {
            let accounts = self.core.map_users_on_home_shards(batch, summarize_account).await?;
            users.extend(accounts.into_iter().filter(|account| account.matches(&query)));
            if users.len() > limit {
                users.truncate(limit);
                return Ok(UserPage { next_after: users.last().map(|last| last.user), users });
            }
        }
        Ok(UserPage { users, next_after: candidates.next_after })
    }

    /// Checks that this id is, or was, an account's.
    #[doc(hidden)]
    pub async fn check_account_existed(&self, user: UserId) -> Result<(), RequestError> {
        let existed = |state: &StateView<'_>, user| state.user(user).is_some();
        self.core.filter_users_by_account_state(&[user], existed).await?.pop().map(drop).ok_or_else(no_such_user)
    }

    /// Returns the lowest account ids in the whole cluster that are greater than `after`. Reads at most `per_shard` ids
    /// from each shard.
    async fn account_ids_after(&self, after: UserId, per_shard: usize) -> Result<AccountIds, RequestError> {
        self.core.catch_up(self.core.all_shards()).await;
        let scans = on_all_shards(&self.core.sequencer, |shard| shard.accounts_after(after, per_shard)).await?;
        Ok(scans.into_iter().fold(AccountIds::default(), AccountIds::merge))
    }
}

impl UserSummary {
    fn matches(&self, folded_query: &str) -> bool {
        let contains_query = |text: &str| fold_name(text).contains(folded_query);
        folded_query.is_empty() || contains_query(&self.name) || contains_query(&self.nickname)
    }
}

pub(super) fn summarize_account(state: &StateView<'_>, user: UserId) -> Option<UserSummary> {
    // Read this row first, so that one round trip to a remote shard loads both.
    let external_id = state.external_id(user).unwrap_or_default().to_owned();
    let row = state.user(user).filter(|row| row.is_there())?;
    let person = row.person();
    Some(UserSummary {
        user,
        name: row.name.clone(),
        nickname: person.profile.nickname.clone(),
        created: row.created,
        is_disabled: person.standing == AccountStatus::Disabled,
        bot_of: person.bots.bot().map(|bot| bot.owner),
        external_id,
    })
}

impl Services {
    /// Finds the account that a backend wants to act as, and checks that the account can sign in. `reference` is a
    /// name, an id, `name/NAME`, `id/ID` or `external/EXTERNAL_ID`. The last three forms are unambiguous, because no
    /// name contains a slash.
    pub async fn find_account_to_act_as(&self, reference: &str) -> Result<Named, RequestError> {
        let unknown = || RequestError::new(Code::NoSuchUser, format!("cannot act as {reference:?}: no such user"));
        let user = self.resolve_user_reference(reference).await?.ok_or_else(unknown)?;
        let core = &self.backend.core;
        let now = core.clock.now();
        let read = |state: &StateView<'_>| {
            let row = state.user(user).filter(|row| row.is_there())?;
            let account = Named { user, name: row.name.clone(), sign_outs: row.sign_outs };
            Some((account, row.is_signed_in(0, row.sign_outs, now)))
        };
        let (account, is_enabled) = core.home_shard_of(user).read_linearizable(read).await?.ok_or_else(unknown)?;
        if !is_enabled {
            let why = format!("cannot act as {reference:?}: the account is disabled");
            return Err(RequestError::new(Code::AccountDisabled, why));
        }
        Ok(account)
    }

    /// Finds the user that `reference` refers to, by name, id or external id. Anyone can register a name made of the digits of
    /// another user's id, so a reference that matches two accounts is refused.
    async fn resolve_user_reference(&self, reference: &str) -> Result<Option<UserId>, RequestError> {
        let parse_id = |text: &str| text.parse().ok().map(UserId).filter(|user| is_user_id(*user));
        if let Some(id) = reference.strip_prefix("id/") {
            return Ok(parse_id(id));
        }
        if let Some(id) = reference.strip_prefix("external/") {
            return Ok(Some(self.accounts.with_external_id(id).await?.user));
        }
        let name = reference.strip_prefix("name/").unwrap_or(reference);
        let by_name = self.accounts.named_exactly(name).await?.map(|account| account.user);
        match (by_name, parse_id(reference)) {
            (Some(named), Some(id)) if named != id && self.backend.core.account_exists(id).await? => {
                let why = format!("{id} is one user's id and another user's name: write id/{id} or name/{reference}");
                Err(RequestError::new(Code::BadField, why))
            }
            (by_name, by_id) => Ok(by_name.or(by_id)),
        }
    }
}
