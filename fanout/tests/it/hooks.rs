//! Tests of webhooks, with mock receivers.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fanout::hook::{self, Hook, Hooks, Outside, Position, Post, Wanted};
use fanout::push::Pushed;
use fanout::tail::Presence;
use fanout::{Code, Limits};
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::RecordKind;
use logstore::id::*;
use sequencer::state::{ConversationRow, GroupRow, Interval, MemberRow};
use sequencer::{Clock, Import, ImportId, ImportedRecord, Record, Retention, SystemClock};
use skein_test_support::{TIMEOUT, wait_for, within_timeout};
use tokio::sync::mpsc;

use crate::world::{World, id_now};

/// The URL of a mock webhook receiver that answers its first request with 410 Gone.
const GONE_RECEIVER_URL: &str = "gone";

/// One webhook request as received: the webhook's name, and each event's conversation, seq_id and log position.
type ReceivedBody = (String, Vec<(ConversationId, SeqId, Position)>);

struct MockReceiver {
    got: mpsc::UnboundedSender<Bytes>,
    /// The number of webhook requests that the receiver will still refuse.
    refuses: AtomicU64,
    refusal: Pushed,
}

impl Post for MockReceiver {
    fn post(&self, body: Bytes) -> BoxFuture<'_, Pushed> {
        let refuses = self.refuses.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        let said = match refuses {
            Ok(_) => self.refusal.clone(),
            Err(_) => {
                self.got.send(body).unwrap();
                Pushed::Accepted
            }
        };
        std::future::ready(said).boxed()
    }
}

/// A mock webhook transport. Each line of a request body ends with a message's text. In place of a URL, a test gives a
/// number: how many requests the mock receiver should refuse.
struct MockTransport(mpsc::UnboundedSender<Bytes>);

impl Outside for MockTransport {
    fn receiver(&self, _: &str, url: &str, _: &str) -> Result<Arc<dyn Post>, String> {
        let (refuses, refusal) = match url.starts_with(GONE_RECEIVER_URL) {
            true => (1, Pushed::Unregistered),
            false => (url.parse().map_err(|_| "not a number".to_owned())?, Pushed::Later { after: Duration::ZERO }),
        };
        Ok(Arc::new(MockReceiver { got: self.0.clone(), refuses: AtomicU64::new(refuses), refusal }))
    }

    fn receiver_of_user(&self, name: &str, url: &str, secret: &str) -> Result<Arc<dyn Post>, String> {
        self.receiver(name, url, secret)
    }

    fn records(&self, told: &hook::WebhookEvent<'_>, records: &[Record]) -> Bytes {
        let line = |one: &Record| {
            let position = Position::At(told.shard, one.head.index);
            format!("\n{} {} {position} {:?}", one.head.conversation.0, one.head.seq.0, one.body)
        };
        (told.hook.to_owned() + &records.iter().map(line).collect::<String>()).into()
    }

    fn presences(&self, hook: &str, presences: &[Presence], _: TimeMs) -> Bytes {
        format!("{hook}: {} people", presences.len()).into()
    }
}

pub struct ReceivedRequests(mpsc::UnboundedReceiver<Bytes>);

impl ReceivedRequests {
    async fn next_request(&mut self) -> ReceivedBody {
        let body = within_timeout("a webhook request", self.0.recv()).await.unwrap();
        let text = String::from_utf8(body.to_vec()).unwrap();
        let mut lines = text.lines();
        let name = lines.next().unwrap().to_owned();
        let event = |line: &str| {
            let parts: Vec<&str> = line.split(' ').collect();
            let conversation = ConversationId(parts[0].parse().unwrap());
            (conversation, SeqId(parts[1].parse().unwrap()), parts[2].parse().unwrap())
        };
        (name, lines.map(event).collect())
    }

    /// Collects webhook request bodies until one of them contains `text`.
    pub async fn collect_until_text(&mut self, text: &str) -> String {
        let mut told = String::new();
        while !told.contains(text) {
            let body = within_timeout("a webhook request", self.0.recv()).await.unwrap();
            told.push_str(std::str::from_utf8(&body).unwrap());
        }
        told
    }

