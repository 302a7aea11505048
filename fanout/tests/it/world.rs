//! The test fixture: shards, services and live delivery, and a mock gateway that records what it receives.
//!
//! With `SKEIN_TEST_PLACEMENT=1`, the fixture is a cluster instead of one node, and the tests call the services of a node
//! that has no replica of most shards.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fanout::service::{Outgoing, SendOutcome, Services};
use fanout::tail::{Attachment, Delivery, GatewayId, Hint, Listener, Subscription, TailSink, Tails};
use fanout::{Extras, Limits, Quote, extras};
use futures::future::join_all;
use logstore::RecordKind;
use logstore::id::*;
use parking_lot::Mutex;
use prost::Message;
use sequencer::state::StateView;
use sequencer::{Clock, CursorMoved, Sequencer, Shard, SystemClock};
use skein_test_support::{TIMEOUT, wait_for, within_timeout};
use tokio::sync::oneshot;

use crate::node::{Machine, Node};

pub const GATEWAY: GatewayId = GatewayId(1);

pub struct World {
    /// The first node is the one whose services the tests call. The next three fields are its parts.
    pub nodes: Vec<Node>,
    pub sequencer: Arc<Sequencer>,
    pub services: Arc<Services>,
    pub tails: Arc<Tails>,
    /// Each shard's replica at startup, on whichever node it is.
    replicas: Vec<Arc<Shard>>,
    pub sink: Arc<Sink>,
    connections: AtomicU64,
    places: Mutex<HashMap<(ConnectionId, ConversationId), u64>>,
    clock: Arc<OffsetClock>,
}

/// The system clock plus a settable offset in milliseconds, and whether a change of the offset may be an error.
#[derive(Default)]
struct OffsetClock(AtomicU64, AtomicBool);

impl Clock for OffsetClock {
    fn now(&self) -> TimeMs {
        TimeMs(SystemClock.now().0 + self.0.load(Ordering::Relaxed))
    }

    fn may_be_wrong(&self) -> bool {
        self.1.load(Ordering::Relaxed)
    }
}

impl World {
    pub async fn new() -> World {
        World::with_limits(Limits::default()).await
    }

    pub async fn with_limits(limits: Limits) -> World {
        let is_placed = std::env::var_os("SKEIN_TEST_PLACEMENT").is_some_and(|value| value == "1");
        World::start(if is_placed { Machine::cluster() } else { Machine::standalone() }, limits).await
    }

    /// One node at the first format level, for tests of older levels and of what happens within one process.
    pub async fn standalone() -> World {
        World::start(Machine::standalone(), Limits::default()).await
    }

    /// Like `standalone`, with this many shards.
    pub async fn with_shards(shards: u16) -> World {
        let mut machines = Machine::standalone();
        machines[0].shards = shards;
        World::start(machines, Limits::default()).await
    }

    /// Like `standalone`, with one shard that drops removed data from its files within this time.
    pub async fn dropping_within(time: Duration) -> World {
        let mut machines = Machine::standalone();
        (machines[0].shards, machines[0].drop_within) = (1, time);
        World::start(machines, Limits::default()).await
    }

    /// A cluster in which each shard is on one node.
    pub async fn placed(limits: Limits) -> World {
        World::start(Machine::cluster(), limits).await
    }

    /// Restarts the nodes, so that data already written to segment files is no longer in memory.
    pub async fn restarted(self) -> World {
        self.stop().await;
        let mut machines: Vec<Machine> = self.nodes.into_iter().map(|node| node.machine).collect();
        machines.sort_by_key(|machine| machine.id);
        World::start(machines, Limits::default()).await
    }

    /// Shuts the nodes down.
    pub async fn stop(&self) {
        join_all(self.nodes.iter().map(Node::stop)).await;
    }

