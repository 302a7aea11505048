//! Tests of group membership: adding and removing members, the intervals in which a user was a member, and membership
//! records.

use logstore::RecordKind;
use logstore::id::{ConversationId, Ordinal, SeqId, UserId};
use skein_state::state::{Interval, MEMBERS_MAX, MemberRow, MembershipBody, Role};
use skein_state::{Command, CursorMove, GroupChange, GroupEdited, GroupSet, Outcome, Refusal};

use super::log::{Log, START_MS, change, create, edit, id_at, refused, send, users};

fn membership_outcome(seq: u64, added: &[u64], removed: &[u64]) -> Outcome {
    Outcome::Group { seq: SeqId(seq), added: users(added), removed: users(removed) }
}

fn roles(log: &Log, group: ConversationId) -> Vec<(u64, Role)> {
    log.state.members(group).filter(|(_, row)| row.is_active()).map(|(user, row)| (user.0, row.role)).collect()
}

#[test]
fn a_group_begins_with_a_membership_record_of_all_its_members() {
    let mut log = Log::new();
    let applied = log.apply(&[create(1, 30, &[20, 10, 20], 5)]);
    assert_eq!(applied.outcomes, [membership_outcome(1, &[10, 20, 30], &[])]);
    let record = &applied.records[0];
    assert_eq!(
        (record.head.kind, record.head.seq, record.head.ordinal),
        (RecordKind::MEMBERSHIP, SeqId(1), Ordinal(0))
    );
    let body = MembershipBody::decode(record.made_body.as_ref().unwrap()).unwrap();
    let expected = MembershipBody { actor: UserId(30), joined: users(&[10, 20, 30]), ..MembershipBody::default() };
    assert_eq!(body, expected);
    let group = ConversationId::group(1);
    assert_eq!(roles(&log, group), [(10, Role::Member), (20, Role::Member), (30, Role::Owner)]);
    assert_eq!(log.state.conversation(group).unwrap().group.as_ref().unwrap().member_count, 3);
    assert_eq!(log.state.conversations_of(UserId(20)).map(|(id, _)| id).collect::<Vec<_>>(), [group]);
}

#[test]
fn a_retried_group_creation_gets_the_same_result_and_a_conflicting_one_is_refused() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    log.one(change(group, 10, &[12], &[11], id_at(START_MS, 50)));
    assert_eq!(log.one(create(1, 10, &[11], 1)), membership_outcome(1, &[10, 11], &[]));
    assert_eq!(
        log.one(create(1, 10, &[11, 10, 11], 1)),
        membership_outcome(1, &[10, 11], &[]),
        "it asks for the same members"
    );
    assert_eq!(log.one(create(1, 10, &[11, 12], 1)), refused(Refusal::IdempotencyConflict));
    let Command::GroupCreate { group: id, creator, request, members, .. } = create(1, 10, &[11], 1) else { panic!() };
    let renamed = Command::GroupCreate { group: id, creator, request, members, name: "another".into() };
    assert_eq!(log.one(renamed), refused(Refusal::IdempotencyConflict));
    assert_eq!(log.one(create(1, 10, &[11], 2)), refused(Refusal::NotAllowed));
    assert_eq!(log.one(create(1, 11, &[10], 1)), refused(Refusal::NotAllowed));
    assert_eq!(log.one(create(2, 10, &[0], 3)), refused(Refusal::NoSuchUser));
    assert_eq!(log.state.conversation(ConversationId::group(2)), None);
}

#[test]
fn membership_intervals_determine_the_visible_records() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    log.stored(send(group, 10, id_at(START_MS, 1), "before"));
    assert_eq!(log.one(change(group, 10, &[11], &[], id_at(START_MS, 50))), membership_outcome(3, &[11], &[]));
    log.stored(send(group, 10, id_at(START_MS, 2), "seen"));
    assert_eq!(log.one(change(group, 10, &[], &[11], id_at(START_MS, 51))), membership_outcome(5, &[], &[11]));
    log.stored(send(group, 10, id_at(START_MS, 3), "unseen"));
    assert_eq!(log.one(change(group, 10, &[11], &[], id_at(START_MS, 52))), membership_outcome(7, &[11], &[]));
    let row = log.state.member(group, UserId(11)).unwrap();
    let intervals = [Interval { join: SeqId(3), end: Some(SeqId(6)) }, Interval { join: SeqId(7), end: None }];
    assert_eq!(&row.intervals[..], intervals);
    assert_eq!((row.visible_from, row.join_ordinal), (SeqId(3), Ordinal(3)));
    let seen: Vec<u64> = (1..=8).filter(|seq| row.sees(SeqId(*seq))).collect();
    assert_eq!(seen, [3, 4, 5, 7, 8], "the leave record is the last thing a leaver receives");
    assert_eq!(row.changed_at, log.state.applied());
}

