//! Access to a core node in another process. The gateway sends its requests to ("follows") one of several core nodes,
//! and fails over to the next when that node is lost or unwell.
//!
//! Invariants:
//!
//! - Live deliveries come from [`Sources`]. The followed node is the first choice for them if it stores every shard.
//! - Sends go to each shard's leader ([`routes`]).
//! - The configured addresses are only seeds. The gateway learns the other core nodes from the cluster.
//! - A request in flight is retried if that is harmless. Otherwise its caller learns that the outcome is unknown.
//! - The gateway never uses a core node with a different history id (a different timeline of the data), because the
//!   connections' sync cursors are valid only in the current history.
//! - Every request made for a user carries the user's credential, which their connection stores.

mod files;
mod follow;
mod known_cores;
mod listings;
mod routes;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fanout::Code;
use fanout::service::{CheckedRequest, Done, Outgoing};
use fanout::tail::{Device, GatewayId, Listener, Subscription};
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::id::{ConnectionId, ConversationId, HistoryId, NodeId, ShardId, UserId};
use parking_lot::Mutex;
use sequencer::state::TermId;
use sequencer::{PeerTls, ShardTable};
use tokio::sync::watch;
use tokio::time::Instant;

use self::known_cores::KnownCores;
use self::routes::Routes;
use super::caller::Caller;
use super::core::{Answer, Core, Cursors, SubscribeError, runs_where_device_is};
use super::handles::{ConnectionHandle, GatewayHandle};
use super::link::{
    CoreAddress, CoreLink, FileConnections, GatewayProcess, Handshake, NoResponseReason, Sender, handshake,
};
use super::missed::Missed;
use super::source::Sources;
use crate::auth::ClusterKeys;
use crate::wire::operation::{Effect, Operation};
use crate::wire::proto::WebPush;

/// Delay before the next attempt, after connecting to every core node has failed.
pub(super) const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// How long a request waits for a reachable core node, across all attempts.
const RETRY_TIME_LIMIT: Duration = Duration::from_secs(10);
/// The error message given when a gateway does not use a core node, because that node has asked gateways to connect
/// elsewhere.
const CORE_IS_LEAVING: &str = "the core node is stopping or drained";

/// The client through which a gateway of type `G` reaches core nodes in other processes.
pub(crate) struct RemoteCore<G> {
    known: Mutex<KnownCores>,
    tls: Option<PeerTls>,
    process: GatewayProcess,
    /// The gateway's zone. Empty if it has none.
    zone: String,
    history: HistoryId,
    /// Whether, by the latest handshake, the cluster builds the place index.
    has_place_index: AtomicBool,
    web_push: Mutex<Option<WebPush>>,
    keys: Arc<ClusterKeys>,
    link: watch::Sender<Option<Arc<CoreLink>>>,
    routes: Arc<Routes>,
    files: FileConnections,
    followed: Mutex<UpstreamCoreNode>,
    sources: Arc<Sources<G>>,
}

/// The core node that the gateway currently follows, for status output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UpstreamCoreNode {
    /// The gateway follows the core node with this address and id.
    Core(SocketAddr, NodeId),
    /// The gateway is connected to no core node. Holds the error from the last connection attempt.
    Nobody(String),
}

impl<G: GatewayHandle> RemoteCore<G> {
    /// Waits until one of `seeds` responds with the cluster's history id and shards. `failed` is called with the error each time all core nodes have been tried without success.
    pub(crate) async fn find(
        seeds: Vec<CoreAddress>,
        tls: Option<PeerTls>,
        process: GatewayProcess,
        zone: String,
        failed: impl Fn(&str),
    ) -> Arc<RemoteCore<G>> {
        let mut known = KnownCores::new(seeds.clone());
        let mut is_told = false;
        let greeted = loop {
            match first_handshake(&mut known, tls.as_ref()).await.inspect_err(|why| failed(why)) {
                Ok(greeted) => break greeted,
                Err(why) if !is_told => tracing::warn!(why, "no core node is reachable yet; waiting for one"),
                Err(_) => {}
            }
            is_told = true;
            tokio::time::sleep(RECONNECT_DELAY).await;
        };
        greeted.clock.inspect(|reading| process.clock.adjust(*reading));
        process.settings.apply(greeted.settings);
        let (link, followed) = watch::channel(None);
        Arc::new(RemoteCore {
            routes: Arc::new(Routes::new(seeds, tls.clone(), greeted.history, followed)),
            files: FileConnections::default(),
            known: Mutex::new(known),
            tls,
            process,
            zone,
            history: greeted.history,
            sources: Sources::new(None, greeted.table),
            has_place_index: greeted.has_place_index.into(),
            web_push: Mutex::new(greeted.web_push),
            keys: Arc::new(ClusterKeys::new(&greeted.keys)),
            link,
            followed: Mutex::new(UpstreamCoreNode::Nobody("no core node has been tried yet".into())),
        })
    }

    /// Starts receiving live deliveries from a core node and passing them to the gateway. Called once.
    pub(crate) fn deliver_to(self: &Arc<Self>, gateway: &Arc<G>) {
        self.sources.deliver_to(gateway);
        tokio::spawn(follow::follow(self.clone(), Arc::downgrade(gateway)));
        tokio::spawn(follow::follow_clock_and_settings(self.clone(), Arc::downgrade(gateway)));
    }

    /// The token verifier, with the newest keys received from a core.
    pub(crate) fn keys(&self) -> Arc<ClusterKeys> {
        self.keys.clone()
    }

    /// The core node that the gateway currently follows.
    pub(crate) fn followed(&self) -> UpstreamCoreNode {
        self.followed.lock().clone()
    }

