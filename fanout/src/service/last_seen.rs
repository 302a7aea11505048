//! Stores and reads when users were last connected, from format level 12.

use std::time::Duration;

use futures::future::join_all;
use logstore::id::{ConversationId, TimeMs, UserId};
use sequencer::state::StateView;
use sequencer::{Command, Level, People, ShardHandle};

use super::{Relations, is_user_id, timeout};
use crate::RequestError;
use crate::outcome::accepted;

/// Maximum number of users in one command. A shard gets one command at a time, so messages wait for one at most.
const USERS_PER_COMMAND: usize = 512;
/// A shard without a leader delays the shutdown of a node by this much.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(1);

impl Relations {
    /// Stores the times at which these users were last connected. A shard that fails does not hold up the others.
    pub async fn record_last_seen(&self, users: &[(UserId, TimeMs)]) -> Result<(), RequestError> {
        let sequencer = &self.core.sequencer;
        if sequencer.level() < Level::TWELFTH || sequencer.is_read_only() {
            return Ok(());
        }
        sequencer.across_splits(|| self.record_on_shards(users)).await
    }

    /// Returns each user's stored last-seen time, or 0.
    pub async fn last_seen(&self, users: &[UserId]) -> Result<Vec<TimeMs>, RequestError> {
        let read = |state: &StateView<'_>, user: &UserId| state.last_seen(*user);
        self.core.map_on_shards(users, |user| ConversationId::system(*user), read).await
    }

    async fn record_on_shards(&self, users: &[(UserId, TimeMs)]) -> Result<(), RequestError> {
        let users = users.iter().copied().filter(|(user, _)| is_user_id(*user));
        let mut writes = Vec::new();
        for (shard, users) in self.core.group_by_shard(users, |(user, _)| ConversationId::system(*user)) {
            writes.push(record_on_shard(shard, users));
        }
        join_all(writes).await.into_iter().collect()
    }
}

async fn record_on_shard(shard: &ShardHandle, users: Vec<(UserId, TimeMs)>) -> Result<(), RequestError> {
    for some in users.chunks(USERS_PER_COMMAND) {
        let command = Command::People(Box::new(People::RecordLastSeen { users: some.to_vec() }));
        let outcome = tokio::time::timeout(COMMAND_TIMEOUT, shard.execute(command)).await;
        accepted(outcome.map_err(|_| timeout("storing last-seen times"))?)?;
    }
    Ok(())
}
