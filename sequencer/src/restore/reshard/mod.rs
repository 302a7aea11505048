//! Changes the number of shards of a consistent snapshot, by writing new shards from the segments of the old ones.
//!
//! | State | In a new shard |
//! |---|---|
//! | Records, and the rows and notes that have a bucket | Copied. Their log indexes change as `interleaving` describes |
//! | The dedup window, and the positions of push and webhooks | Cover at least the records that they covered before |
//! | Erasures, pending or from later backups | Completed |
//! | Effects that their target had not applied | Applied, so that no later effect overtakes them |
//! | Unfinished tasks, broadcasts and imports | Continue |
//! | The place index | Off and empty, since it names the old shards |
//!
//! Invariants:
//!
//! - A new shard depends only on the arguments, so every node that writes it gets the same segments.
//! - Of a source that shares no bucket with it, only the rows that a running shard keeps in memory are read.
//! - Records and rows are streamed. Memory use grows with the number of source segments, the dedup window, the waiting
//!   effects and what erased users wrote, but not with the amount of history.
//! - The result has the old history id, so [`new_history`](super::new_history) must run before a node starts on it.

mod interleaving;
mod source;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use logstore::id::{Bucket, ShardId};
use logstore::io::Disk;
use logstore::{Manifest, SegmentSet};

use self::source::Source;
use self::writer::ShardWriter;
use super::erasure::{Erased, Eraser};
use crate::row::ShardTable;
use crate::shard::ReplayedShard;
use crate::sort::cold_sort_by_key;
use crate::state::{Begun, InboxRow, OutboxRow, OwnRow, Unfinished};
use crate::{Command, Effect, Error, Result};

/// A snapshot, and the shards into which it is to be divided.
pub struct Resharding {
    /// In the order of their buckets.
    sources: Vec<Source>,
    table: ShardTable,
    /// The effects that have not reached their targets, each outbox's in order.
    waiting: Vec<Effect>,
}

/// Why a snapshot cannot be divided into the requested shards.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PlanError {
    /// The sources leave a gap, or overlap.
    #[error("the shards do not own every bucket exactly once")]
    Incomplete,
    /// A shard has one position for all of its users, so some would get the broadcast twice or never.
    #[error("a broadcast has reached only some of the shards; make another backup once it has finished")]
    Broadcast,
    /// The tasks of several sources do not fit in one shard.
    #[error(
        "shard {0} would have too many groups being dissolved and privacy changes in progress; make another backup \
         once they have finished"
    )]
    TooManyTasks(ShardId),
    /// A source cannot be read.
    #[error(transparent)]
    Read(#[from] Error),
}

impl Resharding {
    /// Checks that the snapshot `sets` can become the live shards of `table`. Writes nothing.
    pub fn plan(sets: &[Arc<SegmentSet>], table: ShardTable) -> std::result::Result<Resharding, PlanError> {
        let mut sources = sets.iter().map(Source::read).collect::<Result<Vec<_>>>()?;
        cold_sort_by_key(&mut sources, |source| *source.buckets.start());
        let covered = sources.iter().try_fold(0, |next, Source { buckets, .. }| {
            (usize::from(buckets.start().0) == next).then_some(usize::from(buckets.end().0) + 1)
        });
        if covered != Some(Bucket::COUNT) {
            return Err(PlanError::Incomplete);
        }
        let plan = Resharding { waiting: source::waiting_effects(&sources)?, sources, table };
        for (first, last, shard) in plan.table.ranges() {
            let sources = plan.sources_of(&(first..=last));
            if BTreeSet::from_iter(sources.iter().map(|source| source.metadata.broadcast_position())).len() > 1 {
                return Err(PlanError::Broadcast);
            }
            unfinished_tasks(sources, &(first..=last)).ok_or(PlanError::TooManyTasks(shard))?;
        }
        Ok(plan)
    }

