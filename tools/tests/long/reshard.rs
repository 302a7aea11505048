//! `skein backup restore --shards`. `released_data`, `erasure_coverage` and `webhooks` also restore with it.

use serde_json::Value;

use crate::support::manual::Operator;
use crate::support::test_node::{TestNode, copy_dir, fixture};

const UPGRADE_PAGE: &str = include_str!("../../../docs/operations/upgrade.md");
const CONFIG: &str = r#"
data_dir = "data"
shards = 64
listen = "127.0.0.1:7400"
http = "127.0.0.1:7401"
journal.file_bytes = "4MiB"
"#;

/// Stops the node, and starts it on its newest backup with this many shards.
pub fn restart_with_shards(node: &mut TestNode, shards: u16) {
    node.stop();
    node.data_at(&node.path(&format!("data-{shards}")));
    let restored = node.admin(&[
        "backup",
        "restore",
        "--keep-sessions",
        node.path("backups").to_str().unwrap(),
        &format!("--shards={shards}"),
    ]);
    assert_eq!(restored[0]["shards"], shards);
    node.admin(&["log", "verify", "--deep"]);
    node.start();
}

fn as_alice(node: &TestNode, args: &[&str]) -> Value {
    node.run(&[args, &["--profile", "alice", "-o", "json"]].concat()).done().json().remove(0)
}

#[test]
fn sessions_files_retries_and_the_audit_log_survive_each_change_of_the_count() {
    let mut node = TestNode::new();
    node.sign_in("alice");
    let (file, copy) = (node.path("duck.txt"), node.path("copy.txt"));
    std::fs::write(&file, "quack").unwrap();
    let uploaded = as_alice(&node, &["media", "put", file.to_str().unwrap(), "--to", "bob"]);
    let first = as_alice(&node, &["send", "--to", "bob", "once"]);
    node.mint("bob");
    let audited = node.admin(&["audit"]);
    assert!(!audited.is_empty());
    for shards in [3, 1, 7] {
        let (exported, keys) = (node.export("before.jsonl"), node.data().join("keys"));
        node.save(&node.path("backups"));
        copy_dir(&keys, &node.path(&format!("data-{shards}/keys")));
        restart_with_shards(&mut node, shards);
        assert!(node.export("after.jsonl") == exported, "the export differs with {shards} shards");

        let retry = as_alice(&node, &["send", "--to", "bob", "once", "--id", first["client_msg_id"].as_str().unwrap()]);
        assert!(retry["duplicate"] == true && retry["server_msg_id"] == first["server_msg_id"], "{retry}");
        as_alice(&node, &["media", "get", uploaded["media"].as_str().unwrap(), "--out", copy.to_str().unwrap()]);
        assert_eq!(std::fs::read_to_string(&copy).unwrap(), "quack");
        std::fs::remove_file(&copy).unwrap();
        node.send(&shards.to_string());
    }
    assert_eq!(node.texts(), ["once", "3", "1", "7"]);
    assert!(node.admin(&["audit"]).contains(&audited[0]));
}

#[test]
fn history_from_before_the_dedup_window_is_retried_erased_and_compacted() {
    let mut node = TestNode::from_v1_fixture();
    node.start();
    node.sign_in("alice");
    let acks = std::fs::read_to_string(fixture("acks.jsonl")).unwrap();
    let old: Value = serde_json::from_str(acks.lines().last().unwrap()).unwrap();
    let texts = node.texts();
    node.save(&node.path("backups"));
    restart_with_shards(&mut node, 1);
    node.sign_in("alice");
    assert_eq!(node.texts(), texts);
    let retry = as_alice(
        &node,
        &["send", "--to", "bob", "after the last seal", "--id", old["client_msg_id"].as_str().unwrap()],
    );
    assert!(retry["duplicate"] == true && retry["seq_id"] == old["seq_id"], "{retry}");

    assert_eq!(node.admin(&["user", "erase", "alice"])[0]["done"], true);
    node.admin(&["log", "compact"]);
    assert!(node.texts().iter().all(|text| text != "after the last seal"));
    node.stop();
    node.admin(&["log", "verify", "--deep"]);
    assert!(node.admin(&["log", "ls"]).iter().any(|file| file["level"] == 2), "the history has its own segments");
}

#[test]
fn an_erasure_removes_the_same_messages_in_the_backups_before_and_after_a_change() {
    let mut node = TestNode::new();
    let backups = node.path("backups");
    ["alice", "bob"].into_iter().for_each(|name| node.sign_in(name));
    node.send("erased");
    // The old logs are put one after the other, so messages in other shards come to lie after the kept one.
    (0..12).for_each(|n| drop(as_alice(&node, &["group", "create", &format!("group {n}")])));
    node.admin(&["user", "erase", "alice"]);
    node.send("kept");
    node.run(&["send", "--to", "alice", "bob's", "--profile", "bob"]).done();
    node.save(&backups);
    restart_with_shards(&mut node, 1);
    node.admin(&["user", "erase", "bob"]);
    node.save(&backups);
    for save in ["1", "2"] {
        node.stop();
        node.data_at(&node.path(save));
        node.admin(&["backup", "restore", backups.to_str().unwrap(), "--save", save]);
        node.start();
        node.sign_in("alice");
        assert_eq!(node.texts(), ["kept"], "backup {save}");
    }
}

#[test]
fn the_upgrade_page_takes_a_node_from_64_shards_to_4() {
    let mut operator = Operator::new();
    std::fs::write(operator.path("skein.toml"), operator.localize(CONFIG)).unwrap();
    operator.export("SKEIN_SERVER", &operator.localize("127.0.0.1:7400"));
    operator.run("skein config init-keys --data-dir data; skein server --config skein.toml & echo $! > pid");
    operator.retry("skein cluster status --data-dir data");
    operator.follow(UPGRADE_PAGE, &["Changing the number of shards", "Save"]);
    operator.run("kill $(cat pid)");
    operator.retry("skein log stats --data-dir data");
    operator.follow(UPGRADE_PAGE, &["Changing the number of shards", "Restore"]);
    operator.retry("skein cluster status --data-dir data");
    assert_eq!(operator.json("skein cluster status --data-dir data")[0]["shards"].as_array().unwrap().len(), 4);
}
