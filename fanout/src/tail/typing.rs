//! Sends typing indicators to the members who are connected through this node.
//!
//! Invariant: in a group, no typing indicator is sent between two users if either has blocked the other, or if their
//! block lists cannot be read. For a 1:1 conversation, the caller has already checked for blocks in the conversation's
//! state.

use logstore::id::{ConversationId, ShardId, UserId};

use super::attach::is_group;
use super::{Hint, ShardTail, Tails};
use crate::read::blocks::BlockedUsers;

impl Tails {
    /// Sends a typing indicator to the conversation's members, except those who have blocked the user or are blocked by
    /// the user.
    pub async fn relay_typing(&self, shard: ShardId, conversation: ConversationId, user: UserId) {
        let Some(tail) = &self.shard_tail(shard) else { return };
        let mut members = subscribed_members(tail, conversation);
        if !members.is_empty() {
            members.push(user);
        }
        let blocks = BlockedUsers::load_all(&tail.sequencer, &members).await;
        self.send_typing(tail, conversation, user, |member| blocks.get(&member).cloned());
    }

    /// Like [`Tails::relay_typing`], but does not wait. In a group, it skips users whose accounts are not in memory.
    pub fn typing(&self, shard: ShardId, conversation: ConversationId, user: UserId) {
        let Some(tail) = &self.shard_tail(shard) else { return };
        self.send_typing(tail, conversation, user, |member| BlockedUsers::in_memory(&tail.sequencer, member));
    }

    /// Sends a typing indicator to the conversation's members, except those excluded by a user's block list.
    /// `blocks_of` may lock a shard, so it is never called while the subscriber state (the hub) is locked.
    fn send_typing(
        &self,
        tail: &ShardTail,
        conversation: ConversationId,
        user: UserId,
        blocks_of: impl Fn(UserId) -> Option<BlockedUsers>,
    ) {
        let listeners = if is_group(conversation) {
            let Some(own) = blocks_of(user) else { return };
            let mut members = subscribed_members(tail, conversation);
            members.retain(|&member| !own.has(member) && blocks_of(member).is_some_and(|blocks| !blocks.has(user)));
            members.sort_unstable();
            tail.hub.lock().member_connections_matching(conversation, |member| members.binary_search(&member).is_ok())
        } else {
            tail.hub.lock().listeners(conversation)
        };
        for (gateway, connections) in listeners {
            self.sinks.with(gateway, |sink| sink.hint(&Hint::Typing { conversation, user }, &connections));
        }
    }
}

/// A group's members who are connected through this node. Empty for other conversations.
fn subscribed_members(tail: &ShardTail, group: ConversationId) -> Vec<UserId> {
    tail.hub.lock().audience().subscribers(group).iter().map(|subscriber| subscriber.user).collect()
}
