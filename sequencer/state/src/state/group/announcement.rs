//! Members' confirmations that they have read the group's announcement.
//!
//! Invariants: only the current announcement can be confirmed, and only by members. The number of confirmations is
//! updated as members confirm and as they leave.

use std::sync::Arc;

use logstore::id::{ConversationId, SeqId, UserId};

use crate::row::GroupSettings;
use crate::state::ShardState;
use crate::{GroupEdited, Outcome, Refusal};

impl GroupSettings {
    /// Clears the members' confirmations of having read the group's announcement, if the record with seq_id `seq` sets
    /// or removes the announcement.
    pub(in crate::state) fn reset_confirmations_on_announcement(&mut self, what: &GroupEdited, seq: SeqId) {
        if let GroupEdited::Announced(text) = what {
            self.announced = if text.is_empty() { SeqId(0) } else { seq };
            self.confirmed = 0;
        }
    }
}

impl ShardState {
    /// Records that a member has read the group's announcement. This appends no record to the conversation, because a
    /// large group would be flooded with identical confirmations.
    pub(in crate::state) fn confirm_announcement(
        &mut self,
        group: ConversationId,
        user: UserId,
        seq: SeqId,
    ) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(group)?;
        self.check_not_hidden_by_import(group)?;
        if self.conversation(group).is_none_or(|row| row.group.is_none()) {
            return Err(Refusal::NoSuchConversation);
        }
        let member = self.member(group, user).filter(|row| row.is_active()).ok_or(Refusal::NotMember)?;
        if seq == SeqId(0) || seq != self.announcement_seq(group) {
            return Err(Refusal::NoSuchRecord);
        }
        if member.confirmed() != seq {
            self.set_confirmed_announcement_seq(group, user, seq);
            self.update_confirmation_count(group, |count| count.saturating_add(1));
        }
        Ok(Outcome::Done)
    }

    /// Clears the confirmations of the group's announcement by members who left, so that they are asked to confirm it
    /// again if they rejoin.
    pub(in crate::state) fn clear_announcement_confirmations(&mut self, group: ConversationId, left: &[UserId]) {
        let announced = self.announcement_seq(group);
        if announced == SeqId(0) {
            return;
        }
        for &user in left {
            if self.member(group, user).is_some_and(|row| row.confirmed() == announced) {
                self.set_confirmed_announcement_seq(group, user, SeqId(0));
                self.update_confirmation_count(group, |count| count.saturating_sub(1));
            }
        }
    }

    /// The seq_id of the record that set the current announcement, or 0 if there is none.
    fn announcement_seq(&self, group: ConversationId) -> SeqId {
        let settings = self.conversation(group).and_then(|row| row.settings.as_ref());
        settings.map_or(SeqId(0), |settings| settings.announced)
    }

    fn set_confirmed_announcement_seq(&mut self, group: ConversationId, user: UserId, seq: SeqId) {
        if let Some(member) = self.tables.members.get_mut(&(group, user)) {
            member.update_member_group_data(|kept| kept.confirmed = seq);
        }
    }

    fn update_confirmation_count(&mut self, group: ConversationId, count: impl FnOnce(u32) -> u32) {
        if let Some(settings) = self.tables.conversations.get_mut(&group).and_then(|row| row.settings.as_mut()) {
            let settings = Arc::make_mut(settings);
            settings.confirmed = count(settings.confirmed);
        }
    }
}
