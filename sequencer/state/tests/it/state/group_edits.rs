//! Group settings: who may change them, and how they restrict sending and joining.

use logstore::RecordKind;
use logstore::id::{ConversationId, Ordinal, SeqId, ShardId, TimeMs, UserId};
use skein_state::state::{Begun, GroupSettings, News, Role, Unfinished};
use skein_state::{Command, Effect, GroupChange, GroupEdited, GroupSet, Joining, LinkId, Outcome, Recall, Refusal};

use super::log::{Log, START_MS, change, edit, id_at, refused, send, users};

const FAR_FUTURE: TimeMs = TimeMs(START_MS + 1_000_000);

/// Edits a group, with a new request id each time.
fn try_edit(log: &mut Log, group: ConversationId, actor: u64, what: GroupEdited) -> Outcome {
    let request = id_at(START_MS, 1 << 30 | log.entries.len() as u64);
    log.one(edit(group, actor, what, request))
}

fn edit_ok(log: &mut Log, group: ConversationId, actor: u64, what: GroupEdited) {
    let outcome = try_edit(log, group, actor, what.clone());
    assert!(matches!(outcome, Outcome::Sent(_)), "{what:?}: {outcome:?}");
}

fn settings_edit(set: GroupSet) -> GroupEdited {
    GroupEdited::Set(set)
}

fn promote_admins_edit(ids: &[u64]) -> GroupEdited {
    GroupEdited::Roles { admin: true, users: users(ids) }
}

fn pin_edit(seq: u64, is_pinned: bool) -> GroupEdited {
    GroupEdited::Pinned { seq: SeqId(seq), is_pinned }
}

fn nickname_edit(user: u64, name: &str) -> GroupEdited {
    GroupEdited::Nicknamed { user: UserId(user), name: name.into() }
}

fn create_link_edit(link: u128, until: TimeMs, uses: u32) -> GroupEdited {
    GroupEdited::Linked { link: LinkId(link), until, uses }
}

fn join_policy_edit(joining: Joining) -> GroupEdited {
    settings_edit(GroupSet { joining: Some(joining), ..GroupSet::default() })
}

fn try_send(log: &mut Log, group: ConversationId, user: u64) -> Result<(), Refusal> {
    match log.one(send(group, user, id_at(log.now, 1 << 31 | log.entries.len() as u64), "?")) {
        Outcome::Refused(refusal) => Err(refusal),
        _ => Ok(()),
    }
}

