//! Adds entries, asks and shares to a conversation's key log.
//!
//! Invariant: an entry is proposed only for the members' present devices, once their accounts watch the conversation.

use bytes::Bytes;
use logstore::id::{ConversationId, UserId};
use sequencer::state::{Encryption, KeyLogRow, StateView};
use sequencer::{ItemData, KeysChange, Refusal};
use skein_key_formats::{DeviceId, Header, KeyId};
use skein_model::FIXED_LIMITS;

use super::{Keys, KeysCaller, require_member};
use crate::service::{no_such_conversation, parse_conversation_id};
use crate::{Code, RequestError};

/// An honest commit, Welcome or share takes less than a quarter of this for each device.
const PART_BYTES_PER_DEVICE: usize = 2048;
const PART_BYTES_MAX: usize = KeyLogRow::PIECE_BYTES * KeyLogRow::PIECES_MAX / 2;
/// A share has 141 bytes for each of up to 2,750 devices.
const SHARE_BYTES_MAX: usize = 12 * KeyLogRow::PIECE_BYTES;

impl Keys {
    /// Keeps a piece for the caller's next entry or share.
    pub async fn upload(
        &self,
        by: KeysCaller,
        conversation: ConversationId,
        (upload, piece): (u64, u32),
        bytes: Bytes,
    ) -> Result<(), RequestError> {
        let length = KeyLogRow::PIECE_BYTES;
        check_size("the piece", bytes.len(), length)?;
        check_size("the upload", (piece as usize).saturating_mul(length), 2 * PART_BYTES_MAX - length)?;
        if piece == 0 || bytes.len() != length {
            return Err(RequestError::new(Code::BadField, format!("pieces count from 1, and each has {length} bytes")));
        }
        self.check_member_device(by, conversation).await?;
        self.pieces.check_member(conversation, by.user, "too many pieces of keys in this minute").await?;
        self.change(conversation, by.user, KeysChange::Upload { upload, piece: piece as u8, bytes }).await
    }

    /// Adds an entry, unless its key is valid already.
    pub async fn commit(
        &self,
        by: KeysCaller,
        header: Header,
        commit_bytes: u32,
        data: ItemData,
    ) -> Result<(), RequestError> {
        let conversation = header.conversation;
        let welcome_bytes = check_parts(&header, commit_bytes as usize, size_of_data(&data)?)?;
        self.check_item(by, conversation).await?;
        let roster = self.watch_roster(by.user, conversation).await?;
        if roster.keys.valid_keys(roster.history).any(|valid| valid == header.id()) {
            return Ok(());
        }
        if header.roster != DeviceId::digest(roster.devices.iter().map(|(_, device)| *device)) {
            return Err(Refusal::StaleKey.into());
        }
        let most = (roster.devices.len() * PART_BYTES_PER_DEVICE).min(PART_BYTES_MAX);
        check_size("the commit", commit_bytes as usize, most)?;
        check_size("the Welcome", welcome_bytes, most)?;
        let change = KeysChange::Commit { header, changes: roster.keys.changes, commit_bytes, data };
        self.change(conversation, by.user, change).await.map_err(explain_limit)?;
        if header.is_restart {
            let trimmed = self.trim(conversation, by.user).await;
            trimmed.unwrap_or_else(|fault| tracing::debug!(%conversation, %fault, "cannot trim a key log"));
        }
        Ok(())
    }

    /// Asks the other devices for a key. A former member may ask too, but far less often.
    pub async fn ask(
        &self,
        by: KeysCaller,
        conversation: ConversationId,
        key: KeyId,
        excluded: Vec<UserId>,
    ) -> Result<(), RequestError> {
        let most = FIXED_LIMITS.excluded_users;
        if excluded.len() > most {
            return Err(RequestError::new(Code::TooMany, format!("excluded: at most {most} users")));
        }
        parse_conversation_id(conversation)?;
        let device = self.require_device(by).await?;
        let is_active = |state: &StateView<'_>| state.member(conversation, by.user).map(|row| row.is_active());
        let is_active = self.core.shard_of(conversation).read_linearizable(is_active).await?;
        let rate = if is_active.ok_or_else(no_such_conversation)? { &self.items } else { &self.core.encrypted_joins };
        rate.check_member(conversation, by.user, "too many asks for keys").await?;
        self.change(conversation, by.user, KeysChange::Ask { device, key, excluded }).await
    }

    /// Answers an ask, unless it has an answer.
    pub async fn share(
        &self,
        by: KeysCaller,
        conversation: ConversationId,
        ask: u64,
        data: ItemData,
    ) -> Result<(), RequestError> {
        check_size("the share", size_of_data(&data)?, SHARE_BYTES_MAX)?;
        self.check_item(by, conversation).await?;
        self.change(conversation, by.user, KeysChange::Share { ask, data }).await
    }

    async fn check_item(&self, by: KeysCaller, conversation: ConversationId) -> Result<(), RequestError> {
        self.check_member_device(by, conversation).await?;
        self.items.check_member(conversation, by.user, "too many changes of keys in this minute").await
    }

    /// It comes before the rate limits, which keep a count for every pair of a conversation and a user.
    async fn check_member_device(&self, by: KeysCaller, conversation: ConversationId) -> Result<(), RequestError> {
        parse_conversation_id(conversation)?;
        self.require_device(by).await?;
        let is_member = |state: &StateView<'_>| require_member(state, conversation, by.user);
        self.core.check_state_with_fresh_retry(self.core.shard_of(conversation), is_member).await
    }
}

fn size_of_data(data: &ItemData) -> Result<usize, RequestError> {
    check_size("data.last", data.last.len(), KeyLogRow::PIECE_BYTES)?;
    Ok(usize::from(data.uploaded) * KeyLogRow::PIECE_BYTES + data.last.len())
}

/// Returns the length of the Welcome.
fn check_parts(header: &Header, commit_bytes: usize, size: usize) -> Result<usize, RequestError> {
    let bad = |why| RequestError::new(Code::BadField, format!("commit_bytes: {why}"));
    if header.is_restart != (commit_bytes == 0) {
        return Err(bad("must be 0 in a restart, and only then"));
    }
    size.checked_sub(commit_bytes).ok_or_else(|| bad("is more than the length of the data"))
}

fn check_size(what: &str, bytes: usize, most: usize) -> Result<(), RequestError> {
    let too_long = || RequestError::new(Code::TooLong, format!("{what} is too long: at most {most} bytes"));
    (bytes <= most).then_some(()).ok_or_else(too_long)
}

fn explain_limit(fault: RequestError) -> RequestError {
    let most = Encryption::ENTRIES_PER_MEMBER_MAX;
    match fault.code {
        Code::LimitReached => {
            RequestError::new(fault.code, format!("a member can store {most} entries until members or devices change"))
        }
        _ => fault,
    }
}
