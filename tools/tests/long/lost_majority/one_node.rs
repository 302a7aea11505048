//! Recovers a cluster that has lost two of three nodes onto its survivor alone.

use skein_test_support::wait_for_blocking;

use super::assert_fails;
use crate::support::manual::Operator;
use crate::support::search::{found_in_files, secret};
use crate::support::test_node::snapshot;

const DRY_RUN: &str = "skein cluster recover --config node-2.toml --dry-run";
const START_SURVIVOR: &str = "
mkdir -p -m 700 data-2/media
for n in 1 3; do [ ! -d data-$n/media/kept ] || cp -a data-$n/media/kept data-2/media/; done
skein server --config node-2.toml &";
const ADD_NODES: &str = "
for n in 1 3; do
  mv data-$n data-$n.old && mkdir -m 700 data-$n && cp -a data-2/keys data-$n/
  skein server --config node-$n.toml --join 127.0.0.1:7522 &
done";
const CONFIRMATION: &str = "keep only node 2";

/// The recovery command, with `typed` as the operator's answer.
fn recover(typed: &str) -> String {
    format!("exec <<< '{typed}'\nskein cluster recover --config node-2.toml")
}

#[test]
fn one_survivor_becomes_a_new_cluster_that_others_join_and_old_nodes_cannot_enter() {
    let mut operator = Operator::with_cluster();
    let media = operator.upload("data-3", "quack");
    operator.send("data-1", "one");
    assert_eq!(operator.texts("data-2"), ["one"]);
    assert_fails(&mut operator, &recover(CONFIRMATION), "is in use");
    ["data-2", "data-3"].into_iter().for_each(|dir| operator.kill_node(dir));
    assert!(operator.run(DRY_RUN).contains("WARNING: node 1 seems to be running"));
    operator.kill_node("data-1");

    let before = snapshot(&operator.path("data-2"));
    let rehearsal = operator.run(DRY_RUN);
    assert!(rehearsal.contains("1,2,3") && rehearsal.contains("even if it was acknowledged"), "{rehearsal}");
    assert!(!rehearsal.contains("WARNING"), "{rehearsal}");
    assert_fails(&mut operator, &recover("yes"), "nothing was changed");
    assert!(snapshot(&operator.path("data-2")) == before, "neither a dry run nor a refusal changes the directory");

    // Kill the recovery once it has begun. It cannot get past writing cluster.toml, whose draft is a pipe.
    operator.run(&format!("mkfifo data-2/cluster.toml.new; ({}) &", recover(CONFIRMATION)));
    wait_for_blocking("the recovery to begin", || operator.path("data-2/recovery.toml").exists());
    operator.kill_node("data-2");
    assert_fails(&mut operator, "rm data-2/cluster.toml.new; skein server --config node-2.toml", "was interrupted");
    assert!(operator.run(&recover("")).contains("is now the only node"));
    assert!(operator.run(&recover(CONFIRMATION)).contains("nothing to recover"));

    operator.run(START_SURVIVOR);
    operator.wait_for_node(2);
    assert_fails(&mut operator, "skein server --config node-1.toml", "cluster");
    operator.run(ADD_NODES);
    operator.wait_for_three_voters();
    assert_eq!(operator.download("data-1", &media), "quack");
    operator.kill_node("data-2");
    operator.wait_for_node(1);
    operator.send("data-1", "two");
    assert_eq!(operator.texts("data-3"), ["one", "two"]);
}

#[test]
fn a_survivor_whose_logs_end_at_different_moments_repeats_erasures_and_delivers_effects_again() {
    let mut operator = Operator::with_cluster();
    let names: Vec<String> = (0..79).map(|number| format!("user{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let (early, rest) = names.split_at(6);
    // An account's shard depends on the time. With this many, one is certain to cause an effect to or from shard 0.
    let (lost, late) = rest.split_at(64);
    operator.create_users("data-2", early);
    let text = secret("erased");
    let bob = operator.as_user("bob", "data-2");
    operator.run(&early.iter().map(|name| format!("{bob} send --to {name} {text}\n")).collect::<String>());
    operator.run("skein shard seal --all --data-dir data-2; cp -a data-2/segments early");
    operator.create_users("data-2", lost);
    operator.run("skein user erase bob --no-wait --data-dir data-2; skein shard seal --all --data-dir data-2");
    (1..=3).for_each(|node| operator.kill_node(&format!("data-{node}")));

    // Only shard 0 keeps the later accounts and the erasure.
    operator
        .run("rm -rf data-2/journal/* data-2/store data-2/segments/0000[123]; cp -a early/0000[123] data-2/segments/");
    assert!(!found_in_files(&operator.path("data-2"), &[&text]).is_empty());
    let output = operator.run(&recover(CONFIRMATION));
    assert!(output.contains("- Skipped") && output.contains("is repeated on every shard"), "{output}");

    operator.run(START_SURVIVOR);
    operator.wait_for_node(2);
    operator.create_users("data-2", late);
    late.iter().for_each(|name| drop(operator.run(&format!("skein token mint {name} --data-dir data-2"))));
    wait_for_blocking("the erased text to be gone", || found_in_files(&operator.path("data-2"), &[&text]).is_empty());
}
