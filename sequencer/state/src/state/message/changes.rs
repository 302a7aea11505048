//! Applies edits and reactions.
//!
//! Invariants:
//!
//! - A user who cannot write in a conversation, or cannot see a message, cannot change it.
//! - A removed message stays removed, including any text that edits gave it.
//! - A change that has no effect appends no record.
//! - A large group gets periodic reaction counts rather than one record per reaction, since nobody reads ten thousand
//!   similar records.

use logstore::id::{BodyHash, ConversationId, LogIndex, SeqId, TimeMs};
use logstore::{BodyPlace, RecordKind};

use super::generated::duplicate_or_conflict;
use super::send::{UNSEALED_RECORD_OVERHEAD_BYTES, authorise_write};
use crate::command::batch::EDIT_HEADER_LEN;
use crate::row::{
    Changed, ChangesRow, ConversationRow, EditBody, Key, MemberRow, MessageKey, Reacted, ReactedBody, Reactor,
    ReactorsRow, Upkeep, user_reactions_row_key,
};
use crate::state::ShardState;
use crate::state::engine::apply::{ValidatedRecord, append};
use crate::{Applied, CountReactions, Edit, Level, Outcome, React, Refusal, Send};

/// The largest group in which each reaction appends a record. Larger groups get batched reaction counts.
const UNBATCHED_REACTIONS_GROUP_SIZE_MAX: u32 = 200;

impl ShardState {
    pub(in crate::state) fn edit_message(
        &mut self,
        edit: &Edit,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let key = MessageKey { conversation: edit.conversation, sender: edit.actor, id: edit.request };
        let asked = edit.hash();
        if let Some(known) = self.retry_outcome(&key, asked)? {
            return Ok(known);
        }
        match self.check_edit_or_reaction_allowed(&key, edit.checked_upto, edit.seq) {
            Err(Refusal::NotMember) => self.check_watcher_may_edit(&key, edit.seq)?,
            checked => checked?,
        }
        let row = self.conversation(key.conversation).ok_or(Refusal::NoSuchConversation)?;
        row.check_key((edit.kind, &edit.content), self.own.history)?;
        // The editor's messages are being erased, and this code cannot tell whether this message is one of them. Ask
        // for a retry, which will find either that the message is gone or that the erasure has finished.
        if self.own.erasures.has_removed(edit.actor, LogIndex(0)) {
            return Err(Refusal::Retry);
        }
        // Refuse the edit if the lifetime of disappearing messages has changed since the message was sent. The edit's
        // record would otherwise expire before or after the message.
        let lasts_as_long =
            self.conversation(key.conversation).is_some_and(|row| row.current_ttl_matches_message(edit.seq));
        if !lasts_as_long || (edit.until != TimeMs(0) && self.own.time > edit.until) {
            return Err(Refusal::NotAllowed);
        }
        let edits = self.edit_and_reaction_state(key.conversation, edit.seq).map_or(0, |changed| changed.edits.len());
        if edits >= Changed::EDITS_MAX {
            return Err(Refusal::LimitReached);
        }
        let len = EditBody::HEAD_LEN + edit.content.len();
        let accept = ValidatedRecord {
            conversation: key.conversation,
            kind: RecordKind::EDIT,
            sender: key.sender,
            client_msg_id: key.id,
            body_hash: asked,
            body: BodyPlace::InEntry { offset: offset + EDIT_HEADER_LEN as u32, len: len as u32 },
            origin: logstore::id::ConnectionId(0),
            command_offset: offset,
            made_body: None,
        };
        let row = self
            .tables
            .conversations
            .get_mut(&key.conversation)
            .expect("the conversation row exists, because it was just read");
        let stored = append(&mut self.own, row, accept, out);
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES + len as u64;
        self.dedup.insert(self.dedup.hash(&key), &key, &stored, asked);
        self.message_changes_mut(key.conversation, edit.seq).edits.push(stored.seq);
        self.add_mentions(key.conversation, stored.seq, edit.kind, &edit.content);
        Ok(Outcome::Sent(stored))
    }

