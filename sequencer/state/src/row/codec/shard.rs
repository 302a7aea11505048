//! Encoding of the rows that describe a shard itself: its log position, counters, outboxes and inboxes, and pending
//! erasures.

use bytes::{Bytes, BytesMut};
use logstore::id::{Bucket, ConversationId, HistoryId, LogIndex, SegmentOrdinal, ShardId, TimeMs, UserId};
use logstore::segment::Level;

use super::StateRow;
use super::value::{ROW_VERSION_WITH_FILTER, value};
use crate::codec::{Fields, Malformed, Sink};
use crate::row::{
    Begun, ClusterMetadata, EndedGeneration, ErasedRow, Erasure, Erasures, Figures, InboxRow, Layout, MergedSpan,
    OutboxHead, OwnRow, ShardRow, Trimmed, Unfinished,
};

impl StateRow for OutboxHead {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.first);
        out.u64(self.count);
    }

    fn read(f: &mut Fields<'_>) -> Result<OutboxHead, Malformed> {
        let head = OutboxHead { first: f.counter()?, count: f.u64()? };
        let fits = head.first > 0 && head.first.checked_add(head.count).is_some();
        if fits { Ok(head) } else { f.expected("outbox sequence numbers starting at 1 or above") }
    }
}

impl StateRow for InboxRow {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.incarnation);
        out.u64(self.last);
    }

    fn read(f: &mut Fields<'_>) -> Result<InboxRow, Malformed> {
        Ok(InboxRow { incarnation: f.u64()?, last: f.counter()? })
    }
}

impl StateRow for Figures {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.conversations);
    }

    fn read(f: &mut Fields<'_>) -> Result<Figures, Malformed> {
        Ok(Figures { conversations: f.u64()? })
    }
}

impl StateRow for ClusterMetadata {
    fn put(&self, out: &mut BytesMut) {
        out.count(self.iter().count());
        for (name, value) in self.iter() {
            out.text(name);
            out.text(value);
        }
    }

    fn read(f: &mut Fields<'_>) -> Result<ClusterMetadata, Malformed> {
        match ClusterMetadata::of(f.list(8, |f| Ok((f.text()?, f.text()?)))?) {
            Some(facts) => Ok(facts),
            None => f.expected("cluster metadata in ascending order and within the limits"),
        }
    }
}

impl StateRow for ShardRow {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.applied.0);
        out.u64(self.generation);
        out.option(self.floor.as_ref(), |out, floor| out.u64(floor.0));
        out.list(&self.window, |out, ended| {
            out.u64(ended.number);
            out.u64(ended.after.0);
            out.u64(ended.ended.0);
        });
        self.own.put(out);
    }

    fn read(f: &mut Fields<'_>) -> Result<ShardRow, Malformed> {
        Ok(ShardRow {
            applied: LogIndex(f.counter()?),
            generation: f.counter()?,
            floor: f.option(|f| f.u64().map(TimeMs))?,
            window: f.list(24, read_ended_generation)?,
            own: OwnRow::read(f)?,
        })
    }

    fn encode(&self) -> Bytes {
        if self.own.encrypted.is_empty() {
            return self.encode_with_format_level();
        }
        value(ROW_VERSION_WITH_FILTER, |out| {
            out.field(&self.own.encrypted);
            out.put(&self.encode_with_format_level());
        })
    }

    fn stated_level(&self) -> crate::Level {
        self.own.level
    }

    fn put_trailer(&self, out: &mut BytesMut) {
        if self.own.level >= crate::Level::SIXTH {
            out.field(&self.own.place_index);
        }
        if self.own.level >= crate::Level::SEVENTH {
            self.own.clock.put(out);
        }
        if self.own.level >= crate::Level::NINTH {
            out.field(&self.own.splits);
        }
        if self.own.level >= crate::Level::TENTH {
            out.field(&self.own.streams);
        }
        if self.own.level >= crate::Level::TWELFTH {
            out.field(&self.own.terms);
        }
        out.field(&self.own.calls);
    }

    fn has_version_2_fields(&self) -> bool {
        self.own.has_version_2_fields()
    }

    fn put_version_2_fields(&self, out: &mut BytesMut) {
        self.own.put_version_2_fields(out);
    }

    fn read_version_2_fields(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        self.own.read_version_2_fields(f)
    }

    fn has_parts(&self) -> bool {
        self.own.has_parts()
    }

    fn put_parts(&self, out: &mut BytesMut) {
        self.own.put_parts(out);
    }

    fn read_parts(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        self.own.read_parts(f)
    }
}

fn read_ended_generation(f: &mut Fields<'_>) -> Result<EndedGeneration, Malformed> {
    Ok(EndedGeneration { number: f.counter()?, after: LogIndex(f.u64()?), ended: TimeMs(f.u64()?) })
}

impl StateRow for OwnRow {
    fn put(&self, out: &mut BytesMut) {
        out.u16(self.shard.0);
        out.option(self.history.as_ref(), |out, history| out.u128(history.0));
        out.u64(self.incarnation);
        out.u64(self.table_epoch);
        out.list(&self.table, |out, (from, to, shard)| {
            out.u16(from.0);
            out.u16(to.0);
            out.u16(shard.0);
        });
        out.u64(self.time.0);
        for (ms, counter) in [self.last_record, self.last_user] {
            out.u64(ms);
            out.u16(counter);
        }
        out.u64(self.stored);
        out.u64(self.accepted);
        let plain: Vec<_> = self.layout.spans().iter().filter(|span| span.drops.0 == 0).collect();
        out.list(&plain, |out, span| put_merged_segment_range(out, span));
    }

