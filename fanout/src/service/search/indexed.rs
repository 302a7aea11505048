//! Searches with the indexes: each of the user's shards proposes its newest candidates, and the newest of all are read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use logstore::id::{ConversationId, ConversationName, ShardId, TimeMs, UserId};
use prost::Message;
use sequencer::Shard;
use sequencer::state::{MemberRow, SYSTEM_USER, StateView};
use tokio::time::timeout;

use super::page::{PageBuilder, SearchHit};
use super::{Search, SearchRequest};
use crate::query::wire::Id128;
use crate::query::{self, Answer, Query, QueryKind};
use crate::read::visibility::VisibleRecords;
use crate::scheduling::concurrent::run_concurrently;
use crate::search::lookup::{Candidates, HitKey, Lookup, Readable};
use crate::service::message::history;
use crate::service::{HistoryQuery, Page, ServiceContext, no_such_conversation};
use crate::{Code, RequestError};

/// The number of candidates that may turn out not to match before a page ends early.
const SPARE_CANDIDATES: usize = 100;
/// Maximum number of candidates that are read at once.
const READS_MAX: usize = 32;
/// How long a search waits for an index to reach the end of its log.
const INDEX_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a lookup may take, including the wait for its turn.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn search(
    search: &Arc<Search>,
    reader: UserId,
    request: &SearchRequest,
    mut page: PageBuilder,
) -> Result<Page<SearchHit>, RequestError> {
    let count = page.wanted() + SPARE_CANDIDATES;
    let query = FindCandidates::new(reader, request, count);
    let (keys, mut missing) = search.core.sequencer.across_splits(|| query.ask_shards(search)).await?;
    let (mut rest, mut unreadable) = (&keys[..], BTreeSet::new());
    while !rest.is_empty() && page.wanted() > 0 {
        let (next, later) = rest.split_at(page.wanted().min(READS_MAX).min(rest.len()));
        read_candidates(&search.core, reader, next, &mut page, &mut unreadable).await?;
        rest = later;
    }
    missing.extend(unreadable);
    Ok(Page { missing, ..page.finish(keys.get(count - 1).copied()) })
}

/// Reads candidates into the page. A shard that fails is added to `unreadable`, and not tried again.
async fn read_candidates(
    core: &ServiceContext,
    reader: UserId,
    keys: &[HitKey],
    page: &mut PageBuilder,
    unreadable: &mut BTreeSet<ShardId>,
) -> Result<(), RequestError> {
    let (mut reads, mut found) = (Vec::new(), Vec::new());
    for &HitKey { conversation, seq, .. } in keys {
        let shard = core.shard_of(conversation).id();
        if !unreadable.contains(&shard) {
            let query = HistoryQuery { conversation, from: seq, to: seq, limit: 1, newest_first: false };
            reads.push(async move { (shard, history(core, reader, query).await) }.boxed());
        }
    }
    for (shard, read) in run_concurrently(reads).await {
        match read {
            Ok(history) => found.push(history),
            // The conversation is still being imported.
            Err(error) if error.code == Code::NoSuchConversation => {}
            Err(_) => unreadable.extend([shard]),
        }
    }
    page.add(found).await
}

/// Asks a shard for its `count` newest candidates. The other fields are those of [`SearchRequest`].
#[derive(Clone, Message)]
pub(super) struct FindCandidates {
    #[prost(uint64, tag = "1")]
    reader: u64,
    #[prost(string, tag = "2")]
    query: String,
    #[prost(message, optional, tag = "3")]
    conversation: Option<Id128>,
    #[prost(uint64, optional, tag = "4")]
    sender: Option<u64>,
    #[prost(uint64, tag = "5")]
    since: u64,
    #[prost(uint64, optional, tag = "6")]
    until: Option<u64>,
    #[prost(bytes = "vec", tag = "7")]
    after: Vec<u8>,
    #[prost(uint32, tag = "8")]
    count: u32,
}

/// The protobuf form of [`Candidates`].
#[derive(Message)]
pub(super) struct FoundCandidates {
    #[prost(bytes = "vec", repeated, tag = "1")]
    keys: Vec<Vec<u8>>,
    #[prost(bool, tag = "2")]
    is_complete: bool,
}

impl Query for FindCandidates {
    const KIND: QueryKind = QueryKind::SearchCandidates;
    type Context = Search;
    type Reply = FoundCandidates;

