//! Watches of rooms, on a node and through a standalone gateway.

use std::net::SocketAddr;

use bytes::Bytes;
use fanout::Code;
use gateway::auth::AdminKey;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use prost::Message;
use sequencer::{Clock, SystemClock};
use serde_json::json;
use skein_test_support::reserve_port;
use tokio::net::TcpStream;

use crate::raw::http::post;
use crate::raw::{Raw, create_group, hello, new_id, register, start_with, texts};
use crate::standalone_gateway::{gateway_with, node};

const USERS: u32 = 2;
const ANYONE: u32 = 3;

/// What a viewer has received.
#[derive(Default)]
struct Seen {
    records: Vec<proto::Record>,
    skipped: u64,
    upto: u64,
    ended: Option<Code>,
}

impl Raw {
    /// A guest's connection, if the token is empty.
    async fn greeted(server: SocketAddr, token: &str) -> Raw {
        let mut raw = Raw::over(TcpStream::connect(server).await.unwrap());
        raw.hello(hello(token)).await;
        raw
    }

    async fn set_watching(&mut self, room: &Bytes, watching: u32) -> u64 {
        let set = Some(proto::GroupSet { watching: Some(watching), watchers_post: Some(true), ..Default::default() });
        let request = proto::SetGroup { conversation: room.clone(), set, request_id: new_id() };
        self.call::<proto::GroupReply>(Operation::SetGroup, &request).await.unwrap().seq_id
    }

    async fn new_room(&mut self, watching: u32, members: &[u64]) -> Bytes {
        let room = create_group(self, "live", members).await;
        self.send_texts(&room, &["before the opening"]).await;
        self.set_watching(&room, watching).await;
        room
    }

    async fn watch(&mut self, room: &Bytes, after_seq: u64) -> Result<proto::Watched, Code> {
        let request = proto::WatchGroup { conversation: room.clone(), after_seq, ..Default::default() };
        self.call(Operation::WatchGroup, &request).await.map_err(|error| code_of(&error))
    }

    /// Takes pushes until they reach the record `seq`, or the watch ends.
    async fn watch_until(&mut self, seq: u64) -> Seen {
        let mut seen = Seen::default();
        while seen.upto < seq && seen.ended.is_none() {
            let push = self.push().await;
            assert_eq!(push.header.operation, Operation::Watched.number());
            let watched = proto::Watched::decode(push.body).unwrap();
            assert!(watched.records.iter().all(|record| watched.senders.iter().any(|one| one.user == record.sender)));
            assert!(watched.records.first().is_none_or(|first| first.seq_id > seen.upto));
            seen.records.extend(watched.records);
            (seen.skipped, seen.upto) = (seen.skipped + watched.skipped, watched.upto_seq);
            seen.ended = watched.ended.as_ref().map(code_of);
        }
        seen
    }
}

