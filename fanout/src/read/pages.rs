//! Reading pages of visible records, in either direction.
//!
//! Invariants: a page includes the record that reaches the page limit, so paging always makes progress. Records outside
//! the ranges that the member may see are never read.

use std::future::Future;

use futures::future::try_join_all;
use logstore::id::{ConversationId, LogIndex, SeqId, TimeMs, UserId};
use sequencer::state::StateView;
use sequencer::{BucketOwner, Record, Result, Shard};

use crate::read::mentions::OlderMentions;
use crate::read::quotes::QuotedVersion;
use crate::read::visibility::{VisibleRecords, VisibleSeqRange};

/// A source of records: a local replica, a shard on any node, or a list in tests.
pub(crate) trait RecordSource: Sync {
    /// Reads records `from..=to` in ascending order, up to `records_max` records and about `bytes_max` bytes of bodies.
    /// Returns at least one record if the range has any.
    fn records(
        &self,
        conversation: ConversationId,
        from: SeqId,
        to: SeqId,
        records_max: usize,
        bytes_max: usize,
    ) -> impl Future<Output = Result<Vec<Record>>> + Send;

    /// Counts the messages in the range `span` that `reader` sent or that were removed. Such messages are excluded from
    /// the reader's unread count.
    fn count_own_or_removed(
        &self,
        conversation: ConversationId,
        span: VisibleSeqRange,
        reader: UserId,
    ) -> impl Future<Output = Result<u64>> + Send;

    /// Counts unread mentions far behind the newest record. Unread counts are computed next to a replica, and no other
    /// source has its cache and its index.
    fn count_older_mentions(&self, _search: &OlderMentions<'_>) -> impl Future<Output = Result<u64>> + Send {
        std::future::ready(Ok(0))
    }

    /// Repeats a search for a conversation's first record after log index `cursor` in the segment files, which has
    /// failed with `error`. The corrupt part may be available from another node now.
    fn retry_first_above(
        &self,
        _conversation: ConversationId,
        _cursor: LogIndex,
        error: sequencer::Error,
    ) -> impl Future<Output = Result<Option<SeqId>>> + Send {
        std::future::ready(Err(error))
    }

    /// Returns the newest version that a reader sees of each of `messages`, and leaves out those that they do not see. A
    /// source without a shard's state shows none.
    fn quoted_versions(
        &self,
        _of: (ConversationId, UserId),
        _messages: &[SeqId],
    ) -> impl Future<Output = Result<Vec<QuotedVersion>>> + Send {
        std::future::ready(Ok(Vec::new()))
    }

    /// The current time, used to decide whether a message has expired.
    fn now(&self) -> TimeMs {
        TimeMs(0)
    }

    /// Returns true only if all of the following is known without reading the records in the range `span`: no record
    /// mentions `reader`, all messages are from other users, and no message has been removed.
    fn is_all_unread_without_mentions(
        &self,
        _conversation: ConversationId,
        _span: VisibleSeqRange,
        _reader: UserId,
    ) -> bool {
        false
    }
}

impl RecordSource for Shard {
    async fn count_older_mentions(&self, search: &OlderMentions<'_>) -> Result<u64> {
        Box::pin(search.count(self)).await
    }

    async fn retry_first_above(
        &self,
        conversation: ConversationId,
        cursor: LogIndex,
        _: sequencer::Error,
    ) -> Result<Option<SeqId>> {
        self.read_segments(move |segments| segments.first_above(conversation, cursor)).await
    }

