//! Results of a torture run.

use std::collections::BTreeMap;

use serde::Serialize;

use super::Args;
use super::check::{Report, ShardFaultRecovery};
use super::history::{History, Op};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::{Format, print_speeds};
use crate::harness::disk_syncs::{self, SyncBucket};
use crate::load::latency::Latency;

/// The results, as `-o json` prints them.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    /// `pass`, or `fail`.
    pub verdict: &'static str,
    /// The random seed, which reproduces the fault plan.
    pub seed: u64,
    /// Number of nodes.
    pub nodes: u16,
    /// Number of standalone gateways.
    pub gateways: u16,
    /// Replicas of each shard.
    pub replicas: u16,
    /// Number of shards.
    pub shards: u16,
    /// Duration of the load.
    pub seconds: f64,
    /// Number of faults by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Number of faults that hit a node while it was the leader of a shard.
    pub led: u64,
    /// The number of faults that were injected into a Raft leader, by kind of fault.
    pub led_by_fault: BTreeMap<&'static str, u64>,
    /// Messages and membership changes sent.
    pub sends: u64,
    /// Sends acknowledged as durable.
    pub acked: u64,
    /// Sends refused permanently.
    pub refused: u64,
    /// Number of sends that were neither acknowledged nor refused.
    pub unknown: u64,
    /// Records delivered to clients.
    pub deliveries: u64,
    /// The number of records that clients received in `deliver` frames, counted before the client library drops
    /// duplicates.
    pub pushes: u64,
    /// The number of events recorded in the test run's history.
    pub events: u64,
    /// Number of guarantee violations that the checker found.
    pub findings: u64,
    /// Number of violations, by the name of the check that found them.
    pub findings_by_point: BTreeMap<&'static str, u64>,
    /// Descriptions of some of the violations that the checker found.
    pub examples: Vec<String>,
    /// Recovery time of each shard that the affected node led: from the fault to the first durable ack of a message
    /// sent after it.
    pub recovery_ms: RecoveryMs,
    /// Recovery times by kind of fault.
    pub recovery_ms_by_fault: BTreeMap<&'static str, RecoveryMs>,
    /// The time that the cluster took to recover from each fault, in whole milliseconds. All values are kept, because
    /// percentiles cannot be combined across runs.
    pub recoveries_ms: BTreeMap<&'static str, Vec<u64>>,
    /// For each fault, by kind: the longest time from an ack to its delivery to any device, in whole milliseconds.
    pub silences_ms: BTreeMap<&'static str, Vec<u64>>,
    /// Histogram of journal fsync durations on all nodes. A slow fsync lengthens a recovery.
    pub syncs: Vec<SyncBucket>,
    /// For the files and each feature of `--with`, the number of its answers that were checked.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub feature_checks: BTreeMap<&'static str, u64>,
    /// Sends whose outcome is unknown because their client restarted.
    pub gone: u64,
    /// Share of sends that were durable within 2 s, excluding refused and abandoned ones.
    pub durable_within_2s: f64,
}

/// Percentiles of recovery time, in milliseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct RecoveryMs {
    /// Number of recoveries.
    pub count: u64,
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The maximum.
    pub max: f64,
}

impl RecoveryMs {
    fn of<'a>(recoveries: impl Iterator<Item = &'a ShardFaultRecovery>) -> RecoveryMs {
        let (mut latency, mut count) = (Latency::new(), 0);
        for recovery in recoveries {
            latency.record(recovery.took_ns);
            count += 1;
        }
        let p = latency.percentiles();
        RecoveryMs { count, p50: p.p50, p99: p.p99, max: p.max }
    }

    fn to_text(self) -> String {
        let RecoveryMs { count, p50, p99, max } = self;
        format!("p50 {p50:.0} ms, p99 {p99:.0} ms, max {max:.0} ms over {count} recoveries")
    }
}

fn silences_by_kind(history: &History, report: &Report) -> BTreeMap<&'static str, Vec<u64>> {
    let mut by_kind = BTreeMap::<_, Vec<u64>>::new();
    for (fault, silent_ns) in history.faults.iter().zip(&report.silences_ns) {
        by_kind.entry(fault.kind.name()).or_default().push(silent_ns / 1_000_000);
    }
    by_kind
}

