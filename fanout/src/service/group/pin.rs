//! Pinned messages, in groups and in 1:1 conversations.

use logstore::id::{ClientMsgId, ConversationId, ConversationName, SeqId, TimeMs, UserId};
use sequencer::state::{ConversationRow, MemberRow, Pin, StateView};
use sequencer::{Command, GroupEdit, GroupEdited};

use crate::RequestError;
use crate::service::{Messages, check_request_id, no_such_conversation, not_member_error, parse_conversation_id};

impl Messages {
    /// Pins or unpins a message. Returns the seq_id of the record of the change, or 0 if nothing changed.
    pub async fn pin(
        &self,
        user: UserId,
        (conversation, seq): (ConversationId, SeqId),
        request: ClientMsgId,
        is_pinned: bool,
    ) -> Result<SeqId, RequestError> {
        parse_conversation_id(conversation)?;
        check_request_id(request)?;
        // The state machine's refusal would tell a third user whether the two have a 1:1.
        if matches!(conversation.name(), Some(ConversationName::Direct(low, high)) if user != low && user != high) {
            return Err(no_such_conversation());
        }
        // Check that the message exists only when pinning it. A message can be unpinned even if it is no longer
        // readable.
        let checked =
            if is_pinned { self.read_visible_message(user, conversation, seq).await.map(drop) } else { Ok(()) };
        let what = GroupEdited::Pinned { seq, is_pinned };
        let edit = GroupEdit { group: conversation, actor: user, request, checked_upto: 0, what, admins: Vec::new() };
        self.change_if(checked, conversation, Command::GroupEdit(Box::new(edit))).await
    }

    /// Lists the pinned messages that a current member can see, in message order.
    #[doc(hidden)]
    pub async fn pins(&self, user: UserId, conversation: ConversationId) -> Result<Vec<Pin>, RequestError> {
        parse_conversation_id(conversation)?;
        let shard = self.core.shard_of(conversation);
        let now = shard.now();
        let pins = |state: &StateView<'_>| match state.conversation(conversation).zip(state.member(conversation, user))
        {
            Some((row, member)) if member.is_active() => Ok(visible_pins(row, member, now)),
            Some(_) => Err(not_member_error()),
            None => Err(no_such_conversation()),
        };
        shard.read_linearizable(pins).await?
    }
}

/// The conversation's pins, without those whose messages the member cannot see or that have expired by `now`.
pub(super) fn visible_pins(row: &ConversationRow, member: &MemberRow, now: TimeMs) -> Vec<Pin> {
    let pins = row.settings.iter().flat_map(|settings| &settings.pins);
    pins.filter(|pin| member.sees(pin.seq) && !row.is_pin_over(pin, now)).copied().collect()
}
