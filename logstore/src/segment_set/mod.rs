//! The segment set: all segments of a shard at one point in time, and queries across them.
//!
//! Invariants:
//!
//! - A segment set is immutable. A change creates a new set, which shares the unchanged segments with the old set.
//! - Each segment's shard, log range and content hash match its entry in the manifest.
//! - A segment file is deleted only after a manifest that no longer lists it is durable and its last reader has been
//!   dropped.

mod incoming;
mod repair;
mod salvage;

use std::sync::Arc;

use bytes::Bytes;

use crate::id::{ClientMsgId, ConversationId, LogIndex, SegmentOrdinal, SeqId, ShardId, TimeMs, UserId};
use crate::io::{Context, Disk, SEGMENT_FILE_SUFFIX};
use crate::manifest::Manifest;
use crate::segment::format::TEMP_FILE_SUFFIX;
use crate::segment::{
    BlockCache, DirectoryRow, HeadRow, Page, PageBuilder, PageEnd, PageRequest, SealedRecord, Segment, SegmentInfo,
    shard_dir,
};
use crate::segment_set::salvage::UnreadableSegment;
use crate::{Error, Result};

pub use incoming::Arriving;

/// The open segments of one shard. Share it behind an `Arc`, and replace it when the manifest changes.
pub struct SegmentSet {
    disk: Arc<dyn Disk>,
    cache: Arc<BlockCache>,
    manifest: Manifest,
    segments: Vec<Arc<Segment>>,
    /// Listed segments that cannot be read. Empty unless the set was opened with `open_around_damage`.
    left_out: Vec<UnreadableSegment>,
}

/// A segment, with the row of its conversation directory that locates one conversation's records.
pub type ConversationSegment = (Arc<Segment>, DirectoryRow);

impl SegmentSet {
    /// Opens the segments in a shard's manifest. Changes nothing; see [`SegmentSet::remove_leftovers`].
    pub fn open(disk: &Arc<dyn Disk>, shard: ShardId, cache: &Arc<BlockCache>) -> Result<SegmentSet> {
        let manifest = match Manifest::load(&**disk, shard)? {
            Some(manifest) => manifest,
            None => manifest_for_missing_file(&**disk, shard)?,
        };
        SegmentSet::of(disk, manifest, cache)
    }

    /// Opens the segments listed in the given manifest, which need not be the shard's current one. It may be a
    /// backup's, for example.
    pub fn of(disk: &Arc<dyn Disk>, manifest: Manifest, cache: &Arc<BlockCache>) -> Result<SegmentSet> {
        let open = |info: &SegmentInfo| open_listed(disk, info, cache).map(Arc::new);
        let segments = manifest.segments().iter().map(open).collect::<Result<_>>()?;
        Ok(SegmentSet { disk: disk.clone(), cache: cache.clone(), manifest, segments, left_out: Vec::new() })
    }

    /// Opens one segment of a manifest and verifies that it is the one listed.
    pub fn open_listed(disk: &Arc<dyn Disk>, info: &SegmentInfo, cache: &Arc<BlockCache>) -> Result<Segment> {
        open_listed(disk, info, cache)
    }

    /// The manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The segments, oldest first.
    pub fn segments(&self) -> &[Arc<Segment>] {
        &self.segments
    }

    /// Installs a new manifest for the shard: opens the added segments, makes the manifest durable, then releases the
    /// removed segments. If this fails, `self` remains valid, unless the error was a failed fsync.
    pub fn publish(&self, manifest: Manifest) -> Result<SegmentSet> {
        let next = self.with(manifest)?;
        next.store_after(self)?;
        Ok(next)
    }

    /// Builds the segment set for another manifest, reusing the open segments that both manifests list. The new
    /// manifest is not written to disk until [`SegmentSet::store_after`] is called.
    pub fn with(&self, manifest: Manifest) -> Result<SegmentSet> {
        let segments =
            manifest.segments().iter().map(|info| self.reuse_or_open_segment(info)).collect::<Result<Vec<_>>>()?;
        let (disk, cache) = (self.disk.clone(), self.cache.clone());
        Ok(SegmentSet { disk, cache, manifest, segments, left_out: Vec::new() })
    }

