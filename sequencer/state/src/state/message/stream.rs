//! Maintains the list of open streams. A stream's records are an ordinary message and an ordinary edit.
//!
//! Invariant: both commands are idempotent.

use crate::row::{MessageName, OpenStreams};
use crate::state::ShardState;
use crate::{Outcome, Refusal};

impl ShardState {
    /// The streamed messages that may still be open.
    #[doc(hidden)]
    pub fn open_streams(&self) -> &OpenStreams {
        &self.own.streams
    }

    pub(in crate::state) fn begin_stream(&mut self, message: MessageName) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(message.conversation)?;
        self.own.streams.insert(message).map(|()| Outcome::Done)
    }

    pub(in crate::state) fn end_stream(&mut self, message: MessageName) -> Result<Outcome, Refusal> {
        self.check_shard_owns_conversation(message.conversation)?;
        self.own.streams.remove(message);
        Ok(Outcome::Done)
    }
}
