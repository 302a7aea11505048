//! The catch-up task of a connection that has requested live delivery: it subscribes to each shard, sends what the
//! client missed, and then switches to live delivery.
//!
//! At most one catch-up task runs per connection, for as long as any shard still has to be caught up (stage `Wanted` in
//! [`crate::edge::connection::feed`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use fanout::tail::{Listener, Subscription};
use fanout::{Code, give_way};
use futures::{FutureExt, StreamExt};
use logstore::id::{ConversationId, LogIndex};
use metrics::counter;
use parking_lot::Mutex;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout};

use super::gateway::Gateway;
use crate::backend::{Missed, MissedPart, SubscribeError};
use crate::edge::connection::feed::{Feed, PendingSubscription};
use crate::edge::connection::{Connection, ConnectionIdentity};

/// Number of shards caught up concurrently. Each response occupies memory until it is queued, but one slow shard must
/// not delay all the others.
const SHARD_CONCURRENCY: usize = 2;
/// How long a catch-up keeps its permit while it waits for room in the output queue. A client that needs longer must not
/// delay the others, but releasing the permit at every wait would let responses pile up in memory.
const PERMIT_KEPT_FOR: Duration = Duration::from_millis(5);
/// How long a catch-up waits for a client that reads nothing while the gateway's output budget is exceeded. After that,
/// it drops the subscription response, and subscribes again once the client has read enough.
const QUEUE_ROOM_TIMEOUT: Duration = Duration::from_secs(2);
/// Once a connection's first catch-up has waited this long for its client, summed over the shards, it sends only rows.
/// The list of conversations is then complete sooner, and the client reads the records from the history, where a lost
/// connection costs it only one page.
const RECORDS_WAIT_MAX: Duration = Duration::from_secs(4);
/// Retry delay for a shard that does not respond or is lagging.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Catches a connection up on every shard, repeating until no shard is left behind.
pub async fn run(gateway: Arc<Gateway>, connection: Arc<Connection>) {
    let Some(who) = connection.identity() else { return };
    let _one_at_a_time = connection.rounds().await;
    let follower =
        CatchUpTask { connection: &connection, who, is_ahead: AtomicBool::new(false), waited: Mutex::default() };
    loop {
        // The table is read under the connection's lock. So either this sees a split, or `shards_split` sees the shards
        // of this round.
        let begin = |feed: &mut Feed| (!feed.is_outdated(&gateway.core().shard_table())).then(|| feed.begin_round());
        let Some(begun) = connection.update(|s| s.feed.as_deref_mut().map(begin)).flatten() else { return };
        let Some(slots) = begun else { return gateway.drain_outdated(vec![connection.clone()]) };
        if slots.is_empty() {
            return;
        }
        // Acquire one catch-up permit (they limit concurrent catch-ups), and pass it on to the first shard that has new
        // data. In a reconnect storm, acquiring a second permit would mean queueing behind all other connections again.
        let mut place = follower.acquire_permit(&gateway).await;
        futures::stream::iter(shards_with_updates(&gateway, &follower, slots).await)
            .for_each_concurrent(SHARD_CONCURRENCY, |slot| catch_up_shard(&gateway, &follower, slot, place.take()))
            .await;
    }
}

/// The state of the task that sends one connection the records that it missed.
struct CatchUpTask<'a> {
    connection: &'a Arc<Connection>,
    who: ConnectionIdentity,
    /// Whether the client's sync cursor turned out to point beyond this server's copy of a shard's log.
    is_ahead: AtomicBool,
    /// How long the task has waited for room in the output queue.
    waited: Mutex<Duration>,
}

