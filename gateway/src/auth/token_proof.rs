//! Verified-token proofs ("passes" in `core.proto`), used in place of the token between a gateway and its core nodes.
//!
//! A core node issues a proof after verifying a token. Checking a proof needs no signature verification, which matters
//! when a million connections move from one core node to another.
//!
//! ```text
//!  | role u8 | user u64 | session u64 | sign_outs u64 | expires u64 | tag 16 bytes |      big-endian
//!
//!  role: 0 a user, 1 an administrator, 64 to 127 a backend and 128 and more a bot, with the scopes of its key;
//!        from format level 8, 2 a user with a minted token, whose id is in place of the session,
//!        and whose minter is in the high 32 bits of sign_outs
//! ```
//!
//! Invariants: a proof carries the token's claims, except the account name, and expires with the token. The proof's
//! HMAC key is derived from the token's signing key. A core node therefore accepts the proof if and only if it accepts
//! the token.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use logstore::id::{TimeMs, UserId};
use ring::hmac;
use skein_protocol::scope::Scopes;
use skein_protocol::service_scope::ServiceScopes;

use super::access::{Claims, Role};
use super::key::{KeyFile, derived_key};
use super::verifying::{CLOCK_SKEW_SECONDS_MAX, TokenError};

/// Length of the claims in a token proof. The HMAC tag follows them.
const CLAIMS_BYTES: usize = 1 + 4 * size_of::<u64>();
/// Length of a token proof, which a core node issues to show that it has verified a token. A proof is too short to be
/// mistaken for a token, whose signature alone has 86 characters.
pub(crate) const TOKEN_PROOF_BYTES: usize = CLAIMS_BYTES + size_of::<u128>();

/// The role byte of a user with a minted token.
const MINTED_ROLE: u8 = 2;
/// The bit in a token proof's role byte that marks the token's holder as a bot.
const BOT_ROLE_BIT: u8 = 128;
/// The bit in a token proof's role byte that marks the caller as a backend (a holder of a service key). The lower bits
/// hold that key's scopes.
const SERVICE_ROLE_BIT: u8 = 64;

/// HMAC keys that issue and verify token proofs, one per token signing key.
#[derive(Clone)]
pub(super) struct ProofKeys(Vec<ProofKey>);

#[derive(Clone)]
struct ProofKey {
    /// The id of the signing key.
    id: String,
    /// Whether the signing key is the admin key rather than a user token key.
    of_admins: bool,
    key: hmac::Key,
}

impl ProofKeys {
    /// Derives the HMAC keys for token proofs from the user token keys and the admin key.
    pub(super) fn derive_from<'a>(token: impl Iterator<Item = &'a KeyFile>, admin: &KeyFile) -> ProofKeys {
        let of_users = token.map(|file| ProofKey::derive_from(file, false));
        ProofKeys(of_users.chain([ProofKey::derive_from(admin, true)]).collect())
    }

    /// Issues a proof that a token has been verified. `claims` are the token's claims, and `signed_by` is the id of the
    /// key that signed the token. Nodes below format level 8 accept no proof that is issued `with_minted_id`.
    pub(super) fn issue(&self, signed_by: &str, claims: &Claims, with_minted_id: bool) -> Option<Bytes> {
        let is_minted = with_minted_id && claims.minted != 0;
        let key = self.0.iter().find(|key| key.is_for_role(claims.role) && key.id == signed_by)?;
        let mut pass = BytesMut::with_capacity(TOKEN_PROOF_BYTES);
        pass.put_u8(match claims.role {
            Role::User if is_minted => MINTED_ROLE,
            Role::User => 0,
            Role::Admin => 1,
            // A service key's scopes that do not fit in the proof's role byte get no proof of verification. None is
            // needed, because such a token is used for only one request.
            Role::Service(scopes) if scopes.mask() >= u32::from(SERVICE_ROLE_BIT) => return None,
            // A proof has no room for the number of a key that acts as a user. That token also serves one request.
            Role::ActAs(_) => return None,
            Role::Service(scopes) => SERVICE_ROLE_BIT | scopes.bits(),
            Role::Bot(scopes) => BOT_ROLE_BIT | scopes.bits(),
        });
        let (session, sign_outs) = if is_minted {
            let sign_outs = u32::try_from(claims.sign_outs).ok()?;
            (claims.minted, (u64::from(claims.minter) << u32::BITS) | u64::from(sign_outs))
        } else {
            (claims.session, claims.sign_outs)
        };
        for said in [claims.user.0, session, sign_outs, claims.expires.0] {
            pass.put_u64(said);
        }
        let tag = key.hmac_tag(&pass);
        pass.put_u128(tag);
        Some(pass.freeze())
    }

    /// Returns a token proof's claims if the proof is authentic and has not expired.
    pub(super) fn read(&self, pass: &[u8], now: TimeMs) -> Result<Claims, TokenError> {
        if pass.len() != TOKEN_PROOF_BYTES {
            return Err(TokenError);
        }
        let (mut said, mut tag) = pass.split_at(CLAIMS_BYTES);
        let (whole, tag) = (said, tag.get_u128());
        let role_byte = said.get_u8();
        let role = match role_byte {
            0 | MINTED_ROLE => Role::User,
            1 => Role::Admin,
            bot if bot & BOT_ROLE_BIT != 0 => Role::Bot(Scopes::from_bits(u32::from(bot & !BOT_ROLE_BIT))),
            service @ SERVICE_ROLE_BIT.. => {
                Role::Service(ServiceScopes::from_bits(u32::from(service & !SERVICE_ROLE_BIT)))
            }
            _ => return Err(TokenError),
        };
        // Compare the HMAC tag as a single integer, so that timing does not reveal how much of it matched.
        let is_ours = self.0.iter().any(|key| key.is_for_role(role) && key.hmac_tag(whole) == tag);
        let [user, session, sign_outs, expires]: [u64; 4] = std::array::from_fn(|_| said.get_u64());
        let is_over = now.0 >= expires.saturating_add(CLOCK_SKEW_SECONDS_MAX * 1000);
        if !is_ours || is_over {
            return Err(TokenError);
        }
        let (user, name, signed_in, expires) = (UserId(user), String::new(), TimeMs(0), TimeMs(expires));
        let claims = Claims { user, name, role, session, sign_outs, minted: 0, minter: 0, signed_in, expires };
        if role_byte != MINTED_ROLE {
            return Ok(claims);
        }
        let (minter, sign_outs) = ((sign_outs >> u32::BITS) as u32, u64::from(sign_outs as u32));
        Ok(Claims { session: 0, minted: session, minter, sign_outs, ..claims })
    }
}

impl ProofKey {
    fn derive_from(file: &KeyFile, of_admins: bool) -> ProofKey {
        let key = derived_key(file.secret(), b"skein pass 1");
        ProofKey { id: file.id(), of_admins, key }
    }

    fn is_for_role(&self, role: Role) -> bool {
        self.of_admins == (role == Role::Admin)
    }

    /// Returns the first half of the HMAC of `said`, the bytes to authenticate. Half is long enough to be unguessable.
    fn hmac_tag(&self, said: &[u8]) -> u128 {
        let digest = hmac::sign(&self.key, said);
        let mut digest: &[u8] = digest.as_ref();
        digest.get_u128()
    }
}
