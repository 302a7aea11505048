//! Standalone gateway processes. Their clients stay connected and miss nothing while the nodes are stopped, killed and
//! restarted. Also tests access to media across nodes.

use std::collections::BTreeMap;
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

use crate::support::cluster::TestCluster;
use crate::support::http::{get_json, get_text};
use crate::support::process::wait_for_command;
use crate::support::test_node::{CommandOutput, client_options};

/// Starts three nodes and a gateway that knows all of them.
fn start_cluster() -> TestCluster {
    let mut cluster = TestCluster::builder().shards(4).tls().cores(|_| true).start();
    cluster.start_gateway_with(&[1, 2, 3], &["--dev"]);
    cluster
}

fn stop_with_signal(cluster: &mut TestCluster, node: u64, signal: Signal) {
    let server = cluster.running.remove(&node).unwrap();
    server.signal(signal);
    server.wait_for_exit();
}

/// Starts a node, and waits until it passes the check of a rolling restart.
fn start_again(cluster: &mut TestCluster, node: u64) {
    cluster.start_nodes(node..=node);
    wait_for_blocking("the node to be ready", || get_json(cluster.http(node), "/readyz")["ready"] == true);
}

/// Runs `skein cluster` against node 1.
fn cluster_command(cluster: &TestCluster, words: &[&str]) -> CommandOutput {
    cluster.run_on(1, &[&["cluster"], words, &["-o=json", "--data-dir", cluster.env.data().to_str().unwrap()]].concat())
}

/// Returns the gateways that the cluster lists, or `None` while no node responds.
fn gateways(cluster: &TestCluster) -> Option<Value> {
    Some(cluster_command(cluster, &["status"]).json().pop()?["gateways"].take())
}

/// Returns, for each node, how many messages the gateway sent directly to it because it led the message's shard.
fn messages_sent_to_leaders(cluster: &TestCluster) -> BTreeMap<u64, usize> {
    let of_node = |line: &str| {
        let (node, count) = line.strip_prefix("skein_sends_to_leaders_total{node=\"")?.split_once("\"} ")?;
        Some((node.parse().ok()?, count.parse().ok()?))
    };
    get_text(&cluster.env.http, "/metrics").lines().filter_map(of_node).collect()
}

/// The number of subscription responses that the gateway's connections have received.
fn subscription_response_count(cluster: &TestCluster) -> Option<usize> {
    let metrics = get_text(&cluster.env.http, "/metrics");
    metrics.lines().find_map(|line| line.strip_prefix("skein_attaches_total ")?.parse().ok())
}

fn shard_count(cluster: &TestCluster) -> usize {
    get_json(cluster.http(1), "/status")["shards"].as_array().unwrap().len()
}

