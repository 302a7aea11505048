//! The client's receive logic, without I/O. Records may arrive in any order and more than once. The application gets
//! them in seq_id order, without duplicates or gaps.
//!
//! Invariants:
//!
//! - A record is delivered only after its predecessor was delivered or is known to be invisible to this user.
//! - The session cursor (the device's sync position) never advances past an undelivered record. [`Event::Told`], which
//!   reports the cursor, is emitted after the records that it covers.
//! - An update of a conversation's state is ignored if a newer state has already been received.
//! - Only a limited number of records are buffered while earlier records are missing. Beyond the limit, records are
//!   dropped and read again from the server.
//!
//! Missing records are fetched only after a grace period, because most gaps close by themselves: the ack of the
//! device's own message can simply overtake the push of the preceding record. The caller passes in the time, as
//! milliseconds on any monotonic clock.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use skein_ids::{ConversationId, SeqId, UserId};
use skein_protocol::proto;

use super::event::{Event, Progress, decode_hex};
use crate::{Conversation, HistoryPage, Interest, Record, Step};

mod conversation;
mod interest;
mod schedule;
mod unreadable;

use conversation::{ConversationState, Gap};
use schedule::ReadSchedule;

/// Maximum number of seq_ids that one history read covers when it fetches missing records. This is far below the size
/// at which servers reject a range.
const GAP_READ_RECORDS_MAX: u64 = 10_000;
/// When received seq_ids have a gap, how long to wait for the missing records to arrive before reading them from the
/// conversation's history.
pub const GAP_GRACE_MS: u64 = 100;
/// Retry delay when the server is lagging and does not have the records yet.
pub const BEHIND_RETRY_MS: u64 = 200;
/// How many history reads may make no progress on one range of missing records before the client gives up on the
/// connection.
pub const BEHIND_RETRIES_MAX: u32 = 25;
/// Number of recent records to read in a conversation that is new to the device, unless the server names another.
const RECENT_RECORDS_TO_READ: u64 = 200;

/// Selects which records from before the connection are delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backlog {
    /// Skip old records. For conversations new to this device, deliver only their current state and future records.
    /// Conversations in [`Progress`] are caught up in full.
    Skip,
    /// Deliver every record missed since the session cursor. For conversations new to this device, deliver only the
    /// newest records.
    Newest,
    /// Deliver every record that this user may see.
    All,
}

/// A range of missing records that the client must read from the server's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fill {
    /// The conversation.
    pub conversation: ConversationId,
    /// The first missing record.
    pub from: SeqId,
    /// The last missing record.
    pub to: SeqId,
    /// Identifies the connection that requested this range. Responses from earlier connections are ignored.
    generation: u64,
}

/// The error for records that the server has announced but repeatedly fails to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server reported records {from} to {to} of {conversation} but does not return them")]
pub struct StillBehind {
    /// The conversation.
    pub conversation: ConversationId,
    /// The first missing record.
    pub from: SeqId,
    /// The last missing record.
    pub to: SeqId,
}

/// A device's state for receiving records, which it delivers in order and without duplicates.
pub struct Inbox {
    backlog: Backlog,
    user: UserId,
    history: Bytes,
    slots: BTreeMap<u32, ShardCursorState>,
    conversations: HashMap<ConversationId, ConversationState>,
    /// The conversations that have missing records, in the order in which those records are to be fetched.
    due: ReadSchedule,
    interest: Interest,
    /// The conversation that the user is looking at.
    preferred: Option<ConversationId>,
    /// The conversations whose records the server has not pushed because of the interest, until those are delivered.
    withheld: HashSet<ConversationId>,
    /// The conversations with a gap for which the catch-up no longer waits.
    unreadable: BTreeSet<ConversationId>,
    /// Number of recent records to read in a conversation that is new to the device.
    recent_records: u64,
    gaps: usize,
    held: usize,
    held_max: usize,
    /// Messages that this device sent and the server acknowledged. They are buffered until the server has sent their
    /// conversation's state on this connection.
    early: Vec<Record>,
    /// Whether the client is waiting for the server to reset its session cursor. A reset is due when the server's
    /// history id (the timeline of its data) differs from the one in the cursor.
    awaits_reset: bool,
    catch_up: CatchUpPhase,
    /// Whether `CaughtUp` has been emitted at least once.
    has_caught_up: bool,
    generation: u64,
}

