//! Lets the sources that one gateway has on this node share their idle subscribers. Without the place index a
//! connection follows every shard, and would otherwise cost each of them an entry.
//!
//! Invariant: a group has at most one source of each shard in its whole life. So a connection that was parked for an
//! earlier source never receives records from a later one ahead of those that it has missed.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use logstore::id::{ConnectionId, ShardId, UserId};
use parking_lot::Mutex;

use super::{GatewayId, Listener, ShardMask, ShardSource, TailSink, Tails};

/// Opens the sources of one gateway on this node.
#[doc(hidden)]
#[derive(Default)]
pub struct SourceOpener {
    /// The newest group, and the shards that it has had.
    newest: Mutex<(Weak<SourceGroup>, BTreeSet<ShardId>)>,
}

/// Sources whose idle connections are parked under one id.
pub(super) struct SourceGroup {
    pub(super) tails: Arc<Tails>,
    id: GatewayId,
    has_parked: AtomicBool,
}

impl SourceOpener {
    /// Like [`Tails::open_source`].
    pub fn open(&self, tails: &Arc<Tails>, shard: ShardId, sink: Arc<dyn TailSink>) -> Option<ShardSource> {
        let tail = tails.shard_tail(shard)?;
        let (newest, shards) = &mut *self.newest.lock();
        let group = newest.upgrade().filter(|_| !shards.contains(&shard)).unwrap_or_else(|| {
            shards.clear();
            Arc::new(SourceGroup { tails: Arc::clone(tails), id: GatewayId(rand::random()), has_parked: false.into() })
        });
        *newest = Arc::downgrade(&group);
        shards.insert(shard);
        let id = source_id(group.id, shard);
        tails.sinks.add(id, Some(shard), sink);
        Some(ShardSource::new(group, tail, id))
    }
}

/// The id of a group's source of `shard`.
pub(super) fn source_id(group: GatewayId, shard: ShardId) -> GatewayId {
    GatewayId(group.0.wrapping_add(1 + u64::from(shard.0)))
}

impl SourceGroup {
    /// Parks a connection on those of `shards` on which its user has no conversation, and returns them.
    pub(super) fn park(&self, connection: ConnectionId, user: UserId, shards: ShardMask) -> ShardMask {
        self.has_parked.store(true, Ordering::Relaxed);
        self.tails.idle.park_on(shards, Listener { gateway: self.id, connection }, user)
    }

    pub(super) fn unpark(&self, connection: ConnectionId, user: UserId) {
        self.tails.idle.detach(Listener { gateway: self.id, connection }, user);
    }
}

impl Drop for SourceGroup {
    fn drop(&mut self) {
        if *self.has_parked.get_mut()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (idle, id) = (Arc::clone(&self.tails.idle), self.id);
            runtime.spawn(async move { idle.forget(id).await });
        }
    }
}
