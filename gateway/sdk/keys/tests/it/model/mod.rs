//! A seeded model of one encrypted group: real devices, and a server that follows the protocol page's rules.
//!
//! The seed chooses joins, kicks, sign-ins, sign-outs, new identities, crashes, backups and restores, and how requests
//! and notices are interleaved, delayed and repeated. With an odd seed, one member is dishonest.
//! `SKEIN_SEEDS=from..to` chooses the seeds.

mod client;
mod promises;
mod server;
mod world;

use server::Rule;
use world::World;

#[test]
fn every_device_reads_exactly_its_users_messages() {
    let given = std::env::var("SKEIN_SEEDS").unwrap_or_else(|_| "0..8".into());
    let (from, to) = given.split_once("..").expect("SKEIN_SEEDS is FROM..TO");
    let mut seen = std::collections::BTreeMap::new();
    for seed in from.parse().unwrap()..to.parse().unwrap() {
        let events = World::run(seed, None).unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
        events.into_iter().for_each(|event| *seen.entry(event).or_insert(0) += 1);
    }
    println!("{seen:?}");
    if given == "0..8" {
        for event in ["commit", "restart", "lost race", "stale message", "restore", "recovery", "share", "bad entry"] {
            assert!(seen.contains_key(event), "no seed has a {event}");
        }
    }
}

#[test]
fn the_model_fails_without_the_rules_for_watchers_races_and_restores() {
    for (rule, seed, fault) in [
        (Rule::NotifyWatchers, 0, "can read"),
        (Rule::CheckCountOfChanges, 40, "can read"),
        (Rule::RestartAfterRestore, 102, "cannot read"),
    ] {
        // A change of the model moves the failure to another seed.
        let found = (seed..seed + 400).step_by(2).find_map(|seed| World::run(seed, Some(rule)).err());
        assert!(found.as_ref().is_some_and(|found| found.contains(fault)), "without {rule:?}: {found:?}");
    }
}

#[test]
fn a_lock_out_of_a_recovery_device_ends_when_its_author_leaves() {
    assert_eq!(World::run_lock_out(None).err(), None);
    assert!(World::run_lock_out(Some(Rule::RestartAfterAuthorChanges)).unwrap_err().contains("cannot read"));
}
