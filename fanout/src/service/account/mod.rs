//! Accounts: names, passwords and sign-in. The `refresh` and `sessions` modules handle a session once it is open.

use std::sync::Arc;

use futures::future::try_join_all;
use logstore::id::{ClientMsgId, TimeMs, UserId};
use sequencer::state::{PhcMark, SessionRow, StateView, claimed, name_home};
use sequencer::{AccountSeed, BucketOwner, Command, Level, Outcome, People, Refusal};

use super::import::accounts;
use super::{CROSS_SHARD_EFFECTS_TIMEOUT, ServiceContext, is_user_id, name, timeout};
use crate::scheduling::concurrent::try_concurrently;
use crate::text::normalize_password;
use crate::{Code, RequestError};
use lookup::{find_accounts_by_name_keys, find_by_name, name_lookup_keys};
use password::{PasswordHashPool, Verdict, check_length, is_far_too_long};
use skeleton::lookalike_keys_to_claim;

pub(super) mod deletion;
mod external;
pub(super) mod external_id;
mod external_name;
mod foreign_hash;
mod imported;
pub(super) mod lookup;
pub(super) mod password;
pub(super) mod refresh;
pub(super) mod sessions;
pub(super) mod skeleton;

/// Gateways of every release recognize a deleted account by this message, so it must not change.
const ACCOUNT_DELETED: &str = "the session has ended: the account was deleted";

/// A session that can be refreshed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionGrant {
    /// The user.
    pub user: UserId,
    /// The account's name.
    pub name: String,
    /// The session's id.
    pub session: u64,
    /// The single-use refresh secret.
    pub secret: [u8; 32],
    /// When the session expires, unless it is refreshed.
    pub expires: TimeMs,
    /// The value for `RefreshToken::branch` in the new refresh token.
    #[doc(hidden)]
    pub branch: u64,
    /// When the session began, or 0 if that is unknown. Only its tokens store this.
    #[doc(hidden)]
    pub signed_in: TimeMs,
}

/// An account, as stored on the user's home shard (the shard that holds their account data).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// The user.
    pub user: UserId,
    /// The account's name.
    pub name: String,
    /// How many times the user has been signed out of all devices. A token that belongs to no session becomes invalid
    /// when this count changes.
    pub sign_outs: u64,
}

/// The account service.
pub struct Accounts {
    core: Arc<ServiceContext>,
    passwords: PasswordHashPool,
    pending_uses: sessions::PendingUses,
}

impl Accounts {
    pub(super) fn new(core: Arc<ServiceContext>, hashing_bytes: u64) -> Accounts {
        let passwords = PasswordHashPool::new(&core.limits, hashing_bytes);
        Accounts { core, passwords, pending_uses: sessions::PendingUses::default() }
    }

    /// Creates an account and opens a session. `request` is the idempotency key.
    pub async fn register(
        &self,
        name: &str,
        password: &str,
        request: ClientMsgId,
    ) -> Result<SessionGrant, RequestError> {
        let name = &*name::normalize_account_name(name, &self.core.limits)?;
        check_length(password, &self.core.limits)?;
        imported::check_is_not_import_id(name, request)?;
        let looks = self.lookalike_keys_if_name_is_free(name, request).await?;
        self.check_name_with_hook(UserId(0), name).await?;
        let phc = self.hash_password(password).await?;
        let user = self.reserve_name(name, looks, phc.clone(), request).await?;
        let given = self.verify_retried_registration(user, password, &phc).await?;
        self.open_session(user, name, Some(given)).await
    }

    /// Creates an account for a backend, whatever the registration policy, and opens no session. Returns the account's
    /// id and normalized name. A retry with the same `request` id returns the same account.
    pub async fn create_for_backend(
        &self,
        name: &str,
        password: Option<&str>,
        request: ClientMsgId,
    ) -> Result<(UserId, String), RequestError> {
        let name = name::normalize_account_name(name, &self.core.limits)?;
        password.map_or(Ok(()), |password| check_length(password, &self.core.limits))?;
        // Derive a different request id. Otherwise a backend that reused the request id of a user's own registration
        // would be treated as retrying that registration.
        let request = accounts::derive_request_id("skein backend user 1", &request.0.to_be_bytes());
        let skeletons = self.lookalike_keys_if_name_is_free(&name, request).await?;
        let password_phc = match password {
            Some(password) => self.hash_password(password).await?,
            None => String::new(),
        };
        let user = self.reserve_name(&name, skeletons, password_phc, request).await?;
        Ok((user, name))
    }

