//! Administers a cluster of six nodes in which each shard is on three: inspection, backups, restore, readiness while
//! some shards have no quorum, and the recovery from a lost majority. The checks share one cluster to save time.

use std::time::SystemTime;

use serde_json::Value;
use skein_test_support::{has_programs, wait_for_blocking};

use crate::support::http::get_json;
use crate::support::manual::{Operator, commands_of};
use crate::support::test_node::snapshot;

const LOST_MAJORITY_PAGE: &str = include_str!("../../../docs/operations/lost-majority.md");
const SHARDS: usize = 6;

/// Nodes 3 and 6 form one zone, so they have every shard between them.
const CREATE_CLUSTER: &str = r#"
skein config init-keys --data-dir shared
for n in 1 2 3 4 5 6; do
  mkdir -m 700 data-$n && cp -a shared/keys data-$n/
  cat > node-$n.toml <<END
data_dir = "data-$n"
listen = "127.0.0.1:75${n}0"
http = "127.0.0.1:75${n}1"
shards = 6
journal = { file_bytes = "4MiB", keep_for_backups = true }
cluster = { listen = "127.0.0.1:75${n}2", zone = "zone-$((n % 3))" }
END
done
skein cluster init --nodes 6 --replicas 3 --config node-1.toml
skein server --config node-1.toml &
for n in 2 3 4 5 6; do
  skein server --config node-$n.toml --join 127.0.0.1:7512 &
  # Node ids are given in the order of joining.
  until grep -qs "127.0.0.1:75${n}2" data-1/founding.toml data-1/cluster.toml; do sleep 0.1; done
done
"#;

#[test]
fn a_cluster_in_which_no_node_has_every_shard_is_inspected_backed_up_and_recovered() {
    if !has_programs(&["cmp"]) {
        return;
    }
    let mut operator = Operator::new();
    operator.run(CREATE_CLUSTER);
    (1..=6).for_each(|node| operator.wait_for_node(node));
    operator.create_users("data-1", &["alice", "bob"]);
    operator.send("data-1", "one");

    admin_commands_cover_every_shard(&mut operator);
    leadership_moves_only_to_voters(&mut operator);
    backups_from_two_nodes_restore_a_point_in_time(&mut operator);
    shards_without_a_quorum_are_named_and_leave_other_nodes_ready(&mut operator);
    two_survivors_recover_every_shard(&mut operator);
}

fn status(operator: &mut Operator, node: u64) -> Value {
    operator.json(&format!("skein cluster status --data-dir data-{node}")).remove(0)
}

fn nodes_of(status: &Value, shard: usize) -> Vec<u64> {
    let replicas = status["shards"][shard]["replicas"].as_array().unwrap();
    replicas.iter().map(|replica| replica["node"].as_u64().unwrap()).collect()
}

fn assert_fails(operator: &mut Operator, commands: &str, cause: &str) {
    let (has_succeeded, output) = operator.try_run(commands);
    assert!(!has_succeeded && output.contains(cause), "{commands}\n{output}");
}

fn admin_commands_cover_every_shard(operator: &mut Operator) {
    // A shard serves as soon as two of its replicas have opened.
    let mut status = Value::Null;
    wait_for_blocking("every node to report half of the shards", || {
        status = self::status(operator, 1);
        status["nodes"].as_array().unwrap().iter().all(|node| node["shards"] == SHARDS / 2)
    });
    assert_eq!(status["replicas"], 3);
    assert!((0..SHARDS).all(|shard| nodes_of(&status, shard).len() == 3), "{status}");
    let page = get_json(&operator.localize("127.0.0.1:7511"), "/status");
    assert_eq!((page["shards"].as_array().unwrap().len(), &page["cluster_shards"]), (SHARDS / 2, &SHARDS.into()));

    let listed = operator.json("skein shard list --digest --data-dir data-1");
    assert_eq!(listed.iter().filter(|shard| shard["digest"].is_string()).count(), SHARDS, "{listed:?}");
    let sealed = operator.json("skein shard seal --all --data-dir data-1");
    assert_eq!(sealed.iter().filter(|shard| shard["segments"] != 0).count(), SHARDS, "{sealed:?}");
    assert_eq!(operator.json("skein health --data-dir data-1")[0]["shards"], SHARDS);
    operator.run("skein log compact --data-dir data-1; skein cluster scrub --wait --data-dir data-1");
}

