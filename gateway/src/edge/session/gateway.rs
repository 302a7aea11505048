//! The gateway, a node's client-facing layer: all client connections and the state needed to serve them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use fanout::live::Live;
use fanout::tail::GatewayId;
use fanout::{Limits, RequestError};
use logstore::id::{HistoryId, TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::Clock;
use skein_protocol::limits::ANSWER_WITHIN;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio_util::sync::CancellationToken;

use super::authentication::{SessionStatus, describe_device};
use super::catch_up;
use super::deliver::ShardSchedulers;
use super::metrics::GatewayMetrics;
use super::registry::Registry;
use super::revocation;
use super::rooms::Rooms;
use super::wake::WakeQueue;
use crate::auth::{Claims, Throttle, Verifier};
use crate::backend::settings::Settings;
use crate::backend::{Core, EntryEncoder, PerShard};
use crate::config::HttpLimits;
use crate::edge::abuse::{JsonMemory, Limiter};
use crate::edge::connection::feed::FollowUp;
use crate::edge::connection::{Connection, ConnectionIdentity, SharedState};
use crate::wire::proto;
use crate::wire::proto::WebPush;

/// When a node stops, its clients are told to spread their reconnects over a period of this length.
const RECONNECT_WITHIN_MS: u64 = 2000;
/// Devices that hear nothing here should leave sooner. They get this much time, or a millisecond each if they are many.
const LEAVE_WITHIN_MS: u64 = 200;
/// Maximum number of concurrent catch-ups, each of which can use several MiB. Thousands start together when a shard's
/// delivery stream is reset or another gateway dies. They queue for a permit, so that live traffic does not wait behind
/// them.
const CONCURRENT_CATCH_UPS_MAX: usize = 16;
/// Maximum number of clients that may wait for a slow core node to check their tokens. HTTP requests wait longer than
/// other clients when no core node responds, so `http_limits.requests` is added: they alone can never use it up.
const TOKEN_CHECKS_MAX: usize = 128;
/// Maximum delay before a client is sent the latest seq_id of a conversation whose messages it does not receive in
/// full.
const LATEST_SEQ_UPDATE_DELAY: Duration = Duration::from_secs(1);
/// Guests are refused once this share of `limits.connections` is in use.
const GUEST_CONNECTIONS_PERCENT: u64 = 90;
const GUEST_RETRY_AFTER: Duration = Duration::from_secs(10);
/// Interval at which a graceful shutdown checks whether requests and connections have finished.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// All of a node's client connections and the state that serves them.
pub struct Gateway {
    id: GatewayId,
    core: Arc<dyn Core>,
    tokens: Arc<dyn Verifier>,
    limits: Live<Limits>,
    limiter: Arc<Limiter>,
    pub(crate) json_memory: JsonMemory,
    clock: Arc<dyn Clock>,
    /// One log entry encoder per shard. One is enough, because a shard's deliveries arrive one at a time.
    pub(super) scratch: PerShard<Mutex<EntryEncoder>>,
    pub(super) schedulers: ShardSchedulers,
    pub(super) registry: Registry,
    pub(crate) rooms: Rooms,
    pub(super) metrics: GatewayMetrics,
    attaching: Semaphore,
    /// Limits concurrent catch-ups of connections whose sync cursor is ahead of a shard's log. It has as many permits
    /// as `attaching`, the semaphore for other catch-ups.
    waiting: Semaphore,
    verify_throttle: Throttle,
    pub(super) session_checks: Semaphore,
    pub(super) ended_minters: watch::Receiver<Vec<u32>>,
    /// Throttles the authentication of new connections, which also paces all later work for them. It has one permit per
    /// two worker threads, so that half of the CPU is left for existing connections.
    pub(super) admission_throttle: Throttle,
    pub(super) waking: Arc<WakeQueue>,
    pub(crate) stopping: CancellationToken,
    /// Whether an operator has drained this node, so that users must connect to another node.
    is_drained: AtomicBool,
    pub(super) runtime: Handle,
    pub(super) me: Weak<Gateway>,
}

impl Gateway {
    /// Creates a gateway that forwards requests to `core`. The caller must then register the gateway with `core` to
    /// receive deliveries. Must be called inside the serving runtime, after the metrics recorder is installed.
    pub(crate) fn new(
        core: Arc<dyn Core>,
        tokens: Arc<dyn Verifier>,
        settings: &Settings,
        http: &HttpLimits,
        clock: Arc<dyn Clock>,
    ) -> Arc<Gateway> {
        let (workers, limits) = (Handle::current().metrics().num_workers(), settings.limits.clone());
        let gateway = Arc::new_cyclic(|me| Gateway {
            id: GatewayId(rand::random()),
            scratch: PerShard::default(),
            schedulers: ShardSchedulers::default(),
            registry: Registry::new(&limits, rand::random()),
            rooms: Rooms::default(),
            limiter: Limiter::new(&settings.abuse, limits.clone(), workers),
            json_memory: JsonMemory::new(http.body_bytes.bytes()),
            metrics: GatewayMetrics::new(),
            attaching: Semaphore::new(CONCURRENT_CATCH_UPS_MAX),
            waiting: Semaphore::new(CONCURRENT_CATCH_UPS_MAX),
            verify_throttle: Throttle::default(),
            session_checks: Semaphore::new(TOKEN_CHECKS_MAX + http.requests as usize),
            ended_minters: settings.ended_minters.subscribe(),
            admission_throttle: Throttle::new(workers.div_ceil(2)),
            waking: Arc::new(WakeQueue::new(workers)),
            stopping: CancellationToken::new(),
            is_drained: AtomicBool::new(false),
            runtime: Handle::current(),
            me: me.clone(),
            core,
            tokens,
            limits,
            clock,
        });
        tokio::spawn(revocation::follow(Arc::downgrade(&gateway), gateway.ended_minters.clone()));
        gateway
    }

    /// Shuts down gracefully: stops accepting connections, asks every client to reconnect elsewhere, waits up to
    /// `limit` for requests in flight, and closes the connections.
    pub async fn drain(&self, limit: Duration) {
        self.stopping.cancel();
        let deadline = tokio::time::Instant::now() + limit;
        self.ask_to_reconnect(|| self.registry.all(), "this node is stopping", deadline).await;
        wait_until(deadline, || self.registry.len() == 0).await;
    }

    /// Refuses new user connections, and asks connected users to reconnect elsewhere. Waits up to `limit` for their
    /// requests in flight. Administrators are still served, so that they can monitor or cancel the drain.
    pub(crate) async fn drain_user_connections(&self, limit: Duration) {
        self.is_drained.store(true, Ordering::SeqCst);
        let users = self.user_connections();
        self.ask_to_reconnect(|| users.clone(), "this node is drained", tokio::time::Instant::now() + limit).await;
    }

    /// The connections that receive deliveries, and have not been asked to leave.
    pub(crate) fn receiving_connections(&self) -> Vec<Arc<Connection>> {
        let mut devices = self.registry.all();
        devices.retain(|connection| {
            let is_viewer = self.rooms.has_watches(connection.id());
            connection.update(|shared| (is_viewer || shared.feed.is_some()) && !shared.draining) == Some(true)
        });
        devices
    }

    /// Asks `devices` to reconnect elsewhere. Closes each once its requests are answered, or after `limit`.
    pub(crate) async fn send_devices_away(devices: Vec<Arc<Connection>>, limit: Duration) {
        drain_devices(devices, "this node is cut off from its cluster, or behind it", limit).await;
    }

    /// Asks those of `devices` to reconnect whose shard table is out of date in a way that concerns them.
    pub(super) fn drain_outdated(&self, mut devices: Vec<Arc<Connection>>) {
        let table = self.core.shard_table();
        let must_leave = |shared: &mut SharedState| {
            !shared.draining && shared.feed.as_ref().is_some_and(|feed| feed.is_outdated(&table))
        };
        devices.retain(|device| device.update(must_leave) == Some(true));
        self.spawn(drain_devices(devices, "a shard was split", ANSWER_WITHIN));
    }

    /// The connections of users, including those that have not signed in yet.
    pub(crate) fn user_connections(&self) -> Vec<Arc<Connection>> {
        let mut users = self.registry.all();
        users.retain(|connection| connection.identity().is_none_or(|who| who.user != UserId(0)));
        users
    }

    /// Undoes [`Gateway::drain_user_connections`].
    pub(crate) fn resume_accepting_users(&self) {
        self.is_drained.store(false, Ordering::SeqCst);
    }

    /// Whether this user must connect to another node because this one is drained. Administrators and backend services,
    /// which have the user id 0, are never turned away.
    pub(crate) fn must_connect_elsewhere(&self, user: UserId) -> bool {
        user != UserId(0) && self.is_drained()
    }

    /// Whether an operator has drained this gateway's node.
    pub(crate) fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::SeqCst)
    }

    /// Asks connections to reconnect elsewhere, and closes them once their requests are answered, or at `deadline`.
    async fn ask_to_reconnect(
        &self,
        connections: impl Fn() -> Vec<Arc<Connection>>,
        reason: &str,
        deadline: tokio::time::Instant,
    ) {
        announce_drain(&connections(), reason, RECONNECT_WITHIN_MS);
        wait_until(deadline, || connections().iter().all(|connection| connection.requests() == 0)).await;
        self.flush_pending();
        connections().iter().for_each(|connection| connection.close(None));
    }

    /// Current number of connections.
    pub fn connections(&self) -> usize {
        self.registry.len()
    }
}

