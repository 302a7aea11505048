//! Three sequencers in one process that reach each other over sockets.

mod clocks;
mod compaction;
mod garbage;
mod levels;
mod memory;
mod raw;
mod snapshots;

use std::sync::Arc;

use logstore::id::{ConversationId, HistoryId, NodeId, SeqId, UserId};
use logstore::{Journal, JournalOptions};
use sequencer::{
    ClusterNode, Command, Error, Outcome, PeerTls, Peering, Sequencer, SequencerOptions, Shard, Stored, SystemClock,
};
use skein_test_support::{Authority, reserve_port, wait_for, within_timeout};
use tempfile::TempDir;
use tokio::net::TcpListener;

use crate::world::{commit, copy, id_now, options, stored, text};

const CLUSTER_HISTORY_ID: HistoryId = HistoryId(0x1234_5678_9abc);

/// A node that may be down.
struct Node {
    dir: TempDir,
    peering: Peering,
    up: Option<(Arc<Sequencer>, Journal)>,
}

impl Node {
    fn options(&self) -> SequencerOptions {
        SequencerOptions { node: self.peering.node, shards: 2, ..options() }
    }

    fn address(&self) -> &str {
        &self.peering.nodes.iter().find(|node| node.node == self.peering.node).unwrap().address
    }

    async fn start(&mut self) {
        let listener = TcpListener::bind(self.address()).await.unwrap();
        self.start_on(listener).await.unwrap();
    }

    async fn start_on(&mut self, listener: TcpListener) -> Result<(), Error> {
        let journal_options = JournalOptions { file_bytes: 4 << 20, ..JournalOptions::default() };
        let journal = Journal::open(logstore::io::real(self.dir.path()), journal_options, Box::new(|_| {})).unwrap();
        let clock = Arc::new(SystemClock);
        let opened =
            Sequencer::open_among(self.options(), self.peering.clone(), listener, journal.clone(), clock).await;
        match opened {
            Ok(sequencer) => self.up = Some((sequencer, journal)),
            Err(error) => {
                journal.close();
                return Err(error);
            }
        }
        Ok(())
    }

    async fn stop(&mut self) {
        let (sequencer, journal) = self.up.take().unwrap();
        sequencer.shutdown().await;
        journal.close();
    }

    fn shard(&self, conversation: ConversationId) -> &Arc<Shard> {
        self.up.as_ref().unwrap().0.shard_of(conversation)
    }

    async fn send(&self, conversation: ConversationId, body: String) -> Stored {
        // An election may be in progress. A send that is not part of an ordered pipeline can be retried with the same
        // id.
        let send = text(conversation, 1, body);
        stored(&commit(self.shard(conversation), Command::Send(send)).await)
    }

    async fn read_message_bodies(&self, conversation: ConversationId) -> Vec<String> {
        let records = self.shard(conversation).history(conversation, SeqId(2), SeqId(u64::MAX), 10_000, 1 << 24).await;
        records.unwrap().into_iter().map(|record| String::from_utf8(record.body.to_vec()).unwrap()).collect()
    }
}

/// Issues a certificate for a node, and returns a TLS configuration that uses it.
fn tls_config_for(authority: &Authority, node: NodeId) -> PeerTls {
    let [ca, cert, key] = authority.issue(&PeerTls::name_of(node));
    PeerTls::new(ca.as_bytes(), cert.as_bytes(), key.as_bytes()).unwrap()
}

struct Cluster {
    nodes: Vec<Node>,
}

impl Cluster {
    /// Three nodes that have not started yet, and their listeners.
    async fn prepare_nodes() -> (Cluster, Vec<TcpListener>) {
        let mut listeners = Vec::new();
        let mut nodes = Vec::new();
        for n in 1..=3u64 {
            let listener = TcpListener::bind(reserve_port()).await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            nodes.push(ClusterNode { node: NodeId(n), address, key: u128::from(n) });
            listeners.push(listener);
        }
        let node = |n: &ClusterNode| Node {
            dir: tempfile::tempdir().unwrap(),
            peering: Peering { cluster: CLUSTER_HISTORY_ID, node: n.node, nodes: nodes.clone(), tls: None },
            up: None,
        };
        (Cluster { nodes: nodes.iter().map(node).collect() }, listeners)
    }

