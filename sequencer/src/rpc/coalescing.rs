//! Write coalescing for sockets between nodes: writes wait until all runnable tasks have run, and are then sent
//! together. A full buffer does not wait, and a series of lone writes rarely does.
//!
//! HTTP/2 writes to the socket whenever one of its streams has a message. Without coalescing, and with a few shards,
//! each log entry cost nine system calls and woke the peer nine times (docs/tuning.md, "Single messages").
//!
//! Invariants: bytes are sent in order and never wait for a timer. At most twice [`COALESCED_BYTES_MAX`] bytes are
//! buffered. Bytes written before the socket is dropped are still sent, unless the peer does not read them.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio::sync::oneshot;
use tonic::transport::server::{Connected, TcpConnectInfo};

use crate::runtime::{self, Gatherer};

/// Maximum bytes combined into one socket write: enough for a few full log entries. A larger buffer would not further
/// reduce the system call overhead.
const COALESCED_BYTES_MAX: usize = 256 << 10;
/// How long buffered bytes may still be written after the socket is dropped. These last bytes can matter: for example,
/// they may tell the peer why its certificate was refused.
const LINGER: Duration = Duration::from_secs(1);
/// The connection fails if sent bytes go unacknowledged for this long. TCP retransmits after 0.2, 0.6, 1.4 and 3 s, so
/// without this timeout a brief outage could delay log entries for 3 s. No other node would take over as leader
/// meanwhile, because heartbeats use a separate connection and would still arrive.
#[cfg(target_os = "linux")]
const TCP_ACK_TIMEOUT: Duration = Duration::from_millis(800);

/// A TCP socket that coalesces writes.
pub(super) struct CoalescingSocket {
    read: OwnedReadHalf,
    /// A pipe to the task that owns the socket's write half.
    write: DuplexStream,
    info: TcpConnectInfo,
    _there: oneshot::Sender<()>,
}

impl CoalescingSocket {
    pub(super) fn over(socket: TcpStream) -> io::Result<CoalescingSocket> {
        socket.set_nodelay(true)?;
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(&socket).set_tcp_user_timeout(Some(TCP_ACK_TIMEOUT))?;
        let info = socket.connect_info();
        let ((read, leaving), (write, written)) = (socket.into_split(), tokio::io::duplex(COALESCED_BYTES_MAX));
        let (there, gone) = oneshot::channel();
        runtime::spawn(async move {
            tokio::select! {
                // A failure is ignored here, because the next write to the socket reports it.
                _ = write_coalesced(written, leaving) => {}
                () = gone.then(|_| tokio::time::sleep(LINGER)) => {}
            }
        });
        Ok(CoalescingSocket { read, write, info, _there: there })
    }
}

async fn write_coalesced(mut written: DuplexStream, mut leaving: impl AsyncWrite + Unpin) -> io::Result<()> {
    let (mut bytes, mut gatherer) = (Vec::with_capacity(COALESCED_BYTES_MAX), Gatherer::default());
    while written.read_buf(&mut bytes).await? > 0 {
        gather_more(&mut written, &mut bytes, &mut gatherer).await;
        leaving.write_all(&bytes).await?;
        bytes.clear();
    }
    Ok(())
}

/// Adds further writes to the bytes of a first read, which count as one item. A full buffer has no use for a yield, but
/// is no sign of a quiet socket either, so `gatherer` does not see it.
async fn gather_more(written: &mut (impl AsyncRead + Unpin), bytes: &mut Vec<u8>, gatherer: &mut Gatherer) {
    let first_len = bytes.len();
    let add_ready = || {
        if bytes.len() < COALESCED_BYTES_MAX {
            let _ = written.read_buf(bytes).now_or_never();
        }
        bytes.len() > first_len
    };
    if first_len < COALESCED_BYTES_MAX {
        gatherer.gather(add_ready).await;
    }
}

impl AsyncRead for CoalescingSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.read).poll_read(cx, into)
    }
}

