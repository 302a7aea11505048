//! Parses a fault plan given with `--schedule`, such as `1.0 kill n2 0.5; 2.6 pause g1 4.6`.
//!
//! Each entry is the start in seconds, the fault, the process (`n1` is the first node, `g1` the first gateway) and the duration in seconds.
//! Faults of different processes may overlap; those of one process may not.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::fault::FaultKind;
use super::history::Replica;
use super::partition::{self, SHAPES};
use super::plan::{FAULT_DURATION_MAX, FAULT_FREE_MARGIN, FaultPlanError, Injection, PlanOptions};

/// Parses a schedule into a plan, sorted by time. Only the process counts and the duration in `plan_options` are used.
pub fn parse(text: &str, plan_options: &PlanOptions) -> anyhow::Result<Vec<Injection>> {
    let entries = text.split([';', '\n']).map(str::trim).filter(|entry| !entry.is_empty());
    let parsed = entries.map(|text| parse_entry(text, plan_options).with_context(|| format!("--schedule {text:?}")));
    let mut plan = parsed.collect::<anyhow::Result<Vec<_>>>()?;
    ensure!(!plan.is_empty(), "--schedule has no faults: list at least one");
    plan.sort_by_key(|injection| injection.at);
    for (at, later) in plan.iter().enumerate() {
        let collides = |earlier: &Injection| earlier.replica == later.replica && later.at < earlier.at + earlier.lasts;
        let (whom, seconds) = (later.kind.target_name(later.replica), later.at.as_secs_f64());
        ensure!(!plan[..at].iter().any(collides), "--schedule: {whom} has two faults at once at {seconds} s");
    }
    Ok(plan)
}

fn parse_entry(text: &str, plan_options: &PlanOptions) -> anyhow::Result<Injection> {
    let [at, fault, process, lasts] = text.split_whitespace().collect::<Vec<_>>()[..] else {
        bail!("expected start, fault, process and duration, as in \"1.0 kill n2 0.5\"");
    };
    let (at, lasts, replica) = (parse_seconds(at)?, parse_seconds(lasts)?, parse_process(process, plan_options)?);
    let shape = SHAPES.iter().position(|name| *name == fault);
    let kind = match (fault, replica.0 > plan_options.nodes) {
        ("kill", false) => FaultKind::Kill,
        ("kill", true) => FaultKind::KillGateway,
        ("pause", false) => FaultKind::Pause,
        ("pause", true) => FaultKind::PauseGateway,
        (_, false) if shape.is_some() => FaultKind::Partition,
        (name, is_gateway) => node_fault_by_name(name)
            .filter(|_| !is_gateway)
            .context("the fault must be kill, pause, or (for a node) partition, partition-out, partition-in, flap, no-files, power, move, split, grow, a zone fault, a disk fault or a membership change")?,
    };
    ensure!(plan_options.nodes >= kind.nodes_min(), FaultPlanError::NeedsNodes { kind, nodes: plan_options.nodes });
    ensure!(lasts <= FAULT_DURATION_MAX, "a fault can last at most {} s", FAULT_DURATION_MAX.as_secs());
    let needed = at.saturating_add(lasts + FAULT_FREE_MARGIN);
    ensure!(
        needed <= plan_options.duration,
        "this fault needs a --duration of at least {} s",
        needed.as_secs_f64().ceil()
    );
    let rng = &mut SmallRng::seed_from_u64(plan_options.seed);
    let cuts = shape.map(|shape| partition::cuts(rng, shape, lasts)).unwrap_or_default();
    Ok(Injection { at, replica, kind, lasts, cuts })
}

fn node_fault_by_name(name: &str) -> Option<FaultKind> {
    let others = [FaultKind::SlowDisk, FaultKind::FullDisk, FaultKind::HungDisk, FaultKind::NoFiles, FaultKind::Power];
    let of_shards = [FaultKind::Move, FaultKind::Split, FaultKind::Grow];
    let kinds = [&FaultKind::MEMBERSHIP[..], &FaultKind::CORRUPTION, &FaultKind::ZONE, &of_shards, &others].concat();
    kinds.into_iter().find(|kind| kind.name() == name)
}

