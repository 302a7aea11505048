//! The cluster under test: real child processes in a temporary directory.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Context;
use logstore::id::NodeId;
use rustix::process::Signal;

use super::disk::Disk;
use super::fault::FaultKind;
use super::gateway::Gateway;
use super::history::Replica;
use super::network::{self, LoadBalancer, Location, Network, Placement};
use super::node::Node;
use super::partition::Cut;
use crate::common::exit::Failure;
use crate::harness::disk_syncs::{self, SyncBucket};
use crate::harness::metrics_page::MetricsPage;
use crate::harness::nodes::{ClusterSpec, arguments};

/// The nodes and standalone gateways under test. Dropping the cluster kills their processes.
pub struct Cluster {
    spec: ClusterSpec,
    nodes: Vec<Node>,
    /// The nodes that the fault `grow` adds. They have no position, so no other fault targets them.
    added: Vec<Node>,
    gateways: Vec<Gateway>,
    /// The state that is needed only by runs in which nodes join and leave the cluster.
    turnover: Option<NodeReplacementResources>,
    /// The network between the nodes, or `None` for a single node.
    network: Option<Network>,
    /// The traffic that is currently blocked for each machine.
    cuts: BTreeMap<u16, Cut>,
    /// The nodes' metrics, accumulated across restarts.
    counted: MetricsPage,
    // Declared last, so that the directory is removed only after the nodes have been killed.
    dir: tempfile::TempDir,
}

/// The state needed to replace a node of the test cluster with a new node.
struct NodeReplacementResources {
    /// The spare machine: the one on which the next node will join, or on which a departing node still runs.
    spare: Node,
    /// Gives each node position (`n1`, `n2`, ...) a client address that stays the same when the node is replaced.
    load_balancer: LoadBalancer,
    /// The id of the node that joined last.
    last_id: NodeId,
}

/// Options for starting the cluster under test.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The nodes, shards, replicas and format level of the cluster.
    pub spec: ClusterSpec,
    /// Number of standalone gateways.
    pub gateways: u16,
    /// The binary to start every process from, or `None` for the current executable.
    pub binary: Option<PathBuf>,
    /// Extra command-line arguments for every node and gateway.
    pub arguments: Vec<String>,
    /// The kinds of fault that will be injected. For some of them, the cluster must be set up with disk images or a
    /// spare machine.
    pub faults: Vec<FaultKind>,
    /// How the nodes are connected. `None` selects network namespaces if available, and otherwise a proxy.
    pub network: Option<network::Kind>,
}

impl ClusterOptions {
    fn any_fault_kind_matches(&self, test: fn(FaultKind) -> bool) -> bool {
        self.faults.iter().copied().any(test)
    }

    /// Returns the extra command-line arguments for every node.
    fn node_arguments(&self) -> Vec<String> {
        let scrubs = self.faults.contains(&FaultKind::CorruptSegment);
        let scrubbing = scrubs.then(|| arguments([("sequencer.scrub_interval", "2s".to_owned())]));
        [self.arguments.clone(), scrubbing.unwrap_or_default()].concat()
    }

    /// Creates the test network for `machines` node machines and the gateways. Returns `None` for a single node, which
    /// needs no network.
    fn create_network(&self, machines: u16) -> Result<Option<Network>, Failure> {
        let network = (machines > 1).then(|| Network::create(self.network, machines + self.gateways)).transpose()?;
        // A node that joins or moves tells its peers its own address, so their connections to it bypass the proxy.
        let bypasses_proxy = matches!(network, Some(Network::Proxy(_))) && machines > self.spec.nodes;
        if bypasses_proxy && self.faults.contains(&FaultKind::Partition) {
            return Err(Failure::Usage("partitions during membership changes need --network namespaces".to_owned()));
        }
        Ok(network)
    }
}

