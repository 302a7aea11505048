//! The push worker. Sends the notifications that result from one shard's log, while this node leads the shard.
//!
//! Invariants:
//!
//! - A new leader sends nothing but rings until the gateways have had time to report who is connected.
//! - The worker reads more of the log only while its notification queue has room.
//! - Mentions of everyone in large groups have their own queue, and on each node use only a share of the requests to a
//!   provider. Their next page of members is read only when that queue has room and nothing in it is due.
//! - The worker's stored log position advances only past messages whose notifications were handed to a provider or were
//!   not needed.
//! - Once a second, the worker also writes to the log which members it has notified, so that a new leader does not
//!   repeat those notifications.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use logstore::id::{ConversationId, LogIndex, TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::state::{PushToken, StateView};
use sequencer::{Command, Follow, Sequencer, Shard, ShardScale, Token, TokenChange, TokenOf, Woken};
use tokio::sync::Semaphore;

use super::audience::{MemberPage, MessageWithMentions};
use super::backoff;
use super::backoff::Backoff;
use super::badge::BadgeTracker;
use super::decide::{PushDecider, PushDecision};
use super::lane::{Lane, PushResult};
use super::mention_all::MemberScans;
use super::policy::SkipReason;
use super::queue::PendingPush;
use super::recalls::Recalls;
use super::retraction::{Retractions, run_retractions};
use super::rings::Rings;
use super::{audience, badge_update};
use crate::all_shards::on_all_shards;
use crate::outbound::follower;
use crate::outbound::follower::{LogBatch, LogReader};
use crate::outbound::http::outcome::{AttemptResult, Pushed};
use crate::outbound::push::{Notification, Provider, Providers, PushTarget};
use crate::service::Services;
use crate::tail::{Presence, Tails};
use crate::{Limits, RequestError};

/// The name under which the push worker stores its position in the shard's log, as a log follower (a consumer of the
/// log).
pub(in crate::service) const PUSH_FOLLOWER_NAME: &str = "push";
/// How often the push worker checks whether this node leads the shard, and stores its log position.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A smaller step back of the clock only delays the waiting notifications.
const CLOCK_STEP_MIN_MS: u64 = 5_000;
/// Maximum number of push notifications per shard that are being evaluated or sent concurrently. [`ShardScale`]
/// multiplies it.
const CONCURRENT_PUSHES_MAX: usize = 64;
/// Mentions of everyone in large groups use at most one in this many of a provider's concurrent requests.
const BULK_REQUESTS_DIVISOR: u64 = 4;
/// Their queue is this many times shorter than `push_waiting`, plus one page of members.
const BULK_QUEUE_DIVISOR: usize = 10;
/// How many members one log command records as notified. Such a command is about 16 KiB.
const NOTIFIED_MEMBERS_PER_COMMAND: usize = 500;

/// Looks up a user's presence across all nodes.
pub trait WhoIsThere: Send + Sync {
    /// Returns the presence of the user's most active device. If no device is connected but one may have just
    /// disconnected, `last_seen` is the time of that disconnect.
    fn presence(&self, user: UserId) -> BoxFuture<'_, Presence>;

    /// Returns the names of the user's devices that may be connected through this node, but are registered on another.
    /// That happens only where shards are placed on some of the nodes.
    fn devices_registered_elsewhere(&self, _user: UserId) -> BoxFuture<'_, Vec<String>> {
        std::future::ready(Vec::new()).boxed()
    }
}

/// Answers presence queries from this node's own presence table. In a single-node deployment, that table covers all
/// users.
impl WhoIsThere for Tails {
    fn presence(&self, user: UserId) -> BoxFuture<'_, Presence> {
        std::future::ready(self.presences().of(user)).boxed()
    }
}

/// Options of the push worker.
#[derive(Clone, Copy, Debug)]
pub struct PushOptions {
    /// How long a new leader waits before sending notifications, so that the gateways can report who is connected.
    pub settles: Duration,
}

