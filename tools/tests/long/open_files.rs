//! Tests that clients cannot take the file descriptors that a node needs for its storage.
#![cfg(target_os = "linux")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use gateway::client::{Connection, Greeting, Outgoing};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use skein_test_support::{TIMEOUT, raise_open_file_limit, wait_for, wait_for_blocking};

use crate::support::http::get_json;
use crate::support::test_node::{TestNode, client_options};

const OPEN_FILES_MAX: u64 = 256;

fn start_with_few_descriptors() -> TestNode {
    raise_open_file_limit();
    let mut node =
        TestNode::unstarted(tempfile::tempdir().unwrap()).with_server_args(&["--set=limits.handshake_seconds=600"]);
    node.start();
    limit_open_files(&node, OPEN_FILES_MAX);
    node
}

fn limit_open_files(node: &TestNode, files: u64) {
    let limit = Rlimit { current: Some(files), maximum: Some(OPEN_FILES_MAX) };
    prlimit(Pid::from_raw(node.pid().unwrap() as i32), Resource::Nofile, limit).unwrap();
}

fn connect(address: &str) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

fn free_descriptors(node: &TestNode) -> u64 {
    OPEN_FILES_MAX - std::fs::read_dir(format!("/proc/{}/fd", node.pid().unwrap())).unwrap().count() as u64
}

/// Returns the socket, or the response that refuses it.
fn open_websocket(node: &TestNode) -> Result<TcpStream, String> {
    let mut socket = BufReader::new(connect(&node.http));
    let request = "GET /v1/ws HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\
                   Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    socket.get_mut().write_all(request.as_bytes()).unwrap();
    let mut response = Vec::new();
    socket.read_until(b'\n', &mut response).unwrap();
    if response.starts_with(b"HTTP/1.1 101") {
        return Ok(socket.into_inner());
    }
    socket.read_until(b'}', &mut response).unwrap();
    Err(String::from_utf8(response).unwrap())
}

#[test]
fn tcp_clients_are_refused_with_the_cause_and_admitted_again_when_others_have_left() {
    let node = start_with_few_descriptors();
    let clients: Vec<_> = (0..OPEN_FILES_MAX).map(|_| connect(&node.listen)).collect();
    let is_refused = |client: &&TcpStream| {
        let mut frame = [0; 200];
        client.set_nonblocking(true).unwrap();
        client.peek(&mut frame).is_ok() && String::from_utf8_lossy(&frame).contains("file descriptors")
    };
    wait_for_blocking("most clients to be refused", || clients.iter().filter(is_refused).count() > clients.len() / 2);
    assert!(free_descriptors(&node) > 100);

    drop(clients);
    wait_for_blocking("the sockets to close", || free_descriptors(&node) > 160);
    node.sign_in("alice");
    node.send("hello");
}

#[test]
fn websockets_are_refused_with_the_cause_and_health_checks_still_work() {
    let node = start_with_few_descriptors();
    let clients: Vec<_> = (0..OPEN_FILES_MAX / 2).map(|_| open_websocket(&node)).collect();
    let refusal = clients.iter().find_map(|client| client.as_ref().err()).expect("a WebSocket is refused");
    assert!(clients[0].is_ok() && refusal.contains("file descriptors"), "{refusal}");
    wait_for_blocking("the node to be ready", || get_json(&node.http, "/readyz")["ready"] == true);
}

#[test]
fn idle_http_connections_leave_descriptors_for_storage_and_for_new_requests() {
    let node = start_with_few_descriptors();
    let _idle: Vec<_> = (0..OPEN_FILES_MAX).map(|_| connect(&node.http)).collect();
    wait_for_blocking("an answer to a health check", || {
        let mut socket = connect(&node.http);
        socket.write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").and_then(|()| socket.read_exact(&mut [0]))
    });
    assert!(free_descriptors(&node) > 50);
}

#[tokio::test]
async fn a_send_that_is_refused_for_lack_of_descriptors_says_so() {
    let node = start_with_few_descriptors();
    let greeting = Greeting { token: node.mint("alice").trim().into(), ..Greeting::default() };
    let (connection, _) = Connection::connect(&node.listen, client_options()).await.unwrap();
    let clock = connection.hello(greeting).await.unwrap().clock;
    let conversation = connection.create_group("notes", &[], clock.id()).await.unwrap().conversation;
    let epoch = std::cell::Cell::new(0);
    let send = async || {
        let message = |()| Outgoing {
            conversation,
            client_msg_id: clock.id(),
            kind: logstore::RecordKind::TEXT,
            content: vec![b'x'; 12_000].into(),
            extras: Default::default(),
        };
        connection.send(epoch.replace(epoch.get() + 1), &[(); 5].map(message)).await.unwrap().remove(0)
    };
    limit_open_files(&node, 0);
    let refusal = wait_for("the journal to need a file", async || {
        send().await.err().filter(|refusal| refusal.code() == Some(fanout::Code::NoSpace))
    })
    .await;
    assert_eq!(refusal.message, "the server has run out of file descriptors");
    limit_open_files(&node, OPEN_FILES_MAX);
    wait_for("a send to succeed", async || send().await.is_ok()).await;
}
