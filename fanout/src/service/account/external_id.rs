//! External ids: the exact texts by which an application's backend knows its users. The state machine's
//! `state/account/external_id.rs` describes the two rows that store one.
//!
//! Invariants:
//!
//! - An id is compared byte for byte, and belongs to at most one account at a time.
//! - Lookups are linearizable, so an id that was freed or moved never leads to its former account.

use logstore::id::{ClientMsgId, ConversationId, UserId};
use sequencer::state::{ExternalIdRow, StateView, name_home};
use sequencer::{BackendStep, Command, Level, Refusal};

use super::{Accounts, Named};
use crate::service::import::accounts::derive_request_id;
use crate::service::{is_user_id, name, no_such_user};
use crate::{Code, RequestError};

const CONTESTED: &str = "the external id is being given to another account";

/// The claim on the key of an external id, as it was read. `user` is 0 if the key names nobody.
#[derive(Clone, Copy, Default)]
struct Claim {
    user: UserId,
    is_confirmed: bool,
}

impl Claim {
    /// The user from whom the key may be taken, given that their account was then found without the id. An unconfirmed
    /// claimant may get the id at any moment, and would lose it to a command that names them.
    fn stale(self) -> UserId {
        if self.is_confirmed { self.user } else { UserId(0) }
    }
}

impl Accounts {
    /// Returns the account of each external id, in order. Fails if an id is malformed.
    #[doc(hidden)]
    pub async fn find_by_external_ids(&self, ids: &[String]) -> Result<Vec<Option<Named>>, RequestError> {
        Ok(self.look_up_external_ids(ids).await?.into_iter().map(|(_, holder)| holder).collect())
    }

    /// Returns the account with this external id. Fails with [`Code::NoSuchUser`] if there is none.
    #[doc(hidden)]
    pub async fn with_external_id(&self, id: &str) -> Result<Named, RequestError> {
        self.look_up_external_id(id).await?.1.ok_or_else(|| unknown_external_id(id))
    }

    /// Returns each user's external id, in order, from replicas that may be stale. It is empty for a user who has none.
    #[doc(hidden)]
    pub async fn external_ids_of(&self, users: &[UserId]) -> Result<Vec<String>, RequestError> {
        let read = |state: &StateView<'_>, user: &UserId| state.external_id(*user).unwrap_or_default().to_owned();
        self.core.map_on_shards(users, |user| ConversationId::system(*user), read).await
    }

    /// Like [`Accounts::named`], but refuses a spelling other than the account's own, which may mean another person.
    #[doc(hidden)]
    pub async fn named_exactly(&self, name: &str) -> Result<Option<Named>, RequestError> {
        let Some(account) = self.named(name).await? else { return Ok(None) };
        if account.name != name {
            let why = format!("no user is named exactly {name:?}; the similar name {:?} is taken", account.name);
            return Err(RequestError::new(Code::NoSuchUser, why));
        }
        Ok(Some(account))
    }

    /// Like [`Accounts::create_for_backend`], and gives the account an external id. A retry with the same `request` id
    /// completes an attempt that created only the account. The id is set aside first, so that a request which loses it
    /// to another creates no account.
    #[doc(hidden)]
    pub async fn create_with_external_id(
        &self,
        name: &str,
        password: Option<&str>,
        id: &str,
        request: ClientMsgId,
    ) -> Result<(UserId, String), RequestError> {
        self.check_level_has_external_ids()?;
        let name = name::normalize_account_name(name, &self.core.limits)?;
        self.hold_external_id(id, &name).await?;
        let user = match self.create_unless_deleted(&name, password, request).await {
            Ok(user) => user,
            Err(fault) => {
                // After a timeout the account may exist, and a retry needs the hold. An unused hold expires.
                if fault.code != Code::Timeout {
                    let _ = self.change_hold(id, &name, UserId(0), false).await;
                }
                return Err(fault);
            }
        };
        self.assign_external_id(user, id, false).await.map_err(|fault| match fault.code {
            Code::NoSuchUser => Refusal::NameTaken.into(),
            Code::NameTaken => RequestError::new(fault.code, format!("user {user} exists, but {}", fault.message)),
            _ => fault,
        })?;
        Ok((user, name))
    }

