//! Reads a shard's applied state, loading rows from files as needed.
//!
//! Invariants: a read that finds all its rows in memory costs only the lock. Otherwise the missing rows are loaded on a
//! blocking thread, the read is retried, and the rows are cached. A result always comes from a single attempt that had
//! all its rows.

use std::sync::Arc;

use futures::future::BoxFuture;
use logstore::Records;

use crate::shard::core::ShardCore;
use crate::shard::repair::ReadRetry;
use crate::state::{Brought, Missing, StateView};
use crate::{Error, Result, runtime};

/// Maximum attempts per read. An attempt fails if it needs state rows that are not in memory, and these are loaded for
/// the next attempt. Each attempt finds as many such rows as it can, so three are normally enough. More are allowed
/// because a read restarts whenever the segment files change, which happens every few seconds.
const READ_ATTEMPTS_MAX: usize = 32;

/// The result of a read if it completed, or else the rows that must first be loaded from disk.
type ReadAttempt<T> = std::result::Result<T, Missing>;

/// The progress of a read between its attempts.
#[derive(Default)]
struct PendingRead {
    brought: Brought,
    retry: ReadRetry,
    attempts: usize,
}

impl PendingRead {
    /// Loads the rows that the last attempt missed. The box keeps this out of the code and the future of every read.
    fn prepare_next_attempt<'a>(&'a mut self, core: &'a Arc<ShardCore>, missing: Missing) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match core.load_missing_rows(std::mem::take(&mut self.brought), missing).await {
                Ok(more) => (self.brought, self.attempts) = (more, self.attempts + 1),
                Err(error) => {
                    Box::pin(self.retry.wait(core, error)).await?;
                    self.attempts = 0;
                }
            }
            if self.attempts < READ_ATTEMPTS_MAX { Ok(()) } else { Err(Error::Restless { shard: core.shard() }) }
        })
    }
}

impl ShardCore {
    /// Runs the read callback `look` once. Returns its result or, if it needed state rows that are not in memory, the
    /// list of those rows.
    pub(crate) fn try_look<T>(
        &self,
        brought: &mut Brought,
        look: impl FnOnce(&StateView<'_>, &Records) -> T,
    ) -> ReadAttempt<T> {
        let (state, records) = &*self.read();
        let seen = StateView::new(state, brought);
        let found = look(&seen, records);
        if seen.is_complete() { Ok(found) } else { Err(seen.into_missing()) }
    }

    /// Runs the closure `look` on the applied state as of a single log index. If the closure needs rows that are not in
    /// memory, loads them and runs it again.
    pub(crate) async fn look<T>(self: &Arc<Self>, mut look: impl FnMut(&StateView<'_>, &Records) -> T) -> Result<T> {
        let mut read = PendingRead::default();
        loop {
            match self.try_look(&mut read.brought, &mut look) {
                Ok(found) => {
                    self.cache_rows(read.brought);
                    return Ok(found);
                }
                Err(missing) => read.prepare_next_attempt(self, missing).await?,
            }
        }
    }

    #[inline]
    fn cache_rows(&self, brought: Brought) {
        if brought.is_worth_caching() {
            self.with_state(|state| state.cache_loaded_rows(brought));
        }
    }

    /// Calls the closure `look` with a view of the shard's state, as the method `look` does, but loads missing rows
    /// from disk on the calling thread. This blocks, so do not call it on an async worker.
    pub(crate) fn read_state_blocking<T>(&self, look: impl Fn(&StateView<'_>) -> T) -> Result<T> {
        let mut brought = Brought::default();
        for _ in 0..READ_ATTEMPTS_MAX {
            match self.try_look(&mut brought, |state, _| look(state)) {
                Ok(found) => return Ok(found),
                Err(missing) => {
                    let read = brought.bring(missing, &**self.prefetcher().source());
                    read.map_err(|source| Error::SealedState { shard: self.shard(), source })?;
                }
            }
        }
        Err(Error::Restless { shard: self.shard() })
    }

    /// Loads the state rows listed in `missing` from disk, on a blocking thread. Returns `brought`, the rows loaded so
    /// far, with the new rows added.
    async fn load_missing_rows(&self, mut brought: Brought, missing: Missing) -> Result<Brought> {
        metrics::counter!("skein_state_looks_below_memory_total").increment(1);
        let (shard, source) = (self.shard(), self.prefetcher().source().clone());
        let read = runtime::blocking_unboxed(move || brought.bring(missing, &*source).map(|()| brought)).await;
        read.and_then(|read| read).map_err(|source| Error::SealedState { shard, source })
    }
}
