//! An account's state rows: the user row on the shard that stores the account, and the row that reserves the account's
//! name, on the shard that stores that name.

pub(super) mod access;
pub(super) mod external_id;
pub(super) mod last_seen;
pub(super) mod person;

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use logstore::id::ConversationId;
use logstore::id::{ClientMsgId, TimeMs, UserId};
use skein_model::FIXED_LIMITS;
use xxhash_rust::xxh3::xxh3_64;

use crate::Refusal;
use crate::row::{Access, AccountStatus, Person};

/// The row that reserves an account name for one user.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NameRow {
    /// The account that has claimed the name.
    pub user: UserId,
    /// The id of the request that claimed the name.
    pub request: ClientMsgId,
    /// Whether the account that reserved this name has been created, which makes the reservation permanent.
    pub confirmed: bool,
    /// When the name was claimed, by the timestamps of the shard's log. An unconfirmed claim expires
    /// [`NameRow::CLAIM_MS`] later.
    pub claimed: TimeMs,
}

impl NameRow {
    /// How long an unconfirmed reservation of a user name lasts. Confirming it takes two messages between shards,
    /// usually within a second. Ten minutes is longer than any failover that could delay them.
    pub const CLAIM_MS: u64 = 10 * 60 * 1000;
}

/// An account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserRow {
    /// The account's name.
    pub name: String,
    /// The password hash: an argon2id PHC string or, until the first login, an imported hash of another kind. Empty if
    /// the account has no password.
    pub password_phc: String,
    /// The log time at which the account was created.
    pub created: TimeMs,
    /// Open sessions, oldest first. Above [`UserRow::SESSIONS_MAX`], the least recently used is evicted, or below format
    /// level 8 the oldest.
    pub sessions: Vec<SessionRow>,
    /// The number of times the user has signed out of all devices. A token without a session stores the count at the
    /// time it was issued, and stops being valid when the count changes.
    pub sign_outs: u64,
    /// The account's status, settings, profile and contacts. `None` until one of them differs from its default. It is
    /// in an `Arc` so that versions of the row can share it.
    pub person: Option<Arc<Person>>,
    /// The devices of the sessions, and the revoked minted tokens. Always `None` below format level 8.
    #[doc(hidden)]
    pub access: Option<Arc<Access>>,
}

/// A row without `access` hashes as it does in releases that lack the field.
impl Hash for UserRow {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let UserRow { name, password_phc, created, sessions, sign_outs, person, access } = self;
        (name, password_phc, created, sessions, sign_outs, person).hash(hasher);
        if let Some(access) = access {
            access.hash(hasher);
        }
    }
}

impl UserRow {
    /// Maximum number of sessions per account, chosen to exceed the number of devices that anyone uses. Each session
    /// costs 88 bytes of state.
    pub const SESSIONS_MAX: usize = FIXED_LIMITS.user_sessions;

    /// Whether a credential is still valid. `session` is the id of a session or of a bot's API key, or 0 for a token
    /// without a session. Such a token is valid only if its `sign_outs` equals the number of times that the account was
    /// signed out everywhere. A suspended bot has no valid credentials.
    pub fn is_signed_in(&self, session: u64, sign_outs: u64, now: TimeMs) -> bool {
        if self.person().bots.bot().is_some_and(|bot| bot.rests) {
            return false;
        }
        match session {
            0 => self.person().standing == AccountStatus::Good && self.sign_outs == sign_outs,
            _ => {
                let is_open = |open: &SessionRow| open.session == session && open.expires > now;
                self.sessions.iter().any(is_open) || self.takes_key(session)
            }
        }
    }

    /// Ends all of the user's sessions except `session`, and invalidates tokens that have no session.
    pub(crate) fn sign_out_all_but(&mut self, session: u64) {
        self.sessions.retain(|open| open.session == session);
        self.sign_outs += 1;
    }

    /// Refuses a command if the account's password has changed since the server verified it for that command.
    pub(crate) fn check_password(&self, given: Option<PhcMark>) -> Result<(), Refusal> {
        let holds = given.is_none_or(|given| given == PhcMark::of(&self.password_phc));
        if holds { Ok(()) } else { Err(Refusal::SessionOver) }
    }
}

/// A fingerprint of a password hash. Verifying a password is slow and the password may change meanwhile, so a command
/// carries this fingerprint to identify the hash that was verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PhcMark(pub u64);

impl PhcMark {
    /// Computes the fingerprint of a password hash that is given in the PHC string format.
    pub fn of(phc: &str) -> PhcMark {
        PhcMark(xxh3_64(phc.as_bytes()))
    }
}

/// One sign-in of a user, which the client keeps alive with its refresh token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SessionRow {
    /// The session's id.
    pub session: u64,
    /// Hash of the current refresh secret.
    pub refresh_hash: [u8; 32],
    /// Hash of the previous refresh secret. A client that lost the response to its refresh presents that secret again.
    pub previous_hash: [u8; 32],
    /// The session's expiry time.
    pub expires: TimeMs,
    /// The log time at which the refresh secret was last exchanged, or 0 if never.
    pub rotated: TimeMs,
}

impl SessionRow {
    /// After a token refresh, how long a retry with the old secret is certainly the same client's. Below format level 8,
    /// a later retry ends the session.
    pub const REPEAT_MS: u64 = 30_000;
    /// Lifetime of a session that is not refreshed. It is long enough that a user who is away for a month stays signed
    /// in.
    #[doc(hidden)]
    pub const LIFETIME_MS: u64 = 30 * 24 * 3600 * 1000;

    /// When the session was opened or last refreshed.
    #[doc(hidden)]
    pub fn refreshed(&self) -> TimeMs {
        TimeMs(self.expires.0.saturating_sub(SessionRow::LIFETIME_MS))
    }
}

/// Whether this is a valid user id: nonzero, and small enough that two fit in a conversation id.
pub(crate) fn is_valid_user_id(user: UserId) -> bool {
    (1..ConversationId::ID_LIMIT).contains(&user.0)
}
