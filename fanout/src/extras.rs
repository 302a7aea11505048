//! Message extras: mentions, the quoted message, a preview and attached media.
//!
//! They precede the content in the stored body, exactly as the client encoded them. A flag in the record's kind marks
//! their presence ([`RecordKind::EXTRAS`]):
//!
//! ```text
//!  +-------------+----------------------+---------
//!  | length      | Extras               | content
//!  | varint, > 0 | protobuf             |
//!  +-------------+----------------------+---------
//! ```
//!
//! Invariants: a message without extras is stored as its content alone. Neither the log nor apply parses extras.

use bytes::{BufMut, Bytes, BytesMut};
use logstore::RecordKind;
use logstore::id::{MediaId, UserId};
use prost::Message;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use sequencer::Record;

use crate::{Code, Fault};

/// `Extras` of the client protocol.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Extras {
    /// Plain text shown in place of the content in lists and notifications.
    #[prost(string, tag = "1")]
    pub preview: String,
    /// The users it mentions.
    #[prost(fixed64, repeated, tag = "2")]
    pub mentions: Vec<u64>,
    /// Whether it mentions every member.
    #[prost(bool, tag = "3")]
    pub mentions_all: bool,
    /// The message it replies to.
    #[prost(message, optional, tag = "4")]
    pub reply_to: Option<Quote>,
    /// The ids of its attached media.
    #[prost(fixed64, repeated, tag = "6")]
    pub media: Vec<u64>,
}

/// The media field of [`Extras`]. Decoding only this allocates nothing for the other fields.
#[derive(Clone, PartialEq, Eq, Message)]
struct OnlyMedia {
    #[prost(fixed64, repeated, tag = "6")]
    media: Vec<u64>,
}

/// `Quote` of the client protocol: a message as shown in a reply to it.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Quote {
    /// Its seq_id in the same conversation.
    #[prost(uint64, tag = "1")]
    pub seq_id: u64,
    /// Its sender.
    #[prost(fixed64, tag = "2")]
    pub sender: u64,
    /// The excerpt shown.
    #[prost(string, tag = "3")]
    pub preview: String,
}

/// Maximum size of a preview: a few lines on a phone.
pub const PREVIEW_BYTES_MAX: usize = 512;
/// Maximum number of users that one message mentions individually. For more, use `mentions_all`.
pub const MENTIONS_MAX: usize = 100;
/// Maximum number of media attached to one message: enough for an album.
pub const MEDIA_MAX: usize = 30;
/// Two previews, all mentions, and room for fields that this version does not know.
pub(crate) const EXTRAS_BYTES_MAX: usize = 4096;

impl Extras {
    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        *self == Extras::default()
    }

    /// Whether it mentions this user.
    pub fn calls(&self, user: UserId) -> bool {
        self.mentions_all || self.mentions.contains(&user.0)
    }

    /// Whether it mentions this user or replies to one of their messages.
    pub fn concerns(&self, user: UserId) -> bool {
        self.calls(user) || self.reply_to.as_ref().is_some_and(|quote| quote.sender == user.0)
    }

    /// Decodes the extras of a stored body. Returns empty extras if they are malformed.
    pub fn of(kind: RecordKind, body: &[u8]) -> Extras {
        let (extras, _) = split(kind, body);
        Extras::decode(extras).unwrap_or_default()
    }
}

/// Builds a body from non-empty extras and content.
pub fn join(extras: &[u8], content: &[u8]) -> Bytes {
    let length = extras.len() as u64;
    let mut body = BytesMut::with_capacity(encoded_len_varint(length) + extras.len() + content.len());
    encode_varint(length, &mut body);
    body.put_slice(extras);
    body.put_slice(content);
    body.freeze()
}

/// Splits a stored body into extras and content. A body with a malformed prefix is treated as all content.
pub fn split(kind: RecordKind, body: &[u8]) -> (&[u8], &[u8]) {
    let parts = if kind.has_extras() { try_split(body) } else { None };
    parts.unwrap_or((&[], body))
}

/// The media that a stored body refers to.
pub fn media_of(kind: RecordKind, body: &[u8]) -> Vec<MediaId> {
    let (extras, _) = split(kind, body);
    OnlyMedia::decode(extras).unwrap_or_default().media.into_iter().map(MediaId).collect()
}

