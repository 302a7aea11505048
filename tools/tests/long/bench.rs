//! Small runs of the benchmarks, to check that they work and verify their results. The measurements are ignored.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::Value;
use skein_test_support::wait_for_blocking;

use crate::support::binary::skein_binary;
use crate::support::test_node::{run_to_exit, unconfigured};

/// Runs a benchmark, which must report no findings. Other tests keep the cores busy, so its clients would not run within
/// the measured second at idle priority.
pub fn run_benchmark(args: &[&str]) -> Value {
    run_benchmark_in(Path::new("."), args)
}

fn run_benchmark_in(dir: &Path, args: &[&str]) -> Value {
    let mut command = unconfigured(skein_binary());
    command.current_dir(dir).args(["bench", "--normal-priority", "-o", "json"]).args(args);
    let output = command.arg("--set=journal.file_bytes=4MiB").output().unwrap();
    let words = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{args:?}: {words}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["optimized"], skein_cli_common::optimization::is_optimized(), "{args:?}");
    report
}

pub fn numeric_field(told: &Value, name: &str) -> f64 {
    told[name].as_f64().unwrap_or_else(|| panic!("no {name} in {told}"))
}

#[test]
fn the_default_shard_count_follows_the_nodes_and_their_workers() {
    let load = ["send", "--no-baselines", "--rate", "200", "--batch", "1", "--seconds", "0.5", "--conversations", "10"];
    for (nodes, shards) in [("1", 3.0), ("3", 6.0)] {
        let report = run_benchmark(&[&load[..], &["--set", "process.workers=4", "--nodes", nodes]].concat());
        assert_eq!(numeric_field(&report, "shards"), shards);
    }
}

#[test]
fn the_shard_count_can_be_chosen_and_the_baselines_skipped() {
    let load = ["send", "--no-baselines", "--rate", "200", "--batch", "1", "--seconds", "0.5", "--conversations", "10"];
    for nodes in ["1", "3"] {
        let told = run_benchmark(&[&load[..], &["--shards", "7", "--nodes", nodes]].concat());
        assert_eq!(numeric_field(&told, "shards"), 7.0);
        assert!(numeric_field(&told, "received") > 0.0 && told.get("floors").is_none(), "{told}");
    }
}

#[test]
fn a_webhook_receives_the_messages() {
    let load = ["send", "--no-baselines", "--rate", "200", "--batch", "4", "--seconds", "1", "--conversations", "10"];
    wait_for_blocking("an event within the measured second", || {
        let report = run_benchmark(&[&load[..], &["--webhook"]].concat());
        let [requests, events] = ["requests_per_s", "events_per_s"].map(|name| numeric_field(&report["webhook"], name));
        assert!(requests <= events && events <= numeric_field(&report, "sent"), "{report}");
        requests > 0.0
    });
}

#[test]
fn the_nodes_can_be_started_from_another_binary() {
    let load = ["send", "--no-baselines", "--rate", "200", "--batch", "1", "--seconds", "0.5", "--conversations", "10"];
    for (nodes, commands) in [("1", "server\n"), ("3", "server\nserver\nserver\ncluster\n")] {
        let dir = tempfile::tempdir().unwrap();
        let other = dir.path().join("other");
        std::os::unix::fs::symlink(skein_binary(), other.with_extension("real")).unwrap();
        std::fs::write(&other, "#!/bin/sh\necho $1 >>\"$0.log\"\nexec \"$0.real\" \"$@\"\n").unwrap();
        std::fs::set_permissions(&other, PermissionsExt::from_mode(0o700)).unwrap();
        let options = ["--nodes", nodes, "--server-binary", "other"];
        assert!(numeric_field(&run_benchmark_in(dir.path(), &[&load[..], &options].concat()), "received") > 0.0);
        let log = std::fs::read_to_string(other.with_extension("log")).unwrap();
        assert!(log.starts_with(commands), "{log}");
    }
}

#[test]
fn a_running_server_gets_no_webhook_and_no_other_binary() {
    let server = skein_test_support::reserve_port().to_string();
    for option in ["--webhook", "--server-binary=skein"] {
        let mut command = unconfigured(skein_binary());
        command.args(["bench", "send", "--server", &server, option]);
        let refusal = run_to_exit(command, b"").ended_with(2);
        assert!(refusal.stderr_text().contains("already running"), "{refusal}");
    }
}

