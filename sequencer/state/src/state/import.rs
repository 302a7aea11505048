//! Applies imports of accounts and conversations, preserving their original ids, seq_ids and times.
//!
//! Invariants: every import command is idempotent. Records keep their original order. The cluster never issues an id
//! that an imported record already has. A conversation stays hidden until its import ends, and only the import changes
//! it until then.

use std::sync::Arc;

use logstore::id::{
    ConnectionId, ConversationId, ConversationName, LogIndex, Ordinal, SeqId, ServerMsgId, TimeMs, UserId,
};
use logstore::{BodyPlace, RecordHead, RecordKind};

use super::message::send::UNSEALED_RECORD_OVERHEAD_BYTES;
use super::{MEMBERS_MAX, SKEW_MS, ShardState, direct_conversation_users};
use crate::command::batch::IMPORTED_RECORD_HEADER_LEN;
use crate::row::{
    Ban, Contact, ConversationRow, DirectRow, Floor, Importing, MemberRow, MessageKey, NameRow, RelationRow, Upkeep,
    UserRow, is_valid_user_id,
};
use crate::{Applied, CommittedRecord, Import, ImportId, ImportedRecord, Outcome, Refusal, Stored};

/// The latest record and the member count that a conversation should have after its import. The import's last command
/// states them.
struct ExpectedStateAfterImport {
    last: (SeqId, Ordinal, TimeMs),
    members: u32,
}

impl ConversationRow {
    /// The progress of this conversation's import. `None` if it was not imported.
    pub fn import(&self) -> Option<Importing> {
        self.upkeep.as_ref()?.import
    }

    /// Whether this conversation is being imported.
    pub fn is_importing(&self) -> bool {
        self.import().is_some_and(|import| !import.is_over)
    }

    /// Whether this conversation is hidden from users. It is hidden while it is being imported, and after an aborted
    /// import if it has no 1:1 or group data.
    pub fn is_hidden(&self) -> bool {
        self.is_importing() || (self.direct.is_none() && self.group.is_none())
    }

    /// The write permissions of a 1:1 conversation that is still being imported, as reported by the shards that store
    /// its two users' accounts. `None` if the conversation is not being imported.
    pub(super) fn permissions_during_import_mut(&mut self) -> Option<&mut Option<DirectRow>> {
        let is_importing = self.is_importing();
        let upkeep = self.upkeep.as_mut().filter(|_| is_importing)?;
        Arc::make_mut(upkeep).import.as_mut().map(|import| &mut import.before)
    }
}

impl ShardState {
    pub(crate) fn import(&mut self, step: Import, offset: u32, out: &mut Applied) -> Result<Outcome, Refusal> {
        if let Some(place) = step.place() {
            self.check_shard_owns_conversation(place)?;
        }
        match step {
            Import::Ids { last_record, last_user } => {
                self.check_not_in_future(TimeMs(ServerMsgId::EPOCH_MS + (last_record.0 >> 22)))?;
                self.check_not_in_future(TimeMs(ServerMsgId::EPOCH_MS + (last_user.0 >> 21)))?;
                self.own.reserve_ids_upto(last_record, last_user);
            }
            Import::Account { user, row } => self.import_account(user, row)?,
            // The import is being repeated, and the account was deleted in between.
            Import::ExternalId { user, .. } if self.user(user).is_some_and(|row| !row.is_there()) => {}
            Import::ExternalId { user, id } => self.set_external_id(user, id, false, out)?,
            Import::Name { name, row } => self.import_name(name, row)?,
            Import::Relation { user, peer, row } => self.import_relation(user, peer, row, out)?,
            Import::Contact { user, peer, contact } => self.import_contact(user, peer, contact, out)?,
            Import::Plain(step) => self.apply_plain_step(step, offset, out)?,
            Import::Begin { conversation, import, row } => self.begin_import(conversation, import, row, out.index)?,
            Import::Members { conversation, import, members } => {
                self.import_members(conversation, import, members, out.index)?;
            }
            Import::Changes { conversation, import, messages, reactors } => {
                if self.is_import_in_progress(conversation, import)? {
                    self.import_edits_and_reactions(conversation, messages, &reactors)?;
                }
            }
            Import::Ban { conversation, import, user, ban } => self.import_ban(conversation, import, user, ban)?,
            Import::Paged { conversation, import, user, seqs } => {
                if self.is_import_in_progress(conversation, import)? {
                    self.import_paged_seqs(conversation, user, &seqs)?;
                }
            }
            Import::Record(record) => self.import_record(record, offset, out)?,
            Import::End { conversation, import, last_seq, last_ordinal, last_time, members } => {
                let end = ExpectedStateAfterImport { last: (last_seq, last_ordinal, last_time), members };
                self.end_import(conversation, import, &end, out)?;
            }
            Import::GiveUp { conversation, import } => self.abort_import(conversation, import, out)?,
            Import::Report(report) => self.import_report(*report)?,
        }
        Ok(Outcome::Done)
    }

