//! A process that stops fails no request that a load balancer has sent it.

use std::time::Duration;

use gateway::config::{Config, RoleName, Span};
use gateway::node::GatewayNode;
use skein_test_support::{wait_for, within_timeout};
use tokio::io::AsyncReadExt;

use super::*;
use crate::standalone_gateway::any;

const LONG: Span = Span(Duration::from_secs(3600));

#[tokio::test(flavor = "multi_thread")]
async fn during_the_drain_delay_a_gateway_is_not_ready_but_serves_and_keeps_no_connection_alive() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.core.listen = Some(any())).await;
    let roles = vec![RoleName::Gateway];
    let mut config = Config { listen: any(), http: any(), roles, drain_delay: LONG, ..Config::dev() };
    config.gateway.cores = vec![node.gateways_addr().unwrap()];
    let gateway = GatewayNode::start(config).await.unwrap();
    let (http, clients) = (gateway.http_addr(), gateway.client_addr());
    let mut pooled = TcpStream::connect(http).await.unwrap();
    pooled.write_all(format_request("GET /healthz", "", "").as_bytes()).await.unwrap();
    assert!(!read_response(&mut pooled).await.head.contains("connection: close"));

    let draining = tokio::spawn(gateway.drain());
    within_timeout("the pooled connection to close", pooled.read_to_end(&mut Vec::new())).await.unwrap();
    assert_eq!(request(http, "GET /readyz", "", "").await.json["state"], "draining");
    assert!(!request(http, "GET /v1/ipconf", "", "").await.json.to_string().contains(&format!("\"{clients}\"")));
    let login = json!({"name": "alice", "password": "alice-demo"}).to_string();
    let answer = request(http, "POST /v1/account.login", "Connection: keep-alive\r\n", &login).await;
    assert!(answer.status == 200 && answer.head.contains("connection: close"), "{}", answer.head);
    ping(&mut WebSocketClient::connect(http, "").await.into_raw()).await;
    ping(&mut Raw::over(TcpStream::connect(clients).await.unwrap())).await;
    draining.abort();
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_still_arriving_is_served_before_the_node_stops() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with(dir.path(), |config| config.drain_timeout = LONG).await;
    let (http, login) = (node.http_addr(), json!({"name": "alice", "password": "alice-demo"}).to_string());
    let mut arriving = begin_call(http, "account.login", login.len()).await;
    let client = async move {
        let is_refused = async || request(http, "POST /v1/ping", "", "").await.head.contains("retry-after");
        wait_for("new requests to be refused", is_refused).await;
        arriving.write_all(login.as_bytes()).await.unwrap();
        assert_eq!(read_response(&mut arriving).await.json["name"], "alice");
    };
    tokio::join!(node.drain(), client);
}