    async fn records(
        &self,
        conversation: ConversationId,
        from: SeqId,
        to: SeqId,
        records_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<Record>> {
        self.history(conversation, from, to, records_max, bytes_max).await
    }

    async fn count_own_or_removed(
        &self,
        conversation: ConversationId,
        span: VisibleSeqRange,
        reader: UserId,
    ) -> Result<u64> {
        Shard::own_or_removed(self, conversation, (span.first, span.last), reader).await
    }

    async fn quoted_versions(&self, of: (ConversationId, UserId), messages: &[SeqId]) -> Result<Vec<QuotedVersion>> {
        let now = Shard::now(self);
        self.look(|state, _| quoted_versions(state, of, messages, now)).await
    }

    fn now(&self) -> TimeMs {
        Shard::now(self)
    }

    fn is_all_unread_without_mentions(
        &self,
        conversation: ConversationId,
        span: VisibleSeqRange,
        reader: UserId,
    ) -> bool {
        self.read(|state, held| {
            state.erasures().list().is_empty() && held.are_plain(conversation, span.first, span.last, reader)
        })
    }
}

impl RecordSource for BucketOwner<'_> {
    async fn records(
        &self,
        conversation: ConversationId,
        from: SeqId,
        to: SeqId,
        records_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<Record>> {
        self.history(conversation, from, to, records_max, bytes_max).await
    }

    async fn count_own_or_removed(
        &self,
        conversation: ConversationId,
        span: VisibleSeqRange,
        reader: UserId,
    ) -> Result<u64> {
        self.own_or_removed(conversation, (span.first, span.last), reader).await
    }

    async fn quoted_versions(&self, of: (ConversationId, UserId), messages: &[SeqId]) -> Result<Vec<QuotedVersion>> {
        let now = BucketOwner::now(*self);
        self.look(|state| quoted_versions(state, of, messages, now)).await
    }

    fn now(&self) -> TimeMs {
        BucketOwner::now(*self)
    }
}

fn quoted_versions(
    state: &StateView<'_>,
    of: (ConversationId, UserId),
    messages: &[SeqId],
    now: TimeMs,
) -> Vec<QuotedVersion> {
    messages.iter().filter_map(|message| QuotedVersion::seen_by(state, of, *message, now)).collect()
}

/// The number of records and bytes that may still be read for a page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadBudget {
    pub records: usize,
    pub bytes: usize,
}

impl ReadBudget {
    /// A generous estimate of a record's size on the wire beyond its body: ids, times and framing.
    const RECORD_OVERHEAD_BYTES: usize = 96;

    /// Whether the record or byte budget is used up, so that nothing more may be read.
    pub fn is_spent(&self) -> bool {
        self.records == 0 || self.bytes == 0
    }

    fn spend(&mut self, record: &Record) {
        self.records -= 1;
        self.bytes = self.bytes.saturating_sub(record.body.len() + Self::RECORD_OVERHEAD_BYTES);
    }

    /// Adds records to the page until the record or byte budget is used up. The record that uses it up is included.
    fn fill_page(&mut self, records: impl Iterator<Item = Record>, page: &mut Vec<Record>) {
        for record in records {
            if self.is_spent() {
                return;
            }
            self.spend(&record);
            page.push(record);
        }
    }
}

/// Reads one record.
pub(crate) async fn record_at(source: &impl RecordSource, id: ConversationId, seq: SeqId) -> Result<Option<Record>> {
    Ok(source.records(id, seq, seq, 1, usize::MAX).await?.pop())
}

/// The number of scattered records that are read at once.
const CONCURRENT_READS: usize = 16;

/// Reads the records `seqs` that exist, in that order, and none of those between them.
pub(crate) async fn read_each(
    source: &impl RecordSource,
    conversation: ConversationId,
    seqs: &[SeqId],
    budget: &mut ReadBudget,
) -> Result<Vec<Record>> {
    let mut page = Vec::new();
    for some in seqs.chunks(CONCURRENT_READS) {
        if budget.is_spent() {
            break;
        }
        let read = try_join_all(some.iter().map(|seq| record_at(source, conversation, *seq))).await?;
        budget.fill_page(read.into_iter().flatten(), &mut page);
    }
    Ok(page)
}

