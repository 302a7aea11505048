//! A simulated cluster of sequencers. Each machine has replicas, a disk and a clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{HistoryId, LogIndex, NodeId, UserId};
use logstore::io::faulty::{FaultyDisk, Survives};
use logstore::{Journal, JournalOptions};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::clocks::WallClock;
use super::faults::FaultTarget;
use super::invariants::do_replicas_agree;
use super::members::{NodeFiles, run_member};
use super::network::{Net, SimulatedTransport};
use super::try_open_journal;
use crate::node::host::opening::ShardOpener;
use crate::node::{RemoteReplicas, Sequencer, SequencerOptions, Startup};
use crate::rpc::Replicas;
use crate::runtime::{self, Machine, Simulation};
use crate::shard::Shard;

pub(crate) use super::running::RunningNodes;

/// Time allowed for the nodes to converge after all faults are healed.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(20);

/// The size threshold for writing a segment. It is small enough that every run writes a segment. It is large enough
/// that a node that was down can still receive the entries it missed before they are purged.
pub(crate) const SEGMENT_THRESHOLD_BYTES: u64 = 40 << 10;

/// Low enough that the proposers of a node under load wait for their turns.
const ENTRIES_PER_SECOND: u32 = 50;

pub(super) fn options(node: NodeId) -> SequencerOptions {
    SequencerOptions {
        node,
        shards: 2,
        history: HistoryId(0x1234_5678_9abc),
        entry_bytes_max: 64 << 10,
        entries_in_flight: 2,
        queue_commands_max: 10_000,
        queue_bytes_max: 16 << 20,
        tail_bytes: 64 << 20,
        seal_bytes: SEGMENT_THRESHOLD_BYTES,
        seal_age: Duration::from_secs(86_400),
        unsealed_bytes_max: 1 << 40,
        seal_bytes_per_second: 1 << 30,
        keeps_sealed: false,
        merge_inputs: 16,
        drop_within: Duration::from_secs(86_400),
        has_media: false,
        row_cache_bytes: 8 << 20,
        block_cache_bytes: 8 << 20,
    }
}

/// The simulated machines and their network.
pub(crate) struct Cluster {
    pub(super) nodes: Vec<NodeId>,
    pub(crate) net: Arc<Net>,
    pub(super) machines: BTreeMap<NodeId, MachineState>,
    pub(crate) open: Arc<RunningNodes>,
    /// The only node whose disk may fail. If a second disk failed, data stored on a majority could be lost.
    unsound: Option<NodeId>,
}

/// The parts of a machine that survive a power loss.
#[derive(Clone, Default)]
pub(super) struct MachineState {
    pub(super) disk: FaultyDisk,
    clock: WallClock,
    is_rotten: bool,
    first_elections: Arc<Mutex<u32>>,
    /// The node's files beside its log. `None` in a cluster whose members never change.
    pub(super) files: Option<Arc<Mutex<NodeFiles>>>,
}

impl MachineState {
    /// A machine with an empty disk and a correct clock.
    pub(super) fn with_files(files: Option<NodeFiles>) -> MachineState {
        MachineState { files: files.map(|files| Arc::new(Mutex::new(files))), ..MachineState::default() }
    }
}

impl Cluster {
    /// Creates the machines and powers them all on.
    pub(crate) fn start(nodes: u64) -> Cluster {
        Cluster::start_with_files(nodes, |_| None)
    }

    /// Like [`Cluster::start`], with these files on each machine.
    pub(super) fn start_with_files(nodes: u64, files: impl Fn(NodeId) -> Option<NodeFiles>) -> Cluster {
        let nodes: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
        let machines = nodes.iter().map(|node| (*node, MachineState::with_files(files(*node)))).collect();
        let (net, open) = Default::default();
        let cluster = Cluster { nodes, net, machines, open, unsound: None };
        cluster.nodes.iter().for_each(|node| cluster.power_on(*node));
        cluster
    }

    /// How many of a node's starts have reported a first election.
    pub(crate) fn first_elections(&self, node: NodeId) -> u32 {
        *self.machines[&node].first_elections.lock()
    }

