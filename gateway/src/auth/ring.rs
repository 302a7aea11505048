//! Signs tokens.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use ed25519_dalek::pkcs8::EncodePrivateKey;
use fanout::service::{KeyGrant, Named, RefreshToken, SessionGrant};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use logstore::id::{TimeMs, UserId};
use skein_protocol::scope::Scopes;
use skein_protocol::service_scope::ServiceScopes;

use super::access::Claims;
use super::claims::{AUDIENCE, ISSUER, Purpose, SERVICE_SUBJECT, TokenClaims};
use super::key::{KeyError, KeyFile};
use super::token_proof::{ProofKeys, TOKEN_PROOF_BYTES};
use super::verifying::{PublicKeys, RefreshBearer, TokenError, VerifyingRing};

/// A node's keys for signing and verifying tokens.
#[derive(Clone)]
pub struct KeyRing {
    signer: Signer,
    public: PublicKeys,
    verifying: VerifyingRing,
    passes: ProofKeys,
}

impl KeyRing {
    /// Creates a key ring that signs with `token_key`. It also accepts tokens signed by `retired`, and admin tokens
    /// signed by `admin_key`.
    pub fn new(token_key: &KeyFile, retired: Option<&KeyFile>, admin_key: &KeyFile) -> Result<KeyRing, KeyError> {
        let public = |file: &KeyFile| file.key.verifying_key().to_bytes();
        let token_keys = || std::iter::once(token_key).chain(retired);
        let public = PublicKeys { token: token_keys().map(public).collect(), admin: vec![public(admin_key)] };
        Ok(KeyRing {
            signer: Signer::new(token_key)?,
            verifying: VerifyingRing::new(&public),
            public,
            passes: ProofKeys::derive_from(token_keys(), admin_key),
        })
    }

    /// Puts `epoch` into all tokens from now on. If there is one, tokens without it are refused.
    pub(super) fn with_epoch(mut self, epoch: Option<u32>) -> KeyRing {
        (self.signer.epoch, self.verifying.epoch) = (epoch, epoch);
        self
    }

    pub(super) fn epoch(&self) -> Option<u32> {
        self.signer.epoch
    }

    /// The public keys needed to verify this ring's tokens.
    pub fn public(&self) -> &PublicKeys {
        &self.public
    }

    /// Verifies an access or admin token and returns its claims.
    pub fn verify_access(&self, token: &str, now: TimeMs) -> Result<Claims, TokenError> {
        self.verifying.verify_access(token, now)
    }

    /// Verifies a credential and returns its claims. The credential is an access token, an admin token, or a short
    /// proof that a token was verified earlier. For a token, also returns such a proof, which can later be presented
    /// instead of the token.
    pub fn verify_proof(&self, proof: &[u8], now: TimeMs) -> Result<(Claims, Option<Bytes>), TokenError> {
        self.verify_and_prove(proof, now, true)
    }

    /// Like `verify_proof`. Without `with_minted_id`, a new proof omits the id of a minted token.
    pub(super) fn verify_and_prove(
        &self,
        proof: &[u8],
        now: TimeMs,
        with_minted_id: bool,
    ) -> Result<(Claims, Option<Bytes>), TokenError> {
        if proof.len() == TOKEN_PROOF_BYTES {
            return Ok((self.passes.read(proof, now)?, None));
        }
        let claims = self.verify_access(std::str::from_utf8(proof).map_err(|_| TokenError)?, now)?;
        let signed_by = jsonwebtoken::decode_header(proof).ok().and_then(|header| header.kid);
        let pass = signed_by.and_then(|key| self.passes.issue(&key, &claims, with_minted_id));
        Ok((claims, pass))
    }

    /// Verifies a refresh token and returns its contents.
    pub fn verify_refresh(&self, token: &str, now: TimeMs) -> Result<RefreshBearer, TokenError> {
        self.verifying.verify_refresh(token, now)
    }

    /// Verifies a refresh token's signature and returns its contents, even if it has expired.
    pub(super) fn read_refresh(&self, token: &str, now: TimeMs) -> Result<RefreshToken, TokenError> {
        self.verifying.read_refresh(token, now)
    }

    /// Issues an access token for a user, optionally bound to a session.
    pub fn issue_access(&self, user: UserId, name: &str, session: Option<u64>, now: TimeMs, expires: TimeMs) -> String {
        let session = session.map(|session| session.to_string());
        let subject = TokenSubject { sub: user.to_string(), name: name.into(), session, ..TokenSubject::default() };
        self.signer.sign(Purpose::Access, subject, now, expires)
    }

    /// Issues an access token that belongs to an account but not to any session.
    pub fn issue_minted(&self, account: &Named, now: TimeMs, expires: TimeMs) -> String {
        self.issue_without_session(account, TokenSubject::default(), now, expires)
    }

    /// Like `issue_minted`, with the further claims in `subject`.
    pub(super) fn issue_without_session(
        &self,
        account: &Named,
        subject: TokenSubject,
        now: TimeMs,
        expires: TimeMs,
    ) -> String {
        let (sub, name) = (account.user.to_string(), account.name.clone());
        let sign_outs = Some(account.sign_outs).filter(|count| *count > 0);
        self.signer.sign(Purpose::Access, TokenSubject { sub, name, sign_outs, ..subject }, now, expires)
    }