/// The requests go to a node that has no replica of the shard.
fn leadership_moves_only_to_voters(operator: &mut Operator) {
    let before = status(operator, 1);
    let shard = (0..SHARDS).find(|shard| !nodes_of(&before, *shard).contains(&1)).unwrap();
    let transfer = |to: u64| format!("skein cluster transfer --shard {shard} --to {to} --data-dir data-1");
    assert_fails(operator, &transfer(1), "it has no voting replica");
    let heir = nodes_of(&before, shard).into_iter().find(|node| before["shards"][shard]["leader"] != *node).unwrap();
    operator.retry(&transfer(heir));
    assert_eq!(status(operator, 1)["shards"][shard]["leader"], heir);
    operator.retry(&format!("skein cluster transfer --from {heir} --data-dir data-1"));
    assert_ne!(status(operator, 1)["shards"][shard]["leader"], heir);
}

fn backups_from_two_nodes_restore_a_point_in_time(operator: &mut Operator) {
    operator.run("skein backup save saves --data-dir data-1");
    operator.send("data-2", "two");
    operator.run("for n in 1 5; do skein export --format jsonl --out $n.jsonl --data-dir data-$n; done");
    let between = humantime::format_rfc3339_millis(SystemTime::now());
    operator.send("data-3", "three");
    let second = operator.json("skein backup save saves --data-dir data-4").remove(0);
    assert!(second["shards"] == SHARDS && second["points_to_ms"].is_u64(), "{second}");

    operator.run(&format!(
        "skein backup status saves --deep
         skein backup restore saves --data-dir restored --at {between}
         cp -a shared/keys restored/
         grep -v ^cluster node-1.toml > restored.toml
         skein server --config restored.toml --data-dir restored --listen 127.0.0.1:7570 --http 127.0.0.1:7571 &"
    ));
    operator.retry("skein health --data-dir restored");
    assert_eq!(operator.texts("restored"), ["one", "two"]);
    operator.run("skein export --format jsonl --out restored.jsonl --data-dir restored");
    operator.run("cmp 1.jsonl 5.jsonl; cmp 1.jsonl restored.jsonl");
    operator.kill_node("restored");
}

fn shards_without_a_quorum_are_named_and_leave_other_nodes_ready(operator: &mut Operator) {
    let holders = nodes_of(&status(operator, 1), 0);
    let (lost, others): (Vec<u64>, Vec<u64>) = [1, 2, 4, 5].into_iter().partition(|node| holders.contains(node));
    lost.iter().for_each(|node| operator.kill_node(&format!("data-{node}")));
    for node in &others {
        let address = operator.localize(&format!("127.0.0.1:75{node}1"));
        wait_for_blocking("a node whose shards have a quorum to be ready", || {
            get_json(&address, "/readyz")["state"] == "ready"
        });
    }
    assert_eq!(status(operator, others[0])["shards"][0]["missing"], Value::from(lost));
    assert_fails(operator, &format!("skein health --data-dir data-{}", others[0]), "shard 0");
    others.iter().for_each(|node| operator.kill_node(&format!("data-{node}")));
}

fn two_survivors_recover_every_shard(operator: &mut Operator) {
    ["data-3", "data-6"].into_iter().for_each(|dir| operator.kill_node(dir));
    let output = operator.run("skein log stats --data-dir data-3");
    assert!(output.contains("has 3 of the cluster's 6 shards"), "{output}");
    let rehearse = "skein cluster recover --config node-3.toml --dry-run";
    assert_fails(operator, rehearse, "3 shards are missing");
    assert_fails(operator, &format!("{rehearse} --with restored"), "belongs to another cluster");
    assert_fails(operator, &format!("{rehearse} --with data-3"), "was already given");

    let before = snapshot(&operator.path("data-6"));
    let commands = commands_of(LOST_MAJORITY_PAGE, &["Recover onto one node"]);
    operator.run(&format!("exec <<< 'keep only node 3'\n{commands}"));
    assert!(snapshot(&operator.path("data-6")) == before, "the other survivor's directory is only read");
    operator.wait_for_node(3);
    operator.send("data-3", "four");
    assert_eq!(operator.texts("data-3"), ["one", "two", "three", "four"]);
    assert_eq!(status(operator, 3)["nodes"][0]["shards"], SHARDS);
}
