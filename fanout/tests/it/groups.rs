use std::time::Duration;

use fanout::{Code, Limits};
use logstore::id::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::Role;
use sequencer::{GroupEdited, GroupSet, Joining, Level};

use crate::world::{World, all, id_now};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_created_once_per_request() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let request = id_now();
    let groups = &world.services.groups;
    let (group, seq, mut members) = groups.create(ann, "tea", vec![ben], request).await.unwrap();
    members.sort_unstable();
    let mut expected = vec![ann, ben];
    expected.sort_unstable();
    assert_eq!((seq, members), (SeqId(1), expected));
    let again = groups.create(ann, "tea", vec![ben], request).await.unwrap();
    assert_eq!((again.0, again.1), (group, seq));
    let other = groups.create(ann, "tea", vec![ben], id_now()).await.unwrap();
    assert_ne!(other.0, group);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_request_that_filled_the_group_to_its_limit_succeeds() {
    let world = World::with_limits(Limits { group_members: 2, ..Limits::default() }).await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (groups, group, request) = (&world.services.groups, world.group(ann, &[]).await, id_now());
    let added = groups.add(ann, group, vec![ben], request).await.unwrap();
    assert_eq!(added, (SeqId(2), vec![ben]));
    assert_eq!(groups.add(ann, group, vec![ben], request).await.unwrap(), added);
    assert_eq!(groups.add(ann, group, vec![cam], id_now()).await.unwrap_err().code, Code::LimitReached);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_retry_of_a_members_addition_or_join_does_not_bring_them_back() {
    let world = World::new().await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (groups, group) = (&world.services.groups, world.group(ann, &[ben]).await);
    let open = GroupSet { joining: Some(Joining::Open), ..GroupSet::default() };
    groups.edit(ann, group, GroupEdited::Set(open), id_now()).await.unwrap();
    let link = groups.make_link(ann, group, (TimeMs(u64::MAX), 9), id_now()).await.unwrap().text;
    let (addition, join, join_by_link) = (id_now(), id_now(), id_now());
    let attempt = async || {
        assert_eq!(groups.add(ann, group, vec![ben], addition).await, Ok((SeqId(0), Vec::new())));
        assert_eq!(groups.join(ben, group, join).await, Ok((SeqId(0), true)));
        assert_eq!(groups.join_by_link(ben, &link, join_by_link).await, Ok((group, SeqId(0))));
    };
    attempt().await;
    groups.leave(ben, group, id_now()).await.unwrap();
    attempt().await;
    let by_approval = GroupSet { joining: Some(Joining::Requested), ..GroupSet::default() };
    groups.edit(ann, group, GroupEdited::Set(by_approval), id_now()).await.unwrap();
    assert_eq!(groups.join(ben, group, join).await, Ok((SeqId(0), true)));
    assert_eq!(groups.members(ann, group, None, None, 0).await.unwrap().member_count, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_join_gets_its_first_answer_after_the_way_to_join_has_changed() {
    let world = World::new().await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let groups = &world.services.groups;
    for (first, later) in [(Joining::Open, Joining::Requested), (Joining::Requested, Joining::Open)] {
        let group = world.group(ann, &[]).await;
        let set = |joining| GroupEdited::Set(GroupSet { joining: Some(joining), ..GroupSet::default() });
        groups.edit(ann, group, set(first), id_now()).await.unwrap();
        let (join, decline) = (id_now(), id_now());
        let answer = groups.join(ben, group, join).await.unwrap();
        assert_eq!(answer.1, first == Joining::Open);
        groups.remove(ann, group, vec![ben], id_now()).await.unwrap();
        groups.answer(ben, group, false, id_now()).await.unwrap();
        groups.edit(ann, group, set(later), id_now()).await.unwrap();
        assert_eq!(groups.join(ben, group, join).await, Ok(answer));

        assert_eq!(groups.answer(ben, group, false, decline).await, Ok((SeqId(0), false)));
        assert_eq!(groups.join(ben, group, decline).await.unwrap_err().code, Code::IdempotencyConflict);
        assert_eq!(groups.members(ann, group, None, None, 0).await.unwrap().member_count, 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_additions_do_not_exceed_the_group_limit() {
    let world = World::with_limits(Limits { group_members: 5, ..Limits::default() }).await;
    let users = world.users(["ann", "b1", "b2", "c1", "c2", "d1", "d2", "e1", "e2", "f1", "f2"]).await;
    let (groups, group) = (&world.services.groups, world.group(users[0], &[]).await);
    let added = all(users[1..].chunks(2).map(|two| groups.add(users[0], group, two.to_vec(), id_now()))).await;
    let refused = added.into_iter().filter_map(Result::err).map(|fault| fault.code).collect::<Vec<_>>();
    assert_eq!(refused, [Code::LimitReached; 3]);
    assert_eq!(groups.members(users[0], group, None, None, 0).await.unwrap().member_count, 5);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_can_be_added_and_removed_and_only_members_can_list_them() {
    let world = World::new().await;
    let [ann, ben, cam, dee] = world.users(["ann", "ben", "cam", "dee"]).await;
    let groups = &world.services.groups;
    let group = world.group(ann, &[ben]).await;
    assert_eq!(groups.add(ann, group, vec![ben, cam], id_now()).await.unwrap(), (SeqId(2), vec![cam]));
    let nobody_new = groups.add(ann, group, vec![cam], id_now()).await.unwrap();
    assert_eq!(nobody_new.1, vec![]);
    assert_eq!(groups.remove(ann, group, vec![ben, dee], id_now()).await.unwrap(), (SeqId(3), vec![ben]));

    let page = groups.members(cam, group, None, None, 0).await.unwrap();
    let mut expected = vec![(ann, Role::Owner, SeqId(1)), (cam, Role::Member, SeqId(2))];
    expected.sort_unstable_by_key(|(user, ..)| *user);
    assert_eq!((page.members, page.next_after, page.member_count), (expected.clone(), None, 2));
    let first = groups.members(ann, group, None, None, 1).await.unwrap();
    assert_eq!((first.members.as_slice(), first.next_after), (&expected[..1], Some(expected[0].0)));
    let second = groups.members(ann, group, None, first.next_after, 1).await.unwrap();
    assert_eq!((second.members.as_slice(), second.next_after), (&expected[1..], None));

    let what = GroupEdited::Nicknamed { user: cam, name: "Cammy".into() };
    groups.edit(cam, group, what, id_now()).await.unwrap();
    let page = groups.members(ann, group, None, None, 0).await.unwrap();
    assert_eq!((page.members, page.nicknames), (expected, vec![(cam, "Cammy".to_owned())]));

    assert_eq!(groups.members(ben, group, None, None, 0).await.unwrap_err().code, Code::NotMember);
    assert_eq!(groups.members(dee, group, None, None, 0).await.unwrap_err().code, Code::NoSuchConversation);
    assert_eq!(groups.leave(cam, group, id_now()).await.unwrap(), SeqId(5));
    assert_eq!(groups.members(cam, group, None, None, 0).await.unwrap_err().code, Code::NotMember);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unauthorized_change_is_refused_and_changes_nothing() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let groups = &world.services.groups;
    let group = world.group(ann, &[ben]).await;
    let add = groups.add(cam, group, vec![cam], id_now()).await;
    assert_eq!(add.unwrap_err().code, Code::NotMember);
    let remove = groups.remove(ben, group, vec![ann], id_now()).await;
    assert_eq!(remove.unwrap_err().code, Code::NotAllowed);
    let nowhere = groups.leave(ann, ConversationId::group(12345), id_now()).await;
    assert_eq!(nowhere.unwrap_err().code, Code::NoSuchConversation);
    let direct = groups.add(ann, ConversationId::direct(ann, ben), vec![cam], id_now()).await;
    assert_eq!(direct.unwrap_err().code, Code::NoSuchConversation);
    for user in [UserId(0), UserId(99), UserId(u64::MAX)] {
        let unknown = groups.add(ann, group, vec![ben, user], id_now()).await;
        assert_eq!(unknown.unwrap_err().code, Code::NoSuchUser);
    }
    assert_eq!(groups.members(ann, group, None, None, 0).await.unwrap().member_count, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_limits_are_enforced() {
    let limits = Limits { change_users: 3, group_members: 4, ..Limits::default() };
    let world = World::with_limits(limits).await;
    let [ann, ben, cam, dee, eve] = world.users(["ann", "ben", "cam", "dee", "eve"]).await;
    let groups = &world.services.groups;
    let many = groups.create(ann, "tea", vec![ann, ben, cam, dee], id_now()).await;
    assert_eq!(many.unwrap_err().code, Code::TooMany);
    let (group, ..) = groups.create(ann, "tea", vec![ben, cam, dee], id_now()).await.unwrap();
    assert_eq!(groups.add(ann, group, vec![eve], id_now()).await.unwrap_err().code, Code::LimitReached);
    assert_eq!(groups.create(ann, " ", vec![], id_now()).await.unwrap_err().code, Code::BadName);
    assert_eq!(groups.create(ann, &"x".repeat(129), vec![], id_now()).await.unwrap_err().code, Code::TooLong);
    let no_uuid = groups.create(ann, "tea", vec![], ClientMsgId(4)).await;
    assert_eq!(no_uuid.unwrap_err().code, Code::BadField);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_cannot_be_in_more_groups_than_the_limit() {
    let world = World::with_limits(Limits { user_groups: 2, ..Limits::default() }).await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (groups, request) = (&world.services.groups, id_now());
    let tea = groups.create(ann, "tea", vec![ben], request).await.unwrap();
    let theirs = world.group(cam, &[ben]).await;
    assert_eq!(
        groups.create(ann, "tea", vec![ben], request).await.unwrap(),
        tea,
        "an existing membership does not count twice"
    );

    // Ben is in two groups. Every way of joining a third is refused, starting with Ben's own request.
    let other = world.group(cam, &[]).await;
    let asks = GroupEdited::Set(GroupSet { joining: Some(Joining::Requested), ..GroupSet::default() });
    groups.edit(cam, other, asks, id_now()).await.unwrap();
    groups.join(ben, other, id_now()).await.unwrap();
    let refused = [
        groups.create(ben, "his", vec![], id_now()).await.map(drop),
        groups.create(ann, "with him", vec![ben], id_now()).await.map(drop),
        groups.add(cam, other, vec![ben], id_now()).await.map(drop),
        groups.approve(cam, other, vec![ben], true, id_now()).await.map(drop),
    ];
    assert_eq!(refused.map(|refused| refused.unwrap_err().code), [Code::LimitReached; 4]);
    let open = GroupEdited::Set(GroupSet { joining: Some(Joining::Open), ..GroupSet::default() });
    groups.edit(cam, other, open, id_now()).await.unwrap();
    assert_eq!(groups.join(ben, other, id_now()).await.unwrap_err().code, Code::LimitReached);

    groups.leave(ben, theirs, id_now()).await.unwrap();
    assert!(groups.join(ben, other, id_now()).await.unwrap().1, "a left group no longer counts");
    groups.dissolve(cam, other, id_now()).await.unwrap();
    assert!(groups.create(ben, "his", vec![], id_now()).await.is_ok(), "nor does a dissolved one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creating_groups_and_adding_members_is_rate_limited() {
    let world = World::with_limits(Limits { user_group_adds: 1, ..Limits::default() }).await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (groups, group) = (&world.services.groups, world.group(cam, &[]).await);
    let (mut made, mut added) = (None, None);
    // The one-second rate limit window may reset between two attempts, so repeat until one is refused.
    for _ in 0..300 {
        made = made.or(groups.create(ann, "tea", vec![], id_now()).await.err());
        added = added.or(groups.add(cam, group, vec![ben], id_now()).await.err());
        if made.is_some() && added.is_some() {
            break;
        }
    }
    let refused = [made, added].map(|refused| refused.unwrap());
    assert_eq!(refused.map(|fault| (fault.code, fault.retry_after)), [(Code::RateLimited, Duration::from_secs(1)); 2]);
    assert!(groups.create(ben, "coffee", vec![], id_now()).await.is_ok(), "this user has created none");
}
