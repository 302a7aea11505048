//! Tests presence, typing indicators, live receipts and devices in a cluster of four nodes with one shard each, where no
//! node is told everything.

use bytes::Bytes;
use futures::future::join_all;
use gateway::node::Node;
use gateway::wire::operation::Operation;
use gateway::wire::{convert, proto};
use logstore::id::{ConversationId, UserId};
use prost::Message;
use skein_test_support::wait_for;

use crate::presence::next_push;
use crate::raw::{Raw, create_group, hello, open, register};
use crate::sources::start_cluster;

/// The index in `nodes` of the node that holds a conversation.
fn holder(nodes: &[Node], conversation: ConversationId) -> usize {
    nodes.iter().position(|node| node.sequencer().handle_of(conversation).local().is_some()).unwrap()
}

/// Registers users until the account of one is on the node at `index`.
async fn user_on(nodes: &[Node], index: usize) -> (String, proto::Tokens) {
    for attempt in 0..200 {
        let name = format!("user{index}x{attempt}");
        let tokens = register(&nodes[0], &name).await;
        if holder(nodes, ConversationId::system(UserId(tokens.user))) == index {
            return (name, tokens);
        }
    }
    panic!("no account was created on node {index}")
}

/// Creates groups until one is on the node at `index`.
async fn group_on(nodes: &[Node], index: usize, creator: &mut Raw, member: u64) -> Bytes {
    for _ in 0..200 {
        let group = create_group(creator, "club", &[member]).await;
        if holder(nodes, convert::conversation_id(&group).unwrap()) == index {
            return group;
        }
    }
    panic!("no group was created on node {index}")
}

async fn next_presence(watcher: &mut Raw) -> proto::Presence {
    next_push::<proto::Presences>(watcher, Operation::PresenceHint).await.presences[0]
}

/// Repeats a typing indicator until `reader` gets it, because nodes drop one that takes them too long.
pub async fn type_until_told(typist: &mut Raw, reader: &mut Raw, typing: &proto::Typing) -> proto::Typing {
    let mut hint = None;
    wait_for("the typing indicator to arrive", async || {
        let _ = typist.call::<proto::TypingReply>(Operation::Typing, typing).await;
        // Waiting for a response collects the pushes that were queued before it.
        reader.call::<proto::Pong>(Operation::Ping, &proto::Ping::default()).await.unwrap();
        hint = reader.pushed().into_iter().find(|push| push.header.operation == Operation::TypingHint.number());
        hint.is_some()
    })
    .await;
    proto::Typing::decode(hint.unwrap().body).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hints_reach_users_whose_accounts_connections_and_conversations_are_on_different_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let (nodes, _ports) = start_cluster(dir.path(), 4, Some(1)).await;
    let ((_, ann), (bens_name, ben)) = (user_on(&nodes, 0).await, user_on(&nodes, 1).await);
    let (mut to_ann, _) = Raw::attached(&nodes[2], &ann.access_token, None).await;
    let direct = open(&mut to_ann, &bens_name).await;
    Raw::signed_in(&nodes[3], &ben.access_token).await.send_texts(&direct, &["now you may watch my presence"]).await;
    let group = group_on(&nodes, 2, &mut to_ann, ben.user).await;
    let seq_id = to_ann.send_texts(&group, &["who is there?"]).await.seq_ids[0];

    // The node of Ben's account learns from the watch that the node of Ann's account wants his changes.
    let of_ben = proto::AskPresence { users: vec![ben.user] };
    let known: proto::Presences = to_ann.call(Operation::WatchPresence, &of_ben).await.unwrap();
    assert_eq!(known.presences[0].standing, 0);
    let (mut to_ben, _) = Raw::attached(&nodes[3], &ben.access_token, None).await;
    while next_presence(&mut to_ann).await.standing != 2 {}

    let typing = proto::Typing { conversation: group.clone(), user: 0 };
    let told = type_until_told(&mut to_ben, &mut to_ann, &typing).await;
    assert_eq!((told.conversation, told.user), (group.clone(), ben.user));

    // The group's node needs Ben's block list from another node before it passes the receipt on.
    let moves = vec![proto::CursorMove { conversation: group, seq_id }];
    to_ben.call::<proto::CursorsReply>(Operation::Read, &proto::Cursors { moves }).await.unwrap();
    let is_bens = |receipt: &proto::Receipt| receipt.user == ben.user;
    while !next_push::<proto::Receipts>(&mut to_ann, Operation::Receipts).await.receipts.iter().any(is_bens) {}

    let mut other_device = Raw::signed_in(&nodes[0], &ben.access_token).await;
    wait_for("Ben's attached device to be listed", async || {
        let list = other_device.call::<proto::DeviceList>(Operation::ListDevices, &proto::ListDevices::default()).await;
        list.is_ok_and(|list| list.devices.iter().any(|device| !device.this_one))
    })
    .await;
    let others = proto::CloseDevices { others: true, ..Default::default() };
    assert_eq!(other_device.call::<proto::ClosedDevices>(Operation::CloseDevices, &others).await.unwrap().closed, 1);
    assert!(to_ben.closing().await.is_some());
    drop(other_device);
    while next_presence(&mut to_ann).await.standing != 0 {}
    join_all(nodes.into_iter().map(Node::drain)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_device_is_in_the_first_list_that_it_asks_for() {
    let dir = tempfile::tempdir().unwrap();
    let (nodes, _ports) = start_cluster(dir.path(), 4, Some(1)).await;
    let (_, ann) = user_on(&nodes, 0).await;
    for round in 0..30 {
        let mut device = Raw::connect(&nodes[1 + round % 3]).await;
        device.hello(proto::Hello { attach: true, ..hello(&ann.access_token) }).await;
        let list: proto::DeviceList =
            device.call(Operation::ListDevices, &proto::ListDevices::default()).await.unwrap();
        assert!(list.devices.iter().any(|device| device.this_one), "round {round}: {list:?}");
    }
    join_all(nodes.into_iter().map(Node::drain)).await;
}
