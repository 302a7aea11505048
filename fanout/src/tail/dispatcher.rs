//! The dispatcher: a task that reads one shard's newly applied log entries (its tail) and hands deliveries to the
//! gateways.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hashbrown::HashMap;
use logstore::id::{LogIndex, ShardId};
use parking_lot::RwLock;
use sequencer::{CursorMoved, TailBatch, TailReader, TailStep};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::privacy::RecipientRestrictions;
use super::remote_receipts::RemoteReceipts;
use super::resume::ResumingConnections;
use super::source_group::source_id;
use super::{Deliveries, GatewayId, ShardTail, TailSink, redactions};
use crate::read::blocks::BlockedUsers;

/// The gateways that receive deliveries from this node.
#[derive(Default)]
pub(super) struct GatewayDeliverySinks(RwLock<HashMap<GatewayId, Arc<RegisteredSink>>>);

/// A gateway's sink. It is shared only with the calls to the sink that are in progress.
pub(super) struct RegisteredSink {
    /// The only shard that the sink receives, or `None` if it receives all shards.
    shard: Option<ShardId>,
    sink: Arc<dyn TailSink>,
}

impl GatewayDeliverySinks {
    /// Adds a gateway for one shard or for all, replacing any with the same id.
    pub fn add(&self, gateway: GatewayId, shard: Option<ShardId>, sink: Arc<dyn TailSink>) {
        let replaced = self.0.write().insert(gateway, Arc::new(RegisteredSink { shard, sink }));
        drop(replaced);
    }

    /// Whether a gateway is registered.
    pub fn has(&self, gateway: GatewayId) -> bool {
        self.0.read().contains_key(&gateway)
    }

    /// Removes a gateway, and returns its sink.
    pub fn remove(&self, gateway: GatewayId) -> Option<Arc<RegisteredSink>> {
        self.0.write().remove(&gateway)
    }

    /// Removes all gateways. Their sinks are dropped outside the lock.
    pub fn clear(&self) {
        let removed = std::mem::take(&mut *self.0.write());
        drop(removed);
    }

    /// Calls `use_it` with a gateway's sink, if it is registered. No lock is held during the call.
    pub fn with(&self, gateway: GatewayId, use_it: impl FnOnce(&dyn TailSink)) {
        let registered = self.0.read().get(&gateway).cloned();
        if let Some(registered) = registered {
            use_it(&*registered.sink);
        }
    }

    /// Makes the gateways that receive all shards from this node subscribe to `shard` again.
    pub fn reset_whole_node_gateways(&self, shard: ShardId, floor: LogIndex) {
        self.reset_where(shard, floor, |only| only.is_none());
    }

    fn reset_where(&self, shard: ShardId, floor: LogIndex, is_affected: impl Fn(Option<ShardId>) -> bool) {
        let affected: Vec<_> = self.0.read().values().filter(|one| is_affected(one.shard)).cloned().collect();
        affected.into_iter().for_each(|registered| registered.sink.reset(shard, floor));
    }
}

/// The dispatcher's next piece of work.
enum DispatcherWork {
    Step(TailStep),
    Join(ResumingConnections),
}

/// Dispatches the shard's log entries as they are applied, until the shard stops or retires, or `stop` is set.
pub(super) async fn run_dispatcher(
    tail: Arc<ShardTail>,
    reader: TailReader,
    joining: mpsc::Receiver<ResumingConnections>,
    sinks: Arc<GatewayDeliverySinks>,
    stop: watch::Receiver<bool>,
) {
    let (remote, pushing) = RemoteReceipts::new(Arc::clone(&tail), Arc::clone(&sinks));
    let mut tasks = JoinSet::new();
    tasks.spawn(pushing);
    dispatch_entries(tail, reader, joining, sinks, stop, remote).await;
    tasks.shutdown().await;
}