impl CatchUpTask<'_> {
    /// Acquires a permit to run a catch-up. A client can send any cursor, even one that is ahead of a shard's log. Such
    /// connections take permits from a separate pool, so that they cannot starve the others.
    async fn acquire_permit<'a>(&self, gateway: &'a Gateway) -> CatchUpPermit<'a> {
        match self.is_ahead.load(Ordering::Relaxed) {
            true => gateway.acquire_cursor_ahead_permit().await,
            false => gateway.acquire_catch_up_permit().await,
        }
    }

    /// Whether the client is sent the records that it missed, in addition to the rows.
    fn sends_records(&self, subscription: PendingSubscription) -> bool {
        let is_too_slow = subscription.is_initial && *self.waited.lock() >= RECORDS_WAIT_MAX;
        subscription.is_new_place || (self.who.bodies && !is_too_slow)
    }

    /// Whether a subscription reads those records. The permits do not bound their memory, because the catch-up of a
    /// slow client releases its permit and keeps its records.
    fn reads_records(&self, subscription: PendingSubscription) -> bool {
        let has_memory = subscription.is_new_place || !self.connection.budget().is_exceeded_by_catch_ups();
        has_memory && self.sends_records(subscription)
    }
}

/// Subscribes to several shards with one call; `slots` holds their indexes. Shards with no new data are then caught up.
/// Returns the shards that still need a catch-up, which always include the one that lists the user's shards.
async fn shards_with_updates(gateway: &Gateway, follower: &CatchUpTask<'_>, slots: Vec<usize>) -> Vec<usize> {
    let connection = follower.connection;
    let announce = |feed: &mut Feed| {
        let (home, others): (Vec<usize>, Vec<usize>) = slots.iter().partition(|slot| feed.reads_places_from(**slot));
        (home, others.into_iter().filter_map(|slot| feed.subscribe(slot)).collect::<Vec<PendingSubscription>>())
    };
    let (mut remaining, subscriptions) =
        connection.update(|s| s.feed.as_deref_mut().map(announce)).flatten().unwrap_or_default();
    if subscriptions.is_empty() {
        return remaining;
    }
    let listener = Listener { gateway: gateway.id(), connection: connection.id() };
    let cursors = subscriptions.iter().map(|subscription| (subscription.shard, subscription.position())).collect();
    let unchanged = gateway.core().subscribe_to_all(listener, follower.who.user, cursors).await;
    counter!("skein_attaches_total").increment(unchanged.len() as u64);
    let others =
        connection.update(|s| s.feed.as_mut().map(|feed| feed.unchanged(&subscriptions, &unchanged, &mut s.out)));
    remaining.extend(others.flatten().unwrap_or_default());
    remaining
}

/// Makes one attempt to catch the connection up on one shard. After any failure, the caller's loop retries the shard.
async fn catch_up_shard<'a>(
    gateway: &'a Gateway,
    follower: &CatchUpTask<'_>,
    slot: usize,
    mut place: CatchUpPermit<'a>,
) {
    if place.is_none() {
        place = follower.acquire_permit(gateway).await;
    }
    let announced = follower.connection.update(|s| s.feed.as_mut().and_then(|feed| feed.subscribe(slot)));
    let Some(subscription) = announced.flatten() else { return };
    match subscribe_to_shard(gateway, follower, subscription).await {
        Some(answer) => {
            // A sign-out from before the subscription is not delivered live, but has changed the user's system log.
            let system_log = ConversationId::system(follower.who.user);
            if answer.rows.iter().any(|row| row.conversation == system_log) {
                gateway.close_if_session_ended(follower.connection);
            }
            if write(follower, subscription, answer, &mut place).await.is_some() {
                counter!("skein_attaches_total").increment(1);
            }
        }
        None => release_permit_and_back_off(&mut place).await,
    }
}

/// Releases the catch-up permit and sleeps before the next attempt to subscribe.
async fn release_permit_and_back_off(place: &mut CatchUpPermit<'_>) {
    *place = None;
    tokio::time::sleep(RETRY_AFTER).await;
}