#[test]
fn a_group_edit_record_describes_the_change_and_does_not_count_as_unread() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    let what =
        settings_edit(GroupSet { name: Some("tea".into()), description: Some("hot".into()), ..GroupSet::default() });
    let request = edit(group, 10, what.clone(), id_at(START_MS, 50));
    let applied = log.apply(std::slice::from_ref(&request));
    let record = &applied.records[0];
    assert_eq!((record.head.kind, record.head.sender), (RecordKind::GROUP_EDITED, UserId(10)));
    assert_eq!((record.head.seq, record.head.ordinal), (SeqId(2), Ordinal(0)));
    assert_eq!(GroupEdited::decode(record.made_body.as_ref().unwrap()), Some(what));
    let row = log.state.conversation(group).unwrap();
    assert_eq!(
        (row.group.as_ref().unwrap().name.as_str(), row.settings.as_ref().unwrap().description.as_str()),
        ("tea", "hot")
    );

    let Outcome::Sent(again) = log.one(request) else { panic!("it is the same request") };
    assert_eq!((again.seq, again.duplicate), (SeqId(2), true));
    let other = edit(group, 10, GroupEdited::Announced("no".into()), id_at(START_MS, 50));
    assert_eq!(log.one(other), refused(Refusal::IdempotencyConflict));
    assert_eq!(
        try_edit(&mut log, group, 10, settings_edit(GroupSet { name: Some("tea".into()), ..GroupSet::default() })),
        Outcome::Done
    );
    assert_eq!(log.state.conversation(group).unwrap().last_seq, SeqId(2), "what changes nothing makes no record");
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn every_edit_is_checked_against_the_actors_role() {
    use GroupEdited::{Announced, Asked, Declined, Dissolved, Invited, Muted, Transferred};
    let (until, all) = (FAR_FUTURE, UserId(0));
    // Ann is the owner, Ben an admin, Cam a member and Dee a non-member. Results are listed in that order.
    let [ok, no, none] = [None, Some(Refusal::NotAllowed), Some(Refusal::NotMember)];
    let cases = [
        (settings_edit(GroupSet { name: Some("new".into()), ..GroupSet::default() }), [ok, ok, no, none]),
        (Announced("news".into()), [ok, ok, no, none]),
        (Muted { user: all, until }, [ok, ok, no, none]),
        (Muted { user: UserId(12), until }, [ok, ok, no, none]),
        (Muted { user: UserId(11), until }, [no, no, no, none]),
        (pin_edit(1, true), [ok, ok, no, none]),
        (create_link_edit(7, FAR_FUTURE, 1), [ok, ok, no, none]),
        (GroupEdited::Unlinked(LinkId(7)), [ok, ok, no, none]),
        (nickname_edit(10, "Ann"), [ok, no, no, none]),
        (nickname_edit(12, "Cam"), [ok, ok, ok, none]),
        (Invited(users(&[20])), [ok, ok, no, none]),
        (Declined(users(&[21])), [ok, ok, no, none]),
        (promote_admins_edit(&[12]), [ok, no, no, none]),
        (promote_admins_edit(&[10]), [no, no, no, none]),
        (promote_admins_edit(&[20]), [none, no, no, none]),
        (GroupEdited::Roles { admin: false, users: users(&[11]) }, [ok, no, no, none]),
        (Transferred(UserId(12)), [ok, no, no, none]),
        (Dissolved, [ok, no, no, none]),
        (Asked, [ok, ok, ok, no]),
    ];
    for (what, told) in cases {
        for (actor, told) in [10, 11, 12, 13].into_iter().zip(told) {
            let mut log = Log::new();
            let group = log.group(1, &[10, 11, 12]);
            edit_ok(&mut log, group, 10, promote_admins_edit(&[11]));
            edit_ok(&mut log, group, 10, Invited(users(&[21])));
            let outcome = try_edit(&mut log, group, actor, what.clone());
            let refusal = if let Outcome::Refused(refusal) = outcome { Some(refusal) } else { None };
            assert_eq!(refusal, told, "{actor}: {what:?}");
        }
    }
}

#[test]
fn an_admin_removes_members_but_neither_admins_nor_the_owner() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12, 13]);
    edit_ok(&mut log, group, 10, promote_admins_edit(&[11, 12]));
    for removed in [10, 12] {
        assert_eq!(log.one(change(group, 11, &[], &[removed], id_at(START_MS, 50))), refused(Refusal::NotAllowed));
    }
    assert!(matches!(log.one(change(group, 11, &[], &[13], id_at(START_MS, 51))), Outcome::Group { .. }));
    assert!(matches!(log.one(change(group, 10, &[], &[12], id_at(START_MS, 52))), Outcome::Group { .. }));
    edit_ok(&mut log, group, 10, GroupEdited::Transferred(UserId(11)));
    let roles: Vec<_> = log.state.members(group).map(|(user, row)| (user.0, row.role, row.is_active())).collect();
    let gone = |user| (user, Role::Member, false);
    assert_eq!(roles, [(10, Role::Admin, true), (11, Role::Owner, true), gone(12), gone(13)]);
}