    /// Refuses an imported timestamp that is further in the future than the allowed clock skew. If it were accepted,
    /// retries could not be distinguished from new messages. Ids assigned later would also be ahead of the clock until
    /// the clock caught up.
    fn check_not_in_future(&self, time: TimeMs) -> Result<(), Refusal> {
        if time.0 <= self.own.time.0.saturating_add(SKEW_MS) { Ok(()) } else { Err(Refusal::ClockSkew) }
    }

    /// Refuses a change to a conversation that is hidden by an unfinished or aborted import.
    pub(super) fn check_not_hidden_by_import(&self, conversation: ConversationId) -> Result<(), Refusal> {
        match self.tables.conversations.get(&conversation) {
            Some(row) if row.is_importing() => Err(Refusal::Importing),
            Some(row) if row.is_hidden() => Err(Refusal::NoSuchConversation),
            _ => Ok(()),
        }
    }

    fn import_account(&mut self, user: UserId, row: UserRow) -> Result<(), Refusal> {
        if !is_valid_user_id(user) {
            return Err(Refusal::NoSuchUser);
        }
        match self.user(user) {
            Some(known) if known.name == row.name => {}
            Some(_) => return Err(Refusal::NameTaken),
            None => {
                // Sessions stay behind, but minted tokens that were signed out must not become valid again.
                let sign_outs = if row.access.is_some() { row.sign_outs } else { 0 };
                let mut row = UserRow { sessions: Vec::new(), sign_outs, ..row };
                if row.access.is_some() {
                    row.access_mut().uses.clear();
                }
                self.tables.users.insert(user, row);
            }
        }
        Ok(())
    }

    fn import_name(&mut self, name: String, row: NameRow) -> Result<(), Refusal> {
        if !is_valid_user_id(row.user) {
            return Err(Refusal::NoSuchUser);
        }
        match self.tables.names.get(name.as_str()) {
            Some(known) if known.user != row.user && !known.is_expired(self.own.time) => Err(Refusal::NameTaken),
            Some(known) if known.user == row.user && known.confirmed => Ok(()),
            _ => {
                self.tables.names.insert(name, NameRow { confirmed: true, ..row });
                Ok(())
            }
        }
    }

    fn import_relation(
        &mut self,
        user: UserId,
        peer: UserId,
        row: RelationRow,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        if !is_valid_user_id(peer) || self.user(user).is_none() {
            return Err(Refusal::NoSuchUser);
        }
        // The conversation arrived with the permissions that it had elsewhere, but this account decides them here.
        let resends = self.own.level >= crate::Level::TENTH;
        if resends {
            self.check_room(self.target(ConversationId::direct(user, peer))?)?;
        }
        if self.relation(user, peer).is_none() {
            self.tables.relations.insert((user, peer), row);
        }
        if resends {
            self.resend_direct_write_permissions(user, peer, out);
        }
        Ok(())
    }

    fn import_contact(
        &mut self,
        user: UserId,
        peer: UserId,
        contact: Contact,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        let changed_at = out.index;
        let merged = match self.account(user)?.person().contacts.get(&peer) {
            None => Contact { changed_at, ..contact },
            // The user has only blocked or annotated the peer here. The peer gets the friendship, so the user must too.
            Some(known) if known.since == TimeMs(0) && contact.since > TimeMs(0) => {
                let Contact { friendship, since, greeting, .. } = contact;
                Contact { friendship, since, greeting, changed_at, ..known.clone() }
            }
            Some(_) => return Ok(()),
        };
        self.import_into_contact(user, peer, out, |contact| *contact = merged)?;
        self.force_next_segment_write();
        Ok(())
    }