/// Reads the oldest visible records, in ascending order.
pub(crate) async fn read_oldest_first(
    source: &impl RecordSource,
    conversation: ConversationId,
    visible: &VisibleRecords,
    budget: &mut ReadBudget,
) -> Result<Vec<Record>> {
    let mut page = Vec::new();
    for span in visible.spans() {
        let mut rest = Some(*span);
        while let Some(span) = rest.filter(|_| !budget.is_spent()) {
            let wanted = budget.records.min(span.len() as usize);
            let read = source.records(conversation, span.first, span.last, wanted, budget.bytes).await?;
            let Some(last) = read.last().map(|r| r.head.seq) else { break };
            budget.fill_page(read.into_iter(), &mut page);
            rest = (last < span.last).then(|| VisibleSeqRange { first: last.next(), last: span.last });
        }
    }
    Ok(page)
}

/// Binary-searches a range for the first record at or after `since`. Returns the seq_id after the range if there is
/// none. Records that a wrong clock dated in the future count as older than `since` if a later record is.
pub(crate) async fn find_first_record_since(
    source: &impl RecordSource,
    conversation: ConversationId,
    (first, last): (SeqId, SeqId),
    since: TimeMs,
) -> Result<SeqId> {
    let now = source.now();
    let (mut found, mut time) = search_by_time(source, conversation, (first, last), since..).await?;
    while time.is_some_and(|time| time > now) {
        let (corrected, its_time) = search_by_time(source, conversation, (found, last), ..=now).await?;
        if its_time.is_none_or(|time| time >= since) {
            break;
        }
        (found, time) = search_by_time(source, conversation, (corrected.next(), last), since..).await?;
    }
    Ok(found)
}

/// Binary-searches for a record whose time is in `times` and whose predecessor's is not. Returns its seq_id and time,
/// or the seq_id after `last`.
async fn search_by_time(
    source: &impl RecordSource,
    conversation: ConversationId,
    (mut low, last): (SeqId, SeqId),
    times: impl std::ops::RangeBounds<TimeMs>,
) -> Result<(SeqId, Option<TimeMs>)> {
    let (mut end, mut time) = (last.next(), None);
    while low < end {
        let middle = SeqId(low.0 + (end.0 - low.0) / 2);
        let found = source.records(conversation, middle, middle, 1, usize::MAX).await?;
        match found.first() {
            Some(record) if times.contains(&record.head.time) => (end, time) = (middle, Some(record.head.time)),
            _ => low = middle.next(),
        }
    }
    Ok((low, time))
}

/// Records per read when a page of history is read newest first. This is about a screenful, so most pages take one or
/// two reads.
const CHUNK_RECORDS: u64 = 64;

