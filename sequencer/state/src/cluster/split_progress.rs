//! A summary of the splits for operators: how far each has come, and what it waits for.

use logstore::id::{NodeId, ShardId};

use super::{ClusterHealth, ClusterMap, PlannedSplit, SplitStage, obstacle};

/// The past and the planned splits of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitReport {
    /// The shards that have not been split.
    pub live: Vec<ShardId>,
    /// The splits that have ended, in order.
    pub finished: Vec<SplitProgress>,
    /// The other splits, in order.
    pub unfinished: Vec<SplitProgress>,
    /// Whether a rebalance follows the splits.
    pub is_rebalance_pending: bool,
}

/// The progress of one split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitProgress {
    /// The shard.
    pub parent: ShardId,
    /// The shards that replace it.
    pub children: [ShardId; 2],
    /// The name of the stage.
    pub stage: &'static str,
    /// The nodes that have to copy the parent. Empty if it does not exist yet, or no longer.
    pub nodes: Vec<NodeId>,
    /// The number of replicas that have copied the parent.
    pub prepared: usize,
    /// The obstacle that holds up the split, and the command that ends the wait.
    pub obstacle: Option<String>,
}

impl SplitReport {
    /// Summarizes the splits of `map`.
    pub fn of(map: &ClusterMap, health: &ClusterHealth) -> SplitReport {
        let (table, queue) = (map.planned_shard_table(), map.splits());
        let done = |&parent: &ShardId| {
            let children = table.children(parent)?;
            Some(SplitProgress { parent, children, stage: "done", nodes: Vec::new(), prepared: 0, obstacle: None })
        };
        let mut finished: Vec<_> = table.splits().iter().filter_map(done).collect();
        let mut unfinished = finished.split_off(finished.len() - queue.waiting.len());
        for (position, (progress, split)) in unfinished.iter_mut().zip(&queue.waiting).enumerate() {
            progress.stage = stage_name(split, position == 0);
            progress.nodes = match split.stage {
                SplitStage::Copying => map.placement.target(split.parent).to_vec(),
                _ => split.prepared.iter().map(|replica| replica.node()).collect(),
            };
            progress.prepared = split.prepared.iter().filter(|id| progress.nodes.contains(&id.node())).count();
            progress.obstacle = (position == 0).then(|| obstacle::of_split(map, split, health)).flatten();
        }
        let live = map.shard_table().live().collect();
        SplitReport { live, finished, unfinished, is_rebalance_pending: queue.rebalance_after }
    }
}

fn stage_name(split: &PlannedSplit, is_first: bool) -> &'static str {
    match split.stage {
        SplitStage::Copying if is_first => "copying",
        SplitStage::Copying => "queued",
        SplitStage::Retiring => "switching",
        SplitStage::Cancelling => "cancelling",
        SplitStage::Finishing => "finishing",
    }
}
