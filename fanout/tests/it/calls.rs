//! Calls: who gets their changes and signals, how they end, and which devices ring.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fanout::push::{AttemptResult, Notification, Provider, Providers, PushOptions, Pushed, Ring};
use fanout::service::{CallTimeouts, CallView, Endpoint};
use fanout::tail::{CallSignal, Hint};
use fanout::{CallInfo, Code, Limits, RequestError};
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::id::{ConnectionId, ConversationId, SeqId, TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::state::WhoMayWrite;
use sequencer::{Level, NewMarks, Token};
use skein_test_support::wait_for;

use crate::messages::{query, texts};
use crate::world::{World, all, id_now};

/// Ann and Ben, and their 1:1.
pub struct Line {
    world: World,
    ann: Endpoint,
    ben: Endpoint,
    chat: ConversationId,
}

impl Line {
    pub async fn on(world: World, timeouts: CallTimeouts) -> Line {
        world.sequencer.upgrade_shard_formats(Level::NEWEST).await.unwrap();
        world.nodes.iter().for_each(|node| node.services.calls.serve(timeouts, &node.tails));
        let [ann, ben] = world.users(["ann", "ben"]).await;
        let (chat, ann, ben) = (ConversationId::direct(ann, ben), device(&world, ann).await, device(&world, ben).await);
        Line { world, ann, ben, chat }
    }

    async fn new() -> Line {
        let hour = Duration::from_secs(3600);
        Line::on(World::new().await, CallTimeouts { ring: hour, silence: hour }).await
    }

    pub async fn try_ring(&self) -> Result<CallView, RequestError> {
        self.world.services.calls.start(self.ann, (self.chat, id_now()), false).await
    }

    async fn ring(&self) -> SeqId {
        self.try_ring().await.unwrap().status.seq
    }

    async fn connect(&self) -> SeqId {
        let seq = self.ring().await;
        self.world.services.calls.answer(self.ben, self.chat, seq).await.unwrap();
        seq
    }

    async fn end(&self, by: Endpoint, seq: SeqId) -> u32 {
        self.world.services.calls.end(by, (self.chat, seq), false).await.unwrap().status.info.state
    }

    async fn signal(&self, from: Endpoint, seq: SeqId, data: &str) -> Result<u32, Code> {
        let signal = CallSignal { conversation: self.chat, seq, number: 1, received: 0, data: data.into() };
        let sent = self.world.services.calls.signal(from, signal).await;
        sent.map(|view| view.status.info.state).map_err(|fault| fault.code)
    }

    /// The signals that were pushed with data, and their recipients.
    fn signals(&self) -> Vec<(ConnectionId, String)> {
        let signal = |(to, hint): &(ConnectionId, Hint)| match hint {
            Hint::CallSignal(signal) if !signal.data.is_empty() => Some((*to, signal.data.clone())),
            _ => None,
        };
        self.world.sink.hints.lock().iter().filter_map(signal).collect()
    }

    async fn wait_for_push(&self, to: Endpoint, seq: SeqId, state: u32) {
        let is_it = |(connection, hint): &(ConnectionId, Hint)| {
            *connection == to.connection
                && matches!(hint, Hint::Call(call) if (call.seq, call.info.state) == (seq, state))
        };
        wait_for(format!("state {state} of call {seq}"), async || self.world.sink.hints.lock().iter().any(is_it)).await;
    }

    async fn texts(&self) -> Vec<String> {
        let mut page = self.world.services.messages.history(self.ben.user, query(self.chat)).await.unwrap();
        page.records.retain(|record| CallInfo::of(record.head.kind, &record.body).is_some());
        for record in &mut page.records {
            record.body = Bytes::copy_from_slice(fanout::extras::split(record.head.kind, &record.body).1);
            record.head.kind = record.head.kind.plain();
        }
        texts(&page)
    }

    async fn unread(&self, of: Endpoint) -> u64 {
        let peer = if of.user == self.ann.user { self.ben.user } else { self.ann.user };
        self.world.services.conversations.open_direct(of.user, peer).await.unwrap().unread
    }
}

/// A newly attached device.
async fn device(world: &World, user: UserId) -> Endpoint {
    let connection = world.connection();
    world.attach(user, connection).await;
    Endpoint { user, number: connection.0, connection }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_devices_ring_one_answer_wins_and_signals_go_only_between_the_two() {
    let line = Line::new().await;
    let (world, anns_other) = (&line.world, device(&line.world, line.ann.user).await);
    let seq = line.ring().await;
    let mut bens = vec![line.ben];
    for _ in 0..5 {
        bens.push(device(world, line.ben.user).await);
    }
    all(bens.iter().map(|one| line.wait_for_push(*one, seq, CallInfo::RINGING))).await;
    assert_eq!(
        [line.signal(line.ann, seq, "early").await, line.signal(line.ben, seq, "early").await],
        [Err(Code::NotAllowed); 2]
    );

    let nodes = world.nodes.iter().cycle();
    let answers = all(bens.iter().zip(nodes).map(|(one, node)| node.services.calls.answer(*one, line.chat, seq))).await;
    let (won, lost): (Vec<_>, Vec<_>) = bens.iter().copied().zip(answers).partition(|(_, answer)| answer.is_ok());
    assert!(won.len() == 1 && lost.iter().all(|(_, answer)| answer.as_ref().unwrap_err().code == Code::NotAllowed));
    all(bens.iter().map(|one| line.wait_for_push(*one, seq, CallInfo::ANSWERED))).await;

    let (winner, loser) = (won[0].0, lost[0].0);
    let reconnected = Endpoint { connection: device(world, winner.user).await.connection, ..winner };
    for (from, data) in [(line.ann, "offer"), (reconnected, "answer"), (line.ann, "candidate")] {
        assert_eq!(line.signal(from, seq, data).await, Ok(CallInfo::ANSWERED));
    }
    assert_eq!(
        [line.signal(loser, seq, "x").await, line.signal(anns_other, seq, "x").await],
        [Err(Code::NotAllowed); 2]
    );
    let expected = [(winner, "offer"), (line.ann, "answer"), (reconnected, "candidate")];
    assert_eq!(line.signals(), expected.map(|(to, data)| (to.connection, data.to_owned())));

    assert_eq!(world.services.calls.end(loser, (line.chat, seq), false).await.unwrap_err().code, Code::NotAllowed);
    world.services.calls.end(loser, (line.chat, seq), true).await.unwrap();
    line.wait_for_push(line.ann, seq, CallInfo::ENDED).await;
    assert_eq!(
        [line.signal(winner, seq, "").await, line.signal(winner, seq, "x").await],
        [Ok(CallInfo::ENDED), Err(Code::NotAllowed)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn two_users_who_call_each_other_at_once_get_one_call() {
    let line = Line::new().await;
    let start = |from| line.world.services.calls.start(from, (line.chat, id_now()), false);
    let calls = all([line.ann, line.ben].into_iter().map(start)).await.into_iter().map(Result::unwrap);
    let [one, other] = <[CallView; 2]>::try_from(Vec::from_iter(calls)).unwrap();
    assert_eq!(
        (one.status.seq, one.status.caller, one.is_here),
        (other.status.seq, other.status.caller, !other.is_here)
    );
    let caller = if one.is_here { line.ann } else { line.ben };
    assert_eq!((start(caller).await.unwrap_err().code, line.texts().await), (Code::NotAllowed, vec!["Call".into()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_is_one_message_which_is_unread_only_if_it_was_missed() {
    let line = Line::new().await;
    assert_eq!(line.end(line.ben, line.ring().await).await, CallInfo::DECLINED);
    let seq = line.connect().await;
    line.world.later(Duration::from_secs(200)).await;
    assert_eq!((line.end(line.ann, seq).await, line.unread(line.ben).await), (CallInfo::ENDED, 0));
    assert_eq!((line.end(line.ann, line.ring().await).await, line.unread(line.ben).await), (CallInfo::MISSED, 1));
    line.connect().await;
    assert_eq!([line.unread(line.ann).await, line.unread(line.ben).await], [0, 2], "the missed call stays unread");

    for _ in 0..2 {
        let shown = line.texts().await;
        assert_eq!(
            [&shown[0], &shown[1][..8], &shown[2], &shown[3]],
            ["Declined call", "Call, 3:", "Missed call", "Call in progress"]
        );
        line.world.seal().await;
    }
    let edit = line.world.services.messages.edit(line.ann.user, (line.chat, seq), id_now(), (Bytes::new(), "x".into()));
    assert_eq!(edit.await.unwrap_err().code, Code::NotAllowed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_times_out_if_nobody_answers_or_one_device_falls_silent() {
    let second = Duration::from_secs(1);
    let line = Line::on(World::new().await, CallTimeouts { ring: second, silence: second }).await;
    line.wait_for_push(line.ben, line.ring().await, CallInfo::MISSED).await;

    let line = Line::on(World::new().await, CallTimeouts { ring: 3600 * second, silence: second }).await;
    let seq = line.connect().await;
    wait_for("the call to end", async || line.signal(line.ann, seq, "").await == Ok(CallInfo::ENDED)).await;
    assert_eq!(line.texts().await, ["Call"], "the length leaves the silence out");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_or_a_block_ends_a_call_and_a_blocked_user_cannot_ring() {
    let line = Line::new().await;
    let (services, seq) = (&line.world.services, line.ring().await);
    // The leader's sweep pushes the end of a call that it has seen.
    let pushes = || line.world.sink.hints.lock().iter().filter(|(to, _)| *to == line.ben.connection).count();
    wait_for("the ring to be repeated", async || pushes() >= 2).await;
    services.removals.recall(line.ann.user, line.chat, seq, id_now()).await.unwrap();
    line.wait_for_push(line.ben, seq, CallInfo::MISSED).await;
    assert_eq!(line.signal(line.ben, seq, "").await, Err(Code::BadRange));

    let seq = line.connect().await;
    services.relations.block(line.ben.user, line.ann.user, true).await.unwrap();
    assert_eq!((line.signal(line.ann, seq, "x").await, line.signals()), (Err(Code::NotAllowed), Vec::new()));
    line.wait_for_push(line.ben, seq, CallInfo::ENDED).await;
    assert_eq!(line.try_ring().await.unwrap_err().code, Code::NotAllowed);
    assert_eq!(services.calls.check_access(line.ann.user, line.chat).await.unwrap_err().code, Code::NotAllowed);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answered_call_is_read_although_the_caller_has_written_since() {
    let line = Line::new().await;
    line.world.say(line.ben.user, line.chat, "call me").await;
    let seq = line.ring().await;
    line.world.say(line.ann.user, line.chat, "pick up").await;
    line.world.services.calls.answer(line.ben, line.chat, seq).await.unwrap();
    assert_eq!(line.unread(line.ben).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_callee_who_may_not_write_back_gets_credentials_for_that_call_only() {
    let line = Line::new().await;
    let services = &line.world.services;
    services.relations.set_policy(line.ann.user, WhoMayWrite::Friends).await.unwrap();
    let seq = line.connect().await;
    assert_eq!(services.calls.check_access(line.ben.user, line.chat).await, Ok(true));
    line.end(line.ann, seq).await;
    assert_eq!(services.calls.check_access(line.ben.user, line.chat).await.unwrap_err().code, Code::NotAllowed);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_call_ends_without_a_text() {
    let line = Line::new().await;
    let (removals, seq) = (&line.world.services.removals, line.connect().await);
    removals.erase(line.ann.user).await.unwrap();
    wait_for("the erasure to finish", async || removals.pending_erasures().await == Ok(Vec::new())).await;
    assert_eq!(line.end(line.ben, seq).await, CallInfo::ENDED);
    let page = line.world.services.messages.history(line.ben.user, query(line.chat)).await.unwrap();
    assert!(page.records.iter().all(|record| !record.body.windows(4).any(|word| word == b"Call")), "{page:?}");
    assert_eq!(line.signal(line.ann, seq, "").await, Err(Code::BadRange));
}

#[tokio::test(flavor = "multi_thread")]
async fn rings_and_signals_are_limited() {
    let line = Line::new().await;
    let seq = line.connect().await;
    assert_eq!(line.signal(line.ann, seq, &"x".repeat(32_768)).await, Ok(CallInfo::ANSWERED));
    assert_eq!(line.signal(line.ann, seq, &"x".repeat(32_769)).await, Err(Code::TooLong));
    // Twice the limit, because the requests may fall into two periods.
    let rings = all((0..42).map(|_| line.try_ring())).await;
    assert!(rings.into_iter().any(|ring| ring.unwrap_err().code == Code::RateLimited));
    let burst = async || all((0..200).map(|_| line.signal(line.ben, seq, ""))).await;
    wait_for("a burst of signals to be refused", async || burst().await.contains(&Err(Code::RateLimited))).await;
}

/// A provider with VoIP tokens. It records each request as "token: what", and is unavailable for the first ring.
#[derive(Default)]
struct Phones {
    requests: Mutex<Vec<String>>,
    has_failed: std::sync::atomic::AtomicBool,
    shows_badge: bool,
}

impl Phones {
    fn record(&self, notice: &Notification, what: &str) -> BoxFuture<'_, AttemptResult> {
        self.requests.lock().push(format!("{}: {what}", notice.target.token));
        std::future::ready(Pushed::Accepted.into()).boxed()
    }

    async fn expect(&self, requests: &[&str]) {
        wait_for(format!("{requests:?}"), async || self.requests.lock().len() >= requests.len()).await;
        let made = std::mem::take(&mut *self.requests.lock());
        assert_eq!(BTreeSet::from_iter(made.iter().map(String::as_str)), BTreeSet::from_iter(requests.iter().copied()));
    }
}

impl Provider for Phones {
    fn push<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, Pushed> {
        let is_badge = notice.body.is_empty();
        let what = if is_badge { format!("badge {}", notice.badge) } else { format!("{} {}", notice.body, notice.seq) };
        self.record(notice, &what).map(|attempt| attempt.outcome).boxed()
    }

    fn changes_badge(&self) -> bool {
        self.shows_badge
    }

    fn has_voip(&self) -> bool {
        true
    }

    fn ring<'a>(&'a self, notice: &'a Notification, _: Ring) -> BoxFuture<'a, AttemptResult> {
        assert!((1..=3600).contains(&notice.keep_secs) && notice.title == "ann", "{notice:?}");
        if !self.has_failed.swap(true, std::sync::atomic::Ordering::SeqCst) {
            return std::future::ready(Pushed::Later { after: Duration::ZERO }.into()).boxed();
        }
        self.record(notice, &format!("ring {}", notice.seq))
    }

    fn can_end_ring(&self) -> bool {
        true
    }

    fn end_ring<'a>(&'a self, notice: &'a Notification) -> BoxFuture<'a, AttemptResult> {
        self.record(notice, "end")
    }
}

impl Line {
    /// Registers Ben's phones, each as (device, provider, token).
    async fn register(&self, phones: &Arc<Phones>, tokens: &[(&str, &str, &str)]) {
        let devices = &self.world.services.devices;
        devices.wake_by(Providers::default().or("mock", phones.clone()));
        for &(device, provider, token) in tokens {
            let token = Token { provider: provider.into(), token: token.into() };
            devices.register(self.ben.user, 0, 0, device.into(), token).await.unwrap();
        }
    }

    fn start_pushes(&self, phones: &Arc<Phones>, settles: Duration) {
        for node in &self.world.nodes {
            let (limits, options) = (Arc::new(Limits::default()), PushOptions { settles });
            let providers = Providers::default().or("mock", phones.clone());
            fanout::push::start(node.services.clone(), &node.sequencer, providers, node.tails.clone(), limits, options);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missed_call_is_not_notified_while_the_next_rings() {
    let (line, phones) = (Line::new().await, Arc::<Phones>::default());
    line.register(&phones, &[("pixel", "mock", "pixel")]).await;
    line.end(line.ann, line.ring().await).await;
    let seq = line.ring().await;
    line.start_pushes(&phones, Duration::ZERO);
    phones.expect(&["pixel: ring 3"]).await;
    line.world.services.calls.answer(line.ben, line.chat, seq).await.unwrap();
    phones.expect(&["pixel: end", "pixel: Missed call 1"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_ends_the_ring_of_an_answered_call_and_rings_without_waiting_for_presence() {
    let (line, phones) = (Line::new().await, Arc::<Phones>::default());
    line.register(&phones, &[("pixel", "mock", "pixel")]).await;
    let seq = line.connect().await;
    line.start_pushes(&phones, Duration::from_secs(3600));
    phones.expect(&["pixel: end"]).await;
    line.end(line.ann, seq).await;
    line.ring().await;
    phones.expect(&["pixel: ring 4"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_badge_of_a_ring_is_cleared_when_another_device_answers() {
    let (line, phones) = (Line::new().await, Arc::new(Phones { shows_badge: true, ..Phones::default() }));
    line.register(&phones, &[("ipad", "mock", "ipad")]).await;
    line.start_pushes(&phones, Duration::ZERO);
    let seq = line.ring().await;
    phones.expect(&["ipad: ring 1"]).await;
    line.world.services.calls.answer(line.ben, line.chat, seq).await.unwrap();
    phones.expect(&["ipad: end", "ipad: badge 0"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_phone_rings_once_unless_muted_and_only_a_missed_call_is_notified() {
    let (line, phones) = (Line::new().await, Arc::<Phones>::default());
    let (services, ben) = (&line.world.services, line.ben.user);
    line.register(&phones, &[("iphone", "mock", "alert"), ("iphone", "mock.voip", "voip"), ("pixel", "mock", "pixel")])
        .await;
    line.start_pushes(&phones, Duration::ZERO);
    let mute = |until| {
        services.conversations.mark(ben, line.chat, NewMarks { muted_until: Some(until), ..NewMarks::default() })
    };

    let seq = line.ring().await;
    phones.expect(&["voip: ring 1", "pixel: ring 1"]).await;
    services.calls.answer(line.ben, line.chat, seq).await.unwrap();
    phones.expect(&["voip: end", "pixel: end"]).await;
    line.end(line.ben, seq).await;

    mute(TimeMs(u64::MAX)).await.unwrap();
    let muted = line.ring().await;
    line.world.wait_for_notifications(line.chat, muted).await;
    line.end(line.ben, muted).await;
    mute(TimeMs(0)).await.unwrap();

    let seq = line.ring().await;
    phones.expect(&["voip: ring 6", "pixel: ring 6"]).await;
    line.end(line.ann, seq).await;
    phones.expect(&["voip: end", "pixel: end", "alert: Missed call 6", "pixel: Missed call 6"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_and_voip_tokens_need_level_11() {
    let world = World::standalone().await;
    let [ann, ben] = world.users(["ann", "ben"]).await;
    let (from, chat) = (device(&world, ann).await, ConversationId::direct(ann, ben));
    assert_eq!(world.services.calls.start(from, (chat, id_now()), false).await.unwrap_err().code, Code::NotAllowed);
    world.services.devices.wake_by(Providers::default().or("mock", Arc::<Phones>::default()));
    let token = Token { provider: "mock.voip".into(), token: "t".into() };
    assert_eq!(
        world.services.devices.register(ben, 0, 0, "iphone".into(), token).await.unwrap_err().code,
        Code::NotAllowed
    );
}
