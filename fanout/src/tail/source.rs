//! A replica as one gateway's source of one shard. A gateway chooses a replica for each shard, and changes that
//! choice for one shard without affecting the others.
//!
//! Invariants:
//!
//! - Each source has its own [`GatewayId`], so its subscriptions never mix with those of an earlier source of the same
//!   gateway and shard.
//! - A source belongs to the replica that was open when it was created, and ends with that replica.
//! - A connection receives a shard's records only from the source at which it has subscribed to that shard, so no
//!   second replica sends the gateway the same record.
//! - Dropping a source removes all its subscriptions and devices. A request in progress borrows the source, so it
//!   cannot leave a subscription behind.

use std::sync::Arc;
use std::time::Duration;

use hashbrown::HashMap;
use logstore::id::{ConnectionId, LogIndex, ShardId, UserId};
use parking_lot::Mutex;
use sequencer::state::{LogPosition, TermId};
use smallvec::SmallVec;

use super::fast_path::subscribe_where_unchanged;
use super::source_group::{SourceGroup, SourceOpener};
use super::{
    Attachment, Device, GatewayId, Listener, Resume, ShardMask, ShardTail, Subscription, TailSink, Tails,
    remove_users_in_batches,
};
use crate::RequestError;

/// How long a replica may take to reach a gateway's position, and still count as up to date.
const UP_TO_DATE_WAIT: Duration = Duration::from_millis(200);

/// A replica on this node that delivers its shard's records to one gateway.
pub struct ShardSource {
    group: Arc<SourceGroup>,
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
    /// The replica has lost contact with its leader, does not apply its log, or is damaged. Another replica may have
    /// newer entries.
    Stalled,
    /// The replica was closed, and delivers nothing more.
    Closed,
}

impl Tails {
    /// Makes this node's replica of `shard` a source that delivers to `sink`. Returns `None` if the node has no such
    /// replica.
    pub fn open_source(self: &Arc<Self>, shard: ShardId, sink: Arc<dyn TailSink>) -> Option<ShardSource> {
        SourceOpener::default().open(self, shard, sink)
    }
}

impl ShardSource {
    pub(super) fn new(group: Arc<SourceGroup>, tail: Arc<ShardTail>, id: GatewayId) -> ShardSource {
        ShardSource { group, tail, id, devices: Mutex::default() }
    }

    /// The source's shard.
    pub fn shard(&self) -> ShardId {
        self.tail.id
    }

