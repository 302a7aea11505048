//! Tests disappearing messages by comparing what readers see with a reference model of all messages and their
//! lifetimes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use fanout::Code;
use fanout::service::HistoryQuery;
use logstore::BodyPlace;
use logstore::id::{ConversationId, SeqId, UserId};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use sequencer::Record;
use skein_test_support::wait_for;

use crate::world::{World, id_now};

const MINUTE_MS: u64 = 60_000;

/// A message's conversation, sender and minute of expiry.
#[derive(Clone, Copy, Debug)]
struct ModelMessage {
    place: usize,
    seq: SeqId,
    sender: UserId,
    over: Option<u64>,
    /// The message's lifetime in minutes. 0 means no expiry.
    lasts: u64,
}

#[derive(Clone, Debug)]
enum Step {
    Say(usize, usize),
    /// Sets how many minutes the messages sent from now on last before they expire. 0 means no expiry.
    Last(usize, u64),
    Wait(u64),
    Edit(prop::sample::Index),
    Read(usize, usize),
    Seal,
}

fn step_strategy() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => (0..2usize, 0..2usize).prop_map(|(place, user)| Step::Say(place, user)),
        2 => (0..2usize, prop::sample::select(vec![0, 25, 55])).prop_map(|(place, minutes)| Step::Last(place, minutes)),
        // Waits are multiples of 10 minutes and lifetimes are not. No wait therefore ends exactly when a message
        // expires, so the test's real running time cannot affect the result.
        3 => (1..3u64).prop_map(|tens| Step::Wait(tens * 10)),
        3 => any::<prop::sample::Index>().prop_map(Step::Edit),
        1 => (0..2usize, 0..2usize).prop_map(|(place, user)| Step::Read(place, user)),
        1 => Just(Step::Seal),
    ]
}

/// Two users who talk in a group and in their 1:1.
struct Scenario {
    world: World,
    users: [UserId; 2],
    places: [ConversationId; 2],
    lasts: [u64; 2],
    said: Vec<ModelMessage>,
    read: BTreeMap<(usize, UserId), SeqId>,
    minute: u64,
}

impl Scenario {
    async fn new() -> Scenario {
        let world = World::new().await;
        let users = world.users(["ann", "ben"]).await;
        let direct = world.services.conversations.open_direct(users[0], users[1]).await.unwrap().conversation;
        let places = [world.group(users[0], &users[1..]).await, direct];
        Scenario { world, users, places, lasts: [0; 2], said: Vec::new(), read: BTreeMap::new(), minute: 0 }
    }

    async fn run_step(&mut self, step: Step) {
        match step {
            Step::Say(place, user) => {
                let (sender, text) = (self.users[user], format!("message {};", self.said.len()));
                let seq = self.world.say(sender, self.places[place], &text).await;
                let over = (self.lasts[place] > 0).then(|| self.minute + self.lasts[place]);
                self.said.push(ModelMessage { place, seq, sender, over, lasts: self.lasts[place] });
            }
            Step::Last(place, minutes) => {
                let groups = &self.world.services.groups;
                let said = groups.set_lifetime(self.users[0], self.places[place], minutes * MINUTE_MS, id_now()).await;
                assert_eq!(said.unwrap() == SeqId(0), self.lasts[place] == minutes, "what is so already is not said");
                self.lasts[place] = minutes;
            }
            Step::Wait(minutes) => {
                self.minute += minutes;
                self.world.later(Duration::from_millis(minutes * MINUTE_MS)).await;
            }
            Step::Edit(at) if !self.said.is_empty() => self.edit(at.index(self.said.len())).await,
            Step::Edit(_) => {}
            Step::Read(place, user) => {
                let Some(last) = self.said.iter().rfind(|said| said.place == place) else { return };
                let (user, receipts) = (self.users[user], &self.world.services.receipts);
                assert_eq!(receipts.read(user, &[(self.places[place], last.seq)]).await, []);
                receipts.flush().await;
                self.read.insert((place, user), last.seq);
            }
            Step::Seal => self.world.seal().await,
        }
    }

