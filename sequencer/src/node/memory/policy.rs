//! The memory budget's policy. From one measurement of memory use, it decides the cache limits, which shards write a
//! segment file early, and how many messages to admit. It uses no clock and does no I/O.
//!
//! Invariant: load alone never brings the admitted rate to zero, and neither does the resident size, which also depends
//! on connections and the allocator. The rate is zero only while unevictable memory exceeds the whole shared budget,
//! as it can when segments cannot be written or other leaders have larger budgets.

use std::cmp::Reverse;
use std::time::Duration;

use super::growth::RecentMemoryGrowth;
use super::rate::{Expiries, RecentRates, steady_rate};
use super::{CacheLimit, MemoryBudget, MemoryUsage, Pressure};
use crate::sort::cold_sort_by_key;

/// Time between measurements of memory use.
const MEASURE_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between measurements of memory use while it is growing fast. At 400,000 messages a second, 3 MB arrive in
/// one interval.
const BURST_MEASURE_INTERVAL: Duration = Duration::from_millis(50);
/// Minimum size of a shard's buffer of recently applied entries. It holds a few entries of the maximum size, so that
/// entries are not evicted before they are dispatched to clients.
const TAIL_BYTES_MIN: u64 = 256 << 10;
/// Minimum cache size. It lets the journal cache hold the entries that are about to be replicated or applied, and the
/// block cache hold the blocks of a few reads.
const CACHE_BYTES_MIN: u64 = 4 << 20;
/// Minimum number of records that a shard must have waiting before it writes a segment file earlier than `seal_age`
/// requires. The minimum does not apply when memory is short.
const EARLY_SEAL_RECORDS_MIN: u64 = 1024;
/// A shard with this many records waiting is sealed after half of `MemoryBudget::turnover`. Their ids are most of the
/// dedup window's memory, which that keeps below 3 MiB for each 1,000 messages a second.
const BUSY_SHARD_RECORDS_MIN: u64 = 4096;
/// While memory is short, entries are written to segment files sooner: the usual age limit, `MemoryBudget::turnover`,
/// is divided by this number.
const LOW_MEMORY_SEAL_AGE_DIVISOR: u32 = 6;
/// The lowest admitted rate within the limit on unevictable memory, as a fraction of the one that the budget sustains.
/// Beyond the limit, it falls to this fraction of that, so that it meets the rate of even very slow sealing.
const RATE_FRACTION_MIN: f64 = 1.0 / 16.0;
/// The part of the shared budget that the caches may have at the highest sustainable rate.
const CACHE_SHARE_AT_FULL_LOAD: f64 = 1.0 / 16.0;
/// How long a node counts as overloaded after it has refused a message.
const OVERLOAD_ENDS_AFTER: Duration = Duration::from_secs(2);

/// The measured memory use of one shard.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ShardLoad {
    pub(super) leads: bool,
    /// Whether proposing a `Seal` command would free memory: no earlier segment is still being written, and this
    /// replica is not far behind.
    pub(super) can_seal: bool,
    /// The message ids added to the dedup window since the previous measurement.
    pub(super) new_ids: u64,
    pub(super) unsealed_records: u64,
    pub(super) unsealed_bytes: u64,
    /// The age of the shard's oldest record that was added after the last `Seal` command (a flush of the journal to a
    /// segment).
    pub(super) age: Duration,
    pub(super) tail_bytes: u64,
    /// Whether the shard had heavy traffic recently: within a few multiples of `MemoryBudget::turnover`.
    pub(super) had_recent_burst: bool,
}

/// The memory limits and actions that apply until memory usage is next measured.
#[derive(Debug)]
pub(super) struct MemoryDecision {
    pub(super) pressure: Pressure,
    /// For each shard, the size limit of its buffer of recently applied entries.
    pub(super) tail_bytes: Vec<u64>,
    pub(super) journal_cache_bytes: u64,
    pub(super) block_cache_bytes: u64,
    /// Indexes of the shards that should write their entries to a segment file now.
    pub(super) seals: Vec<usize>,
}

