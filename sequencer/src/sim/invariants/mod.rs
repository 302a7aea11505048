//! The invariants that every simulation must satisfy, one per file. Some are checked entry by entry during faults, and
//! the rest once the cluster has healed and is idle.

mod accounts_created;
mod acknowledged;
mod effects_arrive_once;
mod membership;
mod monotonic_time;
mod no_gaps;
mod one_order;
mod same_segments;
mod same_state;
mod senders_order;
mod stored_once;

use std::collections::BTreeMap;
use std::sync::Arc;

use logstore::id::{NodeId, UserId};

use crate::node::Sequencer;
use crate::shard::Shard;
use crate::tail::TailBatch;

pub(crate) use acknowledged::Ack;
pub(crate) use membership::MembershipChecker;
pub(crate) use same_state::digests;
pub(crate) use senders_order::body;

/// Whether `look` returns the same value for all replicas of each shard.
pub(crate) fn do_replicas_agree<T: PartialEq>(nodes: &[Arc<Sequencer>], look: impl Fn(&Shard) -> T) -> bool {
    let mut previous = BTreeMap::new();
    nodes.iter().flat_map(|node| node.local_replicas()).all(|shard| {
        let other = previous.insert(shard.id(), look(&shard));
        other.is_none_or(|other| other == previous[&shard.id()])
    })
}

/// All invariant checkers.
#[derive(Default)]
pub(crate) struct Invariants {
    one_order: one_order::LogAgreementChecker,
    monotonic_time: monotonic_time::MonotonicTime,
    no_gaps: no_gaps::SeqIdGapChecker,
    stored_once: stored_once::DuplicateMessageChecker,
    senders_order: senders_order::SendOrderChecker,
    acknowledged: acknowledged::AckChecker,
    effects: effects_arrive_once::EffectsArriveOnce,
}

impl Invariants {
    /// Observes an entry applied by a node. Each node applies entries in order, and repeats some after a power loss.
    /// `founders` is the number of shards with which the cluster began.
    pub(crate) fn observe_entry(&mut self, node: NodeId, entry: &Arc<TailBatch>, founders: u16) {
        if !self.one_order.is_first_apply_of_entry(node, entry, founders) {
            return;
        }
        self.monotonic_time.observe_entry(entry);
        self.no_gaps.observe_entry(entry);
        self.stored_once.observe_entry(entry);
        self.senders_order.observe_entry(entry);
        self.acknowledged.observe_entry(entry);
        self.effects.observe_entry(entry);
    }

    /// Records, for later checking, that a client's message was acknowledged by a node that had applied it.
    pub(crate) fn record_ack(&mut self, told: Ack) {
        self.acknowledged.record_ack(told);
    }

    /// Checks the acknowledgements that clients received against the applied entries. Every entry that any node has
    /// applied must have been passed to `observe_entry` first.
    pub(crate) fn check_pending_acks(&mut self) {
        self.acknowledged.check_pending_acks();
    }

    /// Runs the final checks on a healed and idle cluster.
    pub(crate) async fn check_final_state(&self, nodes: &[Arc<Sequencer>], claimed: &[UserId]) {
        same_state::assert_all_equal(nodes);
        same_segments::assert_all_equal(nodes);
        for node in nodes {
            self.acknowledged.check_node(node).await;
            self.effects.check_node(node);
            accounts_created::check_node(node, claimed).await;
        }
    }

    /// The number of commands with cross-shard messages (effects) that were delivered again after they had been
    /// applied.
    pub(crate) fn redelivered_effect_count(&self) -> usize {
        self.effects.repeated
    }
}