#[test]
fn every_member_of_a_group_gets_every_message() {
    let mut sent = 0.0;
    wait_for_blocking("40 messages", || {
        sent += run_and_check_fanout();
        sent >= 40.0
    });
}

/// Returns the number of messages sent, which depends on the machine.
fn run_and_check_fanout() -> f64 {
    let told = run_benchmark(&[
        "fanout",
        "--members",
        "40",
        "--rate",
        "50",
        "--seconds",
        "1",
        "--warmup",
        "0",
        "--beside",
        "100",
    ]);
    assert_eq!(numeric_field(&told, "deliveries"), 40.0 * numeric_field(&told, "sent"));
    assert_eq!(numeric_field(&told, "log_bytes"), numeric_field(&told, "log_bytes_of_two"));
    for name in ["last_member_ms", "receive_ms", "floor_last_member_ms"] {
        assert!(told[name]["p99"].as_f64().unwrap() > 0.0, "{name}: {told}");
    }
    assert!(told["beside"]["alone_ms"]["p99"].as_f64().unwrap() > 0.0);
    assert!(numeric_field(&told, "deliveries_per_server_cpu_s") > 0.0);
    numeric_field(&told, "sent")
}

#[test]
fn the_maximum_rate_is_paced_by_delivery_to_all_members() {
    let told = run_benchmark(&[
        "fanout",
        "--members",
        "20",
        "--rate",
        "max",
        "--seconds",
        "1",
        "--window",
        "4",
        "--receivers",
        "2",
    ]);
    assert!(numeric_field(&told, "sent") > 4.0);
    assert_eq!(numeric_field(&told, "deliveries"), 20.0 * numeric_field(&told, "sent"));
}

#[test]
fn stalled_readers_are_measured_separately() {
    let who = ["--members", "20", "--stalled", "10"];
    let told = run_benchmark(&[&["fanout", "--rate", "50", "--seconds", "1", "--warmup", "0"][..], &who].concat());
    assert_eq!(numeric_field(&told, "deliveries"), 20.0 * numeric_field(&told, "sent"));
    let stalled = &told["stalled"];
    assert_eq!((numeric_field(stalled, "members"), numeric_field(stalled, "faults")), (10.0, 0.0));
    assert!(
        stalled["receive_before_ms"]["p99"].as_f64().unwrap() > 0.0 && numeric_field(stalled, "ratio") > 0.0,
        "{told}"
    );
    assert_eq!(stalled["resident_bytes"].as_array().map(Vec::len), Some(2));
}

#[test]
fn idle_connection_memory_is_measured_with_and_without_tls() {
    let told = run_benchmark(&["connections", "--count", "60", "--settle", "0", "--with-tls"]);
    assert_eq!((told["resident"].as_array().unwrap().len(), told["gates"].as_array().unwrap().len()), (3, 3));
    assert!(numeric_field(&told, "attaches_per_cpu_s_tls") > 0.0);
}

#[test]
fn first_and_repeated_subscriptions_are_measured_separately() {
    let told = run_benchmark(&["attach", "--conversations", "30", "--attaches", "5", "--users", "40"]);
    for name in ["first", "again", "crowd", "crowd_again"] {
        assert!(told[name]["took_ms"]["p50"].as_f64().unwrap() > 0.0, "{name}: {told}");
    }
}

#[test]
fn a_returning_device_receives_what_it_missed() {
    let told =
        run_benchmark(&["sync", "--conversations", "50", "--messages", "5000", "--beside", "100", "--seconds", "1"]);
    assert!(numeric_field(&told, "times_beside") > 0.0 && numeric_field(&told["beside"], "ratio") > 0.0, "{told}");
    assert!(numeric_field(&told, "messages") > 1000.0 && numeric_field(&told, "records") > 500.0);
    assert!(numeric_field(&told, "records_max") <= 200.0);
    assert_eq!(numeric_field(&told, "rows_out_of_order"), 0.0, "newest first: {told}");
}

#[test]
fn no_message_is_missed_when_a_gateway_dies() {
    // 150 members make this a large group. For a large group, a core node sends the subscriber list to each gateway
    // only once.
    let two = ["--storms", "2", "--seconds", "2"];
    let told =
        run_benchmark(&[&["reconnect", "--members", "150", "--rate", "20", "--beside", "50"][..], &two].concat());
    assert_eq!(told["stayed_by_storm"].as_array().map(Vec::len), Some(2));
    assert_eq!(numeric_field(&told, "deliveries"), 150.0 * numeric_field(&told, "sent"));
    assert!(numeric_field(&told, "all_caught_up_s") > 0.0);
}

