//! One memory budget for all shards of a node.
//!
//! Four times a second, and more often while memory use grows fast, `governor` measures the memory use of every shard,
//! `policy` chooses among these actions, and `governor` carries them out:
//!
//! 1. Caches get the part of the budget left over by the dedup window, state rows and data not yet in segment files.
//!    They get less while the process's resident size is high, or while a burst is about to need the memory (`growth`).
//!    Under load, the caches of log entries keep only the last seconds, however large the budget.
//! 2. Entries are written to segment files (sealed) early. This happens in the shards with the most unsealed data. It
//!    also happens in shards with old unsealed entries, which would keep message ids in the dedup window for too long.
//! 3. New messages are throttled once the memory that cannot be evicted nears its limit. `rate` computes how many the
//!    limit sustains, and `shard::admission` divides them between users and refuses the rest as `busy`. The limit falls
//!    as the resident size rises, which accounts for the memory that the estimates miss.
//!
//! Invariants: the memory budget never changes the result of applying an entry. The budget affects replicated state
//! only by proposing `Seal` (write a segment file) and `Probe` (no-op) commands, which a follower forwards to its
//! leader. The recent message ids kept for deduplication count towards the budget but are never evicted.

mod governor;
mod growth;
mod policy;
mod rate;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use logstore::segment::BlockCache;
use parking_lot::Mutex;

use crate::node::Sequencer;
use crate::runtime;
use governor::MemoryGovernor;

/// The memory that the shards of a node share.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemoryBudget {
    /// The total budget, in bytes, for all the memory that [`MemoryUsage`] counts.
    pub shared_bytes: u64,
    /// When the process's resident memory exceeds this many bytes, the caches are shrunk further.
    pub resident_bytes_max: u64,
    /// The process's resident memory size at which it accepts the fewest messages into memory. As the resident size
    /// grows from `resident_bytes_max` towards this value, the threshold for refusing new messages keeps falling.
    pub resident_bytes_critical: u64,
    /// Reads the resident size of the process.
    pub resident_bytes: fn() -> Option<u64>,
    /// The size limit of each shard's tail (its buffer of recently applied entries).
    pub tail: CacheLimit,
    /// The size limit of the journal's cache of recent entries.
    pub journal_cache: CacheLimit,
    /// The size limit of the cache of blocks read from segment files.
    pub block_cache: CacheLimit,
    /// Whether entries are routinely written to segment files early to save memory. If false, that happens only when
    /// messages would otherwise soon be refused.
    pub seals_early: bool,
    /// How long a shard's log entries stay in the journal before they are written to a segment file, provided that they
    /// hold many records. This duration also limits the age of entries in the buffer of recently applied entries: each
    /// is evicted at an age between half the duration and the full duration, or sooner under load.
    pub turnover: Duration,
}

/// How the size limit of a cache is determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CacheLimit {
    /// The cache is sized to fit the memory budget, but never exceeds this many bytes.
    AtMost(u64),
    /// The operator has set the cache to this many bytes. The cache counts towards the memory budget, but is never
    /// resized.
    Fixed(u64),
}

/// The most severe measure currently in use to keep memory within the budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Pressure {
    /// Memory use is within the budget, so no action is needed.
    #[default]
    None,
    /// Caches are evicting entries because the budget limits them to less than their configured sizes.
    Evicting,
    /// Entries are written to segment files early to free memory.
    Sealing,
    /// Messages beyond the rate that the budget sustains are refused with the error `busy`.
    Refusing,
}

/// Estimates of the memory that the shards of a node hold, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryUsage {
    /// Memory used by the message ids in the dedup window (the recent period in which retries are recognized).
    pub dedup: u64,
    /// Memory used by data that is not yet in segment files: the index of those records, and the state rows changed
    /// since the last `Seal` command (which starts the writing of a segment).
    pub unsealed: u64,
    /// Bytes used by commands that wait to be proposed. Also includes applied entries that await delivery to clients,
    /// as far as they exceed their shard's share of the budget.
    pub queues: u64,
    /// State rows cached from segment files.
    pub rows: u64,
    /// Bytes used by the journal's in-memory index of log entries.
    pub journal_index: u64,
    /// Bytes used by the journal's cache of recent entries.
    pub journal_cache: u64,
    /// The total size, across all shards, of the in-memory buffers that hold recently applied log entries.
    pub tails: u64,
    /// The cache of blocks read from segment files.
    pub block_cache: u64,
    /// The action being taken to keep memory use within the budget.
    pub pressure: Pressure,
}

/// A sequencer's memory budget state.
#[derive(Default)]
pub(super) struct MemoryBudgetState {
    /// The block cache. `None` in read-only recovery mode.
    pub(super) blocks: Option<Arc<BlockCache>>,
    /// The latest measurement of memory usage. `None` if there is no memory budget.
    usage: Option<Arc<Mutex<MemoryUsage>>>,
}

impl Sequencer {
    /// Keeps the shards within a memory budget until the node stops. Only the first call has an effect. Does nothing in
    /// read-only recovery mode.
    pub fn limit_memory(&self, budget: MemoryBudget) {
        let mut running = self.running.lock();
        let replicas = running.opener.as_ref().map(|opener| opener.replicas.clone());
        let (Some(blocks), Some(replicas)) = (running.memory.blocks.take(), replicas) else { return };
        let usage = running.memory.usage.insert(Arc::default()).clone();
        let governor = MemoryGovernor::new(budget, replicas, blocks, usage);
        running.others.push(runtime::spawn(governor.run()));
    }

    /// The last measurement of the shards' memory; `None` without a budget.
    pub fn memory_usage(&self) -> Option<MemoryUsage> {
        self.running.lock().memory.usage.as_ref().map(|usage| *usage.lock())
    }
}

impl MemoryBudget {
    /// Creates a memory budget of `shared_bytes`. The budget decides the sizes of all caches, and does not limit the
    /// process's resident memory.
    pub fn new(shared_bytes: u64) -> MemoryBudget {
        let cache = CacheLimit::AtMost(shared_bytes);
        MemoryBudget {
            shared_bytes,
            resident_bytes_max: u64::MAX,
            resident_bytes_critical: u64::MAX,
            resident_bytes: || None,
            tail: cache,
            journal_cache: cache,
            block_cache: cache,
            seals_early: true,
            // The dedup window holds the ids since the last `Seal` command in full, and two minutes more as filters.
            turnover: Duration::from_secs(60),
        }
    }
}

impl MemoryUsage {
    /// Each category of memory use with its name and bytes, as metrics and `/status` show them.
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

    /// Bytes of memory that cannot be evicted on demand. They are freed only when segment files are written or as time
    /// passes.
    fn unevictable_bytes(&self) -> u64 {
        self.dedup + self.unsealed + self.queues
    }
}

impl Pressure {
    /// The name shown in `/status`.
    pub fn name(self) -> &'static str {
        match self {
            Pressure::None => "none",
            Pressure::Evicting => "evicting",
            Pressure::Sealing => "sealing",
            Pressure::Refusing => "refusing",
        }
    }
}
