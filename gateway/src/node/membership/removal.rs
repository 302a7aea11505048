//! Cleans up and stops a node that has been removed from its cluster.
//!
//! Invariants: `removed.toml` is durable before any replica is deleted, and no node ever starts again from a data
//! directory that has this file. Keys and media files are not deleted.

use std::path::Path;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use logstore::id::NodeId;
use serde::{Deserialize, Serialize};

use super::rejoin::DAMAGED_DIR;
use super::{REPLICA_DIRS, read_toml, write_toml};
use crate::node::Node;
use crate::node::data_dir::io;
use crate::node::error::{StartError, removed_node_error};

const REMOVED_FILE: &str = "removed.toml";
/// How long a removed node keeps answering administrators, so that a command that is waiting for the removal can see
/// that it has completed.
const LINGER_TIMEOUT: Duration = Duration::from_secs(3);
const LINGER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The contents of `removed.toml`.
#[derive(Serialize, Deserialize)]
struct Removed {
    node: u64,
    removed: String,
}

impl Node {
    /// Waits until this node has been removed from its cluster. The caller should then call [`Node::leave`].
    pub async fn until_removed(&self) {
        self.components.sequencer.until_removed().await;
    }

    /// Shuts down a node that has been removed from its cluster, marks its data directory, and deletes its replicas.
    /// Any other node is only shut down.
    // The future is boxed so that its body is not compiled again in every crate that awaits it.
    #[inline(never)]
    pub fn leave(self) -> BoxFuture<'static, Result<(), StartError>> {
        Box::pin(self.leave_if_removed())
    }

    async fn leave_if_removed(self) -> Result<(), StartError> {
        if futures::FutureExt::now_or_never(self.until_removed()).is_none() {
            self.drain().await;
            return Ok(());
        }
        let dir = self.config.data_dir.clone();
        mark_removed(&dir, self.identity.node)?;
        let deadline = tokio::time::Instant::now() + LINGER_TIMEOUT;
        while self.components.gateway.connections() > 0 && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(LINGER_POLL_INTERVAL).await;
        }
        let _lock = self.stop().await;
        delete_replicas(&dir)
    }
}

/// Whether a data directory belongs to a node that has left its cluster.
pub fn is_removed_directory(dir: &Path) -> bool {
    dir.join(REMOVED_FILE).exists()
}

/// Fails if the locked directory belongs to a removed node. First finishes a deletion that was interrupted.
pub(in crate::node) fn refuse_removed_directory(dir: &Path) -> Result<(), StartError> {
    let Some(Removed { node, removed }) = read_toml(&dir.join(REMOVED_FILE))? else { return Ok(()) };
    delete_replicas(dir)?;
    Err(removed_node_error(format!("node {node} was removed from its cluster at {removed}"), dir))
}

/// Handles a node that learns during startup that it was removed from the cluster: marks its data directory as removed,
/// and deletes its replicas. The journal must already be closed.
pub(super) fn leave_during_start(dir: &Path, node: NodeId) -> Result<(), StartError> {
    mark_removed(dir, node)?;
    delete_replicas(dir)
}

fn mark_removed(dir: &Path, node: NodeId) -> Result<(), StartError> {
    let removed = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let (path, marker) = (dir.join(REMOVED_FILE), Removed { node: node.0, removed });
    Ok(write_toml(&path, "This node has been removed from its cluster.", &marker).map_err(io("write", &path))?)
}

fn delete_replicas(dir: &Path) -> Result<(), StartError> {
    for path in REPLICA_DIRS.into_iter().chain([DAMAGED_DIR]).map(|name| dir.join(name)) {
        logstore::io::volume::clear(&path).map_err(io("remove", &path))?;
    }
    Ok(())
}
