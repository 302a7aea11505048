//! Tests of a gateway with more connections than it delivers to in one batch. The connections have no sockets.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fanout::tail::{Delivery, LargeGroupSubscribers, TailSink, Target};
use futures::FutureExt;
use logstore::id::{
    BodyHash, ClientMsgId, ConnectionId, ConversationId, LogIndex, Ordinal, SeqId, ServerMsgId, ShardId, TimeMs, UserId,
};
use logstore::{BodyPlace, RecordHead, RecordKind};
use sequencer::{Applied, CommittedRecord, CursorMoved, TailBatch};
use skein_test_support::wait_for;
use tokio::task::unconstrained;

use super::Node;
use crate::config::{Config, Size};
use crate::edge::connection::feed::{Bounds, Feed, FollowUp};
use crate::edge::connection::{Connection, ConnectionIdentity, WakeUrgency};
use crate::edge::session::{ConnectionGuard, Gateway};
use crate::wire::frame;
use crate::wire::operation::Operation;

mod recovery_mode;
mod slow_catch_up;
mod timeouts;
mod unknown_operation;

const CONNECTIONS: usize = 200;
/// A log index above every index in a new node's log.
const FUTURE_LOG_INDEX: LogIndex = LogIndex(1 << 40);

async fn node(dir: &Path) -> Node {
    fanout::hash_passwords_at_normal_priority();
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut config = Config { data_dir: dir.into(), listen: any, http: any, shards: 1, ..Config::dev() };
    config.journal.file_bytes = Size(8 << 20);
    Node::start(config).await.unwrap()
}

/// Creates connections that are fully caught up.
async fn caught_up_connections(gateway: &Arc<Gateway>) -> Vec<ConnectionGuard> {
    let connections = start_attaching_connections(gateway, CONNECTIONS, LogIndex(0));
    wait_until_caught_up(&connections).await;
    connections
}

/// Creates `count` connections and starts their catch-up from this cursor.
fn start_attaching_connections(gateway: &Arc<Gateway>, count: usize, cursor: LogIndex) -> Vec<ConnectionGuard> {
    let connections: Vec<ConnectionGuard> = (0..count).map(|_| gateway.enter().unwrap()).collect();
    for connection in connections.iter().map(ConnectionGuard::connection) {
        connection.sign_in(ConnectionIdentity { user: UserId(1), attached: true, bodies: true });
        let feed = Feed::at_positions(connection.id(), &[cursor], Bounds::new(gateway.limits()));
        connection.update(|shared| shared.feed = Some(Box::new(feed)));
        gateway.catch_up(connection);
    }
    connections
}

/// Waits until each connection has been sent the notice that its catch-up is complete.
async fn wait_until_caught_up(connections: &[ConnectionGuard]) {
    for connection in connections.iter().map(ConnectionGuard::connection) {
        wait_for("the end of the catch-up", async || drain_output(connection)).await;
        // Wait for this connection's catch-up task to finish.
        drop(connection.rounds().await);
    }
}

fn take_free_permits<P, F: Future<Output = Option<P>>>(place: impl Fn() -> F) -> Vec<P> {
    // Bypass tokio's cooperative budget, which makes a busy task wait even for a free permit.
    std::iter::from_fn(|| unconstrained(place()).now_or_never().flatten()).collect()
}

/// Takes a connection's queued output, and returns whether there was any.
fn drain_output(connection: &Connection) -> bool {
    connection.update(|shared| !std::mem::take(&mut shared.out).is_empty()).unwrap()
}

fn assert_all_have_output_and_drain(connections: &[ConnectionGuard]) {
    assert!(connections.iter().all(|one| drain_output(one.connection())));
}

/// Whether a connection's queued output is being delayed for batching, or `None` if nothing is queued. Finds out by
/// queuing urgent output and checking whether that requires a wakeup.
fn is_output_deferred(connection: &Connection) -> Option<bool> {
    let queued = connection.queue(WakeUrgency::InTurn, |shared| {
        let is_first = shared.out.is_empty();
        shared.out.extend_from_slice(b".");
        is_first
    });
    queued.filter(|(is_first, _)| !is_first).map(|(_, due)| due == WakeUrgency::InTurn)
}