    /// Creates an account without a password, at the request of `by`. Nobody can sign in to such an account with a
    /// password.
    pub(super) async fn create(&self, by: UserId, name: &str, request: ClientMsgId) -> Result<UserId, RequestError> {
        let name = name::normalize_account_name(name, &self.core.limits)?;
        let looks = self.lookalike_keys_if_name_is_free(&name, request).await?;
        self.check_name_with_hook(by, &name).await?;
        self.reserve_name(&name, looks, String::new(), request).await
    }

    /// Runs the pre-send hook on a name that the caller has just found to be free. Its verdict does not count if the
    /// account exists, because the request is then a retry and creates nothing.
    async fn check_name_with_hook(&self, by: UserId, name: &str) -> Result<(), RequestError> {
        let Err(fault) = self.core.check_new_account_name(by, name).await else { return Ok(()) };
        self.named(name).await?.map(drop).ok_or(fault)
    }

    /// Reserves a user name that the caller has just found to be free, and waits until the account with that name has
    /// been created.
    async fn reserve_name(
        &self,
        name: &str,
        looks: Vec<String>,
        password_phc: String,
        request: ClientMsgId,
    ) -> Result<UserId, RequestError> {
        let claimed = claimed(name, &looks).to_owned();
        let seed = AccountSeed { password_phc };
        let claim = Command::ClaimName { name: name.to_owned(), looks, seed, request };
        let user = match self.core.execute(self.shard_owning_name(&claimed), claim).await? {
            Outcome::Claimed { user, .. } => user,
            other => return Err(unexpected_outcome_error(&other)),
        };
        self.wait_until_name_confirmed(&claimed, user).await?;
        Ok(user)
    }

    /// Verifies a password and opens a session.
    pub async fn login(&self, name: &str, password: &str) -> Result<SessionGrant, RequestError> {
        self.passwords.check_room()?;
        let reads: Vec<_> = self.shards_holding_name(name).into_iter().map(|shard| shard.read_barrier()).collect();
        try_join_all(reads).await?;
        // Continue even if the name is unknown, so that rejecting it takes as long as rejecting a wrong password.
        let user = self.find_created_account(name).await?.unwrap_or_default();
        let given = self.verify(user, password).await?;
        let name = self.name_of(user).await?.ok_or_else(bad_credentials)?;
        self.open_session(user, &name, Some(given)).await
    }

    /// Changes a password, given the old one, and ends all sessions except `keep`. It is idempotent.
    pub async fn change_password(&self, user: UserId, old: &str, new: &str, keep: u64) -> Result<(), RequestError> {
        check_length(new, &self.core.limits)?;
        let changed = match self.verify(user, old).await {
            Ok(given) => self.set_password(user, new, keep, Some(given)).await,
            Err(fault) => Err(fault),
        };
        match changed {
            // This may be a retry of a password change that already succeeded, so report success if the new password is
            // already the valid one.
            Err(fault) if matches!(fault.code, Code::BadCredentials | Code::SessionOver) => {
                self.check_password(user, new).await
            }
            changed => changed,
        }
    }

    /// Sets a password without the old one (admin operation), and ends all sessions except `keep`.
    pub async fn reset_password(&self, user: UserId, new: &str, keep: u64) -> Result<(), RequestError> {
        check_length(new, &self.core.limits)?;
        self.set_password(user, new, keep, None).await
    }

    async fn set_password(&self, user: UserId, new: &str, keep: u64, old: Option<PhcMark>) -> Result<(), RequestError> {
        let password_phc = self.hash_password(new).await?;
        self.core.propose_user_change(user, People::SetPassword { user, password_phc, keep, old }).await
    }

