//! The task that reads one room for all of its viewers on this gateway.
//!
//! A core node trusts no gateway, so a room for users is read with the credential of one of its viewers.
//!
//! Invariant: a batch is dropped only after every viewer has passed it.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use fanout::{Code, RequestError, give_way};
use logstore::id::{ConnectionId, SeqId};
use parking_lot::Mutex;
use sequencer::state::Audience;
use skein_protocol::limits::ANSWER_WITHIN;
use tokio::time::{Instant, sleep_until, timeout};

use super::batch::Batch;
use super::removals::{CHECKED_RECORDS, KnownRemovals};
use super::viewer::Terms;
use super::{Feed, FeedKey, FeedState, Table, check_guests_are_allowed, read_room};
use crate::backend::Caller;
use crate::config::Rate;
use crate::edge::connection::WakeUrgency;
use crate::edge::session::Gateway;
use crate::edge::session::wake::Wakeups;
use crate::wire::body::parse;
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

/// The bounds of the time between two reads of a room.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// What each viewer adds to that time. A socket write takes about 10 µs, so viewers get at most a fifth of a core.
const INTERVAL_PER_VIEWER: Duration = Duration::from_micros(50);
/// What each room adds to it, which keeps a gateway with up to 1,000 rooms at 1,000 reads a second.
const INTERVAL_PER_ROOM: Duration = Duration::from_millis(1);
/// The number of batches that are kept for new viewers, whose own read may be older than the follower's.
const RECENT_BATCHES: usize = 4;
/// The number of reads from one check for removed records to the next: 10 s, or up to 100 s on a busy gateway.
const READS_PER_CHECK: u64 = 100;
/// The number of viewers that are served between two yields to the runtime.
const VIEWERS_PER_YIELD: usize = 64;

struct Follower {
    gateway: Arc<Gateway>,
    feed: Arc<Feed>,
    /// How many ordinary records the viewers may still get, and when that was computed.
    allowance: (f64, Instant),
    /// Whether a viewer has yet to get the newest batch.
    has_waiting_viewers: bool,
    removals: KnownRemovals,
}

/// Starts following a room after the record `upto`.
pub(super) fn start(gateway: &Arc<Gateway>, key: FeedKey, upto: SeqId) -> Arc<Feed> {
    let state = FeedState { upto, recent: Default::default(), viewers: Default::default(), has_joiners: false };
    let feed = Arc::new(Feed { key, state: Mutex::new(state) });
    let allowance = (f64::MAX, Instant::now());
    let removals = KnownRemovals::default();
    gateway.spawn(
        Follower { gateway: gateway.clone(), feed: feed.clone(), allowance, has_waiting_viewers: false, removals }
            .run(),
    );
    feed
}

impl Follower {
    async fn run(mut self) {
        let mut due = Instant::now() + INTERVAL_MIN;
        for reads in 1u64.. {
            sleep_until(due).await;
            let Some((caller, interval)) = self.plan_read() else { return };
            due = Instant::now() + interval;
            match self.read(caller).await {
                Ok(has_more) if has_more => due = Instant::now(),
                Ok(_) => {}
                Err(fault) if fault.is_of_the_moment() => tracing::debug!(%fault, "cannot read a room; will retry"),
                Err(fault) if self.is_about_credential(&fault) => {
                    self.end_watches(&mut self.gateway.rooms.table.lock(), [(caller.connection, fault)]);
                    due = Instant::now();
                }
                Err(fault) => return self.end(fault).await,
            }
            self.serve_viewers().await;
            if reads.is_multiple_of(READS_PER_CHECK) {
                self.announce_removals(caller).await;
            }
        }
    }

