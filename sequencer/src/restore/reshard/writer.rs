//! Writes the segments of one new shard.
//!
//! ```text
//!   | history of source 1 | of source 2 | ... | records that a follower lacks | the dedup window, and all rows |
//! ```
//!
//! Invariants: all segments but the last count as fully merged, so compaction does not combine the large ones. All have
//! the same log time, because their records are not in the order of time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use logstore::id::{Bucket, LogIndex, NodeId, SegmentOrdinal};
use logstore::io::Disk;
use logstore::merge::MergePolicy;
use logstore::segment::{
    BlockCache, BuildOptions, DeltaRow, Item, Level, NewSegment, SegmentBuilder, SegmentInfo, Span,
};
use logstore::{Manifest, SegmentSet};

use super::interleaving::{Cut, Interleaving};
use super::source::Source;
use crate::Result;
use crate::restore::bootstrap;
use crate::restore::erasure::{Erased, Eraser};
use crate::state::{EndedGeneration, ErasedRow, Follower, Followers, Key, Layout, MergedSpan, OwnRow, ShardRow};
use crate::store::filter::{Census, Totals};
use crate::store::{Row, delta};

/// Beyond this many, neighbouring sources share a segment. That leaves most of the layout free for later merges.
const HISTORY_SEGMENTS_MAX: usize = Layout::SPANS_MAX / 16;
const BLOCK_CACHE_BYTES: u64 = 8 << 20;

pub(super) struct ShardWriter<'a> {
    own: OwnRow,
    buckets: RangeInclusive<Bucket>,
    sources: &'a [Source],
    /// One for each source.
    erasers: &'a [Eraser],
    order: Interleaving,
    window: Cut,
    followers: BTreeMap<&'a str, Cut>,
}

