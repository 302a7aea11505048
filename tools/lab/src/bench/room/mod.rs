//! `skein bench room`: one room, tens of thousands of viewers on standalone gateways, every delivery checked.
//!
//! The writers run in this process and the viewers in others. See benches/README.md for the method.

use std::time::Duration;

use clap::{Args as ClapArgs, value_parser};
use gateway::config::Config;

use super::cpu::CpuSecondsByThread;
use super::crowd::plan::WorkerCommand;
use super::crowd::{ClientWorkerPool, CrowdPlan};
use super::group::Group;
use super::memory::anonymous_bytes;
use super::report::print_report;
use super::send::plan::Window;
use super::side_load::measure_alternating;
use super::target::{ShardsArg, Target, TargetArgs};
use crate::common::exit::{Failure, Outcome};
use crate::common::open_files::connections_max;
use crate::common::output::GlobalOptions;
use crate::harness::local::{LocalAddress, LocalCluster};
use crate::harness::metrics_page::MetricsPage;
use crate::load::accounts::{self, Account};
use crate::load::endpoint::Endpoint;
use report::{Report, RoomMeasurements, Work};
use writers::Writers;

mod report;
mod writers;

/// The default number of viewers for each core. One push a second to each takes about half of it, the client's work
/// included.
const VIEWERS_PER_CORE: usize = 25_000;
/// The share of a gateway's connections that viewers may take. Guests are refused at 90 %.
const VIEWER_CONNECTIONS_PERCENT: usize = 85;
/// The most gateways that a run starts.
const GATEWAYS_MAX: u16 = 64;
/// The number of memory samples while the viewers connect.
const MEMORY_STEPS: usize = 3;

/// Arguments of `skein bench room`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "\
Examples:
  skein bench room -o json
  skein bench room --viewers 10000 --users --rate 200

Starts a core node and standalone gateways. The exit code is 5 if a delivery was lost, duplicated, altered or out of
order, or if a message or a recall of the room's owner was skipped.")]
pub struct Args {
    /// Number of viewers [default: 25,000 for each CPU core, if the open file limit allows]
    #[arg(long, value_parser = value_parser!(u32).range(MEMORY_STEPS as i64..=10_000_000))]
    viewers: Option<u32>,
    /// Watch as signed-in users, instead of as guests
    #[arg(long)]
    users: bool,
    /// Number of standalone gateways [default: as many as the viewers need, and at least 2]
    #[arg(long, value_parser = value_parser!(u16).range(1..=GATEWAYS_MAX as i64))]
    gateways: Option<u16>,
    /// Messages per second from a member. The owner adds one message and one recall a second
    #[arg(long, default_value_t = 20.0)]
    rate: f64,
    /// Seconds to measure
    #[arg(long, default_value_t = 20.0)]
    seconds: f64,
    /// Messages per second of the 1:1 traffic that is measured afterwards, with and without the room's load
    #[arg(long, value_name = "RATE", default_value_t = 500.0)]
    beside: f64,
    /// Idle seconds before each of three memory samples; a gateway releases its buffers within 30 seconds
    #[arg(long, default_value_t = 32.0)]
    settle: f64,
    /// Number of viewer processes; more are started if the open file limit requires it
    #[arg(long, default_value_t = 1)]
    receivers: usize,
    /// Extra configuration setting for the core node and the gateways
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    shards: ShardsArg,
}

/// Runs the benchmark.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    if ![args.rate, args.beside, args.seconds].iter().all(|figure| *figure > 0.0 && *figure <= 1e6) {
        return Err(Failure::Usage("--rate, --beside and --seconds must be above 0 and at most 1000000".into()));
    }
    if !(0.0..=3600.0).contains(&args.settle) {
        return Err(Failure::Usage("--settle must be from 0 to 3600".into()));
    }
    let connections = connections_max().min(Config::dev().limits.connections as usize);
    let (viewers, gateways) = args.viewers_and_gateways(std::thread::available_parallelism()?.get(), connections)?;
    let asked = TargetArgs::for_own_nodes(&args.settings, args.shards);
    let settings = asked.arguments(&["abuse.guests=true".into()]);
    let cluster = LocalCluster::start_with_gateways(1, gateways, asked.shard_count(1)?, &settings)?;
    let measured = measure(args, viewers, &Target::of_all(globals, &cluster), &cluster)?;
    print_report(&Report::of(args, measured), globals.output)
}

impl Args {
    /// Sizes the run for a machine with `cores` cores, on which a gateway can hold `connections` connections.
    fn viewers_and_gateways(&self, cores: usize, connections: usize) -> Result<(usize, u16), Failure> {
        let each = (connections * VIEWER_CONNECTIONS_PERCENT / 100).max(MEMORY_STEPS);
        let gateways = usize::from(self.gateways.unwrap_or(GATEWAYS_MAX));
        let held = (cores * VIEWERS_PER_CORE).min(each * gateways.min(2 * cores));
        let viewers = self.viewers.map_or(held, |viewers| viewers as usize);
        if viewers > each * gateways {
            return Err(Failure::Usage(format!(
                "{viewers} viewers need more gateways than {gateways}, because each holds {each} on this machine"
            )));
        }
        Ok((viewers, self.gateways.unwrap_or(viewers.div_ceil(each).max(2) as u16)))
    }
}

