//! Typed queries: work that runs on a node with a replica of a shard, and returns only its result.
//!
//! Most reads are closures that [`ShardHandle::look`] can run against a remote shard. A query is for work that needs the
//! shard's records or segment files, or that would take many round trips.
//!
//! Invariants:
//!
//! - A query gives the same reply on a local and on a remote replica. For a local one it is not encoded.
//! - A query may run twice, so it must be idempotent.
//! - Every shard that is asked has a reply or an error.

pub(crate) mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join};
use logstore::id::{ConversationId, NodeId, ShardId};
use prost::Message;
use sequencer::{Freshness, Sequencer, Shard, ShardHandle, SplitError};

use crate::all_shards::live_shards;
use crate::scheduling::concurrent::run_concurrently;
use crate::{Code, RequestError};

/// The retry delay after a query has reached a node that is stopping.
const STOPPING_RETRY_AFTER: Duration = Duration::from_millis(100);

/// The number that identifies a query between nodes. The services use 32 to 95, and never reuse a number.
#[derive(Clone, Copy, Debug)]
pub(crate) enum QueryKind {
    SortKeys = 32,
    Summaries = 33,
    Badge = 34,
    CheckReceipts = 35,
    CountGroups = 36,
    AwaitEffects = 37,
    Erasures = 38,
    RetentionSweep = 39,
    AbandonedMedia = 40,
    SegmentOfEntry = 41,
    ReplayStart = 42,
    Blocks = 43,
    SearchCandidates = 44,
    AppendPiece = 50,
    RelayPiece = 51,
    StreamText = 52,
    PushCall = 53,
    PushCallSignal = 54,
    ErasureTimes = 60,
}

/// A request to one shard, and the code that answers it.
pub(crate) trait Query: Message + Default + 'static {
    const KIND: QueryKind;
    /// The state of the answering node that the query needs besides the shard.
    type Context: Send + Sync + 'static;
    type Reply: Message + Default + 'static;

    /// Answers the query from a local replica.
    fn answer<'a>(self, context: &'a Arc<Self::Context>, shard: &'a Shard) -> Answer<'a, Self::Reply>;
}

/// The future of a query's reply.
pub(crate) type Answer<'a, R> = BoxFuture<'a, Result<R, RequestError>>;

/// The reply or the error of each shard that was asked.
pub(crate) type Replies<R> = BTreeMap<ShardId, Result<R, RequestError>>;

/// Answers other nodes' queries of type `Q`, for as long as `context` exists.
pub(crate) fn serve<Q: Query>(sequencer: &Sequencer, context: &Arc<Q::Context>) {
    let context = Arc::downgrade(context);
    sequencer.set_query_handler(Q::KIND as u8, move |shard: Arc<Shard>, request: Bytes| {
        answer_encoded::<Q>(context.upgrade(), shard, request).boxed()
    });
}

async fn answer_encoded<Q: Query>(
    context: Option<Arc<Q::Context>>,
    shard: Arc<Shard>,
    request: Bytes,
) -> Result<Bytes, RequestError> {
    let Some(context) = context else {
        let why = format!("shard {} is unavailable: the node that holds it is stopping", shard.id());
        return Err(RequestError::later(Code::Unavailable, why, STOPPING_RETRY_AFTER));
    };
    let query: Q = decode(Q::KIND, request)?;
    Ok(query.answer(&context, &shard).await?.encode_to_vec().into())
}

/// Runs a query on one shard, wherever its replicas are.
pub(crate) async fn ask<Q: Query>(
    context: &Arc<Q::Context>,
    shard: &ShardHandle,
    query: Q,
) -> Result<Q::Reply, RequestError> {
    match usable_replica(shard) {
        Some(replica) => query.answer(context, &replica).await,
        None => decode(Q::KIND, shard.query(Q::KIND as u8, query.encode_to_vec().into()).await?),
    }
}

/// Runs a query on the shard that owns a conversation, or on its child after a split.
pub(crate) async fn ask_owner<Q: Query<Context = Sequencer> + Clone>(
    sequencer: &Arc<Sequencer>,
    conversation: ConversationId,
    query: Q,
) -> Result<Q::Reply, RequestError> {
    sequencer.across_splits(|| ask(sequencer, sequencer.handle_of(conversation), query.clone())).await
}

/// Like [`ask_owner`], on that shard's leader.
pub(crate) async fn ask_leader<Q: Query>(
    sequencer: &Sequencer,
    conversation: ConversationId,
    query: Q,
) -> Result<Q::Reply, RequestError> {
    let request = Bytes::from(query.encode_to_vec());
    let ask = || sequencer.handle_of(conversation).query_with(Freshness::Leader, Q::KIND as u8, request.clone());
    decode(Q::KIND, sequencer.across_splits(ask).await?)
}

