//! Tests the limits on connections that have not sent the `hello` handshake.

use std::time::Duration;

use bytes::Bytes;
use gateway::config::Span;
use gateway::wire::frame::FLAG_PUSH;
use skein_test_support::within_timeout;

use super::*;
use crate::raw::hello;

async fn ping(raw: &mut Raw) {
    raw.call::<proto::Pong>(Operation::Ping, &proto::Ping::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn large_frames_other_than_hello_are_refused_before_the_handshake() {
    let server = Server::node().await;
    let mut raw = server.connect(2).await;
    assert_eq!(login(&mut raw, "alice", &"x".repeat(10_000)).await.unwrap_err(), Code::BadCredentials);
    raw.send(Operation::Login, &proto::Login { name: "alice".into(), password: "x".repeat(20_000) }).await;
    assert_eq!(raw.closing().await.map(code), Some(Code::BadFrame));

    let token = login(&mut server.connect(2).await, "alice", "alice-demo").await.unwrap().access_token;
    let steps = (0..4096).map(|slot| proto::CursorStep { slot, value: 1 << 40 }).collect();
    let cursor = Some(proto::Cursor { history: Bytes::new(), steps });
    let mut open = Vec::new();
    // Each connection's large `hello` frame takes one of the IP address's permits. Open more connections than there are
    // permits, which works only if each permit is returned.
    for _ in 0..20 {
        let mut raw = server.connect(2).await;
        raw.hello(proto::Hello { cursor: cursor.clone(), ..hello(&token) }).await;
        ping(&mut raw).await;
        open.push(raw);
    }
    drop(open);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pings_do_not_keep_a_connection_open_without_hello() {
    let server = Server::node_with_config(|config| {
        config.limits.handshake_seconds = 3;
        config.abuse.hello_timeout = Span(Duration::from_secs(3));
    })
    .await;
    let token = login(&mut server.connect(2).await, "alice", "alice-demo").await.unwrap().access_token;
    let mut signed_in = server.connect(2).await;
    signed_in.hello(hello(&token)).await;
    let mut raw = server.connect(2).await;
    let closing = async {
        loop {
            raw.send(Operation::Ping, &proto::Ping::default()).await;
            let frame = raw.frame().await.unwrap();
            if frame.header.flags == FLAG_PUSH {
                break <proto::Error as prost::Message>::decode(frame.body).unwrap();
            }
        }
    };
    let closing = within_timeout("the connection to close", closing).await;
    assert!(closing.message.contains("hello"), "{}", closing.message);
    assert_eq!(code(closing), Code::Timeout);
    ping(&mut signed_in).await;
    drop((raw, signed_in));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_with_too_many_pending_connections_is_refused_and_others_are_not() {
    let server = Server::node_with_config(|config| config.abuse.address_pending_connections = 3).await;
    let mut open = Vec::new();
    for host in [2, 2, 2, 3, 1, 1, 1, 1] {
        let mut raw = server.connect(host).await;
        ping(&mut raw).await;
        open.push(raw);
    }
    assert_eq!(server.connect(2).await.closing().await.map(code), Some(Code::Busy));
    let token = login(&mut open[0], "alice", "alice-demo").await.unwrap().access_token;
    open[0].hello(hello(&token)).await;
    ping(&mut server.connect(2).await).await;
    drop(open);
    server.stop().await;
}
