//! Uploads as avatars: who can download them, and when they are deleted.

use std::time::Duration;

use fanout::{Code, Limits};
use logstore::id::{ConversationId, LogIndex, MediaId, UserId};
use sequencer::state::{Erasure, Profile};
use sequencer::{Command, GroupEdited, GroupSet, Joining, Level, MediaStep, People};
use skein_test_support::wait_for;

use super::{DAY, Scenario};
use crate::world::{World, id_now};

const NO_CONVERSATION: ConversationId = ConversationId(0);

fn profile_with_avatar(avatar: impl ToString) -> Profile {
    Profile { avatar: avatar.to_string(), ..Profile::default() }
}

impl Scenario {
    async fn with_avatars(limits: Limits) -> Scenario {
        let story = Scenario::with_limits(limits).await;
        story.world.sequencer.upgrade_shard_formats(Level::THIRD).await.unwrap();
        story
    }

    async fn set_avatar(&self, user: UserId, avatar: impl ToString) -> Result<(), Code> {
        self.world.services.relations.set_profile(user, profile_with_avatar(avatar)).await.map_err(|fault| fault.code)
    }

    async fn set_group(&self, actor: UserId, group: ConversationId, set: GroupSet) -> Result<(), Code> {
        let edited = self.world.services.groups.edit(actor, group, GroupEdited::Set(set), id_now()).await;
        edited.map(drop).map_err(|fault| fault.code)
    }

    async fn set_group_avatar(&self, actor: UserId, group: ConversationId, media: MediaId) -> Result<(), Code> {
        self.set_group(actor, group, GroupSet { avatar: Some(media.0.to_string()), ..GroupSet::default() }).await
    }

    /// Uploads a picture and makes it the user's avatar.
    async fn new_avatar(&self, user: UserId) -> MediaId {
        let media = self.upload(user, NO_CONVERSATION).await;
        self.set_avatar(user, media.0).await.unwrap();
        media
    }

    /// Uploads a picture and makes it the group's avatar.
    async fn new_group_avatar(&self, actor: UserId, group: ConversationId) -> MediaId {
        let media = self.upload(actor, NO_CONVERSATION).await;
        self.set_group_avatar(actor, group, media).await.unwrap();
        media
    }

