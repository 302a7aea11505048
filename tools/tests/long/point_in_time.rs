//! Tests point-in-time restore: a restore to a time between backups has exactly the data of that time, and the restored
//! node accepts new writes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;
use skein_test_support::wait_for_blocking;

use crate::support::test_node::{CommandOutput, TestNode};

/// Server arguments that compact segments early, and keep journal entries for backups while the journal has room.
const RETAIN_ENTRIES_ARGS: [&str; 4] = ["--set", "journal.keep_for_backups=true", "--set", "sequencer.merge_inputs=2"];
/// A UUIDv7 with an old timestamp, used as the `client_msg_id` of a message that the test retries.
const OLD_CLIENT_MSG_ID: &str = "01910000-0000-7000-8000-000000000001";

impl TestNode {
    fn start_with_args(args: &[&str]) -> TestNode {
        TestNode::with(tempfile::tempdir().unwrap(), args.iter().map(|arg| arg.to_string()).collect())
    }

    fn lines(&self) -> String {
        String::from_utf8(self.export("export.jsonl")).unwrap()
    }

    /// Returns an export of the current data and the current time. Waits until that time has passed, so that later
    /// writes get later timestamps.
    fn current_export_with_timestamp(&self) -> (String, u64) {
        let lines = self.lines();
        let now = now_ms();
        wait_for_blocking("the next millisecond", || now_ms() > now);
        (lines, now)
    }

    fn seal_all_shards(&self) {
        self.admin(&["shard", "seal", "--all"]);
    }

    fn try_restore(&self, backups: &Path, name: &str, ms: u64) -> (CommandOutput, PathBuf) {
        let data = self.path(name);
        let [from, to] = [backups, &data].map(|path| path.to_str().unwrap());
        (
            self.run(&[
                "backup",
                "restore",
                "--keep-sessions",
                from,
                "-o",
                "json",
                "--data-dir",
                to,
                "--at",
                &rfc3339(ms),
            ]),
            data,
        )
    }

    /// Restores a node to a point in time, and verifies all its files.
    fn restore_and_verify(&self, backups: &Path, name: &str, ms: u64) -> TestNode {
        let (answer, data) = self.try_restore(backups, name, ms);
        let restored = answer.done().json().remove(0);
        assert!(restored["log_time_ms"].as_u64().unwrap() <= ms && restored["shards_cut_lower"] == 0, "{restored}");
        self.run(&["log", "verify", "--deep", "--data-dir", data.to_str().unwrap()]).done();
        let mut env = TestNode::unstarted(tempfile::tempdir().unwrap());
        env.data_at(&data);
        env.start();
        env
    }

    fn status(&self, backups: &Path, deep: &[&str]) -> CommandOutput {
        self.run(&[&["backup", "status", backups.to_str().unwrap(), "-o", "json"], deep].concat())
    }
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

fn rfc3339(ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms)).to_string()
}

#[test]
fn a_restore_to_a_time_between_backups_is_exact_and_the_node_continues() {
    let env = TestNode::start_with_args(&RETAIN_ENTRIES_ARGS);
    ["alice", "bob", "carol"].iter().for_each(|name| env.sign_in(name));
    let backups = env.path("backups");
    env.send("before");
    let first = env.save(&backups);
    assert_eq!(first["points_to_ms"], Value::Null, "a save alone is a point alone");

    // Between the backups, write several journal generations (the entries between two seals), with new 1:1
    // conversations, a group and membership changes.
    let mut moments = Vec::new();
    for round in 0..4 {
        env.send(&format!("round {round}"));
        run_as(&env, "bob", &["send", "--to", "carol", &format!("to carol {round}")]);
        moments.push(env.current_export_with_timestamp());
        env.seal_all_shards();
    }
    // One message id is older than the deduplication window, and the other is within it.
    let ids = [OLD_CLIENT_MSG_ID.to_owned(), uuid::Uuid::now_v7().to_string()];
    let send_under = |env: &TestNode, id: &str| {
        let args = ["send", "--to", "bob", "once", "--profile", "alice", "--id", id, "-o", "json"];
        let sent = env.run(&args).done().json().remove(0);
        (sent["seq_id"].clone(), sent["server_msg_id"].clone())
    };
    let sent = ids.each_ref().map(|id| send_under(&env, id));
    assert!(sent[0] != sent[1] && sent[0].0.as_u64().is_some(), "{sent:?}");
    run_as(&env, "alice", &["group", "create", "geese", "bob", "carol"]);
    run_as(&env, "carol", &["send", "--group", "geese", "honk"]);
    run_as(&env, "alice", &["group", "remove", "geese", "carol"]);
    moments.push(env.current_export_with_timestamp());
    let with_all = moments.last().unwrap().1;
    env.send("after");
    let second = env.save(&backups);
    env.send("late");

    let listed = env.status(&backups, &["--deep"]).done().json();
    let points = &listed[1];
    assert_eq!(points["state"], "verified");
    assert_eq!(points["points_from_ms"], first["log_time_ms"]);
    assert!(points["points_to_ms"].as_u64().unwrap() > with_all, "{points}");
    assert!(points["points_to_ms"].as_u64() < second["log_time_ms"].as_u64());
    for (place, (lines, at)) in moments.iter().enumerate() {
        let restored = env.restore_and_verify(&backups, &format!("at-{place}"), *at);
        assert_eq!(restored.lines(), *lines, "moment {place}");
    }

    let mut restored = env.restore_and_verify(&backups, "goes-on", with_all);
    ["alice", "bob", "carol"].iter().for_each(|name| restored.sign_in(name));
    assert_eq!(ids.each_ref().map(|id| send_under(&restored, id)), sent, "a retry is the same message");
    let before = restored.texts();
    assert_eq!(before, ["before", "round 0", "round 1", "round 2", "round 3", "once", "once"]);
    restored.send("a new beginning");
    run_as(&restored, "bob", &["send", "--to", "carol", "and here"]);
    run_as(&restored, "alice", &["send", "--group", "geese", "hiss"]);
    restored.kill();
    restored.start();
    assert_eq!(restored.texts(), [&before[..], &["a new beginning".to_owned()]].concat());
    restored.seal_all_shards();
    restored.stop();
    restored.run(&["log", "verify", "--deep", "--data-dir", restored.data().to_str().unwrap()]).done();
}

