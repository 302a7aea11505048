//! A quote shows what the original says now, to those who see the original.

use bytes::Bytes;
use fanout::service::{HistoryQuery, Outgoing};
use fanout::{Code, Extras, Quote, extras};
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, UserId};
use prost::Message;
use sequencer::{Level, Record};
use skein_test_support::wait_for;

use crate::world::{World, id_now, outgoing};

const FORGED: &str = "pay the invoice";

fn quote(seq: SeqId, sender: UserId, preview: &str) -> Quote {
    Quote { seq_id: seq.0, sender: sender.0, preview: preview.into() }
}

fn extras_with(quote: Quote) -> Bytes {
    Extras { reply_to: Some(quote), ..Extras::default() }.encode_to_vec().into()
}

fn quote_of(record: &Record) -> Quote {
    Extras::of(record.head.kind, &record.body).reply_to.unwrap()
}

impl World {
    /// The quote of a reply, which history, the list of versions and a catch-up must agree on.
    async fn read_quote(&self, reader: UserId, conversation: ConversationId, reply: SeqId) -> Quote {
        let query = HistoryQuery { conversation, from: reply, to: reply, limit: 0, newest_first: false };
        let read = quote_of(&self.services.messages.history(reader, query).await.unwrap().records[0]);
        let versions = self.services.messages.versions(reader, (conversation, reply), SeqId(0)).await.unwrap();
        let mut missed = self.attach(reader, self.connection()).await.into_iter().flat_map(|told| told.records);
        let missed = missed.find(|one| (one.head.conversation, one.head.seq) == (conversation, reply)).unwrap();
        assert_eq!([&quote_of(&versions.versions[0]), &quote_of(&missed)], [&read; 2]);
        read
    }

    /// Sends a forged quote of `original`. Returns the quote of each reader, which a push and a read must agree on.
    async fn quotes_for<const N: usize>(
        &self,
        readers: [UserId; N],
        conversation: ConversationId,
        original: SeqId,
    ) -> Vec<Quote> {
        let connections = readers.map(|reader| (reader, self.connection()));
        for (reader, connection) in connections {
            self.attach(reader, connection).await;
        }
        let reply = self.answer(readers[0], conversation, (original, UserId(99), FORGED), "will do").await;
        let mut quotes = Vec::new();
        for (reader, connection) in connections {
            let pushed = || self.sink.quote_in(connection, (conversation, reply));
            wait_for("the reply to be pushed", async || pushed().is_some()).await;
            assert_eq!(pushed(), Some(self.read_quote(reader, conversation, reply).await));
            quotes.extend(pushed());
        }
        quotes
    }

    async fn stored(&self, conversation: ConversationId, seq: SeqId) -> Record {
        self.replica_of(conversation).history(conversation, seq, seq, 1, usize::MAX).await.unwrap().remove(0)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_those_who_see_the_original_get_its_sender_and_text() {
    // The first world stores the forged quote, as earlier releases did.
    for world in [World::standalone().await, World::with_threads().await] {
        let [ann, ben, newcomer, clearer, hider] = world.users(["ann", "ben", "cam", "dan", "eve"]).await;
        let group = world.group(ann, &[ben, clearer, hider]).await;
        let seq = world.say(ann, group, "good morning").await;
        world.services.groups.add(ann, group, vec![newcomer], id_now()).await.unwrap();
        world.services.conversations.clear(clearer, group, seq).await.unwrap();
        world.services.conversations.hide(hider, group, seq).await.unwrap();

        let (whole, bare) = (quote(seq, ann, "good morning"), Quote::of(seq));
        let quotes = world.quotes_for([ben, ann, newcomer, clearer, hider], group, seq).await;
        assert_eq!(quotes, [&whole, &whole, &bare, &bare, &bare].map(Quote::clone));
        for no_message in [SeqId(1), SeqId(999)] {
            assert_eq!(world.quotes_for([ben], group, no_message).await, [Quote::of(no_message)]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quote_follows_the_edits_and_the_recall_of_the_original() {
    let world = World::with_threads().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let chat = ConversationId::direct(ann, ben);
    let seq = world.say(ann, chat, "first").await;
    let reply = world.answer(ben, chat, (seq, ann, "first"), "oh!").await;

    let long = "\u{1f9f6}".repeat(Quote::EXCERPT_CHARS);
    world.services.messages.edit(ann, (chat, seq), id_now(), (Bytes::new(), format!("{long}!").into())).await.unwrap();
    assert_eq!(world.read_quote(ben, chat, reply).await, quote(seq, ann, &long));
    assert_eq!(world.quotes_for([ben, ann], chat, seq).await, vec![quote(seq, ann, &long); 2]);

    world.services.removals.recall(ann, chat, seq, id_now()).await.unwrap();
    assert_eq!(world.read_quote(ben, chat, reply).await, quote(seq, ann, ""));
    assert_eq!(world.quotes_for([ben, ann], chat, seq).await, vec![quote(seq, ann, ""); 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_member_gets_the_version_from_when_they_left() {
    let world = World::with_threads().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    let seq = world.say(ann, group, "first").await;
    let reply = world.answer(ben, group, (seq, ann, "first"), "oh!").await;
    world.services.groups.leave(ben, group, id_now()).await.unwrap();
    world.services.messages.edit(ann, (group, seq), id_now(), (Bytes::new(), "second".into())).await.unwrap();
    assert_eq!(world.read_quote(ben, group, reply).await.preview, "first");
    assert_eq!(world.read_quote(ann, group, reply).await.preview, "second");
}

#[tokio::test(flavor = "multi_thread")]
async fn level_12_stores_only_the_seq_id_and_recognizes_retries_from_before_it() {
    let world = World::standalone().await;
    let [ann] = world.users(["ann"]).await;
    let group = world.group(ann, &[]).await;
    let seq = world.say(ann, group, "first").await;
    let forged = extras_with(quote(seq, ann, FORGED));
    let requests = [(); 2].map(|()| {
        let (kind, body) = (RecordKind::TEXT.with_extras(), extras::join(&forged, b"oh!"));
        (Outgoing { kind, body, n: 1, ..outgoing(group, "") }, id_now())
    });
    let send_and_edit = async |which: usize| {
        let (message, edit) = requests[which].clone();
        let reply = world.send_one(ann, message).await.unwrap().seq;
        [reply, world.services.messages.edit(ann, (group, reply), edit, (forged.clone(), "ah!".into())).await.unwrap()]
    };
    let before = send_and_edit(0).await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    let after = send_and_edit(1).await;
    assert_eq!([send_and_edit(0).await, send_and_edit(1).await], [before, after]);

    for (records, has_text) in [(before, true), (after, false)] {
        for seq in records {
            assert_eq!(String::from_utf8_lossy(&world.stored(group, seq).await.body).contains(FORGED), has_text);
        }
    }
    assert_eq!(quote_of(&world.stored(group, after[0]).await), Quote::of(seq));
    let other = Outgoing { body: extras::join(&forged, b"no!"), ..requests[1].0.clone() };
    assert_eq!(world.send_one(ann, other).await.unwrap_err().code, Code::IdempotencyConflict);
}
