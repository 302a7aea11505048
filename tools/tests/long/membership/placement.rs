//! Placement on real processes: founding with a replica count, setting one later, moves, silent nodes and bad input.

use serde_json::Value;

use super::load::{Load, stored_texts};
use crate::support::cluster::TestCluster;
use crate::support::process::wait_for_command;
use crate::support::test_node::{CommandOutput, TestNode, run_to_exit};

/// The zone of each node, by node id minus one.
const ZONES: [&str; 4] = ["a", "b", "c", "a"];

/// Each node's value in one column of `skein cluster placement`.
fn column(rows: &[Value], name: &str) -> Vec<u64> {
    rows.iter().map(|row| row[name].as_u64().unwrap()).collect()
}

fn replicas(cluster: &TestCluster) -> Vec<u64> {
    column(&cluster.command("placement").done().json(), "replicas")
}

fn init(cluster: &mut TestCluster, more: &[&str]) -> CommandOutput {
    let (peers, keys) = (cluster.machine(1).peers, cluster.env.data().join("keys"));
    let mut command = cluster.env.skein(&["cluster", "init", "--dev", "--set", "cluster.zone=a"]);
    for setting in [
        format!("cluster.listen={peers}"),
        format!("auth.token_key_file={}", keys.join("token.pem").display()),
        format!("auth.admin_key_file={}", keys.join("admin.pem").display()),
    ] {
        command.args(["--set", &setting]);
    }
    command.arg("--data-dir").arg(cluster.data(1)).args(more).env_remove("SKEIN_SERVER");
    run_to_exit(command, b"")
}

/// Starts a node in its zone. Any but the first asks node 1 to admit it, unless it is a member already.
fn spawn(cluster: &mut TestCluster, node: u64) {
    let (zone, first) = (format!("cluster.zone={}", ZONES[node as usize - 1]), cluster.machine(1).peers);
    let args = ["--set", &zone, "--set", "cluster.rebuild_after=5s", "--join", &first];
    cluster.spawn(node, if node == 1 { &args[..4] } else { &args[..] });
}

fn found_four_nodes_in_three_zones() -> TestCluster {
    let mut cluster = TestCluster::in_env(TestNode::unstarted(tempfile::tempdir().unwrap()));
    for (args, code, why) in [
        (&["--nodes=2", "--replicas=3"][..], 1, "at least 3 nodes, but the cluster would have 2"),
        (&["--nodes=4", "--replicas=2"][..], 1, "3 or 5 replicas"),
        (&["--nodes=4", "--replicas=3", "--shards=4097"][..], 2, "4097"),
        (&["--nodes=10"][..], 1, "--replicas 3 for a larger cluster"),
    ] {
        let refused = init(&mut cluster, args).ended_with(code);
        assert!(refused.stderr_text().contains(why) && !cluster.data(1).exists(), "{refused}");
    }
    init(&mut cluster, &["--nodes=4", "--replicas=3", "--shards=4"]).done();
    spawn(&mut cluster, 1);
    for node in [2, 3] {
        spawn(&mut cluster, node);
        cluster.running[&node].wait_for_line("admitted to the cluster");
    }
    spawn(&mut cluster, 4);
    (1..=4).for_each(|node| cluster.wait_until_ready(node));
    cluster.start_gateway();
    cluster
}

#[test]
fn a_cluster_is_founded_with_a_replica_count_moves_a_replica_and_rebuilds_a_silent_node() {
    let mut cluster = found_four_nodes_in_three_zones();
    assert_eq!(replicas(&cluster), [2, 4, 4, 2]);
    cluster.env.sign_in("alice");
    let load = Load::start(&cluster.env);
    cluster.assert_refused("set-replicas 5", "at least 5 nodes");
    cluster.assert_refused("remove 3 --give-up-media", "at least 3 zones");
    cluster.assert_refused("move --shard 0 --from 2 --to 4", "its zone already has a replica of it, on node 1");

    let planned = cluster.command("move --shard 0 --from 1 --to 4 --dry-run").done().json();
    assert_eq!((column(&planned, "planned_replicas"), replicas(&cluster)), (vec![1, 4, 4, 3], vec![2, 4, 4, 2]));
    let moved = cluster.command("move --shard 0 --from 1 --to 4 --wait").done().json();
    assert_eq!(column(&moved, "replicas"), [1, 4, 4, 3]);

    cluster.kill(4);
    wait_for_command("node 1 to have the replicas of node 4", || {
        column(&cluster.command("placement").json(), "replicas") == [4, 4, 4, 0]
    });
    assert_eq!(cluster.command("placement").done().json()[3]["state"], "silent");
    spawn(&mut cluster, 4);
    cluster.wait_until_ready(4);
    wait_for_command("node 4 to be back", || cluster.command("placement").done().json()[3]["state"] == "active");
    let balanced = cluster.command("rebalance --wait").done().json();
    assert!(column(&balanced, "replicas")[3] > 0, "{balanced:?}");
    assert_eq!(column(&balanced, "leaders"), column(&balanced, "planned_leaders"));

    let texts = load.finish();
    for node in [1, 4] {
        assert_eq!(stored_texts(&cluster.env, &cluster.machines[&node].clients), texts);
    }
}

#[test]
fn a_running_cluster_gets_a_replica_count() {
    let mut cluster = TestCluster::builder().gateway().start();
    cluster.join(4, 1);
    cluster.wait_for_members(&[1, 2, 3, 4]);
    cluster.env.sign_in("alice");
    let load = Load::start(&cluster.env);
    cluster.assert_refused("move --shard 0 --from 1 --to 4", "every node holds every shard");
    cluster.command("set-replicas 3 --dry-run").done();
    assert_eq!(replicas(&cluster), [2; 4]);

    let placed = column(&cluster.command("set-replicas 3 --wait").done().json(), "replicas");
    assert!(placed.iter().sum::<u64>() == 6 && !placed.contains(&0), "{placed:?}");
    assert_eq!(cluster.run("remove 2 --give-up-media --wait")["state"], "removed");
    assert_eq!(replicas(&cluster), [2; 3]);

    let texts = load.finish();
    assert_eq!(stored_texts(&cluster.env, &cluster.machines[&4].clients), texts);
}
