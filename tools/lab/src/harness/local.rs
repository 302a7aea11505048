//! Dev nodes that run as child processes. They are stopped when this process exits, and on Ctrl-C.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::Context;
use parking_lot::Mutex;
use sequencer::Level;
use tempfile::TempDir;

use super::child::{ChildNode, POLL_INTERVAL, START_TIMEOUT, Setting, command_without_settings, free_port};
use super::interrupt::{EXIT_INTERRUPTED, is_interrupted, on_each_interrupt};
use super::nodes::{self, ClusterSpec};
use super::ports::PortAllocation;

/// The nodes and clusters that this process has started, or `None` for those that have stopped.
static RUNNING: Mutex<Vec<Option<RunningNodes>>> = Mutex::new(Vec::new());
/// Set once this process has finished its work and only keeps a node running. From then on, a stop signal is not a
/// failure.
static IS_IDLE: AtomicBool = AtomicBool::new(false);

/// A node that runs as a child of this process.
pub struct LocalNode {
    /// The node's client address.
    pub listen: SocketAddr,
    /// The node's HTTP address.
    pub http: SocketAddr,
    /// The node's data directory.
    pub data_dir: PathBuf,
    /// The node's process id.
    pub pid: u32,
    beside: ChildProcesses,
}

/// A cluster of child processes in a temporary directory.
pub struct LocalCluster {
    /// The nodes, in id order.
    pub nodes: Vec<LocalAddress>,
    /// Standalone gateways.
    pub gateways: Vec<LocalAddress>,
    /// The directory with the keys that all nodes share.
    pub data_dir: PathBuf,
    _beside: ChildProcesses,
}

/// Addresses and process id of one node or gateway.
#[derive(Clone, Copy, Debug)]
pub struct LocalAddress {
    /// The client address.
    pub listen: SocketAddr,
    /// The HTTP address.
    pub http: SocketAddr,
    /// The process id.
    pub pid: u32,
}

/// Child processes that exit when this process does.
struct ChildProcesses {
    /// Their position in `RUNNING`.
    index: usize,
}

struct RunningNodes {
    nodes: Vec<ChildNode>,
    // Declared after `nodes`, so that the directory is removed only after they have stopped.
    _temporary: Option<TempDir>,
}

impl LocalNode {
    /// Starts a node with search, in a temporary directory unless one is given. Uses the given ports if they are free.
    pub fn start(data_dir: Option<&Path>, port: Option<u16>, http_port: Option<u16>) -> anyhow::Result<LocalNode> {
        LocalNode::start_with(data_dir, port, http_port, &[("search.enabled", "true")], &[])
    }

    /// Like `start`, with the given settings and arguments instead.
    pub fn start_with(
        data_dir: Option<&Path>,
        port: Option<u16>,
        http_port: Option<u16>,
        settings: &[Setting],
        arguments: &[String],
    ) -> anyhow::Result<LocalNode> {
        LocalNode::start_binary(None, data_dir, port, http_port, settings, arguments)
    }

    /// Like `start_with`, but runs another `skein` binary if one is given.
    pub fn start_binary(
        binary: Option<&Path>,
        data_dir: Option<&Path>,
        port: Option<u16>,
        http_port: Option<u16>,
        settings: &[Setting],
        arguments: &[String],
    ) -> anyhow::Result<LocalNode> {
        let (listen, http) = (free_port(port)?, free_port(http_port)?);
        let (beside, (data_dir, pid)) = ChildProcesses::start(|| {
            let (data_dir, temporary) = match data_dir {
                Some(given) => (given.to_owned(), None),
                None => create_temp_dir().map(|made| (made.path().join("data"), Some(made)))?,
            };
            let mut node = ChildNode::spawn_binary(binary, &data_dir, listen, http, settings, arguments)?;
            node.wait_until_ready()?;
            let pid = node.pid();
            Ok((RunningNodes { nodes: vec![node], _temporary: temporary }, (data_dir, pid)))
        })?;
        Ok(LocalNode { listen, http, data_dir, pid, beside })
    }

