//! A replica as a gateway's source of a single shard.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use fanout::tail::{
    Delivery, Device, DeviceClass, GatewayId, Hint, ShardSource, SourceHealth, SourceOpener, Subscription, TailSink,
};
use logstore::id::{ConnectionId, ConversationId, LogIndex, SeqId, ShardId, TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::CursorMoved;
use skein_test_support::wait_for;

use crate::world::World;

const PHONE: ConnectionId = ConnectionId(901);

/// Records the conversation and seq_id of each delivered record.
#[derive(Default)]
struct Received(Mutex<Vec<(ConversationId, SeqId)>>);

impl TailSink for Received {
    fn deliver(&self, delivery: Delivery) {
        let heads = delivery.targets.iter().map(|target| &delivery.batch.applied.records[target.record as usize].head);
        self.0.lock().extend(heads.map(|head| (head.conversation, head.seq)));
    }

    fn reset(&self, shard: ShardId, floor: LogIndex) {
        panic!("shard {shard} was reset at {floor}, although its entries are in memory");
    }

    fn receipts(&self, _: ShardId, _: Vec<(CursorMoved, Range<u32>)>, _: Vec<ConnectionId>) {}

    fn hint(&self, _: &Hint, _: &[ConnectionId]) {}
}

fn open_source(world: &World, shard: ShardId) -> (ShardSource, Arc<Received>) {
    let received = Arc::new(Received::default());
    (world.tails.open_source(shard, received.clone()).unwrap(), received)
}

fn subscription(user: UserId) -> Subscription {
    Subscription { gateway: GatewayId(0), connection: PHONE, user, cursor: LogIndex(0), bodies: true }
}

/// Waits until every applied entry of every shard has been dispatched.
async fn dispatched(world: &World) {
    let is_done = |(shard, index): (ShardId, LogIndex)| index >= world.replicas()[usize::from(shard.0)].applied();
    wait_for("all entries to be dispatched", async || world.tails.dispatched().into_iter().all(is_done)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_delivers_only_its_shard_and_only_after_a_subscription() {
    let world = World::standalone().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    dispatched(&world).await;
    let shard = world.sequencer.handle_of(group).id();
    let (source, received) = open_source(&world, shard);
    let (_other, at_other) = open_source(&world, ShardId((shard.0 + 1) % 4));
    source.subscribe(subscription(ben)).await.unwrap();
    // Ben gets conversations on the other shards, of which no source may tell him.
    let mut elsewhere = Vec::new();
    while elsewhere.len() < 3 {
        let new = world.sequencer.handle_of(world.group(ann, &[ben]).await).id();
        elsewhere.extend(Some(new).filter(|new| *new != shard && !elsewhere.contains(new)));
    }
    let seq = world.say(ann, group, "hello").await;
    dispatched(&world).await;
    let received = received.0.lock().clone();
    assert!(received.contains(&(group, seq)));
    assert!(received.iter().all(|(conversation, _)| world.sequencer.handle_of(*conversation).id() == shard));
    assert!(at_other.0.lock().is_empty());
    assert!(world.tails.open_source(ShardId(4), Arc::new(Received::default())).is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_source_replays_what_followed_the_old_one_once_and_in_order() {
    let world = World::standalone().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    dispatched(&world).await;
    let shard = world.sequencer.handle_of(group).id();
    let (old, from_old) = open_source(&world, shard);
    old.subscribe(subscription(ben)).await.unwrap();
    let first = world.say(ann, group, "before").await;
    dispatched(&world).await;
    let watermark = old.dispatched();
    drop(old);

    let missed = world.say(ann, group, "between").await;
    let (new, from_new) = open_source(&world, shard);
    assert!(new.is_up_to_date(watermark).await && !new.is_up_to_date(LogIndex(u64::MAX)).await);
    new.resume(&[(PHONE, ben)], watermark).await;
    let live = world.say(ann, group, "after").await;
    dispatched(&world).await;
    new.detach(PHONE, ben);
    world.say(ann, group, "detached").await;
    dispatched(&world).await;
    assert_eq!(*from_old.0.lock(), [(group, first)]);
    assert_eq!(*from_new.0.lock(), [(group, missed), (group, live)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_device_ends_with_its_source_and_a_source_with_its_replica() {
    let world = World::standalone().await;
    let [ann] = world.users(["ann"]).await;
    let [(old, _), (new, _)] = [(); 2].map(|()| open_source(&world, ShardId(0)));
    let device = |connection| Device {
        gateway: GatewayId(0),
        connection,
        name: "phone".into(),
        class: DeviceClass::Phone,
        client: String::new(),
        since: TimeMs(1),
        in_background: false,
        address: None,
        signed_in: TimeMs(0),
    };
    let (presences, tablet) = (world.tails.presences(), ConnectionId(902));
    presences.come(ann, old.adopt_device(ann, &device(PHONE)));
    presences.come(ann, old.adopt_device(ann, &device(tablet)));
    presences.come(ann, new.adopt_device(ann, &device(PHONE)));
    drop(old);
    let remaining = wait_for("a device to be removed", async || {
        Some(presences.devices_of(ann)).filter(|devices| devices.len() < 2)
    })
    .await;
    assert_eq!(remaining.iter().map(|device| device.connection).collect::<Vec<_>>(), [PHONE]);
    new.detach(PHONE, ann);
    assert!(presences.devices_of(ann).is_empty());

    assert_eq!(new.health(), SourceHealth::Current);
    world.stop().await;
    assert_eq!(new.health(), SourceHealth::Closed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_subscriber_is_woken_by_the_source_that_it_subscribed_at_and_not_by_a_later_one() {
    let world = World::standalone().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    wait_for("the membership filters", async || world.tails.is_surveyed()).await;
    let (opener, received) = (SourceOpener::default(), Arc::new(Received::default()));
    let open = |shard| opener.open(&world.tails, shard, received.clone()).unwrap();
    let home = world.sequencer.handle_of(ConversationId::system(ben)).id();
    let mut sources: Vec<_> = (0..4).map(ShardId).filter(|shard| *shard != home).map(open).collect();
    let cursors = sources.iter().map(|source| (source, LogIndex(0)));
    assert_eq!(ShardSource::subscribe_where_unchanged(cursors, PHONE, ben).len(), 3);
    // The first shard gets a new source at which Ben resumes, and the second one at which Ben does not.
    let watermark = sources[0].dispatched();
    (sources[0], sources[1]) = (open(sources[0].shard()), open(sources[1].shard()));
    sources[0].resume(&[(PHONE, ben)], watermark).await;
    let shard_of = |group| world.sequencer.handle_of(group).id();
    let mut joined = BTreeSet::new();
    while joined.len() < 4 {
        joined.insert(shard_of(world.group(ann, &[ben]).await));
    }
    dispatched(&world).await;
    let delivering: BTreeSet<_> = received.0.lock().iter().map(|(group, _)| shard_of(*group)).collect();
    assert_eq!(delivering, [sources[0].shard(), sources[2].shard()].into());
}
