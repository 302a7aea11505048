//! Users and their tokens.

use skein_ids::{TimeMs, UserId};
use skein_protocol::proto;

/// An account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user's id.
    pub id: UserId,
    /// The account name.
    pub name: String,
}

impl From<proto::UserRef> for User {
    fn from(user: proto::UserRef) -> User {
        User { id: UserId(user.user), name: user.name }
    }
}

/// The tokens that a user receives on signing in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tokens {
    /// The signed-in user.
    pub user: User,
    /// The token to send in `hello`.
    pub access_token: String,
    /// Single-use token for obtaining the next pair of access and refresh tokens. Empty if the tokens cannot be
    /// refreshed.
    pub refresh_token: String,
    /// When the access token expires.
    pub access_expires: TimeMs,
}

impl From<proto::Tokens> for Tokens {
    fn from(tokens: proto::Tokens) -> Tokens {
        Tokens {
            user: User { id: UserId(tokens.user), name: tokens.name },
            access_token: tokens.access_token,
            refresh_token: tokens.refresh_token,
            access_expires: TimeMs(tokens.access_expires_ms),
        }
    }
}
