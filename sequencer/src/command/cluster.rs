//! The commands of the meta shard, which holds the cluster map.

use logstore::id::ShardId;

use crate::codec::layouts;
use crate::row::ClusterMap;

/// A change to the cluster map. Only the meta shard accepts it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MapStep {
    /// Replaces the cluster map, as a compare-and-swap: the write is refused unless the new map's version directly
    /// follows the stored version. If the replica placement plan has the same number as before, the write keeps the
    /// stored list of shards whose membership does not match that plan yet.
    Write(ClusterMap),
    /// Reports that a shard's committed Raft membership matches the replica placement plan with the given number. The
    /// report is ignored if that plan has been superseded.
    Reached {
        /// The shard.
        shard: ShardId,
        /// The plan's number.
        plan: u64,
    },
}

layouts! {
    MapStep;
    since FIFTH {
        150 => MapStep::Write(map);
        151 => MapStep::Reached { shard, plan };
    }
}