    fn begin_import(
        &mut self,
        conversation: ConversationId,
        import: ImportId,
        row: ConversationRow,
        index: LogIndex,
    ) -> Result<(), Refusal> {
        check_importable(conversation, &row)?;
        let before = match self.conversation(conversation) {
            Some(known) => match known.import() {
                Some(importing) if importing.import == import => return Ok(()),
                _ if known.is_importing() => return Err(Refusal::Importing),
                _ if known.last_seq > SeqId(0) || known.group.is_some() => return Err(Refusal::NotEmpty),
                _ => known.direct,
            },
            None => {
                self.figures.conversations += 1;
                None
            }
        };
        let mut row = initial_import_row(row, Importing { import, at: index, is_over: false, before });
        if let Some(known) = self.conversation(conversation) {
            row.stop_message_expiry_inherited_from(known);
        }
        self.tables.conversations.insert(conversation, row);
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES;
        Ok(())
    }

    /// Whether this import is still in progress, in which case its commands still change the conversation.
    pub(super) fn is_import_in_progress(
        &self,
        conversation: ConversationId,
        import: ImportId,
    ) -> Result<bool, Refusal> {
        let row = self.conversation(conversation).ok_or(Refusal::NoSuchConversation)?;
        let known = row.import().filter(|known| known.import == import).ok_or(Refusal::ImportMisfit)?;
        Ok(!known.is_over)
    }

    fn import_members(
        &mut self,
        conversation: ConversationId,
        import: ImportId,
        members: Vec<(UserId, MemberRow)>,
        index: LogIndex,
    ) -> Result<(), Refusal> {
        if !self.is_import_in_progress(conversation, import)? {
            return Ok(());
        }
        check_members(conversation, &members)?;
        let count = self.member_count_after_import(conversation, &members)?;
        let began = self.conversation(conversation).and_then(ConversationRow::import).map_or(index, |known| known.at);
        for (user, mut row) in members {
            if row.is_blank() && self.member(conversation, user).is_none() {
                continue;
            }
            if let Some(mut set) = row.paged_hidden() {
                set.since = began;
                row.update_settings(|personal| personal.paged_hidden = Some(set));
            }
            self.put_member(conversation, user, MemberRow { changed_at: index, ..row });
        }
        let row = self
            .tables
            .conversations
            .get_mut(&conversation)
            .expect("the conversation row exists, because its import is in progress");
        if let Some(group) = &mut row.group {
            group.member_count = count;
        }
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES;
        Ok(())
    }

    fn import_ban(
        &mut self,
        group: ConversationId,
        import: ImportId,
        user: UserId,
        ban: Option<Ban>,
    ) -> Result<(), Refusal> {
        if !self.is_import_in_progress(group, import)? {
            return Ok(());
        }
        let is_group = matches!(group.name(), Some(ConversationName::Group(_)));
        match ban {
            _ if !is_group || !is_valid_user_id(user) => return Err(Refusal::ImportMisfit),
            Some(ban) if ban.reason.len() > Ban::REASON_BYTES_MAX => return Err(Refusal::ImportMisfit),
            Some(ban) => self.put_ban(group, user, Some(ban)),
            None => self.clear_bans(group, &[user]),
        }
        Ok(())
    }

    /// Returns the member count that a group will have once these imported member rows are stored.
    fn member_count_after_import(
        &self,
        conversation: ConversationId,
        members: &[(UserId, MemberRow)],
    ) -> Result<u32, Refusal> {
        let group = self.conversation(conversation).and_then(|row| row.group.as_ref());
        let before = group.map_or(0, |group| group.member_count) as usize;
        let now = members.iter().filter(|(_, row)| row.is_active()).count();
        let known = |user: UserId| self.member(conversation, user).is_some_and(MemberRow::is_active);
        let replaced = members.iter().filter(|(user, _)| known(*user)).count();
        let count = (before + now).saturating_sub(replaced);
        u32::try_from(count).ok().filter(|_| count <= MEMBERS_MAX).ok_or(Refusal::LimitReached)
    }

    pub(super) fn put_member(&mut self, conversation: ConversationId, user: UserId, row: MemberRow) {
        let key = (conversation, user);
        if self.tables.members.get(&key).is_none() {
            self.index_member(conversation, user);
        }
        self.tables.members.insert(key, row);
    }

