//! Applies trims, recalls and erasures to an export, even if the files still contain the data.
//!
//! Invariants: the export contains no message body that a client could not read. So exporting and importing cannot
//! bring back messages that are being erased. Adjacent ranges of trimmed records in a conversation become one line, so
//! that the output does not depend on compaction.

use std::sync::Arc;

use hashbrown::HashMap;
use logstore::id::{ConversationId, SeqId, UserId};
use logstore::segment::{Item, SealedBody, SealedRecord, TrimmedRange};
use sequencer::Level;
use sequencer::redaction::{strip_erased_users_text, without_quoted_text};
use sequencer::state::{OwnRow, Report, SeqPage, Upkeep, changed_by};

use super::expired::ExpiryTracker;

/// The trims, recalls and erasures in effect at the time of the snapshot.
#[derive(Default)]
pub struct SnapshotRemovals {
    /// The shard-level state row of each shard that has a pending erasure.
    erasing: Vec<OwnRow>,
    upkeep: HashMap<ConversationId, Arc<Upkeep>>,
    /// The pages of recalled messages, by conversation and page number. A recall takes two bytes.
    recalls: HashMap<(ConversationId, u32), SeqPage>,
    expired: ExpiryTracker,
}

impl SnapshotRemovals {
    /// Remembers the latest confirmed time and the pending erasures from a shard's state row.
    pub fn record_time_and_erasures(&mut self, own: OwnRow) {
        self.expired.advance_time(own.confirmed_time());
        if !own.erasures.list().is_empty() {
            self.erasing.push(own);
        }
    }

    /// Remembers which of a conversation's records are trimmed, recalled or subject to expiry, as recorded in `upkeep`.
    pub fn note(&mut self, conversation: ConversationId, upkeep: Option<&Arc<Upkeep>>) {
        if let Some(upkeep) = upkeep {
            self.upkeep.insert(conversation, upkeep.clone());
        }
    }

    /// Remembers a page of a conversation's recalled messages.
    pub fn note_recalls(&mut self, conversation: ConversationId, number: u32, page: SeqPage) {
        self.recalls.insert((conversation, number), page);
    }

    /// Whether the message `seq` of a conversation was removed.
    pub fn has_removed(&self, conversation: ConversationId, seq: SeqId) -> bool {
        let Some(upkeep) = self.upkeep.get(&conversation) else { return false };
        let page = || self.recalls.get(&(conversation, SeqPage::number_of(seq)));
        upkeep.has_removed(seq)
            || upkeep.paged_recalls.is_some_and(|set| page().is_some_and(|page| page.holds(set, seq)))
    }

    /// Returns a report without the words that pending erasures cover.
    pub fn without_erased_words(&self, mut report: Report) -> Report {
        self.erasing.iter().for_each(|own| report.erase_pending(&own.erasures));
        report
    }

    /// Hides removed content in `item` (a record or a range of trimmed records), and returns the item as a client would
    /// see it. Items must be passed in order.
    pub fn hide(&mut self, item: Item) -> Item {
        let Item::Record(mut record) = item else { return item };
        let upkeep = self.upkeep.get(&record.conversation);
        if upkeep.is_some_and(|upkeep| record.seq < upkeep.floor.before) {
            return Item::Trimmed(record.trimmed());
        }
        let bucket = record.conversation.bucket();
        let (shard, index) = (self.erasing.iter().find(|own| own.owns(bucket)), record.index);
        let is_erased = |user| shard.is_some_and(|own| own.erasures.has_removed(user, index));
        let is_gone = |seq| self.has_removed(record.conversation, seq);
        // An edit record's body is removed if the message that it edits was removed.
        let changes_removed =
            || changed_by(record.kind, record.body.kept().map_or(&[], |body| body)).is_some_and(is_gone);
        if is_gone(record.seq) || (!record.kind.is_made() && is_erased(record.sender)) || changes_removed() {
            record.body = SealedBody::Removed;
        }
        strip_quoted_text(&mut record);
        if shard.is_some_and(|own| own.level >= Level::SECOND) {
            strip_erased_user_content(&mut record, is_erased);
        }
        if let Some(upkeep) = upkeep.filter(|upkeep| !upkeep.lifetimes.is_empty()) {
            self.expired.hide(&upkeep.lifetimes, &mut record);
        }
        Item::Record(record)
    }
}

/// Removes the text of a reply's quote, which earlier releases stored and no reader gets.
pub fn strip_quoted_text(record: &mut SealedRecord) {
    if let Some(body) = record.body.kept().and_then(|body| without_quoted_text(record.kind, body)) {
        record.body = SealedBody::Kept(body);
    }
}

/// Removes the content that a record copies from erased users: forwarded messages and the texts of group edits.
pub fn strip_erased_user_content(record: &mut SealedRecord, is_erased: impl Fn(UserId) -> bool) {
    let left = record.body.kept().and_then(|body| strip_erased_users_text(record.kind, record.sender, body, is_erased));
    if let Some(body) = left {
        record.body = SealedBody::Kept(body);
    }
}

/// Iterator that merges adjacent trimmed ranges.
pub struct MergedTrimmedRanges<I> {
    items: I,
    waiting: Option<TrimmedRange>,
    next: Option<Item>,
}

impl<I> MergedTrimmedRanges<I> {
    /// Wraps the iterator `items`, which must yield its items in sorted order.
    pub fn new(items: I) -> MergedTrimmedRanges<I> {
        MergedTrimmedRanges { items, waiting: None, next: None }
    }
}

impl<I: Iterator<Item = anyhow::Result<Item>>> Iterator for MergedTrimmedRanges<I> {
    type Item = anyhow::Result<Item>;

    fn next(&mut self) -> Option<anyhow::Result<Item>> {
        if let Some(item) = self.next.take() {
            return Some(Ok(item));
        }
        loop {
            match (self.items.next(), self.waiting.take()) {
                (Some(Err(error)), _) => return Some(Err(error)),
                (Some(Ok(Item::Trimmed(range))), None) => self.waiting = Some(range),
                (Some(Ok(Item::Trimmed(range))), Some(before)) => {
                    if is_adjacent(&before, &range) {
                        self.waiting =
                            Some(TrimmedRange { first: before.first, ordinal_before: before.ordinal_before, ..range });
                    } else {
                        self.waiting = Some(range);
                        return Some(Ok(Item::Trimmed(before)));
                    }
                }
                (Some(Ok(item)), None) => return Some(Ok(item)),
                (item, Some(before)) => {
                    self.next = item.and_then(Result::ok);
                    return Some(Ok(Item::Trimmed(before)));
                }
                (None, None) => return None,
            }
        }
    }
}

fn is_adjacent(before: &TrimmedRange, range: &TrimmedRange) -> bool {
    before.conversation == range.conversation && before.last.next() == range.first
}
