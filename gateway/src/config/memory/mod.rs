//! The memory budget (`process.memory`), and how it lowers the settings that the operator has not set explicitly.
//!
//! ```text
//!   | fixed: program, shards | shared by all shards: three quarters of the rest | connections, buffers, allocator |
//! ```
//!
//! Invariants: an explicit setting is never changed, no setting is raised above its default for the
//! [number of shards](per_shard), and a configuration that passes [`Config::check`] still does afterwards.

use std::collections::BTreeSet;

use sequencer::{CacheLimit, MemoryBudget};

use super::shard_count::DEFAULT_SHARDS_MIN;
use super::{Config, RoleName, Size, keys_of};

mod per_shard;
mod system;
#[cfg(test)]
mod tests;

use system::SystemMemory;
pub(crate) use system::resident_bytes;

const MIB: u64 = 1 << 20;
/// Fixed memory cost of the process: its code, threads and fixed-size tables.
const PROCESS_OVERHEAD_BYTES: u64 = 64 * MIB;
/// Fixed memory cost of an active shard: its Raft group and its tables at their minimum sizes.
const SHARD_OVERHEAD_BYTES: u64 = MIB;
/// Memory cost of a shard's search index: its page cache and one transaction.
const SEARCH_INDEX_BYTES: u64 = 2 * MIB;
/// Minimum working memory that a budget must leave beyond the fixed costs.
const WORKING_BYTES_MIN: u64 = 32 * MIB;
/// The smallest memory budget at which huge pages are used. Huge pages round allocations up to 2 MiB, which wastes too
/// much of a smaller budget.
const HUGE_PAGES_BUDGET_MIN: u64 = 1024 * MIB;
/// The journal file size used unless the operator sets one. The journal keeps about eleven files under sustained load,
/// and larger files do not improve throughput.
const JOURNAL_FILE_BYTES: u64 = 64 * MIB;

const HUGE_PAGES_KEY: &str = "process.huge_pages";
const JOURNAL_FILE_BYTES_KEY: &str = "journal.file_bytes";
const JOURNAL_HELD_FILES_MAX_KEY: &str = "journal.held_files_max";
const JOURNAL_CACHE_KEY: &str = "journal.tail_cache_bytes";
const JOURNAL_QUEUE_KEY: &str = "journal.queue_bytes_max";
const TAIL_BYTES_KEY: &str = "sequencer.tail_bytes";
const SEAL_BYTES_KEY: &str = "sequencer.seal_bytes";
const SEAL_AGE_KEY: &str = "sequencer.seal_age";
const ROW_CACHE_KEY: &str = "sequencer.row_cache_bytes";
const BLOCK_CACHE_KEY: &str = "sequencer.block_cache_bytes";
const OUTBOUND_BYTES_KEY: &str = "limits.outbound_total_bytes";

/// The configuration keys whose values are derived from the budget unless they are set explicitly.
const BUDGET_CONTROLLED_KEYS: [&str; 11] = [
    HUGE_PAGES_KEY,
    JOURNAL_FILE_BYTES_KEY,
    JOURNAL_HELD_FILES_MAX_KEY,
    JOURNAL_CACHE_KEY,
    JOURNAL_QUEUE_KEY,
    TAIL_BYTES_KEY,
    SEAL_BYTES_KEY,
    SEAL_AGE_KEY,
    ROW_CACHE_KEY,
    BLOCK_CACHE_KEY,
    OUTBOUND_BYTES_KEY,
];

/// The memory budget of a process, and the settings derived from it.
#[derive(Clone, Debug)]
pub struct MemoryPlan {
    budget: u64,
    source: &'static str,
    system: SystemMemory,
    explicit: BTreeSet<&'static str>,
    /// The configuration with the defaults for its number of shards, before its sizes are lowered to fit the budget.
    config: Config,
    /// The configuration without those defaults.
    unscaled: Config,
}

impl MemoryPlan {
    /// Computes the memory plan for a configuration on this machine, without looking at its data directory.
    pub fn of(config: &Config) -> MemoryPlan {
        MemoryPlan::for_system(config, SystemMemory::read())
    }

    fn for_system(config: &Config, system: SystemMemory) -> MemoryPlan {
        let config = &Config { shards: config.shards_for_new_cluster(1), ..config.clone() };
        let (derived, source) = system.default_budget();
        let (budget, source) = match config.process.memory {
            Some(size) => (size.0, "process.memory"),
            // Raise a default budget to the required minimum, so that a node upgraded from a release without memory
            // budgets still starts.
            None => ((derived / MIB * MIB).max(config.memory_min().0), source),
        };
        let mut explicit = changed_keys(config);
        explicit.extend(derived_keys().filter(|key| config.explicit_defaults.contains(*key)));
        MemoryPlan { budget, source, system, explicit, config: config.clone(), unscaled: config.clone() }
            .with_scaled_defaults()
    }

    /// The total memory budget.
    pub fn budget(&self) -> Size {
        Size(self.budget)
    }

