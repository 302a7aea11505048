//! `skein bench attach`: measures the cost of connecting, subscribing and catching up.
//!
//! An attach is a connect, a catch-up and a subscription to live delivery. The benchmark uses a standalone gateway, to
//! separate the gateway's cost of connecting from the core node's cost of subscribing. First, one user with thousands
//! of conversations attaches repeatedly, one attach at a time. Then thousands of users attach with one conversation
//! each.
//!
//! For a user who has missed nothing, the core node's cost includes everything it does for a new connection. `cargo
//! bench --bench announced` measures only the check for new data, and has a separate target.

use std::time::{Duration, Instant};

use clap::Args as ClapArgs;
use serde::Serialize;

use super::cpu::CpuSecondsByThread;
use super::crowd::{ClientWorkerPool, CrowdPlan, DEFAULT_CONCURRENT_CONNECTS};
use super::group::Group;
use super::memory::{least_squares_slope, resident_bytes};
use super::reader::Reader;
use super::report::{MeasurementTarget, Printable, print_report};
use super::target::{ShardsArg, Target, TargetArgs};
use crate::common::exit::{Failure, Outcome};
use crate::common::output::GlobalOptions;
use crate::harness::local::LocalCluster;
use crate::load::latency::{Latency, Percentiles};

/// Target for the CPU time, summed over all server processes, to connect and catch up a user with 2,000 conversations.
const TARGET_ATTACH_CPU_MS: f64 = 20.0;
/// Target for the number of clients that are connected and caught up per second of server CPU time.
const TARGET_ATTACHES_PER_CPU_S: f64 = 1000.0;
/// Average number of messages per conversation when the user connects and catches up.
const MESSAGES_PER_CONVERSATION: u64 = 20;
const MESSAGES_PER_S: f64 = 20_000.0;
/// Number of samples of the core node's memory use, taken while the first half of the users connect.
const MEMORY_SAMPLES: usize = 4;
/// How long to wait for the servers to settle after a load, and how long to measure their idle CPU use.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Arguments of `skein bench attach`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "\
Examples:
  skein bench attach -o json
  skein bench attach --conversations 2000 --users 10000

Starts a core and a standalone gateway. \"up to date\" means users who connect without having missed anything.
Their cost on the core covers HTTP/2, the session and device checks, and the check for new data in every
shard.")]
pub struct Args {
    /// Number of conversations of the one user who connects and subscribes (attaches) repeatedly
    #[arg(long, default_value_t = 2000)]
    conversations: usize,
    /// Number of attaches by that user; a user may have at most 64 connections
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=60))]
    attaches: u64,
    /// Number of users with one conversation each
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2..=99_999))]
    users: u32,
    /// Extra configuration setting for the core node and the gateway
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    shards: ShardsArg,
}

/// Latency and CPU cost of one attach (connect and catch up) in one phase of the benchmark.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct AttachCost {
    /// The latency from connecting until the client has caught up on everything that it missed.
    took_ms: Percentiles,
    /// Gateway CPU time per attach (a client connecting and catching up), in microseconds.
    gateway_us: f64,
    /// CPU time that the core node spends per attach (catching up and subscribing one connection), in microseconds.
    core_us: f64,
}

/// Results of `skein bench attach`.
#[derive(Clone, Debug, Serialize)]
struct Report {
    conversations: usize,
    /// Cost for the user with many conversations to attach without a session cursor (a saved sync position).
    first: AttachCost,
    /// Cost for the user with many conversations to attach (catch up and subscribe) when their saved sync position is
    /// already up to date.
    again: AttachCost,
    users: u32,
    /// Cost for users who each have one conversation to attach (catch up and subscribe) without a saved sync position.
    /// Many users attach concurrently.
    crowd: AttachCost,
    /// The same measurement as `crowd`, but with each user's session cursor already up to date. No new data is sent,
    /// but the cost still includes HTTP/2 and authentication.
    crowd_again: AttachCost,
    /// Attaches (subscriptions of a connection to live delivery) per second of CPU time, counting the gateway and the
    /// core node together.
    attaches_per_cpu_s: f64,
    /// How much the core node's memory grows, in bytes, for each additional user subscribed to live delivery.
    announced_user_bytes: Option<f64>,
    gates: Vec<MeasurementTarget>,
}

