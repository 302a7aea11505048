//! `skein bench replication`: measures the cost of replication.
//!
//! One run measures:
//!
//! - a single node and a cluster under the same maximum load;
//! - single messages at a steady rate, against a baseline of three processes that only echo and sync
//!   ([`quorum_baseline`]);
//! - the CPU use of an idle cluster with many shards.

use std::time::Duration;

use clap::Args as ClapArgs;
use serde::Serialize;

use super::cpu::CpuSecondsByThread;
use super::quorum_baseline::{self, QuorumBaseline};
use super::report::{self, MeasurementTarget, Printable};
use super::send::{self, OpenLoopParams, Report};
use super::target::{ShardsArg, TargetArgs};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::GlobalOptions;
use crate::harness::disk_syncs::{self, SyncBucket};
use crate::harness::local::{LocalCluster, LocalNode};
use crate::load::latency::Percentiles;

/// Throughput target in messages per second (durable and delivered), for a cluster on two CPU cores with 64 messages
/// per frame.
const TARGET_MESSAGES_PER_SECOND: f64 = 100_000.0;
/// Target: the p99 latency of unbatched messages is at most this multiple of the echo-and-fsync baseline's p99.
const TARGET_P99_TO_BASELINE_RATIO: f64 = 4.0;
/// Target for an idle cluster's CPU use, as a fraction of a core.
const TARGET_IDLE_CPU_CORES: f64 = 0.06;
/// How long the benchmark waits for a new cluster to finish its startup work.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const CONVERSATIONS: usize = 1000;

/// Arguments of `skein bench replication`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "\
Examples:
  skein bench replication --nodes 3 -o json

Takes about five times --seconds. The exit code is 5 if a message was lost, duplicated, altered or out of
order.")]
pub struct Args {
    /// Number of nodes in the cluster
    #[arg(long, default_value_t = 3, value_name = "N")]
    nodes: u16,
    /// Seconds to measure each load
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Number of connections under full load; half send and half receive
    #[arg(long, default_value_t = 24)]
    connections: usize,
    /// Messages per second in the latency test, sent one per frame at a fixed rate
    #[arg(long, default_value_t = 10_000.0)]
    rate: f64,
    /// Number of shards in the idle cluster
    #[arg(long, default_value_t = 64)]
    idle_shards: u16,
    #[command(flatten)]
    shards: ShardsArg,
}

/// The results of `skein bench replication`.
#[derive(Clone, Debug, Serialize)]
struct ReplicationReport {
    /// Results of a single node at the maximum rate, with 64 messages per frame.
    alone: Report,
    /// Results of the cluster at the maximum rate, with 64 messages per frame.
    cluster: Report,
    /// The cluster's throughput divided by that of a single standalone node.
    of_alone: f64,
    /// The cluster's results in the run that sends one message per frame, at a fixed rate.
    single: Report,
    /// Results of a single node with one message per frame, at a fixed rate.
    single_alone: Report,
    /// Baseline latency: messages at the same fixed rate, sent through processes that only fsync and echo them.
    floor_ms: Percentiles,
    /// The distribution of fsync durations in the baseline run.
    floor_syncs: Vec<SyncBucket>,
    /// Share of CPU time that the hypervisor gave to other guests (steal time) during the baseline run. Stalls in the
    /// baseline make the cluster look better by comparison.
    floor_stolen: f64,
    /// The cluster's p99 latency from send to receive, divided by that of the baseline run.
    over_floor: f64,
    idle: IdleReport,
    gates: Vec<MeasurementTarget>,
}

/// Results for the idle cluster.
#[derive(Clone, Debug, Serialize)]
struct IdleReport {
    shards: u16,
    /// The CPU use of all nodes together, as a number of fully used cores.
    cores: f64,
}

