//! Lists a user's conversations, and opens 1:1 conversations.

pub(super) mod direct;
mod order;
pub(super) mod removal;
pub(super) mod retention;
mod strangers;

use std::collections::BTreeSet;
use std::sync::Arc;

use logstore::id::{ConversationId, ShardId, TimeMs, UserId};
use logstore::{Lifetime, Records};
use sequencer::state::{MemberRow, StateView};
use sequencer::{Record, Shard};

use super::catch_up::catch_up;
use super::message::apply_edits_to_history_page;
use super::{ServiceContext, no_such_conversation, not_member_error, parse_conversation_id};
use crate::read::activity::is_activity_pushed;
use crate::read::expiry::exclude_expired;
use crate::read::newest::{SortTimeSearch, read_preview};
use crate::read::summary;
use crate::read::summary::{ConversationSummary, SummaryWithoutUnreadCounts};
use crate::read::unread::UnreadCounts;
use crate::read::unwritten::is_shown;
use crate::read::visibility::VisibleRecords;
use crate::{Code, RequestError};
use direct::OpenDirectCache;
use order::{ListOrder, SortCandidate};

/// A page of items, with the next page's cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// The next page's cursor, or `None` if this is the last page.
    pub next_after: Option<Vec<u8>>,
    /// The shards that this node cannot read, or whose local replica may be out of date. Conversations on these shards
    /// may be missing from the result, or be stale.
    pub missing: BTreeSet<ShardId>,
}

/// The conversation service.
pub struct Conversations {
    pub(super) core: Arc<ServiceContext>,
    opens: Arc<OpenDirectCache>,
    order: ListOrder,
}

/// Default number of conversations per page.
const PAGE_SIZE_DEFAULT: usize = 50;
/// Cap on the unread count shown on the app icon. A higher number is of no use there, and counting further is costly.
const BADGE_MAX: u32 = 999;

impl Conversations {
    pub(super) fn new(core: Arc<ServiceContext>, opens: Arc<OpenDirectCache>) -> Conversations {
        Conversations { core, opens, order: ListOrder::default() }
    }

    /// Opens the 1:1 conversation between two users, and returns once both may write to it. The peer does not see the
    /// conversation until it has a message.
    pub async fn open_direct(&self, user: UserId, peer: UserId) -> Result<ConversationSummary, RequestError> {
        self.opens.open(&self.core, user, peer).await?;
        let id = ConversationId::direct(user, peer);
        self.core.shard_of(id).read_barrier().await?;
        direct::add_to_openers_conversation_list(&self.core, user, peer).await?;
        let summary = self.read_summary(user, id).await?;
        summary.ok_or_else(no_such_conversation)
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
        let (candidates, mut missing) = self.conversation_sort_keys(user, with_left).await;
        let mut places = self.order.page(&self.core, candidates, after, limit + 1).await;
        let next_after = (places.len() > limit).then(|| places[limit - 1].encode());
        places.truncate(limit);
        let mut items = Vec::with_capacity(places.len());
        for SortKey { conversation, .. } in places {
            match self.read_summary(user, conversation).await {
                Ok(row) => items.extend(row),
                Err(_) => {
                    missing.insert(self.core.shard_of(conversation).id());
                }
            }
        }
        Ok(Page { items, next_after, missing })
    }

    /// Computes the user's badge: unread messages in unmuted conversations, plus unread mentions in muted ones.
    /// Conversations omitted from the list do not count. Capped at 999.
    pub async fn badge(&self, user: UserId) -> Result<u32, RequestError> {
        let mut badge = 0;
        for shard in self.core.sequencer.shards() {
            let rows = shard.look(|state, _| {
                let members = state.conversations_of(user).into_iter().filter(|(_, member)| member.is_active());
                let row = |(id, member)| summary::build_summary(shard.id(), state, id, user, member);
                let is_listed = |row: &SummaryWithoutUnreadCounts| !row.summary.marks.hide(row.summary.head_ordinal);
                let unread = members.filter_map(row).filter(|row| row.unread.countable > 0 && is_listed(row));
                let told = |row: SummaryWithoutUnreadCounts| {
                    (row.summary.conversation, row.summary.marks.muted_until > state.time(), row.unread)
                };
                unread.take(BADGE_MAX as usize).map(told).collect::<Vec<_>>()
            });
            for (id, is_muted, unread) in rows.await? {
                let UnreadCounts { messages, mentions } =
                    unread.count_with_blocks(user, id, &self.core.sequencer).await;
                badge += if is_muted { mentions } else { messages };
                if badge >= u64::from(BADGE_MAX) {
                    return Ok(BADGE_MAX);
                }
            }
        }
        Ok(badge as u32)
    }

