//! Tests of message edits and reactions: the state they change, when they are refused, and retries.

use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, Ordinal, SeqId, TimeMs, UserId};
use skein_state::state::engine::row::Row;
use skein_state::state::{Changed, ChangesRow, EditBody, Key, Reacted, ReactedBody, Reaction, ReactorsRow};
use skein_state::{Command, CountReactions, Edit, GroupEdited, GroupSet, Outcome, React, Recall, Refusal};

use super::log::{Log, START_MS, change, edit as edit_group, id_at, refused, send};

pub fn edit(conversation: ConversationId, actor: u64, seq: u64, request: ClientMsgId) -> Command {
    Command::Edit(Box::new(Edit {
        conversation,
        actor: UserId(actor),
        request,
        checked_upto: 0,
        until: TimeMs(0),
        seq: SeqId(seq),
        kind: RecordKind::TEXT,
        content: format!("edited by {request}").into(),
    }))
}

pub fn react(
    conversation: ConversationId,
    actor: u64,
    seq: u64,
    (text, is_added): (&str, bool),
    request: ClientMsgId,
) -> Command {
    let (actor, seq, text) = (UserId(actor), SeqId(seq), text.to_owned());
    Command::React(Box::new(React { conversation, actor, request, checked_upto: 0, seq, text, is_added }))
}

pub fn count_reactions_command(conversation: ConversationId, request: ClientMsgId) -> Command {
    Command::CountReactions(CountReactions { conversation, actor: UserId(10), request, checked_upto: 0, seq: SeqId(2) })
}

/// Creates a group of these members. Its second record is a message from the first member.
fn log_with_group_and_message(members: &[u64]) -> (Log, ConversationId) {
    let mut log = Log::new();
    let group = log.group(1, members);
    log.stored(send(group, members[0], id_at(START_MS, 1), "hello"));
    (log, group)
}