/// Builds the delivery of one record, with seq_id `seq`, in a group that contains all of `members`.
fn record(gateway: &Gateway, seq: u64, kind: RecordKind, members: &[ConnectionGuard]) -> Delivery {
    let (shard, index) = (gateway.core().shard_table().live().next().unwrap(), LogIndex(FUTURE_LOG_INDEX.0 + seq));
    let head = RecordHead {
        conversation: ConversationId::group(1),
        seq: SeqId(seq),
        ordinal: Ordinal(seq),
        kind,
        sender: UserId(2),
        server_msg_id: ServerMsgId(seq),
        client_msg_id: ClientMsgId(u128::from(seq)),
        body_hash: BodyHash(seq),
        time: TimeMs(seq),
        index,
        body: BodyPlace::InEntry { offset: 0, len: 0 },
        expires: TimeMs(0),
    };
    let record = CommittedRecord { head, origin: ConnectionId(0), command_offset: 0, made_body: None };
    let applied = Applied { records: vec![record], ..Applied::new(shard, index, head.time) };
    let come = members.iter().map(|member| (member.connection().id(), true)).collect();
    Delivery {
        shard,
        batch: Arc::new(TailBatch { applied, payload: Bytes::new() }),
        targets: vec![Target { record: 0, to: 0..0, is_veiled: false, ignores_mentions: false }],
        connections: Vec::new(),
        crowds: vec![(0..1, Arc::<LargeGroupSubscribers>::default().after(come))],
        receipts: Vec::new(),
        places: Vec::new(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_groups_membership_changes_are_batched_and_its_messages_are_not() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let gateway = &node.components.gateway;
    let members = caught_up_connections(gateway).await;
    for seq in 1..4 {
        gateway.deliver(record(gateway, seq, RecordKind::MEMBERSHIP, &members));
    }
    gateway.flush_pending();
    assert!(
        members.iter().all(|member| is_output_deferred(member.connection()) == Some(true)),
        "nobody is in a hurry for that"
    );
    assert_all_have_output_and_drain(&members);
    gateway.deliver(record(gateway, 4, RecordKind::TEXT, &members));
    gateway.flush_pending();
    assert!(members.iter().all(|member| is_output_deferred(member.connection()) == Some(false)));
    assert_all_have_output_and_drain(&members);
    gateway.deliver(record(gateway, 5, RecordKind::MEMBERSHIP, &members[..10]));
    assert!(
        members[..10].iter().all(|member| is_output_deferred(member.connection()) == Some(false)),
        "to few it is news"
    );
    drop(members);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resubscribing_after_a_delivery_reset_is_limited_by_catch_up_permits() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let gateway = &node.components.gateway;
    let connections = caught_up_connections(gateway).await;
    let places = take_free_permits(|| gateway.acquire_catch_up_permit());
    assert!(places.len() < CONNECTIONS / 4, "a few at a time");

    gateway.reset(ShardId(0), LogIndex(1));
    for connection in connections.iter().map(ConnectionGuard::connection) {
        wait_for("the catch-up to start", async || unconstrained(connection.rounds()).now_or_never().is_none()).await;
    }
    assert!(!connections.iter().any(|one| drain_output(one.connection())), "all want to, and none does");
    drop(places);
    wait_until_caught_up(&connections).await;
    drop(connections);
    node.drain().await;
}

// The test runtime is single-threaded, so tasks acquire semaphore permits in the order in which they were spawned.
#[tokio::test]
async fn connections_with_cursors_ahead_of_the_log_are_reset_and_get_a_full_sync_without_blocking_others() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let gateway = &node.components.gateway;
    let places = take_free_permits(|| gateway.acquire_cursor_ahead_permit());
    let ahead = start_attaching_connections(gateway, places.len(), FUTURE_LOG_INDEX);
    for connection in ahead.iter().map(ConnectionGuard::connection) {
        wait_for("the reset of the cursor", async || drain_output(connection)).await;
    }
    let others = caught_up_connections(gateway).await;
    assert!(!ahead.iter().any(|one| drain_output(one.connection())), "they wait apart");
    drop(places);
    wait_until_caught_up(&ahead).await;
    drop((ahead, others));
    node.drain().await;
}

// Single-threaded, so nothing more is delivered until the test awaits.
#[tokio::test]
async fn in_a_large_group_a_receipt_arrives_after_its_record_and_all_members_still_get_the_record() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let gateway = &node.components.gateway;
    let mut members = caught_up_connections(gateway).await;
    members.sort_by_key(|member| member.connection().id());
    gateway.deliver(record(gateway, 1, RecordKind::TEXT, &members));
    let last = members.pop().unwrap();
    assert!(!drain_output(last.connection()), "this connection's turn has not come yet");

    let (conversation, user, read) = (ConversationId::group(1), UserId(1), SeqId(1));
    let moved = CursorMoved { conversation, user, delivered: read, read, read_ordinal: Ordinal(1), kept: None };
    gateway.receipts(ShardId(0), vec![(moved, 0..1)], vec![last.connection().id()]);
    let mut out = last.connection().update(|shared| shared.out.split()).unwrap();
    let told = std::iter::from_fn(|| frame::decode(&mut out, 1 << 20).unwrap()).map(|frame| frame.header.operation);
    assert_eq!(told.collect::<Vec<_>>(), [Operation::Deliver, Operation::Receipts].map(Operation::number));
    for member in &members {
        wait_for("output", async || drain_output(member.connection())).await;
    }
    assert!(!drain_output(last.connection()), "it was already delivered");
    drop((members, last));
    node.drain().await;
}

// Single-threaded, so nothing more is delivered until the test awaits.
#[tokio::test]
async fn lagging_connections_delay_no_reader_and_get_records_again_once_caught_up() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let gateway = &node.components.gateway;
    let mut members = caught_up_connections(gateway).await;
    members.sort_by_key(|member| member.connection().id());
    let (lagging, reading) = members.split_at(CONNECTIONS - 10);
    for member in lagging {
        member.connection().update(|shared| shared.feed.as_mut().unwrap().pause_catch_up());
    }
    gateway.deliver(record(gateway, 1, RecordKind::TEXT, &members));
    assert_all_have_output_and_drain(reading);

    let back = lagging[0].connection();
    back.update(|shared| assert_eq!(shared.feed.as_mut().unwrap().drained(0), FollowUp::CatchUp));
    gateway.catch_up(back);
    wait_until_caught_up(&lagging[..1]).await;
    gateway.deliver(record(gateway, 2, RecordKind::TEXT, &members));
    gateway.flush_pending();
    assert!(drain_output(back) && !drain_output(lagging[1].connection()));
    drop(members);
    node.drain().await;
}
