//! Threads: sending, reading and editing replies. `model` checks counts and pages under removals.

mod model;

use bytes::Bytes;
use fanout::service::{HistoryQuery, Outgoing, SendOutcome, ThreadPage};
use fanout::{Code, Extras, Quote, RequestError, ThreadedExtras, extras};
use logstore::id::{ConversationId, SeqId, UserId};
use logstore::{BodyPlace, RecordKind};
use prost::Message;
use sequencer::{Level, Record};

use crate::world::{World, id_now, outgoing};

pub fn reply(conversation: ConversationId, root: SeqId, text: &str) -> Outgoing {
    let body = extras::join(&ThreadedExtras::new(Extras::default(), root).encode_to_vec(), text.as_bytes());
    Outgoing { kind: RecordKind::TEXT.with_extras(), body, n: 1, ..outgoing(conversation, "") }
}

fn page_from(conversation: ConversationId, from: SeqId, limit: usize, newest_first: bool) -> HistoryQuery {
    HistoryQuery { conversation, from, to: SeqId(0), limit, newest_first }
}

fn extras_of(record: &Record) -> ThreadedExtras {
    ThreadedExtras::of(record.head.kind, &record.body)
}

impl World {
    pub async fn with_threads() -> World {
        let world = World::new().await;
        world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
        world
    }

    pub async fn send_one(&self, sender: UserId, message: Outgoing) -> SendOutcome {
        self.start_send(sender, self.connection(), vec![message]).await.unwrap().remove(0)
    }

    pub async fn reply_in(&self, sender: UserId, conversation: ConversationId, root: SeqId) -> SeqId {
        self.send_one(sender, reply(conversation, root, "a reply")).await.unwrap().seq
    }

