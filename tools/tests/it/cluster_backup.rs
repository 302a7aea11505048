//! Backups of a three-node cluster, restored to a single node.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::Value;

use crate::support::cluster::TestCluster;
use crate::support::http::get_json;
use crate::support::process::wait_for_command;
use crate::support::test_node::TestNode;

/// A node that serves a restored data directory.
struct RestoredNode {
    env: TestNode,
    /// The output of the restore.
    summary: Value,
}

impl RestoredNode {
    fn from(backups: &str, more: &[&str]) -> RestoredNode {
        let mut env = TestNode::unstarted(tempfile::tempdir().unwrap());
        let summary = env.admin(&[&["backup", "restore", backups], more].concat()).remove(0);
        env.start();
        RestoredNode { env, summary }
    }

    /// Asserts that the node has these messages, accepts new ones, and has a history id (data timeline) other than
    /// `old_history`.
    fn assert_restored_node_works(&self, texts: &[&str], old_history: &Value) {
        assert_eq!(get_json(&self.env.http, "/readyz")["ready"], true);
        let history = &get_json(&self.env.http, "/status")["history"];
        assert_eq!((history, &self.summary["restored_from"]), (&self.summary["history"], old_history));
        assert_ne!(history, old_history);
        self.env.sign_in("alice");
        self.env.send("new");
        assert_eq!(self.env.texts(), [texts, &["new"]].concat());
    }
}

fn path(cluster: &TestCluster, name: &str) -> String {
    cluster.env.path(name).to_str().unwrap().to_owned()
}

#[test]
fn cluster_backups_points_in_time_and_native_exports_restore_to_a_working_node() {
    let cluster = TestCluster::builder().shards(4).start();
    let history = get_json(cluster.http(1), "/status")["history"].clone();
    let (backups, exported) = (path(&cluster, "backups"), path(&cluster, "exported"));
    let send = |node, text| cluster.run_on(node, &["send", "--to", "bob", text, "--profile", "alice"]).done();
    cluster.sign_in("alice");
    send(2, "one");
    cluster.admin(2, &["backup", "save", &backups]);
    send(3, "two");
    let second = cluster.admin(3, &["backup", "save", &backups]).remove(0);
    send(1, "three");
    cluster.admin(1, &["backup", "save", &backups]);
    cluster.admin(2, &["export", "--format", "native", "--out", &exported]);
    let at = UNIX_EPOCH + Duration::from_millis(second["points_to_ms"].as_u64().unwrap());
    let at = humantime::format_rfc3339_millis(at).to_string();

    RestoredNode::from(&backups, &["--save", "1"]).assert_restored_node_works(&["one"], &history);
    RestoredNode::from(&backups, &["--at", &at]).assert_restored_node_works(&["one", "two"], &history);
    RestoredNode::from(&backups, &[]).assert_restored_node_works(&["one", "two", "three"], &history);
    RestoredNode::from(&exported, &[]).assert_restored_node_works(&["one", "two", "three"], &history);
}

#[test]
fn a_restored_node_serves_the_media_that_other_nodes_of_the_cluster_had() {
    let cluster = TestCluster::builder().shards(2).start();
    let (backups, file) = (path(&cluster, "backups"), path(&cluster, "duck.txt"));
    std::fs::write(&file, "quack").unwrap();
    cluster.sign_in("alice");
    let media = cluster.run_on(3, &["media", "put", &file, "--to", "bob", "-o", "json"]).done().json().remove(0);
    let get = ["media", "get", media["media"].as_str().unwrap(), "--out", "-"];
    wait_for_command("node 1 to know node 3", || cluster.run_on(1, &get).0.status.success());
    cluster.admin(1, &["backup", "save", &backups]);

    let restored = RestoredNode::from(&backups, &[]);
    let out = restored.env.path("fetched.txt");
    restored.env.sign_in("alice");
    restored.env.run(&["media", "get", media["media"].as_str().unwrap(), "--out", out.to_str().unwrap()]).done();
    assert_eq!(std::fs::read_to_string(out).unwrap(), "quack");
}

/// Imports accounts named `prefix`0, `prefix`1, and so on. Each import sends one cross-shard message to the shard that
/// holds the account, and one back.
fn import_users(env: &TestNode, prefix: &str) -> Vec<String> {
    let names: Vec<_> = (0..40).map(|number| format!("{prefix}{number}")).collect();
    let file = env.path("users.jsonl");
    std::fs::write(&file, names.iter().map(|name| format!("{{\"name\": \"{name}\"}}\n")).collect::<String>()).unwrap();
    env.admin(&["user", "import", file.to_str().unwrap()]);
    names
}

/// Writes an inconsistent backup 3, with the even shards of backup 1 and the odd shards of backup 2. A lagging node of
/// the first release could produce such a backup.
fn write_inconsistent_backup(backups: &std::path::Path) {
    let path = |number: u64| backups.join(format!("saves/{number:010}.save"));
    let read = |number| -> Value {
        serde_json::from_str(std::fs::read_to_string(path(number)).unwrap().lines().next().unwrap()).unwrap()
    };
    let (mut mixed, later) = (read(1), read(2));
    mixed["save"] = 3.into();
    for shard in [1, 3] {
        mixed["shards"][shard] = later["shards"][shard].clone();
        mixed["shards"][shard]["entries"] = Value::Null;
    }
    let line = format!("{mixed}\n");
    std::fs::write(path(3), format!("{line}blake3 {}\n", blake3::hash(line.as_bytes()).to_hex())).unwrap();
}

#[test]
fn an_old_inconsistent_backup_restores_with_a_warning_to_a_working_node() {
    let env = TestNode::new();
    let backups = env.path("backups");
    env.save(&backups);
    import_users(&env, "between");
    env.save(&backups);
    write_inconsistent_backup(&backups);
    let restore = |save: &str, data: &str| {
        let (backups, data) = (backups.to_str().unwrap(), env.path(data));
        env.run(&["backup", "restore", backups, "--save", save, "--data-dir", data.to_str().unwrap()]).done()
    };
    assert!(!restore("2", "consistent").stderr_text().contains("warning"));
    assert!(restore("3", "mixed").stderr_text().contains("this backup is not a consistent snapshot"));

    let restored = RestoredNode::from(backups.to_str().unwrap(), &["--save", "3"]);
    for name in import_users(&restored.env, "after").iter().step_by(4) {
        restored.env.mint(name);
    }
}
