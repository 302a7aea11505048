//! A development cluster whose nodes come and go, each a child process of the test.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use gateway::cluster_file::ClusterFile;
use logstore::id::NodeId;
use serde_json::Value;
use skein_test_support::wait_for_blocking;

use crate::support::test_node::{CommandOutput, TestNode, run_to_exit};
use crate::support::three_nodes::{Server, free_addresses, get_json};

/// The addresses of one machine.
#[derive(Clone)]
pub struct Machine {
    pub clients: String,
    pub http: String,
    pub peers: String,
    pub gateways: String,
}

/// A cluster and its standalone gateway. Machines are numbered like the nodes that run on them.
pub struct Cluster {
    /// Its commands go to the gateway, and its data directory holds the keys that all nodes share.
    pub env: TestNode,
    pub machines: BTreeMap<u64, Machine>,
    pub running: BTreeMap<u64, Server>,
    gateway: Option<Server>,
    /// Whether the machines are divided among three zones, in turn.
    has_zones: bool,
    server_args: Vec<String>,
}

impl Cluster {
    /// Bootstraps three nodes, and starts a gateway whose only seed is node 1.
    pub fn start() -> Cluster {
        Cluster::bootstrap(2, false, Vec::new())
    }

    /// Like `start`, with machines 1 and 4 in one zone, 2 and 5 in a second, and 3 and 6 in a third.
    pub fn start_in_zones(shards: u16) -> Cluster {
        Cluster::bootstrap(shards, true, Vec::new())
    }

    pub fn bootstrap(shards: u16, has_zones: bool, server_args: Vec<String>) -> Cluster {
        let mut cluster =
            Cluster { has_zones, server_args, ..Cluster::in_env(TestNode::unstarted(tempfile::tempdir().unwrap())) };
        let plan = ClusterFile::plan(shards, &[1, 2, 3].map(|node| cluster.machine(node).peers));
        (1..=3).for_each(|node| plan.found(&cluster.data(node), NodeId(node), true, "now").unwrap());
        cluster.start_founders();
        cluster
    }

    /// A cluster that runs nothing yet. The nodes' directories are `node-N` in the data directory of `env`.
    pub fn in_env(env: TestNode) -> Cluster {
        gateway::node::create_dev_keys(&env.data()).unwrap();
        Cluster {
            env,
            machines: BTreeMap::new(),
            running: BTreeMap::new(),
            gateway: None,
            has_zones: false,
            server_args: Vec::new(),
        }
    }

    /// Starts nodes 1 to 3 and the gateway, and waits until they are ready.
    pub fn start_founders(&mut self) {
        (1..=3).for_each(|node| self.spawn(node, &[]));
        (1..=3).for_each(|node| self.wait_until_ready(node));
        self.start_gateway();
    }

    /// Starts a gateway whose only seed is node 1, and waits until it is ready.
    pub fn start_gateway(&mut self) {
        let ([clients, http], seed) = (free_addresses(), self.machine(1).gateways);
        let args = ["server", "--roles", "gateway", "--core", &seed, "--listen", &clients, "--http", &http];
        let gateway = Server::spawn(self.env.skein(&args));
        gateway.wait_for_line("is ready");
        (self.env.listen, self.env.http, self.gateway) = (clients, http, Some(gateway));
    }

    /// The addresses of a machine, which are chosen on first use.
    pub fn machine(&mut self, node: u64) -> Machine {
        let new = || {
            let [clients, http, peers, gateways] = free_addresses();
            Machine { clients, http, peers, gateways }
        };
        self.machines.entry(node).or_insert_with(new).clone()
    }

    pub fn data(&self, node: u64) -> PathBuf {
        self.env.data().join(format!("node-{node}"))
    }

    /// The command that runs a node on its machine.
    pub fn server_command(&mut self, node: u64, more: &[&str]) -> Command {
        let (Machine { clients, http, peers, gateways }, keys) = (self.machine(node), self.env.data().join("keys"));
        let mut command = self.env.skein(&["server", "--dev", "--listen", &clients, "--http", &http]);
        for setting in [
            format!("cluster.listen={peers}"),
            format!("core.listen={gateways}"),
            format!("auth.token_key_file={}", keys.join("token.pem").display()),
            format!("auth.admin_key_file={}", keys.join("admin.pem").display()),
            "journal.file_bytes=4MiB".to_owned(),
        ] {
            command.args(["--set", &setting]);
        }
        command.args(self.has_zones.then(|| format!("--set=cluster.zone=zone-{}", (node - 1) % 3 + 1)));
        command.arg("--data-dir").arg(self.data(node)).args(&self.server_args).args(more).env_remove("SKEIN_SERVER");
        command
    }

    /// Starts a node without waiting for it.
    pub fn spawn(&mut self, node: u64, more: &[&str]) {
        let server = Server::spawn(self.server_command(node, more));
        self.running.insert(node, server);
    }

    /// Starts a node that asks node `through` to admit it, without waiting.
    pub fn join(&mut self, node: u64, through: u64) {
        let address = self.machine(through).peers;
        self.spawn(node, &["--join", &address]);
    }

    pub fn wait_until_ready(&self, node: u64) {
        self.running[&node].wait_for_line("is ready");
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, node: u64) {
        drop(self.running.remove(&node).unwrap());
    }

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
        wait_for_blocking(format!("nodes {nodes:?} to be the members"), || {
            let Some(status) = self.command("status").json().pop() else { return false };
            let listed = status["nodes"].as_array().unwrap();
            let is_settled =
                |node: &Value| node["state"] == "active" && node["voter"] == true && node["reachable"] == true;
            listed.iter().map(|node| node["node"].as_u64().unwrap()).eq(nodes.iter().copied())
                && listed.iter().all(is_settled)
                && status["changes"].as_array().unwrap().is_empty()
        });
    }

    /// The node from which the gateway gets its deliveries.
    pub fn followed_node(&self) -> Option<u64> {
        let status = get_json(&self.env.http, "/status");
        status["core"].as_str()?.split_once("node ")?.1.trim_end_matches(')').parse().ok()
    }
}
