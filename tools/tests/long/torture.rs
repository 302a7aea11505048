//! `skein torture` end to end: a short run of kills and pauses finds nothing, and invalid options are refused.

use std::collections::BTreeMap;
use std::process::Output;

use serde_json::Value;
use skein_test_support::wait_for_blocking;

use crate::support::binary::skein_binary;
use crate::support::test_node::unconfigured;

fn run_torture(args: &[&str]) -> Output {
    unconfigured(skein_binary()).arg("torture").args(args).output().unwrap()
}

/// An idle run proves nothing, so a slow machine makes further runs. Each must pass, and returns its report.
fn repeat_until_500_acks(run: fn() -> Value) {
    let mut acked = 0;
    wait_for_blocking("500 acknowledged messages", || {
        acked += run()["acked"].as_u64().unwrap();
        acked > 500
    });
}

fn stderr_of(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

#[test]
fn a_killed_and_paused_node_keeps_every_guarantee() {
    repeat_until_500_acks(kill_and_pause_a_node);
}

#[test]
fn search_streams_a_webhook_and_saves_are_right_during_a_split_and_a_kill() {
    let cluster = "--nodes 3 --replicas 3 --shards 2 --users 3 --groups 1 --rate 20 --duration 5s -o json";
    let options = ["--with", "search,streams,webhook,saves", "--schedule", "1 split n1 0; 2 kill n2 0.5"];
    let output = run_torture(&Vec::from_iter(cluster.split(' ').chain(options)));
    assert!(output.status.success(), "{}{}", String::from_utf8_lossy(&output.stdout), stderr_of(&output));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(
        ["files", "search", "streams", "webhook", "saves"]
            .iter()
            .all(|one| report["feature_checks"][one].as_u64() > Some(0))
    );
}

#[test]
fn the_groups_of_a_run_are_created_within_the_rate_limit() {
    let dir = tempfile::tempdir().unwrap();
    let server = dir.path().join("skein");
    // A child writes the script, so that no thread of this process holds it open for writing when it runs.
    let script = format!("#!/bin/sh\nSKEIN_LIMITS__USER_GROUP_ADDS=3 exec '{}' \"$@\"", skein_binary());
    let write = ["-c", "echo \"$1\" >\"$0\" && chmod +x \"$0\"", server.to_str().unwrap(), &script];
    assert!(unconfigured("sh").args(write).status().unwrap().success());
    let options = ["--nodes=1", "--shards=4", "--faults=kill", "--duration=9s", "--server-binary"];
    let run = run_torture(&[&options[..], &[server.to_str().unwrap()]].concat());
    assert_eq!(run.status.code(), Some(0), "{}", stderr_of(&run));
}

fn kill_and_pause_a_node() -> Value {
    let dir = tempfile::tempdir().unwrap();
    let history = dir.path().join("history.jsonl");
    let run = run_torture(&[
        "--nodes=1",
        "--shards=4",
        "--faults=kill,pause",
        "--pause-max=3s",
        "--duration=18s",
        "--seed=20261124",
        "--history",
        history.to_str().unwrap(),
        "-o",
        "json",
    ]);
    assert_eq!(run.status.code(), Some(0), "{}", stderr_of(&run));
    let figures: Value = serde_json::from_slice(&run.stdout).unwrap();
    assert_eq!((&figures["verdict"], &figures["findings"]), (&"pass".into(), &0.into()), "{figures}");
    assert!(
        figures["faults"]["kill"].as_u64() >= Some(1) && figures["faults"]["pause"].as_u64() >= Some(1),
        "{figures}"
    );
    assert!(figures["recovery_ms"]["count"].as_u64() > Some(4), "{figures}");
    // The only node answers nothing while it is paused. So a recovery time below 500 ms would mean that a response from
    // before the pause was counted as a recovery.
    let pauses = figures["recoveries_ms"]["pause"].as_array().unwrap();
    assert!(pauses.iter().all(|ms| ms.as_u64() >= Some(500)), "{figures}");

    let mut lines: BTreeMap<String, u64> = BTreeMap::new();
    for line in std::fs::read_to_string(&history).unwrap().lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        *lines.entry(line["op"].as_str().unwrap().to_owned()).or_default() += 1;
    }
    assert_eq!(
        (lines["invoke"], lines["ack"]),
        (figures["sends"].as_u64().unwrap(), figures["acked"].as_u64().unwrap())
    );
    assert_eq!(lines["deliver"], figures["deliveries"].as_u64().unwrap());
    assert_eq!(lines["push"], figures["pushes"].as_u64().unwrap());
    assert!(lines["refuse"] > 0 && lines["read"] > 0 && lines["fault"] > 0 && lines["unread"] > 0, "{lines:?}");
    assert_eq!(lines["final"], lines["deliver"], "everybody was given what they may read, each record once");
    figures
}