    /// Reads the newest records again, and tells the viewers which have been removed. A failure waits for the next check.
    async fn announce_removals(&mut self, caller: Caller) {
        let (FeedKey { room, audience, .. }, limit) = (self.feed.key, CHECKED_RECORDS);
        let conversation = convert::id_bytes(room.0);
        let request = proto::WatchGroup { conversation: conversation.clone(), limit, ..Default::default() };
        let reply = timeout(ANSWER_WITHIN, read_room(&self.gateway, audience, caller, &request)).await;
        let Ok(Ok(newest)) = reply.map(|reply| parse::<proto::Watched>(reply?)) else { return };
        let removed_seqs = self.removals.update(&newest.records);
        if removed_seqs.is_empty() {
            return;
        }
        let mut push = proto::Watched { conversation, removed_seqs, ..Default::default() };
        let viewers = Vec::from_iter(self.feed.state.lock().viewers.keys().copied());
        for some in viewers.chunks(VIEWERS_PER_YIELD) {
            self.push_to(some, &mut push);
            give_way().await;
        }
    }

    /// Sends a push without records, which leaves each viewer where they are.
    fn push_to(&self, viewers: &[ConnectionId], push: &mut proto::Watched) {
        let state = self.feed.state.lock();
        for viewer in viewers.iter().filter_map(|id| state.viewers.get(id)) {
            push.upto_seq = viewer.position.upto.0;
            viewer.connection.push(Operation::Watched, &*push);
        }
    }

    /// Returns the viewer to read as, and the time until the read after that. Retires the feed if it has no viewer.
    fn plan_read(&self) -> Option<(Caller, Duration)> {
        let mut table = self.gateway.rooms.table.lock();
        let caller = self.feed.state.lock().viewers.values().next().map(|viewer| viewer.connection.caller());
        if caller.is_none() {
            table.feeds.remove(&self.feed.key);
        }
        let (viewers, rooms) = (table.watches.len() as u32, table.feeds.len() as u32);
        metrics::gauge!("skein_room_viewers").set(f64::from(viewers));
        Some((caller?, (INTERVAL_PER_VIEWER * viewers + INTERVAL_PER_ROOM * rooms).clamp(INTERVAL_MIN, INTERVAL_MAX)))
    }

    /// Reads the next batch. Returns whether more records are waiting.
    async fn read(&mut self, caller: Caller) -> Result<bool, RequestError> {
        let (FeedKey { room, audience, .. }, after) = (self.feed.key, self.feed.state.lock().upto);
        if audience == Audience::Guests {
            check_guests_are_allowed(&self.gateway)?;
        }
        let limit = self.refill_allowance(self.gateway.limiter().config.watch_records);
        let request =
            proto::WatchGroup { conversation: convert::id_bytes(room.0), after_seq: after.0, limit, follow: true };
        metrics::counter!("skein_room_reads_total").increment(1);
        let Ok(reply) = timeout(ANSWER_WITHIN, read_room(&self.gateway, audience, caller, &request)).await else {
            return Ok(false);
        };
        let batch = Batch::decode(after, reply?)?;
        let has_more = batch.has_more;
        if batch.upto > after {
            self.allowance.0 -= batch.ordinary_records() as f64;
            metrics::counter!("skein_room_records_total").increment(batch.upto.0 - after.0);
            let mut state = self.feed.state.lock();
            state.upto = batch.upto;
            state.recent.push_back(Arc::new(batch));
            self.has_waiting_viewers = true;
        }
        Ok(has_more)
    }

    /// Returns the number of ordinary records to ask for. It is never 0, so the newest message is never skipped.
    fn refill_allowance(&mut self, rate: Rate) -> u32 {
        if rate.amount == 0 {
            return u32::MAX;
        }
        let ((left, since), now) = (self.allowance, Instant::now());
        let earned = rate.amount as f64 * (now - since).div_duration_f64(rate.period);
        self.allowance = ((left.max(0.0) + earned).min(rate.amount as f64), now);
        (self.allowance.0 as u32).max(1)
    }

    /// Whether a read failed only because of the viewer in whose name it was made.
    fn is_about_credential(&self, fault: &RequestError) -> bool {
        let is_of_caller =
            matches!(fault.code, Code::Banned | Code::NotMember | Code::Unauthenticated | Code::SessionOver);
        is_of_caller && self.feed.key.audience == Audience::Users
    }

