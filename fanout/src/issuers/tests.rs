use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::future::join_all;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use parking_lot::Mutex;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384};
use serde_json::{Value, json};

use super::*;
use crate::outbound::testing::{ManualClock, MockServer, mock_reply};

const ISSUER: &str = "https://login.example.org";

/// An issuer's signing key.
struct Signer {
    id: &'static str,
    algorithm: Algorithm,
    key: EncodingKey,
}

impl Signer {
    fn ed25519(id: &'static str, seed: u8) -> Signer {
        // The PKCS#8 prefix that precedes the 32 bytes of an Ed25519 key.
        let mut der = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20".to_vec();
        der.extend([seed; 32]);
        Signer { id, algorithm: Algorithm::EdDSA, key: EncodingKey::from_ed_der(&der) }
    }

    fn ec(id: &'static str) -> Signer {
        let made = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let key = EncodingKey::from_ec_pem(made.serialize_pem().as_bytes()).unwrap();
        Signer { id, algorithm: Algorithm::ES256, key }
    }

    fn p384(id: &'static str) -> Signer {
        let made = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap();
        Signer {
            id,
            algorithm: Algorithm::ES384,
            key: EncodingKey::from_ec_pem(made.serialize_pem().as_bytes()).unwrap(),
        }
    }

    fn rsa(id: &'static str) -> Signer {
        let key = EncodingKey::from_rsa_pem(include_bytes!("../outbound/testing/rsa.pem")).unwrap();
        Signer { id, algorithm: Algorithm::RS256, key }
    }

    /// The public key as a JWK set lists it.
    fn public_jwk(&self) -> Value {
        let mut key = serde_json::to_value(Jwk::from_encoding_key(&self.key, self.algorithm).unwrap()).unwrap();
        key["kid"] = self.id.into();
        key
    }

    fn sign(&self, claims: &Value) -> String {
        let header = Header { kid: Some(self.id.into()), ..Header::new(self.algorithm) };
        encode(&header, claims, &self.key).unwrap()
    }
}

struct IssuerFixture {
    fake: MockServer,
    clock: Arc<ManualClock>,
    issuers: Issuers,
    published: Arc<Mutex<Vec<Value>>>,
}

fn options() -> IssuerOptions {
    let (issuer, audience) = (ISSUER.into(), vec!["skein".into(), "skein-web".into()]);
    IssuerOptions { issuer, audience, create_users: true, ..IssuerOptions::default() }
}

fn open(options: IssuerOptions, clock: &Arc<ManualClock>) -> Result<Issuers, SetupError> {
    Issuers::open(&BTreeMap::from([("corp".to_owned(), options)]), &Limits::default(), clock.clone())
}

/// Sets up a mock issuer that publishes the public keys of `signers`.
async fn start_mock_issuer(signers: &[&Signer]) -> IssuerFixture {
    start_mock_issuer_with_options(signers, options()).await
}

async fn start_mock_issuer_with_options(signers: &[&Signer], options: IssuerOptions) -> IssuerFixture {
    let published = Arc::new(Mutex::new(signers.iter().map(|signer| signer.public_jwk()).collect::<Vec<_>>()));
    let (shown, clock) = (published.clone(), ManualClock::new());
    let fake = MockServer::start(move |_| mock_reply(200, json!({ "keys": *shown.lock() }))).await;
    let (jwks_url, ca_file) = (format!("{}/keys", fake.url), fake.ca_file.clone());
    let issuers = open(IssuerOptions { jwks_url, ca_file, ..options }, &clock).unwrap();
    IssuerFixture { fake, clock, issuers, published }
}

impl IssuerFixture {
    /// The claims of a currently valid token.
    fn claims(&self) -> Value {
        let now = self.clock.now().0 / 1000;
        json!({
            "iss": ISSUER, "aud": "skein", "sub": "u-1", "preferred_username": "ann", "iat": now, "exp": now + 300,
        })
    }

    async fn accepts_token(&self, token: &str) -> bool {
        self.issuers.identify(token).await.is_ok()
    }
}