fn wait_for_followed_node(cluster: &TestCluster) -> u64 {
    wait_for_blocking("the gateway to follow a node", || cluster.followed_node())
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
    cluster: &TestCluster,
    (session, conversation): (&Session, ConversationId),
    sent: &mut usize,
    led_before: Option<u64>,
) -> u64 {
    wait_for("a batch that goes directly to the leader", async || {
        let before = tokio::task::block_in_place(|| messages_sent_to_leaders(cluster));
        send(session, conversation, *sent..*sent + BATCH_SIZE).await;
        *sent += BATCH_SIZE;
        let now = tokio::task::block_in_place(|| messages_sent_to_leaders(cluster));
        let went = |node: &u64, count: &usize| count - before.get(node).copied().unwrap_or(0) >= BATCH_SIZE;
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
    let mut cluster = tokio::task::spawn_blocking(start_cluster).await.unwrap();
    let (alice, conversation) = sign_in_and_subscribe(&cluster.env.listen, "alice", "bob").await;
    let (mut bob, _) = sign_in_and_subscribe(&cluster.env.listen, "bob", "alice").await;
    let hearing = tokio::spawn(async move { receive_until_end(&mut bob, conversation).await });
    let is_listed = |gateways: &Value| {
        let gateway = &gateways[0];
        (gateway["gateway"] == cluster.env.listen && gateway["connections"] == 2).then_some(())
    };
    tokio::task::block_in_place(|| wait_for_command("the gateway to be listed", || is_listed(&gateways(&cluster)?)));
    let attaches = 2 * tokio::task::block_in_place(|| shard_count(&cluster));
    tokio::task::block_in_place(|| {
        wait_for_blocking("all subscriptions", || {
            subscription_response_count(&cluster).filter(|answers| *answers == attaches)
        })
    });

    let mut sent = 0;
    let to_bob = (&alice, conversation);
    let leader = send_to_leader(&cluster, to_bob, &mut sent, None).await;
    let moved = tokio::task::block_in_place(|| cluster_command(&cluster, &["transfer", "--from", &leader.to_string()]));
    assert!(moved.stdout_text().contains("\"moved\":true"));
    send_to_leader(&cluster, to_bob, &mut sent, Some(leader)).await;

    for node in 1..=3 {
        let stopped = async { tokio::task::block_in_place(|| stop_with_signal(&mut cluster, node, Signal::TERM)) };
        tokio::join!(send(&alice, conversation, sent..sent + BATCH_SIZE), stopped);
        sent += BATCH_SIZE;
        send(&alice, conversation, sent..sent + BATCH_SIZE).await;
        sent += BATCH_SIZE;
        tokio::task::block_in_place(|| start_again(&mut cluster, node));
    }
    let followed = tokio::task::block_in_place(|| wait_for_followed_node(&cluster));
    let killed = async { tokio::task::block_in_place(|| stop_with_signal(&mut cluster, followed, Signal::KILL)) };
    tokio::join!(send(&alice, conversation, sent..sent + BATCH_SIZE), killed);
    sent += BATCH_SIZE;
    send(&alice, conversation, sent..sent + BATCH_SIZE).await;
    sent += BATCH_SIZE;
    assert_ne!(tokio::task::block_in_place(|| wait_for_followed_node(&cluster)), followed, "another one is followed");
    tokio::task::block_in_place(|| start_again(&mut cluster, followed));

    let leader = send_to_leader(&cluster, to_bob, &mut sent, None).await;
    let killed = async { tokio::task::block_in_place(|| stop_with_signal(&mut cluster, leader, Signal::KILL)) };
    tokio::join!(send(&alice, conversation, sent..sent + BATCH_SIZE), killed);
    sent += BATCH_SIZE;
    send_to_leader(&cluster, to_bob, &mut sent, Some(leader)).await;
    let end = Outgoing::text(conversation, LAST_MESSAGE_TEXT, alice.sender().clock());
    alice.sender().send_all(vec![end]).await.unwrap();
    assert_eq!(hearing.await.unwrap(), sent);
    let attaches_now = tokio::task::block_in_place(|| subscription_response_count(&cluster));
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
async fn a_delivery_receipt_reaches_another_node_once() {
    let cluster = tokio::task::spawn_blocking(start_cluster).await.unwrap();
    let (mut alice, conversation) = sign_in_and_subscribe(cluster.clients(1), "alice", "bob").await;
    let (mut bob, _) = sign_in_and_subscribe(cluster.clients(2), "bob", "alice").await;
    let as_bob = bob.sender().connection().await.unwrap();
    // Alice gets Bob's receipts once he has written to her.
    send(&bob, conversation, 0..1).await;
    for sent in 0..10 {
        send(&alice, conversation, sent..sent + 1).await;
        let seq_id = |event| match event {
            Event::Record(record) if record.conversation == conversation && record.seq_id.0 > 1 => Some(record.seq_id),
            _ => None,
        };
        let upto = next_matching(&mut bob, seq_id).await;
        assert!(as_bob.delivered(&[(conversation, upto)]).await.unwrap().is_empty());
        let delivered = |event| if let Event::Receipt(receipt) = event { Some(receipt.delivered) } else { None };
        assert_eq!(next_matching(&mut alice, delivered).await, upto);
    }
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
async fn media_is_available_through_any_node_even_if_the_one_that_received_it_is_down() {
    let mut cluster = tokio::task::spawn_blocking(start_cluster).await.unwrap();
    let (alice, Welcome { user, clock, .. }) = sign_in_alice(&cluster.env.listen).await.unwrap();
    let conversation = ConversationId::direct(user.id, user.id);
    let (size, hash) = sha256_of(&b"a duck"[..]).await.unwrap();
    let about = MediaAbout { conversation, size, hash, mime: "image/png".into(), name: "duck.png".into() };
    let upload = alice.create_media(&about, clock.id()).await.unwrap();
    Transfers::new(None).unwrap().upload(&upload.request, std::io::Cursor::new(b"a duck")).await.unwrap();
    let holder = (1..=3).find(|node| upload.request.url.contains(cluster.http(*node))).unwrap();
    for node in cluster.machines.values() {
        assert_eq!(download_via(&node.clients, upload.media).await.unwrap(), b"a duck");
    }

    tokio::task::block_in_place(|| stop_with_signal(&mut cluster, holder, Signal::KILL));
    let other = cluster.clients(holder % 3 + 1).to_owned();
    assert_eq!(
        wait_for("another node to serve the file", async || download_via(&other, upload.media).await).await,
        b"a duck"
    );
}

/// Connects a device of the user. Returns the connection, its stream of pushed frames and the user id.
async fn connect_device(server: &str, name: &str) -> (Connection, Pushes, UserId) {
    let (connection, pushes) = Connection::connect(server, client_options()).await.unwrap();
    let token = connection.login(name, &format!("{name}-demo")).await.unwrap().access_token;
    let greeting = Greeting { token, device: name.into(), attach: true, ..Greeting::default() };
    let user = connection.hello(greeting).await.unwrap().user.id;
    (connection, pushes, user)
}

/// Sends a first 1:1 message, which lets its recipient see the sender's presence and receipts.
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
    let mut cluster = tokio::task::spawn_blocking(start_cluster).await.unwrap();
    let (bob, mut to_bob, _) = connect_device(cluster.clients(1), "bob").await;
    write_to(&sign_in_alice(cluster.clients(1)).await.unwrap().0, "bob").await;
    let user = bob.find_users(&["alice".to_owned()], &[]).await.unwrap().remove(0).id;
    assert_eq!(bob.watch_presence(&[user]).await.unwrap()[0].standing, Standing::Offline);

    let _behind_the_gateway = connect_device(&cluster.env.listen, "alice").await;
    wait_for_presence(&mut to_bob, user, Standing::Online).await;
    cluster.gateway.take().unwrap().kill();
    wait_for_presence(&mut to_bob, user, Standing::Offline).await;

    let _at_a_node = connect_device(cluster.clients(2), "alice").await;
    wait_for_presence(&mut to_bob, user, Standing::Online).await;
    tokio::task::block_in_place(|| stop_with_signal(&mut cluster, 2, Signal::KILL));
    wait_for_presence(&mut to_bob, user, Standing::Offline).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn background_presence_and_watches_survive_a_kill_of_the_gateways_core() {
    let mut cluster = tokio::task::spawn_blocking(start_cluster).await.unwrap();
    let (alice, _to_alice, user) = connect_device(&cluster.env.listen, "alice").await;
    let (bob, mut to_bob, _) = connect_device(&cluster.env.listen, "bob").await;
    write_to(&alice, "bob").await;
    bob.watch_presence(&[user]).await.unwrap();
    alice.set_presence(true).await.unwrap();
    wait_for_presence(&mut to_bob, user, Standing::Background).await;

    let followed = tokio::task::block_in_place(|| wait_for_followed_node(&cluster));
    tokio::task::block_in_place(|| stop_with_signal(&mut cluster, followed, Signal::KILL));
    wait_for_presence(&mut to_bob, user, Standing::Background).await;
    alice.set_presence(false).await.unwrap();
    wait_for_presence(&mut to_bob, user, Standing::Online).await;
}

#[test]
fn a_gateway_outlives_its_only_seed_in_a_cluster_that_has_just_become_ready() {
    let mut cluster = TestCluster::builder().shards(1).gateway().start();
    cluster.kill(1);
    wait_for_blocking("the gateway to follow another node", || cluster.followed_node().is_some_and(|node| node != 1));
}
