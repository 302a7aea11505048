//! Retries a read that hit a corrupt segment, until a peer has supplied the block or the segment is repaired.
//!
//! Invariant: a read fails with a corruption error only if no other node has an intact copy. If another node may have
//! one, the read fails with a timeout, which tells the client to try again.

use std::time::Duration;

use logstore::SegmentSet;

use super::{corrupt_file, quarantined_segments};
use crate::runtime::{self, DoublingDelay, Instant};
use crate::shard::Shard;
use crate::shard::core::ShardCore;
use crate::{Error, Result};

/// The delay before the first retry. It doubles up to `RETRY_DELAY_MAX`.
const RETRY_DELAY_INITIAL: Duration = Duration::from_millis(5);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(80);
/// The minimum time for which a failed read is retried. It applies even if no node has an intact copy of the whole
/// file, because a peer may still have the one block that the read needs.
const WAIT_MIN: Duration = Duration::from_secs(1);
/// Maximum time for which a read of a corrupt segment is retried.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The retry state of one read that failed on a corrupt segment.
pub(in crate::shard) struct ReadRetry {
    first_failure: Option<Instant>,
    delay: DoublingDelay,
    /// Whether repairing the unreadable file looked impossible when the previous attempt to read it failed.
    was_hopeless: bool,
}

impl Default for ReadRetry {
    fn default() -> ReadRetry {
        let delay = DoublingDelay::new(RETRY_DELAY_INITIAL, RETRY_DELAY_MAX);
        ReadRetry { first_failure: None, delay, was_hopeless: false }
    }
}

impl ReadRetry {
    /// Waits until it is time to retry a read that failed with `error`. Returns the error instead if the read should
    /// not be retried.
    pub(in crate::shard) async fn wait(&mut self, core: &ShardCore, error: Error) -> Result<()> {
        let repairs = core.repairs();
        let has_peers = repairs.peers.get().is_some_and(|peers| !peers.other_nodes().is_empty());
        let Some(path) = corrupt_file(&error) else { return Err(error) };
        repairs.wake();
        let is_quarantined = quarantined_segments(core).iter().any(|segment| segment.path() == path);
        let is_hopeless = !is_quarantined || repairs.has_no_intact_copy(path);
        let now = Instant::runtime_now();
        let waited = now - *self.first_failure.get_or_insert(now);
        // Give up only if repair looks impossible on two consecutive attempts. A segment that is not quarantined looks
        // unrepairable, but that is also true of a segment whose repair has just finished.
        let stays_hopeless = std::mem::replace(&mut self.was_hopeless, is_hopeless) && is_hopeless;
        if !has_peers || (stays_hopeless && waited >= WAIT_MIN) {
            return Err(error);
        }
        if waited >= WAIT_MAX || repairs.is_stopped() {
            let (shard, ms) = (core.shard(), WAIT_MAX.as_millis() as u64);
            return Err(Error::Timeout { shard, what: "repair a corrupt segment", ms });
        }
        runtime::sleep(self.delay.advance()).await;
        Ok(())
    }
}

impl ShardCore {
    /// See [`Shard::read_segments`].
    pub(crate) async fn read_segments<T: Send + 'static>(
        &self,
        read: impl Fn(&SegmentSet) -> logstore::Result<T> + Clone + Send + 'static,
    ) -> Result<T> {
        let mut retry = ReadRetry::default();
        loop {
            let (set, read) = (self.read().1.sealed().clone(), read.clone());
            match runtime::run_blocking(self.shard(), move || Ok(read(&set)?)).await {
                Err(error) => retry.wait(self, error).await?,
                done => return done,
            }
        }
    }
}

impl Shard {
    /// Calls `read` with the shard's current segments, on a blocking thread. If it meets corruption that another node
    /// can repair, it is called again.
    pub async fn read_segments<T: Send + 'static>(
        &self,
        read: impl Fn(&SegmentSet) -> logstore::Result<T> + Clone + Send + 'static,
    ) -> Result<T> {
        self.core.read_segments(read).await
    }
}
