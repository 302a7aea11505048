//! Token forgery tests: every kind of invalid token is rejected, and valid tokens are accepted.

use serde_json::{Value, json};
use skein_protocol::limits::TOKEN_BYTES_MAX;

use super::*;
use crate::auth::access::Role;
use crate::auth::admin::AdminKey;
use crate::auth::verifying::CLOCK_SKEW_SECONDS_MAX;

const NOW: TimeMs = TimeMs(1_760_000_000_000);
const TOKEN_EXPIRY: TimeMs = TimeMs(NOW.0 + 900_000);

struct Fixture {
    dir: tempfile::TempDir,
    token_key: KeyFile,
    admin_key: KeyFile,
    ring: KeyRing,
}

fn fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let token_key = KeyFile::create(&dir.path().join("token.pem"), false).unwrap();
    let admin_key = KeyFile::create(&dir.path().join("admin.pem"), false).unwrap();
    let ring = KeyRing::new(&token_key, None, &admin_key).unwrap();
    Fixture { dir, token_key, admin_key, ring }
}

/// Builds a token with any header and claims, signed by `key`.
fn forge_token(header: &Value, claims: &Value, key: &KeyFile) -> String {
    use ed25519_dalek::Signer as _;
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let message = format!("{}.{}", part(header), part(claims));
    let signature = key.key.sign(message.as_bytes());
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature.to_bytes()))
}

fn good_header(key: &KeyFile) -> Value {
    json!({"alg": "EdDSA", "typ": "skein-access+jwt", "kid": key.id()})
}

fn good_claims() -> Value {
    let seconds = NOW.0 / 1000;
    json!({"iss": ISSUER, "aud": AUDIENCE, "sub": "7", "exp": seconds + 900, "iat": seconds, "jti": "1", "name": "alice"})
}

fn with_field(mut value: Value, key: &str, to: Value) -> Value {
    value[key] = to;
    value
}

fn without_field(mut value: Value, key: &str) -> Value {
    value.as_object_mut().unwrap().remove(key).unwrap();
    value
}

#[test]
fn a_token_identifies_its_user() {
    let f = fixture();
    let token = f.ring.issue_access(UserId(7), "alice", None, NOW, TOKEN_EXPIRY);
    let bearer = f.ring.verify_access(&token, NOW).unwrap();
    let (user, role, minted) = (UserId(7), Role::User, bearer.minted);
    assert_eq!(
        bearer,
        Claims {
            user,
            name: "alice".into(),
            role,
            session: 0,
            sign_outs: 0,
            minted,
            minter: 0,
            signed_in: TimeMs(NOW.0 / 1000 * 1000),
            expires: TOKEN_EXPIRY
        }
    );
}

#[test]
fn a_refresh_token_carries_its_session_and_secret() {
    let f = fixture();
    let bearer = RefreshBearer { user: UserId(7), session: u64::MAX, secret: [9; 32] };
    let token = f.ring.issue_refresh(&bearer, NOW, TOKEN_EXPIRY);
    assert!(f.ring.verify_refresh(&token, TimeMs(NOW.0 - 86_400_000)).is_ok(), "the clock was a day ahead");
    assert_eq!(f.ring.verify_refresh(&token, NOW), Ok(bearer));
}

#[test]
fn the_admin_key_alone_can_sign_admin_tokens() {
    let f = fixture();
    let token = AdminKey::load(f.admin_key.path()).unwrap().token(NOW);
    assert_eq!(f.ring.verify_access(&token, NOW).unwrap().role, Role::Admin);
    assert_eq!(f.ring.verify_access(&token, TimeMs(NOW.0 + 11 * 60_000)), Err(TokenError));
}

#[test]
fn the_test_helper_builds_a_valid_token() {
    let f = fixture();
    let token = forge_token(&good_header(&f.token_key), &good_claims(), &f.token_key);
    assert_eq!(f.ring.verify_access(&token, NOW).unwrap().user, UserId(7));
}

