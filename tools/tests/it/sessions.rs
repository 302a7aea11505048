//! Sessions in real processes: `skein session`, and sign-outs through `kill -9`, backup, export and an upgrade.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::Value;

use crate::support::test_node::{CommandOutput, TestNode, run_to_exit};

fn run_with_token(node: &TestNode, token: &str, args: &[&str]) -> CommandOutput {
    let mut command = node.skein(&[args, &["-o", "json"]].concat());
    command.env("SKEIN_TOKEN", token);
    run_to_exit(command, b"")
}

fn sessions(node: &TestNode, token: &str) -> Vec<Value> {
    run_with_token(node, token, &["session", "list"]).done().json()
}

fn session_ids(rows: &[Value]) -> Vec<Value> {
    rows.iter().map(|row| row["session"].clone()).collect()
}

fn assert_signed_out(node: &TestNode, token: &str) {
    let output = run_with_token(node, token, &["whoami"]);
    assert!(output.stderr_text().contains("the session has ended"), "{output}");
}

#[test]
fn the_list_has_the_address_and_the_time_of_sign_in_of_a_connected_device() {
    let node = TestNode::new();
    node.sign_in("alice");
    node.run(&["send", "--to", "bob", "hello"]).done();
    let list = || {
        let rows = node.run(&["session", "list", "-o", "json"]).done().json();
        rows.into_iter().find(|row| row["current"] == true).unwrap()
    };
    assert_eq!(list().get("address"), None);

    let mut tail = node.skein(&["tail"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(tail.stdout.take().unwrap());
    output.read_line(&mut String::new()).unwrap();
    let listed = list();
    tail.kill().unwrap();
    tail.wait().unwrap();
    assert!(listed["address"] == "127.0.0.1" && listed["signed_in"].is_string(), "{listed}");
}

#[test]
fn a_signed_out_minted_token_stays_signed_out_after_a_restart_a_restore_and_an_import() {
    let mut node = TestNode::new();
    let earlier = node.mint("alice");
    run_with_token(&node, &earlier, &["call", "account.signout", r#"{"all": true}"#]).done();
    let [phone, tablet] = ["phone", "tablet"].map(|device| {
        let token = node.mint("alice");
        run_with_token(&node, &token, &["device", "register", device, "--provider", "log", "--token", device]).done();
        token
    });
    let listed = sessions(&node, &tablet);
    assert_eq!(Vec::from_iter(listed.iter().map(|row| row["current"] == true)), [false, true]);
    assert_eq!([&listed[0]["device"], &listed[1]["device"]], ["phone", "tablet"], "a command names no device");
    let end = ["session", "end", listed[0]["session"].as_str().unwrap()];
    let left = session_ids(&run_with_token(&node, &tablet, &end).done().json());
    assert_eq!(left, session_ids(&listed[1..]));

    let (backup, export) = (node.path("backup"), node.path("all.jsonl"));
    node.kill();
    node.start();
    node.save(&backup);
    let exported = String::from_utf8(node.export("all.jsonl")).unwrap();
    node.kill();
    node.start();
    assert_eq!(session_ids(&sessions(&node, &tablet)), left);
    [&earlier, &phone].into_iter().for_each(|token| assert_signed_out(&node, token));

    // The copies sign with the same key, so only their data can refuse the tokens.
    let same_key =
        vec![format!("--set=auth.token_key_file={}", gateway::config::token_key_path(&node.data()).display())];
    let restore = ["backup", "restore", "--keep-sessions", backup.to_str().unwrap()];
    let import = ["import", export.to_str().unwrap(), "--dev", "--shards", "3"];
    for (command, expected) in [(&restore[..], &left[..]), (&import[..], &[][..])] {
        let dir = tempfile::tempdir().unwrap();
        node.run(&[command, &["--data-dir", dir.path().join("data").to_str().unwrap()]].concat()).done();
        let copy = TestNode::with(dir, same_key.clone());
        assert_eq!(session_ids(&sessions(&copy, &tablet)), expected, "{command:?}");
        [&earlier, &phone].into_iter().for_each(|token| assert_signed_out(&copy, token));
    }
    let live = TestNode::production(2);
    live.import(export.to_str().unwrap(), &[]).done();
    let signed_out = |export: &str| -> Vec<Value> {
        let lines = export.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        lines.map(|line| line["account"]["signed_out"].clone()).filter(Value::is_object).collect()
    };
    assert_eq!(signed_out(&exported).len(), 1);
    assert_eq!(signed_out(&String::from_utf8(live.export("again.jsonl")).unwrap()), signed_out(&exported));
}

#[test]
fn before_the_upgrade_a_minted_tokens_sign_out_ends_only_its_notifications() {
    let mut node = TestNode::from_v1_fixture();
    node.start();
    let token = node.mint("alice");
    let is_notified = |command: &[&str]| {
        let devices: Vec<Value> = run_with_token(&node, &token, command).done().json();
        devices.iter().any(|row| row["device"] == "minted")
    };
    assert!(is_notified(&["device", "register", "minted", "--provider", "log", "--token", "minted"]));
    run_with_token(&node, &token, &["call", "account.signout"]).done();
    assert!(!is_notified(&["device", "list"]));
    node.admin(&["cluster", "upgrade"]);
    run_with_token(&node, &token, &["call", "account.signout"]).done();
    assert_signed_out(&node, &token);
}
