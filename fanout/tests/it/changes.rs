//! Tests edits and reactions by comparing what each member sees with a reference model of all sends, changes and
//! recalls.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use fanout::service::HistoryQuery;
use fanout::{Changes, Code, Extras, Limits, ReactionCount, RequestError};
use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, UserId};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use prost::Message as _;
use sequencer::Record;
use sequencer::state::EditBody;
use skein_test_support::wait_for;

use crate::world::{World, id_now};

const REACTIONS: [&str; 3] = ["👍", "🎉", "no"];

/// A record in the test's reference model of a conversation.
#[derive(Clone, Debug)]
enum ModelRecord {
    /// A message: its sender, its versions (each with the seq_id of the record that wrote it, and whether it mentions
    /// everyone), and its reactions by user.
    Message {
        by: UserId,
        versions: Vec<(u64, String, bool)>,
        reactions: BTreeMap<&'static str, BTreeSet<UserId>>,
    },
    /// A recalled message.
    Recalled,
    /// An edit of the message with this seq_id.
    Edit(u64),
    Reacted,
    Recall,
    /// A membership record.
    Other,
}

/// A user's membership intervals, and the records that they have hidden.
#[derive(Clone, Default)]
struct Membership {
    intervals: Vec<(u64, u64)>,
    cleared: u64,
    hidden: BTreeSet<u64>,
}

/// The expected contents of a group.
#[derive(Default)]
struct Model {
    records: Vec<ModelRecord>,
    seats: BTreeMap<UserId, Membership>,
}

/// A record as a user reads it: its seq_id, text, edit count and reactions.
type RecordView = (u64, String, u32, Vec<(String, u32, bool)>);

impl Model {
    fn record_at(&self, seq: u64) -> &ModelRecord {
        &self.records[seq as usize - 1]
    }

    fn is_message(&self, seq: u64) -> bool {
        matches!(self.record_at(seq), ModelRecord::Message { .. })
    }

    fn is_current_member(&self, user: UserId) -> bool {
        self.seats[&user].intervals.last().is_some_and(|(_, end)| *end == u64::MAX)
    }

    fn has_access_to(&self, user: UserId, seq: u64) -> bool {
        let seat = &self.seats[&user];
        seq > seat.cleared && seat.intervals.iter().any(|(join, end)| (*join..*end).contains(&seq))
    }

    fn is_shown_to(&self, user: UserId, seq: u64) -> bool {
        self.has_access_to(user, seq) && !self.seats[&user].hidden.contains(&seq)
    }

    /// Returns the newest version of a message that a user can see: its text, the number of edits visible to the user,
    /// and whether it mentions them.
    fn newest_visible_version(&self, user: UserId, seq: u64) -> Option<(String, u32, bool)> {
        let ModelRecord::Message { versions, .. } = self.record_at(seq) else { return None };
        let (_, left) = *self.seats[&user].intervals.last().unwrap();
        let seen: Vec<_> = versions.iter().filter(|(at, ..)| *at < left).collect();
        seen.last().map(|(_, text, calls)| (text.clone(), seen.len() as u32 - 1, *calls))
    }

    fn expected_view(&self, user: UserId, seq: u64) -> RecordView {
        match self.record_at(seq) {
            ModelRecord::Message { reactions, .. } => {
                let (text, edits, _) = self.newest_visible_version(user, seq).unwrap();
                let known = reactions.iter().filter(|(_, by)| self.is_current_member(user) && !by.is_empty());
                let known = known.map(|(text, by)| (text.to_string(), by.len() as u32, by.contains(&user)));
                (seq, text, edits, known.collect())
            }
            ModelRecord::Edit(of) if self.is_shown_to(user, *of) => match self.record_at(*of) {
                ModelRecord::Message { versions, .. } => {
                    (seq, versions.iter().find(|(at, ..)| *at == seq).unwrap().1.clone(), 0, Vec::new())
                }
                _ => (seq, String::new(), 0, Vec::new()),
            },
            _ => (seq, String::new(), 0, Vec::new()),
        }
    }

