//! Turns encryption on, and adds items to a conversation's key log.
//!
//! Invariant: an item is stored with all of its data, or not at all.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ConversationId, UserId};
use skein_key_formats::Header;
use skein_model::Watching;

use crate::row::{ConversationRow, Encryption, KeyLogItem, KeyLogItemKind, KeyLogRow, MessageKey, Role};
use crate::state::ShardState;
use crate::state::message::send::{UNSEALED_RECORD_OVERHEAD_BYTES, authorise_write};
use crate::{Applied, ChangeKeys, ItemData, KeysChange, Outcome, Refusal};

impl ShardState {
    pub(in crate::state) fn change_keys(
        &mut self,
        command: &ChangeKeys,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let ChangeKeys { conversation, author, request, .. } = *command;
        self.check_shard_owns_conversation(conversation)?;
        self.check_not_hidden_by_import(conversation)?;
        let record = MessageKey { conversation, sender: author, id: request };
        if self.dedup.find(&record).is_some() {
            return Ok(Outcome::Done);
        }
        let is_changed = match &command.change {
            KeysChange::Encrypt { .. } => self.encrypt(conversation, author)?,
            KeysChange::Upload { upload, piece, bytes } => self.keep_piece(command, (*upload, *piece), bytes)?,
            KeysChange::Commit { header, changes, commit_bytes, data } => {
                self.add_entry(command, (header, *changes), *commit_bytes, data)?
            }
            KeysChange::Ask { device, key, excluded } => {
                let ask =
                    KeyLogItemKind::Ask { device: *device, key: *key, excluded: excluded.clone(), is_answered: false };
                self.keys_of_member(command)?;
                self.add_item(command, ask, &ItemData::default())?
            }
            KeysChange::Share { ask, data } => self.add_share(command, *ask, data)?,
            KeysChange::Trim { after, pieces } => self.trim_key_log(conversation, *after, pieces),
        };
        if is_changed {
            self.own.encrypted.insert(conversation);
        }
        let Some((body, hash)) = command.body().zip(command.hash()).filter(|_| is_changed) else {
            return Ok(Outcome::Done);
        };
        Ok(Outcome::Sent(self.append_generated_record(&record, RecordKind::KEYS, hash, body.into(), offset, out)))
    }

    /// This and the other changes return whether they have changed anything.
    fn encrypt(&mut self, conversation: ConversationId, author: UserId) -> Result<bool, Refusal> {
        let row = self.conversation(conversation).ok_or(Refusal::NoSuchConversation)?;
        self.authorise_encryption(conversation, author, row)?;
        if row.encryption().is_some() {
            return Ok(false);
        }
        let is_shown =
            row.settings.as_ref().is_some_and(|it| it.shows_history || it.room.watching() != Watching::Nobody);
        if is_shown || self.own.streams.list().iter().any(|stream| stream.conversation == conversation) {
            return Err(Refusal::CannotEncrypt);
        }
        if row.group.as_ref().is_some_and(|group| group.member_count as usize > Encryption::MEMBERS_MAX) {
            return Err(Refusal::LimitReached);
        }
        let keys = Encryption { from: row.last_seq.next(), ..Encryption::default() };
        let row = self.tables.conversations.get_mut(&conversation).expect("the conversation was just read");
        row.optional_state_mut().encryption = Some(Box::new(keys));
        Ok(true)
    }

    /// Either user of a 1:1 may turn encryption on, and in a group its owner, its admins and the system user.
    fn authorise_encryption(&self, id: ConversationId, user: UserId, row: &ConversationRow) -> Result<(), Refusal> {
        if row.group.is_some() && self.acts_as_system(user) {
            return Ok(());
        }
        authorise_write(id, user, row, || self.member(id, user), self.own.time)?;
        let is_ordinary = row.group.is_some() && self.member(id, user).is_some_and(|row| row.role == Role::Member);
        if is_ordinary && row.encryption().is_none() { Err(Refusal::NotAllowed) } else { Ok(()) }
    }

    fn keep_piece(&mut self, command: &ChangeKeys, (upload, piece): (u64, u8), bytes: &Bytes) -> Result<bool, Refusal> {
        self.keys_of_member(command)?;
        if bytes.len() != KeyLogRow::PIECE_BYTES || !(1..KeyLogRow::PIECES_MAX).contains(&piece.into()) {
            return Err(Refusal::Malformed);
        }
        let place = (command.conversation, KeyLogRow::UPLOADS | command.author.0, piece);
        self.put_key_log_row(place, KeyLogRow::Piece { upload, bytes: bytes.clone() });
        Ok(true)
    }

