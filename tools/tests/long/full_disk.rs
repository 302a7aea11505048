//! Tests behaviour on a full disk. A new node reports the problem before creating any file. A running node refuses
//! sends, keeps serving reads, and recovers once space is freed.
//!
//! The disk is a small tmpfs. Without permission to mount one, the test prints a notice and passes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::support::small_disk::SmallDisk;
use crate::support::test_node::{CommandOutput, TestNode};

/// The size of the disk.
const DISK_MIB: usize = 40;
/// The size of the file that fills the disk temporarily.
const FILLER_MIB: usize = 16;

/// Every file below a directory with its bytes.
fn read_all_files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            files.extend(self::read_all_files(&entry.path()));
        } else {
            files.insert(entry.path(), std::fs::read(entry.path()).unwrap());
        }
    }
    files
}

fn assert_one_line_error(answer: &CommandOutput, words: &[&str]) {
    let stderr_text = answer.stderr_text();
    assert!(words.iter().all(|words| stderr_text.contains(words)), "{answer}");
    assert_eq!(stderr_text.lines().count(), 1, "{answer}");
}

#[test]
fn a_full_disk_refuses_writes_serves_reads_and_recovers_automatically() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(&dir.path().join("disk"), DISK_MIB) else {
        eprintln!("skipped: this user may not mount a tmpfs");
        return;
    };
    let mut env = TestNode::unstarted(dir);
    let data = disk.path.join("data");
    env.data_at(&data);

    // The disk has no room for a new node, so the node must fail without creating any file.
    disk.fill(DISK_MIB - 8);
    let start =
        ["server", "--dev", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--set", "journal.file_bytes=4MiB"];
    let refused = env.run(&[&start[..], &["--data-dir", data.to_str().unwrap()]].concat()).ended_with(1);
    assert_one_line_error(&refused, &["free", "12MiB", "--data-dir"]);
    assert!(!data.join("journal").exists());

    disk.fill(FILLER_MIB);
    env.start();
    env.sign_in("alice");
    let more_than_fits: String = (0..DISK_MIB * 90).map(|n| format!("{n} {}\n", "x".repeat(12_000))).collect();
    let sent =
        env.run_with_input(&["send", "--to", "bob", "--retry-for", "2s", "-o", "json"], more_than_fits.as_bytes());
    let sent = sent.ended_with(3);
    assert!(
        sent.stderr_text().contains("no_space") && sent.stderr_text().contains("free space"),
        "{}",
        sent.stderr_text()
    );
    // Every stored message was acknowledged, and no refused message used a seq_id.
    let stored = env.run(&["history", "--with", "bob", "--limit", "100000", "-o", "json"]).done().json();
    let acks = sent.json();
    assert!(stored.len() > 500 && stored.len() < DISK_MIB * 90, "{}", stored.len());
    assert_eq!(acks.len(), stored.len());
    for (n, (ack, record)) in acks.iter().zip(&stored).enumerate() {
        assert_eq!((&ack["seq_id"], &record["seq_id"]), (&(n + 1).into(), &(n + 1).into()));
        assert!(record["text"].as_str().unwrap().starts_with(&format!("{n} ")));
    }
    let health = env.run(&["health"]).ended_with(3);
    assert_one_line_error(&health, &["no_space", "recovers by itself"]);
    env.run(&["group", "create", "more", "bob"]).ended_with(3);

    // The node also starts and serves reads on a full disk. Then space is freed.
    env.kill();
    env.start();
    let read = env.run(&["history", "--with", "bob", "--newest", "--limit", "1", "-o", "json"]).done().json();
    assert_eq!(read[0]["seq_id"], stored.len());
    disk.remove_filler_file();
    let again = env.run(&["send", "--to", "bob", "-o", "json", "room again"]).done().json();
    assert_eq!(again[0]["seq_id"], stored.len() + 1);
    env.kill();
}

#[test]
fn a_backup_or_restore_without_room_leaves_everything_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(&dir.path().join("disk"), DISK_MIB) else {
        eprintln!("skipped: this user may not mount a tmpfs");
        return;
    };
    let env = TestNode::with(dir, Vec::new());
    let (data, backups) = (env.data(), disk.path.join("backups"));
    let [data, saves] = [&data, &backups].map(|path| path.to_str().unwrap());
    let save = || env.run(&["backup", "save", saves, "--data-dir", data, "-o", "json"]);
    let send = |messages: usize| {
        // Use random texts, which do not compress.
        let noise = |n: usize| format!("{n} {:x?}\n", (0..100).map(|_| rand::random::<u64>()).collect::<Vec<_>>());
        let lines: String = (0..messages).map(noise).collect();
        env.run_with_input(&["send", "--to", "bob", "-o", "json"], lines.as_bytes()).done();
    };
    env.sign_in("alice");
    send(100);
    save().done();
    let first = read_all_files(&backups);

    send(6_000);
    disk.fill(DISK_MIB - 2);
    let refused = save().ended_with(1);
    assert_one_line_error(&refused, &["backups", "No space left"]);
    let listed = env.run(&["backup", "status", saves, "--deep", "-o", "json"]).done().json();
    assert!(listed.len() == 1 && listed[0]["state"] == "verified", "{listed:?}");
    assert!(first.iter().all(|(path, bytes)| std::fs::read(path).unwrap() == *bytes), "what was saved stays");
    assert_eq!(env.run(&["health", "-o", "json"]).done().stderr_text(), "", "a full disk of saves is not the node's");

    // The disk has no room for a restored node either.
    let restored = disk.path.join("restored");
    let restore = ["backup", "restore", saves, "--data-dir", restored.to_str().unwrap()];
    let refused = env.run(&restore).ended_with(1);
    assert_one_line_error(&refused, &["No space left"]);
    disk.remove_filler_file();
    assert_eq!(read_all_files(&restored).into_keys().collect::<Vec<_>>(), [restored.join("skein.lock")]);
    save().done();
    let listed = env.run(&["backup", "status", saves, "--deep", "-o", "json"]).done().json();
    assert!(listed.len() == 2 && listed.iter().all(|save| save["state"] == "verified"), "{listed:?}");
    let elsewhere = env.dir.path().join("elsewhere");
    env.run(&["backup", "restore", saves, "--data-dir", elsewhere.to_str().unwrap()]).done();
    env.run(&["log", "verify", "--deep", "--data-dir", elsewhere.to_str().unwrap()]).done();
}
