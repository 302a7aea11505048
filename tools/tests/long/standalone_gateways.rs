//! Standalone gateway processes. Their clients stay connected and miss nothing while the nodes are stopped, killed and
//! restarted. Also tests access to media across nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::SystemTime;

use gateway::client::{
    Connection, Error, Event, Greeting, MediaAbout, MessageClock, Outgoing, Push, Pushes, Session, SessionOptions,
    Standing, Transfers, Welcome, sha256_of,
};
use logstore::id::{ConversationId, MediaId, TimeMs, UserId};
use rustix::process::Signal;
use serde_json::Value;
use skein_test_support::{wait_for, wait_for_blocking, within_timeout};

use crate::dev_cluster::DevCluster;
use crate::support::process::send_signal;
use crate::support::test_node::{TestNode, client_options, unconfigured};

/// A test cluster of nodes and one standalone gateway, each in its own process.
struct Cluster {
    nodes: Vec<Node>,
    gateway: Value,
    processes: DevCluster,
}

/// A node's process, with the information needed to restart it.
struct Node {
    pid: u32,
    clients: String,
    http: String,
    command: Vec<String>,
    again: Option<Child>,
}

impl Cluster {
    fn start() -> Cluster {
        let env = TestNode::unstarted(tempfile::tempdir().unwrap());
        let processes = DevCluster::start(env, &["-n", "3", "--gateways", "1", "--shards", "4"]);
        let nodes = processes.rows[..3].iter().map(Node::from_row).collect();
        Cluster { nodes, gateway: processes.rows[3].clone(), processes }
    }

    /// The output of `skein cluster`.
    fn cluster_command(&self, words: &[&str]) -> Vec<u8> {
        let mut command = self.processes.env.skein(&["cluster"]);
        command.args(words).args(["-o", "json", "--data-dir"]).arg(self.processes.env.data());
        command.output().unwrap().stdout
    }

    /// Returns the gateways that the cluster lists, or `None` while no node responds.
    fn gateways(&self) -> Option<Value> {
        let status: Value = serde_json::from_slice(&self.cluster_command(&["status"])).ok()?;
        Some(status["gateways"].clone())
    }

    /// Returns, for each node, how many messages the gateway sent directly to it because it led the message's shard.
    fn messages_sent_to_leaders(&self) -> BTreeMap<usize, usize> {
        let metrics = get(self.gateway["http"].as_str().unwrap(), "/metrics").unwrap();
        let of_node = |line: &str| {
            let (node, count) = line.strip_prefix("skein_sends_to_leaders_total{node=\"")?.split_once("\"} ")?;
            Some((node.parse().ok()?, count.parse().ok()?))
        };
        metrics.lines().filter_map(of_node).collect()
    }

    /// The number of subscription responses that the gateway's connections have received.
    fn subscription_response_count(&self) -> Option<usize> {
        let metrics = get(self.gateway["http"].as_str().unwrap(), "/metrics")?;
        metrics.lines().find_map(|line| line.strip_prefix("skein_attaches_total ")?.parse().ok())
    }

    fn shard_count(&self) -> usize {
        let status: Value =
            wait_for_blocking("the node's status", || serde_json::from_str(&get(&self.nodes[0].http, "/status")?).ok());
        status["shards"].as_array().unwrap().len()
    }

    fn gateway_client_address(&self) -> String {
        self.gateway["clients"].as_str().unwrap().to_owned()
    }

    /// Returns the index of the node from which the gateway gets its live updates.
    fn followed_node_index(&self) -> usize {
        let http = self.gateway["http"].as_str().unwrap();
        let status = wait_for_blocking("the gateway to follow a node", || {
            let status: Value = serde_json::from_str(&get(http, "/status")?).ok()?;
            status["core"].as_str().map(str::to_owned)
        });
        let node = status.split("node ").nth(1).unwrap().trim_end_matches(')');
        node.parse::<usize>().unwrap() - 1
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if let Some(mut again) = node.again.take() {
                let _ = again.kill();
                let _ = again.wait();
            }
        }
    }
}

