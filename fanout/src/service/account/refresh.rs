//! Exchanges refresh tokens.
//!
//! The next secret is derived from the presented token, so every node and every retry arrives at the same one. From
//! format level 8 a retry is accepted at any time, until that next secret has been exchanged.
//!
//! Invariant: a thief cannot follow a session by posing as its retries. A late retry gets a token on a new *branch*, and
//! tokens of different branches lead to different secrets. Whichever is exchanged second therefore ends the session.

use logstore::id::{TimeMs, UserId};
use sequencer::state::{SessionRow, StateView};
use sequencer::{Command, Level};

use super::{Accounts, SessionGrant, account_deleted_error, secret_hash, session_ended_error};
use crate::service::is_user_id;
use crate::{Code, RequestError};

/// The contents of a refresh token that this cluster has signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefreshToken {
    /// The account.
    pub user: UserId,
    /// The session.
    pub session: u64,
    /// The refresh secret.
    pub secret: [u8; 32],
    /// A random number if the token answered a late retry, otherwise 0.
    pub branch: u64,
    /// If the token has expired, for how many milliseconds it was valid.
    pub expired_after_ms: Option<u64>,
    /// When the token was issued, or 0 if that is unknown.
    pub issued: TimeMs,
    /// When the session began, or 0 if that is unknown.
    pub signed_in: TimeMs,
}

impl RefreshToken {
    /// An unexpired token without a branch.
    pub fn new(user: UserId, session: u64, secret: [u8; 32]) -> RefreshToken {
        RefreshToken {
            user,
            session,
            secret,
            branch: 0,
            expired_after_ms: None,
            issued: TimeMs(0),
            signed_in: TimeMs(0),
        }
    }

    /// Derives the next secret. Being able to compute it does not help an attacker, because a secret is accepted only
    /// inside a token signed by this cluster.
    fn next_secret(&self) -> [u8; 32] {
        match self.branch {
            0 => blake3::derive_key("skein refresh 1", &self.secret),
            branch => blake3::derive_key("skein refresh branch 1", &[&self.secret[..], &branch.to_le_bytes()].concat()),
        }
    }

    /// The token's session, if its latest refresh exchanged this token.
    fn retried_session(&self, state: &StateView<'_>) -> Option<SessionRow> {
        self.find_session(state).filter(|open| open.previous_hash == secret_hash(&self.secret))
    }

    /// Whether the token comes from a refresh that `state` does not have. A reused token is older than its session's
    /// latest refresh instead, give or take the time that a response needs.
    fn is_ahead_of(&self, state: &StateView<'_>, now: TimeMs) -> bool {
        self.find_session(state).is_some_and(|open| {
            let is_known = [open.refresh_hash, open.previous_hash].contains(&secret_hash(&self.secret));
            !is_known && (open.refreshed().0.saturating_add(SessionRow::REPEAT_MS)..=now.0).contains(&self.issued.0)
        })
    }

    fn find_session(&self, state: &StateView<'_>) -> Option<SessionRow> {
        state.user(self.user)?.sessions.iter().find(|open| open.session == self.session).copied()
    }
}

impl Accounts {
    /// Exchanges a refresh secret, taken from a token of this cluster, for the next one. A client that lost the
    /// response can retry at any node and gets the same secret.
    pub async fn refresh(&self, user: UserId, session: u64, secret: [u8; 32]) -> Result<SessionGrant, RequestError> {
        self.exchange(&RefreshToken::new(user, session, secret)).await
    }

    /// Like `refresh`, for a token that may have a branch. The caller has checked [`Accounts::is_in_time`].
    #[doc(hidden)]
    pub async fn exchange(&self, token: &RefreshToken) -> Result<SessionGrant, RequestError> {
        let RefreshToken { user, session, signed_in, .. } = *token;
        if !is_user_id(user) {
            return Err(session_ended_error());
        }
        let home = self.core.home_shard_of(user);
        let began = self.core.clock.now().max(home.now());
        let read = |state: &StateView<'_>| {
            let row = state.user(user)?;
            let name = row.is_there().then(|| row.name.clone());
            Some((name, token.retried_session(state), token.is_ahead_of(state, began)))
        };
        let found = self.core.find_with_retry_after_catch_up(home, read).await?;
        let (name, retried, is_ahead) = found.ok_or_else(session_ended_error)?;
        let name = name.ok_or_else(account_deleted_error)?;
        if is_ahead && home.read_linearizable(|state| token.is_ahead_of(state, began)).await? {
            // Nobody has ended this session, and `session_over` would make its device delete its unsent messages.
            let why = "the server was restored to a time before this refresh token was issued: sign in again";
            return Err(RequestError::new(Code::Unauthenticated, why));
        }
        let (secret, expires) = (token.next_secret(), self.new_session_expiry(user));
        let (presented, next) = (secret_hash(&token.secret), secret_hash(&secret));
        self.core.execute(home, Command::RotateSession { user, session, presented, next, expires }).await?;
        let now = self.core.clock.now().max(home.now());
        let is_late = retried.is_some_and(|open| now.0.saturating_sub(open.rotated.0) > SessionRow::REPEAT_MS);
        let branch = if is_late && self.core.sequencer.level() >= Level::EIGHTH { rand::random() } else { 0 };
        Ok(SessionGrant { user, name, session, secret, expires, branch, signed_in })
    }

    /// Whether a token may be exchanged now. An expired token may, if the response to its exchange was lost and the token
    /// in that response would still be valid.
    #[doc(hidden)]
    pub async fn is_in_time(&self, token: &RefreshToken) -> Result<bool, RequestError> {
        let Some(lifetime_ms) = token.expired_after_ms else { return Ok(true) };
        if !is_user_id(token.user) || self.core.sequencer.level() < Level::EIGHTH {
            return Ok(false);
        }
        let home = self.core.home_shard_of(token.user);
        let retried = home.read_linearizable(|state| token.retried_session(state)).await?;
        let now = self.core.clock.now().max(home.now());
        Ok(retried.is_some_and(|open| open.refreshed().0.saturating_add(lifetime_ms) > now.0))
    }
}