/// Reads the newest visible records, in descending order.
pub(crate) async fn read_newest_records(
    source: &impl RecordSource,
    conversation: ConversationId,
    visible: &VisibleRecords,
    budget: &mut ReadBudget,
) -> Result<Vec<Record>> {
    let mut page = Vec::new();
    let mut rest = visible.clone();
    while !budget.is_spent() && rest.head() != SeqId(0) {
        let chunk = rest.newest(CHUNK_RECORDS.min(budget.records as u64));
        let mut all = ReadBudget { records: usize::MAX, bytes: usize::MAX };
        let read = read_oldest_first(source, conversation, &chunk, &mut all).await?;
        budget.fill_page(read.into_iter().rev(), &mut page);
        rest =
            chunk.spans().first().map_or_else(VisibleRecords::default, |s| rest.within(SeqId(0), SeqId(s.first.0 - 1)));
    }
    Ok(page)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::read::visibility::tests::member;
    use bytes::Bytes;
    use logstore::id::*;
    use logstore::io::faulty::FaultyDisk;
    use logstore::segment::BlockCache;
    use logstore::{BodyPlace, RecordHead, RecordKind, SegmentSet};
    use proptest::prelude::*;

    /// Builds a test record with a body of `bytes` bytes, as a history read returns it.
    pub(crate) fn record(conversation: ConversationId, seq: u64, sender: UserId, bytes: usize) -> Record {
        let head = RecordHead {
            conversation,
            seq: SeqId(seq),
            ordinal: Ordinal(seq),
            kind: RecordKind::TEXT,
            sender,
            server_msg_id: ServerMsgId(seq),
            client_msg_id: ClientMsgId(u128::from(seq)),
            body_hash: BodyHash(0),
            time: TimeMs(seq),
            index: LogIndex(seq),
            body: BodyPlace::InEntry { offset: 0, len: bytes as u32 },
            expires: TimeMs(0),
        };
        Record { head, body: Bytes::from(vec![b'x'; bytes]) }
    }

    /// A record source for tests, backed by an in-memory list. Returns at most `read_max` records per read.
    pub(crate) struct ListSource {
        pub records: Vec<Record>,
        pub read_max: usize,
    }

    impl RecordSource for ListSource {
        async fn count_own_or_removed(&self, _: ConversationId, span: VisibleSeqRange, reader: UserId) -> Result<u64> {
            let heads = self.records.iter().map(|r| r.head).filter(|head| (span.first..=span.last).contains(&head.seq));
            Ok(heads.filter(|head| head.kind.is_countable() && head.sender == reader).count() as u64)
        }

        async fn records(
            &self,
            _: ConversationId,
            from: SeqId,
            to: SeqId,
            records_max: usize,
            _: usize,
        ) -> Result<Vec<Record>> {
            let wanted = self.records.iter().filter(|r| from <= r.head.seq && r.head.seq <= to);
            Ok(wanted.take(records_max.min(self.read_max)).cloned().collect())
        }
    }

    /// Returns the segment set of a shard that has not written any segment files yet.
    pub(crate) fn empty_segment_set(shard: ShardId) -> Arc<SegmentSet> {
        let cache = Arc::new(BlockCache::new(4 << 20));
        Arc::new(SegmentSet::open(&FaultyDisk::new().handle(), shard, &cache).unwrap())
    }

    pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
    }

    proptest! {
        #[test]
        fn pages_follow_each_other_without_gap_or_overlap(
            lens in prop::collection::vec(0usize..400, 0..300),
            read_max in 1usize..40,
            records in 1usize..100,
            bytes in 1usize..4000,
            leave in 0u64..300,
        ) {
            let id = ConversationId::group(1);
            let list: Vec<Record> =
                lens.iter().enumerate().map(|(i, &len)| record(id, i as u64 + 1, UserId(1), len)).collect();
            let head = SeqId(list.len() as u64);
            let source = ListSource { records: list, read_max };
            let visible = VisibleRecords::of(&member(&[(1, Some(leave)), (leave + 5, None)], 0), head);
            let expected: Vec<u64> = visible.spans().iter().flat_map(|s| s.first.0..=s.last.0).collect();

            let (mut up, mut rest) = (Vec::new(), visible.clone());
            while rest.head() != SeqId(0) {
                let page = block_on(read_oldest_first(&source, id, &rest, &mut ReadBudget { records, bytes })).unwrap();
                prop_assert!(!page.is_empty() && page.len() <= records);
                up.extend(page.iter().map(|r| r.head.seq.0));
                rest = rest.within(SeqId(up.last().unwrap() + 1), head);
            }
            prop_assert_eq!(&up, &expected);

            let (mut down, mut rest) = (Vec::new(), visible);
            while rest.head() != SeqId(0) {
                let page = block_on(read_newest_records(&source, id, &rest, &mut ReadBudget { records, bytes })).unwrap();
                prop_assert!(!page.is_empty() && page.len() <= records);
                down.extend(page.iter().map(|r| r.head.seq.0));
                rest = rest.within(SeqId(0), SeqId(down.last().unwrap() - 1));
            }
            down.reverse();
            prop_assert_eq!(&down, &expected);
        }
    }
}