impl Node {
    fn from_row(row: &Value) -> Node {
        let pid = row["pid"].as_u64().unwrap() as u32;
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap();
        let words = line.split(|byte| *byte == 0).filter(|word| !word.is_empty());
        let command = words.map(|word| String::from_utf8(word.to_vec()).unwrap()).collect();
        let [clients, http] = ["clients", "http"].map(|port| row[port].as_str().unwrap().to_owned());
        Node { pid, clients, http, command, again: None }
    }

    fn stop_with_signal(&mut self, signal: Signal) {
        send_signal(self.pid, signal);
        match &mut self.again {
            Some(child) => drop(child.wait().unwrap()),
            // The node is another process's child and cannot be waited on, so poll until it is gone or a zombie.
            None => wait_for_blocking("the node to exit", || {
                match std::fs::read_to_string(format!("/proc/{}/stat", self.pid)) {
                    Ok(stat) => stat.contains(") Z ").then_some(()),
                    Err(_) => Some(()),
                }
            }),
        }
    }

    fn start_again(&mut self) {
        let mut command = unconfigured(&self.command[0]);
        let mut child = command.args(&self.command[1..]).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        wait_for_blocking("the node to be ready", || {
            assert_eq!(child.try_wait().unwrap(), None, "it has ended by itself");
            get(&self.http, "/readyz").filter(|answer| answer.contains("\"ready\":true"))
        });
        self.pid = child.id();
        self.again = Some(child);
    }
}

fn get(http: &str, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(http).ok()?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    answer.split_once("\r\n\r\n").map(|(_, body)| body.to_owned())
}

/// Signs in as `name` and subscribes to live delivery. Returns the session and the id of the 1:1 conversation with
/// `peer`.
async fn sign_in_and_subscribe(server: &str, name: &str, peer: &str) -> (Session, ConversationId) {
    let (connection, _pushes) = Connection::connect(server, client_options()).await.unwrap();
    let tokens = connection.login(name, &format!("{name}-demo")).await.unwrap();
    let session = Session::start(server, SessionOptions::default(), Arc::new(tokens.access_token)).await.unwrap();
    let standing = session.sender().connection().await.unwrap();
    let peer = standing.find_users(&[peer.to_owned()], &[]).await.unwrap().remove(0);
    (session, ConversationId::direct(tokens.user.id, peer.id))
}

/// Sends numbered texts, all at once, and waits until each is durable.
async fn send(session: &Session, conversation: ConversationId, numbers: std::ops::Range<usize>) {
    let sender = session.sender();
    let text = |n: usize| Outgoing::text(conversation, n.to_string(), sender.clock());
    let tickets = sender.send_all(numbers.map(text).collect()).await.unwrap();
    for ticket in tickets {
        ticket.settled().await.unwrap().expect("nobody hears of a node that was stopped");
    }
}

/// Sends until a whole batch goes directly to the shard's current leader. Messages sent to a former leader do not
/// count.
async fn send_to_leader(
    cluster: &Cluster,
    (session, conversation): (&Session, ConversationId),
    sent: &mut usize,
    led_before: Option<usize>,
) -> usize {
    wait_for("a batch that goes directly to the leader", async || {
        let before = tokio::task::block_in_place(|| cluster.messages_sent_to_leaders());
        send(session, conversation, *sent..*sent + BATCH_SIZE).await;
        *sent += BATCH_SIZE;
        let now = tokio::task::block_in_place(|| cluster.messages_sent_to_leaders());
        let went = |node: &usize, count: &usize| count - before.get(node).copied().unwrap_or(0) >= BATCH_SIZE;
        match now.iter().find(|(node, count)| went(node, count)) {
            Some((node, _)) if Some(*node) != led_before => Ok(*node),
            _ => Err(now.clone()),
        }
    })
    .await
}

/// The text of the last message, which tells the receiver to stop reading.
const LAST_MESSAGE_TEXT: &str = "end";

