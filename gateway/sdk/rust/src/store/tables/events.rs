//! Applies a session's events to the local store's SQLite tables.

use std::collections::BTreeMap;

use skein_ids::{ConversationId, RecordKind, SeqId};

use super::account::read_repair_id;
use super::conversation_row::ConversationRow;
use super::conversations::decode_row;
use super::messages::is_stored_itself;
use super::{Store, StoreError, Tables};
use crate::{Event, MessageChange, Record, ThreadRoots};

impl Store {
    /// Stores a session's events in one transaction: messages, conversations, highest seq_ids, the session cursor, and
    /// the removal of sent messages from the queue.
    ///
    /// A [`Client`](crate::store::Client) calls this. To run a [`Session`](crate::Session) yourself, start it from
    /// [`Store::progress`] and pass all of its events, in order. Start it again after [`StoreError::Damaged`].
    pub fn apply(&self, events: &[Event]) -> Result<(), StoreError> {
        self.apply_with_threads(events, &ThreadRoots::default())
    }

    /// Like [`Store::apply`], and stores threads and calls too. `roots` is from
    /// [`Session::thread_roots`](crate::Session::thread_roots).
    pub fn apply_with_threads(&self, events: &[Event], roots: &ThreadRoots) -> Result<(), StoreError> {
        self.write(|tables| tables.apply_events(events, roots))
    }

    /// Like [`Store::apply`], for a session that began at [`Store::repair_id`]. After another repair, its events no
    /// longer continue the stored data, so this stores nothing and returns false.
    pub(in crate::store) fn apply_unless_repaired(
        &self,
        repair_id: i64,
        events: &[Event],
        roots: &ThreadRoots,
    ) -> Result<bool, StoreError> {
        self.write(|tables| {
            let is_continued = read_repair_id(tables.database)? == repair_id;
            if is_continued {
                tables.apply_events(events, roots)?;
            }
            Ok(is_continued)
        })
    }
}

