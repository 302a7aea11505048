//! Appends entries to the audit log.
//!
//! Invariants:
//!
//! - An entry is a `NOTE` record. It therefore never counts as a message, causes no push notification, and is not
//!   removed by the erasure of a user.
//! - The log holds fewer than [`AuditLog::ENTRIES_KEPT`] + [`TRIM_INTERVAL`] entries.

use bytes::Bytes;
use logstore::id::{ClientMsgId, SeqId};

use super::ShardState;
use super::conversation::direct::empty_direct_conversation_row;
use crate::row::{AuditLog, Floor, MessageKey, News, SYSTEM_USER, SignalBody};
use crate::{Applied, Outcome, Refusal, Retention};

/// Once the audit log is full, its oldest entries are removed each time this many new entries have been added.
const TRIM_INTERVAL: u64 = 1000;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

impl ShardState {
    /// Appends an entry to the audit log, unless the deduplication window shows that it was appended before. An entry
    /// whose id is too old to be checked against the window is appended anyway, because a duplicate entry is better
    /// than a missing one.
    pub(super) fn append_audit_entry(
        &mut self,
        request: ClientMsgId,
        entry: Bytes,
        out: &mut Applied,
    ) -> Result<Outcome, Refusal> {
        let conversation = AuditLog::conversation();
        self.check_shard_owns_conversation(conversation)?;
        if entry.len() > AuditLog::ENTRY_BYTES_MAX {
            return Err(Refusal::LimitReached);
        }
        let key = MessageKey { conversation, sender: SYSTEM_USER, id: request };
        if self.dedup.find(&key).is_some() {
            return Ok(Outcome::Done);
        }
        self.create_audit_log_if_missing(out);
        let (from, about, text) = (SYSTEM_USER, SYSTEM_USER, String::new());
        let note = SignalBody { news: News::Changed, from, id: request, about, text, content: entry };
        let body = note.encode();
        let (kind, _, _, hash) = note.header_fields(&body);
        let seq = self.append_generated_record(&key, kind, hash, body, 0, out).seq.0;
        if seq > AuditLog::ENTRIES_KEPT && seq.is_multiple_of(TRIM_INTERVAL) {
            let before = SeqId(seq - AuditLog::ENTRIES_KEPT + 1);
            self.trim(conversation, Floor { before, trimmed_at: out.index, ..Floor::default() })?;
        }
        Ok(Outcome::Done)
    }

    /// Creates the audit log with a retention policy of its own, so that the cluster's default does not apply to it. It
    /// is not counted among the shard's conversations.
    fn create_audit_log_if_missing(&mut self, out: &Applied) {
        if self.tables.conversations.get(&AuditLog::conversation()).is_none() {
            let mut row = empty_direct_conversation_row(out);
            row.optional_state_mut().retention = Some(Retention { age_ms: AuditLog::DAYS_KEPT * DAY_MS, records: 0 });
            self.tables.conversations.insert(AuditLog::conversation(), row);
        }
    }
}

#[cfg(test)]
mod tests {
    use logstore::id::{Bucket, HistoryId, LogIndex, ShardId, TimeMs};

    use super::*;
    use crate::{BackendStep, BatchBuilder, Command, Level};

    fn apply(state: &mut ShardState, command: &Command) -> Applied {
        let mut builder = BatchBuilder::new();
        builder.add(command);
        state.apply(LogIndex(state.applied().0 + 1), &builder.finish(TimeMs(1)))
    }

    fn shard_at(level: Level) -> ShardState {
        let mut state = ShardState::new(ShardId(0));
        let table = vec![(Bucket(0), Bucket(u16::MAX), ShardId(0))];
        apply(&mut state, &Command::Init { history: HistoryId(1), incarnation: 1, table_epoch: 1, table });
        for step in Level::FIRST.steps_to(level) {
            apply(&mut state, &Command::Level(step));
        }
        state
    }

    fn audit(request: u128) -> Command {
        Command::Backend(Box::new(BackendStep::Audit { request: ClientMsgId(request), entry: "entry".into() }))
    }

    #[test]
    fn an_audit_entry_needs_level_5_and_is_appended_once() {
        assert_eq!(apply(&mut shard_at(Level::FOURTH), &audit(1)).outcomes, [Outcome::Refused(Refusal::NeedsUpgrade)]);
        let mut state = shard_at(Level::FIFTH);
        let appended = [1, 1, 2].map(|request| apply(&mut state, &audit(request)).records.len());
        assert_eq!(appended, [1, 0, 1]);
        assert_eq!(state.conversation_count(), 0);
    }

    #[test]
    fn a_full_audit_log_drops_its_oldest_entries() {
        let mut state = shard_at(Level::FIFTH);
        apply(&mut state, &audit(1));
        let log = AuditLog::conversation();
        state.tables.conversations.get_mut(&log).unwrap().last_seq = SeqId(AuditLog::ENTRIES_KEPT + TRIM_INTERVAL - 1);
        apply(&mut state, &audit(2));
        assert_eq!(state.tables.conversations.get(&log).unwrap().floor().before, SeqId(TRIM_INTERVAL + 1));
    }
}