/// Asks `devices` to reconnect. The returned future closes each once its requests are answered, or after `limit`.
fn drain_devices(mut devices: Vec<Arc<Connection>>, reason: &'static str, limit: Duration) -> impl Future<Output = ()> {
    let deadline = tokio::time::Instant::now() + limit;
    announce_drain(&devices, reason, (devices.len() as u64).clamp(LEAVE_WITHIN_MS, RECONNECT_WITHIN_MS));
    async move {
        while !devices.is_empty() {
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
            let is_over = tokio::time::Instant::now() >= deadline;
            devices.extract_if(.., |device| is_over || device.requests() == 0).for_each(|device| device.close(None));
        }
    }
}

fn announce_drain(connections: &[Arc<Connection>], reason: &str, within_ms: u64) {
    for connection in connections {
        let reconnect_after_ms = rand::random_range(0..within_ms);
        connection.drain(&proto::Drain { reconnect_after_ms, alternatives: Vec::new(), reason: reason.into() });
    }
}

/// Closes a connection whose session has ended, after its requests in flight.
pub(super) async fn close_when_answered(connection: Arc<Connection>, why: RequestError) {
    connection.refuse_new_requests();
    wait_until(tokio::time::Instant::now() + ANSWER_WITHIN, || connection.requests() == 0).await;
    connection.close(Some(&why));
}