/// Receives texts until `LAST_MESSAGE_TEXT`, asserting that each arrives once, in order and on one connection. Returns how many
/// preceded `LAST_MESSAGE_TEXT`.
async fn receive_until_end(session: &mut Session, conversation: ConversationId) -> usize {
    let mut heard = 0;
    loop {
        match within_timeout("the next event", session.next()).await.unwrap() {
            Event::Record(record) if record.conversation == conversation && !record.content.is_empty() => {
                if record.content == LAST_MESSAGE_TEXT.as_bytes() {
                    return heard;
                }
                assert_eq!(record.content, heard.to_string().as_bytes(), "nothing missing, nothing twice");
                heard += 1;
            }
            Event::Offline { error, .. } => panic!("a connection was dropped: {error}"),
            _ => {}
        }
    }
}

const BATCH_SIZE: usize = 40;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_clients_are_unaffected_by_node_restarts_and_kills() {
    let mut cluster = tokio::task::spawn_blocking(Cluster::start).await.unwrap();
    let (alice, conversation) = sign_in_and_subscribe(&cluster.gateway_client_address(), "alice", "bob").await;
    let (mut bob, _) = sign_in_and_subscribe(&cluster.gateway_client_address(), "bob", "alice").await;
    let hearing = tokio::spawn(async move { receive_until_end(&mut bob, conversation).await });
    let is_listed = |gateways: &Value| {
        let gateway = &gateways[0];
        (gateway["gateway"] == cluster.gateway["clients"] && gateway["connections"] == 2).then_some(())
    };
    tokio::task::block_in_place(|| wait_for_blocking("the gateway to be listed", || is_listed(&cluster.gateways()?)));
    let attaches = 2 * tokio::task::block_in_place(|| cluster.shard_count());
    tokio::task::block_in_place(|| {
        wait_for_blocking("all subscriptions", || {
            cluster.subscription_response_count().filter(|answers| *answers == attaches)
        })
    });

    let mut sent = 0;
    let to_bob = (&alice, conversation);
    let leader = send_to_leader(&cluster, to_bob, &mut sent, None).await;
    let moved = tokio::task::block_in_place(|| cluster.cluster_command(&["transfer", "--from", &leader.to_string()]));
    assert!(String::from_utf8(moved).unwrap().contains("\"moved\":true"));
    send_to_leader(&cluster, to_bob, &mut sent, Some(leader)).await;

    for at in 0..3 {
        let stopped = async { tokio::task::block_in_place(|| cluster.nodes[at].stop_with_signal(Signal::TERM)) };
        tokio::join!(send(&alice, conversation, sent..sent + BATCH_SIZE), stopped);
        sent += BATCH_SIZE;
        send(&alice, conversation, sent..sent + BATCH_SIZE).await;
        sent += BATCH_SIZE;
        tokio::task::block_in_place(|| cluster.nodes[at].start_again());
    }
    let followed = tokio::task::block_in_place(|| cluster.followed_node_index());
    let killed = async { tokio::task::block_in_place(|| cluster.nodes[followed].stop_with_signal(Signal::KILL)) };
    tokio::join!(send(&alice, conversation, sent..sent + BATCH_SIZE), killed);
    sent += BATCH_SIZE;
    send(&alice, conversation, sent..sent + BATCH_SIZE).await;
    sent += BATCH_SIZE;
    assert_ne!(tokio::task::block_in_place(|| cluster.followed_node_index()), followed, "another one is followed");
    tokio::task::block_in_place(|| cluster.nodes[followed].start_again());

    let leader = send_to_leader(&cluster, to_bob, &mut sent, None).await;
    let killed = async { tokio::task::block_in_place(|| cluster.nodes[leader - 1].stop_with_signal(Signal::KILL)) };
    tokio::join!(send(&alice, conversation, sent..sent + BATCH_SIZE), killed);
    sent += BATCH_SIZE;
    send_to_leader(&cluster, to_bob, &mut sent, Some(leader)).await;
    let end = Outgoing::text(conversation, LAST_MESSAGE_TEXT, alice.sender().clock());
    alice.sender().send_all(vec![end]).await.unwrap();
    assert_eq!(hearing.await.unwrap(), sent);
    let attaches_now = tokio::task::block_in_place(|| cluster.subscription_response_count());
    assert_eq!(attaches_now, Some(attaches), "live connections resumed without resubscribing");
}

