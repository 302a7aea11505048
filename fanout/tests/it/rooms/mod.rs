//! Rooms: what watchers may write, and what a read for them skips. `model` checks what they can see.

mod model;

use bytes::Bytes;
use fanout::service::{Outgoing, WatchQuery, WatchedPage};
use fanout::{Code, Extras, RequestError};
use logstore::BodyPlace;
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use sequencer::{BanTerms, GroupEdited, GroupSet};
use skein_model::{RoomSet, Watching};
use skein_test_support::wait_for;

use crate::world::{World, id_now, outgoing};

impl World {
    async fn set_room(&self, actor: UserId, room: ConversationId, watching: Watching) -> SeqId {
        let set = RoomSet::new(Some(watching), Some(true));
        self.services.groups.set_room(actor, room, set, id_now()).await.unwrap()
    }

    async fn try_say(&self, sender: UserId, room: ConversationId) -> Result<SeqId, Code> {
        let sent = self.send_one(sender, Outgoing { n: 1, ..outgoing(room, "hello") }).await;
        sent.map(|stored| stored.seq).map_err(|error| error.code)
    }

    async fn watch(&self, query: WatchQuery) -> Result<WatchedPage, RequestError> {
        self.services.messages.watch(query).await
    }
}

fn query(conversation: ConversationId, watcher: Option<UserId>, after: SeqId) -> WatchQuery {
    WatchQuery { conversation, watcher, after, limit: 0, is_following: false }
}

