//! The interface between a Raft group and the shard that it replicates.
//!
//! Its methods are called once per entry or per batch of entries, never per command.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use logstore::id::{LogIndex, ShardId};
use logstore::{Entry, Journal, Manifest, SegmentSet};

use crate::raft::checkpoint::Checkpoint;
use crate::tail::TailBatch;
use crate::{Error, Result};

/// The interface through which a Raft group applies entries to one shard's replicated state.
///
/// A single task applies the entries, in log order. For each index, it either calls `try_apply` until that succeeds, or
/// calls `skip`.
pub(crate) trait Application: Send + Sync + 'static {
    /// The shard.
    fn shard(&self) -> ShardId;
    /// The index of the last log entry that the state machine has applied.
    fn applied(&self) -> LogIndex;
    /// The shard's current segment files.
    fn segments(&self) -> Arc<SegmentSet>;
    /// Whether the shard has stopped.
    fn is_stopped(&self) -> bool;

    /// Called when entries are being appended to the log. They are neither durable nor committed yet. Must not block.
    fn on_appended(self: Arc<Self>, entries: &[Entry]);
    /// Called when the journal has synced the log up to `last`.
    fn on_synced(&self, last: LogIndex);
    /// Called when the entries after `last` are being truncated.
    fn on_truncated(&self, last: LogIndex);

    /// Applies a committed entry. Returns `None`, and changes nothing, if a state row that the entry needs is not in
    /// memory.
    fn try_apply(&self, index: LogIndex, payload: &Bytes) -> Option<Result<Arc<TailBatch>>>;
    /// Loads into memory the state rows that applying an entry needs.
    fn load_rows(self: Arc<Self>, index: LogIndex, payload: Bytes) -> BoxFuture<'static, ()>;
    /// Marks a committed entry that contains no commands as applied.
    fn skip(&self, index: LogIndex) -> Option<Arc<TailBatch>>;
    /// Advances the applied index to `index`. The skipped entries must contain no commands.
    fn skip_to(&self, index: LogIndex);
    /// Called after applying a `Seal` command, which ends a run of entries that will form one segment file.
    /// `generation` is the number of that run, and `checkpoint` is the command's Raft position.
    fn on_seal_applied(&self, generation: u64, checkpoint: Checkpoint);
    /// Wakes the tasks that are waiting to read newly applied entries.
    fn wake(&self);
    /// Halts the replica at an entry that it cannot decode. Returns the reason, for operators.
    fn halt(&self, error: &Error) -> &str;

    /// Cancels the compaction in progress, and prevents any compaction from completing until the returned guard is
    /// dropped.
    fn pause_compaction(self: Arc<Self>) -> BoxFuture<'static, Box<dyn Send>>;
    /// Replaces the shard's state with the state in the segment files listed by `manifest`. Those files were copied
    /// from another replica and are already on the local disk. A failed fsync is reported to `journal`.
    fn install(self: Arc<Self>, journal: Journal, manifest: Arc<Manifest>) -> BoxFuture<'static, Result<()>>;
}
