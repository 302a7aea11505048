//! Attaching with the place index, on a node that has enough shards to build it. A connection subscribes only where its
//! user has conversations, and still learns of every new one.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use bytes::Bytes;
use gateway::client::protocol::capability::SPARSE_CURSOR;
use gateway::config::{Config, Size};
use gateway::node::Node;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use logstore::id::{ConversationId, UserId};
use sequencer::state::PlaceIndexStage;
use skein_test_support::{TIMEOUT, reserve_port, wait_for};
use tokio::net::TcpStream;

use crate::raw::{Raw, ReceivedPushes, hello, new_id, register};
use crate::standalone_gateway::{any, gateway_of};

/// The fewest shards with which a standalone node builds the index.
const SHARDS: u16 = 65;

/// Starts a node that accepts gateways at `listen`, and waits until its index is in use.
async fn indexed_node(dir: &Path, listen: SocketAddr) -> Node {
    let mut config = Config { data_dir: dir.join("data"), listen: any(), http: any(), shards: SHARDS, ..Config::dev() };
    config.journal.file_bytes = Size(4 << 20);
    config.core.listen = Some(listen);
    let node = Node::start(config).await.unwrap();
    let first = &node.sequencer().handles()[0];
    let in_use = first.wait_for(TIMEOUT, |state| (state.place_index() == PlaceIndexStage::InUse).then_some(()));
    in_use.await.expect("the index is put to use");
    node
}

async fn attach(server: SocketAddr, hello: proto::Hello) -> (Raw, ReceivedPushes) {
    Raw::over(TcpStream::connect(server).await.unwrap()).attach_as(hello).await
}

fn sparse_hello(user: &proto::Tokens, cursor: Option<proto::Cursor>) -> proto::Hello {
    proto::Hello { capabilities: vec![SPARSE_CURSOR.into()], ..older_hello(user, cursor) }
}

fn older_hello(user: &proto::Tokens, cursor: Option<proto::Cursor>) -> proto::Hello {
    proto::Hello { attach: true, bodies: true, cursor, ..hello(&user.access_token) }
}

fn slot_of(node: &Node, conversation: &Bytes) -> u32 {
    let id = ConversationId(u128::from_be_bytes(conversation[..].try_into().unwrap()));
    node.sequencer().handle_of(id).id().0.into()
}

/// Creates a group with `member` on a shard that is new to them, and sends `text` in it. Returns once the index lists
/// that shard.
async fn write_in_new_place(node: &Node, creator: &proto::Tokens, member: &proto::Tokens, text: &str) -> Bytes {
    let mut raw = Raw::signed_in(node, &creator.access_token).await;
    loop {
        let known = indexed_slots(node, member).await;
        let request = proto::CreateGroup {
            name: "club".into(),
            members: vec![member.user],
            request_id: new_id(),
            extra: String::new(),
        };
        let group = raw.call::<proto::GroupReply>(Operation::CreateGroup, &request).await.unwrap().conversation;
        let slot = slot_of(node, &group);
        if !known.contains(&slot) {
            raw.send_texts(&group, &[text]).await;
            wait_for("the index to list the shard", async || indexed_slots(node, member).await.contains(&slot)).await;
            return group;
        }
    }
}

async fn indexed_slots(node: &Node, user: &proto::Tokens) -> Vec<u32> {
    let shards = fanout::shards_of_user(node.sequencer(), UserId(user.user)).await.unwrap();
    shards.iter().map(|shard| shard.0.into()).collect()
}

/// Reads pushes until the conversation's text and a cursor position for its shard have arrived.
async fn receive_text(node: &Node, (raw, received): &mut (Raw, ReceivedPushes), conversation: &Bytes) -> Vec<String> {
    let has_step = |received: &ReceivedPushes| slots_in_cursor(received).contains(&slot_of(node, conversation));
    while received.texts(conversation).is_empty() || !has_step(received) {
        received.take(raw.push().await);
    }
    received.texts(conversation)
}

