//! Keeps a member of a cluster whose disk was emptied from starting as a new, empty server. Without `cluster.join`, its
//! configuration is that of a single node with certificates. Only the calls of its peers tell the two apart.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, future, stream};
use sequencer::PeerTls;
use tokio::net::TcpListener;

use super::error::StartError;
use crate::config::Config;

/// Every peer calls at least once a second.
const LISTEN_TIME: Duration = Duration::from_secs(3);

/// Listens on the cluster port for a moment, and fails if anyone calls with a certificate of the cluster.
pub(super) async fn require_no_calls_from_peers(config: &Config, tls: PeerTls) -> Result<(), StartError> {
    // A single node does not need this port, so it may be taken.
    let Ok(listener) = TcpListener::bind(config.cluster.listen).await else { return Ok(()) };
    let sockets = stream::unfold(listener, async |listener| Some((listener.accept().await, listener)));
    let mut callers = tls.accept(sockets.map_ok(|(socket, _)| socket)).filter(|caller| future::ready(caller.is_ok()));
    if tokio::time::timeout(LISTEN_TIME, callers.next()).await.is_err() {
        return Ok(());
    }
    Err(StartError::new(
        format!("{} is empty, but the nodes of a cluster expect a member at this address", config.data_dir.display()),
        "mount the node's disk; if that is lost, run `skein cluster replace` for this node, and start it with --join \
         and the address of another",
    ))
}
