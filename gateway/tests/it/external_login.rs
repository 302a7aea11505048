//! Signing in with the token of an external issuer.

use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ed25519_dalek::SigningKey;
use fanout::Code;
use fanout::issuers::IssuerOptions;
use gateway::auth::AdminKey;
use gateway::config::Config;
use gateway::node::Node;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use sequencer::{Clock, SystemClock};
use serde_json::{Value, json};

use crate::raw::http::{Answer, post};
use crate::raw::{Raw, register, start_with};

/// An external token issuer for tests. The errors for a token with an unknown or missing issuer are tested in
/// `fanout/src/issuers/`.
pub struct Issuer {
    name: &'static str,
    key: EncodingKey,
    file: tempfile::NamedTempFile,
}

impl Issuer {
    pub fn new(name: &'static str, seed: u8) -> Issuer {
        let file = tempfile::NamedTempFile::new().unwrap();
        let public = SigningKey::from_bytes(&[seed; 32]).verifying_key();
        let x = URL_SAFE_NO_PAD.encode(public.as_bytes());
        let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": name, "x": x }] });
        std::fs::write(file.path(), keys.to_string()).unwrap();
        // The PKCS#8 prefix that precedes the 32 bytes of an Ed25519 private key.
        let mut der = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20".to_vec();
        der.extend([seed; 32]);
        Issuer { name, key: EncodingKey::from_ed_der(&der), file }
    }

    pub fn token(&self, subject: &str, name: &str) -> String {
        self.sign(json!({ "iss": self.name, "aud": "skein", "sub": subject, "name": name }))
    }

    fn sign(&self, mut claims: Value) -> String {
        let header = Header { kid: Some(self.name.into()), ..Header::new(Algorithm::EdDSA) };
        claims["exp"] = (SystemClock.now().0 / 1000 + 3600).into();
        encode(&header, &claims, &self.key).unwrap()
    }

    /// Configures a node to trust this issuer.
    pub fn add_to_config(&self, config: &mut Config, create_users: bool) {
        let (issuer, audience, name_claim) = (self.name.into(), vec!["skein".into()], "name".into());
        let jwks_file = PathBuf::from(self.file.path());
        let options =
            IssuerOptions { issuer, audience, name_claim, jwks_file, create_users, ..IssuerOptions::default() };
        config.auth.issuers.insert(self.name.into(), options);
    }
}

async fn sign_in(node: &Node, token: String) -> Answer {
    post(node, "account.external", "", json!({ "token": token })).await
}

