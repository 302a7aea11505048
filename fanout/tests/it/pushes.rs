//! Push notifications, through a mock provider.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fanout::push::{
    self, AttemptResult, Notification, Provider, Providers, PushOptions, Pushed, Retraction, RetractionCause,
    WhoIsThere,
};
use fanout::service::{HistoryQuery, Outgoing};
use fanout::tail::{Device, DeviceClass, Presence, Tails};
use fanout::{Code, Extras, Limits, extras};
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::RecordKind;
use logstore::id::*;
use parking_lot::Mutex;
use prost::Message;
use sequencer::state::{Credential, PersonalRow, StateView};
use sequencer::{Clock, GroupEdited, Level, NewMarks, SystemClock, Token};
use skein_test_support::{TIMEOUT, within_timeout};
use tokio::sync::mpsc;

use crate::paged;
use crate::world::{GATEWAY, World, id_now, outgoing};

const NO_STARTUP_DELAY: PushOptions = PushOptions { settles: Duration::ZERO };

/// A mock provider that gives scripted responses first, then accepts every push.
struct MockProvider {
    got: mpsc::UnboundedSender<Notification>,
    says: Mutex<VecDeque<AttemptResult>>,
    changes_badge: bool,
    /// Responses wait while a test holds this lock.
    gate: Arc<tokio::sync::Mutex<()>>,
}

impl Provider for MockProvider {
    fn push<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, Pushed> {
        self.attempt(notice).map(|attempt| attempt.outcome).boxed()
    }

    fn attempt<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, AttemptResult> {
        let said = self.says.lock().pop_front().unwrap_or(Pushed::Accepted.into());
        // Ignore a send error: a finished test has dropped the receiver.
        drop(self.got.send(notice.clone()));
        self.gate.lock().map(|_| said).boxed()
    }

    fn changes_badge(&self) -> bool {
        self.changes_badge
    }
}

/// Receives the notifications that the mock push provider was asked to send.
pub struct Woken(mpsc::UnboundedReceiver<Notification>, Arc<tokio::sync::Mutex<()>>);

impl Woken {
    /// Keeps the provider from responding until the result is dropped.
    async fn hold_responses(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.1).lock_owned().await
    }

    /// Takes the notifications received since the last call.
    pub fn take(&mut self) -> Vec<Notification> {
        std::iter::from_fn(|| self.0.try_recv().ok()).collect()
    }

    pub async fn next_notification(&mut self) -> Notification {
        within_timeout("a notification", self.0.recv()).await.unwrap()
    }
}

/// A presence source that answers from this node's presence table and records which users were looked up.
struct RecordingPresence {
    tails: Arc<Tails>,
    looked: mpsc::UnboundedSender<UserId>,
}

impl WhoIsThere for RecordingPresence {
    fn presence(&self, user: UserId) -> BoxFuture<'_, Presence> {
        let known = self.tails.presences().of(user);
        // Ignore a send error: the test may have dropped the receiver.
        let _ = self.looked.send(user);
        std::future::ready(known).boxed()
    }
}

impl World {
    /// Registers a phone for each user, and starts the push notification workers with a mock provider.
    pub async fn wake_all(&self, users: &[UserId]) -> Woken {
        let (providers, woken) = self.mock_provider(Vec::new(), false);
        for user in users {
            self.register_phone(*user).await;
        }
        self.start_pushes(providers, Limits::default(), NO_STARTUP_DELAY);
        woken
    }

    /// Starts the push workers with a mock provider, which first gives the responses in `says`.
    fn start_mock_pushes(&self, limits: Limits, options: PushOptions, says: Vec<Pushed>) -> Woken {
        let (providers, woken) = self.mock_provider(says, false);
        self.start_pushes(providers, limits, options);
        woken
    }

    /// Sets up a mock push provider that devices can register with.
    fn mock_provider(&self, says: Vec<Pushed>, changes_badge: bool) -> (Providers, Woken) {
        self.mock_provider_with_attempts(says.into_iter().map(AttemptResult::from).collect(), changes_badge)
    }

    fn mock_provider_with_attempts(&self, says: Vec<AttemptResult>, changes_badge: bool) -> (Providers, Woken) {
        let (got, woken) = mpsc::unbounded_channel();
        let gate = Arc::default();
        let phones: Arc<dyn Provider> =
            Arc::new(MockProvider { got, says: Mutex::new(says.into()), changes_badge, gate: Arc::clone(&gate) });
        let providers: Providers = [("fake".to_owned(), phones)].into_iter().collect();
        self.services.devices.wake_by(providers.clone());
        (providers, Woken(woken, gate))
    }

    fn start_pushes(&self, providers: Providers, limits: Limits, options: PushOptions) {
        self.start_pushes_with_presence(self.tails.clone(), providers, limits, options);
    }

    fn start_pushes_with_presence(
        &self,
        there: Arc<dyn WhoIsThere>,
        providers: Providers,
        limits: Limits,
        options: PushOptions,
    ) {
        let limits = Arc::new(limits);
        for node in &self.nodes {
            let (providers, there) = (providers.clone(), there.clone());
            push::start(node.services.clone(), &node.sequencer, providers, there, limits.clone(), options);
        }
    }

