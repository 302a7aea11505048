//! Predicts the work of a cluster of any size from the work of two measured ones.
//!
//! ```text
//! work per second = messages per second × (a - b / nodes) + processes × (c + d × nodes)
//! ```
//!
//! The first term is the cost of messages. It grows towards a limit, because the chance that a message's next step is
//! on the same node falls as `1 / nodes`. The second term is the idle cost, such as heartbeats to every other node.
//!
//! Invariant: neither cost is predicted to be lower than in the larger of the two measured clusters.

use serde::Serialize;

use super::measurements::{ClusterWork, Counter, ProcessWork};

/// The costs whose prediction is compared with a measurement.
const COMPARED_COSTS: [(&str, Counter); 4] = [
    ("CPU microseconds", |work| work.cpu_microseconds),
    ("journal entry bytes", |work| work.journal_entry_bytes),
    ("peer bytes", |work| work.peer_bytes_sent),
    ("peer messages", |work| work.peer_messages_sent),
];

/// The two measured clusters from which all predictions are made.
#[derive(Clone, Copy, Debug)]
pub struct CostModel<'a>([&'a ClusterWork; 2]);

/// The two kinds of process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// A node, which stores replicas.
    Node,
    /// A standalone gateway, which holds client connections.
    Gateway,
}

/// One predicted cost of all processes of one role.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// The cost of one message, summed over the processes.
    pub per_message: f64,
    /// The cost of one second without messages, for each process.
    pub idle_per_second: f64,
}

/// A predicted cost of one message beside its measured value.
#[derive(Clone, Debug, Serialize)]
pub struct Prediction {
    /// The size of the cluster that was measured, but not used for the fit.
    pub nodes: usize,
    /// The name of the cost.
    pub cost: &'static str,
    /// The model's value, including idle work.
    pub predicted: f64,
    /// The measured value, including idle work.
    pub measured: f64,
    /// `predicted / measured - 1`.
    pub error: f64,
}

