//! Brings the replicas that this node reads up to date before a read, so that it includes what other nodes have acknowledged.
//!
//! Reads that use this module stay available on a partitioned node: they wait for a bounded time, and then continue
//! with local state. In contrast, a read of the caller's own data fails if no leader answers.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use hashbrown::HashSet;
use logstore::id::{ConversationId, ShardId, UserId};
use sequencer::state::StateView;

use super::{ServiceContext, Services, is_user_id};
use crate::RequestError;
use crate::scheduling::concurrent::try_concurrently;

/// How long a read waits for a replica to catch up. Most elections finish sooner.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a read waits for a replica that has already lost contact with its leader. During an outage, every read is
/// delayed by this much.
const CATCH_UP_TIMEOUT_WITHOUT_LEADER: Duration = Duration::from_millis(500);

impl Services {
    /// Waits briefly until this node has applied every write that was acknowledged before the call. If a shard's leader
    /// does not answer, this node's replica of that shard may remain stale.
    pub async fn catch_up(&self) {
        let core = self.removals.core();
        core.catch_up(core.all_shards()).await;
    }

    /// Like [`Services::catch_up`], but waits only for the shards that hold the accounts of `users`.
    pub async fn catch_up_on(&self, users: &[UserId]) {
        let users = users.iter().copied().filter(|user| is_user_id(*user));
        let homes = self.removals.core().group_by_shard(users, |user| ConversationId::system(*user));
        let homes = homes.into_iter().map(|(shard, _)| shard.id()).collect();
        self.removals.core().catch_up(homes).await;
    }
}

impl ServiceContext {
    /// The shards on which the user may have conversations, in ascending order. They include every conversation that
    /// was acknowledged before the call: if the user's home shard cannot confirm that, all shards are returned.
    pub(super) async fn current_shards_of_user(&self, user: UserId) -> Vec<ShardId> {
        if !self.sequencer.uses_place_index() || !self.has_caught_up(self.home_shard_of(user).id()).await {
            return self.all_shards();
        }
        crate::shards_of_user(&self.sequencer, user).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot read a user's place index; reading all shards instead");
            self.all_shards()
        })
    }

    /// The conversations that a user belongs to or has left. Fails if one of their shards has no leader.
    pub(super) async fn conversations_of(&self, user: UserId) -> Result<HashSet<ConversationId>, RequestError> {
        let read_shards = || async {
            let mut reads = Vec::new();
            for shard in self.current_shards_of_user(user).await {
                let list = move |state: &StateView<'_>| state.places_of(user).into_vec();
                reads.push(self.shard(shard).read_linearizable(list));
            }
            try_concurrently(reads).await
        };
        Ok(self.sequencer.across_splits(read_shards).await?.into_iter().flatten().collect())
    }

    /// Waits briefly for the replicas of `shards` to apply everything that has been committed. Returns the shards
    /// that did not catch up in time.
    pub(super) async fn catch_up(&self, mut shards: Vec<ShardId>) -> BTreeSet<ShardId> {
        shards.retain(|shard| self.shard(*shard).is_replicated());
        let waits: Vec<_> = shards.iter().map(|shard| self.has_caught_up(*shard)).collect();
        let results = join_all(waits).await;
        shards.into_iter().zip(results).filter(|(_, is_current)| !is_current).map(|(shard, _)| shard).collect()
    }

    /// Like `catch_up`, for one shard. If the shard has been split, its children catch up.
    pub(super) async fn has_caught_up(&self, shard: ShardId) -> bool {
        let limit = if self.shard(shard).is_current() { CATCH_UP_TIMEOUT } else { CATCH_UP_TIMEOUT_WITHOUT_LEADER };
        matches!(tokio::time::timeout(limit, self.sequencer.read_barrier_across_splits(shard)).await, Ok(Ok(())))
    }
}
