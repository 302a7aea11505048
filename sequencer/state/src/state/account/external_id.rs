//! External ids: the exact texts by which an application's backend knows its users.
//!
//! ```text
//!  the shard of the id's key                     the account's home
//!  HoldExternalId: a NameRow of user 0           a new account is created
//!  ClaimExternalId: an unconfirmed NameRow
//!                                                SetExternalId: the ExternalIdRow
//!  confirmed ◀──────────ExternalIdChanged──────────┘
//!  free      ◀──────────ExternalIdChanged──────── another id, or the account's deletion
//! ```
//!
//! Invariants:
//!
//! - An id names an account only while both rows agree, so a row that is left over or lost never leads to another person.
//! - An id's text is only on the account's home shard, where an erasure finds it. Other shards see its hash.
//! - A hold keeps out only other holds. Of two requests to create an account with one id, the loser creates nothing.

use logstore::id::{ClientMsgId, TimeMs, UserId};

use crate::row::{ExternalIdRow, NameRow, is_valid_user_id, name_home};
use crate::state::ShardState;
use crate::{Applied, Effect, Refusal};

/// The row of a key that was freed: a claim that has long expired.
const FREE: NameRow = NameRow { user: UserId(0), request: ClientMsgId(0), confirmed: false, claimed: TimeMs(0) };

impl ShardState {
    pub(in crate::state) fn hold_external_id(
        &mut self,
        key: String,
        request: ClientMsgId,
        stale: UserId,
        holds: bool,
    ) -> Result<(), Refusal> {
        self.check_shard_owns_conversation(name_home(&key))?;
        if !key.starts_with(ExternalIdRow::NAME_KEY_PREFIX) {
            return Err(Refusal::Malformed);
        }
        let (row, now) = (self.name(&key), self.own.time);
        let is_own = row.is_some_and(|row| row.user == UserId(0) && row.request == request);
        let is_free = row.is_none_or(|row| row.is_expired(now) || (row.confirmed && row.user == stale));
        if holds && !is_own && !is_free {
            return Err(Refusal::NameTaken);
        }
        if holds || is_own {
            self.tables.names.insert(key, if holds { NameRow { request, claimed: now, ..FREE } } else { FREE });
        }
        Ok(())
    }

    pub(in crate::state) fn claim_external_id(
        &mut self,
        key: String,
        user: UserId,
        stale: UserId,
    ) -> Result<(), Refusal> {
        self.check_shard_owns_conversation(name_home(&key))?;
        if !key.starts_with(ExternalIdRow::NAME_KEY_PREFIX) || !is_valid_user_id(user) {
            return Err(Refusal::Malformed);
        }
        // An unconfirmed claim is not stale: its account may be about to get the id.
        let is_stale = self.name(&key).is_some_and(|row| row.confirmed && row.user == stale);
        let is_only_held = self.name(&key).is_some_and(|row| row.user == UserId(0));
        if !is_stale && !is_only_held && !self.is_key_open_to(&key, user) {
            return Err(Refusal::NameTaken);
        }
        self.tables.names.insert(key, NameRow { user, claimed: self.own.time, ..FREE });
        Ok(())
    }

    pub(in crate::state) fn set_external_id(
        &mut self,
        user: UserId,
        id: String,
        replaces: bool,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        if !ExternalIdRow::is_valid(&id) {
            return Err(Refusal::Malformed);
        }
        self.account(user)?;
        let has_another = self.current_external_id(user).is_some_and(|current| current != id);
        if has_another && !replaces {
            return Err(Refusal::NameTaken);
        }
        let key = ExternalIdRow::name_key(&id);
        self.check_room(self.target(name_home(&key))?)?;
        if has_another {
            self.free_external_id(user, out);
        }
        self.tables.external_ids.insert(user, ExternalIdRow { id });
        self.emit(name_home(&key), Effect::ExternalIdChanged { key, user, is_held: true }, out);
        Ok(())
    }

    /// Takes away the account's external id, if it has one.
    pub(super) fn free_external_id(&mut self, user: UserId, out: &mut Applied) {
        let Some(key) = self.current_external_id(user).map(ExternalIdRow::name_key) else { return };
        self.tables.external_ids.insert(user, ExternalIdRow::default());
        self.emit(name_home(&key), Effect::ExternalIdChanged { key, user, is_held: false }, out);
    }

    /// Confirms or frees an id's key, unless another account has claimed it since.
    pub(in crate::state) fn record_external_id_change(&mut self, key: String, user: UserId, is_held: bool) {
        if self.is_key_open_to(&key, user) {
            let row = if is_held { NameRow { user, confirmed: true, claimed: self.own.time, ..FREE } } else { FREE };
            self.tables.names.insert(key, row);
        }
    }

    fn is_key_open_to(&self, key: &str, user: UserId) -> bool {
        self.name(key).is_none_or(|row| row.user == user || row.is_expired(self.own.time))
    }

    fn current_external_id(&self, user: UserId) -> Option<&str> {
        self.tables.external_ids.get(&user).map(|row| row.id.as_str()).filter(|id| !id.is_empty())
    }
}