#[test]
fn a_tokens_claims_are_the_same_whether_read_or_verified() {
    let f = fixture();
    let admin = AdminKey::load(f.admin_key.path()).unwrap().token(NOW);
    for token in [f.ring.issue_access(UserId(7), "alice", Some(3), NOW, TOKEN_EXPIRY), admin] {
        assert_eq!(f.ring.verifying.read_access(&token, NOW), f.ring.verify_access(&token, NOW));
        assert_eq!(f.ring.verifying.read_access(&token, TimeMs(NOW.0 + 3_600_000)), Err(TokenError), "it has expired");
    }
    let forged = forge_token(&good_header(&f.token_key), &good_claims(), &f.admin_key);
    assert_eq!(f.ring.verifying.read_access(&forged, NOW).unwrap().user, UserId(7), "the signer is not checked");
    assert_eq!(f.ring.verify_access(&forged, NOW), Err(TokenError));
}

#[test]
fn forged_headers_are_refused() {
    let f = fixture();
    let good = good_header(&f.token_key);
    for (what, header) in [
        ("alg none", with_field(good.clone(), "alg", json!("none"))),
        ("another algorithm", with_field(good.clone(), "alg", json!("ES256"))),
        ("no typ", without_field(good.clone(), "typ")),
        ("plain typ", with_field(good.clone(), "typ", json!("JWT"))),
        ("typ of refresh", with_field(good.clone(), "typ", json!("skein-refresh+jwt"))),
        ("typ of admin under the token key", with_field(good.clone(), "typ", json!("skein-admin+jwt"))),
        ("no kid", without_field(good.clone(), "kid")),
        ("unknown kid", with_field(good.clone(), "kid", json!("0000000000000000"))),
        ("kid of the admin key", with_field(good.clone(), "kid", json!(f.admin_key.id()))),
        ("kid that is a path", with_field(good.clone(), "kid", json!("../keys/token.pem"))),
        ("huge kid", with_field(good.clone(), "kid", json!("k".repeat(100_000)))),
    ] {
        let token = forge_token(&header, &good_claims(), &f.token_key);
        assert_eq!(f.ring.verify_access(&token, NOW), Err(TokenError), "{what}");
    }
}

#[test]
fn forged_claims_are_refused() {
    let f = fixture();
    let (good, seconds) = (good_claims(), NOW.0 / 1000);
    for (what, claims) in [
        ("another issuer", with_field(good.clone(), "iss", json!("someone"))),
        ("another audience", with_field(good.clone(), "aud", json!("skein-admin"))),
        ("expired", with_field(good.clone(), "exp", json!(seconds - CLOCK_SKEW_SECONDS_MAX))),
        ("not yet good", with_field(good.clone(), "nbf", json!(seconds + CLOCK_SKEW_SECONDS_MAX + 1))),
        ("made in the future", with_field(good.clone(), "iat", json!(seconds + CLOCK_SKEW_SECONDS_MAX + 1))),
        ("ends at the end of time", with_field(good.clone(), "exp", json!(u64::MAX))),
        ("negative end", with_field(good.clone(), "exp", json!(-1))),
        ("end as text", with_field(good.clone(), "exp", json!("tomorrow"))),
        ("empty id", with_field(good.clone(), "jti", json!(""))),
        ("nobody", with_field(good.clone(), "sub", json!("0"))),
        ("not a number", with_field(good.clone(), "sub", json!("alice"))),
        ("the admin's name", with_field(good.clone(), "sub", json!("admin"))),
        ("too long", with_field(good.clone(), "name", json!("n".repeat(TOKEN_BYTES_MAX)))),
        ("no issuer", without_field(good.clone(), "iss")),
        ("no audience", without_field(good.clone(), "aud")),
        ("no subject", without_field(good.clone(), "sub")),
        ("no end", without_field(good.clone(), "exp")),
        ("no beginning", without_field(good.clone(), "iat")),
        ("no id", without_field(good.clone(), "jti")),
    ] {
        let token = forge_token(&good_header(&f.token_key), &claims, &f.token_key);
        assert_eq!(f.ring.verify_access(&token, NOW), Err(TokenError), "{what}");
    }
}

