//! In a cluster with a replica count, runs the replicas that the cluster map assigns to this node.
//!
//! | Role in the map | The replica |
//! |---|---|
//! | joining, discarded | runs, and takes readers only while it leads |
//! | voter, outgoing | runs and takes readers |
//! | none yet, in a child of a split | runs and takes readers |
//! | leaving | takes no new readers, and stops a moment later; its files stay |
//! | retired, or not listed | stops; `storage` deletes it |
//!
//! Invariants:
//!
//! - The map may be outdated. That is safe, because a replica never returns from leaving or retired.
//! - Only a stored replica is opened, except that a founder may create its replica of generation 0 if the shard's other
//!   founders confirm that the voters have never changed. After a tombstone, or a refusal by them, it never does.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use logstore::id::{ReplicaId, ShardId};

use super::Membership;
use crate::Error;
use crate::cluster::{ClusterMap, ReplicaRole};
use crate::node::host::opening::ShardOpener;
use crate::node::host::replicas::OpenRequest;
use crate::raft::replica_id::stored_replica_id;
use crate::runtime::{self, Instant};

/// The interval between checks that no event triggers: who leads, and which timeouts have passed.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a leaving replica keeps applying entries after it has stopped taking readers. Its requests end, and its
/// gateways move to other replicas, in less time.
const LEAVING_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// The delay before a replica that could not be opened is tried again.
const REOPEN_DELAY: Duration = Duration::from_secs(30);

/// What this process has learned about its replicas. After a restart it learns the same again, or does without.
#[derive(Default)]
pub(super) struct Assignments {
    /// Whether the startup has handed the replicas over to the cluster map.
    is_following: bool,
    /// The replicas that this process has created and not opened yet.
    pub(super) created: BTreeSet<(ShardId, ReplicaId)>,
    /// The shards whose replica of generation 0 is lost, and may not be created again, and the children of a split that
    /// this node was not prepared for.
    pub(super) lost: BTreeSet<ShardId>,
    /// When each leaving replica stopped taking readers.
    withdrawn_at: BTreeMap<ShardId, Instant>,
}

impl Membership {
    /// Opens this node's replicas of a cluster that it is founding, before there is a cluster map.
    pub(in crate::node::host) fn open_founding_replicas(&self, opener: &Arc<ShardOpener>) {
        let (replica, journal) = (self.replica(), self.replicas.journal());
        let is_ours = |shard: &ShardId| {
            opener.founders_of(*shard).contains(&self.node())
                && journal.tombstone(*shard).is_none()
                && stored_replica_id(journal, *shard, self.node()).is_none_or(|stored| stored == replica)
        };
        let shards: Vec<ShardId> = opener.initial_table.live().filter(is_ours).collect();
        opener.expect_replicas(shards.len());
        for shard in shards {
            opener.open_replica(OpenRequest { shard, replica, is_new: false, is_placed: true, may_serve: true });
        }
    }

    /// Waits until the cluster map decides which replicas this node holds. Until the startup has ended, or has asked for
    /// that, the startup decides.
    pub(super) async fn until_following_placement(&self) {
        let is_handed_over = || self.assignments.lock().is_following || self.history.get().is_some();
        self.until(|| self.placed_map().filter(|_| is_handed_over())).await;
    }

    /// Keeps the replicas running that the cluster map assigns to this node. Runs forever.
    pub(super) async fn run_assigned_replicas(&self, opener: &Arc<ShardOpener>) {
        self.until_following_placement().await;
        loop {
            let mut changed = pin!(self.replicas.changed().notified());
            changed.as_mut().enable();
            if let Some(map) = self.placed_map() {
                self.assign_replicas(opener, &map);
            }
            runtime::within(runtime::time_until_next_tick(CHECK_INTERVAL), changed).await;
        }
    }

    /// Whether the map lists this node as a founder of a shard, but the journal holds no replica of it yet.
    pub(super) fn has_yet_to_found(&self, map: &ClusterMap, shard: ShardId) -> bool {
        let journal = self.replicas.journal();
        self.replica().generation() == 0
            && matches!(map.role_of(shard, self.replica()), Some(ReplicaRole::Voter | ReplicaRole::Outgoing))
            && stored_replica_id(journal, shard, self.node()).is_none()
            && journal.tombstone(shard).is_none()
            && !self.assignments.lock().lost.contains(&shard)
    }

