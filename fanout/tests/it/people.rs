use std::sync::Arc;
use std::time::{Duration, Instant};

use fanout::service::{HistoryQuery, WantedContacts};
use fanout::{Code, Limits};
use logstore::id::{ConversationId, LogIndex, SeqId, UserId};
use logstore::{BodyPlace, RecordKind};
use sequencer::state::{AccountStatus, Friendship, News, Profile, SignalBody, StateView, WhoMayWrite, WhoSees};
use sequencer::{Command, FriendStep, GroupEdited, GroupSet, Joining, People, Record};
use skein_test_support::{TIMEOUT, wait_for};

use crate::world::{World, count_waits, id_now};

const ALL_CONTACTS: WantedContacts<'static> = WantedContacts { blocked: false, starred: false, tag: "" };

fn friend_request() -> FriendStep {
    FriendStep::Ask("hello".into())
}

async fn read_system_log(world: &World, user: UserId) -> Vec<Record> {
    let conversation = ConversationId::system(user);
    let query = HistoryQuery { conversation, from: SeqId(0), to: SeqId(0), limit: 100, newest_first: false };
    world.services.messages.history(user, query).await.unwrap().records
}

/// The error code from reading a user's system log before any notification has been written to it.
async fn missing_log_error(world: &World, user: UserId) -> Code {
    let conversation = ConversationId::system(user);
    let query = HistoryQuery { conversation, from: SeqId(0), to: SeqId(0), limit: 1, newest_first: false };
    world.services.messages.history(user, query).await.unwrap_err().code
}