async fn wait_until(deadline: tokio::time::Instant, done: impl Fn() -> bool) {
    while !done() && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// Methods used by each connection's I/O task and catch-up task.
impl Gateway {
    pub(crate) fn id(&self) -> GatewayId {
        self.id
    }

    /// The backend (the core role) that stores, orders and delivers messages.
    pub(crate) fn core(&self) -> &Arc<dyn Core> {
        &self.core
    }

    /// Verifies a token and returns its claims.
    pub(super) async fn verify(&self, token: &str) -> Result<Claims, RequestError> {
        self.verify_throttle.run(|| self.tokens.verify(token, self.now())).await
    }

    /// Parses a token's claims without verifying its signature. Parsing is throttled just as verification is, because
    /// hundreds of clients may send `hello` at once.
    pub(super) async fn read(&self, token: &str) -> Result<Claims, RequestError> {
        self.verify_throttle.run(|| self.tokens.read(token, self.now())).await
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(crate) fn limiter(&self) -> &Arc<Limiter> {
        &self.limiter
    }

    pub(crate) fn metrics(&self) -> &GatewayMetrics {
        &self.metrics
    }

    pub(crate) fn now(&self) -> TimeMs {
        self.clock.now()
    }

    pub(crate) fn history(&self) -> HistoryId {
        self.core.history()
    }

    pub(crate) fn web_push(&self) -> Option<WebPush> {
        self.core.web_push()
    }

    /// Whether the gateway is draining, that is, closing its connections gracefully in order to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.is_cancelled()
    }

    /// Registers a new connection. Returns `None` at the connection limit.
    pub(crate) fn enter(self: &Arc<Self>) -> Option<ConnectionGuard> {
        let connection = self.registry.enter(self.history())?;
        self.metrics.connections.set(self.registry.len() as f64);
        Some(ConnectionGuard { gateway: Arc::clone(self), connection })
    }

    /// Fails if the gateway needs its capacity for users.
    pub(crate) fn check_room_for_guests(&self) -> Result<(), RequestError> {
        let is_nearly_full = self.registry.len() as u64 * 100 > self.limits.connections * GUEST_CONNECTIONS_PERCENT;
        if is_nearly_full || self.limiter.overload.is_shedding() {
            return Err(RequestError::later(
                fanout::Code::Busy,
                "the server is too busy for guests",
                GUEST_RETRY_AFTER,
            ));
        }
        Ok(())
    }

    /// Records that a connection is signed in. If the user now exceeds their connection limit, closes their oldest
    /// connection.
    pub(crate) fn join(&self, connection: &Connection, who: ConnectionIdentity) {
        connection.sign_in(who);
        let Some(oldest) = self.registry.sign_in(who.user, connection.id(), self.limits.user_connections) else {
            return;
        };
        if let Some(oldest) = self.registry.get(oldest) {
            let what = format!(
                "closed because the user opened another connection and the limit is {} per user",
                self.limits.user_connections
            );
            oldest.close(Some(&fanout::RequestError::new(fanout::Code::LimitReached, what)));
        }
    }

    /// Checks in the background whether a connection's session has ended although its token has not expired, and closes
    /// the connection if so. Requests in flight are answered first, so a user who signs out or deletes their account
    /// receives the confirmation.
    pub(crate) fn close_if_session_ended(&self, connection: &Arc<Connection>) {
        let (Some(_), Some(gateway)) = (connection.identity(), self.me.upgrade()) else { return };
        let connection = Arc::clone(connection);
        self.runtime.spawn(async move {
            let (caller, device) = (connection.caller(), describe_device(&connection));
            if let SessionStatus::Over(why) = gateway.session_status(caller, &device).await {
                close_when_answered(connection, why).await;
            }
        });
    }

    /// Checks all of a user's connections, including those without live delivery, which hear nothing of a sign-out.
    pub(crate) fn close_ended_sessions_of(&self, user: UserId) {
        self.registry.of_user(user).iter().for_each(|connection| self.close_if_session_ended(connection));
    }

    /// Starts the task that sends a connection what it missed and then switches it to live delivery.
    pub(crate) fn catch_up(&self, connection: &Arc<Connection>) {
        if let Some(gateway) = self.me.upgrade() {
            self.runtime.spawn(catch_up::run(gateway, Arc::clone(connection)));
        }
    }

    /// Performs the follow-up action that a connection's delivery state machine (`Feed`) requested, such as starting a
    /// catch-up.
    pub(crate) fn run_follow_up(&self, connection: &Arc<Connection>, then: FollowUp) {
        match then {
            FollowUp::Nothing => {}
            FollowUp::CatchUp => self.catch_up(connection),
            FollowUp::WriteHeads => self.schedule_latest_seq_updates(connection),
        }
    }

    /// Schedules one delayed write that sends a connection the latest seq_id of each conversation that has changed.
    fn schedule_latest_seq_updates(&self, connection: &Arc<Connection>) {
        if connection.update(|shared| std::mem::replace(&mut shared.heads_scheduled, true)) != Some(false) {
            return;
        }
        let connection = Arc::clone(connection);
        self.runtime.spawn(async move {
            tokio::time::sleep(LATEST_SEQ_UPDATE_DELAY).await;
            connection.update(|shared| {
                shared.heads_scheduled = false;
                if let Some(feed) = &mut shared.feed {
                    feed.write_heads(&mut shared.out);
                }
            });
        });
    }

    /// Waits for one of the permits that limit concurrent catch-ups.
    pub(crate) async fn acquire_catch_up_permit(&self) -> Option<SemaphorePermit<'_>> {
        self.attaching.acquire().await.ok()
    }

    /// Waits for a permit to catch up a connection whose sync cursor is ahead of a shard's log. Such connections have
    /// their own pool of permits.
    pub(crate) async fn acquire_cursor_ahead_permit(&self) -> Option<SemaphorePermit<'_>> {
        self.waiting.acquire().await.ok()
    }

    /// Spawns a task on the gateway's runtime. Can be called from any thread, including those on which the core runs
    /// callbacks.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Removes a closed connection from the registry and cancels its subscriptions.
    fn unregister(&self, connection: &Arc<Connection>) {
        connection.close(None);
        self.rooms.unwatch_all(connection.id());
        let who = connection.identity();
        self.registry.remove(connection.id(), who.map(|who| who.user));
        self.metrics.connections.set(self.registry.len() as f64);
        if who.is_some() {
            self.core.release_sender_state(connection.id());
        }
        if let Some(ConnectionIdentity { user, attached: true, .. }) = who {
            let (Some(gateway), connection) = (self.me.upgrade(), Arc::clone(connection)) else { return };
            self.runtime.spawn(async move {
                // Wait for the connection's catch-up task to end. Otherwise it could add a subscription that outlives
                // the connection.
                let _no_round = connection.rounds().await;
                gateway.core.detach(gateway.id, connection.id(), user, &connection.take_shards_to_leave());
            });
        }
    }
}

/// A guard for a registered connection. It unregisters the connection however its task ends.
pub(crate) struct ConnectionGuard {
    gateway: Arc<Gateway>,
    connection: Arc<Connection>,
}

impl ConnectionGuard {
    pub(crate) fn gateway(&self) -> &Arc<Gateway> {
        &self.gateway
    }

    pub(crate) fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.gateway.unregister(&self.connection);
    }
}