    /// Hashes a new password. Below cluster format level 3 it is hashed without Unicode normalization, because older
    /// builds verify only the password as typed.
    async fn hash_password(&self, password: &str) -> Result<String, RequestError> {
        if self.core.sequencer.level() < Level::THIRD {
            return self.passwords.hash(password).await;
        }
        self.passwords.hash(&normalize_password(password)).await
    }

    /// Checks a user's password. Fails with [`Code::BadCredentials`] if it is wrong.
    pub async fn check_password(&self, user: UserId, password: &str) -> Result<(), RequestError> {
        self.verify(user, password).await.map(drop)
    }

    /// Like `check_password`, but also returns a fingerprint of the stored hash, used to detect a later password
    /// change. Replaces an imported hash.
    async fn verify(&self, user: UserId, password: &str) -> Result<PhcMark, RequestError> {
        let (old, replacement) = self.matching_hash(user, password).await?;
        let Some(password_phc) = replacement else { return Ok(old) };
        let new = PhcMark::of(&password_phc);
        match self.core.propose_user_change(user, People::RehashPassword { user, password_phc, old }).await {
            Ok(()) => Ok(new),
            // A full queue does not refuse a password that was right. The next login replaces the hash.
            Err(fault) if fault.code == Code::Busy => Ok(old),
            // Another login has replaced the hash, or the password has changed, or the account is gone.
            Err(fault) if matches!(fault.code, Code::SessionOver | Code::NoSuchUser) => {
                Ok(self.matching_hash(user, password).await?.0)
            }
            Err(fault) => Err(fault),
        }
    }

    /// Fails unless the password matches the user's stored hash. Returns that hash's fingerprint, and its replacement if
    /// it was imported.
    async fn matching_hash(&self, user: UserId, password: &str) -> Result<(PhcMark, Option<String>), RequestError> {
        if is_far_too_long(password, &self.core.limits) {
            return Err(bad_credentials());
        }
        let kept = self.read_password_hash(user).await?;
        let mark = PhcMark::of(kept.as_deref().unwrap_or_default());
        match self.passwords.verify(password, kept).await? {
            Verdict::Wrong => Err(bad_credentials()),
            Verdict::Right => Ok((mark, None)),
            Verdict::Replace(new) => Ok((mark, Some(new))),
        }
    }

    /// Creates accounts without opening sessions (admin operation). For a name that already exists, returns the
    /// existing account.
    pub async fn import(&self, accounts: Vec<(String, String)>) -> Vec<Result<UserId, RequestError>> {
        accounts::import_accounts(&self.core, accounts).await
    }

    /// Reports what `import` would do with one account, and changes nothing (admin operation).
    pub async fn check_import(&self, name: &str, password_phc: &str) -> Result<super::CheckedAccount, RequestError> {
        super::import::check::check_account_import(&self.core, name, password_phc).await
    }

    /// Looks up accounts by name, case-insensitively. Returns them in request order with their stored names, omitting
    /// unknown ones. Fails with `TooMany` above `limits.find_users`.
    pub async fn find_names(&self, names: &[String]) -> Result<Vec<(UserId, String)>, RequestError> {
        self.check_lookup_count(names.len())?;
        let found = self.find_all_by_name(names).await?;
        Ok(found.into_iter().flatten().map(|account| (account.user, account.name)).collect())
    }

    /// The account with this name, if there is one.
    pub async fn named(&self, name: &str) -> Result<Option<Named>, RequestError> {
        Ok(self.find_all_by_name(&[name.to_owned()]).await?.pop().flatten())
    }

    /// Looks up the account of each name. Names that are not found locally are looked up again after one shared wait
    /// for the replicas to catch up.
    async fn find_all_by_name(&self, names: &[String]) -> Result<Vec<Option<Named>>, RequestError> {
        let lookups: Vec<_> = names.iter().map(|name| self.find_account_without_barrier(name)).collect();
        let mut accounts = try_concurrently(lookups).await?;
        let unknown: Vec<usize> = (0..names.len()).filter(|&at| accounts[at].is_none()).collect();
        let shards: Vec<_> = unknown.iter().flat_map(|&at| self.shards_holding_name(&names[at])).collect();
        self.core.catch_up_shards(shards).await?;
        let lookups: Vec<_> = unknown.iter().map(|&at| self.find_account_without_barrier(&names[at])).collect();
        let found = try_concurrently(lookups).await?;
        unknown.into_iter().zip(found).for_each(|(at, account)| accounts[at] = account);
        Ok(accounts)
    }

