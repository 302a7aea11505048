//! Tests that a node with corrupt files stops with an error, and that with `--read-around-damage` it serves the intact
//! data and changes no file.

use std::path::Path;

use crate::support::http::{Response, get};
use crate::support::server::Server;
use crate::support::test_node::{TestNode, run_to_exit, snapshot};

/// Corrupts one byte of `needle` in the journal, and returns the file's name.
pub fn corrupt_journal(data: &Path, needle: &[u8]) -> String {
    for entry in std::fs::read_dir(data.join("journal")).unwrap().map(Result::unwrap) {
        let mut bytes = std::fs::read(entry.path()).unwrap();
        if let Some(at) = bytes.windows(needle.len()).position(|window| window == needle) {
            bytes[at] ^= 1;
            std::fs::write(entry.path(), bytes).unwrap();
            return format!("journal/{}", entry.file_name().to_str().unwrap());
        }
    }
    panic!("what was acknowledged is not in the journal");
}

#[test]
fn a_corrupt_node_stops_with_advice_and_serves_its_intact_data_in_recovery_mode() {
    let mut env = TestNode::new();
    let data = env.data();
    let dir = data.to_str().unwrap();
    env.sign_in("alice");
    env.run_with_input(&["send", "--to", "bob"], b"sealed\n").done();
    env.run(&["shard", "seal", "--all", "--data-dir", dir]).done();
    env.run_with_input(&["send", "--to", "bob"], b"below the damage\n").done();
    env.run_with_input(&["send", "--to", "bob"], b"will be damaged\n").done();
    env.run_with_input(&["send", "--to", "bob"], b"above it\n").done();
    // Write a later entry to every shard, following the entry that will be corrupted. The later entries prove that the
    // unaffected shards lost nothing.
    env.run(&["health", "--write"]).done();
    env.stop();
    let path = corrupt_journal(&data, b"will be damaged");
    let before = snapshot(&data);

    let refused = run_to_exit(env.server_command(&[]), b"").ended_with(1);
    let said = refused.stderr_text();
    for words in [&format!("corruption in {path} at offset "), "shard ", "skein log verify", "--read-around-damage"] {
        assert!(said.contains(words), "{words:?} is not in: {said}");
    }

    let around = Server::spawn(env.server_command(&["--read-around-damage"]));
    let said = around.wait_until_ready();
    assert!(said.contains("NOTHING IS WRITTEN") && said.contains("next        skein log verify"), "{said}");
    assert!(said.contains(&env.listen) && said.contains(&env.http), "{said}");
    let read = env.run(&["history", "--with", "bob", "-o", "json"]).done();
    assert_eq!(read.texts(), ["sealed", "below the damage"]);
    let listed = env.run(&["conversations"]).done();
    assert!(listed.stdout_text().contains("bob"));
    assert_eq!(listed.stderr_text().matches("is unreachable or unreadable").count(), 1, "one of four shards: {listed}");
    for refused in [&["send", "--to", "bob", "no"][..], &["group", "create", "none"], &["health"]] {
        let refused = env.run(refused).ended_with(3);
        assert!(refused.stderr_text().contains("damaged"), "{refused}");
    }
    let Response { status, body: ready, .. } = get(&env.http, "/readyz");
    assert!(status == 503 && ready.contains("ReadOnly") && ready.contains("may be lost"), "{ready}");
    let shards = env.run(&["shard", "list", "--data-dir", dir, "-o", "json"]).done().json();
    let damaged = shards.iter().filter(|row| row["troubles"].is_array()).count();
    assert_eq!((shards.len(), damaged), (4, 1), "{shards:?}");
    around.stop();
    let mut after = snapshot(&data);
    // Ignore the lock file in the comparison, because even a failed start writes its process details there.
    let lock = data.join("skein.lock");
    after.insert(lock.clone(), before[&lock].clone());
    assert!(after == before, "something was changed");
}
