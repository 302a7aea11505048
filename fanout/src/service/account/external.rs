//! Accounts of users who sign in through an external issuer.
//!
//! An external identity is reserved in the table of account names, under the key `/0/` followed by a digest. No other
//! key in that table can collide with it. Names cannot contain a slash. Their look-alike forms (UTS #39 confusable
//! skeletons) cannot contain `0`, because `0` maps to `O`.
//!
//! Invariant: an external identity maps to one account permanently. That account was created for the identity, or bound
//! to it by an administrator. An account is never chosen just because its name matches the user's name at the issuer.
//!
//! A recovery from a lost majority can keep an account and lose its binding. The request id in the row of the account's
//! name then still shows which identity it was created for, and the next sign-in binds it again.

use logstore::id::{ClientMsgId, UserId};
use sequencer::state::{NameRow, StateView};
use sequencer::{Command, Import};

use super::{Accounts, SessionGrant, bad_credentials};
use crate::issuers::Identity;
use crate::service::account::lookup::{name_lookup_keys, owner_of_name_key};
use crate::service::import::accounts::derive_request_id;
use crate::service::{CROSS_SHARD_EFFECTS_TIMEOUT, name, timeout};
use crate::{Code, Limits, RequestError};

/// Length of the suffix added to a name that is already taken: a hyphen and six digits.
const NAME_SUFFIX_BYTES: usize = 7;

impl Accounts {
    /// Opens a session in the account that belongs to an external identity. If there is no such account, creates one,
    /// provided that this is allowed.
    pub async fn sign_in_as(&self, identity: &Identity) -> Result<SessionGrant, RequestError> {
        let claim = identity_key(&identity.issuer, &identity.subject);
        let user = match self.find_bound_account(&claim).await? {
            Some(user) => user,
            None => self.create_for_identity(identity, &claim).await?,
        };
        let called = |state: &StateView<'_>| state.user(user).map(|row| row.is_there().then(|| row.name.clone()));
        let called = self.core.home_shard_of(user).wait_for(CROSS_SHARD_EFFECTS_TIMEOUT, called).await;
        let name = called.ok_or_else(|| timeout("creating the account"))?.ok_or_else(account_deleted)?;
        let opened = self.open_session(user, &name, None).await;
        opened.map_err(|fault| if fault.code == Code::BadCredentials { account_deleted() } else { fault })
    }

    /// Checks that an identity is bound to this user. Fails with [`Code::BadCredentials`] otherwise.
    pub async fn check_identity(&self, user: UserId, identity: &Identity) -> Result<(), RequestError> {
        let bound = self.find_bound_account(&identity_key(&identity.issuer, &identity.subject)).await?;
        if bound == Some(user) { Ok(()) } else { Err(bad_credentials()) }
    }

    /// Binds an account to an external identity (admin operation). Fails with [`Code::NameTaken`] if the identity has
    /// another account.
    pub async fn bind(&self, user: UserId, issuer: &str, subject: &str) -> Result<(), RequestError> {
        require_issuer_and_subject(issuer, subject)?;
        self.bind_key(user, identity_key(issuer, subject)).await
    }

    async fn bind_key(&self, user: UserId, name: String) -> Result<(), RequestError> {
        let claimed = self.core.clock.now();
        let row = NameRow { user, request: ClientMsgId(rand::random()), confirmed: true, claimed };
        let bind = Command::Import(Box::new(Import::Name { name: name.clone(), row }));
        let bound = self.core.execute(self.shard_owning_name(&name), bind).await;
        bound.map(drop).map_err(|fault| match fault.code {
            Code::NameTaken => identity_already_linked_error(),
            _ => fault,
        })
    }

    /// Checks that `bind` could link this external identity to the account, without changing anything. `user` is `None`
    /// for an account that does not exist yet.
    pub async fn check_bind(&self, user: Option<UserId>, issuer: &str, subject: &str) -> Result<(), RequestError> {
        require_issuer_and_subject(issuer, subject)?;
        let bound = self.find_bound_account(&identity_key(issuer, subject)).await?;
        if bound.is_none() || bound == user { Ok(()) } else { Err(identity_already_linked_error()) }
    }

    async fn find_bound_account(&self, claim: &str) -> Result<Option<UserId>, RequestError> {
        let shard = self.shard_owning_name(claim);
        self.core.find_with_retry_after_catch_up(shard, |state| owner_of_name_key(state, claim)).await
    }

    /// Creates an account with the name that the token issuer supplied, or with a variant of that name if it is taken.
    async fn create_for_identity(&self, identity: &Identity, claim: &str) -> Result<UserId, RequestError> {
        if !identity.may_be_new {
            return Err(RequestError::new(
                Code::Forbidden,
                "this user has no account: an administrator must create one",
            ));
        }
        let [name, another] = candidate_names(identity, claim, &self.core.limits)?;
        match self.reserve_name_and_identity(&name, claim).await {
            Err(fault) if fault.code == Code::NameTaken => {}
            made => return made,
        }
        // The same user may have just claimed this account name by signing in on another device.
        match self
            .shard_owning_name(claim)
            .wait_for(CROSS_SHARD_EFFECTS_TIMEOUT / 5, |state| owner_of_name_key(state, claim))
            .await
        {
            Some(user) => Ok(user),
            None => match self.find_account_created_for(claim, [&name, &another]).await? {
                Some(user) => self.bind_key(user, claim.to_owned()).await.map(|()| user),
                None => self.reserve_name_and_identity(&another, claim).await,
            },
        }
    }

