//! Plans the faults of a run: the target, kind, start and duration of each. The plan depends only on the seed and the
//! options.
//!
//! Invariants: in every period of [`GAP_MAX`], some fault is active or begins. If all faults are brief, that period is
//! [`FAULT_INTERVAL_MIN`]. A fault begins at least [`RECOVERY_GAP`] after the previous one ends; with `--overlap`, this
//! applies only to faults of the same process. The first and last [`FAULT_FREE_MARGIN`] of a run have no faults, so
//! that the load can stabilize first and show recovery at the end. Every kind of fault is used once before any kind
//! repeats.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::fault::FaultKind;
use super::history::Replica;
use super::partition::{self, Cut, cuts};

/// Maximum time between the starts of two consecutive faults. It is exceeded only if the first fault and its recovery
/// take longer.
pub const GAP_MAX: Duration = Duration::from_secs(5);
/// Maximum duration of an injected pause or network partition. A longer fault would be no different from an outage.
pub const FAULT_DURATION_MAX: Duration = Duration::from_secs(30);
/// Minimum fault-free time between faults. If a node were paused again 0.1 s after resuming, the test could not tell
/// whether it recovers.
pub const RECOVERY_GAP: Duration = Duration::from_secs(1);
/// Minimum time between the starts of two faults. Exception: in a run where every fault ends with an immediate restart,
/// this value is used as the maximum, so that more faults fit into the run.
const FAULT_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// With `--overlap`, the time between the starts of two faults is at least this long and at most
/// [`FAULT_INTERVAL_MIN`].
const OVERLAPPING_FAULT_INTERVAL_MIN: Duration = Duration::from_millis(200);
/// Duration of the fault-free load at the start and at the end of a run.
pub const FAULT_FREE_MARGIN: Duration = Duration::from_secs(2);
/// Maximum downtime of a killed node.
const DOWNTIME_MAX: Duration = Duration::from_millis(500);
/// Minimum time for which fsyncs are faked, so that the following power loss has unsynced data to discard.
const FAKED_FSYNC_DURATION_MIN: Duration = Duration::from_secs(1);
/// Maximum time for which fsyncs are faked; long enough for journal files to be created, copied to segments and reused.
const FAKED_FSYNC_DURATION_MAX: Duration = Duration::from_secs(5);

/// Minimum duration of a slow-disk or full-disk fault. A node needs five seconds to detect that its disk is slow.
const SICK_DISK_DURATION_MIN: Duration = Duration::from_secs(6);
/// Maximum planned time for which a disk is slow or full.
const SICK_DISK_DURATION_MAX: Duration = Duration::from_secs(8);

/// Parameters for generating a fault plan.
#[derive(Clone, Debug)]
pub struct PlanOptions {
    /// Random seed. The same seed gives the same plan.
    pub seed: u64,
    /// How long the test applies load to the cluster.
    pub duration: Duration,
    /// How many nodes there are.
    pub nodes: u16,
    /// Number of standalone gateways.
    pub gateways: u16,
    /// The kinds of fault that the run may inject.
    pub kinds: Vec<FaultKind>,
    /// Minimum duration of a process pause or network partition.
    pub lasts_min: Duration,
    /// Longest pause or partition; at most [`FAULT_DURATION_MAX`].
    pub lasts_max: Duration,
    /// Whether faults of different processes may be active at the same time.
    pub overlap: bool,
}

/// One planned fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Injection {
    /// Start time, relative to the start of the load.
    pub at: Duration,
    /// The process that the fault targets, or `Replica::ALL` for all nodes.
    pub replica: Replica,
    /// The kind of fault.
    pub kind: FaultKind,
    /// How long the fault lasts. For a killed process, this is the time until its restart. For faked fsyncs, it is the
    /// time until the simulated power loss. An administrative procedure, such as a membership change, lasts at least
    /// until the cluster has completed it.
    pub lasts: Duration,
    /// The phases of a network partition, each as the blocked traffic and its duration. Empty for other faults.
    pub cuts: Vec<(Cut, Duration)>,
}

impl std::fmt::Display for Injection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (at, lasts) = (self.at.as_secs_f64(), self.lasts.as_secs_f64());
        let (kind, whom) = (self.kind.name(), self.kind.target_name(self.replica));
        write!(f, "{at:7.3} s  {kind:<12} {whom}  for {lasts:.3} s{}", partition::name(&self.cuts))
    }
}

