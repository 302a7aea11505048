//! The per-shard delivery state of a connection that receives live messages. It manages the switch from catch-up to
//! live delivery.
//!
//! ```text
//!                   subscribed                answered
//!      Wanted ───────────────────▶ Holding ───────────────▶ Live
//!        ▲      (from `taken`)        │                       │
//!        └────────────────────────────┴───────────────────────┘
//!          tail reset, reader lags      gap, tail reset, reader lags
//! ```
//!
//! Invariants, per shard:
//!
//! - Every record up to the log index in the `taken` field has been written to the connection. The exception is a
//!   record that this connection sent itself, which is reported in the send response instead. A record that a catch-up
//!   leaves out counts as written once its conversation's row is.
//! - The sync cursor position sent to the device is normally the log index in `taken`. If this connection has sent a
//!   record whose send response may not be written yet, the position stays below that record. The position never
//!   decreases, unless the client is told to start over ([`rollback`]).
//! - In the `Wanted` state, the connection still has to subscribe to the shard and catch up. New log entries are
//!   dropped, because the response to that subscription will include them.
//! - In the `Holding` state, the connection waits for its subscription response, and new log entries are buffered in
//!   order. The response covers the entries up to some log index. The buffered entries above that index are written
//!   after the response.
//! - In the `Live` state, log entries are written to the client as they arrive. Within a conversation, seq_ids must be
//!   consecutive. A record that is older than the expected one is dropped. A gap puts the shard back in the `Wanted`
//!   state, so that a catch-up reads the missing records from the log.
//! - The seq_ids pushed for a conversation only increase, however often the log is read again. Two rules ensure this. A
//!   subscription response is rejected if it is older than the log index in `reached`. The missed records sent with a
//!   response exclude any that may have been pushed already ([`positions`]). The response gives each conversation's
//!   latest seq_id, so the client can fetch any missing records from the history.
//!
//! A connection follows either all shards, or only those on which its user has conversations ([`places`]). It ignores
//! the entries and resets of other shards.
//!
//! A connection keeps the shard table of its `hello`, so it never follows first a shard and then its child. A client ties
//! a conversation to one slot per connection, and would store the child's step past a record that it still lacks. A
//! connection that needs a newer table is closed instead ([`Feed::is_outdated`]).
//!
//! Nothing here waits or reads a clock. Output goes into a buffer that the driver writes to the socket.

use self::own_records::UnacknowledgedOwnRecords;
use self::places::PlaceTracking;
use self::positions::ConversationPositions;
use self::shards::{DeliveryStage, FollowedShards, ShardContent, ShardFeedState, shard_in};
use crate::backend::RecordSpan;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use fanout::Limits;
use logstore::id::{ConnectionId, ConversationId, ShardId};
use sequencer::ShardTable;
use sequencer::state::{LogPosition, TermId};

mod held;
mod interest;
mod own_records;
mod places;
mod positions;
mod rollback;
mod round;
mod shards;

pub(crate) use interest::Interest;
pub(crate) use own_records::SendNumber;
pub(crate) use places::ClientCursor;
pub(crate) use round::{Pace, PendingSubscription};

use crate::wire::frame::{self, FLAG_PUSH};
use crate::wire::operation::Operation;
use crate::wire::proto;

/// Target size of the frames in which a log entry is delivered. Clients accept up to 1 MiB, and a record is at most 64
/// KiB.
const DELIVERY_FRAME_BYTES: usize = 128 << 10;
/// Maximum number of log reads to fill a seq_id gap. A gap that remains after that is accepted as a real gap in the
/// log.
const GAP_READS_MAX: u8 = 3;

/// The action that the caller must take after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum FollowUp {
    /// No action is needed.
    Nothing,
    /// The caller must run catch-up rounds until [`Feed::begin_round`] returns no shards. Until then, `CatchUp` is not
    /// returned again.
    CatchUp,
    /// The caller must call [`Feed::write_heads`] soon. It updates the client on conversations where the client wants
    /// only the latest seq_id, not the messages.
    WriteHeads,
}

impl FollowUp {
    /// Combines the follow-up actions of two events into one. `CatchUp` takes priority.
    pub fn or(self, other: FollowUp) -> FollowUp {
        if self == FollowUp::CatchUp || other == FollowUp::Nothing { self } else { other }
    }
}

