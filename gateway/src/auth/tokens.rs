//! Token issuance and verification for connections, backed by the node's keys.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use fanout::service::{KeyGrant, Named, RefreshToken, SessionGrant};
use fanout::{Code, RequestError};
use logstore::id::{HistoryId, TimeMs, UserId};
use sequencer::restore::access::token_epoch;
use skein_protocol::service_scope::ServiceScopes;

use super::access::{Claims, Issued, Tokens, Verifier};
use super::ring::{KeyRing, TokenSubject};
use super::verifying::{PublicKeys, TokenError};

/// The node's keys and the configured token lifetimes.
pub struct NodeTokens {
    /// The node's keys. They are read without a lock, because every request from a standalone gateway is verified.
    ring: ArcSwap<KeyRing>,
    access_lifetime: Duration,
    /// Upper bound on the lifetime of any token.
    lifetime_max: Duration,
}

impl NodeTokens {
    /// Creates a token issuer that signs with the key ring `ring`. Access tokens last for `access_lifetime`, and no
    /// token lasts longer than `lifetime_max`.
    pub fn new(ring: KeyRing, access_lifetime: Duration, lifetime_max: Duration) -> NodeTokens {
        NodeTokens { ring: ArcSwap::from_pointee(ring), access_lifetime, lifetime_max }
    }

    /// Issues and verifies tokens with `ring` from now on. Returns whether its keys differ from the previous ones.
    pub(crate) fn replace_keys(&self, ring: KeyRing) -> bool {
        let ring = Arc::new(ring.with_epoch(self.ring.load().epoch()));
        self.ring.swap(ring.clone()).public() != ring.public()
    }

    /// Refuses the tokens that were ended by the restore which began `history`, or by an earlier one.
    pub(crate) fn follow_history(&self, history: HistoryId) {
        self.ring.rcu(|ring| KeyRing::clone(ring).with_epoch(token_epoch(history)));
    }

    fn issue_without_session(&self, account: &Named, subject: TokenSubject, lifetime_ms: u64, now: TimeMs) -> Issued {
        let asked = if lifetime_ms == 0 { self.access_lifetime } else { Duration::from_millis(lifetime_ms) };
        let access_expires = expiry_after(asked.clamp(Duration::from_secs(1), self.lifetime_max), now);
        Issued {
            user: account.user,
            name: account.name.clone(),
            access_token: self.ring.load().issue_without_session(account, subject, now, access_expires),
            refresh_token: String::new(),
            access_expires,
        }
    }
}

/// An access token's expiry, rounded down to whole seconds so that the time reported to the client matches the token.
fn expiry_after(lifetime: Duration, now: TimeMs) -> TimeMs {
    TimeMs((now.0 / 1000 + lifetime.as_secs()) * 1000)
}

impl Verifier for NodeTokens {
    fn verify(&self, token: &str, now: TimeMs) -> Result<Claims, RequestError> {
        self.ring.load().verify_access(token, now).map_err(to_request_error)
    }
}

impl Tokens for NodeTokens {
    fn public_keys(&self) -> PublicKeys {
        self.ring.load().public().clone()
    }

    fn verify_proof(&self, proof: &[u8], now: TimeMs) -> Result<(Claims, Option<Bytes>), RequestError> {
        self.ring.load().verify_proof(proof, now).map_err(to_request_error)
    }

    fn verify_proof_below_level_8(&self, proof: &[u8], now: TimeMs) -> Result<(Claims, Option<Bytes>), RequestError> {
        self.ring.load().verify_and_prove(proof, now, false).map_err(to_request_error)
    }

    fn issue(&self, grant: &SessionGrant, now: TimeMs) -> Issued {
        let expires = grant.expires.min(TimeMs(now.0 + self.lifetime_max.as_millis() as u64));
        let access_expires = expiry_after(self.access_lifetime, now);
        Issued {
            user: grant.user,
            name: grant.name.clone(),
            access_token: self.ring.load().issue_granted_access(grant, now, access_expires),
            refresh_token: self.ring.load().issue_granted_refresh(grant, now, expires),
            access_expires,
        }
    }

