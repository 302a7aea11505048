//! Token verification, using only public keys.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fanout::service::RefreshToken;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use logstore::id::{TimeMs, UserId};
use sequencer::state::Credential;
use skein_protocol::limits::TOKEN_BYTES_MAX;
use skein_protocol::scope::{Scope, Scopes};
use skein_protocol::service_scope::ServiceScope;
use xxhash_rust::xxh3::xxh3_64;

use super::access::{Claims, Role};
use super::claims::{AUDIENCE, ISSUER, Purpose, SERVICE_SUBJECT, TokenClaims};
use super::key::key_id;

/// Allowed clock skew between a token's issuer and its verifier.
pub(super) const CLOCK_SKEW_SECONDS_MAX: u64 = 5;

/// The token types that authenticate a caller.
const CALLER_TOKEN_TYPES: &[Purpose] = &[Purpose::Access, Purpose::Admin];

/// The trusted Ed25519 public keys. Contains no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublicKeys {
    /// Keys for user tokens.
    pub token: Vec<[u8; 32]>,
    /// The public keys that verify admin tokens.
    pub admin: Vec<[u8; 32]>,
}

/// The contents of a verified refresh token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefreshBearer {
    /// The account.
    pub user: UserId,
    /// The session.
    pub session: u64,
    /// The refresh secret of the session.
    pub secret: [u8; 32],
}

/// The token is invalid. Deliberately gives no details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the token is missing, expired, or was not issued by this server")]
pub struct TokenError;

/// The set of keys that verify token signatures.
#[derive(Clone)]
pub struct VerifyingRing {
    token_keys: Vec<TrustedKey>,
    admin_keys: Vec<TrustedKey>,
    validation: Validation,
    /// The epoch that users' tokens must have, if any. A standalone gateway leaves that check to the core nodes.
    pub(super) epoch: Option<u32>,
}

impl VerifyingRing {
    /// Creates a verifier that trusts these public keys.
    pub fn new(keys: &PublicKeys) -> VerifyingRing {
        let ring = |keys: &[[u8; 32]]| keys.iter().map(TrustedKey::new).collect();
        VerifyingRing {
            token_keys: ring(&keys.token),
            admin_keys: ring(&keys.admin),
            validation: jwt_validation_rules(),
            epoch: None,
        }
    }

    /// Verifies an access or admin token and returns its claims.
    pub fn verify_access(&self, token: &str, now: TimeMs) -> Result<Claims, TokenError> {
        let (purpose, claims) = self.verify(token, now, CALLER_TOKEN_TYPES)?;
        caller_claims(purpose, claims)
    }

    /// Parses an access or admin token without verifying its signature. The caller must have the token verified before
    /// trusting the claims.
    pub fn read_access(&self, token: &str, now: TimeMs) -> Result<Claims, TokenError> {
        let (purpose, _) = self.find_verifying_key(token, CALLER_TOKEN_TYPES)?;
        let claims: TokenClaims = jsonwebtoken::dangerous::insecure_decode_claims(token).map_err(|_| TokenError)?;
        check_times(&claims, now)?;
        caller_claims(purpose, claims)
    }

    /// Verifies a refresh token and returns its contents.
    pub fn verify_refresh(&self, token: &str, now: TimeMs) -> Result<RefreshBearer, TokenError> {
        match self.read_refresh(token, now)? {
            RefreshToken { user, session, secret, expired_after_ms: None, .. } => {
                Ok(RefreshBearer { user, session, secret })
            }
            _ => Err(TokenError),
        }
    }

    /// Verifies a refresh token as of the time it was issued, and notes whether it has expired since.
    pub(super) fn read_refresh(&self, token: &str, now: TimeMs) -> Result<RefreshToken, TokenError> {
        let (_, claims) = self.verify(token, now, &[Purpose::Refresh])?;
        let secret = URL_SAFE_NO_PAD.decode(claims.secret.as_deref().unwrap_or_default()).map_err(|_| TokenError)?;
        Ok(RefreshToken {
            user: user_from_claims(&claims)?,
            session: session_from_claims(&claims).ok_or(TokenError)?,
            secret: secret.try_into().map_err(|_| TokenError)?,
            branch: claims.branch.unwrap_or(0),
            expired_after_ms: is_expired(&claims, now).then(|| claims.exp.saturating_sub(claims.iat) * 1000),
            issued: TimeMs(claims.iat.saturating_mul(1000)),
            signed_in: TimeMs(claims.auth_time.unwrap_or(0).saturating_mul(1000)),
        })
    }

