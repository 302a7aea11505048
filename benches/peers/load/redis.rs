//! Redis: `XADD` stores a message in the stream of its conversation, and `PUBLISH` delivers it.

use std::io::{self, Write};

use crate::Result;
use crate::connection::Connection;
use crate::message::{BODY_BYTES, Message, decimal_len, parse_decimal};
use crate::peer::{Line, Peer, unexpected};

#[derive(Clone, Copy)]
pub struct Redis;

impl Peer for Redis {
    /// `XADD` creates a stream on first use, so there is nothing to prepare.
    fn prepare(self, _ports: &[u16]) -> Result<()> {
        Ok(())
    }

    fn connect_sender(self, port: u16, _sender: usize) -> Result<Connection<Self>> {
        let mut connection = Connection::open(self, port)?;
        connection.request("ECHO ready\r\n")?;
        Ok(connection)
    }

    fn connect_receiver(self, port: u16, sender: usize) -> Result<Connection<Self>> {
        let mut connection = Connection::open(self, port)?;
        connection.request(&format!("SUBSCRIBE to:{sender}\r\n"))?;
        Ok(connection)
    }

    fn encode(self, message: &Message, out: &mut Vec<u8>) -> io::Result<()> {
        let Message { sender, conversation, .. } = *message;
        let body = message.body()?;
        let key_len = "c::".len() + decimal_len(sender as u64) + decimal_len(conversation);
        write!(out, "*5\r\n$4\r\nXADD\r\n${key_len}\r\nc:{sender}:{conversation}\r\n$1\r\n*\r\n$1\r\nm\r\n")?;
        write_bulk_string(&body, out)?;
        let channel_len = "to:".len() + decimal_len(sender as u64);
        write!(out, "*3\r\n$7\r\nPUBLISH\r\n${channel_len}\r\nto:{sender}\r\n")?;
        write_bulk_string(&body, out)
    }

    /// Bulk strings are payloads. The reply to `PUBLISH` is an integer, so a sender sees only the reply to `XADD`.
    fn parse_line(self, line: &[u8]) -> Result<Line> {
        match line {
            [b'$', digits @ ..] if let Some(length) = parse_decimal(digits) => Ok(Line::Payload(length as usize)),
            [b'*' | b':' | b'+', ..] => Ok(Line::Ignored),
            _ => unexpected(line),
        }
    }

    /// Redis refuses a command with an error line, so every payload is the id of a stored entry.
    fn is_ack(self, _answer: &[u8]) -> bool {
        true
    }
}

fn write_bulk_string(body: &[u8; BODY_BYTES], out: &mut Vec<u8>) -> io::Result<()> {
    write!(out, "${BODY_BYTES}\r\n")?;
    out.write_all(body)?;
    out.write_all(b"\r\n")
}
