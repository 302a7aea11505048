//! Unread counts: how many messages from others a member has not read, and how many of those mention the member.
//!
//! The unread count covers other users' messages that have not been removed. Its range ends at the latest seq_id, and
//! starts after the highest of: the read cursor, the member's join, `visible_from`, and the point up to which old
//! records were trimmed. Each record carries a running message count (its ordinal), so subtracting the ordinals at the
//! two ends gives the number of messages in the range. The member's own messages and others' removed messages are then
//! subtracted. To find those, and the mentions, the newest [`READ_RECORDS_MAX`] records are read. For older records the
//! shard keeps precomputed counts, and `mentions` finds the mentions. Only the messages among the newest
//! [`COUNTED_RECORDS_MAX`] records are counted, so a count is never too high.
//!
//! A message from a user whom the member has blocked is unread like any other, but its mentions do not count.

use hashbrown::HashSet;
use logstore::id::{ConversationId, Ordinal, SeqId, UserId};
use logstore::{BodyPlace, Lifetime, RecordHead, RecordKind};
use sequencer::state::{EditBody, MemberRow, MentionsRow, StateView, Upkeep};
use sequencer::{Mention, Record, Sequencer, Shard};

use crate::Extras;
use crate::read::blocks::BlockedUsers;
use crate::read::expiry::exclude_expired;
use crate::read::mentions::OlderMentions;
use crate::read::pages::{ReadBudget, RecordSource, read_oldest_first, record_at};
use crate::read::visibility::{VisibleRecords, VisibleSeqRange};

/// Maximum number of records that are read one by one to count unread messages. Decoding this many takes about 100 µs.
/// No records need to be read if all of them are already known to be messages from other users, without mentions.
const READ_RECORDS_MAX: u64 = 1000;
/// The most records whose unread messages are counted. The first request has to read the records to fill the shard's
/// cache of counts, which takes tens of milliseconds at this limit. No client displays a count that high.
const COUNTED_RECORDS_MAX: u64 = 100_000;

const _: () = assert!(READ_RECORDS_MAX >= MentionsRow::PAGE_RECORDS, "the pages of older records must be full");

/// A member's unread counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnreadCounts {
    /// Unread messages from others.
    pub messages: u64,
    /// The number of unread messages that mention the member.
    pub mentions: u64,
}

/// The range of records that may be unread, and how many of them are messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnreadSpan {
    /// The visible records after the read cursor, within the user's current (or last) period of membership.
    pub range: VisibleRecords,
    /// The number of messages in the range, including the member's own messages and removed messages.
    pub countable: u64,
    /// The conversation's running message counts (ordinals) at the start of the range (exclusive) and at its end
    /// (inclusive).
    ordinals: (Ordinal, Ordinal),
    /// The number of messages in the range that other users sent and that are known to have been recalled.
    recalled: u64,
    /// Whether the range may have recalled messages that `recalled` does not count, because they are stored in pages.
    has_paged_recalls: bool,
    /// The records in the range that the member has hidden, in ascending order.
    hidden: Vec<SeqId>,
    /// The lifetimes of disappearing messages in the range, each with the first record that it applies to. Empty if no
    /// message expires.
    lifetimes: Vec<Lifetime>,
    /// The users whom the member has blocked. Mentions by these users are not counted.
    blocks: BlockedUsers,
}

impl UnreadSpan {
    /// Returns the records in `visible` that come after the member's read cursor. `head_ordinal` is the conversation's
    /// running message count at the last visible record.
    pub fn of(row: &MemberRow, visible: &VisibleRecords, head_ordinal: Ordinal) -> UnreadSpan {
        let Some(span) = visible.spans().last() else { return UnreadSpan::nothing_unread() };
        let below = if row.read >= span.first { row.read_ordinal } else { row.join_ordinal };
        let range = visible.within(span.first.max(row.read.next()), span.last);
        let is_in = |seq: &&SeqId| range.spans().iter().any(|span| (span.first..=span.last).contains(seq));
        UnreadSpan {
            hidden: row.hidden().iter().filter(is_in).copied().collect(),
            range,
            countable: head_ordinal.0.saturating_sub(below.0),
            ordinals: (below, head_ordinal),
            recalled: 0,
            has_paged_recalls: false,
            lifetimes: Vec::new(),
            blocks: BlockedUsers::default(),
        }
    }

