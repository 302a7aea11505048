//! The access layer of a node: every client connection, and what serves them.

use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fanout::tail::{Delivery, Device, GatewayId, Hint, TailSink};
use fanout::{Fault, Limits};
use logstore::id::{ConnectionId, HistoryId, LogIndex, ShardId, TimeMs, UserId};
use parking_lot::Mutex;
use sequencer::{Clock, CursorMoved};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

use super::admitting::Standing;
use super::deliver::{Encoded, Outlet, Scratch, give_receipts};
use super::figures::Figures;
use super::registry::Registry;
use super::tokens::{Claims, Verifier};
use super::wake::Line;
use crate::auth::Turns;
use crate::connection::feed::Then;
use crate::connection::{ANSWER_WITHIN, Caller, Connection, Shared, SignedIn, catch_up, drive};
use crate::core::Core;
use crate::http::CALLS_MAX;
use crate::transport;
use crate::wire::frame::{self, FLAG_PUSH};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

/// Clients of a node that stops come back spread over this long.
const RECONNECT_WITHIN_MS: u64 = 2000;
/// Announcements that are answered at once, with some MiB each at most. When a tail is cut, or another gateway dies, thousands come together:
/// they wait for their turn, and those who only talk do not wait for them.
const ATTACHING_MAX: usize = 16;
/// Clients who wait for what a core says of their tokens, when it is slow to answer.
/// Requests over HTTP, which wait longer where no core answers, never take all of these places.
const SHOWN_MAX: usize = 2 * CALLS_MAX;
/// How long a client may wait to hear how far conversations are of which it wants no bodies.
const HEADS_AFTER: Duration = Duration::from_secs(1);
/// How often a drain looks whether everything has ended.
const DRAIN_LOOK: Duration = Duration::from_millis(10);

/// Every client connection of a node, and what serves them.
pub struct Gateway {
    id: GatewayId,
    core: Arc<dyn Core>,
    tokens: Arc<dyn Verifier>,
    limits: Arc<Limits>,
    clock: Arc<dyn Clock>,
    shards: Arc<[ShardId]>,
    /// One a shard: its deliveries come one at a time.
    scratch: Box<[Mutex<Scratch>]>,
    pub(super) outlets: Box<[Outlet]>,
    pub(super) registry: Registry,
    pub(super) figures: Figures,
    attaching: Semaphore,
    /// As many places again, for those whose cursors are ahead of a shard.
    waiting: Semaphore,
    checking: Turns,
    pub(super) showing: Semaphore,
    /// One for two workers: those who come set the pace of all that follows for them, and are to leave half of the machine to who is here.
    pub(super) asking: Turns,
    pub(super) waking: Arc<Line>,
    stopping: CancellationToken,
    pub(super) runtime: Handle,
    pub(super) me: Weak<Gateway>,
}

impl Gateway {
    /// A gateway that passes requests on to `core`, whose deliveries it takes from now on. To be called inside the runtime that
    /// is to serve, after the recorder of metrics is installed.
    pub(crate) fn new(
        core: Arc<dyn Core>,
        tokens: Arc<dyn Verifier>,
        limits: Arc<Limits>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Gateway> {
        let (shards, workers) = (core.shards(), Handle::current().metrics().num_workers());
        let gateway = Arc::new_cyclic(|me| Gateway {
            id: GatewayId(rand::random()),
            scratch: shards.iter().map(|_| Mutex::default()).collect(),
            outlets: shards.iter().map(|_| Outlet::default()).collect(),
            registry: Registry::new(&limits, rand::random()),
            figures: Figures::new(),
            attaching: Semaphore::new(ATTACHING_MAX),
            waiting: Semaphore::new(ATTACHING_MAX),
            checking: Turns::default(),
            showing: Semaphore::new(SHOWN_MAX),
            asking: Turns::of(workers.div_ceil(2)),
            waking: Arc::new(Line::new(workers)),
            stopping: CancellationToken::new(),
            runtime: Handle::current(),
            me: me.clone(),
            core,
            tokens,
            limits,
            clock,
            shards,
        });
        Arc::clone(&gateway.core).follow(&gateway);
        gateway
    }

    /// Accepts connections until [`Gateway::drain`].
    pub async fn serve(self: Arc<Self>, listener: TcpListener, tls: Option<Arc<rustls::ServerConfig>>) {
        let stopping = self.stopping.clone();
        transport::accept(self, listener, tls, stopping).await;
    }

    /// Stops accepting, tells every connection to go, waits for what is in flight (at most `limit`), closes.
    pub async fn drain(&self, limit: Duration) {
        self.stopping.cancel();
        for connection in self.registry.all() {
            connection.drain(&proto::Drain {
                reconnect_after_ms: rand::random_range(0..RECONNECT_WITHIN_MS),
                alternatives: Vec::new(),
                reason: "this node is stopping".into(),
            });
        }
        let deadline = tokio::time::Instant::now() + limit;
        let answered = || self.registry.all().iter().all(|connection| connection.requests() == 0);
        wait_until(deadline, answered).await;
        self.settle();
        self.registry.all().iter().for_each(|connection| connection.close(None));
        wait_until(deadline, || self.registry.len() == 0).await;
    }

    /// Connections now.
    pub fn connections(&self) -> usize {
        self.registry.len()
    }
}

async fn wait_until(deadline: tokio::time::Instant, done: impl Fn() -> bool) {
    while !done() && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(DRAIN_LOOK).await;
    }
}

