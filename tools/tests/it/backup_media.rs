//! Media files in backups: incremental copies, damage and erasure.

use std::path::{Path, PathBuf};

use skein_test_support::wait_for_blocking;

use crate::support::test_node::{CommandOutput, TestNode, snapshot};

pub const ALLOW: &str = "--allow-missing-media";

/// Uploads a file as `user`, and returns its id.
pub fn upload(node: &TestNode, user: &str, content: &str) -> String {
    let file = node.path("upload.txt");
    std::fs::write(&file, content).unwrap();
    let put = ["media", "put", file.to_str().unwrap(), "--to", "carol", "--profile", user, "-o", "json"];
    node.run(&put).done().json()[0]["media"].as_str().unwrap().to_owned()
}

/// The contents of the media files in a data or backup directory, sorted.
pub fn contents(dir: &Path) -> Vec<String> {
    let files = snapshot(&dir.join("media")).into_values();
    let mut contents: Vec<_> = files.map(|(bytes, _)| String::from_utf8(bytes).unwrap()).collect();
    contents.sort();
    contents
}

/// Sends a file from alice to bob. Returns the message's conversation and seq_id.
pub fn send_to_bob(node: &TestNode, content: &str) -> [String; 2] {
    let media = upload(node, "alice", content);
    let send = ["send", "--to", "bob", "--media", &media, "look", "--profile", "alice", "-o", "json"];
    let sent = node.run(&send).done().json().remove(0);
    [sent["conversation"].as_str().unwrap().to_owned(), sent["seq_id"].to_string()]
}

pub fn path_of(dir: &Path, content: &str) -> PathBuf {
    snapshot(&dir.join("media")).into_iter().find(|(_, (bytes, _))| bytes == content.as_bytes()).unwrap().0
}

pub fn backup(node: &TestNode, command: &str, more: &[&str]) -> CommandOutput {
    node.run(&[&["backup", command, node.path("backups").to_str().unwrap(), "-o", "json"], more].concat())
}

fn restore(node: &TestNode, name: &str, save: &str) -> CommandOutput {
    backup(node, "restore", &["--data-dir", node.path(name).to_str().unwrap(), "--save", save])
}

#[test]
fn media_files_are_copied_once_and_damage_is_found() {
    let node = TestNode::new();
    let backups = node.path("backups");
    node.sign_in("alice");
    ["", "duck"].into_iter().for_each(|content| drop(upload(&node, "alice", content)));
    assert_eq!(node.admin(&["backup", "save", backups.to_str().unwrap(), "--no-media"])[0]["media_files"], 0);
    assert!(restore(&node, "without", "1").ended_with(5).stderr_text().contains("lacks 2 media files"));
    backup(&node, "restore", &["--data-dir", node.path("allowed").to_str().unwrap(), ALLOW]).done();
    assert_eq!(backup(&node, "status", &["--deep"]).ended_with(5).json()[0]["missing_media_files"], 2);
    assert_eq!(node.save(&backups)["new_media_files"], 2);
    backup(&node, "status", &["--deep"]).done();

    ["swan", "goose"].into_iter().for_each(|content| drop(upload(&node, "alice", content)));
    std::fs::write(path_of(&node.data(), "goose"), "moose").unwrap();
    let saved = backup(&node, "save", &["--data-dir", node.data().to_str().unwrap()]).ended_with(5).json().remove(0);
    assert!(saved["media_files"] == 3 && saved["new_media_files"] == 1 && saved["missing_media_files"] == 1, "{saved}");
    assert_eq!(backup(&node, "status", &["--deep"]).ended_with(5).json()[2]["missing_media_files"], 1);
    backup(&node, "status", &["--deep", ALLOW]).done();
    restore(&node, "third", "3").ended_with(5);
    restore(&node, "second", "2").done();
    assert_eq!(contents(&node.path("second")), ["", "duck"]);

    let duck = path_of(&backups, "duck");
    std::fs::write(&duck, "dock").unwrap();
    assert!(backup(&node, "status", &["--deep"]).ended_with(5).stdout_text().contains("is damaged"));
    assert!(restore(&node, "damaged", "3").ended_with(5).stderr_text().contains("can start"));
    assert_eq!(contents(&node.path("damaged")), ["", "swan"]);
    std::fs::remove_file(&duck).unwrap();
    backup(&node, "status", &[]).ended_with(5);
    restore(&node, "incomplete", "2").ended_with(5);
    assert_eq!(node.admin(&["backup", "save", backups.to_str().unwrap(), ALLOW])[0]["new_media_files"], 1);
    backup(&node, "status", &["--deep", ALLOW]).done();

    for (list, cause) in [("media 1\n", "truncated"), ("media 1\nend 2 0\n", "damaged"), ("media 2\n", "format 2")] {
        std::fs::write(backups.join("saves/0000000002.media"), list).unwrap();
        assert!(backup(&node, "status", &[]).ended_with(5).stdout_text().contains(cause), "{list}");
    }
}

