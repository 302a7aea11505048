//! What the clients of a node and of a standalone gateway see while every shard splits twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fanout::tail::PresenceStatus;
use gateway::client::{Connection, Event, Greeting, Outgoing, Push, Pushes, Session, SessionOptions, Welcome};
use gateway::wire::proto;
use logstore::id::{ConversationId, UserId};
use skein_test_support::within_timeout;
use tokio::task::JoinHandle;

use super::{split, start};
use crate::support::http::get_json;
use crate::support::test_node::{TestNode, client_options};

const SEND_INTERVAL: Duration = Duration::from_millis(50);
const READINESS_INTERVAL: Duration = Duration::from_millis(250);
/// Each sender's last text in each group.
const END: &str = "end";
/// A plain connection and a session at each of two servers.
const SENDERS: usize = 4;

/// The texts of each group, by seq_id.
type Messages = BTreeMap<(ConversationId, u64), String>;

/// Alice's traffic in one group for each of the final shards.
#[derive(Clone)]
struct Traffic {
    token: String,
    groups: Vec<ConversationId>,
    stop: Arc<AtomicBool>,
}

#[test]
fn clients_miss_nothing_through_two_splits_whether_connected_or_offline() {
    let cluster = start(1);
    let servers = [cluster.env.listen.clone(), cluster.machines[&2].clients.clone()];
    let [alice, bob] = ["alice", "bob"].map(|name| cluster.env.mint(name).trim().to_owned());
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let (traffic, alice_id) = Traffic::prepare(&servers[0], alice, &bob).await;
        let (offline_cursor, _) = sync(&servers[0], &bob, None).await;
        let (mut senders, mut readers) = (Vec::new(), Vec::new());
        for server in &servers {
            let mut reader = caught_up_session(server, &bob).await;
            reader.control().watch_presence(&[alice_id]).unwrap();
            let ends = SENDERS * traffic.groups.len();
            readers.push(tokio::spawn(async move { (read_to_the_end(&mut reader, ends).await, reader) }));
        }
        for server in &servers {
            senders.push(tokio::spawn(traffic.clone().send_without_retries(server.clone())));
            senders.push(tokio::spawn(traffic.clone().send_in(caught_up_session(server, &traffic.token).await)));
        }
        let ports = cluster.machines.values().map(|machine| &machine.http).chain([&cluster.env.http]);
        let readiness = expect_readiness(ports.cloned().collect(), traffic.stop.clone());

        split(&cluster, "--all");
        split(&cluster, "--all");
        traffic.stop.store(true, Ordering::Relaxed);
        readiness.await.unwrap();

        let mut sent = Messages::new();
        for sender in senders {
            sent.extend(within_timeout("the acks", sender).await.unwrap());
        }
        for (server, reader) in servers.iter().zip(readers) {
            let ((received, reasons), mut session) = within_timeout("the deliveries", reader).await.unwrap();
            assert_eq!(received, sent);
            assert_eq!(Vec::from_iter(reasons), ["a shard was split"]);
            let alice = caught_up_session(server, &traffic.token).await;
            alice.control().run_in_background();
            within_timeout("alice's presence", wait_for_background(&mut session)).await;

            let (cursor, heads) = sync(server, &bob, Some(offline_cursor.clone())).await;
            assert_eq!(heads, sent.keys().copied().collect(), "the unchanged 1:1 conversation is not sent again");
            assert_eq!((cursor.steps.len(), cursor.steps[0]), (7, offline_cursor.steps[0]));
            assert!(sync(server, &bob, Some(cursor)).await.1.is_empty());
        }

        let node = restore_onto_one_node(&cluster.env);
        let [alice, bob] = ["alice", "bob"].map(|name| node.mint(name).trim().to_owned());
        assert_eq!(sync(&node.listen, &bob, None).await.0.steps.len(), 7);
        let mut reader = caught_up_session(&node.listen, &bob).await;
        let sent = Traffic { token: alice, ..traffic }.send_without_retries(node.listen.clone()).await;
        assert_eq!(within_timeout("the deliveries", read_to_the_end(&mut reader, sent.len())).await.0, sent);
    });
}

/// Starts a node that has the cluster's shard table, but no replica count and therefore no place index.
fn restore_onto_one_node(cluster: &TestNode) -> TestNode {
    let (mut node, backups) = (TestNode::unstarted(tempfile::tempdir().unwrap()), cluster.path("backups"));
    cluster.save(&backups);
    node.admin(&["backup", "restore", "--keep-sessions", backups.to_str().unwrap()]);
    node.start();
    node
}

impl Traffic {
    /// Creates the groups, and a 1:1 conversation that lets Bob see Alice's presence. Also returns Alice's id.
    async fn prepare(server: &str, token: String, bob: &str) -> (Traffic, UserId) {
        let (bob, Welcome { user: member, .. }, _pushes) = connect(server, greeting(bob)).await;
        let (alice, Welcome { user, clock, .. }, _pushes) = connect(server, greeting(&token)).await;
        let direct = alice.open_direct_named("bob").await.unwrap().conversation;
        for connection in [&alice, &bob] {
            connection.send(0, &[Outgoing::text(direct, "hello", clock)]).await.unwrap().remove(0).unwrap();
        }
        let mut by_quarter = BTreeMap::new();
        while by_quarter.len() < 4 {
            let group = alice.create_group("club", &[member.id], clock.id()).await.unwrap().conversation;
            by_quarter.insert(group.bucket().0 >> 14, group);
        }
        (Traffic { token, groups: by_quarter.into_values().collect(), stop: Arc::default() }, user.id)
    }