/// A memory budget, and the state needed to enforce it from one measurement of memory use to the next.
pub(super) struct MemoryPolicy {
    budget: MemoryBudget,
    /// Bytes taken from the caches' memory budget because the process's resident memory exceeded its limit.
    withheld: u64,
    growth: RecentMemoryGrowth,
    rates: RecentRates,
    /// Whether unevictable memory is over its limit.
    refusing: bool,
    is_throttling: bool,
    /// The time for which the node still counts as overloaded.
    overloaded_for: Duration,
}

impl MemoryPolicy {
    pub(super) fn new(budget: MemoryBudget) -> MemoryPolicy {
        MemoryPolicy {
            budget,
            withheld: 0,
            growth: RecentMemoryGrowth::default(),
            rates: RecentRates::default(),
            refusing: false,
            is_throttling: false,
            overloaded_for: Duration::ZERO,
        }
    }

    pub(super) fn budget(&self) -> &MemoryBudget {
        &self.budget
    }

    /// Records a measurement, taken `elapsed` after the previous one, to learn how fast memory use grows.
    pub(super) fn observe_growth(&mut self, usage: &MemoryUsage, resident: Option<u64>, elapsed: Duration) {
        // Do not count time during which messages are refused. Memory use does not grow then, although the load is
        // probably still there.
        let elapsed = if self.refusing { Duration::ZERO } else { elapsed };
        self.growth.observe(usage.dedup, resident.unwrap_or(0), elapsed);
    }

    /// Records the messages that were applied in the last `elapsed`, and whether any were refused.
    pub(super) fn observe_traffic(&mut self, shards: &[ShardLoad], has_refused: bool, elapsed: Duration) {
        self.rates.observe(shards, elapsed);
        self.overloaded_for =
            if has_refused { OVERLOAD_ENDS_AFTER } else { self.overloaded_for.saturating_sub(elapsed) };
    }

    /// Whether the last decision limits messages to the [admission rate](Self::admission_rate).
    pub(super) fn is_throttling(&self) -> bool {
        self.is_throttling
    }

    /// The messages per second to admit to the shards that this node leads.
    pub(super) fn admission_rate(
        &self,
        usage: &MemoryUsage,
        resident: Option<u64>,
        shards: &[ShardLoad],
        expiries: &Expiries,
    ) -> f64 {
        if usage.unevictable_bytes() > self.budget.shared_bytes {
            return 0.0;
        }
        let (limit, highest_limit) = (self.unevictable_bytes_max(resident), self.unevictable_bytes_max(None));
        // A limit that has fallen does not count the sealed ids, which a lower rate would not free any sooner.
        let excess = (usage.unevictable_bytes().saturating_sub(highest_limit))
            .max(expiries.transient_bytes(usage).saturating_sub(limit));
        let room_left = 1.0 - excess as f64 / (self.budget.shared_bytes - highest_limit) as f64;
        let lowest = steady_rate(highest_limit) * RATE_FRACTION_MIN * room_left.max(RATE_FRACTION_MIN);
        let rate = expiries.sustainable_rate(usage, limit);
        self.rates.leader_share(rate.max(lowest), shards)
    }

    /// The time until memory usage is next measured.
    pub(super) fn time_until_next_measurement(&self) -> Duration {
        if self.is_memory_growing_fast() { BURST_MEASURE_INTERVAL } else { MEASURE_INTERVAL }
    }

    /// Whether the expected growth in memory use exceeds a quarter of the shared memory budget.
    fn is_memory_growing_fast(&self) -> bool {
        self.growth.expected_bytes() > self.budget.shared_bytes / 4
    }