#[test]
fn a_muted_member_is_refused_until_the_mute_ends_and_owner_and_admins_can_write() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12, 13]);
    edit_ok(&mut log, group, 10, promote_admins_edit(&[11]));
    edit_ok(&mut log, group, 11, GroupEdited::Muted { user: UserId(12), until: TimeMs(START_MS + 1000) });
    assert_eq!(
        [10, 11, 12, 13].map(|user| try_send(&mut log, group, user)),
        [Ok(()), Ok(()), Err(Refusal::Muted), Ok(())]
    );
    edit_ok(&mut log, group, 11, GroupEdited::Muted { user: UserId(0), until: TimeMs(START_MS + 500) });
    assert_eq!([10, 11, 13].map(|user| try_send(&mut log, group, user)), [Ok(()), Ok(()), Err(Refusal::Muted)]);
    log.now = START_MS + 500;
    assert_eq!([12, 13].map(|user| try_send(&mut log, group, user)), [Err(Refusal::Muted), Ok(())]);
    log.now = START_MS + 1000;
    assert_eq!(try_send(&mut log, group, 12), Ok(()));

    edit_ok(&mut log, group, 10, GroupEdited::Muted { user: UserId(12), until: FAR_FUTURE });
    edit_ok(&mut log, group, 10, GroupEdited::Muted { user: UserId(12), until: TimeMs(0) });
    assert_eq!(try_send(&mut log, group, 12), Ok(()));
    edit_ok(&mut log, group, 10, settings_edit(GroupSet { admins_post: Some(true), ..GroupSet::default() }));
    assert_eq!([11, 12].map(|user| try_send(&mut log, group, user)), [Ok(()), Err(Refusal::AdminsPost)]);
}

#[test]
fn in_slow_mode_a_member_waits_between_messages_and_owner_and_admins_do_not() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12, 13]);
    let slow = |seconds| settings_edit(GroupSet { slow_seconds: Some(seconds), ..GroupSet::default() });
    edit_ok(&mut log, group, 10, promote_admins_edit(&[11]));
    assert_eq!([try_send(&mut log, group, 12), try_send(&mut log, group, 12)], [Ok(()), Ok(())]);
    edit_ok(&mut log, group, 11, slow(30));
    let too_soon = |wait_ms| Err(Refusal::TooSoon { wait_ms });
    let first = send(group, 12, id_at(START_MS, 70), "once");
    log.stored(first.clone());
    assert_eq!(
        [10, 10, 11, 11, 12].map(|user| try_send(&mut log, group, user)),
        [Ok(()), Ok(()), Ok(()), Ok(()), too_soon(30_000)]
    );
    let Outcome::Sent(again) = log.one(first) else { panic!("a retry is no other message") };
    assert!(again.duplicate);
    log.now = START_MS + 29_000;
    assert_eq!([12, 13].map(|user| try_send(&mut log, group, user)), [too_soon(1000), Ok(())]);
    // Leaving and rejoining the group does not reset the slow mode delay between a member's messages.
    log.one(change(group, 12, &[], &[12], id_at(log.now, 71)));
    log.one(change(group, 10, &[12], &[], id_at(log.now, 72)));
    assert_eq!(try_send(&mut log, group, 12), too_soon(1000));
    log.now = START_MS + 30_000;
    assert_eq!([try_send(&mut log, group, 12), try_send(&mut log, group, 12)], [Ok(()), too_soon(30_000)]);
    edit_ok(&mut log, group, 10, slow(0));
    assert_eq!([12, 12, 13].map(|user| try_send(&mut log, group, user)), [Ok(()); 3]);
    assert_eq!(
        try_edit(&mut log, group, 10, slow(GroupSettings::SLOW_SECONDS_MAX + 1)),
        refused(Refusal::LimitReached)
    );
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn a_nickname_survives_leaving_and_rejoining() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    let called = |log: &Log| log.state.member(group, UserId(11)).unwrap().nickname().to_owned();
    edit_ok(&mut log, group, 11, nickname_edit(11, "Bobby"));
    assert_eq!(try_edit(&mut log, group, 10, nickname_edit(11, "Bobby")), Outcome::Done, "the nickname is unchanged");
    log.one(change(group, 11, &[], &[11], id_at(START_MS, 50)));
    assert_eq!(try_edit(&mut log, group, 10, nickname_edit(11, "Bob")), refused(Refusal::NotMember));
    log.one(change(group, 10, &[11], &[], id_at(START_MS, 51)));
    assert_eq!(called(&log), "Bobby");
    edit_ok(&mut log, group, 10, nickname_edit(11, ""));
    assert_eq!(called(&log), "");
    assert_eq!(log.state.member(group, UserId(11)).unwrap().in_group, None, "nothing is kept of what says nothing");
    assert_eq!(log.replayed().digest(), log.state.digest());
}

