//! Applies a send. This is the hot path.
//!
//! Invariants: deduplication comes before authorization, so a retry from a sender who has since been removed still gets
//! the original message's seq_id. Only a message that passes every check is assigned a seq_id.

use std::cell::Cell;

use logstore::RecordKind;
use logstore::id::{ConversationId, ConversationName, TimeMs, UserId};

use crate::command::batch::SendView;
use crate::row::{ConversationRow, MemberRow, MessageKey};
use crate::state::ShardState;
use crate::state::engine::apply::{ValidatedRecord, append};
use crate::state::engine::prefetch_sends::SendKeys;
use crate::state::group::slow_mode::check_slow_mode;
use crate::{Applied, Level, Outcome, Refusal};

/// Bytes added to each record's body size when measuring how much of a shard's data is not yet in segment files.
pub(in crate::state) const UNSEALED_RECORD_OVERHEAD_BYTES: u64 = 72;

impl ShardState {
    pub(in crate::state) fn send(
        &mut self,
        send: &SendView<'_>,
        keys: &SendKeys,
        offset: u32,
        out: &mut Applied,
    ) -> Outcome {
        self.try_send(send, keys, offset, out).unwrap_or_else(Outcome::Refused)
    }

    fn try_send(
        &mut self,
        send: &SendView<'_>,
        keys: &SendKeys,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let key = message_key(send);
        self.check_shard_owns_conversation(key.conversation)?;
        let known = self.dedup.find_hashed(keys.id, &key);
        #[cfg(feature = "plants")]
        let known = known.filter(|_| !logstore::plants::is_planted(logstore::plants::Plant::SkipDedup));
        if let Some((stored, body_hash)) = known {
            self.check_not_hidden_by_import(key.conversation)?;
            return if body_hash == send.body_hash() {
                Ok(Outcome::Sent(stored))
            } else {
                Err(Refusal::IdempotencyConflict)
            };
        }
        // One comparison takes these kinds off the hot path: envelopes, those with extras, and those that are no message.
        if send.kind() >= RecordKind::ENCRYPTED {
            return self.accept_unusual_message(send, keys, offset, out);
        }
        self.accept_message(send, keys, offset, out)
    }

    #[inline(never)]
    fn accept_unusual_message(
        &mut self,
        send: &SendView<'_>,
        keys: &SendKeys,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        // Check the record kind only after deduplication. A message that was refused before it reached the log is
        // marked with a kind that is not a regular message kind. Such a message may still be a retry of one that is
        // already stored, and deduplication must detect that first.
        if !send.kind().is_countable() {
            return Err(Refusal::Malformed);
        }
        let is_plain = |row: &ConversationRow| row.encryption().is_none();
        let is_envelope = send.kind().plain() == RecordKind::ENCRYPTED && self.own.level >= Level::ELEVENTH;
        if is_envelope && self.conversation(send.conversation()).is_some_and(is_plain) {
            return Err(Refusal::NotEncrypted);
        }
        let root = send.thread();
        root.map_or(Ok(()), |root| self.check_thread(send.conversation(), root))?;
        let outcome = self.accept_message(send, keys, offset, out)?;
        if let Some((root, appended)) = root.zip(out.records.last()) {
            self.add_reply(root, &appended.head);
        }
        if let Outcome::Sent(stored) = &outcome {
            self.add_mentions(send.conversation(), stored.seq, send.kind(), send.content());
        }
        Ok(outcome)
    }

    /// Checks and appends a message that is not a retry.
    #[inline(always)]
    fn accept_message(
        &mut self,
        send: &SendView<'_>,
        keys: &SendKeys,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let key = message_key(send);
        let MessageKey { conversation, sender, .. } = key;
        self.dedup.admit(key.id, self.own.time, send.checked_upto())?;
        let is_system = self.acts_as_system(sender);
        let row = self
            .tables
            .conversations
            .get_mut_hashed(keys.conversation.hash, &conversation)
            .ok_or(Refusal::NoSuchConversation)?;
        if row.is_importing() {
            return Err(Refusal::Importing);
        }
        if row.upkeep.is_some()
            && !self.dedup.is_inside_window(key.id)
            && !self.dedup.is_id_newer_than(key.id, row.floor().time)
        {
            return Err(Refusal::Expired);
        }
        let member = || self.tables.members.get_hashed(keys.member?.hash, &(conversation, sender));
        // Few senders have a draft in a group, or are silent in a 1:1. One flag keeps both off the hot path.
        let changes_sender = Cell::new(false);
        let looked = || member().inspect(|member| changes_sender.set(member.has_draft()));
        let on_silent = || changes_sender.set(true);
        if is_system {
            authorise_system_message(row)?;
        } else if let Err(refusal) = authorise(conversation, sender, row, looked, on_silent, self.own.time) {
            return self.accept_unless_refused_to_watcher(refusal, send, keys, offset, out);
        }
        let is_paced = check_slow_mode(row, member, &self.own)?;
        if row.upkeep.is_some() {
            row.check_key((send.kind(), send.content()), self.own.history)?;
            row.clear_draft(sender);
        }
        let stored = append(&mut self.own, row, validated_record(send, offset), out);
        self.dedup.insert(keys.id, &key, &stored, send.body_hash());
        if is_paced {
            self.record_slow_mode_send(conversation, sender);
        }
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES + send.body_len() as u64;
        if changes_sender.get() {
            self.end_draft_or_silence(conversation, sender);
        }
        Ok(Outcome::Sent(stored))
    }

