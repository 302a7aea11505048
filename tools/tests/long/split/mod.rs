//! Splits of shards, on real processes.

pub mod api;
mod clients;
mod commands;
mod requests;
mod restore;
mod services;
mod stored_data;

use crate::support::cluster::TestCluster;

/// Starts three nodes with a replica count of 3, and the standalone gateway that `TestCluster::env` addresses.
pub fn start(shards: u16) -> TestCluster {
    start_with(shards, Vec::new())
}

/// Like `start`, with more arguments for every node.
pub fn start_with(shards: u16, server_args: Vec<String>) -> TestCluster {
    let cluster = TestCluster::builder().shards(shards).zones().server_args(server_args).gateway().start();
    cluster.wait_for_members(&[1, 2, 3]);
    cluster.command("set-replicas 3").done();
    cluster
}

/// Splits the shard with this id, or `--all`, and waits for the end.
pub fn split(cluster: &TestCluster, shard: &str) {
    cluster.command(&format!("split {shard} --wait")).done();
}

/// The shards that `skein cluster status` lists.
pub fn live_shards(cluster: &TestCluster) -> Vec<u16> {
    let status = cluster.run("status --wait");
    status["shards"].as_array().unwrap().iter().map(|row| row["shard"].as_u64().unwrap() as u16).collect()
}
