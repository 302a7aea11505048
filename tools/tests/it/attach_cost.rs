//! The cost of attaching must depend on the user's conversations, not on the number of shards. The cluster has two nodes
//! with one replica of each shard, so half of the shards are remote.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use gateway::client::protocol::capability::SPARSE_CURSOR;
use gateway::client::{Connection, Greeting, MessageClock, Options, Push};
use serde_json::Value;

use crate::support::test_node::unconfigured;
use crate::support::three_nodes::get_text;

const CONVERSATIONS: usize = 5;
/// The home shard and one shard for each conversation. The counter may include the last subscription of the previous
/// attach, because it rises after the frames are sent.
const SUBSCRIPTIONS_MAX: usize = 2 + CONVERSATIONS;
/// For each conversation its summary, its records and a `caught_up`, and one more `caught_up` at the end.
const FRAMES_MAX: usize = 3 * CONVERSATIONS + 1;
/// Ample for founding 1,024 shards with a debug build on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);

/// `skein dev cluster`, with the addresses of its first node.
struct Cluster {
    parent: Child,
    clients: String,
    http: String,
    _dir: tempfile::TempDir,
}

impl Cluster {
    fn start(shards: u16, base_port: &str) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let mut command = unconfigured(env!("CARGO_BIN_EXE_skein"));
        command.args(["dev", "cluster", "-n", "2", "--replicas", "1", "--shards", &shards.to_string(), "-o", "json"]);
        command.args(["--base-port", base_port]);
        let mut parent = command.arg("--data-dir").arg(dir.path().join("c")).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(parent.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let rows: Vec<Value> = serde_json::from_str(&line).expect("a table of processes");
        let [clients, http] = ["clients", "http"].map(|port| rows[0][port].as_str().unwrap().to_owned());
        Cluster { parent, clients, http, _dir: dir }
    }

    /// The number of subscriptions of connections to shards that the first node has made.
    fn subscriptions(&self) -> usize {
        let metrics = get_text(&self.http, "/metrics");
        metrics.lines().find_map(|line| line.strip_prefix("skein_attaches_total ")?.parse().ok()).unwrap_or(0)
    }

    /// Attaches a new device. Returns the numbers of frames, of conversations in them, and of subscriptions.
    async fn attach(&self, token: &str) -> (usize, usize, usize) {
        let before = self.subscriptions();
        let (connection, mut pushes) = Connection::connect(&self.clients, Options::default()).await.unwrap();
        let greeting = Greeting { token: token.into(), attach: true, bodies: true, ..Greeting::default() };
        connection.hello_with_capabilities(greeting, &[SPARSE_CURSOR]).await.unwrap();
        let (mut frames, mut conversations) = (0, 0);
        loop {
            frames += 1;
            match tokio::time::timeout(TIMEOUT, pushes.next()).await.unwrap().expect("the connection stays open") {
                Push::Attached { rows, .. } => conversations += rows.len(),
                Push::CaughtUp { all: true, .. } => return (frames, conversations, self.subscriptions() - before),
                _ => {}
            }
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _ = Command::new("kill").args(["-TERM", &self.parent.id().to_string()]).status();
        let _ = self.parent.wait();
    }
}

/// Registers a user and creates their groups. Returns the user's access token.
async fn user_with_groups(server: &str) -> String {
    let (connection, _pushes) = Connection::connect(server, Options::default()).await.unwrap();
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
    // On the default ports, a cluster could take those of another test's cluster that is starting or has a node down.
    for (shards, base_port) in [(64, "21800"), (1024, "22000")] {
        let cluster = Cluster::start(shards, base_port);
        let token = user_with_groups(&cluster.clients).await;
        // Until the new cluster has put its place index to use, a connection subscribes to every shard.
        let deadline = Instant::now() + TIMEOUT;
        let (frames, conversations, subscriptions) = loop {
            let cost @ (_, conversations, subscriptions) = cluster.attach(&token).await;
            if (conversations == CONVERSATIONS && subscriptions < usize::from(shards) / 2) || Instant::now() > deadline
            {
                break cost;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        };
        assert_eq!(conversations, CONVERSATIONS);
        assert!(frames <= FRAMES_MAX, "{frames} frames with {shards} shards");
        assert!((1..=SUBSCRIPTIONS_MAX).contains(&subscriptions), "{subscriptions} subscriptions with {shards} shards");
    }
}
