//! Measures the shards' memory use and applies the memory policy's decisions.
//!
//! Invariants: this task has at most one Raft proposal in flight per shard, and measuring memory never waits for a
//! proposal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use logstore::Journal;
use logstore::id::{LogIndex, ShardId};
use logstore::segment::BlockCache;
use parking_lot::Mutex;

use super::policy::{MemoryDecision, MemoryPolicy, ShardLoad};
use super::rate::Expiries;
use super::{CacheLimit, MemoryBudget, MemoryUsage, Pressure};
use crate::Command;
use crate::node::host::replicas::HostedReplicas;
use crate::runtime::{self, Instant};
use crate::shard::Shard;
use crate::shard::admission::Throttle;
use crate::state::StateMemory;

/// Estimated memory per record that is not yet in a segment file: a 40-byte index entry in a vector that grows by
/// doubling, plus the record's share of its conversation's state row.
const UNSEALED_RECORD_BYTES: u64 = 64;
/// A Raft follower with more unapplied entries than this counts as lagging. It is not asked to write a segment early,
/// because its unapplied entries may already include a `Seal` command, which writes one.
const LAG_ENTRIES_MAX: u64 = 256;
/// How long to wait for normal traffic to produce a log entry before proposing a no-op entry. An entry is needed
/// because old message ids leave the deduplication window only when a new log entry is applied.
const DEDUP_EXPIRY_GRACE_MS: u64 = 2_000;
/// On an idle shard, a no-op entry is proposed to expire the message ids in the dedup window. This is done only if the
/// ids take at least this many bytes, or if memory is short.
const DEDUP_BYTES_MIN_FOR_EXPIRY_NOOP: u64 = 64 << 10;
/// A shard counts as having a burst of traffic if its deduplication window takes at least this many bytes (about 2,000
/// message ids).
const DEDUP_WINDOW_BURST_THRESHOLD_BYTES: u64 = 2048 * StateMemory::DEDUP_ID_BYTES;
/// How long the cleanup after a burst of traffic lasts, in multiples of `MemoryBudget::turnover`. During the cleanup,
/// records are written to segment files and old message ids are expired even if there are only a few. The reason is
/// that the last objects of a burst are scattered over the allocator's pages, and each would keep a whole page
/// resident.
const BURST_CLEANUP_TURNOVERS: u32 = 4;
/// How long the block cache stays filled without any lookup, in multiples of `MemoryBudget::turnover`.
const UNUSED_BLOCKS_TURNOVERS: u32 = 2;
/// The size up to which the tails together, and the journal's cache, keep more than the last seconds of entries. Larger
/// caches save few reads, and make every message touch fresh memory.
const QUIET_CACHE_BYTES: u64 = 32 << 20;
/// The retry delay after a proposal was refused.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The node logs that it has stopped refusing messages for lack of memory only after this long without such a refusal.
/// The delay is needed because, at the memory limit, refusals start and stop many times a second.
const REFUSALS_END_AFTER: Duration = Duration::from_secs(5);

/// Enforces the memory budget of one node.
pub(super) struct MemoryGovernor {
    policy: MemoryPolicy,
    throttle: Arc<Throttle>,
    replicas: Arc<HostedReplicas>,
    /// The replicas that were running at the last measurement, in order of shard id.
    shards: Vec<GovernedShard>,
    journal: Journal,
    blocks: Arc<BlockCache>,
    /// The number of lookups in the block cache so far, and when it last rose.
    block_lookups: (u64, Instant),
    usage: Arc<Mutex<MemoryUsage>>,
    /// The proposals in flight. Each future returns the id of its shard.
    proposals: FuturesUnordered<BoxFuture<'static, ShardId>>,
    measured_at: Instant,
    /// The last time at which messages were being refused for lack of memory. `None` once the end of that period has
    /// been logged.
    refused_at: Option<Instant>,
}

/// A shard, and what the memory governor remembers about it between measurements of memory use.
struct GovernedShard {
    shard: Arc<Shard>,
    /// The number of the current journal generation (the entries since the last flush to a segment), and the last time
    /// at which that generation was seen to have no records.
    generation: (u64, Instant),
    /// The next time at which old entries are evicted from the shard's buffer of recently applied entries.
    ages_at: Instant,
    /// The shard's applied log index at the time when old entries were last evicted from its buffer of applied entries.
    aged_upto: LogIndex,
    is_proposing: bool,
    /// The number of ids that had been added to the dedup window at the last measurement.
    ids_added: Option<u64>,
    /// The time until which the memory governor (the task that enforces the memory budget) keeps freeing the shard's
    /// memory after a burst of traffic.
    burst_cleanup_ends_at: Instant,
}

