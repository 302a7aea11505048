//! Backup and restore: backups of a running node, the segments they share, and what a restore returns.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use skein_test_support::wait_for_blocking;

use crate::support::search::{found_in_bytes, secret};
use crate::support::test_node::TestNode;

/// Starts a node whose journal keeps the entries between two backups, although an export seals the shards in between.
pub fn node_that_keeps_entries() -> TestNode {
    TestNode::with(tempfile::tempdir().unwrap(), vec!["--set".into(), "journal.keep_for_backups=true".into()])
}

pub fn list_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { files.extend(self::list_files(&path)) } else { files.push(path) }
    }
    files.sort();
    files
}

#[test]
fn backups_share_segments_and_each_restores_exactly() {
    let env = node_that_keeps_entries();
    env.sign_in("alice");
    let backups = env.path("backups");
    env.send("one");
    let first = env.save(&backups);
    let lines = env.export("first.jsonl");
    env.send("two");
    let second = env.save(&backups);
    assert_eq!((first["save"].as_u64(), second["save"].as_u64()), (Some(1), Some(2)));
    assert!(second["new_files"].as_u64() < second["files"].as_u64(), "what was saved stays: {second}");
    let listed = env.run(&["backup", "status", backups.to_str().unwrap(), "--deep", "-o", "json"]).done().json();
    assert!(listed.len() == 2 && listed.iter().all(|save| save["state"] == "verified"), "{listed:?}");

    let (newest, restored) = env.restore(&backups, &[]);
    assert_eq!(restored["save"], 2);
    newest.sign_in("alice");
    assert_eq!(newest.texts(), ["one", "two"]);
    newest.send("three");
    assert_eq!(newest.texts(), ["one", "two", "three"]);
    assert_eq!(env.texts(), ["one", "two"]);

    let made = humantime::format_rfc3339_millis(
        std::time::UNIX_EPOCH + std::time::Duration::from_millis(first["log_time_ms"].as_u64().unwrap()),
    );
    let (mut older, restored) = env.restore(&backups, &["--at", &made.to_string()]);
    assert_eq!((&restored["save"], &restored["log_time_ms"]), (&first["save"], &first["log_time_ms"]));
    assert_eq!(older.export("restored.jsonl"), lines, "record by record");
    // The restored node keeps its new history id (the id of its data timeline) across restarts, and can itself be
    // backed up and restored.
    older.kill();
    older.start();
    assert_eq!(older.export("restored.jsonl"), lines);
    let again = older.path("again");
    older.save(&again);
    let (twice, second_life) = older.restore(&again, &[]);
    assert_eq!(second_life["restored_from"], restored["history"]);
    assert_eq!(twice.export("twice.jsonl"), lines);
}

#[test]
fn a_backup_under_load_is_a_consistent_snapshot() {
    let env = TestNode::new();
    env.sign_in("alice");
    let (backups, stop) = (env.path("backups"), Arc::new(AtomicBool::new(false)));
    std::thread::scope(|scope| {
        let sender = scope.spawn(|| {
            let mut sent = 0;
            while !stop.load(Ordering::Relaxed) {
                env.send(&sent.to_string());
                sent += 1;
            }
            sent
        });
        for _ in 0..3 {
            env.save(&backups);
        }
        stop.store(true, Ordering::Relaxed);
        let sent: usize = sender.join().unwrap();
        let (restored, _) = env.restore(&backups, &[]);
        restored.sign_in("alice");
        let texts = restored.texts();
        assert!(texts.len() <= sent && texts.iter().enumerate().all(|(n, text)| *text == n.to_string()), "{texts:?}");
    });
}

