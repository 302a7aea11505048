//! `skein bench attach`: what it costs to be connected, announced and brought up to date.
//!
//! Through a gateway of its own, so that what connecting costs in front and what being announced costs behind are told apart. First one
//! user with thousands of conversations, again and again, one at a time; then thousands of users with one each.
//!
//! What the core takes for who is up to date is all that it does for somebody who connects. What finding no news takes of that,
//! `cargo bench --bench announced` measures, and holds against its gate.

use std::time::{Duration, Instant};

use clap::Args as ClapArgs;
use gateway::config::Config;
use serde::Serialize;

use super::cpu::Cpu;
use super::crowd::{AT_ONCE, Crowd, CrowdPlan};
use super::group::Group;
use super::latency::{Latency, Percentiles};
use super::local::LocalCluster;
use super::memory::{resident_bytes, slope};
use super::reader::Reader;
use super::target::{Target, TargetArgs};
use super::told::{Gate, Told, tell};
use crate::exit::{Failure, Outcome};
use crate::output::Globals;

/// Server CPU of an attach with 2,000 conversations, over all processes.
const GATE_CPU_MS: f64 = 20.0;
/// Connect and attach, for a second of CPU.
const GATE_PER_CPU_S: f64 = 1000.0;
/// What each conversation has had, on average, when the user attaches.
const MESSAGES_EACH: u64 = 20;
const MESSAGES_PER_S: f64 = 20_000.0;
/// How often the core's memory is looked at while the first half of many users comes.
const LOOKS: usize = 4;
/// After a load, and to see what a cluster does without any.
const REST: Duration = Duration::from_secs(2);

/// Arguments.
#[derive(ClapArgs, Clone, Debug)]
#[command(
    after_help = "Examples:\n  skein bench attach -o json\n  skein bench attach --conversations 2000 --users 10000\n\n\
    Starts a core and a gateway of its own. \"up to date\" is everybody who connects without having missed anything; what the core\n\
    takes then is HTTP/2, whether he is still signed in, and his device, beside the look for news in every shard."
)]
pub struct Args {
    /// Conversations of the user who attaches again and again
    #[arg(long, default_value_t = 2000)]
    conversations: usize,
    /// How often he does: a user has 64 connections at most
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=60))]
    attaches: u64,
    /// Users with one conversation
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2..=99_999))]
    users: u32,
    /// Another setting of both: KEY=VALUE
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

/// Some connecting: what each cost.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Cost {
    /// Connect to caught up.
    took_ms: Percentiles,
    /// Microseconds of CPU, each: the gateway's.
    gateway_us: f64,
    /// The core's.
    core_us: f64,
}

/// What is told.
#[derive(Clone, Debug, Serialize)]
struct Report {
    conversations: usize,
    /// Of the user with many conversations, from nothing.
    first: Cost,
    /// The same with a cursor that is up to date.
    again: Cost,
    users: u32,
    /// Of users with one conversation, from nothing, as many at once as a client machine would have.
    crowd: Cost,
    /// The same with cursors that are up to date: the whole way of an attach without news, HTTP/2 and sign-in included.
    crowd_again: Cost,
    /// For a second of CPU, gateway and core together.
    attaches_per_cpu_s: f64,
    /// What the core keeps of one more announced user.
    announced_user_bytes: Option<f64>,
    gates: Vec<Gate>,
}

/// The processes under load.
struct Stage<'a> {
    cluster: &'a LocalCluster,
    /// Cores in use while nobody asks for anything: gateway, core.
    idle: [f64; 2],
}