#[test]
fn compaction_between_backups_does_not_affect_a_point_in_time_restore() {
    let mut env = TestNode::from_v1_fixture().with_server_args(&RETAIN_ENTRIES_ARGS);
    env.start();
    ["alice", "bob", "carol"].iter().for_each(|name| env.sign_in(name));
    let backups = env.path("backups");
    let levels = |env: &TestNode| {
        let names = ["segments/00000", "segments/00001"].map(|dir| std::fs::read_dir(env.data().join(dir)).unwrap());
        let names = names.into_iter().flatten().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.contains(".L1.") || name.contains(".L2.")).collect::<BTreeSet<_>>()
    };
    env.save(&backups);
    let merged_before = levels(&env);
    let mut moments = vec![env.current_export_with_timestamp()];
    env.send("before the merge");
    moments.push(env.current_export_with_timestamp());
    let told = env.run(&["history", "--with", "bob", "--profile", "alice", "-o", "json"]).done().json();
    let direct = told[0]["conversation"].as_str().unwrap();
    env.admin(&["conversation", "trim", direct, "--before", "6"]);
    env.seal_all_shards();
    env.seal_all_shards();
    env.admin(&["log", "compact", "--timeout", "60s"]);
    assert!(levels(&env) != merged_before, "merges were made meanwhile: {merged_before:?}");
    moments.push(env.current_export_with_timestamp());
    env.send("after the merge");
    moments.push(env.current_export_with_timestamp());
    env.send("later");
    env.save(&backups);
    for (place, (lines, at)) in moments.iter().enumerate() {
        let restored = env.restore_and_verify(&backups, &format!("at-{place}"), *at);
        assert_eq!(restored.lines(), *lines, "moment {place}");
    }
}

fn run_as(env: &TestNode, name: &str, args: &[&str]) {
    env.run(&[args, &["--profile", name]].concat()).done();
}

#[test]
fn an_unreachable_time_is_refused_with_the_available_ones() {
    let env = TestNode::start_with_args(&RETAIN_ENTRIES_ARGS);
    env.sign_in("alice");
    let backups = env.path("backups");
    let (_, too_early) = env.current_export_with_timestamp();
    env.send("one");
    let first = env.save(&backups);
    let alone = first["log_time_ms"].as_u64().unwrap();
    let (answer, made) = env.try_restore(&backups, "alone", alone + 1);
    assert!(answer.ended_with(1).stderr_text().contains("--save 1"));
    assert!(!made.exists(), "nothing is made");
    env.send("two");
    env.save(&backups);
    let listed = env.status(&backups, &[]).done().json();
    let [from, to] = ["points_from_ms", "points_to_ms"].map(|name| listed[1][name].as_u64().unwrap());
    let stderr_text = |at| env.try_restore(&backups, "no", at).0.ended_with(1).stderr_text();
    assert!(stderr_text(too_early).contains(&rfc3339(from)));
    let late = stderr_text(to + 60_000);
    assert!(late.contains("cannot be restored exactly") && late.contains("--save 2"), "{late}");
    for (name, at) in [("first", from), ("last", to)] {
        env.try_restore(&backups, name, at).0.done();
    }

    // Without the first backup there is no base to restore from.
    std::fs::remove_file(backups.join("saves/0000000001.save")).unwrap();
    assert!(stderr_text(from).contains("--save 2"));
    env.status(&backups, &["--deep"]).done();
}

