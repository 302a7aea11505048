//! A conversation's stored state, and the rules by which records and receipts change it. No I/O.
//!
//! The server sends a conversation's state only during catch-up. After that, the state follows from the records.
//!
//! Invariant: every record with a seq_id in `oldest..=highest` has been applied to the store, or is invisible to the
//! user, or lies in the range `unverified`.

use skein_ids::{ConversationId, ConversationName, Ordinal, SeqId, TimeMs, UserId};
use skein_model::{GroupEdited, GroupSet, Kept, Marks};

use crate::{Conversation, Membership, Record};

/// A row of the table `conversations`.
pub(super) struct ConversationRow {
    /// The conversation's state as of its newest known record (`state.head`). The exceptions are the counts `unread`
    /// and `mentions`, which cover only the records up to `counted_to`.
    pub state: Conversation,
    /// The seq_id at which the conversation's locally stored history begins. While `highest` is 0, it is 0 too, unless
    /// the session has found nothing to deliver. It then lies just after the newest record.
    pub oldest: SeqId,
    /// The seq_id of the last record that was applied.
    pub highest: SeqId,
    /// The seq_id of the last record that is included in the unread counts received from the server.
    pub counted_to: SeqId,
    /// Messages with a higher seq_id than this are known to expire after `state.lifetime_ms`.
    pub lifetime_from: SeqId,
    /// The seq_id of the conversation's latest edit, recall or reaction record, or of the end of a later hole. A
    /// history page that was read before that record was appended is outdated.
    pub last_change: SeqId,
    /// The user's read position in this conversation, as the server is known to have stored it.
    pub read_reported: SeqId,
    /// Whether the conversation's state must be fetched from the server, because the user joined the conversation after
    /// this device last caught up.
    pub is_stale: bool,
    /// Every record up to this seq_id has been applied, or noted as part of a hole: a range that did not arrive.
    pub passed_to: SeqId,
    /// The number of countable records up to `passed_to`. 0 if unknown.
    pub passed_ordinal: Ordinal,
    /// The end of the newest hole that may have held anything but messages.
    pub last_hole: SeqId,
    /// The first and last seq_id of the messages that must be compared with the server's.
    pub unverified: Option<(SeqId, SeqId)>,
}

impl ConversationRow {
    /// Creates the row for a conversation when nothing but its id is known yet.
    pub fn new(conversation: ConversationId, user: UserId) -> ConversationRow {
        let peer = match conversation.name() {
            Some(ConversationName::Direct(low, high)) if low == user => high,
            Some(ConversationName::Direct(low, _)) => low,
            _ => UserId(0),
        };
        let state = Conversation {
            conversation,
            head: SeqId(0),
            head_ordinal: Ordinal(0),
            last_time: TimeMs(0),
            read: SeqId(0),
            delivered: SeqId(0),
            unread: 0,
            mentions: 0,
            active: true,
            visible_from: SeqId(1),
            title: String::new(),
            peer,
            member_count: 0,
            as_of: 0,
            slot: 0,
            last: None,
            marks: Marks::default(),
            hidden: Vec::new(),
            lifetime_ms: 0,
            draft: String::new(),
        };
        ConversationRow {
            state,
            oldest: SeqId(0),
            highest: SeqId(0),
            counted_to: SeqId(0),
            lifetime_from: SeqId(0),
            last_change: SeqId(0),
            read_reported: SeqId(0),
            is_stale: !is_system_log(conversation),
            passed_to: SeqId(0),
            passed_ordinal: Ordinal(0),
            last_hole: SeqId(0),
            unverified: None,
        }
    }

    /// Replaces the stored conversation state with the server's, but keeps this device's read and delivered positions
    /// if they are further ahead.
    pub fn replace_state(&mut self, server: &Conversation) {
        if server.lifetime_ms != self.state.lifetime_ms {
            self.lifetime_from = server.head;
        }
        let (read, delivered) = (self.state.read.max(server.read), self.state.delivered.max(server.delivered));
        self.state = Conversation { read, delivered, last: None, ..server.clone() };
        self.read_reported = self.read_reported.max(server.read);
        self.counted_to = server.head;
        self.is_stale = false;
    }

