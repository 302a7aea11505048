//! The catch-up task of a connection that has requested live delivery: it subscribes to each shard, sends what the
//! client missed, and then switches to live delivery.
//!
//! At most one catch-up task runs per connection, for as long as any shard still has to be caught up (stage `Wanted` in
//! [`crate::edge::connection::feed`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fanout::tail::{Listener, Subscription};
use fanout::{Code, give_way};
use futures::{FutureExt, StreamExt};
use logstore::id::ConversationId;
use metrics::counter;
use tokio::sync::SemaphorePermit;

use super::gateway::Gateway;
use crate::backend::{Missed, SubscribeError};
use crate::edge::connection::feed::{Feed, PendingSubscription};
use crate::edge::connection::{Connection, ConnectionIdentity};

/// Number of shards caught up concurrently. Each response occupies memory until it is queued, but one slow shard must
/// not delay all the others.
const SHARD_CONCURRENCY: usize = 2;
/// How long the delivery of missed records (catch-up) waits for a client to read until its output queue is only half
/// full. After that, this client's catch-up pauses in favour of other connections, and resumes once the client has read
/// enough.
const QUEUE_ROOM_TIMEOUT: Duration = Duration::from_secs(2);
/// Retry delay for a shard that does not respond or is lagging.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// Maximum number of attempts to subscribe while the client's sync cursor is ahead of the shard's log. After that the
/// cursor is treated as invalid, and the device is synced from scratch.
const CURSOR_AHEAD_ATTEMPTS_MAX: u32 = 10;

/// Catches a connection up on every shard, repeating until no shard is left behind.
pub async fn run(gateway: Arc<Gateway>, connection: Arc<Connection>) {
    let Some(who) = connection.identity() else { return };
    let _one_at_a_time = connection.rounds().await;
    let follower = CatchUpTask { connection: &connection, who, is_ahead: AtomicBool::new(false) };
    loop {
        let begun = connection.update(|s| s.feed.as_mut().map(|feed| feed.begin_round()));
        let slots = begun.flatten().unwrap_or_default();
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
    let cursors = subscriptions.iter().map(|subscription| (subscription.shard, subscription.taken)).collect();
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
    match subscribe_to_shard(gateway, follower, subscription, &mut place).await {
        Some(answer) => {
            // A sign-out from before the subscription is not delivered live, but has changed the user's system log.
            let system_log = ConversationId::system(follower.who.user);
            if answer.rows.iter().any(|row| row.conversation == system_log) {
                gateway.close_if_session_ended(follower.connection);
            }
            if write(follower, subscription, &answer, &mut place).await.is_some() {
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

async fn subscribe_to_shard<'a>(
    gateway: &'a Gateway,
    follower: &CatchUpTask<'_>,
    subscription: PendingSubscription,
    place: &mut CatchUpPermit<'a>,
) -> Option<Missed> {
    let announcement = Subscription {
        gateway: gateway.id(),
        connection: follower.connection.id(),
        user: follower.who.user,
        cursor: subscription.taken,
        bodies: follower.who.bodies || subscription.is_new_place,
    };
    for _ in 0..CURSOR_AHEAD_ATTEMPTS_MAX {
        match gateway.core().subscribe(subscription.shard, announcement).await {
            Ok(answer) if subscription.accepts(answer.as_of) => return Some(answer),
            Err(SubscribeError::Refused(fault)) => {
                tracing::debug!(shard = %subscription.shard, %fault, "the shard refused a connection's subscription");
                follower.is_ahead.fetch_or(fault.code == Code::Unavailable, Ordering::Relaxed);
                abandon_subscription(follower, subscription, false);
                return None;
            }
            _ => follower.is_ahead.store(true, Ordering::Relaxed),
        }
        release_permit_and_back_off(place).await;
        *place = follower.acquire_permit(gateway).await;
        if !awaits_subscription(follower, subscription) {
            return None;
        }
    }
    tracing::warn!(
        shard = %subscription.shard,
        user = %follower.who.user,
        cursor = %subscription.taken,
        "a client's session cursor is ahead of its shard's log; discarding the cursor"
    );
    abandon_subscription(follower, subscription, true);
    None
}

fn abandon_subscription(follower: &CatchUpTask<'_>, subscription: PendingSubscription, forget_cursor: bool) {
    follower.connection.update(|s| s.feed.as_mut().map(|feed| feed.unanswered(subscription, forget_cursor)));
}

fn awaits_subscription(follower: &CatchUpTask<'_>, subscription: PendingSubscription) -> bool {
    follower.connection.update(|s| s.feed.as_ref().is_some_and(|feed| feed.waits_for(subscription))).unwrap_or(false)
}

/// Writes the data that the client missed to its output queue in pieces, waiting for room before each piece. Returns
/// `None` if the shard's response to the subscription became obsolete, or if the connection closed.
async fn write(
    follower: &CatchUpTask<'_>,
    subscription: PendingSubscription,
    answer: &Missed,
    place: &mut CatchUpPermit<'_>,
) -> Option<()> {
    let connection = follower.connection;
    let places = answer.places.as_deref();
    connection.update(|s| s.feed.as_mut().map(|feed| feed.follow_places(subscription, places, &mut s.out)));
    let mut rows = answer.rows.as_slice();
    while !rows.is_empty() {
        rows = &rows[write_when_queue_has_room(connection, place, |feed, out| {
            feed.write_rows(subscription, rows, answer.as_of, out)
        })
        .await?..];
    }
    let mut records = answer.records.as_slice();
    while !records.is_empty() {
        records = &records[write_when_queue_has_room(connection, place, |feed, out| {
            feed.write_backlog(subscription, records, out)
        })
        .await?..];
        if !records.is_empty() {
            give_way().await;
        }
    }
    write_when_queue_has_room(connection, place, |feed, out| {
        feed.answered(subscription, &answer.rows, answer.as_of, out);
        Some(())
    })
    .await
}

/// A permit from the semaphore that limits concurrent catch-ups. The permit is released whenever the connection's
/// output queue is full because the client reads too slowly.
type CatchUpPermit<'a> = Option<SemaphorePermit<'a>>;

async fn write_when_queue_has_room<T>(
    connection: &Connection,
    place: &mut CatchUpPermit<'_>,
    write: impl FnOnce(&mut Feed, &mut bytes::BytesMut) -> Option<T>,
) -> Option<T> {
    if connection.room().now_or_never().is_none() {
        *place = None;
        if tokio::time::timeout(QUEUE_ROOM_TIMEOUT, connection.room()).await.is_err() {
            connection.update(|shared| shared.feed.as_mut().map(|feed| feed.pause_catch_up()));
            return None;
        }
    }
    connection.update(|shared| shared.feed.as_mut().and_then(|feed| write(feed, &mut shared.out))).flatten()
}
