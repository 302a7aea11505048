//! The reasons for refusing a membership change.

use logstore::id::{NodeId, ShardId};

use super::{Change, NodeState, ZONE_BYTES_MAX};

/// Why a membership change was refused. Except after [`ChangeRefused::Unavailable`], nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeRefused {
    /// The node is standalone, or in read-only recovery mode.
    #[error("this node does not run as part of a cluster")]
    NotACluster,
    /// The cluster's format level (the version of its stored formats) is too low for this change.
    #[error("membership changes need format level 5: run `skein cluster upgrade`")]
    NeedsUpgrade,
    /// The meta shard has no leader. The change may or may not have been recorded, and is safe to repeat.
    #[error("the cluster map is unavailable: check that a majority of the nodes is up, and try again")]
    Unavailable,
    /// The cluster has never had a node with this id.
    #[error("the cluster has no node {0}")]
    UnknownNode(NodeId),
    /// The node has left the cluster.
    #[error("node {0} has been removed from the cluster")]
    Removed(NodeId),
    /// Another membership change is in progress.
    #[error("{0} is in progress: wait for it to finish, or cancel it")]
    Conflict(Change),
    /// The node has not finished joining.
    #[error("node {0} is still joining: wait until it has caught up, or remove it")]
    StillJoining(NodeId),
    /// The node cannot leave, because no other node has all of the cluster's data.
    #[error("node {0} is the last node that has all of the cluster's data")]
    LastNode(NodeId),
    /// No other voter could become leader of the shards that the node leads.
    #[error(
        "no other voter can take over the leaderships of node {0}: that needs a voter that answers, is not drained and \
         has free disk space"
    )]
    NoOtherLeader(NodeId),
    /// Too few voters respond to form a quorum, in either the old or the new set of voters.
    #[error("the change needs a majority of nodes {}, but there is no answer from {}", list(.voters), list(.silent))]
    WouldLoseQuorum {
        /// The set of voters that lacks a majority.
        voters: Vec<NodeId>,
        /// The voters that do not respond, in the set of voters that would lack a quorum.
        silent: Vec<NodeId>,
    },
    /// The replacement node is drained or being removed.
    #[error("node {node} cannot take over, because it is {}", .state.name())]
    TargetOutOfService {
        /// The node that is to replace the removed node.
        node: NodeId,
        /// Its state.
        state: NodeState,
    },
    /// The node that is to replace the removed node has no free disk space.
    #[error("node {0} cannot take over, because its disk is full or it has no file descriptor left")]
    TargetFull(NodeId),
    /// The replacement node does not answer.
    #[error("node {0} cannot take over, because it does not answer")]
    TargetSilent(NodeId),
    /// The node is not being drained, removed or replaced.
    #[error("node {0} is not drained, and is not being removed or replaced: there is nothing to cancel")]
    NothingToCancel(NodeId),
    /// The removal can no longer be cancelled, because the node's replicas are already being removed from their shards.
    #[error("the removal of node {0} can no longer be cancelled, because its replicas are being retired")]
    TooLateToCancel(NodeId),
    /// The cluster's format level is too low for a replica count.
    #[error("placing shards on some of the nodes needs format level 6: run `skein cluster upgrade`")]
    PlacementNeedsUpgrade,
    /// The cluster's format level is too low for a split.
    #[error("splitting shards needs format level 9: run `skein cluster upgrade`")]
    SplitNeedsUpgrade,
    /// The replica count is not one of [`REPLICA_COUNTS`](super::REPLICA_COUNTS).
    #[error("a shard can have 3 or 5 replicas (or 1, for development), not {0}")]
    BadReplicaCount(u32),
    /// The cluster would have fewer nodes than each shard has replicas.
    #[error("{replicas} replicas of each shard need at least {replicas} nodes, but the cluster would have {nodes}")]
    TooFewNodes {
        /// The replica count.
        replicas: u8,
        /// The number of nodes that could hold replicas.
        nodes: usize,
    },
    /// The cluster would have fewer zones than each shard has replicas.
    #[error(
        "{replicas} replicas of each shard need nodes in at least {replicas} zones (cluster.zone), but the cluster would \
         have {zones}"
    )]
    TooFewZones {
        /// The replica count.
        replicas: u8,
        /// The number of zones. A node without a zone counts as a zone of its own.
        zones: usize,
    },
    /// The name of the node's zone is too long.
    #[error("the zone of node {0} (cluster.zone) is longer than {ZONE_BYTES_MAX} bytes")]
    ZoneTooLong(NodeId),
    /// The replica count can change only while every node answers.
    #[error("node {0} does not answer: start it or remove it, and try again")]
    NodeDown(NodeId),
    /// The shards have not finished an earlier change of their members.
    #[error("the shards are still changing their members: wait for that to finish, and try again")]
    MembersChanging,
    /// Replicas cannot be moved, because every node holds every shard.
    #[error("every node holds every shard: first run `skein cluster set-replicas`")]
    NoReplicaCount,
    /// The cluster has no data shard with this id.
    #[error("the cluster has no shard {0}")]
    UnknownShard(ShardId),
    /// The shard is retired.
    #[error("shard {0} has already been split")]
    AlreadySplit(ShardId),
    /// No split of the shard is planned.
    #[error("shard {0} is not being split: there is nothing to cancel")]
    NotSplitting(ShardId),
    /// The shard is as small as a shard can be.
    #[error("shard {0} cannot be split, because it has only one hash bucket")]
    SingleBucket(ShardId),
    /// The splits would need a shard id that does not fit into a message id.
    #[error("the cluster would use more than 4096 shard ids: `skein backup restore --shards` numbers the shards anew")]
    NoShardIdsLeft,
    /// The replica that is to be moved does not exist.
    #[error("shard {shard} is not placed on node {node}")]
    NoReplicaOnNode {
        /// The shard.
        shard: ShardId,
        /// The node.
        node: NodeId,
    },
    /// The node, or another node of its zone, already has a replica of the shard.
    #[error("node {node} cannot take shard {shard}, because its zone already has a replica of it, on node {holder}")]
    ZoneOccupied {
        /// The shard.
        shard: ShardId,
        /// The node that is to take the shard.
        node: NodeId,
        /// The node of that zone that has a replica.
        holder: NodeId,
    },
}

fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