    /// Checks length, type, key, signature, issuer and audience, epoch and times, in that order, stopping at the first
    /// failure.
    fn verify(&self, token: &str, now: TimeMs, purposes: &[Purpose]) -> Result<(Purpose, TokenClaims), TokenError> {
        let (purpose, key) = self.find_verifying_key(token, purposes)?;
        let token = jsonwebtoken::decode::<TokenClaims>(token, &key.key, &self.validation).map_err(|_| TokenError)?;
        if purpose != Purpose::Admin && self.epoch.is_some() && token.claims.epoch != self.epoch {
            return Err(TokenError);
        }
        // A refresh token may have been issued while the clock was ahead. Its session decides whether it is still valid.
        let now = if purpose == Purpose::Refresh { TimeMs(token.claims.iat.saturating_mul(1000)) } else { now };
        check_times(&token.claims, now)?;
        Ok((purpose, token.claims))
    }

    /// Returns a token's type and the key that must have signed it.
    fn find_verifying_key(&self, token: &str, purposes: &[Purpose]) -> Result<(Purpose, &TrustedKey), TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError);
        }
        let header = jsonwebtoken::decode_header(token).map_err(|_| TokenError)?;
        let typ = header.typ.as_deref().unwrap_or_default();
        let purpose = *purposes.iter().find(|purpose| purpose.typ() == typ).ok_or(TokenError)?;
        let keys = if purpose == Purpose::Admin { &self.admin_keys } else { &self.token_keys };
        let kid = header.kid.as_deref().unwrap_or_default();
        let key = keys.iter().find(|key| key.id == kid).ok_or(TokenError)?;
        Ok((purpose, key))
    }
}

/// Converts JWT claims to the caller's identity.
fn caller_claims(purpose: Purpose, claims: TokenClaims) -> Result<Claims, TokenError> {
    let (user, role) = match purpose {
        Purpose::Admin => (UserId(0), Role::Admin),
        _ if claims.sub == SERVICE_SUBJECT => {
            let names = claims.scope.as_deref().unwrap_or_default().split_whitespace();
            (UserId(0), Role::Service(names.filter_map(ServiceScope::from_name).collect()))
        }
        _ => (user_from_claims(&claims)?, role_from_claims(&claims)),
    };
    let session = session_from_claims(&claims).unwrap_or(0);
    let (sign_outs, expires) = (claims.sign_outs.unwrap_or(0), TimeMs(claims.exp * 1000));
    let is_minted = role == Role::User && session == 0;
    let minted = if is_minted { Credential::minted_id(expires, xxh3_64(claims.jti.as_bytes())) } else { 0 };
    let minter = claims.minter.unwrap_or(0);
    let signed_in = if is_minted { claims.iat } else { claims.auth_time.unwrap_or(0) };
    let signed_in = TimeMs(signed_in.saturating_mul(1000));
    Ok(Claims { user, role, session, sign_outs, minted, minter, signed_in, expires, name: claims.name })
}

fn is_expired(claims: &TokenClaims, now: TimeMs) -> bool {
    now.0 / 1000 >= claims.exp.saturating_add(CLOCK_SKEW_SECONDS_MAX)
}

fn check_times(claims: &TokenClaims, now: TimeMs) -> Result<(), TokenError> {
    let begun = claims.iat.max(claims.nbf.unwrap_or(0)) <= now.0 / 1000 + CLOCK_SKEW_SECONDS_MAX;
    // Reject a token whose `exp` would overflow when converted to milliseconds. Also reject one without an id, because
    // it could not be distinguished from other tokens.
    let sane = claims.exp <= u64::MAX / 1000 && !claims.jti.is_empty();
    if begun && !is_expired(claims, now) && sane { Ok(()) } else { Err(TokenError) }
}

/// Returns the role that a token's claims grant. Unknown permission scopes are ignored, because they come from a newer
/// version of Skein.
fn role_from_claims(claims: &TokenClaims) -> Role {
    let known = |scope: &&str| Scope::ALL.iter().any(|known| known.name() == *scope);
    match claims.scope.as_deref() {
        Some(scopes) => Role::Bot(Scopes::named(scopes.split_whitespace().filter(known)).unwrap_or_default()),
        None => claims.acting_key.as_deref().and_then(|key| key.parse().ok()).map_or(Role::User, Role::ActAs),
    }
}

fn session_from_claims(claims: &TokenClaims) -> Option<u64> {
    claims.session.as_deref()?.parse().ok()
}

fn user_from_claims(claims: &TokenClaims) -> Result<UserId, TokenError> {
    claims.sub.parse().ok().filter(|id| *id != 0).map(UserId).ok_or(TokenError)
}

/// The checks that the JWT library performs: signature, issuer and audience. This module checks the times itself,
/// because the caller supplies the current time.
fn jwt_validation_rules() -> Validation {
    let mut validation = Validation::new(Algorithm::EdDSA);
    validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    validation.set_issuer(&[ISSUER]);
    validation.set_audience(&[AUDIENCE]);
    validation.validate_exp = false;
    validation.validate_nbf = false;
    validation
}

/// The public half of a key, which verifies tokens.
#[derive(Clone)]
struct TrustedKey {
    id: String,
    key: DecodingKey,
}

impl TrustedKey {
    fn new(public: &[u8; 32]) -> TrustedKey {
        TrustedKey { id: key_id(public), key: DecodingKey::from_ed_der(public) }
    }
}
