//! Edge cases of edits and reactions: late retries, edits that make messages longer, and many changes after one
//! message.

use std::time::Duration;

use bytes::Bytes;
use fanout::service::HistoryQuery;
use fanout::{Code, Extras, Limits};
use logstore::id::{ClientMsgId, SeqId};
use prost::Message;
use sequencer::Level;

use crate::world::{World, id_now};

fn edit_content(text: &str) -> (Bytes, Bytes) {
    (Bytes::new(), Bytes::copy_from_slice(text.as_bytes()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_of_an_accepted_change_succeeds_after_the_deadline_or_the_messages_removal() {
    let world = World::with_limits(Limits { edit_seconds: 60, ..Limits::default() }).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    let message = (group, world.say(ann, group, "frist").await);
    let messages = &world.services.messages;
    let (edit, reaction) = (id_now(), id_now());
    let edited = messages.edit(ann, message, edit, edit_content("first")).await.unwrap();
    let reacted = messages.react(ben, message, reaction, "👍", true).await.unwrap();
    let again = async || {
        assert_eq!(messages.edit(ann, message, edit, edit_content("first")).await, Ok(edited));
        assert_eq!(messages.react(ben, message, reaction, "👍", true).await, Ok(reacted));
        let other_edit = messages.edit(ann, message, edit, edit_content("other")).await;
        let other_reaction = messages.react(ben, message, reaction, "👎", true).await;
        let other_message = messages.edit(ann, (group, SeqId(99)), edit, edit_content("first")).await;
        let codes = [other_edit, other_reaction, other_message].map(|it| it.unwrap_err().code);
        assert_eq!(codes, [Code::IdempotencyConflict; 3]);
    };
    world.later(Duration::from_secs(61)).await;
    world.say(ben, group, "time goes by").await;
    assert_eq!(messages.edit(ann, message, id_now(), edit_content("1st")).await.unwrap_err().code, Code::NotAllowed);
    again().await;
    world.services.removals.recall(ann, group, message.1, id_now()).await.unwrap();
    assert_eq!(messages.react(ben, message, id_now(), "👍", true).await.unwrap_err().code, Code::BadRange);
    assert_eq!(messages.edit(ann, message, reaction, edit_content("1st")).await.unwrap_err().code, Code::BadRange);
    again().await;
    world.services.removals.trim(group, reacted.next()).await.unwrap();
    assert_eq!(messages.edit(ann, message, edit, edit_content("first")).await, Ok(edited));
    for (age_ms, code) in [(1000_u128, Code::BadRange), (600_000, Code::Expired)] {
        let unknown = ClientMsgId(edit.0 - (age_ms << 80));
        assert_eq!(messages.edit(ann, message, unknown, edit_content("first")).await.unwrap_err().code, code);
    }
    assert_eq!(messages.edit(ann, message, id_now(), edit_content("first")).await.unwrap_err().code, Code::BadRange);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_edit_succeeds_after_a_recall_has_removed_the_data_that_it_kept() {
    let world = World::new().await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    let (messages, message, edit) = (&world.services.messages, (group, world.say(ann, group, "a").await), id_now());
    let extras = Extras { extra: "data".into(), ..Extras::default() }.encode_to_vec();
    messages.edit(ann, message, id_now(), (extras.into(), "b".into())).await.unwrap();
    let edited = messages.edit(ann, message, edit, edit_content("c")).await.unwrap();
    world.services.removals.recall(ann, group, message.1, id_now()).await.unwrap();
    assert_eq!(messages.edit(ann, message, edit, edit_content("c")).await, Ok(edited));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_stays_within_its_size_when_edits_have_grown_its_messages() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    let long = "x".repeat(16_000);
    for _ in 0..40 {
        let seq = world.say(ann, group, "a").await;
        world.services.messages.edit(ann, (group, seq), id_now(), edit_content(&long)).await.unwrap();
    }
    let (mut next, mut seqs) = (Some(SeqId(1)), Vec::new());
    while let Some(from) = next {
        let query = HistoryQuery { conversation: group, from, to: SeqId(0), limit: 500, newest_first: false };
        let page = world.services.messages.history(ben, query).await.unwrap();
        assert!(page.records.iter().map(|record| record.body.len()).sum::<usize>() < 300 << 10);
        seqs.extend(page.records.iter().map(|record| record.head.seq.0));
        next = page.next_from;
    }
    assert_eq!(seqs, (1..=81).collect::<Vec<u64>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_conversation_list_previews_the_newest_message_even_after_hundreds_of_reactions() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    world.say(ann, group, "before").await;
    let message = (group, world.say(ann, group, "hello").await);
    for n in 0..250 {
        world.services.messages.react(ben, message, id_now(), "👍", n % 2 == 0).await.unwrap();
    }
    let row = world.services.conversations.list(ben, 0, &[], false).await.unwrap().items.remove(0);
    assert_eq!(row.last.map(|record| (record.head.seq, record.body)), Some((message.1, Bytes::from_static(b"hello"))));
    assert_eq!(row.unread, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_who_returns_reads_the_edits_and_recalls_from_their_absence() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (group, services) = (world.group(ann, &[ben]).await, &world.services);
    let (edited, recalled) = (world.say(ann, group, "old").await, world.say(ann, group, "mistake").await);
    let texts = async || {
        let query = HistoryQuery { conversation: group, from: edited, to: recalled, limit: 0, newest_first: false };
        let records = services.messages.history(ben, query).await.unwrap().records;
        records.iter().map(|record| String::from_utf8(record.body.to_vec()).unwrap()).collect::<Vec<_>>()
    };
    services.groups.leave(ben, group, id_now()).await.unwrap();
    services.messages.edit(ann, (group, edited), id_now(), edit_content("new")).await.unwrap();
    services.removals.recall(ann, group, recalled, id_now()).await.unwrap();
    assert_eq!(texts().await, ["old", ""]);

    let (joined, _) = services.groups.add(ann, group, vec![ben], id_now()).await.unwrap();
    assert_eq!(texts().await, ["new", ""]);
    assert_eq!(services.messages.versions(ben, (group, edited), SeqId(0)).await.unwrap().versions.len(), 2);
    let attached = world.attach(ben, world.connection()).await;
    let sent = attached.iter().flat_map(|answer| &answer.records).filter(|record| record.head.conversation == group);
    assert_eq!(sent.map(|record| record.head.seq).collect::<Vec<_>>(), [joined], "a catch-up would have the old text");

    services.groups.leave(ben, group, id_now()).await.unwrap();
    services.messages.edit(ann, (group, edited), id_now(), edit_content("newer")).await.unwrap();
    assert_eq!(texts().await, ["new", ""]);
}
