//! Tests presence, typing indicators, devices, read counts, and how a client chooses the conversations whose messages
//! it receives in full.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fanout::{Code, Extras, Limits, Quote};
use gateway::client::{Session, SessionOptions};
use gateway::node::Node;
use gateway::wire::frame::FLAG_ERROR;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use prost::Message;
use skein_test_support::wait_for;

use crate::placed_presence::type_until_told;
use crate::raw::{Raw, befriend, create_group, hello, new_id, open, register, start_with, text_message, texts};

async fn start(dir: &Path) -> Node {
    start_with_limits(dir, |_| {}).await
}

async fn start_with_limits(dir: &Path, change: impl FnOnce(&mut Limits)) -> Node {
    start_with(dir, |config| change(&mut config.limits)).await
}

/// Waits for the next server push of type `operation`, skipping pushes of other types.
pub async fn next_push<T: Message + Default>(raw: &mut Raw, operation: Operation) -> T {
    loop {
        let frame = raw.push().await;
        if frame.header.operation == operation.number() {
            return T::decode(frame.body).unwrap();
        }
    }
}

fn code<T>(answer: Result<T, proto::Error>) -> Option<Code> {
    answer.err().and_then(|error| Code::from_number(error.code))
}

#[tokio::test(flavor = "multi_thread")]
async fn acquaintances_see_presence_and_typing_and_strangers_do_not() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben, eve) = (register(&node, "ada").await, register(&node, "ben").await, register(&node, "eve").await);
    let (mut to_ada, _) = Raw::attached(&node, &ada.access_token, None).await;
    let chat = open(&mut to_ada, "ben").await;

    let of = |user: u64| proto::AskPresence { users: vec![user] };
    let unwritten = to_ada.call::<proto::Presences>(Operation::WatchPresence, &of(ben.user)).await;
    assert_eq!(code(unwritten), Some(Code::NotAllowed), "opening a 1:1 grants nothing");
    to_ada.send_and_receive(&node, &ada.access_token, &chat, "hello").await;
    let (mut to_ben, _) = Raw::attached(&node, &ben.access_token, None).await;
    wait_for("Ben to be online", async || {
        let own: proto::Presences = to_ben.call(Operation::AskPresence, &of(ben.user)).await.unwrap();
        own.presences[0].standing == 2
    })
    .await;
    let known: proto::Presences = to_ada.call(Operation::WatchPresence, &of(ben.user)).await.unwrap();
    assert_eq!((known.presences[0].standing, known.presences[0].last_seen_ms), (0, 0), "nor does writing to it");
    to_ben.send_and_receive(&node, &ben.access_token, &chat, "hello to you").await;
    let known: proto::Presences = to_ada.call(Operation::AskPresence, &of(ben.user)).await.unwrap();
    assert_eq!(known.presences[0].standing, 2);
    assert_eq!(
        code(to_ada.call::<proto::Presences>(Operation::AskPresence, &of(eve.user)).await),
        Some(Code::NotAllowed)
    );
    let fay = register(&node, "fay").await;
    let mut to_fay = Raw::signed_in(&node, &fay.access_token).await;
    for (raw, user) in [(&mut to_ada, fay.user), (&mut to_fay, ada.user)] {
        let ask = proto::AskFriend { user, greeting: String::new() };
        raw.call::<proto::Contact>(Operation::AskFriend, &ask).await.unwrap();
    }
    let known: proto::Presences = to_fay.call(Operation::AskPresence, &of(ada.user)).await.unwrap();
    assert_eq!(known.presences[0].standing, 2, "friends need not have written to each other");

    let standing = async |raw: &mut Raw| next_push::<proto::Presences>(raw, Operation::PresenceHint).await.presences[0];
    to_ben
        .call::<proto::SetPresenceReply>(Operation::SetPresence, &proto::SetPresence { background: true })
        .await
        .unwrap();
    while standing(&mut to_ada).await.standing != 1 {}

    let typing = proto::Typing { conversation: chat.clone(), user: 0 };
    to_ben.call::<proto::TypingReply>(Operation::Typing, &typing).await.unwrap();
    let told = type_until_told(&mut to_ben, &mut to_ada, &typing).await;
    assert_eq!((told.conversation, told.user), (chat, ben.user));
    let mut to_eve = Raw::signed_in(&node, &eve.access_token).await;
    assert_eq!(code(to_eve.call::<proto::TypingReply>(Operation::Typing, &typing).await), Some(Code::NotMember));

    drop(to_ben);
    let mut last = standing(&mut to_ada).await;
    while last.standing != 0 {
        last = standing(&mut to_ada).await;
    }
    assert!(last.last_seen_ms > 0);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_seen_time_outlasts_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    befriend(&node, &ada, &ben).await;
    let of_ben = async |node: &Node| {
        let (mut raw, ask) =
            (Raw::signed_in(node, &ada.access_token).await, proto::AskPresence { users: vec![ben.user] });
        raw.call::<proto::Presences>(Operation::AskPresence, &ask).await.unwrap().presences[0]
    };
    let (to_ben, _) = Raw::attached(&node, &ben.access_token, None).await;
    wait_for("Ben to be online", async || of_ben(&node).await.standing != 0).await;
    drop(to_ben);
    let before =
        wait_for("Ben to be offline", async || Some(of_ben(&node).await).filter(|ben| ben.standing == 0)).await;
    assert!(before.last_seen_ms > 0);
    node.drain().await;

    let node = start(dir.path()).await;
    assert_eq!(of_ben(&node).await, before);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn users_choose_who_sees_their_presence() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let (mut to_ada, _) = Raw::attached(&node, &ada.access_token, None).await;
    let (mut to_ben, _) = Raw::attached(&node, &ben.access_token, None).await;
    let chat = open(&mut to_ada, "ben").await;
    to_ben.send_texts(&chat, &["hello"]).await;
    let seen = async |raw: &mut Raw| {
        let ask = proto::AskPresence { users: vec![ben.user] };
        raw.call::<proto::Presences>(Operation::AskPresence, &ask).await.unwrap().presences[0].standing
    };
    let set = async |raw: &mut Raw, who: u32, presence: u32| {
        let policy = proto::FriendPolicy { who, presence };
        let holds: proto::FriendPolicy = raw.call(Operation::SetPolicy, &policy).await.unwrap();
        (holds.who, holds.presence)
    };
    assert_eq!((set(&mut to_ben, 0, 0).await, seen(&mut to_ada).await), ((1, 1), 2));
    assert_eq!((set(&mut to_ben, 0, 3).await, seen(&mut to_ada).await), ((1, 3), 0));
    assert_eq!((set(&mut to_ben, 3, 2).await, seen(&mut to_ada).await), ((3, 2), 0), "they are no friends");
    for (raw, user) in [(&mut to_ada, ben.user), (&mut to_ben, ada.user)] {
        let ask = proto::AskFriend { user, greeting: String::new() };
        raw.call::<proto::Contact>(Operation::AskFriend, &ask).await.unwrap();
    }
    assert_eq!(seen(&mut to_ada).await, 2, "friends see it, whether or not they may write");
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_can_list_and_close_each_other_with_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_limits(dir.path(), |limits| limits.class_devices = 1).await;
    let ada = register(&node, "ada").await;
    let device = async |name: &str, device_class: u32| {
        let mut raw = Raw::connect(&node).await;
        let hello = proto::Hello { device: name.into(), device_class, attach: true, ..hello(&ada.access_token) };
        raw.hello(hello).await;
        raw
    };
    let (mut phone, mut desk) = (device("phone", 1).await, device("desk", 3).await);
    let list = async |raw: &mut Raw| -> Vec<(String, bool)> {
        let listed: proto::DeviceList = raw.call(Operation::ListDevices, &proto::ListDevices::default()).await.unwrap();
        listed.devices.into_iter().map(|device| (device.name, device.this_one)).collect()
    };
    assert_eq!(list(&mut desk).await, [("phone".to_string(), false), ("desk".to_string(), true)]);

    let mut newer = device("new phone", 1).await;
    let why = phone.closing().await.unwrap();
    assert_eq!(Code::from_number(why.code), Some(Code::LimitReached), "{}", why.message);
    let others = proto::CloseDevices { others: true, ..Default::default() };
    let closed: proto::ClosedDevices = newer.call(Operation::CloseDevices, &others).await.unwrap();
    assert_eq!(closed.closed, 1);
    assert_eq!(desk.closing().await.and_then(|why| Code::from_number(why.code)), Some(Code::SessionOver));
    assert_eq!(list(&mut newer).await, [("new phone".to_string(), true)]);

    let of_another = proto::ListDevices { user: ada.user + 1 };
    assert_eq!(code(newer.call::<proto::DeviceList>(Operation::ListDevices, &of_another).await), Some(Code::Forbidden));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_evicted_by_a_newer_one_gets_the_reason_and_does_not_reconnect() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_limits(dir.path(), |limits| limits.user_devices = 1).await;
    let ada = register(&node, "ada").await;
    let server = node.client_addr().to_string();
    let device = async |name: &str| {
        let options = SessionOptions { device: name.into(), ..SessionOptions::default() };
        Session::start(&server, options, Arc::new(ada.access_token.clone())).await.unwrap()
    };
    let (mut phone, desk) = (device("phone").await, device("desk").await);
    let why = loop {
        if let Err(why) = phone.next().await {
            break why;
        }
    };
    assert_eq!(why.code(), Some(Code::LimitReached), "{why}");
    desk.sender().connection().await.unwrap().ping().await.unwrap();
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_readers_of_a_message_are_counted_and_listed_for_those_who_see_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben, eve) = (register(&node, "ada").await, register(&node, "ben").await, register(&node, "eve").await);
    let (mut to_ada, _) = Raw::attached(&node, &ada.access_token, None).await;
    let chat = create_group(&mut to_ada, "g", &[ben.user, eve.user]).await;
    let seq_id = to_ada.send_and_receive(&node, &ada.access_token, &chat, "who reads this?").await;

    let mut to_ben = Raw::signed_in(&node, &ben.access_token).await;
    let moves = vec![proto::CursorMove { conversation: chat.clone(), seq_id }];
    to_ben.call::<proto::CursorsReply>(Operation::Read, &proto::Cursors { moves }).await.unwrap();
    let ask =
        |without, seq_id| proto::ListReaders { conversation: chat.clone(), seq_id, without, ..Default::default() };
    let readers = async |raw: &mut Raw, without| -> proto::ReaderList {
        raw.call(Operation::ListReaders, &ask(without, seq_id)).await.unwrap()
    };
    let receipts: proto::Receipts = next_push(&mut to_ada, Operation::Receipts).await;
    assert_eq!(receipts.receipts[0].user, ben.user);
    let list = readers(&mut to_ada, false).await;
    assert_eq!((list.members, list.delivered, list.read, list.users), (2, 1, 1, vec![ben.user]));
    assert_eq!(readers(&mut to_ada, true).await.users, [eve.user]);
    assert_eq!(
        code(to_ada.call::<proto::ReaderList>(Operation::ListReaders, &ask(false, 99)).await),
        Some(Code::BadRange)
    );
    let max = register(&node, "max").await;
    let mut to_max = Raw::signed_in(&node, &max.access_token).await;
    let answer = to_max.call::<proto::ReaderList>(Operation::ListReaders, &ask(false, seq_id)).await;
    assert_eq!(code(answer), Some(Code::NoSuchConversation));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_gets_only_the_latest_seq_id_of_passive_conversations() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_limits(dir.path(), |limits| limits.interest_conversations = 1).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let mut to_ben = Raw::signed_in(&node, &ben.access_token).await;
    let looked_at = open(&mut to_ben, "ada").await;
    let noise = create_group(&mut to_ben, "noise", &[ada.user]).await;

    let (mut to_ada, mut told) = Raw::attached(&node, &ada.access_token, None).await;
    let only = |except: Vec<Bytes>| proto::SetInterest { passive: true, except };
    let too_many = to_ada.call::<proto::SetInterestReply>(Operation::SetInterest, &only(vec![noise.clone(); 2])).await;
    assert_eq!(code(too_many), Some(Code::TooMany));
    to_ada.call::<proto::SetInterestReply>(Operation::SetInterest, &only(vec![looked_at.clone()])).await.unwrap();
    assert_eq!(to_ben.send_texts(&noise, &["a", "b", "c"]).await.seq_ids, [2, 3, 4]);
    let heads: proto::Heads = next_push(&mut to_ada, Operation::Heads).await;
    let head = heads.heads.last().unwrap();
    assert_eq!((&head.conversation, head.seq_id, head.ordinal, head.mentioned), (&noise, 4, 3, false));
    to_ben.send_texts(&looked_at, &["hello"]).await;
    told.take(to_ada.push().await);
    while told.texts(&looked_at).is_empty() {
        told.take(to_ada.push().await);
    }
    assert!(told.texts(&noise).is_empty());
    assert_eq!(texts(&to_ada.history(&noise).await), ["a", "b", "c"]);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mentions_and_replies_are_delivered_even_in_passive_conversations() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let mut to_ben = Raw::signed_in(&node, &ben.access_token).await;
    let noise = create_group(&mut to_ben, "noise", &[ada.user]).await;
    let nowhere = Some(proto::SetInterest { passive: true, except: Vec::new() });
    let looks = proto::Hello { attach: true, bodies: true, interest: nowhere, ..hello(&ada.access_token) };
    let attached = async || Raw::connect(&node).await.attach_as(looks.clone()).await;

    Raw::signed_in(&node, &ada.access_token).await.send_texts(&noise, &["well?"]).await;
    let (mut to_ada, mut told) = attached().await;
    let said = |text: &str, extras: Extras| proto::Outgoing { extras: Some(extras), ..text_message(&noise, text) };
    let quote = Quote { seq_id: 2, ..Quote::default() };
    let messages = vec![
        text_message(&noise, "a"),
        said("ada!", Extras { mentions: vec![ada.user], ..Extras::default() }),
        said("ben!", Extras { mentions: vec![ben.user], ..Extras::default() }),
        said("yes, ada", Extras { reply_to: Some(quote), ..Extras::default() }),
        text_message(&noise, "b"),
    ];
    let sent: proto::SendReply =
        to_ben.call(Operation::Send, &proto::Send { messages, ..Default::default() }).await.unwrap();
    assert_eq!(sent.seq_ids, [3, 4, 5, 6, 7]);
    let mut head = proto::Head::default();
    while head.seq_id < 7 {
        let frame = to_ada.push().await;
        if frame.header.operation != Operation::Heads.number() {
            told.take(frame);
            continue;
        }
        let heads = proto::Heads::decode(frame.body).unwrap().heads;
        for next in heads.into_iter().filter(|next| next.conversation == noise) {
            head = proto::Head { mentioned: head.mentioned || next.mentioned, ..next };
        }
    }
    assert_eq!((head.ordinal, head.mentioned), (6, true));
    assert_eq!(told.texts(&noise), ["ada!", "yes, ada"]);

    let (_, missed) = attached().await;
    assert_eq!(missed.texts(&noise), ["ada!", "yes, ada"], "also who was away");
    let row = missed.rows.iter().find(|row| row.conversation == noise).unwrap();
    assert_eq!((row.unread, row.mentions), (5, 1));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_users_mentions_and_replies_do_not_flag_the_conversation() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben, eve) = (register(&node, "ada").await, register(&node, "ben").await, register(&node, "eve").await);
    let mut to_ben = Raw::signed_in(&node, &ben.access_token).await;
    let noise = create_group(&mut to_ben, "noise", &[ada.user, eve.user]).await;
    Raw::signed_in(&node, &ada.access_token).await.send_texts(&noise, &["well?"]).await;
    let passive = async |token: &str| {
        let interest = Some(proto::SetInterest { passive: true, except: Vec::new() });
        Raw::connect(&node).await.attach_as(proto::Hello { attach: true, interest, ..hello(token) }).await.0
    };
    let (mut to_ada, mut to_eve) = (passive(&ada.access_token).await, passive(&eve.access_token).await);
    to_ada.call::<proto::Contact>(Operation::Block, &proto::OfUser { user: ben.user }).await.unwrap();

    let quote = Quote { seq_id: 2, ..Quote::default() };
    let extras = [
        Extras { mentions: vec![ada.user, eve.user], ..Extras::default() },
        Extras { mentions_all: true, ..Extras::default() },
        Extras { reply_to: Some(quote), ..Extras::default() },
    ];
    let messages = extras.map(|extras| proto::Outgoing { extras: Some(extras), ..text_message(&noise, "you") }).into();
    let sent: proto::SendReply =
        to_ben.call(Operation::Send, &proto::Send { messages, ..Default::default() }).await.unwrap();
    assert_eq!(sent.seq_ids, [3, 4, 5]);
    for (raw, expected) in [(&mut to_ada, false), (&mut to_eve, true)] {
        let (mut seq_id, mut mentioned) = (0, false);
        while seq_id < 5 {
            let heads = next_push::<proto::Heads>(raw, Operation::Heads).await.heads;
            for head in heads.into_iter().filter(|head| head.conversation == noise) {
                (seq_id, mentioned) = (head.seq_id, mentioned || head.mentioned);
            }
        }
        assert_eq!(mentioned, expected);
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limited_conversation_refuses_for_a_second_and_others_continue() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_limits(dir.path(), |limits| limits.conversation_messages = 3).await;
    let (ada, _, _) = (register(&node, "ada").await, register(&node, "ben").await, register(&node, "eve").await);
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let (loud, quiet) = (open(&mut raw, "ben").await, open(&mut raw, "eve").await);
    let seq_id = raw.send_texts(&loud, &["!"]).await.seq_ids[0];
    let loud_texts = vec!["!"; 12];
    let reply = raw.send_texts(&loud, &loud_texts).await;
    let why = reply.refusals.last().unwrap().error.as_ref().unwrap();
    assert_eq!(Code::from_number(why.code), Some(Code::RateLimited));
    assert!(why.retry_after_ms > 0);
    assert!(raw.send_texts(&quiet, &["psst"]).await.refusals.is_empty());

    // Edits, reactions and forwards count towards the rate limit too. Send so many at once that the limit cannot admit
    // them all within a few seconds.
    let (conversation, asked) = (loud, 12);
    for n in 0..asked {
        let content = Bytes::from(n.to_string());
        let edit = proto::EditMessage {
            conversation: conversation.clone(),
            seq_id,
            request_id: new_id(),
            content,
            extras: None,
            remove_extra: false,
        };
        raw.send(Operation::EditMessage, &edit).await;
        let forward = proto::ForwardMessages {
            conversation: conversation.clone(),
            seq_ids: vec![seq_id],
            to_conversation: conversation.clone(),
            client_msg_id: new_id(),
            preview: String::new(),
        };
        raw.send(Operation::ForwardMessages, &forward).await;
        let (conversation, reaction) = (conversation.clone(), n.to_string());
        let react = proto::React { conversation, seq_id, request_id: new_id(), reaction, remove: false };
        raw.send(Operation::React, &react).await;
    }
    let mut refused = BTreeMap::new();
    for _ in 0..3 * asked {
        let frame = raw.frame().await.unwrap();
        if frame.header.flags & FLAG_ERROR != 0 {
            refused.insert(frame.header.operation, code(Err::<(), _>(proto::Error::decode(frame.body).unwrap())));
        }
    }
    let expected = [Operation::EditMessage, Operation::ForwardMessages, Operation::React]
        .map(|one| (one.number(), Some(Code::RateLimited)));
    assert_eq!(refused, BTreeMap::from(expected));
    node.drain().await;
}
