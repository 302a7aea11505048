//! A session outlives its access token.

use std::sync::Arc;
use std::time::Duration;

use gateway::config::Span;
use skein_client::protocol::operation::Operation;
use skein_client::{Event, Options, Outgoing, RefreshingTokens, Session, SessionOptions, Tokens};
use skein_test_support::within_timeout;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::harness::Server;

#[tokio::test(flavor = "multi_thread")]
async fn a_session_renews_its_token_without_reconnecting() {
    let server = start_with_short_tokens().await;
    let (mut session, mut refreshed) = start_session(&server, &server.address).await;
    // A connection that does not renew the second token shows when that token, and so the first, has expired.
    let second = within_timeout("a refreshed token", refreshed.recv()).await.unwrap();
    within_timeout("the token to expire", server.connect_with(second.access_token).await.closed()).await;

    let events = send_and_collect_events(&mut session).await;
    assert_eq!(events.iter().filter(|event| matches!(event, Event::Online { .. })).count(), 1, "{events:?}");
    drop(session);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_reconnects_if_the_server_cannot_renew_tokens() {
    let server = start_with_short_tokens().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let older_server = listener.local_addr().unwrap().to_string();
    let proxy = tokio::spawn(proxy_without_token_renewal(listener, server.address.clone()));
    let (mut session, _refreshed) = start_session(&server, &older_server).await;
    while !matches!(within_timeout("a disconnect", session.next()).await.unwrap(), Event::Offline { .. }) {}

    let events = send_and_collect_events(&mut session).await;
    assert!(events.iter().any(|event| matches!(event, Event::Online { .. })), "{events:?}");
    drop(session);
    proxy.abort();
    server.stop().await;
}

async fn start_with_short_tokens() -> Server {
    Server::start_with(|config| config.auth.access_token_lifetime = Span(Duration::from_secs(10))).await
}

/// Starts Alice's session at `address`. Also returns the tokens that it obtains.
async fn start_session(server: &Server, address: &str) -> (Session, mpsc::UnboundedReceiver<Tokens>) {
    let (saved, refreshed) = mpsc::unbounded_channel();
    let tokens = RefreshingTokens::new(address, Options::default(), server.login("alice").await);
    let tokens = tokens.on_refresh(move |tokens| drop(saved.send(tokens.clone())));
    (Session::start(address, SessionOptions::default(), Arc::new(tokens)).await.unwrap(), refreshed)
}

/// Sends a message, and returns all events up to its record.
async fn send_and_collect_events(session: &mut Session) -> Vec<Event> {
    let sender = session.sender();
    let chat = sender.connection().await.unwrap().open_direct_named("bob").await.unwrap().conversation;
    sender.send(Outgoing::text(chat, "still here", sender.clock())).await.unwrap();
    let mut events = Vec::new();
    while !matches!(events.last(), Some(Event::Record(record)) if record.text() == Some("still here")) {
        events.push(within_timeout("a session event", session.next()).await.unwrap());
    }
    events
}

/// Proxies connections to `server`, which then appears not to know `token.renew`.
async fn proxy_without_token_renewal(listener: TcpListener, server: String) {
    loop {
        let (requests, mut to_client) = listener.accept().await.unwrap().0.into_split();
        let (mut replies, to_server) = TcpStream::connect(&server).await.unwrap().into_split();
        tokio::spawn(relay_renewals_as_unknown_operation(requests, to_server));
        tokio::spawn(async move { tokio::io::copy(&mut replies, &mut to_client).await });
    }
}

async fn relay_renewals_as_unknown_operation(
    mut requests: OwnedReadHalf,
    mut to_server: OwnedWriteHalf,
) -> std::io::Result<()> {
    const UNKNOWN_OPERATION: u16 = 60_000;
    loop {
        let length = requests.read_u32_le().await?;
        let mut frame = length.to_le_bytes().to_vec();
        frame.resize(4 + length as usize, 0);
        requests.read_exact(&mut frame[4..]).await?;
        let operation = &mut frame[6..8];
        if *operation == Operation::RenewToken.number().to_le_bytes() {
            operation.copy_from_slice(&UNKNOWN_OPERATION.to_le_bytes());
        }
        to_server.write_all(&frame).await?;
    }
}
