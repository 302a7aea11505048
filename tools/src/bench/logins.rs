//! `skein bench logins`: more people sign in at once than passwords can be checked, and others go on writing to each other.
//!
//! What always holds: logins come at their times whatever the server does; each is answered with a session or with when to come again, and
//! anything else is a fault; a turn without logins begins when the last one is answered; the messages are checked as in `bench send`.

use std::sync::Arc;
use std::time::Duration;

use clap::Args as ClapArgs;
use fanout::Code;
use gateway::client::{Connection, Error, MessageClock, Options};
use parking_lot::Mutex;
use serde::Serialize;

use super::arrivals::Arrivals;
use super::beside::{BesideReport, on_and_off};
use super::latency::{Latency, Percentiles};
use super::poll::monotonic_ns;
use super::send::plan::Window;
use super::target::{Target, TargetArgs};
use super::told::{Gate, Told, tell};
use crate::admin::connect;
use crate::exit::{Failure, Outcome};
use crate::output::Globals;

/// p99 of the messages beside the logins, over those in between.
const GATE_BESIDE: f64 = 1.3;
/// Logins come over so many connections.
const CONNECTIONS: usize = 8;
/// Of a server that is started for it. The queue is full all the time, however long it is; a short one is empty soon after a turn.
const SHORT_QUEUE: &str = "limits.password_queue=8";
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
    /// Messages a second between others
    #[arg(long, default_value_t = 1000.0)]
    beside: f64,
    /// Seconds measured with logins, and as many without, in turns
    #[arg(long, default_value_t = 36.0)]
    seconds: f64,
    #[command(flatten)]
    target: TargetArgs,
}

/// What became of the logins.
#[derive(Default)]
struct Answers {
    signed_in: Latency,
    busy: u64,
    others: u64,
    turns: usize,
    /// Of all turns with logins.
    measured_ns: u64,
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
    /// With logins, and as many without.
    turns: usize,
    /// Of all turns together.
    beside: BesideReport,
    gates: Vec<Gate>,
}

/// Runs it.
pub fn run(args: &Args, globals: &Globals) -> Outcome {
    if [args.rate, args.beside, args.seconds].iter().any(|figure| !(figure.is_finite() && *figure > 0.0)) {
        return Err(Failure::Usage("--rate, --beside and --seconds must be above 0".into()));
    }
    let target = Target::open(&args.target, globals, 1, &[SHORT_QUEUE.into()])?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (name, server) = runtime.block_on(register(&target))?;
    let connections = runtime.block_on(connect_all(&server))?;
    eprintln!("bench: {} messages/s between two, and in turns {} logins/s beside them", args.beside, args.rate);
    let answers = Arc::new(Mutex::new(Answers::default()));
    let beside = on_and_off((args.beside, args.seconds), &target, &target.servers(&server)?, |window| {
        // Who signs in does so from another machine.
        fanout::run_when_idle();
        runtime.block_on(sign_in(&connections, &name, args.rate, window, &answers));
        Ok(())
    })?;
    tell(&report(args, &answers.lock(), beside), globals.output)
}

/// Somebody new who has a password; and where the server is.
async fn register(target: &Target) -> Result<(Arc<str>, String), Failure> {
    let (_, server) = connect(&target.admin, &target.globals).await?;
    let (connection, _) = Connection::connect(&server, Options::default()).await?;
    let request = MessageClock::default().id();
    let name = format!("bench-login-{:016x}", request.0 as u64);
    connection.register(&name, PASSWORD, request).await?;
    Ok((name.into(), server))
}

async fn connect_all(server: &str) -> Result<Vec<Connection>, Failure> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(Connection::connect(server, Options::default()).await?.0);
    }
    Ok(connections)
}

/// Offers logins until the window closes, and waits for their answers.
async fn sign_in(
    connections: &[Connection],
    name: &Arc<str>,
    rate: f64,
    window: Window,
    answers: &Arc<Mutex<Answers>>,
) {
    let mut arrivals = Arrivals::open(rate, 0, 1, monotonic_ns(), window.to_ns);
    let (mut asked, mut tasks) = (0, tokio::task::JoinSet::new());
    while arrivals.next_due(monotonic_ns()).is_some() {
        while let Some(due_ns) = arrivals.take(monotonic_ns()) {
            let connection = connections[asked % CONNECTIONS].clone();
            let (answers, name) = (Arc::clone(answers), Arc::clone(name));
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
    let answers = &mut *answers.lock();
    answers.turns += 1;
    answers.measured_ns += window.to_ns - window.from_ns;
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

fn report(args: &Args, answers: &Answers, beside: BesideReport) -> Report {
    let signed_in: u64 = answers.signed_in.counts().iter().map(|(_, count)| count).sum();
    Report {
        offered_per_s: args.rate,
        signed_in_per_s: signed_in as f64 / Duration::from_nanos(answers.measured_ns).as_secs_f64(),
        signed_in_ms: answers.signed_in.percentiles(),
        busy: answers.busy,
        others: answers.others,
        gates: vec![Gate::at_most("p99 of messages beside the logins over without", beside.ratio, GATE_BESIDE)],
        turns: answers.turns,
        beside,
    }
}

impl Told for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let answered = format!("{} told to come later, {} failed", self.busy, self.others);
        vec![
            ("logins", format!("{:.0}/s offered, {:.1}/s signed in", self.offered_per_s, self.signed_in_per_s)),
            ("signed in", self.signed_in_ms.words()),
            ("the others", answered),
            ("messages", self.beside.words()),
            ("turns", format!("{} with logins, and as many without", self.turns)),
        ]
    }

    fn gates(&self) -> &[Gate] {
        &self.gates
    }

    fn faults(&self) -> u64 {
        self.others + self.beside.faults
    }
}
