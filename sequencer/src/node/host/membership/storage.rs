//! In a cluster with a replica count, creates the replicas that the cluster map wants on this node, and deletes those
//! that it has retired.
//!
//! ```text
//!   wanted, none stored --> claim a fresh id --> create it
//!   retired --> stopped --> tombstone --> files removed --> journal wiped --> confirmed to the map
//! ```
//!
//! Invariants:
//!
//! - A replica is created only under an id that this process has just claimed, so a replica id names one log.
//!   `children` keeps the same promise for the first replicas of a split's children.
//! - A replica is deleted only if the map has retired it, or if a linearizable read of the map shows that its retirement
//!   was confirmed earlier. A map that merely lacks the replica may be old.
//! - A deletion is confirmed only when no file holds the replica's data, because erasures wait for that confirmation.
//!   After a restart, every step is repeated for the replicas that are still listed as retired.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join, join_all};
use logstore::id::{ReplicaId, ShardId};
use parking_lot::Mutex;

use super::meta::current_map;
use super::{Membership, RETRY_DELAY};
use crate::cluster::ClusterMap;
use crate::node::erasure::wipe_deleted_entries;
use crate::raft::replica_id::stored_replica_id;
use crate::runtime::{self, Instant};
use crate::{Error, ProposalError};

/// The journal is wiped once no replica has been deleted for this long. A wipe makes every local replica write two
/// segments, so one wipe should cover many deletions.
const WIPE_QUIET_PERIOD: Duration = Duration::from_secs(5);
/// The longest time for which further deletions postpone a wipe.
const WIPE_DELAY_MAX: Duration = Duration::from_secs(60);
/// The interval between checks whether a wipe is due, or a confirmation must be repeated.
const WIPE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a replica's data could not be created or deleted, or the journal could not be wiped.
const FAILURE_DELAY: Duration = Duration::from_secs(5);

/// The deleted replicas whose deletion the map has not recorded yet. The value is the time of the deletion, or `None`
/// once the journal has been wiped.
type Deletions = Mutex<BTreeMap<(ShardId, ReplicaId), Option<Instant>>>;

/// The replicas that must be created or deleted now.
struct StorageWork {
    retired: Vec<(ShardId, ReplicaId)>,
    /// Stored replicas that the map does not list, as after an older copy of the data directory was put back.
    unlisted: Vec<(ShardId, ReplicaId)>,
    wanted: Vec<ShardId>,
}

impl Membership {
    /// Creates and deletes this node's replicas as the cluster map demands. Runs forever.
    pub(super) async fn manage_replica_storage(&self) {
        self.until_following_placement().await;
        let deletions = Deletions::default();
        join(self.create_and_delete_replicas(&deletions), self.wipe_and_confirm_deletions(&deletions)).await;
    }

    async fn create_and_delete_replicas(&self, deletions: &Deletions) {
        loop {
            let find_work = || self.find_storage_work(&*self.placed_map()?, deletions);
            let StorageWork { mut retired, unlisted, wanted } = self.until(find_work).await;
            retired.extend(self.keep_forgotten(unlisted).await);
            for (shard, replica) in retired {
                self.delete_replica(shard, replica, deletions).await;
            }
            join_all(wanted.into_iter().map(|shard| self.claim_and_create_replica(shard))).await;
            runtime::sleep(RETRY_DELAY).await;
        }
    }

    fn find_storage_work(&self, map: &ClusterMap, deletions: &Deletions) -> Option<StorageWork> {
        let stored = |shard: ShardId| stored_replica_id(self.replicas.journal(), shard, self.node());
        let mut retired = map.retired_on(self.node());
        retired.retain(|replica| !deletions.lock().contains_key(replica));
        let idle = self.replicas.stored().into_iter().filter(|shard| !self.replicas.has_slot(*shard));
        let mut unlisted: Vec<_> = idle.filter_map(|shard| Some((shard, stored(shard)?))).collect();
        unlisted.retain(|(shard, replica)| is_unlisted(map, *shard, *replica));
        let is_wanted = |shard: &ShardId| {
            map.wants_replica_on(*shard, self.node())
                && !self.replicas.has_slot(*shard)
                && !self.has_yet_to_found(map, *shard)
                && stored(*shard).is_none()
        };
        let wanted: Vec<ShardId> = map.shard_table().live().filter(is_wanted).collect();
        let is_idle = retired.is_empty() && unlisted.is_empty() && wanted.is_empty();
        (!is_idle).then_some(StorageWork { retired, unlisted, wanted })
    }

