//! Descriptions of a request's fields, as help for people who write JSON bodies by hand.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::JsonRepresentation;
use crate::operation::Operation;
use crate::schema;

/// The description of one field of a protobuf message, as it appears in JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldLine {
    /// The field's dotted path, such as `messages.content`.
    pub name: String,
    /// The kind of value that the field accepts.
    pub takes: String,
    /// The field's documentation. Empty if the name is self-explanatory.
    pub about: &'static str,
}

/// Lists the fields of an operation's request, each followed by its nested fields.
pub fn fields_of(operation: Operation) -> Vec<FieldLine> {
    let mut lines = Vec::new();
    describe_fields(&schema::message(operation.about().request), "", &mut Vec::new(), &mut lines);
    lines
}

fn describe_fields(of: &MessageDescriptor, prefix: &str, within: &mut Vec<String>, lines: &mut Vec<FieldLine>) {
    // Stop if this message type is nested in itself, so that a recursive type is listed only once.
    if within.iter().any(|name| name == of.name()) {
        return;
    }
    within.push(of.name().to_owned());
    for field in of.fields() {
        let name = format!("{prefix}{}", field.name());
        lines.push(FieldLine {
            name: name.clone(),
            takes: describe_accepted_json(&field),
            about: schema::words(field.path()),
        });
        if let Kind::Message(inner) = field.kind() {
            describe_fields(&inner, &format!("{name}."), within, lines);
        }
    }
    within.pop();
}

fn describe_accepted_json(field: &FieldDescriptor) -> String {
    let one = describe_single_value(&field.kind(), JsonRepresentation::of(field));
    if field.is_list() { format!("list: {one}") } else { one.to_owned() }
}

/// Returns a phrase, such as "true or false", that describes the JSON accepted for a single value of this type.
pub(super) fn describe_single_value(kind: &Kind, form: JsonRepresentation) -> &'static str {
    match (kind, form) {
        (Kind::Message(_), _) => "an object",
        (Kind::Bool, _) => "true or false",
        (_, JsonRepresentation::Hex) => "an id of 32 hexadecimal digits",
        (_, JsonRepresentation::Uuid) => "a UUID",
        (_, JsonRepresentation::Number) => "a decimal id",
        (_, JsonRepresentation::Base64) => "base64",
        (Kind::String, _) | (_, JsonRepresentation::Text) => "text",
        _ => "a number",
    }
}
