//! The cluster as the media store sees it: which node holds a file, and which node takes an upload.
//!
//! Invariant: a file's row names the node that received it (its *place*) for good. Once that node is removed, its heir
//! holds the file.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use logstore::id::NodeId;
use sequencer::Sequencer;
use sequencer::cluster::{Change, ClusterMap, MediaDisposition};

use super::call::{Chunks, FileCall, FileResult};

/// The place of a file that was uploaded to the S3 bucket.
pub(crate) const BUCKET: NodeId = NodeId(0);

/// Where a node keeps files, as it tells the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreKind {
    Directory,
    /// New files go to S3, and earlier ones are still in the directory.
    Mixed,
    S3,
}

impl StoreKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            StoreKind::Directory => "directory",
            StoreKind::Mixed => "mixed",
            StoreKind::S3 => "s3",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<StoreKind> {
        [StoreKind::Directory, StoreKind::Mixed, StoreKind::S3].into_iter().find(|kind| kind.name() == name)
    }
}

/// Another node that is running.
pub(crate) struct Peer {
    /// The URL at which clients reach it.
    pub(crate) url: Option<String>,
    /// Whether it answers a [`FileCall`]. Earlier releases do not.
    pub(crate) relays: bool,
}

/// The other nodes of the cluster.
pub(crate) trait Peers: Send + Sync {
    /// `None` if the node does not respond, or has not described itself yet.
    fn running(&self, node: NodeId) -> Option<Peer>;

    fn call(&self, node: NodeId, call: FileCall, content: Option<Chunks>) -> BoxFuture<'_, FileResult>;
}

pub(crate) struct Nodes {
    pub(super) here: NodeId,
    pub(super) peers: Box<dyn Peers>,
    pub(super) sequencer: Weak<Sequencer>,
    is_cluster: bool,
}

impl Nodes {
    pub(crate) fn new(here: NodeId, sequencer: &Arc<Sequencer>, peers: Box<dyn Peers>) -> Nodes {
        Nodes { here, peers, sequencer: Arc::downgrade(sequencer), is_cluster: !sequencer.nodes().is_empty() }
    }

    /// The node that holds the files of `place`. `None` for the bucket, and for a node that left without an heir.
    pub(super) fn holder(&self, place: NodeId) -> Option<NodeId> {
        match self.map() {
            _ if place == BUCKET => None,
            _ if !self.is_cluster => Some(self.here),
            Some(map) => map.media_holder(place),
            None => Some(place),
        }
    }

    pub(super) fn relays(&self, node: NodeId) -> bool {
        self.peers.running(node).is_some_and(|peer| peer.relays)
    }

    /// The other nodes that answer file calls now.
    pub(super) fn others(&self) -> Vec<NodeId> {
        let all = self.sequencer.upgrade().map(|sequencer| sequencer.nodes()).unwrap_or_default();
        all.iter().map(|one| one.node).filter(|node| *node != self.here && self.relays(*node)).collect()
    }

    /// Chooses the node that receives an upload: the one at which it has `begun`, unless that is down or leaving.
    pub(super) fn upload_node(&self, begun: Option<NodeId>) -> NodeId {
        let leaving = self.map().and_then(|map| removal(&map)).map(|(node, _)| node);
        let stays = |node: &NodeId| Some(*node) != leaving;
        let begun = begun.and_then(|place| self.holder(place)).filter(|node| *node == self.here || self.relays(*node));
        let near = begun.into_iter().chain([self.here]).find(stays);
        near.or_else(|| self.others().into_iter().find(stays)).unwrap_or(self.here)
    }

    /// Whether this node's files pass, or have passed, to an heir. A file that it stored now could be left behind.
    pub(super) fn is_handing_over(&self) -> bool {
        self.map().is_some_and(|map| map.is_removed(self.here) || heir_of(&map, self.here).is_some())
    }

    fn map(&self) -> Option<Arc<ClusterMap>> {
        self.sequencer.upgrade()?.cluster_map()
    }
}

/// The node that is leaving the cluster, and what becomes of its files. A node that has a new disk stays.
pub(crate) fn removal(map: &ClusterMap) -> Option<(NodeId, MediaDisposition)> {
    match map.change_in_progress()? {
        Change::Remove { node, media } => Some((node, media)),
        Change::Replace { node, with, media } if with != Some(node) => Some((node, media)),
        _ => None,
    }
}

/// The heir of `node`, while that node is leaving.
pub(crate) fn heir_of(map: &ClusterMap, node: NodeId) -> Option<NodeId> {
    match removal(map)? {
        (leaving, MediaDisposition::Heir(heir)) if leaving == node => Some(heir),
        _ => None,
    }
}