impl MemoryGovernor {
    pub(super) fn new(
        budget: MemoryBudget,
        replicas: Arc<HostedReplicas>,
        blocks: Arc<BlockCache>,
        usage: Arc<Mutex<MemoryUsage>>,
    ) -> MemoryGovernor {
        MemoryGovernor {
            policy: MemoryPolicy::new(budget),
            throttle: Arc::new(Throttle::new(Instant::runtime_now())),
            journal: replicas.journal().clone(),
            replicas,
            shards: Vec::new(),
            blocks,
            block_lookups: (0, Instant::runtime_now()),
            usage,
            proposals: FuturesUnordered::new(),
            measured_at: Instant::runtime_now(),
            refused_at: None,
        }
    }

    /// Runs the task that enforces the memory budget, until the node stops.
    pub(super) async fn run(mut self) {
        while !self.replicas.is_stopping() {
            self.enforce_budget(Instant::runtime_now());
            let interval = self.policy.time_until_next_measurement();
            let MemoryGovernor { proposals, shards, replicas, .. } = &mut self;
            let answers = async {
                while let Some(id) = proposals.next().await {
                    if let Ok(at) = shards.binary_search_by_key(&id, |watched| watched.shard.id()) {
                        shards[at].is_proposing = false;
                    }
                }
                replicas.until_stopping().await;
            };
            let _ = runtime::within(runtime::time_until_next_tick(interval), answers).await;
        }
    }

    /// Starts governing the replicas that have opened since the last measurement, and forgets those that have closed.
    fn follow_local_replicas(&mut self, now: Instant) {
        let running = self.replicas.running();
        if running.iter().map(Arc::as_ptr).eq(self.shards.iter().map(|watched| Arc::as_ptr(&watched.shard))) {
            return;
        }
        let mut known: BTreeMap<_, _> = self.shards.drain(..).map(|watched| (watched.shard.id(), watched)).collect();
        let (period, count) = (self.policy.budget().turnover / 2, running.len() as u32);
        let govern = |(shard, at): (Arc<Shard>, u32)| {
            let kept = known.remove(&shard.id()).filter(|watched| Arc::ptr_eq(&watched.shard, &shard));
            // Give each shard a different eviction time, so that their buffers of applied entries are not all trimmed
            // at once.
            kept.unwrap_or_else(|| GovernedShard::new(shard, now + period + period * at / count, now))
        };
        self.shards = running.into_iter().zip(0..).map(govern).collect();
    }

    fn enforce_budget(&mut self, now: Instant) {
        self.follow_local_replicas(now);
        self.evict_old_entries(now);
        self.evict_unused_blocks(now);
        let (mut usage, loads) = self.measure(now);
        let resident = (self.policy.budget().resident_bytes)();
        let elapsed = now - std::mem::replace(&mut self.measured_at, now);
        self.policy.observe_growth(&usage, resident, elapsed);
        self.policy.observe_traffic(&loads, self.throttle.take_has_refused(), elapsed);
        let decision = self.policy.decide(&usage, resident, &loads);
        let rate = || self.policy.admission_rate(&usage, resident, &loads, &self.dedup_expiries());
        self.throttle.set_rate(self.policy.is_throttling().then(rate), now);
        self.limit_caches(&decision, &usage);
        self.apply_decision(&decision);
        self.expire_dedup_windows(now, decision.pressure);
        usage.pressure = decision.pressure;
        *self.usage.lock() = usage;
        export_memory_usage_metrics(&usage, &self.journal);
        self.log_memory_pressure_refusals(&usage, resident, now);
    }

    fn log_memory_pressure_refusals(&mut self, usage: &MemoryUsage, resident: Option<u64>, now: Instant) {
        if usage.pressure != Pressure::Refusing {
            if self.refused_at.take_if(|at| now - *at >= REFUSALS_END_AFTER).is_some() {
                tracing::info!("memory use is back within the budget: all messages are accepted again");
            }
        } else if self.refused_at.replace(now).is_none() {
            tracing::warn!(
                dedup_bytes = usage.dedup,
                unsealed_bytes = usage.unsealed,
                queued_bytes = usage.queues,
                resident_bytes = resident,
                "the memory budget is exhausted: the heaviest senders are refused with busy; raise process.memory"
            );
        }
    }

