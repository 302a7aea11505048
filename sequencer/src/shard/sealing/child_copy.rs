//! Keeps a copy of a running replica's segments for one child of a split.
//!
//! Invariant: a copy is deleted before its source is. An erasure, which waits for rewritten segments to be deleted,
//! therefore also waits for their copies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::OptionFuture;
use logstore::SegmentSet;
use logstore::id::ShardId;
use logstore::segment::{Segment, SegmentInfo};
use parking_lot::Mutex;

use super::{RateLimiter, SealingOptions};
use crate::raft::checkpoint::Checkpoint;
use crate::runtime::{self, CpuTimeCounter};
use crate::shard::Shard;
use crate::store::filter::{Census, Child};
use crate::store::staging::Staging;
use crate::{Result, ShardTable};

/// After this many bytes of its sources, a round of copying lets the node's merges have a turn.
const ROUND_BYTES: u64 = 256 << 20;

/// One child's copy of its parent's segments.
pub(crate) struct ChildCopy {
    pub(crate) id: ShardId,
    pub(crate) staging: Staging,
    parent: Arc<Shard>,
    filter: Child,
    /// Has hashed the table after the split, on which the content of a copy depends.
    table_hash: blake3::Hasher,
    progress: Mutex<Progress>,
}

struct Progress {
    /// The complete copies by their sources. `None` until the directory has been read.
    copies: Option<BTreeMap<String, SegmentInfo>>,
    /// Keeps the sources of `copies` on disk.
    sources: Option<Arc<SegmentSet>>,
    census: Census,
}

impl ChildCopy {
    /// `table` is the table after the split. `None` if it lacks the child.
    pub(crate) fn new(parent: &Arc<Shard>, id: ShardId, table: &ShardTable) -> Option<Arc<ChildCopy>> {
        let (filter, mut table_hash) = (Child::new(id, table)?, blake3::Hasher::new());
        table.splits().iter().for_each(|retired| _ = table_hash.update(&retired.0.to_le_bytes()));
        let progress = Mutex::new(Progress { copies: None, sources: None, census: Census::new(&filter) });
        let staging = Staging::of(parent.journal.disk(), id);
        Some(Arc::new(ChildCopy { id, staging, parent: parent.clone(), filter, table_hash, progress }))
    }

    /// Copies some of the segments that have no copy, and returns whether none is left. A caller that `pauses_compaction`
    /// of the parent is about to retire it, and does not wait for other shards' merges.
    pub(crate) async fn advance(
        self: &Arc<Self>,
        set: &Arc<SegmentSet>,
        options: &SealingOptions,
        pauses_compaction: bool,
    ) -> Result<bool> {
        let core = self.parent.core.clone();
        let should_continue = move || {
            !core.is_stopped() && core.sealing().awaited.load(Ordering::Acquire) <= usize::from(pauses_compaction)
        };
        // The first count reads much and writes nothing, so it must not keep other shards from sealing.
        let (counted, should_count) = (set.clone(), should_continue.clone());
        self.run_blocking(move |copy| copy.progress.lock().census.advance(&counted, &should_count)).await?;
        let turn = (!pauses_compaction).then(|| options.turns.acquire_preemptible_permit());
        let mut turn = OptionFuture::from(turn).await.flatten();
        let (set, mut pacer) = (set.clone(), RateLimiter::new(options.bytes_per_second));
        self.run_blocking(move |copy| {
            let mut pace = |bytes| {
                turn.iter_mut().for_each(|turn| turn.yield_to_waiters());
                pacer.spend(bytes);
            };
            Ok(copy.copy_missing(&set, false, &mut pace, &should_continue)?.len() == set.segments().len())
        })
        .await
    }

    /// Copies the rest of a retired parent's final `set` at full speed, and stores the child's manifest.
    pub(crate) async fn complete(self: &Arc<Self>, set: &Arc<SegmentSet>, checkpoint: &Checkpoint) -> Result<()> {
        // The flag lets the child's journal begin where its segments end.
        let (set, checkpoint) = (set.clone(), Bytes::from(checkpoint.encode_as_installed_from_peer()));
        self.run_blocking(move |copy| {
            let copies = copy.copy_missing(&set, true, &mut |_| {}, &|| !copy.parent.is_stopped())?;
            let manifest = set.manifest().of_copies(copy.id, copies)?.with_checkpoint_state(checkpoint)?;
            Ok(manifest.store(&**copy.parent.journal.disk())?)
        })
        .await
    }

    /// Runs file operations on a blocking thread. The parent's replica does not finish stopping while they run.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&ChildCopy) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let copy = self.clone();
        let guarded = move || {
            let _running = copy.parent.core.sealing().building.read();
            (!copy.parent.is_stopped()).then(|| CpuTimeCounter::new("merge").measure(|| work(&copy)))
        };
        runtime::blocking(guarded).await.ok().flatten().ok_or(logstore::Error::Cancelled)?
    }

    /// Returns the copies of the oldest segments of `set`. These are all of them if the set `is_final`.
    fn copy_missing(
        &self,
        set: &Arc<SegmentSet>,
        is_final: bool,
        pace: &mut dyn FnMut(u64),
        should_continue: &dyn Fn() -> bool,
    ) -> Result<Vec<SegmentInfo>> {
        let Progress { copies, sources, census } = &mut *self.progress.lock();
        let mut earlier = copies.take().map_or_else(|| self.staging.open(), Ok)?;
        let names: Vec<String> = set.segments().iter().map(|source| self.name_of(source)).collect();
        let copies = copies.insert(names.iter().filter_map(|name| earlier.remove_entry(name)).collect());
        self.staging.keep_only(copies)?;
        *sources = Some(set.clone());
        let (totals, mut bytes) = (census.advance(set, should_continue)?, 0);
        for (source, name) in set.segments().iter().zip(&names) {
            if copies.contains_key(name) || (bytes >= ROUND_BYTES && !is_final) {
                continue;
            }
            let totals = (is_final && source.span().last == set.manifest().last()).then_some(totals);
            let copy = self.filter.filter(source, totals, self.parent.journal.disk(), pace, should_continue)?;
            self.staging.record(name, &copy)?;
            copies.insert(name.clone(), copy);
            bytes += source.info().file_bytes;
        }
        Ok(names.iter().map_while(|name| copies.get(name).cloned()).collect())
    }

    fn name_of(&self, source: &Segment) -> String {
        self.table_hash.clone().update(&source.info().identity.0).finalize().to_hex()[..32].to_owned()
    }
}
