//! Tests a Raft follower that has a memory budget while its leader has no budget.

use sequencer::MemoryBudget;
use skein_test_support::wait_for;

use super::Cluster;
use crate::world::{proposed, text};

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_low_on_memory_makes_its_leader_seal() {
    let cluster = Cluster::start().await;
    let group = cluster.create_group(1).await;
    for _ in 0..14 {
        // The leader may change on a busy machine. A retry with the same ids stores nothing twice.
        let sends: Vec<_> = (0..500).map(|_| text(group, 1, "hello")).collect();
        let is_stored = || proposed(cluster.nodes[0].shard(group), sends.clone(), vec![]).iter().all(Result::is_ok);
        wait_for("the messages to be stored", async || is_stored()).await;
    }
    cluster.assert_converged().await;

    let follower = cluster.nodes.iter().find(|node| !node.shard(group).leads()).unwrap();
    follower.up.as_ref().unwrap().0.limit_memory(MemoryBudget::new(1 << 20));
    let is_sealed = || cluster.nodes.iter().all(|node| node.shard(group).status().unsealed_records == 0);
    wait_for("every replica to have sealed", async || is_sealed()).await;
    cluster.assert_converged().await;
    cluster.stop().await;
}
