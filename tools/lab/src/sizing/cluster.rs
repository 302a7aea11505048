//! Chooses the smallest cluster that carries a workload, and finds its limits. No I/O.

use gateway::config::Config;
use sequencer::cluster::PLACED_NODES_MAX;
use serde::Serialize;

use super::Machines;
use super::demand::{Demand, Need};
use super::fit::Role;

/// Maximum number of shards. A message id has 12 bits for its shard.
const SHARDS_MAX: usize = 4096;
/// Replicas that a node needs so that moving one of them changes its load by no more than a tenth.
const REPLICAS_PER_NODE_MIN: usize = 10;
/// The load of the busiest process relative to the mean. Placement tolerates this much imbalance.
const IMBALANCE: f64 = 1.1;
/// The most gateways that a plan proposes. It only bounds the search.
const GATEWAYS_MAX: usize = 100_000;

/// The size of a cluster, and how much of each resource it uses.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterPlan {
    /// Whether the cluster carries the load within the allowed utilization.
    pub fits: bool,
    /// Number of nodes: a multiple of the replica count, so that all zones are equal.
    pub nodes: usize,
    /// Number of standalone gateways.
    pub gateways: usize,
    /// Number of shards.
    pub shards: usize,
    /// The use of each resource.
    pub resources: Vec<Usage>,
    /// The resource that this cluster runs out of first as the load grows.
    pub first_limit: Limit,
    /// The limit of Skein that ends growth by adding machines.
    pub growth_limit: Limit,
    /// The sizes through which a small cluster grows to this one.
    pub steps: Vec<GrowthStep>,
}

/// One size on the way from the smallest cluster to the planned one.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct GrowthStep {
    /// Number of nodes.
    pub nodes: usize,
    /// Number of shards: those of a new cluster, doubled as often as needed.
    pub shards: usize,
    /// The peak rate that this size carries within the allowed utilization, if the connected users are in proportion.
    pub messages_per_second: f64,
}

/// A resource that can limit a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    /// CPU cores of a node.
    NodeCpu,
    /// Bytes of memory of a node.
    NodeMemory,
    /// Bytes of disk of a node.
    NodeDiskSpace,
    /// Bytes per second written by a node.
    NodeDiskWrites,
    /// Bits per second sent or received by a node.
    NodeNetwork,
    /// CPU cores of a gateway.
    GatewayCpu,
    /// Bytes of memory of a gateway.
    GatewayMemory,
    /// Bits per second sent or received by a gateway.
    GatewayNetwork,
    /// Client connections of a gateway.
    GatewayConnections,
    /// Messages per second of a shard.
    ShardRate,
    /// The number of nodes in a cluster.
    NodeCount,
    /// The number of shards in a cluster.
    ShardCount,
}

/// The use of one resource by the busiest node, gateway or shard.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Usage {
    /// The resource, which determines the unit.
    pub resource: Resource,
    /// The amount in use at the peak load.
    pub used: f64,
    /// The amount that is available.
    pub capacity: f64,
    /// The part of `used` that does not grow with the load.
    #[serde(skip)]
    fixed: f64,
}

/// A resource, and the load at which it runs out.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Limit {
    /// The resource.
    pub resource: Resource,
    /// The peak message rate, if the connected users grow in proportion.
    pub messages_per_second: f64,
}

/// Returns the smallest cluster in which no resource is used beyond `machines.utilization`. If there is none, returns
/// the largest cluster that Skein supports.
pub fn plan(demand: &Demand<'_>, machines: &Machines) -> ClusterPlan {
    let (rate, replicas) = (demand.workload.rate(), usize::from(demand.workload.replicas));
    let fit = |usages: &[Usage]| usages.iter().all(|usage| usage.share() <= machines.utilization);
    let nodes_max = PLACED_NODES_MAX / replicas * replicas;
    let mut node_counts = (replicas..=nodes_max).step_by(replicas);
    let nodes = node_counts.find(|&nodes| fit(&node_usages(demand, machines, nodes))).unwrap_or(nodes_max);
    // A second gateway takes over the clients of the first if that fails.
    let gateways = (2..GATEWAYS_MAX).find(|&gateways| fit(&gateway_usages(demand, machines, nodes, gateways)));
    let gateways = gateways.unwrap_or(GATEWAYS_MAX);
    let mut shard_counts = (0..SHARDS_MAX.ilog2()).map(|exponent| 1usize << exponent);
    let is_enough =
        |&shards: &usize| shards * replicas >= nodes * REPLICAS_PER_NODE_MIN && fit(&[shard_usage(demand, shards)]);
    let shards = shard_counts.find(is_enough).unwrap_or(SHARDS_MAX);

    let mut resources = node_usages(demand, machines, nodes).to_vec();
    resources.extend(gateway_usages(demand, machines, nodes, gateways));
    resources.push(shard_usage(demand, shards));
    let first_limit = lowest_limit(&resources, rate);
    let growth_limit = growth_limit(demand, machines, nodes_max);
    let steps = growth_steps(demand, machines, nodes);
    ClusterPlan { fits: fit(&resources), nodes, gateways, shards, resources, first_limit, growth_limit, steps }
}

