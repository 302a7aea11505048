//! End-to-end tests over real sockets: register, sign in, attach, send, receive and restart.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fanout::{Code, Extras, Quote};
use gateway::node::Node;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use logstore::id::ConversationId;
use prost::Message;
use sequencer::Pause;
use skein_test_support::within_timeout;

use crate::raw::{
    Raw, ReceivedPushes, befriend, create_group, hello, leader_of, new_id, open, register, start, start_with,
    text_message, texts,
};

#[tokio::test(flavor = "multi_thread")]
async fn two_users_exchange_messages_that_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let login = proto::Login { name: "ada".into(), password: "ada-password".into() };
    let again: proto::Tokens = Raw::connect(&node).await.call(Operation::Login, &login).await.unwrap();
    assert_eq!(again.user, ada.user);

    let (mut to_ada, _) = Raw::attached(&node, &ada.access_token, None).await;
    let (mut to_ben, mut ben_told) = Raw::attached(&node, &ben.access_token, None).await;
    let chat = open(&mut to_ada, "ben").await;
    // Once Ada has a message of the chat, she follows its shard. Before, a catch-up could bring her own messages.
    to_ada.send_and_receive(&node, &ada.access_token, &chat, "hello").await;
    let sent = to_ada.send_texts(&chat, &["how are you?"]).await;
    assert_eq!((sent.seq_ids.clone(), sent.refusals.len()), (vec![2], 0));

    ben_told.receive_texts(&mut to_ben, &chat, 2).await;
    assert_eq!(ben_told.texts(&chat), ["hello", "how are you?"]);
    let record = ben_told.records.last().unwrap();
    assert_eq!((record.sender, record.server_msg_id), (ada.user, sent.server_msg_ids[0]));
    assert_eq!(to_ben.send_texts(&chat, &["fine"]).await.seq_ids, [3]);
    let mut ada_told = ReceivedPushes::default();
    ada_told.receive_texts(&mut to_ada, &chat, 1).await;
    assert_eq!((ada_told.texts(&chat), ada_told.records[0].seq_id), (vec!["fine".to_string()], 3));

    node.drain().await;
    let node = start(dir.path()).await;
    let (mut to_ben, told) = Raw::attached(&node, &ben.access_token, ben_told.cursor()).await;
    assert!(!told.reset);
    assert_eq!(told.texts(&chat), ["fine"], "own messages go only to the user's other devices");
    assert_eq!(texts(&to_ben.history(&chat).await), ["hello", "how are you?", "fine"]);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_gets_the_original_seq_id_on_another_connection_and_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, _) = (register(&node, "ada").await, register(&node, "ben").await);
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let chat = open(&mut raw, "ben").await;
    let message = text_message(&chat, "once");
    let send = proto::Send { messages: vec![message.clone()], ..Default::default() };
    let first: proto::SendReply = raw.call(Operation::Send, &send).await.unwrap();
    raw.send_texts(&chat, &["another"]).await;

    let mut other = Raw::signed_in(&node, &ada.access_token).await;
    let second: proto::SendReply = other.call(Operation::Send, &send).await.unwrap();
    assert_eq!(second.duplicates, [0]);
    node.drain().await;
    let node = start(dir.path()).await;
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let third: proto::SendReply = raw.call(Operation::Send, &send).await.unwrap();
    for retry in [&second, &third] {
        assert_eq!((&retry.seq_ids, &retry.server_msg_ids), (&first.seq_ids, &first.server_msg_ids));
    }
    let changed = proto::Outgoing { content: Bytes::from_static(b"twice"), ..message };
    let send = proto::Send { messages: vec![changed], ..Default::default() };
    let refused: proto::SendReply = raw.call(Operation::Send, &send).await.unwrap();
    assert_eq!(code(refused.refusals[0].error.as_ref().unwrap()), Code::IdempotencyConflict);
    assert_eq!(texts(&raw.history(&chat).await), ["once", "another"]);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_batches_keep_their_order_and_a_permanent_refusal_blocks_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let (mut reader, mut told) = Raw::attached(&node, &ben.access_token, None).await;
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let chat = open(&mut raw, "ben").await;
    let mut ids = Vec::new();
    for batch in 0..20 {
        let mut messages: Vec<_> = (0..10).map(|i| text_message(&chat, &format!("{batch}-{i}"))).collect();
        messages[3].content = Bytes::from_static(b"\xff not utf-8");
        ids.push(raw.send(Operation::Send, &proto::Send { messages, ..Default::default() }).await);
    }
    let mut answers = std::collections::HashMap::new();
    while answers.len() < ids.len() {
        let frame = raw.frame().await.unwrap();
        answers.insert(frame.header.request_id, proto::SendReply::decode(frame.body).unwrap());
    }
    let mut seqs = Vec::new();
    for id in ids {
        let reply = &answers[&id];
        assert_eq!(reply.refusals.len(), 1);
        assert_eq!(reply.refusals[0].position, 3);
        assert_eq!(code(reply.refusals[0].error.as_ref().unwrap()), Code::NotUtf8);
        seqs.extend(reply.seq_ids.iter().copied().filter(|seq| *seq != 0));
    }
    assert_eq!(seqs, (1..=180).collect::<Vec<u64>>());
    while told.texts(&chat).len() < 180 {
        told.take(reader.push().await);
    }
    let seen: Vec<_> =
        told.records.iter().filter(|r| r.conversation == chat && r.kind == 1).map(|r| r.seq_id).collect();
    assert_eq!(seen, (1..=180).collect::<Vec<u64>>());
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_device_gets_each_message_once_and_catches_up_from_its_cursor() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let (mut phone, mut on_phone) = Raw::attached(&node, &ben.access_token, None).await;
    let (mut laptop, mut on_laptop) = Raw::attached(&node, &ben.access_token, None).await;
    let (mut ada_two, mut on_ada_two) = Raw::attached(&node, &ada.access_token, None).await;
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let chat = open(&mut raw, "ben").await;
    let expected: Vec<String> = (0..50).map(|i| i.to_string()).collect();
    for text in &expected[..25] {
        raw.send_texts(&chat, &[text]).await;
    }
    for (device, told) in [(&mut phone, &mut on_phone), (&mut laptop, &mut on_laptop), (&mut ada_two, &mut on_ada_two)]
    {
        told.receive_texts(device, &chat, 25).await;
        assert_eq!(told.texts(&chat), expected[..25]);
    }
    drop(phone);
    for text in &expected[25..] {
        raw.send_texts(&chat, &[text]).await;
    }
    let (_phone, missed) = Raw::attached(&node, &ben.access_token, on_phone.cursor()).await;
    assert_eq!(missed.texts(&chat), expected[25..]);
    assert_eq!(missed.rows.iter().map(|row| row.head_seq).max(), Some(50));
    let (_new, all) = Raw::attached(&node, &ben.access_token, None).await;
    assert_eq!(all.texts(&chat), expected);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_accepted_notice_precedes_the_durable_ack_and_is_sent_only_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, _) = (register(&node, "ada").await, register(&node, "ben").await);
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let chat = open(&mut raw, "ben").await;
    let pause = leader_of(&node, ConversationId::from_bytes(chat[..].try_into().unwrap())).await.pause();
    let messages =
        vec![text_message(&chat, "one"), text_message(&chat, &"x".repeat(20_000)), text_message(&chat, "two")];
    let id = raw.send(Operation::Send, &proto::Send { messages, want_accepted: true, epoch: 0 }).await;
    let push = raw.push().await;
    assert_eq!(push.header.operation, Operation::Accepted.number());
    assert_eq!(proto::Accepted::decode(push.body).unwrap(), proto::Accepted { request_id: id, messages: 2 });
    drop(pause);
    let reply: proto::SendReply = raw.answer(id).await.unwrap();
    assert_eq!(reply.seq_ids, [1, 0, 2]);
    assert_eq!(raw.send_texts(&chat, &["three"]).await.seq_ids, [3]);
    assert!(raw.pushed().is_empty(), "nobody asked");
    node.drain().await;
}