/// Builds the command with which a user joins a group through an invite link.
fn join_by_link_command(group: ConversationId, user: u64, link: u128, request: u64) -> Command {
    let Command::GroupChange(joins) = change(group, user, &[user], &[], id_at(START_MS, request)) else { panic!() };
    Command::GroupChange(GroupChange { link: Some(LinkId(link)), ..joins })
}

fn was_admitted(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Group { added, .. } if added.len() == 1)
}

#[test]
fn a_link_admits_exactly_its_use_limit_under_concurrent_joins() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    edit_ok(&mut log, group, 10, create_link_edit(7, FAR_FUTURE, 2));
    let gone = refused(Refusal::NoSuchLink);
    assert_eq!(log.one(join_by_link_command(group, 20, 8, 50)), gone, "it is another one");
    let first = join_by_link_command(group, 20, 7, 51);
    let came = log
        .apply(&[
            first.clone(),
            first.clone(),
            join_by_link_command(group, 20, 7, 52),
            join_by_link_command(group, 21, 7, 53),
        ])
        .outcomes;
    assert!(was_admitted(&came[0]) && was_admitted(&came[1]) && was_admitted(&came[3]), "{came:?}");
    assert_eq!(came[2], Outcome::Group { seq: SeqId(0), added: vec![], removed: vec![] }, "already a member");
    assert_eq!(log.one(join_by_link_command(group, 22, 7, 54)), gone);
    assert!(was_admitted(&log.one(first)), "it is the same request");
    assert_eq!(log.state.conversation(group).unwrap().settings, None, "nothing is kept of a link that is used up");
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn an_invite_link_ends_on_expiry_on_revocation_or_with_its_group() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let gone = refused(Refusal::NoSuchLink);
    [7, 8, 9]
        .into_iter()
        .for_each(|link| edit_ok(&mut log, group, 10, create_link_edit(link, TimeMs(START_MS + 1000), 5)));
    edit_ok(&mut log, group, 10, GroupEdited::Unlinked(LinkId(8)));
    assert_eq!(log.one(join_by_link_command(group, 20, 8, 50)), gone);
    log.now = START_MS + 999;
    assert!(was_admitted(&log.one(join_by_link_command(group, 20, 7, 51))));
    log.now = START_MS + 1000;
    assert_eq!(log.one(join_by_link_command(group, 21, 7, 52)), gone);
    assert_eq!(
        try_edit(&mut log, group, 10, create_link_edit(11, TimeMs(START_MS + 1000), 5)),
        Outcome::Done,
        "it would be over"
    );
    edit_ok(&mut log, group, 10, create_link_edit(10, FAR_FUTURE, 5));
    assert_eq!(log.state.conversation(group).unwrap().settings.as_ref().unwrap().links.len(), 1, "the others are over");
    edit_ok(&mut log, group, 10, GroupEdited::Dissolved);
    assert_eq!(log.one(join_by_link_command(group, 21, 10, 53)), refused(Refusal::Dissolved));
}