    async fn start(machines: Vec<Machine>, limits: Limits) -> World {
        let (clock, sink) = (Arc::<OffsetClock>::default(), Arc::new(Sink::default()));
        let mut nodes = Node::start_all(machines, limits, clock.clone()).await;
        // Call a node with few replicas, and without the shard that stores the cluster metadata.
        nodes.sort_by_key(|node| (node.sequencer.handles()[0].leads(), node.sequencer.local_replicas().len()));
        let mut replicas: Vec<_> = nodes.iter().flat_map(|node| node.sequencer.local_replicas()).collect();
        replicas.sort_by_key(|shard| shard.id());
        for node in &nodes {
            node.tails.register(GATEWAY, Arc::clone(&sink) as Arc<dyn TailSink>);
        }
        World {
            sequencer: Arc::clone(&nodes[0].sequencer),
            services: Arc::clone(&nodes[0].services),
            tails: Arc::clone(&nodes[0].tails),
            nodes,
            replicas,
            sink,
            connections: AtomicU64::new(1),
            places: Mutex::default(),
            clock,
        }
    }

    /// One replica of each shard, in order of shard id.
    pub fn replicas(&self) -> &[Arc<Shard>] {
        &self.replicas
    }

    pub fn replica_of(&self, conversation: ConversationId) -> &Arc<Shard> {
        &self.replicas[usize::from(self.sequencer.handle_of(conversation).id().0)]
    }

    pub fn replica_of_media(&self, media: MediaId) -> &Arc<Shard> {
        &self.replicas[usize::from(self.sequencer.handle_of_media(media).id().0)]
    }

    /// The node that has a replica of the shard.
    pub fn node_of(&self, shard: ShardId) -> &Node {
        self.nodes.iter().find(|node| node.sequencer.handle(shard).unwrap().local().is_some()).unwrap()
    }

    /// Advances the shards' clock. In a cluster, a node trusts the jump only after it has polled its peers' clocks.
    pub async fn later(&self, by: Duration) {
        self.clock.0.fetch_add(by.as_millis() as u64, Ordering::Relaxed);
        let now = self.clock.now();
        wait_for("the shards' clocks to advance", async || self.replicas.iter().all(|shard| shard.now() >= now)).await;
    }

    /// Runs `work` while the clock is wrong by `ahead`, and then waits until the shards have followed it back.
    pub async fn with_wrong_clock(&self, ahead: Duration, work: impl Future<Output = ()>) {
        self.sequencer.upgrade_shard_formats(sequencer::Level::NEWEST).await.unwrap();
        self.clock.1.store(true, Ordering::Relaxed);
        self.later(ahead).await;
        work.await;
        self.clock.0.fetch_sub(ahead.as_millis() as u64, Ordering::Relaxed);
        let is_back = |shard: &Arc<Shard>| shard.now().0 <= self.clock.now().0 + 1000;
        wait_for("log time to go back", async || self.replicas.iter().all(is_back)).await;
        self.clock.1.store(false, Ordering::Relaxed);
    }

    /// Seals every shard, which moves its journal entries to segment files.
    pub async fn seal(&self) {
        for shard in self.replicas() {
            shard.seal().await.unwrap();
        }
    }

    /// Creates accounts with these names.
    pub async fn users<const N: usize>(&self, names: [&str; N]) -> [UserId; N] {
        let accounts = names.iter().map(|name| (name.to_string(), String::new())).collect();
        let users: Vec<UserId> =
            self.services.accounts.import(accounts).await.into_iter().map(Result::unwrap).collect();
        users.try_into().unwrap()
    }

    pub async fn group(&self, creator: UserId, members: &[UserId]) -> ConversationId {
        self.services.groups.create(creator, "a group", members.to_vec(), id_now()).await.unwrap().0
    }

    pub fn connection(&self) -> ConnectionId {
        ConnectionId(self.connections.fetch_add(1, Ordering::Relaxed))
    }

    /// Builds messages and numbers them in the connection's send order, as a gateway does.
    pub fn counted(&self, connection: ConnectionId, messages: Vec<(ConversationId, &str)>) -> Vec<Outgoing> {
        let mut places = self.places.lock();
        let count = |(conversation, text): (ConversationId, &str)| {
            let n = places.entry((connection, conversation)).or_default();
            *n += 1;
            Outgoing { n: *n, ..outgoing(conversation, text) }
        };
        messages.into_iter().map(count).collect()
    }

