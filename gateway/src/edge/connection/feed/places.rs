//! Limits a connection to its user's places: the shards on which the user has a conversation. The user's home shard,
//! which holds their account, lists them in the place index.
//!
//! ```text
//!   subscribe to the home shard ──▶ its response lists the places ──▶ subscribe to each place
//!                               └─▶ its live entries name later places ──┘
//! ```
//!
//! Invariants (the model in `tests/model` loses a message without any one of them):
//!
//! - The places come with the response to the home shard's subscription, so they are as of the log index after which
//!   live delivery begins. They are read again with every later subscription to that shard.
//! - A new place is added whatever the delivery stage of the home shard is.
//! - A new place is caught up from the client's own position, or from the beginning. So learning of it late delays its
//!   messages, but does not lose them.
//! - The client's position in a shard moves only by that shard's responses and entries. For a shard that the connection
//!   does not follow, a `caught_up` frame repeats the position that the client sent.
//! - A retired place stands for its live descendants. A place that is newer than the connection's table ends the
//!   connection.
//! - The client's position in a shard is the highest of its steps for that shard and its ancestors.

use std::sync::Arc;

use bytes::BytesMut;
use logstore::id::{ConnectionId, ShardId};
use sequencer::ShardTable;
use sequencer::state::{LogPosition, TermId};

use super::round::put_caught_up;
use super::shards::{FollowedShards, ShardContent, ShardFeedState, shard_in};
use super::{Bounds, Feed, FollowUp, PendingSubscription};
use crate::wire::step;

/// The positions of a client's sync cursor, by slot. A slot without a position is at the beginning of its log.
#[derive(Clone, Debug, Default)]
pub struct ClientCursor(Vec<(usize, LogPosition)>);

impl ClientCursor {
    /// Collects the positions, which may be in any order. If a slot is repeated, its highest position is used.
    pub fn new(mut steps: Vec<(usize, LogPosition)>) -> ClientCursor {
        steps.sort_unstable_by_key(|&(slot, position)| (slot, std::cmp::Reverse(position)));
        steps.dedup_by_key(|(slot, _)| *slot);
        ClientCursor(steps)
    }

    /// The client's position in one shard's log. A child continues the log of its parent.
    pub fn position(&self, table: &ShardTable, shard: ShardId) -> LogPosition {
        table.ancestors(shard).map(|ancestor| self.step(ancestor)).fold(self.step(shard), LogPosition::max)
    }

    fn step(&self, shard: ShardId) -> LogPosition {
        self.0
            .binary_search_by_key(&usize::from(shard.0), |(slot, _)| *slot)
            .map_or(LogPosition::default(), |found| self.0[found].1)
    }
}

/// The state of a connection that follows only its user's places.
pub(super) struct PlaceTracking {
    home_slot: usize,
    /// The client's cursor, kept until the home shard has listed the places for the first time.
    cursor: Option<ClientCursor>,
}

impl Feed {
    /// Creates the delivery state of a connection that follows only its user's places, starting with their home shard.
    /// The caller must immediately start catching the connection up.
    pub fn starting_at_home(
        connection: ConnectionId,
        table: Arc<ShardTable>,
        home: ShardId,
        cursor: ClientCursor,
        bounds: Bounds,
    ) -> Feed {
        let slots = FollowedShards::new([ShardFeedState::new(home, cursor.position(&table, home))]);
        let places = Some(PlaceTracking { home_slot: home.0.into(), cursor: Some(cursor) });
        Feed { slots, places, ..Feed::without_shards(connection, table, bounds) }
    }

    /// Omits the `caught_up` frames of shards on which the client has nothing, if it has the capability `sparse_cursor`.
    pub fn with_sparse_cursor(self, has_sparse_cursor: bool) -> Feed {
        Feed { has_sparse_cursor, ..self }
    }

    /// Whether the connection learns its user's places from this shard. A subscription to that shard needs the full
    /// response even if the client has missed nothing there.
    pub fn reads_places_from(&self, slot: usize) -> bool {
        self.places.as_ref().is_some_and(|places| places.home_slot == slot)
    }

    /// Handles the list of places in a subscription response. Call it before writing that response. If the home shard
    /// gives no list, the place index is not in use, and the connection follows all shards from now on.
    pub fn follow_places(&mut self, subscription: PendingSubscription, places: Option<&[ShardId]>, out: &mut BytesMut) {
        if !self.reads_places_from(subscription.slot) {
            return;
        }
        match places {
            Some(places) => places.iter().for_each(|place| _ = self.follow_place(*place)),
            None => Arc::clone(&self.table).live().for_each(|shard| _ = self.follow(shard)),
        }
        self.follow_places_of_cursor();
        self.slots.shrink_to_fit();
        if let Some(cursor) = self.places.as_mut().and_then(|tracking| tracking.cursor.take()) {
            self.report_unfollowed_shards(&cursor, out);
        }
        if places.is_none() {
            self.places = None;
        }
    }

    /// Follows the shards on which a sparse cursor has a step. They are places too, unless the server has lost the user's
    /// conversations there, which only a subscription finds out.
    fn follow_places_of_cursor(&mut self) {
        let (is_sparse, issued) = (self.has_sparse_cursor, usize::from(self.table.issued()));
        let Some(ClientCursor(steps)) = self.unused_cursor().filter(|_| is_sparse) else { return };
        let checkable = steps.iter().filter(|(slot, position)| *slot < issued && position.term != TermId::UNKNOWN);
        let places = Vec::from_iter(checkable.map(|(slot, _)| shard_in(*slot)));
        for place in places {
            if self.table.children(place).is_none() {
                self.follow(place);
            }
        }
    }

    /// The client's cursor, until the home shard has listed the places.
    pub(super) fn unused_cursor(&mut self) -> Option<&mut ClientCursor> {
        self.places.as_mut()?.cursor.as_mut()
    }

    /// Handles the home shard's live notice that the user has got a first conversation on the shard in `slot`.
    pub fn add_place(&mut self, slot: usize) -> FollowUp {
        if self.follow_place(shard_in(slot)) { self.request_catch_up() } else { FollowUp::Nothing }
    }

    /// Follows the shards that hold a place's conversations now. Returns whether the catch-up task has new work.
    fn follow_place(&mut self, place: ShardId) -> bool {
        if place.0 >= self.table.issued() {
            self.has_unknown_place = true;
            return true;
        }
        match self.table.children(place) {
            Some(children) => children.map(|child| self.follow_place(child)).contains(&true),
            None => self.follow(place),
        }
    }

    /// Starts following a live shard. Returns `false` if the connection follows it already.
    fn follow(&mut self, shard: ShardId) -> bool {
        let state = match self.places.as_ref().and_then(|places| places.cursor.as_ref()) {
            Some(cursor) => ShardFeedState::new(shard, cursor.position(&self.table, shard)),
            None => {
                let mut state = ShardFeedState::new(shard, LogPosition::default());
                state.content = ShardContent::NewPlace;
                state
            }
        };
        self.slots.add(state)
    }

    /// Writes a `caught_up` frame for each shard that the connection does not follow, retired ones included, because a
    /// client without the capability `sparse_cursor` may wait for one from every slot.
    pub fn report_unfollowed_shards(&self, cursor: &ClientCursor, out: &mut BytesMut) {
        if self.has_sparse_cursor {
            return;
        }
        for shard in (0..self.table.issued()).map(ShardId).filter(|shard| self.slots.get(shard.0.into()).is_none()) {
            put_caught_up(out, step::encode(shard, cursor.step(shard)), false);
        }
    }
}