    /// Returns the shards that may store the row that reserves this account name.
    fn shards_holding_name(&self, name: &str) -> Vec<BucketOwner<'_>> {
        name_lookup_keys(name, &self.core.limits).iter().map(|claim| self.shard_owning_name(claim)).collect()
    }

    /// Looks up a name's account on replicas that may be stale.
    async fn find_account_without_barrier(&self, name: &str) -> Result<Option<Named>, RequestError> {
        let Some(user) = self.find_created_account(name).await? else { return Ok(None) };
        let named = |state: &StateView<'_>| {
            let row = state.user(user).filter(|row| row.is_there())?;
            Some(Named { user, name: row.name.clone(), sign_outs: row.sign_outs })
        };
        Ok(self.core.home_shard_of(user).look(named).await?)
    }

    /// Looks up accounts by id, omitting unknown ones. Fails with `TooMany` above `limits.find_users`.
    pub async fn find_ids(&self, ids: &[UserId]) -> Result<Vec<(UserId, String)>, RequestError> {
        self.check_lookup_count(ids.len())?;
        self.core.map_users_on_home_shards(ids, |state, id| Some((id, account_name(state, id)?))).await
    }

    fn check_lookup_count(&self, asked: usize) -> Result<(), RequestError> {
        let most = self.core.limits.find_users;
        let fits = asked as u64 <= most;
        fits.then_some(())
            .ok_or_else(|| RequestError::new(Code::TooMany, format!("too many users: at most {most} per lookup")))
    }

    /// Returns the confusable skeletons (look-alike forms) to reserve for a name. Fails if the name equals or resembles
    /// another account's name, so that it is rejected before the cost of hashing a password.
    async fn lookalike_keys_if_name_is_free(
        &self,
        name: &str,
        request: ClientMsgId,
    ) -> Result<Vec<String>, RequestError> {
        let looks = lookalike_keys_to_claim(name, self.core.sequencer.level());
        for claim in name_lookup_keys(name, &self.core.limits) {
            let shard = self.shard_owning_name(&claim);
            // A name has several lookup keys. The command that reserves the name enforces uniqueness only for the first
            // key, so the other keys must be checked here.
            match shard.read_linearizable(|state| state.name(&claim).cloned()).await? {
                // This is a retry. Reuse the name lookup key that the first attempt reserved, since the rules for
                // deriving keys from names may have changed meanwhile.
                Some(row) if row.request == request => return Ok(if claim == name { Vec::new() } else { vec![claim] }),
                Some(row) if row.confirmed => return Err(Refusal::NameTaken.into()),
                _ => {}
            }
        }
        Ok(looks)
    }

    async fn wait_until_name_confirmed(&self, claimed: &str, user: UserId) -> Result<(), RequestError> {
        let confirmed =
            |state: &StateView<'_>| state.name(claimed).filter(|row| row.user == user && row.confirmed).map(|_| ());
        let there = |state: &StateView<'_>| state.user(user).map(|_| ());
        let claimed = self.shard_owning_name(claimed).wait_for(CROSS_SHARD_EFFECTS_TIMEOUT, confirmed).await;
        let created = self.core.home_shard_of(user).wait_for(CROSS_SHARD_EFFECTS_TIMEOUT, there).await;
        claimed.and(created).ok_or_else(|| timeout("creating the account"))
    }

    /// Handles a retried registration, which finds the account from its first attempt. The account is treated as the
    /// caller's only if the password matches.
    async fn verify_retried_registration(
        &self,
        user: UserId,
        password: &str,
        phc: &str,
    ) -> Result<PhcMark, RequestError> {
        match self.read_password_hash(user).await? {
            Some(kept) if kept == phc => Ok(PhcMark::of(phc)),
            _ => self.verify(user, password).await,
        }
    }

    /// Opens a session. `given` is the fingerprint of the verified password hash, or `None` if the user was
    /// authenticated in another way.
    async fn open_session(
        &self,
        user: UserId,
        name: &str,
        given: Option<PhcMark>,
    ) -> Result<SessionGrant, RequestError> {
        let (session, secret): (u64, [u8; 32]) = rand::random();
        let (refresh_hash, expires) = (secret_hash(&secret), self.new_session_expiry(user));
        let open = Command::OpenSession { user, session, refresh_hash, expires, password: given };
        let opened = self.core.execute(self.core.home_shard_of(user), open).await;
        opened.map_err(|fault| match fault.code {
            Code::NotAllowed => account_disabled_error(),
            // The password was changed during verification, or the account was deleted.
            Code::SessionOver | Code::NoSuchUser => bad_credentials(),
            _ => fault,
        })?;
        let signed_in = self.core.clock.now();
        Ok(SessionGrant { user, name: name.to_owned(), session, secret, expires, branch: 0, signed_in })
    }

    fn new_session_expiry(&self, user: UserId) -> TimeMs {
        let now = self.core.clock.now().max(self.core.home_shard_of(user).now());
        TimeMs(now.0 + SessionRow::LIFETIME_MS)
    }

    fn shard_owning_name(&self, claim: &str) -> BucketOwner<'_> {
        self.core.shard_of(name_home(claim))
    }

    /// Returns the account with this name, if its creation has completed.
    async fn find_created_account(&self, name: &str) -> Result<Option<UserId>, RequestError> {
        let claims = name_lookup_keys(name, &self.core.limits);
        let holders = find_accounts_by_name_keys(&self.core, &[claims]).await?.concat();
        find_by_name(&self.core, name, &holders).await
    }

    async fn name_of(&self, user: UserId) -> Result<Option<String>, RequestError> {
        if !is_user_id(user) {
            return Ok(None);
        }
        Ok(self.core.home_shard_of(user).look(|state| account_name(state, user)).await?)
    }

    /// Reads the password hash with a linearizable read, so that on every node a new password works at once and the old
    /// one does not.
    async fn read_password_hash(&self, user: UserId) -> Result<Option<String>, RequestError> {
        let home = self.core.home_shard_of(user);
        Ok(home.read_linearizable(|state| state.user(user).map(|row| row.password_phc.clone())).await?)
    }
}

