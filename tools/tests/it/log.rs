//! Tests `skein log`: moving journal entries to segment files on a running node, and inspecting the files of a stopped
//! node.

use std::path::Path;

use serde_json::Value;

use crate::support::test_node::{CommandOutput, TestNode, snapshot};

#[test]
fn a_manual_seal_returns_when_everything_is_in_segments() {
    let mut env = TestNode::new();
    let data = env.data();
    let dir = data.to_str().unwrap();
    env.sign_in("alice");
    env.run_with_input(&["send", "--to", "bob"], b"one\ntwo\nthree\n").done();

    let sealed = env.run(&["shard", "seal", "--all", "--data-dir", dir, "-o", "json"]).done().json();
    assert_eq!(sealed.len(), 4, "a line a shard");
    let sum = |key: &str| sealed.iter().map(|row| row[key].as_u64().unwrap()).sum::<u64>();
    assert!(sum("records") >= 3 && sealed.iter().all(|row| row["seals"] == 1 && row["segments"] == 1));
    let on_disk = |shard: usize| {
        let files = std::fs::read_dir(data.join(format!("segments/{shard:05}"))).unwrap().map(Result::unwrap);
        let segments = files.filter(|file| file.file_name().to_str().unwrap().ends_with(".segment"));
        segments.map(|file| file.metadata().unwrap().len()).sum::<u64>()
    };
    assert_eq!(sum("file_bytes"), (0..4).map(on_disk).sum::<u64>());
    let audited = env.admin(&["audit"]).len() as u64;
    let shards = env.run(&["shard", "list", "--data-dir", dir, "-o", "json"]).done().json();
    let unsealed: u64 = shards.iter().map(|row| row["unsealed_records"].as_u64().unwrap()).sum();
    assert_eq!((unsealed, audited), (1, 1), "only the seal's own audit entry is newer than the seal");

    let one = env.run(&["shard", "seal", "--shard", "2", "--data-dir", dir, "-o", "json"]).done().json();
    assert_eq!((one.len(), &one[0]["shard"], &one[0]["seals"]), (1, &2.into(), &2.into()));
    env.run(&["shard", "seal", "--shard", "77", "--data-dir", dir]).ended_with(3);
    env.run(&["shard", "seal", "--data-dir", dir]).ended_with(2);

    env.kill();
    env.start();
    let read = env.run(&["history", "--with", "bob", "-o", "json"]).done();
    assert_eq!(read.texts(), ["one", "two", "three"]);
}

fn corrupt_byte(path: &Path, offset: u64) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[offset as usize] ^= 0x10;
    std::fs::write(path, bytes).unwrap();
}

/// Returns a stopped node with five messages from alice to bob (three in segments, two in the journal), and their acks.
fn stopped_node_with_messages() -> (TestNode, Vec<Value>) {
    let mut env = TestNode::new();
    env.sign_in("alice");
    let mut acks = env.run_with_input(&["send", "--to", "bob", "-o", "json"], b"one\ntwo\nthree\n").done().json();
    env.run(&["shard", "seal", "--all", "--data-dir", env.data().to_str().unwrap()]).done();
    acks.extend(env.run_with_input(&["send", "--to", "bob", "-o", "json"], b"four\nfive\n").done().json());
    env.stop();
    (env, acks)
}

/// Runs `skein log` on the node's directory.
fn run_log_command(env: &TestNode, args: &[&str]) -> CommandOutput {
    let data = env.data();
    let rest = ["--data-dir", data.to_str().unwrap(), "-o", "json"];
    env.run(&[&["log"], args, &rest].concat())
}

fn rows_where<'a>(rows: &'a [Value], key: &str, value: &str) -> Vec<&'a Value> {
    rows.iter().filter(|row| row[key] == value).collect()
}

fn texts(rows: &[&Value]) -> Vec<String> {
    rows.iter().filter_map(|row| row["text"].as_str().map(str::to_owned)).collect()
}

