//! A snapshot whose files are partly on another node, which restarts while they are being read.

use bytes::Bytes;
use fanout::{Code, RequestError};
use gateway::cluster_file::ClusterFile;
use gateway::config::{Config, Size};
use gateway::node::{Node, create_dev_keys};
use sequencer::ShardFiles;
use sequencer::cluster::FoundingPlacement;
use skein_test_support::reserve_port;

use crate::placement::{config_of_node, on_free_ports, zone_of};

async fn snapshot(node: &Node) -> Vec<ShardFiles> {
    node.sequencer().cut(true).await.unwrap().files().await.unwrap()
}

async fn read_first_segment(files: &ShardFiles) -> sequencer::Result<Bytes> {
    files.read_segment(0, 0, 1 << 20).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_of_a_restarted_node_are_reported_as_gone_and_a_new_snapshot_has_them() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), [reserve_port(), reserve_port()]);
    let cluster = ClusterFile::plan(2, &ports.map(|port| port.to_string()));
    let zones = cluster.nodes.iter().enumerate().map(|(index, node)| (node.node, zone_of(index))).collect();
    let placement = FoundingPlacement::new(1, zones).unwrap();
    let mut common = Config { data_dir: dir.path().into(), shards: 2, ..Config::dev() };
    common.journal.file_bytes = Size(4 << 20);
    create_dev_keys(dir.path()).unwrap();
    let [first, second] = [0, 1].map(|index| {
        let data_dir = dir.path().join(format!("node-{index}"));
        cluster.found_placed(&data_dir, cluster.nodes[index].node, &placement, true, "now").unwrap();
        config_of_node(Config { data_dir, ..on_free_ports(&common) }, &cluster, index)
    });
    let (node, holder) = tokio::try_join!(Node::start(first), Node::start(second.clone())).unwrap();

    let shard = holder.sequencer().local_replicas()[0].id();
    let files = snapshot(&node).await.remove(usize::from(shard.0));
    let stored = std::fs::read(second.data_dir.join(files.manifest().segments()[0].path())).unwrap();
    assert_eq!(read_first_segment(&files).await.unwrap(), stored);
    assert_eq!(files.read_segment(0, stored.len() as u64, 1).await.unwrap(), Bytes::new());

    holder.drain().await;
    let assert_unavailable = |error: sequencer::Error| {
        let error = RequestError::from(error);
        assert!(error.code == Code::Unavailable && error.message.contains(&format!("shard {shard}")), "{error}");
    };
    assert_unavailable(node.sequencer().cut(true).await.err().expect("a snapshot never leaves out a shard"));
    let holder = Node::start(second).await.unwrap();
    node.sequencer().handle(shard).unwrap().probe().await.unwrap();
    assert_unavailable(read_first_segment(&files).await.unwrap_err());
    assert_eq!(read_first_segment(&snapshot(&node).await[usize::from(shard.0)]).await.unwrap(), stored);
    tokio::join!(node.drain(), holder.drain());
}