/// Returns the sizes through which a new cluster grows to `planned_nodes`, if it doubles its nodes at each step.
fn growth_steps(demand: &Demand<'_>, machines: &Machines, planned_nodes: usize) -> Vec<GrowthStep> {
    let (rate, replicas) = (demand.workload.rate(), usize::from(demand.workload.replicas));
    let allowed = |usage: Usage| Usage { capacity: usage.capacity * machines.utilization, ..usage };
    let rate_of_shards = |shards| allowed(shard_usage(demand, shards)).limit(rate).messages_per_second;
    let mut config = Config::dev();
    config.process.workers = machines.node_cores;
    let founders = usize::from(config.shards_for_new_cluster(demand.workload.replicas.into()));
    // Each split adds one shard, and uses up two ids.
    let (mut shards, shards_max) = (founders, founders + (SHARDS_MAX - founders) / 2);
    let step = |nodes: usize| {
        let of_nodes = lowest_limit(&node_usages(demand, machines, nodes).map(allowed), rate).messages_per_second;
        let is_too_few =
            |shards| shards * replicas < nodes * REPLICAS_PER_NODE_MIN || rate_of_shards(shards) < of_nodes;
        while nodes > replicas && is_too_few(shards) && 2 * shards <= shards_max {
            shards *= 2;
        }
        GrowthStep { nodes, shards, messages_per_second: of_nodes.min(rate_of_shards(shards)) }
    };
    let double = |&nodes: &usize| (nodes < planned_nodes).then(|| planned_nodes.min(2 * nodes));
    std::iter::successors(Some(replicas), double).map(step).collect()
}

/// Returns the lower of the loads that exhaust the largest number of nodes and the largest number of shards.
fn growth_limit(demand: &Demand<'_>, machines: &Machines, nodes_max: usize) -> Limit {
    let rate = demand.workload.rate();
    let of_nodes = lowest_limit(&node_usages(demand, machines, nodes_max), rate);
    let of_shards = shard_usage(demand, SHARDS_MAX).limit(rate);
    match of_nodes.messages_per_second < of_shards.messages_per_second {
        true => Limit { resource: Resource::NodeCount, ..of_nodes },
        false => Limit { resource: Resource::ShardCount, ..of_shards },
    }
}

fn lowest_limit(usages: &[Usage], rate: f64) -> Limit {
    let limits = usages.iter().map(|usage| usage.limit(rate));
    limits.min_by(|a, b| a.messages_per_second.total_cmp(&b.messages_per_second)).expect("every role has resources")
}

fn node_usages(demand: &Demand<'_>, machines: &Machines, nodes: usize) -> [Usage; 5] {
    let usage = |resource, need, capacity| Usage::of_busiest(resource, need, nodes, capacity);
    [
        usage(Resource::NodeCpu, demand.cpu(Role::Node, nodes), f64::from(machines.node_cores)),
        usage(Resource::NodeMemory, demand.memory(Role::Node), machines.node_memory as f64),
        usage(Resource::NodeDiskSpace, demand.disk_space(), machines.node_disk as f64),
        usage(Resource::NodeDiskWrites, demand.disk_writes(nodes), machines.node_disk_writes as f64),
        usage(Resource::NodeNetwork, demand.network(Role::Node, nodes), machines.network_gbits * 1e9),
    ]
}

fn gateway_usages(demand: &Demand<'_>, machines: &Machines, nodes: usize, gateways: usize) -> [Usage; 4] {
    let usage = |resource, need, capacity| Usage::of_busiest(resource, need, gateways, capacity);
    let connections = Need { shared: demand.workload.online() + demand.workload.viewers(), each: 0.0 };
    [
        usage(Resource::GatewayCpu, demand.cpu(Role::Gateway, nodes), f64::from(machines.gateway_cores)),
        usage(Resource::GatewayMemory, demand.memory(Role::Gateway), machines.gateway_memory as f64),
        usage(Resource::GatewayNetwork, demand.network(Role::Gateway, nodes), machines.network_gbits * 1e9),
        usage(Resource::GatewayConnections, connections, f64::from(machines.gateway_connections)),
    ]
}

fn shard_usage(demand: &Demand<'_>, shards: usize) -> Usage {
    // One shard orders all messages of the room.
    let need = Need { shared: demand.workload.rate(), each: demand.workload.room_rate() };
    Usage::of_busiest(Resource::ShardRate, need, shards, demand.shard_capacity())
}

