//! The content of a [`RecordKind::MERGED`](skein_ids::RecordKind::MERGED) message: messages forwarded from another
//! conversation, as the forwarding user saw them. Only the server writes it.

use bytes::Bytes;
use prost::Message;

/// A list of forwarded messages. It matches `Forwarded` in the client protocol.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Forwarded {
    /// The messages, in their original order.
    #[prost(message, repeated, tag = "1")]
    pub messages: Vec<ForwardedMessage>,
}

/// One forwarded message. It matches `ForwardedMessage` in the client protocol.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct ForwardedMessage {
    /// The original sender.
    #[prost(fixed64, tag = "1")]
    pub sender: u64,
    /// When the original message was sent, by the timestamp of its log entry.
    #[prost(uint64, tag = "2")]
    pub sent_at_ms: u64,
    /// The record kind (text, image and so on) of the original message that was forwarded.
    #[prost(uint32, tag = "3")]
    pub kind: u32,
    /// The message's content at the time it was forwarded.
    #[prost(bytes = "bytes", tag = "4")]
    pub content: Bytes,
    /// The preview text of the original message.
    #[prost(string, tag = "5")]
    pub preview: String,
    /// The ids of the media files attached to the original message.
    #[prost(fixed64, repeated, tag = "6")]
    pub media: Vec<u64>,
    /// The application-defined data of the original message.
    #[prost(string, tag = "9")]
    pub extra: String,
}
