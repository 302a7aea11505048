//! Bans through the services: their errors, their list, and the removal of a banned user's messages.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use fanout::service::{ContentField, ContentPlace};
use fanout::{Code, Limits};
use logstore::BodyPlace;
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::{GroupSettings, SYSTEM_USER};
use sequencer::{BanTerms, GroupEdited, GroupSet, Joining, Level};
use skein_test_support::wait_for;

use crate::world::{World, all, id_now};

/// 2080-01-01.
const FAR_FUTURE: TimeMs = TimeMs(3_471_292_800_000);

async fn world_with_bans(limits: Limits) -> World {
    let world = World::with_limits(limits).await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    world
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_way_in_says_that_the_user_is_banned_and_only_admins_see_the_list() {
    let world = world_with_bans(Limits::default()).await;
    let [ann, ben, cam, dee] = world.users(["ann", "ben", "cam", "dee"]).await;
    let (groups, group) = (&world.services.groups, world.group(ann, &[ben, cam]).await);
    let link = groups.make_link(ann, group, (FAR_FUTURE, 9), id_now()).await.unwrap().text;
    groups.edit(ann, group, GroupEdited::Invited(vec![dee]), id_now()).await.unwrap();
    let (terms, request) = (BanTerms { until: FAR_FUTURE, reason: "spam".into() }, id_now());
    let banned = groups.ban(ann, group, vec![ben, dee], terms.clone(), request).await.unwrap();
    assert_eq!(banned, (SeqId(4), vec![ben.min(dee), ben.max(dee)]));
    assert_eq!(groups.ban(ann, group, vec![ben, dee], terms, request).await.unwrap(), banned);
    world.seal().await;

    for joining in [Joining::Invited, Joining::Requested, Joining::Open] {
        let set = GroupEdited::Set(GroupSet { joining: Some(joining), ..GroupSet::default() });
        groups.edit(ann, group, set, id_now()).await.unwrap();
        for error in [
            groups.join(ben, group, id_now()).await.unwrap_err(),
            groups.answer(dee, group, true, id_now()).await.unwrap_err(),
            groups.join_by_link(ben, &link, id_now()).await.unwrap_err(),
        ] {
            assert_eq!(error.to_string(), "banned: you are banned from this group until 2080-01-01T00:00:00.000Z");
        }
    }
    for error in [
        groups.add(ann, group, vec![cam, ben], id_now()).await.unwrap_err(),
        groups.add(SYSTEM_USER, group, vec![ben], id_now()).await.unwrap_err(),
        groups.approve(ann, group, vec![ben], true, id_now()).await.unwrap_err(),
        groups.edit(cam, group, GroupEdited::Invited(vec![ben]), id_now()).await.unwrap_err(),
    ] {
        assert_eq!(error.to_string(), format!("banned: user {ben} is banned from this group"));
    }

    assert_eq!(groups.bans(cam, group, UserId(0), 0).await.unwrap_err().code, Code::NotAllowed);
    let first = groups.bans(ann, group, UserId(0), 1).await.unwrap();
    let second = groups.bans(ann, group, first.next_after.unwrap(), 1).await.unwrap();
    assert_eq!((vec![first.bans[0].0, second.bans[0].0], second.next_after), (banned.1, None));
    assert_eq!((first.bans[0].1.by, first.bans[0].1.reason.as_str()), (ann, "spam"));
    assert_eq!(groups.unban(ann, group, vec![ben, cam], id_now()).await.unwrap().1, [ben]);
    assert_eq!(groups.bans(ann, group, UserId(0), 0).await.unwrap().bans.len(), 1);
    assert!(groups.join(ben, group, id_now()).await.unwrap().1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_banned_users_recent_messages_are_removed_in_bounded_steps() {
    let world = world_with_bans(Limits { conversation_messages: 1_000_000, ..Limits::default() }).await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (services, group) = (&world.services, world.group(ann, &[ben, cam]).await);
    let old = world.say(ben, group, "old").await;
    // The ids keep the system's time. From an age of 80 s, each message of a batch would wait for the one before.
    world.later(Duration::from_secs(60)).await;
    let others = world.say(cam, group, "innocent").await;
    for _ in 0..17 {
        let sent = world.send(ben, world.connection(), vec![(group, "spam"); 60]).await;
        assert!(sent.iter().all(Result::is_ok), "{sent:?}");
    }
    let (last, _) = services.groups.ban(ann, group, vec![ben], BanTerms::default(), id_now()).await.unwrap();
    for (actor, expected) in [(ann, (1000, true)), (SYSTEM_USER, (20, false)), (ann, (0, false))] {
        let removed = services
            .moderation()
            .await
            .unwrap()
            .remove_activity_of_banned(actor, group, &[ben, cam], 55)
            .await
            .unwrap();
        assert_eq!((removed.count, removed.has_more), expected);
    }
    let shard = world.sequencer.handle_of(group);
    shard.read_barrier().await.unwrap();
    let records = shard.history(group, old, last, 2000, 1 << 20).await.unwrap();
    let kept = records.iter().filter(|record| record.head.body != BodyPlace::Removed);
    assert_eq!(kept.map(|record| record.head.seq).collect::<Vec<_>>(), [old, others, last]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bans_are_rate_limited() {
    let world = world_with_bans(Limits { user_group_adds: 1, ..Limits::default() }).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (groups, group) = (&world.services.groups, world.group(ann, &[]).await);
    let results = all((0..20).map(|_| groups.ban(ann, group, vec![ben], BanTerms::default(), id_now()))).await;
    assert_eq!(results.into_iter().find_map(Result::err).unwrap().code, Code::RateLimited);
    let place = ContentPlace { conversation: group, seq: SeqId(0), user: ann, recipient: ann, reaction: String::new() };
    let moderation = world.services.moderation().await.unwrap();
    let results = all((0..20).map(|_| moderation.remove_as_admin(ann, ContentField::GroupExtra, place.clone()))).await;
    assert_eq!(results.into_iter().find_map(Result::err).unwrap().code, Code::RateLimited);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_mutes_of_former_members_make_room_in_a_full_list() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let accounts = (0..GroupSettings::SILENCED_MAX).map(|n| (format!("guest-{n}"), String::new())).collect();
    let guests: Vec<UserId> = world.services.accounts.import(accounts).await.into_iter().map(Result::unwrap).collect();
    let (groups, group) = (&world.services.groups, world.group(ann, &[&guests[..], &[ben]].concat()).await);
    let mute = |user| groups.edit(ann, group, GroupEdited::Muted { user, until: FAR_FUTURE }, id_now());
    assert!(all(guests.iter().copied().map(mute)).await.iter().all(Result::is_ok));
    assert_eq!(mute(ben).await.unwrap_err().code, Code::LimitReached);
    for user in [guests[7], guests[3]] {
        groups.leave(user, group, id_now()).await.unwrap();
    }
    mute(ben).await.unwrap();
    let settings = groups.info(ann, group).await.unwrap().settings;
    assert_eq!([ben, guests[3], guests[7]].map(|user| settings.muted_until(user)), [FAR_FUTURE, FAR_FUTURE, TimeMs(0)]);

    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    groups.add(ann, group, vec![guests[7]], id_now()).await.unwrap();
    mute(guests[7]).await.unwrap();
    world.seal().await;
    let settings = world.restarted().await.services.groups.info(ann, group).await.unwrap().settings;
    assert_eq!(settings.silenced.len(), GroupSettings::SILENCED_MAX + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mute_or_ban_covers_the_users_bots() {
    let world = world_with_bans(Limits::default()).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let bot = async |name| world.services.create_bot(ben, name, id_now()).await.unwrap().user;
    let (old, new) = (bot("old-bot").await, bot("new-bot").await);
    let (groups, group) = (&world.services.groups, world.group(ann, &[ben, old]).await);
    let send =
        async || world.send(old, world.connection(), vec![(group, "hi")]).await.remove(0).err().map(|fault| fault.code);
    let add = async || groups.add(ann, group, vec![new], id_now()).await.err().map(|fault| fault.code);
    groups.edit(ann, group, GroupEdited::Muted { user: ben, until: FAR_FUTURE }, id_now()).await.unwrap();
    assert_eq!([send().await, add().await], [Some(Code::Muted); 2]);
    let link = groups.make_link(ann, group, (FAR_FUTURE, 9), id_now()).await.unwrap().text;
    assert_eq!(groups.join_by_link(new, &link, id_now()).await.unwrap_err().code, Code::Muted);
    groups.edit(ann, group, GroupEdited::Muted { user: ben, until: TimeMs(0) }, id_now()).await.unwrap();
    assert_eq!(send().await, None);
    groups.ban(ann, group, vec![ben], BanTerms::default(), id_now()).await.unwrap();
    assert_eq!([send().await, add().await], [Some(Code::NotMember), Some(Code::Banned)]);
    groups.unban(ann, group, vec![ben], id_now()).await.unwrap();
    assert_eq!(add().await, None);
}

/// Runs a request until it has written a record to the group, and then drops it, as a node does that stops.
async fn interrupt_after_first_record(world: &World, group: ConversationId, request: impl Future) {
    let head = || world.replica_of(group).read(|state, _| state.conversation(group).map(|row| row.last_seq));
    let (before, mut request) = (head(), pin!(request));
    poll_fn(|context| if head() == before { request.as_mut().poll(context).map(drop) } else { Poll::Ready(()) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mute_or_ban_covers_the_bots_without_a_retry_if_its_request_is_interrupted() {
    let world = world_with_bans(Limits::default()).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (groups, bot) =
        (&world.services.groups, world.services.create_bot(ben, "bens-bot", id_now()).await.unwrap().user);
    let (muted, banned) = (world.group(ann, &[ben, bot]).await, world.group(ann, &[ben, bot]).await);
    let mute = || groups.edit(ann, muted, GroupEdited::Muted { user: ben, until: FAR_FUTURE }, id_now());
    interrupt_after_first_record(&world, muted, mute()).await;
    interrupt_after_first_record(&world, banned, groups.ban(ann, banned, vec![ben], BanTerms::default(), id_now()))
        .await;
    world.later(Duration::from_secs(60)).await;
    let has_marks =
        async || world.sequencer.current_facts().await.unwrap().iter().any(|(name, _)| name.starts_with("group-bots/"));
    wait_for("the interrupted requests to be finished", async || !has_marks().await).await;
    for (group, code) in [(muted, Code::Muted), (banned, Code::NotMember)] {
        world.replica_of(group).read_barrier().await.unwrap();
        assert_eq!(world.send(bot, world.connection(), vec![(group, "hi")]).await.remove(0).unwrap_err().code, code);
    }
    mute().await.unwrap();
    assert!(!has_marks().await, "a request that completes leaves nothing behind");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mute_or_ban_that_a_bots_role_would_escape_is_refused() {
    let world = world_with_bans(Limits::default()).await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let bot = world.services.create_bot(ben, "bens-bot", id_now()).await.unwrap().user;
    let (groups, group) = (&world.services.groups, world.group(ann, &[ben, bot]).await);
    let mute = |actor, until| groups.edit(actor, group, GroupEdited::Muted { user: ben, until }, id_now());
    groups.edit(ann, group, GroupEdited::Roles { admin: true, users: vec![bot] }, id_now()).await.unwrap();
    assert!(mute(ann, FAR_FUTURE).await.unwrap_err().message.contains("is an admin"));
    assert_eq!(mute(cam, FAR_FUTURE).await.unwrap_err().code, Code::NotMember);
    mute(ann, TimeMs(0)).await.unwrap();

    let owned = world.group(bot, &[ben]).await;
    let refusal = groups.ban(SYSTEM_USER, owned, vec![ben], BanTerms::default(), id_now()).await.unwrap_err();
    assert!(refusal.message.contains("owns the group"), "{refusal}");
    assert_eq!(groups.ban(ann, group, vec![ben], BanTerms::default(), id_now()).await.unwrap().1, [ben]);
    let sent = world.send(bot, world.connection(), vec![(group, "hi")]).await.remove(0);
    assert_eq!(sent.unwrap_err().code, Code::NotMember);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_recent_activity_is_removed() {
    let world = world_with_bans(Limits::default()).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (services, bot) = (&world.services, world.services.create_bot(ben, "bens-bot", id_now()).await.unwrap().user);
    let group = world.group(ann, &[ben, bot]).await;
    let (kept, edited) = (world.say(ben, group, "kept").await, world.say(ben, group, "fine").await);
    world.later(Duration::from_secs(60)).await;
    world.say(bot, group, "spam").await;
    services.messages.edit(ben, (group, edited), id_now(), (Default::default(), "spam".into())).await.unwrap();
    services.messages.react(ben, (group, kept), id_now(), "spam", true).await.unwrap();
    services
        .groups
        .edit(ben, group, GroupEdited::Nicknamed { user: ben, name: "spam".into() }, id_now())
        .await
        .unwrap();
    services.groups.ban(ann, group, vec![ben], BanTerms::default(), id_now()).await.unwrap();
    for count in [2, 0] {
        let removed = services.moderation().await.unwrap().remove_activity_of_banned(ann, group, &[ben], 55).await;
        assert_eq!(removed.unwrap().count, count);
    }
    assert!(!world.shows(ann, group, "spam").await && world.shows(ann, group, "kept").await);
}
