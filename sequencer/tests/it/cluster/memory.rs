//! A follower's memory budget, when its leader has none.

use sequencer::MemoryBudget;

use super::Cluster;
use crate::world::{proposed, text, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_is_short_of_memory_has_its_leader_seal() {
    let cluster = Cluster::up().await;
    let group = cluster.group(1).await;
    let leader = cluster.leader(group);
    let follower = &cluster.nodes[(leader + 1) % 3];
    let sends = (0..7_000).map(|_| text(group, 1, "hello")).collect();
    assert!(proposed(cluster.nodes[leader].shard(group), sends, vec![]).iter().all(Result::is_ok));
    cluster.same().await;

    follower.up.as_ref().unwrap().0.limit_memory(MemoryBudget::new(1 << 20));
    let is_sealed = || cluster.nodes.iter().all(|node| node.shard(group).status().unsealed_records == 0);
    until("every replica has sealed", is_sealed).await;
    cluster.same().await;
    cluster.stop().await;
}