#[tokio::test]
async fn a_token_identifies_a_user_with_each_algorithm() {
    let rsa = |id, algorithm| Signer { algorithm, ..Signer::rsa(id) };
    let signers = [
        Signer::rsa("r"),
        rsa("p", Algorithm::PS256),
        rsa("l", Algorithm::RS512),
        Signer::ec("e"),
        Signer::p384("f"),
        Signer::ed25519("d", 1),
    ];
    let world = start_mock_issuer(&signers.each_ref()).await;
    let known = Identity { issuer: ISSUER.into(), subject: "u-1".into(), name: "ann".into(), may_be_new: true };
    for signer in &signers {
        assert_eq!(world.issuers.identify(&signer.sign(&world.claims())).await, Ok(known.clone()), "{}", signer.id);
    }
    assert_eq!(world.fake.asked_once().path, "/keys");
}

#[tokio::test]
async fn a_token_with_a_wrong_audience_time_or_signature_is_refused() {
    let (ours, thief) = (Signer::ed25519("d", 1), Signer::ed25519("d", 2));
    let world = start_mock_issuer(&[&ours]).await;
    let now = world.clock.now().0 / 1000;
    assert!(world.accepts_token(&ours.sign(&world.claims())).await);
    let changed = |claim: &str, value: Value| {
        let mut claims = world.claims();
        claims[claim] = value;
        ours.sign(&claims)
    };
    assert!(world.accepts_token(&changed("aud", json!(["another", "skein-web"]))).await);
    assert!(world.accepts_token(&changed("exp", json!(now as f64 - 29.5))).await, "clocks differ");
    let secret = EncodingKey::from_secret(ours.public_jwk()["x"].as_str().unwrap().as_bytes()).unwrap();
    let shared = Signer { id: "d", algorithm: Algorithm::HS256, key: secret };
    let critical = Header { crit: Some(vec!["b64".into()]), kid: Some("d".into()), ..Header::new(ours.algorithm) };
    let part = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let unsigned = format!("{}.{}.", part(json!({ "alg": "none", "kid": "d" })), part(world.claims()));
    let bad = [
        changed("aud", json!("another")),
        changed("aud", Value::Null),
        changed("iss", json!("https://elsewhere.example.org")),
        changed("iss", json!([ISSUER])),
        changed("sub", json!("")),
        changed("sub", json!(7)),
        changed("exp", json!(now - 30)),
        changed("exp", json!("never")),
        changed("iat", json!(now + 60)),
        changed("nbf", json!(now + 60)),
        thief.sign(&world.claims()),
        shared.sign(&world.claims()),
        unsigned,
        encode(&critical, &world.claims(), &ours.key).unwrap(),
        "x.y.z".into(),
        String::new(),
        "x".repeat(TOKEN_BYTES_MAX + 1),
    ];
    for token in bad {
        assert_eq!(world.issuers.identify(&token).await, Err(invalid_token_error()), "{token}");
    }
}

#[tokio::test]
async fn each_refusal_has_a_cause_that_names_the_remedy() {
    let signer = Signer::ed25519("d", 1);
    let world = start_mock_issuer(&[&signer]).await;
    let now = world.clock.now();
    for (claim, value, words) in [
        ("aud", json!("acc\u{1b}ount\u{202e}"), r#"its aud is "acc\u001bount\u{202e}""#),
        ("iss", json!(format!("{ISSUER}/")), "login.example.org/\", and no entry"),
        ("iat", json!(now.0 / 1000 + 120), "check the clocks"),
        ("exp", json!(now.0 / 1000 - 120), "it expired 12"),
        ("sub", json!(42), "claim sub"),
        ("groups", json!(vec!["0".repeat(36); 400]), "leave out large claims"),
    ] {
        let mut claims = world.claims();
        claims[claim] = value;
        let token = signer.sign(&claims);
        let cause = match world.issuers.issuer_of(&token) {
            Ok(issuer) => issuer.identify(&token, now).await.unwrap_err(),
            Err(cause) => cause,
        };
        assert!(cause.to_string().contains(words), "{cause}");
    }
}

#[tokio::test]
async fn a_pending_session_never_signs_in_and_an_anonymous_user_only_if_allowed() {
    let signer = Signer::ed25519("d", 1);
    for allow_anonymous in [false, true] {
        let world = start_mock_issuer_with_options(&[&signer], IssuerOptions { allow_anonymous, ..options() }).await;
        for (claim, value, is_accepted) in [
            ("sts", json!("active"), true),
            ("sts", json!("pending"), false),
            ("is_anonymous", json!(false), true),
            ("is_anonymous", json!(true), allow_anonymous),
            ("firebase", json!({ "sign_in_provider": "password" }), true),
            ("firebase", json!({ "sign_in_provider": "anonymous" }), allow_anonymous),
        ] {
            let mut claims = world.claims();
            claims[claim] = value;
            assert_eq!(world.accepts_token(&signer.sign(&claims)).await, is_accepted, "{claims}");
        }
    }
}

#[tokio::test]
async fn a_shared_secret_is_taken_from_a_file_but_never_from_a_server() {
    let secret = [7; 32];
    let signer = Signer { id: "s", algorithm: Algorithm::HS256, key: EncodingKey::from_secret(&secret).unwrap() };
    let key = json!({ "kty": "oct", "kid": "s", "alg": "HS256", "k": URL_SAFE_NO_PAD.encode(secret) });
    let world = start_mock_issuer(&[]).await;
    *world.published.lock() = vec![key.clone()];
    let token = signer.sign(&world.claims());
    assert!(!world.accepts_token(&token).await);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), json!({ "keys": [key] }).to_string()).unwrap();
    let issuers = open(IssuerOptions { jwks_file: file.path().into(), ..options() }, &world.clock).unwrap();
    assert!(issuers.identify(&token).await.is_ok());
}

