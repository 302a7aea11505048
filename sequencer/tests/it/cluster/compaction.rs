//! An operator's compaction in a cluster.

use sequencer::{Command, Outcome};

use super::Cluster;
use crate::world::{commit, wait_for_compaction};

#[tokio::test(flavor = "multi_thread")]
async fn a_compaction_that_is_requested_at_a_follower_runs_on_every_node() {
    let cluster = Cluster::start().await;
    let conversation = cluster.create_group(1).await;
    let follower = &cluster.nodes[(cluster.leader_index(conversation).await + 1) % 3];
    let shard = follower.shard(conversation);
    for round in 0..2 {
        let seq = follower.send(conversation, format!("secret {round}")).await.seq;
        cluster.seal_all().await;
        let head = shard.history(conversation, seq, seq, 1, usize::MAX).await.unwrap().remove(0).head;
        let trim = Command::Trim { conversation, before: seq.next(), ordinal: head.ordinal, time: head.time };
        assert_eq!(commit(shard, trim).await, Outcome::Done);
        cluster.seal_all().await;
        assert!(!shard.compact_plans().await.unwrap().is_empty());

        shard.seal_and_compact().await.unwrap();
        for node in &cluster.nodes {
            wait_for_compaction(node.shard(conversation)).await;
        }
    }
    cluster.assert_converged().await;
    cluster.stop().await;
}
