//! A background job: every replica repeats the rings to its subscribers, and the leader ends the calls that time out.
//!
//! Invariant: silence is counted in sweeps that this node has made as the leader, not by a clock. A failover, a pause or a
//! step of the clock therefore never ends a call whose devices are there.

use std::sync::{Arc, Weak};
use std::time::Duration;

use hashbrown::HashMap;
use logstore::id::{ConversationId, SeqId, ShardId};
use sequencer::state::{OpenCall, StateView};
use sequencer::{CallChange, Shard};
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use super::Calls;
use super::stored::StoredCall;
use crate::service::ITEMS_PER_READ;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
const SWEEPS_PER_RING: u64 = 2;

/// An open call of a shard that this node leads.
struct LedCall {
    shard: ShardId,
    call: StoredCall,
    /// How long its [`OpenCall::heard_at`] has not changed.
    unchanged_for: Duration,
    /// The latest attempt to end it. It has its own task, so that a slow shard delays no other.
    ending: Option<JoinHandle<()>>,
}

/// Sweeps once in each interval, until the service is dropped.
pub(super) async fn ring_and_time_out(calls: Weak<Calls>) {
    let mut ticks = tokio::time::interval(SWEEP_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut led = HashMap::<(ConversationId, SeqId), LedCall>::new();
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
                    let key = (conversation, call.seq);
                    led.insert(key, calls.watch(shard.id(), conversation, call, before.remove(&key)));
                }
            }
        }
        before.into_values().for_each(|gone| calls.announce_end(gone));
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

    /// Counts one sweep, and starts to end the call if it has timed out.
    fn watch(self: &Arc<Self>, shard: ShardId, id: ConversationId, open: OpenCall, known: Option<LedCall>) -> LedCall {
        let call = StoredCall { status: self.status_of(id, &open), open: Some(open), is_allowed: true };
        let known = known.filter(|known| known.call.open.map(|before| before.heard_at()) == Some(open.heard_at()));
        let (unchanged_for, mut ending) =
            known.map_or((Duration::ZERO, None), |known| (known.unchanged_for + SWEEP_INTERVAL, known.ending));
        let is_due = match open.answer {
            None => call.status.ring_ms == 0 || unchanged_for >= self.timeouts().ring,
            Some(_) => unchanged_for >= self.timeouts().silence,
        };
        if is_due && ending.as_ref().is_none_or(JoinHandle::is_finished) {
            let (calls, time_out) = (Arc::clone(self), CallChange::TimeOut { heard_at: open.heard_at() });
            ending = Some(tokio::spawn(async move {
                if let Err(fault) = calls.change(open.caller.user, call, time_out).await {
                    tracing::debug!(conversation = %id, %fault, "cannot end a call that has timed out; will retry");
                }
            }));
        }
        LedCall { shard, call, unchanged_for, ending }
    }

    /// Nobody else pushes the end of a call that was recalled, or whose node failed just after ending it.
    fn announce_end(self: &Arc<Self>, LedCall { shard, call, .. }: LedCall) {
        if !self.core.shard(shard).leads() {
            return;
        }
        let calls = Arc::clone(self);
        tokio::spawn(async move {
            if let Some(ended) = calls.read_again(call).await.ok().filter(|call| call.open.is_none()) {
                calls.announce(ended.status);
            }
        });
    }
}
