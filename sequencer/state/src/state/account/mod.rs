//! Names and accounts. The `session` module has their sessions.
//!
//! ```text
//!  the name's shard                    the account's home
//!  ClaimName ──────CreateAccount────────▶ UserRow
//!      │     ◀─────ConfirmName──────────────┘
//!   confirmed
//! ```
//!
//! The `ClaimName` command claims the name's confusable skeleton (the form that look-alike names share). The command
//! carries the skeleton, so the state machine needs no Unicode tables. Other look-alike forms of the name are reserved
//! with the `HoldName` command.
//!
//! Invariant: a name belongs to one account at a time.

mod blocked_bots;
mod external_id;
mod last_seen;
pub(super) mod redaction;
mod restore;
mod session;
mod update;

use logstore::id::{ClientMsgId, ConversationId, TimeMs, UserId};

use super::{ShardState, claimed};
use crate::row::{NameRow, UserRow, is_valid_user_id, name_home};
use crate::{AccountSeed, Applied, Effect, Outcome, Refusal};

impl ShardState {
    pub(super) fn claim_name(
        &mut self,
        name: String,
        looks: Vec<String>,
        seed: AccountSeed,
        request: ClientMsgId,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let claimed = claimed(&name, &looks).to_owned();
        self.check_shard_owns_conversation(name_home(&claimed))?;
        match self.tables.names.get(claimed.as_str()) {
            Some(row) if row.request == request => {
                return Ok(Outcome::Claimed { user: row.user, confirmed: row.confirmed });
            }
            Some(row) if !row.is_expired(self.own.time) => return Err(Refusal::NameTaken),
            _ => {}
        }
        let user = self.own.next_user_id();
        let home = ConversationId::system(user);
        self.check_room(self.target(home)?)?;
        for held in looks.iter().skip(1) {
            self.check_room(self.target(name_home(held))?)?;
        }
        let look = (claimed != name).then(|| claimed.clone());
        self.tables.names.insert(claimed, NameRow { user, request, confirmed: false, claimed: self.own.time });
        self.emit(home, Effect::CreateAccount { user, name, look, seed }, out);
        for name in looks.into_iter().skip(1) {
            self.emit(name_home(&name), Effect::HoldName { name, user, request }, out);
        }
        Ok(Outcome::Claimed { user, confirmed: false })
    }

    pub(super) fn create_account(
        &mut self,
        user: UserId,
        name: String,
        look: Option<String>,
        seed: AccountSeed,
        out: &mut Applied,
    ) {
        if !is_valid_user_id(user) || self.user(user).is_some() {
            return;
        }
        let claimed = look.unwrap_or_else(|| name.clone());
        let row = UserRow {
            name,
            password_phc: seed.password_phc,
            created: self.own.time,
            sessions: Vec::new(),
            sign_outs: 0,
            person: None,
            access: None,
        };
        self.tables.users.insert(user, row);
        self.emit(name_home(&claimed), Effect::ConfirmName { name: claimed, user }, out);
    }

    /// Overwrites a name's row without a log entry. Use it only during a recovery, before any node runs the shard.
    #[doc(hidden)]
    pub fn overwrite_name(&mut self, name: String, row: NameRow) {
        self.tables.names.insert(name, row);
    }

    /// Makes the reservation of a user name permanent, now that the account exists. Does nothing if the reservation
    /// expired and another account took the name.
    pub(super) fn confirm_name(&mut self, name: &str, user: UserId) {
        if let Some(row) = self.tables.names.get_mut(&name.to_owned()).filter(|row| row.user == user) {
            row.confirmed = true;
        }
    }

    /// The row of an unlinked identity stays, with its last account, so that an export keeps the unlinking.
    pub(super) fn set_identity(
        &mut self,
        key: String,
        user: UserId,
        former: UserId,
        is_linked: bool,
    ) -> Result<(), Refusal> {
        self.check_shard_owns_conversation(name_home(&key))?;
        if !key.starts_with(NameRow::IDENTITY_KEY_PREFIX) || !is_valid_user_id(user) {
            return Err(Refusal::Malformed);
        }
        if self.name(&key).is_some_and(|row| row.confirmed && row.user != former && row.user != user) {
            return Err(Refusal::NameTaken);
        }
        let request = if is_linked { ClientMsgId(0) } else { NameRow::UNLINKED };
        self.tables.names.insert(key, NameRow { user, request, confirmed: true, claimed: self.own.time });
        Ok(())
    }

    /// Reserves the look-alike form of a user's name (its Unicode confusable skeleton, which similar-looking names
    /// share), unless that form is already taken.
    pub(super) fn reserve_confusable_name(&mut self, name: String, user: UserId, request: ClientMsgId) {
        let now = self.own.time;
        if self.tables.names.get(name.as_str()).is_none_or(|row| row.is_expired(now)) {
            self.tables.names.insert(name, NameRow { user, request, confirmed: true, claimed: now });
        }
    }
}

impl NameRow {
    /// How the key of a single sign-on identity starts.
    #[doc(hidden)]
    pub const IDENTITY_KEY_PREFIX: &str = "/0/";
    /// The request id in the row of an identity that no longer signs in to the row's account.
    #[doc(hidden)]
    pub const UNLINKED: ClientMsgId = ClientMsgId(u128::MAX);

    /// Whether this reservation of a user name has expired without its account being confirmed.
    pub(crate) fn is_expired(&self, now: TimeMs) -> bool {
        !self.confirmed && now.0 > self.claimed.0.saturating_add(NameRow::CLAIM_MS)
    }
}
