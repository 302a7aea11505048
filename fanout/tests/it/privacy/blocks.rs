//! Tests that blocking a user also takes effect inside a group that both users are in.

use fanout::Extras;
use fanout::service::ReadersQuery;
use fanout::tail::Hint;
use logstore::id::{ConnectionId, ConversationId, SeqId, UserId};
use prost::Message;
use sequencer::CursorMoved;
use skein_test_support::wait_for;

use super::conversation_summary;
use crate::world::{World, id_now};

/// Ann, Ben and Cam in one group, each with a connection. Ann has blocked Ben.
async fn shared_group(world: World) -> (World, ConversationId, [UserId; 3], [ConnectionId; 3]) {
    let users @ [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let group = world.group(cam, &[ann, ben]).await;
    world.services.relations.block(ann, ben, true).await.unwrap();
    let connections = users.map(|_| world.connection());
    for (user, connection) in users.into_iter().zip(connections) {
        world.attach(user, connection).await;
    }
    (world, group, users, connections)
}

/// The connections that received a receipt from `user`, in ascending order.
fn receipt_recipients(user: UserId, receipts: &[(ConnectionId, CursorMoved)]) -> Vec<ConnectionId> {
    let mut told: Vec<_> = receipts.iter().filter(|(_, moved)| moved.user == user).map(|(to, _)| *to).collect();
    told.sort_unstable();
    told.dedup();
    told
}

async fn typing_recipients(world: &World, conversation: ConversationId, user: UserId) -> Vec<ConnectionId> {
    let shard = world.replica_of(conversation).id();
    world.node_of(shard).tails.relay_typing(shard, conversation, user).await;
    let hints = std::mem::take(&mut *world.sink.hints.lock());
    assert!(hints.iter().all(|(_, hint)| *hint == Hint::Typing { conversation, user }));
    let mut told: Vec<_> = hints.into_iter().map(|(to, _)| to).collect();
    told.sort_unstable();
    told
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn typing_indicators_are_sent_in_neither_direction_until_the_block_ends() {
    let (world, group, [ann, ben, cam], [anns, bens, cams]) = shared_group(World::new().await).await;
    assert_eq!(typing_recipients(&world, group, ann).await, [anns, cams]);
    assert_eq!(typing_recipients(&world, group, ben).await, [bens, cams]);
    assert_eq!(typing_recipients(&world, group, cam).await, [anns, bens, cams]);
    world.services.relations.block(ann, ben, false).await.unwrap();
    assert_eq!(typing_recipients(&world, group, ann).await, [anns, bens, cams]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_applies_even_when_the_accounts_are_not_in_memory() {
    let (world, group, [ann, ben, cam], _) = shared_group(World::new().await).await;
    world.seal().await;
    let world = world.restarted().await;
    let [bens, cams] = [world.connection(), world.connection()];
    world.attach(ben, bens).await;
    world.attach(cam, cams).await;
    assert_eq!(typing_recipients(&world, group, ann).await, [cams]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_blockers_receipts_reach_everyone_but_the_blocked_user() {
    let (world, group, [ann, ben, cam], [anns, bens, cams]) = shared_group(World::standalone().await).await;
    world.services.pass_receipts_to(world.tails.clone());
    let (seq, receipts) = (world.say(cam, group, "hello").await, &world.services.receipts);
    for user in [ann, ben] {
        // Deliveries are shown once a member has read in the group.
        assert_eq!(receipts.read(user, &[(group, SeqId(1))]).await, []);
        receipts.flush().await;
        assert_eq!(receipts.delivered(user, &[(group, seq)]).await, []);
        assert_eq!(receipts.read(user, &[(group, seq)]).await, []);
    }
    receipts.flush().await;
    for sent in [&world.sink.passed_on, &world.sink.receipts] {
        // All recipients of a receipt get it at the same time.
        let told = |user| Some(receipt_recipients(user, &sent.lock())).filter(|told| !told.is_empty());
        assert_eq!(wait_for("the pushes", async || told(ann)).await, [anns, cams]);
        assert_eq!(wait_for("the pushes", async || told(ben)).await, [anns, bens, cams]);
    }
    let readers = async |user, without| {
        let query = ReadersQuery { conversation: group, seq, without, after: UserId(0), limit: 0 };
        let page = receipts.readers(user, query).await.unwrap();
        (page.members, page.delivered, page.read, page.listed.contains(&ann))
    };
    assert_eq!(readers(ben, false).await, (2, 0, 0, false));
    assert_eq!(readers(ben, true).await, (2, 0, 0, true));
    assert_eq!(readers(cam, false).await, (2, 2, 2, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mentions_by_a_blocked_user_are_not_counted() {
    let (world, group, [ann, ben, cam], _) = shared_group(World::new().await).await;
    world.send_mention(ben, group, ann).await;
    let plain: SeqId = world.say(ben, group, "nobody yet").await;
    let mention = Extras { mentions: vec![ann.0], ..Extras::default() }.encode_to_vec();
    world.services.messages.edit(ben, (group, plain), id_now(), (mention.into(), "now you".into())).await.unwrap();
    world.send_mention(cam, group, ann).await;
    world.send_mention(ann, group, ben).await;
    let counts = async |user| conversation_summary(&world, user, group).await.map(|row| (row.unread, row.mentions));
    assert_eq!(counts(ann).await, Some((3, 1)));
    assert_eq!(counts(ben).await, Some((2, 1)), "the block is not revealed");
    world.services.relations.block(ann, ben, false).await.unwrap();
    assert_eq!(counts(ann).await, Some((3, 3)));
}