    /// Counts the unread messages and the unread mentions from other users since the user last joined.
    fn unread_counts(&self, user: UserId) -> (u64, u64) {
        let (join, end) = *self.seats[&user].intervals.last().unwrap();
        let seen = (join..end.min(self.records.len() as u64 + 1)).filter(|seq| self.is_shown_to(user, *seq));
        let unread = seen.filter(|seq| matches!(self.record_at(*seq), ModelRecord::Message { by, .. } if *by != user));
        unread.fold((0, 0), |(all, calls), seq| {
            (all + 1, calls + u64::from(self.newest_visible_version(user, seq).unwrap().2))
        })
    }

    /// The record that a user's conversation list should preview: the newest visible message, or else the newest record
    /// that is not an edit or another change to a message.
    fn expected_preview(&self, user: UserId) -> Option<RecordView> {
        let shown = (1..=self.records.len() as u64).rev().filter(|seq| self.is_shown_to(user, *seq));
        let says = |seq: &u64| {
            !matches!(self.record_at(*seq), ModelRecord::Edit(_) | ModelRecord::Reacted | ModelRecord::Recall)
        };
        let was_sent = |seq: &u64| self.is_message(*seq) || matches!(self.record_at(*seq), ModelRecord::Recalled);
        let message = shown.clone().find(was_sent).filter(|_| self.is_current_member(user));
        message.or_else(|| shown.clone().find(says)).map(|seq| self.expected_view(user, seq))
    }
}

#[derive(Clone, Debug)]
enum Step {
    Say(usize, bool),
    Edit(Index, bool),
    React(usize, Index, usize, bool),
    Recall(Index),
    Hide(usize, Index),
    Clear(usize, Index),
    /// Adds the user if they are not a member, and removes them otherwise.
    Move(usize),
    Seal,
}

fn step_strategy() -> impl Strategy<Value = Step> {
    let at = any::<Index>;
    prop_oneof![
        8 => (0..4usize, any::<bool>()).prop_map(|(user, calls)| Step::Say(user, calls)),
        6 => (at(), any::<bool>()).prop_map(|(at, calls)| Step::Edit(at, calls)),
        8 => (0..4usize, at(), 0..3usize, any::<bool>()).prop_map(|(user, at, what, add)| Step::React(user, at, what, add)),
        2 => at().prop_map(Step::Recall),
        2 => (0..4usize, at()).prop_map(|(user, at)| Step::Hide(user, at)),
        1 => (0..4usize, at()).prop_map(|(user, at)| Step::Clear(user, at)),
        3 => (1..4usize).prop_map(Step::Move),
        1 => Just(Step::Seal),
    ]
}

struct Scenario {
    world: World,
    users: [UserId; 4],
    group: ConversationId,
    model: Model,
    texts: usize,
}

/// Builds message metadata (`Extras`) that mentions everyone if `calls` is true, and nobody otherwise.
fn encode_extras(calls: bool) -> Bytes {
    Extras { mentions_all: calls, ..Extras::default() }.encode_to_vec().into()
}

impl Scenario {
    async fn new() -> Scenario {
        let world = World::new().await;
        let users = world.users(["ann", "ben", "cam", "dee"]).await;
        let group = world.group(users[0], &users[1..]).await;
        let seat = Membership { intervals: vec![(1, u64::MAX)], ..Membership::default() };
        let model = Model {
            records: vec![ModelRecord::Other],
            seats: users.iter().map(|user| (*user, seat.clone())).collect(),
        };
        Scenario { world, users, group, model, texts: 0 }
    }

    fn next_text(&mut self) -> String {
        self.texts += 1;
        format!("text {}", self.texts)
    }

    fn next_seq_id(&self) -> u64 {
        self.model.records.len() as u64 + 1
    }

