//! The part of a user's row that says which devices have access (level 8): the device and last use of each session, and
//! the minted tokens that were signed out.
//!
//! Minting a token writes nothing. The token gets a session when a device first connects or registers with it, and the
//! tokens that renew that connection join the session.
//!
//! Invariants:
//!
//! - A minted token's id holds its expiry, so a revocation is kept only as long as the token could be presented.
//! - Signing out everywhere raises `UserRow::sign_outs`, which ends every minted token that no session lists.
//! - A token is listed only while it is valid, and in one session at most.
//! - All lists are bounded. A minted session with a push token is never forgotten to make room.

use std::sync::Arc;

use logstore::id::TimeMs;

use super::{SessionRow, UserRow};
use crate::Level;
use crate::row::PushToken;

/// The devices of an account's sessions, and its revoked tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct Access {
    /// The sessions whose use has been recorded, oldest first.
    pub uses: Vec<SessionUse>,
    /// The ids of the unexpired minted tokens that were signed out one by one, in ascending order.
    pub revoked: Vec<u64>,
}

/// The recorded use of one session.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct SessionUse {
    /// The session's id. A minted session has the id of its first token.
    pub session: u64,
    /// The log time of the last recorded use.
    pub used: TimeMs,
    /// The device that uses the session.
    pub device: SessionDevice,
    /// The ids of a minted session's latest tokens, oldest first. Empty for a session that began with a sign-in.
    pub tokens: Vec<u64>,
}

/// A device, as it describes itself in `hello`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct SessionDevice {
    /// The name of the installation.
    pub name: String,
    /// The device class, as numbered in the client protocol.
    pub class: u8,
    /// The client's name and version.
    pub client: String,
}

/// The identity of an access token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Credential {
    /// A token of the sign-in session, or of the bot's API key, with this id.
    Session(u64),
    /// A token that a backend or an administrator minted.
    Minted {
        /// The result of [`Credential::minted_id`], or 0 if the token cannot be told from others.
        token: u64,
        /// The account's `sign_outs` when the token was minted.
        sign_outs: u64,
    },
}

/// An open session, as its user sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct SessionSummary {
    /// The session's id.
    pub session: u64,
    /// When the session ends unless it is used.
    pub expires: TimeMs,
    /// The last recorded use.
    pub used: TimeMs,
    /// The device, if it is known.
    pub device: SessionDevice,
    /// The session's minted tokens.
    pub tokens: Vec<u64>,
}

/// The low bits of a minted token's id, which tell it from the user's other tokens that expire in the same second.
const RANDOM_BITS: u32 = 30;
/// How long after its expiry a token may still be presented, because clocks differ.
const EXPIRY_MARGIN_MS: u64 = 60_000;
/// A session near eviction records its use this often at most.
const CROWDED_INTERVAL_MS: u64 = 1_000;

impl Credential {
    /// Builds the id of a minted token from its expiry and a random number. It is never 0.
    pub fn minted_id(expires: TimeMs, random: u64) -> u64 {
        let seconds = (expires.0 / 1000).clamp(1, u64::MAX >> RANDOM_BITS);
        (seconds << RANDOM_BITS) | (random >> (u64::BITS - RANDOM_BITS))
    }

    /// The id of the session or the minted token.
    pub fn id(self) -> u64 {
        match self {
            Credential::Session(id) | Credential::Minted { token: id, .. } => id,
        }
    }
}

fn token_expiry(token: u64) -> TimeMs {
    TimeMs((token >> RANDOM_BITS) * 1000)
}

/// Whether no node accepts this minted token any more.
pub(crate) fn is_token_expired(token: u64, now: TimeMs) -> bool {
    token_expiry(token).0 + EXPIRY_MARGIN_MS <= now.0
}

impl Access {
    /// Maximum number of minted sessions without a push token. Above it, the least recently used one is no longer listed.
    const UNREGISTERED_MAX: usize = UserRow::SESSIONS_MAX;
    /// Maximum number of recorded sessions: the sign-ins, and the minted ones with and without a push token.
    const USES_MAX: usize = 4 * UserRow::SESSIONS_MAX;
    /// Maximum number of revocations, which take 8 KiB. One more ends every minted token that no session lists.
    pub const REVOKED_MAX: usize = 1024;

