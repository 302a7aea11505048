//! `skein call` against the real node.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};
use skein_test_support::wait_for_blocking;

use crate::support::test_node::TestNode;

fn call(env: &TestNode, args: &[&str]) -> Value {
    env.run(&[&["call"], args, &["-o", "json"]].concat()).done().json().remove(0)
}

#[test]
fn a_message_is_sent_and_read_by_calling_operations_by_name() {
    let env = TestNode::new();
    ["bob", "alice"].iter().for_each(|name| env.sign_in(name));
    let open = call(&env, &["conversation.open", r#"{"name": "bob"}"#]);
    let conversation = open["conversation"].as_str().unwrap();
    assert!(open["peer"].is_string() && open["unread"] == 0 && open["active"] == true, "{open}");
    let send = json!({"messages": [{"conversation": conversation, "content": "hello"}]}).to_string();
    let sent = env.run_with_input(&["call", "message.send", "-", "-o", "json"], send.as_bytes()).done().json();
    assert_eq!((&sent[0]["seq_ids"], &sent[0]["refusals"]), (&json!([1]), &json!([])));
    let history = json!({"conversation": conversation}).to_string();
    let read = call(&env, &["message.history", &history, "--profile", "bob"]);
    assert_eq!((&read["records"][0]["content"], &read["records"][0]["kind"]), (&json!("hello"), &json!(1)));
    // The default output is the same JSON, pretty-printed. Other commands accept the ids in that output.
    let shown: Value =
        serde_json::from_str(&env.run(&["call", "message.history", &history]).done().stdout_text()).unwrap();
    assert_eq!(shown["records"], read["records"]);
    assert_eq!(env.run(&["history", "--group", conversation, "-o", "json"]).done().texts(), ["hello"]);
}

#[test]
fn calls_work_without_a_sign_in_where_allowed_and_refusals_are_json() {
    let env = TestNode::new();
    // Nobody is signed in yet.
    let tokens = call(&env, &["account.login", r#"{"name": "alice", "password": "alice-demo"}"#]);
    assert!(tokens["access_token"].as_str().unwrap().len() > 20);
    env.run(&["call", "user.find"]).ended_with(1);
    env.sign_in("alice");
    let refused = env.run(&["call", "admin.list_shards", "-o", "json"]).ended_with(3);
    assert_eq!(refused.json()[0]["error"]["name"], "forbidden");
    let data = env.data();
    assert_eq!(call(&env, &["admin.list_shards", "--data-dir", data.to_str().unwrap()])["shards"][3]["shard"], 3);
    for wrong in [&["message.sent"][..], &["user.find", "{"], &["user.find", r#"{"name": "bob"}"#], &["push.drain"]] {
        env.run(&[&["call"], wrong].concat()).ended_with(2);
    }
    let fields = env.run(&["call", "user.find", "--help-body", "-o", "json"]).done().json();
    assert_eq!(fields.iter().map(|field| &field["field"]).collect::<Vec<_>>(), ["names", "ids", "external_ids"]);
    assert!(env.run(&["call", "-o", "json"]).done().json().iter().any(|row| row["operation"] == "group.create"));
}

/// Starts a signed upload request with a body of `bytes` bytes, and returns the stream to write it to.
fn begin_upload(request: &Value, bytes: usize) -> TcpStream {
    let url = request["url"].as_str().unwrap().strip_prefix("http://").unwrap();
    let (host, path) = url.split_at(url.find('/').unwrap());
    let mut stream = TcpStream::connect(host).unwrap();
    let head = format!("PUT {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Type: text/plain\r\n");
    stream.write_all(format!("{head}Content-Length: {bytes}\r\n\r\n").as_bytes()).unwrap();
    stream
}

#[test]
fn an_upload_interrupted_by_a_kill_leaves_nothing_and_can_be_repeated() {
    let mut env = TestNode::new();
    env.sign_in("alice");
    let open = call(&env, &["conversation.open", r#"{"name": "bob"}"#]);
    let (bytes, half) = (vec![b'x'; 1 << 20], 1 << 19);
    // SHA-256 of a megabyte of x.
    let hash = "j5kLoLV3tRzwCeoEk2jBa72hsh4bk74HqCR1i7JTw5s=";
    let create = json!({
        "conversation": open["conversation"], "type": "text/plain", "size": bytes.len(), "sha256": hash,
        "request_id": uuid::Uuid::now_v7().to_string(),
    });
    let create = ["media.create", &create.to_string()];
    let first = call(&env, &create);
    let mut stream = begin_upload(&first["request"], bytes.len());
    stream.write_all(&bytes[..half]).unwrap();
    let incoming = env.data().join("media/incoming");
    let lengths = || -> Vec<u64> {
        let files = std::fs::read_dir(&incoming).unwrap();
        files.filter_map(|file| file.unwrap().metadata().ok()).map(|file| file.len()).collect()
    };
    wait_for_blocking("a part of the upload to be written", || lengths().iter().sum::<u64>() > 0);
    env.kill();
    env.start();
    assert_eq!(lengths(), [0u64; 0]);
    let get = json!({"media": first["media"]}).to_string();
    let refused = env.run(&["call", "media.get", &get, "-o", "json"]).ended_with(3);
    assert_eq!(refused.json()[0]["error"]["name"], "not_uploaded");

    let again = call(&env, &create);
    assert_eq!(again["media"], first["media"]);
    let mut stream = begin_upload(&again["request"], bytes.len());
    stream.write_all(&bytes).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 201"), "{answer}");
    // An acknowledged upload must survive a kill of the node.
    env.kill();
    env.start();
    assert_eq!(call(&env, &["media.get", &get])["size"], bytes.len());
}

#[test]
fn json_output_escapes_terminal_control_characters() {
    let env = TestNode::new();
    env.sign_in("alice");
    let (text, name) = ("a\u{7f}\u{9b}2J\u{202e}b", "Stra\u{df}e Caf\u{e9}");
    let conversation = call(&env, &["group.create", &json!({"name": name}).to_string()])["conversation"].clone();
    call(&env, &["message.send", &json!({"messages": [{"conversation": conversation, "content": text}]}).to_string()]);
    let request = json!({"conversation": conversation}).to_string();
    // The group is also found by another spelling of its name.
    let history = ["history", "--group", "STRASSE CAFE\u{301}", "-o", "json"];
    for args in
        [&["call", "message.history", &request][..], &["call", "message.history", &request, "-o", "json"], &history]
    {
        let printed = env.run(args).done().stdout_text();
        assert!(printed.contains(r"a\u007f\u009b2J\u202eb"), "{printed:?}");
    }
    assert_eq!(env.run(&history).done().texts(), [text]);
}