    /// Submits messages without waiting. The outcomes arrive on the returned channel.
    pub fn start_send(
        &self,
        sender: UserId,
        connection: ConnectionId,
        messages: Vec<Outgoing>,
    ) -> oneshot::Receiver<Vec<SendOutcome>> {
        let (tx, rx) = oneshot::channel();
        self.services.messages.send(sender, connection, messages, Box::new(|outcomes| drop(tx.send(outcomes))));
        rx
    }

    /// Sends messages and waits for their outcomes.
    pub async fn send(
        &self,
        sender: UserId,
        connection: ConnectionId,
        messages: Vec<(ConversationId, &str)>,
    ) -> Vec<SendOutcome> {
        let messages = self.counted(connection, messages);
        within_timeout("the outcomes of a send", self.start_send(sender, connection, messages)).await.unwrap()
    }

    /// Waits until a user's system log has `count` records. These notifications are written shortly after the request
    /// that causes them.
    pub async fn wait_for_signals(&self, user: UserId, count: u64) {
        let log = ConversationId::system(user);
        let is_told = |state: &StateView<'_>| (state.conversation(log)?.last_seq.0 >= count).then_some(());
        self.replica_of(log).wait_for(TIMEOUT, is_told).await.expect("the signal arrives");
    }

    /// Returns the users in `others` who may see `user`'s presence.
    pub async fn see(&self, user: UserId, others: &[UserId]) -> Vec<UserId> {
        let seen = self.services.relations.seen(others.iter().map(|by| (user, *by)).collect()).await.unwrap();
        seen.into_iter().map(|(_, by)| by).collect()
    }

    /// Sends one message, which must be accepted.
    /// Whether any record in the user's history of the conversation contains `text`.
    pub async fn shows(&self, user: UserId, conversation: ConversationId, text: &str) -> bool {
        let query =
            fanout::service::HistoryQuery { conversation, from: SeqId(0), to: SeqId(0), limit: 0, newest_first: false };
        let records = self.services.messages.history(user, query).await.unwrap().records;
        records.iter().any(|record| String::from_utf8_lossy(&record.body).contains(text))
    }

    pub async fn say(&self, sender: UserId, conversation: ConversationId, text: &str) -> SeqId {
        let connection = self.connection();
        self.send(sender, connection, vec![(conversation, text)]).await.remove(0).unwrap().seq
    }

    /// Sends a reply that quotes a message, given its seq_id, sender and text.
    pub async fn answer(
        &self,
        sender: UserId,
        conversation: ConversationId,
        (seq, author, words): (SeqId, UserId, &str),
        text: &str,
    ) -> SeqId {
        let reply_to = Some(Quote { seq_id: seq.0, sender: author.0, preview: words.into() });
        let body = extras::join(&Extras { reply_to, ..Extras::default() }.encode_to_vec(), text.as_bytes());
        let answer = Outgoing { kind: RecordKind::TEXT.with_extras(), body, n: 1, ..outgoing(conversation, "") };
        self.start_send(sender, self.connection(), vec![answer]).await.unwrap().remove(0).unwrap().seq
    }

    /// Subscribes a connection on every shard.
    pub async fn attach(&self, user: UserId, connection: ConnectionId) -> Vec<Attachment> {
        let mut attachments = Vec::new();
        for shard in self.replicas() {
            let announcement = Subscription { gateway: GATEWAY, connection, user, cursor: LogIndex(0), bodies: true };
            let attachment = self.node_of(shard.id()).tails.announce(shard.id(), announcement).await.unwrap();
            self.sink.fences.lock().insert((connection, shard.id()), attachment.as_of);
            attachments.push(attachment);
        }
        attachments
    }

    /// Ends a connection's subscriptions.
    pub fn detach(&self, connection: ConnectionId, user: UserId) {
        self.nodes.iter().for_each(|node| node.tails.detach(GATEWAY, connection, user));
    }

