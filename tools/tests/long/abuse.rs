//! Tests of abuse protection that need a separate server process, to measure its memory or read its log.

#![cfg(target_os = "linux")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use bytes::BytesMut;
use gateway::wire::operation::Operation;
use gateway::wire::{frame, proto};
use skein_test_support::TIMEOUT;

use socket2::{Domain, Socket, Type};

use crate::memory::heap_bytes;
use crate::support::server::Server;
use crate::support::test_node::TestNode;

/// Connects from 127.0.0.`host`.
fn connect(host: u8, server: &str) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into()).unwrap();
    socket.connect(&server.parse::<SocketAddr>().unwrap().into()).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.into()
}

fn encode_request(operation: Operation, body: &impl prost::Message) -> BytesMut {
    let mut out = BytesMut::new();
    frame::encode(&mut out, 0, operation.number(), 1, body);
    out
}

/// Sends a request and waits for its response.
fn send_and_await_response(mut stream: TcpStream, request: &[u8]) {
    stream.write_all(request).unwrap();
    stream.read_exact(&mut [0; frame::HEADER_BYTES]).unwrap();
}

#[test]
fn two_thousand_half_sent_frames_cost_less_than_32_mib() {
    skein_test_support::raise_open_file_limit();
    // Two sizes: just under the maximum frame size, and just under the amount that any connection is allowed to buffer.
    for token_bytes in [65_000, 4000] {
        let env = TestNode::new();
        let hello =
            encode_request(Operation::Hello, &proto::Hello { token: "x".repeat(token_bytes), ..Default::default() });
        let ping = || {
            send_and_await_response(connect(1, &env.listen), &encode_request(Operation::Ping, &proto::Ping::default()))
        };
        ping();
        let before = heap_bytes(env.pid().unwrap());
        let half_send = |number: usize| {
            let mut stream = connect(2 + (number % 100) as u8, &env.listen);
            stream.write_all(&hello[..hello.len() - 1]).unwrap();
            // The server accepts connections in order, so waiting for a response on every 20th keeps the test from
            // getting ahead of it.
            if number % 20 == 19 {
                ping();
            }
            stream
        };
        let open: Vec<TcpStream> = (0..2000).map(half_send).collect();
        let cost = heap_bytes(env.pid().unwrap()).saturating_sub(before);
        assert!(cost < 32 << 20, "{} frames of {token_bytes} bytes cost {} MiB", open.len(), cost >> 20);
    }
}

#[test]
fn password_guessing_is_logged_once_with_the_client_address_and_account_name() {
    let env = TestNode::unstarted(tempfile::tempdir().unwrap());
    let server = Server::start(env.server_command(&["--set=log.format=human"]));

    let login = proto::Login { name: "ali\nce".into(), password: "a secret guess".into() };
    for _ in 0..5 {
        send_and_await_response(connect(2, &env.listen), &encode_request(Operation::Login, &login));
    }
    let logged: Vec<String> = server.kill().into_iter().filter(|line| line.contains("failed login")).collect();
    let [line] = &logged[..] else { panic!("{logged:?}") };
    assert!(line.contains("127.0.0.2") && line.contains(r#""ali\nce""#) && !line.contains("secret"), "{line}");
}
