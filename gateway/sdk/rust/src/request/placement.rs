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
        }
    }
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

    /// Returns what each node holds and leads, and what has yet to move.
    pub async fn placement(&self) -> Result<ShardPlacement, Error> {
        let placement = self.call::<proto::ShardPlacement>(Operation::GetPlacement, &proto::GetPlacement {}).await;
        placement.map(ShardPlacement::from)
    }
}