    /// Subscribes a connection to the shards on which this can complete without waiting, and returns those shards.
    pub fn attach_unchanged(
        &self,
        user: UserId,
        connection: ConnectionId,
        cursors: &[(ShardId, LogIndex)],
    ) -> Vec<ShardId> {
        let mut answers = Vec::new();
        for node in &self.nodes {
            let here = cursors.iter().filter(|(shard, _)| self.node_of(*shard).machine.id == node.machine.id);
            let here: Vec<_> = here.copied().collect();
            answers.extend(node.tails.announce_to_all(Listener { gateway: GATEWAY, connection }, user, &here));
        }
        answers.sort_unstable();
        self.sink.fences.lock().extend(answers.iter().map(|(shard, as_of)| ((connection, *shard), *as_of)));
        answers.into_iter().map(|(shard, _)| shard).collect()
    }
}

/// Builds a message that has no position in a connection's send order.
pub fn outgoing(conversation: ConversationId, text: &str) -> Outgoing {
    Outgoing {
        conversation,
        client_msg_id: id_now(),
        kind: RecordKind::TEXT,
        body: Bytes::copy_from_slice(text.as_bytes()),
        epoch: 1,
        n: 0,
    }
}

/// A new UUIDv7 with the current time.
pub fn id_now() -> ClientMsgId {
    static NEXT_ID_SUFFIX: AtomicU64 = AtomicU64::new(1);
    let counter = u128::from(NEXT_ID_SUFFIX.fetch_add(1, Ordering::Relaxed));
    ClientMsgId(u128::from(SystemClock.now().0) << 80 | 7 << 76 | 2 << 62 | counter)
}

/// Returns a future's output, and how often it had to wait: for a commit, another node, the disk or its turn.
pub async fn count_waits<F: Future>(future: F) -> (F::Output, usize) {
    let (mut future, mut polls) = (Box::pin(future), 0);
    let output = std::future::poll_fn(|cx| {
        polls += 1;
        future.as_mut().poll(cx)
    })
    .await;
    (output, polls - 1)
}

