//! Reads the cluster map from a node's replica of the meta shard, without starting Raft. A node restarts from this map
//! while the meta shard has no quorum.
//!
//! Invariants: nothing is written, and only committed entries are applied. The result may be outdated, but the replica
//! never applies an older state once it runs.

use std::sync::Arc;

use logstore::Journal;
use logstore::id::{HistoryId, LogIndex, ShardId};

use crate::Result;
use crate::cluster::ClusterMap;
use crate::shard::ReplayedShard;
use crate::state::VersionedMetadata;

/// Bytes of log entries that are read at a time.
const READ_BYTES: usize = 4 << 20;

/// The contents of a replica of the meta shard.
#[derive(Default)]
pub(crate) struct StoredMetaState {
    pub(crate) map: Option<Arc<ClusterMap>>,
    pub(crate) history: Option<HistoryId>,
    /// The copy of the cluster metadata. Empty unless the cluster has a replica count.
    pub(crate) metadata: VersionedMetadata,
}

/// The newest cluster map that the node with this journal is known to have applied. `None` if it has none, or if its
/// replica of the meta shard is unreadable. Reads files, so do not call it on an async worker.
pub fn stored_cluster_map(journal: &Journal) -> Option<Arc<ClusterMap>> {
    read_meta_state(journal).ok()?.map
}

/// Replays the committed entries of the local replica of the meta shard, on a private copy of its files.
pub(crate) fn read_meta_state(journal: &Journal) -> Result<StoredMetaState> {
    let log = journal.shard_log(ShardId::META);
    if log.vote.is_none() {
        return Ok(StoredMetaState::default());
    }
    let mut replica = ReplayedShard::open(&logstore::io::scratch(journal.disk().clone()), ShardId::META)?;
    let committed = log.committed.map_or(LogIndex(0), |id| id.index);
    while replica.last().index < committed {
        for entry in journal.read(ShardId::META, replica.last().index.next()..committed.next(), READ_BYTES)? {
            replica.apply(&entry)?;
        }
    }
    Ok(replica.read_state(|state| StoredMetaState {
        map: state.cluster_map().cloned(),
        history: state.history(),
        metadata: state.versioned_metadata(),
    }))
}
