//! Results of the room benchmark.

use serde::Serialize;

use super::Args;
use super::writers::Writers;
use crate::bench::crowd::CrowdReport;
use crate::bench::memory::least_squares_slope;
use crate::bench::report::{MeasurementTarget, Printable};
use crate::bench::send::plan::Window;
use crate::bench::side_load::SideLoadReport;
use crate::bench::verdict::Verdict;
use crate::load::latency::Percentiles;

const TARGET_VIEWERS: f64 = 50_000.0;
/// Target for the gateways' memory per viewer.
const TARGET_VIEWER_KIB: f64 = 8.0;
/// Target for the p99 of the time until the last viewer has a message.
const TARGET_LAST_VIEWER_MS: f64 = 1500.0;
/// Target: the p99 latency of 1:1 messages during the room's load is at most this multiple of their p99 without it.
const TARGET_SIDE_LOAD_P99_RATIO: f64 = 2.0;

/// The raw measurements of a run.
pub struct RoomMeasurements {
    pub viewers: usize,
    pub gateways: usize,
    pub resident: Vec<(u64, u64)>,
    /// The gateways' resident bytes at the end of `window`.
    pub resident_loaded: u64,
    /// The time in which the room's load ran alone.
    pub window: Window,
    pub work: Work,
    pub beside: SideLoadReport,
    pub received: CrowdReport,
    pub writers: Writers,
}

/// What the servers did while the room's load ran alone.
pub struct Work {
    /// The number of records that were written.
    pub records: u64,
    pub core_cpu_s: f64,
    pub gateway_cpu_s: f64,
    /// The growth of `skein_room_reads_total` on all gateways.
    pub reads: f64,
    /// The growth of `skein_room_records_total` on all gateways.
    pub records_read: f64,
}

/// The results of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    viewers: usize,
    /// Whether the viewers were guests, and not signed-in users.
    guests: bool,
    gateways: usize,
    /// The member's messages per second.
    rate: f64,
    seconds: f64,
    /// Records acknowledged in the whole run.
    sent: u64,
    /// How many of those are the owner's messages and recalls.
    essential_sent: u64,
    /// Records received and checked. This and the following counts are sums over all viewers.
    deliveries: u64,
    /// Records that the server said it had skipped.
    skipped: u64,
    /// The owner's messages and recalls that did not arrive. Each is a fault.
    essential_missed: u64,
    #[serde(flatten)]
    verdict: Verdict,
    /// Latency from a message's scheduled send time until the last viewer received it or was told that it is skipped.
    last_viewer_ms: Percentiles,
    /// The gateways' memory per additional idle viewer.
    kib_each: f64,
    /// The same, plus each viewer's share of what the load has added.
    kib_each_loaded: f64,
    /// Samples of (idle viewers, the gateways' resident bytes). Mapped files are left out.
    resident: Vec<(u64, u64)>,
    /// The core node's CPU time per record written, idle work included.
    core_cpu_us_per_msg: f64,
    /// The gateways' reads of the room, per record written.
    reads_per_msg: f64,
    /// The records that those reads covered, per record written.
    records_read_per_msg: f64,
    pushes_per_viewer_s: f64,
    /// All CPU time of the gateways, per push.
    gateway_cpu_us_per_push: f64,
    /// The 1:1 traffic, with and without the room's load.
    beside: SideLoadReport,
    gates: Vec<MeasurementTarget>,
}

impl Report {
    /// Computes the results from the measurements.
    pub fn of(args: &Args, measured: RoomMeasurements) -> Report {
        let RoomMeasurements { viewers, gateways, resident, resident_loaded, window, work, beside, received, writers } =
            measured;
        let (records, pushes) = (work.records as f64, received.in_window as f64);
        let kib_each = least_squares_slope(&resident) / 1024.0;
        let grown = resident_loaded as f64 - resident.last().map_or(0, |sample| sample.1) as f64;
        let mut report = Report {
            viewers,
            guests: !args.users,
            gateways,
            rate: args.rate,
            seconds: window.seconds(),
            sent: writers.records(),
            essential_sent: writers.essential_records(),
            deliveries: received.findings.received,
            skipped: received.viewers.skipped,
            essential_missed: (writers.essential_records() * viewers as u64).saturating_sub(received.viewers.essential),
            verdict: Verdict::of(&received.findings, writers.counts()),
            last_viewer_ms: received.last_latency(window),
            kib_each,
            kib_each_loaded: kib_each + grown / 1024.0 / viewers as f64,
            resident,
            core_cpu_us_per_msg: work.core_cpu_s * 1e6 / records,
            reads_per_msg: work.reads / records,
            records_read_per_msg: work.records_read / records,
            pushes_per_viewer_s: pushes / viewers as f64 / window.seconds(),
            gateway_cpu_us_per_push: work.gateway_cpu_s * 1e6 / pushes,
            beside,
            gates: Vec::new(),
        };
        report.gates = report.evaluate_targets();
        report
    }

    fn evaluate_targets(&self) -> Vec<MeasurementTarget> {
        let at_most = MeasurementTarget::at_most;
        vec![
            MeasurementTarget::at_least("viewers", self.viewers as f64, TARGET_VIEWERS),
            at_most("KiB a viewer, under load", self.kib_each_loaded, TARGET_VIEWER_KIB),
            at_most("p99 latency to the last viewer, ms", self.last_viewer_ms.p99, TARGET_LAST_VIEWER_MS),
            at_most("other users' p99, loaded / unloaded", self.beside.ratio, TARGET_SIDE_LOAD_P99_RATIO),
            at_most("times that a gateway reads a record", self.records_read_per_msg / self.gateways as f64, 1.0),
        ]
    }
}

impl Printable for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let Report { viewers, gateways, rate, seconds, sent, deliveries, skipped, .. } = self;
        let Report { core_cpu_us_per_msg: core_us, reads_per_msg: reads, records_read_per_msg: records, .. } = self;
        let Report { pushes_per_viewer_s: pushes, gateway_cpu_us_per_push: push_us, .. } = self;
        let who = if self.guests { "guests" } else { "users" };
        vec![
            ("load", format!("{viewers} {who} on {gateways} gateways, messages {rate}/s for {seconds:.1} s")),
            ("last viewer", self.last_viewer_ms.to_text()),
            ("memory", format!("{:.1} KiB an idle viewer, {:.1} KiB under load", self.kib_each, self.kib_each_loaded)),
            ("core", format!("per message: {core_us:.0} µs of CPU, {reads:.2} reads, {records:.2} records read")),
            ("gateways", format!("{pushes:.2} pushes/s to a viewer, {push_us:.1} µs of CPU each")),
            (
                "checked",
                format!("{sent} records, {deliveries} deliveries, {skipped} skipped; {}", self.verdict.to_text()),
            ),
            (
                "  never skipped",
                format!("{} of the owner's records; {} deliveries missed", self.essential_sent, self.essential_missed),
            ),
            ("between two", self.beside.to_text()),
        ]
    }

    fn gates(&self) -> &[MeasurementTarget] {
        &self.gates
    }

    fn faults(&self) -> u64 {
        self.verdict.faults() + self.essential_missed + self.beside.faults
    }
}