    /// Opens and closes replicas according to `map`, and from now on according to every later map.
    pub(in crate::node::host) fn begin_following_placement(&self, opener: &Arc<ShardOpener>, map: &ClusterMap) {
        self.assign_replicas(opener, map);
        self.assignments.lock().is_following = true;
        self.replicas.changed().notify_waiters();
    }

    fn assign_replicas(&self, opener: &Arc<ShardOpener>, map: &ClusterMap) {
        self.clear_failures();
        let (assigned, open) = (map.shards_on(self.node()), self.replicas.slot_replicas());
        opener.expect_replicas(assigned.len().max(even_share(map)));
        let unfounded =
            assigned.into_iter().filter(|shard| !open.contains_key(shard) && self.has_yet_to_found(map, *shard));
        let mut held: BTreeMap<ShardId, ReplicaId> = unfounded.map(|shard| (shard, self.replica())).collect();
        for shard in self.replicas.stored().into_iter().filter(|shard| !open.contains_key(shard)) {
            held.extend(stored_replica_id(self.replicas.journal(), shard, self.node()).map(|stored| (shard, stored)));
        }
        held.extend(open);
        for (shard, replica) in held {
            let leads = || self.replicas.get(shard).is_some_and(|running| running.leads());
            match map.role_of(shard, replica) {
                _ if map.predates(shard) => self.keep_running(opener, shard, replica, true),
                Some(ReplicaRole::Voter | ReplicaRole::Outgoing) => self.keep_running(opener, shard, replica, true),
                Some(ReplicaRole::Joining | ReplicaRole::Discarded) => {
                    self.keep_running(opener, shard, replica, leads())
                }
                Some(ReplicaRole::Leaving) if leads() => {}
                Some(ReplicaRole::Leaving) if !self.has_finished_requests(opener, shard) => {}
                // Leaving, retired or not in the map.
                _ => {
                    self.assignments.lock().withdrawn_at.remove(&shard);
                    opener.close_replica(shard);
                }
            }
        }
    }

    fn keep_running(&self, opener: &Arc<ShardOpener>, shard: ShardId, replica: ReplicaId, may_serve: bool) {
        if self.replicas.has_slot(shard) {
            return opener.set_may_serve(shard, may_serve);
        }
        let is_new = self.assignments.lock().created.remove(&(shard, replica));
        opener.open_replica(OpenRequest { shard, replica, is_new, is_placed: true, may_serve });
    }

    /// Stops a leaving replica from taking readers. Returns whether its earlier readers have had time to finish.
    fn has_finished_requests(&self, opener: &ShardOpener, shard: ShardId) -> bool {
        if self.replicas.get(shard).is_none() {
            return true;
        }
        opener.set_may_serve(shard, false);
        let now = Instant::runtime_now();
        now - *self.assignments.lock().withdrawn_at.entry(shard).or_insert(now) >= LEAVING_GRACE_PERIOD
    }

    /// Frees the slots of replicas that could not be opened, so that they are tried again or, if lost, replaced.
    fn clear_failures(&self) {
        let now = Instant::runtime_now();
        let is_lost = |error: &Error| matches!(error, Error::ReplicaLost { .. });
        for (shard, error) in self.replicas.take_failures(|error, at| is_lost(error) || now - at >= REOPEN_DELAY) {
            if is_lost(&error) {
                tracing::warn!(
                    shard = shard.0,
                    "this node has no log for its replica of a shard; claiming a new replica"
                );
                self.assignments.lock().lost.insert(shard);
            }
        }
    }
}

/// The number of replicas that each node holds once they are spread evenly.
fn even_share(map: &ClusterMap) -> usize {
    let replicas = usize::from(map.shard_count()) * map.replica_count().map_or(map.nodes().len(), usize::from);
    replicas.div_ceil(map.nodes().len().max(1))
}
