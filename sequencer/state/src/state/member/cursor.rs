//! Advances members' delivered and read cursors. A cursor only moves forward. A move appends no record and is never
//! refused.

use logstore::id::{ConversationId, Ordinal, SeqId, UserId};

use crate::row::{ConversationRow, MemberRow};
use crate::state::ShardState;
use crate::{Applied, CursorMove, CursorMoved, Marks, Outcome};

impl ShardState {
    pub(in crate::state) fn move_cursors(&mut self, moves: &[CursorMove], out: &mut Applied) -> Outcome {
        for step in moves {
            self.move_cursor(step, out);
        }
        Outcome::Done
    }

    /// Applies one cursor move. A move that does not advance, or goes beyond what the member may see, is silently
    /// ignored, because the service has already responded to the client.
    fn move_cursor(&mut self, step: &CursorMove, out: &mut Applied) {
        let key = (step.conversation, step.user);
        let Some(conversation) = self.tables.conversations.get(&step.conversation).filter(|row| !row.is_hidden())
        else {
            return;
        };
        let Some(member) = self.tables.members.get(&key) else { return };
        let reach = member.last_visible_seq(conversation);
        let advances = |to: SeqId, from: SeqId| from < to && to <= reach;
        let (delivered, read) = (advances(step.delivered, member.delivered), advances(step.read, member.read));
        if !delivered && !read {
            return;
        }
        let read_ordinal = ordinal_at(step, conversation);
        let member = self.tables.members.get_mut(&key).expect("the member row exists, because it was just read");
        let was_marked = read && member.marks().unread;
        if delivered {
            member.delivered = step.delivered;
        }
        if read {
            member.read = step.read;
            member.read_ordinal = member.read_ordinal.max(read_ordinal);
        }
        member.changed_at = out.index;
        out.cursors.push(member.cursor(step.conversation, step.user));
        if was_marked {
            member.set_conversation_settings(Marks { unread: false, ..member.marks() });
            let kept = Some(member.conversation_settings(conversation, step.user));
            out.cursors.push(CursorMoved { kept, ..member.cursor(step.conversation, step.user) });
        }
    }
}

impl MemberRow {
    /// Builds the event that tells subscribers the member's delivered and read positions.
    pub(in crate::state) fn cursor(&self, conversation: ConversationId, user: UserId) -> CursorMoved {
        let MemberRow { delivered, read, read_ordinal, .. } = *self;
        CursorMoved { conversation, user, delivered, read, read_ordinal, kept: None }
    }

    /// The newest record the member may see.
    pub(in crate::state) fn last_visible_seq(&self, conversation: &ConversationRow) -> SeqId {
        match self.intervals.last().map(|interval| interval.end) {
            None => SeqId(0),
            Some(None) => conversation.last_seq,
            Some(Some(end)) => SeqId(end.0.saturating_sub(1)),
        }
    }
}

/// Returns the conversation's running count of messages (those that can count as unread) at the new read position. If
/// that position is the newest record, the count comes from the conversation's row and is exact. Otherwise it comes
/// from the command, clamped to the valid range.
fn ordinal_at(step: &CursorMove, conversation: &ConversationRow) -> Ordinal {
    if step.read == conversation.last_seq {
        return conversation.last_ordinal;
    }
    step.read_ordinal.min(conversation.last_ordinal).min(Ordinal(step.read.0))
}
