//! Reads part of a conversation from a segment: a page of history, or the record with a given message id.
//!
//! Invariants:
//!
//! - Records are returned in seq order.
//! - A page reports the range of seq_ids that it covers completely. A record in that range that is not in the page was
//!   trimmed or does not exist.
//! - If any record is requested, at least one is returned, however large.

use super::Segment;
use super::directory::DirectoryRow;
use super::filter;
use super::format::key;
use super::record::{Item, SealedRecord};
use super::records::MalformedData;
use crate::Result;
use crate::id::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};

/// The maximum number of items preallocated for a page. Longer pages grow as needed.
const ITEMS_RESERVED_MAX: u64 = 64;

/// Which end of the requested range a page starts from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageEnd {
    /// Read the page starting at the lowest seq_id and going forwards.
    Oldest,
    /// Start at the last seq_id of the range and read backwards.
    Newest,
}

/// A request to read one page of a conversation's records from a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// The conversation.
    pub conversation: ConversationId,
    /// The first seq_id to read.
    pub first: SeqId,
    /// The last seq_id to read.
    pub last: SeqId,
    /// Whether to read from the oldest or the newest end of the range.
    pub from: PageEnd,
    /// The maximum number of records in the page. Trimmed (deleted) records count towards this limit too.
    pub records_max: u64,
    /// The maximum total size of the record bodies in the page. It is exceeded only if the first record alone is
    /// larger.
    pub bytes_max: usize,
}

/// A page of records in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The records.
    pub records: Vec<SealedRecord>,
    /// The first and last seq_id of the range that the page covers completely; `None` if the segments hold none of the
    /// requested range.
    pub complete: Option<(SeqId, SeqId)>,
}

impl PageRequest {
    /// The first and last seq_id to read: the requested range, clipped to the stored range `held` and to `records_max`
    /// records. Returns `None` if that range is empty.
    pub(crate) fn seq_range_to_read(&self, held: (SeqId, SeqId)) -> Option<(SeqId, SeqId)> {
        let (first, last) = (self.first.max(held.0), self.last.min(held.1));
        let reach = self.records_max.checked_sub(1)?;
        if first > last {
            return None;
        }
        Some(match self.from {
            PageEnd::Oldest => (first, last.min(SeqId(first.0.saturating_add(reach)))),
            PageEnd::Newest => (first.max(SeqId(last.0.saturating_sub(reach))), last),
        })
    }
}

/// Collects one page of a conversation's history from successive segments.
pub(crate) struct PageBuilder {
    records: Vec<SealedRecord>,
    bytes: usize,
    bytes_max: usize,
    complete: Option<(SeqId, SeqId)>,
    is_full: bool,
}

impl PageBuilder {
    pub(crate) fn new(bytes_max: usize) -> PageBuilder {
        PageBuilder { records: Vec::new(), bytes: 0, bytes_max, complete: None, is_full: false }
    }

    /// Reserves capacity for `records` more records.
    fn reserve(&mut self, records: usize) {
        self.records.reserve(records);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Returns the page. `from` says whether the records were added starting with the oldest or with the newest.
    pub(crate) fn finish(mut self, from: PageEnd) -> Page {
        if from == PageEnd::Newest {
            self.records.reverse();
        }
        Page { records: self.records, complete: self.complete }
    }

    /// Adds the next record or trimmed range to the page, clipped to `first..=last`, unless it would exceed the page's
    /// byte limit.
    fn add_item(&mut self, item: Item, first: SeqId, last: SeqId) {
        let range = (item.first().max(first), item.last().min(last));
        if let Item::Record(record) = item {
            let bytes = self.bytes + record.body.len();
            if bytes > self.bytes_max && !self.records.is_empty() {
                self.is_full = true;
                return;
            }
            self.bytes = bytes;
            self.records.push(record);
        }
        let (low, high) = self.complete.unwrap_or(range);
        self.complete = Some((low.min(range.0), high.max(range.1)));
    }
}

impl Segment {
    /// Reads one page of a conversation's records from this segment.
    pub fn page(&self, request: &PageRequest) -> Result<Page> {
        let mut fill = PageBuilder::new(request.bytes_max);
        if let Some(row) = self.find(request.conversation)?
            && let Some((first, last)) = request.seq_range_to_read((row.first, row.last))
        {
            self.fill_page(&row, first, last, request.from, &mut fill)?;
        }
        Ok(fill.finish(request.from))
    }

