//! `skein bench reconnect`: a gateway dies, and all its clients come back to another one at once.
//!
//! They are members of one group to which somebody goes on writing, so the checker sees whether anybody misses anything or hears it in
//! another order. Beside them others, who were at the living gateway all the time, write to each other as before: the storm is all that
//! differs between those of their messages that are compared.

use std::time::Duration;

use clap::Args as ClapArgs;
use gateway::config::Config;
use serde::Serialize;

use super::beside::{BesideReport, Turns, in_turns};
use super::cpu::Cpu;
use super::crowd::plan::Order;
use super::crowd::{Arrival, Crowd, CrowdReport};
use super::group::Group;
use super::latency::{Latency, Percentiles};
use super::local::LocalCluster;
use super::poll::{monotonic_ns, raise_open_files};
use super::send::plan::{Texts, Window};
use super::send::sender::{Counts, Load, Senders};
use super::target::{Target, TargetArgs};
use super::told::{Gate, Told, tell};
use super::verdict::Verdict;
use crate::exit::{Failure, Outcome};
use crate::output::Globals;

/// Seconds from the gateway's death until all are caught up.
const GATE_SECONDS: f64 = 15.0;
/// Connect and attach, for a second of CPU.
const GATE_PER_CPU_S: f64 = 1000.0;
/// p99 of those who stayed, during the storm over before and after it.
const GATE_BESIDE: f64 = 2.0;
/// So much of the measured time has passed when the gateway dies.
const DIES_AFTER: f64 = 0.25;
/// From the last one's return until it is calm again.
const SETTLES_NS: u64 = 500_000_000;

/// Arguments.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "Examples:\n  skein bench reconnect --members 10000 -o json\n\n\
    Starts a core and two gateways of its own. Exit code 5: somebody missed a message, or heard one in another order.")]
pub struct Args {
    /// Clients of the gateway that dies
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=99_999))]
    members: u32,
    /// Milliseconds within which they come back
    #[arg(long, default_value_t = 1000)]
    within_ms: u64,
    /// Messages a second to the group they are all in
    #[arg(long, default_value_t = 1.0)]
    rate: f64,
    /// Messages a second between those who stay
    #[arg(long, default_value_t = 500.0)]
    beside: f64,
    /// Seconds measured; the gateway dies after a quarter of them
    #[arg(long, default_value_t = 20.0)]
    seconds: f64,
    /// Another setting of all three: KEY=VALUE
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

/// What is told.
#[derive(Clone, Debug, Serialize)]
struct Report {
    members: u32,
    /// Seconds from the gateway's death until the last one was caught up.
    all_caught_up_s: f64,
    /// From the moment each wanted to be back until it was caught up.
    attach_ms: Percentiles,
    /// For a second of CPU of the core and the living gateway, which do everything else in it, too.
    attaches_per_cpu_s: f64,
    /// Messages to the group.
    sent: u64,
    deliveries: u64,
    #[serde(flatten)]
    verdict: Verdict,
    /// Told again to who came back: allowed, the cursor may lag.
    repeated: u64,
    /// Those who stayed.
    stayed: BesideReport,
    gates: Vec<Gate>,
}

/// Runs it.
pub fn run(args: &Args, globals: &Globals) -> Outcome {
    for figure in [args.rate, args.beside, args.seconds] {
        if !(figure.is_finite() && figure > 0.0) {
            return Err(Failure::Usage("--rate, --beside and --seconds must be above 0".into()));
        }
    }
    raise_open_files();
    let settings = [format!("limits.group_members={}", args.members.max(10_000) + 1)];
    let asked = TargetArgs { settings: args.settings.clone(), ..TargetArgs::default() };
    let cluster = LocalCluster::start_with_gateways(1, 2, Config::dev().shards, &asked.arguments(&settings))?;
    tell(&measure(args, &Target::of_all(globals, &cluster), &cluster)?, globals.output)
}

