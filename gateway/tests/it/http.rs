//! Tests that every operation gives the same responses and errors over HTTP as over the binary protocol, and only the
//! errors that the operation table lists.

use bytes::{BufMut, BytesMut};
use fanout::Code;
use gateway::auth::AdminKey;
use gateway::wire::operation::{Operation, Who};
use gateway::wire::{frame, proto};
use sequencer::{Clock, SystemClock};
use serde_json::json;

use crate::raw::http::{Answer, begin, http_request, post};
use crate::raw::{Raw, register, start, start_with};

/// Bytes that are neither valid protobuf nor valid JSON.
const GARBAGE: &[u8] = b"\x0a\xff\xff\xff\xff\x0fno";

#[tokio::test(flavor = "multi_thread")]
async fn users_can_exchange_messages_over_http() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let account = |name: &str| json!({"name": name, "password": "correct horse"});
    let ada = post(&node, "account.register", "", account("ada")).await;
    assert_eq!((ada.status, &ada.json["name"]), (200, &json!("ada")));
    let taken = post(&node, "account.register", "", account("ada")).await;
    assert_eq!((taken.status, taken.refused()), (409, "name_taken"));
    let ben = post(&node, "account.register", "", account("ben")).await;
    let token = |tokens: &Answer| tokens.json["access_token"].as_str().unwrap().to_owned();
    let (ada, ben) = (token(&ada), token(&ben));

    let chat = post(&node, "conversation.open", &ada, json!({"name": "ben"})).await.json["conversation"].clone();
    let id = uuid::Uuid::now_v7();
    let send = json!({"messages": [
        {"conversation": chat, "content": "hello", "client_msg_id": id},
        {"conversation": chat, "content": "there"},
    ], "want_accepted": true});
    let sent = post(&node, "message.send", &ada, send.clone()).await;
    assert_eq!((sent.status, &sent.json["seq_ids"], &sent.json["duplicates"]), (200, &json!([1, 2]), &json!([])));
    let again = post(&node, "message.send", &ada, send).await;
    assert_eq!((&again.json["seq_ids"], &again.json["duplicates"]), (&json!([1, 3]), &json!([0])));
    let page = post(&node, "message.history", &ben, json!({"conversation": chat})).await;
    let texts: Vec<_> = page.json["records"].as_array().unwrap().iter().map(|record| &record["content"]).collect();
    assert_eq!(texts, ["hello", "there", "there"]);
    assert_eq!(page.json["records"][0]["client_msg_id"], json!(id));
    let read = post(&node, "receipt.read", &ben, json!({"moves": [{"conversation": chat, "seq_id": 3}]})).await;
    assert_eq!((read.status, &read.json["refusals"]), (200, &json!([])));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_has_an_http_status_and_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let ada = register(&node, "ada").await.access_token;
    let nothing = || json!({});
    for (operation, token, body, status, name) in [
        ("user.find", "", nothing(), 401, "unauthenticated"),
        ("user.find", "x.y.z", nothing(), 401, "unauthenticated"),
        ("user.find", &*ada, json!({"name": "ben"}), 400, "bad_field"),
        ("admin.list_shards", &ada, nothing(), 403, "forbidden"),
        ("user.lose", &ada, nothing(), 404, "unknown_operation"),
        ("push.drain", &ada, nothing(), 404, "unknown_operation"),
        ("conversation.open", &ada, json!({"name": "nobody"}), 404, "no_such_user"),
        ("account.login", "a token that is over", json!({"name": "ada", "password": "no"}), 401, "bad_credentials"),
        ("group.create", &ada, json!({"name": "x".repeat(70_000)}), 413, "too_long"),
        ("group.create", &ada, json!({"name": "x".repeat(300_000)}), 413, "too_long"),
    ] {
        let answer = post(&node, operation, token, body).await;
        assert_eq!((answer.status, answer.refused()), (status, name), "{operation}: {}", answer.json);
        assert_eq!(answer.head.contains("www-authenticate: bearer"), status == 401);
    }
    let named = post(&node, "user.find", &ada, json!({"name": "ben"})).await.json.to_string();
    assert!(named.contains("names, ids"), "{named}");
    assert_eq!(http_request(&node, "GET /v1/ping", "", b"").await.status, 405);
    assert_eq!(http_request(&node, "POST /v1/ping", "", b"").await.json["echo"], 0);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_becomes_invalid_when_its_session_ends() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let ada = register(&node, "ada").await.access_token;
    assert_eq!(post(&node, "user.find", &ada, json!({})).await.status, 200);
    assert_eq!(post(&node, "account.signout", &ada, json!({})).await.status, 200);
    for (operation, body) in [("user.find", json!({})), ("message.send", json!({"messages": [{"content": "x"}]}))] {
        let over = post(&node, operation, &ada, body).await;
        assert_eq!((over.status, over.refused()), (401, "session_over"), "{operation}");
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_without_a_session_ends_when_all_sessions_are_signed_out() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = AdminKey::load(&node.admin_key_file()).unwrap().token(SystemClock.now());
    let ada = register(&node, "ada").await;
    for (operation, by, body) in [
        ("account.signout", &ada.access_token, json!({"others": true})),
        ("account.password", &admin, json!({"user": ada.user.to_string(), "new": "a-new-password"})),
        ("account.disable", &admin, json!({"user": ada.user.to_string()})),
    ] {
        let minted = post(&node, "admin.mint_tokens", &admin, json!({"names": ["ada"]})).await;
        let token = minted.json["tokens"][0]["access_token"].as_str().unwrap();
        assert_eq!(post(&node, "group.create", token, json!({"name": "tea"})).await.status, 200);
        assert_eq!(post(&node, operation, by, body).await.status, 200, "{operation}");
        let over = post(&node, "group.create", token, json!({"name": "tea"})).await;
        assert_eq!((over.status, over.refused()), (401, "session_over"), "{operation}");
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_http_request_does_not_count_as_a_connected_device() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.limits.user_connections = 1).await;
    let ada = register(&node, "ada").await.access_token;
    let mut raw = Raw::signed_in(&node, &ada).await;
    assert_eq!(post(&node, "conversation.list", &ada, json!({})).await.status, 200);
    assert_eq!(raw.call::<proto::Pong>(Operation::Ping, &proto::Ping { echo: 7 }).await.unwrap().echo, 7);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_requests_block_neither_other_clients_nor_probes() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let mut slow = Vec::new();
    for _ in 0..200 {
        slow.push(begin(&node, "POST /v1/ping", "", 2).await);
    }
    assert_eq!(post(&node, "ping", "", json!({})).await.status, 200);
    assert_eq!(http_request(&node, "GET /readyz", "", b"").await.status, 200);
    drop(slow);
    node.drain().await;
}

