//! Decides whose presence a user may query: that of their friends, and of their peers in 1:1 conversations in which a
//! message has been sent. [`Relations::seen`](crate::service::Relations::seen) decides whether the answer shows it.
//!
//! Invariant: merely opening a 1:1 conversation gives no right to ask for the peer's presence, because anyone can open one
//! without the peer noticing.

use logstore::id::{ConversationId, UserId};
use sequencer::state::StateView;

use super::Conversations;
use crate::RequestError;
use crate::service::is_user_id;

impl Conversations {
    /// Returns the users in `others` who are strangers to `user`: they are not friends, and have never had a 1:1
    /// message between them. A user may not ask for the presence of strangers.
    pub async fn strangers(&self, user: UserId, others: &[UserId]) -> Result<Vec<UserId>, RequestError> {
        let not_friends = |state: &StateView<'_>| -> Vec<UserId> {
            let is_friend = |other: UserId| state.user(user).is_some_and(|row| row.person().is_friend(other));
            others.iter().copied().filter(|other| *other != user && !is_friend(*other)).collect()
        };
        let not_friends = self.core.home_shard_of(user).read_linearizable(not_friends).await?;
        let strangers = self.filter_never_messaged(user, not_friends).await?;
        // A user may look like a stranger only because this replica has not yet applied the first message of their 1:1
        // conversation. Catch up with the leader and check again.
        let valid = strangers.iter().filter(|other| is_user_id(**other));
        let shards = valid.map(|other| self.core.shard_of(ConversationId::direct(user, *other))).collect();
        self.core.catch_up_shards(shards).await?;
        self.filter_never_messaged(user, strangers).await
    }

    /// Returns the users in `others` who have never exchanged a 1:1 message with `user`, in the same order.
    async fn filter_never_messaged(&self, user: UserId, mut others: Vec<UserId>) -> Result<Vec<UserId>, RequestError> {
        let direct = |other: &UserId| ConversationId::direct(user, *other);
        let written = |state: &StateView<'_>, other: &UserId| {
            let id = direct(other);
            state.conversation(id).is_some_and(|row| !row.is_unwritten_direct(id)).then_some(*other)
        };
        let valid: Vec<UserId> = others.iter().copied().filter(|other| is_user_id(*other)).collect();
        let found = self.core.map_on_shards(&valid, direct, written).await?;
        let mut correspondents: Vec<UserId> = found.into_iter().flatten().collect();
        correspondents.sort_unstable();
        others.retain(|other| correspondents.binary_search(other).is_err());
        Ok(others)
    }
}
