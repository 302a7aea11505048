//! The identity of a request's caller. A handler knows nothing else about the connection.

use logstore::id::{ConnectionId, UserId};
use sequencer::state::Credential;

use crate::auth::{Claims, Role};

/// The identity of the caller who made a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The id of the caller's account. It is 0 before the `hello` handshake.
    pub user: UserId,
    /// The token's role.
    pub role: Role,
    /// The id of the sign-in session that the caller's token belongs to, or 0 if it belongs to none.
    pub session: u64,
    /// The account's count of "sign out of all devices" actions at the time the token was issued. Used only for tokens
    /// without a session.
    pub sign_outs: u64,
    /// The id of the caller's token if it was minted, otherwise 0.
    pub minted: u64,
    /// Identifies the administrator or the service key that minted the caller's token. 0 if the token does not say.
    pub minter: u32,
    /// The connection the request arrived on, or 0 if there is none.
    pub connection: ConnectionId,
}

impl Caller {
    /// An unauthenticated caller.
    pub const NOBODY: Caller = Caller {
        user: UserId(0),
        role: Role::User,
        session: 0,
        sign_outs: 0,
        minted: 0,
        minter: 0,
        connection: ConnectionId(0),
    };

    /// Creates a `Caller` for the identity in a token's claims. It is not tied to a connection.
    pub fn of(claims: &Claims) -> Caller {
        let Claims { user, role, session, sign_outs, minted, minter, .. } = *claims;
        Caller { user, role, session, sign_outs, minted, minter, ..Caller::NOBODY }
    }

    /// The identity of the caller's token.
    pub fn credential(self) -> Credential {
        match self.session {
            0 => Credential::Minted { token: self.minted, sign_outs: self.sign_outs },
            session => Credential::Session(session),
        }
    }
}
