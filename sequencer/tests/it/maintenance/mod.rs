//! Repair, scrubs and node health, on three nodes with fault-injecting disks that reach each other over sockets.

mod health;
mod repair;

use std::sync::Arc;

use futures::future::join_all;
use logstore::id::{ConversationId, NodeId, SeqId, UserId};
use logstore::io::faulty::FaultyDisk;
use logstore::{Journal, JournalOptions, Manifest};
use sequencer::{ClusterNode, Command, NodeHealth, Outcome, Peering, Sequencer, SequencerOptions, Shard, SystemClock};
use skein_test_support::{reserve_port, wait_for, within_timeout};
use tokio::net::TcpListener;

use crate::world::{commit, id_now, options, text};

fn group() -> ConversationId {
    ConversationId::group(1)
}

/// Runs a scrub, and returns the node's health once every finding is repaired or has failed to be.
async fn scrub(sequencer: &Sequencer, node: NodeId) -> NodeHealth {
    sequencer.start_scrub(node).await.unwrap();
    let is_done = |health: NodeHealth| !health.is_scrubbing && health.corrupt_segments == health.unrepaired_segments;
    wait_for("the scrub to end", async || is_done(sequencer.health())).await;
    sequencer.health()
}

/// A node without read caches. Most tests use one data shard.
struct Node {
    disk: FaultyDisk,
    peering: Peering,
    shards: u16,
    up: Option<(Arc<Sequencer>, Journal)>,
}

impl Node {
    async fn start(&mut self) {
        let own = self.peering.nodes.iter().find(|own| own.node == self.peering.node).unwrap();
        let listener = TcpListener::bind(&own.address).await.unwrap();
        self.start_on(listener).await;
    }

    async fn start_on(&mut self, listener: TcpListener) {
        let journal_options = JournalOptions { file_bytes: 256 << 10, ..JournalOptions::default() };
        let journal = Journal::open(self.disk.handle(), journal_options, Box::new(|_| {})).unwrap();
        let options =
            SequencerOptions { node: self.peering.node, shards: self.shards, block_cache_bytes: 0, ..options() };
        let opened =
            Sequencer::open_among(options, self.peering.clone(), listener, journal.clone(), Arc::new(SystemClock));
        self.up = Some((within_timeout("the node to start or fail", opened).await.unwrap(), journal));
    }

    async fn stop(&mut self) {
        let (sequencer, journal) = self.up.take().unwrap();
        sequencer.shutdown().await;
        journal.close();
    }

    fn sequencer(&self) -> &Arc<Sequencer> {
        &self.up.as_ref().unwrap().0
    }

    fn shard(&self) -> &Arc<Shard> {
        &self.sequencer().shards()[0]
    }

    fn manifest(&self) -> Manifest {
        self.shard().read(|_, records| records.sealed().manifest().clone())
    }

    async fn scrub(&self) -> NodeHealth {
        scrub(self.sequencer(), self.peering.node).await
    }

    async fn read(&self) -> sequencer::Result<Vec<String>> {
        let records = self.shard().history(group(), SeqId(2), SeqId(u64::MAX), 10_000, 1 << 24).await?;
        Ok(records.into_iter().map(|record| String::from_utf8(record.body.to_vec()).unwrap()).collect())
    }

    /// Commits a command, retrying during elections.
    async fn execute(&self, command: Command) -> Outcome {
        commit(self.shard(), command).await
    }
}

struct Cluster {
    nodes: Vec<Node>,
    /// The bodies of all messages sent to the group.
    sent: Vec<String>,
}

impl Cluster {
    /// Starts three nodes, and creates the group if it belongs to the first shard.
    async fn start() -> Cluster {
        Cluster::with_shards(1).await
    }

    async fn with_shards(shards: u16) -> Cluster {
        let (mut listeners, mut members) = (Vec::new(), Vec::new());
        for number in 1..=3u64 {
            let listener = TcpListener::bind(reserve_port()).await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            members.push(ClusterNode { node: NodeId(number), address, key: u128::from(number) });
            listeners.push(listener);
        }
        let node = |own: &ClusterNode| {
            let peering = Peering { cluster: options().history, node: own.node, nodes: members.clone(), tls: None };
            Node { disk: FaultyDisk::new(), peering, shards, up: None }
        };
        let mut nodes: Vec<Node> = members.iter().map(node).collect();
        join_all(nodes.iter_mut().zip(listeners).map(|(node, listener)| node.start_on(listener))).await;
        let (creator, name, members) = (UserId(1), "repair".to_string(), vec![UserId(2)]);
        if nodes[0].sequencer().shard_of(group()).id() == nodes[0].shard().id() {
            nodes[0].execute(Command::GroupCreate { group: group(), creator, request: id_now(), name, members }).await;
        }
        Cluster { nodes, sent: Vec::new() }
    }

    async fn send(&mut self) {
        let body = format!("message {}", self.sent.len());
        self.nodes[0].execute(Command::Send(text(group(), 1, body.clone()))).await;
        self.sent.push(body);
    }

    /// Sends a message and seals it. Waits until all running nodes have the segment.
    async fn add_segment(&mut self) {
        self.send().await;
        self.nodes[0].execute(Command::Seal).await;
        let seals = self.nodes[0].shard().read(|state, _| state.generation() - 1);
        for node in self.nodes.iter().filter(|node| node.up.is_some()) {
            wait_for("every node to have the segment", async || node.manifest().last().0 >= seals).await;
        }
    }

    async fn stop(mut self) {
        join_all(self.nodes.iter_mut().filter(|node| node.up.is_some()).map(Node::stop)).await;
    }
}
