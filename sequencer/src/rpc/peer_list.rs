//! The cluster's current nodes, as this node knows them.
//!
//! The cluster map is the source of the list, but nodes also pass the list to each other (`status.rs`) and store it on
//! disk. So a node can start and reach its peers while the meta shard has no quorum.
//!
//! Invariants: a list is only ever replaced by one with a higher version. A new list is used at once, even if writing
//! it to disk fails. The write is then retried.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fmt, io};

use logstore::id::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::ClusterNode;
use crate::runtime;

/// One version of the list of a cluster's nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerList {
    /// The list's version; a higher version is newer. Version 0 is the cluster's initial list.
    pub version: u64,
    /// The cluster's nodes, ascending.
    pub nodes: Vec<ClusterNode>,
    /// The nodes that were removed. Their ids are never used again.
    pub removed: Vec<NodeId>,
    /// The nodes whose address has changed since they joined the cluster. For any other node, the address in the local
    /// cluster file is used, if that file lists the node.
    pub moved: Vec<NodeId>,
}

impl PeerList {
    /// Creates a peer list in which no node has changed its address.
    pub fn new(version: u64, nodes: Vec<ClusterNode>, removed: Vec<NodeId>) -> PeerList {
        PeerList { version, nodes, removed, moved: Vec::new() }
    }

    /// Returns the peer list's entry for one node.
    pub fn node(&self, node: NodeId) -> Option<&ClusterNode> {
        self.nodes.iter().find(|one| one.node == node)
    }
}

/// A callback that durably stores the list of the cluster's nodes. It may block.
pub type StorePeers = dyn Fn(&PeerList) -> io::Result<()> + Send + Sync;

/// Holds the newest known [`PeerList`], and the addresses that peers have announced. Cheap to clone.
#[derive(Clone)]
pub(crate) struct PeerDirectory(Arc<DirectoryState>);

struct DirectoryState {
    list: watch::Sender<Arc<PeerList>>,
    /// Whether a peer has refused this node because it was removed.
    is_refused_as_removed: watch::Sender<bool>,
    /// The peers that have announced a new address in their RPC calls.
    announced: Mutex<BTreeMap<NodeId, ClusterNode>>,
    /// A counter that is incremented whenever the `list` or `announced` field changes.
    revision: AtomicU64,
    store: Box<StorePeers>,
    /// The version number of the copy of the peer list that is stored on disk.
    stored_version: AtomicU64,
    /// A lock that is held while a peer list is written to disk. It contains the last list version that could not be
    /// written.
    storing: Mutex<u64>,
}

impl PeerDirectory {
    /// Creates the peer directory with `list` as its initial peer list, which is already stored on disk. The callback
    /// `store` persists each newer list.
    pub(crate) fn new(list: PeerList, store: Box<StorePeers>) -> PeerDirectory {
        PeerDirectory(Arc::new(DirectoryState {
            stored_version: AtomicU64::new(list.version),
            list: watch::Sender::new(Arc::new(list)),
            is_refused_as_removed: watch::Sender::new(false),
            announced: Mutex::default(),
            revision: AtomicU64::new(0),
            store,
            storing: Mutex::new(0),
        }))
    }

    /// Creates a peer directory that starts with the cluster's initial nodes (`founders`) and is not persisted.
    pub(crate) fn in_memory(founders: Vec<ClusterNode>) -> PeerDirectory {
        PeerDirectory::new(PeerList::new(0, founders, Vec::new()), Box::new(|_| Ok(())))
    }

    /// The newest list of the cluster's nodes that this node knows.
    pub(crate) fn current(&self) -> Arc<PeerList> {
        self.0.list.borrow().clone()
    }

