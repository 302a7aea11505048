//! Recoveries that leave the shards on their nodes, as `docs/operations/lost-majority.md` describes them.

use std::collections::BTreeSet;

use serde_json::Value;
use skein_test_support::wait_for_blocking;

use super::assert_fails;
use crate::support::http::get_json;
use crate::support::manual::{Operator, commands_of};
use crate::support::search::{found_in_files, secret};
use crate::support::test_node::snapshot;

const PAGE: &str = include_str!("../../../../docs/operations/lost-majority.md");
const USERS: [&str; 10] = ["bob", "cat", "dan", "eve", "fay", "gus", "hal", "ivy", "jon", "kim"];

/// Prepares nine nodes without certificates, and founds a cluster on the first `$nodes`.
const CREATE_CLUSTER: &str = r#"
skein config init-keys --data-dir shared
for n in 1 2 3 4 5 6 7 8 9; do
  mkdir -m 700 data-$n && cp -a shared/keys data-$n/
  cat > node-$n.toml <<END
data_dir = "data-$n"
listen = "127.0.0.1:75${n}0"
http = "127.0.0.1:75${n}1"
shards = $nodes
journal = { file_bytes = "4MiB" }
cluster = { listen = "127.0.0.1:75${n}2" }
END
done
skein cluster init --nodes $nodes --replicas 3 --config node-1.toml
skein server --config node-1.toml &
for ((n = 2; n <= nodes; n++)); do
  skein server --config node-$n.toml --join 127.0.0.1:7512 &
  until grep -qs "127.0.0.1:75${n}2" data-1/founding.toml data-1/cluster.toml; do sleep 0.1; done
done
"#;

#[test]
fn the_manual_recovers_three_nodes_from_one_survivor() {
    let mut operator = Operator::with_cluster();
    let media = operator.upload("data-3", "quack");
    operator.send("data-1", "one");
    assert_eq!(operator.texts("data-2"), ["one"]);
    let recover = |typed: &str| format!("exec <<< '{typed}'\n{}", commands_of(PAGE, &["Recover"]));
    assert_fails(&mut operator, &recover(""), "does not wait for a recovery");
    kill(&operator, &[1, 2, 3]);
    operator.run("for n in 1 3; do mv data-$n old-$n; mkdir -m 700 data-$n; cp -a data-2/keys data-$n/; done");

    operator.follow(PAGE, &["Start the nodes"]);
    wait_until_waiting(&operator, &[1, 2, 3]);
    let before = snapshot(&operator.path("data-2"));
    assert_fails(&mut operator, &recover("yes"), "even if it was acknowledged");
    assert!(snapshot(&operator.path("data-2")) == before, "nothing changes without the confirmation");
    operator.run(&recover("keep only node 2"));
    operator.wait_for_three_voters();
    operator.run("cp -a old-3/media/kept data-2/media/");
    assert_eq!(operator.download("data-1", &media), "quack");

    operator.kill_node("data-2");
    operator.wait_for_node(1);
    operator.send("data-1", "two");
    assert_eq!(operator.texts("data-3"), ["one", "two"]);
}

#[test]
fn six_nodes_keep_their_shards_through_wrong_use_kills_and_the_return_of_lost_nodes() {
    let mut operator = placed_cluster(6);
    send_to_all(&mut operator, 1, "sealed");
    operator.run("skein shard seal --all --data-dir data-1");
    send_to_all(&mut operator, 1, "logged");
    let holders: Vec<usize> = (1..=6).filter(|node| stored_shards(&operator, *node).contains(&0)).collect();
    let (lost, survivors): (Vec<usize>, Vec<usize>) = (1..=6).partition(|node| holders[..2].contains(node));
    // Reading brings each survivor up to date.
    survivors.iter().for_each(|node| assert_texts(&mut operator, *node, &["sealed", "logged"]));
    kill(&operator, &[1, 2, 3, 4, 5, 6]);
    let nodes = [&survivors[..], &[7, 8]].concat();
    start_waiting(&mut operator, &[1, 2, 3, 4, 5, 6, 7, 8]);
    assert!(operator.run(&recover(&[1, 2, 3, 4, 5, 6])).contains("nothing to recover"));
    assert!(operator.run(&format!("{} --dry-run", recover(&nodes))).contains("seems to be running"));
    kill(&operator, &lost);
    wrong_use_is_refused(&mut operator, &nodes, holders[2]);

    let plan = operator.json(&format!("{} --dry-run", recover(&nodes)));
    for row in &plan {
        let kept: BTreeSet<usize> = ids(&row["voters"]).into_iter().filter(|node| !lost.contains(node)).collect();
        assert_eq!(row["has_majority"], kept.len() >= 2, "{row}");
        assert!(ids(&row["new_voters"]).is_superset(&kept) && ids(&row["new_voters"]).len() == 3, "{row}");
    }
    assert!(plan.iter().any(|row| row["has_majority"] == true), "{plan:?}");
    let list_files = format!("ls -i data-[{}]/segments/0*/*.segment", join(&survivors));
    let files = operator.run(&list_files);
    interrupt_the_recovery(&mut operator, &survivors, &nodes);
    let now = operator.run(&list_files);
    assert!(files.lines().all(|file| now.contains(file.trim())), "no survivor's file is replaced:\n{files}\n{now}");
    for node in &nodes {
        let share = plan.iter().filter(|row| ids(&row["new_voters"]).contains(node));
        assert_eq!(stored_shards(&operator, *node), share.map(|row| row["shard"].as_u64().unwrap()).collect());
    }

    assert!(operator.run(&recover(&nodes)).contains("continuing"));
    nodes.iter().for_each(|node| operator.wait_for_node(*node));
    for node in lost {
        assert_fails(&mut operator, &format!("skein server --config node-{node}.toml"), "this is a node of cluster");
    }
    kill(&operator, &holders[2..]);
    operator.wait_for_node(8);
    operator.create_users("data-8", &["zoe"]);
    send_to_all(&mut operator, 8, "recovered");
    assert_texts(&mut operator, 7, &["sealed", "logged", "recovered"]);
}