impl Cluster {
    /// Starts all processes and waits until they are ready.
    pub fn start(wanted: &ClusterOptions) -> Result<Cluster, Failure> {
        let private = std::os::unix::fs::PermissionsExt::from_mode(logstore::io::private::DIR_MODE);
        let dir = tempfile::Builder::new().prefix("skein-torture-").permissions(private).tempdir()?;
        let disk_of = |number: u16| Disk::create(&dir.path().join(format!("node-{number}")));
        let has_spare = wanted.any_fault_kind_matches(FaultKind::changes_nodes);
        let to_add = if wanted.faults.contains(&FaultKind::Grow) { wanted.spec.nodes } else { 0 };
        let machines = wanted.spec.nodes + to_add + u16::from(has_spare);
        let with_disks = (1..=machines).filter(|_| wanted.any_fault_kind_matches(FaultKind::needs_disk_images));
        let disks = with_disks.map(disk_of).collect::<anyhow::Result<Vec<_>>>()?;
        let network = wanted.create_network(machines)?;
        let spec = wanted.spec;
        let Placement { nodes, gateways } = match &network {
            None => Placement::single_node(dir.path(), spec.shards, wanted.gateways)?,
            Some(network) => network.prepare_processes(dir.path(), spec, machines, wanted.gateways)?,
        };
        let mut nodes: Vec<Node> =
            nodes.into_iter().map(|node| Node::new(node, wanted.binary.clone(), &wanted.node_arguments())).collect();
        nodes.iter_mut().zip(disks).for_each(|(node, disk)| node.disk = Some(disk));
        let turnover =
            nodes.pop_if(|_| has_spare).map(|spare| NodeReplacementResources::new(spare, &nodes)).transpose()?;
        let added = nodes.split_off(spec.nodes.into());
        let gateways = gateways
            .into_iter()
            .map(|gateway| Gateway::new(gateway, wanted.binary.clone(), &wanted.arguments))
            .collect();
        let mut cluster = Cluster {
            spec,
            nodes,
            added,
            gateways,
            turnover,
            network,
            cuts: BTreeMap::new(),
            counted: MetricsPage::default(),
            dir,
        };
        cluster.nodes.iter_mut().try_for_each(Node::spawn)?;
        cluster.nodes.iter_mut().try_for_each(Node::wait_until_ready)?;
        cluster.gateways.iter_mut().try_for_each(Gateway::start)?;
        Ok(cluster)
    }

    /// Returns the client address of each node position (`n1`, `n2`, ...), in order. A position keeps its address when
    /// its node is replaced.
    pub fn listen(&self) -> Vec<SocketAddr> {
        match &self.turnover {
            Some(turnover) => turnover.load_balancer.addresses(),
            None => self.nodes.iter().map(Node::listen).collect(),
        }
    }

    /// Returns all client addresses: the nodes', then the standalone gateways'.
    pub fn all_client_addresses(&self) -> Vec<SocketAddr> {
        self.listen().into_iter().chain(self.gateways.iter().map(Gateway::listen)).collect()
    }

    /// Returns the HTTP port of each node position and standalone gateway.
    pub fn http_ports(&self) -> Vec<(Location, SocketAddr)> {
        self.nodes.iter().map(Node::http).chain(self.gateways.iter().map(Gateway::http)).collect()
    }

    /// Whether any node runs another binary than the current executable.
    pub fn has_other_binary(&self) -> bool {
        self.nodes.iter().any(|node| node.binary.is_some())
    }

    /// Returns a location in each network in which a node may run.
    pub fn networks(&self) -> Vec<Location> {
        let nodes = self.nodes.iter().chain(&self.added).chain(self.turnover.iter().map(|turnover| &turnover.spare));
        let count = if matches!(self.network, Some(Network::Namespaces(_))) { usize::MAX } else { 1 };
        nodes.take(count).map(|node| node.http().0).collect()
    }

