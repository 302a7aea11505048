//! Steady traffic from one user to another, on connections that are never reopened and without retries.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use gateway::client::{Connection, Event, Greeting, MessageClock, Outgoing, Pushes, Session, SessionOptions, Welcome};
use logstore::id::{ConversationId, UserId};
use skein_test_support::{TIMEOUT, within_timeout};

use crate::support::test_node::{TestNode, client_options};

/// The pause between messages. It leaves the CPU to the cluster.
const SEND_INTERVAL: Duration = Duration::from_millis(25);
/// The start of every text of the load, which is followed by the message's number.
const TEXT_PREFIX: &str = "load ";

/// Messages from alice to bob. Each must be acknowledged and delivered once, and no connection may close.
pub struct Load {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<usize>,
}

impl Load {
    /// Starts sending through the server of `env`.
    pub fn start(env: &TestNode) -> Load {
        Load::start_with(env, None, false)
    }

    /// Like `start`, but the messages go in turn to groups on each of the cluster's shards.
    pub fn start_on_every_shard(env: &TestNode, shards: u16) -> Load {
        Load::start_with(env, Some(shards), false)
    }

    /// Like `start_on_every_shard`, for the shards after some splits. A split asks the receiver to reconnect.
    pub fn start_across_splits(env: &TestNode, shards: u16) -> Load {
        Load::start_with(env, Some(shards), true)
    }

    fn start_with(env: &TestNode, shards: Option<u16>, may_reconnect: bool) -> Load {
        let (server, tokens) = (env.listen.clone(), ["alice", "bob"].map(|name| env.mint(name)));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let (stopping, (started, has_started)) = (stop.clone(), mpsc::channel());
        let thread = std::thread::spawn(move || {
            runtime.block_on(send_and_receive(&server, tokens, shards, may_reconnect, started, &stopping))
        });
        has_started.recv_timeout(TIMEOUT).expect("the clients did not connect");
        Load { stop, thread }
    }

    /// Stops sending, and returns the texts that were acknowledged.
    pub fn finish(self) -> Vec<String> {
        self.stop.store(true, Ordering::Relaxed);
        let sent = self.thread.join().expect("the clients notice nothing");
        assert!(sent > 0);
        (0..sent).map(text).collect()
    }
}

/// The texts of the load that one node has stored.
pub fn stored_texts(env: &TestNode, server: &str) -> Vec<String> {
    let mut command = env.skein(&["history", "--with", "bob", "-o", "json", "--server", server]);
    command.env("SKEIN_TOKEN", env.mint("alice"));
    let mut texts = crate::support::test_node::run_to_exit(command, b"").done().texts();
    texts.retain(|text| text.starts_with(TEXT_PREFIX));
    texts
}

fn text(number: usize) -> String {
    format!("{TEXT_PREFIX}{number}")
}

async fn send_and_receive(
    server: &str,
    [alice, bob]: [String; 2],
    shards: Option<u16>,
    may_reconnect: bool,
    started: mpsc::Sender<()>,
    stop: &AtomicBool,
) -> usize {
    let receiver_id = connect(server, bob.clone()).await.1.user.id;
    let mut receiver = Session::start(server, SessionOptions::default(), Arc::new(bob)).await.unwrap();
    let (sender, Welcome { clock, .. }, _pushes) = connect(server, alice).await;
    let conversations = match shards {
        None => vec![sender.open_direct_named("bob").await.unwrap().conversation],
        Some(shards) => create_group_on_every_shard(&sender, receiver_id, clock, shards).await,
    };
    started.send(()).unwrap();
    let mut sent = 0;
    // However soon the load is stopped, every conversation gets a message.
    while sent <= conversations.len() || !stop.load(Ordering::Relaxed) {
        let conversation = conversations[sent % conversations.len()];
        let outcomes = sender.send(0, &[Outgoing::text(conversation, text(sent), clock)]).await;
        outcomes.expect("the sender stays connected").remove(0).expect("no send fails");
        assert_eq!(next_text(&mut receiver, conversation, may_reconnect).await, text(sent));
        sent += 1;
        tokio::time::sleep(SEND_INTERVAL).await;
    }
    sent
}

async fn connect(server: &str, token: String) -> (Connection, Welcome, Pushes) {
    let (connection, pushes) = Connection::connect(server, client_options()).await.unwrap();
    let welcome = connection.hello(Greeting { token, ..Greeting::default() }).await.unwrap();
    (connection, welcome, pushes)
}

/// Creates groups with one other member until every shard has one, and returns one for each shard.
async fn create_group_on_every_shard(
    owner: &Connection,
    member: UserId,
    clock: MessageClock,
    shards: u16,
) -> Vec<ConversationId> {
    let mut groups = BTreeMap::new();
    while groups.len() < usize::from(shards) {
        let group = owner.create_group("load", &[member], clock.id()).await.unwrap().conversation;
        // Shard `s` of a new cluster starts at bucket `s * 65536 / shards`.
        groups.insert(((u32::from(group.bucket().0) + 1) * u32::from(shards) - 1) >> 16, group);
    }
    groups.into_values().collect()
}

async fn next_text(receiver: &mut Session, conversation: ConversationId, may_reconnect: bool) -> String {
    loop {
        match within_timeout("the delivery", receiver.next()).await.unwrap() {
            Event::Record(record)
                if record.conversation == conversation && record.content.starts_with(TEXT_PREFIX.as_bytes()) =>
            {
                return String::from_utf8(record.content.to_vec()).unwrap();
            }
            Event::Offline { error, .. } if !may_reconnect => panic!("the receiver's connection was closed: {error}"),
            _ => {}
        }
    }
}
