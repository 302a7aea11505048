//! Three sequencers that compare clocks over sockets, while the test changes one sequencer's clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use logstore::id::{HistoryId, NodeId, TimeMs};
use logstore::io::faulty::FaultyDisk;
use logstore::{Journal, JournalOptions};
use sequencer::{Clock, ClusterNode, Peering, Sequencer, SequencerOptions, SystemClock};
use skein_test_support::{wait_for, within_timeout};
use tokio::net::TcpListener;

use crate::world::options;

const HOUR_MS: u64 = 3_600_000;

/// A clock that is ahead by a settable number of milliseconds.
#[derive(Default)]
struct OffsetClock(AtomicU64);

impl Clock for OffsetClock {
    fn now(&self) -> TimeMs {
        TimeMs(SystemClock.now().0 + self.0.load(Ordering::Relaxed))
    }
}

struct Node {
    clock: Arc<OffsetClock>,
    sequencer: Arc<Sequencer>,
    journal: Journal,
}

async fn start_node(peering: Peering, listener: TcpListener) -> Node {
    let journal_options = JournalOptions { file_bytes: 4 << 20, ..JournalOptions::default() };
    let journal = Journal::open(FaultyDisk::new().handle(), journal_options, Box::new(|_| {})).unwrap();
    let (clock, options) = (Arc::new(OffsetClock::default()), SequencerOptions { node: peering.node, ..options() });
    let opened = Sequencer::open_among(options, peering, listener, journal.clone(), clock.clone()).await;
    Node { clock, sequencer: opened.unwrap(), journal }
}

async fn start_three_nodes() -> Vec<Node> {
    let (mut nodes, mut listeners) = (Vec::new(), Vec::new());
    for n in 1..=3 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        nodes.push(ClusterNode { node: NodeId(n), address, key: u128::from(n) });
        listeners.push(listener);
    }
    let peering = |node| Peering { cluster: HistoryId(7), node, nodes: nodes.clone(), tls: None };
    let starts = nodes.iter().zip(listeners).map(|(node, listener)| start_node(peering(node.node), listener));
    within_timeout("the nodes to start", futures::future::join_all(starts)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_wrong_clock_transfers_leadership_and_uses_the_cluster_time() {
    let nodes = start_three_nodes().await;
    wait_for("all nodes to know their clock offset", async || {
        nodes.iter().all(|node| node.sequencer.clock_off_ms().is_some())
    })
    .await;
    let leads = |node: &Node| node.sequencer.shards()[0].leads();
    wait_for("a leader", async || nodes.iter().any(leads)).await;
    let wrong = nodes.iter().find(|node| leads(node)).unwrap();
    wrong.clock.0.store(HOUR_MS, Ordering::Relaxed);
    assert!(wrong.sequencer.clock_off_ms().unwrap() > HOUR_MS as i64 / 2, "it is known before anybody is asked again");
    assert!(wrong.sequencer.clock().now().0 < SystemClock.now().0 + HOUR_MS / 2);
    wait_for("another leader", async || !leads(wrong) && nodes.iter().any(leads)).await;
    for node in nodes {
        node.sequencer.shutdown().await;
        node.journal.close();
    }
}
