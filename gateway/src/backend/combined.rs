//! The [`Core`] of a gateway that runs on a node of a cluster. Requests and sends go to the node's own handlers. Live
//! deliveries come directly from the node for as long as it stores every shard, and from [`Sources`] afterwards.
//!
//! Invariants:
//!
//! - The change to sources happens once and closes no connection. It is not undone if the node gets all shards again.
//! - A subscription or device that reaches the node's own tables during the change is removed again.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use fanout::service::{Done, Outgoing};
use fanout::tail::{Device, GatewayId, Listener, Subscription};
use futures::FutureExt;
use futures::future::{self, BoxFuture};
use logstore::id::{ConnectionId, HistoryId, NodeId, ShardId, UserId};
use tokio_util::task::AbortOnDropHandle;

use super::link::{LinkServer, LinkTarget, Placement, ShardRanges, serves_all_shards};
use super::local::LocalCore;
use super::source::{Dial, Sources};
use super::{
    Answer, Caller, ConnectionHandle, Core, GatewayHandle, Missed, Positions, SubscribeError, is_presence_request,
    runs_where_device_is,
};
use crate::wire::operation::Operation;

/// Interval at which the node's view of the shards' nodes is read.
const PLACEMENT_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The core of a gateway of type `G` on a node that has both roles.
pub(crate) struct CombinedCore<G> {
    local: Arc<LocalCore>,
    gateway: OnceLock<Weak<G>>,
    /// Set once the node does not store every shard.
    sources: OnceLock<Arc<Sources<G>>>,
}

/// A node's part in delivery between nodes: it is a source for other nodes' gateways, and finds sources for its own.
/// Dropping this ends both.
pub(crate) struct NodeLinks {
    server: LinkServer,
    _finding_sources: AbortOnDropHandle<()>,
}

impl NodeLinks {
    /// Ends the links of other nodes, so that their gateways move to other replicas.
    pub(crate) fn stop_serving(&self) {
        self.server.stop();
    }
}

impl<G: GatewayHandle> CombinedCore<G> {
    pub(crate) fn new(local: Arc<LocalCore>) -> Arc<CombinedCore<G>> {
        Arc::new(CombinedCore { local, gateway: OnceLock::new(), sources: OnceLock::new() })
    }

    /// Starts the deliveries to this node's gateway and to those of other nodes. Called once, after
    /// [`LocalCore::deliver_to`]. A node that takes no clients passes `false` for `has_clients`.
    pub(crate) fn start(self: &Arc<Self>, gateway: &Arc<G>, has_clients: bool) -> NodeLinks {
        let _ = self.gateway.set(Arc::downgrade(gateway));
        let (core, gateway, id) = (self.clone(), Arc::downgrade(gateway), gateway.id());
        let finding_sources = tokio::spawn(async move {
            if has_clients {
                core.find_sources_when_needed(gateway, id).await;
            }
        });
        NodeLinks {
            server: LinkServer::serve_peers(self.local.clone(), self.node()),
            _finding_sources: AbortOnDropHandle::new(finding_sources),
        }
    }

    async fn find_sources_when_needed(&self, gateway: Weak<G>, id: GatewayId) {
        while serves_all_shards(self.local.sequencer(), self.node()) {
            tokio::time::sleep(PLACEMENT_POLL_INTERVAL).await;
        }
        tracing::info!("this node does not store every shard: its gateway now chooses a replica for each");
        let sources = self.begin_using_sources(gateway);
        self.local.tails.stop_delivering_to(id).await;
        let follow_placement = async {
            loop {
                tokio::time::sleep(PLACEMENT_POLL_INTERVAL).await;
                sources.set_placement(Arc::new(self.placement()));
            }
        };
        tokio::select! {
            _ = future::join(self.local.tails.unregister(id), follow_placement) => {}
            () = sources.clone().maintain(self.dial()) => {}
        }
    }

    /// Directs new subscriptions to sources, which resume from what the node has delivered so far.
    fn begin_using_sources(&self, gateway: Weak<G>) -> Arc<Sources<G>> {
        // Read the watermarks first. Once the sources are set, connections may be detached from the node's own tables,
        // and later entries would be missing for them.
        let mut delivered = vec![None; self.local.sequencer().handles().len()];
        for (shard, index) in self.local.tails.dispatched() {
            delivered[usize::from(shard.0)] = Some(index);
        }
        let ranges = ShardRanges::of(self.local.sequencer());
        let sources = Sources::new(gateway, Some(self.local.clone()), ranges, self.placement(), &delivered);
        self.sources.get_or_init(|| sources).clone()
    }

    fn placement(&self) -> Placement {
        Placement::of(self.local.sequencer(), Some(self.node()))
    }

