//! Applies the commands of the meta shard, which stores the cluster map.
//!
//! Invariant: the state machine only compares map versions and stores maps. The rules that produce a new map run before
//! it is proposed (see [`crate::cluster`]), so a later release can change them without a new format level.

use std::sync::Arc;

use logstore::id::ShardId;

use crate::command::MapStep;
use crate::row::{ClusterMap, MapUpdate, PlanUpdate, SplitQueue};
use crate::state::ShardState;
use crate::{Outcome, Refusal};

impl ShardState {
    /// The cluster map. `None` in a data shard, and in a meta shard that is still being initialized.
    pub fn cluster_map(&self) -> Option<&Arc<ClusterMap>> {
        self.cluster_map.as_ref()
    }

    pub(in crate::state) fn apply_map_command(&mut self, step: MapStep) -> Result<Outcome, Refusal> {
        if self.shard() != ShardId::META {
            return Err(Refusal::WrongShard);
        }
        match step {
            MapStep::Write(map) => self.write_map(map)?,
            MapStep::Reached { shard, plan } => self.mark_shard_plan_completed(shard, plan),
            MapStep::Update(update) => self.update_map(update, None)?,
            MapStep::UpdateWithSplits { update, splits } => self.update_map(update, Some(splits))?,
            MapStep::UpdatePlan(update) => self.update_shard_plan(update)?,
        }
        Ok(Outcome::Done)
    }

    fn update_map(&mut self, update: MapUpdate, splits: Option<SplitQueue>) -> Result<(), Refusal> {
        let mut stored = self.cluster_map.as_ref().map(|map| map.placement.clone()).unwrap_or_default();
        stored.splits = splits.unwrap_or(stored.splits);
        self.write_map(update.apply_to(stored).ok_or(Refusal::NotAllowed)?)
    }

    fn update_shard_plan(&mut self, PlanUpdate { shard, plan }: PlanUpdate) -> Result<(), Refusal> {
        let map = self.cluster_map.as_mut().ok_or(Refusal::NotAllowed)?;
        if Arc::make_mut(map).placement.swap_plan(shard, plan) { Ok(()) } else { Err(Refusal::NotAllowed) }
    }

    fn write_map(&mut self, mut map: ClusterMap) -> Result<(), Refusal> {
        let stored = self.cluster_map.as_deref();
        if let Some(stored) = stored.filter(|stored| stored.plan.number == map.plan.number) {
            map.plan.pending.clone_from(&stored.plan.pending);
        }
        let is_retry = stored == Some(&map);
        let is_next = stored.map_or(0, |stored| stored.version).checked_add(1) == Some(map.version);
        if !is_retry && !is_next {
            return Err(Refusal::NotAllowed);
        }
        self.cluster_map = Some(Arc::new(map));
        Ok(())
    }

    fn mark_shard_plan_completed(&mut self, shard: ShardId, plan: u64) {
        if let Some(map) = self.cluster_map.as_mut().filter(|map| map.plan.number == plan) {
            Arc::make_mut(map).plan.pending.retain(|pending| *pending != shard);
        }
    }
}