/// This connection's progress through catch-up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CatchUpPhase {
    /// At least one shard has not yet finished sending the records that the client missed (its catch-up).
    InProgress,
    /// The server has finished sending catch-up data for every shard, but the client may still have to fetch some
    /// missing records.
    Received,
    /// The catch-up is complete, and [`Event::CaughtUp`] has been emitted to tell the application.
    Reported,
}

/// The session cursor's state for one slot (shard).
#[derive(Default)]
struct ShardCursorState {
    /// The position in this shard's log up to which records were delivered to the application.
    delivered: u64,
    /// The position in this shard's log up to which records were received from the server.
    received: u64,
    gaps: usize,
    /// The conversations whose state the server has sent on this connection, each with the first seq_id that the user
    /// can see.
    rows: Vec<(ConversationId, u64)>,
}

impl Inbox {
    /// Creates an inbox that resumes from `progress`. It buffers at most `held_max` out-of-order records.
    pub fn new(backlog: Backlog, progress: &Progress, held_max: usize) -> Inbox {
        let mut inbox = Inbox {
            backlog,
            user: UserId(0),
            history: decode_hex(&progress.history).unwrap_or_default().into(),
            slots: BTreeMap::new(),
            conversations: HashMap::new(),
            due: ReadSchedule::default(),
            interest: Interest::All,
            preferred: None,
            withheld: HashSet::new(),
            unreadable: BTreeSet::new(),
            recent_records: RECENT_RECORDS_TO_READ,
            gaps: 0,
            held: 0,
            held_max,
            early: Vec::new(),
            awaits_reset: false,
            catch_up: CatchUpPhase::InProgress,
            has_caught_up: false,
            generation: 0,
        };
        for (&slot, &value) in &progress.steps {
            inbox
                .slots
                .insert(slot, ShardCursorState { delivered: value, received: value, ..ShardCursorState::default() });
        }
        for (name, &last) in &progress.conversations {
            if let Ok(id) = u128::from_str_radix(name, 16) {
                inbox.conversations.insert(
                    ConversationId(id),
                    ConversationState { next: last + 1, head: last, ..ConversationState::default() },
                );
            }
        }
        inbox
    }

    /// The session cursor for the next `hello`, or `None` if none has been received.
    pub fn cursor(&self) -> Option<proto::Cursor> {
        if self.history.is_empty() {
            return None;
        }
        let step = |(&slot, at): (&u32, &ShardCursorState)| proto::CursorStep { slot, value: at.delivered };
        let steps = self.slots.iter().filter(|(_, at)| at.delivered > 0).map(step).collect();
        Some(proto::Cursor { history: self.history.clone(), steps })
    }

    /// Handles a new connection. Buffered out-of-order records are dropped, because the server resends everything after
    /// the session cursor.
    pub fn connected(&mut self, user: UserId, history: &Bytes) {
        self.user = user;
        self.generation += 1;
        self.catch_up = CatchUpPhase::InProgress;
        self.drop_buffered_records();
        self.early.clear();
        if self.history.is_empty() {
            self.history = history.clone();
        }
        self.awaits_reset = self.history != *history;
    }

    /// Takes the number of records that a new conversation starts with from the server. 0 means that it names none.
    pub(super) fn set_recent_records(&mut self, records: u32) {
        self.recent_records = if records == 0 { RECENT_RECORDS_TO_READ } else { records.into() };
    }

    /// Whether this connection's catch-up is complete.
    pub(super) fn is_caught_up(&self) -> bool {
        self.catch_up == CatchUpPhase::Reported
    }