    /// Replaces the current peer list with `list` and stores it, if `list` is newer.
    pub(crate) async fn adopt(&self, list: PeerList) {
        let is_newer = self.0.list.send_if_modified(|current| {
            let is_newer = list.version > current.version;
            if is_newer {
                *current = Arc::new(list);
            }
            is_newer
        });
        if is_newer {
            self.0.revision.fetch_add(1, Ordering::Release);
        }
        if self.current().version > self.0.stored_version.load(Ordering::Acquire) {
            let directory = self.clone();
            // Ignore the error, which occurs only if the node is stopping.
            let _ = runtime::blocking(move || directory.persist_peer_list_if_newer()).await;
        }
    }

    fn persist_peer_list_if_newer(&self) {
        let mut failed_version = self.0.storing.lock();
        let list = self.current();
        if list.version <= self.0.stored_version.load(Ordering::Acquire) {
            return;
        }
        match (self.0.store)(&list) {
            Ok(()) => self.0.stored_version.store(list.version, Ordering::Release),
            Err(error) if *failed_version != list.version => {
                tracing::warn!(%error, "cannot store the list of the cluster's nodes; will retry");
                *failed_version = list.version;
            }
            Err(_) => {}
        }
    }

    /// Whether this node, whose id is `node`, is known to have been removed from the cluster.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        *self.0.is_refused_as_removed.borrow() || self.current().removed.contains(&node)
    }

    /// Waits until the peer list, or a refusal from a peer, shows that this node was removed from the cluster. `node`
    /// is this node's id.
    pub(crate) async fn until_removed(&self, node: NodeId) {
        let (mut lists, mut refusals) = (self.subscribe(), self.0.is_refused_as_removed.subscribe());
        let listed = async { drop(lists.wait_for(|list| list.removed.contains(&node)).await) };
        let refused = async { drop(refusals.wait_for(|is_refused| *is_refused).await) };
        futures::future::select(std::pin::pin!(listed), std::pin::pin!(refused)).await;
    }

    /// Records that a peer has refused this node's call because this node was removed from the cluster.
    pub(super) fn note_refused_as_removed(&self) {
        self.0.is_refused_as_removed.send_replace(true);
    }

    /// Watches the list.
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<PeerList>> {
        self.0.list.subscribe()
    }

    /// A number that changes whenever the peer list changes or a node announces a new address.
    pub(super) fn revision(&self) -> u64 {
        self.0.revision.load(Ordering::Acquire)
    }

    /// Records the new address that an authenticated peer announced in a call, or that it announced none.
    pub(super) fn record_announced_address(&self, peer: &ClusterNode, address: Option<&str>) {
        let now = address.map(|address| ClusterNode { address: address.to_string(), ..peer.clone() });
        let mut announced = self.0.announced.lock();
        if announced.get(&peer.node) == now.as_ref() {
            return;
        }
        match now {
            Some(now) => {
                tracing::info!(node = now.node.0, address = ?now.address, "a node has announced a new address");
                announced.insert(peer.node, now)
            }
            None => announced.remove(&peer.node),
        };
        self.0.revision.fetch_add(1, Ordering::Release);
    }

    /// The new address that a peer announces, if any.
    pub(super) fn announced_address(&self, peer: &ClusterNode) -> Option<String> {
        let announced = self.0.announced.lock();
        announced.get(&peer.node).filter(|one| one.key == peer.key).map(|one| one.address.clone())
    }
}

impl fmt::Debug for PeerDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerDirectory").field("version", &self.current().version).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_newer_list_is_used_at_once_and_stored_as_soon_as_the_disk_allows() {
        let attempts = Arc::new(Mutex::new(Vec::new()));
        let seen = attempts.clone();
        let store = move |list: &PeerList| {
            let mut seen = seen.lock();
            seen.push(list.version);
            if seen.len() == 1 { Err(io::Error::from(io::ErrorKind::StorageFull)) } else { Ok(()) }
        };
        let version = |version| PeerList::new(version, Vec::new(), Vec::new());
        let directory = PeerDirectory::new(version(3), Box::new(store));
        for (offered, current) in [(2, 3), (5, 5), (4, 5), (5, 5)] {
            directory.adopt(version(offered)).await;
            assert_eq!(directory.current().version, current);
        }
        assert_eq!(*attempts.lock(), [5, 5]);
    }
}