    /// Updates a conversation's row to reflect its next record. The record's seq_id becomes `highest`, the last seq_id
    /// applied.
    pub fn append(&mut self, record: &Record, user: UserId) {
        let ordinal_before = record.ordinal.0.saturating_sub(u64::from(record.kind.is_countable()));
        self.pass_over(SeqId(record.seq_id.0.saturating_sub(1)), Ordinal(ordinal_before));
        if record.seq_id > self.passed_to {
            (self.passed_to, self.passed_ordinal) = (record.seq_id, record.ordinal);
        }
        if self.highest == SeqId(0) {
            self.oldest = record.seq_id;
        }
        // The user's own message needs no delivery receipt, so mark it as delivered at once.
        if record.sender == user && self.state.delivered == self.highest {
            self.state.delivered = record.seq_id;
        }
        self.highest = record.seq_id;
        self.note_change(record);
        self.advance_state(record, user);
        if let Some(GroupEdited::Lifetime(lifetime_ms)) = record.group {
            self.lifetime_from = if lifetime_ms == self.state.lifetime_ms { record.seq_id } else { self.state.head };
        }
    }

    /// Notes a record that changes an earlier message, and so outdates the pages that were read before it.
    pub fn note_change(&mut self, record: &Record) {
        if record.change.is_some() || record.recalled.is_some() {
            self.last_change = self.last_change.max(record.seq_id);
        }
    }

    /// Notes a hole if records up to `last` have not arrived. `ordinal` is the number of countable records up to
    /// `last`, or 0 if unknown. If the ordinals show that the hole has only messages, it has changed no earlier one.
    pub fn pass_over(&mut self, last: SeqId, ordinal: Ordinal) {
        if last <= self.passed_to {
            return;
        }
        let messages = ordinal.0.saturating_sub(self.passed_ordinal.0);
        let has_only_messages = self.passed_ordinal != Ordinal(0) && messages == last.0 - self.passed_to.0;
        if !has_only_messages {
            self.last_hole = last;
        }
        if self.highest != SeqId(0) {
            let first = if has_only_messages { self.passed_to.next() } else { SeqId(1) };
            self.mark_unverified(first, last);
            self.last_change = self.last_change.max(last);
        }
        (self.passed_to, self.passed_ordinal) = (last, ordinal);
    }

    /// Adds the messages from `first` to `last` to those that must be compared with the server's.
    pub fn mark_unverified(&mut self, first: SeqId, last: SeqId) {
        let (known_first, known_last) = self.unverified.unwrap_or((first, last));
        self.unverified = Some((first.min(known_first), last.max(known_last)));
    }

    /// Notes that no more records up to the conversation's head will arrive. If none has, as when the newest ones have
    /// all expired, the whole history is left to be loaded backwards.
    pub fn pass_over_rest(&mut self) {
        self.pass_over(self.state.head, self.state.head_ordinal);
        if self.highest == SeqId(0) {
            self.oldest = self.state.head.next();
        }
    }

    /// Updates the conversation's state to include `record`. Does nothing if the state already includes it.
    pub fn advance_state(&mut self, record: &Record, user: UserId) {
        if record.seq_id <= self.state.head {
            return;
        }
        self.state.head = record.seq_id;
        if record.kind.is_countable() {
            self.state.head_ordinal = record.ordinal.max(Ordinal(self.state.head_ordinal.0 + 1));
            self.state.last_time = record.sent_at;
            if record.sender == user {
                self.state.draft.clear();
            }
        }
        if let Some(change) = &record.membership {
            self.change_members(change, record.sent_at, user);
        }
        match &record.group {
            Some(GroupEdited::Set(GroupSet { name: Some(name), .. })) => self.state.title.clone_from(name),
            Some(GroupEdited::Lifetime(lifetime_ms)) => self.state.lifetime_ms = *lifetime_ms,
            _ => {}
        }
    }

