//! `skein bench reconnect`: kills a gateway, whose clients all reconnect to another at once.
//!
//! The reconnecting clients belong to one group that keeps receiving messages, so the checker detects loss or
//! reordering. Other users, connected to the surviving gateway throughout, keep exchanging messages. Their latency is
//! compared with and without the reconnect storm, all else being equal.
//!
//! The other users send so few messages during one reconnect storm that a single disk stall would determine their p99.
//! The benchmark therefore runs several storms, each on fresh processes.

use std::time::Duration;

use clap::Args as ClapArgs;
use serde::Serialize;

use super::cpu::CpuSecondsByThread;
use super::crowd::plan::WorkerCommand;
use super::crowd::{ClientWorkerPool, ConnectProgress};
use super::group::Group;
use super::report::{MeasurementTarget, Printable, print_report};
use super::send::plan::{MessageTexts, Window};
use super::send::sender::{LoadParameters, Senders};
use super::side_load::{LoadWindows, SideLoad, SideLoadReport, measure_around_heavy_load};
use super::target::{ShardsArg, Target, TargetArgs};
use super::verdict::Verdict;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::GlobalOptions;
use crate::harness::disk_syncs::{self, SyncBucket};
use crate::harness::local::LocalCluster;
use crate::harness::metrics_page::MetricsPage;
use crate::load::latency::{Latency, Percentiles};
use crate::load::poll::monotonic_ns;

/// Target: all clients are caught up within this many seconds after their gateway is killed.
const TARGET_CATCH_UP_SECONDS: f64 = 15.0;
/// Target for the number of clients that reconnect and catch up per second of server CPU time.
const TARGET_RECONNECTS_PER_CPU_SECOND: f64 = 1000.0;
/// Target: during the reconnect storm, the p99 latency of users on the surviving gateway is at most this multiple of
/// their p99 before and after it.
const TARGET_SIDE_LOAD_P99_RATIO: f64 = 2.0;
/// Fraction of the measured time after which the gateway is killed.
const KILL_AT_FRACTION: f64 = 0.25;
/// The reconnect storm counts as over this long after the last client has reconnected.
const SETTLE_TIME_NS: u64 = 500_000_000;

/// Arguments of `skein bench reconnect`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "\
Examples:
  skein bench reconnect --members 10000 -o json

Starts a core node and two standalone gateways. The exit code is 5 if a member missed a message or received it
out of order.")]
pub struct Args {
    /// Number of clients on the gateway that is killed
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=99_999))]
    members: u32,
    /// Clients reconnect within this many milliseconds
    #[arg(long, default_value_t = 1000)]
    within_ms: u64,
    /// Messages per second sent to the group that all reconnecting clients belong to
    #[arg(long, default_value_t = 1.0)]
    rate: f64,
    /// Messages per second between users on the surviving gateway
    #[arg(long, default_value_t = 500.0)]
    beside: f64,
    /// Number of reconnect storms to run, each with a fresh core node and gateways
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    storms: u32,
    /// Seconds to measure per storm; the gateway is killed a quarter of the way in
    #[arg(long, default_value_t = 20.0)]
    seconds: f64,
    /// Extra configuration setting for the core node and both gateways
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    shards: ShardsArg,
}

/// The results of `skein bench reconnect`.
#[derive(Clone, Debug, Serialize)]
struct Report {
    members: u32,
    /// Seconds from killing the gateway until the last client was caught up, in the longest reconnect storm.
    all_caught_up_s: f64,
    /// Time from when each client was scheduled to reconnect until it had received everything that it missed.
    attach_ms: Percentiles,
    /// Reconnects per second of CPU time used by the core node and the surviving gateway. That CPU time includes their
    /// other work.
    attaches_per_cpu_s: f64,
    /// The number of messages sent to the group.
    sent: u64,
    deliveries: u64,
    #[serde(flatten)]
    verdict: Verdict,
    /// Records redelivered after a reconnect. This is allowed, because a client's sync cursor may lag behind what it
    /// has received.
    repeated: u64,
    /// The latency seen by the users whose gateway stayed up, measured across all reconnect storms.
    stayed: SideLoadReport,
    /// Latency of the users on the surviving gateway, for each reconnect storm.
    stayed_by_storm: Vec<SideLoadReport>,
    /// Histogram of journal fsync durations on the core nodes, during and around the reconnect storms.
    syncs: Vec<SyncBucket>,
    gates: Vec<MeasurementTarget>,
}

