//! Simulated nodes that join and leave a cluster. This module does what a server does around its sequencer: it keeps the
//! node's key and peer list, joins when it has no replicas, and exits when it has been removed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{NodeId, ReplicaId, ShardId};
use logstore::io::faulty::FaultyDisk;
use logstore::{Journal, Manifest};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::cluster::{Cluster, MachineState, RunningNodes, options};
use super::faults::FaultTarget;
use super::invariants::MembershipChecker;
use super::network::Net;
use super::placement::Layout;
use crate::cluster::ClusterMap;
use crate::node::host::member::{local_replica_id, open_replicas};
use crate::node::host::membership::{MemberIdentity, Membership};
use crate::node::host::opening::ShardOpener;
use crate::node::{RemoteReplicas, SequencerOptions};
use crate::rpc::{JoinCall, PeerDirectory};
use crate::runtime::{self, Machine, Simulation};
use crate::shard::Shard;
use crate::{Clock, ClusterNode, Error, JoinError, JoinRequest, Level, NodeLevel, PeerList};

/// The shards of a cluster with the default [`Layout`], the meta shard included.
pub(crate) const ALL_SHARDS: [ShardId; 3] = [ShardId(0), ShardId(1), ShardId::META];
/// How often a node asks a peer for its peer list, and repeats a request to join.
const PEER_CALL_INTERVAL: Duration = Duration::from_millis(500);

/// The files of a data directory beside the log. Every write to them is atomic and durable.
pub(super) struct NodeFiles {
    key: u128,
    /// The key that the node had before it lost its replicas.
    former_key: Option<u128>,
    /// `None` until the node has been admitted with its current key.
    peers: Option<PeerList>,
    /// The nodes in `cluster.toml`: the founders, or the nodes at the time of this node's first join. They never change.
    first_nodes: Vec<NodeId>,
    is_removed: bool,
}

/// The nodes that are running or starting, and the checks of their memberships.
#[derive(Default)]
pub(super) struct Members {
    running: Mutex<BTreeMap<NodeId, (Arc<Membership>, PeerDirectory)>>,
    checker: Mutex<MembershipChecker>,
    /// Set before any node runs.
    pub(super) layout: Mutex<Layout>,
}

impl NodeFiles {
    fn of_founder(node: NodeId, founders: u64) -> NodeFiles {
        let founder = |node: NodeId| ClusterNode { node, address: address_of(node), key: u128::from(node.0) };
        let peers = PeerList::new(0, (1..=founders).map(NodeId).map(founder).collect(), Vec::new());
        NodeFiles { key: founder(node).key, peers: Some(peers), ..NodeFiles::empty() }
    }

    fn empty() -> NodeFiles {
        NodeFiles {
            key: u128::from(Simulation::draw()) << 64,
            former_key: None,
            peers: None,
            first_nodes: Vec::new(),
            is_removed: false,
        }
    }
}

impl Cluster {
    /// Founds a cluster whose members can change, once its format level has been raised.
    pub(crate) fn found(nodes: u64) -> Cluster {
        let cluster = Cluster::start_with_files(nodes, |node| Some(NodeFiles::of_founder(node, nodes)));
        cluster.nodes.iter().for_each(|node| {
            cluster.open.members.checker.lock().observe_creation(ReplicaId::new(*node, 0));
        });
        cluster
    }

    /// Starts a machine with an empty data directory and the certificate of `node`. It asks to join the cluster.
    pub(crate) fn start_empty_machine(&mut self, node: NodeId) {
        self.machines.insert(node, MachineState::with_files(Some(NodeFiles::empty())));
        self.nodes.push(node);
        self.power_on(node);
    }

    /// Takes a machine away for good.
    pub(crate) fn discard_machine(&mut self, node: NodeId) {
        self.power_off(node);
        self.nodes.retain(|other| *other != node);
    }

    /// Restarts a node without its journal and segments. It keeps its other files.
    pub(crate) fn wipe_journal(&mut self, node: NodeId) {
        self.power_off(node);
        self.open.members.checker.lock().observe_lost_journal(node);
        self.machines.get_mut(&node).unwrap().disk = FaultyDisk::default();
        self.power_on(node);
    }

    /// Restarts one of `founders` nodes with the data directory that it had before its first start.
    pub(crate) fn reset_founder(&mut self, node: NodeId, founders: u64) {
        self.power_off(node);
        self.open.members.checker.lock().observe_lost_journal(node);
        self.machines.insert(node, MachineState::with_files(Some(NodeFiles::of_founder(node, founders))));
        self.power_on(node);
    }

