//! Brings an attached connection to where its shards are: announces, reads what was missed, hands over to live.
//!
//! One such task runs per connection at a time, while some shard of it is wanted (see [`super::feed`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fanout::tail::{Announcement, Listener};
use fanout::{Code, give_way};
use futures::{FutureExt, StreamExt};
use metrics::counter;
use tokio::sync::SemaphorePermit;

use super::feed::{Feed, Wish};
use super::{Connection, SignedIn};
use crate::core::{Missed, Unannounced};
use crate::session::Gateway;

/// Answers read at a time: each is memory until it is queued, and one slow shard must not delay all others.
const ANSWERS_AT_ONCE: usize = 2;
/// A client that has not read the half of what is queued for it by then makes room for others, and is given the rest when it has.
const ROOM_WITHIN: Duration = Duration::from_secs(2);
/// Between attempts at a shard that does not answer, or is behind.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// A cursor that is still ahead after this many attempts is not ours: its device is told everything.
const BEHIND_MAX: u32 = 10;

/// Runs rounds until no shard is wanted.
pub async fn run(gateway: Arc<Gateway>, connection: Arc<Connection>) {
    let Some(who) = connection.who() else { return };
    let _one_at_a_time = connection.rounds().await;
    let follower = Follower { connection: &connection, who, is_ahead: AtomicBool::new(false) };
    loop {
        let begun = connection.update(|s| s.feed.as_mut().map(|feed| feed.begin_round()));
        let slots = begun.flatten().unwrap_or_default();
        if slots.is_empty() {
            return;
        }
        // The first shard with news goes on in the same place: in a storm the next one is behind everybody else.
        let mut place = follower.place(&gateway).await;
        futures::stream::iter(with_news(&gateway, &follower, slots).await)
            .for_each_concurrent(ANSWERS_AT_ONCE, |slot| catch_up(&gateway, &follower, slot, place.take()))
            .await;
    }
}

/// Who is brought up to date.
struct Follower<'a> {
    connection: &'a Connection,
    who: SignedIn,
    /// A shard has been behind its cursor.
    is_ahead: AtomicBool,
}

impl Follower<'_> {
    /// A cursor is what a client says: who has one that is waited for does not keep others from their places.
    async fn place<'a>(&self, gateway: &'a Gateway) -> Place<'a> {
        match self.is_ahead.load(Ordering::Relaxed) {
            true => gateway.place_to_wait().await,
            false => gateway.place_to_attach().await,
        }
    }
}

/// Announces the connection on all these shards at once. Where it has missed nothing it is caught up by that; the others are returned.
async fn with_news(gateway: &Gateway, follower: &Follower<'_>, slots: Vec<usize>) -> Vec<usize> {
    let connection = follower.connection;
    let announce = |feed: &mut Feed| slots.iter().filter_map(|slot| feed.announce(*slot)).collect();
    let wishes: Vec<Wish> = connection.update(|s| s.feed.as_deref_mut().map(announce)).flatten().unwrap_or_default();
    let listener = Listener { gateway: gateway.id(), connection: connection.id() };
    let cursors = wishes.iter().map(|wish| (wish.shard, wish.taken)).collect();
    let unchanged = gateway.core().announce_to_all(listener, follower.who.user, cursors).await;
    counter!("skein_attaches_total").increment(unchanged.len() as u64);
    let others = connection.update(|s| s.feed.as_mut().map(|feed| feed.unchanged(&wishes, &unchanged, &mut s.out)));
    others.flatten().unwrap_or_default()
}

/// One shard, one round. Whatever fails leaves the shard wanted, for the next round.
async fn catch_up<'a>(gateway: &'a Gateway, follower: &Follower<'_>, slot: usize, mut place: Place<'a>) {
    if place.is_none() {
        place = follower.place(gateway).await;
    }
    let announced = follower.connection.update(|s| s.feed.as_mut().and_then(|feed| feed.announce(slot)));
    let Some(wish) = announced.flatten() else { return };
    match announce(gateway, follower, wish, &mut place).await {
        Some(answer) => {
            if write(follower, wish, &answer, &mut place).await.is_some() {
                counter!("skein_attaches_total").increment(1);
            }
        }
        None => pause(&mut place).await,
    }
}

/// Between two attempts somebody else has the place.
async fn pause(place: &mut Place<'_>) {
    *place = None;
    tokio::time::sleep(RETRY_AFTER).await;
}

async fn announce<'a>(
    gateway: &'a Gateway,
    follower: &Follower<'_>,
    wish: Wish,
    place: &mut Place<'a>,
) -> Option<Missed> {
    let announcement = Announcement {
        gateway: gateway.id(),
        connection: follower.connection.id(),
        user: follower.who.user,
        cursor: wish.taken,
        bodies: follower.who.bodies,
    };
    for _ in 0..BEHIND_MAX {
        match gateway.core().announce(wish.shard, announcement).await {
            Ok(answer) if wish.accepts(answer.as_of) => return Some(answer),
            Err(Unannounced::Refused(fault)) => {
                tracing::debug!(shard = %wish.shard, %fault, "announcement refused");
                follower.is_ahead.fetch_or(fault.code == Code::Unavailable, Ordering::Relaxed);
                give_up(follower, wish, false);
                return None;
            }
            _ => follower.is_ahead.store(true, Ordering::Relaxed),
        }
        pause(place).await;
        *place = follower.place(gateway).await;
        if !waits_for(follower, wish) {
            return None;
        }
    }
    tracing::warn!(shard = %wish.shard, user = %follower.who.user, cursor = %wish.taken, "a cursor is ahead of its shard");
    give_up(follower, wish, true);
    None
}

fn give_up(follower: &Follower<'_>, wish: Wish, forget_cursor: bool) {
    follower.connection.update(|s| s.feed.as_mut().map(|feed| feed.unanswered(wish, forget_cursor)));
}

fn waits_for(follower: &Follower<'_>, wish: Wish) -> bool {
    follower.connection.update(|s| s.feed.as_ref().is_some_and(|feed| feed.waits_for(wish))).unwrap_or(false)
}

/// Queues an answer in pieces, each when there is room. `None`: it became void, or the connection closed.
async fn write(follower: &Follower<'_>, wish: Wish, answer: &Missed, place: &mut Place<'_>) -> Option<()> {
    let connection = follower.connection;
    let mut rows = answer.rows.as_slice();
    while !rows.is_empty() {
        rows = &rows[piece(connection, place, |feed, out| feed.write_rows(wish, rows, answer.as_of, out)).await?..];
    }
    let mut records = answer.records.as_slice();
    while !records.is_empty() {
        records = &records[piece(connection, place, |feed, out| feed.write_backlog(wish, records, out)).await?..];
        if !records.is_empty() {
            give_way().await;
        }
    }
    piece(connection, place, |feed, out| {
        feed.answered(wish, &answer.rows, answer.as_of, out);
        Some(())
    })
    .await
}

/// A place among those that are being brought up to date, as long as the client reads what it is sent.
type Place<'a> = Option<SemaphorePermit<'a>>;

async fn piece<T>(
    connection: &Connection,
    place: &mut Place<'_>,
    write: impl FnOnce(&mut Feed, &mut bytes::BytesMut) -> Option<T>,
) -> Option<T> {
    if connection.room().now_or_never().is_none() {
        *place = None;
        if tokio::time::timeout(ROOM_WITHIN, connection.room()).await.is_err() {
            connection.update(|shared| shared.feed.as_mut().map(|feed| feed.give_way()));
            return None;
        }
    }
    connection.update(|shared| shared.feed.as_mut().and_then(|feed| write(feed, &mut shared.out))).flatten()
}