    /// Waits until the gateway is connected to a core node, and returns that connection. Returns `None` at `deadline`.
    async fn wait_for_link(&self, deadline: Instant) -> Option<Arc<CoreLink>> {
        let mut links = self.link.subscribe();
        let found = tokio::time::timeout_at(deadline, links.wait_for(Option::is_some)).await;
        found.ok()?.ok()?.clone()
    }

    fn current_link(&self) -> Option<Arc<CoreLink>> {
        self.link.borrow().clone()
    }

    fn connection(&self, id: ConnectionId) -> Option<Arc<G::Connection>> {
        self.sources.gateway()?.connection(id)
    }

    /// Whether some replica delivers this shard to the gateway.
    pub(crate) fn has_source(&self, shard: ShardId) -> bool {
        self.sources.has_source(shard)
    }

    /// Whether the core nodes are a cluster, so that another gateway may be better off than this one.
    pub(crate) fn is_cluster(&self) -> bool {
        self.sources.placement().all_nodes().len() > 1
    }

    /// Completes the sentence "waiting for ..." if this gateway is a bad place for clients.
    pub(crate) fn ailment(&self) -> Option<String> {
        let Some(link) = self.current_link() else { return Some("a core node to answer".into()) };
        let of_core = |reason| format!("a healthy core node to answer; node {} is waiting for {reason}", link.node());
        link.ailment().map(of_core).or_else(|| self.sources.ailment())
    }

    async fn call_with_retry(
        &self,
        caller: Caller,
        asker: Option<&G::Connection>,
        number: u16,
        effect: Effect,
        body: Bytes,
    ) -> Answer {
        let deadline = Instant::now() + RETRY_TIME_LIMIT;
        while let Some(link) = self.wait_for_link(deadline).await {
            match link.call_by_number(caller, asker, number, body.clone()).await {
                Ok(Err(fault)) if fault.code == Code::Draining && Instant::now() < deadline => {}
                Ok(answer) => return answer,
                Err(NoResponseReason::Unsent) => {}
                Err(NoResponseReason::Lost) if effect != Effect::Once => {}
                Err(unanswered) => return Err(unanswered.into()),
            }
            // Wait briefly before retrying. By then the gateway will have failed over to the next core node, or will be
            // reconnecting to the current one.
            tokio::time::sleep(RECONNECT_DELAY / 10).await;
        }
        Err(NoResponseReason::Unsent.into())
    }
}

/// Returns the handshake of the first core node that accepts gateways, or the last error. A drained core node does not
/// accept gateways, but its handshake still supplies the addresses of the other core nodes.
async fn first_handshake(known: &mut KnownCores, tls: Option<&PeerTls>) -> Result<Handshake, String> {
    let mut why = "no core node is configured".to_string();
    for core in known.candidates(None) {
        match handshake(&core, tls).await {
            Ok((_, greeted)) => {
                known.learn(greeted.cores.clone());
                if !greeted.is_leaving {
                    return Ok(greeted);
                }
                why = format!("{core}: {CORE_IS_LEAVING}");
            }
            Err(status) => why = format!("{core}: {}", status.message()),
        }
    }
    Err(why)
}

impl<G: GatewayHandle> Core for RemoteCore<G> {
    fn history(&self) -> HistoryId {
        self.history
    }

    fn web_push(&self) -> Option<WebPush> {
        self.web_push.lock().clone()
    }

    fn shard_table(&self) -> Arc<ShardTable> {
        self.sources.shard_table()
    }

    fn shard_of(&self, conversation: ConversationId) -> ShardId {
        self.sources.shard_of(conversation)
    }

    fn uses_place_index(&self) -> bool {
        // Splitting needs a replica count, which turns the index on, possibly since the handshake.
        self.has_place_index.load(Ordering::Relaxed) || !self.shard_table().splits().is_empty()
    }

    fn verifies_tokens(&self) -> bool {
        true
    }

    fn register_token(&self, connection: &dyn ConnectionHandle, token: &str) {
        connection.set_credential(token.as_bytes());
    }

    fn answer_now(&self, _: Caller, _: Operation, _: &Bytes) -> Option<Answer> {
        None
    }

    fn answer(self: Arc<Self>, caller: Caller, operation: Operation, body: Bytes) -> BoxFuture<'static, Answer> {
        // Look up the connection now, because it may have closed by the time a core node is available.
        let asker = self.connection(caller.connection);
        Box::pin(async move {
            if runs_where_device_is(caller.role, operation) {
                return self.sources.answer_where_device_is(caller, asker.as_deref(), operation, body).await;
            }
            self.call_with_retry(caller, asker.as_deref(), operation.number(), operation.about().effect, body).await
        })
    }

    fn answer_unknown(self: Arc<Self>, caller: Caller, number: u16, body: Bytes) -> BoxFuture<'static, Answer> {
        let asker = self.connection(caller.connection);
        async move { self.call_with_retry(caller, asker.as_deref(), number, Effect::Once, body).await }.boxed()
    }

    fn check_receipts(&self, _: Caller, _: Operation, _: &Bytes) -> Option<CheckedRequest<'_>> {
        None
    }

    fn send(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: Done) {
        match self.current_link() {
            Some(link) => {
                let sender = Sender { user: sender, connection: origin, proof: self.sources.credential(origin) };
                self.routes.send(&link, sender, messages, done);
            }
            None => done(vec![Err(NoResponseReason::Unsent.into()); messages.len()]),
        }
    }

    /// The core node finds the role in the send's token.
    fn send_as_bot(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: Done) {
        self.send(sender, origin, messages, done);
    }

    fn audit_send(&self, _: Caller, _: &[Outgoing]) {}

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
        if let Some(link) = self.current_link() {
            link.release_sender_state(connection);
        }
        self.routes.release_sender_state(connection);
    }
}
