//! Reads the rows of a conversation list: each conversation's summary, with its preview and unread count.
//!
//! Invariant: a summary is built on a replica of its shard, because previews and unread counts take several reads of
//! the conversation's records.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::join;
use hashbrown::HashMap;
use logstore::Lifetime;
use logstore::id::{ConversationId, ShardId, UserId};
use prost::Message;
use sequencer::{BucketOwner, Record, Shard};

use crate::RequestError;
use crate::query::wire::{Id128, WireError};
use crate::query::{self, Answer, Query, QueryKind};
use crate::read::expiry::exclude_expired;
use crate::read::newest::{SortTimeSearch, read_preview};
use crate::read::summary::{ConversationSummary, SummaryWithoutUnreadCounts, build_summary};
use crate::read::unread::UnreadCounts;
use crate::read::visibility::VisibleRecords;
use crate::read::wire_summary::WireSummary;
use crate::service::ServiceContext;
use crate::service::message::apply_edits_to_history_page;

/// Reads one summary. Returns `None` if the user has no member row in the conversation.
pub(super) async fn read_one(
    core: &Arc<ServiceContext>,
    user: UserId,
    id: ConversationId,
) -> Result<Option<ConversationSummary>, RequestError> {
    let shard = core.sequencer.handle_of(id);
    let Summaries { mut found, error } = query::ask(core, shard, ReadSummaries::new(user, &[id])).await?;
    match error {
        Some(error) => Err(error.into()),
        None => Ok(found.pop().map(|summary| summary.into_summary(shard.id()))),
    }
}

/// Reads the summaries of `conversations`, in that order. Also returns the shards of those that cannot be read.
/// Fails only if a shard has been split.
pub(super) async fn read_all(
    core: &ServiceContext,
    user: UserId,
    conversations: &[ConversationId],
) -> Result<(Vec<ConversationSummary>, Vec<ShardId>), RequestError> {
    let (mut local, mut remote) = (Vec::new(), Vec::new());
    let by_shard = core.group_by_shard(conversations.to_vec(), |id| *id);
    for (shard, ids) in by_shard {
        match query::usable_replica(shard) {
            Some(replica) => local.push((replica, ids)),
            None => remote.push((shard.id(), ReadSummaries::new(user, &ids))),
        }
    }
    let (mut summaries, mut results) = (Vec::with_capacity(conversations.len()), Vec::new());
    let read_local = async {
        for (replica, ids) in local {
            results.push((replica.id(), read_on_replica(core, &replica, user, &ids, &mut summaries).await));
        }
    };
    let ((), replies) = join(read_local, query::ask_remote(&core.sequencer, remote)).await;
    for (shard, reply) in replies {
        let result = reply.and_then(|Summaries { found, error }| {
            summaries.extend(found.into_iter().map(|summary| summary.into_summary(shard)));
            error.map_or(Ok(()), |error| Err(error.into()))
        });
        results.push((shard, result));
    }
    results.iter().try_for_each(|(_, result)| query::check_not_retired(result))?;
    let positions: HashMap<ConversationId, usize> = conversations.iter().copied().zip(0..).collect();
    summaries.sort_by_cached_key(|summary| positions.get(&summary.conversation).copied());
    Ok((summaries, results.into_iter().filter_map(|(shard, result)| result.is_err().then_some(shard)).collect()))
}

/// Reads the summaries of some of a user's conversations on one shard.
#[derive(Message)]
pub(in crate::service) struct ReadSummaries {
    #[prost(uint64, tag = "1")]
    user: u64,
    #[prost(message, repeated, tag = "2")]
    conversations: Vec<Id128>,
}

#[derive(Message)]
pub(in crate::service) struct Summaries {
    #[prost(message, repeated, tag = "1")]
    found: Vec<WireSummary>,
    /// Why some of the summaries could not be read.
    #[prost(message, optional, tag = "2")]
    error: Option<WireError>,
}

impl ReadSummaries {
    fn new(user: UserId, conversations: &[ConversationId]) -> ReadSummaries {
        ReadSummaries { user: user.0, conversations: conversations.iter().map(|id| Id128::new(id.0)).collect() }
    }
}

impl Query for ReadSummaries {
    const KIND: QueryKind = QueryKind::Summaries;
    type Context = ServiceContext;
    type Reply = Summaries;

    fn answer<'a>(self, core: &'a Arc<ServiceContext>, shard: &'a Shard) -> Answer<'a, Summaries> {
        let ids: Vec<ConversationId> = self.conversations.into_iter().map(Id128::conversation).collect();
        let (user, mut found) = (UserId(self.user), Vec::new());
        async move {
            let error = read_on_replica(core, shard, user, &ids, &mut found).await.err().map(WireError::from);
            Ok(Summaries { found: found.into_iter().map(WireSummary::from).collect(), error })
        }
        .boxed()
    }
}

/// Appends the summaries that can be read to `found`, and returns the last error among the others.
async fn read_on_replica(
    core: &ServiceContext,
    shard: &Shard,
    user: UserId,
    conversations: &[ConversationId],
    found: &mut Vec<ConversationSummary>,
) -> Result<(), RequestError> {
    let mut result = Ok(());
    for &id in conversations {
        match read_summary(core, shard, user, id).await {
            Ok(summary) => found.extend(summary),
            Err(error) => result = Err(error),
        }
    }
    result
}

async fn read_summary(
    core: &ServiceContext,
    shard: &Shard,
    user: UserId,
    id: ConversationId,
) -> Result<Option<ConversationSummary>, RequestError> {
    let row = shard.look(|state, held| {
        let member = state.member(id, user)?;
        let search = SortTimeSearch::of(id, state.conversation(id)?, member, held);
        Some((build_summary(shard.id(), state, id, user, member)?, search))
    });
    let Some((SummaryWithoutUnreadCounts { mut summary, visible, unread, lifetimes }, search)) = row.await? else {
        return Ok(None);
    };
    if let Some(search) = search {
        summary.last_time = core.list_order.time(core, search).await.unwrap_or(summary.last_time);
    }
    let preview = read_preview_or_skip(core.shard_of(id), id, (user, summary.active), (visible, &lifetimes));
    summary.last = preview.await?.map(Box::new);
    UnreadCounts { messages: summary.unread, mentions: summary.mentions } =
        unread.count_with_blocks(user, id, shard, &core.sequencer).await;
    // A count that cannot read its records falls back on an estimate.
    shard.check_not_retired()?;
    Ok(Some(summary))
}

/// Reads the record to show as a conversation's preview. A corrupt record is omitted, so that one conversation cannot
/// fail the whole list.
async fn read_preview_or_skip(
    shard: BucketOwner<'_>,
    id: ConversationId,
    (user, is_member): (UserId, bool),
    (visible, lifetimes): (VisibleRecords, &[Lifetime]),
) -> Result<Option<Record>, RequestError> {
    let newest =
        async { read_preview(&shard, id, &exclude_expired(&shard, id, lifetimes, visible).await?, is_member).await };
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