fn slots_in_cursor(received: &ReceivedPushes) -> BTreeSet<u32> {
    received.steps.iter().filter(|step| step.value > 0).map(|step| step.slot).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_and_older_clients_get_every_conversation_and_keep_their_cursors() {
    let dir = tempfile::tempdir().unwrap();
    let node = indexed_node(dir.path(), any()).await;
    let (server, ann, ben) = (node.client_addr(), register(&node, "ann").await, register(&node, "ben").await);
    let first = write_in_new_place(&node, &ann, &ben, "before").await;

    let mut sparse = attach(server, sparse_hello(&ben, None)).await;
    let mut older = attach(server, older_hello(&ben, None)).await;
    let mut without_bodies = attach(server, proto::Hello { bodies: false, ..sparse_hello(&ben, None) }).await;
    assert_eq!([sparse.1.texts(&first), older.1.texts(&first)], [["before"], ["before"]]);
    assert!(without_bodies.1.records.is_empty());
    let slots_of_rows: BTreeSet<u32> = sparse.1.rows.iter().map(|row| slot_of(&node, &row.conversation)).collect();
    assert_eq!(slots_in_cursor(&sparse.1), slots_of_rows);
    assert_eq!(older.1.steps.len(), usize::from(SHARDS), "an older client gets a `caught_up` for every slot");

    let second = write_in_new_place(&node, &ann, &ben, "live").await;
    for client in [&mut sparse, &mut older, &mut without_bodies] {
        assert_eq!(receive_text(&node, client, &second).await, ["live"]);
    }

    // A cursor from before the index has a position in every shard. Position 1 is before any conversation.
    let mut full_cursor = older.1.cursor().unwrap();
    full_cursor.steps.iter_mut().for_each(|step| step.value = step.value.max(1));
    let third = write_in_new_place(&node, &ann, &ben, "missed").await;
    let hellos = [
        sparse_hello(&ben, sparse.1.cursor()),
        sparse_hello(&ben, Some(full_cursor.clone())),
        older_hello(&ben, Some(full_cursor)),
    ];
    for hello in hellos {
        let is_older = hello.capabilities.is_empty();
        let (_, received) = attach(server, hello).await;
        assert_eq!(crate::raw::texts(&received.records), ["missed"]);
        assert_eq!(received.texts(&third), ["missed"]);
        assert_eq!(slots_in_cursor(&received).len() == usize::from(SHARDS), is_older);
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standalone_gateway_learns_of_new_places_live_after_a_resume_and_after_a_lost_tail() {
    let dir = tempfile::tempdir().unwrap();
    // The port stays reserved while the node is down, so that no other test gets it.
    let listen = reserve_port();
    let mut core = indexed_node(dir.path(), listen).await;
    let gateway = gateway_of(vec![listen]).await;
    // Ben has no conversation on his home shard, so only the index gives it a reason to keep his subscription.
    let (ann, ben) = (register(&core, "ann").await, register(&core, "ben").await);
    let mut client = attach(gateway.client_addr(), sparse_hello(&ben, None)).await;
    let group = write_in_new_place(&core, &ann, &ben, "live").await;
    assert_eq!(receive_text(&core, &mut client, &group).await, ["live"]);

    for (text, is_sealed) in [("in the tail", false), ("in segments", true)] {
        core.drain().await;
        // Restart the node at an address that the gateway does not know.
        let elsewhere = indexed_node(dir.path(), any()).await;
        let group = write_in_new_place(&elsewhere, &ann, &ben, text).await;
        if is_sealed {
            elsewhere.sequencer().handle_of(ConversationId::system(UserId(ben.user))).seal().await.unwrap();
        }
        elsewhere.drain().await;
        core = indexed_node(dir.path(), listen).await;
        assert_eq!(receive_text(&core, &mut client, &group).await, [text]);
        let group = write_in_new_place(&core, &ann, &ben, "afterwards").await;
        assert_eq!(receive_text(&core, &mut client, &group).await, ["afterwards"]);
    }
    gateway.drain().await;
    core.drain().await;
}
