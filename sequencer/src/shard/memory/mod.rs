//! One memory budget for all shards of a node.
//!
//! Four times a second the `governor` measures every shard, `policy` decides, and the governor carries that out:
//!
//! 1. Caches get what the dedup window, unsealed data and rows leave of the budget, and less while the process is too large.
//! 2. Generations are sealed early: the largest ones, and those old enough to keep the dedup window long.
//! 3. New messages are refused as `busy` while the memory that cannot be evicted fills the budget.
//!
//! Invariants: the budget never changes what apply computes. It acts on replicated state only by proposing `Seal` and
//! `Probe`, which a follower forwards to its leader. The dedup window is counted and never evicted.

mod governor;
mod policy;

use std::sync::Arc;
use std::time::Duration;

use logstore::segment::BlockCache;
use parking_lot::Mutex;

use crate::runtime;
use crate::shard::Sequencer;
use governor::Governor;

/// The memory that the shards of a node share.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemoryBudget {
    /// Bytes for everything that [`MemoryUsage`] counts.
    pub shared_bytes: u64,
    /// The resident size of the process above which caches shrink further.
    pub resident_bytes_max: u64,
    /// Reads the resident size of the process.
    pub resident_bytes: fn() -> Option<u64>,
    /// The tail of each shard.
    pub tail: CacheLimit,
    /// The journal's tail cache.
    pub journal_cache: CacheLimit,
    /// The cache of sealed blocks.
    pub block_cache: CacheLimit,
    /// Whether generations are sealed early as a routine. If not, that happens only when messages would soon be refused.
    pub seals_early: bool,
    /// The age at which a generation with many records is sealed. Entries that are between half as old and as old leave
    /// the tails.
    pub turnover: Duration,
}

/// The size of a cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CacheLimit {
    /// The budget decides, up to this many bytes.
    AtMost(u64),
    /// The operator has set this many bytes: the budget counts the cache and leaves it alone.
    Fixed(u64),
}

/// The strongest measure that the budget takes at the moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Pressure {
    /// Everything fits.
    #[default]
    None,
    /// Caches are full at less than their configured sizes.
    Evicting,
    /// Generations are sealed early to free memory.
    Sealing,
    /// New messages are refused with `busy`.
    Refusing,
}

/// Estimates of the memory that the shards of a node hold, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryUsage {
    /// Message ids in the dedup window.
    pub dedup: u64,
    /// The index of unsealed records, and rows written since the last Seal.
    pub unsealed: u64,
    /// Commands that wait for their proposer, and entries beyond a tail's share that wait for delivery.
    pub queues: u64,
    /// Sealed rows of state.
    pub rows: u64,
    /// The journal's index of entries.
    pub journal_index: u64,
    /// The journal's tail cache.
    pub journal_cache: u64,
    /// The tails of all shards.
    pub tails: u64,
    /// The cache of sealed blocks.
    pub block_cache: u64,
    /// What the budget does about it.
    pub pressure: Pressure,
}

/// What a sequencer keeps for its budget.
#[derive(Default)]
pub(super) struct Memory {
    /// `None` if the node reads around damage.
    pub(super) blocks: Option<Arc<BlockCache>>,
    /// The last measurement; `None` without a budget.
    usage: Option<Arc<Mutex<MemoryUsage>>>,
}

impl Sequencer {
    /// Keeps the shards within a budget until they stop. Only the first call has an effect, and none has if the node
    /// reads around damage.
    pub fn limit_memory(&self, budget: MemoryBudget) {
        let mut running = self.running.lock();
        let (Some(blocks), Some(first)) = (running.memory.blocks.take(), self.shards.first()) else { return };
        let usage = running.memory.usage.insert(Arc::default()).clone();
        let governor = Governor::new(budget, self.shards.clone(), first.journal.clone(), blocks, usage);
        running.others.push(runtime::spawn(governor.run()));
    }

    /// The last measurement of the shards' memory; `None` without a budget.
    pub fn memory_usage(&self) -> Option<MemoryUsage> {
        self.running.lock().memory.usage.as_ref().map(|usage| *usage.lock())
    }
}

impl MemoryBudget {
    /// A budget of `shared_bytes` that decides the sizes of all caches and ignores the size of the process.
    pub fn new(shared_bytes: u64) -> MemoryBudget {
        let cache = CacheLimit::AtMost(shared_bytes);
        MemoryBudget {
            shared_bytes,
            resident_bytes_max: u64::MAX,
            resident_bytes: || None,
            tail: cache,
            journal_cache: cache,
            block_cache: cache,
            seals_early: true,
            // The dedup window is two minutes and one generation long: this keeps it at three minutes of messages.
            turnover: Duration::from_secs(60),
        }
    }
}

impl MemoryUsage {
    /// Every part with its name, as metrics and `/status` show it.
    pub fn parts(&self) -> [(&'static str, u64); 8] {
        [
            ("dedup", self.dedup),
            ("unsealed", self.unsealed),
            ("queues", self.queues),
            ("rows", self.rows),
            ("journal_index", self.journal_index),
            ("journal_cache", self.journal_cache),
            ("tails", self.tails),
            ("block_cache", self.block_cache),
        ]
    }

    /// Memory that only sealing and time can free.
    fn pinned(&self) -> u64 {
        self.dedup + self.unsealed + self.queues
    }
}

impl Pressure {
    /// Its name in `/status`.
    pub fn name(self) -> &'static str {
        match self {
            Pressure::None => "none",
            Pressure::Evicting => "evicting",
            Pressure::Sealing => "sealing",
            Pressure::Refusing => "refusing",
        }
    }
}
