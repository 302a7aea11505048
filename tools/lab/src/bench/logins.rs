//! `skein bench logins`: offers more logins than password hashing can handle, while other users exchange messages.
//!
//! Invariants: logins are sent on schedule, however slowly the server answers. Each login must be answered with a
//! session or a retry delay; anything else is a fault. Periods with and without logins alternate, and a period without
//! logins starts once the last login is answered. Messages are checked as in `bench send`.

use std::sync::Arc;
use std::time::Duration;

use clap::Args as ClapArgs;
use fanout::Code;
use gateway::client::{Connection, Error, MessageClock};
use parking_lot::Mutex;
use serde::Serialize;

use super::arrivals::SendSchedule;
use super::priority;
use super::report::{MeasurementTarget, Printable, print_report};
use super::send::plan::Window;
use super::side_load::{SideLoadReport, measure_alternating};
use super::target::{Target, TargetArgs};
use crate::common::admin::connect;
use crate::common::exit::{Failure, Outcome};
use crate::common::output::GlobalOptions;
use crate::load::endpoint::Endpoint;
use crate::load::latency::{Latency, Percentiles};
use crate::load::poll::monotonic_ns;

/// Target: the p99 message latency during logins is at most this multiple of the p99 without logins.
const TARGET_MESSAGE_P99_RATIO: f64 = 1.3;
/// Number of connections that carry logins.
const LOGIN_CONNECTIONS: usize = 8;
/// A setting that shortens the password hashing queue of a server that the benchmark starts. During the benchmark the
/// queue is full whatever its length, and a short queue empties soon after the logins stop.
const SHORT_PASSWORD_QUEUE_SETTING: &str = "limits.password_queue=8";
/// How often to check whether the next login is due to be sent.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const PASSWORD: &str = "a password of the bench";

/// Arguments of `skein bench logins`.
#[derive(ClapArgs, Clone, Debug)]
#[command(after_help = "\
Examples:
  skein bench logins --rate 1000 --beside 1000 -o json

The exit code is 5 if a login returned neither a session nor `busy`, or if a message was lost, duplicated or
out of order.")]
pub struct Args {
    /// Logins per second (open loop)
    #[arg(long, default_value_t = 1000.0)]
    rate: f64,
    /// Messages per second between other users
    #[arg(long, default_value_t = 1000.0)]
    beside: f64,
    /// Seconds to measure under login load; as many again are measured without it, in alternating periods
    #[arg(long, default_value_t = 36.0)]
    seconds: f64,
    #[command(flatten)]
    target: TargetArgs,
}

/// Outcomes of the logins.
#[derive(Default)]
struct LoginOutcomes {
    signed_in: Latency,
    busy: u64,
    others: u64,
    turns: usize,
    /// Total duration, in nanoseconds, of the benchmark periods during which logins were running.
    measured_ns: u64,
}

/// The results of `skein bench logins`.
#[derive(Clone, Debug, Serialize)]
struct Report {
    offered_per_s: f64,
    signed_in_per_s: f64,
    /// Latency from a login's scheduled send time until its session was returned.
    signed_in_ms: Percentiles,
    /// The number of logins that the server refused and asked the client to retry later.
    busy: u64,
    /// Logins that failed for a reason other than `busy`.
    others: u64,
    /// The number of measurement periods with logins running. The benchmark measures as many periods without logins.
    turns: usize,
    /// The latency of the messages sent alongside the logins, across all measurement periods.
    beside: SideLoadReport,
    gates: Vec<MeasurementTarget>,
}

/// Runs the benchmark.
pub fn run(args: &Args, globals: &GlobalOptions) -> Outcome {
    if [args.rate, args.beside, args.seconds].iter().any(|figure| !(figure.is_finite() && *figure > 0.0)) {
        return Err(Failure::Usage("--rate, --beside and --seconds must be above 0".into()));
    }
    let target = Target::open(&args.target, globals, 1, &[SHORT_PASSWORD_QUEUE_SETTING.into()])?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (name, server) = runtime.block_on(register_bench_account(&target))?;
    let connections = runtime.block_on(connect_all(&server))?;
    eprintln!(
        "bench: {} messages/s between two users, alternately with and without {} logins/s",
        args.beside, args.rate
    );
    let answers = Arc::new(Mutex::new(LoginOutcomes::default()));
    let beside = measure_alternating((args.beside, args.seconds), &target, &target.servers(&server), |window| {
        priority::apply_to_thread();
        runtime.block_on(send_logins(&connections, &name, args.rate, window, &answers));
        Ok(())
    })?;
    print_report(&build_report(args, &answers.lock(), beside), globals.output)
}