/// The gateway and core node processes that the benchmark measures.
struct MeasuredProcesses<'a> {
    cluster: &'a LocalCluster,
    /// CPU use of the gateway and of the core node when idle, where 1.0 is one fully used CPU.
    idle: [f64; 2],
}

/// Runs `skein bench attach`.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    let settings = [format!("limits.group_members={}", args.users.max(10_000) + 1)];
    let asked = TargetArgs::for_own_nodes(&args.settings, args.shards);
    let cluster = LocalCluster::start_with_gateways(1, 1, asked.shard_count(1)?, &asked.arguments(&settings))?;
    let target = Target::of_all(globals, &cluster);
    let (first, again) = measure_one_user(args, &target, &cluster)?;
    let (crowd, crowd_again, announced_user_bytes) = measure_many_users(args, &target, &cluster)?;
    let attaches_per_cpu_s = 1e6 / (crowd.gateway_us + crowd.core_us);
    let gates = vec![
        MeasurementTarget::at_most(
            "CPU ms to connect a user with many conversations",
            (first.gateway_us + first.core_us) / 1e3,
            TARGET_ATTACH_CPU_MS,
        ),
        MeasurementTarget::at_least("attaches/s of CPU", attaches_per_cpu_s, TARGET_ATTACHES_PER_CPU_S),
    ];
    let (conversations, users) = (args.conversations, args.users);
    let report = Report {
        conversations,
        first,
        again,
        users,
        crowd,
        crowd_again,
        attaches_per_cpu_s,
        announced_user_bytes,
        gates,
    };
    print_report(&report, globals.output)
}

/// Measures the cost of catching up and subscribing ("attaching") for a user with many conversations. It measures first
/// without a saved sync position (session cursor), then with an up-to-date one.
fn measure_one_user(args: &Args, target: &Target, cluster: &LocalCluster) -> Result<(AttachCost, AttachCost), Failure> {
    eprintln!("bench: measuring a user with {} conversations", args.conversations);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let reader = runtime.block_on(Reader::create(target, args.conversations))?;
    reader.write(target, args.conversations as u64 * MESSAGES_PER_CONVERSATION, MESSAGES_PER_S)?;
    let attaches = args.attaches as usize;
    let members = vec![reader.account.clone(); attaches];
    let servers = vec![cluster.gateways[0].listen.into()];
    let mut crowd = ClientWorkerPool::start(&CrowdPlan { servers, members, ..CrowdPlan::default() }, 1)?;
    let testbed = MeasuredProcesses::with_idle_baseline(cluster);
    let first = testbed.measure_attach_cost(&mut crowd, attaches, 1)?;
    crowd.leave()?;
    std::thread::sleep(SETTLE_TIME);
    Ok((first, testbed.measure_attach_cost(&mut crowd, attaches, 1)?))
}

