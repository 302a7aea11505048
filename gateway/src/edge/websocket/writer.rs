//! Writes protocol frames to the client as WebSocket messages.
//!
//! Invariants:
//!
//! - The caller writes whole protocol frames. After a partial write, it passes the remaining bytes again, unchanged.
//!   The header of a binary message can therefore be written before its payload, which is never copied.
//! - A pong or close frame is written only between messages.
//! - At most one pong is queued: it answers the newest ping.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

use super::decoder::CONTROL_BYTES_MAX;
use super::{Encoding, json};
use crate::edge::connection::IDLE_BUFFER_BYTES_MAX;

/// Protocol frames are packed into one binary message up to this size. A larger frame gets a message of its own, so no
/// message exceeds the largest frame.
const BINARY_BATCH_BYTES: usize = 256 << 10;
/// Conversion of protocol frames to JSON pauses once this many bytes of JSON are waiting to be written to the socket.
const JSON_BATCH_BYTES: usize = 16 << 10;

/// The writing state of one connection.
pub(super) struct Writer {
    encoding: Encoding,
    /// Bytes to write before any payload: the header of a binary message, or whole text and control frames.
    queue: Vec<u8>,
    queue_written: usize,
    /// The number of payload bytes of the current binary message that are still to come from the caller.
    payload_left: usize,
    pong: Option<Vec<u8>>,
}

impl Writer {
    pub(super) fn new(encoding: Encoding) -> Writer {
        Writer { encoding, queue: Vec::new(), queue_written: 0, payload_left: 0, pong: None }
    }

    /// Writes some of `frames`, and returns how many of their bytes were accepted.
    pub(super) fn poll_write(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
        frames: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_between_messages() {
            ready!(self.poll_write_queue(socket, cx))?;
            match self.encoding {
                Encoding::Json => return Poll::Ready(self.queue_text_messages(frames)),
                Encoding::Binary => self.begin_binary_message(frames),
            }
        }
        self.poll_write_payload(socket, cx, frames)
    }

    /// Flushes all accepted bytes to the socket. A pending pong is written too, unless a message is only partly
    /// written.
    pub(super) fn poll_flush(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_between_messages() {
            ready!(self.poll_write_queue(socket, cx))?;
        }
        Pin::new(socket).poll_flush(cx)
    }

    /// Queues the answer to a ping.
    pub(super) fn queue_pong(&mut self, payload: Vec<u8>) {
        self.pong = Some(payload);
    }

    /// Queues the close frame. Does nothing if a message is only partly written, which happens when the client has
    /// stopped reading.
    pub(super) fn queue_close(&mut self, code: CloseCode, reason: &str) {
        if self.is_between_messages() {
            self.queue_pending_pong();
            let code = u16::from(code).to_be_bytes();
            let reason = &reason[..reason.floor_char_boundary(CONTROL_BYTES_MAX - code.len())];
            self.queue_frame(OpCode::Control(Control::Close), &[&code[..], reason.as_bytes()].concat());
        }
    }

    fn is_between_messages(&self) -> bool {
        self.payload_left == 0
    }

    fn begin_binary_message(&mut self, frames: &[u8]) {
        for frame in split_frames(frames) {
            if self.payload_left > 0 && self.payload_left + frame.len() > BINARY_BATCH_BYTES {
                break;
            }
            self.payload_left += frame.len();
        }
        self.queue_header(OpCode::Data(Data::Binary), self.payload_left);
    }

    /// Writes the header and payload of the current binary message together. Returns the payload bytes written.
    fn poll_write_payload(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
        frames: &[u8],
    ) -> Poll<io::Result<usize>> {
        let payload = &frames[..self.payload_left.min(frames.len())];
        loop {
            let header = &self.queue[self.queue_written..];
            let slices = [IoSlice::new(header), IoSlice::new(payload)];
            let count = ready!(Pin::new(&mut *socket).poll_write_vectored(cx, &slices))?;
            let payload_written = count.saturating_sub(header.len());
            self.queue_written += count - payload_written;
            self.payload_left -= payload_written;
            if count == 0 || payload_written > 0 {
                return Poll::Ready(Ok(payload_written));
            }
        }
    }

