//! A node, and devices that connect to it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gateway::auth::AdminKey;
use gateway::config::{Config, Size};
use gateway::node::Node;
use sequencer::{Clock, SystemClock};
use skein_client::store::{Client, Page, Store, StoreError, Update, Updates};
use skein_client::{
    ClientMsgId, Connection, ConversationId, Event, FriendStep, Greeting, MessageClock, Options, Outgoing, Record,
    SeqId, SessionOptions, StreamState, Tokens, UserId,
};
use skein_test_support::{reserve_port, wait_for, within_timeout};
use tempfile::TempDir;

pub struct Server {
    pub address: String,
    node: Node,
    dir: TempDir,
}

impl Server {
    pub async fn start() -> Server {
        Server::start_with(|_| {}).await
    }

    pub async fn start_with(adjust: impl FnOnce(&mut Config)) -> Server {
        let dir = tempfile::tempdir().unwrap();
        let mut config = config_for(dir.path().join("data"));
        adjust(&mut config);
        let node = crate::placement::start_node(config).await;
        Server { address: node.client_addr().to_string(), node, dir }
    }

    /// Starts a node that has no peers, on a directory that outlasts it.
    pub async fn start_alone(data_dir: &Path) -> Server {
        fanout::hash_passwords_at_normal_priority();
        let node = Node::start(config_for(data_dir.into())).await.unwrap();
        Server { address: node.client_addr().to_string(), node, dir: tempfile::tempdir().unwrap() }
    }

    pub async fn stop(self) {
        self.node.drain().await;
    }

    /// The URL of the node's HTTP port, which lists its gateways.
    pub fn url(&self) -> String {
        format!("http://{}", self.node.http_addr())
    }

    /// Signs in to one of the development accounts.
    pub async fn login(&self, name: &str) -> Tokens {
        let (connection, _) = Connection::connect(&self.address, Options::default()).await.unwrap();
        connection.login(name, &format!("{name}-demo")).await.unwrap()
    }

    /// Opens a connection that only makes requests.
    pub async fn connect(&self, name: &str) -> Connection {
        self.connect_with(self.login(name).await.access_token).await
    }

    pub async fn connect_with(&self, token: String) -> Connection {
        let (connection, _) = Connection::connect(&self.address, Options::default()).await.unwrap();
        connection.hello(Greeting { token, device: "requests".into(), ..Greeting::default() }).await.unwrap();
        connection
    }

    pub async fn connect_as_admin(&self) -> Connection {
        self.connect_with(AdminKey::load(&self.node.admin_key_file()).unwrap().token(SystemClock.now())).await
    }

    /// Connects as Alice, and opens her conversation with Bob.
    pub async fn open_chat(&self) -> (Connection, ConversationId) {
        let alice = self.connect("alice").await;
        let chat = alice.open_direct_named("bob").await.unwrap().conversation;
        (alice, chat)
    }

    /// Like `open_chat`, between friends, who see each other's presence and receipts from the start.
    pub async fn open_chat_of_friends(&self) -> (Connection, ConversationId) {
        for (name, peer) in [("alice", "bob"), ("bob", "alice")] {
            let (connection, peer) = (self.connect(name).await, self.login(peer).await.user.id);
            connection.befriend(peer, FriendStep::Ask(String::new())).await.unwrap();
        }
        self.open_chat().await
    }

    /// Creates a bot of Alice's, and opens her conversation with it.
    pub async fn create_bot(&self) -> TestBot {
        let owner = self.connect("alice").await;
        let user = owner.create_bot("assistant", new_id()).await.unwrap().user;
        let (_, key) = owner.add_bot_key(user, "test", &["read".into(), "send".into()]).await.unwrap();
        let chat = owner.open_direct(user).await.unwrap().conversation;
        TestBot { user, key, owner, chat }
    }

    pub fn store_path(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.sqlite"))
    }

