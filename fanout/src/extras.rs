//! Validation of message extras: mentions, the quoted message, a preview, attached media and the application's data.
//!
//! Their types and layout are defined in [`skein_model::extras`].

use logstore::id::MediaId;
use prost::Message;
use sequencer::Record;
use skein_model::FIXED_LIMITS;
pub(crate) use skein_model::extras::EXTRA_BYTES_MAX;
pub use skein_model::extras::{Extras, MEDIA_MAX, MENTIONS_MAX, PREVIEW_BYTES_MAX, Quote, join, media_of, split};

use crate::exact_number::SAFE_INTEGER_MAX;
use crate::{Code, RequestError, ThreadedExtras};

/// Maximum size of a message's encoded extras (mentions, quote, preview and media). It leaves room for two previews,
/// the maximum number of mentions, the application's data, and fields that this version does not know.
const EXTRAS_BYTES_MAX: usize = FIXED_LIMITS.extras_bytes;

/// Whether a record refers to this media.
pub(crate) fn references_media(record: &Record, media: MediaId) -> bool {
    media_of(record.head.kind, &record.body).contains(&media)
}

/// Validates a message's encoded extras (mentions, quote, preview and media). Called when the message's kind has the
/// extras flag.
pub(crate) fn validate_extras(extras: &[u8]) -> Option<RequestError> {
    let too_long = |what: &str, most: usize| {
        Some(RequestError::new(Code::TooLong, format!("{what} is too long: at most {most} bytes")))
    };
    if extras.is_empty() || extras.len() > EXTRAS_BYTES_MAX {
        return too_long("extras", EXTRAS_BYTES_MAX);
    }
    let decoded = ThreadedExtras::decode(extras).map(|all| (all.extras, all.call));
    let Ok((Extras { preview, mentions, reply_to, media, extra, stream, .. }, call)) = decoded else {
        return Some(RequestError::new(Code::BadBody, "the message's extras cannot be decoded"));
    };
    match reply_to {
        // A client that does not know streams may copy the state of an ended one when it forwards the message.
        _ if !matches!(stream, 0 | Extras::STREAM_FINISHED | Extras::STREAM_INTERRUPTED) => {
            Some(RequestError::new(Code::BadField, "stream: only message.stream_open opens a stream"))
        }
        _ if call.is_some() => Some(RequestError::new(Code::BadField, "call: only call.start makes a message a call")),
        _ if preview.len() > PREVIEW_BYTES_MAX => too_long("preview", PREVIEW_BYTES_MAX),
        _ if extra.len() > EXTRA_BYTES_MAX => too_long("extra", EXTRA_BYTES_MAX),
        _ if mentions.len() > MENTIONS_MAX => Some(RequestError::new(
            Code::TooMany,
            format!("too many mentions: a message can mention at most {MENTIONS_MAX} users, or all members"),
        )),
        _ if media.len() > MEDIA_MAX => Some(RequestError::new(
            Code::TooMany,
            format!("too many attachments: a message can have at most {MEDIA_MAX}"),
        )),
        Some(quote) if quote.seq_id == 0 => Some(RequestError::new(Code::BadField, "reply_to: seq_id is required")),
        Some(quote) if quote.seq_id > SAFE_INTEGER_MAX => {
            Some(RequestError::new(Code::BadField, "reply_to: seq_id must be below 2^53"))
        }
        Some(quote) if quote.preview.len() > PREVIEW_BYTES_MAX => too_long("reply_to.preview", PREVIEW_BYTES_MAX),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use logstore::RecordKind;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn extras_and_content_round_trip_through_a_message_body(extras in prop::collection::vec(any::<u8>(), 1..300), content: Vec<u8>) {
            let body = join(&extras, &content);
            prop_assert_eq!(split(RecordKind::TEXT.with_extras(), &body), (&extras[..], &content[..]));
        }

        #[test]
        fn the_body_of_a_message_without_extras_is_only_its_content(kind in 0u8..64, body: Vec<u8>) {
            prop_assert_eq!(split(RecordKind(kind), &body), (&[][..], &body[..]));
        }

        #[test]
        fn arbitrary_bodies_never_cause_a_panic(kind: u8, body: Vec<u8>) {
            let (extras, content) = split(RecordKind(kind), &body);
            prop_assert!(extras.len() + content.len() <= body.len());
            let _ = (Extras::of(RecordKind(kind), &body), validate_extras(extras));
        }
    }

    #[test]
    fn a_kind_is_independent_of_its_extras_flag() {
        let image = RecordKind::IMAGE.with_extras();
        assert!(image.has_extras() && image.is_countable() && image.plain() == RecordKind::IMAGE);
        assert!(!RecordKind(0xc0).has_extras(), "what does not count is no message");
    }

    #[test]
    fn oversized_or_invalid_extras_are_refused() {
        let code = |extras: Extras| validate_extras(&extras.encode_to_vec()).map(|fault| fault.code);
        let quote = |seq_id, bytes| Some(Quote { seq_id, sender: 1, preview: "x".repeat(bytes) });
        let good = Extras {
            preview: "x".repeat(512),
            mentions: vec![1; 100],
            mentions_all: true,
            reply_to: quote(1, 512),
            media: vec![1; MEDIA_MAX],
            extra: "x".repeat(EXTRA_BYTES_MAX),
            stream: 0,
        };
        assert_eq!(code(good.clone()), None);
        assert_eq!(code(Extras { extra: "x".repeat(EXTRA_BYTES_MAX + 1), ..good.clone() }), Some(Code::TooLong));
        assert_eq!(code(Extras { media: vec![1; MEDIA_MAX + 1], ..good.clone() }), Some(Code::TooMany));
        assert_eq!(code(Extras { preview: "x".repeat(513), ..good.clone() }), Some(Code::TooLong));
        assert_eq!(code(Extras { mentions: vec![1; 101], ..good.clone() }), Some(Code::TooMany));
        assert_eq!(code(Extras { reply_to: quote(0, 1), ..good.clone() }), Some(Code::BadField));
        assert_eq!(code(Extras { reply_to: quote(SAFE_INTEGER_MAX, 1), ..good.clone() }), None);
        assert_eq!(code(Extras { reply_to: quote(SAFE_INTEGER_MAX + 1, 1), ..good.clone() }), Some(Code::BadField));
        assert_eq!(code(Extras { reply_to: quote(1, 513), ..good }), Some(Code::TooLong));
        assert_eq!(validate_extras(&[0xff]).map(|fault| fault.code), Some(Code::BadBody));
    }
}
