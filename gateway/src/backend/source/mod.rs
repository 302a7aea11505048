//! A gateway's sources: for each shard, the replica that answers subscriptions and sends live deliveries. A gateway
//! uses them once its core node does not store every shard.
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

mod choice;
mod links;
mod presence;
mod replica;
mod switcher;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use fanout::tail::{ShardSource, Subscription};
use fanout::{Code, RequestError};
use futures::future::join_all;
use logstore::id::{ConnectionId, LogIndex, ShardId, UserId};
use tokio::sync::Notify;

pub(crate) use self::links::Dial;
pub(crate) use self::presence::{CoreNode, renew_watches};
use self::replica::{Replica, Source};
use super::link::{CoreLink, Placement, ShardRanges, SourceGate};
use super::local::LocalCore;
use super::{GatewayHandle, Missed, Positions, SubscribeError};

/// The retry delay that is suggested while a shard has no source.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The sources of a gateway of type `G`.
pub(crate) struct Sources<G> {
    gateway: Weak<G>,
    /// The core in this process. `None` in a standalone gateway.
    local: Option<Arc<LocalCore>>,
    ranges: ShardRanges,
    placement: ArcSwap<Placement>,
    /// Each shard's source, indexed by shard id.
    current: Box<[ArcSwapOption<Source>]>,
    /// Set while `current` may hold a new source at which the devices are not registered yet.
    is_switching: AtomicBool,
    gate: Arc<SourceGate>,
    /// Wakes the task that changes sources, because a link has opened or broken.
    links_changed: Notify,
}

impl<G: GatewayHandle> Sources<G> {
    /// Creates the table without any source; [`Sources::maintain`] opens them. `delivered` holds, for each shard, the
    /// watermark from which the gateway's connections can resume.
    pub(crate) fn new(
        gateway: Weak<G>,
        local: Option<Arc<LocalCore>>,
        ranges: ShardRanges,
        placement: Placement,
        delivered: &[Option<LogIndex>],
    ) -> Arc<Sources<G>> {
        Arc::new(Sources {
            gateway,
            local,
            ranges,
            placement: ArcSwap::from_pointee(placement),
            current: delivered.iter().map(|_| ArcSwapOption::empty()).collect(),
            is_switching: AtomicBool::new(false),
            gate: Arc::new(SourceGate::new(delivered)),
            links_changed: Notify::new(),
        })
    }

    /// Replaces the table of the shards' nodes. Sources follow it within about a second.
    pub(crate) fn set_placement(&self, placement: Arc<Placement>) {
        self.placement.store(placement);
    }

    /// Implements [`super::Core::subscribe`].
    pub(crate) async fn subscribe(&self, shard: ShardId, subscription: Subscription) -> Result<Missed, SubscribeError> {
        let source = self.source(shard).ok_or_else(|| SubscribeError::Refused(no_source_error(shard)))?;
        match &source.replica {
            Replica::Local(core, replica) => core.subscribe_at(replica, subscription).await,
            Replica::Remote(link) => {
                link.subscribe(shard, subscription, self.credential(subscription.connection)).await
            }
        }
    }

    /// Implements [`super::Core::subscribe_to_all`], with one call to each node concerned.
    pub(crate) async fn subscribe_to_all(
        &self,
        connection: ConnectionId,
        user: UserId,
        cursors: Positions,
    ) -> Positions {
        let sources: Vec<_> =
            cursors.into_iter().filter_map(|(shard, cursor)| Some((self.source(shard)?, cursor))).collect();
        let local = sources.iter().filter_map(|(source, cursor)| Some((source.local()?, *cursor)));
        let mut unchanged = ShardSource::subscribe_where_unchanged(local, connection, user);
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
        self.current.get(usize::from(shard.0))?.load_full()
    }

    fn home_of(&self, user: UserId) -> ShardId {
        // Every core node that reports a placement also reports the ranges.
        self.ranges.home_shard_of(user).unwrap_or_default()
    }

    /// The proof of a connection's identity. It is empty on a node, which its peers trust.
    fn credential(&self, connection: ConnectionId) -> Bytes {
        self.gateway.upgrade().map(|gateway| gateway.credential(connection)).unwrap_or_default()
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
