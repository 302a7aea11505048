//! Names, accounts and sessions.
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
//! Invariants: a name belongs to one account at a time. Reusing an old refresh secret ends its session permanently. The
//! exception is a prompt retry of the latest token refresh.

pub(super) mod redaction;
mod update;

use logstore::id::{ClientMsgId, ConversationId, TimeMs, UserId};

use super::{ShardState, claimed};
use crate::row::{AccountStatus, NameRow, PhcMark, SessionRow, UserRow, is_valid_user_id, name_home};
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
        match self.names.get(claimed.as_str()) {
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
        self.names.insert(claimed, NameRow { user, request, confirmed: false, claimed: self.own.time });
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
        };
        self.users.insert(user, row);
        self.emit(name_home(&claimed), Effect::ConfirmName { name: claimed, user }, out);
    }

    /// Overwrites a name's row without a log entry. Use it only during a recovery, before any node runs the shard.
    #[doc(hidden)]
    pub fn overwrite_name(&mut self, name: String, row: NameRow) {
        self.names.insert(name, row);
    }

    /// Makes the reservation of a user name permanent, now that the account exists. Does nothing if the reservation
    /// expired and another account took the name.
    pub(super) fn confirm_name(&mut self, name: &str, user: UserId) {
        if let Some(row) = self.names.get_mut(&name.to_owned()).filter(|row| row.user == user) {
            row.confirmed = true;
        }
    }

    /// Reserves the look-alike form of a user's name (its Unicode confusable skeleton, which similar-looking names
    /// share), unless that form is already taken.
    pub(super) fn reserve_confusable_name(&mut self, name: String, user: UserId, request: ClientMsgId) {
        let now = self.own.time;
        if self.names.get(name.as_str()).is_none_or(|row| row.is_expired(now)) {
            self.names.insert(name, NameRow { user, request, confirmed: true, claimed: now });
        }
    }

    pub(super) fn open_session(
        &mut self,
        user: UserId,
        session: u64,
        refresh_hash: [u8; 32],
        expires: TimeMs,
        password: Option<PhcMark>,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(ConversationId::system(user))?;
        if self.user(user).is_some_and(|row| row.person().standing == AccountStatus::Disabled) {
            return Err(Refusal::NotAllowed);
        }
        let row = self.users.get_mut(&user).filter(|row| row.is_there()).ok_or(Refusal::NoSuchUser)?;
        row.check_password(password)?;
        let now = self.own.pruning_time(row.sessions.len() >= UserRow::SESSIONS_MAX);
        row.sessions.retain(|old| old.session != session && old.expires > now);
        if row.sessions.len() >= UserRow::SESSIONS_MAX {
            row.sessions.remove(0);
        }
        row.sessions.push(SessionRow { session, refresh_hash, previous_hash: [0; 32], expires, rotated: TimeMs(0) });
        Ok(Outcome::Session)
    }

    pub(super) fn rotate_session(
        &mut self,
        user: UserId,
        session: u64,
        presented: [u8; 32],
        next: [u8; 32],
        expires: TimeMs,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(ConversationId::system(user))?;
        let now = self.own.time;
        let row = self.users.get_mut(&user).ok_or(Refusal::NoSuchUser)?;
        let found = row.sessions.iter().position(|row| row.session == session).ok_or(Refusal::SessionOver)?;
        let open = &mut row.sessions[found];
        let is_over = open.expires <= now;
        if is_over && open.expires > self.own.confirmed_time() {
            // Keep the session, because it is valid again if the clock turns out to be wrong.
            return Err(Refusal::SessionOver);
        }
        if !is_over && open.refresh_hash == presented {
            *open = SessionRow { session, refresh_hash: next, previous_hash: presented, expires, rotated: now };
            return Ok(Outcome::Session);
        }
        if !is_over && open.is_rotation_retry(presented, next, now) {
            return Ok(Outcome::Session);
        }
        row.sessions.remove(found);
        if !is_over {
            // An old refresh secret was reused, so two parties hold this session and one of them has stolen it. Notify
            // all of the user's devices, so that both parties are told.
            self.notify_own_devices(user, UserId(0), out);
        }
        Err(Refusal::SessionOver)
    }
}

impl SessionRow {
    /// Whether this request is a retry of the latest refresh token rotation, whose response was lost.
    fn is_rotation_retry(&self, presented: [u8; 32], next: [u8; 32], now: TimeMs) -> bool {
        let is_same = self.previous_hash == presented && self.refresh_hash == next;
        is_same && now.0 <= self.rotated.0.saturating_add(SessionRow::REPEAT_MS)
    }
}

impl NameRow {
    /// Whether this reservation of a user name has expired without its account being confirmed.
    pub(crate) fn is_expired(&self, now: TimeMs) -> bool {
        !self.confirmed && now.0 > self.claimed.0.saturating_add(NameRow::CLAIM_MS)
    }
}
