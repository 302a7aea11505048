//! Tests of the services in a cluster in which each shard is on only one node. `SKEIN_TEST_PLACEMENT=1` runs the other
//! tests of this suite on such a cluster too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use fanout::service::{ConversationSummary, ExplanationScope, HistoryQuery, Services};
use fanout::{Code, Limits};
use futures::{FutureExt, future};
use logstore::id::{ConversationId, SeqId, ShardId, UserId};
use skein_test_support::{TIMEOUT, wait_for, with_paused_clock};

use crate::hooks::{mock_webhook, start_webhooks};
use crate::node::Node;
use crate::world::{Sink, World, id_now};

/// The number of the query with which a node reads block lists from another node.
const BLOCK_LIST_QUERY: u8 = 43;

impl World {
    /// Creates an account whose shard is not on the node that the tests call.
    pub async fn user_on_another_node(&self) -> UserId {
        self.user_with_home(|shard| self.sequencer.handle(shard).unwrap().local().is_none()).await
    }

    async fn user_with_home(&self, is_wanted: impl Fn(ShardId) -> bool) -> UserId {
        for _ in 0..100 {
            let [user] = self.users([format!("user{}", self.connection().0).as_str()]).await;
            if is_wanted(self.replica_of(ConversationId::system(user)).id()) {
                return user;
            }
        }
        panic!("no account was created on a wanted shard")
    }

    /// Creates groups of `owner` until there is one on every shard, and returns one per shard.
    async fn group_on_each_shard(&self, owner: UserId) -> BTreeMap<ShardId, ConversationId> {
        let mut groups = BTreeMap::new();
        while groups.len() < self.replicas().len() {
            let group = self.group(owner, &[]).await;
            groups.insert(self.replica_of(group).id(), group);
        }
        groups
    }

    async fn add_member(&self, owner: UserId, group: ConversationId, user: UserId) {
        self.services.groups.add(owner, group, vec![user], id_now()).await.unwrap();
    }
}

/// Reads the groups in a user's list in pages of three, without the log indexes at which they were read.
async fn listed_groups(services: &Services, user: UserId) -> Vec<ConversationSummary> {
    let (mut rows, mut after) = (Vec::new(), Some(Vec::new()));
    while let Some(cursor) = after {
        let page = services.conversations.list(user, 3, &cursor, false).await.unwrap();
        assert_eq!(page.missing, BTreeSet::new());
        rows.extend(page.items.into_iter().map(|row| ConversationSummary { as_of: Default::default(), ..row }));
        after = page.next_after;
    }
    rows.retain(|row| row.conversation != ConversationId::system(user));
    rows
}

