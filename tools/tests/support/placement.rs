//! Turns a test's node into node 1 of a cluster in which no node has every shard.
//!
//! `SKEIN_TEST_PLACEMENT` selects this. Its value is the number of replicas, 1 or 3, and the cluster has one node more
//! than that. The other nodes keep running while the test stops and starts its own.

use std::path::Path;
use std::sync::Mutex;

use gateway::cluster_file::ClusterFile;
use gateway::config::{admin_key_path, token_key_path};
use sequencer::cluster::FoundingPlacement;

use crate::support::test_node::{SHARDS, unconfigured};
use crate::support::three_nodes::{Server, free_addresses};

/// The nodes that run beside a test's own node.
pub struct OtherNodes {
    /// The server arguments that make the test's node a member of the cluster.
    pub arguments_of_first: Vec<String>,
    /// The mutex lets the threads of a test share its node.
    _servers: Mutex<Vec<Server>>,
    // Declared last, so that the directory is removed only after the nodes have been killed.
    _dir: tempfile::TempDir,
}

impl OtherNodes {
    /// If `SKEIN_TEST_PLACEMENT` is set, founds a cluster whose node 1 has the new data directory `first`, and starts
    /// the other nodes with `server_args`.
    pub fn start_if_requested(first: &Path, server_args: &[String]) -> Option<OtherNodes> {
        let replicas = std::env::var("SKEIN_TEST_PLACEMENT").ok().filter(|_| !first.exists())?;
        let replicas: u8 = replicas.parse().expect("SKEIN_TEST_PLACEMENT must be a number of replicas");
        let cluster = ClusterFile::plan(SHARDS, &free_addresses::<4>()[..=replicas.into()]);
        let zones = cluster.nodes.iter().map(|node| (node.node, format!("zone-{}", node.node))).collect();
        let (placement, dir) = (FoundingPlacement::new(replicas, zones).unwrap(), tempfile::tempdir().unwrap());
        gateway::node::create_dev_keys(first).unwrap();
        cluster.found_placed(first, cluster.nodes[0].node, &placement, true, "now").unwrap();
        let membership = |node: &sequencer::ClusterNode| {
            vec![format!("--set=cluster.listen={}", node.address), format!("--set=cluster.zone=zone-{}", node.node)]
        };
        let start = |node: &sequencer::ClusterNode| {
            let data = dir.path().join(format!("node-{}", node.node));
            cluster.found_placed(&data, node.node, &placement, true, "now").unwrap();
            let mut command = unconfigured(env!("CARGO_BIN_EXE_skein"));
            command.args(["server", "--dev", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", "--data-dir"]).arg(data);
            command.arg("--set=journal.file_bytes=4MiB").args(membership(node));
            command.arg(format!("--set=auth.token_key_file={}", token_key_path(first).display()));
            command.arg(format!("--set=auth.admin_key_file={}", admin_key_path(first).display())).args(server_args);
            Server::spawn(command)
        };
        let servers = Mutex::new(cluster.nodes[1..].iter().map(start).collect());
        Some(OtherNodes { arguments_of_first: membership(&cluster.nodes[0]), _servers: servers, _dir: dir })
    }
}
