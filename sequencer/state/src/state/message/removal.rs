//! Retention, recall and erasure: the commands that remove bodies or whole records.
//!
//! Invariants:
//!
//! - The seq_id of a removed record is never reused.
//! - If a command needs details of old records, the proposing node reads them from the log, where they never change,
//!   and puts them in the command. Applying the command therefore reads no file.
//! - Removal is triggered only by commands, never by a clock.
//! - A recall is an ordinary record, so the message's recipients learn of it in order.

use std::sync::Arc;

use logstore::RecordKind;
use logstore::id::{BodyHash, ClientMsgId, ConversationId, ConversationName, LogIndex, Ordinal, SeqId, UserId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::generated::duplicate_or_conflict;
use super::send::UNSEALED_RECORD_OVERHEAD_BYTES;
use crate::row::{
    ConversationRow, Erasure, Floor, MessageKey, PagedSeqs, RecallBody, Recalled, Role, SeqPage, Upkeep,
    is_valid_user_id,
};
use crate::state::ShardState;
use crate::{Applied, Level, Outcome, Recall, Refusal, Retention, Send};

impl ShardState {
    pub(crate) fn trim(&mut self, conversation: ConversationId, floor: Floor) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(conversation)?;
        self.check_not_hidden_by_import(conversation)?;
        let (now, row) =
            (self.own.time, self.tables.conversations.get(&conversation).ok_or(Refusal::NoSuchConversation)?);
        let is_there = floor.before.0 <= row.last_seq.0 + 1 && floor.ordinal <= row.last_ordinal;
        if !is_there || floor.ordinal.0 >= floor.before.0.max(1) {
            return Err(Refusal::NoSuchRecord);
        }
        let before = row.floor();
        if floor.before <= before.before.max(SeqId(1)) {
            return Ok(Outcome::Done);
        }
        let row = self
            .tables
            .conversations
            .get_mut(&conversation)
            .expect("the conversation row exists, because it was just read");
        row.optional_state_mut().trim(Floor { time: floor.time.min(now), ..floor });
        row.unpin_removed_messages(|seq| seq < floor.before);
        self.force_next_segment_write();
        self.own.trimmed.add_to_trimmed_message_counts(now, floor.ordinal.0.saturating_sub(before.ordinal.0));
        Ok(Outcome::Done)
    }

    pub(crate) fn recall(&mut self, recall: &Recall, offset: u32, out: &mut Applied) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(recall.conversation)?;
        self.check_not_hidden_by_import(recall.conversation)?;
        let key = MessageKey { conversation: recall.conversation, sender: recall.actor, id: recall.request };
        let asked = hash_of_recall(recall);
        if let Some((stored, body_hash)) = self.dedup.find(&key) {
            return duplicate_or_conflict(stored, body_hash, asked);
        }
        self.dedup.admit(key.id, self.own.time, recall.checked_upto)?;
        let row = self.conversation(recall.conversation).ok_or(Refusal::NoSuchConversation)?;
        self.check_id_is_newer_than_trimmed(row, key.id)?;
        let role = self.authorise_recall(recall)?;
        check_message_exists(recall, row)?;
        if self.is_removed(recall.conversation, row, recall.seq) {
            return Ok(Outcome::Done);
        }
        let member = (role == Some(Role::Member)).then_some(recall.actor);
        let is_full = || row.upkeep.as_ref().is_some_and(|upkeep| !upkeep.recall_list_has_room(member));
        if !self.may_page(recall.seq) && is_full() {
            return Err(Refusal::LimitReached);
        }
        Ok(self.append_recall(&key, recall, asked, offset, out))
    }

    /// Appends a recall of a plain import.
    pub(in crate::state) fn import_recall(
        &mut self,
        key: &MessageKey,
        seq: SeqId,
        ordinal: Ordinal,
        offset: u32,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        let MessageKey { conversation, sender, id: request } = *key;
        let recall =
            Recall { conversation, actor: sender, request, checked_upto: 0, seq, ordinal, sender, by_operator: true };
        let row = self.conversation(conversation).ok_or(Refusal::NoSuchConversation)?;
        check_message_exists(&recall, row)?;
        if self.is_removed(conversation, row, seq) {
            return Err(Refusal::NoSuchRecord);
        }
        let body = RecallBody { seq, ordinal, sender, by_operator: true }.encode();
        self.append_recall(key, &recall, Send::hash_of(RecordKind::RECALL, &body), offset, out);
        Ok(())
    }

    fn append_recall(
        &mut self,
        key: &MessageKey,
        recall: &Recall,
        asked: BodyHash,
        offset: u32,
        out: &mut Applied,
    ) -> Outcome {
        let Recall { seq, ordinal, sender, by_operator, .. } = *recall;
        let body = RecallBody { seq, ordinal, sender, by_operator }.encode();
        let stored = self.append_generated_record(key, RecordKind::RECALL, asked, body, offset, out);
        self.mark_recalled(recall.conversation, Recalled { seq, ordinal, sender, recalled_at: out.index });
        self.clear_recalled_edits_and_reactions(recall.conversation, seq, out.index);
        self.end_recalled_call(recall.conversation, seq);
        Outcome::Sent(stored)
    }

    /// Unpins a recalled message, and lists it in the conversation's row or, if that lists enough, in a page.
    fn mark_recalled(&mut self, conversation: ConversationId, recalled: Recalled) {
        let (seq, may_page) = (recalled.seq, self.may_page(recalled.seq));
        let row = self
            .tables
            .conversations
            .get_mut(&conversation)
            .expect("the conversation exists, because a record was just appended to it");
        row.unpin_removed_messages(|pinned| pinned == seq);
        let upkeep = row.optional_state_mut();
        if !may_page || upkeep.recalled.len() < Upkeep::RECALLED_BEFORE_PAGING {
            return upkeep.recall(recalled);
        }
        let set = PagedSeqs::including(upkeep.paged_recalls, seq, recalled.recalled_at);
        upkeep.paged_recalls = Some(set);
        self.add_to_page(conversation, SeqPage::RECALLS, set, seq);
    }

    /// Checks that the actor may recall the message. A sender may recall their own message while a member or a watcher, and a
    /// group's owner and admins may recall any message. An operator acts on behalf of the sender, and from format
    /// level 8 may also recall a signal. Returns the actor's role, or `None` for an operator.
    fn authorise_recall(&self, recall: &Recall) -> Result<Option<Role>, Refusal> {
        let may_have_sent = match recall.conversation.name() {
            Some(ConversationName::Direct(low, high)) => recall.sender == low || recall.sender == high,
            Some(ConversationName::Group(_)) => is_valid_user_id(recall.sender) || self.acts_as_system(recall.sender),
            Some(ConversationName::System(_)) => recall.by_operator && self.own.level >= Level::EIGHTH,
            None => false,
        };
        let actor = self.member(recall.conversation, recall.actor).filter(|row| row.is_active());
        let is_own = recall.actor == recall.sender;
        match actor.map(|row| row.role) {
            _ if !may_have_sent => Err(Refusal::NotAllowed),
            _ if recall.by_operator => is_own.then_some(None).ok_or(Refusal::NotAllowed),
            None if is_own && self.watcher_sees(recall.conversation, recall.actor, recall.seq) => {
                Ok(Some(Role::Member))
            }
            None => Err(Refusal::NotMember),
            Some(Role::Member) if !is_own => Err(Refusal::NotAllowed),
            role => Ok(role),
        }
    }

    pub(crate) fn begin_user_erasure(&mut self, user: UserId, index: LogIndex) -> Result<Outcome, Refusal> {
        if !is_valid_user_id(user) {
            return Err(Refusal::NoSuchUser);
        }
        self.force_next_segment_write();
        let asked = self.own.time;
        self.own.erasures.begin(Erasure { user, upto: index, asked }).map(|()| Outcome::Done)
    }

    /// Ensures that the change being applied is written to a segment file. It does so by raising the count of bytes
    /// waiting to be written, so that a segment is written even if few entries are waiting.
    pub(in crate::state) fn force_next_segment_write(&mut self) {
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES;
    }

    pub(in crate::state) fn finish_user_erasure(&mut self, user: UserId, upto: LogIndex) -> Outcome {
        self.own.erasures.end(user, upto);
        Outcome::Done
    }

    pub(crate) fn set_retention(
        &mut self,
        conversation: ConversationId,
        retention: Option<Retention>,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(conversation)?;
        self.check_not_hidden_by_import(conversation)?;
        let row = self.tables.conversations.get_mut(&conversation).ok_or(Refusal::NoSuchConversation)?;
        row.optional_state_mut().retention = retention;
        row.upkeep = row.upkeep.take().filter(|upkeep| !upkeep.is_empty());
        Ok(Outcome::Done)
    }

    /// Refuses a message id that is old enough to belong to a trimmed (removed) record, because a retry of that message
    /// could not be detected. Ids in the deduplication window always pass, because they are remembered even if their
    /// records were trimmed.
    pub(in crate::state) fn check_id_is_newer_than_trimmed(
        &self,
        row: &ConversationRow,
        id: ClientMsgId,
    ) -> Result<(), Refusal> {
        let is_known = row.upkeep.is_none() || self.dedup.is_inside_window(id);
        if is_known || self.dedup.is_id_newer_than(id, row.floor().time) { Ok(()) } else { Err(Refusal::Expired) }
    }
}

