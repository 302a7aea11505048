//! Rings the devices of a user who is called, and tells them when the ring is over.
//!
//! Invariants:
//!
//! - A ring does not wait to see whether the user is connected, and is neither sent nor kept after the call stops ringing.
//! - The worker's log position does not pass a call until its ring is over, so a new leader takes the ring over, or ends
//!   it. A device may then be rung twice.
//! - A VoIP token gets nothing but rings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hashbrown::HashSet;
use logstore::RecordHead;
use logstore::id::{ConversationId, LogIndex, SeqId, TimeMs, UserId};
use sequencer::state::{OpenCall, PushToken, StateView};
use sequencer::{Record, Shard, Token};
use skein_model::CallInfo;

use super::worker::PushContext;
use super::{audience, backoff, policy};
use crate::RequestError;
use crate::outbound::push::{Notification, PushTarget, Ring};
use crate::read::summary::peer_of;

/// How often a ring looks whether its call is still ringing.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a ring waits for the callee's badge, which needs every shard on which they have a conversation.
const BADGE_TIMEOUT: Duration = Duration::from_millis(250);
/// How long the end of a ring is worth delivering. The ring has expired by then.
const RING_END_TTL_SECS: u32 = 60;

/// The rings of one shard that are not over.
pub(super) struct Rings<'a> {
    pushes: &'a PushContext,
    shard: &'a Arc<Shard>,
    /// An earlier leader may have rung the calls up to this log index.
    inherited_upto: LogIndex,
    running: FuturesUnordered<BoxFuture<'a, LogIndex>>,
    /// How many of them each log entry has started.
    entries: BTreeMap<LogIndex, usize>,
    /// The calls that [`Rings::run_ahead`] has read, and the worker has not.
    ahead: HashSet<(ConversationId, SeqId)>,
}

impl<'a> Rings<'a> {
    pub fn new(pushes: &'a PushContext, shard: &'a Arc<Shard>) -> Rings<'a> {
        let (running, entries, ahead) = Default::default();
        Rings { pushes, shard, inherited_upto: shard.applied(), running, entries, ahead }
    }

    /// Rings for a new leader whose worker has not started yet. It never returns, and can be cancelled at any time.
    pub async fn run_ahead(&mut self) {
        let (mut reader, room) =
            (self.pushes.open_reader(self.shard), self.pushes.decider.limits.push_waiting as usize);
        while let Some(log) = reader.as_mut().filter(|_| self.shard.leads()) {
            tokio::select! {
                batch = log.next(), if self.ahead.len() < room => {
                    let Ok(Some(batch)) = batch else { break };
                    for call in calls_among(&batch.records) {
                        self.ahead.insert((call.head.conversation, call.head.seq));
                        self.start(call.clone());
                    }
                }
                Some(()) = self.run_until_one_is_over() => {}
                else => break,
            }
        }
        std::future::pending().await
    }

    pub fn add_from(&mut self, records: &[Record]) {
        for call in calls_among(records) {
            if !self.ahead.remove(&(call.head.conversation, call.head.seq)) {
                self.start(call.clone());
            }
        }
    }

    fn start(&mut self, call: Record) {
        let (pushes, shard, index) = (self.pushes, self.shard, call.head.index);
        let is_inherited = index <= self.inherited_upto;
        *self.entries.entry(index).or_default() += 1;
        self.running.push(async move { pushes.ring(shard, &call, is_inherited).map(|()| index).await }.boxed());
    }

    pub fn len(&self) -> usize {
        self.running.len()
    }

    /// Runs the rings until one is over. Returns `None` at once if there is none.
    pub async fn run_until_one_is_over(&mut self) -> Option<()> {
        let index = self.running.next().await?;
        if self.entries.get_mut(&index).is_some_and(|count| std::mem::replace(count, *count - 1) == 1) {
            self.entries.remove(&index);
        }
        Some(())
    }

    /// The log index up to which no ring is running. `read` is the index up to which the log has been read.
    pub fn finished_log_index(&self, read: LogIndex) -> LogIndex {
        self.entries.keys().next().map_or(read, |first| read.min(LogIndex(first.0.saturating_sub(1))))
    }
}

