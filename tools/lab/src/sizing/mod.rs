//! `skein plan`: sizes a cluster for a workload, from measured costs.
//!
//! `skein bench scale` produces [`measurements`], and [`fit`] extrapolates them to any number of nodes. `demand` turns
//! a workload into amounts of CPU, memory, disk and network, and `cluster` divides those among machines.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::{Args as ClapArgs, value_parser};

use crate::common::exit::Outcome;
use crate::common::output::{GlobalOptions, Printer};
use demand::Demand;
use fit::CostModel;
use measurements::Measurements;
use report::{Report, Room};

mod cluster;
mod costs;
mod demand;
pub mod fit;
pub mod measurements;
mod report;

/// Maximum size of a file of costs, far above what `skein bench scale` prints.
const COSTS_FILE_BYTES_MAX: u64 = 4 << 20;

/// Arguments of `skein plan`.
#[derive(ClapArgs, Debug)]
#[command(after_help = "\
Examples:
  skein plan --messages-per-second 18000000 --online 100000000
  skein plan --room-viewers 1000000
  skein bench scale -o json > costs.json
  skein plan --messages-per-second 500000 --online 2000000 --retention-days 365 --costs costs.json

Contacts no server. The result is an extrapolation from small clusters on one machine; docs/scaling.md says what
was measured.")]
pub struct Args {
    /// Output of `skein bench scale -o json` on your hardware [default: the costs in docs/scaling.md]
    #[arg(long, value_name = "FILE")]
    costs: Option<PathBuf>,
    /// Use the built-in costs of frames of 64 messages, instead of those of single messages with receipts
    #[arg(long, conflicts_with = "costs")]
    batched: bool,
    #[command(flatten)]
    workload: Workload,
    #[command(flatten)]
    machines: Machines,
}

/// The load that a cluster must carry.
#[derive(ClapArgs, Debug)]
pub struct Workload {
    /// Messages sent per second at the peak
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..), required_unless_present = "room_viewers")]
    messages_per_second: Option<u64>,
    /// Clients connected at the peak
    #[arg(long, value_name = "N", required_unless_present = "room_viewers")]
    online: Option<u64>,
    /// Viewers of one room at the peak, in addition to --online
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    room_viewers: Option<u32>,
    /// Messages per second in that room, in addition to --messages-per-second
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u32).range(1..=10_000), requires = "room_viewers")]
    room_rate: u32,
    /// Mean length of a message's text
    #[arg(long, value_name = "BYTES", default_value_t = 200)]
    message_bytes: u32,
    /// Mean number of connections that receive a message
    #[arg(long, value_name = "N", default_value_t = 2.0, value_parser = positive_number)]
    recipients: f64,
    /// Mean number of conversations of a connected user
    #[arg(long, value_name = "N", default_value_t = 50)]
    conversations: u32,
    /// Mean lifetime of a connection
    #[arg(long, value_name = "TIME", default_value = "30min", value_parser = positive_duration)]
    session: Duration,
    /// Days for which messages are kept
    #[arg(long, value_name = "DAYS", default_value_t = 30.0, value_parser = positive_number)]
    retention_days: f64,
    /// Mean message rate over a day, as a fraction of the peak
    #[arg(long, value_name = "FRACTION", default_value_t = 0.3, value_parser = fraction)]
    average_load: f64,
    /// Replicas of each shard: 3 or 5
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = replica_count)]
    replicas: u8,
}

/// The machines that a cluster is built from.
#[derive(ClapArgs, Debug)]
pub struct Machines {
    /// CPU cores of a node
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = value_parser!(u16).range(1..))]
    node_cores: u16,
    /// Memory of a node
    #[arg(long, value_name = "SIZE", default_value = "256GiB", value_parser = positive_size)]
    node_memory: u64,
    /// Disk space of a node
    #[arg(long, value_name = "SIZE", default_value = "60TB", value_parser = positive_size)]
    node_disk: u64,
    /// Bytes that a node's disks can write per second
    #[arg(long, value_name = "SIZE", default_value = "2GB", value_parser = positive_size)]
    node_disk_writes: u64,
    /// CPU cores of a gateway
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = value_parser!(u16).range(1..))]
    gateway_cores: u16,
    /// Memory of a gateway
    #[arg(long, value_name = "SIZE", default_value = "64GiB", value_parser = positive_size)]
    gateway_memory: u64,
    /// Connections that a gateway may hold
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1..))]
    gateway_connections: u32,
    /// Network speed of every machine in Gbit/s, in each direction
    #[arg(long, value_name = "N", default_value_t = 25.0, value_parser = positive_number)]
    network_gbits: f64,
    /// Highest planned use of any resource. The rest absorbs bursts, and the loss of one zone in three
    #[arg(long, value_name = "FRACTION", default_value_t = 0.6, value_parser = fraction)]
    utilization: f64,
}

