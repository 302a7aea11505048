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
//! | `table` | Which shard owns each bucket, as shards are split |
//! | `owner`, `retry` | Repeats a step at the children of a shard that has been split |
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
mod owner;
mod proposals;
mod query;
mod reads;
mod retry;
mod serve;
mod table;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Weak};

use logstore::id::{Bucket, ConnectionId, ConversationId, MediaId, NodeId, ShardId};
use tokio::sync::Semaphore;

pub use handle::ShardHandle;
use local::LocalReplicas;
pub use local::ReplicaTasks;
pub use owner::BucketOwner;
use proposals::RemoteConnections;
pub use retry::SplitError;
use serve::QueryHandlers;
use table::Routes;

use crate::node::Sequencer;
use crate::raft::clock::ClusterClock;
use crate::raft::transport::Transport;
use crate::shard::Shard;
pub(crate) use crate::shard::forward::ForwardLimits;
use crate::{ShardScale, ShardTable};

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
    routes: Routes,
    context: Arc<RouteContext>,
}

/// The state that all handles of a node share.
struct RouteContext {
    options: RouterOptions,
    router: Weak<ShardRouter>,
    replicas: Arc<LocalReplicas>,
    handlers: QueryHandlers,
    connections: RemoteConnections,
    query_calls: Semaphore,
}

impl RouteContext {
    /// This node's table, if it shows that `shard` has been split.
    fn table_if_retired(&self, shard: ShardId) -> Option<Arc<ShardTable>> {
        Some(self.router.upgrade()?.table()).filter(|table| table.is_retired(shard)).cloned()
    }

    fn adopt(&self, table: ShardTable) {
        if let Some(router) = self.router.upgrade() {
            router.adopt(table);
        }
    }
}

impl ShardRouter {
    /// Creates a handle for each shard in `table`, or in a newer table of one of the local `replicas` that already serve.
    pub(crate) fn new(options: RouterOptions, table: &ShardTable, replicas: &[Arc<Shard>]) -> Arc<ShardRouter> {
        let router = Arc::new_cyclic(|router| {
            let context = Arc::new(RouteContext {
                options,
                router: router.clone(),
                replicas: LocalReplicas::new(replicas),
                handlers: QueryHandlers::default(),
                connections: RemoteConnections::default(),
                query_calls: Semaphore::new(QUERY_CALLS_MAX),
            });
            ShardRouter { routes: Routes::new(table.clone(), &context), context }
        });
        replicas.iter().for_each(|replica| router.adopt_table_of(replica));
        router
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

impl Sequencer {
    /// The handles of all data shards of the cluster, in order of shard id. Shards that have been split are left out,
    /// so a position in the list is not an id.
    pub fn handles(&self) -> &[Arc<ShardHandle>] {
        self.router.handles()
    }

    /// The factor by which this cluster multiplies its limits per shard.
    #[doc(hidden)]
    pub fn shard_scale(&self) -> ShardScale {
        ShardScale::for_shards(self.handles().len())
    }

    /// The handle of a data shard. `None` if the cluster never had such a shard.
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
    /// order. A split changes the result.
    pub fn handle_ranges(&self) -> Vec<(Bucket, Arc<ShardHandle>)> {
        let ranges = self.router.table().ranges().into_iter();
        ranges.filter_map(|(first, _, owner)| Some((first, self.handle(owner)?.clone()))).collect()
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
