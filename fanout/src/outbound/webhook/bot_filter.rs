//! The event filter for a bot's webhook on one shard. It lets through the records that other users wrote in the bot's
//! conversations.
//!
//! Invariants:
//!
//! - A record is delivered only if it was written while the bot was a member, and it never reveals the content of a
//!   message that the bot cannot see.
//! - The filter's set of groups is initialized from the bot's memberships, and is then kept up to date from the shard's
//!   log.

use std::sync::Arc;

use hashbrown::HashSet;
use logstore::RecordKind;
use logstore::id::{ConversationId, ConversationName, Ordinal, UserId};
use sequencer::state::{MembershipBody, StateView, changed_by};
use sequencer::{Record, Sequencer, Shard};

use crate::RequestError;
use crate::read::changes::strip_content;
use crate::read::unwritten::is_shown_to;

/// A bot's account, which says whether the bot is active.
#[derive(Clone)]
pub(super) struct BotAccount {
    pub bot: UserId,
    pub sequencer: Arc<Sequencer>,
}

/// A bot's event filter for one shard.
pub(super) struct BotFilter {
    bot: UserId,
    /// The groups that the bot is or was a member of.
    groups: HashSet<ConversationId>,
}

impl BotAccount {
    /// Whether the bot may currently receive events.
    pub async fn is_active(&self) -> Result<bool, RequestError> {
        let is_active = |state: &StateView<'_>| state.user(self.bot).is_some_and(|row| row.acts_as_bot());
        Ok(self.sequencer.owner_of(ConversationId::system(self.bot)).look(is_active).await?)
    }

    /// Builds the bot's event filter for a shard. The filter is valid for all records that the shard has applied so
    /// far.
    pub async fn filter_for(&self, shard: &Shard) -> Result<BotFilter, RequestError> {
        let bot = self.bot;
        let all =
            |state: &StateView<'_>| state.conversations_of(bot).into_iter().map(|(id, _)| id).collect::<HashSet<_>>();
        Ok(BotFilter { bot, groups: shard.look(|state, _| all(state)).await? })
    }
}

impl BotFilter {
    /// Returns the records that the bot may receive, in order.
    pub async fn filter(&mut self, shard: &Shard, mut records: Vec<Record>) -> Result<Vec<Record>, RequestError> {
        records.retain(|record| self.may_be_for_bot(record));
        if records.is_empty() {
            return Ok(records);
        }
        let bot = self.bot;
        // Whether the bot can see the message that this record modifies. `None` if the bot cannot see the record
        // itself.
        let sees = |state: &StateView<'_>, record: &Record| {
            let row = state.member(record.head.conversation, bot).filter(|row| row.sees(record.head.seq))?;
            if record.head.ordinal == Ordinal(0) && !is_shown_to(state, record.head.conversation, bot) {
                return None;
            }
            Some(changed_by(record.head.kind, &record.body).is_none_or(|message| row.sees(message)))
        };
        let seen = shard.look(|state, _| records.iter().map(|record| sees(state, record)).collect::<Vec<_>>()).await?;
        let heard = records.into_iter().zip(seen).filter_map(|(mut record, sees_all)| {
            if !sees_all? {
                strip_content(&mut record);
            }
            Some(record)
        });
        Ok(heard.collect())
    }

    /// A quick check of whether a record might have to be delivered to the bot. Records that the bot wrote are never
    /// delivered to it.
    fn may_be_for_bot(&mut self, record: &Record) -> bool {
        let conversation = record.head.conversation;
        let is_there = match conversation.name() {
            Some(ConversationName::Direct(low, high)) => self.bot == low || self.bot == high,
            Some(ConversationName::Group(_)) => {
                if record.head.kind == RecordKind::MEMBERSHIP && self.is_bot_added_by_record(record) {
                    self.groups.insert(conversation);
                }
                self.groups.contains(&conversation)
            }
            _ => false,
        };
        is_there && record.head.sender != self.bot
    }

    fn is_bot_added_by_record(&self, record: &Record) -> bool {
        MembershipBody::decode(&record.body).is_some_and(|body| body.joined.contains(&self.bot))
    }
}