    /// Adds the records `first..=last` to the page, oldest first or newest first as `from` says. `row` is the
    /// conversation's directory row, which must show that this segment holds them.
    pub(crate) fn fill_page(
        &self,
        row: &DirectoryRow,
        first: SeqId,
        last: SeqId,
        from: PageEnd,
        fill: &mut PageBuilder,
    ) -> Result<()> {
        let index = self.block_index();
        let lowest = index.block_of(row.conversation, row.block, first)?;
        match from {
            PageEnd::Oldest => self.fill_page_forwards(row, lowest, (first, last), fill),
            PageEnd::Newest => {
                let highest = index.block_of(row.conversation, row.block, last)?;
                self.fill_page_backwards(row, (lowest, highest), (first, last), fill)
            }
        }
    }

    fn fill_page_forwards(
        &self,
        row: &DirectoryRow,
        lowest: u32,
        (first, last): (SeqId, SeqId),
        fill: &mut PageBuilder,
    ) -> Result<()> {
        let mut next = first;
        for number in lowest.. {
            let block = self.record_block(number)?;
            let mut run = self.run(row, number, &block, first)?;
            while let Some(item) = run.next().map_err(|MalformedData| self.corrupt_record_block_error(number))? {
                if item.last() < first {
                    continue;
                }
                if item.first() > last || fill.is_full {
                    return Ok(());
                }
                next = item.last().next();
                fill.add_item(item, first, last);
            }
            if fill.is_full || next > last {
                return Ok(());
            }
            if !self.block_continues_conversation(row, number + 1)? {
                return Err(self.corrupt_record_block_error(number));
            }
        }
        Ok(())
    }

    fn fill_page_backwards(
        &self,
        row: &DirectoryRow,
        (lowest, highest): (u32, u32),
        (first, last): (SeqId, SeqId),
        fill: &mut PageBuilder,
    ) -> Result<()> {
        for number in (lowest..=highest).rev() {
            let block = self.record_block(number)?;
            let mut run = self.run(row, number, &block, first)?;
            // The vector's capacity is only an estimate. This block may hold fewer items than there are seq_ids in the
            // requested range, because some records were trimmed and some are in other blocks.
            let wanted = last.0.saturating_sub(first.0).saturating_add(1).min(ITEMS_RESERVED_MAX) as usize;
            let mut items = Vec::with_capacity(wanted);
            while let Some(item) = run.next().map_err(|MalformedData| self.corrupt_record_block_error(number))? {
                if item.first() > last {
                    break;
                }
                if item.last() >= first {
                    items.push(item);
                }
            }
            fill.reserve(items.len());
            for item in items.into_iter().rev() {
                if fill.is_full {
                    return Ok(());
                }
                fill.add_item(item, first, last);
            }
        }
        Ok(())
    }

    /// Whether the block with index `number` begins with records of the conversation that `row` describes.
    fn block_continues_conversation(&self, row: &DirectoryRow, number: u32) -> Result<bool> {
        let entry = self.block_index().get(number)?;
        Ok(entry.is_some_and(|entry| entry.key == key(row.conversation)))
    }

    /// Finds the record with a message id, among those whose time is at least `not_before`.
    pub fn find_id(
        &self,
        conversation: ConversationId,
        sender: UserId,
        id: ClientMsgId,
        not_before: TimeMs,
    ) -> Result<Option<SealedRecord>> {
        match self.find(conversation)? {
            Some(row) => self.find_message_id_in_conversation(&row, sender, id, not_before),
            None => Ok(None),
        }
    }

    pub(crate) fn find_message_id_in_conversation(
        &self,
        row: &DirectoryRow,
        sender: UserId,
        id: ClientMsgId,
        not_before: TimeMs,
    ) -> Result<Option<SealedRecord>> {
        if row.last_time < not_before {
            return Ok(None);
        }
        let (index, hash) = (self.block_index(), filter::id_hash(row.conversation, sender, id));
        let mut number = index.first_block_to_search_since(row.conversation, row.block, not_before)?;
        loop {
            if index.may_hold(number, hash)?
                && let Some(record) = self.find_message_id_in_block(row, number, sender, id)?
            {
                return Ok(Some(record));
            }
            number += 1;
            if !self.block_continues_conversation(row, number)? {
                return Ok(None);
            }
        }
    }

    fn find_message_id_in_block(
        &self,
        row: &DirectoryRow,
        number: u32,
        sender: UserId,
        id: ClientMsgId,
    ) -> Result<Option<SealedRecord>> {
        let block = self.record_block(number)?;
        let mut run = self.run(row, number, &block, SeqId(0))?;
        while let Some(item) = run.next().map_err(|MalformedData| self.corrupt_record_block_error(number))? {
            if let Item::Record(record) = item
                && record.sender == sender
                && record.client_msg_id == id
            {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}
