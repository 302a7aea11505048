//! The place index: for each user, the shards on which they have a conversation (their places). With it, subscribing a
//! connection or listing a user's conversations involves only those shards, however many the cluster has.
//!
//! ```text
//!   the conversation's shard                        the user's home shard, which holds their account
//!   a member row is created ──────Placed──────▶     adds the shard to the user's `UserShardsRow`
//!   Backfill, for older member rows ──Placed──▶
//! ```
//!
//! Invariants:
//!
//! - From the stage `Filling` on, the log entry that creates a member row also queues its `Placed` effect. So the index
//!   may lag behind the member rows, but never misses one for good.
//! - A shard is never removed from a user's row. A former member can still read the conversation's history.
//! - A replica answers from the index only once it has applied `InUse`. That command follows the backfilled rows in the
//!   same log, so a lagging replica cannot present a half-filled index as complete.
//! - A new history (a restore or a recovery) may have lost effects, so it turns the index off until it is filled again.
//! - A retired shard stands for all its live descendants, and a row implies the ancestors of its home shard. So the index
//!   stays complete through a split. `ForgetParents` makes it exact again; it too follows the reports in the same log.

use logstore::id::{ConversationId, ShardId, UserId};

use crate::row::{Key, PlaceIndexStage, ShardTable, UserShardsRow};
use crate::state::ShardState;
use crate::{Applied, Effect, Outcome, PlaceIndexStep, Refusal};

impl ShardState {
    /// This shard's progress in building the place index.
    pub fn place_index(&self) -> PlaceIndexStage {
        self.own.place_index
    }

    pub(in crate::state) fn apply_place_index_command(
        &mut self,
        step: PlaceIndexStep,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        match step {
            PlaceIndexStep::Advance(stage) if stage.follows(self.own.place_index) => self.own.place_index = stage,
            PlaceIndexStep::Advance(_) => {}
            PlaceIndexStep::ForgetParents { splits } => self.own.splits.indexed = self.own.splits.indexed.max(splits),
            PlaceIndexStep::Backfill(users) => {
                self.check_room_for_places(&users)?;
                self.report_places(users, out);
            }
        }
        Ok(Outcome::Done)
    }

    /// Replaces the retired shards among the places of a user of this shard. Ids that are newer than `table` are kept.
    pub(in crate::state) fn resolve_places(&self, mut places: Vec<ShardId>, table: &ShardTable) -> Vec<ShardId> {
        let unindexed = table.splits().get(usize::from(self.own.splits.indexed)..).unwrap_or_default();
        places.extend(table.ancestors(self.own.shard));
        let parents = places.iter().filter(|shard| unindexed.contains(shard));
        let descendants: Vec<ShardId> = parents.flat_map(|parent| table.live_descendants(*parent)).collect();
        places.retain(|shard| !table.is_retired(*shard));
        places.extend(descendants);
        places.sort_unstable();
        places.dedup();
        places
    }

    /// Checks that the outboxes have room for the `Placed` effects that new member rows of `users` would cause.
    pub(in crate::state) fn check_room_for_places(&self, users: &[UserId]) -> Result<(), Refusal> {
        if self.own.place_index == PlaceIndexStage::Off {
            return Ok(());
        }
        users.iter().try_for_each(|user| self.check_room(self.target(ConversationId::system(*user))?))
    }

    /// Queues a `Placed` effect for each user who got a member row in the log entry being applied.
    pub(in crate::state) fn report_new_members(&mut self, out: &mut Applied) {
        if self.own.place_index != PlaceIndexStage::Off && !self.placed.is_empty() {
            self.report_places(self.placed.clone(), out);
        }
    }

    fn report_places(&mut self, mut users: Vec<UserId>, out: &mut Applied) {
        users.sort_unstable();
        users.dedup();
        for user in users {
            let home = ConversationId::system(user);
            if !self.owns(home) {
                self.emit(home, Effect::Placed { user, shard: self.own.shard }, out);
            }
        }
    }

    /// Records, on the user's home shard, that the user has a member row on `shard`.
    pub(in crate::state) fn record_place(&mut self, user: UserId, shard: ShardId, out: &mut Applied) {
        debug_assert!(self.is_near(&Key::UserShards(user)), "a state row was read before being loaded");
        let extended = match self.tables.user_shards.get(&user) {
            Some(row) => row.with(shard),
            None => UserShardsRow::default().with(shard),
        };
        if let Some(row) = extended {
            self.tables.user_shards.insert(user, row);
            out.new_places.push((user, shard));
        }
    }
}