    /// Durably stores this segment set as the replacement for the set `before`. Segment files that only the old set
    /// uses are deleted once they have no more readers.
    pub fn store_after(&self, before: &SegmentSet) -> Result<()> {
        self.manifest.store(&*self.disk)?;
        let stays =
            |segment: &Arc<Segment>| self.segments.iter().any(|next| next.info().identity == segment.info().identity);
        before.segments.iter().filter(|segment| !stays(segment)).for_each(|segment| segment.remove_when_unused());
        Ok(())
    }

    /// Removes the leftovers of a crash: temporary files, and segments that the manifest does not list. Call this at
    /// startup, before any segment is written or merged. Returns the removed paths.
    pub fn remove_leftovers(&self) -> Result<Vec<String>> {
        self.remove_leftovers_except(|_| false)
    }

    /// Like [`SegmentSet::remove_leftovers`], but keeps the files that [`Arriving::resume`] can continue.
    pub fn remove_leftovers_except_arriving(&self) -> Result<Vec<String>> {
        self.remove_leftovers_except(incoming::is_incoming_segment_file)
    }

    fn remove_leftovers_except(&self, is_kept: impl Fn(&str) -> bool) -> Result<Vec<String>> {
        let dir = shard_dir(self.manifest.shard());
        let listed: Vec<_> = self.manifest.segments().iter().map(SegmentInfo::path).collect();
        let mut removed = Vec::new();
        for name in self.disk.list(&dir).context("list", &dir)?.into_iter().filter(|name| !is_kept(name)) {
            let path = format!("{dir}/{name}");
            if name.ends_with(TEMP_FILE_SUFFIX) || (name.ends_with(SEGMENT_FILE_SUFFIX) && !listed.contains(&path)) {
                self.disk.remove(&path).context("remove", &path)?;
                removed.push(path);
            }
        }
        if !removed.is_empty() {
            self.disk.sync_dir(&dir).context("sync", &dir)?;
        }
        Ok(removed)
    }

    /// Verifies each segment, and that the segments together form one log. A conversation's records in a segment must
    /// continue from its records in the previous segment that holds it, as linked from the directory. The tables of
    /// each conversation's newest record (heads tables) must agree with the directories. Reads everything and changes
    /// nothing.
    pub fn verify(&self) -> Result<()> {
        for segment in &self.segments {
            segment.verify()?;
            self.verify_links(segment)?;
        }
        Ok(())
    }

    /// Verifies one segment's references to earlier segments, without reading any data block.
    pub fn verify_links(&self, segment: &Segment) -> Result<()> {
        for row in segment.directory() {
            self.verify_row(segment, &row?)?;
        }
        for head in segment.heads() {
            self.verify_head_row(&head?)?;
        }
        Ok(())
    }

    fn verify_row(&self, segment: &Segment, row: &DirectoryRow) -> Result<()> {
        let before = self.head_before(row.conversation, segment.span().first)?;
        let (named, found) = (self.position(row.previous_segment), before.and_then(|head| self.position(head.segment)));
        let goes_on = before.is_none_or(|head| row.first == head.seq.next() && row.ordinal_before == head.ordinal);
        if named == found && goes_on {
            return Ok(());
        }
        let what = format!(
            "conversation {} does not continue in {} where the previous segment ended",
            row.conversation,
            segment.path()
        );
        Err(Error::ManifestRot { path: Manifest::path(self.manifest.shard()), shard: self.manifest.shard(), what })
    }

    fn verify_head_row(&self, head: &HeadRow) -> Result<()> {
        let row = self.segment(head.segment).map(|segment| segment.find(head.conversation)).transpose()?.flatten();
        let is_right = row.is_some_and(|row| row.head(head.segment) == *head);
        if is_right { Ok(()) } else { Err(self.missing_conversation_error(head.conversation, head.segment)) }
    }

    fn position(&self, ordinal: SegmentOrdinal) -> Option<usize> {
        self.manifest.position(ordinal)
    }

    /// The segment that contains the data written by the `Seal` command numbered `ordinal`.
    pub fn segment(&self, ordinal: SegmentOrdinal) -> Option<&Arc<Segment>> {
        let place = self.segments.partition_point(|segment| segment.span().last < ordinal);
        self.segments.get(place).filter(|segment| segment.span().contains(ordinal))
    }

