//! `skein audit` and `skein explain` on a cluster: before the upgrade to level 5, with a quorum, and without one.

use sequencer::Level;
use serde_json::Value;
use skein_test_support::wait_for_blocking;

use crate::support::cluster::TestCluster;
use crate::support::process::wait_for_command;
use crate::support::test_node::CommandOutput;

fn run_as_admin(cluster: &TestCluster, node: u64, args: &[&str]) -> CommandOutput {
    cluster.run_on(node, &[args, &["--data-dir", cluster.data(node).to_str().unwrap()]].concat())
}

/// Waits until a node lists an entry for the operation, and returns all that it lists.
fn wait_for_entries(cluster: &TestCluster, node: u64, operation: &str) -> Vec<Value> {
    wait_for_command(format!("node {node} to list an entry for {operation}"), || {
        Some(cluster.admin(node, &["audit", "--operation", operation])).filter(|entries| !entries.is_empty())
    })
}

#[test]
fn entries_are_replicated_from_level_5_on_and_wait_for_a_quorum() {
    let mut cluster = TestCluster::builder().shards(2).level(Level::FOURTH).start();
    cluster.admin(1, &["service-key", "create", "early", "--scope", "users"]);
    cluster.server(1).wait_for_line("name=early");
    assert!(run_as_admin(&cluster, 1, &["audit"]).done().stderr_text().contains("skein cluster upgrade"));
    run_as_admin(&cluster, 1, &["service-key", "create", "ops", "--scope", "operator"]).ended_with(3);

    cluster.admin(1, &["cluster", "upgrade"]);
    cluster.admin(2, &["service-key", "create", "ops", "--scope", "operator"]);
    let entries = wait_for_entries(&cluster, 3, "service_key.create");
    let [entry] = &entries[..] else { panic!("only the action at level 5 is stored: {entries:?}") };
    assert!(entry["actor"] == "admin" && entry["node"] == 2 && entry["details"]["name"] == "ops", "{entry}");

    cluster.sign_in("alice");
    cluster.run_on(1, &["send", "--to", "bob", "hello"]).done();
    let explain = ["explain", "--between", "alice", "bob"];
    let report = run_as_admin(&cluster, 3, &explain).done().stdout_text();
    assert!(report.contains("text from alice") && report.contains("is offline now"), "{report}");
    assert_eq!(report.matches("\nreplica ").count(), 3, "{report}");
    let conversation = cluster.admin(3, &explain)[0]["conversation"].as_str().unwrap().to_owned();

    cluster.kill(2);
    cluster.kill(3);
    let alone = &cluster.admin(1, &["explain", &conversation, "--seq", "1"])[0];
    assert!(alone["state"] == "stored" && alone["replicas"][1]["unreachable"] != "", "{alone}");
    cluster.spawn(2, &[]);
    cluster.wait_until_ready(2);
    wait_for_blocking("the entry of the action without a quorum", || {
        wait_for_entries(&cluster, 2, "admin.explain_message").iter().any(|entry| entry["node"] == 1)
    });
}
