//! A node with a slow or full disk gives up its leaderships, and takes them back when it has recovered.

use std::io::ErrorKind;
use std::time::Duration;

use logstore::io::faulty::Operation;
use sequencer::Command;
use skein_test_support::wait_for;

use super::{Cluster, Node, group};
use crate::world::text;

const SLOW: Duration = Duration::from_millis(200);

/// Commits entries, so that every journal syncs, until the condition holds.
async fn commit_until(cluster: &Cluster, what: &str, holds: impl Fn() -> bool) {
    let commit = async {
        loop {
            cluster.nodes[1].execute(Command::Probe).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = wait_for(what, async || holds()) => {}
        _ = commit => {}
    }
}

/// Returns the first node once it leads the shard. It is the preferred leader.
async fn leading_node(cluster: &Cluster) -> &Node {
    let first = &cluster.nodes[0];
    wait_for("the preferred leader to lead", async || first.shard().leads()).await;
    first
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_gives_up_leadership_only_while_its_disk_is_slower_than_its_peers() {
    let cluster = Cluster::start().await;
    let first = leading_node(&cluster).await;
    let health = |node: &Node| node.sequencer().health();

    cluster.nodes.iter().for_each(|node| node.disk.report_sync_time(SLOW));
    let journal = &first.up.as_ref().unwrap().1;
    let slow_syncs_begin = journal.sync_totals().finished;
    commit_until(&cluster, "a whole window of slow syncs", || {
        assert!(cluster.nodes.iter().all(|node| node.sequencer().leadership_vetoes().is_empty()));
        journal.sync_totals().finished >= slow_syncs_begin + 80 && health(first).sync_time == Some(SLOW)
    })
    .await;

    cluster.nodes[1..].iter().for_each(|node| node.disk.report_sync_time(Duration::from_millis(1)));
    commit_until(&cluster, "another leader", || health(first).is_disk_slow && !first.shard().leads()).await;
    let reported = cluster.nodes[2].sequencer().node_health(first.peering.node).await.unwrap();
    assert_eq!(reported.problems(), ["the disk is slow: a sync takes 200 ms"]);

    // The node recovers although the cluster is idle.
    first.disk.report_sync_time(Duration::from_millis(1));
    wait_for("the node to lead again", async || !health(first).is_disk_slow && first.shard().leads()).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_full_disk_gives_up_leadership_and_catches_up_when_there_is_space() {
    let cluster = Cluster::start().await;
    let (first, second) = (leading_node(&cluster).await, &cluster.nodes[1]);
    first.disk.fail_under("journal/", Operation::Create, ErrorKind::StorageFull);
    // Several times the space that the journal has reserved. Every send succeeds.
    for _ in 0..40 {
        second.execute(Command::Send(text(group(), 1, vec![b'x'; 40_000]))).await;
    }
    wait_for("the full disk to be reported", async || first.sequencer().health().problems() == ["the disk is full"])
        .await;
    assert!(!first.shard().leads());

    first.disk.heal();
    wait_for("the node to lead again", async || !first.sequencer().health().is_disk_full && first.shard().leads())
        .await;
    assert_eq!(first.read().await.unwrap().len(), 40);
    cluster.stop().await;
}