#[tokio::test]
async fn without_an_audience_only_tokens_of_authorized_parties_are_accepted() {
    let signer = Signer::ed25519("d", 1);
    let options = IssuerOptions { audience: Vec::new(), authorized_parties: vec!["app".into()], ..options() };
    let world = start_mock_issuer_with_options(&[&signer], options).await;
    for (more, is_accepted) in [
        (json!({"azp": "app"}), true),
        (json!({"azp": "other"}), false),
        (json!({}), false),
        (json!({"azp": "app", "aud": "api"}), false),
    ] {
        let mut claims = world.claims().as_object().unwrap().clone();
        claims.remove("aud");
        claims.extend(more.as_object().unwrap().clone());
        assert_eq!(world.accepts_token(&signer.sign(&claims.into())).await, is_accepted, "{more}");
    }
}

#[tokio::test]
async fn an_unknown_key_triggers_a_rate_limited_fetch() {
    let (old, new) = (Signer::ed25519("old", 1), Signer::ed25519("new", 2));
    let world = start_mock_issuer(&[&old]).await;
    assert!(world.accepts_token(&old.sign(&world.claims())).await);
    *world.published.lock() = vec![new.public_jwk()];
    assert!(!world.accepts_token(&new.sign(&world.claims())).await, "keys were asked for a moment ago");
    world.clock.advance(Duration::from_secs(10));
    let token = new.sign(&world.claims());
    let all = join_all((0..20).map(|_| world.accepts_token(&token))).await;
    assert!(all.into_iter().all(|is_good| is_good));
    assert!(!world.accepts_token(&old.sign(&world.claims())).await, "its issuer has withdrawn it");
    assert_eq!(world.fake.asked().len(), 2);
}

#[tokio::test]
async fn a_well_formed_key_set_replaces_the_keys_even_if_none_is_usable() {
    let signer = Signer::ed25519("d", 1);
    for unusable in [Vec::new(), vec![json!({ "kty": "oct", "k": "c2VjcmV0" })]] {
        let world = start_mock_issuer(&[&signer]).await;
        let token = signer.sign(&world.claims());
        assert!(world.accepts_token(&token).await);
        *world.published.lock() = unusable;
        world.clock.advance(Duration::from_secs(10));
        world.issuers.refresh_keys().await;
        assert_eq!(world.issuers.identify(&token).await, Err(invalid_token_error()));
        *world.published.lock() = vec![signer.public_jwk()];
        world.clock.advance(Duration::from_secs(10));
        assert!(world.accepts_token(&token).await);
    }
}

#[tokio::test]
async fn a_malformed_key_set_leaves_the_keys_in_use() {
    let (signer, clock) = (Signer::ed25519("d", 1), ManualClock::new());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), json!({ "keys": [signer.public_jwk()] }).to_string()).unwrap();
    let issuers = open(IssuerOptions { jwks_file: file.path().into(), ..options() }, &clock).unwrap();
    let exp = clock.now().0 / 1000 + 300;
    let token = signer.sign(&json!({ "iss": ISSUER, "aud": "skein", "sub": "u-1", "exp": exp }));
    for text in ["", "{}", "<html>", r#"{"keys": null}"#, r#"{"keys": ["#] {
        std::fs::write(file.path(), text).unwrap();
        clock.advance(Duration::from_secs(10));
        issuers.refresh_keys().await;
        assert!(issuers.identify(&token).await.is_ok(), "{text}");
    }
}

