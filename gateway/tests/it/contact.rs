//! Tests friends, blocking, user notifications (signals) and sessions over real sockets.

use bytes::{Bytes, BytesMut};
use fanout::Code;
use gateway::node::Node;
use gateway::wire::operation::Operation;
use gateway::wire::{frame, proto};
use logstore::id::{ConversationId, TimeMs, UserId};
use prost::Message;
use sequencer::Command;
use sequencer::state::UserRow;
use skein_test_support::wait_for;

use crate::raw::{Raw, create_group, hello, new_id, open, register, start, start_with, text_message, texts};

fn system_log_id(user: u64) -> Vec<u8> {
    ConversationId::system(UserId(user)).to_bytes().to_vec()
}

fn friend_policy(who: u32) -> proto::FriendPolicy {
    proto::FriendPolicy { who, ..Default::default() }
}

async fn call_expecting_error(raw: &mut Raw, operation: Operation, body: &impl Message) -> Code {
    let answer: Result<proto::AccountReply, proto::Error> = raw.call(operation, body).await;
    Code::from_number(answer.unwrap_err().code).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_friend_request_is_pushed_at_once_and_stays_unread_until_read() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let (mut to_ben, _) = Raw::attached(&node, &ben.access_token, None).await;
    let mut to_ada = Raw::signed_in(&node, &ada.access_token).await;
    let request = proto::AskFriend { user: ben.user, greeting: "it is me".into() };
    let asked: proto::Contact = to_ada.call(Operation::AskFriend, &request).await.unwrap();
    assert_eq!((asked.user, asked.friendship), (ben.user, 1));

    let told = to_ben.deliver().await.records.remove(0);
    assert_eq!((told.conversation.to_vec(), told.kind, told.sender), (system_log_id(ben.user), 140, ada.user));
    let signal = proto::Signal::decode(told.content.clone()).unwrap();
    assert_eq!((signal.news, signal.text.as_str()), (1, "it is me"));
    let mut ben_again = Raw::signed_in(&node, &ben.access_token).await;
    let unread: proto::SignalList =
        ben_again.call(Operation::ListSignals, &proto::ListSignals::default()).await.unwrap();
    assert_eq!((unread.records, unread.open_requests), (vec![told], 1));
    let list = proto::ListConversations::default();
    let list: proto::ConversationList = ben_again.call(Operation::ListConversations, &list).await.unwrap();
    assert_eq!(
        (list.conversations[0].conversation.to_vec(), list.conversations[0].unread),
        (system_log_id(ben.user), 1)
    );

    let of_ada = proto::OfUser { user: ada.user };
    let friend: proto::Contact = ben_again.call(Operation::AcceptFriend, &of_ada).await.unwrap();
    assert_eq!(friend.friendship, 3);
    let answered: proto::SignalList =
        ben_again.call(Operation::ListSignals, &proto::ListSignals::default()).await.unwrap();
    assert_eq!(answered.open_requests, 0, "the request is unread but answered");
    let friends: proto::ContactList =
        to_ada.call(Operation::ListFriends, &proto::ListContacts::default()).await.unwrap();
    assert_eq!((friends.contacts.len(), friends.contacts[0].friendship, friends.whole), (1, 3, true));
    let later = proto::ListContacts { since: friends.as_of, ..Default::default() };
    let later: proto::ContactList = to_ada.call(Operation::ListFriends, &later).await.unwrap();
    assert_eq!((later.contacts, later.whole), (vec![], false));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invitations_and_join_requests_count_as_unread_notifications() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let (mut told, _) = Raw::attached(&node, &ben.access_token, None).await;
    let mut to_ada = Raw::signed_in(&node, &ada.access_token).await;
    let mut to_ben = Raw::signed_in(&node, &ben.access_token).await;
    let walks = create_group(&mut to_ada, "walks", &[]).await;
    let talks = create_group(&mut to_ben, "talks", &[]).await;

    let (conversation, users) = (walks.clone(), vec![ben.user]);
    let invite = proto::ChangeMembers { conversation, users, request_id: new_id() };
    let _: proto::GroupReply = to_ada.call(Operation::Invite, &invite).await.unwrap();
    let set = Some(proto::GroupSet { joining: Some(2), ..Default::default() });
    let set = proto::SetGroup { conversation: talks.clone(), set, request_id: new_id() };
    let _: proto::GroupReply = to_ben.call(Operation::SetGroup, &set).await.unwrap();
    let join = proto::JoinGroup { conversation: talks, request_id: new_id(), ..Default::default() };
    let _: proto::GroupReply = to_ada.call(Operation::JoinGroup, &join).await.unwrap();
    let mut signals = 0;
    while signals < 2 {
        signals += told.deliver().await.records.iter().filter(|record| record.kind == 140).count();
    }
    let list = proto::ListSignals::default();
    let waiting: proto::SignalList = to_ben.call(Operation::ListSignals, &list).await.unwrap();
    assert_eq!((waiting.open_requests, waiting.open_invitations, waiting.open_join_requests), (0, 1, 1));

    let answer = proto::AnswerInvitation { conversation: walks, accept: false, request_id: new_id() };
    let _: proto::GroupReply = to_ben.call(Operation::AnswerInvitation, &answer).await.unwrap();
    let waiting: proto::SignalList = to_ben.call(Operation::ListSignals, &list).await.unwrap();
    assert_eq!((waiting.open_invitations, waiting.open_join_requests), (0, 1));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_applies_once_acknowledged_and_is_indistinguishable_from_a_privacy_policy() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let mut to_ada = Raw::signed_in(&node, &ada.access_token).await;
    let mut to_ben = Raw::signed_in(&node, &ben.access_token).await;
    let chat = open(&mut to_ada, "ben").await;
    let answer_of = |reply: proto::SendReply| reply.refusals.into_iter().next().and_then(|refusal| refusal.error);
    for round in 0..3 {
        assert_eq!(answer_of(to_ben.send_texts(&chat, &["let me in"]).await), None, "round {round}");
        let of_ben = proto::OfUser { user: ben.user };
        let blocked: proto::Contact = to_ada.call(Operation::Block, &of_ben).await.unwrap();
        assert!(blocked.blocked);
        let by_block = answer_of(to_ben.send_texts(&chat, &["and now"]).await).unwrap();
        let _: proto::Contact = to_ada.call(Operation::Unblock, &of_ben).await.unwrap();
        let _: proto::FriendPolicy = to_ada.call(Operation::SetPolicy, &friend_policy(2)).await.unwrap();
        let by_policy = answer_of(to_ben.send_texts(&chat, &["and now"]).await).unwrap();
        assert_eq!((by_block.code, &by_block), (Code::NotAllowed.number(), &by_policy));
        let _: proto::FriendPolicy = to_ada.call(Operation::SetPolicy, &friend_policy(1)).await.unwrap();
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn signing_out_other_sessions_closes_their_connections() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let ada = register(&node, "ada").await;
    let login = proto::Login { name: "ada".into(), password: "ada-password".into() };
    let other: proto::Tokens = Raw::connect(&node).await.call(Operation::Login, &login).await.unwrap();
    let (mut there, _) = Raw::attached(&node, &other.access_token, None).await;
    let mut here = Raw::signed_in(&node, &ada.access_token).await;
    let change = proto::ChangePassword { old: "wrong-password".into(), new: "a-new-password".into(), user: 0 };
    assert_eq!(call_expecting_error(&mut here, Operation::ChangePassword, &change).await, Code::BadCredentials);
    let change = proto::ChangePassword { old: "ada-password".into(), ..change };
    for _ in 0..2 {
        let _: proto::AccountReply = here.call(Operation::ChangePassword, &change).await.unwrap();
    }
    assert_eq!(there.closing().await.unwrap().code, Code::SessionOver.number());
    let open: proto::SessionList = here.call(Operation::ListSessions, &proto::ListSessions {}).await.unwrap();
    assert_eq!(open.sessions.iter().map(|session| session.this).collect::<Vec<_>>(), [true]);
    let refresh = proto::Refresh { refresh_token: other.refresh_token };
    assert_eq!(call_expecting_error(&mut here, Operation::Refresh, &refresh).await, Code::SessionOver);

    let delete = proto::DeleteAccount { password: "a-new-password".into(), erase: true, user: 0 };
    let _: proto::AccountReply = here.call(Operation::DeleteAccount, &delete).await.unwrap();
    let mut stranger = Raw::connect(&node).await;
    let login = proto::Login { name: "ada".into(), password: "a-new-password".into() };
    assert_eq!(call_expecting_error(&mut stranger, Operation::Login, &login).await, Code::BadCredentials);
    let again = proto::Register {
        name: "ada".into(),
        password: "another-person".into(),
        request_id: new_id(),
        invite: String::new(),
    };
    assert_eq!(call_expecting_error(&mut stranger, Operation::Register, &again).await, Code::NameTaken);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_deletion_is_confirmed_before_the_connection_closes() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let ada = register(&node, "ada").await;
    let (mut here, _) = Raw::attached(&node, &ada.access_token, None).await;
    let delete = proto::DeleteAccount { password: "ada-password".into(), erase: true, user: 0 };
    let _: proto::AccountReply = here.call(Operation::DeleteAccount, &delete).await.unwrap();
    assert_eq!(here.closing().await.unwrap().code, Code::SessionOver.number());
    node.drain().await;
}

/// Sends `hello`, a message and a read request in one write. Returns the error code of each request that was refused.
async fn pipelined_error_codes(node: &Node, token: &str, chat: &Bytes) -> [Option<Code>; 3] {
    let send = proto::Send { messages: vec![text_message(chat, "hello")], ..Default::default() };
    let history = proto::History { conversation: chat.clone(), ..Default::default() };
    let mut out = BytesMut::new();
    frame::encode(&mut out, 0, Operation::Hello.number(), 1, &hello(token));
    frame::encode(&mut out, 0, Operation::Send.number(), 2, &send);
    frame::encode(&mut out, 0, Operation::History.number(), 3, &history);
    let mut raw = Raw::connect(node).await;
    raw.write(&out).await;
    let mut refused = [None; 3];
    for _ in 0..3 {
        let frame = raw.frame().await.expect("an answer to each");
        if frame.header.flags & frame::FLAG_ERROR != 0 {
            let error = proto::Error::decode(frame.body).unwrap();
            refused[frame.header.request_id as usize - 1] = Code::from_number(error.code);
        }
    }
    refused
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signed_out_user_is_refused_along_with_pipelined_requests() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let mut to_ada = Raw::signed_in(&node, &ada.access_token).await;
    let chat = open(&mut to_ada, "ben").await;
    assert_eq!(pipelined_error_codes(&node, &ada.access_token, &chat).await, [None; 3]);
    let _: proto::AccountReply = to_ada.call(Operation::SignOut, &proto::SignOut::default()).await.unwrap();
    let refused = [Code::SessionOver, Code::Unauthenticated, Code::Unauthenticated].map(Some);
    assert_eq!(pipelined_error_codes(&node, &ada.access_token, &chat).await, refused);
    assert_eq!(texts(&Raw::signed_in(&node, &ben.access_token).await.history(&chat).await), ["hello"]);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unattached_connection_also_ends_with_its_session() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), check_sessions_every_second).await;
    let ada = register(&node, "ada").await;
    let mut asking = Raw::signed_in(&node, &ada.access_token).await;
    let mut leaving = Raw::signed_in(&node, &ada.access_token).await;
    let _: proto::AccountReply = leaving.call(Operation::SignOut, &proto::SignOut::default()).await.unwrap();
    assert_eq!(ping_until_closed(&mut asking).await, Some(Code::SessionOver));
    node.drain().await;
}

