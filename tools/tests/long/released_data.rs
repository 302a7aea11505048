//! Checks that data written by a released binary is fully readable: one node, a three-node cluster, their backups and
//! their exports.
//!
//! `compat/write_fixture.py` writes the fixtures and describes their files. They are never regenerated.

use std::collections::HashMap;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gateway::client::{Connection, Error, Greeting, MessageClock};
use gateway::wire::json::{self, Body};
use gateway::wire::operation::Operation;
use logstore::RecordKind;
use logstore::id::ConversationId;
use sequencer::ShardTable;
use sequencer::redaction::without_quoted_text;
use serde_json::Value;
use tempfile::TempDir;

use crate::dev_cluster::DevCluster;
use crate::support::ports::free_addresses;
use crate::support::process::wait_for_command;
use crate::support::search::found_in_files;
use crate::support::test_node::{TestNode, client_options, run_to_exit, snapshot};

/// One module of tests for each released format. Its attributes apply to the tests that restore or import.
macro_rules! fixture_tests {
    ($($(#[$rotation:meta])* $module:ident = $name:literal;)*) => {$(
        mod $module {
            #[test]
            fn a_node_opens_and_gives_the_same_answers() {
                super::assert_node_fixture_opens(super::unpack($name, "node").path());
            }

            #[test]
            fn a_cluster_opens_and_every_node_gives_the_same_answers() {
                super::assert_cluster_fixture_opens(super::unpack($name, "cluster").path());
            }

            #[test]
            $(#[$rotation])*
            fn backups_restore_to_a_node_that_gives_the_same_answers() {
                super::FIXTURE_LAYOUTS.iter().for_each(|layout| super::assert_backups_restore(super::unpack($name, layout).path()));
            }

            #[test]
            $(#[$rotation])*
            fn backups_restore_to_other_shard_counts_that_give_the_same_answers() {
                super::assert_backups_reshard($name, "cluster", &["3"]);
            }

            #[test]
            #[ignore = "starts many nodes with 128 shards; .ci/nightly runs it"]
            fn backups_restore_to_every_shard_count() {
                super::FIXTURE_LAYOUTS.iter().for_each(|layout| super::assert_backups_reshard($name, layout, &["1", "4", "128"]));
            }

            #[test]
            $(#[$rotation])*
            fn released_exports_round_trip_through_import_and_export() {
                super::FIXTURE_LAYOUTS.iter().for_each(|layout| super::assert_fixture_exports_can_be_imported(super::unpack($name, layout).path()));
            }
        }
    )*};
}

fixture_tests! {
    level_1 = "v1-full";
    #[ignore = "repeats levels 1, 6 and 10; .ci/nightly runs it"]
    level_2 = "v2-full";
    #[ignore = "repeats levels 1, 6 and 10; .ci/nightly runs it"]
    level_3 = "v3-full";
    #[ignore = "repeats levels 1, 6 and 10; .ci/nightly runs it"]
    level_4 = "v4-full";
    #[ignore = "repeats levels 1, 6 and 10; .ci/nightly runs it"]
    level_5 = "v5-full";
    level_6 = "v6-full";
    #[ignore = "repeats levels 1, 6 and 10; .ci/nightly runs it"]
    level_7 = "v7-full";
    #[ignore = "repeats levels 1, 6 and 10; .ci/nightly runs it"]
    level_8 = "v8-full";
    #[ignore = "repeats levels 1, 6 and 10; .ci/nightly runs it"]
    level_9 = "v9-full";
    level_10 = "v10-full";
}

#[test]
fn a_cluster_of_level_6_keeps_its_placement_and_gives_the_same_answers() {
    assert_placed_fixture_opens("v6-full");
}

#[test]
fn a_cluster_of_level_7_keeps_its_placement_and_gives_the_same_answers() {
    assert_placed_fixture_opens("v7-full");
}

#[test]
fn a_cluster_of_level_8_keeps_its_placement_and_gives_the_same_answers() {
    assert_placed_fixture_opens("v8-full");
}

#[test]
fn a_cluster_of_level_9_finishes_its_split_and_gives_the_same_answers() {
    assert_split_fixture_opens("v9-full");
}

#[test]
fn a_cluster_of_level_10_finishes_its_split_and_gives_the_same_answers() {
    assert_split_fixture_opens("v10-full");
}

/// This fixture has only `requests_without_records` of each round. The first two are sealed, and the third is not.
#[test]
fn a_node_of_level_11_recognizes_retries_of_requests_that_changed_nothing() {
    let (fixture, mut env) = (unpack("v11-requests", "node"), unstarted_node());
    env.data_at(&fixture.path().join("data"));
    env.admin(&["log", "verify", "--deep"]);
    env.start();
    let checks = json_lines(&std::fs::read_to_string(fixture.path().join("answers.jsonl")).unwrap());
    assert_eq!(checks.len() as u64, WRITE_ROUNDS_TOTAL);
    assert_responses(&env, &checks);
    assert_exports(&env, &fixture.path().join("data.jsonl"));
}

/// Each round recalls a message with an edit and a reaction, and has a moderator remove a group's texts and a greeting. The
/// first round has left the files, the second is sealed, and the third is not.
#[test]
fn a_node_of_level_11_finishes_its_removals_and_keeps_its_settings() {
    let (fixture, mut env) = (unpack("v11-removals", "node"), unstarted_node());
    env.data_at(&fixture.path().join("data"));
    env.admin(&["log", "verify", "--deep"]);
    env.start();
    assert_exports(&env, &fixture.path().join("data.jsonl"));
    assert_eq!(env.admin(&["cluster", "settings"])[0]["value"], "4000");
    env.stop();

    let kinds = ["text", "edit", "reaction", "name", "renamed", "description", "greeting"];
    let removed = Vec::from_iter(kinds.iter().flat_map(|kind| [2, 3].map(|round| format!("SECRET-{kind}-{round}"))));
    let removed = Vec::from_iter(removed.iter().map(String::as_str));
    assert_eq!(found_in_files(&env.data(), &removed).len(), removed.len());
    let mut env = env.with_server_args(&["--set=sequencer.drop_within=2s"]);
    env.start();
    wait_for_command("the removed texts to leave the disk", || found_in_files(&env.data(), &removed).is_empty());
}

/// A group has 513 mutes. Each round tops up an import with changes, moves an identity, and holds a report's copy. The first
/// round is sealed, and the second is not.
#[test]
fn a_node_of_level_11_keeps_imported_changes_mutes_and_held_copies() {
    let (fixture, mut env) = (unpack("v11-moving", "node"), unstarted_node());
    env.data_at(&fixture.path().join("data"));
    env.admin(&["log", "verify", "--deep"]);
    env.start();
    assert_exports(&env, &fixture.path().join("data.jsonl"));
    let (saves, mut restored) = (fixture.path().join("saves"), unstarted_node());
    env.admin(&["backup", "save", saves.to_str().unwrap()]);
    restored.admin(&["backup", "restore", "--keep-sessions", saves.to_str().unwrap(), "--shards", "3"]);
    restored.start();
    assert_exports(&restored, &fixture.path().join("data.jsonl"));
    for node in [restored, env.imported(&fixture.path().join("data.jsonl"), 3)] {
        let copies = |number: &str| node.admin(&["moderation", "show", number])[0].to_string().contains("a threat");
        node.admin(&["moderation", "resolve", "1", "actioned"]);
        assert_eq!([copies("1"), copies("2")], [false, true]);
    }
}

/// This fixture has only `threads` of each round. The first round is sealed, and its root's sender is erased. The second
/// is not sealed.
#[test]
fn a_node_of_level_11_keeps_its_threads() {
    assert_two_rounds_open("v11-threads");
}

/// Likewise for `rooms`, without an erasure.
#[test]
fn a_node_of_level_11_keeps_its_rooms() {
    assert_two_rounds_open("v11-rooms");
}

/// Likewise for `reopened_room`.
#[test]
fn a_node_of_level_11_keeps_its_reopened_rooms() {
    assert_two_rounds_open("v11-reopened");
}

/// Likewise for `calls`. An import would end those that are in progress.
#[test]
fn a_node_of_level_11_keeps_its_calls() {
    let (fixture, mut env) = (unpack("v11-calls", "node"), unstarted_node());
    env.data_at(&fixture.path().join("data"));
    env.admin(&["log", "verify", "--deep"]);
    let mut env = env.with_server_args(&["--set=calls.silence_timeout=1h"]);
    env.start();
    let checks = json_lines(&std::fs::read_to_string(fixture.path().join("answers.jsonl")).unwrap());
    assert_eq!(checks.len(), 4);
    assert_exports(&env, &fixture.path().join("data.jsonl"));
    assert_responses(&env, &checks);
}

/// This fixture has `strangers_and_mentions` of each round, with a file, a deleted owner of a bot and a restart. The first
/// round is sealed, after the erasure of an unused upload of keys.
#[test]
fn a_node_of_level_12_keeps_its_strangers_mentions_and_files() {
    let (fixture, mut env) = (unpack("v12-privacy", "node"), unstarted_node());
    env.data_at(&fixture.path().join("data"));
    env.admin(&["log", "verify", "--deep"]);
    env.start();
    let checks = json_lines(&std::fs::read_to_string(fixture.path().join("answers.jsonl")).unwrap());
    assert_eq!(checks.len(), 8);
    assert_exports(&env, &fixture.path().join("data.jsonl"));
    for node in [env.imported(&fixture.path().join("data.jsonl"), 2), env] {
        assert_responses(&node, &checks);
        let mut files = Vec::from_iter(snapshot(&node.data().join("media/kept")).into_values().map(|(bytes, _)| bytes));
        files.sort();
        assert_eq!(files, [b"a file of round 1", b"a file of round 2"]);
    }
}

fn assert_two_rounds_open(name: &str) {
    let (fixture, mut env) = (unpack(name, "node"), unstarted_node());
    env.data_at(&fixture.path().join("data"));
    env.admin(&["log", "verify", "--deep"]);
    env.start();
    let checks = json_lines(&std::fs::read_to_string(fixture.path().join("answers.jsonl")).unwrap());
    assert_eq!(checks.len(), 4);
    assert_exports(&env, &fixture.path().join("data.jsonl"));
    for node in [env.imported(&fixture.path().join("data.jsonl"), 3), env] {
        assert_responses(&node, &checks);
    }
}

fn assert_split_fixture_opens(name: &str) {
    let fixture = unpack(name, "placed");
    let mut cluster = start_fixture_with(fixture.path(), &["-n", "4", "--replicas", "3", "--plain"]);
    let status = cluster.env.admin(&["cluster", "status", "--wait"]).remove(0);
    let shards: Vec<_> = status["shards"].as_array().unwrap().iter().map(|row| row["shard"].clone()).collect();
    assert_eq!(shards, [3, 4, 5, 6, 7]);
    assert_every_node_answers(&mut cluster, fixture.path());
}

#[test]
fn backups_and_exports_of_split_shards_of_level_9_give_the_same_answers() {
    let fixture = unpack("v9-full", "placed");
    // The backups were saved after the first split, and the answers recorded after the third.
    expect_slots_of(&ShardTable::even(2).after_split(logstore::id::ShardId(0)).unwrap(), fixture.path());
    assert_backups_restore(fixture.path());
    expect_slots_of(&ShardTable::even(2), fixture.path());
    assert_fixture_exports_can_be_imported(fixture.path());
}

fn assert_placed_fixture_opens(name: &str) {
    let fixture = unpack(name, "placed");
    let mut cluster = start_fixture_with(fixture.path(), &["-n", "4", "--replicas", "3", "--plain"]);
    assert_every_node_answers(&mut cluster, fixture.path());
    let status = cluster.env.admin(&["cluster", "status", "--wait"]).remove(0);
    let replicas: u64 = status["nodes"].as_array().unwrap().iter().map(|node| node["shards"].as_u64().unwrap()).sum();
    assert!(status["replicas"] == 3 && replicas == 2 * 3, "{status}");
}

#[test]
fn backups_of_placed_shards_restore_to_a_node_that_gives_the_same_answers() {
    assert_backups_restore(unpack("v6-full", "placed").path());
}

#[test]
fn a_cluster_of_level_5_keeps_its_map_and_its_audit_log() {
    let fixture = unpack("v5-full", "cluster");
    let cluster = start_cluster_fixture(fixture.path());
    let status = cluster.env.admin(&["cluster", "status", "--wait"]).remove(0);
    let nodes = status["nodes"].as_array().unwrap();
    assert!(
        nodes.len() == 3 && nodes.iter().all(|node| node["state"] == "active" && node["voter"] == true),
        "{status}"
    );
    let erasures = cluster.env.admin(&["audit", "--operation", "admin.erase_user"]);
    assert_eq!(erasures.len() as u64, WRITE_ROUNDS_TOTAL, "{erasures:?}");
}

#[test]
fn a_cluster_of_the_first_release_gives_the_same_answers_after_its_upgrade() {
    upgrade_cluster("v1-full", 1);
}

#[test]
fn a_cluster_of_level_2_gives_the_same_answers_after_its_upgrade() {
    upgrade_cluster("v2-full", 2);
}

#[test]
fn every_node_of_a_cluster_with_placed_shards_learns_of_its_upgrade() {
    let fixture = unpack("v6-full", "placed");
    let mut cluster = start_fixture_with(fixture.path(), &["-n", "4", "--replicas", "3", "--plain"]);
    assert_eq!(cluster.env.admin(&["cluster", "upgrade"])[0]["upgraded"], true);
    wait_for_command("all nodes to report the new level", || {
        let status = cluster.env.admin(&["cluster", "status", "--wait"]).remove(0);
        status["nodes"].as_array().unwrap().iter().all(|node| node["level"] == sequencer::Level::NEWEST.0)
    });
    assert_every_node_answers(&mut cluster, fixture.path());
}

fn upgrade_cluster(name: &str, level: u16) {
    let fixture = unpack(name, "cluster");
    let cluster = start_cluster_fixture(fixture.path());
    let upgrade = cluster.env.admin(&["cluster", "upgrade"]).remove(0);
    assert_eq!((&upgrade["from_level"], &upgrade["upgraded"]), (&level.into(), &true.into()));
    assert_exports(&cluster.env, &fixture.path().join("data.jsonl"));
    assert_recorded_responses(&cluster.env, fixture.path(), WRITE_ROUNDS_TOTAL, &[]);
}

const FIXTURE_LAYOUTS: [&str; 2] = ["node", "cluster"];
/// How many of the fixture's rounds of writes are in its backups and exports, which were taken before the last round.
const WRITE_ROUNDS_IN_BACKUPS: u64 = 2;
const WRITE_ROUNDS_TOTAL: u64 = 3;
/// This fixture has only `held_copies_of_bots` of each round. The first round is sealed, and the second is not.
#[test]
fn a_node_of_level_11_holds_a_bots_reported_messages_until_its_owner_is_erased() {
    let (fixture, mut env) = (unpack("v11-bots", "node"), unstarted_node());
    env.data_at(&fixture.path().join("data"));
    env.admin(&["log", "verify", "--deep"]);
    env.start();
    assert_exports(&env, &fixture.path().join("data.jsonl"));
    let has_copy = |number: &str| env.admin(&["moderation", "show", number])[0].to_string().contains("a threat");
    for (number, owner) in [("1", "ben1"), ("2", "ben2")] {
        assert!(has_copy(number), "report {number}");
        let account = env.admin(&["call", "admin.inspect_user", &format!(r#"{{"name": "{owner}"}}"#)]).remove(0);
        let request = format!(r#"{{"user": {}, "erase": true}}"#, account["account"]["user"]);
        env.admin(&["call", "account.delete", &request]);
        assert!(!has_copy(number), "report {number}");
    }
}

/// Operations whose results do not survive an export, because exports hold no sessions, push tokens or webhooks, and
/// those before 0.5.0 no media. Nor do they hold the requests that changed nothing.
const OPERATIONS_ON_UNEXPORTED_DATA: [&str; 5] =
    ["account.sessions", "device.list", "media.get", "bot.list", "group.add"];

/// Unpacks the `node`, `cluster` or `placed` archive of a fixture into a temporary directory.
pub fn unpack(name: &str, layout: &str) -> TempDir {
    let archive = format!("{}/tests/fixtures/{name}/{layout}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let dir = tempfile::tempdir().unwrap();
    assert!(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(dir.path()).status().unwrap().success());
    dir
}

fn unstarted_node() -> TestNode {
    TestNode::unstarted(tempfile::tempdir().unwrap())
}

fn assert_node_fixture_opens(fixture: &Path) {
    let mut env = unstarted_node();
    env.data_at(&fixture.join("data"));
    env.admin(&["log", "verify", "--deep"]);
    env.start();
    assert_exports(&env, &fixture.join("data.jsonl"));
    assert_recorded_responses(&env, fixture, WRITE_ROUNDS_TOTAL, &[]);
    assert_attachments(&env, fixture, WRITE_ROUNDS_TOTAL);
    env.stop();
    env.admin(&["log", "verify", "--deep"]);
}

fn start_cluster_fixture(fixture: &Path) -> DevCluster {
    start_fixture_with(fixture, &["-n", "3", "--plain"])
}

pub fn start_fixture_with(fixture: &Path, dev_cluster_args: &[&str]) -> DevCluster {
    let mut env = unstarted_node();
    env.data_at(&fixture.join("data"));
    move_to_free_ports(&env.data());
    DevCluster::start(env, dev_cluster_args)
}

fn assert_cluster_fixture_opens(fixture: &Path) {
    assert_every_node_answers(&mut start_cluster_fixture(fixture), fixture);
}

pub fn assert_every_node_answers(cluster: &mut DevCluster, fixture: &Path) {
    assert_exports(&cluster.env, &fixture.join("data.jsonl"));
    for row in cluster.rows.clone() {
        cluster.env.listen = row["clients"].as_str().unwrap().to_owned();
        assert_recorded_responses(&cluster.env, fixture, WRITE_ROUNDS_TOTAL, &[]);
    }
}

/// Backups of releases before 0.3.0 have no media files.
fn allowance_for(backups: &Path) -> &'static [&'static str] {
    if backups.join("media").exists() { &[] } else { &["--allow-missing-media"] }
}

fn assert_backups_restore(fixture: &Path) {
    let (backups, moment) = (fixture.join("backups"), std::fs::read_to_string(fixture.join("moment.txt")).unwrap());
    for at in [&[][..], &["--at", &moment]] {
        let mut env = unstarted_node();
        env.admin(
            &[&["backup", "restore", "--keep-sessions", backups.to_str().unwrap()], at, allowance_for(&backups)]
                .concat(),
        );
        env.start();
        assert_exports(&env, &fixture.join("saved.jsonl"));
        assert_recorded_responses(&env, fixture, WRITE_ROUNDS_IN_BACKUPS, &[]);
    }
}

#[test]
fn backups_of_placed_shards_restore_to_other_shard_counts() {
    assert_backups_reshard("v8-full", "placed", &["1", "4", "128"]);
}

/// Restores a fixture's backups with each of these shard counts, the second one to a point in time.
fn assert_backups_reshard(name: &str, layout: &str, counts: &[&str]) {
    let fixture = unpack(name, layout);
    let fixture = fixture.path();
    let (backups, moment) = (fixture.join("backups"), std::fs::read_to_string(fixture.join("moment.txt")).unwrap());
    for (place, count) in counts.iter().enumerate() {
        let (mut env, at) = (unstarted_node(), if place == 1 { &["--at", &moment][..] } else { &[] });
        env.admin(
            &[
                &["backup", "restore", "--keep-sessions", backups.to_str().unwrap(), "--shards", count],
                at,
                allowance_for(&backups),
            ]
            .concat(),
        );
        expect_slots_of(&ShardTable::even(count.parse().unwrap()), fixture);
        env.admin(&["log", "verify", "--deep"]);
        env.start();
        assert_exports(&env, &fixture.join("saved.jsonl"));
        assert_recorded_responses(&env, fixture, WRITE_ROUNDS_IN_BACKUPS, &[]);
    }
}

/// Changes the answers of an unpacked fixture, so that each conversation's slot is its shard in `table`.
pub fn expect_slots_of(table: &ShardTable, fixture: &Path) {
    let path = fixture.join("answers.jsonl");
    let mut checks = json_lines(&std::fs::read_to_string(&path).unwrap());
    let lists = checks.iter_mut().filter_map(|check| check.pointer_mut("/answer/conversations")?.as_array_mut());
    for listed in lists.flatten().filter(|listed| listed["slot"].is_number()) {
        let id = ConversationId(u128::from_str_radix(listed["conversation"].as_str().unwrap(), 16).unwrap());
        listed["slot"] = table.owner(id.bucket()).0.into();
    }
    std::fs::write(path, checks.iter().map(Value::to_string).collect::<Vec<_>>().join("\n")).unwrap();
}

fn assert_fixture_exports_can_be_imported(fixture: &Path) {
    for export in ["saved.jsonl", "native"] {
        let mut env = unstarted_node();
        let input = fixture.join(export);
        let flags = if input.is_dir() { [allowance_for(&input), &["--keep-keys"]].concat() } else { Vec::new() };
        env.admin(&[&["import", input.to_str().unwrap(), "--dev", "--shards", "2"], &flags[..]].concat());
        env.start();
        if input.join("media").exists() {
            assert_attachments(&env, fixture, WRITE_ROUNDS_IN_BACKUPS);
        }
        assert_exports(&env, &fixture.join("saved.jsonl"));
        assert_recorded_responses(&env, fixture, WRITE_ROUNDS_IN_BACKUPS, &OPERATIONS_ON_UNEXPORTED_DATA);
    }
}

/// Replaces the peer addresses in the copied `cluster.toml` and `peers.toml` files, so that tests can run side by side.
pub fn move_to_free_ports(cluster: &Path) {
    let nodes = ["node-1", "node-2", "node-3", "node-4"].map(|node| cluster.join(node));
    let files = nodes.iter().flat_map(|node| ["cluster.toml", "peers.toml"].map(|name| node.join(name)));
    let free = free_addresses::<4>();
    for file in files.filter(|file| file.exists()) {
        let mut free = free.iter();
        let line = |line: &str| match line.starts_with("address") {
            true => format!("address = \"{}\"\n", free.next().unwrap()),
            false => format!("{line}\n"),
        };
        let text: String = std::fs::read_to_string(&file).unwrap().lines().map(line).collect();
        std::fs::write(file, text).unwrap();
    }
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Compares the node's export with `expected` line by line, ignoring each account's `person` field and the checksum
/// that covers it. That field holds log positions, which an import resets, and the stage of a deletion, which advances
/// with time. `assert_recorded_responses` checks its content instead. Exports of releases before 0.5.0 have no lines
/// for files, and no fixture's export lists erased users.
pub fn assert_exports(env: &TestNode, expected: &Path) {
    let expected = std::fs::read_to_string(expected).unwrap();
    let has_files = expected.contains(r#"{"file":"#);
    let comparable = |text: String| {
        let mut lines = json_lines(&text);
        lines.retain(|line| (has_files || line.get("file").is_none()) && line.get("erased").is_none());
        for (kind, field) in [("account", "person"), ("end", "blake3"), ("end", "lines")] {
            let objects = lines.iter_mut().filter_map(|line| line.get_mut(kind)?.as_object_mut());
            objects.for_each(|object| drop(object.remove(field)));
        }
        lines.iter_mut().filter_map(|line| line.get_mut("record")).for_each(remove_quoted_text);
        lines
    };
    let out = env.path("again.jsonl");
    env.admin(&["export", "--format", "jsonl", "--no-media", "--out", out.to_str().unwrap()]);
    let (exported, expected) = (comparable(std::fs::read_to_string(out).unwrap()), comparable(expected));
    exported.iter().zip(&expected).for_each(|(now, released)| assert_eq!(now, released));
    assert_eq!(exported.len(), expected.len());
}

/// Earlier releases exported the text that a reply's sender had given for its quote. The hash stays that of the message
/// as it was sent, so it can no longer be derived.
fn remove_quoted_text(record: &mut Value) {
    let (Some(kind), Some(body)) = (record["kind"].as_u64(), record["body"].as_str()) else { return };
    let (kind, sent) = (RecordKind(kind as u8), STANDARD.decode(body).unwrap());
    if let Some(body) = without_quoted_text(kind, &sent) {
        record["body"] = STANDARD.encode(body).into();
        let hash = sequencer::Send::hash_of(kind, &sent).0.to_string();
        record.as_object_mut().unwrap().entry("hash").or_insert(hash.into());
    }
}

/// Repeats the fixture's recorded requests and compares the responses. Covers the first `rounds` rounds of writes, and
/// leaves out the operations in `skipped`. A request without a user is a sign-in, or else the administrator's.
fn assert_recorded_responses(env: &TestNode, fixture: &Path, rounds: u64, skipped: &[&str]) {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let mut checks = json_lines(&std::fs::read_to_string(fixture.join("answers.jsonl")).unwrap());
    checks.retain(|check| check["round"].as_u64() <= Some(rounds));
    checks.retain(|check| skipped.iter().all(|operation| check["operation"] != *operation));
    if checks.iter().filter_map(|check| check["until_ms"].as_u64()).any(|until_ms| until_ms <= now_ms) {
        // A push notification token expires with its session.
        checks.retain(|check| check["until_ms"].is_null() && check["operation"] != "device.list");
    }
    assert!(checks.len() > 30, "{} checks", checks.len());
    assert_responses(env, &checks);
}

fn assert_responses(env: &TestNode, checks: &[Value]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (admin, mut connections) = (runtime.block_on(env.connect_as_admin()), HashMap::new());
    for check in checks {
        let (user, operation) = (check["user"].as_str(), check["operation"].as_str().unwrap());
        let answer = if user.is_none() && !operation.ends_with(".login") {
            runtime.block_on(call(&admin, operation, &check["request"]))
        } else {
            let connection = connections.entry(user).or_insert_with(|| runtime.block_on(connect(env, user)));
            runtime.block_on(call(connection, operation, &check["request"]))
        };
        assert!(contains(&answer, &check["answer"]), "released: {check}\nnow: {answer}");
    }
}

async fn connect(env: &TestNode, user: Option<&str>) -> Connection {
    let token = user.map(|user| env.mint(user));
    let (connection, _) = Connection::connect(&env.listen, client_options()).await.unwrap();
    if let Some(token) = token {
        connection.hello(Greeting { token, ..Greeting::default() }).await.unwrap();
    }
    connection
}

/// Returns the response or the refusal as JSON, as `skein call` printed it when the fixture was written.
async fn call(connection: &Connection, name: &str, request: &Value) -> Value {
    let operation = Operation::requests().find(|operation| operation.name() == name).unwrap();
    let request = Body::request(operation, request, &|| MessageClock::default().id().0).unwrap();
    match connection.call_any(operation, &request).await {
        Ok(answer) => serde_json::to_value(&answer).unwrap(),
        Err(Error::Refused(refusal)) => json::refusal(&(&refusal).into()),
        Err(error) => panic!("{name}: {error}"),
    }
}

/// Whether `now` equals `released`, apart from fields that were added. A quote must name the same message: earlier releases
/// served the sender and text that the reply was sent with.
fn contains(now: &Value, released: &Value) -> bool {
    match (now, released) {
        (Value::Object(now), Value::Object(released)) => released.iter().all(|(key, released)| match now.get(key) {
            Some(quote) if key == "reply_to" => quote["seq_id"] == released["seq_id"],
            now => now.is_some_and(|now| contains(now, released)),
        }),
        (Value::Array(now), Value::Array(released)) => {
            now.len() == released.len() && now.iter().zip(released).all(|(now, released)| contains(now, released))
        }
        _ => now == released,
    }
}

fn assert_attachments(env: &TestNode, fixture: &Path, rounds: u64) {
    let mut checks = json_lines(&std::fs::read_to_string(fixture.join("answers.jsonl")).unwrap());
    checks.retain(|check| check["operation"] == "media.get" && check["round"].as_u64() <= Some(rounds));
    // From level 10, each round also has a file that ida has got by a plain import.
    let is_imported = |check: &Value| check["user"] == format!("ida{}", check["round"]);
    assert_eq!(checks.iter().filter(|check| !is_imported(check)).count() as u64, rounds);
    for check in checks {
        let media = check["request"]["media"].as_str().unwrap();
        let out = env.path(media);
        let mut command = env.skein(&["media", "get", media, "--out", out.to_str().unwrap()]);
        command.env("SKEIN_TOKEN", env.mint(check["user"].as_str().unwrap()));
        run_to_exit(command, b"").done();
        let sent = format!("the attachment of round {}\n", check["round"]);
        let expected = if is_imported(&check) { "an imported file\n" } else { sent.as_str() };
        assert_eq!(std::fs::read_to_string(out).unwrap(), expected);
    }
}
