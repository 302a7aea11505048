//! Measures the latency of 1:1 messages on other connections while a heavy workload runs.

use std::time::Duration;

use serde::Serialize;

use crate::bench::send::plan::Window;
use crate::bench::send::{self, OpenLoopParams, SendersAndReceivers};
use crate::bench::target::Target;
use crate::bench::verdict::Verdict;
use crate::common::exit::Failure;
use crate::load::endpoint::Endpoint;
use crate::load::latency::{Latency, Percentiles};
use crate::load::poll::monotonic_ns;

/// Number of connections; half send and half receive.
const CONNECTIONS: usize = 20;
/// Number of conversations: one 1:1 conversation for each combination of sender and receiver.
const CONVERSATIONS: usize = 100;
/// Seconds of load before measuring.
const WARMUP_SECONDS: f64 = 1.0;
/// Length in seconds of each period of [`measure_alternating`]. Periods are short, so that slower changes in the host's
/// performance affect both alternating measurements alike.
const PERIOD_SECONDS: f64 = 1.0;

/// Measurements of the 1:1 message traffic that runs alongside the main workload.
#[derive(Default)]
pub struct SideLoad {
    rate: f64,
    alone: Latency,
    beside: Latency,
    faults: u64,
}

/// Results of the 1:1 message load that runs alongside a benchmark's main workload.
#[derive(Clone, Debug, Default, Serialize)]
pub struct SideLoadReport {
    /// Messages per second.
    pub rate: f64,
    /// Send-to-receive latency of the light side load when it runs alone, without the benchmark's main workload.
    pub alone_ms: Percentiles,
    /// Send-to-receive latency during the heavy workload.
    pub beside_ms: Percentiles,
    /// The p99 send-to-receive latency during the heavy workload, divided by the p99 latency without that workload.
    pub ratio: f64,
    /// The number of delivery errors that the checker of received messages found.
    pub faults: u64,
}

/// Time windows with and without the heavy workload, each in ascending order.
#[derive(Default)]
pub struct LoadWindows {
    /// The measurement periods during which the heavy workload was not running.
    pub alone: Vec<Window>,
    /// The measurement periods during which the heavy workload was running.
    pub beside: Vec<Window>,
}

fn side_load_args(rate: f64, seconds: f64) -> send::Args {
    let (connections, conversations) = (CONNECTIONS, CONVERSATIONS);
    send::Args::open_loop(OpenLoopParams {
        connections,
        batch: 1,
        rate,
        seconds,
        warmup: WARMUP_SECONDS,
        conversations,
        texts: None,
    })
}

/// Runs a continuous 1:1 load while the heavy workload `large` repeatedly starts and stops on its own thread. Host
/// noise changes p99 severalfold from minute to minute, and alternating exposes the periods with and without the
/// workload to that noise equally.
pub fn measure_around_heavy_load(
    (rate, seconds): (f64, f64),
    target: &Target,
    servers: &[Endpoint],
    large: impl FnOnce(Window) -> Result<LoadWindows, Failure> + Send,
) -> Result<SideLoad, Failure> {
    let mut traffic = SendersAndReceivers::beside(&side_load_args(rate, seconds), target, servers)?;
    traffic.record_every_latency()?;
    let window = Window::after(WARMUP_SECONDS, seconds);
    let (received, turns) = std::thread::scope(|scope| {
        let large = scope.spawn(|| large(window));
        let received = traffic.run(window, || ())?;
        anyhow::Ok((received, large.join().map_err(|_| anyhow::anyhow!("the background load panicked"))?))
    })?;
    let turns = turns?;
    let (alone, beside) =
        (latencies_in_windows(&turns.alone, &received.each), latencies_in_windows(&turns.beside, &received.each));
    let faults = Verdict::of(&received.findings, traffic.senders.counts()).faults();
    Ok(SideLoad { rate, alone, beside, faults })
}

/// Runs [`measure_around_heavy_load`], which alternates between equally long periods with and without a heavy workload, for about
/// `seconds` in each mode. The callback `large` runs the heavy workload, and is called shortly before each heavy
/// period. It must start at once, run until the period ends, and return when its outstanding work has finished.
pub fn measure_alternating(
    (rate, seconds): (f64, f64),
    target: &Target,
    servers: &[Endpoint],
    mut large: impl FnMut(Window) -> Result<(), Failure> + Send,
) -> Result<SideLoadReport, Failure> {
    let turn = PERIOD_SECONDS.min(seconds / 2.0);
    let lead = turn / 4.0;
    let sleep_until = |ns: u64| std::thread::sleep(Duration::from_nanos(ns.saturating_sub(monotonic_ns())));
    let beside = measure_around_heavy_load((rate, 2.5 * seconds), target, servers, |window| {
        let mut turns = LoadWindows::default();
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

/// Collects the latencies of the messages whose scheduled send time lies within `windows`.
fn latencies_in_windows(windows: &[Window], each: &[(u64, u64)]) -> Latency {
    let mut latency = Latency::new();
    for &(due_ns, took_ns) in each {
        let next = windows.partition_point(|window| window.to_ns <= due_ns);
        if windows.get(next).is_some_and(|window| window.holds(due_ns)) {
            latency.record(took_ns);
        }
    }
    latency
}

impl SideLoad {
    /// Adds the measurements of `other`, which is another run of the same load.
    pub fn add(&mut self, other: &SideLoad) {
        self.alone.add(&other.alone);
        self.beside.add(&other.beside);
        (self.rate, self.faults) = (other.rate, self.faults + other.faults);
    }

    /// Computes the results.
    pub fn report(&self) -> SideLoadReport {
        let (alone_ms, beside_ms) = (self.alone.percentiles(), self.beside.percentiles());
        SideLoadReport {
            rate: self.rate,
            alone_ms,
            beside_ms,
            ratio: beside_ms.p99 / alone_ms.p99,
            faults: self.faults,
        }
    }
}

impl SideLoadReport {
    /// Formats the results as text.
    pub fn to_text(&self) -> String {
        let (alone, beside) = (self.alone_ms, self.beside_ms);
        let faults = self.faults;
        format!(
            "{:.0}/s, p99 {:.2} ms without load, {:.2} ms under load; {faults} faults",
            self.rate, alone.p99, beside.p99
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_counts_only_for_the_window_in_which_it_was_due() {
        let windows = [(10, 20), (40, 50)].map(|(from_ns, to_ns)| Window { from_ns, to_ns });
        let each = [(9, 900), (10, 1), (20, 900), (49, 2), (50, 900)].map(|(due_ns, ms)| (due_ns, ms * 1_000_000));
        assert_eq!(latencies_in_windows(&windows, &each).percentiles().max.round(), 2.0);
    }
}
