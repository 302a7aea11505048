//! A shard that has lost its majority neither fills the disk nor blocks the other shards. The nodes use real sockets,
//! because the stream of forwarded proposals that shards share exists only there.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use logstore::id::{ClientMsgId, ConnectionId, ConversationId, HistoryId, NodeId, UserId};
use logstore::io::faulty::FaultyDisk;
use logstore::{Journal, JournalOptions, RecordKind};
use skein_test_support::{wait_for, within_timeout};
use tokio::net::TcpListener;

use super::{Sequencer, SequencerOptions};
use crate::shard::Shard;
use crate::{Clock, ClusterNode, Command, Outcome, Peering, Send, SystemClock};

const HISTORY: HistoryId = HistoryId(7);
const JOURNAL_FILE_BYTES: u64 = 128 << 10;
const HELD_FILES_MAX: usize = 4;

fn options(node: NodeId) -> SequencerOptions {
    SequencerOptions {
        node,
        shards: 2,
        history: HISTORY,
        entry_bytes_max: 16 << 10,
        entries_in_flight: 2,
        queue_commands_max: 100_000,
        queue_bytes_max: 64 << 20,
        tail_bytes: 1 << 20,
        seal_bytes: 64 << 10,
        seal_age: Duration::from_secs(600),
        unsealed_bytes_max: 256 << 20,
        seal_bytes_per_second: 1 << 30,
        keeps_sealed: false,
        merge_inputs: 64,
        drop_within: Duration::from_secs(3600),
        has_media: false,
        row_cache_bytes: 1 << 20,
        block_cache_bytes: 1 << 20,
    }
}

async fn start_three_nodes() -> Vec<(Arc<Sequencer>, Journal)> {
    let (mut listeners, mut nodes) = (Vec::new(), Vec::new());
    for number in 1..=3u64 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        nodes.push(ClusterNode { node: NodeId(number), address, key: u128::from(number) });
        listeners.push(listener);
    }
    let start = async |(own, listener): (&ClusterNode, TcpListener)| {
        let limits =
            JournalOptions { file_bytes: JOURNAL_FILE_BYTES, held_files_max: HELD_FILES_MAX, ..Default::default() };
        let journal = Journal::open(FaultyDisk::new().handle(), limits, Box::new(|_| {})).unwrap();
        let peering = Peering { cluster: HISTORY, node: own.node, nodes: nodes.clone(), tls: None };
        let opened =
            Sequencer::open_among(options(own.node), peering, listener, journal.clone(), Arc::new(SystemClock));
        (opened.await.unwrap(), journal)
    };
    within_timeout("the nodes to start", join_all(nodes.iter().zip(listeners).map(start))).await
}

async fn commit(shard: &Shard, command: Command) -> Outcome {
    wait_for("the command to be committed", async || shard.execute(command.clone()).await).await
}

fn message_id(number: u128) -> ClientMsgId {
    ClientMsgId(u128::from(SystemClock.now().0) << 80 | 0x7 << 76 | 0b10 << 62 | number)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_without_a_majority_neither_fills_the_journal_nor_blocks_other_shards() {
    let nodes = start_three_nodes().await;
    let (leader, follower) = (&nodes[0].0, &nodes[1].0);
    let (group, sender) = (ConversationId::group(1), UserId(1));
    let healthy = follower.shard_of(group);
    let stalled = follower.shards().iter().find(|shard| shard.id() != healthy.id()).unwrap();
    for shard in [healthy, stalled] {
        while shard.leader() != Some(NodeId(1)) {
            let led = nodes.iter().map(|(node, _)| node.shard(shard.id()).unwrap()).find(|replica| replica.leads());
            drop(led.unwrap_or(shard).hand_over(NodeId(1)).await);
            commit(shard, Command::Probe).await;
        }
    }
    let (name, members) = ("busy".to_string(), vec![UserId(2)]);
    commit(healthy, Command::GroupCreate { group, creator: sender, request: message_id(0), name, members }).await;

    for (node, _) in &nodes[1..] {
        node.shard(stalled.id()).unwrap().group.as_ref().unwrap().stop().await;
    }
    let (journal, term) = (&nodes[0].1, leader.shard(stalled.id()).unwrap().status().term);
    let last_index = journal.last_index(stalled.id());
    // These are more proposals than the stream to the leader holds.
    let refused = join_all((0..5000).map(|_| stalled.execute(Command::Probe))).await;
    assert!(refused.iter().all(Result::is_err));

    // The healthy shard writes as much as 30 journal files hold.
    for number in 1..=500 {
        let (kind, body) = (RecordKind::TEXT, bytes::Bytes::from(vec![b'x'; 8000]));
        let (origin, client_msg_id, body_hash) = (ConnectionId(0), message_id(number), Send::hash_of(kind, &body));
        let send = Send { conversation: group, sender, origin, client_msg_id, kind, body_hash, checked_upto: 0, body };
        assert!(matches!(commit(healthy, Command::Send(send)).await, Outcome::Sent(_)));
    }
    for (_, journal) in &nodes {
        wait_for("old journal files to be released", async || journal.usage().files <= HELD_FILES_MAX + 1).await;
    }
    assert!(journal.last_index(stalled.id()).0 <= last_index.0 + 2, "only the entries in flight were appended");
    assert_eq!(leader.shard(stalled.id()).unwrap().status().term, term, "no election was held");
    for (node, journal) in nodes {
        node.shutdown().await;
        journal.close();
    }
}