    fn for_key(&self, grant: &KeyGrant, now: TimeMs) -> Issued {
        let access_expires = expiry_after(self.lifetime_max, now);
        Issued {
            user: grant.user,
            name: grant.name.clone(),
            access_token: self.ring.load().issue_for_key(grant, now, access_expires),
            refresh_token: String::new(),
            access_expires,
        }
    }

    fn for_service(&self, scopes: ServiceScopes, lifetime_ms: u64, now: TimeMs) -> Result<Issued, RequestError> {
        self.for_service_key(0, scopes, lifetime_ms, now)
    }

    fn for_service_key(
        &self,
        key: u64,
        scopes: ServiceScopes,
        lifetime_ms: u64,
        now: TimeMs,
    ) -> Result<Issued, RequestError> {
        let access_expires = expiry_after(Duration::from_millis(lifetime_ms), now);
        let access_token = self.ring.load().issue_for_service_key(Some(key), scopes, now, access_expires);
        Ok(Issued { user: UserId(0), name: String::new(), access_token, refresh_token: String::new(), access_expires })
    }

    fn verify_refresh(&self, token: &str, now: TimeMs) -> Result<(UserId, u64, [u8; 32]), RequestError> {
        let bearer = self.ring.load().verify_refresh(token, now).map_err(to_request_error)?;
        Ok((bearer.user, bearer.session, bearer.secret))
    }

    fn read_refresh(&self, token: &str, now: TimeMs) -> Result<RefreshToken, RequestError> {
        self.ring.load().read_refresh(token, now).map_err(to_request_error)
    }

    fn mint(&self, account: &Named, lifetime_ms: u64, now: TimeMs) -> Issued {
        self.issue_without_session(account, TokenSubject::default(), lifetime_ms, now)
    }

    fn mint_as(&self, minter: u32, account: &Named, lifetime_ms: u64, now: TimeMs) -> Issued {
        let subject = TokenSubject { minter: Some(minter), ..TokenSubject::default() };
        self.issue_without_session(account, subject, lifetime_ms, now)
    }

    fn for_acting_key(&self, key: u64, account: &Named, lifetime_ms: u64, now: TimeMs) -> Issued {
        let subject = TokenSubject { acting_key: Some(key.to_string()), ..TokenSubject::default() };
        self.issue_without_session(account, subject, lifetime_ms, now)
    }
}

