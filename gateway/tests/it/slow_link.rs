//! A catch-up over a slow link: responses pass it, and a client whose connections are short still finishes it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use gateway::wire::operation::Operation;
use gateway::wire::proto;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::client::TlsStream;

use crate::raw::websocket::WebSocketClient;
use crate::raw::{Raw, ReceivedPushes, create_group, hello, new_id, open, register, start_with};

/// Connects with a small receive buffer, so that the server's output waits on the server's side.
async fn connect_slowly(address: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(8 << 10).unwrap();
    let stream = socket.connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

async fn with_tls(stream: TcpStream, certificate: &CertificateDer<'static>) -> TlsStream<TcpStream> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.clone()).unwrap();
    let provider = Arc::new(sequencer::crypto_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = Arc::new(builder.with_root_certificates(roots).with_no_client_auth());
    tokio_rustls::TlsConnector::from(config).connect(ServerName::try_from("localhost").unwrap(), stream).await.unwrap()
}

/// Sends 800 kB to a 1:1 with bob.
async fn write_backlog(writer: &mut Raw) -> Bytes {
    let (chat, text) = (open(writer, "bob").await, "x".repeat(4000));
    for _ in 0..20 {
        assert!(writer.send_texts(&chat, &[text.as_str(); 10]).await.refusals.is_empty());
    }
    chat
}

/// Pings in the middle of a catch-up, and checks that the pong comes before most of the rest. `other` is another
/// connection to the same node.
async fn assert_pong_passes_catch_up(mut slow: Raw, other: &mut Raw, token: &str, chat: &Bytes) {
    slow.hello(proto::Hello { attach: true, bodies: true, ..hello(token) }).await;
    let mut told = ReceivedPushes::default();
    while told.texts(chat).len() < 20 && !told.all {
        told.take(slow.push().await);
    }
    // A round trip lets the server fill the buffers before the ping, and another lets it notice the ping.
    other.call::<proto::Pong>(Operation::Ping, &proto::Ping::default()).await.unwrap();
    let ping = slow.send(Operation::Ping, &proto::Ping::default()).await;
    other.call::<proto::Pong>(Operation::Ping, &proto::Ping::default()).await.unwrap();
    slow.answer::<proto::Pong>(ping).await.unwrap();
    let before = slow.pushed();
    let bytes: usize = before.iter().map(|frame| frame.body.len()).sum();
    assert!(bytes < 360_000, "{bytes} of the remaining 720,000 bytes came before the pong");
    assert!(before.iter().all(|frame| frame.body.len() < 16 << 10));

    before.into_iter().for_each(|frame| told.take(frame));
    while !told.all {
        told.take(slow.push().await);
    }
    let seqs: Vec<u64> = told.records.iter().filter(|r| r.conversation == chat).map(|r| r.seq_id).collect();
    assert!(seqs.iter().copied().eq(1..=seqs.len() as u64), "each once and in order: {seqs:?}");
    assert!(told.rows.iter().any(|row| row.conversation == chat && row.head_seq == 200));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pong_passes_a_catch_up_over_tcp_and_a_websocket() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |_| {}).await;
    let token = register(&node, "ada").await.access_token;
    let mut writer = Raw::signed_in(&node, &token).await;
    let chat = write_backlog(&mut writer).await;
    assert_pong_passes_catch_up(Raw::over(connect_slowly(node.client_addr()).await), &mut writer, &token, &chat).await;
    let websocket = WebSocketClient::handshake(connect_slowly(node.http_addr()).await, "").await.ok().unwrap();
    assert_pong_passes_catch_up(websocket.into_raw(), &mut writer, &token, &chat).await;
    drop(writer);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pong_passes_a_catch_up_over_tls_and_a_secure_websocket() {
    let dir = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    std::fs::write(&cert, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    let node = start_with(&dir.path().join("data"), |config| {
        (config.tls.cert, config.tls.key, config.tls.https) = (cert, key, true);
    })
    .await;
    let mut writer = Raw::connect_tls(&node, made.cert.der().clone()).await;
    let request = proto::Register {
        name: "ada".into(),
        password: "ada-password".into(),
        request_id: new_id(),
        invite: String::new(),
    };
    let token = writer.call::<proto::Tokens>(Operation::Register, &request).await.unwrap().access_token;
    writer.hello(hello(&token)).await;
    let chat = write_backlog(&mut writer).await;
    let tls = with_tls(connect_slowly(node.client_addr()).await, made.cert.der()).await;
    assert_pong_passes_catch_up(Raw::from_stream(Box::new(tls)), &mut writer, &token, &chat).await;
    let tls = with_tls(connect_slowly(node.http_addr()).await, made.cert.der()).await;
    let websocket = WebSocketClient::handshake(tls, "").await.ok().unwrap();
    assert_pong_passes_catch_up(websocket.into_raw(), &mut writer, &token, &chat).await;
    drop(writer);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_whose_connections_end_before_its_rows_do_still_catches_up() {
    const BYTES_PER_CONNECTION: usize = 140 << 10;
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.shards = 1).await;
    let token = register(&node, "ada").await.access_token;
    let mut writer = Raw::signed_in(&node, &token).await;
    // With its draft, a row is as large as seventy ordinary ones.
    let mut groups = BTreeSet::new();
    for _ in 0..60 {
        let conversation = create_group(&mut writer, "team", &[]).await;
        let draft = proto::SetDraft { conversation: conversation.clone(), text: "x".repeat(4000) };
        writer.call::<proto::KeptReply>(Operation::SetDraft, &draft).await.unwrap();
        groups.insert(conversation);
    }

    let (mut told, mut connections) = (ReceivedPushes::default(), 0);
    while !told.all {
        connections += 1;
        assert!(connections <= 10, "the cursor does not advance: {:?}", told.steps);
        let (mut device, mut bytes) = (Raw::connect(&node).await, 0);
        let greeting = proto::Hello { attach: true, cursor: told.cursor(), ..hello(&token) };
        told.history = device.hello(greeting).await.history;
        while !told.all && bytes < BYTES_PER_CONNECTION {
            let frame = device.push().await;
            bytes += frame.body.len();
            told.take(frame);
        }
    }
    assert!(connections > 1);
    assert!(groups.is_subset(&told.rows.iter().map(|row| row.conversation.clone()).collect()));

    // A client that asks for records gets one step for each slot, because an earlier step could pass records.
    let (mut device, mut told, mut steps) = (Raw::connect(&node).await, ReceivedPushes::default(), 0);
    let slots = device.hello(proto::Hello { attach: true, bodies: true, ..hello(&token) }).await.slots;
    while !told.all {
        let frame = device.push().await;
        steps += u32::from(frame.header.operation == Operation::CaughtUp.number());
        told.take(frame);
    }
    assert_eq!(steps, slots);
    assert!(groups.is_subset(&told.records.iter().map(|record| record.conversation.clone()).collect()));
    drop((writer, device));
    node.drain().await;
}
