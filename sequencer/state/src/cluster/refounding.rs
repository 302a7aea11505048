//! The placement of a cluster that is founded again from the replicas that have survived.

use logstore::id::NodeId;

use super::balancer::{Availability, Balancer, Candidate, WeightedShard};
use super::founding::FoundingPlacement;
use super::load::IDLE_SHARD_WEIGHT;

impl FoundingPlacement {
    /// Chooses each shard's voters, with the preferred leader first. `shards` has each shard's size in bytes and the
    /// founders that hold it. The first of those stays a voter, and the others do as far as there is room for them.
    #[doc(hidden)]
    pub fn voters_keeping(&self, shards: Vec<(u64, Vec<NodeId>)>) -> Vec<Vec<NodeId>> {
        let founders =
            self.zones.iter().map(|(node, zone)| Candidate { node: *node, zone, availability: Availability::Open });
        let weighted = |(bytes, holders): (u64, Vec<NodeId>)| WeightedShard {
            weight: IDLE_SHARD_WEIGHT + (bytes >> 20),
            target: self.in_distinct_zones(&holders),
            holders,
        };
        let mut balancer = Balancer::new(&founders.collect::<Vec<_>>(), shards.into_iter().map(weighted).collect());
        balancer.repair(usize::from(self.replicas));
        balancer.even_out_leaders(true);
        balancer.targets()
    }

    fn in_distinct_zones(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let mut kept: Vec<&(NodeId, String)> = Vec::new();
        for founder in nodes.iter().filter_map(|node| self.zones.iter().find(|(founder, _)| founder == node)) {
            if !kept.iter().any(|(node, zone)| *node == founder.0 || (!zone.is_empty() && *zone == founder.1)) {
                kept.push(founder);
            }
        }
        kept.iter().map(|(node, _)| *node).take(usize::from(self.replicas)).collect()
    }
}