    /// Waits for the next round, and returns its text. Returns `None` after the last one.
    async fn next_text<T>(&self, rounds: &[(String, T)]) -> Option<String> {
        tokio::time::sleep(SEND_INTERVAL).await;
        let text = if self.stop.load(Ordering::Relaxed) { END.into() } else { rounds.len().to_string() };
        rounds.last().is_none_or(|(last, _)| last != END).then_some(text)
    }

    /// Pipelines frames that span all groups, on a connection that must stay open.
    async fn send_without_retries(self, server: String) -> Messages {
        let (connection, Welcome { clock, .. }, _pushes) = connect(&server, greeting(&self.token)).await;
        let (mut rounds, mut sent) = (Vec::new(), Messages::new());
        while let Some(text) = self.next_text(&rounds).await {
            let frame: Vec<_> = self.groups.iter().map(|group| Outgoing::text(*group, text.clone(), clock)).collect();
            rounds.push((text, tokio::spawn(connection.begin_send(0, &frame, false).await.unwrap().wait())));
        }
        for (text, reply) in rounds {
            for (group, outcome) in self.groups.iter().zip(reply.await.unwrap().unwrap()) {
                append(&mut sent, *group, outcome.expect("no send fails").seq_id.0, &text);
            }
        }
        sent
    }

    async fn send_in(self, mut session: Session) -> Messages {
        let (sender, mut rounds, mut sent) = (session.sender(), Vec::new(), Messages::new());
        let reading = tokio::spawn(async move { while session.next().await.is_ok() {} });
        while let Some(text) = self.next_text(&rounds).await {
            let messages = self.groups.iter().map(|group| Outgoing::text(*group, text.clone(), sender.clock()));
            let tickets = sender.send_all(messages.collect()).await.unwrap();
            rounds.push((text, tickets));
        }
        for (text, tickets) in rounds {
            for (group, ticket) in self.groups.iter().zip(tickets) {
                append(&mut sent, *group, ticket.settled().await.unwrap().expect("no send fails").seq_id.0, &text);
            }
        }
        reading.abort();
        sent
    }
}

/// Adds a message, which must follow all others of its group.
fn append(messages: &mut Messages, group: ConversationId, seq: u64, text: &str) {
    assert_eq!(messages.range((group, seq)..(group, u64::MAX)).next(), None, "{text} has seq_id {seq}");
    messages.insert((group, seq), text.to_owned());
}

/// Also returns the reasons for which the session was asked to reconnect.
async fn read_to_the_end(session: &mut Session, mut ends: usize) -> (Messages, BTreeSet<String>) {
    let (mut received, mut reasons) = (Messages::new(), BTreeSet::new());
    while ends > 0 {
        match session.next().await.unwrap() {
            Event::Record(record) if record.kind == logstore::RecordKind::TEXT => {
                let text = str::from_utf8(&record.content).unwrap();
                append(&mut received, record.conversation, record.seq_id.0, text);
                ends -= usize::from(text == END);
            }
            Event::Draining { reason } => _ = reasons.insert(reason),
            Event::Reset { .. } => panic!("the cursor was reset"),
            _ => {}
        }
    }
    (received, reasons)
}

async fn wait_for_background(watcher: &mut Session) {
    while !matches!(watcher.next().await.unwrap(), Event::Presence(now) if now.standing == PresenceStatus::Background) {
    }
}

fn expect_readiness(ports: Vec<String>, stop: Arc<AtomicBool>) -> JoinHandle<()> {
    tokio::task::spawn_blocking(move || {
        while !stop.load(Ordering::Relaxed) && Arc::strong_count(&stop) > 1 {
            for report in ports.iter().map(|http| get_json(http, "/readyz")) {
                assert_eq!(report["ready"], true, "{report}");
            }
            std::thread::sleep(READINESS_INTERVAL);
        }
    })
}

/// Catches up without `sparse_cursor`. Returns the new cursor, and the heads of the conversations that have changed.
async fn sync(
    server: &str,
    token: &str,
    cursor: Option<proto::Cursor>,
) -> (proto::Cursor, BTreeMap<ConversationId, u64>) {
    let (_connection, welcome, mut pushes) =
        connect(server, Greeting { cursor, attach: true, ..greeting(token) }).await;
    let (mut steps, mut heads, mut has_all) = (BTreeMap::new(), BTreeMap::new(), false);
    while !has_all {
        match within_timeout("the catch-up", pushes.next()).await.unwrap() {
            Push::Attached { rows, .. } => heads.extend(rows.iter().map(|row| (row.conversation, row.head.0))),
            Push::CaughtUp { step, all } => {
                steps.insert(step.slot, proto::CursorStep { slot: step.slot, value: step.value });
                has_all = all;
            }
            Push::CursorReset { .. } => panic!("the cursor was reset"),
            _ => {}
        }
    }
    assert!(steps.keys().copied().eq(0..welcome.slots), "each slot gets a `caught_up`: {steps:?}");
    (proto::Cursor { history: welcome.history, steps: steps.into_values().collect() }, heads)
}

async fn caught_up_session(server: &str, token: &str) -> Session {
    let mut session = Session::start(server, SessionOptions::default(), Arc::new(token.to_owned())).await.unwrap();
    while within_timeout("the catch-up", session.next()).await.unwrap() != Event::CaughtUp {}
    session
}

async fn connect(server: &str, greeting: Greeting) -> (Connection, Welcome, Pushes) {
    let (connection, pushes) = Connection::connect(server, client_options()).await.unwrap();
    let welcome = connection.hello(greeting).await.unwrap();
    (connection, welcome, pushes)
}

fn greeting(token: &str) -> Greeting {
    Greeting { token: token.to_owned(), ..Greeting::default() }
}
