//! Sends queries to a shard's replicas, and fails over from one to the next.
//!
//! Invariants: a query carries the highest log index that this node has seen applied, and no replica behind that index
//! answers it. A handler's error is final; every other failure leads to the next replica.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use logstore::id::{NodeId, ShardId};

use super::builtin::{BUILTIN_KIND, BuiltinQuery, encode};
use super::directory::Role;
use super::serve::PAYLOAD_BYTES_MAX;
use super::{RouteContext, ShardHandle, ShardRouter};
use crate::node::Sequencer;
use crate::rpc::codec::query::{Answer, Query, decode_batch, encode_batch};
use crate::runtime::{self, Instant};
use crate::{Error, Freshness, ProposalError, Result};

/// How long a query keeps trying while some replica's node responds. This is enough for two failed elections and a
/// successful one.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay after all replicas have been tried in vain.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Why a node did not serve a query.
struct Miss {
    why: String,
    /// Whether the node responded. If so, it may be able to serve the query soon.
    has_responded: bool,
}

/// The final result of a query, or the reason to ask another node.
type Attempt = std::result::Result<Result<Bytes>, Miss>;

/// Why a call with queries has no answers.
pub(super) enum CallError {
    /// This node has too many calls in flight.
    Busy,
    Failed(String),
}

