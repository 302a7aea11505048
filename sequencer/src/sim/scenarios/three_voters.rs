//! Simulates a three-voter group under message delays, partitions and power loss, then heals every fault. Checks that
//! all logs have the same order and hold every acknowledged entry at its index.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{LogIndex, NodeId, ShardId, TimeMs};
use logstore::io::faulty::{FaultyDisk, Survives};
use logstore::{Entry, Journal, JournalOptions};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::raft::clock::ClusterClock;
use crate::raft::group::{Group, leader_id_for_term};
use crate::raft::network::Peers;
use crate::raft::ticker::Ticker;
use crate::raft::types::{OnComplete, Payload, WriteResult, log_index_from_raft};
use crate::rpc::Replicas;
use crate::runtime::{self, Machine, Simulation};
use crate::shard::core::ShardCore;
use crate::sim::faults::{FaultTarget, inject_random_fault};
use crate::sim::network::{Net, SimulatedTransport};
use crate::sim::{PrintSeedOnPanic, START_TIME_MS, SimulatedClock, open_journal, seeds};
use crate::store::NothingSealed;
use crate::{BatchBuilder, Command};

const SHARD: ShardId = ShardId(0);
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// Duration of the phase with faults and load.
const FAULT_PHASE: Duration = Duration::from_secs(12);
/// Time allowed for recovery after all faults are healed.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The components of a powered-on node.
#[derive(Clone)]
struct RunningNode {
    group: Group,
    journal: Journal,
}

/// The powered-on nodes, by id.
type RunningNodes = Arc<Mutex<BTreeMap<NodeId, RunningNode>>>;

/// Runs a node from power-on to power-off.
async fn run_node(node: NodeId, disk: FaultyDisk, net: Arc<Net>, running: RunningNodes) {
    let options = JournalOptions { file_bytes: 256 << 10, reserve_files: 1, ..JournalOptions::default() };
    let journal = open_journal(&disk, options);
    let core = Arc::new(ShardCore::new(SHARD, Arc::new(NothingSealed), 1 << 20, 1 << 20));
    let ticker = Ticker::start(ClusterClock::new(Arc::new(SimulatedClock))).unwrap();
    let peers = Peers::with_transport(SHARD, Arc::new(SimulatedTransport::new(node, net.clone())));
    let group = Group::start(node.into(), journal.clone(), core, None, peers).await.unwrap();
    ticker.watch(node, group.clone());
    let replicas = Replicas::default();
    replicas.register_group(group.clone());
    net.connect_node(node, replicas, Arc::new(SimulatedClock));
    running.lock().insert(node, RunningNode { group: group.clone(), journal });
    group.initialize(&NODES).await.unwrap();
    std::future::pending::<()>().await;
}

/// A payload that is unique to proposal `number`.
fn payload(number: u64) -> Payload {
    let mut builder = BatchBuilder::new();
    builder.add(&Command::Probe);
    Payload(builder.finish(TimeMs(START_TIME_MS + number)))
}

#[derive(Default)]
struct ObservedAcksAndLeaders {
    proposed: u64,
    /// Acknowledged payloads, with their indexes.
    acked: Vec<(LogIndex, Payload)>,
    /// The leader of each term.
    leaders: BTreeMap<u64, NodeId>,
}

struct Scenario {
    net: Arc<Net>,
    running: RunningNodes,
    disks: BTreeMap<NodeId, FaultyDisk>,
    told: Arc<Mutex<ObservedAcksAndLeaders>>,
}

impl Scenario {
    fn start() -> Scenario {
        let disks = NODES.into_iter().map(|node| (node, FaultyDisk::new())).collect();
        let story = Scenario { net: Arc::default(), running: Arc::default(), disks, told: Arc::default() };
        NODES.into_iter().for_each(|node| story.power_on(node));
        story
    }

    /// Proposes to every node that believes it is the leader.
    fn propose(&self) {
        let running = self.running.lock().clone();
        for (node, RunningNode { group, .. }) in running {
            let Some(term) = group.current_term_if_leader() else { continue };
            let first = *self.told.lock().leaders.entry(term).or_insert(node);
            assert_eq!(first, node, "two nodes are leader in term {term}");
            let number = {
                let mut told = self.told.lock();
                told.proposed += 1;
                told.proposed
            };
            runtime::spawn(write(group, term, payload(number), self.told.clone()));
        }
    }

    async fn pass_time(&self, time: Duration) {
        let until = Simulation::elapsed() + time;
        while Simulation::elapsed() < until {
            self.propose();
            Simulation::sleep(Duration::from_micros(Simulation::draw() % 40_000)).await;
        }
    }

    /// The entries in each node's log.
    fn logs(&self) -> BTreeMap<NodeId, Vec<Entry>> {
        let running = self.running.lock().clone();
        let log = |RunningNode { journal, .. }: RunningNode| {
            let (mut entries, mut next, end) = (Vec::new(), LogIndex(1), journal.last_index(SHARD).next());
            while next < end {
                entries.extend(journal.read(SHARD, next..end, 1 << 20).unwrap());
                next = entries.last().map_or(end, |last: &Entry| last.id.index.next());
            }
            entries
        };
        running.into_iter().map(|(node, running)| (node, log(running))).collect()
    }
}

