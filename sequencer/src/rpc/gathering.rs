//! A socket between nodes whose writes wait until everything has run that can, and then leave as one.
//!
//! HTTP/2 writes whenever one of its streams has a message: a round of a few shards was nine system calls an entry, and as many wake-ups of the
//! other side (benches/README.md, "Single messages").
//!
//! What always holds: bytes leave in their order, and none waits for a timer; at most twice [`GATHERED_BYTES_MAX`] are held; when the socket is
//! dropped what was written still leaves, unless the other side does not read it.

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

/// A few full entries: with more a system call would be no smaller a part of the cost.
const GATHERED_BYTES_MAX: usize = 256 << 10;
/// For last words, such as why a certificate is refused.
const LINGER: Duration = Duration::from_secs(1);
/// Bytes that the other machine has not taken for so long end the connection. TCP sends again after 0.2, 0.6, 1.4 and 3 s: behind a network that
/// came and went entries would wait for the last of these, while beats on their own connection keep anybody else from leading.
#[cfg(target_os = "linux")]
const UNTAKEN_LIMIT: Duration = Duration::from_millis(800);

/// The socket.
pub(super) struct Gathering {
    read: OwnedReadHalf,
    /// To the task that has the other half.
    write: DuplexStream,
    info: TcpConnectInfo,
    _there: oneshot::Sender<()>,
}

impl Gathering {
    pub(super) fn over(socket: TcpStream) -> io::Result<Gathering> {
        socket.set_nodelay(true)?;
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(&socket).set_tcp_user_timeout(Some(UNTAKEN_LIMIT))?;
        let info = socket.connect_info();
        let ((read, leaving), (write, written)) = (socket.into_split(), tokio::io::duplex(GATHERED_BYTES_MAX));
        let (there, gone) = oneshot::channel();
        tokio::spawn(async move {
            tokio::select! {
                // Whoever writes next hears that it has failed.
                _ = pass_on(written, leaving) => {}
                () = gone.then(|_| tokio::time::sleep(LINGER)) => {}
            }
        });
        Ok(Gathering { read, write, info, _there: there })
    }
}

async fn pass_on(mut written: DuplexStream, mut leaving: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(GATHERED_BYTES_MAX);
    while written.read_buf(&mut bytes).await? > 0 {
        tokio::task::yield_now().await;
        if bytes.len() < bytes.capacity() {
            written.read_buf(&mut bytes).now_or_never().transpose()?;
        }
        leaving.write_all(&bytes).await?;
        bytes.clear();
    }
    Ok(())
}

impl AsyncRead for Gathering {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.read).poll_read(cx, into)
    }
}

impl AsyncWrite for Gathering {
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

    /// Does not wait: HTTP/2 flushes between two messages.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.write).poll_shutdown(cx)
    }
}

/// As of TCP: that is where tonic looks for a caller's certificates.
impl Connected for Gathering {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.info.clone()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn pair() -> (Gathering, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (Gathering::over(near).unwrap(), listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn who_is_about_to_write_comes_along() {
        let ((mut near, written), (leaving, mut far)) = (tokio::io::duplex(64), tokio::io::duplex(64));
        near.write_all(b"one").await.unwrap();
        tokio::spawn(pass_on(written, leaving));
        let reading = tokio::spawn(async move {
            let mut bytes = Vec::new();
            far.read_buf(&mut bytes).await.map(|_| bytes)
        });
        tokio::spawn(async move { near.write_all(b", two").await });
        assert_eq!(reading.await.unwrap().unwrap(), b"one, two");
    }

    #[tokio::test]
    async fn all_that_was_written_arrives_in_order_though_the_socket_is_dropped_at_once() {
        let (mut near, mut far) = pair().await;
        let sent: Vec<u8> = (0..3 * GATHERED_BYTES_MAX).map(|n| (n % 251) as u8).collect();
        let mut arrived = Vec::new();
        let bytes = &sent;
        let (written, read) = tokio::join!(async move { near.write_all(bytes).await }, far.read_to_end(&mut arrived));
        assert!(written.is_ok() && read.is_ok() && arrived == sent);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn who_writes_to_a_machine_that_takes_nothing_gives_the_connection_up() {
        let (mut near, _far) = pair().await;
        let writing = async { while near.write_all(&[0; 1 << 16]).await.is_ok() {} };
        tokio::time::timeout(Duration::from_secs(60), writing).await.expect("it would wait for ever");
    }

    #[tokio::test]
    async fn who_writes_to_somebody_who_has_gone_hears_of_it() {
        let (mut near, far) = pair().await;
        drop(far);
        while near.write_all(&[0; 1024]).await.is_ok() {}
    }
}
