//! Results of the send benchmark.

use std::collections::BTreeMap;

use serde::Serialize;

use super::webhook::WebhookReport;
use crate::bench::baselines::SyncBaseline;
use crate::bench::machine::Machine;
use crate::bench::report::MeasurementTarget;
use crate::bench::verdict::Verdict;
use crate::harness::disk_syncs::{self, SyncBucket};
use crate::load::latency::Percentiles;

/// Target for the throughput over WebSocket, as a share of the throughput over TCP.
const TARGET_WEBSOCKET_SHARE: f64 = 0.8;

/// The results of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// Number of nodes under load, if the benchmark started them.
    pub nodes: usize,
    /// Shards of the server under load, if its HTTP address is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<usize>,
    /// The number of connections. Half of them send messages, and the others receive them.
    pub connections: usize,
    /// Messages per frame.
    pub batch: usize,
    /// The requested rate in messages per second. `None` for a closed loop, which sends as fast as the server responds.
    pub rate: Option<f64>,
    /// Number of two-member conversations.
    pub conversations: usize,
    /// Measured duration, excluding warm-up.
    pub seconds: f64,
    /// Messages sent, including warm-up.
    pub sent: u64,
    /// Messages acknowledged as durable, including warm-up.
    pub acked: u64,
    /// Distinct messages received, including warm-up.
    pub received: u64,
    /// Counts of lost, duplicated, altered, reordered, unanswered and refused messages.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// The reason that the server gave for the first message that it refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_refusal: Option<String>,
    /// Acknowledged messages per second during the measurement period.
    pub sends_per_s: f64,
    /// Deliveries per second during the measured time.
    pub deliveries_per_s: f64,
    /// Latency from a message's scheduled send time (in a closed loop, its actual send time) to its durable ack.
    pub send_to_durable_ms: Percentiles,
    /// Latency from a message's scheduled send time (in a closed loop, its actual send time) until the receiver process
    /// got it.
    pub send_to_receive_ms: Percentiles,
    /// CPU time used per message, in microseconds.
    pub cpu: CpuReport,
    /// Journal activity during the measured time, if the server's metrics are available.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub journal: Option<JournalReport>,
    /// The webhook's traffic, if the run had a webhook.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<WebhookReport>,
    /// Machine baselines, measured before and after the run, unless they were skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub floors: Option<Baselines>,
    /// The results of running the same load over WebSocket, if that run was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub websocket: Option<WebSocketReport>,
}

/// The results of the run over WebSocket.
#[derive(Clone, Debug, Serialize)]
pub struct WebSocketReport {
    /// The throughput over WebSocket, as a fraction of the throughput over TCP.
    pub share_of_tcp: MeasurementTarget,
    /// All measurements of the run.
    pub run: Box<Report>,
}

impl WebSocketReport {
    /// Compares a run over WebSocket with the same run over TCP.
    pub fn compare(run: Report, over_tcp: &Report) -> WebSocketReport {
        let share = run.sends_per_s / over_tcp.sends_per_s;
        WebSocketReport {
            share_of_tcp: MeasurementTarget::at_least("share of TCP", share, TARGET_WEBSOCKET_SHARE),
            run: Box::new(run),
        }
    }
}

/// CPU microseconds per message, by process and thread.
#[derive(Clone, Debug, Default, Serialize)]
pub struct CpuReport {
    /// The server's CPU time per message, in microseconds. Available only if the server runs on this machine and its
    /// process is known.
    pub server_us_per_msg: Option<f64>,
    /// CPU microseconds per message in the sender process, which is the benchmark's main process.
    pub sender_us_per_msg: f64,
    /// CPU microseconds per message in the receiver process.
    pub receiver_us_per_msg: f64,
    /// CPU microseconds per message in the server, by thread name.
    pub server_threads_us_per_msg: BTreeMap<String, f64>,
    /// CPU microseconds per message in the server, by processing stage (apply, seal, merge), regardless of which
    /// threads ran it.
    pub server_stages_us_per_msg: BTreeMap<&'static str, f64>,
    /// The share of CPU time that the hypervisor gave to other virtual machines during the run (steal time).
    pub stolen: f64,
}

/// Journal activity.
#[derive(Clone, Debug, Serialize)]
pub struct JournalReport {
    /// Blocks written and synced per second.
    pub syncs_per_s: f64,
    /// Average block size.
    pub block_bytes: f64,
    /// Average number of messages per journal block. Each block takes one sync.
    pub messages_per_sync: f64,
    /// Average time to write and sync a block.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync_us: Option<f64>,
    /// Histogram of how long disk syncs took. Occasional long syncs are caused by the disk, and explain tail latency.
    pub syncs: Vec<SyncBucket>,
}