/// Measures the cost of attaching (catching up and subscribing to live delivery) for many users who each have one
/// conversation: first without a saved sync position, then with one. Also returns the core node's memory growth per
/// user.
fn measure_many_users(
    args: &Args,
    target: &Target,
    cluster: &LocalCluster,
) -> Result<(AttachCost, AttachCost, Option<f64>), Failure> {
    eprintln!("bench: measuring {} users with one conversation each", args.users);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let group = runtime.block_on(Group::create(target, args.users as usize))?;
    let mut crowd = ClientWorkerPool::start(&group.plan(vec![cluster.gateways[0].listen.into()]), 1)?;
    let testbed = MeasuredProcesses::with_idle_baseline(cluster);
    let (half, all) = (args.users as usize / 2, args.users as usize);
    let mut resident = Vec::with_capacity(MEMORY_SAMPLES + 1);
    let mut look = |announced: usize| {
        std::thread::sleep(SETTLE_TIME);
        resident.extend(resident_bytes(cluster.nodes[0].pid).map(|bytes| (announced as u64, bytes)));
    };
    for upto in (1..=MEMORY_SAMPLES).map(|step| half * step / MEMORY_SAMPLES) {
        crowd.connect(upto)?;
        look(upto);
    }
    let first = testbed.measure_attach_cost(&mut crowd, all, DEFAULT_CONCURRENT_CONNECTS)?;
    look(all);
    let grown = (!resident.is_empty()).then(|| least_squares_slope(&resident));
    crowd.leave()?;
    std::thread::sleep(SETTLE_TIME);
    Ok((first, testbed.measure_attach_cost(&mut crowd, all, DEFAULT_CONCURRENT_CONNECTS)?, grown))
}

impl<'a> MeasuredProcesses<'a> {
    /// Waits for the server processes to settle, then measures their CPU use while idle, as a baseline.
    fn with_idle_baseline(cluster: &'a LocalCluster) -> MeasuredProcesses<'a> {
        let mut testbed = MeasuredProcesses { cluster, idle: [0.0; 2] };
        std::thread::sleep(SETTLE_TIME);
        let before = testbed.cpu_seconds();
        std::thread::sleep(SETTLE_TIME);
        let after = testbed.cpu_seconds();
        testbed.idle = [0, 1].map(|at| (after[at] - before[at]) / SETTLE_TIME.as_secs_f64());
        testbed
    }

    /// Returns the CPU seconds that the gateway and the core node have used so far.
    fn cpu_seconds(&self) -> [f64; 2] {
        [&self.cluster.gateways[0], &self.cluster.nodes[0]].map(|node| CpuSecondsByThread::of(node.pid).seconds())
    }

    /// Connects the first `upto` clients of `crowd`. Returns the cost of connecting and catching up one client, with
    /// the servers' idle CPU use subtracted.
    fn measure_attach_cost(
        &self,
        crowd: &mut ClientWorkerPool,
        upto: usize,
        at_once: usize,
    ) -> anyhow::Result<AttachCost> {
        let (before, begun) = (self.cpu_seconds(), Instant::now());
        let arrival = crowd.connect_at_once(upto, at_once)?;
        let (after, seconds) = (self.cpu_seconds(), begun.elapsed().as_secs_f64());
        let each = |at: usize| (after[at] - before[at] - self.idle[at] * seconds) * 1e6 / arrival.members as f64;
        Ok(AttachCost { took_ms: Latency::of(&arrival.took).percentiles(), gateway_us: each(0), core_us: each(1) })
    }
}

impl AttachCost {
    fn to_text(self) -> String {
        format!(
            "{:.0} us of CPU in the gateway, {:.0} in the core node; {}",
            self.gateway_us,
            self.core_us,
            self.took_ms.to_text()
        )
    }
}

impl Printable for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let bytes =
            self.announced_user_bytes.map_or("unknown".into(), |bytes| format!("{bytes:.0} bytes in the core node"));
        vec![
            ("one user", format!("{} conversations, one attach (connect and catch up) at a time", self.conversations)),
            ("  from nothing", self.first.to_text()),
            ("  up to date", self.again.to_text()),
            (
                "a crowd",
                format!("{} users with one conversation, {DEFAULT_CONCURRENT_CONNECTS} connecting at once", self.users),
            ),
            ("  from nothing", self.crowd.to_text()),
            ("  up to date", self.crowd_again.to_text()),
            ("announced user", bytes),
        ]
    }

    fn gates(&self) -> &[MeasurementTarget] {
        &self.gates
    }

    /// Always 0, because the run is aborted if any connection fails to subscribe.
    fn faults(&self) -> u64 {
        0
    }
}
