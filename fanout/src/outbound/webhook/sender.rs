//! Delivers one shard's log to one webhook receiver, while this node leads the shard.
//!
//! Invariants:
//!
//! - A request is retried until the receiver accepts it, and only then are the [next events](super::queue) of its
//!   conversations sent.
//! - Delivery restarts from the stored position only after all requests in flight have ended.
//! - A failed request is logged with the log position of its events, once and not for every retry.
//! - Nothing is sent while the hook is disabled.
//! - The webhook's stored log position only advances past events that the receiver has accepted.
//! - A message that was recalled or erased before delivery is sent without its content. A quote shows the original as
//!   it is then, and a bot gets only the quotes of messages that it sees.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use logstore::RecordKind;
use logstore::id::{ConversationName, LogIndex, TimeMs};
use sequencer::state::{ReportLog, SYSTEM_USER};
use sequencer::{Record, Sequencer, Shard};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use super::bot_filter::{BotAccount, BotFilter};
use super::disabled::DisabledFlag;
use super::presence_changes::PresenceChanges;
use super::queue::{EventQueue, Request};
use super::{Hook, Outside, Position, Post, Wanted, WebhookEvent, follower};
use crate::RequestError;
use crate::outbound::follower::{LogBatch, LogReader, is_moved_or_removed};
use crate::outbound::http::outcome::{AttemptResult, Pushed};
use crate::outbound::http::retry;
use crate::read::quotes::fill_quotes;

/// Interval for checking that this node still leads the shard, and for storing the webhook's log position.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum requests in flight for one webhook and shard. [`sequencer::ShardScale`] multiplies it.
const REQUESTS_IN_FLIGHT_MAX: usize = 1;
/// The first retry delay.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(500);
/// Maximum number of delivery attempts for a batch of presence events. After that, the events are stale and are
/// dropped.
const PRESENCE_ATTEMPTS_MAX: u32 = 8;

/// Sends the events of one webhook to its receiver.
pub(super) struct HookSender {
    name: String,
    wanted: Wanted,
    wants_reports: bool,
    disabled: DisabledFlag,
    /// The bot that owns the webhook, or `None` if it is not a bot's webhook.
    listener: Option<BotAccount>,
    receiver: Arc<dyn Post>,
    outside: Arc<dyn Outside>,
    sequencer: Arc<Sequencer>,
}

/// One period of delivery from a shard. It ends with a change of leader, a replay or an error.
struct DeliveryPeriod<'a> {
    shard: &'a Shard,
    /// The name of the webhook's log follower, and the log entry that created or last moved it.
    follower: String,
    begun: LogIndex,
    has_ended: watch::Sender<bool>,
}

/// The requests in flight. Each is yielded once it is accepted, or `None` if delivery must stop.
type Requests<'a> = FuturesUnordered<BoxFuture<'a, Result<Option<Request>, RequestError>>>;

/// The failed attempts to deliver one webhook request.
#[derive(Default)]
struct FailedAttempts {
    count: u32,
    /// The outcome of the last failed attempt, as the label used in metrics.
    last: &'static str,
}

/// Resets a shard's lag metric to zero when this node stops delivering its events, also if the task is dropped because
/// the replica has closed. The shard's current leader reports the lag.
struct LagReset<'a> {
    sender: &'a HookSender,
    shard: &'a Shard,
}

impl Drop for LagReset<'_> {
    fn drop(&mut self) {
        self.sender.report_lag(self.shard, 0);
    }
}

impl HookSender {
    pub fn new(
        sequencer: &Arc<Sequencer>,
        (hook, wants_reports): (&Hook, bool),
        receiver: Arc<dyn Post>,
        outside: Arc<dyn Outside>,
    ) -> Arc<HookSender> {
        Arc::new(HookSender {
            name: hook.name.clone(),
            wanted: hook.wanted,
            wants_reports,
            disabled: DisabledFlag::of(sequencer, hook),
            listener: hook.bot().map(|bot| BotAccount { bot, sequencer: Arc::clone(sequencer) }),
            receiver,
            outside,
            sequencer: Arc::clone(sequencer),
        })
    }

