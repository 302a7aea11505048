//! Standalone verification of a segment: checks its content against its content hash, conversation directory, Bloom
//! filters and footer counts.
//!
//! Verification never writes, and reads every byte of the content once.

use std::sync::Arc;

use super::directory::DirectoryRow;
use super::footer::Counts;
use super::format::Section;
use super::identity::IdentityHasher;
use super::input::{self, ItemOrderValidator};
use super::record::{Item, SealedBody};
use super::{Segment, filter};
use crate::Result;
use crate::id::SeqId;

/// The approximate uncompressed size of a record without its body.
const RECORD_HEADER_BYTES: u64 = 80;

impl Segment {
    /// Reads the whole segment and checks that:
    ///
    /// - every block passes its checksum and can be decoded;
    /// - the content matches the segment's content hash, is in order and has no gaps;
    /// - the directory has a correct row for each conversation, and no other rows;
    /// - no filter has a false negative;
    /// - the counts in the footer match the content.
    pub fn verify(self: &Arc<Self>) -> Result<()> {
        self.verify_paced(&mut |_| Ok(()))
    }

    /// Like [`Segment::verify`], but calls `pace` with the approximate uncompressed size of each record and state row.
    /// `pace` may sleep to limit the rate, or return an error to stop.
    pub fn verify_paced(self: &Arc<Self>, pace: &mut dyn FnMut(u64) -> Result<()>) -> Result<()> {
        let mut check = Verifier::new(self)?;
        for item in self.items() {
            let before = check.counts.body_bytes;
            check.item(&item?)?;
            pace(RECORD_HEADER_BYTES + check.counts.body_bytes - before)?;
        }
        check.end_conversation()?;
        if check.directory.next().is_some() {
            return Err(
                self.corruption(Section::Directory, "the directory lists conversations that are not in the segment")
            );
        }
        self.check_changed_state_rows(&mut check, pace)?;
        self.check_conversation_head_rows()?;
        check.finish()
    }

    fn check_changed_state_rows(
        self: &Arc<Self>,
        check: &mut Verifier<'_>,
        pace: &mut dyn FnMut(u64) -> Result<()>,
    ) -> Result<()> {
        let (index, mut rows) = (self.delta_index(), self.delta_rows());
        let mut last: Option<bytes::Bytes> = None;
        while let Some(row) = rows.next().transpose()? {
            let order = input::check_row(&row, last.as_deref());
            order.map_err(|why| self.corruption(Section::Delta, &why.to_string()))?;
            check.identity.hash_state_row(&row);
            check.counts.delta_rows += 1;
            check.counts.tombstones += u64::from(row.value.is_none());
            let is_found = index.block_of(&row.key) == Some(Some(rows.block()));
            if !is_found || !index.may_hold(rows.block(), filter::key_hash(&row.key))? {
                return Err(self.corruption(Section::DeltaIndex, "a state row's key cannot be found through the index"));
            }
            pace((row.key.len() + row.value.as_ref().map_or(0, |value| value.len())) as u64)?;
            last = Some(row.key);
        }
        Ok(())
    }

    fn check_conversation_head_rows(&self) -> Result<()> {
        let (mut rows, mut last) = (0, None);
        for row in self.heads() {
            let row = row?;
            let key = super::format::key(row.conversation);
            if last.replace(key) >= Some(key) || self.head(row.conversation)? != Some(row) {
                return Err(self
                    .corruption(Section::Heads, "a conversation is out of order or not found by a lookup of its id"));
            }
            rows += 1;
        }
        if self.info().counts.heads.unwrap_or(0) != rows {
            return Err(self.corruption(Section::Heads, "the number of conversation heads differs from the footer's"));
        }
        Ok(())
    }
}

struct Verifier<'a> {
    segment: &'a Segment,
    identity: IdentityHasher,
    order: ItemOrderValidator,
    counts: Counts,
    directory: Box<dyn Iterator<Item = Result<DirectoryRow>> + 'a>,
    row: Option<DirectoryRow>,
    reached: SeqId,
}

impl<'a> Verifier<'a> {
    fn new(segment: &'a Segment) -> Result<Verifier<'a>> {
        let span = segment.span();
        let mut order =
            ItemOrderValidator::new(span).map_err(|why| segment.corruption(Section::Header, &why.to_string()))?;
        order.may_time_fall = true;
        let directory = Box::new(segment.directory());
        let (identity, counts) = (IdentityHasher::new(&span), Counts::default());
        Ok(Verifier { segment, identity, order, counts, directory, row: None, reached: SeqId(0) })
    }

    fn item(&mut self, item: &Item) -> Result<()> {
        let order = self.order.check(item);
        order.map_err(|why| self.segment.corruption(Section::Records, &why.to_string()))?;
        self.identity.item(item);
        if self.row.is_none_or(|row| row.conversation != item.conversation()) {
            self.begin_conversation(item)?;
        }
        self.reached = item.last();
        match item {
            Item::Trimmed(range) => self.counts.trimmed += range.last.0 - range.first.0 + 1,
            Item::Record(record) => {
                self.counts.records += 1;
                self.counts.removed += u64::from(record.body == SealedBody::Removed);
                self.counts.body_bytes += record.body.len() as u64;
                let hash = filter::id_hash(record.conversation, record.sender, record.client_msg_id);
                if !self.segment.id_filter_matches(item, hash, self.row)? {
                    return Err(self.segment.corruption(
                        Section::IdFilter,
                        "the id filter wrongly rejects a message id that is in the segment",
                    ));
                }
            }
        }
        Ok(())
    }

    fn begin_conversation(&mut self, item: &Item) -> Result<()> {
        self.end_conversation()?;
        self.counts.conversations += 1;
        let row = self.directory.next().transpose()?;
        let row = row.filter(|row| row.conversation == item.conversation() && row.first == item.first());
        let row = row.ok_or_else(|| {
            self.segment.corruption(Section::Directory, "a conversation's directory row is missing or wrong")
        })?;
        if self.segment.find(row.conversation)? != Some(row) {
            return Err(self.segment.corruption(
                Section::DirectoryRestarts,
                "a conversation cannot be found through the restart points (the search index of the \
                     segment's directory)",
            ));
        }
        self.row = Some(row);
        Ok(())
    }

    fn end_conversation(&mut self) -> Result<()> {
        match self.row.take() {
            Some(row) if row.last != self.reached => Err(self
                .segment
                .corruption(Section::Directory, "a conversation's last record differs from its directory row")),
            _ => Ok(()),
        }
    }

    fn finish(self) -> Result<()> {
        let info = self.segment.info();
        if self.identity.finish() != info.identity {
            return Err(self
                .segment
                .corruption(Section::Footer, "the content does not match the segment's identity hash"));
        }
        let Counts { record_blocks, record_raw_bytes, delta_blocks, delta_raw_bytes, heads, .. } = info.counts;
        let sizes = Counts { record_blocks, record_raw_bytes, delta_blocks, delta_raw_bytes, heads, ..self.counts };
        if sizes != info.counts {
            return Err(self.segment.corruption(Section::Footer, "the footer's counts do not match the content"));
        }
        Ok(())
    }
}
