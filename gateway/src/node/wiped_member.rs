//! Keeps a member of a cluster whose disk was emptied from serving as a new, empty server. Without `cluster.join`, its
//! configuration is that of a single node with certificates. Only its certificate, or a call from a peer, tells the two
//! apart.
//!
//! Invariants:
//!
//! - A single node with certificates listens for such a call before it creates any data, and for as long as it runs.
//! - Only an authenticated call for a member counts. A node that asks to join never stops a single node.
//! - A node that such a call has stopped does not start again, even if its peers are down by then.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, future, stream};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use logstore::id::NodeId;
use sequencer::{PeerTls, TARGET_NODE_HEADER};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::Node;
use super::data_dir::write_synced;
use super::error::StartError;
use crate::config::Config;

/// Marks the data directory of a single node that a cluster has called as its member.
const MARKER_FILE: &str = "expected-by-cluster";
/// Every peer calls at least once a second.
const LISTEN_TIME: Duration = Duration::from_secs(3);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);
const CALLERS_MAX: usize = 16;
const REMEDY: &str = "mount the node's disk; if that is lost, run `skein cluster replace` for this node, and start it on \
                      an empty data directory with --join and the address of another";

impl Node {
    /// Waits until this single node turns out to be a cluster member that has lost its data. The caller must then stop it.
    #[doc(hidden)]
    #[inline(never)]
    pub fn until_expected_by_cluster(&self) -> BoxFuture<'_, StartError> {
        // A restored node has left its cluster on purpose.
        let may_be_wiped = self.identity.key.is_none() && self.identity.restored_from.is_none();
        let Some(tls) = self.reloader.certificates.peer_tls_config().filter(|_| may_be_wiped) else {
            return future::pending().boxed();
        };
        Box::pin(async move {
            until_called_as_member(self.config.cluster.listen, tls).await;
            let marker = self.data_dir().join(MARKER_FILE);
            if let Err(error) = write_synced(&marker, b"A cluster expects a member at this node's address.\n") {
                tracing::warn!(%error, "cannot write {}", marker.display());
            }
            ran_alone_error(&marker)
        })
    }
}

/// Fails if the node with this empty data directory is evidently meant to be a member of a cluster.
pub(super) async fn require_no_sign_of_cluster(config: &Config, tls: PeerTls) -> Result<(), StartError> {
    let sign = match tls.certified_node() {
        // A single node is always node 1.
        Some(node) if node != NodeId(1) => format!("cluster.tls.cert belongs to node {node} of a cluster"),
        _ if timeout(LISTEN_TIME, until_called_as_member(config.cluster.listen, tls)).await.is_err() => return Ok(()),
        _ => "the nodes of a cluster expect a member at this address".to_owned(),
    };
    let remedy = format!("start a new node with --join; otherwise {REMEDY}");
    Err(StartError::new(format!("{} is empty, but {sign}", config.data_dir.display()), remedy))
}

/// Fails if a call from a cluster has stopped the node in `dir`.
pub(super) fn refuse_marked_directory(dir: &Path) -> Result<(), StartError> {
    let marker = dir.join(MARKER_FILE);
    if marker.exists() { Err(ran_alone_error(&marker)) } else { Ok(()) }
}

fn ran_alone_error(marker: &Path) -> StartError {
    StartError::new(
        "this node has run as a single node, but the nodes of a cluster expect a member at its address",
        format!("{REMEDY}; to keep it as a single node, change cluster.listen and delete {}", marker.display()),
    )
}

async fn until_called_as_member(listen: SocketAddr, tls: PeerTls) {
    // A single node does not need this port, so it may be taken.
    let Ok(listener) = TcpListener::bind(listen).await else { return future::pending().await };
    let sockets = stream::unfold(listener, async |listener| Some((Ok(accept(&listener).await), listener)));
    let called = Notify::new();
    let callers = tls.accept(sockets).filter_map(|caller| future::ready(caller.ok())).boxed();
    let refusing = callers.for_each_concurrent(CALLERS_MAX, |caller| refuse_calls(caller, &called)).boxed();
    future::select(refusing, called.notified().boxed()).await;
}

async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((socket, _)) => return socket,
            Err(_) => sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}

/// Answers a connection's calls as unavailable, and notifies `called` of any that is for a member.
async fn refuse_calls(caller: impl AsyncRead + AsyncWrite + Unpin, called: &Notify) {
    let refuse = hyper::service::service_fn(|call: Request<Incoming>| {
        if call.headers().contains_key(TARGET_NODE_HEADER) {
            called.notify_one();
        }
        let mut response = Response::new(String::new());
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        future::ok::<_, Infallible>(response)
    });
    let serving = http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(caller), refuse);
    drop(timeout(LISTEN_TIME, serving).await);
}
