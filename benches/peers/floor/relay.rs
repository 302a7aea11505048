//! The connections, and the work of one round.
//!
//! Invariants:
//!
//! - Nothing is written to a socket before the round's messages are durable.
//! - Sockets are blocking, so no output outlasts its round, and a slow receiver slows the senders down.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::mem;
use std::net::TcpStream;

use crate::Result;
use crate::command::Command;
use crate::journal::Journal;

/// Holds a sender's whole window of batches. It is also the limit for one command.
const READ_BYTES: usize = 512 << 10;
/// The load generator takes any stream entry id as an ack.
const ACK: &[u8] = b"1-1";

pub struct Relay {
    journal: Journal,
    connections: Vec<Connection>,
    subscribers: HashMap<Vec<u8>, usize>,
    /// The connections that have output in this round.
    to_write: Vec<usize>,
    buffer: Vec<u8>,
}

struct Connection {
    /// `None` once the client has disconnected.
    socket: Option<TcpStream>,
    unparsed: Vec<u8>,
    output: Vec<u8>,
}

impl Relay {
    pub fn new(journal: Journal) -> Relay {
        let buffer = vec![0; READ_BYTES];
        Relay { journal, connections: Vec::new(), subscribers: HashMap::new(), to_write: Vec::new(), buffer }
    }

    pub fn add(&mut self, socket: TcpStream) {
        self.connections.push(Connection { socket: Some(socket), unparsed: Vec::new(), output: Vec::new() });
    }

    /// Reads a connection that has input, and executes its whole commands.
    pub fn read(&mut self, index: usize) -> Result<()> {
        self.connections[index].read(&mut self.buffer);
        let mut input = mem::take(&mut self.connections[index].unparsed);
        let mut rest = &input[..];
        while let Some((command, after)) = Command::parse(rest) {
            self.execute(index, command)?;
            rest = after;
        }
        if rest.len() > READ_BYTES {
            return Err("a command is malformed or too long".into());
        }
        input.drain(..input.len() - rest.len());
        self.connections[index].unparsed = input;
        Ok(())
    }

    pub fn finish_round(&mut self) -> Result<()> {
        self.journal.sync()?;
        self.to_write.drain(..).for_each(|index| self.connections[index].flush());
        Ok(())
    }

    fn execute(&mut self, from: usize, command: Command<'_>) -> Result<()> {
        match command {
            Command::Store { message } => {
                self.journal.append(message);
                self.queue(from, ACK)
            }
            Command::Publish { channel, message } => {
                let subscriber = *self.subscribers.get(channel).ok_or("a channel has no subscriber")?;
                self.queue(subscriber, message)
            }
            Command::Subscribe { channel } => {
                self.subscribers.insert(channel.to_vec(), from);
                self.queue(from, b"subscribe")
            }
            Command::Echo { text } => self.queue(from, text),
            Command::Unknown => Err("a command is not XADD, PUBLISH, SUBSCRIBE or ECHO".into()),
        }
    }

    /// Adds a bulk string to a connection's output.
    fn queue(&mut self, to: usize, string: &[u8]) -> Result<()> {
        let output = &mut self.connections[to].output;
        if output.is_empty() {
            self.to_write.push(to);
        }
        write!(output, "${}\r\n", string.len())?;
        output.extend_from_slice(string);
        output.extend_from_slice(b"\r\n");
        Ok(())
    }
}

impl Connection {
    fn read(&mut self, buffer: &mut [u8]) {
        match self.socket.as_mut().map(|socket| socket.read(buffer)) {
            Some(Ok(length @ 1..)) => self.unparsed.extend_from_slice(&buffer[..length]),
            _ => self.socket = None,
        }
    }

    fn flush(&mut self) {
        if self.socket.as_mut().is_some_and(|socket| socket.write_all(&self.output).is_err()) {
            self.socket = None;
        }
        self.output.clear();
    }
}
