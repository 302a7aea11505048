//! Refuses the messages that [bots](crate::service::message::bots) send to a room as watchers.

use logstore::id::{ConversationId, ConversationName, UserId};
use sequencer::state::{MemberRow, StateView};

use super::verdicts::Verdicts;
use super::{Outgoing, SendRequest, Sender};
use crate::RequestError;
use crate::service::message::bots::bot_is_no_member;

impl Sender {
    /// Whether any of the messages may be a watcher's, as far as this node's memory tells.
    pub(in crate::service) fn may_be_from_watcher(&self, sender: UserId, messages: &[Outgoing]) -> bool {
        messages.iter().map(|message| message.conversation).filter(|id| is_group(*id)).any(|group| {
            self.core.shard_of(group).look_in_memory(|state| writes_as_watcher(state, group, sender)).unwrap_or(true)
        })
    }

    pub(super) async fn check_watching_bots(&self, request: SendRequest) -> SendRequest {
        let (mut verdicts, mut last) = (Verdicts::default(), (ConversationId::default(), Ok(())));
        for (position, Outgoing { conversation, .. }) in request.messages.iter().enumerate() {
            if last.0 != *conversation {
                last = (*conversation, self.check_not_watching_bot(request.sender, *conversation).await);
            }
            match last.1.clone() {
                Ok(()) => {}
                Err(fault) if fault.is_of_the_moment() => verdicts.postpone(position, *conversation, fault),
                Err(fault) => verdicts.refuse(position, fault),
            }
        }
        verdicts.apply_to(request)
    }

    /// Fails if `user` is a bot, and would write to the conversation as a watcher.
    pub(in crate::service) async fn check_not_watching_bot(
        &self,
        user: UserId,
        id: ConversationId,
    ) -> Result<(), RequestError> {
        let (shard, is_watcher) = (self.core.shard_of(id), |state: &StateView<'_>| writes_as_watcher(state, id, user));
        if !is_group(id) || !shard.look(is_watcher).await? {
            return Ok(());
        }
        if self.core.is_bot(user).await? && shard.read_linearizable(is_watcher).await? {
            return Err(bot_is_no_member());
        }
        Ok(())
    }
}

fn is_group(id: ConversationId) -> bool {
    matches!(id.name(), Some(ConversationName::Group(_)))
}

fn writes_as_watcher(state: &StateView<'_>, group: ConversationId, user: UserId) -> bool {
    let is_open = state.conversation(group).and_then(|row| row.room()).is_some_and(|room| room.lets_watchers_post());
    is_open && !state.member(group, user).is_some_and(MemberRow::is_active)
}
