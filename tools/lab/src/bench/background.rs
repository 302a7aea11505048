//! `skein bench background`: measures how background work affects latency.
//!
//! Runs the same load on two nodes in alternating rounds. The busy node constantly writes segments, merges them and
//! checkpoints; the quiet node never does.
//!
//! Invariants: before the first round, both nodes receive the same load until segment merges are due. That takes longer
//! than the deduplication window (the period in which retries are recognized). A round on one node starts only after
//! the other node has stopped writing. Every message is checked as in `bench send`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args as ClapArgs;
use serde::Serialize;

use super::send::{self, OpenLoopParams, Report};
use super::target::{ShardsArg, TargetArgs};
use crate::common::exit::{Failure, Outcome};
use crate::common::optimization;
use crate::common::output::{Format, GlobalOptions};
use crate::harness::child::Setting;
use crate::harness::local::LocalNode;
use crate::harness::metrics_page::MetricsPage;
use crate::load::latency::Percentiles;

/// Settings for the busy node: writing a segment after every 1 MiB of log and merging segments in pairs keeps
/// background work running at any useful message rate.
const BUSY_NODE_SETTINGS: [Setting; 2] = [("sequencer.seal_bytes", "1MiB"), ("sequencer.merge_inputs", "2")];
/// Settings for the node without background work: thresholds so high that such work never starts.
const QUIET_NODE_SETTINGS: [Setting; 4] = [
    ("sequencer.seal_bytes", "256GiB"),
    ("sequencer.unsealed_bytes_max", "512GiB"),
    ("sequencer.seal_age", "7d"),
    ("journal.held_files_max", "65536"),
];
/// A node counts as idle once its background work has written nothing for this long. `IDLE_TIMEOUT` limits the wait for
/// a node to become idle.
const IDLE_PERIOD: Duration = Duration::from_secs(2);
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Target for the ratio of two p99 latencies: that of the node with background work, divided by that of the node
/// without background work.
const TARGET_P99_RATIO: f64 = 1.30;

/// Arguments of `skein bench background`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "\
Examples:
  skein bench background --rate 20000 --rounds 5 -o json

Takes about rounds x 2 x (seconds + 10) plus 2 x --before seconds, and needs disk space for all messages
twice. The exit code is 5 if a message was lost, duplicated, altered or out of order.")]
pub struct Args {
    /// Messages per second (open loop)
    #[arg(long, default_value_t = 20_000.0)]
    rate: f64,
    /// Number of connections; half send and half receive
    #[arg(long, default_value_t = 16)]
    connections: usize,
    /// Messages per frame
    #[arg(long, default_value_t = 8)]
    batch: usize,
    /// Seconds per round
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Number of rounds on each node; the two nodes take turns
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds of load before the first round; compaction starts to be needed after two minutes
    #[arg(long, default_value_t = 150.0)]
    before: f64,
    /// Number of two-member conversations
    #[arg(long, default_value_t = 1000)]
    conversations: usize,
    /// Take texts from this chat file instead of using 200 bytes each
    #[arg(long, value_name = "FILE")]
    texts: Option<PathBuf>,
    #[command(flatten)]
    shards: ShardsArg,
}

/// Results of one measurement round on one node.
#[derive(Clone, Debug, Serialize)]
struct RoundResult {
    send_to_durable_ms: Percentiles,
    send_to_receive_ms: Percentiles,
    /// Megabytes written outside the journal during the round: new segments, merged segments and the state store.
    background_mb: f64,
    /// Merges completed during the round.
    merges: f64,
}

/// Results of `skein bench background`.
#[derive(Clone, Debug, Serialize)]
struct Summary {
    rate: f64,
    quiet: Vec<RoundResult>,
    busy: Vec<RoundResult>,
    /// The median over all rounds of the p99 latency on the node without background work. `busy_p99_ms` is the same for
    /// the node with background work.
    quiet_p99_ms: f64,
    busy_p99_ms: f64,
    /// The p99 latency with background work divided by the p99 latency without. The target is at most 1.30.
    ratio: f64,
    gate: f64,
    lost: u64,
    faults: u64,
}

/// A node and the results of its rounds.
struct NodeWithResults {
    node: LocalNode,
    rounds: Vec<RoundResult>,
    lost: u64,
    faults: u64,
}

/// Runs `skein bench background`.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    let mut sides =
        [NodeWithResults::start(args, &QUIET_NODE_SETTINGS)?, NodeWithResults::start(args, &BUSY_NODE_SETTINGS)?];
    for side in &mut sides {
        side.run_load_round(args, globals, args.before)?;
    }
    for number in 1..=args.rounds.max(1) {
        eprintln!("bench: round {number} of {}", args.rounds.max(1));
        for side in &mut sides {
            let round = side.run_load_round(args, globals, args.seconds)?;
            side.rounds.push(round);
        }
    }
    let summary = summarize_runs(args, sides);
    print_summary(&summary, globals.output)?;
    let is_clean = summary.lost + summary.faults == 0;
    if is_clean {
        Ok(())
    } else {
        Err(Failure::Mismatch(
            "the checker found faults: messages were lost, duplicated, altered or out of order (see the results)"
                .into(),
        ))
    }
}

