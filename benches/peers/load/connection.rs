//! A connection to a peer, which splits the server's output into payloads.
//!
//! The socket is blocking. During a run it is read only when epoll reports input, and the window of unanswered messages
//! limits what is written to it.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use crate::Result;
use crate::peer::{Line, Peer};

/// A server that makes no progress for this long has failed.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Size of the read buffer that the connections of one thread share.
pub const READ_BYTES: usize = 64 << 10;
const CRLF: &[u8] = b"\r\n";

pub struct Connection<P> {
    peer: P,
    socket: TcpStream,
    /// Input that does not yet form a whole line or payload.
    unparsed: Vec<u8>,
}

impl<P: Peer> Connection<P> {
    pub fn open(peer: P, port: u16) -> Result<Self> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
            .map_err(|error| format!("cannot connect to port {port}: {error}"))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(STALL_TIMEOUT))?;
        socket.set_write_timeout(Some(STALL_TIMEOUT))?;
        Ok(Connection { peer, socket, unparsed: Vec::new() })
    }

    pub fn set_read_timeout(&self, timeout: Duration) -> Result<()> {
        Ok(self.socket.set_read_timeout(Some(timeout))?)
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.socket.write_all(bytes).map_err(|error| format!("cannot write to the server: {error}").into())
    }

    /// Writes `command`, and returns the first payload that arrives afterwards.
    pub fn request(&mut self, command: &str) -> Result<String> {
        self.write(command.as_bytes())?;
        let mut answer = None;
        loop {
            self.read(&mut [0; 4096], |payload| {
                answer.get_or_insert_with(|| String::from_utf8_lossy(payload).into_owned());
            })?;
            if let Some(answer) = answer {
                return Ok(answer);
            }
        }
    }

    /// Reads the socket once, and calls `on_payload` for each payload that is then complete.
    pub fn read(&mut self, buffer: &mut [u8], mut on_payload: impl FnMut(&[u8])) -> Result<()> {
        let length = match self.socket.read(buffer) {
            Ok(0) => return Err("the server closed a connection".into()),
            Ok(length) => length,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err("the server did not answer".into()),
            Err(error) => return Err(format!("cannot read from the server: {error}").into()),
        };
        self.unparsed.extend_from_slice(&buffer[..length]);
        let mut rest = &self.unparsed[..];
        while let Some(newline) = rest.iter().position(|&byte| byte == b'\n') {
            let (line, mut after) = rest.split_at(newline + 1);
            match self.peer.parse_line(line.trim_ascii_end())? {
                Line::Payload(length) if after.len() < length + CRLF.len() => break,
                Line::Payload(length) => {
                    on_payload(&after[..length]);
                    after = &after[length + CRLF.len()..];
                }
                Line::Heartbeat(reply) => self.socket.write_all(reply)?,
                Line::Ignored => {}
            }
            rest = after;
        }
        self.unparsed.drain(..self.unparsed.len() - rest.len());
        Ok(())
    }
}

impl<P> AsFd for Connection<P> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}