/// Signs in, and returns the account's id and name.
async fn signed_in(node: &Node, token: String) -> (Value, String) {
    let answer = sign_in(node, token).await;
    assert_eq!(answer.status, 200, "{}", answer.json);
    (answer.json["user"].clone(), answer.json["name"].as_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_external_identity_has_one_account_whatever_its_name() {
    let (dir, corp) = (tempfile::tempdir().unwrap(), Issuer::new("corp", 1));
    let node = start_with(dir.path(), |config| corp.add_to_config(config, true)).await;
    let ben = register(&node, "ben").await;
    let (ann, name) = signed_in(&node, corp.token("1", "Ann")).await;
    assert_eq!(name, "Ann");
    assert_eq!(signed_in(&node, corp.token("1", "Anna")).await, (ann.clone(), name));
    // A local account named ben exists, and belongs to a different user.
    let (other, name) = signed_in(&node, corp.token("2", "Ben")).await;
    assert_ne!(other, json!(ben.user.to_string()));
    assert!(name.starts_with("Ben-") && name.len() == "Ben-123456".len(), "{name}");
    let at_once = [(); 5].map(|()| signed_in(&node, corp.token("3", "Cam")));
    let at_once = futures::future::join_all(at_once).await;
    assert!(at_once.iter().all(|one| *one == at_once[0]), "{at_once:?}");
    node.drain().await;

    let node = start_with(dir.path(), |config| corp.add_to_config(config, true)).await;
    let login = proto::ExternalLogin { token: corp.token("1", "Ann") };
    let tokens: proto::Tokens = Raw::connect(&node).await.call(Operation::ExternalLogin, &login).await.unwrap();
    assert_eq!(json!(tokens.user.to_string()), ann);
    drop(Raw::signed_in(&node, &tokens.access_token).await);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_external_login_gives_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let (corp, club) = (Issuer::new("corp", 1), Issuer::new("club", 2));
    let node = start_with(dir.path(), |config| {
        corp.add_to_config(config, true);
        club.add_to_config(config, false);
    })
    .await;
    let boss = AdminKey::load(&node.admin_key_file()).unwrap().token(SystemClock.now());
    let (ann, _) = signed_in(&node, corp.token("1", "ann")).await;
    assert_eq!(post(&node, "account.disable", &boss, json!({ "user": ann })).await.status, 200);
    let dan = club.token("2", "dan");
    let account = json!({ "users": [{ "name": "dan", "issuer": "club", "subject": "2" }] });
    assert_eq!(post(&node, "admin.import_users", &boss, account).await.status, 200);
    let tokens = sign_in(&node, dan.clone()).await.json;
    let delete = |password: String| json!({ "password": password });
    let token = tokens["access_token"].as_str().unwrap();
    let refused = post(&node, "account.delete", token, delete(corp.token("1", "ann"))).await;
    assert_eq!(refused.refused(), "bad_credentials");
    assert_eq!(post(&node, "account.delete", token, delete(dan.clone())).await.status, 200);
    for (token, name) in [
        ("x.y.z".into(), "unauthenticated"),
        (club.token("1", "eve"), "forbidden"),
        (club.token("2", "dan"), "no_such_user"),
        (corp.token("1", "ann"), "account_disabled"),
    ] {
        assert_eq!(sign_in(&node, token).await.refused(), name);
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_binds_an_account_to_an_external_identity() {
    let (dir, club) = (tempfile::tempdir().unwrap(), Issuer::new("club", 2));
    let node = start_with(dir.path(), |config| club.add_to_config(config, false)).await;
    let boss = AdminKey::load(&node.admin_key_file()).unwrap().token(SystemClock.now());
    let eve = register(&node, "eve").await;
    let import = async |users: Value| {
        let imported =
            post(&node, "admin.import_users", &boss, json!({ "users": users, "match_existing": true })).await.json;
        let refusals = imported["refusals"].as_array().unwrap();
        refusals.iter().map(|refusal| refusal["error"]["code"].as_u64().unwrap() as u32).collect::<Vec<_>>()
    };
    let good = json!([
        { "name": "eve", "issuer": "club", "subject": "1" },
        { "name": "fay", "issuer": "club", "subject": "2" },
    ]);
    assert_eq!(import(good.clone()).await, [0u32; 0]);
    assert_eq!(import(good).await, [0u32; 0], "it may be said again");
    let bad = json!([{ "name": "gus", "issuer": "club", "subject": "1" }, { "name": "hal", "subject": "3" }]);
    assert_eq!(import(bad).await, [Code::NameTaken, Code::BadField].map(Code::number));
    assert_eq!(signed_in(&node, club.token("1", "x")).await, (json!(eve.user.to_string()), "eve".into()));
    assert_eq!(signed_in(&node, club.token("2", "x")).await.1, "fay");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identity_returns_after_a_deletion_and_can_be_moved_and_unlinked() {
    let (dir, corp) = (tempfile::tempdir().unwrap(), Issuer::new("corp", 1));
    let node = start_with(dir.path(), |config| corp.add_to_config(config, true)).await;
    let boss = AdminKey::load(&node.admin_key_file()).unwrap().token(SystemClock.now());
    let mut accounts = Vec::new();
    for _ in 0..3 {
        let (one, other) =
            tokio::join!(signed_in(&node, corp.token("1", "ann")), signed_in(&node, corp.token("1", "ann")));
        assert!(one == other && one.1.starts_with("ann") && !accounts.contains(&one.0), "{one:?} {other:?}");
        assert_eq!(post(&node, "user.delete", &boss, json!({ "user": one.0 })).await.status, 200);
        accounts.push(one.0);
    }

    let (empty, erin) = (sign_in(&node, corp.token("2", "a/b")).await.json, register(&node, "erin").await);
    assert_eq!(empty["name"], "ab");
    let link = |replace| json!({ "user": erin.user.to_string(), "issuer": "corp", "subject": "2", "replace": replace });
    assert_eq!(post(&node, "user.link_identity", &boss, link(false)).await.refused(), "name_taken");
    assert_eq!(post(&node, "user.link_identity", &boss, link(true)).await.status, 200);
    assert_eq!(signed_in(&node, corp.token("2", "a/b")).await.1, "erin");
    let old_session = post(&node, "account.sessions", empty["access_token"].as_str().unwrap(), json!({})).await;
    assert_eq!(old_session.refused(), "session_over");

    let unlinked = post(&node, "user.unlink_identity", &boss, json!({ "issuer": "corp", "subject": "2" })).await;
    assert_eq!(unlinked.json["user"], erin.user.to_string());
    assert!(signed_in(&node, corp.token("2", "a/b")).await.1.starts_with("ab-"));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_is_refused_if_the_name_and_its_fallbacks_are_all_taken() {
    let corp = Issuer::new("corp", 1);
    let mut names = vec!["ann".to_owned()];
    // The suffix that the server appends to an already taken user name is the same on every node where the user signs
    // in.
    for is_taken in [false, false, true] {
        let dir = tempfile::tempdir().unwrap();
        let node = start_with(dir.path(), |config| corp.add_to_config(config, true)).await;
        for name in &names {
            register(&node, name).await;
        }
        let answer = sign_in(&node, corp.token("1", "ann")).await;
        match is_taken {
            false => names.push(answer.json["name"].as_str().unwrap().to_owned()),
            true => assert_eq!(answer.refused(), "name_taken"),
        }
        node.drain().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_recipes_of_the_manual_accept_tokens_of_the_documented_shapes() {
    let page = include_str!("../../../docs/operations/accounts.md");
    let recipes =
        page.split_once("### Providers").unwrap().1.split("```").nth(1).unwrap().strip_prefix("toml").unwrap();
    let mut issuers = Config::default().auth.issuers;
    let listed: std::collections::BTreeMap<_, _> =
        toml::from_str::<toml::Table>(recipes).unwrap()["auth"]["issuers"].clone().try_into().unwrap();
    issuers.extend(listed);
    let (dir, signer) = (tempfile::tempdir().unwrap(), Issuer::new("key", 1));
    for options in issuers.values_mut() {
        (options.jwks_url, options.jwks_file) = (String::new(), signer.file.path().into());
    }
    let node = start_with(dir.path(), |config| config.auth.issuers = issuers.clone()).await;
    let groups = vec!["00000000-0000-4000-8000-000000000000"; 200];
    for (provider, name, mut claims) in [
        (
            "keycloak",
            "ann",
            json!({ "aud": "CLIENT_ID", "azp": "CLIENT_ID", "typ": "ID", "preferred_username": "ann" }),
        ),
        ("auth0", "ben", json!({ "aud": "CLIENT_ID", "nickname": "ben", "name": "ben@example.org" })),
        (
            "entra",
            "Cam Li",
            json!({ "aud": "CLIENT_ID", "name": "Cam Li", "preferred_username": "c@example.org", "groups": groups }),
        ),
        (
            "firebase",
            "dee",
            json!({ "aud": "PROJECT_ID", "email": "dee@example.org", "firebase": { "sign_in_provider": "password" } }),
        ),
        ("supabase", "eve", json!({ "aud": "authenticated", "email": "", "user_metadata": { "user_name": "eve" } })),
        ("clerk", "user-", json!({ "azp": "https://SITE", "sid": "sess_1", "v": 2 })),
    ] {
        (claims["iss"], claims["sub"]) = (issuers[provider].issuer.clone().into(), "provider|1".into());
        let login = proto::ExternalLogin { token: signer.sign(claims) };
        let tokens: proto::Tokens = Raw::connect(&node).await.call(Operation::ExternalLogin, &login).await.unwrap();
        assert_eq!(tokens.name.trim_end_matches(|c: char| c.is_ascii_digit()), name, "{provider}");
        assert_eq!(signed_in(&node, login.token).await.1, tokens.name);
    }
    node.drain().await;
}
