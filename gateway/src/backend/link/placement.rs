//! The table from which a gateway chooses a source for each shard: the nodes that store the shard, best first.
//!
//! Invariant: a stale table is harmless, because a node without the replica refuses to be a source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use logstore::id::{NodeId, ShardId};
use sequencer::cluster::ClusterMap;
use sequencer::{Sequencer, ShardTable};

use super::convert::MalformedMessage;
use super::proto;
use super::shard_table::{decode_table, encode_splits};
use crate::backend::local::about::NodeMetadata;

/// The shards, and the nodes that can deliver each one's records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Placement {
    table: Arc<ShardTable>,
    /// The nodes of each shard that the table has issued, indexed by shard id.
    nodes: Vec<Vec<NodeId>>,
    /// The replicas that are moving away, or whose node is out of service.
    leaving: BTreeSet<(ShardId, NodeId)>,
    /// The zones of the nodes that have one.
    zones: BTreeMap<NodeId, String>,
}

pub(super) fn is_planned_voter(map: &ClusterMap, shard: ShardId, node: NodeId) -> bool {
    map.voters_of(shard).iter().any(|voter| voter.node() == node)
}

/// Whether a node's replica is being moved elsewhere, or the node is out of service.
fn is_leaving(map: &ClusterMap, shard: ShardId, node: NodeId) -> bool {
    !is_planned_voter(map, shard, node) || map.node(node).is_none_or(|record| record.state.is_out_of_service())
}

fn zones_of_nodes(sequencer: &Sequencer) -> BTreeMap<NodeId, String> {
    let placed = sequencer.cluster_map().filter(|map| map.replica_count().is_some());
    let zone_of = |node| {
        placed.as_ref().map_or_else(|| NodeMetadata::of(node, sequencer).zone, |map| map.zone_of(node).to_owned())
    };
    sequencer.nodes().iter().map(|peer| (peer.node, zone_of(peer.node))).filter(|(_, zone)| !zone.is_empty()).collect()
}

impl Placement {
    pub(crate) fn without_nodes(table: Arc<ShardTable>) -> Placement {
        let nodes = vec![Vec::new(); table.issued().into()];
        Placement { table, nodes, leaving: BTreeSet::new(), zones: BTreeMap::new() }
    }

    /// Builds the table as this node knows it. Replicas that are leaving come last. Among the others, that on the node
    /// `own` comes first, because it needs no network, then those in its zone, and then the preferred leader, which
    /// applies entries first.
    pub(crate) fn of(sequencer: &Sequencer, own: Option<NodeId>) -> Placement {
        let (map, table) = (sequencer.cluster_map(), sequencer.shard_table());
        let mut placement = Placement { zones: zones_of_nodes(sequencer), ..Placement::without_nodes(table.clone()) };
        for handle in table.live().filter_map(|shard| sequencer.handle(shard)) {
            let (shard, mut nodes) = (handle.id(), handle.nodes().to_vec());
            // The map may not list this node's replica yet.
            nodes.extend(own.filter(|own| handle.local().is_some() && !nodes.contains(own)));
            let leaves = |node: &&NodeId| map.as_deref().is_some_and(|map| is_leaving(map, shard, **node));
            placement.leaving.extend(nodes.iter().filter(leaves).map(|node| (shard, *node)));
            nodes.sort_by_key(|&node| (placement.leaving.contains(&(shard, node)), Some(node) != own));
            placement.nodes[usize::from(shard.0)] = nodes;
        }
        let zone = own.and_then(|own| placement.zones.get(&own)).cloned().unwrap_or_default();
        placement.preferring_zone(&zone)
    }

    /// Puts the replicas in `zone` first, unless they are leaving. Traffic between zones is slower, and often billed.
    pub(crate) fn preferring_zone(mut self, zone: &str) -> Placement {
        for (nodes, shard) in self.nodes.iter_mut().zip((0..).map(ShardId)) {
            nodes.sort_by_key(|node| {
                self.zones.get(node).is_none_or(|its| its != zone) || self.leaving.contains(&(shard, *node))
            });
        }
        self
    }

