//! The cost of attaching must depend on the user's conversations, not on the number of shards. The cluster has two nodes
//! with one replica of each shard, so half of the shards are remote.

use std::time::SystemTime;

use gateway::client::protocol::capability::SPARSE_CURSOR;
use gateway::client::{Connection, Greeting, MessageClock, Push};
use skein_test_support::{wait_for, within_timeout};

use crate::dev_cluster::DevCluster;
use crate::support::http::get_text;
use crate::support::test_node::{TestNode, client_options};

const CONVERSATIONS: usize = 5;
/// The home shard and one shard for each conversation. The counter may include the last subscription of the previous
/// attach, because it rises after the frames are sent.
const SUBSCRIPTIONS_MAX: usize = 2 + CONVERSATIONS;
/// For each conversation its summary, its records and a `caught_up`, and one more `caught_up` at the end.
const FRAMES_MAX: usize = 3 * CONVERSATIONS + 1;

/// `skein dev cluster`, with the addresses of its first node.
struct Cluster {
    clients: String,
    http: String,
    _processes: DevCluster,
}

impl Cluster {
    fn start(shards: u16) -> Cluster {
        let env = TestNode::unstarted(tempfile::tempdir().unwrap());
        let processes = DevCluster::start(env, &["-n", "2", "--replicas", "1", "--shards", &shards.to_string()]);
        let [clients, http] = ["clients", "http"].map(|port| processes.rows[0][port].as_str().unwrap().to_owned());
        Cluster { clients, http, _processes: processes }
    }

    /// The number of subscriptions of connections to shards that the first node has made.
    fn subscriptions(&self) -> usize {
        let metrics = get_text(&self.http, "/metrics");
        metrics.lines().find_map(|line| line.strip_prefix("skein_attaches_total ")?.parse().ok()).unwrap_or(0)
    }

    /// Attaches a new device. Returns the numbers of frames, of conversations in them, and of subscriptions.
    async fn attach(&self, token: &str) -> (usize, usize, usize) {
        let before = self.subscriptions();
        let (connection, mut pushes) = Connection::connect(&self.clients, client_options()).await.unwrap();
        let greeting = Greeting { token: token.into(), attach: true, bodies: true, ..Greeting::default() };
        connection.hello_with_capabilities(greeting, &[SPARSE_CURSOR]).await.unwrap();
        let (mut frames, mut conversations) = (0, 0);
        loop {
            frames += 1;
            match within_timeout("a push", pushes.next()).await.expect("the connection stays open") {
                Push::Attached { rows, .. } => conversations += rows.len(),
                Push::CaughtUp { all: true, .. } => return (frames, conversations, self.subscriptions() - before),
                _ => {}
            }
        }
    }
}

/// Registers a user and creates their groups. Returns the user's access token.
async fn user_with_groups(server: &str) -> String {
    let (connection, _pushes) = Connection::connect(server, client_options()).await.unwrap();
    let clock = MessageClock::new(connection.ping().await.unwrap(), SystemTime::now());
    let token = connection.register("ann", "a long password", clock.id()).await.unwrap().access_token;
    connection.hello(Greeting { token: token.clone(), ..Greeting::default() }).await.unwrap();
    for _ in 0..CONVERSATIONS {
        connection.create_group("club", &[], clock.id()).await.unwrap();
    }
    token
}

#[tokio::test]
async fn an_attach_costs_the_same_few_frames_and_subscriptions_with_64_and_with_1024_shards() {
    for shards in [64, 1024] {
        let cluster = Cluster::start(shards);
        let token = user_with_groups(&cluster.clients).await;
        // Until the new cluster has put its place index to use, a connection subscribes to every shard.
        let (frames, _, subscriptions) = wait_for("an attach that uses the place index", async || {
            let cost @ (_, conversations, subscriptions) = cluster.attach(&token).await;
            if conversations == CONVERSATIONS && subscriptions < usize::from(shards) / 2 { Ok(cost) } else { Err(cost) }
        })
        .await;
        assert!(frames <= FRAMES_MAX, "{frames} frames with {shards} shards");
        assert!((1..=SUBSCRIPTIONS_MAX).contains(&subscriptions), "{subscriptions} subscriptions with {shards} shards");
    }
}
