//! A background job: every replica repeats the rings to its subscribers, and the leader ends the calls that time out.
//!
//! Invariant: silence is counted in sweeps that this node has made as the leader, not by a clock. A failover, a pause or a
//! step of the clock therefore never ends a call whose devices are there.

use std::sync::{Arc, Weak};
use std::time::Duration;

use hashbrown::HashMap;
use logstore::id::{ConversationId, SeqId, TimeMs};
use sequencer::state::{OpenCall, StateView};
use sequencer::{CallChange, Shard};
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use super::Calls;
use super::stored::StoredCall;
use crate::service::ITEMS_PER_READ;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
const SWEEPS_PER_RING: u64 = 2;

/// A call, and its [`OpenCall::heard_at`]. Any progress of the call changes this key.
type Progress = (ConversationId, SeqId, Option<TimeMs>);

/// An open call of a shard that this node leads.
#[derive(Default)]
struct LedCall {
    /// How long it has made no progress.
    unchanged_for: Duration,
    /// The latest attempt to end it. It has its own task, so that a slow shard delays no other.
    ending: Option<JoinHandle<()>>,
}

/// Sweeps once in each interval, until the service is dropped.
pub(super) async fn ring_and_time_out(calls: Weak<Calls>) {
    let mut ticks = tokio::time::interval(SWEEP_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut led = HashMap::<Progress, LedCall>::new();
    for sweep in 0u64.. {
        ticks.tick().await;
        let Some(calls) = calls.upgrade() else { return };
        let mut before = std::mem::take(&mut led);
        for shard in calls.core.sequencer.local_replicas().into_iter().filter(|shard| !shard.is_retired()) {
            for (conversation, call) in open_calls(&shard).await {
                if sweep.is_multiple_of(SWEEPS_PER_RING) {
                    calls.repeat_ring(&shard, conversation, &call);
                }
                if shard.leads() {
                    let key = (conversation, call.seq, call.heard_at());
                    led.insert(key, calls.watch(conversation, call, before.remove(&key).unwrap_or_default()));
                }
            }
        }
        metrics::gauge!("skein_calls_open").set(led.len() as f64);
    }
}

/// Leaves out the calls whose rows cannot be read now.
async fn open_calls(shard: &Shard) -> Vec<(ConversationId, OpenCall)> {
    let listed = Vec::from_iter(shard.read(|state, _| state.open_calls().clone()).iter());
    let read = |state: &StateView<'_>, id: ConversationId| Some((id, *state.conversation(id)?.call()?));
    let mut calls = Vec::with_capacity(listed.len());
    for some in listed.chunks(ITEMS_PER_READ) {
        let found = shard.look(|state, _| Vec::from_iter(some.iter().filter_map(|id| read(state, *id)))).await;
        calls.extend(found.unwrap_or_default());
        crate::yield_now().await;
    }
    calls
}

impl Calls {
    fn repeat_ring(&self, shard: &Shard, conversation: ConversationId, call: &OpenCall) {
        let status = self.status_of(conversation, call);
        if let Some(tails) = self.tails().filter(|_| status.ring_ms > 0) {
            tails.push_call(shard.id(), status);
        }
    }

    /// Counts one sweep without progress, and starts to end the call if it has timed out.
    fn watch(self: &Arc<Self>, conversation: ConversationId, call: OpenCall, mut led: LedCall) -> LedCall {
        let status = self.status_of(conversation, &call);
        let is_due = match call.answer {
            None => status.ring_ms == 0 || led.unchanged_for >= self.timeouts().ring,
            Some(_) => led.unchanged_for >= self.timeouts().silence,
        };
        if is_due && led.ending.as_ref().is_none_or(JoinHandle::is_finished) {
            let (calls, stored) = (Arc::clone(self), StoredCall { status, open: Some(call), is_allowed: true });
            led.ending = Some(tokio::spawn(async move {
                let time_out = CallChange::TimeOut { heard_at: call.heard_at() };
                if let Err(fault) = calls.change(status.caller, stored, time_out).await {
                    tracing::debug!(%conversation, %fault, "cannot end a call that has timed out; will retry");
                }
            }));
        }
        LedCall { unchanged_for: led.unchanged_for + SWEEP_INTERVAL, ..led }
    }
}
