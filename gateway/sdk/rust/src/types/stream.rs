//! Streamed messages, whose text arrives in pieces.

use skein_ids::{ConversationId, SeqId};
use skein_model::Extras;
use skein_protocol::proto;

use crate::convert::decode_conversation_id;
use crate::{Error, Record};

/// The state of a streamed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamState {
    /// The text is still being written.
    Open,
    /// The text is complete.
    Finished,
    /// The stream ended before the text was complete.
    Interrupted,
    /// The message was recalled, was declined or has expired, or the user can no longer see it.
    Removed,
}

/// A streamed message's state and text at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamSnapshot {
    /// The message's conversation.
    pub conversation: ConversationId,
    /// The message's position in the conversation.
    pub seq_id: SeqId,
    /// The stream's state.
    pub state: StreamState,
    /// The whole text so far. It only grows while the stream is open, but the final text can be a different one.
    pub text: String,
}

/// A part of a streamed message's text, as the server pushes it. Pieces can be lost or repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamPiece {
    /// The message's conversation.
    pub conversation: ConversationId,
    /// The message's position in the conversation.
    pub seq_id: SeqId,
    /// The number of bytes that precede the piece in the message.
    pub offset: usize,
    /// The piece's text.
    pub text: String,
}

impl Record {
    /// Returns the state of a streamed message, or the state in which this edit record leaves one.
    pub fn stream_state(&self) -> Option<StreamState> {
        StreamState::from_wire(self.extras.stream)
    }

    /// Whether the message was edited. The record that ends a stream does not count.
    pub fn is_edited(&self) -> bool {
        self.changes.edits > 0 && self.stream_state().is_none()
    }
}

impl StreamState {
    pub(crate) fn from_wire(state: u32) -> Option<StreamState> {
        match state {
            Extras::STREAM_OPEN => Some(StreamState::Open),
            Extras::STREAM_FINISHED => Some(StreamState::Finished),
            Extras::STREAM_INTERRUPTED => Some(StreamState::Interrupted),
            _ => None,
        }
    }
}

impl StreamSnapshot {
    /// Gives a copy of the message this state and text. Without any text, the copy keeps its placeholder. A removed
    /// stream is marked as interrupted, until a recall or an expiry removes the copy.
    pub fn apply_to(&self, message: &mut Record) {
        message.extras.stream = match self.state {
            StreamState::Open => Extras::STREAM_OPEN,
            StreamState::Finished => Extras::STREAM_FINISHED,
            StreamState::Interrupted | StreamState::Removed => Extras::STREAM_INTERRUPTED,
        };
        if !self.text.is_empty() {
            message.content = self.text.clone().into();
        }
    }
}

impl TryFrom<proto::StreamPiece> for StreamPiece {
    type Error = Error;

    fn try_from(piece: proto::StreamPiece) -> Result<StreamPiece, Error> {
        let conversation = decode_conversation_id(&piece.conversation)?;
        Ok(StreamPiece { conversation, seq_id: SeqId(piece.seq_id), offset: piece.offset as usize, text: piece.text })
    }
}