    pub(super) fn decide(
        &mut self,
        usage: &MemoryUsage,
        resident: Option<u64>,
        shards: &[ShardLoad],
    ) -> MemoryDecision {
        self.adjust_bytes_withheld_from_caches(resident);
        let MemoryBudget { tail, journal_cache, block_cache, .. } = self.budget;
        let unevictable_max = self.unevictable_bytes_max(resident);
        // Hysteresis keeps the reported pressure from switching back and forth.
        self.refusing = usage.unevictable_bytes() > unevictable_max / 14 * if self.refusing { 13 } else { 14 };
        // An overload stays throttled when its first burst expires, or bursts and low rates would alternate.
        let is_overloaded = !self.overloaded_for.is_zero();
        let is_short = usage.unevictable_bytes() > unevictable_max / 7 * if is_overloaded { 1 } else { 5 };
        self.is_throttling = is_short;
        // A load that will need most of the memory gets short generations and small caches from its start. Later, the
        // ids of a long generation could not be freed in time, and evicting would leave pages partly used.
        let load = if is_overloaded { 1.0 } else { self.rates.total() / steady_rate(unevictable_max) };
        let is_heavy = usage.dedup > unevictable_max / 16 && load > 0.5;
        let cache_share_max = if is_heavy { ((1.0 - load) / 2.0).max(CACHE_SHARE_AT_FULL_LOAD) } else { 1.0 };

        let room = self.room_for_caches(usage).min((self.budget.shared_bytes as f64 * cache_share_max) as u64);
        let tail_bytes = recent_entry_buffer_limits(tail, room / 8 * 3, shards);
        let journal_cache_bytes = journal_cache.effective_cache_bytes(room / 4, CACHE_BYTES_MIN);
        let block_cache_bytes = block_cache.effective_cache_bytes(room / 8 * 3, CACHE_BYTES_MIN);
        let is_evicting = journal_cache.is_limited_by_memory_budget(journal_cache_bytes, usage.journal_cache)
            || block_cache.is_limited_by_memory_budget(block_cache_bytes, usage.block_cache)
            || shards
                .iter()
                .zip(&tail_bytes)
                .any(|(shard, limit)| tail.is_limited_by_memory_budget(*limit, shard.tail_bytes));

        let may_seal = self.budget.seals_early || is_short;
        let mut seals =
            if may_seal { select_shards_to_seal(shards, self.unsealed_bytes_target(is_short)) } else { Vec::new() };
        let pressure = match () {
            () if self.refusing || is_overloaded => Pressure::Refusing,
            () if is_short || !seals.is_empty() => Pressure::Sealing,
            () if is_evicting => Pressure::Evicting,
            () => Pressure::None,
        };
        seals.extend(
            (0..shards.len()).filter(|at| may_seal && self.is_old_enough_to_seal(&shards[*at], is_short || is_heavy)),
        );
        seals.sort_unstable();
        seals.dedup();
        MemoryDecision { pressure, tail_bytes, journal_cache_bytes, block_cache_bytes, seals }
    }

    /// Returns the limit on memory that cannot be evicted. Messages are throttled to stay below it. As the process's
    /// resident size rises from `resident_bytes_max` to `resident_bytes_critical`, the limit falls linearly from seven
    /// eighths to one eighth of the memory that the shards share.
    fn unevictable_bytes_max(&self, resident: Option<u64>) -> u64 {
        let MemoryBudget { shared_bytes, resident_bytes_max, resident_bytes_critical, .. } = self.budget;
        let (highest, lowest) = (shared_bytes / 8 * 7, shared_bytes / 8);
        let range = resident_bytes_critical.saturating_sub(resident_bytes_max).max(1);
        let excess = resident.unwrap_or(0).saturating_sub(resident_bytes_max).min(range);
        highest - (u128::from(highest - lowest) * u128::from(excess) / u128::from(range)) as u64
    }

    /// Adjusts how much of the memory budget is withheld from the caches. The amount rises quickly while the process's
    /// resident size is over its limit. It falls slowly, because freed memory is returned to the system with a delay.
    fn adjust_bytes_withheld_from_caches(&mut self, resident: Option<u64>) {
        let Some(resident) = resident else { return };
        let MemoryBudget { resident_bytes_max, shared_bytes, .. } = self.budget;
        self.withheld = match resident.checked_sub(resident_bytes_max) {
            Some(excess) => (self.withheld + excess / 4).min(shared_bytes),
            None if self.is_memory_growing_fast() => self.withheld,
            None => self.withheld.saturating_sub((resident_bytes_max - resident) / 32),
        };
    }

