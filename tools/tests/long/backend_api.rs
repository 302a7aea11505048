//! Service keys and broadcasts in real processes: in a cluster, through `kill -9`, and through backup and export.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

use sequencer::Level;
use serde_json::{Value, json};
use skein_test_support::wait_for_blocking;

use crate::support::cluster::TestCluster;
use crate::support::test_node::TestNode;

const CREATE_KEY: &[&str] = &["service-key", "create", "shop", "--scope", "act-as,users,groups,moderation,system"];

/// Calls an operation over HTTP, optionally acting as a user, and returns the JSON response.
pub fn post(http: &str, key: &str, act_as: Option<&str>, operation: &str, body: Value) -> Value {
    let (body, act_as) = (body.to_string(), act_as.map_or(String::new(), |user| format!("Skein-Act-As: {user}\r\n")));
    let headers = format!("Host: x\r\nConnection: close\r\nAuthorization: Bearer {key}\r\n{act_as}");
    let request = format!("POST /v1/{operation} HTTP/1.1\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    let (mut stream, mut response) = (TcpStream::connect(http).unwrap(), String::new());
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// Like `post`, but repeats the request while its refusal is temporary, and fails if it is refused for good.
pub fn call(http: &str, key: &str, act_as: Option<&str>, operation: &str, body: Value) -> Value {
    let is_final = |reply: &Value| reply["error"]["retry_after_ms"].as_u64().unwrap_or(0) == 0;
    let reply = wait_for_blocking(format!("a final response to {operation}"), || {
        Some(post(http, key, act_as, operation, body.clone())).filter(is_final)
    });
    assert!(reply["error"].is_null(), "{operation}: {reply}");
    reply
}

/// Creates a key with the CLI, which prints nothing but the key.
pub fn create_key(node: &TestNode) -> String {
    let data = node.data();
    let key = node.run(&[CREATE_KEY, &["--data-dir", data.to_str().unwrap()]].concat()).done().stdout_text();
    assert!(key.starts_with("sksvc_") && !key.contains(char::is_whitespace), "{key}");
    key
}

pub fn wait_for_broadcasts(http: &str, key: &str) {
    wait_for_blocking("the broadcasts to finish", || {
        let list = call(http, key, None, "system.broadcasts", json!({}));
        list["broadcasts"].as_array().unwrap().iter().all(|broadcast| broadcast["done"] == true)
    });
}

pub fn count_system_messages(http: &str, key: &str, user: &str) -> usize {
    let log = call(http, key, Some(user), "signal.list", json!({"all": true}));
    log["records"].as_array().unwrap().iter().filter(|record| record["sender"] == "0").count()
}

pub fn import_users(node: &TestNode, numbers: std::ops::Range<usize>) {
    let lines: Vec<String> = numbers.map(|number| json!({"name": format!("user-{number}")}).to_string()).collect();
    let file = node.path("users.jsonl");
    std::fs::write(&file, lines.join("\n")).unwrap();
    node.admin(&["user", "import", file.to_str().unwrap()]);
}

fn count_listed_users(http: &str, key: &str) -> usize {
    let (mut count, mut after) = (0, json!("0"));
    loop {
        let page = call(http, key, None, "user.list", json!({"after": after, "limit": 500}));
        count += page["users"].as_array().unwrap().len();
        after = page["next_after"].clone();
        if after == "0" {
            return count;
        }
    }
}

#[test]
fn a_broadcast_survives_kill_9_and_reaches_each_user_once() {
    const USERS: usize = 6000;
    let mut node = TestNode::production(2);
    let key = create_key(&node);
    // Write the first half of the accounts to segment files. After a restart, the state of that half is only on disk,
    // and the state of the second half is only in memory.
    import_users(&node, 0..USERS / 2);
    node.admin(&["shard", "seal", "--all"]);
    import_users(&node, USERS / 2..USERS);
    let first_user = call(&node.http, &key, None, "user.list", json!({"limit": 1}))["users"][0]["name"].clone();

    call(&node.http, &key, None, "system.broadcast", json!({"text": "maintenance tonight"}));
    // Kill the node twice: once early in the broadcast, and once just after the broadcast has reached the first user.
    node.kill();
    node.start();
    wait_for_blocking("the broadcast to reach the first user", || {
        count_system_messages(&node.http, &key, first_user.as_str().unwrap()) > 0
    });
    node.kill();
    node.start();
    wait_for_broadcasts(&node.http, &key);

    let mut messages_per_log: BTreeMap<String, usize> = BTreeMap::new();
    for line in String::from_utf8(node.export("all.jsonl")).unwrap().lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        if line["record"]["sender"] == "0" {
            *messages_per_log.entry(line["record"]["conversation"].to_string()).or_default() += 1;
        }
    }
    assert_eq!(messages_per_log.len(), USERS);
    assert!(messages_per_log.values().all(|count| *count == 1));
    assert_eq!(count_listed_users(&node.http, &key), USERS);
}

#[test]
fn every_node_honours_a_key_and_its_revocation_and_a_broadcast_outlives_its_node() {
    let mut cluster = TestCluster::builder().shards(4).start();
    let key = cluster.admin(1, CREATE_KEY)[0]["key"].as_str().unwrap().to_owned();
    let names = ["ann", "ben", "cam"];
    for (node, name) in (1..=3).zip(names) {
        call(cluster.http(node), &key, None, "user.create", json!({"name": name}));
    }
    call(cluster.http(1), &key, None, "system.broadcast", json!({"text": "hello, everyone"}));
    cluster.kill(1);
    wait_for_broadcasts(cluster.http(2), &key);
    assert_eq!(names.map(|name| count_system_messages(cluster.http(3), &key, name)), [1; 3]);

    assert_eq!(cluster.admin(3, &["service-key", "list"])[0]["name"], "shop");
    cluster.admin(2, &["service-key", "revoke", "shop"]);
    for node in [3, 2] {
        assert_eq!(post(cluster.http(node), &key, None, "user.list", json!({}))["error"]["name"], "unauthenticated");
    }
}

#[test]
fn keys_and_system_messages_need_format_level_4() {
    let cluster = TestCluster::builder().shards(1).level(Level::THIRD).start();
    let data = cluster.data(1);
    let commands = [
        CREATE_KEY,
        &["call", "system.send", r#"{"user": "77", "text": "hello"}"#],
        &["call", "system.broadcast", r#"{"text": "hello"}"#],
    ];
    for command in commands {
        let refused = cluster.run_on(1, &[command, &["--data-dir", data.to_str().unwrap()]].concat()).ended_with(3);
        assert!(refused.to_string().contains("skein cluster upgrade"), "{refused}");
    }
    cluster.admin(1, &["cluster", "upgrade"]);
    assert!(cluster.admin(1, CREATE_KEY)[0]["key"].is_string());
}

#[test]
fn keys_and_system_messages_survive_a_restart_a_backup_and_an_export() {
    let mut node = TestNode::new();
    let key = create_key(&node);
    let group = call(&node.http, &key, Some("alice"), "group.create", json!({"name": "tea"}))["conversation"].clone();
    call(&node.http, &key, None, "group.announce", json!({"conversation": group, "text": "be kind"}));
    call(&node.http, &key, None, "system.send", json!({"conversation": group, "text": "notice"}));
    call(&node.http, &key, None, "system.broadcast", json!({"text": "hello, everyone"}));
    wait_for_broadcasts(&node.http, &key);
    let read = |node: &TestNode| {
        wait_for_broadcasts(&node.http, &key);
        let history = call(&node.http, &key, None, "message.history", json!({"conversation": group}));
        (history, count_system_messages(&node.http, &key, "bob"), node.admin(&["service-key", "list"]))
    };
    let expected = read(&node);
    assert_eq!((expected.0["records"].as_array().unwrap().len(), expected.1), (3, 1));

    let (backup, export) = (node.path("backup"), node.path("all.jsonl"));
    node.save(&backup);
    let exported = node.export("all.jsonl");
    assert!(!String::from_utf8_lossy(&exported).contains(&key), "only the key's hash is stored");
    node.kill();
    node.start();
    assert_eq!(read(&node), expected);
    let restore = ["backup", "restore", "--keep-sessions", backup.to_str().unwrap()];
    let import = ["import", export.to_str().unwrap(), "--dev", "--shards", "3"];
    for command in [&restore[..], &import[..]] {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        node.run(&[command, &["--data-dir", data.to_str().unwrap()]].concat()).done();
        let copy = TestNode::with(dir, Vec::new());
        assert_eq!(read(&copy), expected, "{command:?}");
        assert_eq!(copy.export("again.jsonl"), exported, "{command:?}");
    }
}