    /// Brings every viewer up to date, as far as its connection allows.
    async fn serve_viewers(&mut self) {
        let (mut from, mut ended) = (Bound::Unbounded, Vec::new());
        let (batches, has_joiners) = {
            let mut state = self.feed.state.lock();
            (Vec::from(state.recent.clone()), std::mem::take(&mut state.has_joiners))
        };
        if !std::mem::take(&mut self.has_waiting_viewers) && !has_joiners {
            return;
        }
        while let Some(last) = self.serve_some_viewers(from, &batches, &mut ended) {
            from = Bound::Excluded(last);
            if !ended.is_empty() {
                self.end_watches(&mut self.gateway.rooms.table.lock(), ended.drain(..));
            }
            give_way().await;
        }
        let mut state = self.feed.state.lock();
        // A viewer who has joined in the meantime may still need the oldest batch.
        let needed = state.viewers.values().map(|viewer| viewer.position.upto).min().unwrap_or(state.upto);
        while state.recent.len() > RECENT_BATCHES && state.recent[0].upto <= needed {
            state.recent.pop_front();
        }
    }

    /// Serves the next few viewers. Returns the last of them, or `None` if none is left.
    fn serve_some_viewers(
        &mut self,
        from: Bound<ConnectionId>,
        batches: &[Arc<Batch>],
        ended: &mut Vec<(ConnectionId, RequestError)>,
    ) -> Option<ConnectionId> {
        let is_shed = self.feed.key.audience == Audience::Guests && self.gateway.limiter().overload.is_shedding();
        let (mut state, mut wakeups, mut last) = (self.feed.state.lock(), Wakeups::without_immediate_wakeups(), None);
        let newest = state.upto;
        for (&id, viewer) in state.viewers.range_mut((from, Bound::Unbounded)).take(VIEWERS_PER_YIELD) {
            let (connection, position) = (&viewer.connection, &mut viewer.position);
            let user = connection.identity().map(|who| who.user);
            let terms = Terms { user, is_shed, queue_bytes_max: connection.queue_limit_bytes() };
            let queued = connection.queue(WakeUrgency::InTurn, |shared| {
                shared.frees_buffers = true;
                position.advance(batches, terms, &mut shared.out)
            });
            if let Some((result, due)) = queued {
                wakeups.wake_or_defer(connection, due);
                ended.extend(result.err().map(|fault| (id, fault)));
            }
            self.has_waiting_viewers |= position.upto < newest;
            last = Some(id);
        }
        drop(state);
        wakeups.finish(&self.gateway);
        last
    }

    /// Ends all watches of the feed.
    async fn end(mut self, why: RequestError) {
        self.gateway.rooms.table.lock().feeds.remove(&self.feed.key);
        self.serve_viewers().await;
        let viewers = Vec::from_iter(self.feed.state.lock().viewers.keys().copied());
        for some in viewers.chunks(VIEWERS_PER_YIELD) {
            self.end_watches(&mut self.gateway.rooms.table.lock(), some.iter().map(|id| (*id, why.clone())));
            give_way().await;
        }
        metrics::gauge!("skein_room_viewers").set(self.gateway.rooms.table.lock().watches.len() as f64);
    }

    fn end_watches(&self, table: &mut Table, ended: impl IntoIterator<Item = (ConnectionId, RequestError)>) {
        for (id, why) in ended {
            let is_ours = |watch: &super::Watch| watch.feed.as_ref().is_some_and(|feed| Arc::ptr_eq(feed, &self.feed));
            for viewer in table.remove_watches(id, is_ours) {
                let last = proto::Watched {
                    conversation: convert::id_bytes(self.feed.key.room.0),
                    upto_seq: viewer.position.upto.0,
                    skipped: viewer.position.skipped,
                    ended: Some(convert::client_error(&why, self.gateway.history())),
                    ..proto::Watched::default()
                };
                viewer.connection.push(Operation::Watched, &last);
            }
        }
    }
}
