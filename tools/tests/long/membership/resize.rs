//! A cluster that grows and shrinks while clients send to every shard.

use skein_test_support::wait_for_blocking;

use super::load::Load;
use crate::support::cluster::TestCluster;
use crate::support::http::get_json;
use crate::support::process::wait_for_command;

const SHARDS: u16 = 6;

#[test]
fn no_send_fails_while_three_nodes_become_six_and_then_four() {
    let mut cluster = TestCluster::builder().shards(SHARDS).zones().gateway().start();
    cluster.wait_for_members(&[1, 2, 3]);
    let load = Load::start_on_every_shard(&cluster.env, SHARDS);

    cluster.command("set-replicas 3").done();
    for node in 4..=6 {
        cluster.join(node, 1);
        cluster.wait_until_ready(node);
    }
    // A node is ready before the cluster map lists it as active, and a rebalance gives shards only to active nodes.
    wait_for_command("all six nodes to be active", || cluster.states().matches("active").count() == 6);
    cluster.command("rebalance --wait").done();
    wait_for_replica_counts(&cluster, &[(1, 3), (2, 3), (3, 3), (4, 3), (5, 3), (6, 3)]);

    for node in [1, 2] {
        cluster.command(&format!("remove {node} --give-up-media --wait")).done();
        assert_eq!(cluster.running.remove(&node).unwrap().wait_for_exit(), Some(0));
    }
    // Nodes 4 and 5 are now alone in their zones, so each has a replica of every shard.
    wait_for_replica_counts(&cluster, &[(3, 3), (4, 6), (5, 6), (6, 3)]);

    assert!(load.finish().len() > usize::from(SHARDS));
}

/// Waits until each of these nodes has the given number of replicas.
fn wait_for_replica_counts(cluster: &TestCluster, expected: &[(u64, usize)]) {
    let replicas_on = |node| get_json(&cluster.machines[&node].http, "/status")["shards"].as_array().unwrap().len();
    wait_for_blocking(format!("the nodes to have these numbers of replicas: {expected:?}"), || {
        expected.iter().all(|&(node, count)| replicas_on(node) == count)
    });
}