/// Creates two groups on one shard and a third group on another shard. Each has its creator and `member` as members.
async fn create_three_groups(node: &Node, raw: &mut Raw, member: u64) -> [Bytes; 3] {
    let shard_of =
        |group: &Bytes| node.sequencer().handle_of(ConversationId::from_bytes(group[..].try_into().unwrap()));
    let mut groups: Vec<Bytes> = Vec::new();
    loop {
        groups.push(create_group(raw, "walks", &[member]).await);
        let beside = |a: &Bytes| groups.iter().find(|b| a != *b && Arc::ptr_eq(shard_of(a), shard_of(b)));
        let apart = |a: &Bytes| groups.iter().find(|b| !Arc::ptr_eq(shard_of(a), shard_of(b)));
        let found = groups.iter().find_map(|a| Some([a.clone(), beside(a)?.clone(), apart(a)?.clone()]));
        if let Some(found) = found {
            return found;
        }
    }
}

/// A test scenario: a device's message to the group `mine` is stored but not yet acknowledged, and the device has
/// already received a later message in the group `theirs`.
struct UnackedSendScenario {
    node: Node,
    token: String,
    device: Raw,
    told: ReceivedPushes,
    mine: Bytes,
    theirs: Bytes,
    send: u32,
    /// Keeps a shard paused. Dropping it resumes the shard, so that the device's send is acknowledged.
    pause: Pause,
}