#[test]
fn listing_showing_finding_and_verifying_a_stopped_log_change_nothing() {
    let (env, acks) = stopped_node_with_messages();
    let before = snapshot(&env.data());

    let files = run_log_command(&env, &["ls"]).done().json();
    let segments = rows_where(&files, "file", "segment");
    assert!(segments.len() == 4 && segments.iter().all(|row| row["state"] == "listed" && row["level"] == 0));
    let journal = rows_where(&files, "role", "used");
    let entries: u64 =
        journal[0]["shards"].as_array().unwrap().iter().map(|held| held["entries"].as_u64().unwrap()).sum();
    assert!(entries > 0 && journal[0]["blocks"].as_u64().unwrap() > 1);

    let shown = run_log_command(&env, &["show", "--with", "alice", "bob"]).done().json();
    assert_eq!(texts(&rows_where(&shown, "item", "record")), ["one", "two", "three"]);
    assert_eq!(texts(&rows_where(&shown, "item", "unsealed")), ["four", "five"]);
    assert_eq!(rows_where(&shown, "item", "state").len(), 3, "the conversation's row and those of its members");
    let id = acks[0]["conversation"].as_str().unwrap();
    let part = run_log_command(&env, &["show", id, "--from", "2", "--to", "2", "--hex"]).done().json();
    assert_eq!(rows_where(&part, "item", "record").iter().map(|row| &row["hex"]).collect::<Vec<_>>(), ["74776f"]);
    let holder = segments.iter().find(|row| row["records"].as_u64() >= Some(3)).unwrap()["path"].as_str().unwrap();
    let inside = run_log_command(&env, &["show", holder]).done().json();
    assert_eq!(rows_where(&inside, "item", "section").len(), 11);
    assert!(texts(&rows_where(&inside, "item", "record")).contains(&"three".to_owned()));
    assert!(inside.iter().all(|row| row["malformed_key"].is_null() && row["malformed_row"].is_null()));
    assert!(!inside.iter().any(|row| row.to_string().contains("argon2")), "hashes of passwords are nobody's business");
    let (dir, _) = holder.rsplit_once('/').unwrap();
    assert_eq!(run_log_command(&env, &["show", &format!("{dir}/MANIFEST")]).done().json().len(), 2);
    let typed = env.data().join("journal/0000000001.journal");
    let blocks = run_log_command(&env, &["show", typed.to_str().unwrap()]).done().json();
    assert!(texts(&rows_where(&blocks, "command", "Send")).contains(&"five".to_owned()));
    run_log_command(&env, &["show", "no such thing"]).ended_with(1);

    let stats = run_log_command(&env, &["stats", "--top", "1"]).done().json();
    assert_eq!(rows_where(&stats, "of", "shard").len(), 4);
    let top = rows_where(&stats, "of", "conversation");
    assert!(top.len() == 1 && top[0]["conversation"] == *id && top[0]["records"] == 3);

    for (place, ack) in acks.iter().enumerate() {
        let found =
            run_log_command(&env, &["find", "--client-msg-id", ack["client_msg_id"].as_str().unwrap()]).done().json();
        assert_eq!((found.len(), found[0]["item"] == "record"), (1, place < 3), "{found:?}");
    }
    let found =
        run_log_command(&env, &["find", "--server-msg-id", acks[1]["server_msg_id"].as_str().unwrap()]).done().json();
    assert_eq!(texts(&found.iter().collect::<Vec<_>>()), ["two"]);
    let sent = run_log_command(&env, &["find", "--sender", "alice"]).done().json();
    assert_eq!(rows_where(&sent, "conversation", id).len(), 5);
    assert_eq!(run_log_command(&env, &["find", "--sender", "alice", "--limit", "2"]).done().json().len(), 2);
    run_log_command(&env, &["find", "--server-msg-id", "7"]).ended_with(1);

    for args in [&["verify"][..], &["verify", "--deep"]] {
        let findings = run_log_command(&env, args).done().json();
        assert!(findings.len() >= 9 && findings.iter().all(|row| row["verdict"] == "sound"), "{findings:?}");
    }
    for args in [["ls"], ["stats"], ["verify"]] {
        let data = env.data();
        let table = env.run(&[&["log"], &args[..], &["--data-dir", data.to_str().unwrap()]].concat()).done();
        assert!(table.stdout_text().lines().count() > 4);
    }
    assert_eq!(snapshot(&env.data()), before, "nothing was changed");
}

#[test]
fn a_locked_data_directory_is_refused_and_the_lock_holder_is_reported() {
    let env = TestNode::new();
    let pid = env.pid().unwrap();
    for args in [&["ls"][..], &["show", "journal/0000000001.journal"], &["stats"], &["find", "--sender", "1"]] {
        let refused = run_log_command(&env, args).ended_with(1).stderr_text();
        assert!(refused.contains(&format!("in use by skein pid {pid} (listening on {}", env.listen)), "{refused}");
    }
    run_log_command(&env, &["verify"]).ended_with(1);
    run_log_command(&env, &["rebuild"]).ended_with(1);
    let nothing = env.dir.path().join("nothing");
    env.run(&["log", "ls", "--data-dir", nothing.to_str().unwrap()]).ended_with(1);
    assert!(!nothing.exists());
}