    fn measure(&mut self, now: Instant) -> (MemoryUsage, Vec<ShardLoad>) {
        let journal = self.journal.memory();
        let mut usage = MemoryUsage {
            journal_index: journal.index_bytes,
            journal_cache: journal.cache_bytes,
            block_cache: self.blocks.figures().bytes,
            ..MemoryUsage::default()
        };
        let turnover = self.policy.budget().turnover;
        let loads = self.shards.iter_mut().map(|watched| watched.measure(now, turnover, &mut usage)).collect();
        (usage, loads)
    }

    fn dedup_expiries(&self) -> Expiries {
        let mut expiries = Expiries::new();
        for GovernedShard { shard, .. } in &self.shards {
            let now = shard.now();
            shard.read(|state, _| {
                state.dedup_expiries().for_each(|(at, bytes)| expiries.add(at.0.wrapping_sub(now.0) as i64, bytes));
            });
        }
        expiries
    }

    fn limit_caches(&self, decision: &MemoryDecision, usage: &MemoryUsage) {
        let MemoryBudget { tail, journal_cache, .. } = *self.policy.budget();
        let length = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        self.journal.limit_cache(length(match journal_cache {
            // Payloads are about half of the tails, so both reach about equally far back, and share those bytes.
            CacheLimit::AtMost(_) => decision.journal_cache_bytes.min(QUIET_CACHE_BYTES.max(usage.tails / 2)),
            CacheLimit::Fixed(bytes) => bytes,
        }));
        self.blocks.set_capacity(decision.block_cache_bytes);
        let (CacheLimit::AtMost(tail_bytes_max) | CacheLimit::Fixed(tail_bytes_max)) = tail;
        for (watched, tail_bytes) in self.shards.iter().zip(&decision.tail_bytes) {
            watched.shard.core.tail().limit(length(*tail_bytes), length(tail_bytes_max));
            if let CacheLimit::AtMost(_) = tail {
                watched.shard.core.tail().limit_span_above(length(QUIET_CACHE_BYTES) / self.shards.len());
            }
        }
    }

    fn apply_decision(&mut self, decision: &MemoryDecision) {
        for watched in &self.shards {
            watched.shard.proposer.admission.set(&self.throttle, self.policy.is_throttling());
        }
        metrics::counter!("skein_memory_seals_total").increment(decision.seals.len() as u64);
        decision.seals.iter().for_each(|at| self.propose(*at, Command::Seal));
    }

    /// Evicts old entries from two caches: each shard's buffer of applied entries, and the journal's cache of entries
    /// already in segments. Otherwise they would stay after a burst of traffic, since no newer entries arrive to push
    /// them out.
    fn evict_old_entries(&mut self, now: Instant) {
        let MemoryBudget { tail, journal_cache, turnover, .. } = *self.policy.budget();
        let due = self.shards.iter_mut().filter(|watched| watched.ages_at <= now);
        for GovernedShard { shard, ages_at, aged_upto, .. } in due {
            *ages_at = now + turnover / 2;
            let old = std::mem::replace(aged_upto, shard.applied());
            if let CacheLimit::AtMost(_) = tail {
                shard.core.tail().forget_upto(old);
            }
            if let (CacheLimit::AtMost(_), Some(sealed)) = (journal_cache, shard.core.sealing().checkpoint()) {
                self.journal.evict_upto(shard.id(), old.min(sealed.index()));
            }
        }
    }

    /// Empties the block cache once nothing has used it for a while. As with the other caches, no newer blocks arrive
    /// to push out those of a burst.
    fn evict_unused_blocks(&mut self, now: Instant) {
        let MemoryBudget { block_cache: CacheLimit::AtMost(_), turnover, .. } = *self.policy.budget() else { return };
        let cache = self.blocks.figures();
        let lookups = cache.hits + cache.reads + cache.page_hits + cache.page_reads;
        let (known_lookups, used_at) = self.block_lookups;
        if lookups != known_lookups {
            self.block_lookups = (lookups, now);
        } else if cache.bytes > 0 && now - used_at >= turnover * UNUSED_BLOCKS_TURNOVERS {
            self.blocks.clear();
        }
    }

    /// Proposes a no-op entry to idle shards. Message ids expire from the dedup window by entry timestamps, so an idle
    /// shard needs a new entry to free them.
    fn expire_dedup_windows(&mut self, now: Instant, pressure: Pressure) {
        let is_short = pressure >= Pressure::Sealing;
        for at in 0..self.shards.len() {
            if self.shards[at].should_propose_dedup_expiry_noop(now, is_short) {
                self.propose(at, Command::Probe);
            }
        }
    }