impl Tables<'_> {
    fn apply_events(&mut self, events: &[Event], roots: &ThreadRoots) -> Result<(), StoreError> {
        events.iter().try_for_each(|event| self.apply_event(event, roots))?;
        self.dequeue_acked_behind_latest_seq()
    }

    fn apply_event(&mut self, event: &Event, roots: &ThreadRoots) -> Result<(), StoreError> {
        match event {
            Event::Record(record) => self.apply_record(record, roots),
            Event::Row(state) => self.apply_state(state),
            Event::Head(head) => self.apply_head(head),
            Event::Receipt(receipt) => self.apply_receipt(receipt),
            Event::Redacted(notice) => self.apply_redaction(notice),
            Event::Stream(snapshot) => self.apply_stream(snapshot),
            Event::Told(step) => self.advance_cursor(*step),
            Event::Reset { history, keep } => self.discard_data_lost_in_server_restore(history, keep),
            Event::Online { user, history } => self.set_store_owner(user, history),
            _ => Ok(()),
        }
    }

    fn apply_record(&self, record: &Record, roots: &ThreadRoots) -> Result<(), StoreError> {
        let mut row = self.find_or_new_conversation(record.conversation)?;
        self.dequeue_confirmed_message(record)?;
        if record.seq_id <= row.highest {
            // Another process has stored it, and may end before the key arrives.
            self.note_if_waiting(record);
            return Ok(());
        }
        if row.highest == SeqId(0) {
            self.want_profile(row.state.peer, record.sent_at.0)?;
        }
        // A note may announce that another device has changed the user's profile.
        if record.kind == RecordKind::NOTE {
            self.execute("UPDATE profiles SET read_at = 0 WHERE user = ?1", (self.user.0,))?;
        }
        let last_hole = row.last_hole;
        row.append(record, self.user);
        if row.last_hole != last_hole {
            self.mark_nicknames_stale(record.conversation)?;
        }
        self.note_writer(record)?;
        self.apply_content(&row, record)?;
        self.save_thread_and_call(record, roots)?;
        self.change_members(record)?;
        self.change_nicknames(record)?;
        self.save_conversation(&row)
    }

    /// Stores a record as a message, or applies it to the message that it changes.
    pub(super) fn apply_content(&self, row: &ConversationRow, record: &Record) -> Result<(), StoreError> {
        if let Some(recalled) = record.recalled {
            self.apply_recall(record.conversation, recalled.seq_id)
        } else if let Some(change) = &record.change {
            self.apply_change(record, change)
        } else if !is_stored_itself(record) {
            Ok(())
        } else {
            self.add_message(row, Record { expires_at: row.expiry_of(record, self.user), ..record.clone() }).map(drop)
        }
    }

    fn apply_recall(&self, conversation: ConversationId, seq: SeqId) -> Result<(), StoreError> {
        if let Some(mut message) = self.find_message(conversation, seq)? {
            message.remove_content();
            self.save_message(&message)?;
            self.count_removal()?;
        }
        self.erase_quotes_of(conversation, seq)
    }

    /// Applies an edit or a reaction to the message that it changes.
    fn apply_change(&self, record: &Record, change: &MessageChange) -> Result<(), StoreError> {
        let (seq, is_edit) = (change.seq_id(), matches!(change, MessageChange::Edited { .. }));
        let Some(mut message) = self.find_message(record.conversation, seq)? else {
            return if is_edit { self.update_quotes_of(seq, record) } else { Ok(()) };
        };
        if message.removed {
            return Ok(());
        }
        if record.removed {
            return self.mark_message_stale(record.conversation, seq);
        }
        let reactions = message.changes.reactions.len();
        message.apply_change(record, self.user);
        if message.changes.reactions.len() < reactions {
            self.count_removal()?;
        }
        if is_edit {
            self.correct_quote(&mut message)?;
            self.update_quotes_of(seq, &message)?;
            self.count_removal()?;
        }
        self.save_message(&message)
    }

    /// After the server has lost data, as in a restore, deletes the local data that the server no longer has. Messages that
    /// are still waiting to be sent stay queued, and the user's own are kept until the server has been asked for them.
    fn discard_data_lost_in_server_restore(
        &self,
        history: &[u8],
        keep: &[(ConversationId, SeqId)],
    ) -> Result<(), StoreError> {
        if !self.reset_cursor_if_history_id_changed(history)? {
            return Ok(());
        }
        let forks: BTreeMap<ConversationId, SeqId> = keep.iter().copied().collect();
        self.keep_own_messages(&forks, history)?;
        for mut row in self.query_all("SELECT * FROM conversations", [], decode_row)? {
            let (id, fork) = (row.state.conversation.to_bytes(), forks.get(&row.state.conversation).copied());
            let last_kept = fork.unwrap_or_default();
            self.delete_messages_after(row.state.conversation, last_kept)?;
            if fork.is_some() {
                let mark = self.query_first("SELECT 1 FROM encrypted WHERE id = ?1", (id,), |_| Ok(()))?;
                row.roll_back(last_kept, self.user, mark.is_some());
                self.save_conversation(&row)?;
            } else {
                self.execute("DELETE FROM conversations WHERE id = ?1", (id,))?;
            }
        }
        // Mark as stale every remaining message that was edited, recalled or reacted to, because the server may have
        // rolled back that change too.
        self.execute("UPDATE messages SET is_stale = 1 WHERE is_changed", [])?;
        // These still show as queued, so they are sent again. Their ids prevent duplicates.
        self.execute("UPDATE queue SET seq_id = NULL", [])?;
        self.execute("DELETE FROM sweeps", [])?;
        self.execute("UPDATE nicknames SET is_stale = 1", [])?;
        self.execute("DELETE FROM receipts", [])?;
        self.execute("DELETE FROM members", [])?;
        self.execute("DELETE FROM member_lists", [])?;
        self.execute("DELETE FROM contacts", [])?;
        self.execute("UPDATE account SET contacts_as_of = 0", [])?;
        self.streams.lock().retain(|(conversation, seq), _| forks.get(conversation).is_some_and(|fork| fork >= seq));
        self.changed().everything = true;
        self.execute("UPDATE profiles SET read_at = 0", [])
    }
}