fn measure(args: &Args, target: &Target, cluster: &LocalCluster) -> Result<Report, Failure> {
    let (dies, lives) = (cluster.gateways[0], cluster.gateways[1]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    eprintln!("bench: {} members connect to a gateway", args.members);
    let group = runtime.block_on(Group::create(target, args.members as usize))?;
    let mut crowd = Crowd::start(&group.plan(vec![dies.listen]), 1)?;
    crowd.connect(args.members as usize)?;
    crowd.tell(&Order::ComeBack { servers: vec![lives.listen], within_ms: args.within_ms })?;

    let load = Load { batch: 1, rate: Some(args.rate), window_frames: 1024 };
    let (owner, texts) = (std::slice::from_ref(&group.owner), Texts::open(None)?);
    let mut senders = Senders::connect(&[lives.listen], owner, vec![group.pair()], texts, load)?;
    eprintln!("bench: the gateway dies after {} s", args.seconds * DIES_AFTER);
    let mut storm = None;
    let stayed = in_turns((args.beside, args.seconds), target, &[lives.listen], |window| {
        std::thread::scope(|scope| {
            let writes = scope.spawn(|| senders.run(window, || (), None));
            let made = Storm::make(cluster, &mut crowd, args.members, window);
            writes.join().map_err(|_| anyhow::anyhow!("who writes to the group panicked"))??;
            anyhow::Ok(storm.insert(made?).turns(window))
        })
    })?;
    let storm = storm.expect("there would be no turns without it");
    let received = crowd.finish(senders.counts().acked)?;
    Ok(report(args, &storm, (senders.counts(), &received), stayed))
}

/// From a gateway's death until the last of its clients was back.
struct Storm {
    died_ns: u64,
    back: Arrival,
    /// Of the living.
    used: Cpu,
}

impl Storm {
    /// Kills the first gateway when it is time, and waits for its clients.
    fn make(cluster: &LocalCluster, crowd: &mut Crowd, members: u32, window: Window) -> anyhow::Result<Storm> {
        let dies_ns = window.from_ns + ((window.to_ns - window.from_ns) as f64 * DIES_AFTER) as u64;
        std::thread::sleep(Duration::from_nanos(dies_ns.saturating_sub(monotonic_ns())));
        let cpu = || Cpu::of_all(&[cluster.gateways[1].pid, cluster.nodes[0].pid]);
        let (died_ns, before) = (monotonic_ns(), cpu());
        cluster.gateways[0].kill()?;
        let back = crowd.come_back(members.into())?;
        Ok(Storm { died_ns, back, used: cpu().since(&before) })
    }

    /// What of the measured time was calm, and what was not.
    fn turns(&self, window: Window) -> Turns {
        let calm_ns = (self.back.last_ns + SETTLES_NS).min(window.to_ns);
        Turns {
            alone: vec![Window { to_ns: self.died_ns.min(calm_ns), ..window }, Window { from_ns: calm_ns, ..window }],
            beside: vec![Window { from_ns: self.died_ns, to_ns: self.back.last_ns }],
        }
    }
}

fn report(args: &Args, storm: &Storm, (counts, received): (&Counts, &CrowdReport), stayed: BesideReport) -> Report {
    let Storm { died_ns, back, used } = storm;
    let all_caught_up_s = Duration::from_nanos(back.last_ns.saturating_sub(*died_ns)).as_secs_f64();
    let found = received.findings;
    let attaches_per_cpu_s = back.members as f64 / used.seconds();
    let gates = vec![
        Gate::at_most("seconds until all are caught up", all_caught_up_s, GATE_SECONDS),
        Gate::at_least("attaches/s of CPU", attaches_per_cpu_s, GATE_PER_CPU_S),
        Gate::at_most("p99 of who stayed over before and after", stayed.ratio, GATE_BESIDE),
    ];
    Report {
        members: args.members,
        all_caught_up_s,
        attach_ms: Latency::of(&back.took).percentiles(),
        attaches_per_cpu_s,
        sent: counts.acked,
        deliveries: found.received,
        verdict: Verdict::of(&found, counts),
        repeated: received.repeated,
        stayed,
        gates,
    }
}

impl Told for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let checked = format!(
            "{} messages, {} deliveries; {}; {} told again to who came back",
            self.sent,
            self.deliveries,
            self.verdict.words(),
            self.repeated
        );
        vec![
            ("all caught up", format!("{} members, {:.2} s after the death", self.members, self.all_caught_up_s)),
            ("each", self.attach_ms.words()),
            ("checked", checked),
            ("who stayed", self.stayed.words()),
        ]
    }

    fn gates(&self) -> &[Gate] {
        &self.gates
    }

    fn faults(&self) -> u64 {
        self.verdict.faults() + self.stayed.faults
    }
}