    /// Collects a hook's events for a conversation, up to record `last`.
    async fn collect_events_until(
        &mut self,
        hook: &str,
        conversation: ConversationId,
        last: u64,
    ) -> Vec<(u64, Position)> {
        let mut seqs = Vec::new();
        while seqs.last().is_none_or(|(seq, _)| *seq != last) {
            let (name, events) = self.next_request().await;
            let of = events.into_iter().filter(|(of, ..)| name == hook && *of == conversation);
            seqs.extend(of.map(|(_, seq, position)| (seq.0, position)));
        }
        seqs
    }
}

pub fn mock_webhook(name: &str, refuses: u64) -> Hook {
    let wanted = Wanted { messages: true, groups: true, presence: false };
    Hook { name: name.into(), url: refuses.to_string(), secret: "secret".into(), wanted }
}

/// The webhook service of every node. It dereferences to that of the node which the tests call.
pub struct Webhooks(Vec<Arc<Hooks>>);

impl Deref for Webhooks {
    type Target = Hooks;

    fn deref(&self) -> &Hooks {
        &self.0[0]
    }
}

pub fn start_webhooks(world: &World) -> (Webhooks, ReceivedRequests) {
    let (got, told) = mpsc::unbounded_channel();
    let transport = Arc::new(MockTransport(got));
    let hooks = world.nodes.iter().map(|node| Hooks::start(Arc::clone(&node.sequencer), transport.clone()));
    (Webhooks(hooks.collect()), ReceivedRequests(told))
}