    /// Leaves mentions out of the mention count if the member has blocked their sender.
    pub fn ignore_mentions_by(&mut self, blocks: &BlockedUsers) {
        self.blocks = blocks.clone();
    }

    /// Counts the unread messages. Mentions by users whom `user` has blocked do not count as mentions. The account of
    /// `user` may be on another node, so it is read only if there are mentions. If it cannot be read, they all count.
    pub async fn count_with_blocks(
        mut self,
        user: UserId,
        id: ConversationId,
        shard: &Shard,
        sequencer: &Sequencer,
    ) -> UnreadCounts {
        let counts = self.count(user, id, shard).await;
        if counts.mentions == 0 {
            return counts;
        }
        self.blocks = BlockedUsers::load(sequencer, user).await.unwrap_or_default();
        if self.blocks.to_vec().is_empty() { counts } else { self.count(user, id, shard).await }
    }

    /// Returns this range of unread messages, without the messages that have been removed from the conversation.
    pub fn without_removed_messages(self, user: UserId, upkeep: Option<&Upkeep>) -> UnreadSpan {
        let Some(upkeep) = upkeep.filter(|_| !self.range.spans().is_empty()) else { return self };
        let (below, head) = (self.ordinals.0.max(upkeep.floor.ordinal), self.ordinals.1);
        let holding =
            self.range.ends().map_or(&[][..], |(first, last)| Lifetime::within(&upkeep.lifetimes, first, last));
        UnreadSpan {
            countable: head.0.saturating_sub(below.0),
            ordinals: (below, head),
            recalled: upkeep.recalled_of_others(user, below, head),
            lifetimes: if holding.iter().any(|lifetime| lifetime.ms > 0) { holding.to_vec() } else { Vec::new() },
            ..self
        }
    }

    /// Takes into account what only the shard's state knows: recalls in pages, and `hidden`, the member's hidden
    /// records including those in pages.
    pub fn with_state(mut self, state: &StateView<'_>, id: ConversationId, hidden: &[SeqId]) -> UnreadSpan {
        let Some((first, last)) = self.range.ends() else { return self };
        self.hidden = hidden.iter().copied().filter(|seq| self.range.holds(*seq)).collect();
        let paged = state.conversation(id).and_then(|row| row.paged_recalls()?.within(first, last));
        self.has_paged_recalls = paged.is_some();
        self
    }

    /// Returns an empty range of records, which means that there are no unread messages.
    pub fn nothing_unread() -> UnreadSpan {
        UnreadSpan {
            range: VisibleRecords::default(),
            countable: 0,
            ordinals: (Ordinal(0), Ordinal(0)),
            recalled: 0,
            has_paged_recalls: false,
            hidden: Vec::new(),
            lifetimes: Vec::new(),
            blocks: BlockedUsers::default(),
        }
    }

    /// Counts the unread messages using `known`, the conversation's newest records in ascending order. Returns `None`
    /// if `known` does not reach back to the start of the unread range, or if the range contains hidden records, which
    /// `known` lacks.
    pub fn count_from_known_records(&self, user: UserId, known: &[Record]) -> Option<UnreadCounts> {
        let Some(first) = self.range.spans().first().map(|s| s.first) else { return Some(UnreadCounts::default()) };
        let covered = self.hidden.is_empty() && known.first().is_some_and(|r| r.head.seq <= first);
        covered.then(|| self.count_records(user, known.iter().filter(|r| r.head.seq >= first)))
    }

    /// Counts the unread messages, reading from `source` only if necessary.
    pub async fn count(&self, user: UserId, conversation: ConversationId, source: &impl RecordSource) -> UnreadCounts {
        match self.unexpired_unread_range(conversation, source).await {
            Some(left) => left.count_unexpired(user, conversation, source).await,
            None => self.count_unexpired(user, conversation, source).await,
        }
    }