    pub(in crate::state) fn react(
        &mut self,
        react: &React,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let React { conversation, actor, request, seq, is_added, .. } = *react;
        let key = MessageKey { conversation, sender: actor, id: request };
        let asked = react.hash();
        if let Some(known) = self.retry_outcome(&key, asked)? {
            return Ok(known);
        }
        let row = self.tables.reactors.get(&user_reactions_row_key(conversation, seq, actor));
        let mut reactor =
            row.and_then(|row| row.get(actor)).copied().unwrap_or(Reactor { user: actor, ..Reactor::default() });
        if reactor.is_recent_request(request) || self.is_retry_without_record(&key, asked)? {
            return Ok(Outcome::Done);
        }
        self.check_edit_or_reaction_allowed(&key, react.checked_upto, seq)?;
        let slots = self.matching_reactions_bitmask(react);
        let own = slots & reactor.reactions;
        if (own != 0) == is_added {
            self.store_reactor_without_record(&key, asked, seq, reactor);
            return Ok(Outcome::Done);
        }
        let free = || self.edit_and_reaction_state(conversation, seq).map_or(Some(0), Changed::free_reaction_index);
        let place =
            set_bit_indexes(if is_added { slots } else { own }).next().or_else(free).ok_or(Refusal::LimitReached)?;
        let toggled = own | 1 << place;
        reactor.reactions ^= toggled;
        let changed = self.message_changes_mut(conversation, seq);
        set_bit_indexes(toggled).for_each(|slot| changed.count(slot, &react.text, is_added));
        let text = changed.reactions[place].text.clone();
        changed.is_untold = true;
        if self.conversation(conversation).is_some_and(is_large_group) {
            self.store_reactor_without_record(&key, asked, seq, reactor);
            return Ok(Outcome::Done);
        }
        self.upsert_user_reactions(conversation, seq, reactor);
        let change = Reacted { text, is_added };
        Ok(self.append_reaction_record(&key, seq, Some(change), asked, offset, out))
    }

    /// Stores a user's reactions after a request that appends no record, and remembers the request. Below format
    /// level 11, only the user's last three such requests for each message are remembered.
    fn store_reactor_without_record(&mut self, key: &MessageKey, asked: BodyHash, seq: SeqId, mut reactor: Reactor) {
        if self.level() < Level::ELEVENTH {
            reactor.remember_request(key.id);
            self.force_next_segment_write();
        }
        self.remember_without_record(key, asked);
        self.upsert_user_reactions(key.conversation, seq, reactor);
    }

    /// The positions in the message's reaction list that hold this reaction, as a bit set. Below format level 3, two
    /// reactions match only if their bytes are equal.
    fn matching_reactions_bitmask(&self, react: &React) -> u32 {
        let Some(changed) = self.edit_and_reaction_state(react.conversation, react.seq) else { return 0 };
        if self.level() >= Level::THIRD {
            return changed.slots_of(&react.text);
        }
        changed.place_of(&react.text).map_or(0, |place| 1 << place)
    }

    pub(in crate::state) fn count_reactions(
        &mut self,
        count: &CountReactions,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let key = MessageKey { conversation: count.conversation, sender: count.actor, id: count.request };
        if let Some(known) = self.retry_outcome(&key, count.hash())? {
            return Ok(known);
        }
        let is_untold =
            self.edit_and_reaction_state(key.conversation, count.seq).is_some_and(|changed| changed.is_untold);
        let is_gone =
            self.conversation(key.conversation).is_none_or(|row| self.is_removed(key.conversation, row, count.seq));
        if is_gone || !is_untold {
            return Ok(Outcome::Done);
        }
        self.dedup.admit(key.id, self.own.time, count.checked_upto)?;
        Ok(self.append_reaction_record(&key, count.seq, None, count.hash(), offset, out))
    }

    fn append_reaction_record(
        &mut self,
        key: &MessageKey,
        seq: SeqId,
        change: Option<Reacted>,
        asked: BodyHash,
        offset: u32,
        out: &mut Applied,
    ) -> Outcome {
        let changed = self.message_changes_mut(key.conversation, seq);
        changed.is_untold = false;
        let body = ReactedBody { seq, change, counts: changed.counts().cloned().collect() };
        Outcome::Sent(self.append_generated_record(key, RecordKind::REACTED, asked, body.encode(), offset, out))
    }

    /// If an edit or reaction is a retry of one that was already accepted, returns the result to report for it. Returns
    /// `None` if its id is new.
    fn retry_outcome(&self, key: &MessageKey, asked: BodyHash) -> Result<Option<Outcome>, Refusal> {
        self.check_shard_owns_conversation(key.conversation)?;
        self.check_not_hidden_by_import(key.conversation)?;
        let known = self.dedup.find(key);
        known.map(|(stored, before)| duplicate_or_conflict(stored, before, asked)).transpose()
    }

