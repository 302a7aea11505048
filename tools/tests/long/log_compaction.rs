//! Tests `skein log` on a running node with compacted segments: which commands are refused, and what `compact` plans,
//! keeps and drops. The tests use the v1 fixture, because its data has already left the deduplication window and can be
//! compacted without waiting.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::support::test_node::{CommandOutput, TestNode, fixture};

/// The seq_id of a message from alice to bob in the merged segment, which the test recalls.
const RECALLED_SEQ: &str = "5";

/// Starts a node whose first segments are merged. Also returns the id of alice and bob's 1:1 conversation.
fn node_with_compacted_segments(server_args: &[&str]) -> (TestNode, String) {
    // Disable the recall deadline, which the fixture's old messages have passed.
    let args = [&["--set", "limits.recall_seconds=0"], server_args].concat();
    let mut env = TestNode::from_v1_fixture().with_server_args(&args);
    env.start();
    env.sign_in("alice");
    let acks = std::fs::read_to_string(fixture("acks.jsonl")).unwrap();
    let first: Value = serde_json::from_str(acks.lines().next().unwrap()).unwrap();
    (env, first["conversation"].as_str().unwrap().to_owned())
}

fn run_on_data_dir(env: &TestNode, args: &[&str]) -> CommandOutput {
    let data = env.data();
    env.run(&[args, &["--data-dir", data.to_str().unwrap(), "-o", "json"]].concat())
}

/// Returns the contents of every segment and manifest file, by path.
fn read_segments_and_manifests(env: &TestNode) -> BTreeMap<PathBuf, Vec<u8>> {
    let shards = std::fs::read_dir(env.data().join("segments")).unwrap();
    let files = shards.flat_map(|shard| std::fs::read_dir(shard.unwrap().path()).unwrap());
    files.map(|file| file.unwrap().path()).map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

fn show_recalled_record(env: &TestNode, conversation: &str) -> Value {
    let args = ["log", "show", conversation, "--from", RECALLED_SEQ, "--to", RECALLED_SEQ, "--hex"];
    let shown = run_on_data_dir(env, &args).done().json();
    let mut records = shown.into_iter().filter(|row| row["item"] == "record");
    let record = records.next().unwrap();
    assert!(records.next().is_none(), "one seq was asked for");
    record
}

#[test]
fn a_dry_run_plans_a_rewrite_that_only_compact_carries_out() {
    let (mut env, direct) = node_with_compacted_segments(&[]);
    env.run(&["message", "recall", &direct, RECALLED_SEQ, "--profile", "alice"]).done();
    run_on_data_dir(&env, &["shard", "seal", "--all"]).done();
    let before = read_segments_and_manifests(&env);
    let plans = run_on_data_dir(&env, &["log", "compact", "--dry-run"]).done().json();
    assert_eq!(plans.len(), 1, "{plans:?}");
    let plan = &plans[0];
    let name = |path: &&PathBuf| path.file_name().unwrap().to_str().unwrap().starts_with("0000000001-0000000004.L1.");
    let shard = env.data().join(format!("segments/{:05}", plan["shard"].as_u64().unwrap()));
    let written = before.keys().filter(|path| path.starts_with(&shard)).find(name).unwrap().clone();
    for (key, value) in [("first_seal", 1), ("last_seal", 4), ("inputs", 1), ("level", 1)] {
        assert_eq!(plan[key], value, "{key}");
    }
    assert_eq!((&plan["file_bytes"], &plan["asked"]), (&json!(before[&written].len()), &false.into()));
    assert!(plan["drops_upto_seal"].as_u64() > Some(4), "the recall was sealed after the merge: {plan}");
    assert!(read_segments_and_manifests(&env) == before, "a dry run changes no file");

    env.stop();
    assert_eq!(show_recalled_record(&env, &direct)["hex"], "616c69636520322e32", "alice 2.2 waits to be dropped");
    env.start();
    assert_eq!(run_on_data_dir(&env, &["log", "compact", "--timeout", "60s"]).done().json().len(), 1);
    assert_eq!(
        run_on_data_dir(&env, &["log", "compact", "--dry-run"]).done().json(),
        [Value::Null; 0],
        "nothing is due"
    );
    env.stop();
    assert!(
        !written.exists()
            && read_segments_and_manifests(&env).keys().filter(|path| path.starts_with(&shard)).any(|p| name(&p))
    );
    let dropped = show_recalled_record(&env, &direct);
    assert_eq!((&dropped["removed"], &dropped["text"], &dropped["hex"]), (&true.into(), &Value::Null, &Value::Null));
    let findings = run_on_data_dir(&env, &["log", "verify", "--deep"]).done().json();
    assert!(findings.iter().all(|row| row["verdict"] != "rot"), "{findings:?}");
    let rebuilt = run_on_data_dir(&env, &["log", "rebuild"]).done().json();
    assert!(rebuilt.len() == 2 && rebuilt.iter().all(|row| row["before"] == "equal"), "{rebuilt:?}");
}

#[test]
fn file_commands_refuse_a_running_node_and_compact_requires_one() {
    // The node would otherwise seal the fixture's old entries a second after it starts, which changes the files.
    let (mut env, direct) = node_with_compacted_segments(&["--set", "sequencer.seal_age=36500d"]);
    let before = read_segments_and_manifests(&env);
    let holder = format!("in use by skein pid {}", env.pid().unwrap());
    let looks: [&[&str]; 9] = [
        &["ls"],
        &["show", &direct, "--from", "4", "--to", "6", "--hex"],
        &["show", "segments/00000/MANIFEST"],
        &["stats"],
        &["find", "--client-msg-id", "01a20d23-5964-7c96-94f1-6ac42188f98a"],
        &["find", "--server-msg-id", "250933255308574721"],
        &["verify"],
        &["verify", "--deep"],
        &["rebuild"],
    ];
    for args in looks {
        let refused = run_on_data_dir(&env, &[&["log"], args].concat()).ended_with(1);
        assert!(refused.stderr_text().contains(&holder) && refused.stdout_text().is_empty(), "{args:?}: {refused}");
    }
    env.stop();
    assert!(read_segments_and_manifests(&env) == before, "nothing was changed");
    for args in [&["log", "compact"][..], &["log", "compact", "--dry-run"]] {
        let refused = run_on_data_dir(&env, args).ended_with(4).stderr_text();
        assert!(refused.contains("skein server --data-dir"), "{refused}");
    }
    for (args, code, words) in [
        (&["log", "show", "segments/00000/no.segment"][..], 1, "neither a file of the data directory"),
        (&["log", "show", "80000000000000000000000000000007"], 1, "was not found"),
        (&["log", "find", "--server-msg-id", "7"], 1, "nothing was found"),
        (&["log", "find", "--sender", "nobody"], 1, "no account named \"nobody\""),
        (&["log", "find", "--client-msg-id", "no id"], 2, "no id"),
        (&["log", "find"], 2, "--sender"),
        (&["log", "show"], 2, "FILE|CONVERSATION"),
    ] {
        let refused = run_on_data_dir(&env, args).ended_with(code);
        assert!(refused.stderr_text().contains(words) && refused.stdout_text().is_empty(), "{args:?}: {refused}");
    }
    assert!(read_segments_and_manifests(&env) == before, "nothing was changed");
}
