//! Messages between two on other connections: what becomes of them while something large goes on.

use std::net::SocketAddr;
use std::time::Duration;

use serde::Serialize;

use crate::bench::latency::{Latency, Percentiles};
use crate::bench::poll::monotonic_ns;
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
/// Seconds of a turn of [`on_and_off`]: the host's moods last longer.
const TURN: f64 = 1.0;

/// What became of the load.
#[derive(Default)]
pub struct Beside {
    rate: f64,
    alone: Latency,
    beside: Latency,
    faults: u64,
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
    large: impl FnOnce(Window) -> Result<Turns, Failure> + Send,
) -> Result<Beside, Failure> {
    let mut traffic = Traffic::beside(&load(rate, seconds), target, servers)?;
    traffic.keep_each()?;
    let window = Window::after(WARMUP, seconds);
    let (received, turns) = std::thread::scope(|scope| {
        let large = scope.spawn(|| large(window));
        let received = traffic.run(window, || ())?;
        anyhow::Ok((received, large.join().map_err(|_| anyhow::anyhow!("the load beside panicked"))?))
    })?;
    let turns = turns?;
    let (alone, beside) = (due_in(&turns.alone, &received.each), due_in(&turns.beside, &received.each));
    let faults = Verdict::of(&received.findings, traffic.senders.counts()).faults();
    Ok(Beside { rate, alone, beside, faults })
}

/// [`in_turns`] of equal length, some `seconds` of each kind in all. `large` begins at once, a little before the window it is given, goes on
/// until that closes, and returns when nothing is left of it.
pub fn on_and_off(
    (rate, seconds): (f64, f64),
    target: &Target,
    servers: &[SocketAddr],
    mut large: impl FnMut(Window) -> Result<(), Failure> + Send,
) -> Result<BesideReport, Failure> {
    let turn = TURN.min(seconds / 2.0);
    let lead = turn / 4.0;
    let sleep_until = |ns: u64| std::thread::sleep(Duration::from_nanos(ns.saturating_sub(monotonic_ns())));
    let beside = in_turns((rate, 2.5 * seconds), target, servers, |window| {
        let mut turns = Turns::default();
        sleep_until(window.from_ns);
        while turns.beside.is_empty() || Window::after(turn + lead, turn).to_ns <= window.to_ns {
            let alone = Window::after(0.0, turn);
            sleep_until(alone.to_ns);
            let beside = Window::after(lead, turn);
            large(beside)?;
            turns.alone.push(alone);
            turns.beside.push(beside);
        }
        Ok(turns)
    })?;
    Ok(beside.report())
}

/// How long those messages took that were due in one of the windows.
fn due_in(windows: &[Window], each: &[(u64, u64)]) -> Latency {
    let mut latency = Latency::new();
    for &(due_ns, took_ns) in each {
        let next = windows.partition_point(|window| window.to_ns <= due_ns);
        if windows.get(next).is_some_and(|window| window.holds(due_ns)) {
            latency.record(took_ns);
        }
    }
    latency
}

impl Beside {
    /// Takes in another run of the same load.
    pub fn add(&mut self, other: &Beside) {
        self.alone.add(&other.alone);
        self.beside.add(&other.beside);
        (self.rate, self.faults) = (other.rate, self.faults + other.faults);
    }

    /// What is told of it.
    pub fn report(&self) -> BesideReport {
        let (alone_ms, beside_ms) = (self.alone.percentiles(), self.beside.percentiles());
        BesideReport { rate: self.rate, alone_ms, beside_ms, ratio: beside_ms.p99 / alone_ms.p99, faults: self.faults }
    }
}

impl BesideReport {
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
        assert_eq!(due_in(&windows, &each).percentiles().max.round(), 2.0);
    }
}
