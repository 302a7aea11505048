//! Offers real servers more messages than their memory budget sustains. They must slow the heavy senders down, keep
//! accepting their messages, and never refuse a user who sends one message a second.

use std::cell::Cell;
use std::pin::pin;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use fanout::Code;
use futures::future::join_all;
use futures::stream::{self, StreamExt};
use gateway::client::{Connection, Greeting, MessageClock, Outgoing, Pushes};
use logstore::id::ConversationId;
use skein_test_support::wait_for;
use tokio::time::{interval, sleep};

use crate::support::cluster::TestCluster;
use crate::support::test_node::{TestNode, client_options};

/// About the smallest budget that is allowed, and the slowest sealing. A sealed message takes too little memory for two
/// cores to exhaust a budget, so the unsealed ones have to.
const SETTINGS: [&str; 4] = [
    "--set=process.memory=100MiB",
    "--set=sequencer.seal_bytes_per_second=1MiB",
    "--set=process.workers=1",
    NO_RATE_LIMIT,
];
/// By default, a user's messages beyond 1,000 a second wait in the socket, which would hold back most of the load.
const NO_RATE_LIMIT: &str = "--set=abuse.user_messages=off";
/// The random bytes of a text. They do not compress, so a node seals at most 1,400 messages a second.
const TEXT_RANDOM_BYTES: usize = 750;
/// Over five times what a node can seal.
const OFFERED_PER_SECOND: u32 = 5 * 2_400;
const HEAVY_USERS: usize = 4;
const MESSAGES_PER_FRAME: usize = 25;
/// Enough to keep up the offered rate while replies are slow.
const FRAMES_IN_FLIGHT_MAX: usize = 8;
/// Each user sends to this many groups in turn, so that the load reaches several leaders.
const GROUPS_PER_USER: usize = 4;
const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn an_overloaded_cluster_keeps_serving_heavy_senders_and_never_refuses_a_light_one() {
    let (_cluster, servers) = start_cluster();
    let users = Users::connect(&servers).await;
    let observe = async {
        // A slow machine needs long to fill the budget, so each wait is only for progress.
        while users.heavy.iter().any(|user| user.busy.get() == 0) {
            let before = users.heavy_stored();
            assert!(before < 1_000_000, "the budget cannot hold so many messages");
            wait_for("more messages to be stored", async || users.heavy_stored() > before).await;
        }
        for _ in 0..3 {
            let all = || users.heavy.iter().chain([&users.light]).map(|user| user.stored.get());
            let before: Vec<u64> = all().collect();
            let have_advanced = || all().zip(&before).all(|(now, before)| now > *before);
            wait_for("a further message of every user", async || have_advanced()).await;
        }
    };
    users.offer_during(observe).await;
}

#[tokio::test]
#[ignore = "takes five minutes; `.ci/nightly sustained` runs it"]
async fn one_node_accepts_messages_in_every_second_of_five_minutes() {
    let mut node = TestNode::unstarted(tempfile::tempdir().unwrap()).with_server_args(&SETTINGS);
    node.start();
    overload_for_five_minutes(std::slice::from_ref(&node.listen)).await;
}

#[tokio::test]
#[ignore = "takes five minutes; `.ci/nightly sustained` runs it"]
async fn a_cluster_accepts_messages_in_every_second_of_five_minutes() {
    let (_cluster, servers) = start_cluster();
    overload_for_five_minutes(&servers).await;
}

async fn overload_for_five_minutes(servers: &[String]) {
    let users = Users::connect(servers).await;
    let mut stored = Vec::new();
    let observe = async {
        for _ in 0..300 {
            let before = users.heavy_stored();
            sleep(SECOND).await;
            stored.push(users.heavy_stored() - before);
        }
    };
    users.offer_during(observe).await;
    let shares: Vec<u64> = users.heavy.iter().map(|user| user.stored.get()).collect();
    let busy: u64 = users.heavy.iter().map(|user| user.busy.get()).sum();
    println!("{servers:?}: {busy} refused; stored for each user {shares:?}, and in each second {stored:?}");
    assert!(busy >= 4 * users.heavy_stored(), "the load was less than five times what was stored");
    assert!(!stored.contains(&0), "no message was stored for a second");
    assert!(shares.iter().all(|share| 2 * share * HEAVY_USERS as u64 > users.heavy_stored()), "unfair shares");
}