    async fn start() -> Cluster {
        let (cluster, listeners) = Cluster::prepare_nodes().await;
        cluster.start_nodes(listeners).await
    }

    /// Starts three nodes that use certificates.
    async fn start_with_tls(authority: &Authority) -> Cluster {
        let (mut cluster, listeners) = Cluster::prepare_nodes().await;
        cluster.nodes.iter_mut().for_each(|node| node.peering.tls = Some(tls_config_for(authority, node.peering.node)));
        cluster.start_nodes(listeners).await
    }

    async fn start_nodes(mut self, listeners: Vec<TcpListener>) -> Cluster {
        let cluster = &mut self;
        let starts = cluster.nodes.iter_mut().zip(listeners).map(|(node, listener)| node.start_on(listener));
        for started in within_timeout("the nodes to start", futures::future::join_all(starts)).await {
            started.unwrap();
        }
        self
    }

    async fn create_group(&self, number: u64) -> ConversationId {
        let group = ConversationId::group(number);
        let command = Command::GroupCreate {
            group,
            creator: UserId(1),
            request: id_now(),
            name: "three".to_string(),
            members: vec![UserId(2)],
        };
        let made = commit(self.nodes[0].shard(group), command).await;
        assert!(matches!(made, Outcome::Group { .. }), "{made:?}");
        group
    }

    async fn leader_index(&self, conversation: ConversationId) -> usize {
        let leads = |node: &Node| node.up.is_some() && node.shard(conversation).leads();
        wait_for("a leader", async || self.nodes.iter().position(leads)).await
    }

    /// Seals every shard, and waits until all running nodes have the segment.
    async fn seal_all(&self) {
        let up = || self.nodes.iter().filter_map(|node| node.up.as_ref());
        for shard in up().next().unwrap().0.shards() {
            let seals = within_timeout("the seal", shard.seal()).await.unwrap();
            for (sequencer, _) in up() {
                let replica = sequencer.shard(shard.id()).unwrap();
                let is_sealed = || replica.read(|_, records| records.sealed().manifest().last().0 >= seals);
                wait_for("every node to have the segment", async || is_sealed()).await;
            }
        }
    }

    /// Waits until all running nodes have applied the same entries, then compares their states.
    async fn assert_converged(&self) {
        let up: Vec<_> = self.nodes.iter().filter_map(|node| node.up.as_ref()).collect();
        for shard in up[0].0.shards() {
            let of = |sequencer: &Arc<Sequencer>| sequencer.shard(shard.id()).unwrap().clone();
            let are_level = || up.iter().all(|(sequencer, _)| of(sequencer).applied() == shard.applied());
            wait_for("all nodes to apply the same entries", async || are_level()).await;
            let digest = |sequencer: &Arc<Sequencer>| of(sequencer).status_with_digest().unwrap().digest;
            assert!(up.iter().all(|(sequencer, _)| digest(sequencer) == digest(&up[0].0)));
        }
    }

    /// Waits until a node's copy of a conversation becomes current, or stale.
    async fn wait_until_replica_is_current_or_stale(
        &self,
        node: usize,
        conversation: ConversationId,
        is_current: bool,
    ) {
        let shard = self.nodes[node].shard(conversation);
        wait_for("the replica to become current or stale", async || shard.is_current() == is_current).await;
    }