impl Usage {
    /// Returns the use by the busiest of the `count` nodes, gateways or shards that share `need`.
    fn of_busiest(resource: Resource, need: Need, count: usize, capacity: f64) -> Usage {
        Usage { resource, used: need.each + IMBALANCE * need.shared / count as f64, capacity, fixed: need.each }
    }

    /// Returns the fraction of the capacity that is in use.
    pub fn share(&self) -> f64 {
        self.used / self.capacity
    }

    /// Returns the load at which the resource runs out. `rate` is the message rate that causes the present use.
    fn limit(&self, rate: f64) -> Limit {
        let growth = (self.capacity - self.fixed).max(0.0) / (self.used - self.fixed).max(f64::MIN_POSITIVE);
        Limit { resource: self.resource, messages_per_second: rate * growth }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::sizing::Args;
    use crate::sizing::fit::CostModel;
    use crate::sizing::fit::tests::cluster;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        args: Args,
    }

    /// Plans with these flags, and with invented costs of 20 µs and 20 bytes per message at any size.
    fn plan_with(flags: &str) -> ClusterPlan {
        let Args { workload, machines, .. } = Command::parse_from(format!("plan {flags}").split(' ')).args;
        let clusters = [cluster(3, 20, 0), cluster(6, 20, 0)];
        let model = CostModel::fit(&clusters).unwrap();
        let replica_ratio = f64::from(workload.replicas) / 3.0;
        plan(&Demand { workload: &workload, model, replica_ratio, measured_message_bytes: 200.0, batch: 64 }, &machines)
    }

    #[test]
    fn a_small_load_gets_one_node_for_each_replica() {
        for (flags, nodes) in [("--replicas 3", 3), ("--replicas 5", 5)] {
            let plan = plan_with(&format!("--messages-per-second 100 --online 1000 {flags}"));
            assert_eq!((plan.fits, plan.nodes, plan.gateways, plan.shards), (true, nodes, 2, 16));
        }
    }

    #[test]
    fn history_determines_the_number_of_nodes_if_disks_are_small() {
        // 100,000/s × 272 B × 0.34 × 3 replicas × 864,000 s are 23.97 TB. With a tenth more on the busiest node, and
        // 0.5 TB usable on each, that takes 52.7 nodes.
        let plan = plan_with(
            "--messages-per-second 100000 --online 0 --average-load 1 --retention-days 10 --node-disk 1TB \
             --utilization 0.5",
        );
        assert_eq!((plan.fits, plan.nodes, plan.shards), (true, 54, 256));
        assert_eq!(plan.first_limit.resource, Resource::NodeDiskSpace);
        assert!((plan.first_limit.messages_per_second - 204_800.0).abs() < 100.0, "{:?}", plan.first_limit);
    }

    #[test]
    fn the_scarcest_resource_is_named_as_the_first_limit() {
        for (flags, resource) in [
            ("--online 0 --node-cores 1", Resource::NodeCpu),
            ("--online 0 --node-memory 4GiB", Resource::NodeMemory),
            ("--online 0 --node-disk-writes 2MB", Resource::NodeDiskWrites),
            ("--online 1000000 --gateway-connections 1000", Resource::GatewayConnections),
        ] {
            let plan = plan_with(&format!("--messages-per-second 1000000 --retention-days 1 {flags}"));
            assert_eq!((plan.fits, plan.first_limit.resource), (true, resource), "{flags}: {plan:?}");
        }
    }

    #[test]
    fn a_room_needs_gateways_for_the_records_that_are_not_skipped_and_no_more_nodes() {
        // A million viewers × 20/s × 272 B are 43.5 Gbit/s. With a tenth more on the busiest gateway, and 6 Gbit/s
        // usable on each, that takes 7.98 gateways. At the limit of 50 records a second it takes 19.9.
        for (rate, gateways) in [(20, 8), (50, 20), (1000, 20)] {
            let plan = plan_with(&format!("--room-viewers 1000000 --room-rate {rate} --network-gbits 10"));
            assert_eq!((plan.fits, plan.nodes, plan.gateways), (true, 3, gateways));
            assert_eq!(plan.first_limit.resource, Resource::GatewayNetwork);
        }
    }

    #[test]
    fn a_load_beyond_the_largest_cluster_does_not_fit() {
        let plan = plan_with("--messages-per-second 1000000 --online 0 --node-disk 1GB");
        assert_eq!((plan.fits, plan.growth_limit.resource), (false, Resource::NodeCount));
        assert!(plan.nodes <= PLACED_NODES_MAX && plan.growth_limit.messages_per_second < 1e6);

        let huge = "--node-cores 60000 --node-memory 100TiB --node-disk 100000TB --node-disk-writes 1TB";
        let plan = plan_with(&format!("--messages-per-second 200000000 --online 0 --network-gbits 10000 {huge}"));
        assert_eq!((plan.fits, plan.shards, plan.growth_limit.resource), (false, SHARDS_MAX, Resource::ShardCount));
    }
}