impl<'a> CostModel<'a> {
    /// Fits the model to the first two clusters. Returns `None` unless both carried messages and the second is larger.
    pub fn fit(clusters: &'a [ClusterWork]) -> Option<CostModel<'a>> {
        let [small, large, ..] = clusters else { return None };
        let is_usable = |cluster: &ClusterWork| {
            cluster.messages > 0 && cluster.seconds > 0.0 && cluster.idle_seconds > 0.0 && !cluster.nodes.is_empty()
        };
        (is_usable(small) && is_usable(large) && small.nodes.len() < large.nodes.len())
            .then_some(CostModel([small, large]))
    }

    /// Returns the sizes of the two clusters that the model is fitted to.
    pub fn fitted_sizes(&self) -> [usize; 2] {
        self.0.map(|cluster| cluster.nodes.len())
    }

    /// Predicts one cost of one role in a cluster of `nodes` nodes.
    pub fn cost(&self, role: Role, counter: Counter, nodes: usize) -> Cost {
        let (sizes, nodes) = (self.fitted_sizes().map(|size| size as f64), nodes as f64);
        let measured = self.0.map(|cluster| measured_cost(cluster, role, counter));
        Cost {
            per_message: extrapolate(sizes.map(f64::recip), measured.map(|cost| cost.per_message), nodes.recip()),
            idle_per_second: extrapolate(sizes, measured.map(|cost| cost.idle_per_second), nodes),
        }
    }

    /// Predicts the costs of each cluster that is larger than the two that the model is fitted to.
    pub fn compare_with(&self, clusters: &[ClusterWork]) -> Vec<Prediction> {
        let [_, largest_fitted] = self.fitted_sizes();
        let larger = clusters.iter().filter(|cluster| cluster.nodes.len() > largest_fitted && cluster.messages > 0);
        larger.flat_map(|cluster| COMPARED_COSTS.map(|(name, counter)| self.compare(cluster, name, counter))).collect()
    }

    fn compare(&self, cluster: &ClusterWork, cost: &'static str, counter: Counter) -> Prediction {
        let nodes = cluster.nodes.len();
        let of_role = |role: Role| {
            let Cost { per_message, idle_per_second } = self.cost(role, counter, nodes);
            let idle = idle_per_second * cluster.seconds * role.processes_in(cluster).len() as f64;
            per_message + idle / cluster.messages as f64
        };
        let (predicted, measured) = (of_role(Role::Node) + of_role(Role::Gateway), cluster.per_message(counter));
        Prediction { nodes, cost, predicted, measured, error: predicted / measured - 1.0 }
    }
}

impl Role {
    fn processes_in(self, cluster: &ClusterWork) -> &[ProcessWork] {
        match self {
            Role::Node => &cluster.nodes,
            Role::Gateway => &cluster.gateways,
        }
    }
}

impl Prediction {
    /// Formats the prediction as text.
    pub fn to_text(&self) -> String {
        let Prediction { nodes, cost, predicted, measured, error } = self;
        let percent = error * 100.0;
        format!(
            "{cost} per message at {nodes} nodes: {predicted:.2} predicted, {measured:.2} measured ({percent:+.1} %)"
        )
    }
}

/// Splits the work of one role in a measured cluster into idle work and the work for messages.
fn measured_cost(cluster: &ClusterWork, role: Role, counter: Counter) -> Cost {
    let processes = role.processes_in(cluster);
    let load: f64 = processes.iter().map(|process| counter(&process.load) as f64).sum();
    let idle = processes.iter().map(|process| counter(&process.idle) as f64).sum::<f64>() / cluster.idle_seconds;
    Cost {
        per_message: (load - idle * cluster.seconds).max(0.0) / cluster.messages as f64,
        idle_per_second: idle / processes.len().max(1) as f64,
    }
}

/// Returns the value at `x` of the line through two points, but no less than the second point's value.
fn extrapolate([x1, x2]: [f64; 2], [y1, y2]: [f64; 2], x: f64) -> f64 {
    (y2 + (y2 - y1) / (x2 - x1) * (x - x2)).max(y2)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::sizing::measurements::Work;

    /// An invented cluster that carries 900,000 messages in 10 s. Every counter of [`Work`] has the given costs.
    pub fn cluster(nodes: u64, per_message: u64, idle_per_second: u64) -> ClusterWork {
        let work = |count| Work {
            messages_applied: count,
            journal_entry_bytes: count,
            peer_bytes_sent: count,
            peer_bytes_received: count,
            peer_messages_sent: count,
            cpu_microseconds: count,
        };
        let load = work(900_000 * per_message / nodes + 10 * idle_per_second);
        let node = ProcessWork { load, idle: work(2 * idle_per_second), ..ProcessWork::default() };
        let nodes = vec![node; nodes as usize];
        ClusterWork { messages: 900_000, seconds: 10.0, idle_seconds: 2.0, nodes, gateways: Vec::new() }
    }

    #[test]
    fn costs_that_follow_the_model_are_predicted_exactly() {
        let clusters = [3, 6, 9].map(|nodes| cluster(nodes, 40 - 18 / nodes, 1000 + 500 * nodes));
        let model = CostModel::fit(&clusters).unwrap();
        let predictions = model.compare_with(&clusters);
        assert_eq!(predictions.len(), COMPARED_COSTS.len());
        assert!(predictions.iter().all(|one| one.nodes == 9 && one.error.abs() < 1e-9), "{predictions:?}");
        let cost = model.cost(Role::Node, |work| work.cpu_microseconds, 180);
        assert!((cost.per_message - 39.9).abs() < 1e-9 && (cost.idle_per_second - 91_000.0).abs() < 1e-6, "{cost:?}");
    }

    #[test]
    fn a_cost_that_grows_with_every_node_shows_as_a_prediction_error() {
        let clusters = [3, 6, 9].map(|nodes| cluster(nodes, 10 * nodes, 0));
        let predictions = CostModel::fit(&clusters).unwrap().compare_with(&clusters);
        assert!(predictions.iter().all(|one| one.error < -0.2), "{predictions:?}");
    }

    #[test]
    fn a_falling_cost_is_not_extrapolated() {
        let clusters = [cluster(3, 50, 900), cluster(6, 40, 600)];
        let cost = CostModel::fit(&clusters).unwrap().cost(Role::Node, |work| work.cpu_microseconds, 100);
        assert_eq!((cost.per_message, cost.idle_per_second), (40.0, 600.0));
    }

    #[test]
    fn the_fit_needs_two_clusters_of_different_sizes_that_carried_messages() {
        assert!(CostModel::fit(&[cluster(3, 1, 1)]).is_none());
        assert!(CostModel::fit(&[cluster(3, 1, 1), cluster(3, 1, 1)]).is_none());
        assert!(CostModel::fit(&[cluster(3, 1, 1), ClusterWork { messages: 0, ..cluster(6, 1, 1) }]).is_none());
    }
}
