//! Validates an encrypted message.
//!
//! Invariant: no text is stored beside an envelope.

use logstore::RecordKind;
use sequencer::Refusal;
use skein_key_formats::KeyId;
use skein_model::FIXED_LIMITS;

use crate::{Code, Extras, Limits, RequestError, extras};

/// An envelope also holds the message's extras, and the keys and names of its files.
const ALLOWANCE_BYTES: usize = FIXED_LIMITS.envelope_bytes;

pub(super) fn check(limits: &Limits, kind: RecordKind, body: &[u8]) -> Option<RequestError> {
    let (most, (said, envelope)) = (limits.text_bytes + ALLOWANCE_BYTES as u64, extras::split(kind, body));
    if envelope.len() as u64 > most {
        return Some(RequestError::new(Code::TooLong, format!("the envelope is too long: at most {most} bytes")));
    }
    if let Err(error) = KeyId::of_envelope(envelope) {
        return Some(RequestError::new(Code::BadField, format!("content: {error}")));
    }
    kind.has_extras().then(|| extras::validate_extras(said).or_else(|| refuse_texts(Extras::of(kind, body))))?
}

/// Refuses the edit of an encrypted message by a client without encryption, which sends text in the envelope's place.
pub(super) fn check_edit(kind: RecordKind, body: &[u8]) -> Result<(), RequestError> {
    let is_text = kind.plain() == RecordKind::ENCRYPTED && KeyId::of_envelope(extras::split(kind, body).1).is_err();
    if is_text { Err(Refusal::Encrypted.into()) } else { Ok(()) }
}

fn refuse_texts(Extras { preview, extra, reply_to, .. }: Extras) -> Option<RequestError> {
    let has_text = !preview.is_empty() || !extra.is_empty() || reply_to.is_some_and(|quote| !quote.preview.is_empty());
    let why = "an encrypted message has its preview, quoted text and extra inside the envelope";
    has_text.then(|| RequestError::new(Code::NotAllowed, why))
}
