//! The nodes of a dev cluster on this machine: their directories, addresses and keys, beside each other in one directory.
//!
//! ```text
//! DIR/keys/token.pem, admin.pem     of all of them: a token of one is good at every other
//! DIR/node-1, node-2, ...           their data directories
//! DIR/ca, DIR/tls/node-1, ...       their authority and certificates, if they speak TLS to each other
//! ```

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use gateway::cluster_ca::{ClusterCa, NodeFiles};
use gateway::cluster_file::ClusterFile;
use gateway::config::{Config, admin_key_path, token_key_path};
use logstore::id::NodeId;
use sequencer::Level;

use super::child::{ChildNode, Setting, free_port};
use super::ports::{Listener, Ports};

/// Nobody renews the certificates of a cluster to try things on.
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// A node that can be started.
#[derive(Clone, Debug)]
pub struct ClusterChild {
    /// Its number in the cluster.
    pub node: NodeId,
    /// Where its data lies.
    pub data_dir: PathBuf,
    /// Where clients connect.
    pub listen: SocketAddr,
    /// Where health answers.
    pub http: SocketAddr,
    /// Where the others reach it.
    pub peers: SocketAddr,
    arguments: Vec<String>,
}

/// What cluster is wanted.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// How many nodes.
    pub nodes: u16,
    /// How many shards, if it is new.
    pub shards: u16,
    /// The format level, if it is new.
    pub level: Level,
    /// The ports it listens on.
    pub ports: Ports,
    /// Where each node listens for the others, by its place; `None`: on loopback.
    pub peers: Option<fn(u16) -> SocketAddr>,
}

impl Wanted {
    /// A cluster with the shards of a dev node, on any free ports.
    pub fn dev(nodes: u16) -> Wanted {
        Wanted { nodes, shards: Config::dev().shards, level: Level::NEWEST, ports: Ports::Any, peers: None }
    }
}

/// How a node finds another one: by the two numbers, and where the other listens.
pub type Finds<'a> = dyn Fn(u64, u64, SocketAddr) -> anyhow::Result<SocketAddr> + 'a;

/// Makes the directories of a cluster's nodes, or finds them.
pub fn prepare(dir: &Path, wanted: Wanted) -> anyhow::Result<Vec<ClusterChild>> {
    prepare_with(dir, wanted, &|_, _, address| Ok(address))
}

/// The same of nodes that do not find each other where they listen.
pub fn prepare_with(dir: &Path, wanted: Wanted, finds: &Finds<'_>) -> anyhow::Result<Vec<ClusterChild>> {
    let Wanted { nodes: count, shards, level, ports, peers } = wanted;
    logstore::io::private::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    gateway::node::create_dev_keys(dir)?;
    let dir_of = |number: u64| dir.join(format!("node-{number}"));
    let found = ClusterFile::read(&dir_of(1))?;
    let plan = match found {
        Some(plan) if plan.nodes.len() == usize::from(count) => plan,
        Some(plan) => bail!("{} is of a cluster of {} nodes, not of {count}", dir.display(), plan.nodes.len()),
        None => {
            let address = |at| peers.map_or_else(|| ports.of_node(at, Listener::Peers), |peers| Ok(peers(at)));
            let addresses = (0..count).map(|at| Ok(address(at)?.to_string())).collect::<anyhow::Result<Vec<_>>>()?;
            ClusterFile::plan(shards, &addresses)
        }
    };
    let now = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
    // The first one's last: while it says nothing, another attempt makes a new plan.
    let children = (0..count).rev().map(|at| {
        let one = &plan.nodes[usize::from(at)];
        let data_dir = dir_of(one.node.0);
        if ClusterFile::read(&data_dir)?.is_some_and(|other| other.cluster != plan.cluster) {
            bail!("{} is of another cluster than the nodes beside it", data_dir.display());
        }
        seen_by(&plan, one.node, finds)?.found_at(&data_dir, one.node, level, true, &now)?;
        let (listen, http) = (ports.of_node(at, Listener::Clients)?, ports.of_node(at, Listener::Http)?);
        let peers = one.address.parse().with_context(|| format!("address {}", one.address))?;
        let mut child = ClusterChild { node: one.node, data_dir, listen, http, peers, arguments: keys(dir) };
        child.set([("cluster.listen", one.address.clone())]);
        Ok(child)
    });
    let mut children = children.collect::<anyhow::Result<Vec<_>>>()?;
    children.reverse();
    Ok(children)
}

/// A node that is in no cluster, with its keys beside it: gateways may follow it all the same.
pub fn prepare_alone(dir: &Path, shards: u16) -> anyhow::Result<ClusterChild> {
    gateway::node::create_dev_keys(dir)?;
    let (listen, http) = (free_port(None)?, free_port(None)?);
    let (node, data_dir, arguments) = (NodeId(1), dir.join("node-1"), keys(dir));
    let mut child = ClusterChild { node, data_dir, listen, http, peers: listen, arguments };
    child.set([("shards", shards.to_string())]);
    Ok(child)
}

/// Where the keys are that all nodes of a directory have.
fn keys(dir: &Path) -> Vec<String> {
    arguments([
        ("auth.token_key_file", token_key_path(dir).display().to_string()),
        ("auth.admin_key_file", admin_key_path(dir).display().to_string()),
    ])
}

