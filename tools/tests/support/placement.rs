//! Turns a test's node into node 1 of a cluster in which no node has every shard.
//!
//! `SKEIN_TEST_PLACEMENT` selects this. Its value is the number of replicas, 1 or 3, and the cluster has one node more
//! than that. The other nodes keep running while the test stops and starts its own.

use std::path::Path;

use gateway::cluster_file::ClusterFile;
use sequencer::cluster::FoundingPlacement;

use crate::support::cluster::TestCluster;
use crate::support::test_node::{SHARDS, TestNode};

/// The nodes that run beside a test's own node.
pub struct OtherNodes {
    /// The server arguments that make the test's node a member of the cluster.
    pub arguments_of_first: Vec<String>,
    _cluster: Box<TestCluster>,
}

impl OtherNodes {
    /// If `SKEIN_TEST_PLACEMENT` is set, founds a cluster whose node 1 has the new data directory `first`, and starts
    /// the other nodes with `server_args`.
    pub fn start_if_requested(first: &Path, server_args: &[String]) -> Option<OtherNodes> {
        let replicas = std::env::var("SKEIN_TEST_PLACEMENT").ok().filter(|_| !first.exists())?;
        let replicas: u8 = replicas.parse().expect("SKEIN_TEST_PLACEMENT must be a number of replicas");
        let env = TestNode::unstarted(tempfile::tempdir().unwrap());
        let mut cluster = TestCluster::builder().server_args(server_args.to_vec()).without_founders(env);
        let peers: Vec<String> = (1..=u64::from(replicas) + 1).map(|node| cluster.machine(node).peers).collect();
        let plan = ClusterFile::plan(SHARDS, &peers);
        // With only as many zones as replicas, a node that is alone in its zone would have every shard.
        let zones = plan.nodes.iter().map(|node| (node.node, format!("zone-{}", node.node))).collect();
        let placement = FoundingPlacement::new(replicas, zones).unwrap();
        cluster.copy_keys_to(first);
        plan.found_placed(first, plan.nodes[0].node, &placement, true, "now").unwrap();
        for node in plan.nodes[1..].iter().map(|node| node.node) {
            plan.found_placed(&cluster.data(node.0), node, &placement, true, "now").unwrap();
            cluster.spawn(node.0, &[&format!("--set=cluster.zone=zone-{node}")]);
        }
        let arguments_of_first = vec![format!("--set=cluster.listen={}", peers[0]), "--set=cluster.zone=zone-1".into()];
        Some(OtherNodes { arguments_of_first, _cluster: Box::new(cluster) })
    }
}
