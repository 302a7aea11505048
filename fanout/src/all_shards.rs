//! Work on every shard of the cluster.
//!
//! Invariant: the results come from the live shards of one table, so they cover each bucket exactly once. The work starts
//! again if it meets a retired shard, and must therefore be idempotent.

use logstore::id::ShardId;
use sequencer::{Sequencer, ShardHandle, SplitError};

use crate::scheduling::concurrent::try_concurrently;

/// The ids of the live shards, in ascending order.
pub(crate) fn live_shards(sequencer: &Sequencer) -> Vec<ShardId> {
    sequencer.handles().iter().map(|shard| shard.id()).collect()
}

/// Runs `step` on every shard, concurrently. Returns the results in order of shard id.
pub(crate) async fn on_all_shards<'a, T, E, F>(
    sequencer: &'a Sequencer,
    step: impl Fn(&'a ShardHandle) -> F,
) -> Result<Vec<T>, E>
where
    E: SplitError,
    F: Future<Output = Result<T, E>>,
{
    sequencer.across_splits(|| try_concurrently(sequencer.handles().iter().map(|shard| step(shard)).collect())).await
}
