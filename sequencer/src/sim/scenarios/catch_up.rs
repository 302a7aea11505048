//! Simulates catch-up from segment files under faults. Three nodes write a segment twice a second and immediately purge
//! those entries from their journals. So even after a brief absence, a node lacks entries that are no longer in any
//! peer's journal.
//!
//! Checks that every acknowledged message is on every node exactly once, at its acknowledged seq_id, and that all
//! replicas have the same state. A subscriber to a shard's applied entries must receive every entry in order, or be
//! notified of the gap.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use logstore::id::{ClientMsgId, ConnectionId, ConversationId, HistoryId, LogIndex, NodeId, SeqId, ShardId, UserId};
use logstore::io::faulty::{FaultyDisk, Survives};
use logstore::{JournalOptions, RecordKind};
use parking_lot::Mutex;

use crate::node::host::opening::RemoteReplicas;
use crate::node::{Sequencer, SequencerOptions};
use crate::rpc::Replicas;
use crate::runtime::{self, Machine, Simulation};
use crate::shard::Shard;
use crate::sim::faults::{FaultTarget, inject_random_fault};
use crate::sim::network::{Net, SimulatedTransport};
use crate::sim::{PrintSeedOnPanic, SimulatedClock, open_journal, seeds};
use crate::tail::TailStep;
use crate::{Clock, Command, Outcome, Send};

/// Duration of the phase with faults and load.
const FAULT_PHASE: Duration = Duration::from_secs(12);
/// Time allowed for recovery after all faults are healed.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const SHARD: ShardId = ShardId(0);
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const WRITER_COUNT: u64 = 3;
const BODY_BYTES: usize = 2_400;

fn options(node: NodeId) -> SequencerOptions {
    SequencerOptions {
        node,
        shards: 1,
        history: HistoryId(0x1234_5678_9abc),
        entry_bytes_max: 64 << 10,
        entries_in_flight: 2,
        queue_commands_max: 10_000,
        queue_bytes_max: 16 << 20,
        tail_bytes: 64 << 20,
        seal_bytes: 48 << 10,
        seal_age: Duration::from_secs(86_400),
        unsealed_bytes_max: 1 << 40,
        seal_bytes_per_second: 1 << 40,
        keeps_sealed: false,
        // Prevent segment merges, by requiring more input segments than a run ever writes. A merge waits on a separate
        // thread for segment writes, and the simulation has only one thread.
        merge_inputs: 64,
        drop_within: Duration::from_secs(86_400),
        has_media: false,
        row_cache_bytes: 8 << 20,
        block_cache_bytes: 8 << 20,
    }
}

/// The group to which all writers send.
fn group() -> ConversationId {
    ConversationId::group(1)
}

/// The sequencers of the running nodes, by node id.
type RunningNodes = Arc<Mutex<BTreeMap<NodeId, Arc<Sequencer>>>>;

/// Counts how often a replica caught up by installing another replica's segments.
#[derive(Default)]
struct Observations {
    /// The number of catch-ups from segments that happened during node startup.
    starting: AtomicUsize,
    /// How often a running node caught up by copying segments. The test sees each as a gap in the stream of applied
    /// entries.
    following: AtomicUsize,
}

/// Runs a node from power-on to power-off.
async fn run_node(node: NodeId, disk: FaultyDisk, net: Arc<Net>, open: RunningNodes, seen: Arc<Observations>) {
    // With `zero_recycled`, the journal does not keep old entries for lagging replicas.
    let sizes = JournalOptions { file_bytes: 256 << 10, reserve_files: 1, zero_recycled: true, ..Default::default() };
    let journal = open_journal(&disk, sizes);
    let replicas = Replicas::default();
    net.connect_node(node, replicas.clone(), Arc::new(SimulatedClock));
    let transport = Some(Arc::new(SimulatedTransport::new(node, net)) as Arc<_>);
    let others = RemoteReplicas { voters: NODES.to_vec(), transport, replicas };
    let last = journal.last_index(SHARD);
    let (options, log) = (options(node), journal.clone());
    let sequencer = Sequencer::open_with(options, others, journal, Arc::new(SimulatedClock)).await.unwrap();
    let shard = sequencer.shards()[0].clone();
    // Detect whether segments were installed from another replica. The node writes no segments of its own during
    // startup, so only an install can purge the log beyond its old end.
    let is_installed = log.shard_log(SHARD).purged.is_some_and(|purged| purged.index > last);
    seen.starting.fetch_add(usize::from(is_installed), Ordering::Relaxed);
    open.lock().insert(node, sequencer);
    check_applied_entry_stream(&shard, &seen).await;
    std::future::pending::<()>().await;
}

