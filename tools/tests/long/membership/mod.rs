//! Membership changes of real processes, while clients send through a standalone gateway.

mod cluster;
mod files;
pub mod load;
mod placement;
mod resize;
pub mod shard_count;

use gateway::cluster_file::ClusterFile;
use logstore::id::NodeId;
use skein_test_support::wait_for_blocking;

use self::load::{Load, stored_texts};
use crate::recovery_mode::corrupt_journal;
use crate::released_data::{assert_exports, unpack};
use crate::support::cluster::TestCluster;
use crate::support::http::get_json;
use crate::support::ports::free_addresses;
use crate::support::process::wait_for_command;
use crate::support::server::Server;
use crate::support::test_node::{CommandOutput, TestNode};

#[test]
fn clients_of_a_gateway_notice_nothing_while_all_original_nodes_are_replaced() {
    let mut cluster = TestCluster::builder().gateway().start();
    cluster.wait_for_members(&[1, 2, 3]);
    cluster.env.sign_in("alice");
    let files = [2, 3].map(|node| upload(&mut cluster, node));
    let load = Load::start(&cluster.env);

    drain_and_return_the_followed_node(&mut cluster);
    replace_node_1_although_its_replacement_is_killed(&mut cluster);
    replace_node_2_with_a_node_that_has_joined(&mut cluster);
    cluster.join(6, 5);
    cluster.wait_for_members(&[3, 4, 5, 6]);
    remove_node_3_through_itself(&mut cluster);
    cluster.wait_for_members(&[4, 5, 6]);

    let texts = load.finish();
    for node in [4, 5, 6] {
        assert_eq!(stored_texts(&cluster.env, &cluster.machines[&node].clients), texts);
        for (media, text) in files.iter().zip(["uploaded to node 2", "uploaded to node 3"]) {
            assert_eq!(download(&cluster, node, media).done().stdout_text(), text);
        }
    }
    // None of the nodes that node 4 found when it joined is left.
    cluster.kill(4);
    cluster.spawn(4, &[]);
    cluster.wait_until_ready(4);
}

fn drain_and_return_the_followed_node(cluster: &mut TestCluster) {
    let node = cluster.followed_node().unwrap();
    let machine = cluster.machine(node);
    cluster.run(&format!("drain {node} --dry-run"));
    assert_eq!(cluster.states(), "1 active, 2 active, 3 active");
    assert_eq!(cluster.run(&format!("drain {node} --wait"))["state"], "drained");
    assert_ne!(cluster.followed_node(), Some(node));
    assert_eq!(cluster.run("status")["nodes"][node as usize - 1]["leads"], 0);
    let turned_away = cluster.env.run(&["health", "--server", &machine.clients]).ended_with(3);
    assert!(turned_away.stderr_text().contains("this node is drained"), "{turned_away}");
    // A gateway whose only seed is drained learns the other cores from it.
    let [clients, http] = free_addresses();
    Server::start(cluster.env.server_at(&clients, &http, &["--roles=gateway", "--core", &machine.gateways]));
    let other = node % 3 + 1;
    cluster.assert_refused(&format!("replace {other} --with {node}"), "because it is drained");
    cluster.assert_refused(&format!("transfer --shard 0 --to {node}"), "is drained");

    cluster.kill(node);
    cluster.spawn(node, &[]);
    cluster.wait_until_ready(node);
    wait_for_blocking("the node to be drained again", || get_json(&machine.http, "/readyz")["state"] == "drained");
    assert_eq!(cluster.run(&format!("drain {node} --cancel --wait"))["state"], "active");
    wait_for_blocking("the node to be ready", || get_json(&machine.http, "/readyz")["ready"] == true);
    cluster.assert_refused(&format!("cancel {node}"), "nothing to cancel");
    cluster.assert_refused("drain 9", "no node 9");
}

