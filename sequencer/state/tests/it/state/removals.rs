//! Recall, trims, erasure and retention: their effects, refusals and retries.

use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId, LogIndex, Ordinal, SeqId, TimeMs, UserId};
use skein_state::state::{Erasure, RecallBody, Recalled, ShardState, Upkeep};
use skein_state::{Command, GroupEdited, Outcome, Recall, Refusal, Retention, Send};

use super::log::{Log, START_MS, change, edit, id_at, refused, send, send_of};

/// Creates a group of users 10 and 11. Record 1 is its membership record.
fn log_with_group() -> (Log, ConversationId) {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    (log, group)
}

fn recall(group: ConversationId, sender: u64, seq: u64, ordinal: u64, request: ClientMsgId) -> Recall {
    Recall {
        conversation: group,
        actor: UserId(sender),
        request,
        checked_upto: 0,
        seq: SeqId(seq),
        ordinal: Ordinal(ordinal),
        sender: UserId(sender),
        by_operator: false,
    }
}

fn trim_command(conversation: ConversationId, before: u64, ordinal: u64, time: u64) -> Command {
    Command::Trim { conversation, before: SeqId(before), ordinal: Ordinal(ordinal), time: TimeMs(time) }
}

/// Applies a `Seal` command, and rebuilds the state from the rows that the command would write to a segment file.
fn rebuild_from_sealed_rows(log: &mut Log) -> ShardState {
    log.state.keep_frozen();
    let mut rows = std::collections::BTreeMap::new();
    log.seal_after(1);
    let generation = log.state.generation() - 1;
    rows.extend(log.state.frozen(generation).unwrap().delta().filter_map(|(key, value)| Some((key, value?))));
    ShardState::from_rows(log.state.shard(), rows).unwrap()
}

