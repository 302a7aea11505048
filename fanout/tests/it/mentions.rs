//! An unread mention counts until it is read, however many messages follow it.

use bytes::Bytes;
use fanout::service::Outgoing;
use fanout::{Extras, Limits, extras};
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, UserId};
use prost::Message;
use sequencer::Level;
use skein_test_support::wait_for;

use crate::world::{World, id_now, outgoing};

fn naming(user: UserId) -> Extras {
    Extras { mentions: vec![user.0], ..Extras::default() }
}

fn of_everyone() -> Extras {
    Extras { mentions_all: true, ..Extras::default() }
}

async fn send_with(world: &World, sender: UserId, group: ConversationId, with: Extras) -> SeqId {
    let body = extras::join(&with.encode_to_vec(), b"look");
    let message = Outgoing { kind: RecordKind::TEXT.with_extras(), body, n: 1, ..outgoing(group, "") };
    world.start_send(sender, world.connection(), vec![message]).await.unwrap().remove(0).unwrap().seq
}

async fn edit(world: &World, sender: UserId, message: (ConversationId, SeqId), with: Extras) {
    let new = (Bytes::from(with.encode_to_vec()), Bytes::from("edited"));
    world.services.messages.edit(sender, message, id_now(), new).await.unwrap();
}

async fn chatter(world: &World, sender: UserId, group: ConversationId, count: usize) {
    for _ in 0..count / 200 {
        assert!(world.send(sender, world.connection(), vec![(group, "said"); 200]).await.iter().all(Result::is_ok));
    }
}

/// The user's unread messages and mentions.
async fn unread(world: &World, group: ConversationId, user: UserId) -> (u64, u64) {
    let rows = world.services.conversations.list(user, 0, &[], false).await.unwrap().items;
    let row = rows.iter().find(|row| row.conversation == group).unwrap();
    (row.unread, row.mentions)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_mention_counts_until_it_is_read_removed_or_blocked() {
    let world = World::new().await;
    let [ann, ben, cam, dee] = world.users(["ann", "ben", "cam", "dee"]).await;
    let group = world.group(ben, &[ann, cam, dee]).await;
    let mut seqs = Vec::new();
    for sender in [ben, ben, ben, ben, ben, cam, dee] {
        seqs.push(send_with(&world, sender, group, naming(ann)).await);
    }
    send_with(&world, ann, group, of_everyone()).await;
    send_with(&world, ben, group, naming(cam)).await;
    let plain = world.say(ben, group, "for nobody").await;
    let last = send_with(&world, ben, group, of_everyone()).await;
    edit(&world, ben, (group, seqs[1]), naming(ann)).await;
    chatter(&world, ben, group, 1400).await;
    let (services, mentions) = (&world.services, async || unread(&world, group, ann).await.1);
    assert_eq!(mentions().await, 8);
    let attached = world.attach(ann, world.connection()).await;
    let row = attached.iter().flat_map(|shard| &shard.rows).find(|row| row.conversation == group);
    assert_eq!(row.unwrap().mentions, 8);

    edit(&world, ben, (group, plain), naming(ann)).await;
    assert_eq!(mentions().await, 9);
    edit(&world, ben, (group, seqs[2]), naming(cam)).await;
    assert_eq!(mentions().await, 8);
    services.removals.recall(ben, group, seqs[3], id_now()).await.unwrap();
    services.conversations.hide(ann, group, seqs[4]).await.unwrap();
    assert_eq!(mentions().await, 6);
    services.relations.block(ann, cam, true).await.unwrap();
    services.removals.erase(dee).await.unwrap();
    assert_eq!(mentions().await, 4);
    chatter(&world, ben, group, 1400).await;
    world.seal().await;
    assert_eq!(mentions().await, 4, "the edits are old too");
    for (read, left) in [(seqs[0], 3), (plain, 1), (last, 0)] {
        assert_eq!(services.receipts.read(ann, &[(group, read)]).await, []);
        assert_eq!(mentions().await, left);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mention_is_found_behind_more_messages_than_are_counted() {
    let world = World::new().await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let group = world.group(ben, &[ann, cam]).await;
    send_with(&world, ben, group, naming(ann)).await;
    let plain = world.say(ben, group, "for nobody").await;
    chatter(&world, ben, group, 400).await;
    edit(&world, ben, (group, plain), naming(ann)).await;
    chatter(&world, ben, group, 400).await;
    send_with(&world, ben, group, of_everyone()).await;
    chatter(&world, ben, group, 100_600).await;
    world.seal().await;
    let world = world.restarted().await;
    for (user, counts) in [(ann, (100_000, 3)), (cam, (100_000, 1)), (ben, (0, 0))] {
        assert_eq!(unread(&world, group, user).await, counts);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_user_who_mentions_a_large_group_is_ignored_by_a_blocker_whose_account_is_on_disk() {
    let world = World::with_limits(Limits { user_group_adds: 1_000_000, ..Limits::default() }).await;
    let names: [String; 140] = std::array::from_fn(|n| format!("user{n}"));
    let users = world.users(names.each_ref().map(String::as_str)).await;
    let (ann, ben) = (users[0], users[1]);
    let group = world.group(ann, &users[1..]).await;
    world.services.relations.block(ann, ben, true).await.unwrap();
    world.seal().await;
    let world = world.restarted().await;
    let connections = users.map(|_| world.connection());
    for (user, connection) in users.into_iter().zip(connections) {
        world.attach(user, connection).await;
    }
    let message = (group, send_with(&world, ben, group, of_everyone()).await);
    wait_for("the message", async || connections.iter().all(|to| world.sink.of(*to).contains(&message))).await;
    assert_eq!(world.sink.ignoring_mentions(message), [connections[0]]);
}