    async fn register_phone(&self, user: UserId) {
        self.services.devices.register(user, 0, 0, "phone".into(), token(&format!("of {user}"))).await.unwrap();
    }

    /// Connects a device in the foreground.
    fn connect_device(&self, user: UserId) -> ConnectionId {
        let connection = self.connection();
        let device = Device {
            gateway: GATEWAY,
            connection,
            name: "desktop".into(),
            class: DeviceClass::Desktop,
            client: String::new(),
            since: TimeMs(0),
            in_background: false,
            address: None,
            signed_in: TimeMs(0),
        };
        self.tails.presences().come(user, Arc::new(device));
        connection
    }

    async fn open_direct(&self, one: UserId, other: UserId) -> ConversationId {
        self.services.conversations.open_direct(one, other).await.unwrap().conversation
    }

    /// Sends a message of any kind.
    async fn send_with_kind(&self, sender: UserId, to: ConversationId, kind: RecordKind, body: Bytes) -> SeqId {
        let message = Outgoing { n: 1, kind, body, ..outgoing(to, "") };
        self.start_send(sender, self.connection(), vec![message]).await.unwrap().remove(0).unwrap().seq
    }

    /// Sends a message that mentions a user.
    pub async fn send_mention(&self, sender: UserId, group: ConversationId, user: UserId) -> SeqId {
        let named = Extras { mentions: vec![user.0], ..Extras::default() };
        let body = extras::join(&named.encode_to_vec(), b"look");
        self.send_with_kind(sender, group, RecordKind::TEXT.with_extras(), body).await
    }

    async fn send_mention_of_all(&self, sender: UserId, group: ConversationId) -> SeqId {
        let everyone = Extras { mentions_all: true, ..Extras::default() };
        let body = extras::join(&everyone.encode_to_vec(), b"everyone");
        self.send_with_kind(sender, group, RecordKind::TEXT.with_extras(), body).await
    }

    /// Waits until the log records that all notifications for this record are done.
    pub async fn wait_for_notifications(&self, conversation: ConversationId, seq: SeqId) {
        let shard = self.replica_of(conversation);
        let index = shard.history(conversation, seq, seq, 1, usize::MAX).await.unwrap()[0].head.index;
        shard.wait_for(TIMEOUT, |state| (state.follower("push")?.upto >= index).then_some(())).await.unwrap();
    }
}

