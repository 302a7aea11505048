//! Erasure in a cluster: it is reported as done only once the data is gone from every node's files.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skein_test_support::wait_for_blocking;

use crate::support::cluster::TestCluster;
use crate::support::process::wait_for_command;
use crate::support::search::{found_in_files, secret};

/// A three-node cluster that holds two messages from bob, one of them already in a segment file, and one from alice.
struct ClusterWithMessages {
    cluster: TestCluster,
    /// The texts of bob's two messages, then of alice's message.
    texts: [String; 3],
}

impl ClusterWithMessages {
    fn start_and_send_messages() -> ClusterWithMessages {
        let cluster = TestCluster::builder().shards(2).start();
        ["alice", "bob"].iter().for_each(|name| cluster.sign_in(name));
        let texts = ["sealed", "unsealed", "kept"].map(secret);
        cluster.run_on(1, &["send", "--to", "alice", &texts[0], "--profile", "bob"]).done();
        cluster.admin(1, &["shard", "seal", "--all"]);
        cluster.run_on(1, &["send", "--to", "alice", &texts[1], "--profile", "bob"]).done();
        cluster.run_on(1, &["send", "--to", "bob", &texts[2], "--profile", "alice"]).done();
        let chat = ClusterWithMessages { cluster, texts };
        wait_for_blocking("every node to store the messages", || {
            (1..=3).all(|node| chat.texts_on_disk(node).len() == 3)
        });
        chat
    }

    fn texts_on_disk(&self, node: u64) -> BTreeSet<&str> {
        found_in_files(&self.cluster.data(node), &self.texts.each_ref().map(String::as_str))
    }

    fn assert_only_alices_text_remains(&self, node: u64) {
        assert_eq!(self.texts_on_disk(node), BTreeSet::from([self.texts[2].as_str()]), "node {node}");
    }

    fn status(&self, node: u64) -> Vec<Value> {
        self.cluster.admin(node, &["user", "erase", "--status"])
    }
}

#[test]
fn a_node_that_leads_no_shard_holds_no_erased_text_when_the_erasure_is_done() {
    let chat = ClusterWithMessages::start_and_send_messages();
    chat.cluster.admin(1, &["cluster", "transfer", "--from", "3"]);
    let done = chat.cluster.admin(3, &["user", "erase", "bob"]).remove(0);
    (1..=3).rev().for_each(|node| chat.assert_only_alices_text_remains(node));
    assert_eq!((&done["done"], &done["nodes_pending"]), (&json!(true), &json!([])));
}

#[test]
fn a_stopped_node_keeps_the_erasure_pending_until_it_returns() {
    let mut chat = ClusterWithMessages::start_and_send_messages();
    chat.cluster.admin(1, &["cluster", "transfer", "--from", "3"]);
    chat.cluster.kill(3);
    chat.cluster.admin(1, &["user", "erase", "bob", "--no-wait"]);
    let only_node_3 = json!([{"node": 3, "reason": "unreachable"}]);
    wait_for_blocking("only node 3 to be pending", || {
        let pending = chat.status(2);
        assert_eq!(pending.len(), 2, "no shard is done without node 3: {pending:?}");
        pending.iter().all(|shard| shard["nodes_pending"] == only_node_3 && shard["waits_for"] == "replicas")
    });
    [1, 2].into_iter().for_each(|node| chat.assert_only_alices_text_remains(node));
    assert_eq!(chat.texts_on_disk(3).len(), 3);

    let data = chat.cluster.data(1);
    let again = ["user", "erase", "bob", "--timeout", "1s", "--data-dir", data.to_str().unwrap()];
    let text = chat.cluster.run_on(1, &again).ended_with(1);
    assert!(
        [text.stdout_text(), text.stderr_text()].iter().all(|output| output.contains("node 3 (unreachable)")),
        "{text}"
    );
    let row = chat.cluster.run_on(1, &[&again[..], &["-o", "json"]].concat()).ended_with(1).json().remove(0);
    assert_eq!(row["done"], false);
    assert!(row["nodes_pending"].as_array().unwrap().contains(&only_node_3[0]), "{row}");

    chat.cluster.spawn(3, &[]);
    wait_for_command("the erasure to finish", || chat.status(1).is_empty());
    (1..=3).rev().for_each(|node| chat.assert_only_alices_text_remains(node));
}
