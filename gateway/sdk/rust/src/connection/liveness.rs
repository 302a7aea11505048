//! Tells a lost request from a slow link.
//!
//! A response waits behind everything that the server has sent before it, so a late response alone proves nothing. A
//! request is lost only if the server is silent, or if it answers later pings but not the request.
//!
//! Invariants: no request times out while its response may be behind bytes that are still arriving. On a fast link, a
//! small request times out after about [`Options::request_timeout`](super::Options::request_timeout).

use std::future::pending;
use std::time::Duration;

use skein_protocol::frame::HEADER_BYTES;
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use tokio::time::{Instant, sleep, sleep_until};

use super::ConnectionState;

/// The request timeout alone is enough to upload this many bytes.
const SMALL_UPLOAD_BYTES: usize = 16 << 10;
/// The rate at which further bytes are assumed to leave: 32 kbit/s. The socket's buffer hides the real rate.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 4000;

impl ConnectionState {
    /// Returns once a request that has been awaited since `began` must be considered lost. The server may need to
    /// receive `upload_bytes` before it has anything to answer.
    pub(super) async fn wait_until_request_is_lost(&self, began: Instant, upload_bytes: usize) {
        tokio::select! {
            () = self.wait_for_silence(began, self.request_timeout + upload_time(upload_bytes)) => {}
            () = self.wait_until_overtaken(began) => {}
        }
    }

    async fn wait_for_silence(&self, began: Instant, silence_max: Duration) {
        loop {
            let deadline = self.last_arrival().max(began) + silence_max;
            if deadline <= Instant::now() {
                return;
            }
            sleep_until(deadline).await;
        }
    }

    /// The response to a first ping shows that the request has reached the server. The response to a second one, sent
    /// half a timeout later, shows that the server has sent no response to the request in that time.
    async fn wait_until_overtaken(&self, began: Instant) {
        while self.last_arrival() <= began {
            sleep(self.request_timeout / 2).await;
        }
        self.make_round_trip().await;
        sleep(self.request_timeout / 2).await;
        self.make_round_trip().await;
    }

    /// Never returns if the connection closes, because the awaited request then fails with the reason.
    async fn make_round_trip(&self) {
        if let Ok(ping) = self.enqueue_request(Operation::Ping, &proto::Ping::default(), HEADER_BYTES)
            && ping.answer.await.is_ok()
        {
            return;
        }
        pending().await
    }

    fn last_arrival(&self) -> Instant {
        *self.last_arrival.lock()
    }
}

/// The time that an upload may take in addition to the request timeout.
fn upload_time(bytes: usize) -> Duration {
    Duration::from_millis(bytes.saturating_sub(SMALL_UPLOAD_BYTES) as u64 * 1000 / UPLOAD_BYTES_PER_SECOND_MIN)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use skein_protocol::frame::{self, FLAG_PUSH, FLAG_RESPONSE};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;
    use crate::{Connection, Error, Options};

    const SECOND: Duration = Duration::from_secs(1);
    const TIMED_OUT: Error = Error::Timeout { after: Duration::from_secs(10) };

    /// The server's end of a connection.
    struct Peer {
        stream: DuplexStream,
        buffer: BytesMut,
    }

    impl Peer {
        async fn next_request_id(&mut self) -> u32 {
            loop {
                if let Some(frame) = frame::decode(&mut self.buffer, frame::CLIENT_FRAME_BYTES_MAX).unwrap() {
                    return frame.header.request_id;
                }
                self.stream.read_buf(&mut self.buffer).await.unwrap();
            }
        }

        async fn answer(&mut self, id: u32) {
            self.stream.write_all(&empty_frame(FLAG_RESPONSE, id)).await.unwrap();
        }

        async fn push_slowly(&mut self, per_byte: Duration) {
            for byte in empty_frame(FLAG_PUSH, 0) {
                sleep(per_byte).await;
                self.stream.write_u8(byte).await.unwrap();
            }
        }
    }

    fn empty_frame(flags: u8, id: u32) -> Vec<u8> {
        let mut out = BytesMut::new();
        frame::encode(&mut out, flags, Operation::Ping.number(), id, &());
        out.to_vec()
    }

    fn connect() -> (Connection, Peer) {
        let (client, stream) = tokio::io::duplex(1 << 20);
        (Connection::over(client, &Options::default()).0, Peer { stream, buffer: BytesMut::new() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_as_long_as_bytes_arrive() {
        let (connection, mut peer) = connect();
        let (slow, ()) = tokio::join!(connection.ping(), async {
            let id = peer.next_request_id().await;
            peer.push_slowly(9 * SECOND).await;
            peer.answer(id).await;
        });
        assert!(slow.is_ok());
        let (lost, ()) = tokio::join!(connection.ping(), peer.push_slowly(9 * SECOND));
        assert_eq!(lost, Err(TIMED_OUT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_is_lost_if_the_server_answers_only_later_ones() {
        let (connection, mut peer) = connect();
        let began = Instant::now();
        let (lost, ()) = tokio::join!(connection.ping(), async {
            peer.next_request_id().await;
            peer.push_slowly(SECOND / 10).await;
            for _ in 0..2 {
                let id = peer.next_request_id().await;
                peer.answer(id).await;
            }
        });
        assert_eq!((lost, began.elapsed().as_secs()), (Err(TIMED_OUT), 10));
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_request_and_the_one_behind_it_have_time_to_upload() {
        let (connection, mut peer) = connect();
        let large = proto::FindUsers { names: vec!["x".repeat(60_000)], ..proto::FindUsers::default() };
        let large = connection.begin::<()>(Operation::FindUsers, &large).await.unwrap();
        let (large, small, ()) = tokio::join!(large.wait(), connection.ping(), async {
            sleep(18 * SECOND).await;
            for _ in 0..2 {
                let id = peer.next_request_id().await;
                peer.answer(id).await;
            }
        });
        assert!(large.is_ok() && small.is_ok());
        let began = Instant::now();
        assert_eq!((connection.ping().await, began.elapsed().as_secs()), (Err(TIMED_OUT), 10));
    }
}