impl ConversationRow {
    /// The conversation's trim point, below which records have been removed.
    pub fn floor(&self) -> Floor {
        self.upkeep.as_ref().map_or(Floor::default(), |upkeep| upkeep.floor)
    }

    /// Returns a mutable reference to the conversation's optional state. The state is created if absent, and copied if
    /// a reader shares it.
    pub(crate) fn optional_state_mut(&mut self) -> &mut Upkeep {
        Arc::make_mut(self.upkeep.get_or_insert_default())
    }
}

/// Fails if the message to recall never existed.
fn check_message_exists(recall: &Recall, row: &ConversationRow) -> Result<(), Refusal> {
    let (seq, ordinal) = (recall.seq, recall.ordinal);
    let is_there = seq.0 > 0 && seq <= row.last_seq && ordinal.0 > 0 && ordinal <= row.last_ordinal;
    if !is_there || ordinal.0 > seq.0 {
        return Err(Refusal::NoSuchRecord);
    }
    Ok(())
}

/// The hash of a recall request, which distinguishes a retry from a different request with the same id.
pub(in crate::state) fn hash_of_recall(recall: &Recall) -> BodyHash {
    BodyHash(xxh3_64_with_seed(&recall.seq.0.to_le_bytes(), u64::from(RecordKind::RECALL.0)))
}