/// Limits on the memory used to deliver messages to one connection.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The client counts as lagging once this many bytes are queued for sending to it.
    pub outbound_bytes: usize,
    /// Maximum bytes of live log entries buffered for the connection while it awaits subscription responses.
    pub hold_bytes: usize,
}

impl Bounds {
    /// Derives a connection's buffer size limits from the server's configured limits.
    pub fn new(limits: &Limits) -> Bounds {
        Bounds { outbound_bytes: limits.outbound_bytes as usize, hold_bytes: limits.attach_hold_bytes as usize }
    }
}

/// Tracks, shard by shard, what has been delivered to one connection that receives live messages.
pub struct Feed {
    connection: ConnectionId,
    table: Arc<ShardTable>,
    /// Whether the user has a conversation on a shard that is newer than `table`.
    has_unknown_place: bool,
    slots: FollowedShards,
    /// `None` if the connection follows all shards.
    places: Option<PlaceTracking>,
    /// Whether the client has the capability `sparse_cursor`.
    has_sparse_cursor: bool,
    positions: ConversationPositions,
    own: UnacknowledgedOwnRecords,
    interest: Interest,
    /// Set once a send ended with an unknown outcome. From then on, records that this connection sent are delivered to
    /// it like any other records.
    gives_own: bool,
    /// Whether an entry with a term has had only records of this connection, and so no step.
    has_skipped_step: bool,
    /// Whether a round of catch-up (fetching missed records) is waiting to be started. It is set when the connection
    /// must catch up on a shard, but no round can start yet.
    owes_round: bool,
    bounds: Bounds,
    lagging: bool,
    catching_up: bool,
    /// Whether the client has been told at least once that every shard has caught up.
    has_caught_up: bool,
    /// The bytes of rows and missed records in the current piece of the catch-up.
    piece_bytes: usize,
}

impl Feed {
    /// Creates the delivery state of a connection that follows all live shards. The caller must immediately start
    /// catching the connection up.
    pub fn new(connection: ConnectionId, table: Arc<ShardTable>, cursor: &ClientCursor, bounds: Bounds) -> Feed {
        let mut slots = Vec::with_capacity(table.live_count().into());
        slots.extend(table.live().map(|shard| ShardFeedState::new(shard, cursor.position(&table, shard))));
        Feed { slots: FollowedShards::new(slots), ..Feed::without_shards(connection, table, bounds) }
    }

    /// Like [`Feed::new`], with one shard for each position.
    #[cfg(test)]
    pub fn at_positions(connection: ConnectionId, positions: &[logstore::id::LogIndex], bounds: Bounds) -> Feed {
        let cursor = ClientCursor::new(positions.iter().copied().map(LogPosition::at).enumerate().collect());
        Feed::new(connection, Arc::new(ShardTable::even(positions.len() as u16)), &cursor, bounds)
    }

    fn without_shards(connection: ConnectionId, table: Arc<ShardTable>, bounds: Bounds) -> Feed {
        Feed {
            connection,
            table,
            has_unknown_place: false,
            slots: FollowedShards::new([]),
            places: None,
            has_sparse_cursor: false,
            positions: ConversationPositions::default(),
            own: UnacknowledgedOwnRecords::default(),
            interest: Interest::default(),
            gives_own: false,
            has_skipped_step: false,
            owes_round: false,
            bounds,
            lagging: false,
            catching_up: true,
            has_caught_up: false,
            piece_bytes: 0,
        }
    }

    /// Changes the set of conversations whose messages the client receives in full. For the other conversations, it
    /// gets only updates of the latest seq_id. Any such updates that are still pending are written first, to keep the
    /// output in order.
    pub fn set_interest(&mut self, interest: Interest, out: &mut BytesMut) {
        self.interest.write_heads(out);
        self.interest = interest;
    }

    /// Writes the pending seq_id updates to `out`. They are for conversations where the client wants only the latest
    /// seq_id, not the messages.
    pub fn write_heads(&mut self, out: &mut BytesMut) {
        self.interest.write_heads(out);
    }