    /// The checks common to edits and reactions: the request id is acceptable, and the acting user may write to the
    /// conversation and can see the message.
    fn check_edit_or_reaction_allowed(&self, key: &MessageKey, checked_upto: u64, seq: SeqId) -> Result<(), Refusal> {
        self.dedup.admit(key.id, self.own.time, checked_upto)?;
        let row = self.conversation(key.conversation).ok_or(Refusal::NoSuchConversation)?;
        self.check_id_is_newer_than_trimmed(row, key.id)?;
        let member = || self.member(key.conversation, key.sender);
        authorise_write(key.conversation, key.sender, row, member, self.own.time)?;
        let is_there = seq <= row.last_seq && !self.is_removed(key.conversation, row, seq);
        let sees = |member: &MemberRow| member.sees(seq);
        let is_seen = member().is_some_and(sees) || row.is_open_at(seq);
        if is_there && is_seen { Ok(()) } else { Err(Refusal::NoSuchRecord) }
    }

    /// Checks that a user who is not a member may edit a message. The caller has checked that it is theirs.
    fn check_watcher_may_edit(&self, key: &MessageKey, seq: SeqId) -> Result<(), Refusal> {
        self.authorise_watcher(key.conversation, key.sender)?;
        let row = self.conversation(key.conversation).ok_or(Refusal::NoSuchConversation)?;
        let is_there = seq <= row.last_seq && !self.is_removed(key.conversation, row, seq);
        if is_there && row.is_open_at(seq) { Ok(()) } else { Err(Refusal::NoSuchRecord) }
    }

    /// A message's edit and reaction state.
    fn edit_and_reaction_state(&self, conversation: ConversationId, seq: SeqId) -> Option<&Changed> {
        self.tables.changes.get(&(conversation, ChangesRow::page_of(seq)))?.get(seq)
    }

    /// Returns mutable access to a message's edit and reaction state. One row holds this state for several messages;
    /// below format level 11, the state of any trimmed messages in that row is dropped. From then on it stays for
    /// [`Redaction::Changes`](crate::Redaction::Changes), whose proposer finds those messages by it.
    pub(in crate::state) fn message_changes_mut(&mut self, conversation: ConversationId, seq: SeqId) -> &mut Changed {
        let row = self
            .tables
            .conversations
            .get_mut(&conversation)
            .expect("the caller has checked that the conversation exists");
        let floor = if self.own.level < Level::ELEVENTH { row.floor().before } else { SeqId(0) };
        row.extend_edited_or_reacted_range(seq);
        let key = (conversation, ChangesRow::page_of(seq));
        if self.tables.changes.get(&key).is_none() {
            self.tables.changes.insert(key, ChangesRow::default());
        }
        let page =
            self.tables.changes.get_mut(&key).expect("the row of message changes was just inserted if it was absent");
        page.messages.retain(|changed| changed.seq >= floor);
        page.entry(seq)
    }

    fn upsert_user_reactions(&mut self, conversation: ConversationId, seq: SeqId, reactor: Reactor) {
        let key = user_reactions_row_key(conversation, seq, reactor.user);
        if self.tables.reactors.get(&key).is_none() {
            self.tables.reactors.insert(key, ReactorsRow::default());
        }
        self.tables.reactors.get_mut(&key).expect("the reactors row was just inserted if it was absent").put(reactor);
    }

    /// Appends an edit of a plain import, whose author need no longer be a member.
    pub(in crate::state) fn import_edit(
        &mut self,
        key: &MessageKey,
        edit: EditBody<'_>,
        offset: u32,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        let row = self.conversation(key.conversation).ok_or(Refusal::NoSuchConversation)?;
        if !(SeqId(1)..=row.last_seq).contains(&edit.seq) || self.is_removed(key.conversation, row, edit.seq) {
            return Err(Refusal::NoSuchRecord);
        }
        if !row.current_ttl_matches_message(edit.seq) {
            return Err(Refusal::NotAllowed);
        }
        if self.own.erasures.has_removed(key.sender, LogIndex(0)) {
            return Err(Refusal::Retry);
        }
        if self
            .edit_and_reaction_state(key.conversation, edit.seq)
            .is_some_and(|changed| changed.edits.len() >= Changed::EDITS_MAX)
        {
            return Err(Refusal::LimitReached);
        }
        let body = edit.encode();
        let stored = self.append_generated_record(
            key,
            RecordKind::EDIT,
            Send::hash_of(RecordKind::EDIT, &body),
            body,
            offset,
            out,
        );
        self.message_changes_mut(key.conversation, edit.seq).edits.push(stored.seq);
        Ok(())
    }