impl Workload {
    /// Returns the peak number of messages per second, those of the room included.
    fn rate(&self) -> f64 {
        self.messages_per_second.unwrap_or(0) as f64 + self.room_rate()
    }

    fn room_rate(&self) -> f64 {
        self.room_viewers.map_or(0.0, |_| self.room_rate.into())
    }

    /// Returns the peak number of clients that are not viewers.
    fn online(&self) -> f64 {
        self.online.unwrap_or(0) as f64
    }

    fn viewers(&self) -> f64 {
        self.room_viewers.unwrap_or(0).into()
    }
}

/// Runs the command.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    let measured = match &args.costs {
        Some(file) => read_costs(file)?,
        None => serde_json::from_str(if args.batched { costs::BATCHED } else { costs::SINGLE })?,
    };
    let model = CostModel::fit(&measured.clusters).filter(|_| measured.replicas > 0).context(
        "the costs must come from at least two clusters of increasing size that carried messages: run \
         `skein bench scale --nodes 3,6,9 -o json`",
    )?;
    let demand = Demand {
        workload: &args.workload,
        model,
        replica_ratio: f64::from(args.workload.replicas) / f64::from(measured.replicas),
        measured_message_bytes: measured.message_bytes as f64,
        batch: measured.batch,
    };
    let plan = cluster::plan(&demand, &args.machines);
    let report = Report {
        room: args.workload.room_viewers.map(|viewers| Room {
            viewers,
            messages_per_second: args.workload.room_rate,
            viewers_per_gateway: viewers.div_ceil(plan.gateways as u32),
            extrapolated: true,
        }),
        plan,
        fitted_nodes: model.fitted_sizes(),
        predictions: model.compare_with(&measured.clusters),
        warnings: warnings_about(&measured),
    };
    report.print(&mut Printer::new(globals))
}

fn read_costs(file: &Path) -> anyhow::Result<Measurements> {
    let text = skein_input::read_file(file, COSTS_FILE_BYTES_MAX);
    let text = text.with_context(|| format!("cannot read {}", file.display()))?;
    serde_json::from_str(&text)
        .with_context(|| format!("{} is not the output of `skein bench scale -o json`", file.display()))
}

fn warnings_about(measured: &Measurements) -> Vec<&'static str> {
    let mut warnings = Vec::new();
    if !measured.release_build {
        warnings.push("the costs were measured with a debug build, so the CPU figures are many times too high");
    }
    if measured.clusters.iter().any(|cluster| cluster.gateways.is_empty()) {
        warnings.push("the costs were measured without standalone gateways, so the nodes are charged for their work");
    }
    if measured.batch > 1 {
        warnings
            .push("the costs are those of batched messages; phones send single ones, which cost several times more");
    }
    warnings
}

fn positive_number(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number: &f64| *number > 0.0 && *number <= 1e9);
    number.ok_or_else(|| "must be a number above 0 and at most 1000000000".into())
}

fn fraction(text: &str) -> Result<f64, String> {
    let number = positive_number(text).ok().filter(|number| *number <= 1.0);
    number.ok_or_else(|| "must be a number above 0 and at most 1".into())
}

fn positive_size(text: &str) -> Result<u64, String> {
    Some(skein_input::parse_size(text)?).filter(|bytes| *bytes > 0).ok_or_else(|| "must be above 0".into())
}

fn positive_duration(text: &str) -> Result<Duration, String> {
    Some(crate::common::args::duration(text)?).filter(|time| !time.is_zero()).ok_or_else(|| "must be above 0".into())
}

fn replica_count(text: &str) -> Result<u8, String> {
    text.parse().ok().filter(|count| [3, 5].contains(count)).ok_or_else(|| "must be 3 or 5".into())
}