async fn subscribe_to_shard(
    gateway: &Gateway,
    follower: &CatchUpTask<'_>,
    subscription: PendingSubscription,
) -> Option<Missed> {
    let announcement = Subscription {
        gateway: gateway.id(),
        connection: follower.connection.id(),
        user: follower.who.user,
        cursor: subscription.taken,
        bodies: follower.reads_records(subscription),
    };
    let PendingSubscription { shard, term, .. } = subscription;
    match gateway.core().subscribe(shard, announcement, term).await {
        Ok(answer) if subscription.accepts(answer.as_of) => return Some(answer),
        Ok(_) => follower.is_ahead.store(true, Ordering::Relaxed),
        Err(SubscribeError::Refused(fault)) => {
            tracing::debug!(%shard, %fault, "the shard refused a connection's subscription");
            follower.is_ahead.fetch_or(fault.code == Code::Unavailable, Ordering::Relaxed);
        }
        Err(SubscribeError::NotInLog) => {
            let (user, cursor) = (follower.who.user, subscription.taken);
            tracing::warn!(%shard, %user, %cursor, "a client's session cursor is not in its shard's log; resetting it");
            follower.is_ahead.store(true, Ordering::Relaxed);
            let history = gateway.history();
            follower
                .connection
                .update(|s| s.feed.as_mut().map(|feed| feed.start_over(subscription, history, &mut s.out)));
        }
    }
    follower.connection.update(|s| s.feed.as_mut().map(|feed| feed.unanswered(subscription)));
    None
}

/// Writes the data that the client missed to its output queue in pieces, waiting for room before each piece. Returns
/// `None` if the shard's response to the subscription became obsolete, or if the connection closed.
async fn write(
    follower: &CatchUpTask<'_>,
    subscription: PendingSubscription,
    answer: Missed,
    place: &mut CatchUpPermit<'_>,
) -> Option<()> {
    let (connection, as_of) = (follower.connection, answer.as_of);
    let _held = connection.budget().hold(answer.bytes());
    write_to_feed(connection, |feed, out| {
        feed.note_term(subscription, answer.term);
        feed.follow_places(subscription, answer.places.as_deref(), out);
        Some(())
    })?;
    for part in answer.into_parts(follower.who.bodies) {
        write_rows_and_records(follower, subscription, &part, as_of, place).await?;
        wait_for_room(follower, Feed::has_room, place).await?;
        write_to_feed(connection, |feed, out| {
            match part.position {
                Some(position) => feed.finish_part(subscription, &part.rows, position, out),
                None => feed.answered(subscription, &part.rows, as_of, out),
            }
            Some(())
        })?;
    }
    Some(())
}

async fn write_rows_and_records(
    follower: &CatchUpTask<'_>,
    subscription: PendingSubscription,
    part: &MissedPart,
    as_of: LogIndex,
    place: &mut CatchUpPermit<'_>,
) -> Option<()> {
    let (connection, mut rows, mut records) = (follower.connection, part.rows.as_slice(), part.records.as_slice());
    while !rows.is_empty() {
        wait_for_room(follower, Feed::has_room_in_piece, place).await?;
        let written = write_to_feed(connection, |feed, out| feed.write_rows(subscription, rows, as_of, out))?;
        rows = &rows[written..];
    }
    while !records.is_empty() && follower.sends_records(subscription) {
        wait_for_room(follower, Feed::has_room_in_piece, place).await?;
        let written = write_to_feed(connection, |feed, out| feed.write_backlog(subscription, records, out))?;
        records = &records[written..];
        if !records.is_empty() {
            give_way().await;
        }
    }
    Some(())
}

fn write_to_feed<T>(connection: &Connection, write: impl FnOnce(&mut Feed, &mut BytesMut) -> Option<T>) -> Option<T> {
    connection.update(|shared| shared.feed.as_mut().and_then(|feed| write(feed, &mut shared.out))).flatten()
}

