//! Finds the recalls, edits and reactions that lie between expired messages but change a message that is still visible.
//! A device that holds such a message learns of the change only from this record.
//!
//! Invariants:
//!
//! - Only changes to messages below the query's range are looked for. The query returns the others in their current
//!   state, so scrolling back through a conversation searches nothing.
//! - Nothing is read unless the conversation's state says that one of those messages may have changed.
//! - A search reads a bounded number of records. It passes over a run of messages without reading it, because the
//!   ordinals at its ends show that it holds nothing else.
//! - Compaction changes nothing here: it keeps the header of an expired message, and the whole of a recall or reaction.

use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId};
use sequencer::state::{RecallBody, Upkeep, changed_by};
use sequencer::{Record, Result};

use crate::read::expiry::exclude_expired;
use crate::read::pages::{ReadBudget, RecordSource, read_oldest_first, record_at};
use crate::read::visibility::{VisibleRecords, VisibleSeqRange};

/// A range of at most this many records is read instead of being divided further.
const BLOCK_RECORDS: u64 = 256;
/// The most blocks that are read for one page of history.
const BLOCKS_MAX: usize = 16;

/// The records from which a page of history is taken.
#[derive(Debug)]
pub(crate) struct PageCandidates {
    pub records: VisibleRecords,
    /// Where the query continues after `records`, if the search did not reach its end.
    pub next_from: Option<SeqId>,
}

/// A history query in a conversation with disappearing messages.
pub(crate) struct LastingChangeSearch<'a, S> {
    pub source: &'a S,
    pub conversation: ConversationId,
    pub upkeep: &'a Upkeep,
    pub newest_first: bool,
}

impl<S: RecordSource> LastingChangeSearch<'_, S> {
    /// Returns the records of `wanted` that have not expired or that change an earlier, unexpired message of `visible`.
    pub async fn run(&self, wanted: VisibleRecords, visible: &VisibleRecords) -> Result<PageCandidates> {
        let unexpired = self.unexpired(wanted.clone()).await?;
        let expired = wanted.minus(&unexpired);
        let below = wanted.ends().filter(|_| expired.ends().is_some()).and_then(|(first, _)| visible.before(first));
        let targets = self.unexpired(visible.within(SeqId(1), below.unwrap_or_default())).await?;
        if !self.may_have_changed(&targets) {
            return Ok(PageCandidates { records: unexpired, next_from: None });
        }
        let (found, next_from) = self.find_changes(&expired, &targets).await?;
        let records = wanted.minus(&expired.without(&found));
        let records = match next_from {
            None => records,
            Some(next) if self.newest_first => records.from(next.next()),
            Some(next) => records.within(SeqId(0), SeqId(next.0 - 1)),
        };
        Ok(PageCandidates { records, next_from })
    }

    async fn unexpired(&self, records: VisibleRecords) -> Result<VisibleRecords> {
        exclude_expired(self.source, self.conversation, &self.upkeep.lifetimes, records).await
    }

    fn may_have_changed(&self, messages: &VisibleRecords) -> bool {
        let Upkeep { recalled, paged_recalls, changed, .. } = self.upkeep;
        let overlaps = |(first, last): (SeqId, SeqId)| messages.within(first, last).ends().is_some();
        changed.is_some_and(overlaps)
            || paged_recalls.is_some_and(|set| overlaps((set.first, set.last)))
            || recalled.iter().any(|recalled| messages.holds(recalled.seq))
    }

    /// Searches `expired` in the query's direction. Returns the records that change one of `targets`, in ascending
    /// order, and the next record to search if it stopped early.
    async fn find_changes(
        &self,
        expired: &VisibleRecords,
        targets: &VisibleRecords,
    ) -> Result<(Vec<SeqId>, Option<SeqId>)> {
        let (mut stack, mut found, mut blocks) = (Vec::new(), Vec::new(), 0);
        self.push_in_order(&mut stack, expired.spans());
        while blocks < BLOCKS_MAX
            && let Some(range) = stack.pop()
        {
            if range.len() <= BLOCK_RECORDS {
                let mut all = ReadBudget { records: usize::MAX, bytes: usize::MAX };
                let block = expired.within(range.first, range.last);
                let records = read_oldest_first(self.source, self.conversation, &block, &mut all).await?;
                let changes = records.iter().filter(|record| target_of(record).is_some_and(|seq| targets.holds(seq)));
                found.extend(changes.map(|record| record.head.seq));
                blocks += 1;
            } else if !self.has_only_messages(range).await? {
                let middle = SeqId(range.first.0 + range.len() / 2);
                let halves =
                    [VisibleSeqRange { last: middle, ..range }, VisibleSeqRange { first: middle.next(), ..range }];
                self.push_in_order(&mut stack, &halves);
            }
        }
        found.sort_unstable();
        Ok((found, stack.last().map(|next| if self.newest_first { next.last } else { next.first })))
    }

    /// Pushes ascending `ranges` so that they are popped in the query's direction.
    fn push_in_order(&self, stack: &mut Vec<VisibleSeqRange>, ranges: &[VisibleSeqRange]) {
        if self.newest_first {
            stack.extend(ranges);
        } else {
            stack.extend(ranges.iter().rev());
        }
    }

    async fn has_only_messages(&self, range: VisibleSeqRange) -> Result<bool> {
        let first = record_at(self.source, self.conversation, range.first).await?;
        let last = record_at(self.source, self.conversation, range.last).await?;
        let (Some(first), Some(last)) = (first, last) else { return Ok(false) };
        Ok(first.head.kind.is_countable() && first.head.ordinal.0 + range.len() - 1 == last.head.ordinal.0)
    }
}

