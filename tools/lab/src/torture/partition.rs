//! Plans a network partition: which of a node's links are blocked, and when. The plan depends only on the random
//! generator and on how many partitions came before.
//!
//! Invariant: the phases of a partition follow each other without gaps, and their durations add up to that of the
//! partition.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::SmallRng;

use super::network::Link;
use super::plan::random_duration;

/// Minimum duration of each disconnected or connected phase of a flapping network.
const FLAP_PHASE_MIN: Duration = Duration::from_millis(200);
/// Maximum duration of each disconnected or connected phase of a flapping network.
const FLAP_PHASE_MAX: Duration = Duration::from_secs(1);

/// The names that a schedule has for the turns of [`cuts`].
pub const SHAPES: [&str; 4] = ["partition", "partition-out", "partition-in", "flap"];

/// Which traffic between one node and all other nodes is blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Both directions.
    Both,
    /// Outbound traffic only.
    Out,
    /// Inbound traffic only.
    In,
    /// No traffic is blocked.
    Nothing,
}

impl Cut {
    /// Returns the directed links to block for `node` in a cluster of `nodes` nodes.
    pub fn links(self, node: u16, nodes: u16) -> BTreeSet<Link> {
        let others = || (1..=nodes).filter(move |other| *other != node);
        let out = others().filter(|_| matches!(self, Cut::Both | Cut::Out)).map(|other| (node, other));
        let back = others().filter(|_| matches!(self, Cut::Both | Cut::In)).map(|other| (other, node));
        out.chain(back).collect()
    }
}

/// Returns the phases of a network partition. Each phase says which traffic is blocked and for how long. Successive
/// partitions cycle through four kinds: both directions blocked, outbound blocked, inbound blocked, and a flapping
/// link.
pub fn cuts(chance: &mut SmallRng, turn: usize, lasts: Duration) -> Vec<(Cut, Duration)> {
    match turn % 4 {
        0 => vec![(Cut::Both, lasts)],
        1 => vec![(Cut::Out, lasts)],
        2 => vec![(Cut::In, lasts)],
        _ => flapping_phases(chance, lasts),
    }
}

fn flapping_phases(chance: &mut SmallRng, lasts: Duration) -> Vec<(Cut, Duration)> {
    let (mut cuts, mut left) = (Vec::new(), lasts);
    while !left.is_zero() {
        let cut = if cuts.len().is_multiple_of(2) { Cut::Both } else { Cut::Nothing };
        let time = random_duration(chance, FLAP_PHASE_MIN, FLAP_PHASE_MAX).min(left);
        cuts.push((cut, time));
        left -= time;
    }
    cuts
}

/// Returns the text that describes a network partition (one-way, two-way or flapping), given its phases. Empty if there
/// are no phases.
pub fn name(cuts: &[(Cut, Duration)]) -> &'static str {
    match cuts {
        [] => "",
        [(Cut::Both, _)] => ", in both directions",
        [(Cut::Out, _)] => ", outgoing only",
        [(Cut::In, _)] => ", incoming only",
        _ => ", flapping",
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn each_direction_can_be_cut_alone_or_together() {
        let links = |cut: Cut| cut.links(2, 3).into_iter().collect::<Vec<_>>();
        assert_eq!(links(Cut::Both), [(1, 2), (2, 1), (2, 3), (3, 2)]);
        assert_eq!(links(Cut::Out), [(2, 1), (2, 3)]);
        assert_eq!(links(Cut::In), [(1, 2), (3, 2)]);
        assert_eq!(links(Cut::Nothing), []);
    }

    #[test]
    fn every_fourth_partition_flaps_for_as_long_as_it_lasts() {
        let mut chance = SmallRng::seed_from_u64(1);
        let lasts = Duration::from_secs(30);
        let all: Vec<_> = (0..8).map(|turn| cuts(&mut chance, turn, lasts)).collect();
        assert!(all.iter().all(|cuts| cuts.iter().map(|(_, time)| *time).sum::<Duration>() == lasts));
        assert_eq!(all.iter().map(|cuts| cuts.len() > 1).collect::<Vec<_>>(), [false, false, false, true].repeat(2));
        let flapping = &all[3][..all[3].len() - 1];
        assert!(flapping.iter().all(|(_, time)| (FLAP_PHASE_MIN..=FLAP_PHASE_MAX).contains(time)));
        assert!(
            flapping.chunks(2).all(|pair| pair
                .iter()
                .map(|(cut, _)| *cut)
                .eq([Cut::Both, Cut::Nothing][..pair.len()].iter().copied()))
        );
    }
}
