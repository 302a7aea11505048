//! A non-blocking client connection that encodes frames directly into its send buffer.
//!
//! Invariant: a frame's length is checked before memory is allocated for it.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::ops::Range;
use std::time::Duration;

use gateway::wire::frame::{HEADER_BYTES, Header, SERVER_FRAME_BYTES_MAX, VERSION};
use gateway::wire::operation::Operation;
use rustls::ClientConnection;
use socket2::{Domain, Socket, Type};

use super::endpoint::Endpoint;
use super::tls;
use super::websocket::{FrameSocket, Framing};
use super::wire::{Id, Malformed};

/// The TCP segment size and receive buffer size that make a loopback client behave like a remote one. The kernel's send
/// buffer grows with the segment size. With loopback's default of 64 KiB, it would hold megabytes for a client that has
/// stopped reading.
const REMOTE_PEER_TCP_SEGMENT_BYTES: u32 = 1400;
const REMOTE_PEER_RECEIVE_BUFFER_BYTES: usize = 4 << 10;

/// A connection with its input and output buffers.
pub struct Link {
    stream: TcpStream,
    /// Present if the connection is a WebSocket.
    websocket: Option<Box<Framing>>,
    /// Present if the connection uses TLS, which a WebSocket does not.
    tls: Option<Box<ClientConnection>>,
    /// Frames received.
    pub inbox: ReceiveBuffer,
    /// Frames to send.
    pub outbox: SendBuffer,
}

impl Link {
    /// Connects, waiting at most `timeout`.
    pub fn connect(server: &Endpoint, timeout: Duration) -> io::Result<Link> {
        let stream = TcpStream::connect_timeout(&server.address, timeout)?;
        stream.set_nonblocking(true)?;
        Link::over(stream, server)
    }

    fn over(stream: TcpStream, server: &Endpoint) -> io::Result<Link> {
        stream.set_nodelay(true)?;
        let tls = server.start_tls()?.map(Box::new);
        Ok(Link { stream, websocket: None, tls, inbox: ReceiveBuffer::default(), outbox: SendBuffer::default() })
    }