/// Machine baselines.
#[derive(Clone, Debug, Serialize)]
pub struct Baselines {
    /// The measured costs of basic operations on this machine, such as a system call. Measured before the run.
    pub machine: Machine,
    /// The time to write and sync a single page to disk, measured before the run as a baseline.
    pub page_sync: SyncBaseline,
    /// The baseline time to write and fsync a block of this run's average block size. Measured after the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub block_sync: Option<SyncBaseline>,
    /// Round trip of a small frame over loopback TCP.
    pub loopback_us: f64,
    /// Ack latency of a single send on an otherwise idle server.
    pub lone_send_us: f64,
    /// The ack latency of a single send, divided by the sum of a loopback round trip and an fsync of one page. A ratio
    /// of 1 means that the server adds no overhead.
    pub lone_send_ratio: f64,
    /// The time that the journal takes to write and sync a block, divided by the time that a plain write-and-fsync loop
    /// takes. 1 means no overhead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_commit_ratio: Option<f64>,
}

impl Baselines {
    /// Formats the baselines, and the share of CPU time that was `stolen`, as table rows.
    fn rows(&self, stolen: f64) -> Vec<(&'static str, String)> {
        let (mut rows, stolen) = (Vec::new(), stolen * 100.0);
        rows.push(("machine", format!("{}; {stolen:.1} % steal time", self.machine.to_text())));
        rows.push((
            "lone send",
            format!(
                "{:.0} µs until durable = {:.2} x (round trip {:.0} µs + one sync {:.0} µs)",
                self.lone_send_us, self.lone_send_ratio, self.loopback_us, self.page_sync.p50_us
            ),
        ));
        if let (Some(block), Some(ratio)) = (&self.block_sync, self.group_commit_ratio) {
            let words = format!(
                "{ratio:.2} x the time of a plain write-and-fsync loop with blocks of {} KiB ({:.0}/s)",
                block.block_bytes / 1024,
                block.blocks_per_s
            );
            rows.push(("group commit", words));
        }
        rows
    }
}

impl Report {
    /// Whether the checker found no faults.
    pub fn is_clean(&self) -> bool {
        self.verdict.faults() == 0 && self.websocket.as_ref().is_none_or(|websocket| websocket.run.is_clean())
    }

    /// Formats the results as table rows.
    pub fn table(&self) -> Vec<(&'static str, String)> {
        let rate = self.rate.map_or("at the maximum rate".into(), |rate| format!("{rate:.0}/s offered"));
        let mut rows = vec![
            (
                "load",
                format!(
                    "{} connections, {} messages per frame, {} conversations, {rate}",
                    self.connections, self.batch, self.conversations
                ),
            ),
            ("sent", format!("{:.0} messages/s stored durably, over {:.1} s", self.sends_per_s, self.seconds)),
            ("received", format!("{:.0} messages/s", self.deliveries_per_s)),
            ("send -> durable", self.send_to_durable_ms.to_text()),
            ("send -> receive", self.send_to_receive_ms.to_text()),
            ("checked", self.format_check_results()),
            ("CPU", self.format_cpu_usage()),
        ];
        if let Some(journal) = &self.journal {
            let words = format!(
                "{:.0} syncs/s, each of {:.0} KiB and {:.0} messages",
                journal.syncs_per_s,
                journal.block_bytes / 1024.0,
                journal.messages_per_sync
            );
            rows.push(("journal", words));
            rows.push(("syncs", disk_syncs::to_text(&journal.syncs)));
        }
        if let Some(WebhookReport { requests_per_s, events_per_s }) = &self.webhook {
            rows.push(("webhook", format!("{events_per_s:.0} events/s in {requests_per_s:.0} requests/s")));
        }
        rows.extend(self.floors.iter().flat_map(|floors| floors.rows(self.cpu.stolen)));
        if let Some(WebSocketReport { share_of_tcp, run }) = &self.websocket {
            rows.push(("over WebSocket", format!("{:.0} messages/s; {}", run.sends_per_s, share_of_tcp.to_text())));
            rows.push(("  checked", run.format_check_results()));
            rows.push(("  CPU", run.format_cpu_usage()));
        }
        rows
    }

    fn format_check_results(&self) -> String {
        format!("{} sent, {} durable, {} received; {}", self.sent, self.acked, self.received, self.verdict.to_text())
    }

    fn format_cpu_usage(&self) -> String {
        let CpuReport { server_us_per_msg, sender_us_per_msg: sender, receiver_us_per_msg: receiver, .. } = &self.cpu;
        let server = server_us_per_msg.map_or("server CPU unknown".into(), |us| format!("server {us:.2}"));
        let threads = self.cpu.server_threads_us_per_msg.iter().map(|(name, us)| format!("{name} {us:.2}"));
        let stages = self.cpu.server_stages_us_per_msg.iter().map(|(name, us)| format!("of which {name} {us:.2}"));
        let parts = threads.chain(stages).collect::<Vec<_>>().join(", ");
        format!("µs per message: {server} ({parts}), sender {sender:.2}, receiver {receiver:.2}")
    }
}
