//! Three server processes repair corrupt segment files while clients send and read.

use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::support::cluster::TestCluster;

/// An offset within a segment file's first block.
const IN_FIRST_BLOCK: u64 = 64 + 30;
const MESSAGE: &str = "a message in a segment";

fn segment_files(cluster: &TestCluster, node: u64) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(cluster.data(node).join("segments/00000")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = paths.filter(|path| path.extension().is_some_and(|ending| ending == "segment")).collect();
    files.sort();
    files
}

/// Flips a bit in the node's oldest segment file.
fn flip_bit(cluster: &TestCluster, node: u64) {
    let file = std::fs::File::options().read(true).write(true).open(&segment_files(cluster, node)[0]).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, IN_FIRST_BLOCK).unwrap();
    file.write_all_at(&[byte[0] ^ 1], IN_FIRST_BLOCK).unwrap();
}

fn assert_reads_message(cluster: &TestCluster, node: u64) {
    let history = cluster.run_on(node, &["history", "--with", "alice", "--profile", "bob"]).done().stdout_text();
    assert!(history.contains(MESSAGE), "{history}");
}

#[test]
fn corruption_is_repaired_under_load_and_reported_when_no_copy_is_intact() {
    let mut cluster = TestCluster::builder().shards(1).start();
    ["alice", "bob"].iter().for_each(|name| cluster.sign_in(name));
    cluster.run_on(1, &["send", "--to", "alice", MESSAGE, "--profile", "bob"]).done();
    (1..=3).for_each(|node| drop(cluster.admin(node, &["shard", "seal", "--all"])));
    let intact = std::fs::read(&segment_files(&cluster, 1)[0]).unwrap();

    // A reader finds the corruption on node 2, and a scrub finds it on node 3.
    let is_done = AtomicBool::new(false);
    let (env, address) = (&cluster.env, cluster.clients(1));
    std::thread::scope(|threads| {
        threads.spawn(|| {
            for _ in (0..500).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                env.run(&["send", "--to", "carol", "load", "--profile", "alice", "--server", address]).done();
            }
        });
        [2, 3].into_iter().for_each(|node| flip_bit(&cluster, node));
        assert_reads_message(&cluster, 2);
        cluster.server(2).wait_for_line("repaired a corrupt segment");
        let rows = cluster.admin(1, &["cluster", "scrub", "--wait"]);
        is_done.store(true, Ordering::Relaxed);
        assert!(rows.iter().all(|row| row["finished"] == true && row["unrepaired_segments"] == 0), "{rows:?}");
    });
    (2..=3).for_each(|node| assert_eq!(std::fs::read(&segment_files(&cluster, node)[0]).unwrap(), intact));

    // A start finds a missing file.
    cluster.kill(3);
    std::fs::remove_file(&segment_files(&cluster, 3)[0]).unwrap();
    cluster.spawn(3, &[]);
    cluster.server(3).wait_for_line("repaired a corrupt file");
    cluster.wait_until_ready(3);
    assert_reads_message(&cluster, 3);

    (1..=3).for_each(|node| flip_bit(&cluster, node));
    let data = cluster.data(1);
    let as_admin = |args: &[&str]| cluster.run_on(1, &[args, &["--data-dir", data.to_str().unwrap()]].concat());
    as_admin(&["cluster", "scrub", "--wait"]).ended_with(5);
    as_admin(&["health"]).ended_with(5);
    let status = cluster.admin(1, &["cluster", "status"]).remove(0);
    assert_eq!(status["nodes"][1]["problems"], json!(["1 corrupt segment cannot be repaired"]));
    assert!(status["shards"][0]["troubles"].to_string().contains("no other node has an intact copy"), "{status}");
}