/// Runs it.
pub fn run(args: &Args, globals: &Globals) -> Outcome {
    let settings = [format!("limits.group_members={}", args.users.max(10_000) + 1)];
    let asked = TargetArgs { settings: args.settings.clone(), ..TargetArgs::default() };
    let cluster = LocalCluster::start_with_gateways(1, 1, Config::dev().shards, &asked.arguments(&settings))?;
    let target = Target::of_all(globals, &cluster);
    let (first, again) = one_reader(args, &target, &cluster)?;
    let (crowd, crowd_again, announced_user_bytes) = many_users(args, &target, &cluster)?;
    let attaches_per_cpu_s = 1e6 / (crowd.gateway_us + crowd.core_us);
    let gates = vec![
        Gate::at_most("ms of CPU, many conversations", (first.gateway_us + first.core_us) / 1e3, GATE_CPU_MS),
        Gate::at_least("attaches/s of CPU", attaches_per_cpu_s, GATE_PER_CPU_S),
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
    tell(&report, globals.output)
}

/// Somebody with many conversations: from nothing, and with a cursor that is up to date.
fn one_reader(args: &Args, target: &Target, cluster: &LocalCluster) -> Result<(Cost, Cost), Failure> {
    eprintln!("bench: a user with {} conversations", args.conversations);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let reader = runtime.block_on(Reader::create(target, args.conversations))?;
    reader.write(target, args.conversations as u64 * MESSAGES_EACH, MESSAGES_PER_S)?;
    let attaches = args.attaches as usize;
    let members = vec![reader.account.clone(); attaches];
    let servers = vec![cluster.gateways[0].listen];
    let mut crowd = Crowd::start(&CrowdPlan { servers, members, ..CrowdPlan::default() }, 1)?;
    let stage = Stage::at_rest(cluster);
    let first = stage.cost(&mut crowd, attaches, 1)?;
    crowd.leave()?;
    std::thread::sleep(REST);
    Ok((first, stage.cost(&mut crowd, attaches, 1)?))
}

/// Many with one conversation: the same, and by how many bytes the core grows with each.
fn many_users(args: &Args, target: &Target, cluster: &LocalCluster) -> Result<(Cost, Cost, Option<f64>), Failure> {
    eprintln!("bench: {} users with one conversation", args.users);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let group = runtime.block_on(Group::create(target, args.users as usize))?;
    let mut crowd = Crowd::start(&group.plan(vec![cluster.gateways[0].listen]), 1)?;
    let stage = Stage::at_rest(cluster);
    let (half, all) = (args.users as usize / 2, args.users as usize);
    let mut resident = Vec::with_capacity(LOOKS + 1);
    let mut look = |announced: usize| {
        std::thread::sleep(REST);
        resident.extend(resident_bytes(cluster.nodes[0].pid).map(|bytes| (announced as u64, bytes)));
    };
    for upto in (1..=LOOKS).map(|step| half * step / LOOKS) {
        crowd.connect(upto)?;
        look(upto);
    }
    let first = stage.cost(&mut crowd, all, AT_ONCE)?;
    look(all);
    let grown = (!resident.is_empty()).then(|| slope(&resident));
    crowd.leave()?;
    std::thread::sleep(REST);
    Ok((first, stage.cost(&mut crowd, all, AT_ONCE)?, grown))
}

impl<'a> Stage<'a> {
    /// Waits until they are at rest, and sees what they do then.
    fn at_rest(cluster: &'a LocalCluster) -> Stage<'a> {
        let mut stage = Stage { cluster, idle: [0.0; 2] };
        std::thread::sleep(REST);
        let before = stage.cpu();
        std::thread::sleep(REST);
        let after = stage.cpu();
        stage.idle = [0, 1].map(|at| (after[at] - before[at]) / REST.as_secs_f64());
        stage
    }

    /// Seconds used so far.
    fn cpu(&self) -> [f64; 2] {
        [&self.cluster.gateways[0], &self.cluster.nodes[0]].map(|node| Cpu::of(node.pid).seconds())
    }

    /// Has a crowd connect up to so many, and says what each of them cost beyond what is used anyway.
    fn cost(&self, crowd: &mut Crowd, upto: usize, at_once: usize) -> anyhow::Result<Cost> {
        let (before, begun) = (self.cpu(), Instant::now());
        let arrival = crowd.connect_at_once(upto, at_once)?;
        let (after, seconds) = (self.cpu(), begun.elapsed().as_secs_f64());
        let each = |at: usize| (after[at] - before[at] - self.idle[at] * seconds) * 1e6 / arrival.members as f64;
        Ok(Cost { took_ms: Latency::of(&arrival.took).percentiles(), gateway_us: each(0), core_us: each(1) })
    }
}

impl Cost {
    fn words(&self) -> String {
        format!(
            "{:.0} us of CPU in the gateway, {:.0} in the core; {}",
            self.gateway_us,
            self.core_us,
            self.took_ms.words()
        )
    }
}

impl Told for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let bytes = self.announced_user_bytes.map_or("unknown".into(), |bytes| format!("{bytes:.0} bytes of the core"));
        vec![
            ("one user", format!("{} conversations, one attach at a time", self.conversations)),
            ("  from nothing", self.first.words()),
            ("  up to date", self.again.words()),
            ("a crowd", format!("{} users with one conversation, {AT_ONCE} attaches at once", self.users)),
            ("  from nothing", self.crowd.words()),
            ("  up to date", self.crowd_again.words()),
            ("announced user", bytes),
        ]
    }

    fn gates(&self) -> &[Gate] {
        &self.gates
    }

    /// Who is not attached ends the run.
    fn faults(&self) -> u64 {
        0
    }
}
