//! Simulates a single-node group on a machine that repeatedly loses power. Raft, its ticker and the journal's writer
//! run deterministically from a seed.

use std::sync::Arc;
use std::time::Duration;

use logstore::JournalOptions;
use logstore::id::{NodeId, ShardId};
use logstore::io::faulty::{FaultyDisk, Survives};
use parking_lot::Mutex;

use crate::raft::clock::ClusterClock;
use crate::raft::group::Group;
use crate::raft::network::Peers;
use crate::raft::ticker::Ticker;
use crate::runtime::{Machine, Simulation};
use crate::shard::core::ShardCore;
use crate::sim::{SimulatedClock, open_journal, seeds};
use crate::store::NothingSealed;

const BOOT_COUNT: usize = 6;

/// For each boot: the time at which it became ready, its term and its last index.
type BootRecords = Arc<Mutex<Vec<(Duration, u64, u64)>>>;

/// Opens the journal, starts the group and leads it until power is cut.
async fn run_node(disk: FaultyDisk, lives: BootRecords) {
    let options = JournalOptions { file_bytes: 64 << 10, reserve_files: 1, ..JournalOptions::default() };
    let journal = open_journal(&disk, options);
    let core = Arc::new(ShardCore::new(ShardId(0), Arc::new(NothingSealed), 1 << 20, 1 << 20));
    let ticker = Ticker::start(ClusterClock::new(Arc::new(SimulatedClock))).unwrap();
    let group =
        Group::start(NodeId(1).into(), journal, core, None, Peers::without_transport(ShardId(0))).await.unwrap();
    ticker.watch(NodeId(1), group.clone());
    group.initialize(&[NodeId(1)]).await.unwrap();
    group.wait_until_recovered().await.unwrap();
    let status = group.status();
    lives.lock().push((Simulation::elapsed(), status.term, status.last_index.0));
    std::future::pending::<()>().await;
}

fn simulate_reboots(seed: u64) -> Vec<(Duration, u64, u64)> {
    let lives = BootRecords::default();
    Simulation::new(seed).run({
        let lives = lives.clone();
        async move {
            let mut disk = FaultyDisk::new();
            while lives.lock().len() < BOOT_COUNT {
                assert!(
                    Simulation::elapsed() < Duration::from_secs(120),
                    "the group no longer becomes ready after a restart"
                );
                Simulation::spawn_on(Machine(1), run_node(disk.clone(), lives.clone()));
                Simulation::sleep(Duration::from_micros(Simulation::draw() % 400_000)).await;
                Simulation::cut_power(Machine(1));
                disk = disk.crash(Survives::Sectors(Simulation::draw()));
            }
        }
    });
    std::mem::take(&mut lives.lock())
}

#[test]
fn a_group_recovers_from_repeated_power_loss_and_never_regresses() {
    for seed in seeds() {
        let lives = simulate_reboots(seed);
        assert_eq!(lives.len(), BOOT_COUNT);
        for (before, after) in lives.iter().zip(&lives[1..]) {
            assert!(
                before.1 < after.1 && before.2 < after.2,
                "seed {seed}: the term or last index did not increase across restarts: {lives:?}"
            );
        }
    }
}

#[test]
fn the_same_seed_gives_the_group_the_same_history() {
    for seed in 0..5 {
        assert_eq!(simulate_reboots(seed), simulate_reboots(seed), "seed {seed}: two runs with the same seed differ");
    }
    assert_ne!(simulate_reboots(1), simulate_reboots(2));
}