impl Summary {
    /// Computes the results from a run's history and the checker's report.
    pub fn of(args: &Args, seed: u64, history: &History, report: Report, syncs: Vec<SyncBucket>) -> Summary {
        let (mut faults, mut led_by_fault) = (BTreeMap::<_, u64>::new(), BTreeMap::<_, u64>::new());
        for fault in &history.faults {
            *faults.entry(fault.kind.name()).or_default() += 1;
            *led_by_fault.entry(fault.kind.name()).or_default() += u64::from(!fault.shards.is_empty());
        }
        let kind_of = |recovery: &&ShardFaultRecovery| history.faults[recovery.fault].kind.name();
        let of_kind = |kind| RecoveryMs::of(report.recoveries.iter().filter(|recovery| kind_of(recovery) == kind));
        let mut recoveries_ms: BTreeMap<_, Vec<u64>> = BTreeMap::new();
        report.recoveries.iter().for_each(|recovery| {
            recoveries_ms.entry(kind_of(&recovery)).or_default().push(recovery.took_ns / 1_000_000);
        });
        let recovery_ms_by_fault = faults.keys().map(|&kind| (kind, of_kind(kind))).collect();
        let delivers = history.events.iter().filter(|event| matches!(event.op, Op::Deliver(_)));
        Summary {
            verdict: if report.findings.total() == 0 { "pass" } else { "fail" },
            seed,
            nodes: args.nodes,
            gateways: args.gateways,
            replicas: args.replicas.map_or(args.nodes, u16::from),
            shards: history.shards,
            seconds: args.duration.as_secs_f64(),
            faults,
            led: led_by_fault.values().sum(),
            led_by_fault,
            sends: report.tally.sends,
            acked: report.tally.acked,
            refused: report.tally.refused,
            unknown: report.tally.unknown(),
            deliveries: delivers.count() as u64,
            pushes: history.events.iter().filter(|event| matches!(event.op, Op::Push { .. })).count() as u64,
            events: history.events.len() as u64,
            findings: report.findings.total(),
            findings_by_point: report.findings.counts_by_check().collect(),
            examples: report.findings.stored_findings().iter().map(ToString::to_string).collect(),
            recovery_ms: RecoveryMs::of(report.recoveries.iter()),
            recovery_ms_by_fault,
            recoveries_ms,
            silences_ms: silences_by_kind(history, &report),
            syncs,
            feature_checks: BTreeMap::new(),
            gone: report.tally.gone,
            durable_within_2s: report.tally.share_in_time(),
        }
    }

    /// Prints the results to stdout.
    pub fn print(&self, format: Format) -> Outcome {
        print_speeds(self, &self.table_rows(), format)
    }

    /// Returns an error if the checker found any violation.
    pub fn verdict(&self) -> Outcome {
        if self.findings == 0 {
            return Ok(());
        }
        let points: Vec<String> =
            self.findings_by_point.iter().map(|(point, count)| format!("{point} {count}")).collect();
        Err(Failure::Mismatch(format!("{} findings with seed {}: {}", self.findings, self.seed, points.join(", "))))
    }

    fn table_rows(&self) -> Vec<(&'static str, String)> {
        let faults: Vec<String> = self.faults.iter().map(|(kind, count)| format!("{count} x {kind}")).collect();
        let mut rows = vec![
            ("verdict", self.verdict.to_owned()),
            (
                "run",
                format!(
                    "seed {}, {} nodes, {} standalone gateways, {:.0} s",
                    self.seed, self.nodes, self.gateways, self.seconds
                ),
            ),
            (
                "faults",
                match faults.is_empty() {
                    true => "none".to_owned(),
                    false => format!("{}; {} of these faults hit a leader", faults.join(", "), self.led),
                },
            ),
            (
                "sends",
                format!(
                    "{}: {} durable, {} refused, {} unknown ({} because the client restarted)",
                    self.sends, self.acked, self.refused, self.unknown, self.gone
                ),
            ),
            (
                "durable in 2 s",
                format!("{:.3} % of the sends that were not refused or abandoned", self.durable_within_2s * 100.0),
            ),
            ("deliveries", self.deliveries.to_string()),
            ("recovery", format!("{}, one per fault and affected shard", self.recovery_ms.to_text())),
        ];
        rows.extend(self.recovery_ms_by_fault.iter().map(|(kind, ms)| ("", format!("{kind}: {}", ms.to_text()))));
        for (kind, silences) in &self.silences_ms {
            let longest = silences.iter().max().unwrap_or(&0);
            rows.push(("silence", format!("{kind}: at most {longest} ms from an ack to its delivery")));
        }
        rows.push(("syncs", disk_syncs::to_text(&self.syncs)));
        rows.extend(self.feature_checks.iter().map(|(feature, count)| (*feature, format!("{count} checks"))));
        rows.push(("findings", self.findings.to_string()));
        rows.extend(self.examples.iter().map(|words| ("", words.clone())));
        rows
    }
}