impl Default for PushOptions {
    fn default() -> PushOptions {
        // The delay `settles` must be at least as long as a failed node's gateways need to switch to another node,
        // which is at most two seconds.
        PushOptions { settles: Duration::from_secs(5) }
    }
}

/// Registers the push worker as a log follower (a consumer with a stored position) on every shard where it is not one
/// yet. Until the first device is registered, the log is not read for notifications.
pub(crate) async fn register_log_followers(sequencer: &Sequencer) -> Result<(), RequestError> {
    on_all_shards(sequencer, |shard| follower::create_if_absent(shard, PUSH_FOLLOWER_NAME)).await.map(drop)
}

fn has_push_follower(shard: &Shard) -> bool {
    shard.read(|state, _| state.follower(PUSH_FOLLOWER_NAME).is_some())
}

/// Starts push workers for the shards that this node leads now or later. Each runs until its replica closes. Must be
/// called inside a runtime.
pub fn start(
    services: Arc<Services>,
    sequencer: &Arc<Sequencer>,
    providers: Providers,
    there: Arc<dyn WhoIsThere>,
    limits: Arc<Limits>,
    options: PushOptions,
) {
    if providers.names().is_empty() {
        return;
    }
    let (clock, sequencer) = (sequencer.clock(), Arc::clone(sequencer));
    let scale = sequencer.shard_scale();
    let badges = Arc::new(Mutex::new(BadgeTracker::new(badge_users_max(&limits, scale))));
    let bulk_max = (limits.push_requests / BULK_REQUESTS_DIVISOR).clamp(1, CONCURRENT_PUSHES_MAX as u64) as usize;
    let (bulk_permits, backoff) = (Semaphore::new(bulk_max), Mutex::default());
    let decider = PushDecider { services, sequencer: Arc::clone(&sequencer), there, clock, limits };
    let (retractions, waiting) = Retractions::new();
    let retractions = providers.names().into_iter().any(|name| providers.can_retract(name)).then_some(retractions);
    let pushes = Arc::new(PushContext { decider, providers, backoff, badges, retractions, bulk_max, bulk_permits });
    if let Some(retractions) = &pushes.retractions {
        pushes.decider.services.receipts.set_retractions(retractions.clone());
        tokio::spawn(run_retractions(Arc::clone(&pushes), waiting));
    }
    if pushes.providers.names().into_iter().any(|name| pushes.providers.supports_badge(name)) {
        pushes.decider.services.receipts.set_badge_tracker(Arc::clone(&pushes.badges));
        tokio::spawn(badge_update::run_badge_updates(Arc::clone(&pushes)));
    }
    sequencer.for_each_replica(move |shard| run_while_leader(shard, Arc::clone(&pushes), options));
}

/// Returns the capacity of the badge tracker, which is `push_waiting`. A node has only one tracker, so the scaling of
/// that limit's default does not apply to it.
fn badge_users_max(limits: &Limits, scale: ShardScale) -> usize {
    let default = Limits::default().push_waiting;
    (if limits.push_waiting == scale.apply_u64(default) { default } else { limits.push_waiting }) as usize
}

/// State shared by all shards' push workers.
pub(super) struct PushContext {
    pub(super) decider: PushDecider,
    pub(super) providers: Providers,
    backoff: Mutex<Backoff>,
    pub(super) badges: Arc<Mutex<BadgeTracker>>,
    /// `None` if no provider can close notifications.
    retractions: Option<Retractions>,
    /// Maximum concurrent notifications for mentions of everyone in large groups. `bulk_permits` applies it to all
    /// workers together.
    bulk_max: usize,
    bulk_permits: Semaphore,
}

/// A user's devices, each with its push service. Finding the service can mean parsing the token, so it is done once.
pub(super) struct Routes<'a>(Vec<(&'a Token, String)>);

