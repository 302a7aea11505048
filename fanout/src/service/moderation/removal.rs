//! Removes, for a moderator, anything that a user has shown to others.
//!
//! Invariants: a removal only takes content away, so its caller cannot write in anyone's name. Removing something that
//! is already gone succeeds. Clients learn of a removal as they do of the same change by its author. The records
//! that brought a removed text into a conversation are hidden with it.

use std::ops::ControlFlow;

use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId, UserId};
use sequencer::state::{ChangesRow, Key, MembershipBody, ReactedBody, Role, SYSTEM_USER, StateView};
use sequencer::{GroupEdited, GroupSet, ModerationStep, Record};
use skein_model::{ContentField, RoomSet};
use unicode_normalization::UnicodeNormalization;

use super::content::{group_edit, text_set_by};
use super::file::is_or_was_member;
use super::{Moderation, REMOVAL_SEARCH_RECORDS_MAX};
use crate::read::summary::NEUTRAL_GROUP_NAME;
use crate::service::{is_user_id, no_such_user, not_member_error};
use crate::{Code, RequestError};

/// How many records one command hides.
const HIDDEN_PER_COMMAND_MAX: usize = 256;

/// The location of content. Each kind of content uses some of the fields.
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
        let clear = |edit: GroupEdited| self.clear_group_text(group, field, user, edit);
        let set = |set: GroupSet| clear(GroupEdited::Set(set));
        match field {
            ContentField::Message => self.remove_record(place.conversation, place.seq).await,
            ContentField::Reaction => self.remove_reaction(place).await,
            ContentField::GroupName => self.remove_group_name(group).await,
            ContentField::GroupDescription => set(GroupSet { description: empty, ..Default::default() }).await,
            ContentField::GroupAvatar => set(GroupSet { avatar: empty, ..Default::default() }).await,
            ContentField::GroupExtra => set(GroupSet { extra: empty, ..Default::default() }).await,
            ContentField::GroupAnnouncement => clear(GroupEdited::Announced(String::new())).await,
            _ if !is_user_id(user) => Err(no_such_user()),
            ContentField::GroupNickname => clear(GroupEdited::Nicknamed { user, name: String::new() }).await,
            ContentField::GroupMemberExtra => clear(GroupEdited::MemberExtra { user, extra: String::new() }).await,
            ContentField::FriendGreeting => self.remove_greeting(user, place.recipient).await,
            _ => {
                self.execute(ModerationStep::ClearProfile { user, field }).await?;
                self.drop_older_versions(ConversationId::system(user), Key::User(user)).await
            }
        }
    }

    /// Removes content of a group for its owner or one of its admins. A message is recalled in their name.
    pub async fn remove_as_admin(
        self,
        admin: UserId,
        field: ContentField,
        place: ContentPlace,
    ) -> Result<(), RequestError> {
        use ContentField::{FriendGreeting, ProfileAvatar, ProfileBio, ProfileExtra, ProfileNickname};
        if matches!(field, FriendGreeting | ProfileAvatar | ProfileBio | ProfileExtra | ProfileNickname) {
            return Err(RequestError::new(Code::BadField, "field: not part of a group; report the user instead"));
        }
        let (group, seq) = (place.conversation, place.seq);
        match self.services.groups.info(admin, group).await?.role {
            Some(Role::Owner | Role::Admin) => {}
            Some(Role::Member) => {
                return Err(RequestError::new(Code::NotAllowed, "only the owner and admins can remove content"));
            }
            None => return Err(not_member_error()),
        }
        self.core.check_user_rate(&self.core.additions, admin, "too many removals").await?;
        if field == ContentField::Message {
            match self.services.removals.recall(admin, group, seq, self.core.new_request_id()).await {
                Err(fault) if fault.code == Code::NotAllowed => {}
                recalled => return recalled.map(drop),
            }
        }
        self.remove(field, place).await
    }

    pub(super) async fn recall(self, conversation: ConversationId, seq: SeqId) -> Result<(), RequestError> {
        self.services.removals.recall_message_or_signal(conversation, seq, self.core.new_request_id()).await.map(drop)
    }

    /// Recalls a message or a signal, hides a record of another kind that holds a user's text, or empties the reasons of
    /// the bans that a record imposed.
    pub(super) async fn remove_record(self, conversation: ConversationId, seq: SeqId) -> Result<(), RequestError> {
        let refused = match self.recall(conversation, seq).await {
            Err(fault) if fault.code == Code::NotAllowed => fault,
            recalled => return recalled,
        };
        let found = self.core.shard_of(conversation).history(conversation, seq, seq, 1, usize::MAX).await?;
        let Some(record) = found.first() else { return Err(refused) };
        if let Some(users) = users_banned_by(record) {
            self.services.groups.remove_ban_reasons(conversation, &users).await?;
            for user in users {
                self.drop_older_versions(conversation, Key::Ban(conversation, user)).await?;
            }
            return Ok(());
        }
        if !may_hold_text(record) {
            return Err(refused);
        }
        // The signals go first, because a retry cannot read the name from a hidden record.
        if let Some(GroupEdited::Set(GroupSet { name: Some(name), .. })) = group_edit(record) {
            self.recall_group_signals(conversation, Some(&name)).await?;
        }
        self.drop_older_versions(conversation, row_changed_by(record)).await?;
        self.execute(ModerationStep::HideRecords { conversation, seqs: vec![seq] }).await.map(drop)
    }

    /// Renames a group, and removes its earlier names from signals and rows.
    async fn remove_group_name(self, group: ConversationId) -> Result<(), RequestError> {
        let rename = GroupEdited::Set(GroupSet { name: Some(NEUTRAL_GROUP_NAME.into()), ..Default::default() });
        self.clear_group_text(group, ContentField::GroupName, UserId(0), rename).await?;
        self.recall_group_signals(group, None).await?;
        self.replace_former_names(group).await
    }

    /// Applies the edit that clears a field, and hides the records of the field's earlier texts.
    async fn clear_group_text(
        self,
        group: ConversationId,
        field: ContentField,
        member: UserId,
        edit: GroupEdited,
    ) -> Result<(), RequestError> {
        let cleared = text_set_by(&edit, field, member).cloned();
        if let Err(fault) = self.services.groups.edit(SYSTEM_USER, group, edit, self.core.new_request_id()).await {
            // The texts of a member who has left, or of a group that has ended, are still in the history.
            let is_in_history = |state: &StateView<'_>| match fault.code {
                Code::NotMember => is_or_was_member(state, group, member),
                Code::Dissolved | Code::NoSuchConversation => {
                    state.conversation(group).is_some_and(|row| row.group.is_some())
                }
                _ => false,
            };
            if fault.is_of_the_moment() || !self.core.shard_of(group).read_linearizable(is_in_history).await? {
                return Err(fault);
            }
        }
        let is_of_member = matches!(field, ContentField::GroupNickname | ContentField::GroupMemberExtra);
        let row = if is_of_member { Key::Member(group, member) } else { Key::Conversation(group) };
        self.drop_older_versions(group, row).await?;
        let sets_text = |record: &Record| {
            let Some(edit) = group_edit(record) else { return false };
            text_set_by(&edit, field, member).is_some_and(|text| Some(text) != cleared.as_ref())
        };
        self.hide_records(group, SeqId(0), sets_text).await
    }

    /// Hides those of a conversation's newest records that follow the record `after` and match `is_removed`.
    async fn hide_records(
        self,
        conversation: ConversationId,
        after: SeqId,
        is_removed: impl Fn(&Record) -> bool,
    ) -> Result<(), RequestError> {
        let mut found = Vec::new();
        let visit = |record: &Record| {
            if record.head.seq <= after {
                return ControlFlow::Break(());
            }
            found.extend(is_removed(record).then_some(record.head.seq));
            ControlFlow::Continue(())
        };
        self.search_newest_records(conversation, REMOVAL_SEARCH_RECORDS_MAX, visit).await?;
        for seqs in found.chunks(HIDDEN_PER_COMMAND_MAX) {
            self.execute(ModerationStep::HideRecords { conversation, seqs: seqs.to_vec() }).await?;
        }
        Ok(())
    }

    pub(super) async fn remove_reaction(self, place: ContentPlace) -> Result<(), RequestError> {
        let ContentPlace { conversation, seq, user, reaction, .. } = place;
        if reaction.is_empty() {
            return Err(RequestError::new(Code::BadField, "reaction: name the reaction to remove"));
        }
        let messages = &self.services.messages;
        let message = messages.read_original_message(SYSTEM_USER, conversation, seq).await?;
        let text: String = reaction.nfc().collect();
        self.execute(ModerationStep::RemoveReaction { conversation, seq, user, text: text.clone() }).await?;
        // The record of the new counts needs a sender who can be in the conversation, which in a 1:1 the system is not.
        messages.reaction_batcher.publish((conversation, seq), message.head.sender).await?;
        let is_still_used = |state: &StateView<'_>| {
            let changed = state.changes(conversation, ChangesRow::page_of(seq)).and_then(|row| row.get(seq));
            changed.is_some_and(|changed| changed.slots_of(&text) != 0)
        };
        if self.core.shard_of(conversation).read_linearizable(is_still_used).await? {
            return Ok(());
        }
        self.drop_older_versions(conversation, Key::changes(conversation, seq)).await?;
        self.hide_records(conversation, seq, |record: &Record| lists_reaction(record, seq, &text)).await
    }

    /// A greeting is in the recipient's contacts, and in the signal of each request that `from` has sent them.
    async fn remove_greeting(self, from: UserId, to: UserId) -> Result<(), RequestError> {
        if !is_user_id(to) {
            return Err(no_such_user());
        }
        self.execute(ModerationStep::ClearGreeting { to, from }).await?;
        self.drop_older_versions(ConversationId::system(to), Key::User(to)).await?;
        self.clear_sent_greeting(from, to).await?;
        self.recall_greetings(from, to).await
    }
}