    /// Sends a shard's events to the webhook whenever this node is the shard's leader. Runs until the shard stops.
    pub async fn follow(self: Arc<Self>, shard: Arc<Shard>) {
        while !shard.is_stopped() {
            let lag = LagReset { sender: &self, shard: &shard };
            if shard.leads()
                && let Err(fault) = self.deliver_while_leader(&shard).await
            {
                let (hook, shard) = (&self.name, shard.id().0);
                tracing::warn!(hook, shard, %fault, "webhook delivery failed; resuming from the saved position");
            }
            drop(lag);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Delivers the shard's events until another node becomes the shard's leader, or the webhook is reset to deliver
    /// from another log position.
    async fn deliver_while_leader(&self, shard: &Arc<Shard>) -> Result<(), RequestError> {
        if !self.is_active().await? {
            return Ok(());
        }
        // A webhook's delivery position in the log (its follower) is created before the webhook is stored, and is
        // removed only after the webhook is removed. A missing position therefore means that there is no webhook, and
        // nothing to deliver.
        let Some(mut reader) = LogReader::open(shard, &follower(&self.name), TimeMs(0)) else { return Ok(()) };
        let event_filter = match &self.listener {
            Some(listener) => {
                reader.restrict_to_member(listener.bot);
                Some(listener.filter_for(shard).await?)
            }
            None => None,
        };
        let has_ended = watch::Sender::new(false);
        let period = DeliveryPeriod { shard, follower: follower(&self.name), begun: reader.begun(), has_ended };
        let mut requests = Requests::new();
        let result = self.read_and_send(&period, reader, event_filter, &mut requests).await;
        period.has_ended.send_replace(true);
        while requests.next().await.is_some() {}
        result
    }

    /// Reads the log, and sends each request when it is due, until the period ends.
    async fn read_and_send<'a>(
        &'a self,
        period: &'a DeliveryPeriod<'a>,
        mut reader: LogReader,
        mut event_filter: Option<BotFilter>,
        requests: &mut Requests<'a>,
    ) -> Result<(), RequestError> {
        let shard = period.shard;
        let mut queue =
            EventQueue::new(self.sequencer.shard_scale().apply(REQUESTS_IN_FLIGHT_MAX), reader.begins_after());
        // Store the webhook's log position periodically. Storing it after every request would cost one log entry per
        // request.
        let mut look = tokio::time::interval(POLL_INTERVAL);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while period.is_current() {
            while let Some(request) = queue.start_request(Instant::now()) {
                requests.push(Box::pin(
                    async move { Ok(self.deliver(period, &request.records).await?.then_some(request)) },
                ));
            }
            tokio::select! {
                _ = look.tick() => {
                    if !self.is_active().await? {
                        return Ok(());
                    }
                    reader.reached(queue.delivered_upto()).await?;
                    self.report_lag(shard, reader.lag_entries());
                }
                Some(accepted) = requests.next() => {
                    let Some(request) = accepted? else { return Ok(()) };
                    queue.finish_request(request);
                }
                Some(()) = OptionFuture::from(queue.next_request_at().map(tokio::time::sleep_until)) => {}
                batch = reader.next(), if queue.wants_records() => {
                    let Some(LogBatch { mut records, upto }) = batch? else { return Ok(()) };
                    records.retain(|record| self.subscribes_to_record(record));
                    if let Some(event_filter) = &mut event_filter {
                        records = event_filter.filter(shard, records).await?;
                    }
                    queue.push(records, upto, Instant::now());
                }
            }
        }
        Ok(())
    }

    /// Whether the webhook may currently receive events. Only a bot's webhook can be inactive.
    async fn is_active(&self) -> Result<bool, RequestError> {
        match &self.listener {
            Some(listener) => listener.is_active().await,
            None => Ok(true),
        }
    }

    fn report_lag(&self, shard: &Shard, behind: u64) {
        let labels = [("hook", self.name.clone()), ("shard", shard.id().to_string())];
        metrics::gauge!("skein_webhook_behind_entries", &labels).set(behind as f64);
    }

    /// Whether the webhook subscribes to this record. Records of a user's system log are never sent, because they are
    /// private to the user and this server.
    fn subscribes_to_record(&self, record: &Record) -> bool {
        let is_of_group =
            matches!(record.head.kind, RecordKind::MEMBERSHIP | RecordKind::GROUP_EDITED | RecordKind::KEYS);
        match record.head.conversation.name() {
            _ if record.head.kind == RecordKind::KEYS && record.body[..] == [sequencer::ChangeKeys::READ_KEY_LOG] => {
                false
            }
            Some(ConversationName::System(ReportLog::OWNER)) => self.wants_reports,
            Some(ConversationName::System(_)) | None => false,
            Some(_) => {
                if is_of_group {
                    self.wanted.groups
                } else {
                    self.wanted.messages
                }
            }
        }
    }

    /// Delivers records in one request, and returns whether the receiver accepted it before the period ended. If a
    /// message is recalled or erased between retries, later retries omit its content.
    async fn deliver(&self, period: &DeliveryPeriod<'_>, records: &[Record]) -> Result<bool, RequestError> {
        let shard = period.shard;
        let event = WebhookEvent { hook: &self.name, shard: shard.id(), begun: period.begun };
        let upto = records.last().map_or(LogIndex(0), |last| last.head.index);
        let position = Position::At(shard.id(), upto).to_string();
        let mut failures = FailedAttempts::default();
        while period.is_current() && self.is_active().await? {
            let delay = if self.disabled.is_set() {
                POLL_INTERVAL
            } else {
                let mut shown = shard.without_removed(records).await?;
                fill_quotes(shard, self.listener.as_ref().map_or(SYSTEM_USER, |account| account.bot), &mut shown)
                    .await?;
                let body = self.outside.records(&event, &shown);
                let Err(delay) = self.post(body, Some(&position), &mut failures).await else { return Ok(true) };
                delay
            };
            period.sleep(delay).await;
        }
        Ok(false)
    }

    /// Posts a batch of events whose last event has the log position `position`. If the receiver does not accept the
    /// batch, returns the retry delay.
    async fn post(&self, body: Bytes, position: Option<&str>, failures: &mut FailedAttempts) -> Result<(), Duration> {
        let AttemptResult { outcome: pushed, status, .. } = self.receiver.attempt(body).await;
        let (outcome, reason, after) = match &pushed {
            Pushed::Accepted => ("accepted", "", Duration::ZERO),
            Pushed::Later { after } => ("later", "the receiver is unavailable", *after),
            Pushed::Unregistered => ("refused", "the endpoint no longer exists", Duration::ZERO),
            Pushed::Refused { reason } => ("refused", reason.as_str(), Duration::ZERO),
        };
        let hook = &self.name;
        metrics::counter!("skein_webhook_total", "hook" => hook.clone(), "outcome" => outcome).increment(1);
        if pushed == Pushed::Accepted {
            if failures.count > 0 {
                tracing::info!(hook, position, "the receiver accepts webhook requests again");
            }
            return Ok(());
        }
        if pushed == Pushed::Unregistered && self.disable(position).await {
            *failures = FailedAttempts::default();
            return Err(POLL_INTERVAL);
        }
        if failures.last != outcome {
            tracing::warn!(hook, position, status, reason, "a webhook request failed; will retry");
        }
        let delay = retry::retry_delay(RETRY_DELAY_MIN, failures.count, after, rand::random());
        *failures = FailedAttempts { count: failures.count.saturating_add(1), last: outcome };
        Err(delay)
    }

    /// Disables the webhook on all nodes, and returns whether that succeeded.
    async fn disable(&self, position: Option<&str>) -> bool {
        let is_disabled = self.disabled.set().await.is_ok();
        if is_disabled {
            tracing::warn!(
                hook = self.name,
                position,
                "the receiver answered 410 Gone; the webhook is disabled until it is set again or replayed"
            );
        }
        is_disabled
    }

    /// Delivers presence changes. They are not stored in any log, so they are dropped if the receiver keeps failing.
    pub async fn deliver_presence(self: Arc<Self>, presence_changes: Arc<PresenceChanges>) {
        loop {
            let presences = presence_changes.take().await;
            let body = self.outside.presences(&self.name, &presences, self.sequencer.clock().now());
            let mut failures = FailedAttempts::default();
            for _ in 0..PRESENCE_ATTEMPTS_MAX {
                if self.disabled.is_set() {
                    break;
                }
                let Err(rest) = self.post(body.clone(), None, &mut failures).await else { break };
                tokio::time::sleep(rest).await;
            }
        }
    }
}

impl DeliveryPeriod<'_> {
    fn is_current(&self) -> bool {
        !*self.has_ended.borrow() && self.shard.leads() && !is_moved_or_removed(self.shard, &self.follower, self.begun)
    }

    /// Sleeps for `delay`, or until the period has ended.
    async fn sleep(&self, delay: Duration) {
        let _ = tokio::time::timeout(delay, self.has_ended.subscribe().wait_for(|has_ended| *has_ended)).await;
    }
}