    /// Advances the clock until unused files have expired, then runs media garbage collection.
    async fn sweep_next_day(&self) {
        self.world.later(DAY + Duration::from_secs(1)).await;
        self.collect_garbage().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_users_avatar_is_public_and_kept_until_it_is_replaced() {
    let story = Scenario::with_avatars(Limits::default()).await;
    let [ann, eve] = story.world.users(["ann", "eve"]).await;
    let first = story.upload(ann, NO_CONVERSATION).await;
    assert!(!story.can_download(eve, first).await, "it is no avatar yet");
    story.set_avatar(ann, first.0).await.unwrap();
    story.sweep_next_day().await;
    assert!(story.is_stored(first) && story.can_download(eve, first).await);

    let second = story.new_avatar(ann).await;
    assert!(!story.can_download(eve, first).await && story.can_download(eve, second).await);
    story.collect_garbage().await;
    assert_eq!((story.is_stored(first), story.is_stored(second)), (false, true));
    story.set_avatar(ann, "https://example.org/ann.png").await.unwrap();
    story.collect_garbage().await;
    assert!(!story.is_stored(second));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_groups_avatar_is_visible_with_the_group() {
    let story = Scenario::with_avatars(Limits::default()).await;
    let [ann, ben, cam, eve] = story.world.users(["ann", "ben", "cam", "eve"]).await;
    let (group, groups) = (story.world.group(ann, &[ben]).await, &story.world.services.groups);
    let first = story.new_group_avatar(ann, group).await;
    groups.add(ann, group, vec![cam], id_now()).await.unwrap();
    assert!(story.can_download(ben, first).await && story.can_download(cam, first).await);
    assert!(!story.can_download(eve, first).await);

    groups.remove(ann, group, vec![ben], id_now()).await.unwrap();
    let second = story.new_group_avatar(ann, group).await;
    assert!(!story.can_download(ben, second).await && !story.can_download(cam, first).await);
    story.set_group(ann, group, GroupSet { joining: Some(Joining::Open), ..GroupSet::default() }).await.unwrap();
    assert!(story.can_download(eve, second).await);
    story.collect_garbage().await;
    assert_eq!((story.is_stored(first), story.is_stored(second)), (false, true));

    groups.dissolve(ann, group, id_now()).await.unwrap();
    story.collect_garbage().await;
    assert!(!story.is_stored(second));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_groups_avatar_outlives_a_restart_and_its_uploaders_membership() {
    let story = Scenario::with_avatars(Limits::default()).await;
    let [ann, ben] = story.world.users(["ann", "ben"]).await;
    let group = story.world.group(ann, &[ben]).await;
    let media = story.new_group_avatar(ann, group).await;
    story.world.services.groups.leave(ann, group, id_now()).await.unwrap();
    story.world.seal().await;

    let world = story.world.restarted().await;
    let story = Scenario { store: world.keep_media(), world };
    story.store.0.lock().insert(media);
    story.sweep_next_day().await;
    assert!(story.is_stored(media) && story.can_download(ben, media).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn using_another_users_file_as_an_avatar_neither_publishes_nor_retains_it() {
    let story = Scenario::with_avatars(Limits::default()).await;
    let [ann, ben, eve] = story.world.users(["ann", "ben", "eve"]).await;
    let (direct, group) = (ConversationId::direct(ann, ben), story.world.group(ben, &[eve]).await);
    let private = story.upload(ann, direct).await;
    story.send(ann, direct, &[private]).await.unwrap();
    story.set_avatar(ben, private.0).await.unwrap();
    story.set_group_avatar(ben, group, private).await.unwrap();
    story.set_avatar(eve, private.0).await.unwrap();
    assert!(!story.can_download(eve, private).await);

    let public = story.new_avatar(ann).await;
    assert_eq!(story.send(eve, group, &[public]).await.unwrap_err().code, Code::NoSuchMedia);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_stays_while_a_message_or_an_avatar_uses_it() {
    let story = Scenario::with_avatars(Limits::default()).await;
    let [ann, ben] = story.world.users(["ann", "ben"]).await;
    let direct = ConversationId::direct(ann, ben);
    let sent = story.new_avatar(ann).await;
    story.send(ann, direct, &[sent]).await.unwrap();
    let recalled = story.new_avatar(ann).await;
    let seq = story.send(ann, direct, &[recalled]).await.unwrap().seq;
    story.world.services.removals.recall(ann, direct, seq, id_now()).await.unwrap();
    story.sweep_next_day().await;
    for media in [sent, recalled] {
        assert!(story.is_stored(media) && story.can_download(ben, media).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn avatars_are_deleted_with_an_erased_user_or_a_deleted_account() {
    let story = Scenario::with_avatars(Limits::default()).await;
    let [ann, ben, cam] = story.world.users(["ann", "ben", "cam"]).await;
    let (group, services) = (story.world.group(ann, &[ben]).await, &story.world.services);
    let gone = [story.new_avatar(ann).await, story.new_group_avatar(ann, group).await, story.new_avatar(cam).await];
    let kept = story.new_avatar(ben).await;
    services.delete_account(cam, false).await.unwrap();
    services.removals.erase(ann).await.unwrap();
    let is_erased = || story.world.nodes.iter().all(|node| node.services.removals.erasures().is_empty());
    wait_for("the erasure", async || is_erased()).await;
    for media in gone {
        assert!(!story.can_download(ben, media).await);
    }
    story.collect_garbage().await;
    assert_eq!((gone.map(|media| story.is_stored(media)), story.is_stored(kept)), ([false; 3], true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn avatar_references_left_pending_by_a_crash_are_resolved_from_the_profile() {
    let story = Scenario::with_avatars(Limits::default()).await;
    let [ann] = story.world.users(["ann"]).await;
    let (set, lost) = (story.upload(ann, NO_CONVERSATION).await, story.upload(ann, NO_CONVERSATION).await);
    let home = story.world.replica_of_media(set);
    for media in [set, lost] {
        let refer = MediaStep::ReferAvatar { media, of: ConversationId::system(ann), attempt: 1, avatars_max: 1 };
        home.execute(Command::Media(Box::new(refer))).await.unwrap();
    }
    story.collect_garbage().await;
    assert!(story.is_stored(set) && story.is_stored(lost), "the change may be on its way");
    home.execute(Command::People(Box::new(People::SetProfile { user: ann, profile: profile_with_avatar(set.0) })))
        .await
        .unwrap();
    story.sweep_next_day().await;
    story.sweep_next_day().await;
    assert_eq!((story.is_stored(set), story.is_stored(lost)), (true, false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_number_of_avatars_that_use_one_file_is_limited() {
    let story = Scenario::with_avatars(Limits { media_messages: 2, media_uploads: 1, ..Limits::default() }).await;
    let [ann, ben] = story.world.users(["ann", "ben"]).await;
    let (own, foreign) = (story.world.group(ann, &[ben]).await, story.world.group(ben, &[ann]).await);
    let media = story.new_avatar(ann).await;
    // Neither a repeated nor a refused avatar change adds a reference to the file.
    for _ in 0..3 {
        assert_eq!(story.set_avatar(ann, media.0).await, Ok(()));
        assert_eq!(story.set_group_avatar(ann, foreign, media).await, Err(Code::NotAllowed));
    }
    assert_eq!(story.set_group_avatar(ann, own, media).await, Ok(()));
    assert_eq!(story.set_avatar(ann, media.0).await, Err(Code::LimitReached));
    assert!(story.world.create_media(ann, NO_CONVERSATION).await.is_ok(), "an avatar is not an open upload");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_profile_set_before_the_upgrade_gets_its_avatar_afterwards() {
    let story = Scenario::in_world(World::standalone().await);
    let [ann, eve] = story.world.users(["ann", "eve"]).await;
    story.world.sequencer.upgrade_shard_formats(Level::SECOND).await.unwrap();
    let refused = story.world.create_media(ann, NO_CONVERSATION).await.unwrap_err();
    assert!(refused.code == Code::NotAllowed && refused.message.contains("skein cluster upgrade"), "{refused}");
    let media = story.upload(ann, ConversationId::direct(ann, ann)).await;
    story.set_avatar(ann, media.0).await.unwrap();
    assert!(!story.can_download(eve, media).await);

    story.world.sequencer.upgrade_shard_formats(Level::THIRD).await.unwrap();
    assert!(story.can_download(eve, media).await);
    story.sweep_next_day().await;
    assert!(story.is_stored(media) && story.can_download(eve, media).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erasure_deletes_an_avatar_that_an_interrupted_attempt_has_released() {
    let story = Scenario::with_avatars(Limits::default()).await;
    let [ann] = story.world.users(["ann"]).await;
    let media = story.upload(ann, NO_CONVERSATION).await;
    let home = story.world.replica_of_media(media);
    let refer = MediaStep::ReferAvatar { media, of: ConversationId::system(ann), attempt: 1, avatars_max: 1 };
    home.execute(Command::Media(Box::new(refer))).await.unwrap();
    story.world.later(Duration::from_secs(1)).await;
    let erasure = Erasure { user: ann, upto: LogIndex(0), asked: story.world.sequencer.clock().now() };
    story.world.later(Duration::from_secs(1)).await;
    home.execute(Command::Media(Box::new(MediaStep::ReleaseAvatar { media, attempt: 1 }))).await.unwrap();
    home.seal().await.unwrap();

    assert_eq!(story.world.services.media.erase_files(erasure).await, Ok(true));
    assert!(!story.is_stored(media));
}