    /// Issues an access token to a caller that presented a bot's API key.
    pub fn issue_for_key(&self, grant: &KeyGrant, now: TimeMs, expires: TimeMs) -> String {
        let subject = TokenSubject {
            sub: grant.user.to_string(),
            name: grant.name.clone(),
            session: Some(grant.key.to_string()),
            scope: Some(Scopes::from_bits(grant.scopes).names().collect::<Vec<_>>().join(" ")),
            ..TokenSubject::default()
        };
        self.signer.sign(Purpose::Access, subject, now, expires)
    }

    /// Issues an access token to a gateway that presented a service key with these scopes.
    pub fn issue_for_service(&self, scopes: ServiceScopes, now: TimeMs, expires: TimeMs) -> String {
        self.issue_for_service_key(None, scopes, now, expires)
    }

    /// Like `issue_for_service`, but also stores the service key's identifying number in the token's session claim.
    pub(super) fn issue_for_service_key(
        &self,
        key: Option<u64>,
        scopes: ServiceScopes,
        now: TimeMs,
        expires: TimeMs,
    ) -> String {
        let scope = Some(scopes.names().collect::<Vec<_>>().join(" "));
        let session = key.map(|key| key.to_string());
        let subject = TokenSubject { sub: SERVICE_SUBJECT.into(), scope, session, ..TokenSubject::default() };
        self.signer.sign(Purpose::Access, subject, now, expires)
    }

    /// Issues a refresh token for a session.
    pub fn issue_refresh(&self, bearer: &RefreshBearer, now: TimeMs, expires: TimeMs) -> String {
        self.signer.sign(Purpose::Refresh, TokenSubject::of_refresh(bearer), now, expires)
    }

    /// Issues the access token for a session that was opened or refreshed.
    pub(super) fn issue_granted_access(&self, grant: &SessionGrant, now: TimeMs, expires: TimeMs) -> String {
        let subject = TokenSubject {
            sub: grant.user.to_string(),
            name: grant.name.clone(),
            session: Some(grant.session.to_string()),
            signed_in: grant.signed_in,
            ..TokenSubject::default()
        };
        self.signer.sign(Purpose::Access, subject, now, expires)
    }

    /// Issues the refresh token for a session that was opened or refreshed.
    pub(super) fn issue_granted_refresh(&self, grant: &SessionGrant, now: TimeMs, expires: TimeMs) -> String {
        let SessionGrant { user, session, secret, branch, signed_in, .. } = *grant;
        let branch = Some(branch).filter(|branch| *branch != 0);
        let subject = TokenSubject::of_refresh(&RefreshBearer { user, session, secret });
        self.signer.sign(Purpose::Refresh, TokenSubject { branch, signed_in, ..subject }, now, expires)
    }
}

/// The claims that describe a token's subject.
#[derive(Default)]
pub(super) struct TokenSubject {
    pub sub: String,
    pub name: String,
    pub session: Option<String>,
    pub sign_outs: Option<u64>,
    pub scope: Option<String>,
    pub acting_key: Option<String>,
    pub minter: Option<u32>,
    pub secret: Option<String>,
    pub branch: Option<u64>,
    pub signed_in: TimeMs,
}

impl TokenSubject {
    fn of_refresh(bearer: &RefreshBearer) -> TokenSubject {
        TokenSubject {
            sub: bearer.user.to_string(),
            session: Some(bearer.session.to_string()),
            secret: Some(URL_SAFE_NO_PAD.encode(bearer.secret)),
            ..TokenSubject::default()
        }
    }
}

/// The private half of a key, which signs tokens.
#[derive(Clone)]
pub(super) struct Signer {
    id: String,
    key: EncodingKey,
    epoch: Option<u32>,
}

impl Signer {
    pub fn new(file: &KeyFile) -> Result<Signer, KeyError> {
        let der = file.key.to_pkcs8_der().map_err(|_| KeyError::NotAKey { path: file.path().into() })?;
        Ok(Signer { id: file.id(), key: EncodingKey::from_ed_der(der.as_bytes()), epoch: None })
    }

    pub fn sign(&self, purpose: Purpose, subject: TokenSubject, now: TimeMs, expires: TimeMs) -> String {
        let header =
            Header { typ: Some(purpose.typ().into()), kid: Some(self.id.clone()), ..Header::new(Algorithm::EdDSA) };
        let claims = TokenClaims {
            iss: ISSUER.into(),
            aud: AUDIENCE.into(),
            sub: subject.sub,
            exp: expires.0 / 1000,
            iat: now.0 / 1000,
            nbf: None,
            jti: uuid::Uuid::now_v7().to_string(),
            name: subject.name,
            session: subject.session,
            sign_outs: subject.sign_outs,
            scope: subject.scope,
            acting_key: subject.acting_key,
            minter: subject.minter,
            epoch: self.epoch,
            secret: subject.secret,
            branch: subject.branch,
            auth_time: Some(subject.signed_in.0 / 1000).filter(|seconds| *seconds != 0),
        };
        jsonwebtoken::encode(&header, &claims, &self.key).expect("Ed25519 signing cannot fail")
    }
}

#[cfg(test)]
mod tests;
