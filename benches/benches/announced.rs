//! Measures the cost of subscribing a million connected users on a core node: `cargo bench --bench announced`.
//!
//! Every user is in a 1:1 conversation, half of the users are also in a group of 50, and there are as many messages as
//! 1:1 conversations. Two cases are measured, without a network link between the gateway and the core node:
//!
//! - `bench_resubscribe`: a gateway fails over from another core node and resubscribes all its connections. It uses its
//!   usual batch size and sends each batch to all shards at once. Measures the time until the last connection is
//!   subscribed (target for a million: 5 s).
//! - `bench_attach`: all users unsubscribe from live delivery, then subscribe again (attach) with up-to-date sync
//!   cursors. Measures CPU time per user, across all shards (target 3 us).
//!
//! After each case, every user must be subscribed to their conversations exactly once, and messages must reach their
//! members' connections and no others.
//!
//! By default, the shards' state rows are in memory. With `SKEIN_SEALED=1` they are only in files, as after a restart:
//! every lookup reads from disk, and subscribing completes asynchronously. That case can be run with fewer users.
//!
//! Other environment variables: `SKEIN_USERS` (default 1,000,000) and `SKEIN_SHARDS` (default 64, as on a real node).

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use benches::{Load, ScaledClock, Shards, ShardsOptions, Texts, cpu_time, env_number};
use fanout::Limits;
use fanout::tail::{Announcement, Delivery, GatewayId, Hint, Listener, Resume, TailSink, Tails};
use logstore::id::{ClientMsgId, ConnectionId, ConversationId, LogIndex, ShardId, TimeMs, UserId};
use sequencer::{Clock, Command, CursorMoved, Outcome, Proposal, ProposalResult, Send, Shard};

/// The same allocator as the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const MILLION: u64 = 1_000_000;
const RESUBSCRIBE_TARGET_SECONDS: f64 = 5.0;
const ATTACH_TARGET_MICROS: f64 = 3.0;
const GATEWAY: GatewayId = GatewayId(1);
const MEMBERS_PER_GROUP: u64 = 50;
/// Groups created per proposal.
const GROUPS_PER_PROPOSAL: usize = 1000;
/// The delivery check sends a message to this many 1:1 conversations, and to this many groups.
const CHECKED_CONVERSATIONS: u64 = 16;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

fn main() {
    let root =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("cannot create a temporary directory under target/");
    let (clock, load) =
        (ScaledClock::new(1), Load::new(env_number("SKEIN_USERS", MILLION) / 2, Texts::single_of_size(8)));
    let mut shards = open_shards(root.path(), &clock);
    create_conversations_and_messages(&shards, &load, clock.now());
    if is_state_only_on_disk() {
        shards.seal();
        shards.settle();
        shards.close();
        shards = open_shards(root.path(), &clock);
    }
    let core = CoreNode::new(shards, load, clock);
    core.bench_resubscribe();
    core.bench_attach();
    core.close();
}

/// Opens the shards with a size threshold so high that entries are sealed into segment files only on request.
fn open_shards(dir: &Path, clock: &Arc<ScaledClock>) -> Shards {
    let shards = env_number("SKEIN_SHARDS", 64) as u16;
    Shards::open(dir, &ShardsOptions { shards, file_bytes: 64 << 20, seal_bytes: 1 << 30, merge_inputs: 16 }, clock)
}

fn is_state_only_on_disk() -> bool {
    env_number("SKEIN_SEALED", 0) > 0
}

fn create_conversations_and_messages(shards: &Shards, load: &Load, now: TimeMs) {
    let began = Instant::now();
    shards.open_conversations(load);
    shards.send(load, 0, load.conversations());
    for shard in shards.sequencer().shards() {
        let is_here = |group: &u64| shards.sequencer().shard_of(ConversationId::group(*group)).id() == shard.id();
        let groups: Vec<u64> = (0..group_count(load)).filter(is_here).collect();
        groups.chunks(GROUPS_PER_PROPOSAL).for_each(|groups| create_groups(shard, groups, now));
    }
    println!(
        "setup: created {} 1:1 conversations, as many messages and {} groups of {MEMBERS_PER_GROUP} in {:.1} s",
        load.conversations(),
        group_count(load),
        began.elapsed().as_secs_f64(),
    );
}

/// The number of groups needed to hold half of the users.
fn group_count(load: &Load) -> u64 {
    load.conversations() / MEMBERS_PER_GROUP
}

/// Returns a group's members in ascending order.
fn group_members(group: u64) -> Vec<UserId> {
    (1..=MEMBERS_PER_GROUP).map(|n| UserId(group * MEMBERS_PER_GROUP + n)).collect()
}

