//! Recovery from a lost majority: turns the replicas of surviving nodes into the shards of a new history (data
//! timeline) on one node.
//!
//! ```text
//! newest replica of each shard --> its whole log in segments --> repeat erasures that a shard lacks --> new history
//! ```
//!
//! Invariants:
//!
//! - Every readable entry is applied, even if the node does not know it to be committed, because a lost node may have
//!   acknowledged it to a client.
//! - The shards' logs may end at different times. An erasure that any shard records is carried out on all of them.
//! - The journals are only read. They are no longer needed once [`recover`] has returned.
//! - An interrupted [`recover`] can be repeated with the same arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{HistoryId, LogId, LogIndex, NodeId, ShardId, TimeMs, UserId};
use logstore::io::Disk;

use self::replicas::{NewestReplica, StoredReplicas};
use super::causality::{self, OutboxInboxMismatch};
use super::erasure::{self, Erased};
use super::inspect::SEGMENTS_DIR;
use super::new_history::{self, NewHistory, open_all_segments, open_segments};
use crate::Result;
use crate::state::ErasedRow;

mod names;
mod replicas;

#[doc(hidden)]
pub use names::reconcile_names;

/// An upper bound, with a wide margin, on the time that an erasure request takes to reach all shards. It reaches them
/// one after another.
const ERASURE_REQUEST_MS_MAX: u64 = 60_000;

/// The data of the surviving nodes, and what a recovery from them would change.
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
    /// Descriptions of the corrupt replicas that are passed over for another node's, which may be older.
    pub unreadable: Vec<String>,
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
    /// The other surviving node that has this log. `None` if the node that is being recovered has it.
    pub taken_from: Option<NodeId>,
}

/// Does a dry run, in memory, of recovering a cluster from this one surviving node, and reports the result. Nothing is
/// written to `disk`.
pub fn inspect(disk: &Arc<dyn Disk>) -> Result<SurvivorReport> {
    inspect_with(disk, &[])
}

/// Like [`inspect`], for [`recover_with`].
pub fn inspect_with(disk: &Arc<dyn Disk>, others: &[(NodeId, Arc<dyn Disk>)]) -> Result<SurvivorReport> {
    let sources = open_sources(logstore::io::scratch(disk.clone()), others)?;
    let newest = replicas::find_newest(&sources)?;
    let seal_in_memory = |NewestReplica { source, end, .. }: &NewestReplica<'_>| {
        source.seal_log(&source.disk, end.shard)?;
        open_segments(&source.disk, end.shard)
    };
    let sets = newest.iter().map(seal_in_memory).collect::<Result<Vec<_>>>()?;
    let mut erasures = BTreeSet::new();
    for (set, missing) in sets.iter().zip(missing_erasures(&sets)?).filter(|(_, missing)| !missing.is_empty()) {
        // Verify the shard now, because the recovery will read all of it and must not fail halfway.
        set.verify()?;
        erasures.extend(missing.into_keys());
    }
    Ok(SurvivorReport {
        logs: newest.iter().map(|replica| replica.end.clone()).collect(),
        mismatches: causality::check(&sets)?,
        erasures,
        damage: sources.iter().flat_map(|source| source.damage.clone()).collect(),
        unreadable: newest.iter().flat_map(|replica| replica.unreadable.clone()).collect(),
    })
}

/// Assigns the new history id (data timeline) `history` to all data shards on `disk`, with `node` as their only voter.
/// The caller then removes the state stores, and replaces the journal.
pub fn recover(disk: &Arc<dyn Disk>, history: HistoryId, node: NodeId) -> Result<NewHistory> {
    recover_with(disk, &[], history, node)
}

/// Like [`recover`], but first copies to `disk` each shard of which one of the `others` has a newer replica, or the only
/// one. The disks of the `others` must be from the same cluster, and are not changed.
pub fn recover_with(
    disk: &Arc<dyn Disk>,
    others: &[(NodeId, Arc<dyn Disk>)],
    history: HistoryId,
    node: NodeId,
) -> Result<NewHistory> {
    if !new_history::has_begun(disk, &shards_with_segments(disk)?, history) {
        gather_logs_in_segments(disk, others)?;
        apply_missing_erasures(&open_all_segments(disk, &shards_with_segments(disk)?)?, disk)?;
    }
    new_history::begin(disk, &shards_with_segments(disk)?, history, node)
}

fn shards_with_segments(disk: &Arc<dyn Disk>) -> Result<Vec<ShardId>> {
    let unreadable = |source| logstore::Error::Io { operation: "list", path: SEGMENTS_DIR.to_owned(), source };
    let dirs = disk.list_dirs(SEGMENTS_DIR).map_err(unreadable)?;
    Ok(dirs.iter().filter_map(|name| name.parse().ok()).map(ShardId).filter(|id| *id != ShardId::META).collect())
}

/// Opens the replicas on `disk`, and those of the other nodes behind an overlay that keeps all writes in memory.
fn open_sources(disk: Arc<dyn Disk>, others: &[(NodeId, Arc<dyn Disk>)]) -> Result<Vec<StoredReplicas>> {
    let others = others.iter().map(|(node, disk)| (Some(*node), logstore::io::scratch(disk.clone())));
    [(None, disk)].into_iter().chain(others).map(|(node, disk)| StoredReplicas::open(node, disk)).collect()
}

/// Puts the whole log of every data shard's newest replica into segment files on `disk`.
fn gather_logs_in_segments(disk: &Arc<dyn Disk>, others: &[(NodeId, Arc<dyn Disk>)]) -> Result<()> {
    let sources = open_sources(disk.clone(), others)?;
    for NewestReplica { source, end, .. } in replicas::find_newest(&sources)? {
        if source.node.is_some() {
            source.copy_segments(&**disk, end.shard)?;
        }
        source.seal_log(disk, end.shard)?;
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
