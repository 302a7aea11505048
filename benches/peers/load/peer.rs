//! The interface to a peer's protocol.

use std::io;

use crate::Result;
use crate::connection::Connection;
use crate::message::Message;

/// A server that stores, acknowledges and delivers messages. For each message, the sender's connection must get exactly
/// one payload (the answer), and the receiver's connection one payload that ends with the body.
pub trait Peer: Copy + Send + 'static {
    /// Creates whatever must exist before the first message, and waits until it is usable.
    fn prepare(self, ports: &[u16]) -> Result<()>;

    /// Opens the connection on which `sender` sends.
    fn connect_sender(self, port: u16, sender: usize) -> Result<Connection<Self>>;

    /// Opens a connection that is subscribed to the messages of `sender`.
    fn connect_receiver(self, port: u16, sender: usize) -> Result<Connection<Self>>;

    /// Appends the commands that store and deliver `message`.
    fn encode(self, message: &Message, out: &mut Vec<u8>) -> io::Result<()>;

    /// Interprets a line from the server, given without its CRLF. An error message of the server becomes an `Err`.
    fn parse_line(self, line: &[u8]) -> Result<Line>;

    /// Whether `answer` says that the message was stored.
    fn is_ack(self, answer: &[u8]) -> bool;
}

/// The meaning of a line from the server.
pub enum Line {
    /// A payload of this many bytes follows, and then a CRLF.
    Payload(usize),
    /// The server expects this reply to keep the connection open.
    Heartbeat(&'static [u8]),
    Ignored,
}

/// The error for a line that is an error message or breaks the protocol.
pub fn unexpected<T>(line: &[u8]) -> Result<T> {
    Err(format!("the server sent: {}", String::from_utf8_lossy(line)).into())
}
