//! The identity of a request's caller. A handler knows nothing else about the connection.

use logstore::id::{ConnectionId, UserId};

use crate::auth::{Claims, Role};

/// A gateway sends this body with `account.sessions` to ask only whether a caller is still signed in. Every connection
/// repeats this check, so a core node answers it from its local replica. The body is a single protobuf field that is
/// not in the schema, so older core nodes skip the field.
pub(crate) const SESSION_CHECK_BODY: &[u8] = &[0x78, 0x01];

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
    /// The connection the request arrived on, or 0 if there is none.
    pub connection: ConnectionId,
}

impl Caller {
    /// An unauthenticated caller.
    pub const NOBODY: Caller =
        Caller { user: UserId(0), role: Role::User, session: 0, sign_outs: 0, connection: ConnectionId(0) };

    /// Creates a `Caller` for the identity in a token's claims. It is not tied to a connection.
    pub fn of(claims: &Claims) -> Caller {
        let Claims { user, role, session, sign_outs, .. } = *claims;
        Caller { user, role, session, sign_outs, ..Caller::NOBODY }
    }
}