#[tokio::test]
async fn a_new_key_with_the_id_of_the_old_one_is_fetched() {
    let (old, new) = (Signer::ed25519("d", 1), Signer::ed25519("d", 2));
    let world = start_mock_issuer(&[&old]).await;
    assert!(world.accepts_token(&old.sign(&world.claims())).await);
    *world.published.lock() = vec![new.public_jwk()];
    world.clock.advance(Duration::from_secs(10));
    assert!(world.accepts_token(&new.sign(&world.claims())).await);
    assert!(!world.accepts_token(&old.sign(&world.claims())).await);
    assert_eq!(world.fake.asked().len(), 2);
}

#[tokio::test]
async fn logout_tokens_and_security_events_do_not_sign_in() {
    let signer = Signer::ed25519("d", 1);
    let world = start_mock_issuer(&[&signer]).await;
    let logout = json!({ "http://schemas.openid.net/event/backchannel-logout": {} });
    for (typ, events, signs_in) in [
        (None, Value::Null, true),
        (Some("at+jwt"), Value::Null, true),
        (Some("JOSE"), json!({ "summit": "speaker" }), true),
        (Some("logout+jwt"), Value::Null, false),
        (Some("application/Logout+JWT"), Value::Null, false),
        (Some("secevent+jwt"), Value::Null, false),
        (Some("JWT"), logout, false),
        (None, json!({ "urn:ietf:params:scim:event:create": {} }), false),
    ] {
        let header = Header { typ: typ.map(String::from), ..Header::new(signer.algorithm) };
        let mut claims = world.claims();
        claims["events"] = events;
        let token = encode(&header, &claims, &signer.key).unwrap();
        assert_eq!(world.accepts_token(&token).await, signs_in, "{typ:?} {claims}");
    }
}

#[tokio::test]
async fn a_token_that_was_issued_to_another_app_is_refused() {
    let signer = Signer::ed25519("d", 1);
    let default = start_mock_issuer(&[&signer]).await;
    let listing = start_mock_issuer_with_options(
        &[&signer],
        IssuerOptions { authorized_parties: vec!["ios".into()], ..options() },
    )
    .await;
    for (aud, azp, by_default, with_list) in [
        (json!(["skein", "wiki"]), Value::Null, true, true),
        (json!(["skein", "wiki"]), json!("skein-web"), true, true),
        (json!(["skein", "wiki"]), json!("wiki"), false, false),
        (json!(["skein", "ios"]), json!("ios"), false, true),
        // The next rows model a native app's ID token (one audience), and an access token that the issuer also accepts
        // (two audiences).
        (json!("skein"), json!("ios"), true, true),
        (json!("skein"), json!("android"), true, false),
        (json!(["skein", "account"]), json!("android"), true, false),
        // Being listed in `authorized_parties` does not make a client an accepted audience.
        (json!("ios"), json!("ios"), false, false),
    ] {
        let mut claims = default.claims();
        (claims["aud"], claims["azp"]) = (aud, azp);
        let token = signer.sign(&claims);
        let accepted = (default.accepts_token(&token).await, listing.accepts_token(&token).await);
        assert_eq!(accepted, (by_default, with_list), "{claims}");
    }
}

#[tokio::test]
async fn a_token_may_omit_its_key_id_if_only_one_key_fits_its_algorithm() {
    let (one, other, ec) = (Signer::ed25519("one", 1), Signer::ed25519("other", 2), Signer::ec("e"));
    let world = start_mock_issuer(&[&one, &ec]).await;
    let unnamed = |signer: &Signer| encode(&Header::new(signer.algorithm), &world.claims(), &signer.key).unwrap();
    assert!(world.accepts_token(&unnamed(&one)).await && world.accepts_token(&unnamed(&ec)).await);
    assert!(!world.accepts_token(&unnamed(&other)).await);
    *world.published.lock() = vec![one.public_jwk(), other.public_jwk()];
    world.clock.advance(Duration::from_secs(10));
    world.issuers.refresh_keys().await;
    assert!(world.accepts_token(&one.sign(&world.claims())).await);
    assert!(!world.accepts_token(&unnamed(&one)).await, "it may be of either");
}

