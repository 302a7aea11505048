//! Opens, refreshes and ends sessions, and records their use.
//!
//! Invariants:
//!
//! - Reusing an old refresh secret ends its session permanently. The exception is a retry of the latest refresh, which
//!   below format level 8 must be prompt.
//! - When a session ends before its expiry, the user's system log gets a record, which makes the user's connections check
//!   their sessions. Below level 8, an eviction writes none.
//! - Only a credential that is valid when the command is applied is recorded, so a sign-out is never undone.

use logstore::id::{ConversationId, TimeMs, UserId};

use crate::command::Sessions;
use crate::row::{AccountStatus, Credential, PhcMark, PushToken, SessionDevice, SessionRow, UserRow, is_token_expired};
use crate::state::ShardState;
use crate::{Applied, Level, Outcome, Refusal};

impl ShardState {
    pub(in crate::state) fn open_session(
        &mut self,
        user: UserId,
        session: u64,
        refresh_hash: [u8; 32],
        expires: TimeMs,
        password: Option<PhcMark>,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(ConversationId::system(user))?;
        if self.user(user).is_some_and(|row| row.person().standing == AccountStatus::Disabled) {
            return Err(Refusal::NotAllowed);
        }
        let tracks_use = self.tracks_session_use();
        let row = self.tables.users.get_mut(&user).filter(|row| row.is_there()).ok_or(Refusal::NoSuchUser)?;
        row.check_password(password)?;
        let now = self.own.pruning_time(row.sessions.len() >= UserRow::SESSIONS_MAX);
        row.sessions.retain(|old| old.session != session && old.expires > now);
        if row.sessions.len() >= UserRow::SESSIONS_MAX {
            let least_used = (0..row.sessions.len()).min_by_key(|at| row.last_use(&row.sessions[*at]));
            row.sessions.remove(least_used.filter(|_| tracks_use).unwrap_or(0));
        }
        row.forget_ended_sign_ins();
        row.sessions.push(SessionRow { session, refresh_hash, previous_hash: [0; 32], expires, rotated: TimeMs(0) });
        if tracks_use && row.sessions.len() > UserRow::SESSIONS_CROWDED {
            // The check that follows closes an evicted device, and records the use of one that would be next.
            self.notify_own_devices(user, UserId(0), out);
        }
        Ok(Outcome::Session)
    }

    pub(in crate::state) fn rotate_session(
        &mut self,
        user: UserId,
        session: u64,
        presented: [u8; 32],
        next: [u8; 32],
        expires: TimeMs,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(ConversationId::system(user))?;
        let (now, allows_late_retry) = (self.own.time, self.level() >= Level::EIGHTH);
        let row = self.tables.users.get_mut(&user).ok_or(Refusal::NoSuchUser)?;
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
        let is_retry = !is_over && open.previous_hash == presented && open.refresh_hash == next;
        if is_retry && allows_late_retry {
            open.expires = expires;
            return Ok(Outcome::Session);
        }
        if is_retry && now.0 <= open.rotated.0.saturating_add(SessionRow::REPEAT_MS) {
            return Ok(Outcome::Session);
        }
        row.sessions.remove(found);
        row.forget_ended_sign_ins();
        if !is_over {
            // An old refresh secret was reused, so two parties hold this session and one of them has stolen it. Notify
            // all of the user's devices, so that both parties are told.
            self.notify_own_devices(user, UserId(0), out);
            self.remove_devices(user, |device| device.session == session, out);
        }
        Err(Refusal::SessionOver)
    }

    pub(super) fn use_session(
        &mut self,
        user: UserId,
        credential: Credential,
        follows: u64,
        device: SessionDevice,
    ) -> Result<Outcome, Refusal> {
        let (row, now, confirmed) = (self.account(user)?, self.own.time, self.own.confirmed_time());
        let exists = match credential {
            Credential::Session(id) => row.sessions.iter().any(|open| open.session == id),
            Credential::Minted { token, .. } => token != 0 && !is_token_expired(token, confirmed),
        };
        if !exists || !row.accepts(credential, now) {
            return Err(Refusal::SessionOver);
        }
        if !device.fits() {
            return Err(Refusal::Malformed);
        }
        let push_tokens = self.tables.tokens.get(&ConversationId::system(user)).map_or(&[][..], |row| &row.0);
        let access = self.tables.users.get_mut(&user).ok_or(Refusal::NoSuchUser)?.access_mut();
        access.record(credential, follows, device, now);
        access.prune_minted(push_tokens, confirmed);
        Ok(Outcome::Done)
    }

    pub(super) fn sign_out(&mut self, user: UserId, sessions: Sessions, out: &mut Applied) -> Result<Outcome, Refusal> {
        match sessions {
            Sessions::One(one) => match self.account(user)?.last_use_of(one) {
                Some(used) => self.sign_out_one(user, one, used, out)?,
                None => return Ok(Outcome::Done),
            },
            Sessions::AllBut(one) => self.sign_out_all_but(user, one, out)?,
        }
        Ok(self.notify_own_devices(user, UserId(0), out))
    }

    /// Ends a session that was last used at `used`. From level 8, drops its push tokens, and any that its device has
    /// registered with an earlier session or without one.
    fn sign_out_one(&mut self, user: UserId, id: u64, used: TimeMs, out: &mut Applied) -> Result<(), Refusal> {
        let (before, confirmed) = (self.account(user)?.clone(), self.own.confirmed_time());
        self.account_mut(user)?.end_session(id, confirmed);
        self.remove_devices(user, |device| device.session == before.session_of(id), out);
        if self.tracks_session_use() {
            let known = before.session_use(id);
            let is_own = |token: &PushToken| token.session == known.map_or(id, |known| known.session);
            let is_earlier = |token: &PushToken| {
                known.is_some_and(|known| known.device.name == token.device)
                    && before.last_use_of(token.session).is_none_or(|other| other <= used)
            };
            self.drop_tokens(user, |token| is_own(token) || is_earlier(token), out);
        }
        Ok(())
    }

    /// Ends all sessions and minted tokens except `id`. Drops the push tokens that were registered without a session, and
    /// from level 8 those of the ended sessions.
    pub(super) fn sign_out_all_but(&mut self, user: UserId, id: u64, out: &mut Applied) -> Result<(), Refusal> {
        let tracks_use = self.tracks_session_use();
        let row = self.account_mut(user)?;
        row.sign_out_all_but(id);
        if tracks_use {
            row.keep_only_access_of(id);
        }
        let kept = row.session_of(id);
        self.remove_devices(user, |device| device.session == 0 || device.session != kept, out);
        self.drop_tokens(user, |token| token.session == 0 || (tracks_use && token.session != kept), out);
        Ok(())
    }

    pub(in crate::state) fn tracks_session_use(&self) -> bool {
        self.level() >= Level::EIGHTH
    }
}