    /// Whether a record has arrived and waits for its delivery.
    pub(super) fn holds(&self, conversation: ConversationId, seq: SeqId) -> bool {
        let gap = self.conversations.get(&conversation).and_then(|state| state.gap.as_ref());
        gap.is_some_and(|gap| gap.held.contains_key(&seq.0))
            || self.early.iter().any(|record| (record.conversation, record.seq_id) == (conversation, seq))
    }

    /// Whether the server has announced a conversation's records up to the one before `seq`.
    pub(super) fn follows(&self, conversation: ConversationId, seq: SeqId) -> bool {
        self.conversations.get(&conversation).is_some_and(|state| seq.0 <= state.head + 1)
    }

    /// Handles records pushed by the server. `step` is the position that the client's sync cursor reaches in their
    /// shard once they are handled.
    pub fn deliver(&mut self, records: Vec<Record>, step: Option<Step>, now_ms: u64, out: &mut Vec<Event>) {
        let slot = step.map(|step| step.slot);
        for record in records {
            self.accept_record(record, slot, now_ms, out);
        }
        if let Some(step) = step {
            for record in std::mem::take(&mut self.early) {
                self.sent(record, now_ms, out);
            }
            self.receive_cursor_position(step, out);
        }
        self.report_caught_up(out);
    }

    /// Handles the server's acknowledgement of a message that this device sent.
    pub fn sent(&mut self, record: Record, now_ms: u64, out: &mut Vec<Event>) {
        if self.catch_up == CatchUpPhase::InProgress && !self.has_position_for(&record) {
            if let Some(state) = self.conversations.get_mut(&record.conversation).filter(|state| state.next != 0) {
                state.head = state.head.max(record.seq_id.0);
            }
            self.early.push(record);
            return;
        }
        self.accept_record(record, None, now_ms, out);
        self.report_caught_up(out);
    }

    /// Whether an own message can be delivered during the catch-up. A reset may still make the stored positions invalid.
    /// The message could then be mistaken for a duplicate, or the records of its gap be stored on top of lost ones.
    fn has_position_for(&self, record: &Record) -> bool {
        let Some(state) = self.conversations.get(&record.conversation) else { return false };
        !self.awaits_reset && state.next != 0 && (record.seq_id.0 <= state.next || state.slot.is_some())
    }

    /// Handles the current state of each conversation that changed since this device last synced. These states arrive
    /// before any live records from the same slot (shard).
    pub fn attached(&mut self, rows: Vec<Conversation>, slot: u32, out: &mut Vec<Event>) {
        for row in rows {
            if self.accept_conversation_state(&row, slot) {
                out.push(Event::Row(Box::new(row)));
            }
        }
    }

    /// Handles the end of catch-up for one slot (shard), at the cursor position `step`. `all` means that every slot has
    /// caught up.
    pub fn caught_up(&mut self, step: Step, all: bool, now_ms: u64, out: &mut Vec<Event>) {
        let rows = std::mem::take(&mut self.slots.entry(step.slot).or_default().rows);
        for (conversation, visible_from) in rows {
            self.open_gap_if_records_missing(conversation, visible_from, now_ms);
        }
        self.receive_cursor_position(step, out);
        if all && self.catch_up == CatchUpPhase::InProgress {
            self.catch_up = CatchUpPhase::Received;
            for record in std::mem::take(&mut self.early) {
                self.accept_record(record, None, now_ms, out);
            }
        }
        self.report_caught_up(out);
    }

    /// Handles a cursor reset: the session cursor no longer matches the server's data, as after a restore from backup.
    pub fn reset(&mut self, history: Bytes, forks: Vec<(ConversationId, SeqId)>, out: &mut Vec<Event>) {
        self.drop_buffered_records();
        self.generation += 1;
        self.history = history;
        self.awaits_reset = false;
        self.slots.clear();
        let mut kept = HashMap::new();
        for &(conversation, fork) in &forks {
            if let Some(state) = self.conversations.get(&conversation) {
                let next = state.next.min(fork.0 + 1);
                kept.insert(
                    conversation,
                    ConversationState { next, head: next.saturating_sub(1), ..ConversationState::default() },
                );
            }
        }
        self.conversations = kept;
        out.push(Event::Reset { history: self.history.clone(), keep: forks });
    }