/// Waits for the first session event for which `pick` returns a value, and returns that value.
async fn next_matching<T>(session: &mut Session, pick: impl Fn(Event) -> Option<T>) -> T {
    loop {
        let event = within_timeout("the next event", session.next()).await.unwrap();
        if let Some(picked) = pick(event) {
            return picked;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delivery_receipt_reaches_another_node_before_it_is_committed() {
    let cluster = tokio::task::spawn_blocking(Cluster::start).await.unwrap();
    let (mut alice, conversation) = sign_in_and_subscribe(&cluster.nodes[0].clients, "alice", "bob").await;
    let (mut bob, _) = sign_in_and_subscribe(&cluster.nodes[1].clients, "bob", "alice").await;
    let as_bob = bob.sender().connection().await.unwrap();
    let (mut sent, mut receipts) = (0, BTreeSet::new());
    wait_for("a receipt that bypasses the log", async || {
        send(&alice, conversation, sent..sent + 1).await;
        sent += 1;
        let seq_id = |event| match event {
            Event::Record(record) if record.conversation == conversation => Some(record.seq_id),
            _ => None,
        };
        let upto = next_matching(&mut bob, seq_id).await;
        assert!(as_bob.delivered(&[(conversation, upto)]).await.unwrap().is_empty());
        let delivered = |event| if let Event::Receipt(receipt) = event { Some(receipt.delivered) } else { None };
        // A receipt can arrive in two ways: forwarded directly before it is committed, and from the replicated log. The
        // log reports each position only once, so a duplicate proves that the direct path was used too.
        !receipts.insert(next_matching(&mut alice, delivered).await)
    })
    .await;
}

/// Signs alice in on a new connection.
async fn sign_in_alice(server: &str) -> Result<(Connection, Welcome), Error> {
    let (connection, _pushes) = Connection::connect(server, client_options()).await?;
    let token = connection.login("alice", "alice-demo").await?.access_token;
    let welcome = connection.hello(Greeting { token, ..Greeting::default() }).await?;
    Ok((connection, welcome))
}

/// Downloads a file through a server.
async fn download_via(server: &str, media: MediaId) -> Result<Vec<u8>, Error> {
    let (alice, _) = sign_in_alice(server).await?;
    let download = alice.get_media(media, None).await?;
    let mut bytes = Vec::new();
    Transfers::new(None).unwrap().download(&download.request, &mut bytes).await?;
    Ok(bytes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn media_is_available_through_any_node_while_the_node_storing_it_is_up() {
    let mut cluster = tokio::task::spawn_blocking(Cluster::start).await.unwrap();
    let (alice, Welcome { user, clock, .. }) = sign_in_alice(&cluster.gateway_client_address()).await.unwrap();
    let conversation = ConversationId::direct(user.id, user.id);
    let (size, hash) = sha256_of(&b"a duck"[..]).await.unwrap();
    let about = MediaAbout { conversation, size, hash, mime: "image/png".into(), name: "duck.png".into() };
    let upload = alice.create_media(&about, clock.id()).await.unwrap();
    Transfers::new(None).unwrap().upload(&upload.request, std::io::Cursor::new(b"a duck")).await.unwrap();
    let holder = cluster.nodes.iter().position(|node| upload.request.url.contains(&node.http)).unwrap();
    for node in &cluster.nodes {
        assert_eq!(download_via(&node.clients, upload.media).await.unwrap(), b"a duck");
    }

    tokio::task::block_in_place(|| cluster.nodes[holder].stop_with_signal(Signal::KILL));
    let other = cluster.nodes[(holder + 1) % 3].clients.clone();
    wait_for("the file to be reported as unavailable", async || {
        let error = download_via(&other, upload.media).await.unwrap_err();
        error.to_string().contains("which stores this file, is unavailable")
    })
    .await;
    tokio::task::block_in_place(|| cluster.nodes[holder].start_again());
    assert_eq!(wait_for("the file to be back", async || download_via(&other, upload.media).await).await, b"a duck");
}

/// Connects a device of the user. Returns the connection, its stream of pushed frames and the user id.
async fn connect_device(server: &str, name: &str) -> (Connection, Pushes, UserId) {
    let (connection, pushes) = Connection::connect(server, client_options()).await.unwrap();
    let token = connection.login(name, &format!("{name}-demo")).await.unwrap().access_token;
    let greeting = Greeting { token, device: name.into(), attach: true, ..Greeting::default() };
    let user = connection.hello(greeting).await.unwrap().user.id;
    (connection, pushes, user)
}

/// Sends a first 1:1 message, which lets its sender see the recipient's presence.
async fn write_to(connection: &Connection, name: &str) {
    let conversation = connection.open_direct_named(name).await.unwrap().conversation;
    let clock = MessageClock::new(TimeMs(0), SystemTime::UNIX_EPOCH);
    connection.send(0, &[Outgoing::text(conversation, "hello", clock)]).await.unwrap().remove(0).unwrap();
}

/// Waits for a push that reports this presence status for the user.
async fn wait_for_presence(pushes: &mut Pushes, user: UserId, standing: Standing) {
    let is_it = |push: Option<Push>| match push.expect("the connection stands") {
        Push::Presences(told) => told.iter().any(|one| (one.user, one.standing) == (user, standing)),
        _ => false,
    };
    let told = async { while !is_it(pushes.next().await) {} };
    within_timeout(format!("the presence {standing:?}"), told).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_sees_a_user_go_offline_when_their_gateway_or_node_dies() {
    let mut cluster = tokio::task::spawn_blocking(Cluster::start).await.unwrap();
    let (bob, mut to_bob, _) = connect_device(&cluster.nodes[0].clients, "bob").await;
    write_to(&bob, "alice").await;
    let user = bob.find_users(&["alice".to_owned()], &[]).await.unwrap().remove(0).id;
    assert_eq!(bob.watch_presence(&[user]).await.unwrap()[0].standing, Standing::Offline);

    let _behind_the_gateway = connect_device(&cluster.gateway_client_address(), "alice").await;
    wait_for_presence(&mut to_bob, user, Standing::Online).await;
    send_signal(cluster.gateway["pid"].as_u64().unwrap() as u32, Signal::KILL);
    wait_for_presence(&mut to_bob, user, Standing::Offline).await;

    let _at_a_node = connect_device(&cluster.nodes[1].clients, "alice").await;
    wait_for_presence(&mut to_bob, user, Standing::Online).await;
    tokio::task::block_in_place(|| cluster.nodes[1].stop_with_signal(Signal::KILL));
    wait_for_presence(&mut to_bob, user, Standing::Offline).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn background_presence_and_watches_survive_a_kill_of_the_gateways_core() {
    let mut cluster = tokio::task::spawn_blocking(Cluster::start).await.unwrap();
    let (alice, _to_alice, user) = connect_device(&cluster.gateway_client_address(), "alice").await;
    let (bob, mut to_bob, _) = connect_device(&cluster.gateway_client_address(), "bob").await;
    write_to(&bob, "alice").await;
    bob.watch_presence(&[user]).await.unwrap();
    alice.set_presence(true).await.unwrap();
    wait_for_presence(&mut to_bob, user, Standing::Background).await;

    let followed = tokio::task::block_in_place(|| cluster.followed_node_index());
    tokio::task::block_in_place(|| cluster.nodes[followed].stop_with_signal(Signal::KILL));
    wait_for_presence(&mut to_bob, user, Standing::Background).await;
    alice.set_presence(false).await.unwrap();
    wait_for_presence(&mut to_bob, user, Standing::Online).await;
}