/// Why no fault plan can be generated from the options.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FaultPlanError {
    /// A requested kind of fault needs more nodes than the test run has.
    #[error("the fault {} needs {} nodes, but there are {nodes}", .kind.name(), .kind.nodes_min())]
    NeedsNodes {
        /// The fault.
        kind: FaultKind,
        /// The number of nodes in the test run.
        nodes: u16,
    },
    /// The fault targets a standalone gateway, but there is none.
    #[error("{} needs standalone gateways: use --gateways", .0.name())]
    NeedsGateways(FaultKind),
    /// The fault can be injected only while no other is active.
    #[error("{} cannot overlap other faults: --overlap supports all but kill-all, power-all, sync-fails and sync-lies", .0.name())]
    CannotOverlap(FaultKind),
    /// The run is too short for a fault between the fault-free periods at its start and end.
    #[error("no fault fits into a run of {} s: at least {} s are needed", .duration.as_secs_f64(), .needed.as_secs())]
    TooShort {
        /// How long the test's clients generate load.
        duration: Duration,
        /// The shortest test duration into which at least one of the requested faults fits.
        needed: Duration,
    },
    /// `--pause-min` exceeds `--pause-max`, or `--pause-max` exceeds [`FAULT_DURATION_MAX`].
    #[error("--pause-min is {} s and --pause-max is {} s: the maximum must not be below the minimum, and can be at \
         most {} s", .min.as_secs_f64(), .max.as_secs_f64(), FAULT_DURATION_MAX.as_secs())]
    BadLength {
        /// The value of `--pause-min`.
        min: Duration,
        /// The value of `--pause-max`.
        max: Duration,
    },
}

/// Generates the faults of a run, ordered by start time. The plan is empty if no kind of fault is requested.
pub fn plan(plan_options: &PlanOptions) -> Result<Vec<Injection>, FaultPlanError> {
    let &PlanOptions { duration, nodes, lasts_min: min, lasts_max: max, .. } = plan_options;
    if let Some(&kind) = plan_options.kinds.iter().find(|kind| kind.nodes_min() > nodes) {
        return Err(FaultPlanError::NeedsNodes { kind, nodes });
    }
    if let Some(&kind) = plan_options.kinds.iter().find(|kind| kind.hits_gateway() && plan_options.gateways == 0) {
        return Err(FaultPlanError::NeedsGateways(kind));
    }
    if let Some(&kind) = plan_options.kinds.iter().find(|kind| plan_options.overlap && !kind.can_overlap()) {
        return Err(FaultPlanError::CannotOverlap(kind));
    }
    if min > max || max > FAULT_DURATION_MAX {
        return Err(FaultPlanError::BadLength { min, max });
    }
    if plan_options.kinds.is_empty() {
        return Ok(Vec::new());
    }
    let needed = FAULT_FREE_MARGIN * 2 + max.max(GAP_MAX);
    if duration < needed {
        return Err(FaultPlanError::TooShort { duration, needed });
    }
    let mut chance = SmallRng::seed_from_u64(plan_options.seed);
    let are_brief = plan_options.kinds.iter().all(|kind| kind.ends_on_restart());
    let (gap_min, gap_max) = if are_brief { (RECOVERY_GAP, FAULT_INTERVAL_MIN) } else { (FAULT_INTERVAL_MIN, GAP_MAX) };
    let (mut injections, mut partitions, mut kinds) = (Vec::new(), 0, plan_options.kinds.clone());
    let mut at = FAULT_FREE_MARGIN;
    loop {
        let turn = injections.len() % kinds.len();
        if turn == 0 {
            kinds.shuffle(&mut chance);
        }
        let mut injection = random_injection(&mut chance, plan_options, at, kinds[turn]);
        if plan_options.overlap {
            at = at.max(earliest_next_fault_time(&injections, injection.replica));
            injection.at = at;
        }
        if at + injection.lasts + FAULT_FREE_MARGIN > duration {
            return Ok(injections);
        }
        if injection.kind == FaultKind::Partition {
            injection.cuts = cuts(&mut chance, partitions, injection.lasts);
            partitions += 1;
        }
        let soonest = (injection.lasts + RECOVERY_GAP).max(gap_min);
        at += match plan_options.overlap {
            true => random_duration(&mut chance, OVERLAPPING_FAULT_INTERVAL_MIN, FAULT_INTERVAL_MIN),
            false => random_duration(&mut chance, soonest, soonest.max(gap_max)),
        };
        injections.push(injection);
    }
}

