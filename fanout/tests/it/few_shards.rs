//! A node with few shards has as many webhook requests and push notifications in flight as a node with 64.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use fanout::Limits;
use fanout::hook::{Hooks, Outside, Position, Post, WebhookEvent};
use fanout::push::{self, Notification, Provider, Providers, PushOptions, Pushed};
use fanout::tail::Presence;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use logstore::id::{ConversationId, TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::{Record, Token};
use skein_test_support::wait_for;

use crate::hooks::mock_webhook;
use crate::world::{World, id_now};

const RESPONSE_TIME: Duration = Duration::from_millis(50);
const HOOK: &str = "archive";

/// A webhook receiver that takes [`RESPONSE_TIME`] for a request.
#[derive(Clone, Default)]
struct SlowReceiver(Arc<Mutex<ReceiverState>>);

#[derive(Default)]
struct ReceiverState {
    in_flight: usize,
    in_flight_peak: usize,
    /// Responses are withheld until the peak has reached this number, so that the machine's speed does not matter.
    awaited_peak: usize,
    conversations_in_flight: BTreeSet<ConversationId>,
    /// Whether two requests in flight ever had events of the same conversation.
    has_overlapped: bool,
    /// Requests with events of this conversation fail.
    refused: Option<ConversationId>,
    refusals: usize,
    /// The seq_ids of the accepted events, in order of arrival.
    accepted: BTreeMap<ConversationId, Vec<u64>>,
}

impl SlowReceiver {
    async fn subscribe(&self, world: &World) -> Arc<Hooks> {
        let hooks = Hooks::start(Arc::clone(&world.sequencer), Arc::new(self.clone()));
        hooks.set(mock_webhook(HOOK, 0)).await.unwrap();
        hooks
    }

    async fn respond(&self, mut body: Bytes) -> Pushed {
        let events: Vec<_> =
            std::iter::from_fn(|| Some((ConversationId(body.try_get_u128().ok()?), body.get_u64()))).collect();
        let conversations: BTreeSet<_> = events.iter().map(|(conversation, _)| *conversation).collect();
        self.begin_request(&conversations);
        tokio::time::sleep(RESPONSE_TIME).await;
        while self.is_withholding() {
            tokio::time::sleep(RESPONSE_TIME).await;
        }
        let state = &mut *self.0.lock();
        state.in_flight -= 1;
        state.conversations_in_flight.retain(|conversation| !conversations.contains(conversation));
        if state.refused.is_some_and(|refused| conversations.contains(&refused)) {
            state.refusals += 1;
            return Pushed::Later { after: Duration::ZERO };
        }
        events.into_iter().for_each(|(conversation, seq)| state.accepted.entry(conversation).or_default().push(seq));
        Pushed::Accepted
    }

    fn begin_request(&self, conversations: &BTreeSet<ConversationId>) {
        let state = &mut *self.0.lock();
        state.in_flight += 1;
        state.in_flight_peak = state.in_flight_peak.max(state.in_flight);
        state.has_overlapped |= !state.conversations_in_flight.is_disjoint(conversations);
        state.conversations_in_flight.extend(conversations);
    }

    fn is_withholding(&self) -> bool {
        let state = self.0.lock();
        state.in_flight_peak < state.awaited_peak
    }

    /// Waits for each group's events up to the seq_id `last`, and checks that each arrived once and in order.
    async fn expect_events(&self, groups: &[ConversationId], last: u64) {
        for group in groups {
            let complete = async || self.0.lock().accepted.get(group).filter(|seqs| seqs.contains(&last)).cloned();
            assert_eq!(wait_for("a group's last event", complete).await, Vec::from_iter(1..=last));
        }
        assert!(!self.0.lock().has_overlapped, "a conversation was in two requests at once");
    }
}

impl Post for SlowReceiver {
    fn post(&self, body: Bytes) -> BoxFuture<'_, Pushed> {
        self.respond(body).boxed()
    }
}

impl Outside for SlowReceiver {
    fn receiver(&self, _: &str, _: &str, _: &str) -> Result<Arc<dyn Post>, String> {
        Ok(Arc::new(self.clone()))
    }

    fn receiver_of_user(&self, name: &str, url: &str, secret: &str) -> Result<Arc<dyn Post>, String> {
        self.receiver(name, url, secret)
    }

    fn records(&self, _: &WebhookEvent<'_>, records: &[Record]) -> Bytes {
        let mut body = Vec::new();
        for record in records {
            body.put_u128(record.head.conversation.0);
            body.put_u64(record.head.seq.0);
        }
        body.into()
    }

    fn presences(&self, _: &str, _: &[Presence], _: TimeMs) -> Bytes {
        Bytes::new()
    }
}

