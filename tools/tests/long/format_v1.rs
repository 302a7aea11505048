//! Every release must read `fixtures/v1`, which holds files of the first format and never changes.
//!
//! `data` is a node's directory after kill -9. It has two shards, a compacted (level 1) segment followed by newer
//! segments, trimmed and recalled messages, journal entries that are not yet in a segment, and a state store.
//! `data.jsonl` is its export. `saved.jsonl`, `native` and `backups` are a snapshot from one message earlier.
//! `acks.jsonl` holds the acknowledgements that its users received. The fixture has no keys.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::support::test_node::{CommandOutput, TestNode, fixture};

/// Every file of a directory with its bytes.
fn read_all_files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            files.extend(read_all_files(&entry.path()));
        } else {
            files.insert(entry.path(), std::fs::read(entry.path()).unwrap());
        }
    }
    files
}

fn json_lines(name: &str) -> Vec<Value> {
    let lines = std::fs::read_to_string(fixture(name)).unwrap();
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Runs a `skein` command on the node's data directory.
fn run_on_data_dir(env: &TestNode, args: &[&str]) -> CommandOutput {
    let data = env.data();
    env.run(&[args, &["--data-dir", data.to_str().unwrap(), "-o", "json"]].concat())
}

fn rows_where<'a>(rows: &'a [Value], key: &str, value: impl Into<Value>) -> Vec<&'a Value> {
    let value = value.into();
    rows.iter().filter(|row| row[key] == value).collect()
}

fn text_of(row: &Value) -> Option<&str> {
    row["text"].as_str()
}

fn export_jsonl(env: &TestNode, name: &str) -> Vec<u8> {
    let out = env.dir.path().join(name);
    run_on_data_dir(env, &["export", "--format", "jsonl", "--out", out.to_str().unwrap()]).done();
    std::fs::read(out).unwrap()
}

fn assert_log_verifies(env: &TestNode) {
    for args in [&["log", "verify"][..], &["log", "verify", "--deep"]] {
        let findings = run_on_data_dir(env, args).done().json();
        assert!(findings.iter().all(|row| row["verdict"] != "rot"), "{findings:?}");
    }
}

fn assert_files_are_listed_and_shown(env: &TestNode) {
    let files = run_on_data_dir(env, &["log", "ls"]).done().json();
    let merged = rows_where(&files, "level", 1);
    assert!(!merged.is_empty() && merged.iter().all(|row| row["state"] == "listed"), "{files:?}");
    assert!(merged.iter().all(|row| row["first_seal"].as_u64() < row["last_seal"].as_u64()), "{merged:?}");
    assert!(!rows_where(&files, "level", 0).is_empty() && !rows_where(&files, "role", "used").is_empty());

    let holder = merged.iter().max_by_key(|row| row["records"].as_u64()).unwrap();
    let inside = run_on_data_dir(env, &["log", "show", holder["path"].as_str().unwrap()]).done().json();
    assert_eq!(rows_where(&inside, "item", "record").len() as u64, holder["records"].as_u64().unwrap());
    assert!(inside.iter().all(|row| row["malformed_key"].is_null() && row["malformed_row"].is_null()));
    let manifest = Path::new(holder["path"].as_str().unwrap()).with_file_name("MANIFEST");
    assert!(run_on_data_dir(env, &["log", "show", manifest.to_str().unwrap()]).done().json().len() >= 2);
    let journal = rows_where(&files, "role", "used")[0]["path"].as_str().unwrap();
    let blocks = run_on_data_dir(env, &["log", "show", journal]).done().json();
    assert!(rows_where(&blocks, "command", "Send").iter().any(|row| text_of(row) == Some("after the last seal")));
}

fn assert_conversation_is_shown_and_counted(env: &TestNode, direct: &str) {
    let shown = run_on_data_dir(env, &["log", "show", direct]).done().json();
    let stored = rows_where(&shown, "item", "record");
    assert!(stored.windows(2).all(|pair| pair[0]["seq_id"].as_u64() < pair[1]["seq_id"].as_u64()));
    assert!(rows_where(&shown, "item", "unsealed").iter().any(|row| text_of(row) == Some("after the last seal")));
    let part = run_on_data_dir(env, &["log", "show", direct, "--from", "5", "--to", "6", "--hex"]).done().json();
    let hex: Vec<_> = rows_where(&part, "item", "record").iter().map(|row| row["hex"].clone()).collect();
    assert_eq!(hex, ["616c69636520322e32", "626f622032"], "alice 2.2, bob 2");

    let stats = run_on_data_dir(env, &["log", "stats", "--top", "1"]).done().json();
    assert_eq!(rows_where(&stats, "of", "shard").len(), 2);
    assert_eq!(rows_where(&stats, "of", "conversation")[0]["conversation"], direct);
}

