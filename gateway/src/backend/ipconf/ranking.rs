//! Computes the order in which a client should try the gateways. It is a pure function: the caller supplies the random
//! numbers.
//!
//! Healthy gateways come first. Among them, those near the client come first unless they are heavily loaded. The rest
//! of the order is random, weighted by how far each gateway is below a common target load.
//!
//! Load reports are several seconds old. If the least loaded gateway were always first, it would get every client until
//! its next report, and the load would swing from gateway to gateway. The `simulation` module compares that rule with
//! the weighted random order.

use std::cmp::Reverse;

/// A gateway's target load is this multiple of the mean load. A lower value evens out the load sooner, and a higher one
/// tolerates older load reports.
const TARGET_LOAD_FACTOR: f64 = 1.25;
/// Random choice alone makes gateways' loads differ by about the square root of the mean load. The target load is
/// raised by that square root times this factor, so that the ranking does not amplify such differences.
const NOISE_MARGIN_FACTOR: f64 = 10.0;
/// The target load per gateway is also raised by the amount that the mean load grows in this many seconds. While many
/// clients connect at once, the gateways' load reports differ mostly because some are older than others. Raising the
/// target makes the ranking spread those clients almost evenly.
const GROWTH_HORIZON_SECONDS: f64 = 30.0;
/// A gateway counts as crowded (heavily loaded) only if it has at least this many more connections than the least
/// loaded gateway.
const CROWDED_MARGIN_CONNECTIONS: f64 = 200.0;
/// On top of `CROWDED_MARGIN_CONNECTIONS`, each client tolerates a random amount of extra load, up to this fraction of
/// the lowest gateway load. If all clients used the same threshold, those near a gateway would all choose it, and later
/// all avoid it, at the same time.
const CROWDED_EXCESS_MAX: f64 = 0.1;

/// A gateway that could be offered to one client, with the data needed to rank it for that client.
#[derive(Clone, Copy, Debug)]
pub(super) struct GatewayCandidate {
    pub(super) is_healthy: bool,
    pub(super) proximity: Proximity,
    pub(super) connections: u64,
    /// The gateway's recent growth, in connections gained per second.
    pub(super) growth: u64,
    /// The gateway's capacity, relative to that of the others. At least 1.
    pub(super) weight: u32,
}

/// How near a gateway is to a client, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Proximity {
    Elsewhere,
    SameZone,
    SameNetwork,
}

/// Returns the indexes of `candidates`, best first. `chance` returns random numbers in [0, 1).
pub(super) fn rank_candidates(candidates: &[GatewayCandidate], mut chance: impl FnMut() -> f64) -> Vec<usize> {
    let loads = GatewayLoads::of(candidates);
    let crowded_above = loads.lowest * (1.0 + CROWDED_EXCESS_MAX * chance()) + CROWDED_MARGIN_CONNECTIONS;
    let mut order = Vec::with_capacity(candidates.len());
    for (index, candidate) in candidates.iter().enumerate() {
        let proximity = if loads.load(candidate) > crowded_above { Proximity::Elsewhere } else { candidate.proximity };
        // Each gateway draws an exponentially distributed number whose rate is the gateway's spare capacity (headroom).
        // The probability that a gateway draws the smallest number is then proportional to its headroom.
        let draw = -(1.0 - chance()).ln() / loads.headroom(candidate);
        order.push((Reverse((candidate.is_healthy, proximity)), draw, index));
    }
    order.sort_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
    order.into_iter().map(|(.., index)| index).collect()
}

/// The loads of the gateways that compete for new clients. A load is a number of connections, scaled to a gateway of
/// average weight.
struct GatewayLoads {
    mean_weight: f64,
    lowest: f64,
    target: f64,
}

impl GatewayLoads {
    fn of(candidates: &[GatewayCandidate]) -> GatewayLoads {
        let is_any_healthy = candidates.iter().any(|candidate| candidate.is_healthy);
        let (mut count, mut weights, mut connections, mut growth) = (0.0, 0.0, 0.0, 0.0);
        let mut lowest_per_weight = f64::INFINITY;
        for candidate in candidates.iter().filter(|candidate| candidate.is_healthy == is_any_healthy) {
            count += 1.0;
            weights += f64::from(candidate.weight);
            connections += candidate.connections as f64;
            growth += candidate.growth as f64;
            lowest_per_weight = lowest_per_weight.min(candidate.connections as f64 / f64::from(candidate.weight));
        }
        let (mean_weight, mean) = (weights / count, connections / count);
        let margin = NOISE_MARGIN_FACTOR * mean.sqrt() + GROWTH_HORIZON_SECONDS * growth / count;
        GatewayLoads {
            mean_weight,
            lowest: lowest_per_weight * mean_weight,
            target: TARGET_LOAD_FACTOR * mean + margin,
        }
    }

    fn load(&self, candidate: &GatewayCandidate) -> f64 {
        candidate.connections as f64 * self.mean_weight / f64::from(candidate.weight)
    }

    /// A positive number, proportional to the connections that the gateway can take before it reaches the target load.
    fn headroom(&self, candidate: &GatewayCandidate) -> f64 {
        (self.target - self.load(candidate)).max(1.0) * f64::from(candidate.weight)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const IDLE: GatewayCandidate =
        GatewayCandidate { is_healthy: true, proximity: Proximity::Elsewhere, connections: 0, growth: 0, weight: 100 };

    /// The percentage of clients for which the first candidate is ranked first.
    fn percent_first(candidates: &[GatewayCandidate]) -> usize {
        let mut random = StdRng::seed_from_u64(1);
        (0..10_000).filter(|_| rank_candidates(candidates, || random.random())[0] == 0).count() / 100
    }

    #[test]
    fn health_comes_before_the_network_and_the_network_before_the_zone() {
        let in_network = GatewayCandidate { proximity: Proximity::SameNetwork, connections: 100, ..IDLE };
        let in_zone = GatewayCandidate { proximity: Proximity::SameZone, connections: 50, ..IDLE };
        let degraded = GatewayCandidate { is_healthy: false, ..in_network };
        assert_eq!(rank_candidates(&[degraded, IDLE, in_zone, in_network], || 0.5), [3, 2, 1, 0]);
        assert_eq!(rank_candidates(&[degraded], || 0.0), [0]);
        assert!(rank_candidates(&[], || 0.5).is_empty());
    }

    #[test]
    fn a_crowded_gateway_is_not_preferred_for_being_near() {
        let near = |connections| GatewayCandidate { proximity: Proximity::SameZone, connections, ..IDLE };
        let other = GatewayCandidate { connections: 10_000, ..IDLE };
        assert_eq!(percent_first(&[near(10_200), other]), 100);
        assert!(percent_first(&[near(12_000), other]) < 45);
    }

    #[test]
    fn new_clients_are_shared_by_weight_and_by_free_capacity() {
        let with = |connections, weight| GatewayCandidate { connections, weight, ..IDLE };
        assert!((72..78).contains(&percent_first(&[with(0, 300), with(0, 100)])));
        assert!((72..78).contains(&percent_first(&[with(30_000, 300), with(10_000, 100)])));
        assert!((60..70).contains(&percent_first(&[with(9000, 100), with(11_000, 100)])));
        assert_eq!(percent_first(&[with(u64::MAX, 1), with(0, u32::MAX)]), 0);
    }
}