fn seqs(watched: &WatchedPage) -> Vec<SeqId> {
    watched.page.records.iter().map(|record| record.head.seq).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_admins_open_a_room_and_neither_watching_nor_posting_makes_a_member() {
    let world = World::with_threads().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (groups, room) = (&world.services.groups, world.group(ann, &[ben]).await);
    let (set, request) = (RoomSet::new(Some(Watching::Users), None), id_now());
    assert_eq!(groups.set_room(ben, room, set, id_now()).await.unwrap_err().code, Code::NotAllowed);
    assert_eq!(groups.set_room(cam, room, set, id_now()).await.unwrap_err().code, Code::NotMember);
    for (request, seq) in [(request, 2), (request, 2), (id_now(), 0)] {
        assert_eq!(groups.set_room(ann, room, set, request).await, Ok(SeqId(seq)));
    }
    assert_eq!(world.watch(query(room, None, SeqId(0))).await.unwrap_err().code, Code::NoSuchConversation);
    assert_eq!(world.try_say(cam, room).await, Err(Code::NotMember));

    world.set_room(ann, room, Watching::Users).await;
    let seq = world.try_say(cam, room).await.unwrap();
    let written = world.replica_of(room).applied();
    let watched = world.watch(query(room, Some(cam), SeqId(0))).await.unwrap();
    assert_eq!((seqs(&watched), world.replica_of(room).applied()), (vec![SeqId(2), SeqId(3), seq], written));
    assert_eq!(watched.senders.iter().filter(|sender| sender.is_admin).map(|sender| sender.user).next(), Some(ann));
    assert_eq!(world.services.conversations.list(cam, 10, &[], true).await.unwrap().items, []);
    assert_eq!(groups.info(cam, room).await.unwrap().member_count, 2);

    let messages = &world.services.messages;
    messages.edit(cam, (room, seq), id_now(), (Bytes::new(), "edited".into())).await.unwrap();
    world.services.removals.recall(cam, room, seq, id_now()).await.unwrap();
    let others = world.say(ben, room, "mine").await;
    assert_eq!(world.services.removals.recall(cam, room, others, id_now()).await.unwrap_err().code, Code::NotAllowed);
    groups.dissolve(ann, room, id_now()).await.unwrap();
    assert_eq!(world.watch(query(room, Some(cam), SeqId(0))).await.unwrap_err().code, Code::NoSuchConversation);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_mode_mutes_and_bans_hold_for_watchers_also_from_disk() {
    let world = World::with_threads().await;
    let [ann, slow, muted, banned] = world.users(["ann", "slow", "muted", "banned"]).await;
    let (groups, room) = (&world.services.groups, world.group(ann, &[]).await);
    world.set_room(ann, room, Watching::Users).await;
    let set = GroupSet { slow_seconds: Some(3600), ..GroupSet::default() };
    groups.edit(ann, room, GroupEdited::Set(set), id_now()).await.unwrap();
    world.try_say(slow, room).await.unwrap();
    let spam = world.try_say(banned, room).await.unwrap();
    groups.edit(ann, room, GroupEdited::Muted { user: muted, until: TimeMs(u64::MAX) }, id_now()).await.unwrap();
    groups.ban(ann, room, vec![banned], BanTerms::default(), id_now()).await.unwrap();
    world.services.moderation().await.unwrap().remove_activity_of_banned(ann, room, &[banned], 600).await.unwrap();
    world.seal().await;

    let world = world.restarted().await;
    for (user, code) in [(slow, Code::SlowMode), (muted, Code::Muted), (banned, Code::Banned)] {
        assert_eq!(world.try_say(user, room).await, Err(code));
    }
    assert_eq!(world.watch(query(room, Some(banned), SeqId(0))).await.unwrap_err().code, Code::Banned);
    let records = world.watch(query(room, Some(muted), SeqId(0))).await.unwrap().page.records;
    assert!(records.iter().any(|record| (record.head.seq, record.head.body) == (spam, BodyPlace::Removed)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fast_room_skips_only_ordinary_messages_and_a_gateway_reads_up_to_its_closing() {
    let world = World::with_threads().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let room = world.group(ann, &[]).await;
    let opened = world.set_room(ann, room, Watching::Anyone).await;
    let (first, notice) = (world.say(ben, room, "first").await, world.say(ann, room, "a notice").await);
    let recall = world.services.removals.recall(ben, room, first, id_now()).await.unwrap();
    for _ in 0..7 {
        world.send(ben, world.connection(), vec![(room, "flood"); 100]).await;
    }
    let newest = world.say(ben, room, "newest").await;
    let watched = world.watch(WatchQuery { limit: 1, ..query(room, None, opened) }).await.unwrap();
    assert_eq!((seqs(&watched), watched.skipped, watched.is_restart), (vec![notice, recall, newest], 701, false));

    let closed = world.set_room(ann, room, Watching::Users).await;
    world.say(ann, room, "for users").await;
    let following = |after| world.watch(WatchQuery { is_following: true, ..query(room, None, after) });
    assert_eq!(seqs(&following(newest).await.unwrap()), [closed]);
    assert_eq!(following(closed).await.unwrap_err().code, Code::NoSuchConversation);
    let again = world.set_room(ann, room, Watching::Anyone).await;
    assert_eq!(seqs(&following(newest).await.unwrap()), [closed]);
    for after in [SeqId(1), closed, closed.next()] {
        assert_eq!(following(after).await.unwrap_err().code, Code::NoSuchConversation);
    }
    let watched = world.watch(query(room, None, newest)).await.unwrap();
    assert_eq!((seqs(&watched), watched.is_restart), (vec![again], true));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_finds_the_messages_of_a_user_who_was_never_a_member() {
    let world = World::with_threads().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let room = world.group(ann, &[]).await;
    world.set_room(ann, room, Watching::Users).await;
    world.say(ben, room, "forget me").await;
    world.seal().await;
    let removals = &world.services.removals;
    removals.erase(ben).await.unwrap();
    wait_for("the erasure to finish", async || removals.pending_erasures().await == Ok(Vec::new())).await;
    assert!(!world.shows(ann, room, "forget me").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_reads_up_to_a_dissolution_and_closing_hides_the_settings_that_change_with_it() {
    let world = World::with_threads().await;
    let [ann] = world.users(["ann"]).await;
    let (groups, room) = (&world.services.groups, world.group(ann, &[]).await);
    let opened = world.set_room(ann, room, Watching::Anyone).await;
    let set = GroupSet { description: Some("for users".into()), ..GroupSet::default() };
    let last =
        groups.set_with_room(ann, room, (set, RoomSet::new(Some(Watching::Users), None)), id_now()).await.unwrap();
    let goodbye = world.say(ann, room, "goodbye").await;
    let dissolved = groups.dissolve(ann, room, id_now()).await.unwrap();
    for (watcher, expected) in [(None, vec![opened.next()]), (Some(ann), vec![opened.next(), last, goodbye, dissolved])]
    {
        let watched = world.watch(WatchQuery { is_following: true, ..query(room, watcher, opened) }).await.unwrap();
        assert_eq!(seqs(&watched), expected);
        assert_eq!(RoomSet::decode(&watched.page.records[0].body).and_then(|set| set.watching), Some(Watching::Users));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_member_who_watches_learns_nothing_of_what_became_of_their_messages() {
    let world = World::with_threads().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (messages, room) = (&world.services.messages, world.group(ann, &[ben]).await);
    let seq = world.say(ann, room, "known").await;
    world.services.groups.leave(ben, room, id_now()).await.unwrap();
    messages.edit(ann, (room, seq), id_now(), (Bytes::new(), "secret".into())).await.unwrap();
    messages.react(ann, (room, seq), id_now(), "secret", true).await.unwrap();
    world.set_room(ann, room, Watching::Users).await;
    messages.react(ann, (room, seq), id_now(), "ok", true).await.unwrap();
    world.answer(ann, room, (seq, ann, "secret"), "public").await;
    for (text, is_shown) in [("known", true), ("public", true), ("secret", false)] {
        assert_eq!(world.shows(ben, room, text).await, is_shown, "{text}");
    }
    assert!(messages.history(ben, crate::messages::query(room)).await.unwrap().changes.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_does_not_tell_watchers_who_wrote_a_root_from_before_the_opening() {
    let world = World::with_threads().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let room = world.group(ann, &[ben]).await;
    let root = world.say(ben, room, "private").await;
    world.set_room(ann, room, Watching::Users).await;
    world.send_one(ann, crate::threads::reply(room, root, "public")).await.unwrap();
    for (reader, sender) in [(ann, ben.0), (cam, 0)] {
        let reply = world.services.messages.history(reader, crate::messages::query(room)).await.unwrap().records.pop();
        let quote = reply.and_then(|reply| Extras::of(reply.head.kind, &reply.body).reply_to).unwrap();
        assert_eq!((quote.seq_id, quote.sender), (root.0, sender));
    }
}