/// Checks that the shard's stream of applied entries yields every entry in order, or reports a gap.
async fn check_applied_entry_stream(shard: &Shard, seen: &Observations) {
    let mut last = shard.applied();
    let mut reader = shard.tail(last);
    while let Some(step) = reader.next().await {
        match step {
            TailStep::Batches(batches) => {
                for batch in batches {
                    assert_eq!(
                        batch.applied.index,
                        last.next(),
                        "the stream of applied entries skipped an entry without reporting a gap"
                    );
                    last = batch.applied.index;
                }
            }
            TailStep::Reset { floor } => {
                assert!(floor > last, "the stream of applied entries went back from index {last} to {floor}");
                last = floor;
                seen.following.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

struct Scenario {
    net: Arc<Net>,
    open: RunningNodes,
    seen: Arc<Observations>,
    disks: BTreeMap<NodeId, FaultyDisk>,
}

impl Scenario {
    fn start() -> Scenario {
        let disks = NODES.into_iter().map(|node| (node, FaultyDisk::new())).collect();
        let story = Scenario { net: Arc::default(), open: Arc::default(), seen: Arc::default(), disks };
        NODES.into_iter().for_each(|node| story.power_on(node));
        story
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
        let (disk, net) = (self.disks[&node].clone(), self.net.clone());
        Simulation::spawn_on(Machine(node.0), run_node(node, disk, net, self.open.clone(), self.seen.clone()));
    }

    fn power_off(&mut self, node: NodeId) {
        self.net.disconnect_node(node);
        let gone = self.open.lock().remove(&node);
        Simulation::cut_power(Machine(node.0));
        drop(gone);
        let disk = self.disks.get_mut(&node).unwrap();
        *disk = disk.crash(Survives::Sectors(Simulation::draw()));
    }

    fn leaders(&self) -> Vec<NodeId> {
        let open = self.open.lock();
        open.iter().filter(|(_, node)| node.shards()[0].leads()).map(|(node, _)| *node).collect()
    }

    async fn transfer_leadership_to(&self, to: NodeId) {
        let open: Vec<_> = self.open.lock().values().cloned().collect();
        for shard in open.iter().flat_map(|sequencer| sequencer.shards()).filter(|shard| shard.leads()) {
            let Some(group) = &shard.group else { continue };
            let _ = runtime::within(Duration::from_secs(1), group.raft().trigger().transfer_leader(to.0)).await;
        }
    }
}

/// Proposes one command at a node until it is answered.
async fn execute_with_retries(open: &RunningNodes, at: NodeId, command: Command) -> Outcome {
    loop {
        let sequencer = open.lock().get(&at).cloned();
        if let Some(sequencer) = sequencer {
            let answered = runtime::within(Duration::from_secs(2), sequencer.shards()[0].execute(command.clone()));
            if let Some(Ok(outcome)) = answered.await {
                return outcome;
            }
        }
        Simulation::sleep(Duration::from_millis(20)).await;
    }
}

fn body(writer: u64, number: u64) -> Bytes {
    let words = format!("{writer}:{number} ");
    Bytes::from(words.repeat(BODY_BYTES / words.len()))
}

/// Sends messages one at a time until the deadline. Returns the seq_id and body of each.
async fn send_messages_until(open: RunningNodes, writer: u64, until: Duration) -> Vec<(SeqId, Bytes)> {
    let mut stored = Vec::new();
    while Simulation::elapsed() < until {
        let (body, unique) = (body(writer, stored.len() as u64), u128::from(writer << 32 | stored.len() as u64));
        let send = Send {
            conversation: group(),
            sender: UserId(1 + writer),
            origin: ConnectionId(1 + writer),
            client_msg_id: ClientMsgId(u128::from(SimulatedClock.now().0) << 80 | 0x7 << 76 | 0b10 << 62 | unique),
            kind: RecordKind::TEXT,
            body_hash: Send::hash_of(RecordKind::TEXT, &body),
            checked_upto: 0,
            body: body.clone(),
        };
        match execute_with_retries(&open, NODES[(writer % 3) as usize], Command::Send(send)).await {
            Outcome::Sent(place) => stored.push((place.seq, body)),
            other => panic!("writer {writer} got an unexpected outcome: {other:?}"),
        }
        Simulation::sleep(Duration::from_micros(Simulation::draw() % 30_000)).await;
    }
    stored
}

/// The result of one simulation run.
#[derive(Debug, PartialEq, Eq)]
struct RunResult {
    stored: usize,
    seals: u64,
    /// The numbers of catch-ups from segments: during node startup, and after it.
    caught_up: (usize, usize),
    digest: u128,
}

async fn run_scenario(seed: u64) -> RunResult {
    let mut story = Scenario::start();
    let create = Command::GroupCreate {
        group: group(),
        creator: UserId(1),
        request: ClientMsgId(u128::from(SimulatedClock.now().0) << 80 | 1),
        name: "away".to_string(),
        members: (0..WRITER_COUNT).map(|writer| UserId(1 + writer)).collect(),
    };
    let made = execute_with_retries(&story.open, NODES[0], create).await;
    assert!(matches!(made, Outcome::Group { .. }), "{made:?}");
    let safety = Simulation::elapsed() + FAULT_PHASE;
    let writers: Vec<_> = (0..WRITER_COUNT)
        .map(|writer| runtime::spawn(send_messages_until(story.open.clone(), writer, safety)))
        .collect();
    while Simulation::elapsed() < safety {
        Simulation::sleep(Duration::from_millis(Simulation::draw() % 1_500)).await;
        inject_random_fault(&mut story).await;
    }
    let written = async {
        let mut stored = Vec::new();
        for writer in writers {
            stored.extend(writer.done().await.expect("the writer task finishes"));
        }
        stored.sort_by_key(|(seq, _)| *seq);
        stored
    };
    let stored = runtime::within(RECOVERY_TIMEOUT, written).await;
    let stored = stored
        .unwrap_or_else(|| panic!("seed {seed}: not all sent messages were stored; {}", describe_nodes(&story.open)));
    let nodes = wait_for_convergence(seed, &story.open).await;
    for node in &nodes {
        let shard = &node.shards()[0];
        let records = shard.history(group(), SeqId(1), SeqId(u64::MAX), usize::MAX, usize::MAX).await.unwrap();
        assert!(
            records.iter().zip(1..).all(|(record, seq)| record.head.seq.0 == seq),
            "seed {seed}: the history has a gap in its seq_ids"
        );
        let texts = records.into_iter().filter(|record| record.head.kind == RecordKind::TEXT);
        let texts: Vec<_> = texts.map(|record| (record.head.seq, record.body)).collect();
        assert!(texts == stored, "seed {seed}: the history differs from the acknowledged messages");
    }
    let seen = (story.seen.starting.load(Ordering::Relaxed), story.seen.following.load(Ordering::Relaxed));
    let shard = &nodes[0].shards()[0];
    let seals = shard.read(|state, _| state.generation()) - 1;
    RunResult { stored: stored.len(), seals, caught_up: seen, digest: digest(&nodes[0]) }
}

fn digest(sequencer: &Sequencer) -> u128 {
    sequencer.shards()[0].status_with_digest().unwrap().digest.unwrap()
}

/// Describes each node's leader and progress.
fn describe_nodes(open: &RunningNodes) -> String {
    let of = |(node, sequencer): (&NodeId, &Arc<Sequencer>)| {
        let shard = &sequencer.shards()[0];
        let leader = shard.group.as_ref().and_then(|group| group.leader());
        let sealed = shard.core.sealing().checkpoint().map(|checkpoint| checkpoint.index());
        format!("node {node}: led by {leader:?}, {:?}, sealed up to {sealed:?}", shard.status())
    };
    open.lock().iter().map(of).collect::<Vec<_>>().join("\n")
}

/// Waits until all nodes have applied the same entries, and checks that their states are equal.
async fn wait_for_convergence(seed: u64, open: &RunningNodes) -> Vec<Arc<Sequencer>> {
    let applied = |sequencer: &Arc<Sequencer>| -> LogIndex { sequencer.shards()[0].applied() };
    for _ in 0..600 {
        let nodes: Vec<_> = open.lock().values().cloned().collect();
        if nodes.len() == 3 && nodes.iter().all(|node| applied(node) == applied(&nodes[0])) {
            assert!(
                nodes.iter().all(|node| digest(node) == digest(&nodes[0])),
                "seed {seed}: the replicas have different state digests"
            );
            return nodes;
        }
        Simulation::sleep(Duration::from_millis(50)).await;
    }
    panic!("seed {seed}: the nodes did not converge; {}", describe_nodes(open));
}

fn simulate_seed(seed: u64) -> RunResult {
    let _replay = PrintSeedOnPanic(seed, "sim::scenarios::catch_up::a_lagging_replica");
    Simulation::new(seed).run(run_scenario(seed))
}

#[test]
fn a_lagging_replica_catches_up_from_segments_under_faults_and_loses_nothing() {
    let ends: Vec<RunResult> = seeds().map(simulate_seed).collect();
    let sum = |of: fn(&RunResult) -> usize| ends.iter().map(of).sum::<usize>();
    let (stored, starting, following) = (sum(|end| end.stored), sum(|end| end.caught_up.0), sum(|end| end.caught_up.1));
    println!("{} seeds: {stored} messages stored; {starting} catch-ups during startup, {following} later", ends.len());
    assert!(
        2 * (starting + following) >= ends.len(),
        "too few replicas lagged enough to catch up from segments: {ends:?}"
    );
}

#[test]
fn the_same_seed_catches_up_the_same_way() {
    assert_eq!(simulate_seed(100), simulate_seed(100));
}