    async fn thread(
        &self,
        reader: UserId,
        conversation: ConversationId,
        root: SeqId,
    ) -> Result<ThreadPage, RequestError> {
        self.services.messages.thread(reader, root, page_from(conversation, SeqId(0), 0, false)).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_quotes_its_root_and_a_newcomer_can_join_the_thread() {
    let world = World::with_threads().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let group = world.group(ann, &[ben]).await;
    let root = world.say(ann, group, "a secret").await;
    world.services.groups.add(ann, group, vec![cam], id_now()).await.unwrap();
    let refused = world.send_one(cam, reply(group, root, "what?")).await.unwrap_err();
    assert_eq!((refused.code, refused.message.as_str()), (Code::BadRange, "thread: there is no message 2"));

    world.reply_in(ben, group, root).await;
    world.reply_in(cam, group, root).await;
    let whole = Quote { seq_id: root.0, sender: ann.0, preview: "a secret".into() };
    for (reader, quote) in [(ben, whole), (cam, Quote::of(root))] {
        let replies = world.thread(reader, group, root).await.unwrap().replies.records;
        let quotes: Vec<_> = replies.iter().map(|record| extras_of(record).extras.reply_to).collect();
        assert_eq!(quotes, vec![Some(quote); 2]);
    }
    let page = world.thread(cam, group, root).await.unwrap();
    assert!(page.root.records.is_empty() && !world.shows(cam, group, "secret").await);
    assert_eq!(world.thread(ben, group, root).await.unwrap().root.records[0].body, "a secret");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_root_refuses_only_its_own_message() {
    let world = World::with_threads().await;
    let [ann] = world.users(["ann"]).await;
    let group = world.group(ann, &[]).await;
    let (root, recalled) = (world.say(ann, group, "root").await, world.say(ann, group, "oops").await);
    world.services.removals.recall(ann, group, recalled, id_now()).await.unwrap();
    let first = world.reply_in(ann, group, root).await;
    let bad = [
        (SeqId(1), Code::BadField),
        (recalled, Code::BadRange),
        (first, Code::BadField),
        (first.next(), Code::BadRange),
        (SeqId(u64::MAX), Code::BadRange),
    ];
    for (root, code) in bad {
        assert_eq!(world.thread(ann, group, root).await.unwrap_err().code, code, "{root}");
    }
    let roots = bad.iter().map(|(root, _)| *root).chain([root]);
    let messages = roots.zip(1..).map(|(root, n)| Outgoing { n, ..reply(group, root, "?") }).collect();
    let mut outcomes = world.start_send(ann, world.connection(), messages).await.unwrap();
    assert_eq!(outcomes.pop().unwrap().unwrap().seq, first.next());
    let errors: Vec<_> = outcomes.into_iter().map(Result::unwrap_err).collect();
    assert_eq!(Vec::from_iter(errors.iter().map(|error| error.code)), bad.map(|(_, code)| code));
    assert_eq!(errors[2].message, "thread: record 5 is itself a reply; name the root of its thread, 2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recalled_root_keeps_its_thread_and_a_retry_outlives_both() {
    let world = World::with_threads().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let direct = world.services.conversations.open_direct(ann, ben).await.unwrap().conversation;
    let root = world.say(ann, direct, "root").await;
    let message = reply(direct, root, "once");
    let first = world.send_one(ben, message.clone()).await.unwrap().seq;
    let recall = |seq| world.services.removals.recall_as_operator(direct, seq, id_now());
    recall(root).await.unwrap();
    let second = world.reply_in(ann, direct, root).await;
    let page = world.thread(ben, direct, root).await.unwrap();
    assert_eq!((page.root.records[0].head.body, page.root.threads[&root].count), (BodyPlace::Removed, 2));

    recall(first).await.unwrap();
    recall(second).await.unwrap();
    assert_eq!(world.send_one(ben, reply(direct, root, "late")).await.unwrap_err().code, Code::BadRange);
    let retried = world.send_one(ben, message.clone()).await.unwrap();
    assert_eq!((retried.seq, retried.duplicate), (first, true));
    let other = Outgoing { client_msg_id: message.client_msg_id, ..reply(direct, root, "twice") };
    assert_eq!(world.send_one(ben, other).await.unwrap_err().code, Code::IdempotencyConflict);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_neither_loses_nor_changes_the_thread() {
    let world = World::with_threads().await;
    let [ann] = world.users(["ann"]).await;
    let group = world.group(ann, &[]).await;
    let (root, other) = (world.say(ann, group, "root").await, world.say(ann, group, "other").await);
    let seq = world.reply_in(ann, group, root).await;
    let edit = async |seq, thread, id| {
        let extras = ThreadedExtras::new(Extras::default(), thread).encode_to_vec().into();
        world.services.messages.edit_with(ann, (group, seq), id, (extras, Bytes::from("new")), false).await
    };
    for (seq, thread) in [(seq, other), (other, root)] {
        assert_eq!(edit(seq, thread, id_now()).await.unwrap_err().code, Code::BadField);
    }
    let sent = extras_of(&world.thread(ann, group, root).await.unwrap().replies.records[0]);
    let mut edits = Vec::new();
    for (thread, id) in [(SeqId(0), id_now()), (root, id_now())] {
        edits.push((thread, id, edit(seq, thread, id).await));
        let page = world.thread(ann, group, root).await.unwrap().replies;
        assert!(page.records[0].body.ends_with(b"new") && page.changes[&seq].edits as usize == edits.len());
        assert_eq!(extras_of(&page.records[0]), sent);
    }
    world.services.removals.recall(ann, group, seq, id_now()).await.unwrap();
    for (thread, id, first) in edits {
        assert_eq!(edit(seq, thread, id).await, first, "a retry");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_replies_are_paged_by_size() {
    let world = World::with_threads().await;
    let [ann] = world.users(["ann"]).await;
    let group = world.group(ann, &[]).await;
    let (root, text) = (world.say(ann, group, "root").await, "x".repeat(16_000));
    let messages = (1..=20).map(|n| Outgoing { n, ..reply(group, root, &text) }).collect();
    world.start_send(ann, world.connection(), messages).await.unwrap();
    let first = world.thread(ann, group, root).await.unwrap().replies;
    let query = page_from(group, first.next_from.unwrap(), 0, false);
    let second = world.services.messages.thread(ann, root, query).await.unwrap();
    assert!(second.root.records.is_empty() && second.replies.next_from.is_none());
    let seqs = first.records.iter().chain(&second.replies.records).map(|record| record.head.seq.0);
    assert_eq!(Vec::from_iter(seqs), Vec::from_iter(3..23));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_below_level_11_refuses_replies_and_names_the_remedy() {
    let world = World::standalone().await;
    world.sequencer.upgrade_shard_formats(Level::TENTH).await.unwrap();
    let [ann] = world.users(["ann"]).await;
    let group = world.group(ann, &[]).await;
    let root = world.say(ann, group, "root").await;
    let refused = world.send_one(ann, reply(group, root, "?")).await.unwrap_err();
    assert!(refused.code == Code::NotAllowed && refused.message.contains("skein cluster upgrade"), "{refused}");
    assert_eq!(world.thread(ann, group, root).await.unwrap().summary.count, 0);
}