/// Returns the earliest time for a process's next fault: [`RECOVERY_GAP`] after its last one in `injections` ends.
fn earliest_next_fault_time(injections: &[Injection], replica: Replica) -> Duration {
    let last = injections.iter().rfind(|injection| injection.replica == replica);
    last.map_or(Duration::ZERO, |last| last.at + last.lasts + RECOVERY_GAP)
}

fn random_injection(chance: &mut SmallRng, plan_options: &PlanOptions, at: Duration, kind: FaultKind) -> Injection {
    let replica = match kind {
        _ if kind.hits_all() => Replica::ALL,
        _ if kind.hits_gateway() => Replica(plan_options.nodes + chance.random_range(1..=plan_options.gateways)),
        _ => Replica(chance.random_range(1..=plan_options.nodes)),
    };
    let lasts = match kind {
        FaultKind::Pause
        | FaultKind::PauseGateway
        | FaultKind::Partition
        | FaultKind::HungDisk
        | FaultKind::NoFiles
        | FaultKind::KillZone
        | FaultKind::PauseZone => random_duration(chance, plan_options.lasts_min, plan_options.lasts_max),
        FaultKind::SyncLies => random_duration(chance, FAKED_FSYNC_DURATION_MIN, FAKED_FSYNC_DURATION_MAX),
        FaultKind::SlowDisk | FaultKind::FullDisk => {
            random_duration(chance, SICK_DISK_DURATION_MIN, SICK_DISK_DURATION_MAX)
        }
        _ => random_duration(chance, Duration::ZERO, DOWNTIME_MAX),
    };
    Injection { at, replica, kind, lasts, cuts: Vec::new() }
}