#[test]
fn damage_is_reported_and_a_restore_overwrites_nothing() {
    let env = TestNode::new();
    env.sign_in("alice");
    let backups = env.path("backups");
    env.send("one");
    env.save(&backups);
    let status = |deep: &[&str]| env.run(&[&["backup", "status", backups.to_str().unwrap()], deep].concat());
    status(&["--deep"]).done();

    let taken = env.path("taken");
    std::fs::create_dir(&taken).unwrap();
    std::fs::write(taken.join("letter"), "dear").unwrap();
    let restore =
        |to: &Path| env.run(&["backup", "restore", backups.to_str().unwrap(), "--data-dir", to.to_str().unwrap()]);
    assert!(restore(&taken).ended_with(1).stderr_text().contains("letter"));

    let segment =
        list_files(&backups.join("segments")).into_iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let whole = std::fs::read(&segment).unwrap();
    for at in [70, whole.len() / 2, whole.len() - 1] {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        std::fs::write(&segment, &bytes).unwrap();
        status(&["--deep"]).ended_with(5);
        let to = env.path("to");
        restore(&to).ended_with(1);
        assert!(!to.join("node.toml").exists(), "no node starts on it");
    }
    std::fs::remove_file(&segment).unwrap();
    status(&[]).ended_with(5);
    std::fs::write(&segment, &whole).unwrap();
    let to = env.path("to");
    restore(&to).done();
    assert!(to.join("node.toml").exists(), "what was interrupted before is cleared");

    let save = list_files(&backups.join("saves")).remove(0);
    let text = std::fs::read_to_string(&save).unwrap();
    for damaged in [String::new(), text[..text.len() - 9].into(), text.replacen("\"dev\":true", "\"dev\":false", 1)] {
        std::fs::write(&save, damaged).unwrap();
        assert!(status(&[]).ended_with(5).stderr_text().contains("0000000001.save"));
    }
    let saved: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    let format_field = format!("\"backup\":{}", saved["backup"]);
    std::fs::write(&save, text.replacen(&format_field, "\"backup\":200", 1)).unwrap();
    assert!(status(&[]).ended_with(5).stderr_text().contains("format 200"));
}

#[test]
fn a_native_export_holds_only_the_newest_state_and_reuses_its_files() {
    let env = TestNode::new();
    env.sign_in("alice");
    let out = env.path("native");
    let export = |more: &[&str]| {
        env.admin(&[&["export", "--format", "native", "--out", out.to_str().unwrap()], more].concat()).remove(0)
    };
    env.send("one");
    export(&[]);
    env.send("two");
    let second = export(&["--link"]);
    assert!(second["new_files"].as_u64() < second["files"].as_u64(), "{second}");
    assert_eq!(
        list_files(&out.join("saves")),
        ["export", "save"].map(|end| out.join(format!("saves/0000000002.{end}")))
    );
    assert_eq!(list_files(&out.join("segments")).len() as u64, second["files"].as_u64().unwrap());
    let (restored, _) = env.restore(&out, &[]);
    restored.sign_in("alice");
    assert_eq!(restored.texts(), ["one", "two"]);
    let lines = env.export("all.jsonl");
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    env.run(&["import", out.to_str().unwrap(), "--dev", "--shards", "9", "--data-dir", data.to_str().unwrap()]).done();
    assert_eq!(TestNode::with(dir, Vec::new()).export("imported.jsonl"), lines);
}

#[test]
fn a_native_export_replaces_no_backup() {
    let env = TestNode::new();
    let (data, lone, mixed) = (env.data(), env.path("lone"), env.path("mixed"));
    let export = |out: &Path| {
        env.run(&["export", "--format", "native", "--out", out.to_str().unwrap(), "--data-dir", data.to_str().unwrap()])
    };
    export(&mixed).done();
    // An interrupted export leaves the marker of a number that the next backup takes.
    std::fs::write(mixed.join("saves/0000000002.export"), "").unwrap();
    for (out, number) in [(&lone, 1), (&mixed, 2)] {
        env.save(out);
        let before = list_files(out);
        let refusal = export(out).ended_with(1);
        assert!(refusal.stderr_text().contains(&format!("holds backup {number}")), "{refusal}");
        assert_eq!(list_files(out), before);
    }
}