/// The message that a recall, edit or reaction record changes.
fn target_of(record: &Record) -> Option<SeqId> {
    match record.head.kind {
        RecordKind::RECALL => RecallBody::decode(&record.body).map(|recall| recall.seq),
        kind => changed_by(kind, &record.body),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use logstore::Lifetime;
    use logstore::id::{Ordinal, TimeMs, UserId};

    use super::*;
    use crate::read::pages::tests::{block_on, record};
    use crate::read::visibility::tests::member;

    /// Messages 1 and 2 never expire. All later records have expired.
    const RECORDS: u64 = 1_000_000;

    /// A log of messages, except for recalls of message 1 at these ascending seq_ids.
    struct Log {
        recalls: Vec<u64>,
        records_read: AtomicUsize,
    }

    impl RecordSource for Log {
        async fn records(
            &self,
            id: ConversationId,
            from: SeqId,
            to: SeqId,
            most: usize,
            _: usize,
        ) -> Result<Vec<Record>> {
            let at = |seq: u64| {
                let mut next = record(id, seq, UserId(1), 0);
                next.head.ordinal = Ordinal(seq - self.recalls.partition_point(|recall| *recall <= seq) as u64);
                if self.recalls.binary_search(&seq).is_ok() {
                    let body = RecallBody { seq: SeqId(1), ordinal: Ordinal(1), sender: UserId(1), by_operator: false };
                    (next.head.kind, next.body) = (RecordKind::RECALL, body.encode());
                }
                next
            };
            let records: Vec<Record> = (from.0..=to.0).take(most).map(at).collect();
            self.records_read.fetch_add(records.len(), Ordering::Relaxed);
            Ok(records)
        }

        async fn count_own_or_removed(&self, _: ConversationId, _: VisibleSeqRange, _: UserId) -> Result<u64> {
            unreachable!("the search counts no unread messages")
        }

        fn now(&self) -> TimeMs {
            TimeMs(2 * RECORDS)
        }
    }

    /// Pages through the records from `first` on. Returns their seq_ids in ascending order, and the number of records
    /// that each page read.
    fn page_through(recalls: &[u64], first: u64, newest_first: bool) -> (Vec<u64>, Vec<usize>) {
        let log = Log { recalls: recalls.to_vec(), records_read: AtomicUsize::new(0) };
        let changed = (!recalls.is_empty()).then_some((SeqId(1), SeqId(1)));
        let upkeep = Upkeep { lifetimes: vec![Lifetime { from: SeqId(3), ms: 1 }], changed, ..Upkeep::default() };
        let search =
            LastingChangeSearch { source: &log, conversation: ConversationId::group(1), upkeep: &upkeep, newest_first };
        let visible = VisibleRecords::of(&member(&[(1, None)], 0), SeqId(RECORDS));
        let (mut rest, mut seqs, mut reads) = (Some(visible.from(SeqId(first))), Vec::new(), Vec::new());
        while let Some(wanted) = rest {
            let page = block_on(search.run(wanted.clone(), &visible)).unwrap();
            seqs.extend(page.records.spans().iter().flat_map(|span| span.first.0..=span.last.0));
            reads.push(log.records_read.swap(0, Ordering::Relaxed));
            rest =
                page.next_from.map(|next| if newest_first { wanted.within(SeqId(0), next) } else { wanted.from(next) });
        }
        seqs.sort_unstable();
        (seqs, reads)
    }

    #[test]
    fn every_change_is_found_in_pages_that_read_a_bounded_number_of_records() {
        let recalls: Vec<u64> = (3..RECORDS).step_by(25_000).chain([RECORDS]).collect();
        for newest_first in [false, true] {
            let (seqs, reads) = page_through(&recalls, 2, newest_first);
            assert_eq!((seqs[0], &seqs[1..]), (2, &recalls[..]));
            assert!(reads.len() > 1 && reads.iter().all(|read| *read < 5000), "{reads:?}");
        }
    }

    #[test]
    fn runs_of_messages_and_needless_searches_are_skipped() {
        for (recalls, first, expected, reads_max) in
            [(vec![777_777], 3, vec![777_777], 700), (vec![777_777], 1, vec![1, 2], 30), (vec![], 2, vec![2], 30)]
        {
            let (seqs, reads) = page_through(&recalls, first, true);
            assert_eq!(seqs, expected);
            assert!(reads.len() == 1 && reads[0] < reads_max, "{reads:?}");
        }
    }
}