    async fn edit(&mut self, n: usize) {
        let ModelMessage { place, seq, sender, lasts, .. } = self.said[n];
        let content = Bytes::from(format!("message {n}; again"));
        let messages = &self.world.services.messages;
        let edited = messages.edit(sender, (self.places[place], seq), id_now(), (Bytes::new(), content)).await;
        let may = self.is_unexpired(&self.said[n]) && lasts == self.lasts[place];
        assert_eq!(edited.is_ok(), may, "message {n}: {edited:?}");
    }

    fn is_unexpired(&self, said: &ModelMessage) -> bool {
        said.over.is_none_or(|over| over > self.minute)
    }

    fn unexpired_messages(&self, place: usize) -> Vec<ModelMessage> {
        self.said.iter().copied().filter(|said| said.place == place && self.is_unexpired(said)).collect()
    }

    /// Checks that none of these records contains the text of an expired message.
    fn check_none_expired<'a>(&self, records: impl IntoIterator<Item = &'a Record>, place: &str) {
        let messages = records.into_iter().filter_map(message_number_in);
        let over: Vec<usize> = messages.filter(|n| !self.is_unexpired(&self.said[*n])).collect();
        assert!(over.is_empty(), "messages {over:?} are over, and are read {place}");
    }

    async fn assert_matches_model(&self) {
        for user in self.users {
            for (place, conversation) in self.places.into_iter().enumerate() {
                let read = self.history(user, conversation).await;
                let messages = read.iter().filter(|record| record.head.kind.is_countable());
                let seen: Vec<SeqId> = messages.clone().map(|record| record.head.seq).collect();
                assert_eq!(seen, self.unexpired_messages(place).iter().map(|said| said.seq).collect::<Vec<_>>());
                assert!(messages.clone().all(|record| record.head.body != BodyPlace::Removed), "none is gone before");
                self.check_none_expired(&read, "in history");
            }
            self.check_conversation_summaries(user).await;
        }
        for conversation in self.places {
            let shard = self.world.replica_of(conversation);
            let all = shard.history(conversation, SeqId(1), SeqId(u64::MAX), usize::MAX, usize::MAX).await.unwrap();
            self.check_none_expired(&all, "by whoever reads the log");
        }
    }

    async fn check_conversation_summaries(&self, user: UserId) {
        let listed = self.world.services.conversations.list(user, 0, &[], false).await.unwrap().items;
        self.check_none_expired(listed.iter().filter_map(|row| row.last.as_deref()), "in a list");
        let connection = self.world.connection();
        let attached = self.world.attach(user, connection).await;
        self.world.detach(connection, user);
        self.check_none_expired(attached.iter().flat_map(|answer| &answer.records), "by who comes back");
        for row in listed.iter().chain(attached.iter().flat_map(|answer| &answer.rows)) {
            let place = self.places.iter().position(|conversation| *conversation == row.conversation);
            let place = place.expect("nobody has told them anything else");
            let read = self.read.get(&(place, user)).copied().unwrap_or_default();
            let unread =
                self.unexpired_messages(place).iter().filter(|said| said.sender != user && said.seq > read).count();
            assert_eq!((row.unread, row.lifetime_ms), (unread as u64, self.lasts[place] * MINUTE_MS), "{row:?}");
        }
    }

    /// The whole history, read in small pages.
    async fn history(&self, user: UserId, conversation: ConversationId) -> Vec<Record> {
        let (mut records, mut from) = (Vec::new(), Some(SeqId(1)));
        while let Some(next) = from {
            let query = HistoryQuery { conversation, from: next, to: SeqId(0), limit: 7, newest_first: false };
            let page = self.world.services.messages.history(user, query).await.unwrap();
            records.extend(page.records);
            from = page.next_from;
        }
        records
    }
}