fn create_groups(shard: &Shard, groups: &[u64], now: TimeMs) {
    let create = |group: &u64| Command::GroupCreate {
        group: ConversationId::group(*group),
        creator: group_members(*group)[0],
        request: ClientMsgId(u128::from(now.0) << 80 | u128::from(*group)),
        name: format!("group {group}"),
        members: group_members(*group),
    };
    let (told, answer) = channel::<ProposalResult>();
    let reply = Box::new(move |results| drop(told.send(results)));
    shard.propose(Proposal { commands: groups.iter().map(create).collect(), pipeline: Vec::new(), reply });
    let results = answer.recv().expect("the shard did not reply to the proposal");
    assert!(results.iter().all(|result| matches!(result, Ok(Outcome::Group { .. }))), "cannot create a group");
}

/// A core node's delivery side (the shards' in-memory tails), with a stub gateway subscribed to it.
struct CoreNode {
    shards: Shards,
    tails: Arc<Tails>,
    gateway: Arc<CountingGateway>,
    /// For each log entry that has records, the connections that the entry was delivered to, in ascending order.
    heard: Receiver<Vec<ConnectionId>>,
    /// One connection per user. Each connection id equals the user's id.
    connections: Vec<(ConnectionId, UserId)>,
    load: Load,
    clock: Arc<ScaledClock>,
}

impl CoreNode {
    fn new(shards: Shards, load: Load, clock: Arc<ScaledClock>) -> CoreNode {
        let start = async { Tails::start(shards.sequencer().clone(), Arc::new(Limits::default())) };
        let tails = shards.runtime().block_on(start);
        let began = Instant::now();
        while !tails.is_surveyed() {
            std::thread::sleep(Duration::from_millis(1));
        }
        println!(
            "member scan: finding the shards of each user's conversations took {:.2} s",
            began.elapsed().as_secs_f64()
        );
        let (told, heard) = channel();
        let gateway = Arc::new(CountingGateway { told, hinted: AtomicU64::new(0) });
        tails.register(GATEWAY, gateway.clone());
        let connections = (1..=2 * load.conversations()).map(|n| (ConnectionId(n), UserId(n))).collect();
        CoreNode { shards, tails, gateway, heard, connections, load, clock }
    }

    fn bench_resubscribe(&self) {
        let began = Instant::now();
        self.shards.runtime().block_on(self.take_over_connections());
        let seconds = began.elapsed().as_secs_f64();
        self.check_subscriptions_and_delivery(1);
        let of_a_million = seconds * MILLION as f64 / self.connections.len() as f64;
        println!(
            "announced: subscribed {} connections to {} shards in {seconds:.2} s, or {of_a_million:.2} s per \
                 million (target {RESUBSCRIBE_TARGET_SECONDS}: {})",
            self.connections.len(),
            self.shards.sequencer().shards().len(),
            target_status(of_a_million, RESUBSCRIBE_TARGET_SECONDS),
        );
    }

    /// Subscribes all of a gateway's connections, as a core node does when it replaces a failed one.
    async fn take_over_connections(&self) {
        let mut arriving = Vec::new();
        for part in self.connections.chunks(Resume::TOGETHER) {
            let resume = self.tails.take_over(GATEWAY, part).await;
            for (shard, after) in self.tails.dispatched() {
                let (tails, resume) = (self.tails.clone(), resume.clone());
                arriving.push(tokio::spawn(async move { tails.resume(&resume, shard, after).await }));
            }
        }
        for part in arriving {
            part.await.expect("the subscriptions could not be resumed without skipping log entries");
        }
    }

    fn bench_attach(&self) {
        self.connections.iter().for_each(|&(connection, user)| self.tails.detach(GATEWAY, connection, user));
        let shards = self.shards.sequencer().shards();
        let upto: Vec<(ShardId, LogIndex)> = shards.iter().map(|shard| (shard.id(), shard.applied())).collect();
        let before = cpu_time();
        self.connections.iter().for_each(|&(connection, user)| self.attach(connection, user, &upto));
        let us = (cpu_time() - before).as_secs_f64() * 1e6 / self.connections.len() as f64;
        self.check_subscriptions_and_delivery(2);
        println!(
            "attached: {} up-to-date users to {} shards: {us:.2} us of CPU per user (target \
                 {ATTACH_TARGET_MICROS}: {})",
            self.connections.len(),
            shards.len(),
            target_status(us, ATTACH_TARGET_MICROS),
        );
    }

