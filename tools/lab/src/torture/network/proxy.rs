//! An in-process proxy for every link between nodes. It simulates a partition by forwarding nothing while a link is
//! cut.
//!
//! Invariants: while a link is cut, no byte arrives and neither side gets an error, as with packet loss. When it is
//! restored, connections that lost data are closed, as TCP would close them.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::Link;
use super::runtime::ForwardingRuntime;

/// Size of the forwarding buffer.
const RELAY_BUFFER_BYTES: usize = 64 << 10;

/// Proxies all links between the nodes. Dropping the proxy closes the links.
pub struct LinkProxy {
    forwarding: ForwardingRuntime,
    cuts: Arc<watch::Sender<BTreeSet<Link>>>,
    /// Serializes updates to the set of blocked links, so that the last update wins.
    changing: Mutex<()>,
}

impl LinkProxy {
    /// Creates a proxy that does not yet forward any network links between nodes.
    pub fn new() -> std::io::Result<LinkProxy> {
        let cuts = Arc::new(watch::Sender::new(BTreeSet::new()));
        Ok(LinkProxy { forwarding: ForwardingRuntime::new()?, cuts, changing: Mutex::default() })
    }

    /// Creates a link to a node that listens at `to_address`. Returns the address for the other node to connect to.
    pub fn add_link(&self, link: Link, to_address: SocketAddr) -> std::io::Result<SocketAddr> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        self.forwarding.spawn(accept_and_relay_connections(listener, link, to_address, self.cuts.clone()));
        Ok(address)
    }

    /// Blocks traffic on exactly these links, and unblocks all others.
    pub fn cut(&self, links: BTreeSet<Link>) {
        let _one = self.changing.lock();
        self.cuts.send_replace(links);
    }
}

async fn accept_and_relay_connections(
    listener: std::net::TcpListener,
    link: Link,
    to: SocketAddr,
    cuts: Arc<watch::Sender<BTreeSet<Link>>>,
) {
    let Ok(listener) = TcpListener::from_std(listener) else { return };
    while let Ok((from, _)) = listener.accept().await {
        let cuts = cuts.subscribe();
        tokio::spawn(async move {
            let Ok(there) = TcpStream::connect(to).await else { return };
            let _ = (from.set_nodelay(true), there.set_nodelay(true));
            let ((from_read, from_write), (there_read, there_write)) = (from.into_split(), there.into_split());
            // Close both directions when either end closes, or when a simulated partition has dropped data.
            tokio::select! {
                () = relay_bytes(from_read, there_write, link, cuts.clone()) => {}
                () = relay_bytes(there_read, from_write, (link.1, link.0), cuts) => {}
            }
        });
    }
}

/// Forwards bytes until either end closes, or until a partition that dropped data is healed.
async fn relay_bytes(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    link: Link,
    mut cuts: watch::Receiver<BTreeSet<Link>>,
) {
    let mut chunk = vec![0; RELAY_BUFFER_BYTES];
    loop {
        let Ok(len @ 1..) = from.read(&mut chunk).await else { return };
        if cuts.borrow().contains(&link) {
            let _ = cuts.wait_for(|cuts| !cuts.contains(&link)).await;
            return;
        }
        if to.write_all(&chunk[..len]).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::time::Duration;

    use skein_test_support::TIMEOUT;

    use super::*;

    /// Starts an echo server.
    fn start_echo_server() -> SocketAddr {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                std::thread::spawn(move || std::io::copy(&mut stream.try_clone().unwrap(), &mut stream));
            }
        });
        address
    }

    fn echo_round_trip(stream: &mut std::net::TcpStream) -> std::io::Result<()> {
        stream.write_all(b"hello")?;
        stream.read_exact(&mut [0; 5])
    }

    #[test]
    fn a_cut_direction_passes_nothing_and_affected_connections_close_on_healing() {
        let proxy = LinkProxy::new().unwrap();
        let address = proxy.add_link((1, 2), start_echo_server()).unwrap();
        for cut in [(1, 2), (2, 1)] {
            let mut stream = std::net::TcpStream::connect(address).unwrap();
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            echo_round_trip(&mut stream).unwrap();
            proxy.cut([cut].into());
            stream.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
            assert!(echo_round_trip(&mut stream).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock));
            proxy.cut(BTreeSet::new());
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            assert!(!matches!(stream.read(&mut [0; 5]), Ok(1..)), "what was lost does not come later");
            echo_round_trip(&mut std::net::TcpStream::connect(address).unwrap()).unwrap();
        }
    }
}
