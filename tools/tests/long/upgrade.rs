//! Tests `skein cluster upgrade` on data directories of storage format level 1, and checks the format level of new
//! directories and backups.
//!
//! Tests against the real binary of the first release are in `.ci/nightly upgrade`.

use std::path::Path;

use sequencer::Level;
use serde_json::{Value, json};

use crate::support::cluster::TestCluster;
use crate::support::test_node::{TestNode, fixture};

const NEWEST: u16 = Level::NEWEST.0;

/// Returns the storage format level in `node.toml`. If the level is above 1, also asserts that the file's `format`
/// number is too high for the first Skein release to open the directory.
fn directory_level(data: &Path) -> u16 {
    let text = std::fs::read_to_string(data.join("node.toml")).unwrap();
    let number = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.parse::<u16>().ok());
    let level = number("level = ").unwrap_or(1);
    assert_eq!(number("format = ").unwrap() > 2, level > 1, "{text}");
    level
}

/// Simulates an upgrade that was killed right after it raised the level in `node.toml`.
fn raise_format_level_in_node_toml_only(data: &Path) {
    let text = std::fs::read_to_string(data.join("node.toml")).unwrap();
    let raised = text.lines().map(|line| if line.starts_with("format = ") { "format = 3\nlevel = 2" } else { line });
    std::fs::write(data.join("node.toml"), raised.collect::<Vec<_>>().join("\n")).unwrap();
}

fn reported_format_level(env: &TestNode) -> Value {
    env.admin(&["cluster", "status"]).remove(0)["level"].take()
}

fn backup_format_version(backups: &Path, number: u64) -> Value {
    let text = std::fs::read_to_string(backups.join(format!("saves/{number:010}.save"))).unwrap();
    serde_json::from_str::<Value>(text.lines().next().unwrap()).unwrap()["backup"].take()
}

/// Returns the format level recorded in the newest segment of each shard.
fn segment_format_level(env: &TestNode) -> u16 {
    sequencer::sealed_level(&logstore::io::read_only(&env.data())).0
}

#[test]
fn a_single_node_stays_at_format_level_1_until_it_is_upgraded_and_keeps_its_data() {
    let mut env = TestNode::from_v1_fixture();
    let identity = std::fs::read(env.data().join("node.toml")).unwrap();
    env.start();
    let dry = env.admin(&["cluster", "upgrade", "--dry-run"]).remove(0);
    assert_eq!((&dry["from_level"], &dry["to_level"], &dry["upgraded"]), (&json!(1), &json!(NEWEST), &json!(false)));
    env.admin(&["shard", "seal", "--all"]);
    assert_eq!((reported_format_level(&env), segment_format_level(&env)), (json!(1), 1));
    assert_eq!(std::fs::read(env.data().join("node.toml")).unwrap(), identity);

    assert_eq!(env.admin(&["cluster", "upgrade"])[0]["upgraded"], true);
    assert_eq!(env.admin(&["cluster", "upgrade"])[0]["upgraded"], false, "there is nothing left to do");
    env.kill();
    assert_eq!(directory_level(&env.data()), NEWEST);
    let files = env.admin(&["log", "ls"]);
    let journals = files.iter().filter(|file| file["role"] == "used");
    let mut shown = journals.flat_map(|file| env.admin(&["log", "show", file["path"].as_str().unwrap()]));
    assert!(shown.any(|row| row["command"] == "Level" && row["level"] == NEWEST));

    env.start();
    env.admin(&["shard", "seal", "--all"]);
    env.stop();
    assert_eq!(segment_format_level(&env), NEWEST);
    env.admin(&["log", "verify", "--deep"]);
    env.admin(&["log", "rebuild"]);
    env.start();
    assert_eq!(reported_format_level(&env), NEWEST);
    assert!(env.export("after.jsonl") == std::fs::read(fixture("data.jsonl")).unwrap());
}

#[test]
fn a_start_finishes_an_upgrade_that_was_killed_after_node_toml_was_raised() {
    let mut env = TestNode::from_v1_fixture();
    raise_format_level_in_node_toml_only(&env.data());
    env.start();
    assert_eq!(reported_format_level(&env), 2);
}

#[test]
fn an_older_copy_of_node_toml_is_raised_to_the_level_of_the_log() {
    let mut env = TestNode::from_v1_fixture();
    env.start();
    env.admin(&["cluster", "upgrade"]);
    env.stop();
    std::fs::copy(fixture("data/node.toml"), env.data().join("node.toml")).unwrap();
    env.start();
    assert_eq!(directory_level(&env.data()), NEWEST);
}

