//! Reading a streamed message. [`StreamWriter`](crate::StreamWriter) writes one.

use skein_ids::{ConversationId, SeqId};
use skein_protocol::operation::Operation;
use skein_protocol::proto;

use crate::convert::conversation_id_to_wire;
use crate::{Connection, Error, StreamSnapshot, StreamState};

impl Connection {
    /// Returns a streamed message's state and its text so far. A [`Session`](crate::Session) calls this by itself.
    pub async fn read_stream(&self, (conversation, seq_id): (ConversationId, SeqId)) -> Result<StreamSnapshot, Error> {
        let body = proto::StreamRef { conversation: conversation_id_to_wire(conversation), seq_id: seq_id.0 };
        let reply: proto::StreamText = self.call(Operation::GetStream, &body).await?;
        // A message that was edited afterwards has no stream state.
        let state = StreamState::from_wire(reply.state).unwrap_or(StreamState::Finished);
        Ok(StreamSnapshot { conversation, seq_id, state, text: reply.text })
    }
}
