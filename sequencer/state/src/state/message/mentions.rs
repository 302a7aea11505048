//! Indexes the mentions of messages and edits. A mention of everyone writes one row, whatever the size of the group.

use logstore::RecordKind;
use logstore::id::{ConversationId, SeqId};

use super::send::UNSEALED_RECORD_OVERHEAD_BYTES;
use crate::Level;
use crate::row::{Key, MentionsRow};
use crate::state::ShardState;

impl ShardState {
    /// Lists the page of the record `seq`, which was just appended, for everyone whom its content mentions.
    pub(in crate::state) fn add_mentions(
        &mut self,
        conversation: ConversationId,
        seq: SeqId,
        kind: RecordKind,
        body: &[u8],
    ) {
        if self.own.level < Level::TWELFTH {
            return;
        }
        let page = MentionsRow::page_of(seq);
        for user in MentionsRow::mentioned_by(kind, body) {
            debug_assert!(self.is_near(&Key::Mentions(conversation, user)), "a state row was read before being loaded");
            let known = self.tables.mentions.get(&(conversation, user));
            if known.is_some_and(|row| row.pages.last() >= Some(&page)) {
                continue;
            }
            let mut row = known.cloned().unwrap_or_default();
            row.push(page);
            self.unsealed_bytes += UNSEALED_RECORD_OVERHEAD_BYTES + size_of_val(&row.pages[..]) as u64;
            self.tables.mentions.insert((conversation, user), row);
        }
    }
}
