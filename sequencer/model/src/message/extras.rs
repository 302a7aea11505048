//! Message extras: mentions, the quoted message, a preview, attached media and the application's data.
//!
//! The extras precede the content in the stored message body, exactly as the client encoded them. A flag in the
//! record's kind marks their presence ([`RecordKind::EXTRAS`]):
//!
//! ```text
//!  +-------------+----------------------+---------
//!  | length      | Extras               | content
//!  | varint, > 0 | protobuf             |
//!  +-------------+----------------------+---------
//! ```
//!
//! Invariants: a message without extras is stored as its content alone. The log does not parse extras, and the state
//! machine reads only the thread ([`ThreadedExtras`](crate::ThreadedExtras)).

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use skein_ids::{MediaId, RecordKind, SeqId, UserId};

use crate::FIXED_LIMITS;

/// A message's metadata besides its content. It matches `Extras` in the client protocol, except for the thread
/// and the call, which [`ThreadedExtras`](crate::ThreadedExtras) adds.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Extras {
    /// Plain text shown in place of the content in lists and notifications.
    #[prost(string, tag = "1")]
    pub preview: String,
    /// The users that the message mentions.
    #[prost(fixed64, repeated, tag = "2")]
    pub mentions: Vec<u64>,
    /// Whether the message mentions every member.
    #[prost(bool, tag = "3")]
    pub mentions_all: bool,
    /// The message that this message replies to.
    #[prost(message, optional, tag = "4")]
    pub reply_to: Option<Quote>,
    /// The ids of the media files attached to the message.
    #[prost(fixed64, repeated, tag = "6")]
    pub media: Vec<u64>,
    /// Application-defined data, which the server does not interpret.
    #[prost(string, tag = "9")]
    pub extra: String,
    /// The state of a streamed message: [`Extras::STREAM_OPEN`], [`Extras::STREAM_FINISHED`] or
    /// [`Extras::STREAM_INTERRUPTED`]. The server sets it. It is 0 for any other message.
    #[prost(uint32, tag = "10")]
    pub stream: u32,
}

/// A view of [`Extras`] (a message's optional metadata) that has only the media field. Decoding into it skips the other
/// fields without allocating.
#[derive(Clone, PartialEq, Eq, Message)]
struct ExtrasMediaField {
    #[prost(fixed64, repeated, tag = "6")]
    media: Vec<u64>,
}

/// A view of [`Extras`] that has only the stream's state.
#[derive(Clone, PartialEq, Eq, Message)]
struct ExtrasStreamField {
    #[prost(uint32, tag = "10")]
    stream: u32,
}

/// A quoted message, as shown in a reply to it. It matches `Quote` in the client protocol.
///
/// A sender needs to give only the seq_id. The server fills in the rest from the quoted message, for each reader who can
/// see that.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Quote {
    /// The quoted message's seq_id in the same conversation.
    #[prost(uint64, tag = "1")]
    pub seq_id: u64,
    /// The quoted message's sender.
    #[prost(fixed64, tag = "2")]
    pub sender: u64,
    /// The excerpt of the quoted message that is shown in the reply.
    #[prost(string, tag = "3")]
    pub preview: String,
}

impl Quote {
    /// Maximum number of characters in the text of a quote.
    pub const EXCERPT_CHARS: usize = 100;

    /// A quote that only names its message.
    pub fn of(seq: SeqId) -> Quote {
        Quote { seq_id: seq.0, ..Quote::default() }
    }

    /// The text with which a message is quoted: the start of its preview or, without one, of its text.
    pub fn excerpt(kind: RecordKind, extras: &Extras, content: &[u8]) -> String {
        let is_text = extras.preview.is_empty() && kind.plain() == RecordKind::TEXT;
        let text = if is_text { std::str::from_utf8(content).unwrap_or_default() } else { &extras.preview };
        text.chars().take(Quote::EXCERPT_CHARS).collect()
    }
}

/// Maximum size of a message's preview text, which is enough for a few lines on a phone.
pub const PREVIEW_BYTES_MAX: usize = FIXED_LIMITS.preview_bytes;

const _: () = assert!(Quote::EXCERPT_CHARS * 4 <= PREVIEW_BYTES_MAX, "a client can send back the quote that it got");

/// Maximum number of users that one message mentions individually. For more, use `mentions_all`.
pub const MENTIONS_MAX: usize = FIXED_LIMITS.message_mentions;

/// Maximum number of media attached to one message: enough for an album.
pub const MEDIA_MAX: usize = FIXED_LIMITS.message_media;

/// Maximum size of a message's application-defined data. It leaves a push notification room for its text.
pub const EXTRA_BYTES_MAX: usize = FIXED_LIMITS.message_extra_bytes;

impl Extras {
    /// The message's text is still arriving in pieces, and its content is a placeholder.
    pub const STREAM_OPEN: u32 = 1;
    /// The writer has completed the message's text.
    pub const STREAM_FINISHED: u32 = 2;
    /// The stream ended before the message's text was complete.
    pub const STREAM_INTERRUPTED: u32 = 3;

    /// Returns the field `stream` of a stored message body, without allocating.
    #[inline]
    pub fn stream_of(kind: RecordKind, body: &[u8]) -> u32 {
        ExtrasStreamField::decode(split(kind, body).0).map_or(0, |extras| extras.stream)
    }

    /// Whether the message has no extras (metadata such as mentions), that is, whether no field is set.
    #[inline]
    pub fn is_empty(&self) -> bool {
        *self == Extras::default()
    }

    /// Whether the message mentions this user.
    #[inline]
    pub fn calls(&self, user: UserId) -> bool {
        self.mentions_all || self.mentions.contains(&user.0)
    }

    /// Whether the message mentions this user or replies to one of their messages.
    #[inline]
    pub fn concerns(&self, user: UserId) -> bool {
        self.calls(user) || self.reply_to.as_ref().is_some_and(|quote| quote.sender == user.0)
    }

    /// Decodes the extras (mentions, quote, preview and media) of a stored message body. Returns an empty value if they
    /// are malformed.
    #[inline]
    pub fn of(kind: RecordKind, body: &[u8]) -> Extras {
        let (extras, _) = split(kind, body);
        Extras::decode(extras).unwrap_or_default()
    }
}

/// Builds a body from non-empty extras and content.
#[inline]
pub fn join(extras: &[u8], content: &[u8]) -> Bytes {
    let length = extras.len() as u64;
    let mut body = BytesMut::with_capacity(encoded_len_varint(length) + extras.len() + content.len());
    encode_varint(length, &mut body);
    body.put_slice(extras);
    body.put_slice(content);
    body.freeze()
}

/// Splits a stored message body into its extras (a prefix with metadata such as mentions) and its content. If the
/// prefix is malformed, the whole body is treated as content.
#[inline]
pub fn split(kind: RecordKind, body: &[u8]) -> (&[u8], &[u8]) {
    let parts = if kind.has_extras() { try_split_extras_and_content(body) } else { None };
    parts.unwrap_or((&[], body))
}

/// Returns the ids of the media files that a stored message body refers to.
#[inline]
pub fn media_of(kind: RecordKind, body: &[u8]) -> Vec<MediaId> {
    let (extras, _) = split(kind, body);
    ExtrasMediaField::decode(extras).unwrap_or_default().media.into_iter().map(MediaId).collect()
}

#[inline]
fn try_split_extras_and_content(body: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = body;
    let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    rest.split_at_checked(length).filter(|(extras, _)| !extras.is_empty())
}