/// What connections and operations ask of their gateway.
impl Gateway {
    pub(crate) fn id(&self) -> GatewayId {
        self.id
    }

    /// Who stores, orders and delivers.
    pub(crate) fn core(&self) -> &Arc<dyn Core> {
        &self.core
    }

    /// Who a client is that shows its token, if that is good.
    pub(super) async fn verify(&self, token: &str) -> Result<Claims, Fault> {
        self.checking.take(|| self.tokens.verify(token, self.now())).await
    }

    /// Who he says that he is. In turns too: hundreds greet in the same moment.
    pub(super) async fn read(&self, token: &str) -> Result<Claims, Fault> {
        self.checking.take(|| self.tokens.read(token, self.now())).await
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(crate) fn figures(&self) -> &Figures {
        &self.figures
    }

    pub(crate) fn now(&self) -> TimeMs {
        self.clock.now()
    }

    pub(crate) fn history(&self) -> HistoryId {
        self.core.history()
    }

    /// The shards, in the order of their slots.
    pub(crate) fn shards(&self) -> Arc<[ShardId]> {
        Arc::clone(&self.shards)
    }

    /// The position of a shard by its number on the wire.
    pub(crate) fn slot(&self, number: u32) -> Option<usize> {
        self.shards.binary_search_by_key(&number, |shard| convert::slot(*shard)).ok()
    }

    /// Whether nothing new is begun.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.is_cancelled()
    }

    /// Enters a connection; `None` if the node has as many as it may.
    pub(crate) fn enter(self: &Arc<Self>) -> Option<Entered> {
        let connection = self.registry.enter()?;
        self.figures.connections.set(self.registry.len() as f64);
        Some(Entered { gateway: Arc::clone(self), connection })
    }

    /// A connection acts for a user from now on.
    pub(crate) fn join(&self, connection: &Connection, who: SignedIn) {
        connection.sign_in(who);
        let Some(oldest) = self.registry.sign_in(who.user, connection.id(), self.limits.user_connections) else {
            return;
        };
        if let Some(oldest) = self.registry.get(oldest) {
            let what = format!("another connection was opened, and {} is the limit", self.limits.user_connections);
            oldest.close(Some(&fanout::Fault::new(fanout::Code::LimitReached, what)));
        }
    }

    /// Closes a connection whose user is signed in no more, though its token is not over. Who has ended his session or his account himself hears
    /// first that it is done.
    pub(crate) fn check_session(&self, connection: &Arc<Connection>) {
        let (Some(who), Some(gateway)) = (connection.who(), self.me.upgrade()) else { return };
        let SignedIn { user, session, sign_outs, .. } = who;
        let caller = Caller { user, session, sign_outs, connection: connection.id(), ..Caller::NOBODY };
        let connection = Arc::clone(connection);
        self.runtime.spawn(async move {
            if let Standing::Over(why) = gateway.standing(caller).await {
                connection.begin_nothing();
                wait_until(tokio::time::Instant::now() + ANSWER_WITHIN, || connection.requests() == 0).await;
                connection.close(Some(&why));
            }
        });
    }