    /// Whether the replica can go on delivering records.
    pub fn health(&self) -> SourceHealth {
        // A replica that has halted stays on its node, and still answers subscriptions.
        let is_gone = || self.group.tails.shard_tail(self.shard()).is_none_or(|tail| !Arc::ptr_eq(&tail, &self.tail));
        match self.tail.is_closed() {
            true if is_gone() || self.tail.shard.is_stopping() => SourceHealth::Closed,
            false if self.tail.shard.is_current() => SourceHealth::Current,
            _ => SourceHealth::Stalled,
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

    /// The position of an applied entry.
    pub fn position_of(&self, index: LogIndex) -> LogPosition {
        LogPosition { index, term: self.tail.shard.read(|state, _| state.own_row().terms.term_at(index)) }
    }

    /// Like [`Tails::announce`]. The gateway id in `subscription` is ignored.
    pub async fn subscribe(&self, subscription: Subscription) -> Result<Attachment, RequestError> {
        self.group.tails.announce_at(&self.tail, Subscription { gateway: self.id, ..subscription }).await
    }

    /// Returns the term of the applied entry `as_of`, or `None` if this replica's log does not contain `cursor`, or
    /// has ended with a split. The response to the subscription must then not be used.
    pub fn confirm(&self, cursor: LogPosition, as_of: LogIndex) -> Option<TermId> {
        self.tail.shard.read(|state, _| {
            let own = state.own_row();
            (!own.is_retired() && own.terms.contains(cursor, state.applied())).then(|| own.terms.term_at(as_of))
        })
    }

    /// Like [`Tails::announce_to_all`], for sources that are each paired with the device's cursor. The connection
    /// must still subscribe to the shards that are not returned.
    pub fn subscribe_where_unchanged<'a>(
        sources: impl Iterator<Item = (&'a ShardSource, LogIndex)>,
        connection: ConnectionId,
        user: UserId,
    ) -> Vec<(ShardId, LogIndex)> {
        let sources: Vec<_> = sources.collect();
        let parking = Parking::of(sources.iter().map(|(source, _)| *source));
        let shards = sources.iter().map(|(source, cursor)| (&*source.tail, source.listener(connection), *cursor));
        subscribe_where_unchanged(shards, user, || parking.park(connection, user))
    }

    /// Like [`Tails::resume`], for connections that were subscribed at another source.
    pub async fn resume(&self, connections: &[(ConnectionId, UserId)], after: LogIndex) -> LogIndex {
        self.resume_prepared(&ShardSource::prepare_resume(&[self], connections).await, LogPosition::at(after)).await
    }

    /// The part of [`ShardSource::resume`] that several sources share.
    #[doc(hidden)]
    pub async fn prepare_resume(sources: &[&ShardSource], connections: &[(ConnectionId, UserId)]) -> Resume {
        let parking = Parking::of(sources.iter().copied());
        Resume::prepare(GatewayId(0), connections, |connection, user| parking.park(connection, user)).await
    }

    /// The rest of [`ShardSource::resume`], for one of the sources that `resume` was prepared for.
    #[doc(hidden)]
    pub async fn resume_prepared(&self, resume: &Resume, after: LogPosition) -> LogIndex {
        self.tail.resume_or_reset(&resume.at(self.id), after, &self.group.tails.sinks).await
    }

    /// Returns a device as it must be entered in the presence table, so that its hints are sent through this source.
    /// The entry is removed when its connection is detached, or when the source is dropped.
    pub fn adopt_device(&self, user: UserId, device: &Device) -> Arc<Device> {
        self.devices.lock().insert(device.connection, user);
        Arc::new(Device { gateway: self.id, ..device.clone() })
    }

    /// Removes a closed connection's subscription, and its device if it was registered here.
    pub fn detach(&self, connection: ConnectionId, user: UserId) {
        self.group.unpark(connection, user);
        self.tail.hub.lock().detach(self.listener(connection), user);
        let owner = self.devices.lock().remove(&connection);
        if let Some(owner) = owner {
            self.group.tails.presences.go(owner, self.id, connection, self.group.tails.clock.now());
        }
    }

    fn listener(&self, connection: ConnectionId) -> Listener {
        Listener { gateway: self.id, connection }
    }
}

/// The groups of some sources, each with the shards of those sources.
#[derive(Default)]
struct Parking<'a>(SmallVec<[(&'a SourceGroup, ShardMask); 1]>);

impl<'a> Parking<'a> {
    fn of(sources: impl Iterator<Item = &'a ShardSource>) -> Parking<'a> {
        let (mut sources, mut parking) = (sources.peekable(), Parking::default());
        // With the place index, a connection follows only the shards on which its user has conversations.
        if sources.peek().is_some_and(|source| source.tail.sequencer.uses_place_index()) {
            return parking;
        }
        for source in sources {
            let shard = ShardMask::of(source.shard());
            match parking.0.iter_mut().find(|(group, _)| std::ptr::eq(*group, &*source.group)) {
                Some((_, shards)) => *shards = *shards | shard,
                None => parking.0.push((&source.group, shard)),
            }
        }
        parking
    }

    fn park(&self, connection: ConnectionId, user: UserId) -> ShardMask {
        self.0.iter().fold(ShardMask::default(), |all, (group, shards)| all | group.park(connection, user, *shards))
    }
}

impl Drop for ShardSource {
    fn drop(&mut self) {
        drop(self.group.tails.sinks.remove(self.id));
        // Without a runtime the process is ending, and nothing needs to be cleaned up.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (tails, tail, id) = (Arc::clone(&self.group.tails), Arc::clone(&self.tail), self.id);
        let (owners, gone) = (self.devices.get_mut().values().copied().collect(), tails.clock.now());
        runtime.spawn(async move {
            remove_users_in_batches(owners, |some| tails.presences.forget(id, some, gone)).await;
            tail.forget(id).await;
        });
    }
}
