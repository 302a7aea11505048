//! TLS on a non-blocking socket.
//!
//! Invariant: a read leaves no decrypted bytes behind, because the poller would not report them.

use std::io::{self, ErrorKind};
use std::net::TcpStream;

use rustls::ClientConnection;

use super::link::{ReceiveBuffer, SendBuffer};

/// rustls reads about 4 KiB at a time. This many reads make one turn, so that a busy connection lets the others run.
const READS_PER_TURN: usize = 16;

/// Decrypts what has arrived into `inbox`, and returns the number of bytes. End of stream is an error.
pub(super) fn receive(
    tls: &mut ClientConnection,
    mut socket: &TcpStream,
    inbox: &mut ReceiveBuffer,
) -> io::Result<usize> {
    let mut received = 0;
    for _ in 0..READS_PER_TURN {
        match tls.read_tls(&mut socket) {
            Ok(0) if received == 0 => return inbox.receive(&mut io::empty()),
            Ok(0) => break,
            Ok(_) => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => break,
            Err(error) => return Err(error),
        }
        let end = received + tls.process_new_packets().map_err(io::Error::other)?.plaintext_bytes_to_read();
        while received < end {
            received += inbox.receive(&mut tls.reader())?;
        }
    }
    // The end of the handshake releases the frames that were sent during it.
    write_records(tls, socket).map(|_| received)
}

/// Encrypts and writes as much as the socket accepts. Returns `false` if data remains. `outbox` keeps its frames while
/// earlier ones are unwritten, so its size still tells a sender when to wait.
pub(super) fn flush(tls: &mut ClientConnection, socket: &TcpStream, outbox: &mut SendBuffer) -> io::Result<bool> {
    tls.set_buffer_limit(None);
    Ok(write_records(tls, socket)? && outbox.flush(&mut tls.writer())? && write_records(tls, socket)?)
}

fn write_records(tls: &mut ClientConnection, mut socket: &TcpStream) -> io::Result<bool> {
    while tls.wants_write() {
        match tls.write_tls(&mut socket) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
    }
    Ok(true)
}
