//! Builds a segment file: writes the records, then the state rows, then the indexes, and finally renames the file.
//!
//! Invariants: a file gets its final name only after all of its bytes are synced, and the directory is synced
//! afterwards. Until then its name ends in `.tmp`, and it is removed at startup. Memory use is bounded by the options,
//! regardless of the input size.

use std::sync::Arc;

use super::delta::DeltaRow;
use super::delta_section::DeltaSection;
use super::directory::DirectoryRow;
use super::footer::{Counts, Footer, SectionExtent};
use super::format::{HEADER_BYTES, Section, Span, shard_dir, temp_segment_path};
use super::heads_section::{CarriedHeads, HeadsSection};
use super::identity::IdentityHasher;
use super::input::{InputError, ItemOrderValidator};
use super::output::{Pace, SequentialFileWriter, Spool, section_crc};
use super::record::{Item, SealedBody, TrimmedRange};
use super::record_section::RecordSection;
use super::table::TableWriter;
use super::{BuildOptions, SegmentInfo};
use crate::Result;
use crate::id::{ConversationId, SegmentOrdinal, TimeMs};
use crate::io::{Context, Disk};

/// A callback that finds the most recent of the existing segments that contain a conversation. It identifies that
/// segment by the number of one of the `Seal` commands that the segment covers.
pub type Previous<'a> = dyn Fn(ConversationId) -> Result<Option<SegmentOrdinal>> + 'a;

/// The parameters of a new segment, apart from its content.
pub struct NewSegment<'a> {
    /// The disk to which the segment is written.
    pub disk: &'a Arc<dyn Disk>,
    /// The range of the shard's log that the new segment covers.
    pub span: Span,
    /// The timestamp of the `Seal` log entry that ends the segment.
    pub log_time: TimeMs,
    /// Size options for the segment's blocks and buffers. Its content and identity do not depend on them.
    pub options: &'a BuildOptions,
    /// A callback that finds the next older segment that holds a conversation. Called once for each conversation.
    pub previous: &'a Previous<'a>,
    /// Input for the segment's heads table, which lists each conversation's newest record. `None` if this segment gets
    /// no such table. The input lists each conversation's newest record before this segment, so it is empty for the
    /// first segment. It is built from the last heads table that was written, updated with the segments written after
    /// that table.
    pub heads: Option<CarriedHeads<'a>>,
    /// A callback for throttling writes. It is called before each write with the number of bytes.
    pub pace: &'a mut Pace<'a>,
}

/// Builds a segment file from records and state rows, which the caller must supply in sorted order.
pub struct SegmentBuilder<'a> {
    disk: &'a Arc<dyn Disk>,
    span: Span,
    log_time: TimeMs,
    previous: &'a Previous<'a>,
    out: SequentialFileWriter<'a>,
    order: ItemOrderValidator,
    identity: IdentityHasher,
    counts: Counts,
    times: Option<(TimeMs, TimeMs)>,
    /// A buffered range of trimmed records. It is not written yet, because the next item may extend it.
    trimmed: Option<TrimmedRange>,
    records: RecordSection,
    /// The file offset at which the record blocks end, once all records are written.
    records_end: Option<u64>,
    delta: DeltaSection,
    heads: Option<HeadsSection<'a>>,
}

impl<'a> SegmentBuilder<'a> {
    /// Creates the temporary segment file, replacing any leftover from an earlier attempt to write the same log range.
    pub fn create(new: NewSegment<'a>) -> Result<SegmentBuilder<'a>> {
        let NewSegment { disk, span, log_time, options, previous, heads, pace } = new;
        let order = ItemOrderValidator::new(span)?;
        let dir = shard_dir(span.shard);
        disk.create_dir(&dir).context("create", &dir)?;
        let path = temp_segment_path(&span);
        let spool = |section| Spool::new(disk, &path, section, span.seed(), options.spool_bytes);
        let table = || TableWriter::new(spool(Section::Heads), spool(Section::HeadsRestarts));
        let mut out = SequentialFileWriter::create(disk, &path, options.sync_bytes, pace)?;
        out.write(&span.header())?;
        Ok(SegmentBuilder {
            disk,
            span,
            log_time,
            previous,
            out,
            order,
            identity: IdentityHasher::new(&span),
            counts: Counts::default(),
            times: None,
            trimmed: None,
            records: RecordSection::new(disk, &path, span, log_time, options)?,
            records_end: None,
            delta: DeltaSection::new(disk, &path, span, options)?,
            heads: heads.map(|carried| HeadsSection::new(carried, table())),
        })
    }

    /// Accepts items that are dated before their predecessor, as they are after a wrong clock was corrected.
    #[doc(hidden)]
    #[must_use]
    pub fn allowing_time_to_fall(mut self) -> SegmentBuilder<'a> {
        self.order.may_time_fall = true;
        self
    }

    /// Adds the next item, in the order of (bucket, conversation, seq).
    pub fn push(&mut self, item: Item) -> Result<()> {
        if self.records_end.is_some() {
            return Err(InputError::Late("a record").into());
        }
        self.order.check(&item)?;
        match item {
            Item::Trimmed(range) => self.push_trimmed(range),
            Item::Record(_) => {
                self.flush_pending_trimmed_range()?;
                self.write(&item)
            }
        }
    }

    /// Adds the next state row, in key order. No record can be added after the first state row.
    pub fn push_delta(&mut self, row: &DeltaRow) -> Result<()> {
        self.finish_record_blocks()?;
        self.delta.push(row, &mut self.out, &mut self.counts)?;
        self.identity.hash_state_row(row);
        Ok(())
    }

