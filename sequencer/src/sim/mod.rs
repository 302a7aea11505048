//! Deterministic simulations of whole clusters.
//!
//! | file | provides |
//! |---|---|
//! | `network` | a network with delays, partitions and redelivered effects |
//! | `clocks` | the true time, and machines' wall clocks |
//! | `faults`, `corruption` | temporary faults, and disk corruption |
//! | `cluster`, `running` | whole sequencers on faulty machines, and what they apply |
//! | `members`, `changes` | nodes that join and leave, and an operator who changes them under faults |
//! | `placement` | clusters with a replica count, and an operator who moves their replicas |
//! | `clients`, `claims` | workloads |
//! | `invariants` | the checks, one per file |
//! | `scenarios` | the tests, built from the parts above |

pub(crate) mod changes;
pub(crate) mod claims;
pub(crate) mod clients;
pub(crate) mod clocks;
pub(crate) mod cluster;
mod corruption;
pub(crate) mod faults;
pub(crate) mod invariants;
pub(crate) mod members;
pub(crate) mod network;
pub(crate) mod placement;
pub(crate) mod placement_model;
mod running;
mod scenarios;

use std::sync::Arc;
use std::time::Duration;

use logstore::io::faulty::FaultyDisk;
use logstore::{Journal, JournalOptions, SteppedWriter, WriterNext};
use tokio::sync::Notify;

use crate::runtime::{self, Simulation};

pub(crate) use clocks::{START_TIME_MS, SimulatedClock};

const SYNC_MAX_US: u64 = 20_000;

/// The callback for a journal file that cannot be written.
pub(crate) type OnFatal = Box<dyn Fn(&logstore::Error) + Send + Sync>;

/// Opens a journal whose writer runs as a task on the current simulated machine. Panics if the disk fails.
pub(crate) fn open_journal(disk: &FaultyDisk, options: JournalOptions) -> Journal {
    try_open_journal(disk, options, Box::new(|error| panic!("{error}"))).unwrap()
}

/// Like `open_journal`, for a disk that may be corrupt.
pub(crate) fn try_open_journal(
    disk: &FaultyDisk,
    options: JournalOptions,
    on_fatal: OnFatal,
) -> logstore::Result<Journal> {
    let rung = Arc::new(Notify::new());
    let ring = rung.clone();
    let (journal, writer) =
        Journal::open_stepped(disk.handle(), options, on_fatal, Box::new(move || ring.notify_one()))?;
    runtime::spawn(run_journal_writer(writer, rung));
    Ok(journal)
}

/// Runs the journal writer step by step. The duration of each sync is random, derived from the simulation's seed.
async fn run_journal_writer(mut writer: SteppedWriter, rung: Arc<Notify>) {
    let mut is_idle = false;
    loop {
        let next = writer.step(is_idle);
        is_idle = false;
        match next {
            WriterNext::Step => {}
            WriterNext::Sync => Simulation::sleep(Duration::from_micros(Simulation::draw() % SYNC_MAX_US)).await,
            WriterNext::Wait(None) => rung.notified().await,
            WriterNext::Wait(Some(limit)) => is_idle = runtime::within(limit, rung.notified()).await.is_none(),
            WriterNext::Ended => return,
        }
    }
}

/// The seeds to run: `SKEIN_SEEDS=from..to` if set, otherwise only seed 0.
pub(crate) fn seeds() -> std::ops::Range<u64> {
    let Ok(given) = std::env::var("SKEIN_SEEDS") else { return 0..1 };
    let (from, to) = given.split_once("..").expect("SKEIN_SEEDS must have the form FROM..TO");
    from.parse().expect("a number")..to.parse().expect("a number")
}

/// Guard that prints the command to reproduce a failure when a test panics.
pub(crate) struct PrintSeedOnPanic(pub(crate) u64, pub(crate) &'static str);

impl Drop for PrintSeedOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let (seed, next, test) = (self.0, self.0 + 1, self.1);
            eprintln!("seed {seed}: SKEIN_SEEDS={seed}..{next} cargo test -p sequencer --lib {test}");
        }
    }
}
