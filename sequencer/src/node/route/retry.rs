//! Repeats a step that has met a retired shard, once this node knows the shard's children.
//!
//! Invariant: a step is repeated only with a newer shard table, so at most once for each split.

use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use logstore::id::ShardId;
use skein_model::RequestError;

use crate::node::Sequencer;
use crate::{Error, ProposalError, Result, runtime};

/// How long a step that has met a retired shard waits for this node to learn of the split.
const NEW_TABLE_TIMEOUT: Duration = Duration::from_secs(5);

/// An error that a split may have caused.
#[doc(hidden)]
pub trait SplitError {
    /// Whether the error says that a shard has been split.
    fn is_retired(&self) -> bool;
}

impl SplitError for ProposalError {
    fn is_retired(&self) -> bool {
        *self == ProposalError::Retired
    }
}

impl SplitError for Error {
    fn is_retired(&self) -> bool {
        match self {
            Error::Retired { .. } => true,
            Error::Refused { why, .. } => why.is_retired(),
            Error::Query { error, .. } => error.is_retired(),
            _ => false,
        }
    }
}

/// Clients must see a retired shard as `unavailable`, so it has no code of its own. It is one fixed error instead.
impl SplitError for RequestError {
    fn is_retired(&self) -> bool {
        *self == RequestError::from(ProposalError::Retired)
    }
}

impl Sequencer {
    /// Runs `step`, and runs it again if it fails while a shard is split. The step must be idempotent, and must look up
    /// its shards each time.
    #[doc(hidden)]
    pub async fn across_splits<T, E, F>(&self, mut step: impl FnMut() -> F) -> std::result::Result<T, E>
    where
        E: SplitError,
        F: Future<Output = std::result::Result<T, E>>,
    {
        loop {
            let epoch = self.shard_table().epoch();
            let error = match step().await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            if !self.has_table_after(epoch, error.is_retired()).await {
                return Err(error);
            }
        }
    }

    /// Whether this node's table is newer than `epoch`. If a step has met a retired shard, waits for that.
    #[doc(hidden)]
    pub fn has_table_after(&self, epoch: u64, has_met_retired: bool) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            if has_met_retired {
                runtime::within(NEW_TABLE_TIMEOUT, self.until_table_after(epoch)).await;
            }
            self.shard_table().epoch() > epoch
        })
    }

    /// A read barrier on `shard`, or on its live descendants if it has been split.
    #[doc(hidden)]
    pub fn read_barrier_across_splits(&self, shard: ShardId) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.across_splits(move || async move {
            let mut barriers = Vec::new();
            for live in self.shard_table().live_descendants(shard) {
                barriers.push(self.handle(live).ok_or(Error::NoSuchShard(live))?.read_barrier());
            }
            try_join_all(barriers).await.map(drop)
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retired_shard_is_recognized_after_its_error_became_a_request_error() {
        let (shard, why) = (ShardId(3), ProposalError::Retired);
        for error in
            [Error::Retired { shard }, Error::Refused { shard, why }, Error::Query { shard, error: why.into() }]
        {
            assert!(error.is_retired());
            assert!(RequestError::from(error).is_retired());
        }
        assert!(!RequestError::from(ProposalError::NotLeading).is_retired());
    }
}