    /// Sets a machine's clock offset.
    pub(crate) fn set_clock(&self, node: NodeId, ahead_ms: i64) {
        self.machines[&node].clock.set_ahead(ahead_ms);
    }

    /// Makes one node's clock wrong by up to an hour in either direction. Before that, it corrects all clocks and gives
    /// the nodes time to see that their clocks agree.
    pub(crate) async fn skew_one_clock(&self, node: NodeId) {
        const HOUR_MS: i64 = 3_600_000;
        self.nodes.iter().for_each(|other| self.set_clock(*other, 0));
        Simulation::sleep(Duration::from_millis(1_500)).await;
        self.set_clock(node, (Simulation::draw() % (2 * HOUR_MS as u64)) as i64 - HOUR_MS);
    }

    /// Corrupts one byte of a file on a powered-off machine. The node may then refuse to start, or serve what is
    /// intact. At most one machine is affected, because the others must continue without it.
    pub(crate) fn corrupt_disk(&mut self, node: NodeId) -> bool {
        if self.unsound.is_some_and(|unsound| unsound != node) {
            return false;
        }
        let machine = self.machines.get_mut(&node).unwrap();
        let has_rotted = super::corruption::flip_random_bit(&machine.disk);
        machine.is_rotten |= has_rotted;
        self.unsound = self.unsound.or(has_rotted.then_some(node));
        has_rotted
    }

    /// Restarts a machine with an empty disk. Does nothing if another machine's disk has already failed.
    pub(crate) fn replace_disk(&mut self, node: NodeId) {
        if self.unsound.is_some_and(|unsound| unsound != node) {
            return;
        }
        self.unsound = Some(node);
        self.power_off(node);
        let machine = self.machines.get_mut(&node).unwrap();
        (machine.disk, machine.is_rotten) = (FaultyDisk::default(), false);
        self.power_on(node);
    }

    /// Heals all faults: reconnects the network, corrects the clocks and replaces a corrupt disk.
    pub(crate) fn heal(&mut self) {
        self.net.cut.lock().clear();
        self.nodes.clone().iter().for_each(|node| self.set_clock(*node, 0));
        if let Some(rotten) = self.unsound.filter(|node| self.machines[node].is_rotten) {
            self.replace_disk(rotten);
        }
    }

    /// Shuts a node down gracefully and powers it off.
    pub(crate) async fn stop(&mut self, node: NodeId) {
        if let Some(sequencer) = self.open.get(node) {
            let (stopped, wait) = oneshot::channel();
            let stops = async move {
                sequencer.shutdown().await;
                let _ = stopped.send(());
            };
            Simulation::spawn_on(Machine(node.0), stops);
            let _ = wait.await;
        }
        self.power_off(node);
    }

    /// Waits until all nodes have applied the same entries, delivered all cross-shard effects and written all pending
    /// segments, then checks the final invariants.
    pub(crate) async fn check_final_state(&self, claimed: &[UserId]) -> Vec<Arc<Sequencer>> {
        let Some(nodes) = runtime::within(CONVERGENCE_TIMEOUT, self.wait_for_convergence()).await else {
            panic!("the nodes did not converge; {}", self.open.describe_nodes());
        };
        self.open.check_final_state(&nodes, claimed).await;
        nodes
    }