fn seq_ids(told: &[(u64, Position)]) -> Vec<u64> {
    told.iter().map(|(seq, _)| *seq).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_gets_every_event_in_order_and_a_dead_receiver_delays_no_other() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    let (hooks, mut told) = start_webhooks(&world);
    hooks.set(mock_webhook("dead", u64::MAX)).await.unwrap();
    hooks.set(mock_webhook("slow", 2)).await.unwrap();
    for text in ["a", "b", "c"] {
        world.say(ann, group, text).await;
    }
    // Records written before the webhook was added are not sent. Record 1 created the group.
    assert_eq!(seq_ids(&told.collect_events_until("slow", group, 4).await), [2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_caught_up_reports_presence_to_a_webhook_that_was_set_elsewhere() {
    let world = World::new().await;
    let ((here, _), (elsewhere, mut told)) = (start_webhooks(&world), start_webhooks(&world));
    let wanted = Wanted { presence: true, ..Wanted::default() };
    here.set(Hook { wanted, ..mock_webhook("people", 0) }).await.unwrap();
    let elsewhere = elsewhere.0.last().unwrap();
    elsewhere.catch_up().await.unwrap();
    elsewhere.visited(&[Presence::gone(UserId(1), TimeMs(1))]);
    assert_eq!(told.collect_until_text("people").await, "people: 1 people");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_from_a_log_position_includes_records_in_segments_and_survives_a_restart() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (hooks, mut told) = start_webhooks(&world);
    hooks.set(mock_webhook("archive", 0)).await.unwrap();
    let group = world.group(ann, &[ben]).await;
    for text in ["a", "b"] {
        world.say(ann, group, text).await;
    }
    let first = told.collect_events_until("archive", group, 3).await;
    assert_eq!(seq_ids(&first), [1, 2, 3]);
    world.replica_of(group).seal().await.unwrap();
    drop(hooks);

    let world = world.restarted().await;
    let (hooks, mut told) = start_webhooks(&world);
    world.say(ben, group, "c").await;
    assert_eq!(told.collect_events_until("archive", group, 4).await.last().unwrap().0, 4, "it goes on by itself");
    hooks.replay("archive", first[1].1).await.unwrap();
    assert_eq!(seq_ids(&told.collect_events_until("archive", group, 4).await), [2, 3, 4]);
    hooks.replay("archive", Position::Since(TimeMs(0))).await.unwrap();
    assert_eq!(seq_ids(&told.collect_events_until("archive", group, 4).await), [1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_whose_receiver_answers_410_gone_is_disabled_until_it_is_replayed() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (hooks, mut told) = start_webhooks(&world);
    let gone = Hook { url: GONE_RECEIVER_URL.into(), ..mock_webhook("archive", 0) };
    let flag = async |is_set: bool| {
        let matches = |flag: Option<&str>| (flag.is_some() == is_set).then_some(());
        wait_for("the webhook's disabled state", async || {
            matches(world.sequencer.facts().get("disabled/webhook/archive"))
        })
        .await;
    };
    hooks.set(gone.clone()).await.unwrap();
    let group = world.group(ann, &[ben]).await;
    flag(true).await;
    assert!(hooks.is_disabled(&gone) && !hooks.is_disabled(&mock_webhook("archive", 0)));
    world.say(ann, group, "a").await;
    hooks.replay("archive", Position::Since(TimeMs(0))).await.unwrap();
    assert_eq!(seq_ids(&told.collect_events_until("archive", group, 2).await), [1, 2]);

    // Changing the URL creates a new mock receiver, which answers its first request with 410 Gone.
    hooks.set(Hook { url: format!("{GONE_RECEIVER_URL}-again"), ..gone }).await.unwrap();
    world.say(ann, group, "b").await;
    flag(true).await;
    hooks.remove("archive").await.unwrap();
    flag(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_omits_recalled_content_and_quotes_of_it() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let group = world.group(ann, &[ben]).await;
    let secret = world.say(ann, group, "a secret").await;
    world.answer(ben, group, (secret, ann, "a secret"), "oh!").await;
    world.services.removals.recall(ann, group, secret, id_now()).await.unwrap();
    world.say(ann, group, "the end").await;

    let (hooks, mut told) = start_webhooks(&world);
    hooks.set(mock_webhook("archive", 0)).await.unwrap();
    hooks.replay("archive", Position::Since(TimeMs(0))).await.unwrap();
    let told = told.collect_until_text("the end").await;
    assert!(told.contains("oh!") && !told.contains("a secret"), "{told}");
}

/// Builds the import steps that add three messages from `sender` to a group.
fn import_commands(group: ConversationId, sender: UserId) -> Vec<Import> {
    let (import, sent) = (ImportId(7), TimeMs(SystemClock.now().0 - 60_000));
    let client_id = |seq: u64| ClientMsgId(u128::from(sent.0) << 80 | 7 << 76 | 2 << 62 | u128::from(seq));
    let server_id = |seq: u64| ServerMsgId::pack(sent, ShardId(9), seq as u16);
    let row = GroupRow {
        name: "elsewhere".into(),
        owner: sender,
        creator: sender,
        request: client_id(0),
        asked: BodyHash(0),
        member_count: 1,
        created: sent,
    };
    let row = ConversationRow {
        last_seq: SeqId(3),
        last_ordinal: Ordinal(3),
        last_index: LogIndex(0),
        last_time: sent,
        direct: None,
        group: Some(Box::new(row)),
        upkeep: None,
        settings: None,
    };
    let intervals = [Interval { join: SeqId(1), end: None }].into_iter().collect();
    let members = vec![(sender, MemberRow { intervals, visible_from: SeqId(1), ..MemberRow::blank() })];
    let record = |seq: u64| {
        let body = Bytes::from(format!("number {seq}"));
        Import::Record(ImportedRecord {
            conversation: group,
            import,
            seq: SeqId(seq),
            ordinal: Ordinal(seq),
            kind: RecordKind::TEXT,
            sender,
            server_msg_id: server_id(seq),
            client_msg_id: client_id(seq),
            body_hash: sequencer::Send::hash_of(RecordKind::TEXT, &body),
            time: sent,
            body: Some(body),
        })
    };
    let begin = [
        Import::Ids { last_record: server_id(100), last_user: UserId(1) },
        Import::Begin { conversation: group, import, row },
        Import::Members { conversation: group, import, members },
    ];
    let (last_seq, last_ordinal, last_time) = (SeqId(3), Ordinal(3), sent);
    let end = Import::End { conversation: group, import, last_seq, last_ordinal, last_time, members: 1 };
    begin.into_iter().chain((1..=3).map(record)).chain([end]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_gets_no_imported_records_even_in_a_full_replay() {
    let world = World::new().await;
    let [ann] = world.users(["ann"]).await;
    let (hooks, _told) = start_webhooks(&world);
    hooks.set(mock_webhook("archive", 0)).await.unwrap();
    let group = ConversationId::group(1 << 40);
    let shard = world.replica_of(group);
    let beside = (1 << 40 | 1..).map(ConversationId::group).find(|one| world.replica_of(*one).id() == shard.id());
    let mut steps = import_commands(group, ann);
    // Leave a second import on the same shard unfinished.
    let others = import_commands(beside.unwrap(), ann);
    steps.extend(others.into_iter().filter(|step| !matches!(step, Import::End { .. })));
    let taken = world.services.imports.take(steps).await;
    assert!(taken.iter().all(Result::is_ok), "{taken:?}");
    shard.seal().await.unwrap();
    drop(hooks);

    // After a restart, the records in segment files are no longer in memory, so they are read from disk.
    let world = world.restarted().await;
    let (hooks, mut told) = start_webhooks(&world);
    world.say(ann, group, "goes on").await;
    for _ in 0..2 {
        let (_, events) = told.next_request().await;
        let events: Vec<_> = events.into_iter().map(|(of, seq, _)| (of, seq)).collect();
        assert_eq!(events, [(group, SeqId(4))]);
        hooks.replay("archive", Position::Since(TimeMs(0))).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hooks_are_validated_listed_and_removed() {
    let world = World::new().await;
    let (hooks, _told) = start_webhooks(&world);
    let refused = async |hook| hooks.set(hook).await.unwrap_err().code;
    assert_eq!(refused(mock_webhook("Big Name", 0)).await, Code::BadField);
    assert_eq!(refused(Hook { url: "nowhere".into(), ..mock_webhook("a", 0) }).await, Code::BadField);
    assert_eq!(refused(Hook { url: "1".repeat(1000), ..mock_webhook("a", 0) }).await, Code::TooLong);
    assert_eq!(refused(Hook { wanted: Wanted::default(), ..mock_webhook("a", 0) }).await, Code::BadField);
    assert_eq!(hooks.replay("a", Position::Since(TimeMs(0))).await.unwrap_err().code, Code::BadField);
    assert!(hooks.list().is_empty(), "what is refused is not kept");
    for n in 0..16 {
        hooks.set(mock_webhook(&format!("h{n}"), 0)).await.unwrap();
    }
    assert_eq!(refused(mock_webhook("one-more", 0)).await, Code::LimitReached);
    hooks.remove("h7").await.unwrap();
    let shards_followed = async |name| hooks.positions(name).await.unwrap().len();
    assert_eq!((hooks.list().len(), shards_followed("h7").await, shards_followed("h8").await), (15, 0, 4));
    assert_eq!((hooks.reached("h7").len(), hooks.reached("h8").len()), (0, world.sequencer.local_replicas().len()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unresponsive_webhook_delays_retention_only_up_to_the_age_limit() {
    for (webhook_age_seconds, removed) in [(3600, 0), (0, 8)] {
        let world = World::with_limits(Limits { webhook_age_seconds, ..Limits::default() }).await;
        let [ann, ben] = world.users(["ann", "ben"]).await;
        let (hooks, _told) = start_webhooks(&world);
        hooks.set(mock_webhook("dead", u64::MAX)).await.unwrap();
        let group = world.group(ann, &[ben]).await;
        for n in 0..10 {
            world.say(ann, group, &n.to_string()).await;
        }
        let removals = &world.services.removals;
        removals.retain(group, Some(Retention { age_ms: 0, records: 2 })).await.unwrap();
        world.replica_of(group).seal().await.unwrap();
        let sweep = async || {
            let swept = removals.sweep(true, Instant::now() + TIMEOUT).await.unwrap();
            swept.iter().map(|swept| swept.messages).sum::<u64>()
        };
        assert_eq!(sweep().await, removed);
        hooks.remove("dead").await.unwrap();
        assert_eq!(sweep().await, 8 - removed, "nobody waits for it any more");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_that_is_changed_keeps_its_secret_unless_another_is_given() {
    let world = World::new().await;
    let (hooks, _told) = start_webhooks(&world);
    let secret = || hooks.list()[0].secret.clone();
    hooks.set(Hook { secret: "old\nnew\n".into(), ..mock_webhook("a", 0) }).await.unwrap();
    hooks.set(Hook { secret: String::new(), ..mock_webhook("a", 1) }).await.unwrap();
    assert_eq!((secret(), hooks.list()[0].url.as_str()), ("old new".into(), "1"));
    hooks.set(mock_webhook("a", 1)).await.unwrap();
    assert_eq!(secret(), "secret");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_receives_only_messages_of_others_in_its_own_conversations() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (hooks, mut told) = start_webhooks(&world);
    let services = &world.services;
    let bot = services.create_bot(ann, "helper", id_now()).await.unwrap().user;
    let before = world.group(ann, &[ben, bot]).await;
    let secret = hooks.set_of_bot(bot, "0".into(), String::new(), 1).await.unwrap();
    assert!(secret.is_some_and(|secret| secret.starts_with("whsec_")));
    assert_eq!(hooks.set_of_bot(bot, "1".into(), String::new(), 1).await, Ok(None), "it has one");
    assert_eq!(hooks.set_of_bot(ben, "0".into(), String::new(), 1).await.unwrap_err().code, Code::LimitReached);
    assert!(hooks.list().is_empty() && hooks.of_bot(bot).is_some(), "administrators have others");

    let (elsewhere, direct) = (world.group(ann, &[ben]).await, ConversationId::direct(ann, bot));
    world.say(ann, elsewhere, "not for bots").await;
    world.say(ann, before, "hello").await;
    world.say(bot, before, "hello, ann").await;
    world.say(ben, before, "hello").await;
    world.say(ann, direct, "hello").await;
    services.groups.add(ann, elsewhere, vec![bot], id_now()).await.unwrap();
    world.say(ann, elsewhere, "for bots, too").await;
    let mut heard = BTreeMap::<ConversationId, Vec<u64>>::new();
    while heard.values().map(Vec::len).sum::<usize>() < 5 {
        let (name, events) = told.next_request().await;
        assert_eq!(name, format!("bot/{bot}"));
        events.into_iter().for_each(|(of, seq, _)| heard.entry(of).or_default().push(seq.0));
    }
    let expected = [(before, vec![2, 4]), (elsewhere, vec![3, 4]), (direct, vec![1])];
    assert_eq!(heard, BTreeMap::from(expected));

    services.remove_bot(ann, bot, false).await.unwrap();
    wait_for("the bot's webhook to be removed", async || hooks.of_bot(bot).is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_does_not_reveal_to_a_bot_a_message_from_before_it_joined() {
    let world = World::new().await;
    let [ann] = world.users(["ann"]).await;
    let (hooks, mut told) = start_webhooks(&world);
    let bot = world.services.create_bot(ann, "helper", id_now()).await.unwrap().user;
    hooks.set_of_bot(bot, "0".into(), String::new(), 1).await.unwrap();
    let group = world.group(ann, &[]).await;
    let before = world.say(ann, group, "among us").await;
    world.services.groups.add(ann, group, vec![bot], id_now()).await.unwrap();
    let after = world.say(ann, group, "welcome").await;
    for (message, text) in [(before, "still among us"), (after, "hello, bot")] {
        let new = (Bytes::new(), text.into());
        world.services.messages.edit(ann, (group, message), id_now(), new).await.unwrap();
    }
    let heard = told.collect_until_text("hello, bot").await;
    assert!(heard.contains("welcome") && !heard.contains("among us"), "{heard}");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_for_bot_hooks_respect_the_limit() {
    let world = World::new().await;
    let bots = world.users(["one", "two", "three", "four"]).await;
    let (hooks, _told) = start_webhooks(&world);
    let asked = bots.map(|bot| hooks.set_of_bot(bot, "0".into(), String::new(), 2));
    assert_eq!(futures::future::join_all(asked).await.iter().flatten().count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_catches_up_on_its_own_conversations_from_segments() {
    let world = World::new().await;
    let [ann] = world.users(["ann"]).await;
    let bot = world.services.create_bot(ann, "helper", id_now()).await.unwrap().user;
    start_webhooks(&world).0.set_of_bot(bot, "0".into(), String::new(), 1).await.unwrap();
    let group = world.group(ann, &[bot]).await;
    world.say(ann, group, "while it was away").await;
    world.seal().await;
    let world = world.restarted().await;
    let (_hooks, mut told) = start_webhooks(&world);
    told.collect_until_text("while it was away").await;
}
