//! The shard layout: the set of shards, and the buckets (hash ranges of conversations and users) that each shard owns.
//!
//! Invariant: once a shard has applied its `Init` command, the assignment of hash ranges to shards is read from the
//! shards' replicated state, never from configuration.

use logstore::id::{Bucket, HistoryId, ShardId};

use crate::shard::Shard;
use crate::shard::core::ShardCore;
use crate::{Command, Error, Outcome, ProposalError, Result};

/// The initial version of the table that assigns hash buckets to shards, in a new cluster.
const FIRST_TABLE_EPOCH: u64 = 1;
/// The initial incarnation number of a shard's outbox, which holds its messages to other shards. The number is stored
/// in the shard's state. Restoring a backup or forcing a new quorum must increment it, because receiving shards rely on
/// it alone to tell messages sent after that rollback from those sent before.
const FIRST_OUTBOX_INCARNATION: u64 = 1;
/// Maximum retries of the `Init` command that initializes a shard. Each attempt waits five seconds for a leader, and a
/// new cluster on a busy machine can take longer to elect one.
const INIT_RETRIES: u32 = 10;

/// A cluster's shard layout: the table that assigns hash ranges (buckets) to shards, and the history id, which
/// identifies one timeline of the cluster's data.
pub(in crate::shard) struct ShardLayout {
    history: HistoryId,
    table: Vec<(Bucket, Bucket, ShardId)>,
}

impl ShardLayout {
    /// Creates the shard layout of a new cluster, which assigns the hash buckets to `shards` shards.
    pub(crate) fn new(history: HistoryId, shards: u16) -> ShardLayout {
        ShardLayout { history, table: divide_buckets_evenly(shards) }
    }

    /// The layout with which the meta shard is initialized. That shard owns no hash buckets and sends no messages
    /// (effects) to other shards.
    pub(crate) fn without_buckets(history: HistoryId) -> ShardLayout {
        ShardLayout { history, table: Vec::new() }
    }

    /// Reads the shard layout from a shard's state. `None` if that shard is not initialized.
    pub(crate) fn from_shard_state(core: &ShardCore) -> Option<ShardLayout> {
        let state = &core.read().0;
        Some(ShardLayout { history: state.history()?, table: state.table().1.to_vec() })
    }

    /// The id of the cluster's current data timeline. A restore from backup starts a new one.
    pub(crate) fn history(&self) -> HistoryId {
        self.history
    }

    /// The first and last bucket of each range, with the shard that owns the range.
    pub(crate) fn ranges(&self) -> &[(Bucket, Bucket, ShardId)] {
        &self.table
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.table.iter().map(|(.., shard)| *shard)
    }

    /// Proposes the `Init` command that initializes a shard, unless the shard is already initialized. Every replica may
    /// call this.
    pub(in crate::shard) async fn initialize(&self, shard: &Shard) -> Result<()> {
        if shard.read(|state, _| state.history().is_some()) {
            return Ok(());
        }
        let init = Command::Init {
            history: self.history,
            incarnation: FIRST_OUTBOX_INCARNATION,
            table_epoch: FIRST_TABLE_EPOCH,
            table: self.table.clone(),
        };
        let mut outcome = shard.execute(init.clone()).await;
        for _ in 0..INIT_RETRIES {
            if !shard.is_replicated() || !matches!(outcome, Err(ProposalError::NotLeading)) {
                break;
            }
            outcome = shard.execute(init.clone()).await;
        }
        match outcome {
            Ok(Outcome::Done) => Ok(()),
            other => {
                Err(Error::Raft { shard: shard.id(), what: format!("the shard's Init command returned {other:?}") })
            }
        }
    }
}

/// Divides all buckets evenly among the shards of a new cluster, which are numbered from 0.
pub(crate) fn divide_buckets_evenly(shards: u16) -> Vec<(Bucket, Bucket, ShardId)> {
    let shards = usize::from(shards.max(1));
    let bound = |shard: usize| shard * Bucket::COUNT / shards;
    (0..shards)
        .map(|shard| (Bucket(bound(shard) as u16), Bucket((bound(shard + 1) - 1) as u16), ShardId(shard as u16)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_table_gives_every_bucket_one_owner() {
        for shards in [1, 3, 4, 64, 1000] {
            let table = divide_buckets_evenly(shards);
            assert_eq!(table.len(), usize::from(shards));
            assert_eq!((table[0].0, table[table.len() - 1].1), (Bucket(0), Bucket(u16::MAX)));
            assert!(table.windows(2).all(|pair| pair[0].1.0 + 1 == pair[1].0.0));
        }
    }
}
