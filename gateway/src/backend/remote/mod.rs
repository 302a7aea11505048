//! Access to a core node in another process. The gateway receives live deliveries from ("follows") one of several core
//! nodes, and fails over to the next when that node is lost.
//!
//! Invariants:
//!
//! - Live deliveries of all shards come from one core node for as long as that node stores them all. From then on they
//!   come from [`Sources`], and the followed node only answers requests and reports the cluster's layout.
//! - Sends go to each shard's leader ([`routes`]).
//! - The configured addresses are only seeds. The gateway learns the other core nodes from the cluster.
//! - After a failover, connections that were caught up resume from the last fully delivered log entry. All other
//!   connections resubscribe with their sync cursors, so anything they missed is read from the log.
//! - A request in flight is retried if that is harmless. Otherwise its caller learns that the outcome is unknown.
//! - The gateway never uses a core node with a different history id (a different timeline of the data), because the
//!   connections' sync cursors are valid only in the current history.
//! - Every request made for a user carries the user's credential, which their connection stores.

mod follow;
mod known_cores;
mod listings;
mod routes;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use fanout::Code;
use fanout::service::{Done, Outgoing};
use fanout::tail::{Device, GatewayId, Listener, Subscription};
use futures::FutureExt;
use futures::future::BoxFuture;
use logstore::id::{ConnectionId, HistoryId, NodeId, ShardId, UserId};
use parking_lot::Mutex;
use sequencer::PeerTls;
use tokio::sync::watch;
use tokio::time::Instant;

use self::known_cores::KnownCores;
use self::routes::Routes;
use super::caller::Caller;
use super::core::{Answer, Core, Positions, SubscribeError, is_presence_request, runs_where_device_is};
use super::handles::{ConnectionHandle, GatewayHandle};
use super::link::{CoreAddress, CoreLink, Handshake, NoResponseReason, Sender, ShardRanges, handshake};
use super::missed::Missed;
use super::source::Sources;
use crate::auth::ClusterKeys;
use crate::wire::operation::{Effect, Operation};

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
    /// The gateway's client address, which is reported to cores.
    listen: SocketAddr,
    history: HistoryId,
    shards: Arc<[ShardId]>,
    /// The table that gives each user's home shard. Set if, by the latest handshake, the cluster builds the place
    /// index.
    place_index: ArcSwapOption<ShardRanges>,
    keys: Arc<ClusterKeys>,
    link: watch::Sender<Option<Arc<CoreLink>>>,
    routes: Arc<Routes>,
    followed: Mutex<UpstreamCoreNode>,
    gateway: OnceLock<Weak<G>>,
    /// Set once a followed core node did not store every shard.
    sources: OnceLock<Arc<Sources<G>>>,
}

/// The core node that the gateway currently receives live deliveries from, for status output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UpstreamCoreNode {
    /// The gateway receives live deliveries from the core node with this address and id.
    Core(SocketAddr, NodeId),
    /// The gateway is connected to no core node. Holds the error from the last connection attempt.
    Nobody(String),
}

impl<G: GatewayHandle> RemoteCore<G> {
    /// Waits until one of `seeds` responds with the cluster's history id and shards. `listen` is the gateway's client
    /// address. `failed` is called with the error each time all core nodes have been tried without success.
    pub(crate) async fn find(
        seeds: Vec<CoreAddress>,
        tls: Option<PeerTls>,
        listen: SocketAddr,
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
        let (link, followed) = watch::channel(None);
        Arc::new(RemoteCore {
            routes: Arc::new(Routes::new(seeds, tls.clone(), greeted.history, followed)),
            known: Mutex::new(known),
            tls,
            listen,
            history: greeted.history,
            shards: greeted.shards,
            place_index: ArcSwapOption::from_pointee(greeted.has_place_index.then_some(greeted.ranges)),
            keys: Arc::new(ClusterKeys::new(&greeted.keys)),
            link,
            followed: Mutex::new(UpstreamCoreNode::Nobody("no core node has been tried yet".into())),
            gateway: OnceLock::new(),
            sources: OnceLock::new(),
        })
    }

    /// Starts receiving live deliveries from a core node and passing them to the gateway. Called once.
    pub(crate) fn deliver_to(self: &Arc<Self>, gateway: &Arc<G>) {
        let _ = self.gateway.set(Arc::downgrade(gateway));
        tokio::spawn(follow::follow(self.clone(), Arc::downgrade(gateway)));
    }

    /// The token verifier, with the newest keys received from a core.
    pub(crate) fn keys(&self) -> Arc<ClusterKeys> {
        self.keys.clone()
    }