    /// The bytes of the memory budget that are left for the caches that have no fixed size. The expected growth in
    /// memory use is subtracted too. Since that growth is only a prediction, subtracting it never reduces the result
    /// below an eighth of the shared budget.
    fn room_for_caches(&self, usage: &MemoryUsage) -> u64 {
        let MemoryBudget { shared_bytes, tail, journal_cache, block_cache, .. } = self.budget;
        let caches = [(tail, usage.tails), (journal_cache, usage.journal_cache), (block_cache, usage.block_cache)];
        let fixed = caches.into_iter().filter(|(limit, _)| matches!(limit, CacheLimit::Fixed(_)));
        let taken =
            usage.unevictable_bytes() + usage.rows + usage.journal_index + fixed.map(|(_, used)| used).sum::<u64>();
        let free = shared_bytes.saturating_sub(taken + self.withheld);
        free.saturating_sub(self.growth.expected_bytes()).max(free.min(shared_bytes / 8))
    }

    /// Target for the memory that all shards together use for entries not yet written to segment files (those since
    /// each shard's last `Seal` command).
    fn unsealed_bytes_target(&self, is_short: bool) -> u64 {
        self.budget.shared_bytes / if is_short { 8 } else { 4 }
    }

    /// Whether the shard's entries that are not yet in a segment file are old enough to be written to one. A follower
    /// waits twice as long, so that it proposes the `Seal` command for this only if its leader does not.
    fn is_old_enough_to_seal(&self, shard: &ShardLoad, is_short: bool) -> bool {
        let (age_max, records_min) = match is_short {
            true => (self.budget.turnover / LOW_MEMORY_SEAL_AGE_DIVISOR, 1),
            false if shard.unsealed_records >= BUSY_SHARD_RECORDS_MIN => (self.budget.turnover / 2, 1),
            false if shard.had_recent_burst => (self.budget.turnover, 1),
            false => (self.budget.turnover, EARLY_SEAL_RECORDS_MIN),
        };
        let patience = if shard.leads { 1 } else { 2 };
        shard.can_seal && shard.unsealed_records >= records_min * u64::from(patience) && shard.age >= age_max * patience
    }
}

/// Selects the shards to seal, that is, to flush from the journal to segments. Shards with the most unflushed data are
/// selected first, until the remaining unflushed data is well below `target`. Shards led by other nodes are selected
/// only once the unflushed total reaches 1.5 times `target`. If all nodes have the same memory budget, the leaders of
/// those shards flush them before that happens.
fn select_shards_to_seal(shards: &[ShardLoad], target: u64) -> Vec<usize> {
    let mut open: Vec<usize> = (0..shards.len()).filter(|at| shards[*at].can_seal).collect();
    let total: u64 = open.iter().map(|at| shards[*at].unsealed_bytes).sum();
    if total <= target {
        return Vec::new();
    }
    cold_sort_by_key(&mut open, |at| Reverse(shards[*at].unsealed_bytes));
    let mut left = total;
    let chosen = open.into_iter().take_while(|at| {
        let is_needed = left > target / 4 * 3;
        left -= shards[*at].unsealed_bytes;
        is_needed
    });
    chosen.filter(|at| shards[*at].leads || total > target / 2 * 3).collect()
}

/// Computes the size limit of each shard's buffer of recently applied entries. Every shard gets an equal part of the
/// `room` bytes available. Busy shards also share the bytes that the other shards do not use.
fn recent_entry_buffer_limits(limit: CacheLimit, room: u64, shards: &[ShardLoad]) -> Vec<u64> {
    let equal = room / shards.len().max(1) as u64;
    let is_busy = |shard: &&ShardLoad| shard.tail_bytes >= equal / 2;
    let quiet_bytes: u64 = shards.iter().filter(|shard| !is_busy(shard)).map(|shard| shard.tail_bytes).sum();
    let of_busy = room.saturating_sub(quiet_bytes) / shards.iter().filter(is_busy).count().max(1) as u64;
    shards
        .iter()
        .map(|shard| limit.effective_cache_bytes(if is_busy(&shard) { of_busy } else { equal }, TAIL_BYTES_MIN))
        .collect()
}

impl CacheLimit {
    fn effective_cache_bytes(self, room: u64, bytes_min: u64) -> u64 {
        match self {
            CacheLimit::AtMost(bytes) => room.max(bytes_min).min(bytes),
            CacheLimit::Fixed(bytes) => bytes,
        }
    }

