//! The commands of the meta shard, which holds the cluster map.

use logstore::id::ShardId;

use crate::codec::layouts;
use crate::row::{ClusterMap, MapUpdate, Placement, PlanUpdate, SplitQueue};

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
    /// Like `Write`, for a map with zones or a replica count, which `Write` does not store. It is also refused if a
    /// shard's plan that it replaces has changed in the meantime.
    Update(MapUpdate),
    /// Replaces one shard's plan, as a compare-and-swap on the plan's revision. The map's version stays the same.
    UpdatePlan(PlanUpdate),
    /// Like `Update`, which keeps the stored splits, but also replaces those.
    #[doc(hidden)]
    UpdateWithSplits { update: MapUpdate, splits: SplitQueue },
}

impl MapStep {
    /// The command that stores the map `after`, in place of one with the placement `before`.
    #[doc(hidden)]
    pub fn storing(before: &Placement, after: ClusterMap) -> MapStep {
        if after.placement.is_empty() {
            MapStep::Write(after)
        } else if after.placement.splits != before.splits {
            MapStep::UpdateWithSplits {
                splits: after.placement.splits.clone(),
                update: MapUpdate::between(before, after),
            }
        } else {
            MapStep::Update(MapUpdate::between(before, after))
        }
    }
}

layouts! {
    MapStep;
    since FIFTH {
        150 => MapStep::Write(map);
        151 => MapStep::Reached { shard, plan };
    }
    since SIXTH {
        152 => MapStep::Update(update);
        153 => MapStep::UpdatePlan(update);
    }
    since NINTH {
        154 => MapStep::UpdateWithSplits { update, splits };
    }
}