    fn read(f: &mut Fields<'_>) -> Result<OwnRow, Malformed> {
        let mut own = OwnRow::new(ShardId(f.u16()?));
        own.history = f.option(|f| f.u128().map(HistoryId))?;
        own.incarnation = f.u64()?;
        let epoch = f.u64()?;
        own.set_table(epoch, f.list(6, |f| Ok((Bucket(f.u16()?), Bucket(f.u16()?), ShardId(f.u16()?))))?);
        own.time = TimeMs(f.u64()?);
        own.last_record = read_last_issued_id(f, OwnRow::RECORD_IDS_PER_MS)?;
        own.last_user = read_last_issued_id(f, OwnRow::USER_IDS_PER_MS)?;
        own.stored = f.u64()?;
        own.accepted = f.u64()?;
        own.layout = match Layout::of(f.list(25, read_merged_span)?) {
            Some(layout) => layout,
            None => return f.expected("segment merge ranges in ascending order"),
        };
        Ok(own)
    }

    fn has_version_2_fields(&self) -> bool {
        let drops = self.layout.spans().iter().any(|span| span.drops.0 > 0);
        drops || !self.erasures.list().is_empty() || self.trimmed != Trimmed::default()
    }

    fn put_version_2_fields(&self, out: &mut BytesMut) {
        out.list(self.erasures.list(), |out, erasure| {
            out.u64(erasure.user.0);
            out.u64(erasure.upto.0);
            out.u64(erasure.asked.0);
        });
        [self.trimmed.day, self.trimmed.on_day, self.trimmed.ever].into_iter().for_each(|number| out.u64(number));
        let dropping: Vec<_> = self.layout.spans().iter().filter(|span| span.drops.0 > 0).collect();
        out.list(&dropping, |out, span| {
            put_merged_segment_range(out, span);
            out.u64(span.drops.0);
            out.u64(span.heads_above.0);
        });
    }

    fn read_version_2_fields(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        self.erasures = match Erasures::of(f.list(24, read_erasure)?) {
            Some(erasures) => erasures,
            None => return f.expected("a list of erasures in ascending order"),
        };
        self.trimmed = Trimmed { day: f.u64()?, on_day: f.counter()?, ever: f.counter()? };
        let mut spans = f.list(41, read_merged_span_with_drops)?;
        let ascends = spans.windows(2).all(|pair| pair[0].first < pair[1].first);
        spans.extend_from_slice(self.layout.spans());
        spans.sort_unstable_by_key(|span| span.first);
        match Layout::of(spans).filter(|_| ascends) {
            Some(layout) => self.layout = layout,
            None => return f.expected("segment merge ranges in ascending order"),
        }
        Ok(())
    }

    fn has_parts(&self) -> bool {
        !self.unfinished.list().is_empty()
    }

    fn put_parts(&self, out: &mut BytesMut) {
        out.list(self.unfinished.list(), |out, begun| {
            out.u128(begun.of.0);
            out.u64(begun.at.0);
        });
        out.bool(self.has_version_2_fields());
        if self.has_version_2_fields() {
            self.put_version_2_fields(out);
        }
    }

    fn read_parts(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        let begun = f.list(24, |f| Ok(Begun { of: ConversationId(f.u128()?), at: LogIndex(f.u64()?) }))?;
        match Unfinished::of(begun) {
            Some(unfinished) => self.unfinished = unfinished,
            None => return f.expected("a list of conversations in ascending order of id"),
        }
        if f.bool()? {
            self.read_version_2_fields(f)?;
            if !self.has_version_2_fields() {
                return f.expected("a non-default value in at least one field that row version 1 lacks");
            }
        }
        Ok(())
    }
}

impl StateRow for ErasedRow {
    fn put(&self, out: &mut BytesMut) {
        out.u64(self.upto.0);
        out.u64(self.asked.0);
    }

    fn read(f: &mut Fields<'_>) -> Result<ErasedRow, Malformed> {
        Ok(ErasedRow { upto: LogIndex(f.u64()?), asked: TimeMs(f.u64()?) })
    }
}

fn read_erasure(f: &mut Fields<'_>) -> Result<Erasure, Malformed> {
    Ok(Erasure { user: UserId(f.u64()?), upto: LogIndex(f.u64()?), asked: TimeMs(f.u64()?) })
}

fn read_merged_span(f: &mut Fields<'_>) -> Result<MergedSpan, Malformed> {
    let (first, last) = (SegmentOrdinal(f.counter()?), SegmentOrdinal(f.counter()?));
    let (level, asked_at) = (Level(f.u8()?), LogIndex(f.u64()?));
    Ok(MergedSpan { first, last, level, asked_at, drops: SegmentOrdinal(0), heads_above: LogIndex(0) })
}

fn put_merged_segment_range(out: &mut BytesMut, span: &MergedSpan) {
    out.u64(span.first.0);
    out.u64(span.last.0);
    out.u8(span.level.0);
    out.u64(span.asked_at.0);
}

fn read_merged_span_with_drops(f: &mut Fields<'_>) -> Result<MergedSpan, Malformed> {
    let span = read_merged_span(f)?;
    let (drops, heads_above) = (SegmentOrdinal(f.counter()?), LogIndex(f.u64()?));
    if drops.0 == 0 {
        return f.expected("a nonzero seal number in the merge's `drops` field");
    }
    Ok(MergedSpan { drops, heads_above, ..span })
}

/// Reads the timestamp (ms) and counter of the last id issued.
fn read_last_issued_id(f: &mut Fields<'_>, per_ms: u16) -> Result<(u64, u16), Malformed> {
    let (ms, counter) = (f.counter()?, f.u16()?);
    if counter < per_ms { Ok((ms, counter)) } else { f.expected("an id counter within the per-millisecond limit") }
}