impl NodeWithResults {
    fn start(args: &Args, settings: &[Setting]) -> anyhow::Result<NodeWithResults> {
        let arguments = TargetArgs::for_own_nodes(&[], args.shards).arguments(&[]);
        Ok(NodeWithResults {
            node: LocalNode::start_with(None, None, None, settings, &arguments)?,
            rounds: Vec::new(),
            lost: 0,
            faults: 0,
        })
    }

    /// Runs one round of load on this node for `seconds`, then waits until the node is idle again.
    fn run_load_round(&mut self, args: &Args, globals: &GlobalOptions, seconds: f64) -> Result<RoundResult, Failure> {
        let load = send::Args::open_loop(OpenLoopParams {
            connections: args.connections,
            batch: args.batch,
            rate: args.rate,
            seconds,
            warmup: 1.0,
            conversations: args.conversations,
            texts: args.texts.clone(),
        });
        let before = MetricsPage::of(self.node.http);
        let report = send::measure_on_local_node(&load, globals, &self.node)?;
        let after = MetricsPage::of(self.node.http);
        self.add_fault_counts(&report);
        self.wait_until_idle()?;
        Ok(RoundResult {
            send_to_durable_ms: report.send_to_durable_ms,
            send_to_receive_ms: report.send_to_receive_ms,
            background_mb: (background_bytes(&after) - background_bytes(&before)) / 1e6,
            merges: after.since(&before, "skein_merges_total").unwrap_or(0.0),
        })
    }

    fn add_fault_counts(&mut self, report: &Report) {
        let verdict = &report.verdict;
        self.lost += verdict.lost;
        self.faults += verdict.faults() - verdict.lost + verdict.refused;
    }

    fn wait_until_idle(&self) -> anyhow::Result<()> {
        let (began, mut before) = (Instant::now(), f64::NAN);
        while began.elapsed() < IDLE_TIMEOUT {
            let now = background_bytes(&MetricsPage::of(self.node.http));
            if now == before {
                return Ok(());
            }
            before = now;
            std::thread::sleep(IDLE_PERIOD);
        }
        anyhow::bail!("the node is still writing after {} s without load", IDLE_TIMEOUT.as_secs())
    }
}

/// The bytes that sealing, compaction and the state store have written. The journal is left out: after a load, shards
/// keep writing small entries until their dedup windows are empty, and with many shards those writes never pause.
fn background_bytes(page: &MetricsPage) -> f64 {
    let written = |part| page.sum_with_label("skein_written_bytes_total", "part", part);
    ["seals", "merges_l1", "merges_l2", "store"].into_iter().map(written).sum()
}

fn summarize_runs(args: &Args, [quiet, busy]: [NodeWithResults; 2]) -> Summary {
    let (quiet_p99_ms, busy_p99_ms) = (median_p99(&quiet.rounds), median_p99(&busy.rounds));
    Summary {
        rate: args.rate,
        quiet_p99_ms,
        busy_p99_ms,
        ratio: busy_p99_ms / quiet_p99_ms,
        gate: TARGET_P99_RATIO,
        lost: quiet.lost + busy.lost,
        faults: quiet.faults + busy.faults,
        quiet: quiet.rounds,
        busy: busy.rounds,
    }
}

/// Returns the median of the rounds' p99 ack latencies, so that a single disk stall does not decide the result.
fn median_p99(rounds: &[RoundResult]) -> f64 {
    let mut all: Vec<f64> = rounds.iter().map(|round| round.send_to_durable_ms.p99).collect();
    all.sort_by(f64::total_cmp);
    all.get(all.len() / 2).copied().unwrap_or(f64::NAN)
}

fn print_summary(summary: &Summary, format: Format) -> Outcome {
    if format == Format::Json {
        println!("{}", optimization::to_json(summary)?);
        return Ok(());
    }
    for (name, rounds) in [("quiet", &summary.quiet), ("busy", &summary.busy)] {
        for round in rounds {
            println!(
                "{name:<6} send -> durable {}; {:.1} MB of segments and store written, {} merges",
                round.send_to_durable_ms.to_text(),
                round.background_mb,
                round.merges
            );
        }
    }
    let (quiet, busy, ratio) = (summary.quiet_p99_ms, summary.busy_p99_ms, summary.ratio);
    let verdict = if ratio <= TARGET_P99_RATIO { "met" } else { "missed" };
    println!(
        "p99    median of rounds: quiet {quiet:.2} ms, busy {busy:.2} ms, ratio {ratio:.2} \
         (target {TARGET_P99_RATIO}: {verdict})"
    );
    println!("checked {} messages lost, {} other faults at {} messages/s", summary.lost, summary.faults, summary.rate);
    optimization::warn();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stalled_round_does_not_determine_the_median_p99() {
        let round = |p99| RoundResult {
            send_to_durable_ms: Percentiles { p99, ..Percentiles::default() },
            send_to_receive_ms: Percentiles::default(),
            background_mb: 0.0,
            merges: 0.0,
        };
        assert_eq!(median_p99(&[round(2.0), round(90.0), round(1.0)]), 2.0);
        assert!(median_p99(&[]).is_nan());
    }

    #[test]
    fn journal_writes_are_not_background_work() {
        let page = MetricsPage::parse(
            r#"skein_written_bytes_total{part="journal_blocks"} 4096
skein_written_bytes_total{part="seals"} 100
skein_written_bytes_total{part="merges_l1"} 20"#,
        );
        assert_eq!(background_bytes(&page), 120.0);
    }
}