/// Starts a command and kills it as soon as it has begun to create a directory.
fn kill_midway(env: &TestNode, args: &[&str], data: &Path) {
    wait_for_blocking("a kill that interrupts the command", || {
        let mut child = env.skein(args).spawn().unwrap();
        while !data.join("skein.unfinished").exists() && child.try_wait().unwrap().is_none() {
            std::thread::yield_now();
        }
        child.kill().unwrap();
        assert!(matches!(child.wait().unwrap().code(), None | Some(0)), "the command failed before it was killed");
        // On a busy machine, the command can finish before this thread runs again.
        let has_finished = data.join("node.toml").exists();
        if has_finished {
            std::fs::remove_dir_all(data).unwrap();
        }
        !has_finished
    });
    let server =
        ["server", "--dev", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--data-dir", data.to_str().unwrap()];
    let words = env.run(&server).ended_with(1).stderr_text();
    assert!(words.contains("interrupted"), "{words}");
}

#[test]
fn a_killed_import_or_restore_leaves_no_startable_node_and_can_be_rerun() {
    let env = TestNode::new();
    env.sign_in("alice");
    env.send("one");
    let (backups, lines) = (env.path("backups"), env.export("all.jsonl"));
    env.save(&backups);
    let (input, backups) = (env.path("all.jsonl"), backups.to_str().unwrap().to_owned());
    let import = ["import", input.to_str().unwrap(), "--dev", "--shards", "64"];
    let restore = ["backup", "restore", &backups];
    for command in [&import[..], &restore[..]] {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let args = [command, &["--data-dir", data.to_str().unwrap()]].concat();
        for _ in 0..3 {
            kill_midway(&env, &args, &data);
        }
        env.run(&args).done();
        assert_eq!(TestNode::with(dir, Vec::new()).export("again.jsonl"), lines);
    }
}

#[test]
fn a_corrupt_segment_fails_every_backup() {
    let env = TestNode::new();
    env.sign_in("alice");
    env.send(&(0..100).map(|_| unique_text()).collect::<String>());
    env.admin(&["shard", "seal", "--all"]);
    let (data, backups) = (env.data(), env.path("backups"));
    let segment =
        list_files(&data.join("segments")).into_iter().max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let mut bytes = std::fs::read(&segment).unwrap();
    // Corrupt a byte in the message's data block, which is not read when the segment is opened.
    bytes[1000] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    for _ in 0..2 {
        env.run(&["backup", "save", backups.to_str().unwrap(), "--data-dir", data.to_str().unwrap()]).ended_with(1);
    }
}

/// Returns a random text, which compresses poorly.
fn unique_text() -> String {
    format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>())
}

/// Whether any file contains `text`, either as raw bytes or as decoded by `skein log show`.
fn files_contain(env: &TestNode, data: &Path, text: &str) -> bool {
    let shown = |path: &PathBuf| {
        let args = ["log", "show", path.to_str().unwrap(), "--data-dir", data.to_str().unwrap(), "-o", "json"];
        env.run(&args).stdout_text()
    };
    let is_shown = |path: &PathBuf| {
        let is_log = path.extension().is_some_and(|ending| ending == "segment" || ending == "journal");
        is_log && shown(path).contains(text)
    };
    let is_raw = |path: &PathBuf| !found_in_bytes(&std::fs::read(path).unwrap(), &[text]).is_empty();
    list_files(data).iter().any(|path| is_raw(path) || is_shown(path))
}

