//! The public handle to a shard, wherever its replicas are: its state on this node, and its commands.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwapOption, Guard};
use logstore::id::{ConnectionId, LogIndex, NodeId, ShardId, TimeMs};
use tokio::sync::oneshot;

use super::RouteContext;
use super::builtin::BuiltinQuery;
use super::directory::ReplicaDirectory;
use super::proposals::RemoteProposer;
use super::serve::replica_state;
use crate::runtime::Instant;
use crate::shard::Shard;
use crate::{Clock, Command, Error, Freshness, Level, Outcome, Proposal, ProposalError, ProposalResult, Result};

/// One data shard of the cluster. It uses this node's replica if there is one, and otherwise those of other nodes.
pub struct ShardHandle {
    id: ShardId,
    created: Instant,
    local: ArcSwapOption<Shard>,
    pub(super) directory: Arc<ReplicaDirectory>,
    pub(super) proposals: Arc<RemoteProposer>,
    pub(super) context: Arc<RouteContext>,
}

impl ShardHandle {
    pub(super) fn new(id: ShardId, parent: Option<&Arc<ShardHandle>>, context: &Arc<RouteContext>) -> Arc<ShardHandle> {
        let directory = Arc::new(parent.map_or_else(ReplicaDirectory::new, |parent| parent.directory.for_child()));
        let local = context.replicas.get(id);
        if context.options.transport.is_none() {
            directory.set_nodes(vec![context.options.node]);
        }
        let proposals = RemoteProposer::new(id, directory.clone(), context.clone());
        Arc::new(ShardHandle {
            id,
            created: Instant::runtime_now(),
            local: ArcSwapOption::new(local),
            directory,
            proposals,
            context: context.clone(),
        })
    }

    /// The shard's id.
    pub fn id(&self) -> ShardId {
        self.id
    }

    /// How long ago this process learned that the shard exists.
    #[doc(hidden)]
    pub fn known_for(&self) -> Duration {
        Instant::runtime_now() - self.created
    }

    /// This node's replica of the shard, if one serves now.
    pub fn local(&self) -> Option<Arc<Shard>> {
        self.local.load_full()
    }

    /// The nodes with a serving replica according to the cluster map, preferred leader first.
    pub fn nodes(&self) -> Arc<[NodeId]> {
        self.directory.nodes()
    }

    /// Whether this node is the shard's leader.
    pub fn leads(&self) -> bool {
        self.with_local(Shard::leads).unwrap_or(false)
    }

    /// The shard's leader, as far as this node knows. Without a local replica, that is the leader that the latest
    /// response named.
    pub fn leader(&self) -> Option<NodeId> {
        self.with_local(Shard::leader).unwrap_or_else(|| self.directory.leader())
    }

    /// The highest log index that this node has seen applied, on any replica.
    pub fn applied(&self) -> LogIndex {
        self.with_local(Shard::applied).unwrap_or_default().max(self.directory.applied())
    }

    /// The highest format level that this node has seen the shard at. The shard's level may be higher.
    pub fn level(&self) -> Level {
        self.with_local(Shard::level).unwrap_or_else(|| self.directory.level())
    }

    /// See [`Shard::now`].
    pub fn now(&self) -> TimeMs {
        self.with_local(Shard::now).unwrap_or_else(|| self.context.options.clock.now().max(self.directory.time()))
    }

    /// See [`Shard::is_current`]. True without a local replica, because a read then avoids replicas that are not.
    pub fn is_current(&self) -> bool {
        self.with_local(Shard::is_current).unwrap_or(true)
    }

    /// Whether the shard has replicas on other nodes, in which case reads may be stale.
    pub fn is_replicated(&self) -> bool {
        self.with_local(Shard::is_replicated).unwrap_or(true)
    }

    /// Whether part of the local replica's data is unreadable.
    pub fn is_damaged(&self) -> bool {
        self.with_local(Shard::is_damaged).unwrap_or(false)
    }

    /// Whether the handle has stopped accepting proposals because the node is shutting down.
    pub fn is_stopping(&self) -> bool {
        self.with_local(Shard::is_stopping).unwrap_or_else(|| self.context.replicas.is_closed())
    }

    /// Whether the local replica has stopped, or the node is shutting down without one.
    pub fn is_stopped(&self) -> bool {
        self.with_local(Shard::is_stopped).unwrap_or_else(|| self.context.replicas.is_closed())
    }

    /// Submits commands to the shard's leader. Never blocks and never fails silently: refusals also arrive through
    /// `reply`.
    pub fn propose(&self, proposal: Proposal) {
        match self.local.load().as_deref() {
            Some(shard) => shard.propose(proposal),
            None => self.proposals.propose(proposal),
        }
    }