    /// The data shards, followed by the meta shard.
    pub(crate) fn all_shards(&self) -> Vec<ShardId> {
        self.open.members.all_shards()
    }

    /// Whether a node has learned of its removal, and has deleted its replicas.
    pub(crate) fn has_left(&self, node: NodeId) -> bool {
        self.machines[&node].files.as_ref().is_some_and(|files| files.lock().is_removed)
    }

    /// A machine's disk.
    pub(crate) fn disk(&self, node: NodeId) -> &FaultyDisk {
        &self.machines[&node].disk
    }

    /// Whether a node's disk has a segment of `shard`.
    pub(crate) fn has_segments(&self, node: NodeId, shard: ShardId) -> bool {
        let manifest = Manifest::load(&*self.disk(node).handle(), shard).unwrap();
        manifest.is_some_and(|manifest| !manifest.segments().is_empty())
    }

    /// The newest map that a running node has.
    pub(crate) fn newest_map(&self) -> Option<Arc<ClusterMap>> {
        let running = self.open.members.running.lock();
        let maps = running.values().filter_map(|(membership, _)| membership.last_applied_cluster_map());
        maps.max_by_key(|map| (map.version(), plan_revisions(map), std::cmp::Reverse(map.moves_in_progress())))
    }

    /// Checks the memberships of the running replicas. Returns a number that rises whenever a shard commits a new one.
    pub(crate) fn observe_memberships(&self) -> u64 {
        self.open.members.observe(&self.net);
        self.open.members.checker.lock().committed_changes()
    }
}

impl Members {
    pub(super) fn observe(&self, net: &Net) {
        if self.running.lock().is_empty() {
            return;
        }
        for map in self.running.lock().values().filter_map(|(membership, _)| membership.last_applied_cluster_map()) {
            self.checker.lock().observe_splits(&map);
        }
        let (shards, mut checker) = (self.all_shards(), self.checker.lock());
        shards.into_iter().for_each(|shard| checker.observe_shard(shard, &net.groups(shard)));
        for (node, (membership, _)) in self.running.lock().iter() {
            let journal = membership.hosted_replicas().journal();
            for shard in journal.deleted_shards() {
                checker.observe_tombstone(shard, ReplicaId::new(*node, journal.tombstone(shard).unwrap()));
            }
        }
    }

    /// The running replicas of data shards, on nodes that are starting too.
    pub(super) fn running_replicas(&self) -> Vec<(NodeId, Arc<Shard>)> {
        let mut all = Vec::new();
        for (node, (membership, _)) in self.running.lock().iter() {
            all.extend(membership.hosted_replicas().running().into_iter().map(|shard| (*node, shard)));
        }
        all
    }

    fn all_shards(&self) -> Vec<ShardId> {
        (0..self.layout.lock().shards)
            .map(ShardId)
            .chain(self.checker.lock().children())
            .chain([ShardId::META])
            .collect()
    }

    pub(super) fn unregister(&self, node: NodeId) {
        let gone = self.running.lock().remove(&node);
        drop(gone);
    }

    /// A random node that `from` can talk to.
    fn any_peer(&self, from: NodeId, net: &Net) -> Option<(Arc<Membership>, PeerDirectory)> {
        let (running, cut) = (self.running.lock(), net.cut.lock());
        let is_reachable = |to: NodeId| to != from && !cut.contains(&(from, to)) && !cut.contains(&(to, from));
        let peers: Vec<_> = running.iter().filter(|(node, _)| is_reachable(**node)).map(|(_, peer)| peer).collect();
        peers.get(Simulation::draw() as usize % peers.len().max(1)).map(|peer| (*peer).clone())
    }
}

/// The number of changes that the shards' plans have had. Not all of them raise the map's version.
pub(super) fn plan_revisions(map: &ClusterMap) -> u64 {
    map.placement.plans.iter().map(|plan| plan.revision).sum()
}