#[test]
fn the_first_backup_with_a_media_file_still_restores() {
    let backups = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/media-backup-1");
    let node = TestNode::unstarted(tempfile::tempdir().unwrap());
    assert_eq!(node.run(&["backup", "status", backups, "--deep", "-o", "json"]).done().json()[0]["media_files"], 1);
    node.admin(&["backup", "restore", backups]);
    assert_eq!(contents(&node.data()), ["quack"]);
}

#[test]
fn an_erased_users_files_are_neither_restored_nor_saved_again() {
    let node = TestNode::new();
    let backups = node.path("backups");
    ["alice", "bob"].into_iter().for_each(|user| node.sign_in(user));
    let send =
        |user, to, media: &str| node.run(&["send", "--to", to, "--media", media, "look", "--profile", user]).done();
    let [sent, forwarded, _] = ["sent", "forwarded", "unused"].map(|content| upload(&node, "alice", content));
    send("alice", "bob", &sent);
    send("alice", "bob", &forwarded);
    send("bob", "carol", &forwarded);
    upload(&node, "bob", "bob's");
    assert_eq!(node.save(&backups)["media_files"], 4);
    let exported = node.path("exported");
    let export = || node.admin(&["export", "--format", "native", "--out", exported.to_str().unwrap()]);
    export();

    node.admin(&["user", "erase", "alice"]);
    upload(&node, "alice", "later");
    assert_eq!(node.save(&backups)["media_files"], 3);
    restore(&node, "restored", "1").done();
    assert_eq!(contents(&node.path("restored")), ["bob's", "forwarded"]);
    export();
    assert_eq!(contents(&exported), ["bob's", "forwarded", "later"]);
}

#[test]
fn a_backup_has_an_erased_users_file_only_while_a_report_holds_it() {
    let node = TestNode::new();
    let backups = node.path("backups");
    ["alice", "bob"].into_iter().for_each(|user| node.sign_in(user));
    let [chat, seq] = send_to_bob(&node, "reported");
    node.run(&["report", "message", &chat, &seq, "--reason", "illegal", "--profile", "bob"]).done();
    let [chat, seq] = send_to_bob(&node, "merged");
    node.run(&["message", "forward", &chat, &seq, "--to", "carol", "--profile", "bob"]).done();
    assert_eq!(node.save(&backups)["media_files"], 2);

    node.run(&["call", "account.delete", r#"{"password":"alice-demo","erase":true}"#, "--profile", "alice"]).done();
    wait_for_blocking("the erasure to finish", || node.admin(&["user", "erase", "--status"]).is_empty());
    assert_eq!(node.save(&backups)["media_files"], 1);
    restore(&node, "held", "2").done();
    assert_eq!(contents(&node.path("held")), ["reported"]);

    // The first backup has no hold, so the erasure removes the report's copy, and the message from the forward.
    assert_eq!(restore(&node, "before", "1").done().json()[0]["media_files"], 0);
}

#[test]
fn a_restore_refuses_a_media_directory_with_files_that_the_backup_does_not_know() {
    let mut node = TestNode::new();
    node.sign_in("alice");
    upload(&node, "alice", "saved");
    node.save(&node.path("backups"));
    upload(&node, "alice", "later");
    node.stop();
    let (data, media, later) = (node.path("restored"), node.data().join("media"), path_of(&node.data(), "later"));
    let target = ["--data-dir", data.to_str().unwrap(), "--media-dir", media.to_str().unwrap()];
    let refusal = backup(&node, "restore", &target).ended_with(1).stderr_text();
    assert!(refusal.contains(later.to_str().unwrap()) && refusal.contains("has 1 files"), "{refusal}");
    std::fs::remove_file(later).unwrap();
    assert_eq!(backup(&node, "restore", &target).done().json()[0]["media_files"], 1);
}
