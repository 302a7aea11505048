//! Brings a connection up to date in rounds. In each round, the connection subscribes to every shard on which it needs
//! to catch up (`DeliveryStage::Wanted`), and each shard's response is written to the client.
//! `edge/session/catch_up.rs` runs the rounds.
//!
//! Invariants:
//!
//! - If the connection subscribes to a shard several times, only the latest subscription's response is written to the
//!   client.
//! - The sync cursor advances only once that whole response, or a whole part of it, is written.
//! - The output queue holds at most one piece of a catch-up, so a response waits for little of it.

use bytes::BytesMut;
use logstore::RecordHead;
use logstore::id::{LogIndex, ShardId};
use prost::Message;
use sequencer::Record;
use sequencer::state::{LogPosition, TermId};

use super::shards::{DeliveryStage, ShardContent, ShardFeedState, shard_in};
use super::{Feed, finish_frame_or_drop_if_empty};
use crate::wire::frame::{self, FLAG_PUSH};
use crate::wire::operation::Operation;
use crate::wire::row::Row;
use crate::wire::{convert, proto, record, step};

/// Target size of a piece of a catch-up, and of each of its frames. It takes one second at 64 kbit/s.
const PIECE_BYTES: usize = 8 << 10;
/// The field number of `conversations` in `Attached`.
const CONVERSATIONS_FIELD_NUMBER: u32 = 1;

/// How the output that the connection's I/O task has just taken relates to a catch-up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pace {
    /// No catch-up is running.
    #[default]
    Free,
    /// A catch-up is running, and has not filled its current piece.
    WithinPiece,
    /// The output completes a piece. The task should take no more until it has been sent.
    EndOfPiece,
}

/// A pending subscription to a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingSubscription {
    /// The shard's id, as an index.
    pub slot: usize,
    /// The shard's id.
    pub shard: ShardId,
    /// The number of the catch-up round that made this subscription. A response to an earlier round is ignored.
    pub round: u16,
    /// The index of the last log entry processed for the connection. The subscription response covers the entries after
    /// it.
    pub taken: LogIndex,
    /// The newest term that the client has seen.
    pub term: TermId,
    /// Whether the user got their first conversation on the shard while the connection was open. The response then
    /// replaces live delivery, so it must include the records even if the client asked for no missed records.
    pub is_new_place: bool,
    /// Whether the connection has not yet completed its first catch-up.
    pub is_initial: bool,
    /// The highest log index of any record that was sent to the client before this subscription.
    reached: LogIndex,
}

impl PendingSubscription {
    /// The position that the shard must find in its log.
    pub fn position(&self) -> LogPosition {
        LogPosition { index: self.taken, term: self.term }
    }

    /// Whether a subscription response as of the log index `as_of` is new enough. An older response comes from a
    /// replica that is behind what the connection has already received.
    pub fn accepts(&self, as_of: LogIndex) -> bool {
        as_of >= self.taken.max(self.reached)
    }
}

impl Feed {
    /// Whether the output queue, which holds `queued` bytes, has room for the end of a shard's catch-up.
    pub fn has_room(&self, queued: usize) -> bool {
        queued < self.bounds.outbound_bytes / 2
    }

    /// Whether the output queue, which holds `queued` bytes, has room for a frame of rows or missed records.
    pub fn has_room_in_piece(&self, queued: usize) -> bool {
        self.piece_bytes < PIECE_BYTES && self.has_room(queued)
    }

    /// Called when the connection's I/O task takes the queued output. Begins the next piece if the current one is full.
    #[inline]
    pub fn take_pace(&mut self) -> Pace {
        if !self.catching_up {
            return Pace::Free;
        }
        if self.piece_bytes < PIECE_BYTES {
            return Pace::WithinPiece;
        }
        self.piece_bytes = 0;
        Pace::EndOfPiece
    }

    /// Target size of a catch-up frame. A frame ends with the first item that brings it to this size.
    fn backlog_frame_bytes(&self) -> usize {
        PIECE_BYTES.min(self.bounds.outbound_bytes)
    }

    /// Returns the shards that need a catch-up now. The caller subscribes to each with [`Feed::subscribe`]. If there
    /// are none, catch-up ends until the next [`super::FollowUp::CatchUp`].
    pub fn begin_round(&mut self) -> Vec<usize> {
        let wanted = |shard: &&ShardFeedState| !self.lagging && matches!(shard.stage, DeliveryStage::Wanted);
        let slots: Vec<usize> = self.slots.iter().filter(wanted).map(ShardFeedState::slot).collect();
        self.catching_up = !slots.is_empty();
        if !self.catching_up {
            self.piece_bytes = 0;
        }
        slots
    }

