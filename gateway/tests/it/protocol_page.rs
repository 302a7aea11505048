//! Checks that the byte diagrams of `docs/protocol.md` are valid frames.

use bytes::BytesMut;
use gateway::wire::{frame, proto};
use prost::Message;

const PROTOCOL_PAGE: &str = include_str!("../../../docs/protocol.md");

#[test]
fn the_byte_diagrams_are_a_valid_ping_and_its_response() {
    let hex = |line: &str| -> Option<Vec<u8>> {
        let byte = |text: &str| u8::from_str_radix(text, 16).ok().filter(|_| text.len() == 2);
        line.split_whitespace().map(byte).collect()
    };
    let drawn: Vec<_> = PROTOCOL_PAGE.lines().filter(|line| line.starts_with("    ")).filter_map(hex).collect();
    let [ping, pong] = &drawn[..] else { panic!("two frames are drawn, found {drawn:?}") };
    let ping = frame::decode(&mut BytesMut::from(&ping[..]), frame::CLIENT_FRAME_BYTES_MAX).unwrap().unwrap();
    assert_eq!((ping.header.flags, ping.header.operation, ping.header.request_id), (0, 2, 1));
    assert_eq!(proto::Ping::decode(ping.body).unwrap().echo, 7);
    let pong = frame::decode(&mut BytesMut::from(&pong[..]), frame::SERVER_FRAME_BYTES_MAX).unwrap().unwrap();
    assert_eq!((pong.header.flags, pong.header.operation, pong.header.request_id), (frame::FLAG_RESPONSE, 2, 1));
    let pong = proto::Pong::decode(pong.body).unwrap();
    assert_eq!((pong.echo, pong.server_time_ms), (7, 1_800_000_000_000));
}
