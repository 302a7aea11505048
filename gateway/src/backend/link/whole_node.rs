//! A core node's support for gateways of releases up to 0.2.0, which receive all shards over one link for as long as
//! their core node stores them all. Only a rolling upgrade needs this.
//!
//! Invariant: a request that completes after its gateway has disconnected is undone.

use std::sync::Arc;

use fanout::tail::{Device, Listener, Subscription};
use logstore::id::{ConnectionId, LogIndex, NodeId, ShardId, UserId};
use sequencer::Sequencer;
use sequencer::state::LogPosition;

use super::convert;
use super::live_queue::LiveQueue;
use super::placement::is_planned_voter;
use super::proto::news;
use crate::backend::local::LocalCore;
use crate::backend::{Cursors, Missed, SubscribeError};

/// Whether this node can be a gateway's single source. With a replica count, it must store every shard, and the cluster
/// map must let it keep them all.
pub(super) fn serves_all_shards(sequencer: &Sequencer, node: NodeId) -> bool {
    if sequencer.replica_count().is_none() {
        return true;
    }
    let map = sequencer.cluster_map();
    let is_kept = |shard| map.as_deref().is_none_or(|map| is_planned_voter(map, shard, node));
    sequencer.handles().iter().all(|handle| handle.local().is_some() && is_kept(handle.id()))
}

/// The core node's end of a link that delivers all shards.
#[derive(Clone)]
pub(super) struct WholeNodeLink {
    pub(super) core: Arc<LocalCore>,
    pub(super) queue: Arc<LiveQueue>,
}

impl WholeNodeLink {
    pub(super) fn register_device(&self, user: UserId, device: Device) {
        let connection = device.connection;
        self.core.clone().register_device(user, Arc::new(device));
        self.detach_if_disconnected(connection, user);
    }

    pub(super) fn subscribe_to_all(&self, connection: ConnectionId, user: UserId, cursors: Cursors) -> Cursors {
        let cursors = Vec::from_iter(cursors.into_iter().map(|(shard, cursor)| (shard, cursor.index)));
        let unchanged =
            self.core.tails.announce_to_all(Listener { gateway: self.queue.id(), connection }, user, &cursors);
        self.detach_if_disconnected(connection, user);
        unchanged.into_iter().map(|(shard, as_of)| (shard, LogPosition::at(as_of))).collect()
    }

    pub(super) async fn subscribe(&self, shard: ShardId, subscription: Subscription) -> Result<Missed, SubscribeError> {
        let answer = self.core.tails.announce(shard, subscription).await;
        self.detach_if_disconnected(subscription.connection, subscription.user);
        self.core.classify_failure(answer.map(Missed::from), shard, LogPosition::at(subscription.cursor)).await
    }

    pub(super) async fn resume(self, connections: Vec<(ConnectionId, UserId)>, positions: Cursors) {
        let resume = self.core.tails.take_over(self.queue.id(), &connections).await;
        for (shard, LogPosition { index: after, .. }) in positions {
            let (WholeNodeLink { core, queue }, resume) = (self.clone(), resume.clone());
            tokio::spawn(async move { queue.confirm_resume(shard, core.tails.resume(&resume, shard, after).await) });
        }
    }

    pub(super) fn detach(&self, connection: ConnectionId, user: UserId) {
        self.core.tails.detach(self.queue.id(), connection, user);
    }

    fn detach_if_disconnected(&self, connection: ConnectionId, user: UserId) {
        if self.queue.is_disconnected() {
            self.detach(connection, user);
        }
    }
}

/// The watermarks that such a gateway was last sent.
#[derive(Default)]
pub(super) struct WholeNodeProgress(Vec<(ShardId, LogIndex)>);

impl WholeNodeProgress {
    /// Queues the watermarks that have advanced, and sends the gateway away once this node lacks a shard.
    pub(super) fn queue_changes(&mut self, core: &LocalCore, queue: &LiveQueue) {
        let before = std::mem::replace(&mut self.0, core.tails.dispatched());
        for &(shard, index) in self.0.iter().filter(|position| before.binary_search(position).is_err()) {
            queue.push(news::What::Passed(convert::encode_position(shard, index)));
        }
        // A link without status reports carries only sends, or has only just been opened. The gateway's next handshake
        // tells it to use sources, or refuses it if it is too old for that.
        if queue.has_reported_status() && !serves_all_shards(core.sequencer(), core.about().node()) {
            queue.push(news::What::Leaving(true));
        }
    }
}
