//! Media files leave the disk when nothing keeps them, and their loss is reported.

use crate::backup_media::{contents, upload};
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
