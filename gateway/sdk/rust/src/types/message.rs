//! Outgoing messages and the outcome of sending them.

use bytes::Bytes;
use prost::Message;
use skein_ids::{ClientMsgId, ConversationId, RecordKind, SeqId, ServerMsgId, TimeMs};
use skein_model::Extras;
use skein_protocol::proto;

use crate::convert::{conversation_id_to_wire, extras_to_wire, request_id_to_wire};
use crate::{MessageClock, Refusal};

/// A message to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The conversation to send the message to.
    pub conversation: ConversationId,
    /// The idempotency key. Chosen for the first attempt and reused for every retry.
    pub client_msg_id: ClientMsgId,
    /// The message kind: text, custom, image and so on.
    pub kind: RecordKind,
    /// The message body.
    pub content: Bytes,
    /// The message's optional metadata: mentions, quoted message and preview text.
    pub extras: Extras,
}

impl Outgoing {
    pub(crate) fn to_wire(&self) -> proto::Outgoing {
        proto::Outgoing {
            conversation: conversation_id_to_wire(self.conversation),
            client_msg_id: request_id_to_wire(self.client_msg_id),
            kind: u32::from(self.kind.0),
            content: self.content.clone(),
            extras: extras_to_wire(&self.extras),
        }
    }
}

impl Outgoing {
    /// Creates a text message with a new id.
    pub fn text(conversation: ConversationId, text: impl Into<String>, clock: MessageClock) -> Outgoing {
        let content = Bytes::from(text.into());
        Outgoing { conversation, client_msg_id: clock.id(), kind: RecordKind::TEXT, content, extras: Extras::default() }
    }

    /// An upper bound on the message's encoded size inside a `Send` request.
    pub fn wire_bytes_max(&self) -> usize {
        self.content.len() + self.extras.encoded_len() + 68
    }
}

/// The server's confirmation that a message is durably stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The message's position in the conversation.
    pub seq_id: SeqId,
    /// The id that the server assigned to the message.
    pub server_msg_id: ServerMsgId,
    /// The message's timestamp, from the shard's log clock. It goes back only when a wrong clock is corrected.
    pub time: TimeMs,
    /// Whether an earlier attempt had already stored the message.
    pub duplicate: bool,
}

/// The outcome of sending one message.
pub type SendOutcome = Result<Stored, Refusal>;
