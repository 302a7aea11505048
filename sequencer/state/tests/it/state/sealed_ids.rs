//! A replica that keeps only filters of its sealed ids applies every entry like one that keeps the ids.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ConversationId, LogIndex, Ordinal, SeqId, ShardId, TimeMs, UserId};
use logstore::segment::SealedRecord;
use skein_state::state::{SealedIdsBuilder, ShardState};
use skein_state::{
    Applied, BackendStep, BanTerms, Batch, Command, GroupBan, GroupEdited, Import, ImportedRecord, Level, MessageName,
    Outcome, PlainContent, Recall, Refusal,
};

use super::changes::{count_reactions_command, edit as edit_message, react};
use super::imports::{self, imported_record};
use super::log::{Cluster, Log, START_MS, change, edit, id_at, refused, send, users};
use super::people::signal_command;
use super::plain_imports::{record, text};

/// Stands in for a replica's segments.
#[derive(Default)]
pub struct Segments {
    records: Vec<SealedRecord>,
    /// The number of records in condensed generations.
    condensed: usize,
    pub lookups: usize,
}

impl Segments {
    /// Applies an entry after its lookups, and condenses the generation that it ends.
    pub fn apply(&mut self, state: &mut ShardState, payload: &Bytes) -> Applied {
        let lookups = state.id_lookups(payload);
        assert_eq!(state.has_rows_in_memory(payload), lookups.is_empty());
        for lookup in lookups {
            let is_it = |record: &&SealedRecord| {
                let name =
                    MessageName { conversation: record.conversation, sender: record.sender, id: record.client_msg_id };
                name == lookup.message && lookup.after < record.index && record.index <= lookup.upto
            };
            state.load_id(&lookup, self.records.iter().find(is_it));
            self.lookups += 1;
        }
        let applied = state.apply(state.applied().next(), payload);
        let records = applied.records.iter().chain(&applied.imported);
        self.records.extend(records.map(|record| SealedRecord::new(&record.head, Bytes::new())));
        if let Some(generation) = applied.sealed {
            let mut ids = SealedIdsBuilder::default();
            self.records[self.condensed..].iter().for_each(|record| ids.add(record));
            self.condensed = self.records.len();
            state.condense_ids(generation, ids.finish());
        }
        applied
    }

    pub fn one(&mut self, log: &mut Log, command: Command) -> Outcome {
        let payload = Batch { time: TimeMs(log.now), commands: vec![command] }.encode();
        self.apply(&mut log.state, &payload).outcomes.remove(0)
    }
}

/// Replays the log with and without condensing. Returns the number of lookups.
pub fn assert_condensing_changes_nothing(log: &Log) -> usize {
    let (mut whole, mut condensing) = (ShardState::new(ShardId(1)), ShardState::new(ShardId(1)));
    let mut segments = Segments::default();
    for (payload, index) in log.entries.iter().zip(1..) {
        let expected = whole.apply(LogIndex(index), payload).outcomes;
        assert_eq!(segments.apply(&mut condensing, payload).outcomes, expected, "entry {index}");
    }
    assert_eq!(condensing.digest(), whole.digest());
    segments.lookups
}

#[test]
fn every_command_with_an_id_finds_it_in_a_segment() {
    let mut cluster = Cluster::new(1);
    let (ada, bob) = (cluster.account("ada"), cluster.account("bob"));
    let mut log = cluster.logs.remove(0);
    log.upgrade(Level::NEWEST);
    let (group, id) = (log.group(1, &[10, 2, 11]), |n| id_at(START_MS, n));
    let (actor, seq, checked_upto) = (UserId(10), SeqId(2), 0);
    let terms = Some(BanTerms { until: TimeMs(0), reason: "spam".into() });
    let ban = GroupBan { group, actor, request: id(6), checked_upto, users: users(&[11]), terms };
    let (ordinal, by_operator) = (Ordinal(1), false);
    let recall =
        Recall { conversation: group, actor, request: id(7), checked_upto, seq, ordinal, sender: actor, by_operator };
    let commands = [
        send(group, 10, id(1), "hello"),
        edit_message(group, 10, 2, id(2)),
        react(group, 10, 2, ("a", true), id(3)),
        change(group, 10, &[12], &[], id(4)),
        Command::GroupBan(Box::new(ban)),
        Command::Recall(recall),
        signal_command(bob, ada, id(8), b"ring"),
        edit(group, 10, GroupEdited::Dissolved, id(9)),
        Command::Backend(Box::new(BackendStep::Audit { request: id(10), entry: "entry".into() })),
    ];
    assert!(log.apply(&commands).records.len() >= commands.len());
    log.seal_after(1);
    let retries = log.apply(&commands);
    assert!(retries.records.is_empty() && !retries.outcomes.iter().any(|retry| matches!(retry, Outcome::Refused(_))));
    assert_eq!(log.one(count_reactions_command(group, id(1))), refused(Refusal::IdempotencyConflict));
    assert_eq!(assert_condensing_changes_nothing(&log), commands.len() + 1);
}

#[test]
fn imports_find_sealed_ids_but_not_those_that_the_window_leaves_out() {
    let mut log = Log::new();
    log.upgrade(Level::NEWEST);
    let (group, exported) = (log.group(1, &[1, 2]), ConversationId::group(7));
    let file = || PlainContent::Message { kind: RecordKind::IMAGE, body: "file".into() };
    log.apply(&imports::all(exported)[..5]);
    log.apply(&[record(group, 1, 0, text()), record(group, 2, 0, file())]);
    log.seal_after(1);
    let client_msg_id = imported_record(exported, 2).client_msg_id;
    let twin = imports::step(Import::Record(ImportedRecord { client_msg_id, ..imported_record(exported, 3) }));
    assert_eq!(log.one(twin), refused(Refusal::IdempotencyConflict));
    log.apply(&[record(group, 1, 0, text()), record(group, 2, 0, file())]);
    assert_eq!(assert_condensing_changes_nothing(&log), 2);
}

#[test]
fn new_ids_of_devices_with_different_clocks_need_no_lookup() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    for n in 0..300 {
        let made = log.now.saturating_add_signed([29_000, 0, -60_000][n as usize % 3]);
        assert!(!log.stored(send(group, 10, id_at(made, n), "new")).duplicate);
        if n % 30 == 29 {
            log.seal_after(5_000);
        }
    }
    assert_eq!(assert_condensing_changes_nothing(&log), 0);
}