/// Accumulated results of the reconnect storms run so far.
#[derive(Default)]
struct ReconnectStormTotals {
    longest: Duration,
    back: ConnectProgress,
    cpu_seconds: f64,
    sent: u64,
    deliveries: u64,
    repeated: u64,
    verdict: Verdict,
    stayed: Vec<SideLoad>,
    /// How much each of the core nodes' metric counters increased during the measurements.
    grown: MetricsPage,
}

/// Runs the benchmark.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    for figure in [args.rate, args.beside, args.seconds] {
        if !(figure.is_finite() && figure > 0.0) {
            return Err(Failure::Usage("--rate, --beside and --seconds must be above 0".into()));
        }
    }
    let settings = [format!("limits.group_members={}", args.members.max(10_000) + 1)];
    let asked = TargetArgs::for_own_nodes(&args.settings, args.shards);
    let mut storms = ReconnectStormTotals::default();
    for storm in 1..=args.storms {
        eprintln!("bench: reconnect storm {storm} of {}: {} members connect to a gateway", args.storms, args.members);
        let cluster = LocalCluster::start_with_gateways(1, 2, asked.shard_count(1)?, &asked.arguments(&settings))?;
        storms.measure_storm(args, &Target::of_all(globals, &cluster), &cluster)?;
    }
    print_report(&storms.report(args.members), globals.output)
}

impl ReconnectStormTotals {
    /// Runs one reconnect storm (all clients of a killed gateway reconnect at once), and adds its results to the
    /// totals.
    fn measure_storm(&mut self, args: &Args, target: &Target, cluster: &LocalCluster) -> Outcome {
        let (core, dies, lives) = (cluster.nodes[0], cluster.gateways[0], cluster.gateways[1]);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let group = runtime.block_on(Group::create(target, args.members as usize))?;
        let mut crowd = ClientWorkerPool::start(&group.plan(vec![dies.listen.into()]), 1)?;
        crowd.connect(args.members as usize)?;
        crowd.send(&WorkerCommand::ComeBack { servers: vec![lives.listen.into()], within_ms: args.within_ms })?;

        let load = LoadParameters {
            batch: 1,
            rate: Some(args.rate),
            window_frames: 1024,
            websocket: false,
            even_spread: false,
        };
        let (owner, texts) = (std::slice::from_ref(&group.owner), MessageTexts::open(None)?);
        let mut senders = Senders::connect(&[lives.listen.into()], owner, vec![group.pair()], texts, load)?;
        eprintln!("bench: the gateway will be killed after {} s", args.seconds * KILL_AT_FRACTION);
        let before = MetricsPage::of(core.http);
        let stayed =
            measure_around_heavy_load((args.beside, args.seconds), target, &[lives.listen.into()], |window| {
                std::thread::scope(|scope| {
                    let writes = scope.spawn(|| senders.run(window, || (), None));
                    let storm =
                        ReconnectStorm::kill_gateway_and_await_reconnects(cluster, &mut crowd, args.members, window);
                    writes.join().map_err(|_| anyhow::anyhow!("the group's sender panicked"))??;
                    Ok(self.record_reconnect_storm(storm?, window))
                })
            })?;
        self.stayed.push(stayed);
        self.grown.add_growth(&before, &MetricsPage::of(core.http));

        let received = crowd.finish(senders.counts().acked)?;
        self.sent += senders.counts().acked;
        self.deliveries += received.findings.received;
        self.repeated += received.repeated;
        self.verdict.add(Verdict::of(&received.findings, senders.counts()));
        Ok(())
    }

