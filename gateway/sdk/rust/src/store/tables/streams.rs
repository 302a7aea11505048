//! Streamed messages. The table `messages` has the placeholder of an open stream, and reads add the text so far.
//!
//! Invariant: the text of an open stream is kept only in memory, so a piece costs no write and leaves no trace.

use skein_ids::{ConversationId, SeqId};

use super::messages::decode_position;
use super::{Store, StoreError, Tables};
use crate::session::FOLLOWED_STREAMS_MAX;
use crate::{Record, StreamSnapshot, StreamState};

impl Store {
    /// Lists the stored messages whose streams are open, for
    /// [`SessionControl::follow_streams`](crate::SessionControl::follow_streams). A [`Client`](crate::store::Client)
    /// follows them by itself.
    pub fn open_streams(&self) -> Result<Vec<(ConversationId, SeqId)>, StoreError> {
        let sql = "SELECT conversation, seq_id FROM messages WHERE is_streaming ORDER BY id DESC LIMIT ?1";
        self.read(|tables| tables.query_all(sql, (FOLLOWED_STREAMS_MAX as u32,), decode_position))
    }
}

impl Tables<'_> {
    pub(super) fn apply_stream(&self, snapshot: &StreamSnapshot) -> Result<(), StoreError> {
        let position = (snapshot.conversation, snapshot.seq_id);
        self.streams.lock().remove(&position);
        let Some(mut message) = self.find_message(position.0, position.1)?.filter(is_streaming) else { return Ok(()) };
        if snapshot.state == StreamState::Open {
            self.streams.lock().insert(position, snapshot.clone());
            self.note_message_change(snapshot.conversation);
            return Ok(());
        }
        // The record that ends the stream has not arrived. For a former member, it never will.
        snapshot.apply_to(&mut message);
        self.save_message(&message)
    }

    /// Replaces the placeholder of an open stream with the text so far. The result must not be stored.
    pub(super) fn with_streamed_text(&self, mut message: Record) -> Record {
        if is_streaming(&message)
            && let Some(snapshot) = self.streams.lock().get(&(message.conversation, message.seq_id))
        {
            snapshot.apply_to(&mut message);
        }
        message
    }
}

fn is_streaming(message: &Record) -> bool {
    message.stream_state() == Some(StreamState::Open)
}
