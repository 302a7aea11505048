//! The client's side of a binary WebSocket, as a byte stream for a load generator's non-blocking socket.
//!
//! Invariants:
//!
//! - After a partial write, the caller offers the remaining bytes again, so payloads are never copied.
//! - The mask is zero. That spares the load generator the masking, and costs the server as much as any other mask.

use std::io::{self, Cursor, IoSlice, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Data, OpCode};

const HANDSHAKE: &str = "GET /v1/ws HTTP/1.1\r\nHost: skein\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\
    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
const HANDSHAKE_RESPONSE_BYTES_MAX: usize = 1024;
/// The largest message that is sent; well below the server's limit.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
const BINARY: OpCode = OpCode::Data(Data::Binary);

/// How much of the current WebSocket message has been received, and how much has been sent.
#[derive(Default)]
pub struct Framing {
    received_header: Vec<u8>,
    unreceived_bytes: usize,
    unsent_header: Vec<u8>,
    unsent_bytes: usize,
}

impl Framing {
    /// Performs the WebSocket handshake, blocking until the server responds. The socket is non-blocking afterwards.
    pub fn handshake(mut socket: &TcpStream) -> io::Result<Framing> {
        socket.set_nonblocking(false)?;
        socket.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
        socket.write_all(HANDSHAKE.as_bytes())?;
        let (mut response, mut length) = ([0; HANDSHAKE_RESPONSE_BYTES_MAX], 0);
        while !response[..length].windows(4).any(|bytes| bytes == b"\r\n\r\n") {
            match socket.read(&mut response[length..])? {
                0 => return Err(io::Error::other("the WebSocket handshake was not answered")),
                count => length += count,
            }
        }
        let response = String::from_utf8_lossy(&response[..length]);
        let status = response.lines().next().unwrap_or_default();
        if !status.starts_with("HTTP/1.1 101") {
            return Err(io::Error::other(format!("the WebSocket handshake was refused: {status:?}")));
        }
        socket.set_nonblocking(true)?;
        Ok(Framing::default())
    }
}

/// A socket that carries protocol frames: directly, or in WebSocket messages if there is a `framing`.
pub struct FrameSocket<'a> {
    /// The connection's socket.
    pub socket: &'a TcpStream,
    /// The connection's WebSocket state, if it is a WebSocket.
    pub framing: Option<&'a mut Framing>,
}

impl Read for FrameSocket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.socket.read(buffer)?;
        let Some(framing) = &mut self.framing else { return Ok(count) };
        let (mut offset, mut kept) = (0, 0);
        while offset < count {
            let payload_bytes = framing.unreceived_bytes.min(count - offset);
            if payload_bytes > 0 {
                buffer.copy_within(offset..offset + payload_bytes, kept);
                (offset, kept) = (offset + payload_bytes, kept + payload_bytes);
                framing.unreceived_bytes -= payload_bytes;
                continue;
            }
            framing.received_header.push(buffer[offset]);
            offset += 1;
            match FrameHeader::parse(&mut Cursor::new(&framing.received_header)).map_err(io::Error::other)? {
                Some((header, length)) if header.opcode == BINARY => framing.unreceived_bytes = length as usize,
                // Stop here: apart from binary frames, the only frame that the server sends on its own is the close
                // frame.
                Some(_) => return Ok(kept),
                None => continue,
            }
            framing.received_header.clear();
        }
        if kept == 0 && count > 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(kept) }
    }
}

impl Write for FrameSocket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(framing) = &mut self.framing else { return self.socket.write(bytes) };
        if framing.unsent_bytes == 0 {
            framing.unsent_bytes = bytes.len().min(MESSAGE_BYTES_MAX);
            let header = FrameHeader { opcode: BINARY, mask: Some([0; 4]), ..FrameHeader::default() };
            header.format(framing.unsent_bytes as u64, &mut framing.unsent_header).map_err(io::Error::other)?;
        }
        loop {
            let slices = [IoSlice::new(&framing.unsent_header), IoSlice::new(&bytes[..framing.unsent_bytes])];
            let count = self.socket.write_vectored(&slices)?;
            let payload_bytes = count.saturating_sub(framing.unsent_header.len());
            framing.unsent_header.drain(..count - payload_bytes);
            framing.unsent_bytes -= payload_bytes;
            if count == 0 || payload_bytes > 0 {
                return Ok(payload_bytes);
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
