//! Follows rooms for their viewers.
//!
//! ```text
//!   core ◀──one read per interval── follower ──▶ batch, encoded once ──▶ every viewer's output queue
//! ```
//!
//! A room has one follower for its users and one for its guests, because the two can see different records. The core
//! keeps nothing for a follower, so a failover or a split only delays its next read.
//!
//! Invariants:
//!
//! - A viewer gets the reply to `group.watch`, and then every later record in order, or its count in `skipped`.
//! - A watch that the server ends gets a last push that says why.
//! - Locks are taken in the order table, feed, connection, and none is held across an `await`.

mod batch;
mod follower;
mod removals;
mod viewer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use fanout::{Code, RequestError};
use hashbrown::HashMap;
use logstore::id::{ConnectionId, ConversationId, SeqId};
use parking_lot::Mutex;
use sequencer::state::Audience;
use skein_model::FIXED_LIMITS;

use super::Gateway;
use crate::backend::{Answer, Caller};
use crate::edge::connection::Connection;
use crate::wire::body::{encode, parse};
use crate::wire::frame::Header;
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};
use batch::Batch;
use viewer::Viewer;

const CONNECTION_ROOMS_MAX: usize = FIXED_LIMITS.connection_rooms;
const GATEWAY_ROOMS_MAX: usize = FIXED_LIMITS.gateway_rooms;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A gateway's watches.
#[derive(Default)]
pub(crate) struct Rooms {
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    feeds: HashMap<FeedKey, Arc<Feed>>,
    watches: HashMap<ConnectionId, Vec<Watch>>,
    last_ticket: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct FeedKey {
    room: ConversationId,
    audience: Audience,
    /// The record that opened the room. One that is closed and opened again gets a new feed.
    opened: SeqId,
}

/// One follower's state.
struct Feed {
    key: FeedKey,
    state: Mutex<FeedState>,
}

struct FeedState {
    /// The newest record that the follower has read.
    upto: SeqId,
    /// The latest batches, for viewers who are new or slow. The last ends at `upto`.
    recent: VecDeque<Arc<Batch>>,
    viewers: BTreeMap<ConnectionId, Viewer>,
    /// Whether a new viewer needs some of the recent batches.
    has_joiners: bool,
}

/// A connection's watch of one room.
struct Watch {
    room: ConversationId,
    /// Tells this watch from an earlier or later one of the same room.
    ticket: u64,
    /// `None` until the core has answered.
    feed: Option<Arc<Feed>>,
}

/// A `group.watch` that has not been answered.
pub(crate) struct PendingWatch {
    connection: Arc<Connection>,
    header: Header,
    request: proto::WatchGroup,
    room: ConversationId,
    audience: Audience,
    ticket: u64,
}

/// The fields of a `Watched` that place it in the room's log.
#[derive(prost::Message)]
struct Position {
    #[prost(uint64, tag = "3")]
    upto_seq: u64,
    #[prost(uint64, tag = "9")]
    opened_seq: u64,
}

impl PendingWatch {
    /// Reserves one of the connection's watches. An earlier watch of the same room ends.
    pub(crate) fn begin(
        gateway: &Gateway,
        connection: &Arc<Connection>,
        header: Header,
        request: proto::WatchGroup,
    ) -> Result<PendingWatch, RequestError> {
        let room = convert::conversation_id(&request.conversation)?;
        let audience = if connection.identity().is_some() { Audience::Users } else { Audience::Guests };
        if audience == Audience::Guests {
            check_guests_are_allowed(gateway)?;
            gateway.check_room_for_guests()?;
        }
        let mut table = gateway.rooms.table.lock();
        table.remove_watches(connection.id(), |watch| watch.room == room);
        table.last_ticket += 1;
        let ticket = table.last_ticket;
        let watches = table.watches.entry(connection.id()).or_insert_with(|| Vec::with_capacity(1));
        if watches.len() >= CONNECTION_ROOMS_MAX {
            let why = format!("a connection can watch at most {CONNECTION_ROOMS_MAX} rooms");
            return Err(RequestError::new(Code::LimitReached, why));
        }
        watches.push(Watch { room, ticket, feed: None });
        let request = proto::WatchGroup { follow: false, ..request };
        Ok(PendingWatch { connection: Arc::clone(connection), header, request, room, audience, ticket })
    }

