//! A replica as one gateway's source of one shard. Where no node stores every shard, a gateway chooses a replica for
//! each shard, and changes that choice for one shard without affecting the others.
//!
//! Invariants:
//!
//! - Each source has its own [`GatewayId`], so its subscriptions never mix with those of an earlier source of the same
//!   gateway and shard.
//! - A source belongs to the replica that was open when it was created, and ends with that replica.
//! - A source has no idle subscribers. A connection receives a shard's records only after subscribing to that shard, so
//!   no second replica sends the gateway the same record.
//! - Dropping a source removes all its subscriptions and devices. A request in progress borrows the source, so it
//!   cannot leave a subscription behind.

use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use logstore::id::{ConnectionId, LogIndex, ShardId, UserId};
use parking_lot::Mutex;

use super::fast_path::{FAST_PATH_CONVERSATIONS_MAX, subscribe_if_unchanged};
use super::{
    Attachment, Device, GatewayId, Listener, Resume, ShardTail, Subscription, TailSink, Tails, remove_users_in_batches,
};
use crate::RequestError;

/// How long a replica may take to reach a gateway's position, and still count as up to date.
const UP_TO_DATE_WAIT: Duration = Duration::from_millis(200);

/// A replica on this node that delivers its shard's records to one gateway.
pub struct ShardSource {
    tails: Arc<Tails>,
    tail: Arc<ShardTail>,
    id: GatewayId,
    /// The connections whose devices are registered through this source, each with its user.
    devices: Mutex<HashMap<ConnectionId, UserId>>,
}

/// Whether a replica can go on delivering a shard's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SourceHealth {
    /// The replica receives new log entries.
    Current,
    /// The replica has lost contact with its leader, or is damaged. Another replica may have newer entries.
    Stalled,
    /// The replica was closed, and delivers nothing more.
    Closed,
}

impl Tails {
    /// Makes this node's replica of `shard` a source that delivers to `sink`. Returns `None` if the node has no such
    /// replica.
    pub fn open_source(self: &Arc<Self>, shard: ShardId, sink: Arc<dyn TailSink>) -> Option<ShardSource> {
        let (tail, id) = (self.shard_tail(shard)?, GatewayId(rand::random()));
        self.sinks.add(id, Some(shard), sink);
        Some(ShardSource { tails: Arc::clone(self), tail, id, devices: Mutex::default() })
    }
}

impl ShardSource {
    /// The source's shard.
    pub fn shard(&self) -> ShardId {
        self.tail.id
    }

    /// Whether the replica can go on delivering records.
    pub fn health(&self) -> SourceHealth {
        if self.tail.is_closed() {
            SourceHealth::Closed
        } else if self.tail.shard.is_current() {
            SourceHealth::Current
        } else {
            SourceHealth::Stalled
        }
    }

    /// Whether the replica is in contact with its leader and has applied the log up to `index`. Waits briefly for it to
    /// get there.
    pub async fn is_up_to_date(&self, index: LogIndex) -> bool {
        self.health() == SourceHealth::Current && self.tail.wait_for_replica(index, UP_TO_DATE_WAIT).await.is_ok()
    }

    /// The index of the last log entry that was dispatched, as in [`Tails::dispatched`].
    pub fn dispatched(&self) -> LogIndex {
        self.tail.last_dispatched()
    }

    /// Like [`Tails::announce`]. The gateway id in `subscription` is ignored.
    pub async fn subscribe(&self, subscription: Subscription) -> Result<Attachment, RequestError> {
        self.tails.announce_at(&self.tail, Subscription { gateway: self.id, ..subscription }).await
    }

    /// Like [`Tails::announce_to_all`], for sources that are each paired with the device's cursor. The connection is
    /// subscribed only to the returned shards.
    pub fn subscribe_where_unchanged<'a>(
        sources: impl Iterator<Item = (&'a ShardSource, LogIndex)>,
        connection: ConnectionId,
        user: UserId,
    ) -> Vec<(ShardId, LogIndex)> {
        let mut looks = FAST_PATH_CONVERSATIONS_MAX;
        let subscribe = |(source, cursor): (&ShardSource, LogIndex)| {
            let (tail, who) = (&source.tail, (source.listener(connection), user));
            let as_of =
                tail.shard.look_in_memory(|state, _| subscribe_if_unchanged(state, &tail.hub, who, cursor, &mut looks));
            Some((tail.id, as_of.flatten()?))
        };
        sources.filter_map(subscribe).collect()
    }

    /// Like [`Tails::resume`], for connections that were subscribed at another source.
    pub async fn resume(&self, connections: &[(ConnectionId, UserId)], after: LogIndex) -> LogIndex {
        self.tail.resume_or_reset(&Resume::of_subscribers(self.id, connections), after, &self.tails.sinks).await
    }

    /// Returns a device as it must be entered in the presence table, so that its hints are sent through this source.
    /// The entry is removed when its connection is detached, or when the source is dropped.
    pub fn adopt_device(&self, user: UserId, device: &Device) -> Arc<Device> {
        self.devices.lock().insert(device.connection, user);
        Arc::new(Device { gateway: self.id, ..device.clone() })
    }

    /// Removes a connection's subscription, and its device if it was registered here.
    pub fn detach(&self, connection: ConnectionId, user: UserId) {
        self.tail.hub.lock().detach(self.listener(connection), user);
        let owner = self.devices.lock().remove(&connection);
        if let Some(owner) = owner {
            self.tails.presences.go(owner, self.id, connection, self.tails.clock.now());
        }
    }

    fn listener(&self, connection: ConnectionId) -> Listener {
        Listener { gateway: self.id, connection }
    }
}

impl Drop for ShardSource {
    fn drop(&mut self) {
        drop(self.tails.sinks.remove(self.id));
        // Without a runtime the process is ending, and nothing needs to be cleaned up.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (tails, tail, id) = (Arc::clone(&self.tails), Arc::clone(&self.tail), self.id);
        let (owners, gone) = (self.devices.get_mut().values().copied().collect(), tails.clock.now());
        runtime.spawn(async move {
            remove_users_in_batches(owners, |some| tails.presences.forget(id, some, gone)).await;
            tail.forget(id).await;
        });
    }
}
