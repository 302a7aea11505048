//! The newest messages of a room, for a screen.

use std::collections::VecDeque;

use skein_ids::{SeqId, TimeMs, UserId};

use super::{RoomBatch, RoomSender, RoomSettings};
use crate::{MessageChange, Record};

/// A bounded list of a room's messages, to which edits, reactions and recalls are applied.
#[derive(Clone, Debug)]
pub struct RoomTimeline {
    messages: VecDeque<RoomMessage>,
    messages_max: usize,
    skipped: u64,
    settings: RoomSettings,
}

/// A message in its newest version, or a change to the group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RoomMessage {
    /// The message. A recalled one has `removed` set.
    pub record: Record,
    /// The sender's names, if the server has given them.
    pub sender: Option<RoomSender>,
    /// The root of the thread in which the message is a reply.
    pub thread_root: Option<SeqId>,
}

impl RoomTimeline {
    /// Creates a timeline that keeps the newest `messages_max` messages.
    pub fn new(messages_max: usize) -> RoomTimeline {
        RoomTimeline { messages: VecDeque::new(), messages_max, skipped: 0, settings: RoomSettings::default() }
    }

    /// The messages, oldest first.
    pub fn messages(&self) -> impl Iterator<Item = &RoomMessage> {
        self.messages.iter()
    }

    /// The message at a position, if the timeline has it.
    pub fn message(&self, seq: SeqId) -> Option<&RoomMessage> {
        self.index_of(seq).map(|index| &self.messages[index])
    }

    /// The number of records that were skipped since the last restart.
    pub fn skipped(&self) -> u64 {
        self.skipped
    }

    /// The room's settings, as of the last batch.
    pub fn settings(&self) -> &RoomSettings {
        &self.settings
    }

    /// Applies a room's next batch.
    pub fn apply(&mut self, batch: RoomBatch) {
        if batch.restarted {
            *self = RoomTimeline::new(self.messages_max);
        }
        (self.skipped, self.settings) = (self.skipped + batch.skipped, batch.settings);
        batch.removed.iter().for_each(|seq| self.remove_content(*seq));
        for record in batch.records {
            if let Some(recalled) = record.recalled {
                self.remove_content(recalled.seq_id);
            } else if let Some(change) = &record.change {
                // An edit that has lost its content belongs to a message whose recall follows.
                if !record.removed {
                    self.change(change.seq_id(), |message| message.apply_change(&record, UserId(0)));
                    if let MessageChange::Edited { seq_id, .. } = *change {
                        self.replace_quotes_of(seq_id, &record.excerpt());
                    }
                }
            } else {
                let (sender, thread_root) = (batch.senders.get(&record.sender).cloned(), batch.roots.of(&record));
                self.messages.push_back(RoomMessage { record, sender, thread_root });
            }
        }
        self.messages.drain(..self.messages.len().saturating_sub(self.messages_max));
    }

    /// Drops the messages that have expired by the server's time `now`. Returns when the next one expires.
    pub fn remove_expired(&mut self, now: TimeMs) -> Option<TimeMs> {
        loop {
            let times = self.messages.iter().map(|message| message.record.expires_at).enumerate();
            let (index, time) = times.filter(|(_, time)| *time != TimeMs(0)).min_by_key(|(_, time)| *time)?;
            if time > now {
                return Some(time);
            }
            let expired = self.messages.remove(index)?;
            self.replace_quotes_of(expired.record.seq_id, "");
        }
    }

    fn remove_content(&mut self, seq: SeqId) {
        self.change(seq, Record::remove_content);
        self.replace_quotes_of(seq, "");
    }

    fn change(&mut self, seq: SeqId, change: impl FnOnce(&mut Record)) {
        if let Some(index) = self.index_of(seq).filter(|index| !self.messages[*index].record.removed) {
            change(&mut self.messages[index].record);
        }
    }

    fn replace_quotes_of(&mut self, seq: SeqId, text: &str) {
        for RoomMessage { record, .. } in &mut self.messages {
            if record.extras.reply_to.as_ref().is_some_and(|quote| quote.seq_id == seq.0) {
                record.replace_quoted_text(text);
            }
        }
    }

    fn index_of(&self, seq: SeqId) -> Option<usize> {
        self.messages.binary_search_by_key(&seq, |message| message.record.seq_id).ok()
    }
}