/// The number of the test message whose original or edited text a record contains.
fn message_number_in(record: &Record) -> Option<usize> {
    let text = String::from_utf8_lossy(&record.body);
    text.split_once("message ")?.1.split(';').next()?.parse().ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_is_readable_exactly_until_it_expires() {
    let mut story = Scenario::new().await;
    let steps =
        prop::collection::vec(step_strategy(), 150).new_tree(&mut TestRunner::deterministic()).unwrap().current();
    for step in steps {
        story.run_step(step).await;
        story.assert_matches_model().await;
    }
    let over = story.said.iter().filter(|said| !story.is_unexpired(said)).count();
    assert!(over > 10 && over + 10 < story.said.len(), "{over} of {} are over", story.said.len());
    story.world = story.world.restarted().await;
    story.world.later(Duration::from_millis(story.minute * MINUTE_MS)).await;
    story.assert_matches_model().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_message_is_neither_delivered_nor_changed() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (group, services) = (world.group(ann, &[ben]).await, &world.services);
    let said = services.groups.set_lifetime(ann, group, MINUTE_MS, id_now()).await.unwrap();
    let seq = world.say(ann, group, "a secret").await;
    let messages = &services.messages;
    let again = (Bytes::new(), Bytes::from_static(b"no secret"));
    messages.edit(ann, (group, seq), id_now(), again.clone()).await.unwrap();
    messages.react(ben, (group, seq), id_now(), "+1", true).await.unwrap();
    world.later(Duration::from_millis(2 * MINUTE_MS)).await;
    let refused = [
        messages.versions(ben, (group, seq), SeqId(0)).await.unwrap_err(),
        messages.reactors(ben, (group, seq), "", UserId(0), 0).await.unwrap_err(),
        messages.react(ben, (group, seq), id_now(), "+2", true).await.unwrap_err(),
        messages.edit(ann, (group, seq), id_now(), again).await.unwrap_err(),
    ];
    assert_eq!(refused.map(|fault| fault.code), [Code::BadRange; 4]);
    assert_eq!(services.removals.recall(ann, group, seq, id_now()).await, Ok(SeqId(0)), "it is gone already");
    let row = services.conversations.list(ben, 0, &[], false).await.unwrap().items.remove(0);
    assert_eq!((row.unread, row.last.map(|last| last.head.seq)), (0, Some(said)), "what is left is that it would go");
    for ms in [1, 999, u64::MAX] {
        let refused = services.groups.set_lifetime(ann, group, ms, id_now()).await.unwrap_err();
        assert_eq!(refused.code, Code::BadField, "{ms} ms");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_keeps_the_changes_to_a_lasting_message_that_lie_between_expired_ones() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (group, services) = (world.group(ann, &[ben]).await, &world.services);
    let (mistake, liked) = (world.say(ann, group, "a mistake").await, world.say(ann, group, "liked").await);
    let set = services.groups.set_lifetime(ann, group, MINUTE_MS, id_now()).await.unwrap();
    let (fleeting, regretted) = (world.say(ann, group, "fleeting").await, world.say(ann, group, "regretted").await);
    let recall = services.removals.recall(ann, group, mistake, id_now()).await.unwrap();
    services.removals.recall(ann, group, regretted, id_now()).await.unwrap();
    services.messages.react(ben, (group, fleeting), id_now(), "+1", true).await.unwrap();
    let reaction = services.messages.react(ben, (group, liked), id_now(), "+1", true).await.unwrap();
    world.say(ann, group, "fleeting too").await;
    world.later(Duration::from_millis(2 * MINUTE_MS)).await;
    let fresh = services.groups.set_lifetime(ann, group, 0, id_now()).await.unwrap();

    let assert_gap_has_the_changes = async || {
        for (from, to, newest_first) in [(set, SeqId(0), false), (SeqId(0), set, true)] {
            let (mut next, mut seqs) = (Some(from), Vec::new());
            while let Some(from) = next {
                let query = HistoryQuery { conversation: group, from, to, limit: 1, newest_first };
                let page = services.messages.history(ben, query).await.unwrap();
                assert!(page.records.iter().all(|record| record.head.body != BodyPlace::Removed));
                seqs.extend(page.records.iter().map(|record| record.head.seq));
                next = page.next_from;
            }
            seqs.sort_unstable();
            assert_eq!(seqs, [set, recall, reaction, fresh]);
        }
    };
    assert_gap_has_the_changes().await;
    let shard = world.replica_of(group);
    shard.seal_and_compact().await.unwrap();
    wait_for("the compaction", async || shard.compact_plans().await.unwrap().is_empty()).await;
    assert_gap_has_the_changes().await;
}