    fn import_record(&mut self, record: ImportedRecord, offset: u32, out: &mut Applied) -> Result<(), Refusal> {
        let goes_on = self.is_import_in_progress(record.conversation, record.import)?;
        let row = self.conversation(record.conversation).ok_or(Refusal::NoSuchConversation)?;
        if !goes_on || record.seq <= row.last_seq {
            return Ok(());
        }
        if !is_next_record(row, &record, self.own.level) || self.own.could_still_issue_id(record.server_msg_id) {
            return Err(Refusal::ImportMisfit);
        }
        self.check_not_in_future(record.time)?;
        // Skip the timestamp check for a group's first record. Its id is that of the request that created the group,
        // not a message id.
        let is_creation = record.seq == SeqId(1) && record.kind == RecordKind::MEMBERSHIP;
        let is_from_plain_import = record.client_msg_id.is_imported() && self.own.level >= crate::Level::TENTH;
        if !is_creation && !is_from_plain_import {
            self.check_not_in_future(record.client_msg_id.timestamp())?;
        }
        let key = MessageKey { conversation: record.conversation, sender: record.sender, id: record.client_msg_id };
        if !key.is_possible(self.own.level) {
            return Err(Refusal::NotMember);
        }
        if self.dedup.find(&key).is_some() {
            return Err(Refusal::IdempotencyConflict);
        }
        self.put_record(&key, record, offset, out);
        Ok(())
    }

    fn put_record(&mut self, key: &MessageKey, record: ImportedRecord, offset: u32, out: &mut Applied) {
        let ImportedRecord { conversation, seq, ordinal, kind, server_msg_id, body_hash, time, .. } = record;
        let row = self
            .tables
            .conversations
            .get_mut(&conversation)
            .expect("the caller has checked that the conversation exists");
        (row.last_seq, row.last_ordinal, row.last_time, row.last_index) = (seq, ordinal, time, out.index);
        let expires = row.expires(kind, seq, time);
        // The export has said which messages can be roots. Before format level 11, the field had no meaning.
        let root = record.thread().filter(|root| row.upkeep.as_ref().is_some_and(|kept| kept.may_have_replies(*root)));
        self.own.note_accepted(seq, server_msg_id, body_hash, kind.is_countable());
        let stored = Stored { seq, server_msg_id, time, duplicate: false };
        self.dedup.remember(kind, key, &stored, body_hash);
        let len = record.body.as_ref().map_or(0, |body| body.len());
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES + len as u64;
        let in_entry = BodyPlace::InEntry { offset: offset + IMPORTED_RECORD_HEADER_LEN as u32, len: len as u32 };
        let body = record.body.map_or(BodyPlace::Removed, |_| in_entry);
        let head = RecordHead {
            conversation,
            seq,
            ordinal,
            kind,
            sender: key.sender,
            server_msg_id,
            client_msg_id: key.id,
            body_hash,
            time,
            index: out.index,
            body,
            expires,
        };
        if let Some(root) = root {
            self.add_reply(root, &head);
        }
        out.imported.push(CommittedRecord { head, origin: ConnectionId(0), command_offset: offset, made_body: None });
    }

    fn end_import(
        &mut self,
        conversation: ConversationId,
        import: ImportId,
        end: &ExpectedStateAfterImport,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        if !self.is_import_in_progress(conversation, import)? {
            return Ok(());
        }
        let row = self
            .tables
            .conversations
            .get_mut(&conversation)
            .expect("the conversation row exists, because its import is in progress");
        let members = row.group.as_ref().map_or(0, |group| group.member_count);
        // The conversation's last timestamp normally comes from its newest record. An empty conversation has no record,
        // so use the timestamp in the import command.
        let last_time = if row.last_seq == SeqId(0) { end.last.2 } else { row.last_time };
        if (row.last_seq, row.last_ordinal, last_time) != end.last || members != end.members {
            return Err(Refusal::ImportMisfit);
        }
        (row.last_time, row.last_index) = (last_time, out.index);
        let upkeep = row.optional_state_mut();
        upkeep.import = Some(Importing { import, at: out.index, is_over: true, before: None });
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES;
        out.opened = true;
        Ok(())
    }

    /// Aborts an import. The imported records are trimmed, so compaction removes them from files. Their seq_ids and
    /// message ids are never reused.
    fn abort_import(
        &mut self,
        conversation: ConversationId,
        import: ImportId,
        out: &mut Applied,
    ) -> Result<(), Refusal> {
        let Some(row) = self.conversation(conversation) else { return Ok(()) };
        let importing = match row.import() {
            Some(importing) if importing.import != import && !importing.is_over => return Err(Refusal::Importing),
            Some(importing) if importing.import == import && importing.is_over => return Err(Refusal::NotEmpty),
            Some(importing) if importing.import == import => importing,
            _ => return Ok(()),
        };
        if row.group.as_ref().is_some_and(|group| group.member_count > 0) {
            return Err(Refusal::ImportMisfit);
        }
        let ordinal = row.last_ordinal;
        let row = row_after_aborted_import(row, &importing, self.own.time, out.index);
        let is_open = row.direct.is_some_and(|direct| direct.is_open());
        self.tables.conversations.insert(conversation, row);
        for user in direct_conversation_users(conversation).into_iter().flatten() {
            if self.member(conversation, user).is_some() {
                self.put_member(conversation, user, MemberRow { changed_at: out.index, ..MemberRow::blank() });
            }
        }
        if is_open {
            self.create_direct_members(conversation, out.index);
            out.opened = true;
        }
        self.own.trimmed.add_to_trimmed_message_counts(self.own.time, ordinal.0);
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES;
        Ok(())
    }
}

