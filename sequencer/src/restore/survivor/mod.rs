//! Recovery from a lost majority: turns the replicas of one surviving node into the shards of a new history (data
//! timeline).
//!
//! ```text
//! apply each shard's whole log, write it to segments --> repeat erasures that a shard lacks --> start new history
//! ```
//!
//! Invariants:
//!
//! - Every readable entry is applied, even if the node does not know it to be committed, because a lost node may have
//!   acknowledged it to a client.
//! - The shards' logs may end at different times. An erasure that any shard records is carried out on all of them.
//! - The journal is only read. It is no longer needed once [`recover`] has returned.
//! - An interrupted [`recover`] can be repeated with the same arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use logstore::id::{HistoryId, LogId, LogIndex, NodeId, ReplicaId, ShardId, TimeMs, UserId};
use logstore::io::Disk;
use logstore::{Journal, JournalOptions, SegmentSet};

use super::causality::{self, OutboxInboxMismatch};
use super::erasure::{self, Erased};
use super::inspect::SEGMENTS_DIR;
use super::new_history::{self, NewHistory, open_all_segments};
use crate::shard::ReplayedShard;
use crate::state::ErasedRow;
use crate::{Error, Result};

/// Bytes of log entries that are read and applied per batch.
const REPLAY_BATCH_BYTES: usize = 4 << 20;
/// An upper bound, with a wide margin, on the time that an erasure request takes to reach all shards. It reaches them
/// one after another.
const ERASURE_REQUEST_MS_MAX: u64 = 60_000;

/// The data of a surviving node, and what a recovery from it would change.
#[derive(Debug)]
#[non_exhaustive]
pub struct SurvivorReport {
    /// The end of each shard's log.
    pub logs: Vec<LogEnd>,
    /// The inboxes that disagree with their senders' outboxes. A recovery skips the cross-shard messages (effects) that
    /// lie between the inbox's position and the outbox's.
    pub mismatches: Vec<OutboxInboxMismatch>,
    /// The erased users whose erasure the recovery will repeat, because some shard may not have applied it.
    pub erasures: BTreeSet<UserId>,
    /// Descriptions of the corruption found in the journal. The logs end before it.
    pub damage: Vec<String>,
}

/// The end of one shard's log on a surviving node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogEnd {
    /// The shard.
    pub shard: ShardId,
    /// The id of the log's last entry. Of two logs, the newer is the one whose last entry has the higher term or, if
    /// the terms are equal, the higher index.
    pub last: LogId,
    /// The shard's log time (the latest timestamp in its log) as of the last entry.
    pub time: TimeMs,
    /// The nodes that vote in the shard's last Raft membership; during a change, the old and the new ones.
    pub voters: BTreeSet<NodeId>,
}

/// Does a dry run, in memory, of recovering a cluster from this one surviving node, and reports the result. Nothing is
/// written to `disk`.
pub fn inspect(disk: &Arc<dyn Disk>) -> Result<SurvivorReport> {
    let disk = logstore::io::scratch(disk.clone());
    let (logs, damage) = flush_shard_logs_to_segments(&disk)?;
    let sets = open_all_segments(&disk, &logs.iter().map(|log| log.shard).collect::<Vec<_>>())?;
    let mut erasures = BTreeSet::new();
    for (set, missing) in sets.iter().zip(missing_erasures(&sets)?).filter(|(_, missing)| !missing.is_empty()) {
        // Verify the shard now, because the recovery will read all of it and must not fail halfway.
        set.verify()?;
        erasures.extend(missing.into_keys());
    }
    Ok(SurvivorReport { logs, mismatches: causality::check(&sets)?, erasures, damage })
}

/// Assigns the new history id (data timeline) `history` to all data shards on `disk`, with `node` as their only voter.
/// The caller then removes the state stores, and replaces the journal.
pub fn recover(disk: &Arc<dyn Disk>, history: HistoryId, node: NodeId) -> Result<NewHistory> {
    if !new_history::has_begun(disk, &shards_with_segments(disk)?, history) {
        flush_shard_logs_to_segments(disk)?;
        apply_missing_erasures(&open_all_segments(disk, &shards_with_segments(disk)?)?, disk)?;
    }
    new_history::begin(disk, &shards_with_segments(disk)?, history, node)
}

fn shards_with_segments(disk: &Arc<dyn Disk>) -> Result<Vec<ShardId>> {
    let unreadable = |source| logstore::Error::Io { operation: "list", path: SEGMENTS_DIR.to_owned(), source };
    let dirs = disk.list_dirs(SEGMENTS_DIR).map_err(unreadable)?;
    Ok(dirs.iter().filter_map(|name| name.parse().ok()).map(ShardId).filter(|id| *id != ShardId::META).collect())
}