/// Whether an error code is a deliberate refusal of the request rather than an internal server failure.
fn is_proper_refusal(code: u32) -> bool {
    Code::from_number(code).is_some_and(|code| !matches!(code, Code::Internal | Code::UnknownOperation))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_responds_to_any_input() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let admin = AdminKey::load(&node.admin_key_file()).unwrap().token(SystemClock.now());
    for (operation, is_admin) in Operation::requests().flat_map(|operation| [(operation, false), (operation, true)]) {
        let name = operation.name();
        // Use a new caller for each operation, so that one operation's effect on the account cannot influence the next
        // operation.
        let caller = format!("u{}{is_admin}", operation.number());
        let token = if is_admin { admin.clone() } else { register(&node, &caller).await.access_token };
        let mut raw = Raw::signed_in(&node, &token).await;
        // The empty body comes last, because it is a valid sign-out, which closes the connection.
        for (id, body) in [(1001, GARBAGE), (1002, &b""[..])] {
            let mut out = BytesMut::new();
            frame::encode_with(&mut out, 0, operation.number(), id, |out| out.put_slice(body));
            raw.write(&out).await;
            let refused = raw.answer::<()>(id).await.err();
            assert!(refused.iter().all(|error| is_proper_refusal(error.code)), "{name} of {body:?}: {refused:?}");
        }
        for body in [&b"{}"[..], GARBAGE, br#"{"nonsense": 1}"#] {
            let answer = http_request(&node, &format!("POST /v1/{name}"), &token, body).await;
            let code = answer.json["error"]["code"].as_u64();
            assert!(code.is_none_or(|code| is_proper_refusal(code as u32)), "{name} of {body:?}: {}", answer.json);
            assert_eq!(answer.status == 200, code.is_none(), "{name} of {body:?}: {}", answer.json);
            assert!(answer.status != 200 || body == b"{}", "{name} takes {body:?}");
        }
        let forbidden = operation.about().who == Who::Admin && !is_admin;
        assert!(!forbidden || post(&node, name, &token, json!({})).await.status == 403, "{name}");
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hello_without_a_version_is_told_which_field_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let answer = post(&node, "hello", "", json!({"token": "any"})).await;
    assert_eq!(answer.refused(), "bad_version");
    assert_eq!(answer.json["error"]["message"], "the field `version` of hello is missing or 0: set it to 1");
    node.drain().await;
}
