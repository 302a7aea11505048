//! Tests that a process that cannot become ready reports what it is waiting for, in its log and on `/readyz`,
//! and that checking a ready one costs no write.

use std::path::Path;

use serde_json::Value;
use skein_test_support::wait_for_blocking;

use crate::support::cluster::TestCluster;
use crate::support::http::get_json;
use crate::support::ports::free_addresses;
use crate::support::server::Server;
use crate::support::test_node::TestNode;

/// All cases share one test so that they wait in parallel: each must wait ten seconds for its log line.
#[test]
fn a_process_that_stays_unready_logs_what_it_waits_for_and_readyz_says_the_same() {
    let env = TestNode::unstarted(tempfile::tempdir().unwrap());
    let mut cut_off = TestCluster::builder().shards(2).start();
    cut_off.kill(2);
    cut_off.kill(3);
    let mut first_of_three = TestCluster::builder().shards(2).create();
    first_of_three.spawn(1, &[]);
    let [core, peers] = free_addresses();
    let gateway = start(&env, &["--roles", "gateway", "--core", &core]);
    let stray = start(&env, &["--dev", "--data-dir", remove_cluster_config(&cut_off.data(3))]);
    let (data, listen) = (env.data(), format!("cluster.listen={peers}"));
    let founder = ["--dev", "--data-dir", data.to_str().unwrap(), "--set", &listen];
    gateway::node::create_dev_keys(&data).unwrap();
    env.run(&[&["cluster", "init", "--nodes", "3"], &founder[..]].concat()).done();
    let founder = start(&env, &founder);

    assert_waits_for(first_of_three.server(1), first_of_three.http(1), &missing_majority(&first_of_three));
    // This node's start may count towards its first warning, which can then precede its peers' silence.
    let expected = missing_majority(&cut_off);
    assert_reports(
        &cut_off.server(1).wait_for_line(&format!(" s, waiting for {expected}")),
        cut_off.http(1),
        &expected,
    );
    assert_waits_for(&gateway.0, &gateway.1, &format!("a core node to answer (tried {core})"));
    assert_waits_for(&founder.0, &founder.1, "all 3 nodes to join the new cluster");
    // The node must wait for the other nodes, instead of starting as the only Raft voter.
    assert_waits_for(&stray.0, &stray.1, "the votes of nodes 1, 2 for shard");

    // A node with an empty log needs answers from both other nodes before it is ready.
    first_of_three.spawn(2, &[]);
    first_of_three.spawn(3, &[]);
    first_of_three.server(1).wait_for_line("no longer waiting");
    assert_eq!(get_json(first_of_three.http(1), "/readyz").get("waiting_for"), None);
}

#[test]
fn the_node_that_creates_the_demo_accounts_waits_for_a_shard_whose_node_starts_late() {
    let mut cluster = TestCluster::builder().shards(3).replicas(1).start();
    cluster.kill(3);
    cluster.kill(1);
    cluster.spawn(1, &[]);
    cluster.server(1).wait_for_line("waiting for the other nodes, to create the demo accounts");
    std::net::TcpStream::connect(cluster.clients(1)).expect("it accepts clients meanwhile");
    cluster.spawn(3, &[]);
    cluster.wait_until_ready(1);
    cluster.sign_in("alice");
}

#[test]
fn readiness_checks_of_an_idle_node_write_nothing() {
    let (alone, cluster) = (TestNode::new(), TestCluster::builder().shards(3).start());
    for http in [&alone.http, cluster.http(2)] {
        let written = || get_json(http, "/status")["written_bytes"]["journal_blocks"].as_u64().unwrap();
        // Startup and elections also write, so the first attempts may fail.
        wait_for_blocking("checks that write nothing", || {
            let (before, mut report) = (written(), get_json(http, "/readyz"));
            for _ in 0..2 {
                report = next_ready_report(http, &report);
            }
            written() == before
        });
    }
}

/// Waits until the cached report is replaced, which shows in its latencies.
fn next_ready_report(http: &str, cached: &Value) -> Value {
    wait_for_blocking("a new report", || {
        Some(get_json(http, "/readyz")).filter(|report| report != cached && report["ready"] == true)
    })
}

/// Starts a server; also returns its HTTP address.
fn start(env: &TestNode, args: &[&str]) -> (Server, String) {
    let [clients, http] = free_addresses();
    (Server::spawn(env.server_at(&clients, &http, args)), http)
}

/// Removes the cluster configuration from a node's data directory, so that it looks like a single node's. Skein's first
/// release left a restored directory in this state.
fn remove_cluster_config(data: &Path) -> &str {
    std::fs::remove_file(data.join("cluster.toml")).unwrap();
    let identity = std::fs::read_to_string(data.join("node.toml")).unwrap();
    let lines: Vec<_> = identity.lines().filter(|line| !line.starts_with("key")).collect();
    std::fs::write(data.join("node.toml"), lines.join("\n")).unwrap();
    data.to_str().unwrap()
}

fn missing_majority(cluster: &TestCluster) -> String {
    let silent = format!("no answer from node 2 at {}, node 3 at {}", cluster.peers(2), cluster.peers(3));
    format!("a majority of the cluster's nodes for shards 0, 1; {silent}")
}

/// Checks the server's first warning, and its `/readyz`.
fn assert_waits_for(server: &Server, http: &str, expected: &str) {
    assert_reports(&server.wait_for_line("not ready for"), http, expected);
}

fn assert_reports(warning: &str, http: &str, expected: &str) {
    assert!(warning.contains("not ready for") && warning.contains(&format!("waiting for {expected}")), "{warning}");
    let report = get_json(http, "/readyz");
    assert_eq!(report["ready"], false);
    assert!(report["waiting_for"].as_str().unwrap().starts_with(expected), "{report}");
}