    /// Reads the room as this watcher, and answers the request. The read is repeated if the follower is by then so far
    /// ahead that the viewer would miss a batch.
    pub(crate) async fn start(&self, gateway: &Arc<Gateway>) -> Result<(), RequestError> {
        loop {
            let reading = read_room(gateway, self.audience, self.connection.caller(), &self.request);
            let overload = &gateway.limiter().overload;
            let is_shed = overload.should_shed(Operation::WatchGroup);
            let reply = if is_shed { overload.throttle_read(reading).await? } else { reading.await? };
            let Position { upto_seq, opened_seq } = parse(reply.clone())?;
            let key = FeedKey { room: self.room, audience: self.audience, opened: SeqId(opened_seq) };
            if self.join_feed(gateway, key, SeqId(upto_seq), &reply)? {
                return Ok(());
            }
        }
    }

    pub(crate) fn cancel(&self, gateway: &Gateway) {
        gateway.rooms.table.lock().remove_watches(self.connection.id(), |watch| watch.ticket == self.ticket);
    }

    fn join_feed(&self, gateway: &Arc<Gateway>, key: FeedKey, upto: SeqId, reply: &[u8]) -> Result<bool, RequestError> {
        let (mut table, id) = (gateway.rooms.table.lock(), self.connection.id());
        let Table { feeds, watches, .. } = &mut *table;
        let answer =
            || self.connection.reply(self.header.operation, self.header.request_id, |out| out.extend_from_slice(reply));
        let Some(watch) = watches.get_mut(&id).into_iter().flatten().find(|watch| watch.ticket == self.ticket) else {
            answer();
            return Ok(true);
        };
        if feeds.len() >= GATEWAY_ROOMS_MAX && !feeds.contains_key(&key) {
            let why = format!("this gateway already follows {GATEWAY_ROOMS_MAX} rooms");
            return Err(RequestError::later(Code::Busy, why, RETRY_AFTER));
        }
        let feed = feeds.entry(key).or_insert_with(|| follower::start(gateway, key, upto));
        let mut state = feed.state.lock();
        if upto < state.recent.front().map_or(state.upto, |oldest| oldest.after) {
            return Ok(false);
        }
        answer();
        state.has_joiners |= upto < state.upto;
        state.viewers.insert(id, Viewer::new(Arc::clone(&self.connection), upto));
        watch.feed = Some(Arc::clone(feed));
        Ok(true)
    }
}

impl Rooms {
    pub(crate) fn unwatch(&self, connection: ConnectionId, room: ConversationId) {
        self.table.lock().remove_watches(connection, |watch| watch.room == room);
    }

    pub(super) fn unwatch_all(&self, connection: ConnectionId) {
        self.table.lock().remove_watches(connection, |_| true);
    }

    pub(super) fn has_watches(&self, connection: ConnectionId) -> bool {
        self.table.lock().watches.contains_key(&connection)
    }
}

impl Table {
    /// Ends those of a connection's watches that are selected, and returns their viewers.
    fn remove_watches(&mut self, connection: ConnectionId, is_selected: impl Fn(&Watch) -> bool) -> Vec<Viewer> {
        let Some(watches) = self.watches.get_mut(&connection) else { return Vec::new() };
        let feeds = watches.extract_if(.., |watch| is_selected(watch)).filter_map(|watch| watch.feed);
        let viewers = feeds.filter_map(|feed| feed.state.lock().viewers.remove(&connection)).collect();
        if watches.is_empty() {
            self.watches.remove(&connection);
        }
        viewers
    }
}

fn check_guests_are_allowed(gateway: &Gateway) -> Result<(), RequestError> {
    let refusal = || RequestError::new(Code::Forbidden, "this server no longer admits guests: sign in");
    gateway.limiter().config.guests.then_some(()).ok_or_else(refusal)
}

/// Asks the core for a room's records. Guests have no identity, so the gateway asks for them in its own name.
async fn read_room(gateway: &Gateway, audience: Audience, caller: Caller, request: &proto::WatchGroup) -> Answer {
    let (caller, operation) = match audience {
        Audience::Users => (caller, Operation::WatchGroup),
        Audience::Guests => (Caller::NOBODY, Operation::WatchAsGuest),
    };
    Arc::clone(gateway.core()).answer(caller, operation, encode(request).freeze()).await
}
