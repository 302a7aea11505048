//! Runs one cluster under the load, and counts the work of its processes.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};

use super::Args;
use crate::bench::cpu::process_cpu_seconds;
use crate::bench::memory::resident_bytes;
use crate::bench::send::plan::Window;
use crate::bench::send::{self, OpenLoopParams, SendersAndReceivers};
use crate::bench::target::Target;
use crate::bench::verdict::Verdict;
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;
use crate::harness::local::{LocalAddress, LocalCluster};
use crate::harness::metrics_page::MetricsPage;
use crate::harness::nodes::ClusterSpec;
use crate::sizing::measurements::{ClusterWork, ProcessWork, Work};

/// Interval between a receiver's receipts.
const RECEIPT_INTERVAL_MS: u64 = 1000;
/// Timeout for all replicas to apply the messages that have been acknowledged.
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between samples while the replicas catch up.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The counters of all processes at one moment: the nodes first, then the gateways.
struct Sample {
    taken: Instant,
    processes: Vec<ProcessSample>,
}

struct ProcessSample {
    /// The work since the process started.
    work: Work,
    shards: u64,
    resident_bytes: u64,
}

/// Starts a cluster of `nodes` nodes, measures it without and with load, and stops it.
pub fn measure_cluster(args: &Args, nodes: u16, globals: &GlobalOptions) -> Result<(ClusterWork, Verdict), Failure> {
    let load = load_arguments(args)?;
    eprintln!("bench: starting {nodes} nodes, and opening {} conversations", args.conversations);
    let spec = ClusterSpec { shards: args.shards, replicas: Some(args.replicas), ..ClusterSpec::dev(nodes) };
    let cluster = LocalCluster::start_on_shared_cores(spec, args.gateways, &args.server_arguments())?;
    let entry_points = if cluster.gateways.is_empty() { &cluster.nodes } else { &cluster.gateways };
    let servers: Vec<_> = entry_points.iter().map(|process| process.listen.into()).collect();
    let mut traffic = SendersAndReceivers::beside(&load, &Target::of_all(globals, &cluster), &servers)?;

    // The first pause lets the work for the new conversations and connections end.
    let idle_time = Duration::from_secs_f64(args.seconds / 3.0);
    std::thread::sleep(idle_time / 2);
    let before_idle = Sample::take(&cluster)?;
    std::thread::sleep(idle_time);
    eprintln!("bench: {} s of load on {nodes} nodes", args.seconds);
    let before_load = Sample::take(&cluster)?;
    let received = traffic.run(Window::after(0.0, args.seconds), || {})?;
    let counts = traffic.senders.counts();
    if counts.acked == 0 {
        let reason = counts.first_refusal.as_deref().unwrap_or("raise --rate or --seconds");
        return Err(anyhow!("the cluster of {nodes} nodes acknowledged no message: {reason}").into());
    }
    let copies = counts.acked * u64::from(args.replicas);
    let after_load = Sample::take_once_applied(&cluster, before_load.messages_applied() + copies)?;
    let work = cluster_work([&before_idle, &before_load, &after_load], cluster.nodes.len(), counts.acked);
    Ok((work, Verdict::of(&received.findings, counts)))
}

fn load_arguments(args: &Args) -> Result<send::Args, Failure> {
    let Args { connections, batch, rate, seconds, conversations, .. } = *args;
    let load = OpenLoopParams { connections, batch, rate, seconds, warmup: 0.0, conversations, texts: None };
    let load = send::Args::open_loop(load).with_even_spread().with_receipt_interval(RECEIPT_INTERVAL_MS);
    load.check()?;
    Ok(load)
}

fn cluster_work([before_idle, before_load, after_load]: [&Sample; 3], nodes: usize, messages: u64) -> ClusterWork {
    let work_of = |(at, last): (usize, &ProcessSample)| ProcessWork {
        shards: last.shards,
        resident_bytes: last.resident_bytes,
        load: last.work.since(&before_load.processes[at].work),
        idle: before_load.processes[at].work.since(&before_idle.processes[at].work),
    };
    let mut processes: Vec<ProcessWork> = after_load.processes.iter().enumerate().map(work_of).collect();
    let gateways = processes.split_off(nodes);
    ClusterWork {
        messages,
        seconds: (after_load.taken - before_load.taken).as_secs_f64(),
        idle_seconds: (before_load.taken - before_idle.taken).as_secs_f64(),
        nodes: processes,
        gateways,
    }
}

impl Sample {
    fn take(cluster: &LocalCluster) -> anyhow::Result<Sample> {
        let taken = Instant::now();
        let processes = cluster.nodes.iter().chain(&cluster.gateways).map(ProcessSample::take);
        Ok(Sample { taken, processes: processes.collect::<anyhow::Result<_>>()? })
    }

    /// Takes a sample as soon as the nodes together have applied `expected` messages since they started.
    fn take_once_applied(cluster: &LocalCluster, expected: u64) -> anyhow::Result<Sample> {
        let deadline = Instant::now() + APPLY_TIMEOUT;
        loop {
            let sample = Sample::take(cluster)?;
            let missing = expected.saturating_sub(sample.messages_applied());
            if missing == 0 {
                return Ok(sample);
            }
            let seconds = APPLY_TIMEOUT.as_secs();
            anyhow::ensure!(Instant::now() < deadline, "the replicas still lack {missing} messages after {seconds} s");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn messages_applied(&self) -> u64 {
        self.processes.iter().map(|process| process.work.messages_applied).sum()
    }
}

impl ProcessSample {
    fn take(process: &LocalAddress) -> anyhow::Result<ProcessSample> {
        let page = MetricsPage::scrape(process.http).context("cannot read the metrics of a node or gateway")?;
        let count = |name: &str| page.get(name).unwrap_or(0.0) as u64;
        let traffic = |name: &str, direction: &str| page.sum_with_label(name, "direction", direction) as u64;
        let work = Work {
            messages_applied: count("skein_messages_stored_total"),
            journal_entry_bytes: count("skein_journal_entry_bytes_total"),
            peer_bytes_sent: traffic("skein_peer_bytes_total", "sent"),
            peer_bytes_received: traffic("skein_peer_bytes_total", "received"),
            peer_messages_sent: traffic("skein_peer_messages_total", "sent"),
            cpu_microseconds: (process_cpu_seconds(process.pid) * 1e6) as u64,
        };
        let resident_bytes = resident_bytes(process.pid).unwrap_or(0);
        Ok(ProcessSample { work, shards: count("skein_shards"), resident_bytes })
    }
}