    /// Where the budget comes from: "process.memory", "cgroup", "machine" or "fallback".
    pub fn source(&self) -> &'static str {
        self.source
    }

    /// Returns the configuration with its sizes lowered to fit the memory budget. Each cache starts with an equal share
    /// of the budget. These initial sizes also bound memory use during journal replay.
    pub fn effective(&self) -> Config {
        let (mut config, shared) = (self.config.clone(), self.shared_bytes());
        let lower = |key, size: &mut Size, bytes: u64| {
            if !self.explicit.contains(key) {
                size.0 = size.0.min(bytes);
            }
        };
        let (journal, sequencer) = (&mut config.journal, &mut config.sequencer);
        // Do not shrink journal files if `keep_for_backups` or `held_files_max` is set. In both cases a fixed number of
        // files is kept, so smaller files would retain less history.
        if !journal.keep_for_backups && !self.explicit.contains(JOURNAL_HELD_FILES_MAX_KEY) {
            let four_blocks = journal.block_bytes_max.0.div_ceil(MIB).saturating_mul(4 * MIB);
            lower(JOURNAL_FILE_BYTES_KEY, &mut journal.file_bytes, JOURNAL_FILE_BYTES.max(four_blocks));
        }
        lower(JOURNAL_CACHE_KEY, &mut journal.tail_cache_bytes, (shared / 8).max(4 * MIB));
        lower(
            JOURNAL_QUEUE_KEY,
            &mut journal.queue_bytes_max,
            (shared / 8).max(8 * MIB).max(journal.block_bytes_max.0),
        );
        lower(TAIL_BYTES_KEY, &mut sequencer.tail_bytes, (shared / 4 / u64::from(config.shards.max(1))).max(MIB));
        // Sealing (moving journal entries to a segment file) reads all entries since the previous seal into memory.
        lower(SEAL_BYTES_KEY, &mut sequencer.seal_bytes, (shared / 16).max(MIB));
        lower(ROW_CACHE_KEY, &mut sequencer.row_cache_bytes, (shared / 6).max(4 * MIB));
        lower(BLOCK_CACHE_KEY, &mut sequencer.block_cache_bytes, (shared / 4).max(4 * MIB));
        let is_core = self.config.has_role(RoleName::Core);
        let mut outbound = Size(config.limits.outbound_total_bytes);
        lower(OUTBOUND_BYTES_KEY, &mut outbound, self.budget / if is_core { 8 } else { 2 });
        config.limits.outbound_total_bytes = outbound.0;
        config.process.huge_pages &= self.budget >= HUGE_PAGES_BUDGET_MIN || self.explicit.contains(HUGE_PAGES_KEY);
        config
    }

    /// The memory for the password hashes that run at once.
    pub(crate) fn password_hashing_bytes(&self) -> u64 {
        self.budget / 8
    }

    /// The memory limits that the shards enforce at run time, derived from the budget.
    pub(crate) fn shard_memory_budget(&self) -> MemoryBudget {
        let limit = |key, size: Size| match self.explicit.contains(key) {
            true => CacheLimit::Fixed(size.0),
            false => CacheLimit::AtMost(size.0),
        };
        let mut budget = MemoryBudget::new(self.shared_bytes());
        budget.resident_bytes_max = self.budget / 4 * 3;
        // Start refusing messages at nine tenths of the memory budget. The last tenth is left for requests in flight
        // and for writing segments, which both continue after refusals begin. Set no such threshold if the explicitly
        // configured sizes alone exceed the budget, because refusing messages could not then keep the process within
        // the budget.
        if self.explicitly_configured_bytes() <= self.budget {
            budget.resident_bytes_critical = self.budget / 10 * 9;
        }
        budget.resident_bytes = resident_bytes;
        budget.tail = limit(TAIL_BYTES_KEY, self.config.sequencer.tail_bytes);
        budget.journal_cache = limit(JOURNAL_CACHE_KEY, self.config.journal.tail_cache_bytes);
        budget.block_cache = limit(BLOCK_CACHE_KEY, self.config.sequencer.block_cache_bytes);
        budget.seals_early = !self.explicit.contains(SEAL_BYTES_KEY) && !self.explicit.contains(SEAL_AGE_KEY);
        budget
    }

    /// Returns warnings if the process may exceed the budget, or the budget exceeds the system's memory.
    pub fn warnings(&self) -> Vec<String> {
        let budget = self.budget();
        let beyond_system = self.system.limit().filter(|(limit, _)| self.budget > *limit).map(|(limit, of)| {
            format!("the memory budget of {budget} exceeds the {} available in the {of}", Size(limit / MIB * MIB))
        });
        let (sizes, sum) = (self.explicitly_configured_sizes(), self.explicitly_configured_bytes());
        let beyond_budget = (sum > self.budget).then(|| {
            let each: Vec<String> = sizes.iter().map(|(what, bytes)| format!("{what}: {}", Size(*bytes))).collect();
            format!(
                "explicit settings add up to {}, more than the memory budget of {budget} ({}); they stay in force, so \
                 the process may exceed the budget: remove them or raise process.memory",
                Size(sum),
                each.join(", ")
            )
        });
        let too_small = self.config.check_memory().err().map(|(key, why)| format!("{key}: {why}"));
        beyond_system.into_iter().chain(beyond_budget).chain(too_small).collect()
    }

    fn explicitly_configured_bytes(&self) -> u64 {
        self.explicitly_configured_sizes().iter().fold(0, |sum, (_, bytes)| sum.saturating_add(*bytes))
    }

    /// The memory settings that the operator set explicitly, each with its total size across all shards.
    fn explicitly_configured_sizes(&self) -> Vec<(String, u64)> {
        let Config { journal, sequencer, limits, shards, .. } = &self.config;
        let (core, gateway) = (self.config.has_role(RoleName::Core), self.config.has_role(RoleName::Gateway));
        let sizes = [
            (core, JOURNAL_CACHE_KEY, journal.tail_cache_bytes.0, 1),
            (core, JOURNAL_QUEUE_KEY, journal.queue_bytes_max.0, 1),
            (core, TAIL_BYTES_KEY, sequencer.tail_bytes.0, *shards),
            (core, SEAL_BYTES_KEY, sequencer.seal_bytes.0, *shards),
            (core, ROW_CACHE_KEY, sequencer.row_cache_bytes.0, 1),
            (core, BLOCK_CACHE_KEY, sequencer.block_cache_bytes.0, 1),
            (gateway, OUTBOUND_BYTES_KEY, limits.outbound_total_bytes, 1),
        ];
        let explicit = sizes.into_iter().filter(|(applies, key, ..)| *applies && self.explicit.contains(key));
        let named = |key: &str, times| if times > 1 { format!("{key} for {times} shards") } else { key.to_owned() };
        explicit.map(|(_, key, bytes, times)| (named(key, times), bytes.saturating_mul(times.into()))).collect()
    }

    fn shared_bytes(&self) -> u64 {
        // With thousands of shards, the fixed overhead is overestimated, because few shards use all the memory that the
        // estimate allows them. So assume that at least a third of the budget remains after the overhead.
        self.budget.saturating_sub(self.config.fixed_overhead_bytes()).max(self.budget / 3) / 4 * 3
    }
}