    /// Queues protocol frames from the start of `frames` as JSON text messages, until a batch is full. Returns how many
    /// bytes of `frames` were consumed.
    fn queue_text_messages(&mut self, frames: &[u8]) -> io::Result<usize> {
        let mut accepted = 0;
        for frame in split_frames(frames) {
            self.queue_frame(OpCode::Data(Data::Text), &json::encode_message(frame)?);
            accepted += frame.len();
            if self.queue.len() >= JSON_BATCH_BYTES {
                break;
            }
        }
        Ok(accepted)
    }

    fn poll_write_queue(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            while self.queue_written < self.queue.len() {
                match ready!(Pin::new(&mut *socket).poll_write(cx, &self.queue[self.queue_written..]))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => self.queue_written += count,
                }
            }
            self.clear_queue();
            if self.pong.is_none() {
                return Poll::Ready(Ok(()));
            }
            self.queue_pending_pong();
        }
    }

    fn clear_queue(&mut self) {
        self.queue_written = 0;
        if self.queue.capacity() > IDLE_BUFFER_BYTES_MAX {
            self.queue = Vec::new();
        }
        self.queue.clear();
    }

    fn queue_pending_pong(&mut self) {
        if let Some(payload) = self.pong.take() {
            self.queue_frame(OpCode::Control(Control::Pong), &payload);
        }
    }

    fn queue_frame(&mut self, opcode: OpCode, payload: &[u8]) {
        self.queue_header(opcode, payload.len());
        self.queue.extend_from_slice(payload);
    }

    fn queue_header(&mut self, opcode: OpCode, payload_bytes: usize) {
        let header = FrameHeader { opcode, ..FrameHeader::default() };
        header.format(payload_bytes as u64, &mut self.queue).expect("writing to a Vec cannot fail");
    }
}

/// Splits a buffer of complete protocol frames into the individual frames.
fn split_frames(mut frames: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = u32::from_le_bytes(*frames.first_chunk::<4>()?) as usize;
        frames.split_off(..4 + length)
    })
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::io::Cursor;

    use bytes::BytesMut;
    use tokio::io::AsyncReadExt;
    use tungstenite::protocol::Role;
    use tungstenite::{Message, WebSocket};

    use super::*;
    use crate::wire::frame;

    #[tokio::test]
    async fn messages_end_with_a_frame_and_pongs_wait_for_that_end() {
        let mut frames = BytesMut::new();
        for body_bytes in [10, 200, BINARY_BATCH_BYTES, 0] {
            frame::encode_with(&mut frames, 0, 2, 1, |out| out.extend_from_slice(&vec![7; body_bytes]));
        }
        // The pipe's buffer is smaller than a WebSocket header, so the test also covers partly written headers.
        let (mut ours, mut theirs) = tokio::io::duplex(3);
        let unwritten = frames.clone();
        let writing = async move {
            let (mut writer, mut unwritten) = (Writer::new(Encoding::Binary), &unwritten[..]);
            while !unwritten.is_empty() {
                let count = poll_fn(|cx| writer.poll_write(&mut ours, cx, unwritten)).await.unwrap();
                unwritten = &unwritten[count..];
                writer.queue_pong(b"pong".to_vec());
            }
            poll_fn(|cx| writer.poll_flush(&mut ours, cx)).await.unwrap();
        };
        let mut written = Vec::new();
        tokio::join!(writing, theirs.read_to_end(&mut written)).1.unwrap();

        let mut client = WebSocket::from_raw_socket(Cursor::new(written), Role::Client, None);
        for frame_bytes in [2 * 12 + 210, 12 + BINARY_BATCH_BYTES, 12] {
            assert_eq!(client.read().unwrap(), Message::Binary(frames.split_to(frame_bytes).freeze()));
            assert_eq!(client.read().unwrap(), Message::Pong("pong".into()));
        }
    }
}