    /// Brings an attached connection to where its shards are.
    pub(crate) fn catch_up(&self, connection: &Arc<Connection>) {
        if let Some(gateway) = self.me.upgrade() {
            self.runtime.spawn(catch_up::run(gateway, Arc::clone(connection)));
        }
    }

    /// Does what an event of a connection's feed asks for.
    pub(crate) fn follow_up(&self, connection: &Arc<Connection>, then: Then) {
        match then {
            Then::Nothing => {}
            Then::CatchUp => self.catch_up(connection),
            Then::TellHeads => self.tell_heads(connection),
        }
    }

    /// Tells a connection once, in a moment, how far conversations are of which it wants no bodies.
    fn tell_heads(&self, connection: &Arc<Connection>) {
        if connection.update(|shared| std::mem::replace(&mut shared.tells_heads, true)) != Some(false) {
            return;
        }
        let connection = Arc::clone(connection);
        self.runtime.spawn(async move {
            tokio::time::sleep(HEADS_AFTER).await;
            connection.update(|shared| {
                shared.tells_heads = false;
                if let Some(feed) = &mut shared.feed {
                    feed.write_heads(&mut shared.out);
                }
            });
        });
    }

    /// Waits for a place among those that are being brought up to date.
    pub(crate) async fn place_to_attach(&self) -> Option<SemaphorePermit<'_>> {
        self.attaching.acquire().await.ok()
    }

    /// The same among those who wait for a shard to reach their cursor.
    pub(crate) async fn place_to_wait(&self) -> Option<SemaphorePermit<'_>> {
        self.waiting.acquire().await.ok()
    }

    /// Does something later, from wherever a core has called.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// A connection has ended: nobody finds it any more, and nothing is announced for it.
    fn leave(&self, connection: &Arc<Connection>) {
        connection.close(None);
        let who = connection.who();
        self.registry.remove(connection.id(), who.map(|who| who.user));
        self.figures.connections.set(self.registry.len() as f64);
        if who.is_some() {
            self.core.forget(connection.id());
        }
        if let Some(SignedIn { user, attached: true, .. }) = who {
            let (Some(gateway), connection) = (self.me.upgrade(), Arc::clone(connection)) else { return };
            self.runtime.spawn(async move {
                // A late announcement would outlive its connection.
                let _no_round = connection.rounds().await;
                gateway.core.detach(&gateway, connection.id(), user);
            });
        }
    }
}

/// A connection in the registry. However its task ends, it is taken out.
pub(crate) struct Entered {
    gateway: Arc<Gateway>,
    connection: Arc<Connection>,
}

impl Entered {
    pub(crate) fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    pub(crate) fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// Serves a socket until it closes.
    pub(crate) async fn run<S: AsyncRead + AsyncWrite + Unpin>(self, stream: S) {
        drive(stream, Arc::clone(&self.gateway), Arc::clone(&self.connection)).await;
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        self.gateway.leave(&self.connection);
    }
}

/// What a core in another process tells.
impl Gateway {
    /// The records of an entry for connections here; entries of one shard one at a time.
    pub(crate) fn take_entry(&self, shard: ShardId, index: LogIndex, records: Encoded<'_>) {
        if let Some(slot) = self.slot(convert::slot(shard)) {
            self.give(slot, index, records);
        }
    }

    /// Another core is followed, which can go on from these entries, if any, of each shard. Returns the connections that it is to go on
    /// with; every other announces itself, with the cursor told on it.
    pub(crate) fn follow_anew(&self, upto: &[Option<LogIndex>]) -> Vec<(ConnectionId, UserId)> {
        let (mut go_on, nowhere) = (Vec::new(), vec![None; upto.len()]);
        for connection in self.registry.all() {
            // A pass is as short as a million of them have to be; a token is not.
            let upto = if connection.has_pass() { upto } else { &nowhere };
            let follow = |shared: &mut Shared| shared.feed.as_mut().map(|feed| feed.follow_anew(upto));
            let Some((goes_on, then)) = connection.update(follow).flatten() else { continue };
            self.follow_up(&connection, then);
            go_on.extend(connection.who().filter(|_| goes_on).map(|who| (connection.id(), who.user)));
        }
        go_on
    }

