//! `GET /v1/ipconf` on a core node and its standalone gateways, and the client library's use of it.

use std::net::SocketAddr;
use std::sync::Arc;

use gateway::client::{Connection, Event, Options, Session, SessionOptions};
use gateway::config::{Config, RoleName};
use gateway::node::{GatewayNode, Node};
use serde_json::Value;
use skein_test_support::{TIMEOUT, wait_for, within_timeout};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use crate::raw::http::{Answer, read_response};
use crate::raw::start_with;
use crate::standalone_gateway::any;

async fn start_core(dir: &tempfile::TempDir) -> Node {
    start_with(dir.path(), |config| {
        (config.roles, config.core.listen, config.shards) = (vec![RoleName::Core], Some(any()), 2);
        config.abuse.forwarded_for_from = vec!["127.0.0.1".parse().unwrap()];
    })
    .await
}

async fn start_gateway(core: &Node, zone: &str, change: impl FnOnce(&mut Config)) -> GatewayNode {
    let mut config = Config { listen: any(), http: any(), roles: vec![RoleName::Gateway], ..Config::dev() };
    (config.gateway.cores, config.cluster.zone) = (vec![core.gateways_addr().unwrap()], zone.into());
    change(&mut config);
    GatewayNode::start(config).await.unwrap()
}

/// Requests the list. Each of `headers` ends with CRLF.
async fn get(server: SocketAddr, query: &str, headers: &str) -> Answer {
    let mut stream = TcpStream::connect(server).await.unwrap();
    stream.write_all(format!("GET /v1/ipconf{query} HTTP/1.1\r\nHost: x\r\n{headers}\r\n").as_bytes()).await.unwrap();
    read_response(&mut stream).await
}

/// Waits until the listed gateways meet a condition, and returns the answer.
async fn wait_for_answer(server: SocketAddr, query: &str, headers: &str, holds: impl Fn(&[Value]) -> bool) -> Answer {
    wait_for(format!("{server} to list the expected gateways"), async || {
        let answer = get(server, query, headers).await;
        if holds(answer.json["gateways"].as_array().unwrap()) { Ok(answer) } else { Err(answer.json) }
    })
    .await
}

/// Waits until the listed gateways have these zones, in this order.
async fn wait_for_zones(server: SocketAddr, query: &str, headers: &str, zones: &[&str]) -> Answer {
    let has_zones =
        |gateways: &[Value]| gateways.iter().map(|it| it["zone"].as_str().unwrap()).eq(zones.iter().copied());
    wait_for_answer(server, query, headers, has_zones).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_process_lists_the_gateways_by_network_and_zone_until_they_drain() {
    let dir = tempfile::tempdir().unwrap();
    let core = start_core(&dir).await;
    wait_for_zones(core.http_addr(), "", "", &[]).await;
    let east = start_gateway(&core, "east", |_| {}).await;
    let west = start_gateway(&core, "west", |config| {
        config.ipconf.tcp = "west.example.org:7400".into();
        config.ipconf.networks = vec!["192.0.2.0/24".parse().unwrap()];
    })
    .await;
    for server in [core.http_addr(), east.http_addr(), west.http_addr()] {
        let answer = wait_for_zones(server, "?zone=east", "", &["east", "west"]).await;
        let gateways = &answer.json["gateways"];
        assert_eq!(gateways[0]["tcp"], east.client_addr().to_string());
        assert_eq!(gateways[0]["websocket"], format!("ws://{}/v1/ws", east.http_addr()));
        assert_eq!(gateways[1]["tcp"], "west.example.org:7400");
        assert!(answer.head.contains("cache-control: no-store"), "{}", answer.head);
    }
    wait_for_zones(core.http_addr(), "?zone=east", "X-Forwarded-For: 192.0.2.7\r\n", &["west", "east"]).await;

    let from_page = get(east.http_addr(), "", "Origin: http://localhost:3000\r\n").await;
    assert!(from_page.head.contains("access-control-allow-origin: http://localhost:3000"), "{}", from_page.head);
    assert_eq!(get(east.http_addr(), "", "Origin: https://example.org\r\n").await.refused(), "forbidden");
    assert_eq!(get(east.http_addr(), "?zone=a&zone=b", "").await.refused(), "bad_field");

    west.drain().await;
    wait_for_zones(east.http_addr(), "", "", &["east"]).await;
    // In a cluster, the gateway goes on with another core node.
    let has_other_core = core.sequencer().replica_count().is_some();
    core.drain().await;
    let is_listed = |gateways: &[Value]| gateways.len() == 1 && gateways[0]["healthy"] == has_other_core;
    wait_for_answer(east.http_addr(), "", "", is_listed).await;
    east.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_passes_over_a_silent_gateway_and_outlives_the_url_that_it_was_given() {
    let dir = tempfile::tempdir().unwrap();
    let core = start_core(&dir).await;
    let silent = TcpListener::bind(any()).await.unwrap();
    let first = start_gateway(&core, "first", |config| config.ipconf.tcp = silent.local_addr().unwrap().to_string());
    let (first, second) = (first.await, start_gateway(&core, "second", |_| {}).await);
    wait_for_zones(first.http_addr(), "?zone=first", "", &["first", "second"]).await;

    let url = format!("http://{}?zone=first", first.http_addr());
    let patient = Options { connect_timeout: TIMEOUT, request_timeout: TIMEOUT, ..Options::default() };
    let (connection, _) = Connection::connect(&url, patient).await.unwrap();
    within_timeout("a connection", silent.accept()).await.unwrap();
    let token = connection.login("alice", "alice-demo").await.unwrap().access_token;
    let options = SessionOptions { device: "phone".into(), ..SessionOptions::default() };
    let mut session = Session::start(&url, options, Arc::new(token)).await.unwrap();

    // The session has never been told of the third gateway. It must learn of it from the one that remains.
    first.drain().await;
    let third = start_gateway(&core, "third", |_| {}).await;
    wait_for_zones(second.http_addr(), "?zone=third", "", &["third", "second"]).await;
    Connection::connect(&url, Options::default()).await.unwrap();
    second.drain().await;
    let mut connections = 0;
    while connections < 2 {
        let event = within_timeout("a session event", session.next()).await.unwrap();
        connections += usize::from(matches!(event, Event::Online { .. }));
    }
    drop(session);
    third.drain().await;
    core.drain().await;
}
