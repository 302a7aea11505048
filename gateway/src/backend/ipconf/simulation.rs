//! A seeded simulation of 100,000 clients that choose among 10 gateways by [`rank_candidates`], from stale load reports.
//!
//! Time advances in seconds. Each gateway's load report is 2 to 5 seconds old, which is staler than reports get in a
//! real cluster. Every second, a share of the clients disconnects and asks for a gateway again.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::ranking::{GatewayCandidate, Proximity, rank_candidates};

const CLIENTS: u64 = 100_000;
const GATEWAYS: usize = 10;
/// The mean duration of a connection.
const CONNECTION_SECONDS: f64 = 300.0;
/// The largest permitted difference between a gateway's load and the mean, as a fraction of the mean.
const IMBALANCE_MAX: f64 = 0.15;

/// The number of connections on each gateway, or `None` for a gateway that is down.
type Snapshot = [Option<u64>; GATEWAYS];
/// A policy for choosing a gateway. It returns the index of the candidate gateway to which a client connects.
type Policy = fn(&[GatewayCandidate], &mut StdRng) -> usize;

struct Simulation {
    random: StdRng,
    policy: Policy,
    /// The fraction of the simulated clients that prefer the zone in which the first three gateways run.
    share_in_zone: f64,
    current: Snapshot,
    /// A snapshot of the simulation's state at the end of each elapsed second.
    history: Vec<Snapshot>,
}

fn pick_top_ranked_gateway(candidates: &[GatewayCandidate], random: &mut StdRng) -> usize {
    rank_candidates(candidates, || random.random())[0]
}

fn least_loaded(candidates: &[GatewayCandidate], _: &mut StdRng) -> usize {
    (0..candidates.len()).min_by_key(|index| candidates[*index].connections).unwrap()
}

impl Simulation {
    /// Starts with empty gateways, to which all clients connect within `seconds`.
    fn start(seed: u64, policy: Policy, share_in_zone: f64, seconds: u64) -> Simulation {
        let (random, current) = (StdRng::seed_from_u64(seed), [Some(0); GATEWAYS]);
        let mut simulation = Simulation { random, policy, share_in_zone, current, history: vec![current; 6] };
        (0..seconds).for_each(|_| simulation.step(CLIENTS / seconds));
        simulation
    }

    /// Simulates one second, in which `arriving` new clients connect in addition to the clients that reconnect.
    fn step(&mut self, arriving: u64) {
        let reconnecting = self.end_some_connections();
        let (gateways, far) = self.running_gateways_and_last_reports();
        let mut near = far.clone();
        near.iter_mut().take(3).for_each(|candidate| candidate.proximity = Proximity::SameZone);
        for _ in 0..arriving + reconnecting {
            let candidates = if self.random.random_bool(self.share_in_zone) { &near } else { &far };
            let chosen = gateways[(self.policy)(candidates, &mut self.random)];
            self.current[chosen] = self.current[chosen].map(|connections| connections + 1);
        }
        self.history.push(self.current);
    }

    fn end_some_connections(&mut self) -> u64 {
        let mut total = 0;
        for connections in self.current.iter_mut().flatten() {
            // End a random number of connections, between zero and twice the expected number.
            let ended = (*connections as f64 / CONNECTION_SECONDS * 2.0 * self.random.random::<f64>()).round() as u64;
            *connections -= ended;
            total += ended;
        }
        total
    }

    /// Returns the running gateways and their last reports. A gateway that has died but is still listed is omitted,
    /// because a client that fails to reach it simply tries the next gateway.
    fn running_gateways_and_last_reports(&mut self) -> (Vec<usize>, Vec<GatewayCandidate>) {
        let reported = (0..GATEWAYS).filter(|gateway| self.current[*gateway].is_some()).filter_map(|gateway| {
            let second = self.history.len() - self.random.random_range(2..=5);
            let connections = self.history[second][gateway]?;
            let growth = connections.saturating_sub(self.history[second - 1][gateway].unwrap_or(0));
            Some((
                gateway,
                GatewayCandidate {
                    is_healthy: true,
                    proximity: Proximity::Elsewhere,
                    connections,
                    growth,
                    weight: 100,
                },
            ))
        });
        reported.unzip()
    }

    /// Runs the simulation for `seconds`. Returns each gateway's deviation from the mean load, for the current state
    /// and after each second.
    fn run(&mut self, seconds: usize) -> LoadDeviations {
        let first = self.history.len() - 1;
        (0..seconds).for_each(|_| self.step(0));
        LoadDeviations(self.history[first..].iter().map(deviations_from_mean).collect())
    }
}

fn deviations_from_mean(snapshot: &Snapshot) -> Vec<f64> {
    let running: Vec<f64> = snapshot.iter().flatten().map(|connections| *connections as f64).collect();
    let mean = running.iter().sum::<f64>() / running.len() as f64;
    running.iter().map(|connections| connections / mean - 1.0).collect()
}

/// For each second of the simulation, the relative deviation of each running gateway's load from the mean load.
struct LoadDeviations(Vec<Vec<f64>>);

impl LoadDeviations {
    /// The largest deviation of any gateway's load from the mean, at any time.
    fn imbalance(&self) -> f64 {
        self.0.iter().flatten().fold(0.0, |largest, deviation| deviation.abs().max(largest))
    }

    /// How many times a gateway's load went from more than 5 % above the mean load to more than 5 % below it, or the
    /// reverse.
    fn load_oscillation_count(&self) -> usize {
        let swings_of = |gateway: usize| {
            let outside = self.0.iter().map(|second| second[gateway]).filter(|deviation| deviation.abs() > 0.05);
            outside.collect::<Vec<_>>().windows(2).filter(|pair| pair[0] * pair[1] < 0.0).count()
        };
        (0..self.0[0].len()).map(swings_of).sum()
    }

    fn assert_balanced_without_oscillation(&self, when: &str) {
        let (imbalance, swings) = (self.imbalance(), self.load_oscillation_count());
        println!("{when}: at most {:.1} % from the mean, {swings} swings", 100.0 * imbalance);
        assert!(imbalance <= IMBALANCE_MAX && swings == 0, "{when}");
    }
}

#[test]
fn the_load_stays_even_through_a_cold_start_a_crash_and_a_restart() {
    let mut simulation = Simulation::start(1, pick_top_ranked_gateway, 0.0, 10);
    simulation.run(120).assert_balanced_without_oscillation("after all clients connected within 10 s");

    let orphans = simulation.current[0].take().unwrap();
    simulation.step(orphans);
    simulation.run(60).assert_balanced_without_oscillation("after a gateway crashed");

    simulation.current[0] = Some(0);
    simulation.step(0);
    assert_eq!(simulation.run(240).load_oscillation_count(), 0, "the restarted gateway's load must not overshoot");
    simulation.run(60).assert_balanced_without_oscillation("from four minutes after its restart");
}

#[test]
fn the_load_stays_even_if_most_clients_prefer_one_zone() {
    let mut simulation = Simulation::start(2, pick_top_ranked_gateway, 0.7, 200);
    simulation.run(300).assert_balanced_without_oscillation("with 70 % of the clients near 3 gateways");
}

/// Checks that the simulation detects oscillating load, which the ranking is meant to prevent.
#[test]
fn always_choosing_the_least_loaded_gateway_oscillates() {
    let mut simulation = Simulation::start(3, least_loaded, 0.0, 100);
    let outcome = simulation.run(300);
    println!(
        "least loaded: at most {:.1} % from the mean, {} swings",
        100.0 * outcome.imbalance(),
        outcome.load_oscillation_count()
    );
    assert!(outcome.load_oscillation_count() > 10);
}
