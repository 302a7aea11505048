//! Owns the processes of a dev cluster: starts, watches, stops and kills them.
//!
//! A process keeps its ports and its directory for as long as the supervisor runs, and is restarted only on request.

use std::net::SocketAddr;

use anyhow::{Context, bail, ensure};
use gateway::node::is_removed_directory;

use super::control::{READY_TIMEOUT, Request};
use super::table::Row;
use crate::harness::child::{ChildNode, get, last_log_line};
use crate::harness::nodes::{ClusterChild, GatewayChild, drain_all};

/// The processes of a cluster: nodes first, then gateways. Dropping it kills them.
pub struct Supervisor {
    processes: Vec<Process>,
}

struct Process {
    name: String,
    role: ProcessRole,
    running: Option<ChildNode>,
    /// Whether the user stopped or killed the process, and so may want to start it again.
    is_held_down: bool,
}

enum ProcessRole {
    Node(ClusterChild),
    Gateway(GatewayChild),
}

impl Supervisor {
    /// Starts every process and waits until all are ready.
    pub fn start(nodes: Vec<ClusterChild>, gateways: Vec<GatewayChild>) -> anyhow::Result<Self> {
        let nodes = nodes.into_iter().map(|node| Process::new(format!("node-{}", node.node), ProcessRole::Node(node)));
        let gateways =
            (1..).zip(gateways).map(|(n, one)| Process::new(format!("gateway-{n}"), ProcessRole::Gateway(one)));
        let (mut nodes, mut gateways): (Vec<_>, Vec<_>) = (nodes.collect(), gateways.collect());
        for group in [&mut nodes, &mut gateways] {
            group.iter_mut().try_for_each(Process::spawn)?;
            group.iter_mut().try_for_each(Process::wait_until_ready)?;
        }
        nodes.append(&mut gateways);
        Ok(Supervisor { processes: nodes })
    }

    /// The current state of every process.
    pub fn rows(&self) -> Vec<Row> {
        self.processes.iter().map(Process::row).collect()
    }

    /// Reports processes that have exited. Fails if all of them exited on their own, that is, none is running and none
    /// was stopped or killed by the user.
    pub fn reap(&mut self) -> anyhow::Result<()> {
        self.processes.iter_mut().try_for_each(Process::reap)?;
        let is_wanted = |process: &Process| process.running.is_some() || process.is_held_down;
        ensure!(self.processes.iter().any(is_wanted), "all nodes have exited");
        Ok(())
    }

    /// Carries out a request, and returns the status rows of the affected processes.
    pub fn handle(&mut self, request: Request) -> anyhow::Result<Vec<Row>> {
        let (Request::Stop(name) | Request::Kill(name) | Request::Start(name)) = &request else {
            return Ok(self.rows());
        };
        let index = self.find_process_index(name)?;
        match request {
            Request::Start(_) => self.restart(index)?,
            Request::Stop(_) => self.processes[index].take_process()?.drain()?,
            _ => drop(self.processes[index].take_process()?),
        }
        Ok(vec![self.processes[index].row()])
    }

    /// Stops all running processes gracefully.
    pub fn stop_all(self) -> anyhow::Result<()> {
        drain_all(self.processes.into_iter().filter_map(|process| process.running).collect())
    }

    fn find_process_index(&self, name: &str) -> anyhow::Result<usize> {
        let names: Vec<&str> = self.processes.iter().map(|process| process.name.as_str()).collect();
        let index = names.iter().position(|known| *known == name || known.strip_prefix("node-") == Some(name));
        index.with_context(|| format!("this cluster has no process {name:?}; its processes are {}", names.join(", ")))
    }

    /// Restarts a process, and waits until it is ready if a majority of the nodes is running. Without a majority no
    /// process becomes ready.
    fn restart(&mut self, index: usize) -> anyhow::Result<()> {
        self.processes[index].spawn()?;
        let nodes = self.processes.iter().filter(|process| matches!(process.role, ProcessRole::Node(_)));
        if 2 * nodes.clone().filter(|node| node.running.is_some()).count() > nodes.count() {
            self.processes[index].wait_until_ready()?;
        }
        Ok(())
    }
}

impl Process {
    fn new(name: String, role: ProcessRole) -> Process {
        Process { name, role, running: None, is_held_down: false }
    }

    fn spawn(&mut self) -> anyhow::Result<()> {
        if let Some(running) = &self.running {
            bail!("{} is already running, as process {}", self.name, running.pid());
        }
        self.running = Some(match &self.role {
            ProcessRole::Node(node) => node.spawn(&[], &[])?,
            ProcessRole::Gateway(gateway) => gateway.spawn(&[])?,
        });
        self.is_held_down = false;
        Ok(())
    }

    fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let wait = |node: &mut ChildNode| node.wait_until_ready_within(READY_TIMEOUT);
        self.running.iter_mut().try_for_each(wait).with_context(|| self.name.clone())
    }

    /// Takes ownership of the running process. Dropping the result kills the process.
    fn take_process(&mut self) -> anyhow::Result<ChildNode> {
        let running = self.running.take().with_context(|| format!("{} is not running", self.name))?;
        self.is_held_down = true;
        Ok(running)
    }

    fn reap(&mut self) -> anyhow::Result<()> {
        let Some(running) = &mut self.running else { return Ok(()) };
        if let Some(status) = running.ended()? {
            eprintln!("skein: {} ended with {status}{}", self.name, last_log_line(&running.data_dir));
            self.running = None;
        }
        Ok(())
    }

    fn row(&self) -> Row {
        let (node, clients, http) = match &self.role {
            ProcessRole::Node(node) => (Some(node), node.listen, node.http),
            ProcessRole::Gateway(gateway) => (None, gateway.listen, gateway.http),
        };
        let state = match self.running.as_ref().map(|_| get(http, "/readyz")) {
            None if node.is_some_and(|node| is_removed_directory(&node.data_dir)) => "removed",
            None => "down",
            Some(Ok(answer)) if answer.status == 200 => "ready",
            Some(Ok(answer)) if answer.is_drained() => "drained",
            Some(_) => "unready",
        };
        Row {
            name: self.name.clone(),
            node: node.map(|node| node.node.0),
            clients: clients.to_string(),
            http: http.to_string(),
            peers: node.map(|node| node.peers.to_string()),
            roles: if node.is_some() { "gateway, core" } else { "gateway" }.to_owned(),
            state: state.to_owned(),
            shards_led: self.running.as_ref().and_then(|_| count_shards_led(http)).unwrap_or(0),
            pid: self.running.as_ref().map(ChildNode::pid),
            data_dir: node.map_or_else(|| "none".to_owned(), |node| node.data_dir.display().to_string()),
        }
    }
}

/// Returns the number of shards that a node leads, or `None` for a gateway or a node that does not answer.
fn count_shards_led(http: SocketAddr) -> Option<usize> {
    let status: serde_json::Value = serde_json::from_str(&get(http, "/status").ok()?.body).ok()?;
    Some(status["shards"].as_array()?.iter().filter(|shard| shard["leading"] == true).count())
}