    /// Whether the user may currently change the message at `seq`.
    fn may_change(&self, user: UserId, seq: u64) -> bool {
        self.model.is_message(seq) && self.model.is_current_member(user) && self.model.has_access_to(user, seq)
    }

    async fn run_step(&mut self, step: Step) {
        let pick = |at: Index| at.index(self.model.records.len()) as u64 + 1;
        let message = |at: Index| {
            let messages: Vec<u64> = (1..self.next_seq_id()).filter(|seq| self.model.is_message(*seq)).collect();
            if messages.is_empty() { 1 } else { *at.get(&messages) }
        };
        match step {
            Step::Say(user, calls) => self.send_message(self.users[user], calls).await,
            Step::Edit(at, calls) => self.edit(message(at), calls).await,
            Step::React(user, at, what, add) => self.react(self.users[user], message(at), REACTIONS[what], add).await,
            Step::Recall(at) => self.recall(message(at)).await,
            Step::Hide(user, at) => {
                let (user, seq) = (self.users[user], pick(at));
                let done = self.world.services.conversations.hide(user, self.group, SeqId(seq)).await;
                if done.is_ok() {
                    self.model.seats.get_mut(&user).unwrap().hidden.insert(seq);
                }
            }
            Step::Clear(user, at) => {
                let (user, seq) = (self.users[user], pick(at));
                if self.world.services.conversations.clear(user, self.group, SeqId(seq)).await.is_ok() {
                    let seat = self.model.seats.get_mut(&user).unwrap();
                    seat.cleared = seat.cleared.max(seq);
                }
            }
            Step::Move(user) => self.toggle_membership(self.users[user]).await,
            Step::Seal => {
                for shard in self.world.replicas() {
                    shard.seal().await.unwrap();
                    shard.compact();
                }
            }
        }
    }

    async fn send_message(&mut self, by: UserId, calls: bool) {
        let (text, connection) = (self.next_text(), self.world.connection());
        let mut messages = self.world.counted(connection, vec![(self.group, &text)]);
        if calls {
            messages[0].kind = RecordKind::TEXT.with_extras();
            messages[0].body = fanout::extras::join(&encode_extras(true), text.as_bytes());
        }
        let sent = self.world.start_send(by, connection, messages).await.unwrap().remove(0);
        assert_eq!(
            sent.as_ref().ok().map(|stored| stored.seq.0),
            self.model.is_current_member(by).then_some(self.next_seq_id())
        );
        if sent.is_ok() {
            let versions = vec![(self.next_seq_id(), text, calls)];
            self.model.records.push(ModelRecord::Message { by, versions, reactions: BTreeMap::new() });
        }
    }

    async fn edit(&mut self, seq: u64, calls: bool) {
        let ModelRecord::Message { by, .. } = *self.model.record_at(seq) else { return };
        let (text, may, next) = (self.next_text(), self.may_change(by, seq), self.next_seq_id());
        let new = (if calls { encode_extras(true) } else { Bytes::new() }, Bytes::from(text.clone()));
        let edited = self.world.services.messages.edit(by, (self.group, SeqId(seq)), id_now(), new).await;
        assert_eq!(edited.ok(), may.then_some(SeqId(next)));
        if may {
            let ModelRecord::Message { versions, .. } = &mut self.model.records[seq as usize - 1] else {
                unreachable!()
            };
            versions.push((next, text, calls));
            self.model.records.push(ModelRecord::Edit(seq));
        }
    }

    async fn react(&mut self, user: UserId, seq: u64, what: &'static str, add: bool) {
        let (may, next) = (self.may_change(user, seq), self.next_seq_id());
        let reacted = self.world.services.messages.react(user, (self.group, SeqId(seq)), id_now(), what, add).await;
        assert_eq!(reacted.is_ok(), may, "{reacted:?}");
        if let ModelRecord::Message { reactions, .. } = &mut self.model.records[seq as usize - 1]
            && may
        {
            let by = reactions.entry(what).or_default();
            let has_changed = if add { by.insert(user) } else { by.remove(&user) };
            assert_eq!(reacted, Ok(SeqId(if has_changed { next } else { 0 })));
            self.model.records.extend(has_changed.then_some(ModelRecord::Reacted));
        }
    }

