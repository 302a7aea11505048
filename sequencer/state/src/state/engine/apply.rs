//! Applies a log entry to the shard's state: dispatches its commands and collects their outcomes.
//!
//! Invariants:
//!
//! - If an entry cannot be decoded, then at format level 1 only the applied index advances. At higher format levels
//!   nothing changes at all.
//! - Every command of an entry that decodes gets exactly one outcome.
//! - Three steps follow an entry's commands. First, if the entry had a `Seal` command, the rows changed since the
//!   previous `Seal` become a read-only (frozen) layer. Second, the deduplication window advances. Third, part of an
//!   older frozen layer is merged into the base layer.

use bytes::Bytes;
use logstore::RecordHead;
use logstore::id::{
    BodyHash, Bucket, ClientMsgId, ConnectionId, ConversationId, HistoryId, LogIndex, SegmentOrdinal, ShardId, UserId,
};
use logstore::{BodyPlace, RecordKind};

use super::keys::{keys_of_mentions, keys_of_send, keys_of_thread, keys_of_watcher};
use super::prefetch_sends::SendPrefetcher;
use crate::command::batch::{self, CommandView};
use crate::row::{ConversationRow, Floor, Key, MergedSpan, OwnRow};
use crate::state::{ShardState, changed_by, keys};
use crate::{Applied, Command, CommittedRecord, Level, Malformed, Outcome, Redacted, Refusal, Stored};

/// A record that has passed validation and is ready to be appended to its conversation.
pub(in crate::state) struct ValidatedRecord {
    pub conversation: ConversationId,
    pub kind: RecordKind,
    pub sender: UserId,
    pub client_msg_id: ClientMsgId,
    pub body_hash: BodyHash,
    pub body: BodyPlace,
    pub origin: ConnectionId,
    pub command_offset: u32,
    pub made_body: Option<Bytes>,
}

impl ShardState {
    /// Applies one log entry of commands. This is the only way that the shard's state changes.
    ///
    /// # Panics
    ///
    /// Panics in the cases where [`ShardState::try_apply`] returns an error.
    pub fn apply(&mut self, index: LogIndex, payload: &Bytes) -> Applied {
        self.try_apply(index, payload).unwrap_or_else(|malformed| panic!("{}", malformed.at(self.own.shard, index)))
    }

    /// Applies one entry of commands. Returns an error if the entry does not decode and the shard is above format
    /// level 1. In that case nothing has changed and the replica must stop: a newer release may have applied the entry,
    /// and skipping it would assign different seq_ids.
    pub fn try_apply(&mut self, index: LogIndex, payload: &Bytes) -> Result<Applied, Malformed> {
        let checked = match batch::check(payload) {
            Err(malformed) if self.own.level > Level::FIRST => return Err(malformed),
            checked => checked,
        };
        self.skip(index);
        let mut out = Applied::new(self.own.shard, index, self.own.time);
        if self.own.level >= Level::TWELFTH && !self.own.is_retired() {
            out.term = self.own.terms.record(index, payload);
        }
        debug_assert!(self.has_rows_in_memory(payload), "entry {index} needs a state row that was not prefetched");
        match checked {
            Ok(batch) if self.own.is_retired() => {
                out.outcomes.resize(batch.count as usize, Outcome::Refused(Refusal::Retired));
            }
            Ok(batch) => self.apply_batch(batch, &mut out),
            Err(_) => out.outcomes.push(Outcome::Refused(Refusal::Malformed)),
        }
        out.placed = std::mem::take(&mut self.placed);
        Ok(out)
    }

    /// Advances past a Raft entry that carries no commands (a blank or membership entry).
    pub fn skip(&mut self, index: LogIndex) {
        assert!(
            index > self.applied,
            "entry {index} arrived after entry {}, but entries must be applied once and in order",
            self.applied
        );
        self.applied = index;
    }

    fn apply_batch(&mut self, batch: batch::ValidatedBatch<'_>, out: &mut Applied) {
        self.own.follow_clock(batch.time, batch.idle_ms.filter(|_| self.own.level >= Level::SEVENTH));
        if self.own.time < out.time {
            self.dedup.rewind(self.own.time);
        }
        out.time = self.own.time;
        out.outcomes.reserve_exact(batch.count as usize);
        out.records.reserve_exact(batch.send_count);
        let mut ahead = SendPrefetcher::new(batch.sends(), batch.send_count);
        let is_alone = batch.count == 1;
        for (offset, view) in batch {
            let outcome = match view {
                CommandView::Other(command) if !is_alone && command.needs_own_entry() => {
                    Outcome::Refused(Refusal::Malformed)
                }
                CommandView::Send(send) => self.send(&send, ahead.next(self), offset, out),
                CommandView::Other(command) => self.apply_command(command, offset, out),
            };
            out.outcomes.push(outcome);
        }
        self.report_new_members(out);
        if out.sealed.is_some() {
            self.seal();
        }
        self.dedup.advance(self.own.time);
        self.fold_step();
    }