    fn dial(&self) -> Dial {
        let sequencer = self.local.sequencer.clone();
        Arc::new(move |node: NodeId| {
            let target = sequencer.link_channel(node).map(|peer| LinkTarget::of_peer(node, peer));
            future::ready(target.ok_or_else(|| format!("node {node} is not a peer of this node"))).boxed()
        })
    }

    fn node(&self) -> NodeId {
        self.local.about().node()
    }

    /// Removes a connection from the node's own tables if the gateway has changed to sources, because those tables may
    /// have been cleaned up before the connection was added. Returns the sources in that case.
    fn undo_if_using_sources(&self, listener: Listener, user: UserId) -> Option<&Arc<Sources<G>>> {
        self.sources.get().inspect(|_| self.local.tails.detach(listener.gateway, listener.connection, user))
    }

    /// Runs a request where the caller's device is. Records a presence request, so that it can be repeated elsewhere.
    async fn answer_where_device_is(self: Arc<Self>, caller: Caller, operation: Operation, body: Bytes) -> Answer {
        let gateway = self.gateway.get().and_then(Weak::upgrade);
        let asker = gateway.as_ref().and_then(|gateway| gateway.connection(caller.connection));
        let answer = match self.sources.get() {
            Some(sources) => sources.answer_where_device_is(caller, asker.as_deref(), operation, body.clone()).await,
            None => self.local.clone().answer(caller, operation, body.clone()).await,
        }?;
        if let Some((asker, gateway)) = asker.zip(gateway).filter(|_| is_presence_request(operation)) {
            asker.record_presence_request(operation, &body, gateway.now());
        }
        Ok(answer)
    }
}

impl<G: GatewayHandle> Core for CombinedCore<G> {
    fn history(&self) -> HistoryId {
        self.local.history()
    }

    fn shards(&self) -> Arc<[ShardId]> {
        self.local.shards()
    }

    fn place_index_shard(&self, user: UserId) -> Option<ShardId> {
        self.local.place_index_shard(user)
    }

    /// Always false: the gateway verifies tokens with the node's keys, and other nodes trust this one.
    fn verifies_tokens(&self) -> bool {
        false
    }

    fn register_token(&self, _: &dyn ConnectionHandle, _: &str) {}

    fn answer_now(&self, caller: Caller, operation: Operation, body: &Bytes) -> Option<Answer> {
        self.local.answer_now(caller, operation, body)
    }

    fn answer(self: Arc<Self>, caller: Caller, operation: Operation, body: Bytes) -> BoxFuture<'static, Answer> {
        if runs_where_device_is(caller.role, operation) {
            return self.answer_where_device_is(caller, operation, body).boxed();
        }
        self.local.clone().answer(caller, operation, body)
    }

    fn send(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: Done) {
        self.local.send(sender, origin, messages, done);
    }

    fn register_device(self: Arc<Self>, user: UserId, device: Arc<Device>) {
        let listener = Listener { gateway: device.gateway, connection: device.connection };
        let sources = self.sources.get().or_else(|| {
            self.local.clone().register_device(user, device.clone());
            self.undo_if_using_sources(listener, user)
        });
        if let Some(sources) = sources {
            sources.register_device(user, &device);
        }
    }

    fn subscribe_to_all(&self, listener: Listener, user: UserId, cursors: Positions) -> BoxFuture<'_, Positions> {
        if let Some(sources) = self.sources.get() {
            return sources.subscribe_to_all(listener.connection, user, cursors).boxed();
        }
        let unchanged = self.local.tails.announce_to_all(listener, user, &cursors);
        self.undo_if_using_sources(listener, user);
        future::ready(unchanged).boxed()
    }

    fn subscribe(&self, shard: ShardId, subscription: Subscription) -> BoxFuture<'_, Result<Missed, SubscribeError>> {
        if let Some(sources) = self.sources.get() {
            return sources.subscribe(shard, subscription).boxed();
        }
        let Subscription { gateway, connection, user, .. } = subscription;
        let undo = move |_: &Result<Missed, SubscribeError>| {
            self.undo_if_using_sources(Listener { gateway, connection }, user);
        };
        self.local.subscribe(shard, subscription).inspect(undo).boxed()
    }

    fn detach(&self, gateway: GatewayId, connection: ConnectionId, user: UserId, shards: &[ShardId]) {
        match self.sources.get() {
            Some(sources) => sources.detach(connection, user, shards),
            None => self.local.detach(gateway, connection, user, shards),
        }
    }

    fn release_sender_state(&self, connection: ConnectionId) {
        self.local.release_sender_state(connection);
    }
}
