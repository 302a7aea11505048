//! `skein bench logins`: more people sign in at once than passwords can be checked, and others go on writing to each other.
//!
//! What always holds: logins come at their times whatever the server does; each is answered with a session or with when to come again, and
//! anything else is a fault; the messages are checked as in `bench send`.

use std::sync::Arc;
use std::time::Duration;

use clap::Args as ClapArgs;
use fanout::Code;
use gateway::client::{Connection, Error, MessageClock, Options};
use parking_lot::Mutex;
use serde::Serialize;

use super::arrivals::Arrivals;
use super::beside::{Beside, BesideReport};
use super::latency::{Latency, Percentiles};
use super::poll::monotonic_ns;
use super::send::plan::Window;
use super::target::{Target, TargetArgs};
use super::told::{Gate, Told, tell};
use crate::admin::connect;
use crate::exit::{Failure, Outcome};
use crate::output::Globals;

/// p99 of the messages beside the logins, over before.
const GATE_BESIDE: f64 = 1.3;
/// Logins come over so many connections.
const CONNECTIONS: usize = 8;
/// Seconds of load before figures are taken.
const WARMUP: f64 = 2.0;
/// How often it is looked whether a login is due.
const LOOK_EVERY: Duration = Duration::from_millis(1);
const PASSWORD: &str = "a password of the bench";

/// Arguments.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "Examples:\n  skein bench logins --rate 1000 --beside 1000 -o json\n\n\
    Exit code 5: a login was answered with neither a session nor `busy`, or a message was lost, repeated or out of order.")]
pub struct Args {
    /// Logins a second, open loop
    #[arg(long, default_value_t = 1000.0)]
    rate: f64,
    /// Messages a second between others: alone first, then beside the logins
    #[arg(long, default_value_t = 1000.0)]
    beside: f64,
    /// Seconds measured in a round, of each
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Rounds: p99 of the same load differs severalfold from one minute to the next, so the median round is judged
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    #[command(flatten)]
    target: TargetArgs,
}

/// What became of the logins.
#[derive(Default)]
struct Answers {
    signed_in: Latency,
    busy: u64,
    others: u64,
}

/// What is told.
#[derive(Clone, Debug, Serialize)]
struct Report {
    offered_per_s: f64,
    signed_in_per_s: f64,
    /// From the moment a login was due until its session was there.
    signed_in_ms: Percentiles,
    /// Told to come again later.
    busy: u64,
    /// Answered in any other way.
    others: u64,
    /// The round of the median ratio.
    beside: BesideReport,
    /// All of them, by their ratios.
    rounds: Vec<BesideReport>,
    gates: Vec<Gate>,
}

/// Runs it.
pub fn run(args: &Args, globals: &Globals) -> Outcome {
    if [args.rate, args.beside, args.seconds].iter().any(|figure| !(figure.is_finite() && *figure > 0.0)) {
        return Err(Failure::Usage("--rate, --beside and --seconds must be above 0".into()));
    }
    let target = Target::open(&args.target, globals, 1, &[])?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (name, server) = runtime.block_on(register(&target))?;
    let (answers, mut rounds) = (Arc::new(Mutex::new(Answers::default())), Vec::new());
    for _ in 0..args.rounds {
        let mut beside = Beside::alone(args.beside, args.seconds, &target, &target.servers(&server)?)?;
        eprintln!("bench: {} logins/s beside them", args.rate);
        let window = Window::after(WARMUP, args.seconds);
        std::thread::scope(|scope| {
            let others = beside.run(scope, window);
            let offered = runtime.block_on(sign_in(&server, &name, args.rate, window, &answers));
            others.join().map_err(|_| anyhow::anyhow!("the load beside panicked"))??;
            offered
        })?;
        rounds.push(beside.report());
    }
    tell(&report(args, &answers.lock(), rounds), globals.output)
}

/// Somebody new who has a password; and where the server is.
async fn register(target: &Target) -> Result<(String, String), Failure> {
    let (_, server) = connect(&target.admin, &target.globals).await?;
    let (connection, _) = Connection::connect(&server, Options::default()).await?;
    let request = MessageClock::default().id();
    let name = format!("bench-login-{:016x}", request.0 as u64);
    connection.register(&name, PASSWORD, request).await?;
    Ok((name, server))
}

/// Offers logins until the window closes, and waits for their answers.
async fn sign_in(
    server: &str,
    name: &str,
    rate: f64,
    window: Window,
    answers: &Arc<Mutex<Answers>>,
) -> anyhow::Result<()> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(Connection::connect(server, Options::default()).await?.0);
    }
    let name: Arc<str> = name.into();
    let mut arrivals = Arrivals::open(rate, 0, 1, monotonic_ns(), window.to_ns);
    let (mut asked, mut tasks) = (0, tokio::task::JoinSet::new());
    while arrivals.next_due(monotonic_ns()).is_some() {
        while let Some(due_ns) = arrivals.take(monotonic_ns()) {
            let connection = connections[asked % CONNECTIONS].clone();
            let (answers, name) = (Arc::clone(answers), Arc::clone(&name));
            asked += 1;
            tasks.spawn(async move {
                let answer = connection.login(&name, PASSWORD).await.map(drop);
                if window.holds(due_ns) {
                    answers.lock().note(&answer, monotonic_ns().saturating_sub(due_ns));
                }
            });
        }
        while tasks.try_join_next().is_some() {}
        tokio::time::sleep(LOOK_EVERY).await;
    }
    while tasks.join_next().await.is_some() {}
    Ok(())
}

impl Answers {
    fn note(&mut self, answer: &Result<(), Error>, took_ns: u64) {
        match answer {
            Ok(()) => self.signed_in.record(took_ns),
            Err(error) if error.code() == Some(Code::Busy) => self.busy += 1,
            Err(error) => {
                tracing::warn!(%error, "a login failed");
                self.others += 1;
            }
        }
    }
}

fn report(args: &Args, answers: &Answers, mut rounds: Vec<BesideReport>) -> Report {
    rounds.sort_by(|one, other| one.ratio.total_cmp(&other.ratio));
    let beside = rounds[rounds.len() / 2].clone();
    let signed_in: u64 = answers.signed_in.counts().iter().map(|(_, count)| count).sum();
    Report {
        offered_per_s: args.rate,
        signed_in_per_s: signed_in as f64 / args.seconds / f64::from(args.rounds),
        signed_in_ms: answers.signed_in.percentiles(),
        busy: answers.busy,
        others: answers.others,
        gates: vec![Gate::at_most("p99 of messages beside the logins over before", beside.ratio, GATE_BESIDE)],
        beside,
        rounds,
    }
}

impl Told for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let answered = format!("{} told to come later, {} failed", self.busy, self.others);
        let ratios: Vec<String> = self.rounds.iter().map(|round| format!("{:.2}", round.ratio)).collect();
        vec![
            ("logins", format!("{:.0}/s offered, {:.1}/s signed in", self.offered_per_s, self.signed_in_per_s)),
            ("signed in", self.signed_in_ms.words()),
            ("the others", answered),
            ("messages", self.beside.words()),
            ("all rounds", format!("p99 over p99: {}", ratios.join(", "))),
        ]
    }

    fn gates(&self) -> &[Gate] {
        &self.gates
    }

    fn faults(&self) -> u64 {
        self.others + self.rounds.iter().map(|round| round.faults).sum::<u64>()
    }
}