    fn change_members(&mut self, change: &Membership, time: TimeMs, user: UserId) {
        let state = &mut self.state;
        state.member_count = (state.member_count + change.joined.len() as u32).saturating_sub(change.left.len() as u32);
        if change.joined.contains(&user) {
            (state.active, state.last_time, self.is_stale) = (true, time, true);
        }
        if change.left.contains(&user) {
            (state.active, state.last_time, state.member_count) = (false, time, 0);
        }
    }

    pub fn advance_read(&mut self, upto: SeqId) {
        if upto > self.state.read {
            self.state.read = upto;
            self.state.marks.unread = false;
        }
    }

    /// Applies a change that the user made to their settings for the conversation.
    pub fn change_settings(&mut self, kept: &Kept) {
        self.state.marks = kept.marks;
        self.state.visible_from = self.state.visible_from.max(kept.visible_from);
        self.state.draft = kept.draft.as_deref().unwrap_or_default().into();
        if kept.hidden != SeqId(0) && !self.state.hidden.contains(&kept.hidden) {
            self.state.hidden.push(kept.hidden);
        }
    }

    /// Forgets all records after the seq_id `fork`, which the server has lost. Also forgets the conversation's state,
    /// which the server sends again, except for what the list shows until then.
    pub fn roll_back(&mut self, fork: SeqId, user: UserId, is_encrypted: bool) {
        let oldest = self.oldest.max(self.state.visible_from).min(fork.next());
        let highest = self.highest.min(fork);
        // A lost record may have changed any message, and hiding one leaves no record. The keyring learns the positions
        // of encrypted messages in the new history by opening them.
        let is_in_doubt =
            self.state.head > highest || !self.state.hidden.is_empty() || is_encrypted || self.unverified.is_some();
        let unverified = (is_in_doubt && highest != SeqId(0)).then_some((SeqId(1), highest));
        let blank = ConversationRow::new(self.state.conversation, user);
        let state = Conversation {
            head: highest,
            head_ordinal: self.state.head_ordinal,
            last_time: self.state.last_time,
            read: self.state.read.min(highest),
            title: std::mem::take(&mut self.state.title),
            marks: self.state.marks,
            ..blank.state.clone()
        };
        *self = ConversationRow { state, oldest, highest, passed_to: highest, unverified, ..blank };
    }

    /// The time at which a record expires. The ack of the user's own message does not include this time, so it is
    /// computed from the conversation's message lifetime.
    pub fn expiry_of(&self, record: &Record, user: UserId) -> TimeMs {
        let is_unknown = record.expires_at == TimeMs(0) && record.sender == user && record.kind.is_countable();
        if is_unknown && self.state.lifetime_ms != 0 && record.seq_id > self.lifetime_from {
            return TimeMs(record.sent_at.0 + self.state.lifetime_ms);
        }
        record.expires_at
    }

    /// Whether the record `seq` is shown: the user has neither cleared it from their history nor hidden it.
    pub fn shows(&self, seq: SeqId) -> bool {
        seq >= self.state.visible_from && !self.state.hidden.contains(&seq)
    }

    /// Whether the server may have visible records that precede the stored history.
    pub fn has_older(&self) -> bool {
        self.oldest > self.state.visible_from.max(SeqId(1))
    }

    /// Whether the local store holds all of the conversation's unread messages, so that it can count them itself
    /// instead of using the server's counts.
    pub fn holds_all_unread(&self) -> bool {
        let first_unread = self.state.read.next().max(self.state.visible_from);
        first_unread > self.counted_to || (self.oldest <= first_unread && self.highest >= self.counted_to)
    }

    /// Whether the server has announced records after the stored ones that have not arrived.
    pub fn is_behind(&self) -> bool {
        self.state.head > self.passed_to
    }

    /// Whether the conversation belongs in the conversation list.
    pub fn is_listed(&self) -> bool {
        !is_system_log(self.state.conversation) && !self.state.marks.hide(self.state.head_ordinal)
    }

    /// Whether the server has yet to be told how far the user has received or read.
    pub fn owes_receipt(&self) -> bool {
        self.highest > self.state.delivered || self.state.read > self.read_reported
    }
}

fn is_system_log(conversation: ConversationId) -> bool {
    matches!(conversation.name(), Some(ConversationName::System(_)))
}
