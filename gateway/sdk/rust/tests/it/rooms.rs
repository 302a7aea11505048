//! Rooms are watched by users and guests, through slow reading and lost connections.

use std::sync::Arc;

use skein_client::store::Update;
use skein_client::{
    BanOptions, Code, Connection, ConversationId, Event, Extras, Options, Room, RoomBatch, RoomSet, RoomTimeline,
    SeqId, Session, SessionOptions, TimeMs, Watching,
};
use skein_test_support::within_timeout;

use crate::harness::{Device, Server, new_id, new_text, post, texts_of};
use crate::network::BreakingLink;

#[tokio::test(flavor = "multi_thread")]
async fn a_user_and_a_guest_watch_a_room_until_they_are_shut_out() {
    let server = Server::start_with(|config| config.abuse.guests = true).await;
    let (alice, group) = create_room(&server).await;
    assert_eq!(alice.group_with_room(group).await.unwrap().1, RoomSet::new(Some(Watching::Anyone), Some(true)));
    let root = post(&alice, group, &["welcome"]).await;
    let mut bob = server.start_device("bob").await;
    let room = bob.client.open_room(group);
    let guest = Room::open_as_guest(&server.address, Options::default(), group).await.unwrap();
    let first = next(&guest).await;
    assert!(first.restarted && first.settings.watchers_post && first.settings.name == "stage", "{first:?}");
    assert_eq!(texts_of(first.records.clone()), ["welcome"]);
    assert_eq!(guest.post_text("no account").await.unwrap_err().code(), Some(Code::Unauthenticated));
    let astray = room.post(new_text(ConversationId::group(99), "astray"), SeqId(0)).await;
    assert_eq!(astray.unwrap_err().code(), Some(Code::BadField));

    let reply = room.post(new_text(group, "thanks"), root).await.unwrap().seq_id;
    let mut timeline = RoomTimeline::new(2);
    timeline.apply(first);
    read_upto(&guest, reply).await.into_iter().for_each(|batch| timeline.apply(batch));
    bob.client
        .connection()
        .unwrap()
        .edit((group, reply), new_id(), "thank you".into(), Extras::default())
        .await
        .unwrap();
    let recall = alice.recall(group, root, new_id()).await.unwrap();
    read_upto(&guest, recall).await.into_iter().for_each(|batch| timeline.apply(batch));
    let [recalled, edited] = Vec::from_iter(timeline.messages())[..] else { panic!("{timeline:?}") };
    assert!(recalled.record.removed && recalled.sender.as_ref().unwrap().is_admin);
    assert_eq!((edited.record.text(), edited.thread_root), (Some("thank you"), Some(root)));
    assert_eq!(edited.record.extras.reply_to.as_ref().unwrap().preview, "");
    assert_eq!(edited.sender.as_ref().unwrap().name, "bob");

    let chat = alice.open_direct_named("bob").await.unwrap().conversation;
    bob.wait_for_record(chat, post(&alice, chat, &["later"]).await).await;
    assert_eq!((bob.store.conversation(group).unwrap(), bob.store.progress().unwrap().last(group)), (None, SeqId(0)));

    next(&room).await;
    alice.ban_users(group, &[edited.record.sender], &BanOptions::default(), new_id()).await.unwrap();
    assert_eq!(read_to_end(&room).await.1, Some(Code::Banned));
    alice.set_room(group, RoomSet::new(Some(Watching::Users), None), new_id()).await.unwrap();
    let (last, reason) = read_to_end(&guest).await;
    assert_eq!((last.unwrap().settings.watching, reason), (Watching::Users, Some(Code::NoSuchConversation)));
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_room_that_is_not_read_holds_up_nothing_and_loses_no_recall() {
    let server = Server::start().await;
    let (alice, group) = create_room(&server).await;
    let refused = Room::open_as_guest(&server.address, Options::default(), group).await.err().unwrap();
    assert_eq!(refused.to_string(), "unauthenticated: this server admits no guests");
    let token = Arc::new(server.login("bob").await.access_token);
    let sender = Session::start(&server.address, SessionOptions::default(), token).await.unwrap().sender();
    let (slow, quick) = (sender.open_room(group), sender.open_room(group));
    let message = post(&alice, group, &["regretted"]).await;
    tokio::join!(next(&slow), next(&quick));

    let recall = alice.recall(group, message, new_id()).await.unwrap();
    let mut last = recall;
    // Each round is a push of its own, so the connection drops that of the recall. Together they exceed a reply.
    for _ in 0..20 {
        for _ in 0..3 {
            last = quick.post_text("chatter").await.unwrap().seq_id;
        }
        read_upto(&quick, last).await;
    }
    let batch = next(&slow).await;
    assert_eq!((batch.records[0].seq_id, batch.records.len(), batch.skipped, batch.restarted), (recall, 51, 10, false));

    drop(slow);
    post(&alice, group, &["still watched"]).await;
    assert_eq!(texts_of(next(&quick).await.records), ["still watched"]);
    drop((quick, sender));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_room_gets_and_posts_each_message_once_over_connections_that_keep_breaking() {
    let server = Server::start().await;
    let (_alice, group) = create_room(&server).await;
    let link = BreakingLink::start(&server, |_| 6000).await;
    let bob = Device::start(&link.address, server.login("bob").await.access_token, &server.store_path("bob"));
    let room = bob.client.open_room(group);
    next(&room).await;
    for number in 0..12 {
        let text = format!("{number:x<1500}");
        let stored = within_timeout("an ack", room.post_text(&text)).await.unwrap();
        let batch = next(&room).await;
        assert_eq!((stored.seq_id.0, batch.restarted, texts_of(batch.records)), (3 + number, false, vec![text]));
    }
    assert!(link.carried_bytes() > 3 * 6000);
    bob.stop().await;
    assert_eq!(read_to_end(&room).await, (None, None));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_rooms_do_not_count_towards_a_connections_limit() {
    let server = Server::start().await;
    let (bob, mut rooms) = (server.start_device("bob").await, Vec::new());
    let alice = server.connect("alice").await;
    for _ in 0..20 {
        rooms.push(bob.client.open_room(create_room_as(&alice).await));
        next(&rooms[rooms.len() - 1]).await;
    }
    let another = create_room_as(&alice).await;
    assert_eq!(read_to_end(&bob.client.open_room(another)).await.1, Some(Code::LimitReached));
    rooms.pop();
    assert!(next(&bob.client.open_room(another)).await.restarted);
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_members_post_is_stored_and_a_timeline_drops_it_when_it_expires() {
    let server = Server::start().await;
    let (alice, group) = create_room(&server).await;
    alice.edit_group(group, skein_client::GroupEdited::Lifetime(86_400_000), new_id()).await.unwrap();
    let mut device = server.start_device("alice").await;
    let (room, mut timeline) = (device.client.open_room(group), RoomTimeline::new(9));
    let seq = room.post_text("for a day").await.unwrap().seq_id;
    device.wait_for_update(|update| matches!(update, Update::Event(Event::Record(it)) if it.seq_id == seq)).await;
    assert_eq!(device.texts(group), ["for a day"]);

    timeline.apply(next(&room).await);
    let expiry = timeline.remove_expired(TimeMs(0)).unwrap();
    assert!(timeline.message(seq).is_some());
    assert_eq!((timeline.remove_expired(expiry), timeline.message(seq)), (None, None));
    device.stop().await;
    server.stop().await;
}

/// Connects as Alice, and creates a room of two records that anyone can watch and post to.
async fn create_room(server: &Server) -> (Connection, ConversationId) {
    let alice = server.connect("alice").await;
    let group = create_room_as(&alice).await;
    (alice, group)
}

async fn create_room_as(owner: &Connection) -> ConversationId {
    let group = owner.create_group("stage", &[], new_id()).await.unwrap().conversation;
    owner.set_room(group, RoomSet::new(Some(Watching::Anyone), Some(true)), new_id()).await.unwrap();
    group
}

async fn next(room: &Room) -> RoomBatch {
    within_timeout("a batch", room.next()).await.unwrap()
}

async fn read_upto(room: &Room, seq: SeqId) -> Vec<RoomBatch> {
    let mut batches = vec![next(room).await];
    while !batches.iter().flat_map(|batch| &batch.records).any(|record| record.seq_id == seq) {
        batches.push(next(room).await);
    }
    batches
}

/// Returns the last batch, and the code with which the watch ends.
async fn read_to_end(room: &Room) -> (Option<RoomBatch>, Option<Code>) {
    let mut last = None;
    loop {
        match within_timeout("the end of the watch", room.next()).await {
            Ok(batch) => last = Some(batch),
            Err(error) => return (last, error.code()),
        }
    }
}