    /// Whether all state rows and message ids that the log entry uses are in memory.
    #[doc(hidden)]
    pub fn has_rows_in_memory(&self, payload: &Bytes) -> bool {
        if self.is_whole() && !self.dedup.has_sealed_ids() {
            return true;
        }
        batch::check(payload).into_iter().flatten().all(|(_, command)| {
            let mut near = self.id_lookup(&command).is_none();
            if !self.is_whole() {
                self.keys_of_command(&command, &mut |key| near = near && self.is_near(&key));
            }
            near
        })
    }

    fn apply_command(&mut self, command: Command, offset: u32, out: &mut Applied) -> Outcome {
        if self.own.history.is_none() && !matches!(command, Command::Init { .. }) {
            return Outcome::Refused(Refusal::WrongShard);
        }
        if command.level() > self.own.level {
            return Outcome::Refused(Refusal::NeedsUpgrade);
        }
        let done = match command {
            Command::Send(_) => {
                unreachable!("Send commands are applied directly from the payload, not through this dispatcher")
            }
            Command::Init { history, incarnation, table_epoch, table } => {
                Ok(self.init(history, incarnation, table_epoch, table))
            }
            Command::BeginHistory { history, incarnation } => self.begin_history(history, incarnation),
            Command::Level(level) => {
                self.own.level = self.own.level.max(level);
                Ok(Outcome::Done)
            }
            Command::ClaimName { name, looks, seed, request } => self.claim_name(name, looks, seed, request, out),
            Command::OpenSession { user, session, refresh_hash, expires, password } => {
                self.open_session(user, session, refresh_hash, expires, password, out)
            }
            Command::RotateSession { user, session, presented, next, expires } => {
                self.rotate_session(user, session, presented, next, expires, out)
            }
            Command::OpenDirect { initiator, peer } => self.open_direct(initiator, peer, out),
            Command::GroupCreate { group, creator, request, name, members } => {
                self.create_group(group, creator, request, name, members, String::new(), offset, out)
            }
            Command::GroupCreateWithExtra { group, creator, request, name, members, extra } => {
                self.create_group(group, creator, request, name, members, extra, offset, out)
            }
            Command::GroupChange(change) => self.change_group_members(&change, offset, out),
            Command::GroupEdit(edit) => self.edit_group(&edit, offset, out),
            Command::RoomEdit(edit) => self.edit_room(&edit, offset, out),
            Command::GroupBan(ban) => self.change_bans(&ban, offset, out),
            Command::MoveCursors(moves) => Ok(self.move_cursors(&moves, out)),
            Command::Effects { from, incarnation, first, effects } => {
                self.apply_incoming_effects(from, incarnation, first, effects, out)
            }
            Command::AckEffects { to, incarnation, upto } => Ok(self.ack_effects(to, incarnation, upto, out)),
            Command::Seal => Ok(self.schedule_seal(out)),
            Command::Merge { first, last, level, drops } => {
                let heads_above = if drops.0 > 0 { self.dedup.begins_after() } else { LogIndex(0) };
                self.merge(MergedSpan { first, last, level, asked_at: out.index, drops, heads_above })
            }
            Command::Probe => Ok(Outcome::Done),
            Command::Tell { name, value } => self.facts.set(name, value).map(|()| Outcome::Done),
            Command::Trim { conversation, before, ordinal, time } => {
                self.trim(conversation, Floor { before, ordinal, time, trimmed_at: out.index })
            }
            Command::Recall(recall) => self.recall(&recall, offset, out),
            Command::Edit(edit) => self.edit_message(&edit, offset, out),
            Command::React(react) => self.react(&react, offset, out),
            Command::CountReactions(count) => self.count_reactions(&count, offset, out),
            Command::BeginStream(message) => self.begin_stream(message),
            Command::EndStream(message) => self.end_stream(message),
            Command::StartCall(start) => self.start_call(&start, offset, out),
            Command::ChangeCall(change) => self.change_call(&change, offset, out),
            Command::Device(step) => self.apply_device_command(*step, out),
            Command::ChangeKeys(change) => self.change_keys(&change, offset, out),
            Command::Erase { user } => {
                self.begin_user_erasure(user, out.index).inspect(|_| out.redacted.push(Redacted::User(user)))
            }
            Command::Erased { user, upto } => Ok(self.finish_user_erasure(user, upto)),
            Command::Redact(step) => {
                out.redacted.extend(step.shown_text());
                Ok(self.redact(*step, out.index))
            }
            Command::Retain { conversation, retention } => self.set_retention(conversation, retention),
            Command::Import(step) => self.import(*step, offset, out),
            Command::People(people) => self.apply_account_command(*people, out),
            Command::Personal(change) => self.change_member_settings(&change, out),
            Command::Confirm { group, user, seq } => self.confirm_announcement(group, user, seq),
            Command::Token(change) => self.change_push_token(*change, out),
            Command::Follow(change) => self.update_log_follower(change, out.index),
            Command::Media(step) => self.apply_media_command(*step),
            Command::Bot(step) => self.apply_bot_command(*step, out),
            Command::Map(step) => self.apply_map_command(*step),
            Command::CopyMetadata { after, upto, removed, changed } => {
                self.copy_metadata(after, upto, removed, changed)
            }
            Command::Backend(step) => self.apply_backend_command(*step, out),
            Command::Moderation(step) => self.apply_moderation_command(*step, out),
            Command::Split(step) => self.apply_split_command(step, out),
            Command::PlaceIndex(step) => self.apply_place_index_command(step, out),
        };
        done.unwrap_or_else(Outcome::Refused)
    }

