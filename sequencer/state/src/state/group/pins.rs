//! The pinned messages of a group or a 1:1.
//!
//! Invariants: a conversation has few pins, stored in ascending order. A recalled or trimmed message is unpinned by the
//! same log entry, without a separate unpin record. A member cannot pin a message that they cannot see.

use logstore::Lifetime;
use logstore::id::{SeqId, TimeMs};

use crate::row::{ConversationRow, GroupSettings, Pin};
use crate::state::ShardState;
use crate::{GroupEdit, Refusal};

impl ShardState {
    /// Pins or unpins a message.
    pub(in crate::state) fn set_message_pinned(
        &self,
        edit: &GroupEdit,
        seq: SeqId,
        is_pinned: bool,
        pins: &mut Vec<Pin>,
    ) -> Result<(), Refusal> {
        match pins.binary_search_by_key(&seq, |pin| pin.seq) {
            Ok(place) if !is_pinned => {
                pins.remove(place);
            }
            Err(_) if is_pinned => {
                let (row, now) = (self.check_record_visible(edit, seq)?, self.own.time);
                let pruning_time = self.own.pruning_time(pins.len() >= GroupSettings::PINS_MAX);
                pins.retain(|pin| !row.is_pin_over(pin, pruning_time));
                if pins.len() >= GroupSettings::PINS_MAX {
                    return Err(Refusal::LimitReached);
                }
                let place = pins.partition_point(|pin| pin.seq < seq);
                pins.insert(place, Pin { seq, by: edit.actor, since: now });
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the conversation's row if the record exists and the actor can see it.
    fn check_record_visible(&self, edit: &GroupEdit, seq: SeqId) -> Result<&ConversationRow, Refusal> {
        let row = self.conversation(edit.group).ok_or(Refusal::NoSuchConversation)?;
        let is_gone = self.is_removed(edit.group, row, seq);
        let is_seen = self.member(edit.group, edit.actor).is_some_and(|member| member.sees(seq));
        if seq <= row.last_seq && is_seen && !is_gone { Ok(row) } else { Err(Refusal::NoSuchRecord) }
    }
}

impl ConversationRow {
    /// Whether a pinned message has certainly expired. Its send time is not known here, so the check uses the time it
    /// was pinned, which cannot be earlier.
    pub fn is_pin_over(&self, pin: &Pin, now: TimeMs) -> bool {
        Lifetime::is_over(self.lifetimes(), pin.seq, pin.since, now)
    }

    /// Unpins removed messages.
    pub(in crate::state) fn unpin_removed_messages(&mut self, is_gone: impl Fn(SeqId) -> bool) {
        let Some(settings) = &self.settings else { return };
        if settings.pins.iter().any(|pin| is_gone(pin.seq)) {
            let mut settings = GroupSettings::clone(settings);
            settings.pins.retain(|pin| !is_gone(pin.seq));
            self.set_settings(settings);
        }
    }
}