    /// Shuts the node down gracefully.
    pub fn drain(self) -> anyhow::Result<()> {
        let mut all = RUNNING.lock();
        drain(&mut all[self.beside.index])
    }

    /// Keeps the node running until a signal ends both it and this process. Fails if the node exits by itself.
    pub fn wait(&self) -> anyhow::Result<()> {
        IS_IDLE.store(true, Ordering::Relaxed);
        loop {
            std::thread::sleep(std::time::Duration::from_millis(200));
            let mut all = RUNNING.lock();
            for node in all[self.beside.index].iter_mut().flat_map(|running| &mut running.nodes) {
                if let Some(status) = node.ended()? {
                    anyhow::bail!("the server exited with {status}");
                }
            }
        }
    }
}

impl LocalCluster {
    /// Starts a cluster, passing `arguments` to each node, and waits until all nodes are ready. Unless overridden, the
    /// nodes are configured to share one virtual machine: each gets its share of the CPU cores and no huge pages.
    pub fn start(nodes: u16, shards: u16, arguments: &[String]) -> anyhow::Result<LocalCluster> {
        LocalCluster::start_on_shared_cores(ClusterSpec { shards, ..ClusterSpec::dev(nodes) }, 0, arguments)
    }

    /// Like `start`, but runs another `skein` binary if one is given, at the newest format level that it knows.
    pub fn start_binary(
        binary: Option<&Path>,
        nodes: u16,
        shards: u16,
        arguments: &[String],
    ) -> anyhow::Result<LocalCluster> {
        let Some(binary) = binary else { return LocalCluster::start(nodes, shards, arguments) };
        let spec = ClusterSpec { shards, level: Level::FIRST, ..ClusterSpec::dev(nodes) };
        let cluster = LocalCluster::start_processes(Some(binary), spec, 0, &sharing_cores(nodes, arguments)?)?;
        cluster.raise_format_level(binary)?;
        Ok(cluster)
    }

