//! The application-defined data of groups and members, and pins in a 1:1.

use logstore::id::{ConversationId, LogIndex, Ordinal, SeqId, TimeMs, UserId};
use skein_state::state::engine::row::Row;
use skein_state::state::{GroupSettings, Key, redacted_rows, text_hash};
use skein_state::{Command, ContactChange, GroupEdited, GroupSet, Level, Outcome, People, Recall, Refusal};

use super::log::{Cluster, Log, START_MS, edit, id_at, refused, send, users};

const NEEDS_UPGRADE: Outcome = Outcome::Refused(Refusal::NeedsUpgrade);

fn raise_level(log: &mut Log, level: Level) {
    for step in log.state.level().steps_to(level) {
        assert_eq!(log.one(Command::Level(step)), Outcome::Done);
    }
}

/// Applies an edit, with a new request id each time.
fn try_edit(log: &mut Log, conversation: ConversationId, actor: u64, what: GroupEdited) -> Outcome {
    let request = id_at(START_MS, 1 << 30 | log.entries.len() as u64);
    log.one(edit(conversation, actor, what, request))
}

fn edit_ok(log: &mut Log, conversation: ConversationId, actor: u64, what: GroupEdited) {
    let outcome = try_edit(log, conversation, actor, what.clone());
    assert!(matches!(outcome, Outcome::Sent(_)), "{what:?}: {outcome:?}");
}

fn create_with(extra: &str) -> Command {
    let (group, creator, request) = (ConversationId::group(1), UserId(10), id_at(START_MS, 1));
    let (name, members) = ("tea".into(), users(&[11, 12]));
    Command::GroupCreateWithExtra { group, creator, request, name, members, extra: extra.into() }
}

fn group_extra(text: &str) -> GroupEdited {
    GroupEdited::Set(GroupSet { extra: Some(text.into()), ..GroupSet::default() })
}

fn member_extra(user: u64, text: &str) -> GroupEdited {
    GroupEdited::MemberExtra { user: UserId(user), extra: text.into() }
}

fn pin(seq: u64, is_pinned: bool) -> GroupEdited {
    GroupEdited::Pinned { seq: SeqId(seq), is_pinned }
}

fn settings(log: &Log, conversation: ConversationId) -> GroupSettings {
    log.state.conversation(conversation).unwrap().settings.as_deref().cloned().unwrap_or_default()
}

/// The row after an erasure of `user`, who is known to have written `texts`.
fn redacted(key: &Key, row: Row, user: u64, texts: &[&str]) -> Row {
    let hashes: Vec<u64> = texts.iter().map(|text| text_hash(text)).collect();
    redacted_rows(UserId(user), key, &hashes, LogIndex(99), |_| Some(row.clone())).remove(0).1
}