fn account_name(state: &StateView<'_>, user: UserId) -> Option<String> {
    state.user(user).filter(|row| row.is_there()).map(|row| row.name.clone())
}

/// The stored form of a refresh secret. A plain hash is enough, because the secret is 32 random bytes.
pub(super) fn secret_hash(secret: &[u8; 32]) -> [u8; 32] {
    *blake3::hash(secret).as_bytes()
}

fn session_ended_error() -> RequestError {
    Refusal::SessionOver.into()
}

/// Ends a session of an account whose row says that it is deleted. That is permanent, so even a stale replica is right.
#[doc(hidden)]
pub fn account_deleted_error() -> RequestError {
    RequestError::new(Code::SessionOver, ACCOUNT_DELETED)
}

/// Whether an error ends a session because its account was deleted.
#[doc(hidden)]
pub fn is_account_deleted(error: &RequestError) -> bool {
    error.code == Code::SessionOver && error.message == ACCOUNT_DELETED
}

/// The error for both a wrong password and an unknown name.
fn bad_credentials() -> RequestError {
    RequestError::new(Code::BadCredentials, "wrong name or password")
}

fn account_disabled_error() -> RequestError {
    RequestError::new(Code::AccountDisabled, "an administrator has disabled this account")
}

/// Builds the error to return when a command yields a kind of outcome that it should never produce.
pub(super) fn unexpected_outcome_error(outcome: &Outcome) -> RequestError {
    tracing::error!(?outcome, "a command returned an unexpected outcome");
    RequestError::new(Code::Internal, "the command returned an unexpected outcome")
}
