//! A moderator's removal of the texts that a group shows outside its history: its name, and the reasons of its bans.

use std::time::Duration;

use fanout::service::{ContentField, ContentPlace, HistoryQuery, RetentionPolicy};
use fanout::{Code, RequestError};
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::{ReportSubject, SignalBody};
use sequencer::{BanTerms, GroupEdited, GroupSet, Joining, Level};
use skein_model::{ReportKind, ReportReason, ReportStatus};
use skein_test_support::wait_for;

use crate::world::{World, all, id_now};

async fn world_with_moderation() -> World {
    let world = World::new().await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    world
}

async fn remove(
    world: &World,
    field: ContentField,
    conversation: ConversationId,
    seq: SeqId,
) -> Result<(), RequestError> {
    let place = ContentPlace { conversation, seq, user: UserId(0), recipient: UserId(0), reaction: String::new() };
    world.services.moderation().await?.remove(field, place).await
}

/// The texts of the signals that a user can read.
async fn signal_texts(world: &World, user: UserId) -> Vec<String> {
    let conversation = ConversationId::system(user);
    let query = HistoryQuery { conversation, from: SeqId(0), to: SeqId(0), limit: 0, newest_first: false };
    let records = world.services.messages.history(user, query).await.unwrap().records;
    let signals = records.iter().filter(|record| record.head.kind == RecordKind::SIGNAL);
    signals.filter_map(|record| Some(SignalBody::decode(&record.body)?.text)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_group_name_leaves_signals_and_former_members_lists() {
    let world = world_with_moderation().await;
    let [ann, ben, cam, dee, eve, fay] = world.users(["ann", "ben", "cam", "dee", "eve", "fay"]).await;
    let groups = &world.services.groups;
    let edit = async |user, group, what| groups.edit(user, group, what, id_now()).await.unwrap();
    let named =
        |name: &str| GroupSet { name: Some(name.into()), joining: Some(Joining::Requested), ..Default::default() };
    let (group, other) = (world.group(ann, &[ben, cam]).await, world.group(ann, &[]).await);
    edit(ann, other, GroupEdited::Invited(vec![dee])).await;
    edit(ann, group, GroupEdited::Roles { admin: true, users: vec![ben] }).await;
    let first_name = edit(ann, group, GroupEdited::Set(named("BAD 1"))).await;
    edit(ann, group, GroupEdited::Invited(vec![dee])).await;
    edit(ann, group, GroupEdited::Set(named("BAD 2"))).await;
    edit(ann, group, GroupEdited::Invited(vec![eve])).await;
    groups.join(fay, group, id_now()).await.unwrap();
    edit(ann, group, GroupEdited::Declined(vec![fay])).await;
    groups.ban(ann, group, vec![cam], BanTerms { until: TimeMs(0), reason: String::new() }, id_now()).await.unwrap();
    let title = async || {
        let rows = world.services.conversations.list(cam, 0, &[], true).await.unwrap().items;
        rows.into_iter().find(|row| row.conversation == group).unwrap().title
    };

    // This removal also waits until all of the group's signals have arrived.
    remove(&world, ContentField::Message, group, first_name).await.unwrap();
    for user in [ann, ben, eve, fay] {
        assert_eq!(signal_texts(&world, user).await, ["BAD 2"], "{user}");
    }
    assert!(!signal_texts(&world, dee).await.contains(&"BAD 1".to_owned()));
    assert_eq!(title().await, "BAD 2");

    for _ in 0..2 {
        remove(&world, ContentField::GroupName, group, SeqId(0)).await.unwrap();
    }
    for user in [ann, ben, eve, fay] {
        assert!(signal_texts(&world, user).await.is_empty(), "{user}");
    }
    assert_eq!(title().await, "Group");
    wait_for("the other group's invitation", async || signal_texts(&world, dee).await == ["a group"]).await;

    edit(ann, other, GroupEdited::Dissolved).await;
    remove(&world, ContentField::GroupName, other, SeqId(0)).await.unwrap();
    assert!(signal_texts(&world, dee).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_the_record_of_a_ban_empties_its_reason_and_keeps_the_ban() {
    let world = world_with_moderation().await;
    let [ann, ben, cam, dee] = world.users(["ann", "ben", "cam", "dee"]).await;
    let (groups, group) = (&world.services.groups, world.group(ann, &[ben]).await);
    // 2080-01-01.
    let until = TimeMs(3_471_292_800_000);
    let terms = |reason: &str| BanTerms { until, reason: reason.into() };
    let (record, _) = groups.ban(ann, group, vec![ben, cam], terms("BAD"), id_now()).await.unwrap();
    groups.ban(ann, group, vec![dee], terms("spam"), id_now()).await.unwrap();
    let (lifted, _) = groups.unban(ann, group, vec![cam], id_now()).await.unwrap();
    for _ in 0..2 {
        remove(&world, ContentField::Message, group, record).await.unwrap();
    }
    let bans = groups.bans(ann, group, UserId(0), 0).await.unwrap().bans;
    let mut expected = [(ben, until, ""), (dee, until, "spam")];
    expected.sort();
    assert_eq!(Vec::from_iter(bans.iter().map(|(user, ban)| (*user, ban.until, ban.reason.as_str()))), expected);
    assert_eq!(remove(&world, ContentField::Message, group, lifted).await.unwrap_err().code, Code::NotAllowed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_groups_admins_remove_its_content_and_nothing_else() {
    let world = world_with_moderation().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (services, conversation) = (&world.services, world.group(ann, &[ben]).await);
    let (moderation, seq) = (services.moderation().await.unwrap(), world.say(ann, conversation, "hello").await);
    services.messages.react(ben, (conversation, seq), id_now(), "rude", true).await.unwrap();
    let remove = async |admin, field| {
        let place = ContentPlace { conversation, seq, user: ben, recipient: UserId(0), reaction: "rude".into() };
        moderation.remove_as_admin(admin, field, place).await.map_err(|fault| fault.code)
    };
    assert_eq!(remove(ben, ContentField::Message).await, Err(Code::NotAllowed));
    assert_eq!(remove(cam, ContentField::Reaction).await, Err(Code::NoSuchConversation));
    assert_eq!(remove(ann, ContentField::ProfileBio).await, Err(Code::BadField));
    assert_eq!(remove(ann, ContentField::Reaction).await, Ok(()));
    assert!(!world.shows(ann, conversation, "rude").await && world.shows(ann, conversation, "hello").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_outlasts_its_authors_account_until_a_resolution_an_erasure_or_its_expiry() {
    let world = world_with_moderation().await;
    let [ann, ben, cam, dee] = world.users(["ann", "ben", "cam", "dee"]).await;
    let conversation = world.group(ann, &[ben, cam, dee]).await;
    let before = world.say(ann, conversation, "hello").await;
    for user in [ben, cam, dee] {
        let seq = world.say(user, conversation, "a threat").await;
        let subject = ReportSubject { kind: ReportKind::Message, user, conversation, seq };
        let moderation = world.services.moderation().await.unwrap();
        moderation.report(ann, subject, ReportReason::Violence, String::new(), None).await.unwrap();
        world.services.delete_own_account(user, true).await.unwrap();
    }
    world.seal().await;
    let world = world.restarted().await;
    let moderation = world.services.moderation().await.unwrap();
    let copies = async |number| moderation.get(number).await.unwrap().report.content.len();
    let details = moderation.get(1).await.unwrap();
    assert_eq!(
        (details.conversation_name.as_str(), details.context.len(), details.context[0].0),
        ("a group", 1, before)
    );
    assert_eq!([copies(1).await, copies(2).await, copies(3).await], [1, 1, 1]);

    moderation.resolve(1, ReportStatus::Actioned, String::new(), false).await.unwrap();
    world.services.removals.erase(cam).await.unwrap();
    assert_eq!([copies(1).await, copies(2).await, copies(3).await], [0, 0, 1]);
    world.services.retain_by(RetentionPolicy { default: Default::default(), every: Duration::from_millis(50) });
    for days in [91, 2, 2] {
        world.later(Duration::from_secs(days * 86_400)).await;
    }
    wait_for("the copy to expire", async || copies(3).await == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operators_erasure_of_a_bot_or_its_owner_drops_the_bots_held_copies() {
    let world = world_with_moderation().await;
    let [ann, ben, cam, dee] = world.users(["ann", "ben", "cam", "dee"]).await;
    let (services, mut bots) = (&world.services, Vec::new());
    let moderation = services.moderation().await.unwrap();
    for (owner, name) in [(ben, "bens-bot"), (cam, "cams-bot"), (dee, "dees-bot")] {
        let user = services.create_bot(owner, name, id_now()).await.unwrap().user;
        let conversation = world.group(ann, &[user]).await;
        let seq = world.say(user, conversation, "a threat").await;
        let subject = ReportSubject { kind: ReportKind::Message, user, conversation, seq };
        moderation.report(ann, subject, ReportReason::Violence, String::new(), None).await.unwrap();
        bots.push(user);
    }
    services.remove_bot(ben, bots[0], true).await.unwrap();
    services.delete_own_account(cam, true).await.unwrap();
    services.delete_own_account(dee, true).await.unwrap();
    let copies = async || all((1..=3).map(async |n| moderation.get(n).await.unwrap().report.content.len())).await;
    assert_eq!(copies().await, [1, 1, 1]);
    services.delete_account(ben, true).await.unwrap();
    assert_eq!(copies().await, [0, 1, 1]);
    services.removals.erase(cam).await.unwrap();
    services.removals.erase(bots[2]).await.unwrap();
    assert_eq!(copies().await, [0, 0, 0]);
}