    fn propose(&mut self, at: usize, command: Command) {
        self.shards[at].is_proposing = true;
        let shard = self.shards[at].shard.clone();
        let proposal = async move {
            let is_probe = matches!(command, Command::Probe);
            // Wait after a failure, and also after a successful probe (a no-op entry that advances the log's time). If
            // the leader's clock is behind, the probe's timestamp may be too early to expire any message ids.
            if shard.execute(command).await.is_err() || is_probe {
                runtime::sleep(RETRY_AFTER).await;
            }
            shard.id()
        };
        self.proposals.push(proposal.boxed());
    }
}

impl GovernedShard {
    fn new(shard: Arc<Shard>, ages_at: Instant, now: Instant) -> GovernedShard {
        let aged_upto = shard.applied();
        GovernedShard {
            shard,
            generation: (0, now),
            ages_at,
            aged_upto,
            is_proposing: false,
            ids_added: None,
            burst_cleanup_ends_at: now,
        }
    }

    /// Measures the shard's memory use, adds it to `usage`, and returns the shard's load.
    fn measure(&mut self, now: Instant, turnover: Duration, usage: &mut MemoryUsage) -> ShardLoad {
        let GovernedShard { shard, generation, .. } = self;
        let (number, memory, unsealed_records, can_compact) =
            shard.read(|state, records| (state.generation(), state.memory(), records.len(), state.can_compact_dedup()));
        if can_compact {
            shard.core.with_state(|state| state.compact_dedup());
        }
        if number != generation.0 || unsealed_records == 0 {
            *generation = (number, now);
        }
        let StateMemory { dedup_bytes, dedup_ids_added, written_row_bytes, cached_row_bytes } = memory;
        let new_ids =
            self.ids_added.replace(dedup_ids_added).map_or(0, |before| dedup_ids_added.saturating_sub(before));
        let unsealed_bytes = unsealed_records * UNSEALED_RECORD_BYTES + written_row_bytes;
        let (kept, undelivered) = shard.core.tail().bytes();
        let tail_bytes = (kept - undelivered) as u64;
        usage.dedup += dedup_bytes;
        usage.unsealed += unsealed_bytes;
        usage.queues += (shard.proposer.queued_bytes() + undelivered) as u64;
        usage.rows += cached_row_bytes;
        usage.tails += tail_bytes;
        let (leads, age) = (shard.leads(), now - generation.1);
        let is_sealing = shard.core.sealing().published() + 1 < number;
        let can_seal = !is_sealing && !self.is_proposing && !self.is_lagging();
        if dedup_bytes >= DEDUP_WINDOW_BURST_THRESHOLD_BYTES {
            self.burst_cleanup_ends_at = now + turnover * BURST_CLEANUP_TURNOVERS;
        }
        let had_recent_burst = now < self.burst_cleanup_ends_at;
        ShardLoad { leads, can_seal, new_ids, unsealed_records, unsealed_bytes, age, tail_bytes, had_recent_burst }
    }

    fn is_lagging(&self) -> bool {
        let shard = &self.shard;
        shard.journal.last_index(shard.id()).0.saturating_sub(shard.applied().0) > LAG_ENTRIES_MAX
    }

    /// Whether this node should propose a no-op log entry, so that old message ids expire from the deduplication
    /// window. A Raft follower proposes one only if it is short of memory.
    fn should_propose_dedup_expiry_noop(&self, now: Instant, is_short: bool) -> bool {
        let Some(expiry) = self.shard.read(|state, _| state.dedup_expiry()) else { return false };
        if self.is_proposing
            || self.shard.now().0 <= expiry.0.saturating_add(DEDUP_EXPIRY_GRACE_MS)
            || self.is_lagging()
        {
            return false;
        }
        let is_large = || self.shard.read(|state, _| state.memory().dedup_bytes) >= DEDUP_BYTES_MIN_FOR_EXPIRY_NOOP;
        is_short || (self.shard.leads() && (now < self.burst_cleanup_ends_at || is_large()))
    }
}

fn export_memory_usage_metrics(usage: &MemoryUsage, journal: &Journal) {
    for (part, bytes) in usage.parts() {
        metrics::gauge!("skein_memory_used_bytes", "part" => part).set(bytes as f64);
    }
    metrics::gauge!("skein_memory_pressure").set(f64::from(usage.pressure as u8));
    let files = journal.usage();
    let file_count = (files.files + files.files_ready) as u64;
    metrics::gauge!("skein_journal_disk_bytes").set((file_count * files.file_bytes) as f64);
}