    /// Returns the data directory that holds the keys shared by all nodes.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    /// Returns the shards that `replica` leads. A single node and `Replica::ALL` lead every shard; a gateway leads
    /// none.
    pub fn led_by(&self, replica: Replica) -> Vec<u16> {
        match (usize::from(replica.0), self.nodes.len()) {
            (0, _) | (1, 1) => (0..self.spec.shards).collect(),
            (number, _) => self.nodes.get(number - 1).and_then(|node| node.led_shards().ok()).unwrap_or_default(),
        }
    }

    /// Returns the positions of all nodes in the same zone as `node`, including its own, in ascending order.
    pub fn zone_mates(&self, node: Replica) -> Vec<Replica> {
        let zone = self.spec.zone_of(node.0.into());
        (1..=self.spec.nodes).filter(|other| self.spec.zone_of(u64::from(*other)) == zone).map(Replica).collect()
    }

    /// Scrapes every node's metrics and adds them to the totals. Call this before a fault, because a restart resets a
    /// node's metrics.
    pub fn scrape_metrics(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.scrape_metrics(&mut self.counted));
    }

    /// Returns the histogram of journal fsync durations on all nodes, as of the last metrics scrape.
    pub fn syncs(&self) -> Vec<SyncBucket> {
        disk_syncs::of_journals(&MetricsPage::default(), &self.counted)
    }

    /// Makes a node's disk report successful syncs without performing them.
    pub fn fake_syncs(&mut self, replica: Replica) -> anyhow::Result<()> {
        self.ensure_all_running()?;
        self.node(replica)?.fake_syncs()
    }

    /// Injects a fault and returns the time at which it took effect.
    pub fn inject_fault(&mut self, replica: Replica, kind: FaultKind) -> anyhow::Result<Instant> {
        self.ensure_all_running()?;
        match kind {
            FaultKind::Kill | FaultKind::Power | FaultKind::SyncLies => self.node(replica)?.kill(),
            FaultKind::KillAll | FaultKind::PowerAll => self.kill_all_nodes(),
            FaultKind::KillGateway => self.gateway(replica)?.kill(),
            FaultKind::SyncFails => self.node(replica)?.fail_to_sync()?,
            FaultKind::Pause => self.node(replica)?.pause()?,
            FaultKind::PauseGateway => self.gateway(replica)?.pause()?,
            FaultKind::HungDisk => self.node(replica)?.hang_syncs()?,
            FaultKind::NoFiles => self.node(replica)?.allow_open_files(false)?,
            // Nothing to do here: the blocked links change during a partition, so the caller sets them with
            // `set_partition`.
            FaultKind::Partition => {}
            _ => anyhow::bail!(
                "the fault {} has several steps, so it cannot be injected or healed in one call",
                kind.name()
            ),
        }
        let holds = Instant::now();
        // The fault took effect when the process was killed, because it answers no requests from then on. The start
        // time is therefore taken before the slower step of cutting power to its disk.
        match kind {
            FaultKind::Power => self.node(replica)?.cut_power()?,
            FaultKind::PowerAll => self.nodes.iter_mut().try_for_each(Node::cut_power)?,
            FaultKind::SyncLies => self.node(replica)?.end_faked_syncs()?,
            _ => {}
        }
        Ok(holds)
    }

    /// Blocks the network traffic of a node that `cut` selects. This replaces any earlier partition of that node.
    pub fn set_partition(&mut self, replica: Replica, cut: Cut) -> anyhow::Result<()> {
        let (machine, machines) =
            (self.node(replica)?.machine(), self.nodes.len() + self.added.len() + self.turnover.iter().len());
        self.cuts.insert(machine, cut);
        let links = self.cuts.iter().flat_map(|(machine, cut)| cut.links(*machine, machines as u16)).collect();
        self.network.as_ref().context("a single node has no network to partition")?.cut(links)
    }

    /// Ends an injected fault, and waits until the affected node is ready.
    pub fn heal(&mut self, replica: Replica, kind: FaultKind) -> anyhow::Result<()> {
        match kind {
            FaultKind::Kill | FaultKind::Power | FaultKind::SyncFails => {
                let node = self.node(replica)?;
                node.start_again(kind)?;
                node.wait_until_ready()
            }
            FaultKind::KillGateway => self.gateway(replica)?.start(),
            FaultKind::SyncLies => self.node(replica)?.start_after_faked_syncs(),
            FaultKind::KillAll | FaultKind::PowerAll => {
                self.nodes.iter_mut().try_for_each(|node| node.start_again(kind))?;
                self.nodes.iter_mut().try_for_each(Node::wait_until_ready)
            }
            FaultKind::Pause => self.node(replica)?.resume(),
            FaultKind::PauseGateway => self.gateway(replica)?.resume(),
            FaultKind::HungDisk => self.node(replica)?.detach_strace(),
            FaultKind::NoFiles => self.node(replica)?.allow_open_files(true),
            FaultKind::Partition => self.set_partition(replica, Cut::Nothing),
            _ => anyhow::bail!(
                "the fault {} has several steps, so it cannot be injected or healed in one call",
                kind.name()
            ),
        }
    }

    /// Starts a node or gateway that was killed, without waiting for it. Returns its network location and HTTP address.
    pub fn spawn(&mut self, replica: Replica) -> anyhow::Result<(Location, SocketAddr)> {
        if usize::from(replica.0) > self.nodes.len() {
            let gateway = self.gateway(replica)?;
            return gateway.spawn().map(|()| gateway.http());
        }
        let node = self.node(replica)?;
        node.spawn().map(|()| node.http())
    }

    /// Stops a node or gateway with SIGTERM; returns when it has ended.
    pub fn drain(&mut self, replica: Replica) -> anyhow::Result<()> {
        if usize::from(replica.0) > self.nodes.len() {
            self.gateway(replica)?.drain()
        } else {
            self.node(replica)?.drain()
        }
    }

    /// Sets the binary that a node or gateway runs the next time it starts. `None` selects the current executable.
    pub fn set_binary(&mut self, replica: Replica, binary: Option<PathBuf>) -> anyhow::Result<()> {
        if usize::from(replica.0) > self.nodes.len() {
            self.gateway(replica)?.binary = binary;
        } else {
            self.node(replica)?.binary = binary;
        }
        Ok(())
    }

    /// Fails if a process exited without being killed.
    pub fn ensure_all_running(&mut self) -> anyhow::Result<()> {
        let first_gateway = self.nodes.len() + 1;
        let mut nodes = self.nodes.iter_mut().zip(1..);
        nodes.try_for_each(|(node, number)| node.ensure_running().with_context(|| format!("node {number}")))?;
        self.added.iter_mut().try_for_each(|node| node.ensure_running().context("an added node"))?;
        let mut gateways = self.gateways.iter_mut().zip(first_gateway..);
        gateways.try_for_each(|(gateway, number)| gateway.ensure_running().with_context(|| format!("gateway {number}")))
    }

    /// Kills all nodes at the same time.
    pub fn kill_all_nodes(&mut self) {
        // Send SIGKILL to all nodes first. Waiting for each to exit in turn would give the others time to write
        // acknowledged entries to disk.
        self.nodes.iter().for_each(|node| drop(node.signal(Signal::KILL)));
        self.nodes.iter_mut().chain(&mut self.added).for_each(Node::kill);
    }

    /// Copies the logs of all nodes and gateways into `to`. The nodes that ran on one machine share a log.
    pub fn copy_logs(&self, to: &Path) -> std::io::Result<()> {
        logstore::io::private::create_dir_all(to)?;
        for entry in std::fs::read_dir(self.dir.path())? {
            let entry = entry?;
            if entry.path().extension() == Some("log".as_ref()) {
                std::fs::copy(entry.path(), to.join(entry.file_name()))?;
            }
        }
        Ok(())
    }

    /// Starts a new node on the spare machine, to replace the node at position `replica` in the test cluster. The
    /// replaced node keeps running, and its machine becomes the spare one.
    pub fn start_successor(&mut self, replica: Replica) -> anyhow::Result<()> {
        let turnover =
            self.turnover.as_mut().context("this torture run has no spare machine for membership changes")?;
        let position = self.nodes.get_mut(usize::from(replica.0) - 1).context("there is no such node")?;
        std::mem::swap(position, &mut turnover.spare);
        if self.spec.replicas.is_some() {
            position.set_zone(self.spec.zone_of(replica.0.into()));
        }
        turnover.last_id.0 += 1;
        let id = turnover.last_id;
        self.start_joining(replica, id)
    }

    /// Starts a node with an empty data directory at position `replica` in the test cluster. It joins through the other
    /// nodes, with the id `id`.
    pub fn start_joining(&mut self, replica: Replica, id: NodeId) -> anyhow::Result<()> {
        let others = self.nodes.iter().zip(1..).filter(|(_, position)| *position != replica.0);
        let (seeds, dir): (Vec<_>, _) = (others.map(|(node, _)| node.peer_address()).collect(), self.data_dir());
        self.node(replica)?.start_joining(&dir, id, &seeds)
    }

    /// Points the load balancer's port for `replica` at the node that now fills that position in the test cluster.
    /// Affects only new client connections.
    pub fn redirect_clients(&mut self, replica: Replica) -> anyhow::Result<()> {
        let listen = self.node(replica)?.listen();
        self.replacement_resources()?.load_balancer.redirect(usize::from(replica.0) - 1, listen);
        Ok(())
    }

    /// Returns the nodes and shards with which the cluster was founded.
    pub fn spec(&self) -> ClusterSpec {
        self.spec
    }

    /// Starts one of the nodes that the fault `grow` adds, without waiting for it.
    pub fn start_added_node(&mut self, index: u16) -> anyhow::Result<()> {
        let (spec, dir) = (self.spec, self.data_dir());
        let seeds: Vec<_> = self.nodes.iter().map(Node::peer_address).collect();
        let node = self.added_node(index)?;
        if spec.replicas.is_some() {
            node.set_zone(spec.zone_of(node.id().0));
        }
        node.start_joining(&dir, node.id(), &seeds)
    }

    /// Returns one of the nodes that the fault `grow` adds.
    pub fn added_node(&mut self, index: u16) -> anyhow::Result<&mut Node> {
        self.added.get_mut(usize::from(index)).context("this torture run has no machines to grow onto")
    }

    /// Returns the client addresses of the nodes that the fault `grow` has added.
    pub fn added_addresses(&self) -> Vec<SocketAddr> {
        self.added.iter().filter(|node| node.is_started()).map(Node::listen).collect()
    }

    /// Returns the node on the spare machine.
    pub fn spare(&mut self) -> anyhow::Result<&mut Node> {
        Ok(&mut self.replacement_resources()?.spare)
    }

    fn replacement_resources(&mut self) -> anyhow::Result<&mut NodeReplacementResources> {
        self.turnover.as_mut().context("this torture run has no spare machine for membership changes")
    }

    /// Returns the node that currently fills the position `replica` in the test cluster.
    pub fn node(&mut self, replica: Replica) -> anyhow::Result<&mut Node> {
        let at = usize::from(replica.0).checked_sub(1);
        at.and_then(|at| self.nodes.get_mut(at)).with_context(|| format!("there is no node {}", replica.0))
    }

    /// Returns the gateway with this process number. Gateways are numbered after the nodes.
    fn gateway(&mut self, replica: Replica) -> anyhow::Result<&mut Gateway> {
        let at = usize::from(replica.0).checked_sub(self.nodes.len() + 1);
        at.and_then(|at| self.gateways.get_mut(at)).with_context(|| format!("there is no gateway {}", replica.0))
    }
}

impl NodeReplacementResources {
    fn new(spare: Node, founders: &[Node]) -> std::io::Result<NodeReplacementResources> {
        let load_balancer = LoadBalancer::new(founders.iter().map(Node::listen))?;
        Ok(NodeReplacementResources { spare, load_balancer, last_id: NodeId(founders.len() as u64) })
    }
}
