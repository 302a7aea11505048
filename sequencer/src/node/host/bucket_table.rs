//! The shard layout: the set of shards, and the buckets (hash ranges of conversations and users) that each shard owns.
//!
//! Invariant: once a shard has applied its `Init` command, the assignment of hash ranges to shards is read from the
//! shards' replicated state, never from configuration.

use logstore::id::{Bucket, HistoryId, ShardId};

use crate::shard::Shard;
use crate::shard::core::ShardCore;
use crate::{Command, Error, Outcome, ProposalError, Result, ShardTable};

/// The initial incarnation number of a shard's outbox, which holds its messages to other shards. The number is stored
/// in the shard's state. Restoring a backup or forcing a new quorum must increment it, because receiving shards rely on
/// it alone to tell messages sent after that rollback from those sent before.
const FIRST_OUTBOX_INCARNATION: u64 = 1;
/// Maximum retries of the `Init` command that initializes a shard. Each attempt waits five seconds for a leader, and a
/// new cluster on a busy machine can take longer to elect one.
const INIT_RETRIES: u32 = 10;

/// A cluster's shard layout: the table that assigns hash ranges (buckets) to shards, and the history id, which
/// identifies one timeline of the cluster's data.
pub(in crate::node) struct ShardLayout {
    history: HistoryId,
    table: ShardTable,
}

impl ShardLayout {
    /// Creates the shard layout of a new cluster, which assigns the hash buckets to `shards` shards.
    pub(crate) fn new(history: HistoryId, shards: u16) -> ShardLayout {
        ShardLayout { history, table: ShardTable::even(shards) }
    }

    /// The layout of a cluster whose shards may have been split.
    pub(crate) fn with_table(history: HistoryId, table: ShardTable) -> ShardLayout {
        ShardLayout { history, table }
    }

    /// Reads the shard layout from a shard's state. `None` if that shard is not initialized.
    pub(crate) fn from_shard_state(core: &ShardCore) -> Option<ShardLayout> {
        let state = &core.read().0;
        Some(ShardLayout { history: state.history()?, table: state.shard_table() })
    }

    /// The id of the cluster's current data timeline. A restore from backup starts a new one.
    pub(crate) fn history(&self) -> HistoryId {
        self.history
    }

    pub(crate) fn table(&self) -> &ShardTable {
        &self.table
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.table.live()
    }

    /// Proposes the `Init` command that initializes a shard, unless the shard is already initialized. Every replica may
    /// call this.
    pub(in crate::node) async fn initialize(&self, shard: &Shard) -> Result<()> {
        if shard.read(|state, _| state.history().is_some()) {
            return Ok(());
        }
        let init = Command::Init {
            history: self.history,
            incarnation: FIRST_OUTBOX_INCARNATION,
            table_epoch: self.table.epoch(),
            // The meta shard owns no buckets, and sends no effects.
            table: if shard.id() == ShardId::META { Vec::new() } else { self.table.ranges() },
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
    ShardTable::even(shards).ranges()
}
