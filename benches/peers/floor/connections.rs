//! The sockets of a node, with their input, output and subscriptions.
//!
//! Invariants:
//!
//! - Output is written only between rounds.
//! - A client's socket is blocking, so a slow receiver slows the senders down. A peer's is not, because two nodes that
//!   write to each other would wait forever. The senders' windows bound what is queued for it.

use std::collections::HashMap;
use std::io::{ErrorKind, Read, Write};
use std::mem;
use std::net::TcpStream;
use std::os::fd::OwnedFd;

use crate::Result;
use crate::command::{Command, put_bulk_string};

/// Holds a sender's whole window of batches. It is also the limit for one command.
const READ_BYTES: usize = 512 << 10;
/// The load generator takes any stream entry id as an ack.
pub const ACK: &[u8] = b"1-1";

/// A node's handling of messages.
pub trait Server {
    fn execute(&mut self, from: usize, command: Command<'_>, connections: &mut Connections) -> Result<()>;

    /// Runs after a round's commands, and before its output is written.
    fn finish_round(&mut self, connections: &mut Connections) -> Result<()>;
}

pub struct Connections {
    all: Vec<Connection>,
    subscribers: HashMap<Vec<u8>, usize>,
    /// The connections that have output.
    to_write: Vec<usize>,
    buffer: Vec<u8>,
}

struct Connection {
    /// `None` once the other side has disconnected.
    socket: Option<TcpStream>,
    unparsed: Vec<u8>,
    output: Vec<u8>,
}

impl Connections {
    pub fn new() -> Connections {
        Connections { all: Vec::new(), subscribers: HashMap::new(), to_write: Vec::new(), buffer: vec![0; READ_BYTES] }
    }

    /// Adds a stream socket of any family, and returns its index.
    pub fn add(&mut self, socket: impl Into<OwnedFd>) -> usize {
        let socket = Some(TcpStream::from(socket.into()));
        self.all.push(Connection { socket, unparsed: Vec::new(), output: Vec::new() });
        self.all.len() - 1
    }

    pub fn sockets(&self) -> impl Iterator<Item = &TcpStream> {
        self.all.iter().flat_map(|connection| &connection.socket)
    }

    pub fn set_nonblocking(&self, index: usize) -> Result<()> {
        Ok(self.all[index].socket.as_ref().ok_or("a peer has disconnected")?.set_nonblocking(true)?)
    }

    pub fn subscriber(&self, channel: &[u8]) -> Option<usize> {
        self.subscribers.get(channel).copied()
    }

    /// Reads a connection that has input, and executes its whole commands.
    pub fn read(&mut self, index: usize, server: &mut impl Server) -> Result<()> {
        self.all[index].read(&mut self.buffer);
        let mut input = mem::take(&mut self.all[index].unparsed);
        let mut rest = &input[..];
        while let Some((command, after)) = Command::parse(rest) {
            self.execute(index, command, server)?;
            rest = after;
        }
        if rest.len() > READ_BYTES {
            return Err("a command is malformed or too long".into());
        }
        input.drain(..input.len() - rest.len());
        self.all[index].unparsed = input;
        Ok(())
    }

    /// Adds a bulk string to a connection's output.
    pub fn queue(&mut self, to: usize, string: &[u8]) -> Result<()> {
        put_bulk_string(self.output(to), string)
    }

    /// Returns a connection's output, to which the caller must add something.
    pub fn output(&mut self, to: usize) -> &mut Vec<u8> {
        let output = &mut self.all[to].output;
        if output.is_empty() {
            self.to_write.push(to);
        }
        output
    }

    /// Returns whether all output was written.
    pub fn flush(&mut self) -> bool {
        self.to_write.retain(|&index| !self.all[index].flush());
        self.to_write.is_empty()
    }

    fn execute(&mut self, from: usize, command: Command<'_>, server: &mut impl Server) -> Result<()> {
        match command {
            Command::Subscribe { channel } => {
                self.subscribers.insert(channel.to_vec(), from);
                self.queue(from, b"subscribe")
            }
            Command::Echo { text } => self.queue(from, text),
            command => server.execute(from, command, self),
        }
    }
}

impl Connection {
    fn read(&mut self, buffer: &mut [u8]) {
        match self.socket.as_mut().map(|socket| socket.read(buffer)) {
            Some(Ok(length @ 1..)) => self.unparsed.extend_from_slice(&buffer[..length]),
            Some(Err(error)) if error.kind() == ErrorKind::WouldBlock => {}
            _ => self.socket = None,
        }
    }

    fn flush(&mut self) -> bool {
        match self.socket.as_mut().map(|socket| socket.write(&self.output)) {
            Some(Ok(length)) => drop(self.output.drain(..length)),
            Some(Err(error)) if error.kind() == ErrorKind::WouldBlock => {}
            _ => (self.socket, self.output) = (None, Vec::new()),
        }
        self.output.is_empty()
    }
}