fn measure(args: &Args, viewers: usize, target: &Target, cluster: &LocalCluster) -> Result<RoomMeasurements, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let gateways = &cluster.gateways[..];
    let servers: Vec<Endpoint> = gateways.iter().map(|gateway| gateway.listen.into()).collect();
    let room = runtime.block_on(writers::create_room(target))?;
    let members = runtime.block_on(viewer_accounts(target, viewers, args.users))?;
    let mut crowd = ClientWorkerPool::start(&crowd_plan(&room, members, &servers), args.receivers)?;
    let resident = connect_in_steps(&mut crowd, viewers, gateways, Duration::from_secs_f64(args.settle))?;

    let mut writers = Writers::connect(runtime, &room, &servers, args.rate)?;
    eprintln!("bench: {} s of load", args.seconds);
    let (window, work) = measure_load(args.seconds, &mut writers, &mut crowd, cluster)?;
    let resident_loaded = resident_bytes_of(gateways);

    eprintln!("bench: {} messages/s between two users, alternately with and without the room's load", args.beside);
    let beside = measure_alternating((args.beside, args.seconds), target, &servers, |turn| {
        writers.run(turn, &mut crowd, || ())
    })?;
    let received = crowd.finish(writers.records())?;
    let gateways = gateways.len();
    Ok(RoomMeasurements { viewers, gateways, resident, resident_loaded, window, work, beside, received, writers })
}

/// Returns an account for each viewer. That of a guest has no token.
async fn viewer_accounts(target: &Target, viewers: usize, are_users: bool) -> Result<Vec<Account>, Failure> {
    if !are_users {
        return Ok(vec![Account { user: 0, token: String::new() }; viewers]);
    }
    let names: Vec<String> = (1..=viewers).map(|n| format!("bench-viewer-{n}")).collect();
    Ok(accounts::prepare(&target.admin, &target.globals, &names).await?.1)
}

fn crowd_plan(room: &Group, members: Vec<Account>, servers: &[Endpoint]) -> CrowdPlan {
    CrowdPlan { members, room_owner: Some(room.owner.user), ..room.plan(servers.to_vec()) }
}

/// Connects the viewers. Returns a sample of (viewers, the gateways' resident bytes) for each step.
fn connect_in_steps(
    crowd: &mut ClientWorkerPool,
    viewers: usize,
    gateways: &[LocalAddress],
    settle: Duration,
) -> anyhow::Result<Vec<(u64, u64)>> {
    let sample = |step| {
        let upto = viewers * step / MEMORY_STEPS;
        crowd.connect(upto)?;
        eprintln!("bench: {upto} viewers on {} gateways", gateways.len());
        std::thread::sleep(settle);
        Ok((upto as u64, resident_bytes_of(gateways)))
    };
    (1..=MEMORY_STEPS).map(sample).collect()
}

fn resident_bytes_of(gateways: &[LocalAddress]) -> u64 {
    gateways.iter().filter_map(|gateway| anonymous_bytes(gateway.pid)).sum()
}

/// Runs the room's load alone. Returns its window, and the servers' work.
fn measure_load(
    seconds: f64,
    writers: &mut Writers,
    crowd: &mut ClientWorkerPool,
    cluster: &LocalCluster,
) -> Result<(Window, Work), Failure> {
    let (https, pids): (Vec<_>, Vec<_>) = cluster.gateways.iter().map(|gateway| (gateway.http, gateway.pid)).unzip();
    let (before, window) = (MetricsPage::of_all(&https), Window::after(0.0, seconds));
    crowd.send(&WorkerCommand::Begin(window))?;
    let mut edges = Vec::with_capacity(2);
    let sample = || edges.push([CpuSecondsByThread::of(cluster.nodes[0].pid), CpuSecondsByThread::of_all(&pids)]);
    writers.run(window, crowd, sample)?;
    let [core_cpu_s, gateway_cpu_s] = [0, 1].map(|role| edges[1][role].since(&edges[0][role]).seconds());
    let after = MetricsPage::of_all(&https);
    let [reads, records_read] = ["skein_room_reads_total", "skein_room_records_total"]
        .map(|counter| after.since(&before, counter).unwrap_or(f64::NAN));
    Ok((window, Work { records: writers.records(), core_cpu_s, gateway_cpu_s, reads, records_read }))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn the_viewers_are_spread_over_as_many_gateways_as_they_need() {
        let size = |flags: &str, connections| {
            let args = Command::parse_from(format!("room {flags}").split_whitespace()).args;
            args.viewers_and_gateways(2, connections).ok()
        };
        assert_eq!(size("", 18_450), Some((50_000, 4)));
        assert_eq!(size("", 100_000), Some((50_000, 2)));
        assert_eq!(size("", 1000), Some((3400, 4)));
        assert_eq!(size("--gateways 1", 18_450), Some((15_682, 1)));
        assert_eq!(size("--viewers 100", 18_450), Some((100, 2)));
        assert_eq!(size("--viewers 50000 --gateways 2", 18_450), None);
    }
}
