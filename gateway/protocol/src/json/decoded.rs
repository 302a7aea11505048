//! Decoded fields: fields that exist only in JSON. Each shows a `content` that the server itself encoded, so that a
//! JSON client needs no protobuf decoder.
//!
//! Invariants:
//!
//! - Decoded fields are only written. No request has one.
//! - Content that is empty or malformed has no decoded field. It never makes the enclosing message fail.
//! - Within a decoded field, a further decoded field replaces `content`. Nesting therefore does not multiply the size.

use std::ops::RangeInclusive;

use skein_ids::RecordKind;

/// Maximum number of decoded fields that are nested in each other. A forward of a forward adds three levels of JSON,
/// and some JSON libraries refuse more than 64.
pub(super) const NESTING_MAX: usize = 16;

const MERGED_FORWARD_KINDS: RangeInclusive<u64> = RecordKind::MERGED.0 as u64..=RecordKind::MERGED.0 as u64;
const SYSTEM_LOG_KINDS: RangeInclusive<u64> = RecordKind::SIGNAL.0 as u64..=RecordKind::NOTE.0 as u64;
/// The values of `Signal.news` for invitations, join requests and their outcomes.
const GROUP_EVENTS: RangeInclusive<u64> = 8..=13;

static DECODED_FIELDS: [DecodedField; 5] = [
    DecodedField {
        message: "Record",
        name: "signal",
        selector: "kind",
        selected: SYSTEM_LOG_KINDS,
        value: DecodedValue::Message("Signal"),
        description: "For kinds 140 and 141: the decoded content",
    },
    DecodedField {
        message: "Signal",
        name: "conversation",
        selector: "news",
        selected: GROUP_EVENTS,
        value: DecodedValue::ConversationId,
        description: "For events 8 to 13: the group. Replaces `content`",
    },
    DecodedField::merged_forward("Record"),
    DecodedField::merged_forward("ForwardedMessage"),
    DecodedField::merged_forward("AskedMessage"),
];

/// A JSON field that holds the decoded `content` of its message.
#[derive(Debug)]
#[non_exhaustive]
pub struct DecodedField {
    message: &'static str,
    /// The field's name.
    pub name: &'static str,
    /// The numeric field that says how `content` is encoded.
    pub(super) selector: &'static str,
    /// The values of `selector` for which this field is written.
    pub(super) selected: RangeInclusive<u64>,
    /// The field's type.
    pub value: DecodedValue,
    /// The field's documentation.
    pub description: &'static str,
}

/// The type of a [`DecodedField`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum DecodedValue {
    /// The message of this name in `client.proto`.
    Message(&'static str),
    /// A conversation id.
    ConversationId,
}

impl DecodedField {
    /// The decoded fields of the message that has this name in `client.proto`.
    pub fn of(message: &str) -> impl Iterator<Item = &'static DecodedField> {
        DECODED_FIELDS.iter().filter(move |field| field.message == message)
    }

    const fn merged_forward(message: &'static str) -> DecodedField {
        DecodedField {
            message,
            name: "forwarded",
            selector: "kind",
            selected: MERGED_FORWARD_KINDS,
            value: DecodedValue::Message("Forwarded"),
            description: "For kind 10: the decoded content",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema;

    #[test]
    fn a_decoded_field_has_a_selector_and_a_name_of_its_own() {
        for field in &DECODED_FIELDS {
            let has = |name| schema::message(field.message).get_field_by_name(name).is_some();
            assert!(has("content") && has(field.selector) && !has(field.name), "{field:?}");
        }
    }

    #[test]
    fn every_message_that_returns_the_content_of_any_kind_decodes_merged_forwards() {
        for message in schema::messages().filter(|message| !["Outgoing", "Payload"].contains(&message.name())) {
            let has_content = ["kind", "content"].iter().all(|name| message.get_field_by_name(name).is_some());
            let is_decoded = DecodedField::of(message.name()).any(|field| field.name == "forwarded");
            assert_eq!(is_decoded, has_content, "{}", message.name());
        }
    }
}