    /// Adds the measurements of one reconnect storm (all clients of a dead gateway reconnecting at once) to the totals.
    /// Splits the measured time into the periods with and without the storm.
    fn record_reconnect_storm(
        &mut self,
        ReconnectStorm { died_ns, back, used }: ReconnectStorm,
        window: Window,
    ) -> LoadWindows {
        let storm = Window { from_ns: died_ns, to_ns: back.last_ns };
        self.longest = self.longest.max(Duration::from_nanos(storm.to_ns.saturating_sub(died_ns)));
        self.cpu_seconds += used.seconds();
        self.back.add(back);
        let calm_ns = (storm.to_ns + SETTLE_TIME_NS).min(window.to_ns);
        let alone = vec![Window { to_ns: died_ns.min(calm_ns), ..window }, Window { from_ns: calm_ns, ..window }];
        LoadWindows { alone, beside: vec![storm] }
    }

    fn report(self, members: u32) -> Report {
        let mut stayed = SideLoad::default();
        self.stayed.iter().for_each(|one| stayed.add(one));
        let (stayed, all_caught_up_s) = (stayed.report(), self.longest.as_secs_f64());
        let attaches_per_cpu_s = self.back.members as f64 / self.cpu_seconds;
        let gates = vec![
            MeasurementTarget::at_most("seconds until all clients catch up", all_caught_up_s, TARGET_CATCH_UP_SECONDS),
            MeasurementTarget::at_least("attaches/s of CPU", attaches_per_cpu_s, TARGET_RECONNECTS_PER_CPU_SECOND),
            MeasurementTarget::at_most(
                "p99 slowdown of clients that stayed connected",
                stayed.ratio,
                TARGET_SIDE_LOAD_P99_RATIO,
            ),
        ];
        Report {
            members,
            all_caught_up_s,
            attach_ms: Latency::of(&self.back.took).percentiles(),
            attaches_per_cpu_s,
            sent: self.sent,
            deliveries: self.deliveries,
            verdict: self.verdict,
            repeated: self.repeated,
            stayed,
            stayed_by_storm: self.stayed.iter().map(SideLoad::report).collect(),
            syncs: disk_syncs::of_journals(&MetricsPage::default(), &self.grown),
            gates,
        }
    }
}

/// A reconnect storm: the period from killing a gateway until its last client has reconnected.
struct ReconnectStorm {
    died_ns: u64,
    back: ConnectProgress,
    /// The CPU time used by the server processes that the benchmark did not kill.
    used: CpuSecondsByThread,
}

impl ReconnectStorm {
    /// Kills the first gateway at the scheduled time, and waits for its clients to reconnect.
    fn kill_gateway_and_await_reconnects(
        cluster: &LocalCluster,
        crowd: &mut ClientWorkerPool,
        members: u32,
        window: Window,
    ) -> anyhow::Result<ReconnectStorm> {
        let dies_ns = window.from_ns + ((window.to_ns - window.from_ns) as f64 * KILL_AT_FRACTION) as u64;
        std::thread::sleep(Duration::from_nanos(dies_ns.saturating_sub(monotonic_ns())));
        let cpu = || CpuSecondsByThread::of_all(&[cluster.gateways[1].pid, cluster.nodes[0].pid]);
        let (died_ns, before) = (monotonic_ns(), cpu());
        cluster.gateways[0].kill()?;
        let back = crowd.wait_for_reconnects(members.into())?;
        Ok(ReconnectStorm { died_ns, back, used: cpu().since(&before) })
    }
}

impl Printable for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let checked = format!(
            "{} messages, {} deliveries; {}; {} redelivered after reconnecting",
            self.sent,
            self.deliveries,
            self.verdict.to_text(),
            self.repeated
        );
        let ratios: Vec<String> = self.stayed_by_storm.iter().map(|one| format!("{:.2}", one.ratio)).collect();
        vec![
            (
                "all caught up",
                format!("{} members, at most {:.2} s after the gateway kill", self.members, self.all_caught_up_s),
            ),
            ("each", self.attach_ms.to_text()),
            ("checked", checked),
            ("still connected", self.stayed.to_text()),
            ("by storm", format!("{} x", ratios.join(", "))),
            ("syncs", disk_syncs::to_text(&self.syncs)),
        ]
    }

    fn gates(&self) -> &[MeasurementTarget] {
        &self.gates
    }

    fn faults(&self) -> u64 {
        self.verdict.faults() + self.stayed.faults
    }
}