    /// Returns the range of unread records without the expired ones at its start. Returns `None` if no messages expire,
    /// or if the records cannot be read.
    async fn unexpired_unread_range(
        &self,
        conversation: ConversationId,
        source: &impl RecordSource,
    ) -> Option<UnreadSpan> {
        if self.lifetimes.is_empty() || self.countable == 0 {
            return None;
        }
        let left = exclude_expired(source, conversation, &self.lifetimes, self.range.clone()).await.ok()?;
        let Some((first, _)) = left.ends() else { return Some(UnreadSpan::nothing_unread()) };
        let head = source.records(conversation, first, first, 1, usize::MAX).await.ok()?.pop()?.head;
        let below = self.ordinals.0.0.max(head.ordinal.0 - u64::from(head.kind.is_countable()));
        Some(UnreadSpan {
            range: self.range.within(first, SeqId(u64::MAX)),
            countable: self.ordinals.1.0.saturating_sub(below),
            ordinals: (Ordinal(below), self.ordinals.1),
            // Do not subtract any recalled messages from the unread count. They may be among the expired messages,
            // which were just excluded from the range.
            recalled: 0,
            ..self.clone()
        })
    }

    async fn count_unexpired(
        &self,
        user: UserId,
        conversation: ConversationId,
        source: &impl RecordSource,
    ) -> UnreadCounts {
        if self.countable == 0 {
            return UnreadCounts::default();
        }
        let at_most = self.countable.saturating_sub(self.recalled);
        match self.count_unread_exactly(user, conversation, source).await {
            Ok(unread) => UnreadCounts { messages: unread.messages.min(at_most), ..unread },
            Err(error) => {
                tracing::warn!(
                    %conversation,
                    %error,
                    "cannot count the user's own messages; the unread count includes them"
                );
                UnreadCounts { messages: at_most, mentions: 0 }
            }
        }
    }

    async fn count_unread_exactly(
        &self,
        user: UserId,
        conversation: ConversationId,
        source: &impl RecordSource,
    ) -> sequencer::Result<UnreadCounts> {
        let (counted, newest) = (self.range.newest(COUNTED_RECORDS_MAX), self.range.newest(READ_RECORDS_MAX));
        let (mut unread, mut records) = (UnreadCounts { messages: self.countable, mentions: 0 }, Vec::new());
        if !self.is_known_all_unread_without_mentions(user, conversation, &newest, source) {
            let mut budget = ReadBudget { records: READ_RECORDS_MAX as usize, bytes: usize::MAX };
            records = read_oldest_first(source, conversation, &newest, &mut budget).await?;
            unread = self.count_records(user, records.iter());
        }
        let Some(last) = newest.ends().and_then(|(first, _)| counted.before(first)) else { return Ok(unread) };
        let all_pages_from = counted.ends().map_or(last, |(first, _)| first);
        let excluded =
            self.count_excluded_messages(user, conversation, &counted.within(SeqId(0), last), source).await?;
        let uncounted = self.count_messages_before(conversation, all_pages_from, source).await?;
        let older = OlderMentions {
            conversation,
            reader: user,
            blocks: &self.blocks,
            unread: self.range.within(SeqId(0), last),
            all_pages_from,
            later: records.iter().flat_map(Mention::all_in).filter(|mention| mention.message <= last).collect(),
            head: self.range.head(),
        };
        let mentions = unread.mentions + source.count_older_mentions(&older).await?;
        // Each mention is in an unread message, even if that is too old to be counted.
        Ok(UnreadCounts { messages: unread.messages.saturating_sub(excluded + uncounted).max(mentions), mentions })
    }

    /// Returns how many of the range's messages precede its record `first`, whoever sent them.
    async fn count_messages_before(
        &self,
        conversation: ConversationId,
        first: SeqId,
        source: &impl RecordSource,
    ) -> sequencer::Result<u64> {
        if self.range.before(first).is_none() {
            return Ok(0);
        }
        let Some(Record { head, .. }) = record_at(source, conversation, first).await? else { return Ok(0) };
        Ok((head.ordinal.0 - u64::from(head.kind.is_countable())).saturating_sub(self.ordinals.0.0))
    }