    fn answer<'a>(self, search: &'a Arc<Search>, shard: &'a Shard) -> Answer<'a, FoundCandidates> {
        Box::pin(async move {
            let Candidates { keys, is_complete } = self.find(search, shard).await?;
            Ok(FoundCandidates { keys: keys.into_iter().map(HitKey::encode).collect(), is_complete })
        })
    }
}

impl FindCandidates {
    fn new(reader: UserId, request: &SearchRequest, count: usize) -> FindCandidates {
        FindCandidates {
            reader: reader.0,
            query: request.query.clone(),
            conversation: request.conversation.map(|id| Id128::new(id.0)),
            sender: request.sender.map(|user| user.0),
            since: request.since.0,
            until: request.until.map(|time| time.0),
            after: request.after.clone(),
            count: count as u32,
        }
    }

    fn into_request(self) -> SearchRequest {
        SearchRequest {
            query: self.query,
            conversation: self.conversation.map(Id128::conversation),
            sender: self.sender.map(UserId),
            since: TimeMs(self.since),
            until: self.until.map(TimeMs),
            limit: self.count as usize,
            after: self.after,
        }
    }

    /// Returns the newest candidates in descending order, and the shards that may hold more. Fails only if a shard has
    /// been split.
    async fn ask_shards(&self, search: &Arc<Search>) -> Result<(Vec<HitKey>, BTreeSet<ShardId>), RequestError> {
        let core = &search.core;
        let shards = match (self.conversation, UserId(self.reader)) {
            (Some(only), _) => vec![core.shard_of(only.conversation()).id()],
            (None, SYSTEM_USER) => core.all_shards(),
            (None, user) => core.current_shards_of_user(user).await,
        };
        let (mut keys, mut missing) = (BTreeSet::new(), BTreeSet::new());
        for (shard, reply) in query::ask_each(&core.sequencer, search, query::for_shards(shards, self)).await {
            query::check_not_retired(&reply)?;
            let reply = reply.unwrap_or_default();
            missing.extend((!reply.is_complete).then_some(shard));
            keys.extend(reply.keys.iter().filter_map(|key| HitKey::decode(key)));
        }
        Ok((keys.into_iter().rev().take(self.count as usize).collect(), missing))
    }

    async fn find(self, search: &Search, shard: &Shard) -> Result<Candidates, RequestError> {
        let (reader, request) = (UserId(self.reader), self.into_request());
        if !search.core.has_caught_up(shard.id()).await || shard.is_damaged() {
            return Ok(Candidates::default());
        }
        if search.core.sequencer.shard_table().is_retired(shard.id()) {
            return Err(sequencer::ProposalError::Retired.into());
        }
        let (applied, now) = (shard.applied(), shard.now());
        let conversations =
            shard.look(|state, _| readable_conversations(state, reader, request.conversation, now)).await??;
        if conversations.as_ref().is_some_and(Vec::is_empty) {
            return Ok(Candidates { keys: BTreeSet::new(), is_complete: true });
        }
        let Some(index) = search.indexes.get().and_then(|indexes| indexes.of(shard.id())) else {
            return Ok(Candidates::default());
        };
        // An index that stays behind still has results to offer, and says that they are incomplete.
        let _ = timeout(INDEX_TIMEOUT, index.until_reached(applied)).await;
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let lookup = Lookup { filter: request.filter()?, conversations, count: request.limit, deadline };
        Ok(timeout(2 * LOOKUP_TIMEOUT, index.find(lookup, applied)).await.unwrap_or_default())
    }
}

/// Lists the conversations of a shard that a search covers. `None` stands for all.
fn readable_conversations(
    state: &StateView<'_>,
    reader: UserId,
    only: Option<ConversationId>,
    now: TimeMs,
) -> Result<Option<Vec<Readable>>, RequestError> {
    let readable = |(conversation, member): (ConversationId, &MemberRow)| {
        let row = state.conversation(conversation)?;
        let visible = VisibleRecords::of(member, row.last_seq).from(row.floor().before).without(member.hidden());
        Some(Readable { conversation, visible, upkeep: row.upkeep.clone(), now })
    };
    let is_chat = |(id, _): &(ConversationId, _)| !matches!(id.name(), Some(ConversationName::System(_)));
    Ok(match only {
        Some(id) => Some(vec![
            state.reader(id, reader).and_then(|member| readable((id, member))).ok_or_else(no_such_conversation)?,
        ]),
        None if reader == SYSTEM_USER => None,
        None => Some(state.conversations_of(reader).into_iter().filter(is_chat).filter_map(readable).collect()),
    })
}