    async fn recall(&mut self, seq: u64) {
        let ModelRecord::Message { by, .. } = *self.model.record_at(seq) else { return };
        let recalled = self.world.services.removals.recall(by, self.group, SeqId(seq), id_now()).await;
        // Users can also recall messages that they have hidden or cleared, which others still see.
        assert_eq!(recalled.is_ok(), self.model.is_current_member(by));
        if recalled.is_ok() {
            self.model.records[seq as usize - 1] = ModelRecord::Recalled;
            self.model.records.push(ModelRecord::Recall);
        }
    }

    async fn toggle_membership(&mut self, user: UserId) {
        let (groups, next, is_in) =
            (&self.world.services.groups, self.next_seq_id(), self.model.is_current_member(user));
        let moved = match is_in {
            true => groups.remove(self.users[0], self.group, vec![user], id_now()).await,
            false => groups.add(self.users[0], self.group, vec![user], id_now()).await,
        };
        moved.unwrap();
        let intervals = &mut self.model.seats.get_mut(&user).unwrap().intervals;
        match is_in {
            true => intervals.last_mut().unwrap().1 = next + 1,
            false => intervals.push((next, u64::MAX)),
        }
        self.model.records.push(ModelRecord::Other);
    }

    async fn assert_matches_model(&self) {
        for user in self.users {
            let query = HistoryQuery {
                conversation: self.group,
                from: SeqId(1),
                to: SeqId(0),
                limit: 1000,
                newest_first: false,
            };
            let page = self.world.services.messages.history(user, query).await.unwrap();
            let lines: Vec<RecordView> = page.records.iter().map(|record| actual_view(record, &page.changes)).collect();
            let seen = (1..self.next_seq_id()).filter(|seq| self.model.is_shown_to(user, *seq));
            assert_eq!(lines, seen.map(|seq| self.model.expected_view(user, seq)).collect::<Vec<_>>(), "{user}");
            let row = self.world.services.conversations.list(user, 0, &[], true).await.unwrap().items.remove(0);
            assert_eq!((row.unread, row.mentions), self.model.unread_counts(user), "{row:?}");
            let last = row.last.map(|record| (record.head.seq.0, record_text(&record)));
            assert_eq!(last, self.model.expected_preview(user).map(|(seq, text, ..)| (seq, text)));
        }
    }
}

/// A record's text, which is empty for membership and reaction records.
fn record_text(record: &Record) -> String {
    let content = match record.head.kind {
        RecordKind::EDIT => {
            EditBody::decode(&record.body).map_or(&[][..], |edit| fanout::extras::split(edit.kind, edit.content).1)
        }
        kind if kind.is_countable() => fanout::extras::split(kind, &record.body).1,
        _ => &[],
    };
    String::from_utf8(content.to_vec()).unwrap()
}