impl Config {
    /// Rejects a memory budget that is too small for the process.
    pub(super) fn check_memory(&self) -> Result<(), (&'static str, String)> {
        let least = self.memory_min();
        let Some(budget) = self.process.memory.filter(|budget| *budget < least) else { return Ok(()) };
        let who = match self.has_role(RoleName::Core) {
            true => format!("a node with {} shards", self.shards_min()),
            false => "a gateway".to_owned(),
        };
        let why = format!("{budget} is too small: {who} needs at least {least}; leave it out to use the default");
        Err(("process.memory", why))
    }

    /// The configured number of shards, or else the lowest default: a configuration is valid whatever the cores are.
    fn shards_min(&self) -> u16 {
        if self.shards == 0 { DEFAULT_SHARDS_MIN } else { self.shards }
    }

    fn memory_min(&self) -> Size {
        Size(self.fixed_overhead_bytes() + WORKING_BYTES_MIN)
    }

    fn fixed_overhead_bytes(&self) -> u64 {
        let shards = if self.has_role(RoleName::Core) { u64::from(self.shards_min()) } else { 0 };
        let index_bytes = if self.search.enabled { SEARCH_INDEX_BYTES } else { 0 };
        PROCESS_OVERHEAD_BYTES + shards * (SHARD_OVERHEAD_BYTES + index_bytes)
    }
}

/// Returns the settings that the memory budget would control, but that the operator has explicitly set to their default
/// values. `sources` lists the keys that each configuration source sets. A source that sets every budget-controlled key
/// is assumed to be a copy of the output of `skein config print`, so only its non-default values count as explicit.
pub(super) fn explicit_defaults(config: &Config, sources: &[Vec<String>]) -> BTreeSet<String> {
    let is_template =
        |keys: &&Vec<String>| BUDGET_CONTROLLED_KEYS.iter().all(|key| keys.iter().any(|named| named == key));
    let changed = changed_keys(config);
    let named = sources.iter().filter(|keys| !is_template(keys)).flatten();
    named
        .filter(|key| derived_keys().any(|derived| derived == *key) && !changed.contains(key.as_str()))
        .cloned()
        .collect()
}

/// The keys whose values follow the budget or the number of shards, unless they are set explicitly.
fn derived_keys() -> impl Iterator<Item = &'static str> {
    BUDGET_CONTROLLED_KEYS.into_iter().chain(per_shard::SCALED_KEYS)
}

/// Returns the [derived keys](derived_keys) whose values differ from the defaults.
fn changed_keys(config: &Config) -> BTreeSet<&'static str> {
    let defaults = if config.dev { Config::dev() } else { Config::default() };
    // Compare only these configuration sections, because the other sections may hold paths that are not UTF-8.
    let Config { process, journal, sequencer, limits, .. } = config.clone();
    let values = keys_of(&Config { process, journal, sequencer, limits, ..defaults.clone() });
    let defaults = keys_of(&defaults);
    let is_changed = |key: &&str| values.iter().any(|value| value.0 == *key && !defaults.contains(value));
    derived_keys().filter(is_changed).collect()
}