impl ShardHandle {
    /// Runs the handler of `kind` (see [`Sequencer::set_query_handler`]) on one replica, preferably the local one. The
    /// handler's error comes back as [`Error::Query`].
    pub fn query(&self, kind: u8, request: Bytes) -> BoxFuture<'_, Result<Bytes>> {
        self.query_with(Freshness::Monotonic, kind, request)
    }

    /// Like [`ShardHandle::query`], on a replica whose state has the given freshness.
    pub fn query_with(&self, freshness: Freshness, kind: u8, request: Bytes) -> BoxFuture<'_, Result<Bytes>> {
        self.send_with_failover(self.new_query(freshness, kind, request)).boxed()
    }

    /// Like [`ShardHandle::query`], but only the replica on `node` is asked, and only once.
    pub async fn query_on(&self, node: NodeId, kind: u8, request: Bytes) -> Result<Bytes> {
        let query = self.new_query(Freshness::Monotonic, kind, request);
        self.send_to(node, &query).boxed().await.unwrap_or_else(|miss| Err(self.unreachable(miss.why)))
    }

    fn new_query(&self, freshness: Freshness, kind: u8, request: Bytes) -> Query {
        Query { shard: self.id(), kind, freshness, applied_min: self.applied(), request }
    }

    async fn send_with_failover(&self, query: Query) -> Result<Bytes> {
        let began = Instant::runtime_now();
        let is_over = || Instant::runtime_now() - began >= FAILOVER_TIMEOUT || self.context.replicas.is_closed();
        loop {
            if self.context.table_if_retired(self.id()).is_some() {
                return Err(Error::Retired { shard: self.id() });
            }
            let (mut why, mut may_recover) =
                ("no node is known to hold a replica".to_owned(), self.is_child_due_here());
            for node in self.nodes_to_ask(query.freshness) {
                match self.send_to(node, &query).await {
                    Ok(result) => return result,
                    Err(miss) if is_over() => return Err(self.unreachable(miss.why)),
                    Err(miss) => (why, may_recover) = (miss.why, may_recover || miss.has_responded),
                }
            }
            if !may_recover {
                return Err(self.unreachable(why));
            }
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    /// Whether the shard comes from a split, and this node should hold it. Its replica may then open at any moment.
    fn is_child_due_here(&self) -> bool {
        self.context.router.upgrade().is_some_and(|router| router.table().parent(self.id()).is_some())
            && self.nodes().contains(&self.context.options.node)
    }

    /// The nodes to ask, best first. This node comes first if its replica can probably answer.
    fn nodes_to_ask(&self, freshness: Freshness) -> Vec<NodeId> {
        let options = &self.context.options;
        let mut nodes = self.directory.candidates(role_for(freshness), options);
        if let Some(local) = self.local() {
            let leader = local.leader().filter(|leader| freshness == Freshness::Leader && *leader != options.node);
            nodes.retain(|node| Some(*node) != leader);
            nodes.splice(0..0, leader.into_iter().chain([options.node]));
        }
        nodes
    }

    async fn send_to(&self, node: NodeId, query: &Query) -> Attempt {
        if node == self.context.options.node {
            return self.handle_answer(node, query, Ok(self.context.answer(query).await));
        }
        match self.context.call(node, std::slice::from_ref(query)).await {
            Ok(mut answers) => self.handle_answer(node, query, Ok(answers.swap_remove(0))),
            Err(CallError::Failed(why)) => self.handle_answer(node, query, Err(why)),
            Err(CallError::Busy) => Ok(Err(Error::Refused { shard: self.id(), why: ProposalError::QueueFull })),
        }
    }

    /// Learns from a node's answer, or from the reason why there is none.
    fn handle_answer(&self, node: NodeId, query: &Query, answer: std::result::Result<Answer, String>) -> Attempt {
        let (role, options) = (role_for(query.freshness), &self.context.options);
        let miss = |why: &str, has_responded| {
            self.directory.record_failure(role, node, options);
            Err(Miss { why: format!("node {node}: {why}"), has_responded })
        };
        let (replica, result) = match answer {
            Ok(Answer::Done { replica, response }) => (replica, Ok(response)),
            Ok(Answer::Failed { replica, error }) => (replica, Err(Error::Query { shard: self.id(), error })),
            Ok(Answer::Retired { table }) => {
                self.context.adopt(table);
                return Ok(Err(Error::Retired { shard: self.id() }));
            }
            Ok(Answer::NotHere) => return miss("no replica serves there", true),
            Ok(Answer::NotFresh { leader }) => {
                let missed = miss("the replica is behind, or has no leader", true);
                leader
                    .filter(|leader| *leader != node)
                    .into_iter()
                    .for_each(|leader| self.directory.record_leader(leader));
                return missed;
            }
            Ok(Answer::Deferred) => return Err(Miss { why: "the response was deferred".into(), has_responded: true }),
            Err(why) => return miss(&why, false),
        };
        // While a local replica serves, only a read barrier may raise the index that reads need. Otherwise every query
        // to the leader would send the next local reads to other nodes.
        if self.readable().is_none() || query.freshness == Freshness::Linearizable {
            self.directory.record_state(&replica);
        }
        if !replica.is_current {
            self.directory.record_failure(role, node, options);
        }
        Ok(result)
    }

    fn unreachable(&self, why: String) -> Error {
        Error::Unreachable { shard: self.id(), why }
    }
}

fn role_for(freshness: Freshness) -> Role {
    if freshness == Freshness::Leader { Role::Leader } else { Role::Reader }
}

impl RouteContext {
    /// Sends queries to another node in one call. Returns one answer per query.
    pub(super) async fn call(&self, node: NodeId, queries: &[Query]) -> std::result::Result<Vec<Answer>, CallError> {
        let failed = |why: &str| CallError::Failed(why.to_owned());
        let transport = self.options.transport.as_ref().ok_or_else(|| failed("this node is not part of a cluster"))?;
        let _in_flight = self.query_calls.try_acquire().map_err(|_| CallError::Busy)?;
        let response = transport.query_shards(node, encode_batch(queries)).await.map_err(CallError::Failed)?;
        let answers = decode_batch::<Answer>(&response).ok().filter(|answers| answers.len() == queries.len());
        answers.ok_or_else(|| failed("its response cannot be decoded"))
    }
}

/// A query of a batch, with its position in the batch.
type BatchedQuery<'a> = (usize, &'a Arc<ShardHandle>, Query);