    #[cold]
    #[inline(never)]
    fn end_draft_or_silence(&mut self, conversation: ConversationId, sender: UserId) {
        if let Some(ConversationName::Direct(..)) = conversation.name() {
            return self.end_silence(conversation, sender);
        }
        let member = self.tables.members.get_mut(&(conversation, sender));
        member.expect("the sender's member row exists, because it was just read").clear_draft();
    }

    /// Appends a message that was refused as a member's, if its sender may post as a watcher.
    #[cold]
    #[inline(never)]
    fn accept_unless_refused_to_watcher(
        &mut self,
        refusal: Refusal,
        send: &SendView<'_>,
        keys: &SendKeys,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let key = message_key(send);
        if refusal != Refusal::NotMember {
            return Err(refusal);
        }
        self.admit_watcher_message(key.conversation, key.sender)?;
        let row = self.tables.conversations.get_mut(&key.conversation).ok_or(Refusal::NoSuchConversation)?;
        let stored = append(&mut self.own, row, validated_record(send, offset), out);
        self.dedup.insert(keys.id, &key, &stored, send.body_hash());
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES + send.body_len() as u64;
        Ok(Outcome::Sent(stored))
    }
}

#[inline(always)]
fn validated_record(send: &SendView<'_>, offset: u32) -> ValidatedRecord {
    ValidatedRecord {
        conversation: send.conversation(),
        kind: send.kind(),
        sender: send.sender(),
        client_msg_id: send.client_msg_id(),
        body_hash: send.body_hash(),
        body: send.body(),
        origin: send.origin(),
        command_offset: offset,
        made_body: None,
    }
}

/// A send's idempotency key.
pub(in crate::state) fn message_key(send: &SendView<'_>) -> MessageKey {
    MessageKey { conversation: send.conversation(), sender: send.sender(), id: send.client_msg_id() }
}

/// Checks that the sender may write to the conversation. For a 1:1, the permissions are in the conversation row. For a
/// group, they are in the member row and in the group's settings, if any.
pub(in crate::state) fn authorise_write<'a>(
    conversation: ConversationId,
    sender: UserId,
    row: &ConversationRow,
    member: impl FnOnce() -> Option<&'a MemberRow>,
    now: TimeMs,
) -> Result<(), Refusal> {
    authorise(conversation, sender, row, member, || {}, now)
}

/// Like `authorise_write`, and calls `on_silent` if it allows a user who has not written to their 1:1 yet.
fn authorise<'a>(
    conversation: ConversationId,
    sender: UserId,
    row: &ConversationRow,
    member: impl FnOnce() -> Option<&'a MemberRow>,
    on_silent: impl FnOnce(),
    now: TimeMs,
) -> Result<(), Refusal> {
    match (conversation.name(), &row.direct) {
        (Some(ConversationName::Direct(low, high)), Some(direct)) => {
            if !direct.is_open() {
                return Err(Refusal::NoSuchConversation);
            }
            let bits = match sender {
                _ if sender == low => direct.low,
                _ if sender == high => direct.high,
                _ => return Err(Refusal::NotMember),
            };
            if bits == 3 {
                return Ok(());
            }
            std::hint::cold_path();
            (bits & 3 == 3).then(on_silent).ok_or(Refusal::NotAllowed)
        }
        (Some(ConversationName::Group(_)), _) => {
            let member = member().filter(|row| row.is_active()).ok_or(Refusal::NotMember)?;
            row.settings.as_ref().map_or(Ok(()), |settings| settings.check_may_write(sender, member.role, now))
        }
        _ => Err(Refusal::NotAllowed),
    }
}

/// Checks that a conversation accepts system messages: it must be a group that has not been dissolved.
fn authorise_system_message(row: &ConversationRow) -> Result<(), Refusal> {
    match (&row.group, &row.settings) {
        (None, _) => Err(Refusal::NotMember),
        (_, Some(settings)) if settings.is_dissolved => Err(Refusal::Dissolved),
        _ => Ok(()),
    }
}
