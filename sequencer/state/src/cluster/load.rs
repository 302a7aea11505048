//! The measured load of the shards, by which they are placed.

use std::collections::BTreeMap;

use logstore::id::{NodeId, ShardId};

/// The weight of a shard without traffic, in messages per second. It stands for the shard's files, memory and
/// heartbeats, and makes a quiet cluster even out the number of replicas.
pub(super) const IDLE_SHARD_WEIGHT: u64 = 100;

/// One replica's report of its shard's load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct ReplicaLoad {
    /// The recent average of the messages that the shard stores.
    pub messages_per_second: u32,
    /// The number of samples in that average.
    pub samples: u8,
    /// The replica's Raft term, if it leads the shard.
    pub leader_term: Option<u64>,
}

/// The reports of all nodes that have answered.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct ClusterLoad {
    /// For each shard, the report with the most samples.
    rates: BTreeMap<ShardId, ReplicaLoad>,
    /// For each shard, the highest term that has a leader, and that leader.
    leaders: BTreeMap<ShardId, (u64, NodeId)>,
}

impl ClusterLoad {
    /// Adds the report of one node.
    pub fn add(&mut self, node: NodeId, report: impl IntoIterator<Item = (ShardId, ReplicaLoad)>) {
        for (shard, load) in report {
            if self.rates.get(&shard).is_none_or(|known| known.samples < load.samples) {
                self.rates.insert(shard, load);
            }
            if let Some(term) = load.leader_term
                && self.leaders.get(&shard).is_none_or(|(known, _)| *known < term)
            {
                self.leaders.insert(shard, (term, node));
            }
        }
    }

    pub(super) fn messages_per_second(&self, shard: ShardId) -> u64 {
        self.rates.get(&shard).map_or(0, |load| load.messages_per_second.into())
    }

    /// A shard's share of the load of each node that holds it.
    pub(super) fn weight(&self, shard: ShardId) -> u64 {
        IDLE_SHARD_WEIGHT + self.messages_per_second(shard)
    }

    pub(super) fn leader(&self, shard: ShardId) -> Option<NodeId> {
        self.leaders.get(&shard).map(|(_, leader)| *leader)
    }
}