    /// The time at which missing records should next be fetched from history.
    pub fn next_due_ms(&self) -> Option<u64> {
        self.due.next_due_ms()
    }

    /// Returns a range of missing records to read from history now, if a gap has waited long enough.
    pub fn take_fill(&mut self, now_ms: u64) -> Option<Fill> {
        let conversation = self.due.take(self.preferred, now_ms)?;
        let state = self.conversations.get_mut(&conversation)?;
        // Limit the size of the read. The remainder of a larger gap is requested by the next read.
        let (from, to) = (state.next, state.missing_upto().min(state.next + GAP_READ_RECORDS_MAX - 1));
        state.gap.as_mut()?.filling = true;
        Some(Fill { conversation, from: SeqId(from), to: SeqId(to), generation: self.generation })
    }

    /// Handles the response to a history read for missing records.
    ///
    /// If the page covers only part of the requested range, another read fetches the rest. If it covers the whole
    /// range, any records that it omits are ones that the user may not see. If the response reports a lower latest
    /// seq_id than the server reported earlier, the server is lagging, so the read is retried.
    pub fn filled(
        &mut self,
        fill: Fill,
        page: HistoryPage,
        now_ms: u64,
        out: &mut Vec<Event>,
    ) -> Result<(), StillBehind> {
        if fill.generation != self.generation {
            return Ok(());
        }
        let Some(state) = self.conversations.get_mut(&fill.conversation) else { return Ok(()) };
        let before = state.next;
        self.unreadable.remove(&fill.conversation);
        state.gap.iter_mut().for_each(|gap| gap.failures = 0);
        for record in page.records {
            if record.conversation == fill.conversation && record.seq_id <= fill.to && record.seq_id.0 >= state.next {
                state.deliver(record, out);
            }
        }
        let behind = match page.next_from {
            Some(next) => {
                state.skip_to(next.0.min(fill.to.0 + 1));
                state.next == before
            }
            None if page.head < fill.to => true,
            None => {
                state.skip_to(fill.to.0 + 1);
                false
            }
        };
        let result = if behind { state.retry(fill) } else { Ok(()) };
        let due_ms = if behind { now_ms + BEHIND_RETRY_MS } else { now_ms };
        self.deliver_buffered_and_update_gap(fill.conversation, true, due_ms, out);
        self.report_caught_up(out);
        result
    }

    /// Skips a range of missing records. The server will never return them, because the user is no longer a member of
    /// the conversation.
    pub fn invisible(&mut self, fill: Fill, now_ms: u64, out: &mut Vec<Event>) {
        let nothing = HistoryPage { records: Vec::new(), head: fill.to, next_from: None };
        // Ignoring the result is safe. `filled` fails only if it concludes that the server is lagging, and it never
        // does so for a page that covers the whole requested range, as this one does.
        let _ = self.filled(fill, nothing, now_ms, out);
    }

    /// Schedules a retry after a history request, which was sent to fetch missing records, got no response.
    pub fn unanswered(&mut self, fill: Fill, now_ms: u64, out: &mut Vec<Event>) {
        if fill.generation == self.generation {
            self.deliver_buffered_and_update_gap(fill.conversation, true, now_ms + BEHIND_RETRY_MS, out);
        }
    }