fn sealed_message_changes(log: &Log, group: ConversationId) -> Changed {
    let rows = log.state.frozen(log.state.generation() - 1).unwrap();
    let key = Key::changes(group, SeqId(2)).encode();
    let value = rows.delta().find(|(found, _)| *found == key).and_then(|(_, value)| value).unwrap();
    match Row::decode(&Key::Changes(group, 0), &value).unwrap() {
        Row::Changes(ChangesRow { messages }) => messages[0].clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_edit_record_holds_the_whole_new_content_and_does_not_count_as_unread() {
    let (mut log, group) = log_with_group_and_message(&[10, 11]);
    let applied = log.apply(&[edit(group, 10, 2, id_at(START_MS, 2))]);
    let record = &applied.records[0];
    assert_eq!((record.head.seq.0, record.head.ordinal.0, record.head.kind), (3, 1, RecordKind::EDIT));
    let body = EditBody::decode(record.body(log.entries.last().unwrap())).unwrap();
    assert_eq!((body.seq, body.kind), (SeqId(2), RecordKind::TEXT));
    assert!(body.content.starts_with(b"edited by"));
    let again = log.stored(edit(group, 10, 2, id_at(START_MS, 2)));
    assert_eq!((again.seq, again.duplicate), (SeqId(3), true));
    assert_eq!(log.one(edit(group, 10, 3, id_at(START_MS, 2))), refused(Refusal::IdempotencyConflict));
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn edits_and_reactions_need_write_permission_and_membership_at_the_time() {
    let (mut log, group) = log_with_group_and_message(&[10, 11]);
    log.one(change(group, 10, &[12], &[], id_at(START_MS, 2)));
    let like = |actor| react(group, actor, 2, ("+1", true), id_at(START_MS, 100 + actor));
    assert_eq!(log.one(like(12)), refused(Refusal::NoSuchRecord), "this user joined later");
    assert_eq!(log.one(like(13)), refused(Refusal::NotMember));
    let only_admins = GroupSet { admins_post: Some(true), ..GroupSet::default() };
    log.one(edit_group(group, 10, GroupEdited::Set(only_admins), id_at(START_MS, 3)));
    assert_eq!(log.one(like(11)), refused(Refusal::AdminsPost));
    assert_eq!(log.one(edit(group, 11, 2, id_at(START_MS, 4))), refused(Refusal::AdminsPost));
    assert!(matches!(log.one(like(10)), Outcome::Sent(_)));
    assert_eq!(log.one(react(group, 10, 99, ("+1", true), id_at(START_MS, 5))), refused(Refusal::NoSuchRecord));
}

#[test]
fn the_edit_deadline_uses_log_time_and_the_number_of_edits_is_limited() {
    let (mut log, group) = log_with_group_and_message(&[10, 11]);
    let until = |request: u64, time| match edit(group, 10, 2, id_at(START_MS, request)) {
        Command::Edit(edit) => Command::Edit(Box::new(Edit { until: TimeMs(time), ..*edit })),
        _ => unreachable!(),
    };
    log.stored(until(2, START_MS));
    log.now += 1;
    assert_eq!(log.one(until(3, START_MS)), refused(Refusal::NotAllowed));
    for n in 1..Changed::EDITS_MAX as u64 {
        log.stored(edit(group, 10, 2, id_at(START_MS, 10 + n)));
    }
    assert_eq!(log.one(edit(group, 10, 2, id_at(START_MS, 5))), refused(Refusal::LimitReached));
}

#[test]
fn a_reaction_record_holds_the_changed_reaction_and_the_reaction_totals() {
    let (mut log, group) = log_with_group_and_message(&[10, 11]);
    let told = |log: &mut Log, actor, text, is_added, n| {
        let applied = log.apply(&[react(group, actor, 2, (text, is_added), id_at(START_MS, n))]);
        applied.records.first().map(|record| ReactedBody::decode(record.made_body.as_ref().unwrap()).unwrap())
    };
    let count = |text: &str, count| Reaction { text: text.into(), count };
    let body = |text: &str, is_added, counts| {
        Some(ReactedBody { seq: SeqId(2), change: Some(Reacted { text: text.into(), is_added }), counts })
    };
    assert_eq!(told(&mut log, 10, "a", true, 2), body("a", true, vec![count("a", 1)]));
    assert_eq!(told(&mut log, 11, "a", true, 3), body("a", true, vec![count("a", 2)]));
    assert_eq!(told(&mut log, 11, "b", true, 4), body("b", true, vec![count("a", 2), count("b", 1)]));
    assert_eq!(told(&mut log, 11, "b", true, 5), None, "it was so already");
    assert_eq!(told(&mut log, 10, "b", false, 6), None);
    assert_eq!(told(&mut log, 11, "b", false, 7), body("b", false, vec![count("a", 2)]));
    assert_eq!(told(&mut log, 11, "b", true, 4), None, "a late retry is the change that it was");
    assert_eq!(told(&mut log, 10, "c", true, 8), body("c", true, vec![count("a", 2), count("c", 1)]), "in b's place");
}

#[test]
fn reactions_in_a_large_group_are_published_as_batched_counts() {
    let members: Vec<u64> = (10..211).collect();
    let (mut log, group) = log_with_group_and_message(&members);
    let first = react(group, 10, 2, ("a", true), id_at(START_MS, 2));
    for actor in 11..20 {
        let applied = log.apply(&[react(group, actor, 2, ("a", true), id_at(START_MS, 2))]);
        assert_eq!((&applied.outcomes[..], applied.records.len()), (&[Outcome::Done][..], 0));
    }
    log.one(first.clone());
    let told = log.apply(&[
        count_reactions_command(group, id_at(START_MS, 50)),
        count_reactions_command(group, id_at(START_MS, 51)),
    ]);
    assert_eq!((told.records.len(), &told.outcomes[1]), (1, &Outcome::Done), "nothing is new");
    let body = ReactedBody::decode(told.records[0].made_body.as_ref().unwrap()).unwrap();
    assert_eq!(
        body,
        ReactedBody { seq: SeqId(2), change: None, counts: vec![Reaction { text: "a".into(), count: 10 }] }
    );
    log.one(react(group, 10, 2, ("a", false), id_at(START_MS, 3)));
    log.one(first);
    log.state.keep_frozen();
    log.seal_after(1);
    let now = sealed_message_changes(&log, group);
    assert_eq!((now.reactions[0].count, now.is_untold), (9, true), "a late retry is the change that it was");
}

#[test]
fn an_edit_recalled_both_alone_and_with_its_message_is_recorded_once() {
    let (mut log, group) = log_with_group_and_message(&[10, 11]);
    log.stored(edit(group, 10, 2, id_at(START_MS, 2)));
    log.stored(send(group, 10, id_at(START_MS, 3), "x"));
    log.state.keep_frozen();
    for (seq, ordinal) in [(3, 2), (2, 1)] {
        log.stored(Command::Recall(Recall {
            conversation: group,
            actor: UserId(10),
            request: id_at(START_MS, 10 + seq),
            checked_upto: 0,
            seq: SeqId(seq),
            ordinal: Ordinal(ordinal),
            sender: UserId(10),
            by_operator: false,
        }));
    }
    log.seal_after(1);
    let frozen = log.state.frozen(log.state.generation() - 1).unwrap();
    let keys = frozen.delta().map(|(key, _)| Key::decode(&key).unwrap());
    let notes: Vec<_> = keys.filter(|key| matches!(key, Key::Recalled(..))).collect();
    assert_eq!(notes, [2, 3].map(|seq| Key::recalled(group, SeqId(seq))));
}

#[test]
fn a_recall_marks_every_edit_for_compaction() {
    let (mut log, group) = log_with_group_and_message(&[10, 11]);
    log.stored(edit(group, 10, 2, id_at(START_MS, 2)));
    log.stored(edit(group, 10, 2, id_at(START_MS, 3)));
    log.stored(react(group, 11, 2, ("a", true), id_at(START_MS, 4)));
    log.state.keep_frozen();
    log.seal_after(1);
    log.stored(Command::Recall(Recall {
        conversation: group,
        actor: UserId(10),
        request: id_at(START_MS, 5),
        checked_upto: 0,
        seq: SeqId(2),
        ordinal: Ordinal(1),
        sender: UserId(10),
        by_operator: false,
    }));
    log.seal_after(1);
    let frozen = log.state.frozen(log.state.generation() - 1).unwrap();
    let rows: Vec<_> = frozen.delta().map(|(key, value)| (Key::decode(&key).unwrap(), value)).collect();
    let notes = rows.iter().map(|(key, _)| key).filter(|key| matches!(key, Key::Recalled(..)));
    assert_eq!(notes.cloned().collect::<Vec<_>>(), [2, 3, 4].map(|seq| Key::recalled(group, SeqId(seq))));
    let reactors = rows.iter().filter(|(key, _)| matches!(key, Key::Reactors(..)));
    let reactors = reactors.map(|(key, value)| Row::decode(key, value.as_ref().unwrap()).unwrap());
    assert_eq!(reactors.collect::<Vec<_>>(), [Row::Reactors(ReactorsRow::default())], "nobody has reacted to it");
    assert_eq!(sealed_message_changes(&log, group).reactions, []);
    assert_eq!(log.one(edit(group, 10, 2, id_at(START_MS, 6))), refused(Refusal::NoSuchRecord));
}

#[test]
fn a_retried_edit_or_reaction_that_changed_nothing_still_changes_nothing() {
    let small = log_with_group_and_message(&[10, 11]);
    let large = log_with_group_and_message(&(10..211).collect::<Vec<u64>>());
    for (mut log, group) in [small, large] {
        let ask = |is_added, n| react(group, 11, 2, ("a", is_added), id_at(START_MS, n));
        log.one(ask(true, 2));
        assert_eq!(log.one(ask(true, 3)), Outcome::Done);
        log.one(ask(false, 4));
        assert_eq!(log.one(ask(true, 3)), Outcome::Done, "the reaction has changed since");
        log.state.keep_frozen();
        log.seal_after(1);
        assert_eq!(sealed_message_changes(&log, group).counts().count(), 0);
    }
}

#[test]
fn reactions_to_a_message_trimmed_meanwhile_make_no_record() {
    let (mut log, group) = log_with_group_and_message(&(10..211).collect::<Vec<u64>>());
    log.one(react(group, 10, 2, ("a", true), id_at(START_MS, 2)));
    let trim = Command::Trim { conversation: group, before: SeqId(3), ordinal: Ordinal(1), time: TimeMs(START_MS) };
    assert_eq!(log.one(trim), Outcome::Done);
    let told = log.apply(&[count_reactions_command(group, id_at(START_MS, 3))]);
    assert_eq!((&told.outcomes[..], told.records.len()), (&[Outcome::Done][..], 0));
}

#[test]
fn messages_cannot_be_edited_during_their_senders_erasure() {
    let (mut log, group) = log_with_group_and_message(&[10, 11]);
    let before = edit(group, 10, 2, id_at(START_MS, 2));
    log.stored(before.clone());
    log.one(Command::Erase { user: UserId(10) });
    assert_eq!(log.one(edit(group, 10, 2, id_at(START_MS, 3))), refused(Refusal::Retry));
    assert!(log.stored(before).duplicate, "a retry is answered as it was");
}

/// Returns the text and count of each reaction that at least one user currently has on the message.
fn reaction_counts(log: &mut Log, group: ConversationId) -> Vec<(String, u32)> {
    log.seal_after(1);
    sealed_message_changes(log, group).counts().map(|reaction| (reaction.text.clone(), reaction.count)).collect()
}

#[test]
fn different_spellings_of_a_reaction_count_as_one_from_format_level_3() {
    let (plain, emoji) = ("\u{2764}", "\u{2764}\u{fe0f}");
    let (mut log, group) = log_with_group_and_message(&[10, 11, 12]);
    for (n, (user, text)) in [(10, plain), (10, emoji), (11, emoji)].into_iter().enumerate() {
        log.stored(react(group, user, 2, (text, true), id_at(START_MS, 10 + n as u64)));
    }
    assert_eq!(reaction_counts(&mut log, group), [(plain.to_owned(), 1), (emoji.to_owned(), 2)]);

    for level in [skein_state::Level::SECOND, skein_state::Level::THIRD] {
        assert_eq!(log.one(Command::Level(level)), Outcome::Done);
    }
    assert_eq!(log.one(react(group, 11, 2, (plain, true), id_at(START_MS, 20))), Outcome::Done);
    log.stored(react(group, 10, 2, (emoji, false), id_at(START_MS, 21)));
    for (n, text) in [(22, plain), (23, "ok"), (24, "OK")] {
        log.stored(react(group, 12, 2, (text, true), id_at(START_MS, n)));
    }
    log.stored(react(group, 11, 2, ("\u{ff4f}\u{ff4b}", true), id_at(START_MS, 25)));
    let expected = [("ok", 2), (emoji, 2), ("OK", 1)].map(|(text, count)| (text.to_owned(), count));
    assert_eq!(reaction_counts(&mut log, group), expected);
    assert_eq!(log.replayed().digest(), log.state.digest());
}
