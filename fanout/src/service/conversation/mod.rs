//! Lists a user's conversations, and opens 1:1 conversations.

pub(super) mod badge;
pub(super) mod direct;
pub(super) mod erasure;
pub(super) mod erasure_recovery;
pub(super) mod order;
pub(super) mod removal;
pub(super) mod retention;
mod strangers;
pub(super) mod summaries;

use std::collections::BTreeSet;
use std::sync::Arc;

use logstore::id::{ConversationId, ConversationName, ShardId, TimeMs, UserId};
use sequencer::state::MemberRow;

use super::{ServiceContext, no_such_conversation, not_member_error, parse_conversation_id};
use crate::read::activity::is_typing_pushed;
use crate::read::hidden;
use crate::read::summary::ConversationSummary;
use crate::read::unwritten::is_absent_for;
use crate::{Code, RequestError};
use direct::OpenDirectCache;
use order::PageRequest;

/// A page of items, with the next page's cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// The next page's cursor, or `None` if this is the last page.
    pub next_after: Option<Vec<u8>>,
    /// The shards that this node cannot read, or whose replica may be out of date. Conversations on these shards
    /// may be missing from the result, or be stale.
    pub missing: BTreeSet<ShardId>,
}

/// The conversation service.
pub struct Conversations {
    pub(super) core: Arc<ServiceContext>,
    opens: Arc<OpenDirectCache>,
}

/// Default number of conversations per page.
const PAGE_SIZE_DEFAULT: usize = 50;

impl Conversations {
    pub(super) fn new(core: Arc<ServiceContext>, opens: Arc<OpenDirectCache>) -> Conversations {
        Conversations { core, opens }
    }

    /// Opens the 1:1 conversation between two users, and returns once both may write to it. The peer does not see the
    /// conversation until it has a message.
    pub async fn open_direct(&self, user: UserId, peer: UserId) -> Result<ConversationSummary, RequestError> {
        self.opens.open(&self.core, user, peer).await?;
        let id = ConversationId::direct(user, peer);
        self.core.shard_of(id).read_barrier().await?;
        direct::add_to_openers_conversation_list(&self.core, user, peer).await?;
        let summary = self.core.sequencer.across_splits(|| summaries::read_one(&self.core, user, id)).await?;
        summary.ok_or_else(no_such_conversation)
    }

    /// Fails if `conversation` is a 1:1 of this user that is empty and that they have not opened, whether or not their peer
    /// has. Accepts any other conversation.
    pub async fn require_opened(&self, user: UserId, conversation: ConversationId) -> Result<(), RequestError> {
        if !matches!(conversation.name(), Some(ConversationName::Direct(low, high)) if user == low || user == high) {
            return Ok(());
        }
        let looked = self.core.check_state_with_fresh_retry(self.core.shard_of(conversation), |state| {
            if is_absent_for(state, conversation, user) { Err(no_such_conversation()) } else { Ok(()) }
        });
        looked.await
    }

    /// Lists the user's conversations: pinned ones first, then unpinned ones, each sorted by newest message. A shard
    /// that fails or cannot catch up does not fail the request. `with_left` also includes conversations that the user
    /// has left, or has hidden until the next message.
    pub async fn list(
        &self,
        user: UserId,
        limit: usize,
        after: &[u8],
        with_left: bool,
    ) -> Result<Page<ConversationSummary>, RequestError> {
        let most = self.core.limits.list_conversations as usize;
        let limit = if limit == 0 { PAGE_SIZE_DEFAULT.min(most) } else { limit.min(most) };
        let after = SortKey::decode(after)?;
        let request = PageRequest { user, with_left, after, count: limit + 1 };
        let (mut places, mut missing) = self.core.sequencer.across_splits(|| order::page(&self.core, request)).await?;
        let mut next_after = (places.len() > limit).then(|| places[limit - 1].encode());
        places.truncate(limit);
        let conversations: Vec<ConversationId> = places.iter().map(|key| key.conversation).collect();
        let read_summaries = || summaries::read_all(&self.core, user, &conversations);
        let (mut items, failed) = self.core.sequencer.across_splits(read_summaries).await?;
        missing.extend(failed);
        if let Some(last) = last_of_full_page(items.iter().map(|item| item.hidden.len())) {
            items.truncate(last + 1);
            next_after = places.iter().find(|key| key.conversation == items[last].conversation).map(|key| key.encode());
        }
        Ok(Page { items, next_after, missing })
    }

