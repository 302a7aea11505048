//! The changes of a shard's plan that a node makes for its own replicas: claiming a new one, and confirming that a
//! retired one is deleted.
//!
//! Invariant: each claim gets an id that was never issued before, so no two logs share an id, even if a node loses its
//! journal or crashes between claiming a replica and creating it.

use logstore::id::{ReplicaId, ShardId};

use super::Membership;
use super::meta::current_map;
use crate::row::{PlanUpdate, ShardPlan};
use crate::shard::Shard;
use crate::{Command, MapStep, Outcome};

impl Membership {
    /// Claims the id for a new replica of `shard` on this node, which must hold no log of that shard. Only the calling
    /// process may create the replica. `None` if this node should not hold the shard, or if the claim must be repeated.
    pub(crate) async fn claim_replica(&self, shard: ShardId) -> Option<ReplicaId> {
        let meta = self.meta_shard()?;
        let map = current_map(meta).await?;
        self.own_record(&map)?;
        let mut plan = map.placement.plan(shard)?.clone();
        let replica = plan.claim(self.node())?;
        store_plan(meta, shard, plan).await.then_some(replica)
    }

    /// Reports that this node has deleted a retired replica. If the map still lists it afterwards, call this again.
    pub(crate) async fn confirm_deleted(&self, shard: ShardId, replica: ReplicaId) {
        let (Some(meta), Some(map)) = (self.meta_shard(), self.last_applied_cluster_map()) else { return };
        let Some(listed) = map.placement.plan(shard) else { return };
        let mut plan = listed.clone();
        plan.forget_retired(|retired| retired == replica);
        if plan != *listed {
            store_plan(meta, shard, plan).await;
        }
    }
}

/// Stores `plan`, a changed copy of a shard's plan, unless the stored plan has changed since that copy was made. Returns
/// whether it is known to be stored.
pub(super) async fn store_plan(meta: &Shard, shard: ShardId, plan: ShardPlan) -> bool {
    let update = PlanUpdate { shard, plan: ShardPlan { revision: plan.revision + 1, ..plan } };
    matches!(meta.execute(Command::Map(Box::new(MapStep::UpdatePlan(update)))).await, Ok(Outcome::Done))
}
