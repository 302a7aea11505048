//! Reads and trims a conversation's key log.
//!
//! Invariants:
//!
//! - A user gets the items from their own time as a member, and the shares for their own devices.
//! - Trimming keeps every entry that is needed to reach the key of a remaining message.

use std::ops::RangeInclusive;

use bytes::Bytes;
use logstore::id::{ConversationId, HistoryId, SeqId, UserId};
use sequencer::KeysChange;
use sequencer::state::{KeyLogItem, KeyLogItemKind, KeyLogRow, StateView};

use super::{Keys, KeysCaller, encryption_of};
use crate::service::message::PAGE_BYTES;
use crate::service::{ITEMS_PER_READ, no_such_conversation, parse_conversation_id};
use crate::{Code, RequestError};

/// A restart with more data than this comes without it, so that a page of them loads few pieces that nobody reads.
const INLINE_BYTES_MAX: u32 = 8 << 10;

/// A page of a key log.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct KeyLogPage {
    pub items: Vec<ListedKeyItem>,
    pub next_after: Option<u64>,
    pub history: HistoryId,
}

/// An item of a key log.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct ListedKeyItem {
    pub number: u64,
    pub item: KeyLogItem,
    /// Nothing, or the first piece of its data.
    pub data: Bytes,
}

impl Keys {
    /// Returns the caller's items among those that follow `after`.
    pub async fn log(
        &self,
        by: KeysCaller,
        conversation: ConversationId,
        after: u64,
    ) -> Result<KeyLogPage, RequestError> {
        let (shard, stored) = (self.core.shard_of(conversation), self.stored_items(by, conversation).await?);
        let first = after.saturating_add(1).max(*stored.start());
        let last = first.saturating_add(ITEMS_PER_READ as u64 - 1).min(*stored.end());
        let list = |state: &StateView<'_>| {
            let listed = |number| Some((number, item_for(state, (conversation, by.user), number)?.clone()));
            Vec::from_iter((first..=last).filter_map(listed))
        };
        let mut items = shard.look(list).await?;
        let mut next_after = (last < *stored.end()).then_some(last);
        if let Some(end) = end_of_page(&items) {
            items.truncate(end);
            next_after = items.last().map(|(number, _)| *number);
        }
        let with_data = |state: &StateView<'_>| {
            let listed = items.iter().map(|&(number, ref item)| {
                let data = (inline_bytes(item) > 0).then(|| piece_of(state, conversation, number, 1)).flatten();
                ListedKeyItem { number, item: item.clone(), data: data.unwrap_or_default() }
            });
            listed.collect()
        };
        Ok(KeyLogPage { items: shard.look(with_data).await?, next_after, history: self.core.sequencer.history() })
    }

    /// Returns a piece of the data of one of the caller's items.
    pub async fn piece(
        &self,
        by: KeysCaller,
        conversation: ConversationId,
        (number, piece): (u64, u32),
    ) -> Result<Bytes, RequestError> {
        let stored = self.stored_items(by, conversation).await?;
        let read = |state: &StateView<'_>| {
            let item = stored.contains(&number).then(|| item_for(state, (conversation, by.user), number))??;
            let piece = u8::try_from(piece).ok().filter(|piece| (1..=item.pieces()).contains(piece))?;
            piece_of(state, conversation, number, piece)
        };
        let missing =
            || RequestError::new(Code::BadRange, format!("the key log has no piece {piece} of item {number}"));
        self.core.shard_of(conversation).look(read).await?.ok_or_else(missing)
    }

    /// Removes the oldest items, if only trimmed messages needed them.
    pub(super) async fn trim(&self, conversation: ConversationId, author: UserId) -> Result<(), RequestError> {
        let Some((after, pieces)) =
            self.core.shard_of(conversation).look(|state| unneeded(state, conversation)).await?
        else {
            return Ok(());
        };
        self.change(conversation, author, KeysChange::Trim { after, pieces }).await
    }

    /// Returns the numbers of the log's items to a device of a present or former member.
    async fn stored_items(
        &self,
        by: KeysCaller,
        conversation: ConversationId,
    ) -> Result<RangeInclusive<u64>, RequestError> {
        parse_conversation_id(conversation)?;
        self.require_device(by).await?;
        let read = |state: &StateView<'_>| {
            state.member(conversation, by.user).ok_or_else(no_such_conversation)?;
            encryption_of(state, conversation).map(|keys| keys.trimmed + 1..=keys.last_item)
        };
        self.core.shard_of(conversation).read_linearizable(read).await?
    }
}

fn item_for<'a>(state: &StateView<'a>, (id, user): (ConversationId, UserId), number: u64) -> Option<&'a KeyLogItem> {
    let (row, member) = (state.key_log_row(id, number, 0), state.member(id, user));
    row?.as_item().filter(|item| member.is_some_and(|member| item.is_for(user, member)))
}

fn piece_of(state: &StateView<'_>, conversation: ConversationId, number: u64, piece: u8) -> Option<Bytes> {
    match state.key_log_row(conversation, number, piece)? {
        KeyLogRow::Piece { bytes, .. } => Some(bytes.clone()),
        _ => None,
    }
}

/// Nearly every reader of a commit needs its first piece.
fn inline_bytes(item: &KeyLogItem) -> usize {
    let has_commit = matches!(item.kind, KeyLogItemKind::Entry { commit_bytes: 1.., .. });
    if has_commit || item.bytes <= INLINE_BYTES_MAX { KeyLogRow::PIECE_BYTES.min(item.bytes as usize) } else { 0 }
}

/// The position of the first item that does not fit in the page.
fn end_of_page(items: &[(u64, KeyLogItem)]) -> Option<usize> {
    let mut bytes = 0;
    items.iter().position(|(_, item)| {
        bytes += inline_bytes(item);
        bytes > PAGE_BYTES
    })
}

/// The last trimmed item, and the number of pieces of each further one that no remaining message needs. No message is
/// under a key from before a restart that precedes it and that found no valid key.
fn unneeded(state: &StateView<'_>, conversation: ConversationId) -> Option<(u64, Vec<u8>)> {
    let row = state.conversation(conversation)?;
    let (keys, first_kept) = (row.encryption()?, row.floor().before);
    if first_kept <= SeqId(1) {
        return None;
    }
    let rows =
        (keys.trimmed + 1..=keys.last_item).take(ITEMS_PER_READ).map(|at| state.key_log_row(conversation, at, 0));
    let items = Vec::from_iter(rows).into_iter().map_while(|row| row?.as_item().filter(|item| item.seq < first_kept));
    let items = Vec::from_iter(items);
    let begins_afresh = |item: &&KeyLogItem| matches!(item.kind, KeyLogItemKind::Entry { header, follows_change: true, .. } if header.is_restart);
    let count = items.iter().rposition(begins_afresh).filter(|count| *count > 0)?;
    Some((keys.trimmed, items[..count].iter().map(|item| item.pieces()).collect()))
}