    /// Whether the lists are within their bounds and in order.
    pub fn is_well_formed(&self) -> bool {
        let fits = |one: &SessionUse| one.tokens.len() <= SessionUse::TOKENS_MAX && one.device.fits();
        self.uses.len() <= Access::USES_MAX
            && self.uses.iter().all(fits)
            && self.revoked.len() <= Access::REVOKED_MAX
            && self.revoked.is_sorted_by(|one, next| one < next)
    }

    /// Records a use of the session or minted token `id`. A minted token that is new here joins the session of the token
    /// that it `follows`, or else starts a session.
    pub(crate) fn record(&mut self, credential: Credential, follows: u64, device: SessionDevice, now: TimeMs) {
        let (id, is_minted) = (credential.id(), matches!(credential, Credential::Minted { .. }));
        let own = self.uses.iter().position(|one| one.has(id));
        let followed = || self.uses.iter().position(|one| is_minted && one.tokens.contains(&follows));
        let at = own.or_else(followed).unwrap_or_else(|| {
            self.uses.push(SessionUse { session: id, used: now, device: SessionDevice::default(), tokens: Vec::new() });
            self.uses.len() - 1
        });
        let session = &mut self.uses[at];
        session.used = now;
        if device.is_named() {
            session.device = device;
        }
        if is_minted && !session.tokens.contains(&id) {
            session.tokens.drain(..(session.tokens.len() + 1).saturating_sub(SessionUse::TOKENS_MAX));
            session.tokens.push(id);
        }
    }

    /// Forgets the minted sessions that have ended, and the least recently used of those without a push token if there
    /// are too many.
    pub(crate) fn prune_minted(&mut self, push_tokens: &[PushToken], confirmed: TimeMs) {
        self.revoked.retain(|token| !is_token_expired(*token, confirmed));
        self.uses.retain(|one| !one.is_minted() || one.is_open(push_tokens, confirmed));
        let is_unregistered = |one: &&SessionUse| one.is_minted() && one.push_token(push_tokens).is_none();
        let mut unregistered: Vec<_> = self.uses.iter().filter(is_unregistered).collect();
        unregistered.sort_by_key(|one| one.used);
        unregistered.truncate(unregistered.len().saturating_sub(Access::UNREGISTERED_MAX));
        let surplus: Vec<u64> = unregistered.iter().map(|one| one.session).collect();
        self.uses.retain(|one| !surplus.contains(&one.session));
    }

    /// Approximate heap memory owned by this value, in bytes.
    pub(crate) fn heap_bytes(&self) -> usize {
        let owned = |one: &SessionUse| one.device.name.len() + one.device.client.len() + size_of_val(&one.tokens[..]);
        size_of_val(&self.uses[..]) + self.uses.iter().map(owned).sum::<usize>() + size_of_val(&self.revoked[..])
    }
}

impl SessionUse {
    /// How often a session's use is written to the log.
    pub const INTERVAL_MS: u64 = 3_600_000;
    /// How many of a session's minted tokens are remembered. The older ones have usually expired.
    const TOKENS_MAX: usize = 16;

    fn has(&self, id: u64) -> bool {
        self.session == id || self.tokens.contains(&id)
    }

    fn is_minted(&self) -> bool {
        !self.tokens.is_empty()
    }

    fn push_token<'a>(&self, push_tokens: &'a [PushToken]) -> Option<&'a PushToken> {
        push_tokens.iter().rfind(|token| token.session == self.session)
    }

    fn last_token_expiry(&self) -> TimeMs {
        self.tokens.iter().copied().map(token_expiry).max().unwrap_or_default()
    }

    /// When a minted session's notifications end. They outlast its tokens, which a sleeping phone cannot renew.
    fn notified_until(&self) -> TimeMs {
        self.last_token_expiry().max(TimeMs(self.used.0.saturating_add(SessionRow::LIFETIME_MS)))
    }

    /// Whether a minted session still has a token or gets notifications.
    fn is_open(&self, push_tokens: &[PushToken], now: TimeMs) -> bool {
        self.tokens.iter().any(|token| !is_token_expired(*token, now))
            || (self.push_token(push_tokens).is_some() && self.notified_until() > now)
    }
}