impl<'a> ShardWriter<'a> {
    pub fn new(
        own: OwnRow,
        buckets: RangeInclusive<Bucket>,
        sources: &'a [Source],
        erasers: &'a [Eraser],
    ) -> Result<ShardWriter<'a>> {
        let cut = |position: &dyn Fn(&Source) -> Option<LogIndex>| -> Result<Cut> {
            let of = |source: &Source| position(source).unwrap_or(source.row.applied);
            sources.iter().map(|source| source.skip_to_next_record(of(source), &buckets)).collect()
        };
        let window = cut(&|source| Some(source.row.window.first()?.after))?;
        let mut followers = BTreeMap::new();
        for name in BTreeSet::from_iter(sources.iter().flat_map(|source| source.followers.0.keys())) {
            followers.insert(name.as_str(), cut(&|source| Some(source.followers.0.get(name)?.upto))?);
        }
        let order = Interleaving::new(&cut(&|_| None)?, &window, followers.values());
        Ok(ShardWriter { own, buckets, sources, erasers, order, window, followers })
    }

    /// Writes all segments, and then the manifest.
    pub fn write(mut self, disk: &Arc<dyn Disk>) -> Result<()> {
        let spans = self.spans();
        self.own.layout = layout_of(&spans);
        let cache = Arc::new(BlockCache::new(BLOCK_CACHE_BYTES));
        let mut written = SegmentSet::of(disk, Manifest::empty(self.own.shard), &cache)?;
        written.manifest().store(&**disk)?;
        written.remove_leftovers()?;
        for span in spans {
            let segment = self.write_segment(disk, span, &written)?;
            written = written.with(written.manifest().sealed(segment, bootstrap::checkpoint(NodeId(1), span.upto))?)?;
        }
        Ok(written.manifest().store(&**disk)?)
    }

    /// The new log ends with one more entry, so that the last segment covers at least one.
    fn last_index(&self) -> LogIndex {
        self.order.end().next()
    }

    fn spans(&self) -> Vec<Span> {
        let history = self.order.ends_of_first_parts().step_by(self.sources.len().div_ceil(HISTORY_SEGMENTS_MAX));
        let bounds =
            BTreeSet::from_iter(history.chain([LogIndex(0), self.order.position(&self.window), self.last_index()]));
        // A merged segment covers at least two seals.
        let firsts = (1..).step_by(2).map(SegmentOrdinal);
        let span = |((&after, &upto), first): ((&LogIndex, &LogIndex), SegmentOrdinal)| {
            let sealed = Span { shard: self.own.shard, first, last: first, level: Level(0), after, upto };
            let merged = Span { last: first.next(), level: MergePolicy::default().level_max, ..sealed };
            if upto == self.last_index() { sealed } else { merged }
        };
        bounds.iter().zip(bounds.iter().skip(1)).zip(firsts).map(span).collect()
    }

    fn write_segment(&self, disk: &Arc<dyn Disk>, span: Span, earlier: &SegmentSet) -> Result<SegmentInfo> {
        let new = NewSegment {
            disk,
            span,
            log_time: self.own.time,
            options: &BuildOptions::default(),
            previous: &|conversation| earlier.previous(conversation, span.first),
            heads: None,
            pace: &mut |_| {},
        };
        let mut builder = SegmentBuilder::create(new)?.allowing_time_to_fall();
        (0..self.sources.len()).try_for_each(|log| self.copy_records(log, span, &mut builder))?;
        if span.upto == self.last_index() {
            self.copy_rows(self.shard_wide_rows(span)?, &mut builder)?;
        } else {
            builder.push_delta(&delta::encode(&Key::Shard, &self.shard_row(span, Totals::default())))?;
        }
        Ok(builder.finish()?)
    }

    fn copy_records(&self, log: usize, span: Span, builder: &mut SegmentBuilder<'_>) -> Result<()> {
        let entries = self.order.old_index(log, span.after).next()..=self.order.old_index(log, span.upto);
        for item in self.sources[log].set.items_in(&self.buckets, entries)? {
            let mut item = self.erasers[log].item(item?);
            match &mut item {
                Item::Record(record) => record.index = self.order.new_index(log, record.index),
                Item::Trimmed(range) => range.index = self.order.new_index(log, range.index),
            }
            builder.push(item)?;
        }
        Ok(())
    }

    /// Writes the sources' rows and `added`, in key order.
    fn copy_rows(&self, added: BTreeMap<Key, Row>, builder: &mut SegmentBuilder<'_>) -> Result<()> {
        let mut added = added.iter().map(|(key, row)| delta::encode(key, row)).peekable();
        let sets: Vec<_> = self.sources.iter().map(|source| source.set.clone()).collect();
        for stored in logstore::rows_of(&sets, &[])? {
            let Some(row) = self.copy_row(stored?)? else { continue };
            while let Some(earlier) = added.next_if(|added| added.key < row.key) {
                builder.push_delta(&earlier)?;
            }
            builder.push_delta(&row)?;
        }
        Ok(added.try_for_each(|row| builder.push_delta(&row))?)
    }

    fn copy_row(&self, stored: DeltaRow) -> Result<Option<DeltaRow>> {
        let key = delta::decode_key(self.own.shard, &stored.key)?;
        let Some(bucket) = key.bucket().filter(|bucket| self.buckets.contains(bucket)) else { return Ok(None) };
        let log = self.sources.partition_point(|source| *source.buckets.end() < bucket);
        let mut row = match (&key, self.erasers[log].row(&key)) {
            (Key::UserShards(_) | Key::Redacted(_), _) => return Ok(None),
            (_, Some(redacted)) => redacted.clone(),
            (Key::Conversation(_) | Key::Member(..) | Key::Thread(..), None) => {
                delta::decode_value(self.sources[log].shard(), &key, &stored.value.unwrap_or_default())?
            }
            (_, None) => return Ok(Some(stored)),
        };
        renumber(&mut row, |index| *index = self.order.new_index(log, *index));
        Ok(Some(delta::encode(&key, &row)))
    }

    /// The rows without a bucket.
    fn shard_wide_rows(&self, span: Span) -> Result<BTreeMap<Key, Row>> {
        let mut totals = Totals::default();
        for source in self.sources {
            totals.add(Census::of_buckets(self.buckets.clone()).advance(&source.set, &|| true)?);
        }
        let mut rows = BTreeMap::from([(Key::Shard, self.shard_row(span, totals))]);
        rows.extend(self.erased().into_iter().map(|(user, note)| (Key::Erased(user), Row::Erased(note))));
        if self.sources.iter().all(|source| source.has_member_index) {
            rows.insert(Key::Figures, Row::Figures(totals.figures()));
        }
        let items = &self.sources[0].metadata;
        let items = if self.buckets.contains(&Bucket(0)) { items.clone() } else { items.per_shard_items() };
        rows.insert(Key::Facts, Row::Facts(items));
        let follower = |cut| Follower { upto: self.order.position(cut), begun: span.upto };
        let followers = self.followers.iter().map(|(name, cut)| (name.to_string(), follower(cut)));
        rows.insert(Key::Followers, Row::Followers(Followers(followers.collect())));
        Ok(rows)
    }

    /// Each user's latest erasure. It is complete, so it covers no entry of the new log.
    fn erased(&self) -> Erased {
        let mut latest = Erased::new();
        for (user, &ErasedRow { asked, .. }) in self.erasers.iter().flat_map(Eraser::erased) {
            let note = latest.entry(*user).or_insert(ErasedRow { upto: LogIndex(0), asked });
            note.asked = note.asked.max(asked);
        }
        latest
    }

    fn shard_row(&self, span: Span, totals: Totals) -> Row {
        let mut own = self.own.clone();
        totals.store_in(&mut own);
        let floor = self.sources.iter().filter_map(|source| source.row.floor).max();
        let window = vec![EndedGeneration { number: span.last.0, after: span.after, ended: own.time }];
        Row::Shard(Box::new(ShardRow { applied: span.upto, generation: span.last.0, own, floor, window }))
    }
}

fn layout_of(spans: &[Span]) -> Layout {
    let merged = spans.iter().filter(|span| span.level > Level(0)).map(|&Span { first, last, level, upto, .. }| {
        MergedSpan { first, last, level, asked_at: upto, drops: SegmentOrdinal(0), heads_above: LogIndex(0) }
    });
    Layout::of(merged.collect()).expect("the spans are few and in order")
}

/// Changes the log indexes that readers compare with those of records. The others only have to be in the past.
fn renumber(row: &mut Row, change: impl Fn(&mut LogIndex)) {
    match row {
        Row::Conversation(row) => {
            change(&mut row.last_index);
            if let Some(upkeep) = row.upkeep.as_mut().map(Arc::make_mut) {
                change(&mut upkeep.floor.trimmed_at);
                upkeep.recalled.iter_mut().for_each(|recalled| change(&mut recalled.recalled_at));
                upkeep.import.iter_mut().for_each(|import| change(&mut import.at));
            }
        }
        Row::Member(row) => change(&mut row.changed_at),
        Row::Thread(row) => row.replies.iter_mut().for_each(|reply| change(&mut reply.index)),
        _ => {}
    }
}
