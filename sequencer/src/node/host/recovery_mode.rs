//! Read-only recovery mode (`--read-around-damage`): serves the intact part of each shard's log.
//!
//! Invariants: no entry is appended or purged, and no segment is written or compacted. Raft does not run, and every
//! proposal is refused. The node serves a past state that every replica went through, and serves records as they were
//! written.

use std::collections::BTreeSet;
use std::sync::Arc;

use logstore::id::{LogIndex, ShardId};
use logstore::io::Disk;
use logstore::segment::BlockCache;
use logstore::{EntryKind, Journal, JournalDamage};

use super::Sequencer;
use super::bucket_table::ShardLayout;
use crate::node::SequencerOptions;
use crate::raft::clock::ClusterClock;
use crate::shard::core::{CoreOptions, ShardCore};
use crate::shard::proposer::Proposer;
use crate::shard::sealing::{CompactionPolicy, SalvagedShard};
use crate::shard::{Shard, sealing};
use crate::sort::cold_sort_by_key;
use crate::store::SealedRows;
use crate::store::staging::{SEGMENTS_DIR, Staging};
use crate::{Error, Result, ShardScale, SystemClock, runtime};

/// Bytes of log entries that are read and applied per batch.
const REPLAY_BATCH_BYTES: usize = 4 << 20;

/// Opens every shard in read-only recovery mode, using only the undamaged part of its log.
pub(crate) async fn open(options: SequencerOptions, journal: Journal, damage: JournalDamage) -> Result<Sequencer> {
    let cache = Arc::new(BlockCache::new(options.block_cache_bytes));
    let opening = RecoveryModeShardOpener {
        options,
        disk: logstore::io::scratch(journal.disk().clone()),
        journal,
        damage,
        cache,
    };
    let mut shards = Vec::new();
    for id in opening.stored_shard_ids()? {
        shards.push(opening.open_shard(id).await?);
    }
    let plan = shards.iter().filter_map(|shard| ShardLayout::from_shard_state(&shard.core));
    let plan = plan.min_by_key(|layout| std::cmp::Reverse(layout.table().epoch()));
    let plan = plan.ok_or(Error::NothingSound)?;
    let known: BTreeSet<ShardId> = shards.iter().map(|shard| shard.id()).collect();
    for id in plan.shards().filter(|id| !known.contains(id)).collect::<BTreeSet<_>>() {
        shards.push(opening.open_shard(id).await?);
    }
    cold_sort_by_key(&mut shards, |shard| shard.id());
    let shards: Vec<_> = shards.into_iter().map(Arc::new).collect();
    let found = opening.damage.found.iter().map(ToString::to_string).collect();
    Sequencer::in_recovery_mode(opening.options.node, shards, &plan, found)
}

struct RecoveryModeShardOpener {
    options: SequencerOptions,
    journal: Journal,
    damage: JournalDamage,
    /// An in-memory overlay on the disk. Writes made while opening the state store go to it and are discarded.
    disk: Arc<dyn Disk>,
    cache: Arc<BlockCache>,
}

impl RecoveryModeShardOpener {
    /// Every data shard that has data in the journal or in segments.
    fn stored_shard_ids(&self) -> Result<BTreeSet<ShardId>> {
        let unreadable = |source| logstore::Error::Io { operation: "list", path: SEGMENTS_DIR.to_owned(), source };
        let dirs = self.disk.list_dirs(SEGMENTS_DIR).map_err(unreadable)?;
        let staged = Staging::all_on(&self.disk)?;
        let sealed =
            dirs.iter().filter_map(|name| name.parse().ok()).map(ShardId).filter(|shard| !staged.contains(shard));
        Ok(self.journal.shards().into_iter().chain(sealed).filter(|shard| *shard != ShardId::META).collect())
    }

    async fn open_shard(&self, id: ShardId) -> Result<Shard> {
        let (disk, cache) = (self.disk.clone(), self.cache.clone());
        let around = runtime::run_blocking(id, move || Ok(sealing::salvage_shard(&disk, id, &cache))).await?;
        let SalvagedShard { state, sealed, mut damage, is_newest, is_alone } = around;
        // Make the row cache unlimited. All state rows then stay in memory, so none is ever loaded from segment files.
        let options = CoreOptions {
            row_cache_bytes: usize::MAX,
            tail_bytes: self.options.tail_bytes,
            seal_bytes: u64::MAX,
            scale: ShardScale::default(),
        };
        let rows = Arc::new(SealedRows::new(sealed.clone(), 0));
        let core = Arc::new(ShardCore::from_segments(state, sealed, rows, None, options));
        if is_newest {
            let upto = self.last_committed_index(id, is_alone);
            if let Err(error) = self.replay_journal(&core, upto).await {
                damage.push(format!("replay stopped at entry {}: {error}", core.applied()));
            }
            damage.extend(self.describe_lost_entries(&core));
        }
        if core.applied() == LogIndex(0) && damage.is_empty() {
            damage.push("no data was found for this shard".to_owned());
        }
        core.wake();
        let proposer = Proposer::read_only();
        let SequencerOptions { merge_inputs, drop_within, .. } = self.options;
        let clock = ClusterClock::new(Arc::new(SystemClock));
        let merge_when = CompactionPolicy::new(merge_inputs, drop_within, clock.clone());
        let journal = self.journal.clone();
        Ok(Shard {
            core,
            proposer,
            forward: None,
            group: None,
            journal,
            clock,
            merge_when,
            keeps_sealed: false,
            damage,
        })
    }

    /// Returns the index of the shard's last log entry that is known to be committed, and so may be applied. On a
    /// standalone node, every stored entry is committed.
    fn last_committed_index(&self, id: ShardId, is_alone: bool) -> LogIndex {
        let log = self.journal.shard_log(id);
        let last = if is_alone { log.last } else { log.committed };
        last.map_or(LogIndex(0), |last| last.index)
    }

    async fn replay_journal(&self, core: &Arc<ShardCore>, upto: LogIndex) -> Result<()> {
        let mut next = core.applied().next();
        while next <= upto {
            let (journal, shard) = (self.journal.clone(), core.shard());
            let read = move || Ok(journal.read(shard, next..upto.next(), REPLAY_BATCH_BYTES)?);
            for entry in runtime::run_blocking(shard, read).await? {
                if entry.kind == EntryKind::Normal {
                    core.apply_when_ready(entry.id.index, &entry.payload).await?;
                } else {
                    core.skip(entry.id.index);
                }
                next = entry.id.index.next();
            }
        }
        Ok(())
    }

    fn describe_lost_entries(&self, core: &ShardCore) -> Option<String> {
        let end = self.damage.ends.get(&core.shard())?;
        let from = core.applied().max(*end).next();
        Some(format!("entries from {from} on may be lost: the journal is damaged at that position"))
    }
}
