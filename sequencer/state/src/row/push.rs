//! The state rows that store devices' push notification tokens.

use std::fmt;
use std::hash::{Hash, Hasher};

use logstore::id::{ConversationId, TimeMs, UserId};
use skein_model::FIXED_LIMITS;

use crate::row::{AccountStatus, SessionUse, UserRow};

impl Token {
    /// Ends the provider's name in a VoIP token. No configured name has a dot, and it is refused below format level 11.
    #[doc(hidden)]
    pub const VOIP_SUFFIX: &str = ".voip";

    /// Whether this is an iPhone's second token, which only rings.
    #[doc(hidden)]
    pub fn is_voip(&self) -> bool {
        self.provider.ends_with(Token::VOIP_SUFFIX)
    }
}

/// A device registered for push notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushToken {
    /// The user to whom the device belongs.
    pub user: UserId,
    /// The device's address at its push provider.
    pub token: Token,
    /// When the device was registered, by the log timestamps of the shard that holds the user's account.
    pub since: TimeMs,
    /// The session that registered the device, or 0 for none. Set only on the shard that stores the user's account.
    pub session: u64,
    /// A device id, stable per installation. Set only on the shard that stores the user's account.
    pub device: String,
    /// The service key that registered the device, or that minted the token which did, or 0 for none. The registration
    /// ends with that key's tokens. Set only on the shard that stores the user's account, from format level 12.
    pub minter: u32,
}

/// A token without a `minter` hashes as it does in releases that lack the field.
impl Hash for PushToken {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let PushToken { user, token, since, session, device, minter } = self;
        (user, token, since, session, device).hash(hasher);
        if *minter != 0 {
            minter.hash(hasher);
        }
    }
}

/// A list of push notification tokens that are stored under one row key, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PushTokensRow(pub Vec<PushToken>);

impl PushTokensRow {
    /// Maximum number of push tokens per row, which is more than any user has phones. Above the limit, the least
    /// recently used token is evicted. This row type is also used for the reverse lookup, from a token to its user. Such a row holds
    /// several tokens only after a rare hash collision.
    pub const MAX: usize = FIXED_LIMITS.woken_devices;

    /// The key of the row that maps a push token to its user. The key is a hash of the token in the form of a
    /// conversation id, so it is assigned to a shard as a conversation is.
    pub fn place(token: &Token) -> ConversationId {
        let mut hash = xxhash_rust::xxh3::Xxh3::new();
        hash.update(token.provider.as_bytes());
        hash.update(&[0]);
        hash.update(token.token.as_bytes());
        ConversationId::group(hash.digest() & (ConversationId::ID_LIMIT - 1))
    }

    /// Removes and returns the push tokens for which the predicate `goes` returns true.
    pub(crate) fn take(&mut self, goes: impl Fn(&PushToken) -> bool) -> Vec<PushToken> {
        let (gone, kept) = std::mem::take(&mut self.0).into_iter().partition(goes);
        self.0 = kept;
        gone
    }

    /// If the row is full, removes and returns the token of the device that was used least recently.
    pub(crate) fn make_room(&mut self, user: &UserRow, now: TimeMs) -> Option<PushToken> {
        let rank = |at: &usize| {
            let token = &self.0[*at];
            let used = user.last_use_of(token.session).unwrap_or_default().max(token.since);
            (self.is_in_use(*at, user, now), used, token.since)
        };
        let unused = (self.0.len() >= Self::MAX).then(|| (0..self.0.len()).min_by_key(rank))??;
        Some(self.0.remove(unused))
    }

    /// Whether a token's device may be connected now, although its last recorded use is older than other registrations.
    /// Of a session's tokens, the device's is the one with its name, or else the newest.
    fn is_in_use(&self, at: usize, user: &UserRow, now: TimeMs) -> bool {
        let token = &self.0[at];
        let Some(session) = user.session_use(token.session).filter(|known| known.device.is_named()) else {
            return false;
        };
        let used = user.last_use_of(token.session).unwrap_or_default();
        let is_newest = self.0[at + 1..].iter().all(|later| later.session != token.session);
        now.0.saturating_sub(used.0) < 2 * SessionUse::INTERVAL_MS && (token.device == session.device.name || is_newest)
    }

    /// Adds a token, and returns those evicted to make room.
    pub(crate) fn add(&mut self, token: PushToken) -> Vec<PushToken> {
        let over = (self.0.len() + 1).saturating_sub(Self::MAX);
        let gone = self.0.drain(..over).collect();
        self.0.push(token);
        gone
    }
}

impl PushToken {
    /// Whether the device with this push token is still signed in.
    pub fn is_awake(&self, user: &UserRow, now: TimeMs) -> bool {
        let is_open = || user.sessions.iter().any(|open| open.session == self.session && open.expires > now);
        user.person().standing == AccountStatus::Good
            && (self.session == 0 || is_open() || user.notifies_minted(self.session, now))
    }
}

/// A device's address at a push provider.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Token {
    /// The name of the push notification provider, as given in the configuration.
    pub provider: String,
    /// The provider's token for the device.
    pub token: String,
}

/// The debug output shows only the push provider, because the token is confidential.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("provider", &self.provider).finish_non_exhaustive()
    }
}
