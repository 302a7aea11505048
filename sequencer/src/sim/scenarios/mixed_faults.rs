//! Simulates clusters of three and five sequencers, each with a replica of every shard, and clients that use any node.
//! Faults are injected for a while and then healed. The checks are in `sim/invariants/`.

use std::time::Duration;

use crate::runtime::{self, Simulation};
use crate::sim::claims::register_users_until;
use crate::sim::clients::{CLIENT_COUNT, Client, ClientStats, make_groups};
use crate::sim::cluster::Cluster;
use crate::sim::faults::{FaultTarget, inject_random_fault};
use crate::sim::{PrintSeedOnPanic, seeds};

/// Duration of the phase with faults and load.
const FAULT_PHASE: Duration = Duration::from_secs(12);
/// Time allowed for recovery after all faults are healed.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// The result of one simulation run.
#[derive(Debug, PartialEq, Eq)]
struct RunResult {
    written: Vec<ClientStats>,
    claimed: usize,
    /// The number of effect commands that were delivered again.
    effects_repeated: usize,
    /// How often a node stayed down because its disk was corrupt.
    gave_up: usize,
    terms: u64,
    /// The number of segments on the first node.
    segments: usize,
    digests: Vec<u128>,
    ended: Duration,
}

/// Injects a random fault: a generic one from `sim::faults`, a clock jump, disk corruption or a disk replacement.
async fn inject_any_fault(cluster: &mut Cluster) {
    let node = cluster.nodes()[(Simulation::draw() % cluster.nodes().len() as u64) as usize];
    match Simulation::draw() % 10 {
        0 | 1 => cluster.skew_one_clock(node).await,
        2 => {
            cluster.power_off(node);
            cluster.corrupt_disk(node);
            cluster.power_on(node);
        }
        3 => cluster.replace_disk(node),
        _ => inject_random_fault(cluster).await,
    }
}

async fn run_scenario(nodes: u64) -> RunResult {
    let mut cluster = Cluster::start(nodes);
    runtime::spawn(cluster.open.clone().check_invariants_periodically());
    make_groups(&cluster.open).await;
    let safety = Simulation::elapsed() + FAULT_PHASE;
    let clients =
        (0..CLIENT_COUNT).map(|number| runtime::spawn(Client::new(number, cluster.open.clone()).write(safety)));
    let clients: Vec<_> = clients.collect();
    let names = runtime::spawn(register_users_until(cluster.open.clone(), safety));
    while Simulation::elapsed() < safety {
        Simulation::sleep(Duration::from_millis(Simulation::draw() % 1_500)).await;
        inject_any_fault(&mut cluster).await;
    }
    cluster.heal();
    let settled = async {
        let mut written = Vec::new();
        for client in clients {
            written.push(client.done().await.expect("the client task finishes"));
        }
        (written, names.done().await.expect("the name claim task finishes"))
    };
    let Some((written, claimed)) = runtime::within(RECOVERY_TIMEOUT, settled).await else {
        panic!("not all sent messages were stored; {}", cluster.open.describe_nodes());
    };
    let nodes = cluster.check_final_state(&claimed).await;
    let (first, shards) = (&nodes[0], nodes[0].shards());
    RunResult {
        written,
        claimed: claimed.len(),
        effects_repeated: cluster.open.redelivered_effect_count(),
        gave_up: cluster.open.corruption_stop_count(),
        terms: shards.iter().map(|shard| shard.status().term).sum(),
        segments: shards.iter().map(|shard| shard.read(|_, records| records.sealed().segments().len())).sum(),
        digests: crate::sim::invariants::digests(first),
        ended: Simulation::elapsed(),
    }
}

/// Runs the scenario for one seed. Every third seed uses five nodes.
fn simulate_seed(seed: u64) -> RunResult {
    let _replay = PrintSeedOnPanic(seed, "sim::scenarios::mixed_faults::nodes");
    Simulation::new(seed).run(run_scenario(if seed % 3 == 2 { 5 } else { 3 }))
}

#[test]
fn nodes_store_messages_once_and_in_order_under_mixed_faults() {
    let ends: Vec<RunResult> = seeds().map(simulate_seed).collect();
    let written = |of: fn(&ClientStats) -> usize| ends.iter().flat_map(|end| &end.written).map(of).sum::<usize>();
    let sum = |of: fn(&RunResult) -> usize| ends.iter().map(of).sum::<usize>();
    let (stored, repeated, skewed) = (written(|w| w.stored), written(|w| w.repeated), written(|w| w.skewed));
    let (claimed, effects) = (sum(|end| end.claimed), sum(|end| end.effects_repeated));
    let (segments, gave_up) = (sum(|end| end.segments), sum(|end| end.gave_up));
    println!(
        "{} seeds: {stored} messages stored, {repeated} of them resent, {skewed} refused for clock skew; \
             {claimed} names claimed, {effects} effect commands redelivered; {segments} segments; {gave_up} times \
             corruption kept a node down",
        ends.len()
    );
    let is_loaded = stored > ends.len() * 300 && claimed > ends.len() * 5;
    // Require every kind of event only in runs of five or more seeds. A single seed that is rerun for debugging may
    // miss some.
    let is_broken = ends.len() < 5 || (repeated > 0 && effects > 0 && segments > 0);
    assert!(is_loaded && is_broken, "the run had too little load or too few faults to test anything");
}

#[test]
fn the_same_seed_gives_nodes_the_same_history() {
    let first = simulate_seed(100);
    assert_eq!(first, simulate_seed(100));
    assert_ne!(first, simulate_seed(101));
}