    /// Keeps those of `unlisted` that the newest map does not list either. The map lists a replica from its claim until
    /// its deletion is confirmed, so these have been retired.
    async fn keep_forgotten(&self, mut unlisted: Vec<(ShardId, ReplicaId)>) -> Vec<(ShardId, ReplicaId)> {
        let Some(meta) = self.meta_shard().filter(|_| !unlisted.is_empty()) else { return Vec::new() };
        let Some(map) = current_map(meta).await else { return Vec::new() };
        unlisted.retain(|(shard, replica)| is_unlisted(&map, *shard, *replica));
        unlisted
    }

    async fn delete_replica(&self, shard: ShardId, replica: ReplicaId, deletions: &Deletions) {
        match self.replicas.delete(shard, replica).await {
            Ok(true) => {
                deletions.lock().insert((shard, replica), Some(Instant::runtime_now()));
            }
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(shard = shard.0, %error, "cannot delete a retired replica; will retry");
                runtime::sleep(FAILURE_DELAY).await;
            }
        }
    }

    async fn claim_and_create_replica(&self, shard: ShardId) {
        if self.creates_from_parent(shard).await {
            return;
        }
        let Some(replica) = self.claim_replica(shard).await else { return };
        let mark_as_new = || {
            self.assignments.lock().created.insert((shard, replica));
        };
        if let Err(error) = self.replicas.create(shard, replica, mark_as_new).await {
            tracing::warn!(shard = shard.0, %error, "cannot create a replica; will retry");
            runtime::sleep(FAILURE_DELAY).await;
        }
    }

    async fn wipe_and_confirm_deletions(&self, deletions: &Deletions) {
        loop {
            runtime::sleep(runtime::time_until_next_tick(WIPE_CHECK_INTERVAL)).await;
            self.wipe_journal_if_due(deletions).await;
            let retired = self.placed_map().map(|map| map.retired_on(self.node())).unwrap_or_default();
            deletions.lock().retain(|replica, deleted_at| deleted_at.is_some() || retired.contains(replica));
            let wiped: Vec<_> = deletions.lock().iter().filter(|(_, at)| at.is_none()).map(|(key, _)| *key).collect();
            join_all(wiped.into_iter().map(|(shard, replica)| self.confirm_deleted(shard, replica))).await;
        }
    }

    async fn wipe_journal_if_due(&self, deletions: &Deletions) {
        let now = Instant::runtime_now();
        let unwiped: Vec<_> = deletions.lock().iter().filter_map(|(key, at)| Some((*key, now - (*at)?))).collect();
        let is_quiet = unwiped.iter().all(|(_, age)| *age >= WIPE_QUIET_PERIOD);
        if unwiped.is_empty() || !(is_quiet || unwiped.iter().any(|(_, age)| *age >= WIPE_DELAY_MAX)) {
            return;
        }
        match wipe_deleted_entries(&self.replicas).await {
            Ok(()) => deletions.lock().extend(unwiped.into_iter().map(|(replica, _)| (replica, None))),
            // The next split has retired a shard that the wipe was sealing. The next attempt leaves it out.
            Err(Error::Retired { .. } | Error::Refused { why: ProposalError::Retired, .. }) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot wipe the entries of deleted replicas from the journal; will retry");
                runtime::sleep(FAILURE_DELAY).await;
            }
        }
    }
}

/// Whether the map lacks a replica of a shard that it knows. The children of a split start before the map lists them.
fn is_unlisted(map: &ClusterMap, shard: ShardId, replica: ReplicaId) -> bool {
    !map.predates(shard) && map.role_of(shard, replica).is_none()
}