    /// The devices that are connected here, each with its user.
    pub(crate) fn devices(&self) -> Vec<(UserId, Device)> {
        let connections = self.registry.all();
        let device = |connection: &Arc<Connection>| {
            let in_background =
                connection.update(|shared| shared.attention.as_ref().is_some_and(|said| said.in_background))?;
            Some((connection.who()?.user, Device { in_background, ..connection.device()?.clone() }))
        };
        connections.iter().filter_map(device).collect()
    }

    /// The connections that watch others, each with whom.
    pub(crate) fn watchers(&self) -> impl Iterator<Item = (Arc<Connection>, Vec<UserId>)> + use<> {
        let now = self.now();
        self.registry.all().into_iter().filter_map(move |connection| {
            let watched = connection.update(|shared| Some(shared.attention.as_ref()?.watched(now)))??;
            Some((connection, watched))
        })
    }

    /// Pushes something of the moment to those connections that read what they are sent.
    pub(crate) fn push_hint(&self, operation: Operation, body: &[u8], connections: &[ConnectionId]) {
        let slab = self.registry.read();
        for connection in connections.iter().filter_map(|id| slab.get(*id)) {
            connection.update(|shared| {
                if shared.feed.as_ref().is_some_and(|feed| feed.takes_hints(&shared.out)) {
                    frame::encode_with(&mut shared.out, FLAG_PUSH, operation.number(), 0, |out| {
                        out.extend_from_slice(body);
                    });
                }
            });
        }
    }

    /// Closes connections, and tells each why.
    pub(crate) fn close(&self, connections: &[ConnectionId], why: &Fault) {
        let closing: Vec<_> = connections.iter().filter_map(|id| self.registry.get(*id)).collect();
        closing.iter().for_each(|connection| connection.close(Some(why)));
    }

    /// A connection, while it is there.
    pub(crate) fn connection(&self, id: ConnectionId) -> Option<Arc<Connection>> {
        self.registry.get(id)
    }

    /// What proves who speaks over a connection; nothing once it is gone.
    pub(crate) fn proof(&self, connection: ConnectionId) -> Bytes {
        self.registry.read().get(connection).map(|connection| connection.proof()).unwrap_or_default()
    }

    /// Whether a connection is still there.
    pub(crate) fn has(&self, connection: ConnectionId) -> bool {
        self.registry.read().get(connection).is_some()
    }
}

impl TailSink for Gateway {
    fn deliver(&self, delivery: Delivery) {
        let Some(slot) = self.slot(convert::slot(delivery.shard)) else { return };
        let mut scratch = self.scratch[slot].lock();
        scratch.load(&delivery, &delivery.crowds);
        self.give(slot, delivery.batch.applied.index, scratch.encoded());
        scratch.rest();
        drop(scratch);
        if !delivery.receipts.is_empty() {
            give_receipts(self, &delivery.receipts, &delivery.connections);
        }
    }

    fn reset(&self, shard: ShardId, floor: LogIndex) {
        let Some(slot) = self.slot(convert::slot(shard)) else { return };
        tracing::debug!(%shard, %floor, "the connections of a shard announce anew");
        for connection in self.registry.all() {
            let then = connection.update(|shared| shared.feed.as_mut().map(|feed| feed.reset(slot))).flatten();
            self.follow_up(&connection, then.unwrap_or(Then::Nothing));
        }
    }

    fn receipts(&self, _shard: ShardId, receipts: Vec<(CursorMoved, Range<u32>)>, connections: Vec<ConnectionId>) {
        give_receipts(self, &receipts, &connections);
    }

    fn hint(&self, hint: &Hint, connections: &[ConnectionId]) {
        match convert::hint(hint) {
            Ok((operation, body)) => self.push_hint(operation, &body, connections),
            Err(why) => self.close(connections, why),
        }
    }
}