impl PushContext {
    /// Returns once the ring is over.
    async fn ring(&self, shard: &Shard, call: &Record, is_inherited: bool) {
        let (mut rung, mut tries, mut next_try) = (Vec::new(), 0, Some(TimeMs(0)));
        while let Some(ring) = ring_of(shard, &call.head).await {
            if next_try.is_some_and(|due| due <= self.now()) {
                let after = self.ring_devices(shard, call, ring, &mut rung).await.unwrap_or_else(|fault| {
                    tracing::debug!(%fault, "cannot prepare a ring; will retry");
                    Some(Duration::ZERO)
                });
                next_try = after.map(|after| backoff::next_retry_time(tries, after, self.now(), rand::random()));
                tries += 1;
            }
            if rung.is_empty() && next_try.is_none() {
                return;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        if is_inherited && rung.is_empty() {
            rung = self.left_ringing(shard, call).await;
        }
        join_all(rung.into_iter().map(|notice| self.end_ring(notice))).await;
    }

    /// Rings the devices that are not in `rung`, and adds those that need no retry. Returns the others' retry delay.
    async fn ring_devices(
        &self,
        shard: &Shard,
        call: &Record,
        ring: Ring,
        rung: &mut Vec<Notification>,
    ) -> Result<Option<Duration>, RequestError> {
        let mut notices = self.ring_notifications(shard, call, ring).await?;
        notices.retain(|(notice, _)| rung.iter().all(|done| done.target != notice.target));
        let sends = notices.into_iter().map(|(notice, since)| async move {
            let service = self.providers.service_of(&notice.target.provider, &notice.target.token);
            let attempt = self.attempt(&service, &notice.target, |provider| provider.ring(&notice, ring)).await;
            (self.retry_delay_after(attempt, &notice, since).await, notice)
        });
        let results = join_all(sends).await;
        let after = results.iter().filter_map(|(after, _)| *after).min();
        rung.extend(results.into_iter().filter(|(after, _)| after.is_none()).map(|(_, notice)| notice));
        Ok(after)
    }

    /// The devices that an earlier leader may have left ringing for a call that no longer rings. There are none while the
    /// conversation's next call rings, because a push service would replace that ring with this one's end.
    async fn left_ringing(&self, shard: &Shard, call: &Record) -> Vec<Notification> {
        let age = Duration::from_millis(shard.now().0.saturating_sub(call.head.time.0));
        if age >= self.decider.services.calls.timeouts().ring || ringing_call(shard, &call.head).await.is_some() {
            return Vec::new();
        }
        let tokens = self.tokens_to_ring(shard, call).await.unwrap_or_default();
        tokens.into_iter().map(|one| blank_notification(&call.head, one.token)).collect()
    }

    async fn tokens_to_ring(&self, shard: &Shard, call: &Record) -> Result<Vec<PushToken>, RequestError> {
        let (RecordHead { conversation, sender, .. }, user) = (call.head, callee_of(&call.head));
        let wants = |state: &StateView<'_>| {
            let member =
                state.member(conversation, user).filter(|_| state.check_may_write(conversation, sender).is_ok());
            member.is_some_and(|row| policy::should_notify_member(audience::policy_input(row, user, call, shard.now())))
        };
        if !shard.look(|state, _| wants(state)).await? {
            return Ok(Vec::new());
        }
        Ok(one_token_per_device(self.decider.services.devices.list_current(user).await?))
    }

    /// One notification for each device that should ring, with the time at which its token was registered.
    async fn ring_notifications(
        &self,
        shard: &Shard,
        call: &Record,
        ring: Ring,
    ) -> Result<Vec<(Notification, TimeMs)>, RequestError> {
        let tokens = self.tokens_to_ring(shard, call).await?;
        if tokens.is_empty() {
            return Ok(Vec::new());
        }
        let title = self.decider.sender_display_name(call).await?;
        let badge = self.badge_of_ring(callee_of(&call.head), &tokens).await;
        let notice = |PushToken { token, since, .. }| {
            let notice = Notification {
                title: title.clone(),
                body: if ring.is_video { "Incoming video call" } else { "Incoming call" }.into(),
                badge,
                keep_secs: (ring.expires.0.saturating_sub(shard.now().0) / 1000) as u32,
                ..blank_notification(&call.head, token)
            };
            (notice, since)
        };
        Ok(tokens.into_iter().map(notice).collect())
    }

    /// If the count is late, this estimates it. The notification of a missed call or the next read corrects it.
    async fn badge_of_ring(&self, user: UserId, tokens: &[PushToken]) -> u32 {
        let counted = tokio::time::timeout(BADGE_TIMEOUT, self.decider.services.conversations.badge(user)).await;
        let mut badges = self.badges.lock();
        let badge = counted.ok().and_then(Result::ok).unwrap_or_else(|| badges.shown_badge(user).unwrap_or(0) + 1);
        if tokens.iter().any(|one| !one.token.is_voip() && self.providers.supports_badge(&one.token.provider)) {
            badges.record_badge_sent(user, badge, None);
        }
        badge
    }

    /// It is tried once, because a ring also ends when it expires.
    async fn end_ring(&self, rung: Notification) {
        let (notice, PushTarget { provider, token }) =
            (&Notification { keep_secs: RING_END_TTL_SECS, ..rung.clone() }, &rung.target);
        if self.providers.get(provider).is_some_and(|provider| provider.can_end_ring()) {
            self.attempt(&self.providers.service_of(provider, token), &rung.target, |to| to.end_ring(notice)).await;
        }
    }
}

fn calls_among(records: &[Record]) -> impl Iterator<Item = &Record> {
    records.iter().filter(|record| CallInfo::of(record.head.kind, &record.body).is_some())
}

/// Returns the call that rings in a message's conversation.
async fn ringing_call(shard: &Shard, message: &RecordHead) -> Option<OpenCall> {
    let call = shard.look(|state, _| state.conversation(message.conversation)?.call().copied()).await.ok()?;
    call.filter(|call| call.answer.is_none() && shard.now() < call.rings_until)
}

/// Returns the ring of the call with this message, while it is ringing.
async fn ring_of(shard: &Shard, message: &RecordHead) -> Option<Ring> {
    let call = ringing_call(shard, message).await.filter(|call| call.seq == message.seq)?;
    Some(Ring { caller: message.sender, is_video: call.is_video, expires: call.rings_until })
}

fn callee_of(message: &RecordHead) -> UserId {
    peer_of(message.conversation, message.sender)
}

/// A notification that names a call, without texts.
fn blank_notification(message: &RecordHead, Token { provider, token }: Token) -> Notification {
    Notification {
        target: PushTarget { provider, token },
        user: callee_of(message),
        collapse_id: format!("{:032x}", message.conversation.0),
        title: String::new(),
        body: String::new(),
        badge: 0,
        conversation: message.conversation,
        seq: message.seq,
        is_mention: false,
        keep_secs: 0,
        extra: String::new(),
    }
}

/// A device with a VoIP token is rung through that alone.
fn one_token_per_device(mut tokens: Vec<PushToken>) -> Vec<PushToken> {
    let with_voip = Vec::from_iter(tokens.iter().filter(|one| one.token.is_voip()).map(|one| one.device.clone()));
    tokens.retain(|one| one.token.is_voip() || !with_voip.contains(&one.device));
    tokens
}
