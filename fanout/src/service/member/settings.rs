//! A user's private settings for a conversation. Every operation is idempotent.

use logstore::id::{ConversationId, Ordinal, SeqId, UserId};
use sequencer::state::{PersonalRow, StateView};
use sequencer::{Command, NewMarks, Personal, PersonalChange};

use crate::exact_number::clamp_time;
use crate::read::visibility::VisibleRecords;
use crate::service::{Conversations, parse_conversation_id};
use crate::{Code, RequestError};

impl Conversations {
    /// Pins, mutes or archives a conversation, or marks it as unread.
    pub async fn mark(&self, user: UserId, conversation: ConversationId, new: NewMarks) -> Result<(), RequestError> {
        let new = NewMarks { muted_until: new.muted_until.map(clamp_time), ..new };
        self.propose_setting(user, conversation, PersonalChange::Mark(new)).await
    }

    /// Hides all records up to and including seq_id `upto` from the user. If `upto` is 0, hides everything up to the
    /// newest record that the user may see.
    pub async fn clear(&self, user: UserId, conversation: ConversationId, upto: SeqId) -> Result<(), RequestError> {
        let shard = self.core.shard_of(conversation);
        let head = |state: &StateView<'_>| {
            Some(VisibleRecords::newest_known_seq(
                state.member(conversation, user)?,
                state.conversation(conversation)?.last_seq,
            ))
        };
        let head = shard.read_linearizable(head).await?;
        let upto = if upto == SeqId(0) { head.unwrap_or_default() } else { upto };
        let last = shard.history(conversation, upto, upto, 1, usize::MAX).await?;
        // A record's ordinal is the running count, up to that record, of the messages that can count as unread. If the
        // record was trimmed, use the ordinal at the end of the trimmed range, which is at least as high.
        let ordinal = last.first().map_or(Ordinal(0), |record| record.head.ordinal);
        self.propose_setting(user, conversation, PersonalChange::Clear { upto, ordinal }).await
    }

    /// Hides one record from this user only.
    pub async fn hide(&self, user: UserId, conversation: ConversationId, seq: SeqId) -> Result<(), RequestError> {
        self.propose_setting(user, conversation, PersonalChange::Hide(seq)).await
    }

    /// Saves the user's draft. Empty text removes it.
    pub async fn keep_draft(
        &self,
        user: UserId,
        conversation: ConversationId,
        text: String,
    ) -> Result<(), RequestError> {
        let most = PersonalRow::DRAFT_BYTES_MAX;
        if text.len() > most {
            return Err(RequestError::new(Code::TooLong, format!("the draft is too long: at most {most} bytes")));
        }
        self.propose_setting(user, conversation, PersonalChange::Draft(text.into())).await
    }

    async fn propose_setting(
        &self,
        user: UserId,
        conversation: ConversationId,
        what: PersonalChange,
    ) -> Result<(), RequestError> {
        parse_conversation_id(conversation)?;
        let change = Command::Personal(Personal { conversation, user, what });
        self.core.execute(self.core.shard_of(conversation), change).await.map(drop)
    }
}
