//! Tests of storage format levels (versions) in a three-node cluster.

use sequencer::{Level, Outcome, Refusal, Sequencer};
use skein_test_support::wait_for;

use super::{Cluster, Node};
use crate::shard::levels::level_2_command;

fn sequencer(node: &Node) -> &Sequencer {
    &node.up.as_ref().unwrap().0
}

#[tokio::test(flavor = "multi_thread")]
async fn leaders_and_followers_refuse_a_command_above_the_format_level() {
    let cluster = Cluster::start().await;
    let group = cluster.create_group(1).await;
    for node in &cluster.nodes {
        assert_eq!(node.shard(group).execute(level_2_command()).await, Ok(Outcome::Refused(Refusal::NeedsUpgrade)));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_down_gets_the_format_level_from_transferred_segments() {
    let mut cluster = Cluster::start().await;
    let group = cluster.create_group(1).await;
    cluster.assert_converged().await;
    cluster.nodes[2].stop().await;
    // Turn on the zeroing of recycled files. While a journal is zeroing files, it does not keep old entries for a
    // replica that is down.
    let journals: Vec<_> = cluster.nodes[..2].iter().map(|node| node.up.as_ref().unwrap().1.clone()).collect();
    journals.iter().for_each(|journal| journal.zero_recycled(true));
    sequencer(&cluster.nodes[0]).upgrade_shard_formats(Level::NEWEST).await.unwrap();
    let raised_at = cluster.nodes[0].shard(group).applied();
    for round in 0..3 {
        cluster.nodes[0].send(group, round.to_string()).await;
        cluster.seal_all().await;
    }
    let shard = cluster.nodes[0].shard(group).id();
    let is_purged =
        |journal: &logstore::Journal| journal.shard_log(shard).purged.is_some_and(|id| id.index >= raised_at);
    wait_for("the entry of the level to be purged", async || journals.iter().all(is_purged)).await;
    cluster.nodes[2].start().await;
    cluster.assert_converged().await;
    assert_eq!(sequencer(&cluster.nodes[2]).level(), Level::NEWEST);
    cluster.stop().await;
}
