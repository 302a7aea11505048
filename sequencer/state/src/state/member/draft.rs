//! Drafts: a member's unsent text in a conversation, shared between their devices.
//!
//! Invariants: the latest draft in the log wins, and the member's next message in that conversation clears it. A draft
//! is therefore stored in a row that a send reads anyway: the conversation's row for a 1:1, and the member's row for a
//! group.

use std::sync::Arc;

use logstore::id::{ConversationId, UserId};

use crate::row::{ConversationRow, MemberRow, Upkeep};
use crate::state::ShardState;
use crate::{Applied, CursorMoved, Outcome, Refusal};

impl ShardState {
    pub(in crate::state) fn set_draft(
        &mut self,
        conversation: ConversationId,
        user: UserId,
        text: &Arc<str>,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let (row, member) = self.conversation_and_member_rows(conversation, user)?;
        let draft = Some(text).filter(|text| !text.is_empty());
        if row.draft(user, member) == draft {
            return Ok(Outcome::Done);
        }
        draft.map_or(Ok(()), |_| row.check_not_encrypted())?;
        let (draft, is_direct) = (draft.cloned(), row.direct.is_some());
        let member = self
            .tables
            .members
            .get_mut(&(conversation, user))
            .expect("the member row exists, because it was just read");
        member.changed_at = out.index;
        if is_direct {
            self.tables
                .conversations
                .get_mut(&conversation)
                .expect("the conversation row exists, because it was just read")
                .set_draft(user, draft);
        } else {
            member.update_settings(|personal| personal.draft = draft);
        }
        let row = self
            .tables
            .conversations
            .get(&conversation)
            .expect("the conversation row exists, because it was just read");
        out.cursors.push(CursorMoved {
            kept: Some(member.conversation_settings(row, user)),
            ..member.cursor(conversation, user)
        });
        Ok(Outcome::Done)
    }
}

impl ConversationRow {
    /// A member's draft in this conversation.
    pub fn draft<'a>(&'a self, user: UserId, member: &'a MemberRow) -> Option<&'a Arc<str>> {
        let of_direct = || self.upkeep.as_ref()?.drafts.iter().find(|(of, _)| *of == user).map(|(_, text)| text);
        member.personal.as_ref().and_then(|personal| personal.draft.as_ref()).or_else(of_direct)
    }

    /// Clears a user's draft in a 1:1 conversation. This runs for every message, but is cheap because few conversations
    /// have a draft.
    pub(in crate::state) fn clear_draft(&mut self, user: UserId) {
        let has_draft = |upkeep: &Arc<Upkeep>| upkeep.drafts.iter().any(|(of, _)| *of == user);
        if self.upkeep.as_ref().is_some_and(has_draft) {
            self.set_draft(user, None);
        }
    }

    fn set_draft(&mut self, user: UserId, draft: Option<Arc<str>>) {
        let upkeep = self.optional_state_mut();
        upkeep.drafts.retain(|(of, _)| *of != user);
        upkeep.drafts.extend(draft.map(|text| (user, text)));
        upkeep.drafts.sort_unstable_by_key(|(of, _)| *of);
        self.upkeep = self.upkeep.take().filter(|upkeep| !upkeep.is_empty());
    }
}

impl MemberRow {
    /// Whether the member has a draft in this group.
    pub(in crate::state) fn has_draft(&self) -> bool {
        self.personal.as_ref().is_some_and(|personal| personal.draft.is_some())
    }

    /// Clears the draft, because the member sent a message or left.
    pub(in crate::state) fn clear_draft(&mut self) {
        if self.has_draft() {
            self.update_settings(|personal| personal.draft = None);
        }
    }
}
