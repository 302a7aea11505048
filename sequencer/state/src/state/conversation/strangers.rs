//! Tracks whether the users of a 1:1 conversation are strangers to each other, from format level 12.
//!
//! Invariants: only a user's own message or friendship makes the other user more than a stranger to them. A message does
//! so for good, even if it is removed later. In a conversation that was opened below level 12, neither is a stranger.

use logstore::id::{ConversationId, ConversationName, UserId};

use crate::row::DirectRow;
use crate::state::ShardState;
use crate::{Applied, Effect, Level};

impl ShardState {
    /// The flags with which the conversation of these two users begins.
    pub(super) fn initial_direct_flags(&self, low: UserId, high: UserId) -> DirectRow {
        let bits = if low != high && self.level() >= Level::TWELFTH { DirectRow::SILENT } else { 0 };
        DirectRow { low: bits, high: bits, ..DirectRow::default() }
    }

    /// Records that `user` has sent a message. Does nothing in a group.
    pub(in crate::state) fn end_silence(&mut self, conversation: ConversationId, user: UserId) {
        if let Some(bits) = self.flags_of_silent_user(conversation, user) {
            *bits &= !(DirectRow::SILENT | DirectRow::FRIEND);
        }
    }

    /// Tells the 1:1 conversation of the two users whether they are friends. Runs on the shard of the account of `user`.
    pub(super) fn publish_friendship(&mut self, user: UserId, other: UserId, out: &mut Applied) {
        if self.level() >= Level::TWELFTH {
            let (conversation, is_friend) = (ConversationId::direct(user, other), self.has_friend(user, other));
            self.emit(conversation, Effect::FriendInDirect { conversation, user, is_friend }, out);
        }
    }

    /// Handles the effect of `publish_friendship`.
    pub(in crate::state) fn record_friend_in_direct(&mut self, id: ConversationId, user: UserId, is_friend: bool) {
        if let Some(bits) = self.flags_of_silent_user(id, user) {
            *bits = if is_friend { *bits | DirectRow::FRIEND } else { *bits & !DirectRow::FRIEND };
        }
    }

    pub(super) fn has_friend(&self, user: UserId, other: UserId) -> bool {
        self.user(user).is_some_and(|row| row.person().is_friend(other))
    }

    fn flags_of_silent_user(&mut self, conversation: ConversationId, user: UserId) -> Option<&mut u8> {
        let Some(ConversationName::Direct(low, high)) = conversation.name() else { return None };
        // Borrowing the row for a change marks it as written, so look first.
        let direct = self.conversation(conversation)?.direct.filter(|_| user == low || user == high)?;
        if (if user == low { direct.low } else { direct.high }) & DirectRow::SILENT == 0 {
            return None;
        }
        let direct = self.tables.conversations.get_mut(&conversation)?.direct.as_mut()?;
        Some(if user == low { &mut direct.low } else { &mut direct.high })
    }
}
