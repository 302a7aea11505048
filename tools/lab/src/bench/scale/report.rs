//! Compares the work of the clusters with the bounds that must hold and with the targets. No I/O.

use serde::Serialize;

use crate::bench::report::{MeasurementTarget, Printable};
use crate::bench::verdict::Verdict;
use crate::sizing::fit::{CostModel, Prediction};
use crate::sizing::measurements::{ClusterWork, Counter, Measurements, ProcessWork};

/// Bound: the busiest node does at most this multiple of an even share, which is `replicas / nodes` of the messages.
const BUSIEST_SHARE_MAX: f64 = 1.2;
/// Bound: the peer bytes for one message grow by at most this factor from the second largest cluster to the largest.
const PEER_BYTES_GROWTH_MAX: f64 = 1.25;
/// Target: the CPU time for one message grows by at most this factor from the smallest cluster to the largest.
const CPU_GROWTH_MAX: f64 = 1.5;
/// Target for the relative error of the costs that `skein plan` predicts.
const PREDICTION_ERROR_MAX: f64 = 0.15;

const APPLIED: Counter = |work| work.messages_applied;
const JOURNALED: Counter = |work| work.journal_entry_bytes;
const PEER_BYTES: Counter = |work| work.peer_bytes_sent;
const PEER_MESSAGES: Counter = |work| work.peer_messages_sent;
const CPU: Counter = |work| work.cpu_microseconds;

/// The results of `skein bench scale`.
#[derive(Debug, Serialize)]
pub struct ScaleReport {
    #[serde(flatten)]
    measured: Measurements,
    #[serde(flatten)]
    verdict: Verdict,
    predictions: Vec<Prediction>,
    /// Limits on counted work, which do not depend on the machine's speed.
    bounds: Vec<MeasurementTarget>,
    gates: Vec<MeasurementTarget>,
}

impl ScaleReport {
    /// Evaluates the measurements.
    pub fn new(measured: Measurements, verdict: Verdict) -> ScaleReport {
        let clusters = &measured.clusters;
        let predictions = CostModel::fit(clusters).map(|model| model.compare_with(clusters)).unwrap_or_default();
        let (bounds, gates) = (bounds(clusters, measured.replicas), targets(clusters, &predictions));
        ScaleReport { measured, verdict, predictions, bounds, gates }
    }

    /// Returns the first bound that does not hold.
    pub fn broken_bound(&self) -> Option<&MeasurementTarget> {
        self.bounds.iter().find(|bound| !bound.met)
    }
}

fn bounds(clusters: &[ClusterWork], replicas: u8) -> Vec<MeasurementTarget> {
    let Some(smallest) = clusters.first() else { return Vec::new() };
    let worst_share = |counter: Counter| {
        // The cost of one copy of a message is taken from the smallest cluster. A cluster's own total would hide it
        // if every node stored too much.
        let per_copy = smallest.total(counter) / smallest.total(APPLIED);
        let share = |cluster: &ClusterWork| {
            let even = per_copy * cluster.messages as f64 * f64::from(replicas) / cluster.nodes.len() as f64;
            cluster.busiest_node(counter) / even
        };
        clusters.iter().map(share).fold(f64::NAN, f64::max)
    };
    let mut bounds = vec![
        MeasurementTarget::at_most(
            "messages applied by the busiest node, over an even share",
            worst_share(APPLIED),
            BUSIEST_SHARE_MAX,
        ),
        MeasurementTarget::at_most(
            "entry bytes journaled by the busiest node, over an even share",
            worst_share(JOURNALED),
            BUSIEST_SHARE_MAX,
        ),
    ];
    // The smallest cluster is left out, because its nodes may have every shard and so fetch no deliveries.
    if let [_, .., second_largest, largest] = clusters {
        bounds.push(MeasurementTarget::at_most(
            "peer bytes per message in the largest cluster, over the second largest",
            largest.per_message(PEER_BYTES) / second_largest.per_message(PEER_BYTES),
            PEER_BYTES_GROWTH_MAX,
        ));
    }
    bounds
}

fn targets(clusters: &[ClusterWork], predictions: &[Prediction]) -> Vec<MeasurementTarget> {
    let mut targets = Vec::new();
    if let [smallest, .., largest] = clusters {
        targets.push(MeasurementTarget::at_most(
            "CPU time per message in the largest cluster, over the smallest",
            largest.per_message(CPU) / smallest.per_message(CPU),
            CPU_GROWTH_MAX,
        ));
    }
    if let Some(error) = predictions.iter().map(|prediction| prediction.error.abs()).reduce(f64::max) {
        targets.push(MeasurementTarget::at_most("largest relative error of a prediction", error, PREDICTION_ERROR_MAX));
    }
    targets
}