    /// Proposes one command and waits for its outcome. Later reads through this handle include the command.
    pub async fn execute(&self, command: Command) -> std::result::Result<Outcome, ProposalError> {
        let local = self.local.load();
        if let Some(shard) = local.as_deref() {
            let outcome = shard.execute(command).await;
            self.record_if_closed(shard);
            return outcome;
        }
        let (done, wait) = oneshot::channel();
        let reply = Box::new(move |results: ProposalResult| drop(done.send(results)));
        self.proposals.propose(Proposal { commands: vec![command], pipeline: Vec::new(), reply });
        wait.await.unwrap_or_default().into_iter().next().unwrap_or(Err(ProposalError::NotLeading))
    }

    /// See [`Shard::forget_connection`].
    pub fn forget_connection(&self, connection: ConnectionId) {
        self.with_local(|shard| shard.forget_connection(connection));
        if self.context.connections.remove(connection, self.id) {
            self.proposals.forget(connection);
        }
    }

    /// See [`Shard::seal`]. Waits for the segment file of one replica.
    pub async fn seal(&self) -> Result<u64> {
        match self.local() {
            Some(shard) => shard.seal().await,
            None => self.ask(Freshness::Leader, BuiltinQuery::Seal).await,
        }
    }

    /// See [`Shard::probe`]. Without a local replica, the latency is that on the leader.
    pub async fn probe(&self) -> Result<Duration> {
        match self.local() {
            Some(shard) => shard.probe().await,
            None => self.ask(Freshness::Leader, BuiltinQuery::Probe).await.map(Duration::from_micros),
        }
    }

    /// Like [`ShardHandle::probe`], but writes nothing to a shard that is idle or on other nodes. There, a read barrier
    /// shows that the leader can be reached and has a majority.
    #[doc(hidden)]
    pub async fn check_progress(&self) -> Result<Duration> {
        if let Some(shard) = self.local().filter(|shard| !shard.is_idle_and_writable()) {
            return shard.probe().await;
        }
        let began = Instant::runtime_now();
        self.read_barrier().await?;
        Ok(Instant::runtime_now() - began)
    }

    /// See [`Shard::hand_over`].
    pub async fn hand_over(&self, to: NodeId) -> Result<Duration> {
        if let Some(shard) = self.local() {
            return shard.hand_over(to).await;
        }
        match self.ask::<(u64, Option<String>)>(Freshness::Leader, BuiltinQuery::HandOver(to)).await? {
            (took_us, None) => Ok(Duration::from_micros(took_us)),
            (_, Some(what)) => Err(Error::NotHandedOver { shard: self.id, to, what }),
        }
    }

    /// Sets the local replica once it may serve reads, or clears it when the replica takes no new readers. Calls for one
    /// shard must not be concurrent.
    pub(super) fn set_local(&self, replica: Option<Arc<Shard>>) {
        if self.local().as_ref().map(Arc::as_ptr) == replica.as_ref().map(Arc::as_ptr) {
            return;
        }
        // Record the old replica's position before the switch, for the reads that begin right after it, and again
        // afterwards, for the entries that it applied in between.
        self.with_local(|old| self.directory.record_state(&replica_state(old)));
        if let Some(old) = self.local.swap(replica.clone()) {
            self.directory.record_state(&replica_state(&old));
        }
        self.context.replicas.set(self.id, replica);
    }

    /// Sets the nodes with a serving replica, preferred leader first.
    pub(crate) fn set_nodes(&self, nodes: Vec<NodeId>) {
        self.directory.set_nodes(nodes);
    }

    /// The local replica, unless it is behind what this node has already seen on other replicas. That is the case for a
    /// moment after it opens.
    pub(super) fn readable(&self) -> Guard<Option<Arc<Shard>>> {
        let local = self.local.load();
        let is_behind = local.as_deref().is_some_and(|shard| shard.applied() < self.directory.applied());
        if is_behind { Guard::from_inner(None) } else { local }
    }

    /// Whether `shard` is no longer the local replica.
    pub(super) fn has_closed(&self, shard: &Shard) -> bool {
        self.with_local(|local| !std::ptr::eq(local, shard)).unwrap_or(true)
    }

    /// If `shard` closed while it served a request, makes later reads on other replicas wait for what it had applied.
    pub(super) fn record_if_closed(&self, shard: &Shard) {
        if self.has_closed(shard) {
            self.directory.record_applied(shard.applied());
        }
    }

    fn with_local<T>(&self, read: impl FnOnce(&Shard) -> T) -> Option<T> {
        self.local.load().as_deref().map(read)
    }
}