    /// Adds a reaction of a plain import, unless the user has it already. Returns the body of its record.
    pub(in crate::state) fn import_reaction(
        &mut self,
        key: &MessageKey,
        seq: SeqId,
        text: &str,
    ) -> Result<ReactedBody, Refusal> {
        let MessageKey { conversation, sender: user, .. } = *key;
        let row = self.conversation(conversation).ok_or(Refusal::NoSuchConversation)?;
        if !(SeqId(1)..=row.last_seq).contains(&seq) || self.is_removed(conversation, row, seq) {
            return Err(Refusal::NoSuchRecord);
        }
        let known = self.edit_and_reaction_state(conversation, seq);
        let slot = |changed: &Changed| set_bit_indexes(changed.slots_of(text)).next().or(changed.free_reaction_index());
        let slot = known.map_or(Some(0), slot).ok_or(Refusal::LimitReached)?;
        let reactors = self.tables.reactors.get(&user_reactions_row_key(conversation, seq, user));
        let reactor = reactors.and_then(|row| row.get(user)).copied().unwrap_or(Reactor { user, ..Reactor::default() });
        self.upsert_user_reactions(conversation, seq, Reactor { reactions: reactor.reactions | 1 << slot, ..reactor });
        let changed = self.message_changes_mut(conversation, seq);
        if !reactor.has(slot) {
            changed.count(slot, text, true);
        }
        let text = changed.reactions.get(slot).map_or(text, |reaction| &reaction.text).to_owned();
        Ok(ReactedBody {
            seq,
            change: Some(Reacted { text, is_added: true }),
            counts: changed.counts().cloned().collect(),
        })
    }

    /// Imports messages' edit and reaction state.
    pub(in crate::state) fn import_edits_and_reactions(
        &mut self,
        conversation: ConversationId,
        messages: Vec<Changed>,
        reactors: &[(SeqId, Reactor)],
    ) -> Result<(), Refusal> {
        if !messages.iter().all(Changed::is_sound) {
            return Err(Refusal::ImportMisfit);
        }
        for changed in messages {
            let place = self.message_changes_mut(conversation, changed.seq);
            *place = changed;
        }
        reactors.iter().for_each(|(seq, reactor)| self.upsert_user_reactions(conversation, *seq, *reactor));
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES;
        Ok(())
    }

    /// Updates a recalled message's edits and reactions. Its edits are removed, including their copies on disk, and its
    /// reactions are cleared.
    pub(in crate::state) fn clear_recalled_edits_and_reactions(
        &mut self,
        conversation: ConversationId,
        seq: SeqId,
        index: LogIndex,
    ) {
        self.clear_reactors(conversation, seq);
        if self.edit_and_reaction_state(conversation, seq).is_some() {
            let changed = self.message_changes_mut(conversation, seq);
            (changed.recalled_at, changed.is_untold) = (index, false);
            changed.reactions.clear();
        }
    }

    /// Deletes the edit and reaction state of a message that is gone. Returns the key of the row that it has written.
    pub(in crate::state) fn forget_changes(&mut self, conversation: ConversationId, seq: SeqId) -> Option<Key> {
        self.clear_reactors(conversation, seq);
        let row = self.tables.changes.get_mut(&(conversation, ChangesRow::page_of(seq)))?;
        row.messages.retain(|changed| changed.seq != seq);
        Some(Key::changes(conversation, seq))
    }

    fn clear_reactors(&mut self, conversation: ConversationId, seq: SeqId) {
        for part in 0..ReactorsRow::PARTS {
            let key = (conversation, seq, part);
            if self.tables.reactors.get(&key).is_some_and(|row| !row.reactors.is_empty()) {
                self.tables.reactors.insert(key, ReactorsRow::default());
            }
        }
    }
}

impl ConversationRow {
    /// Extends the range of seq_ids that contains all of the conversation's edited or reacted-to messages, so that it
    /// includes `seq`. For messages outside this range, readers need not look up edits and reactions.
    fn extend_edited_or_reacted_range(&mut self, seq: SeqId) {
        let known = self.upkeep.as_ref().and_then(|upkeep| upkeep.changed);
        let (first, last) = known.unwrap_or((seq, seq));
        let changed = Some((first.min(seq), last.max(seq)));
        if changed != known {
            self.optional_state_mut().changed = changed;
        }
    }
}

impl Upkeep {
    /// Whether a message may have edits or reactions. If not, the caller can skip reading the state row that would hold
    /// them.
    pub fn may_have_changed(&self, seq: SeqId) -> bool {
        self.changed.is_some_and(|(first, last)| (first..=last).contains(&seq))
    }
}

/// The indexes of the set bits in `slots`, ascending.
fn set_bit_indexes(slots: u32) -> impl Iterator<Item = usize> {
    (0..Changed::REACTIONS_MAX).filter(move |place| slots & 1 << place != 0)
}

fn is_large_group(row: &ConversationRow) -> bool {
    row.group.as_ref().is_some_and(|group| group.member_count > UNBATCHED_REACTIONS_GROUP_SIZE_MAX)
}
