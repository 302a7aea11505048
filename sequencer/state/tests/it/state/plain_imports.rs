//! The records of a plain import form a chain, between whose links members may write.

use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};
use skein_state::{Command, GroupEdited, Import, Level, Outcome, PlainContent, PlainRecord, PlainStep, Refusal};

use super::imports::step;
use super::log::{Log, START_MS, edit, id_at, refused, send};

fn upgraded_group() -> (Log, ConversationId) {
    let mut log = Log::new();
    log.upgrade(Level::TENTH);
    let group = log.group(7, &[1, 2]);
    (log, group)
}

/// The record with this key, which follows the one with the key before it.
pub fn record(conversation: ConversationId, key: u64, seq: u64, content: PlainContent) -> Command {
    let (id, seq, sender) = (ClientMsgId::imported(TimeMs(key), key), SeqId(seq), UserId(2));
    step(Import::Plain(PlainStep::Record(PlainRecord { conversation, follows: key - 1, seq, sender, id, content })))
}

pub fn text() -> PlainContent {
    PlainContent::Message { kind: RecordKind::TEXT, body: "old".into() }
}

#[test]
fn a_repeated_record_and_those_after_a_refused_one_change_nothing() {
    let (mut log, group) = upgraded_group();
    let written = log.stored(send(group, 1, id_at(START_MS, 9), "meanwhile"));
    let applied = log.apply(&[(1, 0), (1, 0), (2, 3), (3, 0)].map(|(key, seq)| record(group, key, seq, text())));
    assert_eq!(applied.outcomes[1..], vec![refused(Refusal::Retry); 3]);
    let [added] = &applied.records[..] else { panic!("{applied:?}") };
    assert_eq!((added.head.seq, added.head.time, added.head.sent_at()), (SeqId(3), written.time, TimeMs(1)));
    assert_eq!(log.one(record(group, 2, 4, text())), Outcome::Done);
}

#[test]
fn a_plain_import_needs_the_message_of_a_reaction_and_a_group_that_is_not_dissolved() {
    let (mut log, group) = upgraded_group();
    let reaction = PlainContent::Reaction { to: SeqId(9), text: "x".into() };
    assert_eq!(log.one(record(group, 1, 0, reaction)), refused(Refusal::NoSuchRecord));
    log.one(edit(group, 1, GroupEdited::Dissolved, id_at(START_MS, 9)));
    assert_eq!(log.one(record(group, 1, 0, text())), refused(Refusal::Dissolved));
}