#[test]
fn a_backup_has_the_format_of_its_level_and_restores_at_that_level() {
    let mut env = TestNode::from_v1_fixture();
    let backups = env.path("backups");
    env.start();
    env.save(&backups);
    env.admin(&["cluster", "upgrade"]);
    env.save(&backups);
    assert_eq!((backup_format_version(&backups, 1), backup_format_version(&backups, 2)), (json!(2), json!(NEWEST + 1)));
    for (save, level) in [("1", 1), ("2", NEWEST)] {
        let mut restored = TestNode::unstarted(tempfile::tempdir().unwrap());
        restored.admin(&["backup", "restore", "--keep-sessions", backups.to_str().unwrap(), "--save", save]);
        assert_eq!(directory_level(&restored.data()), level);
        restored.start();
        assert_eq!(reported_format_level(&restored), level);
    }
}

#[test]
fn a_new_node_and_an_offline_import_start_at_the_newest_level() {
    let mut imported = TestNode::unstarted(tempfile::tempdir().unwrap());
    imported.admin(&["import", fixture("saved.jsonl").to_str().unwrap(), "--dev"]);
    imported.start();
    for env in [TestNode::new(), imported] {
        assert_eq!((reported_format_level(&env), directory_level(&env.data())), (json!(NEWEST), NEWEST));
    }
}

fn cluster_at_level_1() -> TestCluster {
    let mut cluster = TestCluster::builder().shards(2).level(Level::FIRST).create();
    (1..=3).for_each(|node| cluster.spawn(node, &[]));
    for node in 1..=3 {
        cluster.server(node).wait_for_line("run `skein cluster upgrade` to enable level 2");
        cluster.wait_until_ready(node);
    }
    cluster
}

fn directory_levels(cluster: &TestCluster) -> [u16; 3] {
    [1, 2, 3].map(|node| directory_level(&cluster.data(node)))
}

#[test]
fn a_cluster_is_upgraded_through_any_node_and_goes_on_serving() {
    let cluster = cluster_at_level_1();
    let data = cluster.data(2);
    let table = cluster.run_on(2, &["cluster", "status", "--data-dir", data.to_str().unwrap()]).done().stdout_text();
    assert_eq!(table.matches(&format!("1 (supports {NEWEST})")).count(), 3, "{table}");
    cluster.admin(2, &["cluster", "upgrade", "--dry-run"]);
    assert_eq!(directory_levels(&cluster), [1; 3]);

    assert_eq!(cluster.admin(2, &["cluster", "upgrade"])[0]["upgraded"], true);
    assert_eq!(directory_levels(&cluster), [NEWEST; 3]);
    assert_eq!(cluster.admin(2, &["cluster", "status"])[0]["level"], NEWEST);
    cluster.sign_in("alice");
    for node in 1..=3 {
        cluster.run_on(node, &["send", "--to", "bob", "after the upgrade", "--profile", "alice"]).done();
    }
}

#[test]
fn a_dead_node_blocks_the_upgrade_unless_excluded_and_is_upgraded_when_it_returns() {
    let mut cluster = cluster_at_level_1();
    cluster.kill(3);
    let data = cluster.data(1);
    let upgrade = ["cluster", "upgrade", "--data-dir", data.to_str().unwrap()];
    let refused = cluster.run_on(1, &upgrade).ended_with(3);
    assert!(refused.stderr_text().contains("--without 3"), "{refused}");
    let unknown = cluster.run_on(1, &[&upgrade[..], &["--without", "4"]].concat()).ended_with(3);
    assert!(unknown.stderr_text().contains("no node 4"), "{unknown}");
    assert_eq!(directory_levels(&cluster), [1; 3]);

    cluster.admin(1, &["cluster", "upgrade", "--without", "3"]);
    assert_eq!(directory_levels(&cluster), [NEWEST, NEWEST, 1]);
    cluster.spawn(3, &[]);
    cluster.wait_until_ready(3);
    assert_eq!(directory_levels(&cluster), [NEWEST; 3]);
    assert_eq!(cluster.admin(3, &["cluster", "status"])[0]["nodes"][2]["level"], NEWEST);
}

#[test]
fn a_cluster_finishes_an_upgrade_that_was_killed_after_one_node_was_upgraded() {
    let mut cluster = cluster_at_level_1();
    (1..=3).for_each(|node| cluster.kill(node));
    raise_format_level_in_node_toml_only(&cluster.data(2));
    cluster.start_nodes(1..=3);
    cluster.admin(1, &["cluster", "upgrade"]);
    assert_eq!(directory_levels(&cluster), [NEWEST; 3]);
    assert_eq!(cluster.admin(1, &["cluster", "status"])[0]["level"], NEWEST);
}
