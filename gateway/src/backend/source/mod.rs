//! A gateway's sources: for each shard, the replica that answers subscriptions and sends live deliveries.
//!
//! ```text
//!   shard 0 ◀── this node's replica ─────────────── direct calls
//!   shard 1 ◀── node 4 ─┬─ one link per node ────── cluster port, or the port for standalone gateways
//!   shard 2 ◀── node 4 ─┘
//! ```
//!
//! | File | Contents |
//! |---|---|
//! | `replica` | one source, in this process or behind a link |
//! | `choice` | the rule for when to change a source, and to which node |
//! | `switcher` | the task that opens sources and moves the connections to them |
//! | `resume` | continues delivery at new sources, without new subscriptions |
//! | `whole_node` | a core node that is too old to have sources |
//! | `links` | the links to other nodes |
//! | `presence` | devices and presence requests, which go to the source of the user's home shard |
//!
//! Invariants:
//!
//! - A shard has one source at a time, so each record reaches the gateway once.
//! - A shard's subscriptions are answered by the replica that sends its live deliveries.
//! - Changing a source closes no connection. Those that were caught up resume from the shard's watermark, and the
//!   others subscribe again.
//! - A subscription to a shard without a source fails at once, so that it delays no subscription to another shard.
//! - The shard table only gains splits. A retired shard loses its source, and its children get theirs like any shard.

mod choice;
mod links;
mod presence;
mod replica;
mod resume;
mod switcher;
mod whole_node;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use fanout::tail::Subscription;
use fanout::{Code, RequestError};
use futures::future::join_all;
use logstore::id::{ConnectionId, ConversationId, ShardId, UserId};
use parking_lot::Mutex;
use sequencer::ShardTable;
use sequencer::state::TermId;
use tokio::sync::Notify;
use tokio::time::Instant;

pub(crate) use self::links::Dial;
use self::replica::{Replica, Source};
use super::in_process::subscribe_where_unchanged;
use super::link::{CoreLink, LiveStream, Placement, SourceGate, SourceId, StreamEnd};
use super::local::LocalCore;
use super::{Cursors, GatewayHandle, Missed, PerShard, SubscribeError};

/// The retry delay that is suggested while a shard has no source.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// For this long after a split, a child without a source is taken to be opening, which is no fault of this process.
const CHILD_OPENING_TIME: Duration = Duration::from_secs(10);

/// The sources of a gateway of type `G`.
pub(crate) struct Sources<G> {
    gateway: OnceLock<Weak<G>>,
    /// The core in this process. `None` in a standalone gateway.
    local: Option<Arc<LocalCore>>,
    placement: ArcSwap<Placement>,
    /// When the shard table last changed, and the first id that was new in it.
    last_split: Mutex<Option<(Instant, ShardId)>>,
    current: PerShard<ArcSwapOption<Source>>,
    /// Set while `current` may hold a new source at which the devices are not registered yet.
    is_switching: AtomicBool,
    /// Set while the placement is about to change.
    is_paused: AtomicBool,
    last_epoch: AtomicU64,
    gate: Arc<SourceGate>,
    /// Wakes the task that changes sources, because a link has opened or broken, or the placement has changed.
    changed: Notify,
}

impl<G: GatewayHandle> Sources<G> {
    /// Creates the table without any source; [`Sources::maintain`] opens them.
    pub(crate) fn new(local: Option<Arc<LocalCore>>, table: Arc<ShardTable>) -> Arc<Sources<G>> {
        Arc::new(Sources {
            gateway: OnceLock::new(),
            local,
            placement: ArcSwap::from_pointee(Placement::without_nodes(table)),
            last_split: Mutex::default(),
            current: PerShard::default(),
            is_switching: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            last_epoch: AtomicU64::new(0),
            gate: Arc::default(),
            changed: Notify::new(),
        })
    }

    /// Sets the gateway that receives the deliveries. Called once.
    pub(crate) fn deliver_to(&self, gateway: &Arc<G>) {
        let _ = self.gateway.set(Arc::downgrade(gateway));
    }

    pub(crate) fn gateway(&self) -> Option<Arc<G>> {
        self.gateway.get()?.upgrade()
    }

    fn weak_gateway(&self) -> Weak<G> {
        self.gateway.get().cloned().unwrap_or_default()
    }

    pub(crate) fn placement(&self) -> Arc<Placement> {
        self.placement.load_full()
    }

    pub(crate) fn shard_table(&self) -> Arc<ShardTable> {
        self.placement.load().table().clone()
    }

    pub(crate) fn shard_of(&self, conversation: ConversationId) -> ShardId {
        self.placement.load().table().owner(conversation.bucket())
    }

    /// Replaces the shards and their nodes, unless `placement` lacks a split that is known here. Sources follow within
    /// about a second. Calls must not be concurrent.
    pub(crate) fn set_placement(&self, placement: Placement) {
        let (before, epoch) = (self.placement(), placement.table().epoch());
        let (is_new, has_split) =
            (epoch >= before.table().epoch() && placement != *before, epoch > before.table().epoch());
        if has_split {
            *self.last_split.lock() = Some((Instant::now(), ShardId(before.table().issued())));
        }
        if is_new {
            self.placement.store(Arc::new(placement));
        }
        if self.is_paused.swap(false, Ordering::SeqCst) || is_new {
            self.changed.notify_one();
        }
        if has_split && let Some(gateway) = self.gateway() {
            gateway.shards_split();
        }
    }

    /// Opens no source until the next placement is set, so that shards do not move twice.
    pub(crate) fn pause(&self) {
        self.is_paused.store(true, Ordering::SeqCst);
    }

