//! Copies the part of a shard's segments that one child of a split owns. Everything here blocks on file I/O.
//!
//! | Content | Goes to |
//! |---|---|
//! | Records, heads, and the rows, tombstones and notes that have a bucket | the bucket's owner, unchanged |
//! | Cluster metadata | the owner of bucket 0 |
//! | Notes of erased users, followers, broadcast progress | both children |
//! | The shard's own row and its counters | both children, adapted |
//! | Outboxes and inboxes | neither |
//!
//! Invariants:
//!
//! - A copy has the span of its source, and one block of the source is in memory at a time.
//! - Each record and row is copied without regard to any other. So the copy of a merged segment has the identity of
//!   the merged copies, and replicas agree however far each had got with its merges.
//! - Only the copy of the parent's last segment holds the child's [`Totals`]; in the others they are zero. Totals at an
//!   earlier seal would differ between replicas, because compaction drops old versions of rows.

use std::ops::RangeInclusive;
use std::sync::Arc;

use logstore::id::{Bucket, ConversationId, SegmentOrdinal, ShardId};
use logstore::io::Disk;
use logstore::segment::{
    BuildOptions, CarriedHeads, DeltaRow, HeadRow, NewSegment, Segment, SegmentBuilder, SegmentInfo, Span,
};
use logstore::{Manifest, SegmentSet};

use super::{Row, delta};
use crate::row::ShardTable;
use crate::state::{AuditLog, ConversationRow, Figures, Key, OwnRow, ReportLog};
use crate::{Level, Result};

/// One of the two shards that a split creates.
#[derive(Clone, Debug)]
pub struct Child {
    shard: ShardId,
    buckets: RangeInclusive<Bucket>,
    table: ShardTable,
}

/// A shard's statistics: sums over its conversations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    conversations: u64,
    stored: u64,
    trimmed: u64,
}

/// Keeps a child's [`Totals`] up to date while the parent serves, so that little is left to count when it retires.
pub struct Census {
    buckets: RangeInclusive<Bucket>,
    totals: Totals,
    /// The segments that `totals` describes. Their files stay on disk until the census advances or is dropped.
    counted: Option<Arc<SegmentSet>>,
}

impl Child {
    /// Returns `None` if `shard` is not in `table`, the table after the split.
    pub fn new(shard: ShardId, table: &ShardTable) -> Option<Child> {
        Some(Child { shard, buckets: table.range(shard)?, table: table.clone() })
    }

    /// Durably writes this child's copy of `source` to the child's directory on `disk`. Pass `totals` with the parent's
    /// last segment only. `pace` is called with the size of each write. Stops with [`logstore::Error::Cancelled`] when
    /// `should_continue` returns false.
    pub fn filter(
        &self,
        source: &Arc<Segment>,
        totals: Option<Totals>,
        disk: &Arc<dyn Disk>,
        pace: &mut dyn FnMut(u64),
        should_continue: &dyn Fn() -> bool,
    ) -> Result<SegmentInfo> {
        let new = NewSegment {
            disk,
            span: Span { shard: self.shard, ..source.span() },
            log_time: source.info().log_time,
            options: &BuildOptions::default(),
            previous: &|conversation| Ok(source.find(conversation)?.map(|row| row.previous_segment)),
            heads: source.has_heads().then(|| self.heads(source)),
            pace: &mut |bytes| pace(bytes),
        };
        let mut builder = SegmentBuilder::create(new)?.allowing_time_to_fall();
        for item in source.items_in(&self.buckets)? {
            check_cancelled(should_continue)?;
            builder.push(item?)?;
        }
        for row in source.delta_rows() {
            check_cancelled(should_continue)?;
            if let Some(row) = self.filter_row(source.span().shard, row?, totals.unwrap_or_default())? {
                builder.push_delta(&row)?;
            }
        }
        Ok(builder.finish()?)
    }

    /// Copies all segments of a parent that has stopped. The returned manifest has the parent's checkpoint, and is not
    /// stored yet.
    pub fn copy_all(&self, parent: &Arc<SegmentSet>, disk: &Arc<dyn Disk>) -> Result<Manifest> {
        let totals = Census::new(self).advance(parent, &|| true)?;
        let copy = |source: &Arc<Segment>| {
            let is_last = source.span().last == parent.manifest().last();
            self.filter(source, is_last.then_some(totals), disk, &mut |_| {}, &|| true)
        };
        let copies = parent.segments().iter().map(copy).collect::<Result<_>>()?;
        Ok(parent.manifest().of_copies(self.shard, copies)?)
    }

