//! Backups of a cluster that splits, and clusters that are founded from them.

use std::path::Path;

use serde_json::Value;
use skein_test_support::wait_for_blocking;

use super::{live_shards, split, start};
use crate::cluster_restore::Restore;
use crate::membership::shard_count::{empty_cluster, init};
use crate::support::cluster::TestCluster;

/// The shards after 0 and 1 have been split.
const CHILDREN: [u16; 4] = [2, 3, 4, 5];

#[test]
fn saves_during_splits_restore_onto_one_node_and_onto_many() {
    let mut cluster = start(2);
    let backups = cluster.env.path("backups");
    cluster.env.sign_in("alice");
    cluster.env.send("before");
    let exported = cluster.env.export("before.jsonl");
    cluster.command("split --all").done();
    let mut saves = Vec::new();
    wait_for_blocking("a save of four shards", || {
        assert!(cluster.env.export("during.jsonl") == exported);
        saves.push(cluster.env.save(&backups));
        saves.last().unwrap()["shards"] == 4
    });
    cluster.running.clear();
    for save in &saves {
        let restored = restore(&backups, &save["save"], &cluster.env.path(&format!("save-{}", save["save"])));
        assert_eq!(restored["shards"], save["shards"]);
    }

    let placed = Restore::new(&backups, 4, Some(3), "").finish();
    assert_restored(&placed, &exported, &CHILDREN);
    split(&placed, "2");
    assert_eq!(live_shards(&placed), [3, 4, 5, 6, 7]);
    drop(placed);
    assert_restored(&Restore::new(&backups, 3, None, "").finish(), &exported, &CHILDREN);
    assert_restored(&Restore::new(&backups, 4, Some(3), "--shards 3").finish(), &exported, &[0, 1, 2]);
    assert_single_node_grows(&backups, &saves.last().unwrap()["save"], &exported);
}

fn restore(backups: &Path, save: &Value, dir: &Path) -> Value {
    let [backups, dir] = [backups, dir].map(|path| path.to_str().unwrap());
    let args =
        ["backup", "restore", "--keep-sessions", backups, "--save", &save.to_string(), "--data-dir", dir, "-o", "json"];
    let output = empty_cluster().env.run(&args).done();
    assert!(!output.stderr_text().contains("consistent"), "{output}");
    output.json().remove(0)
}

fn assert_restored(cluster: &TestCluster, exported: &[u8], shards: &[u16]) {
    assert_eq!(live_shards(cluster), shards);
    assert!(cluster.env.export("restored.jsonl") == exported);
    cluster.env.sign_in("alice");
    cluster.env.send("after");
    cluster.env.run(&["group", "create", "geese", "bob", "carol"]).done();
    assert_eq!(cluster.env.texts(), ["before", "after"]);
}

fn assert_single_node_grows(backups: &Path, save: &Value, exported: &[u8]) {
    let mut cluster = empty_cluster();
    restore(backups, save, &cluster.data(1));
    cluster.spawn(1, &[]);
    cluster.wait_until_ready(1);
    cluster.kill(1);
    assert_eq!(init(&mut cluster, &["--keep-data"]), 4);
    cluster.spawn(1, &[]);
    cluster.wait_until_ready(1);
    cluster.start_gateway();
    for node in [2, 3] {
        cluster.join(node, 1);
        cluster.wait_until_ready(node);
    }
    cluster.wait_for_members(&[1, 2, 3]);
    cluster.kill(2);
    cluster.spawn(2, &[]);
    cluster.wait_until_ready(2);
    assert_restored(&cluster, exported, &CHILDREN);
    cluster.command("set-replicas 3").done();
    split(&cluster, "5");
    assert_eq!(live_shards(&cluster), [2, 3, 4, 6, 7]);
}
