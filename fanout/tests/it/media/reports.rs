//! The files of reported messages and avatars.

use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::Level;
use sequencer::state::{Profile, ReportSubject};
use skein_model::{ReportKind, ReportReason, ReportStatus};

use super::Scenario;
use crate::world::id_now;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_report_keeps_its_files_for_moderators_only() {
    let story = Scenario::new().await;
    story.world.sequencer.upgrade_shard_formats(Level::EIGHTH).await.unwrap();
    let (services, nowhere) = (&story.world.services, ConversationId::default());
    let [ann, ben, cam] = story.world.users(["ann", "ben", "cam"]).await;
    let group = story.world.group(ann, &[ben]).await;
    let (picture, avatar) = (story.upload(ben, group).await, story.upload(ben, nowhere).await);
    let seq = story.send(ben, group, &[picture]).await.unwrap().seq;
    let set_avatar = |user, avatar| services.relations.set_profile(user, Profile { avatar, ..Profile::default() });
    set_avatar(ben, avatar.0.to_string()).await.unwrap();
    // The id of someone else's file is only a text, and must not give a moderator that file.
    set_avatar(cam, picture.0.to_string()).await.unwrap();

    let moderation = services.moderation().await.unwrap();
    let message = ReportSubject { kind: ReportKind::Message, user: UserId(0), conversation: group, seq };
    let user = |user| ReportSubject { kind: ReportKind::User, user, conversation: nowhere, seq: SeqId(0) };
    for subject in [message, user(ben), user(cam)] {
        assert_eq!(moderation.report(ann, subject, ReportReason::Sexual, String::new(), None).await, Ok(true));
    }
    services.removals.recall(ben, group, seq, id_now()).await.unwrap();
    set_avatar(ben, String::new()).await.unwrap();
    story.collect_garbage().await;
    for (number, files) in [(1, vec![picture]), (2, vec![avatar]), (3, vec![])] {
        assert_eq!(Vec::from_iter(moderation.get(number).await.unwrap().files.into_keys()), files);
        for file in files {
            assert!(story.is_stored(file) && !story.can_download(ben, file).await, "its uploader must not notice");
        }
    }

    moderation.resolve(1, ReportStatus::Actioned, String::new(), false).await.unwrap();
    story.collect_garbage().await;
    assert_eq!((story.is_stored(picture), story.is_stored(avatar)), (false, true));
    assert!(moderation.get(1).await.unwrap().files.is_empty());
}