/// A permit from the semaphore that limits concurrent catch-ups. The permit is released when the connection's output
/// queue stays full because the client reads too slowly.
type CatchUpPermit<'a> = Option<SemaphorePermit<'a>>;

/// Waits until `has_room` accepts the output queue, or the connection closes, as it does if its client stops reading.
/// Returns `None` if the catch-up was paused to free its memory.
async fn wait_for_room(
    follower: &CatchUpTask<'_>,
    has_room: fn(&Feed, usize) -> bool,
    place: &mut CatchUpPermit<'_>,
) -> Option<()> {
    let connection = follower.connection;
    if connection.room(has_room).now_or_never().is_some() {
        return Some(());
    }
    let began = Instant::now();
    if timeout(PERMIT_KEPT_FOR, connection.room(has_room)).await.is_err() {
        *place = None;
        let mut waited = *follower.waited.lock();
        while timeout(QUEUE_ROOM_TIMEOUT, connection.room(has_room)).await.is_err() {
            // Another shard can take all the room. If one of its waits has ended, the client is reading.
            let waited_before = std::mem::replace(&mut waited, *follower.waited.lock());
            if waited == waited_before && connection.budget().is_exceeded() {
                connection.update(|shared| shared.feed.as_mut().map(|feed| feed.pause_catch_up()));
                // The connection's task may have just emptied the queue, and only that task can resume the catch-up.
                connection.wake();
                return None;
            }
        }
    }
    *follower.waited.lock() += began.elapsed();
    Some(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use fanout::Limits;
    use logstore::id::{ConnectionId, SeqId, UserId};
    use skein_test_support::with_paused_clock;

    use super::*;
    use crate::edge::connection::OutputBudget;
    use crate::edge::connection::feed::Bounds;
    use crate::wire::row::Row;

    /// Writes the rows of two shards together while the output budget is exceeded. Each row fills a piece, and the
    /// client takes one piece per `interval`. Returns whether both shards finished.
    fn two_shards_finish(interval: Duration) -> bool {
        let limits = Limits { outbound_total_bytes: 4 << 10, ..Limits::default() };
        let connection = Arc::new(Connection::new(
            ConnectionId(1),
            logstore::id::HistoryId(1),
            Arc::new(OutputBudget::new(&limits)),
        ));
        let _held = connection.budget().hold(1 << 20);
        let mut feed = Feed::at_positions(connection.id(), &[LogIndex(0); 2], Bounds::new(&limits));
        let [first, second] = [0, 1].map(|slot| feed.subscribe(slot).unwrap());
        connection.update(|shared| shared.feed = Some(Box::new(feed)));

        let (conversation, bytes) = (ConversationId::group(1), Bytes::from(vec![0; 8 << 10]));
        let row = Row { conversation, head: SeqId(1), bytes, changed_at: LogIndex(1) };
        let part = MissedPart { rows: vec![row; 8], ..MissedPart::default() };
        let who = ConnectionIdentity { user: UserId(1), attached: true, bodies: false };
        let follower =
            CatchUpTask { connection: &connection, who, is_ahead: AtomicBool::new(false), waited: Mutex::default() };
        let reader = Arc::clone(&connection);
        with_paused_clock(async {
            tokio::spawn(async move {
                loop {
                    tokio::time::sleep(interval).await;
                    reader.collect(&mut BytesMut::new());
                }
            });
            let (mut first_permit, mut second_permit) = (None, None);
            let written = futures::future::join(
                write_rows_and_records(&follower, first, &part, LogIndex(1), &mut first_permit),
                write_rows_and_records(&follower, second, &part, LogIndex(1), &mut second_permit),
            )
            .await;
            written == (Some(()), Some(()))
        })
    }

    #[test]
    fn an_exceeded_budget_pauses_a_catch_up_only_if_its_client_does_not_read() {
        assert!(two_shards_finish(Duration::from_millis(900)));
        assert!(!two_shards_finish(Duration::from_secs(5)));
    }
}