/// Creates a group, and retries while the owner is over the rate limit.
async fn create_group(world: &World, owner: UserId) -> ConversationId {
    let request = id_now();
    wait_for("a new group", async || world.services.groups.create(owner, "a group", Vec::new(), request).await).await.0
}

/// Checks that the peak number of webhook requests in flight is `expected`, both live and in a replay from segments.
async fn check_webhook_concurrency(shards: u16, expected: usize) {
    let new_receiver =
        || SlowReceiver(Arc::new(Mutex::new(ReceiverState { awaited_peak: expected, ..Default::default() })));
    let (world, receiver) = (World::with_shards(shards).await, new_receiver());
    let [ann] = world.users(["ann"]).await;
    let hooks = receiver.subscribe(&world).await;
    let mut groups = Vec::new();
    wait_for(format!("{expected} requests in flight"), async || {
        groups.extend(join_all((0..16).map(|_| create_group(&world, ann))).await);
        !receiver.is_withholding()
    })
    .await;
    // Each group has more than a request holds, so that the replay needs as many requests as there are groups.
    for text in &["a", "b", "c"].map(|letter| letter.repeat(11 << 10)) {
        join_all(groups.iter().map(|group| world.say(ann, *group, text))).await;
    }
    receiver.expect_events(&groups, 4).await;
    assert_eq!(receiver.0.lock().in_flight_peak, expected);

    hooks.remove(HOOK).await.unwrap();
    drop(hooks);
    world.seal().await;
    let (world, receiver) = (world.restarted().await, new_receiver());
    let hooks = receiver.subscribe(&world).await;
    hooks.replay(HOOK, Position::Since(TimeMs(0))).await.unwrap();
    receiver.expect_events(&groups, 4).await;
    assert_eq!(receiver.0.lock().in_flight_peak, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn three_shards_have_66_webhook_requests_in_flight_and_keep_each_conversation_in_order() {
    check_webhook_concurrency(3, 66).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_64_shards_has_one_webhook_request_in_flight() {
    check_webhook_concurrency(64, 64).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_event_holds_back_the_position_and_survives_a_restart_although_later_ones_were_accepted() {
    let (world, receiver) = (World::with_shards(1).await, SlowReceiver::default());
    let [ann] = world.users(["ann"]).await;
    let hooks = receiver.subscribe(&world).await;
    let stuck = create_group(&world, ann).await;
    receiver.expect_events(&[stuck], 1).await;
    receiver.0.lock().refused = Some(stuck);
    world.say(ann, stuck, "refused").await;
    let after_refused = world.replica_of(stuck).applied();
    wait_for("a request with that event alone", async || receiver.0.lock().refusals > 0).await;
    join_all((0..8).map(|_| create_group(&world, ann))).await;
    wait_for("an event of another conversation", async || receiver.0.lock().accepted.len() > 1).await;
    // The position is stored every second, which is less than the delay before the third attempt.
    wait_for("three attempts", async || receiver.0.lock().refusals >= 3).await;
    assert!(hooks.reached(HOOK)[0].1 < after_refused);
    drop(hooks);

    let (world, receiver) = (world.restarted().await, SlowReceiver::default());
    let hooks = receiver.subscribe(&world).await;
    wait_for("the position to advance", async || hooks.reached(HOOK)[0].1 >= after_refused).await;
    assert_eq!(receiver.0.lock().accepted[&stuck].last(), Some(&2));
}

/// A push provider that counts its requests and never responds.
#[derive(Default)]
struct SilentProvider(AtomicUsize);

impl Provider for SilentProvider {
    fn push<'a>(&'a self, _: &'a Notification) -> BoxFuture<'a, Pushed> {
        self.0.fetch_add(1, Ordering::Relaxed);
        std::future::pending().boxed()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_shard_has_more_than_64_push_notifications_in_flight() {
    let (world, provider) = (World::with_shards(1).await, Arc::new(SilentProvider::default()));
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let providers: Providers = [("silent".to_owned(), provider.clone() as Arc<dyn Provider>)].into_iter().collect();
    world.services.devices.wake_by(providers.clone());
    let token = Token { provider: "silent".into(), token: "of ben".into() };
    world.services.devices.register(ben, 0, 0, "phone".into(), token).await.unwrap();
    let (limits, options) = (Arc::new(Limits::default()), PushOptions { settles: Duration::ZERO });
    push::start(world.services.clone(), &world.sequencer, providers, world.tails.clone(), limits, options);
    join_all((0..100).map(|_| async { world.say(ann, world.group(ann, &[ben]).await, "hello").await })).await;
    wait_for("100 notifications in flight", async || provider.0.load(Ordering::Relaxed) == 100).await;
}