/// Whether a record refers to this media.
pub(crate) fn refers_to(record: &Record, media: MediaId) -> bool {
    media_of(record.head.kind, &record.body).contains(&media)
}

fn try_split(body: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = body;
    let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    rest.split_at_checked(length).filter(|(extras, _)| !extras.is_empty())
}

/// Validates the extras of a message whose kind says that it has some.
pub(crate) fn check(extras: &[u8]) -> Option<Fault> {
    let too_long = |what: &str, most: usize| Some(Fault::new(Code::TooLong, format!("{what}: at most {most} bytes")));
    if extras.is_empty() || extras.len() > EXTRAS_BYTES_MAX {
        return too_long("extras", EXTRAS_BYTES_MAX);
    }
    let Ok(Extras { preview, mentions, reply_to, media, .. }) = Extras::decode(extras) else {
        return Some(Fault::new(Code::BadBody, "the extras do not parse"));
    };
    match reply_to {
        _ if preview.len() > PREVIEW_BYTES_MAX => too_long("preview", PREVIEW_BYTES_MAX),
        _ if mentions.len() > MENTIONS_MAX => {
            Some(Fault::new(Code::TooMany, format!("a message mentions at most {MENTIONS_MAX} users, or all")))
        }
        _ if media.len() > MEDIA_MAX => {
            Some(Fault::new(Code::TooMany, format!("a message refers to at most {MEDIA_MAX} uploads")))
        }
        Some(quote) if quote.seq_id == 0 => Some(Fault::new(Code::BadField, "reply_to: which message?")),
        Some(quote) if quote.preview.len() > PREVIEW_BYTES_MAX => too_long("reply_to.preview", PREVIEW_BYTES_MAX),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_is_joined_is_split_again(extras in prop::collection::vec(any::<u8>(), 1..300), content: Vec<u8>) {
            let body = join(&extras, &content);
            prop_assert_eq!(split(RecordKind::TEXT.with_extras(), &body), (&extras[..], &content[..]));
        }

        #[test]
        fn a_message_without_extras_is_its_content(kind in 0u8..64, body: Vec<u8>) {
            prop_assert_eq!(split(RecordKind(kind), &body), (&[][..], &body[..]));
        }

        #[test]
        fn any_bytes_are_a_body(kind: u8, body: Vec<u8>) {
            let (extras, content) = split(RecordKind(kind), &body);
            prop_assert!(extras.len() + content.len() <= body.len());
            let _ = (Extras::of(RecordKind(kind), &body), check(extras));
        }
    }

    #[test]
    fn a_kind_and_its_extras_are_told_apart() {
        let image = RecordKind::IMAGE.with_extras();
        assert!(image.has_extras() && image.is_countable() && image.plain() == RecordKind::IMAGE);
        assert!(!RecordKind(0xc0).has_extras(), "what does not count is no message");
    }

    #[test]
    fn what_is_too_much_is_refused() {
        let code = |extras: Extras| check(&extras.encode_to_vec()).map(|fault| fault.code);
        let quote = |seq_id, bytes| Some(Quote { seq_id, sender: 1, preview: "x".repeat(bytes) });
        let good = Extras {
            preview: "x".repeat(512),
            mentions: vec![1; 100],
            mentions_all: true,
            reply_to: quote(1, 512),
            media: vec![1; MEDIA_MAX],
        };
        assert_eq!(code(good.clone()), None);
        assert_eq!(code(Extras { media: vec![1; MEDIA_MAX + 1], ..good.clone() }), Some(Code::TooMany));
        assert_eq!(code(Extras { preview: "x".repeat(513), ..good.clone() }), Some(Code::TooLong));
        assert_eq!(code(Extras { mentions: vec![1; 101], ..good.clone() }), Some(Code::TooMany));
        assert_eq!(code(Extras { reply_to: quote(0, 1), ..good.clone() }), Some(Code::BadField));
        assert_eq!(code(Extras { reply_to: quote(1, 513), ..good }), Some(Code::TooLong));
        assert_eq!(check(&[0xff]).map(|fault| fault.code), Some(Code::BadBody));
    }
}