impl Printable for ScaleReport {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let mut rows: Vec<_> = self.measured.clusters.iter().flat_map(cluster_rows).collect();
        rows.push(("checked", self.verdict.to_text()));
        rows.extend(self.predictions.iter().map(|prediction| ("prediction", prediction.to_text())));
        rows.extend(self.bounds.iter().map(|bound| ("bound", bound.to_text())));
        rows
    }

    fn gates(&self) -> &[MeasurementTarget] {
        &self.gates
    }

    fn faults(&self) -> u64 {
        self.verdict.faults()
    }
}

fn cluster_rows(cluster: &ClusterWork) -> Vec<(&'static str, String)> {
    let ClusterWork { messages, seconds, nodes, gateways, .. } = cluster;
    let mut rows = vec![
        ("cluster", format!("{} nodes, {messages} messages in {seconds:.1} s", nodes.len())),
        (
            "columns",
            " id  shards    applied  journal bytes    peer bytes  peer messages   CPU s  memory MiB".to_owned(),
        ),
    ];
    rows.extend(nodes.iter().zip(1..).map(|(node, id)| ("node", process_row(id, node))));
    rows.extend(gateways.iter().zip(1..).map(|(gateway, id)| ("gateway", process_row(id, gateway))));
    let [copies, journaled, bytes, sent, cpu] =
        [APPLIED, JOURNALED, PEER_BYTES, PEER_MESSAGES, CPU].map(|counter| cluster.per_message(counter));
    let text = format!(
        "{copies:.2} copies, {journaled:.0} journal bytes, {bytes:.0} peer bytes, {sent:.2} peer messages, {cpu:.1} µs \
         of CPU"
    );
    rows.push(("per message", text));
    rows
}

fn process_row(id: usize, process: &ProcessWork) -> String {
    let [applied, journaled, bytes, sent, cpu] =
        [APPLIED, JOURNALED, PEER_BYTES, PEER_MESSAGES, CPU].map(|counter| counter(&process.load));
    let (shards, cpu, memory) = (process.shards, cpu as f64 / 1e6, process.resident_bytes >> 20);
    format!("{id:>3} {shards:>7} {applied:>10} {journaled:>14} {bytes:>13} {sent:>14} {cpu:>7.2} {memory:>11}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sizing::measurements::Work;

    /// A cluster in which each of 900 messages is stored by `copies` nodes, and sent to all but one of them.
    fn cluster(nodes: u64, copies: u64) -> ClusterWork {
        let messages_applied = 900 * copies / nodes;
        let (journal_entry_bytes, peer_bytes_sent) = (messages_applied * 272, 900 * 272 * (copies - 1) / nodes);
        let load = Work { messages_applied, journal_entry_bytes, peer_bytes_sent, ..Work::default() };
        let nodes = vec![ProcessWork { load, ..ProcessWork::default() }; nodes as usize];
        ClusterWork { messages: 900, seconds: 1.0, idle_seconds: 1.0, nodes, gateways: Vec::new() }
    }

    fn bounds_met(clusters: &[ClusterWork]) -> Vec<bool> {
        bounds(clusters, 3).iter().map(|bound| bound.met).collect()
    }

    #[test]
    fn three_replicas_meet_every_bound_and_a_replica_on_every_node_meets_none() {
        assert_eq!(bounds_met(&[3, 6, 9].map(|nodes| cluster(nodes, 3))), [true; 3]);
        assert_eq!(bounds_met(&[3, 6, 9].map(|nodes| cluster(nodes, nodes))), [false; 3]);
    }

    #[test]
    fn one_node_that_journals_too_much_breaks_the_bound() {
        let mut clusters = [3, 6, 9].map(|nodes| cluster(nodes, 3));
        clusters[1].nodes[4].load.journal_entry_bytes += 100 * 272;
        assert_eq!(bounds_met(&clusters), [true, false, true]);
    }

    #[test]
    fn counters_that_never_moved_meet_no_bound() {
        let mut clusters = [3, 6, 9].map(|nodes| cluster(nodes, 3));
        clusters.iter_mut().for_each(|cluster| cluster.nodes.fill(ProcessWork::default()));
        assert_eq!(bounds_met(&clusters), [false; 3]);
    }
}