    pub(crate) fn has_source(&self, shard: ShardId) -> bool {
        self.source(shard).is_some()
    }

    /// Completes the sentence "waiting for ..." if shards have no source, and this process is to blame.
    pub(crate) fn ailment(&self) -> Option<String> {
        let table = self.shard_table();
        let recent_split = self.last_split.lock().filter(|(at, _)| at.elapsed() < CHILD_OPENING_TIME);
        let expected = table.live().filter(|shard| recent_split.is_none_or(|(_, first_child)| *shard < first_child));
        let (lacking, all) = (expected.filter(|shard| !self.has_source(*shard)).count(), table.live_count().into());
        diagnose(lacking, all, || std::os::unix::net::UnixDatagram::unbound().is_ok())
    }

    /// Passes a link's updates to the gateway, until the link ends.
    pub(crate) async fn receive(&self, link: &CoreLink, live: LiveStream) -> StreamEnd {
        link.receive_from_sources(live, &self.weak_gateway(), &self.gate).await
    }

    fn next_id(&self, shard: ShardId) -> SourceId {
        SourceId::new(self.last_epoch.fetch_add(1, Ordering::Relaxed) + 1, shard)
    }

    /// Implements [`super::Core::subscribe`].
    pub(crate) async fn subscribe(
        &self,
        shard: ShardId,
        subscription: Subscription,
        term: TermId,
    ) -> Result<Missed, SubscribeError> {
        let source = self.source(shard).ok_or_else(|| SubscribeError::Refused(no_source_error(shard)))?;
        match &source.replica {
            Replica::Local(core, replica) => core.subscribe_at(replica, subscription, term).await,
            Replica::Remote(link) => {
                link.subscribe(shard, subscription, term, self.credential(subscription.connection)).await
            }
        }
    }

    /// Implements [`super::Core::subscribe_to_all`], with one call to each node concerned.
    pub(crate) async fn subscribe_to_all(&self, connection: ConnectionId, user: UserId, cursors: Cursors) -> Cursors {
        let sources: Vec<_> =
            cursors.into_iter().filter_map(|(shard, cursor)| Some((self.source(shard)?, cursor))).collect();
        let local = sources.iter().filter_map(|(source, cursor)| Some((source.local()?, *cursor)));
        let mut unchanged = subscribe_where_unchanged(local, connection, user);
        let mut calls = Vec::new();
        for (link, cursors) in by_link(sources.iter().map(|(source, cursor)| (&**source, (source.shard(), *cursor)))) {
            calls.push(link.subscribe_to_all(connection, user, cursors, self.credential(connection)));
        }
        unchanged.extend(join_all(calls).await.into_iter().flatten().flatten());
        unchanged.sort_unstable();
        unchanged
    }

    /// Removes a connection's device, and its subscriptions to `shards`.
    pub(crate) fn detach(&self, connection: ConnectionId, user: UserId, shards: &[ShardId]) {
        let home = Some(self.home_of(user)).filter(|home| !shards.contains(home));
        let sources: Vec<_> = shards.iter().chain(&home).filter_map(|shard| self.source(*shard)).collect();
        sources.iter().filter_map(|source| source.local()).for_each(|replica| replica.detach(connection, user));
        for (link, shards) in by_link(sources.iter().map(|source| (&**source, source.shard()))) {
            link.detach(connection, user, &shards);
        }
    }

    fn source(&self, shard: ShardId) -> Option<Arc<Source>> {
        self.current[shard].load_full()
    }

    fn home_of(&self, user: UserId) -> ShardId {
        self.shard_of(ConversationId::system(user))
    }

    /// The proof of a connection's identity. It is empty on a node, which its peers trust.
    pub(crate) fn credential(&self, connection: ConnectionId) -> Bytes {
        self.gateway().map(|gateway| gateway.credential(connection)).unwrap_or_default()
    }
}

/// Groups the items of remote sources by link, keeping their order. Leaves out those of local sources.
fn by_link<'a, T>(items: impl Iterator<Item = (&'a Source, T)>) -> Vec<(&'a CoreLink, Vec<T>)> {
    let mut groups: Vec<(&CoreLink, Vec<T>)> = Vec::new();
    for (source, item) in items {
        let Replica::Remote(link) = &source.replica else { continue };
        match groups.iter_mut().find(|(known, _)| std::ptr::eq(*known, &**link)) {
            Some((_, group)) => group.push(item),
            None => groups.push((&**link, vec![item])),
        }
    }
    groups
}

fn no_source_error(shard: ShardId) -> RequestError {
    let what = format!("this gateway cannot reach a replica of shard {shard}: try again");
    RequestError::later(Code::Unavailable, what, RETRY_AFTER)
}

/// A few shards without a source are the fault of their nodes, unless this process can open no link to them.
fn diagnose(lacking: usize, all: usize, can_open_socket: impl FnOnce() -> bool) -> Option<String> {
    if lacking > 0 && !can_open_socket() {
        return Some(format!("a file descriptor, to receive {lacking} of {all} shards"));
    }
    (2 * lacking > all).then(|| format!("a replica to answer for {lacking} of {all} shards"))
}

#[cfg(test)]
mod tests {
    use super::diagnose;

    #[test]
    fn one_shard_without_a_source_is_an_ailment_only_if_no_socket_opens() {
        assert_eq!((diagnose(0, 8, || false), diagnose(1, 8, || true)), (None, None));
        assert!(diagnose(1, 8, || false).unwrap().contains("file descriptor"));
        assert!(diagnose(5, 8, || true).unwrap().contains("a replica"));
    }
}