fn signal_kinds(records: &[Record]) -> Vec<News> {
    records.iter().map(|record| SignalBody::decode(&record.body).unwrap().news).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_users_see_the_friendship_once_the_request_is_accepted() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let relations = &world.services.relations;
    for (user, peer) in [(ann, ben), (ben, ann)] {
        assert_eq!(relations.befriend(user, peer, friend_request()).await.unwrap().friendship, Friendship::Asked);
        let invited = relations.contacts(peer, LogIndex(0), UserId(0), 0, ALL_CONTACTS).await.unwrap();
        assert_eq!((invited.contacts[0].friendship, &*invited.contacts[0].greeting), (Friendship::Invited, "hello"));
        let friend = relations.befriend(peer, user, FriendStep::Accept).await.unwrap();
        assert_eq!((friend.user, friend.friendship), (user, Friendship::Friends));
        let since = relations.contacts(user, LogIndex(0), UserId(0), 0, ALL_CONTACTS).await.unwrap();
        assert_eq!(since.contacts[0].friendship, Friendship::Friends);
        relations.befriend(user, peer, FriendStep::End).await.unwrap();
        let page = relations.contacts(user, since.as_of, UserId(0), 0, ALL_CONTACTS).await.unwrap();
        assert_eq!((page.contacts[0].friendship, page.is_whole), (Friendship::Nothing, false));
        let all = relations.contacts(user, LogIndex(0), UserId(0), 0, ALL_CONTACTS).await.unwrap();
        assert_eq!((all.contacts, all.is_whole), (vec![], true));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_leaves_no_friend_request_to_accept() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let relations = &world.services.relations;
    relations.befriend(ann, ben, friend_request()).await.unwrap();
    let blocked = relations.block(ann, ben, true).await.unwrap();
    assert_eq!((blocked.is_blocked, blocked.friendship), (true, Friendship::Nothing));
    assert_eq!(relations.befriend(ben, ann, FriendStep::Accept).await.unwrap_err().code, Code::NoRequest);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_messaging_policy_applies_to_all_existing_conversations() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let relations = &world.services.relations;
    let directs = [ben, cam].map(|peer| ConversationId::direct(ann, peer));
    world.say(ben, directs[0], "hello").await;
    world.say(ann, directs[1], "hello").await;
    relations.befriend(ann, cam, friend_request()).await.unwrap();
    relations.befriend(cam, ann, friend_request()).await.unwrap();
    relations.set_policy(ann, WhoMayWrite::Friends).await.unwrap();
    let refused = world.send(ben, world.connection(), vec![(directs[0], "again")]).await.remove(0);
    assert_eq!(refused.unwrap_err().code, Code::NotAllowed);
    assert_eq!(world.say(cam, directs[1], "again").await, SeqId(2));
    relations.set_policy(ann, WhoMayWrite::Everyone).await.unwrap();
    assert_eq!(world.say(ben, directs[0], "again").await, SeqId(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_reaches_every_conversation_even_if_its_node_failed_midway() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let direct = ConversationId::direct(ann, ben);
    world.say(ben, direct, "hello").await;
    let home = |world: &World| Arc::clone(world.replica_of(ConversationId::system(ann)));
    // Recreate the state that `set_policy` leaves if its node stops after the first command.
    let friends = People::SetPolicy { user: ann, policy: WhoMayWrite::Friends };
    home(&world).execute(Command::People(Box::new(friends))).await.unwrap();
    assert_eq!(world.say(ben, direct, "still here").await, SeqId(2));
    home(&world).seal().await.unwrap();
    let world = world.restarted().await;
    let is_told = |state: &StateView<'_>| state.check_may_write(direct, ben).is_err().then_some(());
    world.replica_of(direct).wait_for(TIMEOUT, is_told).await.unwrap();
    assert!(world.send(ben, world.connection(), vec![(direct, "and now?")]).await.remove(0).is_err());
    let nothing_left = || home(&world).read(|state, _| state.unfinished().list().is_empty().then_some(()));
    wait_for("the unfinished work to complete", async || nothing_left()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_message_is_stored_after_a_block_even_if_it_was_in_flight() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let direct = ConversationId::direct(ann, ben);
    world.say(ben, direct, "first").await;
    let connection = world.connection();
    let sends: Vec<_> = (0..50)
        .map(|n| world.start_send(ben, connection, world.counted(connection, vec![(direct, &*format!("{n}"))])))
        .collect();
    world.services.relations.block(ann, ben, true).await.unwrap();
    let head = |world: &World| world.replica_of(direct).read(|state, _| state.conversation(direct).unwrap().last_seq);
    let when_answered = head(&world);
    let late = world.send(ben, world.connection(), vec![(direct, "late")]).await.remove(0);
    assert_eq!(late.unwrap_err().code, Code::NotAllowed);
    let mut stored = 1;
    for send in sends {
        match send.await.unwrap().remove(0) {
            Ok(_) => stored += 1,
            Err(fault) => assert_eq!(fault.code, Code::NotAllowed),
        }
    }
    assert_eq!((head(&world), when_answered), (SeqId(stored), SeqId(stored)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nickname_is_one_line_of_visible_text() {
    let world = World::new().await;
    let [ann] = world.users(["ann"]).await;
    let call = async |nickname: &str| {
        let profile = Profile { nickname: nickname.into(), bio: "two\nlines".into(), ..Profile::default() };
        world.services.relations.set_profile(ann, profile).await.map_err(|fault| fault.code)
    };
    for nickname in ["Ann\nBank", "\u{202e}nnA", "\u{200b}"] {
        assert_eq!(call(nickname).await, Err(Code::BadField), "{nickname:?}");
    }
    assert_eq!(call("Ann 👩🏽\u{200d}🚀").await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_system_log_is_restored_from_files() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let relations = &world.services.relations;
    relations.befriend(ann, ben, friend_request()).await.unwrap();
    let request = id_now();
    relations.signal(ann, ben, request, "call".into(), b"ring".as_slice().into()).await.unwrap();
    relations.set_profile(ben, Profile { nickname: "Benny".into(), ..Profile::default() }).await.unwrap();
    let before = read_system_log(&world, ben).await;
    assert_eq!(signal_kinds(&before), [News::Asked, News::Custom, News::Changed]);
    assert_eq!(before.iter().map(|record| record.head.ordinal.0).collect::<Vec<_>>(), [1, 2, 2]);
    for shard in world.replicas() {
        shard.seal().await.unwrap();
    }
    let world = world.restarted().await;
    let after = read_system_log(&world, ben).await;
    assert_eq!(signal_kinds(&after), signal_kinds(&before));
    for (before, after) in before.iter().zip(&after) {
        let same = |record: &Record| (record.head.client_msg_id, record.head.sender, record.head.body_hash);
        assert_eq!(same(before), same(after));
    }
    let relations = &world.services.relations;
    let again = relations.signal(ann, ben, request, "call".into(), b"ring".as_slice().into()).await.unwrap();
    assert_eq!(again, SeqId(2), "it is known by its id");
    assert_eq!(relations.cards(&[ben, UserId(7)]).await.unwrap()[0].profile.nickname, "Benny");
    assert_eq!(relations.first_unread(ben).await.unwrap(), SeqId(1));

    let connection = world.connection();
    let rows: Vec<_> = world.attach(ben, connection).await.into_iter().flat_map(|attachment| attachment.rows).collect();
    assert_eq!((rows[0].conversation, rows[0].unread), (ConversationId::system(ben), 2));
    assert_eq!(after[2].head.kind, RecordKind::NOTE);
    relations.befriend(ben, ann, FriendStep::Accept).await.unwrap();
    wait_for("the first record", async || world.sink.of(connection).first().copied()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_account_does_not_exist_and_a_disabled_one_is_reported_as_disabled() {
    let world = World::new().await;
    let [ben] = world.users(["ben"]).await;
    let services = &world.services;
    let ann = services.accounts.register("ann", "correct horse", id_now()).await.unwrap();
    let direct = ConversationId::direct(ann.user, ben);
    world.say(ann.user, direct, "hello").await;
    services.relations.set_standing(ann.user, AccountStatus::Disabled).await.unwrap();
    assert_eq!(services.accounts.login("ann", "correct horse").await.unwrap_err().code, Code::AccountDisabled);
    assert_eq!(services.accounts.login("ann", "another horse").await.unwrap_err().code, Code::BadCredentials);
    let refused = world.send(ann.user, world.connection(), vec![(direct, "still here")]).await.remove(0);
    assert_eq!(refused.unwrap_err().code, Code::NotAllowed);
    services.relations.set_standing(ann.user, AccountStatus::Good).await.unwrap();
    services.accounts.login("ann", "correct horse").await.unwrap();
    for _ in 0..2 {
        services.relations.set_standing(ann.user, AccountStatus::Deleted).await.unwrap();
    }
    assert_eq!(services.accounts.login("ann", "correct horse").await.unwrap_err().code, Code::BadCredentials);
    assert_eq!(services.accounts.find_names(&["ann".into()]).await.unwrap(), []);
    assert_eq!(services.relations.befriend(ben, ann.user, friend_request()).await.unwrap_err().code, Code::NoSuchUser);
    assert_eq!(services.accounts.sessions(ann.user, 0, 0).await.unwrap_err().code, Code::SessionOver);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn friends_are_bounded_by_their_limit_and_listed_in_pages() {
    let world = World::with_limits(Limits { friends: 2, ..Limits::default() }).await;
    let [ann, ben, cam, dan] = world.users(["ann", "ben", "cam", "dan"]).await;
    let relations = &world.services.relations;
    relations.befriend(ann, ben, friend_request()).await.unwrap();
    relations.befriend(ann, cam, friend_request()).await.unwrap();
    assert_eq!(relations.befriend(ann, dan, friend_request()).await.unwrap_err().code, Code::LimitReached);
    relations.befriend(ann, ben, friend_request()).await.unwrap();
    let first = relations.contacts(ann, LogIndex(0), UserId(0), 1, ALL_CONTACTS).await.unwrap();
    let second = relations.contacts(ann, LogIndex(0), first.next_after.unwrap(), 1, ALL_CONTACTS).await.unwrap();
    assert_eq!(second.next_after, None);
    let mut listed = [first.contacts[0].user, second.contacts[0].user];
    listed.sort();
    let mut expected = [ben, cam];
    expected.sort();
    assert_eq!(listed, expected);
    relations.block(ann, dan, true).await.unwrap();
    let only_blocked = WantedContacts { blocked: true, ..ALL_CONTACTS };
    let blocked = relations.contacts(ann, LogIndex(0), UserId(0), 0, only_blocked).await.unwrap();
    assert_eq!(blocked.contacts.iter().map(|contact| contact.user).collect::<Vec<_>>(), [dan]);
    relations.block(ann, dan, false).await.unwrap();
    let since = relations.contacts(ann, blocked.as_of, UserId(0), 0, only_blocked).await.unwrap();
    let said: Vec<_> = since.contacts.iter().map(|contact| (contact.user, contact.is_blocked)).collect();
    assert_eq!((said, since.is_whole), (vec![(dan, false)], false), "the delta reports the removed contact");
    // Use a log index beyond the end of the log, as a client would have after the cluster was restored to an earlier
    // point.
    let later = relations.contacts(ann, LogIndex(1 << 40), UserId(0), 0, ALL_CONTACTS).await.unwrap();
    assert_eq!((later.contacts.len(), later.is_whole), (2, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invitation_notifies_the_invitee_unless_they_blocked_the_inviter() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    world.services.relations.block(cam, ann, true).await.unwrap();
    let group = world.group(ann, &[]).await;
    let invite = async |users| world.services.groups.edit(ann, group, GroupEdited::Invited(users), id_now()).await;
    assert_eq!(invite(vec![ben, cam]).await.unwrap_err().code, Code::NotAllowed);
    assert!(world.services.groups.info(ann, group).await.unwrap().settings.pending.is_empty());
    invite(vec![ben]).await.unwrap();
    world.wait_for_signals(ben, 1).await;
    let told = SignalBody::decode(&read_system_log(&world, ben).await[0].body).unwrap();
    assert_eq!((told.news, told.from, told.text.as_str()), (News::InvitedToGroup, ann, "a group"));
    assert_eq!(&told.content[..], group.to_bytes());
    assert!(!signal_kinds(&read_system_log(&world, cam).await).contains(&News::InvitedToGroup));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_is_notified_of_a_join_request_and_the_requester_of_its_rejection() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let groups = &world.services.groups;
    let group = world.group(ann, &[]).await;
    let asks = GroupEdited::Set(GroupSet { joining: Some(Joining::Requested), ..GroupSet::default() });
    groups.edit(ann, group, asks, id_now()).await.unwrap();
    for user in [ben, cam] {
        groups.join(user, group, id_now()).await.unwrap();
    }
    // The requester withdraws the request.
    groups.answer(cam, group, false, id_now()).await.unwrap();
    groups.approve(ann, group, vec![ben], false, id_now()).await.unwrap();
    let told = async |user, count: u64| {
        world.wait_for_signals(user, count).await;
        let signals =
            read_system_log(&world, user).await.into_iter().map(|record| SignalBody::decode(&record.body).unwrap());
        signals.map(|signal| (signal.news, signal.from)).collect::<Vec<_>>()
    };
    assert_eq!(told(ann, 2).await, [(News::AskedToJoin, ben), (News::AskedToJoin, cam)]);
    assert_eq!(told(ben, 1).await, [(News::NotLetIn, ann)]);
    assert_eq!(missing_log_error(&world, cam).await, Code::NoSuchConversation);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admins_are_notified_of_a_join_request_and_the_requester_of_its_approval() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let groups = &world.services.groups;
    let group = world.group(ann, &[ben]).await;
    let asks = GroupEdited::Set(GroupSet { joining: Some(Joining::Requested), ..GroupSet::default() });
    groups.edit(ann, group, asks, id_now()).await.unwrap();
    groups.edit(ann, group, GroupEdited::Roles { admin: true, users: vec![ben] }, id_now()).await.unwrap();
    groups.join(cam, group, id_now()).await.unwrap();
    groups.approve(ben, group, vec![cam], true, id_now()).await.unwrap();
    for (user, expected) in [(ann, News::AskedToJoin), (ben, News::AskedToJoin), (cam, News::LetIn)] {
        world.wait_for_signals(user, 1).await;
        assert_eq!(signal_kinds(&read_system_log(&world, user).await), [expected]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_cannot_add_to_a_group_someone_they_may_not_write_to() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (relations, groups) = (&world.services.relations, &world.services.groups);
    let group = world.group(ann, &[cam]).await;
    relations.block(ben, ann, true).await.unwrap();
    let by_block = groups.add(ann, group, vec![cam, ben], id_now()).await.unwrap_err();
    let created = groups.create(ann, "another", vec![ben], id_now()).await.unwrap_err();
    relations.block(ben, ann, false).await.unwrap();
    relations.set_policy(ben, WhoMayWrite::Friends).await.unwrap();
    let by_policy = groups.add(ann, group, vec![ben], id_now()).await.unwrap_err();
    assert_eq!((by_block.code, &by_block, &created), (Code::NotAllowed, &by_policy, &by_policy));
    let invite = async || groups.edit(ann, group, GroupEdited::Invited(vec![ben]), id_now()).await;
    assert_eq!(invite().await, Err(by_policy));
    // An earlier invitation does not allow the inviter to add the user to the group. A join request from the user does,
    // because it counts as consent.
    relations.set_policy(ben, WhoMayWrite::Everyone).await.unwrap();
    invite().await.unwrap();
    relations.set_policy(ben, WhoMayWrite::Friends).await.unwrap();
    assert_eq!(groups.approve(ann, group, vec![ben], true, id_now()).await.unwrap_err().code, Code::NotPending);
    assert!(groups.join(ben, group, id_now()).await.unwrap().1);
    groups.leave(ben, group, id_now()).await.unwrap();
    let asks = GroupEdited::Set(GroupSet { joining: Some(Joining::Requested), ..GroupSet::default() });
    groups.edit(ann, group, asks, id_now()).await.unwrap();
    groups.join(ben, group, id_now()).await.unwrap();
    assert_eq!(groups.approve(ann, group, vec![ben], true, id_now()).await.unwrap().1, [ben]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_account_leaves_its_groups_and_their_ownership_is_transferred() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (own, alone, other) =
        (world.group(ann, &[ben]).await, world.group(ann, &[]).await, world.group(cam, &[ann]).await);
    let said = world.say(ann, other, "goodbye").await;
    world.services.delete_account(ann, true).await.unwrap();
    assert_eq!(world.services.groups.info(ben, own).await.unwrap().owner, ben);
    assert_eq!(world.services.groups.members(cam, other, None, None, 0).await.unwrap().member_count, 1);
    for group in [own, alone, other] {
        let refused = world.send(ann, world.connection(), vec![(group, "still here")]).await.remove(0);
        assert_eq!(refused.unwrap_err().code, Code::NotMember);
    }
    let query = HistoryQuery { conversation: other, from: said, to: said, limit: 0, newest_first: false };
    let seen = world.services.messages.history(cam, query).await.unwrap().records.remove(0);
    assert_eq!(seen.head.body, BodyPlace::Removed);
    let added = world.services.groups.add(cam, other, vec![ann], id_now()).await;
    assert_eq!(added.unwrap_err().code, Code::NoSuchUser);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_in_flight_during_a_deletion_is_removed_after_the_grace_period() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ben, &[ann]).await;
    let said = world.say(ann, group, "goodbye").await;
    // Recreate the state that `delete_account` leaves if the user was added to a group just after it had looked there.
    world.services.relations.set_standing(ann, AccountStatus::Leaving { erase: true }).await.unwrap();
    let home = world.replica_of(ConversationId::system(ann));
    home.execute(Command::People(Box::new(People::Granted { user: ann, upto: home.applied() }))).await.unwrap();
    for shard in world.replicas() {
        shard.seal().await.unwrap();
    }
    let world = world.restarted().await;
    let left = async || {
        world.services.removals.sweep(true, Instant::now() + TIMEOUT).await.unwrap();
        let home = world.replica_of(ConversationId::system(ann));
        let standing = home.look(|state, _| state.user(ann).map(|row| row.person().standing)).await.unwrap();
        (world.services.groups.members(ben, group, None, None, 0).await.unwrap().member_count, standing)
    };
    let leaving = Some(AccountStatus::Leaving { erase: true });
    assert_eq!(left().await, (2, leaving), "the user may still be connected");
    world.later(Duration::from_secs(600)).await;
    assert_eq!(left().await, (1, Some(AccountStatus::Deleted)));
    let query = HistoryQuery { conversation: group, from: said, to: said, limit: 0, newest_first: false };
    let seen = world.services.messages.history(ben, query).await.unwrap().records.remove(0);
    assert_eq!(seen.head.body, BodyPlace::Removed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_always_see_their_own_presence() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let relations = &world.services.relations;
    world.say(ann, ConversationId::direct(ann, ben), "hello").await;
    for policy in [WhoMayWrite::Friends, WhoMayWrite::Nobody] {
        relations.set_policy(ann, policy).await.unwrap();
        assert_eq!(world.see(ann, &[ann, ben]).await, [ann]);
    }
    relations.set_policy(ann, WhoMayWrite::Everyone).await.unwrap();
    assert_eq!(world.see(ann, &[ann, ben]).await, [ann, ben]);
    relations.set_seen_by(ann, WhoSees::Nobody).await.unwrap();
    assert_eq!(world.see(ann, &[ann, ben]).await, [ann]);
    assert_eq!(relations.policy(ann).await.unwrap(), (WhoMayWrite::Everyone, WhoSees::Nobody));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_that_sends_too_many_signals_is_told_to_retry_after_a_second() {
    let world = World::with_limits(Limits { user_signals: 2, ..Limits::default() }).await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let signal = |from| world.services.relations.signal(from, cam, id_now(), "call".into(), "?".into());
    let mut refused = None;
    // The one-second rate limit window may reset between two signals, so send enough that one is refused.
    for _ in 0..300 {
        refused = refused.or(signal(ann).await.err());
    }
    let refused = refused.expect("300 signals take less than 100 seconds");
    assert_eq!((refused.code, refused.retry_after), (Code::RateLimited, Duration::from_secs(1)));
    assert!(signal(ben).await.is_ok(), "this user has sent none");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_and_invitations_count_toward_the_signal_rate_limit() {
    let world = World::with_limits(Limits { user_signals: 1, ..Limits::default() }).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (relations, groups) = (&world.services.relations, &world.services.groups);
    let [group, other] = [world.group(ann, &[]).await, world.group(ann, &[]).await];
    let asks = GroupEdited::Set(GroupSet { joining: Some(Joining::Requested), ..GroupSet::default() });
    groups.edit(ann, other, asks, id_now()).await.unwrap();
    let (mut asked, mut invited, mut joining, mut named) = (None, None, None, None);
    // The one-second rate limit window may reset between two attempts, so repeat until one is refused.
    for _ in 0..300 {
        asked = asked.or(relations.befriend(ann, ben, friend_request()).await.err());
        invited = invited.or(groups.edit(ann, group, GroupEdited::Invited(vec![ben]), id_now()).await.err());
        joining = joining.or(groups.join(ben, other, id_now()).await.err());
        let nickname = GroupEdited::Nicknamed { user: ann, name: "Annie".into() };
        named = named.or(groups.edit(ann, group, nickname, id_now()).await.err());
        if asked.is_some() && invited.is_some() && joining.is_some() && named.is_some() {
            break;
        }
    }
    assert_eq!([asked, invited, joining, named].map(|refused| refused.unwrap().code), [Code::RateLimited; 4]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_thousand_friends_are_listed_without_a_read_for_each() {
    let world = World::new().await;
    let names: Vec<_> = (0..5_001).map(|n| (format!("user{n}"), String::new())).collect();
    let mut users = Vec::new();
    for some in names.chunks(1000) {
        users.extend(world.services.accounts.import(some.to_vec()).await.into_iter().map(Result::unwrap));
    }
    let (ann, relations) = (users[0], &world.services.relations);
    let remark = |peer| relations.set_remark(ann, peer, "a friend".into());
    for some in users[1..].chunks(500) {
        crate::world::all(some.iter().map(|peer| remark(*peer))).await.into_iter().for_each(|done| drop(done.unwrap()));
    }
    let (page, waits) = count_waits(relations.contacts(ann, LogIndex(0), UserId(0), 0, ALL_CONTACTS)).await;
    let page = page.unwrap();
    assert_eq!((page.contacts.len(), page.next_after), (5000, None));
    assert!(waits < 50, "the list waited {waits} times");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_of_contacts_has_a_byte_limit_and_the_next_page_continues_it() {
    let world = World::new().await;
    let names = (0..1_001).map(|n| (format!("user{n}"), String::new())).collect();
    let users: Vec<UserId> = world.services.accounts.import(names).await.into_iter().map(Result::unwrap).collect();
    let (ann, relations) = (users[0], &world.services.relations);
    let remark = |peer| relations.set_remark(ann, peer, "x".repeat(512));
    crate::world::all(users[1..].iter().map(|peer| remark(*peer)))
        .await
        .into_iter()
        .for_each(|done| drop(done.unwrap()));
    let first = relations.contacts(ann, LogIndex(0), UserId(0), 0, ALL_CONTACTS).await.unwrap();
    assert!((900..1_000).contains(&first.contacts.len()), "{} contacts in 512 KiB", first.contacts.len());
    let rest = relations.contacts(ann, LogIndex(0), first.next_after.unwrap(), 0, ALL_CONTACTS).await.unwrap();
    let listed: Vec<UserId> = first.contacts.iter().chain(&rest.contacts).map(|contact| contact.user).collect();
    let mut peers = users[1..].to_vec();
    peers.sort_unstable();
    assert_eq!((listed, rest.next_after), (peers, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stars_and_tags_appear_in_deltas_and_filter_contacts() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let relations = &world.services.relations;
    for peer in [ben, cam] {
        relations.befriend(ann, peer, friend_request()).await.unwrap();
        relations.befriend(peer, ann, FriendStep::Accept).await.unwrap();
    }
    let before = relations.contacts(ann, LogIndex(0), UserId(0), 0, ALL_CONTACTS).await.unwrap();
    let tags = [" lake ", "work", "lake"].map(String::from);
    assert_eq!(relations.tag(ann, ben, &tags).await.unwrap().tags, ["lake", "work"]);
    assert!(relations.star(ann, ben, true).await.unwrap().is_starred);
    relations.tag(ann, cam, &tags[1..2]).await.unwrap();
    let changed = relations.contacts(ann, before.as_of, UserId(0), 0, ALL_CONTACTS).await.unwrap();
    assert_eq!((changed.contacts.len(), changed.is_whole), (2, false));
    assert_eq!(
        relations.contacts(ben, LogIndex(0), UserId(0), 0, ALL_CONTACTS).await.unwrap().contacts[0].tags,
        [""; 0]
    );

    let found = async |starred: bool, tag: &'static str| {
        let wanted = WantedContacts { starred, tag, ..ALL_CONTACTS };
        let page = relations.contacts(ann, changed.as_of, UserId(0), 0, wanted).await.unwrap();
        assert!(page.is_whole, "whatever has changed since");
        let mut users: Vec<_> = page.contacts.iter().map(|contact| contact.user).collect();
        users.sort_by_key(|user| *user != ben);
        users
    };
    assert_eq!(found(false, "work").await, [ben, cam]);
    assert_eq!(found(true, "").await, [ben]);
    assert_eq!(found(true, "sea").await, []);
    relations.befriend(ann, ben, FriendStep::End).await.unwrap();
    assert_eq!(found(false, "work").await, [cam], "who is no friend any more is sorted nowhere");

    let refusal = async |tags: &[String]| relations.tag(ann, cam, tags).await.unwrap_err().code;
    let nine: Vec<String> = (0..9).map(|n| n.to_string()).collect();
    assert_eq!(refusal(&nine).await, Code::TooMany);
    assert_eq!(refusal(&["x".repeat(33)]).await, Code::TooLong);
    assert_eq!(refusal(&[" ".into()]).await, Code::BadField);
}
