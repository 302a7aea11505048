//! Keeps bots from using a room as watchers.
//!
//! Invariant: a bot reads and writes a group only as a member. Its owner's ban or mute is checked when it joins, so a
//! banned watcher gains nothing by creating a bot. The group's shard cannot enforce this, because it does not know who
//! is a bot.

use logstore::id::{ConversationId, UserId};
use sequencer::state::StateView;

use crate::service::ServiceContext;
use crate::{Code, RequestError};

impl ServiceContext {
    pub(super) async fn is_bot(&self, user: UserId) -> Result<bool, RequestError> {
        let bot = |state: &StateView<'_>, user: UserId| state.user(user)?.person().bots.bot().map(drop);
        Ok(!Box::pin(self.map_users_on_home_shards(&[user], bot)).await?.is_empty())
    }

    /// Fails if `user` is a bot, and would read the conversation as a watcher. Call it after a linearizable read.
    pub(super) async fn check_reader_is_no_watching_bot(
        &self,
        user: UserId,
        conversation: ConversationId,
    ) -> Result<(), RequestError> {
        let shard = self.shard_of(conversation);
        let now = shard.now();
        let watched_from = shard.look(|state| state.viewer(conversation, user, now)?.watched_from()).await?;
        if watched_from.is_some() && self.is_bot(user).await? { Err(bot_is_no_member()) } else { Ok(()) }
    }
}

pub(super) fn bot_is_no_member() -> RequestError {
    RequestError::new(Code::NotMember, "a bot must be a member to use a room")
}