#[test]
fn a_recall_record_names_its_target_and_does_not_count_as_unread() {
    let (mut log, group) = log_with_group();
    log.stored(send(group, 10, id_at(START_MS, 1), "a"));
    let applied = log.apply(&[Command::Recall(recall(group, 10, 2, 1, id_at(START_MS, 2)))]);
    let record = &applied.records[0];
    assert_eq!((record.head.seq, record.head.ordinal, record.head.kind), (SeqId(3), Ordinal(1), RecordKind::RECALL));
    let body = RecallBody::decode(record.made_body.as_ref().unwrap()).unwrap();
    assert_eq!(body, RecallBody { seq: SeqId(2), ordinal: Ordinal(1), sender: UserId(10), by_operator: false });
    let upkeep = log.state.conversation(group).unwrap().upkeep.clone().unwrap();
    let recalled_at = LogIndex(log.entries.len() as u64);
    assert_eq!(upkeep.recalled, [Recalled { seq: SeqId(2), ordinal: Ordinal(1), sender: UserId(10), recalled_at }]);
    assert!(upkeep.has_removed(SeqId(2)) && !upkeep.has_removed(SeqId(3)));
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn a_retried_recall_returns_the_original_record_and_a_second_recall_writes_nothing() {
    let (mut log, group) = log_with_group();
    log.stored(send(group, 10, id_at(START_MS, 1), "a"));
    log.stored(send(group, 10, id_at(START_MS, 2), "b"));
    let first = recall(group, 10, 2, 1, id_at(START_MS, 3));
    let stored = log.stored(Command::Recall(first.clone()));
    let again = log.stored(Command::Recall(first.clone()));
    assert_eq!((again.seq, again.duplicate), (stored.seq, true));
    let other = Recall { seq: SeqId(3), ordinal: Ordinal(2), ..first.clone() };
    assert_eq!(log.one(Command::Recall(other)), refused(Refusal::IdempotencyConflict));
    let anew = Recall { request: id_at(START_MS, 4), ..first };
    assert_eq!(log.one(Command::Recall(anew)), Outcome::Done);
    assert_eq!(log.state.conversation(group).unwrap().last_seq, stored.seq);
}

#[test]
fn a_retry_of_a_recalled_message_gets_its_seq_id() {
    let (mut log, group) = log_with_group();
    let message = send(group, 10, id_at(START_MS, 1), "a");
    let stored = log.stored(message.clone());
    log.stored(Command::Recall(recall(group, 10, 2, 1, id_at(START_MS, 2))));
    log.one(Command::Erase { user: UserId(10) });
    let again = log.stored(message);
    assert_eq!((again.seq, again.duplicate), (stored.seq, true));
    assert_eq!(log.one(send(group, 10, id_at(START_MS, 1), "b")), refused(Refusal::IdempotencyConflict));
}

#[test]
fn only_the_sender_can_recall_and_only_an_existing_message() {
    let (mut log, group) = log_with_group();
    log.stored(send(group, 10, id_at(START_MS, 1), "a"));
    let right = recall(group, 10, 2, 1, id_at(START_MS, 2));
    let elsewhere = ConversationId::group(9);
    let refusals = [
        (Recall { actor: UserId(11), ..right.clone() }, Refusal::NotAllowed),
        (Recall { seq: SeqId(3), ..right.clone() }, Refusal::NoSuchRecord),
        (Recall { seq: SeqId(0), ..right.clone() }, Refusal::NoSuchRecord),
        (Recall { ordinal: Ordinal(2), ..right.clone() }, Refusal::NoSuchRecord),
        (Recall { ordinal: Ordinal(0), ..right.clone() }, Refusal::NoSuchRecord),
        (Recall { conversation: elsewhere, ..right.clone() }, Refusal::NoSuchConversation),
        (Recall { actor: UserId(12), sender: UserId(12), ..right.clone() }, Refusal::NotMember),
        (Recall { actor: UserId(0), sender: UserId(0), by_operator: true, ..right.clone() }, Refusal::NotAllowed),
    ];
    let before = log.state.conversation(group).cloned();
    for (wrong, refusal) in refusals {
        assert_eq!(log.one(Command::Recall(wrong.clone())), refused(refusal), "{wrong:?}");
    }
    assert_eq!(log.state.conversation(group).cloned(), before);
    let by_operator = Recall { actor: UserId(12), sender: UserId(12), by_operator: true, ..right };
    assert!(matches!(log.one(Command::Recall(by_operator)), Outcome::Sent(_)), "of one who has left");
}

#[test]
fn owner_and_admins_of_a_group_recall_any_message_in_their_own_name() {
    let (mut log, group) = log_with_group();
    for n in 1..=3 {
        log.stored(send(group, 11, id_at(START_MS, n), "a"));
    }
    let by = |actor, n: u64| {
        let recall = recall(group, 11, n + 1, n, id_at(START_MS, 100 * actor + n));
        Command::Recall(Recall { actor: UserId(actor), ..recall })
    };
    let applied = log.apply(&[by(10, 1)]);
    assert_eq!(applied.records[0].head.sender, UserId(10));
    let body = RecallBody::decode(applied.records[0].made_body.as_ref().unwrap()).unwrap();
    assert_eq!((body.sender, body.by_operator), (UserId(11), false));
    log.one(change(group, 10, &[12], &[], id_at(START_MS, 4)));
    assert_eq!(log.one(by(12, 2)), refused(Refusal::NotAllowed));
    log.one(edit(group, 10, GroupEdited::Roles { admin: true, users: vec![UserId(12)] }, id_at(START_MS, 5)));
    assert!(matches!(log.one(by(12, 2)), Outcome::Sent(_)));
    log.one(change(group, 10, &[], &[12], id_at(START_MS, 6)));
    assert_eq!(log.one(by(12, 3)), refused(Refusal::NotMember));
}

#[test]
fn recalls_of_one_conversation_are_bounded_until_it_is_trimmed() {
    let (mut log, group) = log_with_group();
    let most = Upkeep::RECALLED_MAX as u64;
    for n in 1..=most + 1 {
        log.stored(send(group, 10, id_at(START_MS, n), "a"));
    }
    let recall = |n: u64| Command::Recall(recall(group, 10, n + 1, n, id_at(START_MS, 1 << 20 | n)));
    for n in 1..=most {
        log.stored(recall(n));
    }
    assert_eq!(log.one(recall(most + 1)), refused(Refusal::LimitReached));
    assert_eq!(log.one(trim_command(group, 3, 1, START_MS)), Outcome::Done);
    log.stored(recall(most + 1));
}

#[test]
fn the_per_member_recall_quota_leaves_room_for_other_members_and_admins() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12, 13, 14]);
    let share = Upkeep::RECALLED_OF_ONE_MAX as u64;
    // Each member sends one more message than their recall quota.
    let senders: Vec<u64> = (11..=14).flat_map(|sender| (0..=share).map(move |_| sender)).collect();
    for (n, sender) in (1..).zip(&senders) {
        log.stored(send(group, *sender, id_at(START_MS, n), "a"));
    }
    let first_of = |sender: u64| (sender - 11) * (share + 1) + 1;
    let own = |n: u64| recall(group, senders[n as usize - 1], n + 1, n, id_at(START_MS, 1 << 20 | n));
    for sender in 11..=13 {
        let first = first_of(sender);
        for n in first..first + share {
            log.stored(Command::Recall(own(n)));
        }
        assert_eq!(
            log.one(Command::Recall(own(first + share))),
            refused(Refusal::LimitReached),
            "beyond the member's share"
        );
    }
    let last = first_of(14);
    assert_eq!(log.one(Command::Recall(own(last))), refused(Refusal::LimitReached), "what is left is not for members");
    log.stored(Command::Recall(Recall { actor: UserId(10), ..own(last) }));
    log.stored(Command::Recall(Recall { by_operator: true, ..own(last + 1) }));
}

