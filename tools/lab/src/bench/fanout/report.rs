//! Results of the fan-out benchmark.

use serde::Serialize;

use super::Args;
use super::round::Round;
use super::stalled::StalledReport;
use crate::bench::crowd::CrowdReport;
use crate::bench::report::{MeasurementTarget, Printable};
use crate::bench::send::plan::Window;
use crate::bench::send::sender::LoadParameters;
use crate::bench::side_load::SideLoadReport;
use crate::bench::verdict::Verdict;
use crate::load::latency::{Latency, Percentiles};

/// Target: the latency until the last group member receives a message is at most this many times the latency of the
/// baseline, a plain loop that writes to each socket.
const TARGET_LATENCY_TO_BASELINE_RATIO: f64 = 2.0;
/// Target for deliveries per server CPU second at the maximum rate.
const TARGET_DELIVERIES_PER_CPU_SECOND: f64 = 500_000.0;
/// Target: the p99 latency of 1:1 messages during the group's load is at most this multiple of their p99 without it.
const TARGET_SIDE_LOAD_P99_RATIO: f64 = 2.0;
/// Target for the server's memory growth in MiB when 10,000 members stop reading: a tenth of the sum of their
/// per-connection queue limits.
const TARGET_STALLED_MEMORY_MIB: f64 = 1024.0;
/// Target: when some members stop reading, the p99 latency of the other members grows by at most this factor. No change
/// is expected; the margin is for machine noise.
const TARGET_STALLED_P99_RATIO: f64 = 1.3;

/// The results of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Connected members.
    pub members: u32,
    /// Requested messages per second, or `None` to send as fast as messages reach every member.
    pub rate: Option<f64>,
    /// Measured duration, excluding warm-up.
    pub seconds: f64,
    /// Number of messages acknowledged as durable, including warm-up.
    pub sent: u64,
    /// Deliveries received and checked, including warm-up.
    pub deliveries: u64,
    /// Deliveries per second during the measured time.
    pub deliveries_per_s: f64,
    /// Deliveries per server CPU second, if the server's process is known.
    pub deliveries_per_server_cpu_s: Option<f64>,
    /// Latency from a message's scheduled send time until the last member received it.
    pub last_member_ms: Percentiles,
    /// Latency from a message's scheduled send time to its arrival, across all members.
    pub receive_ms: Percentiles,
    /// Counts of lost, duplicated, altered and reordered messages. Losses are counted per member.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// Size in bytes of the Raft log entry for one message to this group.
    pub log_bytes: u64,
    /// Size in bytes of the log entry for one message in a group with two members.
    pub log_bytes_of_two: u64,
    /// Baseline latency to the last member, from a plain loop that writes the same bytes to the same number of sockets.
    pub floor_last_member_ms: Percentiles,
    /// The median latency until the last member receives a message, divided by the corresponding median of the baseline
    /// run.
    pub over_floor: f64,
    /// Time that each member took from connecting until they were caught up.
    pub attach_ms: Percentiles,
    /// Results of the 1:1 message load that ran at the same time as the group benchmark.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub beside: Option<SideLoadReport>,
    /// The results of the run in which some group members stop reading their messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalled: Option<StalledReport>,
    /// The performance targets, and whether each was met.
    pub gates: Vec<MeasurementTarget>,
    #[serde(skip)]
    floor_faults: u64,
}

/// The raw measurements of a run.
pub struct FanoutMeasurements {
    pub load: LoadParameters,
    /// The bytes written to the log per message: first for the group being measured, and second for a group with two
    /// members.
    pub log_bytes: (u64, u64),
    pub floor: CrowdReport,
    pub round: Round,
    pub stalled: Option<StalledReport>,
}