fn actual_view(record: &Record, changes: &BTreeMap<SeqId, Changes>) -> RecordView {
    let Changes { edits, mut reactions, .. } = changes.get(&record.head.seq).cloned().unwrap_or_default();
    reactions.sort_by(|one, other| one.text.cmp(&other.text));
    let count = |one: ReactionCount| (one.text, one.count, one.is_own);
    (record.head.seq.0, record_text(record), edits, reactions.into_iter().map(count).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_member_sees_the_right_view_after_any_sends_edits_reactions_and_recalls() {
    let mut story = Scenario::new().await;
    let steps =
        prop::collection::vec(step_strategy(), 400).new_tree(&mut TestRunner::deterministic()).unwrap().current();
    for (n, step) in steps.into_iter().enumerate() {
        story.run_step(step).await;
        if n % 4 == 0 {
            story.assert_matches_model().await;
        }
    }
    let edits = story.model.records.iter().filter(|said| matches!(said, ModelRecord::Edit(_))).count();
    assert!(edits > 25, "something was edited: {edits}");
    for shard in story.world.replicas() {
        shard.seal().await.unwrap();
    }
    let story = Scenario { world: story.world.restarted().await, ..story };
    story.assert_matches_model().await;
}

fn error_code<T>(done: Result<T, RequestError>) -> Code {
    done.err().expect("it is refused").code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_its_sender_edits_a_message_and_its_versions_can_be_read() {
    let world = World::new().await;
    let [ann, ben, eve] = world.users(["ann", "ben", "eve"]).await;
    let group = world.group(ann, &[ben]).await;
    let message = (group, world.say(ann, group, "frist").await);
    let messages = &world.services.messages;
    let new = |text: &str| (Bytes::new(), Bytes::copy_from_slice(text.as_bytes()));
    assert_eq!(error_code(messages.edit(ben, message, id_now(), new("mine")).await), Code::NotAllowed);
    assert_eq!(error_code(messages.edit(eve, message, id_now(), new("mine")).await), Code::NoSuchConversation);
    assert_eq!(error_code(messages.edit(ann, (group, SeqId(1)), id_now(), new("?")).await), Code::NotAllowed);
    assert_eq!(error_code(messages.edit(ann, (group, SeqId(9)), id_now(), new("?")).await), Code::BadRange);
    assert_eq!(error_code(messages.edit(ann, message, id_now(), new(&"x".repeat(20_000))).await), Code::TooLong);
    let request = id_now();
    let edit = messages.edit(ann, message, request, new("first")).await.unwrap();
    assert_eq!(messages.edit(ann, message, request, new("first")).await, Ok(edit), "a retry is the same edit");
    assert_eq!(error_code(messages.edit(ann, message, request, new("other")).await), Code::IdempotencyConflict);
    let versions = messages.versions(ben, message, SeqId(0)).await.unwrap().versions;
    let said = |record: &Record| (record.head.seq, String::from_utf8(record.body.to_vec()).unwrap());
    assert_eq!(versions.iter().map(said).collect::<Vec<_>>(), [(message.1, "frist".into()), (edit, "first".into())]);
    world.services.removals.recall(ann, group, message.1, id_now()).await.unwrap();
    assert_eq!(error_code(messages.versions(ben, message, SeqId(0)).await), Code::BadRange, "all of them are gone");
    assert_eq!(error_code(messages.edit(ann, message, id_now(), new("back")).await), Code::BadRange);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_can_be_edited_only_until_the_deadline() {
    let world = World::with_limits(Limits { edit_seconds: 120, ..Limits::default() }).await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    let message = (group, world.say(ann, group, "a").await);
    let edit = async |text: &'static str| {
        let new = (Bytes::new(), Bytes::from_static(text.as_bytes()));
        world.services.messages.edit(ann, message, id_now(), new).await
    };
    edit("b").await.unwrap();
    world.later(std::time::Duration::from_secs(121)).await;
    // A shard's clock advances only when a log entry is appended, so send a message.
    world.say(ben, group, "time goes by").await;
    assert_eq!(error_code(edit("c").await), Code::NotAllowed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reaction_must_be_short_and_needs_write_permission() {
    let world = World::new().await;
    let [ann, ben, eve] = world.users(["ann", "ben", "eve"]).await;
    let group = world.group(ann, &[ben]).await;
    let message = (group, world.say(ann, group, "cake!").await);
    let react = async |user, text: &str, add| world.services.messages.react(user, message, id_now(), text, add).await;
    for bad in ["", " ", "a\nb"] {
        assert_eq!(error_code(react(ben, bad, true).await), Code::BadField);
    }
    assert_eq!(error_code(react(ben, &"x".repeat(65), true).await), Code::TooLong);
    assert_eq!(error_code(react(eve, "🎉", true).await), Code::NoSuchConversation);
    react(ben, "🎉", true).await.unwrap();
    assert_eq!(react(ben, "🎉", true).await, Ok(SeqId(0)), "it was so already");
    react(ann, "🎉", true).await.unwrap();
    react(ann, "yes", true).await.unwrap();
    let reactors = async |text: &str, after, limit| {
        world.services.messages.reactors(ben, message, text, after, limit).await.unwrap()
    };
    let both = vec!["🎉".to_string(), "yes".into()];
    let page = reactors("", UserId(0), 0).await;
    let mut expected = vec![(ann, both.clone()), (ben, vec!["🎉".into()])];
    expected.sort();
    assert_eq!((page.reactors, page.next_after), (expected.clone(), None));
    assert_eq!(reactors("yes", UserId(0), 0).await.reactors, [(ann, both)]);
    let first = reactors("", UserId(0), 1).await;
    assert_eq!((&first.reactors[..], first.next_after), (&expected[..1], Some(expected[0].0)));
    assert_eq!(reactors("", expected[0].0, 1).await.reactors, expected[1..]);
    for n in 2..32 {
        react(ann, &n.to_string(), true).await.unwrap();
    }
    assert_eq!(error_code(react(ann, "one more", true).await), Code::LimitReached);
    react(ann, "yes", false).await.unwrap();
    react(ann, "one more", true).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reactions_in_a_large_group_are_batched() {
    let world = World::with_limits(Limits { change_users: 1000, ..Limits::default() }).await;
    let names: [String; 201] = std::array::from_fn(|n| format!("user{n}"));
    let users = world.users(names.each_ref().map(|name| &name[..])).await;
    let group = world.group(users[0], &users[1..]).await;
    let message = (group, world.say(users[0], group, "hello, all").await);
    let connection = world.connection();
    world.attach(users[0], connection).await;
    let react = async |user, id, add| world.services.messages.react(user, message, id, "👋", add).await.unwrap();
    let (first, ids) = (id_now(), users.map(|_| id_now()));
    assert_eq!(react(users[1], first, true).await, SeqId(0));
    let all = users[2..].iter().zip(ids).map(|(user, id)| react(*user, id, true));
    assert!(join_all_futures(all).await.into_iter().all(|told| told == SeqId(0)));
    react(users[1], id_now(), false).await;
    react(users[1], first, true).await;
    let shard = world.replica_of(group);
    let last = shard.read(|state, _| state.conversation(group).unwrap().last_seq);
    assert!((4..8).contains(&last.0), "200 reactions are some records: {last}");
    wait_for("the last record", async || world.sink.of(connection).contains(&(group, last))).await;
    let query = HistoryQuery { conversation: group, from: SeqId(2), to: SeqId(2), limit: 1, newest_first: false };
    let page = world.services.messages.history(users[2], query).await.unwrap();
    let count = ReactionCount { text: "👋".into(), count: 199, is_own: true };
    assert_eq!(page.changes[&SeqId(2)].reactions, [count], "a late retry of what was taken back changes nothing");
    let (mut after, mut found) = (Some(UserId(0)), Vec::new());
    while let Some(last) = after {
        let page = world.services.messages.reactors(users[0], message, "", last, 50).await.unwrap();
        found.extend(page.reactors.into_iter().map(|(user, _)| user));
        after = page.next_after;
    }
    let mut expected = users[2..].to_vec();
    expected.sort();
    assert_eq!(found, expected);
}

/// Runs all the futures concurrently.
async fn join_all_futures<T>(all: impl Iterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let mut running: Vec<_> = all.map(Box::pin).collect();
    let mut done: Vec<Option<T>> = running.iter().map(|_| None).collect();
    std::future::poll_fn(|context| {
        for (future, done) in running.iter_mut().zip(&mut done).filter(|(_, done)| done.is_none()) {
            if let std::task::Poll::Ready(value) = future.as_mut().poll(context) {
                *done = Some(value);
            }
        }
        if done.iter().all(Option::is_some) { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
    done.into_iter().flatten().collect()
}