    /// Returns how many messages in `records` were sent by the user, removed, or hidden by the user.
    async fn count_excluded_messages(
        &self,
        user: UserId,
        conversation: ConversationId,
        records: &VisibleRecords,
        source: &impl RecordSource,
    ) -> sequencer::Result<u64> {
        let mut count = 0;
        for span in records.spans() {
            count += source.count_own_or_removed(conversation, *span, user).await?;
        }
        for &seq in self.hidden.iter().filter(|seq| records.holds(**seq)) {
            let head = source.records(conversation, seq, seq, 1, usize::MAX).await?.pop().map(|record| record.head);
            count += u64::from(head.is_some_and(|head| head.kind.is_countable() && !is_own_or_removed(user, &head)));
        }
        Ok(count)
    }

    /// Whether it is known, without reading them, that all messages in `newest` are unread and that none mentions the
    /// user.
    fn is_known_all_unread_without_mentions(
        &self,
        user: UserId,
        conversation: ConversationId,
        newest: &VisibleRecords,
        source: &impl RecordSource,
    ) -> bool {
        let are_plain = |span: &VisibleSeqRange| source.is_all_unread_without_mentions(conversation, *span, user);
        let are_kept =
            self.recalled == 0 && !self.has_paged_recalls && self.hidden.is_empty() && self.lifetimes.is_empty();
        are_kept && newest.spans().iter().all(are_plain)
    }

    fn count_records<'a>(&self, user: UserId, records: impl Iterator<Item = &'a Record>) -> UnreadCounts {
        let (mut not_counted, mut calling, mut first) = (0, HashSet::new(), None);
        for Record { head, body } in records {
            let first = *first.get_or_insert(head.seq);
            let is_not = is_own_or_removed(user, head);
            if let Some(edit) = EditBody::decode(body).filter(|_| head.kind == RecordKind::EDIT && !is_not) {
                // An edit can add or remove a mention, because only a message's current content counts. An edit of a
                // message that the user has already read never counts as a mention.
                let calls =
                    edit.seq >= first && !self.is_hidden(edit.seq) && mentions_user(user, edit.kind, edit.content);
                if calls && !self.blocks.has(head.sender) {
                    calling.insert(edit.seq)
                } else {
                    calling.remove(&edit.seq)
                };
            } else if head.kind.is_countable() && (is_not || self.is_hidden(head.seq)) {
                not_counted += 1;
            } else if mentions_user(user, head.kind, body) && !self.blocks.has(head.sender) {
                calling.insert(head.seq);
            }
        }
        UnreadCounts { messages: self.countable.saturating_sub(not_counted), mentions: calling.len() as u64 }
    }

    fn is_hidden(&self, seq: SeqId) -> bool {
        self.hidden.binary_search(&seq).is_ok()
    }
}

fn is_own_or_removed(user: UserId, head: &RecordHead) -> bool {
    head.sender == user || head.body == BodyPlace::Removed
}