    /// A conversation's newest record in any segment. No data block is read.
    pub fn head(&self, conversation: ConversationId) -> Result<Option<HeadRow>> {
        self.head_before(conversation, SegmentOrdinal(u64::MAX))
    }

    /// A conversation's newest record, looking only at the segments that end before seal number `seal`. (A seal writes
    /// journal entries to a segment. Seals are numbered consecutively.)
    pub fn head_before(&self, conversation: ConversationId, seal: SegmentOrdinal) -> Result<Option<HeadRow>> {
        for segment in self.segments.iter().rev().filter(|segment| segment.span().last < seal) {
            if let Some(row) = segment.find(conversation)? {
                return Ok(Some(row.head(segment.span().last)));
            }
            if segment.has_heads() {
                return segment.head(conversation);
            }
        }
        Ok(None)
    }

    /// Finds the newest segment that has records of the conversation and is older than the given seal (a numbered flush
    /// of the journal). A new segment stores the result in its directory, as a link to the conversation's earlier
    /// records.
    pub fn previous(&self, conversation: ConversationId, seal: SegmentOrdinal) -> Result<Option<SegmentOrdinal>> {
        Ok(self.head_before(conversation, seal)?.map(|head| head.segment))
    }

    /// Returns the segments that hold a conversation's records from seq_id `lowest` on, newest first. No data block is
    /// read. The newest heads table (which lists each conversation's newest record) narrows the search. As a result,
    /// only segments newer than that table may be searched without a match.
    pub fn holders(&self, conversation: ConversationId, lowest: SeqId) -> Result<Vec<ConversationSegment>> {
        self.collect_conversation_segments(self.head(conversation)?, |row| row.first > lowest)
    }

    /// Reads a page of a conversation.
    pub fn page(&self, request: &PageRequest) -> Result<Page> {
        let mut fill = PageBuilder::new(request.bytes_max);
        let head = self.head(request.conversation)?;
        let bounds = head.and_then(|head| request.seq_range_to_read((SeqId(1), head.seq)));
        let holders = match bounds {
            Some((lowest, _)) => self.collect_conversation_segments(head, |row| row.first > lowest)?,
            None => Vec::new(),
        };
        self.check_page_avoids_unreadable_segments(
            request,
            head,
            bounds.unwrap_or((request.first, request.last)),
            &holders,
        )?;
        self.fill_page(request, holders, &mut fill)?;
        Ok(fill.finish(request.from))
    }

    fn fill_page(
        &self,
        request: &PageRequest,
        mut holders: Vec<ConversationSegment>,
        fill: &mut PageBuilder,
    ) -> Result<()> {
        let (Some((_, newest)), Some((_, oldest))) = (holders.first(), holders.last()) else { return Ok(()) };
        let Some((first, last)) = request.seq_range_to_read((oldest.first, newest.last)) else { return Ok(()) };
        holders.retain(|(_, row)| row.first <= last && row.last >= first);
        metrics::histogram!("skein_segments_per_page").record(holders.len() as f64);
        if request.from == PageEnd::Oldest {
            holders.reverse();
        }
        for (segment, row) in &holders {
            if !fill.is_full() {
                segment.fill_page(row, first.max(row.first), last.min(row.last), request.from, fill)?;
            }
        }
        Ok(())
    }

    /// Finds where to start looking for a conversation's records with a log index above `index`. Takes the oldest
    /// segment that has such a record, and returns the conversation's first seq_id in that segment, which is a lower
    /// bound. Returns `None` if no segment has such a record. No data block is read.
    pub fn first_above(&self, conversation: ConversationId, index: LogIndex) -> Result<Option<SeqId>> {
        let held = self.collect_conversation_segments(self.head(conversation)?, |row| row.last_index > index)?;
        Ok(held.iter().rev().map(|(_, row)| row).find(|row| row.last_index > index).map(|row| row.first))
    }

