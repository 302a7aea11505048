//! The order of a conversation list.
//!
//! The list is sorted by each conversation's newest message, whose time takes a search to find. The time of its newest
//! record of any kind is stored in the conversation's row. Invariant: that record is at least as new as the newest
//! message. Conversations are therefore visited in the order of their newest records, and the search runs only for
//! those that could be on the requested page.
//!
//! Only the shards on which the user has conversations are read. A remote shard runs the searches itself, and returns
//! no more keys than fit on the page.

use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::join;
use hashbrown::HashMap;
use logstore::Records;
use logstore::id::{ConversationId, ShardId, TimeMs, UserId};
use parking_lot::Mutex;
use prost::Message;
use sequencer::state::{MemberRow, StateView};
use sequencer::{ProposalError, Shard};

use super::SortKey;
use crate::RequestError;
use crate::query::{self, Answer, Query, QueryKind};
use crate::read::newest::SortTimeSearch;
use crate::read::summary;
use crate::read::unwritten::is_shown;
use crate::service::ServiceContext;

/// Maximum number of cached conversation sort times. That many take about 4 MiB.
const CACHED_SORT_TIMES_MAX: usize = 50_000;

/// An upper bound on a conversation's sort key, and an optional search. The search is present if the real key may be
/// lower than the bound. Running it finds the exact timestamp by which to sort the conversation.
type SortCandidate = (SortKey, Option<SortTimeSearch>);

/// Selects a page of a user's conversation list.
#[derive(Clone, Copy)]
pub(super) struct PageRequest {
    pub user: UserId,
    /// Whether to include the conversations that the user has left or hidden.
    pub with_left: bool,
    /// The page starts below this key.
    pub after: Option<SortKey>,
    pub count: usize,
}

/// Returns the sort keys of a page in descending order, and the failed or stale shards that may hold more of them.
/// Fails only if a shard has been split.
pub(super) async fn page(
    core: &ServiceContext,
    request: PageRequest,
) -> Result<(Vec<SortKey>, BTreeSet<ShardId>), RequestError> {
    let shards = core.current_shards_of_user(request.user).await;
    let (local, remote) = query::split_local(&core.sequencer, &shards);
    let local: Vec<&Shard> = local.iter().map(Arc::as_ref).collect();
    let queries = query::for_shards(remote, &ListSortKeys::from(request));
    let (local, replies) =
        join(page_of_replicas(core, &local, request), query::ask_remote(&core.sequencer, queries)).await;
    let (mut keys, mut missing) = local?;
    for (shard, reply) in replies {
        query::check_not_retired(&reply)?;
        if !reply.as_ref().is_ok_and(|reply| reply.is_current) {
            missing.insert(shard);
        }
        keys.extend(reply.unwrap_or_default().keys.iter().filter_map(|key| SortKey::decode(key).ok().flatten()));
    }
    keys.sort_unstable_by(|one, other| other.cmp(one));
    keys.truncate(request.count);
    Ok((keys, missing))
}

/// Like [`page`], for the user's conversations on some of this node's replicas.
async fn page_of_replicas(
    core: &ServiceContext,
    replicas: &[&Shard],
    PageRequest { user, with_left, after, count }: PageRequest,
) -> Result<(Vec<SortKey>, BTreeSet<ShardId>), RequestError> {
    let ids = replicas.iter().map(|shard| shard.id()).collect();
    let (mut candidates, mut missing) = (Vec::new(), core.catch_up(ids).await);
    for shard in replicas {
        let found = shard.look(|state, held| conversation_sort_keys_in_shard(state, held, user, with_left)).await;
        if shard.is_retired() || core.sequencer.shard_table().is_retired(shard.id()) {
            return Err(ProposalError::Retired.into());
        }
        if found.is_err() || !shard.is_current() {
            missing.insert(shard.id());
        }
        match found {
            Ok(found) => candidates.extend(found),
            Err(error) => tracing::error!(%error, "cannot read a shard's conversations; omitting them from the list"),
        }
    }
    Ok((core.list_order.highest_keys(core, candidates, after, count).await, missing))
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

/// Lists the sort keys that one shard contributes to a page. The fields are those of [`PageRequest`].
#[derive(Clone, Message)]
pub(in crate::service) struct ListSortKeys {
    #[prost(uint64, tag = "1")]
    user: u64,
    #[prost(bool, tag = "2")]
    with_left: bool,
    #[prost(bytes = "vec", tag = "3")]
    after: Vec<u8>,
    #[prost(uint64, tag = "4")]
    count: u64,
}

#[derive(Message)]
pub(in crate::service) struct SortKeys {
    #[prost(bytes = "vec", repeated, tag = "1")]
    keys: Vec<Vec<u8>>,
    /// Whether the replica could be read, and had caught up with its leader.
    #[prost(bool, tag = "2")]
    is_current: bool,
}

impl From<PageRequest> for ListSortKeys {
    fn from(PageRequest { user, with_left, after, count }: PageRequest) -> ListSortKeys {
        let after = after.map(SortKey::encode).unwrap_or_default();
        ListSortKeys { user: user.0, with_left, after, count: count as u64 }
    }
}

impl Query for ListSortKeys {
    const KIND: QueryKind = QueryKind::SortKeys;
    type Context = ServiceContext;
    type Reply = SortKeys;

    fn answer<'a>(self, core: &'a Arc<ServiceContext>, shard: &'a Shard) -> Answer<'a, SortKeys> {
        self.list(core, shard).boxed()
    }
}

impl ListSortKeys {
    async fn list(self, core: &ServiceContext, shard: &Shard) -> Result<SortKeys, RequestError> {
        let (user, after, count) = (UserId(self.user), SortKey::decode(&self.after)?, self.count as usize);
        let request = PageRequest { user, with_left: self.with_left, after, count };
        let (keys, missing) = page_of_replicas(core, &[shard], request).await?;
        Ok(SortKeys { keys: keys.into_iter().map(SortKey::encode).collect(), is_current: missing.is_empty() })
    }
}

/// Finds the times by which conversation lists are sorted. The times are cached, because computing a page revisits the
/// conversations of all earlier pages.
#[derive(Default)]
pub(in crate::service) struct ListOrder {
    times: Mutex<HashMap<SortTimeSearch, TimeMs>>,
}

impl ListOrder {
    /// Returns the `count` highest sort keys below `after`, in descending order.
    async fn highest_keys(
        &self,
        core: &ServiceContext,
        candidates: Vec<SortCandidate>,
        after: Option<SortKey>,
        count: usize,
    ) -> Vec<SortKey> {
        let (mut candidates, mut page) = (BinaryHeap::from(candidates), Vec::new());
        while page.len() < count {
            match candidates.pop() {
                Some((key, Some(search))) => {
                    candidates.push((SortKey { time: self.time(core, search).await.unwrap_or(key.time), ..key }, None));
                }
                Some((key, None)) => page.extend(after.is_none_or(|after| key < after).then_some(key)),
                None => break,
            }
        }
        page
    }

    /// Returns a conversation's sort time, from the cache or by running `search`.
    pub(super) async fn time(&self, core: &ServiceContext, search: SortTimeSearch) -> Option<TimeMs> {
        let cached = self.times.lock().get(&search).copied();
        if cached.is_some() {
            return cached;
        }
        let time = search.run(&core.shard_of(search.conversation)).await?;
        let mut times = self.times.lock();
        if times.len() >= CACHED_SORT_TIMES_MAX {
            times.clear();
        }
        times.insert(search, time);
        Some(time)
    }
}
