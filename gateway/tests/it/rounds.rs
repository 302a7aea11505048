//! Requests that arrive in one read are submitted together, but each is answered as if it had arrived alone.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use fanout::Code;
use gateway::wire::frame::{self, FLAG_ERROR, FLAG_PUSH, Frame};
use gateway::wire::operation::Operation;
use gateway::wire::{convert, proto};
use prost::Message;

use crate::raw::{Raw, create_group, register, start, start_with, text_message, texts};

type Request = (Operation, Vec<u8>);

fn send(epoch: u32, messages: Vec<proto::Outgoing>) -> Request {
    (Operation::Send, proto::Send { epoch, messages, want_accepted: true }.encode_to_vec())
}

fn read(conversation: &Bytes, seq_id: u64) -> Request {
    let moves = vec![proto::CursorMove { conversation: conversation.clone(), seq_id }];
    (Operation::Read, proto::Cursors { moves }.encode_to_vec())
}

fn encode(requests: &[Request]) -> BytesMut {
    let mut out = BytesMut::new();
    for (id, (operation, body)) in (1..).zip(requests) {
        frame::encode_with(&mut out, 0, operation.number(), id, |out| out.extend_from_slice(body));
    }
    out
}

/// Writes all requests at once. Returns the responses in request order, and the count of each `accepted` push.
async fn exchange(raw: &mut Raw, requests: &[Request]) -> (Vec<Frame>, BTreeMap<u32, u32>) {
    raw.write(&encode(requests)).await;
    let (mut responses, mut accepted) = (BTreeMap::new(), BTreeMap::new());
    while responses.len() < requests.len() {
        let frame = raw.frame().await.unwrap();
        if frame.header.flags & FLAG_PUSH == 0 {
            assert!(responses.insert(frame.header.request_id, frame).is_none(), "a request was answered twice");
        } else {
            let push = proto::Accepted::decode(frame.body).unwrap();
            accepted.insert(push.request_id, push.messages);
        }
    }
    (responses.into_values().collect(), accepted)
}

/// The seq_ids in the response to a send, or the code of its first error.
fn outcome(response: &Frame) -> Result<Vec<u64>, Code> {
    if response.header.flags & FLAG_ERROR != 0 {
        return Err(convert::fault(proto::Error::decode(response.body.clone()).unwrap()).code);
    }
    let reply = proto::SendReply::decode(response.body.clone()).unwrap();
    reply.refusals.first().map_or(Ok(reply.seq_ids), |refusal| Err(convert::fault(refusal.error.clone().unwrap()).code))
}

#[tokio::test]
async fn a_bad_request_does_not_affect_its_neighbours() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let mut raw = Raw::signed_in(&node, &register(&node, "ann").await.access_token).await;
    let group = create_group(&mut raw, "group", &[]).await;
    let last = raw.send_texts(&group, &["0"]).await.seq_ids[0];
    let text = |text| text_message(&group, text);
    let retried = send(1, vec![text("1")]);
    let requests = [
        retried.clone(),
        send(1, vec![proto::Outgoing { content: Bytes::from_static(b"\xff"), ..text("") }]),
        (Operation::Send, vec![0x12, 0x7f]),
        retried,
        send(1, vec![text("2")]),
        send(2, vec![text("3")]),
        send(1, vec![text("late")]),
        send(2, vec![text("4"), text("5")]),
    ];

    let (responses, accepted) = exchange(&mut raw, &requests).await;

    let stored = |numbers: &[u64]| Ok(numbers.iter().map(|number| last + number).collect());
    let outcomes: Vec<_> = responses.iter().map(outcome).collect();
    assert_eq!(outcomes[..4], [stored(&[1]), Err(Code::NotUtf8), Err(Code::BadBody), stored(&[1])]);
    assert_eq!(outcomes[4..], [stored(&[2]), stored(&[3]), Err(Code::PredecessorFailed), stored(&[4, 5])]);
    assert_eq!(accepted, [(1, 1), (2, 0), (4, 1), (5, 1), (6, 1), (8, 2)].into());
    assert_eq!(texts(&raw.history(&group).await), ["0", "1", "2", "3", "4", "5"]);
    node.drain().await;
}

#[tokio::test]
async fn order_holds_across_shards_full_batches_receipts_and_the_limit_on_requests_in_flight() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| {
        (config.limits.batch_messages, config.limits.requests_in_flight) = (3, 32);
    })
    .await;
    let mut raw = Raw::signed_in(&node, &register(&node, "ann").await.access_token).await;
    let mut groups = Vec::new();
    for _ in 0..7 {
        let group = create_group(&mut raw, "group", &[]).await;
        groups.push((raw.send_texts(&group, &["first"]).await.seq_ids[0], group));
    }
    let (mut requests, mut expected) = (Vec::new(), Vec::new());
    for number in 0..300 {
        let ((last, group), count) = (&mut groups[number % 7], if number % 41 == 0 { 2 } else { 1 });
        requests.push(send(1, (0..count).map(|_| text_message(group, "text")).collect()));
        requests.extend((number % 5 == 0).then(|| read(group, 1)));
        expected.push(Ok((*last + 1..=*last + count).collect()));
        *last += count;
    }

    let (responses, _) = exchange(&mut raw, &requests).await;

    let (sends, receipts): (Vec<_>, Vec<_>) =
        responses.into_iter().partition(|response| response.header.operation == Operation::Send.number());
    assert_eq!(sends.iter().map(outcome).collect::<Vec<_>>(), expected);
    assert!(receipts.iter().all(|response| response.body.is_empty()));
    node.drain().await;
}

#[tokio::test]
async fn a_conversations_rate_limit_accepts_the_first_of_the_requests_that_arrive_together() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.limits.conversation_messages = 2).await;
    let mut raw = Raw::signed_in(&node, &register(&node, "ann").await.access_token).await;
    let group = create_group(&mut raw, "group", &[]).await;
    let requests: Vec<_> = (0..6).map(|_| send(1, vec![text_message(&group, "text")])).collect();

    let (responses, _) = exchange(&mut raw, &requests).await;

    assert!(responses[..2].iter().all(|response| outcome(response).is_ok()));
    node.drain().await;
}

#[tokio::test]
async fn a_send_is_stored_even_if_a_broken_frame_follows_in_the_same_read() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let token = register(&node, "ann").await.access_token;
    let mut raw = Raw::signed_in(&node, &token).await;
    let group = create_group(&mut raw, "group", &[]).await;
    let (mut other_device, _) = Raw::attached(&node, &token, None).await;

    raw.write(&[&encode(&[send(1, vec![text_message(&group, "last words")])])[..], &[0xff; 12]].concat()).await;

    assert_eq!(convert::fault(raw.closing().await.unwrap()).code, Code::BadFrame);
    while texts(&other_device.deliver().await.records) != ["last words"] {}
    node.drain().await;
}