/// Has nodes, and gateways, speak TLS to each other from now on, with certificates that are made where there are none.
pub fn secure(dir: &Path, children: &mut [ClusterChild], gateways: &mut [GatewayChild]) -> anyhow::Result<()> {
    let (ca_dir, now) = (dir.join("ca"), SystemTime::now());
    let ca = if ca_dir.exists() { ClusterCa::open(&ca_dir)? } else { ClusterCa::create(&ca_dir, now)? };
    for child in children {
        let out = dir.join(format!("tls/node-{}", child.node));
        let files = match out.exists() {
            true => NodeFiles::in_dir(&out),
            false => ca.issue(child.node, &[child.peers.ip().to_string()], CERTIFICATE_LIFETIME, now, &out)?,
        };
        child.set(files.settings().map(|(key, path)| (key, path.display().to_string())));
    }
    let out = dir.join("tls/gateway");
    let files = match out.exists() {
        true => NodeFiles::in_dir(&out),
        false => ca.issue_gateway(CERTIFICATE_LIFETIME, now, &out)?,
    };
    for gateway in gateways {
        gateway.arguments = arguments(files.settings().map(|(key, path)| (key, path.display().to_string())));
    }
    Ok(())
}

/// The plan as one of its nodes has it.
fn seen_by(plan: &ClusterFile, node: NodeId, finds: &Finds<'_>) -> anyhow::Result<ClusterFile> {
    let mut seen = plan.clone();
    for other in seen.nodes.iter_mut().filter(|other| other.node != node) {
        let listens = other.address.parse().with_context(|| format!("address {}", other.address))?;
        other.address = finds(node.0, other.node.0, listens)?.to_string();
    }
    Ok(seen)
}

/// Gateways of their own, beside the nodes of a cluster.
pub struct GatewayChild {
    /// Where clients connect.
    pub listen: SocketAddr,
    /// Where health answers.
    pub http: SocketAddr,
    /// Its words are in a `.log` file beside it.
    pub dir: PathBuf,
    cores: String,
    arguments: Vec<String>,
}

/// Has every node take gateways, and places so many of them; with none, nodes take none.
pub fn place_gateways(
    dir: &Path,
    nodes: &mut [ClusterChild],
    count: u16,
    ports: Ports,
) -> anyhow::Result<Vec<GatewayChild>> {
    place_gateways_with(dir, nodes, count, ports, &|at| ports.of_node(at, Listener::Gateways))
}

/// The same of nodes that say by their place where they take gateways.
pub fn place_gateways_with(
    dir: &Path,
    nodes: &mut [ClusterChild],
    count: u16,
    ports: Ports,
    takes: &dyn Fn(u16) -> anyhow::Result<SocketAddr>,
) -> anyhow::Result<Vec<GatewayChild>> {
    if count == 0 {
        return Ok(Vec::new());
    }
    let mut cores = Vec::new();
    for (node, at) in nodes.iter_mut().zip(0..) {
        let core = takes(at)?;
        node.set([("core.listen", core.to_string())]);
        cores.push(core.to_string());
    }
    let place = |at: u16| {
        let (listen, http) = (ports.of_gateway(at, Listener::Clients)?, ports.of_gateway(at, Listener::Http)?);
        Ok(GatewayChild {
            listen,
            http,
            dir: dir.join(format!("gateway-{}", at + 1)),
            cores: cores.join(","),
            arguments: Vec::new(),
        })
    };
    (0..count).map(place).collect()
}

impl GatewayChild {
    /// Starts it with these arguments besides, and does not wait: it is ready when a core answers.
    pub fn spawn(&self, arguments: &[String]) -> anyhow::Result<ChildNode> {
        self.spawn_binary(None, arguments)
    }

    /// The same, from another `skein` binary if one is given.
    pub fn spawn_binary(&self, binary: Option<&Path>, arguments: &[String]) -> anyhow::Result<ChildNode> {
        let roles = ["--roles", "gateway", "--core", &self.cores].map(str::to_owned);
        let arguments = [&roles[..], &self.arguments, arguments].concat();
        ChildNode::spawn_binary(binary, &self.dir, self.listen, self.http, &[], &arguments)
    }
}

/// Keys of a configuration, and their values, as a command line has them.
pub fn arguments<const N: usize>(settings: [(&str, String); N]) -> Vec<String> {
    settings.into_iter().flat_map(|(key, value)| ["--set".to_owned(), format!("{key}={value}")]).collect()
}

impl ClusterChild {
    /// Keys of its configuration.
    fn set<const N: usize>(&mut self, settings: [(&str, String); N]) {
        self.arguments.extend(arguments(settings));
    }

    /// Starts it, and does not wait: it is ready when a majority is there.
    pub fn spawn(&self, settings: &[Setting], arguments: &[String]) -> anyhow::Result<ChildNode> {
        self.spawn_binary(None, settings, arguments)
    }

    /// The same, from another `skein` binary if one is given.
    pub fn spawn_binary(
        &self,
        binary: Option<&Path>,
        settings: &[Setting],
        arguments: &[String],
    ) -> anyhow::Result<ChildNode> {
        let arguments = [&self.arguments[..], arguments].concat();
        ChildNode::spawn_binary(binary, &self.data_dir, self.listen, self.http, settings, &arguments)
    }
}

/// Starts all of them, and waits until all are ready.
pub fn start_all(
    children: &[ClusterChild],
    settings: &[Setting],
    arguments: &[String],
) -> anyhow::Result<Vec<ChildNode>> {
    let nodes = children.iter().map(|child| child.spawn(settings, arguments));
    let mut nodes = nodes.collect::<anyhow::Result<Vec<_>>>()?;
    nodes.iter_mut().try_for_each(ChildNode::wait_until_ready)?;
    Ok(nodes)
}

/// Stops nodes, all at once: the last ones alone could acknowledge nothing any more.
pub fn drain_all(nodes: Vec<ChildNode>) -> anyhow::Result<()> {
    let stopping: Vec<_> = nodes.into_iter().map(|node| std::thread::spawn(move || node.drain())).collect();
    for stopped in stopping {
        stopped.join().map_err(|_| anyhow::anyhow!("stopping a node panicked"))??;
    }
    Ok(())
}