/// Runs the futures concurrently and returns their outputs in order.
pub async fn all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut futures: Vec<_> = futures.map(Box::pin).collect();
    let mut outputs: Vec<Option<F::Output>> = futures.iter().map(|_| None).collect();
    std::future::poll_fn(|context| {
        for (future, output) in futures.iter_mut().zip(&mut outputs) {
            if output.is_none()
                && let std::task::Poll::Ready(done) = future.as_mut().poll(context)
            {
                *output = Some(done);
            }
        }
        if outputs.iter().all(Option::is_some) { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
    outputs.into_iter().flatten().collect()
}

struct DeliveredRecord {
    connection: ConnectionId,
    shard: ShardId,
    index: LogIndex,
    conversation: ConversationId,
    seq: SeqId,
    quote: Option<Quote>,
    ignores_mentions: bool,
}

/// For each connection and shard, the log index at which catch-up ends and live delivery begins.
type LiveDeliveryStarts = HashMap<(ConnectionId, ShardId), LogIndex>;

/// A mock gateway that records what it receives.
#[derive(Default)]
pub struct Sink {
    records: Mutex<Vec<DeliveredRecord>>,
    /// The cursor updates received, each with the index of the log entry that moved the cursor.
    cursors: Mutex<Vec<(ConnectionId, ShardId, LogIndex, CursorMoved)>>,
    fences: Mutex<LiveDeliveryStarts>,
    pub receipts: Mutex<Vec<(ConnectionId, CursorMoved)>>,
    pub passed_on: Mutex<Vec<(ConnectionId, CursorMoved)>>,
    pub hints: Mutex<Vec<(ConnectionId, Hint)>>,
}

impl Sink {
    /// Returns, in order, the records delivered live to a connection. Records covered by its catch-up are excluded.
    pub fn of(&self, connection: ConnectionId) -> Vec<(ConversationId, SeqId)> {
        let fences = self.fences.lock();
        let above =
            |got: &&DeliveredRecord| fences.get(&(got.connection, got.shard)).is_some_and(|as_of| got.index > *as_of);
        let records = self.records.lock();
        let of = records.iter().filter(|got| got.connection == connection).filter(above);
        of.map(|got| (got.conversation, got.seq)).collect()
    }

    /// The connections that have received a message with the order not to flag its mentions.
    pub fn ignoring_mentions(&self, message: (ConversationId, SeqId)) -> Vec<ConnectionId> {
        let records = self.records.lock();
        let ignoring = records.iter().filter(|got| (got.conversation, got.seq) == message && got.ignores_mentions);
        ignoring.map(|got| got.connection).collect()
    }

    /// The quote with which a connection has received a reply live.
    pub fn quote_in(&self, connection: ConnectionId, reply: (ConversationId, SeqId)) -> Option<Quote> {
        let records = self.records.lock();
        records.iter().find(|got| got.connection == connection && (got.conversation, got.seq) == reply)?.quote.clone()
    }

    /// Takes the records delivered live to any connection since the last call, in log order within each shard.
    pub fn take(&self) -> Vec<(ConnectionId, ConversationId, SeqId)> {
        let fences = self.fences.lock();
        let above =
            |got: &DeliveredRecord| fences.get(&(got.connection, got.shard)).is_some_and(|as_of| got.index > *as_of);
        let records = std::mem::take(&mut *self.records.lock());
        let above = records.into_iter().filter(above);
        above.map(|got| (got.connection, got.conversation, got.seq)).collect()
    }

    /// Removes and returns the recorded receipts (other users' read or delivered positions). The `take` method does the
    /// same for records.
    pub fn take_cursors(&self) -> Vec<(ConnectionId, CursorMoved)> {
        let (fences, cursors) = (self.fences.lock(), std::mem::take(&mut *self.cursors.lock()));
        let above = cursors
            .into_iter()
            .filter(|(to, shard, index, _)| fences.get(&(*to, *shard)).is_some_and(|as_of| index > as_of));
        above.map(|(to, .., cursor)| (to, cursor)).chain(self.passed_on.lock().drain(..)).collect()
    }
}

fn record_per_connection<T: Clone>(
    items: &[(T, Range<u32>)],
    connections: &[ConnectionId],
    into: &Mutex<Vec<(ConnectionId, T)>>,
) {
    for (item, to) in items {
        into.lock().extend(connections[to.start as usize..to.end as usize].iter().map(|c| (*c, item.clone())));
    }
}

impl TailSink for Sink {
    fn deliver(&self, delivery: Delivery) {
        let (shard, index) = (delivery.shard, delivery.batch.applied.index);
        for (number, target) in delivery.targets.iter().enumerate() {
            let head = &delivery.batch.applied.records[target.record as usize].head;
            let (conversation, seq) = (head.conversation, head.seq);
            let to = delivery.listeners(number);
            let quote = Extras::of(head.kind, &delivery.batch.body(target.record as usize)).reply_to;
            let ignores_mentions = target.ignores_mentions;
            let got = |&connection| DeliveredRecord {
                connection,
                shard,
                index,
                conversation,
                seq,
                quote: quote.clone(),
                ignores_mentions,
            };
            self.records.lock().extend(to.iter().map(got));
        }
        record_per_connection(&delivery.receipts, &delivery.connections, &self.receipts);
        for (cursor, to) in &delivery.receipts {
            let to = &delivery.connections[to.start as usize..to.end as usize];
            self.cursors.lock().extend(to.iter().map(|to| (*to, shard, index, cursor.clone())));
        }
    }

    fn reset(&self, shard: ShardId, floor: LogIndex) {
        panic!("no tail of a test is that long: shard {shard}, {floor}");
    }

    fn receipts(&self, _: ShardId, receipts: Vec<(CursorMoved, Range<u32>)>, connections: Vec<ConnectionId>) {
        record_per_connection(&receipts, &connections, &self.passed_on);
    }

    fn hint(&self, hint: &Hint, connections: &[ConnectionId]) {
        self.hints.lock().extend(connections.iter().map(|connection| (*connection, hint.clone())));
    }
}
