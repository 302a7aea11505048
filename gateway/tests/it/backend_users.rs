//! A backend's control of its users: the scope `accounts`, external ids, and deletion without a password.

use serde_json::{Value, json};
use skein_test_support::wait_for;

use crate::audit::entries;
use crate::backend_api::{Api, assert_begins, text};
use crate::raw::start;

/// Returns a client with the token that this request mints.
async fn mint(key: &Api, request: Value) -> Api {
    key.with_bearer(&text(&key.ok("user.mint_tokens", request).await["tokens"][0]["access_token"]))
}

async fn create(key: &Api, name: &str, external_id: &str) -> String {
    text(&key.ok("user.create", json!({"name": name, "external_id": external_id})).await["user"])
}

#[tokio::test(flavor = "multi_thread")]
async fn an_external_id_names_exactly_one_person() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = Api::admin(&node);
    let key = admin.create_key("shop", &["users", "tokens", "act-as", "accounts"]).await;
    let request = json!({"name": "Ann", "external_id": "Ab3X", "request_id": uuid::Uuid::now_v7().to_string()});
    let created = key.ok("user.create", request.clone()).await;
    assert_eq!(key.ok("user.create", request).await, created, "a retry");
    let (ann, ben) = (text(&created["user"]), create(&key, "Ben", "aB3x").await);
    let taken = key.refusal("user.create", json!({"name": "cam", "external_id": "Ab3X"})).await;
    assert!(taken.ends_with(&format!("name_taken: the external id belongs to user {ann}")), "{taken}");
    let cam = key.create_user("cam").await;

    let minted = key.ok("user.mint_tokens", json!({"names": ["cam"], "external_ids": ["aB3x", "Ab3X"]})).await;
    assert_eq!([0, 1, 2].map(|at| text(&minted["tokens"][at]["user"])), [cam.as_str(), &ben, &ann]);
    let inexact = [json!({"external_ids": ["ab3x"]}), json!({"names": ["ann"]}), json!({"names": ["CAM"]})];
    for request in inexact {
        assert_begins(key.refusal("user.mint_tokens", request).await, "404 no_such_user");
    }
    for user in ["external/AB3X", "ann"] {
        assert_begins(key.acting_as(user).refusal("conversation.list", json!({})).await, "404 no_such_user");
    }
    key.acting_as("external/aB3x").ok("profile.set", json!({"nickname": "Benny"})).await;
    let listed = key.ok("user.list", json!({"query": "benny"})).await["users"][0].clone();
    assert_eq!([&listed["user"], &listed["external_id"]].map(text), [ben.as_str(), "aB3x"]);
    let found = key.ok("user.find", json!({"names": ["cam"], "external_ids": ["ab3x", "Ab3X"]})).await;
    assert_eq!(found["users"], json!([{"user": cam, "name": "cam"}, created]));
    for user in [mint(&key, json!({"names": ["cam"]})).await, key.acting_as("cam")] {
        assert_eq!(user.ok("user.find", json!({"ids": [ann]})).await["users"], json!([{"user": ann, "name": "Ann"}]));
        assert_begins(user.refusal("user.find", json!({"external_ids": ["Ab3X"]})).await, "403 forbidden");
    }

    let users = [("CAM", "other"), ("Ann", "other"), ("dan", "Ab3X"), ("cam", "c"), ("eve", "e"), ("EVE", "E")];
    let users = users.map(|(name, id)| json!({"name": name, "external_id": id}));
    let imported = admin.ok("admin.import_users", json!({"users": users, "match_existing": true})).await;
    let ids: Vec<String> =
        imported["users"].as_array().unwrap().iter().map(|user| text(&user["external_id"])).collect();
    assert_eq!(ids, ["c", "e"], "{imported}");
    assert_eq!(
        key.ok("user.find", json!({"names": ["dan"], "external_ids": ["other", "E"]})).await["users"],
        json!([])
    );

    key.ok("user.set_external_id", json!({"user": ben, "external_id": "b"})).await;
    key.ok("user.delete", json!({"external_id": "Ab3X"})).await;
    for (name, id) in [("fay", "aB3x"), ("gus", "Ab3X")] {
        let user = create(&key, name, id).await;
        assert_eq!(key.ok("user.mint_tokens", json!({"external_ids": [id]})).await["tokens"][0]["user"], user);
    }

    // A refused request leaves the id free, and of several that race for it only the winner creates an account.
    assert_begins(key.refusal("user.create", json!({"name": "cam", "external_id": "r"})).await, "409 name_taken");
    let names = ["hal", "ida", "jon", "kit"];
    let race = names.map(|name| key.post("user.create", json!({"name": name, "external_id": "r"})));
    futures::future::join_all(race).await;
    let found = key.ok("user.find", json!({"names": names})).await;
    let ids: Vec<&Value> = found["users"].as_array().unwrap().iter().map(|user| &user["external_id"]).collect();
    assert_eq!(ids, ["r"], "{found}");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keys_names_match_exactly_and_a_users_in_any_case() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = Api::admin(&node);
    let key = admin.create_key("shop", &["users", "tokens", "act-as", "operator"]).await;
    key.create_user("Ab3X").await;
    key.create_user("ben").await;
    let (acting, ben) = (key.acting_as("ben"), mint(&key, json!({"names": ["ben"]})).await);
    for (name, is_exact) in [("aB3x", false), ("Ａb3X", false), ("Ab3X", true)] {
        let (one, list, status) = (json!({"name": name}), json!({"names": [name]}), if is_exact { 200 } else { 404 });
        for (api, operation, request) in [
            (&key, "user.mint_tokens", &list),
            (&key, "admin.inspect_user", &one),
            (&key.acting_as(name), "conversation.list", &json!({})),
            (&acting, "conversation.open", &one),
            (&admin, "admin.mint_tokens", &list),
        ] {
            assert_eq!(api.post(operation, request.clone()).await.0, status, "{operation} of {name}");
        }
        for (api, is_found) in [(&key, is_exact), (&acting, is_exact), (&ben, true)] {
            for (operation, field) in [("user.find", "users"), ("profile.get", "profiles")] {
                let found = api.ok(operation, list.clone()).await;
                assert_eq!(found[field] != json!([]), is_found, "{operation} of {name}");
            }
        }
    }
    assert_begins(admin.refusal("admin.erase_user", json!({"name": "aB3x"})).await, "404 no_such_user");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_scope_accounts_and_the_user_can_end_an_account() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = Api::admin(&node);
    let others =
        admin.create_key("old", &["act-as", "users", "tokens", "groups", "moderation", "system", "operator"]).await;
    let key = admin.create_key("owner", &["accounts"]).await;
    let (ann, of_ann) = (create(&others, "ann", "Ab3X").await, json!({"external_id": "Ab3X"}));
    let operations = ["user.suspend", "user.reinstate", "user.set_password", "user.erase", "user.delete"];
    for operation in operations {
        assert_begins(others.refusal(operation, of_ann.clone()).await, "403 scope_missing");
        assert_begins(others.acting_as("ann").refusal(operation, of_ann.clone()).await, "403 forbidden");
    }
    assert_begins(others.acting_as("ann").refusal("account.delete", json!({})).await, "401 bad_credentials");

    let login = json!({"name": "ann", "password": "a new password"});
    key.ok("user.set_password", json!({"external_id": "Ab3X", "password": login["password"]})).await;
    let with_password = mint(&others, json!({"names": ["ann"]})).await;
    assert_begins(with_password.refusal("account.delete", json!({})).await, "401 bad_credentials");
    key.ok("user.suspend", of_ann.clone()).await;
    assert_begins(key.refusal("account.login", login.clone()).await, "422 account_disabled");
    key.ok("user.reinstate", of_ann.clone()).await;
    assert_eq!(key.ok("account.login", login).await["user"], ann);
    assert_eq!(key.ok("user.delete", of_ann).await, json!({"user": ann, "erased": false}));
    assert_eq!(key.ok("user.erase", json!({"user": ann})).await["user"], ann);
    let recorded = wait_for("the audit entries", async || {
        let lines = entries(&admin, json!({"operations": operations})).await;
        if lines.len() >= operations.len() { Ok(lines) } else { Err(lines) }
    });
    for line in recorded.await {
        assert!(line.starts_with("key:owner user.") && line.ends_with(&ann) && !line.contains("Ab3X"), "{line}");
    }

    others.create_user("ben").await;
    let ben = mint(&others, json!({"names": ["ben"]})).await;
    ben.ok("bot.create", json!({"name": "helper"})).await;
    let bot = mint(&others, json!({"names": ["helper"]})).await;
    assert_begins(bot.refusal("account.delete", json!({})).await, "401 bad_credentials");
    let of_revoked_key = mint(&admin.create_key("retired", &["tokens"]).await, json!({"names": ["ben"]})).await;
    admin.ok("service_key.revoke", json!({"name": "retired", "keep_tokens": true})).await;
    let refusal = of_revoked_key.refusal("account.delete", json!({})).await;
    assert!(refusal.contains("not_allowed: this token cannot delete an account"), "{refusal}");
    ben.ok("account.delete", json!({})).await;
    assert_eq!(others.ok("user.find", json!({"names": ["ann", "ben", "helper"]})).await["users"], json!([]));
    node.drain().await;
}