impl<'a> Routes<'a> {
    pub(super) fn of(providers: &Providers, devices: &'a [PushToken]) -> Routes<'a> {
        let route = |one: &'a PushToken| (&one.token, providers.service_of(&one.token.provider, &one.token.token));
        Routes(devices.iter().map(route).collect())
    }

    fn service_of(&self, target: &PushTarget) -> &str {
        let route =
            self.0.iter().find(|(device, _)| device.token == target.token && device.provider == target.provider);
        &route.expect("notifications are built from the same list of devices").1
    }
}

/// Sends notifications whenever this node leads the shard.
async fn run_while_leader(shard: Arc<Shard>, pushes: Arc<PushContext>, options: PushOptions) {
    while !shard.is_stopped() {
        if shard.leads() && has_push_follower(&shard) {
            // Wait until the gateways have had time to report who is connected, or until the shard stops.
            let mut rings = Rings::new(&pushes, &shard);
            tokio::select! {
                _ = shard.wait_for(options.settles, |_| None::<()>) => {}
                () = rings.run_ahead() => {}
            }
            // Open the log reader only after waiting, because the previous leader may have advanced the stored log
            // position during the wait.
            if let Some(reader) = pushes.open_reader(&shard)
                && let Err(fault) = LeaderPushWorker::new(&shard, &pushes, reader, rings).run().await
            {
                tracing::warn!(
                    shard = shard.id().0,
                    %fault,
                    "sending push notifications failed; resuming from the saved log position"
                );
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the recipient has already received or read the newest message of a pending push.
async fn has_reached_recipient(shard: &Shard, call: &PendingPush) -> Result<bool, RequestError> {
    let (user, conversation) = call.place;
    let reached = shard.look(|state, _| state.member(conversation, user).map(|row| row.read.max(row.delivered)));
    Ok(reached.await?.is_some_and(|reached| reached >= call.seq))
}

/// The state of a shard's push notification worker during one period in which this node leads the shard.
struct LeaderPushWorker<'a> {
    shard: &'a Arc<Shard>,
    pushes: &'a Arc<PushContext>,
    reader: LogReader,
    read: LogIndex,
    ordinary: Lane<'a>,
    /// The notifications for mentions of everyone in large groups.
    bulk: Lane<'a>,
    scans: MemberScans<MessageWithMentions>,
    /// The page of members that is being read for a scan. There is at most one.
    page: FuturesUnordered<BoxFuture<'a, Result<MemberPage, RequestError>>>,
    /// The members who were sent a push notification that has not been recorded in the shard's log yet.
    woken: Vec<Woken>,
    recalls: Recalls,
    rings: Rings<'a>,
}

impl<'a> LeaderPushWorker<'a> {
    fn new(shard: &'a Arc<Shard>, pushes: &'a Arc<PushContext>, reader: LogReader, rings: Rings<'a>) -> Self {
        let read = reader.begins_after();
        let in_flight_max = pushes.decider.sequencer.shard_scale().apply(CONCURRENT_PUSHES_MAX);
        let (ordinary, bulk) = (Lane::new(in_flight_max), Lane::new(pushes.bulk_max));
        let (scans, page, woken) = (MemberScans::new(), FuturesUnordered::new(), Vec::new());
        LeaderPushWorker {
            shard,
            pushes,
            reader,
            read,
            ordinary,
            bulk,
            scans,
            page,
            woken,
            recalls: Recalls::default(),
            rings,
        }
    }

    /// Sends push notifications until another node becomes the shard's leader or the shard stops.
    async fn run(&mut self) -> Result<(), RequestError> {
        let mut look = tokio::time::interval(POLL_INTERVAL);
        let room = self.pushes.decider.limits.push_waiting as usize;
        let mut last_time = self.now();
        while self.shard.leads() && !self.reader.is_over() {
            let now = self.now();
            if std::mem::replace(&mut last_time, now).0 > now.0 + CLOCK_STEP_MIN_MS {
                self.restart_timers(now);
            }
            self.start_due_pushes(now);
            self.start_next_page(now, room.div_ceil(BULK_QUEUE_DIVISOR));
            let due = self.time_until_next_due();
            tokio::select! {
                stretch = self.reader.next(), if self.waiting() < room => match stretch? {
                    Some(stretch) => self.enqueue_batch(stretch).await?,
                    None => break,
                },
                Some((place, result)) = self.ordinary.next_result() => {
                    self.woken.extend(self.ordinary.handle_result(place, result, self.pushes.now()));
                }
                Some((place, result)) = self.bulk.next_result() => {
                    self.woken.extend(self.bulk.handle_result(place, result, self.pushes.now()));
                }
                Some(page) = self.page.next() => self.enqueue_page(page?),
                Some(()) = self.rings.run_until_one_is_over() => {}
                () = tokio::time::sleep(due) => {}
                _ = look.tick() => self.save_progress().await?,
            }
        }
        // Before stopping, store which members were notified. The next leader will see this write, because it does not
        // start notifying until the gateways have reported presence.
        self.record_notified().await
    }

    fn now(&self) -> TimeMs {
        self.pushes.now()
    }

    fn waiting(&self) -> usize {
        self.ordinary.queue.len() + self.scans.len() + self.recalls.len() + self.rings.len()
    }

    /// Ends all waits after the clock was set back, because they would otherwise last until it has caught up.
    fn restart_timers(&mut self, now: TimeMs) {
        self.ordinary.queue.make_all_due(now);
        self.bulk.queue.make_all_due(now);
        self.pushes.badges.lock().make_all_due(now);
        *self.pushes.backoff.lock() = Backoff::default();
    }

    fn time_until_next_due(&self) -> Duration {
        let due =
            self.ordinary.next_start().into_iter().chain(self.bulk.next_start()).min().map_or(u64::MAX, |due| due.0);
        Duration::from_millis(due.saturating_sub(self.now().0)).min(POLL_INTERVAL)
    }

    async fn enqueue_batch(&mut self, stretch: LogBatch) -> Result<(), RequestError> {
        let limits = &self.pushes.decider.limits;
        let since = self.pushes.oldest_notifiable_time();
        if self.pushes.retractions.is_some() {
            self.recalls.add_from(&stretch.records);
        }
        self.rings.add_from(&stretch.records);
        let found = audience::pending_pushes(self.shard, stretch.records, since, limits.push_group_members).await?;
        let now = self.now();
        found.calls.into_iter().for_each(|call| self.ordinary.queue.add(call, now));
        found.mentions_of_all.into_iter().for_each(|mention| self.scans.add(mention));
        self.read = stretch.upto;
        Ok(())
    }

    fn start_due_pushes(&mut self, now: TimeMs) {
        let (shard, pushes) = (self.shard, self.pushes);
        self.ordinary.start_due(now, move |call| pushes.push_or_retry(shard, call));
        self.bulk.start_due(now, move |call| async move {
            let _permit = pushes.bulk_permits.acquire().await;
            pushes.push_or_retry(shard, call).await
        });
    }

    /// Starts reading a large group's next page of members, if the notifications of earlier pages have started and
    /// fewer than `room` are tracked.
    fn start_next_page(&mut self, now: TimeMs, room: usize) {
        let has_backlog = self.bulk.queue.next_due().is_some_and(|due| due <= now);
        if has_backlog || self.bulk.queue.len() >= room || !self.page.is_empty() {
            return;
        }
        let Some((mention, after)) = self.scans.begin_page() else { return };
        let shard = self.shard;
        let reading = async move {
            // Pages that are in memory and notify nobody would otherwise follow each other without a pause.
            tokio::task::yield_now().await;
            audience::page_of_members(shard, mention, after).await
        };
        self.page.push(reading.boxed());
    }

    fn enqueue_page(&mut self, page: MemberPage) {
        let now = self.now();
        page.calls.into_iter().for_each(|call| self.bulk.queue.add(call, now));
        self.scans.finish_page(page.group, page.next_after);
    }

    async fn save_progress(&mut self) -> Result<(), RequestError> {
        self.update_gauges(self.ordinary.queue.len() + self.bulk.queue.len(), self.reader.lag_entries());
        self.record_notified().await?;
        if let Some(retractions) = &self.pushes.retractions {
            self.recalls.retract_due(self.shard, retractions).await?;
        }
        let scanned =
            self.scans.finished_log_index(self.recalls.finished_log_index(self.rings.finished_log_index(self.read)));
        let finished = self.ordinary.queue.finished_log_index(scanned).min(self.bulk.queue.finished_log_index(scanned));
        self.reader.reached(finished).await
    }

    /// Records in the log which members have been notified. The worker's stored log position cannot show this. It stops
    /// at the oldest pending notification, although members may already have been notified of later messages.
    async fn record_notified(&mut self) -> Result<(), RequestError> {
        for some in std::mem::take(&mut self.woken).chunks(NOTIFIED_MEMBERS_PER_COMMAND) {
            self.shard.execute(Command::Follow(Follow::Woken(some.to_vec()))).await?;
            self.pushes.retract_already_read(self.shard, some).await?;
        }
        Ok(())
    }

    fn update_gauges(&self, waiting: usize, behind: u64) {
        let shard = self.shard.id().to_string();
        metrics::gauge!("skein_push_waiting", "shard" => shard.clone()).set(waiting as f64);
        metrics::gauge!("skein_push_behind_entries", "shard" => shard).set(behind as f64);
    }
}

/// Resets the gauges however the worker ends, also if its replica moves to another node.
impl Drop for LeaderPushWorker<'_> {
    fn drop(&mut self) {
        self.update_gauges(0, 0);
    }
}

impl PushContext {
    pub(crate) fn now(&self) -> TimeMs {
        self.decider.clock.now()
    }

    /// Opens a reader at the stored position of a shard's push worker.
    pub(super) fn open_reader(&self, shard: &Arc<Shard>) -> Option<LogReader> {
        LogReader::open(shard, PUSH_FOLLOWER_NAME, self.oldest_notifiable_time())
    }

    /// Messages older than this time cause no notification.
    fn oldest_notifiable_time(&self) -> TimeMs {
        let age_ms = self.decider.limits.push_age_seconds.saturating_mul(1000);
        TimeMs(self.now().0.saturating_sub(age_ms))
    }

    /// Closes the notifications whose message was read before they were recorded, so that the read could not find them.
    async fn retract_already_read(&self, shard: &Shard, recorded: &[Woken]) -> Result<(), RequestError> {
        if self.retractions.is_none() {
            return Ok(());
        }
        let read_cursor = |state: &StateView<'_>, &Woken { conversation, user, seq }: &Woken| {
            state.member(conversation, user).filter(|row| row.read >= seq).map(|row| (user, conversation, row.read))
        };
        let reads = shard.look(|state, _| Vec::from_iter(recorded.iter().filter_map(|one| read_cursor(state, one))));
        for (user, conversation, read) in reads.await? {
            self.decider.services.receipts.retract_notification(user, conversation, read);
        }
        Ok(())
    }

    async fn push_or_retry(&self, shard: &Shard, call: PendingPush) -> PushResult {
        let tried = self.try_push(shard, &call).await;
        match tried {
            // The devices that an earlier attempt reached still show the notification.
            Ok(PushResult::Left(_)) if !call.notified.is_empty() => PushResult::Woken(call.seq),
            Ok(result) => result,
            Err(fault) => {
                tracing::debug!(%fault, "cannot prepare a push notification; will retry");
                self.retry_later(call, Duration::ZERO)
            }
        }
    }

    async fn try_push(&self, shard: &Shard, call: &PendingPush) -> Result<PushResult, RequestError> {
        let (now, user) = (self.now(), call.place.0);
        if call.time < self.oldest_notifiable_time() {
            return Ok(PushResult::Left(SkipReason::Old.name()));
        }
        // Most users have received the message by now. Check that first if their devices are stored on another node.
        let is_home_remote = self.decider.sequencer.handle_of(ConversationId::system(user)).local().is_none();
        if is_home_remote && has_reached_recipient(shard, call).await? {
            return Ok(PushResult::Left(SkipReason::Reached.name()));
        }
        let mut tokens = self.decider.services.devices.list(user).await?;
        tokens.retain(|one| !one.token.is_voip());
        let routes = Routes::of(&self.providers, &tokens);
        // If delivery to all of the user's devices is paused after failures, skip the other checks, since thousands of
        // pushes may be waiting.
        if let Some(until) = self.resume_time_if_all_devices_paused(&routes, now) {
            let at = backoff::next_retry_time(0, Duration::from_millis(until.0 - now.0), now, rand::random());
            return Ok(PushResult::Again(call.clone(), at));
        }
        Ok(match self.decider.decide(shard, call, tokens.clone()).await? {
            PushDecision::Leave(why) => PushResult::Left(why.name()),
            PushDecision::Wait(ms) => PushResult::LookAgain(call.clone(), TimeMs(now.0 + ms)),
            PushDecision::Wake(_) if self.decider.services.devices.has_lost_any(user, &tokens).await? => {
                PushResult::LookAgain(call.clone(), now)
            }
            PushDecision::Wake(notices) => self.notify_devices(call.clone(), &routes, notices).await,
        })
    }

    /// Returns the time at which the first of these devices may be notified again, if sending is paused for every one
    /// of them or for its push provider.
    fn resume_time_if_all_devices_paused(&self, routes: &Routes<'_>, now: TimeMs) -> Option<TimeMs> {
        let backoff = self.backoff.lock();
        let rests: Option<Vec<TimeMs>> =
            routes.0.iter().map(|(device, service)| backoff.paused_until(service, &device.token, now)).collect();
        rests?.into_iter().min()
    }

    /// Notifies every device not yet notified, and schedules a retry for those that fail.
    async fn notify_devices(
        &self,
        mut call: PendingPush,
        routes: &Routes<'_>,
        notices: Vec<(Notification, TimeMs)>,
    ) -> PushResult {
        if let Some((notice, _)) = notices.iter().find(|(one, _)| self.providers.supports_badge(&one.target.provider)) {
            self.badges.lock().record_badge_sent(notice.user, notice.badge, None);
        }
        match self.send_to_providers(routes, notices, &mut call.notified).await {
            Some(after) => self.retry_later(call, after),
            None => PushResult::Woken(call.seq),
        }
    }

    /// Sends notifications and adds the devices that need no retry to `notified`. Returns the retry delay if any device
    /// needs a retry. Devices wait for each other only if they use the same push service.
    pub(super) async fn send_to_providers(
        &self,
        routes: &Routes<'_>,
        notices: Vec<(Notification, TimeMs)>,
        notified: &mut Vec<PushTarget>,
    ) -> Option<Duration> {
        let mut by_service: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (notice, since) in notices {
            by_service.entry(routes.service_of(&notice.target)).or_default().push((notice, since));
        }
        let results =
            join_all(by_service.into_iter().map(|(service, notices)| self.send_in_turn(service, notices))).await;
        let wait = results.iter().filter_map(|(_, wait)| *wait).max();
        notified.extend(results.into_iter().flat_map(|(done, _)| done));
        wait
    }

    /// Returns the devices that need no retry, and the retry delay of the others.
    async fn send_in_turn(
        &self,
        service: &str,
        notices: Vec<(Notification, TimeMs)>,
    ) -> (Vec<PushTarget>, Option<Duration>) {
        let (mut notified, mut wait) = (Vec::new(), None);
        for (notice, since) in notices {
            let attempt = self.attempt(service, &notice.target, |provider| provider.attempt(&notice)).await;
            match self.retry_delay_after(attempt, &notice, since).await {
                Some(after) => wait = wait.max(Some(after)),
                None => notified.push(notice.target),
            }
        }
        (notified, wait)
    }

    /// Acts on the outcome of an attempt, and returns the retry delay if the device needs a retry. Its token was
    /// registered at `since`.
    pub(super) async fn retry_delay_after(
        &self,
        attempt: AttemptResult,
        notice: &Notification,
        since: TimeMs,
    ) -> Option<Duration> {
        match attempt.outcome {
            Pushed::Later { after } => return Some(after),
            // Keep the push token, because the app registered it again after the provider found it invalid.
            Pushed::Unregistered if attempt.unregistered_at.is_some_and(|at| at < since) => {}
            Pushed::Unregistered => self.drop_token(notice, since).await,
            Pushed::Accepted => {}
            Pushed::Refused { reason } => {
                let (provider, user) = (&notice.target.provider, notice.user.0);
                tracing::warn!(provider, user, reason, "a push notification was rejected");
            }
        }
        None
    }

    fn retry_later(&self, call: PendingPush, after: Duration) -> PushResult {
        let at = backoff::next_retry_time(call.tries, after, self.now(), rand::random());
        PushResult::Again(PendingPush { tries: call.tries + 1, ..call }, at)
    }

    /// Makes a request of a device's provider, unless the device or its push service is paused.
    pub(super) async fn attempt<'a>(
        &'a self,
        service: &str,
        PushTarget { provider: name, token }: &PushTarget,
        request: impl FnOnce(&'a dyn Provider) -> BoxFuture<'a, AttemptResult>,
    ) -> AttemptResult {
        let now = self.now();
        let Some(provider) = self.providers.get(name) else {
            return Pushed::Refused { reason: "the provider is no longer configured".into() }.into();
        };
        let paused_until = self.backoff.lock().paused_until(service, token, now);
        if let Some(until) = paused_until {
            return Pushed::Later { after: Duration::from_millis(until.0 - now.0) }.into();
        }
        let attempt = request(&**provider).await;
        let outcome = match &attempt.outcome {
            Pushed::Accepted => "accepted",
            Pushed::Unregistered => "unregistered",
            Pushed::Later { .. } => "later",
            Pushed::Refused { .. } => "refused",
        };
        metrics::counter!("skein_push_total", "provider" => name.clone(), "outcome" => outcome).increment(1);
        self.update_backoff(service, token, &attempt);
        attempt
    }

    /// Records an attempt's outcome, and logs the start and end of a provider's outage.
    fn update_backoff(&self, provider: &str, token: &str, attempt: &AttemptResult) {
        let now = self.now();
        match attempt.outcome {
            Pushed::Later { after } if attempt.is_device_throttled => {
                self.backoff.lock().pause_device(provider, token, after, now);
            }
            Pushed::Later { after } => {
                let starts = self.backoff.lock().record_failure(provider, token, after, now);
                if starts {
                    tracing::warn!(provider, ?after, "the push provider is failing for many devices; pausing it");
                }
            }
            _ => {
                let ends = self.backoff.lock().record_response(provider);
                if ends {
                    tracing::info!(provider, "the push provider has recovered");
                }
            }
        }
    }

    /// Removes a device's push token, unless the token has been registered again in the meantime.
    async fn drop_token(&self, notice: &Notification, since: TimeMs) {
        let token = Token { provider: notice.target.provider.clone(), token: notice.target.token.clone() };
        let which = TokenOf::Gone { token, upto: since };
        let home = self.decider.sequencer.owner_of(ConversationId::system(notice.user));
        let drop = Command::Token(Box::new(TokenChange::Drop { user: notice.user, which }));
        let (provider, user) = (&notice.target.provider, notice.user.0);
        match home.execute(drop).await {
            Ok(_) => tracing::info!(provider, user, "removed a push token that is no longer valid"),
            Err(why) => {
                tracing::debug!(?why, "cannot remove an unregistered push token; will retry at the next notification")
            }
        }
    }
}