impl Report {
    /// Computes the results from the measurements.
    pub fn of(args: &Args, measured: FanoutMeasurements) -> Report {
        let FanoutMeasurements { load, log_bytes: (log_bytes, log_bytes_of_two), floor, round, stalled } = measured;
        let (receive_ms, verdict) = (round.receive_ms(), round.verdict());
        let Round { window, arrival, received, cpu, beside, senders } = round;
        let last_member_ms = received.last_latency(window);
        let floor_last_member_ms = floor.last_latency(Window { from_ns: 0, to_ns: u64::MAX });
        let mut report = Report {
            members: args.members,
            rate: load.rate,
            seconds: window.seconds(),
            sent: senders.counts().acked,
            deliveries: received.findings.received,
            deliveries_per_s: received.in_window as f64 / window.seconds(),
            deliveries_per_server_cpu_s: cpu.map(|cpu| received.in_window as f64 / cpu.seconds()),
            last_member_ms,
            receive_ms,
            verdict,
            log_bytes,
            log_bytes_of_two,
            floor_last_member_ms,
            over_floor: last_member_ms.p50 / floor_last_member_ms.p50,
            attach_ms: Latency::of(&arrival.took).percentiles(),
            beside,
            stalled,
            gates: Vec::new(),
            floor_faults: floor.findings.lost + floor.findings.order_violations,
        };
        report.gates = report.evaluate_targets();
        report
    }

    /// Evaluates the performance targets that apply to this run. Latency to the last member is evaluated only at a
    /// fixed rate, and peak throughput only at the maximum rate.
    fn evaluate_targets(&self) -> Vec<MeasurementTarget> {
        let mut gates = vec![MeasurementTarget::at_most(
            "log bytes per message",
            self.log_bytes as f64,
            self.log_bytes_of_two as f64,
        )];
        match (self.rate, self.deliveries_per_server_cpu_s) {
            (Some(_), _) => gates.push(MeasurementTarget::at_most(
                "p50 latency to the last member, as a multiple of the baseline",
                self.over_floor,
                TARGET_LATENCY_TO_BASELINE_RATIO,
            )),
            (None, Some(each)) => gates.push(MeasurementTarget::at_least(
                "deliveries per server CPU second",
                each,
                TARGET_DELIVERIES_PER_CPU_SECOND,
            )),
            (None, None) => {}
        }
        gates.extend(self.beside.iter().map(|beside| {
            MeasurementTarget::at_most("other users' p99, loaded / unloaded", beside.ratio, TARGET_SIDE_LOAD_P99_RATIO)
        }));
        if let Some(stalled) = &self.stalled {
            let grown = stalled.memory_growth_mib();
            gates.extend(
                grown.map(|mib| {
                    MeasurementTarget::at_most("MiB used for stalled readers", mib, TARGET_STALLED_MEMORY_MIB)
                }),
            );
            gates.push(MeasurementTarget::at_most(
                "p99 with / without stalled readers",
                stalled.ratio,
                TARGET_STALLED_P99_RATIO,
            ));
        }
        gates
    }
}

impl Printable for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let rate = self.rate.map_or("at the maximum rate".into(), |rate| format!("{rate}/s"));
        let each = self.deliveries_per_server_cpu_s.map_or("unknown".into(), |each| format!("{each:.0}"));
        let mut rows = vec![
            ("load", format!("{} connected members, messages {rate}", self.members)),
            (
                "deliveries",
                format!("{:.0}/s over {:.1} s; {each} per server CPU second", self.deliveries_per_s, self.seconds),
            ),
            ("last member", self.last_member_ms.to_text()),
            (
                "  baseline",
                format!("{}; the server takes {:.2} x as long", self.floor_last_member_ms.to_text(), self.over_floor),
            ),
            ("every member", self.receive_ms.to_text()),
            ("checked", format!("{} messages, {} deliveries; {}", self.sent, self.deliveries, self.verdict.to_text())),
            ("log", format!("{} bytes per message, {} in a group of two", self.log_bytes, self.log_bytes_of_two)),
            ("attach", self.attach_ms.to_text()),
        ];
        rows.extend(self.beside.iter().map(|beside| ("between two", beside.to_text())));
        rows.extend(self.stalled.iter().map(|stalled| ("stalled readers", stalled.to_text())));
        rows
    }

    fn gates(&self) -> &[MeasurementTarget] {
        &self.gates
    }

    fn faults(&self) -> u64 {
        let beside = self.beside.as_ref().map_or(0, |beside| beside.faults);
        let before = self.stalled.as_ref().map_or(0, |stalled| stalled.faults);
        self.verdict.faults() + self.floor_faults + beside + before
    }
}