    /// Sets an id aside for the account `name`, unless that account has claimed it already.
    async fn hold_external_id(&self, id: &str, name: &str) -> Result<(), RequestError> {
        let stale = match self.look_up_external_id(id).await? {
            (_, Some(holder)) if holder.name == name => return Ok(()),
            (_, Some(holder)) => return Err(taken_error(holder.user)),
            (claim, None) => claim.stale(),
        };
        match self.change_hold(id, name, stale, true).await {
            Err(fault) if fault.code == Code::NameTaken => {
                let (claim, _) = self.look_up_external_id(id).await?;
                if self.name_of(claim.user).await?.as_deref() == Some(name) { Ok(()) } else { Err(fault) }
            }
            held => held,
        }
    }

    async fn change_hold(&self, id: &str, name: &str, stale: UserId, holds: bool) -> Result<(), RequestError> {
        let (key, request) = (ExternalIdRow::name_key(id), derive_request_id("skein id hold 1", name.as_bytes()));
        let home = name_home(&key);
        self.execute_step(home, BackendStep::HoldExternalId { key, request, stale, holds }, CONTESTED).await
    }

    /// Refuses a retry whose account has been deleted since, which would otherwise block the id with its claim.
    async fn create_unless_deleted(
        &self,
        name: &str,
        password: Option<&str>,
        request: ClientMsgId,
    ) -> Result<UserId, RequestError> {
        let (user, _) = self.create_for_backend(name, password, request).await?;
        if self.name_of(user).await?.is_some() { Ok(user) } else { Err(Refusal::NameTaken.into()) }
    }

    /// Gives an account an external id, and frees the one that it had.
    #[doc(hidden)]
    pub async fn set_external_id(&self, user: UserId, id: &str) -> Result<(), RequestError> {
        self.check_level_has_external_ids()?;
        if !self.core.account_exists(user).await? {
            return Err(no_such_user());
        }
        self.assign_external_id(user, id, true).await
    }

    /// Checks that an import could give this external id to the account with this name, which need not exist yet.
    #[doc(hidden)]
    pub async fn check_external_id_import(&self, name: &str, id: &str) -> Result<(), RequestError> {
        self.check_level_has_external_ids()?;
        let (_, holder) = self.look_up_external_id(id).await?;
        let existing = self.named(name).await?.map(|account| account.user);
        match (holder, existing) {
            (Some(holder), _) if Some(holder.user) != existing => Err(taken_error(holder.user)),
            (_, Some(user)) => self.check_is_imported_person(user, name, id).await,
            (_, None) => Ok(()),
        }
    }

    /// Gives an external id to the account that an import has created or found under `name`.
    #[doc(hidden)]
    pub async fn import_external_id(&self, user: UserId, name: &str, id: &str) -> Result<(), RequestError> {
        self.check_is_imported_person(user, name, id).await?;
        self.assign_external_id(user, id, false).await.map_err(|fault| match fault.code {
            Code::NoSuchUser => Refusal::NameTaken.into(),
            _ => fault,
        })
    }

    /// Refuses an account that may belong to someone other than the person with this name and external id.
    async fn check_is_imported_person(&self, user: UserId, name: &str, id: &str) -> Result<(), RequestError> {
        let current = self.external_id_of(user).await?;
        if !current.is_empty() && current != id {
            return Err(RequestError::new(Code::NameTaken, "the name belongs to an account with another external id"));
        }
        if self.name_of(user).await? != Some(name::normalize_account_name(name, &self.core.limits)?) {
            return Err(RequestError::new(
                Code::NameTaken,
                "the name is taken by an account that spells it differently",
            ));
        }
        Ok(())
    }

