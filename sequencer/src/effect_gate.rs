//! Pauses the delivery of effects (messages between shards) and their acknowledgements while any node takes a
//! consistent snapshot. The code calls such a pause a "hold".
//!
//! Invariants: a pause ends after [`PAUSE_DURATION_MAX`] at the latest, so a node that dies during its snapshot blocks
//! nothing for long. Pauses requested by different nodes may overlap, and do not wait for each other. Client requests
//! are never paused. Correctness does not depend on the pause: it only makes the snapshot likely to pass its
//! consistency check.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use logstore::id::NodeId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::runtime::{self, Instant};

/// Maximum time for which one snapshot delays friend requests, registrations and other cross-shard operations.
const PAUSE_DURATION_MAX: Duration = Duration::from_secs(2);

/// A request to pause or resume a node's delivery of the messages that shards send to each other (effects).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    /// Pause the delivery of cross-shard messages so that the given node can take a snapshot. Respond once no delivery
    /// is in flight.
    Begin(NodeId),
    /// End the pause that the given node requested, because its snapshot has been taken.
    End(NodeId),
}

/// Pauses the delivery of cross-shard messages (effects) from all shards of a node.
#[derive(Default)]
pub(crate) struct CrossShardDeliveryGate {
    state: Mutex<EffectGateState>,
    /// Notified when a pause in the delivery of cross-shard messages ends, or when the last delivery in flight
    /// finishes.
    changed: Notify,
}

#[derive(Default)]
struct EffectGateState {
    /// For each node that asked to pause the delivery of cross-shard messages, the time at which its pause expires.
    holds: BTreeMap<NodeId, Instant>,
    in_flight: usize,
}

/// A guard that counts one batch of cross-shard effects, and its acknowledgement, as in flight until the guard is
/// dropped.
pub(crate) struct CrossShardDeliveryGuard<'a>(&'a CrossShardDeliveryGate);

impl CrossShardDeliveryGate {
    /// Waits until cross-shard messages (effects) may be delivered. Returns a guard, and the delivery counts as in
    /// flight until the guard is dropped.
    pub(crate) async fn begin_delivery(&self) -> CrossShardDeliveryGuard<'_> {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            let closed_for = self.state.lock().try_begin_delivery(Instant::runtime_now());
            match closed_for {
                Ok(()) => return CrossShardDeliveryGuard(self),
                Err(time) => drop(runtime::within(time, changed).await),
            }
        }
    }

    /// Pauses or resumes the delivery of messages between shards, on behalf of this node or a peer.
    pub(crate) async fn apply(&self, hold: Hold) {
        match hold {
            Hold::Begin(node) => {
                self.state.lock().holds.insert(node, Instant::runtime_now() + PAUSE_DURATION_MAX);
                runtime::within(PAUSE_DURATION_MAX, self.wait_for_deliveries_in_flight()).await;
            }
            Hold::End(node) => {
                self.state.lock().holds.remove(&node);
                self.changed.notify_waiters();
            }
        }
    }

    async fn wait_for_deliveries_in_flight(&self) {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            if self.state.lock().in_flight == 0 {
                return;
            }
            changed.await;
        }
    }
}

impl EffectGateState {
    /// Counts a delivery of messages to another shard as in flight. If such deliveries are paused, returns how long to
    /// wait instead: the time until the earliest pause expires.
    fn try_begin_delivery(&mut self, now: Instant) -> Result<(), Duration> {
        self.holds.retain(|_, until| *until > now);
        if let Some(until) = self.holds.values().min() {
            return Err(*until - now);
        }
        self.in_flight += 1;
        Ok(())
    }
}

impl Drop for CrossShardDeliveryGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.in_flight -= 1;
        if state.in_flight == 0 && !state.holds.is_empty() {
            self.0.changed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Simulation;

    const SHORT_WAIT: Duration = Duration::from_millis(100);

    #[test]
    fn a_pause_waits_for_deliveries_in_flight_and_blocks_new_ones_until_every_node_resumes() {
        Simulation::new(1).run(async {
            let (gate, one, two) = (CrossShardDeliveryGate::default(), NodeId(1), NodeId(2));
            let delivery = gate.begin_delivery().await;
            let mut begin = pin!(gate.apply(Hold::Begin(one)));
            assert!(runtime::within(SHORT_WAIT, &mut begin).await.is_none());
            drop(delivery);
            assert!(runtime::within(SHORT_WAIT, begin).await.is_some());
            gate.apply(Hold::Begin(two)).await;
            let mut enter = pin!(gate.begin_delivery());
            gate.apply(Hold::End(one)).await;
            assert!(runtime::within(SHORT_WAIT, &mut enter).await.is_none());
            gate.apply(Hold::End(two)).await;
            assert!(runtime::within(SHORT_WAIT, enter).await.is_some());
        });
    }

    #[test]
    fn a_delivery_pause_expires_if_it_is_never_ended() {
        Simulation::new(1).run(async {
            let gate = CrossShardDeliveryGate::default();
            gate.apply(Hold::Begin(NodeId(2))).await;
            assert!(runtime::within(PAUSE_DURATION_MAX - SHORT_WAIT, gate.begin_delivery()).await.is_none());
            assert!(runtime::within(2 * SHORT_WAIT, gate.begin_delivery()).await.is_some());
        });
    }
}
