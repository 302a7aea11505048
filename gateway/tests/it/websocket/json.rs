//! The subprotocol `skein.json.v1`.

use serde_json::Value;
use tungstenite::protocol::frame::Frame as Fragment;
use tungstenite::protocol::frame::coding::{Data, OpCode};

use super::*;
use crate::backend_api::Api;

async fn connect_json(node: &Node) -> WebSocketClient {
    WebSocketClient::connect(node.http_addr(), JSON_SUBPROTOCOL).await
}

/// Logs in to a demo account, and attaches.
async fn sign_in(node: &Node, name: &str) -> WebSocketClient {
    let mut client = connect_json(node).await;
    let tokens = client.call("account.login", json!({"name": name, "password": format!("{name}-demo")})).await;
    let hello = json!({"version": 1, "token": tokens["body"]["access_token"], "attach": true});
    let welcome = client.call("hello", hello).await;
    assert_eq!((&welcome["body"]["name"], &welcome["body"]["attach_records"]), (&json!(name), &json!(200)));
    while client.receive_op("push.caught_up").await["body"]["all"] != true {}
    client
}

async fn open_chat(client: &mut WebSocketClient, name: &str) -> Value {
    client.call("conversation.open", json!({"name": name})).await["body"]["conversation"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_users_chat_in_json() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (mut alice, mut bob) = (sign_in(&node, "alice").await, sign_in(&node, "bob").await);
    let (chat, text) = (open_chat(&mut alice, "bob").await, "你好 \"bob\"\n".repeat(250));
    let send = json!({"op": "message.send", "id": 8, "body": {"messages": [{"conversation": chat, "content": text}]}});
    // The first fragment ends inside a character.
    let send = send.to_string();
    let (first, second) = send.as_bytes().split_at(send.find('你').unwrap() + 1);
    alice.send(Message::Frame(Fragment::message(first.to_vec(), OpCode::Data(Data::Text), false))).await;
    alice.send(Message::Frame(Fragment::message(second.to_vec(), OpCode::Data(Data::Continue), true))).await;
    let sent = alice.receive_op("message.send").await;
    assert_eq!((&sent["id"], &sent["body"]["refusals"]), (&json!(8), &json!([])));
    loop {
        let push = bob.receive_op("push.deliver").await;
        if let Some(record) = push["body"]["records"].as_array().unwrap().iter().find(|record| record["kind"] == 1) {
            assert_eq!((&record["content"], &record["seq_id"]), (&json!(text), &sent["body"]["seq_ids"][0]));
            assert_eq!(push["id"], 0);
            break;
        }
    }
    let refused = bob.call("conversation.open", json!({"name": "nobody"})).await;
    assert_eq!((&refused["error"]["name"], refused.get("body")), (&json!("no_such_user"), None));
    drop((alice, bob));
    node.drain().await;
}

/// Waits for the delivery of a record that `is_wanted` accepts.
async fn receive_record(client: &mut WebSocketClient, is_wanted: impl Fn(&Value) -> bool) -> Value {
    loop {
        let push = client.receive_op("push.deliver").await;
        if let Some(record) = push["body"]["records"].as_array().unwrap().iter().find(|record| is_wanted(record)) {
            return record.clone();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcasts_invitations_and_merged_forwards_need_no_protobuf_decoder() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let backend = Api::admin(&node).create_key("shop", &["system", "act-as"]).await;
    let (alice, mut bob) = (backend.acting_as("alice"), sign_in(&node, "bob").await);
    let chat = open_chat(&mut bob, "alice").await;
    let seq_ids = alice.send(&chat, "hello").await["seq_ids"].take();
    alice.ok("message.forward", json!({"conversation": chat, "seq_ids": seq_ids, "to_conversation": chat})).await;
    let history = bob.call("message.history", json!({"conversation": chat})).await;
    let merged = history["body"]["records"].as_array().unwrap().iter().find(|record| record["kind"] == 10).unwrap();
    assert_eq!(merged["forwarded"]["messages"][0]["content"], "hello");

    backend.ok("system.broadcast", json!({"text": "Closed on Monday"})).await;
    let broadcast = receive_record(&mut bob, |record| record["kind"] == 140 && record["sender"] == "0").await;
    assert_eq!(broadcast["signal"], json!({"news": 7, "about": "0", "text": "system", "content": "Closed on Monday"}));

    let group = alice.ok("group.create", json!({"name": "geese"})).await["conversation"].take();
    let bobs_id = alice.ok("user.find", json!({"names": ["bob"]})).await["users"][0]["user"].take();
    alice.ok("group.invite", json!({"conversation": group, "users": [bobs_id]})).await;
    let invitation = receive_record(&mut bob, |record| record["kind"] == 140 && record["sender"] != "0").await;
    assert_eq!(invitation["signal"], json!({"news": 8, "about": "0", "text": "geese", "conversation": group}));
    drop(bob);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_request_gets_an_error_and_the_connection_stays_open() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let mut client = connect_json(&node).await;
    let tokens = client.call("account.login", json!({"name": "alice", "password": "alice-demo"})).await;
    client.call("hello", json!({"version": 1, "token": tokens["body"]["access_token"]})).await;
    let long = json!({"op": "group.create", "id": 6, "body": {"name": "x".repeat(100_000)}}).to_string();
    for (text, op, id, name, reason) in [
        ("hello", None, 0, "bad_body", "not JSON"),
        (r#"["ping", 1, {}]"#, None, 0, "bad_body", "expected {"),
        (r#"{"id": 1}"#, None, 1, "bad_body", "missing field `op`"),
        (r#"{"op": "ping", "id": -1}"#, None, 0, "bad_body", "-1"),
        (r#"{"op": "ping", "id": 2, "echo": 1}"#, None, 2, "bad_body", "unknown field `echo`"),
        (r#"{"op": "pong", "id": 3}"#, None, 3, "unknown_operation", "pong"),
        (r#"{"op": "push.deliver", "id": 4}"#, None, 4, "unknown_operation", "push.deliver"),
        (r#"{"op": "ping", "id": 5, "body": {"eco": 1}}"#, Some("ping"), 5, "bad_field", "its fields are: echo"),
        (long.as_str(), Some("group.create"), 6, "too_long", "the limit is 65536"),
    ] {
        client.send(Message::text(text)).await;
        let answer = client.receive_json().await;
        assert_eq!((&answer["op"], &answer["id"], &answer["error"]["name"]), (&json!(op), &json!(id), &json!(name)));
        assert!(answer["error"]["message"].as_str().unwrap().contains(reason), "{answer}");
    }
    client.send(Message::text(r#"{"op": "ping"}"#)).await;
    assert_eq!(client.receive_json().await["body"]["echo"], 0);
    drop(client);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_identifies_a_request_that_cannot_be_parsed() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let mut client = connect_json(&node).await;
    let oversized = json!({"op": "ping", "id": "big", "body": vec![json!([]); 10_000]}).to_string();
    for (text, id, request) in [
        (r#"{"op": "ping", "body": {"echo": "\ud83e"}, "id": 1}"#, 1, json!({"op": "ping", "id": 1})),
        (r#"{"body": {"echo": NaN}, "id": 2, "op": "ping"}"#, 2, json!({"op": "ping", "id": 2})),
        (r#"{"op": "pong", "id": 3}"#, 3, json!({"op": "pong", "id": 3})),
        (r#"{"op": "ping", "id": "a7"}"#, 0, json!({"op": "ping", "id": "a7"})),
        (r#"{"op": "ping", "id": 1800000000000}"#, 0, json!({"op": "ping", "id": 1_800_000_000_000u64})),
        (oversized.as_str(), 0, json!({"op": "ping", "id": "big"})),
        ("hello", 0, json!({"op": null, "id": null})),
    ] {
        client.send(Message::text(text)).await;
        let answer = client.receive_json().await;
        assert_eq!((&answer["id"], &answer["request"]), (&json!(id), &request), "{answer}");
        assert!(answer["error"]["name"].is_string(), "{answer}");
    }
    let refused = client.call("user.find", json!({})).await;
    assert_eq!((&refused["error"]["name"], refused.get("request")), (&json!("unauthenticated"), None));
    drop(client);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_binary_too_long_or_not_utf8_closes_the_connection_and_stores_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let mut observer = sign_in(&node, "alice").await;
    let chat = open_chat(&mut observer, "alice").await;
    let send = json!({"op": "message.send", "body": {"messages": [{"conversation": chat, "content": "x"}]}});
    let not_utf8 = Fragment::message(vec![b'"', 0xff, b'"'], OpCode::Data(Data::Text), true);
    for (message, code) in [
        (Message::binary(send.to_string().into_bytes()), CloseCode::Unsupported),
        (Message::text(format!("{send}{}", " ".repeat(256 << 10))), CloseCode::Size),
        (Message::Frame(not_utf8), CloseCode::Invalid),
    ] {
        let mut client = sign_in(&node, "alice").await;
        client.send(message).await;
        let (closing, close) = (client.receive_op("push.closing").await, client.receive_close().await);
        assert_eq!((&closing["body"]["name"], close.code), (&json!("bad_frame"), code));
        assert_eq!(closing["body"]["message"], close.reason.as_str());
    }
    let history = observer.call("message.history", json!({"conversation": chat})).await;
    assert_eq!(history["body"]["records"], json!([]));
    drop(observer);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_hello_is_accepted_and_a_larger_message_before_hello_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.abuse.shared_addresses.clear()).await;
    let token = register(&node, "ada").await.access_token;
    let steps: Vec<Value> = (0..2000).map(|slot| json!({"slot": slot, "value": 1})).collect();
    let mut signed_in = Vec::new();
    // Each large `hello` needs a memory permit. Open more connections than one IP address has permits. This works only
    // if each connection returns its permit.
    for _ in 0..10 {
        let mut client = connect_json(&node).await;
        let welcome = client.call("hello", json!({"version": 1, "token": token, "cursor": {"steps": steps}})).await;
        assert_eq!(welcome["body"]["name"], "ada");
        signed_in.push(client);
    }
    let mut client = connect_json(&node).await;
    client.send(Message::text(format!(r#"{{"op": "ping"}}{}"#, " ".repeat(64 << 10)))).await;
    assert!(client.receive_op("push.closing").await.to_string().contains("before hello"));
    assert_eq!(client.receive_close().await.code, CloseCode::Size);
    drop((client, signed_in));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clients_close_code_is_echoed() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (mut client, code) = (WebSocketClient::connect(node.http_addr(), JSON_SUBPROTOCOL).await, 4001.into());
    client.send(Message::Close(Some(tungstenite::protocol::CloseFrame { code, reason: "done".into() }))).await;
    assert_eq!(client.receive_close().await.code, code);
    drop(client);
    node.drain().await;
}