#[test]
fn a_change_records_only_the_members_who_actually_changed() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12]);
    let both = change(group, 10, &[13, 11, 13], &[12, 99], id_at(START_MS, 50));
    assert_eq!(log.one(both), membership_outcome(2, &[13], &[12]));
    let nobody = log.apply(&[change(group, 10, &[13], &[12], id_at(START_MS, 51))]);
    assert_eq!(nobody.outcomes, [membership_outcome(0, &[], &[])]);
    assert!(nobody.records.is_empty());
    assert_eq!(log.state.conversation(group).unwrap().last_seq, SeqId(2));
    assert_eq!(log.state.conversation(group).unwrap().group.as_ref().unwrap().member_count, 3);
}

#[test]
fn a_retried_membership_change_gets_the_same_result_and_changes_nothing() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 12]);
    let request = change(group, 10, &[11], &[12], id_at(START_MS, 50));
    assert_eq!(log.one(request.clone()), membership_outcome(2, &[11], &[12]));
    log.one(change(group, 10, &[], &[11], id_at(START_MS, 51)));
    assert_eq!(log.one(request), membership_outcome(2, &[11], &[12]));
    assert!(!log.state.member(group, UserId(11)).unwrap().is_active());
    let other = change(group, 10, &[14], &[], id_at(START_MS, 50));
    assert_eq!(log.one(other), refused(Refusal::IdempotencyConflict));
}

#[test]
fn owner_and_admins_can_change_members_and_any_member_can_leave() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12]);
    let mut n = 50;
    let mut ask = |actor, add: &[u64], remove: &[u64]| {
        n += 1;
        change(group, actor, add, remove, id_at(START_MS, n))
    };
    let cases = [
        (ask(11, &[13], &[]), refused(Refusal::NotAllowed)),
        (ask(11, &[], &[12]), refused(Refusal::NotAllowed)),
        (ask(99, &[13], &[]), refused(Refusal::NotMember)),
        (ask(10, &[13], &[13]), refused(Refusal::NotAllowed)),
        (ask(10, &[0], &[]), refused(Refusal::NoSuchUser)),
        (ask(11, &[], &[11]), membership_outcome(2, &[], &[11])),
        (ask(11, &[], &[11]), refused(Refusal::NotMember)),
        (ask(10, &[13], &[12]), membership_outcome(3, &[13], &[12])),
    ];
    for (command, outcome) in cases {
        assert_eq!(log.one(command.clone()), outcome, "{command:?}");
    }
    let nowhere = change(ConversationId::group(9), 10, &[1], &[], id_at(START_MS, 90));
    assert_eq!(log.one(nowhere), refused(Refusal::NoSuchConversation));
}

#[test]
fn an_owner_who_leaves_passes_the_group_to_the_longest_standing_member() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 20]);
    log.one(change(group, 10, &[11, 12], &[], id_at(START_MS, 50)));
    log.one(change(group, 20, &[], &[20], id_at(START_MS, 51)));
    log.one(change(group, 10, &[20], &[], id_at(START_MS, 52)));
    log.one(log.with_heir(change(group, 10, &[], &[10], id_at(START_MS, 53))));
    assert_eq!(roles(&log, group), [(11, Role::Owner), (12, Role::Member), (20, Role::Member)]);
    let owner = |log: &Log| log.state.conversation(group).unwrap().group.as_ref().unwrap().owner;
    assert_eq!(owner(&log), UserId(11));
    for (user, n) in [(11, 54), (12, 55), (20, 56)] {
        log.one(log.with_heir(change(group, user, &[], &[user], id_at(START_MS, n))));
    }
    assert_eq!(roles(&log, group), []);
    assert_eq!(log.one(send(group, 20, id_at(START_MS, 60), "x")), refused(Refusal::NotMember));
}

#[test]
fn an_owners_leave_record_names_the_new_owner() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12]);
    let mut said = |user: u64, n: u64| {
        let leave = log.with_heir(change(group, user, &[], &[user], id_at(START_MS, n)));
        let applied = log.apply(&[leave]);
        let body = MembershipBody::decode(applied.records[0].made_body.as_ref().unwrap()).unwrap();
        (body.left, body.owner)
    };
    assert_eq!(said(12, 50), (users(&[12]), UserId(0)), "the group is whose it was");
    assert_eq!(said(10, 51), (users(&[10]), UserId(11)));
    assert_eq!(said(11, 52), (users(&[11]), UserId(0)), "nobody is left to own it");
}

#[test]
fn a_new_owner_is_chosen_again_if_the_proposed_one_is_no_longer_a_member() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12]);
    let leave = log.with_heir(change(group, 10, &[], &[10], id_at(START_MS, 50)));
    assert_eq!(
        log.one(change(group, 10, &[], &[10], id_at(START_MS, 50))),
        refused(Refusal::Retry),
        "nobody was sought"
    );
    log.one(change(group, 11, &[], &[11], id_at(START_MS, 51)));
    assert_eq!(log.one(leave.clone()), refused(Refusal::Retry), "the heir has left meanwhile");
    assert_eq!(roles(&log, group), [(10, Role::Owner), (12, Role::Member)], "a refused command has changed nothing");
    let together = log.with_heir(change(group, 10, &[13], &[12, 10], id_at(START_MS, 52)));
    assert_eq!(log.one(together), membership_outcome(3, &[13], &[10, 12]));
    assert_eq!(roles(&log, group), [(13, Role::Owner)], "who comes inherits if nobody stays");
    let removed_heir = change(group, 13, &[14], &[13], id_at(START_MS, 53));
    let Command::GroupChange(mut removed_heir) = removed_heir else { panic!() };
    removed_heir.heir = UserId(13);
    assert_eq!(log.one(Command::GroupChange(removed_heir)), refused(Refusal::Retry), "the owner is no heir");
}

