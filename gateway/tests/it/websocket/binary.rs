//! Protocol frames in binary messages.

use bytes::BytesMut;
use gateway::wire::frame::{self, Frame, SERVER_FRAME_BYTES_MAX};
use prost::Message as _;
use tungstenite::protocol::frame::Frame as Fragment;
use tungstenite::protocol::frame::coding::{Data, OpCode};

use super::*;
use crate::raw::websocket::HANDSHAKE;
use crate::raw::{text_message, texts};
use crate::standalone_gateway::{any, gateway_of};

fn encode_pings(ids: impl IntoIterator<Item = u32>) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    for id in ids {
        frame::encode(&mut bytes, 0, Operation::Ping.number(), id, &proto::Ping { echo: id.into() });
    }
    bytes.to_vec()
}

/// Reads binary WebSocket messages until `count` protocol frames have arrived.
async fn receive_frames(client: &mut WebSocketClient, count: usize) -> Vec<Frame> {
    let mut frames = Vec::new();
    while frames.len() < count {
        let mut bytes = BytesMut::from(&client.receive().await.into_data()[..]);
        frames.extend(std::iter::from_fn(|| frame::decode(&mut bytes, SERVER_FRAME_BYTES_MAX).unwrap()));
        assert!(bytes.is_empty(), "a message of the server ends with a frame");
    }
    frames
}

async fn receive_pong_ids(client: &mut WebSocketClient, count: usize) -> Vec<u32> {
    receive_frames(client, count).await.iter().map(|frame| frame.header.request_id).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn websocket_and_tcp_clients_chat_through_a_node_and_a_standalone_gateway() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.core.listen = Some(any())).await;
    let gateway = gateway_of(vec![node.gateways_addr().unwrap()]).await;
    let ada = register(&node, "ada").await.access_token;
    for (http, name) in [(node.http_addr(), "ben"), (gateway.http_addr(), "cam")] {
        let token = register(&node, name).await.access_token;
        let (mut over_tcp, _) = Raw::attached(&node, &ada, None).await;
        let (mut over_websocket, _) = WebSocketClient::connect(http, "").await.into_raw().attach(&token, None).await;
        let (chat, long) = (open(&mut over_tcp, name).await, "é".repeat(2000));
        over_tcp.send_texts(&chat, &["hello"]).await;
        while texts(&over_websocket.deliver().await.records) != ["hello"] {}
        for _ in 0..10 {
            assert!(over_websocket.send_texts(&chat, &[long.as_str(); 4]).await.refusals.is_empty());
        }
        assert_eq!(texts(&over_websocket.history(&chat).await)[1..], vec![long; 40][..]);
    }
    gateway.drain().await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_may_be_split_across_messages_and_fragments_in_any_way() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let mut client = WebSocketClient::connect(node.http_addr(), "").await;
    let pings = encode_pings(1..=3);
    for message_bytes in [1, 5, 14, 20, pings.len()] {
        for part in pings.chunks(message_bytes) {
            client.send(Message::binary(part.to_vec())).await;
            client.send(Message::binary(Vec::<u8>::new())).await;
        }
        assert_eq!(receive_pong_ids(&mut client, 3).await, [1, 2, 3]);
    }
    client.send(Message::Frame(Fragment::message(pings[..3].to_vec(), OpCode::Data(Data::Binary), false))).await;
    client.send(Message::Ping("between fragments".into())).await;
    assert_eq!(client.receive().await, Message::Pong("between fragments".into()));
    client.send(Message::Frame(Fragment::message(pings[3..].to_vec(), OpCode::Data(Data::Continue), true))).await;
    assert_eq!(receive_pong_ids(&mut client, 3).await, [1, 2, 3]);

    // One message may be larger than the largest frame.
    client.send(Message::binary(encode_pings(1..=5000))).await;
    assert!(receive_pong_ids(&mut client, 5000).await.into_iter().eq(1..=5000));

    client.send(Message::Close(None)).await;
    assert_eq!(client.receive_close().await.code, CloseCode::Normal);
    drop(client);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_arrives_with_the_handshake_is_answered() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let (mut bytes, ping) = (format!("{HANDSHAKE}\r\n").into_bytes(), encode_pings([9]));
    bytes.extend([0x82, 0x80 | ping.len() as u8, 0, 0, 0, 0]);
    bytes.extend(ping);
    let mut stream = TcpStream::connect(node.http_addr()).await.unwrap();
    stream.write_all(&bytes).await.unwrap();
    let mut client = WebSocketClient::finish_handshake(stream).await.ok().unwrap();
    assert_eq!(receive_pong_ids(&mut client, 1).await, [9]);
    drop(client);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_or_oversized_message_closes_the_connection_with_the_reason_and_stores_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let token = register(&node, "ada").await.access_token;
    let mut observer = Raw::signed_in(&node, &token).await;
    let chat = open(&mut observer, "bob").await;
    let (mut greeting, mut send) = (BytesMut::new(), BytesMut::new());
    frame::encode(&mut greeting, 0, Operation::Hello.number(), 1, &hello(&token));
    let messages = vec![text_message(&chat, "never stored")];
    frame::encode(&mut send, 0, Operation::Send.number(), 2, &proto::Send { messages, ..Default::default() });
    let length = send.len() as u8;
    for (header, code, reason) in [
        (vec![0x82, length], CloseCode::Protocol, "masked"),
        (vec![0xc2, 0x80 | length, 0, 0, 0, 0], CloseCode::Protocol, "reserved bit"),
        (vec![0x81, 0x80 | length, 0, 0, 0, 0], CloseCode::Unsupported, "skein.json.v1"),
        (vec![0x82, 0xff, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0], CloseCode::Size, "16777216 bytes exceeds"),
        // The WebSocket message is valid, but the protocol frame in it is too long.
        (vec![0x82, 0x80 | (length + 4), 0, 0, 0, 0, 0, 0, 2, 0], CloseCode::Protocol, "frame of 131072 bytes"),
    ] {
        let mut client = WebSocketClient::connect(node.http_addr(), "").await;
        client.send(Message::binary(greeting.to_vec())).await;
        receive_frames(&mut client, 1).await;
        client.stream.write_all(&[&header[..], &send[..]].concat()).await.unwrap();
        let closing = proto::Error::decode(receive_frames(&mut client, 1).await.remove(0).body).unwrap();
        assert!(closing.code == Code::BadFrame.number() && closing.message.contains(reason), "{closing:?}");
        assert_eq!(client.receive_close().await.code, code, "{reason}");
    }
    assert!(texts(&observer.history(&chat).await).is_empty());
    drop(observer);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_not_a_valid_handshake_is_told_why() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n";
    for (headers, status, reason) in [
        (String::new(), 426, "is a WebSocket"),
        (format!("{upgrade}Sec-WebSocket-Version: 8\r\n"), 426, "version 13"),
        (format!("{upgrade}Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: c2hvcnQ=\r\n"), 400, "sec-websocket-key"),
    ] {
        let answer = request(node.http_addr(), "GET /v1/ws", &headers, "").await;
        assert!(answer.status == status && answer.json.to_string().contains(reason), "{}", answer.json);
    }
    let unknown = WebSocketClient::try_connect(node.http_addr(), "Sec-WebSocket-Protocol: skein.json.v2\r\n").await;
    assert!(unknown.err().unwrap().json.to_string().contains("must be skein.json.v1"));
    node.drain().await;
}