#[test]
fn read_confirmations_apply_to_the_current_announcement_and_current_members() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12]);
    let confirm = |user, seq| Command::Confirm { group, user: UserId(user), seq: SeqId(seq) };
    let confirmed = |log: &Log| {
        let settings = log.state.conversation(group).unwrap().settings.as_ref().unwrap();
        (settings.announced.0, settings.confirmed)
    };
    assert_eq!(log.one(confirm(11, 0)), refused(Refusal::NoSuchRecord), "nothing is announced");
    edit_ok(&mut log, group, 10, GroupEdited::Announced("at eight".into()));
    assert_eq!(log.one(confirm(11, 1)), refused(Refusal::NoSuchRecord));
    assert_eq!(log.one(confirm(20, 2)), refused(Refusal::NotMember));
    [11, 12, 11].into_iter().for_each(|user| assert_eq!(log.one(confirm(user, 2)), Outcome::Done));
    assert_eq!(confirmed(&log), (2, 2));
    log.one(change(group, 12, &[], &[12], id_at(START_MS, 50)));
    assert_eq!(confirmed(&log), (2, 1));
    log.one(change(group, 10, &[12], &[], id_at(START_MS, 51)));
    assert_eq!(log.state.member(group, UserId(12)).unwrap().confirmed(), SeqId(0), "who comes back is asked again");
    edit_ok(&mut log, group, 10, GroupEdited::Announced("at nine".into()));
    assert_eq!(confirmed(&log), (5, 0));
    assert_eq!(log.one(confirm(11, 2)), refused(Refusal::NoSuchRecord), "something else is announced by now");
    assert_eq!(log.one(confirm(11, 5)), Outcome::Done);
    assert_eq!(confirmed(&log), (5, 1));
    edit_ok(&mut log, group, 10, GroupEdited::Announced(String::new()));
    assert_eq!(log.state.conversation(group).unwrap().settings, None);
    assert_eq!(log.replayed().digest(), log.state.digest());
}

fn pinned_seq_ids(log: &Log, group: ConversationId) -> Vec<u64> {
    let settings = log.state.conversation(group).unwrap().settings.as_ref();
    settings.map_or(Vec::new(), |settings| settings.pins.iter().map(|pin| pin.seq.0).collect())
}

#[test]
fn a_message_stays_pinned_until_it_is_unpinned_or_removed() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    for n in 1..=4 {
        log.stored(send(group, 11, id_at(START_MS, n), "a"));
    }
    [5, 2, 4, 3].into_iter().for_each(|seq| edit_ok(&mut log, group, 10, pin_edit(seq, true)));
    assert_eq!(pinned_seq_ids(&log, group), [2, 3, 4, 5]);
    assert_eq!(try_edit(&mut log, group, 10, pin_edit(3, true)), Outcome::Done, "it is pinned already");
    assert_eq!(try_edit(&mut log, group, 10, pin_edit(99, true)), refused(Refusal::NoSuchRecord));
    edit_ok(&mut log, group, 10, pin_edit(5, false));
    let (request, seq, ordinal, sender) = (id_at(START_MS, 60), SeqId(3), Ordinal(2), UserId(11));
    let (conversation, actor, by_operator) = (group, sender, false);
    let recall = Recall { conversation, actor, request, checked_upto: 0, seq, ordinal, sender, by_operator };
    log.stored(Command::Recall(recall));
    assert_eq!(pinned_seq_ids(&log, group), [2, 4]);
    assert_eq!(try_edit(&mut log, group, 10, pin_edit(3, true)), refused(Refusal::NoSuchRecord));
    let trim = Command::Trim { conversation: group, before: SeqId(3), ordinal: Ordinal(1), time: TimeMs(START_MS) };
    assert_eq!(log.one(trim), Outcome::Done);
    assert_eq!(pinned_seq_ids(&log, group), [4]);
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn members_can_pin_visible_messages_if_the_group_allows_it_and_they_may_write() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    let first = log.stored(send(group, 11, id_at(START_MS, 1), "a")).seq.0;
    edit_ok(&mut log, group, 10, settings_edit(GroupSet { members_pin: Some(true), ..GroupSet::default() }));
    log.one(change(group, 10, &[12], &[], id_at(START_MS, 2)));
    edit_ok(&mut log, group, 11, pin_edit(first, true));
    assert_eq!(
        try_edit(&mut log, group, 12, pin_edit(first - 1, true)),
        refused(Refusal::NoSuchRecord),
        "it is from before the user joined"
    );
    edit_ok(&mut log, group, 10, GroupEdited::Muted { user: UserId(11), until: FAR_FUTURE });
    assert_eq!(try_edit(&mut log, group, 11, pin_edit(first, false)), refused(Refusal::Muted));
    edit_ok(&mut log, group, 12, pin_edit(first, false));
    assert!(pinned_seq_ids(&log, group).is_empty());
}

