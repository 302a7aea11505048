//! One source: a replica, in this process or behind a link, that delivers one shard to the gateway.
//!
//! Invariant: dropping a source removes its subscriptions and devices from the replica's node.

use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use fanout::tail::{Delivery, Device, Hint, ShardSource, SourceHealth, SourceOpener, TailSink};
use logstore::id::{ConnectionId, LogIndex, NodeId, ShardId, UserId};
use sequencer::CursorMoved;

use super::presence::CoreNode;
use crate::backend::GatewayHandle;
use crate::backend::link::{CoreLink, SourceGate, SourceId};
use crate::backend::local::LocalCore;

/// A replica that has been asked to deliver its shard to this gateway.
pub(super) struct Source {
    pub(super) id: SourceId,
    pub(super) node: NodeId,
    pub(super) replica: Replica,
}

/// How a source's replica is reached.
pub(super) enum Replica {
    Local(Arc<LocalCore>, Arc<ShardSource>),
    Remote(Arc<CoreLink>),
}

/// A source that was opened, but is not in use yet.
pub(super) struct OpenedSource {
    pub(super) source: Arc<Source>,
    /// The log index after which the source delivers entries. `None` if it reports no watermarks.
    pub(super) dispatched: Option<LogIndex>,
}

/// Passes a local replica's deliveries to the gateway, for as long as that replica is the shard's source.
pub(super) struct LocalSink<G> {
    pub(super) id: SourceId,
    pub(super) gate: Arc<SourceGate>,
    pub(super) gateway: Weak<G>,
}

impl Source {
    /// Opens a source at this node's replica. With `up_to`, the replica must be up to date as of that log index.
    pub(super) async fn open_local<G: GatewayHandle>(
        core: &Arc<LocalCore>,
        opener: &SourceOpener,
        sink: LocalSink<G>,
        up_to: Option<LogIndex>,
    ) -> Option<OpenedSource> {
        let id = sink.id;
        let replica = Arc::new(opener.open(&core.tails, id.shard(), Arc::new(sink))?);
        if let Some(index) = up_to
            && !replica.is_up_to_date(index).await
        {
            return None;
        }
        let (node, dispatched) = (core.about().node(), Some(replica.dispatched()));
        Some(OpenedSource {
            source: Arc::new(Source { id, node, replica: Replica::Local(core.clone(), replica) }),
            dispatched,
        })
    }

    /// Like [`Source::open_local`], at the node at the other end of `link`.
    pub(super) async fn open_remote(
        link: Arc<CoreLink>,
        id: SourceId,
        up_to: Option<LogIndex>,
    ) -> Option<OpenedSource> {
        // Create the source first, so that it is closed again if the node refuses or this future is dropped.
        let source = Arc::new(Source { id, node: link.node(), replica: Replica::Remote(link.clone()) });
        Some(OpenedSource { source, dispatched: Some(link.open_source(id, up_to).await?) })
    }

    pub(super) fn shard(&self) -> ShardId {
        self.id.shard()
    }

    /// The replica, if it is in this process.
    pub(super) fn local(&self) -> Option<&ShardSource> {
        match &self.replica {
            Replica::Local(_, replica) => Some(replica),
            Replica::Remote(_) => None,
        }
    }

    pub(super) fn core_node(&self) -> CoreNode {
        match &self.replica {
            Replica::Local(core, _) => CoreNode::Local(core.clone()),
            Replica::Remote(link) => CoreNode::Remote(link.clone()),
        }
    }

    pub(super) fn health(&self) -> SourceHealth {
        match &self.replica {
            Replica::Local(_, replica) => replica.health(),
            Replica::Remote(link) => link.source_health(self.id),
        }
    }

    pub(super) fn register_device(&self, user: UserId, device: &Device, proof: Bytes) {
        match &self.replica {
            Replica::Local(core, replica) => core.clone().register_device(user, replica.adopt_device(user, device)),
            Replica::Remote(link) => link.register_device(user, device, self.shard(), proof),
        }
    }

    pub(super) fn detach(&self, connection: ConnectionId, user: UserId) {
        match &self.replica {
            Replica::Local(_, replica) => replica.detach(connection, user),
            Replica::Remote(link) => link.detach(connection, user, &[self.shard()]),
        }
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        if let Replica::Remote(link) = &self.replica {
            link.close_source(self.id);
        }
    }
}

impl<G: GatewayHandle> LocalSink<G> {
    /// Calls `deliver` if this is the shard's current source, and then advances the watermark to `index`.
    fn pass(&self, index: LogIndex, deliver: impl FnOnce(&G)) {
        let Some(gateway) = self.gateway.upgrade() else { return };
        self.gate.pass(self.id, |watermark| {
            deliver(&gateway);
            watermark.advance(index);
        });
    }
}

impl<G: GatewayHandle> TailSink for LocalSink<G> {
    fn deliver(&self, delivery: Delivery) {
        self.pass(delivery.batch.applied.index, |gateway| gateway.deliver(delivery));
    }

    fn reset(&self, shard: ShardId, floor: LogIndex) {
        self.pass(floor, |gateway| gateway.reset(shard, floor));
    }

    fn receipts(&self, shard: ShardId, receipts: Vec<(CursorMoved, Range<u32>)>, connections: Vec<ConnectionId>) {
        if let Some(gateway) = self.gateway.upgrade() {
            gateway.receipts(shard, receipts, connections);
        }
    }

    fn hint(&self, hint: &Hint, connections: &[ConnectionId]) {
        if let Some(gateway) = self.gateway.upgrade() {
            gateway.hint(hint, connections);
        }
    }
}