/// Moves every data shard's log into segment files. Returns where each log ends, and descriptions of the corruption
/// found in the journal.
fn flush_shard_logs_to_segments(disk: &Arc<dyn Disk>) -> Result<(Vec<LogEnd>, Vec<String>)> {
    let (journal, damage) = Journal::open_around_damage(disk.clone(), JournalOptions::default())?;
    let mut pending: BTreeSet<ShardId> = journal.shards().into_iter().chain(shards_with_segments(disk)?).collect();
    pending.remove(&ShardId::META);
    let mut logs = BTreeMap::new();
    while let Some(shard) = pending.pop_first() {
        let (end, all_shards) = seal_log(disk, &journal, shard)?;
        logs.insert(shard, end);
        pending.extend(all_shards.into_iter().filter(|other| !logs.contains_key(other)));
    }
    if logs.is_empty() {
        return Err(Error::NothingSound);
    }
    Ok((logs.into_values().collect(), damage.found.iter().map(ToString::to_string).collect()))
}

/// Applies the rest of one shard's log and writes it to a segment file. Also returns the shards named in that shard's
/// routing table, which assigns hash buckets to shards.
fn seal_log(disk: &Arc<dyn Disk>, journal: &Journal, shard: ShardId) -> Result<(LogEnd, Vec<ShardId>)> {
    let mut replica = ReplayedShard::open(disk, shard)?;
    apply_journal(&mut replica, journal, shard)?;
    if replica.read_state(|state| state.history()).is_none() {
        let what = "this node has no data of the shard; recover from another node, or restore a backup".into();
        return Err(Error::Rows { shard, what });
    }
    let (time, all_shards) = replica
        .read_state(|state| (state.time(), state.table().1.iter().map(|(.., shard)| *shard).collect::<Vec<_>>()));
    let voters = replica.membership().membership().voter_ids().map(|id| ReplicaId(id).node()).collect();
    let end = LogEnd { shard, last: replica.last(), time, voters };
    replica.seal()?;
    Ok((end, all_shards))
}

fn apply_journal(replica: &mut ReplayedShard, journal: &Journal, shard: ShardId) -> Result<()> {
    let end: LogIndex = journal.last_index(shard).next();
    while replica.last().index.next() < end {
        let entries = journal.read(shard, replica.last().index.next()..end, REPLAY_BATCH_BYTES)?;
        // Stop at entries whose Raft term is older than that of the replica's last entry. They were left in the journal
        // before this replica installed another replica's segments, and are stale.
        if entries.first().is_none_or(|first| first.id.term < replica.last().term) {
            break;
        }
        entries.iter().try_for_each(|entry| replica.apply(entry))?;
    }
    Ok(())
}

/// Returns, for each shard, the user erasures that it may have lost but that are recorded on another shard.
fn missing_erasures(sets: &[Arc<SegmentSet>]) -> Result<Vec<Erased>> {
    let recorded = sets.iter().map(|set| erasure::erasures_recorded_in_segments(set)).collect::<Result<Vec<_>>>()?;
    let mut latest = BTreeMap::<UserId, TimeMs>::new();
    for (user, row) in recorded.iter().flatten() {
        latest.entry(*user).and_modify(|asked| *asked = row.asked.max(*asked)).or_insert(row.asked);
    }
    let missing_from = |(set, recorded): (&Arc<SegmentSet>, &Erased)| -> Result<Erased> {
        let log_time = set.manifest().segments().last().map_or(TimeMs(0), |info| info.log_time);
        let mut missing = Erased::new();
        for (user, asked) in
            latest.iter().filter(|(user, asked)| may_lack_erasure(recorded.get(*user), **asked, log_time))
        {
            let earlier = recorded.get(user).map_or(LogIndex(0), |row| row.upto);
            missing.insert(*user, ErasedRow { upto: erasure::last_entry_at(set, *asked)?.max(earlier), asked: *asked });
        }
        Ok(missing)
    };
    sets.iter().zip(&recorded).map(missing_from).collect()
}

/// Whether a shard whose log ends at `log_time` may lack an erasure that was requested at `asked`. `recorded` is the
/// shard's latest erasure of the same user.
fn may_lack_erasure(recorded: Option<&ErasedRow>, asked: TimeMs, log_time: TimeMs) -> bool {
    recorded.is_none_or(|row| row.asked < asked && log_time.0 <= asked.0.saturating_add(ERASURE_REQUEST_MS_MAX))
}

fn apply_missing_erasures(sets: &[Arc<SegmentSet>], disk: &Arc<dyn Disk>) -> Result<()> {
    for (set, missing) in sets.iter().zip(missing_erasures(sets)?).filter(|(_, missing)| !missing.is_empty()) {
        let rewritten = erasure::rewrite(disk, set, &missing)?;
        let manifest =
            rewritten.into_iter().try_fold(set.manifest().clone(), |manifest, info| manifest.merged(info))?;
        // The segment files that were replaced are deleted when the shard is next opened.
        manifest.store(&**disk)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