fn replace_node_1_although_its_replacement_is_killed(cluster: &mut TestCluster) {
    cluster.assert_refused("replace 1 --with 9", "no node 9");
    cluster.run("drain 1 --wait");
    cluster.run("replace 1");
    assert_eq!(cluster.run("cancel 1 --wait")["state"], "active");
    assert_eq!(cluster.run("replace 1")["finished"], false);
    cluster.assert_refused("drain 2", "the replacement of node 1 is in progress");
    assert_eq!(cluster.run("status")["changes"][0]["stage"], "waiting for the replacement to join");
    cluster.join(4, 2);
    cluster.running[&4].wait_for_line("admitted to the running cluster");
    cluster.kill(4);
    cluster.join(4, 3);
    assert_eq!(cluster.run("replace 1 --wait")["state"], "removed");
    assert_has_left(cluster, 1);
    cluster.assert_start_refused(1, &[], "node 1 was removed from its cluster");
}

fn replace_node_2_with_a_node_that_has_joined(cluster: &mut TestCluster) {
    cluster.join(5, 4);
    cluster.wait_for_members(&[2, 3, 4, 5]);
    assert_eq!(cluster.run("replace 2 --with 5 --wait")["state"], "removed");
    assert_has_left(cluster, 2);
}

/// The command waits on the very node that it removes.
fn remove_node_3_through_itself(cluster: &mut TestCluster) {
    let own = cluster.machine(3).clients;
    assert_eq!(cluster.run(&format!("remove 3 --wait --server {own}"))["state"], "removed");
    assert_has_left(cluster, 3);
    cluster.assert_refused("drain 3", "node 3 has been removed");
}

fn assert_has_left(cluster: &mut TestCluster, node: u64) {
    assert_eq!(cluster.running.remove(&node).unwrap().wait_for_exit(), Some(0));
    assert_replicas_are_deleted(cluster, node);
}

fn assert_replicas_are_deleted(cluster: &TestCluster, node: u64) {
    assert!(cluster.data(node).join("removed.toml").exists());
    assert!(!cluster.data(node).join("journal").exists() && !cluster.data(node).join("segments").exists());
}

/// Uploads a file through a node. Returns the file's id.
fn upload(cluster: &mut TestCluster, node: u64) -> String {
    let (file, server) = (cluster.env.path("upload.txt"), cluster.machine(node).clients);
    std::fs::write(&file, format!("uploaded to node {node}")).unwrap();
    let put = ["media", "put", file.to_str().unwrap(), "--to", "bob", "-o", "json", "--server", &server];
    cluster.env.run(&put).done().json()[0]["media"].as_str().unwrap().to_owned()
}

fn download(cluster: &TestCluster, node: u64, media: &str) -> CommandOutput {
    cluster.env.run(&["media", "get", media, "--out", "-", "--server", &cluster.machines[&node].clients])
}

#[test]
fn nodes_return_after_losing_their_journal_or_address_and_strangers_are_refused() {
    let mut cluster = TestCluster::builder().gateway().start();
    cluster.wait_for_members(&[1, 2, 3]);
    cluster.env.sign_in("alice");
    let load = Load::start(&cluster.env);
    move_node_2_to_a_host_name(&mut cluster);
    let texts = load.finish();

    cluster.kill(3);
    corrupt_journal(&cluster.data(3), texts[0].as_bytes());
    cluster.spawn(3, &[]);
    cluster.running[&3].wait_for_line("the old replicas are set aside");
    cluster.wait_for_members(&[1, 2, 3]);
    wait_for_blocking("the old replicas to be deleted", || !cluster.data(3).join("damaged").exists());

    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data(1).join("journal")).unwrap();
    cluster.spawn(1, &[]);
    cluster.wait_until_ready(1);
    cluster.wait_for_members(&[1, 2, 3]);
    for node in [1, 3] {
        assert_eq!(stored_texts(&cluster.env, &cluster.machines[&node].clients), texts);
    }
    refuse_a_node_with_other_keys(&mut cluster);
    postpone_a_new_disk_until_the_node_is_replaced(&mut cluster);
    remove_node_3_while_it_is_down(&mut cluster);
}

fn move_node_2_to_a_host_name(cluster: &mut TestCluster) {
    cluster.run("drain 2 --wait");
    cluster.kill(2);
    let [listen] = free_addresses();
    let address = listen.replace("127.0.0.1", "localhost");
    cluster.machines.get_mut(&2).unwrap().peers = listen;
    cluster.spawn(2, &["--set", &format!("cluster.address={address}")]);
    cluster.wait_until_ready(2);
    cluster.run("cancel 2 --wait");
    wait_for_command("the new address to be recorded", || cluster.run("status")["nodes"][1]["address"] == *address);
}