#[test]
fn a_backup_without_retained_entries_warns_and_is_still_a_restore_point() {
    let env = TestNode::start_with_args(&[]);
    env.sign_in("alice");
    let backups = env.path("backups");
    env.send("one");
    env.save(&backups);
    let (_, between) = env.current_export_with_timestamp();
    for text in ["two", "three", "four"] {
        env.send(text);
        env.seal_all_shards();
    }
    let data = env.data();
    let args = ["backup", "save", backups.to_str().unwrap(), "-o", "json", "--data-dir", data.to_str().unwrap()];
    let saved = env.run(&args).done();
    assert!(saved.stderr_text().contains("no longer has entry"), "{}", saved.stderr_text());
    assert_eq!(saved.json()[0]["points_to_ms"], Value::Null);
    let (answer, _) = env.try_restore(&backups, "between", between);
    answer.ended_with(1);
    assert!(!backups.join("entries/0000000002").exists(), "half of it is of no use");
    // From now on the journal retains entries for backups.
    env.send("five");
    let third = env.save(&backups);
    let at = third["points_from_ms"].as_u64().unwrap();
    let restored = env.restore_and_verify(&backups, "third", at);
    restored.sign_in("alice");
    assert_eq!(restored.texts(), ["one", "two", "three", "four"]);
}

#[test]
fn damaged_entries_are_reported_and_not_restored() {
    let env = TestNode::start_with_args(&RETAIN_ENTRIES_ARGS);
    env.sign_in("alice");
    let backups = env.path("backups");
    env.send("one");
    env.save(&backups);
    (0..20).for_each(|n| env.send(&format!("message {n}")));
    let (lines, at) = env.current_export_with_timestamp();
    env.save(&backups);
    let largest = |dir: &Path| {
        let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        files.max_by_key(|path| path.metadata().unwrap().len()).unwrap()
    };
    let file = largest(&backups.join("entries/0000000002"));
    let name = file.file_name().unwrap().to_str().unwrap().to_owned();
    let whole = std::fs::read(&file).unwrap();
    let cut = whole[..whole.len() - 1].to_vec();
    let flipped = |at: usize| {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        bytes
    };
    let damage = [cut, Vec::new(), flipped(3), flipped(40), flipped(whole.len() / 2), flipped(whole.len() - 1)];
    for bytes in damage {
        std::fs::write(&file, bytes).unwrap();
        let listed = env.status(&backups, &["--deep"]).ended_with(5).json();
        assert!(listed[1]["state"].as_str().unwrap().contains(&name), "{listed:?}");
        let (answer, made) = env.try_restore(&backups, "no", at);
        assert!(answer.ended_with(1).stderr_text().contains(&name) && !made.exists());
    }
    std::fs::remove_file(&file).unwrap();
    assert!(env.status(&backups, &[]).ended_with(5).json()[1]["state"].as_str().unwrap().contains(&name));
    std::fs::write(&file, &whole).unwrap();
    env.status(&backups, &["--deep"]).done();
    assert_eq!(env.restore_and_verify(&backups, "yes", at).lines(), lines);
}

#[test]
fn a_restore_to_an_earlier_time_does_not_bring_back_erased_data() {
    let env = TestNode::start_with_args(&RETAIN_ENTRIES_ARGS);
    ["alice", "bob"].iter().for_each(|name| env.sign_in(name));
    let backups = env.path("backups");
    let secret = format!("{:032x}", rand::random::<u128>());
    env.save(&backups);
    env.send("kept");
    run_as(&env, "bob", &["send", "--to", "alice", &secret]);
    let (_, before) = env.current_export_with_timestamp();
    env.save(&backups);
    let mut early = env.restore_and_verify(&backups, "early", before);
    early.sign_in("alice");
    assert_eq!(early.texts(), ["kept".to_owned(), secret.clone()], "as long as nobody has asked");
    early.stop();
    assert!(segments_contain(&early, &secret), "the search can tell");

    // Once an erasure is in progress, the journal no longer retains old entries for point-in-time backups.
    env.admin(&["user", "erase", "bob"]);
    env.save(&backups);
    let mut late = env.restore_and_verify(&backups, "late", before);
    late.sign_in("alice");
    assert_eq!(late.texts(), ["kept"]);
    late.stop();
    assert!(!segments_contain(&late, &secret));
}

/// Whether any of the node's segments contains `text` once decoded.
fn segments_contain(env: &TestNode, text: &str) -> bool {
    let data = env.data();
    let shards = std::fs::read_dir(data.join("segments")).unwrap();
    let files = shards.flat_map(|shard| std::fs::read_dir(shard.unwrap().path()).unwrap());
    let mut files =
        files.map(|file| file.unwrap().path()).filter(|path| path.extension().unwrap_or_default() == "segment");
    files.any(|path| {
        let args = ["log", "show", path.to_str().unwrap(), "--data-dir", data.to_str().unwrap(), "-o", "json"];
        env.run(&args).done().stdout_text().contains(text)
    })
}
