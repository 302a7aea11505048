//! Rings the devices of a user who is called, and tells them when the ring is over.
//!
//! Invariants:
//!
//! - A ring does not wait to see whether the user is connected, and is neither sent nor kept after the call stops ringing.
//! - The worker's log position does not pass a call until its ring is over, so a new leader takes the ring over. A device
//!   may then be rung twice.
//! - A VoIP token gets nothing but rings.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use logstore::RecordHead;
use logstore::id::{ConversationName, LogIndex, TimeMs, UserId};
use sequencer::state::{PushToken, StateView};
use sequencer::{Record, Shard};
use skein_model::CallInfo;

use super::worker::PushContext;
use super::{audience, backoff, policy};
use crate::RequestError;
use crate::outbound::push::{Notification, PushTarget, Ring};

/// How often a ring looks whether its call is still ringing.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long the end of a ring is worth delivering. The ring has expired by then.
const RING_END_TTL_SECS: u32 = 60;

/// The rings of one shard that are not over.
#[derive(Default)]
pub(super) struct Rings<'a> {
    running: FuturesUnordered<BoxFuture<'a, LogIndex>>,
    /// How many of them each log entry has started.
    entries: BTreeMap<LogIndex, usize>,
}

impl<'a> Rings<'a> {
    pub fn add_from(&mut self, pushes: &'a PushContext, shard: &'a Shard, records: &[Record]) {
        for record in records.iter().filter(|record| CallInfo::of(record.head.kind, &record.body).is_some()) {
            let call = record.clone();
            *self.entries.entry(call.head.index).or_default() += 1;
            self.running.push(async move { pushes.ring(shard, &call).map(|()| call.head.index).await }.boxed());
        }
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
    async fn ring(&self, shard: &Shard, call: &Record) {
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

    /// One notification for each device that should ring, with the time at which its token was registered.
    async fn ring_notifications(
        &self,
        shard: &Shard,
        call: &Record,
        ring: Ring,
    ) -> Result<Vec<(Notification, TimeMs)>, RequestError> {
        let RecordHead { conversation, seq, sender, .. } = call.head;
        let Some(user) = callee_of(&call.head) else { return Ok(Vec::new()) };
        let wants = |state: &StateView<'_>| {
            let member =
                state.member(conversation, user).filter(|_| state.check_may_write(conversation, sender).is_ok());
            member.is_some_and(|row| policy::should_notify_member(audience::policy_input(row, user, call, shard.now())))
        };
        if !shard.look(|state, _| wants(state)).await? {
            return Ok(Vec::new());
        }
        let services = &self.decider.services;
        let tokens = one_token_per_device(services.devices.list_current(user).await?);
        if tokens.is_empty() {
            return Ok(Vec::new());
        }
        let (title, badge) = (self.decider.sender_display_name(call).await?, services.conversations.badge(user).await?);
        let notice = |PushToken { token, since, .. }| {
            let notice = Notification {
                target: PushTarget { provider: token.provider, token: token.token },
                user,
                collapse_id: format!("{:032x}", conversation.0),
                title: title.clone(),
                body: if ring.is_video { "Incoming video call" } else { "Incoming call" }.into(),
                badge,
                conversation,
                seq,
                is_mention: false,
                keep_secs: (ring.expires.0.saturating_sub(shard.now().0) / 1000) as u32,
                extra: String::new(),
            };
            (notice, since)
        };
        Ok(tokens.into_iter().map(notice).collect())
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

/// Returns the ring of the call with this message, while it is ringing.
async fn ring_of(shard: &Shard, message: &RecordHead) -> Option<Ring> {
    let call = shard.look(|state, _| state.conversation(message.conversation)?.call().copied()).await.ok()??;
    let is_ringing = call.seq == message.seq && call.answer.is_none() && shard.now() < call.rings_until;
    is_ringing.then_some(Ring { caller: message.sender, is_video: call.is_video, expires: call.rings_until })
}

fn callee_of(message: &RecordHead) -> Option<UserId> {
    let Some(ConversationName::Direct(low, high)) = message.conversation.name() else { return None };
    Some(if low == message.sender { high } else { low })
}

/// A device with a VoIP token is rung through that alone.
fn one_token_per_device(mut tokens: Vec<PushToken>) -> Vec<PushToken> {
    let with_voip = Vec::from_iter(tokens.iter().filter(|one| one.token.is_voip()).map(|one| one.device.clone()));
    tokens.retain(|one| one.token.is_voip() || !with_voip.contains(&one.device));
    tokens
}