async fn dispatch_entries(
    tail: Arc<ShardTail>,
    mut reader: TailReader,
    mut joining: mpsc::Receiver<ResumingConnections>,
    sinks: Arc<GatewayDeliverySinks>,
    mut stop: watch::Receiver<bool>,
    remote_receipts: RemoteReceipts,
) {
    let latency = metrics::histogram!("skein_commit_to_delivery_seconds");
    // All shards wait on this channel, so each registers with it once instead of for every entry.
    let mut stopped = pin!(async { drop(stop.wait_for(|stop| *stop).await) });
    loop {
        let next = tokio::select! {
            step = reader.next() => step.map(DispatcherWork::Step),
            Some(joining) = joining.recv() => Some(DispatcherWork::Join(joining)),
            () = &mut stopped => None,
        };
        match next {
            Some(DispatcherWork::Step(TailStep::Batches(batches))) => {
                for batch in batches.iter() {
                    if dispatch_batch(&tail, batch, &sinks, &remote_receipts).await.is_none() {
                        return tail.closed.store(true, Ordering::Release);
                    }
                    tail.set_last_dispatched(batch.applied.index);
                }
                let has_records = batches.iter().any(|batch| !batch.applied.records.is_empty());
                if has_records && let Some(elapsed) = reader.time_since_applied() {
                    latency.record(elapsed);
                }
            }
            Some(DispatcherWork::Step(TailStep::Reset { floor })) => {
                tracing::warn!(shard = %tail.id, %floor, "the shard's tail was reset (undelivered entries are no longer in memory); connections will \
                     resubscribe");
                tail.idle.gaps.open(tail.id);
                resubscribe_all(&tail, floor, &sinks);
                tail.set_last_dispatched(floor);
            }
            Some(DispatcherWork::Join(joining)) => {
                joining.merge_into_shard_subscribers(&tail, &sinks, &remote_receipts).await
            }
            None => return tail.closed.store(true, Ordering::Release),
        }
        // Yield so that a constantly busy shard does not starve the connection tasks on the same worker thread. Without
        // more work, the task is about to sleep anyway.
        if reader.has_unread_entries() || !joining.is_empty() {
            tokio::task::yield_now().await;
        }
    }
}

/// Returns `None` without delivering anything if the shard has retired meanwhile.
async fn dispatch_batch(
    tail: &ShardTail,
    batch: &Arc<TailBatch>,
    sinks: &GatewayDeliverySinks,
    remote_receipts: &RemoteReceipts,
) -> Option<()> {
    let receiver = |parked| [source_id(parked, tail.id), parked].into_iter().find(|id| sinks.has(*id));
    tail.idle.subscribe_parked(tail.id, &batch.applied.placed, &tail.hub, receiver);
    let is_heard = !tail.hub.lock().is_empty();
    // Skip reading the privacy restrictions if nobody is subscribed. A connection that subscribes after the check above
    // gets this log entry in its subscription response, not through live delivery.
    let members = |conversation| tail.hub.lock().audience().subscribed_members(conversation);
    let privacy = if is_heard {
        RecipientRestrictions::of(tail, batch, &members).await?
    } else {
        RecipientRestrictions::default()
    };
    let deliveries = tail.hub.lock().dispatch_with_privacy(batch, &privacy);
    send_to_gateways(deliveries, sinks);
    remote_receipts.queue(privacy.remote_receipts, None);
    if !batch.applied.redacted.is_empty() && is_heard {
        Box::pin(redactions::announce(tail, &batch.applied.redacted, sinks)).await;
    }
    if batch.applied.opened {
        resubscribe_all(tail, batch.applied.index, sinks);
    }
    Some(())
}

pub(super) fn send_to_gateways(deliveries: Deliveries, sinks: &GatewayDeliverySinks) {
    for (gateway, delivery) in deliveries {
        sinks.with(gateway, |sink| sink.deliver(delivery));
    }
}

/// Sends receipts apart from a log entry, to all gateways or only to one. `others` is as in
/// [`RecipientRestrictions::receipts`].
pub(super) fn send_receipts(
    tail: &ShardTail,
    cursors: &[CursorMoved],
    others: &[Option<BlockedUsers>],
    only_at: Option<GatewayId>,
    sinks: &GatewayDeliverySinks,
) {
    let receipts = tail.hub.lock().receipts_with_privacy(cursors, others);
    for (gateway, out) in receipts.into_iter().filter(|(gateway, _)| only_at.is_none_or(|only| only == *gateway)) {
        sinks.with(gateway, |sink| sink.receipts(tail.id, out.receipts, out.connections));
    }
}

/// Makes all connections resubscribe. This is rare: it happens at the end of an import, which creates conversations
/// without dispatching any record. Only by resubscribing do connected users learn of those conversations and get added
/// to their subscriber lists.
fn resubscribe_all(tail: &ShardTail, index: LogIndex, sinks: &GatewayDeliverySinks) {
    tail.hub.lock().reset();
    sinks.reset_where(tail.id, index, |only| only.is_none_or(|shard| shard == tail.id));
}