#[test]
fn a_restore_does_not_bring_back_data_erased_after_the_backup() {
    let env = TestNode::new();
    ["alice", "bob"].iter().for_each(|name| env.sign_in(name));
    let (erased, kept, later) = (secret("erased"), secret("kept"), secret("later"));
    let say = |text: &str| env.run(&["send", "--to", "alice", text, "--profile", "bob"]).done();
    env.send(&kept);
    say(&erased);
    let (backups, early) = (env.path("backups"), env.path("early.jsonl"));
    env.save(&backups);
    env.export("early.jsonl");
    env.admin(&["user", "erase", "bob"]);
    say(&later);
    env.save(&backups);

    let restore = |name: &str, args: &[&str]| {
        let to = env.path(name);
        let whole = [args, &["-o", "json", "--data-dir", to.to_str().unwrap()]].concat();
        (env.run(&whole).done().json().remove(0), to)
    };
    let from = backups.to_str().unwrap();
    let (restored, old) = restore("old", &["backup", "restore", from, "--save", "1"]);
    assert_eq!((&restored["save"], &restored["users_erased"]), (&1.into(), &1.into()));
    assert!(!files_contain(&env, &old, &erased) && files_contain(&env, &old, &kept));
    env.run(&["log", "verify", "--deep", "--data-dir", old.to_str().unwrap()]).done();
    let (_, new) = restore("new", &["backup", "restore", from]);
    assert!(!files_contain(&env, &new, &erased) && files_contain(&env, &new, &later), "what was sent later stays");
    let export = early.to_str().unwrap();
    let (_, without) = restore("without", &["import", export, "--dev", "--erasures", from]);
    assert!(!files_contain(&env, &without, &erased) && files_contain(&env, &without, &kept));
    let (_, with) = restore("with", &["import", export, "--dev"]);
    assert!(files_contain(&env, &with, &erased), "the search can tell");

    // The restored node and its backups remember the erasure, so it also applies to backups from another data timeline
    // (history id).
    let mut second = TestNode::unstarted(tempfile::tempdir().unwrap());
    second.data_at(&old);
    second.start();
    ["alice", "bob"].iter().for_each(|name| second.sign_in(name));
    assert_eq!(second.texts(), std::slice::from_ref(&kept));
    second.run(&["send", "--to", "alice", &later, "--profile", "bob"]).done();
    assert_eq!(second.texts(), [kept, later]);
    std::fs::remove_file(list_files(&backups.join("saves")).pop().unwrap()).unwrap();
    second.save(&backups);
    let (_, again) = restore("again", &["backup", "restore", from, "--save", "1"]);
    assert!(!files_contain(&env, &again, &erased), "of a save that only another history knows more than");
}

#[test]
fn a_v1_backup_is_readable_and_later_backups_build_on_it() {
    let env = node_that_keeps_entries();
    env.sign_in("alice");
    let backups = env.path("backups");
    env.send("one");
    // Export first. An export between the saves would seal the audit log's shard, and so drop the entries between them.
    let lines = env.export("one.jsonl");
    env.save(&backups);
    let file = list_files(&backups.join("saves")).remove(0);
    let text = std::fs::read_to_string(&file).unwrap();
    let mut line = text.lines().next().unwrap().replacen("\"backup\":3", "\"backup\":1", 1) + "\n";
    line = line.replace(",\"since\":null", "").replace(",\"entries\":null", "");
    assert!(!line.contains("since") && !line.contains("entries"));
    std::fs::write(&file, format!("{line}blake3 {}\n", blake3::hash(line.as_bytes()).to_hex())).unwrap();
    env.send("two");
    assert!(env.save(&backups)["points_to_ms"].is_u64());
    let (restored, _) = env.restore(&backups, &["--save", "1"]);
    assert_eq!(restored.export("restored.jsonl"), lines);
    assert_eq!(env.restore(&backups, &[]).1["save"], 2);
}

#[test]
fn concurrent_backups_into_one_directory_are_refused() {
    let env = TestNode::new();
    let (backups, data) = (env.path("backups"), env.data());
    env.save(&backups);
    let running = std::fs::File::open(backups.join("saves")).unwrap();
    running.lock().unwrap();
    let refused = env.run(&["backup", "save", backups.to_str().unwrap(), "--data-dir", data.to_str().unwrap()]);
    assert!(refused.ended_with(1).stderr_text().contains("another backup into"));
    running.unlock().unwrap();
    assert_eq!(env.save(&backups)["save"], 2);
}
