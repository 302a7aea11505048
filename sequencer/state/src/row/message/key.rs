//! The idempotency key of a message.

use logstore::id::{ClientMsgId, ConversationId, ConversationName, UserId};

use crate::Level;
use crate::row::{SYSTEM_USER, is_valid_user_id};

/// A message's idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct MessageKey {
    pub conversation: ConversationId,
    pub sender: UserId,
    pub id: ClientMsgId,
}

impl MessageKey {
    /// Whether a record with this idempotency key could exist: the key's sender must be a valid sender for the key's
    /// conversation at format level `level`.
    pub fn is_possible(&self, level: Level) -> bool {
        match self.conversation.name() {
            Some(ConversationName::Direct(low, high)) => self.sender == low || self.sender == high,
            Some(ConversationName::Group(_) | ConversationName::System(_)) => {
                (self.sender == SYSTEM_USER && level >= Level::FOURTH) || is_valid_user_id(self.sender)
            }
            _ => false,
        }
    }
}
