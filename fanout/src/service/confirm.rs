//! Rechecks request rejections against up-to-date state, because this replica may lag behind the leader.
//!
//! A validation check that passes costs nothing extra. A check that fails with a permanent error is run again after a
//! linearizable read ([`BucketOwner::read_barrier`]), and the second result is final. If no leader confirms the read, the response
//! is `unavailable`, which clients retry.
//!
//! Invariants:
//!
//! - Only checks are repeated. They read state and change nothing, so no command is proposed twice and no request
//!   counts twice against a rate limit.
//! - Rechecks are batched into rounds, at most one per [`RECHECK_INTERVAL`], and each shard contacts its leader once per round.
//!   The load that rejected requests put on a leader therefore does not grow with their number.
//! - A shard with a single replica is always up to date, so requests to it never wait for a recheck.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use logstore::id::ShardId;
use parking_lot::Mutex;
use sequencer::BucketOwner;
use sequencer::state::StateView;
use tokio::time::Instant;

use super::ServiceContext;
use crate::RequestError;

/// Minimum time between two batches of rechecks on one node. A recheck repeats a failed validation against up-to-date
/// state, so this is also the maximum extra delay before a request is rejected.
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The start time of the latest batch of rechecks, which may be in the future. A recheck repeats a failed validation
/// against up-to-date state.
#[derive(Default)]
pub(super) struct RecheckSchedule(Mutex<Option<Instant>>);

impl RecheckSchedule {
    /// Rechecks are run in batches. Returns the start time of the batch that will include a recheck requested at `now`.
    fn schedule_batched_recheck(&self, now: Instant) -> Instant {
        let mut latest = self.0.lock();
        let start = match *latest {
            Some(start) if start >= now => start,
            Some(start) => now.max(start + RECHECK_INTERVAL),
            None => now,
        };
        *latest.insert(start)
    }
}

impl ServiceContext {
    /// Runs a validation check on a replica of `shard`, which may be out of date. After a permanent error, it
    /// catches up with the leader (a linearizable read) and checks again. The error is returned only if that check
    /// fails too.
    pub(super) async fn check_locally_then_linearizably<T, F>(
        &self,
        shard: BucketOwner<'_>,
        check: impl Fn() -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        match check().await {
            Err(fault) if needs_confirmation(&fault) => {}
            result => return result,
        }
        self.catch_up_shards(vec![shard]).await?;
        check().await
    }

    /// Runs a check that reads the shard's state once. Like `check_locally_then_linearizably`, it repeats the check on up-to-date
    /// state if it fails with a permanent error.
    pub(super) async fn check_state_with_fresh_retry<T>(
        &self,
        shard: BucketOwner<'_>,
        look: impl Fn(&StateView<'_>) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        self.check_locally_then_linearizably(shard, || async { shard.look(&look).await? }).await
    }

    /// Looks something up in this replica's state. If it is not found, waits for the replica to catch up with the
    /// leader and looks again.
    pub(super) async fn find_with_retry_after_catch_up<T>(
        &self,
        shard: BucketOwner<'_>,
        mut look: impl FnMut(&StateView<'_>) -> Option<T>,
    ) -> Result<Option<T>, RequestError> {
        let found = shard.look(&mut look).await?;
        if found.is_some() {
            return Ok(found);
        }
        self.catch_up_shards(vec![shard]).await?;
        Ok(shard.look(look).await?)
    }

    /// Waits until these shards have caught up with their leaders. Fails if any of them cannot.
    pub(super) async fn catch_up_shards(&self, shards: Vec<BucketOwner<'_>>) -> Result<(), RequestError> {
        let shards = shards.into_iter().map(BucketOwner::id).collect();
        self.catch_up_each_shard(shards).await.into_values().next().map_or(Ok(()), Err)
    }

    /// Like `catch_up_shards`, but returns a separate error for each shard that failed, so that a batch request can
    /// fail only the affected items. `shards` may contain duplicates.
    pub(super) async fn catch_up_each_shard(&self, mut shards: Vec<ShardId>) -> BTreeMap<ShardId, RequestError> {
        shards.retain(|shard| self.shard(*shard).is_replicated());
        if shards.is_empty() {
            return BTreeMap::new();
        }
        shards.sort_unstable();
        shards.dedup();
        tokio::time::sleep_until(self.confirmations.schedule_batched_recheck(Instant::now())).await;
        let reads: Vec<_> = shards.iter().map(|shard| self.sequencer.read_barrier_across_splits(*shard)).collect();
        let results = join_all(reads).await;
        shards.iter().zip(results).filter_map(|(shard, result)| Some((*shard, result.err()?.into()))).collect()
    }
}

/// Whether clients treat this error as final and do not retry. That is the case for a Skein error code from 200 to 399
/// without a retry delay.
pub(super) fn needs_confirmation(fault: &RequestError) -> bool {
    (200..400).contains(&fault.code.number()) && fault.retry_after.is_zero()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn many_rejected_requests_share_one_recheck_per_interval() {
        let (rounds, began) = (RecheckSchedule::default(), Instant::now());
        let mut starts = BTreeSet::new();
        for micros in 0..100_000 {
            let now = began + Duration::from_micros(micros);
            let start = rounds.schedule_batched_recheck(now);
            assert!(now <= start && start <= now + RECHECK_INTERVAL);
            starts.insert(start);
        }
        assert_eq!(starts.len(), 11);
        let later = began + Duration::from_secs(1);
        assert_eq!(rounds.schedule_batched_recheck(later), later, "a single refusal does not wait");
    }
}
