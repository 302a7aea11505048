//! `skein audit` and `skein explain` on a cluster: before the upgrade to level 5, with a quorum, and without one.

use sequencer::Level;
use serde_json::Value;
use skein_test_support::wait_for_blocking;

use crate::support::test_node::CommandOutput;
use crate::support::three_nodes::ThreeNodes;

fn run_as_admin(cluster: &ThreeNodes, node: usize, args: &[&str]) -> CommandOutput {
    cluster.run(node, &[args, &["--data-dir", cluster.data(node).to_str().unwrap()]].concat())
}

/// Waits until a node lists an entry for the operation, and returns all that it lists.
fn wait_for_entries(cluster: &ThreeNodes, node: usize, operation: &str) -> Vec<Value> {
    wait_for_blocking(format!("node {node} to list an entry for {operation}"), || {
        Some(cluster.admin(node, &["audit", "--operation", operation])).filter(|entries| !entries.is_empty())
    })
}

#[test]
fn entries_are_replicated_from_level_5_on_and_wait_for_a_quorum() {
    let mut cluster = ThreeNodes::create_at_level(2, Level::FOURTH);
    (1..=3).for_each(|node| cluster.spawn(node));
    (1..=3).for_each(|node| drop(cluster.server(node).wait_for_line("is ready")));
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
    cluster.run(1, &["send", "--to", "bob", "hello"]).done();
    let explain = ["explain", "--between", "alice", "bob"];
    let report = run_as_admin(&cluster, 3, &explain).done().stdout_text();
    assert!(report.contains("text from alice") && report.contains("is offline now"), "{report}");
    assert_eq!(report.matches("\nreplica ").count(), 3, "{report}");
    let conversation = cluster.admin(3, &explain)[0]["conversation"].as_str().unwrap().to_owned();

    cluster.kill(2);
    cluster.kill(3);
    let alone = &cluster.admin(1, &["explain", &conversation, "--seq", "1"])[0];
    assert!(alone["state"] == "stored" && alone["replicas"][1]["unreachable"] != "", "{alone}");
    cluster.spawn(2);
    cluster.server(2).wait_for_line("is ready");
    wait_for_blocking("the entry of the action without a quorum", || {
        wait_for_entries(&cluster, 2, "admin.explain_message").iter().any(|entry| entry["node"] == 1)
    });
}