fn refuse_a_node_with_other_keys(cluster: &mut TestCluster) {
    let (other, through) = (cluster.env.path("other"), cluster.machine(1).peers);
    gateway::node::create_dev_keys(&other).unwrap();
    let key = format!("auth.token_key_file={}", other.join("keys/token.pem").display());
    cluster.assert_start_refused(4, &["--join", &through, "--set", &key], "keys");
    assert_eq!(cluster.states(), "1 active, 2 active, 3 active");
}

fn postpone_a_new_disk_until_the_node_is_replaced(cluster: &mut TestCluster) {
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data(1)).unwrap();
    cluster.join(1, 2);
    cluster.running[&1].wait_for_line("skein cluster replace 1");
    assert_eq!(cluster.run("replace 1 --wait")["state"], "active");
    cluster.wait_for_members(&[1, 2, 3]);
}

fn remove_node_3_while_it_is_down(cluster: &mut TestCluster) {
    cluster.kill(3);
    wait_for_command("node 3 to count as down", || {
        let answer = cluster.command("remove 2 --dry-run");
        answer.stderr_text().contains("no answer from 3")
    });
    cluster.assert_refused("remove 2", "no answer from 3");
    assert_eq!(cluster.run("remove 3 --wait")["state"], "removed");
    cluster.assert_start_refused(3, &[], "node 3 was removed from its cluster");
    assert_eq!(cluster.states(), "1 active, 2 active");
    assert_replicas_are_deleted(cluster, 3);
}

#[test]
fn a_sole_founder_that_has_lost_its_journal_does_not_found_its_cluster_again() {
    let mut cluster = TestCluster::in_env(TestNode::unstarted(tempfile::tempdir().unwrap()));
    let (plan, data) = (ClusterFile::plan(2, &[cluster.machine(1).peers]), cluster.data(1));
    plan.found(&data, NodeId(1), true, "now").unwrap();
    cluster.spawn(1, &[]);
    cluster.wait_until_ready(1);
    cluster.kill(1);
    let old_disk = cluster.env.path("old-disk");
    std::fs::rename(&data, &old_disk).unwrap();
    std::fs::create_dir(&data).unwrap();
    for name in ["node.toml", "cluster.toml"] {
        std::fs::copy(old_disk.join(name), data.join(name)).unwrap();
    }
    // The first attempt leaves an empty journal behind.
    for _ in 0..2 {
        cluster.assert_start_refused(1, &[], "node 1 has founded a cluster, but its journal");
    }
}

#[test]
fn a_cluster_of_the_first_release_is_upgraded_and_then_grown() {
    let fixture = unpack("v1-full", "cluster");
    let mut env = TestNode::unstarted(tempfile::tempdir().unwrap());
    env.data_at(&fixture.path().join("data"));
    let mut cluster = TestCluster::in_env(env);
    let recorded = ClusterFile::read(&cluster.data(1)).unwrap().unwrap().nodes;
    for node in 1..=3 {
        let file = cluster.data(node).join("cluster.toml");
        let mut text = std::fs::read_to_string(&file).unwrap();
        for peer in &recorded {
            text = text.replace(&peer.address, &cluster.machine(peer.node.0).peers);
        }
        std::fs::write(file, text).unwrap();
    }
    cluster.start_nodes(1..=3);
    cluster.start_gateway();
    cluster.assert_refused("drain 1", "skein cluster upgrade");
    assert!(!cluster.data(1).join("peers.toml").exists());

    assert_eq!(cluster.run("upgrade")["upgraded"], true);
    cluster.join(4, 1);
    cluster.wait_until_ready(4);
    cluster.wait_for_members(&[1, 2, 3, 4]);
    let gateway = std::mem::replace(&mut cluster.env.listen, cluster.machines[&4].clients.clone());
    assert_exports(&cluster.env, &fixture.path().join("data.jsonl"));

    cluster.env.listen = gateway;
    let load = Load::start(&cluster.env);
    cluster.join(5, 4);
    cluster.wait_for_members(&[1, 2, 3, 4, 5]);
    let texts = load.finish();
    assert_eq!(stored_texts(&cluster.env, &cluster.machines[&5].clients), texts);
}
