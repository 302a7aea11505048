//! Presents a WebSocket as a byte stream of protocol frames.
//!
//! Invariants:
//!
//! - The socket is read only when the driver reads, so the driver's backpressure reaches the client.
//! - Input that the driver never sees, such as pings and refused messages, is charged to the client's rate limits too.
//! - If the client sends invalid input, the valid frames before it are still handled. The client then gets
//!   `push.closing` and a close frame.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::{Buf, Bytes};
use fanout::{Code, RequestError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;
use tungstenite::protocol::frame::coding::CloseCode;

use super::Encoding;
use super::decoder::{DecodedInput, Decoder, ProtocolViolation};
use super::json::{JsonConversionOutcome, JsonRequests};
use super::writer::Writer;
use crate::edge::driver::{ClientStream, SMALL_FRAME_BYTES};
use crate::edge::session::ConnectionGuard;

/// A dummy request body for charging a connection for useless input. Each refused message, and each 4 KiB of input that
/// yields no protocol frame, is charged as one request with this body.
const DUMMY_BODY_FOR_RATE_LIMITING: &[u8] = &[0; 4 << 10];

/// A WebSocket that reads and writes protocol frames.
pub(super) struct FrameStream<S> {
    socket: S,
    guard: ConnectionGuard,
    /// Input that arrived together with the handshake.
    early_bytes: Bytes,
    input: ClientInputState,
    decoder: Decoder,
    /// Converts JSON requests to protocol frames. `None` unless the connection uses the JSON subprotocol.
    json: Option<Box<JsonRequests>>,
    writer: Writer,
    owes_pong: bool,
    /// Bytes of input that yielded no protocol frames, and are not yet charged to the rate limits.
    overhead_bytes: usize,
    /// The timer that ends a pause in reading, set while the client is over a rate limit.
    pause: Option<Pin<Box<Sleep>>>,
}

/// The state of the client's side of the WebSocket.
enum ClientInputState {
    Open,
    /// The client has sent a close frame with this code, or closed its socket.
    Ended(CloseCode),
    /// The client has sent invalid input, and the connection has not yet started to close.
    Invalid(Box<ProtocolViolation>),
    /// The connection is closing because of invalid input.
    Rejected(Box<ProtocolViolation>),
    /// The server's close frame is queued. Further input is not decoded: the driver only discards it.
    Ignored,
}

impl<S: AsyncRead + AsyncWrite + Unpin> FrameStream<S> {
    pub(super) fn new(guard: ConnectionGuard, socket: S, early_bytes: Bytes, encoding: Encoding) -> FrameStream<S> {
        FrameStream {
            socket,
            guard,
            early_bytes,
            input: ClientInputState::Open,
            decoder: Decoder::new(encoding),
            json: (encoding == Encoding::Json).then(Box::default),
            writer: Writer::new(encoding),
            owes_pong: false,
            overhead_bytes: 0,
            pause: None,
        }
    }

    /// Reads the payloads of binary messages. Fills `into` if the socket has enough input, because the driver grows its
    /// buffer only after a full read.
    fn poll_read_binary(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let initial = into.filled().len();
        while into.remaining() > 0 && matches!(self.input, ClientInputState::Open) {
            let start = into.filled().len();
            match self.poll_read_socket(cx, into) {
                Poll::Ready(Ok(())) => {
                    let payload_bytes = self.extract_payloads(&mut into.filled_mut()[start..]);
                    into.set_filled(start + payload_bytes);
                }
                _ if start > initial => break,
                pending_or_failed => return pending_or_failed,
            }
        }
        if into.filled().len() > initial { Poll::Ready(Ok(())) } else { self.report_end_of_input() }
    }

    /// Strips the WebSocket framing from `bytes` in place, moving the payloads to the front. Returns their total size.
    fn extract_payloads(&mut self, bytes: &mut [u8]) -> usize {
        let (mut offset, mut kept) = (0, 0);
        while let Some((range, _)) = self.decode_data(bytes, &mut offset) {
            let count = range.len();
            bytes.copy_within(range, kept);
            kept += count;
        }
        self.overhead_bytes += bytes.len() - kept;
        kept
    }

    /// Reads WebSocket text messages until one has been converted from JSON to a request frame.
    fn poll_read_json(
        &mut self,
        json: &mut JsonRequests,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while !json.read_frames(into) {
            if !matches!(self.input, ClientInputState::Open) {
                return self.report_end_of_input();
            }
            let room = ready!(json.poll_buffer_capacity(self.guard.connection(), cx));
            let mut chunk = [0; SMALL_FRAME_BYTES];
            let mut chunk = ReadBuf::new(&mut chunk[..room]);
            ready!(self.poll_read_socket(cx, &mut chunk))?;
            match self.convert_json_messages_to_frames(json, chunk.filled_mut()) {
                Ok(0) => {}
                // Some WebSocket messages were refused. Yield, so that the connection's task can write the error
                // responses. That task can also pause reading if the client does not read those responses.
                Ok(_) => {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Err(violation) => self.input = ClientInputState::Invalid(Box::new(violation)),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Passes the WebSocket text in `bytes` to `json`, which converts JSON requests to frames. Returns the number of
    /// messages that were refused.
    fn convert_json_messages_to_frames(
        &mut self,
        json: &mut JsonRequests,
        bytes: &mut [u8],
    ) -> Result<usize, ProtocolViolation> {
        let (mut offset, mut refused) = (0, 0);
        self.overhead_bytes += bytes.len();
        while let Some((range, ends_message)) = self.decode_data(bytes, &mut offset) {
            json.append_text(self.guard.connection(), &bytes[range])?;
            if ends_message {
                match json.finish_message(&self.guard)? {
                    JsonConversionOutcome::Frame(size) => {
                        self.overhead_bytes = self.overhead_bytes.saturating_sub(size)
                    }
                    JsonConversionOutcome::Refused => refused += 1,
                }
            }
        }
        self.overhead_bytes += refused * DUMMY_BODY_FOR_RATE_LIMITING.len();
        Ok(refused)
    }

    /// Returns the next part of a message in `bytes`, and whether it ends that message. Handles control frames.
    fn decode_data(&mut self, bytes: &mut [u8], offset: &mut usize) -> Option<(Range<usize>, bool)> {
        while matches!(self.input, ClientInputState::Open) {
            match self.decoder.decode(bytes, offset).transpose()? {
                Ok(DecodedInput::Data { range, ends_message }) => return Some((range, ends_message)),
                Ok(DecodedInput::Ping(payload)) => {
                    self.writer.queue_pong(payload);
                    self.owes_pong = true;
                    self.guard.connection().note_ping();
                }
                Ok(DecodedInput::Close(code)) => self.input = ClientInputState::Ended(code),
                Err(violation) => self.input = ClientInputState::Invalid(Box::new(violation)),
            }
        }
        None
    }

    /// Reads raw bytes from the socket, once the rate limits allow it.
    fn poll_read_socket(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_rate_limit_frame_overhead(cx));
        let start = into.filled().len();
        if self.early_bytes.is_empty() {
            ready!(Pin::new(&mut self.socket).poll_read(cx, into))?;
        } else {
            let count = self.early_bytes.len().min(into.remaining());
            into.put_slice(&self.early_bytes[..count]);
            self.early_bytes.advance(count);
        }
        if into.filled().len() == start {
            self.input = ClientInputState::Ended(CloseCode::Normal);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_rate_limit_frame_overhead(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.overhead_bytes >= DUMMY_BODY_FOR_RATE_LIMITING.len() {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(cx));
                self.pause = None;
            }
            let client = self.guard.connection().client();
            match client.and_then(|client| client.charge_or_delay(None, DUMMY_BODY_FOR_RATE_LIMITING, Instant::now())) {
                Some(wait) => self.pause = Some(Box::pin(tokio::time::sleep(wait))),
                None => self.overhead_bytes -= DUMMY_BODY_FOR_RATE_LIMITING.len(),
            }
        }
        Poll::Ready(())
    }

    /// Reports end-of-file to the reader. If the input was invalid, it instead closes the connection with an error,
    /// which the connection's I/O task then sends to the client.
    fn report_end_of_input(&mut self) -> Poll<io::Result<()>> {
        if let ClientInputState::Invalid(violation) = &self.input {
            self.guard.gateway().metrics().frames_rejected.increment(1);
            self.guard.connection().close(Some(&RequestError::new(Code::BadFrame, violation.reason.clone())));
            self.input = ClientInputState::Rejected(violation.clone());
        }
        if matches!(self.input, ClientInputState::Rejected(_)) { Poll::Pending } else { Poll::Ready(Ok(())) }
    }

    /// Starts writing the pong, because the driver may have nothing to write for a long time. A write error is left
    /// for the next read or write to report.
    fn send_pong(&mut self, cx: &mut Context<'_>) {
        self.owes_pong = self.owes_pong && self.writer.poll_flush(&mut self.socket, cx).is_pending();
    }

    fn queue_close_frame(&mut self) {
        match std::mem::replace(&mut self.input, ClientInputState::Ignored) {
            ClientInputState::Ignored => {}
            ClientInputState::Rejected(violation) => self.writer.queue_close(violation.code, &violation.reason),
            _ if self.guard.gateway().is_stopping() => {
                self.writer.queue_close(CloseCode::Away, "this node is stopping")
            }
            ClientInputState::Ended(code) => self.writer.queue_close(code, ""),
            _ => match self.guard.connection().close_reason() {
                Some(reason) => self.writer.queue_close(close_code_of(reason), reason.name()),
                None => self.writer.queue_close(CloseCode::Normal, ""),
            },
        }
    }
}

fn close_code_of(reason: Code) -> CloseCode {
    match reason {
        Code::Draining => CloseCode::Away,
        Code::BadFrame => CloseCode::Protocol,
        Code::Internal => CloseCode::Error,
        Code::Busy | Code::Unavailable => CloseCode::Again,
        _ => CloseCode::Policy,
    }
}

impl<S: ClientStream> ClientStream for FrameStream<S> {
    fn tcp(&self) -> Option<&TcpStream> {
        self.socket.tcp()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for FrameStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if matches!(this.input, ClientInputState::Ignored) {
            return Pin::new(&mut this.socket).poll_read(cx, into);
        }
        let mut json = this.json.take();
        let read = match &mut json {
            Some(json) => this.poll_read_json(json, cx, into),
            None => this.poll_read_binary(cx, into),
        };
        this.json = json;
        this.send_pong(cx);
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for FrameStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, frames: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.writer.poll_write(&mut this.socket, cx, frames)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.writer.poll_flush(&mut this.socket, cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.queue_close_frame();
        ready!(this.writer.poll_flush(&mut this.socket, cx))?;
        Pin::new(&mut this.socket).poll_shutdown(cx)
    }
}
