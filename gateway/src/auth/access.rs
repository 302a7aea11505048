//! The interfaces through which the gateway uses authentication tokens. The `auth/` module implements them.

use bytes::Bytes;
use fanout::service::{KeyGrant, Named, RefreshToken, SessionGrant};
use fanout::{Code, RequestError};
use logstore::id::{TimeMs, UserId};
use skein_protocol::operation::{Operation, Who};
use skein_protocol::scope::Scopes;
use skein_protocol::service_scope::ServiceScopes;

use super::verifying::PublicKeys;

/// The role that a token grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// An ordinary user, acting on their own account.
    User,
    /// A program acting as a bot, limited to its key's scopes.
    Bot(Scopes),
    /// An administrator of the node.
    Admin,
    /// The caller is an application's backend server, and may do only what its service key's scopes allow.
    Service(ServiceScopes),
    /// A service key, identified by its number, that acts as a user. It has exactly that user's permissions.
    #[doc(hidden)]
    ActAs(u64),
}

impl Role {
    /// Checks that this role may request an operation. Operations open to anybody are always allowed.
    pub fn check(self, operation: Operation) -> Result<(), RequestError> {
        match self {
            Role::Admin => Ok(()),
            Role::Service(scopes) => scopes.check(operation),
            _ if operation.about().who == Who::Admin => {
                let alternative = match operation.service_scope() {
                    Some(_) => ", or a service key without Skein-Act-As",
                    None => "",
                };
                let message = format!("{} needs an administrator's token{alternative}", operation.name());
                Err(RequestError::new(Code::Forbidden, message))
            }
            Role::Bot(scopes) => scopes.check(operation),
            Role::User | Role::ActAs(_) => Ok(()),
        }
    }
}

/// The claims of a verified access token. They may also come from a token proof, which a core node issues to confirm
/// that it has verified the token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// The user.
    pub user: UserId,
    /// The account's name. Empty if the caller presented only a proof that its token was verified earlier, because such
    /// a proof omits the name.
    pub name: String,
    /// The token's role.
    pub role: Role,
    /// The token's session id, or the number of the bot's API key or the service key. 0 for a token minted by an
    /// administrator.
    pub session: u64,
    /// For a token without a session: how many times the account had been signed out of all devices when the token was
    /// issued.
    pub sign_outs: u64,
    /// The id of a minted token, by which it can be signed out alone. 0 for other tokens.
    #[doc(hidden)]
    pub minted: u64,
    /// Identifies the administrator or the service key that minted the token. 0 if the token does not say.
    #[doc(hidden)]
    pub minter: u32,
    /// When the token's session began, or when a token without a session was minted. 0 if the token does not say.
    #[doc(hidden)]
    pub signed_in: TimeMs,
    /// Expiry time. A connection is closed when its token expires.
    pub expires: TimeMs,
}

/// Tokens handed to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issued {
    /// The user.
    pub user: UserId,
    /// The account's name.
    pub name: String,
    /// The token to send in `hello`.
    pub access_token: String,
    /// The token for obtaining the next pair of tokens. Empty if the tokens cannot be refreshed.
    pub refresh_token: String,
    /// When the access token expires.
    pub access_expires: TimeMs,
}

/// Verifies tokens, which is all that a gateway needs. No method blocks, but a verification may take about 100 µs.
pub trait Verifier: Send + Sync + 'static {
    /// Returns an access token's claims if it is authentic and has not expired.
    fn verify(&self, token: &str, now: TimeMs) -> Result<Claims, RequestError>;

    /// Returns a token's claims, possibly without checking its signature. The caller must not trust the claims until
    /// the token has been verified elsewhere.
    fn read(&self, token: &str, now: TimeMs) -> Result<Claims, RequestError> {
        self.verify(token, now)
    }
}

/// Issues tokens and verifies refresh tokens. No method blocks.
pub trait Tokens: Verifier {
    /// The keys that a gateway needs to verify tokens.
    fn public_keys(&self) -> PublicKeys;

    /// Verifies the credential that a standalone gateway presents for a user: an access token, or a proof that the
    /// token was verified earlier. For a token, also returns such a proof. A node that accepts a token also accepts the
    /// proof for it.
    fn verify_proof(&self, proof: &[u8], now: TimeMs) -> Result<(Claims, Option<Bytes>), RequestError>;

    /// Like [`Tokens::verify_proof`], but returns only proofs that nodes below format level 8 accept.
    #[doc(hidden)]
    fn verify_proof_below_level_8(&self, proof: &[u8], now: TimeMs) -> Result<(Claims, Option<Bytes>), RequestError> {
        self.verify_proof(proof, now)
    }

    /// Issues the tokens for a new or renewed session.
    fn issue(&self, grant: &SessionGrant, now: TimeMs) -> Issued;

    /// Issues an access token for a bot's API key. It is long-lived, because the key's validity is checked whenever the
    /// token is presented.
    fn for_key(&self, grant: &KeyGrant, now: TimeMs) -> Issued;

    /// Verifies a refresh token and returns its user, session and secret. The account service, not this method, decides
    /// whether the token can still renew the session.
    fn verify_refresh(&self, token: &str, now: TimeMs) -> Result<(UserId, u64, [u8; 32]), RequestError>;

    /// Like [`Tokens::verify_refresh`], but may also return an expired token, marked as such.
    #[doc(hidden)]
    fn read_refresh(&self, token: &str, now: TimeMs) -> Result<RefreshToken, RequestError> {
        self.verify_refresh(token, now).map(|(user, session, secret)| RefreshToken::new(user, session, secret))
    }

    /// Issues an access token without a session, at an administrator's request.
    fn mint(&self, account: &Named, lifetime_ms: u64, now: TimeMs) -> Issued;

    /// Like [`Tokens::mint`], with a value for [`Claims::minter`]. The default implementation omits it.
    #[doc(hidden)]
    fn mint_as(&self, _minter: u32, account: &Named, lifetime_ms: u64, now: TimeMs) -> Issued {
        self.mint(account, lifetime_ms, now)
    }

    /// Issues an access token with the scopes of a service key. The default implementation refuses all service keys.
    fn for_service(&self, _scopes: ServiceScopes, _lifetime_ms: u64, _now: TimeMs) -> Result<Issued, RequestError> {
        Err(RequestError::new(Code::Unauthenticated, "this node does not accept service keys"))
    }

    /// Like [`Tokens::for_service`], but the token's session is `key`, a number that identifies the service key for the
    /// audit log. The default implementation omits the number.
    fn for_service_key(
        &self,
        _key: u64,
        scopes: ServiceScopes,
        lifetime_ms: u64,
        now: TimeMs,
    ) -> Result<Issued, RequestError> {
        self.for_service(scopes, lifetime_ms, now)
    }

    /// Like [`Tokens::mint`], for the service key with the number `key` acting as the user. The default implementation
    /// omits the number, so the token's requests are not audited.
    #[doc(hidden)]
    fn for_acting_key(&self, _key: u64, account: &Named, lifetime_ms: u64, now: TimeMs) -> Issued {
        self.mint(account, lifetime_ms, now)
    }
}