    fn accept_record(&mut self, record: Record, slot: Option<u32>, now_ms: u64, out: &mut Vec<Event>) {
        let conversation = record.conversation;
        let seq = record.seq_id.0;
        let first = self.choose_delivery_start_seq_id(&record);
        let state = self
            .conversations
            .entry(conversation)
            .or_insert_with(|| ConversationState { next: first, ..ConversationState::default() });
        if let Some(slot) = slot {
            state.assign_slot(slot, &mut self.slots);
        }
        if state.next == 0 {
            // A record beyond the head in the conversation's row is a live one, so no backlog has come before it.
            state.next = if (1..seq).contains(&state.head) { state.first_of_newest(self.recent_records) } else { seq };
        }
        state.head = state.head.max(seq);
        if seq < state.next {
            return;
        }
        if seq == state.next {
            state.deliver(record, out);
            if state.gap.is_some() {
                self.deliver_buffered_and_update_gap(conversation, false, now_ms + GAP_GRACE_MS, out);
            }
            return;
        }
        self.buffer_out_of_order_record(record, now_ms);
    }

    /// Chooses the seq_id at which delivery starts in a conversation that is new to the inbox. `record` is the first
    /// record received from it. During catch-up, delivery starts at the first record to arrive. After catch-up, the
    /// conversation must be new to the user, so delivery starts at its beginning or where the user joined.
    fn choose_delivery_start_seq_id(&self, record: &Record) -> u64 {
        let joins = record.membership.as_ref().is_some_and(|change| change.joined.contains(&self.user));
        match (self.backlog, self.catch_up) {
            (Backlog::All, _) => 1,
            (_, CatchUpPhase::InProgress) if !self.has_skipped_backlog() => 0,
            _ if joins => record.seq_id.0,
            _ => 1,
        }
    }

    /// Whether the session is configured to skip existing messages and has finished its first catch-up. From then on, a
    /// conversation that is new to the device is delivered starting at its first record.
    fn has_skipped_backlog(&self) -> bool {
        matches!(self.backlog, Backlog::Skip) && self.has_caught_up
    }

    fn buffer_out_of_order_record(&mut self, record: Record, now_ms: u64) {
        let conversation = record.conversation;
        if let Some(state) = self.conversations.get_mut(&conversation)
            && state.last_time < record.sent_at
        {
            state.last_time = record.sent_at;
            self.due.reorder(conversation, record.sent_at);
        }
        self.open_gap(conversation, now_ms + GAP_GRACE_MS);
        let room = self.held < self.held_max;
        let Some(gap) = self.conversations.get_mut(&conversation).and_then(|state| state.gap.as_mut()) else { return };
        if !room {
            // Dropping the buffered records is safe: the conversation's latest seq_id is already stored, so the history
            // read that fills the gap will fetch them again.
            self.held -= gap.held.len();
            gap.held.clear();
        } else if gap.held.insert(record.seq_id.0, record).is_none() {
            self.held += 1;
        }
    }

    /// Stores a conversation's state, and returns whether it is the newest so far. An older state, from a lagging
    /// replica, still names a conversation whose missing records must hold back the cursor.
    fn accept_conversation_state(&mut self, row: &Conversation, slot: u32) -> bool {
        let is_new = !self.conversations.contains_key(&row.conversation);
        let state = self.conversations.entry(row.conversation).or_default();
        state.as_of = state.as_of.max(row.as_of);
        state.head = state.head.max(row.head.0);
        state.last_time = state.last_time.max(row.last_time);
        state.assign_slot(slot, &mut self.slots);
        match self.backlog {
            Backlog::Skip if is_new && !self.has_caught_up => state.next = row.head.0 + 1,
            // Even with `Backlog::Skip`, deliver this conversation from its first visible record: it was created while
            // this device was offline, so it is not part of the skipped backlog.
            Backlog::Skip | Backlog::All if is_new => state.next = row.visible_from.0.max(1),
            _ => {}
        }
        self.slots.entry(slot).or_default().rows.push((row.conversation, row.visible_from.0));
        row.as_of == state.as_of
    }

    /// Schedules a history read if any record up to the conversation's latest seq_id has not arrived. This also catches
    /// records missing at the end, where no later record reveals the gap. In a conversation that is not wanted, the
    /// records stay withheld.
    fn open_gap_if_records_missing(&mut self, conversation: ConversationId, visible_from: u64, due_ms: u64) {
        let Some(state) = self.conversations.get_mut(&conversation) else { return };
        if state.next == 0 {
            state.next = visible_from.max(state.first_of_newest(self.recent_records));
        }
        if state.next > state.head {
            return;
        }
        if self.is_wanted(conversation) {
            self.open_gap(conversation, due_ms);
        } else {
            self.withheld.insert(conversation);
        }
    }