fn assert_messages_are_found(env: &TestNode, acks: &[Value], direct: &str) {
    let is_kept = |ack: &&Value| ack["seq_id"].as_u64() >= Some(4) || ack["conversation"] != direct;
    let find =
        |flag: &str, id: &Value| run_on_data_dir(env, &["log", "find", flag, id.as_str().unwrap()]).done().json();
    for ack in acks.iter().filter(is_kept) {
        let found = find("--client-msg-id", &ack["client_msg_id"]);
        assert_eq!((found.len(), &found[0]["client_msg_id"]), (1, &ack["client_msg_id"]), "{ack}: {found:?}");
        // A message that is still in the journal gets its server_msg_id only when the state machine applies it, which
        // the `log` commands do not do.
        if found[0]["item"] == "record" {
            assert_eq!(found[0]["seq_id"], ack["seq_id"], "{found:?}");
            assert_eq!(find("--server-msg-id", &ack["server_msg_id"]), found);
        }
    }
    let unsealed = find("--client-msg-id", &acks[acks.len() - 1]["client_msg_id"]);
    assert_eq!((&unsealed[0]["item"], text_of(&unsealed[0])), (&"unsealed".into(), Some("after the last seal")));
    let of_alice = run_on_data_dir(env, &["log", "find", "--sender", "alice", "--limit", "1000"]).done().json();
    assert!(of_alice.len() >= 10, "{of_alice:?}");
    for words in ["ls", "stats", "verify"] {
        let data = env.data();
        let table = env.run(&["log", words, "--data-dir", data.to_str().unwrap()]).done();
        assert!(table.stdout_text().lines().count() > 4);
    }
    assert_log_verifies(env);
}

fn assert_missing_items_are_refused(env: &TestNode) {
    run_on_data_dir(env, &["log", "show", "segments/00000/no.segment"]).ended_with(1);
    run_on_data_dir(env, &["log", "show", "80000000000000000000000000000007"]).ended_with(1);
    run_on_data_dir(env, &["log", "find", "--server-msg-id", "7"]).ended_with(1);
    run_on_data_dir(env, &["log", "find", "--client-msg-id", "not an id"]).ended_with(2);
    run_on_data_dir(env, &["log", "compact", "--dry-run"]).ended_with(1);
}

#[test]
fn every_log_command_reads_v1_data_and_changes_nothing() {
    let env = TestNode::from_v1_fixture();
    let before = read_all_files(&env.data());
    let acks = json_lines("acks.jsonl");
    let direct = acks[0]["conversation"].as_str().unwrap();
    assert_files_are_listed_and_shown(&env);
    assert_conversation_is_shown_and_counted(&env, direct);
    assert_messages_are_found(&env, &acks, direct);
    assert_missing_items_are_refused(&env);
    assert_eq!(read_all_files(&env.data()), before, "nothing was changed");

    let hashes = || -> Vec<Value> {
        let rebuilt = run_on_data_dir(&env, &["log", "rebuild"]).done().json();
        assert!(rebuilt.iter().all(|row| row["before"] != "differs" && row["before"] != "damaged"), "{rebuilt:?}");
        rebuilt.iter().map(|row| row["hash"].clone()).collect()
    };
    assert_eq!(hashes(), hashes(), "a store is a function of its segments");
}

#[test]
fn a_node_starts_on_v1_data_and_compaction_keeps_its_export_the_same() {
    let mut env = TestNode::from_v1_fixture();
    env.start();
    let told = std::fs::read(fixture("data.jsonl")).unwrap();
    assert!(export_jsonl(&env, "as it was.jsonl") == told, "an export says what it said when the node was killed");
    let acks = json_lines("acks.jsonl");
    env.sign_in("bob");
    let history = env.run(&["history", "--with", "alice", "--profile", "bob", "-o", "json"]).done();
    assert!(history.texts().contains(&"after the last seal".to_owned()));
    let retried = &acks[acks.len() - 1];
    env.sign_in("alice");
    let id = retried["client_msg_id"].as_str().unwrap();
    let again = ["send", "--to", "bob", "after the last seal", "--id", id, "--profile", "alice", "-o", "json"];
    let again = env.run(&again).done().json();
    assert_eq!((&again[0]["seq_id"], &again[0]["duplicate"]), (&retried["seq_id"], &true.into()));

    run_on_data_dir(&env, &["shard", "seal", "--all"]).done();
    run_on_data_dir(&env, &["log", "compact", "--dry-run"]).done();
    run_on_data_dir(&env, &["log", "compact", "--timeout", "60s"]).done();
    assert_eq!(
        run_on_data_dir(&env, &["log", "compact", "--dry-run"]).done().json().len(),
        0,
        "nothing is due any more"
    );
    assert!(export_jsonl(&env, "merged.jsonl") == told, "files have followed, lines say the same");
    env.stop();
    assert_log_verifies(&env);
}

#[test]
fn v1_exports_and_backups_restore_to_nodes_with_the_same_export() {
    let told = std::fs::read(fixture("saved.jsonl")).unwrap();
    let restore = fixture("backups");
    for (verb, from) in [("import", fixture("saved.jsonl")), ("import", fixture("native")), ("restore", restore)] {
        let mut env = TestNode::unstarted(tempfile::tempdir().unwrap());
        let from = from.to_str().unwrap();
        let args = if verb == "restore" { vec!["backup", "restore", from] } else { vec!["import", from, "--dev"] };
        run_on_data_dir(&env, &args).done();
        env.start();
        assert!(export_jsonl(&env, "again.jsonl") == told, "{verb} {from}");
    }
}
