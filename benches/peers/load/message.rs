//! A message of the load. Its body starts with its due time in decimal digits, from which the receiver computes the
//! latency.

use std::io::{self, Write};

pub const BODY_BYTES: usize = 200;
const DUE_DIGITS: usize = 20;

pub struct Message {
    pub sender: usize,
    /// Numbered among the conversations of this sender.
    pub conversation: u64,
    /// Numbered among the messages of this sender.
    pub number: u64,
    pub due_ns: u64,
}

impl Message {
    pub fn body(&self) -> io::Result<[u8; BODY_BYTES]> {
        let mut body = [b'x'; BODY_BYTES];
        write!(&mut body[..], "{:0DUE_DIGITS$}", self.due_ns)?;
        Ok(body)
    }
}

/// Returns the due time in the body with which `payload` ends, or `None` if the payload is not a message of the load.
pub fn due_ns(payload: &[u8]) -> Option<u64> {
    parse_decimal(&payload.last_chunk::<BODY_BYTES>()?[..DUE_DIGITS])
}

pub fn parse_decimal(digits: &[u8]) -> Option<u64> {
    str::from_utf8(digits).ok()?.parse().ok()
}

/// The length of `number` in decimal. Both protocols state the length of a field before the field.
pub fn decimal_len(number: u64) -> usize {
    number.checked_ilog10().unwrap_or(0) as usize + 1
}