    fn open_gap(&mut self, conversation: ConversationId, due_ms: u64) {
        let Some(state) = self.conversations.get_mut(&conversation) else { return };
        if state.gap.is_some() {
            return;
        }
        state.gap = Some(Box::new(Gap { held: BTreeMap::new(), filling: false, retries: 0, failures: 0 }));
        self.due.insert(conversation, due_ms, state.last_time);
        self.gaps += 1;
        if let Some(slot) = state.slot {
            self.slots.entry(slot).or_default().gaps += 1;
        }
    }

    /// Delivers the buffered records that are now in sequence. If records are still missing and no history read is in
    /// flight, schedules a read for `due_ms`; if none are missing, closes the gap. `read_ended` means that the gap's
    /// history read has just finished.
    fn deliver_buffered_and_update_gap(
        &mut self,
        conversation: ConversationId,
        read_ended: bool,
        due_ms: u64,
        out: &mut Vec<Event>,
    ) {
        let Some(state) = self.conversations.get_mut(&conversation) else { return };
        let Some(mut gap) = state.gap.take() else { return };
        let held_before = gap.held.len();
        while let Some(first) = gap.held.first_entry() {
            if *first.key() > state.next {
                break;
            }
            let record = first.remove();
            if record.seq_id.0 == state.next {
                state.deliver(record, out);
            }
        }
        self.held -= held_before - gap.held.len();
        if state.next <= state.head {
            if read_ended || !gap.filling {
                self.due.insert(conversation, due_ms, state.last_time);
                gap.filling = false;
            }
            state.gap = Some(gap);
            return;
        }
        let slot = state.slot;
        self.due.remove(conversation);
        self.unreadable.remove(&conversation);
        self.gaps -= 1;
        if let Some(slot) = slot {
            self.slots.entry(slot).or_default().gaps -= 1;
            self.advance_cursor(slot, out);
        }
        self.release_withheld(conversation, out);
    }

    fn drop_buffered_records(&mut self) {
        for state in self.conversations.values_mut() {
            state.gap = None;
            state.slot = None;
        }
        for slot in self.slots.values_mut() {
            *slot =
                ShardCursorState { delivered: slot.delivered, received: slot.delivered, ..ShardCursorState::default() };
        }
        self.due = ReadSchedule::default();
        self.withheld.clear();
        self.unreadable.clear();
        self.gaps = 0;
        self.held = 0;
    }

    fn receive_cursor_position(&mut self, step: Step, out: &mut Vec<Event>) {
        let slot = self.slots.entry(step.slot).or_default();
        slot.received = slot.received.max(step.value);
        self.advance_cursor(step.slot, out);
    }

    /// Advances one shard's position in the session cursor to the position received from the server. Does nothing until
    /// all announced records have been delivered. A live record can bring a position before the end of the shard's
    /// catch-up, when the gaps of its rows are not open yet. `slot` is the shard's number.
    fn advance_cursor(&mut self, slot: u32, out: &mut Vec<Event>) {
        let Some(at) = self.slots.get_mut(&slot) else { return };
        if at.gaps == 0 && at.rows.is_empty() && self.withheld.is_empty() && at.delivered < at.received {
            at.delivered = at.received;
            out.push(Event::Told(Step { slot, value: at.delivered }));
        }
    }

    fn report_caught_up(&mut self, out: &mut Vec<Event>) {
        if self.catch_up == CatchUpPhase::Received && self.gaps == self.unreadable.len() {
            self.catch_up = CatchUpPhase::Reported;
            self.has_caught_up = true;
            out.push(Event::CaughtUp);
        }
    }
}

#[cfg(test)]
mod tests;