    /// Whether the memory budget is what limits this cache's size: the cache is nearly full, and `limit` is below its
    /// configured size.
    fn is_limited_by_memory_budget(self, limit: u64, used: u64) -> bool {
        matches!(self, CacheLimit::AtMost(bytes) if limit < bytes) && used >= limit / 8 * 7
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn policy() -> MemoryPolicy {
        MemoryPolicy::new(MemoryBudget { resident_bytes_max: 400 * MIB, ..MemoryBudget::new(320 * MIB) })
    }

    fn leader_load(unsealed_bytes: u64) -> ShardLoad {
        let unsealed_records = unsealed_bytes / 64;
        ShardLoad { leads: true, can_seal: true, unsealed_bytes, unsealed_records, ..ShardLoad::default() }
    }

    fn dedup_usage(bytes: u64) -> MemoryUsage {
        MemoryUsage { dedup: bytes, ..MemoryUsage::default() }
    }

    fn cache_bytes(decision: &MemoryDecision) -> u64 {
        decision.tail_bytes.iter().sum::<u64>() + decision.journal_cache_bytes + decision.block_cache_bytes
    }

    #[test]
    fn caches_shrink_first_then_shards_are_sealed_and_refusals_come_last() {
        let shards = [ShardLoad { tail_bytes: 60 * MIB, age: Duration::from_secs(15), ..leader_load(MIB) }; 2];
        let mut policy = policy();
        let mut at = |mib| policy.decide(&dedup_usage(mib * MIB), None, &shards);
        let evicting = at(120);
        assert_eq!((evicting.pressure, cache_bytes(&evicting)), (Pressure::Evicting, 200 * MIB));
        assert!(evicting.seals.is_empty());
        let sealing = at(220);
        assert_eq!((sealing.pressure, sealing.seals), (Pressure::Sealing, vec![0, 1]));
        assert_eq!(at(281).pressure, Pressure::Refusing);
        assert_eq!(at(270).pressure, Pressure::Refusing);
        assert_eq!(at(259).pressure, Pressure::Sealing);
    }

    #[test]
    fn a_shard_with_few_old_records_is_sealed_only_if_it_had_a_recent_write_burst() {
        let quiet = ShardLoad { age: Duration::from_secs(61), ..leader_load(640) };
        let after_burst = ShardLoad { had_recent_burst: true, ..quiet };
        let too_young = ShardLoad { age: Duration::from_secs(30), ..after_burst };
        let empty = ShardLoad { unsealed_records: 0, ..after_burst };
        assert_eq!(policy().decide(&dedup_usage(0), None, &[quiet, after_burst, too_young, empty]).seals, [1]);
    }

    #[test]
    fn a_shard_with_many_records_is_sealed_after_half_a_minute() {
        let load = |unsealed_records, seconds| ShardLoad {
            unsealed_records,
            age: Duration::from_secs(seconds),
            ..leader_load(MIB)
        };
        let shards = [load(4095, 30), load(4096, 29), load(4096, 30), ShardLoad { leads: false, ..load(4096, 59) }];
        assert_eq!(policy().decide(&dedup_usage(0), None, &shards).seals, [2]);
    }

    #[test]
    fn shards_with_the_most_unsealed_data_are_sealed_and_followers_wait_longer_than_leaders() {
        let seals = |leads, mib: [u64; 4]| {
            let shards = mib.map(|mib| ShardLoad { leads, ..leader_load(mib * MIB) });
            policy().decide(&dedup_usage(0), None, &shards).seals
        };
        assert!(seals(true, [10, 40, 10, 20]).is_empty());
        assert_eq!(seals(true, [10, 40, 11, 20]), [1]);
        assert!(seals(false, [10, 40, 11, 20]).is_empty());
        assert_eq!(seals(false, [10, 50, 21, 40]), [1, 3]);
    }

    #[test]
    fn a_busy_shard_is_sealed_after_a_minute_unless_early_sealing_is_off() {
        let old = |bytes| ShardLoad { age: Duration::from_secs(60), ..leader_load(bytes) };
        let shards = [old(MIB), old(1024), leader_load(MIB), ShardLoad { can_seal: false, ..old(MIB) }];
        assert_eq!(policy().decide(&dedup_usage(0), None, &shards).seals, [0]);
        let mut explicit = MemoryPolicy::new(MemoryBudget { seals_early: false, ..MemoryBudget::new(320 * MIB) });
        assert!(explicit.decide(&dedup_usage(0), None, &shards).seals.is_empty());
        assert_eq!(explicit.decide(&dedup_usage(220 * MIB), None, &shards).seals, [0, 1], "but before refusing");
    }

    #[test]
    fn excess_resident_size_shrinks_caches_temporarily_without_refusing_messages() {
        let mut policy = policy();
        let mut after =
            |mib| (0..200).map(|_| policy.decide(&dedup_usage(0), Some(mib * MIB), &[leader_load(0)])).last().unwrap();
        let squeezed = after(500);
        assert_eq!(cache_bytes(&squeezed), TAIL_BYTES_MIN + 2 * CACHE_BYTES_MIN);
        assert_ne!(squeezed.pressure, Pressure::Refusing);
        assert_eq!(cache_bytes(&after(300)), 320 * MIB);
    }

    #[test]
    fn a_rising_resident_size_makes_refusals_start_earlier_but_they_still_end() {
        let budget = MemoryBudget { resident_bytes_critical: 500 * MIB, ..policy().budget };
        let refuses = |dedup_mib, resident_mib| {
            let mut policy = MemoryPolicy::new(budget.clone());
            let decision = policy.decide(&dedup_usage(dedup_mib * MIB), Some(resident_mib * MIB), &[leader_load(0)]);
            decision.pressure == Pressure::Refusing
        };
        for (resident_mib, dedup_mib_max) in [(0, 280), (400, 280), (450, 160), (500, 40), (9_000, 40)] {
            assert!(!refuses(dedup_mib_max - 1, resident_mib), "at {resident_mib} MiB");
            assert!(refuses(dedup_mib_max + 1, resident_mib), "at {resident_mib} MiB");
        }
    }

    #[test]
    fn a_burst_shrinks_the_caches_before_it_needs_their_memory_and_for_as_long_as_it_is_refused() {
        let mut policy = policy();
        let mut after = |dedup_mib, seconds| {
            let usage = dedup_usage(dedup_mib * MIB);
            policy.observe_growth(&usage, None, Duration::from_secs(seconds));
            (cache_bytes(&policy.decide(&usage, None, &[leader_load(0)])) / MIB, policy.time_until_next_measurement())
        };
        assert_eq!(after(0, 1), (320, MEASURE_INTERVAL));
        assert_eq!(after(16, 1), (40, BURST_MEASURE_INTERVAL));
        assert_eq!(after(16, 60), (304, MEASURE_INTERVAL));
        after(288, 1);
        assert_eq!(after(288, 60).1, BURST_MEASURE_INTERVAL);
    }

    #[test]
    fn a_fixed_cache_keeps_its_size_and_the_others_shrink() {
        let budget = MemoryBudget { block_cache: CacheLimit::Fixed(999 * MIB), ..MemoryBudget::new(320 * MIB) };
        let usage = MemoryUsage { block_cache: 900 * MIB, ..MemoryUsage::default() };
        let decision = MemoryPolicy::new(budget).decide(&usage, None, &[leader_load(0)]);
        assert_eq!((decision.block_cache_bytes, decision.journal_cache_bytes), (999 * MIB, CACHE_BYTES_MIN));
        assert_ne!(decision.pressure, Pressure::Refusing);
    }

    #[test]
    fn a_busy_shard_gets_the_buffer_memory_that_idle_shards_do_not_use() {
        let shards = [9, 1, 1, 0].map(|mib| ShardLoad { tail_bytes: mib * MIB, ..ShardLoad::default() });
        let limits = recent_entry_buffer_limits(CacheLimit::AtMost(64 * MIB), 40 * MIB, &shards);
        assert_eq!(limits, [38 * MIB, 10 * MIB, 10 * MIB, 10 * MIB]);
    }
}
