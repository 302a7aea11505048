//! Per-user conversation settings: pinning, muting, archiving, hiding from lists, clearing history and hiding single
//! records. Drafts are in `draft.rs`.
//!
//! Invariants: a settings change is invisible to other users and appends no record. The member's row is marked as
//! changed, so offline devices learn of the change when they reconnect. Connected devices are notified in the same way
//! as for a read cursor move.

use std::sync::Arc;

use logstore::id::{ConversationId, Ordinal, SeqId, UserId};

use crate::row::{ConversationRow, MemberRow, PagedSeqs, PersonalRow};
use crate::state::ShardState;
use crate::{Applied, CursorMoved, Kept, Marks, Outcome, Personal, PersonalChange, Refusal};

impl ShardState {
    pub(crate) fn change_member_settings(&mut self, change: &Personal, out: &mut Applied) -> Result<Outcome, Refusal> {
        let Personal { conversation, user, ref what } = *change;
        let (row, before) = self.conversation_and_member_rows(conversation, user)?;
        let (mut member, mut hidden, mut paged) = (before.clone(), SeqId(0), None);
        match what {
            PersonalChange::Mark(new) => {
                member.set_conversation_settings(new.over(member.marks(), member.latest_known_ordinal(row)))
            }
            PersonalChange::Clear { upto, ordinal } => member.clear_history(*upto, *ordinal, row)?,
            PersonalChange::Hide(seq) if *seq > row.last_seq || !before.sees(*seq) => {
                return Err(Refusal::NoSuchRecord);
            }
            PersonalChange::Hide(seq) if self.is_in_page(conversation, user, before.paged_hidden(), *seq) => {}
            PersonalChange::Hide(seq) => {
                let paging_at = self.may_page(*seq).then_some(out.index);
                (hidden, paged) = (*seq, member.update_settings(|personal| personal.hide(*seq, paging_at))?);
            }
            PersonalChange::Draft(text) => return self.set_draft(conversation, user, text, out),
            PersonalChange::Open => return Ok(self.mark_opened(conversation, user, out)),
        }
        if member != *before || paged.is_some() {
            member.changed_at = out.index;
            let kept = Kept { hidden, ..member.conversation_settings(row, user) };
            out.cursors.push(CursorMoved { kept: Some(kept), ..member.cursor(conversation, user) });
            self.tables.members.insert((conversation, user), member);
        }
        if let Some(set) = paged {
            self.add_to_page(conversation, user, set, hidden);
        }
        Ok(Outcome::Done)
    }

    /// Returns the conversation's row and the user's member row. Refuses a user who was never a member, since they can
    /// have no settings for it.
    pub(in crate::state) fn conversation_and_member_rows(
        &self,
        conversation: ConversationId,
        user: UserId,
    ) -> Result<(&ConversationRow, &MemberRow), Refusal> {
        self.check_shard_owns_conversation(conversation)?;
        self.check_not_hidden_by_import(conversation)?;
        let (row, member) = (self.conversation(conversation), self.member(conversation, user));
        row.zip(member).ok_or(Refusal::NoSuchConversation)
    }
}

impl MemberRow {
    /// The member's own settings for the conversation.
    pub fn marks(&self) -> Marks {
        self.personal.as_ref().map_or(Marks::default(), |personal| personal.marks)
    }

    /// The seq_ids of the records that the member has hidden from their own view, in ascending order. From format
    /// level 8, those beyond [`PersonalRow::HIDDEN_MAX`] are stored in separate rows, and are not listed here.
    pub fn hidden(&self) -> &[SeqId] {
        self.personal.as_ref().map_or(&[], |personal| &personal.hidden)
    }

    /// The range of the hidden records that are stored in pages instead of this row.
    #[doc(hidden)]
    pub fn paged_hidden(&self) -> Option<PagedSeqs> {
        self.personal.as_ref()?.paged_hidden
    }

    pub(in crate::state) fn conversation_settings(&self, conversation: &ConversationRow, user: UserId) -> Kept {
        let draft = conversation.draft(user, self).cloned();
        Kept { marks: self.marks(), visible_from: self.visible_from, hidden: SeqId(0), draft }
    }

    /// The conversation's running message count (ordinal) as the member knows it: the current count, or the count when
    /// they left.
    fn latest_known_ordinal(&self, conversation: &ConversationRow) -> Ordinal {
        if self.is_active() { conversation.last_ordinal } else { self.left_at.0 }
    }

    pub(in crate::state) fn set_conversation_settings(&mut self, marks: Marks) {
        self.update_settings(|personal| personal.marks = marks);
    }

    /// Clears the member's history up to record `upto`. The read cursor does not move, because other users can see it,
    /// but only later messages count as unread.
    fn clear_history(&mut self, upto: SeqId, ordinal: Ordinal, conversation: &ConversationRow) -> Result<(), Refusal> {
        if upto > self.last_visible_seq(conversation) {
            return Err(Refusal::CursorAhead);
        }
        if upto < self.visible_from {
            return Ok(());
        }
        let at_head = upto == conversation.last_seq;
        let ordinal = if at_head { conversation.last_ordinal } else { ordinal.min(conversation.last_ordinal) };
        self.visible_from = upto.next();
        self.join_ordinal = self.join_ordinal.max(ordinal.min(Ordinal(upto.0)));
        self.update_settings(|personal| {
            personal.hidden.retain(|seq| *seq > upto);
            personal.paged_hidden = personal.paged_hidden.and_then(|set| set.within(upto.next(), set.last));
        });
        Ok(())
    }

    /// Changes the member's settings, and drops them if only defaults remain.
    pub(in crate::state) fn update_settings<T>(&mut self, change: impl FnOnce(&mut PersonalRow) -> T) -> T {
        let mut personal = self.personal.take().unwrap_or_default();
        let changed = change(Arc::make_mut(&mut personal));
        self.personal = Some(personal).filter(|personal| **personal != PersonalRow::default());
        changed
    }
}