#[test]
fn a_group_admits_by_its_policy_and_clears_pending_requests() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    let joins = |log: &mut Log, user: u64| {
        let request = id_at(START_MS, 1 << 20 | log.entries.len() as u64);
        match log.one(change(group, user, &[user], &[], request)) {
            Outcome::Refused(refusal) => Err(refusal),
            _ => Ok(()),
        }
    };
    assert_eq!(joins(&mut log, 20), Err(Refusal::NotMember));
    edit_ok(&mut log, group, 10, GroupEdited::Invited(users(&[20, 21])));
    assert_eq!(joins(&mut log, 20), Ok(()));
    edit_ok(&mut log, group, 21, GroupEdited::Declined(users(&[21])));
    assert_eq!(joins(&mut log, 21), Err(Refusal::NotMember));
    assert_eq!(log.state.conversation(group).unwrap().settings, None, "nothing is left to be said");

    edit_ok(&mut log, group, 10, join_policy_edit(Joining::Requested));
    edit_ok(&mut log, group, 22, GroupEdited::Asked);
    assert_eq!(joins(&mut log, 22), Err(Refusal::NotMember), "the request is still unanswered");
    assert!(matches!(log.one(change(group, 10, &[22], &[], id_at(START_MS, 60))), Outcome::Group { .. }));
    edit_ok(&mut log, group, 10, join_policy_edit(Joining::Open));
    assert_eq!(joins(&mut log, 23), Ok(()));
    let settings = log.state.conversation(group).unwrap().settings.clone().unwrap();
    assert!(settings.pending.is_empty());

    edit_ok(&mut log, group, 10, settings_edit(GroupSet { members_max: Some(5), ..GroupSet::default() }));
    assert_eq!(joins(&mut log, 24), Err(Refusal::LimitReached));
}

#[test]
fn a_join_requester_is_notified_only_if_someone_else_rejects_the_request() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    edit_ok(&mut log, group, 10, join_policy_edit(Joining::Requested));
    (20..24).for_each(|user| edit_ok(&mut log, group, user, GroupEdited::Asked));
    log.one(change(group, 10, &[20], &[], id_at(START_MS, 60)));
    edit_ok(&mut log, group, 10, GroupEdited::Invited(users(&[21])));
    log.one(change(group, 21, &[21], &[], id_at(START_MS, 61)));
    edit_ok(&mut log, group, 22, GroupEdited::Declined(users(&[22])));
    edit_ok(&mut log, group, 10, GroupEdited::Declined(users(&[23])));
    let was_admitted = |user: u64| log.state.member(group, UserId(user)).is_some_and(|row| row.is_active());
    assert_eq!([20, 21, 22, 23].map(was_admitted), [true, true, false, false]);
    let (.., effects) = log.state.outbox(ShardId(1), usize::MAX).unwrap();
    let refused = effects.iter().filter_map(|effect| match effect {
        Effect::OfGroup { news: News::NotLetIn, user, .. } => Some(*user),
        _ => None,
    });
    assert_eq!(refused.collect::<Vec<_>>(), users(&[23]));
}

