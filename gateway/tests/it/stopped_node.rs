//! A stopped node frees its services and shards, and with them its caches and its password hashing threads.

use std::sync::Arc;

use futures::future::join_all;
use gateway::node::Node;
use skein_test_support::wait_for;

use crate::raw::{Raw, open, register, start};
use crate::sources::start_cluster;

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_node_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    assert_freed_after_use(vec![start(dir.path()).await]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stopped_nodes_of_a_cluster_are_freed() {
    for replicas in [None, Some(1)] {
        let dir = tempfile::tempdir().unwrap();
        assert_freed_after_use(start_cluster(dir.path(), 3, replicas).await.0).await;
    }
}

async fn assert_freed_after_use(nodes: Vec<Node>) {
    let token = register(&nodes[0], "ada").await.access_token;
    let (mut ada, _) = Raw::attached(&nodes[0], &token, None).await;
    let chat = open(&mut ada, "bob").await;
    ada.send_and_receive(&nodes[0], &token, &chat, "hello").await;
    drop(ada);

    let parts_of = |node: &Node| (Arc::downgrade(node.services()), Arc::downgrade(node.sequencer()));
    let parts: Vec<_> = nodes.iter().map(parts_of).collect();
    join_all(nodes.into_iter().map(Node::drain)).await;
    for (services, sequencer) in parts {
        wait_for("the services to be freed", async || services.strong_count() == 0).await;
        wait_for("the shards to be freed", async || sequencer.strong_count() == 0).await;
    }
}