/// Starts three nodes and a gateway. Returns their addresses too.
fn start_cluster() -> (TestCluster, Vec<String>) {
    let settings = SETTINGS.map(str::to_owned).into();
    let mut cluster = TestCluster::builder().shards(3).tls().cores(|_| true).server_args(settings).start();
    cluster.start_gateway_with(&[1, 2, 3], &["--dev", NO_RATE_LIMIT]);
    let nodes = [3, 2, 1].map(|node| cluster.clients(node).to_owned());
    let servers = [cluster.env.listen.clone()].into_iter().chain(nodes).collect();
    (cluster, servers)
}

fn random_text() -> String {
    STANDARD.encode(rand::random::<[u8; TEXT_RANDOM_BYTES]>())
}

struct Users {
    heavy: Vec<User>,
    light: User,
}

impl Users {
    /// Spreads the users over all nodes and gateways.
    async fn connect(servers: &[String]) -> Users {
        let mut heavy = Vec::new();
        for (number, server) in servers.iter().cycle().take(HEAVY_USERS + 1).enumerate() {
            heavy.push(User::connect(server, &format!("user{number}")).await);
        }
        Users { light: heavy.pop().unwrap(), heavy }
    }

    fn heavy_stored(&self) -> u64 {
        self.heavy.iter().map(|user| user.stored.get()).sum()
    }

    /// Offers the load until `observe` ends, and checks that the light user was never refused.
    async fn offer_during(&self, observe: impl Future<Output = ()>) {
        let period = SECOND * (HEAVY_USERS * MESSAGES_PER_FRAME) as u32 / OFFERED_PER_SECOND;
        let heavy = self.heavy.iter().map(|user| user.keep_sending(MESSAGES_PER_FRAME, period, FRAMES_IN_FLIGHT_MAX));
        tokio::select! {
            _ = join_all(heavy.chain([self.light.keep_sending(1, SECOND, 1)])) => unreachable!("the senders do not end"),
            () = observe => {}
        }
        assert!(self.light.stored.get() > 0);
        assert_eq!(self.light.busy.get(), 0, "the light user was refused");
    }
}

struct User {
    connection: Connection,
    _pushes: Pushes,
    clock: MessageClock,
    groups: Vec<ConversationId>,
    stored: Cell<u64>,
    busy: Cell<u64>,
}

impl User {
    async fn connect(server: &str, name: &str) -> User {
        let (connection, _pushes) = Connection::connect(server, client_options()).await.unwrap();
        let clock = MessageClock::new(connection.ping().await.unwrap(), SystemTime::now());
        let request = clock.id();
        let account =
            wait_for("an account", async || connection.register(name, "a long password", request).await).await;
        connection.hello(Greeting { token: account.access_token, ..Greeting::default() }).await.unwrap();
        let mut groups = Vec::new();
        for _ in 0..GROUPS_PER_USER {
            let group = wait_for("a group", async || connection.create_group("club", &[], clock.id()).await).await;
            groups.push(group.conversation);
        }
        User { connection, _pushes, clock, groups, stored: Cell::new(0), busy: Cell::new(0) }
    }

    /// Sends a frame in each period, and retries nothing.
    async fn keep_sending(&self, messages: usize, period: Duration, in_flight_max: usize) {
        let mut ticks = interval(period);
        let due = stream::poll_fn(|context| ticks.poll_tick(context).map(Some));
        let sent = due.zip(stream::iter(self.groups.iter().cycle().zip(1..))).then(|(_, (group, epoch))| async move {
            let frame: Vec<_> = (0..messages).map(|_| Outgoing::text(*group, random_text(), self.clock)).collect();
            self.connection.begin_send(epoch, &frame, false).await.unwrap()
        });
        let mut replies = pin!(sent.map(|reply| reply.wait()).buffered(in_flight_max));
        while let Some(outcomes) = replies.next().await {
            for outcome in outcomes.unwrap() {
                match outcome.map_err(|refusal| refusal.code()) {
                    Ok(_) => self.stored.set(self.stored.get() + 1),
                    Err(Some(Code::Busy | Code::PredecessorFailed)) => self.busy.set(self.busy.get() + 1),
                    // A leader may change on a busy machine.
                    Err(code) => assert!(matches!(code, Some(Code::Unavailable | Code::Timeout)), "{code:?}"),
                }
            }
        }
    }
}
