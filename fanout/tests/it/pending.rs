//! Tests that invitations, requests and invite links are removed together with the group or account that they depend
//! on.

use std::time::Duration;

use fanout::Code;
use fanout::service::Unanswered;
use logstore::id::{ConversationId, TimeMs, UserId};
use sequencer::state::GroupSettings;
use sequencer::{Clock, FriendStep, GroupEdited, GroupSet, Joining, SystemClock};

use crate::world::{World, id_now};

const DAY: Duration = Duration::from_secs(24 * 3600);

async fn edit_group(world: &World, actor: UserId, group: ConversationId, what: GroupEdited) {
    world.services.groups.edit(actor, group, what, id_now()).await.unwrap();
}

/// Creates a group that accepts join requests.
async fn create_group_with_join_requests(world: &World, owner: UserId, members: &[UserId]) -> ConversationId {
    let group = world.group(owner, members).await;
    let set = GroupSet { joining: Some(Joining::Requested), ..GroupSet::default() };
    edit_group(world, owner, group, GroupEdited::Set(set)).await;
    group
}

async fn pending_users(world: &World, admin: UserId, group: ConversationId) -> Vec<UserId> {
    let settings = world.services.groups.info(admin, group).await.unwrap().settings;
    settings.pending.iter().map(|pending| pending.user).collect()
}

async fn create_invite_link(world: &World, admin: UserId, group: ConversationId) -> String {
    let until = TimeMs(SystemClock.now().0 + DAY.as_millis() as u64);
    world.services.groups.make_link(admin, group, (until, 5), id_now()).await.unwrap().text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_pending_in_a_group_that_everyone_has_left() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (groups, group) = (&world.services.groups, create_group_with_join_requests(&world, ann, &[]).await);
    edit_group(&world, ann, group, GroupEdited::Invited(vec![ben])).await;
    groups.join(cam, group, id_now()).await.unwrap();
    let link = create_invite_link(&world, ann, group).await;
    world.wait_for_signals(ben, 1).await;
    assert_eq!(groups.unanswered(ben).await.unwrap().invitations, 1);
    groups.leave(ann, group, id_now()).await.unwrap();
    assert_eq!(groups.unanswered(ben).await.unwrap(), Unanswered::default());
    for user in [ben, cam] {
        assert_eq!(groups.info(user, group).await.unwrap_err().code, Code::NoSuchConversation);
        assert_eq!(groups.join(user, group, id_now()).await.unwrap_err().code, Code::NoSuchConversation);
        assert_eq!(groups.join_by_link(user, &link, id_now()).await.unwrap_err().code, Code::NoSuchLink);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_users_invitations_and_join_requests_are_removed() {
    let world = World::new().await;
    let [ann, ben, cam, dee] = world.users(["ann", "ben", "cam", "dee"]).await;
    let (groups, group) = (&world.services.groups, create_group_with_join_requests(&world, ann, &[]).await);
    edit_group(&world, ann, group, GroupEdited::Invited(vec![ben])).await;
    for user in [cam, dee] {
        groups.join(user, group, id_now()).await.unwrap();
    }
    world.wait_for_signals(ann, 2).await;
    assert_eq!(groups.unanswered(ann).await.unwrap().requests, 2);
    for user in [ben, cam] {
        world.services.delete_account(user, false).await.unwrap();
    }
    assert_eq!(groups.unanswered(ann).await.unwrap().requests, 1);
    assert_eq!(pending_users(&world, ann, group).await, [dee]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invitation_survives_its_sender_leaving_but_not_the_deletion_of_their_account() {
    let world = World::new().await;
    let [ann, ben, cam, dee, eve] = world.users(["ann", "ben", "cam", "dee", "eve"]).await;
    let (groups, group) = (&world.services.groups, create_group_with_join_requests(&world, ann, &[ben, cam]).await);
    edit_group(&world, ann, group, GroupEdited::Roles { admin: true, users: vec![ben, cam] }).await;
    for (admin, invited) in [(ben, dee), (cam, eve)] {
        edit_group(&world, admin, group, GroupEdited::Invited(vec![invited])).await;
        world.wait_for_signals(invited, 1).await;
    }
    groups.leave(ben, group, id_now()).await.unwrap();
    assert_eq!(pending_users(&world, ann, group).await.len(), 2);
    for (admin, invited) in [(ben, dee), (cam, eve)] {
        assert_eq!(groups.unanswered(invited).await.unwrap().invitations, 1);
        world.services.delete_account(admin, false).await.unwrap();
        assert_eq!(groups.unanswered(invited).await.unwrap().invitations, 0);
        assert_eq!(groups.answer(invited, group, true, id_now()).await.unwrap_err().code, Code::NotPending);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_user_does_not_count_toward_the_limit_on_pending_members() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let accounts = (0..GroupSettings::PENDING_MAX).map(|n| (format!("guest-{n}"), String::new())).collect();
    let guests: Vec<UserId> = world.services.accounts.import(accounts).await.into_iter().map(Result::unwrap).collect();
    let (groups, group) = (&world.services.groups, create_group_with_join_requests(&world, ann, &[]).await);
    for some in guests.chunks(512) {
        edit_group(&world, ann, group, GroupEdited::Invited(some.to_vec())).await;
    }
    assert_eq!(groups.join(ben, group, id_now()).await.unwrap_err().code, Code::LimitReached);
    world.services.delete_account(guests[0], false).await.unwrap();
    groups.join(ben, group, id_now()).await.unwrap();
    assert!(pending_users(&world, ann, group).await.contains(&ben));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn links_and_friend_requests_expire_on_an_idle_shard() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (services, group) = (&world.services, world.group(ann, &[]).await);
    create_invite_link(&world, ann, group).await;
    services.relations.befriend(ben, ann, FriendStep::Ask(String::new())).await.unwrap();
    let open = async || {
        let links = services.groups.info(ann, group).await.unwrap().settings.links.len();
        (links, services.relations.open_requests(ann).await.unwrap())
    };
    assert_eq!(open().await, (1, 1));
    world.later(31 * DAY).await;
    assert_eq!(open().await, (0, 0));
}
