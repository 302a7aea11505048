//! IPConf on three nodes, and commands that find their gateway through it.

use skein_test_support::wait_for_blocking;

use crate::support::cluster::TestCluster;
use crate::support::http::get_json;

/// Waits until a node lists exactly these nodes, all of them healthy or all of them not.
fn wait_for_list(cluster: &TestCluster, asked: u64, nodes: &[u64], healthy: bool) {
    wait_for_blocking(format!("node {asked} to list {nodes:?} with healthy = {healthy}"), || {
        let answer = get_json(cluster.http(asked), "/v1/ipconf");
        let listed = answer["gateways"].as_array().unwrap();
        let has = |node: &u64| listed.iter().any(|it| it["tcp"] == cluster.clients(*node) && it["healthy"] == healthy);
        listed.len() == nodes.len() && nodes.iter().all(has)
    });
}

#[test]
fn dead_nodes_leave_the_list_a_command_remembers_the_others_and_no_quorum_is_needed() {
    let mut cluster = TestCluster::builder().shards(2).start();
    (1..=3).for_each(|node| wait_for_list(&cluster, node, &[1, 2, 3], true));
    let url = format!("http://{}", cluster.http(1));
    cluster.env.run_with_input(&["login", "alice", "--password-stdin", "--server", &url], b"alice-demo\n").done();

    cluster.kill(1);
    wait_for_list(&cluster, 2, &[2, 3], true);
    cluster.env.run(&["send", "--to", "bob", "through another node", "--server", &url]).done();
    let history = cluster.run_on(3, &["history", "--with", "bob", "-o", "json"]).done();
    assert_eq!(history.texts(), ["through another node"]);
    let unknown = cluster.env.run(&["whoami", "--server", &format!("{url}/other")]).ended_with(4);
    assert!(unknown.stderr_text().contains("GET /v1/ipconf failed"), "{unknown}");

    cluster.kill(3);
    wait_for_list(&cluster, 2, &[2], false);
}