    /// Computes the user's badge: unread messages in unmuted conversations, plus unread mentions in muted ones.
    /// Conversations omitted from the list do not count. Capped at 999.
    pub async fn badge(&self, user: UserId) -> Result<u32, RequestError> {
        self.core.sequencer.across_splits(|| badge::count(&self.core, user)).await
    }

    /// Whether to send the user's typing indicator to the other members: the user may write, and the conversation is
    /// small. Fails for a non-member.
    pub async fn tells_of_typing(&self, user: UserId, conversation: ConversationId) -> Result<bool, RequestError> {
        parse_conversation_id(conversation)?;
        let looked = self.core.check_state_with_fresh_retry(self.core.shard_of(conversation), |state| {
            let is_active = state.member(conversation, user).is_some_and(MemberRow::is_active);
            let may_write = || state.check_may_write(conversation, user).is_ok();
            is_active.then(|| is_typing_pushed(state, conversation, user) && may_write()).ok_or_else(not_member_error)
        });
        looked.await
    }
}

/// Given each item's number of hidden records, returns the item with which a page must end early to fit in a frame.
fn last_of_full_page(hidden_counts: impl ExactSizeIterator<Item = usize>) -> Option<usize> {
    let (all_but_last, mut total) = (hidden_counts.len().saturating_sub(1), 0);
    hidden_counts.take(all_but_last).position(|count| {
        total += count;
        total >= hidden::LISTED_MAX
    })
}

/// A conversation's sort key in a list: pinned first, then newest first, then by id. Clients get it as the page cursor:
///
/// ```text
///  0            8                      24
///  +------------+----------------------+
///  | time u64 BE| conversation         |      the time's highest bit: pinned
///  +------------+----------------------+
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    pinned: bool,
    time: TimeMs,
    conversation: ConversationId,
}

impl SortKey {
    /// The bit of the sort key that marks a pinned conversation. No timestamp is large enough to set this bit.
    const PINNED_BIT: u64 = 1 << 63;

    fn encode(self) -> Vec<u8> {
        let time = self.time.0 | if self.pinned { Self::PINNED_BIT } else { 0 };
        [&time.to_be_bytes()[..], &self.conversation.to_bytes()].concat()
    }

    /// Decodes a page cursor. `None` means the start of the list.
    fn decode(bytes: &[u8]) -> Result<Option<SortKey>, RequestError> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let parts = bytes.split_first_chunk::<8>().map(|(time, id)| (time, <[u8; 16]>::try_from(id)));
        let Some((time, Ok(id))) = parts else {
            return Err(RequestError::new(Code::BadField, "after: not a cursor returned by a previous page"));
        };
        let (time, conversation) = (u64::from_be_bytes(*time), ConversationId::from_bytes(id));
        Ok(Some(SortKey { pinned: time & Self::PINNED_BIT != 0, time: TimeMs(time & !Self::PINNED_BIT), conversation }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_ends_early_once_it_lists_many_hidden_records() {
        let (most, last) = (hidden::LISTED_MAX, |counts: &[usize]| last_of_full_page(counts.iter().copied()));
        assert_eq!([last(&[]), last(&[most]), last(&[most - 1, 0, most])], [None; 3]);
        assert_eq!([last(&[most, 0]), last(&[most - 1, 0, 1, 0])], [Some(0), Some(2)]);
    }

    #[test]
    fn a_list_position_round_trips() {
        for pinned in [false, true] {
            let place = SortKey { pinned, time: TimeMs(1_800_000_000_000), conversation: ConversationId::group(7) };
            assert_eq!(SortKey::decode(&place.encode()), Ok(Some(place)));
        }
        assert_eq!(SortKey::decode(&[]), Ok(None));
        for bytes in [&[1u8; 7][..], &[1; 8], &[1; 23], &[1; 25]] {
            assert_eq!(SortKey::decode(bytes).unwrap_err().code, Code::BadField);
        }
    }
}