fn whole_history(conversation: ConversationId) -> HistoryQuery {
    HistoryQuery { conversation, from: SeqId(1), to: SeqId(0), limit: 0, newest_first: false }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_gives_the_same_answers() {
    let world = World::placed(Limits::default()).await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let groups: Vec<ConversationId> = world.group_on_each_shard(ann).await.into_values().collect();
    let mut read = Vec::new();
    for &group in &groups {
        world.add_member(ann, group, ben).await;
        world.add_member(ann, group, cam).await;
        read.push((group, world.say(ann, group, "read").await));
        world.send_mention(ann, group, ben).await;
    }
    world.seal().await;
    for &group in &groups {
        world.send_mention(cam, group, ben).await;
        world.say(ann, group, "the newest").await;
        world.later(Duration::from_millis(10)).await;
    }
    world.services.relations.block(ben, cam, true).await.unwrap();
    assert_eq!(world.services.receipts.read(ben, &read).await, []);

    let expected = listed_groups(&world.services, ben).await;
    assert!(expected.iter().map(|row| row.conversation).eq(groups.iter().rev().copied()), "{expected:?}");
    for row in &expected {
        assert_eq!((row.unread, row.mentions, &row.last.as_ref().unwrap().body[..]), (3, 1, &b"the newest"[..]));
    }
    let badge = world.services.conversations.badge(ben).await.unwrap();
    assert!(badge >= 12, "three unread messages in each of four groups, but the badge is {badge}");
    for Node { services, sequencer, .. } in &world.nodes {
        assert!(sequencer.local_replicas().len() < groups.len());
        assert_eq!(listed_groups(services, ben).await, expected);
        assert_eq!(services.conversations.badge(ben).await, Ok(badge));
        assert_eq!(services.backend.list_users("", UserId(0), 0).await.unwrap().users.len(), 3);
        let (listed, _) = services.backend.list_groups(ConversationId(0), 1000).await.unwrap();
        assert_eq!(listed.iter().filter(|group| group.member_count == 3).count(), groups.len());
        for &(group, seq) in &read {
            let history = services.messages.history(ben, whole_history(group)).await.unwrap();
            assert_eq!(history.records.iter().filter(|record| record.head.kind.is_countable()).count(), 4);
            let explanation = services.explain(group, seq, ExplanationScope::One(ben)).await.unwrap();
            assert_eq!((explanation.segment.is_some(), explanation.sender_name.as_str()), (true, "ann"));
        }
    }

    world.services.removals.erase(ann).await.unwrap();
    for node in &world.nodes {
        let rows = listed_groups(&node.services, ben).await;
        assert!(rows.iter().all(|row| row.last.as_ref().is_none_or(|last| last.body != "the newest")), "{rows:?}");
    }
    wait_for("the erasure to be done", async || world.services.removals.pending_erasures().await == Ok(Vec::new()))
        .await;
    assert!(world.nodes.iter().all(|node| node.services.removals.erasures().is_empty()));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_shard_is_named_or_fails_the_request_and_affects_only_its_own_users() {
    let world = World::placed(Limits::default()).await;
    let lost = &world.nodes[1];
    let lost_shards: BTreeSet<ShardId> = lost.sequencer.local_replicas().iter().map(|shard| shard.id()).collect();
    let [ann] = world.users(["ann"]).await;
    let everywhere = world.user_with_home(|shard| !lost_shards.contains(&shard)).await;
    let elsewhere = world.user_with_home(|shard| !lost_shards.contains(&shard)).await;
    let groups = world.group_on_each_shard(ann).await;
    for (shard, &group) in &groups {
        world.add_member(ann, group, everywhere).await;
        if !lost_shards.contains(shard) {
            world.add_member(ann, group, elsewhere).await;
        }
    }
    let (all, reachable) = (groups.len(), groups.len() - lost_shards.len());
    for (user, count) in [(elsewhere, reachable), (everywhere, all)] {
        let is_indexed = async || fanout::shards_of_user(&world.sequencer, user).await.unwrap().len() == count;
        wait_for("the place index to list exactly the user's shards", is_indexed).await;
    }
    lost.stop().await;

    let (conversations, removals) = (&world.services.conversations, &world.services.removals);
    let lost_group = groups[lost_shards.first().unwrap()];
    let receipts = [(lost_group, SeqId(2))];
    let (partial, complete, badge, history, erasures, swept, refused) = tokio::join!(
        conversations.list(everywhere, 0, &[], false),
        conversations.list(elsewhere, 0, &[], false),
        conversations.badge(everywhere),
        world.services.messages.history(everywhere, whole_history(lost_group)),
        removals.pending_erasures(),
        removals.sweep(true, Instant::now() + TIMEOUT),
        world.services.receipts.read(everywhere, &receipts),
    );
    for (page, missing) in [(partial.unwrap(), lost_shards.clone()), (complete.unwrap(), BTreeSet::new())] {
        let listed = page.items.iter().filter(|row| groups.values().any(|group| *group == row.conversation));
        assert_eq!((listed.count(), page.missing), (reachable, missing));
    }
    let errors = [badge.err(), history.err(), erasures.err(), swept.err(), refused.first().map(|(_, why)| why.clone())];
    assert_eq!(errors.map(|error| error.map(|error| error.code)), [Some(Code::Unavailable); 5]);
    assert!(conversations.badge(elsewhere).await.is_ok());
    world.nodes[0].stop().await;
    world.nodes[2].stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_typing_indicator_skips_a_member_whose_block_list_does_not_arrive() {
    let world = World::placed(Limits::default()).await;
    let is_local = |shard: ShardId| world.sequencer.handle(shard).unwrap().local().is_some();
    let (ann, ben) = (world.user_with_home(is_local).await, world.user_on_another_node().await);
    let (shard, group) = world.group_on_each_shard(ann).await.into_iter().find(|(shard, _)| is_local(*shard)).unwrap();
    world.add_member(ann, group, ben).await;
    let (anns, bens) = (world.connection(), world.connection());
    world.attach(ann, anns).await;
    world.attach(ben, bens).await;
    for node in &world.nodes[1..] {
        node.sequencer.set_query_handler(BLOCK_LIST_QUERY, |_, _| future::pending().boxed());
    }

    let relay = world.tails.relay_typing(shard, group, ann);
    let (_, waited) = with_paused_clock(async {
        let started = tokio::time::Instant::now();
        (relay.await, started.elapsed())
    });
    assert!(waited < Duration::from_secs(10), "the indicator must not wait until the query fails");
    let recipients: Vec<_> = world.sink.hints.lock().iter().map(|(connection, _)| *connection).collect();
    assert_eq!(recipients, [anns]);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_do_not_wait_for_the_block_list_of_each_receipt() {
    static QUERIES: AtomicUsize = AtomicUsize::new(0);
    let world = World::placed(Limits::default()).await;
    let is_local = |shard: ShardId| world.sequencer.handle(shard).unwrap().local().is_some();
    let (ann, ben) = (world.user_with_home(is_local).await, world.user_on_another_node().await);
    let (_, group) = world.group_on_each_shard(ann).await.into_iter().find(|(shard, _)| is_local(*shard)).unwrap();
    world.add_member(ann, group, ben).await;
    let anns = world.connection();
    world.attach(ann, anns).await;
    for node in &world.nodes[1..] {
        node.sequencer.set_query_handler(BLOCK_LIST_QUERY, |_, _| {
            QUERIES.fetch_add(1, Ordering::Relaxed);
            future::pending().boxed()
        });
    }

    let mut newest = world.say(ann, group, "first").await;
    for _ in 0..20 {
        assert_eq!(world.services.receipts.read(ben, &[(group, newest)]).await, []);
        newest = world.say(ann, group, "next").await;
    }
    let is_delivered = || world.sink.of(anns).contains(&(group, newest));
    wait_for("the last message", async || is_delivered() && QUERIES.load(Ordering::Relaxed) > 0).await;
    assert!(QUERIES.load(Ordering::Relaxed) < 20);
    assert!(world.sink.receipts.lock().is_empty() && world.sink.passed_on.lock().is_empty(), "Ann may be blocked");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_resuming_gateway_gets_the_missed_receipts_whose_block_list_is_on_another_node() {
    let world = World::placed(Limits::default()).await;
    let is_local = |shard: ShardId| world.sequencer.handle(shard).unwrap().local().is_some();
    let (ann, ben) = (world.user_with_home(is_local).await, world.user_on_another_node().await);
    let (shard, group) = world.group_on_each_shard(ann).await.into_iter().find(|(shard, _)| is_local(*shard)).unwrap();
    world.add_member(ann, group, ben).await;
    let (missed, live) = (world.say(ann, group, "one").await, world.say(ann, group, "two").await);
    let (phone, laptop) = (world.connection(), world.connection());
    world.attach(ann, phone).await;
    let reads_at = |sink: &Sink| sink.passed_on.lock().iter().map(|(to, moved)| (*to, moved.read)).collect::<Vec<_>>();

    let watermark = world.replica_of(group).applied();
    assert_eq!(world.services.receipts.read(ben, &[(group, missed)]).await, []);
    wait_for("the first receipt", async || !reads_at(&world.sink).is_empty()).await;
    let resumed = Arc::new(Sink::default());
    let source = world.tails.open_source(shard, resumed.clone()).unwrap();
    source.resume(&[(laptop, ann)], watermark).await;
    assert_eq!(world.services.receipts.read(ben, &[(group, live)]).await, []);

    for (sink, connection) in [(&resumed, laptop), (&world.sink, phone)] {
        wait_for("the second receipt", async || reads_at(sink).contains(&(connection, live))).await;
        assert_eq!(reads_at(sink), [(connection, missed), (connection, live)]);
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn webhooks_and_notifications_follow_a_shard_to_another_node_and_back() {
    let world = World::placed(Limits::default()).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    let (hooks, mut received) = start_webhooks(&world);
    hooks.set(mock_webhook("archive", 0)).await.unwrap();
    let mut woken = world.wake_all(&[ben]).await;
    let shard = world.replica_of(group).id();
    let first = world.node_of(shard);
    let second = world.nodes.iter().find(|node| node.machine.id != first.machine.id).unwrap();
    for (from, to, text) in [(first, second, "on the second node"), (second, first, "on the first node again")] {
        let start = async || world.sequencer.move_replica(shard, from.machine.id, to.machine.id, false).await.is_ok();
        wait_for("the move to be accepted", start).await;
        let (old, new) = (from.sequencer.handle(shard).unwrap(), to.sequencer.handle(shard).unwrap());
        wait_for("the shard to have moved", async || new.leads() && old.local().is_none()).await;
        let nodes_known_to_sender = || world.sequencer.handle(shard).unwrap().nodes();
        wait_for("the sender's node to know of the move", async || nodes_known_to_sender().contains(&to.machine.id))
            .await;
        let seq = world.say(ann, group, text).await;
        received.collect_until_text(text).await;
        while woken.next_notification().await.seq != seq {}
        assert_eq!(world.services.receipts.read(ben, &[(group, seq)]).await, []);
        assert_eq!(listed_groups(&world.services, ben).await[0].read_seq, seq);
    }
    drop(hooks);
    world.stop().await;
}