    /// Subscribes a user's connection to live delivery, as a core node does. Completes synchronously if the required
    /// state rows are in memory.
    fn attach(&self, connection: ConnectionId, user: UserId, cursors: &[(ShardId, LogIndex)]) {
        let unchanged = self.tails.announce_to_all(Listener { gateway: GATEWAY, connection }, user, cursors);
        if unchanged.len() == cursors.len() {
            return;
        }
        assert!(
            is_state_only_on_disk(),
            "subscribing user {user} did not complete synchronously, although all state rows are in memory"
        );
        for &(shard, cursor) in cursors.iter().filter(|(shard, _)| unchanged.iter().all(|(other, _)| other != shard)) {
            let announcement = Announcement { gateway: GATEWAY, connection, user, cursor, bodies: true };
            let told = self
                .shards
                .runtime()
                .block_on(self.tails.announce(shard, announcement))
                .expect("the subscription request failed");
            assert!(told.rows.is_empty() && told.records.is_empty() && told.as_of >= cursor, "{told:?}");
        }
    }

    /// Checks that every user is subscribed to their conversations exactly once and receives their messages, also in a
    /// new group. `round` makes the messages unique.
    fn check_subscriptions_and_delivery(&self, round: u64) {
        let directs = (0..self.load.conversations()).map(|n| Load::conversation(n).0);
        for id in directs.chain((0..group_count(&self.load)).map(ConversationId::group)) {
            self.tails.typing(self.shards.sequencer().shard_of(id).id(), id, UserId(0));
        }
        let seated = self.connections.len() as u64 + group_count(&self.load) * MEMBERS_PER_GROUP;
        assert_eq!(
            self.gateway.hinted.swap(0, Ordering::Relaxed),
            seated,
            "wrong total number of subscribers across all conversations"
        );
        // The members of this new group are not in any other group yet.
        let new = group_count(&self.load) + round;
        create_groups(self.shards.sequencer().shard_of(ConversationId::group(new)), &[new], self.clock.now());
        self.assert_delivered_to(&group_members(new));
        let some = |count: u64| (0..count).step_by((count / CHECKED_CONVERSATIONS).max(1) as usize);
        let directs = some(self.load.conversations()).map(Load::conversation).map(|(id, users)| (id, users.to_vec()));
        let groups = some(group_count(&self.load)).map(|group| (ConversationId::group(group), group_members(group)));
        for (number, (conversation, users)) in (round << 40..).zip(directs.chain(groups)) {
            self.send_and_check_recipients(number, conversation, &users);
        }
    }

    /// Sends a message and checks that exactly `users` (ascending) receive it.
    fn send_and_check_recipients(&self, number: u64, conversation: ConversationId, users: &[UserId]) {
        let send = Send { conversation, sender: users[0], ..self.load.message(number, self.clock.now()) };
        let shard = self.shards.sequencer().shard_of(conversation);
        let sent = self.shards.runtime().block_on(shard.execute(Command::Send(send)));
        assert!(matches!(sent, Ok(Outcome::Sent(_))), "{sent:?}");
        self.assert_delivered_to(users);
    }

    fn assert_delivered_to(&self, users: &[UserId]) {
        let theirs: Vec<ConnectionId> = users.iter().map(|user| ConnectionId(user.0)).collect();
        assert_eq!(
            self.heard.recv_timeout(DELIVERY_TIMEOUT),
            Ok(theirs),
            "the message was not delivered to exactly the expected connections"
        );
    }

    fn close(self) {
        self.shards.runtime().block_on(self.tails.shutdown());
        self.shards.close();
    }
}

/// A gateway stub that counts message deliveries and transient events, such as typing indicators.
struct CountingGateway {
    told: Sender<Vec<ConnectionId>>,
    /// Number of connections that received a transient event, such as a typing indicator.
    hinted: AtomicU64,
}

impl TailSink for CountingGateway {
    fn deliver(&self, delivery: Delivery) {
        let listeners = (0..delivery.targets.len()).flat_map(|target| delivery.listeners(target));
        let mut heard: Vec<ConnectionId> = listeners.copied().collect();
        heard.sort_unstable();
        drop(self.told.send(heard));
    }

    fn reset(&self, shard: ShardId, floor: LogIndex) {
        panic!("shard {shard} reported missed entries up to {floor}, although nothing was written");
    }

    fn receipts(&self, _: ShardId, _: Vec<(CursorMoved, Range<u32>)>, _: Vec<ConnectionId>) {}

    fn hint(&self, _: &Hint, connections: &[ConnectionId]) {
        self.hinted.fetch_add(connections.len() as u64, Ordering::Relaxed);
    }
}

fn target_status(is: f64, gate: f64) -> &'static str {
    if is <= gate { "met" } else { "MISSED" }
}