/// The users on whom a record imposed a ban, if it is such a record.
fn users_banned_by(record: &Record) -> Option<Vec<UserId>> {
    let membership = Some(record).filter(|record| record.head.kind == RecordKind::MEMBERSHIP)?;
    let bans = MembershipBody::decode(&membership.body)?.bans?;
    (!bans.is_lifted).then_some(bans.users)
}

/// The row in which a group edit or a reaction has stored its text.
fn row_changed_by(record: &Record) -> Key {
    let conversation = record.head.conversation;
    let reacted = ReactedBody::decode(&record.body).filter(|_| record.head.kind == RecordKind::REACTED);
    match (group_edit(record), reacted) {
        (Some(GroupEdited::Nicknamed { user, .. } | GroupEdited::MemberExtra { user, .. }), _) => {
            Key::Member(conversation, user)
        }
        (_, Some(reacted)) => Key::changes(conversation, reacted.seq),
        _ => Key::Conversation(conversation),
    }
}

/// Whether a record that is not a message can show a user's text. A group edit without a body is hidden already.
fn may_hold_text(record: &Record) -> bool {
    record.head.kind == RecordKind::REACTED
        || (record.head.kind == RecordKind::GROUP_EDITED
            && RoomSet::decode(&record.body).is_none()
            && group_edit(record).as_ref().is_none_or(sets_text))
}

pub(super) fn sets_text(edit: &GroupEdited) -> bool {
    use GroupEdited::{Announced, MemberExtra, Nicknamed, Set};
    matches!(edit, Set(_) | Announced(_) | Nicknamed { .. } | MemberExtra { .. })
}

/// Whether a record shows the reaction `text`, which is in Unicode NFC, to the message `seq`.
fn lists_reaction(record: &Record, seq: SeqId, text: &str) -> bool {
    let lists = |reacted: ReactedBody| {
        let changed = reacted.change.into_iter().map(|change| change.text);
        let mut texts = changed.chain(reacted.counts.into_iter().map(|count| count.text));
        reacted.seq == seq && texts.any(|other| other.as_str().nfc().eq(text.chars()))
    };
    record.head.kind == RecordKind::REACTED && ReactedBody::decode(&record.body).is_some_and(lists)
}