    /// Whether to send the user's typing indicator to the other members: the user may write, and the conversation is
    /// small. Fails for a non-member.
    pub async fn tells_of_typing(&self, user: UserId, conversation: ConversationId) -> Result<bool, RequestError> {
        parse_conversation_id(conversation)?;
        let looked = self.core.check_state_with_fresh_retry(self.core.shard_of(conversation), |state| {
            let is_active = state.member(conversation, user).is_some_and(MemberRow::is_active);
            let may_write = || state.check_may_write(conversation, user).is_ok();
            is_active.then(|| is_activity_pushed(state, conversation, user) && may_write()).ok_or_else(not_member_error)
        });
        looked.await
    }

    /// Returns the sort keys of the user's conversations, unordered, and the failed or stale shards that may hold more
    /// of their conversations.
    async fn conversation_sort_keys(&self, user: UserId, with_left: bool) -> (Vec<SortCandidate>, BTreeSet<ShardId>) {
        let (mut places, mut missing) = (Vec::new(), catch_up(self.core.sequencer.shards().iter().collect()).await);
        for shard in self.core.sequencer.shards() {
            let found = shard.look(|state, held| conversation_sort_keys_in_shard(state, held, user, with_left)).await;
            if found.is_err() || !shard.is_current() {
                missing.insert(shard.id());
            }
            match found {
                Ok(found) => places.extend(found),
                Err(error) => {
                    tracing::error!(%error, "cannot read a shard's conversations; omitting them from the list")
                }
            }
        }
        (places, missing)
    }

    /// Builds a conversation's summary, with its preview and unread count. Returns `None` if the user has no member row
    /// in this conversation.
    async fn read_summary(
        &self,
        user: UserId,
        id: ConversationId,
    ) -> Result<Option<ConversationSummary>, RequestError> {
        let shard = self.core.shard_of(id);
        let row = shard.look(|state, held| {
            let member = state.member(id, user)?;
            let search = SortTimeSearch::of(id, state.conversation(id)?, member, held);
            Some((summary::build_summary(shard.id(), state, id, user, member)?, search))
        });
        let row = row.await?;
        let Some((SummaryWithoutUnreadCounts { mut summary, visible, unread, lifetimes }, search)) = row else {
            return Ok(None);
        };
        if let Some(search) = search {
            summary.last_time = self.order.time(&self.core, search).await.unwrap_or(summary.last_time);
        }
        summary.last =
            read_preview_or_skip(shard, id, (user, summary.active), (visible, &lifetimes)).await?.map(Box::new);
        UnreadCounts { messages: summary.unread, mentions: summary.mentions } =
            unread.count_with_blocks(user, id, &self.core.sequencer).await;
        Ok(Some(summary))
    }
}

fn conversation_sort_keys_in_shard(
    state: &StateView<'_>,
    held: &Records,
    user: UserId,
    with_left: bool,
) -> Vec<SortCandidate> {
    let rows = state.conversations_of(user).into_iter().filter(|(_, member)| with_left || member.is_active());
    let place = |(conversation, member): (ConversationId, &MemberRow)| {
        let row = state.conversation(conversation).filter(|row| is_shown(conversation, row, user, member))?;
        if !with_left && member.marks().hide(row.last_ordinal) {
            return None;
        }
        let key =
            SortKey { pinned: member.marks().pinned, time: summary::newest_visible_time(row, member), conversation };
        Some((key, SortTimeSearch::of(conversation, row, member, held)))
    };
    rows.filter_map(place).collect()
}

/// Reads the record to show as a conversation's preview. A corrupt record is omitted, so that one conversation cannot
/// fail the whole list.
async fn read_preview_or_skip(
    shard: &Shard,
    id: ConversationId,
    (user, is_member): (UserId, bool),
    (visible, lifetimes): (VisibleRecords, &[Lifetime]),
) -> Result<Option<Record>, RequestError> {
    let newest =
        async { read_preview(shard, id, &exclude_expired(shard, id, lifetimes, visible).await?, is_member).await };
    match newest.await {
        Err(error) if error.is_damage() => {
            tracing::error!(%error, "cannot read a conversation's newest record; listing the conversation without it");
            Ok(None)
        }
        found => {
            let mut found = Vec::from_iter(found?);
            apply_edits_to_history_page(shard, id, user, &mut found).await?;
            Ok(found.pop())
        }
    }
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