    fn init(
        &mut self,
        history: HistoryId,
        incarnation: u64,
        table_epoch: u64,
        table: Vec<(Bucket, Bucket, ShardId)>,
    ) -> Outcome {
        if self.own.history.is_none() {
            self.own.history = Some(history);
            self.own.incarnation = incarnation;
            self.own.set_table(table_epoch, table);
        }
        Outcome::Done
    }

    /// Handles a `Seal` command by scheduling the seal for the end of the current entry. A `Seal` covers its whole
    /// entry, including later commands in it, so replay after a segment starts at an entry boundary.
    pub(in crate::state) fn schedule_seal(&self, out: &mut Applied) -> Outcome {
        out.sealed = Some(self.generation());
        Outcome::Done
    }

    /// Records a requested merge in the shard's target segment layout. A merge may cover only segments whose `Seal`
    /// command was in an earlier log entry, because only those exist on every replica.
    fn merge(&mut self, span: MergedSpan) -> Result<Outcome, Refusal> {
        let sealed = SegmentOrdinal(self.generation() - 1);
        self.own.layout.merge(span, sealed).map(|()| Outcome::Done)
    }

    fn seal(&mut self) {
        self.dedup.seal(self.own.time, self.applied);
        self.unsealed_bytes = 0;
        self.capture_state_at_seal();
        self.tables.freeze();
        self.outboxes.freeze();
        self.inboxes.freeze();
        self.index.freeze();
        self.frozen_layers += 1;
    }

    fn fold_step(&mut self) {
        let kept = self.frozen_layers_to_keep();
        if self.frozen_layers > kept {
            self.fold_tables(kept);
        }
        self.drop_member_index_if_evicted();
    }

    fn fold_tables(&mut self, kept: usize) {
        self.tables.fold_step(kept);
        self.outboxes.fold_step(kept);
        self.inboxes.fold_step(kept);
        self.index.fold_step(kept);
        let counts = [
            self.tables.frozen_count(),
            self.outboxes.frozen_count(),
            self.inboxes.frozen_count(),
            self.index.frozen_count(),
        ];
        self.frozen_layers = counts.into_iter().max().unwrap_or_default();
    }

    /// Discards the in-memory index of all memberships once any state row has been evicted from memory. From then on,
    /// membership lookups must also read rows from disk.
    fn drop_member_index_if_evicted(&mut self) {
        let Some(index) = self.take_index_base_if_evicted() else { return };
        self.to_drop.push(index);
    }

    /// Refuses a conversation whose bucket belongs to another shard.
    pub(in crate::state) fn check_shard_owns_conversation(&self, conversation: ConversationId) -> Result<(), Refusal> {
        if self.owns(conversation) { Ok(()) } else { Err(Refusal::WrongShard) }
    }
}

