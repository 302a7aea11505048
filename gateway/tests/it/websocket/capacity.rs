//! Bursts on the HTTP port, and what clients see at its limits.

use futures::future::join_all;
use gateway::config::{Config, RoleName, Size, Span};
use gateway::node::GatewayNode;
use skein_test_support::{TIMEOUT, raise_open_file_limit, wait_for};

use super::*;
use crate::backend_api::Api;
use crate::standalone_gateway::any;

async fn connect_many(http: SocketAddr, count: usize) -> Vec<TcpStream> {
    raise_open_file_limit();
    let mut streams = Vec::new();
    for _ in 0..count {
        streams.push(TcpStream::connect(http).await.unwrap());
    }
    streams
}

fn assert_over_limit(answer: &Answer, limit: &str) {
    assert_eq!((answer.status, answer.refused()), (503, "busy"));
    assert!(answer.head.contains("retry-after: 1\r\n") && answer.json.to_string().contains(limit), "{}", answer.json);
}

#[tokio::test(flavor = "multi_thread")]
async fn five_thousand_websockets_that_connect_at_once_all_get_in() {
    raise_open_file_limit();
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| {
        (config.process.memory, config.limits.handshake_seconds) = (Some(Size(1 << 30)), 600);
    })
    .await;
    let wave = connect_many(node.http_addr(), 5000).await;
    let opened = join_all(wave.into_iter().map(|stream| WebSocketClient::handshake(stream, ""))).await;
    assert_eq!(opened.into_iter().flatten().count(), 5000);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_a_thousand_backend_requests_is_served_by_a_node_and_by_a_gateway() {
    raise_open_file_limit();
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config { listen: any(), http: any(), roles: vec![RoleName::Gateway], ..Config::dev() };
    (config.http_limits.requests, config.http_limits.queue_timeout) = (128, Span(TIMEOUT));
    let node =
        start_with(dir.path(), |own| (own.core.listen, own.http_limits) = (Some(any()), config.http_limits)).await;
    config.gateway.cores = vec![node.gateways_addr().unwrap()];
    let gateway = GatewayNode::start(config).await.unwrap();
    let backend = Api::admin(&node).create_key("shop", &["system", "act-as"]).await;
    let group = backend.acting_as("alice").ok("group.create", json!({"name": "orders"})).await;
    let body = json!({"conversation": group["conversation"], "text": "Your order has shipped"}).to_string();
    let send = format_request("POST /v1/system.send", &format!("Authorization: Bearer {}\r\n", backend.bearer), &body);
    for http in [node.http_addr(), gateway.http_addr()] {
        let mut burst = connect_many(http, 1000).await;
        for stream in &mut burst {
            stream.write_all(send.as_bytes()).await.unwrap();
        }
        for stream in &mut burst {
            let answer = read_response(stream).await;
            assert_eq!(answer.status, 200, "{}", answer.json);
        }
    }
    gateway.drain().await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn at_the_connection_limit_new_clients_are_served_and_slow_ones_are_told_to_retry() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.http_limits.connections = 1).await;
    let http = node.http_addr();
    let (slow, silent) = (begin_call(http, "ping", 2).await, TcpStream::connect(http).await.unwrap());
    for answer in join_all((0..20).map(|_| request(http, "POST /v1/ping", "", "{}"))).await {
        assert_eq!(answer.status, 200);
    }
    for mut displaced in [slow, silent] {
        assert_over_limit(&read_response(&mut displaced).await, "http_limits.connections");
    }
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_bodies_are_refused_while_their_memory_is_in_use_and_small_ones_are_not() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.http_limits.body_bytes = Size(1 << 20)).await;
    let (http, large, mut unfinished) = (node.http_addr(), " ".repeat(200_000), Vec::new());
    let refused = loop {
        let answer = request(http, "POST /v1/ping", "", &large).await;
        if answer.status != 200 || unfinished.len() == 100 {
            break answer;
        }
        let mut stream = crate::raw::http::begin(&node, "POST /v1/ping", "", large.len() + 1).await;
        stream.write_all(large.as_bytes()).await.unwrap();
        unfinished.push(stream);
    };
    assert_over_limit(&refused, "http_limits.body_bytes");
    assert_eq!(request(http, "POST /v1/ping", "", "{}").await.status, 200);
    drop(unfinished);
    wait_for("the memory to be freed", async || request(http, "POST /v1/ping", "", &large).await.status == 200).await;
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_json_is_refused_before_it_is_parsed_and_the_client_can_read_why() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let body = json!({"messages": vec![json!({}); 10_000]});
    let over_http = request(node.http_addr(), "POST /v1/message.send", "", &body.to_string()).await.json;
    let mut client = WebSocketClient::connect(node.http_addr(), JSON_SUBPROTOCOL).await;
    for refusal in [over_http, client.call("message.send", body).await] {
        assert_eq!(refusal["error"]["name"], "too_long");
        assert!(refusal.to_string().contains("objects and lists"), "{refusal}");
    }
    assert_eq!(request(node.http_addr(), "POST /v1/ping", "", &" ".repeat(16 << 20)).await.status, 413);
    drop(client);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_a_rate_limit_would_hold_for_long_is_told_when_to_retry() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| {
        config.abuse.shared_addresses.clear();
        config.abuse.address_requests = "1/1d".parse().unwrap();
    })
    .await;
    let answers = join_all((0..3).map(|_| request(node.http_addr(), "POST /v1/ping", "", ""))).await;
    let refused = answers.iter().find(|answer| answer.status != 200).unwrap();
    assert!(refused.refused() == "busy" && refused.head.contains("retry-after"), "{}", refused.head);
    node.drain().await;
}