fn token(name: &str) -> Token {
    Token { provider: "fake".into(), token: name.into() }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offline_user_is_notified_unless_they_have_seen_or_read_the_message() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let mut woken = world.start_mock_pushes(Limits::default(), NO_STARTUP_DELAY, Vec::new());
    for user in [ann, ben, cam] {
        world.register_phone(user).await;
    }
    let (to_ben, to_cam) = (world.open_direct(ann, ben).await, world.open_direct(ann, cam).await);
    let desktop = world.connect_device(ben);
    world.say(ann, to_ben, "you see this").await;
    world.say(ann, to_cam, "hello").await;
    let notice = woken.next_notification().await;
    assert_eq!((notice.user, notice.conversation, notice.seq), (cam, to_cam, SeqId(1)));
    assert_eq!((notice.title.as_str(), notice.body.as_str(), notice.badge), ("ann", "hello", 1));
    assert_eq!(notice.target.token, format!("of {cam}"));

    assert_eq!(world.services.receipts.read(ben, &[(to_ben, SeqId(1))]).await, []);
    world.services.receipts.flush().await;
    world.tails.presences().go(ben, GATEWAY, desktop, TimeMs(1));
    world.say(ann, to_ben, "and this you do not").await;
    let notice = woken.next_notification().await;
    assert_eq!((notice.user, notice.seq, notice.badge), (ben, SeqId(2), 1), "the first one woke nobody");
    assert_eq!(notice.collapse_id, format!("{:032x}", to_ben.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_hidden_in_a_page_causes_no_notification() {
    let (world, group, [ann, ben]) = paged::group_with_messages().await;
    paged::hide(&world, group, ben, 2..2 + PersonalRow::HIDDEN_MAX as u64).await;
    let (providers, mut woken) = world.mock_provider(Vec::new(), false);
    world.register_phone(ben).await;
    let (shown, hidden) = (world.say(ann, group, "shown").await, world.say(ann, group, "hidden").await);
    paged::hide(&world, group, ben, [hidden.0]).await;
    world.start_pushes(providers, Limits::default(), NO_STARTUP_DELAY);
    world.wait_for_notifications(group, hidden).await;
    assert_eq!(Vec::from_iter(woken.take().iter().map(|notice| notice.seq)), [shown]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_message_kind_is_preserved_in_history_lists_and_notifications() {
    let kinds: [(RecordKind, &[u8], &str); 9] = [
        (RecordKind::TEXT, b"hello", "hello"),
        (RecordKind::CUSTOM, b"\x01", "New message"),
        (RecordKind::IMAGE, b"\xff\xd8", "Picture"),
        (RecordKind::VOICE, b"OggS", "Voice message"),
        (RecordKind::VIDEO, b"\x00\x00", "Video"),
        (RecordKind::FILE, b"%PDF", "File"),
        (RecordKind::LOCATION, b"52.5,13.4", "Location"),
        (RecordKind::CARD, b"BEGIN:VCARD", "New message"),
        (RecordKind::FORWARD, b"{}", "New message"),
    ];
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let mut woken = world.start_mock_pushes(Limits::default(), NO_STARTUP_DELAY, Vec::new());
    world.register_phone(ben).await;
    for ((plain, content, words), preview) in kinds.into_iter().flat_map(|kind| [(kind, ""), (kind, "a duck")]) {
        let with_preview = Extras { preview: preview.into(), extra: "{}".into(), ..Extras::default() }.encode_to_vec();
        let (kind, body) = match preview {
            "" => (plain, Bytes::from_static(content)),
            _ => (plain.with_extras(), extras::join(&with_preview, content)),
        };
        let group = world.group(ann, &[ben]).await;
        let seq = world.send_with_kind(ann, group, kind, body.clone()).await;
        let query = HistoryQuery { conversation: group, from: seq, to: seq, limit: 1, newest_first: false };
        let read = world.services.messages.history(ben, query).await.unwrap().records.remove(0);
        let list = world.services.conversations.list(ben, 100, &[], false).await.unwrap().items;
        let listed = list.into_iter().find(|row| row.conversation == group).unwrap().last.unwrap();
        for record in [read, *listed] {
            assert_eq!((record.head.kind, &record.body), (kind, &body));
            assert_eq!(Extras::of(kind, &record.body).preview, preview);
        }
        let (notice, words) = (woken.next_notification().await, if preview.is_empty() { words } else { preview });
        assert_eq!((notice.conversation, notice.body), (group, format!("ann: {words}")), "{kind:?}");
        assert_eq!(notice.extra, if preview.is_empty() { "" } else { "{}" });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn those_who_wrote_in_a_thread_are_notified_of_its_replies_as_of_a_mention() {
    let world = World::with_threads().await;
    let [ann, ben, cam, dan, eve] = world.users(["ann", "ben", "cam", "dan", "eve"]).await;
    let limits = Limits { push_group_members: 3, ..Limits::default() };
    let mut woken = world.start_mock_pushes(limits, NO_STARTUP_DELAY, Vec::new());
    let group = world.group(ann, &[ben, cam, dan, eve]).await;
    let muted = NewMarks { muted_until: Some(TimeMs(u64::MAX)), ..NewMarks::default() };
    world.services.conversations.mark(ben, group, muted).await.unwrap();
    let root = world.say(ann, group, "root").await;
    world.reply_in(ben, group, root).await;
    let recalled = world.reply_in(cam, group, root).await;
    world.services.removals.recall(cam, group, recalled, id_now()).await.unwrap();
    // The log is read for notifications only once a device is registered.
    world.register_phone(eve).await;
    let last = world.send_mention(ann, group, eve).await;
    assert_eq!(woken.next_notification().await.user, eve);
    world.wait_for_notifications(group, last).await;
    for user in [ann, ben, cam, dan] {
        world.register_phone(user).await;
    }

    let seq = world.reply_in(dan, group, root).await;
    world.wait_for_notifications(group, seq).await;
    let mut notified: Vec<_> = woken.take().iter().map(|notice| (notice.user, notice.seq, notice.is_mention)).collect();
    notified.sort_by_key(|(user, ..)| *user != ann);
    assert_eq!(notified, [(ann, seq, true), (ben, seq, true)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn in_muted_and_large_groups_only_mentioned_users_are_notified() {
    let world = World::new().await;
    let [ann, ben, cam, dan] = world.users(["ann", "ben", "cam", "dan"]).await;
    let limits = Limits { push_group_members: 3, ..Limits::default() };
    let mut woken = world.start_mock_pushes(limits, NO_STARTUP_DELAY, Vec::new());
    for user in [ben, cam, dan] {
        world.register_phone(user).await;
    }
    let (small, large) = (world.group(ann, &[ben, cam]).await, world.group(ann, &[ben, cam, dan]).await);
    let muted = NewMarks { muted_until: Some(TimeMs(u64::MAX)), ..NewMarks::default() };
    world.services.conversations.mark(ben, small, muted).await.unwrap();
    world.say(ann, small, "to all").await;
    let notice = woken.next_notification().await;
    assert_eq!((notice.user, notice.title.as_str(), notice.body.as_str()), (cam, "a group", "ann: to all"));

    world.say(ann, large, "to nobody in particular").await;
    for (group, user) in [(large, dan), (small, ben)] {
        world.send_mention(ann, group, user).await;
        let notice = woken.next_notification().await;
        assert_eq!((notice.user, notice.body.as_str(), notice.is_mention), (user, "ann: look", true));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_owners_or_admins_mention_of_everyone_notifies_a_large_group() {
    let world = World::new().await;
    let [ann, ben, cam, dan] = world.users(["ann", "ben", "cam", "dan"]).await;
    let limits = Limits { push_group_members: 3, ..Limits::default() };
    let mut woken = world.start_mock_pushes(limits, NO_STARTUP_DELAY, Vec::new());
    for user in [ann, ben, cam, dan] {
        world.register_phone(user).await;
    }
    for (sender, mut expected) in [(ann, vec![ben, cam]), (ben, vec![ann, cam]), (cam, vec![])] {
        let group = world.group(ann, &[ben, cam, dan]).await;
        let promote = GroupEdited::Roles { admin: true, users: vec![ben] };
        world.services.groups.edit(ann, group, promote, id_now()).await.unwrap();
        let muted = NewMarks { muted_until: Some(TimeMs(u64::MAX)), ..NewMarks::default() };
        world.services.conversations.mark(dan, group, muted).await.unwrap();
        let seq = world.send_mention_of_all(sender, group).await;
        world.wait_for_notifications(group, seq).await;
        let notices = woken.take();
        assert!(notices.iter().all(|notice| notice.seq == seq && notice.is_mention), "{notices:?}");
        let mut notified: Vec<UserId> = notices.iter().map(|notice| notice.user).collect();
        notified.sort();
        expected.sort();
        assert_eq!(notified, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mention_of_everyone_in_a_large_group_does_not_delay_other_notifications() {
    let world = World::new().await;
    let [ann, ben, cam, dan, eve] = world.users(["ann", "ben", "cam", "dan", "eve"]).await;
    // The mention may use one request at a time, and has more recipients than the queue has room for.
    let limits = Limits { push_group_members: 3, push_requests: 4, push_waiting: 2, ..Limits::default() };
    let mut woken = world.start_mock_pushes(limits, NO_STARTUP_DELAY, Vec::new());
    for user in [ben, cam, dan, eve] {
        world.register_phone(user).await;
    }
    let large = world.group(ann, &[ben, cam, dan]).await;
    let mut small = world.group(ann, &[eve]).await;
    while world.replica_of(small).id() != world.replica_of(large).id() {
        small = world.group(ann, &[eve]).await;
    }
    let held = woken.hold_responses().await;
    let seq = world.send_mention_of_all(ann, large).await;
    let mut notified = vec![woken.next_notification().await.user];
    world.say(ann, small, "meanwhile").await;
    assert_eq!(woken.next_notification().await.user, eve);

    drop(held);
    world.wait_for_notifications(large, seq).await;
    notified.extend(woken.take().iter().map(|notice| notice.user));
    assert!(notified.len() == 3 && [ben, cam, dan].iter().all(|user| notified.contains(user)), "{notified:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mention_of_everyone_is_finished_after_a_restart() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let limits = Limits { push_group_members: 2, ..Limits::default() };
    let postponed = vec![Pushed::Later { after: Duration::from_secs(3600) }];
    let mut woken = world.start_mock_pushes(limits.clone(), NO_STARTUP_DELAY, postponed);
    world.register_phone(ben).await;
    world.register_phone(cam).await;
    let group = world.group(ann, &[ben, cam]).await;
    let seq = world.send_mention_of_all(ann, group).await;
    let tried = [woken.next_notification().await.user, woken.next_notification().await.user];
    let is_notified =
        |state: &StateView<'_>, user: UserId| state.member(group, user).is_some_and(|row| row.woken == seq);
    let notified = world
        .replica_of(group)
        .wait_for(TIMEOUT, |state| tried.into_iter().find(|user| is_notified(state, *user)))
        .await
        .unwrap();

    let world = world.restarted().await;
    let mut woken = world.start_mock_pushes(limits, NO_STARTUP_DELAY, Vec::new());
    world.wait_for_notifications(group, seq).await;
    let after_restart: Vec<UserId> = woken.take().iter().map(|notice| notice.user).collect();
    assert_eq!(after_restart, [if notified == ben { cam } else { ben }]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_users_mention_is_not_flagged_in_notifications_and_does_not_raise_the_badge() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (group, muted) = (world.group(cam, &[ann, ben]).await, world.group(cam, &[ann, ben]).await);
    let mute = NewMarks { muted_until: Some(TimeMs(u64::MAX)), ..NewMarks::default() };
    world.services.conversations.mark(ann, muted, mute).await.unwrap();
    world.services.relations.block(ann, ben, true).await.unwrap();
    let mut woken = world.start_mock_pushes(Limits::default(), NO_STARTUP_DELAY, Vec::new());
    world.register_phone(ann).await;
    world.send_mention(ben, muted, ann).await;
    world.send_mention(ben, group, ann).await;
    let seq = world.say(cam, group, "hello").await;
    let notice = woken.next_notification().await;
    assert_eq!((notice.conversation, notice.seq, notice.is_mention, notice.badge), (group, seq, false, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn log_reading_pauses_while_the_push_queue_is_full() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let mut woken =
        world.start_mock_pushes(Limits { push_waiting: 1, ..Limits::default() }, NO_STARTUP_DELAY, Vec::new());
    world.register_phone(ben).await;
    world.register_phone(cam).await;
    let shard_of = |group| world.replica_of(group).id();
    let to_ben = world.group(ann, &[ben]).await;
    let mut to_cam = world.group(ann, &[cam]).await;
    while shard_of(to_cam) != shard_of(to_ben) {
        to_cam = world.group(ann, &[cam]).await;
    }
    let held = woken.hold_responses().await;
    world.say(ann, to_ben, "one").await;
    assert_eq!(woken.next_notification().await.user, ben);
    // The queue has room for one notification, and Ben's stays in it until the provider responds, so Cam's must wait.
    world.say(ann, to_cam, "one more").await;
    let more = tokio::time::timeout(Duration::from_millis(300), woken.0.recv()).await;
    assert!(more.is_err(), "{more:?}");
    drop(held);
    assert_eq!(woken.next_notification().await.user, cam);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_is_retried_until_accepted_and_an_unregistered_device_is_dropped() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let says = vec![Pushed::Later { after: Duration::ZERO }, Pushed::Unregistered];
    let mut woken = world.start_mock_pushes(Limits::default(), NO_STARTUP_DELAY, says);
    world.register_phone(ben).await;
    let direct = world.open_direct(ann, ben).await;
    world.say(ann, direct, "hello").await;
    assert_eq!(woken.next_notification().await, woken.next_notification().await, "the same again");
    let home = world.replica_of(ConversationId::system(ben));
    let dropped = home.wait_for(TIMEOUT, |state| state.push_tokens(ben).is_empty().then_some(())).await;
    assert!(dropped.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_dropped_only_if_it_was_found_invalid_after_its_registration() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let gone_at = |at: u64| {
        let mut attempt = AttemptResult::from(Pushed::Unregistered);
        attempt.unregistered_at = Some(TimeMs(at));
        attempt
    };
    let (providers, mut woken) = world.mock_provider_with_attempts(vec![gone_at(1), gone_at(u64::MAX)], false);
    world.start_pushes(providers, Limits::default(), NO_STARTUP_DELAY);
    world.register_phone(ben).await;
    let direct = world.open_direct(ann, ben).await;
    for text in ["one", "two"] {
        world.say(ann, direct, text).await;
        assert_eq!(woken.next_notification().await.body, text);
    }
    let home = world.replica_of(ConversationId::system(ben));
    assert!(home.wait_for(TIMEOUT, |state| state.push_tokens(ben).is_empty().then_some(())).await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn throttled_devices_do_not_delay_other_devices() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let mut throttled = AttemptResult::from(Pushed::Later { after: Duration::from_secs(3600) });
    throttled.is_device_throttled = true;
    let (providers, mut woken) = world.mock_provider_with_attempts(vec![throttled; 9], false);
    world.start_pushes(providers, Limits::default(), NO_STARTUP_DELAY);
    for phone in 0..9 {
        world.services.devices.register(ben, 0, 0, phone.to_string(), token(&phone.to_string())).await.unwrap();
    }
    world.register_phone(cam).await;
    world.say(ann, world.open_direct(ann, ben).await, "one").await;
    for _ in 0..9 {
        assert_eq!(woken.next_notification().await.user, ben);
    }
    world.say(ann, world.open_direct(ann, cam).await, "two").await;
    assert_eq!(woken.next_notification().await.user, cam);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_in_backoff_is_skipped_while_the_users_other_device_is_notified() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let mut woken = world.start_mock_pushes(
        Limits::default(),
        NO_STARTUP_DELAY,
        vec![Pushed::Later { after: Duration::from_secs(900) }],
    );
    for device in ["phone", "tablet"] {
        world.services.devices.register(ben, 0, 0, device.into(), token(device)).await.unwrap();
    }
    let direct = world.open_direct(ann, ben).await;
    world.say(ann, direct, "one").await;
    let (waiting, working) = (woken.next_notification().await.target, woken.next_notification().await.target);
    assert_ne!(waiting, working);
    world.say(ann, direct, "two").await;
    let notice = woken.next_notification().await;
    assert_eq!((notice.target, notice.body.as_str()), (working, "two"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notification_shows_the_messages_current_text() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let mut woken = world.start_mock_pushes(
        Limits::default(),
        NO_STARTUP_DELAY,
        vec![Pushed::Later { after: Duration::from_secs(3) }],
    );
    world.register_phone(ben).await;
    let direct = world.open_direct(ann, ben).await;
    let held = woken.hold_responses().await;
    let message = (direct, world.say(ann, direct, "frist").await);
    assert_eq!(woken.next_notification().await.body, "frist");
    let new = (Default::default(), "first".into());
    world.services.messages.edit(ann, message, id_now(), new).await.unwrap();
    drop(held);
    assert_eq!(woken.next_notification().await.body, "first");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_is_no_longer_mentioned_is_not_notified() {
    let world = World::new().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let mut woken = world.start_mock_pushes(
        Limits::default(),
        NO_STARTUP_DELAY,
        vec![Pushed::Later { after: Duration::from_secs(3) }],
    );
    world.register_phone(ben).await;
    let group = world.group(ann, &[ben]).await;
    let muted = NewMarks { muted_until: Some(TimeMs(u64::MAX)), ..NewMarks::default() };
    world.services.conversations.mark(ben, group, muted).await.unwrap();
    let held = woken.hold_responses().await;
    let message = (group, world.send_mention(ann, group, ben).await);
    assert!(woken.next_notification().await.is_mention, "the provider does not take it yet");
    let new = (Default::default(), "never mind".into());
    world.services.messages.edit(ann, message, id_now(), new).await.unwrap();
    drop(held);
    world.wait_for_notifications(group, message.1).await;
    assert!(woken.0.try_recv().is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_restart_unnotified_users_are_notified_unless_they_reconnect() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let never = vec![Pushed::Later { after: Duration::from_secs(3600) }; 2];
    let mut woken = world.start_mock_pushes(Limits::default(), NO_STARTUP_DELAY, never);
    // Ben and Cam are in the same conversation, so their notifications are checked together.
    let group = world.group(ann, &[ben, cam]).await;
    world.register_phone(ben).await;
    world.register_phone(cam).await;
    world.say(ann, group, "one").await;
    let tried = [woken.next_notification().await.user, woken.next_notification().await.user];
    assert!(tried.contains(&ben) && tried.contains(&cam));

    let world = world.restarted().await;
    let (looked, mut looked_for) = mpsc::unbounded_channel();
    let (providers, mut woken) = world.mock_provider(Vec::new(), false);
    let there = Arc::new(RecordingPresence { tails: world.tails.clone(), looked });
    world.start_pushes_with_presence(
        there,
        providers,
        Limits::default(),
        PushOptions { settles: Duration::from_secs(1) },
    );
    let desktop = world.connect_device(ben);
    assert_eq!(woken.next_notification().await.user, cam);
    while looked_for.recv().await != Some(ben) {}
    world.tails.presences().go(ben, GATEWAY, desktop, TimeMs(1));
    world.say(ann, group, "two").await;
    let notice = woken.next_notification().await;
    assert_eq!((notice.user, notice.seq), (ben, SeqId(3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_does_not_repeat_notifications() {
    let world = World::new().await;
    let members = world.users(["ann", "ben", "cam", "dan", "eve", "fay", "gus", "hal"]).await;
    // The mock provider postpones one notification. That keeps the push worker from advancing its stored log position.
    let mut woken = world.start_mock_pushes(
        Limits::default(),
        NO_STARTUP_DELAY,
        vec![Pushed::Later { after: Duration::from_secs(3600) }],
    );
    for member in &members[1..] {
        world.register_phone(*member).await;
    }
    let group = world.group(members[0], &members[1..]).await;
    let seqs = async |woken: &mut Woken| {
        let mut seqs = Vec::new();
        for _ in &members[1..] {
            seqs.push(woken.next_notification().await.seq.0);
        }
        seqs
    };
    world.say(members[0], group, "once").await;
    let asleep = woken.next_notification().await.user;
    let others = members[1..].iter().filter(|member| **member != asleep);
    let noted = world.replica_of(group).wait_for(TIMEOUT, |state| {
        let is_noted = |user: &UserId| state.member(group, *user).is_some_and(|row| row.woken == SeqId(2));
        others.clone().all(is_noted).then_some(())
    });
    noted.await.unwrap();

    let world = world.restarted().await;
    let mut woken = world.start_mock_pushes(Limits::default(), NO_STARTUP_DELAY, Vec::new());
    let first = woken.next_notification().await;
    assert_eq!((first.user, first.seq), (asleep, SeqId(2)));
    world.say(members[0], group, "and once more").await;
    assert_eq!(seqs(&mut woken).await, [3; 7]);
    world.wait_for_notifications(group, SeqId(3)).await;
    assert!(woken.0.try_recv().is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_gateway_is_removed_completely_in_small_batches() {
    let world = World::new().await;
    (1..=1000).for_each(|user| _ = world.connect_device(UserId(user)));
    let left = || world.tails.presences().users_at(GATEWAY).len();
    let mut forgetting = Box::pin(world.tails.unregister(GATEWAY));
    assert!(futures::FutureExt::now_or_never(&mut forgetting).is_none());
    assert!((500..1000).contains(&left()), "others have a turn while {} are left", left());
    forgetting.await;
    assert_eq!(left(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_gateway_is_lost_only_users_who_do_not_reconnect_are_notified() {
    let world = World::new().await;
    let [ann, ben, cam, dan] = world.users(["ann", "ben", "cam", "dan"]).await;
    let mut woken = world.wake_all(&[ben, cam, dan]).await;
    let group = world.group(ann, &[ben, cam, dan]).await;
    world.connect_device(ben);
    world.connect_device(cam);
    world.tails.unregister(GATEWAY).await;
    let seq = world.say(ann, group, "is anybody there?").await;
    assert_eq!(woken.next_notification().await.user, dan, "dan was not there before either");

    world.connect_device(ben);
    assert_eq!(world.services.receipts.delivered(ben, &[(group, seq)]).await, []);
    world.services.receipts.flush().await;
    world.later(Duration::from_secs(7)).await;
    assert_eq!(woken.next_notification().await.user, cam);
    world.wait_for_notifications(group, seq).await;
    assert!(woken.0.try_recv().is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_on_another_device_updates_the_badge_once_and_silently() {
    let world = World::new().await;
    let [ann, ben, cam, dan] = world.users(["ann", "ben", "cam", "dan"]).await;
    let (providers, mut woken) = world.mock_provider(Vec::new(), true);
    world.start_pushes(providers, Limits::default(), NO_STARTUP_DELAY);
    world.register_phone(ben).await;
    let mut read = Vec::new();
    for (sender, badge) in [(ann, 1), (cam, 2), (dan, 3)] {
        let direct = world.open_direct(sender, ben).await;
        read.push((direct, world.say(sender, direct, "hello").await));
        assert_eq!(woken.next_notification().await.badge, badge);
    }
    // A node learns of the notifications that another node has sent from the log.
    world.wait_for_notifications(read[0].0, read[0].1).await;
    let desktop = world.connect_device(ben);
    assert_eq!(world.services.receipts.read(ben, &read).await, []);
    world.services.receipts.flush().await;
    for (direct, seq) in read {
        let has_read = |state: &StateView<'_>| (state.member(direct, ben)?.read == seq).then_some(());
        world.replica_of(direct).wait_for(TIMEOUT, has_read).await.unwrap();
    }
    world.later(Duration::from_secs(5)).await;
    let notice = woken.next_notification().await;
    assert_eq!((notice.user, notice.title.as_str(), notice.body.as_str(), notice.badge), (ben, "", "", 0));

    world.tails.presences().go(ben, GATEWAY, desktop, TimeMs(1));
    let direct = world.open_direct(ann, ben).await;
    world.say(ann, direct, "are you there?").await;
    let notice = woken.next_notification().await;
    assert_eq!((notice.body.as_str(), notice.badge), ("are you there?", 1), "nothing came in between");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_registration_needs_a_known_provider_and_a_valid_token() {
    let world = World::new().await;
    let [ann] = world.users(["ann"]).await;
    let devices = &world.services.devices;
    let register =
        async |device: &str, token| devices.register(ann, 0, 0, device.into(), token).await.map_err(|f| f.code);
    assert_eq!(register("phone", token("a")).await, Err(Code::BadField), "nobody is woken here");
    drop(world.start_mock_pushes(Limits::default(), NO_STARTUP_DELAY, Vec::new()));
    let other = Token { provider: "other".into(), token: "a".into() };
    assert_eq!(register("phone", other).await, Err(Code::BadField));
    assert_eq!(register("", token("a")).await, Err(Code::BadField));
    assert_eq!(register("phone", token("")).await, Err(Code::BadField));
    assert_eq!(register("phone", token(&"a".repeat(2049))).await, Err(Code::TooLong));
    assert!(devices.list(ann).await.unwrap().is_empty(), "what is refused is not kept");
    assert_eq!(devices.remove(ann, "a".repeat(2049)).await.unwrap_err().code, Code::TooLong);
    assert_eq!(register("phone", token("a")).await, Ok(()));
    devices.remove(ann, "phone".into()).await.unwrap();
    assert!(devices.list(ann).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signed_out_device_is_not_notified_and_the_others_are() {
    let world = World::new().await;
    world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let mut woken = world.start_mock_pushes(Limits::default(), NO_STARTUP_DELAY, Vec::new());
    let (accounts, devices) = (&world.services.accounts, &world.services.devices);
    let expires = TimeMs(SystemClock.now().0 + 3_600_000);
    let [phone, tablet] =
        [0, u64::MAX].map(|random| Credential::Minted { token: Credential::minted_id(expires, random), sign_outs: 0 });
    for (credential, name) in [(phone, "phone"), (tablet, "tablet")] {
        let session = accounts.session_of(ben, credential).await.unwrap();
        devices.register(ben, session, 0, name.into(), token(name)).await.unwrap();
    }
    for name in ["desk", "watch"] {
        devices.register(ben, 0, 0, name.into(), token(name)).await.unwrap();
    }
    let mut notified = async || {
        let group = world.group(ann, &[ben]).await;
        let seq = world.say(ann, group, "hello").await;
        world.wait_for_notifications(group, seq).await;
        let of_group = woken.take().into_iter().filter(|notice| notice.conversation == group);
        let mut tokens: Vec<String> = of_group.map(|notice| notice.target.token).collect();
        tokens.sort();
        tokens.dedup();
        tokens
    };
    assert_eq!(notified().await, ["desk", "phone", "tablet", "watch"]);
    assert!(accounts.sign_out_self(ben, phone).await.unwrap());
    devices.remove_without_session(ben, Some("watch")).await.unwrap();
    assert_eq!(notified().await, ["desk", "tablet"]);
    devices.remove_without_session(ben, None).await.unwrap();
    assert_eq!(notified().await, ["tablet"]);
}

/// A provider like Web Push: a token begins with its host, and notifications can be closed. The host `down` fails.
struct Browsers {
    notified: mpsc::UnboundedSender<Notification>,
    retracted: mpsc::UnboundedSender<(String, Retraction)>,
    /// Responses wait while a test holds this lock.
    gate: Arc<tokio::sync::Mutex<()>>,
}

impl Provider for Browsers {
    fn push<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, Pushed> {
        drop(self.notified.send(notice.clone()));
        match notice.target.token.split('/').next() {
            Some("down") => std::future::ready(Pushed::Later { after: Duration::from_secs(3600) }).boxed(),
            Some("silent") => std::future::pending().boxed(),
            Some("busy") => self.gate.lock().map(|_| Pushed::Later { after: Duration::ZERO }).boxed(),
            _ => self.gate.lock().map(|_| Pushed::Accepted).boxed(),
        }
    }

    fn host_of(&self, token: &str) -> Option<String> {
        token.split('/').next().map(str::to_owned)
    }

    fn can_retract(&self) -> bool {
        true
    }

    fn retract<'a>(&'a self, token: &'a str, retraction: &'a Retraction) -> BoxFuture<'a, AttemptResult> {
        drop(self.retracted.send((token.to_owned(), *retraction)));
        std::future::ready(Pushed::Accepted.into()).boxed()
    }
}

impl World {
    /// Starts the push workers with [`Browsers`], and registers a device for each pair of user and token.
    async fn start_browsers(
        &self,
        devices: &[(UserId, String)],
    ) -> (Woken, mpsc::UnboundedReceiver<(String, Retraction)>) {
        let ((notified, woken), (retracted, retractions)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let gate = Arc::default();
        let browsers: Arc<dyn Provider> = Arc::new(Browsers { notified, retracted, gate: Arc::clone(&gate) });
        let providers: Providers = [("fake".to_owned(), browsers)].into_iter().collect();
        self.services.devices.wake_by(providers.clone());
        for (user, name) in devices {
            self.services.devices.register(*user, 0, 0, name.clone(), token(name)).await.unwrap();
        }
        self.start_pushes(providers, Limits::default(), NO_STARTUP_DELAY);
        (Woken(woken, gate), retractions)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn push_services_that_fail_or_hang_hold_up_no_other_service_of_their_provider() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let mut devices: Vec<_> = (0..8).map(|number| (ben, format!("down/{number}"))).collect();
    devices.extend([(cam, "silent/1".to_owned()), (cam, "up/1".to_owned())]);
    let (mut woken, _) = world.start_browsers(&devices).await;
    world.say(ann, world.open_direct(ann, ben).await, "to a service that is down").await;
    for _ in 0..8 {
        assert_eq!(woken.next_notification().await.user, ben);
    }
    world.say(ann, world.open_direct(ann, cam).await, "hello").await;
    let tokens = [woken.next_notification().await.target.token, woken.next_notification().await.target.token];
    assert_eq!(tokens, ["silent/1", "up/1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notification_is_closed_when_its_message_is_read_elsewhere_or_recalled() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let (mut woken, mut retractions) = world.start_browsers(&[(ben, "up/ben".into()), (cam, "up/cam".into())]).await;
    let group = world.group(ann, &[ben, cam]).await;
    let seq = world.say(ann, group, "the door code is 4711").await;
    world.wait_for_notifications(group, seq).await;
    assert_eq!(woken.take().len(), 2);
    let mut next = async || {
        let (token, retraction) = within_timeout("a retraction", retractions.recv()).await.unwrap();
        assert!(retraction.badge.is_some());
        (token, retraction.conversation, retraction.seq, retraction.cause)
    };

    assert_eq!(world.services.receipts.read(ben, &[(group, seq)]).await, []);
    assert_eq!(next().await, ("up/ben".into(), group, seq, RetractionCause::Read));
    world.services.removals.recall(ann, group, seq, id_now()).await.unwrap();
    assert_eq!(next().await, ("up/cam".into(), group, seq, RetractionCause::Recalled));
    world.wait_for_notifications(group, seq.next()).await;
    assert!(retractions.is_empty(), "a user who has read the message has no notification left");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notification_is_closed_if_its_message_is_read_before_every_push_service_has_accepted_it() {
    let world = World::new().await;
    let [ann, ben, cam] = world.users(["ann", "ben", "cam"]).await;
    let devices = [(ben, "up/ben".into()), (cam, "up/cam".into()), (cam, "busy/cam".into())];
    let (mut woken, mut retractions) = world.start_browsers(&devices).await;
    let group = world.group(ann, &[ben, cam]).await;
    let held = woken.hold_responses().await;
    let seq = world.say(ann, group, "hello").await;
    for _ in &devices {
        woken.next_notification().await;
    }
    for user in [ben, cam] {
        assert_eq!(world.services.receipts.read(user, &[(group, seq)]).await, []);
    }
    drop(held);
    let mut open = vec!["up/ben", "up/cam"];
    while !open.is_empty() {
        let (token, retraction) = within_timeout("a retraction", retractions.recv()).await.unwrap();
        assert_eq!((retraction.seq, retraction.cause), (seq, RetractionCause::Read));
        open.retain(|shown| *shown != token);
    }
}