impl ShardState {
    /// Calls `touch` with every state key that an entry uses, possibly repeatedly, except [`Key::Shard`]. An entry that
    /// does not decode uses none.
    pub(in crate::state) fn keys_of_entry(&self, payload: &Bytes, touch: &mut impl FnMut(Key)) {
        batch::check(payload).into_iter().flatten().for_each(|(_, command)| self.keys_of_command(&command, touch));
    }

    /// The rows of a watcher are listed only once the group's row is in memory and shows that watchers may post. That
    /// suffices, because the keys are listed again just before the entry is applied, and a change to a room has an
    /// entry of its own.
    fn keys_of_command(&self, command: &CommandView<'_>, touch: &mut impl FnMut(Key)) {
        match command {
            CommandView::Send(send) => {
                let (conversation, sender) = (send.conversation(), send.sender());
                keys_of_send(conversation, sender, touch);
                if send.kind().has_extras() {
                    keys_of_thread(conversation, send.thread(), touch);
                    keys_of_mentions(conversation, send.kind(), send.content(), touch);
                }
                if self.may_have_watchers_posting(conversation) {
                    keys_of_watcher(conversation, sender, touch);
                }
            }
            CommandView::Other(command) => keys(command, &mut |key| {
                if key != Key::Shard {
                    touch(key);
                }
            }),
        }
    }
}

/// Appends a record to its conversation, assigning the next seq_id, the next server_msg_id and, if the record counts as
/// unread, the next ordinal (its position among such records).
#[inline(always)]
pub(in crate::state) fn append(
    own: &mut OwnRow,
    row: &mut ConversationRow,
    accept: ValidatedRecord,
    out: &mut Applied,
) -> Stored {
    row.last_seq = row.last_seq.next();
    row.last_ordinal.0 += u64::from(accept.kind.is_countable());
    row.last_index = out.index;
    row.last_time = own.time;
    // A reaction record expires together with the message that it refers to.
    let said = accept.made_body.as_deref().filter(|_| !row.lifetimes().is_empty());
    let lasts_as = said.and_then(|body| changed_by(accept.kind, body)).unwrap_or(row.last_seq);
    let expires = row.expires(accept.kind, lasts_as, own.time);
    let server_msg_id = own.next_server_msg_id();
    own.note_accepted(row.last_seq, server_msg_id, accept.body_hash, accept.kind.is_countable());
    let head = RecordHead {
        conversation: accept.conversation,
        seq: row.last_seq,
        ordinal: row.last_ordinal,
        kind: accept.kind,
        sender: accept.sender,
        server_msg_id,
        client_msg_id: accept.client_msg_id,
        body_hash: accept.body_hash,
        time: own.time,
        index: out.index,
        body: accept.body,
        expires,
    };
    out.records.push(CommittedRecord {
        head,
        origin: accept.origin,
        command_offset: accept.command_offset,
        made_body: accept.made_body,
    });
    Stored { seq: head.seq, server_msg_id, time: head.time, duplicate: false }
}

#[cfg(test)]
mod tests {
    use logstore::id::{ClientMsgId, TimeMs, UserId};

    use super::*;
    use crate::BatchBuilder;

    fn apply(state: &mut ShardState, command: &Command) {
        let mut builder = BatchBuilder::new();
        builder.add(command);
        let payload = builder.finish(TimeMs(1));
        state.apply(LogIndex(state.applied().0 + 1), &payload);
    }

    /// Each `Seal` command turns a state table's changed rows into a read-only (frozen) layer, which is later merged
    /// into the base layer. Returns the largest number of unmerged frozen layers in any table.
    fn layers(state: &ShardState) -> usize {
        state.tables.frozen_count().max(state.index.frozen_count())
    }

    #[test]
    fn frequent_seals_do_not_accumulate_frozen_layers() {
        let mut state = ShardState::new(ShardId(1));
        let table = vec![(Bucket(0), Bucket(u16::MAX), ShardId(1))];
        apply(&mut state, &Command::Init { history: HistoryId(1), incarnation: 1, table_epoch: 1, table });
        for n in 1..100 {
            let (creator, members) = (UserId(1), (1..=500).map(UserId).collect());
            let (group, request) = (ConversationId::group(n), ClientMsgId(1 << 80 | u128::from(n)));
            apply(&mut state, &Command::GroupCreate { group, creator, request, name: "many".into(), members });
            assert!(state.member(group, UserId(500)).is_some());
            (0..10).for_each(|_| apply(&mut state, &Command::Probe));
            apply(&mut state, &Command::Seal);
            assert!(layers(&state) <= 8, "{} layers to look through", layers(&state));
            assert!(layers(&state) <= state.frozen_layers, "no table is left out of the count");
        }
    }
}