    /// Starts the subscription to one shard. From now on, that shard's new log entries are buffered for this
    /// connection. Returns `None` if the connection no longer needs to catch up on the shard.
    pub fn subscribe(&mut self, slot: usize) -> Option<PendingSubscription> {
        let of_shard = &mut self.slots[slot];
        if self.lagging || !matches!(of_shard.stage, DeliveryStage::Wanted) {
            return None;
        }
        of_shard.round = of_shard.round.wrapping_add(1);
        of_shard.stage = DeliveryStage::Holding(Box::default());
        Some(PendingSubscription {
            slot,
            shard: shard_in(slot),
            round: of_shard.round,
            taken: of_shard.taken,
            term: of_shard.term,
            is_new_place: of_shard.content == ShardContent::NewPlace,
            is_initial: !self.has_caught_up,
            reached: of_shard.reached,
        })
    }

    /// Whether the connection is still waiting for the response to this subscription.
    pub fn waits_for(&self, subscription: PendingSubscription) -> bool {
        let slot = &self.slots[subscription.slot];
        slot.round == subscription.round && matches!(slot.stage, DeliveryStage::Holding(_))
    }

    /// Arranges a retry of a subscription that failed or got an outdated response.
    pub fn unanswered(&mut self, subscription: PendingSubscription) {
        if self.waits_for(subscription) {
            self.slots[subscription.slot].stage = DeliveryStage::Wanted;
        }
    }

    /// Notes the term at which a subscription took effect. Call it before writing the response.
    pub fn note_term(&mut self, subscription: PendingSubscription, term: TermId) {
        if self.waits_for(subscription) {
            self.slots[subscription.slot].term = term;
        }
    }

    /// Appends a frame with as many of the conversation summaries in `rows` as fit, and returns their count. Returns
    /// `None` if the subscription response is obsolete.
    pub fn write_rows(
        &mut self,
        subscription: PendingSubscription,
        rows: &[Row],
        as_of: LogIndex,
        out: &mut BytesMut,
    ) -> Option<usize> {
        if !self.waits_for(subscription) {
            return None;
        }
        self.slots[subscription.slot].advance_reached_index(as_of);
        // Notifications of conversations' latest seq_ids may still be queued. Write those notifications first, because
        // they are older than the conversation summaries that follow.
        self.interest.write_heads(out);
        // Reserve up front, because a growing buffer is copied each time.
        out.reserve(rows.iter().map(|row| row.bytes.len()).sum::<usize>().min(self.backlog_frame_bytes()));
        let start = frame::begin(out, FLAG_PUSH, Operation::Attached.number(), 0);
        let mut count = 0;
        for row in rows {
            prost::encoding::bytes::encode(CONVERSATIONS_FIELD_NUMBER, &row.bytes, out);
            count += 1;
            if out.len() - start >= self.backlog_frame_bytes() {
                break;
            }
        }
        let rest =
            proto::Attached { conversations: Vec::new(), slot: convert::slot(subscription.shard), as_of: as_of.0 };
        rest.encode_raw(out);
        frame::finish(out, start);
        self.piece_bytes += out.len() - start;
        Some(count)
    }

    /// Appends one frame with as many of the client's missed `records` as fit, skipping those that the connection
    /// already has. Returns how many records were written or skipped, or `None` if the connection no longer waits for
    /// `subscription`. The frame does not advance the client's cursor; that happens once all missed records are
    /// written.
    pub fn write_backlog(
        &mut self,
        subscription: PendingSubscription,
        records: &[Record],
        out: &mut BytesMut,
    ) -> Option<usize> {
        if !self.waits_for(subscription) {
            return None;
        }
        let start = frame::begin(out, FLAG_PUSH, Operation::Deliver.number(), 0);
        let mut count = 0;
        for stored in records {
            count += 1;
            let head = &stored.head;
            if self.may_have_pushed_record(subscription, head) {
                continue;
            }
            self.positions.mark_pushed(head.conversation, head.seq);
            if !self.interest.wants(stored) {
                continue;
            }
            record::put_element(out, head, &stored.body);
            if out.len() - start >= self.backlog_frame_bytes() {
                break;
            }
        }
        finish_frame_or_drop_if_empty(out, start);
        self.piece_bytes += out.len() - start;
        Some(count)
    }

    /// Whether the client may already have received this record, or a later record of the same conversation, in a push.
    /// Called for records that are read during catch-up.
    fn may_have_pushed_record(&self, subscription: PendingSubscription, head: &RecordHead) -> bool {
        match self.positions.get(head.conversation) {
            Some(position) => head.seq <= position.pushed,
            None => self.positions.was_ever_cleared() && head.index <= subscription.reached,
        }
    }