/// Runs a query on the replica of one node, once that has applied everything that this node has.
pub(crate) async fn ask_node<Q: Query>(shard: &ShardHandle, node: NodeId, query: Q) -> Result<Q::Reply, RequestError> {
    decode(Q::KIND, shard.query_on(node, Q::KIND as u8, query.encode_to_vec().into()).await?)
}

/// The other nodes that are up and have a replica of a conversation's shard.
pub(crate) fn other_replica_nodes(sequencer: &Sequencer, conversation: ConversationId) -> Vec<NodeId> {
    let mut nodes = match sequencer.has_placement() {
        true => sequencer.handle_of(conversation).nodes().to_vec(),
        false => sequencer.nodes().into_iter().map(|other| other.node).collect(),
    };
    nodes.retain(|node| sequencer.hears(*node));
    nodes
}

/// Runs a query on every live shard of one table. Fails if any of them fails.
pub(crate) async fn ask_all<Q: Query<Context = Sequencer> + Clone>(
    sequencer: &Arc<Sequencer>,
    query: Q,
) -> Result<Vec<(ShardId, Q::Reply)>, RequestError> {
    let ask_live_shards = || async {
        let replies = ask_each(sequencer, sequencer, for_shards(live_shards(sequencer), &query)).await;
        replies.into_iter().map(|(shard, reply)| Ok((shard, reply?))).collect()
    };
    sequencer.across_splits(ask_live_shards).await
}

/// Fails if `result` says that a shard has been split. A read that does without the shards that fail uses this, so that it
/// is repeated with the children instead.
pub(crate) fn check_not_retired<T>(result: &Result<T, RequestError>) -> Result<(), RequestError> {
    result.as_ref().err().filter(|fault| fault.is_retired()).cloned().map_or(Ok(()), Err)
}

/// Runs one query on each of several shards, concurrently.
pub(crate) async fn ask_each<Q: Query>(
    sequencer: &Sequencer,
    context: &Arc<Q::Context>,
    queries: Vec<(ShardId, Q)>,
) -> Replies<Q::Reply> {
    let (mut local, mut remote) = (Vec::new(), Vec::new());
    for (shard, query) in queries {
        match sequencer.handle(shard).and_then(|handle| usable_replica(handle)) {
            Some(replica) => local.push(async move { (shard, query.answer(context, &replica).await) }.boxed()),
            None => remote.push((shard, query)),
        }
    }
    let (local, mut replies) = join(run_concurrently(local), ask_remote(sequencer, remote)).await;
    replies.extend(local);
    replies
}

/// Runs one query on each of several shards that have no usable replica on this node, with one call per node.
pub(crate) async fn ask_remote<Q: Query>(sequencer: &Sequencer, queries: Vec<(ShardId, Q)>) -> Replies<Q::Reply> {
    if queries.is_empty() {
        return Replies::new();
    }
    let requests: Vec<(ShardId, Bytes)> =
        queries.into_iter().map(|(shard, query)| (shard, query.encode_to_vec().into())).collect();
    let mut replies = Replies::new();
    for (shard, reply) in sequencer.query_shards(Q::KIND as u8, requests).await {
        replies.insert(shard, reply.map_err(RequestError::from).and_then(|reply| decode(Q::KIND, reply)));
    }
    replies
}

/// Pairs each shard with a copy of `query`.
pub(crate) fn for_shards<Q: Clone>(shards: impl IntoIterator<Item = ShardId>, query: &Q) -> Vec<(ShardId, Q)> {
    shards.into_iter().map(|shard| (shard, query.clone())).collect()
}

/// Splits shards into this node's replicas and the shards that it must query.
pub(crate) fn split_local(sequencer: &Sequencer, shards: &[ShardId]) -> (Vec<Arc<Shard>>, Vec<ShardId>) {
    let (mut local, mut remote) = (Vec::new(), Vec::new());
    for &shard in shards {
        match sequencer.handle(shard).and_then(|handle| usable_replica(handle)) {
            Some(replica) => local.push(replica),
            None => remote.push(shard),
        }
    }
    (local, remote)
}

/// The local replica, unless it has just opened and is behind what this node has already read from other replicas.
pub(crate) fn usable_replica(shard: &ShardHandle) -> Option<Arc<Shard>> {
    let seen = shard.applied();
    shard.local().filter(|replica| replica.applied() >= seen)
}

fn decode<M: Message + Default>(kind: QueryKind, bytes: Bytes) -> Result<M, RequestError> {
    M::decode(bytes).map_err(|error| {
        tracing::error!(?kind, %error, "cannot decode a query or reply from another node");
        RequestError::new(Code::Internal, "internal server error")
    })
}
