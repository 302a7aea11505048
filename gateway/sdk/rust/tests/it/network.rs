//! A client makes progress, and stays signed in, on a link that keeps breaking.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use skein_client::store::{Client, Store, Update};
use skein_client::{Error, Event, Options, RefreshingTokens, SessionOptions, TimeMs, TokenSource, Tokens};
use skein_test_support::wait_for;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::harness::{Device, Server, new_id, post};

#[tokio::test(flavor = "multi_thread")]
async fn a_new_client_gets_the_list_first_and_syncs_over_connections_that_each_carry_a_part() {
    let server = Server::start().await;
    let (alice, bob) = (server.connect("alice").await, server.login("bob").await);
    let texts: Vec<String> = (0..100).map(|number| format!("{number:x<500}")).collect();
    let mut groups = Vec::new();
    for name in ["one", "two", "three"] {
        groups.push(alice.create_group(name, &[bob.user.id], new_id()).await.unwrap().conversation);
        for batch in texts.chunks(50) {
            post(&alice, groups[groups.len() - 1], batch).await;
        }
    }
    let is_caught_up = |update: &Update| *update == Update::Event(Event::CaughtUp);
    let steady = BreakingLink::start(&server, |_| u64::MAX).await;
    let mut device = Device::start(&steady.address, bob.access_token.clone(), &server.store_path("steady"));
    device.wait_for_update(is_caught_up).await;
    device.stop().await;

    let breaking = BreakingLink::start(&server, |_| 60_000).await;
    let mut device = Device::start(&breaking.address, bob.access_token, &server.store_path("breaking"));
    device.wait_for_update(|update| matches!(update, Update::Event(Event::Offline { .. }))).await;
    assert!(groups.iter().all(|&group| device.store.conversation(group).unwrap().is_some()));
    device.wait_for_update(is_caught_up).await;
    assert!(groups.iter().all(|&group| device.texts(group) == texts));
    let (needed, carried) = (steady.carried_bytes(), breaking.carried_bytes());
    assert!(carried < needed * 3 / 2, "{carried} bytes for a sync of {needed}");
    device.stop().await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_lost_refresh_replies_nor_a_failed_save_sign_the_device_out() {
    let server = Server::start().await;
    let link = BreakingLink::start(&server, |connection| if connection < 2 { 0 } else { u64::MAX }).await;
    let expired = |tokens| Tokens { access_token: "expired".into(), access_expires: TimeMs(0), ..tokens };
    let offered = Arc::new(Mutex::new(Vec::<Tokens>::new()));
    let saving = offered.clone();
    let first = server.login("bob").await;
    let sessions = server.connect_with(first.access_token.clone()).await.sessions().await.unwrap().len();
    let tokens = RefreshingTokens::new(&link.address, Options::default(), expired(first));
    let tokens = tokens.try_on_refresh(move |tokens| {
        let mut offered = saving.lock();
        offered.push(tokens.clone());
        if offered.len() == 1 { Err("the keychain is locked".into()) } else { Ok(()) }
    });
    let store = Store::in_memory().unwrap();
    let (client, updates) = Client::start(&server.address, SessionOptions::default(), Arc::new(tokens), store.clone());
    let mut bob = Device { client, updates, store };
    let is_not_saved =
        |update: &Update| matches!(update, Update::Event(Event::Offline { error: Error::TokensNotSaved { .. }, .. }));
    bob.wait_for_update(is_not_saved).await;
    bob.wait_for_update(|update| *update == Update::Event(Event::CaughtUp)).await;
    bob.stop().await;

    let [refused, saved] = <[Tokens; 2]>::try_from(offered.lock().clone()).unwrap();
    assert_eq!(refused, saved);
    let after_restart = RefreshingTokens::new(&server.url(), Options::default(), expired(saved));
    let token = wait_for("a refresh through the URL", async || after_restart.token(false).await).await;
    assert_eq!(server.connect_with(token).await.sessions().await.unwrap().len(), sessions);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_whose_tcp_port_is_blocked_syncs_over_a_websocket() {
    // The listener accepts connections and never answers, like a firewall that drops packets.
    let blocked = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = Server::start_with(|config| config.ipconf.tcp = blocked.local_addr().unwrap().to_string()).await;
    let (alice, chat) = server.open_chat().await;
    let long = ["x".repeat(10_000), "y".repeat(10_000), "z".repeat(10_000)];
    post(&alice, chat, &long).await;
    let mut bob = Device::start(&server.url(), server.login("bob").await.access_token, &server.store_path("bob"));
    for text in &long {
        bob.client.send_text(chat, text).await.unwrap();
    }
    bob.wait_for_record(chat, skein_client::SeqId(6)).await;
    assert_eq!(bob.texts(chat), [long.clone(), long].concat());
    bob.stop().await;
    server.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_token_source_that_never_answers_is_given_up_and_asked_again() {
    struct Silent(AtomicU64);
    impl TokenSource for Silent {
        fn token(&self, _: bool) -> Pin<Box<dyn Future<Output = Result<String, Error>> + Send + '_>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Box::pin(std::future::pending())
        }
    }
    let (source, store) = (Arc::new(Silent(AtomicU64::new(0))), Store::in_memory().unwrap());
    let (_client, mut updates) = Client::start("", SessionOptions::default(), source.clone(), store);
    for _ in 0..2 {
        while !matches!(
            updates.next().await.unwrap(),
            Update::Event(Event::Offline { error: Error::Timeout { .. }, .. })
        ) {}
    }
    assert!(source.0.load(Ordering::Relaxed) >= 2);
}

/// A proxy that ends each connection once the server has sent a number of bytes on it.
pub struct BreakingLink {
    pub address: String,
    carried_bytes: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl BreakingLink {
    /// `budget` takes the number of earlier connections, and returns the number of bytes that the next one carries.
    pub async fn start(server: &Server, budget: fn(usize) -> u64) -> BreakingLink {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, target) = (listener.local_addr().unwrap().to_string(), server.address.clone());
        let carried_bytes = Arc::new(AtomicU64::new(0));
        let counter = carried_bytes.clone();
        let task = tokio::spawn(async move {
            for connection in 0..usize::MAX {
                let client = listener.accept().await.unwrap().0;
                tokio::spawn(relay(client, target.clone(), budget(connection), counter.clone()));
            }
        });
        BreakingLink { address, carried_bytes, task }
    }

    pub fn carried_bytes(&self) -> u64 {
        self.carried_bytes.load(Ordering::Relaxed)
    }
}

impl Drop for BreakingLink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn relay(client: TcpStream, target: String, mut budget: u64, carried: Arc<AtomicU64>) -> std::io::Result<()> {
    let server = TcpStream::connect(&target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((mut requests, mut to_client), (mut replies, mut to_server)) = (client.into_split(), server.into_split());
    // The requests are relayed until the client closes, so that no reset discards bytes that were carried.
    tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_server).await });
    let mut buffer = vec![0; 16 << 10];
    loop {
        let read = replies.read(&mut buffer).await?;
        let passed = budget.min(read as u64);
        budget -= passed;
        carried.fetch_add(passed, Ordering::Relaxed);
        to_client.write_all(&buffer[..passed as usize]).await?;
        if read == 0 || budget == 0 {
            return Ok(());
        }
    }
}