/// Runs the benchmark.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    if args.nodes < 2 {
        return Err(Failure::Usage("a cluster needs at least 2 nodes".into()));
    }
    let full = send::Args::closed_loop(args.connections, args.seconds, CONVERSATIONS);
    let single = send::Args::open_loop(OpenLoopParams {
        connections: 50,
        batch: 1,
        rate: args.rate,
        seconds: args.seconds,
        warmup: 2.0,
        conversations: CONVERSATIONS,
        texts: None,
    });
    // Measure latency before throughput. A disk stalls for a while after gigabytes of writes, which would slow the
    // baseline and so make the cluster look better than it is.
    let own = TargetArgs::for_own_nodes(&[], args.shards);
    let node = LocalNode::start_with(None, None, None, &[], &own.arguments(&[]))?;
    let single_alone = send::measure_on_local_node(&single, globals, &node)?;
    let cluster = LocalCluster::start(args.nodes, own.shard_count(args.nodes)?, &[])?;
    let QuorumBaseline { ms: floor_ms, syncs: floor_syncs, stolen: floor_stolen } =
        quorum_baseline::measure(&cluster.data_dir, args.rate, args.seconds)?;
    let single = send::measure_on_cluster(&single, globals, &cluster)?;
    let together = send::measure_on_cluster(&full, globals, &cluster)?;
    drop(cluster);
    let alone = send::measure_on_local_node(&full, globals, &node)?;
    drop(node);
    let idle = IdleReport { shards: args.idle_shards, cores: measure_idle_cpu_cores(args)? };
    let over_floor = single.send_to_receive_ms.p99 / floor_ms.p99;
    let gates = vec![
        MeasurementTarget::at_least(
            "messages/s replicated to all nodes",
            together.sends_per_s.min(together.deliveries_per_s),
            TARGET_MESSAGES_PER_SECOND,
        ),
        MeasurementTarget::at_most(
            "ratio of single-message p99 to baseline p99",
            over_floor,
            TARGET_P99_TO_BASELINE_RATIO,
        ),
        MeasurementTarget::at_most("CPU cores used by an idle cluster", idle.cores, TARGET_IDLE_CPU_CORES),
    ];
    let of_alone = together.sends_per_s / alone.sends_per_s;
    let figures = ReplicationReport {
        alone,
        cluster: together,
        of_alone,
        single,
        single_alone,
        floor_ms,
        floor_syncs,
        floor_stolen,
        over_floor,
        idle,
        gates,
    };
    report::print_report(&figures, globals.output)
}

fn measure_idle_cpu_cores(args: &Args) -> anyhow::Result<f64> {
    let cluster = LocalCluster::start(args.nodes, args.idle_shards, &[])?;
    let pids: Vec<u32> = cluster.nodes.iter().map(|node| node.pid).collect();
    std::thread::sleep(SETTLE_TIME);
    let before = CpuSecondsByThread::of_all(&pids);
    std::thread::sleep(Duration::from_secs_f64(args.seconds));
    Ok(CpuSecondsByThread::of_all(&pids).since(&before).seconds() / args.seconds)
}

impl ReplicationReport {
    fn labelled_load_reports(&self) -> [(&'static str, &Report); 4] {
        [
            ("one node, 64 messages/frame", &self.alone),
            ("cluster, 64 messages/frame", &self.cluster),
            ("one node, single messages", &self.single_alone),
            ("cluster, single messages", &self.single),
        ]
    }
}

impl Printable for ReplicationReport {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let of_load =
            |(what, report): (&str, &Report)| std::iter::once(("figures of", what.to_owned())).chain(report.table());
        let mut rows: Vec<_> = self.labelled_load_reports().into_iter().flat_map(of_load).collect();
        rows.extend([
            ("floor", format!("baseline for the cluster's single messages: {}", self.floor_ms.to_text())),
            ("its syncs", disk_syncs::to_text(&self.floor_syncs)),
            ("its host", format!("{:.1} % steal time", self.floor_stolen * 100.0)),
            ("replicated", format!("{:.2} of a single node's throughput", self.of_alone)),
            ("idle", format!("{:.3} CPU cores with {} shards", self.idle.cores, self.idle.shards)),
        ]);
        rows
    }

    fn gates(&self) -> &[MeasurementTarget] {
        &self.gates
    }

    fn faults(&self) -> u64 {
        self.labelled_load_reports().iter().map(|(_, report)| report.verdict.faults()).sum()
    }
}