/// Builds the conversation's row after an aborted import. All imported records are marked as trimmed (removed). A 1:1
/// conversation keeps the write permissions that it received from the shards that hold its users' accounts.
fn row_after_aborted_import(
    row: &ConversationRow,
    importing: &Importing,
    now: TimeMs,
    index: LogIndex,
) -> ConversationRow {
    let ConversationRow { last_seq, last_ordinal, last_time, .. } = *row;
    let is_direct = row.direct.is_some();
    let floor = Floor { before: last_seq.next(), ordinal: last_ordinal, time: last_time.min(now), trimmed_at: index };
    let upkeep = (last_seq > SeqId(0)).then(|| Arc::new(Upkeep { floor, ..Upkeep::default() }));
    let direct = is_direct.then(|| importing.before.unwrap_or_default());
    let last_time = if last_seq > SeqId(0) { last_time } else { now };
    let mut left = ConversationRow {
        last_seq,
        last_ordinal,
        last_index: index,
        last_time,
        direct,
        group: None,
        upkeep,
        settings: None,
    };
    left.stop_message_expiry_inherited_from(row);
    left
}

/// Checks that the conversation to import is a group, or a 1:1 that has been opened. A conversation whose oldest
/// records were removed (trimmed) is refused, because no segment would account for their seq_ids.
fn check_importable(conversation: ConversationId, row: &ConversationRow) -> Result<(), Refusal> {
    let fits = match conversation.name() {
        Some(ConversationName::Direct(..)) => row.group.is_none() && row.direct.is_some_and(|direct| direct.is_open()),
        Some(ConversationName::Group(_)) => row.direct.is_none() && row.group.is_some(),
        _ => return Err(Refusal::NoSuchConversation),
    };
    if fits && row.floor().before <= SeqId(1) { Ok(()) } else { Err(Refusal::ImportMisfit) }
}

/// Validates the members, which must be in strictly ascending order so that none appears twice.
fn check_members(conversation: ConversationId, members: &[(UserId, MemberRow)]) -> Result<(), Refusal> {
    let ascends = members.windows(2).all(|pair| pair[0].0 < pair[1].0);
    members.iter().try_for_each(|(user, row)| check_member(conversation, *user, row))?;
    if ascends { Ok(()) } else { Err(Refusal::ImportMisfit) }
}

fn check_member(conversation: ConversationId, user: UserId, row: &MemberRow) -> Result<(), Refusal> {
    let belongs = match conversation.name() {
        Some(ConversationName::Direct(low, high)) => user == low || user == high,
        _ => is_valid_user_id(user),
    };
    match () {
        () if !belongs => Err(Refusal::NotMember),
        () if row.intervals.len() > MemberRow::INTERVALS_MAX => Err(Refusal::ImportMisfit),
        () => Ok(()),
    }
}

/// Returns the row that a conversation has when its import starts: it has no members or records yet.
fn initial_import_row(mut row: ConversationRow, importing: Importing) -> ConversationRow {
    (row.last_seq, row.last_ordinal, row.last_time) = (SeqId(0), Ordinal(0), TimeMs(0));
    row.last_index = importing.at;
    if let Some(group) = &mut row.group {
        group.member_count = 0;
    }
    let upkeep = row.optional_state_mut();
    upkeep.import = Some(importing);
    upkeep.floor.trimmed_at = LogIndex(0);
    upkeep.recalled.iter_mut().for_each(|recalled| recalled.recalled_at = importing.at);
    // An aborted import may have left pages, which must not count for this one.
    if let Some(set) = &mut upkeep.paged_recalls {
        set.since = importing.at;
    }
    row
}

fn is_next_record(row: &ConversationRow, record: &ImportedRecord, level: crate::Level) -> bool {
    let is_in_time_order = record.time >= row.last_time || level >= crate::Level::SEVENTH;
    let ordinal = row.last_ordinal.0 + u64::from(record.kind.is_countable());
    record.seq == row.last_seq.next() && record.ordinal.0 == ordinal && is_in_time_order
}
