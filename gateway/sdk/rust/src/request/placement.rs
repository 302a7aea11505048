//! Cluster administration: which nodes hold and lead the shards.

use skein_ids::{NodeId, ShardId};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::{Connection, Error};

/// A change to the placement of a cluster's shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlacementAction {
    /// Places each shard on this many nodes, in distinct zones.
    SetReplicas(u32),
    /// Evens out replicas and leaders by their measured load.
    Rebalance,
    /// Moves one replica of a shard.
    Move {
        /// The shard.
        shard: ShardId,
        /// The node that gives up its replica.
        from: NodeId,
        /// The node that gets a replica.
        to: NodeId,
    },
    /// Takes back the moves that have not finished.
    CancelMoves,
}

/// A change to the number of a cluster's shards.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SplitAction {
    /// Splits each of these shards in two, unless it is being split or has been.
    Shards(Vec<ShardId>),
    /// Splits shards until there are this many, or by default as many as the nodes need, and then rebalances. A cluster
    /// that has no replica count gets a count of 3.
    Grow(Option<u16>),
    /// Cancels the split of this shard, or all splits that can still be cancelled.
    Cancel(Option<ShardId>),
}

/// The progress of one shard's split.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardSplit {
    /// The shard.
    pub shard: ShardId,
    /// The two shards that replace it. They change if an earlier split is cancelled.
    pub children: Vec<ShardId>,
    /// One of "queued", "copying", "switching", "finishing", "cancelling" and "done".
    pub stage: String,
    /// The number of replicas that have copied their data for the children.
    pub replicas_ready: u32,
    /// The number of the shard's replicas.
    pub replicas: u32,
    /// The obstacle that holds up the split, and the command that ends the wait.
    pub waiting_for: Option<String>,
}

impl ShardSplit {
    /// Whether the split has finished.
    pub fn is_done(&self) -> bool {
        self.stage == "done"
    }
}

/// Where a cluster's shards are, and how far they are from where they should be.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardPlacement {
    /// The number of nodes that hold each shard. `None` if every node holds every shard.
    pub replicas: Option<u32>,
    /// The number of data shards.
    pub shards: u32,
    /// The number of shards that have replicas to add or to drop.
    pub shards_moving: u32,
    /// The number of replicas that have yet to be copied.
    pub replicas_to_copy: u32,
    /// The number of shards that are not led by the node that should lead them.
    pub leaders_to_move: u32,
    /// The nodes, in order of node id.
    pub nodes: Vec<NodeShare>,
    /// The version of the cluster map that this report is based on.
    pub map_version: u64,
    /// The obstacle that holds up the moves, and the command that ends the wait.
    pub waiting_for: Option<String>,
    /// The shards that have not been split.
    pub live_shards: Vec<ShardId>,
    /// Every split, finished or not, in order.
    pub splits: Vec<ShardSplit>,
    /// Whether a rebalance follows the splits, and has not started yet.
    pub is_rebalance_pending: bool,
    /// Advice if the nodes have outgrown the shards. Only in the reply to [`PlacementAction::Rebalance`].
    pub notice: Option<String>,
}

impl ShardPlacement {
    /// The splits that have not finished, in the order in which they will.
    pub fn unfinished_splits(&self) -> impl Iterator<Item = &ShardSplit> {
        self.splits.iter().filter(|split| !split.is_done())
    }

    /// Whether no shard has yet to split or to move.
    pub fn is_settled(&self) -> bool {
        self.shards_moving == 0 && !self.is_rebalance_pending && self.unfinished_splits().next().is_none()
    }
}

/// One node's share of the shards.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeShare {
    /// The node.
    pub node: NodeId,
    /// The node's zone. Empty if it has none.
    pub zone: String,
    /// The node's state as in [`NodeChange`](crate::NodeChange), or "silent" if its replicas are rebuilt elsewhere.
    pub state: String,
    /// The number of shards that the node serves.
    pub replicas: u32,
    /// The number of shards that the node will serve once all moves have ended.
    pub planned_replicas: u32,
    /// The number of shards that the node leads.
    pub leaders: u32,
    /// The number of shards that the node will lead once all moves have ended.
    pub planned_leaders: u32,
    /// The measured load of the node's planned replicas.
    pub messages_per_second: u64,
}