    async fn stop(mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.up.is_some()) {
            node.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_sent_at_any_node_reaches_all_nodes() {
    let cluster = Cluster::start().await;
    let groups = [cluster.create_group(1).await, cluster.create_group(2).await];
    for n in 0..30 {
        for group in groups {
            cluster.nodes[n % 3].send(group, n.to_string()).await;
        }
    }
    cluster.assert_converged().await;
    let expected: Vec<_> = (0..30).map(|n| n.to_string()).collect();
    for node in &cluster.nodes {
        for group in groups {
            assert_eq!(node.read_message_bodies(group).await, expected);
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_survives_its_leader_and_the_old_leader_catches_up() {
    let mut cluster = Cluster::start().await;
    let group = cluster.create_group(1).await;
    cluster.nodes[0].send(group, "before".to_string()).await;
    let leader = cluster.leader_index(group).await;
    cluster.nodes[leader].stop().await;
    let other = (leader + 1) % 3;
    cluster.nodes[other].send(group, "without".to_string()).await;
    cluster.nodes[leader].start().await;
    cluster.nodes[leader].send(group, "again".to_string()).await;
    cluster.assert_converged().await;
    for node in &cluster.nodes {
        assert_eq!(node.read_message_bodies(group).await, ["before", "without", "again"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_node_acknowledges_nothing_and_knows_it_may_be_stale() {
    let mut cluster = Cluster::start().await;
    let group = cluster.create_group(1).await;
    for node in 0..3 {
        cluster.wait_until_replica_is_current_or_stale(node, group, true).await;
    }
    cluster.nodes[1].stop().await;
    cluster.nodes[2].stop().await;
    let send = Command::Send(text(group, 1, "to nobody"));
    let answer = cluster.nodes[0].shard(group).execute(send).await;
    assert!(answer.is_err(), "{answer:?}");
    cluster.wait_until_replica_is_current_or_stale(0, group, false).await;
    cluster.nodes[1].start().await;
    cluster.nodes[0].send(group, "to two".to_string()).await;
    cluster.wait_until_replica_is_current_or_stale(0, group, true).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_node_is_refused_with_a_reason_and_changes_nothing() {
    let cluster = Cluster::start().await;
    let first = cluster.nodes[0].peering.clone();
    let twin = |n: u64, key: u128| {
        let mut nodes = first.nodes.clone();
        nodes[n as usize - 1].key = key;
        Peering { node: NodeId(n), nodes, ..first.clone() }
    };
    let stranger = {
        let mut nodes = first.nodes.clone();
        nodes.push(ClusterNode { node: NodeId(4), address: "127.0.0.1:1".to_string(), key: 4 });
        Peering { node: NodeId(4), nodes, ..first.clone() }
    };
    let cases = [
        (Peering { cluster: HistoryId(99), node: NodeId(3), ..first.clone() }, "is a node of cluster"),
        (twin(3, 77), "in this cluster with a different data directory"),
        (Peering { node: NodeId(3), ..first.clone() }, "node 3 is already running at"),
        (stranger, "node 4 is not a member of this cluster"),
    ];
    for (peering, expected) in cases {
        let mut node = Node { dir: tempfile::tempdir().unwrap(), peering, up: None };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let error = within_timeout("the node to start or fail", node.start_on(listener)).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
    cluster.assert_converged().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_down_for_three_seals_catches_up_from_segments() {
    let mut cluster = Cluster::start().await;
    let groups = [cluster.create_group(1).await, cluster.create_group(2).await];
    let mut expected = vec!["before".to_string()];
    for group in groups {
        cluster.nodes[0].send(group, "before".to_string()).await;
    }
    cluster.assert_converged().await;
    cluster.nodes[2].stop().await;
    // Make the journals zero their recycled files, as during an erasure. In that mode they keep no entries for lagging
    // replicas.
    let journals: Vec<_> = cluster.nodes[..2].iter().map(|node| node.up.as_ref().unwrap().1.clone()).collect();
    journals.iter().for_each(|journal| journal.zero_recycled(true));
    for round in 0..3 {
        for group in groups {
            for n in 0..5 {
                cluster.nodes[n % 2].send(group, format!("{round}.{n}")).await;
            }
        }
        expected.extend((0..5).map(|n| format!("{round}.{n}")));
        cluster.seal_all().await;
    }
    let let_go = |journal: &Journal| {
        let shards = journal.shards();
        shards.into_iter().all(|shard| journal.shard_log(shard).purged.is_some())
    };
    wait_for("the journals to purge entries", async || journals.iter().all(let_go)).await;
    cluster.nodes[2].start().await;
    cluster.nodes[2].send(groups[0], "again".to_string()).await;
    cluster.assert_converged().await;
    for node in &cluster.nodes {
        assert_eq!(node.read_message_bodies(groups[0]).await, [&expected[..], &["again".to_string()]].concat());
        assert_eq!(node.read_message_bodies(groups[1]).await, expected);
    }
    // The recovered node works like the other nodes: it writes segments, and restarts from its own files.
    cluster.seal_all().await;
    cluster.nodes[2].stop().await;
    cluster.nodes[2].start().await;
    cluster.assert_converged().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_journal_keeps_entries_for_a_node_that_is_briefly_down() {
    let mut cluster = Cluster::start().await;
    let group = cluster.create_group(1).await;
    // The leader keeps entries for a stopped node, but a new leader does not know which entries that node lacks. Repeat
    // the test if a busy machine caused an election.
    for _ in 0..5 {
        cluster.nodes[0].send(group, "before".to_string()).await;
        cluster.assert_converged().await;
        let shard = cluster.nodes[2].shard(group).id();
        let journal = cluster.nodes[2].up.as_ref().unwrap().1.clone();
        cluster.nodes[2].stop().await;
        // Read the last index only after the node has stopped. If it was the leader, it may have received the new
        // leader's first entry while stopping.
        let last = journal.last_index(shard);
        drop(journal);
        cluster.nodes[0].send(group, "away".to_string()).await;
        let leader = &cluster.nodes[cluster.leader_index(group).await];
        let term = leader.shard(group).status().term;
        for round in 0..3 {
            cluster.nodes[0].send(group, round.to_string()).await;
            cluster.seal_all().await;
        }
        let purged = leader.up.as_ref().unwrap().1.shard_log(shard).purged;
        let has_led_throughout = leader.shard(group).status().term == term;
        cluster.nodes[2].start().await;
        cluster.assert_converged().await;
        if has_led_throughout {
            assert!(purged.is_none_or(|purged| purged.index <= last), "{purged:?}: it lacks what comes after {last}");
            return cluster.stop().await;
        }
    }
    panic!("nobody led for three Seals");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_certificates_works_and_refuses_outsiders() {
    let authority = Authority::generate();
    let cluster = Cluster::start_with_tls(&authority).await;
    let group = cluster.create_group(1).await;
    for n in 0..9 {
        cluster.nodes[n % 3].send(group, n.to_string()).await;
    }
    let third = cluster.nodes[2].peering.clone();
    let cases = [
        (Some(tls_config_for(&Authority::generate(), NodeId(3))), "is not valid for node-"),
        (Some(tls_config_for(&authority, NodeId(2))), "the certificate is not valid for node-3.skein"),
        (None, "the peer uses TLS, but this node does not"),
    ];
    for (tls, expected) in cases {
        let mut node = Node { dir: tempfile::tempdir().unwrap(), peering: Peering { tls, ..third.clone() }, up: None };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let error = within_timeout("the node to start or fail", node.start_on(listener)).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
    cluster.assert_converged().await;
    assert_eq!(cluster.nodes[2].read_message_bodies(group).await.len(), 9);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_acknowledged_entries_recovers_them_before_it_votes() {
    let mut cluster = Cluster::start().await;
    let group = cluster.create_group(1).await;
    cluster.nodes[2].stop().await;
    let old = tempfile::tempdir().unwrap();
    copy(cluster.nodes[2].dir.path(), old.path());
    cluster.nodes[2].start().await;
    cluster.nodes[0].send(group, "acknowledged".to_string()).await;
    cluster.assert_converged().await;
    // Restart the node first with an empty disk, then with an outdated one.
    for dir in [tempfile::tempdir().unwrap(), old] {
        cluster.nodes[2].stop().await;
        cluster.nodes[2].dir = dir;
        cluster.nodes[2].start().await;
        cluster.assert_converged().await;
        assert_eq!(cluster.nodes[2].read_message_bodies(group).await, ["acknowledged"]);
    }
    // With another node down, the recovered node is needed for the quorum.
    cluster.nodes[1].stop().await;
    cluster.nodes[2].send(group, "two are enough".to_string()).await;
    cluster.nodes[1].start().await;
    cluster.assert_converged().await;
    cluster.stop().await;
}
