//! A message on its way from a client to the log. The send path and the pre-send hook share this type.

use bytes::Bytes;
use logstore::RecordKind;
use logstore::id::{ClientMsgId, ConversationId};

/// A message submitted by a client, with the number that the gateway assigned to keep pipelined sends in order.
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The destination.
    pub conversation: ConversationId,
    /// The sender's idempotency key for the message.
    pub client_msg_id: ClientMsgId,
    /// The message's record kind.
    pub kind: RecordKind,
    /// The message body.
    pub body: Bytes,
    /// A counter that identifies the current run of sends. The client raises it to resume sending after a temporary
    /// refusal.
    pub epoch: u32,
    /// The message's number in the send order, starting at 1. Numbering is separate for each combination of connection,
    /// conversation and `epoch` (one run of the client's ordered sends).
    pub n: u64,
}
