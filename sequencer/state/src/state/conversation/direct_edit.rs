//! Applies the group changes that a 1:1 conversation has too: the message lifetime, and pins.
//!
//! Invariants: either user may make them, provided that they may write to the conversation. As in a group, an edit that
//! changes something appends one record, and an edit that changes nothing appends none.

use logstore::RecordKind;

use crate::row::{ConversationRow, MessageKey};
use crate::state::ShardState;
use crate::state::message::send::authorise_write;
use crate::{Applied, GroupEdit, GroupEdited, Outcome, Refusal};

impl ShardState {
    /// Applies a change to a 1:1 conversation.
    pub(in crate::state) fn edit_direct(
        &mut self,
        key: &MessageKey,
        edit: &GroupEdit,
        offset: u32,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let row = self.conversation(edit.group).ok_or(Refusal::NoSuchConversation)?;
        let may_write = authorise_write(edit.group, edit.actor, row, || None, self.own.time);
        match edit.what {
            GroupEdited::Lifetime(ms) => {
                may_write?;
                if row.lifetime_ms() == ms {
                    return Ok(Outcome::Done);
                }
                row.check_lifetime_change_limit(ms, &self.own)?;
                let now = self.own.time;
                Ok(self.store_direct_edit(key, edit, offset, out, |row| row.set_lifetime(ms, now)))
            }
            GroupEdited::Pinned { seq, is_pinned } => {
                may_write?;
                let before = row.settings.as_deref().cloned().unwrap_or_default();
                let mut after = before.clone();
                self.set_message_pinned(edit, seq, is_pinned, &mut after.pins)?;
                if after == before {
                    return Ok(Outcome::Done);
                }
                Ok(self.store_direct_edit(key, edit, offset, out, |row| row.set_settings(after)))
            }
            _ => Err(Refusal::NoSuchConversation),
        }
    }

    /// Appends the edit's record, and then makes the `change` to the conversation's row.
    fn store_direct_edit(
        &mut self,
        key: &MessageKey,
        edit: &GroupEdit,
        offset: u32,
        out: &mut Applied,
        change: impl FnOnce(&mut ConversationRow),
    ) -> Outcome {
        let (asked, body) = (edit.hash(), edit.what.encode());
        let stored = self.append_generated_record(key, RecordKind::GROUP_EDITED, asked, body, offset, out);
        let row = self.tables.conversations.get_mut(&edit.group);
        change(row.expect("the conversation exists, because a record was just appended to it"));
        Outcome::Sent(stored)
    }
}
