//! The dispatcher: a task that reads one shard's newly applied log entries (its tail) and hands deliveries to the
//! gateways.

use std::sync::Arc;

use logstore::id::LogIndex;
use parking_lot::RwLock;
use sequencer::{TailBatch, TailReader, TailStep};
use smallvec::SmallVec;
use tokio::sync::{mpsc, watch};

use super::privacy::RecipientRestrictions;
use super::resume::ResumingConnections;
use super::{Deliveries, GatewayId, ShardTail, TailSink};

type Sink = Arc<dyn TailSink>;

/// The gateways that receive deliveries from this node. There are only a few, and just one in a single-node deployment.
#[derive(Default)]
pub(super) struct GatewayDeliverySinks(RwLock<SmallVec<[(GatewayId, Sink); 1]>>);

impl GatewayDeliverySinks {
    /// Adds a gateway, replacing any with the same id.
    pub fn add(&self, gateway: GatewayId, sink: Sink) {
        let mut sinks = self.0.write();
        sinks.retain(|(id, _)| *id != gateway);
        sinks.push((gateway, sink));
    }

    /// Whether a gateway is registered.
    pub fn has(&self, gateway: GatewayId) -> bool {
        self.0.read().iter().any(|(id, _)| *id == gateway)
    }

    /// Removes a gateway.
    pub fn remove(&self, gateway: GatewayId) {
        self.0.write().retain(|(id, _)| *id != gateway);
    }

    /// Calls `use_it` with a gateway's sink, if it is registered. No lock is held during the call.
    pub fn with(&self, gateway: GatewayId, use_it: impl FnOnce(&dyn TailSink)) {
        let sink = self.0.read().iter().find(|(id, _)| *id == gateway).map(|(_, sink)| Arc::clone(sink));
        if let Some(sink) = sink {
            use_it(&*sink);
        }
    }

    fn for_each_sink(&self, mut use_it: impl FnMut(&dyn TailSink)) {
        let sinks = self.0.read().clone();
        sinks.iter().for_each(|(_, sink)| use_it(&**sink));
    }
}

/// The dispatcher's next piece of work.
enum DispatcherWork {
    Step(TailStep),
    Join(ResumingConnections),
}

/// Dispatches the shard's log entries as they are applied, until the shard stops or `stop` is set.
pub(super) async fn run_dispatcher(
    tail: Arc<ShardTail>,
    mut reader: TailReader,
    mut joining: mpsc::Receiver<ResumingConnections>,
    sinks: Arc<GatewayDeliverySinks>,
    mut stop: watch::Receiver<bool>,
) {
    let latency = metrics::histogram!("skein_commit_to_delivery_seconds");
    loop {
        let next = tokio::select! {
            step = reader.next() => step.map(DispatcherWork::Step),
            Some(joining) = joining.recv() => Some(DispatcherWork::Join(joining)),
            _ = stop.wait_for(|stop| *stop) => None,
        };
        match next {
            Some(DispatcherWork::Step(TailStep::Batches(batches))) => {
                for batch in batches.iter() {
                    dispatch_batch(&tail, batch, &sinks).await;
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
            Some(DispatcherWork::Join(joining)) => joining.merge_into_shard_subscribers(&tail, &sinks).await,
            None => return,
        }
        // Yield so that a constantly busy shard does not starve the connection tasks on the same worker thread.
        tokio::task::yield_now().await;
    }
}

async fn dispatch_batch(tail: &ShardTail, batch: &Arc<TailBatch>, sinks: &GatewayDeliverySinks) {
    tail.idle.subscribe_parked(tail.id, &batch.applied.placed, &tail.hub);
    let is_heard = !tail.hub.lock().is_empty();
    // Skip reading the privacy restrictions if nobody is subscribed. A connection that subscribes after the check above
    // gets this log entry in its subscription response, not through live delivery.
    let privacy =
        if is_heard { RecipientRestrictions::of(tail, batch).await } else { RecipientRestrictions::default() };
    let deliveries = tail.hub.lock().dispatch_with_privacy(batch, &privacy);
    send_to_gateways(deliveries, sinks);
    if batch.applied.opened {
        resubscribe_all(tail, batch.applied.index, sinks);
    }
}

pub(super) fn send_to_gateways(deliveries: Deliveries, sinks: &GatewayDeliverySinks) {
    for (gateway, delivery) in deliveries {
        sinks.with(gateway, |sink| sink.deliver(delivery));
    }
}

/// Makes all connections resubscribe. This is rare: it happens at the end of an import, which creates conversations
/// without dispatching any record. Only by resubscribing do connected users learn of those conversations and get added
/// to their subscriber lists.
fn resubscribe_all(tail: &ShardTail, index: LogIndex, sinks: &GatewayDeliverySinks) {
    tail.hub.lock().reset();
    sinks.for_each_sink(|sink| sink.reset(tail.id, index));
}
