//! The order in which conversations get their missing records read.
//!
//! Among the reads that are due, the preferred conversation goes first, and then the one with the newest message. So
//! on a slow link the top of the conversation list is complete first, and live messages do not wait for old ones.
//!
//! Invariant: a scheduled conversation is in `entries`, and in exactly one of `waiting` and `due`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use hashbrown::HashMap;
use skein_ids::{ConversationId, TimeMs};

/// The conversations whose missing records are not being read yet.
#[derive(Default)]
pub(super) struct ReadSchedule {
    /// For each conversation, when its read is due, and the time of its newest message.
    entries: HashMap<ConversationId, (u64, TimeMs)>,
    waiting: BTreeSet<(u64, ConversationId)>,
    due: BTreeSet<(Reverse<TimeMs>, ConversationId)>,
}

impl ReadSchedule {
    /// Schedules a read, in place of any earlier one for the same conversation.
    pub fn insert(&mut self, conversation: ConversationId, due_ms: u64, last_time: TimeMs) {
        self.remove(conversation);
        self.entries.insert(conversation, (due_ms, last_time));
        self.waiting.insert((due_ms, conversation));
    }

    /// Updates the time of a conversation's newest message, if a read is scheduled for it.
    pub fn reorder(&mut self, conversation: ConversationId, last_time: TimeMs) {
        if let Some(&(due_ms, _)) = self.entries.get(&conversation) {
            self.insert(conversation, due_ms, last_time);
        }
    }

    pub fn remove(&mut self, conversation: ConversationId) {
        if let Some((due_ms, last_time)) = self.entries.remove(&conversation) {
            self.waiting.remove(&(due_ms, conversation));
            self.due.remove(&(Reverse(last_time), conversation));
        }
    }

    pub fn next_due_ms(&self) -> Option<u64> {
        if self.due.is_empty() { self.waiting.first().map(|&(due_ms, _)| due_ms) } else { Some(0) }
    }

    /// Removes and returns the conversation to read now.
    pub fn take(&mut self, preferred: Option<ConversationId>, now_ms: u64) -> Option<ConversationId> {
        while let Some(&(due_ms, conversation)) = self.waiting.first()
            && due_ms <= now_ms
        {
            self.waiting.pop_first();
            self.due.extend(self.entries.get(&conversation).map(|&(_, time)| (Reverse(time), conversation)));
        }
        let &(_, newest) = self.due.first()?;
        let is_due = |one: &ConversationId| self.entries.get(one).is_some_and(|&(due_ms, _)| due_ms <= now_ms);
        let conversation = preferred.filter(is_due).unwrap_or(newest);
        self.remove(conversation);
        Some(conversation)
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.waiting.len() + self.due.len()
    }
}
