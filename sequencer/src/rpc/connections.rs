//! The connections to each of the cluster's current nodes.
//!
//! Invariant: the connections are kept in step with the current peer list. A lookup never returns connections to a node
//! that has left the list, or to an address that the node no longer uses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use logstore::id::NodeId;
use parking_lot::{RwLock, RwLockReadGuard};

use super::client::LazyChannel;
use super::heartbeats::HeartbeatSender;
use super::proposals::ProposalSender;
use super::replication::ReplicationSender;
use super::segments::SegmentSender;
use super::{ClusterIdentity, ClusterNode};
use crate::Result;

/// The connections to all peers.
pub(super) struct Connections {
    us: Arc<ClusterIdentity>,
    /// The rate limit for sending segments to one peer, in bytes per second.
    segment_rate: Arc<AtomicU64>,
    current: RwLock<ConnectionSet>,
}

struct ConnectionSet {
    /// The revision of the peer directory (the list of other nodes and their addresses) that these connections reflect.
    revision: u64,
    by_node: BTreeMap<NodeId, Arc<PeerConnections>>,
}

/// The connections and streams to one peer.
pub(super) struct PeerConnections {
    pub(super) peer: ClusterNode,
    pub(super) bulk: LazyChannel,
    pub(super) urgent: LazyChannel,
    pub(super) queries: LazyChannel,
    pub(super) segments: SegmentSender,
    pub(super) replication: ReplicationSender,
    pub(super) proposals: ProposalSender,
    pub(super) beats: HeartbeatSender,
}

impl Connections {
    /// Prepares the connections without opening any. Fails if a peer's address is not valid.
    pub(super) fn new(us: &Arc<ClusterIdentity>, segment_rate: &Arc<AtomicU64>) -> Result<Connections> {
        let revision = us.peers().revision();
        let prepared = us.other_nodes().map(|peer| Ok((peer.node, PeerConnections::prepare(us, peer, segment_rate)?)));
        let current = RwLock::new(ConnectionSet { revision, by_node: prepared.collect::<Result<_>>()? });
        Ok(Connections { us: us.clone(), segment_rate: segment_rate.clone(), current })
    }

    /// The connections to one peer. `None` if the cluster has no such node.
    pub(super) fn get(&self, node: &NodeId) -> Option<Arc<PeerConnections>> {
        self.refreshed_connections().by_node.get(node).cloned()
    }

    /// The connections to every peer, ascending by node.
    pub(super) fn all(&self) -> Vec<Arc<PeerConnections>> {
        self.refreshed_connections().by_node.values().cloned().collect()
    }

    fn refreshed_connections(&self) -> RwLockReadGuard<'_, ConnectionSet> {
        let current = self.current.read();
        if current.revision == self.us.peers().revision() {
            return current;
        }
        drop(current);
        self.sync_connections_with_peer_list();
        self.current.read()
    }

    /// Updates the connections after the peer list has changed. Keeps the connections to unchanged peers, and replaces
    /// the rest.
    fn sync_connections_with_peer_list(&self) {
        let mut current = self.current.write();
        current.revision = self.us.peers().revision();
        let mut before = std::mem::take(&mut current.by_node);
        for peer in self.us.other_nodes() {
            let unchanged = before.remove(&peer.node).filter(|way| way.peer == peer);
            match unchanged.map_or_else(|| PeerConnections::prepare(&self.us, peer, &self.segment_rate), Ok) {
                Ok(way) => drop(current.by_node.insert(way.peer.node, way)),
                Err(error) => tracing::warn!(%error, "cannot connect to a node of the cluster"),
            }
        }
    }
}

impl PeerConnections {
    fn prepare(
        us: &Arc<ClusterIdentity>,
        peer: ClusterNode,
        segment_rate: &Arc<AtomicU64>,
    ) -> Result<Arc<PeerConnections>> {
        let line = || LazyChannel::for_peer(us, peer.node, &peer.address);
        let (bulk, urgent, segments) = (line()?, line()?, SegmentSender::new(line()?, segment_rate.clone()));
        let (queries, replication) = (line()?, ReplicationSender::new(bulk.clone()));
        let (proposals, beats) = (ProposalSender::new(bulk.clone()), HeartbeatSender::over(urgent.clone()));
        Ok(Arc::new(PeerConnections { peer, bulk, urgent, queries, segments, replication, proposals, beats }))
    }
}
