//! Cluster administration: draining, removing and replacing nodes.

use skein_ids::NodeId;
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::{Connection, Error};

/// A change to a cluster's nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeAction {
    /// Moves the node's leaderships and clients to other nodes. The node keeps its replicas and its vote.
    Drain,
    /// Drains the node, and then takes it out of the cluster for good.
    Remove(NodeMedia),
    /// Removes the node once its replacement has caught up. The replacement is the given node or, with `None`, the next
    /// node that joins.
    Replace(Option<NodeId>, NodeMedia),
    /// Ends the node's drain, removal or replacement.
    Cancel,
}

/// The handling of the media files that a removed node stores in its own directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeMedia {
    /// The change ends only once the media files have their copies on the other nodes.
    Replicate,
    /// The change does not wait, so the media files that have no other copy are lost.
    GiveUp,
}

/// A node's membership state, and the progress of the latest change to it, such as a drain or a removal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeChange {
    /// The node.
    pub node: NodeId,
    /// The node's state in the cluster: "joining", "active", "draining", "drained", "retiring" or "removed".
    pub state: String,
    /// The current stage of the membership change, as text for operators.
    pub stage: String,
    /// Whether this node has no membership change, such as a drain or removal, in progress.
    pub is_finished: bool,
    /// The number of shards whose Raft members match the cluster's current replica placement plan.
    pub shards_done: u32,
    /// The number of shards, including the one that stores the cluster map.
    pub shards: u32,
    /// The nodes that the cluster's current replica plan makes Raft voters.
    pub voters: Vec<NodeId>,
    /// The node's generation number, which increases whenever the node joins with an empty disk.
    pub generation: u32,
    /// The version of the cluster map that this report is based on. Of two reports, the one with the higher version is
    /// newer.
    pub map_version: u64,
    /// The obstacle that holds up the change, and the command that ends the wait.
    pub waiting_for: Option<String>,
    /// The redundancy that the change costs. Only the reply that accepts the change has it.
    pub warning: Option<String>,
}

impl From<proto::NodeChange> for NodeChange {
    fn from(change: proto::NodeChange) -> NodeChange {
        NodeChange {
            node: NodeId(change.node),
            state: change.state,
            stage: change.stage,
            is_finished: change.finished,
            shards_done: change.shards_done,
            shards: change.shards,
            voters: change.voters.into_iter().map(NodeId).collect(),
            generation: change.generation,
            map_version: change.map_version,
            waiting_for: Some(change.waiting_for).filter(|text| !text.is_empty()),
            warning: Some(change.warning).filter(|text| !text.is_empty()),
        }
    }
}

impl Connection {
    /// Starts a membership change for a node, without waiting for it to finish. With `dry_run`, only checks that it
    /// would be accepted.
    pub async fn change_node(&self, node: NodeId, action: NodeAction, dry_run: bool) -> Result<NodeChange, Error> {
        let node = node.0;
        let change: proto::NodeChange = match action {
            NodeAction::Drain => self.call(Operation::DrainNode, &proto::DrainNode { node, dry_run }).await?,
            NodeAction::Remove(media) => {
                let give_up_media = media == NodeMedia::GiveUp;
                self.call(Operation::RemoveNode, &proto::RemoveNode { node, dry_run, give_up_media }).await?
            }
            NodeAction::Replace(with, media) => {
                let (give_up_media, replacement) = (media == NodeMedia::GiveUp, with.map_or(0, |with| with.0));
                let body = proto::ReplaceNode { node, dry_run, give_up_media, replacement };
                self.call(Operation::ReplaceNode, &body).await?
            }
            NodeAction::Cancel => {
                self.call(Operation::CancelNodeChange, &proto::CancelNodeChange { node, dry_run }).await?
            }
        };
        Ok(change.into())
    }

    /// Returns a node's state, and the progress of the latest cluster membership change that concerns it.
    pub async fn node_change(&self, node: NodeId) -> Result<NodeChange, Error> {
        let body = proto::GetNodeChange { node: node.0 };
        self.call::<proto::NodeChange>(Operation::GetNodeChange, &body).await.map(NodeChange::from)
    }
}