    /// Finds the account with one of these names that was created for an identity whose binding is lost.
    async fn find_account_created_for(&self, claim: &str, names: [&str; 2]) -> Result<Option<UserId>, RequestError> {
        for key in names.map(|name| name_lookup_keys(name, &self.core.limits)).concat() {
            let row = self.shard_owning_name(&key).read_linearizable(|state| state.name(&key).cloned()).await?;
            let Some(NameRow { user, .. }) =
                row.filter(|row| row.request == creation_request(claim, row.request.0 as u32))
            else {
                continue;
            };
            // A client chooses the request id only when it registers with a password, which only a deletion removes.
            let is_genuine = |state: &StateView<'_>| {
                state.user(user).is_some_and(|row| row.is_there() && row.password_phc.is_empty())
            };
            if self.core.home_shard_of(user).read_linearizable(is_genuine).await? {
                return Ok(Some(user));
            }
        }
        Ok(None)
    }

    /// Reserves the account name and the external identity in one command.
    async fn reserve_name_and_identity(&self, name: &str, claim: &str) -> Result<UserId, RequestError> {
        let request = creation_request(claim, rand::random());
        let mut looks = self.lookalike_keys_if_name_is_free(name, request).await?;
        self.check_name_with_hook(UserId(0), name).await?;
        if looks.is_empty() {
            looks.push(name.to_owned());
        }
        looks.push(claim.to_owned());
        self.reserve_name(name, looks, String::new(), request).await?;
        // If two devices signed in concurrently, use the account that was created first.
        let bound = self
            .shard_owning_name(claim)
            .wait_for(CROSS_SHARD_EFFECTS_TIMEOUT, |state| owner_of_name_key(state, claim))
            .await;
        bound.ok_or_else(|| timeout("creating the account"))
    }
}

/// The key under which an external identity (issuer and subject) is stored in the table of account names.
fn identity_key(issuer: &str, subject: &str) -> String {
    let mut hasher = blake3::Hasher::new_derive_key("skein identity 1");
    hasher.update(&(issuer.len() as u64).to_be_bytes());
    hasher.update(issuer.as_bytes());
    hasher.update(subject.as_bytes());
    format!("/0/{}", hasher.finalize().to_hex())
}

/// The id of a request that creates an account for an identity: a 96-bit digest, and the `salt` that makes it unique.
fn creation_request(claim: &str, salt: u32) -> ClientMsgId {
    let digest = derive_request_id("skein identity account 1", &[&salt.to_be_bytes(), claim.as_bytes()].concat());
    ClientMsgId(digest.0 << 32 | u128::from(salt))
}

/// Returns two candidate account names: the user's name at the issuer, and that name with a numeric suffix derived from
/// the identity. The suffix is numeric because digits can be combined with any script.
fn candidate_names(identity: &Identity, claim: &str, limits: &Limits) -> Result<[String; 2], RequestError> {
    if identity.name.is_empty() {
        return Err(RequestError::new(Code::BadName, "the token does not contain a user name"));
    }
    let name = name::normalize_account_name(&identity.name, limits)?;
    let [a, b, c, d, ..] = *blake3::hash(claim.as_bytes()).as_bytes();
    let number = u32::from_be_bytes([a, b, c, d]) % 1_000_000;
    let most = (limits.name_bytes as usize).saturating_sub(NAME_SUFFIX_BYTES);
    let another = format!("{}-{number:06}", &name[..name.floor_char_boundary(most)]);
    Ok([name, another])
}

fn require_issuer_and_subject(issuer: &str, subject: &str) -> Result<(), RequestError> {
    if issuer.is_empty() || subject.is_empty() {
        return Err(RequestError::new(Code::BadField, "issuer and subject must be given together"));
    }
    Ok(())
}

fn identity_already_linked_error() -> RequestError {
    RequestError::new(Code::NameTaken, "this external identity is already linked to another account")
}

/// The error for a sign-in with an external identity whose account was deleted. Deletion is permanent, and the identity
/// stays bound to the deleted account.
fn account_deleted() -> RequestError {
    RequestError::new(Code::NoSuchUser, "the account of this user has been deleted")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::service::confusable_skeletons;

    fn identity_named(name: &str) -> Identity {
        Identity { issuer: "i".into(), subject: "s".into(), name: name.into(), may_be_new: true }
    }

    #[test]
    fn each_identity_has_a_distinct_name_table_key() {
        let claims =
            [("a", "b"), ("a", "c"), ("ab", ""), ("", "ab")].map(|(issuer, subject)| identity_key(issuer, subject));
        for (at, claim) in claims.iter().enumerate() {
            assert!(claims[at + 1..].iter().all(|other| other != claim) && claim.len() == 67, "{claim}");
        }
    }

    #[test]
    fn a_taken_name_gets_a_number_and_stays_valid() {
        let limits = Limits::default();
        for called in ["ann", "Анна", "王小明", &"é".repeat(32)] {
            let [name, another] = candidate_names(&identity_named(called), "claim", &limits).unwrap();
            assert_eq!(name, called);
            assert_eq!(name::normalize_account_name(&another, &limits).unwrap(), another);
            assert!(another.ends_with(|c: char| c.is_ascii_digit()), "{another}");
        }
        for called in ["", "a/b", " ann"] {
            assert_eq!(
                candidate_names(&identity_named(called), "claim", &limits).unwrap_err().code,
                Code::BadName,
                "{called:?}"
            );
        }
    }

    proptest! {
        /// The key of an external identity starts with `/0/`, so the generated names include look-alike characters such
        /// as U+2044, which looks like a slash.
        #[test]
        fn no_name_collides_with_the_key_of_an_external_identity(name in "[\u{2044}/0oO\u{ff10}\\PC]{1,12}") {
            for look in confusable_skeletons(&name) {
                prop_assert!(!look.starts_with("/0/"), "{look}");
            }
            let claimed = ["/0/", &name].concat();
            prop_assert!(name::normalize_account_name(&claimed, &Limits::default()).is_err());
        }
    }
}
