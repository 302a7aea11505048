//! A connection's timeouts at their defaults, over an in-memory stream and on a paused clock.

use std::time::Duration;

use bytes::BytesMut;
use fanout::Code;
use logstore::id::UserId;
use prost::Message;
use skein_test_support::with_paused_clock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep};

use super::{Node, node};
use crate::edge::connection::ConnectionIdentity;
use crate::edge::driver::{LargeFrameBuffering, run_connection_until_closed};
use crate::edge::websocket::{self, Encoding};
use crate::wire::operation::Operation;
use crate::wire::{frame, proto};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_connection_is_closed_unless_it_sends_pings() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let (handshake, idle) = (node.config.limits.handshake_seconds, node.config.limits.idle_seconds);
    let mut ping = BytesMut::new();
    frame::encode(&mut ping, 0, Operation::Ping.number(), 1, &proto::Ping::default());

    assert_eq!(seconds_until_timeout(&node, &[], SECOND), handshake);
    let partial_frame: Vec<&[u8]> = ping.chunks(1).take(5).collect();
    assert_eq!(seconds_until_timeout(&node, &partial_frame, SECOND), handshake, "only a whole frame counts");
    let just_in_time = Duration::from_secs(idle - 1);
    assert_eq!(seconds_until_timeout(&node, &[&ping[..]; 10], just_in_time), 9 * (idle - 1) + idle);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn websocket_pings_are_heartbeats_and_a_timeout_is_not_a_normal_closure() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(dir.path()).await;
    let (guard, idle) = (node.components.gateway.enter().unwrap(), node.config.limits.idle_seconds);
    let who = ConnectionIdentity { user: UserId(0), attached: false, bodies: false };
    guard.connection().sign_in(who);
    with_paused_clock(async {
        let (opened, (mut client, server)) = (Instant::now(), tokio::io::duplex(4096));
        tokio::spawn(websocket::serve(guard, server, Default::default(), Encoding::Binary));
        for _ in 0..4 {
            client.write_all(&[0x89, 0x80, 0, 0, 0, 0]).await.unwrap();
            sleep(Duration::from_secs(idle - 1)).await;
        }
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        assert_eq!(opened.elapsed().as_secs(), 3 * (idle - 1) + idle);
        assert!(received.ends_with(&[&1008u16.to_be_bytes()[..], b"timeout"].concat()));
    });
    node.drain().await;
}

/// Opens a connection, makes the writes with a pause after each, and returns its age when the server times it out.
fn seconds_until_timeout(node: &Node, writes: &[&[u8]], pause: Duration) -> u64 {
    let guard = node.components.gateway.enter().unwrap();
    let (gateway, connection) = (guard.gateway().clone(), guard.connection().clone());
    with_paused_clock(async {
        let (opened, (mut client, server)) = (Instant::now(), tokio::io::duplex(4096));
        tokio::spawn(run_connection_until_closed(server, gateway, connection, LargeFrameBuffering::NeedPermit));
        for bytes in writes {
            client.write_all(bytes).await.unwrap();
            sleep(pause).await;
        }
        let mut received = BytesMut::new();
        while client.read_buf(&mut received).await.unwrap() > 0 {}
        let frames = std::iter::from_fn(|| frame::decode(&mut received, frame::SERVER_FRAME_BYTES_MAX).unwrap());
        assert_eq!(proto::Error::decode(frames.last().unwrap().body).unwrap().code, Code::Timeout.number());
        opened.elapsed().as_secs()
    })
}
