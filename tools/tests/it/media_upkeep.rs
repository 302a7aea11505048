//! Media files leave the disk when nothing keeps them, and their loss is reported.

use skein_test_support::wait_for_blocking;

use crate::backup_media::{backup, contents, path_of, upload};
use crate::support::test_node::TestNode;

fn send(node: &TestNode, user: &str, to: &str, media: &str) {
    node.run(&["send", "--to", to, "--media", media, "look", "--profile", user]).done();
}

#[test]
fn an_erasure_deletes_the_files_that_only_its_forwards_kept() {
    let node = TestNode::new();
    ["alice", "bob", "carol"].into_iter().for_each(|user| node.sign_in(user));
    for content in ["duck", "swan"] {
        let media = upload(&node, "alice", content);
        send(&node, "alice", "bob", &media);
        send(&node, "bob", "carol", &media);
        if content == "swan" {
            send(&node, "carol", "bob", &media);
        }
    }
    node.admin(&["user", "erase", "alice"]);
    assert_eq!(contents(&node.data()), ["duck", "swan"]);
    node.admin(&["user", "erase", "bob"]);
    assert_eq!(contents(&node.data()), ["swan"]);
}

#[test]
fn an_erasure_waits_for_a_store_that_is_off_only_if_the_user_has_files() {
    let node = TestNode::new();
    ["alice", "bob"].into_iter().for_each(|user| node.sign_in(user));
    send(&node, "alice", "bob", &upload(&node, "alice", "duck"));
    let restart = |node: TestNode, args: &[&str]| {
        let mut node = node.with_server_args(args);
        node.stop();
        node.start();
        node
    };
    let node = restart(node, &["--set=media.store=off"]);
    assert_eq!(node.admin(&["user", "erase", "bob"])[0]["done"], true);
    node.admin(&["user", "erase", "alice", "--no-wait"]);
    let pending = |node: &TestNode| node.admin(&["user", "erase", "--status"]);
    let waits_for_store = || pending(&node).iter().any(|shard| shard["waits_for"] == "media_store_off");
    wait_for_blocking("the erasure to wait for the store", waits_for_store);
    assert_eq!(contents(&node.data()), ["duck"]);

    let node = restart(node, &[]);
    wait_for_blocking("the erasure to finish", || pending(&node).is_empty());
    assert!(contents(&node.data()).is_empty());
}

#[test]
fn a_lost_file_fails_scrubs_and_backups_until_it_is_given_up() {
    let node = TestNode::new();
    node.sign_in("alice");
    ["duck", "swan"].into_iter().for_each(|content| drop(upload(&node, "alice", content)));
    std::fs::remove_file(path_of(&node.data(), "duck")).unwrap();
    let data = node.data();
    let data_dir = ["--data-dir", data.to_str().unwrap()];
    // The backup also seals the rows.
    backup(&node, "save", &data_dir).ended_with(5);
    let scrubbed = node.run(&[&["cluster", "scrub", "--wait", "-o", "json"][..], &data_dir[..]].concat()).ended_with(5);
    assert_eq!(scrubbed.json().iter().filter(|node| node["unrepaired_media_files"] == 1).count(), 1);

    node.admin(&["cluster", "scrub", "--wait", "--give-up-media"]);
    assert_eq!(node.save(&node.path("backups"))["media_files"], 1);
}