fn parse_seconds(text: &str) -> anyhow::Result<Duration> {
    let time = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    time.with_context(|| format!("{text:?} is not a number of seconds"))
}

fn parse_process(process: &str, plan_options: &PlanOptions) -> anyhow::Result<Replica> {
    let &PlanOptions { nodes, gateways, .. } = plan_options;
    let number = |prefix: char, count: u16| {
        process.strip_prefix(prefix)?.parse::<u16>().ok().filter(|n| (1..=count).contains(n))
    };
    let found = number('n', nodes).or_else(|| Some(nodes + number('g', gateways)?));
    found.map(Replica).with_context(|| format!("there is no {process:?} among {nodes} nodes and {gateways} gateways"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_with_test_options(text: &str) -> anyhow::Result<Vec<Injection>> {
        let (duration, zero) = (Duration::from_secs(20), Duration::ZERO);
        let kinds = Vec::new();
        parse(
            text,
            &PlanOptions {
                seed: 0,
                duration,
                nodes: 3,
                gateways: 2,
                kinds,
                lasts_min: zero,
                lasts_max: zero,
                overlap: false,
            },
        )
    }

    #[test]
    fn a_schedule_is_sorted_and_gateways_are_numbered_after_the_nodes() {
        let plan =
            parse_with_test_options("2.5 pause g1 4.5; 1.0 kill n2 0.5;\n3 partition n3 1; 3.25 kill g2 0;").unwrap();
        let plan: Vec<_> =
            plan.iter().map(|i| (i.at.as_millis(), i.kind.name(), i.replica.0, i.lasts.as_millis())).collect();
        assert_eq!(
            plan,
            [
                (1000, "kill", 2, 500),
                (2500, "pause-gateway", 4, 4500),
                (3000, "partition", 3, 1000),
                (3250, "kill-gateway", 5, 0)
            ]
        );
    }

    #[test]
    fn a_schedule_can_name_membership_changes_and_disk_faults() {
        let plan = parse_with_test_options("1 replace n1 0; 2 slow-disk n2 7; 3 corrupt-journal n3 0").unwrap();
        let kinds: Vec<_> = plan.iter().map(|injection| injection.kind).collect();
        assert_eq!(kinds, [FaultKind::Replace, FaultKind::SlowDisk, FaultKind::CorruptJournal]);
        assert!(parse_with_test_options("1 replace g1 0").is_err());
    }

    #[test]
    fn a_zone_is_named_by_one_of_its_nodes() {
        let plan = parse_with_test_options("1 kill-zone n2 3; 5 move n1 0").unwrap();
        assert_eq!((plan[0].kind, plan[1].kind), (FaultKind::KillZone, FaultKind::Move));
        assert!(plan[0].to_string().contains("the zone of node 2  for 3.000 s"), "{}", plan[0]);
    }

    #[test]
    fn a_wrong_schedule_is_refused_with_the_reason() {
        for (text, reason) in [
            (" ; ", "has no fault"),
            ("1 kill n2", "expected start, fault, process and duration"),
            ("-1 kill n2 1", "not a number of seconds"),
            ("1 kill n2 NaN", "not a number of seconds"),
            ("1 kill n4 1", "there is no \"n4\""),
            ("1 kill g0 1", "there is no \"g0\""),
            ("1 partition g1 1", "the fault must be kill, pause"),
            ("1 pause n1 31", "at most 30 s"),
            ("18 pause n1 0.5", "--duration of at least 21 s"),
            ("1 pause n1 3; 2 kill n1 1", "node 1 has two faults at once at 2 s"),
        ] {
            let error = format!("{:#}", parse_with_test_options(text).unwrap_err());
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