#[test]
fn a_trim_advances_the_trim_point_and_never_moves_it_back() {
    let (mut log, group) = log_with_group();
    for n in 1..=5 {
        log.stored(send(group, 10, id_at(START_MS, n), "a"));
    }
    log.stored(Command::Recall(recall(group, 10, 3, 2, id_at(START_MS, 9))));
    assert_eq!(log.one(trim_command(group, 4, 2, START_MS)), Outcome::Done);
    let floor = log.state.conversation(group).unwrap().floor();
    assert_eq!((floor.before, floor.ordinal, floor.time), (SeqId(4), Ordinal(2), TimeMs(START_MS)));
    assert_eq!(log.state.conversation(group).unwrap().upkeep.as_ref().unwrap().recalled, []);
    assert_eq!(log.one(trim_command(group, 3, 1, START_MS)), Outcome::Done);
    assert_eq!(log.state.conversation(group).unwrap().floor(), floor);
    assert_eq!(log.one(trim_command(group, 9, 2, START_MS)), refused(Refusal::NoSuchRecord), "beyond the head");
    assert_eq!(log.one(trim_command(group, 5, 9, START_MS)), refused(Refusal::NoSuchRecord), "an ordinal there is not");
    assert_eq!(log.one(trim_command(group, 8, 5, u64::MAX)), Outcome::Done, "all of it");
    assert_eq!(log.state.conversation(group).unwrap().floor().time, TimeMs(START_MS), "not beyond the log's time");
    assert_eq!((log.state.trimmed().today(TimeMs(START_MS)), log.state.trimmed().ever), (5, 5));
    assert_eq!(log.state.trimmed().today(TimeMs(START_MS + 48 * 3600 * 1000)), 0);
    let next = log.stored(send(group, 10, id_at(START_MS, 20), "goes on"));
    assert_eq!(next.seq, SeqId(8));
}

/// Moves everything accepted so far out of the dedup window.
fn expire_dedup_window(log: &mut Log) {
    for _ in 0..3 {
        log.seal_after(121_000);
    }
    log.now += 121_000;
    log.one(Command::Probe);
}

#[test]
fn a_retry_of_a_possibly_trimmed_message_is_permanently_refused_as_expired() {
    let (mut log, group) = log_with_group();
    let message = send_of(group, 10, id_at(START_MS, 1), "a");
    log.stored(Command::Send(message.clone()));
    log.now += 1_000;
    log.stored(send(group, 10, id_at(log.now, 2), "b"));
    assert_eq!(log.one(trim_command(group, 3, 1, START_MS)), Outcome::Done);
    let again = log.stored(Command::Send(message.clone()));
    assert!(again.duplicate, "within the window it is known");
    expire_dedup_window(&mut log);
    let looked_up = Send { checked_upto: log.state.checked_upto(), ..message };
    assert_eq!(log.one(Command::Send(looked_up.clone())), refused(Refusal::Expired));
    let at = |ms: u64| Command::Send(Send { client_msg_id: id_at(ms, 77), ..looked_up.clone() });
    assert_eq!(log.one(at(START_MS + 30_000)), refused(Refusal::Expired), "a clock that was 30 s ahead");
    assert!(matches!(log.one(at(START_MS + 30_001)), Outcome::Sent(_)), "cannot have been accepted by then");
    let old = recall(group, 10, 3, 2, id_at(START_MS, 5));
    let old = Recall { checked_upto: log.state.checked_upto(), ..old };
    assert_eq!(log.one(Command::Recall(old)), refused(Refusal::Expired));
}