    /// Writes a file outside the stores, and returns its path.
    pub fn write_file(&self, name: &str, content: &[u8]) -> PathBuf {
        let path = self.dir.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    /// Waits until the user's database, its write-ahead log and its queued files have all of the words `present`
    /// between them, and none of the words `absent`.
    pub async fn wait_until_files_hold(&self, name: &str, present: &[&str], absent: &[&str]) {
        let path = |ending: &str| self.dir.path().join(format!("{name}.sqlite{ending}"));
        wait_for(format!("the store's files to hold {present:?} and not {absent:?}"), async || {
            let copies = std::fs::read_dir(path("-files")).into_iter().flatten().flatten().map(|file| file.path());
            // The log comes first, because its pages move to the database.
            let files = [path("-wal"), path("")].into_iter().chain(copies);
            let bytes: Vec<u8> = files.flat_map(|file| std::fs::read(file).unwrap_or_default()).collect();
            let text = String::from_utf8_lossy(&bytes);
            let found: Vec<&str> = present.iter().chain(absent).copied().filter(|word| text.contains(*word)).collect();
            if found == present { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await;
    }

    /// Starts a client on the user's store, and waits until it has caught up.
    pub async fn start_device(&self, name: &str) -> Device {
        self.start_device_through(&self.address, name, name).await
    }

    /// Like `start_device`, with another address or another store.
    pub async fn start_device_through(&self, address: &str, name: &str, store: &str) -> Device {
        let mut device = Device::start(address, self.login(name).await.access_token, &self.store_path(store));
        device.wait_for_update(|update| *update == Update::Event(Event::CaughtUp)).await;
        device
    }

    /// Starts a client on the user's store that cannot reach any server.
    pub async fn start_offline_device(&self, name: &str) -> Device {
        let address = reserve_port().to_string();
        let mut device = Device::start(&address, String::new(), &self.store_path(name));
        device.wait_for_update(|update| matches!(update, Update::Event(Event::Offline { .. }))).await;
        device
    }
}

fn config_for(data_dir: PathBuf) -> Config {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut config = Config { data_dir, listen: any, http: any, shards: 2, ..Config::dev() };
    config.journal.file_bytes = Size(4 << 20);
    config
}

pub struct TestBot {
    pub user: UserId,
    pub key: String,
    pub owner: Connection,
    pub chat: ConversationId,
}

pub struct Device {
    pub client: Client,
    pub updates: Updates,
    pub store: Store,
}

impl Device {
    pub fn start(server: &str, token: String, path: &Path) -> Device {
        let store = Store::open(path).unwrap();
        let options = SessionOptions { device: "test".into(), ..SessionOptions::default() };
        let (client, updates) = Client::start(server, options, Arc::new(token), store.clone());
        Device { client, updates, store }
    }

    /// Stops the client, and waits until it has.
    pub async fn stop(mut self) {
        self.client.close();
        while within_timeout("the client to stop", self.updates.next()).await.is_ok() {}
    }

    pub async fn wait_for_update(&mut self, is_wanted: impl Fn(&Update) -> bool) {
        while !is_wanted(&within_timeout("an update", self.updates.next()).await.unwrap()) {}
    }

    /// Waits until the client stops, and returns the reason.
    pub async fn wait_for_failure(&mut self) -> StoreError {
        loop {
            if let Err(error) = within_timeout("the client to fail", self.updates.next()).await {
                return error;
            }
        }
    }

    /// Checks the store after each update, until it meets the condition.
    pub async fn wait_until(&mut self, holds: impl Fn(&Store) -> bool) {
        while !holds(&self.store) {
            within_timeout("an update", self.updates.next()).await.unwrap();
        }
    }

    pub async fn wait_for_record(&mut self, conversation: ConversationId, seq: SeqId) {
        self.wait_until(|store| store.progress().unwrap().last(conversation) >= seq).await;
    }

    /// Waits until the store shows a streamed message with this state and text.
    pub async fn wait_for_stream(&mut self, (chat, seq): (ConversationId, SeqId), state: StreamState, text: &str) {
        loop {
            let shown = self.store.message(chat, seq).unwrap();
            let shown = shown.as_ref().and_then(|message| message.stream_state().zip(message.text()));
            if shown == Some((state, text)) {
                return;
            }
            within_timeout(&format!("{shown:?} to become {state:?} {text:?}"), self.updates.next()).await.unwrap();
        }
    }

    pub fn texts(&self, conversation: ConversationId) -> Vec<String> {
        texts_of(self.store.messages(conversation, Page::Newest, u32::MAX).unwrap())
    }

    pub fn search(&self, query: &str) -> Vec<String> {
        texts_of(self.store.search(query, None, 100).unwrap())
    }
}

pub fn texts_of(records: Vec<Record>) -> Vec<String> {
    records.iter().filter_map(Record::text).map(String::from).collect()
}

pub fn new_id() -> ClientMsgId {
    MessageClock::default().id()
}

pub fn new_text(conversation: ConversationId, text: &str) -> Outgoing {
    Outgoing::text(conversation, text, MessageClock::default())
}

/// Sends texts, and returns the seq_id of the last one.
pub async fn post(connection: &Connection, conversation: ConversationId, texts: &[impl AsRef<str>]) -> SeqId {
    let messages: Vec<Outgoing> = texts.iter().map(|text| new_text(conversation, text.as_ref())).collect();
    post_messages(connection, &messages).await
}

pub async fn post_messages(connection: &Connection, messages: &[Outgoing]) -> SeqId {
    let outcomes = connection.send(1, messages).await.unwrap();
    outcomes.into_iter().map(|outcome| outcome.unwrap().seq_id).max().unwrap()
}

/// Turns a store into one of version 8.
pub const UNDO_VERSION_9: &str =
    "DROP TABLE keys; DROP TABLE encrypted; DROP INDEX waiting_messages; ALTER TABLE messages DROP COLUMN is_waiting;";