#[test]
fn a_groups_extra_is_set_at_creation_and_by_admins_and_is_erased_with_its_author() {
    let (mut log, group) = (Log::new(), ConversationId::group(1));
    raise_level(&mut log, Level::SEVENTH);
    assert_eq!(log.one(create_with("first")), NEEDS_UPGRADE);
    assert_eq!(try_edit(&mut log, group, 10, group_extra("first")), NEEDS_UPGRADE);
    raise_level(&mut log, Level::EIGHTH);
    let created = log.one(create_with("first"));
    assert_eq!(log.one(create_with("first")), created);
    assert_eq!(log.one(create_with("other")), refused(Refusal::IdempotencyConflict));
    assert_eq!(settings(&log, group).extra.text(), "first");

    assert_eq!(try_edit(&mut log, group, 11, group_extra("second")), refused(Refusal::NotAllowed));
    edit_ok(&mut log, group, 10, GroupEdited::Roles { admin: true, users: users(&[11]) });
    assert_eq!(try_edit(&mut log, group, 11, group_extra("first")), Outcome::Done);
    edit_ok(&mut log, group, 11, group_extra("second"));
    let (key, row) = (Key::Conversation(group), log.state.conversation(group).unwrap());
    for (erased, is_kept) in [(10, true), (11, false)] {
        let Row::Conversation(left) = redacted(&key, Row::Conversation(row.clone()), erased, &[]) else { panic!() };
        assert_eq!(left.settings.is_some(), is_kept);
    }
    edit_ok(&mut log, group, 10, group_extra(""));
    assert_eq!(log.state.conversation(group).unwrap().settings, None);
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn a_members_extra_is_set_by_the_member_and_by_higher_roles() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12]);
    raise_level(&mut log, Level::SEVENTH);
    assert_eq!(try_edit(&mut log, group, 12, member_extra(12, "own")), NEEDS_UPGRADE);
    raise_level(&mut log, Level::EIGHTH);
    edit_ok(&mut log, group, 10, GroupEdited::Roles { admin: true, users: users(&[11]) });
    edit_ok(&mut log, group, 12, member_extra(12, "own"));
    assert_eq!(try_edit(&mut log, group, 12, member_extra(12, "own")), Outcome::Done);
    assert_eq!(try_edit(&mut log, group, 12, member_extra(11, "x")), refused(Refusal::NotAllowed));
    assert_eq!(try_edit(&mut log, group, 11, member_extra(10, "x")), refused(Refusal::NotAllowed));
    assert_eq!(try_edit(&mut log, group, 10, member_extra(13, "x")), refused(Refusal::NotMember));
    edit_ok(&mut log, group, 0, member_extra(10, "by the backend"));
    edit_ok(&mut log, group, 11, member_extra(12, "given"));

    let (key, row) = (Key::Member(group, UserId(12)), log.state.member(group, UserId(12)).unwrap());
    for (erased, text, expected) in [(12, "own", ""), (11, "given", ""), (10, "earlier", "given")] {
        let Row::Member(left) = redacted(&key, Row::Member(row.clone()), erased, &[text]) else { panic!() };
        assert_eq!(left.extra(), expected);
    }
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn both_users_of_a_direct_conversation_pin_by_the_rules_of_a_group_unless_blocked() {
    let mut cluster = Cluster::new(1);
    let (a, b) = (cluster.account("ada"), cluster.account("bob"));
    cluster.home(a).one(Command::OpenDirect { initiator: a, peer: b });
    cluster.settle();
    let (direct, log) = (ConversationId::direct(a, b), cluster.home(a));
    let most = GroupSettings::PINS_MAX as u64;
    for n in 0..=most {
        log.stored(send(direct, a.0, id_at(START_MS, n), "a"));
    }
    raise_level(log, Level::SEVENTH);
    assert_eq!(try_edit(log, direct, a.0, pin(1, true)), NEEDS_UPGRADE);
    raise_level(log, Level::EIGHTH);
    (1..=most).for_each(|seq| edit_ok(log, direct, [a.0, b.0][seq as usize % 2], pin(seq, true)));
    assert_eq!(log.state.conversation(direct).unwrap().last_ordinal, Ordinal(most + 1), "a pin is no message");
    assert_eq!(try_edit(log, direct, a.0, pin(1, true)), Outcome::Done);
    assert_eq!(try_edit(log, direct, a.0, pin(most + 1, true)), refused(Refusal::LimitReached));
    assert_eq!(try_edit(log, direct, 5, pin(1, false)), refused(Refusal::NotMember));

    edit_ok(log, direct, a.0, pin(3, false));
    let (conversation, request, seq, ordinal) = (direct, id_at(START_MS, 99), SeqId(2), Ordinal(2));
    let recall =
        Recall { conversation, actor: a, request, checked_upto: 0, seq, ordinal, sender: a, by_operator: false };
    log.stored(Command::Recall(recall));
    assert_eq!(try_edit(log, direct, b.0, pin(2, true)), refused(Refusal::NoSuchRecord));
    let trim = Command::Trim { conversation, before: SeqId(2), ordinal: Ordinal(1), time: TimeMs(START_MS) };
    assert_eq!(log.one(trim), Outcome::Done);
    let pinned: Vec<u64> = settings(log, direct).pins.iter().map(|pin| pin.seq.0).collect();
    assert_eq!(pinned, Vec::from_iter(4..=most));

    log.one(Command::People(Box::new(People::SetContact { user: a, peer: b, change: ContactChange::Block(true) })));
    cluster.settle();
    let log = cluster.home(a);
    for what in [pin(3, true), pin(4, false)] {
        assert_eq!(try_edit(log, direct, b.0, what), refused(Refusal::NotAllowed));
    }
    edit_ok(log, direct, a.0, pin(3, true));
    assert_eq!(log.replayed().digest(), log.state.digest());
}