    /// Repeats `cluster upgrade`, which an election or a slow node can interrupt.
    fn raise_format_level(&self, binary: &Path) -> anyhow::Result<()> {
        let (mut upgrade, deadline) = (command_without_settings(binary), Instant::now() + START_TIMEOUT);
        upgrade.args(["cluster", "upgrade", "--server", &self.nodes[0].listen.to_string(), "--data-dir"]);
        upgrade.arg(&self.data_dir);
        loop {
            let output = upgrade.output()?;
            if output.status.success() {
                return Ok(());
            }
            let cause = String::from_utf8_lossy(&output.stderr);
            anyhow::ensure!(Instant::now() < deadline, "cannot raise the cluster's format level: {}", cause.trim());
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Like `start`, for any kind of cluster and with standalone gateways.
    pub fn start_on_shared_cores(
        spec: ClusterSpec,
        gateways: u16,
        arguments: &[String],
    ) -> anyhow::Result<LocalCluster> {
        LocalCluster::start_processes(None, spec, gateways, &sharing_cores(spec.nodes, arguments)?)
    }

    /// Each node's share of this machine's CPU cores.
    pub fn workers_per_node(nodes: u16) -> std::io::Result<usize> {
        Ok((std::thread::available_parallelism()?.get() / usize::from(nodes)).max(1))
    }

    /// Starts a local cluster with standalone gateways. The command-line `arguments` are passed to the gateways as well
    /// as to the nodes.
    pub fn start_with_gateways(
        nodes: u16,
        gateways: u16,
        shards: u16,
        arguments: &[String],
    ) -> anyhow::Result<LocalCluster> {
        LocalCluster::start_processes(None, ClusterSpec { shards, ..ClusterSpec::dev(nodes) }, gateways, arguments)
    }

    fn start_processes(
        binary: Option<&Path>,
        spec: ClusterSpec,
        gateways: u16,
        arguments: &[String],
    ) -> anyhow::Result<LocalCluster> {
        let (beside, (mut nodes, data_dir)) = ChildProcesses::start(|| {
            let temporary = create_temp_dir()?;
            let data_dir = temporary.path().to_owned();
            let mut children = match spec.nodes {
                1 => vec![nodes::prepare_alone(&data_dir, spec.shards)?],
                _ => nodes::prepare(&data_dir, spec)?,
            };
            let placed = nodes::place_gateways(&data_dir, &mut children, gateways, PortAllocation::Any)?;
            let mut nodes = nodes::start_all(binary, &children, arguments)?;
            for gateway in placed {
                let mut gateway = gateway.spawn_binary(binary, arguments)?;
                gateway.wait_until_ready()?;
                nodes.push(gateway);
            }
            let addresses: Vec<LocalAddress> = nodes.iter().map(LocalAddress::from_child).collect();
            Ok((RunningNodes { nodes, _temporary: Some(temporary) }, (addresses, data_dir)))
        })?;
        let gateways = nodes.split_off(spec.nodes.into());
        Ok(LocalCluster { nodes, gateways, data_dir, _beside: beside })
    }
}

impl LocalAddress {
    fn from_child(node: &ChildNode) -> LocalAddress {
        LocalAddress { listen: node.listen, http: node.http, pid: node.pid() }
    }

    /// Kills the process, as if its machine had failed.
    pub fn kill(&self) -> anyhow::Result<()> {
        let pid = i32::try_from(self.pid)
            .ok()
            .and_then(rustix::process::Pid::from_raw)
            .context("cannot kill the process: its process id is invalid")?;
        Ok(rustix::process::kill_process(pid, rustix::process::Signal::KILL)?)
    }
}

/// Puts the settings with which `nodes` nodes share this machine before `arguments`.
fn sharing_cores(nodes: u16, arguments: &[String]) -> std::io::Result<Vec<String>> {
    let workers = LocalCluster::workers_per_node(nodes)?.to_string();
    let sharing = nodes::arguments([("process.workers", workers), ("process.huge_pages", "false".into())]);
    Ok([&sharing, arguments].concat())
}

fn create_temp_dir() -> std::io::Result<TempDir> {
    let private = std::os::unix::fs::PermissionsExt::from_mode(logstore::io::private::DIR_MODE);
    tempfile::Builder::new().prefix("skein-").permissions(private).tempdir()
}

impl ChildProcesses {
    /// Runs `start`, which must drop whatever it has created if it fails. Does not return after an interrupt.
    fn start<T>(start: impl FnOnce() -> anyhow::Result<(RunningNodes, T)>) -> anyhow::Result<(ChildProcesses, T)> {
        let mut all = RUNNING.lock();
        let index = all.len();
        if index == 0 {
            on_each_interrupt(drain_all_and_exit)?;
        }
        all.push(None);
        let started = start().map(|(running, details)| {
            all[index] = Some(running);
            (ChildProcesses { index }, details)
        });
        drop(all);
        while is_interrupted() {
            std::thread::park();
        }
        started
    }
}

impl Drop for ChildProcesses {
    fn drop(&mut self) {
        // Dropping the running nodes kills their processes. Call `drain` first for a graceful shutdown.
        RUNNING.lock()[self.index] = None;
    }
}

/// Keeps the lock until the exit, so that no other thread can end the process before the directories are removed.
fn drain_all_and_exit() {
    let mut all = RUNNING.lock();
    let mut has_failed = false;
    for running in all.iter_mut().filter(|running| running.is_some()) {
        eprintln!("skein: stopping the node");
        if let Err(error) = drain(running) {
            eprintln!("skein: {error:#}");
            has_failed = true;
        }
    }
    std::process::exit(if IS_IDLE.load(Ordering::Relaxed) { i32::from(has_failed) } else { EXIT_INTERRUPTED });
}

/// Shuts the nodes down gracefully, and then removes their directory if it is temporary.
fn drain(running: &mut Option<RunningNodes>) -> anyhow::Result<()> {
    running.take().map_or(Ok(()), |running| nodes::drain_all(running.nodes))
}