#[tokio::test]
async fn a_slow_key_fetch_is_not_repeated_immediately() {
    let (signer, clock) = (Signer::ed25519("d", 1), ManualClock::new());
    let time = clock.clone();
    let slow = MockServer::start(move |_| {
        time.advance(Duration::from_secs(15));
        mock_reply(500, "")
    })
    .await;
    let (jwks_url, ca_file) = (slow.url.clone(), slow.ca_file.clone());
    let issuers = open(IssuerOptions { jwks_url, ca_file, ..options() }, &clock).unwrap();
    let token = signer.sign(&json!({ "iss": ISSUER }));
    for _ in 0..3 {
        assert_eq!(issuers.identify(&token).await.unwrap_err().code, Code::Busy);
    }
    assert_eq!(slow.asked().len(), 1);
}

#[tokio::test]
async fn without_keys_a_token_is_refused_temporarily() {
    let (signer, clock) = (Signer::ed25519("d", 1), ManualClock::new());
    for (status, body) in [(500, ""), (200, "{}"), (200, "{\"keys\": []}"), (200, "<html>")] {
        let fake = MockServer::start(move |_| mock_reply(status, body)).await;
        let (jwks_url, ca_file) = (fake.url.clone(), fake.ca_file.clone());
        let issuers = open(IssuerOptions { jwks_url, ca_file, ..options() }, &clock).unwrap();
        let fault = issuers.identify(&signer.sign(&json!({ "iss": ISSUER }))).await.unwrap_err();
        assert_eq!((fault.code, fault.retry_after.is_zero()), (Code::Busy, false), "{status} {body}");
    }
}

#[test]
fn only_usable_verification_keys_are_taken_from_a_set() {
    let (rsa, good) = (Signer::rsa("r").public_jwk(), Signer::ed25519("d", 1).public_jwk());
    let changed = |key: &Value, field: &str, value: &str| {
        let mut key = key.clone();
        key[field] = value.into();
        key
    };
    let bad = json!([
        changed(&rsa, "use", "enc"),
        changed(&rsa, "alg", "ES256"),
        changed(&rsa, "n", "AQAB"),
        changed(&good, "x", "AQAB"),
        changed(&good, "crv", "Ed448"),
        { "kty": "oct", "k": "c2VjcmV0" },
        { "kty": "EC", "crv": "P-256", "x": "AQAB", "y": "AQAB" },
        7,
    ]);
    assert!(keys::parse_nonempty_key_set(json!({ "keys": bad }).to_string().as_bytes()).is_err());
    let mut all = bad.as_array().unwrap().clone();
    all.push(good);
    let taken = keys::parse_nonempty_key_set(json!({ "keys": all }).to_string().as_bytes()).unwrap();
    assert_eq!(taken.iter().map(|key| key.id.as_str()).collect::<Vec<_>>(), ["d"]);
}

#[tokio::test]
async fn keys_can_come_from_a_file_and_invalid_settings_are_reported() {
    let (signer, clock) = (Signer::ed25519("d", 1), ManualClock::new());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), json!({ "keys": [signer.public_jwk()] }).to_string()).unwrap();
    let jwks_file = file.path().to_path_buf();
    let good = IssuerOptions { jwks_file: jwks_file.clone(), ..options() };
    let issuers = open(good.clone(), &clock).unwrap();
    let now = clock.now().0 / 1000;
    let token = signer.sign(&json!({ "iss": ISSUER, "aud": "skein", "sub": "u-1", "exp": now + 300 }));
    assert_eq!(issuers.identify(&token).await.unwrap().name, "");
    let url = |url: &str| IssuerOptions { jwks_url: url.into(), jwks_file: Default::default(), ..good.clone() };
    for (options, key) in [
        (IssuerOptions { issuer: String::new(), ..good.clone() }, "issuer"),
        (IssuerOptions { audience: Vec::new(), ..good.clone() }, "audience"),
        (IssuerOptions { jwks_file: "/nonexistent/keys".into(), ..good.clone() }, "jwks_file"),
        (IssuerOptions { jwks_file, ..url("https://example.org/keys") }, "jwks_url"),
        (IssuerOptions { ca_file: "/nonexistent/ca".into(), ..url("https://example.org/keys") }, "ca_file"),
        (url("http://example.org/keys"), "jwks_url"),
        (url(""), "jwks_url"),
    ] {
        let error = open(options, &clock).err().unwrap();
        assert_eq!(error.key, format!("auth.issuers.corp.{key}"), "{error}");
    }
    let twice = BTreeMap::from([("a".to_owned(), good.clone()), ("b".to_owned(), good)]);
    let error = Issuers::open(&twice, &Limits::default(), clock).err().unwrap();
    assert_eq!(error.key, "auth.issuers.b.issuer");
}
