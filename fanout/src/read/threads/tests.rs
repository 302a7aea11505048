//! Long threads and long conversations, on a shard's state without a log.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::BytesMut;
use logstore::RecordKind;
use logstore::id::{Bucket, ClientMsgId, ConnectionId, HistoryId, LogIndex, ShardId};
use prost::Message;
use sequencer::state::{Brought, ExcerptRequest, ShardState, StateExcerpt};
use sequencer::{BatchBuilder, Command, Level, Outcome, Record, Refusal, Send};

use super::*;
use crate::read::pages::tests::{block_on, record};
use crate::read::pages::{ReadBudget, read_each};
use crate::read::visibility::VisibleSeqRange;
use crate::{Extras, ThreadedExtras, extras};

const NOW: TimeMs = TimeMs(1_800_000_000_000);
const ANN: UserId = UserId(1);
const BEN: UserId = UserId(2);
const ROOT: SeqId = SeqId(2);

/// A group whose first message is `ROOT`.
struct Group {
    state: ShardState,
    id: ConversationId,
    messages: u128,
}

impl Group {
    fn new(level: Level) -> Group {
        let mut group = Group { state: ShardState::new(ShardId(0)), id: ConversationId::group(1), messages: 0 };
        let table = vec![(Bucket(0), Bucket(u16::MAX), ShardId(0))];
        group.apply(&[Command::Init { history: HistoryId(1), incarnation: 1, table_epoch: 1, table }]);
        Level::FIRST.steps_to(level).for_each(|level| drop(group.apply(&[Command::Level(level)])));
        let (request, name) = (group.next_id(), "geese".into());
        group.apply(&[Command::GroupCreate { group: group.id, creator: ANN, request, name, members: vec![BEN] }]);
        group.send(ANN, SeqId(0), 1);
        group
    }

    fn apply(&mut self, commands: &[Command]) -> Vec<Outcome> {
        let mut builder = BatchBuilder::new();
        for command in commands {
            builder.add(command);
        }
        self.state.apply(self.state.applied().next(), &builder.finish(NOW)).outcomes
    }

    fn next_id(&mut self) -> ClientMsgId {
        self.messages += 1;
        ClientMsgId(u128::from(NOW.0) << 80 | 7 << 76 | 2 << 62 | self.messages)
    }

    /// Sends `count` messages, which are replies unless `root` is 0. Returns the last outcome.
    fn send(&mut self, sender: UserId, root: SeqId, count: usize) -> Outcome {
        let thread = ThreadedExtras::new(Extras::default(), root).encode_to_vec();
        let (kind, body) = match root {
            SeqId(0) => (RecordKind::TEXT, "a message".into()),
            _ => (RecordKind::TEXT.with_extras(), extras::join(&thread, b"a reply")),
        };
        let (conversation, origin, body_hash) = (self.id, ConnectionId(0), Send::hash_of(kind, &body));
        let send = |client_msg_id| {
            let body = body.clone();
            Command::Send(Send { conversation, sender, origin, client_msg_id, kind, body_hash, checked_upto: 0, body })
        };
        let commands: Vec<_> = (0..count).map(|_| send(self.next_id())).collect();
        self.apply(&commands).pop().unwrap()
    }

    fn read<T>(&self, read: impl FnOnce(&ThreadReader<'_, '_>) -> T) -> T {
        read(&ThreadReader::new(&StateView::new(&self.state, &mut Brought::default()), self.id, BEN, NOW).unwrap())
    }

    /// Runs `read` as a node without a replica does. Also returns the size of all state that it has needed.
    fn read_remotely<T>(&self, read: impl Fn(&ThreadReader<'_, '_>) -> T) -> (T, usize) {
        let mut request = ExcerptRequest::default();
        loop {
            let mut response = BytesMut::new();
            request.read(&StateView::new(&self.state, &mut Brought::default())).write_to(&mut response);
            let bytes = response.freeze();
            let excerpt = StateExcerpt::decode(ShardId(0), &request, &bytes).unwrap();
            let view = excerpt.view();
            let found = ThreadReader::new(&view, self.id, BEN, NOW).as_ref().map(&read);
            if view.is_complete() {
                return (found.unwrap(), bytes.len());
            }
            request.add(view.into_missing());
        }
    }
}

/// A conversation that has every record, and counts those that are read.
#[derive(Default)]
struct CountedReads(AtomicUsize);