#[test]
fn approvers_are_notified_of_a_request_and_the_requester_of_the_answer() {
    use News::{AskedToJoin, InvitationAccepted, InvitationDeclined, InvitedToGroup, LetIn};
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12]);
    edit_ok(&mut log, group, 10, promote_admins_edit(&[11]));
    edit_ok(&mut log, group, 11, GroupEdited::Invited(users(&[20, 21])));
    log.one(change(group, 20, &[20], &[], id_at(START_MS, 60)));
    edit_ok(&mut log, group, 21, GroupEdited::Declined(users(&[21])));
    edit_ok(&mut log, group, 10, join_policy_edit(Joining::Requested));
    let Command::GroupEdit(mut asked) = edit(group, 22, GroupEdited::Asked, id_at(START_MS, 61)) else { panic!() };
    // The command lists three users as admins, but one of them is an ordinary member and one is not in the group.
    asked.admins = users(&[11, 12, 99]);
    assert!(matches!(log.one(Command::GroupEdit(asked)), Outcome::Sent(_)));
    log.one(change(group, 11, &[22], &[], id_at(START_MS, 62)));
    let (.., effects) = log.state.outbox(ShardId(1), usize::MAX).unwrap();
    let told = effects.iter().filter_map(|effect| match effect {
        Effect::OfGroup { news, user, by, .. } => Some((*news, user.0, by.0)),
        _ => None,
    });
    let invited = [(InvitedToGroup, 20, 11), (InvitedToGroup, 21, 11)];
    let answered = [(InvitationAccepted, 11, 20), (InvitationDeclined, 11, 21)];
    let let_in = [(AskedToJoin, 11, 22), (AskedToJoin, 10, 22), (LetIn, 22, 11)];
    assert_eq!(told.collect::<Vec<_>>(), [&invited[..], &answered, &let_in].concat());
    assert_eq!(log.replayed().digest(), log.state.digest());
}

#[test]
fn new_members_see_earlier_history_if_the_group_allows_it() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11]);
    try_send(&mut log, group, 10).unwrap();
    log.one(change(group, 10, &[], &[11], id_at(START_MS, 50)));
    try_send(&mut log, group, 10).unwrap();
    edit_ok(&mut log, group, 10, settings_edit(GroupSet { shows_history: Some(true), ..GroupSet::default() }));
    log.one(change(group, 10, &[11, 12], &[], id_at(START_MS, 51)));
    for user in [11, 12] {
        let row = log.state.member(group, UserId(user)).unwrap();
        assert!((1..=6).all(|seq| row.sees(SeqId(seq))), "{user}: {row:?}");
        assert_eq!(
            (row.join_ordinal, row.intervals.last().unwrap().join),
            (Ordinal(2), SeqId(6)),
            "old ones are not unread"
        );
    }
    edit_ok(&mut log, group, 10, settings_edit(GroupSet { shows_history: Some(false), ..GroupSet::default() }));
    log.one(change(group, 10, &[13], &[], id_at(START_MS, 52)));
    assert!(!log.state.member(group, UserId(13)).unwrap().sees(SeqId(7)));
}

#[test]
fn a_dissolved_group_refuses_everything_except_members_leaving() {
    let mut log = Log::new();
    let group = log.group(1, &[10, 11, 12]);
    edit_ok(&mut log, group, 10, GroupEdited::Invited(users(&[20])));
    edit_ok(&mut log, group, 10, GroupEdited::Dissolved);
    let begun = log.state.applied();
    assert_eq!(try_edit(&mut log, group, 10, GroupEdited::Dissolved), Outcome::Done);
    assert_eq!(
        log.state.unfinished().list(),
        [Begun { of: group, at: begun }],
        "its members are still to be taken out"
    );
    assert_eq!(try_send(&mut log, group, 10), Err(Refusal::Dissolved));
    assert_eq!(try_edit(&mut log, group, 10, promote_admins_edit(&[11])), refused(Refusal::Dissolved));
    assert_eq!(try_edit(&mut log, group, 10, GroupEdited::Lifetime(5000)), refused(Refusal::Dissolved));
    assert_eq!(log.one(change(group, 10, &[20], &[], id_at(START_MS, 50))), refused(Refusal::Dissolved));
    log.one(change(group, 10, &[], &[11, 12], id_at(START_MS, 51)));
    log.one(change(group, 10, &[], &[10], id_at(START_MS, 52)));
    assert_eq!(log.state.unfinished().list(), []);
    let row = log.state.conversation(group).unwrap();
    assert_eq!(row.group.as_ref().unwrap().member_count, 0);
    assert!(log.state.members(group).all(|(_, row)| !row.is_active() && row.sees(SeqId(3))));
    assert_eq!(log.one(change(group, 20, &[20], &[], id_at(START_MS, 53))), refused(Refusal::NotMember));
}