impl SessionDevice {
    /// Maximum length of the name, and of the client: 64 characters of any script.
    const TEXT_BYTES_MAX: usize = 256;

    /// Whether the device has said anything about itself.
    pub fn is_named(&self) -> bool {
        *self != SessionDevice::default()
    }

    pub(crate) fn fits(&self) -> bool {
        self.name.len().max(self.client.len()) <= SessionDevice::TEXT_BYTES_MAX
    }
}

impl SessionSummary {
    /// Whether `id` is the id of this session or of one of its tokens.
    pub fn has(&self, id: u64) -> bool {
        self.session == id || self.tokens.contains(&id)
    }
}

impl UserRow {
    /// A sign-in session is near eviction once this many others have been used after it.
    pub(crate) const SESSIONS_CROWDED: usize = UserRow::SESSIONS_MAX * 3 / 4;

    /// Whether the holder of an unexpired access token is still signed in.
    #[doc(hidden)]
    pub fn accepts(&self, credential: Credential, now: TimeMs) -> bool {
        match credential {
            Credential::Session(id) => id != 0 && self.is_signed_in(id, 0, now),
            Credential::Minted { token, sign_outs } => {
                let sign_outs = if self.lists_token(token) { self.sign_outs } else { sign_outs };
                self.is_signed_in(0, sign_outs, now) && !self.has_signed_out(credential)
            }
        }
    }

    /// Whether this is a minted token that has been signed out. Even a stale replica is right if it says so.
    #[doc(hidden)]
    pub fn has_signed_out(&self, credential: Credential) -> bool {
        let Credential::Minted { token, sign_outs } = credential else { return false };
        self.access.as_ref().is_some_and(|access| access.revoked.binary_search(&token).is_ok())
            || (sign_outs < self.sign_outs && !self.lists_token(token))
    }

    /// Whether a use of a valid credential should be written to the log. A minted token without a session gets one only
    /// if `starts_session` is set or it `follows` a token that has one.
    #[doc(hidden)]
    pub fn is_use_due(
        &self,
        credential: Credential,
        device: &SessionDevice,
        (starts_session, follows): (bool, u64),
        now: TimeMs,
    ) -> bool {
        let known = self.session_use(credential.id());
        let is_stale = |time: TimeMs| time.0.abs_diff(now.0) >= SessionUse::INTERVAL_MS;
        let is_record_stale = known.is_none_or(|known| is_stale(known.used));
        let is_renamed = |known: &SessionUse| known.device != *device && (is_record_stale || !known.device.is_named());
        let has_new_name = device.is_named() && known.is_none_or(is_renamed);
        match credential {
            Credential::Minted { token, .. } if known.is_none() => {
                token != 0 && (starts_session || self.lists_token(follows))
            }
            Credential::Minted { .. } => is_record_stale || has_new_name,
            Credential::Session(id) => self.sessions.iter().find(|open| open.session == id).is_some_and(|open| {
                has_new_name || (is_record_stale && is_stale(open.refreshed())) || self.is_near_eviction(open, now)
            }),
        }
    }

    /// The open sessions: those that began with a sign-in, then the minted ones, each oldest first.
    #[doc(hidden)]
    pub fn open_sessions(&self, push_tokens: &[PushToken], now: TimeMs) -> Vec<SessionSummary> {
        let summary = |session: u64, expires: TimeMs, used: TimeMs| {
            let (mut device, tokens) =
                self.session_use(session).map(|known| (known.device.clone(), known.tokens.clone())).unwrap_or_default();
            if let Some(token) = push_tokens.iter().rfind(|token| token.session == session && device.name.is_empty()) {
                device.name.clone_from(&token.device);
            }
            SessionSummary { session, expires, used, device, tokens }
        };
        let minted_summary = |one: &SessionUse| {
            let is_notified = one.push_token(push_tokens).is_some();
            summary(one.session, if is_notified { one.notified_until() } else { one.last_token_expiry() }, one.used)
        };
        let signed_in = self.sessions.iter().map(|open| summary(open.session, open.expires, self.last_use(open)));
        let minted = self.uses().iter().filter(|one| one.is_minted()).map(minted_summary);
        signed_in.chain(minted).filter(|one| one.expires > now).collect()
    }

