//! Tells a client that the server has lost part of what the client has seen, as after a start from an old disk.
//!
//! Invariant: a shard's step is first written once that shard has confirmed the client's position. So a client that
//! misses the reset still has the step that causes it.

use bytes::{Bytes, BytesMut};
use logstore::id::HistoryId;

use super::shards::ShardContent;
use super::{ClientCursor, ConversationPositions, Feed, PendingSubscription, put_step_frame};
use crate::wire::frame::{self, FLAG_PUSH};
use crate::wire::operation::Operation;
use crate::wire::{convert, proto};

impl Feed {
    /// Handles the answer that the position of `subscription` is not in its shard's log. Resets the cursor, after
    /// which the client has nothing, and so every shard is caught up from its beginning.
    pub fn start_over(&mut self, subscription: PendingSubscription, history: HistoryId, out: &mut BytesMut) {
        if !self.waits_for(subscription) {
            return;
        }
        self.interest.write_heads(out);
        // A store skips a reset to the history that it already has. So the client first leaves that history.
        for history in [Bytes::new(), convert::id_bytes(history.0)] {
            let reset = proto::CursorReset { history, forks: Vec::new() };
            frame::encode(out, FLAG_PUSH, Operation::CursorReset.number(), 0, &reset);
        }
        self.slots.iter_mut().for_each(|shard| shard.start_over());
        self.positions = ConversationPositions::default();
        match self.unused_cursor() {
            Some(cursor) => *cursor = ClientCursor::default(),
            None => self.report_unfollowed_shards(&ClientCursor::default(), out),
        }
    }

    /// Writes the steps that the connection's own messages have reached. Those messages are not pushed, and without a
    /// step after them, the server could not tell that it has lost them.
    pub fn write_skipped_steps(&mut self, out: &mut BytesMut) {
        if !self.has_skipped_step || !self.accepts_hints(out) {
            return;
        }
        self.has_skipped_step = false;
        self.interest.write_heads(out);
        for shard in self.slots.iter().filter(|shard| shard.is_live() && shard.content == ShardContent::Conversations) {
            put_step_frame(out, shard.step(self.own.step(shard.slot(), shard.taken)));
        }
    }
}
