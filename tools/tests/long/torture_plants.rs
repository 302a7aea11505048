//! Tests the torture checker on real nodes: each injected bug is reported by the expected check, and power loss alone
//! causes no violations.
//!
//! Needs `--features tools/plants`.

#![cfg(feature = "plants")]

use serde_json::Value;

use crate::support::binary::skein_binary;
use crate::support::test_node::unconfigured;

/// How many seeds to try before a bug counts as not found.
const SEEDS_TO_TRY_MAX: u64 = 10;

/// Returns a run's exit code and its findings by guarantee.
fn run_torture(nodes: u16, plant: &str, faults: &str, seed: u64) -> (Option<i32>, Value) {
    let mut command = unconfigured(skein_binary());
    command.args(["torture", "--shards=4", "--duration=12s", "--rate=800", "-o", "json", "--faults", faults]);
    command.args(["--nodes", &nodes.to_string(), "--plant", plant, "--seed", &seed.to_string()]);
    let run = command.output().unwrap();
    eprintln!("{plant}, {nodes} nodes, seed {seed}: {}\n{}", run.status, String::from_utf8_lossy(&run.stderr));
    let figures = serde_json::from_slice(&run.stdout).unwrap_or(Value::Null);
    (run.status.code(), figures)
}

/// Asserts that the check named `point` detects the injected bug, both on one node and on three.
fn assert_bug_detected(plant: &str, faults: &str, point: &str) {
    for nodes in [1, 3] {
        let found = (1..=SEEDS_TO_TRY_MAX).any(|seed| {
            let (code, figures) = run_torture(nodes, plant, faults, seed);
            eprintln!("{}", figures["findings_by_point"]);
            code == Some(5) && figures["findings_by_point"][point].as_u64() > Some(0)
        });
        assert!(found, "{plant} was not found as {point} in {SEEDS_TO_TRY_MAX} runs of {nodes} nodes");
    }
}

#[test]
fn a_retry_stored_as_a_new_message_is_detected() {
    assert_bug_detected("skip-dedup", "kill", "uniqueness");
}

#[test]
fn a_former_member_who_still_sees_records_is_found() {
    assert_bug_detected("ignore-leave", "none", "authorization");
}

#[test]
fn a_stale_read_is_found() {
    assert_bug_detected("stale-read", "none", "fresh-reads");
}

#[test]
fn a_reordered_pipeline_is_detected() {
    assert_bug_detected("reorder-pipeline", "none", "sender-order");
}

#[test]
fn skipped_syncs_are_detected() {
    // Kill all nodes at once: in a three-node cluster, a single killed node would recover its lost entries from the
    // others.
    assert_bug_detected("drop-sync", "kill-all", "durability");
}

#[test]
fn an_injected_ack_before_quorum_bug_is_detected() {
    assert_bug_detected("ack-before-quorum", "kill-all", "durability");
}

#[test]
fn power_loss_alone_breaks_no_guarantee() {
    for nodes in [1, 3] {
        let (code, figures) = run_torture(nodes, "power-cut", "kill-all", 1);
        assert_eq!((code, &figures["findings"]), (Some(0), &0.into()), "{figures}");
        assert!(figures["faults"]["kill-all"].as_u64() > Some(0), "{figures}");
    }
}
