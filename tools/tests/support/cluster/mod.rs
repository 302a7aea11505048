//! A development cluster whose nodes come and go, each a child process of the test.
//!
//! Its directory has the layout of the lab's harness. A machine keeps its ports while its node is down.

mod builder;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;

use gateway::cluster_ca::NodeFiles;
use serde_json::Value;
use skein_lab::harness::nodes::{arguments, shared_key_arguments};

pub use self::builder::Builder;
use self::builder::NodeOptions;
use crate::support::http::get_json;
use crate::support::ports::free_addresses;
use crate::support::server::Server;
use crate::support::test_node::{CommandOutput, TestNode, copy_dir};

/// Nodes, and at most one standalone gateway. Machines are numbered from 1, like the nodes that run on them.
pub struct TestCluster {
    pub machines: BTreeMap<u64, Machine>,
    pub running: BTreeMap<u64, Server>,
    pub gateway: Option<Server>,
    options: NodeOptions,
    dir: PathBuf,
    /// Its commands go to the gateway, and its data directory holds the keys that all nodes share. Declared last, so
    /// that its directory is removed only after the processes have been killed.
    pub env: TestNode,
}

/// The addresses of one machine.
#[derive(Clone)]
pub struct Machine {
    pub clients: String,
    pub http: String,
    pub peers: String,
    pub gateways: String,
}

impl TestCluster {
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// A cluster that the test founds itself, as `node-N` in the data directory of `env`. Its nodes accept gateways.
    pub fn in_env(env: TestNode) -> TestCluster {
        Builder::new().cores(|_| true).without_founders(env)
    }

    /// Starts these nodes, and waits until they are ready.
    pub fn start_nodes(&mut self, nodes: RangeInclusive<u64>) {
        nodes.clone().for_each(|node| self.spawn(node, &[]));
        nodes.for_each(|node| self.wait_until_ready(node));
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
        self.server(node).wait_until_ready();
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, node: u64) {
        drop(self.running.remove(&node).unwrap());
    }

    /// Starts a production gateway whose only seed is node 1, and waits until it is ready.
    pub fn start_gateway(&mut self) {
        self.start_gateway_with(&[1], &[]);
    }

    /// Starts a gateway on new ports in place of the current one, and waits until it is ready.
    pub fn start_gateway_with(&mut self, seeds: &[u64], more: &[&str]) {
        let seeds: Vec<String> = seeds.iter().map(|node| self.machine(*node).gateways).collect();
        [self.env.listen, self.env.http] = free_addresses();
        let mut command = self.env.server_at(&self.env.listen, &self.env.http, more);
        command.args(["--roles=gateway", "--core", &seeds.join(",")]).args(self.tls_arguments("gateway"));
        self.gateway = Some(Server::start(command));
    }

    /// The node from which the gateway gets its deliveries.
    pub fn followed_node(&self) -> Option<u64> {
        let status = get_json(&self.env.http, "/status");
        status["core"].as_str()?.split_once("node ")?.1.trim_end_matches(')').parse().ok()
    }

    /// The command that runs a node on its machine.
    pub fn server_command(&mut self, node: u64, more: &[&str]) -> Command {
        let (Machine { clients, http, peers, gateways }, options) = (self.machine(node), &self.options);
        let mut command = self.env.server_at(&clients, &http, &["--dev", &format!("--set=cluster.listen={peers}")]);
        command.args(shared_key_arguments(&self.dir)).args(self.tls_arguments(&format!("node-{node}")));
        command.args((options.accepts_gateways)(node).then(|| format!("--set=core.listen={gateways}")));
        command.args(options.zone_count.map(|count| format!("--set=cluster.zone=zone-{}", (node - 1) % count + 1)));
        command.arg("--data-dir").arg(self.data(node)).args(&options.args).args(more);
        command
    }

    /// The addresses of a machine, which are chosen on first use.
    pub fn machine(&mut self, node: u64) -> Machine {
        let new = || {
            let [clients, http, peers, gateways] = free_addresses();
            Machine { clients, http, peers, gateways }
        };
        self.machines.entry(node).or_insert_with(new).clone()
    }

    pub fn server(&self, node: u64) -> &Server {
        &self.running[&node]
    }

    pub fn data(&self, node: u64) -> PathBuf {
        self.dir.join(format!("node-{node}"))
    }

    pub fn clients(&self, node: u64) -> &str {
        &self.machines[&node].clients
    }

    pub fn http(&self, node: u64) -> &str {
        &self.machines[&node].http
    }

    pub fn peers(&self, node: u64) -> &str {
        &self.machines[&node].peers
    }

    /// Runs a command against one node.
    pub fn run_on(&self, node: u64, args: &[&str]) -> CommandOutput {
        self.env.run(&[args, &["--server", self.clients(node)]].concat())
    }

    /// Runs an administrator's command against one of the founders.
    pub fn admin(&self, node: u64, args: &[&str]) -> Vec<Value> {
        let data = self.data(node);
        self.run_on(node, &[args, &["-o", "json", "--data-dir", data.to_str().unwrap()]].concat()).done().json()
    }

    /// Signs in as one of the demo users, whose accounts node 1 creates.
    pub fn sign_in(&self, name: &str) {
        let args = ["login", name, "--password-stdin", "--server", self.clients(1)];
        self.env.run_with_input(&args, format!("{name}-demo\n").as_bytes()).done();
    }

    /// Copies the shared keys into a data directory, where commands with `--data-dir` look for them.
    pub fn copy_keys_to(&self, data: &Path) {
        logstore::io::private::create_dir_all(&data.join("keys")).unwrap();
        copy_dir(&self.dir.join("keys"), &data.join("keys"));
    }

    fn tls_arguments(&self, process: &str) -> Vec<String> {
        if !self.options.has_tls {
            return Vec::new();
        }
        let files = NodeFiles::in_dir(&self.dir.join("tls").join(process));
        arguments(files.settings().map(|(key, path)| (key, path.display().to_string())))
    }
}
