//! WebSockets are counted, limited, slowed and drained like connections to the client port.

use tokio::net::TcpSocket;

use super::*;
use crate::raw::texts;

/// Reads a counter. All nodes in this process share their metrics.
async fn read_counter(node: &Node, series: &str) -> u64 {
    let mut stream = TcpStream::connect(node.http_addr()).await.unwrap();
    stream.write_all(format_request("GET /metrics", "Connection: close\r\n", "").as_bytes()).await.unwrap();
    let mut page = String::new();
    tokio::io::AsyncReadExt::read_to_string(&mut stream, &mut page).await.unwrap();
    page.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok()).unwrap_or(0)
}

async fn count_devices(raw: &mut Raw) -> usize {
    raw.call::<proto::DeviceList>(Operation::ListDevices, &proto::ListDevices::default()).await.unwrap().devices.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn websockets_and_tcp_connections_share_the_connection_limit() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.limits.connections = 2).await;
    let (mut over_tcp, mut over_websocket) = (Raw::connect(&node).await, connect(&node).await);
    ping(&mut over_tcp).await;
    ping(&mut over_websocket).await;
    assert_eq!(request(node.http_addr(), "GET /status", "", "").await.json["connections"], 2);
    let refused = WebSocketClient::try_connect(node.http_addr(), "").await.err().unwrap();
    assert_eq!((refused.status, refused.refused()), (503, "busy"));
    assert_eq!(Raw::connect(&node).await.closing().await.unwrap().code, Code::Busy.number());
    drop((over_tcp, over_websocket));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn websockets_do_not_occupy_the_http_connection_limit() {
    let dir = tempfile::tempdir().unwrap();
    let node =
        start_with(dir.path(), |config| (config.limits.handshake_seconds, config.http_limits.connections) = (600, 4))
            .await;
    let mut oldest = connect(&node).await;
    let mut others = Vec::new();
    for _ in 0..8 {
        others.push(WebSocketClient::connect(node.http_addr(), "").await.stream);
    }
    assert_eq!(request(node.http_addr(), "POST /v1/ping", "", "").await.status, 200);
    ping(&mut oldest).await;
    drop((oldest, others));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_of_an_address_apply_to_the_client_that_a_trusted_proxy_names() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| {
        config.abuse.forwarded_for_from = vec!["127.0.0.1".parse().unwrap()];
        config.abuse.address_pending_connections = 1;
    })
    .await;
    let token = register(&node, "ada").await.access_token;
    let (from_one, from_other) = ("X-Forwarded-For: 192.0.2.7\r\n", "X-Forwarded-For: 192.0.2.8\r\n");
    let mut first = WebSocketClient::connect(node.http_addr(), from_one).await.into_raw();
    let refused = WebSocketClient::try_connect(node.http_addr(), from_one).await.err().unwrap();
    assert!(refused.status == 503 && refused.json.to_string().contains("from this address"), "{}", refused.json);
    WebSocketClient::connect(node.http_addr(), from_other).await;
    first.hello(hello(&token)).await;
    WebSocketClient::connect(node.http_addr(), from_one).await;
    drop(first);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn before_hello_frames_must_be_small_and_time_is_limited() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.limits.handshake_seconds = 3).await;
    let (mut silent, mut verbose) = (connect(&node).await, connect(&node).await);
    let (mut oversized, login) =
        (bytes::BytesMut::new(), proto::Login { name: "alice".into(), password: "x".repeat(20_000) });
    gateway::wire::frame::encode(&mut oversized, 0, Operation::Login.number(), 1, &login);
    // The server closes the connection once it has read the length, so writing the rest could fail.
    verbose.write(&oversized[..64]).await;
    assert_eq!(verbose.closing().await.unwrap().code, Code::BadFrame.number());
    assert_eq!(silent.closing().await.unwrap().code, Code::Timeout.number());
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_pings_and_refused_messages_above_the_rate_are_slowed() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| {
        config.abuse.shared_addresses.clear();
        config.abuse.connection_requests = "2/200ms".parse().unwrap();
    })
    .await;
    let pauses = r#"skein_backpressure_pauses_total{scope="connection"}"#;
    for (flood, count) in [
        (Message::text(r#"{"op": "ping"}"#), 10),
        (Message::text("not JSON"), 10),
        (Message::Pong(vec![0u8; 125].into()), 300),
    ] {
        let before = read_counter(&node, pauses).await;
        let mut client = WebSocketClient::connect(node.http_addr(), JSON_SUBPROTOCOL).await;
        for _ in 0..count {
            client.send(flood.clone()).await;
        }
        // Make two requests. The server may read the first one together with the flood, but it reads the second only
        // after it has handled the flood.
        for _ in 0..2 {
            assert_eq!(client.call("user.find", json!({})).await["error"]["name"], "unauthenticated");
        }
        assert!(read_counter(&node, pauses).await > before, "{flood:?}");
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_stops_reading_is_disconnected() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| {
        config.limits.stalled_seconds = 1;
        config.limits.outbound_bytes = 64 << 10;
    })
    .await;
    let (ada, ben) = (register(&node, "ada").await.access_token, register(&node, "ben").await.access_token);
    let (mut sender, mut observer) = (Raw::signed_in(&node, &ada).await, Raw::signed_in(&node, &ben).await);
    let chat = open(&mut sender, "ben").await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(8 << 10).unwrap();
    let client = WebSocketClient::handshake(socket.connect(node.http_addr()).await.unwrap(), "").await.ok().unwrap();
    let (mut stalled, _) = client.into_raw().attach(&ben, None).await;
    assert_eq!(count_devices(&mut observer).await, 1);
    let text = "x".repeat(4000);
    while count_devices(&mut observer).await > 0 {
        sender.send_texts(&chat, &[text.as_str(); 4]).await;
    }
    while texts(&stalled.deliver().await.records).is_empty() {}
    drop((sender, observer, stalled));
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_asks_websocket_clients_to_reconnect_and_closes_cleanly() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let mut over_json = WebSocketClient::connect(node.http_addr(), JSON_SUBPROTOCOL).await;
    let mut over_binary = connect(&node).await;
    let clients = async move {
        assert_eq!(over_binary.push().await.header.operation, Operation::Drain.number());
        assert_eq!(over_json.receive_json().await["op"], "push.drain");
        assert_eq!(over_json.receive_close().await.code, CloseCode::Away);
    };
    tokio::join!(node.drain(), clients);
}
