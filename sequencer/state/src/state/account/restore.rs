//! Changes to credentials without a log entry. Only a restore makes them, before any node runs the shard.

use std::sync::Arc;

use logstore::id::{ConversationId, UserId};

use crate::row::{Bots, ConversationRow, GroupSettings, PushTokensRow, UserRow};
use crate::state::ShardState;

impl ShardState {
    /// Overwrites an account's row.
    pub fn overwrite_user(&mut self, user: UserId, row: UserRow) {
        self.tables.users.insert(user, row);
    }

    /// Empties a list of push tokens.
    pub fn clear_push_tokens(&mut self, place: ConversationId) {
        self.tables.tokens.insert(place, PushTokensRow::default());
    }

    /// Overwrites a conversation's row.
    pub fn overwrite_conversation(&mut self, id: ConversationId, row: ConversationRow) {
        self.tables.conversations.insert(id, row);
    }
}

impl ConversationRow {
    /// This group without its invite links, if it has any.
    pub fn without_links(mut self) -> Option<ConversationRow> {
        let settings = self.settings.take().filter(|settings| !settings.links.is_empty())?;
        self.set_settings(GroupSettings { links: Vec::new(), ..Arc::unwrap_or_clone(settings) });
        Some(self)
    }
}

impl UserRow {
    /// This account without its sessions and, unless it `keeps_keys`, without the keys that it has as a bot.
    pub fn without_access(&self, keeps_keys: bool) -> UserRow {
        let mut row = UserRow { sessions: Vec::new(), ..self.clone() };
        if let Some(access) = &mut row.access {
            Arc::make_mut(access).uses.clear();
        }
        if !keeps_keys
            && let Some(person) = &mut row.person
            && let Bots::Is(bot) = &mut Arc::make_mut(person).bots
        {
            bot.keys.clear();
        }
        row
    }
}
