//! The cluster as the media store sees it: which nodes run, which should have a file, and which takes an upload.
//!
//! Invariant: a file's row names the node that received it (its *place*) for good. Once the file is uploaded, that only
//! tells whether it went to a directory or to the bucket.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use logstore::id::{MediaId, NodeId};
use parking_lot::Mutex;
use sequencer::Sequencer;
use sequencer::cluster::ClusterMap;

use super::call::{Chunks, FileCall, FileResult};
use super::layout::Layout;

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

/// Another node, as it has described itself.
pub(crate) struct Peer {
    /// The URL at which clients reach it.
    pub(crate) url: Option<String>,
    /// `None` if it has media disabled.
    pub(crate) store: Option<StoreKind>,
    /// Whether it has files from before an upgrade or a restore that may have no other copy yet.
    pub(crate) has_only_copies: bool,
}

/// The other nodes of the cluster.
pub(crate) trait Peers: Send + Sync {
    /// `None` if the node has not described itself yet.
    fn describe(&self, node: NodeId) -> Option<Peer>;

    fn call(&self, node: NodeId, call: FileCall, content: Option<Chunks>) -> BoxFuture<'static, FileResult>;
}

pub(crate) struct Nodes {
    pub(super) here: NodeId,
    pub(super) peers: Box<dyn Peers>,
    pub(super) sequencer: Weak<Sequencer>,
    /// The latest layout, with the map from which it was derived.
    layout: Mutex<Option<(Arc<ClusterMap>, Arc<Layout>)>>,
}

impl Nodes {
    pub(crate) fn new(here: NodeId, sequencer: &Arc<Sequencer>, peers: Box<dyn Peers>) -> Nodes {
        Nodes { here, peers, sequencer: Arc::downgrade(sequencer), layout: Mutex::default() }
    }

    pub(super) fn map(&self) -> Option<Arc<ClusterMap>> {
        self.sequencer.upgrade()?.cluster_map()
    }

    pub(super) fn layout(&self) -> Arc<Layout> {
        self.layout_of(self.map().as_ref())
    }

    pub(super) fn layout_of(&self, map: Option<&Arc<ClusterMap>>) -> Arc<Layout> {
        let Some(map) = map else {
            return Arc::new(Layout::everywhere(self.others().into_iter().chain([self.here]).collect()));
        };
        let mut latest = self.layout.lock();
        latest.take_if(|(known, _)| !Arc::ptr_eq(known, map));
        latest.get_or_insert_with(|| (map.clone(), Arc::new(Layout::of(map)))).1.clone()
    }

    /// The other nodes, without those that have media disabled.
    pub(super) fn others(&self) -> Vec<NodeId> {
        let all = self.sequencer.upgrade().map(|sequencer| sequencer.nodes()).unwrap_or_default();
        all.iter().map(|one| one.node).filter(|node| *node != self.here && self.has_media(*node)).collect()
    }

    /// Those of [`Nodes::others`] that have answered in the last few seconds.
    pub(super) fn running_others(&self) -> Vec<NodeId> {
        self.others().into_iter().filter(|node| self.is_running(*node)).collect()
    }

    pub(super) fn is_running(&self, node: NodeId) -> bool {
        node == self.here || self.sequencer.upgrade().is_some_and(|sequencer| sequencer.hears(node))
    }

    pub(super) fn has_media(&self, node: NodeId) -> bool {
        node == self.here || self.peers.describe(node).is_none_or(|peer| peer.store.is_some())
    }

    pub(super) fn has_only_copies(&self, node: NodeId) -> bool {
        self.peers.describe(node).is_some_and(|peer| peer.has_only_copies)
    }

    pub(super) fn has_bucket(&self, node: NodeId) -> bool {
        self.peers.describe(node).and_then(|peer| peer.store).is_some_and(|store| store != StoreKind::Directory)
    }

    /// Chooses the node that receives an upload: the one at which it has `begun`, unless that is down or leaving. Next
    /// comes this node if it `has_bucket` or should have the file, and then any node that should.
    pub(super) fn upload_node(&self, media: MediaId, begun: Option<NodeId>, has_bucket: bool) -> NodeId {
        let layout = self.layout();
        let voters = &layout.holders(media).voters;
        let near = Some(self.here).filter(|here| has_bucket || voters.contains(here));
        let can_take = |node: &NodeId| Some(*node) != layout.leaving && self.is_running(*node) && self.has_media(*node);
        begun.into_iter().chain(near).chain(voters.iter().copied()).find(can_take).unwrap_or(self.here)
    }
}
