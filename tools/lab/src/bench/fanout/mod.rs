//! `skein bench fanout`: one group, thousands of connected members, every delivery checked.
//!
//! The sender runs in this process and the receiving members in another. As a baseline, the same members first receive
//! the same bytes from a plain socket-writing loop instead of a server. See benches/README.md for the method.

use clap::Args as ClapArgs;

use super::group::Group;
use super::report::print_report;
use super::send::sender::LoadParameters;
use super::target::{Target, TargetArgs};
use crate::common::exit::{Failure, Outcome};
use crate::common::open_files::connections_max;
use crate::common::output::GlobalOptions;
use report::{FanoutMeasurements, Report};
use round::Round;
use stalled::StalledMembers;

mod baseline;
mod report;
mod round;
mod stalled;

/// Duration of the baseline, in seconds.
const BASELINE_SECONDS: f64 = 4.0;
/// Maximum frames in flight when sending at a fixed rate (open loop). A higher limit would only measure queueing delay.
const OPEN_LOOP_FRAMES_IN_FLIGHT: usize = 1024;

/// Arguments of `skein bench fanout`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "\
Examples:
  skein bench fanout --members 10000 --rate 5 --seconds 10 -o json
  skein bench fanout --members 10000 --rate max
  skein bench fanout --members 10000 --rate 5 --beside 500
  skein bench fanout --members 1000 --rate 50 --stalled 10000

The exit code is 5 if a delivery was lost, duplicated, altered or out of order.")]
pub struct Args {
    /// Number of connected members, not counting the writer
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=99_999))]
    members: u32,
    /// Messages per second (open loop), or "max" to send as fast as messages reach every member
    #[arg(long, default_value = "5")]
    rate: String,
    /// Seconds to measure
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Seconds of warm-up load
    #[arg(long, default_value_t = 2.0)]
    warmup: f64,
    /// With --rate max, the maximum number of messages sent but not yet received by every member
    #[arg(long, default_value_t = 32)]
    window: usize,
    /// Number of receiver processes; more than one helps on machines with many cores
    #[arg(long, default_value_t = 1)]
    receivers: usize,
    /// Afterwards, measure 1:1 traffic at this many messages per second
    ///
    /// The 1:1 traffic uses separate connections, and runs alternately with and without the group's load.
    #[arg(long, value_name = "RATE")]
    beside: Option<f64>,
    /// Add this many members that stop reading while their messages pile up
    ///
    /// For comparison, the load is also measured before these members stop reading.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=99_999))]
    stalled: Option<u32>,
    #[command(flatten)]
    target: TargetArgs,
}

/// Runs the benchmark.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    let load = args.load_parameters()?;
    let target = Target::open(&args.target, globals, 1, &args.server_settings())?;
    // Check the connection limit only for a server that the benchmark starts. An existing server has its own limits.
    if !target.listen.is_empty() && args.connected_member_count() as usize > connections_max() {
        return Err(Failure::Usage(format!("a local server accepts at most {} connections", connections_max())));
    }
    let report = measure(args, load, &target)?;
    print_report(&report, globals.output)
}

impl Args {
    /// Returns the number of connected group members, including the stalled ones, which stop reading.
    fn connected_member_count(&self) -> u32 {
        self.members + self.stalled.unwrap_or(0)
    }

    /// Returns the settings for a server that the benchmark starts.
    fn server_settings(&self) -> Vec<String> {
        // Add one, because the group's owner is also a member.
        let mut settings = vec![format!("limits.group_members={}", self.connected_member_count().max(10_000) + 1)];
        if self.stalled.is_some() {
            // Raise the server's timeouts to a day, because the stalled and idle connections must stay open until the
            // benchmark ends.
            settings.extend(["stalled", "idle"].map(|who| format!("limits.{who}_seconds=86400")));
        }
        settings
    }

    fn load_parameters(&self) -> Result<LoadParameters, Failure> {
        let usage = |what: &str| Err(Failure::Usage(what.into()));
        if !(self.seconds.is_finite() && self.seconds > 0.0 && self.warmup.is_finite() && self.warmup >= 0.0) {
            return usage("--seconds must be above 0, and --warmup must not be negative");
        }
        if self.beside.is_some_and(|rate| !(rate.is_finite() && rate > 0.0)) || self.window == 0 {
            return usage("--beside and --window must be above 0");
        }
        let rate = match self.rate.as_str() {
            "max" => None,
            number => match number.parse::<f64>() {
                Ok(rate) if rate.is_finite() && rate > 0.0 => Some(rate),
                _ => return usage("--rate must be a number above 0, or max"),
            },
        };
        Ok(LoadParameters {
            websocket: false,
            even_spread: false,
            batch: 1,
            rate,
            window_frames: if rate.is_some() { OPEN_LOOP_FRAMES_IN_FLIGHT } else { self.window },
        })
    }
}

fn measure(args: &Args, load: LoadParameters, target: &Target) -> Result<Report, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    eprintln!("bench: creating a group of {} members", args.members);
    let mut group = runtime.block_on(Group::create(target, args.members as usize))?;
    let log_bytes = runtime.block_on(group.measure_log_bytes(target))?;
    drop(runtime);
    let servers = target.servers(&group.server);

    eprintln!("bench: measuring the baseline, a bare loop that writes to the same number of sockets");
    let floor = baseline::measure(&group, load.rate, BASELINE_SECONDS, args.receivers)?;
    let once = |group: &mut Group| Round::run(args, load, target, group, &servers);
    let stalled = args.stalled.map(|members| StalledMembers::beside(target, &mut group, members, once)).transpose()?;
    let round = once(&mut group)?;
    let stalled = stalled.map(|stalled| stalled.report(&round));
    Ok(Report::of(args, FanoutMeasurements { load, log_bytes, floor, round, stalled }))
}
