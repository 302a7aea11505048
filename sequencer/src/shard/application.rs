//! Connects a shard's state machine (`ShardCore`) to its Raft group.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use logstore::id::{LogIndex, ShardId};
use logstore::{Entry, Journal, Manifest, SegmentSet};

use crate::raft::application::Application;
use crate::raft::checkpoint::Checkpoint;
use crate::shard::core::ShardCore;
use crate::shard::sealing::{CompactionPause, install_segments};
use crate::tail::TailBatch;
use crate::{Error, Result};

impl Application for ShardCore {
    fn shard(&self) -> ShardId {
        ShardCore::shard(self)
    }

    fn applied(&self) -> LogIndex {
        ShardCore::applied(self)
    }

    fn segments(&self) -> Arc<SegmentSet> {
        self.read().1.sealed().clone()
    }

    fn is_stopped(&self) -> bool {
        ShardCore::is_stopped(self)
    }

    fn on_appended(self: Arc<Self>, entries: &[Entry]) {
        self.prefetch_rows(entries);
        self.record_appended_entries(entries);
    }

    fn on_synced(&self, last: LogIndex) {
        self.sealing().set_synced_index(last);
    }

    fn on_truncated(&self, last: LogIndex) {
        ShardCore::truncated(self, last);
    }

    fn try_apply(&self, index: LogIndex, payload: &Bytes) -> Option<Result<Arc<TailBatch>>> {
        ShardCore::try_apply(self, index, payload)
    }

    fn load_rows(self: Arc<Self>, index: LogIndex, payload: Bytes) -> BoxFuture<'static, ()> {
        Box::pin(async move { self.ready(index, &payload).await })
    }

    fn skip(&self, index: LogIndex) -> Option<Arc<TailBatch>> {
        ShardCore::skip(self, index)
    }

    fn skip_to(&self, index: LogIndex) {
        ShardCore::skip_to(self, index);
    }

    fn on_seal_applied(&self, generation: u64, checkpoint: Checkpoint) {
        ShardCore::queue_generation_for_segment_write(self, generation, checkpoint);
    }

    fn wake(&self) {
        ShardCore::wake(self);
    }

    fn halt(&self, error: &Error) -> &str {
        ShardCore::halt(self, error)
    }

    fn pause_compaction(self: Arc<Self>) -> BoxFuture<'static, Box<dyn Send>> {
        Box::pin(async move { Box::new(CompactionPause::begin(&self).await) as Box<dyn Send> })
    }

    fn install(self: Arc<Self>, journal: Journal, manifest: Arc<Manifest>) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move { install_segments(&self, &journal, &manifest).await })
    }
}