fn code_of(error: &proto::Error) -> Code {
    Code::from_number(error.code).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ban_or_the_closing_of_a_room_ends_a_watch_at_its_record() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.abuse.guests = true).await;
    let (ada, ben, cam) = (register(&node, "ada").await, register(&node, "ben").await, register(&node, "cam").await);
    let connect = async |token: &str| Raw::greeted(node.client_addr(), token).await;
    let (mut owner, mut guest) = (connect(&ada.access_token).await, connect("").await);
    let (mut stays, mut banned) = (connect(&ben.access_token).await, connect(&cam.access_token).await);
    let room = owner.new_room(ANYONE, &[cam.user]).await;
    for viewer in [&mut stays, &mut banned, &mut guest] {
        assert_eq!(texts(&viewer.watch(&room, 0).await.unwrap().records), [""; 0]);
    }

    let spam = banned.send_texts(&room, &["spam"]).await.seq_ids[0];
    let ban = proto::BanUsers {
        conversation: room.clone(),
        users: vec![cam.user],
        request_id: new_id(),
        ..Default::default()
    };
    owner.call::<proto::BanReply>(Operation::BanUsers, &ban).await.unwrap();
    owner.send_texts(&room, &["goodbye, guests"]).await;
    owner.set_watching(&room, USERS).await;
    stays.send_texts(&room, &["goodbye, users"]).await;
    owner.set_watching(&room, 1).await;
    owner.send_texts(&room, &["for members"]).await;
    for (viewer, count) in [(&mut stays, 3), (&mut guest, 2)] {
        let seen = viewer.watch_until(u64::MAX).await;
        assert_eq!(texts(&seen.records), ["spam", "goodbye, guests", "goodbye, users"][..count]);
        assert_eq!(seen.ended, Some(Code::NoSuchConversation));
    }
    let seen = banned.watch_until(u64::MAX).await;
    assert_eq!((texts(&seen.records), seen.ended), (vec!["spam".into()], Some(Code::Banned)));
    assert!(seen.records.last().unwrap().membership.is_some());

    owner.set_watching(&room, USERS).await;
    let edit =
        proto::EditMessage { conversation: room.clone(), seq_id: spam, request_id: new_id(), ..Default::default() };
    assert_eq!(
        code_of(&banned.call::<proto::EditReply>(Operation::EditMessage, &edit).await.unwrap_err()),
        Code::Banned
    );
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn guests_need_the_operators_consent_and_a_connection_has_few_watches() {
    let (dir, listen) = (tempfile::tempdir().unwrap(), reserve_port());
    let core = node(dir.path(), listen).await;
    let gateway = gateway_with(vec![listen], |config| config.abuse.guests = true).await;
    let refused = Raw::connect(&core).await.call::<proto::HelloReply>(Operation::Hello, &hello("")).await;
    assert_eq!(code_of(&refused.unwrap_err()), Code::Unauthenticated);
    let mut owner = Raw::signed_in(&core, &register(&core, "ada").await.access_token).await;
    let mut guest = Raw::greeted(gateway.client_addr(), "").await;
    let for_users = owner.new_room(USERS, &[]).await;
    assert_eq!(guest.watch(&for_users, 0).await, Err(Code::NoSuchConversation));

    let mut rooms = Vec::new();
    for count in 1..=21 {
        rooms.push(owner.new_room(ANYONE, &[]).await);
        assert_eq!(guest.watch(&rooms[count - 1], 0).await.err(), (count > 20).then_some(Code::LimitReached));
    }
    let unwatch = proto::UnwatchGroup { conversation: rooms[0].clone() };
    guest.call::<proto::UnwatchReply>(Operation::UnwatchGroup, &unwatch).await.unwrap();
    guest.watch(&rooms[20], 0).await.unwrap();
    owner.send_texts(&rooms[0], &["unwatched"]).await;
    let seq = owner.send_texts(&rooms[20], &["watched"]).await.seq_ids[0];
    assert_eq!(texts(&guest.watch_until(seq).await.records), ["watched"]);

    let change = proto::ChangeSettings { set: vec!["abuse.guests=false".into()], ..Default::default() };
    let admin = AdminKey::load(&core.admin_key_file()).unwrap().token(SystemClock.now());
    Raw::signed_in(&core, &admin).await.call::<proto::SettingList>(Operation::ChangeSettings, &change).await.unwrap();
    assert_eq!(guest.watch_until(u64::MAX).await.ended, Some(Code::Forbidden));
    assert_eq!(guest.watch(&rooms[0], 0).await, Err(Code::Forbidden));
    gateway.drain().await;
    core.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_outlasts_its_core_and_accounts_for_every_record_of_a_fast_room() {
    let (dir, listen) = (tempfile::tempdir().unwrap(), reserve_port());
    let core = node(dir.path(), listen).await;
    let gateway = gateway_with(vec![listen], |config| config.abuse.watch_records = "5/1h".parse().unwrap()).await;
    let (ada, ben) = (register(&core, "ada").await, register(&core, "ben").await);
    let connect = async |token: &str| Raw::greeted(gateway.client_addr(), token).await;
    let (mut owner, mut writer) = (connect(&ada.access_token).await, connect(&ben.access_token).await);
    let (mut first, mut viewer) = (connect(&ben.access_token).await, connect(&ben.access_token).await);
    let room = owner.new_room(USERS, &[]).await;
    first.watch(&room, 0).await.unwrap();
    let opened = viewer.watch(&room, 0).await.unwrap().upto_seq;
    drop(first);
    core.drain().await;
    let core = node(dir.path(), listen).await;

    writer.send_texts(&room, &["flood"; 100]).await;
    owner.send_texts(&room, &["a notice"]).await;
    let last = *writer.send_texts(&room, &[&["flood"; 99][..], &["newest"]].concat()).await.seq_ids.last().unwrap();
    let seen = viewer.watch_until(last).await;
    assert_eq!((seen.records.len() as u64 + seen.skipped, seen.ended), (last - opened, None));
    let shown = texts(&seen.records);
    assert!(
        seen.skipped >= 190 && shown.contains(&"a notice".into()) && shown.ends_with(&["newest".into()]),
        "{shown:?}"
    );

    writer.send_texts(&room, &["missed"]).await;
    let resumed = connect(&ben.access_token).await.watch(&room, last).await.unwrap();
    assert_eq!((texts(&resumed.records), resumed.restarted), (vec!["missed".into()], false));
    gateway.drain().await;
    core.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_reads_and_writes_a_room_only_as_a_member() {
    let (dir, listen) = (tempfile::tempdir().unwrap(), reserve_port());
    let core = node(dir.path(), listen).await;
    let (gateway, token) = (gateway_with(vec![listen], |_| {}).await, register(&core, "ada").await.access_token);
    let bot = post(&core, "bot.create", &token, json!({"name": "helper"})).await.json["user"].take();
    let key =
        post(&core, "bot.key", &token, json!({"bot": bot, "scopes": ["read", "send", "groups"]})).await.json["api_key"]
            .take();
    let login = post(&core, "bot.login", "", json!({"api_key": key})).await.json;
    let mut owner = Raw::signed_in(&core, &token).await;
    for (members, refusals) in [(vec![], vec![Code::NotMember]), (vec![bot.as_str().unwrap().parse().unwrap()], vec![])]
    {
        let (room, is_member) = (owner.new_room(USERS, &members).await, !members.is_empty());
        for server in [core.client_addr(), gateway.client_addr()] {
            let mut connection = Raw::greeted(server, login["access_token"].as_str().unwrap()).await;
            let sent = connection.send_texts(&room, &["beep"]).await;
            let codes = sent.refusals.iter().map(|refusal| code_of(refusal.error.as_ref().unwrap()));
            assert_eq!(Vec::from_iter(codes), refusals);
            assert_eq!(connection.watch(&room, 0).await.err(), refusals.first().copied());
        }

        let leave = proto::LeaveGroup { conversation: room.clone(), request_id: new_id() };
        let mut connection = Raw::greeted(core.client_addr(), login["access_token"].as_str().unwrap()).await;
        assert_eq!(connection.call::<proto::GroupReply>(Operation::LeaveGroup, &leave).await.is_ok(), is_member);
        let seq_id = owner.send_texts(&room, &["for people"]).await.seq_ids[0];
        let all = proto::History { conversation: room.clone(), ..Default::default() };
        let history = connection.call::<proto::HistoryReply>(Operation::History, &all).await.unwrap_or_default();
        assert_eq!(texts(&history.records).pop(), is_member.then(|| "beep".into()));
        let thread = proto::History { thread: seq_id, ..all };
        let refused = connection.call::<proto::HistoryReply>(Operation::History, &thread).await.unwrap_err();
        assert_eq!(code_of(&refused), if is_member { Code::NotMember } else { Code::NoSuchConversation });
        let versions = proto::ListVersions { conversation: room, seq_id, from_seq: 0 };
        let refused = connection.call::<proto::HistoryReply>(Operation::ListVersions, &versions).await.unwrap_err();
        assert_eq!(code_of(&refused), Code::NotMember);
    }
    gateway.drain().await;
    core.drain().await;
}