#[test]
fn corruption_is_reported_with_file_and_offset_and_changes_the_exit_code() {
    let (env, _) = stopped_node_with_messages();
    let files = run_log_command(&env, &["ls"]).done().json();
    let segments = rows_where(&files, "file", "segment");
    let path = segments.iter().find(|row| row["records"].as_u64() >= Some(3)).unwrap()["path"].as_str().unwrap();

    // Corrupt the segment's first block of records.
    let segment = env.data().join(path);
    corrupt_byte(&segment, 90);
    let damaged = snapshot(&env.data());
    let answer = run_log_command(&env, &["verify"]).ended_with(5);
    let (findings, stderr_text) = (answer.json(), answer.stderr_text());
    let rot = rows_where(&findings, "verdict", "rot");
    assert!(rot.len() == 1 && rot[0]["path"] == path && rot[0]["offset"] == 64, "{findings:?}");
    assert!(stderr_text.contains("found corruption"), "{stderr_text}");
    assert_eq!(snapshot(&env.data()), damaged, "damage is named, never mended");
    corrupt_byte(&segment, 90);
    run_log_command(&env, &["verify", "--deep"]).done();

    // Corrupt a journal block that is not the last, so that it cannot pass for a torn write.
    let file = "journal/0000000001.journal";
    let shown = run_log_command(&env, &["show", file]).done().json();
    let offset = rows_where(&shown, "kind", "commit")[0]["offset"].as_u64().unwrap();
    corrupt_byte(&env.data().join(file), offset + 100);
    let findings = run_log_command(&env, &["verify"]).ended_with(5).json();
    let rot = rows_where(&findings, "verdict", "rot");
    assert!(rot.len() == 1 && rot[0]["path"] == file && rot[0]["offset"] == offset, "{findings:?}");
    corrupt_byte(&env.data().join(file), offset + 100);

    // Corrupt a manifest, and remove a segment.
    let manifest = env.data().join(path).with_file_name("MANIFEST");
    corrupt_byte(&manifest, 30);
    let findings = run_log_command(&env, &["verify"]).ended_with(5).json();
    assert!(rows_where(&findings, "verdict", "rot")[0]["path"].as_str().unwrap().ends_with("MANIFEST"), "{findings:?}");
    corrupt_byte(&manifest, 30);
    std::fs::rename(&segment, segment.with_extension("elsewhere")).unwrap();
    let findings = run_log_command(&env, &["verify"]).ended_with(5).json();
    assert_eq!(rows_where(&findings, "verdict", "rot")[0]["path"], path, "{findings:?}");
    assert_eq!(rows_where(&findings, "verdict", "leftover").len(), 1);
}

#[test]
fn rebuilt_state_stores_equal_the_originals() {
    let (mut env, _) = stopped_node_with_messages();
    let rebuild = |env: &TestNode| run_log_command(env, &["rebuild"]).done().json();
    let first = rebuild(&env);
    assert_eq!(first.len(), 4);
    let again = rebuild(&env);
    assert!(again.iter().all(|row| row["before"] == "equal" && row["hash"] == row["hash_before"]), "{again:?}");
    let hashes = |rows: &[Value]| rows.iter().map(|row| row["hash"].clone()).collect::<Vec<_>>();
    assert_eq!(hashes(&first), hashes(&again));
    assert!(hashes(&first).iter().all(|hash| hash.as_str().unwrap().len() == 64));

    std::fs::remove_dir_all(env.data().join("store")).unwrap();
    assert_eq!(hashes(&rebuild(&env)), hashes(&first));
    let store = env.data().join("store/00001.redb");
    std::fs::write(&store, b"not a store").unwrap();
    let mended = rebuild(&env);
    assert_eq!((hashes(&mended), &mended[1]["before"]), (hashes(&first), &"damaged".into()));

    env.start();
    let read = env.run(&["history", "--with", "bob", "-o", "json"]).done();
    assert_eq!(read.texts(), ["one", "two", "three", "four", "five"]);
}

#[test]
fn a_corrupt_store_is_reported_with_a_command_that_repairs_it() {
    let (env, _) = stopped_node_with_messages();
    run_log_command(&env, &["rebuild"]).done();
    let of_stores = |rows: &[Value]| -> Vec<(String, String)> {
        let pair = |row: &Value| (row["path"].as_str().unwrap().into(), row["verdict"].as_str().unwrap().into());
        rows.iter().map(pair).filter(|(path, _): &(String, String)| path.starts_with("store/")).collect()
    };
    let sound: Vec<_> = (0..4).map(|n| (format!("store/0000{n}.redb"), "sound".to_owned())).collect();
    assert_eq!(of_stores(&run_log_command(&env, &["verify"]).done().json()), sound);

    // Corrupt every page, so that at least one is part of the tree.
    let store = env.data().join("store/00001.redb");
    let whole = std::fs::read(&store).unwrap();
    (8192..whole.len() as u64).step_by(4104).for_each(|page| corrupt_byte(&store, page + 100));
    let damaged = snapshot(&env.data());
    let answer = run_log_command(&env, &["verify", "--deep"]).ended_with(5).json();
    let rot = rows_where(&answer, "verdict", "rot");
    assert!(rot.len() == 1 && rot[0]["path"] == "store/00001.redb", "{rot:?}");
    let words = rot[0]["words"].as_str().unwrap();
    let remedy = format!("skein log rebuild --data-dir {}", env.data().display());
    assert!(words.contains("fails its checksum") && words.contains(&remedy), "{words}");
    assert_eq!(snapshot(&env.data()), damaged, "a look changes nothing");
    let mended = run_log_command(&env, &["rebuild"]).done().json();
    assert_eq!(mended[1]["before"], "damaged");
    assert_eq!(of_stores(&run_log_command(&env, &["verify"]).done().json()), sound);

    std::fs::copy(&store, env.data().join("store/00077.redb")).unwrap();
    let findings = run_log_command(&env, &["verify"]).done().json();
    assert_eq!(rows_where(&findings, "verdict", "leftover").len(), 1, "{findings:?}");
}