impl RecordSource for CountedReads {
    async fn records(
        &self,
        id: ConversationId,
        from: SeqId,
        to: SeqId,
        most: usize,
        _: usize,
    ) -> sequencer::Result<Vec<Record>> {
        let records: Vec<_> = (from.0..=to.0).take(most).map(|seq| record(id, seq, ANN, 10)).collect();
        self.0.fetch_add(records.len(), Ordering::Relaxed);
        Ok(records)
    }

    async fn count_own_or_removed(&self, _: ConversationId, _: VisibleSeqRange, _: UserId) -> sequencer::Result<u64> {
        unreachable!("a page has no unread count")
    }
}

fn seqs_of(replies: &Replies<'_>) -> Vec<SeqId> {
    replies.found.iter().map(|reply| reply.seq).collect()
}

#[test]
fn a_page_costs_the_same_among_a_million_messages_as_among_a_hundred() {
    let cost = |messages: usize| {
        let mut group = Group::new(Level::NEWEST);
        for _ in 0..50 {
            group.send(ANN, SeqId(0), messages / 50 - 1);
            group.send(BEN, ROOT, 1);
        }
        let ((summary, seqs), state_bytes) = group
            .read_remotely(|reader| (reader.summary(ROOT), seqs_of(&reader.replies(ROOT, &reader.visible, false))));
        assert_eq!((summary.count, seqs.last()), (50, Some(&SeqId(messages as u64 + 2))));
        let (source, mut budget) = (CountedReads::default(), ReadBudget { records: 50, bytes: usize::MAX });
        assert_eq!(block_on(read_each(&source, group.id, &seqs, &mut budget)).unwrap().len(), 50);
        (state_bytes, source.0.into_inner())
    };
    let small = cost(100);
    assert_eq!((cost(1_000_000), small.1), (small, 50));
}

#[test]
fn a_thread_of_more_pages_than_one_read_examines_is_listed_whole_in_both_directions() {
    let (mut group, replies) = (Group::new(Level::NEWEST), 2 * EXAMINED_REPLIES + 3 * ThreadRow::PAGE_REPLIES);
    group.send(ANN, ROOT, replies);
    let mut expected: Vec<SeqId> = (3..).take(replies).map(SeqId).collect();
    for newest_first in [false, true] {
        let (mut listed, mut from, mut reads) = (Vec::new(), Some(expected[0]), 0);
        while let Some(start) = from {
            let (low, high) = if newest_first { (SeqId(0), start) } else { (start, SeqId(u64::MAX)) };
            group.read(|reader| {
                let some = reader.replies(ROOT, &reader.visible.within(low, high), newest_first);
                listed.extend(seqs_of(&some));
                (from, reads) = (some.next_from, reads + 1);
            });
        }
        assert!(listed == expected && reads > 1, "{} replies in {reads} reads", listed.len());
        expected.reverse();
    }
    let count = group.read(|reader| reader.summary(ROOT).count);
    assert!((EXAMINED_REPLIES..replies).contains(&count), "{count}");
}

#[test]
fn a_thread_at_the_limit_of_its_count_is_counted_exactly() {
    let mut group = Group::new(Level::NEWEST);
    group.send(ANN, ROOT, EXAMINED_REPLIES);
    assert_eq!(group.read(|reader| reader.summary(ROOT).count), EXAMINED_REPLIES);
}

#[test]
fn erased_replies_do_not_escape_into_an_earlier_page() {
    let mut group = Group::new(Level::NEWEST);
    group.send(ANN, ROOT, 6);
    group.apply(&[Command::Erase { user: ANN }]);
    let upto: LogIndex = group.state.applied();
    group.send(ANN, ROOT, ThreadRow::PAGE_REPLIES);
    group.apply(&[Command::Erased { user: ANN, upto }]);
    assert_eq!(group.read(|reader| reader.summary(ROOT).count), ThreadRow::PAGE_REPLIES);
}

#[test]
fn the_state_refuses_a_later_root_and_indexes_nothing_below_level_11() {
    assert_eq!(Group::new(Level::NEWEST).send(ANN, ROOT.next(), 1), Outcome::Refused(Refusal::NoSuchRecord));
    let mut old = Group::new(Level::TENTH);
    assert!(matches!(old.send(ANN, ROOT, 1), Outcome::Sent(_)));
    assert_eq!(old.state.conversation(old.id).unwrap().upkeep, None);
}