impl AsyncWrite for CoalescingSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.write).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.write).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.write.is_write_vectored()
    }

    /// Returns at once without flushing, because HTTP/2 flushes between any two messages, which would prevent
    /// coalescing.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.write).poll_shutdown(cx)
    }
}

/// Reports TCP connection info, which is where tonic looks for a caller's certificates.
impl Connected for CoalescingSocket {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.info.clone()
    }
}

#[cfg(test)]
mod tests {
    use skein_test_support::within_timeout;
    use tokio::net::TcpListener;

    use super::*;

    async fn connected_socket_pair() -> (CoalescingSocket, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (CoalescingSocket::over(near).unwrap(), listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn runnable_writers_join_the_same_write() {
        let ((mut near, written), (leaving, mut far)) = (tokio::io::duplex(64), tokio::io::duplex(64));
        near.write_all(b"one").await.unwrap();
        tokio::spawn(write_coalesced(written, leaving));
        let reading = tokio::spawn(async move {
            let mut bytes = Vec::new();
            far.read_buf(&mut bytes).await.map(|_| bytes)
        });
        tokio::spawn(async move { near.write_all(b", two").await });
        assert_eq!(reading.await.unwrap().unwrap(), b"one, two");
    }

    /// Whether a socket write yields if its first read has returned `first_len` bytes, and `ready` has come since.
    async fn yields(gatherer: &mut Gatherer, first_len: usize, mut ready: &[u8]) -> bool {
        let mut bytes = Vec::with_capacity(COALESCED_BYTES_MAX);
        bytes.resize(first_len, 0);
        let mut gathering = std::pin::pin!(gather_more(&mut ready, &mut bytes, gatherer));
        let has_yielded = gathering.as_mut().now_or_never().is_none();
        if has_yielded {
            gathering.await;
        }
        has_yielded
    }

    #[tokio::test]
    async fn a_series_of_lone_writes_gives_up_the_yield() {
        let mut gatherer = Gatherer::default();
        for write in 0..20 {
            assert_eq!(yields(&mut gatherer, 100, b"").await, write < 8, "write {write}");
        }
    }

    #[tokio::test]
    async fn writes_that_arrive_just_before_the_yield_do_not_count_against_it() {
        let mut gatherer = Gatherer::default();
        for _ in 0..20 {
            assert!(yields(&mut gatherer, 100, b"more").await);
        }
        assert!(yields(&mut gatherer, 100, b"").await);
    }

    #[tokio::test]
    async fn a_full_buffer_neither_yields_nor_counts_against_the_yield() {
        let mut gatherer = Gatherer::default();
        for _ in 0..20 {
            assert!(!yields(&mut gatherer, COALESCED_BYTES_MAX, b"more").await);
        }
        assert!(yields(&mut gatherer, 100, b"").await);
    }

    #[tokio::test]
    async fn written_data_arrives_in_order_even_if_the_socket_is_dropped_at_once() {
        let (mut near, mut far) = connected_socket_pair().await;
        let sent: Vec<u8> = (0..3 * COALESCED_BYTES_MAX).map(|n| (n % 251) as u8).collect();
        let mut arrived = Vec::new();
        let bytes = &sent;
        let (written, read) = tokio::join!(async move { near.write_all(bytes).await }, far.read_to_end(&mut arrived));
        assert!(written.is_ok() && read.is_ok() && arrived == sent);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_write_to_a_stalled_peer_times_out() {
        let (mut near, _far) = connected_socket_pair().await;
        let writing = async { while near.write_all(&[0; 1 << 16]).await.is_ok() {} };
        within_timeout("the write to end", writing).await;
    }

    #[tokio::test]
    async fn a_write_to_a_closed_peer_fails() {
        let (mut near, far) = connected_socket_pair().await;
        drop(far);
        while near.write_all(&[0; 1024]).await.is_ok() {}
    }
}