#[test]
fn new_messages_are_accepted_right_after_a_full_trim() {
    let (mut log, group) = log_with_group();
    log.stored(send(group, 10, id_at(START_MS, 1), "a"));
    assert_eq!(log.one(trim_command(group, 3, 1, START_MS)), Outcome::Done);
    log.stored(send(group, 10, id_at(START_MS, 2), "b"));
}

#[test]
fn an_erasure_is_listed_until_it_is_done() {
    let (mut log, group) = log_with_group();
    log.stored(send(group, 10, id_at(START_MS, 1), "a"));
    assert_eq!(log.one(Command::Erase { user: UserId(10) }), Outcome::Done);
    let upto = LogIndex(log.entries.len() as u64);
    assert_eq!(log.state.erasures().list(), [Erasure { user: UserId(10), upto, asked: TimeMs(START_MS) }]);
    let has_removed = |log: &Log, user, index| log.state.erasures().has_removed(UserId(user), LogIndex(index));
    assert!(has_removed(&log, 10, upto.0) && !has_removed(&log, 10, upto.0 + 1) && !has_removed(&log, 11, 1));
    assert_eq!(log.one(Command::Erase { user: UserId(10) }), Outcome::Done, "extended");
    assert_eq!(log.one(Command::Erased { user: UserId(10), upto }), Outcome::Done, "the first one is not all of it");
    assert_eq!(log.state.erasures().list().len(), 1);
    assert_eq!(log.one(Command::Erased { user: UserId(10), upto: upto.next() }), Outcome::Done);
    assert_eq!(log.state.erasures().list(), []);
    assert_eq!(log.one(Command::Erase { user: UserId(0) }), refused(Refusal::NoSuchUser));
}

#[test]
fn concurrent_erasures_are_bounded() {
    let (mut log, _) = log_with_group();
    let most = skein_state::state::Erasures::MAX as u64;
    (1..=most).for_each(|user| assert_eq!(log.one(Command::Erase { user: UserId(user) }), Outcome::Done));
    assert_eq!(log.one(Command::Erase { user: UserId(most + 1) }), refused(Refusal::LimitReached));
    assert_eq!(log.one(Command::Erase { user: UserId(1) }), Outcome::Done, "one that is listed is extended");
}

#[test]
fn retention_can_be_set_and_cleared() {
    let (mut log, group) = log_with_group();
    let retention = Some(Retention { age_ms: 5, records: 0 });
    assert_eq!(log.one(Command::Retain { conversation: group, retention }), Outcome::Done);
    assert_eq!(log.state.conversation(group).unwrap().upkeep.as_ref().unwrap().retention, retention);
    assert_eq!(log.one(Command::Retain { conversation: group, retention: None }), Outcome::Done);
    assert_eq!(log.state.conversation(group).unwrap().upkeep, None);
    let nowhere = ConversationId::group(5);
    assert_eq!(log.one(Command::Retain { conversation: nowhere, retention }), refused(Refusal::NoSuchConversation));
}

#[test]
fn removals_are_recorded_in_sealed_rows() {
    let (mut log, group) = log_with_group();
    for n in 1..=5 {
        log.stored(send(group, 10, id_at(START_MS, n), "a"));
    }
    log.stored(Command::Recall(recall(group, 10, 6, 5, id_at(START_MS, 9))));
    log.one(trim_command(group, 3, 1, START_MS));
    log.one(Command::Retain { conversation: group, retention: Some(Retention { age_ms: 1, records: 2 }) });
    log.one(Command::Erase { user: UserId(11) });
    let mut state = rebuild_from_sealed_rows(&mut log);
    assert_eq!(state.conversation(group), log.state.conversation(group));
    assert_eq!(state.erasures(), log.state.erasures());
    assert_eq!(state.trimmed(), log.state.trimmed());
    let parts = state.window_parts();
    assert!(!parts.is_empty());
    state.skip(LogIndex(log.entries.len() as u64 + 1));
}
