//! The part of a snapshot that runs on the node with the replica: seals the shard, and reads the resulting files.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use logstore::SegmentSet;
use logstore::segment::Segment;

use crate::shard::Shard;
use crate::store::causality::ShardEffectMailboxes;
use crate::{Command, Error, Result, runtime};

/// Timeout for committing the `Seal` command, which moves a shard's entries to a segment file. It normally commits much
/// sooner.
const SEAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A shard's segments, once they are durable. `None` if the replica stopped first, or installed its leader's segments
/// instead. The files are not deleted while this value exists.
pub(super) type PendingSegments = Shared<BoxFuture<'static, Option<Arc<SegmentSet>>>>;

/// Catches up with the leader, and commits a `Seal` unless the segments already hold the whole log. With `in_any_case`,
/// commits one even then.
pub(super) async fn seal(shard: &Shard, in_any_case: bool) -> Result<PendingSegments> {
    shard.read_barrier().await?;
    // Subscribe before proposing. The segments then cover everything up to now, even if another task proposes a `Seal`
    // first.
    let published = {
        let (state, records) = &*shard.core.read();
        let set = records.sealed();
        let upto = set.manifest().checkpoint().map(|checkpoint| checkpoint.seal.index);
        if upto == Some(state.applied()) && !in_any_case {
            return Ok(std::future::ready(Some(set.clone())).boxed().shared());
        }
        shard.core.sealing().wait_for_segments_of_seal(state.generation())
    };
    let done = runtime::within(SEAL_TIMEOUT, shard.execute(Command::Seal)).await;
    let done = done.ok_or(Error::Timeout { shard: shard.id(), what: "seal", ms: SEAL_TIMEOUT.as_millis() as u64 })?;
    done.map_err(|why| Error::Refused { shard: shard.id(), why })?;
    Ok(published.map(|set| set.ok()).boxed().shared())
}

/// Reads the positions of a shard's outboxes and inboxes from its segments.
pub(super) async fn read_mailboxes(set: Arc<SegmentSet>) -> Result<ShardEffectMailboxes> {
    runtime::run_blocking(set.manifest().shard(), move || ShardEffectMailboxes::read(&set)).await
}

/// Reads the file of the segment at `position` in the manifest. The result is short only at the end of the file.
pub(super) async fn read_segment(set: &SegmentSet, position: usize, offset: u64, bytes: usize) -> Result<Bytes> {
    let segment = segment_at(set, position)?;
    let left = usize::try_from(segment.info().file_bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
    let read = move || -> Result<Bytes> {
        let mut buffer = vec![0; bytes.min(left)];
        let read = segment.read_file(offset, &mut buffer)?;
        buffer.truncate(read);
        Ok(buffer.into())
    };
    runtime::run_blocking(set.manifest().shard(), read).await
}

pub(super) fn segment_at(set: &SegmentSet, position: usize) -> Result<Arc<Segment>> {
    let absent =
        || Error::Raft { shard: set.manifest().shard(), what: format!("the snapshot has no segment {position}") };
    set.segments().get(position).cloned().ok_or_else(absent)
}
