//! The [`Core`] of a gateway that runs on a node. Requests and sends go to the node's own handlers. Live deliveries come
//! from [`Sources`], which are the node's own replicas wherever it has one that is up to date.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fanout::service::{CheckedRequest, Done, Outgoing};
use fanout::tail::{Device, GatewayId, Listener, Subscription};
use futures::FutureExt;
use futures::future::{self, BoxFuture};
use logstore::id::{ConnectionId, ConversationId, HistoryId, NodeId, ShardId, UserId};
use sequencer::ShardTable;
use sequencer::state::TermId;
use tokio_util::task::AbortOnDropHandle;

use super::link::{LinkServer, LinkTarget, Placement};
use super::local::{LocalCore, auditor};
use super::source::{Dial, Sources};
use super::{
    Answer, Caller, ConnectionHandle, Core, Cursors, GatewayHandle, Missed, SubscribeError, runs_where_device_is,
};
use crate::wire::operation::Operation;
use crate::wire::proto::WebPush;

/// Interval at which the node's view of the shards' nodes is read.
const PLACEMENT_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The core of a gateway of type `G` on a node that has both roles.
pub(crate) struct CombinedCore<G> {
    local: Arc<LocalCore>,
    sources: Arc<Sources<G>>,
}

/// A node's part in delivery between nodes: it is a source for other nodes' gateways, and finds sources for its own.
/// Dropping this ends both.
pub(crate) struct NodeLinks {
    /// `None` on a standalone node.
    server: Option<LinkServer>,
    finding_sources: Option<AbortOnDropHandle<()>>,
}

impl NodeLinks {
    /// Ends the links of other nodes, so that their gateways move to other replicas, and closes this gateway's sources.
    pub(crate) fn stop_serving(&self) {
        self.server.iter().for_each(LinkServer::stop);
        self.finding_sources.iter().for_each(AbortOnDropHandle::abort);
    }
}

impl<G: GatewayHandle> CombinedCore<G> {
    pub(crate) fn new(local: Arc<LocalCore>) -> Arc<CombinedCore<G>> {
        Arc::new(CombinedCore {
            sources: Sources::new(Some(local.clone()), local.sequencer().shard_table().clone()),
            local,
        })
    }

    /// Starts the deliveries to this node's gateway and to those of other nodes. Called once. A node that takes no
    /// clients passes `false` for `has_clients`.
    pub(crate) fn start(self: &Arc<Self>, gateway: &Arc<G>, has_clients: bool) -> NodeLinks {
        self.local.set_gateway(gateway);
        self.sources.deliver_to(gateway);
        let finding_sources = has_clients.then(|| {
            let mut finding = self.clone().find_sources().boxed().fuse();
            // The first poll opens the local sources, so that the first client need not wait for them.
            (&mut finding).now_or_never();
            AbortOnDropHandle::new(tokio::spawn(finding))
        });
        let is_member = !self.local.sequencer().nodes().is_empty();
        NodeLinks {
            server: is_member.then(|| LinkServer::serve_peers(self.local.clone(), self.node())),
            finding_sources,
        }
    }

    /// Completes the sentence "waiting for ..." if this gateway cannot deliver most shards.
    pub(crate) fn ailment(&self) -> Option<String> {
        self.sources.ailment()
    }

    async fn find_sources(self: Arc<Self>) {
        let follow_placement = async {
            loop {
                let placement = self.placement();
                let split = self.local.sequencer().until_table_after(placement.table().epoch());
                self.sources.set_placement(placement);
                let _ = tokio::time::timeout(PLACEMENT_POLL_INTERVAL, split).await;
            }
        };
        tokio::select! {
            biased;
            () = follow_placement => {}
            () = self.sources.clone().maintain(self.dial()) => {}
        }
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

    async fn answer_where_device_is(self: Arc<Self>, caller: Caller, operation: Operation, body: Bytes) -> Answer {
        let asker = self.sources.gateway().and_then(|gateway| gateway.connection(caller.connection));
        self.sources.answer_where_device_is(caller, asker.as_deref(), operation, body).await
    }
}

impl<G: GatewayHandle> Core for CombinedCore<G> {
    fn history(&self) -> HistoryId {
        self.local.history()
    }

    fn web_push(&self) -> Option<WebPush> {
        self.local.web_push()
    }

    fn shard_table(&self) -> Arc<ShardTable> {
        self.sources.shard_table()
    }

    fn shard_of(&self, conversation: ConversationId) -> ShardId {
        self.local.sequencer().handle_of(conversation).id()
    }

    fn uses_place_index(&self) -> bool {
        self.local.sequencer().uses_place_index()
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

    fn answer_unknown(self: Arc<Self>, _: Caller, number: u16, _: Bytes) -> BoxFuture<'static, Answer> {
        Box::pin(std::future::ready(Err(super::unknown_operation(number))))
    }

    fn check_receipts(&self, caller: Caller, operation: Operation, body: &Bytes) -> Option<CheckedRequest<'_>> {
        super::handlers::check_receipts(&self.local, caller, operation, body)
    }

    fn send(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: Done) {
        self.local.send(sender, origin, messages, done);
    }

    fn send_as_bot(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: Done) {
        self.local.services().messages.send_as_bot(sender, origin, messages, done);
    }

    fn audit_send(&self, caller: Caller, messages: &[Outgoing]) {
        auditor::audit_send(&self.local, caller, messages);
    }

    fn register_device(self: Arc<Self>, user: UserId, device: Arc<Device>) {
        self.sources.register_device(user, &device);
    }

    fn subscribe_to_all(&self, listener: Listener, user: UserId, cursors: Cursors) -> BoxFuture<'_, Cursors> {
        self.sources.subscribe_to_all(listener.connection, user, cursors).boxed()
    }

    fn subscribe(
        &self,
        shard: ShardId,
        subscription: Subscription,
        term: TermId,
    ) -> BoxFuture<'_, Result<Missed, SubscribeError>> {
        self.sources.subscribe(shard, subscription, term).boxed()
    }

    fn detach(&self, _: GatewayId, connection: ConnectionId, user: UserId, shards: &[ShardId]) {
        self.sources.detach(connection, user, shards);
    }

    fn release_sender_state(&self, connection: ConnectionId) {
        self.local.release_sender_state(connection);
    }
}