#[test]
fn logins_succeed_while_others_write() {
    // Password hashing is slow in a debug build, so keep the hashing queue short, or clients would time out in it. Even
    // this short queue has room when each wave of logins starts, however slow the machine is.
    let short = ["--set", "limits.password_queue=4"];
    let told = run_benchmark(&[&["logins", "--rate", "8", "--beside", "50", "--seconds", "2"][..], &short].concat());
    assert!(numeric_field(&told, "signed_in_per_s") > 0.0 && numeric_field(&told, "others") == 0.0, "{told}");
}

#[test]
fn a_cluster_under_load_has_the_number_of_shards_that_was_set() {
    let load = ["--connections", "6", "--conversations", "6", "--rate", "200", "--seconds", "0.5", "--warmup", "0"];
    let report = run_benchmark(&[&["send", "--nodes", "3", "--set", "shards=6", "--no-baselines"][..], &load].concat());
    assert_eq!((numeric_field(&report, "nodes"), numeric_field(&report, "shards")), (3.0, 6.0));
}

#[test]
fn throughput_over_websocket_is_compared_with_tcp() {
    let load = ["--connections", "4", "--conversations", "4", "--seconds", "1", "--warmup", "0"];
    let report = run_benchmark(&[&["send", "--with-websocket"][..], &load].concat());
    let (run, share) = (&report["websocket"]["run"], &report["websocket"]["share_of_tcp"]);
    assert!(numeric_field(run, "acked") > 0.0);
    assert_eq!(numeric_field(run, "received"), numeric_field(run, "acked"));
    assert_eq!(numeric_field(share, "wanted"), 0.8);
}

#[test]
fn idle_websockets_are_measured_on_a_node_of_their_own() {
    let args = ["connections", "--with-websocket", "--count", "20", "--steps", "2", "--settle", "0"];
    let report = run_benchmark(&args);
    assert_eq!((&report["resident_websocket"][1][0], report.get("resident_tls")), (&Value::from(20), None));
    assert!(report["kib_each_websocket"].is_number());
}

#[test]
#[ignore = "nine nodes need SKEIN_TEST_BINARY and a quiet machine; `.ci/run scale` runs it"]
fn each_node_does_less_of_the_work_as_the_cluster_grows() {
    // The clients connect to the nodes, so that deliveries cross between nodes too. A broken bound fails the run.
    let load = "scale --nodes 3,6,9 --shards 18 --gateways 0 --rate 3000 --seconds 4";
    let told = run_benchmark(&load.split(' ').collect::<Vec<_>>());
    assert_eq!(told["bounds"].as_array().unwrap().iter().filter(|bound| bound["met"] == true).count(), 3, "{told}");
    for (cluster, replicas_per_node) in told["clusters"].as_array().unwrap().iter().zip([18, 9, 6]) {
        let nodes = cluster["nodes"].as_array().unwrap();
        assert!(nodes.iter().all(|node| node["shards"] == replicas_per_node), "{cluster}");
        let applied: f64 = nodes.iter().map(|node| numeric_field(&node["load"], "messages_applied")).sum();
        assert_eq!(applied, 3.0 * numeric_field(cluster, "messages"));
    }

    let costs = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&costs, told.to_string()).unwrap();
    let mut plan = unconfigured(skein_binary());
    plan.args(["plan", "--messages-per-second=18000000", "--online=100000000", "-o=json", "--costs"]).arg(costs.path());
    let plan = run_to_exit(plan, b"").done().json().remove(0);
    assert_eq!(plan["fitted_nodes"], serde_json::json!([3, 6]));
    assert!(numeric_field(&plan, "nodes") > 9.0, "{plan}");
}

#[test]
fn cluster_sizes_that_cannot_be_compared_are_refused() {
    for (flag, why) in [
        ("--nodes=2,6", "3 replicas need 3 to 30 nodes"),
        ("--nodes=3,4", "must be a multiple of 3"),
        ("--nodes=6,3", "increasing order"),
        ("--replicas=2", "must be 3 or 5"),
        ("--rate=0", "--rate must be a number above 0"),
    ] {
        let output = unconfigured(skein_binary()).args(["bench", "scale", flag]).output().unwrap();
        let words = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && words.contains(why), "{flag}: {words}");
    }
}
