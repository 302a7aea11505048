//! Sets up a local dev cluster: its nodes' directories, addresses and keys, all under one directory.
//!
//! ```text
//! DIR/keys/token.pem, admin.pem     shared keys: a token from one node is valid on all
//! DIR/node-1, node-2, ...           data directories
//! DIR/ca, DIR/tls/node-1, ...       certificate authority and certificates, if the nodes use TLS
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
use sequencer::cluster::{ChangeRefused, FoundingPlacement};

use super::child::{ChildNode, Setting, free_port};
use super::ports::{Listener, PortAllocation};

/// Lifetime of a dev cluster's certificates. It is long enough that they never need renewal.
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The directory, addresses and arguments needed to start one cluster node.
#[derive(Clone, Debug)]
pub struct ClusterChild {
    /// The node id.
    pub node: NodeId,
    /// The node's data directory.
    pub data_dir: PathBuf,
    /// Listen address for clients.
    pub listen: SocketAddr,
    /// Listen address for health checks.
    pub http: SocketAddr,
    /// Listen address for other nodes.
    pub peers: SocketAddr,
    arguments: Vec<String>,
}

/// Specification of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterSpec {
    /// Number of nodes.
    pub nodes: u16,
    /// Number of shards in a new cluster.
    pub shards: u16,
    /// Number of nodes that hold each shard in a new cluster. `None` means all of them.
    pub replicas: Option<u8>,
    /// The storage format version (level) to use if the cluster is new.
    pub level: Level,
    /// How the cluster's ports are chosen.
    pub ports: PortAllocation,
    /// Maps a node's index to its listen address for peers. `None` uses loopback.
    pub peers: Option<fn(u16) -> SocketAddr>,
}

impl ClusterSpec {
    /// Returns the specification of a cluster that listens on any free ports and has the default shard count.
    pub fn dev(nodes: u16) -> ClusterSpec {
        ClusterSpec {
            nodes,
            shards: Config::dev().shards_for_new_cluster(nodes),
            replicas: None,
            level: Level::NEWEST,
            ports: PortAllocation::Any,
            peers: None,
        }
    }

    /// The zone of the node with this number. With a replica count the nodes take turns among as many zones; without one
    /// they have none.
    pub fn zone_of(&self, node: u64) -> String {
        let zone = self.replicas.and_then(|zones| node.saturating_sub(1).checked_rem(zones.into()));
        zone.map_or_else(String::new, |zone| format!("zone-{}", zone + 1))
    }

    /// The placement with which the cluster is founded, if it has a replica count.
    pub fn placement(&self) -> Result<Option<FoundingPlacement>, ChangeRefused> {
        let zones = || (1..=u64::from(self.nodes)).map(|node| (NodeId(node), self.zone_of(node))).collect();
        self.replicas.map(|replicas| FoundingPlacement::new(replicas, zones())).transpose()
    }
}

/// Returns the address at which one node reaches another, given both node ids and the other's listen address.
pub type PeerAddress<'a> = dyn Fn(u64, u64, SocketAddr) -> anyhow::Result<SocketAddr> + 'a;

/// Creates or finds the directories of a cluster's nodes.
pub fn prepare(dir: &Path, wanted: ClusterSpec) -> anyhow::Result<Vec<ClusterChild>> {
    prepare_with(dir, wanted, &|_, _, address| Ok(address))
}

/// Like `prepare`, for nodes that reach each other at addresses other than their listen addresses.
pub fn prepare_with(dir: &Path, wanted: ClusterSpec, finds: &PeerAddress<'_>) -> anyhow::Result<Vec<ClusterChild>> {
    let ClusterSpec { nodes: count, shards, level, ports, peers, replicas } = wanted;
    let mut placement = wanted.placement()?;
    anyhow::ensure!(replicas.is_none() || level == Level::NEWEST, "a replica count needs the newest format level");
    logstore::io::private::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    gateway::node::create_dev_keys(dir)?;
    let dir_of = |number: u64| dir.join(format!("node-{number}"));
    let found = ClusterFile::read(&dir_of(1))?;
    let plan = match found {
        Some(plan) if plan.nodes.len() == usize::from(count) => {
            placement = plan.founding_placement(&dir_of(1))?;
            if replicas.is_some() && replicas != placement.as_ref().map(|placement| placement.replicas) {
                bail!(
                    "{} was founded with another replica count; `skein cluster set-replicas` changes it",
                    dir.display()
                );
            }
            plan
        }
        Some(plan) => bail!("{} belongs to a cluster of {} nodes, not {count}", dir.display(), plan.nodes.len()),
        None => {
            let address =
                |at| peers.map_or_else(|| ports.reserve_node_port(at, Listener::Peers), |peers| Ok(peers(at)));
            let addresses = (0..count).map(|at| Ok(address(at)?.to_string())).collect::<anyhow::Result<Vec<_>>>()?;
            ClusterFile::plan(shards, &addresses)
        }
    };
    let now = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
    // Write node 1's cluster file last. Until that file exists, a retry after an interruption sets up the cluster from
    // scratch.
    let children = (0..count).rev().map(|at| {
        let one = &plan.nodes[usize::from(at)];
        let data_dir = dir_of(one.node.0);
        if ClusterFile::read(&data_dir)?.is_some_and(|other| other.cluster != plan.cluster) {
            bail!("{} belongs to a different cluster than the other nodes", data_dir.display());
        }
        let file = cluster_file_for_node(&plan, one.node, finds)?;
        // Do not set up an existing node again. If it has replaced its replicas since it was created, its key differs
        // from the one listed in node 1's cluster file.
        if !data_dir.join("node.toml").exists() {
            match &placement {
                Some(placement) => file.found_placed(&data_dir, one.node, placement, true, &now)?,
                None => file.init_node_at_level(&data_dir, one.node, level, true, &now)?,
            }
        }
        let (listen, http) =
            (ports.reserve_node_port(at, Listener::Clients)?, ports.reserve_node_port(at, Listener::Http)?);
        let peers = one.address.parse().with_context(|| format!("invalid node address {}", one.address))?;
        let mut child =
            ClusterChild { node: one.node, data_dir, listen, http, peers, arguments: shared_key_arguments(dir) };
        child.add_settings([("cluster.listen", one.address.clone())]);
        if let Some((_, zone)) = placement.as_ref().and_then(|placement| placement.zones.get(usize::from(at))) {
            child.add_settings([("cluster.zone", zone.clone())]);
        }
        Ok(child)
    });
    let mut children = children.collect::<anyhow::Result<Vec<_>>>()?;
    children.reverse();
    Ok(children)
}