    fn heads<'a>(&'a self, source: &'a Segment) -> CarriedHeads<'a> {
        let is_owned = |head: &HeadRow| self.buckets.contains(&head.conversation.bucket());
        Box::new(source.heads().filter(move |head| head.as_ref().map_or(true, is_owned)))
    }

    fn filter_row(&self, parent: ShardId, stored: DeltaRow, totals: Totals) -> Result<Option<DeltaRow>> {
        let key = delta::decode_key(parent, &stored.key)?;
        if let Some(bucket) = key.bucket() {
            return Ok(self.buckets.contains(&bucket).then_some(stored));
        }
        if matches!(key, Key::Outbox(_) | Key::OutboxPage(..) | Key::Inbox(_)) {
            return Ok(None);
        }
        let Some(value) = &stored.value else { return Ok(Some(stored)) };
        let row = match delta::decode_value(parent, &key, value)? {
            Row::Shard(mut row) => {
                row.own = row.own.for_child(self.shard, &self.table);
                // A row from before the upgrade could not store the new table.
                row.own.level = row.own.level.max(Level::NINTH);
                totals.store_in(&mut row.own);
                Row::Shard(row)
            }
            Row::Figures(_) => Row::Figures(totals.figures()),
            Row::Facts(items) if !self.buckets.contains(&Bucket(0)) => Row::Facts(items.per_shard_items()),
            _ => return Ok(Some(stored)),
        };
        Ok(Some(delta::encode(&key, &row)))
    }
}

impl Census {
    /// Creates a census that has counted nothing yet.
    pub fn new(child: &Child) -> Census {
        Census::of_buckets(child.buckets.clone())
    }

    pub(crate) fn of_buckets(buckets: RangeInclusive<Bucket>) -> Census {
        Census { buckets, totals: Totals::default(), counted: None }
    }

    /// Returns the child's totals at the parent's last seal. Reads the conversation rows of the segments that have been
    /// sealed since the previous call. An error leaves the census unchanged.
    pub fn advance(&mut self, parent: &Arc<SegmentSet>, should_continue: &dyn Fn() -> bool) -> Result<Totals> {
        let (shard, mut totals) = (parent.manifest().shard(), self.totals);
        let counted_upto = self.counted.as_ref().map_or(SegmentOrdinal(0), |set| set.manifest().last());
        for row in parent.rows_after(counted_upto)? {
            check_cancelled(should_continue)?;
            let DeltaRow { key, value } = row?;
            // Conversations are the first table.
            let Key::Conversation(id) = delta::decode_key(shard, &key)? else { break };
            if self.buckets.contains(&id.bucket()) {
                let old = self.counted.as_ref().map_or(Ok(None), |set| set.delta_get(&key, SegmentOrdinal(0)))?;
                totals.add(Totals::of_stored(shard, id, value.as_deref())?);
                totals.subtract(Totals::of_stored(shard, id, old.flatten().as_deref())?);
            }
        }
        (self.totals, self.counted) = (totals, Some(parent.clone()));
        Ok(totals)
    }
}

impl Totals {
    /// One conversation's share. The server's own logs do not count as conversations.
    fn of(id: ConversationId, row: &ConversationRow) -> Totals {
        let is_internal = id == AuditLog::conversation() || id == ReportLog::conversation();
        Totals { conversations: u64::from(!is_internal), stored: row.last_ordinal.0, trimmed: row.floor().ordinal.0 }
    }

    fn of_stored(shard: ShardId, id: ConversationId, value: Option<&[u8]>) -> Result<Totals> {
        Ok(match value.map(|value| delta::decode_value(shard, &Key::Conversation(id), value)).transpose()? {
            Some(Row::Conversation(row)) => Totals::of(id, &row),
            _ => Totals::default(),
        })
    }

    pub(crate) fn add(&mut self, other: Totals) {
        self.conversations += other.conversations;
        self.stored += other.stored;
        self.trimmed += other.trimmed;
    }

    fn subtract(&mut self, other: Totals) {
        self.conversations -= other.conversations;
        self.stored -= other.stored;
        self.trimmed -= other.trimmed;
    }

    /// It is unknown which conversations were trimmed today, so all that could have been the shard's count against its
    /// daily limit.
    pub(crate) fn store_in(self, own: &mut OwnRow) {
        own.stored = self.stored;
        own.trimmed.ever = self.trimmed;
        own.trimmed.on_day = own.trimmed.on_day.min(self.trimmed);
    }

    pub(crate) fn figures(self) -> Figures {
        Figures { conversations: self.conversations }
    }
}

fn check_cancelled(should_continue: &dyn Fn() -> bool) -> Result<()> {
    if should_continue() { Ok(()) } else { Err(logstore::Error::Cancelled.into()) }
}
