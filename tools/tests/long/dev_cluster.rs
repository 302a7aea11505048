//! `skein dev cluster`: its ports, and the commands that stop, kill and start its processes.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Stdio};

use rustix::process::Signal;
use serde_json::Value;
use skein_test_support::wait_for_blocking;

use crate::support::ports::reserve_base_port;
use crate::support::process::send_signal;
use crate::support::test_node::{CommandOutput, TestNode};

/// A running `skein dev cluster` in the data directory of a `TestNode`, whose commands go to node 1.
pub struct DevCluster {
    pub env: TestNode,
    pub rows: Vec<Value>,
    supervisor: Child,
}

impl DevCluster {
    pub fn start(mut env: TestNode, args: &[&str]) -> DevCluster {
        let mut command = env.skein(&["dev", "cluster", "-o", "json"]);
        if !args.contains(&"--base-port") {
            command.arg(format!("--base-port={}", reserve_base_port(args.contains(&"--gateways"))));
        }
        command.arg("--data-dir");
        let mut supervisor = command.arg(env.data()).args(args).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(supervisor.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let rows: Vec<Value> = serde_json::from_str(&line).expect("a table of processes");
        env.listen = rows[0]["clients"].as_str().unwrap().to_owned();
        DevCluster { env, rows, supervisor }
    }

    /// Runs `skein dev` with these arguments on this cluster.
    pub fn dev(&self, args: &[&str]) -> CommandOutput {
        dev(&self.env, args)
    }

    fn stop(&mut self) -> bool {
        if self.supervisor.try_wait().unwrap().is_none() {
            send_signal(self.supervisor.id(), Signal::TERM);
        }
        self.supervisor.wait().unwrap().success()
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        self.stop();
    }
}

fn dev(env: &TestNode, args: &[&str]) -> CommandOutput {
    env.run(&[&["dev"], args, &["-o", "json", "--data-dir", env.data().to_str().unwrap()]].concat())
}

fn unstarted_node() -> TestNode {
    TestNode::unstarted(tempfile::tempdir().unwrap())
}

#[test]
fn one_process_is_stopped_killed_and_started_again_on_its_ports() {
    let base = reserve_base_port(true);
    let address = |offset: u16| Value::from(format!("127.0.0.1:{}", base + offset));
    let mut cluster =
        DevCluster::start(unstarted_node(), &["-n", "3", "--gateways", "1", "--base-port", &base.to_string()]);
    let clients: Vec<&Value> = cluster.rows.iter().map(|row| &row["clients"]).collect();
    assert_eq!(clients, [0, 10, 20, 100].map(address).each_ref());
    assert_eq!(cluster.rows[1]["http"], address(11));
    assert_eq!(cluster.rows[1]["peers"], address(12));
    cluster.env.sign_in("alice");
    cluster.env.send("before");

    for (verb, process) in [("stop", "node-2"), ("kill", "gateway-1"), ("kill", "3"), ("kill", "node-1")] {
        let row = cluster.dev(&[verb, process]).done().json()[0][0].clone();
        assert!(row["state"] == "down" && row["pid"].is_null(), "{row}");
    }
    assert!(cluster.dev(&["stop", "node-2"]).ended_with(1).stderr_text().contains("node-2 is not running"));
    assert_eq!(
        cluster.dev(&["start", "node-2"]).done().json()[0][0]["state"],
        "unready",
        "one of three is no majority"
    );
    for process in ["node-1", "node-3", "gateway-1"] {
        assert!(cluster.dev(&["start", process]).done().json()[0][0]["pid"].is_u64());
    }
    assert!(cluster.dev(&["start", "1"]).ended_with(1).stderr_text().contains("node-1 is already running"));
    assert!(cluster.dev(&["kill", "node-4"]).ended_with(1).stderr_text().contains("node-3, gateway-1"));

    let rows = cluster.dev(&["list"]).done().json().remove(0);
    for (before, after) in cluster.rows.iter().zip(rows.as_array().unwrap()) {
        assert!(before["clients"] == after["clients"] && before["pid"] != after["pid"], "{before} and {after}");
    }
    cluster.env.send("after");
    assert_eq!(cluster.env.texts(), ["before", "after"]);
    assert!(cluster.stop());
    assert!(cluster.dev(&["list"]).ended_with(4).stderr_text().contains("is not running"));
}

#[test]
fn ctrl_c_ends_the_wait_for_a_cluster_that_is_slow_to_start() {
    let (env, base) = (unstarted_node(), reserve_base_port(false).to_string());
    let mut command = env.skein(&["dev", "cluster", "-n", "2", "--replicas", "1", "--shards", "1024"]);
    command.args(["--base-port", &base, "--data-dir"]);
    let supervisor = command.arg(env.data()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    wait_for_blocking("a node to be spawned", || env.data().join("node-1.log").exists());
    send_signal(supervisor.id(), Signal::INT);
    let output = supervisor.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains("node-1: stopped before the server was ready"), "{stderr}");
}

#[test]
fn a_base_port_that_is_in_use_or_too_high_is_refused() {
    let base = reserve_base_port(false);
    let _taken = TcpListener::bind(("127.0.0.1", base + 11)).unwrap();
    let env = unstarted_node();
    let refused = dev(&env, &["cluster", "--base-port", &base.to_string()]).ended_with(1);
    assert!(refused.stderr_text().contains(&format!("port {} is in use", base + 11)), "{refused}");
    dev(&env, &["cluster", "--base-port", "65500"]).ended_with(2);
}