    /// Sets the limit on this connection's output queue. The caller lowers it while too many bytes are queued for all
    /// connections together.
    pub fn allow(&mut self, outbound_bytes: usize) {
        self.bounds.outbound_bytes = outbound_bytes;
    }

    /// Pauses catch-up because the client has stopped reading a subscription response. The unsent part is read from the
    /// log again later.
    pub fn pause_catch_up(&mut self) {
        self.mark_lagging();
    }

    /// Handles a newly applied log entry that has records for this connection. `spans` gives the location of each
    /// record in `bytes`.
    pub fn entry<'a>(
        &mut self,
        slot: usize,
        position: LogPosition,
        spans: impl Iterator<Item = &'a RecordSpan> + Clone,
        bytes: &[u8],
        out: &mut BytesMut,
    ) -> FollowUp {
        let Some(shard) = self.slots.get(slot) else { return FollowUp::Nothing };
        let taken = shard.taken;
        match shard.stage {
            DeliveryStage::Wanted => FollowUp::Nothing,
            DeliveryStage::Holding(_) => {
                self.buffer_entry(slot, position, spans, bytes);
                FollowUp::Nothing
            }
            // Skip this entry: the subscription response already included it, because live delivery was lagging behind
            // that response.
            DeliveryStage::Live if position.index <= taken => FollowUp::Nothing,
            DeliveryStage::Live if out.len() >= self.bounds.outbound_bytes => {
                self.mark_lagging();
                FollowUp::Nothing
            }
            DeliveryStage::Live => self.write_entry(slot, position, spans, bytes, out),
        }
    }

    fn buffer_entry<'a>(
        &mut self,
        slot: usize,
        position: LogPosition,
        spans: impl Iterator<Item = &'a RecordSpan> + Clone,
        bytes: &[u8],
    ) {
        let room = self.bounds.hold_bytes.saturating_sub(self.buffered_entry_bytes());
        if let DeliveryStage::Holding(held) = &mut self.slots[slot].stage {
            held.push_if_fits(position, spans, bytes, room);
        }
    }

    /// Total bytes of log entries buffered for this connection across all shards.
    fn buffered_entry_bytes(&self) -> usize {
        let held = |slot: &ShardFeedState| if let DeliveryStage::Holding(held) = &slot.stage { held.bytes } else { 0 };
        self.slots.iter().map(held).sum()
    }

    /// Registers a send request from this connection. The caller must later call exactly one of `on_send_answered` and
    /// `send_left_open` (if the outcome is unknown).
    pub fn send_begun(&mut self) -> SendNumber {
        self.own.begin()
    }

    /// Call this after writing the response to a send, if it gives the seq_id of every stored message. The client's
    /// sync cursor was held back until that response, and can now advance past those messages.
    pub fn on_send_answered(&mut self, number: SendNumber, out: &mut BytesMut) {
        self.interest.write_heads(out);
        let slots = &self.slots;
        self.own.answered(number, |slot, below| {
            let shard = &slots[slot];
            put_step_frame(out, shard.step(below.map_or(shard.taken, |below| shard.taken.min(below))));
        });
    }

    /// Called after the client was told that a message's outcome is unknown. If the message was in fact stored, the
    /// client must receive its record as if another user had sent it. If live delivery already skipped the record, it
    /// is read from the log; otherwise it is delivered live. If a later record was already pushed, the skipped one
    /// stays a gap, which the client fills from the history.
    pub fn send_left_open(&mut self, number: SendNumber) {
        self.gives_own = true;
        for (slot, told) in self.own.handle_unknown_send_outcome(number) {
            let slot = &mut self.slots[slot];
            slot.taken = slot.taken.min(told);
            slot.stage = DeliveryStage::Wanted;
            self.owes_round = true;
        }
    }

    /// Whether the client is lagging, that is, reading too slowly to keep up. New log entries from all shards are then
    /// not queued for it.
    pub fn lags(&self) -> bool {
        self.lagging
    }

    /// Whether best-effort pushes that are not stored in the log, such as typing indicators, may be queued.
    pub fn accepts_hints(&self, out: &BytesMut) -> bool {
        !self.lagging && out.len() < self.bounds.outbound_bytes
    }

    /// Whether the client's interest includes a conversation.
    pub fn wants_messages_of(&self, conversation: ConversationId) -> bool {
        !self.interest.wants_only_latest_seq_id(conversation)
    }

    /// Whether to queue the user's own read and delivery receipts for this connection. Other users' receipts may be
    /// dropped, but these may not: the client's sync cursor would later advance past them, so no catch-up would resend
    /// them. They are therefore queued even beyond the queue limit, and the client is then marked as lagging.
    pub fn accepts_own_receipts(&mut self, out: &BytesMut) -> bool {
        let takes = !self.lagging;
        if out.len() >= self.bounds.outbound_bytes {
            self.mark_lagging();
        }
        takes
    }

    /// Handles a change to the user's conversation settings. The change is pushed immediately, so a subscription
    /// response still in flight could arrive after it and overwrite it with older settings. To correct that, another
    /// catch-up round follows that response.
    pub fn settings_changed(&mut self) {
        for slot in self.slots.iter_mut() {
            if let DeliveryStage::Holding(held) = &mut slot.stage {
                held.discard_entries();
            }
        }
    }

    /// Handles a reset of a shard's in-memory buffer of recent log entries (its tail). Earlier entries are now
    /// available only from the log, so the connection must catch up on that shard.
    pub fn reset(&mut self, slot: usize) -> FollowUp {
        let Some(shard) = self.slots.get_mut(slot) else { return FollowUp::Nothing };
        shard.stage = DeliveryStage::Wanted;
        self.request_catch_up()
    }

    /// Whether the connection is caught up on a shard, and receives its entries as they arrive.
    pub fn is_live(&self, slot: usize) -> bool {
        self.slots.get(slot).is_some_and(ShardFeedState::is_live)
    }

    /// Whether the client must reconnect, because it needs a shard that this connection's table lacks. `current` is the
    /// gateway's table.
    pub fn is_outdated(&self, current: &ShardTable) -> bool {
        let mut retired_since = current.splits().iter().skip(self.table.splits().len());
        self.has_unknown_place || retired_since.any(|parent| self.slots.get(parent.0.into()).is_some())
    }

    /// The shards to which the connection may have subscribed.
    pub fn followed_shards(&self) -> Box<[ShardId]> {
        self.slots.iter().map(|shard| shard_in(shard.slot())).collect()
    }

    /// Handles new sources for `shards`, each given by its slot and whether its source can resume delivery. Returns the
    /// positions in `shards` on which the connection resumes, because it was caught up. It resubscribes to the others.
    pub fn change_sources(&mut self, shards: impl Iterator<Item = (usize, bool)>) -> (Vec<usize>, FollowUp) {
        let (mut resumed, mut then) = (Vec::new(), FollowUp::Nothing);
        for (at, (slot, can_resume)) in shards.enumerate() {
            match can_resume && self.is_live(slot) {
                true => resumed.push(at),
                false => then = then.or(self.reset(slot)),
            }
        }
        (resumed, then)
    }

    /// Called when the output queue has shrunk to `queued` bytes, which may let a lagging client start catching up.
    pub fn drained(&mut self, queued: usize) -> FollowUp {
        let catches_up = self.lagging && queued <= self.bounds.outbound_bytes / 4;
        if !catches_up && !self.owes_round {
            return FollowUp::Nothing;
        }
        self.lagging &= !catches_up;
        self.owes_round = false;
        self.request_catch_up()
    }

    /// Writes the records of a log entry that this connection has not received yet. Stops at a seq_id gap, without
    /// advancing the sync cursor.
    fn write_entry<'a>(
        &mut self,
        slot: usize,
        LogPosition { index, term }: LogPosition,
        spans: impl Iterator<Item = &'a RecordSpan>,
        bytes: &[u8],
        out: &mut BytesMut,
    ) -> FollowUp {
        let mut start = frame::begin(out, FLAG_PUSH, Operation::Deliver.number(), 0);
        let (mut then, mut has_own) = (FollowUp::Nothing, false);
        let shard = &mut self.slots[slot];
        shard.advance_reached_index(index);
        (shard.term, shard.content) = (term, ShardContent::Conversations);
        let mut holes = shard.holes;
        for span in spans {
            match self.check_sequence(span, &mut holes) {
                RecordDeliveryDecision::Own if !has_own => {
                    has_own = true;
                    self.own.track_own_record(slot, index);
                }
                RecordDeliveryDecision::Own | RecordDeliveryDecision::Skip => {}
                RecordDeliveryDecision::Give if self.interest.absorb(span, bytes) => then = FollowUp::WriteHeads,
                RecordDeliveryDecision::Give => {
                    if out.len() - start >= DELIVERY_FRAME_BYTES {
                        frame::finish(out, start);
                        start = frame::begin(out, FLAG_PUSH, Operation::Deliver.number(), 0);
                    }
                    out.put_slice(&bytes[span.start as usize..span.end as usize]);
                }
                RecordDeliveryDecision::Hole => {
                    finish_frame_or_drop_if_empty(out, start);
                    let shard = &mut self.slots[slot];
                    (shard.stage, shard.holes) = (DeliveryStage::Wanted, holes);
                    return self.request_catch_up();
                }
            }
        }
        let shard = &mut self.slots[slot];
        (shard.taken, shard.holes) = (index.max(shard.taken), holes);
        if out.len() > start + frame::HEADER_BYTES {
            let step = shard.step(self.own.step(slot, shard.taken));
            if self.interest.has_heads() {
                finish_frame_or_drop_if_empty(out, start);
                self.interest.write_heads(out);
                start = frame::begin(out, FLAG_PUSH, Operation::Deliver.number(), 0);
            }
            put_cursor_update(out, step);
        } else if has_own && term != TermId::UNKNOWN {
            self.has_skipped_step = true;
        }
        finish_frame_or_drop_if_empty(out, start);
        then
    }

    /// Decides from a record's seq_id and sender whether to deliver it, skip it, or report a gap before it. `holes`
    /// counts the shard's consecutive gaps.
    #[inline(always)]
    fn check_sequence(&mut self, span: &RecordSpan, holes: &mut u8) -> RecordDeliveryDecision {
        let position = match self.positions.get_mut(span.conversation) {
            Some(position) if span.seq <= position.last => return RecordDeliveryDecision::Skip,
            Some(position) if span.seq != position.last.next() && *holes < GAP_READS_MAX => {
                *holes += 1;
                return RecordDeliveryDecision::Hole;
            }
            Some(position) => {
                (*holes, position.last) = (0, span.seq);
                position
            }
            None => self.positions.advance(span.conversation, span.seq),
        };
        if span.origin != self.connection || self.gives_own {
            position.pushed = span.seq;
            return RecordDeliveryDecision::Give;
        }
        RecordDeliveryDecision::Own
    }

    /// Marks the client as lagging. Nothing more is queued for it, and it later catches up from the log.
    fn mark_lagging(&mut self) {
        self.lagging = true;
        self.slots.iter_mut().for_each(|slot| slot.stage = DeliveryStage::Wanted);
    }

    fn request_catch_up(&mut self) -> FollowUp {
        if self.catching_up || self.lagging {
            return FollowUp::Nothing;
        }
        self.catching_up = true;
        FollowUp::CatchUp
    }
}

enum RecordDeliveryDecision {
    Give,
    /// The connection sent the record, and learns of it from the response to its request.
    Own,
    Skip,
    Hole,
}

/// Appends an update of the client's sync cursor (field 2 of `Deliver`).
fn put_cursor_update(out: &mut BytesMut, step: proto::CursorStep) {
    prost::encoding::message::encode(2, &step, out);
}

/// Appends a `deliver` frame that has only a step.
fn put_step_frame(out: &mut BytesMut, step: proto::CursorStep) {
    let start = frame::begin(out, FLAG_PUSH, Operation::Deliver.number(), 0);
    put_cursor_update(out, step);
    frame::finish(out, start);
}

/// Finishes a frame, or drops it if its body is empty.
fn finish_frame_or_drop_if_empty(out: &mut BytesMut, start: usize) {
    if out.len() == start + frame::HEADER_BYTES {
        out.truncate(start);
    } else {
        frame::finish(out, start);
    }
}

#[cfg(test)]
mod tests;
