//! The placement of a new cluster, and the conditions that every replica count must meet.
//!
//! Invariant: every founder computes the same placement from the same input, before any cluster map exists. A release
//! that changes the result of [`FoundingPlacement::voters`] therefore needs a new format level.

use std::collections::{BTreeMap, BTreeSet};

use logstore::id::{NodeId, ReplicaId, ShardId};

use super::ChangeRefused;
use super::balancer::{Availability, Balancer, Candidate, WeightedShard};
use super::load::IDLE_SHARD_WEIGHT;
use crate::row::{Placement, ShardPlan, ShardTable};

/// The replica counts that a cluster can have. With 1, the loss of any disk loses data.
pub const REPLICA_COUNTS: [u8; 3] = [1, 3, 5];
/// Maximum length of a zone's name, in bytes. Every node stores the zones of all others.
pub const ZONE_BYTES_MAX: usize = 64;

/// The parameters of a new cluster in which each shard lives on only some of the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FoundingPlacement {
    /// The number of nodes that hold each shard.
    pub replicas: u8,
    /// Every founding node with its zone, in ascending order. A node without a zone has an empty string.
    pub zones: Vec<(NodeId, String)>,
    /// The voters of the shards whose data is already on certain nodes, with the preferred leader first.
    #[doc(hidden)]
    pub chosen: BTreeMap<ShardId, Vec<NodeId>>,
}

impl FoundingPlacement {
    /// Checks that the founding nodes in `zones` can hold `replicas` replicas of each shard in distinct zones.
    pub fn new(replicas: u8, zones: Vec<(NodeId, String)>) -> Result<FoundingPlacement, ChangeRefused> {
        FoundingPlacement::awaiting(replicas, zones, 0)
    }

    /// A placement that another founder has already checked.
    #[doc(hidden)]
    pub fn unchecked(replicas: u8, zones: Vec<(NodeId, String)>) -> FoundingPlacement {
        FoundingPlacement { replicas, zones, chosen: BTreeMap::new() }
    }

    /// Like [`FoundingPlacement::new`], while `missing` more founders have yet to join. Each of them may add a zone.
    pub fn awaiting(
        replicas: u8,
        mut zones: Vec<(NodeId, String)>,
        missing: usize,
    ) -> Result<FoundingPlacement, ChangeRefused> {
        zones.sort();
        if let Some((node, _)) = zones.iter().find(|(_, zone)| zone.len() > ZONE_BYTES_MAX) {
            return Err(ChangeRefused::ZoneTooLong(*node));
        }
        let known = zones.iter().map(|(_, zone)| zone.as_str());
        check_replica_count(replicas, known.chain(std::iter::repeat_n("", missing)))?;
        Ok(FoundingPlacement::unchecked(replicas, zones))
    }

    /// Whether `node` is one of the founders.
    pub fn has(&self, node: NodeId) -> bool {
        self.zones.iter().any(|(founder, _)| *founder == node)
    }

    /// For each of the cluster's `shards`, the nodes on which it is founded, with its preferred leader first.
    pub fn voters(&self, shards: u16) -> Vec<Vec<NodeId>> {
        let founders =
            self.zones.iter().map(|(node, zone)| Candidate { node: *node, zone, availability: Availability::Open });
        let unplaced = |_| WeightedShard { weight: IDLE_SHARD_WEIGHT, target: Vec::new(), holders: Vec::new() };
        let mut balancer = Balancer::new(&founders.collect::<Vec<_>>(), (0..shards).map(unplaced).collect());
        balancer.repair(usize::from(self.replicas));
        balancer.even_out_replicas();
        balancer.even_out_leaders(true);
        balancer.targets()
    }

    /// Like [`FoundingPlacement::voters`], for every shard id of `table`. A retired shard has no voters.
    #[doc(hidden)]
    pub fn voters_by_id(&self, table: &ShardTable) -> Vec<Vec<NodeId>> {
        let mut voters = vec![Vec::new(); table.issued().into()];
        for (shard, balanced) in table.live().zip(self.voters(table.live_count())) {
            voters[usize::from(shard.0)] = self.chosen.get(&shard).cloned().unwrap_or(balanced);
        }
        voters
    }

    /// The placement in the first cluster map.
    pub(super) fn placement(&self, table: &ShardTable) -> Placement {
        let plan = |nodes: &Vec<NodeId>| {
            let voters: Vec<ReplicaId> = nodes.iter().copied().map(ReplicaId::from).collect();
            if voters.is_empty() { ShardPlan::default() } else { ShardPlan::of_members(&voters, &voters, 0) }
        };
        let targets = self.voters_by_id(table);
        Placement {
            replica_count: Some(self.replicas),
            zones: self.zones.iter().filter(|(_, zone)| !zone.is_empty()).cloned().collect(),
            plans: targets.iter().map(plan).collect(),
            targets,
            ..Placement::default()
        }
    }
}

/// Checks that each shard can have `replicas` replicas in distinct zones. `zones` has one item for each node.
pub(super) fn check_replica_count<'a>(replicas: u8, zones: impl Iterator<Item = &'a str>) -> Result<(), ChangeRefused> {
    if !REPLICA_COUNTS.contains(&replicas) {
        return Err(ChangeRefused::BadReplicaCount(replicas.into()));
    }
    let (unnamed, named): (Vec<&str>, Vec<&str>) = zones.partition(|zone| zone.is_empty());
    let (nodes, zones) = (unnamed.len() + named.len(), unnamed.len() + BTreeSet::from_iter(named).len());
    if nodes < usize::from(replicas) {
        return Err(ChangeRefused::TooFewNodes { replicas, nodes });
    }
    if zones < usize::from(replicas) {
        return Err(ChangeRefused::TooFewZones { replicas, zones });
    }
    Ok(())
}