    async fn wait_for_convergence(&self) -> Vec<Arc<Sequencer>> {
        loop {
            let nodes = self.open.all();
            let is_idle = || !nodes.iter().any(|node| node.local_replicas().iter().any(has_work));
            if nodes.len() == self.nodes.len() && do_replicas_agree(&nodes, applied_and_sealed) && is_idle() {
                return nodes;
            }
            Simulation::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// A replica's applied log index, and the number of the last seal whose segment is published.
fn applied_and_sealed(shard: &Shard) -> (LogIndex, u64) {
    (shard.applied(), shard.core.sealing().published())
}

/// Whether a shard has undelivered cross-shard effects, or a segment still to write.
fn has_work(shard: &Arc<Shard>) -> bool {
    let published = shard.core.sealing().published();
    shard.read(|state, _| !state.outbox_targets().is_empty() || published + 1 < state.generation())
}

impl FaultTarget for Cluster {
    fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    fn net(&self) -> &Net {
        &self.net
    }

    fn power_on(&self, node: NodeId) {
        let life =
            run_node(node, self.nodes.clone(), self.machines[&node].clone(), self.net.clone(), self.open.clone());
        Simulation::spawn_on(Machine(node.0), life);
    }

    fn power_off(&mut self, node: NodeId) {
        self.open.members.observe(&self.net);
        self.net.disconnect_node(node);
        let gone = self.open.unregister_node(node);
        Simulation::cut_power(Machine(node.0));
        drop(gone);
        let machine = self.machines.get_mut(&node).unwrap();
        machine.disk = machine.disk.crash(Survives::Sectors(Simulation::draw()));
    }

    fn leaders(&self) -> Vec<NodeId> {
        let open = self.open.sequencers.lock();
        let leads = |sequencer: &Arc<Sequencer>| sequencer.local_replicas().iter().any(|shard| shard.leads());
        open.iter().filter(|(_, sequencer)| leads(sequencer)).map(|(node, _)| *node).collect()
    }

    async fn transfer_leadership_to(&self, to: NodeId) {
        for shard in self.open.all().iter().flat_map(|node| node.local_replicas()).filter(|shard| shard.leads()) {
            let Some(group) = &shard.group else { continue };
            let _ = runtime::within(Duration::from_secs(1), group.raft().trigger().transfer_leader(to.0)).await;
        }
    }
}

/// Runs a node from power-on to power-off. A node exits when it has been removed, or when it cannot continue
/// because its disk is corrupt.
async fn run_node(node: NodeId, voters: Vec<NodeId>, parts: MachineState, net: Arc<Net>, open: Arc<RunningNodes>) {
    let failed = Arc::new(Notify::new());
    let lived = async {
        let journal = open_node_journal(&parts, failed.clone())?;
        let (replicas, clock) = (Replicas::with_journal(journal.clone()), Arc::new(parts.clock.clone()));
        net.connect_node(node, replicas.clone(), clock.clone());
        let transport = Some(Arc::new(SimulatedTransport::new(node, net.clone())) as Arc<_>);
        let others = RemoteReplicas { voters, transport, replicas };
        if let Some(files) = &parts.files {
            run_member(node, files, others, journal, clock, &net, &open).await;
            return Ok(());
        }
        let (startup, count) = (Startup::default(), parts.first_elections.clone());
        startup.on_first_election(Box::new(move || *count.lock() += 1));
        let opener = ShardOpener::begin(options(node), None, others, journal, clock);
        let opener = Arc::new(opener.map_err(|error| error.to_string())?.reporting_to(&startup));
        open.register_starting_node(node, &opener);
        let sequencer = opener.open().await.map_err(|error| error.to_string())?;
        sequencer.limit_entries(ENTRIES_PER_SECOND);
        open.register_node(node, Arc::new(sequencer));
        failed.notified().await;
        Err::<(), _>("a journal file cannot be written".to_string())
    };
    let ended = lived.await;
    assert!(ended.is_ok() || parts.is_rotten, "node {node} stopped although its disk is not corrupt: {ended:?}");
    if ended.is_err() {
        open.record_corruption_stop();
    }
    net.disconnect_node(node);
    drop(open.unregister_node(node));
    Simulation::cut_power(Machine(node.0));
}

/// Whether a disk has reached the write at which [`FaultyDisk::power_off_after`] cuts its power.
pub(crate) fn has_lost_power(disk: &FaultyDisk) -> bool {
    disk.handle().list("none").is_err()
}

fn open_node_journal(parts: &MachineState, failed: Arc<Notify>) -> Result<Journal, String> {
    let options = JournalOptions { file_bytes: 256 << 10, reserve_files: 1, ..JournalOptions::default() };
    let (is_rotten, disk) = (parts.is_rotten, parts.disk.clone());
    let on_fatal = move |error: &logstore::Error| {
        assert!(is_rotten || has_lost_power(&disk), "{error}");
        failed.notify_one();
    };
    try_open_journal(&parts.disk, options, Box::new(on_fatal)).map_err(|error| error.to_string())
}