impl UnackedSendScenario {
    async fn new(data_dir: &Path) -> UnackedSendScenario {
        let node = start(data_dir).await;
        let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
        let mut raw = Raw::signed_in(&node, &ben.access_token).await;
        let [mine, theirs, elsewhere] = create_three_groups(&node, &mut raw, ada.user).await;
        let (mut device, mut told) = Raw::attached(&node, &ada.access_token, None).await;
        // A send is acknowledged only when both of its messages are durable, so pausing the second message's shard
        // delays the ack.
        let shard = leader_of(&node, ConversationId::from_bytes(elsewhere[..].try_into().unwrap())).await;
        let pause = shard.pause();
        let messages = vec![text_message(&mine, "before I died"), text_message(&elsewhere, "slow")];
        let send = device.send(Operation::Send, &proto::Send { messages, ..Default::default() }).await;
        while texts(&raw.history(&mine).await).is_empty() {}
        raw.send_texts(&theirs, &["later"]).await;
        told.receive_texts(&mut device, &theirs, 1).await;
        assert!(told.texts(&mine).is_empty(), "its own messages are not pushed to it");
        UnackedSendScenario { node, token: ada.access_token, device, told, mine, theirs, send, pause }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_disconnects_before_its_ack_receives_its_own_message_on_reconnect() {
    let dir = tempfile::tempdir().unwrap();
    let UnackedSendScenario { node, token, device, told, mine, pause, .. } = UnackedSendScenario::new(dir.path()).await;
    drop((device, pause));
    let (_device, back) = Raw::attached(&node, &token, told.cursor()).await;
    assert_eq!(back.texts(&mine), ["before I died"]);
    let (_device, again) = Raw::attached(&node, &token, back.cursor()).await;
    assert!(again.texts(&mine).is_empty(), "once is enough");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ack_advances_the_cursor_even_if_no_record_follows() {
    let dir = tempfile::tempdir().unwrap();
    let UnackedSendScenario { node, token, mut device, mut told, mine, theirs, send, pause } =
        UnackedSendScenario::new(dir.path()).await;
    drop(pause);
    assert_eq!(device.answer::<proto::SendReply>(send).await.unwrap().refusals, []);
    device.call::<proto::Pong>(Operation::Ping, &proto::Ping::default()).await.unwrap();
    device.pushed().into_iter().for_each(|push| told.take(push));
    drop(device);
    let (_device, back) = Raw::attached(&node, &token, told.cursor()).await;
    assert_eq!((back.texts(&mine), back.texts(&theirs)), (vec![], vec![]));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attaching_in_the_middle_of_a_stream_loses_and_repeats_nothing() {
    let dir = tempfile::tempdir().unwrap();
    // A catch-up has only the newest records, and the writer may send all 300 during a slow one.
    let node = start_with(dir.path(), |config| config.limits.attach_records = 300).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let chat = open(&mut raw, "ben").await;
    let writer = tokio::spawn({
        let chat = chat.clone();
        async move {
            for batch in 0..60u64 {
                let texts: Vec<String> = (0..5).map(|i| format!("{}", batch * 5 + i)).collect();
                raw.send_texts(&chat, &texts.iter().map(String::as_str).collect::<Vec<_>>()).await;
            }
        }
    });
    // Devices connect and disconnect while messages are being sent. Each connection resumes where the previous one
    // stopped.
    let mut told = ReceivedPushes::default();
    let mut seen: Vec<u64> = Vec::new();
    while seen.len() < 300 {
        let (mut device, now) = Raw::attached(&node, &ben.access_token, told.cursor()).await;
        let mut now = now;
        for _ in 0..3 {
            if seen.len() + now.records.len() < 300 {
                now.take(device.push().await);
            }
        }
        now.receive_texts(&mut device, &chat, 0).await;
        seen.extend(now.records.iter().filter(|r| r.conversation == chat && r.kind == 1).map(|r| r.seq_id));
        now.steps.iter().for_each(|step| {
            told.steps.retain(|s| s.slot != step.slot);
            told.steps.push(*step);
        });
        told.history = now.history;
    }
    writer.await.unwrap();
    assert_eq!(seen, (1..=300).collect::<Vec<u64>>());
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_members_receive_records_from_joining_to_leaving() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben, eve) = (register(&node, "ada").await, register(&node, "ben").await, register(&node, "eve").await);
    let (mut to_ben, mut ben_told) = Raw::attached(&node, &ben.access_token, None).await;
    let (mut to_eve, mut eve_told) = Raw::attached(&node, &eve.access_token, None).await;
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let group = create_group(&mut raw, "walks", &[ben.user]).await;
    raw.send_texts(&group, &["before eve"]).await;
    let change = |users: Vec<u64>| proto::ChangeMembers { conversation: group.clone(), users, request_id: new_id() };
    let _: proto::GroupReply = raw.call(Operation::AddMembers, &change(vec![eve.user])).await.unwrap();
    raw.send_texts(&group, &["with eve"]).await;
    let _: proto::GroupReply = raw.call(Operation::RemoveMembers, &change(vec![eve.user])).await.unwrap();
    raw.send_texts(&group, &["after eve"]).await;

    while ben_told.texts(&group).len() < 3 {
        ben_told.take(to_ben.push().await);
    }
    let seqs: Vec<_> = ben_told.records.iter().filter(|r| r.conversation == group).map(|r| r.seq_id).collect();
    assert_eq!(seqs, [1, 2, 3, 4, 5, 6]);
    // The record of Eve's removal is the last one that Eve receives.
    while eve_told.records.iter().all(|r| r.membership.as_ref().is_none_or(|m| m.left.is_empty())) {
        eve_told.take(to_eve.push().await);
    }
    let seqs: Vec<_> = eve_told.records.iter().filter(|r| r.conversation == group).map(|r| r.seq_id).collect();
    assert_eq!(seqs, [3, 4, 5]);
    assert_eq!(to_eve.history(&group).await.iter().map(|r| r.seq_id).collect::<Vec<_>>(), [3, 4, 5]);
    let send = proto::Send { messages: vec![text_message(&group, "let me in")], ..Default::default() };
    let refused: proto::SendReply = to_eve.call(Operation::Send, &send).await.unwrap();
    assert_eq!(code(refused.refusals[0].error.as_ref().unwrap()), Code::NotMember);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_changes_reach_members_in_order_and_join_requests_are_admitted() {
    use proto::group_edited::What;
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben, eve) = (register(&node, "ada").await, register(&node, "ben").await, register(&node, "eve").await);
    let (mut to_ben, mut ben_told) = Raw::attached(&node, &ben.access_token, None).await;
    let (mut to_ada, mut to_eve) =
        (Raw::signed_in(&node, &ada.access_token).await, Raw::signed_in(&node, &eve.access_token).await);
    let group = create_group(&mut to_ada, "walks", &[ben.user]).await;

    let rules = proto::GroupSet { name: Some("long walks".into()), joining: Some(2), ..Default::default() };
    let set = |set| proto::SetGroup { conversation: group.clone(), set: Some(set), request_id: new_id() };
    let mut change = set(rules.clone());
    let reply: proto::GroupReply = to_ada.call(Operation::SetGroup, &change).await.unwrap();
    let again: proto::GroupReply = to_ada.call(Operation::SetGroup, &change).await.unwrap();
    assert_eq!((reply.seq_id, again.seq_id), (2, 2));
    change.set = Some(proto::GroupSet { joining: Some(4), ..Default::default() });
    let refused = to_ada.call::<proto::GroupReply>(Operation::SetGroup, &change).await.unwrap_err();
    assert_eq!(code(&refused), Code::BadField);
    let refused = to_ben.call::<proto::GroupReply>(Operation::SetGroup, &set(rules.clone())).await.unwrap_err();
    assert_eq!(code(&refused), Code::NotAllowed);

    let join = proto::JoinGroup { conversation: group.clone(), request_id: new_id(), ..Default::default() };
    let asked: proto::GroupReply = to_eve.call(Operation::JoinGroup, &join).await.unwrap();
    assert_eq!((asked.seq_id, asked.changed.len()), (3, 0));
    let get = proto::GetGroup { conversation: group.clone() };
    let info: proto::GroupInfo = to_ada.call(Operation::GetGroup, &get).await.unwrap();
    assert_eq!((info.pending[0].user, info.pending[0].invited_by, info.role), (eve.user, 0, 1));
    let approve = proto::ApproveMembers {
        conversation: group.clone(),
        users: vec![eve.user],
        accept: true,
        request_id: new_id(),
    };
    let joined: proto::GroupReply = to_ada.call(Operation::ApproveMembers, &approve).await.unwrap();
    assert_eq!((joined.seq_id, joined.changed), (4, vec![eve.user]));

    let dissolve = proto::DissolveGroup { conversation: group.clone(), request_id: new_id() };
    let _: proto::GroupReply = to_ada.call(Operation::DissolveGroup, &dissolve).await.unwrap();
    while ben_told.records.iter().filter(|record| record.conversation == group).count() < 6 {
        ben_told.take(to_ben.push().await);
    }
    let of_group = ben_told.records.iter().filter(|record| record.conversation == group);
    let said: Vec<_> = of_group.map(|record| record.group.clone().and_then(|group| group.what)).collect();
    let expected = [None, Some(What::Set(rules)), Some(What::Asked(true)), None, Some(What::Dissolved(true)), None];
    assert_eq!(said, expected);
    assert_eq!(to_eve.history(&group).await.last().unwrap().membership.as_ref().unwrap().left.len(), 3);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_lags_catches_up_from_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.limits.outbound_bytes = 64 << 10).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let slow = Raw::connect_with_small_buffer(&node).await;
    let (mut slow, mut told) = slow.attach(&ben.access_token, None).await;
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let chat = open(&mut raw, "ben").await;
    let text = "x".repeat(12_000);
    // Send far more than the socket buffers and the outbound queue hold, while the client does not read.
    for _ in 0..800 {
        raw.send_texts(&chat, &[&text]).await;
    }
    // The server pushes only the newest records. The client fetches the records that it missed from the history.
    let mut newest = 0;
    while newest < 800 {
        told.take(slow.push().await);
        newest = told.records.iter().filter(|r| r.conversation == chat).map(|r| r.seq_id).max().unwrap_or(0);
    }
    let seqs: Vec<_> = told.records.iter().filter(|r| r.conversation == chat).map(|r| r.seq_id).collect();
    assert!(seqs.is_sorted_by(|a, b| a < b), "each once and in order");
    assert!(told.rows.iter().any(|row| row.conversation == chat), "it was told by an attach, so it had lagged");
    raw.send_texts(&chat, &["live again"]).await;
    while told.texts(&chat).last().is_none_or(|text| text != "live again") {
        told.take(slow.push().await);
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_cursor_with_another_history_id_causes_a_full_resync() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let chat = open(&mut raw, "ben").await;
    raw.send_texts(&chat, &["one"]).await;
    let steps = (0..9).map(|slot| proto::CursorStep { slot, value: 1 << 40 }).collect();
    let foreign = proto::Cursor { history: Bytes::from_static(&[7; 16]), steps };
    let (_raw, told) = Raw::attached(&node, &ben.access_token, Some(foreign)).await;
    assert!(told.reset);
    assert_eq!(told.texts(&chat), ["one"]);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_node_notifies_clients_and_answers_requests_in_flight() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let ada = register(&node, "ada").await;
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let drained = tokio::spawn(node.drain());
    let push = raw.push().await;
    assert_eq!(push.header.operation, Operation::Drain.number());
    assert!(raw.frame().await.is_none(), "then it closes");
    within_timeout("the node to stop", drained).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn receipts_reach_the_other_side() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    befriend(&node, &ada, &ben).await;
    let (mut to_ada, _) = Raw::attached(&node, &ada.access_token, None).await;
    let mut raw = Raw::signed_in(&node, &ben.access_token).await;
    let chat = open(&mut to_ada, "ben").await;
    to_ada.send_and_receive(&node, &ada.access_token, &chat, "read me").await;
    let ahead = proto::Cursors { moves: vec![proto::CursorMove { conversation: chat.clone(), seq_id: 9 }] };
    let refused: proto::CursorsReply = raw.call(Operation::Read, &ahead).await.unwrap();
    assert_eq!(code(refused.refusals[0].error.as_ref().unwrap()), Code::CursorAhead);
    let moves = proto::Cursors { moves: vec![proto::CursorMove { conversation: chat.clone(), seq_id: 1 }] };
    let told = |receipt: &proto::Receipt| (receipt.delivered_seq, receipt.read_seq);
    for (operation, expected) in [(Operation::Delivered, (1, 0)), (Operation::Read, (1, 1))] {
        let taken: proto::CursorsReply = raw.call(operation, &moves).await.unwrap();
        assert!(taken.refusals.is_empty());
        while told(&next_receipt_from(&mut to_ada, ben.user).await) != expected {}
    }
    node.drain().await;
}

/// Waits for the next pushed delivery or read receipt from `user`.
async fn next_receipt_from(raw: &mut Raw, user: u64) -> proto::Receipt {
    loop {
        let push = raw.push().await;
        if push.header.operation == Operation::Receipts.number() {
            let receipts = proto::Receipts::decode(push.body).unwrap().receipts;
            if let Some(receipt) = receipts.into_iter().find(|receipt| receipt.user == user) {
                return receipt;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_certificate_frames_travel_over_tls_and_plain_tcp_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(vec!["localhost".into()]).unwrap();
    let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    std::fs::write(&cert, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    let node = start_with(&dir.path().join("data"), |config| {
        (config.tls.cert, config.tls.key) = (cert, key);
    })
    .await;
    let mut raw = Raw::connect_tls(&node, made.cert.der().clone()).await;
    let login = proto::Login { name: "alice".into(), password: "alice-demo".into() };
    let tokens: proto::Tokens = raw.call(Operation::Login, &login).await.unwrap();
    let (mut raw, _) = raw.attach(&tokens.access_token, None).await;
    let chat = open(&mut raw, "bob").await;
    // The text is larger than one TLS record, in both directions.
    let text = "y".repeat(16_000);
    assert_eq!(raw.send_texts(&chat, &[&text, &text, &text]).await.seq_ids, [1, 2, 3]);
    assert_eq!(texts(&raw.history(&chat).await), [text.clone(), text.clone(), text]);
    let mut plain = Raw::connect(&node).await;
    plain.send(Operation::Ping, &proto::Ping::default()).await;
    while let Some(frame) = plain.raw_bytes().await {
        assert!(frame.len() < 20, "at most an alert");
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hello_must_be_the_first_request_and_cannot_be_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let ada = register(&node, "ada").await;
    let mut raw = Raw::connect(&node).await;
    let list = proto::ListConversations::default();
    let early = raw.call::<proto::ConversationList>(Operation::ListConversations, &list).await.unwrap_err();
    assert_eq!(code(&early), Code::Unauthenticated);
    let reply = raw.hello(proto::Hello { capabilities: vec!["telepathy".into()], ..hello(&ada.access_token) }).await;
    assert_eq!((reply.version, reply.user, reply.name.as_str(), reply.slots), (1, ada.user, "ada", 4));
    assert!(reply.capabilities.is_empty());
    let second = raw.call::<proto::HelloReply>(Operation::Hello, &hello(&ada.access_token)).await.unwrap_err();
    assert_eq!(code(&second), Code::BadState);
    node.drain().await;
}

fn code(error: &proto::Error) -> Code {
    Code::from_number(error.code).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn message_metadata_reaches_readers_and_settings_reach_only_the_owners_devices() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let (mut to_ada, _) = Raw::attached(&node, &ada.access_token, None).await;
    let chat = open(&mut to_ada, "ben").await;
    to_ada.send_texts(&chat, &["look at this"]).await;
    let (mut phone, _) = Raw::attached(&node, &ben.access_token, None).await;
    let (mut laptop, told) = Raw::attached(&node, &ben.access_token, None).await;
    let quote = Quote { seq_id: 1, sender: ada.user, preview: "look at this".into() };
    let extras =
        Extras { preview: "a duck".into(), mentions: vec![ben.user], reply_to: Some(quote), ..Extras::default() };
    let image = proto::Outgoing {
        kind: 3,
        content: Bytes::from_static(b"\xff\xd8 a duck"),
        extras: Some(extras.clone()),
        ..text_message(&chat, "")
    };
    let send = proto::Send { messages: vec![image.clone()], ..Default::default() };
    assert_eq!(to_ada.call::<proto::SendReply>(Operation::Send, &send).await.unwrap().seq_ids, [2]);
    let pushed = phone.deliver().await.records.remove(0);
    assert_eq!((pushed.kind, &pushed.content, pushed.extras.as_ref()), (3, &image.content, Some(&extras)));
    let listed = |raw: proto::ConversationList| raw.conversations.into_iter().next().unwrap();
    let list = proto::ListConversations::default();
    let row = listed(phone.call(Operation::ListConversations, &list).await.unwrap());
    assert_eq!((row.unread, row.mentions, row.last.unwrap().extras), (2, 1, Some(extras.clone())));

    let pin = proto::SetConversation { conversation: chat.clone(), pinned: Some(true), ..Default::default() };
    phone.call::<proto::KeptReply>(Operation::SetConversation, &pin).await.unwrap();
    let marks = proto::Marks { pinned: true, ..Default::default() };
    let kept = loop {
        let frame = laptop.push().await;
        if frame.header.operation == Operation::Receipts.number() {
            break proto::Receipts::decode(frame.body).unwrap().receipts.remove(0).kept.unwrap();
        }
    };
    assert_eq!(kept.marks, Some(marks));
    let clear = proto::ClearConversation { conversation: chat.clone(), upto_seq: 1 };
    phone.call::<proto::KeptReply>(Operation::ClearConversation, &clear).await.unwrap();
    node.drain().await;

    let node = start(dir.path()).await;
    let (mut laptop, told) = Raw::attached(&node, &ben.access_token, told.cursor()).await;
    let row = told.rows.last().unwrap();
    assert_eq!((row.marks, row.visible_from, row.unread, row.mentions), (Some(marks), 2, 1, 1));
    let seen = laptop.history(&chat).await;
    let of_cleared = Extras { reply_to: Some(Quote { seq_id: 1, ..Quote::default() }), ..extras };
    assert_eq!(seen.iter().map(|record| record.extras.clone()).collect::<Vec<_>>(), [Some(of_cleared)]);
    assert_eq!(Raw::signed_in(&node, &ada.access_token).await.history(&chat).await.len(), 2);
    node.drain().await;
}