pub(super) fn to_request_error(error: TokenError) -> RequestError {
    RequestError::new(Code::Unauthenticated, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::access::Role;
    use crate::auth::key::KeyFile;

    const NOW: TimeMs = TimeMs(1_760_000_000_123);

    fn tokens() -> NodeTokens {
        let dir = tempfile::tempdir().unwrap();
        let key = |name: &str| KeyFile::create(&dir.path().join(name), false).unwrap();
        let ring = KeyRing::new(&key("token.pem"), None, &key("admin.pem")).unwrap();
        NodeTokens::new(ring, Duration::from_secs(900), Duration::from_secs(86_400))
    }

    #[test]
    fn a_session_gets_an_access_and_a_refresh_token_with_the_right_claims() {
        let tokens = tokens();
        let expires = TimeMs(NOW.0 + 1_000_000);
        let grant = SessionGrant {
            user: UserId(7),
            name: "alice".into(),
            session: 3,
            secret: [4; 32],
            expires,
            branch: 0,
            signed_in: TimeMs(5_400),
        };
        let issued = tokens.issue(&grant, NOW);
        let claims = tokens.verify(&issued.access_token, NOW).unwrap();
        assert_eq!((claims.user, claims.role, claims.session), (UserId(7), Role::User, 3));
        assert_eq!((claims.signed_in, claims.expires), (TimeMs(5_000), issued.access_expires));
        assert_eq!(tokens.read_refresh(&issued.refresh_token, NOW).unwrap().signed_in, TimeMs(5_000));
        assert_eq!(tokens.verify_refresh(&issued.refresh_token, NOW), Ok((UserId(7), 3, [4; 32])));
    }

    #[test]
    fn a_refresh_token_expires_at_the_configured_limit_even_if_its_session_lasts_longer() {
        let tokens = tokens();
        let grant = SessionGrant {
            user: UserId(7),
            name: "a".into(),
            session: 3,
            secret: [4; 32],
            expires: TimeMs(u64::MAX),
            branch: 9,
            signed_in: TimeMs(0),
        };
        let token = tokens.issue(&grant, NOW).refresh_token;
        assert!(tokens.verify_refresh(&token, TimeMs(NOW.0 + 86_399_000)).is_ok());
        assert!(tokens.verify_refresh(&token, TimeMs(NOW.0 + 86_406_000)).is_err());
        let read = |after_ms| tokens.read_refresh(&token, TimeMs(NOW.0 + after_ms)).unwrap();
        let issued = TimeMs(NOW.0 / 1000 * 1000);
        assert_eq!(read(86_399_000), RefreshToken { branch: 9, issued, ..RefreshToken::new(UserId(7), 3, [4; 32]) });
        assert_eq!(read(86_406_000).expired_after_ms, Some(86_400_000));
    }

    fn alice(sign_outs: u64) -> Named {
        Named { user: UserId(7), name: "alice".into(), sign_outs }
    }

    #[test]
    fn a_minted_token_carries_the_sign_out_count() {
        let tokens = tokens();
        for sign_outs in [0, 3] {
            let claims = tokens.verify(&tokens.mint(&alice(sign_outs), 0, NOW).access_token, NOW).unwrap();
            assert_eq!((claims.user, claims.session, claims.sign_outs), (UserId(7), 0, sign_outs));
        }
    }

    #[test]
    fn each_minted_token_has_its_own_id_which_a_proof_carries_from_level_8() {
        let tokens = tokens();
        let [token, other] = [(); 2].map(|()| tokens.mint(&alice(0), 0, NOW).access_token);
        let id = tokens.verify(&token, NOW).unwrap().minted;
        assert!(id != 0 && id != tokens.verify(&other, NOW).unwrap().minted);
        let proofs =
            [tokens.verify_proof(token.as_bytes(), NOW), tokens.verify_proof_below_level_8(token.as_bytes(), NOW)];
        let proved = proofs.map(|proved| tokens.verify_proof(&proved.unwrap().1.unwrap(), NOW).unwrap().0);
        assert_eq!(proved.map(|claims| (claims.session, claims.minted)), [(0, id), (0, 0)]);
    }

    #[test]
    fn a_minted_token_and_its_proof_name_the_minter_beside_the_sign_out_count() {
        let tokens = tokens();
        let proved = |sign_outs| {
            let token = tokens.mint_as(u32::MAX - 1, &alice(sign_outs), 0, NOW).access_token;
            tokens.verify_proof(token.as_bytes(), NOW).unwrap()
        };
        let (claims, proof) = proved(3);
        for claims in [claims, tokens.verify_proof(&proof.unwrap(), NOW).unwrap().0] {
            assert_eq!((claims.minter, claims.sign_outs), (u32::MAX - 1, 3));
        }
        assert_eq!(proved(1 << 32).1, None, "the count does not fit in a proof");
    }

    #[test]
    fn the_token_of_an_acting_key_names_the_key_and_gets_no_proof_that_would_omit_it() {
        let tokens = tokens();
        let token = tokens.for_acting_key(u64::MAX, &alice(3), 60_000, NOW).access_token;
        let (claims, proof) = tokens.verify_proof(token.as_bytes(), NOW).unwrap();
        assert_eq!((claims.user, claims.role, claims.session), (UserId(7), Role::ActAs(u64::MAX), 0));
        assert_eq!((claims.sign_outs, proof), (3, None));
    }

    #[test]
    fn a_minted_token_has_the_requested_lifetime_within_the_limits() {
        let tokens = tokens();
        for (asked_ms, seconds) in [(0, 900), (60_000, 60), (1, 1), (u64::MAX, 86_400)] {
            let issued = tokens.mint(&alice(0), asked_ms, NOW);
            assert_eq!(issued.access_expires.0, (NOW.0 / 1000 + seconds) * 1000, "{asked_ms}");
            assert!(issued.refresh_token.is_empty());
        }
    }

    #[test]
    fn every_invalid_token_gets_the_same_error() {
        let tokens = tokens();
        let over = tokens.mint(&alice(0), 1000, TimeMs(NOW.0 - 60_000)).access_token;
        let faults = ["", "x.y.z", &over].map(|token| tokens.verify(token, NOW).unwrap_err());
        assert!(faults.iter().all(|fault| *fault == faults[0] && fault.code == Code::Unauthenticated));
    }
}