    /// Finds the record with the given message id, searching only records whose time is at least `not_before`. To
    /// choose that bound, note that a record's time is at most the allowed clock skew earlier than the timestamp in its
    /// id. The bound must also hold for all later records of the conversation.
    pub fn find_id(
        &self,
        conversation: ConversationId,
        sender: UserId,
        id: ClientMsgId,
        not_before: TimeMs,
    ) -> Result<Option<SealedRecord>> {
        for (segment, row) in
            self.collect_conversation_segments(self.head(conversation)?, |row| row.first_time >= not_before)?
        {
            if let Some(record) = segment.find_message_id_in_conversation(&row, sender, id, not_before)? {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    /// Looks up a state row in the segments whose sequence number is above `after`, newest first. Returns `None` if the
    /// key is absent, and `Some(None)` if its row was deleted.
    pub fn delta_get(&self, key: &[u8], after: SegmentOrdinal) -> Result<Option<Option<Bytes>>> {
        for segment in self.segments.iter().rev().take_while(|segment| segment.span().last > after) {
            if let Some(value) = segment.delta_get(key)? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// Collects the segments that hold a conversation, newest first, by following each segment's link to the previous
    /// one. `goes_on` is called with the conversation's directory row in the last segment found, and the search stops
    /// when it returns false.
    fn collect_conversation_segments(
        &self,
        head: Option<HeadRow>,
        goes_on: impl Fn(&DirectoryRow) -> bool,
    ) -> Result<Vec<ConversationSegment>> {
        let Some(HeadRow { conversation, segment, .. }) = head else { return Ok(Vec::new()) };
        let (mut held, mut next) = (Vec::new(), Some(segment));
        while let Some(ordinal) = next {
            let Some(segment) = self.segment(ordinal) else {
                next = self.next_readable_segment(conversation, ordinal)?;
                continue;
            };
            let row =
                segment.find(conversation)?.ok_or_else(|| self.missing_conversation_error(conversation, ordinal))?;
            held.push((segment.clone(), row));
            let previous = row.previous_segment;
            next = (previous.0 > 0 && goes_on(&row)).then_some(previous);
        }
        Ok(held)
    }

    fn reuse_or_open_segment(&self, info: &SegmentInfo) -> Result<Arc<Segment>> {
        match self.segments.iter().find(|segment| segment.info() == info) {
            Some(segment) => Ok(segment.clone()),
            None => open_listed(&self.disk, info, &self.cache).map(Arc::new),
        }
    }

    fn missing_conversation_error(&self, conversation: ConversationId, ordinal: SegmentOrdinal) -> Error {
        let shard = self.manifest.shard();
        let what = format!(
            "conversation {conversation} is missing from the segment with ordinal {ordinal}, which should contain it"
        );
        Error::ManifestRot { path: Manifest::path(shard), shard, what }
    }
}

/// Opens a segment file and checks it against `info`, its entry in the manifest.
fn open_listed(disk: &Arc<dyn Disk>, info: &SegmentInfo, cache: &Arc<BlockCache>) -> Result<Segment> {
    open_and_check_segment(disk, &info.path(), info, cache)
}

/// Opens and checks a segment file like `open_listed`, but at the given `path`, because the file may not have its final
/// name yet.
fn open_and_check_segment(
    disk: &Arc<dyn Disk>,
    path: &str,
    info: &SegmentInfo,
    cache: &Arc<BlockCache>,
) -> Result<Segment> {
    let path = path.to_owned();
    let segment = match Segment::open(disk, &path, cache) {
        Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
            let (shard, manifest) = (info.span.shard, Manifest::path(info.span.shard));
            return Err(Error::MissingSegment { path, manifest, shard, segment: info.id() });
        }
        opened => opened?,
    };
    let misplaced = |what, found: String, expected: String| Err(Error::Misplaced { path, what, found, expected });
    let found = segment.info();
    if found.span.shard != info.span.shard {
        return misplaced("shard", found.span.shard.to_string(), info.span.shard.to_string());
    }
    if found.id() != info.id() {
        return misplaced("identity", found.id().to_string(), info.id().to_string());
    }
    if found != info {
        return misplaced("content", format!("{found:?}"), format!("{info:?}"));
    }
    Ok(segment)
}

/// Returns an empty manifest for a shard that has no manifest file, because it has never written a segment or crashed
/// before its first manifest was durable.
fn manifest_for_missing_file(disk: &dyn Disk, shard: ShardId) -> Result<Manifest> {
    let dir = shard_dir(shard);
    let names = disk.list(&dir).context("list", &dir)?;
    let segments = names.iter().filter(|name| name.ends_with(SEGMENT_FILE_SUFFIX)).count();
    if segments > 1 {
        return Err(Error::MissingManifest { path: Manifest::path(shard), shard, segments });
    }
    Ok(Manifest::empty(shard))
}