impl FaultTarget for Scenario {
    fn nodes(&self) -> &[NodeId] {
        &NODES
    }

    fn net(&self) -> &Net {
        &self.net
    }

    fn power_on(&self, node: NodeId) {
        let life = run_node(node, self.disks[&node].clone(), self.net.clone(), self.running.clone());
        Simulation::spawn_on(Machine(node.0), life);
    }

    fn power_off(&mut self, node: NodeId) {
        self.net.disconnect_node(node);
        self.running.lock().remove(&node);
        Simulation::cut_power(Machine(node.0));
        let disk = self.disks.get_mut(&node).unwrap();
        *disk = disk.crash(Survives::Sectors(Simulation::draw()));
    }

    fn leaders(&self) -> Vec<NodeId> {
        let running = self.running.lock();
        let leads = running.iter().filter(|(_, running)| running.group.current_term_if_leader().is_some());
        leads.map(|(node, _)| *node).collect()
    }

    async fn transfer_leadership_to(&self, to: NodeId) {
        let running = self.running.lock().clone();
        for RunningNode { group, .. } in
            running.into_values().filter(|running| running.group.current_term_if_leader().is_some())
        {
            let _ = runtime::within(Duration::from_secs(1), group.raft().trigger().transfer_leader(to.0)).await;
        }
    }
}

async fn write(group: Group, term: u64, payload: Payload, told: Arc<Mutex<ObservedAcksAndLeaders>>) {
    let (done, wait) = oneshot::channel();
    let responder = OnComplete::new(move |result: WriteResult| drop(done.send(result)));
    let write = group.raft().write(payload.clone()).with_leader(leader_id_for_term(term)).responder(responder);
    if write.await.is_ok()
        && let Ok(Ok(written)) = wait.await
    {
        told.lock().acked.push((log_index_from_raft(written.log_id.index), payload));
    }
}

/// The result of one simulation run: counts of proposals, acknowledgements and terms, and the log's length and hash.
#[derive(Debug, PartialEq, Eq)]
struct RunResult {
    proposed: u64,
    acked: usize,
    terms: usize,
    log: usize,
    hash: u64,
}

async fn run_scenario(seed: u64) -> RunResult {
    let mut story = Scenario::start();
    story.pass_time(Duration::from_secs(2)).await;
    let safety = Simulation::elapsed() + FAULT_PHASE;
    while Simulation::elapsed() < safety {
        story.pass_time(Duration::from_millis(Simulation::draw() % 1_500)).await;
        inject_random_fault(&mut story).await;
    }
    // All faults are healed, so the group must make progress.
    let before = story.told.lock().acked.len();
    story.pass_time(RECOVERY_TIMEOUT).await;
    let acked = story.told.lock().acked.clone();
    assert!(acked.len() > before, "seed {seed}: no entry was acknowledged after the faults were healed");
    Simulation::sleep(Duration::from_secs(1)).await;

    let logs = story.logs();
    assert_eq!(logs.len(), 3, "seed {seed}: not all three nodes are running");
    let log = &logs[&NODES[0]];
    for (node, other) in &logs {
        assert!(other == log, "seed {seed}: the log of node {node} differs: {} and {}", other.len(), log.len());
    }
    for (index, payload) in &acked {
        let entry = &log[(index.0 - 1) as usize];
        assert!(
            entry.id.index == *index && entry.payload == payload.0,
            "seed {seed}: entry {index} differs from the acknowledged entry"
        );
    }
    let told = story.told.lock();
    let bytes: Vec<u8> =
        log.iter().flat_map(|entry| entry.payload.iter().copied().chain(entry.id.term.0.to_le_bytes())).collect();
    let hash = xxhash_rust::xxh3::xxh3_64(&bytes);
    RunResult { proposed: told.proposed, acked: acked.len(), terms: told.leaders.len(), log: log.len(), hash }
}

fn simulate_seed(seed: u64) -> RunResult {
    let _replay = PrintSeedOnPanic(seed, "sim::scenarios::three_voters::three");
    Simulation::new(seed).run(run_scenario(seed))
}

#[test]
fn three_voters_lose_nothing_and_agree_under_faults_and_recover() {
    let ends: Vec<RunResult> = seeds().map(simulate_seed).collect();
    let (acked, terms): (usize, usize) =
        (ends.iter().map(|end| end.acked).sum(), ends.iter().map(|end| end.terms).sum());
    println!("{} seeds: {acked} entries acknowledged in {terms} terms", ends.len());
    assert!(
        acked > ends.len() * 100 && terms > ends.len() * 2,
        "the run had too little load or too few faults to test anything: {ends:?}"
    );
}

#[test]
fn the_same_seed_gives_three_voters_the_same_log() {
    for seed in 100..102 {
        assert_eq!(simulate_seed(seed), simulate_seed(seed), "seed {seed}: two runs with the same seed differ");
    }
    assert_ne!(simulate_seed(1), simulate_seed(2));
}
