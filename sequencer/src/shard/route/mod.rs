//! Reaches every shard of the cluster from this node, whether or not the node has a replica of it.
//!
//! ```text
//!                        ┌── local replica ──▶ Shard
//!   ShardHandle ─────────┤
//!                        └── none ──┬── proposals ──▶ the shard's leader
//!                                   └── queries ────▶ any replica that is fresh enough
//! ```
//!
//! | Module | Purpose |
//! |---|---|
//! | `handle`, `reads` | The public [`ShardHandle`] |
//! | `directory` | What this node knows about a shard's replicas on other nodes |
//! | `proposals` | Forwards proposals without a local replica |
//! | `query` | Sends queries, and fails over between replicas |
//! | `serve`, `builtin`, `layouts` | Answers queries from local replicas |
//! | `local` | The set of local replicas, and the tasks that follow it |
//!
//! Invariants:
//!
//! - Reads through a handle are monotonic and include this node's answered commands, as on a local follower. This also
//!   holds when a replica opens or closes on this node.
//! - A shard that cannot be reached is an error that names the shard, never an empty result.

mod ailment;
mod builtin;
mod directory;
mod handle;
mod layouts;
mod local;
mod proposals;
mod query;
mod reads;
mod serve;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use logstore::id::{Bucket, ConnectionId, ConversationId, MediaId, NodeId, ShardId};
use tokio::sync::Semaphore;

pub use handle::ShardHandle;
use local::LocalReplicas;
pub use local::ReplicaTasks;
use proposals::RemoteConnections;
use serve::QueryHandlers;

use crate::raft::clock::ClusterClock;
use crate::raft::transport::Transport;
pub(crate) use crate::shard::forward::ForwardLimits;
use crate::shard::{Sequencer, Shard};
use crate::{Error, Result, ShardScale};

/// Maximum calls with queries that one node has in flight. Further queries are refused as busy.
const QUERY_CALLS_MAX: usize = 1 << 14;

/// What a [`ShardRouter`] needs from its node.
pub(crate) struct RouterOptions {
    pub(crate) node: NodeId,
    /// `None` on a node that has no peers.
    pub(crate) transport: Option<Arc<dyn Transport>>,
    pub(crate) clock: Arc<ClusterClock>,
    /// Limits the proposals that wait for one remote shard.
    pub(crate) limits: ForwardLimits,
}

/// The handles of all data shards, and the table that assigns buckets to them.
pub(crate) struct ShardRouter {
    /// Ascending by shard id.
    handles: Vec<Arc<ShardHandle>>,
    /// Maps each bucket (a hash range of conversations and users) to an index in `handles`.
    table: Box<[u16]>,
    context: Arc<RouteContext>,
}

/// The state that all handles of a node share.
struct RouteContext {
    options: RouterOptions,
    replicas: Arc<LocalReplicas>,
    handlers: QueryHandlers,
    connections: RemoteConnections,
    query_calls: Semaphore,
}

impl ShardRouter {
    /// Creates a handle for each shard in the bucket table `ranges`. `replicas` are the local replicas that already
    /// serve. Fails if a bucket has no owner.
    pub(crate) fn new(
        options: RouterOptions,
        ranges: &[(Bucket, Bucket, ShardId)],
        replicas: &[Arc<Shard>],
    ) -> Result<Arc<ShardRouter>> {
        let owners = ranges.iter().map(|(.., shard)| *shard);
        let mut ids: Vec<ShardId> = owners.chain(replicas.iter().map(|shard| shard.id())).collect();
        ids.sort_unstable();
        ids.dedup();
        let table = index_buckets(ranges, &ids)?;
        let context = Arc::new(RouteContext {
            options,
            replicas: LocalReplicas::new(replicas),
            handlers: QueryHandlers::default(),
            connections: RemoteConnections::default(),
            query_calls: Semaphore::new(QUERY_CALLS_MAX),
        });
        let handles = ids.into_iter().map(|id| ShardHandle::new(id, context.replicas.get(id), &context)).collect();
        Ok(Arc::new(ShardRouter { handles, table, context }))
    }