#[test]
fn a_split_and_an_erasure_that_one_shard_knows_of_are_completed() {
    let mut operator = placed_cluster(3);
    let text = secret("erased");
    operator.create_users("data-2", &["mallory"]);
    send_to_all(&mut operator, 2, "early");
    let mallory = operator.as_user("mallory", "data-2");
    operator.run(&USERS.map(|name| format!("{mallory} send --to {name} {text}\n")).concat());
    operator.run("skein shard seal --all --data-dir data-2; cp -a data-2/segments early");
    operator.run("skein cluster split 0 --wait --data-dir data-2");
    operator.run("skein user erase mallory --no-wait --data-dir data-2; skein shard seal --all --data-dir data-2");
    kill(&operator, &[1, 2, 3]);
    // Child 3 is the only shard that is left from after the split.
    operator
        .run("rm -rf data-2/journal/* data-2/store data-2/segments/0000[0124]; cp -a early/0000[012] data-2/segments/");
    operator.run("cp -a data-2/. data-9/");
    assert!(!found_in_files(&operator.path("data-2"), &[&text]).is_empty());

    start_waiting(&mut operator, &[2, 4, 5, 6]);
    assert_fails(&mut operator, &recover(&[2, 4]), "at least 3 nodes");
    // Node 6 cannot finish, so node 5 takes its place.
    operator.run("mkdir data-6/cluster.toml.new");
    let onto_one_node = "skein cluster recover --config node-9.toml";
    for command in [recover(&[2, 4, 6]).as_str(), onto_one_node] {
        let (has_succeeded, output) = operator.try_run(&format!("{command} <<< 'keep only node 2'"));
        assert_eq!(has_succeeded, command == onto_one_node, "{output}");
        assert!(output.contains("Shard 4 has no replica") && output.contains("is repeated on every shard"), "{output}");
    }
    kill(&operator, &[6]);
    assert_fails(&mut operator, &recover(&[2, 4, 5]), "add --start-over");
    operator.run(&format!("{} --start-over <<< 'keep only nodes 2,4'", recover(&[2, 4, 5])));
    operator.run("skein server --config node-9.toml &");
    for node in [4, 9] {
        operator.wait_for_node(node);
        assert_eq!(stored_shards(&operator, node), BTreeSet::from([1, 2, 3, 4]));
        operator.create_users(&format!("data-{node}"), &["xia", "yan", "zoe"]);
        send_to_all(&mut operator, node, "late");
        assert_texts(&mut operator, node, &["early", "late"]);
    }
    for dir in ["data-2", "data-4", "data-9"] {
        wait_for_blocking("the erased text to be gone", || found_in_files(&operator.path(dir), &[&text]).is_empty());
    }
    operator.run("skein cluster split 4 --wait --data-dir data-5");
    assert_texts(&mut operator, 5, &["early", "late"]);
}

