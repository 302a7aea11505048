//! Messages between two on other connections: what becomes of them while something large goes on.

use std::net::SocketAddr;
use std::thread::{Scope, ScopedJoinHandle};

use serde::Serialize;

use crate::bench::latency::{Latency, Percentiles};
use crate::bench::send::plan::Window;
use crate::bench::send::{self, OpenLoop, Traffic};
use crate::bench::target::Target;
use crate::bench::verdict::Verdict;
use crate::exit::Failure;

/// Half send, half receive.
const CONNECTIONS: usize = 20;
/// A 1:1 for each pair of them.
const CONVERSATIONS: usize = 100;
/// Seconds of load before the first figure.
const WARMUP: f64 = 1.0;

/// The load, and how it went alone.
pub struct Beside {
    traffic: Traffic,
    report: BesideReport,
}

/// What is told of it.
#[derive(Clone, Debug, Default, Serialize)]
pub struct BesideReport {
    /// Messages a second.
    pub rate: f64,
    /// Send to receive with nothing beside it.
    pub alone_ms: Percentiles,
    /// The same messages beside the large thing.
    pub beside_ms: Percentiles,
    /// p99 over p99.
    pub ratio: f64,
    /// What the checker found.
    pub faults: u64,
}

/// When something large went on, and when it had ended; each ascending.
#[derive(Default)]
pub struct Turns {
    /// Messages of these times had nothing beside them.
    pub alone: Vec<Window>,
    /// Those of these had it.
    pub beside: Vec<Window>,
}

fn load(rate: f64, seconds: f64) -> send::Args {
    let (connections, conversations) = (CONNECTIONS, CONVERSATIONS);
    send::Args::open_loop(OpenLoop { connections, batch: 1, rate, seconds, warmup: WARMUP, conversations, texts: None })
}

/// One load for so long, while `large` begins and ends again and again, in a thread of its own. What the machine does to p99 from one minute to
/// the next is severalfold; so it does the same to both.
pub fn in_turns(
    (rate, seconds): (f64, f64),
    target: &Target,
    servers: &[SocketAddr],
    large: impl FnOnce(Window) -> anyhow::Result<Turns> + Send,
) -> Result<BesideReport, Failure> {
    let mut traffic = Traffic::beside(&load(rate, seconds), target, servers)?;
    traffic.keep_each()?;
    let window = Window::after(WARMUP, seconds);
    let (received, turns) = std::thread::scope(|scope| {
        let large = scope.spawn(|| large(window));
        let received = traffic.run(window, || ())?;
        anyhow::Ok((received, large.join().map_err(|_| anyhow::anyhow!("the load beside panicked"))??))
    })?;
    let (alone_ms, beside_ms) = (due_in(&turns.alone, &received.each), due_in(&turns.beside, &received.each));
    let faults = Verdict::of(&received.findings, traffic.senders.counts()).faults();
    Ok(BesideReport { rate, alone_ms, beside_ms, ratio: beside_ms.p99 / alone_ms.p99, faults })
}

/// How long those messages took that were due in one of the windows.
fn due_in(windows: &[Window], each: &[(u64, u64)]) -> Percentiles {
    let mut latency = Latency::new();
    for &(due_ns, took_ns) in each {
        let next = windows.partition_point(|window| window.to_ns <= due_ns);
        if windows.get(next).is_some_and(|window| window.holds(due_ns)) {
            latency.record(took_ns);
        }
    }
    latency.percentiles()
}

impl Beside {
    /// Measures it alone for so long, and stands ready to do the same again.
    pub fn alone(rate: f64, seconds: f64, target: &Target, servers: &[SocketAddr]) -> Result<Beside, Failure> {
        eprintln!("bench: {rate} messages/s between two, with nothing beside them");
        let args = load(rate, seconds);
        let mut traffic = Traffic::beside(&args, target, servers)?;
        let mut beside = BesideReport { rate, ..BesideReport::default() };
        beside.alone_ms = beside.take(&mut traffic, Window::after(WARMUP, seconds))?;
        Ok(Beside { traffic: Traffic::beside(&args, target, servers)?, report: beside })
    }

    /// The same beside something else, in a thread of its own.
    pub fn run<'scope>(
        &'scope mut self,
        scope: &'scope Scope<'scope, '_>,
        window: Window,
    ) -> ScopedJoinHandle<'scope, anyhow::Result<()>> {
        scope.spawn(move || {
            self.report.beside_ms = self.report.take(&mut self.traffic, window)?;
            self.report.ratio = self.report.beside_ms.p99 / self.report.alone_ms.p99;
            Ok(())
        })
    }

    /// What is told of it.
    pub fn report(self) -> BesideReport {
        self.report
    }
}

impl BesideReport {
    fn take(&mut self, traffic: &mut Traffic, window: Window) -> anyhow::Result<Percentiles> {
        let received = traffic.run(window, || ())?;
        self.faults += Verdict::of(&received.findings, traffic.senders.counts()).faults();
        Ok(received.send_to_receive)
    }

    /// For people.
    pub fn words(&self) -> String {
        let (alone, beside) = (self.alone_ms, self.beside_ms);
        let faults = self.faults;
        format!("{:.0}/s, p99 {:.2} ms alone, {:.2} ms beside it; {faults} faults", self.rate, alone.p99, beside.p99)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_counts_for_the_turn_in_which_it_was_due_and_between_turns_for_none() {
        let windows = [(10, 20), (40, 50)].map(|(from_ns, to_ns)| Window { from_ns, to_ns });
        let each = [(9, 900), (10, 1), (20, 900), (49, 2), (50, 900)].map(|(due_ns, ms)| (due_ns, ms * 1_000_000));
        assert_eq!(due_in(&windows, &each).max.round(), 2.0);
    }
}