    /// Puts `node` first for each live shard.
    pub(crate) fn preferring(&self, node: NodeId) -> Placement {
        let mut placement = self.clone();
        for shard in self.table.live() {
            let nodes = &mut placement.nodes[usize::from(shard.0)];
            nodes.retain(|other| *other != node);
            nodes.insert(0, node);
        }
        placement
    }

    /// Adopts `table` if it is newer. The new shards have no nodes.
    pub(crate) fn with_splits_of(&self, table: Arc<ShardTable>) -> Placement {
        let mut placement = self.clone();
        if table.epoch() > self.table.epoch() {
            placement.nodes.resize(table.issued().into(), Vec::new());
            placement.table = table;
        }
        placement
    }

    pub(crate) fn table(&self) -> &Arc<ShardTable> {
        &self.table
    }

    pub(crate) fn has_every_shard_on(&self, node: NodeId) -> bool {
        self.table.live().all(|shard| self.nodes_of(shard).contains(&node))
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
        let encode = |(nodes, shard): (&Vec<NodeId>, ShardId)| proto::ShardNodes {
            nodes: nodes.iter().map(|node| node.0).collect(),
            leaving: nodes.iter().filter(|node| self.leaving.contains(&(shard, **node))).map(|node| node.0).collect(),
        };
        proto::Placement {
            shards: self.nodes.iter().zip((0..).map(ShardId)).map(encode).collect(),
            splits: encode_splits(&self.table),
            zones: self.zones.iter().map(|(node, zone)| proto::NodeZone { node: node.0, zone: zone.clone() }).collect(),
        }
    }

    pub(super) fn decode(sent: proto::Placement) -> Result<Placement, MalformedMessage> {
        let zones = sent.zones.into_iter().map(|one| (NodeId(one.node), one.zone)).collect();
        let mut placement =
            Placement { zones, ..Placement::without_nodes(decode_table(sent.shards.len(), &sent.splits)?) };
        for (row, shard) in sent.shards.into_iter().zip((0..u16::MAX).map(ShardId)) {
            placement.nodes[usize::from(shard.0)] = row.nodes.into_iter().map(NodeId).collect();
            placement.leaving.extend(row.leaving.into_iter().map(|node| (shard, NodeId(node))));
        }
        Ok(placement)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decoded_table_keeps_the_order_of_each_shards_nodes() {
        let sent = Placement {
            nodes: vec![vec![NodeId(3), NodeId(1)], vec![NodeId(2)]],
            ..Placement::without_nodes(ShardTable::even(2).into())
        };
        let placement = Placement::decode(sent.encode()).unwrap();
        assert_eq!(placement.nodes_of(ShardId(0)), [NodeId(3), NodeId(1)]);
        assert_eq!(placement.nodes_of(ShardId(1)), [NodeId(2)]);
        assert!(placement.nodes_of(ShardId(2)).is_empty());
    }

    #[test]
    fn a_retired_shard_needs_no_node_and_an_older_table_does_not_bring_it_back() {
        let (even, node) = (Arc::new(ShardTable::even(2)), NodeId(1));
        let split = Arc::new(even.after_split(ShardId(0)).unwrap());
        let placement = Placement::without_nodes(even.clone()).with_splits_of(split).preferring(node);
        assert_eq!(placement.nodes, [vec![], vec![node], vec![node], vec![node]]);
        assert!(placement.has_every_shard_on(node));
        assert_eq!(placement.with_splits_of(even), placement);
        assert_eq!(Placement::decode(placement.encode()).unwrap(), placement);
    }

    #[test]
    fn a_gateway_prefers_the_replica_in_its_zone_unless_that_is_leaving() {
        let sent = Placement {
            table: ShardTable::even(2).into(),
            nodes: vec![[1, 2, 3].map(NodeId).to_vec(); 2],
            leaving: [(ShardId(1), NodeId(3))].into(),
            zones: [(NodeId(1), "a".into()), (NodeId(3), "c".into())].into(),
        };
        let seen_from = |zone| Placement::decode(sent.encode()).unwrap().preferring_zone(zone);
        assert_eq!(seen_from("c").nodes, [[3, 1, 2].map(NodeId), [1, 2, 3].map(NodeId)]);
        assert_eq!(seen_from(""), sent);
        assert_eq!(seen_from("elsewhere"), sent);
    }
}
