//! Decides which clusters build the place index, which lists the shards on which each user has a conversation.

use super::Sequencer;

/// The most shards with which a cluster does without the place index, if every node has every shard. Up to this number,
/// each shard has its own Bloom filter of members on every node, which makes subscribing to all shards cheap.
const SHARDS_WITHOUT_INDEX_MAX: usize = 64;

impl Sequencer {
    /// Whether the cluster builds the place index. The index can be read only once it is complete, which
    /// [`StateView::indexed_shards`](crate::state::StateView::indexed_shards) reports.
    pub fn uses_place_index(&self) -> bool {
        self.handles().len() > SHARDS_WITHOUT_INDEX_MAX || self.replica_count().is_some()
    }
}