/// Runs a node until it has been removed from the cluster.
pub(super) async fn run_member(
    node: NodeId,
    files: &Arc<Mutex<NodeFiles>>,
    mut others: RemoteReplicas,
    journal: Journal,
    clock: Arc<dyn Clock>,
    net: &Arc<Net>,
    open: &Arc<RunningNodes>,
) {
    if files.lock().is_removed {
        return;
    }
    // A node does not answer its peers while it asks to join.
    net.disconnect_node(node);
    let identity = establish_identity(node, files, &journal, net, open).await;
    net.connect_node(node, others.replicas.clone(), clock.clone());
    let peers = identity.peers.clone();
    others.voters = {
        let mut files = files.lock();
        if files.first_nodes.is_empty() {
            files.first_nodes = peers.current().nodes.iter().map(|peer| peer.node).collect();
        }
        files.first_nodes.clone()
    };
    let options = SequencerOptions { shards: open.members.layout.lock().shards, ..options(node) };
    let opener = ShardOpener::begin(options, None, others, journal, clock).unwrap();
    let membership = Membership::new(identity, &opener);
    open.members.running.lock().insert(node, (membership.clone(), peers.clone()));
    runtime::spawn(fetch_peer_lists(node, peers, net.clone(), open.clone()));
    match open_replicas(opener, membership).await.map(Arc::new) {
        Ok(sequencer) => {
            open.register_node(node, sequencer.clone());
            sequencer.until_removed().await;
        }
        Err(Error::Removed { .. }) => {}
        Err(error) => panic!("node {node} cannot start: {error}"),
    }
    open.members.observe(net);
    open.members.checker.lock().observe_deletion(node);
    files.lock().is_removed = true;
    net.removed.lock().insert(node);
}

/// Finds the id of the node's replicas, and joins the cluster if it has none.
async fn establish_identity(
    node: NodeId,
    files: &Arc<Mutex<NodeFiles>>,
    journal: &Journal,
    net: &Net,
    open: &RunningNodes,
) -> MemberIdentity {
    let stored = files.lock().peers.clone();
    if stored.as_ref().is_some_and(|stored| local_replica_id(journal, node, None, stored).is_err()) {
        let mut files = files.lock();
        *files =
            NodeFiles { former_key: Some(files.key), first_nodes: files.first_nodes.clone(), ..NodeFiles::empty() };
    }
    let must_join = files.lock().peers.is_none();
    let joined = if must_join { Some(join(node, files, net, open).await) } else { None };
    let stored = files.lock().peers.clone().unwrap();
    let replica = local_replica_id(journal, node, joined, &stored).unwrap();
    if joined.is_some() {
        open.members.checker.lock().observe_creation(replica);
    }
    let files = files.clone();
    let store = move |list: &PeerList| {
        files.lock().peers = Some(list.clone());
        Ok(())
    };
    let peers = PeerDirectory::new(stored, Box::new(store));
    let (cluster, level) = (options(node).history, NodeLevel::new(Level::NEWEST, |_| Ok(())));
    let layout = open.members.layout.lock().clone();
    MemberIdentity {
        cluster,
        replica,
        level,
        peers,
        new_address: None,
        common: String::new(),
        zone: layout.zone_of(node),
        founding: layout.founding.filter(|founding| founding.has(node)),
        rebuild_after: layout.rebuild_after,
    }
}

/// Asks to join until a node admits this one. Returns the generation of its replicas.
async fn join(node: NodeId, files: &Mutex<NodeFiles>, net: &Net, open: &RunningNodes) -> u32 {
    loop {
        Simulation::sleep(PEER_CALL_INTERVAL).await;
        let Some((peer, _)) = open.members.any_peer(node, net) else { continue };
        let (key, former_key) = {
            let files = files.lock();
            (files.key, files.former_key)
        };
        let request = JoinRequest { key, address: address_of(node), common: String::new() };
        let call = JoinCall { request, certified: Some(node), former_key };
        match call_on(peer.replica().node(), async move { peer.admit(call).await }).await {
            Some(Ok(admission)) => {
                files.lock().peers = Some(admission.peers);
                return admission.generation;
            }
            Some(Err(JoinError::Refused(why))) => panic!("node {node} may not join: {why}"),
            Some(Err(JoinError::Unreachable(_))) | None => {}
        }
    }
}

/// Adopts the newer peer lists of other nodes, as the RPC layer does.
async fn fetch_peer_lists(node: NodeId, own: PeerDirectory, net: Arc<Net>, open: Arc<RunningNodes>) {
    loop {
        if let Some((_, theirs)) = open.members.any_peer(node, &net) {
            own.adopt(PeerList::clone(&theirs.current())).await;
        }
        Simulation::sleep(PEER_CALL_INTERVAL).await;
    }
}

/// Runs `work` on a node's machine. `None` if that machine loses power first.
pub(crate) async fn call_on<T: Send + 'static>(
    node: NodeId,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let (done, result) = oneshot::channel();
    Simulation::spawn_on(Machine(node.0), async move { drop(done.send(work.await)) });
    result.await.ok()
}

fn address_of(node: NodeId) -> String {
    format!("node-{node}:7400")
}
