//! Keeps a catch-up out of the kernel's send buffer, where no later response could pass it.
//!
//! A catch-up is queued one piece at a time. After writing a piece, the connection's task waits until the kernel has
//! sent most of it, and only then takes more output. `TCP_NOTSENT_LOWAT` alone does not achieve that, because a write
//! that can be appended to the last unsent segment succeeds regardless, up to 64 KiB.
//!
//! Invariants:
//!
//! - Output is never reordered.
//! - The socket option is set only once a catch-up has filled a piece, and is removed before any write that follows the
//!   catch-up. A short catch-up and live delivery therefore make no additional system call.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustix::event::{PollFd, PollFlags, Timespec};
use tokio::io::{AsyncRead, AsyncWrite, Interest};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use crate::edge::connection::feed::Pace;

/// The value of `TCP_NOTSENT_LOWAT` during a catch-up. The socket is writable while less than half of it is unsent. Data
/// in flight does not count, so a fast link stays full.
const UNSENT_BYTES_MAX: u32 = 8 << 10;
/// The value of `TCP_NOTSENT_LOWAT` that selects the system's default.
const UNSENT_BYTES_DEFAULT: u32 = 0;

/// The byte stream of a client connection.
pub(crate) trait ClientStream: AsyncRead + AsyncWrite + Unpin {
    /// The socket below any TLS and WebSocket framing, or `None` for a stream in memory.
    fn tcp(&self) -> Option<&TcpStream>;
}

/// Decides whether a connection waits for its socket before it takes more output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pacer {
    /// The socket option is not set.
    Off,
    /// The previous piece has been sent.
    Open,
    /// A piece is being written, or is still in the kernel.
    Waiting,
}

impl Pacer {
    /// Notes the pace of the output that the connection's task has just taken. Call it before writing that output.
    #[inline]
    pub(super) fn follow(&mut self, pace: Pace, stream: &impl ClientStream) {
        match (pace, *self) {
            (Pace::Free, Pacer::Off) | (Pace::WithinPiece, _) => {}
            (Pace::Free, _) => {
                limit_unsent_bytes(stream.tcp(), UNSENT_BYTES_DEFAULT);
                *self = Pacer::Off;
            }
            (Pace::EndOfPiece, Pacer::Off) => {
                limit_unsent_bytes(stream.tcp(), UNSENT_BYTES_MAX);
                *self = Pacer::Waiting;
            }
            (Pace::EndOfPiece, _) => *self = Pacer::Waiting,
        }
    }

    #[inline]
    pub(super) fn is_waiting(self) -> bool {
        matches!(self, Pacer::Waiting)
    }

    /// Waits until nearly everything that was written has been sent.
    pub(super) fn poll_sent(&mut self, stream: &mut impl ClientStream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut *stream).poll_flush(cx))?;
        if let Some(socket) = stream.tcp() {
            ready!(socket.poll_write_ready(cx))?;
            while socket.try_io(Interest::WRITABLE, || check_writable(socket)).is_err() {
                ready!(socket.poll_write_ready(cx))?;
            }
        }
        *self = Pacer::Open;
        Poll::Ready(Ok(()))
    }
}

/// Fails with `WouldBlock` if the socket is not writable, and the kernel then reports when it is. The runtime cannot
/// tell, because it considers a socket writable until a write has failed. Other errors are left to the next write.
fn check_writable(socket: &TcpStream) -> io::Result<()> {
    match rustix::event::poll(&mut [PollFd::new(socket, PollFlags::OUT)], Some(&Timespec::default())) {
        Ok(0) => Err(io::ErrorKind::WouldBlock.into()),
        _ => Ok(()),
    }
}

/// Sets `TCP_NOTSENT_LOWAT`. If that fails, responses wait longer but the connection is still correct.
#[cfg(target_os = "linux")]
fn limit_unsent_bytes(socket: Option<&TcpStream>, bytes: u32) {
    if let Some(socket) = socket {
        let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes);
    }
}

#[cfg(not(target_os = "linux"))]
fn limit_unsent_bytes(_: Option<&TcpStream>, _: u32) {}

impl ClientStream for TcpStream {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl ClientStream for TlsStream<TcpStream> {
    fn tcp(&self) -> Option<&TcpStream> {
        Some(self.get_ref().0)
    }
}

impl<S: ClientStream> ClientStream for Box<S> {
    fn tcp(&self) -> Option<&TcpStream> {
        S::tcp(self)
    }
}

impl<L: ClientStream, R: ClientStream> ClientStream for Either<L, R> {
    fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Either::Left(left) => left.tcp(),
            Either::Right(right) => right.tcp(),
        }
    }
}

#[cfg(test)]
impl ClientStream for tokio::io::DuplexStream {
    fn tcp(&self) -> Option<&TcpStream> {
        None
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_socket_option_is_set_only_from_the_first_full_piece_to_the_end_of_the_catch_up() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (mut socket, mut pacer) = (TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(), Pacer::Off);
        for (pace, waits, option) in [
            (Pace::WithinPiece, false, UNSENT_BYTES_DEFAULT),
            (Pace::EndOfPiece, true, UNSENT_BYTES_MAX),
            (Pace::WithinPiece, false, UNSENT_BYTES_MAX),
            (Pace::EndOfPiece, true, UNSENT_BYTES_MAX),
            (Pace::Free, false, UNSENT_BYTES_DEFAULT),
        ] {
            pacer.follow(pace, &socket);
            let actual = socket2::SockRef::from(&socket).tcp_notsent_lowat().unwrap();
            assert_eq!((pacer.is_waiting(), actual), (waits, option), "{pace:?}");
            if waits {
                std::future::poll_fn(|cx| pacer.poll_sent(&mut socket, cx)).await.unwrap();
            }
        }
    }
}
