//! Sets of seq_ids that outgrow their row: a conversation's recalled messages, and the records that a member has hidden.
//!
//! ```text
//!   PagedSeqs   in the conversation's or member's row     the lowest and highest seq_id of the set
//!   SeqPage     (conversation, user, seq / 4096)          the seq_ids of one page; user 0 for recalls
//! ```
//!
//! Invariants: a seq_id is in its row's own list or in a page, never both. Pages are never deleted, so a page counts
//! only within the range of its set, and only if both have the same `since`.

use std::ops::RangeInclusive;

use logstore::id::{LogIndex, SeqId, UserId};

/// The range of a set of seq_ids that is stored in pages. No page needs to be read for a record outside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct PagedSeqs {
    /// No seq_id of the set is lower.
    pub first: SeqId,
    /// The highest seq_id of the set.
    pub last: SeqId,
    /// The log entry that began the set. It tells the set's pages from those that an aborted import has left.
    pub since: LogIndex,
}

/// The part of a set that lies within one page of consecutive seq_ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct SeqPage {
    /// See [`PagedSeqs::since`].
    pub(crate) since: LogIndex,
    /// The seq_ids, counted from the start of the page, in ascending order.
    pub(crate) offsets: Vec<u16>,
}

impl PagedSeqs {
    /// Whether `seq` is within the range.
    pub fn may_hold(&self, seq: SeqId) -> bool {
        (self.first..=self.last).contains(&seq)
    }

    /// Whether the state machine could have produced the range.
    pub fn is_sound(&self) -> bool {
        self.first <= self.last && SeqPage::exists_for(self.last)
    }

    /// The part of the range from `first` to `last`, if there is one.
    pub fn within(self, first: SeqId, last: SeqId) -> Option<PagedSeqs> {
        let (first, last) = (self.first.max(first), self.last.min(last));
        (first <= last).then_some(PagedSeqs { first, last, ..self })
    }

    /// The range of the set `known` once the log entry `index` has added `seq` to it.
    pub(crate) fn including(known: Option<PagedSeqs>, seq: SeqId, index: LogIndex) -> PagedSeqs {
        let known = known.unwrap_or(PagedSeqs { first: seq, last: seq, since: index });
        PagedSeqs { first: known.first.min(seq), last: known.last.max(seq), ..known }
    }

    pub(crate) fn page_numbers(&self) -> RangeInclusive<u32> {
        SeqPage::number_of(self.first)..=SeqPage::number_of(self.last)
    }
}

impl SeqPage {
    /// The number of consecutive seq_ids per page. A full page takes 8 KiB, and a page of history needs one or two.
    pub const SEQS: u64 = 4096;
    /// The user in the keys of the pages of recalled messages. No member has this id.
    pub const RECALLS: UserId = UserId(0);

    /// Creates an empty page of the set that the log entry `since` began.
    pub fn new(since: LogIndex) -> SeqPage {
        SeqPage { since, offsets: Vec::new() }
    }

    /// The number of the page of `seq`.
    pub fn number_of(seq: SeqId) -> u32 {
        u32::try_from(seq.0 / Self::SEQS).unwrap_or(u32::MAX)
    }

    /// Adds a seq_id that belongs to this page.
    pub fn insert(&mut self, seq: SeqId) {
        let offset = (seq.0 % Self::SEQS) as u16;
        if let Err(place) = self.offsets.binary_search(&offset) {
            self.offsets.insert(place, offset);
        }
    }

    /// The seq_ids of `set` on this page, which has the number `number`, in ascending order.
    pub fn seqs(&self, number: u32, set: PagedSeqs) -> impl DoubleEndedIterator<Item = SeqId> + ExactSizeIterator {
        let seq = move |offset: &u16| SeqId(u64::from(number) * Self::SEQS + u64::from(*offset));
        let offsets = if self.since == set.since { &self.offsets[..] } else { &[] };
        let offsets = &offsets[..offsets.partition_point(|offset| seq(offset) <= set.last)];
        offsets[offsets.partition_point(|offset| seq(offset) < set.first)..].iter().map(seq)
    }

    /// Whether `seq`, which belongs to this page, is in `set`.
    pub fn holds(&self, set: PagedSeqs, seq: SeqId) -> bool {
        set.within(seq, seq).is_some_and(|one| self.seqs(SeqPage::number_of(seq), one).next().is_some())
    }

    /// Whether `seq` has a page. Page numbers have 32 bits to keep keys small, which is enough for 17 trillion records.
    pub(crate) fn exists_for(seq: SeqId) -> bool {
        SeqPage::number_of(seq) < u32::MAX
    }
}