#[test]
fn every_shard_is_probed_after_a_fault_even_under_light_load() {
    let run = run_torture(&[
        "--shards=4",
        "--faults=kill",
        "--users=3",
        "--groups=1",
        "--rate=1",
        "--duration=9s",
        "-o",
        "json",
    ]);
    assert_eq!(run.status.code(), Some(0), "{}", stderr_of(&run));
    let figures: Value = serde_json::from_slice(&run.stdout).unwrap();
    let of_four_shards = figures["faults"]["kill"].as_u64().unwrap() * 4;
    assert_eq!(figures["recovery_ms"]["count"], of_four_shards, "{figures}");
}

#[test]
fn clients_of_killed_gateways_receive_everything_once() {
    repeat_until_500_acks(kill_gateways);
}

fn kill_gateways() -> Value {
    let run = run_torture(&[
        "--nodes=1",
        "--shards=4",
        "--gateways=2",
        "--faults=kill-gateway",
        "--duration=10s",
        "--seed=5",
        "-o",
        "json",
    ]);
    assert_eq!(run.status.code(), Some(0), "{}", stderr_of(&run));
    let figures: Value = serde_json::from_slice(&run.stdout).unwrap();
    assert_eq!((&figures["gateways"], &figures["findings"]), (&2.into(), &0.into()), "{figures}");
    assert!(figures["faults"]["kill-gateway"].as_u64() >= Some(1), "{figures}");
    // Gateways lead no shards, so killing one causes no shard recovery.
    assert_eq!((&figures["led"], &figures["recovery_ms"]["count"]), (&0.into(), &0.into()), "{figures}");
    figures
}

#[test]
fn invalid_options_are_refused_before_anything_starts() {
    let refused = |args: &[&str], why: &str| {
        let run = run_torture(args);
        assert_eq!(run.status.code(), Some(2), "{}", stderr_of(&run));
        assert!(stderr_of(&run).contains(why), "{}", stderr_of(&run));
    };
    refused(&["--faults=partition"], "the fault partition needs 3 nodes, but there are 1");
    refused(&["--faults=kill-gateway"], "kill-gateway needs standalone gateways");
    refused(&["--faults=kill-all", "--overlap"], "kill-all cannot overlap other faults");
    refused(&["--schedule=1 kill n2 1"], "there is no \"n2\" among 1 nodes");
    refused(&["--server-binary=/no/such/skein"], "no such file");
    refused(&["--duration=3s"], "no fault fits into a run of 3 s");
    refused(&["--pause-min=6s"], "--pause-min is 6 s and --pause-max is 5 s");
    refused(&["--nodes=2"], "--nodes 2: use an odd number");
    refused(&["--nodes=2", "--replicas=3"], "--replicas 3 needs at least 3 nodes");
    refused(&["--nodes=6", "--replicas=2"], "must be 3 or 5");
    refused(&["--nodes=3", "--faults=zone"], "needs zones: use --replicas");
    refused(&["--nodes=5", "--replicas=3", "--faults=move"], "two nodes in every zone");
    refused(&["--faults=flood"], "invalid value 'flood'");
    // Bugs can be injected only in a build with the `plants` feature.
    #[cfg(not(feature = "plants"))]
    refused(&["--plant=skip-dedup"], "unexpected argument '--plant'");
}
