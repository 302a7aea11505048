//! The replicas that surviving nodes have stored: finds the newest of each shard, and copies it to one disk.
//!
//! Invariants:
//!
//! - Of two logs, the one whose last entry has the higher term, or else the higher index, is newer. As in a Raft
//!   election, it has every committed entry that the other has.
//! - The disks of the other nodes are only read.
//! - A copied replica takes the place of the node's own when its manifest is stored, which is after its segments.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;

use logstore::id::{LogIndex, NodeId, ReplicaId, SegmentOrdinal, ShardId};
use logstore::io::Disk;
use logstore::segment::{Segment, shard_dir};
use logstore::{Journal, JournalOptions};

use super::{LogEnd, shards_with_segments};
use crate::restore::new_history::open_segments;
use crate::shard::ReplayedShard;
use crate::{Error, Result};

/// Bytes of log entries that are read and applied per batch.
const REPLAY_BATCH_BYTES: usize = 4 << 20;
const COPY_BUFFER_BYTES: usize = 1 << 20;

/// The data directory of one surviving node.
pub(super) struct StoredReplicas {
    /// `None` for the node that is being recovered.
    pub(super) node: Option<NodeId>,
    pub(super) disk: Arc<dyn Disk>,
    /// Descriptions of the corruption found in the journal.
    pub(super) damage: Vec<String>,
    journal: Journal,
    shards: BTreeSet<ShardId>,
}

/// The replica that a recovery uses for one shard.
pub(super) struct NewestReplica<'a> {
    pub(super) source: &'a StoredReplicas,
    pub(super) end: LogEnd,
    /// Descriptions of the shard's other replicas that cannot be read.
    pub(super) unreadable: Vec<String>,
}

/// Finds the newest replica of every shard of the cluster, in order of shard id. Fails if any shard has none.
pub(super) fn find_newest(sources: &[StoredReplicas]) -> Result<Vec<NewestReplica<'_>>> {
    let stored: BTreeSet<ShardId> = sources.iter().flat_map(|source| &source.shards).copied().collect();
    let (mut newest, mut missing) = (Vec::new(), BTreeSet::new());
    for shard in stored {
        if let Some((replica, all_shards)) = find_newest_of(sources, shard)? {
            if newest.is_empty() {
                missing = all_shards;
            }
            missing.remove(&shard);
            newest.push(replica);
        }
    }
    match missing.first() {
        Some(&first) => Err(Error::NoSurvivingReplica { first, count: missing.len() }),
        None if newest.is_empty() => Err(Error::NothingSound),
        None => Ok(newest),
    }
}

/// Returns the newest replica of a shard, and all shards of the cluster according to it. Of equal logs, the first wins.
/// A corrupt replica is an error only if there is no other.
fn find_newest_of(
    sources: &[StoredReplicas],
    shard: ShardId,
) -> Result<Option<(NewestReplica<'_>, BTreeSet<ShardId>)>> {
    let (mut readable, mut corrupt) = (Vec::new(), Vec::new());
    for source in sources.iter().filter(|source| source.shards.contains(&shard)) {
        match source.read_log_end(shard) {
            Ok(found) => readable.extend(found.map(|(end, all_shards)| (source, end, all_shards))),
            Err(error) if is_unusable_replica(&error) => corrupt.push((source, error)),
            Err(error) => return Err(error),
        }
    }
    let newest = readable.into_iter().rev().max_by_key(|(_, end, _)| (end.last.term, end.last.index));
    let Some((source, end, all_shards)) = newest else {
        return corrupt.pop().map_or(Ok(None), |(_, error)| Err(error));
    };
    let describe = |(source, error): &(&StoredReplicas, Error)| source.attribute(&format!("shard {shard}: {error}"));
    Ok(Some((NewestReplica { source, end, unreadable: corrupt.iter().map(describe).collect() }, all_shards)))
}

/// Whether the replica's files are corrupt or do not fit together, unlike an I/O error that may pass.
fn is_unusable_replica(error: &Error) -> bool {
    error.is_damage() || matches!(error, Error::Log(logstore::Error::NoSuchEntry { .. }))
}

