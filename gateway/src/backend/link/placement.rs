//! The table from which a gateway chooses a source for each shard: the nodes that store the shard, best first.
//!
//! Invariant: a stale table is harmless, because a node without the replica refuses to be a source.

use std::collections::BTreeSet;

use logstore::id::{NodeId, ShardId};
use sequencer::Sequencer;
use sequencer::cluster::ClusterMap;

use super::proto;

/// The nodes that can deliver each shard's records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Placement {
    /// The nodes of each shard, indexed by shard id.
    nodes: Vec<Vec<NodeId>>,
}

pub(super) fn is_planned_voter(map: &ClusterMap, shard: ShardId, node: NodeId) -> bool {
    map.voters_of(shard).iter().any(|voter| voter.node() == node)
}

/// Whether a node's replica is being moved elsewhere, or the node is out of service.
fn is_leaving(map: &ClusterMap, shard: ShardId, node: NodeId) -> bool {
    !is_planned_voter(map, shard, node) || map.node(node).is_none_or(|record| record.state.is_out_of_service())
}

impl Placement {
    /// Builds the table as this node knows it. Replicas that are leaving come last. Among the others, that on the node
    /// `own` comes first, because it needs no network, and then the preferred leader, which applies entries first.
    pub(crate) fn of(sequencer: &Sequencer, own: Option<NodeId>) -> Placement {
        let map = sequencer.cluster_map();
        let nodes = sequencer.handles().iter().map(|handle| {
            let mut nodes = handle.nodes().to_vec();
            // The map may not list this node's replica yet.
            nodes.extend(own.filter(|own| handle.local().is_some() && !nodes.contains(own)));
            let leaves = |node| map.as_deref().is_some_and(|map| is_leaving(map, handle.id(), node));
            nodes.sort_by_cached_key(|&node| (leaves(node), Some(node) != own));
            nodes
        });
        Placement { nodes: nodes.collect() }
    }

    /// Puts `node` first for each of `shards` shards.
    pub(crate) fn preferring(&self, node: NodeId, shards: usize) -> Placement {
        let others = |shard| self.nodes_of(ShardId(shard)).iter().copied().filter(move |other| *other != node);
        Placement { nodes: (0..).take(shards).map(|shard| [node].into_iter().chain(others(shard)).collect()).collect() }
    }

    pub(crate) fn has_every_shard_on(&self, node: NodeId) -> bool {
        self.nodes.iter().all(|nodes| nodes.contains(&node))
    }

    /// The nodes that can deliver a shard's records, best first.
    pub(crate) fn nodes_of(&self, shard: ShardId) -> &[NodeId] {
        self.nodes.get(usize::from(shard.0)).map(Vec::as_slice).unwrap_or_default()
    }

    /// The nodes that store at least one shard.
    pub(crate) fn all_nodes(&self) -> BTreeSet<NodeId> {
        self.nodes.iter().flatten().copied().collect()
    }

    pub(super) fn encode(&self) -> proto::Placement {
        let encode = |nodes: &Vec<NodeId>| proto::ShardNodes { nodes: nodes.iter().map(|node| node.0).collect() };
        proto::Placement { shards: self.nodes.iter().map(encode).collect() }
    }

    pub(super) fn decode(placement: proto::Placement) -> Placement {
        let nodes = placement.shards.into_iter().map(|shard| shard.nodes.into_iter().map(NodeId).collect());
        Placement { nodes: nodes.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decoded_table_keeps_the_order_of_each_shards_nodes() {
        let sent = Placement { nodes: vec![vec![NodeId(3), NodeId(1)], vec![NodeId(2)]] };
        let placement = Placement::decode(sent.encode());
        assert_eq!(placement.nodes_of(ShardId(0)), [NodeId(3), NodeId(1)]);
        assert_eq!(placement.nodes_of(ShardId(1)), [NodeId(2)]);
        assert!(placement.nodes_of(ShardId(2)).is_empty());
    }
}
