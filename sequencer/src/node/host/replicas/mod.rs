//! The replicas of data shards that this node runs. Each opens and closes by itself, at startup or while the node serves.
//!
//! ```text
//!   Loading --> Recovering --> Running --> Stopping --> (no slot) --> Reserved --> (no slot, tombstone)
//!      '------------'--> Failed
//! ```
//!
//! | Module | Purpose |
//! |---|---|
//! | `lifecycle` | Opens a replica, lets it serve, and closes it |
//! | `running` | Loads one replica, and starts and stops its tasks |
//! | `deletion` | Creates and deletes a replica's stored data |
//!
//! Invariant: a shard has at most one slot, and whoever writes the shard's log or files holds it. So a replica is never
//! opened twice, and is never deleted or created while an earlier one still runs.

mod deletion;
mod lifecycle;
pub(super) mod running;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use logstore::Journal;
use logstore::id::{ReplicaId, ShardId};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};

use crate::Error;
use crate::node::route::ShardRouter;
use crate::runtime::Instant;
use crate::shard::Shard;
use crate::shard::proposer::EntryPacer;

pub(super) use lifecycle::OpenRequest;
use running::{Inheritance, RunningReplica};

/// The replicas that share this node's journal.
pub(crate) struct HostedReplicas {
    journal: Journal,
    slots: Mutex<BTreeMap<ShardId, Slot>>,
    /// The local replica of the meta shard, which stores the cluster map. Set once that replica holds a map.
    meta: OnceLock<Arc<Shard>>,
    /// The router through which the replicas serve. Set when the node's startup ends.
    router: OnceLock<Arc<ShardRouter>>,
    /// Notified when a slot, `meta`, `router` or `is_stopping` changes, and when a cluster map is published.
    changed: Notify,
    /// Loaded replicas wait for this semaphore to be closed before they answer their peers. It has no permits.
    peer_gate: Semaphore,
    is_stopping: AtomicBool,
    /// For the children of a split that this process has created and not loaded yet.
    pub(super) inheritances: Mutex<BTreeMap<(ShardId, ReplicaId), Inheritance>>,
    /// Held while entries are wiped from the journal's files.
    wipe_lock: tokio::sync::Mutex<()>,
    pacer: Arc<EntryPacer>,
}

/// One shard's replica on this node.
struct Slot {
    replica: ReplicaId,
    stage: Stage,
    /// Whether the replica takes readers once it runs.
    may_serve: bool,
    /// Dropping this cancels the task that opens the replica. `None` once the replica has been asked to close.
    keep_opening: Option<oneshot::Sender<()>>,
}

enum Stage {
    /// The replica asks its peers what it has acknowledged, and then reads its files.
    Loading,
    /// The replica's Raft group waits for a leader, and catches up with it.
    Recovering,
    Running(RunningReplica),
    /// The replica could not be opened at this time.
    Failed(Error, Instant),
    Stopping,
    /// No replica runs, and the shard's stored data is being created or deleted.
    Reserved,
}

impl HostedReplicas {
    pub(super) fn new(journal: Journal) -> Arc<HostedReplicas> {
        Arc::new(HostedReplicas {
            journal,
            slots: Mutex::default(),
            meta: OnceLock::new(),
            router: OnceLock::new(),
            changed: Notify::new(),
            peer_gate: Semaphore::new(0),
            is_stopping: AtomicBool::new(false),
            inheritances: Mutex::default(),
            wipe_lock: tokio::sync::Mutex::default(),
            pacer: Arc::default(),
        })
    }

    /// Sets how many small entries the replicas propose in a second, together.
    pub(crate) fn limit_entries(&self, per_second: u32) {
        self.pacer.set_limit(per_second);
    }

    /// The replicas of data shards that have recovered and are not closing, in order of shard id. Some may not take
    /// readers.
    pub(crate) fn running(&self) -> Vec<Arc<Shard>> {
        self.slots.lock().values().filter_map(Slot::running_shard).cloned().collect()
    }

    /// Like [`HostedReplicas::running`], followed by the replica of the meta shard.
    pub(crate) fn running_with_meta(&self) -> Vec<Arc<Shard>> {
        let mut all = self.running();
        all.extend(self.meta().cloned());
        all
    }

    /// The running replica of a data shard.
    pub(crate) fn get(&self, shard: ShardId) -> Option<Arc<Shard>> {
        self.slots.lock().get(&shard)?.running_shard().cloned()
    }

