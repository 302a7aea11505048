//! Tests of refusals that end-to-end tests cannot trigger, because they need thousands of rows, minutes of log time or
//! an import.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, Ordinal, SeqId, TimeMs, UserId};
use skein_state::state::{MEMBERS_MAX, PersonalRow, UNREAD_SIGNALS_FOR_FRIENDS_MAX};
use skein_state::{Command, Edit, GroupEdited, Outcome, People, Personal, PersonalChange, React, Recall, Refusal};

use super::imports::{all, begin, group, ids, members};
use super::log::{Cluster, Log, START_MS, change, edit, id_at, refused, send};

/// Every command other than a send that user 10 can issue with a request id.
fn commands_with_request_id(conversation: ConversationId, request: ClientMsgId, checked_upto: u64) -> [Command; 6] {
    let (actor, seq) = (UserId(10), SeqId(3));
    let ordinal = Ordinal(2);
    let recall = Recall { conversation, actor, request, checked_upto, seq, ordinal, sender: actor, by_operator: false };
    let (until, kind, content) = (TimeMs(0), RecordKind::TEXT, Bytes::from_static(b"b"));
    let new = Edit { conversation, actor, request, checked_upto, until, seq, kind, content };
    let react = React { conversation, actor, request, checked_upto, seq, text: "+1".into(), is_added: true };
    let mut added = change(conversation, 10, &[12], &[], request);
    if let Command::GroupChange(change) = &mut added {
        change.checked_upto = checked_upto;
    }
    let [announced, lasting] = [GroupEdited::Announced("news".into()), GroupEdited::Lifetime(5000)].map(|what| {
        let mut edit = edit(conversation, 10, what, request);
        if let Command::GroupEdit(edit) = &mut edit {
            edit.checked_upto = checked_upto;
        }
        edit
    });
    [Command::Recall(recall), Command::Edit(Box::new(new)), Command::React(Box::new(react)), added, announced, lasting]
}

#[test]
fn a_request_id_as_old_as_trimmed_records_is_refused_as_expired_by_every_command() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    for n in 1..=3 {
        log.stored(send(group, 10, id_at(START_MS, n), "a"));
    }
    let trim = Command::Trim { conversation: group, before: SeqId(3), ordinal: Ordinal(1), time: TimeMs(START_MS) };
    assert_eq!(log.one(trim), Outcome::Done);
    for _ in 0..3 {
        log.seal_after(121_000);
    }
    log.now += 121_000;
    log.one(Command::Probe);
    for command in commands_with_request_id(group, id_at(START_MS, 77), log.state.checked_upto()) {
        assert_eq!(log.one(command.clone()), refused(Refusal::Expired), "{command:?}");
    }
}

#[test]
fn no_client_command_changes_a_conversation_being_imported() {
    let mut log = Log::new();
    log.apply(&all(group())[..5]);
    let hide = Personal { conversation: group(), user: UserId(10), what: PersonalChange::Hide(SeqId(1)) };
    let confirm = Command::Confirm { group: group(), user: UserId(10), seq: SeqId(1) };
    for command in
        commands_with_request_id(group(), id_at(START_MS, 77), 0).into_iter().chain([Command::Personal(hide), confirm])
    {
        assert_eq!(log.one(command.clone()), refused(Refusal::Importing), "{command:?}");
    }
}

#[test]
fn the_number_of_hidden_records_is_bounded() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    let most = PersonalRow::HIDDEN_MAX as u64;
    let messages: Vec<Command> = (0..=most).map(|n| send(group, 10, id_at(START_MS, n), "a")).collect();
    log.apply(&messages);
    let hide = |seq| {
        let what = PersonalChange::Hide(SeqId(seq));
        Command::Personal(Personal { conversation: group, user: UserId(11), what })
    };
    let hidden: Vec<Command> = (1..=most).map(hide).collect();
    assert!(log.apply(&hidden).outcomes.iter().all(|outcome| *outcome == Outcome::Done));
    assert_eq!(log.one(hide(most + 1)), refused(Refusal::LimitReached));
}

#[test]
fn unread_signals_from_friends_are_also_bounded() {
    let mut cluster = Cluster::new(1);
    let ada = cluster.account("ada");
    let signal = |n| {
        let (request, name, content) = (id_at(START_MS, n), "call".into(), Bytes::new());
        Command::People(Box::new(People::Signal { to: ada, from: ada, request, name, content }))
    };
    let signals: Vec<Command> = (0..UNREAD_SIGNALS_FOR_FRIENDS_MAX).map(signal).collect();
    let log = cluster.home(ada);
    assert!(log.apply(&signals).outcomes.iter().all(|outcome| matches!(outcome, Outcome::Sent(_))));
    assert_eq!(log.one(signal(UNREAD_SIGNALS_FOR_FRIENDS_MAX)), refused(Refusal::LimitReached));
}

#[test]
fn an_imported_group_cannot_exceed_the_member_limit() {
    let mut log = Log::new();
    log.apply(&[ids(), begin(group())]);
    let many: Vec<u64> = (1..=MEMBERS_MAX as u64 + 1).collect();
    assert_eq!(log.one(members(group(), &many)), refused(Refusal::LimitReached));
    assert_eq!(log.one(members(group(), &many[1..])), Outcome::Done);
}