    /// Writes the segments and the manifest of one new shard, replacing those of an earlier attempt. `erasures` returns
    /// what must be erased from a source.
    pub fn write<E: From<Error>>(
        &self,
        disk: &Arc<dyn Disk>,
        shard: ShardId,
        erasures: impl Fn(&SegmentSet) -> std::result::Result<Erased, E>,
    ) -> std::result::Result<Manifest, E> {
        let unknown = || Error::Rows { shard, what: "the shard is not among the new shards".into() };
        let buckets = self.table.range(shard).ok_or_else(unknown)?;
        let (sources, mut erasers) = (self.sources_of(&buckets), Vec::new());
        for source in sources {
            erasers.push(Eraser::plan(&source.set, &source.row.own, &erasures(&source.set)?)?);
        }
        ShardWriter::new(self.own_row(shard, &buckets), buckets.clone(), sources, &erasers)?.write(disk)?;

        let owned = self.waiting.iter().filter(|effect| buckets.contains(&effect.home().bucket()));
        let mut effects: Vec<Effect> = owned.cloned().collect();
        erasers.iter().for_each(|eraser| eraser.clear_greetings(&mut effects));
        apply_effects(disk, shard, &effects)?;
        Ok(super::new_history::open_segments(disk, shard)?.manifest().clone())
    }

    fn sources_of(&self, buckets: &RangeInclusive<Bucket>) -> &[Source] {
        let first = self.sources.partition_point(|source| source.buckets.end() < buckets.start());
        &self.sources[first..self.sources.partition_point(|source| source.buckets.start() <= buckets.end())]
    }

    /// Every new shard starts from the latest time and ids of the whole snapshot, because it may have the number of an
    /// old shard with which it shares no bucket.
    fn own_row(&self, shard: ShardId, buckets: &RangeInclusive<Bucket>) -> OwnRow {
        let (mut own, sources) = (OwnRow::new(shard), self.sources_of(buckets));
        own.set_shard_table(&self.table);
        self.sources.iter().for_each(|source| own.continue_after(&source.row.own));
        own.unfinished = unfinished_tasks(sources, buckets).expect("the plan has checked the number of tasks");
        let streams = sources.iter().flat_map(|source| source.row.own.streams.list());
        own.streams = streams.copied().filter(|open| buckets.contains(&open.conversation.bucket())).collect();
        let calls = sources.iter().flat_map(|source| source.row.own.calls.iter());
        own.calls = calls.filter(|conversation| buckets.contains(&conversation.bucket())).collect();
        sources.iter().for_each(|source| own.encrypted.merge(&source.row.own.encrypted));
        let trimmed = || sources.iter().map(|source| source.row.own.trimmed);
        own.trimmed.day = trimmed().map(|trimmed| trimmed.day).max().unwrap_or(0);
        own.trimmed.on_day = trimmed().filter(|old| old.day == own.trimmed.day).map(|old| old.on_day).sum();
        own
    }
}

fn unfinished_tasks(sources: &[Source], buckets: &RangeInclusive<Bucket>) -> Option<Unfinished> {
    let all = sources.iter().flat_map(|source| source.row.own.unfinished.list());
    let mut tasks: Vec<Begun> = all.filter(|task| buckets.contains(&task.of.bucket())).copied().collect();
    cold_sort_by_key(&mut tasks, |task| task.of);
    Unfinished::of(tasks)
}

/// Applies `effects` through the shard's inbox for itself, which is left empty. Their replies wait in its outboxes.
fn apply_effects(disk: &Arc<dyn Disk>, shard: ShardId, effects: &[Effect]) -> Result<()> {
    if effects.is_empty() {
        return Ok(());
    }
    let mut replica = ReplayedShard::open(disk, shard)?;
    let incarnation = replica.read_state(|state| state.own_row().incarnation);
    for page in effects.chunks(OutboxRow::PAGE_LEN as usize) {
        replica.execute(&Command::Effects { from: shard, incarnation, first: 1, effects: page.to_vec() })?;
        if replica.read_state(|state| state.inbox(shard).map(|inbox| inbox.last)) != Some(page.len() as u64) {
            return Err(Error::Rows { shard, what: "the shard refused the effects that were waiting for it".into() });
        }
        replica.reset_inboxes(&[(shard, InboxRow { incarnation, last: 0 })])?;
    }
    replica.seal().map(drop)
}