    /// The handles of all data shards, ascending by id.
    pub(crate) fn handles(&self) -> &[Arc<ShardHandle>] {
        &self.handles
    }

    /// The handle of a data shard.
    pub(crate) fn handle(&self, id: ShardId) -> Option<&Arc<ShardHandle>> {
        self.handles.binary_search_by_key(&id, |handle| handle.id()).ok().map(|index| &self.handles[index])
    }

    /// The handle of the shard that owns a bucket.
    pub(crate) fn handle_of_bucket(&self, bucket: Bucket) -> &Arc<ShardHandle> {
        &self.handles[usize::from(self.table[usize::from(bucket.0)])]
    }

    /// Refuses further proposals to remote shards, ends the tasks of [`ShardRouter::for_each_replica`], and drops the
    /// query handlers, which may refer to the sequencer.
    pub(crate) fn close(&self) {
        self.context.replicas.close();
        self.context.handlers.clear();
    }
}

impl Drop for ShardRouter {
    fn drop(&mut self) {
        self.close();
    }
}

/// Maps each bucket to the index of its owner in `ids`, which is sorted.
fn index_buckets(ranges: &[(Bucket, Bucket, ShardId)], ids: &[ShardId]) -> Result<Box<[u16]>> {
    const NO_OWNER: u16 = u16::MAX;
    let mut table = vec![NO_OWNER; Bucket::COUNT].into_boxed_slice();
    for (first, last, owner) in ranges {
        let index = ids.partition_point(|id| id < owner);
        table[usize::from(first.0)..=usize::from(last.0)].fill(index as u16);
    }
    match table.iter().position(|index| *index == NO_OWNER) {
        Some(bucket) => Err(Error::NoOwner(Bucket(bucket as u16))),
        None => Ok(table),
    }
}

impl Sequencer {
    /// The handles of all data shards of the cluster, in order of shard id.
    pub fn handles(&self) -> &[Arc<ShardHandle>] {
        self.router.handles()
    }

    /// The factor by which this cluster multiplies its limits per shard.
    #[doc(hidden)]
    pub fn shard_scale(&self) -> ShardScale {
        ShardScale::for_shards(self.handles().len())
    }

    /// The handle of a data shard. `None` if the cluster has no such shard.
    pub fn handle(&self, id: ShardId) -> Option<&Arc<ShardHandle>> {
        self.router.handle(id)
    }

    /// The handle of the shard that stores a conversation.
    pub fn handle_of(&self, conversation: ConversationId) -> &Arc<ShardHandle> {
        self.router.handle_of_bucket(conversation.bucket())
    }

    /// The handle of the shard that stores a media file's metadata.
    pub fn handle_of_media(&self, media: MediaId) -> &Arc<ShardHandle> {
        self.router.handle_of_bucket(media.home())
    }

    /// The first bucket (hash range) of each contiguous run of buckets, with the shard that owns the run, in ascending
    /// order. Ownership does not change while the sequencer runs.
    pub fn handle_ranges(&self) -> Vec<(Bucket, Arc<ShardHandle>)> {
        let table = &self.router.table;
        let firsts = (0..table.len()).filter(|&at| at == 0 || table[at] != table[at - 1]).map(|at| Bucket(at as u16));
        firsts.map(|first| (first, self.router.handle_of_bucket(first).clone())).collect()
    }

    /// Whether the cluster places each shard on some of its nodes, instead of on all of them.
    pub fn has_placement(&self) -> bool {
        let lacks_replicas = || self.router.context.replicas.current().len() < self.handles().len();
        self.membership.is_some()
            && (lacks_replicas() || self.cluster_map().is_some_and(|map| map.replica_count().is_some()))
    }

    /// Drops a closed connection's pipeline state (the next messages expected from it) wherever it has any.
    pub fn forget_connection(&self, connection: ConnectionId) {
        let context = &self.router.context;
        context.replicas.current().iter().for_each(|shard| shard.forget_connection(connection));
        let remote = context.connections.remove_all(connection);
        remote.into_iter().filter_map(|id| self.handle(id)).for_each(|handle| handle.proposals.forget(connection));
    }
}
