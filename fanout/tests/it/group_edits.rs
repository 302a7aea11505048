//! A group's settings, joining and dissolution, through the services.

use fanout::service::{Groups, Unanswered};
use fanout::{Code, Limits, RequestError};
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::{Role, StateView};
use sequencer::{GroupEdited, GroupSet, Joining};
use skein_test_support::TIMEOUT;

use crate::world::{World, count_waits, id_now};

fn set_join_policy(joining: Joining) -> GroupEdited {
    GroupEdited::Set(GroupSet { joining: Some(joining), ..GroupSet::default() })
}

async fn edit_group(
    groups: &Groups,
    actor: UserId,
    group: ConversationId,
    what: GroupEdited,
) -> Result<SeqId, RequestError> {
    groups.edit(actor, group, what, id_now()).await
}

fn error_code<T: std::fmt::Debug>(result: Result<T, RequestError>) -> Code {
    result.unwrap_err().code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_request_waits_for_an_admin_and_an_invitation_does_not() {
    let world = World::new().await;
    let [ann, ben, cam, dee] = world.users(["ann", "ben", "cam", "dee"]).await;
    let groups = &world.services.groups;
    let group = world.group(ann, &[]).await;
    assert_eq!(error_code(groups.join(ben, group, id_now()).await), Code::NoSuchConversation);
    assert_eq!(error_code(groups.info(ben, group).await), Code::NoSuchConversation);
    edit_group(groups, ann, group, GroupEdited::Invited(vec![ben])).await.unwrap();
    assert_eq!(groups.info(ben, group).await.unwrap().role, None, "who is invited may look");
    assert_eq!(error_code(groups.answer(cam, group, true, id_now()).await), Code::NoSuchConversation);
    assert_eq!(groups.answer(ben, group, true, id_now()).await.unwrap(), (SeqId(3), true));
    assert_eq!(groups.answer(ben, group, true, id_now()).await.unwrap(), (SeqId(0), true));

    edit_group(groups, ann, group, set_join_policy(Joining::Requested)).await.unwrap();
    let request = id_now();
    assert_eq!(groups.join(cam, group, request).await.unwrap(), (SeqId(5), false));
    assert_eq!(groups.join(cam, group, request).await.unwrap(), (SeqId(5), false), "it is the same request");
    assert_eq!(error_code(groups.answer(cam, group, true, id_now()).await), Code::NotPending);
    let pending = groups.info(ann, group).await.unwrap().settings.pending;
    assert_eq!(pending.iter().map(|pending| pending.user).collect::<Vec<_>>(), [cam]);
    assert!(groups.info(ben, group).await.unwrap().settings.pending.is_empty(), "who asks is for admins to know");
    assert_eq!(error_code(groups.approve(ben, group, vec![cam], true, id_now()).await), Code::NotAllowed);
    assert_eq!(error_code(groups.approve(ann, group, vec![dee], true, id_now()).await), Code::NotPending);
    assert_eq!(groups.approve(ann, group, vec![cam], true, id_now()).await.unwrap(), (SeqId(6), vec![cam]));
    groups.join(dee, group, id_now()).await.unwrap();
    assert_eq!(groups.approve(ann, group, vec![dee], false, id_now()).await.unwrap(), (SeqId(8), vec![]));

    edit_group(groups, ann, group, set_join_policy(Joining::Open)).await.unwrap();
    assert_eq!(groups.join(dee, group, id_now()).await.unwrap(), (SeqId(10), true));
    edit_group(groups, ann, group, GroupEdited::Roles { admin: true, users: vec![dee] }).await.unwrap();
    let admins = groups.members(ben, group, Some(Role::Admin), None, 0).await.unwrap();
    assert_eq!((admins.members, admins.member_count), (vec![(dee, Role::Admin, SeqId(10))], 4));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_on_two_devices_at_once_succeeds_on_both() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (groups, group) = (&world.services.groups, world.group(ann, &[]).await);
    let open = GroupSet { joining: Some(Joining::Open), ..GroupSet::default() };
    edit_group(groups, ann, group, GroupEdited::Set(open)).await.unwrap();
    let (phone, desk) = tokio::join!(groups.join(ben, group, id_now()), groups.join(ben, group, id_now()));
    let mut answers = [phone.unwrap(), desk.unwrap()];
    answers.sort();
    assert_eq!(answers, [(SeqId(0), true), (SeqId(3), true)]);
}

/// Counts the invitations and the join requests that wait for a user's answer.
async fn unanswered_counts(groups: &Groups, user: UserId) -> (u32, u32) {
    let Unanswered { invitations, requests } = groups.unanswered(user).await.unwrap();
    (invitations, requests)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invitation_is_counted_even_after_many_pages_of_later_system_records() {
    let world = World::with_limits(Limits { history_records: 2, ..Limits::default() }).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (groups, group) = (&world.services.groups, world.group(ann, &[]).await);
    edit_group(groups, ann, group, GroupEdited::Invited(vec![ben])).await.unwrap();
    world.wait_for_signals(ben, 1).await;
    for n in 0..5 {
        world.services.relations.set_remark(ben, ann, n.to_string()).await.unwrap();
    }
    world.wait_for_signals(ben, 6).await;
    assert_eq!(unanswered_counts(groups, ben).await, (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requester_who_deleted_their_account_is_not_admitted() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (groups, group) = (&world.services.groups, world.group(ann, &[]).await);
    edit_group(groups, ann, group, set_join_policy(Joining::Requested)).await.unwrap();
    groups.join(ben, group, id_now()).await.unwrap();
    world.services.delete_account(ben, false).await.unwrap();
    assert_eq!(error_code(groups.approve(ann, group, vec![ben], true, id_now()).await), Code::NotPending);
    groups.approve(ann, group, vec![ben], false, id_now()).await.unwrap();
    assert_eq!(unanswered_counts(groups, ann).await, (0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invitation_stays_pending_until_answered_even_if_its_notification_was_read() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let groups = &world.services.groups;
    assert_eq!(unanswered_counts(groups, ben).await, (0, 0), "who was told nothing has no signals");
    let invited = [world.group(ann, &[]).await, world.group(ann, &[]).await];
    for group in invited {
        edit_group(groups, ann, group, GroupEdited::Invited(vec![ben])).await.unwrap();
    }
    world.wait_for_signals(ben, 2).await;
    assert_eq!(unanswered_counts(groups, ben).await, (2, 0));
    assert_eq!(world.services.receipts.read(ben, &[(ConversationId::system(ben), SeqId(2))]).await, []);
    world.services.receipts.flush().await;
    assert_eq!(unanswered_counts(groups, ben).await, (2, 0));
    groups.answer(ben, invited[0], true, id_now()).await.unwrap();
    assert_eq!(unanswered_counts(groups, ben).await, (1, 0));
    groups.answer(ben, invited[1], false, id_now()).await.unwrap();
    assert_eq!(unanswered_counts(groups, ben).await, (0, 0));
    edit_group(groups, ann, invited[1], GroupEdited::Invited(vec![ben])).await.unwrap();
    assert_eq!(unanswered_counts(groups, ben).await, (1, 0), "repeated invitations count once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_request_counts_as_pending_for_the_owner_and_admins() {
    let world = World::new().await;
    let [ann, ben, cam, dee] = world.users(["ann", "ben", "cam", "dee"]).await;
    let groups = &world.services.groups;
    let group = world.group(ann, &[ben]).await;
    edit_group(groups, ann, group, set_join_policy(Joining::Requested)).await.unwrap();
    edit_group(groups, ann, group, GroupEdited::Roles { admin: true, users: vec![ben] }).await.unwrap();
    for user in [cam, dee] {
        groups.join(user, group, id_now()).await.unwrap();
    }
    for user in [ann, ben] {
        world.wait_for_signals(user, 2).await;
        assert_eq!(unanswered_counts(groups, user).await, (0, 2));
    }
    assert_eq!(unanswered_counts(groups, cam).await, (0, 0), "this user cannot answer it");
    groups.approve(ben, group, vec![cam], true, id_now()).await.unwrap();
    assert_eq!(unanswered_counts(groups, ann).await, (0, 1), "another one has answered");
    edit_group(groups, ann, group, GroupEdited::Roles { admin: false, users: vec![ben] }).await.unwrap();
    assert_eq!((unanswered_counts(groups, ann).await, unanswered_counts(groups, ben).await), ((0, 1), (0, 0)));
    groups.answer(dee, group, false, id_now()).await.unwrap();
    assert_eq!(unanswered_counts(groups, ann).await, (0, 0), "the request was withdrawn");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_muted_member_is_refused_and_newcomers_read_history_if_allowed() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let groups = &world.services.groups;
    let group = world.group(ann, &[ben]).await;
    world.say(ben, group, "before").await;
    edit_group(groups, ann, group, GroupEdited::Muted { user: ben, until: TimeMs(u64::MAX) }).await.unwrap();
    let connection = world.connection();
    let refused = world.send(ben, connection, vec![(group, "?")]).await.remove(0);
    assert_eq!(refused.unwrap_err().code, Code::Muted);
    edit_group(groups, ann, group, GroupEdited::Set(GroupSet { shows_history: Some(true), ..GroupSet::default() }))
        .await
        .unwrap();
    groups.add(ann, group, vec![cam], id_now()).await.unwrap();
    let query = fanout::service::HistoryQuery {
        conversation: group,
        from: SeqId(0),
        to: SeqId(0),
        limit: 0,
        newest_first: false,
    };
    let page = world.services.messages.history(cam, query).await.unwrap();
    assert_eq!(page.records.iter().map(|record| record.head.seq.0).collect::<Vec<_>>(), [1, 2, 3, 4, 5]);
    let rows = world.services.conversations.list(cam, 0, &[], false).await.unwrap();
    assert_eq!((rows.items[0].unread, rows.items[0].visible_from), (0, SeqId(1)));
}

/// A group's pinned messages, as a user sees them.
async fn pinned_seq_ids(groups: &Groups, user: UserId, group: ConversationId) -> Vec<SeqId> {
    groups.info(user, group).await.unwrap().settings.pins.iter().map(|pin| pin.seq).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pins_are_shown_to_readers_of_the_message_and_removed_with_it() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (groups, messages) = (&world.services.groups, &world.services.messages);
    let group = world.group(ann, &[ben]).await;
    let first = world.say(ben, group, "first").await;
    assert_eq!(
        error_code(messages.pin(ann, (group, SeqId(1)), id_now(), true).await),
        Code::NotAllowed,
        "it is no message"
    );
    messages.pin(ann, (group, first), id_now(), true).await.unwrap();
    groups.add(ann, group, vec![cam], id_now()).await.unwrap();
    let second = world.say(ben, group, "second").await;
    assert_eq!(error_code(messages.pin(ben, (group, second), id_now(), true).await), Code::NotAllowed);
    edit_group(groups, ann, group, GroupEdited::Set(GroupSet { members_pin: Some(true), ..GroupSet::default() }))
        .await
        .unwrap();
    let request = id_now();
    let told = messages.pin(ben, (group, second), request, true).await.unwrap();
    assert_eq!(
        (pinned_seq_ids(groups, ann, group).await, pinned_seq_ids(groups, cam, group).await),
        (vec![first, second], vec![second])
    );
    world.services.removals.recall(ben, group, second, id_now()).await.unwrap();
    assert_eq!(
        (pinned_seq_ids(groups, ann, group).await, pinned_seq_ids(groups, cam, group).await),
        (vec![first], vec![])
    );
    assert_eq!(messages.pin(ben, (group, second), request, true).await.unwrap(), told, "it is the same request");
    messages.pin(cam, (group, first), id_now(), false).await.unwrap();
    assert!(pinned_seq_ids(groups, ann, group).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invite_link_lets_a_user_join_a_group_that_is_hidden_from_others() {
    let world = World::new().await;
    let [ann, ben, cam, dee] = world.users(["ann", "ben", "cam", "dee"]).await;
    let groups = &world.services.groups;
    let group = world.group(ann, &[]).await;
    let terms = (TimeMs(u64::MAX), 2);
    let made = groups.make_link(ann, group, terms, id_now()).await.unwrap();
    assert_eq!(groups.join_by_link(ben, &made.text, id_now()).await.unwrap(), (group, SeqId(3)));
    assert_eq!(groups.join_by_link(ben, &made.text, id_now()).await.unwrap(), (group, SeqId(0)), "already a member");
    assert_eq!(error_code(groups.make_link(ben, group, terms, id_now()).await), Code::NotAllowed);
    let links = async |user| groups.info(user, group).await.unwrap().settings.links;
    assert_eq!(links(ann).await.iter().map(|link| (link.id, link.uses)).collect::<Vec<_>>(), [(made.id, 1)]);
    assert!(links(ben).await.is_empty(), "links are for admins to know");
    groups.join_by_link(cam, &made.text, id_now()).await.unwrap();
    assert_eq!(error_code(groups.join_by_link(dee, &made.text, id_now()).await), Code::NoSuchLink);

    let other = groups.make_link(ann, group, terms, id_now()).await.unwrap();
    edit_group(groups, ann, group, GroupEdited::Unlinked(other.id)).await.unwrap();
    assert_eq!(error_code(groups.join_by_link(dee, &other.text, id_now()).await), Code::NoSuchLink);
    assert_eq!(
        error_code(groups.make_link(ann, group, (TimeMs(1), 2), id_now()).await),
        Code::BadField,
        "it would be over"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admins_see_which_members_have_read_an_announcement() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let groups = &world.services.groups;
    let group = world.group(ann, &[ben, cam]).await;
    let seq = edit_group(groups, ann, group, GroupEdited::Announced("we meet at eight".into())).await.unwrap();
    groups.confirm(ben, group, seq).await.unwrap();
    groups.confirm(ben, group, seq).await.unwrap();
    assert_eq!(error_code(groups.confirm(cam, group, SeqId(1)).await), Code::BadRange);
    let told = groups.info(ben, group).await.unwrap();
    assert_eq!((told.settings.announced, told.settings.confirmed, told.has_confirmed), (seq, 1, true));
    assert!(!groups.info(cam, group).await.unwrap().has_confirmed);

    let have = groups.confirmed(ann, group, false, UserId(0), 0).await.unwrap();
    assert_eq!(
        (have.seq, have.member_count, have.confirmed, have.users, have.next_after),
        (seq, 3, 1, vec![ben], None)
    );
    let first = groups.confirmed(ann, group, true, UserId(0), 1).await.unwrap();
    let rest = groups.confirmed(ann, group, true, first.next_after.unwrap(), 1).await.unwrap();
    let mut others = [ann, cam];
    others.sort_unstable();
    assert_eq!(([first.users, rest.users].concat(), rest.next_after), (others.to_vec(), None));
    assert_eq!(error_code(groups.confirmed(ben, group, false, UserId(0), 0).await), Code::NotAllowed);
}

/// Creates `count` accounts.
async fn create_users(world: &World, count: usize) -> Vec<UserId> {
    let names: Vec<_> = (0..count).map(|n| (format!("user{n}"), String::new())).collect();
    let mut users = Vec::new();
    for some in names.chunks(1000) {
        users.extend(world.services.accounts.import(some.to_vec()).await.into_iter().map(Result::unwrap));
    }
    users
}

/// Creates a group that contains all `users` and is owned by the first. There must be more than a thousand users.
async fn create_large_group(world: &World, users: &[UserId]) -> ConversationId {
    let group = world.group(users[0], &users[1..1000]).await;
    for some in users[1000..].chunks(1000) {
        let added = world.services.groups.add(users[0], group, some.to_vec(), id_now()).await.unwrap().1;
        assert_eq!(added.len(), some.len());
    }
    group
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_ten_thousand_is_filled_listed_and_dissolved() {
    let world = World::new().await;
    let users = create_users(&world, 10_000).await;
    let groups = &world.services.groups;
    let log_entries = || world.replicas().iter().map(|shard| shard.applied().0).sum::<u64>();
    let before = log_entries();
    let group = create_large_group(&world, &users).await;
    let entries = log_entries() - before;
    assert!(entries < 1000, "members must be added in batches, but took {entries} log entries");
    let (page, waits) = count_waits(groups.members(users[7], group, None, Some(users[5000]), 500)).await;
    assert!(waits < 50, "members must be read in batches, but the page waited {waits} times");
    let page = page.unwrap();
    assert_eq!((page.members.len(), page.member_count), (500, 10_000));
    let last = world.say(users[3], group, "last").await;
    let request = id_now();
    let ended = groups.dissolve(users[0], group, request).await.unwrap();

    assert_eq!(ended, last.next());
    assert_eq!(groups.dissolve(users[0], group, request).await.unwrap(), ended);
    for user in [users[0], users[3], users[9999]] {
        assert_eq!(error_code(groups.members(user, group, None, None, 0).await), Code::NotMember);
        let query =
            fanout::service::HistoryQuery { conversation: group, from: last, to: ended, limit: 0, newest_first: false };
        assert_eq!(world.services.messages.history(user, query).await.unwrap().records.len(), 2);
    }
    assert_eq!(error_code(groups.join(users[5], group, id_now()).await), Code::NoSuchConversation);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_dissolution_is_resumed_in_the_background() {
    assert_dissolution_resumes_after_restart(2500).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_dissolution_of_a_hundred_thousand_members_is_resumed() {
    assert_dissolution_resumes_after_restart(100_000).await;
}

async fn assert_dissolution_resumes_after_restart(members: usize) {
    let world = World::with_limits(Limits { group_members: members as u64, ..Limits::default() }).await;
    let users = create_users(&world, members).await;
    let (owner, group) = (users[0], create_large_group(&world, &users).await);
    // Recreate the state that `dissolve` leaves if its node stops after removing the first thousand members.
    edit_group(&world.services.groups, owner, group, GroupEdited::Dissolved).await.unwrap();
    let out = world.services.groups.remove(owner, group, users[1..=1000].to_vec(), id_now()).await.unwrap().1;
    assert_eq!(out.len(), 1000);
    world.replica_of(group).seal().await.unwrap();
    let world = world.restarted().await;
    let groups = &world.services.groups;
    let has_left = |state: &StateView<'_>| (!state.member(group, owner)?.is_active()).then_some(());
    world.replica_of(group).wait_for(TIMEOUT, has_left).await.unwrap();
    for user in users {
        assert_eq!(error_code(groups.members(user, group, None, None, 0).await), Code::NotMember);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_texts_are_bounded_by_their_limits() {
    let limits = Limits { group_text_bytes: 4, group_members: 3, ..Limits::default() };
    let world = World::with_limits(limits).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let groups = &world.services.groups;
    let group = world.group(ann, &[ben]).await;
    let too_long = [
        GroupEdited::Announced("12345".into()),
        GroupEdited::Set(GroupSet { avatar: Some("12345".into()), ..GroupSet::default() }),
        GroupEdited::Set(GroupSet { description: Some("12345".into()), ..GroupSet::default() }),
    ];
    for what in too_long {
        assert_eq!(error_code(edit_group(groups, ann, group, what).await), Code::TooLong);
    }
    edit_group(groups, ann, group, GroupEdited::Announced("1234".into())).await.unwrap();
    let many = GroupEdited::Set(GroupSet { members_max: Some(4), ..GroupSet::default() });
    assert_eq!(error_code(edit_group(groups, ann, group, many).await), Code::LimitReached);
    let nobody = GroupEdited::Invited(vec![UserId(99)]);
    assert_eq!(error_code(edit_group(groups, ann, group, nobody).await), Code::NoSuchUser);
    let unnamed = GroupEdited::Set(GroupSet { name: Some(" ".into()), ..GroupSet::default() });
    assert_eq!(error_code(edit_group(groups, ann, group, unnamed).await), Code::BadName);
}