    /// The core node that the gateway currently receives live deliveries from.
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
        self.gateway.get().and_then(Weak::upgrade)?.connection(id)
    }

    fn credential(&self, connection: ConnectionId) -> Bytes {
        self.gateway.get().and_then(Weak::upgrade).map(|gateway| gateway.credential(connection)).unwrap_or_default()
    }

    /// Records an accepted presence request, which must be sent again after a failover to another core node.
    fn remember_presence_request(&self, asker: Option<&G::Connection>, operation: Operation, body: &[u8]) {
        if is_presence_request(operation)
            && let Some((asker, gateway)) = asker.zip(self.gateway.get().and_then(Weak::upgrade))
        {
            asker.record_presence_request(operation, body, gateway.now());
        }
    }

    async fn call_with_retry(
        &self,
        caller: Caller,
        asker: Option<&G::Connection>,
        operation: Operation,
        body: Bytes,
    ) -> Answer {
        if let Some(sources) = self.sources.get().filter(|_| runs_where_device_is(caller.role, operation)) {
            let answer = sources.answer_where_device_is(caller, asker, operation, body.clone()).await;
            return answer.inspect(|_| self.remember_presence_request(asker, operation, &body));
        }
        let deadline = Instant::now() + RETRY_TIME_LIMIT;
        while let Some(link) = self.wait_for_link(deadline).await {
            match link.call(caller, asker, operation, body.clone()).await {
                Ok(Err(fault)) if fault.code == Code::Draining && Instant::now() < deadline => {}
                Ok(answer) => return answer.inspect(|_| self.remember_presence_request(asker, operation, &body)),
                Err(NoResponseReason::Unsent) => {}
                Err(NoResponseReason::Lost) if operation.about().effect != Effect::Once => {}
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

    fn shards(&self) -> Arc<[ShardId]> {
        self.shards.clone()
    }

    fn place_index_shard(&self, user: UserId) -> Option<ShardId> {
        self.place_index.load().as_ref()?.home_shard_of(user)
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
        async move { self.call_with_retry(caller, asker.as_deref(), operation, body).await }.boxed()
    }

    fn send(&self, sender: UserId, origin: ConnectionId, messages: Vec<Outgoing>, done: Done) {
        match self.current_link() {
            Some(link) => {
                let sender = Sender { user: sender, connection: origin, proof: self.credential(origin) };
                self.routes.send(&link, sender, messages, done);
            }
            None => done(vec![Err(NoResponseReason::Unsent.into()); messages.len()]),
        }
    }

    fn register_device(self: Arc<Self>, user: UserId, device: Arc<Device>) {
        if let Some(sources) = self.sources.get() {
            return sources.register_device(user, &device);
        }
        // If there is no link to a core node, nothing needs to be sent: all devices are registered when the gateway
        // connects to the next core node.
        if let Some(link) = self.current_link() {
            link.register_device(user, &device, None, self.credential(device.connection));
        }
    }

    fn subscribe_to_all(&self, listener: Listener, user: UserId, cursors: Positions) -> BoxFuture<'_, Positions> {
        async move {
            if let Some(sources) = self.sources.get() {
                return sources.subscribe_to_all(listener.connection, user, cursors).await;
            }
            let (Some(link), connection) = (self.current_link(), listener.connection) else { return Vec::new() };
            link.subscribe_to_all(connection, user, cursors, self.credential(connection)).await.unwrap_or_default()
        }
        .boxed()
    }

    fn subscribe(&self, shard: ShardId, subscription: Subscription) -> BoxFuture<'_, Result<Missed, SubscribeError>> {
        async move {
            let link = match self.sources.get() {
                None => self.wait_for_link(Instant::now() + RETRY_TIME_LIMIT).await,
                Some(_) => None,
            };
            // The gateway may have changed to sources during the wait.
            match (self.sources.get(), link) {
                (Some(sources), _) => sources.subscribe(shard, subscription).await,
                (None, Some(link)) => {
                    link.subscribe(shard, subscription, self.credential(subscription.connection)).await
                }
                (None, None) => Err(SubscribeError::Refused(NoResponseReason::Unsent.into())),
            }
        }
        .boxed()
    }

    fn detach(&self, _: GatewayId, connection: ConnectionId, user: UserId, shards: &[ShardId]) {
        if let Some(sources) = self.sources.get() {
            return sources.detach(connection, user, shards);
        }
        // If there is no link to a core node, there is nothing to do: no core node holds a subscription for this
        // connection.
        if let Some(link) = self.current_link() {
            link.detach(connection, user, &[]);
        }
    }

    fn release_sender_state(&self, connection: ConnectionId) {
        if let Some(link) = self.current_link() {
            link.release_sender_state(connection);
        }
        self.routes.release_sender_state(connection);
    }
}