    /// The data shards of which the journal holds a replica, ascending.
    pub(crate) fn stored(&self) -> Vec<ShardId> {
        self.journal.shards().into_iter().filter(|shard| *shard != ShardId::META).collect()
    }

    /// The local replica of the meta shard, or `None` until that replica holds a cluster map.
    pub(crate) fn meta(&self) -> Option<&Arc<Shard>> {
        self.meta.get()
    }

    /// The router, or `None` until the node's startup has ended.
    pub(crate) fn router(&self) -> Option<&Arc<ShardRouter>> {
        self.router.get()
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.journal
    }

    /// The lock that is held while entries are wiped from the journal's files.
    pub(crate) fn wipe_lock(&self) -> &tokio::sync::Mutex<()> {
        &self.wipe_lock
    }

    /// Whether the node is stopping.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Completes once the node is stopping.
    pub(crate) async fn until_stopping(&self) {
        self.until(|| self.is_stopping().then_some(())).await;
    }

    /// Waits until `look` returns `Some`, and returns that value. `look` is called again whenever a replica changes its
    /// stage, a cluster map is published, or the node's startup ends.
    pub(crate) async fn until<T>(&self, mut look: impl FnMut() -> Option<T>) -> T {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            if let Some(found) = look() {
                return found;
            }
            changed.await;
        }
    }

    /// The signal that [`HostedReplicas::until`] waits for. Its waiters wake in an order that a simulation can reproduce.
    pub(super) fn changed(&self) -> &Notify {
        &self.changed
    }

    pub(super) fn set_meta(&self, meta: &Arc<Shard>) {
        self.meta.get_or_init(|| meta.clone());
    }

    /// Lets the loaded replicas, and all later ones, answer their peers.
    pub(super) fn admit_peers(&self) {
        self.peer_gate.close();
    }

    /// Whether the shard has a replica that is opening, running or closing, or has failed to open.
    pub(super) fn has_slot(&self, shard: ShardId) -> bool {
        self.slots.lock().contains_key(&shard)
    }

    /// The replica in each slot.
    pub(super) fn slot_replicas(&self) -> BTreeMap<ShardId, ReplicaId> {
        self.slots.lock().iter().map(|(shard, slot)| (*shard, slot.replica)).collect()
    }

    /// Whether any replica is still asking its peers or reading its files.
    pub(super) fn is_any_loading(&self) -> bool {
        self.slots.lock().values().any(|slot| matches!(slot.stage, Stage::Loading))
    }

    /// Whether any replica is on its way to running.
    pub(super) fn is_any_opening(&self) -> bool {
        self.slots.lock().values().any(|slot| matches!(slot.stage, Stage::Loading | Stage::Recovering))
    }

    /// Removes the slot of a replica that could not be opened, and returns the reason.
    pub(super) fn take_failure(&self) -> Option<Error> {
        self.take_failures(|_, _| true).into_iter().next().map(|(_, error)| error)
    }

    /// Removes the slots of the replicas that could not be opened, if `is_due` accepts the reason and the time of the
    /// failure. Returns their shards with the reasons.
    pub(super) fn take_failures(&self, is_due: impl Fn(&Error, Instant) -> bool) -> Vec<(ShardId, Error)> {
        let mut slots = self.slots.lock();
        let is_taken = |slot: &Slot| matches!(&slot.stage, Stage::Failed(error, at) if is_due(error, *at));
        let shards: Vec<ShardId> = slots.iter().filter(|(_, slot)| is_taken(slot)).map(|(shard, _)| *shard).collect();
        let take = |shard: ShardId| match slots.remove(&shard)?.stage {
            Stage::Failed(error, _) => Some((shard, error)),
            _ => None,
        };
        shards.into_iter().filter_map(take).collect()
    }

    /// Cancels the opening of every replica that does not run yet.
    pub(super) fn cancel_openings(&self) {
        self.slots.lock().values_mut().for_each(|slot| slot.keep_opening = None);
    }

    fn set_stage(&self, shard: ShardId, stage: Stage) {
        if let Some(slot) = self.slots.lock().get_mut(&shard) {
            slot.stage = stage;
        }
        self.changed.notify_waiters();
    }

    fn remove_slot(&self, shard: ShardId) {
        self.slots.lock().remove(&shard);
        self.changed.notify_waiters();
    }
}

impl Slot {
    fn running_shard(&self) -> Option<&Arc<Shard>> {
        match &self.stage {
            Stage::Running(running) => Some(&running.shard),
            _ => None,
        }
    }
}
