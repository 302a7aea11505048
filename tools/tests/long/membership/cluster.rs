//! Runs `skein cluster` through the gateway of a test cluster, and checks what the cluster refuses.

use serde_json::Value;

use crate::support::cluster::TestCluster;
use crate::support::process::wait_for_command;
use crate::support::test_node::{CommandOutput, run_to_exit};

impl TestCluster {
    /// Checks that a node does not start, and gives this reason.
    pub fn assert_start_refused(&mut self, node: u64, more: &[&str], why: &str) {
        let answer = run_to_exit(self.server_command(node, more), b"").ended_with(1);
        assert!(answer.stderr_text().contains(why), "{answer}");
    }

    /// Runs `skein cluster` with these space-separated arguments, through the gateway.
    pub fn command(&self, args: &str) -> CommandOutput {
        let key = self.env.data().join("keys/admin.pem");
        let args: Vec<&str> = args.split(' ').collect();
        self.env.run(&[&["cluster"], &args[..], &["-o", "json", "--admin-key", key.to_str().unwrap()]].concat())
    }

    /// Runs a `skein cluster` command that must succeed, and returns its output.
    pub fn run(&self, args: &str) -> Value {
        self.command(args).done().json().remove(0)
    }

    /// Checks that a `skein cluster` command is refused for this reason, and that no node changes its state.
    pub fn assert_refused(&self, args: &str, why: &str) {
        let before = self.states();
        let answer = self.command(args).ended_with(3);
        assert!(answer.stderr_text().contains(why), "{answer}");
        assert_eq!(self.states(), before, "{args}");
    }

    /// The nodes and their states, such as "1 active, 2 drained".
    pub fn states(&self) -> String {
        let describe = |node: &Value| format!("{} {}", node["node"], node["state"].as_str().unwrap_or("unknown"));
        self.run("status")["nodes"].as_array().unwrap().iter().map(describe).collect::<Vec<_>>().join(", ")
    }

    /// Waits until exactly these nodes are active voters that answer, and no change is in progress.
    pub fn wait_for_members(&self, nodes: &[u64]) {
        wait_for_command(format!("nodes {nodes:?} to be the members"), || {
            let Some(status) = self.command("status").json().pop() else { return false };
            let listed = status["nodes"].as_array().unwrap();
            let is_settled =
                |node: &Value| node["state"] == "active" && node["voter"] == true && node["reachable"] == true;
            listed.iter().map(|node| node["node"].as_u64().unwrap()).eq(nodes.iter().copied())
                && listed.iter().all(is_settled)
                && status["changes"].as_array().unwrap().is_empty()
        });
    }
}