    /// The format level that is needed to store this row.
    pub(crate) fn level(&self) -> Level {
        if !self.person().blocked_bots.is_empty() {
            return Level::TWELFTH;
        }
        if self.access.is_some() { Level::EIGHTH } else { Level::FIRST }
    }

    pub(crate) fn access_mut(&mut self) -> &mut Access {
        Arc::make_mut(self.access.get_or_insert_default())
    }

    /// The recorded use of the session that has this id, or a token with this id.
    pub(crate) fn session_use(&self, id: u64) -> Option<&SessionUse> {
        self.uses().iter().find(|one| one.has(id))
    }

    /// The id of the session that has this id, or a token with this id.
    pub(crate) fn session_of(&self, id: u64) -> u64 {
        self.session_use(id).map_or(id, |known| known.session)
    }

    /// Whether `session` is a minted session that still gets notifications.
    pub(crate) fn notifies_minted(&self, session: u64, now: TimeMs) -> bool {
        self.uses().iter().any(|one| one.is_minted() && one.session == session && one.notified_until() > now)
    }

    /// When a session of either kind was last used. `None` if there is no such session.
    pub(crate) fn last_use_of(&self, id: u64) -> Option<TimeMs> {
        let open = self.sessions.iter().find(|open| open.session == id);
        open.map(|open| self.last_use(open)).or_else(|| Some(self.session_use(id)?.used))
    }

    pub(crate) fn last_use(&self, open: &SessionRow) -> TimeMs {
        self.session_use(open.session).map_or(TimeMs(0), |known| known.used).max(open.refreshed())
    }

    /// Ends the session of either kind that has this id, or a token with this id.
    pub(crate) fn end_session(&mut self, id: u64, confirmed: TimeMs) {
        self.sessions.retain(|open| open.session != id);
        let Some(at) = self.uses().iter().position(|one| one.has(id)) else { return };
        let access = self.access_mut();
        let ended = access.uses.remove(at);
        if ended.is_minted() {
            access.revoked.extend(ended.tokens.into_iter().chain([ended.session]));
            access.revoked.retain(|token| !is_token_expired(*token, confirmed));
            access.revoked.sort_unstable();
            access.revoked.dedup();
        }
        if access.revoked.len() > Access::REVOKED_MAX {
            access.revoked.clear();
            self.sign_outs += 1;
        }
    }

    /// Keeps only the session or the minted token `id`. The caller has raised `sign_outs`, which replaces the revocations.
    pub(crate) fn keep_only_access_of(&mut self, id: u64) {
        let access = self.access_mut();
        access.revoked.clear();
        access.uses.retain(|one| if one.is_minted() { one.tokens.contains(&id) } else { one.session == id });
        access.uses.iter_mut().for_each(|one| one.tokens.retain(|token| *token == id));
    }

    /// Forgets the devices of the sign-in sessions that have been removed.
    pub(crate) fn forget_ended_sign_ins(&mut self) {
        let Some(access) = &mut self.access else { return };
        let is_open =
            |one: &SessionUse| one.is_minted() || self.sessions.iter().any(|open| open.session == one.session);
        Arc::make_mut(access).uses.retain(is_open);
    }

    fn uses(&self) -> &[SessionUse] {
        self.access.as_ref().map_or(&[], |access| &access.uses)
    }

    fn lists_token(&self, token: u64) -> bool {
        self.uses().iter().any(|one| one.tokens.contains(&token))
    }

    fn is_near_eviction(&self, open: &SessionRow, now: TimeMs) -> bool {
        let used = self.last_use(open);
        self.sessions.len() > UserRow::SESSIONS_CROWDED
            && used.0.saturating_add(CROWDED_INTERVAL_MS) <= now.0
            && self.sessions.iter().filter(|other| self.last_use(other) > used).count() >= UserRow::SESSIONS_CROWDED
    }
}