/// Prepares a standalone node and its keys. The node belongs to no cluster, but gateways can still connect to it.
pub fn prepare_alone(dir: &Path, shards: u16) -> anyhow::Result<ClusterChild> {
    gateway::node::create_dev_keys(dir)?;
    let (listen, http) = (free_port(None)?, free_port(None)?);
    let (node, data_dir, arguments) = (NodeId(1), dir.join("node-1"), shared_key_arguments(dir));
    let mut child = ClusterChild { node, data_dir, listen, http, peers: listen, arguments };
    child.add_settings([("shards", shards.to_string())]);
    Ok(child)
}

/// Returns the arguments that point a node at the shared keys.
pub fn shared_key_arguments(dir: &Path) -> Vec<String> {
    arguments([
        ("auth.token_key_file", token_key_path(dir).display().to_string()),
        ("auth.admin_key_file", admin_key_path(dir).display().to_string()),
    ])
}

/// Enables TLS between nodes and gateways, creating any missing certificates.
pub fn enable_cluster_tls(
    dir: &Path,
    children: &mut [ClusterChild],
    gateways: &mut [GatewayChild],
) -> anyhow::Result<()> {
    let (ca_dir, now) = (dir.join("ca"), SystemTime::now());
    let ca = if ca_dir.exists() { ClusterCa::open(&ca_dir)? } else { ClusterCa::create(&ca_dir, now)? };
    for child in children {
        let out = dir.join(format!("tls/node-{}", child.node));
        let files = match out.exists() {
            true => NodeFiles::in_dir(&out),
            false => ca.issue(child.node, &[child.peers.ip().to_string()], CERTIFICATE_LIFETIME, now, &out)?,
        };
        child.add_settings(files.settings().map(|(key, path)| (key, path.display().to_string())));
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

/// Returns a copy of the cluster file with the addresses at which `node` reaches the other nodes.
fn cluster_file_for_node(plan: &ClusterFile, node: NodeId, finds: &PeerAddress<'_>) -> anyhow::Result<ClusterFile> {
    let mut seen = plan.clone();
    for other in seen.nodes.iter_mut().filter(|other| other.node != node) {
        let listens = other.address.parse().with_context(|| format!("invalid node address {}", other.address))?;
        other.address = finds(node.0, other.node.0, listens)?.to_string();
    }
    Ok(seen)
}

/// The directory, addresses and arguments needed to start one standalone gateway.
pub struct GatewayChild {
    /// Listen address for clients.
    pub listen: SocketAddr,
    /// Listen address for health checks.
    pub http: SocketAddr,
    /// The gateway's directory. The gateway's output goes to a `.log` file next to it.
    pub dir: PathBuf,
    cores: String,
    arguments: Vec<String>,
}

/// Prepares `count` gateways and makes every node accept them. Does nothing if `count` is 0.
pub fn place_gateways(
    dir: &Path,
    nodes: &mut [ClusterChild],
    count: u16,
    ports: PortAllocation,
) -> anyhow::Result<Vec<GatewayChild>> {
    place_gateways_with(dir, nodes, count, ports, &|at| ports.reserve_node_port(at, Listener::Gateways))
}

/// Like `place_gateways`, but the caller chooses the addresses. Given a node's index, the function `takes` returns the
/// address on which that node accepts gateways.
pub fn place_gateways_with(
    dir: &Path,
    nodes: &mut [ClusterChild],
    count: u16,
    ports: PortAllocation,
    takes: &dyn Fn(u16) -> anyhow::Result<SocketAddr>,
) -> anyhow::Result<Vec<GatewayChild>> {
    if count == 0 {
        return Ok(Vec::new());
    }
    let mut cores = Vec::new();
    for (node, at) in nodes.iter_mut().zip(0..) {
        let core = takes(at)?;
        node.add_settings([("core.listen", core.to_string())]);
        cores.push(core.to_string());
    }
    let place = |at: u16| {
        let (listen, http) =
            (ports.reserve_gateway_port(at, Listener::Clients)?, ports.reserve_gateway_port(at, Listener::Http)?);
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
    /// Starts the gateway with extra arguments, without waiting. It becomes ready when a core node answers.
    pub fn spawn(&self, arguments: &[String]) -> anyhow::Result<ChildNode> {
        self.spawn_binary(None, arguments)
    }

    /// Like `spawn`, but runs another `skein` binary if one is given.
    pub fn spawn_binary(&self, binary: Option<&Path>, arguments: &[String]) -> anyhow::Result<ChildNode> {
        let roles = ["--roles", "gateway", "--core", &self.cores].map(str::to_owned);
        let arguments = [&roles[..], &self.arguments, arguments].concat();
        ChildNode::spawn_binary(binary, &self.dir, self.listen, self.http, &[], &arguments)
    }
}

/// Converts configuration keys and values into `--set` arguments.
pub fn arguments<const N: usize>(settings: [(&str, String); N]) -> Vec<String> {
    settings.into_iter().flat_map(|(key, value)| ["--set".to_owned(), format!("{key}={value}")]).collect()
}

impl ClusterChild {
    /// Prepares the addresses and data directory of node `number`, which will later join the cluster in `dir`.
    pub fn prepare_joining_node(dir: &Path, number: u16, peers: SocketAddr) -> anyhow::Result<ClusterChild> {
        let (listen, http) = (free_port(None)?, free_port(None)?);
        let (node, data_dir) = (NodeId(number.into()), dir.join(format!("node-{number}")));
        let mut child = ClusterChild { node, data_dir, listen, http, peers, arguments: shared_key_arguments(dir) };
        child.set_peer_address(peers);
        Ok(child)
    }

    /// Sets the listen address for other nodes.
    pub fn set_peer_address(&mut self, peers: SocketAddr) {
        self.peers = peers;
        self.replace_setting("cluster.listen", peers.to_string());
    }

    /// Sets the node's zone.
    pub fn set_zone(&mut self, zone: String) {
        self.replace_setting("cluster.zone", zone);
    }

    /// Makes the next start join the cluster in `dir` through `seeds`. If the cluster uses TLS, replaces this machine's
    /// certificate with one for `node`. Without TLS, `node` must be the id that the cluster will assign.
    pub fn prepare_to_join(&mut self, dir: &Path, node: NodeId, seeds: &[SocketAddr]) -> anyhow::Result<()> {
        self.node = node;
        self.replace_setting("cluster.join", seeds.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
        let out = dir.join("tls").join(self.data_dir.file_name().context("the data directory has no name")?);
        if out.exists() {
            std::fs::remove_dir_all(&out)?;
            let hosts = [self.peers.ip().to_string()];
            ClusterCa::open(&dir.join("ca"))?.issue(node, &hosts, CERTIFICATE_LIFETIME, SystemTime::now(), &out)?;
        }
        Ok(())
    }

    /// Sets a configuration key, in place of its earlier value if it has one.
    pub(crate) fn replace_setting(&mut self, key: &str, value: String) {
        let prefix = format!("{key}=");
        match self.arguments.iter_mut().find(|argument| argument.starts_with(&prefix)) {
            Some(argument) => *argument = prefix + &value,
            None => self.add_settings([(key, value)]),
        }
    }

    /// Adds configuration settings.
    fn add_settings<const N: usize>(&mut self, settings: [(&str, String); N]) {
        self.arguments.extend(arguments(settings));
    }

    /// Starts the node without waiting. It becomes ready once a majority is running.
    pub fn spawn(&self, settings: &[Setting], arguments: &[String]) -> anyhow::Result<ChildNode> {
        self.spawn_binary(None, settings, arguments)
    }

    /// Like `spawn`, but runs another `skein` binary if one is given.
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

/// Starts all nodes, and waits until they are ready.
pub fn start_all(
    binary: Option<&Path>,
    children: &[ClusterChild],
    arguments: &[String],
) -> anyhow::Result<Vec<ChildNode>> {
    let nodes = children.iter().map(|child| child.spawn_binary(binary, &[], arguments));
    let mut nodes = nodes.collect::<anyhow::Result<Vec<_>>>()?;
    nodes.iter_mut().try_for_each(ChildNode::wait_until_ready)?;
    Ok(nodes)
}

/// Shuts all nodes down concurrently. If they stopped one at a time, the last nodes would lack a quorum and could not
/// acknowledge anything.
pub fn drain_all(nodes: Vec<ChildNode>) -> anyhow::Result<()> {
    let stopping: Vec<_> = nodes.into_iter().map(|node| std::thread::spawn(move || node.drain())).collect();
    for stopped in stopping {
        stopped.join().map_err(|_| anyhow::anyhow!("the thread that stops a node panicked"))??;
    }
    Ok(())
}
