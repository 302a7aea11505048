//! The nodes of a simulated cluster that are running. Every entry that one of their replicas applies is checked against
//! the invariants.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

use logstore::id::{LogIndex, NodeId, ShardId, UserId};
use parking_lot::Mutex;

use super::invariants::{Ack, Invariants};
use super::members::Members;
use crate::node::Sequencer;
use crate::node::host::opening::ShardOpener;
use crate::runtime::Simulation;
use crate::shard::{Shard, ShardStatus};
use crate::tail::{TailBatch, TailReader, TailStep};

/// The sequencers that are currently running, and the observations collected from them for the invariant checks.
#[derive(Default)]
pub(crate) struct RunningNodes {
    pub(super) sequencers: Mutex<BTreeMap<NodeId, Arc<Sequencer>>>,
    /// The nodes without a cluster map that are still opening their shards.
    starting: Mutex<BTreeMap<NodeId, Weak<ShardOpener>>>,
    seen: Mutex<Observations>,
    pub(super) members: Members,
}

#[derive(Default)]
struct Observations {
    /// The newest replica of each shard on each running node, with a reader of its applied entries.
    tails: BTreeMap<(NodeId, ShardId), (Weak<Shard>, TailReader)>,
    /// Whether the final check has begun, after which replicas that open are not observed.
    has_ended: bool,
    invariants: Invariants,
    /// How often corruption kept a node from starting or continuing.
    gave_up: usize,
}

impl Observations {
    /// Begins to read the entries that a replica applies, unless they are being read already.
    fn follow(&mut self, node: NodeId, shard: &Arc<Shard>) {
        let (key, replica) = ((node, shard.id()), Arc::downgrade(shard));
        if !self.tails.get(&key).is_some_and(|(followed, _)| followed.ptr_eq(&replica)) {
            self.tails.insert(key, (replica, shard.tail(LogIndex(0))));
        }
    }

    /// The entries that the replicas have applied since the last call, each with its node.
    fn take_new_entries(&mut self) -> Vec<(NodeId, Arc<TailBatch>)> {
        let mut all = Vec::new();
        for ((node, _), (_, tail)) in &mut self.tails {
            while let Some(step) = tail.try_next() {
                if let TailStep::Batches(entries) = step {
                    all.extend(entries.iter().map(|entry| (*node, entry.clone())));
                }
            }
        }
        all
    }
}

impl RunningNodes {
    /// The sequencer of a node, if it is running.
    pub(crate) fn get(&self, node: NodeId) -> Option<Arc<Sequencer>> {
        self.sequencers.lock().get(&node).cloned()
    }

    /// All running sequencers.
    pub(crate) fn all(&self) -> Vec<Arc<Sequencer>> {
        self.sequencers.lock().values().cloned().collect()
    }

    /// Any one running sequencer.
    pub(crate) fn any(&self) -> Option<Arc<Sequencer>> {
        let all = self.all();
        all.get((Simulation::draw() % all.len().max(1) as u64) as usize).cloned()
    }

    /// Records an acknowledgement that a client received.
    pub(crate) fn record_ack(&self, told: Ack) {
        self.seen.lock().invariants.record_ack(told);
    }

    /// Feeds the entries applied since the last call to the invariant checks.
    pub(crate) fn check_new_entries(&self) {
        let (running, mut seen) = (self.members.running_replicas(), self.seen.lock());
        let mut entries = seen.take_new_entries();
        if !seen.has_ended {
            running.iter().chain(&self.starting_replicas()).for_each(|(node, shard)| seen.follow(*node, shard));
            entries.extend(seen.take_new_entries());
        }
        // A replica that began with another replica's segments lacks the earlier entries.
        entries.sort_by_key(|(_, entry)| (entry.applied.shard, entry.applied.index));
        let founders = self.members.layout.lock().shards;
        entries.iter().for_each(|(node, entry)| seen.invariants.observe_entry(*node, entry, founders));
        seen.invariants.check_pending_acks();
    }

    /// Runs the invariant checks periodically.
    pub(crate) async fn check_invariants_periodically(self: Arc<Self>) {
        loop {
            self.check_new_entries();
            Simulation::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Runs the final checks on a healed and idle cluster.
    pub(super) async fn check_final_state(&self, nodes: &[Arc<Sequencer>], claimed: &[UserId]) {
        self.check_new_entries();
        // Stop observing the shards' logs, because a cross-shard message may be redelivered while the final check reads
        // files.
        let invariants = {
            let mut seen = self.seen.lock();
            seen.tails.clear();
            seen.has_ended = true;
            std::mem::take(&mut seen.invariants)
        };
        invariants.check_final_state(nodes, claimed).await;
        self.seen.lock().invariants = invariants;
    }

    pub(super) fn record_corruption_stop(&self) {
        self.seen.lock().gave_up += 1;
    }

    /// How often corruption kept a node from starting or continuing.
    pub(crate) fn corruption_stop_count(&self) -> usize {
        self.seen.lock().gave_up
    }

    /// The number of commands with cross-shard messages (effects) that were delivered again after they had been
    /// applied.
    pub(crate) fn redelivered_effect_count(&self) -> usize {
        self.seen.lock().invariants.redelivered_effect_count()
    }

    /// Observes a node before it is ready. It may lead one shard, and acknowledge forwarded messages, while another
    /// shard still has no leader.
    pub(super) fn register_starting_node(&self, node: NodeId, opener: &Arc<ShardOpener>) {
        self.starting.lock().insert(node, Arc::downgrade(opener));
    }

    fn starting_replicas(&self) -> Vec<(NodeId, Arc<Shard>)> {
        let starting = self.starting.lock();
        let nodes = starting.iter().filter_map(|(node, opener)| Some((*node, opener.upgrade()?.replicas.running())));
        nodes.flat_map(|(node, shards)| shards.into_iter().map(move |shard| (node, shard))).collect()
    }

    pub(super) fn register_node(&self, node: NodeId, sequencer: Arc<Sequencer>) {
        self.starting.lock().remove(&node);
        sequencer.local_replicas().iter().for_each(|shard| self.seen.lock().follow(node, shard));
        self.sequencers.lock().insert(node, sequencer);
    }

    /// Unregisters a node's sequencer. The caller drops it once its tasks are gone.
    pub(super) fn unregister_node(&self, node: NodeId) -> Option<Arc<Sequencer>> {
        self.check_new_entries();
        self.starting.lock().remove(&node);
        self.members.unregister(node);
        self.seen.lock().tails.retain(|(of, _), _| *of != node);
        self.sequencers.lock().remove(&node)
    }

    /// Describes each shard's leader and progress on every node.
    pub(crate) fn describe_nodes(&self) -> String {
        let of = |shard: &Arc<Shard>| {
            let status = shard.status();
            let leader = shard.group.as_ref().and_then(|group| group.leader());
            let (waits, published) = (shard.read(|state, _| state.outbox_targets()), shard.core.sealing().published());
            let ShardStatus { shard, term, last_index, applied, troubles, .. } = status;
            format!(
                "shard {shard}: led by {leader:?} in term {term}, {applied} of {last_index} entries applied, \
                     {published} seals published, effects pending for shards {waits:?}, problems: {troubles:?}"
            )
        };
        let shards = |node: &Sequencer| node.local_replicas().iter().map(of).collect::<Vec<_>>().join("; ");
        let open = self.sequencers.lock();
        open.iter().map(|(node, of)| format!("node {node}: {}", shards(of.deref()))).collect::<Vec<_>>().join("\n")
    }
}