#[test]
fn a_member_who_leaves_and_rejoins_too_often_is_refused() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    for n in 0..MemberRow::INTERVALS_MAX as u64 {
        assert!(matches!(log.one(change(group, 10, &[11], &[], id_at(START_MS, 100 + n))), Outcome::Group { .. }));
        log.one(change(group, 10, &[], &[11], id_at(START_MS, 300 + n)));
    }
    assert_eq!(log.one(change(group, 10, &[11], &[], id_at(START_MS, 500))), refused(Refusal::LimitReached));
}

#[test]
fn a_group_holds_at_most_a_hundred_thousand_members_and_can_remove_them_all() {
    let mut log = Log::new();
    let group = log.group(1, &[1]);
    let all: Vec<u64> = (2..=MEMBERS_MAX as u64).collect();
    let count = |log: &Log| log.state.conversation(group).unwrap().group.as_ref().unwrap().member_count as usize;
    for (n, some) in all.chunks(1000).enumerate() {
        let added = log.one(change(group, 1, some, &[], id_at(START_MS, 100 + n as u64)));
        assert_eq!(added, membership_outcome(n as u64 + 2, some, &[]));
    }
    assert_eq!(count(&log), 100_000);
    let one_more = change(group, 1, &[MEMBERS_MAX as u64 + 1], &[], id_at(START_MS, 300));
    assert_eq!(log.one(one_more), refused(Refusal::LimitReached));
    log.one(edit(group, 1, GroupEdited::Dissolved, id_at(START_MS, 301)));
    for (n, some) in all.chunks(1000).enumerate() {
        log.one(change(group, 1, &[], some, id_at(START_MS, 400 + n as u64)));
    }
    assert_eq!(count(&log), 1);
}

#[test]
fn a_member_limit_in_the_command_is_checked_at_apply() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let within = |most: u32, user: u64| {
        let Command::GroupChange(change) = change(group, 10, &[user], &[], id_at(START_MS, user)) else { panic!() };
        Command::GroupChange(GroupChange { members_max: most, ..change })
    };
    let all_at_once = log.apply(&[within(3, 11), within(3, 12), within(3, 13), within(4, 14)]);
    let full = refused(Refusal::LimitReached);
    assert_eq!(
        all_at_once.outcomes,
        [membership_outcome(2, &[11], &[]), membership_outcome(3, &[12], &[]), full, membership_outcome(4, &[14], &[])]
    );
    assert!(matches!(log.one(change(group, 10, &[], &[11], id_at(START_MS, 50))), Outcome::Group { .. }));
    assert_eq!(log.one(within(2, 15)), refused(Refusal::LimitReached));
    log.one(edit(
        group,
        10,
        GroupEdited::Set(GroupSet { members_max: Some(3), ..GroupSet::default() }),
        id_at(START_MS, 51),
    ));
    assert_eq!(log.one(within(9, 16)), refused(Refusal::LimitReached), "the group's own limit holds as well");
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn receipt_cursors_only_advance_and_stay_within_visible_records() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    for n in 1..=4 {
        log.stored(send(group, 10, id_at(START_MS, n), "x"));
    }
    let step = |user, delivered, read, ordinal| CursorMove {
        conversation: group,
        user: UserId(user),
        delivered: SeqId(delivered),
        read: SeqId(read),
        read_ordinal: Ordinal(ordinal),
    };
    let applied = log.apply(&[Command::MoveCursors(vec![
        step(11, 4, 3, 2),
        step(11, 3, 0, 0),
        step(11, 6, 2, 1),
        step(99, 1, 1, 1),
        step(10, 0, 5, 0),
    ])]);
    let moved: Vec<_> = applied.cursors.iter().map(|c| (c.user.0, c.delivered.0, c.read.0, c.read_ordinal.0)).collect();
    assert_eq!(moved, [(11, 4, 3, 2), (10, 0, 5, 4)], "at the head the ordinal is known");
    log.one(change(group, 10, &[], &[11], id_at(START_MS, 50)));
    log.stored(send(group, 10, id_at(START_MS, 9), "x"));
    let left = log.apply(&[Command::MoveCursors(vec![step(11, 7, 7, 9), step(11, 6, 6, 9)])]);
    let moved: Vec<_> = left.cursors.iter().map(|c| (c.delivered.0, c.read.0, c.read_ordinal.0)).collect();
    assert_eq!(moved, [(6, 6, 5)], "one who left reads up to the leave record");
}