#[test]
fn a_token_of_another_key_is_refused_even_under_our_key_id() {
    let f = fixture();
    let other = KeyFile::create(&f.dir.path().join("other.pem"), false).unwrap();
    for signer in [&other, &f.admin_key] {
        let token = forge_token(&good_header(&f.token_key), &good_claims(), signer);
        assert_eq!(f.ring.verify_access(&token, NOW), Err(TokenError));
    }
}

#[test]
fn the_public_key_is_not_accepted_as_a_shared_secret() {
    let f = fixture();
    let header =
        Header { typ: Some("skein-access+jwt".into()), kid: Some(f.token_key.id()), ..Header::new(Algorithm::HS256) };
    let secret = EncodingKey::from_secret(f.token_key.key.verifying_key().as_bytes()).unwrap();
    let token = jsonwebtoken::encode(&header, &good_claims(), &secret).unwrap();
    assert_eq!(f.ring.verify_access(&token, NOW), Err(TokenError));
}

#[test]
fn a_token_is_refused_if_any_byte_is_changed_or_it_is_truncated() {
    let f = fixture();
    let token = f.ring.issue_access(UserId(7), "alice", None, NOW, TOKEN_EXPIRY);
    for place in 0..token.len() {
        let mut bytes = token.clone().into_bytes();
        bytes[place] = if bytes[place] == b'A' { b'B' } else { b'A' };
        let changed = String::from_utf8(bytes).unwrap();
        assert_eq!(f.ring.verify_access(&changed, NOW), Err(TokenError), "byte {place}");
        assert_eq!(f.ring.verify_access(&token[..place], NOW), Err(TokenError), "cut at {place}");
    }
}

#[test]
fn a_token_is_valid_only_for_its_own_purpose() {
    let f = fixture();
    let access = f.ring.issue_access(UserId(7), "alice", None, NOW, TOKEN_EXPIRY);
    let refresh =
        f.ring.issue_refresh(&RefreshBearer { user: UserId(7), session: 1, secret: [0; 32] }, NOW, TOKEN_EXPIRY);
    let admin = AdminKey::load(f.admin_key.path()).unwrap().token(NOW);
    assert_eq!(f.ring.verify_access(&refresh, NOW), Err(TokenError));
    assert_eq!(f.ring.verify_refresh(&access, NOW), Err(TokenError));
    assert_eq!(f.ring.verify_refresh(&admin, NOW), Err(TokenError));
}

#[test]
fn allowed_clock_skew_is_exactly_five_seconds() {
    let f = fixture();
    let token = f.ring.issue_access(UserId(7), "alice", None, NOW, TOKEN_EXPIRY);
    assert!(f.ring.verify_access(&token, TimeMs(TOKEN_EXPIRY.0 + 4_999)).is_ok());
    assert!(f.ring.verify_access(&token, TimeMs(TOKEN_EXPIRY.0 + 5_000)).is_err());
    assert!(f.ring.verify_access(&token, TimeMs(NOW.0 - 5_000)).is_ok());
    assert!(f.ring.verify_access(&token, TimeMs(NOW.0 - 6_000)).is_err());
}

#[test]
fn a_retired_key_still_verifies_and_no_longer_signs() {
    let f = fixture();
    let old_token = f.ring.issue_access(UserId(7), "alice", None, NOW, TOKEN_EXPIRY);
    let new_key = KeyFile::create(&f.dir.path().join("new.pem"), false).unwrap();
    let rotated = KeyRing::new(&new_key, Some(&f.token_key), &f.admin_key).unwrap();
    assert!(rotated.verify_access(&old_token, NOW).is_ok());
    let new_token = rotated.issue_access(UserId(7), "alice", None, NOW, TOKEN_EXPIRY);
    assert!(rotated.verify_access(&new_token, NOW).is_ok());
    assert_eq!(f.ring.verify_access(&new_token, NOW), Err(TokenError));
}

/// Verifies a token, and returns its claims and the verified-token proof issued for it.
fn claims_and_proof(ring: &KeyRing, token: &str) -> (Claims, Bytes) {
    let (claims, pass) = ring.verify_proof(token.as_bytes(), NOW).unwrap();
    (claims, pass.unwrap())
}

