//! The part of a shard's own row that records splits. It exists from format level 9 on.

use std::hash::{Hash, Hasher};

use logstore::id::{NodeId, ShardId};

use crate::codec::layout;

/// The splits that a shard's log has recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitState {
    /// The retired shards of the cluster, in the order in which they were split.
    pub(crate) parents: Vec<ShardId>,
    /// The splits of this shard with a number up to this one are cancelled.
    pub(crate) cancelled_upto: u64,
    /// The nodes on which this shard's children start. Empty until it is retired.
    pub(crate) child_nodes: Vec<NodeId>,
    /// How many of the cluster's first splits the place index has caught up with.
    pub(crate) indexed: u16,
}

layout!(SplitState { parents, cancelled_upto, child_nodes, indexed });

/// The default adds nothing to the hash, so that earlier releases compute the same state digest.
impl Hash for SplitState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if *self != SplitState::default() {
            (&self.parents, self.cancelled_upto, &self.child_nodes, self.indexed).hash(hasher);
        }
    }
}