#[test]
fn the_number_of_dissolved_groups_that_still_have_members_is_limited() {
    let mut log = Log::new();
    let groups: Vec<_> = (0..=Unfinished::MAX as u64).map(|n| log.group(n + 1, &[10])).collect();
    let (last, others) = groups.split_last().unwrap();
    for group in others {
        edit_ok(&mut log, *group, 10, GroupEdited::Dissolved);
    }
    assert_eq!(try_edit(&mut log, *last, 10, GroupEdited::Dissolved), refused(Refusal::LimitReached));
    assert_eq!(try_send(&mut log, *last, 10), Ok(()), "it goes on as if nobody had asked");
    log.one(change(others[0], 10, &[], &[10], id_at(START_MS, 50)));
    edit_ok(&mut log, *last, 10, GroupEdited::Dissolved);
}

#[test]
fn the_lists_stored_in_a_group_have_size_limits() {
    let mut log = Log::new();
    let group = log.group(1, &[10]);
    let many: Vec<u64> = (100..100 + GroupSettings::PENDING_MAX as u64).collect();
    edit_ok(&mut log, group, 10, GroupEdited::Invited(users(&many)));
    assert_eq!(try_edit(&mut log, group, 10, GroupEdited::Invited(users(&[20]))), refused(Refusal::LimitReached));
    for part in many.chunks(100) {
        log.one(change(group, 10, part, &[], id_at(START_MS, 1 << 21 | part[0])));
    }
    for (n, user) in many.iter().enumerate() {
        let outcome = try_edit(&mut log, group, 10, GroupEdited::Muted { user: UserId(*user), until: FAR_FUTURE });
        let is_full = n >= GroupSettings::SILENCED_MAX;
        assert_eq!(outcome == refused(Refusal::LimitReached), is_full, "{n}");
    }
    for n in 0..=GroupSettings::PINS_MAX as u64 {
        let seq = log.stored(send(group, 10, id_at(START_MS, n), "a")).seq.0;
        let is_full = n >= GroupSettings::PINS_MAX as u64;
        assert_eq!(
            try_edit(&mut log, group, 10, pin_edit(seq, true)) == refused(Refusal::LimitReached),
            is_full,
            "{n}"
        );
    }
    for n in 0..=GroupSettings::LINKS_MAX {
        let is_full = n >= GroupSettings::LINKS_MAX;
        assert_eq!(
            try_edit(&mut log, group, 10, create_link_edit(n as u128, FAR_FUTURE, 1)) == refused(Refusal::LimitReached),
            is_full,
            "{n}"
        );
    }
    let too_many = settings_edit(GroupSet { members_max: Some(100_001), ..GroupSet::default() });
    assert_eq!(try_edit(&mut log, group, 10, too_many), refused(Refusal::LimitReached));
    let nobody = edit(ConversationId::group(9), 10, GroupEdited::Asked, id_at(START_MS, 50));
    assert_eq!(log.one(nobody), refused(Refusal::NoSuchConversation));
    assert!(matches!(edit(group, 10, GroupEdited::Asked, id_at(START_MS, 1)), Command::GroupEdit(_)));
}
