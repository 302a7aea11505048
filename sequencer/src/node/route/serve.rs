//! Answers queries from the replicas on this node, for other nodes and for this one.
//!
//! Invariants: a handler runs only once its replica is as fresh as the query demands. The state that comes with its
//! answer is read afterwards, so it covers everything that the handler saw.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture, join_all};
use hashbrown::HashMap;
use parking_lot::RwLock;
use skein_model::{Code, RequestError};

use super::builtin::{self, BUILTIN_KIND};
use super::{RouteContext, ShardRouter};
use crate::node::Sequencer;
use crate::rpc::Replicas;
use crate::rpc::codec::query::{Answer, Query, ReplicaState, decode_batch, encode_batch};
use crate::shard::Shard;
use crate::{Freshness, ShardTable, runtime};

/// Maximum bytes of all requests, or of all responses, in one call. The rest of an RPC message is left for headers.
pub(super) const PAYLOAD_BYTES_MAX: usize = 7 << 20;
/// How long a query waits for this node's replica to become fresh enough, before the caller tries another one.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

type QueryHandler = dyn Fn(Arc<Shard>, Bytes) -> BoxFuture<'static, Result<Bytes, RequestError>> + Send + Sync;

/// The handlers that higher layers have installed, by query kind.
#[derive(Default)]
pub(super) struct QueryHandlers(RwLock<HashMap<u8, Arc<QueryHandler>>>);

impl QueryHandlers {
    pub(super) fn clear(&self) {
        let handlers = std::mem::take(&mut *self.0.write());
        // A handler may hold the last reference to the sequencer, whose router calls this method when it is dropped.
        drop(handlers);
    }

    fn get(&self, kind: u8) -> Option<Arc<QueryHandler>> {
        if kind == BUILTIN_KIND {
            return Some(Arc::new(|shard: Arc<Shard>, request: Bytes| builtin::answer(shard, request).boxed()));
        }
        self.0.read().get(&kind).cloned()
    }
}

impl Sequencer {
    /// Installs the handler that answers queries of one `kind` from the replicas on this node. Every node must install
    /// it; until then, its queries go to other replicas. Kinds below 32 belong to this crate.
    ///
    /// A query may be repeated after a failure, so the handler can run twice. It has 30 seconds, and its response at most
    /// 7 MiB. The handler is dropped at [`Sequencer::shutdown`].
    pub fn set_query_handler(
        &self,
        kind: u8,
        handler: impl Fn(Arc<Shard>, Bytes) -> BoxFuture<'static, Result<Bytes, RequestError>> + Send + Sync + 'static,
    ) {
        self.router.set_query_handler(kind, handler);
    }
}

impl ShardRouter {
    /// See [`Sequencer::set_query_handler`].
    pub(crate) fn set_query_handler(
        &self,
        kind: u8,
        handler: impl Fn(Arc<Shard>, Bytes) -> BoxFuture<'static, Result<Bytes, RequestError>> + Send + Sync + 'static,
    ) {
        assert_ne!(kind, BUILTIN_KIND, "this query kind is reserved for the reads of shard handles");
        let replaced = self.context.handlers.0.write().insert(kind, Arc::new(handler));
        drop(replaced);
    }

    /// Starts to answer the queries that other nodes send through `replicas`.
    pub(crate) fn serve_peers(&self, replicas: &Replicas) {
        let context = Arc::downgrade(&self.context);
        replicas.shard_queries().set_handler(Box::new(move |queries| {
            let context = context.upgrade();
            async move { context.ok_or_else(|| "the node is stopping".to_owned())?.answer_peer(queries).await }.boxed()
        }));
    }
}

impl RouteContext {
    async fn answer_peer(&self, queries: Bytes) -> Result<Bytes, String> {
        let queries = decode_batch::<Query>(&queries)
            .map_err(|wrong| format!("malformed queries at byte {}: expected {}", wrong.offset, wrong.what))?;
        let answers: Vec<_> = queries.iter().map(|query| self.answer(query)).collect();
        Ok(encode_batch(&fit_in_one_call(join_all(answers).await)))
    }

    /// Answers a query from the local replica of its shard.
    pub(super) async fn answer(&self, query: &Query) -> Answer {
        if let Some(table) = self.table_if_retired(query.shard) {
            return Answer::Retired { table: ShardTable::clone(&table) };
        }
        let Some((shard, handler)) = self.replicas.get(query.shard).zip(self.handlers.get(query.kind)) else {
            return Answer::NotHere;
        };
        let is_fresh = becomes_fresh(&shard, query).await;
        let result = OptionFuture::from(is_fresh.then(|| handler(shard.clone(), query.request.clone()))).await;
        match result {
            _ if shard.is_retired() => Answer::Retired { table: shard.read(|state, _| state.shard_table()) },
            None => Answer::NotFresh { leader: shard.leader() },
            Some(Ok(response)) => Answer::Done { replica: replica_state(&shard), response },
            // The replica closed under the handler, so another one may succeed.
            Some(Err(_)) if shard.is_replicated() && shard.is_stopping() => Answer::NotHere,
            Some(Err(error)) => Answer::Failed { replica: replica_state(&shard), error },
        }
    }
}

/// Waits briefly until `shard` may answer `query`, and returns whether it may.
async fn becomes_fresh(shard: &Shard, query: &Query) -> bool {
    let is_fresh = match query.freshness {
        Freshness::Monotonic => true,
        Freshness::Leader => shard.leads() || !shard.is_replicated(),
        Freshness::Linearizable => {
            matches!(runtime::within(CATCH_UP_TIMEOUT, shard.read_barrier()).await, Some(Ok(())))
        }
    };
    if !is_fresh || shard.applied() >= query.applied_min {
        return is_fresh;
    }
    shard.wait_for(CATCH_UP_TIMEOUT, |state| (state.applied() >= query.applied_min).then_some(())).await.is_some()
}

/// Defers the responses that do not fit beside the earlier ones, and fails those that would not even fit alone.
fn fit_in_one_call(mut answers: Vec<Answer>) -> Vec<Answer> {
    let mut room = PAYLOAD_BYTES_MAX;
    for answer in &mut answers {
        let Answer::Done { replica, response } = answer else { continue };
        let (replica, bytes) = (*replica, response.len());
        if bytes > PAYLOAD_BYTES_MAX {
            let message = format!("a response of {bytes} bytes is too large to send between nodes; ask for less");
            *answer = Answer::Failed { replica, error: RequestError::new(Code::TooMany, message) };
        } else if bytes > room {
            *answer = Answer::Deferred;
        } else {
            room -= bytes;
        }
    }
    answers
}

pub(super) fn replica_state(shard: &Shard) -> ReplicaState {
    let (applied, time, level) =
        shard.read(|state, _| (state.applied().min(shard.core.last_served()), state.time(), state.level()));
    ReplicaState { applied, time, level: level.0, leader: shard.leader(), is_current: shard.is_current() }
}
