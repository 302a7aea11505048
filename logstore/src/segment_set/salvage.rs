//! Opens a shard's segments while leaving out the unreadable ones, for a node that changes nothing (read-only recovery
//! mode).
//!
//! Invariant: all returned data is exactly what was written, and data that may be missing is reported as an error,
//! never silently omitted. Reading a history page that would extend into an unreadable segment fails.

use std::sync::Arc;

use super::{ConversationSegment, SegmentSet, manifest_for_missing_file, open_listed};
use crate::id::{ConversationId, SegmentOrdinal, SeqId, ShardId};
use crate::io::Disk;
use crate::manifest::Manifest;
use crate::segment::{BlockCache, HeadRow, PageEnd, PageRequest, Span};
use crate::{Error, Result};

/// A segment that the manifest lists but that cannot be read.
#[derive(Clone, Debug)]
pub(super) struct UnreadableSegment {
    pub(super) span: Span,
    why: String,
}

impl SegmentSet {
    /// Opens the readable segments of a shard's manifest, and returns an error for each unreadable segment. If the
    /// manifest itself is unreadable, the set is empty, because it is unknown which files in the directory are valid.
    pub fn open_around_damage(
        disk: &Arc<dyn Disk>,
        shard: ShardId,
        cache: &Arc<BlockCache>,
    ) -> (SegmentSet, Vec<Error>) {
        let (mut found, mut segments, mut left_out) = (Vec::new(), Vec::new(), Vec::new());
        let manifest = Manifest::load(&**disk, shard).and_then(|manifest| match manifest {
            Some(manifest) => Ok(manifest),
            None => manifest_for_missing_file(&**disk, shard),
        });
        let manifest = manifest.unwrap_or_else(|error| {
            found.push(error);
            Manifest::empty(shard)
        });
        for info in manifest.segments() {
            match open_listed(disk, info, cache) {
                Ok(segment) => segments.push(Arc::new(segment)),
                Err(error) => {
                    left_out.push(UnreadableSegment { span: info.span, why: error.to_string() });
                    found.push(error);
                }
            }
        }
        (SegmentSet { disk: disk.clone(), cache: cache.clone(), manifest, segments, left_out }, found)
    }

    /// The number of the last seal (flush of the journal to a segment) whose data is in an unreadable segment. 0 if all
    /// segments are readable.
    pub fn left_out_upto(&self) -> SegmentOrdinal {
        self.left_out.last().map_or(SegmentOrdinal(0), |left_out| left_out.span.last)
    }

    /// The number of readable segments before the first unreadable segment.
    pub fn whole_prefix(&self) -> usize {
        let Some(first) = self.left_out.first() else { return self.segments.len() };
        self.segments.partition_point(|segment| segment.span().last < first.span.first)
    }

    /// Returns a set with only the oldest `segments` segments, which must all be readable. It represents the log as it
    /// was when the last of those segments was written.
    pub fn first(&self, segments: usize) -> SegmentSet {
        SegmentSet {
            disk: self.disk.clone(),
            cache: self.cache.clone(),
            manifest: self.manifest.first(segments),
            segments: self.segments[..segments].to_vec(),
            left_out: Vec::new(),
        }
    }

    /// Skips the unreadable segment that covers segment number `ordinal`, and returns the next older segment that has
    /// records of the conversation.
    pub(super) fn next_readable_segment(
        &self,
        conversation: ConversationId,
        ordinal: SegmentOrdinal,
    ) -> Result<Option<SegmentOrdinal>> {
        let left_out = self.left_out.iter().find(|left_out| left_out.span.contains(ordinal));
        let left_out = left_out.ok_or_else(|| self.missing_conversation_error(conversation, ordinal))?;
        // The reference to the previous segment that holds this conversation is stored in the unreadable segment, so
        // search all the older segments instead.
        for segment in self.segments.iter().rev().filter(|segment| segment.span().last < left_out.span.first) {
            if segment.find(conversation)?.is_some() {
                return Ok(Some(segment.span().last));
            }
        }
        Ok(None)
    }

    /// Fails if the requested history page would extend into an unreadable segment. `holders` are the readable segments
    /// that hold the conversation, newest first.
    pub(super) fn check_page_avoids_unreadable_segments(
        &self,
        request: &PageRequest,
        head: Option<HeadRow>,
        (low, high): (SeqId, SeqId),
        holders: &[ConversationSegment],
    ) -> Result<()> {
        if self.left_out.is_empty() {
            return Ok(());
        }
        let (known, newest) = head.map_or((SeqId(0), SegmentOrdinal(0)), |head| (head.seq, head.segment));
        let is_full =
            request.from == PageEnd::Oldest && high.0 - low.0 + 1 >= request.records_max && !holders.is_empty();
        if !is_full && high >= known && self.left_out_upto() > newest {
            self.fail_if_records_missing(request.conversation, known.next().max(request.first), request.last)?;
        }
        for pair in holders.windows(2) {
            let (newer, older) = (&pair[0].1, &pair[1].1);
            self.fail_if_records_missing(
                request.conversation,
                older.last.next().max(low),
                SeqId(newer.first.0 - 1).min(high),
            )?;
        }
        match holders.last() {
            Some((_, row)) if row.previous_segment.0 > 0 => {
                self.fail_if_records_missing(request.conversation, low, SeqId(row.first.0 - 1).min(high))
            }
            _ => Ok(()),
        }
    }

    /// Returns an error that reports the records `first..=last` as lost. Succeeds if that range is empty.
    fn fail_if_records_missing(&self, conversation: ConversationId, first: SeqId, last: SeqId) -> Result<()> {
        match self.left_out.last() {
            Some(left_out) if first <= last => {
                Err(Error::LeftOut { conversation, first, last, left_out: left_out.why.clone() })
            }
            _ => Ok(()),
        }
    }
}