fn key() -> KeyGrant {
    KeyGrant { user: UserId(7), name: "helper".into(), key: 9, scopes: 3 }
}

#[test]
fn the_token_of_a_bot_key_carries_its_scopes() {
    let f = fixture();
    let claims = f.ring.verify_access(&f.ring.issue_for_key(&key(), NOW, TOKEN_EXPIRY), NOW).unwrap();
    assert_eq!((claims.user, claims.session, claims.role), (UserId(7), 9, Role::Bot(Scopes::from_bits(3))));
}

#[test]
fn a_verification_proof_has_the_claims_and_expiry_of_its_token() {
    let f = fixture();
    let minted = Named { user: UserId(7), name: "alice".into(), sign_outs: 3 };
    for token in [
        f.ring.issue_access(UserId(7), "alice", Some(5), NOW, TOKEN_EXPIRY),
        f.ring.issue_minted(&minted, NOW, TOKEN_EXPIRY),
        f.ring.issue_for_key(&key(), NOW, TOKEN_EXPIRY),
        AdminKey::load(f.admin_key.path()).unwrap().token(NOW),
    ] {
        let (claims, pass) = claims_and_proof(&f.ring, &token);
        assert_eq!(pass.len(), TOKEN_PROOF_BYTES);
        let end = claims.expires.0;
        let read = |now| f.ring.verify_proof(&pass, TimeMs(now));
        assert_eq!(read(NOW.0), Ok((Claims { name: String::new(), signed_in: TimeMs(0), ..claims }, None)));
        assert!(read(end + 4_999).is_ok());
        assert_eq!(read(end + 5_000), Err(TokenError));
    }
}

#[test]
fn a_proof_is_refused_with_any_bit_changed() {
    let f = fixture();
    let (_, pass) = claims_and_proof(&f.ring, &f.ring.issue_access(UserId(7), "alice", None, NOW, TOKEN_EXPIRY));
    for bit in 0..8 * pass.len() {
        let mut changed = pass.to_vec();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(f.ring.verify_proof(&changed, NOW), Err(TokenError), "bit {bit}");
    }
}

#[test]
fn a_token_proof_is_accepted_by_exactly_the_key_rings_that_accept_its_token() {
    let f = fixture();
    let new_key = KeyFile::create(&f.dir.path().join("new.pem"), false).unwrap();
    let rotated = KeyRing::new(&new_key, Some(&f.token_key), &f.admin_key).unwrap();
    let replaced = KeyRing::new(&new_key, None, &f.admin_key).unwrap();
    let (_, old) = claims_and_proof(&f.ring, &f.ring.issue_access(UserId(7), "alice", None, NOW, TOKEN_EXPIRY));
    let (_, new) = claims_and_proof(&rotated, &rotated.issue_access(UserId(7), "alice", None, NOW, TOKEN_EXPIRY));
    let takes = |ring: &KeyRing, pass: &Bytes| ring.verify_proof(pass, NOW).is_ok();
    assert_eq!([&f.ring, &rotated, &replaced].map(|ring| takes(ring, &old)), [true, true, false]);
    assert_eq!([&f.ring, &rotated, &replaced].map(|ring| takes(ring, &new)), [false, true, true]);
}

mod properties {
    use proptest::prelude::*;

    use super::*;

    static RING: std::sync::LazyLock<Fixture> = std::sync::LazyLock::new(fixture);

    proptest! {
        #[test]
        fn garbage_never_verifies_and_never_panics(garbage in "[A-Za-z0-9_.=-]{0,300}") {
            prop_assert_eq!(RING.ring.verify_access(&garbage, NOW), Err(TokenError));
        }

        #[test]
        fn arbitrary_bytes_are_never_a_valid_proof(garbage in prop::collection::vec(any::<u8>(), 0..2 * TOKEN_PROOF_BYTES)) {
            prop_assert_eq!(RING.ring.verify_proof(&garbage, NOW), Err(TokenError));
        }
    }
}
