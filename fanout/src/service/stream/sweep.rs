//! A background job that ends abandoned streams, and frees the texts of those that have ended.
//!
//! Invariant: a new leader gives each stream a whole idle period, because its writer may have been unable to append.

use std::sync::Weak;
use std::time::Duration;

use futures::StreamExt;
use hashbrown::HashMap;
use sequencer::MessageName;
use tokio::time::Instant;

use super::Streams;
use super::stored::{Phase, StoredStream};
use crate::RequestError;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of streams that are being ended at once.
const CONCURRENT_ENDS_MAX: usize = 64;

/// Sweeps once in each interval, until the service is dropped.
pub(super) async fn end_abandoned_streams(streams: Weak<Streams>) {
    let mut led_since = HashMap::new();
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(streams) = streams.upgrade() else { return };
        streams.free_ended_texts();
        let since = |name| (name, led_since.get(&name).copied().unwrap_or_else(Instant::now));
        led_since = streams.led_streams().into_iter().map(since).collect();
        let checks: Vec<_> = led_since.iter().map(|(name, since)| streams.end_if_idle(*name, *since)).collect();
        futures::stream::iter(checks).buffer_unordered(CONCURRENT_ENDS_MAX).collect::<()>().await;
    }
}

impl Streams {
    fn idle_limit(&self) -> Duration {
        Duration::from_secs(self.core.limits.stream_idle_seconds)
    }

    /// The streams of the shards that this node leads.
    fn led_streams(&self) -> Vec<MessageName> {
        let led = self.core.sequencer.local_replicas().into_iter().filter(|shard| shard.leads() && !shard.is_retired());
        led.flat_map(|shard| shard.read(|state, _| state.open_streams().list().to_vec())).collect()
    }

    fn free_ended_texts(&self) {
        for (name, appended_at) in self.texts.list() {
            let is_needed = match self.core.sequencer.handle_of(name.conversation).local() {
                Some(shard) => shard.read(|state, _| state.open_streams().contains(name)),
                // The replica of a split's child may be about to open.
                None => appended_at.elapsed() < self.idle_limit(),
            };
            if !is_needed {
                self.texts.remove(name);
            }
        }
    }

    async fn end_if_idle(&self, name: MessageName, led_since: Instant) {
        let idle = self.texts.appended_at(name).map_or(led_since, |at| at.max(led_since)).elapsed();
        if idle < self.idle_limit() {
            return;
        }
        let Err(fault) = Box::pin(self.end_abandoned(name)).await else { return };
        tracing::debug!(conversation = %name.conversation, %fault, "cannot store the end of an abandoned stream");
        // Reads show an unlisted stream as interrupted, so it ends even without a record.
        if fault.retry_after.is_zero() || idle / 2 > self.idle_limit() {
            self.unlist(name).await;
        }
    }

    async fn end_abandoned(&self, name: MessageName) -> Result<(), RequestError> {
        if let Some(seq) = self.core.shard_of(name.conversation).place_of(name).await? {
            let stream = StoredStream::read(&self.core, name.sender, name.conversation, seq).await?;
            if matches!(stream.phase, Phase::Open) {
                return self.interrupt(&stream).await;
            }
        }
        self.unlist(name).await;
        Ok(())
    }
}
