//! `skein bench scale`: offers the same load to clusters of several sizes, and counts the work of each process.
//!
//! One machine cannot run many nodes at full speed, so this benchmark counts work instead of timing it. [`measure`] runs
//! one cluster, and [`report`] compares the clusters.

use clap::Args as ClapArgs;

use super::report::print_report;
use super::send::plan::TEXT_BYTES;
use super::target::TargetArgs;
use super::verdict::Verdict;
use crate::common::exit::{Failure, Outcome};
use crate::common::optimization::is_optimized;
use crate::common::output::GlobalOptions;
use crate::sizing::measurements::Measurements;
use report::ScaleReport;

mod measure;
mod report;

/// Maximum number of nodes in one cluster, all of which run on this machine.
const NODES_MAX: u16 = 30;

/// Arguments of `skein bench scale`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "\
Examples:
  skein bench scale
  skein bench scale --gateways 0 --rate 5000
  skein bench scale -o json > costs.json

Every cluster has the same shards, and messages are spread evenly over the conversations. `skein plan --costs`
reads the JSON output. The exit code is 5 if a message was lost, duplicated, altered or out of order, or if a
bound on the counted work does not hold.")]
pub struct Args {
    /// Sizes of the clusters, in increasing order
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_value = "3,6,9")]
    nodes: Vec<u16>,
    /// Replicas of each shard: 3 or 5
    #[arg(long, value_name = "N", default_value_t = 3)]
    replicas: u8,
    /// Number of shards
    #[arg(long, value_name = "N", default_value_t = 18, value_parser = clap::value_parser!(u16).range(1..=4096))]
    shards: u16,
    /// Number of standalone gateways for the clients; with 0, the clients connect to all nodes
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u16).range(0..=9))]
    gateways: u16,
    /// Total messages per second
    #[arg(long, default_value_t = 20_000.0)]
    rate: f64,
    /// Messages per frame
    #[arg(long, default_value_t = 64)]
    batch: usize,
    /// Seconds of load on each cluster. Before it, the idle cluster is measured for a third as long
    #[arg(long, default_value_t = 15.0)]
    seconds: f64,
    /// Number of connections; half send and half receive
    #[arg(long, default_value_t = 72)]
    connections: usize,
    /// Number of two-member conversations
    #[arg(long, default_value_t = 1296)]
    conversations: usize,
    /// Extra configuration setting for the nodes and gateways
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

/// Runs the benchmark.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    args.check_sizes().map_err(Failure::Usage)?;
    let (mut clusters, mut verdict) = (Vec::new(), Verdict::default());
    for &nodes in &args.nodes {
        let (work, faults) = measure::measure_cluster(args, nodes, globals)?;
        clusters.push(work);
        verdict.add(faults);
    }
    let Args { replicas, shards, batch, rate, .. } = *args;
    let release_build = is_optimized() && !cfg!(debug_assertions);
    let measured = Measurements { release_build, replicas, shards, batch, rate, message_bytes: TEXT_BYTES, clusters };
    let report = ScaleReport::new(measured, verdict);
    print_report(&report, globals.output)?;
    report.broken_bound().map_or(Ok(()), |bound| Err(Failure::Mismatch(bound.to_text())))
}

impl Args {
    fn check_sizes(&self) -> Result<(), String> {
        let (replicas, smallest) = (self.replicas, u16::from(self.replicas));
        if ![3, 5].contains(&replicas) {
            return Err(format!("--replicas {replicas}: must be 3 or 5"));
        }
        if let Some(nodes) = self.nodes.iter().find(|nodes| !(smallest..=NODES_MAX).contains(nodes)) {
            return Err(format!("--nodes {nodes}: {replicas} replicas need {replicas} to {NODES_MAX} nodes"));
        }
        if let Some(nodes) = self.nodes.iter().find(|nodes| !nodes.is_multiple_of(smallest)) {
            return Err(format!("--nodes {nodes}: must be a multiple of {replicas}, so that all zones are equal"));
        }
        match self.nodes.is_sorted_by(|smaller, larger| smaller < larger) {
            true => Ok(()),
            false => Err("--nodes must be in increasing order".into()),
        }
    }

    /// Returns the `--set` arguments of every process.
    fn server_arguments(&self) -> Vec<String> {
        // Every node fills several journal files with zeros when it starts, and all nodes share one disk.
        let small_files = ["journal.file_bytes=16MiB".to_owned()];
        TargetArgs { settings: self.settings.clone(), ..TargetArgs::default() }.arguments(&small_files)
    }
}
