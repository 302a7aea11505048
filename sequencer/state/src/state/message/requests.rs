//! Recognizes retries of requests that appended no record: those that changed nothing, and reactions in large groups.
//! Applied again after a later change, such a request would undo that change.
//!
//! Invariant: only accepted requests are remembered, so a refused one can be repeated with its id.

use logstore::id::BodyHash;

use crate::row::{Key, MessageKey, RequestsRow};
use crate::state::ShardState;
use crate::{Level, Refusal};

impl ShardState {
    /// Whether the request was already accepted without a record. Refuses another request with the same id.
    pub(in crate::state) fn is_retry_without_record(&self, key: &MessageKey, asked: BodyHash) -> Result<bool, Refusal> {
        match self.requests_of(key).and_then(|row| row.find(key.id)) {
            Some(before) if before != asked => Err(Refusal::IdempotencyConflict),
            found => Ok(found.is_some()),
        }
    }

    /// Remembers an accepted request that appends no record. Does nothing below format level 11.
    pub(in crate::state) fn remember_without_record(&mut self, key: &MessageKey, asked: BodyHash) {
        if self.own.level < Level::ELEVENTH {
            return;
        }
        let mut row = self.requests_of(key).cloned().unwrap_or_default();
        row.push(key.id, asked);
        self.tables.requests.insert((key.conversation, key.sender), row);
        self.force_next_segment_write();
    }

    fn requests_of(&self, &MessageKey { conversation, sender, .. }: &MessageKey) -> Option<&RequestsRow> {
        debug_assert!(self.is_near(&Key::Requests(conversation, sender)), "a state row was read before being loaded");
        self.tables.requests.get(&(conversation, sender))
    }
}