    fn add_entry(
        &mut self,
        command: &ChangeKeys,
        (header, changes): (&Header, u64),
        commit_bytes: u32,
        data: &ItemData,
    ) -> Result<bool, Refusal> {
        let ChangeKeys { conversation, author, .. } = *command;
        let history = self.own.history.unwrap_or_default();
        let (row, keys) = self.keys_of_member(command)?;
        authorise_write(conversation, author, row, || self.member(conversation, author), self.own.time)?;
        if keys.valid_keys(history).any(|valid| valid == header.id()) {
            return Ok(false);
        }
        keys.check_entry(header, (author, changes), history)?;
        let follows_change = keys.valid_keys(history).next().is_none();
        self.add_item(command, KeyLogItemKind::Entry { header: *header, commit_bytes, follows_change }, data)?;
        self.encryption_mut(conversation).expect("an item was just added").add_entry(header, author, history);
        Ok(true)
    }

    fn add_share(&mut self, command: &ChangeKeys, ask: u64, data: &ItemData) -> Result<bool, Refusal> {
        let place = (command.conversation, ask, 0);
        self.keys_of_member(command)?;
        let member = self.member(command.conversation, command.author).filter(|member| member.is_active());
        member.ok_or(Refusal::NotMember)?;
        let mut asked =
            self.tables.key_logs.get(&place).and_then(KeyLogRow::as_item).ok_or(Refusal::NoSuchRecord)?.clone();
        let KeyLogItemKind::Ask { device, key, excluded, is_answered } = &mut asked.kind else {
            return Err(Refusal::NoSuchRecord);
        };
        if std::mem::replace(is_answered, true) || excluded.contains(&command.author) {
            return Ok(false);
        }
        self.add_item(command, KeyLogItemKind::Share { user: asked.author, device: *device, key: *key }, data)?;
        self.put_key_log_row(place, KeyLogRow::Item(Box::new(asked)));
        Ok(true)
    }

    fn add_item(&mut self, command: &ChangeKeys, kind: KeyLogItemKind, data: &ItemData) -> Result<bool, Refusal> {
        let ChangeKeys { conversation, author, .. } = *command;
        let pieces = self.pieces_of(command, data)?;
        let (row, keys) = self.keys_of_member(command)?;
        let (number, bytes) = (keys.last_item + 1, pieces.iter().map(Bytes::len).sum::<usize>() as u32);
        let item = KeyLogItem { author, seq: row.last_seq, bytes, kind };
        self.put_key_log_row((conversation, number, 0), KeyLogRow::Item(Box::new(item)));
        for (piece, bytes) in (1..).zip(pieces) {
            self.put_key_log_row((conversation, number, piece), KeyLogRow::Piece { upload: data.upload, bytes });
        }
        for piece in 1..=data.uploaded {
            self.put_key_log_row((conversation, KeyLogRow::UPLOADS | author.0, piece), KeyLogRow::Empty);
        }
        self.encryption_mut(conversation).expect("the keys were just read").last_item = number;
        Ok(true)
    }

    /// Fails if another device of the author has uploaded since.
    fn pieces_of(&self, command: &ChangeKeys, data: &ItemData) -> Result<Vec<Bytes>, Refusal> {
        if data.last.len() > KeyLogRow::PIECE_BYTES || usize::from(data.uploaded) >= KeyLogRow::PIECES_MAX {
            return Err(Refusal::Malformed);
        }
        let (conversation, number) = (command.conversation, KeyLogRow::UPLOADS | command.author.0);
        let uploaded =
            (1..=data.uploaded).map(|piece| match self.tables.key_logs.get(&(conversation, number, piece)) {
                Some(KeyLogRow::Piece { upload, bytes }) if *upload == data.upload => Ok(bytes.clone()),
                _ => Err(Refusal::StaleKey),
            });
        uploaded.chain((!data.last.is_empty()).then(|| Ok(data.last.clone()))).collect()
    }

    fn trim_key_log(&mut self, conversation: ConversationId, after: u64, pieces: &[u8]) -> bool {
        let upto = after.saturating_add(pieces.len() as u64);
        let Some(keys) =
            self.encryption_mut(conversation).filter(|keys| keys.trimmed == after && upto < keys.last_item)
        else {
            return false;
        };
        keys.trimmed = upto;
        for (number, pieces) in (after + 1..).zip(pieces) {
            (0..=*pieces).for_each(|piece| self.put_key_log_row((conversation, number, piece), KeyLogRow::Empty));
        }
        true
    }

    /// Returns an encrypted conversation of which the author is or was a member.
    fn keys_of_member(&self, command: &ChangeKeys) -> Result<(&ConversationRow, &Encryption), Refusal> {
        let (row, _) = self.conversation_and_member_rows(command.conversation, command.author)?;
        Ok((row, row.encryption().ok_or(Refusal::NotEncrypted)?))
    }

    fn put_key_log_row(&mut self, place: (ConversationId, u64, u8), row: KeyLogRow) {
        let bytes = if let KeyLogRow::Piece { bytes, .. } = &row { bytes.len() } else { 0 };
        self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES + bytes as u64;
        self.tables.key_logs.insert(place, row);
    }
}
