//! The nodes of the test fixture: one standalone node, or a cluster in which each shard is on only one node.

use std::sync::Arc;
use std::time::Duration;

use fanout::Limits;
use fanout::service::Services;
use fanout::tail::Tails;
use futures::future::join_all;
use logstore::id::{HistoryId, NodeId};
use logstore::{Journal, JournalOptions};
use sequencer::cluster::FoundingPlacement;
use sequencer::{Clock, ClusterNode, Level, MemberOptions, NodeLevel, Peering, Sequencer, SequencerOptions};
use skein_test_support::{ReservedPort, wait_for, within_timeout};
use tempfile::TempDir;

const SHARDS: u16 = 4;
const CLUSTER_NODES: u64 = 3;
const HISTORY: HistoryId = HistoryId(7);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// What a node keeps across restarts.
pub struct Machine {
    pub id: NodeId,
    pub dir: TempDir,
    /// The number of shards of the whole cluster.
    pub shards: u16,
    /// The time within which removed data leaves the disk.
    pub drop_within: Duration,
    /// The port for peers. It stays bound while the node is stopped, so that no other test can take it.
    peer_port: Option<ReservedPort>,
}

/// A running node.
pub struct Node {
    pub machine: Machine,
    journal: Journal,
    pub sequencer: Arc<Sequencer>,
    pub services: Arc<Services>,
    pub tails: Arc<Tails>,
}

impl Machine {
    pub fn standalone() -> Vec<Machine> {
        vec![Machine {
            id: NodeId(1),
            dir: tempfile::tempdir().unwrap(),
            shards: SHARDS,
            drop_within: DAY,
            peer_port: None,
        }]
    }

    pub fn cluster() -> Vec<Machine> {
        let machine = |id| {
            let peer_port = Some(ReservedPort::any());
            Machine { id: NodeId(id), dir: tempfile::tempdir().unwrap(), shards: SHARDS, drop_within: DAY, peer_port }
        };
        (1..=CLUSTER_NODES).map(machine).collect()
    }

    fn as_cluster_node(&self) -> Option<ClusterNode> {
        let address = self.peer_port.as_ref()?.address().to_string();
        Some(ClusterNode { node: self.id, address, key: u128::from(self.id.0) })
    }

    async fn open_sequencer(&self, nodes: &[ClusterNode], journal: Journal, clock: Arc<dyn Clock>) -> Arc<Sequencer> {
        let options = sequencer_options(self.id, self.shards, self.drop_within);
        let Some(port) = &self.peer_port else { return Sequencer::open(options, journal, clock).await.unwrap() };
        let listener = tokio::net::TcpListener::bind(port.address()).await.unwrap();
        let peering = Peering { cluster: HISTORY, node: self.id, nodes: nodes.to_vec(), tls: None };
        let mut member = MemberOptions::new(NodeLevel::new(Level::NEWEST, |_| Ok(())));
        let zones = nodes.iter().map(|node| (node.node, String::new())).collect();
        member.founding = Some(FoundingPlacement::new(1, zones).unwrap());
        Sequencer::open_member(options, peering, listener, journal, clock, member).await.unwrap()
    }
}

impl Node {
    /// Starts a node on each machine, and returns once every shard is served.
    pub async fn start_all(machines: Vec<Machine>, limits: Limits, clock: Arc<dyn Clock>) -> Vec<Node> {
        fanout::hash_passwords_at_normal_priority();
        let peers: Vec<ClusterNode> = machines.iter().filter_map(Machine::as_cluster_node).collect();
        let limits = Arc::new(limits);
        let starts = machines.into_iter().map(|machine| Node::start(machine, &peers, &limits, clock.clone()));
        let nodes = within_timeout("the nodes to start", join_all(starts)).await;
        let shards = usize::from(nodes[0].machine.shards);
        wait_for("a leader of every shard", async || nodes.iter().map(Node::shards_led).sum::<usize>() >= shards).await;
        if !peers.is_empty() {
            nodes[0].sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
        }
        nodes
    }

    async fn start(machine: Machine, peers: &[ClusterNode], limits: &Arc<Limits>, clock: Arc<dyn Clock>) -> Node {
        let journal_options = JournalOptions { file_bytes: 8 << 20, ..JournalOptions::default() };
        let disk = logstore::io::real(machine.dir.path());
        let journal = Journal::open(disk, journal_options, Box::new(|error| panic!("{error}"))).unwrap();
        let sequencer = machine.open_sequencer(peers, journal.clone(), clock).await;
        let services = Arc::new(Services::new(Arc::clone(&sequencer), Arc::clone(limits)));
        let tails = Tails::start(Arc::clone(&sequencer), Arc::clone(limits));
        services.find_devices_in(Arc::clone(&tails));
        Node { machine, journal, sequencer, services, tails }
    }

    fn shards_led(&self) -> usize {
        self.sequencer.local_replicas().iter().filter(|shard| shard.leads()).count()
    }

    pub async fn stop(&self) {
        self.tails.shutdown().await;
        self.sequencer.shutdown().await;
        self.journal.close();
    }
}

fn sequencer_options(node: NodeId, shards: u16, drop_within: Duration) -> SequencerOptions {
    SequencerOptions {
        node,
        shards,
        history: HISTORY,
        entry_bytes_max: 64 << 10,
        entries_in_flight: 2,
        queue_commands_max: 100_000,
        queue_bytes_max: 64 << 20,
        tail_bytes: 16 << 20,
        seal_bytes: 64 << 20,
        seal_age: Duration::from_secs(600),
        unsealed_bytes_max: 256 << 20,
        seal_bytes_per_second: 1 << 30,
        keeps_sealed: false,
        merge_inputs: 16,
        has_media: false,
        drop_within,
        row_cache_bytes: 8 << 20,
        block_cache_bytes: 8 << 20,
    }
}
