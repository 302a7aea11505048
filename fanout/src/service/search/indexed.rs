//! Searches with the indexes: each of the user's shards proposes its newest candidates, and the newest of all are read.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use logstore::id::{ShardId, TimeMs, UserId};
use prost::Message;
use sequencer::Shard;
use sequencer::state::SYSTEM_USER;

use super::page::{PageBuilder, SearchHit};
use super::{Search, SearchRequest, candidates};
use crate::query::wire::Id128;
use crate::query::{self, Answer, Query, QueryKind};
use crate::scheduling::concurrent::run_concurrently;
use crate::search::lookup::{Candidates, HitKey};
use crate::service::message::history;
use crate::service::{HistoryQuery, Page, ServiceContext};
use crate::{Code, RequestError};

/// The number of candidates that may turn out not to match before a page ends early.
const SPARE_CANDIDATES: usize = 100;
/// Maximum number of candidates that are read at once.
const READS_MAX: usize = 32;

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
            let Candidates { keys, is_complete } =
                candidates::find(search, shard, UserId(self.reader), self.into_request()).await?;
            Ok(FoundCandidates { keys: keys.into_keys().map(HitKey::encode).collect(), is_complete })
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
}