    /// Called once a part of a subscription response is written, other than the last. Advances the client's cursor to
    /// `position`; the rows of all conversations that last changed at or before it must have been written.
    pub fn finish_part(
        &mut self,
        subscription: PendingSubscription,
        rows: &[Row],
        position: LogIndex,
        out: &mut BytesMut,
    ) {
        if !self.waits_for(subscription) {
            return;
        }
        self.note_heads(rows);
        self.interest.write_heads(out);
        let slot = &mut self.slots[subscription.slot];
        (slot.taken, slot.content) = (slot.taken.max(position), ShardContent::Conversations);
        put_caught_up(out, slot.step(self.own.step(subscription.slot, slot.taken)), false);
    }

    /// Notes that the client knows of each conversation's records up to the head in its row.
    fn note_heads(&mut self, rows: &[Row]) {
        for row in rows {
            if self.positions.get(row.conversation).is_none_or(|position| position.last < row.head) {
                self.positions.mark_pushed(row.conversation, row.head);
            }
        }
    }

    /// Called once the response to a subscription is fully written to the client. Writes the log entries that were
    /// buffered in the meantime and are newer than the response. Then writes the shard's `caught_up` frame.
    pub fn answered(&mut self, subscription: PendingSubscription, rows: &[Row], as_of: LogIndex, out: &mut BytesMut) {
        if !self.waits_for(subscription) {
            return;
        }
        self.note_heads(rows);
        let slot = &mut self.slots[subscription.slot];
        slot.taken = slot.taken.max(as_of);
        slot.advance_reached_index(as_of);
        if !rows.is_empty() || slot.content == ShardContent::NewPlace {
            slot.content = ShardContent::Conversations;
        }
        let DeliveryStage::Holding(held) = std::mem::replace(&mut slot.stage, DeliveryStage::Wanted) else { return };
        if held.is_given_up {
            return;
        }
        slot.stage = DeliveryStage::Live;
        for entry in &held.entries {
            // Skip an entry that the subscription response covered, or that arrived twice: live, and again in the
            // replay after a failover to another core node.
            if entry.position.index <= self.slots[subscription.slot].taken {
                continue;
            }
            let _ = self.write_entry(subscription.slot, entry.position, entry.spans.iter(), &entry.bytes, out);
            if !matches!(self.slots[subscription.slot].stage, DeliveryStage::Live) {
                return;
            }
        }
        self.write_caught_up_frame(subscription, out);
    }

    /// Handles the response to a request that subscribed to several shards. `unchanged` lists the shards that have no
    /// new data, each with the log index up to which that holds. `subscriptions` and `unchanged` are both in ascending
    /// order. Returns the remaining shards, which still need a catch-up.
    pub fn unchanged(
        &mut self,
        subscriptions: &[PendingSubscription],
        unchanged: &[(ShardId, LogPosition)],
        out: &mut BytesMut,
    ) -> Vec<usize> {
        let (mut unchanged, mut others) = (unchanged.iter().peekable(), Vec::new());
        for &subscription in subscriptions {
            match unchanged.next_if(|(shard, _)| *shard == subscription.shard) {
                Some(&(_, as_of)) if subscription.accepts(as_of.index) => {
                    self.note_term(subscription, as_of.term);
                    self.answered(subscription, &[], as_of.index, out);
                }
                _ => {
                    self.unanswered(subscription);
                    others.push(subscription.slot);
                }
            }
        }
        others
    }

    fn write_caught_up_frame(&mut self, subscription: PendingSubscription, out: &mut BytesMut) {
        self.interest.write_heads(out);
        // Shards usually catch up in ascending order, so a search from the end stops at once.
        let all = !self.has_unknown_place && self.slots.iter().rev().all(ShardFeedState::is_live);
        self.has_caught_up |= all;
        let shard = &self.slots[subscription.slot];
        if !self.has_sparse_cursor || shard.content == ShardContent::Conversations {
            put_caught_up(out, shard.step(self.own.step(subscription.slot, shard.taken)), all);
        } else if all {
            // Position 0 keeps a shard on which the client has nothing out of its cursor.
            put_caught_up(out, step::encode(subscription.shard, LogPosition::default()), all);
        }
    }
}

/// Appends a `caught_up` frame, which sets the client's position in one shard. `all` says that every shard has caught up.
pub(super) fn put_caught_up(out: &mut BytesMut, step: proto::CursorStep, all: bool) {
    let caught_up = proto::CaughtUp { step: Some(step), all };
    frame::encode(out, FLAG_PUSH, Operation::CaughtUp.number(), 0, &caught_up);
}
