//! `peers.toml`: the newest list of the cluster's nodes that this node has seen. It lets a node find its peers after a
//! restart, even if all the nodes listed in `cluster.toml` have left the cluster.
//!
//! Invariants: the file exists only from format level 5 on. A file that belongs to another cluster is ignored. Such a
//! file is left behind when a data directory is reused for the first node of a new cluster.

use std::path::Path;

use logstore::id::{HistoryId, NodeId};
use sequencer::{ClusterNode, PeerList};
use serde::{Deserialize, Serialize};

use super::{Hex, read_toml, write_toml};
use crate::node::error::StartError;

pub(super) const PEERS_FILE: &str = "peers.toml";

/// The contents of `peers.toml`, the node's cached list of the cluster's nodes.
pub(in crate::node) struct CachedPeers {
    pub(in crate::node) list: PeerList,
    /// Whether this node got its replicas by joining the running cluster.
    pub(in crate::node) has_joined: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredPeers {
    cluster: Hex,
    version: u64,
    has_joined: bool,
    removed: Vec<u64>,
    moved: Vec<u64>,
    nodes: Vec<StoredPeer>,
}

#[derive(Serialize, Deserialize)]
struct StoredPeer {
    node: u64,
    address: String,
    key: Hex,
}

impl CachedPeers {
    /// Reads the cached peers of `cluster`, if the directory has any.
    pub(in crate::node) fn read(dir: &Path, cluster: HistoryId) -> Result<Option<CachedPeers>, StartError> {
        let stored = read_toml::<StoredPeers>(&dir.join(PEERS_FILE))?;
        Ok(stored.filter(|stored| stored.cluster == Hex(cluster.0)).map(CachedPeers::from))
    }

    pub(super) fn write(&self, dir: &Path, cluster: HistoryId) -> std::io::Result<()> {
        let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        let peer = |one: &ClusterNode| StoredPeer { node: one.node.0, address: one.address.clone(), key: Hex(one.key) };
        let stored = StoredPeers {
            cluster: Hex(cluster.0),
            version: self.list.version,
            has_joined: self.has_joined,
            removed: numbers(&self.list.removed),
            moved: numbers(&self.list.moved),
            nodes: self.list.nodes.iter().map(peer).collect(),
        };
        write_toml(&dir.join(PEERS_FILE), "The cluster's nodes, as this node last saw them. Do not edit.", &stored)
    }
}

impl From<StoredPeers> for CachedPeers {
    fn from(stored: StoredPeers) -> CachedPeers {
        let ids = |numbers: Vec<u64>| numbers.into_iter().map(NodeId).collect();
        let peer = |one: StoredPeer| ClusterNode { node: NodeId(one.node), address: one.address, key: one.key.0 };
        let mut list = PeerList::new(stored.version, stored.nodes.into_iter().map(peer).collect(), ids(stored.removed));
        list.moved = ids(stored.moved);
        CachedPeers { list, has_joined: stored.has_joined }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cached_peers_are_read_back_only_for_their_own_cluster() {
        let (dir, cluster) = (tempfile::tempdir().unwrap(), HistoryId(u128::MAX));
        let node = ClusterNode { node: NodeId(4), address: "node-4.internal:7402".into(), key: u128::MAX - 1 };
        let mut list = PeerList::new(9, vec![node], vec![NodeId(1)]);
        list.moved = vec![NodeId(4)];
        CachedPeers { list: list.clone(), has_joined: true }.write(dir.path(), cluster).unwrap();
        let cached = CachedPeers::read(dir.path(), cluster).unwrap().unwrap();
        assert_eq!((cached.list, cached.has_joined), (list, true));
        assert!(CachedPeers::read(dir.path(), HistoryId(7)).unwrap().is_none());
        std::fs::write(dir.path().join(PEERS_FILE), "version = 1").unwrap();
        assert!(CachedPeers::read(dir.path(), cluster).is_err_and(|error| error.what.contains(PEERS_FILE)));
    }
}