/// Draws a random duration in whole milliseconds, with both bounds inclusive.
pub fn random_duration(chance: &mut SmallRng, low: Duration, high: Duration) -> Duration {
    Duration::from_millis(chance.random_range(low.as_millis() as u64..=high.as_millis() as u64))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use proptest::prelude::*;

    fn plan_options(seed: u64, seconds: u64, nodes: u16, kinds: &[FaultKind]) -> PlanOptions {
        let [lasts_min, lasts_max] = [500, 5000].map(Duration::from_millis);
        let (duration, kinds) = (Duration::from_secs(seconds), kinds.to_vec());
        PlanOptions { seed, duration, nodes, gateways: 2, kinds, lasts_min, lasts_max, overlap: false }
    }

    proptest! {
        #[test]
        fn faults_are_evenly_spaced_and_avoid_the_start_and_end(seed: u64, seconds in 9u64..300, nodes in 1u16..6) {
            let plan_options = plan_options(seed, seconds, nodes, &[FaultKind::Kill, FaultKind::Pause]);
            let plan = plan(&plan_options).unwrap();
            prop_assert!(plan.first().is_some_and(|first| first.at == FAULT_FREE_MARGIN));
            for pair in plan.windows(2) {
                let (gap, soonest) = (pair[1].at - pair[0].at, pair[0].lasts + RECOVERY_GAP);
                prop_assert!(soonest <= gap && gap <= GAP_MAX.max(soonest));
            }
            let last = plan.last().unwrap();
            prop_assert!(last.at + last.lasts + FAULT_FREE_MARGIN <= plan_options.duration);
            prop_assert!(last.at + GAP_MAX * 2 + RECOVERY_GAP + FAULT_FREE_MARGIN >= plan_options.duration);
            prop_assert!(plan.iter().all(|i| (1..=nodes).contains(&i.replica.0)));
            prop_assert_eq!(&super::plan(&plan_options).unwrap(), &plan);
        }
    }

    #[test]
    fn short_faults_are_scheduled_closer_together() {
        let kills = plan(&plan_options(1, 300, 3, &[FaultKind::Kill])).unwrap();
        assert!(kills.len() > 160, "{}", kills.len());
        let gaps = kills.windows(2).map(|pair| (pair[1].at - pair[0].at, pair[0].lasts));
        gaps.for_each(|(gap, lasts)| assert!(lasts + RECOVERY_GAP <= gap && gap <= FAULT_INTERVAL_MIN));
    }

    #[test]
    fn every_fault_kind_occurs_before_any_repeats() {
        let kinds = [FaultKind::Kill, FaultKind::Pause, FaultKind::Partition];
        for seed in 0..20 {
            let plan = plan(&plan_options(seed, 100, 3, &kinds)).unwrap();
            assert!(plan.len() > 15, "{}", plan.len());
            assert!(
                plan.as_chunks::<3>()
                    .0
                    .iter()
                    .all(|turns| kinds.iter().all(|kind| turns.iter().any(|i| i.kind == *kind)))
            );
        }
    }

    #[test]
    fn with_overlap_faults_of_different_processes_are_active_at_the_same_time() {
        let kinds = [FaultKind::Kill, FaultKind::Pause, FaultKind::Partition, FaultKind::PauseGateway];
        for seed in 0..20 {
            let plan = plan(&PlanOptions { overlap: true, ..plan_options(seed, 60, 3, &kinds) }).unwrap();
            assert!(plan.windows(2).any(|pair| pair[1].at < pair[0].at + pair[0].lasts));
            for (at, injection) in plan.iter().enumerate() {
                assert!(earliest_next_fault_time(&plan[..at], injection.replica) <= injection.at);
                assert!(injection.at + injection.lasts + FAULT_FREE_MARGIN <= Duration::from_secs(60));
            }
        }
        let all = PlanOptions { overlap: true, ..plan_options(1, 60, 3, &[FaultKind::KillAll]) };
        assert_eq!(plan(&all), Err(FaultPlanError::CannotOverlap(FaultKind::KillAll)));
    }

    #[test]
    fn gateways_are_numbered_after_the_nodes() {
        let plan = plan(&plan_options(1, 100, 3, &[FaultKind::Kill, FaultKind::KillGateway])).unwrap();
        let of =
            |kind: FaultKind| plan.iter().filter(move |i| i.kind == kind).map(|i| i.replica.0).collect::<BTreeSet<_>>();
        assert_eq!(of(FaultKind::Kill), BTreeSet::from([1, 2, 3]));
        assert_eq!(of(FaultKind::KillGateway), BTreeSet::from([4, 5]));
    }

    #[test]
    fn different_seeds_give_different_plans_that_cover_every_fault_kind_and_node() {
        let kinds = [FaultKind::Kill, FaultKind::Pause, FaultKind::Partition];
        let long = plan(&plan_options(1, 600, 3, &kinds)).unwrap();
        assert_ne!(long, plan(&plan_options(2, 600, 3, &kinds)).unwrap());
        assert!(kinds.iter().all(|&kind| (1..=3).all(|n| long.iter().any(|i| (i.kind, i.replica.0) == (kind, n)))));
    }

    #[test]
    fn invalid_options_are_refused_with_the_reason() {
        let alone = plan(&plan_options(1, 60, 1, &[FaultKind::Pause, FaultKind::Partition])).unwrap_err();
        assert_eq!(alone.to_string(), "the fault partition needs 3 nodes, but there are 1");
        let without = PlanOptions { gateways: 0, ..plan_options(1, 60, 3, &[FaultKind::KillGateway]) };
        assert_eq!(plan(&without).unwrap_err().to_string(), "kill-gateway needs standalone gateways: use --gateways");
        let short = plan(&plan_options(1, 8, 1, &[FaultKind::Kill])).unwrap_err();
        assert_eq!(short.to_string(), "no fault fits into a run of 8 s: at least 9 s are needed");
        let long = PlanOptions { lasts_max: Duration::from_secs(31), ..plan_options(1, 60, 1, &[FaultKind::Kill]) };
        assert_eq!(
            plan(&long).unwrap_err().to_string(),
            "--pause-min is 0.5 s and --pause-max is 31 s: the maximum must not be below the minimum, and can be at most 30 s"
        );
        assert_eq!(plan(&plan_options(1, 1, 1, &[])), Ok(Vec::new()));
    }
}