impl StoredReplicas {
    pub(super) fn open(node: Option<NodeId>, disk: Arc<dyn Disk>) -> Result<StoredReplicas> {
        let (journal, damage) = Journal::open_around_damage(disk.clone(), JournalOptions::default())?;
        let mut shards: BTreeSet<ShardId> = journal.shards().into_iter().chain(shards_with_segments(&disk)?).collect();
        shards.remove(&ShardId::META);
        let mut stored = StoredReplicas { node, disk, damage: Vec::new(), journal, shards };
        stored.damage = damage.found.iter().map(|found| stored.attribute(&found.to_string())).collect();
        Ok(stored)
    }

    /// Puts the node's id before a description of a problem, unless this is the node that is being recovered.
    fn attribute(&self, what: &str) -> String {
        self.node.map_or_else(|| what.to_owned(), |node| format!("node {node}: {what}"))
    }

    /// Applies a shard's log in memory. Returns where it ends, and the shards in its bucket table. `None` if the replica
    /// is still empty.
    fn read_log_end(&self, shard: ShardId) -> Result<Option<(LogEnd, BTreeSet<ShardId>)>> {
        let replica = self.replay(&logstore::io::scratch(self.disk.clone()), shard)?;
        let voters = replica.membership().membership().voter_ids().map(|id| ReplicaId(id).node()).collect();
        let last = replica.last();
        Ok(replica.read_state(|state| {
            let end = LogEnd { shard, last, time: state.time(), voters, taken_from: self.node };
            state.history().map(|_| (end, state.table().1.iter().map(|(.., shard)| *shard).collect()))
        }))
    }

    /// Moves the rest of a shard's log into a segment file on `disk`, which must have this replica's segments.
    pub(super) fn seal_log(&self, disk: &Arc<dyn Disk>, shard: ShardId) -> Result<()> {
        self.replay(disk, shard)?.seal().map(drop)
    }

    /// Opens the shard's segments on `disk`, and applies the entries that follow them in this node's journal.
    fn replay(&self, disk: &Arc<dyn Disk>, shard: ShardId) -> Result<ReplayedShard> {
        let mut replica = ReplayedShard::open(disk, shard)?;
        let end: LogIndex = self.journal.last_index(shard).next();
        while replica.last().index.next() < end {
            let entries = self.journal.read(shard, replica.last().index.next()..end, REPLAY_BATCH_BYTES)?;
            // Stop at entries whose Raft term is older than that of the replica's last entry. They were left in the
            // journal before this replica installed another replica's segments, and are stale.
            if entries.first().is_none_or(|first| first.id.term < replica.last().term) {
                break;
            }
            entries.iter().try_for_each(|entry| replica.apply(entry))?;
        }
        Ok(replica)
    }

    /// Copies a shard's segments to `target`, in place of those that it has.
    pub(super) fn copy_segments(&self, target: &dyn Disk, shard: ShardId) -> Result<()> {
        let (set, dir) = (open_segments(&self.disk, shard)?, shard_dir(shard));
        target.create_dir(&dir).map_err(io_error("create", &dir))?;
        set.segments().iter().try_for_each(|segment| copy_segment(segment, target))?;
        target.sync_dir(&dir).map_err(io_error("sync", &dir))?;
        // The state store is not copied, so the manifest must not refer to one.
        Ok(set.manifest().absorbed(SegmentOrdinal(0))?.store(target)?)
    }
}

fn copy_segment(segment: &Segment, target: &dyn Disk) -> Result<()> {
    let draft = format!("{}.tmp", segment.path());
    match target.remove(&draft) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(io_error("remove", &draft)(error)),
        _ => {}
    }
    let file = target.create(&draft).map_err(io_error("create", &draft))?;
    let (mut buffer, mut offset) = (vec![0; COPY_BUFFER_BYTES], 0);
    while let read @ 1.. = segment.read_file(offset, &mut buffer)? {
        file.write_at(&buffer[..read], offset).map_err(io_error("write", &draft))?;
        offset += read as u64;
    }
    file.sync_data().map_err(io_error("sync", &draft))?;
    target.rename(&draft, segment.path()).map_err(io_error("rename", &draft))
}

fn io_error(operation: &'static str, path: &str) -> impl FnOnce(std::io::Error) -> Error {
    move |source| logstore::Error::Io { operation, path: path.to_owned(), source }.into()
}