/// Registers a new user with a password. Returns the name and the server address.
async fn register_bench_account(target: &Target) -> Result<(Arc<str>, Endpoint), Failure> {
    let (_, server) = connect(&target.admin, &target.globals).await?;
    let server = Endpoint::resolve(server, &target.globals)?;
    let (connection, _) = Connection::connect(&server.name, server.options()?).await?;
    let request = MessageClock::default().id();
    let name = format!("bench-login-{:016x}", request.0 as u64);
    connection.register(&name, PASSWORD, request).await?;
    Ok((name.into(), server))
}

async fn connect_all(server: &Endpoint) -> Result<Vec<Connection>, Failure> {
    let mut connections = Vec::new();
    for _ in 0..LOGIN_CONNECTIONS {
        connections.push(Connection::connect(&server.name, server.options()?).await?.0);
    }
    Ok(connections)
}

/// Sends logins at `rate` until the measurement window ends, and waits for their responses.
async fn send_logins(
    connections: &[Connection],
    name: &Arc<str>,
    rate: f64,
    window: Window,
    answers: &Arc<Mutex<LoginOutcomes>>,
) {
    let mut arrivals = SendSchedule::open(rate, 0, 1, monotonic_ns(), window.to_ns);
    let (mut asked, mut tasks) = (0, tokio::task::JoinSet::new());
    while arrivals.next_due(monotonic_ns()).is_some() {
        while let Some(due_ns) = arrivals.take(monotonic_ns()) {
            let connection = connections[asked % LOGIN_CONNECTIONS].clone();
            let (answers, name) = (Arc::clone(answers), Arc::clone(name));
            asked += 1;
            tasks.spawn(async move {
                let answer = connection.login(&name, PASSWORD).await.map(drop);
                if window.holds(due_ns) {
                    answers.lock().record_outcome(&answer, monotonic_ns().saturating_sub(due_ns));
                }
            });
        }
        while tasks.try_join_next().is_some() {}
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    while tasks.join_next().await.is_some() {}
    let answers = &mut *answers.lock();
    answers.turns += 1;
    answers.measured_ns += window.to_ns - window.from_ns;
}

impl LoginOutcomes {
    fn record_outcome(&mut self, answer: &Result<(), Error>, took_ns: u64) {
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

fn build_report(args: &Args, answers: &LoginOutcomes, beside: SideLoadReport) -> Report {
    let signed_in: u64 = answers.signed_in.counts().iter().map(|(_, count)| count).sum();
    Report {
        offered_per_s: args.rate,
        signed_in_per_s: signed_in as f64 / Duration::from_nanos(answers.measured_ns).as_secs_f64(),
        signed_in_ms: answers.signed_in.percentiles(),
        busy: answers.busy,
        others: answers.others,
        gates: vec![MeasurementTarget::at_most(
            "ratio of message p99 with logins to p99 without",
            beside.ratio,
            TARGET_MESSAGE_P99_RATIO,
        )],
        turns: answers.turns,
        beside,
    }
}

impl Printable for Report {
    fn rows(&self) -> Vec<(&'static str, String)> {
        let answered = format!("{} refused as busy, {} failed", self.busy, self.others);
        vec![
            ("logins", format!("{:.0}/s attempted, {:.1}/s succeeded", self.offered_per_s, self.signed_in_per_s)),
            ("signed in", self.signed_in_ms.to_text()),
            ("the others", answered),
            ("messages", self.beside.to_text()),
            ("turns", format!("{} periods with logins, and as many without", self.turns)),
        ]
    }

    fn gates(&self) -> &[MeasurementTarget] {
        &self.gates
    }

    fn faults(&self) -> u64 {
        self.others + self.beside.faults
    }
}
