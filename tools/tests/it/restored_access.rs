//! The sessions, tokens and keys that a restore ends or keeps.

use serde_json::{Value, json};

use crate::support::http::request;
use crate::support::test_node::{TestNode, copy_dir};

fn call(node: &TestNode, credential: &Value, operation: &str, body: Value) -> Value {
    let bearer = credential.as_str().map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
    serde_json::from_str(&request(&node.http, &format!("POST /v1/{operation}"), &bearer, &body.to_string()).body)
        .unwrap()
}

fn sign_in(node: &TestNode) -> Value {
    call(node, &Value::Null, "account.login", json!({"name": "alice", "password": "alice-demo"}))
}

/// The error code of a reply, or `ok`.
fn outcome(reply: Value) -> String {
    reply["error"]["name"].as_str().unwrap_or("ok").to_owned()
}

/// Runs a command that restores the backup of `node`, and starts the result with the same signing keys.
fn restore(node: &TestNode, command: &str) -> TestNode {
    let mut copy = TestNode::unstarted(tempfile::tempdir().unwrap());
    copy.admin(&Vec::from_iter(command.split(' ').chain(node.path("backups").to_str())));
    copy_dir(&node.data().join("keys"), &copy.data().join("keys"));
    copy.start();
    copy
}

#[test]
fn a_restore_ends_all_access_that_it_is_not_told_to_keep() {
    let node = TestNode::new();
    node.sign_in("alice");
    node.run(&["bot", "create", "helper"]).done();
    let bot_key = node.run(&["bot", "key", "helper", "--scope", "read"]).done().stdout_text();
    let service_key = node.admin(&["service-key", "create", "app", "--scope", "users"])[0]["key"].take();
    let (phone, minted) = (sign_in(&node), json!(node.mint("alice")));
    let device = json!({"device": "phone", "provider": "log", "token": "wakes-the-phone"});
    assert_eq!(outcome(call(&node, &phone["access_token"], "device.register", device)), "ok");
    node.save(&node.path("backups"));
    let later = sign_in(&node);

    // `unauthenticated` leaves a device its data, which `session_over` deletes.
    let ended = "unauthenticated";
    for (command, expected) in [
        ("backup restore", [ended; 6]),
        ("backup restore --shards=3 --keep-keys", [ended, ended, ended, ended, "ok", "ok"]),
        ("import --dev", [ended; 6]),
        ("backup restore --keep-sessions", ["ok", "ok", "ok", "session_over", "ok", "ok"]),
    ] {
        let copy = restore(&node, command);
        let list = |token| call(&copy, token, "account.sessions", json!({}));
        let replies = [
            list(&phone["access_token"]),
            call(&copy, &Value::Null, "account.refresh", json!({"refresh_token": phone["refresh_token"]})),
            list(&minted),
            list(&later["access_token"]),
            call(&copy, &service_key, "user.create", json!({"name": "zoe"})),
            call(&copy, &Value::Null, "bot.login", json!({"api_key": bot_key})),
        ];
        assert_eq!(replies.map(outcome), expected, "{command}");

        let (keeps_sessions, again) = (expected[0] == "ok", sign_in(&copy));
        let sessions = list(&again["access_token"])["sessions"].take();
        assert_eq!(sessions.as_array().unwrap().len() > 1, keeps_sessions, "{command}: {sessions}");
        let (out, data) = (copy.path("all.jsonl"), copy.data());
        let export =
            ["export", "--format", "jsonl", "--out", out.to_str().unwrap(), "--data-dir", data.to_str().unwrap()];
        assert_eq!(copy.run(&export).done().stderr_text().contains("push tokens"), keeps_sessions, "{command}");
    }
}

#[test]
fn a_planned_move_keeps_the_tokens_since_the_last_restore_and_no_earlier_ones() {
    let node = TestNode::new();
    let before = json!(node.mint("alice"));
    node.save(&node.path("backups"));
    let restored = restore(&node, "backup restore");
    let since = json!(restored.mint("alice"));
    restored.save(&restored.path("backups"));
    let moved = restore(&restored, "backup restore --keep-sessions");
    let outcomes = [before, since].map(|token| outcome(call(&moved, &token, "account.sessions", json!({}))));
    assert_eq!(outcomes, ["unauthenticated", "ok"]);
}

#[test]
fn invite_links_and_the_webhooks_of_bots_end_with_the_keys() {
    let node = TestNode::new();
    let alice = |node: &TestNode, operation: &str, body: Value| call(node, &json!(node.mint("alice")), operation, body);
    node.sign_in("alice");
    node.run(&["bot", "create", "helper"]).done();
    node.run(&["bot", "webhook", "helper", "log"]).done();
    let group = alice(&node, "group.create", json!({"name": "club"}))["conversation"].take();
    let link =
        alice(&node, "group.link", json!({"conversation": group, "uses": 5, "until_ms": 1_u64 << 42}))["link"].take();
    node.save(&node.path("backups"));

    for (command, expected) in [("backup restore", "no_such_link"), ("backup restore --keep-keys", "ok")] {
        let copy = restore(&node, command);
        let joined = call(&copy, &json!(copy.mint("bob")), "group.join", json!({"conversation": group, "link": link}));
        assert_eq!(outcome(joined), expected, "{command}");
        let (out, data) = (copy.path("all.jsonl"), copy.data());
        let export =
            ["export", "--format", "jsonl", "--out", out.to_str().unwrap(), "--data-dir", data.to_str().unwrap()];
        assert_eq!(copy.run(&export).done().stderr_text().contains("bots' webhooks"), expected == "ok", "{command}");
    }
}