/// A connection checks its timeouts and its session at least once per stall timeout.
fn check_sessions_every_second(config: &mut gateway::config::Config) {
    config.limits.stalled_seconds = 1;
}

/// Pings until the connection closes, and returns the reason. The server checks the session of an active connection as
/// often as that of an idle one.
async fn ping_until_closed(raw: &mut Raw) -> Option<Code> {
    let closing = wait_for("the connection to close", async || {
        raw.send(Operation::Ping, &proto::Ping::default()).await;
        let frame = raw.frame().await.expect("a reason before it closes");
        (frame.header.operation == Operation::Closing.number()).then_some(frame)
    });
    Code::from_number(proto::Error::decode(closing.await.body).unwrap().code)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscribed_connection_closes_when_its_session_is_silently_evicted() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), check_sessions_every_second).await;
    let ada = register(&node, "ada").await;
    let (mut attached, _) = Raw::attached(&node, &ada.access_token, None).await;
    let user = UserId(ada.user);
    let home = node.sequencer().handle_of(ConversationId::system(user));
    // Opening `SESSIONS_MAX` more sessions evicts the oldest session, without writing any record about the eviction.
    for session in 1..=UserRow::SESSIONS_MAX as u64 {
        let (refresh_hash, expires) = ([1; 32], TimeMs(u64::MAX));
        home.execute(Command::OpenSession { user, session, refresh_hash, expires, password: None }).await.unwrap();
    }
    assert_eq!(ping_until_closed(&mut attached).await, Some(Code::SessionOver));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_refused_and_store_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben) = (register(&node, "ada").await, register(&node, "ben").await);
    let mut raw = Raw::signed_in(&node, &ada.access_token).await;
    let (me, nobody) = (proto::OfUser { user: ada.user }, proto::OfUser { user: 77 });
    assert_eq!(call_expecting_error(&mut raw, Operation::Block, &me).await, Code::BadField);
    assert_eq!(call_expecting_error(&mut raw, Operation::Block, &nobody).await, Code::NoSuchUser);
    assert_eq!(
        call_expecting_error(&mut raw, Operation::Block, &proto::OfUser { user: u64::MAX }).await,
        Code::NoSuchUser
    );
    assert_eq!(
        call_expecting_error(&mut raw, Operation::AcceptFriend, &proto::OfUser { user: ben.user }).await,
        Code::NoRequest
    );
    let ask = |user, bytes| proto::AskFriend { user, greeting: "g".repeat(bytes) };
    assert_eq!(call_expecting_error(&mut raw, Operation::AskFriend, &ask(ben.user, 513)).await, Code::TooLong);
    assert_eq!(call_expecting_error(&mut raw, Operation::AskFriend, &ask(77, 1)).await, Code::NoSuchUser);
    let profile = proto::Profile { bio: "b".repeat(8193), ..Default::default() };
    assert_eq!(call_expecting_error(&mut raw, Operation::SetProfile, &profile).await, Code::TooLong);
    assert_eq!(call_expecting_error(&mut raw, Operation::SetPolicy, &friend_policy(4)).await, Code::BadField);
    let disable = proto::DisableAccount { user: ben.user, enable: false };
    assert_eq!(call_expecting_error(&mut raw, Operation::DisableAccount, &disable).await, Code::Forbidden);
    let signal = |user, id: bytes::Bytes, name: &str, content: usize| proto::SendSignal {
        user,
        request_id: id,
        name: name.into(),
        content: vec![7; content].into(),
    };
    for (body, code) in [
        (signal(ben.user, new_id(), "call", 4097), Code::TooLong),
        (signal(ben.user, new_id(), "", 1), Code::BadField),
        (signal(ben.user, new_id(), &"n".repeat(65), 1), Code::TooLong),
        (signal(ben.user, vec![1; 16].into(), "call", 1), Code::BadField),
        (signal(ben.user, vec![1; 15].into(), "call", 1), Code::BadField),
        (signal(77, new_id(), "call", 1), Code::NoSuchUser),
    ] {
        assert_eq!(call_expecting_error(&mut raw, Operation::SendSignal, &body).await, code);
    }
    let signals: proto::HistoryReply = raw.call(Operation::ListSignals, &proto::ListSignals::default()).await.unwrap();
    assert_eq!(signals.records, []);
    let sent = raw.call::<proto::SignalReply>(Operation::SendSignal, &signal(ben.user, new_id(), "call", 4096)).await;
    assert_eq!(sent.unwrap().seq_id, 1);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_and_reactions_reach_members_and_reveal_nothing_to_later_joiners() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (ada, ben, cam) = (register(&node, "ada").await, register(&node, "ben").await, register(&node, "cam").await);
    let mut to_ada = Raw::signed_in(&node, &ada.access_token).await;
    let (mut to_ben, _) = Raw::attached(&node, &ben.access_token, None).await;
    let (mut to_cam, _) = Raw::attached(&node, &cam.access_token, None).await;
    let conversation = create_group(&mut to_ada, "us", &[ben.user]).await;
    assert_eq!(to_ada.send_texts(&conversation, &["frist"]).await.seq_ids, [2]);
    let add = proto::ChangeMembers { conversation: conversation.clone(), users: vec![cam.user], request_id: new_id() };
    let _: proto::GroupReply = to_ada.call(Operation::AddMembers, &add).await.unwrap();
    let edit = proto::EditMessage {
        conversation: conversation.clone(),
        seq_id: 2,
        request_id: new_id(),
        content: "first".into(),
        extras: None,
        remove_extra: false,
    };
    let edited: proto::EditReply = to_ada.call(Operation::EditMessage, &edit).await.unwrap();
    let react = proto::React {
        conversation: conversation.clone(),
        seq_id: 2,
        request_id: new_id(),
        reaction: "👍".into(),
        remove: false,
    };
    let reacted: proto::ReactReply = to_ada.call(Operation::React, &react).await.unwrap();
    assert_eq!((edited.seq_id, reacted.seq_id), (4, 5));
    assert_eq!(call_expecting_error(&mut to_cam, Operation::React, &react).await, Code::BadRange);

    let told = async |raw: &mut Raw| loop {
        for record in raw.deliver().await.records {
            if record.kind == 135 {
                return record;
            }
        }
    };
    let (bens, cams) = (told(&mut to_ben).await, told(&mut to_cam).await);
    assert_eq!((&bens.content[..], bens.edited.unwrap().seq_id, bens.removed), (&b"first"[..], 2, false));
    assert_eq!((&cams.content[..], cams.edited.unwrap().seq_id, cams.removed), (&b""[..], 2, true));
    let read = to_ben.history(&conversation).await;
    let message = read.iter().find(|record| record.seq_id == 2).unwrap();
    let changes = message.changes.as_ref().unwrap();
    assert_eq!((&message.content[..], changes.edits, changes.reactions[0].count), (&b"first"[..], 1, 1));
    let read = to_cam.history(&conversation).await;
    assert!(read.iter().all(|record| record.content.is_empty()), "{read:?}");
    node.drain().await;
}