impl From<proto::ShardPlacement> for ShardPlacement {
    fn from(placement: proto::ShardPlacement) -> ShardPlacement {
        ShardPlacement {
            replicas: (placement.replicas != 0).then_some(placement.replicas),
            shards: placement.shards,
            shards_moving: placement.shards_moving,
            replicas_to_copy: placement.replicas_to_copy,
            leaders_to_move: placement.leaders_to_move,
            nodes: placement.nodes.into_iter().map(NodeShare::from).collect(),
            map_version: placement.map_version,
            waiting_for: Some(placement.waiting_for).filter(|text| !text.is_empty()),
            live_shards: shard_ids(placement.live_shards),
            splits: placement.splits.into_iter().map(ShardSplit::from).collect(),
            is_rebalance_pending: placement.rebalance_pending,
            notice: Some(placement.notice).filter(|text| !text.is_empty()),
        }
    }
}

impl From<proto::ShardSplit> for ShardSplit {
    fn from(split: proto::ShardSplit) -> ShardSplit {
        ShardSplit {
            shard: ShardId(split.shard as u16),
            children: shard_ids(split.children),
            stage: split.stage,
            replicas_ready: split.replicas_ready,
            replicas: split.replicas,
            waiting_for: Some(split.waiting_for).filter(|text| !text.is_empty()),
        }
    }
}

fn shard_ids(numbers: Vec<u32>) -> Vec<ShardId> {
    numbers.into_iter().map(|number| ShardId(number as u16)).collect()
}

impl From<proto::NodeShare> for NodeShare {
    fn from(share: proto::NodeShare) -> NodeShare {
        NodeShare {
            node: NodeId(share.node),
            zone: share.zone,
            state: share.state,
            replicas: share.replicas,
            planned_replicas: share.planned_replicas,
            leaders: share.leaders,
            planned_leaders: share.planned_leaders,
            messages_per_second: share.messages_per_second,
        }
    }
}

impl Connection {
    /// Starts a change of the placement, without waiting for it to finish. With `dry_run`, only returns its plan.
    pub async fn change_placement(&self, action: PlacementAction, dry_run: bool) -> Result<ShardPlacement, Error> {
        let placement: proto::ShardPlacement = match action {
            PlacementAction::SetReplicas(replicas) => {
                self.call(Operation::SetReplicas, &proto::SetReplicas { replicas, dry_run }).await?
            }
            PlacementAction::Rebalance => self.call(Operation::Rebalance, &proto::Rebalance { dry_run }).await?,
            PlacementAction::CancelMoves => {
                self.call(Operation::MoveReplica, &proto::MoveReplica { dry_run, cancel: true, ..Default::default() })
                    .await?
            }
            PlacementAction::Move { shard, from, to } => {
                let body = proto::MoveReplica { shard: shard.0.into(), from: from.0, to: to.0, dry_run, cancel: false };
                self.call(Operation::MoveReplica, &body).await?
            }
        };
        Ok(placement.into())
    }

    /// Starts or cancels splits, without waiting for them to finish. With `dry_run`, only returns the plan.
    pub async fn split_shards(&self, action: SplitAction, dry_run: bool) -> Result<ShardPlacement, Error> {
        let mut body = proto::SplitShards { dry_run, ..Default::default() };
        let numbers = |shards: &[ShardId]| shards.iter().map(|shard| u32::from(shard.0)).collect();
        match action {
            SplitAction::Shards(shards) => body.shards = numbers(&shards),
            SplitAction::Grow(count) => (body.grow, body.grow_to) = (true, count.map_or(0, u32::from)),
            SplitAction::Cancel(shard) => (body.cancel, body.shards) = (true, numbers(shard.as_slice())),
        }
        self.call::<proto::ShardPlacement>(Operation::SplitShards, &body).await.map(ShardPlacement::from)
    }

    /// Returns what each node holds and leads, and what has yet to move.
    pub async fn placement(&self) -> Result<ShardPlacement, Error> {
        let placement = self.call::<proto::ShardPlacement>(Operation::GetPlacement, &proto::GetPlacement {}).await;
        placement.map(ShardPlacement::from)
    }
}
