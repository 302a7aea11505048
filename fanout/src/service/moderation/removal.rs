//! Removes, for a moderator, anything that a user has shown to others.
//!
//! Invariants: a removal only takes content away, so its caller cannot write in anyone's name. Removing something that
//! is already gone succeeds. Clients learn of a removal as they do of the same change by its author.

use std::ops::ControlFlow;

use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::state::{News, SYSTEM_USER, SignalBody};
use sequencer::{GroupEdited, GroupSet, ModerationStep, Record};
use skein_model::ContentField;
use unicode_normalization::UnicodeNormalization;

use super::Moderation;
use crate::service::{is_user_id, no_such_user};
use crate::{Code, RequestError};

/// The name that a group gets in place of a removed one, because a group must have a name.
const NEUTRAL_GROUP_NAME: &str = "Group";

/// Says where content is. Each kind of content uses some of the fields.
#[derive(Clone, Debug)]
pub struct ContentPlace {
    /// The conversation of a message or reaction, or the group.
    pub conversation: ConversationId,
    /// The message.
    pub seq: SeqId,
    /// The user whose profile, nickname, greeting or reaction it is. For a reaction, 0 means everyone.
    pub user: UserId,
    /// The user to whom a greeting was sent.
    pub recipient: UserId,
    /// The reaction.
    pub reaction: String,
}

impl Moderation<'_> {
    /// Removes the content of one field.
    pub async fn remove(self, field: ContentField, place: ContentPlace) -> Result<(), RequestError> {
        let (group, user, empty) = (place.conversation, place.user, Some(String::new()));
        let set = |set: GroupSet| self.edit_group(group, GroupEdited::Set(set));
        match field {
            ContentField::Message => self.recall(place.conversation, place.seq).await,
            ContentField::Reaction => self.remove_reaction(place).await,
            ContentField::GroupName => {
                set(GroupSet { name: Some(NEUTRAL_GROUP_NAME.into()), ..Default::default() }).await
            }
            ContentField::GroupDescription => set(GroupSet { description: empty, ..Default::default() }).await,
            ContentField::GroupAvatar => set(GroupSet { avatar: empty, ..Default::default() }).await,
            ContentField::GroupExtra => set(GroupSet { extra: empty, ..Default::default() }).await,
            ContentField::GroupAnnouncement => self.edit_group(group, GroupEdited::Announced(String::new())).await,
            _ if !is_user_id(user) => Err(no_such_user()),
            ContentField::GroupNickname => {
                self.edit_group(group, GroupEdited::Nicknamed { user, name: String::new() }).await
            }
            ContentField::GroupMemberExtra => {
                self.edit_group(group, GroupEdited::MemberExtra { user, extra: String::new() }).await
            }
            ContentField::FriendGreeting => self.remove_greeting(user, place.recipient).await,
            _ => self.execute(ModerationStep::ClearProfile { user, field }).await.map(drop),
        }
    }

    async fn recall(self, conversation: ConversationId, seq: SeqId) -> Result<(), RequestError> {
        self.services.removals.recall_message_or_signal(conversation, seq, self.core.new_request_id()).await.map(drop)
    }

    async fn edit_group(self, group: ConversationId, edit: GroupEdited) -> Result<(), RequestError> {
        self.services.groups.edit(SYSTEM_USER, group, edit, self.core.new_request_id()).await.map(drop)
    }

    async fn remove_reaction(self, place: ContentPlace) -> Result<(), RequestError> {
        let ContentPlace { conversation, seq, user, reaction, .. } = place;
        if reaction.is_empty() {
            return Err(RequestError::new(Code::BadField, "reaction: name the reaction to remove"));
        }
        let messages = &self.services.messages;
        let message = messages.read_original_message(SYSTEM_USER, conversation, seq).await?;
        self.execute(ModerationStep::RemoveReaction { conversation, seq, user, text: reaction.nfc().collect() })
            .await?;
        // The record of the new counts needs a sender who can be in the conversation, which in a 1:1 the system is not.
        messages.reaction_batcher.publish((conversation, seq), message.head.sender).await
    }

    /// A greeting is in the recipient's contacts, and in the signal of each request that `from` has sent them.
    async fn remove_greeting(self, from: UserId, to: UserId) -> Result<(), RequestError> {
        if !is_user_id(to) {
            return Err(no_such_user());
        }
        self.execute(ModerationStep::ClearGreeting { to, from }).await?;
        let (log, mut signals) = (ConversationId::system(to), Vec::new());
        let visit = |record: &Record| {
            signals.extend(is_greeting_from(record, from).then_some(record.head.seq));
            ControlFlow::Continue(())
        };
        self.search_newest_records(log, visit).await?;
        for seq in signals {
            self.recall(log, seq).await?;
        }
        Ok(())
    }
}

fn is_greeting_from(record: &Record, from: UserId) -> bool {
    let has_greeting = |signal: SignalBody| signal.news == News::Asked && !signal.text.is_empty();
    record.head.kind == RecordKind::SIGNAL
        && record.head.sender == from
        && SignalBody::decode(&record.body).is_some_and(has_greeting)
}