impl Sequencer {
    /// Like [`ShardHandle::query`] for many shards, with one call to each node. The results are in the order of
    /// `requests`.
    pub fn query_shards(
        &self,
        kind: u8,
        requests: Vec<(ShardId, Bytes)>,
    ) -> BoxFuture<'_, Vec<(ShardId, Result<Bytes>)>> {
        self.query_shards_with(Freshness::Monotonic, kind, requests)
    }

    /// Like [`Sequencer::query_shards`], on replicas whose state has the given freshness.
    pub fn query_shards_with(
        &self,
        freshness: Freshness,
        kind: u8,
        requests: Vec<(ShardId, Bytes)>,
    ) -> BoxFuture<'_, Vec<(ShardId, Result<Bytes>)>> {
        self.router.query_shards(freshness, kind, requests)
    }

    /// Like [`ShardHandle::read_barrier`] for many shards, with one call to each node. The results are in the order of
    /// `shards`.
    pub async fn read_barriers(&self, shards: Vec<ShardId>) -> Vec<(ShardId, Result<()>)> {
        let request = encode(&BuiltinQuery::Nothing);
        let requests = shards.into_iter().map(|shard| (shard, request.clone())).collect();
        let results = self.query_shards_with(Freshness::Linearizable, BUILTIN_KIND, requests).await;
        results.into_iter().map(|(shard, result)| (shard, result.map(drop))).collect()
    }
}

impl ShardRouter {
    /// See [`Sequencer::query_shards_with`].
    pub(crate) fn query_shards(
        &self,
        freshness: Freshness,
        kind: u8,
        requests: Vec<(ShardId, Bytes)>,
    ) -> BoxFuture<'_, Vec<(ShardId, Result<Bytes>)>> {
        let mut results: Vec<_> = requests.iter().map(|(shard, _)| (*shard, Err(Error::NoSuchShard(*shard)))).collect();
        let mut by_node = BTreeMap::<Option<NodeId>, Vec<BatchedQuery<'_>>>::new();
        let context = &self.context;
        for (position, (shard, request)) in requests.into_iter().enumerate() {
            let Some(handle) = self.handle(shard) else { continue };
            let peer = handle.nodes_to_ask(freshness).first().copied().filter(|node| *node != context.options.node);
            by_node.entry(peer).or_default().push((position, handle, handle.new_query(freshness, kind, request)));
        }
        let calls: Vec<_> =
            by_node.into_iter().map(|(peer, queries)| send_batch(context, peer, queries).boxed()).collect();
        Box::pin(async move {
            for (position, result) in join_all(calls).await.into_iter().flatten() {
                results[position].1 = result;
            }
            results
        })
    }
}

/// Sends queries to `peer` in one call. Those that it does not serve, or all if there is no peer, go on one by one.
async fn send_batch(
    context: &RouteContext,
    peer: Option<NodeId>,
    batch: Vec<BatchedQuery<'_>>,
) -> Vec<(usize, Result<Bytes>)> {
    let queries: Vec<Query> = batch.iter().map(|(.., query)| query.clone()).collect();
    let fits = queries.iter().map(|query| query.request.len()).sum::<usize>() <= PAYLOAD_BYTES_MAX;
    let mut answers = Vec::new();
    if let Some(node) = peer.filter(|_| fits) {
        answers = match context.call(node, &queries).await {
            Ok(answers) => answers.into_iter().map(Ok).collect(),
            Err(CallError::Failed(why)) => vec![Err(why); queries.len()],
            Err(CallError::Busy) => Vec::new(),
        };
    }
    let (mut answers, mut results) = (answers.into_iter(), Vec::new());
    for (position, handle, query) in batch {
        let served =
            peer.zip(answers.next()).and_then(|(node, answer)| handle.handle_answer(node, &query, answer).ok());
        results.push(async move {
            match served {
                Some(result) => (position, result),
                None => (position, handle.send_with_failover(query).await),
            }
        });
    }
    join_all(results).await
}
