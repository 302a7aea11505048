//! Replays the replicas in a surviving node's journal.
//!
//! Invariant: the journal is only read.

use std::collections::BTreeSet;
use std::sync::Arc;

use logstore::id::{ReplicaId, ShardId};
use logstore::io::Disk;
use logstore::{Journal, JournalOptions};

use super::files::shards_with_segments;
use super::survey::{MapSummary, Replica, Survey};
use crate::node::stored_cluster_map;
use crate::raft::membership::StoredVote;
use crate::restore::new_history::open_segments;
use crate::shard::ReplayedShard;
use crate::state::ShardState;
use crate::store::staging::Staging;
use crate::{Error, Result};

/// Bytes of log entries that are read and applied per batch.
const REPLAY_BATCH_BYTES: usize = 4 << 20;

/// The data directory of one surviving node.
pub(super) struct StoredReplicas {
    disk: Arc<dyn Disk>,
    journal: Journal,
    /// Descriptions of the corruption found in the journal.
    damage: Vec<String>,
}

impl StoredReplicas {
    pub(super) fn open(disk: Arc<dyn Disk>) -> Result<StoredReplicas> {
        let (journal, damage) = Journal::open_around_damage(disk.clone(), JournalOptions::default())?;
        Ok(StoredReplicas { disk, journal, damage: damage.found.iter().map(ToString::to_string).collect() })
    }

    /// Verifies every replica, applies its log in memory, and describes where it ends.
    pub(super) fn survey(&self) -> Result<Survey> {
        let map = stored_cluster_map(&self.journal).map(|map| MapSummary {
            version: map.version(),
            replica_count: map.replica_count(),
            meta_voters: map.voters_of(ShardId::META).iter().map(|voter| voter.node()).collect(),
        });
        let mut survey = Survey { damage: self.damage.clone(), map, ..Survey::default() };
        let shards: BTreeSet<_> = self.journal.shards().into_iter().chain(shards_with_segments(&self.disk)?).collect();
        let copies = Staging::all_on(&self.disk)?;
        for shard in shards.into_iter().filter(|shard| *shard != ShardId::META && !copies.contains(shard)) {
            match self.describe(shard) {
                Ok(replica) => survey.replicas.extend(replica),
                Err(error) if is_unusable_replica(&error) => survey.unreadable.push((shard, error.to_string())),
                Err(error) => return Err(error),
            }
        }
        Ok(survey)
    }

    /// Moves the rest of a shard's log into a segment file.
    pub(super) fn seal_log(&self, shard: ShardId) -> Result<()> {
        self.replay(&self.disk, shard)?.seal().map(drop)
    }

    /// `None` if the replica is still empty.
    fn describe(&self, shard: ShardId) -> Result<Option<Replica>> {
        let scratch = logstore::io::scratch(self.disk.clone());
        let replica = self.replay(&scratch, shard)?;
        let (last, configs) = (replica.last(), replica.membership().membership().get_joint_config());
        let ids = |config: Option<&BTreeSet<u64>>| config.into_iter().flatten().copied().map(ReplicaId).collect();
        let vote = StoredVote::of(&self.journal.shard_log(shard));
        let generation = vote.filter(|vote| vote.owed.is_none() && self.damage.is_empty()).map(|vote| vote.generation);
        let set = open_segments(&scratch, shard)?;
        let corruption = match set.verify().map_err(Error::from) {
            Err(error) if !error.is_damage() => return Err(error),
            verified => verified.err().map(|error| error.to_string()),
        };
        let bytes = set.manifest().segments().iter().map(|info| info.file_bytes).sum();
        Ok(replica.read_state(|state| {
            state.history().map(|_| Replica {
                shard,
                last: (last.term.0, last.leader, last.index),
                time: state.time(),
                voters: (ids(configs.first()), ids(configs.last())),
                generation,
                table: state.shard_table(),
                incarnation: state.incarnation(),
                bytes,
                corruption,
                final_inboxes: is_retired(state).then(|| inbox_positions(state)),
            })
        }))
    }

    /// Opens the shard's segments on `disk`, and applies the entries that follow them in this node's journal.
    fn replay(&self, disk: &Arc<dyn Disk>, shard: ShardId) -> Result<ReplayedShard> {
        let mut replica = ReplayedShard::open(disk, shard)?;
        let end = self.journal.last_index(shard).next();
        while replica.last().index.next() < end {
            let entries = self.journal.read(shard, replica.last().index.next()..end, REPLAY_BATCH_BYTES)?;
            // Stop at entries whose Raft term is older than that of the replica's last entry. They were left in the
            // journal before this replica installed another replica's segments, and are stale.
            if entries.first().is_none_or(|first| first.id.term < replica.last().term) {
                break;
            }
            for entry in &entries {
                // The children continue right after `Retire`, although elections add to the parent's log.
                if replica.read_state(is_retired) {
                    return Ok(replica);
                }
                replica.apply(entry)?;
            }
        }
        Ok(replica)
    }
}

fn is_retired(state: &ShardState) -> bool {
    state.own_row().is_retired()
}

fn inbox_positions(state: &ShardState) -> Vec<(ShardId, u64)> {
    (0..state.shard_table().issued()).map(ShardId).filter_map(|from| Some((from, state.inbox(from)?.last))).collect()
}

/// Whether the replica's files are corrupt or do not fit together, unlike an I/O error that may pass.
fn is_unusable_replica(error: &Error) -> bool {
    error.is_damage() || matches!(error, Error::Log(logstore::Error::NoSuchEntry { .. }))
}
