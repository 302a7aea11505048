//! Starts the node that a test uses: alone, or in a cluster in which no node has every shard.
//!
//! `SKEIN_TEST_PLACEMENT` selects the cluster. Its value is the number of replicas, 1 or 3, and the cluster has one node
//! more than that. The test gets node 1. The other nodes run on their own thread until the test ends, so a test can
//! restart node 1 on the same directory.
//!
//! The tests of the client library include this file too.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};
use std::thread::JoinHandle;

use futures::future::join_all;
use gateway::cluster_file::ClusterFile;
use gateway::config::Config;
use gateway::node::{Node, create_dev_keys};
use sequencer::Sequencer;
use sequencer::cluster::FoundingPlacement;
use skein_test_support::ReservedPort;
use tokio::sync::oneshot;

/// The shards of the nodes that run beside a test's own node, in all tests of this process.
pub static OTHER_NODES: Mutex<Vec<Weak<Sequencer>>> = Mutex::new(Vec::new());

/// The other nodes of a test's cluster. Dropping this value stops them.
struct OtherNodes {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
    /// The peer ports of all nodes. They stay bound, so that the system gives them to no other socket while a node is
    /// down.
    _ports: Vec<ReservedPort>,
    _dir: tempfile::TempDir,
}

/// Starts a node with this configuration, and the rest of its cluster if `SKEIN_TEST_PLACEMENT` is set.
pub async fn start_node(mut config: Config) -> Node {
    fanout::hash_passwords_at_normal_priority();
    let Ok(replicas) = std::env::var("SKEIN_TEST_PLACEMENT") else { return Node::start(config).await.unwrap() };
    let replicas: u8 = replicas.parse().expect("SKEIN_TEST_PLACEMENT must be a number of replicas");
    config.shards = config.shards.max(u16::from(replicas) + 1);
    let cluster = ClusterFile::read(&config.data_dir).unwrap().unwrap_or_else(|| found_cluster(&config, replicas));
    let node = Node::start(config_of_node(config, &cluster, 0)).await.unwrap();
    assert!(node.sequencer().local_replicas().len() < usize::from(cluster.shards), "the node has every shard");
    node
}

/// Creates the data directories of a cluster whose first node has the configuration `first`, and starts the others.
fn found_cluster(first: &Config, replicas: u8) -> ClusterFile {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Vec::from_iter((0..=replicas).map(|_| ReservedPort::any())));
    let addresses: Vec<String> = ports.iter().map(|port| port.address().to_string()).collect();
    let cluster = ClusterFile::plan(first.shards, &addresses);
    let zones = cluster.nodes.iter().enumerate().map(|(index, node)| (node.node, zone_of(index))).collect();
    let placement = FoundingPlacement::new(replicas, zones).unwrap();
    create_dev_keys(&first.data_dir).unwrap();
    let mut configs = vec![first.clone()];
    for index in 1..cluster.nodes.len() {
        let config = Config { data_dir: dir.path().join(format!("node-{}", index + 1)), ..on_free_ports(first) };
        configs.push(config_of_node(config, &cluster, index));
    }
    for (config, node) in configs.iter().zip(&cluster.nodes) {
        cluster.found_placed(&config.data_dir, node.node, &placement, first.dev, "now").unwrap();
    }
    let (stop, stopped) = oneshot::channel();
    let thread = std::thread::spawn(move || run_until_stopped(configs.split_off(1), stopped));
    let others = OtherNodes { stop: Some(stop), thread: Some(thread), _ports: ports, _dir: dir };
    // The test's runtime drops this task when the test ends.
    tokio::spawn(async move {
        let _others = others;
        std::future::pending::<()>().await
    });
    cluster
}

fn run_until_stopped(configs: Vec<Config>, mut stopped: oneshot::Receiver<()>) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let start = |config| async {
        let node = Node::start(config).await.unwrap();
        OTHER_NODES.lock().unwrap().push(Arc::downgrade(node.sequencer()));
        node
    };
    runtime.block_on(async {
        let nodes = tokio::select! {
            nodes = join_all(configs.into_iter().map(start)) => nodes,
            _ = &mut stopped => return,
        };
        let _ = stopped.await;
        join_all(nodes.into_iter().map(Node::drain)).await;
    });
}

/// Gives a configuration the peer address and the zone of the cluster's node at `index`.
pub fn config_of_node(mut config: Config, cluster: &ClusterFile, index: usize) -> Config {
    config.cluster.listen = cluster.nodes[index].address.parse().unwrap();
    config.cluster.zone = zone_of(index);
    config
}

/// Returns the configuration of a node that has the same settings and keys as `first`, but its own ports.
pub fn on_free_ports(first: &Config) -> Config {
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let mut config = Config { listen: any, http: any, admin_listen: None, metrics_listen: None, ..first.clone() };
    config.core.listen = first.core.listen.map(|_| any);
    config.auth.token_key_file = first.token_key_file();
    config.auth.admin_key_file = first.admin_key_file();
    config
}

pub fn zone_of(index: usize) -> String {
    format!("zone-{}", index + 1)
}

impl Drop for OtherNodes {
    fn drop(&mut self) {
        drop(self.stop.take());
        // The directory must outlive the nodes, because a node whose disk write fails ends the process. If the thread
        // panicked, it has printed why, and the test has failed for lack of these nodes.
        drop(self.thread.take().map(JoinHandle::join));
    }
}