/// Whether a message mentions `user`.
fn mentions_user(user: UserId, kind: RecordKind, body: &[u8]) -> bool {
    kind.has_extras() && Extras::of(kind, body).calls(user)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::pages::tests::{ListSource, block_on, empty_segment_set, record};
    use crate::read::visibility::tests::member;
    use logstore::Records;
    use logstore::id::ShardId;
    use proptest::prelude::*;
    use prost::Message;
    use sequencer::state::PersonalRow;

    const ME: UserId = UserId(1);
    const OTHER: UserId = UserId(2);

    /// Builds test records from (sender, counts as unread) pairs and assigns their ordinals. Every third record
    /// mentions someone, and every sixth mentions the reader.
    fn build_records(plan: &[(bool, bool)]) -> Vec<Record> {
        let mut ordinal = 0;
        plan.iter()
            .enumerate()
            .map(|(i, &(mine, countable))| {
                ordinal += u64::from(countable);
                let mut r = record(ConversationId::group(1), i as u64 + 1, if mine { ME } else { OTHER }, 0);
                r.head.kind = if countable { RecordKind::TEXT } else { RecordKind::MEMBERSHIP };
                r.head.ordinal = Ordinal(ordinal);
                if countable && i % 3 == 0 {
                    let called = if i % 6 == 0 { ME } else { OTHER };
                    let extras = Extras { mentions: vec![called.0], ..Extras::default() };
                    r.head.kind = RecordKind::TEXT.with_extras();
                    r.body = crate::extras::join(&extras.encode_to_vec(), b"you!");
                }
                r
            })
            .collect()
    }

    /// A test conversation whose recent records (those not yet in segment files) are indexed in memory. `listed`
    /// supplies the full records, and is `None` if the test forbids reading them.
    struct IndexedSource {
        listed: Option<ListSource>,
        unsealed: Records,
    }

    impl IndexedSource {
        /// Skips the first `sealed` records and indexes the rest in memory. The index is split in two, as if a `Seal`
        /// command (which starts writing a segment file) had been applied halfway through `records`.
        fn new(records: &[Record], sealed: usize) -> IndexedSource {
            let mut unsealed = Records::above(empty_segment_set(ShardId(1)));
            for (place, record) in records.iter().enumerate().skip(sealed) {
                if place == records.len() / 2 {
                    unsealed.freeze(1);
                }
                unsealed.push(&record.head, 0, None);
            }
            IndexedSource { listed: None, unsealed }
        }
    }

    impl RecordSource for IndexedSource {
        async fn records(
            &self,
            conversation: ConversationId,
            from: SeqId,
            to: SeqId,
            records_max: usize,
            bytes_max: usize,
        ) -> sequencer::Result<Vec<Record>> {
            let listed = self.listed.as_ref().expect("what is known is not read");
            listed.records(conversation, from, to, records_max, bytes_max).await
        }

        async fn count_own_or_removed(
            &self,
            _: ConversationId,
            _: VisibleSeqRange,
            _: UserId,
        ) -> sequencer::Result<u64> {
            unreachable!("these conversations are short")
        }

        fn is_all_unread_without_mentions(
            &self,
            conversation: ConversationId,
            span: VisibleSeqRange,
            reader: UserId,
        ) -> bool {
            self.unsealed.are_plain(conversation, span.first, span.last, reader)
        }
    }

    fn ordinal_at(records: &[Record], seq: u64) -> Ordinal {
        records.iter().rev().find(|r| r.head.seq.0 <= seq).map_or(Ordinal(0), |r| r.head.ordinal)
    }

    proptest! {
        #[test]
        fn the_unread_count_equals_a_brute_force_recount(
            plan in prop::collection::vec(any::<(bool, bool)>(), 0..120),
            join in 1u64..60, length in 1u64..80, open in any::<bool>(), read in 0u64..120,
            others_only in any::<bool>(), sealed in 0usize..60,
        ) {
            let mut records = build_records(&plan);
            if others_only {
                records.iter_mut().for_each(|r| (r.head.sender, r.head.kind) = (OTHER, r.head.kind.plain()));
            }
            let head = SeqId(records.len() as u64);
            prop_assume!(join <= head.0.max(1));
            let mut row = member(&[(join, (!open).then_some(join + length))], 0);
            let visible = VisibleRecords::of(&row, head);
            row.read = SeqId(read.min(visible.head().0));
            row.read_ordinal = ordinal_at(&records, row.read.0);
            row.join_ordinal = ordinal_at(&records, join - 1);

            let expected = records.iter().filter(|r| {
                row.sees(r.head.seq) && r.head.seq > row.read && r.head.sender != ME && r.head.kind.is_countable()
            });
            let (messages, mentions) = expected.fold((0, 0), |(messages, mentions), r| {
                (messages + 1, mentions + u64::from(r.head.kind.has_extras() && (r.head.seq.0 - 1) % 6 == 0))
            });
            let expected = UnreadCounts { messages, mentions };
            let head_ordinal = ordinal_at(&records, visible.head().0);
            let span = UnreadSpan::of(&row, &visible, head_ordinal);
            let source = ListSource { records: records.clone(), read_max: 7 };
            prop_assert_eq!(block_on(span.count(ME, ConversationId::group(1), &source)), expected);
            let held = IndexedSource { listed: Some(source), ..IndexedSource::new(&records, sealed) };
            prop_assert_eq!(block_on(span.count(ME, ConversationId::group(1), &held)), expected);
            let seen: Vec<Record> = records.into_iter().filter(|r| row.sees(r.head.seq)).collect();
            prop_assert_eq!(span.count_from_known_records(ME, &seen), Some(expected));
        }
    }

    #[test]
    fn messages_of_others_are_counted_without_being_read() {
        let plain = [(false, false), (false, true), (false, true), (true, false)];
        let records = build_records(&plain);
        let row = member(&[(1, None)], 0);
        let span = UnreadSpan::of(&row, &VisibleRecords::of(&row, SeqId(4)), Ordinal(2));
        let unread = block_on(span.count(ME, ConversationId::group(1), &IndexedSource::new(&records, 0)));
        assert_eq!(unread, UnreadCounts { messages: 2, mentions: 0 });
    }

    #[test]
    fn counting_unread_after_expired_messages_does_not_read_the_unexpired_ones() {
        let records = build_records(&[(false, true), (false, true), (false, true), (true, false)]);
        let mut row = member(&[(1, None)], 0);
        (row.read, row.read_ordinal) = (SeqId(1), Ordinal(1));
        let lifetimes = [(1, 1000), (2, 0)].map(|(from, ms)| Lifetime { from: SeqId(from), ms }).to_vec();
        let upkeep = Upkeep { lifetimes, ..Upkeep::default() };
        let span = UnreadSpan::of(&row, &VisibleRecords::of(&row, SeqId(4)), Ordinal(3))
            .without_removed_messages(ME, Some(&upkeep));
        let unread = block_on(span.count(ME, ConversationId::group(1), &IndexedSource::new(&records, 0)));
        assert_eq!(unread, UnreadCounts { messages: 2, mentions: 0 });
    }

    #[test]
    fn a_count_has_none_of_the_users_own_messages_and_ends_at_the_limit() {
        let (most, row) = (COUNTED_RECORDS_MAX, member(&[(1, None)], 0));
        let cases = [(READ_RECORDS_MAX + 1, true, 0), (most, true, 0), (most + 7, true, 0), (most + 7, false, most)];
        for (sent, are_own, unread) in cases {
            let span = UnreadSpan::of(&row, &VisibleRecords::of(&row, SeqId(sent)), Ordinal(sent));
            let source = ListSource { records: build_records(&vec![(are_own, true); sent as usize]), read_max: 1000 };
            assert_eq!(block_on(span.count(ME, ConversationId::group(1), &source)).messages, unread);
        }
    }

    #[test]
    fn hidden_messages_are_not_unread() {
        let records = build_records(&[(false, true), (false, true), (true, true)]);
        let mut row = member(&[(1, None)], 0);
        let personal = PersonalRow { hidden: vec![SeqId(1), SeqId(3)], ..PersonalRow::default() };
        row.personal = Some(personal.into());
        let span = UnreadSpan::of(&row, &VisibleRecords::of(&row, SeqId(3)), Ordinal(3));
        assert_eq!(span.count_from_known_records(ME, &records[1..2]), None);
        let source = ListSource { records, read_max: 1000 };
        let unread = UnreadCounts { messages: 1, mentions: 0 };
        assert_eq!(block_on(span.count(ME, ConversationId::group(1), &source)), unread);
    }

    #[test]
    fn counting_returns_none_if_the_records_do_not_cover_the_unread_range() {
        let records = build_records(&[(false, true), (false, true)]);
        let row = member(&[(1, None)], 0);
        let span = UnreadSpan::of(&row, &VisibleRecords::of(&row, SeqId(2)), Ordinal(2));
        assert_eq!(span.count_from_known_records(ME, &records[1..]), None);
        assert_eq!(span.count_from_known_records(ME, &records), Some(UnreadCounts { messages: 2, mentions: 1 }));
    }
}