/// `last_holder` has the only replica of shard 0.
fn wrong_use_is_refused(operator: &mut Operator, nodes: &[usize], last_holder: usize) {
    let others: Vec<usize> = nodes.iter().copied().filter(|node| *node != last_holder).collect();
    operator.run("skein config init-keys --data-dir stranger");
    for (command, cause) in [
        (recover(&others), "none of these nodes has a replica of shard 0"),
        (recover(&[7, 8]), "are empty"),
        (recover(&[nodes, &[7]].concat()), "is named twice"),
        (format!("{},6", recover(nodes)), "--nodes takes addresses"),
        (format!("{} --data-dir stranger", recover(nodes)), "has other keys"),
        (format!("{} --with data-1", recover(nodes)), "cannot be used with"),
        ("skein server --config node-7.toml --recover".to_owned(), "is in use"),
    ] {
        assert_fails(operator, &command, cause);
    }
}

/// Kills the command, a survivor and a new node just before the end, and starts those nodes again.
fn interrupt_the_recovery(operator: &mut Operator, survivors: &[usize], nodes: &[usize]) {
    // Node 8 cannot get past writing cluster.toml, whose draft is a pipe.
    let command = format!("{} <<< 'keep only nodes {}'", recover(nodes), join(survivors));
    operator.run(&format!("mkfifo data-8/cluster.toml.new; {command} & echo $! > pid"));
    wait_for_blocking("node 7 to be installed", || operator.path("data-7/node.toml").exists());
    operator.run("kill -9 $(< pid)");
    let killed = [survivors[0], 8];
    kill(operator, &killed);
    operator.run("rm data-8/cluster.toml.new");
    for node in killed {
        assert_fails(operator, &format!("skein server --config node-{node}.toml"), "start the node with --recover");
    }
    assert_fails(operator, &format!("skein cluster recover --config node-{}.toml", killed[0]), "was interrupted");
    start_waiting(operator, &killed);
    wait_until_waiting(operator, nodes);
    assert_fails(operator, &recover(survivors), "also needs node 7");
    assert_fails(operator, &format!("{} --dry-run", recover(nodes)), "has begun");
}

fn placed_cluster(nodes: usize) -> Operator {
    let mut operator = Operator::new();
    operator.run(&format!("nodes={nodes}{CREATE_CLUSTER}"));
    (1..=nodes).for_each(|node| operator.wait_for_node(node));
    operator.create_users("data-1", &[&USERS[..], &["alice"]].concat());
    operator
}

fn recover(nodes: &[usize]) -> String {
    let addresses: Vec<String> = nodes.iter().map(|node| format!("127.0.0.1:75{node}2")).collect();
    format!("skein cluster recover --config node-7.toml --nodes {}", addresses.join(","))
}

fn start_waiting(operator: &mut Operator, nodes: &[usize]) {
    nodes.iter().for_each(|node| drop(operator.run(&format!("skein server --config node-{node}.toml --recover &"))));
    wait_until_waiting(operator, nodes);
}

fn wait_until_waiting(operator: &Operator, nodes: &[usize]) {
    for address in nodes.iter().map(|node| operator.localize(&format!("127.0.0.1:75{node}1"))) {
        wait_for_blocking(format!("{address} to wait for the recovery"), || {
            std::net::TcpStream::connect(&address).is_ok()
                && get_json(&address, "/readyz").to_string().contains("cluster recover")
        });
    }
}

fn kill(operator: &Operator, nodes: &[usize]) {
    nodes.iter().for_each(|node| operator.kill_node(&format!("data-{node}")));
}

/// Runs a `skein` command as alice, once with each of [`USERS`] as `$user`.
fn for_all_users(operator: &mut Operator, node: usize, command: &str) -> String {
    operator.run(&format!(
        "export SKEIN_TOKEN=$(skein token mint alice --data-dir data-{node})
         for user in {}; do skein --server 127.0.0.1:75{node}0 {command}; done",
        USERS.join(" ")
    ))
}

fn send_to_all(operator: &mut Operator, node: usize, text: &str) {
    for_all_users(operator, node, &format!("send --to $user {text}"));
}

fn assert_texts(operator: &mut Operator, node: usize, expected: &[&str]) {
    let output = for_all_users(operator, node, "history --with $user -o json");
    let records: Vec<Value> = output.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let texts: Vec<&str> = records.iter().filter_map(|record| record["text"].as_str()).collect();
    assert_eq!(texts, expected.repeat(USERS.len()), "on node {node}");
}

/// The data shards of which a node has segment files.
fn stored_shards(operator: &Operator, node: usize) -> BTreeSet<u64> {
    let dirs = logstore::io::read_only(&operator.path(&format!("data-{node}"))).list_dirs("segments").unwrap();
    dirs.iter().filter(|name| name.starts_with('0')).map(|name| name.parse().unwrap()).collect()
}

fn ids(list: &Value) -> BTreeSet<usize> {
    serde_json::from_value(list.clone()).unwrap()
}

fn join(nodes: &[usize]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