    /// Completes the file, makes it durable and renames it to its final name.
    pub fn finish(mut self) -> Result<SegmentInfo> {
        let records_end = self.finish_record_blocks()?;
        self.delta.flush(&mut self.out, &mut self.counts)?;
        let delta_end = self.out.offset();
        let blocks = [
            block_section_extent(Section::Records, HEADER_BYTES as u64, records_end, self.counts.record_blocks),
            block_section_extent(Section::Delta, records_end, delta_end, self.counts.delta_blocks),
        ];
        let [index, filter, rows, restarts] = self.records.finish(&mut self.out)?;
        let [delta_index, delta_restarts, delta_filter] = self.delta.finish(&mut self.out)?;
        let (heads, heads_rows) = match self.heads.take() {
            Some(heads) => heads.finish(&mut self.out).map(|(placed, rows)| (placed, Some(rows)))?,
            None => (empty_newest_record_table_extents(self.span.seed(), self.out.offset()), None),
        };
        self.counts.heads = heads_rows;
        let [heads, heads_restarts] = heads;
        let [records, delta] = blocks;
        let (first_time, last_time) = self.times.unwrap_or_default();
        let footer = Footer {
            span: self.span,
            identity: self.identity.finish(),
            log_time: self.log_time,
            first_time,
            last_time,
            counts: self.counts,
            sections: [
                records,
                delta,
                index,
                filter,
                rows,
                restarts,
                delta_index,
                delta_restarts,
                delta_filter,
                heads,
                heads_restarts,
            ],
        };
        self.out.write(&footer.encode())?;
        let (file_bytes, name) = self.out.finish()?;
        let info = SegmentInfo::new(&footer, file_bytes);
        name.rename(&info.path())?;
        let dir = shard_dir(self.span.shard);
        self.disk.sync_dir(&dir).context("sync", &dir)?;
        Ok(info)
    }

    fn push_trimmed(&mut self, range: TrimmedRange) -> Result<()> {
        match &mut self.trimmed {
            // Extend the previous range of trimmed records. The new range directly follows it, because the order of
            // items has already been checked.
            Some(before) if before.conversation == range.conversation => {
                (before.last, before.ordinal) = (range.last, range.ordinal);
                (before.time, before.index) = (range.time, range.index);
            }
            _ => {
                self.flush_pending_trimmed_range()?;
                self.trimmed = Some(range);
            }
        }
        Ok(())
    }

    fn flush_pending_trimmed_range(&mut self) -> Result<()> {
        match self.trimmed.take() {
            Some(range) => self.write(&Item::Trimmed(range)),
            None => Ok(()),
        }
    }

    fn write(&mut self, item: &Item) -> Result<()> {
        if self.records.begins_conversation(item) {
            self.end_conversation()?;
            self.counts.conversations += 1;
        }
        self.identity.item(item);
        self.update_counts(item);
        self.records.push(item, &mut self.out, &mut self.counts)
    }

    fn update_counts(&mut self, item: &Item) {
        let time = item.time();
        let (first, last) = self.times.unwrap_or((time, time));
        self.times = Some((first.min(time), last.max(time)));
        match item {
            Item::Record(record) => {
                self.counts.records += 1;
                self.counts.removed += u64::from(record.body == SealedBody::Removed);
                self.counts.body_bytes += record.body.len() as u64;
            }
            Item::Trimmed(range) => self.counts.trimmed += range.last.0 - range.first.0 + 1,
        }
    }

    fn end_conversation(&mut self) -> Result<()> {
        let Some(row) = self.records.end_conversation() else { return Ok(()) };
        let previous = (self.previous)(row.conversation)?;
        let row = DirectoryRow { previous_segment: previous.unwrap_or_default(), ..row };
        self.records.push_row(&row)?;
        match &mut self.heads {
            Some(heads) => heads.push(&row.head(self.span.last)),
            None => Ok(()),
        }
    }

    fn finish_record_blocks(&mut self) -> Result<u64> {
        if let Some(end) = self.records_end {
            return Ok(end);
        }
        self.flush_pending_trimmed_range()?;
        self.end_conversation()?;
        self.records.flush(&mut self.out, &mut self.counts)?;
        self.records_end = Some(self.out.offset());
        Ok(self.out.offset())
    }
}

fn block_section_extent(section: Section, offset: u64, end: u64, count: u64) -> SectionExtent {
    SectionExtent { section, offset, len: end - offset, count, crc: 0 }
}

/// Returns the empty file sections that a segment has in place of a heads table (the table of each conversation's
/// newest record) when it has no such table.
fn empty_newest_record_table_extents(seed: u64, offset: u64) -> [SectionExtent; 2] {
    [Section::Heads, Section::HeadsRestarts].map(|section| SectionExtent {
        section,
        offset,
        len: 0,
        count: 0,
        crc: section_crc(section, seed).finalize(),
    })
}

/// Builds a segment from all the given items and rows.
pub fn build(
    new: NewSegment<'_>,
    items: impl IntoIterator<Item = Result<Item>>,
    delta: impl IntoIterator<Item = Result<DeltaRow>>,
) -> Result<SegmentInfo> {
    let mut builder = SegmentBuilder::create(new)?;
    for item in items {
        builder.push(item?)?;
    }
    for row in delta {
        builder.push_delta(&row?)?;
    }
    builder.finish()
}
