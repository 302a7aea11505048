//! Measures the load of this node's replicas, and collects the measurements of all nodes.
//!
//! Invariant: load is never written to a log. A node that restarts measures from the beginning, and the replica with the
//! most samples speaks for its shard.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use logstore::id::{NodeId, ShardId};

use super::Membership;
use super::requests::HEALTH_TIMEOUT;
use crate::cluster::{ClusterLoad, ClusterMap, ReplicaLoad, ReplicaRole};
use crate::runtime::{self, Instant};
use crate::shard::Shard;

/// Interval between samples of the number of messages that each shard has stored.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// The number of samples, five minutes' worth, beyond which older ones fade from a shard's average.
const SAMPLES_MAX: u8 = 30;

/// The moving average of each local replica's message rate.
pub(super) type LoadMeters = BTreeMap<ShardId, RateMeter>;

/// The moving average of the rate at which a counter rises.
#[derive(Clone, Copy, Debug)]
pub(super) struct RateMeter {
    count: u64,
    sampled_at: Instant,
    per_second: f64,
    samples: u8,
}

impl RateMeter {
    fn starting_at(count: u64, now: Instant) -> RateMeter {
        RateMeter { count, sampled_at: now, per_second: 0.0, samples: 0 }
    }

    fn with_sample(self, count: u64, now: Instant) -> RateMeter {
        let rate = count.saturating_sub(self.count) as f64 / (now - self.sampled_at).as_secs_f64().max(0.001);
        let samples = (self.samples + 1).min(SAMPLES_MAX);
        let per_second = self.per_second + (rate - self.per_second) / f64::from(samples);
        RateMeter { count, sampled_at: now, per_second, samples }
    }
}

impl Membership {
    /// Answers the other nodes' requests for this node's load, for as long as `self` exists.
    pub(super) fn answer_load_requests(self: &Arc<Self>) {
        let membership = Arc::downgrade(self);
        self.maintenance.set_load_source(Box::new(move || Some(membership.upgrade()?.own_load())));
    }

    /// Samples the load of the local replicas. A replica that is catching up applies old messages, and is left out. Runs
    /// forever.
    pub(super) async fn sample_load(&self) {
        loop {
            let map = self.wait_for_cluster_map(|_| true).await;
            let serves = |shard: &&Arc<Shard>| {
                let role = shard.group.as_ref().and_then(|group| map.role_of(shard.id(), group.replica()));
                shard.is_current() && role.is_some_and(ReplicaRole::is_serving)
            };
            let (earlier, now) = (self.load_meters.lock().clone(), Instant::runtime_now());
            let sample = |shard: &Arc<Shard>| {
                let stored = shard.read(|state, _| state.stored());
                let meter = earlier.get(&shard.id()).map(|meter| meter.with_sample(stored, now));
                (shard.id(), meter.unwrap_or_else(|| RateMeter::starting_at(stored, now)))
            };
            let meters = self.open_shards().iter().filter(serves).map(sample).collect();
            *self.load_meters.lock() = meters;
            runtime::sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Asks every node of the cluster for the load of its replicas. Nodes that do not answer are left out.
    pub(super) async fn measure_load(&self, map: &ClusterMap) -> ClusterLoad {
        let ask = |node: NodeId| async move {
            if node == self.node() {
                return Some((node, self.own_load()));
            }
            Some((node, runtime::within(HEALTH_TIMEOUT, self.maintenance.load_of(node)).await??))
        };
        let reports = join_all(map.nodes().iter().map(|record| ask(record.node))).await;
        let mut load = ClusterLoad::default();
        reports.into_iter().flatten().for_each(|(node, report)| load.add(node, report));
        load
    }

    fn own_load(&self) -> Vec<(ShardId, ReplicaLoad)> {
        let meters = self.load_meters.lock().clone();
        let load_of = |shard: &Arc<Shard>| {
            let meter = meters.get(&shard.id());
            let (messages_per_second, samples) = meter.map_or((0, 0), |meter| (meter.per_second as u32, meter.samples));
            let leader_term = shard.group.as_ref().and_then(|group| group.current_term_if_leader());
            (shard.id(), ReplicaLoad { messages_per_second, samples, leader_term })
        };
        self.open_shards().iter().map(load_of).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_a_plain_average_at_first_and_then_forgets_old_samples() {
        let at = |seconds: u64| Instant::from_duration_since_start(Duration::from_secs(seconds));
        let busy = RateMeter::starting_at(500, at(0)).with_sample(1_500, at(10)).with_sample(4_500, at(20));
        assert_eq!((busy.per_second as u32, busy.samples), (200, 2));
        let idle = (3..200).fold(busy, |meter, sample| meter.with_sample(4_500, at(sample * 10)));
        assert_eq!((idle.per_second as u32, idle.samples), (0, SAMPLES_MAX));
    }
}