    async fn assign_external_id(&self, user: UserId, id: &str, replaces: bool) -> Result<(), RequestError> {
        let stale = match self.look_up_external_id(id).await? {
            (_, Some(holder)) if holder.user == user => return Ok(()),
            (_, Some(holder)) => return Err(taken_error(holder.user)),
            (claim, None) => claim.stale(),
        };
        let key = ExternalIdRow::name_key(id);
        let claim = BackendStep::ClaimExternalId { key: key.clone(), user, stale };
        self.execute_step(name_home(&key), claim, CONTESTED).await?;
        let set = BackendStep::SetExternalId { user, id: id.to_owned(), replaces };
        self.execute_step(ConversationId::system(user), set, "the account has another external id").await?;
        self.wait_until_name_confirmed(&key, user).await
    }

    /// Runs a command on the shard of `home`. `conflict` explains the refusal `name_taken`.
    async fn execute_step(&self, home: ConversationId, step: BackendStep, conflict: &str) -> Result<(), RequestError> {
        match self.core.execute(self.core.shard_of(home), Command::Backend(Box::new(step))).await {
            Err(fault) if fault.code == Code::NameTaken => Err(RequestError::new(fault.code, conflict)),
            done => done.map(drop),
        }
    }

    pub(super) async fn external_id_of(&self, user: UserId) -> Result<String, RequestError> {
        self.core.home_shard_of(user).read_barrier().await?;
        Ok(self.external_ids_of(&[user]).await?.concat())
    }

    async fn look_up_external_id(&self, id: &str) -> Result<(Claim, Option<Named>), RequestError> {
        Ok(self.look_up_external_ids(&[id.to_owned()]).await?.pop().unwrap_or_default())
    }

    /// For each id, returns the claim on its key, and the claimant's account if it has the id.
    async fn look_up_external_ids(&self, ids: &[String]) -> Result<Vec<(Claim, Option<Named>)>, RequestError> {
        ids.iter().try_for_each(|id| check_external_id(id))?;
        let keys: Vec<String> = ids.iter().map(|id| ExternalIdRow::name_key(id)).collect();
        let claim = |state: &StateView<'_>, key: &String| {
            state.name(key).map(|row| Claim { user: row.user, is_confirmed: row.confirmed }).unwrap_or_default()
        };
        let claims = self.core.map_linearizably(&keys, |key| name_home(key), claim).await?;
        let claimants: Vec<UserId> = claims.iter().map(|claim| claim.user).collect();
        let claimed: Vec<usize> = (0..ids.len()).filter(|&at| is_user_id(claimants[at])).collect();
        let holder = |state: &StateView<'_>, at: &usize| account_with_id(state, claimants[*at], &ids[*at]);
        let holders = self.core.map_linearizably(&claimed, |at| ConversationId::system(claimants[*at]), holder).await?;
        let mut found: Vec<_> = claims.into_iter().map(|claim| (claim, None)).collect();
        claimed.into_iter().zip(holders).for_each(|(at, holder)| found[at].1 = holder);
        Ok(found)
    }

    fn check_level_has_external_ids(&self) -> Result<(), RequestError> {
        if self.core.sequencer.level() < Level::EIGHTH { Err(Refusal::NeedsUpgrade.into()) } else { Ok(()) }
    }
}

fn account_with_id(state: &StateView<'_>, user: UserId, id: &str) -> Option<Named> {
    // Read both rows before testing either, so that one round trip to a remote shard loads them.
    let (row, current) = (state.user(user), state.external_id(user));
    let row = row.filter(|row| row.is_there() && current == Some(id))?;
    Some(Named { user, name: row.name.clone(), sign_outs: row.sign_outs })
}

/// Checks that a text may be an external id.
fn check_external_id(id: &str) -> Result<(), RequestError> {
    if ExternalIdRow::is_valid(id) {
        return Ok(());
    }
    Err(RequestError::new(Code::BadField, skein_input::external_id::rule(ExternalIdRow::BYTES_MAX)))
}

/// The error for an external id that no account has.
#[doc(hidden)]
pub fn unknown_external_id(id: &str) -> RequestError {
    RequestError::new(Code::NoSuchUser, format!("no user has the external id {id:?}"))
}

fn taken_error(holder: UserId) -> RequestError {
    RequestError::new(Code::NameTaken, format!("the external id belongs to user {holder}"))
}
