//! Per-user conversation settings, which no other user can observe.

use logstore::id::{ConversationId, Ordinal, SeqId, TimeMs, UserId};
use skein_state::state::MemberRow;
use skein_state::{Command, CursorMove, Kept, Marks, NewMarks, Outcome, Personal, PersonalChange, Refusal};

use super::log::{Cluster, Log, START_MS, change, id_at, refused, send};

/// Creates a group of users 10 and 11, with three messages from user 10 starting at record 2. Also returns a closure
/// that builds commands to change user 11's settings for the group.
fn log_with_three_messages() -> (Log, impl Fn(PersonalChange) -> Command) {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    for n in 1..4 {
        log.stored(send(group, 10, id_at(START_MS, n), "a"));
    }
    (log, move |what| Command::Personal(Personal { conversation: group, user: UserId(11), what }))
}

fn member_row(log: &Log, user: u64) -> MemberRow {
    log.state.member(ConversationId::group(1), UserId(user)).unwrap().clone()
}

const PIN_CONVERSATION: PersonalChange = PersonalChange::Mark(NewMarks {
    pinned: Some(true),
    muted_until: None,
    archived: None,
    unread: None,
    hidden: None,
});

#[test]
fn settings_change_individually_and_are_reported_once_to_their_user() {
    let (mut log, of_11) = log_with_three_messages();
    let other = member_row(&log, 10);
    let applied = log.apply(&[of_11(PIN_CONVERSATION), of_11(PIN_CONVERSATION)]);
    assert_eq!(applied.outcomes, [Outcome::Done, Outcome::Done]);
    assert!(applied.records.is_empty());
    let marks = Marks { pinned: true, ..Marks::default() };
    let told: Vec<_> = applied.cursors.iter().map(|cursor| (cursor.user, cursor.kept.clone())).collect();
    assert_eq!(told, [(UserId(11), Some(Kept { marks, visible_from: SeqId(1), ..Kept::default() }))]);
    let muted = NewMarks { muted_until: Some(TimeMs(9)), ..NewMarks::default() };
    log.one(of_11(PersonalChange::Mark(muted)));
    assert_eq!(member_row(&log, 11).marks(), Marks { muted_until: TimeMs(9), ..marks });
    let plain = NewMarks { pinned: Some(false), muted_until: Some(TimeMs(0)), ..NewMarks::default() };
    log.one(of_11(PersonalChange::Mark(plain)));
    assert_eq!(member_row(&log, 11).personal, None, "what says nothing takes no room");
    assert_eq!(member_row(&log, 10), other);
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn an_unread_mark_lasts_until_something_is_read() {
    let (mut log, of_11) = log_with_three_messages();
    let unread = NewMarks { unread: Some(true), ..NewMarks::default() };
    log.one(of_11(PersonalChange::Mark(unread)));
    let conversation = ConversationId::group(1);
    let step =
        CursorMove { conversation, user: UserId(11), delivered: SeqId(0), read: SeqId(3), read_ordinal: Ordinal(2) };
    let told = log.apply(&[Command::MoveCursors(vec![step])]).cursors;
    assert_eq!(told.iter().map(|cursor| cursor.kept.is_some()).collect::<Vec<_>>(), [false, true]);
    assert!(!member_row(&log, 11).marks().unread);
}

#[test]
fn a_conversation_is_hidden_until_its_next_message() {
    let (mut log, of_11) = log_with_three_messages();
    let group = ConversationId::group(1);
    let hide = |hidden| PersonalChange::Mark(NewMarks { hidden: Some(hidden), ..NewMarks::default() });
    let is_hidden = |log: &Log| member_row(log, 11).marks().hide(log.state.conversation(group).unwrap().last_ordinal);
    assert!(!is_hidden(&log));
    assert_eq!(log.apply(&[of_11(hide(true)), of_11(hide(true))]).cursors.len(), 1);
    assert!(is_hidden(&log));
    log.one(change(group, 10, &[12], &[], id_at(START_MS, 8)));
    assert!(is_hidden(&log), "somebody came, and said nothing");
    log.stored(send(group, 10, id_at(START_MS, 9), "hello"));
    assert!(!is_hidden(&log));
    log.apply(&[of_11(hide(true)), of_11(hide(false))]);
    assert!(!is_hidden(&log));
    assert_eq!(member_row(&log, 11).personal, None);
}

#[test]
fn clearing_a_conversation_hides_old_records_but_not_new_ones() {
    let (mut log, of_11) = log_with_three_messages();
    let clear = |upto, ordinal| PersonalChange::Clear { upto: SeqId(upto), ordinal: Ordinal(ordinal) };
    log.one(of_11(PersonalChange::Hide(SeqId(2))));
    assert_eq!(log.one(of_11(clear(3, 2))), Outcome::Done);
    let cleared = member_row(&log, 11);
    assert_eq!((cleared.visible_from, cleared.join_ordinal, cleared.read), (SeqId(4), Ordinal(2), SeqId(0)));
    assert!(!cleared.sees(SeqId(3)) && cleared.sees(SeqId(4)) && cleared.hidden().is_empty());
    log.one(of_11(clear(2, 1)));
    assert_eq!(member_row(&log, 11), cleared, "nothing comes back");
    assert_eq!(log.one(of_11(clear(5, 4))), refused(Refusal::CursorAhead));
    log.one(of_11(clear(4, 0)));
    assert_eq!(member_row(&log, 11).join_ordinal, Ordinal(3), "at the head the ordinal is known");
    assert_eq!(member_row(&log, 10).visible_from, SeqId(1));
}

#[test]
fn hiding_requires_an_existing_record_and_is_idempotent() {
    let (mut log, of_11) = log_with_three_messages();
    for seq in [4, 2, 4] {
        assert_eq!(log.one(of_11(PersonalChange::Hide(SeqId(seq)))), Outcome::Done);
    }
    assert_eq!(member_row(&log, 11).hidden(), [SeqId(2), SeqId(4)]);
    assert_eq!(log.one(of_11(PersonalChange::Hide(SeqId(5)))), refused(Refusal::NoSuchRecord));
    let Command::Personal(change) = of_11(PIN_CONVERSATION) else { unreachable!() };
    let stranger = Command::Personal(Personal { user: UserId(12), ..change });
    assert_eq!(log.one(stranger), refused(Refusal::NoSuchConversation));
}

fn draft(log: &Log, conversation: ConversationId, user: UserId) -> Option<String> {
    let member = log.state.member(conversation, user).unwrap();
    log.state.conversation(conversation).unwrap().draft(user, member).map(|text| text.to_string())
}

#[test]
fn a_draft_is_private_and_ends_with_the_users_next_message() {
    let mut cluster = Cluster::new(1);
    let (ada, bob) = (cluster.account("ada"), cluster.account("bob"));
    cluster.home(ada).one(Command::OpenDirect { initiator: ada, peer: bob });
    cluster.settle();
    let log = cluster.home(ada);
    let group = log.group(1, &[ada.0, bob.0]);
    for conversation in [ConversationId::direct(ada, bob), group] {
        let begin = |text: &str| {
            let what = PersonalChange::Draft(text.into());
            Command::Personal(Personal { conversation, user: ada, what })
        };
        let applied = log.apply(&[begin("I wan"), begin("I want"), begin("I want")]);
        assert!(applied.records.is_empty());
        let told = applied.cursors.iter().map(|one| (one.user, one.kept.clone().unwrap().draft.unwrap().to_string()));
        assert_eq!(told.collect::<Vec<_>>(), ["I wan", "I want"].map(|text| (ada, text.to_string())));
        log.stored(send(conversation, bob.0, id_at(START_MS, 1), "hello"));
        assert_eq!((draft(log, conversation, ada), draft(log, conversation, bob)), (Some("I want".into()), None));
        log.stored(send(conversation, ada.0, id_at(START_MS, 2), "I want"));
        assert_eq!(draft(log, conversation, ada), None);
        log.apply(&[begin("again"), begin("")]);
        assert_eq!(draft(log, conversation, ada), None);
        assert_eq!(log.state.conversation(conversation).unwrap().upkeep, None, "what says nothing takes no room");
        assert_eq!(log.state.member(conversation, ada).unwrap().personal, None);
    }
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn leaving_a_group_removes_the_draft() {
    let (mut log, of_11) = log_with_three_messages();
    log.one(of_11(PersonalChange::Draft("on my w".into())));
    log.one(change(ConversationId::group(1), 10, &[], &[11], id_at(START_MS, 9)));
    assert!(!member_row(&log, 11).is_active());
    assert_eq!(member_row(&log, 11).personal, None);
}