    /// Starts a non-blocking connect, from the local address `from` if given. The connection is established once the
    /// socket is writable. If `far` is set, the kernel's socket buffers are kept as small as they would be for a peer
    /// on another machine.
    pub fn begin(server: &Endpoint, from: Option<IpAddr>, far: bool) -> io::Result<Link> {
        let socket = Socket::new(Domain::for_address(server.address), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        if far {
            socket.set_recv_buffer_size(REMOTE_PEER_RECEIVE_BUFFER_BYTES)?;
            socket.set_tcp_mss(REMOTE_PEER_TCP_SEGMENT_BYTES)?;
        }
        if let Some(from) = from {
            socket.bind(&SocketAddr::new(from, 0).into())?;
        }
        match socket.connect(&server.address.into()) {
            Err(error) if error.raw_os_error() != Some(rustix::io::Errno::INPROGRESS.raw_os_error()) => Err(error),
            _ => Link::over(socket.into(), server),
        }
    }

    /// Turns a new connection to an HTTP port into a WebSocket. Blocks until the server has answered.
    pub fn upgrade_to_websocket(&mut self) -> io::Result<()> {
        self.websocket = Some(Box::new(Framing::handshake(&self.stream)?));
        Ok(())
    }

    /// Returns the socket, for registration with a poller.
    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Reads once, and returns 0 if no data was available. End of stream is an error.
    pub fn receive(&mut self) -> io::Result<usize> {
        if let Some(tls) = &mut self.tls {
            return tls::receive(tls, &self.stream, &mut self.inbox);
        }
        self.inbox.receive(&mut FrameSocket { socket: &self.stream, framing: self.websocket.as_deref_mut() })
    }

    /// Like `receive`, but reads into a receive buffer shared by many connections. This connection's own buffer only
    /// keeps an incomplete frame between reads.
    pub fn receive_into_shared(&mut self, shared: &mut ReceiveBuffer) -> io::Result<usize> {
        self.inbox.hand_over(shared);
        if let Some(tls) = &mut self.tls {
            return tls::receive(tls, &self.stream, shared);
        }
        shared.receive(&mut FrameSocket { socket: &self.stream, framing: self.websocket.as_deref_mut() })
    }

    /// Writes as much as the socket accepts. Returns `false` if data remains.
    pub fn flush(&mut self) -> io::Result<bool> {
        if let Some(tls) = &mut self.tls {
            return tls::flush(tls, &self.stream, &mut self.outbox);
        }
        self.outbox.flush(&mut FrameSocket { socket: &self.stream, framing: self.websocket.as_deref_mut() })
    }
}

/// Buffer of received bytes that are not parsed yet.
#[derive(Default)]
pub struct ReceiveBuffer {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
}

/// Initial size of the receive buffer, which fits most reads on a low-traffic connection.
const RECEIVE_BUFFER_INITIAL_BYTES: usize = 8 << 10;
/// Size of the receive buffer for a busy connection. The buffer grows further to fit a larger frame.
const RECEIVE_BUFFER_BUSY_BYTES: usize = 256 << 10;

impl ReceiveBuffer {
    pub(super) fn receive(&mut self, stream: &mut impl Read) -> io::Result<usize> {
        self.make_room();
        match stream.read(&mut self.buffer[self.end..]) {
            Ok(0) => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection")),
            Ok(bytes) => {
                self.end += bytes;
                Ok(bytes)
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Moves the unparsed bytes to the front. Grows the buffer if the last read filled it or a frame does not fit.
    fn make_room(&mut self) {
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
        } else if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        let wanted = match self.frame_length() {
            Some(length) if length > self.buffer.len() => length.min(SERVER_FRAME_BYTES_MAX),
            _ if self.end == self.buffer.len() => {
                // With TLS, one turn may read past the end of the largest frame.
                (self.buffer.len() * 4).clamp(RECEIVE_BUFFER_INITIAL_BYTES, 2 * SERVER_FRAME_BYTES_MAX)
            }
            _ => return,
        };
        self.buffer.resize(wanted, 0);
    }

    /// Grows the buffer immediately to the size for a busy connection.
    pub fn reserve_large(&mut self) {
        if self.buffer.len() < RECEIVE_BUFFER_BUSY_BYTES {
            self.buffer.resize(RECEIVE_BUFFER_BUSY_BYTES, 0);
        }
    }

    /// Moves the unparsed bytes to the buffer `other`, which must be empty.
    pub fn hand_over(&mut self, other: &mut ReceiveBuffer) {
        let left = &self.buffer[self.start..self.end];
        if other.buffer.len() < left.len() {
            other.buffer.resize(left.len(), 0);
        }
        other.buffer[..left.len()].copy_from_slice(left);
        (other.start, other.end) = (0, left.len());
        (self.start, self.end) = (0, 0);
    }

    fn frame_length(&self) -> Option<usize> {
        let prefix = self.buffer[self.start..self.end].first_chunk::<4>()?;
        Some(u32::from_le_bytes(*prefix) as usize + 4)
    }

    /// Returns the header and the body range of the next complete frame (see [`ReceiveBuffer::body`]).
    pub fn next_frame(&mut self) -> Result<Option<(Header, Range<usize>)>, Malformed> {
        let Some(length) = self.frame_length() else { return Ok(None) };
        if !(HEADER_BYTES..=SERVER_FRAME_BYTES_MAX).contains(&length) {
            return Err(Malformed("frame length is out of bounds"));
        }
        if self.end - self.start < length {
            return Ok(None);
        }
        let at = self.start;
        let head: &[u8; HEADER_BYTES] =
            self.buffer[at..].first_chunk().ok_or(Malformed("frame header is too short"))?;
        if head[4] != VERSION {
            return Err(Malformed("unsupported protocol version"));
        }
        let header = Header {
            version: head[4],
            flags: head[5],
            operation: u16::from_le_bytes([head[6], head[7]]),
            request_id: u32::from_le_bytes([head[8], head[9], head[10], head[11]]),
        };
        self.start += length;
        Ok(Some((header, at + HEADER_BYTES..at + length)))
    }

    /// Returns the body at a range from [`ReceiveBuffer::next_frame`]. The range is valid until the next read.
    pub fn body(&self, at: Range<usize>) -> &[u8] {
        &self.buffer[at]
    }
}

/// Buffer of bytes to send.
#[derive(Default)]
pub struct SendBuffer {
    buffer: Vec<u8>,
    written: usize,
}

impl SendBuffer {
    pub(super) fn flush(&mut self, stream: &mut impl Write) -> io::Result<bool> {
        while self.written < self.buffer.len() {
            match stream.write(&self.buffer[self.written..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(bytes) => self.written += bytes,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.buffer.clear();
        self.written = 0;
        Ok(true)
    }

    /// Bytes not yet written to the socket.
    pub fn pending_bytes(&self) -> usize {
        self.buffer.len() - self.written
    }

    /// Appends a frame with a protobuf body.
    pub fn put(&mut self, operation: Operation, request_id: u32, body: &impl prost::Message) {
        let start = self.begin(operation, request_id);
        body.encode_raw(&mut self.buffer);
        self.end_frame(start);
    }

    /// Begins a send frame; add messages, then [`SendFrame::finish`].
    pub fn begin_send(&mut self, request_id: u32, epoch: u32) -> SendFrame<'_> {
        let start = self.begin(Operation::Send, request_id);
        if epoch != 0 {
            self.buffer.push(TAG_SEND_EPOCH);
            put_varint(&mut self.buffer, epoch.into());
        }
        SendFrame { outbox: self, start }
    }

    fn begin(&mut self, operation: Operation, request_id: u32) -> usize {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(&[0, 0, 0, 0, VERSION, 0]);
        self.buffer.extend_from_slice(&operation.number().to_le_bytes());
        self.buffer.extend_from_slice(&request_id.to_le_bytes());
        start
    }

    fn end_frame(&mut self, start: usize) {
        let length = (self.buffer.len() - start - 4) as u32;
        self.buffer[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }
}

// Protobuf tags (field number << 3 | wire type) of `Send` and `Outgoing`.
const TAG_SEND_EPOCH: u8 = 1 << 3;
const TAG_SEND_MESSAGES: u8 = 2 << 3 | 2;
const TAG_OUTGOING_CONVERSATION: u8 = 1 << 3 | 2;
const TAG_OUTGOING_CLIENT_MSG_ID: u8 = 2 << 3 | 2;
const TAG_OUTGOING_KIND: u8 = 3 << 3;
const TAG_OUTGOING_CONTENT: u8 = 4 << 3 | 2;
/// The value of `Outgoing.kind` for a text message.
pub const KIND_TEXT: u8 = 1;
/// The fixed part of the encoded size of an `Outgoing` message: two ids, each with its protobuf tag and length, and the
/// message kind.
const OUTGOING_FIXED_BYTES: usize = 18 + 18 + 2;

/// Returns an upper bound on the bytes that a message adds to a send frame.
pub fn outgoing_bytes_max(content: usize) -> usize {
    // The sum of three parts: the message's protobuf tag and length (a length below 2 MiB takes 3 bytes), its
    // fixed-size fields, and the content with its own tag and length.
    4 + OUTGOING_FIXED_BYTES + 4 + content
}

/// The frame of a send request, while messages are being appended to it.
pub struct SendFrame<'a> {
    outbox: &'a mut SendBuffer,
    start: usize,
}

impl SendFrame<'_> {
    /// Appends one text message to the send request that is being built.
    pub fn push(&mut self, conversation: &Id, client_msg_id: &Id, text: &[u8]) {
        let out = &mut self.outbox.buffer;
        let content_bytes = if text.is_empty() { 0 } else { 1 + varint_bytes(text.len() as u64) + text.len() };
        out.push(TAG_SEND_MESSAGES);
        put_varint(out, (OUTGOING_FIXED_BYTES + content_bytes) as u64);
        out.extend_from_slice(&[TAG_OUTGOING_CONVERSATION, 16]);
        out.extend_from_slice(conversation);
        out.extend_from_slice(&[TAG_OUTGOING_CLIENT_MSG_ID, 16]);
        out.extend_from_slice(client_msg_id);
        out.extend_from_slice(&[TAG_OUTGOING_KIND, KIND_TEXT]);
        if !text.is_empty() {
            out.push(TAG_OUTGOING_CONTENT);
            put_varint(out, text.len() as u64);
            out.extend_from_slice(text);
        }
    }

    /// The number of bytes written to this frame so far.
    pub fn bytes(&self) -> usize {
        self.outbox.buffer.len() - self.start
    }

    /// Completes the frame by writing its length prefix.
    pub fn finish(self) {
        self.outbox.end_frame(self.start);
    }
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn varint_bytes(value: u64) -> usize {
    (64 - (value | 1).leading_zeros() as usize).div_ceil(7)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use gateway::wire::{frame, proto};
    use proptest::prelude::*;
    use prost::Message;

    use super::*;

    fn outgoing_message(id: u8, text: &str) -> proto::Outgoing {
        proto::Outgoing {
            conversation: Bytes::copy_from_slice(&[id; 16]),
            client_msg_id: Bytes::copy_from_slice(&[id ^ 0xff; 16]),
            kind: 1,
            content: Bytes::copy_from_slice(text.as_bytes()),
            extras: None,
        }
    }

    proptest! {
        #[test]
        fn a_send_frame_matches_the_schema(epoch in 0u32..400, texts in prop::collection::vec(".{0,300}", 0..20)) {
            let mut outbox = SendBuffer::default();
            let mut frame = outbox.begin_send(77, epoch);
            let messages: Vec<_> = texts.iter().enumerate().map(|(i, text)| outgoing_message(i as u8, text)).collect();
            let mut bytes_max = frame.bytes();
            for (message, text) in messages.iter().zip(&texts) {
                let (conversation, id) = (message.conversation[..].try_into().unwrap(), message.client_msg_id[..].try_into().unwrap());
                frame.push(&conversation, &id, text.as_bytes());
                bytes_max += outgoing_bytes_max(text.len());
            }
            prop_assert!(frame.bytes() <= bytes_max);
            frame.finish();
            let mut bytes = bytes::BytesMut::from(&outbox.buffer[..]);
            let found = frame::decode(&mut bytes, 1 << 20).unwrap().unwrap();
            prop_assert!(bytes.is_empty());
            prop_assert_eq!(found.header, Header { version: 1, flags: 0, operation: 20, request_id: 77 });
            prop_assert_eq!(proto::Send::decode(found.body).unwrap(), proto::Send { epoch, messages, want_accepted: false });
        }

        #[test]
        fn arbitrary_bytes_parse_as_a_frame_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let mut inbox = ReceiveBuffer { end: bytes.len(), buffer: bytes, start: 0 };
            if let Ok(Some((_, body))) = inbox.next_frame() {
                let _ = inbox.body(body);
            }
        }
    }

    #[test]
    fn frames_arrive_whole_however_they_are_split() {
        let mut outbox = SendBuffer::default();
        outbox.put(Operation::Ping, 1, &proto::Ping { echo: 5 });
        outbox.put(Operation::Ping, 2, &proto::Ping { echo: 0 });
        let bytes = outbox.buffer;
        for cut in 1..bytes.len() {
            let mut inbox = ReceiveBuffer::default();
            let mut ids = Vec::new();
            for mut part in [&bytes[..cut], &bytes[cut..]] {
                inbox.receive(&mut part).unwrap();
                while let Some((header, _)) = inbox.next_frame().unwrap() {
                    ids.push(header.request_id);
                }
            }
            assert_eq!(ids, [1, 2]);
        }
    }

    #[test]
    fn connections_that_share_an_inbox_keep_their_partial_frames() {
        let mut outbox = SendBuffer::default();
        outbox.put(Operation::Ping, 7, &proto::Ping { echo: 5 });
        let (head, tail) = outbox.buffer.split_at(9);
        let (mut shared, mut own) = (ReceiveBuffer::default(), ReceiveBuffer::default());
        shared.receive(&mut &head[..]).unwrap();
        assert!(shared.next_frame().unwrap().is_none());
        shared.hand_over(&mut own);
        assert!(shared.next_frame().unwrap().is_none());
        own.hand_over(&mut shared);
        shared.receive(&mut &tail[..]).unwrap();
        assert_eq!(shared.next_frame().unwrap().unwrap().0.request_id, 7);
    }

    #[test]
    fn an_oversized_length_is_refused_before_allocation() {
        let mut inbox = ReceiveBuffer::default();
        inbox.receive(&mut &[0xff, 0xff, 0xff, 0x7f, 1][..]).unwrap();
        assert!(inbox.next_frame().is_err());
        inbox.make_room();
        assert!(inbox.buffer.len() <= SERVER_FRAME_BYTES_MAX);
    }
}
