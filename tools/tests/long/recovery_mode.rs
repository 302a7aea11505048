//! Tests that a node with corrupt files stops with an error, and that with `--read-around-damage` it serves the intact
//! data and changes no file.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;

use crate::support::process::send_signal;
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

fn server_command(env: &TestNode, more: &[&str]) -> Command {
    let data = env.data();
    let mut command = env.skein(&["server", "--dev", "--set", "journal.file_bytes=4MiB", "--listen", "127.0.0.1:0"]);
    command.args(["--http", "127.0.0.1:0", "--data-dir", data.to_str().unwrap()]).args(more);
    command
}

/// A node in read-only recovery mode, running until it is stopped.
struct RecoveringNode {
    child: Child,
    said: Vec<String>,
}

impl RecoveringNode {
    fn start(env: &mut TestNode) -> RecoveringNode {
        let mut child = server_command(env, &["--read-around-damage"]).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let mut said: Vec<String> = Vec::new();
        while !said.last().is_some_and(|line| line.contains("next        skein log verify")) {
            said.push(lines.next().expect("it ended while starting").unwrap());
        }
        std::thread::spawn(move || lines.for_each(|line| eprintln!("node: {}", line.unwrap_or_default())));
        let around = RecoveringNode { child, said };
        env.listen = around.startup_value("  clients ");
        around
    }

    fn startup_value(&self, label: &str) -> String {
        let line = self.said.iter().find_map(|line| line.strip_prefix(label)).unwrap();
        line.split_whitespace().next().unwrap().to_owned()
    }

    fn get(&self, path: &str) -> String {
        let http = self.startup_value("  http ");
        let mut stream = TcpStream::connect(http.strip_prefix("http://").unwrap()).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    fn stop(mut self) {
        send_signal(self.child.id(), Signal::TERM);
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for RecoveringNode {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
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

    let refused = run_to_exit(server_command(&env, &[]), b"").ended_with(1);
    let said = refused.stderr_text();
    for words in [&format!("corruption in {path} at offset "), "shard ", "skein log verify", "--read-around-damage"] {
        assert!(said.contains(words), "{words:?} is not in: {said}");
    }

    let around = RecoveringNode::start(&mut env);
    assert!(around.said.join("\n").contains("NOTHING IS WRITTEN"));
    let read = env.run(&["history", "--with", "bob", "-o", "json"]).done();
    assert_eq!(read.texts(), ["sealed", "below the damage"]);
    let listed = env.run(&["conversations"]).done();
    assert!(listed.stdout_text().contains("bob"));
    assert_eq!(listed.stderr_text().matches("is unreachable or unreadable").count(), 1, "one of four shards: {listed}");
    for refused in [&["send", "--to", "bob", "no"][..], &["group", "create", "none"], &["health"]] {
        let refused = env.run(refused).ended_with(3);
        assert!(refused.stderr_text().contains("damaged"), "{refused}");
    }
    let ready = around.get("/readyz");
    assert!(
        ready.starts_with("HTTP/1.1 503") && ready.contains("ReadOnly") && ready.contains("may be lost"),
        "{ready}"
    );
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
